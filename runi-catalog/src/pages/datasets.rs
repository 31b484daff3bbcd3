//! The index page: all datasets, least healthy first.

use super::parts::{ago, badge, sentence, table, text, with_query};
use super::{PageContext, PageName, Refresh, parameter};
use crate::catalog::Dataset;
use crate::status::{DatasetRow, Health};
use maud::{Markup, html};
use runi_model::text::{number, plural};

/// The page size when pages are served dynamically.
const PAGE: usize = 100;

impl DatasetRow<'_> {
    /// The lowercase text that a search matches against.
    fn words(&self) -> String {
        let Self {
            catalog, dataset, ..
        } = self;
        let contract = dataset.contract().map_or("", |contract| &contract.name);
        let names = [
            &dataset.location,
            contract,
            dataset.owner(),
            &dataset.herd,
            &catalog.workspace,
            &catalog.environment,
        ];
        let columns = dataset.columns.iter().map(|column| column.name.as_str());
        names
            .into_iter()
            .chain(dataset.scenarios().map(String::as_str))
            .chain(columns)
            .collect::<Vec<_>>()
            .join(" ")
            .to_lowercase()
    }
}

/// The name and version of a dataset's contract.
pub(super) fn contract(dataset: &Dataset) -> Markup {
    html! { @if let Some(contract) = dataset.contract() { (contract.name) @if let Some(version) = contract.version { " " (version) } } }
}

/// Renders the dataset list. `query` accepts the parameters `find`, `herd`, `health` and `page`.
pub(super) fn datasets(site: &PageContext<'_>, rows: &[DatasetRow<'_>], query: &str) -> String {
    let [find, herd, wanted, page] =
        ["find", "herd", "health", "page"].map(|name| parameter(query, name));
    let words: Vec<String> = find
        .split_whitespace()
        .take(10)
        .map(str::to_lowercase)
        .collect();
    let is_found = |row: &&DatasetRow<'_>| {
        words.is_empty() || {
            let known = row.words();
            words.iter().all(|word| known.contains(word))
        }
    };
    // Quarantines have their own page. Listing them here would show each problem twice.
    let listed = rows.iter().filter(|row| !row.dataset.is_quarantine());
    let listed = listed.filter(|row| herd.is_empty() || row.dataset.herd == herd);
    let mut found: Vec<_> = listed.filter(is_found).collect();
    let counts = Health::ALL.map(|one| {
        let rows = found.iter().filter(|row| row.status.health == one);
        (one, rows.count() as u64)
    });
    found.retain(|row| wanted.is_empty() || row.status.health.as_str() == wanted);
    found.sort_by_key(|row| {
        (
            row.status.health,
            &row.dataset.location,
            &row.catalog.environment,
        )
    });

    let size = if site.is_served() {
        PAGE
    } else {
        found.len().max(1)
    };
    let pages = found.len().div_ceil(size).max(1);
    let page = page.parse::<usize>().unwrap_or(1).clamp(1, pages);
    let shown = || found.iter().skip((page - 1) * size).take(size);
    let link = |health: &str, page: &str| {
        with_query(
            &PageName::Datasets.file(),
            &[
                ("find", &find),
                ("herd", &herd),
                ("health", health),
                ("page", page),
            ],
        )
    };
    let cells = shown().map(|row| {
        let DatasetRow { catalog, dataset, outcome, status, .. } = row;
        let reason = row.reason(site.allows);
        [
            html! {
                a href=(PageName::Dataset(&dataset.id).file()) data-words=[(!site.is_served()).then(|| row.words())] { (dataset.location) }
                @if site.is_cluster() { small { (dataset.herd) " · " (catalog.environment) } }
            },
            html! { (badge(status.health.names())) @if !reason.is_empty() { small { (sentence(&reason)) } } },
            outcome.published.map(|published| ago(site, published)).unwrap_or_default(),
            contract(dataset),
            text(dataset.owner()),
        ]
    });
    let content = html! {
        ul.counts aria-label="Datasets by health" { @for (one, count) in counts { @if count > 0 { li.(one.names().0) {
            @let (name, label) = one.names();
            @if site.is_served() {
                @let is_chosen = wanted == name;
                a href=(link(if is_chosen { "" } else { name }, "")) aria-current=[is_chosen.then_some("true")] {
                    b { (number(count)) } " " (label)
                }
            } @else { span { b { (number(count)) } " " (label) } }
        } } } }
        form role="search" action=(PageName::Datasets.file()) data-filter[!site.is_served()] hidden[!site.is_served()] {
            label for="find" { "Find a dataset, a column or an owner" }
            input #find name="find" type="search" value=(find);
            button { "Find" }
        }
        p #found role="status" { (plural(found.len() as u64, "dataset")) @if !herd.is_empty() { " of the herd " code { (herd) } } }
        @if rows.is_empty() && site.is_cluster() {
            p { (sentence("No scenario of your herds is applied yet, or you cannot \
                 `read:catalog`. `runi apply` sends a workspace to the cluster.")) }
        } @else if !found.is_empty() {
            (table("Datasets", ["Dataset", "Health", "Published", "Contract", "Owner"], cells))
        }
        @if pages > 1 { nav.pages aria-label="Pages" {
            @if page > 1 { a rel="prev" href=(link(&wanted, &(page - 1).to_string())) { "Previous" } }
            span { "Page " (page) " of " (pages) }
            @if page < pages { a rel="next" href=(link(&wanted, &(page + 1).to_string())) { "Next" } }
        } }
    };
    site.page(PageName::Datasets, "Datasets", Refresh::Slow, &content)
}
