//! A sample of the rows that a checkpoint no longer lists.
//!
//! Updates and deletes can remove all rows at or above the mark, but they leave some of the sample
//! in place. A source that was emptied and refilled has none of it.

use super::position::Position;
use runi_model::splitmix64;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The number of rows in each part of a sample.
const PART_ROWS: usize = 100;

/// Rows as positions and [`sample_hash`]es. It does not depend on the order in which they are added.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct RowSample {
    /// The newest rows, which outlast a retention job.
    newest: BTreeSet<(Position, u64)>,
    /// The rows with the lowest hashes, which outlast an update of all recent rows.
    uniform: BTreeSet<(Reverse<u64>, Position)>,
}

impl RowSample {
    pub(super) fn is_empty(&self) -> bool {
        self.newest.is_empty() && self.uniform.is_empty()
    }

    /// `identity` is [`RowHash::identity`](super::hasher::RowHash::identity).
    pub(super) fn add(&mut self, position: Position, identity: u64) {
        self.insert(position, sample_hash(position, identity));
    }

    pub(super) fn contains(&self, position: Position, identity: u64) -> bool {
        [identity, 0].into_iter().any(|identity| {
            let hash = sample_hash(position, identity);
            self.newest.contains(&(position, hash))
                || self.uniform.contains(&(Reverse(hash), position))
        })
    }

    /// The position of a row that is neither among the oldest nor among the newest ones.
    pub(super) fn median(&self) -> Option<Position> {
        let mut positions: Vec<Position> = self.uniform.iter().map(|row| row.1).collect();
        positions.sort_unstable();
        positions.get(positions.len() / 2).copied()
    }

    /// The position of the newest row below `mark`.
    pub(super) fn newest_below(&self, mark: Position) -> Option<Position> {
        let mut positions = self.newest.iter().map(|row| row.0);
        positions.rfind(|position| *position < mark)
    }

    /// A sample that matches any row at one of these positions, for when rows get other hashes.
    pub(super) fn without_hashes(&self) -> Self {
        let mut sample = Self::default();
        for (position, _) in self.rows() {
            sample.add(position, 0);
        }
        sample
    }

    /// Replaces the rows below `mark` with those of `current`.
    pub(super) fn replace_below(&mut self, mark: Position, current: Self) {
        let earlier = std::mem::replace(self, current);
        for (position, hash) in earlier.rows().filter(|(position, _)| *position >= mark) {
            self.insert(position, hash);
        }
    }

    fn rows(&self) -> impl Iterator<Item = (Position, u64)> {
        let uniform = self.uniform.iter();
        let uniform = uniform.map(|&(Reverse(hash), position)| (position, hash));
        self.newest.iter().copied().chain(uniform)
    }

    fn insert(&mut self, position: Position, hash: u64) {
        keep_greatest(&mut self.newest, (position, hash));
        keep_greatest(&mut self.uniform, (Reverse(hash), position));
    }
}

fn keep_greatest<T: Ord>(rows: &mut BTreeSet<T>, row: T) {
    if rows.len() < PART_ROWS {
        rows.insert(row);
    } else if rows.first().is_some_and(|least| *least < row) && rows.insert(row) {
        rows.pop_first();
    }
}

/// The identity alone is the same for all rows if the cursor is their key.
fn sample_hash(position: Position, identity: u64) -> u64 {
    splitmix64(splitmix64(position as u64) ^ identity)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_has_old_and_new_rows() {
        let mut sample = RowSample::default();
        (0..10_000).for_each(|position| sample.add(position, 7));

        let has_any = |sample: &RowSample, end: Position, identity: u64| {
            (0..end).any(|position| sample.contains(position, identity))
        };
        assert_eq!(sample.rows().count(), 2 * PART_ROWS);
        assert!(sample.contains(9_999, 7) && has_any(&sample, 2_000, 7));
        assert!(!has_any(&sample, 10_000, 8));
        assert!(sample.without_hashes().contains(9_999, 8));

        sample.replace_below(5_000, RowSample::default());
        assert!(sample.contains(9_999, 7) && !has_any(&sample, 5_000, 7));
    }
}
