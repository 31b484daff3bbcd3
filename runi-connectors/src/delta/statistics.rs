//! Computes the per-file statistics that readers use for data skipping.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::{SortOptions, cast, sort_limit};
use arrow::datatypes::{DataType, Decimal128Type, DecimalType, Int64Type, TimeUnit};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use chrono::DateTime;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use runi_formats::parquet::column_statistics;
use runi_io::dataset::LOAD_COLUMN;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;

/// The protocol's default number of columns with statistics.
const COLUMNS: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Extreme {
    Min,
    Max,
}

/// The statistics of one column of a file. The values are JSON.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ColumnStatistics {
    name: String,
    nulls: String,
    lowest: Option<String>,
    highest: Option<String>,
}

/// Reads the statistics of a file from its footer.
pub(super) fn statistics(file: &Path) -> Vec<ColumnStatistics> {
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let footer = File::open(file)
        .ok()
        .and_then(|file| ArrowReaderMetadata::load(&file, options).ok());
    let Some(footer) = footer else {
        return Vec::new();
    };

    let mut columns = Vec::new();
    for (index, field) in footer.schema().fields().iter().enumerate() {
        let name = field.name();
        if index >= COLUMNS && name != LOAD_COLUMN {
            continue;
        }
        if let Some(found) = column_statistics(&footer, name) {
            columns.push(ColumnStatistics {
                name: name.clone(),
                nulls: found.nulls.to_string(),
                lowest: extreme(&found.extremes, Extreme::Min),
                highest: extreme(&found.extremes, Extreme::Max),
            });
        }
    }
    columns
}

/// The `stats` of a file with `rows` rows, as JSON. The `sensitive` columns get no bounds, because
/// the log outlives the rows and has no labels.
pub(super) fn encode_statistics(
    columns: &[ColumnStatistics],
    rows: u64,
    sensitive: &BTreeSet<String>,
) -> String {
    let [mut lowest, mut highest, mut nulls] = [const { Vec::new() }; 3];
    for column in columns {
        let entry = |value: &String| format!("{}:{value}", quoted(&column.name));
        nulls.push(entry(&column.nulls));
        if !sensitive.contains(&column.name) {
            lowest.extend(column.lowest.as_ref().map(entry));
            highest.extend(column.highest.as_ref().map(entry));
        }
    }

    let [lowest, highest, nulls] =
        [lowest, highest, nulls].map(|entries: Vec<String>| entries.join(","));
    format!(
        r#"{{"numRecords":{rows},"minValues":{{{lowest}}},"maxValues":{{{highest}}},"nullCount":{{{nulls}}}}}"#
    )
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// The minimum or maximum as JSON. `None` if there is none, or if the protocol cannot represent it.
fn extreme(values: &ArrayRef, which: Extreme) -> Option<String> {
    let is_highest = which == Extreme::Max;
    let order = SortOptions {
        descending: is_highest,
        nulls_first: false,
    };
    let value = sort_limit(values, Some(order), Some(1))
        .ok()
        .filter(|value| value.len() == 1 && value.is_valid(0))?;
    let text = || {
        ArrayFormatter::try_new(&value, &FormatOptions::default())
            .ok()
            .map(|formatter| formatter.value(0).to_string())
    };

    match value.data_type() {
        DataType::Boolean => None,
        // Years with more than four digits have no form that all readers know.
        DataType::Date32 => text().filter(|day| day.len() == 10).map(|day| quoted(&day)),
        DataType::Timestamp(_, zone) => {
            let micros = cast(
                &value,
                &DataType::Timestamp(TimeUnit::Microsecond, zone.clone()),
            )
            .ok()?;
            let micros = cast(&micros, &DataType::Int64)
                .ok()?
                .as_primitive::<Int64Type>()
                .value(0);
            // Some readers know only milliseconds.
            let millis =
                micros.div_euclid(1000) + i64::from(is_highest && micros.rem_euclid(1000) > 0);
            let time = DateTime::from_timestamp_millis(millis)?
                .format("%Y-%m-%dT%H:%M:%S%.3f")
                .to_string();
            (time.len() == 23)
                .then(|| quoted(&format!("{time}{}", if zone.is_some() { "Z" } else { "" })))
        }
        DataType::Decimal128(precision, scale) => {
            let bound = short_bound(value.as_primitive::<Decimal128Type>().value(0), which)?;
            Decimal128Type::is_valid_decimal_precision(bound, *precision)
                .then(|| Decimal128Type::format_decimal(bound, *precision, *scale))
        }
        ty if ty.is_string() => text().map(|text| quoted(&text)),
        _ => text(),
    }
}

/// Rounds the digits of a decimal outwards to those that a double keeps, because Trino parses
/// statistics as doubles.
fn short_bound(digits: i128, which: Extreme) -> Option<i128> {
    let length = digits
        .unsigned_abs()
        .checked_ilog10()
        .map_or(0, |it| it + 1);
    let unit = 10_i128.pow(length.saturating_sub(f64::DIGITS));

    let rounds_up = which == Extreme::Max && digits.rem_euclid(unit) > 0;
    (digits.div_euclid(unit) + i128::from(rounds_up)).checked_mul(unit)
}
