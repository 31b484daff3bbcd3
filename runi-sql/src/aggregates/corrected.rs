//! Replaces DataFusion accumulators that are incorrect or missing.
//!
//! - Many aggregates cannot retract the rows that leave a sliding frame, and float retraction is
//!   inexact (see `moving_frames`).
//! - Some ignore or reject `distinct` (see `distinct_rows`).
//! - `percentile_cont` interpolates with only six digits (see `percentiles`).
//! - Percentiles accept only numbers (see `temporal_percentiles`).
//! - Grouped `corr` sums squares, which is numerically unstable for large values, and
//!   ungrouped `corr` turns NaN into null (see `correlation`).
//! - Results can be any NaN, and grouped `min` and `max` mishandle NaN and infinity (see `floats`).

use super::correlation::{Correlation, GroupedCorrelation};
use super::distinct_rows::DistinctRows;
use super::floats::{CanonicalResult, float_extremes};
use super::moving_frames::MovingFrame;
use super::percentiles::Percentile;
use super::temporal_percentiles::{
    TemporalPercentile, is_temporal_percentile, with_temporal_overloads,
};
use crate::forward::forward;
use arrow::datatypes::{DataType as ArrowType, FieldRef, Schema};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::expr::{AggregateFunctionParams, WindowFunctionParams};
use datafusion::logical_expr::function::{
    AccumulatorArgs, AggregateFunctionSimplification, StateFieldsArgs,
};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Documentation, GroupsAccumulator, ReversedUDAF,
    SetMonotonicity, Signature,
};
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr};
use std::sync::Arc;

/// Aggregates that need no correction, except for [`corrected_extreme`].
const ALREADY_CORRECT: [&str; 4] = ["count", "min", "max", "grouping"];

/// Aggregates whose state consists of sums of their arguments, and which ignore `distinct` or
/// reject it.
const SUM_BASED: [&str; 16] = [
    "corr",
    "covar_pop",
    "covar_samp",
    "favg",
    "fsum",
    "regr_avgx",
    "regr_avgy",
    "regr_count",
    "regr_intercept",
    "regr_r2",
    "regr_slope",
    "regr_sxx",
    "regr_sxy",
    "regr_syy",
    "stddev",
    "stddev_pop",
];

/// Further aggregates that reject `distinct`, or whose accumulator for it is wrong.
const WITHOUT_DISTINCT: [&str; 4] = [
    "approx_median",
    "approx_percentile_cont",
    "approx_percentile_cont_with_weight",
    "percentile_cont",
];

/// Further aggregates whose state consists of a few numbers.
const SMALL_STATE: [&str; 8] = [
    "avg", "bit_and", "bit_or", "bool_and", "bool_or", "sum", "var", "var_pop",
];

/// Whether the state of an aggregate without `distinct` does not grow with its rows. All of these
/// aggregates skip the rows in which an argument is null.
pub(crate) fn has_constant_state(function: &str) -> bool {
    matches!(function, "bit_xor" | "count" | "max" | "min")
        || SUM_BASED.contains(&function)
        || SMALL_STATE.contains(&function)
}

/// Wraps a DataFusion aggregate with the corrections that it needs.
pub(crate) fn corrected(function: Arc<AggregateUDF>) -> Arc<AggregateUDF> {
    if ALREADY_CORRECT.contains(&function.name()) {
        function
    } else {
        Arc::new(AggregateUDF::new_from_impl(CorrectedAggregate::new(
            function,
        )))
    }
}

/// Wraps `min` or `max` for a float argument. Other calls stay unwrapped, so that statistics can
/// answer them.
pub(crate) fn corrected_extreme(function: Arc<AggregateUDF>) -> Arc<AggregateUDF> {
    let wrapped = CorrectedAggregate::new(function);
    Arc::new(AggregateUDF::new_from_impl(wrapped))
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct CorrectedAggregate {
    inner: Arc<AggregateUDF>,
    signature: Signature,
}

impl CorrectedAggregate {
    fn new(inner: Arc<AggregateUDF>) -> Self {
        let signature = with_temporal_overloads(&inner);
        Self { inner, signature }
    }

    fn needs_distinct_rows(&self, is_distinct: bool, result: &ArrowType) -> bool {
        let name = self.inner.name();
        is_distinct
            && (SUM_BASED.contains(&name)
                || WITHOUT_DISTINCT.contains(&name)
                || is_temporal_percentile(name, result))
    }
}

/// Whether the state of an aggregate contains floats, which lose digits when rows are subtracted.
/// `avg` of whole numbers returns a float, but adds exactly.
fn adds_floats(function: &AggregateUDF, args: &AccumulatorArgs<'_>) -> bool {
    args.expr_fields
        .iter()
        .any(|field| field.data_type().is_floating())
        || args.return_type().is_floating() && function.name() != "avg"
}

impl AggregateUDFImpl for CorrectedAggregate {
    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        if self.needs_distinct_rows(args.is_distinct, args.return_type()) {
            let types = args
                .expr_fields
                .iter()
                .map(|field| field.data_type().clone())
                .collect();
            return Ok(Box::new(DistinctRows::new(
                self.accumulator(AccumulatorArgs {
                    is_distinct: false,
                    ..args
                })?,
                types,
            )));
        }
        if is_temporal_percentile(self.inner.name(), args.return_type()) {
            return Ok(Box::new(TemporalPercentile::new(self.inner.name(), &args)?));
        }
        if !args.return_type().is_floating() {
            return self.inner.accumulator(args);
        }

        let accumulator: Box<dyn Accumulator> = if self.inner.name() == "percentile_cont" {
            let call = AccumulatorFactory::new(Arc::clone(&self.inner), args);
            // Checks the arguments.
            call.accumulator()?;
            Box::new(Percentile::new(&call.args())?)
        } else if self.inner.name() == "corr" {
            Box::new(Correlation::default())
        } else {
            self.inner.accumulator(args)?
        };
        Ok(Box::new(CanonicalResult(accumulator)))
    }

    fn create_sliding_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn Accumulator>> {
        let adds_floats = adds_floats(&self.inner, &args);
        let call =
            AccumulatorFactory::new(Arc::new(AggregateUDF::new_from_impl(self.clone())), args);
        if !adds_floats
            && let Ok(sliding) = self.inner.create_sliding_accumulator(call.args())
            && sliding.supports_retract_batch()
        {
            return Ok(sliding);
        }
        Ok(Box::new(MovingFrame::new(call)?))
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        if self.needs_distinct_rows(args.is_distinct, args.return_type()) {
            return Ok(DistinctRows::state_fields(&args));
        }
        self.inner.state_fields(args)
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool {
        self.inner.name() != "percentile_cont"
            && !is_temporal_percentile(self.inner.name(), args.return_type())
            && !self.needs_distinct_rows(args.is_distinct, args.return_type())
            && self.inner.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        if !args.return_type().is_floating() {
            return self.inner.create_groups_accumulator(args);
        }
        if let Some(extremes) = float_extremes(self.inner.name(), args.return_type()) {
            return Ok(extremes);
        }

        let accumulator: Box<dyn GroupsAccumulator> = if self.inner.name() == "corr" {
            Box::new(GroupedCorrelation::default())
        } else {
            self.inner.create_groups_accumulator(args)?
        };
        Ok(Box::new(CanonicalResult(accumulator)))
    }

    fn with_beneficial_ordering(
        self: Arc<Self>,
        beneficial_ordering: bool,
    ) -> Result<Option<Arc<dyn AggregateUDFImpl>>> {
        let ordered =
            Arc::clone(self.inner.inner()).with_beneficial_ordering(beneficial_ordering)?;
        Ok(ordered.map(|inner| -> Arc<dyn AggregateUDFImpl> {
            Arc::new(Self::new(Arc::new(AggregateUDF::new_from_shared_impl(
                inner,
            ))))
        }))
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        match self.inner.reverse_udf() {
            ReversedUDAF::Reversed(function) => ReversedUDAF::Reversed(corrected(function)),
            other => other,
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    // Everything else is delegated.

    forward! {
        to self.inner;
        fn name(&self) -> &str;
        fn aliases(&self) -> &[String];
        fn schema_name(&self, params: &AggregateFunctionParams) -> Result<String>;
        fn human_display(&self, params: &AggregateFunctionParams) -> Result<String>;
        fn window_function_schema_name(&self, params: &WindowFunctionParams) -> Result<String>;
        fn display_name(&self, params: &AggregateFunctionParams) -> Result<String>;
        fn window_function_display_name(&self, params: &WindowFunctionParams) -> Result<String>;
        fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType>;
        fn return_field(&self, args: &[FieldRef]) -> Result<FieldRef>;
        fn is_nullable(&self) -> bool;
        fn order_sensitivity(&self) -> AggregateOrderSensitivity;
        fn simplify(&self) -> Option<AggregateFunctionSimplification>;
        fn coerce_types(&self, args: &[ArrowType]) -> Result<Vec<ArrowType>>;
        fn is_descending(&self) -> Option<bool>;
        fn default_value(&self, ty: &ArrowType) -> Result<ScalarValue>;
        fn supports_null_handling_clause(&self) -> bool;
        fn supports_within_group_clause(&self) -> bool;
        fn documentation(&self) -> Option<&Documentation>;
    }

    fn set_monotonicity(&self, ty: &ArrowType) -> SetMonotonicity {
        self.inner.inner().set_monotonicity(ty)
    }
}

/// An aggregate with its arguments. It can create any number of accumulators.
#[derive(Debug)]
pub(super) struct AccumulatorFactory {
    function: Arc<AggregateUDF>,
    return_field: FieldRef,
    schema: Schema,
    ignore_nulls: bool,
    order_bys: Vec<PhysicalSortExpr>,
    is_reversed: bool,
    name: String,
    is_distinct: bool,
    exprs: Vec<Arc<dyn PhysicalExpr>>,
    expr_fields: Vec<FieldRef>,
}

impl AccumulatorFactory {
    fn new(function: Arc<AggregateUDF>, args: AccumulatorArgs<'_>) -> Self {
        Self {
            function,
            return_field: args.return_field,
            schema: args.schema.clone(),
            ignore_nulls: args.ignore_nulls,
            order_bys: args.order_bys.to_vec(),
            is_reversed: args.is_reversed,
            name: args.name.to_owned(),
            is_distinct: args.is_distinct,
            exprs: args.exprs.to_vec(),
            expr_fields: args.expr_fields.to_vec(),
        }
    }

    fn args(&self) -> AccumulatorArgs<'_> {
        AccumulatorArgs {
            return_field: Arc::clone(&self.return_field),
            schema: &self.schema,
            ignore_nulls: self.ignore_nulls,
            order_bys: &self.order_bys,
            is_reversed: self.is_reversed,
            name: &self.name,
            is_distinct: self.is_distinct,
            exprs: &self.exprs,
            expr_fields: &self.expr_fields,
        }
    }

    pub(super) fn accumulator(&self) -> Result<Box<dyn Accumulator>> {
        self.function.accumulator(self.args())
    }

    /// Whether the state of the accumulator consists of a few numbers, and not of the values of all
    /// rows.
    pub(super) fn has_small_state(&self) -> bool {
        !self.is_distinct
            && SUM_BASED
                .iter()
                .chain(&SMALL_STATE)
                .any(|name| *name == self.function.name())
    }
}
