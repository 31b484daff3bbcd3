//! Checks the changes of a history that are older than what its table remembers.
//!
//! A table leaves out a version that changes nothing, and a delete of a row that is already gone.
//! Once they have expired, it is unknown how long an older change lasts. But a snapshot repeats its
//! old rows in every run, so these changes are compared with the stored versions before they are
//! rejected.

use super::set::Tombstones;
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
use runi_model::ir::{DataLocation, METADATA, SinkNode, VALID_FROM, VALID_TO};
use std::collections::BTreeMap;
use std::path::PathBuf;

const CONTEXT: &str = "cannot compare old rows with their history";

pub(super) struct ExpiredChanges {
    connectors: Connectors,
    location: DataLocation,
    root: PathBuf,
    contract: Contract,
    key: Vec<String>,
    /// The columns in which a difference makes a new version.
    values: Vec<String>,
    /// The hash of the values of each change, by its key and its position. `None` for a delete.
    changes: BTreeMap<(u64, Position), Option<u64>>,
}

impl ExpiredChanges {
    /// `schema` is that of the rows of `sink`.
    pub(super) fn new(sink: &SinkNode, schema: &SchemaRef, context: &RunContext) -> Self {
        let mut contract = contract_of(&sink.name, schema);
        contract
            .fields
            .retain(|field| !METADATA.contains(&field.name.as_str()));
        contract.drift.missing = OnFail::Warn;
        contract.drift.retyped = OnFail::Warn;

        let names = contract.fields.iter().map(|field| field.name.clone());
        let values = names
            .filter(|name| ![VALID_FROM, VALID_TO].contains(&name.as_str()))
            .collect();

        Self {
            connectors: context.connectors.clone(),
            location: context.connectors.written(&sink.location),
            root: context.root.clone(),
            contract,
            key: sink.mode.key().to_vec(),
            values,
            changes: BTreeMap::new(),
        }
    }

    /// Collects those `changes` of `batch` that may be older than an expired one.
    pub(super) fn add(
        &mut self,
        batch: &RecordBatch,
        changes: &[RowChange],
        stored: &Tombstones,
    ) -> Result<(), EngineError> {
        let is_old = |change: &RowChange| {
            stored.is_expired(change.position) || stored.precedes_expired_version(change.position)
        };
        if !changes.iter().any(is_old) {
            return Ok(());
        }

        for (change, values) in changes.iter().zip(hashes(batch, &self.values)?) {
            if is_old(change) {
                let values = (!change.is_delete).then_some(values);
                self.changes.insert((change.key, change.position), values);
            }
        }
        Ok(())
    }

    /// Whether an expired change might have ended one of the collected ones. Reads the table if
    /// there are any.
    pub(super) fn are_in_doubt(mut self, stored: &Tombstones) -> Result<bool, StorageError> {
        if self.changes.is_empty() {
            return Ok(false);
        }

        let mut changes = std::mem::take(&mut self.changes);
        let mut is_in_doubt = false;
        let name = &self.contract.name;
        let spec = SourceSpec::of(name, &self.location, Some(&self.contract), &self.root);
        read_all::<StorageError>(&self.connectors, &spec, &mut |decoded| {
            is_in_doubt |= !decoded.malformed.is_empty() || !decoded.failures.is_empty();
            is_in_doubt |= self
                .remove_covered(&decoded.rows.batch, &mut changes, stored)
                .map_err(StorageError::context(CONTEXT))?;
            Ok(())
        })?;

        // The others fall between versions, where only a delete can be missing.
        let mut others = changes.iter();
        Ok(is_in_doubt
            || others
                .any(|((_, position), values)| values.is_some() && stored.is_expired(*position)))
    }

    /// Removes the `changes` that fall within one of the `versions`. Returns whether one of them
    /// alters its version, and may be followed by an expired start that restores it.
    fn remove_covered(
        &self,
        versions: &RecordBatch,
        changes: &mut BTreeMap<(u64, Position), Option<u64>>,
        stored: &Tombstones,
    ) -> Result<bool, EngineError> {
        let times = |name: &str| positions(versions.column(index_of(versions, name)?));
        // A version without an end has the greatest position there.
        let periods = std::iter::zip(times(VALID_FROM)?, times(VALID_TO)?);
        let rows = std::iter::zip(
            hashes(versions, &self.key)?,
            hashes(versions, &self.values)?,
        );

        let mut is_in_doubt = false;
        for ((key, values), (start, end)) in rows.zip(periods) {
            let covered = changes.range((key, start)..(key, end.max(start)));
            let covered: Vec<(u64, Position)> = covered.map(|(change, _)| *change).collect();
            for (key, position) in covered {
                let is_same = changes.remove(&(key, position)) == Some(Some(values));
                is_in_doubt |= !is_same && stored.precedes_expired_version(position);
            }
        }
        Ok(is_in_doubt)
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
