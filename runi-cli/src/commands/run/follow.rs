//! `runi run --follow`: keeps streams running, and prints a line for each batch.

use crate::cli::GlobalArgs;
use crate::commands::run::{RunArgs, print_conflict_retry, print_errors, print_retry};
use crate::error::{CommandError, Exit};
use crate::render::profile::profile_table;
use crate::render::run::batch_line;
use crate::shell::{Shell, StatusTone};
use crate::telemetry::TelemetryExporter;
use runi_engine::run::{RunOptions, RunOutcome, RunProfile, follow_all};
use runi_model::ir::Pipeline;
use runi_model::record::RunRecord;
use serde::Serialize;

/// Rejects flags that do not apply to the selected scenarios.
pub(crate) fn check_flags(
    args: &RunArgs,
    global: &GlobalArgs,
    pipelines: &[Pipeline],
) -> Result<(), CommandError> {
    // A slice runs one scenario of a selection that the server has checked as a whole.
    if args.accept_gaps
        && !args.full_refresh
        && args.intervals.range().start.is_none()
        && global.slice.is_none()
        && !pipelines.iter().any(Pipeline::has_checkpoints)
    {
        return Err(CommandError::ignored_flag(
            "--accept-gaps",
            "streams, incremental sources and backfills with `--start`",
        ));
    }

    let has_only_streams = pipelines.iter().all(|pipeline| pipeline.stream.is_some());
    if args.jobs.is_some_and(|jobs| jobs > 1) && has_only_streams && pipelines.len() < 2 {
        return Err(CommandError::ignored_flag(
            "--jobs",
            "batch scenarios and several streams",
        ));
    }

    let stream = pipelines.iter().find(|pipeline| pipeline.stream.is_some());
    if args.force && global.slice.is_none() && stream.is_some() && (has_only_streams || args.follow)
    {
        return Err(CommandError::ignored_flag("--force", "batch scenarios")
            .hint("a stream is never skipped; `--full-refresh` reads it from the start"));
    }

    // Without selectors, `--follow` runs the streams and ignores batch scenarios.
    let needs_all = args.follow && !args.scenarios.is_empty()
        || (args.follow || args.close) && stream.is_none();
    match pipelines
        .iter()
        .find(|pipeline| needs_all && pipeline.stream.is_none())
    {
        Some(batch) => Err(
            CommandError::usage(format!("`{}` is not a stream", batch.slug))
                .hint("set `stream=true` on a source that receives new files"),
        ),
        None => Ok(()),
    }
}

/// The line of a batch in the JSON output.
#[derive(Serialize)]
struct BatchReport<'a> {
    #[serde(flatten)]
    record: &'a RunRecord,
    #[serde(skip_serializing_if = "Option::is_none")]
    profile: Option<&'a RunProfile>,
}

fn print_batch(outcome: &RunOutcome, is_json: bool, shell: &Shell) {
    let record = &shell.complete_record(&outcome.record);
    let profile = outcome.profile.as_ref();
    match serde_json::to_string(&BatchReport { record, profile }) {
        Ok(json) if is_json => shell.print(&format!("{json}\n")),
        _ => {
            shell.print(&batch_line(record));
            if let Some(profile) = profile {
                shell.print(&profile_table(profile));
            }
        }
    }
}

/// Runs the streams until they are interrupted, or one of them fails permanently.
pub(crate) fn exec(
    pipelines: &[Pipeline],
    options: &RunOptions,
    is_json: bool,
    exports: &mut TelemetryExporter<'_>,
    global: &GlobalArgs,
    shell: &Shell,
) -> Exit {
    for Pipeline { slug, .. } in pipelines.iter().filter(|it| it.stream.is_some()) {
        let text = format!("`{slug}`; Ctrl-C stops it");
        shell.status(StatusTone::Note, "Following", &text);
    }

    let failure = follow_all(pipelines, options, &mut |outcome, wait| {
        exports.batch(&outcome.record);
        if !is_json && print_conflict_retry(&outcome, wait, shell) {
            return;
        }

        print_batch(&outcome, is_json, shell);
        print_errors(&outcome, global, shell);
        if let Some(wait) = wait {
            print_retry(&outcome.record.slug, wait, shell);
        }
    });
    failure.map_or(Exit::Ok, Exit::from)
}
