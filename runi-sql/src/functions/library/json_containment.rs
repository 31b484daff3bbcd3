//! The operator `@>` for [JSON](https://www.postgresql.org/docs/current/datatype-json.html#JSON-CONTAINMENT).

use super::kernel::ValueKind::{Boolean, Text};
use super::kernel::{Kernel, required};
use crate::functions::json::JsonError;
use arrow::array::{AsArray, BooleanArray};
use runi_io::json::JsonText;
use std::sync::Arc;

pub(crate) const CONTAINS: Kernel = Kernel {
    name: "jsonb_contains",
    parameters: &[Text, Text],
    optional: 0,
    result: Boolean,
    adds_nulls: false,
    evaluate: |args| {
        let [wholes, parts] = required(args)?;
        let test = |(whole, part)| {
            let parsed = JsonText::parse(whole).zip(JsonText::parse(part));
            let (whole, part) = parsed.ok_or(JsonError::Text)?;

            // Only at the top level can an array contain a bare scalar.
            let is_item =
                |item: &JsonText<'_>| !part.0.starts_with(['[', '{']) && contains(*item, part);
            Ok(contains(whole, part) || whole.items().iter().any(is_item))
        };

        let pairs = wholes.as_string_view().iter().zip(parts.as_string_view());
        let results = pairs.map(|(whole, part)| whole.zip(part).map(test).transpose());
        Ok(Arc::new(
            results.collect::<Result<BooleanArray, JsonError>>()?,
        ))
    },
};

fn contains(whole: JsonText<'_>, part: JsonText<'_>) -> bool {
    match (whole.0.as_bytes().first(), part.0.as_bytes().first()) {
        (Some(b'{'), Some(b'{')) => {
            let entries = whole.entries();
            part.entries().into_iter().all(|(key, wanted)| {
                let found = entries.iter().find(|(own, _)| *own == key);
                found.is_some_and(|(_, value)| contains(*value, wanted))
            })
        }
        (Some(b'['), Some(b'[')) => {
            let items = whole.items();
            let is_found = |wanted| items.iter().any(|item| contains(*item, wanted));
            part.items().into_iter().all(is_found)
        }
        (Some(b'"'), Some(b'"')) => whole.string() == part.string(),
        _ => whole.0 == part.0 || are_equal_numbers(whole.0, part.0),
    }
}

/// Integers are compared by their digits, because a float has too few for an ID.
fn are_equal_numbers(a: &str, b: &str) -> bool {
    let is_fraction = |number: &str| number.contains(['.', 'e', 'E']);
    (is_fraction(a) || is_fraction(b)) && a.parse::<f64>().is_ok_and(|a| b.parse() == Ok(a))
}
