//! `runi diff`: compares two versions.

use crate::cli::{CommandScope, GlobalArgs};
use crate::comparison::{self, RowComparisonArgs, WorkspaceComparison};
use crate::error::{CommandError, Exit};
use crate::render::diff::{summary, to_text};
use crate::shell::{Shell, StatusTone};
use clap::{Args, ValueEnum};
use runi_diff::DiffRequest;
use runi_diff::render::{MarkdownOptions, github, json, markdown, sarif};
use runi_model::contract::CompatibilityHistory;
use runi_model::scalar::Date;

#[derive(Debug, Args)]
#[command(after_help = "\
Without BASE, compares the working copy with the merge base of HEAD and the default branch.

Exit codes: 0 no change in meaning, 1 a change is denied, 3 changes, but none is denied.

Examples:
  runi diff
  runi diff --against v1.2.0 --history transitive
  runi diff main..HEAD --format markdown > comment.md
  runi diff --staged --exit-on denied
  runi diff old/orders.contract new/orders.contract
  runi diff --with-data --max-changed-rows 5%
  runi diff --with-data prod --live")]
pub(crate) struct DiffArgs {
    /// BASE, BASE..HEAD, BASE...HEAD, or two directories or contract files
    #[arg(value_name = "BASE[..HEAD]", num_args = 0..=2)]
    pub sides: Vec<String>,
    /// Compare the working copy with this revision
    #[arg(long, value_name = "REF", conflicts_with_all = ["sides", "staged"])]
    pub against: Option<String>,
    /// Compare staged files with HEAD
    #[arg(long, conflicts_with = "sides")]
    pub staged: bool,
    /// Earlier versions to compare contracts with: last, transitive (every tag) or since:TAG
    /// (default: @compatibility of each contract)
    #[arg(long, value_name = "HISTORY")]
    pub history: Option<CompatibilityHistory>,
    /// Run both versions on an environment's data, and compare their rows
    #[arg(long, value_name = "ENV", num_args = 0..=1, default_missing_value = "")]
    pub with_data: Option<String>,
    #[command(flatten)]
    pub rows: RowComparisonArgs,
    /// Compare the actual columns of every source with its contract
    #[arg(long)]
    pub live: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = DiffFormat::Human, value_name = "FORMAT")]
    pub format: DiffFormat,
    /// Changes that cause a non-zero exit code
    #[arg(long, value_enum, default_value_t = ExitOn::Differences, value_name = "WHAT")]
    pub exit_on: ExitOn,
    /// Base URL of files in the new version, for links in Markdown
    #[arg(long, value_name = "URL")]
    pub blob_url: Option<String>,
    /// Date for evaluating @accept and deprecations, such as 2027-01-31 (default: today)
    #[arg(long, value_name = "DATE")]
    pub today: Option<Date>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum DiffFormat {
    /// Text with excerpts of both versions
    Human,
    /// A pull request comment
    Markdown,
    /// One JSON object (docs/schemas/diff-v1.json)
    Json,
    /// SARIF 2.1.0
    Sarif,
    /// GitHub annotations
    Github,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ExitOn {
    /// Exit with 1 for denied changes, and with 3 for all others
    Differences,
    /// Exit with 1 for denied changes, and with 0 for all others
    Denied,
}

pub(super) fn exec(
    args: &DiffArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let request = request(args);
    if args.history.is_some() && matches!(request, DiffRequest::Paths(..)) {
        return Err(CommandError::ignored_flag("--history", "git revisions"));
    }

    let options = comparison::ComparisonOptions {
        history: args.history.clone(),
        with_data: args.with_data.clone(),
        rows: args.rows.clone(),
        live: args.live,
        today: args.today,
    };
    let WorkspaceComparison {
        mut diff,
        workspace,
        prefix,
        ..
    } = comparison::compare(&request, &options, global, shell)?;

    shell.set_scope(suggestion_scope(args, global));
    // The other formats are read in a pull request, by people who have their own checkout.
    if matches!(args.format, DiffFormat::Human | DiffFormat::Json) {
        comparison::complete_commands(&mut diff, shell);
    }

    match args.format {
        DiffFormat::Human => {
            shell.print(&to_text(&diff, shell, global.verbose > 0));
            let is_complete = diff.uncompared().is_empty()
                && diff.data.iter().all(|data| data.uncompared.is_empty());
            let tone = match (diff.is_denied(), is_complete) {
                (true, _) => StatusTone::Bad,
                (false, false) => StatusTone::Warn,
                (false, true) => StatusTone::Good,
            };
            shell.status(tone, "Compared", &summary(&diff));
        }
        DiffFormat::Markdown => shell.print(&markdown(
            &diff,
            &MarkdownOptions {
                workspace,
                prefix,
                blob_url: args.blob_url.clone(),
                failures: Vec::new(),
            },
        )),
        DiffFormat::Json => shell.print(&json(&diff)),
        DiffFormat::Sarif => shell.print(&sarif(&diff, &prefix)),
        DiffFormat::Github => shell.print(&github(&diff, &prefix)),
    }

    if diff.is_denied() {
        return Ok(Exit::for_errors(&diff.all_problems()));
    }
    let differs = diff.differs() || !diff.uncompared().is_empty();
    Ok(if differs && args.exit_on == ExitOn::Differences {
        Exit::Differences
    } else {
        Exit::Ok
    })
}

/// Suggested commands apply to the new version, and a suggested `runi diff` compares the same ones.
fn suggestion_scope(args: &DiffArgs, global: &GlobalArgs) -> CommandScope {
    let mut global = global.clone();
    if let DiffRequest::Paths(_, after) = request(args)
        && after.is_dir()
    {
        global.directory = Some(after);
    }

    let versions = match &args.against {
        Some(revision) => vec!["--against".to_owned(), revision.clone()],
        None if args.staged => vec!["--staged".to_owned()],
        None => args.sides.clone(),
    };
    CommandScope::of(&global).comparing(versions)
}

fn request(args: &DiffArgs) -> DiffRequest {
    if let Some(revision) = &args.against {
        return DiffRequest::Range(revision.clone());
    }
    if args.staged {
        return DiffRequest::Staged;
    }
    match args.sides.as_slice() {
        [] => DiffRequest::Branch,
        [range] => DiffRequest::Range(range.clone()),
        // clap accepts at most two.
        [before, after, ..] => DiffRequest::Paths(before.into(), after.into()),
    }
}
