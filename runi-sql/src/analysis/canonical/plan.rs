//! The normal form of a `select`.
//!
//! The form starts at the table scans. Each column is replaced by its definition, so the form does
//! not contain aliases or the names of CTEs and subqueries. An operation that changes the rows (a
//! filter, a join, an aggregate, a limit, a window) adds a level to the form. Columns from a lower
//! level are marked, because `coalesce(x, 0)` below an outer join differs from the same expression
//! above it.

use super::value::literal;
use super::{FormWriter, call, quoted, sorted};
use crate::check::query::plan_query;
use crate::engine::DataFusionEngine;
use crate::parser::text::SqlText;
use crate::planner::{PlannerView, visit_expressions};
use datafusion::common::{DFSchema, JoinType, ScalarValue};
use datafusion::logical_expr::{
    Aggregate, BinaryExpr, Distinct, Expr, Join, Limit, LogicalPlan, Operator, Projection, Union,
};
use datafusion::optimizer::Analyzer;
use runi_model::sql::{CanonicalSql, view_form};

/// The form of a part of a plan.
#[derive(Debug, Clone)]
pub(crate) struct PlanForm {
    /// The form of the rows.
    rows: String,
    /// The form of each output column.
    columns: Vec<String>,
}

/// The normal form of a `select`; `None` if it has none.
pub(crate) fn canonical_query(
    engine: &DataFusionEngine,
    text: &SqlText<'_>,
    views: &[PlannerView],
) -> Option<CanonicalSql> {
    let plan = analyzed_plan(engine, text, views)?;
    let write = |unordered| -> Option<String> {
        let form = PlanForm::new(engine, &plan, unordered)?;
        call(
            "query",
            &[form.named_columns(&plan)?, vec![form.rows]].concat(),
        )
    };
    Some(CanonicalSql {
        form: write(false)?,
        unordered: write(true)?,
        conjuncts: Vec::new(),
    })
}

/// The normal form of the rows of a `select`, whatever the order of its output columns; `None` if
/// it has none.
pub(crate) fn canonical_rows(
    engine: &DataFusionEngine,
    text: &SqlText<'_>,
    views: &[PlannerView],
) -> Option<String> {
    let plan = analyzed_plan(engine, text, views)?;
    let form = PlanForm::new(engine, &plan, false)?;
    call(
        "rows",
        &[sorted(form.named_columns(&plan)?), vec![form.rows]].concat(),
    )
}

/// The plan of a `select` with resolved names and types; `None` if it has errors or is not
/// deterministic.
fn analyzed_plan(
    engine: &DataFusionEngine,
    text: &SqlText<'_>,
    views: &[PlannerView],
) -> Option<LogicalPlan> {
    let plan = plan_query(engine, text, views).ok()?;
    Analyzer::new()
        .execute_and_check(plan, &engine.options, |_, _| {})
        .ok()
        .filter(|plan| !is_volatile(plan))
}

fn is_volatile(plan: &LogicalPlan) -> bool {
    let mut volatile = false;
    // The closure never returns an error.
    let _ = visit_expressions(plan, |expr, _| {
        volatile |= expr.is_volatile();
        Ok(())
    });
    volatile
}

impl PlanForm {
    /// The form of a plan; `None` if one of its parts has no form.
    pub(crate) fn new(
        engine: &DataFusionEngine,
        plan: &LogicalPlan,
        unordered: bool,
    ) -> Option<Self> {
        let form_of = |plan: &LogicalPlan| Self::new(engine, plan, unordered);
        match plan {
            LogicalPlan::TableScan(scan) if scan.filters.is_empty() && scan.fetch.is_none() => {
                let columns = plan
                    .schema()
                    .fields()
                    .iter()
                    .map(|field| quoted(field.name()))
                    .collect();
                Some(Self {
                    rows: view_form(scan.table_name.table()),
                    columns,
                })
            }
            LogicalPlan::SubqueryAlias(alias) => form_of(&alias.input),
            LogicalPlan::Subquery(subquery) if subquery.outer_ref_columns.is_empty() => {
                form_of(&subquery.subquery)
            }
            LogicalPlan::Projection(projection) => Self::projection(engine, projection, unordered),
            LogicalPlan::Filter(filter) => {
                let input = form_of(&filter.input)?;
                let condition =
                    input.writer(engine, filter.input.schema(), unordered, |writer| {
                        writer.write(&filter.predicate)
                    })?;
                Some(Self {
                    rows: call("filter", &[condition, input.rows])?,
                    columns: input.columns,
                })
            }
            LogicalPlan::Sort(sort) => {
                let input = form_of(&sort.input)?;
                let by = input.writer(engine, sort.input.schema(), unordered, |writer| {
                    writer.sorts(&sort.expr)
                })?;
                Some(Self {
                    rows: call(
                        "sort",
                        &[call("by", &by)?, format!("{:?}", sort.fetch), input.rows],
                    )?,
                    columns: input.columns,
                })
            }
            LogicalPlan::Limit(limit) => Self::limit(engine, limit, unordered),
            LogicalPlan::Distinct(Distinct::All(input)) => {
                let input = form_of(input)?;
                let columns = sorted(input.columns.clone());
                Some(Self {
                    rows: call("distinct", &[call("of", &columns)?, input.rows])?,
                    columns: input.columns,
                })
            }
            LogicalPlan::Aggregate(aggregate) => Self::aggregate(engine, aggregate, unordered),
            LogicalPlan::Window(window) => {
                let input = form_of(&window.input)?;
                let windows = input.writer(engine, window.input.schema(), unordered, |writer| {
                    writer.all(&window.window_expr)
                })?;
                // The value of a window function depends on all rows.
                let windows = windows
                    .iter()
                    .map(|form| input.with_rows("windowed", form))
                    .collect::<Option<Vec<_>>>()?;
                Some(Self {
                    rows: call("windowed", &[input.rows])?,
                    columns: [input.columns, windows].concat(),
                })
            }
            LogicalPlan::Union(union) => Self::union(engine, union, unordered),
            LogicalPlan::Join(join) => Self::join(engine, join, unordered),
            LogicalPlan::EmptyRelation(empty) if empty.schema.fields().is_empty() => Some(Self {
                rows: format!("(nothing {})", empty.produce_one_row),
                columns: Vec::new(),
            }),
            _ => None,
        }
    }

    fn projection(
        engine: &DataFusionEngine,
        projection: &Projection,
        unordered: bool,
    ) -> Option<Self> {
        let input = Self::new(engine, &projection.input, unordered)?;
        let columns = input.writer(engine, projection.input.schema(), unordered, |writer| {
            let write = |expr: &Expr| {
                let form = writer.write(expr)?;
                // Whether it fails depends on the rows at this level.
                if writer.can_fail(expr) {
                    input.with_rows("computed", &form)
                } else {
                    Some(form)
                }
            };
            projection.expr.iter().map(write).collect()
        })?;
        Some(Self {
            rows: input.rows,
            columns,
        })
    }

    fn limit(engine: &DataFusionEngine, limit: &Limit, unordered: bool) -> Option<Self> {
        let input = Self::new(engine, &limit.input, unordered)?;
        let empty = DFSchema::empty();
        let writer = FormWriter {
            engine,
            schema: &empty,
            columns: &[],
            unordered,
        };
        // `offset 0` has no effect.
        let skip = writer
            .all(limit.skip.as_deref())?
            .into_iter()
            .filter(|skip| Some(skip) != literal(&ScalarValue::from(0_i64)).as_ref());
        let skip = call("skip", &skip.collect::<Vec<_>>())?;
        let fetch = call("fetch", &writer.all(limit.fetch.as_deref())?)?;
        Some(Self {
            rows: call("limit", &[skip, fetch, input.rows])?,
            columns: input.columns,
        })
    }

    fn aggregate(
        engine: &DataFusionEngine,
        aggregate: &Aggregate,
        unordered: bool,
    ) -> Option<Self> {
        let input = Self::new(engine, &aggregate.input, unordered)?;
        let (groups, values) =
            input.writer(engine, aggregate.input.schema(), unordered, |writer| {
                Some((
                    writer.all(&aggregate.group_expr)?,
                    writer.all(&aggregate.aggr_expr)?,
                ))
            })?;
        let columns = groups
            .iter()
            .chain(&values)
            .map(|column| call("grouped", std::slice::from_ref(column)));
        let columns = columns.collect::<Option<_>>()?;
        Some(Self {
            rows: call("group", &[call("by", &sorted(groups))?, input.rows])?,
            columns,
        })
    }

    fn union(engine: &DataFusionEngine, union: &Union, unordered: bool) -> Option<Self> {
        let inputs: Vec<Self> = union
            .inputs
            .iter()
            .map(|input| Self::new(engine, input, unordered))
            .collect::<Option<_>>()?;

        // Which columns are unioned with each other matters, but their order does not.
        let below = |at: usize| {
            call(
                "below",
                &inputs
                    .iter()
                    .map(|input| input.columns.get(at).cloned())
                    .collect::<Option<Vec<_>>>()?,
            )
        };
        let unsorted: Vec<String> = (0..union.schema.fields().len())
            .map(below)
            .collect::<Option<_>>()?;

        let all = sorted(unsorted.clone());
        let column =
            |form: &String| Some(format!("(union-column {})", all.binary_search(form).ok()?));
        let columns = unsorted.iter().map(column).collect::<Option<_>>()?;

        let rows = inputs.into_iter().map(|input| input.rows).collect();
        Some(Self {
            rows: call("union", &[all, rows].concat())?,
            columns,
        })
    }

    /// The form of each output column of the plan, with its name.
    fn named_columns(&self, plan: &LogicalPlan) -> Option<Vec<String>> {
        let fields = plan.schema().fields().iter().zip(&self.columns);
        fields
            .map(|(field, column)| call("as", &[quoted(field.name()), column.clone()]))
            .collect()
    }

    /// The form of the rows and columns together.
    pub(crate) fn whole(&self) -> Option<String> {
        call(
            "rows",
            &[self.columns.as_slice(), std::slice::from_ref(&self.rows)].concat(),
        )
    }

    /// The form of a column that depends on the rows at this level.
    fn with_rows(&self, name: &str, form: &str) -> Option<String> {
        call(
            name,
            &[
                form.to_owned(),
                blake3::hash(self.rows.as_bytes()).to_hex().to_string(),
            ],
        )
    }

    fn writer<T>(
        &self,
        engine: &DataFusionEngine,
        schema: &DFSchema,
        unordered: bool,
        with: impl FnOnce(&FormWriter<'_>) -> Option<T>,
    ) -> Option<T> {
        // Columns are found by position, which requires the same number of columns.
        if schema.fields().len() != self.columns.len() {
            return None;
        }
        with(&FormWriter {
            engine,
            schema,
            columns: &self.columns,
            unordered,
        })
    }

    fn join(engine: &DataFusionEngine, join: &Join, unordered: bool) -> Option<Self> {
        let left = Self::new(engine, &join.left, unordered)?;
        let right = Self::new(engine, &join.right, unordered)?;

        let mark = |side: &str, columns: &[String]| -> Option<Vec<String>> {
            columns
                .iter()
                .map(|column| call(side, std::slice::from_ref(column)))
                .collect()
        };
        let both = Self {
            rows: String::new(),
            columns: [mark("left", &left.columns)?, mark("right", &right.columns)?].concat(),
        };

        let schema = join.left.schema().join(join.right.schema()).ok()?;
        let equal = join.on.iter().map(|(l, r)| {
            Expr::BinaryExpr(BinaryExpr::new(
                Box::new(l.clone()),
                Operator::Eq,
                Box::new(r.clone()),
            ))
        });
        let condition = equal.chain(join.filter.clone()).reduce(Expr::and);
        let condition = match condition {
            Some(condition) => both.writer(engine, &schema, unordered, |writer| {
                writer.write(&condition)
            })?,
            None => "true".to_owned(),
        };

        let kind = format!(
            "{:?} {:?} {}",
            join.join_type, join.null_equality, join.null_aware
        );
        let rows = call("join", &[quoted(&kind), condition, left.rows, right.rows])?;

        // `except` and `intersect` return only the columns of the left side.
        let columns = match join.join_type {
            JoinType::LeftSemi | JoinType::LeftAnti => {
                both.columns.into_iter().take(left.columns.len()).collect()
            }
            _ => both.columns,
        };
        (join.schema.fields().len() == columns.len()).then_some(Self { rows, columns })
    }
}
