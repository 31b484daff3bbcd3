//! `runi run --follow`: keeps streams running, and prints a line for each batch.

use crate::cli::GlobalArgs;
use crate::commands::run::RunArgs;
use crate::error::{CommandError, Exit};
use crate::render::run::batch_line;
use crate::shell::{Shell, StatusTone};
use crate::telemetry::TelemetryExporter;
use runi_engine::run::{RunOptions, follow};
use runi_model::ir::Pipeline;
use runi_model::scalar::Duration;
use std::sync::atomic::Ordering::Relaxed;

/// Rejects flags that do not apply to the selected scenarios.
pub(crate) fn check_flags(
    args: &RunArgs,
    global: &GlobalArgs,
    pipelines: &[Pipeline],
) -> Result<(), CommandError> {
    // A slice runs one scenario of a selection that the server has checked as a whole.
    if args.accept_gaps
        && global.slice.is_none()
        && !pipelines.iter().any(Pipeline::has_checkpoints)
    {
        return Err(CommandError::ignored_flag(
            "--accept-gaps",
            "streams and incremental sources",
        ));
    }
    if args.jobs > 1 && pipelines.iter().all(|pipeline| pipeline.stream.is_some()) {
        return Err(CommandError::ignored_flag("--jobs", "batch scenarios"));
    }

    let stream = pipelines.iter().find(|pipeline| pipeline.stream.is_some());
    let scope = args.intervals.range().rerun_scope();
    if let Some(stream) = stream.filter(|stream| args.rerun.is_some() && scope.includes(stream)) {
        let error = CommandError::usage(format!(
            "`{}` is a stream, so `--rerun` cannot repeat it",
            stream.slug
        ));
        return Err(
            error.hint("delete its outputs for a full refresh, or select only the other scenarios")
        );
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

/// Runs each stream on its own thread. If one fails permanently, all of them stop, so that the
/// failure is noticed.
pub(crate) fn exec(
    pipelines: &[Pipeline],
    options: &RunOptions,
    is_json: bool,
    exports: &mut TelemetryExporter<'_>,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let (sender, batches) = std::sync::mpsc::sync_channel(1);
    std::thread::scope(|scope| {
        let mut streams = Vec::new();
        for pipeline in pipelines
            .iter()
            .filter(|pipeline| pipeline.stream.is_some())
        {
            shell.status(
                StatusTone::Note,
                "Following",
                &format!("`{}`; Ctrl-C stops it", pipeline.slug),
            );
            let sender = sender.clone();
            streams.push(scope.spawn(move || {
                // The receiver outlives all streams.
                let category = follow(pipeline, options, &mut |outcome, wait| {
                    _ = sender.send((outcome, wait))
                });
                options.interrupt.store(true, Relaxed);
                category
            }));
        }
        drop(sender);

        for (outcome, wait) in batches {
            exports.batch(&outcome.record);
            match serde_json::to_string(&outcome.record) {
                Ok(json) if is_json => shell.print(&format!("{json}\n")),
                _ => shell.print(&batch_line(&outcome.record)),
            }
            outcome
                .log_error
                .iter()
                .chain(&outcome.error)
                .for_each(|error| _ = shell.error(&error.into()));
            if let Some(wait) = wait {
                shell.status(
                    StatusTone::Warn,
                    "Retrying",
                    &format!(
                        "`{}` in {}",
                        outcome.record.slug,
                        Duration {
                            ms: wait.as_millis() as u64
                        }
                    ),
                );
            }
        }

        // Join every thread, and report the first failure.
        let mut failure = None;
        for stream in streams {
            let exit = match stream.join() {
                Ok(category) => category.map(Exit::from),
                Err(_) => Some(Exit::Problems),
            };
            failure = failure.or(exit);
        }
        Ok(failure.unwrap_or(Exit::Ok))
    })
}
