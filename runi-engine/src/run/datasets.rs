//! Describes each sink as a dataset, and compares sinks and sources with their stored state before a
//! run reads anything.

use super::RunOptions;
use super::checkpoint::describe_skipped_input;
use super::dropped_columns::dropped_columns_notice;
use super::identity::{hash, scenario_digest};
use super::key_origin::key_origin;
use super::stale_sources::reject_abandoned_sources;
use super::tombstones::SharedTombstones;
use crate::error::EngineError;
use crate::labels::{IncompleteColumn, StoredSources, load_source_states};
use crate::mask::MaskKeys;
use crate::quarantine::StageSchemes;
use crate::status::is_missing;
use runi_io::connector::{Connector, StateTarget, StoredState};
use runi_io::dataset::{
    DatasetLayout, DatasetOwner, DatasetSpec, DatasetState, DeletePolicy, Fingerprint,
    GeneratedKeys, LoadId, LoadRecord, Reconciled, Resolution, RowIntegrity, StateConflict,
    StateNotice, StepDatasets, StoredCheckpoint, StoredColumn, StoredDataset, ValidationRecord,
};
use runi_io::redaction::SourcePrivacy;
use runi_io::secret::SecretOrigin;
use runi_io::sink::BatchIdentity;
use runi_model::contract::Mask;
use runi_model::interval::Interval;
use runi_model::ir::{
    DataLocation, NodeKind, Pipeline, RowRoute, SinkColumn, SinkNode, WriteMode,
    is_interval_template,
};
use runi_model::record::{BatchRecord, RunRecord};
use runi_model::text::{plural, quoted};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

/// Identifies a scenario of a workspace in one environment.
pub(crate) fn writer_id(project: &str, pipeline: &Pipeline) -> String {
    [project, &pipeline.environment, &pipeline.slug].join("\0")
}

/// The workspace, the environment and the scenario in a [`writer_id`].
pub(crate) fn split_writer_id(id: &str) -> Option<[&str; 3]> {
    Vec::from_iter(id.split('\0')).try_into().ok()
}

/// The fingerprints of the code of a scenario.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CodeFingerprint {
    /// See [`DatasetSpec::code`].
    pub(crate) with_variables: Fingerprint,
    /// See [`DatasetSpec::definition`].
    definition: Fingerprint,
}

/// The path of a location on all nodes, which may know a server by different names.
pub(crate) fn path_without_server(location: &DataLocation) -> String {
    if location.format.connection().is_none() {
        return location.path.clone();
    }

    // The scheme and the server are the first three parts of `postgres://host/database/table`.
    location.path.splitn(4, '/').skip(3).collect()
}

/// Identifies everything besides the inputs that determines the rows of a scenario. It is the same
/// for all intervals, and survives a rename.
pub(crate) fn code_fingerprint(pipeline: &Pipeline) -> CodeFingerprint {
    let mut code = pipeline.clone();
    let sources = code
        .nodes
        .iter_mut()
        .filter_map(|node| match &mut node.kind {
            NodeKind::Source(source) => Some(&mut source.location),
            _ => None,
        });
    let sinks = code.sinks.iter_mut().map(|sink| &mut sink.location);
    for (index, location) in sources.chain(sinks).enumerate() {
        if let Some(unbound) = pipeline.unbound_locations.get(index) {
            location.clone_from(unbound);
        }
        location.path = path_without_server(location);
    }

    let is_bound_per_run =
        |name: &str| ["start", "end"].contains(&name) && pipeline.interval.is_some();
    let variables: Vec<_> = pipeline
        .variables
        .iter()
        .filter(|(name, binding)| binding.function().is_none() && !is_bound_per_run(name))
        .collect();

    let with_variables = Fingerprint::of([scenario_digest(&code), hash(&variables)]);
    if variables.is_empty() {
        return CodeFingerprint {
            with_variables,
            definition: with_variables,
        };
    }

    // A path may contain the value of a variable.
    for node in &mut code.nodes {
        if let NodeKind::Source(source) = &mut node.kind {
            source.location.path.clear();
        }
    }
    for sink in &mut code.sinks {
        sink.location.path.clear();
    }
    CodeFingerprint {
        with_variables,
        definition: Fingerprint::of([scenario_digest(&code)]),
    }
}

/// What a run of `pipeline` stores in the dataset of `sink`. It lacks the fingerprints of mask keys
/// and of upstream code, so that no secret and no other state is needed.
pub(crate) fn dataset_spec(
    pipeline: &Pipeline,
    sink: &SinkNode,
    options: &RunOptions,
) -> DatasetSpec {
    dataset_spec_with_code(pipeline, sink, code_fingerprint(pipeline), options)
}

/// As [`dataset_spec`], for a caller with many sinks: the [`code_fingerprint`] hashes all of them.
pub(crate) fn dataset_spec_with_code(
    pipeline: &Pipeline,
    sink: &SinkNode,
    code: CodeFingerprint,
    options: &RunOptions,
) -> DatasetSpec {
    let path = sink.dataset_location().path;
    let contract_key = sink
        .contract
        .as_ref()
        .and_then(|binding| binding.contract.keys.first());
    let mut other_sinks = pipeline.sinks.iter().filter(|it| it.name != sink.name);

    DatasetSpec {
        owner: DatasetOwner {
            name: sink.name.clone(),
            workspace: options.project.clone(),
            herd: pipeline.herd.clone(),
        },
        scenario: pipeline.slug.clone(),
        writer: writer_id(&options.project, pipeline),
        former_writer: None,
        retired_writers: Vec::new(),
        allows_new_writer: sink.allow_new_writer,
        accepts_gaps: options.stream.accepts_gaps,
        has_other_appends: other_sinks.any(appends_valid_rows),
        scenarios: options.scenarios.clone(),
        code: code.with_variables,
        definition: code.definition,
        upstream_code: BTreeSet::new(),
        steps: step_datasets(pipeline, &StoredSources::default()),
        step_of: (pipeline.stores_step() && sink.route != RowRoute::Invalid)
            .then(|| pipeline.written_slug().to_owned()),
        layout: layout(sink),
        generated_keys: generated_keys(pipeline, options),
        mode: options.connectors.written_mode(&sink.location, &sink.mode),
        is_quarantine: sink.route == RowRoute::Invalid,
        contract_key: contract_key
            .map(|key| key.columns.clone())
            .unwrap_or_default(),
        key_origin: key_origin(pipeline, sink),
        masked_labels: sink.masked_labels(),
        interval: pipeline.bound_interval(),
        zone: pipeline.interval_zone,
        is_per_interval: is_interval_template(&path),
        needs_checkpoint: needs_checkpoint(pipeline, sink),
        load: LoadId::random(),
        deletes: DeletePolicy {
            protects_intervals: pipeline.stores_step() && !sink.allow_empty,
            ..delete_policy(sink)
        },
        resolution: options.resolution,
        rewrites: None,
        is_erasure: false,
        started_at: chrono::Utc::now(),
    }
}

fn generated_keys(pipeline: &Pipeline, options: &RunOptions) -> GeneratedKeys {
    let is_generated =
        |reference: &str| options.secrets.get(reference) == Some(&SecretOrigin::Generated);

    GeneratedKeys {
        hashes: pipeline.mask_key.as_deref().is_some_and(is_generated),
        encryption: pipeline.encryption_key.as_deref().is_some_and(is_generated),
    }
}

/// See [`DatasetSpec::steps`].
fn step_datasets(pipeline: &Pipeline, sources: &StoredSources) -> Option<StepDatasets> {
    let mut steps = StepDatasets::default();
    for (node, source) in pipeline.sources() {
        let is_incremental = pipeline.interval.is_some() || source.reads_only_new();
        if source.is_materialized_step && is_incremental {
            let state = sources.states.get(&node.name)?.first()?;
            steps.add(state);
        }
    }
    Some(steps)
}

/// See [`DatasetSpec::needs_checkpoint`].
fn needs_checkpoint(pipeline: &Pipeline, sink: &SinkNode) -> bool {
    // Which rows are late depends on when they are read, and the oldest may have expired.
    let has_windows = pipeline.stream.iter().any(|stream| stream.window.is_some());

    sink.route != RowRoute::Invalid
        && pipeline.has_checkpoints()
        && (has_windows || reads_sink(pipeline, sink))
}

/// Whether a scenario has `sink` as a source with `type=previous`.
fn reads_sink(pipeline: &Pipeline, sink: &SinkNode) -> bool {
    pipeline
        .sources()
        .any(|(_, source)| source.previous && source.location.path == sink.location.path)
}

fn delete_policy(sink: &SinkNode) -> DeletePolicy {
    let is_single_file = !sink.location.format.is_table() && sink.partition.is_empty();
    if is_single_file || sink.route == RowRoute::Invalid {
        return DeletePolicy::UNRESTRICTED;
    }

    DeletePolicy {
        allows_empty: sink.allow_empty,
        allows_overlap: sink.allow_overlap,
        protects_intervals: false,
    }
}

fn layout(sink: &SinkNode) -> DatasetLayout {
    let column = |column: &SinkColumn| StoredColumn {
        name: column.name.clone(),
        former_names: sink
            .contract
            .iter()
            .flat_map(|binding| &binding.contract.renamed)
            .filter(|renamed| renamed.to == column.name)
            .map(|renamed| renamed.from.clone())
            .collect(),
        ty: column.ty.clone(),
        labels: sink.stored_labels(column).into_iter().collect(),
        mask: column.mask.clone(),
        mask_key: None,
        upstream_masks: sink
            .upstream_masks
            .get(&column.name)
            .and_then(|masked| masked.upstream),
        schemes: BTreeSet::new(),
        origins: BTreeSet::new(),
    };

    DatasetLayout {
        columns: sink.columns.iter().map(column).collect(),
        key: if has_key(sink) {
            sink.mode.key().to_vec()
        } else {
            Vec::new()
        },
        partition: sink.partition.clone(),
        format: Some(sink.location.record_format()),
        file_metadata: sink
            .metadata_columns()
            .filter(|_| !sink.location.format.is_table())
            .map(|column| column.name().to_owned())
            .collect(),
        hash_key: None,
        rehashed_at: None,
        replaced_origins: BTreeMap::new(),
    }
}

/// The layout of a sink, with the fingerprints of the keys with which it masks its columns.
pub(super) fn layout_with_keys(sink: &SinkNode, keys: &MaskKeys) -> DatasetLayout {
    let mut layout = layout(sink);
    for (stored, column) in layout.columns.iter_mut().zip(&sink.columns) {
        stored.mask_key = match column.mask {
            Some(Mask::Hash | Mask::Tokenise) => keys
                .hashes
                .as_ref()
                .map(|key| key.fingerprint(column.category.as_deref())),
            Some(Mask::Encrypt) => keys
                .encryption
                .as_ref()
                .map(|key| Fingerprint::of([key.id()])),
            _ => None,
        };
    }

    let is_hashed = |column: &SinkColumn| matches!(column.mask, Some(Mask::Hash | Mask::Tokenise));
    if sink.columns.iter().any(is_hashed) {
        layout.hash_key = keys.hashes.as_ref().map(|key| key.fingerprint(None));
    }
    layout
}

/// Reads the state of the dataset that a sink with this [`SinkNode::dataset_location`] writes. This
/// function applies the environment's redirect. Returns `None` if the connector stores no state.
///
/// # Errors
/// If the storage cannot be read.
pub(crate) fn load_dataset(
    location: &DataLocation,
    options: &RunOptions,
) -> Result<Option<StoredDataset>, EngineError> {
    load_dataset_for(location, None, options)
}

/// As [`load_dataset`]. If there are `intervals`, the loads of all others may be unverified.
///
/// # Errors
/// If the storage cannot be read.
pub(crate) fn load_dataset_for(
    location: &DataLocation,
    intervals: Option<&[Interval]>,
    options: &RunOptions,
) -> Result<Option<StoredDataset>, EngineError> {
    let location = options.connectors.written(location);
    let target = StateTarget {
        root: &options.root,
        location: &location,
    };

    let store = options.connectors.get(&location)?.state();
    let stored = store.map(|store| match intervals {
        Some(intervals) => store.load_for(&target, intervals),
        None => store.load(&target),
    });
    Ok(stored.transpose()?)
}

/// The datasets of a scenario's sinks, as a run found them. The default has none, and so writes
/// every sink anonymously.
#[derive(Debug, Clone, Default)]
pub(crate) struct Datasets {
    by_sink: BTreeMap<String, SinkDataset>,
    sources: StoredSources,
    /// What `--adopt` has accepted in the directories of a stream, each after the name of its sink.
    directory_notices: Vec<(String, StateNotice)>,
}

/// A checkpoint that a full refresh discards.
#[derive(Debug, Clone)]
pub(super) struct DiscardedCheckpoint {
    pub(super) stored: StoredCheckpoint,
    /// Whether valid rows are deleted with it.
    pub(super) has_rows: bool,
}

#[derive(Debug, Clone)]
struct SinkDataset {
    spec: DatasetSpec,
    checkpoint: Option<StoredCheckpoint>,
    discarded: Vec<DiscardedCheckpoint>,
    /// Whether it has rows before the run.
    has_rows: bool,
    /// See [`DatasetState::other_writers`].
    other_writers: Vec<String>,
    /// Whether another tool has changed its rows, or [`DatasetState::has_outside_changes`].
    has_outside_changes: bool,
    /// See [`StoredDataset::has_cleared_writer`].
    is_cleared: bool,
    /// The inputs of the last load, if the scenario builds on this output.
    counted_inputs: Option<Fingerprint>,
    /// The last load, if the sink appends the whole input of each batch.
    last_append: Option<LoadRecord>,
    /// The row count of the interval's previous load, if the sink merges by key.
    merged_rows: Option<u64>,
    /// The same, if the scenario has a lookback and the sink replaces these rows.
    replaced_rows: Option<u64>,
    /// `None` if the sink ignores tombstones.
    tombstones: Option<SharedTombstones>,
    /// Whether a load without input would delete or replace no stored row.
    can_load_empty: bool,
    /// Names the columns of a database table that the sink no longer writes.
    dropped_columns: Option<String>,
    /// Always empty for a quarantine, which only collects whatever rows come next.
    findings: Findings,
}

/// How a dataset differs from the scenario, without being in conflict with it.
#[derive(Debug, Clone, Default)]
struct Findings {
    notices: Vec<StateNotice>,
    /// The columns that the stored rows lack.
    added_columns: Vec<String>,
    /// Whether earlier code has produced rows that the run keeps, or that it builds on.
    has_older_code: bool,
    /// Whether the sink upserts all rows of its sources, but deletes none that a filter drops.
    lacks_retractions: bool,
    /// Whether the checkpoint skips input that only earlier code has processed.
    needs_reread: bool,
    /// Whether reading the sources from the start leaves no rows of earlier code.
    is_rebuilt_by_reread: bool,
    /// The number of stored rows, if it is known and the sink upserts without reading them.
    replaceable_rows: Option<u64>,
    /// Whether the sink continues from a checkpoint, unless the run ignores it.
    resumes: bool,
    /// Whether the stored rows have labels that the sink no longer declares.
    has_more_labels: bool,
    /// Set if a history has versions that the run keeps.
    versions: Option<KeptVersions>,
    /// Whether the checkpoint was stored under another name of the scenario.
    is_renamed: bool,
    /// Whether the dataset has loads of this scenario. `None` unless the sink is incremental.
    has_loads: Option<bool>,
}

/// How the stored versions of a history relate to the scenario.
#[derive(Debug, Clone)]
struct KeptVersions {
    /// Whether the writer's last load, or that of this interval, had other code.
    is_edited: bool,
    added_columns: Vec<String>,
}

impl Datasets {
    /// Compares all sinks and sources with the state of their datasets.
    ///
    /// # Errors
    /// If a state cannot be read, or conflicts with the scenario.
    pub(super) fn reconcile(
        pipeline: &Pipeline,
        options: &RunOptions,
        keys: &MaskKeys,
    ) -> Result<Self, EngineError> {
        // A conflict of a sink is reported first, because it may also affect a source.
        let sources = load_source_states(pipeline, options);
        let unknown = StoredSources::default();
        let known = sources.as_ref().unwrap_or(&unknown);
        let mut datasets = Self::of_sinks(pipeline, options, keys, known)?;
        datasets.sources = sources?;

        reject_abandoned_sources(pipeline, options)?;
        Ok(datasets)
    }

    /// As [`Self::reconcile`], for a caller that reads no source.
    ///
    /// # Errors
    /// If the state of a sink cannot be read, or conflicts with the scenario.
    pub(super) fn reconcile_sinks(
        pipeline: &Pipeline,
        options: &RunOptions,
        keys: &MaskKeys,
    ) -> Result<Self, EngineError> {
        Self::of_sinks(pipeline, options, keys, &StoredSources::default())
    }

    fn of_sinks(
        pipeline: &Pipeline,
        options: &RunOptions,
        keys: &MaskKeys,
        sources: &StoredSources,
    ) -> Result<Self, EngineError> {
        let mut by_sink = BTreeMap::new();
        // The directory of a stream keeps its state in a checkpoint file.
        let has_state = |sink: &&SinkNode| pipeline.stream.is_none() || !sink.adds_files();
        if options.recorded {
            let code = code_fingerprint(pipeline);
            // `--adopt` applies to all sinks, so the errors that warn of duplicates come first.
            let mut sinks: Vec<&SinkNode> = pipeline.sinks.iter().filter(has_state).collect();
            sinks.sort_by_key(|sink| !appends_valid_rows(sink));

            for sink in sinks {
                let dataset = SinkDataset::reconcile(pipeline, sink, options, keys, code, sources)?;
                by_sink.insert(sink.name.clone(), dataset);
            }
        }

        Ok(Self {
            by_sink,
            ..Self::default()
        })
    }

    /// The datasets for finding a checkpoint without running. No difference is an error.
    ///
    /// # Errors
    /// If a state cannot be read.
    pub(super) fn inspect(pipeline: &Pipeline, options: &RunOptions) -> Result<Self, EngineError> {
        let options = RunOptions {
            resolution: Resolution::Inspect,
            ..options.clone()
        };
        Self::reconcile_sinks(pipeline, &options, &MaskKeys::default())
    }

    /// The datasets for the later batches of a stream, once the first has resolved all differences.
    pub(super) fn resolved(&self) -> Self {
        let mut resolved = self.clone();
        resolved.directory_notices.clear();
        for dataset in resolved.by_sink.values_mut() {
            dataset.spec.resolution = Resolution::Strict;
            dataset.checkpoint = None;
            dataset.discarded.clear();
            dataset.dropped_columns = None;
            dataset.merged_rows = None;
            dataset.replaced_rows = None;
            dataset.findings = Findings::default();
        }
        resolved
    }

    /// The datasets for one batch of a stream, whose sources may have gained labels since it started.
    ///
    /// # Errors
    /// If a label would be lost, or a state cannot be read.
    pub(super) fn with_current_sources(
        &self,
        pipeline: &Pipeline,
        options: &RunOptions,
    ) -> Result<Self, EngineError> {
        let mut datasets = self.clone();
        let current = self.sources.reload(pipeline, options)?;

        for (source, columns) in current.labeled_columns {
            let known = datasets.sources.labeled_columns.entry(source).or_default();
            known.extend(columns);
        }
        datasets.sources.hash_schemes = current.hash_schemes;
        datasets.sources.origins = current.origins;
        Ok(datasets)
    }

    /// The validation record in the state of a source's dataset. It may be forged or outdated.
    pub(super) fn validation(&self, source: &str) -> Option<&ValidationRecord> {
        self.sources.validations.get(source)
    }

    /// The states of the datasets that a source reads, from before any source was opened.
    pub(super) fn source_states(&self, source: &str) -> &[DatasetState] {
        self.sources.states.get(source).map_or(&[], Vec::as_slice)
    }

    /// The columns that the older rows of a source lack.
    pub(super) fn incomplete_columns(&self, source: &str) -> &[IncompleteColumn] {
        let columns = self.sources.incomplete_columns.get(source);
        columns.map_or(&[], Vec::as_slice)
    }

    /// Makes the sources check all of their rules.
    pub(super) fn ignore_validations(&mut self) {
        self.sources.validations.clear();
    }

    /// What the messages and quarantines of a run hide, by the contracts and the stored labels.
    pub(super) fn source_privacy(&self, pipeline: &Pipeline) -> SourcePrivacy {
        let mut privacy = SourcePrivacy::new(pipeline);
        for (source, columns) in &self.sources.labeled_columns {
            privacy.hide(source, columns.iter().cloned());
        }
        privacy
    }

    /// The `hash_schemes` that the quarantine records for each stage.
    pub(super) fn stage_schemes(&self) -> StageSchemes {
        self.sources.hash_schemes.by_stage()
    }

    /// The loads that have written the sources.
    pub(super) fn upstream_loads(&self) -> &[LoadRecord] {
        &self.sources.loads
    }

    /// The spec for one load. A stream may have changed the write mode of `sink` for its batch.
    pub(super) fn spec(&self, sink: &SinkNode, keys: &MaskKeys) -> DatasetSpec {
        let Some(SinkDataset { spec, .. }) = self.by_sink.get(&sink.name) else {
            return DatasetSpec::anonymous(sink.mode.clone());
        };

        let mut layout = layout_with_keys(sink, keys);
        layout.key.clone_from(&spec.layout.key);
        self.sources.add_lineage(sink, &mut layout);

        DatasetSpec {
            layout,
            started_at: chrono::Utc::now(),
            mode: sink.mode.clone(),
            load: spec.interval.map_or_else(LoadId::random, |_| spec.load),
            deletes: DeletePolicy {
                protects_intervals: spec.deletes.protects_intervals,
                ..delete_policy(sink)
            },
            ..spec.clone()
        }
    }

    /// The checkpoint of the scenario in the dataset of a sink.
    pub(super) fn checkpoint(&self, sink: &SinkNode) -> Option<&StoredCheckpoint> {
        self.by_sink.get(&sink.name)?.checkpoint.as_ref()
    }

    /// Whether the dataset of a sink has rows before the run.
    pub(super) fn has_rows(&self, sink: &str) -> bool {
        self.by_sink.get(sink).is_some_and(|it| it.has_rows)
    }

    /// The names of the other scenarios that write to the dataset of a sink.
    pub(super) fn other_writers(&self, sink: &SinkNode) -> Vec<String> {
        let dataset = self.by_sink.get(&sink.name).into_iter();
        let ids = dataset.flat_map(|dataset| &dataset.other_writers);
        ids.map(|id| id.replace('\0', "/")).collect()
    }

    /// Whether a data sink has [outside changes](DatasetState::has_outside_changes).
    pub(super) fn has_outside_changes(&self) -> bool {
        let mut datasets = self.by_sink.values();
        datasets.any(|dataset| dataset.has_outside_changes && !dataset.spec.is_quarantine)
    }

    /// Whether the table of a data sink may have rows of this scenario, which stay unless the run
    /// delivers their keys.
    pub(super) fn keeps_keys(&self, sink: &SinkNode) -> bool {
        let keeps_rows = self.by_sink.get(&sink.name).is_some_and(|dataset| {
            dataset.has_rows
                && !dataset.is_cleared
                && dataset.spec.resolution != Resolution::FullRefresh
        });
        keeps_rows && sink.route != RowRoute::Invalid && has_key(sink)
    }

    /// Whether the run adopts the stored rows of a sink.
    pub(super) fn adopts(&self, sink: &SinkNode) -> bool {
        let dataset = self.by_sink.get(&sink.name);
        dataset.is_some_and(|dataset| dataset.spec.resolution == Resolution::Adopt)
    }

    /// The checkpoints that the tables have before a full refresh. Empty for any other run.
    pub(super) fn discarded_checkpoints(&self) -> impl Iterator<Item = &DiscardedCheckpoint> {
        self.by_sink.values().flat_map(|dataset| &dataset.discarded)
    }

    /// Reports what `--adopt` has accepted in the directory of a stream.
    pub(super) fn add_directory_notice(&mut self, sink: &str, notice: StateNotice) {
        self.directory_notices.push((sink.to_owned(), notice));
    }

    /// Whether an output that the scenario reads with `type=previous` already includes `batch`.
    pub(super) fn has_counted(&self, batch: &BatchRecord) -> bool {
        let inputs = Some(Fingerprint::of([&batch.inputs]));
        let mut datasets = self.by_sink.values();
        datasets.any(|dataset| dataset.counted_inputs == inputs)
    }

    /// The tombstones of the table, if the rows of `sink` must be checked against them.
    pub(super) fn tombstones(&self, sink: &SinkNode) -> Option<SharedTombstones> {
        self.by_sink.get(&sink.name)?.tombstones.clone()
    }

    /// Whether the checkpoint of a table skips rows that earlier code has processed, and no history
    /// would have its versions rewritten by reading them again.
    pub(super) fn needs_reread(&self) -> bool {
        self.findings().any(|findings| findings.needs_reread)
            && self.findings().all(|findings| findings.versions.is_none())
    }

    /// The columns that the stored versions of a history lack. `None` unless the run may deliver
    /// versions again that other code has loaded. `rereads` is whether it delivers old input.
    pub(super) fn added_since_edit(&self, sink: &SinkNode, rereads: bool) -> Option<&[String]> {
        let findings = &self.by_sink.get(&sink.name)?.findings;
        let versions = findings.versions.as_ref()?;

        (versions.is_edited || rereads && findings.has_older_code)
            .then_some(versions.added_columns.as_slice())
    }

    /// The ID that all loads of the run's interval share. `None` if there is no interval.
    pub(super) fn interval_load(&self, sink: &SinkNode) -> Option<LoadId> {
        let spec = &self.by_sink.get(&sink.name)?.spec;
        spec.interval.map(|_| spec.load)
    }

    /// Warns about each sink that appends the bytes of its last batch as a new one.
    pub(super) fn repeated_input_notices(&self, batch: &BatchIdentity) -> Vec<String> {
        let is_repeated = |load: LoadRecord| load.differs_only_in_parameters(batch);

        self.by_sink
            .iter()
            .filter(|(_, dataset)| dataset.last_append.is_some_and(is_repeated))
            .map(|(sink, dataset)| {
                format!(
                    "`{sink}` appends the same input as its last load, because a variable or a \
                     path has changed; if that duplicates rows, reload it with `runi run {} \
                     --full-refresh`",
                    dataset.spec.scenario
                )
            })
            .collect()
    }

    /// Warns if `sink` gets fewer `rows` for its interval than the previous load did.
    pub(super) fn fewer_rows_notice(&self, sink: &str, rows: u64) -> Option<String> {
        let dataset = self.by_sink.get(sink)?;
        if let Some(previous) = dataset.replaced_rows.filter(|previous| *previous > rows) {
            return Some(format!(
                "`{sink}` now has {} for this interval instead of {previous}; if the source \
                 purges old rows, shorten `lookback=`",
                plural(rows, "row")
            ));
        }

        let previous = dataset.merged_rows.filter(|previous| *previous > rows)?;

        Some(format!(
            "`{sink}` got {} for this interval instead of {previous}, and a merge keeps the \
             others; remove them with `runi run {} --full-refresh`. To replace the rows of an \
             interval on every reload, use `mode=append`, or `mode=replace` with `by=` its date",
            plural(rows, "row"),
            dataset.spec.scenario
        ))
    }

    /// Whether the run may load its interval without input, because all stored rows would survive.
    pub(super) fn can_load_empty(&self) -> bool {
        !self.by_sink.is_empty() && self.by_sink.values().all(|dataset| dataset.can_load_empty)
    }

    /// Whether a checkpoint was stored under another name of the scenario.
    pub(super) fn is_renamed(&self) -> bool {
        self.findings().any(|findings| findings.is_renamed)
    }

    /// See [`RunRecord::is_first_load`](runi_model::record::RunRecord::is_first_load). A table that
    /// is filled beside one that appends does not count, because the latter keeps its rows.
    pub(super) fn is_first_load(&self) -> bool {
        let keeps_appended_rows = self.by_sink.values().any(|dataset| {
            dataset.spec.mode == WriteMode::Append && dataset.findings.has_loads == Some(true)
        });
        !keeps_appended_rows
            && self
                .findings()
                .any(|findings| findings.has_loads == Some(false))
    }

    fn findings(&self) -> impl Iterator<Item = &Findings> {
        self.by_sink.values().map(|dataset| &dataset.findings)
    }

    /// The sentences for the run record. `reads_all` is whether the run ignores its checkpoints.
    pub(super) fn notices(&self, reads_all: bool) -> Vec<String> {
        let of_directories = self.directory_notices.iter();
        let mut notices: Vec<String> = of_directories
            .map(|(sink, notice)| format!("`{sink}` {notice}"))
            .collect();
        for (sink, dataset) in &self.by_sink {
            let resolved = dataset.findings.notices.iter();
            notices.extend(resolved.map(|notice| format!("`{sink}` {notice}")));
            notices.extend(dataset.older_rows_notice(sink, reads_all));
            notices.extend(dataset.dropped_columns.clone());
        }
        notices
    }

    /// Removes the [notices](Self::notices) about earlier rows, if the commit has replaced all of
    /// them.
    pub(super) fn withdraw_notices(&self, record: &mut RunRecord, reads_all: bool) {
        for (sink, dataset) in &self.by_sink {
            let findings = &dataset.findings;
            let is_replaced = (record.changes.get(sink).zip(findings.replaceable_rows))
                .is_some_and(|(changes, stored)| changes.replace_all(stored));

            if is_replaced && (reads_all || !findings.resumes) {
                let obsolete = dataset.older_rows_notice(sink, reads_all);
                record.notices.retain(|it| Some(it) != obsolete.as_ref());
            }
        }
    }
}

impl SinkDataset {
    /// Describes the rows of earlier code that the run may keep.
    fn older_rows_notice(&self, sink: &str, reads_all: bool) -> Option<String> {
        let Self { spec, findings, .. } = self;
        if reads_all && findings.is_rebuilt_by_reread {
            return None;
        }

        let refresh = format!("`runi run {} --full-refresh`", spec.scenario);
        if !reads_all && !findings.added_columns.is_empty() {
            return Some(format!(
                "`{sink}` gains {}, which stays null in the rows of earlier loads; reload them \
                 with {refresh}",
                quoted(&findings.added_columns)
            ));
        }
        if !findings.has_older_code {
            return None;
        }

        let code = if spec.upstream_code.is_empty() {
            "an earlier version of the scenario"
        } else {
            "an earlier version of the scenario or of an upstream scenario"
        };
        // Adopting would remove the labels from values that may still be sensitive.
        if findings.has_more_labels {
            return Some(format!(
                "`{sink}` keeps what {code} has loaded, and the privacy labels of these rows; \
                 reload it with {refresh}"
            ));
        }

        // A reload cannot restore the versions that the sources no longer have.
        if matches!(spec.mode, WriteMode::History { .. }) {
            return Some(format!(
                "`{sink}` keeps what {code} has loaded; accept it with `--adopt`, or give up its \
                 history and reload it with {refresh}"
            ));
        }

        let retract = if findings.lacks_retractions {
            "; with `retract=true`, the sink deletes the rows that stop passing a filter"
        } else {
            ""
        };
        Some(format!(
            "`{sink}` keeps what {code} has loaded; reload it with {refresh}, or accept it with \
             `--adopt`{retract}"
        ))
    }

    fn reconcile(
        pipeline: &Pipeline,
        sink: &SinkNode,
        options: &RunOptions,
        keys: &MaskKeys,
        code: CodeFingerprint,
        sources: &StoredSources,
    ) -> Result<Self, EngineError> {
        let is_quarantine = sink.route == RowRoute::Invalid;
        let mut spec = DatasetSpec {
            upstream_code: sources.upstream_code.clone(),
            steps: step_datasets(pipeline, sources),
            layout: layout_with_keys(sink, keys),
            ..dataset_spec_with_code(pipeline, sink, code, options)
        };
        // Whenever its code or its tables have changed, a CDC stream overwrites them with a snapshot.
        let is_cdc = pipeline.cdc_source().is_some();
        if is_cdc && !is_quarantine && !matches!(spec.mode, WriteMode::History { .. }) {
            spec.mode = WriteMode::OVERWRITE;
        }

        // An overwrite of the workspace's own rows is only compared in phase one, to spare requests.
        let resumes = pipeline.has_checkpoints() && sink.location.format.is_table();
        let is_read = reads_sink(pipeline, sink);
        let builds_on_state = resumes || is_read || spec.keeps_rows() || spec.tags_interval_rows();
        let overwritten = if builds_on_state {
            None
        } else {
            overwritten_state(sink, &spec, options)
        };
        let may_conflict = spec.resolution == Resolution::Strict
            && overwritten
                .as_ref()
                .is_some_and(|state| may_be_foreign(state, &spec));
        let stored = if builds_on_state || may_conflict {
            let own_interval = spec.interval.as_ref().filter(|_| !is_read);
            let intervals = own_interval.map(std::slice::from_ref);
            load_dataset_for(&sink.dataset_location(), intervals, options)?
        } else {
            None
        };
        let is_known = stored.is_some() || spec.resolution == Resolution::FullRefresh;
        let stored = stored.unwrap_or_default();

        spec.former_writer = find_former_writer(pipeline, sink, &spec, &stored)?;
        spec.retired_writers = retired_writers(pipeline, &spec, &stored);

        let mut reconciled = match reconcile_state(pipeline, &spec, &stored) {
            // Users may restore or edit a quarantine.
            Err(_) if is_quarantine => {
                spec.resolution = Resolution::Adopt;
                stored.reconcile(&spec)
            }
            Ok(_) if would_count_twice(pipeline, sink, &spec, &stored) => {
                Err(StateConflict::Diverged)
            }
            reconciled => reconciled,
        }
        .map_err(|conflict| conflict.into_error(&sink.name, &spec))?;
        spec.load = reconciled.load_id(&spec);

        // `--adopt --force` appends the batch instead.
        for notice in &mut reconciled.notices {
            if options.force && *notice == StateNotice::LastBatchAssumed {
                *notice = StateNotice::LastBatchRepeated;
            }
        }

        let mut findings = if is_known && !is_quarantine {
            Findings::new(pipeline, sink, &spec, &stored, &reconciled)
        } else {
            Findings::default()
        };
        // A replay replaces a source, so its code always differs from that of the stored rows.
        findings.has_older_code &= options.replayed.is_empty();

        // The changes of a CDC stream are already in order.
        let needs_tombstones =
            !is_cdc && !spec.is_per_interval && spec.mode.tombstone_columns().next().is_some();
        let discarded = discarded_checkpoints(&spec, &stored);
        let state = stored.state.as_ref().or(overwritten.as_ref());

        let last_load = reconciled.writer.load_of(spec.interval);
        let appends_batches = spec.mode == WriteMode::Append && !is_quarantine && !resumes;
        let merges = matches!(spec.mode, WriteMode::Replace { .. })
            && spec.mode.is_incremental()
            && !spec.layout.key.is_empty()
            && spec.interval.is_some()
            && !spec.is_per_interval;
        let may_lose_rows = pipeline.lookback.is_some() && replaces_interval_rows(&spec);
        Ok(Self {
            merged_rows: last_load.filter(|_| merges).map(|load| load.rows),
            replaced_rows: last_load.filter(|_| may_lose_rows).map(|load| load.rows),
            last_append: last_load.filter(|_| appends_batches).copied(),
            counted_inputs: last_load.filter(|_| is_read).and_then(|load| load.inputs),
            can_load_empty: can_load_empty(pipeline, sink, &spec, &stored, options),
            dropped_columns: state.and_then(|it| dropped_columns_notice(sink, &spec, it, options)),
            other_writers: state.map(|it| it.other_writers(&spec)).unwrap_or_default(),
            has_outside_changes: stored.integrity != RowIntegrity::Intact
                || state.is_some_and(|it| it.has_outside_changes(&spec)),
            is_cleared: stored.has_cleared_writer(&spec),
            spec,
            tombstones: needs_tombstones.then(|| Arc::new(Mutex::new(reconciled.tombstones))),
            checkpoint: reconciled.writer.checkpoint,
            discarded,
            has_rows: stored.has_rows,
            findings,
        })
    }
}

/// The value for [`DatasetSpec::former_writer`].
fn find_former_writer(
    pipeline: &Pipeline,
    sink: &SinkNode,
    spec: &DatasetSpec,
    stored: &StoredDataset,
) -> Result<Option<String>, EngineError> {
    // A new writer would not delete the rows that its intervals had under the earlier name.
    let owns_rows = spec.owns_interval_rows();

    // The other sinks follow one that appends, so that they keep a checkpoint in common.
    let has_append = pipeline.sinks.iter().any(rejects_new_writer);
    if !owns_rows && !has_append && !adopts_progress(pipeline, spec, stored) {
        return Ok(None);
    }

    match stored.former_writer(spec) {
        Err(conflict) if owns_rows || rejects_new_writer(sink) => {
            Err(conflict.into_error(&sink.name, spec).into())
        }
        found => Ok(found.unwrap_or_default()),
    }
}

/// The value for [`DatasetSpec::retired_writers`]. Other writers only matter to a merge with
/// `order=` that may be the replica of a feed.
fn retired_writers(pipeline: &Pipeline, spec: &DatasetSpec, stored: &StoredDataset) -> Vec<String> {
    let retires = spec.resolution == Resolution::Adopt
        && spec.mode.order().is_some()
        && follows_table_versions(pipeline);

    match &stored.state {
        Some(state) if retires => state.removed_writers(spec),
        _ => Vec::new(),
    }
}

/// Whether a source reads the new versions of a table, which may have a change data feed.
fn follows_table_versions(pipeline: &Pipeline) -> bool {
    let mut sources = pipeline.sources();
    sources.any(|(_, source)| source.only_new && source.location.format.is_versioned())
}

impl Findings {
    fn new(
        pipeline: &Pipeline,
        sink: &SinkNode,
        spec: &DatasetSpec,
        stored: &StoredDataset,
        reconciled: &Reconciled,
    ) -> Self {
        let writer = &reconciled.writer;
        let resumes = pipeline.has_checkpoints() && writer.checkpoint.is_some();
        let has_loads =
            writer.last.is_some() || writer.checkpoint.is_some() || !writer.intervals.is_empty();
        let keeps_loads = spec.resolution == Resolution::Strict
            && spec.mode.is_incremental()
            && !spec.is_per_interval;
        let keeps_rows = keeps_loads && stored.has_rows;

        // Even an empty table counts, because a filter may have dropped all rows.
        let skips_rows = keeps_loads && resumes;
        let builds_on_rows =
            reads_sink(pipeline, sink) && has_loads && spec.resolution == Resolution::Strict;
        let upserts_all = spec.upserts_without_interval() && !pipeline.has_checkpoints();
        let keeps_other_keys =
            upserts_all && keeps_rows && has_loads && !writer.is_rebuilt_by_reread(spec);
        let is_edited = writer.has_rows_of_older_code() || writer.is_edited(spec);

        let added_columns = stored
            .state
            .iter()
            .filter(|state| keeps_rows && has_loads && !state.layout.columns.is_empty())
            .flat_map(|state| state.layout.added_columns(&spec.layout));

        let mut notices = reconciled.notices.clone();
        if has_loads && writer.is_edited(spec) {
            notices.extend(kept_column_notices(pipeline, spec, stored));
        }

        let reads_itself = pipeline.reads_previous();
        if spec.resolution == Resolution::Adopt && stored.has_rows && !reads_itself {
            let conflict = reconciled.batching_conflict(spec, pipeline.has_checkpoints());
            notices.extend(conflict.map(StateNotice::Adopted));

            // The runner names the adopted intervals.
            if is_edited && has_loads && spec.interval.is_none() && spec.keeps_rows() {
                notices.push(StateNotice::CodeAdopted);
            }
        }

        Self {
            notices,
            added_columns: added_columns.map(str::to_owned).collect(),
            has_older_code: (skips_rows || builds_on_rows || keeps_other_keys) && is_edited,
            lacks_retractions: upserts_all && sink.retractions.is_empty(),
            needs_reread: skips_rows && (writer.needs_reread() || writer.is_edited(spec)),
            is_rebuilt_by_reread: writer.is_rebuilt_by_reread(spec),
            replaceable_rows: stored
                .state
                .as_ref()
                .filter(|_| stored.integrity == RowIntegrity::Intact)
                .filter(|_| spec.upserts_without_interval() && !reads_itself)
                .and_then(|state| state.row_count),
            resumes,
            has_more_labels: stored
                .state
                .as_ref()
                .is_some_and(|state| state.layout.has_more_labels(&spec.layout)),
            versions: KeptVersions::new(spec, stored, reconciled),
            is_renamed: resumes && writer.scenario != spec.scenario,
            has_loads: spec.mode.is_incremental().then_some(has_loads),
        }
    }
}

/// Names the columns that a scenario with sensitive inputs no longer writes, but whose values stay.
/// The state does not know which fields they came from, so it cannot give them their labels.
fn kept_column_notices(
    pipeline: &Pipeline,
    spec: &DatasetSpec,
    stored: &StoredDataset,
) -> Vec<StateNotice> {
    let keeps_rows = spec.keeps_rows()
        && spec.resolution != Resolution::FullRefresh
        && (stored.has_rows || spec.is_per_interval);
    let is_sensitive = pipeline
        .sources()
        .any(|(node, _)| !node.sensitive.is_empty());

    let state = stored.state.iter().filter(|_| keeps_rows && is_sensitive);
    state
        .flat_map(|state| state.layout.dropped_plain_columns(&spec.layout))
        .map(|column| StateNotice::ColumnKept {
            column: column.to_owned(),
        })
        .collect()
}

impl KeptVersions {
    fn new(spec: &DatasetSpec, stored: &StoredDataset, reconciled: &Reconciled) -> Option<Self> {
        let keeps_versions =
            matches!(spec.mode, WriteMode::History { .. }) && spec.keeps_rows() && stored.has_rows;
        let state = stored.state.as_ref().filter(|_| keeps_versions)?;

        let writer = &reconciled.writer;
        let previous = writer.load_of(spec.interval);
        let added = state.layout.added_columns(&spec.layout);
        Some(Self {
            is_edited: writer.is_edited(spec)
                || spec.interval.is_some() && previous.is_some_and(|load| load.code != spec.code),
            added_columns: added.into_iter().map(str::to_owned).collect(),
        })
    }
}

/// The warning that belongs to each suggestion of a full refresh. `None` unless a sink of the
/// scenario has `mode=history`.
#[must_use]
pub fn full_refresh_warning(pipeline: &Pipeline) -> Option<String> {
    let sinks = pipeline.sinks.iter();
    let histories: Vec<&String> = sinks
        .filter(|sink| matches!(sink.mode, WriteMode::History { .. }))
        .map(|sink| &sink.name)
        .collect();

    (!histories.is_empty()).then(|| {
        format!(
            "a full refresh permanently deletes the versions in {} that the sources no longer have",
            quoted(histories)
        )
    })
}

/// Compares a sink with its state, including the checkpoint if the scenario resumes from it.
fn reconcile_state(
    pipeline: &Pipeline,
    spec: &DatasetSpec,
    stored: &StoredDataset,
) -> Result<Reconciled, StateConflict> {
    if !pipeline.has_checkpoints() {
        return stored.reconcile(spec);
    }
    stored.reconcile_for_resume(spec, |it| describe_skipped_input(pipeline, it))
}

/// The state of a dataset that a sink overwrites, if the run needs its owner or its columns. An
/// error is left for the commit to report.
fn overwritten_state(
    sink: &SinkNode,
    spec: &DatasetSpec,
    options: &RunOptions,
) -> Option<DatasetState> {
    let is_needed = spec.resolution == Resolution::Strict || sink.location.format.is_database();
    if !is_needed || spec.is_quarantine {
        return None;
    }

    let location = options.connectors.written(&sink.dataset_location());
    let target = StateTarget {
        root: &options.root,
        location: &location,
    };
    let connector = options.connectors.get(&location).ok();
    let store = connector.and_then(Connector::state)?;

    match store.read_state(&target) {
        Ok(StoredState::Found(state)) => Some(*state),
        _ => None,
    }
}

/// Whether another workspace, or a run with another mask key, may have written the rows.
fn may_be_foreign(state: &DatasetState, spec: &DatasetSpec) -> bool {
    let key_conflict = state
        .layout
        .generated_key_conflict(&spec.layout, spec.generated_keys);

    state.owner.workspace != spec.owner.workspace || key_conflict.is_some()
}

/// Whether reloading an interval deletes the valid rows that it has loaded before.
fn replaces_interval_rows(spec: &DatasetSpec) -> bool {
    let overwrites_own_output = spec.is_per_interval && !spec.mode.is_incremental();
    !spec.is_quarantine && (spec.tags_interval_rows() || overwrites_own_output)
}

/// The checkpoints that a full refresh discards.
fn discarded_checkpoints(spec: &DatasetSpec, stored: &StoredDataset) -> Vec<DiscardedCheckpoint> {
    stored
        .state
        .iter()
        .filter(|_| spec.resolution == Resolution::FullRefresh)
        .flat_map(|state| state.possible_writers(spec))
        .filter_map(|writer| writer.checkpoint.clone())
        .map(|checkpoint| DiscardedCheckpoint {
            stored: checkpoint,
            has_rows: stored.has_rows && !spec.is_quarantine,
        })
        .collect()
}

/// Whether `--adopt` looks for the intervals or the table versions of an earlier name, even if no
/// rows would be duplicated without them. A writer that merely belongs to another workspace is not
/// enough.
fn adopts_progress(pipeline: &Pipeline, spec: &DatasetSpec, stored: &StoredDataset) -> bool {
    let state = stored.state.as_ref();
    spec.resolution == Resolution::Adopt
        && (spec.interval.is_some() || follows_table_versions(pipeline))
        && !spec.allows_new_writer
        && state.is_some_and(|state| state.possible_writers(spec).next().is_some())
}

/// Whether all stored rows of `sink` survive if the run loads its interval without input.
fn can_load_empty(
    pipeline: &Pipeline,
    sink: &SinkNode,
    spec: &DatasetSpec,
    stored: &StoredDataset,
    options: &RunOptions,
) -> bool {
    if !options.accepts_missing_inputs {
        return false;
    }
    if spec.is_quarantine {
        return true;
    }

    let keeps_rows = if spec.is_per_interval {
        is_missing(&options.connectors.written(&sink.location), options)
    } else {
        // An empty snapshot would end or delete every key.
        let may_be_snapshot =
            matches!(spec.mode, WriteMode::History { .. }) || reads_sink(pipeline, sink);
        let has_untracked_rows = stored.has_rows && stored.may_have_untracked_rows();
        // An outer join still has rows, which an upsert would write over those of other intervals.
        let may_update_rows =
            stored.has_rows && !spec.tags_interval_rows() && pipeline.sources().count() > 1;
        spec.keeps_rows() && !may_be_snapshot && !has_untracked_rows && !may_update_rows
    };
    let is_loaded = |state: &DatasetState| {
        let mut loaded = state.recorded_intervals(spec);
        loaded.any(|loaded| spec.interval.is_some_and(|own| own.overlaps(loaded)))
    };

    keeps_rows
        && spec.resolution != Resolution::FullRefresh
        && !stored.state.as_ref().is_some_and(is_loaded)
}

/// Whether a sink would duplicate its rows if a rename made it a new writer.
pub(super) fn rejects_new_writer(sink: &SinkNode) -> bool {
    appends_valid_rows(sink) && !sink.allow_new_writer
}

fn appends_valid_rows(sink: &SinkNode) -> bool {
    sink.mode == WriteMode::Append && sink.route != RowRoute::Invalid
}

/// Whether a scenario that builds on its own output would load its inputs again, on top of restored
/// rows that already count some of them.
fn would_count_twice(
    pipeline: &Pipeline,
    sink: &SinkNode,
    spec: &DatasetSpec,
    stored: &StoredDataset,
) -> bool {
    let has_earlier_loads = pipeline.has_checkpoints() || spec.interval.is_some();

    reads_sink(pipeline, sink)
        && has_earlier_loads
        && spec.resolution == Resolution::Strict
        && (stored.integrity == RowIntegrity::Diverged || stored.has_only_unknown_rows())
}

/// Whether reading all sources again leaves each row once in every data sink, because they all
/// identify their rows by a key.
pub(super) fn can_reread(pipeline: &Pipeline) -> bool {
    !pipeline.reads_previous()
        && pipeline
            .sinks
            .iter()
            .filter(|sink| sink.route != RowRoute::Invalid)
            .all(has_key)
}

/// Whether a sink upserts rows or keeps their history.
fn has_key(sink: &SinkNode) -> bool {
    sink.has_unique_key() || matches!(sink.mode, WriteMode::History { .. })
}
