//! Tells batches apart if some of their inputs were not hashed.
//!
//! The identity of such a batch also changes when a file is touched or copied, or when an edit reads
//! other columns of a table. So a new identity does not show that an append has new rows to add.

use super::{Fingerprint, LoadRecord};
use serde::{Deserialize, Serialize};

/// What is known about the content of the inputs of a load, including those of its upstream loads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchEvidence {
    /// Covers the inputs that were not hashed, or `None` if there are none. If it stays the same,
    /// another identity means another batch.
    pub unhashed: Option<Fingerprint>,
    /// Covers what depends neither on the code nor on hashing: the variables, the paths, the
    /// digests of text files, and the sizes and row counts of other files.
    pub outline: Fingerprint,
    /// The outline that readers compare. Like [`LoadRecord::origin`], it survives new inputs that
    /// result in the same snapshot.
    pub origin_outline: Fingerprint,
    /// The digests of what was read from databases, and of the typed files that were hashed.
    pub digests: Measurement,
    /// The outputs of the loads that have an [`OutputMeasure`].
    pub outputs: Measurement,
    /// `None` if the outline already covers the content of the load's own inputs.
    pub output_measure: Option<OutputMeasure>,
}

/// The property of an output that is the same whenever its code and its inputs are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OutputMeasure {
    Bytes,
    RowCount,
}

/// A value that depends only on the content of some inputs, and on a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Measurement {
    /// Covers everything else that can affect the value, such as code.
    pub method: Fingerprint,
    pub value: Fingerprint,
}

impl Measurement {
    fn shows_change(self, other: Self) -> bool {
        self.method == other.method && self.value != other.value
    }
}

impl BatchEvidence {
    /// Completes the evidence of a batch with the digest and the row count of one of its sinks.
    pub(super) fn with_output(mut self, digest: Fingerprint, rows: u64) -> Self {
        let own = match self.output_measure {
            Some(OutputMeasure::Bytes) => digest,
            Some(OutputMeasure::RowCount) => Fingerprint::of([rows.to_be_bytes()]),
            None => return self,
        };

        let parts = [self.outputs.value, own];
        self.outputs.value = Fingerprint::of(parts.map(|part| part.to_bits().to_be_bytes()));
        self
    }

    /// The evidence of a load that follows `previous`. It must not tell readers that the batch has
    /// changed if the load `keeps_origin`.
    pub(super) fn after(mut self, previous: &Self, keeps_origin: bool) -> Self {
        if keeps_origin || self.outline == previous.outline {
            self.origin_outline = previous.origin_outline;
        }
        if keeps_origin {
            self.unhashed = previous.unhashed;
            if self.digests.method == previous.digests.method {
                self.digests = previous.digests;
            }
        }
        self
    }
}

impl LoadRecord {
    /// Whether both loads have rows and, whatever their identities say, may be the same batch.
    pub(super) fn may_be_same_batch(&self, other: &Self) -> bool {
        let Some((own, theirs)) = self.evidence.zip(other.evidence) else {
            return false;
        };

        let is_decided = own.unhashed == theirs.unhashed
            || own.outline != theirs.outline
            || own.digests.shows_change(theirs.digests)
            || own.outputs.shows_change(theirs.outputs);
        self.rows > 0 && other.rows > 0 && !is_decided
    }
}
