//! Explains why the text of a cell is not a value of its type.

use crate::rules::explain::quoted;
use arrow::datatypes::DataType;
use runi_formats::convert::parse::scaled_number;
use runi_formats::plain;
use runi_formats::shapes::notation_hint;
use runi_io::rows::RawCell;
use runi_io::types::type_name;
use serde_json::Value;

/// Describes the original value of a cell that could not be converted to `ty`. `quotes_strings` is
/// [`RawRecords::quotes_strings`](runi_io::rows::RawRecords::quotes_strings).
pub(super) fn describe(cell: &RawCell, ty: &DataType, quotes_strings: bool) -> Option<String> {
    let text = cell.text.as_deref()?;
    if text.is_empty() {
        return Some("the string is empty, but not null".to_owned());
    }

    let is_other_type = || {
        matches!(
            serde_json::from_str(text),
            Ok(Value::Number(_) | Value::Bool(_))
        )
    };
    if quotes_strings && !cell.json && is_other_type() && is_valid(ty, text) {
        return Some(format!(
            "{} is a string, because it is in quotes",
            quoted(&format!("\"{text}\""))
        ));
    }

    let shown = quoted(text);
    Some(
        match number_problem(ty, text).or_else(|| notation_hint(ty, text).map(str::to_owned)) {
            Some(problem) => format!("{shown} {problem}"),
            None => shown,
        },
    )
}

/// Whether the text without quotes is a value of the type.
fn is_valid(ty: &DataType, text: &str) -> bool {
    matches!(plain::values(ty, [Some(text)]), Ok(Some((_, None))))
}

/// What is wrong with a number, as a phrase that continues the sentence after it. `None` if the
/// text is no number.
fn number_problem(ty: &DataType, text: &str) -> Option<String> {
    let scale = match ty {
        DataType::Decimal128(_, scale) => (*scale).into(),
        ty if ty.is_integer() => 0,
        _ => return None,
    };
    // SQL literals may contain `_`, but cells may not.
    let (_, is_exact) = scaled_number(text, scale).filter(|_| !text.contains('_'))?;
    Some(match ty {
        DataType::Decimal128(..) if !is_exact => {
            format!("has more than {scale} digits after the decimal point")
        }
        _ if ty.is_integer() && text.contains(['.', 'e', 'E']) => {
            "is not written as a whole number".to_owned()
        }
        _ if text.contains('.') && is_valid(ty, text) => {
            "does not have the separators that the source states".to_owned()
        }
        _ => format!("is out of the range of {}", type_name(ty)),
    })
}
