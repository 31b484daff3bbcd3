//! The backfill flags, and messages about a backfill plan.

use crate::cli::GlobalArgs;
use crate::error::CommandError;
use crate::render::status::interval_range;
use crate::render::text::{plural, shell_word};
use crate::shell::Shell;
use clap::Args;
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
            BackfillError::SharedDataset { second, .. } => usage.hint(format!(
                "refresh only `{second}`, and then load the rows of the other writers again"
            )),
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
        BackfillNotice::Gaps(gaps) => print_gaps(slug, gaps, global, shell),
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
        BackfillNotice::Discarded(ranges) => {
            let ranges: Vec<String> = ranges
                .iter()
                .map(|(first, last)| interval_range(*first, *last))
                .collect();
            shell.warn(&format!(
                "this full refresh of `{slug}` does not load {} again, so these {unit}s will be \
                 missing; leave out `--start` and `--end` to reload all of them",
                ranges.join(", ")
            ));
        }
        BackfillNotice::PossiblyStale { first, last, count } => {
            let intervals = plural(*count as u64, unit);
            shell.warn(&format!(
                "{intervals} of `{slug}` may be stale, because an input has changed; reload with \
                 `{}`",
                reload(first, last)
            ));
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
            "an earlier {unit} of `{slug}` may have replaced rows of {}; `{}` brings them back",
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
}

/// Names the missing intervals of a scenario. Each gap is given by its first and its last one.
pub(crate) fn print_gaps(
    slug: &str,
    gaps: &[(Interval, Interval)],
    global: &GlobalArgs,
    shell: &Shell,
) {
    let (Some((start, _)), Some((_, end))) = (gaps.first(), gaps.last()) else {
        return;
    };

    let shown = gaps.iter().take(GAPS_SHOWN);
    let mut ranges: Vec<String> = shown
        .map(|(first, last)| interval_range(*first, *last))
        .collect();
    if gaps.len() > GAPS_SHOWN {
        ranges.push(format!("and {} more", gaps.len() - GAPS_SHOWN));
    }

    let command = run_command(&format!("{slug} --start {start} --end {end}"), global);
    shell.warn(&format!(
        "`{slug}` is missing {}; `{command}` backfills the gap",
        ranges.join(", ")
    ));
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
