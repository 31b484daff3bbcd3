//! Schema evolution: the columns of a table after a commit.

use super::error::IncompatibleTable;
use deltalake_core::kernel::{StructField, StructType};

/// The table's new schema, if a sink with the columns `ours` changes it. An overwrite replaces the
/// schema. Other modes can add or omit nullable columns. Without a contract, all added columns are
/// nullable.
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
        match ours.field(name) {
            Some(field) if field.data_type() != column.data_type() => {
                differences.push(format!(
                    "`{name}` is {} in the table, but {} in the sink",
                    column.data_type(),
                    field.data_type()
                ));
            }
            None if !column.is_nullable() => differences.push(format!(
                "the sink does not have the column `{name}`, which must not be null"
            )),
            found => {
                let is_nullable =
                    column.is_nullable() || found.is_none_or(StructField::is_nullable);
                fields.push(StructField {
                    nullable: is_nullable,
                    ..column.clone()
                });
            }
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
