//! Protects the planner, which is recursive, from SQL that is nested too deeply.
//!
//! There are three limits, which are checked before the planner could exhaust the stack or the
//! memory:
//!
//! * A long chain of operators becomes a deep syntax tree.
//! * The planner copies the plan of a `with` query to every position that reads it. A long chain of
//!   such queries becomes a deep plan, and if each one reads the previous one twice, the plan
//!   doubles with every query.
//! * The optimizer replaces `coalesce(x, y)` by a `case` that contains `x` twice, so an expression
//!   doubles with each nested call.

use super::template::RANDOM;
use super::text::SqlText;
use crate::messages::{not_allowed, syntax};
use datafusion::sql::sqlparser::ast::{self, BinaryOperator, Spanned, TableFactor, Visit, Visitor};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::Token;
use runi_model::sql::SqlError;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// The free stack space that the deepest allowed SQL needs, even in a build without optimization.
const STACK_NEEDED: usize = 24 << 20;

/// The size of a new stack. The system provides memory only for the part that is used.
const STACK_SIZE: usize = 64 << 20;

/// The maximum number of operators or set operations in a row, without a parenthesis or a comma.
const OPERATORS_MAX: usize = 500;

/// The maximum depth of nested queries.
const LEVELS_MAX: usize = 100;

/// The maximum depth of nested parts that the optimizer copies.
const COPIES_MAX: usize = 12;

/// The maximum depth of a type in `arrow_cast`. Its parser is recursive.
const TYPE_LEVELS_MAX: usize = 50;

/// The functions whose arguments the optimizer copies.
const COPYING: [&str; 4] = ["coalesce", "nvl", "ifnull", "nvl2"];

/// The maximum number of times that a query can read views.
const READS_MAX: usize = 500;

const USE_STEP: &str = "move a part of the query to its own step, which is computed only once \
     and can be read by its name";

/// Runs `plan` with enough stack space, on a new stack if necessary.
pub(crate) fn with_stack<T>(plan: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(STACK_NEEDED, STACK_SIZE, plan)
}

/// Returns an error if a chain of operators is too long.
pub(crate) fn reject_long_chains(text: &SqlText<'_>) -> Result<(), Vec<SqlError>> {
    // For each open parenthesis: the operators since the last comma or clause, and the set
    // operations.
    let mut open = vec![(0_usize, 0_usize)];
    // The sum of all numbers in `open`.
    let mut levels = 0_usize;

    for token in text.tokens() {
        match &token.token {
            Token::LParen | Token::LBracket | Token::LBrace => {
                // Each index in `list[1][2]` adds a level, like an operator.
                if token.token == Token::LBracket
                    && let Some((operators, _)) = open.last_mut()
                {
                    *operators += 1;
                    levels += 1;
                }
                open.push((0, 0));
            }
            Token::RParen | Token::RBracket | Token::RBrace => {
                if open.len() > 1
                    && let Some((operators, sets)) = open.pop()
                {
                    levels = levels.saturating_sub(operators + sets);
                }
            }
            other => {
                if let Some((operators, sets)) = open.last_mut() {
                    let before = *operators + *sets;
                    match TokenRole::from_token(other) {
                        TokenRole::Operator => *operators += 1,
                        TokenRole::SetOperation => (*operators, *sets) = (0, *sets + 1),
                        TokenRole::Separator => *operators = 0,
                        TokenRole::Operand => {}
                    }
                    levels = (levels + *operators + *sets).saturating_sub(before);
                }
            }
        }

        if levels > OPERATORS_MAX {
            let help = "use `in (…)` for alternatives, or split the expression into several steps"
                .to_owned();
            let message = format!("more than {OPERATORS_MAX} operators in a row");
            return Err(vec![SqlError {
                help: Some(help),
                ..syntax(message, Some(text.range(token.span)))
            }]);
        }
    }

    Ok(())
}

/// The effect of a token on a chain of operators.
enum TokenRole {
    Operator,
    /// `union` and similar words, which add a level of queries.
    SetOperation,
    /// A token before a new expression.
    Separator,
    Operand,
}

impl TokenRole {
    fn from_token(token: &Token) -> Self {
        match token {
            Token::Word(word) => match word.keyword {
                Keyword::AND
                | Keyword::OR
                | Keyword::NOT
                | Keyword::XOR
                | Keyword::IS
                | Keyword::LIKE
                | Keyword::COLLATE => Self::Operator,
                Keyword::AT
                | Keyword::JOIN
                | Keyword::BETWEEN
                | Keyword::IN
                | Keyword::ILIKE
                | Keyword::CASE => Self::Operator,
                Keyword::UNION | Keyword::INTERSECT | Keyword::EXCEPT => Self::SetOperation,
                Keyword::SELECT
                | Keyword::WHERE
                | Keyword::HAVING
                | Keyword::GROUP
                | Keyword::ORDER => Self::Separator,
                _ => Self::Operand,
            },
            Token::Comma | Token::SemiColon => Self::Separator,
            Token::Number(..)
            | Token::SingleQuotedString(_)
            | Token::NationalStringLiteral(_)
            | Token::EscapedStringLiteral(_)
            | Token::HexStringLiteral(_)
            | Token::Placeholder(_)
            | Token::Period
            | Token::EOF => Self::Operand,
            _ => Self::Operator,
        }
    }
}

/// Returns an error if an expression would become too large when the optimizer copies its parts, or
/// if it names a deeply nested type.
pub(crate) fn reject_many_copies<T: Visit>(
    parsed: &T,
    text: &SqlText<'_>,
) -> Result<(), Vec<SqlError>> {
    match parsed.visit(&mut CopyVisitor { text, depth: 0 }) {
        ControlFlow::Break(error) => Err(vec![*error]),
        ControlFlow::Continue(()) => Ok(()),
    }
}

struct CopyVisitor<'a> {
    text: &'a SqlText<'a>,
    /// The number of enclosing expressions that are copied.
    depth: usize,
}

impl Visitor for CopyVisitor<'_> {
    type Break = Box<SqlError>;

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<Self::Break> {
        if names_deep_type(expr) {
            let message = format!("the type is nested more than {TYPE_LEVELS_MAX} deep");
            return ControlFlow::Break(Box::new(not_allowed(
                message,
                self.text.known_range(expr.span()),
                "cast to a simpler type",
            )));
        }
        self.depth += usize::from(is_copied(expr));
        if self.depth <= COPIES_MAX {
            return ControlFlow::Continue(());
        }
        let message =
            format!("`coalesce` or `and` and `or` are nested more than {COPIES_MAX} deep");
        let help = "list all values in one `coalesce`, or compute a part in an earlier step";
        ControlFlow::Break(Box::new(not_allowed(
            message,
            self.text.known_range(expr.span()),
            help,
        )))
    }

    fn post_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<Self::Break> {
        self.depth -= usize::from(is_copied(expr));
        ControlFlow::Continue(())
    }
}

/// Whether this is a call such as `arrow_cast(x, 'List(List(…))')` whose type is nested too deeply.
fn names_deep_type(expr: &ast::Expr) -> bool {
    let ast::Expr::Function(function) = expr else {
        return false;
    };
    let ast::FunctionArguments::List(arguments) = &function.args else {
        return false;
    };
    let is_deep = |argument: &ast::FunctionArg| match argument {
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(ast::Expr::Value(value))) => value
            .value
            .clone()
            .into_string()
            .is_some_and(|name| name.matches('(').count() > TYPE_LEVELS_MAX),
        _ => false,
    };
    function
        .name
        .to_string()
        .to_lowercase()
        .starts_with("arrow_")
        && arguments.args.iter().any(is_deep)
}

/// Whether the optimizer or [`crate::rewrite::guarded::guard`] copies a part of the expression.
fn is_copied(expr: &ast::Expr) -> bool {
    match expr {
        ast::Expr::Function(function) => {
            COPYING.contains(&function.name.to_string().to_lowercase().as_str())
        }
        ast::Expr::Between { .. } => true,
        ast::Expr::BinaryOp {
            left,
            op: op @ (BinaryOperator::And | BinaryOperator::Or),
            ..
        } => {
            let mut left = left.as_ref();
            while let ast::Expr::Nested(inner) = left {
                left = inner;
            }
            matches!(
                left,
                ast::Expr::BinaryOp { op: inner @ (BinaryOperator::And | BinaryOperator::Or), .. }
                    if inner != op
            )
        }
        _ => false,
    }
}

/// Returns an error if a query is too deep or too large to plan.
pub(crate) fn reject_deep_query(
    query: &ast::Query,
    text: &SqlText<'_>,
) -> Result<(), Vec<SqlError>> {
    let mut visitor = QuerySizes {
        text,
        open: Vec::new(),
        names: BTreeMap::new(),
        named: BTreeMap::new(),
        random: BTreeSet::new(),
    };
    match query.visit(&mut visitor) {
        ControlFlow::Break(error) => Err(vec![*error]),
        ControlFlow::Continue(()) => Ok(()),
    }
}

/// The size of a query after the planner has copied the `with` queries.
#[derive(Debug, Clone, Copy, Default)]
struct QuerySize {
    levels: usize,
    reads: usize,
    /// Whether its values are random.
    is_random: bool,
}

/// Computes the size of each query, bottom up.
struct QuerySizes<'a> {
    text: &'a SqlText<'a>,
    /// The enclosing queries, outermost first.
    open: Vec<QuerySize>,
    /// The names of `with` queries, by address. Each one is visited before the queries that can
    /// read it.
    names: BTreeMap<*const ast::Query, ast::Ident>,
    named: BTreeMap<String, QuerySize>,
    /// The names of random `with` queries that were read.
    random: BTreeSet<String>,
}

impl QuerySizes<'_> {
    /// Adds a part to the innermost open query.
    fn add(&mut self, part: QuerySize) {
        if let Some(query) = self.open.last_mut() {
            query.levels = query.levels.max(part.levels);
            query.reads = query.reads.saturating_add(part.reads);
            query.is_random |= part.is_random;
        }
    }
}

impl Visitor for QuerySizes<'_> {
    type Break = Box<SqlError>;

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<Self::Break> {
        for cte in query.with.iter().flat_map(|with| &with.cte_tables) {
            self.names.insert(
                std::ptr::from_ref(cte.query.as_ref()),
                cte.alias.name.clone(),
            );
        }
        self.open.push(QuerySize::default());
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<Self::Break> {
        if let TableFactor::Table { name, .. } = factor {
            let ident = name.0.last().and_then(|part| part.as_ident());
            let with_query = ident.and_then(|ident| Some((ident, *self.named.get(&ident.value)?)));
            if let Some((
                ident,
                QuerySize {
                    is_random: true, ..
                },
            )) = with_query
                && !self.random.insert(ident.value.clone())
            {
                let message = format!(
                    "`{}` would have different random values at each use",
                    ident.value
                );
                return ControlFlow::Break(Box::new(not_allowed(
                    message,
                    self.text.known_range(ident.span),
                    USE_STEP,
                )));
            }

            self.add(with_query.map_or(
                QuerySize {
                    reads: 1,
                    ..QuerySize::default()
                },
                |(_, size)| size,
            ));
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<Self::Break> {
        if let ast::Expr::Function(function) = expr
            && RANDOM.contains(&function.name.to_string().to_lowercase().as_str())
        {
            self.add(QuerySize {
                is_random: true,
                ..QuerySize::default()
            });
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &ast::Query) -> ControlFlow<Self::Break> {
        let mut size = self.open.pop().unwrap_or_default();
        size.levels += 1;
        let name = self.names.remove(&std::ptr::from_ref(query));
        let error = |message: String| {
            let range = name
                .as_ref()
                .and_then(|name| self.text.known_range(name.span));
            ControlFlow::Break(Box::new(not_allowed(message, range, USE_STEP)))
        };
        if size.levels > LEVELS_MAX {
            return error(format!("queries are nested more than {LEVELS_MAX} deep"));
        }
        if size.reads > READS_MAX {
            return error(format!(
                "sources and steps are read more than {READS_MAX} times, because every use of a \
                 `with` query reads them again"
            ));
        }
        match name {
            Some(name) => drop(self.named.insert(name.value, size)),
            None => self.add(size),
        }
        ControlFlow::Continue(())
    }
}
