//! The backfill flags, and messages about a backfill plan.

use crate::error::CommandError;
use crate::shell::Shell;
use clap::Args;
use runi_embed::{NoticeMessage, describe_gaps, describe_notice};
use runi_engine::runner::{BackfillError, BackfillNotice, IntervalRange};
use runi_lang::select::select;
use runi_lang::workspace::Workspace;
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
            BackfillError::SharedDataset(shared) => usage.hint(shared.next_step()),
            BackfillError::UnknownIntervals { first_recorded, .. } => {
                let recorded = first_recorded
                    .map(|first| format!("; the first recorded one is {first}"))
                    .unwrap_or_default();
                usage.hint(format!(
                    "add `--start` with the first interval to load{recorded}"
                ))
            }
            BackfillError::Engine(error) => error.into(),
        }
    }
}

pub(crate) fn print_notice(pipeline: &Pipeline, notice: &BackfillNotice, shell: &Shell) {
    for message in describe_notice(pipeline, notice) {
        match message {
            NoticeMessage::Warning(text) => shell.warn(&text),
            NoticeMessage::Note(text) => shell.note(&text),
        }
    }
}

/// Names the missing intervals of a scenario. Each gap is given by its first and its last one.
pub(crate) fn print_gaps(slug: &str, gaps: &[(Interval, Interval)], shell: &Shell) {
    if let Some(gaps) = describe_gaps(slug, gaps) {
        shell.warn(&gaps);
    }
}

/// After rows were replaced, names the downstream scenarios that were not selected.
pub(crate) fn suggest_downstream(workspace: &Workspace, selected: &[Pipeline], shell: &Shell) {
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

    let command = format!("runi run {}", readers.join(" "));
    let names = quoted_list(&readers);
    shell.note(&format!(
        "{names} may have read the earlier rows; run `{command}` next, which says if an incremental \
         load needs a full refresh"
    ));
}
