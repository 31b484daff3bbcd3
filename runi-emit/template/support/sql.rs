//! Runs SQL in DataFusion, with corrections: an overflow or a division by zero is an error, and never a wrong number.

use crate::cells::start_of;
use crate::rows::{self, canonical_nans, normalize};
use anyhow::Result;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, RecordBatch, UInt64Array, new_null_array};
use datafusion::arrow::compute::kernels::numeric;
use datafusion::arrow::compute::{cast, concat, concat_batches, take};
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Float64Type};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, ScalarValue, TableReference, exec_datafusion_err, exec_err};
use datafusion::config::{ConfigNonZeroUsize, ConfigOptions};
use datafusion::error::Result as SqlResult;
use datafusion::execution::SessionStateBuilder;
use datafusion::logical_expr::expr::{AggregateFunction, Cast, TryCast};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::function::AccumulatorFactoryFunction;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, Projection, Volatility, create_udaf, create_udf, lit, when,
};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::optimizer::{AnalyzerRule, Optimizer};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::prelude::{SessionConfig, SessionContext};
use std::sync::Arc;
use tokio::runtime::Runtime;

/// The other rules move or merge expressions, which can then fail in rows that a condition has excluded, or lose a null.
const RULES: [&str; 7] = [
    "replace_distinct_aggregate",
    "decorrelate_predicate_subquery",
    "scalar_subquery_to_join",
    "extract_equijoin_predicate",
    "eliminate_duplicated_expr",
    "eliminate_cross_join",
    "optimize_projections",
];

pub(crate) struct Engine {
    pub runtime: Runtime,
    context: SessionContext,
    corrections: Corrections,
}

/// The values of an expression. They are null where it was not evaluated, or has failed.
pub(crate) struct Evaluated {
    pub values: ArrayRef,
    pub failed: Vec<bool>,
}

impl Engine {
    pub fn new() -> Result<Self> {
        // With one partition, each run gives the same rows in the same order.
        let mut config = SessionConfig::new().with_target_partitions(1);
        let options = config.options_mut();
        options.sql_parser.enable_ident_normalization = false;
        options.sql_parser.parse_float_as_decimal = true;
        options.sql_parser.enable_subquery_sort_elimination = false;
        options.sql_parser.recursion_limit = ConfigNonZeroUsize::try_new(500)?;
        // Its heap loses groups with NaN.
        options.optimizer.enable_topk_aggregation = false;
        // It fails above a window.
        options.optimizer.enable_distinct_aggregation_soft_limit = false;
        options.execution.time_zone = Some("UTC".to_owned());
        options.execution.skip_physical_aggregate_schema_check = true;
        let corrections =
            Corrections(SimplifyContext::builder().with_config_options(Arc::clone(config.options())).with_current_time().build());
        let (mut logical, mut physical) = (Optimizer::new().rules, PhysicalOptimizer::new().rules);
        logical.retain(|rule| RULES.contains(&rule.name()));
        physical.retain(|rule| !rule.name().starts_with("FilterPushdown"));
        let state = SessionStateBuilder::new_with_default_features()
            .with_config(config)
            .with_optimizer_rules(logical)
            .with_physical_optimizer_rules(physical)
            .with_analyzer_rule(Arc::new(corrections.clone()));
        Ok(Self { runtime: Runtime::new()?, context: SessionContext::new_with_state(state.build()), corrections })
    }

    pub fn register(&self, name: &str, batch: &RecordBatch) -> Result<()> {
        self.context.deregister_table(TableReference::bare(name))?;
        self.context.register_table(TableReference::bare(name), self.context.read_batch(batch.clone())?.into_view())?;
        Ok(())
    }

    pub fn select(&self, sql: &str) -> Result<RecordBatch> {
        let plan = self.runtime.block_on(async { self.context.sql(sql).await?.create_physical_plan().await })?;
        let batches = self.runtime.block_on(datafusion::physical_plan::collect(Arc::clone(&plan), self.context.task_ctx()))?;
        // An operator may promise that a column is never null, and still return nulls.
        let nullable = |batch: &RecordBatch| {
            let columns = rows::columns(batch).into_iter().map(|(name, values)| Ok((name, normalize(&values)?)));
            rows::batch(columns.collect::<Result<_>>()?, batch.num_rows())
        };
        let schema = nullable(&RecordBatch::new_empty(plan.schema()))?.schema();
        Ok(concat_batches(&schema, &batches.iter().map(nullable).collect::<Result<Vec<_>>>()?)?)
    }

    fn compile(&self, sql: &str, batch: &RecordBatch) -> Result<Arc<dyn PhysicalExpr>> {
        let schema = DFSchema::try_from(batch.schema())?;
        let typed = ExprSimplifier::new(self.corrections.0.clone()).coerce(self.context.parse_sql_expr(sql, &schema)?, &schema)?;
        Ok(self.context.create_physical_expr(self.corrections.apply(typed, &schema)?.data, &schema)?)
    }

    /// In which rows a condition is true. It must not fail in any.
    pub fn holds(&self, sql: &str, batch: &RecordBatch) -> Result<Vec<bool>> {
        let condition = self.compile(sql, batch)?;
        if batch.num_rows() == 0 {
            return Ok(Vec::new());
        }
        rows::is(&condition.evaluate(batch)?.into_array(batch.num_rows())?, true)
    }

    /// Evaluates an expression in the chosen rows. If it fails, their range is halved until the rows are found that cause this.
    pub fn evaluate(&self, sql: &str, batch: &RecordBatch, chosen: &[bool]) -> Result<Evaluated> {
        let expression = self.compile(sql, batch)?;
        let ty = expression.data_type(batch.schema_ref())?;
        let (mut open, mut parts, mut failures) =
            (vec![rows::filter(batch, chosen)?], vec![normalize(&new_null_array(&ty, 0))?], Vec::new());
        while let Some(part) = open.pop().filter(|part| part.num_rows() > 0) {
            let count = part.num_rows();
            match expression.evaluate(&part).and_then(|values| values.into_array(count)) {
                Err(_) if count > 1 => open.extend([part.slice(count / 2, count - count / 2), part.slice(0, count / 2)]),
                result => {
                    failures.extend(std::iter::repeat_n(result.is_err(), count));
                    parts.push(normalize(&result.unwrap_or_else(|_| new_null_array(&ty, count)))?);
                }
            }
        }
        let mut next = 0..;
        let positions: UInt64Array = chosen.iter().map(|chosen| if *chosen { next.next() } else { None }).collect();
        let values = take(&concat(&parts.iter().map(AsRef::as_ref).collect::<Vec<_>>())?, &positions, None)?;
        Ok(Evaluated { values, failed: positions.iter().map(|at| at.is_some_and(|at| failures[at as usize])).collect() })
    }
}

/// Changes expressions after their types are known.
#[derive(Debug, Clone)]
struct Corrections(SimplifyContext);

impl AnalyzerRule for Corrections {
    fn name(&self) -> &str {
        "corrections"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> SqlResult<LogicalPlan> {
        let plan = plan.transform_up_with_subqueries(|plan| {
            let (schema, names) = (merge_schema(&plan.inputs()), NamePreserver::new(&plan));
            let changed = plan.map_expressions(|expr| {
                let name = names.save(&expr);
                Ok(self.apply(expr, &schema)?.update_data(|expr| name.restore(expr)))
            });
            changed?.map_data(LogicalPlan::recompute_schema)?.transform_data(canonical_results)
        });
        Ok(plan?.data)
    }
}

/// Makes the NaNs of aggregates and window functions canonical, before the rest of the query compares them.
fn canonical_results(plan: LogicalPlan) -> SqlResult<Transformed<LogicalPlan>> {
    let has_floats = plan.schema().fields().iter().any(|field| field.data_type().is_floating());
    if !has_floats || !matches!(plan, LogicalPlan::Aggregate(_) | LogicalPlan::Window(_)) {
        return Ok(Transformed::no(plan));
    }

    let columns = plan.schema().iter().map(|(table, field)| {
        let column = Expr::from((table, field));
        if field.data_type().is_floating() {
            canonical(column, field.data_type()).alias_qualified(table.cloned(), field.name())
        } else {
            column
        }
    });
    let columns = columns.collect();
    Ok(Transformed::yes(LogicalPlan::Projection(Projection::try_new(columns, Arc::new(plan))?)))
}

/// Spells `is not distinct from` with `=`, because DataFusion gives all keys of adjacent joins the same treatment of nulls.
/// `None` if the type has no value that can stand for null.
fn with_plain_equality(left: &Expr, right: &Expr, schema: &DFSchema) -> SqlResult<Option<Expr>> {
    let ty = left.get_type(schema)?;
    let Some(default) = ScalarValue::new_default(&ty).ok().filter(|default| !ty.is_nested() && !default.is_null()) else {
        return Ok(None);
    };

    let filled = |value: &Expr| when(value.clone().is_null(), lit(default.clone())).otherwise(value.clone());
    Ok(Some(left.clone().is_null().eq(right.clone().is_null()).and(filled(left)?.eq(filled(right)?))))
}

/// Calls [`canonical_nans`] on a float of the type `ty`.
fn canonical(value: Expr, ty: &DataType) -> Expr {
    let function = |args: &[ColumnarValue]| {
        let values = canonical_nans(&ColumnarValue::values_to_arrays(args)?[0]);
        Ok(if matches!(args, [ColumnarValue::Scalar(_)]) { ScalarValue::try_from_array(&values, 0)?.into() } else { values.into() })
    };
    create_udf("canonical NaNs", vec![ty.clone()], ty.clone(), Volatility::Immutable, Arc::new(function)).call(vec![value])
}

impl Corrections {
    fn apply(&self, expr: Expr, schema: &DFSchema) -> SqlResult<Transformed<Expr>> {
        expr.transform_up(|expr| Ok(self.replacement(&expr, schema)?.map_or_else(|| Transformed::no(expr), Transformed::yes)))
    }

    fn replacement(&self, expr: &Expr, schema: &DFSchema) -> SqlResult<Option<Expr>> {
        use Operator::{Divide, Minus, Modulo, Multiply, Plus};
        let call = |name: &str, args: Vec<Expr>, function: Box<dyn Fn(&[ArrayRef]) -> SqlResult<ArrayRef> + Send + Sync>| {
            let types = args.iter().map(|arg| arg.get_type(schema)).collect::<SqlResult<_>>()?;
            let function = move |args: &[ColumnarValue]| {
                let values = canonical_nans(&function(&ColumnarValue::values_to_arrays(args)?)?);
                let is_constant = args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
                Ok(if is_constant { ScalarValue::try_from_array(&values, 0)?.into() } else { values.into() })
            };
            Ok(Some(create_udf(name, types, expr.get_type(schema)?, Volatility::Immutable, Arc::new(function)).call(args)))
        };
        let is_float = |expr: &Expr| expr.get_type(schema).is_ok_and(|ty| ty.is_floating());
        // `in` and `case` tell -0.0 from 0.0.
        let without_sign = |value: &mut Expr| -> SqlResult<()> {
            *value = value.clone() + lit(ScalarValue::new_zero(&value.get_type(schema)?)?);
            Ok(())
        };
        match expr {
            // Text can be `-nan`.
            Expr::Cast(Cast { expr: text, .. }) | Expr::TryCast(TryCast { expr: text, .. })
                if is_float(expr) && text.get_type(schema)?.is_string() =>
            {
                Ok(Some(canonical(expr.clone(), &expr.get_type(schema)?)))
            }
            // Some functions need to see their constants.
            Expr::Cast(cast) => match (&*cast.expr, expr.get_type(schema)?) {
                (Expr::Literal(value, _), ty) => Ok(value.cast_to(&ty).ok().map(lit)),
                _ => Ok(None),
            },
            Expr::BinaryExpr(binary) if matches!(binary.op, Plus | Minus | Multiply | Divide | Modulo) => {
                let (op, args) = (binary.op, vec![*binary.left.clone(), *binary.right.clone()]);
                if !binary.left.get_type(schema)?.is_numeric() || !binary.right.get_type(schema)?.is_numeric() {
                    return Ok(None);
                }
                call(&format!("checked {op}"), args, Box::new(move |args| checked(&args[0], op, &args[1])))
            }
            Expr::BinaryExpr(binary) if binary.op == Operator::IsNotDistinctFrom => {
                Ok(Some(with_plain_equality(&binary.left, &binary.right, schema)?.unwrap_or_else(|| expr.clone().is_true())))
            }
            Expr::Negative(value) => call("checked negation", vec![*value.clone()], Box::new(|args| Ok(numeric::neg(&args[0])?))),
            // DataFusion computes it in nanoseconds, which end in the year 2262.
            Expr::ScalarFunction(function) if function.name() == "date_trunc" => {
                let [Expr::Literal(period, _), value] = function.args.as_slice() else { return Ok(None) };
                let (period, ty) = (period.to_string().to_lowercase(), expr.get_type(schema)?);
                let name = format!("start of {period}");
                let start =
                    move |args: &[ArrayRef]| start_of(&period, &cast(&args[0], &ty)?).map_err(|error| exec_datafusion_err!("{error}"));
                call(&name, vec![value.clone()], Box::new(start))
            }
            // These cannot run as they are.
            Expr::ScalarFunction(function) if matches!(function.name(), "arrow_cast" | "coalesce" | "now" | "current_date") => {
                Ok(match function.func.simplify(function.args.clone(), &self.0)? {
                    ExprSimplifyResult::Simplified(simpler) => Some(simpler),
                    ExprSimplifyResult::Original(_) => None,
                })
            }
            Expr::ScalarFunction(_) if is_float(expr) => Ok(Some(canonical(expr.clone(), &expr.get_type(schema)?))),
            Expr::InList(list) if is_float(&list.expr) => {
                let mut list = list.clone();
                list.list.iter_mut().chain([&mut *list.expr]).try_for_each(without_sign)?;
                Ok(Some(Expr::InList(list)))
            }
            Expr::Case(case) if case.expr.as_deref().is_some_and(is_float) => {
                let mut case = case.clone();
                let values = case.when_then_expr.iter_mut().map(|(when, _)| &mut **when);
                values.chain(case.expr.as_deref_mut()).try_for_each(without_sign)?;
                Ok(Some(Expr::Case(case)))
            }
            // Their accumulators for many groups mishandle NaN and infinity, unlike those for one group.
            Expr::AggregateFunction(aggregate) if matches!(aggregate.func.name(), "min" | "max") && is_float(expr) => {
                let (original, ty) = (Arc::clone(&aggregate.func), expr.get_type(schema)?);
                let name = format!("{} of floats", original.name());
                let accumulator: AccumulatorFactoryFunction = Arc::new(move |args| original.accumulator(args));
                let function =
                    create_udaf(&name, vec![ty.clone()], Arc::new(ty.clone()), Volatility::Immutable, accumulator, Arc::new(vec![ty]));
                Ok(Some(Expr::AggregateFunction(AggregateFunction { func: Arc::new(function), params: aggregate.params.clone() })))
            }
            _ => Ok(None),
        }
    }
}

/// Arrow truncates a decimal quotient. With one more digit, the cast rounds it.
fn divide(left: &ArrayRef, right: &ArrayRef) -> SqlResult<ArrayRef> {
    let (DataType::Decimal128(_, left_scale), DataType::Decimal128(_, right_scale)) = (left.data_type(), right.data_type()) else {
        return Ok(numeric::div(left, right)?);
    };

    let ty = numeric::div(&left.slice(0, 0), &right.slice(0, 0))?.data_type().clone();
    let dividend = cast(left, &DataType::Decimal256(76, left_scale + 1))?;
    let divisor = cast(right, &DataType::Decimal256(76, *right_scale))?;
    let quotient = numeric::div(&dividend, &divisor)?;
    let rounded = cast(&quotient, &ty)?;
    if rounded.null_count() > quotient.null_count() {
        return exec_err!("a decimal has too many digits");
    }
    Ok(rounded)
}

fn checked(left: &ArrayRef, op: Operator, right: &ArrayRef) -> SqlResult<ArrayRef> {
    let values = match op {
        Operator::Plus => numeric::add(left, right)?,
        Operator::Minus => numeric::sub(left, right)?,
        Operator::Multiply => numeric::mul(left, right)?,
        Operator::Divide => divide(left, right)?,
        _ => numeric::rem(left, right)?,
    };
    if let DataType::Decimal128(precision, _) = values.data_type() {
        values.as_primitive::<Decimal128Type>().validate_decimal_precision(*precision)?;
    }
    if right.data_type().is_floating() && matches!(op, Operator::Divide | Operator::Modulo) {
        let divisors = cast(right, &DataType::Float64)?;
        if divisors.as_primitive::<Float64Type>().iter().enumerate().any(|(row, divisor)| divisor == Some(0.0) && left.is_valid(row)) {
            return exec_err!("division by zero");
        }
    }
    Ok(values)
}
