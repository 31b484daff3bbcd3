//! Protects the data that other tools have written to a table.
//!
//! A column or a nested field belongs to whoever has added it. Table properties record what Runi has
//! done, so that they change together with the schema, and do not depend on the state.
//!
//! The record has only names, and cannot tell one sink from another. It therefore has no say in which
//! values an upsert keeps, and only decides whether a load that cannot keep them fails.

use super::DeltaSinkTable;
use super::cache::TableSnapshot;
use super::error::IncompatibleTable;
use super::mapping;
use super::nested::{FieldPath, nested_fields, values_at};
use super::old_files::{OldFile, RowSubset};
use super::replace::candidates;
use super::schema::is_managed;
use arrow::array::Array;
use arrow::datatypes::Schema;
use buoyant_kernel::table_configuration::TableConfiguration;
use deltalake_core::DeltaResult;
use deltalake_core::kernel::{DataType, Metadata, MetadataExt, StructType};
use deltalake_core::table::state::DeltaTableState;
use runi_formats::encode::EncodeError;
use runi_formats::parquet::MappingMode;
use runi_io::StorageError;
use runi_io::dataset::{DatasetSpec, LOAD_COLUMN, LoadId, Resolution, StateConflict};
use runi_io::sink::SinkSpec;
use runi_model::ir::{MetadataColumn, WriteMode};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The table property with the fields that belong to Runi, as a JSON array of [`FieldPath`]s.
const OWN_FIELDS: &str = "runi.fields";

/// The property that an unmanaged table has while Runi's last load is an overwrite.
const OVERWRITTEN: &str = "runi.overwritten";

impl DeltaSinkTable {
    /// The columns that an upsert omits, and whose stored values it keeps, whoever has added them.
    ///
    /// # Errors
    /// If the upsert would lose the values of a field of another tool.
    pub(super) fn columns_to_keep(
        &self,
        config: &TableConfiguration,
    ) -> Result<Vec<String>, IncompatibleTable> {
        if !self.keeps_rows || !self.mode.is_upsert() {
            return Ok(Vec::new());
        }

        // Without a unique key, no new row is the successor of a particular stored one.
        let updates_rows = self.counts_updates || matches!(self.mode, WriteMode::History { .. });
        let table = config.logical_schema();
        let kept: Vec<String> = table
            .fields()
            .filter(|column| updates_rows && !has_variant(column.data_type()))
            .map(|column| column.name().clone())
            .filter(|name| !is_metadata_column(name) && !self.schema.contains(name))
            .collect();

        let lost = self.lost_fields(config, &kept);
        if lost.is_empty() {
            return Ok(kept);
        }
        Err(IncompatibleTable::ForeignColumns(dotted(&lost)))
    }

    /// Fails if the stored rows of an interval have values in fields of other tools that their
    /// replacements would lack. The commit fails if another writer changes these rows after `state`.
    ///
    /// `--force` does not lift this check, because it is the usual way to reload an interval.
    pub(super) fn check_reload(
        &self,
        state: &DeltaTableState,
        load: LoadId,
    ) -> Result<(), StorageError> {
        let config = state.snapshot().table_configuration();
        let lost = self.lost_fields(config, &self.kept_columns);
        if lost.is_empty() {
            return Ok(());
        }

        // A field that is newer than the mapping of this load would seem to be null.
        let rejected = |error: IncompatibleTable| StorageError::sink(&self.sink, error.to_string());
        let is_mapped = self.mapping.mode != MappingMode::None;
        if is_mapped && self.mapping != mapping::of_load(&self.schema, config) {
            return Err(rejected(IncompatibleTable::ChangedMapping));
        }

        let files = candidates(state, Some(load), false);
        for mut file in self.old_files(files.into_iter().map(|it| it.file).collect())? {
            self.check_interrupt()?;
            let stored = file.schema();
            let mut columns = stored.fields().to_vec();
            columns.retain(|column| lost.iter().any(|path| path.first() == Some(column.name())));
            if columns.is_empty() {
                continue;
            }

            file.search_load(&self.sink, load)?;
            let filled = filled_fields(&file, Schema::new(columns), &lost)
                .map_err(|error| error.at(&self.sink, file.file.path()))?;
            if !filled.is_empty() {
                return Err(rejected(IncompatibleTable::ForeignValues(dotted(&filled))));
            }
        }
        Ok(())
    }

    /// Fails if an overwrite would destroy rows or columns of another tool's table. Only a full
    /// refresh may.
    pub(super) fn check_overwrite(
        &self,
        found: &TableSnapshot,
        spec: &DatasetSpec,
    ) -> Result<(), StorageError> {
        let config = found.config();
        let is_checked = matches!(spec.resolution, Resolution::Strict | Resolution::Adopt);
        if !is_checked || self.mode.is_incremental() || is_managed(config) {
            return Ok(());
        }

        let columns = dotted(&self.omitted_foreign(config));
        if !columns.is_empty() {
            return Err(StateConflict::ForeignColumns { columns }.into_error(&self.sink, spec));
        }

        if !config.metadata().configuration().contains_key(OVERWRITTEN) {
            let (_, stored) = self.wait(self.load_with_state())?;
            if stored.has_rows {
                return Err(StateConflict::ForeignRows.into_error(&self.sink, spec));
            }
        }
        Ok(())
    }

    /// Records a load in the `metadata` that it commits. `columns` are those after the commit.
    ///
    /// A change of the metadata fails the transactions of other writers. Appends and upserts
    /// therefore leave it alone, unless the schema has changed or they follow an overwrite.
    pub(super) fn record_ownership(
        &self,
        mut metadata: Metadata,
        config: &TableConfiguration,
        columns: &StructType,
    ) -> DeltaResult<Metadata> {
        let is_overwrite = !self.mode.is_incremental();
        let (earlier, existing) = (own_fields(config), field_paths(&config.logical_schema()));
        let mut own = field_paths(columns);
        own.retain(|path| is_overwrite || earlier.contains(path) || !existing.contains(path));

        let properties = config.metadata().configuration();
        if own != earlier || is_managed(config) && !properties.contains_key(OWN_FIELDS) {
            metadata = with_own_fields(metadata, &own)?;
        }

        if is_overwrite && !is_managed(config) {
            metadata = metadata.add_config_key(OVERWRITTEN.to_owned(), true.to_string())?;
        } else if properties.contains_key(OVERWRITTEN) {
            metadata = metadata.remove_config_key(OVERWRITTEN)?;
        }
        Ok(metadata)
    }

    /// The omitted fields of other tools that are outside of the `kept` columns.
    fn lost_fields(&self, config: &TableConfiguration, kept: &[String]) -> Vec<FieldPath> {
        let mut lost = self.omitted_foreign(config);
        lost.retain(|path| path.first().is_none_or(|column| !kept.contains(column)));
        lost
    }

    /// The outermost fields of other tools that the sink does not write.
    fn omitted_foreign(&self, config: &TableConfiguration) -> Vec<FieldPath> {
        let (written, own) = (field_paths(&self.schema), own_fields(config));
        let mut omitted = field_paths(&config.logical_schema());
        omitted.retain(|path| !written.contains(path) && !own.contains(path));

        let is_outermost = |path: &&FieldPath| {
            path.split_last()
                .is_none_or(|(_, parent)| !omitted.contains(parent))
        };
        omitted.iter().filter(is_outermost).cloned().collect()
    }
}

/// Records that Runi has created a table with these `columns`.
pub(super) fn record_creation(metadata: Metadata, columns: &StructType) -> DeltaResult<Metadata> {
    with_own_fields(metadata, &field_paths(columns))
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

/// Those of the `fields` in which a matched row of the `file` has a value. They are in `columns`.
fn filled_fields(
    file: &OldFile,
    columns: Schema,
    fields: &[FieldPath],
) -> Result<Vec<FieldPath>, EncodeError> {
    let mut filled = BTreeSet::new();
    for batch in file.rows(RowSubset::Matched, Arc::new(columns))? {
        let batch = batch?;
        for path in fields {
            if values_at(&batch, path)?.iter().any(|it| !it.is_empty()) {
                filled.insert(path.clone());
            }
        }
    }
    Ok(Vec::from_iter(filled))
}

/// The fields that belong to Runi. A managed table without a record was handed over as a whole.
fn own_fields(config: &TableConfiguration) -> BTreeSet<FieldPath> {
    match config.metadata().configuration().get(OWN_FIELDS) {
        // A damaged record protects all fields.
        Some(record) => serde_json::from_str(record).unwrap_or_default(),
        None if is_managed(config) => field_paths(&config.logical_schema()),
        None => BTreeSet::new(),
    }
}

fn with_own_fields(metadata: Metadata, own: &BTreeSet<FieldPath>) -> DeltaResult<Metadata> {
    let record = serde_json::to_string(own)?;
    Ok(metadata.add_config_key(OWN_FIELDS.to_owned(), record)?)
}

/// All columns and their nested fields, except for Runi's metadata columns.
fn field_paths(columns: &StructType) -> BTreeSet<FieldPath> {
    let mut paths = BTreeSet::new();
    for column in columns.fields() {
        let name = column.name();
        if !is_metadata_column(name) {
            add_paths(vec![name.clone()], column.data_type(), &mut paths);
        }
    }
    paths
}

/// Whether the column describes the load of a row, so that its value is outdated after an update.
fn is_metadata_column(name: &str) -> bool {
    name == LOAD_COLUMN || MetadataColumn::is_reserved(name)
}

fn add_paths(path: FieldPath, ty: &DataType, paths: &mut BTreeSet<FieldPath>) {
    for field in nested_fields(ty) {
        let mut nested = path.clone();
        nested.push(field.name().clone());
        add_paths(nested, field.data_type(), paths);
    }
    paths.insert(path);
}

/// Whether the type has a `variant` at any depth, which Runi cannot write.
fn has_variant(ty: &DataType) -> bool {
    match ty {
        DataType::Variant(_) => true,
        DataType::Primitive(_) => false,
        DataType::Struct(fields) => fields.fields().any(|field| has_variant(field.data_type())),
        DataType::Array(list) => has_variant(list.element_type()),
        DataType::Map(map) => has_variant(map.key_type()) || has_variant(map.value_type()),
    }
}

fn dotted(paths: &[FieldPath]) -> Vec<String> {
    paths.iter().map(|path| path.join(".")).collect()
}
