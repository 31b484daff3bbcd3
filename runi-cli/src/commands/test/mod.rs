//! `runi test`: runs goldens and examples.

mod update;

use crate::artifact;
use crate::cli::{DataFormat, Global};
use crate::error::{CommandError, Exit};
use crate::render::text::elapsed;
use crate::shell::{Shell, Tone};
use crate::workspace;
use clap::Args;
use runi_sbom::{Artifact, Reference};
use runi_test::report::{Outcome, TestResult};
use runi_test::suite::{Selection, Suite};
use std::path::PathBuf;
use std::time::Instant;
use update::UpdateArgs;

#[derive(Debug, Args)]
#[command(
    after_help = "Selectors: the name of a step; for scenarios a name or glob, @tag, layer:NAME, domain:NAME, +NAME (with the scenarios it depends on), NAME+ (with the scenarios that depend on it).\n\nExamples:\n  runi test\n  runi test clean-orders\n  runi test layer:silver\n  runi test --update"
)]
pub(crate) struct TestArgs {
    /// Scenarios or steps to test (default: all)
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Test a verified artifact instead of the workspace: DIR, DIR:VERSION or DIR@sha256:DIGEST
    #[arg(long, value_name = "ARTIFACT", conflicts_with_all = ["update", "review"])]
    pub artifact: Option<Reference>,
    /// File with `[keys]` and `[policy]` for the artifact (default: Runi.toml of the workspace)
    #[arg(long, value_name = "FILE", requires = "artifact")]
    pub policy: Option<PathBuf>,
    #[command(flatten)]
    pub goldens: UpdateArgs,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

pub(super) fn exec(args: &TestArgs, global: &Global, shell: &Shell) -> Result<Exit, CommandError> {
    let start = Instant::now();
    args.goldens.check()?;
    let json = args.format == DataFormat::Json;
    let results = match &args.artifact {
        Some(reference) => match artifact::open_verified(reference, args.policy.as_deref(), global, shell)? {
            Ok(artifact) => test_artifact(&artifact, &args.names, json, global, shell)?,
            Err(exit) => return Ok(exit),
        },
        None => test_workspace(&args.names, args.goldens, None, json, global, shell)?,
    };
    let results = match results {
        Ok(results) => results,
        Err(exit) => return Ok(exit),
    };
    if !args.names.is_empty() && results.is_empty() {
        return Err(CommandError::usage("the selected scenarios and steps have no goldens and no examples")
            .hint("`runi test` without names runs all tests"));
    }
    match args.format {
        DataFormat::Json => shell.print_json(&results)?,
        DataFormat::Human => results.iter().for_each(|result| shell.print(&result.to_text())),
    }
    let failed = results.iter().filter(|result| !result.is_ok()).count();
    let updated = results.iter().filter(|result| matches!(result.outcome, Outcome::Updated)).count();
    let passed = results.len() - failed - updated;
    let updated = if updated > 0 { format!(", {updated} updated") } else { String::new() };
    let tone = if failed == 0 { Tone::Good } else { Tone::Bad };
    shell.status(tone, "Tested", &format!("{passed} passed, {failed} failed{updated} in {}", elapsed(start)));
    if args.artifact.is_none() {
        args.goldens.hint(&results, &args.names, shell);
    }
    Ok(if failed == 0 { Exit::Ok } else { Exit::Problems })
}

/// Runs the tests of an artifact in a directory that contains nothing else. If it has errors, prints them and returns the exit code.
pub(super) fn test_artifact(
    artifact: &Artifact,
    names: &[String],
    json: bool,
    global: &Global,
    shell: &Shell,
) -> Result<Result<Vec<TestResult>, Exit>, CommandError> {
    let directory = tempfile::tempdir().map_err(CommandError::io("create", std::env::temp_dir()))?;
    artifact::unpack(artifact, directory.path())?;
    let global = Global { directory: Some(directory.path().to_owned()), ..global.clone() };
    test_workspace(names, UpdateArgs::default(), Some(artifact), json, &global, shell)
}

fn test_workspace(
    names: &[String],
    goldens: UpdateArgs,
    artifact: Option<&Artifact>,
    json: bool,
    global: &Global,
    shell: &Shell,
) -> Result<Result<Vec<TestResult>, Exit>, CommandError> {
    let (workspace, mut pipelines) = match workspace::select_pipelines(global, &[], json, shell)? {
        Ok(selected) => selected,
        Err(exit) => return Ok(Err(exit)),
    };
    if let Some(artifact) = artifact {
        artifact::use_plan(artifact, &workspace, &mut pipelines)?;
    }
    let selection = Selection::select(&workspace, names, false)?;
    let suite = Suite { workspace: &workspace, pipelines: &pipelines, engine: &*workspace::engine(), root: &workspace::root(global)? };
    let mut results = suite.run(&selection);
    goldens.update(&suite, &selection, &mut results, shell)?;
    Ok(Ok(results))
}
