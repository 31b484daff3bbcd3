//! Runs `select`s: each run has one session, with its clock and its limits.

use super::distributed;
use super::evaluate::{EvaluationContext, RunClock, evaluation_message, plugin_error};
use super::guarded_plan::GuardingPlanner;
use super::joins::physical_rules;
use super::located::failure_site;
use super::pool::{PartitionBudget, RunPool};
use super::recursion::plan_recursions;
use super::spills::SealedSpills;
use super::views::{ViewScan, bind_views, view_scans};
use crate::check::query::plan_query;
use crate::engine::DataFusionEngine;
use crate::error::QueryError;
use crate::functions::checked::check_plan_arithmetic;
use crate::functions::durations::cast_to;
use crate::functions::floats::canonicalize_plan_nans;
use crate::functions::size_limits::SizeLimits;
use crate::functions::time_limits::saturate_plan_times;
use crate::messages::{cannot_plan, clean};
use crate::parser::nesting::with_stack;
use crate::planner::PlannerView;
use crate::plugin::PluginCalls;
use crate::rewrite::correlated::{rewrite_subqueries, with_nullable_subqueries};
use crate::rewrite::guarded_joins::logical_rules;
use crate::rewrite::literals::settle_plan_casts;
use crate::rewrite::plan_rule::PlanRule;
use crate::rewrite::shifted_sums::share_shifted_sums;
use crate::rewrite::truth_tests::rewrite_truth_tests;
use crate::rewrite::window_filters::inline_window_filters;
use datafusion::catalog::TableProvider;
use datafusion::common::{Column, DataFusionError, internal_err};
use datafusion::dataframe::DataFrame;
use datafusion::datasource::provider_as_source;
use datafusion::execution::disk_manager::DiskManagerBuilder;
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::execution::session_state::SessionState;
use datafusion::execution::{SessionStateBuilder, TaskContext};
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::prelude::SessionConfig;
use futures::executor::block_on;
use runi_io::types::canonical_layout;
use runi_model::sql::SqlBindings;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;

/// The limits of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionOptions {
    /// The number of partitions that run in parallel; 0 means one per core. A low memory limit
    /// reduces it; see [`QuerySession::partitions`].
    pub target_partitions: usize,
    /// The target number of rows per batch.
    pub batch_size: usize,
    /// The memory limit in bytes; `None` means no limit. Joins, sorts and aggregates spill to disk
    /// when they reach it, and the maximum size of values depends on it.
    pub memory_limit: Option<usize>,
    /// The directory for spilled data; `None` means the temporary directory of the system.
    pub spill_directory: Option<PathBuf>,
    /// Whether the statistics of the tables decide the order of joins. The result has the same rows
    /// either way.
    pub reorder_joins: bool,
    /// Whether each partition will run as a separate task, with `memory_limit` to itself. Such a
    /// session only plans; every process that uses the same options arrives at the same plan.
    pub is_distributed: bool,
}

impl Default for SessionOptions {
    fn default() -> Self {
        Self {
            target_partitions: 0,
            batch_size: 8192,
            memory_limit: None,
            spill_directory: None,
            reorder_joins: true,
            is_distributed: false,
        }
    }
}

/// Plans the `select`s of one run. `now()` returns the same time in all of them.
#[derive(Debug, Clone)]
pub struct QuerySession {
    state: SessionState,
}

impl QuerySession {
    /// Creates a session in which `now()` returns `clock`.
    ///
    /// # Errors
    /// When the spill directory cannot be used.
    pub fn new(clock: RunClock, options: &SessionOptions) -> Result<Self, QueryError> {
        Self::for_run(
            &EvaluationContext::with_sizes(
                clock,
                options
                    .memory_limit
                    .map_or_else(SizeLimits::default, SizeLimits::for_memory),
            ),
            options,
        )
    }

    /// Creates a session with the clock, size limits and plugins of a run's `evaluation` context.
    ///
    /// # Errors
    ///
    /// If the DataFusion runtime cannot be created.
    pub fn for_run(
        evaluation: &EvaluationContext,
        options: &SessionOptions,
    ) -> Result<Self, QueryError> {
        let mut config = SessionConfig::new()
            .with_batch_size(options.batch_size.max(1))
            .with_create_default_catalog_and_schema(false);
        if options.target_partitions > 0 {
            config = config.with_target_partitions(options.target_partitions);
        }

        // The guards of columns that can fail change whether these can be null.
        config
            .options_mut()
            .execution
            .skip_physical_aggregate_schema_check = true;

        // This filter ignores the aggregates of expressions and those without a value so far, so
        // `min(a), max(a + 1)` would prune the rows with the maximum.
        config
            .options_mut()
            .optimizer
            .enable_aggregate_dynamic_filter_pushdown = false;

        // If one side of a join is small, DataFusion reads it first and streams the other side. To
        // partition both sides instead, it would copy every row of the large side once more, and
        // rows would accumulate before the slower partitions.
        let small = options.memory_limit.unwrap_or(1 << 30) / 8;
        config
            .options_mut()
            .optimizer
            .hash_join_single_partition_threshold = small;
        config
            .options_mut()
            .optimizer
            .hash_join_single_partition_threshold_rows = small / 64;

        // A repartition deadlocks if two of its spill files are open (apache/datafusion#24883). With
        // this size, each is closed after its first batch.
        config = config.set_usize("datafusion.execution.max_spill_file_size_bytes", 1);

        let spills = SealedSpills::new(
            options
                .spill_directory
                .clone()
                .unwrap_or_else(std::env::temp_dir),
        );
        let mut disk = DiskManagerBuilder::default().with_temp_file_factory(Arc::new(spills));
        if options.is_distributed {
            distributed::configure(config.options_mut());
        } else if let Some(limit) = options.memory_limit {
            let budget = PartitionBudget::new(limit, config.target_partitions());
            config = config
                .with_target_partitions(budget.partitions)
                .with_sort_spill_reservation_bytes(budget.sort_reservation);
            disk = disk.with_max_spill_merge_fan_in(budget.merge_fan_in);
        }
        let mut runtime = RuntimeEnvBuilder::new().with_disk_manager_builder(disk);

        config
            .options_mut()
            .extensions
            .insert(SizeLimits::in_config(&evaluation.options));
        if let Some(plugins) = PluginCalls::in_config(&evaluation.options) {
            config.options_mut().extensions.insert(plugins.clone());
        }

        if let Some(limit) = options.memory_limit {
            runtime = runtime.with_memory_pool(Arc::new(RunPool::new(limit)));
        }
        let runtime = runtime
            .build_arc()
            .map_err(QueryError::context("cannot prepare the query engine"))?;

        // This is the only way for functions to read the session options.
        let mut props = ExecutionProps::new().with_query_execution_start_time(evaluation.clock.0);
        props.config_options = Some(Arc::clone(config.options()));
        let tasks = options.is_distributed.then(|| config.target_partitions());
        let state = with_plan_rules(SessionStateBuilder::new())
            .with_config(config)
            .with_runtime_env(runtime)
            // Some optimizer rules look up aggregates by name: `distinct on` becomes `first_value`.
            .with_aggregate_functions(
                DataFusionEngine::shared()
                    .functions
                    .aggregate
                    .values()
                    .cloned()
                    .collect(),
            )
            .with_optimizer_rules(logical_rules())
            .with_physical_optimizer_rules(physical_rules(options.memory_limit, tasks))
            .with_query_planner(Arc::new(GuardingPlanner {
                reorder_joins: options.reorder_joins,
                is_distributed: options.is_distributed,
            }))
            .with_execution_props(props)
            .build();
        Ok(Self { state })
    }

    /// The number of partitions that the memory limit allows. Scans must not have more, because
    /// the operators above them would keep that number.
    #[must_use]
    pub fn partitions(&self) -> usize {
        self.state.config().target_partitions()
    }

    /// The task context for executing the plans of this session.
    pub fn context(&self) -> Arc<TaskContext> {
        self.state.task_ctx()
    }

    /// Optimizes a logical plan and creates its physical plan.
    ///
    /// # Errors
    ///
    /// If DataFusion fails or panics while planning.
    pub fn create_operators(
        &self,
        plan: &LogicalPlan,
    ) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
        planning(|| block_on(self.state.create_physical_plan(plan)))
    }

    /// Optimizes a logical plan over [`UnboundView`](crate::UnboundView)s, and returns what it reads
    /// of them.
    ///
    /// # Errors
    ///
    /// If DataFusion fails or panics while planning.
    pub fn optimize(
        &self,
        plan: &LogicalPlan,
    ) -> Result<(LogicalPlan, Vec<ViewScan>), DataFusionError> {
        planning(|| {
            let plan = self.state.optimize(plan)?;
            let scans = view_scans(&plan, &self.state)?;
            Ok((plan, scans))
        })
    }

    /// Creates the physical plan for a result of [`Self::optimize`], with a table for each view.
    ///
    /// # Errors
    ///
    /// If DataFusion fails or panics while planning.
    pub fn bind(
        &self,
        plan: LogicalPlan,
        tables: &[(String, Arc<dyn TableProvider>)],
    ) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
        planning(|| {
            let plan = bind_views(plan, tables)?;
            let planner = self.state.query_planner();
            block_on(planner.create_physical_plan(&plan, &self.state))
        })
    }

    /// Plans a `select` that reads the given tables. The query runs when the returned frame is
    /// executed with `execute_stream` or `execute_stream_partitioned`.
    ///
    /// # Errors
    /// When the SQL is invalid for these tables.
    pub fn plan(
        &self,
        sql: &str,
        bindings: &SqlBindings,
        views: &[(String, Arc<dyn TableProvider>)],
    ) -> Result<DataFrame, QueryError> {
        let views: Vec<PlannerView> = views
            .iter()
            .map(|(name, table)| (name.clone(), provider_as_source(Arc::clone(table))))
            .collect();
        let plan = DataFusionEngine::shared().with_text(sql, bindings, |engine, text| {
            plan_query(engine, text, &views)
        });
        let plan = plan.map_err(|errors| cannot_plan(sql, &errors))?;
        with_stack(|| {
            let plan = with_nullable_subqueries(plan)
                .and_then(with_canonical_layout)
                .map_err(QueryError::context(format!("cannot plan `{sql}`")))?;
            Ok(DataFrame::new(self.state.clone(), plan))
        })
    }

    /// Converts an execution error of the step `stage`. The message contains no values, because
    /// they may be sensitive.
    #[must_use]
    pub fn failure(stage: &str, error: &DataFusionError) -> QueryError {
        if let Some(error) = plugin_error(error) {
            return error.clone().into();
        }
        if let Some(cause) = runi_io::system_cause(error) {
            return QueryError::System {
                context: format!("step `{stage}` failed"),
                message: cause.to_string(),
            };
        }

        let stage = stage.to_owned();
        match error.find_root() {
            // This message contains operators and sizes, but no values.
            DataFusionError::ResourcesExhausted(message) => QueryError::OutOfMemory {
                stage,
                details: clean(message),
            },
            _ => QueryError::Query {
                stage,
                message: evaluation_message(error),
                site: failure_site(error).map(Box::new),
            },
        }
    }
}

/// Adds the rewrites that run after DataFusion's type coercion, in this order.
fn with_plan_rules(builder: SessionStateBuilder) -> SessionStateBuilder {
    let rule = |name, rewrite: fn(LogicalPlan) -> Result<LogicalPlan, DataFusionError>| {
        Arc::new(PlanRule { name, rewrite })
    };

    builder
        .with_analyzer_rule(rule("settle_casts", settle_plan_casts))
        .with_analyzer_rule(rule("subqueries", rewrite_subqueries))
        .with_analyzer_rule(rule("truth_tests", rewrite_truth_tests))
        .with_analyzer_rule(rule("saturate_times", saturate_plan_times))
        .with_analyzer_rule(rule("shifted_sums", share_shifted_sums))
        .with_analyzer_rule(rule("check_arithmetic", check_plan_arithmetic))
        .with_analyzer_rule(rule("canonicalize_nans", canonicalize_plan_nans))
        .with_analyzer_rule(rule("window_filters", inline_window_filters))
        .with_analyzer_rule(rule("recursions", plan_recursions))
}

fn planning<T>(plan: impl FnOnce() -> Result<T, DataFusionError>) -> Result<T, DataFusionError> {
    with_stack(|| catch_unwind(AssertUnwindSafe(plan)))
        .unwrap_or_else(|_| internal_err!("the planner panicked"))
}

/// Casts columns to the engine's canonical Arrow layout, which some functions do not return.
fn with_canonical_layout(plan: LogicalPlan) -> Result<LogicalPlan, DataFusionError> {
    if plan
        .schema()
        .fields()
        .iter()
        .all(|field| canonical_layout(field.data_type()) == *field.data_type())
    {
        return Ok(plan);
    }
    let columns = plan.schema().iter().map(|(qualifier, field)| {
        let column = Expr::Column(Column::new(qualifier.cloned(), field.name()));
        Ok(
            cast_to(column, &canonical_layout(field.data_type()), plan.schema())?
                .alias(field.name()),
        )
    });
    let columns = columns.collect::<Result<Vec<_>, DataFusionError>>()?;
    LogicalPlanBuilder::from(plan).project(columns)?.build()
}
