//! Rows of a Parquet file that its table has marked as deleted.

use arrow::array::BooleanBufferBuilder;
use arrow::buffer::BooleanBuffer;
use roaring::RoaringTreemap;
use std::ops::Range;

/// A set of row indices in a file, from 0.
#[derive(Debug, Clone, Default)]
pub struct DeletedRows(pub RoaringTreemap);

impl DeletedRows {
    pub fn count(&self) -> usize {
        self.0.len() as usize
    }

    pub fn count_in(&self, rows: Range<usize>) -> usize {
        self.0.range_cardinality(rows.start as u64..rows.end as u64) as usize
    }

    pub fn contains(&self, row: usize) -> bool {
        self.0.contains(row as u64)
    }

    /// For each of these rows, whether it is still in the table.
    pub fn kept(&self, rows: Range<usize>) -> BooleanBuffer {
        let mut kept = BooleanBufferBuilder::new(rows.len());
        kept.append_n(rows.len(), true);
        let mut deleted = self.0.iter();
        deleted.advance_to(rows.start as u64);
        deleted
            .map(|row| row as usize)
            .take_while(|row| *row < rows.end)
            .for_each(|row| kept.set_bit(row - rows.start, false));
        kept.finish()
    }

    /// The numbers in the file, from 1, of the `count` kept rows that follow the first `skip` ones.
    pub(super) fn kept_numbers(&self, skip: usize, count: usize) -> Vec<u64> {
        // Find the first position that has `skip` kept rows before it.
        let (mut start, mut end) = (skip, skip.saturating_add(self.count()));
        while start < end {
            let middle = start.midpoint(end);
            if middle - self.count_in(0..middle) < skip {
                start = middle + 1;
            } else {
                end = middle;
            }
        }

        let mut deleted = self.0.iter();
        deleted.advance_to(start as u64);
        let mut deleted = deleted.peekable();
        (start as u64..u64::MAX)
            .filter(|row| deleted.next_if_eq(row).is_none())
            .take(count)
            .map(|row| row + 1)
            .collect()
    }

    /// The union of these rows and the rows set in `more`.
    pub fn with(&self, more: &BooleanBuffer) -> Self {
        Self(
            more.set_indices()
                .map(|row| row as u64)
                .collect::<RoaringTreemap>()
                | &self.0,
        )
    }

    /// Adds the rows to the digest of their file.
    pub fn update_digest(&self, hasher: &mut blake3::Hasher) {
        hasher.update(&self.0.iter().flat_map(u64::to_le_bytes).collect::<Vec<_>>());
    }
}
