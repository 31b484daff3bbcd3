//! CDC streams: streams that apply the changes of a PostgreSQL table to their sinks.

use super::{NodeKind, Pipeline, PipelineNode, SourceNode};

/// The field of a CDC source that is true for deleted rows.
pub const DELETED_FIELD: &str = "_deleted";

/// The optional field of a CDC source with the commit time of a change, or the time of a snapshot.
/// With it, a batch has the changes of each transaction, instead of their sum.
pub const COMMIT_TIME_FIELD: &str = "_committed_at";

impl Pipeline {
    /// The source whose changes are captured, if this is a CDC stream.
    #[must_use]
    pub fn cdc_source(&self) -> Option<(&PipelineNode, &SourceNode)> {
        let name = &self.stream.as_ref()?.sources.first()?.name;
        let node = self.nodes.iter().find(|node| node.name == *name)?;
        match &node.kind {
            NodeKind::Source(source) if source.location.format.capabilities().has_change_feed => {
                Some((node, source))
            }
            _ => None,
        }
    }
}
