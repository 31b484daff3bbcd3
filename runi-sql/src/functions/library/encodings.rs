//! Functions that encode, decode or hash a string.

use super::ArgumentError;
use super::kernel::ValueKind::Text;
use super::kernel::{Kernel, required};
use arrow::array::{ArrayRef, AsArray, StringViewArray};
use datafusion::common::Result;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use sha1::{Digest, Sha1};
use std::sync::Arc;

/// All but the [unreserved characters](https://www.rfc-editor.org/rfc/rfc3986#section-2.3).
const ESCAPED_IN_URL: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

pub(super) const KERNELS: &[Kernel] = &[
    of_text("sha1", |args| {
        map_text(args, |text| Ok(hex::encode(Sha1::digest(text))))
    }),
    of_text("url_encode", |args| {
        map_text(args, |text| {
            Ok(utf8_percent_encode(text, ESCAPED_IN_URL).to_string())
        })
    }),
    of_text("url_decode", |args| {
        map_text(args, |text| {
            let decoded = percent_decode_str(text).decode_utf8();
            Ok(decoded.map_err(|_| ArgumentError::InvalidUtf8)?.into())
        })
    }),
];

const fn of_text(name: &'static str, evaluate: fn(&[ArrayRef]) -> Result<ArrayRef>) -> Kernel {
    Kernel {
        name,
        parameters: &[Text],
        optional: 0,
        result: Text,
        adds_nulls: false,
        evaluate,
    }
}

fn map_text(args: &[ArrayRef], convert: fn(&str) -> Result<String>) -> Result<ArrayRef> {
    let [texts] = required(args)?;
    let texts = texts.as_string_view().iter();
    let converted = texts.map(|text| text.map(convert).transpose());
    Ok(Arc::new(converted.collect::<Result<StringViewArray>>()?))
}
