//! JSON values as slices of their text. They are never converted to floats or trees, so numbers
//! keep all digits and keys keep their order.

use super::scan::JsonScanner;
use crate::cell::{CellKind, CellSpan, MAX_BYTES};
use std::borrow::Cow;

/// The text of one value, without spaces around it. If the text is invalid, the value has no parts.
#[derive(Debug, Clone, Copy)]
pub struct JsonText<'a>(pub &'a str);

impl<'a> JsonText<'a> {
    /// `None` if the text is not valid JSON, or nests deeper than 128 levels.
    pub fn parse(text: &'a str) -> Option<Self> {
        Self(text)
            .scanner()?
            .whole()
            .ok()
            .map(|cell| Self(text).part(cell))
    }

    fn scanner(self) -> Option<JsonScanner<'a>> {
        (self.0.len() <= MAX_BYTES).then(|| JsonScanner::new(self.0.as_bytes(), 0, self.0.len()))
    }

    fn part(self, cell: CellSpan) -> Self {
        let quotes = usize::from(matches!(cell.kind(), CellKind::Text | CellKind::Escaped));
        let start = cell.start() as usize;
        let length = cell.bytes(self.0.as_bytes()).len();
        let text = self
            .0
            .get(start.saturating_sub(quotes)..start + length + quotes);
        Self(
            text.filter(|_| cell.kind() != CellKind::Null)
                .unwrap_or("null"),
        )
    }

    /// The text without spaces and line breaks between its tokens.
    pub fn compact(self) -> Cow<'a, str> {
        let (mut is_string, mut is_escaped) = (false, false);
        let (mut kept, mut start) = (String::new(), 0);
        for (at, byte) in self.0.bytes().enumerate() {
            match byte {
                _ if is_escaped => is_escaped = false,
                b'\\' => is_escaped = true,
                b'"' => is_string = !is_string,
                b' ' | b'\t' | b'\r' | b'\n' if !is_string => {
                    kept.push_str(self.0.get(start..at).unwrap_or_default());
                    start = at + 1;
                }
                _ => {}
            }
        }
        if start == 0 {
            Cow::Borrowed(self.0)
        } else {
            Cow::Owned(kept + self.0.get(start..).unwrap_or_default())
        }
    }

    /// The content of a string. `None` for other values.
    pub fn string(self) -> Option<Cow<'a, str>> {
        let inside = self.0.strip_prefix('"')?.strip_suffix('"')?;
        if inside.contains('\\') {
            serde_json::from_str::<String>(self.0).ok().map(Cow::Owned)
        } else {
            Some(Cow::Borrowed(inside))
        }
    }

    /// The items of an array. Other values have none.
    pub fn items(self) -> Vec<Self> {
        let mut items = Vec::new();
        let scanner = self.scanner().filter(|_| self.0.starts_with('['));
        let is_valid = scanner.is_some_and(|mut scanner| {
            scanner.array(|item| items.push(self.part(item)), 0).is_ok()
        });
        if is_valid { items } else { Vec::new() }
    }

    /// The keys and values of an object. Other values have none.
    pub fn entries(self) -> Vec<(Cow<'a, str>, Self)> {
        let mut entries = Vec::new();
        let mut add = |key: CellSpan, value: CellSpan| {
            entries.push((
                self.part(key).string().unwrap_or_default(),
                self.part(value),
            ))
        };
        let scanner = self.scanner().filter(|_| self.0.starts_with('{'));
        let is_valid = scanner.is_some_and(|mut scanner| scanner.object(&mut add, 0).is_ok());
        if is_valid { entries } else { Vec::new() }
    }

    /// The text with sorted keys and the same escapes for the same characters. The scanner limits
    /// the depth of the recursion.
    pub(crate) fn sorted(self) -> String {
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        if self.0.starts_with('[') {
            format!(
                "[{}]",
                self.items()
                    .into_iter()
                    .map(Self::sorted)
                    .collect::<Vec<_>>()
                    .join(",")
            )
        } else if self.0.starts_with('{') {
            let mut entries = self.entries();
            entries.sort_by(|(a, _), (b, _)| a.cmp(b));
            let entries: Vec<String> = entries
                .iter()
                .map(|(key, value)| format!("{}:{}", quoted(key), value.sorted()))
                .collect();
            format!("{{{}}}", entries.join(","))
        } else {
            self.string()
                .map_or_else(|| self.0.to_owned(), |text| quoted(&text))
        }
    }
}
