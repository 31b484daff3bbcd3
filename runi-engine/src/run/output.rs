//! The results of one piece of work.

use crate::quarantine::QuarantineBuilder;
use arrow::array::RecordBatch;

/// Collected while a piece passes through its tree, and sent afterwards.
pub(crate) struct PieceOutput {
    /// One list for each data sink.
    pub(crate) sinks: Vec<Vec<RecordBatch>>,
    /// One list for each node. Empty for nodes that no `select` reads.
    pub(crate) feeds: Vec<Vec<RecordBatch>>,
    pub(crate) quarantine: QuarantineBuilder,
}
