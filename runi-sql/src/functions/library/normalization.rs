//! Functions that give a string its canonical form, or follow other rules of Unicode.

use super::ArgumentError;
use super::kernel::ValueKind::Text;
use super::kernel::{Kernel, required};
use arrow::array::{ArrayRef, AsArray, StringViewArray};
use datafusion::common::Result;
use std::sync::Arc;
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;
use unicode_segmentation::UnicodeSegmentation;

const NFC: Kernel = Kernel {
    name: "nfc_normalize",
    parameters: &[Text],
    optional: 0,
    result: Text,
    adds_nulls: false,
    evaluate: |args| convert_all(args, |text| Ok(Some(text.nfc().collect()))),
};

pub(super) const KERNELS: &[Kernel] = &[
    NFC,
    Kernel {
        name: "strip_accents",
        evaluate: |args| {
            convert_all(args, |text| {
                let letters = text.nfd().filter(|it| !is_combining_mark(*it));
                Ok(Some(letters.nfc().collect()))
            })
        },
        ..NFC
    },
    Kernel {
        name: "reverse_graphemes",
        evaluate: |args| convert_all(args, |text| Ok(Some(text.graphemes(true).rev().collect()))),
        ..NFC
    },
    Kernel {
        name: "to_uuid",
        evaluate: |args| {
            convert_all(args, |text| {
                uuid(text).map(Some).ok_or(ArgumentError::InvalidUuid)
            })
        },
        ..NFC
    },
    Kernel {
        name: "try_to_uuid",
        adds_nulls: true,
        evaluate: |args| convert_all(args, |text| Ok(uuid(text))),
        ..NFC
    },
];

/// Accepts any case, braces, and hyphens at any position.
fn uuid(text: &str) -> Option<String> {
    let bare = text.strip_prefix('{').and_then(|it| it.strip_suffix('}'));
    let mut digits = bare.unwrap_or(text).replace('-', "").to_ascii_lowercase();
    if digits.len() != 32 || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }

    for position in [20, 16, 12, 8] {
        digits.insert(position, '-');
    }
    Some(digits)
}

fn convert_all(
    args: &[ArrayRef],
    convert: fn(&str) -> Result<Option<String>, ArgumentError>,
) -> Result<ArrayRef> {
    let [texts] = required(args)?;
    let converted = texts
        .as_string_view()
        .iter()
        .map(|text| text.map_or(Ok(None), convert));
    Ok(Arc::new(converted.collect::<Result<StringViewArray, _>>()?))
}
