//! Finds `select`s that have no type errors but cannot run, by running them on one row.
//!
//! DataFusion rejects some of them only when it creates the operators, or when the first row
//! arrives. Most `select`s use only parts that always run. They need no trial, so a check stays
//! fast.

use crate::analysis::lineage::PlanLineage;
use crate::execution::evaluate::RunClock;
use crate::execution::session::{QuerySession, SessionOptions};
use arrow::array::{ArrayRef, AsArray, MapArray, RecordBatch, StructArray, new_empty_array};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use datafusion::catalog::TableProvider;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, DataFusionError, Result, ScalarValue, not_impl_err};
use datafusion::datasource::{MemTable, provider_as_source};
use datafusion::logical_expr::expr::{AggregateFunctionParams, WindowFunctionParams};
use datafusion::logical_expr::utils::{merge_schema, split_conjunction};
use datafusion::logical_expr::{
    Aggregate, BinaryExpr, Distinct, Expr, ExprSchemable, Join, LogicalPlan, LogicalPlanBuilder,
    Operator, TableScan, WindowFrameBound, WindowFunctionDefinition,
};
use datafusion::physical_plan::collect;
use std::sync::{Arc, LazyLock};

/// Aggregates that accept all values of the types in their signature.
const AGGREGATES: [&str; 5] = ["count", "sum", "min", "max", "avg"];

/// Scalar functions that accept a column for each argument.
const VARIADIC_FUNCTIONS: [&str; 5] = ["coalesce", "concat", "greatest", "least", "nullif"];

const WINDOW_FUNCTIONS: [&str; 3] = ["row_number", "rank", "dense_rank"];

/// The memory limit of a trial, in bytes.
const MEMORY: usize = 64 << 20;

/// The name of the thread that runs trial queries. A panic on it just rejects the `select`, so
/// panic hooks should ignore it.
pub const TRIAL: &str = "trial";

/// The values of the row that a trial runs on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TrialRow {
    /// Null in every nullable column, and default values in the others.
    Nulls,
    Defaults,
}

/// Returns an error if a `select` can never run. The plan must already be analyzed.
pub(crate) fn trial_run(plan: &LogicalPlan) -> Result<()> {
    if always_runs(plan)? {
        return Ok(());
    }
    trial_run_with(plan, TrialRow::Nulls)?;
    // Null keys never match, so no operator above a join has seen a row yet.
    if plan.exists(|plan| Ok(matches!(plan, LogicalPlan::Join(_))))? {
        trial_run_with(plan, TrialRow::Defaults)
    } else {
        Ok(())
    }
}

/// Runs the plan on a single row.
fn trial_run_with(plan: &LogicalPlan, row: TrialRow) -> Result<()> {
    let plan = on_one_row(plan.clone(), row)?;
    // Use a separate thread: the caller may be inside a Tokio runtime, and runtimes cannot nest.
    let trial = std::thread::scope(|scope| {
        let thread = std::thread::Builder::new()
            .name(TRIAL.to_owned())
            .stack_size(16 << 20)
            .spawn_scoped(scope, || run(&plan));
        thread.map(std::thread::ScopedJoinHandle::join)
    });
    match trial {
        Ok(Ok(Err(error)))
            if is_permanent(&error)
                || !depends_on_volume_or_environment(&error) && !can_fail(&plan) =>
        {
            Err(error)
        }
        Ok(Err(_)) => not_impl_err!("the engine cannot execute this `select`"),
        // Other errors depend on the values.
        Ok(Ok(_)) | Err(_) => Ok(()),
    }
}

fn run(plan: &LogicalPlan) -> Result<()> {
    static SESSION: LazyLock<Option<QuerySession>> = LazyLock::new(|| {
        QuerySession::new(
            RunClock::now(),
            &SessionOptions {
                target_partitions: 1,
                memory_limit: Some(MEMORY),
                ..SessionOptions::default()
            },
        )
        .ok()
    });
    let Some(session) = SESSION.as_ref() else {
        return Ok(());
    };
    let plan = session.create_operators(plan)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(collect(plan, session.context())).map(drop)
}

fn is_permanent(error: &DataFusionError) -> bool {
    use DataFusionError::{Internal, NotImplemented, Plan, SchemaError};
    matches!(
        error.find_root(),
        Internal(_) | NotImplemented(_) | Plan(_) | SchemaError(..)
    )
}

/// Whether an error depends on the number of rows (an overflowing sum) or on the environment (a
/// full disk).
fn depends_on_volume_or_environment(error: &DataFusionError) -> bool {
    use DataFusionError::{External, IoError, ResourcesExhausted};
    match error.find_root() {
        DataFusionError::ArrowError(error, _) => matches!(
            **error,
            ArrowError::ArithmeticOverflow(_) | ArrowError::IoError(..)
        ),
        error => matches!(error, ResourcesExhausted(_) | External(_) | IoError(_)),
    }
}

/// Whether the plan has expressions that can fail for some values. An error of the trial then says
/// nothing about other rows.
fn can_fail(plan: &LogicalPlan) -> bool {
    let mut lineage = PlanLineage::default();
    lineage.trace_plan(plan);
    lineage.properties.fallible.is_some()
}

/// Replaces each view with a single row.
///
/// Filters without subqueries are removed, because they always run and would drop the row. `unnest`
/// is limited, because the workspace may be untrusted and `unnest(range(…))` can return any number
/// of rows.
fn on_one_row(plan: LogicalPlan, row: TrialRow) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|plan| {
        if matches!(plan, LogicalPlan::Unnest(_)) {
            return Ok(Transformed::yes(
                LogicalPlanBuilder::from(plan).limit(0, Some(2))?.build()?,
            ));
        }
        if let LogicalPlan::Filter(filter) = &plan
            && !filter
                .predicate
                .exists(|expr| Ok(!is_simple_expr(expr, filter.input.schema())))?
        {
            return Ok(Transformed::yes(filter.input.as_ref().clone()));
        }
        let LogicalPlan::TableScan(scan) = plan else {
            return Ok(Transformed::no(plan));
        };

        let schema = scan.source.schema();
        let values = schema.fields().iter().map(|field| {
            let ty = field.data_type();
            let value = if row == TrialRow::Nulls && field.is_nullable() {
                ScalarValue::try_new_null(ty)?
            } else {
                default_value(ty)?
            };
            value.to_array()
        });

        let batch = RecordBatch::try_new(
            Arc::clone(&schema),
            values.collect::<Result<Vec<ArrayRef>>>()?,
        )?;
        let table: Arc<dyn TableProvider> = Arc::new(MemTable::try_new(schema, vec![vec![batch]])?);
        Ok(Transformed::yes(LogicalPlan::TableScan(TableScan {
            source: provider_as_source(table),
            ..scan
        })))
    })?;

    Ok(plan.data)
}

/// Like [`ScalarValue::new_default`], which panics for maps.
pub(super) fn default_value(ty: &DataType) -> Result<ScalarValue> {
    match ty {
        DataType::Map(entries, is_sorted) => {
            let none = new_empty_array(entries.data_type()).as_struct().clone();
            let map = MapArray::try_new(
                Arc::clone(entries),
                OffsetBuffer::from_lengths([0]),
                none,
                None,
                *is_sorted,
            )?;
            Ok(ScalarValue::Map(Arc::new(map)))
        }
        DataType::Struct(fields) if !fields.is_empty() => {
            let parts = fields
                .iter()
                .map(|field| default_value(field.data_type())?.to_array())
                .collect::<Result<_>>()?;
            Ok(ScalarValue::Struct(Arc::new(StructArray::try_new(
                fields.clone(),
                parts,
                None,
            )?)))
        }
        ty => ScalarValue::new_default(ty),
    }
}

/// Whether a plan consists only of parts that always run if their types are correct.
fn always_runs(plan: &LogicalPlan) -> Result<bool> {
    let mut always = true;
    plan.apply(|plan| {
        let schema = merge_schema(&plan.inputs());
        let is_simple = match plan {
            LogicalPlan::TableScan(_)
            | LogicalPlan::SubqueryAlias(_)
            | LogicalPlan::Projection(_)
            | LogicalPlan::Filter(_)
            | LogicalPlan::Sort(_)
            | LogicalPlan::Limit(_)
            | LogicalPlan::Union(_)
            | LogicalPlan::Window(_)
            | LogicalPlan::EmptyRelation(_)
            | LogicalPlan::Distinct(Distinct::All(_)) => true,
            // Before the optimizer has run, the keys of a join with `on` are part of its filter.
            LogicalPlan::Join(Join { on, filter, .. }) => {
                let mut conditions = filter.iter().flat_map(split_conjunction);
                !on.is_empty() || conditions.all(|condition| is_key_equality(condition, &schema))
            }
            LogicalPlan::Aggregate(Aggregate { group_expr, .. }) => !group_expr
                .iter()
                .any(|expr| matches!(expr, Expr::GroupingSet(_))),
            _ => false,
        };
        always &= is_simple;

        plan.apply_expressions(|expr| {
            always &= !expr.exists(|expr| Ok(!is_simple_expr(expr, &schema)))?;
            Ok(TreeNodeRecursion::Continue)
        })?;
        Ok(if always {
            TreeNodeRecursion::Continue
        } else {
            TreeNodeRecursion::Stop
        })
    })?;

    Ok(always)
}

/// Whether a condition is an equality of two columns that every join can compare.
fn is_key_equality(condition: &Expr, schema: &DFSchema) -> bool {
    let Expr::BinaryExpr(BinaryExpr {
        left,
        op: Operator::Eq,
        right,
    }) = condition
    else {
        return false;
    };

    let is_key_type = |ty: DataType| {
        ty.is_integer() || matches!(ty, DataType::Utf8 | DataType::Utf8View | DataType::Date32)
    };
    [left, right]
        .into_iter()
        .all(|side| side.try_as_col().is_some() && side.get_type(schema).is_ok_and(is_key_type))
}

fn is_simple_expr(expr: &Expr, schema: &DFSchema) -> bool {
    // Many signatures accept nested types that the kernels do not: `max` cannot compare maps.
    let is_nested = |arg: &Expr| arg.get_type(schema).is_ok_and(|ty| ty.is_nested());
    let has_items = |args: &[Expr]| args.iter().any(is_nested);

    match expr {
        Expr::Exists(_)
        | Expr::InSubquery(_)
        | Expr::SetComparison(_)
        | Expr::ScalarSubquery(_)
        | Expr::OuterReferenceColumn(..) => false,
        Expr::HigherOrderFunction(_) | Expr::Unnest(_) => false,
        Expr::ScalarFunction(function) => {
            // Nor does a signature say which arguments must be constants, such as an encoding.
            let columns = function.args.iter().filter(|arg| arg.any_column_refs());
            let accepts_columns =
                columns.count() <= 1 || VARIADIC_FUNCTIONS.contains(&function.name());
            accepts_columns && (function.name() == "get_field" || !has_items(&function.args))
        }
        Expr::AggregateFunction(function) => {
            let AggregateFunctionParams {
                args,
                distinct,
                order_by,
                null_treatment,
                ..
            } = &function.params;
            let is_plain = args.len() <= 1
                && !has_items(args)
                && !distinct
                && order_by.is_empty()
                && null_treatment.is_none();
            is_plain && AGGREGATES.contains(&function.func.name())
        }
        Expr::WindowFunction(function) => {
            let WindowFunctionParams {
                args,
                order_by,
                window_frame,
                distinct,
                null_treatment,
                ..
            } = &function.params;
            let is_plain = matches!(&window_frame.start_bound, WindowFrameBound::Preceding(start) if start.is_null())
                && !distinct
                && !has_items(args)
                && !order_by.iter().any(|key| is_nested(&key.expr))
                && null_treatment.is_none();
            is_plain
                && match &function.fun {
                    WindowFunctionDefinition::AggregateUDF(function) => {
                        AGGREGATES.contains(&function.name())
                    }
                    WindowFunctionDefinition::WindowUDF(function) => {
                        WINDOW_FUNCTIONS.contains(&function.name())
                    }
                }
        }
        _ => true,
    }
}
