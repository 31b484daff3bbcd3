//! The backfill flags, and messages about a backfill plan.

use crate::cli::GlobalArgs;
use crate::error::CommandError;
use crate::render::status::interval_range;
use crate::render::text::{plural, shell_word};
use crate::shell::Shell;
use clap::Args;
use runi_engine::run::full_refresh_warning;
use runi_engine::runner::{BackfillError, BackfillNotice, IntervalRange};
use runi_lang::select::select;
use runi_lang::workspace::Workspace;
use runi_model::diagnostics::quoted_list;
use runi_model::interval::Interval;
use runi_model::ir::Pipeline;

/// How many gaps of a scenario are listed. The others are counted.
const GAPS_SHOWN: usize = 5;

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

/// `runi run` with these arguments, in the environment and with the variables of this command.
fn run_command(arguments: &str, global: &GlobalArgs) -> String {
    let mut command = format!("runi run {arguments}");
    if let Some(environment) = &global.env {
        command += &format!(" --env {}", shell_word(environment));
    }
    for (name, value) in &global.variables {
        command += &format!(" --var {}", shell_word(&format!("{name}={value}")));
    }
    command
}

pub(crate) fn print_notice(
    pipeline: &Pipeline,
    notice: &BackfillNotice,
    global: &GlobalArgs,
    shell: &Shell,
) {
    let slug = &pipeline.slug;
    let unit = pipeline.interval.map_or("interval", |unit| unit.as_str());
    let command = |flags: &str| run_command(&format!("{slug} {flags}"), global);
    let refresh = command("--full-refresh");
    let reload = |first: &Interval, last: &Interval| {
        // Such a scenario cannot replace the rows of one interval.
        if pipeline.reads_previous() {
            refresh.clone()
        } else {
            command(&format!("--start {first} --end {last}"))
        }
    };

    match notice {
        BackfillNotice::UnreadableState(error) => shell.warn(&format!(
            "cannot tell which {unit}s of `{slug}` are loaded: {error}"
        )),
        BackfillNotice::Gaps(gaps) => print_own_gaps(pipeline, gaps, global, shell),
        BackfillNotice::UpstreamGaps { scenario, gaps } => {
            if let Some(gaps) = describe_gaps(scenario, gaps, global) {
                shell.warn(&format!("the input of `{slug}` is incomplete: {gaps}"));
            }
        }
        BackfillNotice::OlderCode { first, last, count } => {
            let reload = reload(first, last);
            let intervals = plural(*count as u64, unit);
            shell.note(&format!(
                "older code has loaded {intervals} of `{slug}`; reload with `{reload}`"
            ));
        }
        BackfillNotice::Adopted { first, last, count } => shell.note(&format!(
            "`--adopt` keeps the rows of {} of `{slug}` ({}), and accepts them as current",
            plural(*count as u64, unit),
            interval_range(*first, *last)
        )),
        BackfillNotice::Discarded(ranges) => shell.warn(&describe_discarded(slug, unit, ranges)),
        BackfillNotice::PossiblyStale { first, last, count } => {
            let intervals = plural(*count as u64, unit);
            shell.warn(&format!(
                "{intervals} of `{slug}` may be stale, because an input has changed; unless old \
                 input rows were purged, reload with `{}`",
                reload(first, last)
            ));
        }
        BackfillNotice::LoadedEarly { first, last } => {
            shell.warn(&describe_early_load(pipeline, *first, *last, global));
        }
        BackfillNotice::WaitsForUpstream { interval } => shell.note(&format!(
            "{interval} of `{slug}` waits for an upstream interval that has not ended in its time \
             zone"
        )),
        BackfillNotice::Overwritten { first, last } if pipeline.reads_previous() => {
            shell.warn(&format!(
                "`{slug}` has computed {} before an earlier {unit} was loaded; rebuild it with \
                 `{refresh}`, or use `--adopt` if the order does not matter",
                interval_range(*first, *last)
            ));
        }
        BackfillNotice::Overwritten { first, last } => shell.warn(&format!(
            "an earlier {unit} of `{slug}` or another tool may have replaced rows of {}; `{}` \
             brings them back",
            interval_range(*first, *last),
            command(&format!("--start {first} --end {last}"))
        )),
        BackfillNotice::NotReloaded { interval } => shell.warn(&format!(
            "{interval} of `{slug}` is stale, but the scenario reads its own output and would \
             count its rows twice; `{refresh}` loads all {unit}s again"
        )),
        BackfillNotice::InvalidatesLater { interval } => shell.warn(&format!(
            "{interval} of `{slug}` runs after later {unit}s, which were computed without it; \
             `{refresh}` corrects them"
        )),
        BackfillNotice::OverwritesLater {
            interval,
            next,
            last,
        } => shell.warn(&format!(
            "{interval} of `{slug}` runs after later {unit}s, and can replace their newer rows; \
             if these have the same keys, `{}` brings them back",
            command(&format!("--start {next} --end {last} --force"))
        )),
    }

    if suggests_full_refresh(pipeline, notice)
        && let Some(warning) = full_refresh_warning(pipeline)
    {
        shell.warn(&warning);
    }
}

fn describe_discarded(slug: &str, unit: &str, ranges: &[(Interval, Interval)]) -> String {
    let ranges: Vec<String> = ranges
        .iter()
        .map(|(first, last)| interval_range(*first, *last))
        .collect();
    format!(
        "this full refresh of `{slug}` does not load {} again, so these {unit}s will be \
         missing; leave out `--start` and `--end` to reload all of them",
        ranges.join(", ")
    )
}

fn describe_early_load(
    pipeline: &Pipeline,
    first: Interval,
    last: Interval,
    global: &GlobalArgs,
) -> String {
    let slug = &pipeline.slug;
    let arguments = if pipeline.reads_previous() {
        format!("{slug} --full-refresh")
    } else {
        format!("{slug} --start {first} --end {last} --force")
    };

    format!(
        "`{slug}` has loaded {} too early, unless the clock is behind now; rows may be missing, so \
         reload with `{}` after {last} has ended",
        interval_range(first, last),
        run_command(&arguments, global)
    )
}

fn suggests_full_refresh(pipeline: &Pipeline, notice: &BackfillNotice) -> bool {
    pipeline.reads_previous()
        && matches!(
            notice,
            BackfillNotice::OlderCode { .. }
                | BackfillNotice::PossiblyStale { .. }
                | BackfillNotice::LoadedEarly { .. }
                | BackfillNotice::Overwritten { .. }
                | BackfillNotice::NotReloaded { .. }
                | BackfillNotice::InvalidatesLater { .. }
        )
}

/// Names the missing intervals of a scenario. Each gap is given by its first and its last one.
pub(crate) fn print_gaps(
    slug: &str,
    gaps: &[(Interval, Interval)],
    global: &GlobalArgs,
    shell: &Shell,
) {
    if let Some(gaps) = describe_gaps(slug, gaps, global) {
        shell.warn(&gaps);
    }
}

/// Like [`print_gaps`], but also says how to close a gap whose input will never arrive.
fn print_own_gaps(
    pipeline: &Pipeline,
    gaps: &[(Interval, Interval)],
    global: &GlobalArgs,
    shell: &Shell,
) {
    let Some(mut warning) = describe_gaps(&pipeline.slug, gaps, global) else {
        return;
    };

    if pipeline.external_interval_sources().next().is_some() {
        warning.push_str("; add `--accept-gaps` to load an interval without input as empty");
    }
    shell.warn(&warning);
}

/// Names the `gaps` and the command that loads them. `None` if there are none.
fn describe_gaps(slug: &str, gaps: &[(Interval, Interval)], global: &GlobalArgs) -> Option<String> {
    let ((start, _), (_, end)) = gaps.first().zip(gaps.last())?;

    let shown = gaps.iter().take(GAPS_SHOWN);
    let mut ranges: Vec<String> = shown
        .map(|(first, last)| interval_range(*first, *last))
        .collect();
    if gaps.len() > GAPS_SHOWN {
        ranges.push(format!("and {} more", gaps.len() - GAPS_SHOWN));
    }

    let command = run_command(&format!("{slug} --start {start} --end {end}"), global);
    Some(format!(
        "`{slug}` is missing {}; `{command}` backfills the gap",
        ranges.join(", ")
    ))
}

/// After rows were replaced, names the downstream scenarios that were not selected.
pub(crate) fn suggest_downstream(
    workspace: &Workspace,
    selected: &[Pipeline],
    global: &GlobalArgs,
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

    let command = run_command(&readers.join(" "), global);
    let names = quoted_list(&readers);
    shell.note(&format!(
        "{names} may have read the earlier rows; `{command}` brings them up to date"
    ));
}
