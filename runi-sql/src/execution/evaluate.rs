//! Compiles expressions and evaluates them on batches.

use super::recursion::EndlessRecursion;
use crate::check::expr::plan_expr;
use crate::engine::DataFusionEngine;
use crate::error::QueryError;
use crate::functions::bounded::TooLarge;
use crate::functions::checked::check_arithmetic;
use crate::functions::durations::cast_to;
use crate::functions::floats::{canonicalize_nans, equate_zeros};
use crate::functions::json::JsonError;
use crate::functions::library::ArgumentError;
use crate::functions::local_time::LocalTimeError;
use crate::functions::size_limits::SizeLimits;
use crate::functions::time_limits::saturate_times;
use crate::messages::clean;
use crate::plugin::PluginCalls;
use crate::plugin::function::is_plugin_function;
use crate::rewrite::guarded::{GuardedSimplifier, can_fail, guard};
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch};
use arrow::datatypes::{DataType as ArrowType, SchemaRef};
use arrow::error::ArrowError;
use chrono::{DateTime, Utc};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{DFSchema, DataFusionError, Result};
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{Expr, ExprSchemable};
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};
use datafusion::sql::sqlparser::ast;
use runi_io::types::canonical_layout;
use runi_plugin::{PluginError, PluginFailure};
use std::sync::Arc;

pub(super) const DIVISION_BY_ZERO: &str = "division by zero";

/// The start of the run. `now()` and similar functions always return this time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunClock(pub DateTime<Utc>);

impl RunClock {
    #[must_use]
    pub fn now() -> Self {
        Self(Utc::now())
    }
}

/// The clock and the memory limits for the evaluation of expressions.
#[derive(Debug, Clone)]
pub struct EvaluationContext {
    pub clock: RunClock,
    pub options: Arc<ConfigOptions>,
}

impl EvaluationContext {
    /// Derives the size limits from `memory_limit`, the limit of the whole run in bytes.
    #[must_use]
    pub fn new(clock: RunClock, memory_limit: usize) -> Self {
        Self::with_sizes(clock, SizeLimits::for_memory(memory_limit))
    }

    /// Creates a context with explicit size limits.
    pub fn with_sizes(clock: RunClock, sizes: SizeLimits) -> Self {
        let mut options = ConfigOptions::default();
        options.extensions.insert(sizes);
        Self {
            clock,
            options: Arc::new(options),
        }
    }

    /// Lets expressions call plugins.
    pub fn with_plugins(mut self, plugins: PluginCalls) -> Self {
        Arc::make_mut(&mut self.options).extensions.insert(plugins);
        self
    }

    /// Checks whether any plugin call has failed.
    ///
    /// # Errors
    ///
    /// The first plugin failure.
    pub fn check_plugins(&self) -> Result<(), QueryError> {
        PluginCalls::in_config(&self.options).map_or(Ok(()), PluginCalls::check)
    }
}

impl From<RunClock> for EvaluationContext {
    /// Uses the default memory limits.
    fn from(clock: RunClock) -> Self {
        Self {
            clock,
            options: Arc::clone(&DataFusionEngine::shared().options),
        }
    }
}

/// An expression, compiled for batches of one schema.
#[derive(Debug, Clone)]
pub struct CompiledExpr {
    sql: Arc<str>,
    physical: Arc<dyn PhysicalExpr>,
    columns: Vec<usize>,
    data_type: ArrowType,
    fallible: bool,
    calls_plugin: bool,
    size_limits: SizeLimits,
}

/// Plans an expression, coerces types and folds constants. The result shows what it compares, but
/// is not for evaluation.
pub(crate) fn planned(
    engine: &DataFusionEngine,
    ast: ast::Expr,
    schema: &SchemaRef,
    evaluation: &EvaluationContext,
) -> Result<Expr> {
    let schema = Arc::new(DFSchema::try_from(Arc::clone(schema))?);
    let expr = check_arithmetic(plan_expr(engine, ast, &schema)?, &schema)?.data;
    let expr = canonicalize_nans(expr, &schema)?.data;
    GuardedSimplifier::new(&schema, &evaluation.options, evaluation.clock.0).simplify(expr)
}

/// Plans an expression, coerces types, folds constants and replaces arithmetic by checked
/// arithmetic. If `wanted` is given, the values are cast to it.
pub(crate) fn compile(
    engine: &DataFusionEngine,
    sql: &str,
    ast: ast::Expr,
    schema: &SchemaRef,
    evaluation: &EvaluationContext,
    wanted: Option<&ArrowType>,
) -> Result<CompiledExpr, QueryError> {
    let EvaluationContext { clock, options } = evaluation;
    let failed = |error: DataFusionError| QueryError::Other {
        context: format!("cannot plan `{sql}`"),
        message: clean(&error.strip_backtrace()),
    };

    let df_schema = Arc::new(DFSchema::try_from(Arc::clone(schema)).map_err(failed)?);
    let expr = plan_expr(engine, ast, &df_schema).map_err(failed)?;
    let columns = expr.column_refs().into_iter();
    let mut columns: Vec<usize> = columns.flat_map(|it| schema.index_of(&it.name)).collect();
    columns.sort_unstable();

    let data_type = match wanted {
        Some(wanted) => wanted.clone(),
        None => canonical_layout(&expr.get_type(&df_schema).map_err(failed)?),
    };

    let expr = cast_to(expr, &data_type, &df_schema).map_err(failed)?;
    let expr = saturate_times(expr, &df_schema).map_err(failed)?.data;
    let expr = check_arithmetic(expr, &df_schema).map_err(failed)?.data;
    let expr = canonicalize_nans(expr, &df_schema).map_err(failed)?.data;
    let expr = GuardedSimplifier::new(&df_schema, options, clock.0)
        .simplify(expr)
        .map_err(failed)?;
    // Simplifying can change the type: `round(x, 1)` of a decimal has another type after its `1` is
    // folded. The result must have the type that was checked.
    let expr = expr.cast_to(&data_type, &df_schema).map_err(failed)?;
    let expr = equate_zeros(expr, &df_schema).map_err(failed)?.data;

    let fallible = can_fail(&expr, &df_schema);
    let calls_plugin = expr
        .exists(|part| {
            Ok(matches!(part, Expr::ScalarFunction(call) if is_plugin_function(&call.func)))
        })
        .map_err(failed)?;
    let expr = if fallible {
        guard(expr, &df_schema).map_err(failed)?
    } else {
        expr
    };

    let mut props = ExecutionProps::new().with_query_execution_start_time(clock.0);
    props.config_options = Some(Arc::clone(options));
    let physical = create_physical_expr(
        &expr,
        &df_schema,
        &props,
        &PhysicalPlanningContext::default(),
    )
    .map_err(failed)?;

    Ok(CompiledExpr {
        sql: Arc::from(sql),
        physical,
        columns,
        data_type,
        fallible,
        calls_plugin,
        size_limits: SizeLimits::in_config(options),
    })
}

impl CompiledExpr {
    #[must_use]
    pub fn data_type(&self) -> &ArrowType {
        &self.data_type
    }

    #[must_use]
    pub fn sql(&self) -> &str {
        &self.sql
    }

    /// The indices of the columns that the expression reads, ascending.
    pub fn columns(&self) -> &[usize] {
        &self.columns
    }

    /// The expression for analyses such as pruning. Its errors may contain values.
    pub fn physical(&self) -> &Arc<dyn PhysicalExpr> {
        &self.physical
    }

    /// Whether the evaluation can fail for some values.
    #[must_use]
    pub fn fallible(&self) -> bool {
        self.fallible
    }

    /// Whether the expression calls a plugin function.
    pub fn calls_plugin(&self) -> bool {
        self.calls_plugin
    }

    pub fn size_limits(&self) -> SizeLimits {
        self.size_limits
    }

    /// Evaluates the expression, returning one value per row.
    ///
    /// # Errors
    ///
    /// On a failed cast, an overflow or a division by zero in any row. The message contains no
    /// values, because they may be sensitive. [`QueryError::Plugin`] is not caused by a particular
    /// row.
    pub fn evaluate(&self, batch: &RecordBatch) -> Result<ArrayRef, QueryError> {
        let values = self
            .physical
            .evaluate(batch)
            .and_then(|values| values.into_array(batch.num_rows()));
        values.map_err(|error| self.failed(&error))
    }

    /// Returns one boolean per row; null means unknown.
    ///
    /// # Errors
    /// As [`CompiledExpr::evaluate`], and when the result is not boolean.
    pub fn evaluate_bool(&self, batch: &RecordBatch) -> Result<BooleanArray, QueryError> {
        let values = self.evaluate(batch)?;
        if let Some(booleans) = values.as_boolean_opt() {
            return Ok(booleans.clone());
        }
        if values.data_type() == &ArrowType::Null {
            return Ok(BooleanArray::new_null(batch.num_rows()));
        }
        Err(QueryError::Other {
            context: format!("cannot evaluate `{}`", self.sql),
            message: "the result is not a boolean".to_owned(),
        })
    }

    fn failed(&self, error: &DataFusionError) -> QueryError {
        match plugin_error(error) {
            Some(error) if !matches!(error.problem, PluginFailure::Rejected { .. }) => {
                error.clone().into()
            }
            _ => QueryError::Other {
                context: format!("cannot evaluate `{}`", self.sql),
                message: evaluation_message(error),
            },
        }
    }
}

pub(crate) fn plugin_error(error: &DataFusionError) -> Option<&PluginError> {
    if let DataFusionError::External(error) = error.find_root() {
        error.downcast_ref()
    } else {
        None
    }
}

/// Describes an error without the value that caused it, because it may be sensitive.
pub(crate) fn evaluation_message(error: &DataFusionError) -> String {
    match error.find_root() {
        DataFusionError::ArrowError(error, _) => match error.as_ref() {
            ArrowError::DivideByZero => DIVISION_BY_ZERO.to_owned(),
            ArrowError::ArithmeticOverflow(_) => "arithmetic overflow".to_owned(),
            ArrowError::CastError(message) => match cast_target(message) {
                Some(target) => format!("a value cannot be cast to {}", clean(target)),
                None => "a value does not fit the type of the cast".to_owned(),
            },
            ArrowError::ParseError(_) => "a value cannot be parsed".to_owned(),
            // The message starts with the value.
            ArrowError::InvalidArgumentError(message)
                if message.contains("too large") || message.contains("too small") =>
            {
                "a value is out of range".to_owned()
            }
            other => function_message(&other.to_string()),
        },
        DataFusionError::External(error)
            if error.is::<TooLarge>()
                || error.is::<LocalTimeError>()
                || error.is::<EndlessRecursion>()
                || error.is::<ArgumentError>()
                || error.is::<JsonError>()
                || error.is::<PluginError>() =>
        {
            error.to_string()
        }
        DataFusionError::Execution(message) | DataFusionError::Plan(message) => {
            function_message(message)
        }
        DataFusionError::NotImplemented(message) => without_values(message),
        _ => "evaluation failed".to_owned(),
    }
}

/// The type in `Cannot cast string 'x' to value of Int32 type` or
/// `value of 300 is out of range Int8`.
fn cast_target(message: &str) -> Option<&str> {
    let (_, target) = message
        .rsplit_once(" to value of ")
        .or_else(|| message.rsplit_once(" is out of range "))?;
    Some(target.trim_end_matches(" type").trim_end())
}

/// Translates the message of a function to one without values. Functions can write values anywhere
/// into their messages.
fn function_message(message: &str) -> String {
    let contains = |words: &[&str]| {
        words
            .iter()
            .any(|word| message.to_lowercase().contains(word))
    };
    if contains(&["divide by zero", "division by zero"]) {
        DIVISION_BY_ZERO.to_owned()
    } else if contains(&["returned more than one row"]) {
        "a subquery returned more than one row, where only one is allowed; use an aggregate such \
         as `max(…)`, or a join"
            .to_owned()
    } else if contains(&["square root"]) {
        "the square root of a negative number".to_owned()
    } else if contains(&["negative count not allowed"]) {
        "the length in `substr` is negative; write `greatest(…, 0)`".to_owned()
    } else if contains(&["exceeds the representable i64 range"]) {
        "a timestamp with nanoseconds must be between the years 1677 and 2262".to_owned()
    } else if contains(&["overflow"]) {
        "arithmetic overflow".to_owned()
    } else if contains(&["parse", "parsing"]) {
        "a value cannot be parsed".to_owned()
    } else if contains(&[
        "out of range",
        "too large",
        "too small",
        "day",
        "month",
        "year",
    ]) {
        "a value is out of range".to_owned()
    } else {
        "a function does not accept one of its arguments".to_owned()
    }
}

/// The part of a message before it could quote a value.
fn without_values(message: &str) -> String {
    let head = message
        .split(['\'', '"', ':'])
        .next()
        .unwrap_or_default()
        .trim();
    if head.is_empty() {
        "evaluation failed".to_owned()
    } else {
        clean(head)
    }
}
