//! Converts text and JSON cells to typed values. The databases parse leniently, so each cell is
//! first validated with a regular expression.

use crate::EmitResult;
use crate::dialect::{ScriptDialect, second_digits};
use crate::translate::{is_nested, matches};
use runi_model::types::DataType;

const DATE: &str = "[0-9]{4}-[0-9]{2}-[0-9]{2}";
pub(crate) const NUMBER: &str = r"[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]{1,9})?";

fn clock(digits: u8) -> String {
    let fraction = if digits == 0 {
        "0+".to_owned()
    } else {
        format!("[0-9]{{1,{digits}}}0*")
    };
    format!("([01][0-9]|2[0-3]):[0-5][0-9](:[0-5][0-9]([.,]{fraction})?)?")
}

pub(crate) fn largest_decimal(precision: u8, scale: i8) -> String {
    let nines = |count: i16| "9".repeat(usize::try_from(count).unwrap_or(0));
    format!(
        "{}.{}",
        nines(i16::from(precision) - i16::from(scale)),
        nines(scale.into())
    )
}

/// Formats a value for the quarantine. JSON has no decimals or timestamps, so these are always
/// strings.
pub(super) fn quarantine_value(value: &str, ty: &DataType, as_text: bool) -> String {
    match ty {
        DataType::Decimal {
            scale: scale @ 1.., ..
        } => {
            format!(
                r"regexp_replace(cast(cast({value} as decimal(38, {scale})) as text), '\.?0+$', '')"
            )
        }
        DataType::Timestamp { .. } => {
            format!("replace(replace(cast({value} as text), ' ', 'T'), '+00', 'Z')")
        }
        DataType::Float32 | DataType::Float64 if as_text => {
            format!(
                r"regexp_replace(replace(lower(cast({value} as text)), 'infinity', 'inf'), '\.0$', '')"
            )
        }
        _ if matches!(ty, DataType::Decimal { .. }) || as_text && !is_nested(ty) => {
            format!("cast({value} as text)")
        }
        _ => value.to_owned(),
    }
}

/// Parses a string as `ty`, yielding null if it is invalid.
pub(super) fn from_text(
    dialect: &dyn ScriptDialect,
    text: &str,
    ty: &DataType,
) -> EmitResult<String> {
    let name = dialect.type_name(ty)?;
    let is = |pattern: &str| matches(dialect, text, &format!("^(?:{pattern})$"));
    let when =
        |pattern: &str, value: &str| Ok(format!("case when {} then {value} end", is(pattern)?));
    let value = dialect.try_cast(text, &name);

    match ty {
        DataType::Boolean => Ok(format!(
            "case when lower({text}) in ('true', 't', '1', 'yes', 'y') then true when \
             lower({text}) in ('false', 'f', '0', 'no', 'n') then false end"
        )),
        DataType::Float32 | DataType::Float64 => Ok(format!(
            "case when {} then nullif(nullif({value}, 'inf'), '-inf') when {} then {value} end",
            is(NUMBER)?,
            is("(?i-u)[+-]?(nan|inf|infinity)")?
        )),
        DataType::Decimal { precision, scale } => {
            let fits = format!(
                "runi_sql.places({text}) <= {scale} and abs({value}) <= {}",
                largest_decimal(*precision, *scale)
            );
            when(
                NUMBER,
                &format!("case when {fits} then cast({value} as {name}) end"),
            )
        }
        DataType::Date => when(DATE, &value),
        DataType::Time => when(
            &clock(6),
            &dialect.try_cast(&format!("replace({text}, ',', '.')"), &name),
        ),
        DataType::Timestamp { unit, zone } => {
            let offset = if zone.is_some() {
                "([01][0-9]|2[0-3])(:?[0-5][0-9])?"
            } else {
                "00(:?00)?"
            };
            let pattern = format!(
                "{DATE}([Tt ]{} ?([Zz]|[+-]{offset})?)?",
                clock(second_digits(*unit))
            );
            when(
                &pattern,
                &dialect.try_cast(&format!("runi_sql.iso_time({text})"), &name),
            )
        }
        _ if is_nested(ty) => from_json(dialect, &format!("runi_sql.json_value({text})"), ty),
        _ => match ty.integer_bounds() {
            Some((min, max)) => {
                let number = format!("cast({text} as decimal(20, 0))");
                when(
                    "[+-]?[0-9]{1,20}",
                    &format!(
                        "case when {number} between {min} and {max} then cast({number} as \
                         {name}) end"
                    ),
                )
            }
            None => Ok(text.to_owned()),
        },
    }
}

/// Converts a JSON value to `ty`, yielding null if any part of it is invalid.
pub(super) fn from_json(
    dialect: &dyn ScriptDialect,
    json: &str,
    ty: &DataType,
) -> EmitResult<String> {
    let (value, is_invalid) = json_part(dialect, json, ty, 1)?;
    Ok(if is_nested(ty) {
        format!("case when not {is_invalid} then {value} end")
    } else {
        value
    })
}

/// Returns SQL for the converted value, and for whether it is invalid.
fn json_part(
    dialect: &dyn ScriptDialect,
    json: &str,
    ty: &DataType,
    depth: usize,
) -> EmitResult<(String, String)> {
    let kind = format!("runi_sql.json_kind({json})");
    let nested = |wanted: &str, value: String, is_invalid: String| {
        (
            format!("case when {kind} = '{wanted}' then {value} end"),
            format!("case {kind} when '{wanted}' then {is_invalid} else {kind} <> 'null' end"),
        )
    };

    let kinds = match ty {
        DataType::List(of) => {
            let item = format!("item{depth}");
            let (value, is_invalid) = json_part(dialect, &item, of, depth + 1)?;
            return Ok(nested(
                "array",
                dialect.map_json(json, &item, &value),
                dialect.any_json(json, &item, &is_invalid),
            ));
        }
        DataType::Struct(fields) => {
            let (mut values, mut invalid) = (Vec::new(), Vec::new());
            for (name, ty) in fields {
                let (value, is_invalid) =
                    json_part(dialect, &dialect.json_field(json, name), ty, depth)?;
                values.push((name.as_str(), value));
                invalid.push(is_invalid);
            }
            return Ok(nested(
                "object",
                dialect.make_struct(&values),
                invalid.join(" or "),
            ));
        }
        _ if ty.is_textual() => {
            return Ok((format!("runi_sql.json_text({json})"), "false".to_owned()));
        }
        DataType::Boolean => "'boolean'",
        DataType::Decimal { .. } => "'number', 'string'",
        _ if ty.is_numeric() => "'number'",
        _ => "'string'",
    };

    let value = format!(
        "case when {kind} in ({kinds}) then {} end",
        from_text(dialect, &format!("runi_sql.json_text({json})"), ty)?
    );
    let is_invalid = format!("({kind} <> 'null' and {value} is null)");
    Ok((value, is_invalid))
}
