//! Opens the sources of a run.

use super::RunOptions;
use super::checkpoint::ResumePoint;
use super::context::RunContext;
use crate::error::EngineError;
use crate::status::loaded_partitions;
use runi_io::StorageError;
use runi_io::dataset::Resolution;
use runi_io::source::{OpenSource, ReadOptions, SourceDemand, SourceSpec};
use runi_model::ir::{NodeId, Pipeline, SourceNode};
use std::collections::BTreeMap;

/// The number of retries when concurrent DDL invalidates a snapshot.
const SNAPSHOT_RETRIES: usize = 5;

/// Opens all sources of a pipeline.
///
/// # Errors
///
/// If a source cannot be opened, or its contract does not allow the drift.
pub(super) fn open_sources(
    pipeline: &Pipeline,
    options: &RunOptions,
    context: &RunContext,
    read: &ReadOptions,
    demands: &BTreeMap<NodeId, SourceDemand>,
) -> Result<BTreeMap<NodeId, OpenSource>, EngineError> {
    let streamed: BTreeMap<NodeId, OpenSource> = pipeline
        .sources()
        .filter_map(|(node, _)| Some((node.id, context.stream.as_ref()?.take_source(node.id)?)))
        .collect();

    // All sources are reopened, so that they still share one snapshot.
    let mut retries = 0;
    loop {
        match open_batch_sources(pipeline, options, context, read, demands, &streamed) {
            Err(EngineError::Storage(error))
                if error.is_stale_snapshot() && retries < SNAPSHOT_RETRIES =>
            {
                retries += 1
            }
            opened => return Ok(opened?.into_iter().chain(streamed).collect()),
        }
    }
}

/// Opens the sources that are not in `streamed`.
fn open_batch_sources(
    pipeline: &Pipeline,
    options: &RunOptions,
    context: &RunContext,
    read: &ReadOptions,
    demands: &BTreeMap<NodeId, SourceDemand>,
    streamed: &BTreeMap<NodeId, OpenSource>,
) -> Result<BTreeMap<NodeId, OpenSource>, EngineError> {
    let mut opened = BTreeMap::new();
    for (node, source) in pipeline.sources() {
        if streamed.contains_key(&node.id) {
            continue;
        }

        let contract = source.contract.as_ref().map(|binding| &binding.contract);
        let spec = SourceSpec {
            name: &node.name,
            location: &source.location,
            contract,
            root: &context.root,
            read_before: context.read_before(source),
            snapshot: None,
            pins: Some(&context.pins),
            demand: demands.get(&node.id),
            hashes_content: context.hashes_inputs,
            skips_dangling_links: source.skips_dangling_links(),
            is_previous_output: source.previous,
            key: None,
            interrupt: &context.interrupt,
        };
        // A full refresh deletes the previous output, so nothing may build on it.
        let is_refreshed = source.previous && context.resolution == Resolution::FullRefresh;
        if let Some(contract) = contract.filter(|_| is_refreshed) {
            opened.insert(node.id, OpenSource::empty(contract));
            continue;
        }

        let found = match (context.connectors.read(&spec, read), contract) {
            (Err(StorageError::NoInput { .. }), Some(contract)) if source.previous => {
                OpenSource::empty(contract)
            }
            // The files may have been moved away after they were read.
            (Err(StorageError::NoInput { .. }), Some(contract))
                if source.only_new
                    && !source.location.format.is_table()
                    && context
                        .start
                        .as_ref()
                        .is_some_and(ResumePoint::has_checkpoint) =>
            {
                OpenSource::empty(contract)
            }
            (Err(StorageError::NoInput { .. }), Some(contract))
                if reads_empty_partition(pipeline, source, options)
                    || context.datasets.can_load_empty()
                        && pipeline.external_interval_sources().any(|id| id == node.id) =>
            {
                OpenSource::empty(contract)
            }
            (found, _) => {
                let sinks = pipeline.sinks_read_by(node.id);
                let writers = sinks.map(|sink| sink.scenario.as_str());
                found.map_err(|error| error.with_writers(writers))?
            }
        };
        opened.insert(node.id, found);
    }
    Ok(opened)
}

/// Whether a source without files reads a partition for which its upstream interval had no rows.
fn reads_empty_partition(pipeline: &Pipeline, source: &SourceNode, options: &RunOptions) -> bool {
    let interval = pipeline.bound_interval();
    loaded_partitions(pipeline, interval.as_slice(), options).contains(&source.location.path)
}
