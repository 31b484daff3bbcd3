//! `start_of_day`: the first instant of a date in a time zone.
//!
//! Unlike `at time zone`, it has a result even if a DST change skips or repeats midnight.

use super::local_time::{LocalTimeError, in_unit};
use super::shared::columnar;
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef, TimeUnit};
use datafusion::common::{Result, internal_err, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use runi_model::zone::Zone;
use std::sync::Arc;

pub(crate) const START_OF_DAY: &str = "start_of_day";

pub(crate) fn start_of_day() -> Arc<ScalarUDF> {
    Arc::new(ScalarUDF::new_from_impl(StartOfDay {
        signature: Signature::user_defined(Volatility::Immutable),
    }))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct StartOfDay {
    signature: Signature,
}

impl ScalarUDFImpl for StartOfDay {
    fn name(&self) -> &str {
        START_OF_DAY
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn coerce_types(&self, args: &[ArrowType]) -> Result<Vec<ArrowType>> {
        match args {
            [
                ArrowType::Date32 | ArrowType::Timestamp(_, None) | ArrowType::Null,
                zone,
            ] => Ok(vec![ArrowType::Date32, zone.clone()]),
            _ => plan_err!("`{START_OF_DAY}` takes a date and a time zone"),
        }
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
            .and_then(|zone| zone.try_as_str().flatten())
            .filter(|zone| zone.parse::<Zone>().is_ok());
        let (Some(zone), Some(date)) = (zone, args.arg_fields.first()) else {
            return plan_err!("`{START_OF_DAY}` needs a time zone such as 'Europe/Paris'");
        };

        Ok(Arc::new(Field::new(
            START_OF_DAY,
            ArrowType::Timestamp(TimeUnit::Microsecond, Some(zone.into())),
            date.is_nullable(),
        )))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let result = args.return_field.data_type();
        let ([dates, _], ArrowType::Timestamp(_, Some(zone))) = (args.args.as_slice(), result)
        else {
            return internal_err!("`{START_OF_DAY}` takes two arguments");
        };
        let Ok(zone) = zone.parse::<Zone>() else {
            return internal_err!("`{START_OF_DAY}` has an unknown time zone");
        };

        let is_scalar = matches!(dates, ColumnarValue::Scalar(_));
        let dates = dates.to_array(if is_scalar { 1 } else { args.number_rows })?;
        let starts = in_unit(&dates, result, |day| {
            zone.start_of_day(day)
                .checked_mul(1_000_000)
                .ok_or(LocalTimeError::OutOfRange)
        })?;
        columnar(starts, is_scalar)
    }
}
