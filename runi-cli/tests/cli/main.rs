//! End-to-end tests of the `runi` binary with whole workspaces.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    unreachable_pub
)]

mod action;
mod artifact_attacks;
mod artifact_policies;
mod artifacts;
mod bad_input;
mod cdc_streams;
#[cfg(feature = "cluster")]
mod cluster;
mod comment;
mod compatibility;
mod contract_history;
mod conventions;
mod coverage;
mod data_diff;
#[cfg(all(feature = "mysql", feature = "sqlite"))]
mod databases;
mod dbt;
mod diff;
mod documents;
mod emit;
mod emit_rust;
mod encrypted_files;
mod encryption;
mod environment_outputs;
mod environments;
mod erase;
mod examples;
mod executors;
mod exit_codes;
mod faults;
mod flights;
mod formats;
mod freshness;
#[cfg(feature = "import-go")]
mod generate;
mod goldens;
mod health;
mod help;
mod https;
mod init_finance;
mod init_from;
mod interrupts;
mod intervals;
mod jobs;
mod json_values;
#[cfg(feature = "kafka")]
mod kafka;
mod layering;
mod lineage;
#[cfg(feature = "cluster")]
mod login;
mod lsp;
mod materialize;
mod missing_features;
mod mutant_proofs;
mod mutants;
mod nested_fields;
mod other_workspaces;
mod packages;
mod packaging;
mod parquet_types;
mod partitions;
#[cfg(feature = "wasm")]
mod plugins;
mod privacy;
mod promotion;
mod properties;
mod publish;
mod pushdown;
mod query_errors;
mod record_lineage;
mod references;
mod registry;
mod repl;
mod replay;
mod repository_files;
mod rule_weakening;
mod running;
mod sampled_contracts;
mod secure;
mod shapes;
mod show;
mod signed_outputs;
mod since;
mod snowflake;
mod source_reads;
mod spark_timestamps;
mod stored_labels;
mod streams;
mod support;
mod synth;
mod synthetic;
mod synthetic_verdicts;
mod tables;
mod telemetry;
mod tests_in_ci;
mod trades;
mod trust;
mod untrusted_workspaces;
mod upgrades;
mod variables;
mod watch;
mod web;
mod workflows;

/// The tests of a module that is not listed above would not run.
#[test]
fn every_file_is_a_module() {
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cli");
    for entry in std::fs::read_dir(folder).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        if let Some(module) = name.strip_suffix(".rs").filter(|module| *module != "main") {
            assert!(
                include_str!("main.rs").contains(&format!("\nmod {module};\n")),
                "{name} is not listed in main.rs"
            );
        }
    }
}
