//! Writes pipelines as a Rust crate that does not depend on Runi.
//!
//! ```text
//! scenario, sinks  A pipeline becomes calls of the support module, whose files are in `template`.
//! contracts        A contract becomes a function.
//! sql              Expressions and `select`s become SQL that has the same meaning in plain
//!                  DataFusion, or are rejected.
//! code             Literals, names, and the layout of rustfmt.
//! ```

mod code;
mod contracts;
mod scenario;
mod sinks;
mod sql;

use crate::quote::one_line;
use crate::{EmitGap, emit_in_dependency_order};
use code::{IdentifierAllocator, RustCode};
use runi_model::ir::Pipeline;
use std::collections::{BTreeMap, BTreeSet};

macro_rules! support {
    ($($name:literal),*) => {
        [$((
            concat!("src/support/", $name, ".rs"),
            include_str!(concat!("../../template/support/", $name, ".rs")),
        )),*]
    };
}

const SUPPORT: [(&str, &str); 14] = support![
    "mod", "cells", "contract", "delta", "files", "masks", "paths", "records", "rows", "run",
    "sink", "source", "sql", "step"
];

/// The result of [`rust()`].
#[derive(Debug, Clone)]
pub struct GeneratedCrate {
    /// The file contents by relative path. Paths consist of ASCII letters, digits, `_`, `.` and
    /// `/`.
    pub files: BTreeMap<String, String>,
    /// The gaps, which are also listed in the crate's README.
    pub gaps: Vec<EmitGap>,
}

/// Compiles pipelines, given in any order, to a Rust crate. A pipeline with an interval must be the
/// result of [`Pipeline::during`].
#[must_use]
pub fn rust(pipelines: &[Pipeline]) -> GeneratedCrate {
    let mut contracts = contracts::ContractFunctions::default();
    let (modules, gaps) = emit_in_dependency_order(pipelines, |pipeline| {
        // A rejected scenario must not leave a function that nothing calls.
        let mut with_own = contracts.clone();
        let (module, gaps) = scenario::write(pipeline, &mut with_own)?;
        contracts = with_own;
        Ok((module, gaps))
    });

    let mut files: BTreeMap<String, String> = fixed_files().collect();
    let mut names = IdentifierAllocator::default();
    let mut entries = Vec::new();
    let mut declarations = BTreeSet::new();
    for module in &modules {
        let name = names.add(&module.slug);
        entries.push(RustCode::tuple(vec![
            code::text(&module.slug),
            format!("scenarios::{name}::run").into(),
        ]));
        files.insert(format!("src/scenarios/{name}.rs"), module.text.clone());
        declarations.insert(name);
    }

    // With empty lines between them, their order does not depend on the version of rustfmt.
    let declarations: String = declarations
        .iter()
        .map(|name| format!("\npub mod {name};\n"))
        .collect();
    files.insert(
        "src/scenarios/mod.rs".to_owned(),
        format!("//! A module for each scenario.\n{declarations}"),
    );
    files.insert("src/contracts.rs".to_owned(), contracts.file());

    let main = RustCode::call("support::main", vec![RustCode::list(entries)]).statement("");
    let head = "//! Runs the scenarios in this order: all, or those that the command line names.\n\
                \n\
                mod contracts;\n\
                mod scenarios;";
    files.insert(
        "src/main.rs".to_owned(),
        format!("{head}\n\nfn main() -> std::process::ExitCode {{\n{main}}}\n"),
    );
    files.insert("README.md".to_owned(), readme(&modules, &gaps));
    GeneratedCrate { files, gaps }
}

fn fixed_files() -> impl Iterator<Item = (String, String)> {
    // The format checks are copied from the engine.
    let formats = include_str!("../../../runi-engine/src/rules/format.rs")
        .replace("use runi_model::scalar::Date;\n", "")
        .replace(
            "use super::iso_codes",
            "use super::cells::Date;\nuse super::iso_codes",
        );
    let others = [
        ("Cargo.toml", include_str!("../../template/manifest.toml")),
        ("rustfmt.toml", include_str!("../../template/rustfmt.toml")),
        (".gitignore", "/target\n"),
        (
            "src/support/iso_codes.rs",
            include_str!("../../../runi-engine/src/rules/iso_codes.rs"),
        ),
    ];

    // The versions with which Runi was tested. The first build removes the packages that the crate
    // does not need.
    let packages = include_str!("../../../Cargo.lock")
        .split_inclusive("\n\n")
        .filter(|package| !package.contains("name = \"runi-"));
    let changed = [
        ("src/support/formats.rs".to_owned(), formats),
        ("Cargo.lock".to_owned(), packages.collect()),
    ];

    SUPPORT
        .into_iter()
        .chain(others)
        .map(|(path, text)| (path.to_owned(), text.to_owned()))
        .chain(changed)
}

fn readme(modules: &[scenario::ScenarioModule], gaps: &[EmitGap]) -> String {
    // Indented lines are code, so names from the workspace cannot become links or HTML.
    let section = |title: &str, lines: Vec<String>| {
        let lines: String = lines
            .iter()
            .map(|line| format!("    {}\n", one_line(line)))
            .collect();
        if lines.is_empty() {
            lines
        } else {
            format!("\n## {title}\n\n{lines}")
        }
    };

    let keys: BTreeSet<String> = modules
        .iter()
        .filter_map(|module| module.key_variable.clone())
        .collect();
    [
        include_str!("../../template/README.md").to_owned(),
        section(
            "Scenarios",
            modules.iter().map(|module| module.slug.clone()).collect(),
        ),
        section(
            "Environment variables that must contain the keys for masks",
            keys.into_iter().collect(),
        ),
        section(
            "What this crate lacks",
            gaps.iter().map(EmitGap::to_string).collect(),
        ),
    ]
    .concat()
}
