//! DataFusion's planner and optimizer, without a session. They can access the supported functions
//! and the given views. There are no catalogs, so SQL cannot read files.

use crate::engine::DataFusionEngine;
use crate::execution::views::UnboundView;
use crate::functions::registry::FunctionCatalog;
use crate::rewrite::guarded_joins::logical_rules;
use chrono::{DateTime, Utc};
use datafusion::arrow::datatypes::{DataType as ArrowType, SchemaRef};
use datafusion::common::alias::AliasGenerator;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, DataFusionError, Result, TableReference};
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::planner::{ContextProvider, ExprPlanner, TypePlanner};
use datafusion::logical_expr::registry::{FunctionRegistry, MemoryFunctionRegistry};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    Aggregate, AggregateUDF, Expr, HigherOrderUDF, LogicalPlan, ScalarUDF, TableSource, Union,
    WindowUDF,
};
use datafusion::optimizer::{Optimizer, OptimizerConfig, OptimizerContext};
use datafusion::sql::planner::{ParserOptions, SqlToRel};
use std::sync::{Arc, LazyLock};

/// A table that a query can read, with its name.
pub(crate) type PlannerView = (String, Arc<dyn TableSource>);

#[derive(Debug, thiserror::Error)]
#[error("unknown source or step `{0}`")]
pub(crate) struct UnknownView(pub(crate) String);

/// The functions and views for one statement.
pub(crate) struct SqlContext<'a> {
    engine: &'a DataFusionEngine,
    views: &'a [PlannerView],
}

impl<'a> SqlContext<'a> {
    pub(crate) fn new(engine: &'a DataFusionEngine, views: &'a [PlannerView]) -> Self {
        Self { engine, views }
    }

    /// Returns a planner that keeps the case of names, records source positions, and reads `0.05`
    /// as an exact decimal.
    pub(crate) fn planner(&self) -> SqlToRel<'_, Self> {
        let options = ParserOptions::new()
            .with_enable_ident_normalization(false)
            .with_collect_spans(true)
            .with_parse_float_as_decimal(true);
        SqlToRel::new_with_options(self, options)
    }
}

impl ContextProvider for SqlContext<'_> {
    fn get_table_source(&self, name: TableReference) -> Result<Arc<dyn TableSource>> {
        if let TableReference::Bare { table } = &name
            && let Some((_, source)) = self.views.iter().find(|(view, _)| view == table.as_ref())
        {
            return Ok(Arc::clone(source));
        }
        Err(DataFusionError::External(Box::new(UnknownView(
            name.to_string(),
        ))))
    }

    fn create_cte_work_table(&self, _: &str, schema: SchemaRef) -> Result<Arc<dyn TableSource>> {
        Ok(provider_as_source(Arc::new(UnboundView(schema))))
    }

    fn get_expr_planners(&self) -> &[Arc<dyn ExprPlanner>] {
        &self.engine.functions.planners
    }

    fn get_type_planner(&self) -> Option<Arc<dyn TypePlanner>> {
        Some(Arc::clone(&self.engine.functions.types))
    }

    fn get_function_meta(&self, name: &str) -> Option<Arc<ScalarUDF>> {
        self.engine.functions.scalar.get(name).cloned()
    }

    fn get_higher_order_meta(&self, name: &str) -> Option<Arc<HigherOrderUDF>> {
        self.engine.functions.higher_order.get(name).cloned()
    }

    fn get_aggregate_meta(&self, name: &str) -> Option<Arc<AggregateUDF>> {
        self.engine.functions.aggregate.get(name).cloned()
    }

    fn get_window_meta(&self, name: &str) -> Option<Arc<WindowUDF>> {
        self.engine.functions.window.get(name).cloned()
    }

    fn get_variable_type(&self, _: &[String]) -> Option<ArrowType> {
        None
    }

    fn options(&self) -> &ConfigOptions {
        static OPTIONS: LazyLock<ConfigOptions> = LazyLock::new(|| {
            let mut options = ConfigOptions::default();
            // `inherit_order` removes the sorts that the outer query does not depend on.
            options.sql_parser.enable_subquery_sort_elimination = false;
            options
        });
        &OPTIONS
    }

    fn udf_names(&self) -> Vec<String> {
        self.engine.functions.scalar.keys().cloned().collect()
    }

    fn higher_order_function_names(&self) -> Vec<String> {
        self.engine.functions.higher_order.keys().cloned().collect()
    }

    fn udaf_names(&self) -> Vec<String> {
        self.engine.functions.aggregate.keys().cloned().collect()
    }

    fn udwf_names(&self) -> Vec<String> {
        self.engine.functions.window.keys().cloned().collect()
    }
}

/// The default context of the optimizer, and the aggregates. Some rules look them up by name:
/// `distinct on` becomes `first_value`.
struct OptimizerSettings {
    context: OptimizerContext,
    aggregates: MemoryFunctionRegistry,
}

impl OptimizerConfig for OptimizerSettings {
    fn query_execution_start_time(&self) -> Option<DateTime<Utc>> {
        self.context.query_execution_start_time()
    }

    fn alias_generator(&self) -> &Arc<AliasGenerator> {
        self.context.alias_generator()
    }

    fn options(&self) -> Arc<ConfigOptions> {
        self.context.options()
    }

    fn function_registry(&self) -> Option<&dyn FunctionRegistry> {
        Some(&self.aggregates)
    }
}

/// Recomputes all schemas in a plan after a column's type or nullability has changed.
///
/// # Errors
///
/// If the inputs of a node are no longer compatible.
pub(crate) fn recompute_schemas(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|plan| {
        Ok(Transformed::yes(match plan {
            // DataFusion would keep the old schema.
            LogicalPlan::Union(union) => {
                LogicalPlan::Union(Union::try_new_with_loose_types(union.inputs)?)
            }
            other => other.recompute_schema()?,
        }))
    })?;
    Ok(plan.data)
}

/// The columns of a plan that a projection above it may keep. This leaves out the internal column
/// of grouping sets, which DataFusion's analyzer removes when it resolves `grouping()`.
pub(crate) fn visible_columns(plan: &LogicalPlan) -> Vec<Expr> {
    let hidden =
        reads_grouping_sets(plan).then(|| Column::from_name(Aggregate::INTERNAL_GROUPING_ID));
    plan.schema()
        .columns()
        .into_iter()
        .filter(|column| Some(column) != hidden.as_ref())
        .map(Expr::Column)
        .collect()
}

/// Whether a plan passes on all columns of an aggregate with grouping sets.
fn reads_grouping_sets(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Aggregate(aggregate) => {
            matches!(aggregate.group_expr.as_slice(), [Expr::GroupingSet(_)])
        }
        LogicalPlan::Filter(filter) => reads_grouping_sets(&filter.input),
        LogicalPlan::Window(window) => reads_grouping_sets(&window.input),
        _ => false,
    }
}

/// Optimizes a plan, so that a check finds the errors that a run would find. The plan must already
/// be analyzed.
///
/// # Errors
/// When a rule of the optimizer fails.
pub(crate) fn optimize(plan: LogicalPlan, functions: &FunctionCatalog) -> Result<LogicalPlan> {
    let mut aggregates = MemoryFunctionRegistry::new();
    for function in functions.aggregate.values() {
        aggregates.register_udaf(Arc::clone(function))?;
    }
    Optimizer::with_rules(logical_rules()).optimize(
        plan,
        &OptimizerSettings {
            context: OptimizerContext::new(),
            aggregates,
        },
        |_, _| {},
    )
}

/// Calls `visit` with each expression of a plan and the columns that the expression can read. This
/// includes subqueries.
///
/// # Errors
/// The first error that `visit` returns.
pub(crate) fn visit_expressions(
    plan: &LogicalPlan,
    mut visit: impl FnMut(&Expr, &DFSchema) -> Result<()>,
) -> Result<()> {
    plan.apply_with_subqueries(|plan| {
        let schema = merge_schema(&plan.inputs());
        plan.apply_expressions(|expr| visit(expr, &schema).map(|()| TreeNodeRecursion::Continue))?;
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(())
}

/// Replaces each expression of a plan, bottom up and including subqueries. The columns keep their
/// names. `rewrite` also gets the columns that the expression can read.
///
/// # Errors
/// The first error that `rewrite` returns.
pub(crate) fn rewrite_expressions(
    plan: LogicalPlan,
    mut rewrite: impl FnMut(Expr, &DFSchema) -> Result<Transformed<Expr>>,
) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|plan| {
        let mut schema = merge_schema(&plan.inputs());
        if let LogicalPlan::TableScan(scan) = &plan
            && !scan.filters.is_empty()
        {
            schema.merge(&DFSchema::try_from_qualified_schema(
                scan.table_name.clone(),
                &scan.source.schema(),
            )?);
        }

        let names = NamePreserver::new(&plan);
        let mut rewrite_column = |expr: Expr| -> Result<Transformed<Expr>> {
            let name = names.save(&expr);
            Ok(rewrite(expr, &schema)?.update_data(|expr| name.restore(expr)))
        };
        // Each part of a `rollup` or a `cube` is a column of its own.
        let plan = plan.map_expressions(|expr| match expr {
            Expr::GroupingSet(_) => expr.map_children(&mut rewrite_column),
            _ => rewrite_column(expr),
        })?;
        if plan.transformed {
            plan.map_data(LogicalPlan::recompute_schema)
        } else {
            Ok(plan)
        }
    })?;

    Ok(plan.data)
}
