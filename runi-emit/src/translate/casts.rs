//! Casts and literals.

use super::{bare, is_float, matches, scale, times};
use crate::dialect::{ScriptDialect, second_digits};
use crate::lower::cells::{NUMBER, largest_decimal};
use crate::{EmitResult, Unsupported, quote};
use runi_model::types::DataType;

/// Writes a typed literal. `None` is null.
pub(crate) fn literal(
    dialect: &dyn ScriptDialect,
    text: Option<&str>,
    ty: &DataType,
) -> EmitResult<String> {
    let sql = match text {
        None => "null".to_owned(),
        Some(text) if text.contains('\0') => {
            return Err(Unsupported::new("a string with a zero byte"));
        }
        Some(text @ ("true" | "false")) if *ty == DataType::Boolean => return Ok(text.to_owned()),
        Some(text) if ty.is_integer() && text.parse::<i128>().is_ok() => text.to_owned(),
        Some(text) if text.starts_with(['+', '-']) && !ty.is_numeric() && !ty.is_textual() => {
            return Err(Unsupported::new(format!("the year of `{text}`")));
        }
        Some(text) => quote::text(text),
    };
    Ok(format!("cast({sql} as {})", dialect.type_name(ty)?))
}

/// `rint` of a float. `round` is the function that rounds a half away from zero.
pub(super) fn round_half_to_even(value: &str, round: &str) -> String {
    format!(
        "(case when abs({value} - trunc({value})) = 0.5 then 2 * {round}({value} / 2) else \
         {round}({value}) end)"
    )
}

/// Trims a date or a timestamp, pads its month and day, and adds missing seconds. Like a cast, it removes
/// the zone if `ty` has none.
fn iso_text(text: &str, ty: &DataType) -> String {
    let zone = (
        "^(.{13}:[0-9:.]*[0-9]) ?(Z|[+-][0-9][0-9](:?[0-9][0-9])?)$",
        r"\1",
    );
    let has_zone = matches!(ty, DataType::Timestamp { zone: Some(_), .. });
    let replacements = [
        Some(("^([0-9]{4})-([0-9])-", r"\1-0\2-")),
        Some(("^([0-9]{4}-[0-9]{2})-([0-9])($|[ T])", r"\1-0\2\3")),
        Some(("^(.{13}:..)($|[^:])", r"\1:00\2")),
        (!has_zone).then_some(zone),
    ];

    let replace = |text, (pattern, by)| format!("regexp_replace({text}, '{pattern}', '{by}')");
    replacements
        .into_iter()
        .flatten()
        .fold(format!("trim({text})"), replace)
}

/// Converts a value as Runi does.
pub(crate) fn cast(
    dialect: &dyn ScriptDialect,
    value: String,
    from: &DataType,
    to: &DataType,
) -> EmitResult<String> {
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
            "(cast(replace(cast(runi_sql.round({value} * cast('1e{scale}' as double precision)) \
             as text), 'NaN', '?') as decimal(38, 0)) * {})",
            if *scale > 0 {
                format!("0.{:0>1$}", 1, usize::from(scale.unsigned_abs()))
            } else {
                "1".to_owned()
            }
        ),
        _ if from.is_numeric() && to.is_numeric() => value,
        // DuckDB would write `.5` if the type has no digit before the point.
        _ if is_decimal && to.is_textual() => {
            format!("cast({value} as decimal(38, {}))", scale(from))
        }
        _ if to.is_textual() && (from.is_integer() || matches!(from, Boolean | Date)) => value,
        // The databases accept more, such as `1.5` and `0x10`.
        _ if from.is_textual() && to.is_integer() => {
            format!(
                "case when {} then {value} else {value} || '?' end",
                matches(dialect, &value, INTEGER)?
            )
        }
        _ if from.is_textual() => {
            let parsed = parse(dialect, &value, to)?
                .ok_or_else(|| Unsupported::new(format!("a cast from `{from}` to `{to}`")))?;
            format!("runi_sql.parsed({parsed}, {value})")
        }
        (Timestamp { zone, .. }, _) if to.is_textual() => {
            return times::timestamp_text(&value, zone.is_some());
        }
        (Date, Timestamp { .. }) | (Timestamp { .. }, Date) => value,
        (Timestamp { unit, .. }, Timestamp { unit: wanted, .. })
            if second_digits(*wanted) >= second_digits(*unit).min(6) =>
        {
            value
        }
        _ => return Err(Unsupported::new(format!("a cast from `{from}` to `{to}`"))),
    };

    Ok(dialect.check_overflow(format!("cast({} as {name})", bare(&converted)), to))
}

/// Matches at least the dates and timestamps that Runi parses and generated code does not: those with
/// slashes, a month name, a one-digit hour, `am` or `pm`, or the name of a zone other than UTC. The text
/// must be in lower case.
const NON_ISO_TIME: &str = concat!(
    "^ *([0-9]{4}/ *[0-9]+/ *[0-9]|",
    "[0-9]{4}-[0-9]+-[0-9]+[ t] *([0-9]:|.*[0-9] *([a-tv-y]|z[a-z]|u[a-su-z]))|",
    "([0-9]+[ -]*)?(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*[ -]*[0-9])",
);

const INTEGER: &str = r"^[ \t\r\n]*[+-]?[0-9]+[ \t\r\n]*$";

pub(super) fn try_cast(
    dialect: &dyn ScriptDialect,
    value: &str,
    from: &DataType,
    to: &DataType,
) -> EmitResult<String> {
    let parsed = if from.is_textual() {
        parse(dialect, value, to)?
    } else {
        None
    };
    let parsed =
        parsed.ok_or_else(|| Unsupported::new(format!("`try_cast` from `{from}` to `{to}`")))?;
    if !matches!(to, DataType::Date | DataType::Timestamp { .. }) {
        return Ok(parsed);
    }

    // The script fails for such a value, because null would be a wrong result.
    let is_non_iso = matches(dialect, &format!("lower({value})"), NON_ISO_TIME)?;
    Ok(format!(
        "runi_sql.parsed({parsed}, case when {is_non_iso} then {value} end)"
    ))
}

/// Parses a string as `ty`, yielding null if it is invalid. Returns `None` for unsupported types. A
/// cast is more lenient than a source.
fn parse(dialect: &dyn ScriptDialect, text: &str, ty: &DataType) -> EmitResult<Option<String>> {
    let name = dialect.type_name(ty)?;
    let trimmed = format!("trim(both {} from {text})", quote::text(" \t\r\n"));
    let value = dialect.try_cast(&trimmed, &name);
    let when = |pattern: &str, value: &str| {
        Ok::<_, Unsupported>(format!(
            "case when {} then {value} end",
            matches(dialect, &trimmed, &format!("^(?i-u:{pattern})$"))?
        ))
    };

    let parsed = match ty {
        DataType::Boolean => {
            format!(
                "coalesce({}, {})",
                when("t|tr|tru|true|y|ye|yes|on|1", "true")?,
                when("f|fa|fal|fals|false|n|no|of|off|0", "false")?
            )
        }
        DataType::Float32 | DataType::Float64 => {
            when(&format!("{NUMBER}|[+-]?(nan|inf|infinity)"), &value)?
        }
        DataType::Decimal { precision, scale } => when(
            NUMBER,
            &format!(
                "case when abs(round({value}, {scale})) <= {} then {value} end",
                largest_decimal(*precision, *scale)
            ),
        )?,
        DataType::Date => times::date(dialect, &iso_text(text, ty))?,
        DataType::Timestamp { unit, .. } if second_digits(*unit) == 6 => {
            times::instant(dialect, &iso_text(text, ty))?
        }
        _ => {
            let Some((min, max)) = ty.integer_bounds() else {
                return Ok(None);
            };
            when(
                "[+-]?[0-9]+",
                &format!("case when {value} between {min} and {max} then {value} end"),
            )?
        }
    };

    Ok(Some(format!("cast({parsed} as {name})")))
}
