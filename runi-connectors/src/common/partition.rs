//! Splits rows into partitions, which are stored in directories such as `day=2026-01-05`.

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StringArray};
use arrow::compute::{cast, filter_record_batch};
use arrow::datatypes::{DataType, FieldRef};
use arrow::error::ArrowError;
use runi_io::display::check_range;
use runi_io::hive;
use runi_io::rows::DELETED;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The partition columns and their values, as the Delta log stores them. `None` is null.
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
        let texts = StringArray::from(vec![
            value.as_deref().filter(|value| !value.is_empty());
            rows
        ]);
        Some(cast(&texts, field.data_type()))
    }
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
        let texts = cast(column, &DataType::Utf8)?;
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
            Ok((name, cast(column, &DataType::Utf8)?))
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
