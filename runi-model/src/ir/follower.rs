//! Streams whose source is a PostgreSQL table. Their sinks follow its changes.

use super::{NodeKind, Pipeline, PipelineNode, SourceNode};

/// The field of such a source that is true for a row which the table does not have any more.
pub const DELETED_FIELD: &str = "_deleted";

impl Pipeline {
    /// The source whose changes it reads.
    #[must_use]
    pub fn followed_table(&self) -> Option<(&PipelineNode, &SourceNode)> {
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
