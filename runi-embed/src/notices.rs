//! The messages for the notices of a backfill plan, which the CLI and other programs print.

use runi_engine::run::full_refresh_warning;
use runi_engine::runner::BackfillNotice;
use runi_model::interval::Interval;
use runi_model::ir::Pipeline;
use runi_model::text::{interval_range, plural, rewrite_commands, shell_word};
use std::fmt;

/// How many gaps of a scenario are listed. The others are counted.
const GAPS_SHOWN: usize = 5;

/// The equivalent of `runi run` in a program that embeds Runi.
#[derive(Debug, Clone)]
pub struct RunCommand {
    /// The program, followed by the flags that select its data, such as `--env prod`.
    pub words: Vec<String>,
}

impl RunCommand {
    /// Replaces `runi run` in the commands that an error or a notice suggests.
    #[must_use]
    pub fn rewrite(&self, message: &str) -> String {
        let words: Vec<_> = self.words.iter().map(|word| shell_word(word)).collect();

        rewrite_commands(message, |command| match command.strip_prefix("runi run ") {
            Some(arguments) => format!("{} {arguments}", words.join(" ")),
            None => command.to_owned(),
        })
    }
}

/// A line for the user. It is displayed with the prefix `warning:` or `note:`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoticeMessage {
    Warning(String),
    Note(String),
}

impl fmt::Display for NoticeMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Warning(text) => write!(f, "warning: {text}"),
            Self::Note(text) => write!(f, "note: {text}"),
        }
    }
}

/// What `runi run` prints for a [`RunnerEvent::Notice`](crate::RunnerEvent::Notice).
#[must_use]
pub fn describe_notice(pipeline: &Pipeline, notice: &BackfillNotice) -> Vec<NoticeMessage> {
    let mut messages: Vec<_> = main_message(pipeline, notice).into_iter().collect();
    if suggests_full_refresh(pipeline, notice) {
        messages.extend(full_refresh_warning(pipeline).map(NoticeMessage::Warning));
    }
    messages
}

fn main_message(pipeline: &Pipeline, notice: &BackfillNotice) -> Option<NoticeMessage> {
    use NoticeMessage::{Note, Warning};

    let slug = &pipeline.slug;
    let unit = pipeline.interval.map_or("interval", |unit| unit.as_str());
    let command = |flags: &str| format!("runi run {slug} {flags}");
    let refresh = command("--full-refresh");
    let reload = |first: &Interval, last: &Interval| {
        // Such a scenario cannot replace the rows of one interval.
        if pipeline.reads_previous() {
            refresh.clone()
        } else {
            command(&format!("--start {first} --end {last}"))
        }
    };

    Some(match notice {
        BackfillNotice::UnreadableState(error) => Warning(format!(
            "cannot tell which {unit}s of `{slug}` are loaded: {error}"
        )),
        BackfillNotice::Gaps(gaps) => Warning(describe_own_gaps(pipeline, gaps)?),
        BackfillNotice::UpstreamGaps { scenario, gaps } => {
            let gaps = describe_gaps(scenario, gaps)?;
            Warning(format!("the input of `{slug}` is incomplete: {gaps}"))
        }
        BackfillNotice::OlderCode { first, last, count } => {
            let reload = reload(first, last);
            let intervals = plural(*count as u64, unit);
            Note(format!(
                "older code has loaded {intervals} of `{slug}`; reload with `{reload}`"
            ))
        }
        BackfillNotice::Adopted { first, last, count } => Note(format!(
            "`--adopt` keeps the rows of {} of `{slug}` ({}), and accepts them as current",
            plural(*count as u64, unit),
            interval_range(*first, *last)
        )),
        BackfillNotice::Discarded(ranges) => Warning(describe_discarded(slug, unit, ranges)),
        BackfillNotice::PossiblyStale { first, last, count } => {
            let intervals = plural(*count as u64, unit);
            Warning(format!(
                "{intervals} of `{slug}` may be stale, because an input has changed; unless old \
                 input rows were purged, reload with `{}`",
                reload(first, last)
            ))
        }
        BackfillNotice::LoadedEarly { first, last } => {
            Warning(describe_early_load(pipeline, *first, *last))
        }
        BackfillNotice::WaitsForUpstream { interval } => Note(format!(
            "{interval} of `{slug}` waits for an upstream interval that has not ended in its time \
             zone"
        )),
        BackfillNotice::Overwritten { first, last } if pipeline.reads_previous() => {
            Warning(format!(
                "`{slug}` has computed {} before an earlier {unit} was loaded; rebuild it with \
                 `{refresh}`, or use `--adopt` if the order does not matter",
                interval_range(*first, *last)
            ))
        }
        BackfillNotice::Overwritten { first, last } => Warning(format!(
            "an earlier {unit} of `{slug}` or another tool may have replaced rows of {}; `{}` \
             brings them back",
            interval_range(*first, *last),
            command(&format!("--start {first} --end {last}"))
        )),
        BackfillNotice::NotReloaded { interval } => Warning(format!(
            "{interval} of `{slug}` is stale, but the scenario reads its own output and would \
             count its rows twice; `{refresh}` loads all {unit}s again"
        )),
        BackfillNotice::InvalidatesLater { interval } => Warning(format!(
            "{interval} of `{slug}` runs after later {unit}s, which were computed without it; \
             `{refresh}` corrects them"
        )),
        BackfillNotice::OverwritesLater {
            interval,
            next,
            last,
        } => Warning(format!(
            "{interval} of `{slug}` runs after later {unit}s, and can replace their newer rows; \
             if these have the same keys, `{}` brings them back",
            command(&format!("--start {next} --end {last} --force"))
        )),
    })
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

fn describe_early_load(pipeline: &Pipeline, first: Interval, last: Interval) -> String {
    let slug = &pipeline.slug;
    let arguments = if pipeline.reads_previous() {
        format!("{slug} --full-refresh")
    } else {
        format!("{slug} --start {first} --end {last} --force")
    };

    format!(
        "`{slug}` has loaded {} too early, unless the clock is behind now; rows may be missing, so \
         reload with `runi run {arguments}` after {last} has ended",
        interval_range(first, last)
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

/// Like [`describe_gaps`], but also says how to close a gap whose input will never arrive.
fn describe_own_gaps(pipeline: &Pipeline, gaps: &[(Interval, Interval)]) -> Option<String> {
    let mut warning = describe_gaps(&pipeline.slug, gaps)?;
    if pipeline.external_interval_sources().next().is_some() {
        warning.push_str("; add `--accept-gaps` to load an interval without input as empty");
    }
    Some(warning)
}

/// Names the `gaps` and the command that loads them. Each gap is given by its first and its last
/// interval. `None` if there are none.
#[must_use]
pub fn describe_gaps(slug: &str, gaps: &[(Interval, Interval)]) -> Option<String> {
    let ((start, _), (_, end)) = gaps.first().zip(gaps.last())?;

    let shown = gaps.iter().take(GAPS_SHOWN);
    let mut ranges: Vec<String> = shown
        .map(|(first, last)| interval_range(*first, *last))
        .collect();
    if gaps.len() > GAPS_SHOWN {
        ranges.push(format!("and {} more", gaps.len() - GAPS_SHOWN));
    }

    let command = format!("runi run {slug} --start {start} --end {end}");
    Some(format!(
        "`{slug}` is missing {}; `{command}` backfills the gap",
        ranges.join(", ")
    ))
}
