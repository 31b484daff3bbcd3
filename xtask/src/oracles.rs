//! Runs the pytest suite in `tests/oracles`, with the locked packages of each area.

use crate::checks::{Options, Tier, cargo};
use crate::prerequisites;
use crate::project::{Project, RunCommand};
use anyhow::Result;
use std::collections::BTreeSet;
use std::process::Command;
use std::{env, fs, thread};

pub(crate) const DIRECTORY: &str = "tests/oracles";

/// Limits the memory of the pytest workers and their servers.
const MAX_WORKERS: usize = 8;

/// The subdirectories that contain tests.
pub(crate) fn areas(project: &Project) -> Result<BTreeSet<String>> {
    areas_containing(project, "def test_")
}

pub(crate) fn run_area(project: &Project, area: &str, options: &Options) -> Result<()> {
    if areas_containing(project, "node_modules")?.contains(area) {
        prerequisites::node_modules(project)?;
    }
    pytest(project, Tier::Full, &[area.to_owned()].into())?
        .args(&options.pytest_args)
        .run()
}

pub(crate) fn smoke(project: &Project, options: &Options) -> Result<()> {
    let areas = areas_containing(project, "pytest.mark.fast")?;
    // Each worker starts its own servers, and often waits for them.
    let workers = thread::available_parallelism()?.get().min(MAX_WORKERS - 1) + 1;

    pytest(project, options.tier, &areas)?
        .args(["-m", "fast", "--dist=worksteal"])
        .arg(format!("--numprocesses={workers}"))
        .args(&options.pytest_args)
        .run()
}

pub(crate) fn ruff(project: &Project, _: &Options) -> Result<()> {
    uv(project, "run --locked ruff format --check")?.run()?;
    uv(project, "run --locked ruff check")?.run()
}

fn pytest(project: &Project, tier: Tier, areas: &BTreeSet<String>) -> Result<Command> {
    if env::var_os("RUNI_BIN").is_none() {
        cargo(project, tier, "cargo build --bin runi").run()?;
    }

    let mut command = uv(project, "run --frozen --exact")?;
    command.args(areas.iter().map(|area| format!("--group={area}")));
    command.arg("pytest").args(areas);
    Ok(command)
}

fn uv(project: &Project, args: &str) -> Result<Command> {
    prerequisites::uv(project)?;

    let mut command = project.command(&format!("uv {args}"));
    command
        .current_dir(project.root.join(DIRECTORY))
        .env("UV_PROJECT_ENVIRONMENT", project.tools.join("oracles"));
    Ok(command)
}

fn areas_containing(project: &Project, text: &str) -> Result<BTreeSet<String>> {
    let mut areas = BTreeSet::new();
    for area in fs::read_dir(project.root.join(DIRECTORY))? {
        let area = area?;
        if !area.file_type()?.is_dir() {
            continue;
        }

        for file in fs::read_dir(area.path())? {
            let file = file?;
            let is_test = file.file_name().to_string_lossy().starts_with("test_");
            if is_test && fs::read_to_string(file.path())?.contains(text) {
                areas.insert(area.file_name().to_string_lossy().into_owned());
            }
        }
    }
    Ok(areas)
}
