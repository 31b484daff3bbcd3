//! Renders graphs for Graphviz.

use super::graph::{PipelineDiagram, VertexShape};
use std::fmt::Write;

/// One `digraph` with a cluster per graph.
pub(crate) fn render(graphs: &[PipelineDiagram]) -> String {
    let mut out = String::from(
        "digraph runi {\n  rankdir=LR;\n  node [fontname=\"sans-serif\", fontsize=11];\n",
    );

    for (index, graph) in graphs.iter().enumerate() {
        let _ = writeln!(
            out,
            "  subgraph cluster_{index} {{\n    label={};",
            quote(&graph.title)
        );
        for vertex in &graph.vertices {
            let shape = match vertex.shape {
                VertexShape::Data => "cylinder",
                VertexShape::Rows => "box",
                VertexShape::Query => "hexagon",
                VertexShape::Quarantine => "note",
            };
            let _ = writeln!(
                out,
                "    {} [shape={shape}, label={}];",
                quote(&vertex.id),
                quote(&vertex.label.join("\n"))
            );
        }
        out.push_str("  }\n");

        for edge in &graph.edges {
            let label = if edge.label.is_empty() {
                String::new()
            } else {
                format!(" [label={}]", quote(&edge.label))
            };
            let _ = writeln!(
                out,
                "  {} -> {}{label};",
                quote(&edge.from),
                quote(&edge.to)
            );
        }
    }

    out.push_str("}\n");
    out
}

/// A DOT string: quotes and backslashes escaped, newlines as `\n`.
pub(crate) fn quote(text: &str) -> String {
    format!(
        "\"{}\"",
        text.replace('\\', "\\\\")
            .replace('"', "\\\"")
            .replace('\n', "\\n")
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn quotes_are_escaped() {
        assert_eq!(super::quote("a\"]; b\\\nc"), "\"a\\\"]; b\\\\\\nc\"");
    }
}
