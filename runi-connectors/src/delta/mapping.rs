//! [Column mapping]: the physical names and IDs of the fields in a table's schema.
//!
//! [Column mapping]: https://github.com/delta-io/delta/blob/master/PROTOCOL.md#column-mapping

use buoyant_kernel::table_configuration::TableConfiguration;
use buoyant_kernel::table_features::ColumnMappingMode;
use deltalake_core::DeltaResult;
use deltalake_core::kernel::{
    ArrayType, DataType, MapType, Metadata, MetadataExt, MetadataValue, StructField, StructType,
};
use runi_formats::parquet::{ColumnMapping, MappedField, MappingMode, Nesting};
use runi_io::dataset::LOAD_COLUMN;
use uuid::Uuid;

const ID: &str = "delta.columnMapping.id";
const PHYSICAL_NAME: &str = "delta.columnMapping.physicalName";
pub(super) const MAX_ID: &str = "delta.columnMapping.maxColumnId";

pub(super) fn mode(config: &TableConfiguration) -> MappingMode {
    match config.column_mapping_mode() {
        ColumnMappingMode::None => MappingMode::None,
        ColumnMappingMode::Name => MappingMode::Name,
        ColumnMappingMode::Id => MappingMode::Id,
    }
}

pub(super) fn of_table(config: &TableConfiguration) -> ColumnMapping {
    let mode = mode(config);
    ColumnMapping {
        mode,
        columns: mapped_fields(&config.logical_schema(), mode),
    }
}

/// The mapping for a load, which writes the columns `ours` and may read all those of the table.
pub(super) fn of_load(ours: &StructType, config: &TableConfiguration) -> ColumnMapping {
    let mut mapping = of_table(config);
    extend(&mut mapping.columns, mapped_fields(ours, mapping.mode));
    mapping
}

/// A column of files that never become part of the table. Its ID is one that Iceberg reserves.
pub(super) fn staged_only(name: &str) -> MappedField {
    MappedField {
        name: name.to_owned(),
        physical_name: name.to_owned(),
        id: Some(i32::MAX),
        nesting: Nesting::None,
    }
}

fn mapped_fields(schema: &StructType, mode: MappingMode) -> Vec<MappedField> {
    let mapped = |field: &StructField| {
        let physical_name = physical_name(field).filter(|_| mode != MappingMode::None);
        MappedField {
            name: field.name().clone(),
            physical_name: physical_name.unwrap_or(field.name()).clone(),
            id: field.column_mapping_id().and_then(|id| id.try_into().ok()),
            nesting: nesting(field.data_type(), mode),
        }
    };
    schema.fields().map(mapped).collect()
}

fn nesting(ty: &DataType, mode: MappingMode) -> Nesting {
    match ty {
        DataType::Struct(fields) => Nesting::Struct(mapped_fields(fields, mode)),
        DataType::Array(list) => Nesting::List(Box::new(nesting(list.element_type(), mode))),
        DataType::Map(map) => {
            let parts = [map.key_type(), map.value_type()];
            Nesting::Map(Box::new(parts.map(|part| nesting(part, mode))))
        }
        DataType::Primitive(_) | DataType::Variant(_) => Nesting::None,
    }
}

/// Whether a name, at any depth, refers to another stored field `after` a change than `before` it.
pub(super) fn has_replaced_field(before: &[MappedField], after: &[MappedField]) -> bool {
    before.iter().any(|old| {
        after.iter().any(|new| {
            new.name.eq_ignore_ascii_case(&old.name)
                && (new.physical_name != old.physical_name
                    || has_replaced_nested_field(&old.nesting, &new.nesting))
        })
    })
}

fn has_replaced_nested_field(before: &Nesting, after: &Nesting) -> bool {
    match (before, after) {
        (Nesting::Struct(before), Nesting::Struct(after)) => has_replaced_field(before, after),
        (Nesting::List(before), Nesting::List(after)) => has_replaced_nested_field(before, after),
        (Nesting::Map(before), Nesting::Map(after)) => {
            let mut parts = before.iter().zip(after.iter());
            parts.any(|(before, after)| has_replaced_nested_field(before, after))
        }
        _ => false,
    }
}

fn extend(fields: &mut Vec<MappedField>, more: Vec<MappedField>) {
    for field in more {
        match fields.iter_mut().find(|known| known.name == field.name) {
            Some(known) => extend_nesting(&mut known.nesting, field.nesting),
            None => fields.push(field),
        }
    }
}

fn extend_nesting(nesting: &mut Nesting, more: Nesting) {
    match (nesting, more) {
        (Nesting::Struct(fields), Nesting::Struct(more)) => extend(fields, more),
        (Nesting::List(element), Nesting::List(more)) => extend_nesting(element, *more),
        (Nesting::Map(parts), Nesting::Map(more)) => {
            for (part, more) in parts.iter_mut().zip(*more) {
                extend_nesting(part, more);
            }
        }
        // Only an overwrite changes the kind of a type, and it reads no values.
        (nesting, more) => *nesting = more,
    }
}

fn physical_name(field: &StructField) -> Option<&String> {
    match field.metadata().get(PHYSICAL_NAME)? {
        MetadataValue::String(name) => Some(name),
        _ => None,
    }
}

/// The highest ID that the table has ever had.
fn max_id(metadata: &Metadata, schema: &StructType) -> i64 {
    let declared = metadata.configuration().get(MAX_ID);
    let declared = declared.and_then(|id| id.parse().ok()).unwrap_or(0);
    let fields = Nesting::Struct(mapped_fields(schema, MappingMode::Id));
    max_used_id(&fields).max(declared)
}

fn max_used_id(nesting: &Nesting) -> i64 {
    let of_field =
        |field: &MappedField| max_used_id(&field.nesting).max(field.id.unwrap_or(0).into());
    match nesting {
        Nesting::None => 0,
        Nesting::Struct(fields) => fields.iter().map(of_field).max().unwrap_or(0),
        Nesting::List(element) => max_used_id(element),
        Nesting::Map(parts) => parts.iter().map(max_used_id).max().unwrap_or(0),
    }
}

/// Records the highest ID of `schema` in the metadata of a table with column mapping.
pub(super) fn with_max_id(metadata: Metadata, schema: &StructType) -> DeltaResult<Metadata> {
    let id = max_id(&metadata, schema);
    Ok(metadata.add_config_key(MAX_ID.to_owned(), id.to_string())?)
}

/// Gives each field of `ours` the physical name and the ID that it has in the table, or new ones.
pub(super) fn assign(ours: &StructType, config: &TableConfiguration) -> DeltaResult<StructType> {
    if mode(config) == MappingMode::None {
        return Ok(ours.clone());
    }

    let table = config.logical_schema();
    let mut last_id = max_id(config.metadata(), &table);
    assign_fields(ours, Some(&table), &mut last_id)
}

fn assign_fields(
    ours: &StructType,
    table: Option<&StructType>,
    last_id: &mut i64,
) -> DeltaResult<StructType> {
    let mut fields = Vec::new();
    for field in ours.fields() {
        let stored = table.and_then(|table| table.field(field.name()));
        let known = stored.and_then(|it| Some((it.column_mapping_id()?, physical_name(it)?)));
        let (id, name) = match known {
            Some((id, name)) => (id, name.clone()),
            None => {
                *last_id = last_id.saturating_add(1);
                (*last_id, new_physical_name(field.name()))
            }
        };

        let stored_type = stored.map(StructField::data_type);
        let field = StructField {
            data_type: assign_type(field.data_type(), stored_type, last_id)?,
            ..field.clone()
        };
        fields.push(field.add_metadata([
            (ID, MetadataValue::Number(id)),
            (PHYSICAL_NAME, MetadataValue::String(name)),
        ]));
    }
    Ok(StructType::try_new(fields)?)
}

/// The load column keeps its name, by which its statistics are looked up.
fn new_physical_name(name: &str) -> String {
    match name {
        LOAD_COLUMN => name.to_owned(),
        _ => format!("col-{}", Uuid::new_v4()),
    }
}

fn assign_type(
    ours: &DataType,
    table: Option<&DataType>,
    last_id: &mut i64,
) -> DeltaResult<DataType> {
    Ok(match (ours, table) {
        (DataType::Struct(ours), Some(DataType::Struct(table))) => {
            assign_fields(ours, Some(table), last_id)?.into()
        }
        (DataType::Struct(ours), _) => assign_fields(ours, None, last_id)?.into(),
        (DataType::Array(ours), table) => {
            let stored = match table {
                Some(DataType::Array(table)) => Some(table.element_type()),
                _ => None,
            };
            let element = assign_type(ours.element_type(), stored, last_id)?;
            ArrayType::new(element, ours.contains_null()).into()
        }
        (DataType::Map(ours), table) => {
            let (key, value) = match table {
                Some(DataType::Map(table)) => (Some(table.key_type()), Some(table.value_type())),
                _ => (None, None),
            };
            let key = assign_type(ours.key_type(), key, last_id)?;
            let value = assign_type(ours.value_type(), value, last_id)?;
            MapType::new(key, value, ours.value_contains_null()).into()
        }
        _ => ours.clone(),
    })
}

/// Whether files that were written with the [assigned](assign) schema `ours` in this `mode` still fit
/// the table. Another writer may have renamed, added or dropped a column since.
pub(super) fn is_current(
    ours: &StructType,
    used: MappingMode,
    config: &TableConfiguration,
) -> bool {
    let mode = mode(config);
    if mode == MappingMode::None || used == MappingMode::None {
        return mode == used;
    }

    let table = config.logical_schema();
    let last_id = max_id(config.metadata(), &table);
    let [ours, table] = [ours, &*table].map(|it| Nesting::Struct(mapped_fields(it, mode)));
    mode == used && agrees(&ours, &table, last_id)
}

fn agrees(ours: &Nesting, table: &Nesting, last_id: i64) -> bool {
    let field_agrees = |field: &MappedField| {
        let stored = match table {
            Nesting::Struct(stored) => stored.iter().find(|it| it.name == field.name),
            _ => None,
        };
        match stored {
            Some(stored) => {
                (stored.id, &stored.physical_name) == (field.id, &field.physical_name)
                    && agrees(&field.nesting, &stored.nesting, last_id)
            }
            None => field.id.is_some_and(|id| i64::from(id) > last_id),
        }
    };

    match (ours, table) {
        (Nesting::None, _) => true,
        (Nesting::Struct(fields), _) => fields.iter().all(field_agrees),
        (Nesting::List(ours), Nesting::List(table)) => agrees(ours, table, last_id),
        (Nesting::List(ours), _) => agrees(ours, &Nesting::None, last_id),
        (Nesting::Map(ours), Nesting::Map(table)) => {
            let mut parts = ours.iter().zip(table.iter());
            parts.all(|(ours, table)| agrees(ours, table, last_id))
        }
        (Nesting::Map(ours), _) => ours.iter().all(|it| agrees(it, &Nesting::None, last_id)),
    }
}
