//! Converts DataFusion's plans after type coercion.

use super::{
    AggregateCall, JoinKind, OverClause, Relation, RelationKind, Scalar, ScalarKind, SortKey,
    Unsupported,
};
use crate::check::assertion::with_count_columns;
use crate::check::expr::plan_expr;
use crate::check::query::coerce_types;
use crate::engine::DataFusionEngine;
use crate::messages::clean;
use crate::parser::lambdas::with_written_parameters;
use crate::parser::nesting::with_stack;
use crate::rewrite::guarded::can_fail;
use crate::rewrite::small_groups::suppress_small_groups;
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::{DFSchema, NullEquality, ScalarValue};
use datafusion::logical_expr::expr::{AggregateFunction, Case, WindowFunction};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    Distinct, Expr, ExprSchemable, FetchType, Join, JoinType, LogicalPlan, Operator, SkipType,
    SortExpr, WindowFrameBound, binary_expr,
};
use datafusion::sql::sqlparser::ast;
use runi_io::display::value_to_string;
use runi_io::types::{canonical_layout, from_arrow, to_typed_schema};
use runi_model::ir::QueryNode;
use runi_model::schema::{Column, Schema};
use runi_model::sql::{SqlBindings, SqlError};
use runi_model::types::DataType;
use std::fmt::Display;
use std::sync::Arc;

type ResolveResult<T> = Result<T, Unsupported>;

/// Resolves an expression over one row of `input`.
///
/// # Errors
/// When the SQL is invalid, or has a construct that the tree cannot represent.
pub fn resolve_expr(sql: &str, input: &Schema, bindings: &SqlBindings) -> ResolveResult<Scalar> {
    DataFusionEngine::shared()
        .with_text(sql, bindings, |engine, text| {
            Ok(resolve_ast(engine, text.parse_expr()?, input))
        })
        .map_err(invalid)?
}

/// Resolves an assertion. Its columns are the returned row counts, such as `("valid", "trades")`.
///
/// # Errors
/// As [`resolve_expr`].
pub fn resolve_assertion(sql: &str) -> ResolveResult<(Scalar, Vec<(String, String)>)> {
    with_stack(|| {
        let (ast, counts) = with_count_columns(sql).map_err(invalid)?;
        let column = |index: usize| Column {
            name: index.to_string(),
            ty: DataType::Int64,
            nullable: false,
        };
        Ok((
            resolve_ast(
                DataFusionEngine::shared(),
                ast,
                &Schema {
                    columns: (0..counts.len()).map(column).collect(),
                },
            )?,
            counts,
        ))
    })
}

/// Resolves a `select`, including the filter of its `@min_group`.
///
/// # Errors
/// As [`resolve_expr`].
pub fn resolve_query(query: &QueryNode, views: &[(String, Schema)]) -> ResolveResult<Relation> {
    let engine = DataFusionEngine::shared();
    let mut plan = engine
        .plan(&query.sql, views, &query.bindings)
        .map_err(invalid)?;
    with_stack(|| {
        if let Some(floor) = &query.min_group {
            plan = suppress_small_groups(plan, floor, &Arc::default()).map_err(failed)?;
        }
        let scope = ResolveScope {
            schema: &DFSchema::empty(),
            outer: None,
            min_group: query.min_group.as_ref().map(|floor| floor.size),
        };
        scope.relation(&coerce_types(engine, plan).map_err(failed)?)
    })
}

fn resolve_ast(engine: &DataFusionEngine, ast: ast::Expr, input: &Schema) -> ResolveResult<Scalar> {
    let schema = DFSchema::try_from(to_typed_schema(input)).map_err(failed)?;
    let expr = plan_expr(engine, ast, &schema).map_err(failed)?;
    ResolveScope {
        schema: &schema,
        outer: None,
        min_group: None,
    }
    .scalar(&expr)
}

fn invalid(errors: Vec<SqlError>) -> Unsupported {
    failed(
        errors
            .into_iter()
            .next()
            .map(|error| error.message)
            .unwrap_or_default(),
    )
}

fn failed(error: impl Display) -> Unsupported {
    Unsupported::new(format!("this SQL ({})", clean(&error.to_string())))
}

fn plain_type(ty: &ArrowType) -> DataType {
    from_arrow(&canonical_layout(ty)).unwrap_or(DataType::Unknown)
}

/// The columns that an expression can read.
#[derive(Clone, Copy)]
struct ResolveScope<'a> {
    schema: &'a DFSchema,
    outer: Option<&'a ResolveScope<'a>>,
    min_group: Option<u64>,
}

impl ResolveScope<'_> {
    fn relation(&self, plan: &LogicalPlan) -> ResolveResult<Relation> {
        let schema = match plan.inputs().as_slice() {
            [input] => input.schema().as_ref().clone(),
            [left, right] if matches!(plan, LogicalPlan::Join(_)) => {
                left.schema().join(right.schema()).map_err(failed)?
            }
            inputs => merge_schema(inputs),
        };
        let scope = ResolveScope {
            schema: &schema,
            ..*self
        };
        let input = |plan: &LogicalPlan| self.relation(plan).map(Box::new);

        let kind = match plan {
            LogicalPlan::TableScan(scan) => RelationKind::View(scan.table_name.table().to_owned()),
            LogicalPlan::EmptyRelation(empty) if empty.produce_one_row => {
                RelationKind::Values(vec![Vec::new()])
            }
            LogicalPlan::Values(values) => RelationKind::Values(
                values
                    .values
                    .iter()
                    .map(|row| scope.all(row))
                    .collect::<ResolveResult<_>>()?,
            ),
            LogicalPlan::SubqueryAlias(alias) => {
                RelationKind::Alias(input(&alias.input)?, alias.alias.table().to_owned())
            }
            LogicalPlan::Projection(project) => {
                RelationKind::Project(input(&project.input)?, scope.all(&project.expr)?)
            }
            LogicalPlan::Filter(filter) => {
                RelationKind::Filter(input(&filter.input)?, scope.scalar(&filter.predicate)?)
            }
            LogicalPlan::Aggregate(group) => RelationKind::Group(
                input(&group.input)?,
                scope.all(&group.group_expr)?,
                scope.all(&group.aggr_expr)?,
            ),
            LogicalPlan::Window(window) => {
                RelationKind::Window(input(&window.input)?, scope.all(&window.window_expr)?)
            }
            LogicalPlan::Join(join) => scope.join(join, input(&join.left)?, input(&join.right)?)?,
            LogicalPlan::Sort(sort) if sort.fetch.is_none() => {
                RelationKind::Sort(input(&sort.input)?, scope.keys(&sort.expr)?)
            }
            LogicalPlan::Limit(limit) => match (
                limit.get_skip_type().map_err(failed)?,
                limit.get_fetch_type().map_err(failed)?,
            ) {
                (SkipType::Literal(skip), FetchType::Literal(fetch)) => {
                    RelationKind::Limit(input(&limit.input)?, skip, fetch)
                }
                _ => return Err(Unsupported::new("a `limit` that is not a number")),
            },
            LogicalPlan::Distinct(Distinct::All(rows)) => RelationKind::Distinct(input(rows)?),
            LogicalPlan::Union(union) => RelationKind::UnionAll(
                union
                    .inputs
                    .iter()
                    .map(|part| self.relation(part))
                    .collect::<ResolveResult<_>>()?,
            ),
            LogicalPlan::Distinct(Distinct::On(_)) => {
                return Err(Unsupported::new("`distinct on`"));
            }
            LogicalPlan::Unnest(_) => return Err(Unsupported::new("`unnest`")),
            LogicalPlan::Subquery(_) => return Err(Unsupported::new("`lateral`")),
            _ => return Err(Unsupported::new("this form of `select`")),
        };

        let columns = plan
            .schema()
            .fields()
            .iter()
            .map(|field| (field.name().clone(), plain_type(field.data_type())));
        Ok(Relation {
            columns: columns.collect(),
            kind,
        })
    }

    fn join(
        &self,
        join: &Join,
        left: Box<Relation>,
        right: Box<Relation>,
    ) -> ResolveResult<RelationKind> {
        let kind = match join.join_type {
            JoinType::Inner => JoinKind::Inner,
            JoinType::Left => JoinKind::Left,
            JoinType::Right => JoinKind::Right,
            JoinType::Full => JoinKind::Full,
            JoinType::LeftSemi => JoinKind::Semi,
            JoinType::LeftAnti if !join.null_aware => JoinKind::Anti,
            _ => return Err(Unsupported::new("this kind of join")),
        };

        let equals = if join.null_equality == NullEquality::NullEqualsNull {
            Operator::IsNotDistinctFrom
        } else {
            Operator::Eq
        };
        let pairs = join
            .on
            .iter()
            .map(|(left, right)| binary_expr(left.clone(), equals, right.clone()));
        Ok(RelationKind::Join(
            left,
            kind,
            right,
            self.all(&pairs.chain(join.filter.clone()).collect::<Vec<_>>())?,
        ))
    }

    fn all<'e>(&self, exprs: impl IntoIterator<Item = &'e Expr>) -> ResolveResult<Vec<Scalar>> {
        exprs.into_iter().map(|expr| self.scalar(expr)).collect()
    }

    fn keys(&self, keys: &[SortExpr]) -> ResolveResult<Vec<SortKey>> {
        keys.iter()
            .map(|key| {
                Ok(SortKey {
                    value: self.scalar(&key.expr)?,
                    ascending: key.asc,
                    nulls_first: key.nulls_first,
                })
            })
            .collect()
    }

    #[expect(
        clippy::too_many_lines,
        reason = "one match arm per kind of expression"
    )]
    fn scalar(&self, expr: &Expr) -> ResolveResult<Scalar> {
        if matches!(expr, Expr::GroupingSet(_)) {
            return Err(Unsupported::new("`rollup`, `cube` or `grouping sets`"));
        }

        let arrow = expr.get_type(self.schema).map_err(failed)?;
        let ty = plain_type(&arrow);
        let can_fail = can_fail(expr, self.schema);

        let boxed = |expr: &Expr| self.scalar(expr).map(Box::new);
        let call = |name: &str, args: &[&Expr]| {
            Ok::<_, Unsupported>(ScalarKind::Call(
                name.to_owned(),
                self.all(args.iter().copied())?,
            ))
        };
        let negated = |is_negated: bool, kind: ScalarKind| {
            if is_negated {
                ScalarKind::Call(
                    "not".to_owned(),
                    vec![Scalar {
                        ty: DataType::Boolean,
                        can_fail,
                        kind,
                    }],
                )
            } else {
                kind
            }
        };
        let inner = |plan: &LogicalPlan| {
            ResolveScope {
                outer: Some(self),
                ..*self
            }
            .relation(plan)
            .map(Box::new)
        };

        let kind = match expr {
            Expr::Alias(alias) => return self.scalar(&alias.expr),
            Expr::Column(column) => ScalarKind::Column {
                depth: 0,
                index: self.schema.index_of_column(column).map_err(failed)?,
            },
            Expr::OuterReferenceColumn(_, column) => self.outer_column(column)?,
            Expr::Literal(value, _) => literal(value)?,
            Expr::Cast(cast) => match cast.expr.as_ref() {
                Expr::Literal(value, _) if value.cast_to(&arrow).is_ok() => {
                    literal(&value.cast_to(&arrow).map_err(failed)?)?
                }
                value => ScalarKind::Cast(boxed(value)?),
            },
            Expr::TryCast(cast) => ScalarKind::TryCast(boxed(&cast.expr)?),
            Expr::BinaryExpr(binary) => ScalarKind::Binary(
                boxed(&binary.left)?,
                binary.op.to_string().to_lowercase(),
                boxed(&binary.right)?,
            ),
            Expr::Not(value) => call("not", &[value])?,
            Expr::Negative(value) => call("negative", &[value])?,
            Expr::IsNull(value) | Expr::IsUnknown(value) => call("is null", &[value])?,
            Expr::IsNotNull(value) | Expr::IsNotUnknown(value) => call("is not null", &[value])?,
            Expr::IsTrue(value) => call("is true", &[value])?,
            Expr::IsFalse(value) => call("is false", &[value])?,
            Expr::IsNotTrue(value) => call("is not true", &[value])?,
            Expr::IsNotFalse(value) => call("is not false", &[value])?,
            Expr::Between(range) => negated(
                range.negated,
                call("between", &[&range.expr, &range.low, &range.high])?,
            ),
            Expr::InList(list) => negated(
                list.negated,
                call(
                    "in",
                    &[&*list.expr]
                        .into_iter()
                        .chain(&list.list)
                        .collect::<Vec<_>>(),
                )?,
            ),
            Expr::Like(like) if like.escape_char.is_none_or(|escape| escape == '\\') => negated(
                like.negated,
                call(
                    if like.case_insensitive {
                        "ilike"
                    } else {
                        "like"
                    },
                    &[&like.expr, &like.pattern],
                )?,
            ),
            Expr::Case(case) => self.case(case)?,
            Expr::ScalarFunction(function) => {
                match (function.name(), function.args.as_slice(), self.min_group) {
                    ("keeps_group", [size], Some(least)) => {
                        let least = Scalar {
                            ty: DataType::Int64,
                            can_fail: false,
                            kind: ScalarKind::Literal(Some(least.to_string())),
                        };
                        ScalarKind::Binary(boxed(size)?, ">=".to_owned(), Box::new(least))
                    }
                    (name, args, _) => ScalarKind::Call(name.to_owned(), self.all(args)?),
                }
            }
            Expr::AggregateFunction(function) if function.params.null_treatment.is_none() => {
                self.aggregate_call(function)?
            }
            Expr::WindowFunction(function) if function.params.null_treatment.is_none() => {
                self.window_call(function)?
            }
            Expr::AggregateFunction(_) | Expr::WindowFunction(_) => {
                return Err(Unsupported::new("`ignore nulls` or `respect nulls`"));
            }
            Expr::Exists(exists) => negated(
                exists.negated,
                ScalarKind::Exists(inner(&exists.subquery.subquery)?),
            ),
            Expr::InSubquery(list) => negated(
                list.negated,
                ScalarKind::In(boxed(&list.expr)?, inner(&list.subquery.subquery)?),
            ),
            Expr::ScalarSubquery(query) => ScalarKind::Subquery(inner(&query.subquery)?),
            Expr::SetComparison(_) => {
                return Err(Unsupported::new("a comparison with `any` or `all`"));
            }
            other => {
                return Err(Unsupported::new(format!(
                    "the expression `{}`",
                    with_written_parameters(&other.human_display().to_string())
                )));
            }
        };

        Ok(Scalar {
            ty,
            can_fail: can_fail && !matches!(kind, ScalarKind::Literal(_)),
            kind,
        })
    }

    fn outer_column(&self, column: &datafusion::common::Column) -> ResolveResult<ScalarKind> {
        let mut scopes = std::iter::successors(self.outer, |scope| scope.outer).zip(1..);
        let found = scopes
            .find_map(|(scope, depth)| Some((depth, scope.schema.maybe_index_of_column(column)?)));
        let (depth, index) =
            found.ok_or_else(|| Unsupported::new("this column of an outer query"))?;
        Ok(ScalarKind::Column { depth, index })
    }

    fn case(&self, case: &Case) -> ResolveResult<ScalarKind> {
        let arm = |(when, then): &(Box<Expr>, Box<Expr>)| {
            let when = case.expr.as_deref().map_or_else(
                || when.as_ref().clone(),
                |value| value.clone().eq(when.as_ref().clone()),
            );
            Ok((self.scalar(&when)?, self.scalar(then)?))
        };
        let arms = case
            .when_then_expr
            .iter()
            .map(arm)
            .collect::<ResolveResult<_>>()?;
        let otherwise = self.all(case.else_expr.as_deref())?.pop();
        Ok(ScalarKind::Case(arms, otherwise.map(Box::new)))
    }

    fn aggregate_call(&self, function: &AggregateFunction) -> ResolveResult<ScalarKind> {
        let name = function.func.name().to_owned();
        let call = &function.params;
        let args = self.all(&call.args)?;
        let filter = self.all(call.filter.as_deref())?.pop();
        let order = self.keys(&call.order_by)?;
        Ok(ScalarKind::Aggregate(Box::new(AggregateCall {
            name,
            args,
            distinct: call.distinct,
            filter,
            order,
            over: None,
        })))
    }

    fn window_call(&self, function: &WindowFunction) -> ResolveResult<ScalarKind> {
        let name = function.fun.name().to_owned();
        let call = &function.params;
        let start = bound(&call.window_frame.start_bound)?;
        let end = bound(&call.window_frame.end_bound)?;
        let frame = format!("{} between {start} and {end}", call.window_frame.units).to_lowercase();
        let over = Some(OverClause {
            partition: self.all(&call.partition_by)?,
            order: self.keys(&call.order_by)?,
            frame,
        });

        let args = self.all(&call.args)?;
        let filter = self.all(call.filter.as_deref())?.pop();
        Ok(ScalarKind::Aggregate(Box::new(AggregateCall {
            name,
            args,
            distinct: call.distinct,
            filter,
            order: Vec::new(),
            over,
        })))
    }
}

fn literal(value: &ScalarValue) -> ResolveResult<ScalarKind> {
    Ok(ScalarKind::Literal(match value {
        _ if value.is_null() => None,
        ScalarValue::IntervalMonthDayNano(Some(interval)) if interval.nanoseconds % 1000 == 0 => {
            Some(format!(
                "{} months {} days {} microseconds",
                interval.months,
                interval.days,
                interval.nanoseconds / 1000
            ))
        }
        ScalarValue::TimestampNanosecond(Some(nanos), _) if nanos % 1000 != 0 => {
            return Err(Unsupported::new("a time with nanoseconds"));
        }
        _ if value.data_type().is_nested() => {
            return Err(Unsupported::new("a constant list or struct"));
        }
        _ if plain_type(&value.data_type()) == DataType::Interval => {
            return Err(Unsupported::new("this interval"));
        }
        _ => Some(value_to_string(&value.to_array().map_err(failed)?, 0).map_err(failed)?),
    }))
}

fn bound(bound: &WindowFrameBound) -> ResolveResult<String> {
    let (offset, side) = match bound {
        WindowFrameBound::CurrentRow => return Ok("current row".to_owned()),
        WindowFrameBound::Preceding(offset) => (offset, "preceding"),
        WindowFrameBound::Following(offset) => (offset, "following"),
    };
    match literal(offset)? {
        ScalarKind::Literal(None) => Ok(format!("unbounded {side}")),
        ScalarKind::Literal(Some(text)) if offset.data_type().is_numeric() => {
            Ok(format!("{text} {side}"))
        }
        ScalarKind::Literal(Some(text))
            if plain_type(&offset.data_type()) == DataType::Interval =>
        {
            Ok(format!("interval '{text}' {side}"))
        }
        _ => Err(Unsupported::new("this frame of a window")),
    }
}
