//! The status of scenarios and intervals, in lines like those of Cargo.

use crate::render::text::plural;
use crate::shell::{StatusTone, status_line};
use runi_engine::runner::{PlannedRun, ScenarioPlan};
use runi_engine::status::Status;
use runi_model::interval::Interval;
use runi_model::text::interval_range;
use std::fmt::Display;

/// The slug of a scenario, followed by the interval if there is one.
pub(crate) fn run_name(slug: &str, interval: Option<impl Display>) -> String {
    match interval {
        Some(interval) => format!("{slug} {interval}"),
        None => slug.to_owned(),
    }
}

/// The line for a fresh scenario, or for its fresh `intervals`.
pub(crate) fn fresh_line(slug: &str, intervals: &[Interval]) -> String {
    let text = match intervals {
        [first, _, ..] => {
            let count = plural(intervals.len() as u64, first.unit.as_str());
            format!("{slug}: {count}")
        }
        _ => run_name(slug, intervals.first()),
    };
    status_line(StatusTone::Good, "Fresh", &text)
}

/// One line for each run of a plan. Consecutive intervals with the same status share one.
pub(crate) fn plan_lines(slug: &str, plan: &ScenarioPlan) -> String {
    let is_continued = |one: &PlannedRun, other: &PlannedRun| {
        one.status == other.status && one.interval.map(Interval::next) == other.interval
    };

    let mut lines = Vec::new();
    for runs in plan.runs.chunk_by(is_continued) {
        let (Some(first), Some(last)) = (runs.first(), runs.last()) else {
            continue;
        };

        let bounds = first.interval.zip(last.interval);
        let name = run_name(
            slug,
            bounds.map(|(first, last)| interval_range(first, last)),
        );
        lines.push(match &first.status {
            None => status_line(StatusTone::Warn, "Forced", &name),
            Some(Status::Fresh) => status_line(StatusTone::Good, "Fresh", &name),
            Some(Status::Missing) => status_line(StatusTone::Warn, "Missing", &name),
            Some(Status::Failed) => status_line(StatusTone::Bad, "Failed", &name),
            Some(Status::Stale(reason)) => {
                status_line(StatusTone::Warn, "Stale", &format!("{name}: {reason}"))
            }
        });
    }
    lines.join("\n")
}
