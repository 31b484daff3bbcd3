//! The pages of one dataset.

use super::datasets::contract;
use super::lineage::{self, Direction, NodeLabel};
use super::parts::{ago, badge, facts, listing, sentence, table, text, timestamp};
use super::runs::{broken_rules, checks, run_table};
use super::{PageContext, PageName, Refresh, charts, forms, graph, intervals};
use crate::catalog::{ColumnRef, Dataset, DatasetColumn};
use crate::scenario::CatalogScenario;
use crate::status::{DatasetRow, Health};
use maud::{Markup, html};
use runi_api::v1::{Annotation, ContractVersion, RunSummary};
use runi_model::sql::LineageCertainty;
use runi_model::text::plural;

/// The number of runs in each table.
const LISTED_RUNS: usize = 20;

/// The stored history of a dataset, newest first, as far as the viewer may see it.
#[derive(Debug, Default)]
pub struct DatasetHistory {
    pub runs: Vec<RunSummary>,
    /// The runs that are waiting or running.
    pub active: Vec<RunSummary>,
    /// `None` unless a cluster runs its writer on a schedule or as a stream.
    pub schedule: Option<PauseState>,
    pub versions: Vec<ContractVersion>,
    pub annotations: Vec<Annotation>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum PauseState {
    Active,
    /// With the name of an account.
    PausedBy(String),
}

fn column_link(dataset: &Dataset, column: usize) -> String {
    format!("{}#column-{column}", PageName::Columns(&dataset.id).file())
}

/// Renders the page of a dataset.
#[must_use]
pub fn dataset(site: &PageContext<'_>, row: DatasetRow<'_>, history: &DatasetHistory) -> String {
    let DatasetRow {
        dataset, outcome, ..
    } = row;
    let sink = row.writer.map(|writer| writer.sink.as_str());
    let last = outcome.last.as_ref().filter(|_| site.shows_runs(&row));
    let listed = |runs: &[RunSummary]| run_table(runs.get(..LISTED_RUNS).unwrap_or(runs), sink);

    let content = html! {
        (verdict(site, row))
        (forms::of_dataset(site, row, history.schedule.as_ref()))
        @if let Some(doc) = dataset.contract().map(|contract| &contract.doc).filter(|doc| !doc.is_empty()) { p.doc { (sentence(doc)) } }
        (about(site, row, history.schedule.as_ref()))
        @if !history.annotations.is_empty() {
            h2 { "Annotations" }
            (table("Annotations", ["Name", "Text", "By", "Time"], history.annotations.iter().map(|annotation| {
                [text(&annotation.name), text(&annotation.text), text(&annotation.changed_by), timestamp(annotation.changed)]
            })))
        }
        @if site.shows_runs(&row) { (intervals::of_dataset(&outcome.intervals, &history.active)) }
        @if !history.active.is_empty() {
            h2 { "Active runs " small { (history.active.len()) } }
            (listed(&history.active))
        }
        (charts::history(&history.runs, sink))
        @if let Some(last) = last.filter(|last| !last.checks.is_empty() || !last.broken_rules.is_empty()) {
            h2 { "Quality of the last run" }
            (checks(&last.checks))
            (broken_rules(&last.broken_rules))
        }
        h2 { "Lineage " small { a href=(graph::link_to(&row)) { "Open the whole graph" } } }
        (neighborhood(site, row))
        @if !dataset.columns.is_empty() { h2 { "Columns" } (column_table(dataset)) }
        @if let Some(scenario) = row.scenario() { (code(scenario)) }
        @if !history.runs.is_empty() {
            h2 { @if row.writer.is_some() { "Runs" } @else { "Runs that read it" } }
            (listed(&history.runs))
        }
        @if !history.versions.is_empty() {
            h2 { "Contract versions" }
            (table("Contract versions", ["Contract", "Hash", "Applied", "By"], history.versions.iter().map(|version| {
                let hash = html! { code { (version.hash.chars().take(19).collect::<String>()) } };
                [html! { (version.contract) " " (version.version) }, hash, timestamp(version.applied), text(&version.by)]
            })))
        }
    };
    let refresh = Refresh::fast_if(!history.active.is_empty());
    site.page(PageName::Datasets, &dataset.location, refresh, &content)
}

/// Renders the status of a dataset, with links to its root cause and to the run that explains it.
fn verdict(site: &PageContext<'_>, row: DatasetRow<'_>) -> Markup {
    let DatasetRow {
        status, outcome, ..
    } = row;
    let last = outcome.last.as_ref().filter(|_| site.shows_runs(&row));
    let run = match row.explaining_run(site.allows) {
        Some(id) if status.health == Health::Failed => Some((id, "See the failed run")),
        _ => last.map(|last| (last.id.as_str(), "See the last run")),
    };

    html! { div.verdict.(status.health.as_str()) {
        p {
            (badge(status.health.names())) " " (sentence(row.own_reason(site.allows)))
            @if status.health == Health::Input { "No scenario of this workspace writes it." }
        }
        @match row.root_cause() {
            Some(root) if site.shows(&root) => p {
                b { "Root cause: " }
                a href=(PageName::Dataset(&root.dataset.id).file()) { (root.dataset.location) } " "
                (badge(root.status.health.names())) " " (sentence(root.own_reason(site.allows)))
            },
            Some(_) => p { b { "Root cause: " } "an upstream dataset of another herd" },
            None => {}
        }
        @if status.affected > 0 { p { "This affects " (plural(status.affected, "downstream dataset")) "." } }
        @if let Some(observed) = outcome.observed().filter(|_| site.is_cluster()) {
            p { "The cluster last checked its storage " (ago(site, observed)) ". The status does not reflect later changes by other tools." }
        }
        @if let Some((id, label)) = run { p { a href=(PageName::Run(id).file()) { (label) } } }
    } }
}

fn neighborhood(site: &PageContext<'_>, row: DatasetRow<'_>) -> Markup {
    let visible = |at: usize| row.rated.row(at).filter(|other| site.shows(other));
    let neighbors = |at: usize, direction: Direction| {
        let others = visible(at).map(|other| match direction {
            Direction::Upstream => &other.dataset.upstream,
            Direction::Downstream => &other.dataset.downstream,
        });
        others.into_iter().flatten().copied().collect()
    };

    let label = |at: usize| {
        let DatasetRow {
            dataset, status, ..
        } = visible(at)?;
        let (class, detail) = match dataset.is_quarantine() {
            true => ("input", "Quarantine"),
            false => status.health.names(),
        };
        Some(NodeLabel {
            name: dataset.location.clone(),
            detail: detail.to_owned(),
            class,
            link: PageName::Dataset(&dataset.id).file(),
        })
    };
    lineage::around(row.index, &neighbors, &label)
}

/// Renders a scenario as it is written, with its prose in bold.
fn code(scenario: &CatalogScenario) -> Markup {
    const KEYWORDS: [&str; 6] = ["Scenario:", "Given ", "When ", "Then ", "And ", "But "];
    let line = |line: &str| {
        let start = line.trim_start();
        html! {
            @if KEYWORDS.iter().any(|keyword| start.starts_with(keyword)) { b { (line) } }
            @else if start.starts_with('#') { i { (line) } }
            @else { (line) }
        }
    };

    html! { @if !scenario.code.is_empty() {
        h2 { "Code " small { (scenario.origin.path) ":" (scenario.origin.line) } }
        (listing("The scenario", &html! { @for part in scenario.code.split_inclusive('\n') { (line(part)) } }))
        @for (name, sql) in &scenario.reused_sql { h3 { "Step " (name) } (listing(name, &text(sql))) }
    } }
}

fn about(site: &PageContext<'_>, row: DatasetRow<'_>, schedule: Option<&PauseState>) -> Markup {
    let DatasetRow {
        catalog,
        dataset,
        outcome,
        ..
    } = row;
    let of_contract = |fact: &dyn Fn(&runi_model::contract::Contract) -> Option<String>| {
        text(dataset.contract().and_then(fact).unwrap_or_default())
    };
    facts([
        ("Owner", text(dataset.owner())),
        (
            "Contact",
            of_contract(&|contract| contract.owner.as_ref()?.contact.clone()),
        ),
        ("Contract", contract(dataset)),
        (
            "Published",
            outcome
                .published
                .map(|published| ago(site, published))
                .unwrap_or_default(),
        ),
        (
            "Freshness",
            of_contract(&|contract| {
                contract
                    .freshness
                    .as_ref()
                    .map(|fresh| format!("{} on {}", fresh.within, fresh.column))
            }),
        ),
        (
            "Classification",
            of_contract(&|contract| Some(contract.classification?.as_str().to_owned())),
        ),
        (
            "Compliance",
            of_contract(&|contract| Some(contract.compliance.join(", "))),
        ),
        (
            "Retention",
            of_contract(&|contract| Some(contract.retention?.to_string())),
        ),
        (
            "Written by",
            text(
                dataset
                    .writers
                    .iter()
                    .map(|writer| writer.scenario.as_str())
                    .collect::<Vec<_>>()
                    .join(", "),
            ),
        ),
        (
            "Schedule",
            html! { @if let Some(schedule) = row.writer.and_then(|writer| writer.schedule.as_ref()) { code { (schedule) } } },
        ),
        (
            "Paused by",
            html! { @if let Some(PauseState::PausedBy(account)) = schedule { (account) } },
        ),
        (
            "Override",
            text(if dataset.is_temporary {
                "This location is used only while an override is active."
            } else {
                ""
            }),
        ),
        ("Format", text(dataset.format)),
        ("Herd", text(&dataset.herd)),
        (
            "Workspace",
            html! { (catalog.workspace) ", " (catalog.environment) },
        ),
    ])
}

fn column_table(dataset: &Dataset) -> Markup {
    let row = |(at, column): (usize, &DatasetColumn)| {
        let field = dataset
            .contract()
            .and_then(|contract| contract.field(&column.name));
        let notes = html! {
            @if field.is_some_and(|field| field.is_required()) { span.badge.empty { "required" } " " }
            @if let Some(kind) = field.and_then(|field| field.sensitivity.pii.as_ref()) { span.badge.stale { "personal: " (kind) } " " }
            @if let Some(mask) = &column.mask { span.badge.input { "mask: " (mask.name()) } " " }
            @if let Some(unit) = field.and_then(|field| field.unit.as_ref()) { span.badge.empty { (unit) } " " }
            @if field.is_some_and(|field| field.deprecated.is_some()) { span.badge.stale { "deprecated" } }
        };

        let name = html! { a href=(column_link(dataset, at)) { (column.name) } };
        [
            name,
            html! { code { (column.ty) } },
            notes,
            text(field.map_or("", |field| &field.description)),
        ]
    };

    table(
        "Columns",
        ["Column", "Type", "Notes", "Meaning"],
        dataset.columns.iter().enumerate().map(row),
    )
}

/// Renders the column-level lineage of a dataset.
pub(super) fn columns(site: &PageContext<'_>, row: DatasetRow<'_>) -> String {
    let DatasetRow {
        catalog,
        dataset,
        index,
        ..
    } = row;
    let visible = |at: ColumnRef| {
        row.rated.row(at.0).filter(|other| site.shows(other))?;
        catalog.column(at)
    };
    let neighbors = |at: ColumnRef, direction: Direction| {
        visible(at)
            .into_iter()
            .flat_map(|(_, column)| {
                if direction == Direction::Upstream {
                    &column.upstream
                } else {
                    &column.downstream
                }
            })
            .copied()
            .collect()
    };
    let label = |at: ColumnRef| {
        let (dataset, column) = visible(at)?;
        let name = column.mask.as_ref().map_or_else(
            || column.name.clone(),
            |mask| format!("{} ({})", column.name, mask.name()),
        );
        Some(NodeLabel {
            name,
            detail: dataset.location.clone(),
            class: "input",
            link: column_link(dataset, at.1),
        })
    };

    let content = html! {
        p { "These are the columns from which the values come, and those into which they go. " a href=(PageName::Dataset(&dataset.id).file()) { "Back to the dataset" } }
        @for (number, column) in dataset.columns.iter().enumerate() {
            h2 id={ "column-" (number) } { (column.name) " " small { a href={ (graph::link_to(&row)) "/" (number) } { "Trace it in the graph" } } }
            @match &column.certainty {
                LineageCertainty::Exact => {}
                LineageCertainty::Approximate => p { "Its values may come from only some of these columns." },
                LineageCertainty::Opaque(reason) => p { "It is not known where its values come from: " (reason) },
            }
            (lineage::around((index, number), &neighbors, &label))
        }
    };
    site.page(
        PageName::Datasets,
        &format!("Columns of {}", dataset.location),
        Refresh::Never,
        &content,
    )
}
