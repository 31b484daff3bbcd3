//! Compares the columns of a sink with those of its table.

use super::catalog::{Relation, TableColumn};
use arrow::datatypes::{DataType, Field, Schema, TimeUnit};
use runi_model::sql::quote_name;
use serde::{Deserialize, Serialize};

/// A column of the staged rows.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StagedColumn {
    name: String,
    ty: String,
}

impl StagedColumn {
    pub(super) fn new(field: &Field) -> Result<Self, String> {
        let name = field.name().clone();
        let ty = sql_type(field.data_type()).map_err(|why| format!("column `{name}`: {why}"))?;
        Ok(Self { name, ty })
    }
}

/// A column of the sink, and what it is in the target.
pub(super) struct NewColumn {
    pub(super) name: String,
    /// The type of the staged values.
    pub(super) own: String,
    /// The type in the target.
    pub(super) ty: String,
    /// Whether the target does not have it yet.
    pub(super) is_new: bool,
    is_array: bool,
}

/// # Errors
/// A sentence for the user, if the target cannot take rows with these columns.
pub(super) fn compare(
    staged: &[StagedColumn],
    target: Option<&Relation>,
) -> Result<Vec<NewColumn>, String> {
    let is_missing = |column: &&TableColumn| {
        column.is_required
            && !column.has_default
            && !staged.iter().any(|new| new.name == column.name)
    };
    if let Some(missing) = target
        .iter()
        .flat_map(|target| &target.columns)
        .find(is_missing)
    {
        return Err(format!(
            "the table needs a value in the column `{}`, which the sink does not write",
            missing.name
        ));
    }
    staged
        .iter()
        .map(|column| NewColumn::new(column, target))
        .collect()
}

/// A column without a zone gets times in UTC, but a source reads them in the zone of its field.
pub(super) fn check_zones(schema: &Schema, target: &Relation) -> Result<(), String> {
    for TableColumn { name, .. } in target
        .columns
        .iter()
        .filter(|column| column.base == "timestamp" && !column.is_array)
    {
        if let Ok(DataType::Timestamp(_, Some(zone))) =
            schema.field_with_name(name).map(Field::data_type)
            && !["UTC", "Etc/UTC", "+00:00"].contains(&&**zone)
        {
            return Err(format!(
                "the column `{name}` has no time zone, so it would not keep times in `{zone}`; write them in UTC or without a zone, or change \
                 the column to `timestamptz`"
            ));
        }
    }
    Ok(())
}

impl NewColumn {
    fn new(staged: &StagedColumn, target: Option<&Relation>) -> Result<Self, String> {
        let (name, own) = (staged.name.clone(), staged.ty.clone());
        let Some(column) =
            target.and_then(|target| target.columns.iter().find(|column| column.name == name))
        else {
            return Ok(Self {
                name,
                ty: own.clone(),
                own,
                is_new: true,
                is_array: false,
            });
        };
        if column.is_generated {
            return Err(format!(
                "the database computes the column `{name}`, so it cannot be written"
            ));
        }
        Ok(Self {
            name,
            own,
            ty: column.ty.clone(),
            is_new: false,
            is_array: column.is_array,
        })
    }

    /// Whether the target reads the staged bytes as the same values. A `varchar` with a length does not: it cuts off spaces without an error.
    pub(super) fn fits(&self) -> bool {
        self.own == self.ty
            || self.own == "text" && self.ty == "character varying"
            || self.own.starts_with("numeric(") && self.ty == "numeric"
    }

    /// The value of a staged row.
    pub(super) fn value(&self, row: &str) -> String {
        let name = format!("{row}.{}", quote_name(&self.name));
        match self.is_array {
            true => format!(
                "case when {name} is not null then array(select jsonb_array_elements_text({name}))::{} end",
                self.ty
            ),
            false if self.own == self.ty => name,
            false => format!("{name}::{}", self.ty),
        }
    }

    /// A query that finds values in the table `rows` which the type of the target would change. `None` if it has all values, or is a float.
    pub(super) fn losses(&self, rows: &str) -> Option<String> {
        let has_all = self.fits()
            || self.is_array
            || ["real", "double precision"].contains(&self.ty.as_str());
        let (name, value) = (quote_name(&self.name), self.value("s"));
        (!has_all).then(|| {
            format!(
                "select from {rows} s where ({value})::{} is distinct from s.{name} limit 1",
                self.own
            )
        })
    }
}

/// The type of a new column, as the catalog writes it.
fn sql_type(ty: &DataType) -> Result<String, &'static str> {
    Ok(match ty {
        DataType::Boolean => "boolean",
        DataType::Int8 | DataType::Int16 | DataType::UInt8 => "smallint",
        DataType::Int32 | DataType::UInt16 => "integer",
        DataType::Int64 | DataType::UInt32 => "bigint",
        DataType::UInt64 => "numeric(20,0)",
        DataType::Float16 | DataType::Float32 => "real",
        DataType::Float64 => "double precision",
        DataType::Decimal128(precision, scale) => {
            return Ok(format!("numeric({precision},{scale})"));
        }
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View | DataType::Dictionary(..) => {
            "text"
        }
        DataType::Binary
        | DataType::LargeBinary
        | DataType::BinaryView
        | DataType::FixedSizeBinary(_) => "bytea",
        DataType::Date32 | DataType::Date64 => "date",
        DataType::Time32(_) | DataType::Time64(_) => "time without time zone",
        DataType::Timestamp(TimeUnit::Nanosecond, _) => {
            return Err("PostgreSQL has no nanoseconds; use microseconds");
        }
        DataType::Timestamp(_, None) => "timestamp without time zone",
        DataType::Timestamp(_, Some(_)) => "timestamp with time zone",
        ty if ty.is_nested() => "jsonb",
        _ => return Err("PostgreSQL has no such type; cast it, for example to `string`"),
    }
    .to_owned())
}
