//! Detects tables and values that a driver would return with another meaning.

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::compute::{cast, min};
use arrow::datatypes::{DataType, Field, Int64Type, Schema, TimeUnit};
use runi_io::dataset::LOAD_COLUMN;
use runi_model::sql::quote_name;
use std::io;

/// The start of the Julian period, in days since 1970. No SQL database has earlier dates.
const FIRST_DAY: i64 = -2_440_588;
const MICROS_PER_DAY: i64 = 86_400_000_000;
/// The field metadata in which PostgreSQL's driver names the type of a column.
const POSTGRES_TYPE: &str = "POSTGRESQL:type";
/// The column of [`dimension_probe`].
const FLATTENED: &str = "runi_flattened";

/// Copies the PostgreSQL types of the `reported` columns, which [`dimension_probe`] needs, to their
/// `converted` ones.
pub(super) fn with_postgres_types(converted: &Schema, reported: &Schema) -> Schema {
    let mut fields = Vec::new();
    for (field, original) in converted.fields().iter().zip(reported.fields()) {
        let mut field = Field::clone(field);
        if let Some(ty) = original.metadata().get(POSTGRES_TYPE) {
            field
                .metadata_mut()
                .insert(POSTGRES_TYPE.to_owned(), ty.clone());
        }
        fields.push(field);
    }
    Schema::new(fields)
}

/// A select item that names the first of `columns` with a multidimensional array in each row.
/// PostgreSQL's driver would return such an array as a flat list. `None` if no column can have one.
pub(super) fn dimension_probe<'f>(columns: impl Iterator<Item = &'f Field>) -> Option<String> {
    let is_array = |column: &&Field| {
        matches!(column.data_type(), DataType::List(_))
            && column.metadata().contains_key(POSTGRES_TYPE)
    };
    let branch = |column: &Field| {
        let (name, text) = (
            quote_name(column.name()),
            column.name().replace(['\'', '\\'], "?"),
        );
        format!("when array_ndims({name}) > 1 then '{text}'")
    };

    let branches: Vec<String> = columns.filter(is_array).map(branch).collect();
    (!branches.is_empty()).then(|| format!("case {} end as {FLATTENED}", branches.join(" ")))
}

/// Fails for a table that a sink has loaded, because its stored labels are unknown here.
pub(super) fn check_table(schema: &Schema) -> io::Result<()> {
    let mut names = schema.fields().iter().map(|field| field.name());
    if names.any(|name| name.eq_ignore_ascii_case(LOAD_COLUMN)) {
        return Err(io::Error::other(
            "Runi has loaded this table, and `type=adbc` cannot check its state; read it with the \
             `type=` of its sink",
        ));
    }
    Ok(())
}

/// Fails if a column would be misread.
pub(super) fn check_batch(batch: &RecordBatch) -> io::Result<()> {
    for (field, values) in batch.schema_ref().fields().iter().zip(batch.columns()) {
        let name = field.name();
        if is_money(field) {
            return Err(io::Error::other(format!(
                "the driver returns the `money` column `{name}` without its decimal point; read a \
                 view that casts it to `numeric`, or use `type=postgres`"
            )));
        }
        if name == FLATTENED
            && let Some(names) = values.as_string_opt::<i32>()
            && let Some(name) = names.iter().flatten().next()
        {
            return Err(io::Error::other(format!(
                "`{name}` has a multidimensional array, which the driver would flatten; read a view \
                 that converts it with `to_jsonb`, or use `type=postgres`"
            )));
        }
        if has_overflowed(values) {
            return Err(io::Error::other(format!(
                "`{name}` has a value that the driver cannot represent, such as `infinity`; read a \
                 view that replaces it"
            )));
        }
    }
    Ok(())
}

fn is_money(field: &Field) -> bool {
    let ty = field.metadata().get(POSTGRES_TYPE);
    ty.is_some_and(|ty| ty == "money" || ty == "_money")
}

fn has_overflowed(values: &dyn Array) -> bool {
    let first = match values.data_type() {
        DataType::Date32 => FIRST_DAY,
        DataType::Timestamp(TimeUnit::Microsecond, _) => FIRST_DAY * MICROS_PER_DAY,
        _ => return false,
    };

    let numbers = cast(values, &DataType::Int64).ok();
    let lowest = numbers.and_then(|it| min(it.as_primitive::<Int64Type>()));
    lowest.is_some_and(|lowest| lowest < first)
}
