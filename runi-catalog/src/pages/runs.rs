//! The lists of runs, and the reasons for quarantined rows.

use super::parts::{count, sentence, state, state_names, table, text, timestamp, with_query};
use super::{Hosting, PageContext, PageName, Refresh, parameter};
use crate::status::DatasetRow;
use crate::summary::sum;
use maud::{Markup, html};
use runi_api::v1::run::State;
use runi_api::v1::{BrokenRule, CheckResult, RunSummary};
use runi_model::name::slug;
use runi_model::text::{duration, number, plural};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The maximum number of scenarios on the quarantine page.
const QUARANTINES: usize = 100;

/// The states by which runs can be filtered.
const STATES: [State; 6] = [
    State::Failed,
    State::Running,
    State::Waiting,
    State::Succeeded,
    State::Skipped,
    State::Cancelled,
];

/// Selects runs by the parameters `find` and `state` of a query string.
#[derive(Debug)]
pub struct RunFilter {
    /// Lowercase words, each of which must be in the scenario's name or be its environment.
    find: String,
    state: Option<State>,
}

impl RunFilter {
    #[must_use]
    pub fn parse(query: &str) -> Self {
        let wanted = parameter(query, "state");
        Self {
            find: parameter(query, "find").to_lowercase(),
            state: STATES
                .into_iter()
                .find(|state| state_parameter(*state) == wanted),
        }
    }

    #[must_use]
    pub fn matches(&self, scenario: &str, environment: &str, state: State) -> bool {
        let is_found =
            |word: &str| scenario.contains(word) || environment.eq_ignore_ascii_case(word);
        self.state.is_none_or(|wanted| wanted == state)
            && self.find.split_whitespace().all(is_found)
    }

    fn is_empty(&self) -> bool {
        self.find.is_empty() && self.state.is_none()
    }
}

fn state_parameter(state: State) -> String {
    state.as_str_name().to_lowercase()
}

/// Renders a table of runs. If `sink` is given, only its rows count as written.
pub(super) fn run_table(runs: &[RunSummary], sink: Option<&str>) -> Markup {
    let row = |run: &RunSummary| {
        let written = match sink {
            Some(sink) => run.rows_written.get(sink).copied().unwrap_or_default(),
            None => run.rows_published,
        };
        let has_counts = run.is_comparable || run.rows_read > 0;
        let [read, quarantined, written, took] = match has_counts {
            true => [
                count(run.rows_read),
                count(run.rows_quarantined),
                count(written),
                text(duration(run.duration_ms)),
            ],
            false => Default::default(),
        };

        [
            html! { a href=(PageName::Run(&run.id).file()) { (run.scenario) " " (run.interval) @if run.job().is_some() { " " (run.job().label()) } } small { (timestamp(run.time)) " · " (run.environment) } },
            html! { (state(run.state())) @if run.state() != State::Succeeded { small { (sentence(&run.reason)) } } @for anomaly in &run.anomalies { small { "Unusual: " (anomaly.trim_start_matches("the last run ")) } } },
            read,
            quarantined,
            written,
            took,
        ]
    };

    table(
        "Runs",
        ["Run", "State", "#Read", "#Quarantined", "#Written", "#Took"],
        runs.iter().map(row),
    )
}

pub(super) fn checks(checks: &[CheckResult]) -> Markup {
    let row = |check: &CheckResult| {
        let result = html! { @if check.holds { span.badge.good { "Holds" } } @else { span.badge.failed { "Does not hold" } } };
        [
            html! { (sentence(&check.title)) small { (check.kind) } },
            result,
            sentence(&check.observed),
        ]
    };
    html! { @if !checks.is_empty() { (table("Checks", ["Check", "Result", "Observed"], checks.iter().map(row))) } }
}

pub(super) fn broken_rules(rules: &[BrokenRule]) -> Markup {
    let row = |rule: &BrokenRule| {
        [
            sentence(&rule.title),
            text(&rule.stage),
            text(&rule.policy),
            count(rule.rows),
        ]
    };
    html! { @if !rules.is_empty() { (table("Broken rules", ["Broken rule", "Stage", "Policy", "#Rows"], rules.iter().map(row))) } }
}

/// Renders the run list. `older` is the `before` parameter for the next page, or empty.
#[must_use]
pub fn runs(
    site: &PageContext<'_>,
    runs: &[RunSummary],
    filter: &RunFilter,
    older: &str,
) -> String {
    let nothing = match site.hosting {
        _ if !filter.is_empty() => "No run matches the filter.",
        Hosting::Cluster { .. } => "Nothing has run in your herds yet, or you cannot `read:runs`.",
        Hosting::Local { .. } => "Nothing has run yet. This page follows `runi run`.",
        Hosting::Files => {
            "Nothing has run yet. Use `runi run`, and then `runi dashboard --out DIR` again."
        }
    };
    let wanted = filter.state.map(state_parameter).unwrap_or_default();
    let next = [
        ("find", filter.find.as_str()),
        ("state", &wanted),
        ("before", older),
    ];

    let content = html! {
        @if site.is_served() { form role="search" action=(PageName::Runs.file()) {
            label.field.wide { "Scenario or environment" input name="find" type="search" value=(filter.find); }
            label.field { "State" select name="state" {
                option value="" { "Any" }
                @for state in STATES {
                    option value=(state_parameter(state)) selected[filter.state == Some(state)] { (state_names(state).1) }
                }
            } }
            button { "Filter" }
        } }
        @if runs.is_empty() { p { (sentence(nothing)) } } @else { (run_table(runs, None)) }
        @if !older.is_empty() {
            nav.pages aria-label="Pages" { a rel="next" href=(with_query(&PageName::Runs.file(), &next)) { "Older runs" } }
        }
    };
    site.page(PageName::Runs, "Runs", Refresh::Slow, &content)
}

/// Renders the list of scenarios whose last run quarantined rows.
pub(super) fn quarantine(site: &PageContext<'_>, rows: &[DatasetRow<'_>]) -> String {
    let mut by_run: BTreeMap<&str, (&RunSummary, Vec<&DatasetRow<'_>>)> = BTreeMap::new();
    for row in rows {
        let last = row.outcome.last.as_ref();
        if let Some(last) = last.filter(|last| last.rows_quarantined > 0 && site.shows_runs(row)) {
            let (_, quarantines) = by_run.entry(&last.id).or_insert((last, Vec::new()));
            quarantines.extend(
                row.writer
                    .iter()
                    .filter(|writer| writer.is_quarantine)
                    .map(|_| row),
            );
        }
    }

    let mut found: Vec<_> = by_run.into_values().collect();
    found.sort_by_key(|(run, _)| Reverse(run.rows_quarantined));
    let content = html! {
        p {
            "The last runs have quarantined " (plural(sum(found.iter().map(|(run, _)| run.rows_quarantined)), "row"))
            @if !found.is_empty() { " in " (plural(found.len() as u64, "scenario")) } ". "
            @if found.len() > QUARANTINES { "These are the " (QUARANTINES) " with the most." }
        }
        @for (run, quarantines) in found.iter().take(QUARANTINES) {
            h2 { (run.scenario) " " small { (run.herd) " · " (run.environment) } }
            p {
                a href=(PageName::Run(&run.id).file()) { "The run of " (timestamp(run.time)) }
                " has read " (plural(run.rows_read, "row")) ", and quarantined " (number(run.rows_quarantined)) ". "
                @for row in quarantines { "They are in " a href=(PageName::Dataset(&row.dataset.id).file()) { (row.dataset.location) } ". " }
                @if quarantines.is_empty() { (sentence(&format!("They are in `.runi/quarantine/{}`, because the \
                     scenario has no sink with `on=invalid`.", run.scenario))) }
            }
            (broken_rules(&run.broken_rules))
            @if run.state() == State::Succeeded {
                @let cluster_flags = site.is_cluster().then(|| format!(" --cluster --workspace {} --env {}", slug(&run.workspace), run.environment));
                @let command = format!("runi replay {}{}", run.scenario, cluster_flags.unwrap_or_default());
                p { (sentence(&format!("`{command}` lists the rows that still wait, and says how \
                     corrected ones reach the outputs."))) }
            }
        }
    };
    site.page(PageName::Quarantine, "Quarantine", Refresh::Slow, &content)
}
