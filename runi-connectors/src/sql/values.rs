//! Converts between Arrow batches and the rows of statements: parameters for systems that cannot
//! read Parquet files, and the cells of results.

use super::session::{RowCallback, StagedRows};
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, FieldRef, Float64Type, Int64Type};
use arrow::error::ArrowError;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use runi_io::display::check_range;
use runi_io::json;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// It is small, because a row may be large.
const BATCH_ROWS: usize = 1024;

#[derive(Debug, Clone, Copy)]
pub(super) enum BoundValue<'a> {
    Null,
    Integer(i64),
    Float(f64),
    Text(&'a str),
    Bytes(&'a [u8]),
}

/// Calls `each` with the batches of a Parquet file.
pub(super) fn each_batch(
    path: &Path,
    mut each: impl FnMut(RecordBatch) -> io::Result<()>,
) -> io::Result<()> {
    let builder =
        ParquetRecordBatchReaderBuilder::try_new(File::open(path)?).map_err(io::Error::other)?;
    let mut batches = builder
        .with_batch_size(BATCH_ROWS)
        .build()
        .map_err(io::Error::other)?;
    batches.try_for_each(|batch| each(batch.map_err(io::Error::other)?))
}

/// Calls `each` with the cells of each row of a result.
pub(super) fn each_text_row(batch: &RecordBatch, each: &mut RowCallback<'_>) -> io::Result<()> {
    let to_bytes = |(field, column): (&FieldRef, &ArrayRef)| {
        let bytes = match column.data_type() {
            DataType::Binary => Ok(Arc::clone(column)),
            _ => cast(column, &DataType::Utf8).and_then(|text| cast(&text, &DataType::Binary)),
        };
        bytes.map_err(|_| unconvertible(field))
    };
    let columns = batch.schema_ref().fields().iter().zip(batch.columns());
    let columns = columns.map(to_bytes).collect::<io::Result<Vec<_>>>()?;
    let columns: Vec<_> = columns.iter().map(AsArray::as_binary::<i32>).collect();

    let mut cells = Vec::with_capacity(columns.len());
    (0..batch.num_rows()).try_for_each(|row| {
        cells.clear();
        cells.extend(
            columns
                .iter()
                .map(|it| it.is_valid(row).then(|| it.value(row))),
        );
        each(&cells)
    })
}

/// Calls `each` with the values of each row. Instants are UTC strings with the suffix `utc`.
pub(super) fn each_row(
    rows: &StagedRows<'_>,
    utc: &str,
    mut each: impl FnMut(&[BoundValue<'_>]) -> io::Result<()>,
) -> io::Result<()> {
    each_batch(rows.path, |batch| {
        if rows.interrupt.load(Relaxed) {
            return Err(ErrorKind::Interrupted.into());
        }
        let columns =
            batch
                .schema_ref()
                .fields()
                .iter()
                .zip(batch.columns())
                .map(|(field, column)| {
                    check_range(Some(field.name().as_str()), column)
                        .map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
                    to_bindable(field, column, utc).map_err(|_| unconvertible(field))
                });
        let columns = columns.collect::<io::Result<Vec<_>>>()?;

        let mut values = Vec::with_capacity(columns.len());
        (0..batch.num_rows()).try_for_each(|row| {
            values.clear();
            values.extend(columns.iter().map(|column| value(column, row)));
            each(&values)
        })
    })
}

/// Omits Arrow's error, which can contain the value.
fn unconvertible(field: &FieldRef) -> io::Error {
    let message = format!(
        "column `{}` contains a value that cannot be exchanged with the database",
        field.name()
    );
    io::Error::new(ErrorKind::InvalidData, message)
}

/// `column` is a result of [`to_bindable`].
fn value(column: &ArrayRef, row: usize) -> BoundValue<'_> {
    match column.data_type() {
        _ if column.is_null(row) => BoundValue::Null,
        DataType::Int64 => BoundValue::Integer(column.as_primitive::<Int64Type>().value(row)),
        DataType::Float64 => BoundValue::Float(column.as_primitive::<Float64Type>().value(row)),
        DataType::Binary => BoundValue::Bytes(column.as_binary::<i32>().value(row)),
        _ => BoundValue::Text(column.as_string::<i32>().value(row)),
    }
}

/// Converts a column to integers, floats, bytes or strings.
fn to_bindable(field: &FieldRef, column: &ArrayRef, utc: &str) -> Result<ArrayRef, ArrowError> {
    match column.data_type() {
        DataType::UInt64 => Ok(Arc::new(to_sql_text(column, utc)?)),
        ty if ty.is_integer() || *ty == DataType::Boolean => cast(column, &DataType::Int64),
        ty if ty.is_floating() => cast(column, &DataType::Float64),
        ty if ty.is_string() => cast(column, &DataType::Utf8),
        DataType::Binary
        | DataType::LargeBinary
        | DataType::BinaryView
        | DataType::FixedSizeBinary(_) => cast(column, &DataType::Binary),
        ty if ty.is_nested() => cast(
            &json::encode(&json::convert(column, json::restored(field).data_type())?.0)?,
            &DataType::Utf8,
        ),
        _ => Ok(Arc::new(to_sql_text(column, utc)?)),
    }
}

/// Numbers, dates and times as SQL writes them.
fn to_sql_text(column: &dyn Array, utc: &str) -> Result<StringArray, ArrowError> {
    let (plain, suffix) = match column.data_type() {
        // A direct cast would return the local time.
        DataType::Timestamp(unit, Some(_)) => (
            Some(cast(
                &cast(column, &DataType::Int64)?,
                &DataType::Timestamp(*unit, None),
            )?),
            utc,
        ),
        _ => (None, ""),
    };
    let options = FormatOptions::new().with_timestamp_format(Some("%Y-%m-%d %H:%M:%S%.f"));
    let texts = ArrayFormatter::try_new(plain.as_deref().unwrap_or(column), &options)?;
    let text = |row: usize| {
        column
            .is_valid(row)
            .then(|| texts.value(row).try_to_string().map(|text| text + suffix))
            .transpose()
    };
    (0..column.len()).map(text).collect()
}

/// The text of the first number, date or time. An instant is in UTC.
pub(super) fn first_text(column: &dyn Array) -> Option<String> {
    to_sql_text(column, "")
        .ok()?
        .iter()
        .next()?
        .map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::Date32Array;
    use parquet::arrow::ArrowWriter;
    use std::sync::atomic::AtomicBool;

    #[test]
    fn an_infinite_date_is_invalid_data_that_names_only_its_column() {
        let days: ArrayRef = Arc::new(Date32Array::from(vec![i32::MAX]));
        let batch = RecordBatch::try_from_iter([("day", days)]).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("rows.parquet");
        let mut writer =
            ArrowWriter::try_new(File::create(&path).unwrap(), batch.schema(), None).unwrap();
        writer.write(&batch).unwrap();
        writer.close().unwrap();

        let rows = StagedRows {
            path: &path,
            interrupt: &AtomicBool::new(false),
        };
        let error = each_row(&rows, "", |_| Ok(())).unwrap_err();

        assert_eq!(error.kind(), ErrorKind::InvalidData);
        let message = error.to_string();
        assert!(
            message.contains("`day`") && !message.contains("2147483647"),
            "{message}"
        );
    }
}
