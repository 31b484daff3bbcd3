//! Builds SQL from templates, for rewrites whose result is easier to write as text than as a tree.

use super::corrections::standardize;
use super::dialect::RuniDialect;
use super::lambdas::mark_lambdas;
use super::text::SqlText;
use crate::messages::{not_allowed, syntax};
use datafusion::sql::sqlparser::ast::{
    Expr, Query, Spanned, Value, ValueWithSpan, VisitMut, visit_expressions, visit_expressions_mut,
};
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::{Span, TokenWithSpan, Tokenizer};
use runi_model::sql::SqlError;
use std::ops::ControlFlow;

/// How many nodes the rewrites of one statement may copy. Nested copies would double its size with each
/// level.
const COPIED_NODES_MAX: usize = 50_000;

/// The functions that return another value in each call.
pub(super) const RANDOM: [&str; 4] = ["gen_random_uuid", "rand", "random", "uuid"];

/// In a template, a lambda parameter that cannot hide a column of the arguments.
const ITEM: &str = "$each";

pub(super) type Rewritten<T> = Result<T, Box<SqlError>>;

/// The values of a template's placeholders, such as `$x`, by their names without `$`.
pub(super) type TemplateArgs<'a> = [(&'a str, &'a Expr)];

/// Fills templates for one statement, and limits how much it grows.
pub(super) struct Expander<'t> {
    pub(super) text: &'t SqlText<'t>,
    copied_nodes: usize,
}

impl<'t> Expander<'t> {
    pub(super) fn new(text: &'t SqlText<'t>) -> Self {
        Self {
            text,
            copied_nodes: 0,
        }
    }

    /// The error for a construct that is not supported.
    pub(super) fn reject<T>(
        &self,
        span: Span,
        message: impl Into<String>,
        help: impl Into<String>,
    ) -> Rewritten<T> {
        let range = self.text.known_range(span);
        Err(Box::new(not_allowed(message, range, help)))
    }

    /// A copy of an expression that will be evaluated in addition to the original.
    pub(super) fn duplicate(&mut self, expr: &Expr) -> Rewritten<Expr> {
        let mut is_random = false;
        let _ = visit_expressions(expr, |part| {
            self.copied_nodes += 1;
            if let Expr::Function(function) = part {
                is_random |= RANDOM.contains(&function.name.to_string().to_lowercase().as_str());
            }
            ControlFlow::<()>::Continue(())
        });

        let help = "compute it in a subquery or an earlier step, and use its column";
        if is_random {
            let message = "this expression would have another random value at each use";
            return self.reject(expr.span(), message, help);
        }
        if self.copied_nodes > COPIED_NODES_MAX {
            let message = "the SQL becomes too large when its aliases and functions are expanded";
            return self.reject(expr.span(), message, help);
        }
        Ok(expr.clone())
    }

    /// Errors in the template's own parts point to `span`.
    pub(super) fn expr(
        &mut self,
        template: &str,
        span: Span,
        args: &TemplateArgs<'_>,
    ) -> Rewritten<Expr> {
        self.expr_with(template, span, args, |_, _| Ok(()))
    }

    /// Like [`Self::expr`]. `edit` is called for each of the template's own nodes.
    pub(super) fn expr_with(
        &mut self,
        template: &str,
        span: Span,
        args: &TemplateArgs<'_>,
        edit: impl FnMut(&mut Self, &mut Expr) -> Rewritten<()>,
    ) -> Rewritten<Expr> {
        let mut expr = parse(template, span, |parser| parser.parse_expr())?;
        self.fill(&mut expr, args, edit)?;
        Ok(expr)
    }

    pub(super) fn query(
        &mut self,
        template: &str,
        span: Span,
        args: &TemplateArgs<'_>,
    ) -> Rewritten<Box<Query>> {
        let mut query = parse(template, span, |parser| parser.parse_query())?;
        self.fill(&mut query, args, |_, _| Ok(()))?;
        Ok(query)
    }

    /// Replaces the placeholders, and standardizes the other nodes. The arguments stay as they are.
    fn fill(
        &mut self,
        parsed: &mut impl VisitMut,
        args: &TemplateArgs<'_>,
        mut edit: impl FnMut(&mut Self, &mut Expr) -> Rewritten<()>,
    ) -> Rewritten<()> {
        let mut used = Vec::new();
        try_each_expr(parsed, |expr| {
            let Some(&(name, value)) = placeholder(expr)
                .and_then(|placeholder| args.iter().find(|(name, _)| *name == placeholder))
            else {
                edit(self, expr)?;
                return standardize(expr, self);
            };

            *expr = if used.contains(&name) {
                self.duplicate(value)?
            } else {
                used.push(name);
                value.clone()
            };
            Ok(())
        })
    }
}

/// Visits all expressions bottom up, until the first error.
fn try_each_expr(
    parsed: &mut impl VisitMut,
    mut visit: impl FnMut(&mut Expr) -> Rewritten<()>,
) -> Rewritten<()> {
    let flow = visit_expressions_mut(parsed, |expr| match visit(expr) {
        Ok(()) => ControlFlow::Continue(()),
        Err(error) => ControlFlow::Break(error),
    });
    flow.break_value().map_or(Ok(()), Err)
}

fn placeholder(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Value(ValueWithSpan {
            value: Value::Placeholder(name),
            ..
        }) => name.strip_prefix('$'),
        _ => None,
    }
}

fn parse<T>(
    template: &str,
    span: Span,
    parse: impl FnOnce(&mut Parser<'_>) -> Result<T, ParserError>,
) -> Rewritten<T> {
    let dialect = RuniDialect::default();
    let parsed = || {
        let template = template.replace(ITEM, "\"item\u{1f}\"");
        let tokens = Tokenizer::new(&dialect, &template).tokenize()?.into_iter();
        let mut tokens: Vec<_> = tokens.map(|it| TokenWithSpan::new(it, span)).collect();
        mark_lambdas(&mut tokens);
        parse(&mut Parser::new(&dialect).with_tokens_with_locations(tokens))
    };
    parsed().map_err(|error| Box::new(syntax(format!("cannot expand `{template}`: {error}"), None)))
}

/// A string literal.
pub(super) fn string(text: impl Into<String>) -> Expr {
    Expr::value(Value::SingleQuotedString(text.into()))
}

/// The text of a string literal.
pub(super) fn string_of(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Value(ValueWithSpan {
            value: Value::SingleQuotedString(text),
            ..
        }) => Some(text),
        _ => None,
    }
}

/// Takes an expression out of its tree.
pub(super) fn take(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, Expr::value(Value::Null))
}
