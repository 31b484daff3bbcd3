//! Recovers from killed runs before a command writes outputs.

use crate::error::{CommandError, Exit};
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use runi_io::StorageError;
use runi_io::commit::{RecoveredCommits, SweepReport, sweep};
use runi_io::connector::Connectors;
use runi_model::diagnostics::run::OUTPUT_CONFLICT;
use std::path::Path;

/// Which result of a recovery stops the command. The others are only reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecoveryPolicy {
    /// For commands that replace outputs, and would overwrite another writer's change before it is
    /// reviewed. The engine rejects the scenarios that an unfinished commit affects.
    StopOnConflict,
    /// For commands that edit existing rows, and would miss the rows of an unfinished commit.
    StopOnUnfinished,
}

/// Completes the commits of killed runs, removes their temporary files, and reports both.
pub(crate) fn recover(
    root: &Path,
    connectors: &Connectors,
    policy: RecoveryPolicy,
    shell: &Shell,
) -> Result<RecoveredCommits, CommandError> {
    let mut report = sweep(root, connectors)?;
    let error = match policy {
        RecoveryPolicy::StopOnConflict => report.commits.blocks_runs().then(|| {
            CommandError::new(
                Exit::Conflict,
                "another writer changed the outputs of a killed run",
            )
            .hint("review them; a run with `--force` overwrites them")
        }),
        RecoveryPolicy::StopOnUnfinished => {
            let unfinished = report.commits.unfinished.pop();
            unfinished.map(|commit| CommandError::from(StorageError::Unfinished(commit)))
        }
    };

    print_report(&report, shell);
    match error {
        Some(error) => Err(error),
        None => Ok(report.commits),
    }
}

/// The exit code of a command that otherwise succeeded. An output that a killed run lost does not
/// stop the command, but still fails it.
pub(crate) fn exit_code(recovered: &RecoveredCommits) -> Exit {
    if recovered.has_lost_outputs() {
        Exit::Conflict
    } else {
        Exit::Ok
    }
}

fn print_report(report: &SweepReport, shell: &Shell) {
    let commits = &report.commits;
    let is_published = |slug: &String| commits.conflicts.iter().all(|(other, _)| other != slug);
    if commits.completed.iter().any(is_published) {
        shell.status(
            StatusTone::Note,
            "Completed",
            "the outputs of a run that ended while it published them; `runi runs` lists it",
        );
    }

    for unfinished in &commits.unfinished {
        // The scenarios that use these outputs report this as their error.
        shell.warn(&format!(
            "an earlier run has not published all of its outputs: {}",
            unfinished.message
        ));
    }

    for (slug, output) in &commits.conflicts {
        if let Some(message) = output.reason.message() {
            // The killed run may belong to another environment than this command.
            let killed = commits.records.iter().find(|it| it.slug == *slug);
            let flag = killed.map_or_else(String::new, |it| format!(" --env {}", it.environment));
            let error = CommandError::new(Exit::Conflict, format!("`{}` {message}", output.path))
                .hint(format!(
                    "`runi run {slug}{flag}` writes it again; add `--force` if it is skipped as fresh"
                ));
            shell.error(&CommandError {
                code: Some(OUTPUT_CONFLICT.id.to_owned()),
                ..error
            });
        }
    }

    if report.files > 0 {
        shell.status(
            StatusTone::Note,
            "Removed",
            &format!(
                "{} of runs that were killed",
                plural(report.files as u64, "unfinished file")
            ),
        );
    }
}
