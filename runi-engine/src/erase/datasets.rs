//! The sources and outputs of a workspace, with their column lineage.

use super::flow::{ColumnId, ValueFlow, ValueFlows, trace};
use runi_model::contract::{Contract, Mask};
use runi_model::glob::{matcher, parents};
use runi_model::ir::{DataLocation, Pipeline, RowRoute, SinkColumn, SinkNode, SourceNode};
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
}

#[derive(Debug)]
pub(super) struct ErasureDatasets<'a> {
    pub(super) all: Vec<ErasureDataset<'a>>,
    /// Each scenario with the columns of its nodes.
    pub(super) scenarios: Vec<(&'a Pipeline, Vec<ValueFlows>)>,
}

impl<'a> ErasureDatasets<'a> {
    /// Traces `pipelines`, which must be in dependency order.
    pub(super) fn new(pipelines: &'a [Pipeline]) -> Self {
        let mut found = Self {
            all: Vec::new(),
            scenarios: Vec::new(),
        };
        for pipeline in pipelines {
            let traced = trace(pipeline, &mut |source| found.add_source(source));
            for sink in pipeline
                .sinks
                .iter()
                .filter(|sink| sink.route != RowRoute::Invalid)
            {
                found.add_sink(pipeline, sink, traced.get(sink.input.index()));
            }
            found.scenarios.push((pipeline, traced));
        }
        found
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
        for origin in flow.origins.iter().filter_map(|origin| self.column(origin)) {
            whole.merge(&ValueFlow {
                origins: BTreeSet::new(),
                is_computed: false,
                ..origin.flow.clone()
            });
            forms.push(origin.form.clone());
        }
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

    fn add_source(&mut self, source: &'a SourceNode) -> Vec<usize> {
        // Its rows originate from the other sources.
        if source.previous {
            return Vec::new();
        }
        let location = source.location.of_all_intervals();
        let is_read = |dataset: &ErasureDataset<'_>| match dataset.sink {
            Some(sink) => reads(&location.path, &dataset.location, &sink.partition),
            None => dataset.location == location,
        };
        let mut read: Vec<usize> = self
            .all
            .iter()
            .enumerate()
            .filter(|(_, dataset)| is_read(dataset))
            .map(|(at, _)| at)
            .collect();

        if read.is_empty() {
            read.push(self.all.len());
            self.all.push(ErasureDataset {
                location,
                sink: None,
                contracts: Vec::new(),
                columns: BTreeMap::new(),
            });
        }

        for at in &read {
            let (Some(dataset), Some(binding)) = (self.all.get_mut(*at), &source.contract) else {
                continue;
            };
            // A reference has a copy of its writer's contract without the masks.
            let mut known = dataset.contracts.iter();
            if !known.any(|known| known.name == binding.contract.name) {
                dataset.contracts.push(&binding.contract);
            }
            if dataset.sink.is_none() {
                let plain = ErasureColumn {
                    flow: ValueFlow::default(),
                    form: Some(MaskChain::default()),
                };
                dataset.columns.extend(
                    binding
                        .contract
                        .fields
                        .iter()
                        .map(|field| (field.name.clone(), plain.clone())),
                );
            }
        }
        read
    }

    fn add_sink(&mut self, pipeline: &Pipeline, sink: &'a SinkNode, flows: Option<&ValueFlows>) {
        let column = |column: &SinkColumn| {
            let flow = flows
                .and_then(|flows| flows.get(&column.name))
                .filter(|_| !column.mask.as_ref().is_some_and(Mask::erases_value));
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

        let location = sink.location.of_all_intervals();
        let identity = LocationPattern::new(&location.path);
        let is_same = |dataset: &ErasureDataset<'_>| {
            dataset.sink.is_some() && LocationPattern::new(&dataset.location.path) == identity
        };
        let at = self.all.iter().position(is_same).unwrap_or(self.all.len());
        if at == self.all.len() {
            self.all.push(ErasureDataset {
                location,
                sink: Some(sink),
                contracts: Vec::new(),
                columns: BTreeMap::new(),
            });
        }
        let Some(dataset) = self.all.get_mut(at) else {
            return;
        };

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
