//! The identity of the batch that a run processes.

use super::RunOptions;
use super::checkpoint::ResumePoint;
use super::context::RunContext;
use super::datasets::Datasets;
use super::evidence::batch_evidence;
use crate::error::EngineError;
use crate::status::{find_dataset_in, has_volatile_rows};
use runi_io::dataset::{DatasetState, Fingerprint, LoadRecord, RowIntegrity};
use runi_io::digests::{digest, directory_digest, is_version_digest};
use runi_io::rewrites::InputRewrites;
use runi_io::sink::BatchIdentity;
use runi_model::glob::partitioned_directory;
use runi_model::ir::{
    ContractBinding, CopyPolicy, Lookahead, NodeKind, Pipeline, PluginLimits, QueryNode, RowsNode,
    SinkNode, SourceNode, SourceOrigin, WriteMode, plugins_in,
};
use runi_model::record::{BatchRecord, FileRecord};
use serde::Serialize;
use serde_json::Value;
use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;

/// Whether a run needs the hash of the content of each input. Otherwise, its version is enough.
pub(super) fn hashes_inputs(
    pipeline: &Pipeline,
    options: &RunOptions,
    datasets: &Datasets,
) -> bool {
    let connectors = &options.connectors;
    let needs_hashes = |sink: &SinkNode| {
        let written = connectors.written(&sink.location);
        // A promotion compares the inputs with the outputs of the upstream loads.
        let is_promotable = written != sink.location && !datasets.upstream_loads().is_empty();
        // The receiver recognizes a retry by the digests of its inputs.
        let is_stateless = connectors
            .get(&written)
            .is_ok_and(|connector| connector.state().is_none());
        is_promotable || is_stateless
    };

    options.hashes_inputs
        || pipeline.compares_input_contents()
        || (options.recorded && pipeline.sinks.iter().any(needs_hashes))
}

/// See [`BatchIdentity::has_unhashed_inputs`].
pub(super) fn has_unhashed_inputs(inputs: &[FileRecord]) -> bool {
    inputs.iter().any(|input| is_version_digest(&input.digest))
}

/// Identifies the batch of a successful run from its `inputs`.
pub(crate) fn batch(
    pipeline: &Pipeline,
    context: &RunContext,
    inputs: &[FileRecord],
) -> Result<BatchIdentity, EngineError> {
    let upstream = context.datasets.upstream_loads();
    let mut identity = identity(pipeline, &context.root, upstream, inputs)?;

    // The same input is another batch if another checkpoint decides which of its rows are new.
    let revisions = context.start.as_ref().map(ResumePoint::revisions);
    if let (Some(identity), Some(revisions)) = (&mut identity, revisions)
        && !revisions.is_empty()
    {
        identity.inputs = hash(&(&identity.inputs, &revisions));
        identity.contents = hash(&(&identity.contents, &revisions));
    }

    let mut digests: Vec<&String> = inputs.iter().map(|input| &input.digest).collect();
    digests.sort_unstable();

    let versions = context
        .input_versions
        .get()
        .filter(|_| context.start.is_none());
    let versioned_inputs = versions.map(|versions| hash(&(versions, variables(pipeline))));

    let is_snapshot =
        identity.is_some() && pipeline.interval.is_none() && !pipeline.has_checkpoints();
    let states_of = |source: &str| context.datasets.source_states(source);
    let evidence =
        is_snapshot.then(|| batch_evidence(pipeline, inputs, states_of, context.is_distributed));

    let input_origins = if is_snapshot && pipeline.compares_input_contents() {
        input_origins(pipeline, context, inputs)?
    } else {
        None
    };

    Ok(BatchIdentity {
        identity,
        evidence,
        input_origins,
        has_unhashed_inputs: has_unhashed_inputs(inputs),
        versioned_inputs: versioned_inputs.map(|digest| Fingerprint::of([digest])),
        has_rebuilt_inputs: has_rebuilt_inputs(pipeline, &context.datasets),
        input_bytes: (!digests.is_empty()).then(|| Fingerprint::of(digests)),
        ..unknown_batch(pipeline, context)
    })
}

/// See [`BatchIdentity::input_origins`].
fn input_origins(
    pipeline: &Pipeline,
    context: &RunContext,
    inputs: &[FileRecord],
) -> Result<Option<Fingerprint>, EngineError> {
    let upstream = context.datasets.upstream_loads();
    let origins: HashMap<Fingerprint, Fingerprint> = upstream
        .iter()
        .map(|load| (load.output, load.origin))
        .collect();

    let mut datasets = Vec::new();
    let mut others = Vec::new();
    for (node, source) in pipeline.sources() {
        let files: Vec<&FileRecord> = inputs.iter().filter(|it| it.name == node.name).collect();
        if let Some(origin) = dataset_origin(pipeline, context, &node.name, source, &files) {
            datasets.push((&source.location.path, origin));
            continue;
        }

        // The files of intervals can look like the partitions of one output, as in `day=${start}/a.csv`.
        for file in files {
            let origin = origins.get(&Fingerprint::of([&file.digest]));
            match origin.filter(|_| partitioned_directory(&file.path).is_some()) {
                Some(origin) => datasets.push((&file.path, *origin)),
                None => others.push(file.clone()),
            }
        }
    }
    if datasets.is_empty() {
        return Ok(None);
    }
    datasets.sort_unstable();

    let contents = input_contents(pipeline, &others, &InputRewrites::load(&context.root)?);
    let (others, _) = content_origins(&contents, upstream);
    let digest = hash(&(datasets, others, variables(pipeline)));
    Ok(Some(Fingerprint::of([digest])))
}

/// The [`DatasetState::origin`] of the table or the partitioned directory from which the source
/// `name` has read its `files`, if that origin certainly describes them.
fn dataset_origin(
    pipeline: &Pipeline,
    context: &RunContext,
    name: &str,
    source: &SourceNode,
    files: &[&FileRecord],
) -> Option<Fingerprint> {
    let states = context.datasets.source_states(name);
    if source.previous || states.is_empty() {
        return None;
    }

    let location = if source.location.format.is_versioned() {
        source.location.clone()
    } else {
        let directory = format!("{}/", common_partitioned_directory(files)?);
        source.location.with_template(Some(&directory))
    };

    // The states were read before the rows, and do not show the changes of other tools.
    let stored = find_dataset_in(&location, &context.connectors, &context.root).ok()??;
    let state = stored.state?;
    let is_unchanged = stored.integrity == RowIntegrity::Intact
        && states
            .iter()
            .any(|before| before.id == state.id && before.origin() == state.origin());

    // The clock may select other files of the same dataset in each run.
    let rows = files.iter().map(|file| file.rows).sum();
    let has_fixed_scope = state.row_count == Some(rows) || !has_volatile_rows(pipeline);

    (is_unchanged && has_fixed_scope).then(|| state.origin())
}

/// The directory of which all `files` are partitions.
fn common_partitioned_directory<'a>(files: &[&'a FileRecord]) -> Option<&'a str> {
    let mut directories = files.iter().map(|file| partitioned_directory(&file.path));
    let first = directories.next()?;
    first.filter(|_| directories.all(|other| other == first))
}

/// See [`BatchIdentity::has_rebuilt_inputs`]. A rebuilt dataset has had a single commit.
fn has_rebuilt_inputs(pipeline: &Pipeline, datasets: &Datasets) -> bool {
    let states: Vec<&DatasetState> = pipeline
        .sources()
        .filter(|(_, source)| !source.previous)
        .flat_map(|(node, _)| datasets.source_states(&node.name))
        .collect();
    let mut writers = states.iter().flat_map(|state| state.writers.values());

    states.iter().any(|state| state.revision == 1)
        && writers.all(|writer| writer.checkpoint.is_none())
}

/// The variables that are part of a batch. A plugin is part of the scenario instead: if it changes,
/// the same inputs must not add their rows again.
pub(super) fn variables(pipeline: &Pipeline) -> impl Serialize {
    let variables = pipeline.variables.iter();
    variables
        .filter(|(_, binding)| binding.function().is_none())
        .collect::<Vec<_>>()
}

/// Digests the scenario and its inputs. Returns `None` if a connector does not report what it read.
///
/// An input that is the output of one of the `upstream` loads is identified by the
/// [origin](LoadRecord::origin) of that load rather than by its bytes.
pub(crate) fn identity(
    pipeline: &Pipeline,
    root: &Path,
    upstream: &[LoadRecord],
    inputs: &[FileRecord],
) -> Result<Option<BatchRecord>, EngineError> {
    let mut sources = pipeline
        .sources()
        .filter(|(_, source)| !source.previous && !source.only_new);
    if !sources.all(|(node, _)| inputs.iter().any(|input| input.name == node.name)) {
        return Ok(None);
    }

    // The name of a source is part of the scenario: the same rows under another name are not new.
    let contents = input_contents(pipeline, inputs, &InputRewrites::load(root)?);
    let (origins, upstream_scenarios) = content_origins(&contents, upstream);

    let variables = variables(pipeline);
    let batch = BatchRecord {
        inputs: hash(&(origins, &variables)),
        contents: hash(&(contents, &variables)),
        scenario: hash(&(scenario_digest(pipeline), upstream_scenarios)),
    };
    Ok(Some(if has_volatile_rows(pipeline) {
        batch.into_volatile()
    } else {
        batch
    }))
}

/// Replaces the bytes that one of the `upstream` loads has written with its origin. Also returns the
/// [`LoadRecord::scenario`] of these loads.
fn content_origins<'a>(
    contents: &[(&'a str, Fingerprint)],
    upstream: &[LoadRecord],
) -> (Vec<(&'a str, Fingerprint)>, Vec<Fingerprint>) {
    let mut writers: HashMap<Fingerprint, Option<&LoadRecord>> =
        contents.iter().map(|(_, bytes)| (*bytes, None)).collect();
    for load in upstream {
        if let Some(writer) = writers.get_mut(&load.output) {
            *writer = Some(load);
        }
    }

    let mut origins = Vec::new();
    let mut scenarios = Vec::new();
    for (path, bytes) in contents {
        let writer = writers.get(bytes).copied().flatten();
        origins.push((*path, writer.map_or(*bytes, |load| load.origin)));
        scenarios.extend(writer.and_then(|load| load.scenario));
    }
    (origins, scenarios)
}

/// The sorted paths of the inputs, each with the [`LoadRecord::output`] of a sink that has written
/// it. The partitions of a directory are one input, and an erasure does not count as a change.
fn input_contents<'a>(
    pipeline: &Pipeline,
    inputs: &'a [FileRecord],
    rewrites: &InputRewrites,
) -> Vec<(&'a str, Fingerprint)> {
    let mut contents = Vec::new();
    let mut directories: BTreeMap<&str, Vec<(&str, &str)>> = BTreeMap::new();
    for input in inputs {
        let path = input_path(pipeline, input);
        let digest = rewrites.history(&input.digest).last();
        let digest = digest.unwrap_or(&input.digest);

        match partitioned_directory(path) {
            Some(directory) => directories
                .entry(directory)
                .or_default()
                .push((path, digest)),
            None => contents.push((path, Fingerprint::of([digest]))),
        }
    }

    for (directory, files) in directories {
        let digest = directory_digest(directory, files.into_iter());
        contents.push((directory, Fingerprint::of([digest])));
    }
    contents.sort_unstable();
    contents
}

/// A batch without digests, which is never mistaken for another.
pub(crate) fn unknown_batch(pipeline: &Pipeline, context: &RunContext) -> BatchIdentity {
    BatchIdentity {
        is_forced: context.is_forced,
        rewrites: context.rewrites,
        reads_itself: pipeline.reads_previous(),
        ..BatchIdentity::default()
    }
}

/// The rows of a replay, or the quarantine of a run that has stopped early.
pub(crate) fn ad_hoc_batch() -> BatchIdentity {
    BatchIdentity {
        is_ad_hoc: true,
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
/// moving a scenario within its file does not change it. So are the metadata of contracts, the
/// order of key columns, and the results of analyses that do not affect the rows.
///
/// Datasets store this digest, and treat any change as an edit of the scenario. A test pins it.
pub fn scenario_digest(pipeline: &Pipeline) -> String {
    let mut contracts: Vec<Option<String>> = Vec::new();
    let mut take = |binding: &mut Option<Arc<ContractBinding>>| {
        contracts.push(binding.take().map(|binding| {
            let mut contract = binding.contract.without_metadata();
            for key in &mut contract.keys {
                key.columns.sort();
            }
            contract.hash()
        }));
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
            NodeKind::Source(source) => {
                source.has_inferred_contract = false;
                source.copies = CopyPolicy::default();
                source.disables_pushdown = false;
                source.is_confined_to_interval = false;
                source.time_columns.clear();
                source.lookahead = Lookahead::None;
                take(&mut source.contract);
            }
            // Variables are hashed with the inputs: the same files on another day are another
            // batch.
            NodeKind::Rows(rows) if rows.uses.is_none() => rows
                .bindings
                .retain(|(_, binding)| binding.function().is_some()),
            NodeKind::Query(query) if query.uses.is_none() => query
                .bindings
                .retain(|(_, binding)| binding.function().is_some()),
            NodeKind::Rows(RowsNode { uses, .. }) | NodeKind::Query(QueryNode { uses, .. }) => {
                // The step is expanded, so its version adds nothing.
                if let Some(step) = uses {
                    step.truncate(step.find('@').unwrap_or(step.len()));
                }
            }
        }
    }

    for sink in &mut sinks {
        sink.origin = SourceOrigin::default();
        sink.inherits_metadata = false;
        sink.deletion_vectors = false;
        sink.time_travel = None;
        sink.path_template = None;
        (sink.allow_empty, sink.allow_overlap, sink.allow_late) = (false, false, false);
        sink.allow_new_writer = false;
        sink.duplicates_from = None;
        sink.filter_fields.clear();
        sink.upstream_masks.clear();
        sort_key(sink);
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

/// Sorts the key columns of a sink by name, along with their counterparts in its retractions.
pub(super) fn sort_key(sink: &mut SinkNode) {
    let (WriteMode::Replace { by, .. } | WriteMode::History { by, .. }) = &mut sink.mode else {
        return;
    };

    for input in &mut sink.retractions {
        let mut pairs: Vec<(&String, String)> = by.iter().zip(input.columns.clone()).collect();
        pairs.sort();
        for (column, (_, name)) in input.columns.iter_mut().zip(pairs) {
            *column = name;
        }
    }
    by.sort();
}

/// Digests the [`canonical`] JSON of a value.
pub(super) fn hash(value: &impl Serialize) -> String {
    // Writing these values to memory cannot fail.
    let json = canonical(serde_json::to_value(value).unwrap_or_default());
    digest(blake3::hash(json.to_string().as_bytes()))
}

/// Sorts the fields of objects, and omits those that are null, false or an empty collection. So
/// reordering the fields of the IR, or adding one with such a default, changes no stored digest.
fn canonical(value: Value) -> Value {
    let is_default = |value: &Value| match value {
        Value::Null | Value::Bool(false) => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        // An empty string or a zero is a value, and must differ from a null.
        Value::Bool(true) | Value::Number(_) | Value::String(_) => false,
    };

    match value {
        Value::Array(items) => Value::Array(items.into_iter().map(canonical).collect()),
        Value::Object(fields) => {
            let sorted: BTreeMap<String, Value> = fields
                .into_iter()
                .filter(|(_, value)| !is_default(value))
                .map(|(name, value)| (name, canonical(value)))
                .collect();
            Value::Object(sorted.into_iter().collect())
        }
        scalar => scalar,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_digest_ignores_the_order_of_fields_and_those_with_defaults() {
        let extended = json!([{ "b": 1, "a": "x", "c": null, "d": false, "e": [], "f": {} }]);

        assert_eq!(hash(&extended), hash(&json!([{ "a": "x", "b": 1 }])));
        assert_ne!(hash(&json!({ "a": "" })), hash(&json!({ "a": null })));
        assert_ne!(hash(&json!([null, 1])), hash(&json!([1])));
    }
}
