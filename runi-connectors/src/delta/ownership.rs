//! Protects the data that other tools have written to a table.

use super::DeltaSinkTable;
use super::cache::TableSnapshot;
use super::error::IncompatibleTable;
use super::schema::is_managed;
use super::state::was_loaded;
use deltalake_core::kernel::{DataType, StructType};
use runi_io::StorageError;
use runi_io::dataset::{
    DatasetSpec, LOAD_COLUMN, Resolution, RowIntegrity, StateConflict, StoredDataset,
};
use runi_model::ir::{MetadataColumn, WriteMode};

impl DeltaSinkTable {
    /// Fails if the load would destroy rows or columns of another tool. `--adopt` confirms an
    /// overwrite, but not an update: it promises to keep the rows of a sink that updates them.
    pub(super) fn check_ownership(
        &self,
        found: &TableSnapshot,
        spec: &DatasetSpec,
    ) -> Result<(), StorageError> {
        let updates_rows = self.keeps_rows && self.mode != WriteMode::Append;
        let is_unconfirmed_overwrite =
            !self.mode.is_incremental() && spec.resolution == Resolution::Strict;
        let is_managed = is_managed(found.config());
        if updates_rows && is_managed {
            return self.check_added_columns(found);
        }
        if is_managed || !(updates_rows || is_unconfirmed_overwrite) {
            return Ok(());
        }

        let (_, stored) = self.wait(self.load_with_state())?;
        let omitted = omitted_fields(&self.schema, &found.config().logical_schema(), "");
        let columns = foreign_columns(omitted, &stored);

        if is_unconfirmed_overwrite && stored.has_only_unknown_rows() {
            let table = self.wait(found.table())?;
            if !self.wait(was_loaded(table))? {
                return Err(StateConflict::ForeignRows.into_error(&self.sink, spec));
            }
        }

        if updates_rows || columns.is_empty() {
            return self.reject_update_of(columns);
        }
        Err(StateConflict::ForeignColumns { columns }.into_error(&self.sink, spec))
    }

    /// Fails if another tool has added columns to a managed table, and has changed its rows. The
    /// other omitted columns and fields of such a table were removed from the sink's contract.
    fn check_added_columns(&self, found: &TableSnapshot) -> Result<(), StorageError> {
        let table = found.config().logical_schema();
        let mut omitted: Vec<String> = table.fields().map(|it| it.name().clone()).collect();
        omitted.retain(|name| self.schema.field(name).is_none() && !is_reserved(name));
        if omitted.is_empty() {
            return Ok(());
        }

        let (_, stored) = self.wait(self.load_with_state())?;
        if stored.state.is_none() || stored.integrity == RowIntegrity::Intact {
            return Ok(());
        }
        self.reject_update_of(foreign_columns(omitted, &stored))
    }

    /// Fails if there are any `columns`, because an update replaces the whole row.
    fn reject_update_of(&self, columns: Vec<String>) -> Result<(), StorageError> {
        if columns.is_empty() {
            return Ok(());
        }

        let error = IncompatibleTable::ForeignColumns(columns);
        Err(StorageError::sink(&self.sink, error.to_string()))
    }
}

fn is_reserved(column: &str) -> bool {
    column == LOAD_COLUMN || MetadataColumn::is_reserved(column)
}

/// The `omitted` columns and nested fields, except for the columns that Runi has written before.
fn foreign_columns(mut omitted: Vec<String>, stored: &StoredDataset) -> Vec<String> {
    let layout = stored.state.as_ref().map(|state| &state.layout);

    omitted.retain(|name| {
        !is_reserved(name) && layout.is_none_or(|layout| layout.column(name).is_none())
    });
    omitted
}

/// The paths of the fields that only `table` has, at any depth.
fn omitted_fields(ours: &StructType, table: &StructType, prefix: &str) -> Vec<String> {
    let mut paths = Vec::new();
    for stored in table.fields() {
        let path = format!("{prefix}{}", stored.name());
        match ours.field(stored.name()) {
            Some(field) => paths.extend(omitted_in(field.data_type(), stored.data_type(), &path)),
            None => paths.push(path),
        }
    }
    paths
}

fn omitted_in(ours: &DataType, table: &DataType, path: &str) -> Vec<String> {
    match (ours, table) {
        (DataType::Struct(ours), DataType::Struct(table)) => {
            omitted_fields(ours, table, &format!("{path}."))
        }
        (DataType::Array(ours), DataType::Array(table)) => {
            omitted_in(ours.element_type(), table.element_type(), path)
        }
        (DataType::Map(ours), DataType::Map(table)) => {
            let mut paths = omitted_in(ours.key_type(), table.key_type(), path);
            paths.extend(omitted_in(ours.value_type(), table.value_type(), path));
            paths
        }
        _ => Vec::new(),
    }
}
