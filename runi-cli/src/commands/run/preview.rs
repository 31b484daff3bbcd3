//! `runi run --dry-run`, and `--full-refresh` without `--yes`: shows what a run would do.

use super::RunArgs;
use crate::cli::DataFormat;
use crate::error::CommandError;
use crate::intervals::print_notice;
use crate::render::status::plan_lines;
use crate::render::text::{plural, shell_word};
use crate::shell::{Shell, StatusTone, status_line};
use runi_engine::run::{RunOptions, full_refresh_warning};
use runi_engine::runner::{FreshScenario, ScenarioPlan};
use runi_engine::status::{DatasetSummary, ScenarioState, Status};
use runi_model::ir::Pipeline;
use runi_model::text::quoted;
use serde_json::{Value, json};

pub(super) fn print(
    plans: &[(&Pipeline, ScenarioPlan)],
    options: &RunOptions,
    args: &RunArgs,
    shell: &Shell,
) -> Result<(), CommandError> {
    let (deleted, warnings) = if args.full_refresh {
        refresh_losses(plans, options)?
    } else {
        (Vec::new(), Vec::new())
    };

    if args.format == DataFormat::Json {
        shell.print_json(&to_json(plans, &deleted))?;
    } else {
        for dataset in &deleted {
            shell.print(&delete_line(dataset));
        }
        for (pipeline, plan) in plans {
            shell.print(&plan_lines(&pipeline.slug, plan));
        }
    }

    for (pipeline, plan) in plans {
        for notice in &plan.notices {
            print_notice(pipeline, notice, shell);
        }
        if let Some(warning) = full_refresh_warning(pipeline).filter(|_| args.full_refresh) {
            shell.warn(&warning);
        }
    }
    for warning in &warnings {
        shell.warn(warning);
    }
    if args.full_refresh {
        shell.note("nothing was deleted or run");
        shell.help(&format!("to do this, run `{}`", confirmed_command()));
    }
    Ok(())
}

/// The datasets whose rows a full refresh deletes, each once, and a warning for each one that also
/// loses columns.
fn refresh_losses(
    plans: &[(&Pipeline, ScenarioPlan)],
    options: &RunOptions,
) -> Result<(Vec<DatasetSummary>, Vec<String>), CommandError> {
    let mut deleted: Vec<DatasetSummary> = Vec::new();
    let mut warnings = Vec::new();
    for (pipeline, _) in plans {
        let state = ScenarioState::load(pipeline, options)?;
        for (location, columns) in state.dropped_columns()? {
            let columns = quoted(&columns);
            warnings.push(format!(
                "this would also drop the columns of `{location}` that the sink does not write: \
                 {columns}"
            ));
        }

        for dataset in state.datasets()? {
            // A topic or a plugin's connector has no count, and keeps its rows.
            if dataset.rows.is_some()
                && deleted
                    .iter()
                    .all(|other| other.location != dataset.location)
            {
                deleted.push(dataset);
            }
        }
    }
    Ok((deleted, warnings))
}

fn delete_line(dataset: &DatasetSummary) -> String {
    let rows = plural(dataset.rows.unwrap_or_default(), "row");
    let mut text = format!("{rows} of {}", dataset.location);
    if !dataset.other_writers.is_empty() {
        text += &format!(", including those of {}", quoted(&dataset.other_writers));
    }
    status_line(StatusTone::Bad, "Would delete", &text)
}

pub(super) fn to_json(plans: &[(&Pipeline, ScenarioPlan)], deleted: &[DatasetSummary]) -> Value {
    let (mut due, mut fresh) = (Vec::new(), Vec::new());
    for (pipeline, plan) in plans {
        due.extend(plan.due().map(|run| {
            json!({
                "scenario": pipeline.scenario,
                "slug": pipeline.slug,
                "interval": run.interval,
                "status": run.status.as_ref().map_or("forced", Status::as_str),
                "reason": run.status.as_ref().and_then(Status::reason),
            })
        }));

        let skipped: Vec<_> = plan.runs.iter().filter(|run| !run.is_due()).collect();
        if !skipped.is_empty() {
            fresh.push(FreshScenario {
                scenario: pipeline.scenario.clone(),
                slug: pipeline.slug.clone(),
                intervals: skipped.iter().filter_map(|run| run.interval).collect(),
            });
        }
    }
    json!({ "due": due, "fresh": fresh, "deleted": deleted })
}

/// This command line with `--yes`, so that it deletes exactly what was counted.
fn confirmed_command() -> String {
    let mut words = vec!["runi".to_owned()];
    for argument in std::env::args_os().skip(1) {
        match &*argument.to_string_lossy() {
            "--dry-run" => {}
            "--full-refresh" => words.push("--full-refresh --yes".to_owned()),
            word => words.push(shell_word(word)),
        }
    }
    words.join(" ")
}
