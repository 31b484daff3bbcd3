//! Traces the key of a sink back to its sources, to tell whether an edit has changed it.

use super::identity::sort_key;
use runi_io::dataset::Fingerprint;
use runi_model::ir::{NodeKind, Pipeline, PipelineNode, RowAction, RowRoute, SinkNode, SourceNode};

/// See [`DatasetSpec::key_origin`](runi_io::dataset::DatasetSpec::key_origin). A key that is
/// computed, or that cannot be traced, has no origin.
pub(super) fn key_origin(pipeline: &Pipeline, sink: &SinkNode) -> Option<Fingerprint> {
    if sink.mode.key().is_empty() {
        return None;
    }

    let mut sink = sink.clone();
    sort_key(&mut sink);
    let key = sink.mode.key();

    let mut parts: Vec<&String> = Vec::new();
    for input in &sink.retractions {
        let node = pipeline.nodes.iter().find(|node| node.name == input.node)?;
        let columns = input.columns.get(..key.len())?;
        parts.push(&source_of(pipeline, node, columns)?.location.path);
        parts.extend(columns);
    }

    if sink.retractions.is_empty() {
        let source = source_of(pipeline, pipeline.nodes.get(sink.input.index())?, key)?;

        // If the source has the key too, the compiler adds retractions wherever rows can be lost.
        let keys = &source.contract.as_ref()?.contract.keys;
        let has_key = keys.iter().any(|own| {
            own.columns.len() == key.len() && key.iter().all(|name| own.columns.contains(name))
        });
        if sink.route != RowRoute::All || !has_key {
            return None;
        }
        parts.push(&source.location.path);
        parts.extend(key);
    }

    Some(Fingerprint::of(parts))
}

/// The source whose rows reach `node` unfiltered, and with the same values in `columns`.
fn source_of<'a>(
    pipeline: &'a Pipeline,
    node: &'a PipelineNode,
    columns: &[String],
) -> Option<&'a SourceNode> {
    let preserves_keys = |action: &RowAction| match action {
        RowAction::Assign(values) => values.iter().all(|(name, _)| !columns.contains(name)),
        RowAction::Rename(names) => names.iter().all(|(_, name)| !columns.contains(name)),
        RowAction::DropColumns(_) | RowAction::KeepColumns(_) => true,
        RowAction::DropWhere(_) | RowAction::KeepWhere(_) => false,
    };

    match &node.kind {
        NodeKind::Source(source) => Some(source),
        NodeKind::Rows(rows) if rows.actions.iter().all(preserves_keys) => {
            source_of(pipeline, pipeline.nodes.get(rows.input.index())?, columns)
        }
        NodeKind::Rows(_) | NodeKind::Query(_) => None,
    }
}
