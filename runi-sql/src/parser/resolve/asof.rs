//! [As-of joins](https://duckdb.org/docs/stable/guides/sql_features/asof_join), which match each left row
//! with the nearest right row.
//!
//! Each right row gets the time of its successor. It is the nearest one if it satisfies the inequality
//! and its successor does not.

use super::Resolver;
use super::scope::{Relation, quoted};
use super::tables::{constraint_of, derived, replace_source};
use crate::parser::template::{Rewritten, take};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Join, JoinConstraint, Spanned, visit_expressions,
};
use runi_model::sql::quote_name;
use std::ops::ControlFlow;

/// The condition of an as-of join. Its right-hand expressions read only the right table.
#[derive(Default)]
struct AsofCondition {
    keys: Vec<Expr>,
    /// The left time, the operator and the right time.
    inequalities: Vec<(Expr, BinaryOperator, Expr)>,
}

impl AsofCondition {
    /// `None` if a conjunct is not a comparison between the two sides.
    fn add(&mut self, condition: &Expr, right: &Relation) -> Option<()> {
        use BinaryOperator::{And, Eq, Gt, GtEq, Lt, LtEq};
        let (first, op, second) = match condition {
            Expr::Nested(inner) => return self.add(inner, right),
            Expr::BinaryOp { left, op, right } => (&**left, op.clone(), &**right),
            Expr::IsNotDistinctFrom(left, right) => (&**left, Eq, &**right),
            _ => return None,
        };
        if op == And {
            self.add(first, right)?;
            return self.add(second, right);
        }

        let (own, op, other) = match (is_of(first, right)?, is_of(second, right)?, op) {
            (false, true, op) => (first, op, second),
            (true, false, Eq) => (second, Eq, first),
            (true, false, Lt) => (second, Gt, first),
            (true, false, LtEq) => (second, GtEq, first),
            (true, false, Gt) => (second, Lt, first),
            (true, false, GtEq) => (second, LtEq, first),
            _ => return None,
        };
        match op {
            Eq => self.keys.push(other.clone()),
            Lt | LtEq | Gt | GtEq => self.inequalities.push((own.clone(), op, other.clone())),
            _ => return None,
        }
        Some(())
    }
}

/// Whether an expression reads only columns of `relation`, or none of them. `None` if it reads both kinds.
fn is_of(expr: &Expr, relation: &Relation) -> Option<bool> {
    let mut sides = Vec::new();
    let _ = visit_expressions(expr, |part| {
        sides.extend(match part {
            Expr::Identifier(name) => Some(relation.columns.contains(&name.value)),
            Expr::CompoundIdentifier(parts) => parts.first().map(|it| it.value == relation.name),
            _ => None,
        });
        ControlFlow::<()>::Continue(())
    });

    let first = sides.first().copied().unwrap_or(false);
    sides.iter().all(|side| *side == first).then_some(first)
}

impl Resolver<'_, '_> {
    /// Rewrites a resolved join, whose right table is the last one in scope.
    pub(super) fn asof_join(&mut self, join: &mut Join) -> Rewritten<()> {
        let span = join.relation.span();
        let right = self.relations().last().cloned().unwrap_or_default();

        let mut parts = AsofCondition::default();
        let condition = match constraint_of(&mut join.join_operator) {
            Some(JoinConstraint::On(condition)) if !right.name.is_empty() => {
                parts.add(condition, &right).map(|()| condition)
            }
            _ => None,
        };
        let (Some(condition), [(time, op, right_time)]) = (condition, &*parts.inequalities) else {
            let message = "an as-of join needs a named table, one inequality, and otherwise only \
                           equalities between its two sides";
            let help = "write `asof join prices p on t.symbol = p.symbol and t.time >= p.time`";
            return self.expander.reject(span, message, help);
        };

        let parameters: Vec<String> = (0..parts.keys.len()).map(|at| format!("k{at}")).collect();
        let partition = match parameters.as_slice() {
            [] => String::new(),
            keys => format!("partition by ${}", keys.join(", $")),
        };
        let direction = match op {
            BinaryOperator::Gt | BinaryOperator::GtEq => "asc",
            _ => "desc",
        };
        let successor = self.generate_name("successor");
        let next = quote_name(&successor);

        let template = format!(
            "select *, lead($time) over ({partition} order by $time {direction}) as {next} \
             from _ where $time is not null"
        );
        let keys = parameters.iter().map(String::as_str).zip(&parts.keys);
        let args: Vec<_> = keys.chain([("time", right_time)]).collect();
        let mut rows = self.expander.query(&template, span, &args)?;
        replace_source(&mut rows, join.relation.clone());
        join.relation = derived(rows, &right.name, &[]);

        let template = format!("$on and ({next} is null or not ($time {op} {next}))");
        let args = [("on", &take(condition)), ("time", time)];
        *condition = self.expander.expr(&template, span, &args)?;

        if let Some(scope) = self.scopes.last_mut() {
            scope.hidden.push((right.name, quoted(&successor)));
        }
        Ok(())
    }
}
