//! The values of [`LOAD_COLUMN`] in a database.
//!
//! Tags are ordered, so that an index or a zone map can tell which loads a table has, and each
//! commit has its own, so that a rollback to an earlier load of the same interval is visible.
//!
//! ```text
//! interval   00 | writer: 30 bits | start hour: 24 bits | revision: 8 bits
//! batch      01 | a number that increases with each load: 54 bits | 8 zeros
//! ```

use runi_io::dataset::{Fingerprint, LOAD_COLUMN, LoadId};
use runi_model::interval::Interval;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The number of tags that belong to one [`LoadId`].
const REVISIONS: i64 = 1 << 8;

/// The number of distinct start hours: about 950 years before and after 1970.
const HOURS: i64 = 1 << 24;

/// The number of tags that belong to the intervals of one writer.
const SERIES: i64 = HOURS * REVISIONS;

/// The lowest tag of a load without an interval.
const FIRST_BATCH: i64 = 1 << 62;

/// Marks the rows that one commit has added. A row of a batch may also have the negated tag, which
/// keeps it out of a partial index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct LoadTag(pub(crate) i64);

impl LoadTag {
    /// `seed` identifies the writer, and `revision` is that of the dataset's state.
    pub(super) fn of_interval(seed: Fingerprint, interval: Interval, revision: u64) -> Self {
        let hash = blake3::hash(format!("{seed} {}", interval.unit.as_str()).as_bytes());
        let [a, b, c, d, ..] = *hash.as_bytes();
        let series = i64::from(u32::from_be_bytes([a, b, c, d]) >> 2);
        let hour = (interval.start().div_euclid(3600) + HOURS / 2).rem_euclid(HOURS);

        Self(series * SERIES + hour * REVISIONS + revision.cast_signed().rem_euclid(REVISIONS))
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

    /// Whether the load has no interval. Such rows are rarely replaced.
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

    /// The SQL predicate for all rows of a load.
    pub(super) fn rows_of(load: LoadId) -> String {
        let tag = Self(load.0);
        if tag.is_batch() {
            format!("{LOAD_COLUMN} in ({tag}, -{tag})")
        } else {
            format!("{LOAD_COLUMN} between {tag} and {}", tag.load_end())
        }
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
    fn batches_follow_each_other_without_overflow() {
        let first = LoadTag::of_batch(Some(tag("a", "2026-01-05", 0)));
        let second = LoadTag::of_batch(Some(first));

        assert!(first.is_batch() && first < second);
        assert_eq!(LoadTag(-second.0).load_id(), LoadId(second.0));
        assert!(LoadTag::of_batch(Some(LoadTag(i64::MAX))).is_batch());
    }
}
