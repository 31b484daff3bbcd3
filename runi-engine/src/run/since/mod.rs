//! Incremental sources (`since=`): what their checkpoints hold, and which rows are new. See ADR
//! 0104 for the design.
//!
//! With `since=COLUMN`, a checkpoint has a low-water mark, and the fingerprints of the delivered
//! rows at or above it, or without a value. A run reads these rows again, and drops those that it
//! knows.
//!
//! ```text
//! source     compares a source with its checkpoint, before and after its rows are read
//! filter     the stage that drops old rows
//! cursor     classifies the rows of `since=COLUMN`, using the modules below
//! position   cursor values as numbers
//! hasher     hashes of rows
//! compare    finds rows in a stored window
//! window     the rows to remember, in bounded memory
//! sample     a sample of the older rows
//! mark       how far the mark may advance
//! upstream   what Runi itself has written below the mark
//! ```

mod compare;
mod cursor;
mod filter;
mod hasher;
mod mark;
mod position;
mod sample;
mod source;
mod upstream;
mod window;

pub(crate) use filter::{NewRowFilter, OldRecords};
pub(super) use hasher::hash_columns;
pub(super) use position::{NULL, Position, position_scale, positions};
pub(super) use source::{IncrementalSource, OTHER_PARTS, SourceCheckpoint, SourceSettings};

use arrow::array::BooleanBufferBuilder;
use arrow::buffer::BooleanBuffer;
use runi_io::source::{ReadFiles, add_files};
use runi_model::ir::{Pipeline, RowRoute, SinkNode, WriteMode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What one or more runs have read.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct ReadInputs {
    /// The files of all sources with `since=last`. A checkpoint stores them after its JSON document.
    #[serde(default, skip_serializing)]
    pub(super) files: Arc<ReadFiles>,
    /// By view name.
    pub(super) sources: BTreeMap<String, SourceCheckpoint>,
}

impl ReadInputs {
    /// Adds what a later run has read.
    pub(super) fn extend(&mut self, later: Self) {
        let added = Arc::unwrap_or_clone(later.files);
        add_files(Arc::make_mut(&mut self.files), added);
        self.sources.extend(later.sources);
    }
}

/// What the data sinks of a scenario do with a row that they get again.
#[derive(Debug, Clone, Copy)]
pub(super) struct SinkKinds {
    /// Whether a sink would then have it twice.
    pub(super) appends: bool,
    /// Whether a sink replaces the earlier version of the row.
    pub(super) upserts: bool,
    /// Whether each sink keeps one row, or one history, for each key of its contract.
    pub(super) only_merges: bool,
    /// Whether each sink has `delete=`.
    pub(super) applies_deletes: bool,
}

impl SinkKinds {
    pub(super) fn of(pipeline: &Pipeline) -> Self {
        // Such a scenario may add each row to a total.
        let accumulates = pipeline.reads_previous();
        let modes = || {
            let sinks = pipeline.sinks.iter();
            sinks
                .filter(|sink| sink.route != RowRoute::Invalid)
                .map(|sink| &sink.mode)
        };

        // `mode=replace` would swap a whole group of rows for those that have changed.
        let is_merge = |sink: &SinkNode| {
            let contract = sink.contract.as_ref().map(|binding| &binding.contract);
            let is_key = |key: &[String]| key.iter().all(|it| sink.mode.key().contains(it));
            matches!(sink.mode, WriteMode::History { .. })
                || contract.is_some_and(|contract| contract.unique_columns().any(is_key))
        };
        let mut data_sinks = pipeline
            .sinks
            .iter()
            .filter(|it| it.route != RowRoute::Invalid);

        Self {
            only_merges: !accumulates && data_sinks.all(is_merge),
            applies_deletes: modes().all(|mode| mode.requested_delete().is_some()),
            appends: accumulates || modes().any(|mode| *mode == WriteMode::Append),
            upserts: !accumulates && modes().any(|mode| *mode != WriteMode::Append),
        }
    }
}

/// Which known rows of a source a run delivers again, because it cannot tell which rows are new.
/// Only scenarios that append nothing do this.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Redelivery {
    /// The rows at or above the low-water mark.
    Window,
    /// All rows.
    All,
}

/// Replaces each set bit of `selected` with the next of the `values`.
fn scatter(selected: &BooleanBuffer, values: impl Iterator<Item = bool>) -> BooleanBuffer {
    let mut bits = BooleanBufferBuilder::new(selected.len());
    bits.append_n(selected.len(), false);
    for (row, value) in selected.set_indices().zip(values) {
        bits.set_bit(row, value);
    }
    bits.finish()
}
