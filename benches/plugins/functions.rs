//! Three built-in functions once more, for `plugins.py`. It replaces `src/lib.rs` of the template.

mod runi;

use arrow_array::cast::AsArray;
use arrow_array::types::Float64Type;
use arrow_array::{Array, ArrayRef, Int32Array, StringArray};
use runi::{Options, Result, decode};
use std::sync::Arc;

fn call(name: &str, _: &Options, input: Vec<u8>) -> Result<Vec<u8>> {
    let rows = decode(input)?;
    let texts = |at: usize| rows.column(at).as_string::<i32>();
    runi::values(match name {
        "my_sin" => Arc::new(rows.column(0).as_primitive::<Float64Type>().unary::<_, Float64Type>(f64::sin)) as ArrayRef,
        "my_upper" => Arc::new(upper(texts(0))?),
        _ => {
            let mut row = Vec::new();
            Arc::new(texts(0).iter().zip(texts(1)).map(|(a, b)| Some(levenshtein(a?, b?, &mut row))).collect::<Int32Array>())
        }
    })
}

/// As in DataFusion, a batch of ASCII is converted at once.
fn upper(texts: &StringArray) -> Result<StringArray> {
    if texts.is_ascii() {
        return Ok(StringArray::try_new(texts.offsets().clone(), texts.values().to_ascii_uppercase().into(), texts.nulls().cloned())?);
    }
    Ok(texts.iter().map(|text| text.map(str::to_uppercase)).collect())
}

fn levenshtein(a: &str, b: &str, row: &mut Vec<i32>) -> i32 {
    row.clear();
    row.extend((1..).take(b.chars().count()));
    let mut result = row.len() as i32;
    for (a, line) in a.chars().zip(0..) {
        let mut diagonal = line;
        result = line + 1;
        for (b, above) in b.chars().zip(row.iter_mut()) {
            result = (result + 1).min(*above + 1).min(diagonal + i32::from(a != b));
            diagonal = std::mem::replace(above, result);
        }
    }
    result
}
