//! Infers the type that PostgreSQL would give an integer expression.
//!
//! There, a [sum of `bigint` values](https://www.postgresql.org/docs/current/functions-aggregate.html)
//! is `numeric`, so `100 * count(*) / sum(count(*)) over ()` keeps its fraction, as it does in DuckDB.
//! Runi stores such a sum as an `int64`, and needs the width to decide whether a division truncates.

use arrow::datatypes::{DataType as ArrowType, FieldRef};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};
use std::cell::OnceCell;

/// PostgreSQL's type of an integer value. An operation on several has the widest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum IntegerWidth {
    Integer,
    Bigint,
    Numeric,
}

/// The functions whose result has the widest type of their arguments.
const KEEP_WIDTH: [&str; 13] = [
    "abs",
    "coalesce",
    "first_value",
    "greatest",
    "lag",
    "last_value",
    "lead",
    "least",
    "max",
    "min",
    "nth_value",
    "nullif",
    "nvl",
];

/// The columns that the expressions of a plan node read.
pub(super) struct InputWidths<'a> {
    inputs: Vec<&'a LogicalPlan>,
    /// The width of each column of each input. Few nodes divide integers, so it is computed lazily.
    widths: OnceCell<Vec<Vec<IntegerWidth>>>,
}

impl<'a> InputWidths<'a> {
    /// Without inputs, a column has the width of its type.
    pub(super) fn new(inputs: Vec<&'a LogicalPlan>) -> Self {
        let widths = OnceCell::new();
        Self { inputs, widths }
    }

    /// The result means nothing if the expression is not an integer.
    pub(super) fn of(&self, expr: &Expr, schema: &DFSchema) -> IntegerWidth {
        let widest = |parts: &mut dyn Iterator<Item = &Expr>| {
            let widths = parts.map(|part| self.of(part, schema));
            widths.max().unwrap_or(IntegerWidth::Integer)
        };
        let of_type = || match expr.get_type(schema) {
            Ok(ty) => of_type(&ty),
            Err(_) => IntegerWidth::Integer,
        };
        let of_call = |name: &str, args: &[Expr]| match (name, widest(&mut args.iter())) {
            ("sum", IntegerWidth::Integer) => IntegerWidth::Bigint,
            ("sum", _) => IntegerWidth::Numeric,
            (name, width) if KEEP_WIDTH.contains(&name) => width,
            _ => of_type(),
        };

        match expr {
            Expr::Literal(ScalarValue::Int64(Some(value)), _) if i32::try_from(*value).is_ok() => {
                IntegerWidth::Integer
            }
            Expr::Column(column) => {
                let mut inputs = self.inputs.iter().zip(self.widths());
                let found = inputs.find_map(|(input, widths)| {
                    widths.get(input.schema().maybe_index_of_column(column)?)
                });
                found.copied().unwrap_or_else(of_type)
            }
            Expr::Alias(alias) => self.of(&alias.expr, schema),
            // An earlier rule casts the unsigned operands of arithmetic.
            Expr::Cast(cast) if matches!(cast.expr.get_type(schema), Ok(ArrowType::UInt64)) => {
                self.of(&cast.expr, schema)
            }
            Expr::Negative(value) => self.of(value, schema),
            Expr::BinaryExpr(it) => widest(&mut [&*it.left, &*it.right].into_iter()),
            Expr::Case(case) => {
                let results = case.when_then_expr.iter().map(|(_, then)| &**then);
                widest(&mut results.chain(case.else_expr.as_deref()))
            }
            Expr::ScalarFunction(call) => of_call(call.name(), &call.args),
            Expr::AggregateFunction(call) => of_call(call.func.name(), &call.params.args),
            Expr::WindowFunction(call) => of_call(call.fun.name(), &call.params.args),
            Expr::ScalarSubquery(query) => {
                let widths = output_widths(&query.subquery);
                widths.first().copied().unwrap_or_else(of_type)
            }
            _ => of_type(),
        }
    }

    fn widths(&self) -> &[Vec<IntegerWidth>] {
        self.widths
            .get_or_init(|| self.inputs.iter().map(|it| output_widths(it)).collect())
    }
}

fn of_type(ty: &ArrowType) -> IntegerWidth {
    match ty {
        ArrowType::Int64 | ArrowType::UInt32 | ArrowType::UInt64 => IntegerWidth::Bigint,
        _ => IntegerWidth::Integer,
    }
}

/// The width of each column of a plan.
fn output_widths(plan: &LogicalPlan) -> Vec<IntegerWidth> {
    let inputs = InputWidths::new(plan.inputs());
    let schema = merge_schema(&inputs.inputs);
    let fields = plan.schema().iter().enumerate();

    // The computed columns come last.
    let computed: &[Expr] = match plan {
        LogicalPlan::Projection(projection) => &projection.expr,
        LogicalPlan::Aggregate(aggregate) => &aggregate.aggr_expr,
        LogicalPlan::Window(window) => &window.window_expr,
        _ => &[],
    };
    let first_computed = plan.schema().fields().len().saturating_sub(computed.len());

    let width = |(index, (table, field)): (usize, (_, &FieldRef))| {
        let expr = index.checked_sub(first_computed);
        let found = match (plan, expr.and_then(|index| computed.get(index))) {
            (_, Some(expr)) => Some(inputs.of(expr, &schema)),
            (LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_), _) => {
                let widths = inputs.widths().iter();
                widths.filter_map(|it| it.get(index).copied()).max()
            }
            _ => {
                let mut columns = inputs.inputs.iter().zip(inputs.widths());
                columns.find_map(|(input, widths)| {
                    let index = input
                        .schema()
                        .index_of_column_by_name(table, field.name())?;
                    widths.get(index).copied()
                })
            }
        };
        found.unwrap_or_else(|| of_type(field.data_type()))
    };
    fields.map(width).collect()
}
