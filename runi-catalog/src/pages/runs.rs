//! The run pages: row accounting, and the reasons for quarantined rows.

use super::parts::{count, facts, sentence, state, table, text, timestamp, with_query};
use super::{DatasetRow, PageContext, PageName};
use crate::catalog::Catalog;
use crate::summary::{self, sum, without_credentials};
use maud::{Markup, html};
use runi_api::v1::run::State;
use runi_api::v1::{BrokenRule, CheckResult, Following, QuarantinedRow, Run, RunSummary};
use runi_model::name::slug;
use runi_model::record::{FileRecord, RunRecord, StageRecord};
use runi_model::text::{bytes, duration, number, plural};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The maximum number of scenarios on the quarantine page.
const QUARANTINES: usize = 100;

const NO_RUNS_IN_CLUSTER: &str = "Nothing has run in your herds yet, or you cannot `read:runs`.";
const NO_RUNS_IN_LOG: &str =
    "Nothing has run yet. Use `runi run`, and then `runi dashboard --out DIR` again.";

/// Renders a table of runs. If `sink` is given, only its rows count as written.
pub(super) fn run_table(runs: &[RunSummary], sink: Option<&str>) -> Markup {
    let row = |run: &RunSummary| {
        let written = run
            .rows_written
            .iter()
            .filter(|(name, _)| sink.is_none_or(|sink| *name == sink))
            .map(|(_, rows)| *rows);
        // A failed run writes only its quarantine.
        let written = written.filter(|_| sink.is_some() || run.state() == State::Succeeded);
        let has_counts = run.state() == State::Succeeded || run.rows_read > 0;
        let [read, quarantined, written, took] = match has_counts {
            true => [
                count(run.rows_read),
                count(run.rows_quarantined),
                count(sum(written)),
                text(duration(run.duration_ms)),
            ],
            false => Default::default(),
        };

        [
            html! { a href=(PageName::Run(&run.id).file()) { (run.scenario) " " (run.interval) @if run.job().is_some() { " " (run.job().label()) } } small { (timestamp(run.time)) " · " (run.environment) } },
            html! { (state(run.state())) @if run.state() != State::Succeeded { small { (sentence(&run.reason)) } } },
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
pub fn runs(site: &PageContext<'_>, runs: &[RunSummary], older: &str) -> String {
    let content = html! {
        @if runs.is_empty() { p { (sentence(if site.viewer.is_some() { NO_RUNS_IN_CLUSTER } else { NO_RUNS_IN_LOG })) } } @else { (run_table(runs, None)) }
        @if !older.is_empty() {
            nav.pages aria-label="Pages" { a rel="next" href=(with_query(&PageName::Runs.file(), &[("before", older)])) { "Older runs" } }
        }
    };
    site.page(PageName::Runs, "Runs", &content)
}

/// Renders the page of a run. `catalog` belongs to its workspace and environment, if they are still
/// deployed. `examples` is a sample of its quarantined rows.
#[must_use]
pub fn run(
    site: &PageContext<'_>,
    run: &Run,
    catalog: Option<&Catalog>,
    examples: &[QuarantinedRow],
) -> String {
    let record = serde_json::from_str::<RunRecord>(&run.record).ok();
    let class = match run.state() {
        State::Succeeded => "good",
        State::Failed => "failed",
        _ => "empty",
    };
    let of_record =
        |fact: &dyn Fn(&RunRecord) -> String| text(record.as_ref().map(fact).unwrap_or_default());

    let content = html! {
        p.verdict.(class) { (state(run.state())) " " (sentence(&without_credentials(&run.reason))) }
        (facts([
            ("Interval", of_record(&|record| record.interval.clone().unwrap_or_default())),
            ("Started", timestamp(run.started)),
            ("Took", of_record(&|record| duration(record.duration_ms))),
            ("Started by", text(&run.started_by)),
            ("Node", text(&run.agent)),
            ("Herd", text(&run.herd)),
            ("Workspace", html! { (run.workspace) ", " (run.environment) }),
            ("ID", html! { code { (run.id) } }),
        ]))
        @if let Some(following) = &run.following { (stream(following)) }
        @if let Some(record) = &record { (recorded(site, run, record, catalog)) }
        @if !examples.is_empty() {
            h2 { "Examples of quarantined rows" }
            (table("Examples", ["Reason", "Stage", "Record"], examples.iter().map(|example| [
                html! { @for error in &example.errors { div { (sentence(error)) } } },
                html! { (example.stage) @if example.row > 0 { small { "row " (number(example.row)) } } },
                html! { code { (example.record) } },
            ])))
        }
        @if !run.events.is_empty() {
            h2 { "Events" }
            (table("Events", ["Time", "Event"], run.events.iter().map(|event| [timestamp(event.time), sentence(&without_credentials(&event.message))])))
        }
    };
    site.page(
        PageName::Runs,
        format!("Run of {} {}", run.scenario, run.job().label()).trim_end(),
        &content,
    )
}

fn stream(following: &Following) -> Markup {
    html! {
        h2 { "Stream" }
        @if let Some(backlog) = following.backlog {
            (facts([
                ("Lag", count(backlog.lag)),
                ("Held rows", count(backlog.held)),
                ("Late rows", count(backlog.late)),
                ("Watermark", timestamp(backlog.watermark)),
                ("Batches", count(backlog.batches)),
                ("Reported", timestamp(following.reported)),
            ]))
        }
        @if !following.last_error.is_empty() {
            p { "The last error was at " (timestamp(following.last_failed)) ": " (sentence(&without_credentials(&following.last_error))) }
        }
    }
}

fn recorded(
    site: &PageContext<'_>,
    run: &Run,
    record: &RunRecord,
    catalog: Option<&Catalog>,
) -> Markup {
    let own = catalog.iter().flat_map(|catalog| {
        let datasets = catalog.datasets.iter();
        datasets.filter(|dataset| dataset.herd == run.herd && (site.shows)(catalog, dataset))
    });
    let written = own.filter_map(|dataset| {
        Some((
            dataset
                .writer
                .as_ref()
                .filter(|writer| writer.scenario == run.scenario)?,
            dataset,
        ))
    });
    let links: BTreeMap<&str, String> = written
        .map(|(writer, dataset)| (writer.sink.as_str(), PageName::Dataset(&dataset.id).file()))
        .collect();
    let rules = summary::broken_rules(record);
    let results = summary::checks(record);

    html! {
        // Omit the webhook URL, which can be a secret.
        @for alert in record.alerts.iter().filter(|alert| alert.error.is_some()) {
            p.verdict.failed { "The alert on " code { (alert.on) } " could not be sent." }
        }
        @if !record.stages.is_empty() {
            h2 { "Where the rows went" }
            (table("Stages", ["Stage", "#In", "#Passed", "#Quarantined", "#Filtered", "#Consumed"], record.stages.iter().map(stage)))
        }
        @if !rules.is_empty() || !results.is_empty() { h2 { "Quality" } (checks(&results)) (broken_rules(&rules)) }
        @if !record.drift.is_empty() {
            h2 { "Differences from the contracts" }
            ul { @for drift in &record.drift { li { code { (drift.source) } ": " (sentence(&drift.message)) } } }
        }
        @if !record.inputs.is_empty() { h2 { "Read" } (files("Source", &record.inputs, &BTreeMap::new())) }
        @if !record.outputs.is_empty() { h2 { "Written" } (files("Sink", &record.outputs, &links)) }
    }
}

fn stage(stage: &StageRecord) -> [Markup; 6] {
    let clauses = stage.filtered.iter().filter(|clause| clause.rows > 0);
    let name = html! {
        (stage.name)
        @for clause in clauses { small { (number(clause.rows)) " filtered by " code { (clause.clause) } } }
        @if stage.pruned > 0 { small { (number(stage.pruned)) " pruned" } }
    };
    let unless_zero = |rows: u64| {
        if rows == 0 {
            Markup::default()
        } else {
            count(rows)
        }
    };
    let filtered = sum(stage.filtered.iter().map(|clause| clause.rows));
    [
        name,
        count(stage.rows_in),
        count(stage.passed),
        unless_zero(stage.quarantined),
        unless_zero(filtered),
        unless_zero(stage.consumed),
    ]
}

/// Renders totals per source or sink. Paths are omitted, because partition paths contain column
/// values.
fn files(kind: &str, files: &[FileRecord], links: &BTreeMap<&str, String>) -> Markup {
    let mut by_name: BTreeMap<&str, Vec<&FileRecord>> = BTreeMap::new();
    files
        .iter()
        .for_each(|file| by_name.entry(&file.name).or_default().push(file));
    let row = |(name, files): (&str, Vec<&FileRecord>)| {
        [
            html! { @if let Some(link) = links.get(name) { a href=(link) { (name) } } @else { (name) } },
            count(files.len() as u64),
            count(sum(files.iter().map(|file| file.rows))),
            text(bytes(sum(files.iter().map(|file| file.bytes)))),
        ]
    };
    table(
        &format!("{kind}s"),
        [kind, "#Files", "#Rows", "#Size"],
        by_name.into_iter().map(row),
    )
}

/// Renders the list of scenarios whose last run quarantined rows.
#[must_use]
pub fn quarantine(site: &PageContext<'_>, rows: &[DatasetRow<'_>]) -> String {
    let mut by_run: BTreeMap<&str, (&RunSummary, Vec<&DatasetRow<'_>>)> = BTreeMap::new();
    for row in rows {
        if let Some(last) = row
            .outcome
            .visible_run()
            .filter(|last| last.rows_quarantined > 0)
        {
            let (_, quarantines) = by_run.entry(&last.id).or_insert((last, Vec::new()));
            quarantines.extend(
                row.dataset
                    .writer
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
                @let cluster_flags = site.viewer.map(|_| format!(" --cluster --workspace {} --env {}", slug(&run.workspace), run.environment));
                @let command = format!("runi replay {}{}", run.scenario, cluster_flags.unwrap_or_default());
                p { (sentence(&format!("`{command}` lists the rows that still wait, and says how \
                     corrected ones reach the outputs."))) }
            }
        }
    };
    site.page(PageName::Quarantine, "Quarantine", &content)
}
