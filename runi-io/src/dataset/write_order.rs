//! Which commits have written rows out of order, so that a reader with `since=COLUMN` can tell how
//! far it must go back.
//!
//! A commit is in order if its lowest value is not below the highest value of the earlier commits.
//! Only the exceptions take space.

use super::update::RECENT_COMMITS;
use super::{DatasetLayout, DatasetState};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The lower bound of values that are not known.
pub const UNKNOWN_VALUE: i64 = i64::MIN;

/// How many [`LateWrite`]s a column keeps apart.
const MAX_LATE_WRITES: usize = 16;

/// Inclusive bounds of integers, or of times in microseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueRange {
    pub lowest: i64,
    pub highest: i64,
}

/// The values that a load has written to each integer, date or timestamp column that is not
/// sensitive. A column with only nulls has `None`. Nothing is known about the columns that it lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueRanges(pub BTreeMap<String, Option<ValueRange>>);

/// How far a reader has followed one column of a dataset. It is stored in the reader's checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WritePosition {
    /// See [`DatasetState::id`].
    pub dataset: Uuid,
    revision: u64,
    commit: Option<Uuid>,
    /// The [`ColumnOrder::highest`] at that time.
    highest: i64,
}

/// The order in which the commits of a dataset have written the values of each column.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WriteOrder {
    /// The revision of the last commit that has written rows, or 0 if there is none.
    last_write: u64,
    columns: BTreeMap<String, ColumnOrder>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ColumnOrder {
    /// The highest value ever written, even if its row is gone, because readers may have seen it.
    highest: i64,
    /// Sorted by revision, and by lowest value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    late: Vec<LateWrite>,
    /// Set by an erasure, after which `highest` only covers the later writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    since_erasure: Option<WritesSinceErasure>,
}

/// Bounds the writes after an erasure for a reader that has seen none of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct WritesSinceErasure {
    /// The revision of the first one. `None` until there is one.
    first: Option<u64>,
    lowest: i64,
}

/// One or more consecutive commits that were out of order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct LateWrite {
    /// Of the last of them.
    revision: u64,
    lowest: i64,
    /// How far any of them was below the highest value of its time. For a reader that has already
    /// seen some of them, this is a tighter bound than `lowest`.
    delay: u64,
}

impl DatasetState {
    /// The position of a reader of `column` that starts to read the rows now.
    #[must_use]
    pub fn write_position(&self, column: &str) -> WritePosition {
        let order = self.write_order.columns.get(column);
        WritePosition {
            dataset: self.id,
            revision: self.revision,
            commit: self.recent_commits.last().copied(),
            highest: order.map_or(UNKNOWN_VALUE, ColumnOrder::highest_for_reader),
        }
    }

    /// A lower bound of the values that the commits after `position` have written to `column`, in
    /// the unit of a [`ValueRange`]. It may be [`UNKNOWN_VALUE`]. `None` if they have written no rows.
    #[must_use]
    pub fn lowest_written_since(&self, position: &WritePosition, column: &str) -> Option<i64> {
        if !self.descends_from(position) {
            return Some(UNKNOWN_VALUE);
        }
        if self.write_order.last_write <= position.revision {
            return None;
        }

        let order = self.write_order.columns.get(column);
        Some(order.map_or(UNKNOWN_VALUE, |order| {
            order.lowest_since(position.revision, position.highest)
        }))
    }

    /// Whether this is the same dataset, and shows no sign of a restore to before `position`.
    fn descends_from(&self, position: &WritePosition) -> bool {
        let is_recent = |commit: Uuid| self.recent_commits.contains(&commit);
        let may_have_expired =
            self.revision.saturating_sub(position.revision) >= RECENT_COMMITS as u64;

        self.id == position.dataset && (may_have_expired || position.commit.is_none_or(is_recent))
    }
}

impl WriteOrder {
    /// Records that the commit with this `revision` has written rows.
    pub(super) fn add_commit(&mut self, revision: u64, ValueRanges(written): &ValueRanges) {
        // Earlier commits may have written any values to a column that was not tracked.
        let unknown = (self.last_write > 0).then(|| LateWrite::unknown(revision));
        for name in written.keys() {
            let order = self.columns.entry(name.clone());
            order.or_insert_with(|| ColumnOrder::new(unknown));
        }

        for (name, order) in &mut self.columns {
            match written.get(name) {
                Some(Some(range)) => order.add(revision, *range),
                Some(None) => {}
                None => order.add_late(LateWrite::unknown(revision)),
            }
        }
        self.last_write = revision;
    }

    /// Removes all values, because any of them may be from an erased row.
    pub(super) fn forget_values(&mut self) {
        for order in self.columns.values_mut() {
            let last_late = order.late.last().map(|write| write.revision);
            let first_since = order.since_erasure.and_then(|writes| writes.first);

            // Only readers that have not seen these writes lose their bound.
            *order = ColumnOrder {
                since_erasure: Some(WritesSinceErasure {
                    first: None,
                    lowest: i64::MAX,
                }),
                ..ColumnOrder::new(last_late.max(first_since).map(LateWrite::unknown))
            };
        }
    }

    /// Removes the columns whose stored values are sensitive or masked.
    pub(super) fn forget_sensitive(&mut self, layout: &DatasetLayout) {
        self.columns.retain(|name, _| {
            let column = layout.column(name);
            column.is_some_and(|column| column.labels.is_empty() && column.mask.is_none())
        });
    }
}

impl ColumnOrder {
    fn new(late: Option<LateWrite>) -> Self {
        Self {
            highest: UNKNOWN_VALUE,
            late: Vec::from_iter(late),
            since_erasure: None,
        }
    }

    /// Right after an erasure, [`WritesSinceErasure::lowest`] alone bounds the next writes.
    fn highest_for_reader(&self) -> i64 {
        match self.since_erasure {
            Some(writes) if writes.first.is_none() => i64::MAX,
            _ => self.highest,
        }
    }

    /// A lower bound of the values written after `revision`, which had this `highest` value.
    fn lowest_since(&self, revision: u64, highest: i64) -> i64 {
        let unseen = self
            .since_erasure
            .filter(|writes| writes.first.is_some_and(|first| first > revision));

        self.late
            .iter()
            .filter(|write| write.revision > revision)
            .map(|write| {
                write
                    .lowest
                    .max(highest.saturating_sub_unsigned(write.delay))
            })
            .chain(unseen.map(|writes| writes.lowest))
            .fold(highest, i64::min)
    }

    fn add(&mut self, revision: u64, range: ValueRange) {
        if let Some(writes) = &mut self.since_erasure {
            writes.first.get_or_insert(revision);
            writes.lowest = writes.lowest.min(range.lowest);
        }
        if range.lowest < self.highest {
            self.add_late(LateWrite {
                revision,
                lowest: range.lowest,
                delay: self.highest.abs_diff(range.lowest),
            });
        }
        self.highest = self.highest.max(range.highest);
    }

    fn add_late(&mut self, write: LateWrite) {
        // A reader that has not seen those writes has not seen this one either.
        self.late.retain(|earlier| earlier.lowest < write.lowest);
        self.late.push(write);
        if self.late.len() <= MAX_LATE_WRITES {
            return;
        }

        // Merging the neighbors with the most similar delays loses the least precision.
        let difference = |at: &usize| self.late[at - 1].delay.abs_diff(self.late[*at].delay);
        if let Some(at) = (1..self.late.len()).min_by_key(difference) {
            let later = self.late.remove(at);
            let merged = &mut self.late[at - 1];
            merged.revision = later.revision;
            merged.delay = merged.delay.max(later.delay);
        }
    }
}

impl LateWrite {
    fn unknown(revision: u64) -> Self {
        Self {
            revision,
            lowest: UNKNOWN_VALUE,
            delay: u64::MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Commit `n` writes the values from `100 * n - delay(n)` to `100 * n + 100`.
    fn commits(delay: impl Fn(i64) -> i64) -> ColumnOrder {
        let mut order = ColumnOrder::new(None);
        for number in 1..=1_000_i64 {
            let range = ValueRange {
                lowest: 100 * number - delay(number),
                highest: 100 * number + 100,
            };
            order.add(number.unsigned_abs(), range);
        }
        order
    }

    fn lowest_after(order: &ColumnOrder, number: i64) -> i64 {
        order.lowest_since(number.unsigned_abs(), 100 * number + 100)
    }

    #[test]
    fn commits_in_order_take_no_space() {
        let order = commits(|_| 0);
        assert_eq!(order.late, []);
        assert_eq!(lowest_after(&order, 5), 600);
    }

    #[test]
    fn merged_commits_never_hide_a_late_row() {
        let delay = |number: i64| number * 7_919 % 1_013 % 150;
        let order = commits(delay);
        assert!(order.late.len() <= MAX_LATE_WRITES);

        for seen in 1..1_000 {
            let actual = (seen + 1..=1_000).map(|number| 100 * number - delay(number));
            assert!(
                lowest_after(&order, seen) <= actual.min().unwrap(),
                "{seen}"
            );
        }
    }

    #[test]
    fn a_reader_that_lags_goes_back_only_by_the_usual_delay() {
        let order = commits(|number| if number == 10 { 500 } else { 3 });
        assert_eq!(lowest_after(&order, 9), 500);
        assert_eq!(lowest_after(&order, 500), 50_097);
    }
}
