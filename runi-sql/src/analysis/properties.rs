//! Properties of expressions: whether they can fail, read the clock or are random, and which
//! functions they call.

use super::failures::can_fail;
use crate::check::display::display;
use crate::functions::library::macros::alias_target;
use crate::functions::registry::{FunctionCatalog, reads_clock};
use crate::parser::dialect::RuniDialect;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, Volatility};
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};
use std::collections::BTreeSet;

/// Whether `sql` calls a function that reads the clock or is random.
pub(crate) fn calls_volatile_function(sql: &str, functions: &FunctionCatalog) -> bool {
    calls_function(sql, |name| is_random(name, functions) || reads_clock(name))
}

/// Whether `sql` calls a function that can return different values for a row within one run.
pub(crate) fn calls_random_function(sql: &str, functions: &FunctionCatalog) -> bool {
    calls_function(sql, |name| is_random(name, functions))
}

fn is_random(name: &str, functions: &FunctionCatalog) -> bool {
    let function = functions.scalar.get(alias_target(name).unwrap_or(name));
    function.is_some_and(|function| function.signature().volatility == Volatility::Volatile)
}

/// Needs no schemas, because it only looks at the tokens. `is_wanted` gets names in lower case.
fn calls_function(sql: &str, is_wanted: impl Fn(&str) -> bool) -> bool {
    let Ok(mut tokens) = Tokenizer::new(&RuniDialect::default(), sql).tokenize() else {
        return true;
    };
    tokens.retain(|token| !matches!(token, Token::Whitespace(_)));

    tokens.iter().enumerate().any(|(index, token)| {
        let Token::Word(word) = token else {
            return false;
        };

        let name = word.value.to_lowercase();
        // `current_date` and its relatives need no parentheses.
        let is_call = tokens.get(index + 1) == Some(&Token::LParen) || name.starts_with("current_");
        is_call && is_wanted(&name)
    })
}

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
