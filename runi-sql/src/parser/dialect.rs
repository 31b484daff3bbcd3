//! The SQL dialect: the generic dialect of sqlparser, with the operators and type names of PostgreSQL
//! and DuckDB, and the types of contracts.

use super::calls::call_with;
use super::grammar::BETWEEN_SYMMETRIC;
use super::lambdas::{begins_comprehension, lambda_arrow, parse_body, parse_comprehension};
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef, TimeUnit};
use datafusion::common::Result;
use datafusion::logical_expr::planner::TypePlanner;
use datafusion::sql::sqlparser::ast::{
    ArrayElemTypeDef, BinaryOperator, DataType as SqlType, ExactNumberInfo, Expr, ObjectName,
    TimezoneInfo, UnaryOperator,
};
use datafusion::sql::sqlparser::dialect::{Dialect, GenericDialect, Precedence};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;
use std::any::TypeId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum depth of nested operands. The parser itself allows fewer nested expressions.
const OPERANDS_MAX: usize = 200;

/// The precedence of `^`: above `*`, and below `::` and a unary minus.
const POWER_PRECEDENCE: u8 = 45;

/// The generic dialect with these differences: `@` and `#` are never part of a word (`a@>b`
/// contains an operator), backticks do not quote, `$name` is always a parameter, and some operators
/// have another precedence.
///
/// Use a new value for each text, because it remembers where parsing failed.
#[derive(Debug, Default)]
pub(crate) struct RuniDialect {
    /// The errors of operands, by the index of their first token. After an error, the parser tries
    /// `ceil(…` again as an ordinary function. Without this memory, the time would double with each
    /// level of nesting.
    failed: RefCell<BTreeMap<usize, ParserError>>,
    /// The operand that [`Dialect::parse_prefix`] has passed back to the parser.
    entered: Cell<Option<usize>>,
    /// The number of operands that are being parsed. The parser has no limit for
    /// `interval interval …`.
    depth: Cell<usize>,
}

impl Dialect for RuniDialect {
    /// Only SQL Server reserves `top`.
    fn is_column_alias(&self, keyword: &Keyword, parser: &mut Parser<'_>) -> bool {
        *keyword == Keyword::TOP || GenericDialect {}.is_column_alias(keyword, parser)
    }

    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
        let start = parser.index();
        if self.entered.take() == Some(start) {
            return None;
        }
        if let Some(error) = self.failed.borrow().get(&start) {
            return Some(Err(error.clone()));
        }
        let depth = self.depth.get();
        if depth >= OPERANDS_MAX {
            return Some(Err(ParserError::RecursionLimitExceeded));
        }
        self.depth.set(depth + 1);
        let parsed = parse_plain_operand(parser).unwrap_or_else(|| {
            self.entered.set(Some(start));
            parser.parse_prefix()
        });
        self.depth.set(depth);
        if let Err(error) = &parsed {
            self.failed.borrow_mut().insert(start, error.clone());
        }
        Some(parsed)
    }

    /// The parser would read everything after `is distinct from` as its operand, and the first item
    /// of `in ((select …), 1)` as the whole list.
    fn parse_infix(
        &self,
        parser: &mut Parser<'_>,
        left: &Expr,
        _: u8,
    ) -> Option<Result<Expr, ParserError>> {
        use Keyword::{DISTINCT, FROM, IS, NOT};
        if begins_with_item_in_parentheses(parser) {
            return Some(parse_list(parser, left));
        }

        if let Some(parsed) = parse_range_or_list_test(parser, left).transpose() {
            return Some(parsed);
        }

        if let Some(test) = postfix_null_test(parser) {
            parser.advance_token();
            return Some(Ok(test(Box::new(left.clone()))));
        }

        let negated = parser.parse_keywords(&[IS, NOT, DISTINCT, FROM]);
        if !negated && !parser.parse_keywords(&[IS, DISTINCT, FROM]) {
            return None;
        }

        let left = Box::new(left.clone());
        let right = parser
            .parse_subexpr(self.prec_value(Precedence::Is))
            .map(Box::new);
        Some(right.map(|right| {
            if negated {
                Expr::IsNotDistinctFrom(left, right)
            } else {
                Expr::IsDistinctFrom(left, right)
            }
        }))
    }

    /// In PostgreSQL and DuckDB, `||` and the bitwise operators have one precedence, below `+`. The
    /// operators for JSON have it in PostgreSQL.
    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        use Token::{
            Ampersand, Arrow, ArrowAt, AtArrow, HashArrow, HashLongArrow, LongArrow, Pipe,
            Question, QuestionAnd, QuestionPipe, ShiftLeft, ShiftRight, StringConcat,
        };
        let next = parser.peek_token_ref();
        if next.token == Token::Caret {
            return Some(Ok(POWER_PRECEDENCE));
        }
        if postfix_null_test(parser).is_some() {
            return Some(Ok(self.prec_value(Precedence::Is)));
        }
        matches!(
            next.token,
            Ampersand
                | Arrow
                | ArrowAt
                | AtArrow
                | HashArrow
                | HashLongArrow
                | LongArrow
                | Pipe
                | Question
                | QuestionAnd
                | QuestionPipe
                | ShiftLeft
                | ShiftRight
                | StringConcat
        )
        .then(|| Ok(self.prec_value(Precedence::Pipe)))
    }

    // The parser supports many features only for the type id of the generic dialect.
    fn dialect(&self) -> TypeId {
        TypeId::of::<GenericDialect>()
    }

    fn is_identifier_start(&self, ch: char) -> bool {
        ch.is_alphabetic() || ch == '_'
    }

    fn is_identifier_part(&self, ch: char) -> bool {
        ch.is_alphanumeric() || ch == '_'
    }

    fn is_delimited_identifier_start(&self, ch: char) -> bool {
        ch == '"'
    }

    fn supports_dollar_placeholder(&self) -> bool {
        true
    }

    fn supports_comma_separated_trim(&self) -> bool {
        true
    }

    fn supports_dictionary_syntax(&self) -> bool {
        true
    }

    fn supports_named_fn_args_with_assignment_operator(&self) -> bool {
        true
    }

    fn supports_from_first_select(&self) -> bool {
        true
    }

    fn supports_order_by_all(&self) -> bool {
        true
    }

    fn supports_projection_trailing_commas(&self) -> bool {
        true
    }

    fn supports_group_by_expr(&self) -> bool {
        true
    }

    fn supports_left_associative_joins_without_parens(&self) -> bool {
        true
    }

    fn supports_window_function_null_treatment_arg(&self) -> bool {
        true
    }

    fn supports_window_clause_named_window_reference(&self) -> bool {
        true
    }

    fn supports_select_wildcard_except(&self) -> bool {
        true
    }

    fn supports_select_wildcard_exclude(&self) -> bool {
        true
    }

    fn supports_select_wildcard_replace(&self) -> bool {
        true
    }

    fn supports_select_wildcard_rename(&self) -> bool {
        true
    }

    fn supports_numeric_literal_underscores(&self) -> bool {
        true
    }

    fn support_map_literal_syntax(&self) -> bool {
        true
    }

    fn allow_extract_custom(&self) -> bool {
        true
    }

    fn allow_extract_single_quotes(&self) -> bool {
        true
    }

    fn supports_filter_during_aggregation(&self) -> bool {
        true
    }

    fn supports_within_after_array_aggregation(&self) -> bool {
        true
    }

    fn supports_parens_around_table_factor(&self) -> bool {
        true
    }

    fn supports_values_as_table_factor(&self) -> bool {
        true
    }

    fn supports_bitwise_shift_operators(&self) -> bool {
        true
    }

    fn supports_nested_comments(&self) -> bool {
        true
    }

    fn supports_string_escape_constant(&self) -> bool {
        true
    }

    fn supports_array_typedef_with_brackets(&self) -> bool {
        true
    }
}

/// Parses a literal, a negation, or a name or a call that is not a keyword. The parser would first try each of
/// them as a type name, as in `date '2026-01-05'`, and format an error that it then discards.
fn parse_plain_operand(parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
    let first = parser.peek_token_ref();
    let name = match &first.token {
        Token::Number(..) | Token::SingleQuotedString(_) => {
            return Some(parser.parse_value().map(Expr::Value));
        }
        Token::Minus | Token::Tilde => {
            let (op, precedence) = match first.token {
                Token::Minus => (UnaryOperator::Minus, POWER_PRECEDENCE),
                _ => (
                    UnaryOperator::BitwiseNot,
                    GenericDialect.prec_value(Precedence::Pipe),
                ),
            };
            parser.advance_token();
            let operand = parser.parse_subexpr(precedence).map(Box::new);
            return Some(operand.map(|expr| Expr::UnaryOp { op, expr }));
        }
        Token::PGSquareRoot | Token::PGCubeRoot | Token::AtSign => {
            let operator = parser.next_token();
            let function = match operator.token {
                Token::PGSquareRoot => "sqrt",
                Token::PGCubeRoot => "cbrt",
                _ => "abs",
            };
            let operand = parser.parse_subexpr(GenericDialect.prec_value(Precedence::Pipe));
            return Some(operand.map(|it| call_with(function, operator.span, [it])));
        }
        Token::LBracket if begins_comprehension(parser) => {
            return Some(parse_comprehension(parser));
        }
        // A word such as `_utf8` can introduce a string.
        Token::Word(word) if word.keyword == Keyword::NoKeyword && !word.value.starts_with('_') => {
            word.to_ident(first.span)
        }
        _ => return None,
    };

    parser.advance_token();
    Some(match &parser.peek_token_ref().token {
        Token::LParen => parser.parse_function(ObjectName::from(vec![name])),
        arrow @ Token::CustomBinaryOperator(_) if *arrow == lambda_arrow() => {
            parser.advance_token();
            parse_body(parser, name)
        }
        _ => Ok(Expr::Identifier(name)),
    })
}

/// Parses `[not] between symmetric a and b` and `[not] in [a, b]`. `None` for other operators.
fn parse_range_or_list_test(
    parser: &mut Parser<'_>,
    left: &Expr,
) -> Result<Option<Expr>, ParserError> {
    let negated = parser.peek_keyword(Keyword::NOT);
    let skipped = usize::from(negated);
    let is = |position: usize, keyword| {
        let token = &parser.peek_nth_token_ref(skipped + position).token;
        matches!(token, Token::Word(word) if word.keyword == keyword)
    };
    let is_range = is(0, Keyword::BETWEEN) && is(1, Keyword::SYMMETRIC);
    let is_list =
        is(0, Keyword::IN) && parser.peek_nth_token_ref(skipped + 1).token == Token::LBracket;
    if !is_range && !is_list {
        return Ok(None);
    }

    (0..=skipped + usize::from(is_range)).for_each(|_| parser.advance_token());
    let left = Box::new(left.clone());
    let precedence = GenericDialect.prec_value(Precedence::Between);
    let first = parser.parse_subexpr(precedence)?;

    let test = if is_range {
        parser.expect_keyword(Keyword::AND)?;
        let bounds = vec![first, parser.parse_subexpr(precedence)?];
        Expr::BinaryOp {
            left,
            op: BinaryOperator::Custom(BETWEEN_SYMMETRIC.to_owned()),
            right: Box::new(Expr::Tuple(bounds)),
        }
    } else {
        Expr::AnyOp {
            left,
            compare_op: BinaryOperator::Eq,
            right: Box::new(first),
            is_some: false,
        }
    };
    Ok(Some(match negated {
        true => Expr::UnaryOp {
            op: UnaryOperator::Not,
            expr: Box::new(test),
        },
        false => test,
    }))
}

/// The constructor of the test, if the next token is `isnull` or `notnull`.
fn postfix_null_test(parser: &Parser<'_>) -> Option<fn(Box<Expr>) -> Expr> {
    match &parser.peek_token_ref().token {
        Token::Word(word) if word.quote_style.is_some() => None,
        Token::Word(word) if word.value.eq_ignore_ascii_case("isnull") => Some(Expr::IsNull),
        Token::Word(word) if word.value.eq_ignore_ascii_case("notnull") => Some(Expr::IsNotNull),
        _ => None,
    }
}

/// Whether the next tokens are `in ((…),` or `not in ((…),`.
fn begins_with_item_in_parentheses(parser: &Parser<'_>) -> bool {
    let token = |index| &parser.token_at(index).token;
    let mut tokens = (parser.index()..)
        .map(token)
        .filter(|token| !matches!(token, Token::Whitespace(_)))
        .peekable();
    let is = |token: &Token, keyword| matches!(token, Token::Word(word) if word.keyword == keyword);
    tokens.next_if(|token| is(token, Keyword::NOT));
    if !tokens.next().is_some_and(|token| is(token, Keyword::IN))
        || tokens.next() != Some(&Token::LParen)
    {
        return false;
    }

    let mut depth = 0_usize;
    let mut ends_item = |token: &Token| {
        match token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0 || *token == Token::EOF
    };
    tokens.find(|token| ends_item(token)) == Some(&Token::RParen)
        && tokens.next() == Some(&Token::Comma)
}

/// Parses `in (…)` or `not in (…)`.
fn parse_list(parser: &mut Parser<'_>, left: &Expr) -> Result<Expr, ParserError> {
    let negated = parser.parse_keyword(Keyword::NOT);
    parser.expect_keyword(Keyword::IN)?;
    parser.expect_token(&Token::LParen)?;
    let list = parser.parse_comma_separated(Parser::parse_expr)?;
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::InList {
        expr: Box::new(left.clone()),
        list,
        negated,
    })
}

/// Adds the type names of contracts, PostgreSQL and DuckDB. As in both databases, `timestamp` has
/// microseconds and `int8` has 8 bytes.
#[derive(Debug)]
pub(crate) struct ContractTypes;

impl TypePlanner for ContractTypes {
    fn plan_type_field(&self, ty: &SqlType) -> Result<Option<FieldRef>> {
        Ok(arrow_type(ty).map(|ty| Arc::new(Field::new("", ty, true))))
    }
}

fn arrow_type(ty: &SqlType) -> Option<ArrowType> {
    Some(match ty {
        SqlType::Int16 => ArrowType::Int16,
        SqlType::Int32 => ArrowType::Int32,
        SqlType::Int64 | SqlType::Int8(None) => ArrowType::Int64,
        SqlType::UInt8 | SqlType::UTinyInt => ArrowType::UInt8,
        SqlType::UInt16 | SqlType::USmallInt => ArrowType::UInt16,
        SqlType::UInt32 => ArrowType::UInt32,
        SqlType::UInt64 | SqlType::UBigInt => ArrowType::UInt64,
        SqlType::Float32 => ArrowType::Float32,
        SqlType::Float64
        | SqlType::Float(ExactNumberInfo::None | ExactNumberInfo::Precision(25..)) => {
            ArrowType::Float64
        }
        SqlType::HugeInt => ArrowType::Decimal128(38, 0),
        SqlType::CharacterVarying(_) => ArrowType::Utf8View,
        SqlType::Custom(name, _) if name.to_string().eq_ignore_ascii_case("bpchar") => {
            ArrowType::Utf8View
        }
        SqlType::Datetime(None) => ArrowType::Timestamp(TimeUnit::Microsecond, None),
        SqlType::JSON | SqlType::JSONB => runi_io::json::layout(),
        SqlType::Binary(_) | SqlType::Varbinary(_) | SqlType::Bytea | SqlType::Blob(_) => {
            ArrowType::BinaryView
        }
        SqlType::Time(_, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => {
            ArrowType::Time64(TimeUnit::Microsecond)
        }
        SqlType::Timestamp(precision, zone) => {
            let unit = match precision {
                None | Some(6) => TimeUnit::Microsecond,
                Some(0) => TimeUnit::Second,
                Some(3) => TimeUnit::Millisecond,
                Some(9) => TimeUnit::Nanosecond,
                Some(_) => return None,
            };
            let zone = matches!(zone, TimezoneInfo::Tz | TimezoneInfo::WithTimeZone)
                .then(|| Arc::from("UTC"));
            ArrowType::Timestamp(unit, zone)
        }
        SqlType::Array(
            ArrayElemTypeDef::AngleBracket(item) | ArrayElemTypeDef::SquareBracket(item, None),
        ) => ArrowType::List(Arc::new(Field::new_list_field(arrow_type(item)?, true))),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_operands_are_parsed_as_in_the_generic_dialect() {
        let parse = |dialect: &dyn Dialect, sql: &str| {
            let mut parser = Parser::new(dialect).try_with_sql(sql).unwrap();
            // Unlike `==`, the debug format includes the spans.
            format!("{:?}", parser.parse_expr())
        };

        for sql in [
            "price * 2.5 > 10 and note <> 'it''s'",
            "orders.tags[1] = \"Mixed Case\"",
            "my_function (price, other_function('a'), 1) over (partition by shop)",
            "shop.my_function(price)",
            "sold_on > date '2026-01-05'",
            "_utf8 'text'",
            "my_function(price",
        ] {
            let expected = parse(&GenericDialect {}, sql);
            assert_eq!(parse(&RuniDialect::default(), sql), expected, "{sql}");
        }
    }
}
