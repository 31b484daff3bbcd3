//! Finds the parts of a condition that compare a column with a constant.

use crate::engine::DataFusionEngine;
use crate::execution::evaluate::{EvaluationContext, planned};
use crate::parser::nesting::with_stack;
use crate::parser::text::SqlText;
use arrow::datatypes::SchemaRef;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use runi_io::source::{ColumnComparison, Comparator};
use runi_model::sql::SqlBindings;

impl DataFusionEngine {
    /// Extracts the column-to-constant comparisons that `sql` implies, for predicate pushdown. The
    /// rest of the condition is ignored.
    pub fn comparisons(
        &self,
        sql: &str,
        schema: &SchemaRef,
        bindings: &SqlBindings,
        evaluation: &EvaluationContext,
    ) -> Vec<ColumnComparison> {
        let expr = with_stack(|| {
            let ast = SqlText::new(sql, bindings)
                .and_then(|text| text.parse_expr())
                .ok()?;
            planned(self, ast, schema, evaluation).ok()
        });
        expr.iter()
            .flat_map(split_conjunction)
            .filter_map(comparison)
            .collect()
    }
}

fn comparison(expr: &Expr) -> Option<ColumnComparison> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = expr else {
        return None;
    };

    let operator = match op {
        Operator::Eq => Comparator::Equal,
        Operator::Lt => Comparator::Less,
        Operator::LtEq => Comparator::LessOrEqual,
        Operator::Gt => Comparator::Greater,
        Operator::GtEq => Comparator::GreaterOrEqual,
        _ => return None,
    };

    let (column, value, operator) = match (&**left, &**right) {
        (Expr::Column(column), Expr::Literal(value, _)) => (column, value, operator),
        (Expr::Literal(value, _), Expr::Column(column)) => (column, value, operator.swapped()),
        _ => return None,
    };

    let value = value
        .to_array()
        .ok()
        .filter(|value| value.null_count() == 0)?;
    Some(ColumnComparison {
        column: column.name.clone(),
        operator,
        value,
        or_null: false,
    })
}
