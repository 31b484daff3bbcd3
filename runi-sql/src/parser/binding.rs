//! Converts the values of parameters to SQL tokens.

use super::dialect::RuniDialect;
use crate::functions::local_day::START_OF_DAY;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};
use runi_model::interval::split_local_date;
use runi_model::sql::{SqlBinding, SqlBindings, SqlError, SqlErrorKind};
use runi_model::types::{DataType, TimeUnit};

/// The tokens that replace the parameter `$name`. Errors have no span.
pub(super) fn parameter_tokens(
    name: &str,
    bindings: &SqlBindings,
) -> Result<Vec<Token>, Box<SqlError>> {
    match bindings.iter().find(|(bound, _)| bound == name) {
        Some((_, SqlBinding::Column(name) | SqlBinding::Table(name))) => {
            Ok(vec![Token::make_word(name, Some('"'))])
        }
        Some((_, SqlBinding::Value { ty, text })) => value_tokens(ty, text.as_deref()),
        Some((_, SqlBinding::Function(_))) | None => Err(Box::new(SqlError {
            kind: SqlErrorKind::UnknownParameter {
                name: name.to_owned(),
            },
            message: format!("unknown parameter `${name}`"),
            range: None,
            help: None,
        })),
    }
}

/// The tokens for a typed value: a text literal, or a `cast` of one. The text `None` is null.
pub(super) fn value_tokens(ty: &DataType, text: Option<&str>) -> Result<Vec<Token>, Box<SqlError>> {
    let local_date = text
        .filter(|_| *ty == DataType::Date)
        .and_then(split_local_date);
    let value = match (local_date, text) {
        // The call tells type coercion in which zone the date starts.
        (Some((date, zone)), _) => [
            vec![Token::make_word(START_OF_DAY, None), Token::LParen],
            value_tokens(ty, Some(date))?,
            vec![
                Token::Comma,
                Token::SingleQuotedString(zone.to_string()),
                Token::RParen,
            ],
        ]
        .concat(),
        (None, Some(text)) => vec![Token::SingleQuotedString(text.to_owned())],
        (None, None) => vec![Token::make_keyword("NULL")],
    };
    if ty.is_textual() && text.is_some() {
        return Ok(value);
    }

    let failed = |message| {
        Box::new(SqlError {
            kind: SqlErrorKind::Type,
            message,
            range: None,
            help: None,
        })
    };
    let name =
        sql_type(ty).ok_or_else(|| failed(format!("a parameter cannot have the type `{ty}`")))?;
    let name = Tokenizer::new(&RuniDialect::default(), &name)
        .tokenize()
        .map_err(|error| failed(error.message))?;

    Ok([
        vec![Token::make_keyword("CAST"), Token::LParen],
        value,
        vec![Token::make_keyword("AS")],
        name,
        vec![Token::RParen],
    ]
    .concat())
}

/// The SQL name of a type, for `cast`. `None` for types that SQL cannot name.
fn sql_type(ty: &DataType) -> Option<String> {
    Some(match ty {
        DataType::Timestamp { unit, zone } => {
            let digits = match unit {
                TimeUnit::Second => "(0)",
                TimeUnit::Millisecond => "(3)",
                TimeUnit::Microsecond => "",
                TimeUnit::Nanosecond => "(9)",
            };
            match zone.as_deref() {
                None => format!("timestamp{digits}"),
                Some("UTC") => format!("timestamp{digits} with time zone"),
                Some(_) => return None,
            }
        }
        DataType::List(_)
        | DataType::Struct(_)
        | DataType::Map(..)
        | DataType::Null
        | DataType::Unknown => return None,
        DataType::String | DataType::Enum(_) => "text".to_owned(),
        DataType::Int8 => "tinyint".to_owned(),
        DataType::Binary => "bytea".to_owned(),
        scalar => scalar.to_string(),
    })
}
