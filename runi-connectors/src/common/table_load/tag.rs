//! The values of [`LOAD_COLUMN`] in a database.
//!
//! Tags are ordered, so that an index or a zone map can tell which loads a table has, and each
//! commit has its own, so that a rollback to an earlier load of the same interval is visible.
//!
//! ```text
//! interval   00 | writer: 30 bits | start hour: 24 bits | revision: 8 bits
//! batch      01 | a number that increases with each load: 54 bits | revision: 6 bits | flags: 2 bits
//! ```
//!
//! Only intervals that are replaced by their tags have the first form. The flags of all other loads
//! are zero in the rows that they append.

use super::table::DatasetTable;
use runi_io::StorageError;
use runi_io::dataset::{Fingerprint, LOAD_COLUMN, LoadId, LoadSeries};
use runi_model::interval::Interval;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// The number of tags that belong to one [`LoadId`].
const REVISIONS: i64 = 1 << LoadId::REVISION_BITS;

/// The number of tags that belong to the intervals of one writer.
const SERIES: i64 = 1 << LoadId::SERIES_SHIFT;

/// The lowest tag of a load without an interval.
const FIRST_BATCH: i64 = 1 << 62;

/// The flag of a row that Runi has not appended, and that may have replaced an appended one.
const NOT_APPENDED: i64 = 1;

/// The flag of a row that a commit has [marked](super::marks), but not written.
const MARKED: i64 = 2;

const FLAGS: i64 = NOT_APPENDED | MARKED;

/// What a rewrite adds to a revision. It keeps the flags, and is far from the revisions that the
/// next loads of an interval get.
const REWRITE_STEP: i64 = 124;

/// Identifies the rows that one commit has written. A row of a batch may also have the negated tag, which
/// keeps it out of a partial index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct LoadTag(pub(crate) i64);

impl LoadTag {
    /// `seed` identifies the writer, and `revision` is that of the dataset's state.
    pub(super) fn of_interval(seed: Fingerprint, interval: Interval, revision: u64) -> Self {
        let LoadId(load) = LoadId::of_interval(seed, interval);
        Self(load + revision.cast_signed().rem_euclid(REVISIONS))
    }

    /// A tag above the `greatest` one of the table. The gap is random, so that neither another
    /// table nor a load whose rows are gone has the same tag.
    pub(super) fn of_batch(greatest: Option<Self>) -> Self {
        let LoadId(random) = LoadId::random();
        let next = greatest
            .filter(|greatest| greatest.is_batch())
            .and_then(|greatest| greatest.0.checked_add(REVISIONS + random % SERIES));

        let tag = next.unwrap_or(FIRST_BATCH + random / 4);
        Self(tag - tag % REVISIONS)
    }

    /// The tag of this batch for rows that are upserted or overwritten.
    pub(super) fn not_appended(self) -> Self {
        Self(self.0 | NOT_APPENDED)
    }

    /// Whether the row belongs to a load that finds its rows by their tags.
    pub(super) fn is_tracked(self) -> bool {
        let tag = Self(self.0.saturating_abs());
        !tag.is_batch() || tag.0 & NOT_APPENDED == 0
    }

    /// The tag without its flags.
    pub(super) fn commit(self) -> Self {
        if self.is_batch() {
            Self(self.0 & !FLAGS)
        } else {
            self
        }
    }

    /// The tag that the same rows have after a rewrite.
    pub(super) fn revised(self) -> Self {
        Self(self.load_id().0 + (self.0 % REVISIONS + REWRITE_STEP) % REVISIONS)
    }

    /// Whether the tag does not stand for an interval. Such rows are rarely replaced.
    pub(crate) fn is_batch(self) -> bool {
        self.0 >= FIRST_BATCH
    }

    /// The ID that all loads of the same interval share.
    pub(super) fn load_id(self) -> LoadId {
        let tag = self.0.saturating_abs();
        LoadId(tag - tag % REVISIONS)
    }

    /// The greatest tag with the same [`LoadTag::load_id`].
    pub(super) fn load_end(self) -> i64 {
        self.0 | (REVISIONS - 1)
    }

    /// The lowest and the greatest tag that an interval of the same writer can have.
    pub(super) fn series(self) -> (i64, i64) {
        (self.0 & !(SERIES - 1), self.0 | (SERIES - 1))
    }

    /// The SQL expression that replaces the tag of a row with the mark of this batch.
    pub(super) fn mark(self) -> String {
        format!(
            "{} + coalesce({LOAD_COLUMN} % 2, {NOT_APPENDED})",
            self.load_id().0 + MARKED
        )
    }

    /// The SQL predicate for all rows that a load has added.
    pub(super) fn rows_of(load: LoadId) -> String {
        let indexed = Self::indexed_rows_of(load);
        if Self(load.0).is_batch() {
            format!("({indexed} or {LOAD_COLUMN} = -{load})")
        } else {
            indexed
        }
    }

    /// Like [`LoadTag::rows_of`], without the rows that have the negated tag.
    pub(super) fn indexed_rows_of(load: LoadId) -> String {
        let tag = Self(load.0);
        if tag.is_batch() {
            format!(
                "{} and {LOAD_COLUMN} % {} = 0",
                tag.rows_in_range(),
                FLAGS + 1
            )
        } else {
            tag.rows_in_range()
        }
    }

    /// The SQL predicate for the tags from this one to [`LoadTag::load_end`].
    pub(super) fn rows_in_range(self) -> String {
        format!("{LOAD_COLUMN} between {self} and {}", self.load_end())
    }

    /// The SQL predicate for the tags with the same [`LoadTag::commit`].
    pub(super) fn rows_of_commit(self) -> String {
        let last = if self.is_batch() {
            self.0 | FLAGS
        } else {
            self.0
        };
        format!("{LOAD_COLUMN} between {} and {last}", self.commit())
    }

    /// The SQL predicate for the tags of the batches before this one.
    pub(super) fn rows_of_earlier_batches(self) -> String {
        format!(
            "{LOAD_COLUMN} between {FIRST_BATCH} and {}",
            self.load_id().0 - 1
        )
    }

    /// The SQL predicate for the rows without a tag, or whose tag is not [`LoadTag::is_tracked`].
    pub(super) fn untracked_rows() -> String {
        format!(
            "{LOAD_COLUMN} is null or {LOAD_COLUMN} % 2 <> 0 and {LOAD_COLUMN} not between 0 and \
             {FIRST_BATCH}"
        )
    }
}

/// The series of the intervals in a table with [`LOAD_COLUMN`]. Each takes one index lookup.
pub(super) fn stored_series(
    table: &mut dyn DatasetTable,
) -> Result<BTreeSet<LoadSeries>, StorageError> {
    let name = table.name();
    let mut found = BTreeSet::new();
    let mut highest = FIRST_BATCH - 1;

    loop {
        let query = format!(
            "select max({LOAD_COLUMN}) from {name} where {LOAD_COLUMN} between 0 and {highest}"
        );
        let [Some(tag)] = table.first_row::<1>(&query)? else {
            return Ok(found);
        };

        let series = LoadId(tag).series();
        found.insert(series);
        highest = series.first().0 - 1;
    }
}

impl fmt::Display for LoadTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tag(writer: &str, interval: &str, revision: u64) -> LoadTag {
        LoadTag::of_interval(
            Fingerprint::of([writer]),
            interval.parse().unwrap(),
            revision,
        )
    }

    #[test]
    fn the_intervals_of_a_writer_are_ordered_within_one_series() {
        let (earlier, later) = (tag("a", "1969-12-31T23", 255), tag("a", "1970-01-01T00", 0));

        assert!(earlier < later && !later.is_batch());
        assert_ne!(earlier.load_id(), later.load_id());
        assert_eq!(earlier.series(), later.series());
        assert_ne!(later.series(), tag("b", "1970-01-01T00", 0).series());
        assert_ne!(later.series(), tag("a", "1970-01-01", 0).series());
    }

    #[test]
    fn two_loads_of_an_interval_share_their_id_but_not_their_tag() {
        let (first, second) = (tag("a", "2026-01-05", 1), tag("a", "2026-01-05", 2));

        assert_ne!(first, second);
        assert_eq!(first.load_id(), second.load_id());
    }

    #[test]
    fn a_rewrite_changes_the_commit_of_a_row_but_not_its_load() {
        let batch = LoadTag::of_batch(None);

        for tag in [batch, batch.not_appended(), tag("a", "2026-01-05", 255)] {
            let revised = tag.revised();
            assert_ne!(revised.commit(), tag.commit());
            assert_eq!(revised.load_id(), tag.load_id());
            assert_eq!(revised.is_tracked(), tag.is_tracked());
        }
    }

    #[test]
    fn batches_follow_each_other_without_overflow() {
        let first = LoadTag::of_batch(Some(tag("a", "2026-01-05", 0)));
        let second = LoadTag::of_batch(Some(first));

        assert!(first.is_batch() && first < second);
        assert_eq!(LoadTag(-second.0).load_id(), LoadId(second.0));
        assert!(LoadTag::of_batch(Some(LoadTag(i64::MAX))).is_batch());
    }
}
