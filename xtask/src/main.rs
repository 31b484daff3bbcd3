//! Development tasks, run as `cargo xtask`. CI runs the same commands; see `CONTRIBUTING.md`.

#![allow(clippy::print_stderr)]

mod bench;
mod checks;
mod oracles;
mod prerequisites;
mod project;
mod skips;

use anyhow::{Result, ensure};
use checks::{Check, Options, Tier};
use clap::{Args, Parser};
use project::Project;
use std::time::{Instant, SystemTime};

/// Development tasks for Runi
#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Run the checks that every commit must pass, or the named ones
    Ci {
        #[command(flatten)]
        selection: Selection,
        /// Arguments for pytest, such as `-k locked` or `--update`
        #[arg(last = true)]
        pytest_args: Vec<String>,
    },
    /// Run the randomized tests for much longer, with a new seed
    Soak {
        /// The checks to run
        #[arg(default_values = ["test", "sql", "incremental", "databases", "emit", "fuzz"])]
        checks: Vec<String>,
        /// Repeat an earlier run
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Run benchmarks beside other tools, and record the results
    Bench(bench::BenchArgs),
    /// Install the programs that the checks need, using sudo for system packages
    Setup(Selection),
    /// List all checks
    List,
}

#[derive(Args)]
struct Selection {
    /// Checks or integration test areas; see `cargo xtask list`
    checks: Vec<String>,
    /// Build with all features, and default to all checks
    #[arg(long)]
    full: bool,
}

impl Selection {
    fn tier(&self) -> Tier {
        if self.full { Tier::Full } else { Tier::Fast }
    }
}

fn main() -> Result<()> {
    let task = Task::parse();
    let project = Project::load()?;

    match task {
        Task::Ci {
            selection,
            pytest_args,
        } => {
            let tier = selection.tier();
            run(&project, &selection.checks, &Options { tier, pytest_args })
        }
        Task::Soak { checks, seed } => {
            let seed = seed.unwrap_or(SystemTime::UNIX_EPOCH.elapsed()?.as_secs());
            eprintln!("to repeat: cargo xtask soak --seed {seed}");

            let options = Options {
                tier: Tier::Soak { seed },
                pytest_args: vec!["--soak".to_owned(), format!("--seed={seed}")],
            };
            run(&project, &checks, &options)
        }
        Task::Bench(args) => bench::run(&project, &args),
        Task::Setup(selection) => {
            let checks = Check::select(&project, &selection.checks, selection.tier())?;
            prerequisites::install(&project, &checks)
        }
        Task::List => {
            for check in Check::all(&project)? {
                eprintln!("{:<14}{}", check.name, check.description);
            }
            Ok(())
        }
    }
}

/// Runs checks in order. The fast tier stops at the first failure; the others report all.
fn run(project: &Project, names: &[String], options: &Options) -> Result<()> {
    let checks = Check::select(project, names, options.tier)?;
    prerequisites::prepare(project, &checks);
    skips::reset(project)?;

    let mut summary = Vec::new();
    let mut failed = Vec::new();
    for check in &checks {
        eprintln!("\n== {}", check.name);
        let start = Instant::now();
        let result = check.run(project, options);
        summary.push(format!(
            "{:<14}{:>5} s",
            check.name,
            start.elapsed().as_secs()
        ));

        if let Err(error) = result {
            eprintln!("error: {error:#}");
            failed.push(check.name.as_str());
            if options.tier == Tier::Fast {
                break;
            }
        }
    }

    eprintln!("\n== summary\n{}", summary.join("\n"));
    let skips = skips::review(project);
    ensure!(failed.is_empty(), "failed checks: {}", failed.join(", "));
    skips
}
