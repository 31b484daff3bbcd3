//! Protects the data that other tools and other sinks have written to a table.
//!
//! A load may lose the stored values of a field that it omits only if they are its own: its writer has
//! written that field before, and no other writer can have written these values. Table properties
//! record this, so that they change together with the schema, and survive the loss of the state.

use super::DeltaSinkTable;
use super::cache::TableSnapshot;
use super::error::IncompatibleTable;
use super::nested::{FieldPath, nested_fields, values_at};
use super::old_files::{OldFile, RowSubset};
use super::schema::is_managed;
use arrow::array::Array;
use arrow::datatypes::Schema;
use buoyant_kernel::table_configuration::TableConfiguration;
use deltalake_core::DeltaResult;
use deltalake_core::kernel::{DataType, Metadata, MetadataExt, StructType};
use runi_formats::encode::EncodeError;
use runi_formats::parquet::MappingMode;
use runi_io::StorageError;
use runi_io::dataset::{DatasetSpec, LOAD_COLUMN, StateConflict};
use runi_io::sink::SinkSpec;
use runi_model::ir::{MetadataColumn, WriteMode};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The table property with the [`FieldOwners`], as JSON.
const FIELD_OWNERS: &str = "runi.fields";

/// The property that an unmanaged table has while Runi's last load is an overwrite.
const OVERWRITTEN: &str = "runi.overwritten";

/// The owner that all overwrites have in common. Each replaces the rows of the last one, whichever
/// scenario has run it, so it may also replace its fields.
const ALL_OVERWRITES: &str = "overwrite";

/// The fields of each [writer](DeltaSinkTable::writer). A field can have several owners.
type FieldOwners = BTreeMap<String, BTreeSet<FieldPath>>;

impl DeltaSinkTable {
    /// The columns that an upsert omits, and whose stored values it keeps, whoever has added them.
    ///
    /// # Errors
    /// If the table has a `variant`, whose values cannot be kept.
    pub(super) fn columns_to_keep(
        &self,
        config: &TableConfiguration,
    ) -> Result<Vec<String>, IncompatibleTable> {
        if !self.keeps_rows || !self.mode.is_upsert() {
            return Ok(Vec::new());
        }

        let table = config.logical_schema();
        let variants: Vec<String> = table
            .fields()
            .filter(|column| has_variant(column.data_type()))
            .map(|column| column.name().clone())
            .collect();
        if !variants.is_empty() {
            return Err(IncompatibleTable::VariantColumns(variants));
        }

        // Without a unique key, no new row is the successor of a particular stored one.
        let updates_rows = self.counts_updates || matches!(self.mode, WriteMode::History { .. });
        let kept: Vec<String> = table
            .fields()
            .map(|column| column.name().clone())
            .filter(|name| updates_rows && !is_metadata_column(name) && !self.schema.contains(name))
            .collect();
        Ok(kept)
    }

    /// The fields that must be null in each row that the load removes, because it neither writes nor
    /// keeps them, and their values may be those of another writer.
    pub(super) fn protected_fields(
        &self,
        config: &TableConfiguration,
    ) -> Result<Vec<FieldPath>, StorageError> {
        let is_kept = |column: &String| self.kept_columns.contains(column);
        let mut fields = self.omitted_foreign(config);
        fields.retain(|path| !path.first().is_some_and(is_kept));

        // A field that is newer than the mapping of this load would seem to be null.
        let is_mapped = self.mapping.mode != MappingMode::None;
        if !fields.is_empty() && is_mapped && self.mapping != self.mapping_for(config) {
            let error = IncompatibleTable::ChangedMapping;
            return Err(StorageError::sink(&self.sink, error.to_string()));
        }
        Ok(fields)
    }

    /// Fails if a matched row of the `files` has a value in one of the
    /// [`protected`](Self::protected_fields) fields. The commit fails if another writer changes these
    /// files in the meantime.
    ///
    /// `--force` does not lift this check, because it is the usual way to reload an interval.
    pub(super) fn check_removed_rows(
        &self,
        files: &[OldFile],
        protected: &[FieldPath],
    ) -> Result<(), StorageError> {
        let is_searched = |name: &String| protected.iter().any(|path| path.first() == Some(name));

        for file in files {
            self.check_interrupt()?;
            let mut columns = file.schema().fields().to_vec();
            columns.retain(|column| is_searched(column.name()));
            if columns.is_empty() {
                continue;
            }

            let filled = filled_fields(file, Schema::new(columns), protected)
                .map_err(|error| error.at(&self.sink, file.file.path()))?;
            if !filled.is_empty() {
                let error = IncompatibleTable::ForeignValues(dotted(&filled));
                return Err(StorageError::sink(&self.sink, error.to_string()));
            }
        }
        Ok(())
    }

    /// Fails if an overwrite would drop the fields of another writer, or replace the rows of another
    /// tool's table. Only a full refresh may.
    pub(super) fn check_overwrite(
        &self,
        config: &TableConfiguration,
        spec: &DatasetSpec,
        has_rows: bool,
    ) -> Result<(), StateConflict> {
        let is_own_table = is_managed(config);
        if is_own_table && (!has_rows || spec.is_quarantine) {
            return Ok(());
        }

        let columns = dotted(&self.omitted_foreign(config));
        if !columns.is_empty() {
            return Err(StateConflict::ForeignColumns { columns });
        }

        let is_confirmed = config.metadata().configuration().contains_key(OVERWRITTEN);
        if has_rows && !is_own_table && !is_confirmed {
            return Err(StateConflict::ForeignRows);
        }
        Ok(())
    }

    /// Records that the writer has created a table with the columns of the sink.
    pub(super) fn record_creation(&self, metadata: Metadata) -> DeltaResult<Metadata> {
        let names = self.owner_names().into_iter();
        let owners: FieldOwners = names
            .map(|name| (name, field_paths(&self.schema)))
            .collect();
        with_owners(metadata, &owners)
    }

    /// Records a load in the `metadata` that it commits. `columns` are those after the commit.
    ///
    /// A change of the metadata fails the transactions of other writers. Appends and upserts
    /// therefore do not claim the fields that the owner of an unmanaged table has added.
    pub(super) fn record_ownership(
        &self,
        mut metadata: Metadata,
        config: &TableConfiguration,
        columns: &StructType,
    ) -> DeltaResult<Metadata> {
        let names = self.owner_names();
        if names.is_empty() {
            return Ok(metadata);
        }

        let is_overwrite = !self.mode.is_incremental();
        let earlier = field_owners(config);
        let (existing, remaining) = (field_paths(&config.logical_schema()), field_paths(columns));

        let written = field_paths(&self.schema);
        let is_shared = |path: &FieldPath| {
            is_managed(config) || earlier.values().any(|fields| fields.contains(path))
        };
        let mut claimed = remaining.clone();
        claimed.retain(|path| {
            is_overwrite || !existing.contains(path) || written.contains(path) && is_shared(path)
        });

        // A field that was dropped and added again is another field.
        let mut owners = earlier.clone();
        for fields in owners.values_mut() {
            fields.retain(|path| existing.contains(path) && remaining.contains(path));
        }
        for name in &names {
            let own = owners.entry(name.clone()).or_default();
            own.extend(claimed.iter().cloned());
        }
        owners.retain(|name, own| !own.is_empty() && (self.keeps_rows || names.contains(name)));

        if owners != earlier {
            metadata = with_owners(metadata, &owners)?;
        }

        if is_overwrite && !is_managed(config) {
            metadata = metadata.add_config_key(OVERWRITTEN.to_owned(), true.to_string())?;
        } else if config.metadata().configuration().contains_key(OVERWRITTEN) {
            metadata = metadata.remove_config_key(OVERWRITTEN)?;
        }
        Ok(metadata)
    }

    /// The keys of the load in the [`FieldOwners`]. Maintenance has none.
    fn owner_names(&self) -> Vec<String> {
        let mut names = Vec::from_iter(self.writer.clone());
        if !self.mode.is_incremental() {
            names.push(ALL_OVERWRITES.to_owned());
        }
        names
    }

    /// The outermost fields of the table that the sink omits, and that it does not own alone.
    fn omitted_foreign(&self, config: &TableConfiguration) -> Vec<FieldPath> {
        let (owners, names) = (field_owners(config), self.owner_names());
        let own = names.iter().filter_map(|name| owners.get(name));
        let own: BTreeSet<FieldPath> = own.flatten().cloned().collect();
        let written = field_paths(&self.schema);

        // An append only removes its own rows, and a row that another sink has updated is no longer
        // one of them. Any other mode may match the rows of all owners.
        let removes_only_own_rows = self.mode == WriteMode::Append;
        let is_discardable = |path: &FieldPath| {
            own.contains(path) && (removes_only_own_rows || count_writers(&owners, path) <= 1)
        };

        let mut omitted = field_paths(&config.logical_schema());
        omitted.retain(|path| !written.contains(path) && !is_discardable(path));

        let is_outermost = |path: &&FieldPath| {
            path.split_last()
                .is_none_or(|(_, parent)| !omitted.contains(parent))
        };
        omitted.iter().filter(is_outermost).cloned().collect()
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

/// A missing or damaged record has no owners, and so protects all fields.
fn field_owners(config: &TableConfiguration) -> FieldOwners {
    let record = config.metadata().configuration().get(FIELD_OWNERS);
    record
        .and_then(|record| serde_json::from_str(record).ok())
        .unwrap_or_default()
}

/// How many writers own a field. The last overwrite counts once, although it has two names.
fn count_writers(owners: &FieldOwners, path: &FieldPath) -> usize {
    owners
        .iter()
        .filter(|(name, fields)| name.as_str() != ALL_OVERWRITES && fields.contains(path))
        .count()
}

fn with_owners(metadata: Metadata, owners: &FieldOwners) -> DeltaResult<Metadata> {
    let record = serde_json::to_string(owners)?;
    Ok(metadata.add_config_key(FIELD_OWNERS.to_owned(), record)?)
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
