//! Computes the per-file statistics that readers use for data skipping.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::{SortOptions, cast, sort_limit};
use arrow::datatypes::{DataType, Int64Type, TimeUnit};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use chrono::DateTime;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use runi_formats::parquet::column_statistics;
use runi_io::dataset::LOAD_COLUMN;
use std::fs::File;
use std::path::Path;

/// The protocol's default number of columns with statistics.
const COLUMNS: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Extreme {
    Min,
    Max,
}

/// The `stats` of a file with `rows` rows, as JSON. Column statistics come from its footer.
pub(super) fn statistics(file: &Path, rows: u64) -> String {
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let footer = File::open(file)
        .ok()
        .and_then(|file| ArrowReaderMetadata::load(&file, options).ok());
    let [mut lowest, mut highest, mut nulls] = [const { Vec::new() }; 3];

    if let Some(footer) = &footer {
        for (index, field) in footer.schema().fields().iter().enumerate() {
            let name = field.name();
            if index >= COLUMNS && name != LOAD_COLUMN {
                continue;
            }
            let Some(found) = column_statistics(footer, name) else {
                continue;
            };
            let entry = |value: String| format!("{}:{value}", quoted(name));
            nulls.push(entry(found.nulls.to_string()));
            lowest.extend(extreme(&found.extremes, Extreme::Min).map(entry));
            highest.extend(extreme(&found.extremes, Extreme::Max).map(entry));
        }
    }

    let [lowest, highest, nulls] = [lowest, highest, nulls].map(|entries| entries.join(","));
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
        ty if ty.is_string() => text().map(|text| quoted(&text)),
        _ => text(),
    }
}
