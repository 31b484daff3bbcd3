//! Rebases the dates and timestamps that Spark has written in its [legacy calendar].
//!
//! Before version 3, and on request since, Spark counts days before 1582-10-15 in the Julian calendar,
//! and ignores the local mean time of a zone before 1900. Parquet specifies the proleptic Gregorian
//! calendar, so other readers show such dates up to ten days off.
//!
//! [legacy calendar]: https://issues.apache.org/jira/browse/SPARK-31404

use crate::typed::map_children;
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Date32Type, Int64Type, TimeUnit};
use arrow::error::ArrowError;
use chrono::{DateTime, Days, NaiveDate, NaiveDateTime, TimeZone};
use chrono_tz::{OffsetComponents, Tz};
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use parquet::basic::{ConvertedType, LogicalType, Type};
use parquet::file::statistics::Statistics;
use runi_io::batches::batch_of;
use std::collections::HashMap;
use std::sync::Arc;

/// 1582-10-15, the first day of the Gregorian calendar, in days since 1970.
const GREGORIAN_START: i32 = -141_427;

/// 1900-01-01T00:00:00Z in seconds since 1970. Both calendars agree from then on.
const ZONES_START: i64 = -2_208_988_800;

/// Why a file's timestamps cannot be rebased.
#[derive(Debug, thiserror::Error)]
#[error(
    "timestamps before 1900 in Spark's legacy calendar depend on the writer's time zone, which the \
     file does not name; rewrite it in that zone with Spark 3.2 or later, in the rebase mode \
     `CORRECTED`"
)]
struct UnknownWriterZone;

/// The columns of a file that may have values in the legacy calendar.
#[derive(Debug, Clone, Default)]
pub struct LegacyCalendar {
    /// The writer's time zone. Spark records it since version 3.2.
    zone: Option<Tz>,
    /// For each such top-level column, which of its leaves need a rebase.
    columns: HashMap<String, Vec<bool>>,
}

impl LegacyCalendar {
    #[must_use]
    pub fn of(footer: &ArrowReaderMetadata) -> Self {
        let pairs = footer.metadata().file_metadata().key_value_metadata();
        let find = |name: &str| {
            let mut pairs = pairs.into_iter().flatten();
            let pair = pairs.find(|it| it.key.strip_prefix("org.apache.spark.") == Some(name));
            pair.map(|pair| pair.value.as_deref().unwrap_or_default())
        };
        let Some(version) = find("version") else {
            return Self::default();
        };

        // Spark compares versions as strings, too.
        let has_legacy_int96 = version < "3.1.0" || find("legacyINT96").is_some();
        let has_legacy_others = version < "3.0.0" || find("legacyDateTime").is_some();

        let schema = footer.parquet_schema();
        let mut columns = HashMap::<String, Vec<bool>>::new();
        for (leaf, column) in schema.columns().iter().enumerate() {
            let is_legacy = match column.physical_type() {
                Type::INT96 => has_legacy_int96,
                _ => has_legacy_others && may_have_early_values(footer, leaf),
            };
            let root = schema.get_column_root(leaf).name().to_owned();
            columns.entry(root).or_default().push(is_legacy);
        }
        columns.retain(|_, leaves| leaves.contains(&true));

        let zone = find("timeZone").and_then(|name| name.parse().ok());
        Self { zone, columns }
    }

    /// Whether a top-level column may change, so that its statistics do not describe its values.
    pub(super) fn affects(&self, column: &str) -> bool {
        self.columns.contains_key(column)
    }

    /// Converts whole top-level columns of the file to the proleptic Gregorian calendar.
    ///
    /// # Errors
    /// [`ArrowError::ExternalError`] if a timestamp depends on a time zone that the file does not
    /// name, and another error if Arrow cannot build a column.
    pub fn rebase(&self, batch: RecordBatch) -> Result<RecordBatch, ArrowError> {
        if self.columns.is_empty() {
            return Ok(batch);
        }

        let mut columns = batch.columns().to_vec();
        for (column, field) in columns.iter_mut().zip(batch.schema_ref().fields()) {
            if let Some(leaves) = self.columns.get(field.name()) {
                *column = self.rebase_column(column, &mut leaves.iter())?;
            }
        }
        batch_of(batch.schema(), columns, batch.num_rows())
    }

    fn rebase_column(
        &self,
        column: &ArrayRef,
        leaves: &mut std::slice::Iter<'_, bool>,
    ) -> Result<ArrayRef, ArrowError> {
        let ty = column.data_type();
        if ty.is_nested() {
            return map_children(column, &mut |child| self.rebase_column(child, leaves));
        }

        match (leaves.next(), ty) {
            (Some(true), DataType::Date32) => {
                let days = column.as_primitive::<Date32Type>();
                Ok(Arc::new(days.unary::<_, Date32Type>(rebase_days)))
            }
            (Some(true), DataType::Timestamp(unit, _)) => {
                let per_second = ticks_per_second(*unit);
                let rebase = |ticks: i64| {
                    let seconds = ticks.div_euclid(per_second);
                    if seconds >= ZONES_START {
                        return Ok(ticks);
                    }
                    let Some(zone) = self.zone else {
                        return Err(ArrowError::ExternalError(Box::new(UnknownWriterZone)));
                    };

                    let shift = rebase_seconds(seconds, zone).unwrap_or(seconds) - seconds;
                    Ok(ticks.saturating_add(shift * per_second))
                };

                let ticks = cast(column, &DataType::Int64)?;
                let ticks = ticks.as_primitive::<Int64Type>();
                cast(&ticks.try_unary::<_, Int64Type, ArrowError>(rebase)?, ty)
            }
            _ => Ok(Arc::clone(column)),
        }
    }
}

/// The instant with the same local date and time as one before 1900. `None` if there is none.
fn rebase_seconds(seconds: i64, zone: Tz) -> Option<i64> {
    const DAY: i64 = 86_400;

    // Before 1900, `java.util.TimeZone` applies the latest standard offset of a zone.
    let latest = zone.offset_from_utc_datetime(&NaiveDateTime::MAX);
    let local = seconds.checked_add(latest.base_utc_offset().num_seconds())?;

    let days = rebase_days(local.div_euclid(DAY).try_into().ok()?);
    let local = DateTime::from_timestamp(i64::from(days) * DAY + local.rem_euclid(DAY), 0)?;
    let instant = zone.from_local_datetime(&local.naive_utc());
    Some(instant.earliest()?.timestamp())
}

fn ticks_per_second(unit: TimeUnit) -> i64 {
    match unit {
        TimeUnit::Second => 1,
        TimeUnit::Millisecond => 1_000,
        TimeUnit::Microsecond => 1_000_000,
        TimeUnit::Nanosecond => 1_000_000_000,
    }
}

/// Whether a leaf has dates or instants, and its statistics allow one that a rebase changes.
fn may_have_early_values(footer: &ArrowReaderMetadata, leaf: usize) -> bool {
    let column = footer.parquet_schema().column(leaf);
    // Spark never rebases timestamps without a zone.
    if let Some(LogicalType::Timestamp(timestamp)) = column.logical_type_ref()
        && !timestamp.is_adjusted_to_u_t_c
    {
        return false;
    }

    let first_unchanged = match column.converted_type() {
        ConvertedType::DATE => GREGORIAN_START.into(),
        ConvertedType::TIMESTAMP_MILLIS => ZONES_START * 1_000,
        ConvertedType::TIMESTAMP_MICROS => ZONES_START * 1_000_000,
        _ => return false,
    };
    footer.metadata().row_groups().iter().any(|group| {
        let chunk = group.columns().get(leaf);
        let minimum = match chunk.and_then(|chunk| chunk.statistics()) {
            Some(Statistics::Int32(values)) => values.min_opt().copied().map(i64::from),
            Some(Statistics::Int64(values)) => values.min_opt().copied(),
            _ => None,
        };
        minimum.is_none_or(|minimum| minimum < first_unchanged)
    })
}

/// The Gregorian day with the same year, month and day. February 29 of a year that is a leap year only
/// in the Julian calendar becomes March 1, as in Spark.
fn rebase_days(days: i32) -> i32 {
    if days >= GREGORIAN_START {
        return days;
    }

    // Counted from March 1 of the Julian year 0, so that a leap day ends its year.
    let since_march = i64::from(days) + 719_470;
    let year = (4 * since_march + 3).div_euclid(1461);
    let day_of_year = since_march - (1461 * year).div_euclid(4);

    let rebased = || {
        let march = NaiveDate::from_ymd_opt(year.try_into().ok()?, 3, 1)?;
        let date = march.checked_add_days(Days::new(day_of_year.try_into().ok()?))?;
        (date - NaiveDate::default()).num_days().try_into().ok()
    };
    rebased().unwrap_or(days)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values are those of Spark's `RebaseDateTime`.
    #[test]
    fn julian_days_keep_their_date() {
        for (julian, date) in [
            (-719_164, "0001-01-01"),
            (-354_280, "1000-01-01"),
            (-354_221, "1000-03-01"),
            (-354_220, "1000-03-01"),
            (-141_428, "1582-10-04"),
            (-141_427, "1582-10-15"),
            (0, "1970-01-01"),
        ] {
            let rebased = Date32Type::to_naive_date_opt(rebase_days(julian)).unwrap();
            assert_eq!(rebased.to_string(), date);
        }
    }

    #[test]
    fn instants_keep_their_local_time() {
        let zone = Tz::America__Los_Angeles;
        let instant = |text| DateTime::parse_from_rfc3339(text).unwrap().timestamp();

        // The local mean time of Los Angeles is 7:52:58 behind UTC.
        let rebased = rebase_seconds(instant("1800-01-01T00:00:00-08:00"), zone);
        assert_eq!(rebased, Some(instant("1800-01-01T07:52:58Z")));
    }
}
