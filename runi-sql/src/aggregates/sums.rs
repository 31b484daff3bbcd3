//! Overflow-checked `sum` and `avg`.
//!
//! DataFusion accumulates in the column's own type, so a sum can silently wrap around. These
//! wrappers use a wider type: 38-digit decimals for 64-bit integers, and 76-digit decimals for
//! large decimals. Only the final result must fit its type, so overflow does not depend on row
//! order.

use super::interval_sum::IntervalSum;
use crate::execution::located::in_aggregate;
use crate::forward::forward;
use crate::rewrite::decimals::QUOTIENT_SCALE;
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{
    DataType as ArrowType, Decimal128Type, Decimal256Type, FieldRef, Int64Type, UInt64Type, i256,
};
use arrow::error::ArrowError;
use datafusion::common::{Result, ScalarValue, internal_err, not_impl_err};
use datafusion::functions_aggregate::{average::avg_udaf, sum::sum_udaf};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Documentation, EmitTo, GroupsAccumulator,
    ReversedUDAF, Signature,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The replacements for DataFusion's functions of the same names.
pub(crate) fn exact_aggregates() -> [Arc<AggregateUDF>; 2] {
    [sum_udaf(), avg_udaf()].map(|inner| Arc::new(AggregateUDF::new_from_impl(ExactSum { inner })))
}

/// The type in which the values of a column are added, or `None` if DataFusion adds them correctly.
fn wider(ty: &ArrowType, function: &str) -> Option<ArrowType> {
    match ty {
        ArrowType::Int64 | ArrowType::UInt64 | ArrowType::Duration(_) => {
            Some(ArrowType::Decimal128(38, 0))
        }
        // A sum has up to ten more digits than its values. `avg` already has a wider sum.
        ArrowType::Decimal128(precision, scale) if *precision > 28 && function == "sum" => {
            Some(ArrowType::Decimal256(76, *scale))
        }
        _ => None,
    }
}

/// Converts values to the result of [`wider`].
fn widen(values: &ArrayRef, wide: &ArrowType) -> Result<ArrayRef> {
    let widened: ArrayRef = match values.data_type() {
        ArrowType::UInt64 => Arc::new(
            values
                .as_primitive::<UInt64Type>()
                .unary::<_, Decimal128Type>(i128::from)
                .with_data_type(wide.clone()),
        ),
        ArrowType::Decimal128(..) => Arc::new(
            values
                .as_primitive::<Decimal128Type>()
                .unary::<_, Decimal256Type>(i256::from_i128)
                .with_data_type(wide.clone()),
        ),
        _ => {
            let numbers = arrow::compute::cast(values, &ArrowType::Int64)?;
            Arc::new(
                numbers
                    .as_primitive::<Int64Type>()
                    .unary::<_, Decimal128Type>(i128::from)
                    .with_data_type(wide.clone()),
            )
        }
    };

    Ok(widened)
}

/// Converts results back.
fn narrow(values: &ArrayRef, ty: &ArrowType) -> Result<ArrayRef> {
    let options = CastOptions {
        safe: false,
        ..CastOptions::default()
    };
    let overflow = || {
        let message = "a sum does not fit its type".to_owned();
        in_aggregate("sum", ArrowError::ArithmeticOverflow(message))
    };
    match ty {
        // A cast would divide each value by a power of ten, which is slow for 128 bits.
        ArrowType::Int64 if *values.data_type() == ArrowType::Decimal128(38, 0) => {
            let sums = values.as_primitive::<Decimal128Type>();
            let sums = sums.try_unary::<_, Int64Type, _>(i64::try_from);
            Ok(Arc::new(sums.map_err(|_| overflow())?))
        }
        ArrowType::Duration(_) => {
            let numbers =
                cast_with_options(values, &ArrowType::Int64, &options).map_err(|_| overflow())?;
            Ok(arrow::compute::cast(&numbers, ty)?)
        }
        _ => Ok(cast_with_options(values, ty, &options).map_err(|_| overflow())?),
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ExactSum {
    inner: Arc<AggregateUDF>,
}

impl ExactSum {
    /// Calls `create` with arguments for wider values, if they are needed. Also returns the wider
    /// type and the type of the result.
    fn with_wider<T>(
        &self,
        args: AccumulatorArgs<'_>,
        create: impl FnOnce(AccumulatorArgs<'_>) -> Result<T>,
    ) -> Result<(T, Option<SumTypes>)> {
        let result = args.return_field.data_type().clone();
        let [field] = args.expr_fields else {
            return internal_err!("`{}` takes one argument", self.inner.name());
        };
        let Some(wide) = wider(field.data_type(), self.inner.name()) else {
            return Ok((create(args)?, None));
        };

        let fields = [Arc::new(
            field.as_ref().clone().with_data_type(wide.clone()),
        )];
        let return_field = Arc::new(
            args.return_field
                .as_ref()
                .clone()
                .with_data_type(self.inner.return_type(std::slice::from_ref(&wide))?),
        );

        let created = create(AccumulatorArgs {
            return_field,
            expr_fields: &fields,
            ..args
        })?;
        Ok((created, Some(SumTypes { wide, result })))
    }

    fn accumulator_from(
        &self,
        args: AccumulatorArgs<'_>,
        create: impl FnOnce(AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>>,
    ) -> Result<Box<dyn Accumulator>> {
        if adds_intervals(&args.return_field, args.is_distinct) {
            return Ok(Box::new(IntervalSum::default()));
        }
        Ok(match self.with_wider(args, create)? {
            (inner, Some(types)) => Box::new(WideAccumulator { inner, types }),
            (inner, None) => inner,
        })
    }
}

fn adds_intervals(result: &FieldRef, is_distinct: bool) -> bool {
    matches!(result.data_type(), ArrowType::Interval(_)) && !is_distinct
}

/// The type in which values are added, and the type of the result.
#[derive(Debug)]
struct SumTypes {
    wide: ArrowType,
    result: ArrowType,
}

impl SumTypes {
    fn widen(&self, values: &[ArrayRef]) -> Result<Vec<ArrayRef>> {
        values
            .iter()
            .map(|values| widen(values, &self.wide))
            .collect()
    }
}

impl AggregateUDFImpl for ExactSum {
    forward! {
        to self.inner;
        fn name(&self) -> &str;
        fn aliases(&self) -> &[String];
        fn signature(&self) -> &Signature;
        fn documentation(&self) -> Option<&Documentation>;
        fn order_sensitivity(&self) -> AggregateOrderSensitivity;
    }

    /// The average of decimals has the digits of a quotient.
    fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType> {
        Ok(match self.inner.return_type(args)? {
            ArrowType::Decimal128(precision, scale)
                if self.inner.name() == "avg" && scale < QUOTIENT_SCALE =>
            {
                let precision = precision.saturating_add_signed(QUOTIENT_SCALE - scale);
                ArrowType::Decimal128(precision.min(38), QUOTIENT_SCALE)
            }
            other => other,
        })
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        ReversedUDAF::Identical
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        if adds_intervals(&args.return_field, args.is_distinct) {
            return Ok(IntervalSum::state_fields(args.name));
        }
        let [field] = args.input_fields else {
            return internal_err!("`{}` takes one argument", self.inner.name());
        };
        let Some(wide) = wider(field.data_type(), self.inner.name()) else {
            return self.inner.state_fields(args);
        };
        let return_field = Arc::new(
            args.return_field
                .as_ref()
                .clone()
                .with_data_type(self.inner.return_type(std::slice::from_ref(&wide))?),
        );
        let fields = [Arc::new(field.as_ref().clone().with_data_type(wide))];
        self.inner.state_fields(StateFieldsArgs {
            return_field,
            input_fields: &fields,
            ..args
        })
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        self.accumulator_from(args, |args| self.inner.accumulator(args))
    }

    fn create_sliding_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn Accumulator>> {
        let is_distinct_sum = args.is_distinct && self.inner.name() == "sum";
        self.accumulator_from(args, |args| match args.return_field.data_type() {
            ArrowType::Decimal128(..) if is_distinct_sum => Ok(Box::new(DistinctWindow {
                ty: args.return_field.data_type().clone(),
                counts: BTreeMap::new(),
                sum: 0,
            })),
            _ => self.inner.create_sliding_accumulator(args),
        })
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool {
        !adds_intervals(&args.return_field, args.is_distinct)
            && self.inner.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(
            match self.with_wider(args, |args| self.inner.create_groups_accumulator(args))? {
                (inner, Some(types)) => Box::new(WideGroups { inner, types }),
                (inner, None) => inner,
            },
        )
    }
}

#[derive(Debug)]
struct WideAccumulator {
    inner: Box<dyn Accumulator>,
    types: SumTypes,
}

impl Accumulator for WideAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.inner.update_batch(&self.types.widen(values)?)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.inner.retract_batch(&self.types.widen(values)?)
    }

    fn supports_retract_batch(&self) -> bool {
        self.inner.supports_retract_batch()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.inner.merge_batch(states)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.inner.state()
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        ScalarValue::try_from_array(
            &narrow(&self.inner.evaluate()?.to_array()?, &self.types.result)?,
            0,
        )
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.inner.size()
    }
}

struct WideGroups {
    inner: Box<dyn GroupsAccumulator>,
    types: SumTypes,
}

impl GroupsAccumulator for WideGroups {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> Result<()> {
        self.inner
            .update_batch(&self.types.widen(values)?, groups, filter, total)
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], total: usize) -> Result<()> {
        self.inner.merge_batch(states, groups, total)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        self.inner.state(emit_to)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        narrow(&self.inner.evaluate(emit_to)?, &self.types.result)
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        filter: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        self.inner
            .convert_to_state(&self.types.widen(values)?, filter)
    }

    fn size(&self) -> usize {
        self.inner.size()
    }
}

/// `sum(distinct …)` over the rows of a sliding window. DataFusion has one for `int64` only.
#[derive(Debug)]
struct DistinctWindow {
    ty: ArrowType,
    counts: BTreeMap<i128, usize>,
    sum: i128,
}

impl Accumulator for DistinctWindow {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for value in values
            .iter()
            .flat_map(|values| values.as_primitive::<Decimal128Type>().iter())
            .flatten()
        {
            let count = self.counts.entry(value).or_default();
            *count += 1;
            if *count == 1 {
                self.sum += value;
            }
        }
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for value in values
            .iter()
            .flat_map(|values| values.as_primitive::<Decimal128Type>().iter())
            .flatten()
        {
            let count = self.counts.entry(value).or_default();
            *count = count.saturating_sub(1);
            if *count == 0 {
                self.counts.remove(&value);
                self.sum -= value;
            }
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        ScalarValue::new_primitive::<Decimal128Type>(
            (!self.counts.is_empty()).then_some(self.sum),
            &self.ty,
        )
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        not_impl_err!("a window has no partial result")
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> Result<()> {
        not_impl_err!("a window has no partial result")
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.counts.len() * size_of::<(i128, usize)>()
    }
}
