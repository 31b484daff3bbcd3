//! Cursor values of all types as numbers on one scale.

use crate::error::EngineError;
use arrow::array::{
    Array, ArrayRef, AsArray, Date32Array, Int64Array, TimestampMicrosecondArray, UInt64Array,
};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type, TimeUnit, UInt64Type};
use chrono::DateTime;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// An integer, or nanoseconds since 1970. So a column can get a wider type or a finer unit.
pub(in crate::run) type Position = i128;

/// Below all values: the mark of a cursor that reads every row.
pub(super) const START: Position = Position::MIN;

/// The position of a row without a value. No mark ever passes it.
pub(in crate::run) const NULL: Position = Position::MAX;

pub(super) const MILLISECOND: Position = 1_000_000;
const SECOND: Position = 1_000 * MILLISECOND;
pub(super) const MINUTE: Position = 60 * SECOND;
const HOUR: Position = 60 * MINUTE;
pub(super) const DAY: Position = 24 * HOUR;

/// What the positions of a cursor mean.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum CursorType {
    Integer,
    Date,
    /// A timestamp without a zone.
    LocalTime,
    Instant {
        zone: String,
    },
}

impl CursorType {
    pub(super) fn of(ty: &DataType) -> Option<Self> {
        match ty {
            DataType::Date32 => Some(Self::Date),
            DataType::Timestamp(_, None) => Some(Self::LocalTime),
            DataType::Timestamp(_, Some(zone)) => Some(Self::Instant {
                zone: zone.to_string(),
            }),
            _ => ty.is_integer().then_some(Self::Integer),
        }
    }

    /// Whether a cell of the source has the same position under both types.
    pub(super) fn is_compatible(&self, other: &Self) -> bool {
        let is_utc = |ty: &Self| match ty {
            Self::Instant { zone } => zone == "UTC",
            ty => *ty == Self::LocalTime,
        };
        self == other || is_utc(self) && is_utc(other)
    }

    /// The lowest value that a clock can show at the instant `now`. Without a zone, it may be
    /// anywhere on earth.
    pub(super) fn earliest_reading(&self, now: Position) -> Position {
        match self {
            Self::Integer | Self::Instant { .. } => now,
            Self::LocalTime => now - 12 * HOUR,
            Self::Date => (now - 12 * HOUR).div_euclid(DAY) * DAY,
        }
    }

    /// The greatest value that is not in the future at the instant `now`.
    pub(super) fn latest_reading(&self, now: Position) -> Position {
        match self {
            Self::Integer => NULL - 1,
            Self::Instant { .. } => now,
            Self::LocalTime | Self::Date => now + 14 * HOUR,
        }
    }

    /// An array with one value at or just below `position`. `None` if there is no such value.
    pub(super) fn constant(&self, position: Position) -> Option<ArrayRef> {
        let times = || {
            let microseconds = i64::try_from(position.div_euclid(1_000)).ok()?;
            Some(TimestampMicrosecondArray::from(vec![microseconds]))
        };

        let constant: ArrayRef = match (self, i64::try_from(position)) {
            (Self::Integer, Ok(value)) => Arc::new(Int64Array::from(vec![value])),
            (Self::Integer, Err(_)) => {
                Arc::new(UInt64Array::from(vec![u64::try_from(position).ok()?]))
            }
            (Self::Date, _) => {
                let days = i32::try_from(position.div_euclid(DAY)).ok()?;
                Arc::new(Date32Array::from(vec![days]))
            }
            (Self::LocalTime, _) => Arc::new(times()?),
            (Self::Instant { zone }, _) => Arc::new(times()?.with_timezone(zone.as_str())),
        };
        Some(constant)
    }

    /// The value at `position`, for messages and the run log.
    pub(super) fn text(&self, position: Position) -> String {
        let format = match self {
            _ if position == NULL => return "null".to_owned(),
            Self::Integer => return position.to_string(),
            Self::Date => "%Y-%m-%d",
            Self::LocalTime => "%Y-%m-%dT%H:%M:%S%.f",
            Self::Instant { .. } => "%Y-%m-%dT%H:%M:%S%.fZ",
        };

        i64::try_from(position.div_euclid(SECOND))
            .ok()
            .zip(u32::try_from(position.rem_euclid(SECOND)).ok())
            .and_then(|(seconds, nanoseconds)| DateTime::from_timestamp(seconds, nanoseconds))
            .map_or_else(
                || position.to_string(),
                |time| time.format(format).to_string(),
            )
    }
}

/// The distance between the positions of two consecutive values of a type.
pub(in crate::run) fn position_scale(ty: &DataType) -> Position {
    match ty {
        DataType::Date32 => DAY,
        DataType::Timestamp(TimeUnit::Second, _) => SECOND,
        DataType::Timestamp(TimeUnit::Millisecond, _) => MILLISECOND,
        DataType::Timestamp(TimeUnit::Microsecond, _) => 1_000,
        _ => 1,
    }
}

/// The position of each value. [`CursorType::of`] must accept the type of the column.
pub(in crate::run) fn positions(column: &ArrayRef) -> Result<Vec<Position>, EngineError> {
    let scale = match column.data_type() {
        DataType::UInt64 => {
            let values = column.as_primitive::<UInt64Type>().iter();
            return Ok(values
                .map(|value| value.map_or(NULL, Position::from))
                .collect());
        }
        ty => position_scale(ty),
    };

    let numbers =
        cast(column, &DataType::Int64).map_err(EngineError::context("cannot read a cursor"))?;
    let values = numbers.as_primitive::<Int64Type>().iter();
    Ok(values
        .map(|value| value.map_or(NULL, |value| Position::from(value) * scale))
        .collect())
}
