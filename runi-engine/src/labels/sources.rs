//! Compares the sources of a run with the states of the datasets that they read.

use super::search::{FoundRows, Lookup, LostState, RowSearch};
use super::stored_rows::{RowsKind, StoredRows};
use crate::error::EngineError;
use crate::lineage::{
    ColumnOrigins, ColumnSchemes, InheritedSchemes, Origin, RunFlows, SinkOrigins, is_personal,
};
use crate::run::RunOptions;
use crate::run::datasets::dataset_spec;
use runi_io::StorageError;
use runi_io::dataset::{
    DatasetLayout, DatasetState, Fingerprint, LoadRecord, Resolution, StoredColumn,
    ValidationRecord,
};
use runi_io::source::{ReadOptions, SourceSpec};
use runi_model::contract::{Contract, Field, PrivacyLabel};
use runi_model::ir::{
    Pipeline, PipelineNode, SinkNode, SourceColumnMatch, SourceNode, UpstreamSink,
    is_interval_template,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What the states of their datasets say about the sources of a scenario.
#[derive(Debug, Clone, Default)]
pub(crate) struct StoredSources {
    /// The columns whose stored values have labels, by source. They include those that the contract
    /// does not read.
    pub(crate) labeled_columns: BTreeMap<String, Vec<String>>,
    /// The loads of the scenarios that have written them.
    pub(crate) loads: Vec<LoadRecord>,
    /// See [`DatasetSpec::upstream_code`](runi_io::dataset::DatasetSpec::upstream_code).
    pub(crate) upstream_code: BTreeSet<Fingerprint>,
    /// By source.
    pub(crate) states: BTreeMap<String, Vec<DatasetState>>,
    /// By source.
    pub(crate) validations: BTreeMap<String, ValidationRecord>,
    /// By source.
    pub(crate) incomplete_columns: BTreeMap<String, Vec<IncompleteColumn>>,
    pub(crate) hash_schemes: InheritedSchemes,
    pub(crate) origins: SinkOrigins,
    flows: Arc<RunFlows>,
}

impl StoredSources {
    /// Records the hash schemes and origins of `sink` in the `layout` that it is about to write.
    pub(crate) fn add_lineage(&self, sink: &SinkNode, layout: &mut DatasetLayout) {
        self.hash_schemes.add_to(sink, layout);
        self.origins.add_to(sink, layout);
    }

    /// Like [`load_source_states`], for another batch of the same stream. It plans no query again.
    pub(crate) fn reload(
        &self,
        pipeline: &Pipeline,
        options: &RunOptions,
    ) -> Result<Self, EngineError> {
        load_states(pipeline, options, Arc::clone(&self.flows))
    }
}

/// A column that is null in the rows that a dataset had before it was added.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub(crate) struct IncompleteColumn {
    pub(crate) name: String,
    /// The slug of a scenario that writes the dataset.
    pub(crate) writer: String,
}

/// Reads the state of each source, and checks that its contract has the labels of its stored rows.
///
/// # Errors
/// If a label would be lost, or a state cannot be read.
pub(crate) fn load_source_states(
    pipeline: &Pipeline,
    options: &RunOptions,
) -> Result<StoredSources, EngineError> {
    load_states(pipeline, options, Arc::new(RunFlows::trace(pipeline)))
}

fn load_states(
    pipeline: &Pipeline,
    options: &RunOptions,
    flows: Arc<RunFlows>,
) -> Result<StoredSources, EngineError> {
    let mut sources = StoredSources::default();
    let mut schemes = BTreeMap::new();
    let mut origins = BTreeMap::new();
    for (node, source) in pipeline.sources() {
        // A full refresh does not read the previous output.
        if source.previous && options.resolution == Resolution::FullRefresh {
            continue;
        }

        let check = SourceCheck {
            pipeline,
            node,
            source,
            datasets: pipeline.dataset_paths(node.id),
            options,
        };
        let mut found = check.find(Lookup::StateOnly)?;
        // A state can outlive its rows. That takes longer to find out, and rarely matters.
        if check.compare(&found).is_err() {
            found = check.find(Lookup::ExistingRows)?;
            check.compare(&found)?;
        }

        schemes.insert(node.id, check.hash_schemes(&found));
        origins.insert(node.id, check.origins(&found));

        let columns = found.iter().flat_map(StoredRows::labeled_columns);
        let names = columns.map(|(_, column)| column.name.clone()).collect();
        sources.labeled_columns.insert(node.name.clone(), names);
        if let Some(record) = found.iter().find_map(|rows| rows.validation.clone()) {
            sources.validations.insert(node.name.clone(), record);
        }
        let states = found.iter_mut().filter_map(|rows| rows.state.take());
        sources.states.insert(node.name.clone(), states.collect());
        let incomplete = found.iter().flat_map(StoredRows::incomplete_columns);
        sources
            .incomplete_columns
            .insert(node.name.clone(), incomplete.collect());
        if !source.previous {
            let code_versions = found.iter().flat_map(|rows| &rows.code_versions);
            sources.upstream_code.extend(code_versions);
        }
        sources
            .loads
            .extend(found.into_iter().flat_map(|rows| rows.loads));
    }

    schemes.extend(options.replayed_schemes.clone());
    sources.hash_schemes = InheritedSchemes::new(pipeline, &flows, &schemes);
    sources.origins = SinkOrigins::new(pipeline, &flows, &origins);
    sources.flows = flows;
    Ok(sources)
}

/// The origins that a run would get from a source, in any interval. If its state cannot be read, they
/// are those of its contract.
pub(crate) fn source_origins(
    pipeline: &Pipeline,
    (node, source): (&PipelineNode, &SourceNode),
    options: &RunOptions,
) -> ColumnOrigins {
    // The state of per-interval outputs is found by their template.
    let mut datasets = pipeline.dataset_paths(node.id);
    datasets.extend(Some(source.location.path.clone()).filter(|path| is_interval_template(path)));

    let source = &SourceNode {
        location: source.location.of_all_intervals(),
        ..source.clone()
    };
    let check = SourceCheck {
        pipeline,
        node,
        source,
        datasets,
        options,
    };

    if check.is_external() {
        return check.origins(&[]);
    }
    check.origins(&check.find(Lookup::StateOnly).unwrap_or_default())
}

struct SourceCheck<'a> {
    pipeline: &'a Pipeline,
    node: &'a PipelineNode,
    source: &'a SourceNode,
    /// See [`Pipeline::dataset_paths`].
    datasets: Vec<String>,
    options: &'a RunOptions,
}

impl SourceCheck<'_> {
    fn find(&self, lookup: Lookup) -> Result<Vec<StoredRows>, EngineError> {
        let (location, options) = (&self.source.location, self.options);
        let upstream = self.pipeline.sinks_read_by(self.node.id).cloned();
        let own = self.own_sinks().map(|sink| self.as_upstream(sink));
        let sinks: Vec<UpstreamSink> = upstream.chain(own).collect();

        let search = RowSearch {
            location,
            datasets: &self.datasets,
            sinks: &sinks,
            is_written: !sinks.is_empty() && !self.source.previous,
            is_previous_output: self.source.previous,
            options,
        };
        let found = search.find(lookup);
        let error = match found.and_then(|found| self.adopt(found).rows_or_denial(location)) {
            Ok(found) => return Ok(found),
            Err(error) => error,
        };

        // The source itself is probably unreadable too, and its error says more.
        let spec = SourceSpec {
            interrupt: &options.interrupt,
            is_previous_output: self.source.previous,
            ..SourceSpec::of(&self.node.name, location, self.contract(), &options.root)
        };
        match options.connectors.read(&spec, &ReadOptions::default()) {
            Err(StorageError::NoInput { .. }) => Ok(Vec::new()),
            Err(own) => Err(own.into()),
            Ok(_) => Err(error.into()),
        }
    }

    /// The sinks whose earlier output the source reads with `type=previous`.
    fn own_sinks(&self) -> impl Iterator<Item = &SinkNode> {
        let source = self.source;
        let sinks = self.pipeline.sinks.iter();
        sinks.filter(move |sink| source.previous && sink.location.path == source.location.path)
    }

    fn as_upstream(&self, sink: &SinkNode) -> UpstreamSink {
        let mut columns = sink.columns.iter();
        let is_sensitive =
            columns.any(|column| column.mask.is_some() || !sink.stored_labels(column).is_empty());

        UpstreamSink {
            scenario: self.pipeline.slug.clone(),
            path: sink.dataset_location().path,
            alternative_path: None,
            // A test provides the previous output without a state.
            is_sensitive: is_sensitive && self.options.recorded,
            masked_labels: sink.masked_labels(),
        }
    }

    /// Replaces a lost state of the previous output with the one that `--adopt` is about to commit.
    fn adopt(&self, mut found: FoundRows) -> FoundRows {
        if self.options.resolution != Resolution::Adopt || !self.source.previous {
            return found;
        }
        let Some(LostState { path, .. }) = found.lost.take() else {
            return found;
        };

        for sink in self.own_sinks() {
            let spec = dataset_spec(self.pipeline, sink, self.options);
            let mut layout = spec.layout.without_masks();
            layout.label_unmasked(&spec.masked_labels);

            let kind = RowsKind::of_path(&path);
            found
                .rows
                .push(StoredRows::new(&path, layout, &spec.scenario, kind));
        }
        found
    }

    fn contract(&self) -> Option<&Contract> {
        self.source.contract.as_ref().map(|bound| &bound.contract)
    }

    /// Whether no scenario of the workspace writes the source. An erasure takes the values of such a
    /// source as they are, so its state is not inherited.
    fn is_external(&self) -> bool {
        !self.source.previous && self.pipeline.sinks_read_by(self.node.id).next().is_none()
    }

    fn hash_schemes(&self, found: &[StoredRows]) -> ColumnSchemes {
        if self.is_external() {
            return ColumnSchemes::new();
        }
        self.inherit(found, StoredColumn::hash_schemes)
    }

    fn origins(&self, found: &[StoredRows]) -> ColumnOrigins {
        let is_external = self.is_external();
        let inherited = if is_external { &[] } else { found };
        let mut origins = self.inherit(inherited, Origin::of_stored);

        if let Some(contract) = self.contract() {
            for field in &contract.fields {
                let name = &field.name;
                let mut of_field = origins.remove(name).unwrap_or_default();
                of_field.extend(is_external.then(|| Origin::copy_of(&contract.name, name)));
                of_field.extend(Origin::referenced_by(contract, name));

                let of_field = of_field
                    .into_iter()
                    .map(|it| it.labeled(is_personal(field)));
                origins.insert(name.clone(), of_field.collect());
            }
        }
        origins
    }

    /// For each column of the source, the union of `values` over the stored columns that it reads.
    fn inherit<T: Ord + Clone>(
        &self,
        found: &[StoredRows],
        values: impl Fn(&StoredColumn) -> BTreeSet<T>,
    ) -> BTreeMap<String, BTreeSet<T>> {
        let mut inherited: BTreeMap<String, BTreeSet<T>> = BTreeMap::new();

        for rows in found.iter().filter(|rows| rows.is_read) {
            let matching = rows.matching(&self.source.location);
            for (position, column) in rows.layout.columns.iter().enumerate() {
                let stored = values(column);
                if stored.is_empty() {
                    continue;
                }

                let names = match self.contract() {
                    Some(contract) => {
                        let fields = matching.fields(&column.name, Some(position), contract);
                        fields.into_iter().map(|field| field.name.clone()).collect()
                    }
                    None => vec![column.name.clone()],
                };
                for name in names {
                    inherited.entry(name).or_default().extend(stored.clone());
                }
            }
        }
        inherited
    }

    fn compare(&self, found: &[StoredRows]) -> Result<(), EngineError> {
        let Some(contract) = self.contract() else {
            return Ok(());
        };

        for rows in found {
            let matching = rows.matching(&self.source.location);
            let keeps = |field: &Field, label: &PrivacyLabel| {
                // A field that receives several columns can declare only one of their categories.
                let has_category = matching == SourceColumnMatch::Unknown
                    && matches!(label, PrivacyLabel::Pii(_))
                    && field.sensitivity.pii.is_some();
                has_category || contract.protects(field, label)
            };

            for (position, column) in rows.labeled_columns() {
                let fields = matching.fields(&column.name, Some(position), contract);
                for field in fields.into_iter().filter(|it| !self.is_exempt(it, column)) {
                    let mut labels = column.labels.iter();
                    if let Some(label) = labels.find(|label| !keeps(field, label)) {
                        return Err(EngineError::StoredLabelLost {
                            source_name: self.node.name.clone(),
                            what: format!(
                                "the stored values of `{}` in `{}` have the label `{label}`, which \
                                 `{}.{}` lacks",
                                column.name, rows.path, contract.name, field.name
                            ),
                            remedy: rows.remedy(column),
                        });
                    }
                }
            }
        }
        Ok(())
    }

    fn is_exempt(&self, field: &Field, column: &StoredColumn) -> bool {
        // A preview hides every sensitive column, whatever its labels are.
        let is_hidden = !self.options.recorded && self.node.sensitive.contains(&field.name);

        // This very run lowers the labels of the columns that it writes without a mask.
        let is_adopted = self.source.previous
            && self.options.resolution == Resolution::Adopt
            && self
                .own_sinks()
                .flat_map(|sink| &sink.columns)
                .any(|written| written.name == column.name && written.mask.is_none());

        is_hidden || is_adopted
    }
}
