//! Converts strings to values and back, exactly as a source does.
//!
//! Tests use this to compare the results of a run with expected values. The conversions never round
//! or truncate.

use crate::convert::ColumnCells;
use arrow::array::{Array, ArrayRef, AsArray};
use arrow::buffer::{BooleanBuffer, Buffer};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type};
use runi_io::cell::{CellKind, CellSpan, MAX_BYTES};
use runi_io::json::{JsonScanError, JsonScanner};
use runi_io::types::{from_arrow, to_arrow};
use runi_io::{StorageError, canonical};

/// Why a text is not a list of JSON objects. The message follows the name of the input.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JsonRecordError {
    #[error("is larger than 256 MiB")]
    TooLarge,
    #[error("has `{key}` twice")]
    DuplicateKey { key: String },
    #[error(transparent)]
    Syntax(#[from] JsonScanError),
    /// `index` counts from 0.
    #[error("object {}: {error}", .index + 1)]
    InObject {
        index: usize,
        error: Box<JsonRecordError>,
    },
}

/// Longer floats are written with an exponent, because they consist mostly of zeros.
const MAX_DIGITS: usize = 25;

/// The Arrow type that the engine uses for these values. `None` if it does not support the type.
fn engine_type(ty: &DataType) -> Option<DataType> {
    from_arrow(ty)
        .map(|ty| to_arrow(&ty))
        .filter(|ty| !matches!(ty, DataType::Interval(_)))
}

/// Converts strings to values of `ty`, like CSV cells. The bitmap marks the rows that could not be
/// converted, which are null in the array. Returns `None` if strings cannot be converted to this
/// type.
///
/// # Errors
/// When the strings are larger than 256 MiB in total.
pub fn values<'a>(
    ty: &DataType,
    texts: impl IntoIterator<Item = Option<&'a str>>,
) -> Result<Option<(ArrayRef, Option<BooleanBuffer>)>, StorageError> {
    let Some(ty) = engine_type(ty) else {
        return Ok(None);
    };

    let (mut data, mut cells) = (Vec::new(), Vec::new());
    for text in texts {
        cells.push(match text {
            Some(text) if data.len() + text.len() <= MAX_BYTES => {
                let start = data.len();
                data.extend_from_slice(text.as_bytes());
                CellSpan::new(CellKind::Bare, start, data.len())
            }
            Some(_) => {
                return Err(StorageError::context("cannot read text")(
                    "the column is larger than 256 MiB",
                ));
            }
            None => CellSpan::NULL,
        });
    }

    let data = Buffer::from_vec(data);
    let cells = ColumnCells {
        data: &data,
        cells: &cells,
        width: 1,
        column: 0,
        rows: cells.len(),
        quote: b'"',
    };

    let built = crate::convert::build(&ty, &cells)?;
    Ok(Some((built.array, built.failures)))
}

/// Converts values to strings that round-trip through [`values`]. Decimals have all digits of their
/// scale, timestamps with a zone are in UTC, and bytes are hexadecimal. Lists, structs and maps are
/// JSON.
///
/// # Errors
/// When values of the type cannot be written as text.
pub fn texts(array: &ArrayRef) -> Result<Vec<Option<String>>, StorageError> {
    let array = match engine_type(array.data_type()) {
        Some(ty) if ty != *array.data_type() => {
            cast(array, &ty).map_err(StorageError::context("cannot write a value as text"))?
        }
        _ => ArrayRef::clone(array),
    };

    if let DataType::Decimal128(..) = array.data_type() {
        let decimals = array.as_primitive::<Decimal128Type>();
        return Ok((0..array.len())
            .map(|row| (!decimals.is_null(row)).then(|| decimals.value_as_string(row)))
            .collect());
    }

    if runi_io::json::has_json(array.data_type()) {
        let texts = runi_io::json::encode(&array)
            .map_err(StorageError::context("cannot write a value as text"))?;
        return Ok(texts.iter().map(|text| text.map(str::to_owned)).collect());
    }

    let is_float = array.data_type().is_floating();
    let text = |row| {
        Ok(canonical::text(&array, row)?
            .map(|text| if is_float { shorten_float(text) } else { text }))
    };
    (0..array.len()).map(text).collect()
}

fn shorten_float(digits: String) -> String {
    match digits.parse::<f64>() {
        Ok(value) if digits.len() > MAX_DIGITS => format!("{value:e}"),
        _ => digits,
    }
}

/// The entries of a JSON object. Strings have no quotes. Other values are the original text, so
/// numbers keep all digits. Null is `None`.
pub type JsonRecord = Vec<(String, Option<String>)>;

/// Reads an array of objects, or JSON lines.
///
/// # Errors
/// When the text or one of its objects is invalid.
pub fn json_records(text: &str) -> Result<Vec<JsonRecord>, JsonRecordError> {
    json_records_with(text, &[])
}

/// Like [`json_records`], but strings keep their quotes under the keys in `json`, whose values have
/// the type `json`.
///
/// # Errors
/// When the text or one of its objects is invalid.
pub fn json_records_with(text: &str, json: &[&str]) -> Result<Vec<JsonRecord>, JsonRecordError> {
    if text.len() > MAX_BYTES {
        return Err(JsonRecordError::TooLarge);
    }

    let numbered = |index: usize, result: Result<JsonRecord, JsonRecordError>| {
        result.map_err(|error| JsonRecordError::InObject {
            index,
            error: Box::new(error),
        })
    };

    if text.trim_start().starts_with('[') {
        let whole = JsonScanner::new(text.as_bytes(), 0, text.len()).whole()?;
        let start = whole.start() as usize;
        let mut objects = Vec::new();
        let mut inner = JsonScanner::new(
            text.as_bytes(),
            start,
            start + whole.bytes(text.as_bytes()).len(),
        );
        inner.array(
            |item| objects.push(String::from_utf8_lossy(item.bytes(text.as_bytes())).into_owned()),
            0,
        )?;
        return objects
            .iter()
            .enumerate()
            .map(|(number, object)| numbered(number, json_record(object, json)))
            .collect();
    }

    let lines = text.lines().filter(|line| !line.trim().is_empty());
    lines
        .enumerate()
        .map(|(number, line)| numbered(number, json_record(line, json)))
        .collect()
}

fn json_record(text: &str, json: &[&str]) -> Result<JsonRecord, JsonRecordError> {
    let bytes = text.as_bytes();
    let mut entries: JsonRecord = Vec::new();
    let mut duplicate = None;

    let mut put = |key: CellSpan, value: CellSpan| {
        let key = key.text(bytes, b'"').unwrap_or_default();
        if entries.iter().any(|(known, _)| *known == key) {
            duplicate = Some(key.clone());
        }
        let text = match value.kind() {
            CellKind::Text | CellKind::Escaped if json.contains(&key.as_str()) => Some(format!(
                "\"{}\"",
                String::from_utf8_lossy(value.bytes(bytes))
            )),
            _ => value.text(bytes, b'"'),
        };
        entries.push((key, text));
    };

    JsonScanner::new(bytes, 0, bytes.len()).record(&mut put)?;
    match duplicate {
        Some(key) => Err(JsonRecordError::DuplicateKey { key }),
        None => Ok(entries),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::datatypes::TimeUnit;

    fn read(ty: &DataType, text: &str) -> Option<String> {
        let (array, failures) = values(ty, [Some(text)]).unwrap().unwrap();
        assert_eq!(failures.is_some(), array.is_null(0), "{ty}: {text}");
        texts(&array).unwrap().remove(0)
    }

    #[test]
    fn values_are_exact_or_null() {
        let paris = DataType::Timestamp(TimeUnit::Millisecond, Some("Europe/Paris".into()));
        let cases = [
            (DataType::Decimal128(10, 2), "1.5", Some("1.50")),
            (DataType::Decimal128(10, 2), "1.999", None),
            (DataType::Decimal256(10, 2), "1.5", Some("1.50")),
            (DataType::Int64, "1.5", None),
            (DataType::Boolean, "2", None),
            (DataType::Date32, "2026-01-01T10:00:00", None),
            (DataType::Date64, "2026-01-01", Some("2026-01-01")),
            (
                paris.clone(),
                "2026-07-01T12:00:00",
                Some("2026-07-01T10:00:00Z"),
            ),
            (paris, "2026-07-01T10:00:00.0001Z", None),
            (DataType::LargeUtf8, "", Some("")),
            (DataType::Float64, "1e300", Some("1e300")),
            (DataType::Float32, "-1.5e-30", Some("-1.5e-30")),
            (DataType::Binary, "00ff", Some("00ff")),
        ];

        for (ty, text, expected) in cases {
            assert_eq!(read(&ty, text).as_deref(), expected, "{ty}: {text}");
        }
        assert!(
            values(&DataType::Decimal256(60, 2), [Some("1")])
                .unwrap()
                .is_none()
        );
    }

    #[test]
    fn records_keep_every_digit() {
        let lines =
            "{\"a\": 12345678901234567890.10, \"b\": \"x\\n\"}\n\n{\"a\": null, \"b\": [1]}\n";
        let array = format!("[{}]", lines.trim().replace("\n\n", ","));
        for text in [lines, &array] {
            let records = json_records(text).unwrap();
            let entry =
                |name: &str, value: Option<&str>| (name.to_owned(), value.map(str::to_owned));
            assert_eq!(
                records[0],
                [
                    entry("a", Some("12345678901234567890.10")),
                    entry("b", Some("x\n"))
                ]
            );
            assert_eq!(records[1], [entry("a", None), entry("b", Some("[1]"))]);
        }
        for bad in ["[1]", "{\"a\": 1, \"a\": 2}", "{", "1"] {
            assert!(json_records(bad).is_err(), "{bad}");
        }
    }
}
