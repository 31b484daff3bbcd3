//! Regroups batches into fixed-size blocks, so that the bytes of a file depend only on its rows and
//! not on how they were batched.

use super::EncodeError;
use arrow::array::{Array, ArrayRef};
use arrow::compute::{cast, concat};
use arrow::datatypes::DataType;
use runi_io::batches::weigh;

/// The number of rows in a block: large enough for one task per column, but small enough for the
/// CPU cache.
pub(crate) const BLOCK_ROWS: usize = 64 * 1024;

/// Blocks with very wide rows end earlier, to limit the memory. See [`weigh`].
const BLOCK_BYTES: usize = 64 * 1024 * 1024;

/// The arrays of each column of a block.
pub(crate) type BlockColumns = Vec<Vec<ArrayRef>>;

/// Collects rows until a block is full.
pub(crate) struct BlockBuffer {
    pieces: BlockColumns,
    rows: usize,
    bytes: usize,
}

impl BlockBuffer {
    pub(crate) fn new(columns: usize) -> Self {
        Self {
            pieces: vec![Vec::new(); columns],
            rows: 0,
            bytes: 0,
        }
    }

    /// Adds rows. Returns the blocks that are full now, and their row counts.
    pub(crate) fn push(&mut self, columns: &[ArrayRef], rows: usize) -> Vec<(BlockColumns, usize)> {
        let mut weights = vec![0; rows];
        columns
            .iter()
            .for_each(|column| weigh(column, &mut weights));
        let mut full = Vec::new();
        let mut start = 0;
        for (row, weight) in weights.into_iter().enumerate() {
            self.rows += 1;
            self.bytes += weight;
            if self.rows == BLOCK_ROWS || self.bytes >= BLOCK_BYTES {
                self.take(columns, start, row + 1);
                start = row + 1;
                full.extend(self.rest());
            }
        }
        self.take(columns, start, rows);
        full
    }

    fn take(&mut self, columns: &[ArrayRef], start: usize, end: usize) {
        if start < end {
            self.pieces
                .iter_mut()
                .zip(columns)
                .for_each(|(pieces, column)| pieces.push(column.slice(start, end - start)));
        }
    }

    /// The remaining rows as a smaller block. `None` if there are none.
    pub(crate) fn rest(&mut self) -> Option<(BlockColumns, usize)> {
        if self.rows == 0 {
            return None;
        }
        let columns = self.pieces.len();
        let rows = std::mem::take(&mut self.rows);
        self.bytes = 0;
        Some((
            std::mem::replace(&mut self.pieces, vec![Vec::new(); columns]),
            rows,
        ))
    }
}

/// Joins the arrays of a column. `ty` is the type of the column in the file.
pub(crate) fn join(pieces: &[ArrayRef], ty: &DataType) -> Result<ArrayRef, EncodeError> {
    match pieces {
        [one] => Ok(ArrayRef::clone(one)),
        [first, rest @ ..]
            if rest
                .iter()
                .all(|piece| piece.data_type() == first.data_type()) =>
        {
            Ok(concat(
                &pieces
                    .iter()
                    .map(|piece| piece.as_ref() as &dyn Array)
                    .collect::<Vec<_>>(),
            )?)
        }
        // Some arrays are views and others are not.
        mixed => {
            let plain = mixed
                .iter()
                .map(|piece| cast(piece, ty))
                .collect::<Result<Vec<_>, _>>()?;
            Ok(concat(
                &plain
                    .iter()
                    .map(|piece| piece.as_ref() as &dyn Array)
                    .collect::<Vec<_>>(),
            )?)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{Int32Array, StringViewBuilder};
    use std::sync::Arc;

    /// The row count of each block, for batches of `size` rows.
    fn cut(column: &ArrayRef, size: usize) -> Vec<usize> {
        let mut blocks = BlockBuffer::new(1);
        let mut rows = Vec::new();
        for start in (0..column.len()).step_by(size) {
            let take = size.min(column.len() - start);
            rows.extend(blocks.push(&[column.slice(start, take)], take));
        }
        rows.extend(blocks.rest());
        for (pieces, rows) in &rows {
            assert_eq!(
                pieces[0].iter().map(|piece| piece.len()).sum::<usize>(),
                *rows
            );
        }
        rows.into_iter().map(|(_, rows)| rows).collect()
    }

    #[test]
    fn blocks_of_wide_rows_do_not_depend_on_the_batches() {
        // All rows are views of the same 3 MiB, to save memory.
        let mut builder = StringViewBuilder::new();
        let long = 3 << 20;
        let block = builder.append_block(vec![b'x'; long].into());
        for row in 0..100 {
            if row % 10 == 0 {
                builder.append_null();
            } else {
                builder
                    .try_append_view(block, 0, u32::try_from(long).unwrap())
                    .unwrap();
            }
        }
        let column: ArrayRef = Arc::new(builder.finish());

        let whole = cut(&column, 100);
        assert_eq!(whole.iter().sum::<usize>(), 100);
        assert!(
            whole.len() >= 4 && whole.iter().all(|rows| rows * 3 <= 64 + 16),
            "{whole:?}"
        );
        for size in [1, 3, 7, 22, 23, 99] {
            assert_eq!(cut(&column, size), whole, "{size}");
        }
    }

    #[test]
    fn blocks_of_narrow_rows_have_a_fixed_size() {
        let column: ArrayRef = Arc::new(Int32Array::from_iter_values(0..150_000));
        for size in [150_000, 8192, 8191] {
            assert_eq!(
                cut(&column, size),
                [BLOCK_ROWS, BLOCK_ROWS, 150_000 - 2 * BLOCK_ROWS]
            );
        }
    }
}
