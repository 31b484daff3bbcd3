//! The identity of the batch that a run processes.

use super::checkpoint::ResumePoint;
use super::context::RunContext;
use crate::error::EngineError;
use crate::status::has_volatile_sql;
use runi_io::digests::digest;
use runi_io::digests::directory_digest;
use runi_io::rewrites::InputRewrites;
use runi_io::run_log::LastOutputs;
use runi_io::sink::BatchIdentity;
use runi_model::glob::parents;
use runi_model::ir::{ContractBinding, NodeKind, Pipeline, PluginLimits, SourceOrigin, plugins_in};
use runi_model::record::{BatchRecord, FileRecord};
use serde::Serialize;
use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;

/// Identifies the batch of a successful run from its `inputs`.
///
/// An input that another run wrote is identified by that run's inputs rather than by its bytes,
/// because a retry of that run may write the same rows in a different order. This does not
/// apply if that run is volatile, because its inputs then do not determine its rows.
pub(crate) fn batch(
    pipeline: &Pipeline,
    context: &RunContext,
    inputs: &[FileRecord],
) -> Result<BatchIdentity, EngineError> {
    let mut identity = identity(pipeline, &context.root, &context.last_outputs, inputs)?;

    // The same input is another batch if another checkpoint decides which of its rows are new.
    let revisions = context.start.as_ref().map(ResumePoint::revisions);
    if let (Some(identity), Some(revisions)) = (&mut identity, revisions)
        && !revisions.is_empty()
    {
        identity.inputs = hash(&(&identity.inputs, revisions));
    }

    Ok(BatchIdentity {
        identity,
        ..unknown_batch(pipeline, context)
    })
}

/// Digests the scenario and its inputs. Returns `None` if a connector does not report what it read.
pub(crate) fn identity(
    pipeline: &Pipeline,
    root: &Path,
    last: &LastOutputs,
    inputs: &[FileRecord],
) -> Result<Option<BatchRecord>, EngineError> {
    let mut sources = pipeline
        .sources()
        .filter(|(_, source)| !source.previous && !source.only_new);
    if !sources.all(|(node, _)| inputs.iter().any(|input| input.name == node.name)) {
        return Ok(None);
    }

    let mut written = last.update(root)?;
    let rewrites = InputRewrites::load(root)?;
    // An input that has only been changed by an erasure counts as unchanged.
    let original = |input: &FileRecord| {
        let is_written = |digest: &&String| {
            written
                .by_path
                .get(input_path(pipeline, input))
                .is_some_and(|(last, _)| last == *digest)
        };
        let digest = rewrites
            .history(&input.digest)
            .find(is_written)
            .or_else(|| rewrites.history(&input.digest).last());
        FileRecord {
            digest: digest.unwrap_or(&input.digest).clone(),
            ..input.clone()
        }
    };

    let inputs = &inputs.iter().map(original).collect::<Vec<_>>();
    add_partition_files(&mut written.by_path, inputs);

    let mut read = Vec::new();
    let mut scenarios = vec![scenario_digest(pipeline)];
    for input in inputs {
        let path = input_path(pipeline, input);
        let writer = written
            .by_path
            .get(path)
            .filter(|(digest, batch)| *digest == input.digest && !batch.is_volatile())
            .map(|(_, batch)| batch);
        // The name of the source is part of the scenario: the same rows under another name are not
        // new.
        read.push((path, writer.map_or(&input.digest, |batch| &batch.inputs)));
        scenarios.extend(writer.map(|batch| batch.scenario.clone()));
    }
    read.sort_unstable();

    // A plugin is part of the scenario. If it changes, the same inputs must not add their rows
    // again.
    let variables: Vec<_> = pipeline
        .variables
        .iter()
        .filter(|(_, binding)| binding.function().is_none())
        .collect();
    let batch = BatchRecord {
        inputs: hash(&(read, variables)),
        scenario: hash(&scenarios),
    };
    Ok(Some(if has_volatile_sql(pipeline) {
        batch.into_volatile()
    } else {
        batch
    }))
}

/// A batch without digests, which is never mistaken for another.
pub(crate) fn unknown_batch(pipeline: &Pipeline, context: &RunContext) -> BatchIdentity {
    BatchIdentity {
        is_forced: context.is_forced,
        reads_itself: pipeline.sources().any(|(_, source)| source.previous),
        ..BatchIdentity::default()
    }
}

/// The rows of a replay, or the quarantine of a run that has stopped early.
pub(crate) fn supplement() -> BatchIdentity {
    BatchIdentity {
        is_supplement: true,
        ..BatchIdentity::default()
    }
}

/// The path of an input without its table version, which changes even if the same rows are
/// rewritten.
pub(crate) fn input_path<'a>(pipeline: &Pipeline, input: &'a FileRecord) -> &'a str {
    let is_table = pipeline
        .sources()
        .any(|(node, source)| node.name == input.name && source.location.format.is_versioned());
    if is_table {
        input.path.rsplit_once('@').map_or("", |(path, _)| path)
    } else {
        &input.path
    }
}

/// A digest of everything that determines a scenario's output rows. Source spans are excluded, so
/// moving a scenario within its file does not change it.
pub fn scenario_digest(pipeline: &Pipeline) -> String {
    let mut contracts: Vec<Option<String>> = Vec::new();
    let mut take = |binding: &mut Option<Arc<ContractBinding>>| {
        contracts.push(binding.take().map(|binding| binding.hash.clone()))
    };

    let mut pipeline = pipeline.clone();
    for plugin in pipeline.plugins_mut().map(Arc::make_mut) {
        (plugin.limits, plugin.hosts) = (PluginLimits::default(), Vec::new());
    }

    let (mut nodes, mut sinks) = (pipeline.nodes, pipeline.sinks);
    for node in &mut nodes {
        node.origin = SourceOrigin::default();
        take(&mut node.contract);
        match &mut node.kind {
            NodeKind::Source(source) => take(&mut source.contract),
            // Variables are hashed with the inputs: the same files on another day are another
            // batch.
            NodeKind::Rows(rows) if rows.uses.is_none() => rows
                .bindings
                .retain(|(_, binding)| binding.function().is_some()),
            NodeKind::Query(query) if query.uses.is_none() => query
                .bindings
                .retain(|(_, binding)| binding.function().is_some()),
            NodeKind::Rows(_) | NodeKind::Query(_) => {}
        }
    }

    for sink in &mut sinks {
        sink.origin = SourceOrigin::default();
        sink.deletion_vectors = false;
        sink.time_travel = None;
        sink.path_template = None;
        (sink.allow_empty, sink.allow_overlap, sink.allow_late) = (false, false, false);
        sink.allow_new_writer = false;
        take(&mut sink.contract);
    }

    let checks: Vec<_> = pipeline
        .checks
        .iter()
        .map(|check| (check.input, &check.condition))
        .collect();
    // Checks and sinks can call plugins, too.
    contracts.extend(plugins_in(&pipeline.variables).map(|plugin| Some(plugin.digest.clone())));
    // The zone decides which rows `$start` and `$end` select.
    contracts.extend(pipeline.interval_zone.map(|zone| Some(zone.to_string())));
    hash(&(nodes, sinks, checks, contracts))
}

fn hash(value: &impl Serialize) -> String {
    // Writing these values to memory cannot fail.
    digest(blake3::hash(&serde_json::to_vec(value).unwrap_or_default()))
}

/// Adds an entry for each file of a partition to `written`, which has the digest and the batch of
/// outputs by their paths. The run log only has one digest for a directory, so this needs all of
/// its files among the `inputs`.
pub(crate) fn add_partition_files(
    written: &mut HashMap<String, (String, BatchRecord)>,
    inputs: &[FileRecord],
) {
    let mut by_directory: BTreeMap<&str, Vec<&FileRecord>> = BTreeMap::new();
    for input in inputs {
        if let Some(directory) = parents(&input.path).rfind(|parent| written.contains_key(*parent))
        {
            by_directory.entry(directory).or_default().push(input);
        }
    }

    for (directory, files) in by_directory {
        let found = directory_digest(
            directory,
            files
                .iter()
                .map(|file| (file.path.as_str(), file.digest.as_str())),
        );
        if let Some((_, batch)) = written
            .get(directory)
            .filter(|(digest, _)| *digest == found)
            .cloned()
        {
            written.extend(
                files
                    .into_iter()
                    .map(|file| (file.path.clone(), (file.digest.clone(), batch.clone()))),
            );
        }
    }
}
