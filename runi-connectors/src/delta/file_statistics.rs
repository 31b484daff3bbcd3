//! Data skipping with the per-file statistics in the Delta log.
//!
//! Some writers store inexact bounds: truncated strings, timestamps in milliseconds, and decimals
//! that went through floats. Bounds may ignore `NaN`, so floats are not compared.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Date32Type, Float64Type, Int64Type, TimeUnit};
use chrono::{DateTime, NaiveDate, NaiveDateTime};
use runi_io::source::{ColumnComparison, Comparator};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::cmp::Ordering;

/// The maximum truncation of a timestamp bound, in microseconds.
const LOST: f64 = 999.0;

/// Greater integers may change when they become floats.
const EXACT: f64 = (1_u64 << 53) as f64;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct FileStatistics {
    num_records: Option<u64>,
    min_values: Map<String, Value>,
    max_values: Map<String, Value>,
    null_count: Map<String, Value>,
}

/// How the lowest and the highest value of a column compare with a constant. `None` if this is
/// unknown.
type BoundsOrdering = (Option<Ordering>, Option<Ordering>);

impl FileStatistics {
    /// Parses the `stats` of an `add` action. Without them, the file may contain any value.
    pub(crate) fn new(stats: Option<&str>) -> Self {
        stats
            .and_then(|stats| serde_json::from_str(stats).ok())
            .unwrap_or_default()
    }

    /// The number of rows, including deleted ones.
    pub(crate) fn rows(&self) -> Option<u64> {
        self.num_records
    }

    /// Whether the statistics have a value of the column `name`.
    pub(crate) fn has_bounds(&self, name: &str) -> bool {
        self.min_values.contains_key(name) || self.max_values.contains_key(name)
    }

    /// The lowest and the highest value of the integer column `name`. Their lowest bits may be wrong.
    pub(super) fn integer_bounds(&self, name: &str) -> Option<[i64; 2]> {
        let lowest = self.min_values.get(name)?.as_i64()?;
        let highest = self.max_values.get(name)?.as_i64()?;
        Some([lowest, highest])
    }

    /// Whether the column `name` may be null in a row of the file.
    pub(crate) fn may_have_nulls(&self, name: &str) -> bool {
        let nulls = self.null_count.get(name).and_then(Value::as_u64);
        self.num_records != Some(0) && nulls != Some(0)
    }

    /// Whether the comparison may be true for a row of the file. `name` and `ty` describe the
    /// table's column.
    pub(crate) fn allow(&self, comparison: &ColumnComparison, name: &str, ty: &DataType) -> bool {
        let nulls = self.null_count.get(name).and_then(Value::as_u64);
        if comparison.or_null && nulls != Some(0) || self.is_contradictory(name, ty) {
            return true;
        }
        if nulls.is_some() && nulls == self.num_records {
            return false;
        }
        let (lowest, highest) = self.bounds(&comparison.value, name, ty);
        match comparison.operator {
            Comparator::Equal => {
                lowest != Some(Ordering::Greater) && highest != Some(Ordering::Less)
            }
            Comparator::Less => lowest.is_none_or(Ordering::is_lt),
            Comparator::LessOrEqual => lowest.is_none_or(Ordering::is_le),
            Comparator::Greater => highest.is_none_or(Ordering::is_gt),
            Comparator::GreaterOrEqual => highest.is_none_or(Ordering::is_ge),
        }
    }

    /// Whether a column has bounds that are inverted, or bounds although it should have no value.
    fn is_contradictory(&self, name: &str, ty: &DataType) -> bool {
        let bounds = [&self.min_values, &self.max_values];
        let bounds = bounds.map(|bounds| bounds.get(name).filter(|bound| !bound.is_null()));
        let [Some(lowest), Some(highest)] = bounds else {
            return false;
        };

        let is_inverted = if ty.is_string() {
            lowest.as_str() > highest.as_str()
        } else {
            let numbers = stored_number(lowest, ty).zip(stored_number(highest, ty));
            numbers.is_some_and(|(lowest, highest)| lowest > highest)
        };
        let nulls = self.null_count.get(name).and_then(Value::as_u64);
        let lacks_values = nulls
            .zip(self.num_records)
            .is_some_and(|(nulls, rows)| nulls >= rows);

        is_inverted || lacks_values
    }

    fn bounds(&self, constant: &ArrayRef, name: &str, ty: &DataType) -> BoundsOrdering {
        let lowest = self.min_values.get(name);
        let highest = self.max_values.get(name);
        if ty.is_string() {
            let Some(constant) = text(constant) else {
                return (None, None);
            };
            // If the maximum is a prefix of the constant, it may have been truncated, and the true
            // maximum may be greater.
            let highest = highest
                .and_then(Value::as_str)
                .filter(|highest| !constant.starts_with(highest));
            return (
                lowest
                    .and_then(Value::as_str)
                    .map(|lowest| lowest.cmp(&constant)),
                highest.map(|highest| highest.cmp(&constant)),
            );
        }

        let Some(constant) = number(constant, ty) else {
            return (None, None);
        };
        let slack = |bound: f64| {
            let greatest = bound.abs().max(constant.abs());
            let is_exact = !matches!(ty, DataType::Decimal128(..)) && greatest < EXACT;
            if is_exact { 0.0 } else { greatest * 1e-15 }
        };
        let lost = if matches!(ty, DataType::Timestamp(..)) {
            LOST
        } else {
            0.0
        };

        let bound = |value: Option<&Value>| stored_number(value?, ty);
        (
            bound(lowest).and_then(|lowest| (lowest - slack(lowest)).partial_cmp(&constant)),
            bound(highest)
                .and_then(|highest| (highest + lost + slack(highest)).partial_cmp(&constant)),
        )
    }
}

fn text(constant: &ArrayRef) -> Option<String> {
    let text = cast(constant, &DataType::Utf8)
        .ok()
        .filter(|_| constant.data_type().is_string())?;
    Some(text.as_string::<i32>().value(0).to_owned())
}

/// Converts a constant to a number that is comparable with the bounds of a `ty` column. `None` if
/// the two are ordered differently.
fn number(constant: &ArrayRef, ty: &DataType) -> Option<f64> {
    let is_number = |ty: &DataType| ty.is_integer() || matches!(ty, DataType::Decimal128(..));
    let converted = match (ty, constant.data_type()) {
        (column, constant_type) if is_number(column) && is_number(constant_type) => {
            cast(constant, &DataType::Float64).ok()?
        }
        (DataType::Date32, DataType::Date32) => {
            return Some(constant.as_primitive::<Date32Type>().value(0).into());
        }
        (DataType::Timestamp(_, zone), DataType::Timestamp(unit, own_zone))
            if *unit != TimeUnit::Nanosecond && zone.is_some() == own_zone.is_some() =>
        {
            let micros = cast(
                constant,
                &DataType::Timestamp(TimeUnit::Microsecond, own_zone.clone()),
            )
            .ok()?;
            let micros = cast(&micros, &DataType::Int64)
                .ok()
                .filter(|micros| micros.is_valid(0))?;
            return Some(micros.as_primitive::<Int64Type>().value(0) as f64);
        }
        _ => return None,
    };

    converted
        .is_valid(0)
        .then(|| converted.as_primitive::<Float64Type>().value(0))
}

/// A bound of a column of the type `ty`, as a number of days or microseconds if it is a time.
fn stored_number(bound: &Value, ty: &DataType) -> Option<f64> {
    match ty {
        DataType::Date32 => {
            let day = NaiveDate::parse_from_str(bound.as_str()?, "%Y-%m-%d").ok()?;
            Some((day - NaiveDate::default()).num_days() as f64)
        }
        DataType::Timestamp(_, Some(_)) => Some(
            DateTime::parse_from_rfc3339(bound.as_str()?)
                .ok()?
                .timestamp_micros() as f64,
        ),
        DataType::Timestamp(_, None) => {
            let time = NaiveDateTime::parse_from_str(
                bound.as_str()?.trim_end_matches('Z'),
                "%Y-%m-%dT%H:%M:%S%.f",
            )
            .ok()?;
            Some(time.and_utc().timestamp_micros() as f64)
        }
        _ => bound.as_f64(),
    }
}
