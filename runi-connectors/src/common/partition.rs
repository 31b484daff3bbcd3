//! Splits rows into partitions, which are stored in directories such as `day=2026-01-05`.

use arrow::array::{Array, ArrayRef, AsArray, Decimal128Array, RecordBatch, StringArray};
use arrow::compute::kernels::cast_utils::parse_decimal;
use arrow::compute::{cast, filter_record_batch};
use arrow::datatypes::{DataType, Decimal128Type, FieldRef, Int64Type, TimeUnit};
use arrow::error::ArrowError;
use chrono::{DateTime, Datelike};
use runi_io::display::check_range;
use runi_io::hive;
use runi_io::rows::DELETED;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The partition columns and their values, as the Delta log stores them. `None` is null.
///
/// Writers spell the same timestamp or decimal differently, so rows must be matched by
/// [`Self::column`], not by these strings.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct PartitionValues(pub(crate) Vec<(String, Option<String>)>);

impl PartitionValues {
    pub(crate) fn has(&self, column: &str) -> bool {
        self.0.iter().any(|(name, _)| name == column)
    }

    /// The partition's directory with a trailing `/`, or an empty string. Values are escaped.
    pub(crate) fn directory(&self) -> String {
        self.0
            .iter()
            .map(|(name, value)| hive::directory(name, value.as_deref()) + "/")
            .collect()
    }

    /// The value of a partition column, repeated `rows` times.
    pub(crate) fn column(
        &self,
        field: &FieldRef,
        rows: usize,
    ) -> Option<Result<ArrayRef, ArrowError>> {
        let (_, value) = self.0.iter().find(|(name, _)| name == field.name())?;
        let text = value.as_deref().filter(|value| !value.is_empty());
        Some(deserialize(field, text, rows))
    }
}

/// Parses a partition value, and repeats it `rows` times.
fn deserialize(field: &FieldRef, text: Option<&str>, rows: usize) -> Result<ArrayRef, ArrowError> {
    // The value may be sensitive.
    let invalid = || {
        let name = field.name();
        ArrowError::ParseError(format!("a partition has an invalid value for `{name}`"))
    };

    let ty = field.data_type();
    if let (DataType::Decimal128(precision, scale), Some(text)) = (ty, text) {
        // Unlike a cast, this accepts the exponents that Java writes, as in `1E-8`.
        let value =
            parse_decimal::<Decimal128Type>(text, *precision, *scale).map_err(|_| invalid())?;
        let values = Decimal128Array::from_value(value, rows);
        return Ok(Arc::new(values.with_data_type(ty.clone())));
    }

    let values = cast(&StringArray::from(vec![text; rows]), ty)?;
    if matches!(ty, DataType::Timestamp(..)) && text.is_some() && values.null_count() > 0 {
        return Err(invalid());
    }
    Ok(values)
}

/// Formats a column as the Delta protocol's [partition
/// values](https://github.com/delta-io/delta/blob/master/PROTOCOL.md#partition-value-serialization).
fn serialize(name: &str, column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let DataType::Timestamp(_, zone) = column.data_type() else {
        return cast(column, &DataType::Utf8);
    };

    // Without the `Z`, Spark would read an instant in the time zone of its session.
    let pattern = match zone {
        Some(_) => "%Y-%m-%dT%H:%M:%S%.6fZ",
        None => "%Y-%m-%d %H:%M:%S%.6f",
    };
    let to_text = |micros: i64| {
        DateTime::from_timestamp_micros(micros)
            .filter(|time| (1..=9999).contains(&time.year()))
            .map(|time| time.format(pattern).to_string())
            .ok_or_else(|| {
                ArrowError::InvalidArgumentError(format!(
                    "column `{name}` has a timestamp outside of the years 1 to 9999, which \
                     partitions cannot store"
                ))
            })
    };

    let in_micros = DataType::Timestamp(TimeUnit::Microsecond, zone.clone());
    let micros = cast(&cast(column, &in_micros)?, &DataType::Int64)?;
    let texts = micros
        .as_primitive::<Int64Type>()
        .iter()
        .map(|micros| micros.map(to_text).transpose())
        .collect::<Result<StringArray, _>>()?;
    Ok(Arc::new(texts))
}

/// The [directory](PartitionValues::directory) of each row that [`DELETED`] marks.
pub(crate) fn deleted_directories(
    batch: &RecordBatch,
    partitioned_by: &[String],
) -> Result<Vec<String>, ArrowError> {
    let is_deleted = batch.column_by_name(DELETED);
    let Some(is_deleted) = is_deleted.and_then(|column| column.as_boolean_opt()) else {
        return Ok(Vec::new());
    };
    let rows = filter_record_batch(batch, is_deleted)?;

    let mut partitions = vec![PartitionValues::default(); rows.num_rows()];
    for name in partitioned_by {
        let column = rows.column(rows.schema_ref().index_of(name)?);
        let texts = serialize(name, column)?;
        for (partition, text) in partitions.iter_mut().zip(texts.as_string::<i32>()) {
            partition.0.push((name.clone(), text.map(str::to_owned)));
        }
    }

    // No row is stored with these values, but they could name the partition of null.
    partitions.retain(|partition| {
        let mut values = partition.0.iter().filter_map(|(_, value)| value.as_deref());
        values.all(|value| !value.is_empty() && value != hive::NULL)
    });
    Ok(partitions.iter().map(PartitionValues::directory).collect())
}

/// Row indices into a batch. `None` means all rows.
type PartitionRows = Option<Vec<u32>>;

/// The rows of each partition.
pub(crate) fn partitions(
    fields: &[FieldRef],
    columns: &[ArrayRef],
    partitioned_by: &[usize],
) -> Result<Vec<(PartitionValues, PartitionRows)>, ArrowError> {
    let rows = columns.first().map_or(0, |column| column.len());
    if partitioned_by.is_empty() {
        return Ok(vec![(PartitionValues::default(), None)]);
    }

    let chosen = partitioned_by
        .iter()
        .filter_map(|at| Some((fields.get(*at)?.name(), columns.get(*at)?)));
    let texts = chosen
        .map(|(name, column)| {
            check_range(Some(name.as_str()), column)?;
            Ok((name, serialize(name, column)?))
        })
        .collect::<Result<Vec<_>, ArrowError>>()?;

    let mut indices: BTreeMap<Vec<Option<&str>>, Vec<u32>> = BTreeMap::new();
    for row in 0..rows {
        let value = |column: &'_ ArrayRef| column.is_valid(row);
        let key = texts
            .iter()
            .map(|(_, column)| value(column).then(|| column.as_string::<i32>().value(row)))
            .collect();
        indices.entry(key).or_default().push(row as u32);
    }

    for (name, column) in &texts {
        if column
            .as_string::<i32>()
            .iter()
            .flatten()
            .any(str::is_empty)
        {
            let message = format!(
                "column `{name}` has an empty string, which partitions cannot tell from null; add \
                 `@do {name} = nullif({name}, '')`"
            );
            return Err(ArrowError::InvalidArgumentError(message));
        }
    }

    let part = |(values, indices): (Vec<Option<&str>>, Vec<u32>)| {
        let named = texts
            .iter()
            .zip(values)
            .map(|((name, _), value)| ((*name).clone(), value.map(str::to_owned)));
        (PartitionValues(named.collect()), Some(indices))
    };
    Ok(indices.into_iter().map(part).collect())
}
