//! Converts between timestamps and the time since 1970.

use super::ArgumentError;
use super::kernel::ValueKind::{Integer, Timestamp};
use super::kernel::{Kernel, required};
use arrow::array::{AsArray, Int64Array, TimestampMicrosecondArray};
use arrow::datatypes::{Int64Type, TimestampMicrosecondType};
use chrono::DateTime;
use std::sync::Arc;

pub(super) const KERNELS: &[Kernel] = &[
    Kernel {
        name: "epoch_ms",
        parameters: &[Timestamp],
        optional: 0,
        result: Integer,
        adds_nulls: false,
        evaluate: |args| {
            let [times] = required(args)?;
            let times = times.as_primitive::<TimestampMicrosecondType>();
            // As in DuckDB, a half is rounded away from zero.
            let millis: Int64Array = times.unary(|micros| micros / 1000 + micros % 1000 / 500);
            Ok(Arc::new(millis))
        },
    },
    Kernel {
        name: "epoch_ms",
        parameters: &[Integer],
        optional: 0,
        result: Timestamp,
        adds_nulls: false,
        evaluate: |args| {
            let [millis] = required(args)?;
            let millis = millis.as_primitive::<Int64Type>();
            let times: TimestampMicrosecondArray = millis.try_unary(|millis| {
                let time = DateTime::from_timestamp_millis(millis);
                time.map(|time| time.timestamp_micros())
                    .ok_or(ArgumentError::TimestampOutOfRange)
            })?;
            Ok(Arc::new(times))
        },
    },
];
