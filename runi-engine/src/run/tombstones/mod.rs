//! Makes an upsert with `order=`, and a history, independent of the order in which changes arrive.
//!
//! A table orders a late change among the rows that it has. But a delete leaves no row, and neither
//! does a version that equals the one before it. So the state of the dataset remembers them, and
//! this module corrects the rows on their way to the connector. See ADR 0107 for the design.
//!
//! ```text
//! set      what is remembered, its retention and its encoding
//! writer   corrects the rows of a load, and commits the new tombstones with them
//! markers  rows that tell a history table about a time, instead of adding a version
//! ```

mod markers;
mod set;
mod writer;

use super::context::RunContext;
use crate::error::EngineError;
use arrow::datatypes::SchemaRef;
use markers::{HistoryWriter, end_open_versions};
use runi_io::dataset::{Resolution, StoredTombstones};
use runi_io::sink::SinkWriter;
use runi_model::ir::{SinkNode, WriteMode};
use std::sync::{Arc, Mutex};
use writer::TombstoneWriter;

/// The tombstones that the next load of a sink builds on. The batches of a stream share them, so
/// that they need not read the state again.
pub(super) type SharedTombstones = Arc<Mutex<Option<StoredTombstones>>>;

/// Wraps the writer of `sink`, whose rows have `schema`, if the order of its changes matters.
///
/// # Errors
/// If a CDC snapshot cannot read the versions that it has to end.
pub(super) fn wrap(
    sink: &SinkNode,
    schema: &SchemaRef,
    context: &RunContext,
    mut output: Box<dyn SinkWriter>,
) -> Result<Box<dyn SinkWriter>, EngineError> {
    if let Some(shared) = context.datasets.tombstones(sink) {
        output = Box::new(TombstoneWriter::new(sink, context, shared, output));
    }

    let mode = context.connectors.written_mode(&sink.location, &sink.mode);
    if !matches!(mode, WriteMode::History { .. }) {
        return Ok(output);
    }

    let stream = context.stream.as_ref();
    if let Some(time) = stream.and_then(|stream| stream.snapshot_time)
        && context.resolution != Resolution::FullRefresh
    {
        end_open_versions(sink, schema, time, context, &mut *output)?;
    }
    Ok(Box::new(HistoryWriter(output)))
}
