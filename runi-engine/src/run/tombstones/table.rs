//! Reads the stored versions of a history, to compare the rows of a load with them.

use super::writer::RowChange;
use crate::error::EngineError;
use crate::run::context::RunContext;
use crate::run::since::{Position, hash_columns, positions};
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use runi_io::StorageError;
use runi_io::connector::{Connectors, contract_of, read_all};
use runi_io::source::SourceSpec;
use runi_model::contract::{Contract, OnFail};
use runi_model::ir::{DataLocation, MetadataColumn, SinkNode, VALID_FROM, VALID_TO};
use std::collections::BTreeMap;
use std::path::PathBuf;

const CONTEXT: &str = "cannot compare rows with their history";

pub(super) struct HistoryTable {
    connectors: Connectors,
    location: DataLocation,
    root: PathBuf,
    contract: Contract,
    key: Vec<String>,
    /// The columns that are compared.
    values: Vec<String>,
}

pub(super) struct StoredVersion {
    /// The hash of its key.
    pub(super) key: u64,
    /// See [`HistoryTable::value_hashes`].
    pub(super) values: u64,
    pub(super) start: Position,
    /// The greatest position if the version is current.
    pub(super) end: Position,
}

/// Changes of a load, which are later compared with the versions in `table`.
pub(super) struct CollectedChanges {
    pub(super) table: HistoryTable,
    /// The hash of the values of each change, by its key and its position. `None` for a delete.
    pub(super) changes: BTreeMap<(u64, Position), Option<u64>>,
}

impl CollectedChanges {
    pub(super) fn new(table: HistoryTable) -> Self {
        Self {
            table,
            changes: BTreeMap::new(),
        }
    }

    /// Collects those `changes` of `batch` that pass the `filter`.
    pub(super) fn add(
        &mut self,
        batch: &RecordBatch,
        changes: &[RowChange],
        filter: impl Fn(&RowChange) -> bool,
    ) -> Result<(), StorageError> {
        if !changes.iter().any(&filter) {
            return Ok(());
        }

        for (change, values) in changes.iter().zip(self.table.value_hashes(batch)?) {
            if filter(change) {
                let values = (!change.is_delete).then_some(values);
                self.changes.insert((change.key, change.position), values);
            }
        }
        Ok(())
    }
}

impl HistoryTable {
    /// `schema` is that of the rows of `sink`. `key` has the order in which the tombstones hash its
    /// columns. The `ignored` columns are not compared.
    pub(super) fn new(
        sink: &SinkNode,
        schema: &SchemaRef,
        key: Vec<String>,
        ignored: &[String],
        context: &RunContext,
    ) -> Self {
        let mut contract = contract_of(&sink.name, schema);
        contract
            .fields
            .retain(|field| !MetadataColumn::is_reserved(&field.name));
        contract.drift.missing = OnFail::Warn;
        contract.drift.retyped = OnFail::Warn;

        let names = contract.fields.iter().map(|field| field.name.clone());
        let values = names
            .filter(|name| ![VALID_FROM, VALID_TO].contains(&name.as_str()))
            .filter(|name| !ignored.contains(name))
            .collect();

        Self {
            connectors: context.connectors.clone(),
            location: context.connectors.written(&sink.location),
            root: context.root.clone(),
            contract,
            key,
            values,
        }
    }

    /// The hash of the compared columns of each row.
    fn value_hashes(&self, batch: &RecordBatch) -> Result<Vec<u64>, StorageError> {
        hashes(batch, &self.values).map_err(StorageError::context(CONTEXT))
    }

    /// Calls `each` with every version. Returns whether all of them have the types of the sink.
    pub(super) fn scan(&self, each: &mut dyn FnMut(StoredVersion)) -> Result<bool, StorageError> {
        let name = &self.contract.name;
        let spec = SourceSpec::of(name, &self.location, Some(&self.contract), &self.root);

        let mut is_readable = true;
        read_all::<StorageError>(&self.connectors, &spec, &mut |decoded| {
            is_readable &= decoded.malformed.is_empty() && decoded.failures.is_empty();
            self.visit(&decoded.rows.batch, each)
                .map_err(StorageError::context(CONTEXT))
        })?;
        Ok(is_readable)
    }

    fn visit(
        &self,
        versions: &RecordBatch,
        each: &mut dyn FnMut(StoredVersion),
    ) -> Result<(), EngineError> {
        let times = |name: &str| positions(versions.column(index_of(versions, name)?));
        let periods = std::iter::zip(times(VALID_FROM)?, times(VALID_TO)?);
        let rows = std::iter::zip(
            hashes(versions, &self.key)?,
            hashes(versions, &self.values)?,
        );

        for ((key, values), (start, end)) in rows.zip(periods) {
            each(StoredVersion {
                key,
                values,
                start,
                end,
            });
        }
        Ok(())
    }
}

fn index_of(batch: &RecordBatch, name: &str) -> Result<usize, EngineError> {
    let index = batch.schema_ref().index_of(name);
    index.map_err(EngineError::context(CONTEXT))
}

/// The hash of the columns with these `names`, for each row.
fn hashes(batch: &RecordBatch, names: &[String]) -> Result<Vec<u64>, EngineError> {
    let indexes = names.iter().map(|name| index_of(batch, name));
    hash_columns(batch, &indexes.collect::<Result<Vec<_>, _>>()?, None)
}
