//! Conversions between instants and local times.
//!
//! DataFusion converts many times through nanoseconds, which end in the year 2262. These functions
//! work in the unit of the value.
//!
//! When clocks are put back, some local times occur twice. [`at_time_zone`] returns an error for
//! them, unless the call says which one it means.

use super::shared::columnar;
use crate::messages::rejected;
use arrow::array::timezone::Tz;
use arrow::array::{Array, ArrayRef, AsArray, Int64Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef, Int64Type, TimeUnit};
use chrono::{DateTime, LocalResult, NaiveDateTime, Offset, TimeZone};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, DataFusionError, Result, ScalarValue, internal_err, plan_err};
use datafusion::functions::datetime::to_local_time;
use datafusion::logical_expr::expr::{Cast, ScalarFunction, TryCast};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};
use std::str::FromStr;
use std::sync::Arc;

/// The function behind `… at time zone '…'`.
pub(crate) const AT_TIME_ZONE: &str = "at_time_zone";

/// Why a local time cannot be converted to an instant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LocalTimeError {
    #[error(
        "a local time occurs twice in its time zone, because clocks were put back; write \
         `at_time_zone(…, '…', 'earlier')` or `'later'`"
    )]
    Twice,
    #[error("a local time never occurs in its time zone, because clocks were put forward")]
    Never,
    #[error("a value is out of range")]
    OutOfRange,
}

impl From<LocalTimeError> for DataFusionError {
    fn from(error: LocalTimeError) -> Self {
        Self::External(Box::new(error))
    }
}

/// Which instant to use for a local time that occurs twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AmbiguityChoice {
    Earlier,
    Later,
    /// Neither: it is an error.
    Reject,
}

pub(crate) fn at_time_zone() -> Arc<ScalarUDF> {
    Arc::new(ScalarUDF::new_from_impl(AtTimeZone {
        signature: Signature::user_defined(Volatility::Immutable),
    }))
}

pub(super) fn parse_zone(name: &str) -> Result<Tz> {
    Tz::from_str(name).or_else(|_| {
        rejected(
            format!("unknown time zone `{name}`"),
            "write a name such as `'Europe/Paris'`, or an offset such as `'+02:00'`",
        )
    })
}

pub(super) fn per_second(unit: TimeUnit) -> i64 {
    match unit {
        TimeUnit::Second => 1,
        TimeUnit::Millisecond => 1_000,
        TimeUnit::Microsecond => 1_000_000,
        TimeUnit::Nanosecond => 1_000_000_000,
    }
}

/// The date and time of a local time, without fractions of a second.
fn wall_clock(local: i64, per_second: i64) -> Result<NaiveDateTime, LocalTimeError> {
    DateTime::from_timestamp(local.div_euclid(per_second), 0)
        .map(|time| time.naive_utc())
        .ok_or(LocalTimeError::OutOfRange)
}

/// The UTC offset at an instant, in seconds.
pub(super) fn offset_at(instant: i64, zone: Tz, per_second: i64) -> Result<i32, LocalTimeError> {
    Ok(zone
        .offset_from_utc_datetime(&wall_clock(instant, per_second)?)
        .fix()
        .local_minus_utc())
}

/// The possible UTC offsets at a local time, in seconds. The first belongs to the earlier instant.
pub(super) fn offsets_of(
    local: i64,
    zone: Tz,
    per_second: i64,
) -> Result<LocalResult<i32>, LocalTimeError> {
    Ok(zone
        .offset_from_local_datetime(&wall_clock(local, per_second)?)
        .map(|offset| offset.fix().local_minus_utc()))
}

pub(super) fn subtract(local: i64, offset: i32, per_second: i64) -> Result<i64, LocalTimeError> {
    local
        .checked_sub(i64::from(offset) * per_second)
        .ok_or(LocalTimeError::OutOfRange)
}

fn to_instant(
    local: i64,
    zone: Tz,
    per_second: i64,
    choice: AmbiguityChoice,
) -> Result<i64, LocalTimeError> {
    let offset = match (offsets_of(local, zone, per_second)?, choice) {
        (LocalResult::Single(offset), _) => offset,
        // The larger offset leads to the earlier instant.
        (LocalResult::Ambiguous(a, b), AmbiguityChoice::Earlier) => a.max(b),
        (LocalResult::Ambiguous(a, b), AmbiguityChoice::Later) => a.min(b),
        (LocalResult::Ambiguous(..), AmbiguityChoice::Reject) => return Err(LocalTimeError::Twice),
        (LocalResult::None, _) => return Err(LocalTimeError::Never),
    };
    subtract(local, offset, per_second)
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct AtTimeZone {
    signature: Signature,
}

impl AtTimeZone {
    fn choice(argument: Option<&ScalarValue>) -> Result<AmbiguityChoice> {
        match argument.map(|argument| argument.try_as_str().flatten()) {
            None => Ok(AmbiguityChoice::Reject),
            Some(Some("earlier")) => Ok(AmbiguityChoice::Earlier),
            Some(Some("later")) => Ok(AmbiguityChoice::Later),
            Some(_) => {
                plan_err!("the third argument of `{AT_TIME_ZONE}` must be 'earlier' or 'later'")
            }
        }
    }
}

impl ScalarUDFImpl for AtTimeZone {
    fn name(&self) -> &str {
        AT_TIME_ZONE
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn coerce_types(&self, args: &[ArrowType]) -> Result<Vec<ArrowType>> {
        let (Some(time), 2..=3) = (args.first(), args.len()) else {
            return plan_err!("`{AT_TIME_ZONE}` takes two or three arguments");
        };
        let time = match time {
            ArrowType::Timestamp(..) => time.clone(),
            ArrowType::Date32 | ArrowType::Date64 | ArrowType::Null => {
                ArrowType::Timestamp(TimeUnit::Microsecond, None)
            }
            ty if ty.is_string() => ArrowType::Utf8View,
            other => return plan_err!("`{AT_TIME_ZONE}` cannot convert {other}"),
        };
        Ok(std::iter::once(time)
            .chain(args.iter().skip(1).cloned())
            .collect())
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        internal_err!("the type depends on the time zone")
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let zone = args
            .scalar_arguments
            .get(1)
            .copied()
            .flatten()
            .and_then(|zone| zone.try_as_str().flatten());
        let (Some(zone), Some(time)) = (zone, args.arg_fields.first()) else {
            return plan_err!("the time zone must be text, such as 'Europe/Paris'");
        };
        parse_zone(zone)?;

        match args.scalar_arguments.get(2) {
            Some(None) => {
                return plan_err!(
                    "the third argument of `{AT_TIME_ZONE}` must be 'earlier' or 'later'"
                );
            }
            choice => Self::choice(choice.copied().flatten())?,
        };

        let unit = if let ArrowType::Timestamp(unit, _) = time.data_type() {
            *unit
        } else {
            TimeUnit::Microsecond
        };
        Ok(Arc::new(Field::new(
            AT_TIME_ZONE,
            ArrowType::Timestamp(unit, Some(zone.into())),
            time.is_nullable(),
        )))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let result = args.return_field.data_type();
        let ([time, _, rest @ ..], ArrowType::Timestamp(unit, Some(zone))) =
            (args.args.as_slice(), result)
        else {
            return internal_err!("`{AT_TIME_ZONE}` takes two or three arguments");
        };
        let choice = match rest {
            [ColumnarValue::Scalar(choice)] => Self::choice(Some(choice))?,
            _ => AmbiguityChoice::Reject,
        };

        let is_scalar = matches!(time, ColumnarValue::Scalar(_));
        let times = time.to_array(if is_scalar { 1 } else { args.number_rows })?;
        let times = match times.data_type() {
            ArrowType::Timestamp(_, None) => {
                let zone = parse_zone(zone)?;
                let per_second = per_second(*unit);
                in_unit(&times, result, |local| {
                    to_instant(local, zone, per_second, choice)
                })?
            }
            // An instant stays the same. Text may have its own offset.
            _ => arrow::compute::cast_with_options(
                &times,
                result,
                &arrow::compute::CastOptions {
                    safe: false,
                    ..Default::default()
                },
            )?,
        };

        columnar(times, is_scalar)
    }
}

/// Applies a function to timestamps, as numbers in their unit. The results have the type `ty`.
pub(super) fn in_unit(
    times: &ArrayRef,
    ty: &ArrowType,
    convert: impl Fn(i64) -> Result<i64, LocalTimeError>,
) -> Result<ArrayRef> {
    let numbers = cast(times, &ArrowType::Int64)?;
    let numbers: &Int64Array = numbers.as_primitive::<Int64Type>();
    let converted: Int64Array = numbers.try_unary(convert)?;
    Ok(cast(&converted, ty)?)
}

/// Lets `cast(… as timestamp)` return the local time of an instant. DataFusion would return the
/// time in UTC.
pub(crate) fn cast_to_local(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let (inner, to) = match &expr {
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) => {
            (expr, field.data_type())
        }
        _ => return Ok(Transformed::no(expr)),
    };
    if !matches!(to, ArrowType::Timestamp(_, None)) || !has_local_time(&inner.get_type(schema)?) {
        return Ok(Transformed::no(expr));
    }
    expr.map_children(|inner| {
        Ok(Transformed::yes(Expr::ScalarFunction(
            ScalarFunction::new_udf(to_local_time(), vec![inner]),
        )))
    })
}

/// Whether a type is an instant with a zone other than UTC.
fn has_local_time(ty: &ArrowType) -> bool {
    matches!(ty, ArrowType::Timestamp(_, Some(zone)) if !matches!(zone.as_ref(), "UTC" | "+00:00"))
}
