//! Cells of text records, as spans into the input buffer.

use std::borrow::Cow;

/// How the bytes of a cell are encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum CellKind {
    Null = 0,
    Bare = 1,
    /// A quoted CSV cell without doubled quotes. The bytes exclude the outer quotes.
    Quoted = 2,
    /// A quoted CSV cell with doubled quotes. The bytes include the outer quotes.
    Doubled = 3,
    Number = 4,
    /// `true` or `false`.
    Literal = 5,
    /// A JSON string without escapes. The bytes exclude the quotes.
    Text = 6,
    /// A JSON string with escapes. The bytes exclude the quotes.
    Escaped = 7,
    /// A JSON array or object, including its brackets.
    Nested = 8,
    /// A value in PostgreSQL's binary format.
    Binary = 9,
    /// A quoted CSV cell with backslash escapes or doubled quotes. The bytes include the outer
    /// quotes.
    Backslashed = 10,
}

impl CellKind {
    fn from_bits(bits: u32) -> Self {
        match bits {
            1 => Self::Bare,
            2 => Self::Quoted,
            3 => Self::Doubled,
            4 => Self::Number,
            5 => Self::Literal,
            6 => Self::Text,
            7 => Self::Escaped,
            8 => Self::Nested,
            9 => Self::Binary,
            10 => Self::Backslashed,
            _ => Self::Null,
        }
    }

    /// Whether this is a CSV cell, which is untyped and can be parsed as any type.
    pub fn is_csv(self) -> bool {
        matches!(
            self,
            Self::Bare | Self::Quoted | Self::Doubled | Self::Backslashed
        )
    }
}

/// The byte range and kind of a cell.
///
/// Packed into eight bytes, because a batch has about a hundred thousand cells: the length (28
/// bits) and the kind (4 bits) share a word.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CellSpan {
    start: u32,
    length_and_kind: u32,
}

const KIND_BITS: u32 = 4;

/// The maximum length of a [`CellSpan`].
pub const MAX_BYTES: usize = (1 << (32 - KIND_BITS)) - 1;

impl CellSpan {
    pub const NULL: Self = Self {
        start: 0,
        length_and_kind: 0,
    };

    /// The cell at `start..end`. It must be shorter than 256 MiB.
    pub fn new(kind: CellKind, start: usize, end: usize) -> Self {
        debug_assert!(end >= start && end - start < 1 << (32 - KIND_BITS));
        Self {
            start: start as u32,
            length_and_kind: ((end - start) as u32) << KIND_BITS | kind as u32,
        }
    }

    #[inline]
    pub fn kind(self) -> CellKind {
        CellKind::from_bits(self.length_and_kind & ((1 << KIND_BITS) - 1))
    }

    #[inline]
    pub fn start(self) -> u32 {
        self.start
    }

    /// The original bytes, with any escapes.
    #[inline]
    pub fn bytes(self, data: &[u8]) -> &[u8] {
        let start = self.start as usize;
        data.get(start..start + (self.length_and_kind >> KIND_BITS) as usize)
            .unwrap_or_default()
    }

    /// The value without escapes and doubled quotes.
    #[inline]
    pub fn value(self, data: &[u8], quote: u8) -> Cow<'_, [u8]> {
        let bytes = self.bytes(data);
        match self.kind() {
            CellKind::Doubled => Cow::Owned(unquote(bytes, quote, quote)),
            CellKind::Backslashed => Cow::Owned(unquote(bytes, quote, b'\\')),
            CellKind::Escaped => Cow::Owned(unescape(bytes)),
            _ => Cow::Borrowed(bytes),
        }
    }

    /// The unescaped value as a string, or `None` for null.
    pub fn text(self, data: &[u8], quote: u8) -> Option<String> {
        (self.kind() != CellKind::Null)
            .then(|| String::from_utf8_lossy(&self.value(data, quote)).into_owned())
    }
}

/// Removes the outer quotes of a CSV cell, and each quote or `escape` that escapes the next one. An
/// `escape` before any other byte is text.
fn unquote(bytes: &[u8], quote: u8, escape: u8) -> Vec<u8> {
    let mut rest = bytes.strip_prefix(&[quote]).unwrap_or(bytes);
    rest = rest.strip_suffix(&[quote]).unwrap_or(rest);
    let mut out = Vec::with_capacity(rest.len());
    while let Some(hit) = memchr::memchr2(quote, escape, rest) {
        let (text, special) = rest.split_at(hit);
        out.extend_from_slice(text);
        rest = match special {
            [_, escaped, after @ ..] if *escaped == quote || *escaped == escape => {
                out.push(*escaped);
                after
            }
            [literal, after @ ..] => {
                out.push(*literal);
                after
            }
            [] => special,
        };
    }
    out.extend_from_slice(rest);
    out
}

/// Decodes the escapes of a JSON string. The scanner has already checked them.
fn unescape(bytes: &[u8]) -> Vec<u8> {
    let mut quoted = Vec::with_capacity(bytes.len() + 2);
    quoted.push(b'"');
    quoted.extend_from_slice(bytes);
    quoted.push(b'"');
    serde_json::from_slice::<String>(&quoted)
        .map(String::into_bytes)
        .unwrap_or_else(|_| bytes.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_keep_their_kind_and_value() {
        let data = br#"x"a""b"\u00e9"#;
        for (kind, start, end, value) in [
            (CellKind::Bare, 0, 1, "x"),
            (CellKind::Doubled, 1, 7, "a\"b"),
            (CellKind::Escaped, 7, 13, "é"),
            (CellKind::Null, 0, 0, ""),
        ] {
            let cell = CellSpan::new(kind, start, end);
            assert_eq!((cell.kind(), cell.start()), (kind, start as u32));
            assert_eq!(cell.value(data, b'"'), value.as_bytes());
        }
    }
}
