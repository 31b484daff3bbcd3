//! The lineage graph of a whole catalog, of its groups, and of one group. `graph.js` adds panning,
//! zooming, search and tracing, from the attributes of the drawing and its nodes.

use super::lineage::truncate_label;
use super::parts::legend;
use super::{MAX_GRAPH_NODES, PageContext, PageName, Refresh};
use crate::catalog::Catalog;
use crate::layout::{Edges, GraphLayout, NODE_HEIGHT, NODE_WIDTH};
use crate::status::{DatasetRow, Health, RatedCatalog};
use maud::{Markup, html};
use runi_model::text::plural;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The group of the datasets that no scenario writes.
const INPUTS: &str = "(inputs)";

struct GraphNode {
    /// The id of a dataset or a group, by which a URL's fragment selects it.
    id: String,
    name: String,
    detail: String,
    health: Health,
    link: String,
    columns: Vec<GraphColumn>,
}

struct GraphColumn {
    name: String,
    /// The upstream columns, each as the position of a node and of one of its columns.
    origins: Vec<(u32, usize)>,
}

/// The datasets of a catalog that the viewer may see. Quarantines only matter if they are read.
fn visible<'r>(site: &PageContext<'_>, rated: &'r RatedCatalog) -> Vec<DatasetRow<'r>> {
    let is_drawn = |row: &DatasetRow<'_>| {
        site.shows(row) && !(row.dataset.is_quarantine() && row.dataset.downstream.is_empty())
    };
    rated.rows().filter(is_drawn).collect()
}

fn group_of<'r>(row: &DatasetRow<'r>) -> &'r str {
    row.catalog
        .writer_of(row.dataset)
        .map_or(INPUTS, |it| &it.group)
}

/// The page with the whole graph around a dataset.
pub(super) fn link_to(row: &DatasetRow<'_>) -> String {
    let is_large = row.catalog.datasets.len() > MAX_GRAPH_NODES;
    let id = row
        .catalog
        .group_id(if is_large { group_of(row) } else { "" });
    format!("{}#{}", PageName::Graph(&id).file(), row.dataset.id)
}

/// The file names of all graphs of a catalog.
pub(super) fn files(site: &PageContext<'_>, rated: &RatedCatalog) -> Vec<String> {
    let whole = rated.catalog.group_id("");
    let groups: BTreeSet<&str> = visible(site, rated).iter().map(group_of).collect();
    let of_groups = groups
        .iter()
        .map(|group| PageName::Graph(&rated.catalog.group_id(group)).file());

    let common = [
        PageName::Graph(""),
        PageName::Graph(&whole),
        PageName::Groups(&whole),
    ];
    common
        .map(PageName::file)
        .into_iter()
        .chain(of_groups)
        .collect()
}

/// Renders the datasets of the catalog or of the group with this id.
pub(super) fn datasets(
    site: &PageContext<'_>,
    catalogs: &[RatedCatalog],
    id: &str,
) -> Option<String> {
    for rated in catalogs {
        let (catalog, rows) = (&*rated.catalog, visible(site, rated));
        let whole = catalog.group_id("");
        if id == whole || (id.is_empty() && !rows.is_empty()) {
            if rows.len() > MAX_GRAPH_NODES {
                return groups(site, catalogs, &whole);
            }
            return page(
                site,
                catalogs,
                catalog,
                "Lineage",
                &dataset_graph(catalog, &rows),
            );
        }

        let names: BTreeSet<&str> = rows.iter().map(group_of).collect();
        if let Some(name) = names.into_iter().find(|name| catalog.group_id(name) == id) {
            let graph = dataset_graph(catalog, &with_neighbors(&rows, name));
            return page(
                site,
                catalogs,
                catalog,
                &format!("Lineage of {name}"),
                &graph,
            );
        }
    }

    id.is_empty()
        .then(|| site.message("Lineage", "There are no datasets yet."))
}

/// The datasets of a group, and their direct neighbors as far as they fit.
fn with_neighbors<'r>(rows: &[DatasetRow<'r>], group: &str) -> Vec<DatasetRow<'r>> {
    let (members, others): (Vec<DatasetRow<'r>>, Vec<DatasetRow<'r>>) =
        rows.iter().partition(|row| group_of(row) == group);
    let neighbors: BTreeSet<&usize> = members
        .iter()
        .flat_map(|row| row.dataset.upstream.union(&row.dataset.downstream))
        .collect();

    let neighbors = others
        .into_iter()
        .filter(|row| neighbors.contains(&row.index));
    let room = MAX_GRAPH_NODES.saturating_sub(members.len());
    members
        .iter()
        .copied()
        .chain(neighbors.take(room))
        .collect()
}

fn dataset_graph(catalog: &Catalog, rows: &[DatasetRow<'_>]) -> Markup {
    if rows.len() > MAX_GRAPH_NODES {
        return html! { p {
            "The group has " (plural(rows.len() as u64, "dataset")) ", which is too many to draw. "
            "Split it into folders, or open the page of a dataset to see its neighbors."
        } };
    }

    let positions: BTreeMap<usize, u32> = rows.iter().map(|row| row.index).zip(0..).collect();
    let mut edges = Edges::new();
    for (row, to) in rows.iter().zip(0..) {
        let upstream = row.dataset.upstream.iter();
        edges.extend(upstream.filter_map(|from| Some((*positions.get(from)?, to))));
    }

    let node = |row: &DatasetRow<'_>| {
        let columns = row.dataset.columns.iter().map(|column| {
            let origins = column.upstream.iter();
            let origins = origins.filter_map(|(dataset, at)| Some((*positions.get(dataset)?, *at)));
            GraphColumn {
                name: column.name.clone(),
                origins: origins.collect(),
            }
        });
        GraphNode {
            id: row.dataset.id.clone(),
            name: row.dataset.location.clone(),
            detail: row.status.health.names().1.to_owned(),
            health: row.status.health,
            link: PageName::Dataset(&row.dataset.id).file(),
            columns: columns.collect(),
        }
    };
    drawing(catalog, &rows.iter().map(node).collect::<Vec<_>>(), &edges)
}

/// Renders a node for each group of the catalog with this id.
pub(super) fn groups(
    site: &PageContext<'_>,
    catalogs: &[RatedCatalog],
    id: &str,
) -> Option<String> {
    let rated = catalogs.iter().find(|it| it.catalog.group_id("") == id)?;
    let (catalog, rows) = (&*rated.catalog, visible(site, rated));

    let mut members: BTreeMap<&str, Vec<&DatasetRow<'_>>> = BTreeMap::new();
    for row in &rows {
        members.entry(group_of(row)).or_default().push(row);
    }
    let groups = || members.iter().take(MAX_GRAPH_NODES).zip(0..);
    let positions: BTreeMap<usize, u32> = groups()
        .flat_map(|((_, rows), at)| rows.iter().map(move |row| (row.index, at)))
        .collect();

    let (mut nodes, mut edges) = (Vec::new(), Edges::new());
    for ((name, rows), to) in groups() {
        let upstream = rows.iter().flat_map(|row| &row.dataset.upstream);
        let upstream = upstream.filter_map(|from| positions.get(from));
        edges.extend(upstream.filter(|from| **from != to).map(|from| (*from, to)));

        let id = catalog.group_id(name);
        nodes.push(GraphNode {
            name: (*name).to_owned(),
            detail: plural(rows.len() as u64, "dataset"),
            health: rows.iter().map(|row| row.status.health).min()?,
            link: PageName::Graph(&id).file(),
            columns: Vec::new(),
            id,
        });
    }
    page(
        site,
        catalogs,
        catalog,
        "Lineage by group",
        &drawing(catalog, &nodes, &edges),
    )
}

/// `None` if the viewer may see no dataset of `catalog`.
fn page(
    site: &PageContext<'_>,
    catalogs: &[RatedCatalog],
    catalog: &Catalog,
    title: &str,
    graph: &Markup,
) -> Option<String> {
    let is_visible =
        |rated: &&RatedCatalog| !site.is_cluster() || rated.rows().any(|row| site.shows(&row));
    let all: Vec<&Catalog> = catalogs
        .iter()
        .filter(is_visible)
        .map(|it| &*it.catalog)
        .collect();
    all.iter().find(|other| std::ptr::eq(**other, catalog))?;

    let id = catalog.group_id("");
    let content = html! {
        nav.views aria-label="Graphs" { ul {
            li { a href=(PageName::Graph(&id).file()) { "All datasets" } }
            li { a href=(PageName::Groups(&id).file()) { "Groups" } }
            @if all.len() > 1 { @for other in &all { li {
                a href=(PageName::Graph(&other.group_id("")).file()) aria-current=[std::ptr::eq(*other, catalog).then_some("true")] {
                    (other.workspace) " · " (other.environment)
                }
            } } }
        } }
        (graph)
    };
    Some(site.page(PageName::Graph(""), title, Refresh::Slow, &content))
}

/// The path data of an edge. It has one `M` command, at which `graph.js` splits the edges.
fn curve(layout: &GraphLayout, (from, to): (u32, u32)) -> Option<String> {
    let from = layout.corners.get(from as usize)?;
    let to = layout.corners.get(to as usize)?;
    let (x1, y1) = (from.0 + NODE_WIDTH, from.1 + NODE_HEIGHT / 2);
    let (x2, y2) = (to.0, to.1 + NODE_HEIGHT / 2);

    Some(format!(
        "M{x1} {y1}C{} {y1} {} {y2} {x2} {y2}m-7 -4l7 4l-7 4",
        x1 + 50,
        i64::from(x2) - 50
    ))
}

/// The distinct column names, and for each node the positions of its columns among them.
fn column_names(nodes: &[GraphNode]) -> (Vec<&str>, Vec<Vec<usize>>) {
    let mut names = Vec::new();
    let mut positions = HashMap::new();
    let mut by_node = Vec::new();

    for node in nodes {
        let mut columns = Vec::new();
        for column in &node.columns {
            let name = column.name.as_str();
            columns.push(*positions.entry(name).or_insert_with(|| {
                names.push(name);
                names.len() - 1
            }));
        }
        by_node.push(columns);
    }
    (names, by_node)
}

fn json(value: &impl Serialize) -> String {
    // Lists of numbers and strings cannot fail to serialize.
    serde_json::to_string(value).unwrap_or_default()
}

/// A browser's work grows with the number of elements, so all edges share one path.
fn drawing(catalog: &Catalog, nodes: &[GraphNode], edges: &Edges) -> Markup {
    let layout = catalog.layouts.get(nodes.len(), edges);
    let curves: String = edges
        .iter()
        .filter_map(|edge| curve(&layout, *edge))
        .collect();

    let (names, columns) = column_names(nodes);
    let origins: Vec<&[(u32, usize)]> = nodes
        .iter()
        .flat_map(|node| &node.columns)
        .map(|column| column.origins.as_slice())
        .collect();
    let used: BTreeSet<Health> = nodes.iter().map(|node| node.health).collect();

    // The search and the panel give keyboards and screen readers the same information.
    html! { div #graph {
        form.tools role="search" hidden {
            label for="find" { "Find a dataset or a column" }
            input #find type="search" autocomplete="off";
            button type="button" data-zoom="1.5" aria-label="Zoom in" { "+" }
            button type="button" data-zoom="0.667" aria-label="Zoom out" { "−" }
            button type="button" data-zoom="fit" { "Fit" }
        }
        div.canvas {
            svg.lineage aria-hidden="true" viewBox={ "-20 -20 " (layout.width) " " (layout.height + 30) }
                data-edges=(json(edges)) data-names=(json(&names)) data-columns=(json(&columns)) data-origins=(json(&origins))
            {
                g.others {
                    path d=(curves) {}
                    @for (node, (x, y)) in nodes.iter().zip(&layout.corners) {
                        a.(node.health.as_str()) href=(node.link) tabindex="-1" data-id=(node.id) transform={ "translate(" (x) " " (y) ")" } {
                            title { (node.name) }
                            rect width=(NODE_WIDTH) height=(NODE_HEIGHT) rx="6" {}
                            text x="10" y="19" { (truncate_label(&node.name)) }
                            text.detail x="10" y="37" { (node.detail) }
                        }
                    }
                }
                g.traced { path {} }
            }
            section #selection aria-label="Selection" aria-live="polite" hidden {}
        }
        (legend(used.into_iter().map(Health::names)))
    } }
}
