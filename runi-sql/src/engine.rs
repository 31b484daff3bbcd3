//! Implements [`SqlEngine`] with DataFusion.
//!
//! There are no catalogs: SQL can only use the supported functions and the given schemas. Results
//! are cached, because a check asks for the same SQL at every use of a reusable step.

use crate::analysis::canonical::{canonical_expr, canonical_query, canonical_rows};
use crate::analysis::outline::{outline_expr, outline_query};
use crate::analysis::properties::{calls_random_function, calls_volatile_function};
use crate::check::assertion::type_assertion;
use crate::check::expr::{RowInput, type_expr};
use crate::check::query::{plan_query, type_query, type_verified_query};
use crate::error::QueryError;
use crate::execution::evaluate::{self, CompiledExpr, EvaluationContext};
use crate::functions::registry::{FunctionCatalog, FunctionScope};
use crate::messages::cannot_plan;
use crate::parser::nesting::with_stack;
use crate::parser::text::SqlText;
use crate::planner::PlannerView;
use crate::rewrite::small_groups::{member_columns, suppress_small_groups};
use arrow::datatypes::{DataType as ArrowType, SchemaRef};
use datafusion::common::config::ConfigOptions;
use datafusion::logical_expr::LogicalPlan;
use datafusion::logical_expr::logical_plan::builder::LogicalTableSource;
use runi_io::types;
use runi_model::ir::{MinGroup, PluginFunction};
use runi_model::schema::{Column, Schema};
use runi_model::sql::{
    CanonicalSql, ColumnRef, MinGroupError, QueryOutline, SqlBindings, SqlEngine, SqlError,
    SqlErrorKind, Term, TypedExpr, TypedQuery, future_columns,
};
use runi_model::types::DataType;
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;
use std::hash::Hash;
use std::sync::{Arc, LazyLock, PoisonError, RwLock};

/// A cache is cleared when it reaches this many entries.
const CACHE_MAX: usize = 65_536;

/// A cache that all threads share.
type SharedCache<K, V> = RwLock<FxHashMap<K, V>>;

/// The id of the input schema, the SQL, and its parameters.
type ExprKey = (u64, String, SqlBindings);

/// The names and schema ids of the views, the SQL, and its parameters.
type QueryKey = (Vec<(String, u64)>, String, SqlBindings);

type QueryResult = Result<TypedQuery, Vec<SqlError>>;

/// Checks, compiles and evaluates SQL for the compiler and the runner.
#[derive(Debug, Default)]
pub struct DataFusionEngine {
    pub functions: FunctionCatalog,
    pub(crate) options: Arc<ConfigOptions>,
    inputs: SharedCache<Schema, Result<Arc<RowInput>, Vec<SqlError>>>,
    /// The types are large, so the table holds pointers to them.
    exprs: SharedCache<ExprKey, Result<Arc<TypedExpr>, Vec<SqlError>>>,
    queries: SharedCache<QueryKey, QueryResult>,
    /// The results of [`SqlEngine::verified_query`], which may lack errors.
    verified_queries: SharedCache<QueryKey, QueryResult>,
    /// In the keys of outlines, the flag tells whether the scenario has an interval.
    query_outlines: SharedCache<(QueryKey, bool), Option<QueryOutline>>,
    expr_outlines: SharedCache<(ExprKey, bool), Option<Term>>,
    /// Derived engines, keyed by the plugin functions that they add.
    extended: SharedCache<Vec<PluginFunction>, Result<Arc<DataFusionEngine>, Vec<SqlError>>>,
}

impl DataFusionEngine {
    /// The process-wide engine, initialized on first use.
    #[must_use]
    pub fn shared() -> &'static Arc<Self> {
        static SHARED: LazyLock<Arc<DataFusionEngine>> = LazyLock::new(Arc::default);
        &SHARED
    }

    /// The names of all callable functions, each with a usage example if one is documented.
    #[must_use]
    pub fn function_usages(&self) -> BTreeMap<String, Option<String>> {
        let names = self.functions.names(FunctionScope::Query).into_iter();
        names
            .map(|name| (name.to_owned(), self.functions.usage(name)))
            .collect()
    }

    /// Whether an expression or a query can give another result for the same rows, because it reads
    /// the clock or is random.
    #[must_use]
    pub fn is_volatile(&self, sql: &str) -> bool {
        calls_volatile_function(sql, &self.functions)
    }

    /// Whether an expression or a query can give another result when a run evaluates it again.
    #[must_use]
    pub fn is_random(&self, sql: &str) -> bool {
        calls_random_function(sql, &self.functions)
    }

    /// Tokenizes `sql` and calls `work` with an engine that includes the plugin functions in
    /// `bindings`.
    pub(crate) fn with_text<T>(
        &self,
        sql: &str,
        bindings: &SqlBindings,
        work: impl FnOnce(&Self, &SqlText<'_>) -> Result<T, Vec<SqlError>>,
    ) -> Result<T, Vec<SqlError>> {
        let text = SqlText::new(sql, bindings)?;
        let added: Vec<PluginFunction> = bindings
            .iter()
            .filter_map(|(_, binding)| binding.function().cloned())
            .collect();
        if added.is_empty() {
            return with_stack(|| work(self, &text));
        }
        let engine = cached(&self.extended, &added, || self.extend(&added))?;
        with_stack(|| work(&engine, &text))
    }

    fn extend(&self, added: &[PluginFunction]) -> Result<Arc<Self>, Vec<SqlError>> {
        let mut functions = self.functions.clone();
        if let Some(PluginFunction { plugin, name, .. }) =
            added.iter().find(|function| !functions.add(function))
        {
            let message = format!(
                "`{name}` of the plugin `{}` has the name of another function",
                plugin.name
            );
            let help = Some("rename it in the plugin and in its `Plugin.toml`".to_owned());
            return Err(vec![SqlError {
                kind: SqlErrorKind::Other,
                message,
                range: None,
                help,
            }]);
        }

        Ok(Arc::new(Self {
            functions,
            options: Arc::clone(&self.options),
            inputs: SharedCache::default(),
            exprs: SharedCache::default(),
            queries: SharedCache::default(),
            verified_queries: SharedCache::default(),
            query_outlines: SharedCache::default(),
            expr_outlines: SharedCache::default(),
            extended: SharedCache::default(),
        }))
    }

    /// Compiles an expression for batches of `schema`, for one run.
    ///
    /// # Errors
    /// When the SQL is invalid for this schema.
    pub fn compile(
        &self,
        sql: &str,
        schema: &SchemaRef,
        bindings: &SqlBindings,
        evaluation: impl Into<EvaluationContext>,
    ) -> Result<CompiledExpr, QueryError> {
        self.compile_as(sql, schema, bindings, &evaluation.into(), None)
    }

    /// Like [`DataFusionEngine::compile`], but casts the result to `wanted`.
    ///
    /// # Errors
    ///
    /// If the SQL is invalid for this schema.
    pub fn compile_as(
        &self,
        sql: &str,
        schema: &SchemaRef,
        bindings: &SqlBindings,
        evaluation: &EvaluationContext,
        wanted: Option<&ArrowType>,
    ) -> Result<CompiledExpr, QueryError> {
        self.with_text(sql, bindings, |engine, text| {
            Ok(evaluate::compile(
                engine,
                sql,
                text.parse_expr()?,
                schema,
                evaluation,
                wanted,
            ))
        })
        .map_err(|errors| cannot_plan(sql, &errors))?
    }

    fn input(&self, schema: &Schema) -> Result<Arc<RowInput>, Vec<SqlError>> {
        cached(&self.inputs, schema, || RowInput::new(schema).map(Arc::new))
    }

    /// The cache key of a `select`, and its views for the planner.
    fn prepare_query(
        &self,
        sql: &str,
        views: &[(String, Schema)],
        bindings: &SqlBindings,
    ) -> Result<(QueryKey, Vec<PlannerView>), Vec<SqlError>> {
        let mut ids = Vec::with_capacity(views.len());
        let mut tables = Vec::with_capacity(views.len());
        for (name, schema) in views {
            let input = self.input(schema)?;
            ids.push((name.clone(), input.id));
            tables.push(view(name, &input));
        }

        Ok(((ids, sql.to_owned(), bindings.clone()), tables))
    }

    /// The input for normal forms, in which every column is nullable.
    fn nullable_input(&self, schema: &Schema) -> Option<Arc<RowInput>> {
        let columns = schema.columns.iter().map(|column| Column {
            nullable: true,
            ..column.clone()
        });
        self.input(&Schema {
            columns: columns.collect(),
        })
        .ok()
    }

    /// Builds the unoptimized logical plan of a `select` over `views`.
    ///
    /// # Errors
    ///
    /// If the SQL is invalid for these views.
    pub fn plan(
        &self,
        sql: &str,
        views: &[(String, Schema)],
        bindings: &SqlBindings,
    ) -> Result<LogicalPlan, Vec<SqlError>> {
        let inputs = views
            .iter()
            .map(|(_, schema)| self.input(schema))
            .collect::<Result<Vec<_>, _>>()?;
        let views: Vec<PlannerView> = views
            .iter()
            .zip(&inputs)
            .map(|((name, _), input)| view(name, input))
            .collect();
        self.with_text(sql, bindings, |engine, text| {
            plan_query(engine, text, &views)
        })
    }

    /// The views for normal forms; `None` if the engine does not know the type of a column.
    fn nullable_views(&self, views: &[(String, Schema)]) -> Option<Vec<PlannerView>> {
        let input = |schema| {
            self.nullable_input(schema)
                .filter(|input| input.untyped.is_empty())
        };
        views
            .iter()
            .map(|(name, schema)| Some(view(name, &*input(schema)?)))
            .collect()
    }
}

fn view(name: &str, input: &RowInput) -> PlannerView {
    (
        name.to_owned(),
        Arc::new(LogicalTableSource::new(Arc::clone(input.schema.inner()))),
    )
}

impl SqlEngine for DataFusionEngine {
    fn version(&self) -> String {
        format!(
            "datafusion {} runi {}",
            datafusion::DATAFUSION_VERSION,
            env!("CARGO_PKG_VERSION")
        )
    }

    fn expr(
        &self,
        sql: &str,
        input: &Schema,
        bindings: &SqlBindings,
    ) -> Result<TypedExpr, Vec<SqlError>> {
        let input = self.input(input)?;
        let key = (input.id, sql.to_owned(), bindings.clone());
        cached(&self.exprs, &key, || {
            self.with_text(sql, bindings, |engine, text| {
                type_expr(engine, text, &input).map(Arc::new)
            })
        })
        .map(Arc::unwrap_or_clone)
    }

    fn query(
        &self,
        sql: &str,
        views: &[(String, Schema)],
        bindings: &SqlBindings,
    ) -> Result<TypedQuery, Vec<SqlError>> {
        let (key, views) = self.prepare_query(sql, views, bindings)?;
        cached(&self.queries, &key, || {
            self.with_text(sql, bindings, |engine, text| {
                type_query(engine, text, &views)
            })
        })
    }

    fn verified_query(
        &self,
        sql: &str,
        views: &[(String, Schema)],
        bindings: &SqlBindings,
    ) -> Result<TypedQuery, Vec<SqlError>> {
        let (key, views) = self.prepare_query(sql, views, bindings)?;
        if let Some(checked) = lookup(&self.queries, &key) {
            return checked;
        }

        cached(&self.verified_queries, &key, || {
            self.with_text(sql, bindings, |engine, text| {
                type_verified_query(engine, text, &views)
            })
        })
    }

    fn check_min_group(
        &self,
        sql: &str,
        views: &[(String, Schema)],
        bindings: &SqlBindings,
        floor: &MinGroup,
    ) -> Result<Vec<ColumnRef>, MinGroupError> {
        // Other errors of the `select` are reported elsewhere.
        let Ok(plan) = self.plan(sql, views, bindings) else {
            return Ok(Vec::new());
        };
        let member_columns = with_stack(|| member_columns(&plan, floor));
        suppress_small_groups(plan, floor, &Arc::default())
            .map(|_| member_columns)
            .map_err(|error| MinGroupError {
                reason: error
                    .strip_backtrace()
                    .trim_start_matches("Error during planning: ")
                    .to_owned(),
            })
    }

    fn outline(
        &self,
        sql: &str,
        views: &[(String, Schema)],
        bindings: &SqlBindings,
        has_interval: bool,
    ) -> Option<QueryOutline> {
        let (key, _) = self.prepare_query(sql, views, bindings).ok()?;
        cached(&self.query_outlines, &(key, has_interval), || {
            outline_query(self, sql, views, bindings, has_interval)
        })
    }

    fn outline_expr(
        &self,
        sql: &str,
        input: &Schema,
        bindings: &SqlBindings,
        has_interval: bool,
    ) -> Option<Term> {
        let key = (self.input(input).ok()?.id, sql.to_owned(), bindings.clone());
        cached(&self.expr_outlines, &(key, has_interval), || {
            outline_expr(self, sql, input, bindings, has_interval)
        })
    }

    fn assertion(
        &self,
        sql: &str,
        sources: &[String],
        steps: &[String],
    ) -> Result<(), Vec<SqlError>> {
        with_stack(|| type_assertion(self, sql, sources, steps))
    }

    fn canonical_expr_as(
        &self,
        sql: &str,
        input: &Schema,
        called: &BTreeMap<String, String>,
        bindings: &SqlBindings,
    ) -> Option<CanonicalSql> {
        let input = self.nullable_input(input)?;
        self.with_text(sql, bindings, |engine, text| {
            Ok(if input.reads_untyped(text) {
                None
            } else {
                canonical_expr(engine, text, &input.schema, called)
            })
        })
        .ok()?
    }

    fn reprint(&self, sql: &str) -> Option<String> {
        with_stack(|| SqlText::reprint(sql))
    }

    fn canonical_query(
        &self,
        sql: &str,
        views: &[(String, Schema)],
        bindings: &SqlBindings,
    ) -> Option<CanonicalSql> {
        let open = views.iter().map(|(name, schema)| {
            // Because of this additional column, the normal form of `*` differs from that of a list
            // of all current columns.
            let mut open = schema.clone();
            open.columns.push(Column {
                name: future_columns(name),
                ty: DataType::String,
                nullable: true,
            });
            (name.clone(), open)
        });
        let sources = self.nullable_views(&open.collect::<Vec<_>>())?;
        self.with_text(sql, bindings, |engine, text| {
            Ok(canonical_query(engine, text, &sources))
        })
        .ok()?
    }

    fn canonical_rows(
        &self,
        sql: &str,
        views: &[(String, Schema)],
        bindings: &SqlBindings,
    ) -> Option<String> {
        let sources = self.nullable_views(views)?;
        self.with_text(sql, bindings, |engine, text| {
            Ok(canonical_rows(engine, text, &sources))
        })
        .ok()?
    }

    fn widens(&self, from: &DataType, to: &DataType) -> bool {
        types::widens(from, to)
    }
}

fn lookup<K: Eq + Hash, V: Clone>(cache: &SharedCache<K, V>, key: &K) -> Option<V> {
    let cache = cache.read().unwrap_or_else(PoisonError::into_inner);
    cache.get(key).cloned()
}

fn cached<K: Eq + Hash + Clone, V: Clone>(
    cache: &SharedCache<K, V>,
    key: &K,
    compute: impl FnOnce() -> V,
) -> V {
    if let Some(value) = lookup(cache, key) {
        return value;
    }
    let value = compute();
    let mut cache = cache.write().unwrap_or_else(PoisonError::into_inner);
    if cache.len() >= CACHE_MAX {
        cache.clear();
    }
    // Another thread may have inserted the same key in the meantime. Keep its value.
    cache.entry(key.clone()).or_insert(value).clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn orders() -> Vec<(String, Schema)> {
        let column = |name: &str, ty| Column {
            name: name.to_owned(),
            ty,
            nullable: true,
        };
        let columns = vec![
            column("id", DataType::Int64),
            column("status", DataType::String),
        ];
        vec![("orders".to_owned(), Schema { columns })]
    }

    #[test]
    fn a_verified_query_has_the_same_types_as_a_checked_one() {
        let engine = DataFusionEngine::default();
        let sql = "select status, count(*) as n from orders \
             where id > (select avg(id) from orders) group by status";

        let verified = engine.verified_query(sql, &orders(), &Vec::new()).unwrap();
        assert_eq!(verified, engine.query(sql, &orders(), &Vec::new()).unwrap());
    }

    #[test]
    fn skipping_the_verification_does_not_hide_errors_from_a_later_check() {
        let engine = DataFusionEngine::default();
        let sql = "select (select max(o.id) from orders p) as id from orders o";

        assert!(engine.verified_query(sql, &orders(), &Vec::new()).is_ok());
        assert!(engine.query(sql, &orders(), &Vec::new()).is_err());
    }
}
