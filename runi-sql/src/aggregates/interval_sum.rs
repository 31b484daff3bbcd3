//! `sum` for intervals. Months, days and nanoseconds are added separately, with more digits than an
//! interval has.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::{
    DataType as ArrowType, Decimal128Type, Field, FieldRef, Int64Type, IntervalMonthDayNano,
    IntervalMonthDayNanoType,
};
use arrow::error::ArrowError;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::Accumulator;
use datafusion::logical_expr::utils::format_state_name;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct IntervalSum {
    months: i64,
    days: i64,
    nanoseconds: i128,
    count: i64,
}

impl IntervalSum {
    pub(super) fn state_fields(name: &str) -> Vec<FieldRef> {
        let field = |part: &str, ty: ArrowType| {
            Arc::new(Field::new(format_state_name(name, part), ty, true))
        };
        vec![
            field("months", ArrowType::Int64),
            field("days", ArrowType::Int64),
            field("nanoseconds", ArrowType::Decimal128(38, 0)),
            field("count", ArrowType::Int64),
        ]
    }

    fn add(&mut self, values: &[ArrayRef], sign: i64) -> Result<()> {
        for values in values {
            let Some(values) = values.as_primitive_opt::<IntervalMonthDayNanoType>() else {
                return internal_err!("cannot add intervals of type {}", values.data_type());
            };
            for value in values.iter().flatten() {
                self.months += sign * i64::from(value.months);
                self.days += sign * i64::from(value.days);
                self.nanoseconds += i128::from(sign) * i128::from(value.nanoseconds);
                self.count += sign;
            }
        }
        Ok(())
    }
}

impl Accumulator for IntervalSum {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(values, 1)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(values, -1)
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let nanoseconds = ScalarValue::Decimal128(Some(self.nanoseconds), 38, 0);
        Ok(vec![
            ScalarValue::Int64(Some(self.months)),
            ScalarValue::Int64(Some(self.days)),
            nanoseconds,
            ScalarValue::Int64(Some(self.count)),
        ])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let [months, days, nanoseconds, count] = states else {
            return internal_err!("a sum of intervals has four parts");
        };
        let total = |part: &ArrayRef| {
            part.as_primitive::<Int64Type>()
                .iter()
                .flatten()
                .sum::<i64>()
        };
        self.months += total(months);
        self.days += total(days);
        self.nanoseconds += nanoseconds
            .as_primitive::<Decimal128Type>()
            .iter()
            .flatten()
            .sum::<i128>();
        self.count += total(count);
        Ok(())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        if self.count == 0 {
            return Ok(ScalarValue::IntervalMonthDayNano(None));
        }
        match (
            i32::try_from(self.months),
            i32::try_from(self.days),
            i64::try_from(self.nanoseconds),
        ) {
            (Ok(months), Ok(days), Ok(nanoseconds)) => Ok(ScalarValue::IntervalMonthDayNano(Some(
                IntervalMonthDayNano {
                    months,
                    days,
                    nanoseconds,
                },
            ))),
            _ => {
                Err(ArrowError::ArithmeticOverflow("a sum does not fit its type".to_owned()).into())
            }
        }
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }
}
