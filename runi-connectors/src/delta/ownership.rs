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
use runi_io::sink::SinkSpec;
use runi_model::ir::{MetadataColumn, WriteMode};

impl DeltaSinkTable {
    /// Fails if the load would destroy rows or columns of another tool. Only a full refresh may.
    pub(super) fn check_ownership(
        &self,
        found: &TableSnapshot,
        spec: &DatasetSpec,
    ) -> Result<(), StorageError> {
        match (&self.mode, spec.resolution) {
            (WriteMode::Append, _) | (_, Resolution::FullRefresh) => Ok(()),
            (mode, _) if mode.is_incremental() => self.check_update(found),
            (_, Resolution::Inspect) => Ok(()),
            (_, Resolution::Strict | Resolution::Adopt) => self.check_overwrite(found, spec),
        }
    }

    /// Fails if the sink omits a column of another tool, because an update replaces the whole row.
    fn check_update(&self, found: &TableSnapshot) -> Result<(), StorageError> {
        let is_managed = is_managed(found.config());
        let mut omitted = self.omitted(found);
        if is_managed && matches!(self.mode, WriteMode::History { .. }) {
            // Neither the layout nor the row count of a history shows who wrote a nested field, but
            // its stored versions keep their values.
            let table = found.config().logical_schema();
            omitted.retain(|path| table.field(path).is_some());
        }
        if omitted.is_empty() {
            return Ok(());
        }

        let (_, stored) = self.wait(self.load_with_state())?;
        let state = stored.state.as_ref();
        let records_no_layout = state.is_some_and(|state| state.layout.columns.is_empty());
        let columns = foreign_columns(omitted, &stored);
        if columns.is_empty() || is_managed && (records_no_layout || has_only_own_rows(&stored)) {
            return Ok(());
        }

        let error = IncompatibleTable::ForeignColumns(columns);
        Err(StorageError::sink(&self.sink, error.to_string()))
    }

    /// Fails if Runi does not manage the table, and has never loaded it or a column to be dropped.
    fn check_overwrite(
        &self,
        found: &TableSnapshot,
        spec: &DatasetSpec,
    ) -> Result<(), StorageError> {
        if is_managed(found.config()) {
            return Ok(());
        }

        let (_, stored) = self.wait(self.load_with_state())?;
        if stored.has_only_unknown_rows() {
            let table = self.wait(found.table())?;
            if !self.wait(was_loaded(table))? {
                return Err(StateConflict::ForeignRows.into_error(&self.sink, spec));
            }
        }

        let columns = foreign_columns(self.omitted(found), &stored);
        if columns.is_empty() {
            return Ok(());
        }
        Err(StateConflict::ForeignColumns { columns }.into_error(&self.sink, spec))
    }

    /// The columns and nested fields of the table that the sink does not write, except for metadata.
    fn omitted(&self, found: &TableSnapshot) -> Vec<String> {
        let mut paths = omitted_fields(&self.schema, &found.config().logical_schema(), "");
        paths.retain(|path| !is_reserved(path));
        paths
    }
}

/// Fails if a workspace setting alone would add metadata columns to the table of another tool.
pub(super) fn check_metadata_columns(
    spec: &SinkSpec<'_>,
    found: &TableSnapshot,
) -> Result<(), IncompatibleTable> {
    if !spec.inherits_metadata || is_managed(found.config()) {
        return Ok(());
    }

    let table = found.config().logical_schema();
    let mut names = spec.schema.fields().iter().map(|field| field.name());
    if names.any(|name| MetadataColumn::is_reserved(name) && table.field(name).is_none()) {
        return Err(IncompatibleTable::InheritedMetadata);
    }
    Ok(())
}

/// Whether Runi has written every row. This matters once a table was emptied, which resets its
/// layout but not its schema. After a change by another tool, the row count stays unknown.
fn has_only_own_rows(stored: &StoredDataset) -> bool {
    let row_count = stored.state.as_ref().and_then(|state| state.row_count);
    stored.integrity == RowIntegrity::Intact && row_count.is_some()
}

fn is_reserved(column: &str) -> bool {
    column == LOAD_COLUMN || MetadataColumn::is_reserved(column)
}

/// The `omitted` columns and nested fields, except for the columns that Runi has written before.
fn foreign_columns(mut omitted: Vec<String>, stored: &StoredDataset) -> Vec<String> {
    let layout = stored.state.as_ref().map(|state| &state.layout);

    omitted.retain(|name| layout.is_none_or(|layout| layout.column(name).is_none()));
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
