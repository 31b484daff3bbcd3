//! Columns of the type `json`.
//!
//! In the engine, such a column is a struct with one field that holds the compact JSON text. This
//! keeps its type distinct from `string` inside DataFusion, which drops field metadata (ADR 0088).
//! Parquet and Arrow files store plain strings, tagged with the [canonical extension
//! type](https://arrow.apache.org/docs/format/CanonicalExtensions.html#json) `arrow.json`.

mod map;
mod scan;
mod text;

pub use scan::{EntryVisitor, JsonScanError, JsonScanner};
pub use text::JsonText;

use crate::batches::batch_of;
use crate::display::check_range;
use crate::interval_text::{interval_texts, is_interval};
use arrow::array::{
    Array, ArrayRef, AsArray, RecordBatch, StringViewArray, StructArray, make_array,
};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{CastOptions, cast, cast_with_options, is_null, nullif};
use arrow::datatypes::{DataType, Field, FieldRef, Fields, Schema};
use arrow::error::ArrowError;
use arrow::json::writer::{Encoder, EncoderFactory, EncoderOptions, NullableEncoder, make_encoder};
use map::MapEncoder;
use std::sync::Arc;

/// The name of the field with the text.
const TEXT: &str = "runi.json";

/// The field metadata that marks a string as JSON.
const MARK: [(&str, &str); 2] = [
    ("ARROW:extension:name", "arrow.json"),
    ("ARROW:extension:metadata", ""),
];

fn fields() -> Fields {
    vec![Field::new(TEXT, DataType::Utf8View, true)].into()
}

/// The Arrow type of a `json` column.
pub fn layout() -> DataType {
    DataType::Struct(fields())
}

#[must_use]
pub fn is_json(ty: &DataType) -> bool {
    let DataType::Struct(fields) = ty else {
        return false;
    };
    matches!(fields.as_ref(), [text] if text.name() == TEXT && text.data_type().is_string())
}

/// Whether the type is `list<json>`.
pub fn is_json_list(ty: &DataType) -> bool {
    matches!(ty, DataType::List(item) if is_json(item.data_type()))
}

fn parts(ty: &DataType) -> &[FieldRef] {
    match ty {
        DataType::List(part) | DataType::Map(part, _) => std::slice::from_ref(part),
        DataType::Struct(parts) => parts,
        _ => &[],
    }
}

/// Whether the type is or contains `json`.
#[must_use]
pub fn has_json(ty: &DataType) -> bool {
    is_json(ty) || parts(ty).iter().any(|part| has_json(part.data_type()))
}

/// Wraps strings as a `json` column. They must be valid, compact JSON.
pub fn from_strings(texts: StringViewArray) -> ArrayRef {
    let nulls = texts.nulls().cloned();
    Arc::new(StructArray::new(fields(), vec![Arc::new(texts)], nulls))
}

/// The JSON text of each value. A column of another type is cast to strings.
pub fn texts(column: &dyn Array) -> Result<StringViewArray, ArrowError> {
    let texts = match column
        .as_struct_opt()
        .and_then(|values| values.column_by_name(TEXT))
    {
        Some(texts) if column.null_count() == 0 => cast(texts, &DataType::Utf8View)?,
        Some(texts) => cast(&nullif(texts, &is_null(column)?)?, &DataType::Utf8View)?,
        None => cast(column, &DataType::Utf8View)?,
    };
    Ok(texts.as_string_view().clone())
}

/// Normalizes key order and escapes, so that equal JSON values have equal text.
#[must_use]
pub fn sorted(text: &str) -> String {
    JsonText::parse(text).map_or_else(|| text.to_owned(), JsonText::sorted)
}

/// Replaces a field, or else the fields inside of it.
fn replace(field: &Field, with: fn(&Field) -> Option<Field>) -> Field {
    let inner = |part: &FieldRef| Arc::new(replace(part, with));
    with(field).unwrap_or_else(|| {
        field.clone().with_data_type(match field.data_type() {
            DataType::List(item) => DataType::List(inner(item)),
            DataType::Map(entries, sorted) => DataType::Map(inner(entries), *sorted),
            DataType::Struct(parts) => DataType::Struct(parts.iter().map(inner).collect()),
            other => other.clone(),
        })
    })
}

/// Whether a field in a file is a string marked as JSON.
pub fn is_marked(field: &Field) -> bool {
    field.data_type().is_string() && field.extension_type_name() == Some(MARK[0].1)
}

/// Marks a string field as JSON.
#[must_use]
pub fn marked(field: &Field) -> Field {
    let mut field = field.clone();
    field
        .metadata_mut()
        .extend(MARK.map(|(key, value)| (key.to_owned(), value.to_owned())));
    field
}

/// The field as it is stored in a file, with each `json` replaced by a marked string.
#[must_use]
pub fn stored(field: &Field) -> Field {
    replace(field, |field| {
        is_json(field.data_type()).then(|| marked(field).with_data_type(DataType::Utf8))
    })
}

/// The inverse of [`stored`].
#[must_use]
pub fn restored(field: &Field) -> Field {
    replace(field, |field| {
        is_marked(field).then(|| {
            let mut field = field.clone().with_data_type(layout());
            field
                .metadata_mut()
                .retain(|key, _| MARK.iter().all(|(mark, _)| key != mark));
            field
        })
    })
}

/// Converts the marked strings in a batch that Runi wrote back to `json`.
///
/// # Errors
/// When Arrow cannot build a column.
pub fn restored_rows(batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let fields: Fields = batch
        .schema_ref()
        .fields()
        .iter()
        .map(|field| restored(field))
        .collect();
    let columns = batch
        .columns()
        .iter()
        .zip(&fields)
        .map(|(column, field)| Ok(convert(column, field.data_type())?.0));
    let columns = columns.collect::<Result<_, ArrowError>>()?;
    let schema = Schema::new_with_metadata(fields, batch.schema_ref().metadata().clone());
    batch_of(Arc::new(schema), columns, batch.num_rows())
}

/// Casts a column, converting between strings and `json` at any depth. Invalid JSON becomes null,
/// and the returned bitmap marks those rows.
pub fn convert(column: &ArrayRef, to: &DataType) -> Result<(ArrayRef, BooleanBuffer), ArrowError> {
    let (from, rows) = (column.data_type(), column.len());
    let valid = |column: ArrayRef| Ok((column, BooleanBuffer::new_unset(rows)));
    if from == to {
        return valid(Arc::clone(column));
    }

    if is_json(to) {
        let texts = texts(column)?;
        let values: StringViewArray = texts
            .iter()
            .map(|text| Some(JsonText::parse(text?)?.compact()))
            .collect();
        let invalid =
            BooleanBuffer::collect_bool(rows, |row| values.is_null(row) && texts.is_valid(row));
        return Ok((from_strings(values), invalid));
    }
    if is_json(from) {
        return valid(cast(&texts(column)?, to)?);
    }

    let has_same_shape = std::mem::discriminant(from) == std::mem::discriminant(to)
        && parts(from).len() == parts(to).len();
    if !(has_same_shape && (has_json(from) || has_json(to))) {
        return valid(cast_with_options(
            column,
            to,
            &CastOptions {
                safe: false,
                ..CastOptions::default()
            },
        )?);
    }

    let data = column.to_data();
    let converted = data
        .child_data()
        .iter()
        .zip(parts(to))
        .map(|(part, field)| convert(&make_array(part.clone()), field.data_type()));
    let converted = converted.collect::<Result<Vec<_>, _>>()?;

    let offsets = column
        .as_list_opt::<i32>()
        .map(|list| list.value_offsets())
        .or_else(|| Some(column.as_map_opt()?.value_offsets()));
    let range = |row: usize| match offsets.and_then(|offsets| offsets.get(row..row + 2)) {
        Some([start, end]) => *start as usize..*end as usize,
        _ => row..row + 1,
    };
    let has_invalid = |row: usize| {
        converted
            .iter()
            .any(|(_, invalid)| range(row).any(|at| invalid.value(at)))
    };
    let invalid = BooleanBuffer::collect_bool(rows, |row| column.is_valid(row) && has_invalid(row));

    let children = converted.iter().map(|(part, _)| part.to_data()).collect();
    Ok((
        make_array(
            data.into_builder()
                .data_type(to.clone())
                .child_data(children)
                .build()?,
        ),
        invalid,
    ))
}

/// Makes Arrow's JSON writer embed `json` values as they are, and write all map keys as strings.
/// Encoders cannot fail, so pass each column to [`check_range`] first.
pub fn encoders() -> Arc<dyn EncoderFactory> {
    Arc::new(JsonEncoderFactory)
}

/// The options for writing JSON. Nulls are explicit, so every object has all keys.
pub fn encoder_options() -> EncoderOptions {
    EncoderOptions::default()
        .with_explicit_nulls(true)
        .with_encoder_factory(encoders())
}

/// Encodes each value of a column as a JSON sink would.
pub fn encode(column: &dyn Array) -> Result<StringViewArray, ArrowError> {
    check_range(None, column)?;

    let field = Arc::new(Field::new("", column.data_type().clone(), true));
    let options = encoder_options();
    let mut encoder = make_encoder(&field, column, &options)?;
    let nulls = column.logical_nulls();
    let text = |row: usize| {
        nulls
            .as_ref()
            .is_none_or(|nulls| nulls.is_valid(row))
            .then(|| {
                let mut text = Vec::new();
                encoder.encode(row, &mut text);
                String::from_utf8_lossy(&text).into_owned()
            })
    };
    Ok((0..column.len()).map(text).collect())
}

#[derive(Debug)]
struct JsonEncoderFactory;

impl EncoderFactory for JsonEncoderFactory {
    fn make_default_encoder<'a>(
        &self,
        field: &'a FieldRef,
        column: &'a dyn Array,
        options: &'a EncoderOptions,
    ) -> Result<Option<NullableEncoder<'a>>, ArrowError> {
        if let Some(map) = column.as_map_opt()
            && !map.key_type().is_string()
        {
            let encoder = Box::new(MapEncoder::new(field, map, options)?);
            return Ok(Some(NullableEncoder::new(encoder, map.nulls().cloned())));
        }

        let texts = match column.data_type() {
            ty if is_json(ty) => texts(column)?,
            // Their text has no character that JSON escapes.
            ty if is_interval(ty) => {
                let quoted = |text: Option<&str>| Some(format!("\"{}\"", text?));
                interval_texts(column)?.iter().map(quoted).collect()
            }
            _ => return Ok(None),
        };
        let nulls = texts.nulls().cloned();
        Ok(Some(NullableEncoder::new(
            Box::new(RawJsonEncoder(texts)),
            nulls,
        )))
    }
}

struct RawJsonEncoder(StringViewArray);

impl Encoder for RawJsonEncoder {
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        // SQL can build a struct of this shape from any string, which must not be injected into the
        // enclosing record.
        let text = self.0.value(row);
        match JsonText::parse(text) {
            Some(value) => out.extend_from_slice(value.compact().as_bytes()),
            None => out.extend_from_slice(serde_json::Value::from(text).to_string().as_bytes()),
        }
    }
}
