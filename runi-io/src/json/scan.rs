//! A strict JSON scanner ([RFC 8259](https://www.rfc-editor.org/rfc/rfc8259)). It returns each
//! value as a [`CellSpan`] and does not allocate.

use crate::cell::{CellKind, CellSpan};

/// The limit for nested values, because the scanner is recursive.
const MAX_DEPTH: u32 = 128;

/// Receives the entries of an object.
pub trait EntryVisitor {
    /// The key that probably comes next, with its quotes. Comparing it is faster than searching for
    /// the end of an unknown key.
    fn next_key(&self) -> Option<&[u8]> {
        None
    }

    /// The key is a [`CellKind::Text`] or [`CellKind::Escaped`] cell.
    fn entry(&mut self, key: CellSpan, value: CellSpan);
}

impl EntryVisitor for () {
    fn entry(&mut self, _: CellSpan, _: CellSpan) {}
}

impl<F: FnMut(CellSpan, CellSpan)> EntryVisitor for F {
    fn entry(&mut self, key: CellSpan, value: CellSpan) {
        self(key, value);
    }
}

/// A cursor over JSON text.
#[derive(Debug)]
pub struct JsonScanner<'a> {
    /// The data up to the end of the record.
    text: &'a [u8],
    at: usize,
    start: usize,
    /// The known positions of objects and arrays, sorted. They need not be scanned again.
    brackets: &'a [(u32, u32)],
}

/// Why a text is not the expected JSON. The message continues "the record …".
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JsonScanError {
    #[error("is blank")]
    Blank,
    #[error("is JSON, but not an object")]
    NotAnObject,
    #[error("nests deeper than {} levels", MAX_DEPTH)]
    TooDeep,
    #[error("is not valid JSON: it ends inside a string")]
    UnclosedString,
    #[error("is not valid JSON: expected {expected} at the end")]
    UnexpectedEnd { expected: &'static str },
    /// `column` counts bytes from 1.
    #[error("is not valid JSON: expected {expected} at byte {column}, found `{}`", .found.escape_ascii())]
    UnexpectedByte {
        expected: &'static str,
        column: usize,
        found: u8,
    },
}

type JsonScanResult<T> = Result<T, JsonScanError>;

impl<'a> JsonScanner<'a> {
    /// Scans `data[start..end]`.
    pub fn new(data: &'a [u8], start: usize, end: usize) -> Self {
        Self {
            text: data.get(..end).unwrap_or(data),
            at: start,
            start,
            brackets: &[],
        }
    }

    /// `brackets` contains the start and the end of each object and array, sorted.
    pub fn with_brackets(self, brackets: &'a [(u32, u32)]) -> Self {
        Self { brackets, ..self }
    }

    #[inline]
    fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    #[inline]
    fn skip_whitespace(&mut self) -> Option<u8> {
        loop {
            match self.peek() {
                Some(b' ' | b'\t' | b'\r' | b'\n') => self.at += 1,
                next => return next,
            }
        }
    }

    #[cold]
    fn unexpected(&self, expected: &'static str) -> JsonScanError {
        match self.peek() {
            None => JsonScanError::UnexpectedEnd { expected },
            Some(found) => JsonScanError::UnexpectedByte {
                expected,
                column: self.at - self.start + 1,
                found,
            },
        }
    }

    /// Scans the whole text as one object.
    ///
    /// # Errors
    /// When the text is not exactly one JSON object.
    pub fn record(&mut self, entries: &mut impl EntryVisitor) -> JsonScanResult<()> {
        match self.skip_whitespace() {
            Some(b'{') => self.object(entries, 0)?,
            None => return Err(JsonScanError::Blank),
            Some(_) => {
                let at = self.at;
                let is_valid = self.value(0).is_ok() && self.skip_whitespace().is_none();
                self.at = at;
                return Err(if is_valid {
                    JsonScanError::NotAnObject
                } else {
                    self.unexpected("an object")
                });
            }
        }
        match self.skip_whitespace() {
            None => Ok(()),
            Some(_) => Err(self.unexpected("the end of the line")),
        }
    }

    /// Scans the whole text as one value.
    ///
    /// # Errors
    /// When the text is not exactly one JSON value.
    pub fn whole(&mut self) -> JsonScanResult<CellSpan> {
        let value = self.value(0)?;
        if self.skip_whitespace().is_some() {
            Err(self.unexpected("the end"))
        } else {
            Ok(value)
        }
    }

    /// Scans the object that starts at the current position.
    pub fn object(&mut self, entries: &mut impl EntryVisitor, depth: u32) -> JsonScanResult<()> {
        if depth >= MAX_DEPTH {
            return Err(JsonScanError::TooDeep);
        }

        self.at += 1;
        if self.skip_whitespace() == Some(b'}') {
            self.at += 1;
            return Ok(());
        }

        loop {
            if self.skip_whitespace() != Some(b'"') {
                return Err(self.unexpected("a key"));
            }
            let key = match entries.next_key().and_then(|key| self.key(key)) {
                Some(key) => key,
                None => self.string()?,
            };

            if self.skip_whitespace() != Some(b':') {
                return Err(self.unexpected("`:`"));
            }
            self.at += 1;
            let value = self.value(depth + 1)?;
            entries.entry(key, value);

            match self.skip_whitespace() {
                Some(b',') => self.at += 1,
                Some(b'}') => {
                    self.at += 1;
                    return Ok(());
                }
                _ => return Err(self.unexpected("`,` or `}`")),
            }
        }
    }

    /// Scans the array that starts at the current position.
    pub fn array(&mut self, mut each: impl FnMut(CellSpan), depth: u32) -> JsonScanResult<()> {
        if depth >= MAX_DEPTH {
            return Err(JsonScanError::TooDeep);
        }
        self.at += 1;
        if self.skip_whitespace() == Some(b']') {
            self.at += 1;
            return Ok(());
        }
        loop {
            each(self.value(depth + 1)?);
            match self.skip_whitespace() {
                Some(b',') => self.at += 1,
                Some(b']') => {
                    self.at += 1;
                    return Ok(());
                }
                _ => return Err(self.unexpected("`,` or `]`")),
            }
        }
    }

    fn value(&mut self, depth: u32) -> JsonScanResult<CellSpan> {
        match self.skip_whitespace() {
            Some(b'"') => self.string(),
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(b't') => self.word(b"true", CellKind::Literal),
            Some(b'f') => self.word(b"false", CellKind::Literal),
            Some(b'n') => self.word(b"null", CellKind::Null),
            Some(open @ (b'{' | b'[')) => {
                let start = self.at;
                let known = self
                    .brackets
                    .binary_search_by_key(&start, |(start, _)| *start as usize);
                if let Some((_, end)) = known.ok().and_then(|position| self.brackets.get(position))
                {
                    self.at = *end as usize;
                } else if open == b'{' {
                    self.object(&mut (), depth)?;
                } else {
                    self.array(ignore as fn(CellSpan), depth)?;
                }

                Ok(CellSpan::new(CellKind::Nested, start, self.at))
            }
            _ => Err(self.unexpected("a value")),
        }
    }

    fn word(&mut self, word: &[u8], kind: CellKind) -> JsonScanResult<CellSpan> {
        let start = self.at;
        for byte in word {
            if self.peek() != Some(*byte) {
                return Err(self.unexpected("a value"));
            }
            self.at += 1;
        }
        Ok(if kind == CellKind::Null {
            CellSpan::NULL
        } else {
            CellSpan::new(kind, start, self.at)
        })
    }

    fn digits(&mut self) -> JsonScanResult<()> {
        let start = self.at;
        while let Some(b'0'..=b'9') = self.peek() {
            self.at += 1;
        }
        if self.at == start {
            Err(self.unexpected("a digit"))
        } else {
            Ok(())
        }
    }

    fn number(&mut self) -> JsonScanResult<CellSpan> {
        let start = self.at;
        if self.peek() == Some(b'-') {
            self.at += 1;
        }
        if self.peek() == Some(b'0') {
            self.at += 1;
        } else {
            self.digits()?;
        }
        if self.peek() == Some(b'.') {
            self.at += 1;
            self.digits()?;
        }
        if let Some(b'e' | b'E') = self.peek() {
            self.at += 1;
            if let Some(b'+' | b'-') = self.peek() {
                self.at += 1;
            }
            self.digits()?;
        }
        Ok(CellSpan::new(CellKind::Number, start, self.at))
    }

    /// Scans a key without escapes if it is the next one.
    fn key(&mut self, quoted: &[u8]) -> Option<CellSpan> {
        let start = self.at;
        self.text.get(start..)?.starts_with(quoted).then(|| {
            self.at += quoted.len();
            CellSpan::new(CellKind::Text, start + 1, self.at - 1)
        })
    }

    fn string(&mut self) -> JsonScanResult<CellSpan> {
        let start = self.at + 1;
        let mut kind = CellKind::Text;
        self.at = start;
        loop {
            self.at += plain_length(self.text.get(self.at..).unwrap_or_default());
            match self.peek() {
                Some(b'"') => {
                    let cell = CellSpan::new(kind, start, self.at);
                    self.at += 1;
                    return Ok(cell);
                }
                Some(b'\\') => {
                    kind = CellKind::Escaped;
                    self.escape()?;
                }
                Some(_) => return Err(self.unexpected("an escape or a printable character")),
                None => return Err(JsonScanError::UnclosedString),
            }
        }
    }

    fn escape(&mut self) -> JsonScanResult<()> {
        match self.text.get(self.at + 1) {
            Some(b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't') => {
                self.at += 2;
                Ok(())
            }
            Some(b'u') => {
                let paired = match self.utf16_unit(self.at) {
                    Some(0xD800..=0xDBFF) => {
                        let low = matches!(self.utf16_unit(self.at + 6), Some(0xDC00..=0xDFFF));
                        low.then_some(12)
                    }
                    Some(0xDC00..=0xDFFF) | None => None,
                    Some(_) => Some(6),
                };
                self.at += paired.ok_or_else(|| self.unexpected("a complete escape"))?;
                Ok(())
            }
            _ => Err(self.unexpected("a valid escape")),
        }
    }

    /// The UTF-16 unit of `\uXXXX` at an offset.
    fn utf16_unit(&self, at: usize) -> Option<u32> {
        let digits = self.text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        digits.iter().try_fold(0, |utf16_unit, digit| {
            Some(utf16_unit << 4 | char::from(*digit).to_digit(16)?)
        })
    }
}

fn ignore(_: CellSpan) {}

/// The number of bytes before the first quote, backslash or control character.
///
/// Compares eight bytes at a time, with `haszero` and `hasless` of Sean Anderson's "Bit Twiddling
/// Hacks". These can also mark bytes after the first match, but never before it.
#[inline]
fn plain_length(text: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 255;
    const HIGH_BITS: u64 = ONES << 7;
    let below = |word: u64, limit: u64| word.wrapping_sub(ONES * limit) & !word & HIGH_BITS;
    let equal = |word: u64, byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
    let (words, rest) = text.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let marks = below(word, 0x20) | equal(word, b'"') | equal(word, b'\\');
        if marks != 0 {
            return index * 8 + marks.trailing_zeros() as usize / 8;
        }
    }
    let is_special = |byte: &u8| matches!(byte, b'"' | b'\\' | 0..=0x1F);
    text.len() - rest.len() + rest.iter().position(is_special).unwrap_or(rest.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn accepts(text: &str) -> bool {
        JsonScanner::new(text.as_bytes(), 0, text.len())
            .whole()
            .is_ok()
    }

    #[test]
    fn agrees_with_serde_json_on_edge_cases() {
        let deep = |n: usize| "[".repeat(n) + &"]".repeat(n);
        let texts = [
            "01",
            "-",
            "-0",
            "1.",
            ".5",
            "1e",
            "1e+5",
            "1E-2",
            "tru",
            "nul",
            "\"\\ud800\"",
            "\"\\ud83d\\ude00\"",
            "\"\\udc00\"",
            "\"\\x\"",
            "\"a\tb\"",
            "[1,]",
            "{\"a\":1,}",
            "{\"a\" : [ ] , \"b\":{}}",
            "{a:1}",
            "\"open",
            "",
            " 1 ",
            "1 2",
            "[",
            "{\"a\"",
            "\"\\u12\"",
        ];

        for text in texts
            .into_iter()
            .map(str::to_owned)
            .chain([deep(100), deep(127)])
        {
            assert_eq!(
                accepts(&text),
                serde_json::from_str::<serde_json::Value>(&text).is_ok(),
                "{text}"
            );
        }
    }

    proptest! {
        #[test]
        fn plain_length_agrees_with_a_search(text in proptest::collection::vec(proptest::sample::select(b"a\x7F\x80\xFF \x21\x23\x5B\x5D\x1F\x20\x00\n\"\\".to_vec()), 0..40)) {
            let first = text.iter().position(|byte| matches!(byte, b'"' | b'\\' | 0..=0x1F)).unwrap_or(text.len());
            prop_assert_eq!(plain_length(&text), first);
        }

        #[test]
        fn agrees_with_serde_json(text in "[\\[\\]{}:,\"\\\\ut0-9a-f.eE+ nrl-]{0,24}") {
            prop_assert_eq!(accepts(&text), serde_json::from_str::<serde_json::Value>(&text).is_ok());
        }
    }
}
