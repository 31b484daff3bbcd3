//! Renders graphs for Mermaid, which GitHub supports in Markdown.

use super::graph::{PipelineDiagram, VertexShape};
use std::collections::BTreeMap;
use std::fmt::Write;

/// One flowchart with a subgraph per graph.
pub(crate) fn render(graphs: &[PipelineDiagram]) -> String {
    let mut out = String::from("flowchart LR\n");
    let mut ids: BTreeMap<&str, String> = BTreeMap::new();
    for graph in graphs {
        for vertex in &graph.vertices {
            let id = format!("n{}", ids.len());
            ids.insert(&vertex.id, id);
        }
    }

    for (index, graph) in graphs.iter().enumerate() {
        let _ = writeln!(out, "  subgraph s{index} [\"{}\"]", escape(&graph.title));
        for vertex in &graph.vertices {
            let label = vertex
                .label
                .iter()
                .map(|line| escape(line))
                .collect::<Vec<_>>()
                .join("<br/>");
            let (open, close) = match vertex.shape {
                VertexShape::Data => ("[(\"", "\")]"),
                VertexShape::Rows => ("[\"", "\"]"),
                VertexShape::Query => ("{{\"", "\"}}"),
                VertexShape::Quarantine => (">\"", "\"]"),
            };
            let id = ids.get(vertex.id.as_str()).map_or("", String::as_str);
            let _ = writeln!(out, "    {id}{open}{label}{close}");
        }
        out.push_str("  end\n");

        for edge in &graph.edges {
            let (Some(from), Some(to)) = (ids.get(edge.from.as_str()), ids.get(edge.to.as_str()))
            else {
                continue;
            };
            let arrow = if edge.label.is_empty() {
                "-->".to_owned()
            } else {
                format!("-- \"{}\" -->", escape(&edge.label))
            };
            let _ = writeln!(out, "  {from} {arrow} {to}");
        }
    }

    out
}

/// Replaces characters that would end a label with Mermaid's entity codes.
pub(crate) fn escape(text: &str) -> String {
    text.replace('&', "#amp;")
        .replace('"', "#quot;")
        .replace('<', "#lt;")
        .replace('>', "#gt;")
        .replace('\n', " ")
}
