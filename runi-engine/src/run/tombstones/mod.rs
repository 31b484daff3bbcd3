//! Makes an upsert with `order=`, and a history, independent of the order in which changes arrive.
//!
//! A table orders a late change among the rows that it has. But a delete leaves no row, and neither
//! does a version that equals the one before it. So the state of the dataset remembers them, and
//! this module corrects the rows on their way to the connector. See ADR 0107 for the design.
//!
//! ```text
//! set          what is remembered, its retention and its encoding
//! writer       corrects the rows of a load, and commits the new tombstones with them
//! expired      checks the rows of a history that are older than what is remembered
//! restatement  checks that an edit or a corrected interval leaves a history consistent
//! table        reads the stored versions for these checks
//! markers      rows that tell a history table about a time, instead of adding a version
//! ```

mod expired;
mod markers;
mod restatement;
mod set;
mod table;
mod writer;

use super::context::RunContext;
use crate::error::EngineError;
use arrow::datatypes::SchemaRef;
use markers::{HistoryWriter, end_open_versions};
use runi_io::dataset::{Resolution, StoredTombstones};
use runi_io::sink::SinkWriter;
use runi_model::ir::{Pipeline, SinkNode, SourceNode, WriteMode};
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
    pipeline: &Pipeline,
    sink: &SinkNode,
    schema: &SchemaRef,
    context: &RunContext,
    mut output: Box<dyn SinkWriter>,
) -> Result<Box<dyn SinkWriter>, EngineError> {
    if let Some(shared) = context.datasets.tombstones(sink) {
        output = Box::new(TombstoneWriter::new(
            pipeline, sink, schema, context, shared, output,
        ));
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

/// Whether each source is read as a whole, or is a cursor over a table with one row for each key.
fn reads_current_versions(pipeline: &Pipeline) -> bool {
    let is_current = |source: &SourceNode| {
        let format = &source.location.format;
        let is_table = format.is_database() || format.is_versioned();
        let has_unique_key = source
            .contract
            .iter()
            .flat_map(|binding| &binding.contract.keys)
            .any(|key| key.primary && key.order.is_none());

        !source.only_new && (source.since.is_none() || is_table && has_unique_key)
    };

    pipeline.stream.is_none()
        && pipeline.interval.is_none()
        && pipeline.sources().all(|(_, source)| is_current(source))
}
