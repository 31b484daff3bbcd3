//! Bar charts, timelines and flow diagrams as inline SVG. Their labels are HTML, so that they stay
//! readable when a drawing is stretched.

use super::PageName;
use super::parts::{legend, state_names};
use crate::anomaly::quarantine_rate;
use crate::summary::sum;
use maud::{Markup, html};
use runi_api::v1::RunSummary;
use runi_api::v1::run::State;
use runi_model::record::{DistributionRecord, StageKind, StageRecord, StageSpan};
use runi_model::text::{duration, number};

/// A share of `total` in percent. What is not zero stays visible.
fn percent(value: f64, total: f64) -> f64 {
    if value <= 0.0 {
        return 0.0;
    }
    ((value / total.max(f64::MIN_POSITIVE)).min(1.0) * 1000.0)
        .round()
        .max(4.0)
        / 10.0
}

/// Renders the rows, the duration and the quarantine rate of `runs`, which are newest first. `sink`
/// selects the rows that were written, and `None` those that were read.
pub(super) fn history(runs: &[RunSummary], sink: Option<&str>) -> Markup {
    let has_worked = |run: &&RunSummary| {
        !run.job().is_some() && (run.duration_ms > 0 || run.state() == State::Failed)
    };
    let runs: Vec<&RunSummary> = runs.iter().rev().filter(has_worked).collect();
    if runs.len() < 2 {
        return html! {};
    }

    let rows = |run: &RunSummary| match sink {
        Some(sink) => run.rows_written.get(sink).copied().unwrap_or_default() as f64,
        None => run.rows_read as f64,
    };
    let title = if sink.is_some() {
        "Rows written"
    } else {
        "Rows read"
    };
    html! {
        h2 { "History " small { "the last " (runs.len()) " runs, oldest first" } }
        div.charts {
            (bar_chart(title, &runs, &rows, &|rows| number(rows as u64)))
            (bar_chart("Duration", &runs, &|run| run.duration_ms as f64, &|ms| duration(ms as u64)))
            (bar_chart("Quarantine rate", &runs, &quarantine_rate, &|rate| format!("{:.2}%", rate * 100.0)))
        }
        (legend([("good", "Succeeded"), ("warning", "Unusual"), ("failed", "Failed")]))
    }
}

fn bar_chart(
    title: &str,
    runs: &[&RunSummary],
    measure: &dyn Fn(&RunSummary) -> f64,
    format: &dyn Fn(f64) -> String,
) -> Markup {
    /// A few runs do not get wider bars than this many.
    const MIN_SLOTS: usize = 15;

    let highest = runs.iter().map(|run| measure(run)).fold(0.0, f64::max);
    let latest = runs.last().map_or(0.0, |run| measure(run));
    let class = |run: &RunSummary| match run.anomalies.is_empty() {
        true => state_names(run.state()).0,
        false => "warning",
    };

    // The table of runs has the same numbers and links.
    html! { figure {
        figcaption { b { (title) } small { "latest " (format(latest)) ", highest " (format(highest)) } }
        svg aria-hidden="true" viewBox={ "0 0 " (runs.len().max(MIN_SLOTS) * 10) " 100" } preserveAspectRatio="none" {
            @for (at, run) in runs.iter().enumerate() {
                @let height = percent(measure(run), highest).max(2.0);
                a.(class(run)) href=(PageName::Run(&run.id).file()) tabindex="-1" {
                    title { (run.interval) " " (format(measure(run))) }
                    rect.slot x=(at * 10) width="10" height="100" {}
                    rect x=(at * 10 + 1) y=(format!("{:.1}", 100.0 - height)) width="8" height=(height) {}
                }
            }
        }
    } }
}

/// A horizontal bar of segments, each with its class, its start and its length in percent.
fn track(segments: impl IntoIterator<Item = (&'static str, f64, f64)>) -> Markup {
    html! { svg.track aria-hidden="true" viewBox="0 0 100 1" preserveAspectRatio="none" {
        @for (class, start, length) in segments { @if length > 0.0 {
            rect.(class) x=(format!("{:.1}", start.min(100.0 - length))) width=(length) height="1" {}
        } }
    } }
}

/// Renders when each stage, and each job and executor of a distributed run, was active.
pub(super) fn timeline(
    spans: &[StageSpan],
    distribution: Option<&DistributionRecord>,
    total_ms: u64,
) -> Markup {
    let mut bars: Vec<(String, &str, u64, u64)> = Vec::new();
    bars.extend(
        spans
            .iter()
            .map(|it| (it.stage.clone(), "input", it.start_ms, it.duration_ms)),
    );

    for job in distribution.iter().flat_map(|it| &it.stages) {
        let stage = job
            .stage
            .map(|stage| format!(", stage {stage}"))
            .unwrap_or_default();
        let tasks = job.summary;
        bars.push((
            format!("job {}{stage}", job.job),
            "empty",
            tasks.start_ms,
            tasks.duration_ms,
        ));
    }
    for executor in distribution.iter().flat_map(|it| &it.executors) {
        let (class, tasks) = (
            if executor.is_lost { "failed" } else { "good" },
            executor.summary,
        );
        bars.push((
            executor.name.clone(),
            class,
            tasks.start_ms,
            tasks.duration_ms,
        ));
    }

    let total = total_ms as f64;
    html! { @if !bars.is_empty() {
        h2 { "Timeline " small { (duration(total_ms)) " in total" } }
        ul.bars { @for (name, class, start_ms, length_ms) in bars { li {
            span { (name) }
            (track([(class, percent(start_ms as f64, total), percent(length_ms.max(1) as f64, total))]))
            small { (duration(length_ms)) ", from " (duration(start_ms)) }
        } } }
    } }
}

/// The CSS class and the label of each way in which rows leave a stage, with their number.
fn outcomes(stage: &StageRecord) -> [(&'static str, &'static str, u64); 6] {
    // A `select` passes other rows than it consumes. They are the input of the next stage.
    let passed = if stage.kind == StageKind::Query {
        0
    } else {
        stage.passed
    };
    [
        ("good", "Passed", passed),
        ("input", "Consumed by a query", stage.consumed),
        ("failed", "Quarantined", stage.quarantined),
        (
            "stale",
            "Filtered",
            sum(stage.filtered.iter().map(|it| it.rows)),
        ),
        ("empty", "Pruned", stage.pruned),
        ("upstream", "Held", stage.held),
    ]
}

/// Renders the input of each stage as a bar that is divided by where the rows went.
pub(super) fn row_flow(stages: &[StageRecord]) -> Markup {
    let widest = stages.iter().map(|it| it.rows_in).max().unwrap_or_default() as f64;
    let segments = |stage: &StageRecord| {
        let mut start = 0.0;
        outcomes(stage).map(|(class, _, rows)| {
            let length = percent(rows as f64, widest);
            start += length;
            (class, start - length, length)
        })
    };

    let all = stages
        .iter()
        .flat_map(|stage| outcomes(stage).into_iter().enumerate());
    let used = all.filter(|(_, (.., rows))| *rows > 0);
    let used: std::collections::BTreeSet<_> = used
        .map(|(at, (class, label, _))| (at, class, label))
        .collect();

    html! { @if !used.is_empty() {
        ul.bars { @for stage in stages { li {
            span { (stage.name) }
            (track(segments(stage)))
            small { (number(stage.rows_in)) " in, " (number(stage.passed)) " out" }
        } } }
        (legend(used.into_iter().map(|(_, class, label)| (class, label))))
    } }
}
