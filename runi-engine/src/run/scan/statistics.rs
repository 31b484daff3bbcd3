//! Statistics for the planner. All of them are inexact, so that no result is taken from them.

use arrow::array::ArrayRef;
use arrow::datatypes::{DataType, Schema};
use datafusion::common::stats::Precision;
use datafusion::common::{ColumnStatistics, ScalarValue, Statistics};
use datafusion::functions_aggregate::min_max::{MaxAccumulator, MinAccumulator};
use datafusion::logical_expr::Accumulator;
use runi_formats::parquet::ParquetCatalog;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The assumed size of a value with a variable length, in bytes.
const VARIABLE_BYTES: usize = 40;

/// The statistics of a view of which at most the number of rows is known.
pub(crate) fn estimated_statistics(schema: &Schema, rows: Option<usize>) -> Statistics {
    let mut statistics = Statistics::new_unknown(schema);
    let Some(rows) = rows else {
        return statistics;
    };

    statistics.num_rows = Precision::Inexact(rows);
    for (column, field) in statistics.column_statistics.iter_mut().zip(schema.fields()) {
        let width = field.data_type().primitive_width();
        column.byte_size = Precision::Inexact(rows.saturating_mul(width.unwrap_or(VARIABLE_BYTES)));
    }
    statistics.total_byte_size = total_bytes(&statistics.column_statistics);
    statistics
}

/// The statistics of a source, with details from the footers for the fields in `described`.
pub(crate) fn source_statistics(
    catalog: &ParquetCatalog,
    described: &BTreeSet<usize>,
) -> Statistics {
    let count = |count: u64| Precision::Inexact(usize::try_from(count).unwrap_or(usize::MAX));
    let rows = usize::try_from(catalog.rows()).ok();
    let mut statistics = estimated_statistics(catalog.schema(), rows);

    for field in described {
        let column = statistics.column_statistics.get_mut(*field);
        let Some((column, zones)) = column.zip(catalog.row_groups(*field)) else {
            continue;
        };

        column.byte_size = count(catalog.decoded_bytes(*field));
        if let Some(distinct) = catalog.few_distinct_values(*field) {
            column.distinct_count = count(distinct);
        }

        // DataFusion fails to plan a filter if a minimum is above the maximum.
        if zones.first_inverted().is_some() {
            continue;
        }

        let nulls = zones.nulls.iter();
        if let Some(nulls) = nulls.reduce(|sum, more| sum?.checked_add(more?)).flatten() {
            column.null_count = count(nulls);
        }

        // DataFusion takes equal bounds for a constant, even if they are inexact.
        let ty = zones.min.data_type();
        if zones.is_bounded() && ty.is_primitive() {
            column.min_value = extreme(MinAccumulator::try_new, &zones.min);
            column.max_value = extreme(MaxAccumulator::try_new, &zones.max);
        }
    }

    statistics.total_byte_size = total_bytes(&statistics.column_statistics);
    statistics
}

fn extreme<A: Accumulator>(
    create: fn(&DataType) -> datafusion::common::Result<A>,
    bounds: &ArrayRef,
) -> Precision<ScalarValue> {
    let value = create(bounds.data_type()).and_then(|mut accumulator| {
        accumulator.update_batch(&[Arc::clone(bounds)])?;
        accumulator.evaluate()
    });
    match value {
        Ok(value) if !value.is_null() => Precision::Inexact(value),
        _ => Precision::Absent,
    }
}

/// The statistics of one of `parts` equal parts of a scan of these `columns`.
pub(crate) fn scan_statistics(table: &Statistics, columns: &[usize], parts: usize) -> Statistics {
    let part = |total: Precision<usize>| total.map(|total| total / parts.max(1));
    let columns = columns
        .iter()
        .filter_map(|column| table.column_statistics.get(*column));
    let columns: Vec<ColumnStatistics> = columns
        .map(|column| ColumnStatistics {
            null_count: part(column.null_count),
            byte_size: part(column.byte_size),
            ..column.clone()
        })
        .collect();

    Statistics {
        num_rows: part(table.num_rows),
        total_byte_size: total_bytes(&columns),
        column_statistics: columns,
    }
}

fn total_bytes(columns: &[ColumnStatistics]) -> Precision<usize> {
    let sizes = columns.iter().map(|column| &column.byte_size);
    sizes.fold(Precision::Inexact(0), |total, size| total.add(size))
}
