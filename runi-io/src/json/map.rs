//! Writes maps whose keys are not strings, which Arrow's JSON writer rejects.

use arrow::array::MapArray;
use arrow::datatypes::FieldRef;
use arrow::error::ArrowError;
use arrow::json::writer::{Encoder, EncoderOptions, NullableEncoder, make_encoder};

/// Writes a map as an object. A key that is not a JSON string becomes one: `1` is `"1"`.
pub(super) struct MapEncoder<'a> {
    offsets: &'a [i32],
    keys: NullableEncoder<'a>,
    values: NullableEncoder<'a>,
}

impl<'a> MapEncoder<'a> {
    pub(super) fn new(
        field: &'a FieldRef,
        map: &'a MapArray,
        options: &'a EncoderOptions,
    ) -> Result<Self, ArrowError> {
        Ok(Self {
            offsets: map.value_offsets(),
            keys: make_encoder(field, map.keys().as_ref(), options)?,
            values: make_encoder(field, map.values().as_ref(), options)?,
        })
    }

    fn encode_key(&mut self, entry: usize, out: &mut Vec<u8>) {
        let start = out.len();
        self.keys.encode(entry, out);

        if out.get(start) != Some(&b'"') {
            let key = out.split_off(start);
            let key = serde_json::Value::from(String::from_utf8_lossy(&key));
            out.extend_from_slice(key.to_string().as_bytes());
        }
    }
}

impl Encoder for MapEncoder<'_> {
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        let offset = |row: usize| self.offsets.get(row).map_or(0, |offset| *offset as usize);
        let (start, end) = (offset(row), offset(row + 1));

        out.push(b'{');
        for entry in start..end {
            if entry > start {
                out.push(b',');
            }
            self.encode_key(entry, out);
            out.push(b':');

            if self.values.is_null(entry) {
                out.extend_from_slice(b"null");
            } else {
                self.values.encode(entry, out);
            }
        }
        out.push(b'}');
    }
}
