//! The backfill flags, and messages about a backfill plan.

use crate::error::CommandError;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_engine::runner::{BackfillError, BackfillNotice, IntervalRange};
use runi_lang::select::select;
use runi_lang::workspace::{DEFAULT_ENVIRONMENT, Workspace};
use runi_model::diagnostics::quoted_list;
use runi_model::interval::Interval;
use runi_model::ir::Pipeline;

#[derive(Debug, Args)]
pub(crate) struct IntervalArgs {
    /// First interval to run or backfill, such as 2026-01-05 (default: the last complete one)
    #[arg(long, value_name = "TIME")]
    pub start: Option<Interval>,
    /// Last interval to backfill, inclusive (default: the last complete one)
    #[arg(long, value_name = "TIME", requires = "start")]
    pub end: Option<Interval>,
}

impl IntervalArgs {
    pub(crate) fn range(&self) -> IntervalRange {
        IntervalRange {
            start: self.start,
            end: self.end,
        }
    }
}

impl From<BackfillError> for CommandError {
    fn from(error: BackfillError) -> Self {
        let usage = Self::usage(error.to_string());
        match error {
            BackfillError::NoIntervals => usage.hint("remove `--start`, or add `@interval(day)`"),
            BackfillError::EmptyRange { .. } => usage,
            BackfillError::Incomplete { last_complete, .. } => usage.hint(format!(
                "the last complete {} is {last_complete}",
                last_complete.unit.as_str()
            )),
            BackfillError::TooLong { .. } => usage.hint("start later, or set an earlier `--end`"),
            BackfillError::RunLog(error) => error.into(),
        }
    }
}

pub(crate) fn print_notice(pipeline: &Pipeline, notice: BackfillNotice, shell: &Shell) {
    let slug = &pipeline.slug;

    match notice {
        BackfillNotice::UnreadableMarkers { unit, error } => shell.warn(&format!(
            "cannot tell which {}s of `{slug}` other hosts have processed: {error}",
            unit.as_str()
        )),
        BackfillNotice::Skipped { unit, count } => {
            let intervals = plural(count as u64, unit.as_str());
            let text =
                format!("{intervals} of `{slug}`, which ran before; use `--rerun` to repeat them");
            shell.status(StatusTone::Note, "Skipped", &text);
        }
        BackfillNotice::InvalidatesLater { interval } => shell.warn(&format!(
            "{interval} of `{slug}` runs after later {}s, which were computed without it; \
             to correct them, delete the outputs, and run all intervals",
            interval.unit.as_str()
        )),
        BackfillNotice::OverwritesLater {
            interval,
            next,
            last,
        } => {
            let mut command = format!("runi run {slug} --start {next} --end {last} --rerun");
            if pipeline.environment != DEFAULT_ENVIRONMENT {
                command += &format!(" --env {}", pipeline.environment);
            }
            shell.warn(&format!(
                "{interval} of `{slug}` runs after later {}s, and can replace their newer rows; \
                 if these have the same keys, `{command}` brings them back",
                interval.unit.as_str()
            ));
        }
    }
}

/// After `--rerun`, lists the downstream scenarios that are now stale.
pub(crate) fn suggest_downstream(
    workspace: &Workspace,
    selected: &[Pipeline],
    args: &IntervalArgs,
    shell: &Shell,
) {
    let scenarios: Vec<_> = workspace.scenarios().map(|(_, facts)| facts).collect();
    let selectors: Vec<String> = selected
        .iter()
        .map(|pipeline| format!("{}+", pipeline.slug))
        .collect();
    if selected.len() == scenarios.len() {
        return;
    }

    let all = select(&scenarios, &selectors)
        .unwrap_or_default()
        .into_iter()
        .filter_map(|at| Some(&*scenarios.get(at)?.slug));
    let readers: Vec<String> = all
        .filter(|slug| !selected.iter().any(|pipeline| pipeline.slug == *slug))
        .map(str::to_owned)
        .collect();
    if readers.is_empty() {
        return;
    }

    // The selected intervals are complete, so without `--rerun` only downstream scenarios run.
    let by_interval = selected.iter().any(|pipeline| pipeline.interval.is_some());
    let others = readers.join(" ");
    let mut command = format!(
        "runi run {}",
        if by_interval {
            selectors.join(" ")
        } else {
            others
        }
    );
    command.extend(
        [("start", args.start), ("end", args.end)]
            .iter()
            .filter_map(|(name, time)| Some(format!(" --{name} {}", (*time)?))),
    );
    if workspace.environment().name != DEFAULT_ENVIRONMENT {
        command += &format!(" --env {}", workspace.environment().name);
    }

    let names = quoted_list(&readers);
    shell.note(&format!(
        "{names} may have read the earlier rows; `{command}` brings them up to date"
    ));
}
