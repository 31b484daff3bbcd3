//! Casts dates, times and intervals to strings as PostgreSQL and DuckDB write them, and without failing. The privacy proof relies on that, but Arrow
//! cannot format a year beyond 262,142 or a time such as `24:00:00`.

use super::shared::conversion;
use arrow::array::{Array, ArrayRef, AsArray, Int64Array, StringViewArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType as ArrowType, Int64Type};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result, internal_err};
use datafusion::logical_expr::expr::{Cast, TryCast};
use datafusion::logical_expr::{Expr, ExprSchemable, ScalarUDF};
use runi_io::calendar::per_second;
use runi_io::display::{out_of_range, value_to_string};
use runi_io::interval_text::{interval_texts, is_interval};
use std::sync::{Arc, LazyLock};

pub(crate) const TEMPORAL_TO_STRING: &str = "temporal_to_string";

/// The calendar repeats after 400 years, which have this many days.
const DAYS_PER_CYCLE: i64 = 146_097;
const SECONDS_PER_DAY: i64 = 86_400;

/// Inserts the function into such a cast. It must run after type coercion, which does not know it.
pub(crate) fn make_temporal_text_total(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    static FUNCTION: LazyLock<ScalarUDF> =
        LazyLock::new(|| conversion(TEMPORAL_TO_STRING, ArrowType::Utf8View, convert));

    let is_affected = match &expr {
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) => {
            field.data_type().is_string() && {
                let ty = expr.get_type(schema)?;
                is_interval(&ty) || Cycle::of(&ty).is_some()
            }
        }
        _ => false,
    };
    if !is_affected {
        return Ok(Transformed::no(expr));
    }

    expr.map_children(|value| Ok(Transformed::yes(FUNCTION.call(vec![value]))))
}

/// The period after which the text of a value repeats, apart from the number at its start.
struct Cycle {
    /// In the units of the type.
    length: i64,
    /// By how much the year or the hour grows.
    step: i64,
}

impl Cycle {
    fn of(ty: &ArrowType) -> Option<Self> {
        let years = |per_day: i64| Self {
            length: DAYS_PER_CYCLE.saturating_mul(per_day),
            step: 400,
        };

        match ty {
            ArrowType::Date32 => Some(years(1)),
            ArrowType::Date64 => Some(years(SECONDS_PER_DAY * 1_000)),
            ArrowType::Timestamp(unit, _) => Some(years(SECONDS_PER_DAY * per_second(*unit))),
            ArrowType::Time32(unit) | ArrowType::Time64(unit) => Some(Self {
                length: SECONDS_PER_DAY * per_second(*unit),
                step: 24,
            }),
            _ => None,
        }
    }
}

fn convert(values: &ArrayRef) -> Result<ArrayRef> {
    if is_interval(values.data_type()) {
        return Ok(Arc::new(interval_texts(values)?));
    }

    let texts = iso_texts(values)?;
    if matches!(values.data_type(), ArrowType::Date32 | ArrowType::Date64) {
        return Ok(texts);
    }

    let texts = texts.as_string_view().iter().map(|text| text.map(sql_text));
    Ok(Arc::new(texts.collect::<StringViewArray>()))
}

/// Changes `2026-01-05T10:00:00.250+02:00` to `2026-01-05 10:00:00.25+02`.
fn sql_text(iso: &str) -> String {
    let (date, time) = iso.split_once('T').unwrap_or(("", iso));
    if !time.contains(':') {
        return iso.to_owned();
    }

    let end = time.find(['Z', '+', '-']).unwrap_or(time.len());
    let (mut time, zone) = time.split_at(end);
    if time.contains('.') {
        time = time.trim_end_matches('0');
    }
    let zone = match zone {
        "Z" => "+00",
        offset => offset.strip_suffix(":00").unwrap_or(offset),
    };
    let separator = if date.is_empty() { "" } else { " " };
    format!("{date}{separator}{time}{zone}")
}

fn iso_texts(values: &ArrayRef) -> Result<ArrayRef> {
    let Some(outliers) = out_of_range(values).filter(|rows| rows.count_set_bits() > 0) else {
        return Ok(cast(values, &ArrowType::Utf8View)?);
    };

    let text = |row: usize| -> Result<Option<String>> {
        if values.is_null(row) {
            Ok(None)
        } else if outliers.value(row) {
            format_outlier(&values.slice(row, 1)).map(Some)
        } else {
            Ok(Some(value_to_string(values, row)?))
        }
    };
    let texts = (0..values.len())
        .map(text)
        .collect::<Result<StringViewArray>>()?;
    Ok(Arc::new(texts))
}

/// Formats the only value of an array, which is out of range.
fn format_outlier(value: &ArrayRef) -> Result<String> {
    let ty = value.data_type();
    let Some(cycle) = Cycle::of(ty) else {
        return internal_err!("`{TEMPORAL_TO_STRING}` takes a date or a time");
    };
    let (storage, max) = match ty.primitive_width() {
        Some(4) => (ArrowType::Int32, i64::from(i32::MAX)),
        _ => (ArrowType::Int64, i64::MAX),
    };

    let number = cast(&cast(value, &storage)?, &ArrowType::Int64)?;
    let number = number.as_primitive::<Int64Type>().value(0);
    // DuckDB and PostgreSQL store infinity as the extremes.
    if number == max {
        return Ok("infinity".to_owned());
    }
    if number <= -max {
        return Ok("-infinity".to_owned());
    }

    let remainder = Int64Array::from(vec![number.rem_euclid(cycle.length)]);
    let text = value_to_string(&cast(&cast(&remainder, &storage)?, ty)?, 0)?;
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let first: i64 = text.trim_end_matches(rest).parse().unwrap_or_default();

    let first = first + number.div_euclid(cycle.length) * cycle.step;
    Ok(format!("{first}{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{Date32Array, Time64MicrosecondArray, TimestampSecondArray};

    fn texts(values: impl Array + 'static) -> Vec<String> {
        let values: ArrayRef = Arc::new(values);
        let texts = convert(&values).unwrap();
        let texts = texts.as_string_view().iter();
        texts.map(|text| text.unwrap_or("null").into()).collect()
    }

    #[test]
    fn every_date_and_time_has_a_string() {
        let far = 1_000 * DAYS_PER_CYCLE;
        let days = [Some(31), None, Some(i32::MAX), Some(-i32::MAX)];
        assert_eq!(
            texts(Date32Array::from(days.to_vec())),
            ["1970-02-01", "null", "infinity", "-infinity"]
        );

        let seconds = [far, -far].map(|days| days * SECONDS_PER_DAY + 1);
        assert_eq!(
            texts(TimestampSecondArray::from(seconds.to_vec())),
            ["401970-01-01 00:00:01", "-398030-01-01 00:00:01"]
        );

        let midnight = SECONDS_PER_DAY * 1_000_000;
        assert_eq!(
            texts(Time64MicrosecondArray::from(vec![0, midnight])),
            ["00:00:00", "24:00:00"]
        );
    }
}
