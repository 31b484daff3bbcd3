//! Parses SQL, binds its parameters, and converts spans to byte ranges for diagnostics.
//!
//! A parameter `$name` is replaced by tokens, never by text, which rules out SQL injection. All
//! tokens of the value have the span of `$name`.

use super::binding::{parameter_tokens, value_tokens};
use super::chaining::unchain_calls;
use super::common_columns::merge_common_columns;
use super::corrections::{apply_standard, correct_names};
use super::dialect::RuniDialect;
use super::grammar::prepare_tokens;
use super::lambdas::{NameCase, rename_parameters, replace_lists_of_parameters};
use super::named_windows::extend_windows;
use super::nesting::{reject_long_chains, reject_many_copies};
use super::resolve::{PlanProbe, Relation, resolve_names};
use super::template::Expander;
use crate::messages::{lower_first, not_allowed, syntax};
use datafusion::sql::sqlparser::ast;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::{
    Location, Span, Token, TokenWithSpan, Tokenizer, Word,
};
use runi_model::sql::{SqlBindings, SqlError};
use runi_model::types::DataType;
use std::ops::Range;

/// The maximum depth of nested expressions. Beyond it, the parser returns an error instead of
/// overflowing the stack.
const DEPTH_MAX: usize = 50;

/// The tokens of an expression or a query, with bound parameters.
#[derive(Debug)]
pub(crate) struct SqlText<'a> {
    text: &'a str,
    tokens: Vec<TokenWithSpan>,
}

impl<'a> SqlText<'a> {
    pub(crate) fn new(text: &'a str, bindings: &SqlBindings) -> Result<Self, Vec<SqlError>> {
        let tokens = Tokenizer::new(&RuniDialect::default(), text)
            .tokenize_with_location()
            .map_err(|error| {
                let start = offset(text, error.location);
                vec![syntax(
                    lower_first(&error.message),
                    Some(start..text.len().max(start)),
                )]
            })?;

        let mut bound = Vec::with_capacity(tokens.len());
        let mut errors = Vec::new();
        for token in tokens {
            let replacement = match &token.token {
                // In standard SQL, `1e9` is a float. DataFusion would make it a decimal, like
                // `0.05`.
                Token::Number(number, _) if number.contains(['e', 'E']) => {
                    value_tokens(&DataType::Float64, Some(&number.replace('_', "")))
                }
                Token::Placeholder(placeholder) if placeholder != "?" => {
                    parameter_tokens(placeholder.trim_start_matches('$'), bindings)
                }
                Token::Sharp => {
                    let help = "write `xor(a, b)` for an exclusive or, and a blank \
                         before the `#` of a comment";
                    Err(Box::new(not_allowed("`#` is not an operator", None, help)))
                }
                _ => {
                    bound.push(token);
                    continue;
                }
            };

            match replacement {
                Ok(tokens) => bound.extend(
                    tokens
                        .into_iter()
                        .map(|new| TokenWithSpan::new(new, token.span)),
                ),
                Err(error) => errors.push(SqlError {
                    range: Some(range(text, token.span)),
                    ..*error
                }),
            }
        }

        errors.extend(
            super::plugin_steps::expand(&mut bound, bindings, |span| range(text, span))
                .err()
                .map(|error| *error),
        );
        prepare_tokens(&mut bound);

        if errors.is_empty() {
            Ok(Self {
                text,
                tokens: bound,
            })
        } else {
            Err(errors)
        }
    }

    /// Parses an expression or a query with unbound parameters, and prints the tree.
    pub(crate) fn reprint(text: &'a str) -> Option<String> {
        let mut tokens = Tokenizer::new(&RuniDialect::default(), text)
            .tokenize_with_location()
            .ok()?;
        prepare_tokens(&mut tokens);
        let unbound = Self { text, tokens };
        reject_long_chains(&unbound).ok()?;

        let first = unbound.first_word().map(|(word, _)| word.keyword);
        let dialect = RuniDialect::default();
        let mut parser = unbound.parser(&dialect);
        let printed = match first {
            Some(Keyword::SELECT | Keyword::WITH | Keyword::FROM) => {
                parser.parse_query().ok()?.to_string()
            }
            _ => parser.parse_expr().ok()?.to_string(),
        };

        unbound.expect_end(&mut parser).ok()?;
        Some(printed)
    }

    /// Parses one scalar expression. Text after it is an error.
    pub(crate) fn parse_expr(&self) -> Result<ast::Expr, Vec<SqlError>> {
        use Keyword::{CREATE, DELETE, INSERT, SELECT, UPDATE, WITH};
        if let Some((word, range)) = self.first_word()
            && matches!(
                word.keyword,
                SELECT | WITH | INSERT | UPDATE | DELETE | CREATE
            )
        {
            let message = format!(
                "expected an expression, found `{}`",
                word.value.to_lowercase()
            );
            return Err(vec![not_allowed(
                message,
                Some(range),
                "write a value or a condition, such as `price > 0`",
            )]);
        }

        reject_long_chains(self)?;
        let dialect = RuniDialect::default();
        let mut parser = self.parser(&dialect);
        let mut expr = parser
            .parse_expr()
            .map_err(|error| vec![self.parse_error(&error)])?;
        self.expect_end(&mut parser)?;

        unchain_calls(&mut expr);
        rename_parameters(&mut expr, NameCase::Exact);
        apply_standard(&mut expr, &mut Expander::new(self))?;
        reject_many_copies(&expr, self)?;
        replace_lists_of_parameters(&mut expr);
        Ok(expr)
    }

    /// Parses one `select` or `with` that can read `views`. Text after it is an error.
    pub(crate) fn parse_query(
        &self,
        views: &[Relation],
        plan: PlanProbe<'_>,
    ) -> Result<ast::Query, Vec<SqlError>> {
        if let Some((word, range)) = self.first_word()
            && !matches!(
                word.keyword,
                Keyword::SELECT | Keyword::WITH | Keyword::FROM
            )
        {
            let message = format!(
                "expected `select` or `with`, found `{}`",
                word.value.to_lowercase()
            );
            return Err(vec![not_allowed(
                message,
                Some(range),
                "begin the query with `select` or `with`",
            )]);
        }

        reject_long_chains(self)?;
        let dialect = RuniDialect::default();
        let mut parser = self.parser(&dialect);
        let mut query = parser
            .parse_query()
            .map_err(|error| vec![self.parse_error(&error)])?;
        self.expect_end(&mut parser)?;

        let mut expander = Expander::new(self);
        unchain_calls(&mut query);
        rename_parameters(&mut query, NameCase::Ignored);
        let plan_resolved = |part| plan(self.standardize(part, &mut Expander::new(self)).ok()?);
        resolve_names(&mut query, views, &plan_resolved, &mut expander)
            .map_err(|error| vec![*error])?;
        self.standardize(*query, &mut expander)
    }

    /// Rewrites a query whose names are resolved into the form that the planner reads correctly.
    fn standardize(
        &self,
        mut query: ast::Query,
        expander: &mut Expander<'_>,
    ) -> Result<ast::Query, Vec<SqlError>> {
        extend_windows(&mut query);
        correct_names(&mut query);
        apply_standard(&mut query, expander)?;
        reject_many_copies(&query, self)?;
        replace_lists_of_parameters(&mut query);
        merge_common_columns(&mut query, self)?;
        Ok(query)
    }

    /// The byte range of a span; `None` if the parser did not record it.
    pub(crate) fn known_range(&self, span: Span) -> Option<Range<usize>> {
        (span != Span::empty()).then(|| self.with_closing_parentheses(self.range(span)))
    }

    pub(crate) fn range(&self, span: Span) -> Range<usize> {
        range(self.text, span)
    }

    /// Adds the minus sign before a range, because sqlparser does not include it in its spans.
    pub(crate) fn with_minus(&self, range: Range<usize>) -> Range<usize> {
        let before = self.text.get(..range.start).unwrap_or_default().trim_end();
        if before.ends_with('-') {
            before.len() - 1..range.end
        } else {
            range
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.text.len()
    }

    pub(crate) fn slice(&self, range: &Range<usize>) -> &'a str {
        self.text.get(range.clone()).unwrap_or_default()
    }

    /// The byte range of the first occurrence of an identifier.
    pub(crate) fn find_word(&self, name: &str) -> Option<Range<usize>> {
        let find = |matches: &dyn Fn(&Word) -> bool| {
            self.tokens().find_map(|token| match &token.token {
                Token::Word(word) if matches(word) => Some(self.range(token.span)),
                _ => None,
            })
        };
        find(&|word| word.value == name).or_else(|| {
            find(&|word| word.quote_style.is_none() && word.value.eq_ignore_ascii_case(name))
        })
    }

    /// The byte range of a token, if it occurs exactly once.
    pub(crate) fn find_only(&self, wanted: &Token) -> Option<Range<usize>> {
        let mut found = self.tokens().filter(|token| token.token == *wanted);
        let first = found.next()?;
        found.next().is_none().then(|| self.range(first.span))
    }

    /// Whether a source or a subquery has this alias, as in `trades t`.
    pub(crate) fn has_alias(&self, name: &str) -> bool {
        let tokens: Vec<&Token> = self.tokens().map(|token| &token.token).collect();
        tokens.windows(2).any(|pair| match pair {
            [Token::RParen, Token::Word(word)] => word.value == name,
            [Token::Word(before), Token::Word(word)] => {
                word.value == name && matches!(before.keyword, Keyword::AS | Keyword::NoKeyword)
            }
            _ => false,
        })
    }

    /// The alias of a table, as in `from trades t`.
    pub(crate) fn alias_of(&self, table: &str) -> Option<String> {
        let tokens: Vec<&Token> = self
            .tokens()
            .map(|token| &token.token)
            .filter(|token| !is_keyword(token, Keyword::AS))
            .collect();
        tokens.windows(3).find_map(|three| match three {
            [before, Token::Word(word), Token::Word(alias)] => {
                let is_table = matches!(before, Token::Comma)
                    || [Keyword::FROM, Keyword::JOIN]
                        .iter()
                        .any(|word| is_keyword(before, *word));
                (is_table && word.value == table && alias.keyword == Keyword::NoKeyword)
                    .then(|| alias.value.clone())
            }
            _ => None,
        })
    }

    /// The byte range of the first occurrence of a string or number literal.
    pub(crate) fn find_literal(&self, value: &str) -> Option<Range<usize>> {
        self.tokens().find_map(|token| match &token.token {
            Token::SingleQuotedString(written)
            | Token::EscapedStringLiteral(written)
            | Token::Number(written, _)
                if written == value =>
            {
                Some(self.range(token.span))
            }
            _ => None,
        })
    }

    /// The last `*` that selects columns, including the view in `trades.*`.
    pub(crate) fn last_wildcard(&self) -> Option<Range<usize>> {
        let tokens: Vec<&TokenWithSpan> = self.tokens().collect();
        (0..tokens.len()).rev().find_map(|at| {
            let token = tokens.get(at).filter(|token| token.token == Token::Mul)?;
            let before = tokens.get(at.checked_sub(1)?)?;
            let end = self.range(token.span).end;
            match &before.token {
                Token::Period => Some(self.range(tokens.get(at.checked_sub(2)?)?.span).start..end),
                Token::Comma => Some(self.range(token.span)),
                Token::Word(word)
                    if matches!(word.keyword, Keyword::SELECT | Keyword::DISTINCT) =>
                {
                    Some(self.range(token.span))
                }
                _ => None,
            }
        })
    }

    /// The tokens without whitespace.
    pub(crate) fn tokens(&self) -> impl Iterator<Item = &TokenWithSpan> {
        self.tokens
            .iter()
            .filter(|token| !matches!(token.token, Token::Whitespace(_)))
    }

    /// The first token, if it is a word.
    fn first_word(&self) -> Option<(&Word, Range<usize>)> {
        let first = self.tokens().next()?;
        let Token::Word(word) = &first.token else {
            return None;
        };
        Some((word, self.range(first.span)))
    }

    fn parser<'d>(&self, dialect: &'d RuniDialect) -> Parser<'d> {
        Parser::new(dialect)
            .with_recursion_limit(DEPTH_MAX)
            .with_tokens_with_locations(self.tokens.clone())
    }

    /// Returns an error if there is text after a complete expression or query. One `;` is allowed.
    fn expect_end(&self, parser: &mut Parser<'_>) -> Result<(), Vec<SqlError>> {
        let semicolon = parser.consume_token(&Token::SemiColon);
        let next = parser.peek_token();
        if next.token == Token::EOF {
            return Ok(());
        }
        let range = Some(self.range(next.span));
        Err(vec![if semicolon {
            not_allowed(
                "only one statement is allowed",
                range,
                "remove the `;` and everything after it",
            )
        } else {
            syntax(format!("unexpected `{}`", next.token), range)
        }])
    }

    /// sqlparser reports positions only in its messages: "Expected: …, found: … at Line: 1, Column:
    /// 9".
    fn parse_error(&self, error: &ParserError) -> SqlError {
        let message = match error {
            ParserError::TokenizerError(message) | ParserError::ParserError(message) => {
                message.as_str()
            }
            ParserError::RecursionLimitExceeded => "the SQL is nested too deeply",
        };

        let (message, position) = message
            .rsplit_once(" at Line: ")
            .map_or((message, None), |(message, position)| {
                (message, Some(position))
            });
        let location = position.and_then(|position| {
            let (line, column) = position.split_once(", Column: ")?;
            Some(Location {
                line: line.trim().parse().ok()?,
                column: column.trim().parse().ok()?,
            })
        });

        let message = lower_first(message)
            .replace("expected: ", "expected ")
            .replace("found: EOF", "found the end")
            .replace("found: ", "found ");
        if let Some(start) = self.text.find("{{").or_else(|| self.text.find("{%")) {
            let help =
                "write the name of the source or step itself, and parameters as `$name`".to_owned();
            return SqlError {
                help: Some(help),
                ..syntax(
                    "templates are not supported".to_owned(),
                    Some(start..start + 2),
                )
            };
        }

        let Some(location) = location else {
            let end = self.text.trim_end().len();
            return syntax(message, Some(end..end));
        };
        let found = self.tokens().find(|token| token.span.start == location);
        let start = offset(self.text, location);
        syntax(
            message,
            Some(found.map_or(start..start, |token| self.range(token.span))),
        )
    }

    /// Adds closing parentheses to a range, because sqlparser does not include them in the spans of
    /// calls and casts.
    fn with_closing_parentheses(&self, range: Range<usize>) -> Range<usize> {
        let mut end = range.end;
        for _ in 0..DEPTH_MAX {
            let depth = unclosed(self.text.get(range.start..end).unwrap_or_default());
            let rest = self.text.get(end..).unwrap_or_default();
            let blank = rest.len() - rest.trim_start().len();
            if depth == 0 || !rest.trim_start().starts_with(')') {
                break;
            }
            end += blank + 1;
        }
        range.start..end
    }
}

/// Makes words such as `user` ordinary names, so that a column can be called `user`. The parser
/// would read them as function calls without parentheses, but these functions do not exist.
pub(super) fn plain_name(token: &mut TokenWithSpan) {
    if let Token::Word(word) = &mut token.token
        && matches!(
            word.keyword,
            Keyword::USER
                | Keyword::CURRENT_USER
                | Keyword::SESSION_USER
                | Keyword::CURRENT_CATALOG
                | Keyword::LOCALTIME
                | Keyword::LOCALTIMESTAMP
        )
    {
        word.keyword = Keyword::NoKeyword;
    }
}

/// Makes `position` and `overlay` ordinary names if their arguments are separated by commas. The
/// parser would first look for the forms `position(… in …)` and `overlay(… placing …)`, and then
/// parse the arguments again, so the time would double with each level of nesting.
pub(super) fn plain_functions(tokens: &mut [TokenWithSpan]) {
    // For each open parenthesis: the index of the function, and the word that separates its
    // arguments.
    let mut open: Vec<Option<(usize, Keyword)>> = Vec::new();
    let mut before = None;
    let mut plain = Vec::new();

    for (index, token) in tokens.iter().enumerate() {
        match &token.token {
            Token::Whitespace(_) => continue,
            Token::LParen => open.push(before.take()),
            Token::RParen => plain.extend(open.pop().flatten().map(|(function, _)| function)),
            Token::Word(word) => {
                if let Some(innermost) = open.last_mut() {
                    innermost.take_if(|(_, separator)| *separator == word.keyword);
                }
                before = match word.keyword {
                    Keyword::POSITION => Some((index, Keyword::IN)),
                    Keyword::OVERLAY => Some((index, Keyword::PLACING)),
                    _ => None,
                };
                continue;
            }
            _ => {}
        }
        before = None;
    }

    for function in plain {
        if let Some(Token::Word(word)) = tokens.get_mut(function).map(|token| &mut token.token) {
            word.keyword = Keyword::NoKeyword;
        }
    }
}

/// The number of open parentheses at the end of a text, except those in quotes.
fn unclosed(text: &str) -> usize {
    let (mut depth, mut quote) = (0_usize, None);
    for byte in text.bytes() {
        match (quote, byte) {
            (Some(open), byte) if open == byte => quote = None,
            (None, b'\'' | b'"') => quote = Some(byte),
            (None, b'(') => depth += 1,
            (None, b')') => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    depth
}

/// The byte range of a span. sqlparser counts lines and columns from 1, and columns in characters.
fn range(text: &str, span: Span) -> Range<usize> {
    let start = offset(text, span.start);
    start..offset(text, span.end).max(start)
}

/// The byte offset of a location.
fn offset(text: &str, location: Location) -> usize {
    let mut start = 0;
    for _ in 1..location.line {
        match text.get(start..).and_then(|rest| rest.find('\n')) {
            Some(newline) => start += newline + 1,
            None => return text.len(),
        }
    }
    let line = text.get(start..).unwrap_or_default();
    let column = usize::try_from(location.column.saturating_sub(1)).unwrap_or(usize::MAX);
    line.char_indices()
        .nth(column)
        .map_or(text.len(), |(byte, _)| start + byte)
}

fn is_keyword(token: &Token, keyword: Keyword) -> bool {
    matches!(token, Token::Word(word) if word.keyword == keyword)
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_model::sql::{SqlBinding, SqlErrorKind};

    #[test]
    fn offsets_count_characters_and_lines() {
        let text = "é +\n  x";
        assert_eq!(offset(text, Location { line: 1, column: 3 }), 3);
        assert_eq!(offset(text, Location { line: 2, column: 3 }), 7);
        assert_eq!(offset(text, Location { line: 9, column: 1 }), text.len());
    }

    #[test]
    fn a_parameter_cannot_change_the_rest() {
        let text = Some("1); drop table x --".to_owned());
        let bindings = vec![(
            "p".to_owned(),
            SqlBinding::Value {
                ty: DataType::String,
                text,
            },
        )];
        let sql = SqlText::new("name = $p", &bindings).unwrap();
        assert_eq!(
            sql.parse_expr().unwrap().to_string(),
            "name = '1); drop table x --'"
        );
    }

    #[test]
    fn errors_point_at_the_token() {
        let errors = SqlText::new("a > > 1", &Vec::new())
            .unwrap()
            .parse_expr()
            .unwrap_err();
        assert_eq!(errors[0].range, Some(4..5));
        let errors = SqlText::new("a > 1 b", &Vec::new())
            .unwrap()
            .parse_expr()
            .unwrap_err();
        assert_eq!(
            (errors[0].range.clone(), &errors[0].kind),
            (Some(6..7), &SqlErrorKind::Syntax)
        );
        let errors = SqlText::new("a > $x + $y", &Vec::new()).unwrap_err();
        assert_eq!(
            errors
                .iter()
                .map(|error| error.range.clone().unwrap())
                .collect::<Vec<_>>(),
            [4..6, 9..11]
        );
    }
}
