//! `runi ci`: check, test and diff in one command, with a report for the pull request.

use crate::cli::{DiagnosticFormat, GlobalArgs};
use crate::cluster::ClusterSession;
use crate::comparison;
use crate::error::{CommandError, Exit};
use crate::files;
use crate::render::ci;
use crate::render::diff::to_text as diff_to_text;
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_api::v1::Plan;
use runi_diff::render::{MarkdownOptions, github, json, markdown, sarif};
use runi_diff::{DiffRequest, WorkspaceDiff};
use runi_lang::workspace::{CheckReport, Workspace};
use runi_model::diagnostic::render;
use runi_state as state;
use runi_test::report::TestResult;
use runi_test::suite::{TestSelection, TestSuite};
use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_help = "\
Runs the same checks as the GitHub action. On GitHub, prints annotations and appends to the job \
summary.

Exit codes: 0 success, 1 an error, a failed test or a denied change.

Examples:
  runi ci
  runi ci --base origin/main --out report
  runi ci --properties --with-data --max-changed-rows 5%")]
pub(crate) struct CiArgs {
    /// Revision to compare with (default: merge base of HEAD and the default branch)
    #[arg(long, value_name = "REF")]
    pub base: Option<String>,
    /// Directory for check.sarif, diff.sarif, diff.json, tests.json and comment.md
    #[arg(long, value_name = "DIR", default_value = ".runi/ci")]
    pub out: PathBuf,
    /// Base URL of files in the new version, for links in the comment
    #[arg(long, value_name = "URL")]
    pub blob_url: Option<String>,
    /// Also run property tests on synthetic rows
    #[arg(long)]
    pub properties: bool,
    /// Also run both versions on an environment's data, and compare their rows
    #[arg(long, value_name = "ENV", num_args = 0..=1, default_missing_value = "")]
    pub with_data: Option<String>,
    #[command(flatten)]
    pub rows: comparison::RowComparisonArgs,
    /// Also show what `runi apply` would change in the cluster
    #[arg(long)]
    pub plan: bool,
}

pub(super) fn exec(
    args: &CiArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let (workspace, report) = workspace::check(global)?;
    let root = workspace::root(global)?;
    let tests = run_tests(args, &workspace, &report, &root)?;
    let diff = compare(args, global, shell);

    // On GitHub, paths are relative to the repository.
    let prefix = comparison::prefix(&root);
    let mut summary = ci::summary(&report, &tests, diff.as_ref());
    let plan = args.plan.then(|| plan(&report, &tests, global, shell));
    summary.extend(
        plan.iter()
            .map(|plan| format!("\n{}", ci::plan_summary(plan))),
    );
    let plan = plan.and_then(Result::ok);
    let name = workspace.manifest().name.clone();
    let options = MarkdownOptions {
        workspace: name,
        prefix,
        blob_url: args.blob_url.clone(),
        failures: ci::failures(&report, &tests),
    };
    let comment = match &diff {
        Ok(diff) => ci::comment(&markdown(diff, &options), &summary),
        Err(_) => ci::comment(
            &format!("{}\n### Runi: ❌ the comparison failed\n", options.anchor()),
            &summary,
        ),
    };
    let comment = comment + &plan.as_ref().map(ci::plan_section).unwrap_or_default();
    let prefix = &options.prefix;

    let out = report_directory(&root, &args.out)?;
    write(
        &out,
        "check.sarif",
        &render::sarif(&report.diagnostics, &report.sources, prefix),
    )?;
    write(&out, "tests.json", &serde_json::to_string_pretty(&tests)?)?;
    match &diff {
        Ok(diff) => {
            write(&out, "diff.json", &json(diff))?;
            write(&out, "diff.sarif", &sarif(diff, prefix))?;
        }
        // Earlier findings must not remain, neither here nor on GitHub, where an empty log replaces
        // them.
        Err(_) => {
            remove(&out, "diff.json")?;
            write(
                &out,
                "diff.sarif",
                &sarif(&WorkspaceDiff::default(), prefix),
            )?;
        }
    }
    write(&out, "comment.md", &comment)?;

    if std::env::var_os("GITHUB_ACTIONS").is_some_and(|value| value == "true") {
        print_annotations(&report, &tests, diff.as_ref().ok(), prefix, shell);
        if let Some(path) = std::env::var_os("GITHUB_STEP_SUMMARY") {
            append(Path::new(&path), &comment)?;
        }
    } else {
        print_results(&report, &tests, diff.as_ref().ok(), shell);
        plan.iter().for_each(|plan| super::plan::print(plan, shell));
    }
    let diff = diff?;
    let failed = report.has_errors() || tests.iter().any(|test| !test.is_ok()) || diff.is_denied();
    shell.status(
        if failed {
            StatusTone::Bad
        } else {
            StatusTone::Good
        },
        "Reviewed",
        &summary.replace('\n', "; "),
    );
    Ok(match workspace::exit_code(&report, false) {
        Exit::Ok if failed => Exit::Problems,
        exit => exit,
    })
}

fn run_tests(
    args: &CiArgs,
    workspace: &Workspace,
    report: &CheckReport,
    root: &Path,
) -> Result<Vec<TestResult>, CommandError> {
    // With errors, results of tests would not be reliable.
    if report.has_errors() {
        return Ok(Vec::new());
    }

    let pipelines = workspace.pipelines(&*workspace::engine(), &[])?;
    let pipelines = workspace.uncut(&*workspace::engine(), pipelines);
    let suite = TestSuite {
        workspace,
        pipelines: &pipelines,
        engine: &*workspace::engine(),
        root,
    };
    let properties = args.properties.then_some(super::test::DEFAULT_PROPERTIES);
    Ok(suite.run(&TestSelection::default().with_properties(properties)))
}

/// Compares the working copy, which is also what is checked and tested.
fn compare(
    args: &CiArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<WorkspaceDiff, CommandError> {
    let request = args
        .base
        .clone()
        .map_or(DiffRequest::Branch, DiffRequest::Since);
    let options = comparison::ComparisonOptions {
        with_data: args.with_data.clone(),
        rows: args.rows.clone(),
        ..comparison::ComparisonOptions::default()
    };
    Ok(comparison::compare(&request, &options, global, shell)?.diff)
}

/// Plans the deployment. A review must not depend on the cluster, so the caller reports an error
/// without failing.
fn plan(
    report: &CheckReport,
    tests: &[TestResult],
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Plan, CommandError> {
    let has_problems = || CommandError::problems("the workspace has errors, or a test fails");
    if report.has_errors() || tests.iter().any(|test| !test.is_ok()) {
        return Err(has_problems());
    }
    // Drift is not part of the change under review.
    let source = super::plan::PlanSource {
        artifact: None,
        keep_drift: true,
    };
    let made = ClusterSession::connect()
        .and_then(|cluster| super::plan::make(&cluster, &source, global, shell));
    made.map(|(plan, _)| plan).map_err(|error| {
        if error.is_reported {
            has_problems()
        } else {
            error
        }
    })
}

/// Prints GitHub Actions annotations.
fn print_annotations(
    report: &CheckReport,
    tests: &[TestResult],
    diff: Option<&WorkspaceDiff>,
    prefix: &str,
    shell: &Shell,
) {
    shell.print(&render::github(
        &report.diagnostics,
        &report.sources,
        prefix,
    ));
    shell.print(&ci::annotations(tests, prefix));
    if let Some(diff) = diff {
        shell.print(&github(diff, prefix));
    }
}

/// Prints the results of `check`, `test` and `diff` as these commands do.
fn print_results(
    report: &CheckReport,
    tests: &[TestResult],
    diff: Option<&WorkspaceDiff>,
    shell: &Shell,
) {
    workspace::print_diagnostics(report, DiagnosticFormat::Human, "", shell);
    shell.status(
        StatusTone::Note,
        "Checked",
        &workspace::count_problems(report),
    );
    tests
        .iter()
        .filter(|test| !test.is_ok())
        .for_each(|test| shell.print(&test.to_text()));
    if let Some(diff) = diff {
        // The check has printed the errors.
        let mut diff = diff.clone();
        for problems in [&mut diff.errors, &mut diff.problems] {
            problems.retain(|problem| {
                !report
                    .diagnostics
                    .iter()
                    .any(|known| known.code == problem.code && known.span == problem.span)
            });
        }
        comparison::complete_commands(&mut diff, shell);
        shell.print(&diff_to_text(&diff, shell, false));
    }
}

/// The directory of the report. The workspace may come from an untrusted pull request, so links
/// must not lead outside of it.
pub(super) fn report_directory(root: &Path, out: &Path) -> Result<PathBuf, CommandError> {
    if let Some(relative) = out
        .strip_prefix(state::DIRECTORY)
        .ok()
        .and_then(Path::to_str)
    {
        return Ok(state::create_directory(root, relative)?);
    }
    let outside = |_| {
        CommandError::environment(format!("`{}` is outside of the workspace", out.display()))
            .hint("use an absolute path")
    };
    let directory = if out.is_relative() {
        state::path_without_links(root, &out.to_string_lossy()).map_err(outside)?
    } else {
        out.to_path_buf()
    };
    std::fs::create_dir_all(&directory).map_err(CommandError::io("write", directory.clone()))?;
    Ok(directory)
}

pub(super) fn write(folder: &Path, name: &str, text: &str) -> Result<(), CommandError> {
    let path = folder.join(name);
    state::check_file(&path)?;
    files::write(&path, text)
}

/// Removes a file, if it exists.
fn remove(folder: &Path, name: &str) -> Result<(), CommandError> {
    let path = folder.join(name);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(CommandError::io("remove", &path)(error))
        }
        _ => Ok(()),
    }
}

fn append(path: &Path, text: &str) -> Result<(), CommandError> {
    let fail = CommandError::io("write", path);
    let mut file = OpenOptions::new()
        .append(true)
        .create(true)
        .open(path)
        .map_err(&fail)?;
    writeln!(file, "{text}").map_err(&fail)
}
