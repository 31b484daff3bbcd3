//! Converts text to UTF-8, and recognizes encodings.

use crate::text::decompressed;
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};
use runi_io::StorageError;
use runi_model::ir::UTF_16;
use std::io::Read as _;
use std::path::Path;

/// Replaces invalid bytes. It never occurs in UTF-8, so the record is quarantined.
const INVALID: u8 = 0xFF;

pub(super) struct Transcoder {
    name: String,
    /// The start of the file may decide the byte order.
    decoder: Option<Decoder>,
}

impl Transcoder {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            decoder: None,
        }
    }

    /// Converts the next bytes of a file. A byte order mark takes precedence over the name of the
    /// encoding.
    pub(super) fn decode(&mut self, mut bytes: &[u8], is_last: bool) -> Vec<u8> {
        let decoder = self
            .decoder
            .get_or_insert_with(|| match self.name.as_str() {
                UTF_16 => byte_order(bytes).unwrap_or(UTF_16LE).new_decoder(),
                name => Encoding::for_label(name.as_bytes())
                    .unwrap_or(UTF_8)
                    .new_decoder(),
            });
        let mut text = Vec::with_capacity(bytes.len());
        let mut part = [0; 1 << 13];
        loop {
            let (result, read, written) =
                decoder.decode_to_utf8_without_replacement(bytes, &mut part, is_last);
            text.extend_from_slice(part.get(..written).unwrap_or_default());
            bytes = bytes.get(read..).unwrap_or_default();
            match result {
                DecoderResult::InputEmpty => return text,
                DecoderResult::OutputFull => {}
                DecoderResult::Malformed(..) => text.push(INVALID),
            }
        }
    }
}

/// The byte order of UTF-16 without a mark. In any script, delimiters, digits and line ends have a
/// zero byte.
fn byte_order(start: &[u8]) -> Option<&'static Encoding> {
    let zeros = |from: usize| {
        start
            .iter()
            .skip(from)
            .step_by(2)
            .filter(|byte| **byte == 0)
            .count()
    };
    match (zeros(0), zeros(1)) {
        (0, 0) => None,
        (first, second) => Some(if first > second { UTF_16BE } else { UTF_16LE }),
    }
}

/// The start of a text file.
#[derive(Debug, Default)]
pub struct DetectedText {
    /// The value for `encoding=`. `None` for UTF-8.
    pub encoding: Option<&'static str>,
    /// At most the first 4 MiB, in UTF-8 and without a byte order mark.
    pub start: Vec<u8>,
}

/// Detects UTF-8 and UTF-16. Any other text is assumed to be Windows-1252, because code pages
/// cannot be told apart by their bytes.
///
/// # Errors
/// When the file cannot be opened.
pub fn detect_text(path: &Path) -> Result<DetectedText, StorageError> {
    let mut bytes = Vec::new();
    // The reader of the file reports damaged data later.
    let _ = decompressed(path)?.take(4 << 20).read_to_end(&mut bytes);

    let count = |(valid, invalid), chunk: std::str::Utf8Chunk<'_>| {
        (
            valid + chunk.valid().chars().filter(|c| !c.is_ascii()).count(),
            invalid + usize::from(!chunk.invalid().is_empty()),
        )
    };
    let (valid, invalid) = bytes.utf8_chunks().fold((0_usize, 0_usize), count);

    let encoding = match bytes.as_slice() {
        [0xFF, 0xFE, 0, 0, ..] | [0xEF, 0xBB, 0xBF, ..] => None,
        [0xFF, 0xFE, ..]
        | [0xFE, 0xFF, ..]
        | [1..=255, 0, 1..=255, 0, ..]
        | [0, 1..=255, 0, 1..=255, ..] => Some(UTF_16),
        _ if invalid > valid && !bytes.contains(&0) && !bytes.starts_with(b"\x1F\x8B") => {
            Some("windows-1252")
        }
        _ => None,
    };

    Ok(DetectedText {
        encoding,
        start: Transcoder::new(encoding.unwrap_or("utf-8")).decode(&bytes, true),
    })
}
