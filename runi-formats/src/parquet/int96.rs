//! Spark, Hive and Impala store timestamps in Parquet as INT96. The library reads them as
//! nanoseconds, which overflow after the year 2262.

use arrow::datatypes::{DataType, FieldRef, Schema, TimeUnit};
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::basic::Type;
use parquet::errors::ParquetError;
use std::sync::Arc;

/// Makes a reader decode INT96 timestamps as microseconds, as Spark and DuckDB do.
///
/// # Errors
/// When the columns do not match the Arrow schema embedded in the file.
pub fn in_microseconds(file: ArrowReaderMetadata) -> Result<ArrowReaderMetadata, ParquetError> {
    let mut leaves = file
        .parquet_schema()
        .columns()
        .iter()
        .map(|column| column.physical_type() == Type::INT96);
    if !leaves.clone().any(|is_int96| is_int96) {
        return Ok(file);
    }
    let fields: Vec<FieldRef> = file
        .schema()
        .fields()
        .iter()
        .map(|field| converted(field, &mut leaves))
        .collect();
    let schema = Arc::new(Schema::new_with_metadata(
        fields,
        file.schema().metadata().clone(),
    ));
    ArrowReaderMetadata::try_new(
        Arc::clone(file.metadata()),
        ArrowReaderOptions::new().with_schema(schema),
    )
}

/// `leaves` yields whether each remaining leaf column is an INT96.
fn converted(field: &FieldRef, leaves: &mut dyn Iterator<Item = bool>) -> FieldRef {
    let ty = match field.data_type() {
        DataType::List(item) => DataType::List(converted(item, leaves)),
        DataType::LargeList(item) => DataType::LargeList(converted(item, leaves)),
        DataType::FixedSizeList(item, size) => {
            DataType::FixedSizeList(converted(item, leaves), *size)
        }
        DataType::Map(entries, sorted) => DataType::Map(converted(entries, leaves), *sorted),
        DataType::Struct(parts) => {
            DataType::Struct(parts.iter().map(|part| converted(part, leaves)).collect())
        }
        leaf => match (leaf, leaves.next()) {
            (DataType::Timestamp(TimeUnit::Nanosecond, zone), Some(true)) => {
                DataType::Timestamp(TimeUnit::Microsecond, zone.clone())
            }
            _ => leaf.clone(),
        },
    };
    Arc::new(field.as_ref().clone().with_data_type(ty))
}
