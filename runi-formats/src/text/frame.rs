//! Splits text into records. This is the serial part of reading text, so it only searches for line
//! ends and quotes.
//!
//! A quote opens a quoted cell only at the start of a cell. Line ends in quoted cells are text. If
//! a quote is never closed, or text follows after the closing quote, only the first line of the
//! record is malformed, and the next line starts a new record. Otherwise, one quote could remove
//! many rows.

use crate::pgcopy::read::row_end;
use memchr::{memchr, memchr_iter, memchr2};
use serde::{Deserialize, Serialize};

/// Longer records are malformed.
pub(super) const MAX_RECORD: usize = 16 << 20;

/// After a malformed record, its other lines are scanned again. If these are more bytes than the
/// file had so far, and also more than this, quoted cells must not contain line ends. Otherwise, a
/// file could take quadratic time.
const MAX_RESCANNED: usize = 16 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Framing {
    /// One record per line.
    Lines,
    /// Quoted cells may contain line ends.
    Quoted { delimiter: u8, quoting: Quoting },
    /// Length-prefixed values, as in [`crate::pgcopy`].
    Lengths,
}

/// The syntax of a quoted cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Quoting {
    pub(crate) quote: u8,
    /// A backslash, or the quote itself. A doubled quote is text in both cases.
    pub(crate) escape: u8,
}

impl Quoting {
    /// The position of the closing quote of a cell whose text starts at `from`, and whether there
    /// are escapes or doubled quotes before it.
    pub(crate) fn find_close(self, data: &[u8], from: usize) -> Option<(usize, bool)> {
        let mut at = from;
        loop {
            let hit = at + memchr2(self.quote, self.escape, data.get(at..)?)?;
            if data.get(hit) == Some(&self.quote) && data.get(hit + 1) != Some(&self.quote) {
                return Some((hit, at > from));
            }
            at = hit + 2;
        }
    }
}

/// The position of a record, without its line end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordSpan {
    pub start: u32,
    pub end: u32,
}

impl RecordSpan {
    pub fn slice(self, data: &[u8]) -> &[u8] {
        data.get(self.start as usize..self.end as usize)
            .unwrap_or_default()
    }
}

/// A record that is malformed regardless of its format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BrokenRecord {
    /// The index in [`FramedRecords::records`].
    pub(super) record: usize,
    /// A phrase that continues "the record …".
    pub(super) reason: &'static str,
}

const UNCLOSED: &str = "has an unclosed quote";
const TEXT_AFTER: &str = "has text after a closing quote";
const TOO_LONG: &str = "is longer than 16 MiB";

/// The records of a part of a file.
#[derive(Debug, Default)]
pub(super) struct FramedRecords {
    /// Complete records, including malformed ones.
    pub(super) records: Vec<RecordSpan>,
    pub(super) broken: Vec<BrokenRecord>,
    /// The end of the last record. The caller must pass the remaining bytes again, together with
    /// more data.
    pub(super) consumed: usize,
    /// The number of line ends in these bytes.
    pub(super) lines: u64,
    pub(super) quotes: bool,
    /// Whether an empty line is a record. Otherwise, it is skipped.
    empty_lines: bool,
}

impl FramedRecords {
    fn push(&mut self, data: &[u8], start: usize, mut end: usize) {
        // Converting line ends twice produces several carriage returns.
        while end > start && data.get(end - 1) == Some(&b'\r') {
            end -= 1;
        }
        if end > start || self.empty_lines {
            if end - start > MAX_RECORD {
                self.broken.push(BrokenRecord {
                    record: self.records.len(),
                    reason: TOO_LONG,
                });
            }
            self.records.push(RecordSpan {
                start: start as u32,
                end: end as u32,
            });
        }
    }

    /// Removes the empty lines before the first other record.
    fn skip_empty_start(&mut self) {
        let empty = self
            .records
            .iter()
            .take_while(|span| span.start == span.end)
            .count();
        self.records.drain(..empty);
        // An empty line is never malformed.
        self.broken
            .iter_mut()
            .for_each(|broken| broken.record -= empty);
    }

    fn push_broken(&mut self, data: &[u8], start: usize, end: usize, reason: &'static str) {
        let before = (self.records.len(), self.broken.len());
        self.push(data, start, end);
        if self.records.len() > before.0 && self.broken.len() == before.1 {
            self.broken.push(BrokenRecord {
                record: before.0,
                reason,
            });
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Framer {
    framing: Framing,
    /// The number of bytes in the previous parts of the file.
    passed: usize,
    /// The number of bytes that were scanned again.
    rescanned: usize,
    /// Whether the current position is inside a record that was too long and is already reported.
    skipping: bool,
    /// Whether an empty line is a record: in a file with one column, it is a row.
    empty_lines: bool,
    /// Whether the next record is the header, so that empty lines before it are no rows.
    at_header: bool,
}

impl Framer {
    pub(super) fn new(framing: Framing) -> Self {
        Self {
            framing,
            passed: 0,
            rescanned: 0,
            skipping: false,
            empty_lines: false,
            at_header: false,
        }
    }

    /// For a file with one column.
    pub(super) fn with_empty_lines(self, has_header: bool) -> Self {
        Self {
            empty_lines: true,
            at_header: has_header,
            ..self
        }
    }

    /// Finds the complete records of `data[from..]`. With `eof`, the last record does not need a
    /// line end.
    pub(super) fn frame(&mut self, data: &[u8], from: usize, eof: bool) -> FramedRecords {
        if self.framing == Framing::Lengths {
            return by_length(data, from);
        }

        let mut framed = FramedRecords {
            empty_lines: self.empty_lines,
            ..FramedRecords::default()
        };
        let mut start = from;
        if self.skipping {
            match memchr(b'\n', data.get(from..).unwrap_or_default()) {
                Some(end) => {
                    self.skipping = false;
                    start = from + end + 1;
                    framed.lines += 1;
                }
                None => start = data.len(),
            }
        }

        match self.framing {
            Framing::Quoted { delimiter, quoting }
                if memchr(quoting.quote, data.get(start..).unwrap_or_default()).is_some() =>
            {
                framed.quotes = true;
                let first = start;
                start = self.quoted(data, start, eof, delimiter, quoting, &mut framed);
                framed.lines +=
                    memchr_iter(b'\n', data.get(first..start).unwrap_or_default()).count() as u64;
            }
            _ => {
                let base = start;
                for end in memchr_iter(b'\n', data.get(base..).unwrap_or_default()) {
                    framed.push(data, start, base + end);
                    start = base + end + 1;
                    framed.lines += 1;
                }
            }
        }

        if start < data.len() {
            if eof {
                framed.push(data, start, data.len());
                start = data.len();
            } else if data.len() - start > MAX_RECORD && framed.records.is_empty() {
                framed.push_broken(data, start, data.len(), TOO_LONG);
                self.skipping = true;
                start = data.len();
            }
        }

        if self.at_header {
            framed.skip_empty_start();
            self.at_header = framed.records.is_empty();
        }

        framed.consumed = start;
        self.passed += start;
        framed
    }

    /// Finds records with quoted cells. Returns the start of the first incomplete record.
    fn quoted(
        &mut self,
        data: &[u8],
        from: usize,
        eof: bool,
        delimiter: u8,
        quoting: Quoting,
        framed: &mut FramedRecords,
    ) -> usize {
        let (mut start, mut at) = (from, from);
        // The end of the first line of a record is only searched if it is needed, and once for each
        // record.
        let mut first_line = None;
        let mut line_end = |start: usize| match first_line {
            Some((of, end)) if of == start => end,
            _ => {
                let end =
                    memchr(b'\n', data.get(start..).unwrap_or_default()).map(|end| start + end);
                first_line = Some((start, end));
                end
            }
        };

        while let Some(hit) = memchr2(quoting.quote, b'\n', data.get(at..).unwrap_or_default()) {
            let hit = at + hit;
            if data.get(hit) == Some(&b'\n') {
                framed.push(data, start, hit);
                start = hit + 1;
                at = start;
                continue;
            }

            let opens = hit == start || data.get(hit.wrapping_sub(1)) == Some(&delimiter);
            if !opens {
                at = hit + 1;
                continue;
            }

            let may_rescan = self.rescanned <= (self.passed + start).max(MAX_RESCANNED);
            let limit = if may_rescan {
                data.len()
            } else {
                line_end(start).unwrap_or(data.len())
            };
            let complete = eof || limit < data.len();
            let closed = closing(
                data.get(..limit).unwrap_or(data),
                hit + 1,
                delimiter,
                quoting,
                complete,
            );
            let scanned = closed.as_ref().map_or(limit, |closed| closed.at);

            let reason = match closed {
                _ if scanned - start > MAX_RECORD => TOO_LONG,
                Some(ClosingQuote {
                    ends_cell: true, ..
                }) => {
                    at = scanned + 1;
                    continue;
                }
                Some(_) => TEXT_AFTER,
                None if complete => UNCLOSED,
                None => return start,
            };

            let Some(end) = line_end(start) else {
                if !eof && reason != TOO_LONG {
                    return start;
                }
                framed.push_broken(data, start, data.len(), reason);
                self.skipping = !eof;
                return data.len();
            };

            self.rescanned += scanned.min(start + MAX_RECORD).saturating_sub(end);
            // The quote that seems to close the cell may belong to a cell of another line.
            framed.push_broken(
                data,
                start,
                end,
                if reason == TEXT_AFTER && scanned > end {
                    UNCLOSED
                } else {
                    reason
                },
            );
            start = end + 1;
            at = start;
        }

        start
    }
}

fn by_length(data: &[u8], from: usize) -> FramedRecords {
    let mut framed = FramedRecords {
        consumed: from,
        ..FramedRecords::default()
    };
    while let Some(end) = row_end(data, framed.consumed) {
        if end - framed.consumed > MAX_RECORD {
            framed.broken.push(BrokenRecord {
                record: framed.records.len(),
                reason: TOO_LONG,
            });
        }
        framed.records.push(RecordSpan {
            start: framed.consumed as u32,
            end: end as u32,
        });
        framed.consumed = end;
    }
    framed
}

/// The closing quote of a cell.
struct ClosingQuote {
    at: usize,
    /// Whether a delimiter or a line end follows.
    ends_cell: bool,
}

/// Finds the closing quote of a cell whose text starts at `from`. `None` if there is none, or if
/// more bytes are needed to know what follows.
fn closing(
    data: &[u8],
    from: usize,
    delimiter: u8,
    quoting: Quoting,
    complete: bool,
) -> Option<ClosingQuote> {
    let (at, _) = quoting.find_close(data, from)?;
    let mut rest = data.get(at + 1..).unwrap_or_default();
    if rest.first() == Some(&delimiter) {
        return Some(ClosingQuote {
            at,
            ends_cell: true,
        });
    }

    while let Some(after) = rest.strip_prefix(b"\r") {
        rest = after;
    }
    match rest.first() {
        None if !complete => None,
        next => Some(ClosingQuote {
            at,
            ends_cell: next.is_none_or(|next| *next == b'\n'),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CSV: Framing = Framing::Quoted {
        delimiter: b',',
        quoting: Quoting {
            quote: b'"',
            escape: b'"',
        },
    };

    fn records(text: &str, framing: Framing) -> (Vec<&str>, Vec<(usize, &'static str)>, u64) {
        let framed = Framer::new(framing).frame(text.as_bytes(), 0, true);
        let texts = framed
            .records
            .iter()
            .map(|span| &text[span.start as usize..span.end as usize])
            .collect();
        (
            texts,
            framed.broken.iter().map(|b| (b.record, b.reason)).collect(),
            framed.lines,
        )
    }

    #[test]
    fn line_ends_in_quoted_cells_are_text() {
        assert_eq!(
            records("a,\"b\nc\"\r\n\r\nd,e", CSV),
            (vec!["a,\"b\nc\"", "d,e"], vec![], 3)
        );
        assert_eq!(
            records("5\" nail,\"x\"\"\n\"\n", CSV),
            (vec!["5\" nail,\"x\"\"\n\""], vec![], 2)
        );
    }

    #[test]
    fn empty_lines_are_records_of_files_with_one_column() {
        for (text, has_header, expected) in [
            ("\n\r\na\n\nb\r\n\r\n", true, vec!["a", "", "b", ""]),
            ("\na\n\"\"\n\n", false, vec!["", "a", "\"\"", ""]),
            ("\n\n", true, vec![]),
            ("a", true, vec!["a"]),
        ] {
            let framed =
                Framer::new(CSV)
                    .with_empty_lines(has_header)
                    .frame(text.as_bytes(), 0, true);
            let texts: Vec<&str> = framed
                .records
                .iter()
                .map(|span| &text[span.start as usize..span.end as usize])
                .collect();
            assert_eq!(texts, expected, "{text:?}");
        }
    }

    #[test]
    fn an_unclosed_quote_affects_only_its_own_line() {
        let (texts, broken, lines) = records("a,b\nc,\"d\ne,f\ng,h\n", CSV);
        assert_eq!(texts, ["a,b", "c,\"d", "e,f", "g,h"]);
        assert_eq!(broken, [(1, UNCLOSED)]);
        assert_eq!(lines, 4);
    }

    #[test]
    fn text_after_a_closing_quote_affects_only_its_own_line() {
        let (texts, broken, _) = records(
            "1,\"open\n2,b\n3,\"c\"\n\"x\"y,4\n\"5\" ,e\n\"two\nlines\",6\r\r\n\"z\"",
            CSV,
        );
        assert_eq!(
            texts,
            [
                "1,\"open",
                "2,b",
                "3,\"c\"",
                "\"x\"y,4",
                "\"5\" ,e",
                "\"two\nlines\",6",
                "\"z\""
            ]
        );
        assert_eq!(broken, [(0, UNCLOSED), (3, TEXT_AFTER), (4, TEXT_AFTER)]);
    }

    #[test]
    fn cells_with_several_lines_are_read_after_many_unclosed_quotes() {
        let text = format!(
            "{}\"two\nlines\",b",
            "a,\"open\nb,c\nd,\"e\"\n".repeat(1000)
        );
        let (texts, broken, _) = records(&text, CSV);
        assert_eq!(
            (texts.len(), broken.len(), texts.last()),
            (3001, 1000, Some(&"\"two\nlines\",b"))
        );
    }

    #[test]
    fn many_unclosed_quotes_take_linear_time() {
        let text = "y\",\"z\n".repeat(200_000);
        let (texts, broken, lines) = records(&text, CSV);
        assert_eq!(
            (texts.len(), broken.len(), lines),
            (200_000, 200_000, 200_000)
        );
    }

    #[test]
    fn a_very_long_line_is_one_malformed_record() {
        let mut framer = Framer::new(Framing::Lines);
        let long = vec![b'x'; MAX_RECORD + 1];
        let first = framer.frame(&long, 0, false);
        assert_eq!(
            (first.records.len(), first.broken.len(), first.consumed),
            (1, 1, long.len())
        );
        let rest = framer.frame(b"xxx\nnext\n", 0, true);
        assert_eq!(rest.records, [RecordSpan { start: 4, end: 8 }]);
        assert_eq!(rest.lines, 2);
    }
}
