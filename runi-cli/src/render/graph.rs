//! Converts a pipeline to a graph, for Graphviz and Mermaid.

use runi_model::ir::{NodeId, NodeKind, Pipeline, RowRoute};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VertexShape {
    /// A source, or a sink except for the quarantine.
    Data,
    Rows,
    /// A `select`.
    Query,
    Quarantine,
}

#[derive(Debug)]
pub(crate) struct DiagramVertex {
    /// Unique in the graph.
    pub id: String,
    pub label: Vec<String>,
    pub shape: VertexShape,
}

#[derive(Debug)]
pub(crate) struct DiagramEdge {
    pub from: String,
    pub to: String,
    pub label: String,
}

#[derive(Debug)]
pub(crate) struct PipelineDiagram {
    pub title: String,
    pub vertices: Vec<DiagramVertex>,
    pub edges: Vec<DiagramEdge>,
}

impl PipelineDiagram {
    pub(crate) fn new(pipeline: &Pipeline) -> Self {
        let id = |name: &str| format!("{}/{name}", pipeline.slug);
        let node_id = |node: NodeId| id(pipeline.node_name(node));
        let mut graph = Self {
            title: pipeline.scenario.clone(),
            vertices: Vec::new(),
            edges: Vec::new(),
        };

        for node in &pipeline.nodes {
            let mut label = vec![node.name.clone()];
            let shape = match &node.kind {
                NodeKind::Source(source) => {
                    label.push(format!(
                        "{} {}",
                        source.location.format.name(),
                        source.location.path
                    ));
                    label.extend(
                        source
                            .contract
                            .iter()
                            .map(|binding| binding.contract.name.clone()),
                    );
                    VertexShape::Data
                }
                NodeKind::Rows(rows) => {
                    graph.edges.push(DiagramEdge {
                        from: node_id(rows.input),
                        to: id(&node.name),
                        label: String::new(),
                    });
                    label.extend(rows.uses.iter().filter(|uses| **uses != node.name).cloned());
                    VertexShape::Rows
                }
                NodeKind::Query(query) => {
                    graph
                        .edges
                        .extend(query.views.iter().map(|(_, view)| DiagramEdge {
                            from: node_id(*view),
                            to: id(&node.name),
                            label: String::new(),
                        }));
                    VertexShape::Query
                }
            };
            graph.vertices.push(DiagramVertex {
                id: id(&node.name),
                label,
                shape,
            });
        }

        for sink in &pipeline.sinks {
            let vertex = id(&format!("sink:{}", sink.name));
            let mut label = vec![
                sink.name.clone(),
                format!("{} {}", sink.location.format.name(), sink.location.path),
            ];
            label.extend(
                sink.contract
                    .iter()
                    .map(|binding| binding.contract.name.clone()),
            );
            let (shape, route) = match &sink.route {
                RowRoute::All => (VertexShape::Data, String::new()),
                RowRoute::When(sql) => (VertexShape::Data, format!("when {sql}")),
                RowRoute::Otherwise => (VertexShape::Data, "otherwise".to_owned()),
                RowRoute::Invalid => (VertexShape::Quarantine, "invalid".to_owned()),
            };

            if sink.route == RowRoute::Invalid {
                let sources = pipeline
                    .nodes
                    .iter()
                    .filter(|node| matches!(node.kind, NodeKind::Source(_)));
                graph.edges.extend(sources.map(|node| DiagramEdge {
                    from: id(&node.name),
                    to: vertex.clone(),
                    label: route.clone(),
                }));
            } else {
                graph.edges.push(DiagramEdge {
                    from: node_id(sink.input),
                    to: vertex.clone(),
                    label: route,
                });
            }
            graph.vertices.push(DiagramVertex {
                id: vertex,
                label,
                shape,
            });
        }

        graph
    }
}
