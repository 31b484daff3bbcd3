//! Parses and normalizes typed literals.

use runi_model::scalar::{Date, InvalidDate};
use runi_model::types::DataType;
use serde_json::Value;

/// Why a string is not a literal of a type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LiteralError {
    #[error("expected `true` or `false`")]
    NotBoolean,
    #[error("expected a number, such as `0.5`")]
    NotFloat,
    #[error("expected a whole number")]
    NotInteger,
    #[error("must be between {min} and {max}")]
    OutOfRange { min: i128, max: i128 },
    #[error("expected a decimal number, such as `12.50`")]
    NotDecimal,
    #[error("more than {scale} decimal places")]
    ScaleExceeded { scale: usize },
    #[error("more than {digits} digits before the decimal point")]
    PrecisionExceeded { digits: usize },
    #[error("expected one of {values}")]
    NotInEnum { values: String },
    #[error("expected `HH:MM:SS`")]
    NotTime,
    #[error("expected `YYYY-MM-DDTHH:MM:SS`")]
    NotTimestamp,
    #[error("expected `T` between date and time")]
    MissingTimeSeparator,
    #[error("expected an offset such as `+01:00` or `Z` after the time")]
    InvalidOffset,
    #[error("expected pairs of hexadecimal digits, such as `00ff`")]
    NotHexadecimal,
    #[error("expected a JSON array")]
    NotArray,
    #[error("expected a JSON object")]
    NotObject,
    #[error("unknown field `{name}`")]
    UnknownField { name: String },
    #[error("`{other}` is not of type `{ty}`")]
    TypeMismatch { other: String, ty: DataType },
    #[error("this type has no literals")]
    UnsupportedType,
    #[error("expected JSON, such as `{example}`")]
    NotJson { example: &'static str },
    #[error("{0}")]
    Date(InvalidDate),
}

/// The canonical form of `text` as a value of type `ty`.
///
/// # Errors
/// When `text` is not a valid literal of the type.
pub fn parse(text: &str, ty: &DataType) -> Result<String, LiteralError> {
    if let Some((min, max)) = ty.integer_bounds() {
        return integer(text, min, max);
    }

    match ty {
        DataType::Boolean => match text {
            "true" | "false" => Ok(text.to_owned()),
            _ => Err(LiteralError::NotBoolean),
        },
        DataType::Float32 | DataType::Float64 => match text.parse::<f64>() {
            Ok(value) if value.is_finite() => Ok(text.to_owned()),
            _ => Err(LiteralError::NotFloat),
        },
        DataType::Decimal { precision, scale } => decimal(text, *precision, *scale),
        DataType::String => Ok(text.to_owned()),
        DataType::Enum(values) => {
            if values.iter().any(|value| value == text) {
                Ok(text.to_owned())
            } else {
                Err(LiteralError::NotInEnum {
                    values: values.join(", "),
                })
            }
        }
        DataType::Date => text
            .parse::<Date>()
            .map(|date| date.to_string())
            .map_err(LiteralError::Date),
        DataType::Timestamp { .. } => timestamp(text),
        DataType::Time => time(text).map(|()| text.to_owned()),
        DataType::Json => match serde_json::from_str::<serde::de::IgnoredAny>(text) {
            Ok(_) => Ok(text.to_owned()),
            Err(_) => Err(LiteralError::NotJson { example: "{}" }),
        },
        DataType::Unknown => Ok(text.to_owned()),
        _ => Err(LiteralError::UnsupportedType),
    }
}

fn integer(text: &str, min: i128, max: i128) -> Result<String, LiteralError> {
    match text.parse::<i128>() {
        Ok(value) if (min..=max).contains(&value) => Ok(value.to_string()),
        Ok(_) => Err(LiteralError::OutOfRange { min, max }),
        Err(_) => Err(LiteralError::NotInteger),
    }
}

fn decimal(text: &str, precision: u8, scale: i8) -> Result<String, LiteralError> {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (whole, rest) = digits.split_once('.').unwrap_or((digits, ""));
    let is_digits = |part: &str| part.bytes().all(|b| b.is_ascii_digit());
    if (whole.is_empty() && rest.is_empty()) || !is_digits(whole) || !is_digits(rest) {
        return Err(LiteralError::NotDecimal);
    }
    let rest = rest.trim_end_matches('0');
    let whole = whole.trim_start_matches('0');
    let scale = usize::try_from(scale).unwrap_or(0);
    if rest.len() > scale {
        return Err(LiteralError::ScaleExceeded { scale });
    }
    if whole.len() + scale > usize::from(precision) {
        return Err(LiteralError::PrecisionExceeded {
            digits: usize::from(precision).saturating_sub(scale),
        });
    }
    Ok(text.to_owned())
}

fn time(text: &str) -> Result<(), LiteralError> {
    let (clock, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let mut parts = clock.split(':');
    for limit in [24_u32, 60, 60] {
        let part = parts.next().ok_or(LiteralError::NotTime)?;
        let is_valid = part.len() == 2
            && part.bytes().all(|b| b.is_ascii_digit())
            && part.parse::<u32>().is_ok_and(|n| n < limit);
        if !is_valid {
            return Err(LiteralError::NotTime);
        }
    }
    if parts.next().is_some()
        || fraction.is_empty()
        || !fraction.bytes().all(|b| b.is_ascii_digit())
    {
        return Err(LiteralError::NotTime);
    }
    Ok(())
}

fn timestamp(text: &str) -> Result<String, LiteralError> {
    let date = text.get(..10).ok_or(LiteralError::NotTimestamp)?;
    date.parse::<Date>().map_err(LiteralError::Date)?;
    let Some(rest) = text.get(10..).filter(|rest| !rest.is_empty()) else {
        return Ok(text.to_owned());
    };

    let rest = rest
        .strip_prefix(['T', ' '])
        .ok_or(LiteralError::MissingTimeSeparator)?;
    let clock = rest.strip_suffix('Z').unwrap_or(rest);
    let (clock, offset) = clock
        .rfind(['+', '-'])
        .and_then(|at| clock.split_at_checked(at))
        .unwrap_or((clock, ""));
    time(clock)?;

    let is_offset = || {
        let (hours, minutes) = offset.get(1..)?.split_at_checked(2)?;
        time(&format!(
            "{hours}:{}:00",
            minutes
                .strip_prefix(':')
                .unwrap_or(if minutes.is_empty() { "00" } else { minutes })
        ))
        .ok()
    };

    if !offset.is_empty() && (rest.ends_with('Z') || is_offset().is_none()) {
        return Err(LiteralError::InvalidOffset);
    }
    Ok(text.to_owned())
}

/// Checks the default of a field: a literal, hexadecimal digits for `binary`, or JSON for lists,
/// structs and maps.
///
/// # Errors
/// When `text` is not a valid default for the type.
pub(crate) fn check_default(text: &str, ty: &DataType) -> Result<(), LiteralError> {
    match ty {
        DataType::List(_) | DataType::Struct(_) | DataType::Map(..) => {
            let value = serde_json::from_str(text).map_err(|_| LiteralError::NotJson {
                example: if matches!(ty, DataType::List(_)) {
                    "[]"
                } else {
                    "{}"
                },
            })?;
            check_json(&value, ty)
        }
        DataType::Binary => check_hexadecimal(text),
        ty => parse(text, ty).map(drop),
    }
}

/// Checks a JSON value against a type. Null is valid for every type.
fn check_json(value: &Value, ty: &DataType) -> Result<(), LiteralError> {
    match (value, ty) {
        (Value::Null, _) | (_, DataType::Json) => Ok(()),
        (Value::Array(items), DataType::List(item)) => {
            items.iter().try_for_each(|value| check_json(value, item))
        }
        (Value::Object(entries), DataType::Map(key, item)) => entries
            .iter()
            .try_for_each(|(name, value)| parse(name, key).and_then(|_| check_json(value, item))),
        (Value::Object(entries), DataType::Struct(parts)) => {
            entries.iter().try_for_each(|(name, value)| {
                let (_, ty) = parts
                    .iter()
                    .find(|(known, _)| known == name)
                    .ok_or_else(|| LiteralError::UnknownField {
                        name: name.to_owned(),
                    })?;
                check_json(value, ty)
            })
        }
        (_, DataType::List(_)) => Err(LiteralError::NotArray),
        (_, DataType::Struct(_) | DataType::Map(..)) => Err(LiteralError::NotObject),
        (Value::String(text), DataType::Binary) => check_hexadecimal(text),
        (Value::Bool(_), DataType::Boolean) => Ok(()),
        (Value::Number(number), ty) if ty.is_numeric() => parse(&number.to_string(), ty).map(drop),
        (Value::String(text), ty)
            if !ty.is_numeric() && *ty != DataType::Boolean
                || matches!(ty, DataType::Decimal { .. }) =>
        {
            parse(text, ty).map(drop)
        }
        (other, ty) => Err(LiteralError::TypeMismatch {
            other: other.to_string(),
            ty: ty.clone(),
        }),
    }
}

fn check_hexadecimal(text: &str) -> Result<(), LiteralError> {
    let is_valid = text.len().is_multiple_of(2) && text.bytes().all(|b| b.is_ascii_hexdigit());
    if is_valid {
        Ok(())
    } else {
        Err(LiteralError::NotHexadecimal)
    }
}

/// Compares two literals of one ordered type. `None` if they cannot be compared.
pub(crate) fn compare(a: &str, b: &str, ty: &DataType) -> Option<std::cmp::Ordering> {
    if ty.is_numeric() {
        return a.parse::<f64>().ok()?.partial_cmp(&b.parse::<f64>().ok()?);
    }
    // ISO dates and times sort as text.
    Some(a.cmp(b))
}

/// An example value, for typing the body of a step before its parameters are known.
pub(crate) fn example(ty: &DataType) -> Option<String> {
    Some(match ty {
        DataType::Boolean => "true".to_owned(),
        DataType::String => "a".to_owned(),
        DataType::Json => "{}".to_owned(),
        DataType::Enum(values) => values.first().cloned().unwrap_or_default(),
        DataType::Date => "2000-01-01".to_owned(),
        DataType::Time => "00:00:00".to_owned(),
        DataType::Timestamp { .. } => "2000-01-01T00:00:00".to_owned(),
        other if other.is_numeric() => "1".to_owned(),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_of_lists_structs_and_maps_are_json() {
        let list = DataType::List(Box::new(DataType::Struct(vec![
            ("id".to_owned(), DataType::Int32),
            ("on".to_owned(), DataType::Date),
            ("raw".to_owned(), DataType::Binary),
        ])));
        for good in [
            "[]",
            r#"[{"id": 1, "on": "2020-01-31", "raw": "00fF"}, null, {}]"#,
        ] {
            assert_eq!(check_default(good, &list), Ok(()), "{good}");
        }

        for bad in [
            "",
            "{}",
            "[1]",
            r#"[{"id": "1"}]"#,
            r#"[{"no": 1}]"#,
            r#"[{"on": "2020-02-31"}]"#,
            r#"[{"raw": "0"}]"#,
        ] {
            assert!(check_default(bad, &list).is_err(), "{bad}");
        }

        let map = DataType::Map(Box::new(DataType::Int8), Box::new(DataType::Boolean));
        assert!(
            check_default(r#"{"7": true}"#, &map).is_ok()
                && check_default(r#"{"x": true}"#, &map).is_err()
                && check_default(r#"{"7": 1}"#, &map).is_err()
        );
        assert!(
            check_default("", &DataType::Binary).is_ok()
                && check_default("7", &DataType::Int8).is_ok()
                && check_default("x", &DataType::Int8).is_err()
        );
    }

    #[test]
    fn literals_must_fit_their_type() {
        assert_eq!(parse("007", &DataType::Int32), Ok("7".to_owned()));
        assert!(parse("300", &DataType::UInt8).is_err());
        assert!(
            parse(
                "1.234",
                &DataType::Decimal {
                    precision: 5,
                    scale: 2
                }
            )
            .is_err()
        );
        assert!(
            parse(
                "1.230",
                &DataType::Decimal {
                    precision: 5,
                    scale: 2
                }
            )
            .is_ok()
        );
        assert!(parse("2021-02-29", &DataType::Date).is_err());

        let timestamp = DataType::Timestamp {
            unit: runi_model::types::TimeUnit::Microsecond,
            zone: None,
        };
        for offset in ["", "Z", "+02:00", "-0530", "+02"] {
            assert!(
                parse(&format!("2024-02-29T10:00:00{offset}"), &timestamp).is_ok(),
                "{offset}"
            );
        }
        for offset in [
            "+banana", "+", "+2", "+02:00Z", "+02:60", "+25:00", "+02::0", "+é",
        ] {
            assert!(
                parse(&format!("2024-02-29T10:00:00{offset}"), &timestamp).is_err(),
                "{offset}"
            );
        }

        assert!(parse("buy", &DataType::Enum(vec!["buy".to_owned()])).is_ok());
    }
}
