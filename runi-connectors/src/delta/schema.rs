//! Schema evolution: the columns of a table after a commit.

use super::error::IncompatibleTable;
use deltalake_core::kernel::{ArrayType, DataType, MapType, StructField, StructType};

/// The table's new schema, if a sink with the columns `ours` changes it. An overwrite replaces the
/// schema. Other modes can add or omit nullable columns and struct fields. An omitted column becomes
/// nullable, and without a contract, so do all added ones.
///
/// # Errors
/// When the rows that the table keeps do not fit.
pub(super) fn changed(
    ours: &StructType,
    table: &StructType,
    keeps_rows: bool,
    has_contract: bool,
) -> Result<Option<StructType>, IncompatibleTable> {
    let fields = if keeps_rows {
        combined(ours, table, has_contract)?
    } else {
        ours.fields().cloned().collect()
    };
    let is_same = fields.len() == table.fields().len()
        && fields
            .iter()
            .all(|field| table.field(field.name()) == Some(field));
    if is_same {
        return Ok(None);
    }
    StructType::try_new(fields)
        .map(Some)
        .map_err(|error| IncompatibleTable::InvalidSchema(error.to_string()))
}

fn combined(
    ours: &StructType,
    table: &StructType,
    has_contract: bool,
) -> Result<Vec<StructField>, IncompatibleTable> {
    let mut differences = Vec::new();
    let mut fields = Vec::new();
    for column in table.fields() {
        let name = column.name();
        let Some(field) = ours.field(name) else {
            fields.push(StructField {
                nullable: true,
                ..column.clone()
            });
            continue;
        };

        match combined_type(field.data_type(), column.data_type()) {
            Some(data_type) => fields.push(StructField {
                data_type,
                nullable: column.is_nullable() || field.is_nullable(),
                ..column.clone()
            }),
            None => differences.push(format!(
                "`{name}` is {} in the table, but {} in the sink",
                column.data_type(),
                field.data_type()
            )),
        }
    }

    for field in ours
        .fields()
        .filter(|field| table.field(field.name()).is_none())
    {
        if has_contract && !field.is_nullable() {
            differences.push(format!(
                "`{}` must not be null, but the rows in the table do not have it",
                field.name()
            ));
        }
        fields.push(StructField {
            nullable: true,
            ..field.clone()
        });
    }

    if differences.is_empty() {
        return Ok(fields);
    }
    Err(IncompatibleTable::Columns { differences })
}

/// The type that can hold the values of both the sink and the table, if they only differ in the
/// nullable fields of their structs.
fn combined_type(ours: &DataType, table: &DataType) -> Option<DataType> {
    match (ours, table) {
        _ if ours == table => Some(table.clone()),
        (DataType::Struct(ours), DataType::Struct(table)) => {
            combined_struct(ours, table).map(DataType::from)
        }
        (DataType::Array(ours), DataType::Array(table))
            if table.contains_null() || !ours.contains_null() =>
        {
            let element = combined_type(ours.element_type(), table.element_type())?;
            Some(ArrayType::new(element, table.contains_null()).into())
        }
        (DataType::Map(ours), DataType::Map(table))
            if table.value_contains_null() || !ours.value_contains_null() =>
        {
            let key = combined_type(ours.key_type(), table.key_type())?;
            let value = combined_type(ours.value_type(), table.value_type())?;
            Some(MapType::new(key, value, table.value_contains_null()).into())
        }
        _ => None,
    }
}

fn combined_struct(ours: &StructType, table: &StructType) -> Option<StructType> {
    let is_new = |field: &&StructField| table.field(field.name()).is_none();
    // Parquet stores whether a struct is null in its fields, so each file needs one of them.
    if ours.fields().all(|field| is_new(&field)) {
        return None;
    }

    let mut fields = Vec::new();
    for stored in table.fields() {
        let data_type = match ours.field(stored.name()) {
            Some(field) if stored.is_nullable() || !field.is_nullable() => {
                combined_type(field.data_type(), stored.data_type())?
            }
            None if stored.is_nullable() => stored.data_type().clone(),
            _ => return None,
        };
        fields.push(StructField {
            data_type,
            ..stored.clone()
        });
    }

    fields.extend(ours.fields().filter(is_new).map(|field| StructField {
        nullable: true,
        ..field.clone()
    }));
    StructType::try_new(fields).ok()
}
