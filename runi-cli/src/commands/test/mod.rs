//! `runi test`: runs goldens and examples.

mod changed;
mod coverage;
mod formats;
mod mutants;
mod properties;
mod update;

pub(super) use properties::DEFAULT_PROPERTIES;

pub(super) use formats::counts;

use crate::artifact;
use crate::cli::{DataFormat, ExcludeArgs, GlobalArgs};
use crate::comparison;
use crate::error::{CommandError, Exit};
use crate::render::diagnostic::path_and_line;
use crate::render::text::{elapsed, plural};
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use formats::TestFormat;
use runi_lang::workspace::{MissingRequirements, Workspace};
use runi_model::diagnostic::Diagnostic;
use runi_sbom::{Artifact, ArtifactReference};
use runi_test::coverage::{CoverageReport, PartialRun};
use runi_test::partition::TestPartition;
use runi_test::report::{TestOutcome, TestResult};
use runi_test::runs::{RepeatPolicy, TestRuns};
use runi_test::suite::{SuiteTest, TestDefinition, TestSelection, TestSuite};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tempfile::TempDir;

#[derive(Debug, Args)]
#[command(after_help = "\
Selectors: a step name, a scenario name or glob, @tag, layer:NAME, domain:NAME, +NAME (with \
upstream scenarios), NAME+ (with downstream scenarios).
Use `runi watch` to test on every edit.

Examples:
  runi test
  runi test clean-orders
  runi test layer:silver
  runi test --update
  runi test --coverage
  runi test clean-orders --properties --rows 20
  runi test --changed-since origin/main --partition 1/2 --format junit")]
pub(crate) struct TestArgs {
    /// Scenarios or steps to test (default: all)
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    #[command(flatten)]
    pub exclusions: ExcludeArgs,
    /// Test a verified artifact instead of the workspace: DIR, DIR:VERSION or DIR@sha256:DIGEST
    #[arg(long, value_name = "ARTIFACT", conflicts_with_all = ["update", "review"])]
    pub artifact: Option<ArtifactReference>,
    /// File with `[keys]` and `[policy]` for the artifact (default: the workspace's Runi.toml)
    #[arg(long, value_name = "FILE", requires = "artifact")]
    pub policy: Option<PathBuf>,
    #[command(flatten)]
    pub goldens: update::GoldenUpdateArgs,
    /// Output format
    #[arg(long, value_enum, default_value_t = TestFormat::Human, value_name = "FORMAT")]
    pub format: TestFormat,
    /// Run only tests affected since the merge base with REF, including uncommitted changes
    #[arg(long, value_name = "REF", conflicts_with = "artifact")]
    pub changed_since: Option<String>,
    /// Run one shard of the tests, such as 2/3
    #[arg(long, value_name = "I/N")]
    pub partition: Option<TestPartition>,
    /// Run each test N times to find flakes (default: only a test that fails runs again)
    #[arg(
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u32).range(1..),
        conflicts_with_all = ["update", "review"]
    )]
    pub repeat: Option<u32>,
    #[command(flatten)]
    pub coverage: coverage::CoverageArgs,
    #[command(flatten)]
    pub mutation: mutants::MutantArgs,
    #[command(flatten)]
    pub synthetic: properties::PropertyArgs,
}

impl TestArgs {
    fn selectors(&self) -> Vec<String> {
        self.exclusions.apply(&self.names)
    }
}

pub(super) fn exec(
    args: &TestArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    args.synthetic.check()?;
    if args.mutation.mutants {
        return mutants::exec(args, global, shell);
    }
    if args.synthetic.write_examples {
        return properties::write_examples(args, global, shell);
    }
    let start = Instant::now();
    args.goldens.check()?;
    let Some(reference) = &args.artifact else {
        return with_suite(None, args.format, global, shell, |suite| {
            test(suite, args, start, global, shell)
        });
    };
    let artifact = artifact::open_verified(reference, args.policy.as_deref(), global, shell)?;
    let (_directory, global) = unpack(&artifact, global)?;
    with_suite(Some(&artifact), args.format, &global, shell, |suite| {
        test(suite, args, start, &global, shell)
    })
}

fn test(
    suite: &TestSuite<'_>,
    args: &TestArgs,
    start: Instant,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let selection = TestSelection::select(suite.workspace, &args.selectors())?
        .with_properties(args.synthetic.requested());
    let mut tests = suite.tests(&selection);
    if !args.names.is_empty() && tests.is_empty() && !args.coverage.coverage {
        return Err(CommandError::usage(
            "the selected scenarios and steps have no goldens and no examples",
        )
        .hint("`runi test` without names runs all tests"));
    }

    let selected = tests.len();
    narrow(&mut tests, suite, args, global, shell)?;

    let results = if args.goldens.update || args.goldens.review {
        let mut results: Vec<TestResult> = suite
            .run_all(&tests, RepeatPolicy::Times(1))
            .into_iter()
            .map(|runs| runs.result)
            .collect();
        args.goldens.update(suite, &mut results, shell)?;
        results
            .into_iter()
            .map(|result| TestRuns::once(result, Duration::ZERO))
            .collect()
    } else {
        suite.run_all(
            &tests,
            args.repeat
                .map_or(RepeatPolicy::Failures, RepeatPolicy::Times),
        )
    };
    print(&results, args.format, suite.root, shell)?;

    let passed: Vec<&SuiteTest<'_>> = tests
        .iter()
        .zip(&results)
        .filter(|(_, runs)| runs.result.is_ok())
        .map(|(test, _)| test)
        .collect();
    let (tone, exit) = if passed.len() == tests.len() {
        (StatusTone::Good, Exit::Ok)
    } else {
        (StatusTone::Bad, Exit::Problems)
    };
    shell.status(
        tone,
        "Tested",
        &format!("{} in {}", formats::counts(&results), elapsed(start)),
    );

    if args.artifact.is_none() {
        args.goldens.hint(
            results
                .iter()
                .filter(|runs| !runs.flaky && runs.result.is_pending())
                .count(),
            &args.names,
            shell,
        );
    }

    if !args.coverage.coverage {
        return Ok(exit);
    }

    // Property tests reach a lot of code, but have no expected outputs.
    let passed: Vec<&SuiteTest<'_>> = passed
        .into_iter()
        .filter(|test| !matches!(test.definition, TestDefinition::Properties(..)))
        .collect();
    let partial = (tests.len() < selected).then_some(PartialRun {
        ran: tests.len(),
        tests: selected,
    });
    match coverage::report(
        &CoverageReport {
            partial,
            ..CoverageReport::measure(suite, &selection, &passed)
        },
        suite,
        &args.coverage,
        args.format,
        shell,
    )? {
        Exit::Ok => Ok(exit),
        too_little => Ok(too_little),
    }
}

fn print(
    results: &[TestRuns],
    format: TestFormat,
    root: &Path,
    shell: &Shell,
) -> Result<(), CommandError> {
    match format {
        TestFormat::Human => results
            .iter()
            .for_each(|result| shell.print(&result.to_text())),
        TestFormat::Json => shell.print_json(results)?,
        TestFormat::Junit => shell.print(&formats::junit(
            &formats::entries(results),
            &comparison::prefix(root),
        )),
        TestFormat::Github => shell.print(&formats::github(
            &formats::entries(results),
            &comparison::prefix(root),
        )),
        TestFormat::Markdown => shell.print(&formats::markdown(results)),
    }
    Ok(())
}

/// Runs all tests of an artifact. If it has errors, prints them and fails.
pub(super) fn test_artifact(
    artifact: &Artifact,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Vec<TestResult>, CommandError> {
    let (_directory, global) = unpack(artifact, global)?;
    with_suite(Some(artifact), TestFormat::Human, &global, shell, |suite| {
        Ok(suite.run(&TestSelection::default()))
    })
}

/// Unpacks an artifact in a directory that contains nothing else, and selects it.
fn unpack(artifact: &Artifact, global: &GlobalArgs) -> Result<(TempDir, GlobalArgs), CommandError> {
    let directory =
        tempfile::tempdir().map_err(CommandError::io("create", std::env::temp_dir()))?;
    artifact.unpack(directory.path())?;
    let global = GlobalArgs {
        directory: Some(directory.path().to_owned()),
        ..global.clone()
    };
    Ok((directory, global))
}

/// Compiles the workspace and calls `work`. If it has errors, prints them and fails.
fn with_suite<T>(
    artifact: Option<&Artifact>,
    format: TestFormat,
    global: &GlobalArgs,
    shell: &Shell,
    work: impl FnOnce(&TestSuite<'_>) -> Result<T, CommandError>,
) -> Result<T, CommandError> {
    let error_format = match format {
        TestFormat::Json => DataFormat::Json,
        _ => DataFormat::Human,
    };
    let (workspace, mut selected) =
        workspace::select(global, &[], MissingRequirements::Allow, error_format, shell)?;
    let root = workspace::root(global)?;

    if !selected.is_ready() {
        // An empty report would look as if nothing had failed.
        if !matches!(format, TestFormat::Human | TestFormat::Json) {
            print(
                &selected
                    .errors
                    .iter()
                    .map(|error| as_test(error, &workspace))
                    .collect::<Vec<_>>(),
                format,
                &root,
                shell,
            )?;
        }
        return Err(CommandError::reported(Exit::for_errors(&selected.errors)));
    }

    if let Some(artifact) = artifact {
        artifact.apply_plan(&workspace, &mut selected.pipelines)?;
    } else {
        workspace::print_warnings(global, &workspace, &selected, shell);
    }
    let pipelines = workspace.uncut(&*workspace::engine(), selected.pipelines);
    work(&TestSuite {
        workspace: &workspace,
        pipelines: &pipelines,
        engine: &*workspace::engine(),
        root: &root,
    })
}

fn as_test(error: &Diagnostic, workspace: &Workspace) -> TestRuns {
    let location = path_and_line(&error.span, &|path: &str| {
        workspace.text(path).map(|text| text.to_string())
    });
    let outcome = TestOutcome::Broken {
        message: error.message.clone(),
    };
    TestRuns::once(
        TestResult {
            kind: "check",
            name: error.code.clone(),
            location,
            outcome,
        },
        Duration::ZERO,
    )
}

/// Applies `--partition` and `--changed-since`.
fn narrow(
    tests: &mut Vec<SuiteTest<'_>>,
    suite: &TestSuite<'_>,
    args: &TestArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<(), CommandError> {
    tests.retain(|test| {
        args.partition
            .is_none_or(|partition| partition.has(&test.name))
    });

    if let Some(revision) = &args.changed_since {
        let all = tests.len();
        changed::retain(tests, suite, revision, args.synthetic.requested(), global)
            .map_err(|error| changed::report(error, args.format, suite, shell))?;
        shell.status(
            StatusTone::Note,
            "Selected",
            &format!(
                "{} of {}; the others are unchanged",
                tests.len(),
                plural(all as u64, "test")
            ),
        );
    }
    Ok(())
}
