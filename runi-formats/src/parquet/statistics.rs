//! Column statistics from the footer of a Parquet file.

use arrow::array::{Array, ArrayRef, UInt64Array, new_null_array};
use arrow::compute::concat;
use arrow::datatypes::DataType;
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use parquet::arrow::arrow_reader::statistics::StatisticsConverter;

pub struct ColumnStatistics {
    pub nulls: u64,
    /// The minimum and maximum of each non-empty row group. Long strings are truncated, so these
    /// are bounds rather than exact values. Empty for floats, whose bounds ignore `NaN`, and for
    /// other types without bounds.
    pub extremes: ArrayRef,
}

/// The statistics of one top-level column. `None` if any row group lacks them.
pub fn column_statistics(file: &ArrowReaderMetadata, column: &str) -> Option<ColumnStatistics> {
    let (_, field) = file.schema().column_with_name(column)?;
    let groups = file.metadata().row_groups();
    if field.data_type().is_nested() {
        return None;
    }

    let converter = StatisticsConverter::try_new(column, file.schema(), file.parquet_schema())
        .ok()?
        .with_missing_null_counts_as_zero(false);
    let nulls: UInt64Array = converter.row_group_null_counts(groups.iter()).ok()?;
    if nulls.null_count() > 0 {
        return None;
    }

    let nulls_total = nulls.values().iter().sum();
    if !has_bounds(field.data_type()) {
        return Some(ColumnStatistics {
            nulls: nulls_total,
            extremes: new_null_array(&DataType::Null, 0),
        });
    }

    let lowest = converter.row_group_mins(groups.iter()).ok()?;
    let highest = converter.row_group_maxes(groups.iter()).ok()?;
    for (index, group) in groups.iter().enumerate() {
        let has_values = u64::try_from(group.num_rows()).unwrap_or_default() > nulls.value(index);
        if has_values && (lowest.is_null(index) || highest.is_null(index)) {
            return None;
        }
    }

    let extremes = concat(&[lowest.as_ref(), highest.as_ref()]).ok()?;
    Some(ColumnStatistics {
        nulls: nulls_total,
        extremes,
    })
}

fn has_bounds(ty: &DataType) -> bool {
    ty.is_integer()
        || ty.is_temporal()
        || ty.is_string()
        || matches!(ty, DataType::Decimal128(..) | DataType::Boolean)
}
