//! Type checks for `select`s.

use super::constants::find_failing_constants;
use super::diagnose::diagnose_query;
use super::expr::truncating_divisions;
use super::expr::unknown_function;
use super::misuse::{misused_calls, misused_limits};
use super::trial::trial_run;
use crate::analysis::lineage::PlanLineage;
use crate::engine::DataFusionEngine;
use crate::execution::recursion::{plan_recursions, reject_correlated_recursion};
use crate::functions::checked::check_plan_arithmetic;
use crate::functions::registry::{FunctionCatalog, FunctionScope, UNNEST};
use crate::messages::{
    CORRELATED, KnownNames, LIMIT_NOT_LITERAL, USE_JOIN, clean, convert, needs_span, not_allowed,
};
use crate::parser::cast_names::{reject_equal_names, with_named_casts};
use crate::parser::nesting::reject_deep_query;
use crate::parser::outer_columns::with_outer_columns;
use crate::parser::repeated_names::{remove_repeated_groups, with_distinct_names};
use crate::parser::resolve::Relation;
use crate::parser::sort_keys::{with_selected_sort_keys, with_unnested_sort_keys};
use crate::parser::text::SqlText;
use crate::planner::{PlannerView, SqlContext, optimize, visit_expressions};
use crate::rewrite::coercion::coerce_plan;
use crate::rewrite::correlated::{rewrite_subqueries, with_nullable_subqueries};
use crate::rewrite::lifted::lift_subqueries;
use crate::rewrite::literals::{
    find_impossible_comparisons, find_invalid_casts, invalid_interval, settle_plan_casts,
};
use crate::rewrite::memberships::unsupported_membership;
use crate::rewrite::outer_types::with_final_outer_types;
use crate::rewrite::set_operations::number_copies;
use crate::rewrite::sort_columns::order_sort_columns;
use crate::rewrite::subquery_order::inherit_order;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, plan_err};
use datafusion::logical_expr::expr::{InSubquery, SetComparison};
use datafusion::logical_expr::{
    Expr, FetchType, InvariantLevel, LogicalPlan, Projection, SkipType, Union, cast,
};
use datafusion::optimizer::Analyzer;
use datafusion::sql::sqlparser::ast::{self, SetExpr, Spanned, TableFactor, Visit, Visitor};
use datafusion::sql::sqlparser::tokenizer::Span;
use runi_io::types::from_arrow;
use runi_model::sql::{
    ImpossibleComparison, Influence, IntegerDivision, LineageCertainty, RenamedColumn, SqlError,
    SqlErrorKind, TypedColumn, TypedQuery,
};
use std::ops::ControlFlow;
use std::sync::Arc;

pub(crate) fn type_query(
    engine: &DataFusionEngine,
    text: &SqlText<'_>,
    views: &[PlannerView],
) -> Result<TypedQuery, Vec<SqlError>> {
    type_plan(engine, text, views).map_err(|errors| locate_type_errors(engine, errors, text, views))
}

/// Types a `select` that [`type_query`] has accepted before, without optimizing or running it.
pub(crate) fn type_verified_query(
    engine: &DataFusionEngine,
    text: &SqlText<'_>,
    views: &[PlannerView],
) -> Result<TypedQuery, Vec<SqlError>> {
    let known = KnownNames {
        columns: &[],
        views: &[],
    };
    let (plan, renamed_columns) = plan_with_renames(engine, text, views)?;
    let integer_divisions = find_integer_divisions(&plan, text);
    let plan = coerce_types(engine, plan).map_err(|error| convert(&error, text, known))?;

    let impossible_comparisons = check_literals(&plan, text, &engine.options)?;
    Ok(TypedQuery {
        impossible_comparisons,
        integer_divisions,
        renamed_columns,
        ..describe(&plan, text)?
    })
}

fn type_plan(
    engine: &DataFusionEngine,
    text: &SqlText<'_>,
    views: &[PlannerView],
) -> Result<TypedQuery, Vec<SqlError>> {
    let (plan, renamed_columns) = plan_with_renames(engine, text, views)?;
    let names: Vec<String> = views.iter().map(|(name, _)| name.clone()).collect();
    let known = KnownNames {
        columns: &[],
        views: &names,
    };
    let integer_divisions = find_integer_divisions(&plan, text);
    let plan = coerce_types(engine, plan).map_err(|error| convert(&error, text, known))?;
    let impossible_comparisons = check_literals(&plan, text, &engine.options)?;
    let typed = describe(&plan, text)?;
    reject_unplannable(plan, text, known, &engine.functions)?;
    Ok(TypedQuery {
        impossible_comparisons,
        integer_divisions,
        renamed_columns,
        ..typed
    })
}

fn relations(views: &[PlannerView]) -> Vec<Relation> {
    let relation = |(name, source): &PlannerView| Relation {
        name: name.clone(),
        columns: Vec::from_iter(source.schema().fields().iter().map(|it| it.name().clone())),
    };
    views.iter().map(relation).collect()
}

/// The types must not be coerced yet.
fn find_integer_divisions(plan: &LogicalPlan, text: &SqlText<'_>) -> Vec<IntegerDivision> {
    let mut found = Vec::new();
    // The closure never returns an error.
    let _ = visit_expressions(plan, |expr, schema| {
        for division in truncating_divisions(expr, schema, text) {
            if !found.contains(&division) {
                found.push(division);
            }
        }
        Ok(())
    });
    found
}

/// Runs DataFusion's analyzer without its final check, which rejects subqueries that
/// [`rewrite_subqueries`] has yet to rewrite. The optimizer repeats this check.
pub(crate) fn coerce_types(
    engine: &DataFusionEngine,
    mut plan: LogicalPlan,
) -> Result<LogicalPlan> {
    plan.check_invariants(InvariantLevel::Always)?;
    for rule in Analyzer::new().rules {
        plan = rule.analyze(plan, &engine.options)?;
    }
    settle_plan_casts(plan)
}

/// Finds all type and subquery errors with their spans, since the planner stops at the first.
fn locate_type_errors(
    engine: &DataFusionEngine,
    errors: Vec<SqlError>,
    text: &SqlText<'_>,
    views: &[PlannerView],
) -> Vec<SqlError> {
    let Ok(query) = parse_query(engine, text, views) else {
        return errors;
    };
    // Locating errors in an oversized query would take too long.
    if !errors.iter().any(needs_span) || reject_deep_query(&query, text).is_err() {
        return errors;
    }
    let plan = |query: ast::Query| coerce_types(engine, plan_ast(engine, query, views)?);
    let found = diagnose_query(&query, text, &engine.functions, &plan);
    if found.is_empty() {
        return errors;
    }
    errors
        .into_iter()
        .filter(|error| !needs_span(error))
        .chain(found)
        .collect()
}

/// Rejects literals and other constants that are invalid for every row. Returns literals that a
/// column is compared with but can never contain.
fn check_literals(
    plan: &LogicalPlan,
    text: &SqlText<'_>,
    options: &Arc<ConfigOptions>,
) -> Result<Vec<ImpossibleComparison>, Vec<SqlError>> {
    let (mut errors, mut impossible_comparisons) = (Vec::new(), Vec::new());
    // The closure never returns an error.
    let _ = visit_expressions(plan, |expr, schema| {
        find_invalid_casts(expr, schema, text, &mut errors);
        find_failing_constants(expr, schema, text, options, &mut errors);
        find_impossible_comparisons(expr, schema, text, &mut impossible_comparisons);
        Ok(())
    });
    if errors.is_empty() {
        Ok(impossible_comparisons)
    } else {
        Err(errors)
    }
}

/// Rejects queries without type errors that would fail in every run: because of an invalid literal,
/// such as a pattern or a date, because of a correlated subquery that cannot be rewritten as a
/// join, or because DataFusion does not support a part of it.
fn reject_unplannable(
    plan: LogicalPlan,
    text: &SqlText<'_>,
    known: KnownNames<'_>,
    functions: &FunctionCatalog,
) -> Result<(), Vec<SqlError>> {
    if let Some(column) =
        selected_outer_column(&plan).map_err(|error| convert(&error, text, known))?
    {
        let message = format!(
            "`{column}` is a column of the outer query, because the tables of the subquery have \
             none with this name"
        );
        return Err(vec![not_allowed(
            message,
            text.find_word(&column),
            "select a column of the subquery's own tables",
        )]);
    }

    let analyzed = with_nullable_subqueries(plan)
        .and_then(rewrite_subqueries)
        .map_err(|error| convert(&error, text, known))?;
    let analyzed = without_iteration(analyzed).map_err(|error| convert(&error, text, known))?;
    // Constant folding rejects some casts that a run replaces. Replacing them always would slow the
    // check down.
    let plan = optimize(analyzed.clone(), functions).or_else(|error| {
        let replaced = check_plan_arithmetic(analyzed.clone());
        replaced
            .and_then(|plan| optimize(plan, functions))
            .map_err(|_| error)
    });
    let plan = plan.map_err(|error| convert(&error, text, known))?;

    let (mut has_outer_column, mut membership) = (false, None);
    let walked = plan.apply_with_subqueries(|plan| {
        if let LogicalPlan::Limit(limit) = plan
            && (matches!(limit.get_fetch_type()?, FetchType::UnsupportedExpr)
                || matches!(limit.get_skip_type()?, SkipType::UnsupportedExpr))
        {
            return plan_err!("{LIMIT_NOT_LITERAL}");
        }
        plan.apply_expressions(|expr| {
            has_outer_column |=
                expr.exists(|expr| Ok(matches!(expr, Expr::OuterReferenceColumn(..))))?;
            expr.apply(|expr| {
                membership = membership.or_else(|| unsupported_membership(expr, plan));
                Ok(TreeNodeRecursion::Continue)
            })?;
            Ok(TreeNodeRecursion::Continue)
        })
    });
    walked.map_err(|error| convert(&error, text, known))?;

    if let Some((message, help)) = membership.or(has_outer_column.then_some((CORRELATED, USE_JOIN)))
    {
        return Err(vec![not_allowed(message, None, help)]);
    }

    trial_run(&analyzed).map_err(|error| convert(&error, text, known))
}

/// Replaces each recursive query by the union of its terms, which can be tried without iterating.
fn without_iteration(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|plan| {
        let LogicalPlan::RecursiveQuery(query) = &plan else {
            return Ok(Transformed::no(plan));
        };

        let inputs = [&query.static_term, &query.recursive_term].map(Arc::clone);
        let schema = Arc::clone(&query.schema);
        plan_recursions(plan)?;

        let renamed = inputs.into_iter().map(|input| {
            let columns = input.schema().columns().into_iter().zip(schema.fields());
            let columns = columns.map(|(column, field)| {
                cast(Expr::Column(column), field.data_type().clone()).alias(field.name())
            });
            let projection = Projection::try_new(columns.collect(), input)?;
            Ok(Arc::new(LogicalPlan::Projection(projection)))
        });
        let inputs = renamed.collect::<Result<_>>()?;
        Ok(Transformed::yes(LogicalPlan::Union(Union {
            inputs,
            schema,
        })))
    })?;
    Ok(plan.data)
}

/// The column in `x in (select column from …)` if it belongs to the outer query. This is nearly
/// always a mistake.
fn selected_outer_column(plan: &LogicalPlan) -> Result<Option<String>> {
    let mut found = None;
    plan.apply_with_subqueries(|plan| {
        plan.apply_expressions(|expr| {
            expr.apply(|expr| {
                if let Expr::InSubquery(InSubquery { subquery, .. })
                | Expr::SetComparison(SetComparison { subquery, .. }) = expr
                    && let LogicalPlan::Projection(projection) = &*subquery.subquery
                    && let [Expr::OuterReferenceColumn(_, column)] = projection.expr.as_slice()
                {
                    found = Some(column.name.clone());
                }
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })?;
    Ok(found)
}

/// Plans a `select`, without type coercion.
pub(crate) fn plan_query(
    engine: &DataFusionEngine,
    text: &SqlText<'_>,
    views: &[PlannerView],
) -> Result<LogicalPlan, Vec<SqlError>> {
    plan_with_renames(engine, text, views).map(|(plan, _)| plan)
}

fn parse_query(
    engine: &DataFusionEngine,
    text: &SqlText<'_>,
    views: &[PlannerView],
) -> Result<ast::Query, Vec<SqlError>> {
    let plan = |part| {
        check_syntax(engine, &part, text).ok()?;

        let context = SqlContext::new(engine, views);
        let plan = |query| {
            let statement = ast::Statement::Query(Box::new(query));
            context.planner().sql_statement_to_plan(statement)
        };
        plan_with_fallbacks(part, plan).ok()
    };
    text.parse_query(&relations(views), &plan)
}

/// Rejects the syntax that must not reach the planner.
fn check_syntax(
    engine: &DataFusionEngine,
    query: &ast::Query,
    text: &SqlText<'_>,
) -> Result<(), Vec<SqlError>> {
    reject_deep_query(query, text)?;

    let mut rules = QueryRules {
        text,
        functions: &engine.functions,
        errors: Vec::new(),
    };
    let _ = query.visit(&mut rules);
    if rules.errors.is_empty() {
        Ok(())
    } else {
        Err(rules.errors)
    }
}

fn plan_with_renames(
    engine: &DataFusionEngine,
    text: &SqlText<'_>,
    views: &[PlannerView],
) -> Result<(LogicalPlan, Vec<RenamedColumn>), Vec<SqlError>> {
    let query = parse_query(engine, text, views)?;
    check_syntax(engine, &query, text)?;

    let names: Vec<String> = views.iter().map(|(name, _)| name.clone()).collect();
    let known = KnownNames {
        columns: &[],
        views: &names,
    };
    let (plan, renamed) = plan_ast(engine, query, views)
        .and_then(with_distinct_names)
        .map_err(|error| convert(&error, text, known))?;

    let describe = |(written_name, name): (String, String)| RenamedColumn {
        range: text
            .last_wildcard()
            .or_else(|| text.find_word(&written_name)),
        written_name,
        name,
    };
    Ok((plan, renamed.into_iter().map(describe).collect()))
}

fn plan_ast(
    engine: &DataFusionEngine,
    query: ast::Query,
    views: &[PlannerView],
) -> Result<LogicalPlan> {
    let plan = |query| {
        let statement = ast::Statement::Query(Box::new(query));
        let plan = remove_repeated_groups(
            SqlContext::new(engine, views)
                .planner()
                .sql_statement_to_plan(statement)?,
        )?;
        let plan = inherit_order(order_sort_columns(plan)?)?;
        reject_equal_names(&plan)?;
        reject_correlated_recursion(&plan)?;
        with_final_outer_types(coerce_plan(lift_subqueries(number_copies(plan)?)?)?)
    };

    plan_with_fallbacks(query, plan)
}

/// If `plan` fails, tries the equivalent queries that avoid DataFusion's limitations.
fn plan_with_fallbacks(
    query: ast::Query,
    plan: impl Fn(ast::Query) -> Result<LogicalPlan>,
) -> Result<LogicalPlan> {
    let query = with_unnested_sort_keys(&query).unwrap_or(query);
    plan(query.clone()).or_else(|error| {
        let outer = with_outer_columns(&query);
        let sorted =
            [Some(&query), outer.as_ref()].map(|query| query.and_then(with_selected_sort_keys));
        let others = [
            with_named_casts(&query),
            outer.as_ref().and_then(with_named_casts),
            outer,
        ];
        others
            .into_iter()
            .chain(sorted)
            .flatten()
            .find_map(|query| plan(query).ok())
            .ok_or(error)
    })
}

fn describe(plan: &LogicalPlan, text: &SqlText<'_>) -> Result<TypedQuery, Vec<SqlError>> {
    let mut lineage = PlanLineage::default();
    let traced = lineage.trace_plan(plan);

    let mut columns = Vec::new();
    let mut errors = Vec::new();
    for (field, column) in plan.schema().fields().iter().zip(traced) {
        let Some(ty) = from_arrow(field.data_type()) else {
            let message = format!(
                "the column `{}` has the unsupported type {}",
                field.name(),
                clean(&field.data_type().to_string())
            );
            errors.push(SqlError {
                kind: SqlErrorKind::Type,
                message,
                range: text.find_word(field.name()),
                help: None,
            });
            continue;
        };

        columns.push(TypedColumn {
            name: field.name().clone(),
            ty,
            nullable: column.nullable,
            equals: column
                .equals
                .into_iter()
                .filter(|(_, how)| how.influence != Influence::Count)
                .map(|(equal, _)| equal)
                .collect(),
            from: column.from.into_iter().collect(),
            // If it is unknown which columns determine the rows, every output column may depend on
            // unknown columns.
            certainty: column
                .opaque
                .or_else(|| lineage.opaque_rows.clone())
                .map_or(LineageCertainty::Exact, LineageCertainty::Opaque),
        });
    }

    if !errors.is_empty() {
        return Err(errors);
    }
    Ok(TypedQuery {
        columns,
        row_influences: lineage.row_influences.into_iter().collect(),
        views: lineage.views.into_iter().collect(),
        fallible: lineage.properties.fallible,
        volatile: lineage.properties.volatile,
        reads_clock: lineage.properties.reads_clock,
        impossible_comparisons: Vec::new(),
        integer_divisions: Vec::new(),
        renamed_columns: Vec::new(),
    })
}

/// Finds the constructs that are not allowed in a `select`. It runs before planning, while spans
/// are available.
struct QueryRules<'a> {
    text: &'a SqlText<'a>,
    functions: &'a FunctionCatalog,
    errors: Vec<SqlError>,
}

impl Visitor for QueryRules<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
        let body = match query.body.as_ref() {
            SetExpr::Insert(_) => "insert",
            SetExpr::Update(_) => "update",
            SetExpr::Delete(_) => "delete",
            SetExpr::Merge(_) => "merge",
            _ => {
                self.reject_ignored_in_query(query);
                self.errors.extend(misused_limits(query, self.text));
                return ControlFlow::Continue(());
            }
        };
        let message = format!("`{body}` is not allowed in a `select`");
        let range = self.text.known_range(query.span());
        self.errors.push(not_allowed(
            message,
            range,
            "filter rows with `where`, and write them with a `@sink`",
        ));
        ControlFlow::Break(())
    }

    fn pre_visit_select(&mut self, select: &ast::Select) -> ControlFlow<()> {
        if let Some(into) = &select.into {
            let range = self.text.known_range(into.span());
            self.errors.push(not_allowed(
                "`select into` is not supported",
                range,
                "add a `@sink` to write rows",
            ));
        }
        self.reject_ignored_in_select(select);
        for ast::NamedWindowDefinition(_, window) in &select.named_window {
            if let ast::NamedWindowExpr::WindowSpec(window) = window {
                self.reject_extended_window(window);
            }
        }
        self.errors
            .extend(misused_calls(select, self.text, self.functions));
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        let allowed = match factor {
            TableFactor::Table { args, .. } => args.is_none(),
            TableFactor::Derived { .. }
            | TableFactor::NestedJoin { .. }
            | TableFactor::UNNEST { .. } => true,
            _ => false,
        };
        if !allowed {
            let help = "select from sources, steps, subqueries, joins, or functions such as `unnest` and `generate_series`";
            self.errors.push(not_allowed(
                "unsupported item in `from`",
                self.text.known_range(factor.span()),
                help,
            ));
        }
        self.reject_ignored_in_table(factor);
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
        if let ast::Expr::Function(function) = expr {
            let name = function.name.to_string().to_lowercase();
            if name != UNNEST && !self.functions.contains(&name) {
                self.errors.push(unknown_function(
                    function,
                    self.text,
                    self.functions,
                    FunctionScope::Query,
                ));
            }
            // The planner would ignore it.
            if function.filter.is_some() && self.functions.scalar.contains_key(&name) {
                self.errors.push(not_allowed(
                    format!("`{name}` is not an aggregate, so it cannot have a `filter`"),
                    self.text.known_range(function.name.span()),
                    "move the `filter` to an aggregate, or use `case`",
                ));
            }
            if let Some(ast::WindowType::WindowSpec(window)) = &function.over {
                self.reject_extended_window(window);
            }
            if function.over.is_some() && has_order(&function.args) {
                let range = self.text.known_range(function.name.span());
                self.errors.push(not_allowed(
                    format!(
                        "`{name}` cannot have `order by` in its parentheses together with `over`"
                    ),
                    range,
                    "write the order into the window: `over (order by …)`",
                ));
            }
        }
        self.errors.extend(invalid_interval(expr, self.text));
        ControlFlow::Continue(())
    }
}

fn has_order(args: &ast::FunctionArguments) -> bool {
    let ast::FunctionArguments::List(list) = args else {
        return false;
    };
    list.clauses
        .iter()
        .any(|clause| matches!(clause, ast::FunctionArgumentClause::OrderBy(_)))
}

impl QueryRules<'_> {
    /// Rejects the first clause that is present.
    fn reject(&mut self, clauses: &[(bool, &str)], span: impl FnOnce() -> Span) {
        let Some((_, clause)) = clauses.iter().find(|(is_present, _)| *is_present) else {
            return;
        };
        let range = self
            .text
            .find_word(clause.split(' ').next().unwrap_or(clause))
            .or_else(|| self.text.known_range(span()));
        let help = match *clause {
            "top" | "fetch" => "write `limit n` at the end of the `select`",
            _ => "rewrite the query without it",
        };
        self.errors.push(not_allowed(
            format!("`{clause}` is not supported"),
            range,
            help,
        ));
    }

    // The parser accepts the following clauses, but the planner ignores them, so the result would
    // be wrong.

    fn reject_ignored_in_query(&mut self, query: &ast::Query) {
        let clauses = [
            (!query.locks.is_empty(), "for update"),
            (query.for_clause.is_some(), "for"),
            (query.settings.is_some(), "settings"),
            (query.format_clause.is_some(), "format"),
            (query.fetch.is_some(), "fetch"),
        ];
        self.reject(&clauses, || query.span());
    }

    /// In `over (w order by id)`, the planner would ignore `w`.
    fn reject_extended_window(&mut self, window: &ast::WindowSpec) {
        if let Some(name) = &window.window_name {
            let message = format!("a window cannot extend the window `{}`", name.value);
            let help = format!(
                "repeat the `partition by` and `order by` of `{}`",
                name.value
            );
            self.errors
                .push(not_allowed(message, self.text.known_range(name.span), help));
        }
    }

    fn reject_ignored_in_select(&mut self, select: &ast::Select) {
        let clauses = [
            (select.top.is_some(), "top"),
            (select.prewhere.is_some(), "prewhere"),
            (!select.lateral_views.is_empty(), "lateral view"),
            (!select.connect_by.is_empty(), "connect by"),
            (!select.cluster_by.is_empty(), "cluster by"),
            (!select.distribute_by.is_empty(), "distribute by"),
            (!select.sort_by.is_empty(), "sort by"),
            (select.value_table_mode.is_some(), "as struct"),
        ];
        self.reject(&clauses, || select.span());
    }

    fn reject_ignored_in_table(&mut self, factor: &TableFactor) {
        match factor {
            TableFactor::Table {
                sample,
                with_hints,
                version,
                with_ordinality,
                partitions,
                index_hints,
                json_path,
                ..
            } => {
                let clauses = [
                    (sample.is_some(), "tablesample"),
                    (!with_hints.is_empty(), "with"),
                    (version.is_some(), "version"),
                    (*with_ordinality, "with ordinality"),
                    (!partitions.is_empty(), "partition"),
                    (!index_hints.is_empty(), "index"),
                    (json_path.is_some(), "json path"),
                ];
                self.reject(&clauses, || factor.span());
            }
            TableFactor::Derived { sample, .. } => {
                self.reject(&[(sample.is_some(), "tablesample")], || factor.span())
            }
            _ => {}
        }
    }
}
