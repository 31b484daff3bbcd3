//! The pages of one dataset.

use super::datasets::contract;
use super::lineage::{self, Direction, NodeLabel};
use super::parts::{ago, badge, facts, sentence, table, text, timestamp};
use super::runs::{broken_rules, checks, run_table};
use super::{DatasetRow, PageContext, PageName};
use crate::catalog::{Catalog, ColumnRef, Dataset, DatasetColumn};
use crate::health::Health;
use maud::{Markup, html};
use runi_api::v1::{Annotation, ContractVersion, RunSummary};
use runi_model::sql::LineageCertainty;

/// The stored history of a dataset, newest first.
#[derive(Debug, Default)]
pub struct DatasetHistory {
    pub runs: Vec<RunSummary>,
    pub versions: Vec<ContractVersion>,
    pub annotations: Vec<Annotation>,
}

/// The dataset at an index, if the viewer may see it.
fn visible<'c>(site: &PageContext<'_>, catalog: &'c Catalog, at: usize) -> Option<&'c Dataset> {
    catalog
        .datasets
        .get(at)
        .filter(|dataset| (site.shows)(catalog, dataset))
}

fn column_link(dataset: &Dataset, column: usize) -> String {
    format!("{}#column-{column}", PageName::Columns(&dataset.id).file())
}

/// Renders the page of a dataset. `at` is its index in the catalog, and `health_of` rates its
/// neighbors.
#[must_use]
pub fn dataset(
    site: &PageContext<'_>,
    row: DatasetRow<'_>,
    at: usize,
    history: &DatasetHistory,
    health_of: &dyn Fn(&Dataset) -> Health,
) -> String {
    let DatasetRow {
        catalog,
        dataset,
        outcome,
    } = row;
    let (status, reason) = Health::of(dataset, outcome, site.now);

    let neighbors = |at: usize, direction: Direction| {
        let dataset = visible(site, catalog, at);
        dataset
            .into_iter()
            .flat_map(|dataset| {
                if direction == Direction::Upstream {
                    &dataset.upstream
                } else {
                    &dataset.downstream
                }
            })
            .copied()
            .collect()
    };
    let label = |at: usize| {
        let dataset = visible(site, catalog, at)?;
        let (class, detail) = health_of(dataset).names();
        let is_quarantine = dataset
            .writer
            .as_ref()
            .is_some_and(|writer| writer.is_quarantine);
        let (class, detail) = if is_quarantine {
            ("input", "Quarantine")
        } else {
            (class, detail)
        };
        Some(NodeLabel {
            name: dataset.location.clone(),
            detail: detail.to_owned(),
            class,
            link: PageName::Dataset(&dataset.id).file(),
        })
    };

    let content = html! {
        p.verdict.(status.names().0) {
            (badge(status.names())) " " (sentence(&reason))
            @if status == Health::Input { "No scenario of this workspace writes it." }
            @if let Some(last) = outcome.visible_run() { br; a href=(PageName::Run(&last.id).file()) { "See the last run" } }
        }
        @if let Some(doc) = dataset.contract().map(|contract| &contract.doc).filter(|doc| !doc.is_empty()) { p.doc { (sentence(doc)) } }
        (about(site, row))
        @if !history.annotations.is_empty() {
            h2 { "Annotations" }
            (table("Annotations", ["Name", "Text", "By", "Time"], history.annotations.iter().map(|annotation| {
                [text(&annotation.name), text(&annotation.text), text(&annotation.changed_by), timestamp(annotation.changed)]
            })))
        }
        @if let Some(last) = outcome.visible_run().filter(|last| !last.checks.is_empty() || !last.broken_rules.is_empty()) {
            h2 { "Quality of the last run" }
            (checks(&last.checks))
            (broken_rules(&last.broken_rules))
        }
        h2 { "Lineage" }
        (lineage::around(at, &neighbors, &label))
        @if !dataset.columns.is_empty() { h2 { "Columns" } (column_table(dataset)) }
        @if !history.runs.is_empty() {
            h2 { @if dataset.writer.is_some() { "Runs" } @else { "Runs that read it" } }
            (run_table(&history.runs, dataset.writer.as_ref().map(|writer| writer.sink.as_str())))
        }
        @if !history.versions.is_empty() {
            h2 { "Versions of the contract" }
            (table("Versions of the contract", ["Contract", "Hash", "Applied", "By"], history.versions.iter().map(|version| {
                let hash = html! { code { (version.hash.chars().take(19).collect::<String>()) } };
                [html! { (version.contract) " " (version.version) }, hash, timestamp(version.applied), text(&version.by)]
            })))
        }
    };
    site.page(PageName::Datasets, &dataset.location, &content)
}

fn about(
    site: &PageContext<'_>,
    DatasetRow {
        catalog,
        dataset,
        outcome,
    }: DatasetRow<'_>,
) -> Markup {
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
                    .writer
                    .as_ref()
                    .map_or("", |writer| &writer.scenario),
            ),
        ),
        (
            "Schedule",
            html! { @if let Some(schedule) = dataset.writer.as_ref().and_then(|writer| writer.schedule.as_ref()) { code { (schedule) } } },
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

/// Renders the column-level lineage of the dataset at index `at`.
#[must_use]
pub fn columns(site: &PageContext<'_>, catalog: &Catalog, dataset: &Dataset, at: usize) -> String {
    let visible = |at: ColumnRef| {
        catalog
            .column(at)
            .filter(|(dataset, _)| (site.shows)(catalog, dataset))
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
            h2 id={ "column-" (number) } { (column.name) }
            @match &column.certainty {
                LineageCertainty::Exact => {}
                LineageCertainty::Approximate => p { "Its values may come from only some of these columns." },
                LineageCertainty::Opaque(reason) => p { "It is not known where its values come from: " (reason) },
            }
            (lineage::around((at, number), &neighbors, &label))
        }
    };
    site.page(
        PageName::Datasets,
        &format!("Columns of {}", dataset.location),
        &content,
    )
}
