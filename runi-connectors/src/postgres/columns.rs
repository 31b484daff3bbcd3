//! Compares the columns of a sink with those of its table.

use super::catalog::{PgRelation, TableColumn};
use arrow::datatypes::{DataType, Field, Schema, TimeUnit};
use runi_io::dataset::LOAD_COLUMN;
use runi_io::json::is_json_list;
use runi_model::sql::quote_name;
use serde::{Deserialize, Serialize};

/// Why a table cannot store the columns of a sink.
#[derive(Debug, thiserror::Error)]
pub(super) enum ColumnError {
    #[error("column `{0}`: PostgreSQL has no nanoseconds; use microseconds")]
    Nanoseconds(String),
    #[error("column `{0}`: PostgreSQL has no such type; cast it, for example to `string`")]
    UnsupportedType(String),
    #[error("the table needs a value in the column `{0}`, which the sink does not write")]
    Required(String),
    #[error("the database computes the column `{0}`, so it cannot be written")]
    Generated(String),
    #[error("the column `{0}` is no longer an array")]
    NotAnArray(String),
    #[error(
        "the column `{name}` has no time zone, so it would not keep times in `{zone}`; write them \
         in UTC or without a zone, or change the column to `timestamptz`"
    )]
    NoTimeZone { name: String, zone: String },
}

/// A column of the staged rows.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct PgStagedColumn {
    name: String,
    ty: String,
    /// The element type of a list whose target is an array. Lists are staged as `jsonb`.
    element: Option<String>,
}

impl PgStagedColumn {
    pub(super) fn new(field: &Field, target: Option<&PgRelation>) -> Result<Self, ColumnError> {
        let name = field.name().clone();
        let mut columns = target.iter().flat_map(|target| &target.columns);
        let is_array = columns.any(|column| column.name == name && column.is_array);

        let ty = sql_type(&name, field.data_type())?;
        let element = match field.data_type() {
            DataType::List(item) if is_array => Some(sql_type(&name, item.data_type())?),
            _ => None,
        };
        Ok(Self { name, ty, element })
    }

    /// The field as it is staged. JSON elements of an array are staged as their text, which keeps
    /// `"1"` distinct from `1`, and the JSON `null` from the SQL null.
    pub(super) fn staged_field(&self, field: &Field) -> Field {
        if self.element.is_some() && is_json_list(field.data_type()) {
            field
                .clone()
                .with_data_type(DataType::new_list(DataType::Utf8, true))
        } else {
            field.clone()
        }
    }
}

/// How a staged value gets the type of the target.
enum PgConversion {
    Cast,
    /// A list with this element type becomes an array.
    ListToArray(String),
    /// A `json` value becomes an array. The named SQL function extracts its elements.
    JsonToArray(&'static str),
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
    conversion: PgConversion,
    /// Whether the target stores floats, possibly in a domain or an array.
    is_float: bool,
}

/// Matches the staged columns with those of the target.
pub(super) fn compare(
    staged: &[PgStagedColumn],
    target: Option<&PgRelation>,
) -> Result<Vec<NewColumn>, ColumnError> {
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
        return Err(ColumnError::Required(missing.name.clone()));
    }
    staged
        .iter()
        .map(|column| NewColumn::new(column, target))
        .collect()
}

/// A column without a zone gets times in UTC, but a source reads them in the zone of its field.
pub(super) fn check_zones(schema: &Schema, target: &PgRelation) -> Result<(), ColumnError> {
    for TableColumn { name, .. } in target
        .columns
        .iter()
        .filter(|column| column.scalar == "timestamp")
    {
        let scalar = schema
            .field_with_name(name)
            .map(|field| match field.data_type() {
                DataType::List(item) => item.data_type(),
                other => other,
            });
        if let Ok(DataType::Timestamp(_, Some(zone))) = scalar
            && !["UTC", "Etc/UTC", "+00:00"].contains(&&**zone)
        {
            return Err(ColumnError::NoTimeZone {
                name: name.clone(),
                zone: zone.to_string(),
            });
        }
    }
    Ok(())
}

impl NewColumn {
    /// [`LOAD_COLUMN`], once the target has it.
    fn load_tag() -> Self {
        Self {
            name: LOAD_COLUMN.to_owned(),
            own: "bigint".to_owned(),
            ty: "bigint".to_owned(),
            is_new: false,
            conversion: PgConversion::Cast,
            is_float: false,
        }
    }

    fn new(staged: &PgStagedColumn, target: Option<&PgRelation>) -> Result<Self, ColumnError> {
        // Only a rewrite stages it, with the values that the target has.
        if staged.name == LOAD_COLUMN {
            return Ok(Self::load_tag());
        }

        let (name, own) = (staged.name.clone(), staged.ty.clone());
        let column =
            target.and_then(|target| target.columns.iter().find(|column| column.name == name));
        let conversion = match (&staged.element, column.filter(|column| column.is_array)) {
            (Some(element), Some(_)) => PgConversion::ListToArray(element.clone()),
            (Some(_), None) => return Err(ColumnError::NotAnArray(name)),
            (None, Some(array)) if own == "jsonb" && array.has_json() => {
                PgConversion::JsonToArray("jsonb_array_elements")
            }
            (None, Some(_)) if own == "jsonb" => {
                PgConversion::JsonToArray("jsonb_array_elements_text")
            }
            (None, _) => PgConversion::Cast,
        };

        let Some(column) = column else {
            return Ok(Self {
                name,
                ty: own.clone(),
                own,
                is_new: true,
                conversion,
                is_float: false,
            });
        };
        if column.is_generated {
            return Err(ColumnError::Generated(name));
        }
        Ok(Self {
            name,
            own,
            ty: column.ty.clone(),
            is_new: false,
            conversion,
            is_float: ["float4", "float8"].contains(&column.scalar.as_str()),
        })
    }

    /// Whether the target reads the staged bytes as the same values. A `varchar` with a length does
    /// not: it cuts off spaces without an error.
    pub(super) fn fits(&self) -> bool {
        self.own == self.ty
            || self.own == "text" && self.ty == "character varying"
            || self.own.starts_with("numeric(") && self.ty == "numeric"
    }

    /// The value of a staged row.
    pub(super) fn value(&self, row: &str) -> String {
        let name = format!("{row}.{}", quote_name(&self.name));
        let array = match &self.conversion {
            PgConversion::Cast if self.own == self.ty => return name,
            PgConversion::Cast => return format!("{name}::{}", self.ty),
            PgConversion::ListToArray(element) => typed_array(&name, element),
            PgConversion::JsonToArray(elements) => format!("array(select {elements}({name}))"),
        };
        format!("case when {name} is not null then {array}::{} end", self.ty)
    }

    /// A query that returns a row if the type of the target would change a value in the table
    /// `rows`. `None` if the type can represent every value.
    pub(super) fn losses(&self, rows: &str) -> Option<String> {
        let sent = format!("s.{}", quote_name(&self.name));
        let stored = self.value("s");
        let is_changed = match &self.conversion {
            PgConversion::Cast if self.fits() => return None,
            PgConversion::Cast => self.differs(&sent, &stored, &self.own),
            PgConversion::ListToArray(element) if self.ty == format!("{element}[]") => return None,
            PgConversion::ListToArray(element) => format!(
                "exists (select from (select unnest({}) as sent, unnest({stored}) as stored) e \
                 where {})",
                typed_array(&sent, element),
                self.differs("e.sent", "e.stored", element)
            ),
            PgConversion::JsonToArray(_) => format!("to_jsonb({stored}) is distinct from {sent}"),
        };
        Some(format!("select from {rows} s where {is_changed} limit 1"))
    }

    /// The statement that gives the column of `table` the type of the staged values. `None` for an
    /// array.
    pub(super) fn retype_statement(&self, table: &str) -> Option<String> {
        let (name, ty) = (quote_name(&self.name), &self.own);
        matches!(self.conversion, PgConversion::Cast).then(|| {
            format!("alter table {table} alter column {name} type {ty} using {name}::{ty}")
        })
    }

    /// The predicate that `stored` does not convert back to `sent`, whose type is `ty`.
    fn differs(&self, sent: &str, stored: &str, ty: &str) -> String {
        match ty {
            // For `char(n)` and `inet`, the output differs from a cast. Sources can return either.
            "text" => format!("{sent} not in (({stored})::text, concat({stored}))"),
            // A `real` only approximates 0.1, but so does the input, and readers get `0.1` back.
            "double precision" if self.is_float => {
                format!("{sent} not in (({stored})::float8, ({stored})::text::float8)")
            }
            // Few types have a direct cast to `jsonb`.
            "jsonb" => format!("({stored})::text::jsonb is distinct from {sent}"),
            // A direct cast from a float would itself round, to 6 or 15 digits.
            _ if self.is_float && ty.starts_with("numeric") => {
                format!("({stored})::text::numeric is distinct from {sent}")
            }
            _ => format!("({stored})::{ty} is distinct from {sent}"),
        }
    }
}

/// Converts the staged `list` to an array of its own element type, which is lossless.
fn typed_array(list: &str, element: &str) -> String {
    let value = match element {
        "bytea" => "decode(e.item, 'hex')".to_owned(),
        _ => format!("e.item::{element}"),
    };
    format!("array(select {value} from jsonb_array_elements_text({list}) e(item))")
}

/// The type of a new column, as the catalog writes it.
fn sql_type(column: &str, ty: &DataType) -> Result<String, ColumnError> {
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
            return Err(ColumnError::Nanoseconds(column.to_owned()));
        }
        DataType::Timestamp(_, None) => "timestamp without time zone",
        DataType::Timestamp(_, Some(_)) => "timestamp with time zone",
        ty if ty.is_nested() => "jsonb",
        _ => return Err(ColumnError::UnsupportedType(column.to_owned())),
    }
    .to_owned())
}
