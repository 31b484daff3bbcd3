//! Reduces plans to their outlines.
//!
//! The plans are not coerced yet, so a column that is compared with a value of another type is still
//! a plain column.

use crate::check::expr::plan_uncoerced_expr;
use crate::engine::DataFusionEngine;
use crate::functions::local_time::AT_TIME_ZONE;
use crate::functions::registry::reads_clock;
use crate::parser::nesting::with_stack;
use arrow::datatypes::{DataType as ArrowType, TimeUnit};
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, ScalarValue};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    Aggregate, BinaryExpr, Distinct, DistinctOn, Expr, ExprSchemable, Join, JoinType, LogicalPlan,
    Operator, SortExpr, Unnest, Volatility,
};
use runi_io::types::to_typed_schema;
use runi_model::interval::{IntervalUnit, split_local_date};
use runi_model::schema::Schema;
use runi_model::sql::{
    JoinOutline, QueryOutline, RelationOutline, SqlBinding, SqlBindings, Term, WindowOutline,
};
use runi_model::zone::Zone;

// Parameters become literals while SQL is parsed. These values identify the bounds of an interval
// afterwards, and are valid as dates and as timestamps.
const START_MARKER: &str = "2199-06-15";
const END_MARKER: &str = "2201-06-15";

/// See [`SqlEngine::outline`](runi_model::sql::SqlEngine::outline).
pub(crate) fn outline_query(
    engine: &DataFusionEngine,
    sql: &str,
    views: &[(String, Schema)],
    bindings: &SqlBindings,
    has_interval: bool,
) -> Option<QueryOutline> {
    let zone = interval_zone(bindings);
    let bindings = with_markers(bindings, has_interval);
    let plan = engine.plan(sql, views, &bindings).ok()?;
    let fields = plan.schema().fields().iter();

    Some(QueryOutline {
        columns: fields.map(|field| field.name().clone()).collect(),
        root: with_stack(|| relation(&plan, PlanContext { zone, outer: None }))?,
    })
}

/// See [`SqlEngine::outline_expr`](runi_model::sql::SqlEngine::outline_expr).
pub(crate) fn outline_expr(
    engine: &DataFusionEngine,
    sql: &str,
    input: &Schema,
    bindings: &SqlBindings,
    has_interval: bool,
) -> Option<Term> {
    let zone = interval_zone(bindings);
    let bindings = with_markers(bindings, has_interval);
    let schema = DFSchema::try_from(to_typed_schema(input)).ok()?;

    let term = engine.with_text(sql, &bindings, |engine, text| {
        let expr = plan_uncoerced_expr(engine, text.parse_expr()?, &schema).ok();
        let scope = TermScope::of(&schema, PlanContext { zone, outer: None });
        Ok(expr.and_then(|expr| scope.term(&expr)))
    });
    term.ok()?
}

/// The `zone=` of the interval, which its bounds carry.
fn interval_zone(bindings: &SqlBindings) -> Option<Zone> {
    bindings.iter().find_map(|(name, binding)| match binding {
        SqlBinding::Value { text, .. } if name == "start" => {
            split_local_date(text.as_deref()?).map(|(_, zone)| zone)
        }
        _ => None,
    })
}

fn with_markers(bindings: &SqlBindings, has_interval: bool) -> SqlBindings {
    let mut bindings = bindings.clone();
    for (name, binding) in bindings.iter_mut().filter(|_| has_interval) {
        match (name.as_str(), binding) {
            ("start", SqlBinding::Value { text, .. }) => *text = Some(START_MARKER.to_owned()),
            ("end", SqlBinding::Value { text, .. }) => *text = Some(END_MARKER.to_owned()),
            _ => {}
        }
    }
    bindings
}

/// `None` if the plan has an unknown operator.
fn relation(plan: &LogicalPlan, context: PlanContext<'_>) -> Option<RelationOutline> {
    let input = |plan: &LogicalPlan| relation(plan, context).map(Box::new);
    let width = plan.schema().fields().len();

    Some(match plan {
        LogicalPlan::TableScan(scan) => {
            let fields = plan.schema().fields().iter();
            RelationOutline::View(
                scan.table_name.table().to_owned(),
                fields.map(|field| field.name().clone()).collect(),
            )
        }
        LogicalPlan::EmptyRelation(_) => {
            RelationOutline::Values(vec![Term::Other(Vec::new()); width])
        }
        LogicalPlan::Values(values) => {
            let schema = DFSchema::empty();
            let cells = TermScope::of(&schema, context).terms(values.values.iter().flatten())?;
            RelationOutline::Values(vec![other(cells); width])
        }
        LogicalPlan::SubqueryAlias(alias) => relation(&alias.input, context)?,
        LogicalPlan::Subquery(lateral) => relation(&lateral.subquery, context)?,
        LogicalPlan::Projection(projection) => RelationOutline::Project(
            input(&projection.input)?,
            TermScope::of(projection.input.schema(), context).terms(&projection.expr)?,
        ),
        LogicalPlan::Filter(filter) => RelationOutline::Filter(
            input(&filter.input)?,
            TermScope::of(filter.input.schema(), context).term(&filter.predicate)?,
        ),
        LogicalPlan::Aggregate(aggregate) => group(aggregate, context)?,
        LogicalPlan::Window(window) => {
            let scope = TermScope::of(window.input.schema(), context);
            let calls = window.window_expr.iter().map(|call| scope.window(call));
            RelationOutline::Window(input(&window.input)?, calls.collect::<Option<_>>()?)
        }
        LogicalPlan::Join(plan) => join(plan, context)?,
        LogicalPlan::Sort(sort) if sort.fetch.is_none() => relation(&sort.input, context)?,
        LogicalPlan::Sort(sort) => RelationOutline::Limit(input(&sort.input)?),
        LogicalPlan::Limit(limit) => RelationOutline::Limit(input(&limit.input)?),
        LogicalPlan::Distinct(Distinct::All(rows)) => RelationOutline::Distinct(input(rows)?),
        LogicalPlan::Distinct(Distinct::On(on)) => distinct_on(on, context)?,
        LogicalPlan::Union(union) => {
            let parts = union.inputs.iter().map(|part| relation(part, context));
            RelationOutline::Union(parts.collect::<Option<_>>()?)
        }
        LogicalPlan::Unnest(plan) => unnest(plan, context)?,
        _ => return None,
    })
}

fn group(aggregate: &Aggregate, context: PlanContext<'_>) -> Option<RelationOutline> {
    let scope = TermScope::of(aggregate.input.schema(), context);
    let input = Box::new(relation(&aggregate.input, context)?);
    let keys = scope.terms(&aggregate.group_expr)?;
    let aggregates = scope.terms(&aggregate.aggr_expr)?;

    // With grouping sets, some rows aggregate over every key.
    if let [Expr::GroupingSet(_)] = aggregate.group_expr.as_slice() {
        let column = other([keys, aggregates].concat());
        let columns = vec![column; aggregate.schema.fields().len()];
        return Some(RelationOutline::Group(input, Vec::new(), columns));
    }
    Some(RelationOutline::Group(input, keys, aggregates))
}

fn join(join: &Join, context: PlanContext<'_>) -> Option<RelationOutline> {
    let kind = match join.join_type {
        JoinType::Inner => JoinOutline::Inner,
        JoinType::Left => JoinOutline::Left,
        JoinType::Right => JoinOutline::Right,
        JoinType::Full => JoinOutline::Full,
        JoinType::LeftSemi | JoinType::LeftAnti | JoinType::RightSemi | JoinType::RightAnti => {
            JoinOutline::Existence
        }
        JoinType::LeftMark | JoinType::RightMark => return None,
    };

    let is_swapped = matches!(join.join_type, JoinType::RightSemi | JoinType::RightAnti);
    let (left, right) = if is_swapped {
        (&*join.right, &*join.left)
    } else {
        (&*join.left, &*join.right)
    };
    let left_scope = TermScope::of(left.schema(), context);
    let right_scope = TermScope {
        schema: right.schema(),
        offset: left.schema().fields().len(),
        context,
    };

    let mut conditions = Vec::new();
    for (a, b) in &join.on {
        let (a, b) = if is_swapped { (b, a) } else { (a, b) };
        conditions.push(Term::Equal(
            Box::new(left_scope.term(a)?),
            Box::new(right_scope.term(b)?),
        ));
    }
    if let Some(filter) = &join.filter {
        let schema = left
            .schema()
            .join(right.schema())
            .unwrap_or_else(|_| merge_schema(&[left, right]));
        conditions.push(TermScope::of(&schema, context).term(filter)?);
    }

    Some(RelationOutline::Join(
        Box::new(relation(left, context)?),
        kind,
        Box::new(relation(right, left_scope.as_outer())?),
        Term::And(conditions),
    ))
}

/// `distinct on` keeps the rows whose `row_number()` is 1.
fn distinct_on(on: &DistinctOn, context: PlanContext<'_>) -> Option<RelationOutline> {
    let scope = TermScope::of(on.input.schema(), context);
    let order = on.sort_expr.as_deref().unwrap_or_default();
    let call = WindowOutline {
        partition: scope.terms(&on.on_expr)?,
        value: other(scope.terms(order.iter().map(|key| &key.expr))?),
        // The sort keys start with the keys of `on`.
        latest_by: scope.descending_key(order.get(on.on_expr.len())),
    };

    let numbered = RelationOutline::Window(Box::new(relation(&on.input, context)?), vec![call]);
    let number = Term::Column(on.input.schema().fields().len());
    let is_first = Term::Equal(Box::new(number), Box::new(Term::One));
    Some(RelationOutline::Project(
        Box::new(RelationOutline::Filter(Box::new(numbered), is_first)),
        scope.terms(&on.select_expr)?,
    ))
}

fn unnest(unnest: &Unnest, context: PlanContext<'_>) -> Option<RelationOutline> {
    let is_unnested = |index: usize| {
        unnest.struct_type_columns.contains(&index)
            || unnest.list_type_columns.iter().any(|(at, _)| *at == index)
    };
    let column = |index: &usize| {
        if is_unnested(*index) {
            Term::Other(vec![Term::Column(*index)])
        } else {
            Term::Column(*index)
        }
    };

    let input = Box::new(relation(&unnest.input, context)?);
    let columns = unnest.dependency_indices.iter().map(column).collect();
    Some(if unnest.list_type_columns.is_empty() {
        RelationOutline::Project(input, columns)
    } else {
        RelationOutline::Unnest(input, columns)
    })
}

/// An unknown function of `operands`. Constants are left out, because a list can have thousands.
fn other(mut operands: Vec<Term>) -> Term {
    operands.retain(|term| match term {
        Term::One => false,
        Term::Other(operands) => !operands.is_empty(),
        _ => true,
    });
    Term::Other(operands)
}

fn is_utc(zone: Option<&str>) -> bool {
    matches!(zone, None | Some("UTC" | "+00:00"))
}

/// What surrounds a plan.
#[derive(Clone, Copy)]
struct PlanContext<'a> {
    /// The `zone=` of the interval.
    zone: Option<Zone>,
    /// The input of the operator that has this subquery, or the left side of this right side.
    outer: Option<&'a TermScope<'a>>,
}

/// The columns that an expression can read.
#[derive(Clone, Copy)]
struct TermScope<'a> {
    schema: &'a DFSchema,
    /// The position of the first column.
    offset: usize,
    context: PlanContext<'a>,
}

impl<'a> TermScope<'a> {
    fn of(schema: &'a DFSchema, context: PlanContext<'a>) -> Self {
        Self {
            schema,
            offset: 0,
            context,
        }
    }

    /// The context of a plan that can read these columns.
    fn as_outer(&self) -> PlanContext<'_> {
        PlanContext {
            zone: self.context.zone,
            outer: Some(self),
        }
    }

    fn outer_column(self, column: &Column) -> Option<Term> {
        let scopes = std::iter::successors(self.context.outer, |scope| scope.context.outer);
        scopes.enumerate().find_map(|(depth, scope)| {
            let index = scope.offset + scope.schema.maybe_index_of_column(column)?;
            Some(Term::Outer { depth, index })
        })
    }

    /// Whether the days of timestamps with this zone are those of the interval.
    fn has_calendar(self, zone: Option<&str>) -> bool {
        zone.is_none_or(|zone| zone.parse::<Zone>() == Ok(self.context.zone.unwrap_or_default()))
    }

    fn is_same_zone(self, one: Option<&str>, another: Option<&str>) -> bool {
        one == another || self.has_calendar(one) && self.has_calendar(another)
    }

    fn terms<'e>(self, exprs: impl IntoIterator<Item = &'e Expr>) -> Option<Vec<Term>> {
        exprs.into_iter().map(|expr| self.term(expr)).collect()
    }

    /// `None` if a subquery has an unknown operator.
    fn term(self, expr: &Expr) -> Option<Term> {
        let subquery =
            |plan: &LogicalPlan| Some(Term::Subquery(Box::new(relation(plan, self.as_outer())?)));

        Some(match expr {
            Expr::Alias(alias) => self.term(&alias.expr)?,
            Expr::Column(column) => {
                Term::Column(self.offset + self.schema.maybe_index_of_column(column)?)
            }
            Expr::OuterReferenceColumn(_, column) => self.outer_column(column)?,
            Expr::Literal(value, _)
                if value.data_type().is_integer() && value.to_string() == "1" =>
            {
                Term::One
            }
            Expr::Cast(cast) => self.cast(&cast.expr, cast.field.data_type())?,
            Expr::BinaryExpr(binary) => self.binary(binary)?,
            Expr::Between(range) if !range.negated => Term::And(vec![
                self.comparison(Term::LessOrEqual, &range.low, &range.expr)?,
                self.comparison(Term::LessOrEqual, &range.expr, &range.high)?,
            ]),
            Expr::IsNull(value) | Expr::IsNotNull(value) => {
                Term::NullTest(Box::new(self.term(value)?))
            }
            Expr::ScalarFunction(function) => self.function(function)?,
            Expr::Exists(exists) => subquery(&exists.subquery.subquery)?,
            Expr::ScalarSubquery(query) => subquery(&query.subquery)?,
            Expr::InSubquery(list) => Term::Other(vec![
                self.term(&list.expr)?,
                subquery(&list.subquery.subquery)?,
            ]),
            Expr::SetComparison(set) => Term::Other(vec![
                self.term(&set.expr)?,
                subquery(&set.subquery.subquery)?,
            ]),
            _ => {
                let mut operands = Vec::new();
                // The closure never returns an error.
                let _ = expr.apply_children(|operand| {
                    operands.push(operand);
                    Ok(TreeNodeRecursion::Continue)
                });
                other(self.terms(operands)?)
            }
        })
    }

    fn cast(self, value: &Expr, to: &ArrowType) -> Option<Term> {
        if let Expr::Literal(literal, _) = value {
            return Some(match literal.try_as_str().flatten() {
                Some(START_MARKER) => Term::Start,
                Some(END_MARKER) => Term::End,
                _ => Term::Other(Vec::new()),
            });
        }

        let term = self.term(value)?;
        let from = value.get_type(self.schema).unwrap_or(ArrowType::Null);
        let is_lossless = match (&from, to) {
            (ArrowType::Date32, ArrowType::Date32) => true,
            (ArrowType::Date32, ArrowType::Timestamp(_, zone)) => {
                self.has_calendar(zone.as_deref())
            }
            (ArrowType::Timestamp(_, zone), ArrowType::Date32)
                if self.has_calendar(zone.as_deref()) =>
            {
                return Some(Term::Truncated(Box::new(term), IntervalUnit::Day));
            }
            (ArrowType::Timestamp(unit, zone), ArrowType::Timestamp(to_unit, to_zone)) => {
                unit <= to_unit && self.is_same_zone(zone.as_deref(), to_zone.as_deref())
            }
            _ => false,
        };

        Some(match term {
            Term::Start | Term::End if is_lossless => term,
            _ if is_lossless => Term::Shifted(Box::new(term), 0),
            _ => other(vec![term]),
        })
    }

    fn binary(self, BinaryExpr { left, op, right }: &BinaryExpr) -> Option<Term> {
        match op {
            Operator::And => Some(Term::And(vec![self.term(left)?, self.term(right)?])),
            Operator::Eq | Operator::IsNotDistinctFrom => self.comparison(Term::Equal, left, right),
            Operator::Lt => self.comparison(Term::Less, left, right),
            Operator::Gt => self.comparison(Term::Less, right, left),
            Operator::LtEq => self.comparison(Term::LessOrEqual, left, right),
            Operator::GtEq => self.comparison(Term::LessOrEqual, right, left),
            _ => {
                let shift = match op {
                    Operator::Plus => self.exact_micros(left, right),
                    Operator::Minus => self.exact_micros(left, right).and_then(i64::checked_neg),
                    _ => None,
                };
                Some(match shift {
                    Some(micros) => Term::Shifted(Box::new(self.term(left)?), micros),
                    None => other(vec![self.term(left)?, self.term(right)?]),
                })
            }
        }
    }

    fn comparison(
        self,
        compare: fn(Box<Term>, Box<Term>) -> Term,
        left: &Expr,
        right: &Expr,
    ) -> Option<Term> {
        let (a, b) = (self.term(left)?, self.term(right)?);

        // A time without a zone means a local time in the zone of the other side.
        let types = (left.get_type(self.schema), right.get_type(self.schema));
        let changes_value = match &types {
            (Ok(ArrowType::Timestamp(_, one)), Ok(ArrowType::Timestamp(_, another))) => {
                one.is_some() != another.is_some()
                    && !self.is_same_zone(one.as_deref(), another.as_deref())
            }
            _ => false,
        };

        Some(if changes_value {
            other(vec![a, b])
        } else {
            compare(Box::new(a), Box::new(b))
        })
    }

    /// The length of a literal interval, if adding it moves every value of `time` equally far.
    fn exact_micros(self, time: &Expr, interval: &Expr) -> Option<i64> {
        let Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(interval)), _) = interval else {
            return None;
        };
        let (tick_nanos, has_dst) = match time.get_type(self.schema).ok()? {
            ArrowType::Date32 => (86_400_000_000_000, false),
            ArrowType::Timestamp(unit, zone) => {
                let tick_nanos = match unit {
                    TimeUnit::Second => 1_000_000_000,
                    TimeUnit::Millisecond => 1_000_000,
                    TimeUnit::Microsecond | TimeUnit::Nanosecond => 1_000,
                };
                (tick_nanos, !is_utc(zone.as_deref()))
            }
            _ => return None,
        };

        // Months vary in length, and so do days across a DST change.
        let is_exact = interval.months == 0
            && (interval.days == 0 || !has_dst)
            && interval.nanoseconds % tick_nanos == 0;
        i64::from(interval.days)
            .checked_mul(86_400_000_000)?
            .checked_add(interval.nanoseconds / 1_000)
            .filter(|_| is_exact)
    }

    fn function(self, function: &ScalarFunction) -> Option<Term> {
        if let ("date_trunc", [Expr::Literal(unit, _), time]) =
            (function.name(), function.args.as_slice())
            && let Some(name) = unit.try_as_str().flatten()
            && let Some(unit) = IntervalUnit::ALL
                .into_iter()
                .find(|unit| unit.as_str().eq_ignore_ascii_case(name))
            && let Ok(ArrowType::Timestamp(_, zone)) = time.get_type(self.schema)
            && self.has_calendar(zone.as_deref())
        {
            return Some(Term::Truncated(Box::new(self.term(time)?), unit));
        }

        // With `zone=`, the bounds are the same instants whatever zone they are compared with.
        if let (AT_TIME_ZONE, [time, ..]) = (function.name(), function.args.as_slice())
            && self.context.zone.is_some()
            && let Ok(ArrowType::Timestamp(_, Some(_))) = time.get_type(self.schema)
        {
            return Some(Term::Shifted(Box::new(self.term(time)?), 0));
        }

        let mut operands = self.terms(&function.args)?;
        if reads_clock(function.name())
            || function.func.signature().volatility == Volatility::Volatile
        {
            operands.push(Term::Volatile);
        }
        Some(other(operands))
    }

    fn window(self, call: &Expr) -> Option<WindowOutline> {
        match call {
            Expr::Alias(alias) => self.window(&alias.expr),
            Expr::WindowFunction(function) => Some(WindowOutline {
                partition: self.terms(&function.params.partition_by)?,
                value: self.term(call)?,
                latest_by: self
                    .descending_key(function.params.order_by.first())
                    .filter(|_| function.fun.name() == "row_number"),
            }),
            _ => None,
        }
    }

    fn descending_key(self, key: Option<&SortExpr>) -> Option<Term> {
        self.term(&key.filter(|key| !key.asc)?.expr)
    }
}
