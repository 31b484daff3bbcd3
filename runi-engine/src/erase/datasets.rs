//! All sources and outputs of a workspace, and where their columns come from.

use super::flow::{ColumnId, Flow, Flows, trace};
use runi_model::contract::{Contract, Mask};
use runi_model::glob::{matcher, parents, trim_path};
use runi_model::ir::{Location, Pipeline, Route, SinkColumn, SinkNode, SourceNode};
use std::collections::{BTreeMap, BTreeSet};

/// The mask `hash` or `tokenise`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Keyed {
    pub(super) mask: Mask,
    pub(super) category: Option<String>,
    /// The reference of the secret.
    pub(super) key: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Encrypted {
    /// The reference of the secret.
    pub(super) key: String,
    pub(super) contract: String,
    pub(super) field: String,
}

/// The masks that a value has passed, in this order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Form {
    pub(super) keyed: Vec<Keyed>,
    pub(super) encrypted: Option<Encrypted>,
}

#[derive(Debug, Clone)]
pub(super) struct DatasetColumn {
    /// Its origins are columns of other datasets. The other facts are about the whole way from the first source.
    pub(super) flow: Flow,
    /// `None` if no key tells which value a cell has.
    pub(super) form: Option<Form>,
}

#[derive(Debug)]
pub(super) struct Dataset<'a> {
    /// A `*` stands for all intervals.
    pub(super) location: Location,
    /// `None` if no scenario writes it.
    pub(super) sink: Option<&'a SinkNode>,
    /// Those of its sinks and of the sources that read it.
    pub(super) contracts: Vec<&'a Contract>,
    pub(super) columns: BTreeMap<String, DatasetColumn>,
}

#[derive(Debug)]
pub(super) struct Datasets<'a> {
    pub(super) all: Vec<Dataset<'a>>,
    /// Each scenario with the columns of its nodes.
    pub(super) scenarios: Vec<(&'a Pipeline, Vec<Flows>)>,
}

impl<'a> Datasets<'a> {
    /// The writers of a dataset must come before its readers.
    pub(super) fn of(pipelines: &'a [Pipeline]) -> Self {
        let mut found = Self {
            all: Vec::new(),
            scenarios: Vec::new(),
        };
        for pipeline in pipelines {
            let traced = trace(pipeline, &mut |source| found.add_source(source));
            for sink in pipeline
                .sinks
                .iter()
                .filter(|sink| sink.route != Route::Invalid)
            {
                found.add_sink(pipeline, sink, traced.get(sink.input.index()));
            }
            found.scenarios.push((pipeline, traced));
        }
        found
    }

    pub(super) fn column(&self, (dataset, name): &ColumnId) -> Option<&DatasetColumn> {
        self.all.get(*dataset)?.columns.get(name)
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = (ColumnId, &DatasetColumn)> {
        let all = self.all.iter().enumerate();
        all.flat_map(|(at, dataset)| {
            dataset
                .columns
                .iter()
                .map(move |(name, column)| ((at, name.clone()), column))
        })
    }

    /// The columns for a field of a contract.
    pub(super) fn of_field(&self, contract: &str, field: &str) -> Vec<ColumnId> {
        let has = |dataset: &Dataset<'_>| {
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

    /// These columns, and all that are computed from them.
    pub(super) fn downstream(&self, mut found: BTreeSet<ColumnId>) -> BTreeSet<ColumnId> {
        loop {
            let is_new = |(id, column): &(ColumnId, &DatasetColumn)| {
                !found.contains(id) && !column.flow.origins.is_disjoint(&found)
            };
            let new: Vec<ColumnId> = self.columns().filter(is_new).map(|(id, _)| id).collect();
            if new.is_empty() {
                return found;
            }
            found.extend(new);
        }
    }

    /// A column of a step, with what happened to its values in earlier scenarios.
    pub(super) fn resolve(&self, flow: &Flow) -> DatasetColumn {
        let mut whole = flow.clone();
        let mut forms = Vec::new();
        for origin in flow.origins.iter().filter_map(|origin| self.column(origin)) {
            whole.merge(&Flow {
                origins: BTreeSet::new(),
                is_computed: false,
                ..origin.flow.clone()
            });
            forms.push(origin.form.clone());
        }
        forms.dedup();
        let form = match forms.as_slice() {
            _ if flow.is_computed => Some(Form::default()),
            [] => Some(Form::default()),
            [form] => form
                .clone()
                .filter(|form| !flow.is_cleaned || *form == Form::default()),
            _ => None,
        };
        DatasetColumn { flow: whole, form }
    }

    fn add_source(&mut self, source: &'a SourceNode) -> Vec<usize> {
        // Its rows come from the other sources.
        if source.previous {
            return Vec::new();
        }
        let location = source.location.of_all_intervals();
        let is_read = |dataset: &Dataset<'_>| match dataset.sink {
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
            self.all.push(Dataset {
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
            dataset.contracts.push(&binding.contract);
            if dataset.sink.is_none() {
                let plain = DatasetColumn {
                    flow: Flow::default(),
                    form: Some(Form::default()),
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

    fn add_sink(&mut self, pipeline: &Pipeline, sink: &'a SinkNode, flows: Option<&Flows>) {
        let column = |column: &SinkColumn| {
            let flow = flows
                .and_then(|flows| flows.get(&column.name))
                .filter(|_| !column.mask.as_ref().is_some_and(Mask::erases_value));
            let DatasetColumn { flow, form } = self.resolve(&flow.cloned().unwrap_or_default());
            (
                column.name.clone(),
                DatasetColumn {
                    flow,
                    form: form.and_then(|form| masked(form, pipeline, sink, column)),
                },
            )
        };
        let columns: Vec<_> = sink.columns.iter().map(column).collect();

        let location = sink.location.of_all_intervals();
        let is_same = |dataset: &Dataset<'_>| {
            dataset.sink.is_some() && trim_path(&dataset.location.path) == trim_path(&location.path)
        };
        let at = self.all.iter().position(is_same).unwrap_or(self.all.len());
        if at == self.all.len() {
            self.all.push(Dataset {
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

fn masked(
    mut form: Form,
    pipeline: &Pipeline,
    sink: &SinkNode,
    column: &SinkColumn,
) -> Option<Form> {
    let Some(mask) = &column.mask else {
        return Some(form);
    };

    match mask {
        _ if form.encrypted.is_some() => return None,
        Mask::Hash | Mask::Tokenise => {
            form.keyed.push(Keyed {
                mask: mask.clone(),
                category: column.category.clone(),
                key: pipeline.mask_key.clone()?,
            });
        }
        Mask::Encrypt => {
            let contract = sink.contract.as_ref()?.contract.name.clone();
            form.encrypted = Some(Encrypted {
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
pub(super) fn reads(source: &str, output: &Location, partition: &[String]) -> bool {
    let (source, written) = (trim_path(source), trim_path(&output.path));
    let matches = |glob: &str, path: &str| matcher(glob).is_some_and(|glob| glob.is_match(path));
    source == written
        || parents(source).any(|parent| parent == written)
        || !output.format.is_table() && parents(written).any(|parent| parent == source)
        || matches(source, written)
        || matches(written, source)
        || output
            .partition_files(partition)
            .is_some_and(|files| matches(source, &files))
}
