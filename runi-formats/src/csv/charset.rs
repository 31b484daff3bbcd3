//! Encodes text in character sets other than UTF-8.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use runi_model::ir::{UTF_8_SIG, UTF_16};
use std::borrow::Cow;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Charset {
    encoding: &'static Encoding,
    /// Whether a file starts with a byte order mark.
    pub(crate) has_mark: bool,
}

impl Charset {
    /// `name` is the encoding from [`FileOptions`](runi_model::ir::FileOptions).
    pub(crate) fn new(name: &str) -> Self {
        Self {
            encoding: Encoding::for_label(name.as_bytes()).unwrap_or(UTF_8),
            has_mark: [UTF_8_SIG, UTF_16].contains(&name),
        }
    }

    /// Transcodes UTF-8. Returns `None` if the encoding cannot represent a character.
    pub(crate) fn encode(self, text: &[u8]) -> Option<Cow<'_, [u8]>> {
        let text = std::str::from_utf8(text).ok()?;
        // encoding_rs only decodes UTF-16.
        if self.encoding == UTF_16LE || self.encoding == UTF_16BE {
            return Some(
                text.encode_utf16()
                    .flat_map(if self.encoding == UTF_16LE {
                        u16::to_le_bytes
                    } else {
                        u16::to_be_bytes
                    })
                    .collect(),
            );
        }
        let (bytes, _, has_replaced) = self.encoding.encode(text);
        (!has_replaced).then_some(bytes)
    }
}
