//! Grids with a cell for each hour, day or month.

use super::parts::{legend, sentence, with_query};
use super::{PageContext, PageName, Refresh, parameter};
use crate::intervals::{IntervalLedger, IntervalRange, IntervalState};
use crate::status::DatasetRow;
use maud::{Markup, html};
use runi_api::v1::RunSummary;
use runi_model::interval::{Interval, IntervalUnit};
use runi_model::text::{number, plural};
use std::collections::BTreeSet;

/// The number of intervals in a row of the overview, and on the page of a dataset.
const IN_OVERVIEW: u16 = 45;
const ON_DATASET: u16 = 120;
const ROWS_PER_PAGE: usize = 100;

const ACTIVE: (&str, &str) = ("input", "Queued or running");
const STATES: [IntervalState; 5] = [
    IntervalState::Loaded,
    IntervalState::Stale,
    IntervalState::Failed,
    IntervalState::Skipped,
    IntervalState::Missing,
];

/// The CSS class and the label of a state.
fn names(state: IntervalState) -> (&'static str, &'static str) {
    match state {
        IntervalState::Loaded => ("good", "Loaded"),
        IntervalState::Stale => ("stale", "Stale"),
        IntervalState::Failed => ("failed", "Failed"),
        IntervalState::Skipped => ("upstream", "Skipped"),
        IntervalState::Missing => ("missing", "Missing"),
    }
}

/// The `count` intervals that end with `last`.
fn window(last: Interval, count: u16) -> impl Iterator<Item = Interval> + Clone {
    (0..count).rev().map(move |before| last.earlier_by(before))
}

/// Renders cells. The text around them has the same information, so screen readers get a summary.
fn cells(
    ledger: &IntervalLedger,
    intervals: impl Iterator<Item = Interval>,
    active: &BTreeSet<Interval>,
) -> Markup {
    let summary = match ledger.missing().as_slice() {
        [] => "No interval is missing".to_owned(),
        missing => format!("Missing: {}", IntervalRange::describe(missing)),
    };

    html! { div.cells role="img" aria-label=(summary) { @for interval in intervals {
        @match active.contains(&interval).then_some(ACTIVE).or(ledger.state(interval).map(names)) {
            Some((class, label)) => span.(class) title={ (interval) ": " (label) } {},
            None => span {},
        }
    } } }
}

/// Renders the grid of one dataset, with links to the runs that have failed.
pub(super) fn of_dataset(ledger: &IntervalLedger, active: &[RunSummary]) -> Markup {
    let Some(bounds) = ledger.bounds() else {
        return html! {};
    };
    let active: BTreeSet<Interval> = active
        .iter()
        .filter_map(|it| it.interval.parse().ok())
        .collect();
    let shown = window(bounds.last, ON_DATASET).filter(|it| *it >= bounds.first);
    let first = shown.clone().next().unwrap_or(bounds.last);

    let missing = ledger.missing();
    let failures = ledger
        .failures()
        .iter()
        .rev()
        .filter(|(_, it)| !it.is_skipped);
    html! {
        h2 { "Intervals " small { (IntervalRange { first, ..bounds }) } }
        (cells(ledger, shown, &active))
        (legend(STATES.map(names).into_iter().chain([ACTIVE])))
        @if !missing.is_empty() { ul.problems {
            @for (interval, failure) in failures.take(5) {
                li { a href=(PageName::Run(&failure.run).file()) { (interval) " failed" } ": " (sentence(&failure.reason)) }
            }
            li { "To backfill: " (IntervalRange::describe(&missing)) }
        } }
    }
}

/// Renders a row for each scenario with intervals, least healthy first. `query` accepts `page`.
pub(super) fn overview(site: &PageContext<'_>, rows: &[DatasetRow<'_>], query: &str) -> String {
    let mut seen = BTreeSet::new();
    let mut scenarios: Vec<(&DatasetRow<'_>, &str, IntervalRange)> = Vec::new();
    for row in rows.iter().filter(|row| !row.dataset.is_quarantine()) {
        if let (Some(writer), Some(bounds)) = (row.writer, row.outcome.intervals.bounds())
            && site.shows_runs(row)
            && seen.insert((
                &row.catalog.workspace,
                &row.catalog.environment,
                &writer.scenario,
            ))
        {
            scenarios.push((row, &writer.scenario, bounds));
        }
    }
    scenarios.sort_by_key(|(row, name, _)| (row.status.health, *name));

    let size = if site.is_served() {
        ROWS_PER_PAGE
    } else {
        usize::MAX
    };
    let pages = scenarios.len().div_ceil(size).max(1);
    let page = parameter(query, "page")
        .parse()
        .unwrap_or(1)
        .clamp(1, pages);
    let shown = scenarios.chunks(size).nth(page - 1).unwrap_or_default();
    let link =
        |page: usize| with_query(&PageName::Intervals.file(), &[("page", &page.to_string())]);

    let content = html! {
        @if shown.is_empty() { p { (sentence("No scenario with an `@interval` has run yet.")) } }
        @else { (legend(STATES.map(names))) }
        @for (unit, title) in [(IntervalUnit::Hour, "Hourly"), (IntervalUnit::Day, "Daily"), (IntervalUnit::Month, "Monthly")] {
            @let of_unit = shown.iter().filter(|(.., bounds)| bounds.last.unit == unit);
            @if let Some(last) = of_unit.clone().map(|(.., bounds)| bounds.last).max() {
                h2 { (title) " " small { (IntervalRange { first: last.earlier_by(IN_OVERVIEW - 1), last }) } }
                ul.grid { @for (row, name, _) in of_unit { (grid_row(site, row, name, last)) } }
            }
        }
        @if pages > 1 { nav.pages aria-label="Pages" {
            @if page > 1 { a rel="prev" href=(link(page - 1)) { "Previous" } }
            span { "Page " (number(page as u64)) " of " (number(pages as u64)) }
            @if page < pages { a rel="next" href=(link(page + 1)) { "Next" } }
        } }
    };
    site.page(PageName::Intervals, "Intervals", Refresh::Slow, &content)
}

fn grid_row(site: &PageContext<'_>, row: &DatasetRow<'_>, name: &str, last: Interval) -> Markup {
    let ledger = &row.outcome.intervals;
    let missing: u64 = ledger.missing().into_iter().map(IntervalRange::count).sum();

    html! { li {
        div {
            a href=(PageName::Dataset(&row.dataset.id).file()) { (name) }
            @if site.is_cluster() { " " small { (row.catalog.environment) } }
            @if missing > 0 { " " small { (plural(missing, last.unit.as_str())) " missing" } }
        }
        (cells(ledger, window(last, IN_OVERVIEW), &BTreeSet::new()))
    } }
}
