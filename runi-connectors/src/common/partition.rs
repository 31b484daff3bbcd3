//! Partitions of a table or of files: the rows with the same values in some columns, in directories
//! such as `day=2026-01-05`.

use arrow::array::{Array, ArrayRef, AsArray, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, FieldRef};
use arrow::error::ArrowError;
use runi_io::hive;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The name of each column with its value as the log of a table has it. `None` is null.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct PartitionValues(pub(crate) Vec<(String, Option<String>)>);

impl PartitionValues {
    pub(crate) fn has(&self, column: &str) -> bool {
        self.0.iter().any(|(name, _)| name == column)
    }

    /// The directory with a `/` at the end, or an empty text. It has no other `/`, whatever the
    /// values are.
    pub(crate) fn directory(&self) -> String {
        self.0
            .iter()
            .map(|(name, value)| hive::directory(name, value.as_deref()) + "/")
            .collect()
    }

    /// The values of a column for each of these rows.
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

/// The positions of some rows of a batch. `None` stands for all of them.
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
        .map(|(name, column)| Ok((name, cast(column, &DataType::Utf8)?)))
        .collect::<Result<Vec<_>, ArrowError>>()?;

    let mut members: BTreeMap<Vec<Option<&str>>, Vec<u32>> = BTreeMap::new();
    for row in 0..rows {
        let value = |column: &'_ ArrayRef| column.is_valid(row);
        let key = texts
            .iter()
            .map(|(_, column)| value(column).then(|| column.as_string::<i32>().value(row)))
            .collect();
        members.entry(key).or_default().push(row as u32);
    }

    for (name, column) in &texts {
        if column
            .as_string::<i32>()
            .iter()
            .flatten()
            .any(str::is_empty)
        {
            let message = format!(
                "column `{name}` has an empty text, which partitions cannot tell from null; add \
                 `@do {name} = nullif({name}, '')`"
            );
            return Err(ArrowError::InvalidArgumentError(message));
        }
    }

    let part = |(values, members): (Vec<Option<&str>>, Vec<u32>)| {
        let named = texts
            .iter()
            .zip(values)
            .map(|((name, _), value)| ((*name).clone(), value.map(str::to_owned)));
        (PartitionValues(named.collect()), Some(members))
    };
    Ok(members.into_iter().map(part).collect())
}
