//! Converts the Avro JSON defaults to the defaults of contracts.

use runi_model::scalar::Date;
use runi_model::sql::literal;
use runi_model::types::{DataType, TimeUnit};
use serde_json::{Map, Value};

/// A default as SQL; `None` if a contract cannot express it.
pub(super) fn to_sql(value: &Value, ty: &DataType) -> Option<String> {
    let converted = to_contract_value(value, ty)?;
    Some(match (&converted, ty) {
        (Value::Array(_) | Value::Object(_), _) => literal(&converted.to_string()),
        (Value::String(text), ty) if ty.is_numeric() => text.clone(),
        (Value::String(text), _) if text.contains(['\n', '\r', '\0']) => return None,
        (Value::String(text), _) => literal(text),
        _ => converted.to_string(),
    })
}

/// Converts a value to the JSON that contracts use, with dates as text and bytes as hexadecimal
/// digits.
fn to_contract_value(value: &Value, ty: &DataType) -> Option<Value> {
    Some(match (value, ty) {
        (Value::Null, _) => Value::Null,
        (Value::Bool(_), DataType::Boolean) => value.clone(),
        (Value::Number(_), ty)
            if ty.is_integer() || matches!(ty, DataType::Float32 | DataType::Float64) =>
        {
            value.clone()
        }
        (Value::Number(number), DataType::Date) => Value::from(day(number.as_i64()?)?),
        (Value::Number(number), DataType::Timestamp { unit, zone }) => {
            Value::from(instant(number.as_i64()?, *unit, zone.is_some())?)
        }
        // The type does not tell whether the number counts milliseconds or microseconds. Only 0 is
        // the same in both.
        (Value::Number(number), DataType::Time) => {
            Value::from((number.as_i64()? == 0).then_some("00:00:00")?)
        }
        (Value::String(_), DataType::String | DataType::Enum(_)) => value.clone(),
        (Value::String(text), DataType::Binary) => Value::from(hex::encode(bytes(text)?)),
        (Value::String(text), DataType::Decimal { scale, .. }) => {
            Value::from(decimal(&bytes(text)?, *scale)?)
        }
        (Value::Array(items), DataType::List(item)) => Value::Array(
            items
                .iter()
                .map(|value| to_contract_value(value, item))
                .collect::<Option<_>>()?,
        ),
        (Value::Object(entries), DataType::Map(_, item)) => {
            let entry = |(key, value): (&String, &Value)| {
                Some((key.clone(), to_contract_value(value, item)?))
            };
            Value::Object(entries.iter().map(entry).collect::<Option<Map<_, _>>>()?)
        }
        (Value::Object(entries), DataType::Struct(parts)) => {
            let part = |(name, ty): &(String, DataType)| {
                entries
                    .get(name)
                    .map(|value| Some((name.clone(), to_contract_value(value, ty)?)))
            };
            Value::Object(
                parts
                    .iter()
                    .filter_map(part)
                    .collect::<Option<Map<_, _>>>()?,
            )
        }
        _ => return None,
    })
}

/// Decodes bytes: Avro writes each one as the character with that code point.
fn bytes(text: &str) -> Option<Vec<u8>> {
    text.chars()
        .map(|c| u8::try_from(u32::from(c)).ok())
        .collect()
}

/// Converts a number from two's complement in big-endian order.
fn decimal(bytes: &[u8], scale: i8) -> Option<String> {
    let first = *bytes.first()?;
    let start = if first >= 0x80 { -1_i128 } else { 0 };
    let unscaled = (bytes.len() <= 16).then(|| {
        bytes
            .iter()
            .fold(start, |number, byte| number << 8 | i128::from(*byte))
    })?;
    let scale = usize::try_from(scale).ok()?;
    let digits = format!("{:0>width$}", unscaled.unsigned_abs(), width = scale + 1);
    let (whole, rest) = digits.split_at_checked(digits.len() - scale)?;
    let sign = if unscaled < 0 { "-" } else { "" };
    Some(if rest.is_empty() {
        format!("{sign}{whole}")
    } else {
        format!("{sign}{whole}.{rest}")
    })
}

/// The date for a number of days since 1970; `None` outside the years 0 to 9999.
fn day(days: i64) -> Option<String> {
    const YEARS: std::ops::RangeInclusive<i64> = -719_528..=2_932_896;
    YEARS
        .contains(&days)
        .then(|| Date::from_unix(days * 86_400).to_string())
}

fn instant(number: i64, unit: TimeUnit, zoned: bool) -> Option<String> {
    let (per_second, digits) = match unit {
        TimeUnit::Second => (1, 0),
        TimeUnit::Millisecond => (1_000, 3),
        TimeUnit::Microsecond => (1_000_000, 6),
        TimeUnit::Nanosecond => (1_000_000_000, 9),
    };
    let seconds = number.div_euclid(per_second);
    let fraction = number.rem_euclid(per_second);
    let day = day(seconds.div_euclid(86_400))?;
    let clock = seconds.rem_euclid(86_400);
    let fraction = if fraction == 0 {
        String::new()
    } else {
        format!(".{fraction:0digits$}")
    };
    let zone = if zoned { "Z" } else { "" };
    Some(format!(
        "{day}T{:02}:{:02}:{:02}{fraction}{zone}",
        clock / 3_600,
        clock / 60 % 60,
        clock % 60
    ))
}
