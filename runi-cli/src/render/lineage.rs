//! Renders lineage: the source columns of each output column.

use crate::render::text::table;
use runi_diff::ImpactHit;
use runi_model::ir::{ColumnLineage, Pipeline};
use runi_model::sql::{Influence, LineageCertainty};
use std::fmt::Write;

pub(crate) fn to_text(pipelines: &[Pipeline]) -> String {
    let mut out = String::new();
    for pipeline in pipelines {
        for sink in pipeline
            .lineage
            .iter()
            .filter(|sink| !sink.columns.is_empty())
        {
            let _ = writeln!(out, "{} → {}", pipeline.slug, sink.sink);
            let width = sink
                .columns
                .iter()
                .map(|column| column.column.chars().count())
                .max()
                .unwrap_or(0);

            for column in &sink.columns {
                let mask = column
                    .mask
                    .as_ref()
                    .map_or_else(String::new, |mask| format!("  [mask: {}]", mask.name()));
                let _ = writeln!(
                    out,
                    "  {:width$}  ← {}{mask}",
                    column.column,
                    sources(column)
                );
            }
        }
    }

    out
}

/// Renders the uses of a column as a table.
pub(crate) fn impact(hits: &[ImpactHit]) -> String {
    let row = |hit: &ImpactHit| {
        let effect = match (&hit.output, hit.influence) {
            (Some(output), influence) => {
                let contract = hit
                    .contract
                    .as_ref()
                    .map_or_else(String::new, |contract| format!("{contract}."));
                format!(
                    "writes {contract}{output}{}",
                    influence.map_or("", influence_suffix)
                )
            }
            (None, Some(_)) => "computes a value with it".to_owned(),
            (None, None) if hit.sink.is_some() => "writes rows that may depend on it".to_owned(),
            (None, None) => "names it, such as in a condition".to_owned(),
        };
        vec![
            hit.scenario.clone(),
            hit.stage.clone(),
            effect,
            format!("{}:{}", hit.path, hit.line),
        ]
    };

    let mut rows: Vec<Vec<String>> = hits.iter().map(row).collect();
    rows.dedup();
    table(&["scenario", "stage", "use", "where"], &[], &rows)
}

fn sources(column: &ColumnLineage) -> String {
    let mut parts: Vec<String> = column
        .from
        .iter()
        .map(|(from, influence)| {
            format!(
                "{}.{}{}",
                from.view,
                from.column,
                influence_suffix(*influence)
            )
        })
        .collect();
    match &column.certainty {
        LineageCertainty::Exact => {}
        LineageCertainty::Approximate => parts.push("(possibly only some of them)".to_owned()),
        LineageCertainty::Opaque(reason) => parts.push(format!("(unknown: {reason})")),
    }
    if parts.is_empty() {
        "a constant".to_owned()
    } else {
        parts.join(", ")
    }
}

fn influence_suffix(influence: Influence) -> &'static str {
    match influence {
        Influence::Identity => "",
        Influence::Transformation | Influence::Conditional => " (computed)",
        Influence::Aggregation => " (aggregated)",
        Influence::Count => " (counted)",
    }
}

/// Graphviz, with edges from source columns to sink columns.
pub(crate) fn to_dot(pipelines: &[Pipeline]) -> String {
    let mut out = String::from(
        "digraph lineage {\n  rankdir=LR;\n  node [shape=box, fontname=\"sans-serif\", fontsize=10];\n",
    );
    for (from, to) in edges(pipelines) {
        let _ = writeln!(
            out,
            "  {} -> {};",
            super::dot::quote(&from),
            super::dot::quote(&to)
        );
    }
    out.push_str("}\n");
    out
}

/// Mermaid, with edges from source columns to sink columns.
pub(crate) fn to_mermaid(pipelines: &[Pipeline]) -> String {
    let mut out = String::from("flowchart LR\n");
    let edges = edges(pipelines);
    let mut names: Vec<&String> = edges.iter().flat_map(|(from, to)| [from, to]).collect();
    names.sort();
    names.dedup();
    for (index, name) in names.iter().enumerate() {
        let _ = writeln!(out, "  c{index}[\"{}\"]", super::mermaid::escape(name));
    }
    for (from, to) in &edges {
        if let (Ok(from), Ok(to)) = (names.binary_search(&from), names.binary_search(&to)) {
            let _ = writeln!(out, "  c{from} --> c{to}");
        }
    }
    out
}

/// Pairs of a source column and a sink column.
fn edges(pipelines: &[Pipeline]) -> Vec<(String, String)> {
    let mut edges = Vec::new();
    for pipeline in pipelines {
        for sink in &pipeline.lineage {
            for target in &sink.columns {
                let to = format!("{}/{}.{}", pipeline.slug, sink.sink, target.column);
                edges.extend(target.from.iter().map(|(from, _)| {
                    (
                        format!("{}/{}.{}", pipeline.slug, from.view, from.column),
                        to.clone(),
                    )
                }));
            }
        }
    }
    edges
}
