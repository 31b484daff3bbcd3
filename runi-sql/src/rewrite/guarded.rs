//! Makes sure that `and` and `or` do not evaluate a part in rows where an earlier part decides:
//! `b <> 0 and a / b > 1` never fails.
//!
//! DataFusion does not guarantee this, for two reasons:
//!
//! * Its simplifier changes `a and (b and a)` to `b and a`, so `a` no longer protects `b`.
//!   [`GuardedSimplifier`] therefore hides parts that can fail from it.
//! * It skips the right side of an operator only if the left side decides in every row of the
//!   batch. [`guard`] therefore adds a `case`, which decides per row.

use super::match_all::simplify_keeping_nulls;
use crate::analysis::properties::ExprProperties;
use chrono::{DateTime, Utc};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, DFSchema, Result, ScalarValue, internal_err};
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::utils::split_binary_owned;
use datafusion::logical_expr::{BinaryExpr, Case, Expr, ExprSchemable, Operator};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use std::sync::Arc;

/// Whether an expression can fail for some rows.
pub(crate) fn can_fail(expr: &Expr, schema: &DFSchema) -> bool {
    let mut properties = ExprProperties::default();
    properties.add(expr, schema);
    properties.fallible.is_some()
}

/// Simplifies expressions, but does not change when their parts are evaluated.
pub(crate) struct GuardedSimplifier {
    schema: Arc<DFSchema>,
    options: Arc<ConfigOptions>,
    now: DateTime<Utc>,
    whole: ExprSimplifier,
}

impl GuardedSimplifier {
    pub(crate) fn new(
        schema: &Arc<DFSchema>,
        options: &Arc<ConfigOptions>,
        now: DateTime<Utc>,
    ) -> Self {
        let whole = simplifier(Arc::clone(schema), options, now);
        Self {
            schema: Arc::clone(schema),
            options: Arc::clone(options),
            now,
            whole,
        }
    }

    /// Simplifies an expression bottom up. Parts that can fail are hidden while the operator above
    /// them is simplified.
    pub(crate) fn simplify(&self, expr: Expr) -> Result<Expr> {
        if !can_fail(&expr, &self.schema) {
            return simplify_keeping_nulls(&self.whole, expr);
        }
        let expr = expr
            .map_children(|part| Ok(Transformed::yes(self.simplify_part(part)?)))?
            .data;
        if !can_fail(&expr, &self.schema) {
            return simplify_keeping_nulls(&self.whole, expr);
        }
        match &expr {
            // The structure of these expressions determines which parts are evaluated, so it must
            // not change.
            Expr::Case(_) | Expr::HigherOrderFunction(_) | Expr::Lambda(_) => Ok(expr),
            Expr::BinaryExpr(binary) if matches!(binary.op, Operator::And | Operator::Or) => {
                Ok(expr)
            }
            _ => self.simplify_operator(expr),
        }
    }

    /// Simplifies a part and keeps its type: `round(x, 1)` of a decimal has another type after its
    /// `1` is folded.
    fn simplify_part(&self, part: Expr) -> Result<Expr> {
        if matches!(part, Expr::Lambda(_)) {
            return self.simplify(part);
        }
        let ty = part.get_type(&self.schema)?;
        self.simplify(part)?.cast_to(&ty, &self.schema)
    }

    /// Simplifies an operator whose parts are already simplified. Columns replace the parts that
    /// can fail in the meantime.
    fn simplify_operator(&self, expr: Expr) -> Result<Expr> {
        let mut hidden: Vec<Expr> = Vec::new();
        let operator = expr.map_children(|part| {
            if !can_fail(&part, &self.schema) {
                return Ok(Transformed::no(part));
            }
            let index = hidden
                .iter()
                .position(|known| *known == part)
                .unwrap_or(hidden.len());
            if index == hidden.len() {
                hidden.push(part);
            }
            Ok(Transformed::yes(Expr::Column(Column::new_unqualified(
                hidden_name(index),
            ))))
        })?;

        if hidden.is_empty() {
            return simplify_keeping_nulls(&self.whole, operator.data);
        }

        let mut fields: Vec<_> = self
            .schema
            .iter()
            .map(|(qualifier, field)| (qualifier.cloned(), Arc::clone(field)))
            .collect();
        for (index, part) in hidden.iter().enumerate() {
            let field = part
                .to_field(&self.schema)?
                .1
                .as_ref()
                .clone()
                .with_name(hidden_name(index))
                .with_nullable(true);
            fields.push((None, Arc::new(field)));
        }

        let schema = DFSchema::new_with_metadata(fields, self.schema.metadata().clone())?;
        let with_hidden = simplifier(Arc::new(schema), &self.options, self.now);
        let simpler = simplify_keeping_nulls(&with_hidden, operator.data)?;

        let restored = simpler.transform_up(|expr| {
            let Expr::Column(column) = &expr else {
                return Ok(Transformed::no(expr));
            };
            match hidden
                .iter()
                .enumerate()
                .find(|(index, _)| column.name == hidden_name(*index))
            {
                Some((_, part)) => Ok(Transformed::yes(part.clone())),
                None => Ok(Transformed::no(expr)),
            }
        })?;
        Ok(restored.data)
    }
}

fn simplifier(
    schema: Arc<DFSchema>,
    options: &Arc<ConfigOptions>,
    now: DateTime<Utc>,
) -> ExprSimplifier {
    let context = SimplifyContext::builder()
        .with_schema(schema)
        .with_config_options(Arc::clone(options))
        .with_query_execution_start_time(Some(now))
        .build();
    ExprSimplifier::new(context)
}

/// A name that no column of a file can have.
fn hidden_name(index: usize) -> String {
    format!("\u{1f}hidden {index}")
}

/// Makes `b <> 0 and a / b > 1` safe in every row. DataFusion skips the right side only if it can
/// do so for the whole batch. So a chain with a part that can fail gets a `case`, which evaluates a
/// part only in rows where no earlier part decides. There is one `case` for the whole chain,
/// because nested ones would double the size with every operator.
pub(crate) fn guard(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    let op = match &expr {
        Expr::BinaryExpr(binary) if matches!(binary.op, Operator::And | Operator::Or) => binary.op,
        _ => {
            return Ok(expr
                .map_children(|part| Ok(Transformed::yes(guard(part, schema)?)))?
                .data);
        }
    };

    let parts = split_binary_owned(expr, op)
        .into_iter()
        .map(|part| guard(part, schema))
        .collect::<Result<Vec<_>>>()?;
    let is_fallible = parts.iter().skip(1).any(|part| can_fail(part, schema));

    // `or` is true if a part is true, and `and` is false if a part is false.
    let decisive = op == Operator::Or;
    let is_decisive = |part: Expr| {
        if decisive {
            Expr::IsTrue(Box::new(part))
        } else {
            Expr::IsFalse(Box::new(part))
        }
    };
    let result = || Box::new(Expr::Literal(ScalarValue::Boolean(Some(decisive)), None));

    let before_last = parts.len().saturating_sub(1);
    let cases: Vec<_> = parts
        .iter()
        .take(before_last)
        .map(|part| (Box::new(is_decisive(part.clone())), result()))
        .collect();

    let chain = parts.into_iter().reduce(|left, right| {
        Expr::BinaryExpr(BinaryExpr::new(Box::new(left), op, Box::new(right)))
    });
    let Some(chain) = chain else {
        return internal_err!("a chain has parts");
    };
    Ok(if is_fallible {
        Expr::Case(Case::new(None, cases, Some(Box::new(chain))))
    } else {
        chain
    })
}
