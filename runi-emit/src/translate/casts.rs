//! Casts and literals.

use super::{bare, is_float, matches, scale};
use crate::dialect::{Dialect, second_digits};
use crate::{Expressed, quote};
use runi_model::types::DataType;

/// `None` is null.
pub(crate) fn literal(dialect: &dyn Dialect, text: Option<&str>, ty: &DataType) -> Expressed<String> {
    let sql = match text {
        None => "null".to_owned(),
        Some(text) if text.contains('\0') => return Err("a text with a zero byte".to_owned()),
        Some(text @ ("true" | "false")) if *ty == DataType::Boolean => return Ok(text.to_owned()),
        Some(text) if ty.is_integer() && text.parse::<i128>().is_ok() => text.to_owned(),
        Some(text) if text.starts_with(['+', '-']) && !ty.is_numeric() && !ty.is_textual() => return Err(format!("the year of `{text}`")),
        Some(text) => quote::text(text),
    };
    Ok(format!("cast({sql} as {})", dialect.type_name(ty)?))
}

/// Converts a value as Runi does.
pub(crate) fn cast(dialect: &dyn Dialect, value: String, from: &DataType, to: &DataType) -> Expressed<String> {
    use DataType::{Boolean, Date, Decimal, Null, Timestamp};
    let name = dialect.type_name(to)?;
    let is_decimal = matches!(from, Decimal { .. });
    let converted = match (from, to) {
        _ if from.is_equivalent(to) || from.is_textual() && to.is_textual() => return Ok(value),
        (Null, _) => "null".to_owned(),
        _ if to.is_integer() && (is_decimal || is_float(from)) => format!("trunc({value})"),
        (Boolean, _) if to.is_integer() => format!("cast({value} as integer)"),
        (_, Boolean) if from.is_integer() => return Ok(format!("({value} <> 0)")),
        // PostgreSQL would keep only 15 digits of a float, and its decimals can be NaN.
        (_, Decimal { scale, .. }) if is_float(from) => format!(
            "(cast(replace(cast(runi_sql.round({value} * cast('1e{scale}' as double precision)) as text), 'NaN', '?') as decimal(38, 0)) * {})",
            if *scale > 0 { format!("0.{:0>1$}", 1, usize::from(scale.unsigned_abs())) } else { "1".to_owned() }
        ),
        _ if from.is_numeric() && to.is_numeric() => value,
        // DuckDB would write `.5` if the type has no digit before the point.
        _ if is_decimal && to.is_textual() => format!("cast({value} as decimal(38, {}))", scale(from)),
        _ if to.is_textual() && (from.is_integer() || matches!(from, Boolean | Date)) => value,
        // The databases accept more, such as `1.5` and `0x10`.
        _ if from.is_textual() && to.is_integer() => {
            format!("case when {} then {value} else {value} || '?' end", matches(dialect, &value, WHOLE_NUMBER)?)
        }
        (Date, Timestamp { .. }) | (Timestamp { .. }, Date) => value,
        (Timestamp { unit, .. }, Timestamp { unit: wanted, .. }) if second_digits(*wanted) >= second_digits(*unit).min(6) => value,
        _ => return Err(format!("a cast from `{from}` to `{to}`")),
    };
    Ok(dialect.fit(format!("cast({} as {name})", bare(&converted)), to))
}

const WHOLE_NUMBER: &str = r"^[ \t\r\n]*[+-]?[0-9]+[ \t\r\n]*$";

pub(super) fn try_cast(dialect: &dyn Dialect, value: &str, from: &DataType, to: &DataType) -> Expressed<String> {
    let (min, max) = to.integer_bounds().filter(|_| from.is_textual()).ok_or_else(|| format!("`try_cast` from `{from}` to `{to}`"))?;
    let (is_number, number) = (matches(dialect, value, WHOLE_NUMBER)?, dialect.try_cast(value, &dialect.type_name(to)?));
    Ok(format!("case when {is_number} and {number} between {min} and {max} then {number} end"))
}
