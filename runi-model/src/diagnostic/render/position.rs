//! Converts byte offsets to lines and columns.

use super::SourceTexts;
use crate::diagnostic::{DiagnosticSpan, TextSize};
use std::collections::BTreeMap;

/// A 1-based line and column. Columns count characters, not bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LineColumn {
    pub line: usize,
    pub column: usize,
}

/// Maps the byte offsets of a text to lines and columns.
#[derive(Debug, Clone)]
pub struct LineIndex<'t> {
    text: &'t str,
    line_starts: Vec<usize>,
}

impl<'t> LineIndex<'t> {
    #[must_use]
    pub fn new(text: &'t str) -> Self {
        let after_breaks = text.match_indices('\n').map(|(at, _)| at + 1);
        Self {
            text,
            line_starts: std::iter::once(0).chain(after_breaks).collect(),
        }
    }

    /// Converts a byte offset. An offset past the end of the text or inside a character is rounded
    /// down.
    #[must_use]
    pub fn position(&self, offset: TextSize) -> LineColumn {
        let offset = usize::from(offset).min(self.text.len());
        let line = self.line_starts.partition_point(|start| *start <= offset);
        let start = line
            .checked_sub(1)
            .and_then(|line| self.line_starts.get(line))
            .copied()
            .unwrap_or_default();
        let before = self
            .text
            .get(start..)
            .unwrap_or_default()
            .char_indices()
            .take_while(|(at, _)| start + at < offset);
        LineColumn {
            line,
            column: before.count() + 1,
        }
    }
}

/// Caches the line index of each file.
pub(super) struct LineIndexCache<'s> {
    sources: &'s SourceTexts,
    indexes: BTreeMap<&'s str, LineIndex<'s>>,
}

impl<'s> LineIndexCache<'s> {
    pub(super) fn new(sources: &'s SourceTexts) -> Self {
        Self {
            sources,
            indexes: BTreeMap::new(),
        }
    }

    /// Start and end of a span, if it has a range and the text of its file is known.
    pub(super) fn resolve(&mut self, span: &DiagnosticSpan) -> Option<(LineColumn, LineColumn)> {
        let range = span.text_range()?;
        let (path, text) = self.sources.get_key_value(&span.path)?;
        let index = self
            .indexes
            .entry(path.as_str())
            .or_insert_with(|| LineIndex::new(text));
        Some((index.position(range.start()), index.position(range.end())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_count_characters_from_one() {
        let index = LineIndex::new("aé\r\nxyz\n");
        let at = |offset: u32| {
            let position = index.position(offset.into());
            (position.line, position.column)
        };
        assert_eq!(
            [at(0), at(1), at(3), at(5), at(8), at(9), at(99)],
            [(1, 1), (1, 2), (1, 3), (2, 1), (2, 4), (3, 1), (3, 1)]
        );
    }
}
