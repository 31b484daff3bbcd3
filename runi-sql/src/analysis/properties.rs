//! Properties of expressions: whether they can fail, read the clock or are random, and which
//! functions they call.

use super::failures::can_fail;
use crate::check::display::display;
use crate::functions::registry::reads_clock;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, Volatility};
use std::collections::BTreeSet;

/// The properties of one or more expressions.
#[derive(Debug, Default)]
pub(crate) struct ExprProperties {
    /// The first part that can fail for some values.
    pub(crate) fallible: Option<String>,
    /// The columns that the parts read that can fail.
    pub(crate) fails_with: BTreeSet<String>,
    /// Whether a function can return different values for the same row. Functions that read the
    /// clock do not count.
    pub(crate) volatile: bool,
    pub(crate) reads_clock: bool,
    /// The called functions, in lower case.
    pub(crate) functions: BTreeSet<String>,
}

impl ExprProperties {
    /// Adds the properties of an expression. Its types must already be coerced.
    pub(crate) fn add(&mut self, expr: &Expr, schema: &DFSchema) {
        // The closure never returns an error.
        let _ = expr.apply(|expr| {
            self.add_node(expr, schema);
            Ok(TreeNodeRecursion::Continue)
        });
    }

    fn add_node(&mut self, expr: &Expr, schema: &DFSchema) {
        match expr {
            Expr::ScalarFunction(function) => {
                self.functions.insert(function.name().to_owned());
                if reads_clock(function.name()) {
                    self.reads_clock = true;
                } else if function.func.signature().volatility == Volatility::Volatile {
                    self.volatile = true;
                }
            }
            Expr::HigherOrderFunction(function) => {
                self.functions.insert(function.name().to_owned());
            }
            Expr::AggregateFunction(function) => {
                self.functions.insert(function.func.name().to_owned());
            }
            Expr::WindowFunction(function) => {
                self.functions.insert(function.fun.name().to_owned());
            }
            _ => {}
        }

        if can_fail(expr, schema) {
            self.fallible.get_or_insert_with(|| display(expr));
            self.fails_with.extend(
                expr.column_refs()
                    .into_iter()
                    .map(|column| column.name.clone()),
            );
        }
    }
}
