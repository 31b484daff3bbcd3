//! The page of a run: its timeline, its row accounting and its log.

use super::parts::{count, facts, listing, sentence, state, state_names, table, text, timestamp};
use super::runs::{broken_rules, checks};
use super::{PageContext, PageName, Refresh, charts, forms};
use crate::catalog::{Catalog, Dataset};
use crate::summary::{self, sum, without_credentials};
use maud::{Markup, html};
use runi_api::v1::run::State;
use runi_api::v1::{Following, QuarantinedRow, Run};
use runi_lang::workspace::Permission;
use runi_model::record::{FileRecord, RunProgress, RunRecord, StageRecord};
use runi_model::text::{bytes, duration, number};
use std::collections::BTreeMap;

/// What is known about a run, as far as the viewer may see it.
#[derive(Debug, Default)]
pub struct RunDetails<'a> {
    pub record: Option<&'a RunRecord>,
    /// The counters of an active run.
    pub progress: Option<&'a RunProgress>,
    /// The catalog of its workspace and environment, if they are still deployed.
    pub catalog: Option<&'a Catalog>,
    /// A sample of its quarantined rows.
    pub examples: &'a [QuarantinedRow],
    pub log: Option<LogTail>,
}

/// The end of a run's log.
#[derive(Debug, Default)]
pub struct LogTail {
    pub text: String,
    /// Whether earlier lines are left out.
    pub is_truncated: bool,
}

/// Renders the page of a run.
#[must_use]
pub fn run(site: &PageContext<'_>, run: &Run, details: &RunDetails<'_>) -> String {
    let RunDetails {
        record, progress, ..
    } = *details;
    let interval = record
        .and_then(|it| it.interval.as_deref())
        .unwrap_or(&run.interval);
    let took = record
        .map(|it| it.duration_ms)
        .or(progress.map(|it| it.elapsed_ms));
    let waited = run.created.zip(run.started).and_then(|(created, started)| {
        u64::try_from(started.seconds.saturating_sub(created.seconds))
            .ok()
            .filter(|it| *it > 0)
    });
    let outputs = outputs(site, run, details.catalog);

    let content = html! {
        p.verdict.(state_names(run.state()).0) { (state(run.state())) " " (sentence(&without_credentials(&run.reason))) }
        (forms::of_run(site, run, interval))
        (facts([
            ("Interval", text(interval)),
            ("Started", timestamp(run.started)),
            ("Waited", text(waited.map(|seconds| duration(seconds.saturating_mul(1000))).unwrap_or_default())),
            ("Took", text(took.map(duration).unwrap_or_default())),
            ("Started by", text(&run.started_by)),
            ("Node", text(&run.agent)),
            ("Herd", text(&run.herd)),
            ("Workspace", html! { (run.workspace) ", " (run.environment) }),
            ("Datasets", html! { @for dataset in outputs.values() {
                div.link { a href=(PageName::Dataset(&dataset.id).file()) { (dataset.location) } }
            } }),
            ("ID", html! { code { (run.id) } }),
        ]))
        @if let Some(following) = &run.following { (stream(following)) }
        @match (progress, record) {
            (Some(progress), _) => (live(progress)),
            (None, Some(record)) => (recorded(record, &outputs)),
            (None, None) => {}
        }
        @if !details.examples.is_empty() {
            h2 { "Examples of quarantined rows" }
            (table("Examples", ["Reason", "Stage", "Record"], details.examples.iter().map(|example| [
                html! { @for error in &example.errors { div { (sentence(error)) } } },
                html! { (example.stage) @if example.row > 0 { small { "row " (number(example.row)) } } },
                html! { code { (example.record) } },
            ])))
        }
        @if let Some(log) = details.log.as_ref().filter(|log| !log.text.is_empty()) {
            h2 { "Log" }
            @if log.is_truncated { p { (sentence(&format!("This is its end. `runi runs logs {}` prints the rest.", run.id))) } }
            div.log { (listing("Log", &text(&log.text))) }
        }
        @if !run.events.is_empty() {
            h2 { "Events" }
            (table("Events", ["Time", "Event"], run.events.iter().map(|event| [timestamp(event.time), sentence(&without_credentials(&event.message))])))
        }
    };

    let refresh = match run.state() {
        State::Waiting | State::Running => Refresh::Fast,
        _ => Refresh::Never,
    };
    let title = format!("Run of {} {}", run.scenario, run.job().label());
    site.page(PageName::Runs, title.trim_end(), refresh, &content)
}

/// The datasets that the run's scenario writes, by the name of their sink.
fn outputs<'c>(
    site: &PageContext<'_>,
    run: &Run,
    catalog: Option<&'c Catalog>,
) -> BTreeMap<&'c str, &'c Dataset> {
    let catalog =
        catalog.filter(|_| (site.allows)(Permission::ReadCatalog, &run.herd, &run.environment));
    let of_sink = |dataset: &'c Dataset| {
        let writer = dataset
            .writers
            .iter()
            .find(|it| it.scenario == run.scenario)?;
        (dataset.herd == run.herd).then_some((writer.sink.as_str(), dataset))
    };
    catalog
        .into_iter()
        .flat_map(|it| &it.datasets)
        .filter_map(of_sink)
        .collect()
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

fn live(progress: &RunProgress) -> Markup {
    let RunProgress {
        bytes_read,
        bytes_total,
        ..
    } = *progress;
    let rate = progress.rows_read.saturating_mul(1000) / progress.elapsed_ms.max(1);

    html! {
        h2 { "Progress" }
        (facts([
            ("Rows read", count(progress.rows_read)),
            ("Rows per second", count(rate)),
            ("Input", html! { @if bytes_total > 0 { (bytes(bytes_read)) " of " (bytes(bytes_total)) } }),
            ("Tasks", html! { @if let Some((done, all)) = progress.tasks { (number(done)) " of " (number(all)) } }),
        ]))
        (charts::timeline(&progress.timeline, None, progress.elapsed_ms))
        (stages(&progress.stages))
        (broken_rules(&summary::broken_rules(&progress.stages)))
    }
}

fn recorded(record: &RunRecord, outputs: &BTreeMap<&str, &Dataset>) -> Markup {
    let rules = summary::broken_rules(&record.stages);
    let results = summary::checks(record);

    html! {
        // Omit the webhook URL, which can be a secret.
        @for alert in record.alerts.iter().filter(|alert| alert.error.is_some()) {
            p.verdict.failed { "The alert on " code { (alert.on) } " could not be sent." }
        }
        // Other notices can name partitions, whose paths contain column values.
        @if record.notices.iter().any(|notice| notice == RunRecord::SHORTENED) { p { (RunRecord::SHORTENED) } }
        (charts::timeline(&record.timeline, record.distribution.as_ref(), record.duration_ms))
        (stages(&record.stages))
        @if !rules.is_empty() || !results.is_empty() { h2 { "Quality" } (checks(&results)) (broken_rules(&rules)) }
        @if !record.drift.is_empty() {
            h2 { "Schema drift" }
            ul { @for drift in &record.drift { li { code { (drift.source) } ": " (sentence(&drift.message)) } } }
        }
        @if !record.inputs.is_empty() { h2 { "Read" } (files("Source", &record.inputs, &BTreeMap::new())) }
        @if !record.outputs.is_empty() { h2 { "Written" } (files("Sink", &record.outputs, outputs)) }
    }
}

fn stages(stages: &[StageRecord]) -> Markup {
    html! { @if !stages.is_empty() {
        h2 { "Where the rows went" }
        (charts::row_flow(stages))
        (table("Stages", ["Stage", "#In", "#Passed", "#Quarantined", "#Filtered", "#Consumed"], stages.iter().map(stage)))
    } }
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
fn files(kind: &str, files: &[FileRecord], datasets: &BTreeMap<&str, &Dataset>) -> Markup {
    let mut by_name: BTreeMap<&str, Vec<&FileRecord>> = BTreeMap::new();
    files
        .iter()
        .for_each(|file| by_name.entry(&file.name).or_default().push(file));
    let row = |(name, files): (&str, Vec<&FileRecord>)| {
        [
            html! { @if let Some(dataset) = datasets.get(name) { a href=(PageName::Dataset(&dataset.id).file()) { (name) } } @else { (name) } },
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
