//! The checks, and the tiers that they belong to.

use crate::project::{Project, RunCommand};
use crate::{oracles, prerequisites, skips};
use anyhow::{Context, Result};
use std::process::Command;
use std::{env, fs, thread};

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Tier {
    /// Every commit, with the default features.
    Fast,
    /// Every night, with all features.
    Full,
    /// Like `Full`, with many more random cases.
    Soak { seed: u64 },
}

pub(crate) struct Options {
    pub(crate) tier: Tier,
    pub(crate) pytest_args: Vec<String>,
}

type CheckFn = fn(&Project, &Options) -> Result<()>;

const FAST_TIER: [&str; 5] = ["fmt", "clippy", "example", "test", "smoke"];

const BUILT_IN: &[(&str, &str, CheckFn)] = &[
    ("fmt", "Rust formatting", fmt),
    ("clippy", "Rust lints", clippy),
    ("example", "the README's example", example),
    ("test", "all Rust tests", test),
    ("smoke", "the fast integration tests", oracles::smoke),
    ("ballista-sql", "the SQL cases on executors", ballista_sql),
    ("ruff", "Python formatting and lints", oracles::ruff),
    ("docs", "rustdoc warnings", docs),
    ("dependencies", "licenses and advisories", dependencies),
    ("features", "each Cargo feature alone", features),
    ("fuzz", "each fuzz target", fuzz),
];

#[derive(Clone)]
pub(crate) struct Check {
    pub(crate) name: String,
    pub(crate) description: &'static str,
    /// `None` for an area of `tests/oracles`.
    built_in: Option<CheckFn>,
}

impl Check {
    pub(crate) fn all(project: &Project) -> Result<Vec<Self>> {
        let built_in = BUILT_IN.iter().map(|&(name, description, run)| Self {
            name: name.to_owned(),
            description,
            built_in: Some(run),
        });
        let areas = oracles::areas(project)?.into_iter().map(|name| Self {
            name,
            description: "an area of tests/oracles",
            built_in: None,
        });
        Ok(built_in.chain(areas).collect())
    }

    /// The named checks or, without names, those of the tier.
    pub(crate) fn select(project: &Project, names: &[String], tier: Tier) -> Result<Vec<Self>> {
        let mut checks = Self::all(project)?;
        if names.is_empty() {
            checks.retain(|check| match tier {
                Tier::Fast => FAST_TIER.contains(&check.name.as_str()),
                // The areas include the smoke tests.
                Tier::Full | Tier::Soak { .. } => check.name != "smoke",
            });
            return Ok(checks);
        }

        let find = |name: &String| {
            let check = checks.iter().find(|check| check.name == *name).cloned();
            check.with_context(|| format!("unknown check `{name}`; see `cargo xtask list`"))
        };
        names.iter().map(find).collect()
    }

    pub(crate) fn run(&self, project: &Project, options: &Options) -> Result<()> {
        match self.built_in {
            Some(run) => run(project, options),
            None => oracles::run_area(project, &self.name, options),
        }
    }
}

/// The Cargo command `line`, with `--locked` and the features of the tier.
pub(crate) fn cargo(project: &Project, tier: Tier, line: &str) -> Command {
    let (own, forwarded) = line.split_at(line.find(" -- ").unwrap_or(line.len()));
    let features = if tier == Tier::Fast {
        ""
    } else {
        "--all-features"
    };
    project.command(&format!("{own} --locked {features} {forwarded}"))
}

fn fmt(project: &Project, _: &Options) -> Result<()> {
    project.command("cargo fmt --all --check").run()
}

fn clippy(project: &Project, options: &Options) -> Result<()> {
    let line = "cargo clippy --workspace --all-targets -- -D warnings";
    cargo(project, options.tier, line).run()
}

fn example(project: &Project, options: &Options) -> Result<()> {
    let line = "cargo run --bin runi -- -C fixtures/flights run";
    cargo(project, options.tier, line).run()
}

fn test(project: &Project, options: &Options) -> Result<()> {
    let mut command = cargo(project, options.tier, "cargo test --workspace");

    // Many tests wait for timers or the disk, so one thread per core would leave cores idle.
    let threads = 2 * thread::available_parallelism()?.get() as u64 + 1;
    let mut defaults = vec![("RUST_TEST_THREADS", threads)];
    if let Tier::Soak { seed } = options.tier {
        command.env("PROPTEST_RNG_SEED", seed.to_string());
        defaults.extend([
            ("PROPTEST_CASES", 1000),
            ("PROPTEST_MAX_GLOBAL_REJECTS", 1_000_000),
            ("RUNI_FAULT_MINUTES", 20),
            ("RUNI_FAULT_SEED", seed),
            ("RUNI_HISTORY_STEPS", 4000),
            ("RUNI_HISTORY_SEED", seed),
        ]);
    }
    for (name, value) in defaults {
        if env::var_os(name).is_none() {
            command.env(name, value.to_string());
        }
    }

    command.arg("--no-fail-fast").run()
}

fn ballista_sql(project: &Project, options: &Options) -> Result<()> {
    let line = "cargo test --workspace --test suite -- sql_logic::";
    // The tables of these cases only have a few rows.
    cargo(project, options.tier, line)
        .env("RUNI_TEST_EXECUTORS", "2")
        .env("RUNI_TEST_SPLIT_BYTES", "128")
        .run()
}

fn docs(project: &Project, options: &Options) -> Result<()> {
    cargo(project, options.tier, "cargo doc --workspace --no-deps")
        .env("RUSTDOCFLAGS", "-D warnings")
        .run()
}

fn dependencies(project: &Project, _: &Options) -> Result<()> {
    prerequisites::cargo_tool(project, "cargo-deny")?;
    let deny = "cargo-deny --locked --all-features --log-level error";
    project
        .command(&format!("{deny} check bans licenses sources"))
        .run()?;

    if !project.command(&format!("{deny} fetch db")).succeeds() {
        return skips::record(project, "advisories", "cannot fetch the RustSec database");
    }
    project.command(&format!("{deny} check advisories")).run()
}

fn features(project: &Project, _: &Options) -> Result<()> {
    let clippy = "cargo clippy --locked -p runi-cli --no-default-features";
    // The check `clippy` covers these two.
    let single = project
        .features
        .iter()
        .filter(|feature| !["default", "full"].contains(&feature.as_str()));

    for feature in [&String::new()].into_iter().chain(single) {
        project
            .command(&format!("{clippy} --features={feature} -- -D warnings"))
            .run()?;
    }
    Ok(())
}

fn fuzz(project: &Project, options: &Options) -> Result<()> {
    prerequisites::cargo_tool(project, "cargo-fuzz")?;
    // The fuzz crate is outside the workspace, but must use the same versions.
    fs::copy(
        project.root.join("Cargo.lock"),
        project.root.join("fuzz/Cargo.lock"),
    )?;

    let seconds = match options.tier {
        Tier::Fast | Tier::Full => 60,
        Tier::Soak { .. } => 600,
    };
    for entry in fs::read_dir(project.root.join("fuzz/fuzz_targets"))? {
        // The parsers have no unsafe code, and without a sanitizer stable Rust is enough.
        project
            .command("cargo fuzz run --sanitizer none")
            .args(entry?.path().file_stem())
            .args(["--", &format!("-max_total_time={seconds}")])
            .run()?;
    }
    Ok(())
}
