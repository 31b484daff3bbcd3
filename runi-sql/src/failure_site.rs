//! Where a `select` has failed: its expression, and the columns of the failing row.
//!
//! Plans have no source positions, and the optimizer moves and merges expressions. So the text of the
//! expression is found afterwards, by the kind of the operation and the names of its columns.

use crate::parser::text::SqlText;
use arrow::array::{Array, ArrayRef};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use runi_model::ir::{QueryNode, SourceOrigin};
use runi_model::sql::literal;
use runi_model::text::quoted;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// The maximum length of a value, in characters.
const MAX_VALUE_CHARS: usize = 80;
/// The maximum number of expressions that a message names.
const MAX_EXPRESSIONS: usize = 3;

/// The words that end an operand.
const DELIMITERS: &[Keyword] = &[
    Keyword::AND,
    Keyword::AS,
    Keyword::ASC,
    Keyword::BETWEEN,
    Keyword::BY,
    Keyword::CASE,
    Keyword::CROSS,
    Keyword::DESC,
    Keyword::DISTINCT,
    Keyword::ELSE,
    Keyword::END,
    Keyword::EXCEPT,
    Keyword::EXISTS,
    Keyword::FROM,
    Keyword::FULL,
    Keyword::GROUP,
    Keyword::HAVING,
    Keyword::IN,
    Keyword::INNER,
    Keyword::INTERSECT,
    Keyword::IS,
    Keyword::JOIN,
    Keyword::LIKE,
    Keyword::LIMIT,
    Keyword::NOT,
    Keyword::ON,
    Keyword::OR,
    Keyword::ORDER,
    Keyword::OVER,
    Keyword::QUALIFY,
    Keyword::SELECT,
    Keyword::THEN,
    Keyword::UNION,
    Keyword::USING,
    Keyword::WHEN,
    Keyword::WHERE,
    Keyword::WITH,
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FailedOperation {
    Arithmetic,
    /// Arithmetic that has `/` or `%`.
    Division,
    Cast,
    /// With the name of the function.
    Call(String),
}

/// The columns that a plan reads, by the name of their view.
pub(crate) type ScannedColumns = BTreeMap<String, BTreeSet<String>>;

/// A column that a failing expression reads.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct FailureColumn {
    pub(crate) name: String,
    /// Its value in the failing row, as a literal.
    pub(crate) value: Option<String>,
}

impl FailureColumn {
    pub(crate) fn set_value(&mut self, values: &ArrayRef, row: usize) {
        if values.is_null(row) {
            self.value = Some("null".to_owned());
            return;
        }

        self.value = runi_io::display::value_to_string(values, row)
            .ok()
            .map(|text| {
                let mut short: String = text.chars().take(MAX_VALUE_CHARS).collect();
                if short.len() < text.len() {
                    short.push('…');
                }
                match values.data_type().is_numeric() {
                    true => short,
                    false => literal(&short.replace(char::is_control, " ")),
                }
            });
    }
}

/// Omits the value, which may be sensitive.
impl fmt::Debug for FailureColumn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// The operation in which a `select` has failed. Its `Display` continues an error message, and has
/// no values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailureSite {
    operation: FailedOperation,
    columns: Vec<FailureColumn>,
    scanned: Arc<ScannedColumns>,
    /// The text of the failing expression. There are several if they cannot be told apart, and none
    /// until [`Self::resolve`] has found them.
    pub expressions: Vec<String>,
    /// The position of the step, once it is resolved.
    pub origin: Option<SourceOrigin>,
    has_public_values: bool,
}

impl FailureSite {
    pub(crate) fn new(
        operation: FailedOperation,
        columns: Vec<FailureColumn>,
        scanned: Arc<ScannedColumns>,
    ) -> Self {
        Self {
            operation,
            columns,
            scanned,
            expressions: Vec::new(),
            origin: None,
            has_public_values: false,
        }
    }

    /// Finds the expression in the failed `query`, and decides whether its values may be shown.
    /// `sensitive` has the sensitive columns of each view of the query.
    pub fn resolve(
        &mut self,
        query: &QueryNode,
        origin: &SourceOrigin,
        sensitive: &BTreeMap<&str, &[String]>,
    ) {
        self.origin = Some(origin.clone());
        if let Ok(text) = SqlText::new(&query.sql, &query.bindings) {
            self.expressions = self.find_expressions(&text);
        }

        // Joins and filters make any value depend on the other columns that the query reads.
        let is_public = |(view, columns): (&String, &BTreeSet<String>)| match sensitive.get(&**view)
        {
            Some(labeled) => !labeled.iter().any(|name| columns.contains(name)),
            None => sensitive.values().all(|labeled| labeled.is_empty()),
        };
        self.has_public_values = self.scanned.iter().all(is_public);
    }

    /// The values in the failing row, such as `s = 'soon'`. `None` if they may be sensitive.
    #[must_use]
    pub fn values(&self) -> Option<String> {
        let columns = self.named_columns().filter(|_| self.has_public_values);
        let values: Vec<String> = columns
            .filter_map(|column| Some(format!("{} = {}", column.name, column.value.as_ref()?)))
            .collect();
        (!values.is_empty()).then(|| values.join(", "))
    }

    /// Leaves out the columns that only the optimizer knows.
    fn named_columns(&self) -> impl Iterator<Item = &FailureColumn> {
        self.columns.iter().filter(|it| !it.name.starts_with("__"))
    }

    fn find_expressions(&self, text: &SqlText<'_>) -> Vec<String> {
        let tokens: Vec<&TokenWithSpan> = text.tokens().collect();
        let mut candidates = candidates(&tokens);

        let mentions = |part: &Range<usize>, name: &str| {
            let mut words = tokens.iter().take(part.end).skip(part.start);
            words.any(|it| matches!(&it.token, Token::Word(word) if word.value.eq_ignore_ascii_case(name)))
        };
        let columns = |part: &Range<usize>| {
            self.columns
                .iter()
                .filter(|it| mentions(part, &it.name))
                .count()
        };

        // A macro hides the name of a function, and an inlined `with` query that of a column. So
        // either is evidence by itself, unless some candidate has both.
        let has_both = |(operation, part): &(FailedOperation, Range<usize>)| {
            *operation == self.operation && columns(part) > 0
        };
        let is_certain = candidates.iter().any(has_both);
        candidates.retain(|candidate| !is_certain || has_both(candidate));

        let most = candidates.iter().map(|(_, part)| columns(part)).max();
        candidates.retain(|(operation, part)| {
            let has_most = Some(columns(part)) == most.filter(|most| *most > 0);
            has_most || !is_certain && *operation == self.operation
        });

        // Of nested candidates, the outer one certainly contains the failure.
        let is_nested = |inner: &Range<usize>| {
            let mut others = candidates.iter().map(|(_, part)| part);
            others
                .any(|outer| outer != inner && outer.start <= inner.start && inner.end <= outer.end)
        };
        let mut expressions = Vec::new();
        for (_, part) in candidates.iter().filter(|(_, part)| !is_nested(part)) {
            let (Some(first), Some(last)) = (tokens.get(part.start), tokens.get(part.end - 1))
            else {
                continue;
            };
            let expression = text.slice(&text.range(first.span.union(&last.span)));
            if !expressions.iter().any(|known| known == expression) {
                expressions.push(expression.to_owned());
            }
        }

        if expressions.len() > MAX_EXPRESSIONS {
            expressions.clear();
        }
        expressions
    }
}

impl fmt::Display for FailureSite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let one_line =
            |sql: &String| format!("`{}`", sql.split_whitespace().collect::<Vec<_>>().join(" "));
        let expressions: Vec<String> = self.expressions.iter().map(one_line).collect();
        let columns = quoted(self.named_columns().map(|column| &column.name));

        if !expressions.is_empty() {
            write!(f, ", in {}", expressions.join(" or "))
        } else if !columns.is_empty() {
            write!(f, ", in an expression over {columns}")
        } else {
            Ok(())
        }
    }
}

/// The calls, casts and arithmetic expressions of a query, as ranges of its tokens.
fn candidates(tokens: &[&TokenWithSpan]) -> Vec<(FailedOperation, Range<usize>)> {
    let mut found = Vec::new();
    let mut term = Term::at(0);
    // For each open parenthesis: its position, and the term around it.
    let mut open: Vec<(usize, Term)> = Vec::new();

    for (position, TokenWithSpan { token, .. }) in tokens.iter().copied().enumerate() {
        match token {
            Token::LParen => open.push((
                position,
                std::mem::replace(&mut term, Term::at(position + 1)),
            )),
            Token::RParen => {
                let Some((start, outer)) = open.pop() else {
                    continue;
                };
                std::mem::replace(&mut term, outer).end(position, &mut found);
                found.extend(
                    call(tokens, start).map(|operation| (operation, start - 1..position + 1)),
                );
            }
            Token::DoubleColon => term.operations.push(FailedOperation::Cast),
            Token::Plus
            | Token::Minus
            | Token::Mul
            | Token::Div
            | Token::Mod
            | Token::DuckIntDiv => {
                // Otherwise it is a sign, or the `*` of all columns.
                let follows_period = tokens
                    .get(position.wrapping_sub(1))
                    .is_some_and(|it| it.token == Token::Period);
                if position > term.start && !follows_period {
                    term.operations.push(FailedOperation::Arithmetic);
                }
                if matches!(token, Token::Div | Token::Mod | Token::DuckIntDiv) {
                    term.operations.push(FailedOperation::Division);
                }
            }
            _ if is_delimiter(token) => {
                std::mem::replace(&mut term, Term::at(position + 1)).end(position, &mut found);
            }
            _ => {}
        }
    }

    term.end(tokens.len(), &mut found);
    found
}

/// Operands that are joined by arithmetic operators or casts.
struct Term {
    start: usize,
    operations: Vec<FailedOperation>,
}

impl Term {
    fn at(start: usize) -> Self {
        Self {
            start,
            operations: Vec::new(),
        }
    }

    fn end(self, end: usize, found: &mut Vec<(FailedOperation, Range<usize>)>) {
        found.extend(self.operations.into_iter().map(|it| (it, self.start..end)));
    }
}

fn is_delimiter(token: &Token) -> bool {
    match token {
        Token::Word(word) => DELIMITERS.contains(&word.keyword),
        Token::Comma
        | Token::Eq
        | Token::Neq
        | Token::Lt
        | Token::LtEq
        | Token::Gt
        | Token::GtEq => true,
        _ => false,
    }
}

/// The call whose arguments begin with the parenthesis at `position`.
fn call(tokens: &[&TokenWithSpan], position: usize) -> Option<FailedOperation> {
    match &tokens.get(position.checked_sub(1)?)?.token {
        token if is_delimiter(token) => None,
        Token::Word(word) if word.keyword == Keyword::CAST => Some(FailedOperation::Cast),
        Token::Word(word) => Some(FailedOperation::Call(word.value.to_lowercase())),
        _ => None,
    }
}
