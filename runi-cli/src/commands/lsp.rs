//! `runi lsp`: serves an editor, and runs its previews and tests as `runi show` and `runi test` do.

use super::show::{self, RowFormat, ShowArgs};
use crate::cli::{DiagnosticFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::shell::Shell;
use crate::{STACK_SIZE, comparison, workspace};
use clap::Args;
use runi_lang::ide::AnalysisSettings;
use runi_lsp::{EditorJob, EditorJobOutcome, EditorTask, LspHost};
use runi_sql::DataFusionEngine;
use runi_test::runs::RepeatPolicy;
use runi_test::suite::{TestSelection, TestSuite};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

const PREVIEW_ROWS: u32 = 20;

#[derive(Debug, Args)]
#[command(after_help = "\
Editors start this command and communicate with it over stdin and stdout.

Examples:
  runi lsp
  runi lsp --stdio --env dev")]
pub(crate) struct LspArgs {
    /// Use stdin and stdout; this is the default, and many editors pass it
    #[arg(long)]
    pub stdio: bool,
}

pub(super) fn exec(_: &LspArgs, global: &GlobalArgs) -> Result<Exit, CommandError> {
    let settings = AnalysisSettings {
        engine: workspace::engine(),
        environment: global.env.clone(),
        variables: global.variables.clone(),
    };
    let global = global.clone();
    let host = LspHost {
        settings,
        functions: || DataFusionEngine::shared().function_usages(),
        now: comparison::now,
        run: Arc::new(move |job| run(job, &global)),
        stack_size: STACK_SIZE,
    };
    match runi_lsp::serve(std::io::stdin(), std::io::stdout(), host) {
        Ok(true) => Ok(Exit::Ok),
        // The LSP specification requires exit code 1 after `exit` without `shutdown`.
        Ok(false) => Ok(Exit::Problems),
        Err(error) => Err(CommandError::environment(format!(
            "cannot serve the editor: {error}"
        ))),
    }
}

fn run(job: &EditorJob, global: &GlobalArgs) -> EditorJobOutcome {
    let global = GlobalArgs {
        directory: Some(job.root.clone()),
        files: Some(Arc::clone(&job.files)),
        ..global.clone()
    };
    let shell = Shell::recording(false);

    let result = match &job.task {
        EditorTask::Preview { step } => {
            let args = ShowArgs {
                step: step.clone(),
                output: false,
                all: false,
                limit: PREVIEW_ROWS,
                start: None,
                format: RowFormat::Human,
            };
            show::exec(&args, &global, &shell)
        }
        EditorTask::Test { path, lines } => test(path, lines, &global, &shell),
    };

    if let Err(error) = &result {
        let _ = shell.error(error);
    }
    let (stdout, stderr) = shell.recorded();
    EditorJobOutcome {
        text: anstream::adapter::strip_str(&(stdout + &stderr)).to_string(),
        ok: matches!(result, Ok(Exit::Ok)),
    }
}

/// Runs the tests that begin in these lines of a feature file.
fn test(
    path: &str,
    lines: &RangeInclusive<usize>,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let (workspace, mut report) = workspace::check(global)?;
    let engine = workspace::engine();
    let selected = workspace.runnable_in(&*engine, &report, &BTreeSet::from([path]));
    if !selected.is_ready() {
        report.diagnostics = selected.errors;
        workspace::print_diagnostics(&report, DiagnosticFormat::Human, "", shell);
        return Err(CommandError::problems(
            "no test was run, because the workspace has errors",
        ));
    }

    let pipelines = workspace.uncut(&*engine, selected.pipelines);
    let suite = TestSuite {
        workspace: &workspace,
        pipelines: &pipelines,
        engine: &*engine,
        root: &workspace::root(global)?,
    };
    let mut tests = suite.tests_in(&TestSelection::default(), std::iter::once(path));
    tests.retain(|test| lines.contains(&test.line));
    if tests.is_empty() {
        return Err(
            CommandError::usage(format!("no test begins at {path}:{}", lines.start()))
                .hint("the file has changed; choose the test again"),
        );
    }

    let results = suite.run_all(&tests, RepeatPolicy::Failures);
    results
        .iter()
        .for_each(|result| shell.print(&result.to_text()));
    Ok(if results.iter().all(|runs| runs.result.is_ok()) {
        Exit::Ok
    } else {
        Exit::Problems
    })
}
