//! Converts between offsets in bytes and the positions of the protocol, whose columns count UTF-16
//! code units.
//!
//! See the [LSP definition of
//! positions](https://microsoft.github.io/language-server-protocol/specifications/lsp/3.17/specification/#position).

use lsp_types::{Position, Range, TextEdit};
use runi_lang::ide::difference;
use runi_model::diagnostic::{TextRange, TextSize};
use std::sync::Arc;

pub(crate) struct Utf16LineIndex {
    text: Arc<str>,
    starts: Vec<usize>,
    /// The offset of each non-ASCII character, and the cumulative excess of bytes over code units
    /// up to its end. This keeps lookups fast in long lines.
    wide: Vec<(usize, usize)>,
}

impl Utf16LineIndex {
    /// Lines end with `\n`, `\r\n` or `\r`.
    pub(crate) fn new(text: Arc<str>) -> Self {
        let bytes = text.as_bytes();
        let ends = (0..bytes.len()).filter(|&at| {
            bytes[at] == b'\n' || bytes[at] == b'\r' && bytes.get(at + 1) != Some(&b'\n')
        });
        let starts = std::iter::once(0).chain(ends.map(|at| at + 1)).collect();
        let mut surplus = 0;
        let wide = text
            .char_indices()
            .filter(|(_, c)| !c.is_ascii())
            .map(|(at, c)| {
                surplus += c.len_utf8() - c.len_utf16();
                (at, surplus)
            });
        let wide = wide.collect();
        Self { text, starts, wide }
    }

    /// Indexes a file that is not open, skipping the byte order mark as editors do.
    pub(crate) fn from_disk(text: Arc<str>) -> Self {
        let mut lines = Self::new(text);
        lines.starts[0] = if lines.text.starts_with('\u{feff}') {
            '\u{feff}'.len_utf8()
        } else {
            0
        };
        lines
    }

    /// Converts a position to a byte offset, clamping it to the end of its line.
    pub(crate) fn offset(&self, position: Position) -> TextSize {
        let Some(&start) = self.starts.get(position.line as usize) else {
            return TextSize::of(&*self.text);
        };
        let mut units = 0;
        let line = self.text[start..].chars().take_while(|c| {
            units += c.len_utf16();
            units <= position.character as usize && !matches!(c, '\n' | '\r')
        });
        TextSize::of(&self.text[..start + line.map(char::len_utf8).sum::<usize>()])
    }

    pub(crate) fn text_range(&self, range: Range) -> TextRange {
        TextRange::empty(self.offset(range.start)).cover_offset(self.offset(range.end))
    }

    pub(crate) fn position(&self, offset: TextSize) -> Position {
        let offset = self.text.floor_char_boundary(offset.into());
        let line = self
            .starts
            .partition_point(|start| *start <= offset)
            .saturating_sub(1);
        let before = self
            .text
            .get(self.starts[line]..offset)
            .unwrap_or_default()
            .trim_end_matches('\r');
        let narrow = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        Position::new(
            narrow(line),
            narrow(
                self.units_before(self.starts[line] + before.len())
                    - self.units_before(self.starts[line]),
            ),
        )
    }

    fn units_before(&self, offset: usize) -> usize {
        let count = self.wide.partition_point(|(at, _)| *at < offset);
        offset - self.wide[..count].last().map_or(0, |(_, surplus)| *surplus)
    }

    pub(crate) fn range(&self, range: TextRange) -> Range {
        Range::new(self.position(range.start()), self.position(range.end()))
    }

    /// Builds an edit, converting `text` to the file's line endings.
    pub(crate) fn edit(&self, range: TextRange, text: &str) -> TextEdit {
        TextEdit::new(self.range(range), self.with_line_ends(text))
    }

    fn with_line_ends(&self, text: &str) -> String {
        if self.text.contains("\r\n") {
            text.replace("\r\n", "\n").replace('\n', "\r\n")
        } else {
            text.to_owned()
        }
    }

    /// At most one edit, which replaces only the lines that differ, so a cursor elsewhere does not
    /// move.
    pub(crate) fn edits_to(&self, text: &str) -> Vec<TextEdit> {
        let text = self.with_line_ends(text);
        if *self.text == *text {
            return Vec::new();
        }
        let (range, _) = difference(&self.text, &text);
        let start = self.text[..usize::from(range.start())]
            .rfind('\n')
            .map_or(0, |at| at + 1);
        let same_end = self.text[usize::from(range.end())..]
            .split_once('\n')
            .map_or(0, |(_, rest)| rest.len());
        let range = TextRange::new(
            TextSize::of(&self.text[..start]),
            TextSize::of(&self.text[..self.text.len() - same_end]),
        );
        vec![self.edit(range, &text[start..text.len() - same_end])]
    }
}
