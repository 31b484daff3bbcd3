//! A parser for JSON (RFC 8259) that keeps line numbers.
//!
//! See the [JSON grammar (RFC 8259)](https://www.rfc-editor.org/rfc/rfc8259).

use super::{DocumentNode, DocumentValue, MAX_DEPTH, MAX_NODES, ObjectEntries};
use crate::error::ImportError;
use std::collections::HashSet;

pub(super) fn read(format: &'static str, text: &str) -> Result<DocumentNode, ImportError> {
    let mut parser = JsonParser {
        format,
        text: text.strip_prefix('\u{feff}').unwrap_or(text),
        pos: 0,
        line: 1,
        nodes: 0,
    };
    let node = parser.value(0)?;
    parser.skip_whitespace();
    if parser.peek().is_some() {
        return Err(parser.invalid(format!(
            "unexpected {} after the end of the document",
            parser.found()
        )));
    }
    Ok(node)
}

struct JsonParser<'t> {
    format: &'static str,
    text: &'t str,
    pos: usize,
    line: u32,
    nodes: usize,
}

impl<'t> JsonParser<'t> {
    fn invalid(&self, message: impl Into<String>) -> ImportError {
        ImportError::unreadable(self.format, message, Some(self.line))
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.pos).copied()
    }

    fn skip_whitespace(&mut self) {
        while let Some(byte @ (b' ' | b'\t' | b'\n' | b'\r')) = self.peek() {
            self.line += u32::from(byte == b'\n');
            self.pos += 1;
        }
    }

    fn unread(&self) -> &'t str {
        self.text.get(self.pos..).unwrap_or_default()
    }

    fn found(&self) -> String {
        self.unread()
            .chars()
            .next()
            .map_or("the end of the file".to_owned(), |c| {
                format!("`{}`", c.escape_debug())
            })
    }

    fn expect(&mut self, byte: u8, wanted: &str) -> Result<(), ImportError> {
        if self.peek() != Some(byte) {
            return Err(self.invalid(format!("expected {wanted}, found {}", self.found())));
        }
        self.pos += 1;
        Ok(())
    }

    fn value(&mut self, depth: usize) -> Result<DocumentNode, ImportError> {
        self.nodes += 1;
        if depth >= MAX_DEPTH {
            return Err(ImportError::too_large(
                self.format,
                format!(
                    "line {}: values are nested more than {MAX_DEPTH} levels deep",
                    self.line
                ),
            ));
        }
        if self.nodes > MAX_NODES {
            return Err(ImportError::too_large(
                self.format,
                format!(
                    "line {}: the document has more than {MAX_NODES} values",
                    self.line
                ),
            ));
        }

        self.skip_whitespace();
        let line = self.line;
        let kind = match self.peek() {
            Some(b'{') => self.object(depth)?,
            Some(b'[') => self.array(depth)?,
            Some(b'"') => DocumentValue::Text(self.string()?),
            Some(b'-' | b'0'..=b'9') => self.number()?,
            _ => self.word()?,
        };
        Ok(DocumentNode { line, kind })
    }

    fn word(&mut self) -> Result<DocumentValue, ImportError> {
        for (word, kind) in [
            ("null", DocumentValue::Null),
            ("true", DocumentValue::Bool(true)),
            ("false", DocumentValue::Bool(false)),
        ] {
            if self.unread().starts_with(word) {
                self.pos += word.len();
                return Ok(kind);
            }
        }
        Err(self.invalid(format!("expected a value, found {}", self.found())))
    }

    fn object(&mut self, depth: usize) -> Result<DocumentValue, ImportError> {
        self.pos += 1;
        let mut items = Vec::new();
        let mut seen = HashSet::new();
        self.skip_whitespace();
        if self.peek() == Some(b'}') {
            self.pos += 1;
            return Ok(DocumentValue::Map(ObjectEntries::default()));
        }

        loop {
            self.skip_whitespace();
            if self.peek() != Some(b'"') {
                return Err(self.invalid(format!(
                    "expected a key in double quotes, found {}",
                    self.found()
                )));
            }
            let key = self.string()?;
            if !seen.insert(key.clone()) {
                return Err(self.invalid(format!("duplicate key `{key}`")));
            }

            self.skip_whitespace();
            self.expect(b':', "`:`")?;
            items.push((key, self.value(depth + 1)?));

            self.skip_whitespace();
            if self.peek() == Some(b'}') {
                self.pos += 1;
                return Ok(DocumentValue::Map(ObjectEntries::new(items)));
            }
            self.expect(b',', "`,` or `}`")?;
        }
    }

    fn array(&mut self, depth: usize) -> Result<DocumentValue, ImportError> {
        self.pos += 1;
        let mut items = Vec::new();
        self.skip_whitespace();
        if self.peek() == Some(b']') {
            self.pos += 1;
            return Ok(DocumentValue::List(items));
        }
        loop {
            items.push(self.value(depth + 1)?);
            self.skip_whitespace();
            if self.peek() == Some(b']') {
                self.pos += 1;
                return Ok(DocumentValue::List(items));
            }
            self.expect(b',', "`,` or `]`")?;
        }
    }

    /// Finds the end of a string. `serde_json` resolves the escapes.
    fn string(&mut self) -> Result<String, ImportError> {
        let bytes = self.text.as_bytes();
        let start = self.pos;
        let mut end = start + 1;
        loop {
            match bytes.get(end) {
                Some(b'"') => break,
                Some(b'\\') => end += 2,
                Some(b'\n') | None => return Err(self.invalid("unterminated string")),
                Some(_) => end += 1,
            }
        }
        let quoted = self
            .text
            .get(start..=end)
            .ok_or_else(|| self.invalid("unterminated string"))?;
        self.pos = end + 1;
        serde_json::from_str(quoted)
            .map_err(|_| self.invalid("invalid escape or control character in a string"))
    }

    fn number(&mut self) -> Result<DocumentValue, ImportError> {
        let len = self
            .unread()
            .bytes()
            .take_while(|b| matches!(b, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E'))
            .count();
        let text = self.unread().get(..len).unwrap_or_default();
        // `serde_json` decides which numbers are valid.
        if serde_json::from_str::<serde_json::Number>(text).is_err() {
            return Err(self.invalid(format!("`{text}` is not a valid JSON number")));
        }
        self.pos += len;
        Ok(DocumentValue::Number(text.to_owned()))
    }
}
