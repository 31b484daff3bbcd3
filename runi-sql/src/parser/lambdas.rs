//! [Lambdas and list comprehensions](https://duckdb.org/docs/stable/sql/functions/lambda) with one parameter.
//!
//! sqlparser would read every `name -> …` as a lambda, but that is also the operator for JSON.

use super::calls::call_with;
use super::keywords::{BLANK, is, make_plain, without_whitespace};
use super::template::string;
use crate::functions::library::macros::alias_target;
use datafusion::sql::sqlparser::ast::{
    AccessExpr, Expr, Ident, LambdaFunction, LambdaFunctionParameter, LambdaSyntax,
    OneOrManyWithParens, Query, Spanned, Subscript, VisitMut, VisitorMut, visit_expressions,
    visit_expressions_mut,
};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use rustc_hash::FxHashSet;
use std::ops::ControlFlow;

/// Ends the name of each parameter, so that it is not the name of a column.
const PARAMETER_MARK: char = '\u{1e}';

/// The functions that take a list and a lambda, without the prefix `array_` or `list_`.
const HIGHER_ORDER: [&str; 4] = ["any_match", "filter", "first", "transform"];

/// The token between the parameter and the body. The tokenizer never returns it.
pub(super) fn lambda_arrow() -> Token {
    Token::CustomBinaryOperator("lambda".to_owned())
}

/// Puts a [`lambda_arrow`] into `lambda x: …`, and into `x -> …` where a lambda is expected.
pub(super) fn mark_lambdas(tokens: &mut [TokenWithSpan]) {
    let mut tokens = without_whitespace(tokens);
    // For each open bracket, whether it has the arguments of a higher-order function.
    let mut open: Vec<bool> = Vec::new();

    for index in 0..tokens.len() {
        let before = |distance| Some(&tokens.get(index.checked_sub(distance)?)?.token);
        let expects_lambda = match before(0) {
            Some(Token::LParen) => {
                let is_call = before(1).is_some_and(is_higher_order);
                open.push(is_call);
                is_call && before(2) == Some(&Token::Period)
            }
            Some(Token::LBracket | Token::LBrace) => {
                open.push(false);
                false
            }
            Some(Token::RParen | Token::RBracket | Token::RBrace) => {
                open.pop();
                false
            }
            Some(Token::Comma) => open.last() == Some(&true),
            _ => false,
        };

        match tokens.get_mut(index + 1..).filter(|_| expects_lambda) {
            Some([keyword, name, colon, ..])
                if is(keyword, Keyword::LAMBDA) && colon.token == Token::Colon =>
            {
                (keyword.token, colon.token) = (BLANK, lambda_arrow());
                make_plain(name);
            }
            Some([name, arrow, ..]) if arrow.token == Token::Arrow => {
                arrow.token = lambda_arrow();
                make_plain(name);
            }
            _ => {}
        }
    }
}

fn is_higher_order(token: &Token) -> bool {
    let Token::Word(word) = token else {
        return false;
    };
    let written = word.value.to_lowercase();
    let name = alias_target(&written).unwrap_or(&written);
    let short = name.strip_prefix("array_").or(name.strip_prefix("list_"));
    HIGHER_ORDER.contains(&short.unwrap_or("")) || name == "any_match"
}

/// Parses what follows the parameter and the arrow.
pub(super) fn parse_body(parser: &mut Parser<'_>, parameter: Ident) -> Result<Expr, ParserError> {
    Ok(lambda(parameter, parser.parse_expr()?))
}

fn lambda(mut name: Ident, body: Expr) -> Expr {
    // Otherwise the planner would change its case.
    name.quote_style = Some('"');
    let data_type = None;
    Expr::Lambda(LambdaFunction {
        params: OneOrManyWithParens::One(LambdaFunctionParameter { name, data_type }),
        body: Box::new(body),
        syntax: LambdaSyntax::LambdaKeyword,
    })
}

/// Whether the next token is a `[` whose first item is followed by `for`.
pub(super) fn begins_comprehension(parser: &Parser<'_>) -> bool {
    let mut depth = 0_usize;
    for token in (parser.index()..).map(|index| parser.token_at(index)) {
        match token.token {
            Token::LParen | Token::LBracket | Token::LBrace => depth += 1,
            Token::RParen | Token::RBracket | Token::RBrace if depth > 1 => depth -= 1,
            Token::RParen | Token::RBracket | Token::RBrace | Token::EOF => break,
            Token::Comma if depth == 1 => break,
            _ if depth == 1 && is(token, Keyword::FOR) => return true,
            _ => {}
        }
    }
    false
}

/// Parses `[value for name in list if condition]`.
pub(super) fn parse_comprehension(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    let span = parser.expect_token(&Token::LBracket)?.span;
    let value = parser.parse_expr()?;
    parser.expect_keyword(Keyword::FOR)?;
    let name = parser.parse_identifier()?;
    parser.expect_keyword(Keyword::IN)?;

    let mut list = parser.parse_expr()?;
    if parser.parse_keyword(Keyword::IF) {
        let condition = parse_body(parser, name.clone())?;
        list = call_with("list_filter", span, [list, condition]);
    }
    parser.expect_token(&Token::RBracket)?;
    Ok(call_with(
        "list_transform",
        span,
        [list, lambda(name, value)],
    ))
}

/// How a name without quotes matches a parameter: as it matches a column.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NameCase {
    Exact,
    Ignored,
}

/// Gives the parameters of lambdas names that no column has. Otherwise later rewrites would take a
/// parameter for the column that it hides, and DataFusion would reject the two as ambiguous.
///
/// Also rewrites `item.name` as `item['name']`, because the planner would take `item` for a table.
pub(super) fn rename_parameters(parsed: &mut impl VisitMut, case: NameCase) {
    let _ = parsed.visit(&mut ParameterRenamer {
        case,
        parameters: Vec::new(),
        query_starts: Vec::new(),
        other_names: FxHashSet::default(),
    });
}

/// A message or a generated column name, with the parameters as they were written.
pub(crate) fn with_written_parameters(text: &str) -> String {
    text.replace(PARAMETER_MARK, "")
}

/// Rewrites `[item]` as `make_array(item)`, because the planner forgets the parameters inside a list
/// literal. Call it after the rewrites that look for such literals.
pub(super) fn replace_lists_of_parameters(parsed: &mut impl VisitMut) {
    let _ = visit_expressions_mut(parsed, |expr| {
        if let Expr::Array(list) = expr
            && list.elem.iter().any(has_parameter)
        {
            let span = list.span();
            let items = std::mem::take(&mut list.elem);
            *expr = call_with("make_array", span, items);
        }
        ControlFlow::<()>::Continue(())
    });
}

fn has_parameter(expr: &Expr) -> bool {
    let search = visit_expressions(expr, |part| match part {
        Expr::Identifier(name) if name.value.ends_with(PARAMETER_MARK) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    search.is_break()
}

struct ParameterRenamer {
    case: NameCase,
    /// The written parameters of the lambdas around the current node, innermost last.
    parameters: Vec<String>,
    /// For each enclosing query, the number of parameters outside of it.
    query_starts: Vec<usize>,
    /// The addresses of identifiers that are tables or fields, as in `t.items[1].name`.
    other_names: FxHashSet<*const Expr>,
}

impl ParameterRenamer {
    fn matches(&self, parameter: &str, name: &Ident) -> bool {
        let ignores_case = self.case == NameCase::Ignored && name.quote_style.is_none();
        parameter == name.value || ignores_case && parameter.eq_ignore_ascii_case(&name.value)
    }

    /// Whether `name` is a parameter in `name.field`. In a subquery, it can be one of its tables.
    fn has_fields(&self, name: &Ident) -> bool {
        let outside = self.query_starts.last().copied().unwrap_or_default();
        let mut parameters = self.parameters.iter().skip(outside);
        parameters.any(|parameter| self.matches(parameter, name))
    }

    fn rename(&self, name: &mut Ident) {
        let mut innermost_first = self.parameters.iter().rev();
        if let Some(parameter) = innermost_first.find(|it| self.matches(it, name)) {
            name.value = format!("{parameter}{PARAMETER_MARK}");
            name.quote_style = Some('"');
        }
    }

    fn prepare_access(&mut self, root: &Expr, chain: &mut [AccessExpr]) {
        if let Expr::Identifier(name) = root {
            if self.has_fields(name) {
                chain.iter_mut().for_each(replace_dot);
            } else if matches!(chain.first(), Some(AccessExpr::Dot(_))) {
                self.other_names.insert(std::ptr::from_ref(root));
            }
        }

        for access in &*chain {
            if let AccessExpr::Dot(field) = access {
                self.other_names.insert(std::ptr::from_ref(field));
            }
        }
    }
}

impl VisitorMut for ParameterRenamer {
    type Break = ();

    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.query_starts.push(self.parameters.len());
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.query_starts.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if self.other_names.remove(&std::ptr::from_ref::<Expr>(expr)) {
            return ControlFlow::Continue(());
        }

        match expr {
            Expr::Lambda(lambda) => {
                let parameters = match &mut lambda.params {
                    OneOrManyWithParens::One(only) => std::slice::from_mut(only),
                    OneOrManyWithParens::Many(all) => all.as_mut_slice(),
                };
                for parameter in parameters {
                    self.parameters.push(parameter.name.value.clone());
                    parameter.name.value.push(PARAMETER_MARK);
                }
            }
            Expr::Identifier(name) => self.rename(name),
            Expr::CompoundIdentifier(parts) => {
                if let Some((first, fields)) = parts.split_first()
                    && self.has_fields(first)
                {
                    // The root is visited next.
                    let root = Box::new(Expr::Identifier(first.clone()));
                    let access_chain = fields.iter().map(field_subscript).collect();
                    *expr = Expr::CompoundFieldAccess { root, access_chain };
                }
            }
            Expr::CompoundFieldAccess { root, access_chain } => {
                self.prepare_access(root, access_chain);
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::Lambda(lambda) = expr {
            let outer = self.parameters.len().saturating_sub(lambda.params.len());
            self.parameters.truncate(outer);
        }
        ControlFlow::Continue(())
    }
}

fn replace_dot(access: &mut AccessExpr) {
    if let AccessExpr::Dot(Expr::Identifier(field)) = access {
        *access = field_subscript(field);
    }
}

fn field_subscript(field: &Ident) -> AccessExpr {
    let index = string(&field.value);
    AccessExpr::Subscript(Subscript::Index { index })
}
