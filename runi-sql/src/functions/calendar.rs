//! `date_trunc`, `date_bin` and `to_timestamp` for the full range of years.
//!
//! DataFusion computes them in nanoseconds, which only cover 1677 to 2262, and returns null or an
//! error outside that range. These wrappers handle the other years.

use super::local_time::{
    LocalTimeError, in_unit, offset_at, offsets_of, parse_zone, per_second, subtract,
};
use super::shared::{all_scalar, columnar};
use super::time_limits::saturating;
use crate::forward::forward;
use arrow::array::{Array, ArrayRef, AsArray, Int64Array, new_null_array};
use arrow::compute::{CastOptions, cast, cast_with_options};
use arrow::datatypes::{
    DataType as ArrowType, FieldRef, Int64Type, IntervalDayTimeType, IntervalMonthDayNanoType,
    IntervalUnit, TimeUnit,
};
use chrono::{DateTime, Datelike, LocalResult, Months, NaiveDateTime};
use datafusion::common::{Result, ScalarValue, internal_err, not_impl_err, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, Documentation, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature, Volatility,
};
use std::sync::Arc;

const NANOS: i128 = 1_000_000_000;

/// The calendar repeats after 400 years, including the days of the week.
const ERA_SECONDS: i64 = 146_097 * 86_400;

/// Wraps a DataFusion function if its range of years is limited.
pub(crate) fn with_all_years(function: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    let kind = match function.name() {
        "date_trunc" => CalendarOperation::Truncate,
        "date_bin" => CalendarOperation::Bin,
        "to_timestamp" => CalendarOperation::Parse,
        _ => return function,
    };
    let signature = match kind {
        // DataFusion would convert all times to nanoseconds if there is an origin.
        CalendarOperation::Bin => Signature::user_defined(Volatility::Immutable),
        CalendarOperation::Truncate | CalendarOperation::Parse => function.signature().clone(),
    };
    Arc::new(ScalarUDF::new_from_impl(AllYears {
        inner: function,
        kind,
        signature,
    }))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum CalendarOperation {
    Truncate,
    Bin,
    Parse,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct AllYears {
    inner: Arc<ScalarUDF>,
    kind: CalendarOperation,
    signature: Signature,
}

impl ScalarUDFImpl for AllYears {
    forward! {
        to self.inner;
        fn name(&self) -> &str;
        fn aliases(&self) -> &[String];
        fn documentation(&self) -> Option<&Documentation>;
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    /// The types for `date_bin`: the origin has the type of the times.
    fn coerce_types(&self, args: &[ArrowType]) -> Result<Vec<ArrowType>> {
        let ([_, times] | [_, times, _]) = args else {
            return plan_err!("`date_bin` takes two or three arguments");
        };
        let times = match times {
            ArrowType::Timestamp(..) | ArrowType::Time32(_) | ArrowType::Time64(_) => times.clone(),
            ty if ty.is_string() || matches!(ty, ArrowType::Date32 | ArrowType::Null) => {
                ArrowType::Timestamp(TimeUnit::Microsecond, None)
            }
            other => return plan_err!("`date_bin` does not accept {other}"),
        };
        let stride = ArrowType::Interval(IntervalUnit::MonthDayNano);
        Ok([stride, times.clone(), times]
            .into_iter()
            .take(args.len())
            .collect())
    }

    fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType> {
        self.inner.inner().return_type(args)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let field = self.inner.inner().return_field_from_args(args)?;
        Ok(match self.kind {
            CalendarOperation::Parse => Arc::new(
                field
                    .as_ref()
                    .clone()
                    .with_data_type(ArrowType::Timestamp(TimeUnit::Microsecond, None)),
            ),
            CalendarOperation::Truncate | CalendarOperation::Bin => field,
        })
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_scalar = all_scalar(&args);
        let rows = if is_scalar { 1 } else { args.number_rows };
        let result = match self.kind {
            CalendarOperation::Truncate => self.truncate(&args, rows)?,
            CalendarOperation::Bin => self.bin(&args, rows)?,
            CalendarOperation::Parse => self.parse(&args, rows)?,
        };
        columnar(result, is_scalar)
    }
}

impl AllYears {
    /// Calls DataFusion's function, with `replacement` instead of the argument at `index`.
    fn call(
        &self,
        args: &ScalarFunctionArgs,
        index: usize,
        replacement: ArrayRef,
    ) -> Result<ArrayRef> {
        let rows = replacement.len();
        let mut args = args.clone();
        args.number_rows = rows;
        if let Some(arg) = args.args.get_mut(index) {
            *arg = ColumnarValue::Array(replacement);
        }
        // `ScalarUDF` would compare the type with that of the final result.
        self.inner.inner().invoke_with_args(args)?.into_array(rows)
    }

    fn truncate(&self, args: &ScalarFunctionArgs, rows: usize) -> Result<ArrayRef> {
        let [_, times] = args.args.as_slice() else {
            return internal_err!("`date_trunc` takes two arguments");
        };
        saturating(&times.to_array(rows)?, |finite| {
            self.truncate_finite(args, finite)
        })
    }

    fn truncate_finite(&self, args: &ScalarFunctionArgs, times: &ArrayRef) -> Result<ArrayRef> {
        let ArrowType::Timestamp(unit, zone) = times.data_type() else {
            return self.call(args, 1, Arc::clone(times));
        };
        let Some(zone) = zone else {
            return self.truncate_local(args, times, *unit);
        };

        let zone = parse_zone(zone)?;
        let per_second = per_second(*unit);
        let local = in_unit(times, &ArrowType::Timestamp(*unit, None), |instant| {
            subtract(instant, -offset_at(instant, zone, per_second)?, per_second)
        })?;
        let truncated = cast(
            &self.truncate_local(args, &local, *unit)?,
            &ArrowType::Int64,
        )?;
        let instants = cast(times, &ArrowType::Int64)?;

        let back = instants
            .as_primitive::<Int64Type>()
            .iter()
            .zip(truncated.as_primitive::<Int64Type>())
            .map(|pair| {
                let (Some(instant), Some(local)) = pair else {
                    return Ok(None);
                };
                let before = offset_at(instant, zone, per_second)?;
                let offset = match offsets_of(local, zone, per_second)? {
                    LocalResult::Single(offset) => offset,
                    // The truncated time belongs to the same hour as the given one.
                    LocalResult::Ambiguous(a, b) => {
                        if a == before {
                            a
                        } else {
                            b
                        }
                    }
                    // Clocks were put forward at the start of the day. The offset of the day before
                    // leads to the first time that exists.
                    LocalResult::None => offset_at(
                        subtract(local, before, per_second)?.saturating_sub(86_400 * per_second),
                        zone,
                        per_second,
                    )?,
                };
                subtract(local, offset, per_second).map(Some)
            });

        Ok(cast(
            &back.collect::<Result<Int64Array, LocalTimeError>>()?,
            times.data_type(),
        )?)
    }

    fn truncate_local(
        &self,
        args: &ScalarFunctionArgs,
        times: &ArrayRef,
        unit: TimeUnit,
    ) -> Result<ArrayRef> {
        let truncated = self.call(args, 1, Arc::clone(times));
        // Nanosecond timestamps are always within the supported range.
        if truncated.is_ok() || unit == TimeUnit::Nanosecond {
            return truncated;
        }

        let era = ERA_SECONDS * per_second(unit);
        // The remainder is a time between 1970 and 2370. Those after 2170 move back by another 400
        // years.
        let within = |time: i64| {
            if time.rem_euclid(era) < era / 2 {
                time.rem_euclid(era)
            } else {
                time.rem_euclid(era) - era
            }
        };

        let shifted = in_unit(times, times.data_type(), |time| Ok(within(time)))?;
        let truncated = cast(&self.call(args, 1, shifted)?, &ArrowType::Int64)?;
        let times_in_unit = cast(times, &ArrowType::Int64)?;

        let back = times_in_unit
            .as_primitive::<Int64Type>()
            .iter()
            .zip(truncated.as_primitive::<Int64Type>());
        let back = back.map(|(time, truncated)| {
            time.zip(truncated)
                .and_then(|(time, truncated)| (time - within(time)).checked_add(truncated))
        });
        Ok(cast(&back.collect::<Int64Array>(), times.data_type())?)
    }

    fn bin(&self, args: &ScalarFunctionArgs, rows: usize) -> Result<ArrayRef> {
        let [stride, times, origin @ ..] = args.args.as_slice() else {
            return internal_err!("`date_bin` takes two or three arguments");
        };
        let times = times.to_array(rows)?;
        let (ArrowType::Timestamp(unit, _), Some(stride)) =
            (times.data_type(), BinStride::new(stride))
        else {
            return self.call(args, 1, times);
        };

        let origin = match origin {
            [] => Some(0),
            [ColumnarValue::Scalar(origin)] => cast(&origin.to_array()?, &ArrowType::Int64)?
                .as_primitive::<Int64Type>()
                .iter()
                .next()
                .flatten(),
            _ => return not_impl_err!("the origin of `date_bin` must be constant"),
        };
        let Some(origin) = origin else {
            return Ok(new_null_array(times.data_type(), rows));
        };

        let nanos = |time: i64| i128::from(time) * NANOS / i128::from(per_second(*unit));
        in_unit(&times, times.data_type(), |time| {
            let start = stride
                .start(nanos(time), nanos(origin))
                .ok_or(LocalTimeError::OutOfRange)?;
            i64::try_from(start.div_euclid(nanos(1))).map_err(|_| LocalTimeError::OutOfRange)
        })
    }

    fn parse(&self, args: &ScalarFunctionArgs, rows: usize) -> Result<ArrayRef> {
        let [values, formats @ ..] = args.args.as_slice() else {
            return internal_err!("`to_timestamp` needs an argument");
        };
        let values = values.to_array(rows)?;
        let ty = ArrowType::Timestamp(TimeUnit::Microsecond, None);
        let strict = CastOptions {
            safe: false,
            ..CastOptions::default()
        };

        if values.data_type().is_integer() {
            let seconds = cast_with_options(
                &cast_with_options(&values, &ArrowType::Int64, &strict)?,
                &ArrowType::Timestamp(TimeUnit::Second, None),
                &strict,
            )?;
            return Ok(cast_with_options(&seconds, &ty, &strict)?);
        }
        if values.data_type().is_string() && formats.is_empty() {
            return Ok(cast_with_options(&values, &ty, &strict)?);
        }

        match self.call(args, 0, Arc::clone(&values)) {
            Ok(parsed) => Ok(cast(&parsed, &ty)?),
            Err(error) if values.data_type().is_string() => {
                parse_with(&values, formats).map_or(Err(error), |parsed| Ok(cast(&parsed, &ty)?))
            }
            Err(error) => Err(error),
        }
    }
}

/// Parses each string with the first matching format. `None` if a string matches none.
fn parse_with(values: &ArrayRef, formats: &[ColumnarValue]) -> Option<Int64Array> {
    let values = cast(values, &ArrowType::Utf8View).ok()?;
    let formats: Vec<&str> = formats
        .iter()
        .map(|format| {
            if let ColumnarValue::Scalar(format) = format {
                format.try_as_str().flatten()
            } else {
                None
            }
        })
        .collect::<Option<_>>()?;

    let parse = |text: &str| {
        formats
            .iter()
            .find_map(|format| match DateTime::parse_from_str(text, format) {
                Ok(instant) => Some(instant.timestamp_micros()),
                Err(_) => NaiveDateTime::parse_from_str(text, format)
                    .ok()
                    .map(|time| time.and_utc().timestamp_micros()),
            })
    };

    values
        .as_string_view()
        .iter()
        .map(|text| text.map_or(Some(None), |text| parse(text).map(Some)))
        .collect()
}

/// The width of the bins of `date_bin`.
enum BinStride {
    Nanos(i128),
    Months(i64),
}

impl BinStride {
    fn new(stride: &ColumnarValue) -> Option<Self> {
        let (months, days, nanos) = match stride {
            ColumnarValue::Scalar(ScalarValue::IntervalMonthDayNano(Some(stride))) => {
                let (months, days, nanos) = IntervalMonthDayNanoType::to_parts(*stride);
                (months, days, i128::from(nanos))
            }
            ColumnarValue::Scalar(ScalarValue::IntervalDayTime(Some(stride))) => {
                let (days, millis) = IntervalDayTimeType::to_parts(*stride);
                (0, days, i128::from(millis) * 1_000_000)
            }
            _ => return None,
        };
        let nanos = i128::from(days) * 86_400 * NANOS + nanos;
        match (months, nanos) {
            (0, 1..) => Some(Self::Nanos(nanos)),
            (1.., 0) => Some(Self::Months(i64::from(months))),
            _ => None,
        }
    }

    /// The start of the bin that contains `time`. All times are nanoseconds.
    fn start(&self, time: i128, origin: i128) -> Option<i128> {
        let months = match self {
            Self::Nanos(width) => return Some(origin + (time - origin).div_euclid(*width) * width),
            Self::Months(months) => *months,
        };

        let date = |time: i128| {
            DateTime::from_timestamp(
                i64::try_from(time.div_euclid(NANOS)).ok()?,
                time.rem_euclid(NANOS) as u32,
            )
        };
        let (time, origin) = (date(time)?, date(origin)?);
        let month = |date: DateTime<_>| i64::from(date.year()) * 12 + i64::from(date.month0());

        let shift = |by: i64| {
            let months = Months::new(u32::try_from(by.unsigned_abs()).ok()?);
            if by < 0 {
                origin.checked_sub_months(months)
            } else {
                origin.checked_add_months(months)
            }
        };

        let by = (month(time) - month(origin)).div_euclid(months) * months;
        let start = shift(by)
            .filter(|start| *start <= time)
            .or_else(|| shift(by - months))?;
        Some(i128::from(start.timestamp()) * NANOS + i128::from(start.timestamp_subsec_nanos()))
    }
}
