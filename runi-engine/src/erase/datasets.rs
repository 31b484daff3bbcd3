//! The sources and outputs of a workspace, with their column lineage.

use crate::lineage::{ColumnId, Derivation, SourceColumns, ValueFlow, ValueFlows, trace};
use crate::run::RunOptions;
use runi_io::StorageError;
use runi_model::contract::{Contract, Field, Mask};
use runi_model::glob::{matcher, parents};
use runi_model::ir::{
    DataLocation, Pipeline, PipelineNode, RowRoute, SinkColumn, SinkNode, SourceColumnMatch,
    SourceNode,
};
use runi_model::location_pattern::LocationPattern;
use std::collections::{BTreeMap, BTreeSet};

/// A `hash` or `tokenise` mask.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct KeyedMask {
    pub(super) mask: Mask,
    pub(super) category: Option<String>,
    /// The secret reference.
    pub(super) key: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct EncryptionMask {
    /// The secret reference.
    pub(super) key: String,
    pub(super) contract: String,
    pub(super) field: String,
}

/// The masks applied to a value, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct MaskChain {
    pub(super) keyed: Vec<KeyedMask>,
    pub(super) encrypted: Option<EncryptionMask>,
}

#[derive(Debug, Clone)]
pub(super) struct ErasureColumn {
    /// `origins` are the direct upstream columns. The flags cover the whole lineage, back to the
    /// original source.
    pub(super) flow: ValueFlow,
    /// `None` if the masked value cannot be matched, even with a key.
    pub(super) form: Option<MaskChain>,
}

#[derive(Debug)]
pub(super) struct ErasureDataset<'a> {
    /// A `*` stands for all intervals.
    pub(super) location: DataLocation,
    /// `None` if no scenario writes it.
    pub(super) sink: Option<&'a SinkNode>,
    /// The contracts of the sinks that write it and the sources that read it.
    pub(super) contracts: Vec<&'a Contract>,
    pub(super) columns: BTreeMap<String, ErasureColumn>,
    /// For each sink that writes it, the columns that it fills from direct upstream columns.
    pub(super) writers: Vec<ValueFlows>,
    /// The indexes of the datasets that its scenarios read.
    pub(super) inputs: BTreeSet<usize>,
    /// Whether it is a source that matches outputs as well as other files.
    pub(super) includes_outputs: bool,
}

impl<'a> ErasureDataset<'a> {
    fn new(location: DataLocation, sink: Option<&'a SinkNode>) -> Self {
        Self {
            location,
            sink,
            contracts: Vec::new(),
            columns: BTreeMap::new(),
            writers: Vec::new(),
            inputs: BTreeSet::new(),
            includes_outputs: false,
        }
    }

    /// The column of an output that a reader's `field` gets by position or under a former name.
    fn column_read_as<'s>(&'s self, field: &str, reader: &'s SourceNode) -> Option<&'s str> {
        let (sink, contract) = (self.sink?, &reader.contract.as_ref()?.contract);
        let written = sink.location.record_format();

        match SourceColumnMatch::of(written, reader.location.record_format()) {
            SourceColumnMatch::ByPosition => {
                let position = contract.fields.iter().position(|it| it.name == field)?;
                Some(&sink.columns.get(position)?.name)
            }
            // The current name takes precedence.
            SourceColumnMatch::ByName if !self.columns.contains_key(field) => {
                let renames = contract.renamed.iter().filter(|it| it.to == field);
                let mut former_names = renames.map(|it| it.from.as_str());
                former_names.find(|name| self.columns.contains_key(*name))
            }
            SourceColumnMatch::ByName | SourceColumnMatch::Unknown => None,
        }
    }

    /// Adds the contract of a reader. A reference has a copy of its writer's contract without the
    /// masks, which is skipped.
    fn add_contract(&mut self, contract: Option<&'a Contract>) {
        let is_new = |new: &&Contract| self.contracts.iter().all(|known| known.name != new.name);
        let contract = contract.filter(is_new);
        self.contracts.extend(contract);
    }
}

#[derive(Debug)]
pub(super) struct ErasureDatasets<'a> {
    pub(super) all: Vec<ErasureDataset<'a>>,
    /// Each scenario with the columns of its nodes.
    pub(super) scenarios: Vec<(&'a Pipeline, Vec<ValueFlows>)>,
}

impl<'a> ErasureDatasets<'a> {
    /// Traces `pipelines`, which must be in dependency order. Lists the files of each source that
    /// matches outputs, but may also match other files.
    pub(super) fn new(pipelines: &'a [Pipeline], options: &RunOptions) -> Self {
        let mut found = Self {
            all: Vec::new(),
            scenarios: Vec::new(),
        };
        for pipeline in pipelines {
            found.add_scenario(pipeline, options);
        }
        found
    }

    fn add_scenario(&mut self, pipeline: &'a Pipeline, options: &RunOptions) {
        let is_snapshot = |sink: &&SinkNode| {
            let mut sources = pipeline.sources();
            sources.any(|(_, it)| it.previous && it.location.path == sink.location.path)
        };
        let sinks = pipeline.sinks.iter();
        let (snapshots, others): (Vec<_>, Vec<_>) = sinks
            .filter(|sink| sink.route != RowRoute::Invalid)
            .partition(is_snapshot);

        // The earlier rows of a sink that is read with `type=previous` came from the other sources.
        let mut inputs = BTreeSet::new();
        let mut traced = trace(pipeline, &mut |node, source| {
            if source.previous {
                return SourceColumns::new();
            }
            let read = self.add_source(source, options);
            inputs.extend(&read);
            self.source_columns(node, source, &read)
        });
        for sink in &snapshots {
            self.add_sink(pipeline, sink, traced.get(sink.input.index()), &inputs);
        }

        if !snapshots.is_empty() {
            traced = trace(pipeline, &mut |node, source| {
                self.source_columns(node, source, &self.read_by(source))
            });
        }
        for sink in others {
            self.add_sink(pipeline, sink, traced.get(sink.input.index()), &inputs);
        }
        self.add_writers(pipeline, &traced);
        self.scenarios.push((pipeline, traced));
    }

    /// The columns that a source reads from the datasets with the indexes `read`.
    fn source_columns(
        &self,
        node: &PipelineNode,
        source: &SourceNode,
        read: &[usize],
    ) -> SourceColumns {
        let mut columns = SourceColumns::new();
        for &at in read {
            let dataset = self.all.get(at);
            for field in node.schema.names() {
                let written = dataset.and_then(|it| it.column_read_as(field, source));
                let id = (at, written.unwrap_or(field).to_owned());
                columns.entry(field.to_owned()).or_default().insert(id);
            }
        }
        columns
    }

    fn add_writers(&mut self, pipeline: &Pipeline, traced: &[ValueFlows]) {
        for sink in &pipeline.sinks {
            let flows = traced.get(sink.input.index());
            let filled = sink.columns.iter().filter_map(|column| {
                let flow = written_flow(flows?, column).filter(|it| !it.origins.is_empty())?;
                let mut flow = flow.clone();
                flow.is_computed |= Derivation::of_mask(column.mask.as_ref()) != Derivation::Copied;
                Some((column.name.clone(), flow))
            });

            if let Some(dataset) = self.written_by(sink).and_then(|at| self.all.get_mut(at)) {
                dataset.writers.push(filled.collect());
            }
        }
    }

    /// The index of the dataset that a sink writes.
    pub(super) fn written_by(&self, sink: &SinkNode) -> Option<usize> {
        let location = sink.location.of_all_intervals();
        let identity = LocationPattern::new(&location.path);
        self.all.iter().position(|dataset| {
            dataset.sink.is_some() && LocationPattern::new(&dataset.location.path) == identity
        })
    }

    pub(super) fn column(&self, (dataset, name): &ColumnId) -> Option<&ErasureColumn> {
        self.all.get(*dataset)?.columns.get(name)
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = (ColumnId, &ErasureColumn)> {
        let all = self.all.iter().enumerate();
        all.flat_map(|(at, dataset)| {
            dataset
                .columns
                .iter()
                .map(move |(name, column)| ((at, name.clone()), column))
        })
    }

    /// The columns for a field of a contract.
    pub(super) fn field_columns(&self, contract: &str, field: &str) -> Vec<ColumnId> {
        let has = |dataset: &ErasureDataset<'_>| {
            dataset.columns.contains_key(field)
                && dataset.contracts.iter().any(|own| own.name == contract)
        };
        self.all
            .iter()
            .enumerate()
            .filter(|(_, dataset)| has(dataset))
            .map(|(at, _)| (at, field.to_owned()))
            .collect()
    }

    pub(super) fn contracts(&self) -> BTreeMap<&'a str, &'a Contract> {
        self.all
            .iter()
            .flat_map(|dataset| dataset.contracts.iter().copied())
            .map(|contract| (contract.name.as_str(), contract))
            .collect()
    }

    /// Extends `found` with all downstream columns.
    pub(super) fn downstream(&self, mut found: BTreeSet<ColumnId>) -> BTreeSet<ColumnId> {
        loop {
            let is_new = |(id, column): &(ColumnId, &ErasureColumn)| {
                !found.contains(id) && !column.flow.origins.is_disjoint(&found)
            };
            let new: Vec<ColumnId> = self.columns().filter(is_new).map(|(id, _)| id).collect();
            if new.is_empty() {
                return found;
            }
            found.extend(new);
        }
    }

    /// Combines a step's column with its lineage through upstream scenarios.
    pub(super) fn resolve(&self, flow: &ValueFlow) -> ErasureColumn {
        let mut whole = flow.clone();
        let mut forms = Vec::new();
        let mut has_mixed_origin = flow.is_computed || flow.origins.is_empty();
        for origin in flow.origins.iter().filter_map(|origin| self.column(origin)) {
            whole.merge(&ValueFlow {
                origins: BTreeSet::new(),
                is_computed: false,
                ..origin.flow.clone()
            });
            has_mixed_origin |= origin.flow.has_mixed_case;
            forms.push(origin.form.clone());
        }
        whole.has_mixed_case = flow.has_mixed_case && has_mixed_origin;

        forms.dedup();
        let form = match forms.as_slice() {
            _ if flow.is_computed => Some(MaskChain::default()),
            [] => Some(MaskChain::default()),
            [form] => form
                .clone()
                .filter(|form| !flow.is_cleaned || *form == MaskChain::default()),
            _ => None,
        };
        ErasureColumn { flow: whole, form }
    }

    /// The outputs that a source reads or, if there are none, the source itself.
    fn read_by(&self, source: &SourceNode) -> Vec<usize> {
        let location = source.location.of_all_intervals();
        let is_read = |dataset: &ErasureDataset<'_>| match dataset.sink {
            Some(sink) => reads(&location.path, &dataset.location, &sink.partition),
            None => dataset.location == location && !dataset.includes_outputs,
        };

        let all = self.all.iter().enumerate();
        all.filter_map(|(at, dataset)| is_read(dataset).then_some(at))
            .collect()
    }

    fn add_source(&mut self, source: &'a SourceNode, options: &RunOptions) -> Vec<usize> {
        let location = source.location.of_all_intervals();
        let contract = source.contract.as_ref().map(|binding| &binding.contract);
        let mut outputs = self.read_by(source);
        outputs.retain(|at| self.all.get(*at).is_some_and(|it| it.sink.is_some()));

        if outputs.is_empty() {
            return vec![self.add_external(location, contract, &[])];
        }
        if self.matches_other_files(&location, &outputs, options) {
            self.add_external(location, contract, &outputs);
        }
        for at in &outputs {
            if let Some(output) = self.all.get_mut(*at) {
                output.add_contract(contract);
            }
        }
        outputs
    }

    /// Whether a source has files that belong to none of the `outputs` that it reads.
    fn matches_other_files(
        &self,
        source: &DataLocation,
        outputs: &[usize],
        options: &RunOptions,
    ) -> bool {
        let outputs = Vec::from_iter(outputs.iter().filter_map(|at| self.all.get(*at)));
        let pattern = LocationPattern::new(&source.path);
        let is_inside = |output: &&ErasureDataset<'_>| {
            LocationPattern::new(&output.location.path).contains(&pattern)
        };
        if source.format.is_table() || source.format.is_log() || outputs.iter().any(is_inside) {
            return false;
        }

        let is_output = |file: &String| {
            let mut outputs = outputs.iter();
            outputs.any(|output| reads(file, &output.location, &[]))
        };
        match options.connectors.file_names(source, &options.root) {
            Ok(files) => !files.iter().all(is_output),
            Err(StorageError::NoInput { .. }) => false,
            // The search reports this error.
            Err(_) => true,
        }
    }

    /// Adds a source that no scenario writes, and returns its index. If it also matches `outputs`, its
    /// other files are taken to have the same columns and masks.
    fn add_external(
        &mut self,
        location: DataLocation,
        contract: Option<&'a Contract>,
        outputs: &[usize],
    ) -> usize {
        let column = |field: &Field| {
            let origins = outputs.iter().map(|at| (*at, field.name.clone()));
            let flow = ValueFlow {
                origins: origins.filter(|id| self.column(id).is_some()).collect(),
                has_mixed_case: true,
                ..ValueFlow::default()
            };
            (field.name.clone(), self.resolve(&flow))
        };
        let fields = contract.into_iter().flat_map(|contract| &contract.fields);
        let columns: Vec<_> = fields.map(column).collect();

        let mut known = self.all.iter();
        let at = known.position(|it| it.sink.is_none() && it.location == location);
        let at = at.unwrap_or_else(|| {
            self.all.push(ErasureDataset {
                includes_outputs: !outputs.is_empty(),
                ..ErasureDataset::new(location, None)
            });
            self.all.len() - 1
        });

        if let Some(dataset) = self.all.get_mut(at) {
            dataset.add_contract(contract);
            dataset.columns.extend(columns);
        }
        at
    }

    fn add_sink(
        &mut self,
        pipeline: &Pipeline,
        sink: &'a SinkNode,
        flows: Option<&ValueFlows>,
        inputs: &BTreeSet<usize>,
    ) {
        let column = |column: &SinkColumn| {
            let flow = flows.and_then(|flows| written_flow(flows, column));
            let ErasureColumn { flow, form } = self.resolve(&flow.cloned().unwrap_or_default());
            (
                column.name.clone(),
                ErasureColumn {
                    flow,
                    form: form.and_then(|form| apply_mask(form, pipeline, sink, column)),
                },
            )
        };
        let columns: Vec<_> = sink.columns.iter().map(column).collect();

        let at = self.written_by(sink).unwrap_or_else(|| {
            let location = sink.location.of_all_intervals();
            self.all.push(ErasureDataset::new(location, Some(sink)));
            self.all.len() - 1
        });
        let Some(dataset) = self.all.get_mut(at) else {
            return;
        };

        dataset.inputs.extend(inputs);
        dataset
            .contracts
            .extend(sink.contract.iter().map(|binding| &binding.contract));
        for (name, new) in columns {
            let known = dataset.columns.entry(name).or_insert_with(|| new.clone());
            known.flow.merge(&new.flow);
            known.form = known
                .form
                .take()
                .filter(|form| Some(form) == new.form.as_ref());
        }
    }
}

/// The flow of a sink's column, unless its mask leaves nothing of the value.
fn written_flow<'f>(flows: &'f ValueFlows, column: &SinkColumn) -> Option<&'f ValueFlow> {
    let is_erased = column.mask.as_ref().is_some_and(Mask::erases_value);
    flows.get(&column.name).filter(|_| !is_erased)
}

fn apply_mask(
    mut form: MaskChain,
    pipeline: &Pipeline,
    sink: &SinkNode,
    column: &SinkColumn,
) -> Option<MaskChain> {
    let Some(mask) = &column.mask else {
        return Some(form);
    };

    match mask {
        _ if form.encrypted.is_some() => return None,
        Mask::Hash | Mask::Tokenise => {
            form.keyed.push(KeyedMask {
                mask: mask.clone(),
                category: column.category.clone(),
                key: pipeline.mask_key.clone()?,
            });
        }
        Mask::Encrypt => {
            let contract = sink.contract.as_ref()?.contract.name.clone();
            form.encrypted = Some(EncryptionMask {
                key: pipeline.encryption_key.clone()?,
                contract,
                field: column.name.clone(),
            });
        }
        Mask::Null | Mask::Redact | Mask::Partial { .. } | Mask::Generalise { .. } => return None,
    }
    Some(form)
}

/// Whether a source with this path or glob reads an output.
pub(super) fn reads(source: &str, output: &DataLocation, partition: &[String]) -> bool {
    let [source, written] = [source, output.path.as_str()].map(LocationPattern::new);
    if !source.may_share_account(&written) {
        return false;
    }

    let (source, written) = (source.canonical(), written.canonical());
    let (source, written) = (source.as_str(), written.as_str());
    let matches = |glob: &str, path: &str| matcher(glob).is_some_and(|glob| glob.is_match(path));
    source == written
        || parents(source).any(|parent| parent == written)
        || !output.format.is_table() && parents(written).any(|parent| parent == source)
        || matches(source, written)
        || matches(written, source)
        || output
            .partition_files(partition)
            .is_some_and(|files| matches(source, &LocationPattern::new(&files).canonical()))
}
