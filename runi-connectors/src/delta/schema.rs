//! Schema evolution: the columns of a table after a commit.

use super::error::IncompatibleTable;
use super::nested::nested_fields;
use buoyant_kernel::table_configuration::TableConfiguration;
use deltalake_core::kernel::{ArrayType, DataType, MapType, StructField, StructType};

/// The table property that marks a table as created by Runi.
pub(super) const MANAGED: &str = "runi.managed";

/// Whether the table has the property [`MANAGED`].
pub(super) fn is_managed(config: &TableConfiguration) -> bool {
    config.metadata().configuration().contains_key(MANAGED)
}

/// How far a sink may change the schema of its table.
#[derive(Debug, Clone, Copy)]
pub(super) struct SchemaEvolution {
    /// Whether existing rows survive the commit.
    pub(super) keeps_rows: bool,
    pub(super) has_contract: bool,
    /// Whether the table has the property [`MANAGED`]. Otherwise, its owner decides which columns can
    /// be null, and what their metadata is.
    pub(super) is_managed: bool,
}

/// The table's new schema, if a sink with the columns `ours` changes it. An overwrite replaces the
/// columns. Other modes can add or omit nullable columns and struct fields. In a managed table, an
/// omitted column becomes nullable. Without a contract, so do all added ones.
///
/// # Errors
/// When the rows that the table keeps do not fit, or the sink omits a column that the owner requires.
pub(super) fn changed(
    ours: &StructType,
    table: &StructType,
    evolution: SchemaEvolution,
) -> Result<Option<StructType>, IncompatibleTable> {
    if !evolution.is_managed {
        check_required(ours, table)?;
    }

    let fields = if evolution.keeps_rows {
        combined(ours, table, evolution)?
    } else if evolution.is_managed {
        ours.fields().cloned().collect()
    } else {
        ours.fields()
            .map(|field| overwritten(field, table))
            .collect()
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

/// Rejects a column or a nested field that the table has in another letter case. For Delta, both
/// are the same field, so it cannot be added.
pub(super) fn check_spelling(
    ours: &StructType,
    table: &StructType,
) -> Result<(), IncompatibleTable> {
    let (ours, table) = (
        Vec::from_iter(ours.fields()),
        Vec::from_iter(table.fields()),
    );
    check_field_spelling("", &ours, &table)
}

/// `parent` is the prefix of the fields' dotted paths.
fn check_field_spelling(
    parent: &str,
    ours: &[&StructField],
    table: &[&StructField],
) -> Result<(), IncompatibleTable> {
    for field in ours {
        let name = field.name();
        let in_any_case = || {
            let lowercase = name.to_lowercase();
            let mut fields = table.iter();
            fields.find(|stored| stored.name().to_lowercase() == lowercase)
        };

        if let Some(stored) = table.iter().find(|stored| stored.name() == name) {
            check_field_spelling(
                &format!("{parent}{name}."),
                &nested_fields(field.data_type()),
                &nested_fields(stored.data_type()),
            )?;
        } else if let Some(stored) = in_any_case() {
            return Err(IncompatibleTable::OtherSpelling {
                ours: format!("{parent}{name}"),
                stored: format!("{parent}{}", stored.name()),
            });
        }
    }
    Ok(())
}

fn check_required(ours: &StructType, table: &StructType) -> Result<(), IncompatibleTable> {
    let is_missing = |column: &&StructField| !column.is_nullable() && !ours.contains(column.name());
    match table.fields().find(is_missing) {
        Some(column) => Err(IncompatibleTable::RequiredColumn(column.name().clone())),
        None => Ok(()),
    }
}

/// A column of another owner's table after an overwrite.
fn overwritten(ours: &StructField, table: &StructType) -> StructField {
    let Some(column) = table.field(ours.name()) else {
        return StructField {
            nullable: true,
            ..ours.clone()
        };
    };

    let mut column = column.clone();
    match combined_type(ours.data_type(), column.data_type()) {
        Some(combined) => column.data_type = combined,
        None => {
            column.data_type = ours.data_type().clone();
            // No file remains whose type was widened.
            column.metadata.remove("delta.typeChanges");
        }
    }
    column
}

fn combined(
    ours: &StructType,
    table: &StructType,
    evolution: SchemaEvolution,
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
                nullable: column.is_nullable() || field.is_nullable() && evolution.is_managed,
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
        if evolution.has_contract && !field.is_nullable() {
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
    Err(if evolution.is_managed {
        IncompatibleTable::Columns { differences }
    } else {
        IncompatibleTable::UnmanagedColumns { differences }
    })
}

/// The type that can hold the values of both the sink and the table, if they only differ in the
/// nullable fields of their structs. It allows no null that the table's type forbids.
fn combined_type(ours: &DataType, table: &DataType) -> Option<DataType> {
    match (ours, table) {
        _ if ours == table => Some(table.clone()),
        (DataType::Struct(ours), DataType::Struct(table)) => {
            combined_struct(ours, table).map(DataType::from)
        }
        (DataType::Array(ours), DataType::Array(table)) => {
            let element = combined_type(ours.element_type(), table.element_type())?;
            Some(ArrayType::new(element, table.contains_null()).into())
        }
        (DataType::Map(ours), DataType::Map(table)) => {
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
            Some(field) => combined_type(field.data_type(), stored.data_type())?,
            None if stored.is_nullable() => stored.data_type().clone(),
            None => return None,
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
