//! Adds the tag of a load to its rows while they are written, so that the staged file and its digest
//! do not depend on the tag.
//!
//! Indexing every row would double the time of a `copy`. So the index is partial, and most rows of a
//! large batch get the negated tag, which it leaves out. A sample is enough to tell that the table
//! still has the batch. All rows of an interval are indexed, because backfills replace them.

use crate::common::table_load::LoadTag;
use runi_formats::pgcopy::row_end;
use runi_io::dataset::LOAD_COLUMN;

/// The size of what precedes the rows in the binary format of `copy`.
const HEADER: usize = 19;

/// A batch has this many indexed rows at its start, and then one per [`SAMPLE_INTERVAL`].
const INDEXED_ROWS: u64 = 10_000;
const SAMPLE_INTERVAL: u64 = 256;

/// A temporary sequence that counts the rows that the statements of a load write.
pub(super) const WRITTEN_ROWS: &str = "pg_temp.runi_written";

/// The SQL expression for the tag of a row that a statement inserts.
pub(super) fn inserted_tag(tag: LoadTag) -> String {
    sampled_tag(tag, &format!("-{tag}"))
}

/// The SQL expression for the tag of the row `t` that a statement updates. Outside of the sample, it
/// keeps its tag, so that the update need not touch any index.
pub(super) fn updated_tag(tag: LoadTag) -> String {
    sampled_tag(tag, &format!("t.{LOAD_COLUMN}"))
}

fn sampled_tag(tag: LoadTag, otherwise: &str) -> String {
    if !tag.is_batch() {
        return tag.to_string();
    }

    format!(
        "case when nextval('{WRITTEN_ROWS}') <= {INDEXED_ROWS} or random() * {SAMPLE_INTERVAL} < 1 \
         then {tag} else {otherwise} end"
    )
}

/// Converts a stream in the binary format of `copy`, part by part.
pub(super) struct RowTagger {
    tag: LoadTag,
    /// The input that does not form a complete row yet.
    pending: Vec<u8>,
    has_sent_header: bool,
    rows: u64,
}

impl RowTagger {
    pub(super) fn new(tag: LoadTag) -> Self {
        Self {
            tag,
            pending: Vec::new(),
            has_sent_header: false,
            rows: 0,
        }
    }

    /// Returns the rows that `part` completes, with the tag as their first column.
    pub(super) fn convert(&mut self, part: &[u8]) -> Vec<u8> {
        self.pending.extend_from_slice(part);
        let mut output = Vec::with_capacity(2 * part.len());
        let mut start = 0;

        if !self.has_sent_header {
            let Some(header) = self.pending.get(..HEADER) else {
                return output;
            };
            output.extend_from_slice(header);
            self.has_sent_header = true;
            start = HEADER;
        }

        while let Some(end) = row_end(&self.pending, start)
            && let Some(row) = self.pending.get(start..end)
            && let Some((count, values)) = row.split_first_chunk::<2>()
        {
            match i16::from_be_bytes(*count) {
                // The trailer.
                ..0 => output.extend_from_slice(row),
                count => {
                    output.extend_from_slice(&count.saturating_add(1).to_be_bytes());
                    output.extend_from_slice(&8_i32.to_be_bytes());
                    output.extend_from_slice(&self.next_value().to_be_bytes());
                    output.extend_from_slice(values);
                    self.rows += 1;
                }
            }
            start = end;
        }

        self.pending.drain(..start);
        output
    }

    fn next_value(&self) -> i64 {
        let is_indexed = !self.tag.is_batch()
            || self.rows < INDEXED_ROWS
            || self.rows.is_multiple_of(SAMPLE_INTERVAL);
        if is_indexed { self.tag.0 } else { -self.tag.0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(rows: impl IntoIterator<Item = Vec<Option<i64>>>) -> Vec<u8> {
        let mut bytes = vec![7; HEADER];
        for row in rows {
            bytes.extend((row.len() as i16).to_be_bytes());
            for value in row {
                bytes.extend(value.map_or(-1_i32, |_| 8).to_be_bytes());
                bytes.extend(value.into_iter().flat_map(i64::to_be_bytes));
            }
        }
        bytes.extend((-1_i16).to_be_bytes());
        bytes
    }

    fn tagged(tag: i64, file: &[u8], part_size: usize) -> Vec<u8> {
        let mut tagger = RowTagger::new(LoadTag(tag));
        let parts = file.chunks(part_size);
        parts.flat_map(|part| tagger.convert(part)).collect()
    }

    #[test]
    fn rows_get_their_tag_wherever_the_parts_end() {
        let plain = file([vec![Some(1), None], vec![None, Some(2)]]);
        let expected = file([vec![Some(5), Some(1), None], vec![Some(5), None, Some(2)]]);

        for part_size in 1..=plain.len() {
            assert_eq!(tagged(5, &plain, part_size), expected, "{part_size}");
        }
    }

    #[test]
    fn only_a_large_batch_has_rows_outside_of_the_index() {
        let rows = 0..INDEXED_ROWS + 2 * SAMPLE_INTERVAL;
        let plain = file(rows.clone().map(|_| vec![None]));
        let batch = 1 << 62;
        let sampled = file(rows.clone().map(|row| {
            let is_indexed = row < INDEXED_ROWS || row.is_multiple_of(SAMPLE_INTERVAL);
            vec![Some(if is_indexed { batch } else { -batch }), None]
        }));

        assert!(tagged(batch, &plain, 4096) == sampled);
        assert!(tagged(5, &plain, 4096) == file(rows.map(|_| vec![Some(5), None])));
    }
}
