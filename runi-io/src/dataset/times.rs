//! Which times the commits of a dataset have touched, so that a reader can tell which of its
//! intervals are stale.
//!
//! The rows that a load writes within its own interval are identified by its
//! [`LoadRecord`](super::LoadRecord), and take no space here. Only the exceptions are stored: late
//! or early rows, loads without an interval, and changes whose times are unknown.

use super::provenance::base64_bytes;
use super::{DatasetLayout, Fingerprint, RowIntegrity, StoredDataset};
use runi_model::interval::{Interval, Period};
use runi_model::types::DataType;
use runi_model::zone::Zone;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;

/// The period of a change whose times are unknown.
const ALL_TIME: Period = Period {
    start: i64::MIN,
    end: i64::MAX,
};

/// The longest period of a change that is not [wide](TimeChange::is_wide), in seconds.
const MAX_NARROW: i64 = 31 * 86_400;

/// The zone in whose calendar an interval selects the values of a column. `interval_zone` is the
/// `zone=` of `@interval`. Returns `None` if the type is neither a date nor a timestamp.
#[must_use]
pub fn calendar_of(ty: &DataType, interval_zone: Option<Zone>) -> Option<Zone> {
    match ty {
        DataType::Timestamp {
            zone: Some(zone), ..
        } => interval_zone.or_else(|| zone.parse().ok()),
        // These values are local, and are stored as if they were in UTC.
        DataType::Date | DataType::Timestamp { zone: None, .. } => Some(Zone::UTC),
        _ => None,
    }
}

/// For each date or timestamp column that is not sensitive, periods that include all values that a
/// load has written outside of its own interval.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowTimes(pub BTreeMap<String, Vec<Period>>);

/// The changes of a dataset that its intervals do not account for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeIndex {
    /// Nothing is known about the times of the other columns.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub columns: BTreeMap<String, ColumnChanges>,
    /// Identifies the changes that were not loads; see [`StoredDataset::foreign_changes`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    foreign: Option<Fingerprint>,
    /// Identifies the loads without an interval, including replays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub without_interval: Option<Fingerprint>,
}

/// The changes in one column, in no particular order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ColumnChanges(pub Vec<TimeChange>);

/// One or more commits that have added or removed rows in a period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeChange {
    pub period: Period,
    /// Changes with each of these commits.
    pub version: Fingerprint,
    /// Includes the intervals that have written the rows, in UTC. Loading one of them again may
    /// remove rows from the period.
    intervals: Option<Period>,
}

/// A load, in the terms of a [`TimeIndex`].
#[derive(Debug)]
pub(super) struct TimedLoad<'a> {
    pub(super) version: Fingerprint,
    pub(super) interval: Option<Interval>,
    /// `None` if the times of its rows are unknown.
    pub(super) written: Option<&'a RowTimes>,
    /// Whether it has updated or deleted rows other than the earlier ones of its interval.
    pub(super) replaces_other_rows: bool,
    /// The columns in which a replaced row has the same value as its replacement.
    pub(super) key: &'a [String],
}

impl StoredDataset {
    /// Identifies the changes that other tools, erasures and `runi table mask` have made to the rows.
    /// It stays the same when the next commit records them.
    #[must_use]
    pub fn foreign_changes(&self) -> Option<Fingerprint> {
        let state = self.state.as_ref()?;
        match self.integrity {
            RowIntegrity::Intact => state.times.foreign,
            _ => Some(chain(state.times.foreign, state.data_version)),
        }
    }
}

impl TimeIndex {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn add_foreign_change(&mut self, version: Fingerprint) {
        self.foreign = Some(chain(self.foreign, version));
    }

    /// Starts to track a column that the loads of these `intervals` have already written.
    pub(super) fn add_unknown_loads(&mut self, column: &str, intervals: Period) {
        let changes = self.columns.entry(column.to_owned()).or_default();
        changes.add(TimeChange {
            period: ALL_TIME,
            version: Fingerprint::of([column]),
            intervals: Some(intervals),
        });
    }

    pub(super) fn add_load(&mut self, load: &TimedLoad<'_>) {
        let version = load.version;
        let intervals = load.interval.map(|interval| interval.period(Zone::UTC));
        if intervals.is_none() {
            self.without_interval = Some(chain(self.without_interval, version));
        }

        if let Some(RowTimes(written)) = load.written {
            self.columns.retain(|name, _| written.contains_key(name));
            for name in written.keys() {
                self.columns.entry(name.clone()).or_default();
            }
        }

        for (name, changes) in &mut self.columns {
            if let Some(reloaded) = intervals {
                changes.remove_rows_of(reloaded, version);
            }
            if load.replaces_other_rows && !load.key.contains(name) {
                changes.add(TimeChange {
                    period: ALL_TIME,
                    version,
                    intervals: None,
                });
            }

            let periods = load.written.and_then(|written| written.0.get(name));
            for period in periods.map_or(&[ALL_TIME][..], Vec::as_slice) {
                changes.add(TimeChange {
                    period: *period,
                    version,
                    intervals,
                });
            }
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

impl TimeChange {
    /// Whether the period is longer than a month. Only its first and last row are known, so most of
    /// its intervals may be unchanged.
    #[must_use]
    pub fn is_wide(&self) -> bool {
        self.period.end.saturating_sub(self.period.start) > MAX_NARROW
    }
}

impl ColumnChanges {
    /// A change absorbs those that it covers, because all of their readers are stale anyway.
    fn add(&mut self, mut change: TimeChange) {
        self.0.retain(|other| {
            let is_covered = change.period.hull(other.period) == change.period
                && change.is_wide() == other.is_wide();
            if is_covered {
                change.version = chain(Some(other.version), change.version);
                let intervals = change.intervals.into_iter().chain(other.intervals);
                change.intervals = intervals.reduce(Period::hull);
            }
            !is_covered
        });
        self.0.push(change);
    }

    /// Records that the earlier rows of the `reloaded` interval are gone.
    fn remove_rows_of(&mut self, reloaded: Period, version: Fingerprint) {
        for change in &mut self.0 {
            if change.intervals.is_some_and(|own| own.overlaps(reloaded)) {
                change.version = chain(Some(change.version), version);
            }
        }
    }
}

fn chain(earlier: Option<Fingerprint>, next: Fingerprint) -> Fingerprint {
    Fingerprint::of([earlier.unwrap_or_default(), next].map(|part| part.to_bits().to_be_bytes()))
}

/// The number of big-endian words in an encoded [`TimeChange`].
const WORDS: usize = 5;

/// Appends one record to `bytes` as big-endian words, which take less space than JSON.
fn pack_words<const N: usize>(bytes: &mut Vec<u8>, words: [u64; N]) {
    bytes.extend_from_slice(words.map(u64::to_be_bytes).as_flattened());
}

/// The records that [`pack_words`] has appended. `None` if the last one is truncated.
fn unpack_words<const N: usize>(bytes: &[u8]) -> Option<impl Iterator<Item = [u64; N]>> {
    let records = bytes.as_chunks::<8>().0.as_chunks::<N>().0.iter();
    let is_complete = bytes.len().is_multiple_of(N * 8);

    is_complete.then(|| records.map(|words| words.map(u64::from_be_bytes)))
}

impl Serialize for ColumnChanges {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut bytes: Vec<u8> = Vec::new();
        for change in &self.0 {
            let intervals = change.intervals.unwrap_or(Period { start: 0, end: 0 });
            let words: [i64; WORDS] = [
                change.period.start,
                change.period.end,
                change.version.to_bits().cast_signed(),
                intervals.start,
                intervals.end,
            ];
            pack_words(&mut bytes, words.map(i64::cast_unsigned));
        }

        base64_bytes::serialize(&bytes, serializer)
    }
}

impl<'de> Deserialize<'de> for ColumnChanges {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes: Vec<u8> = base64_bytes::deserialize(deserializer)?;
        let encoded = unpack_words::<WORDS>(&bytes)
            .ok_or_else(|| D::Error::custom("a list of changed periods is truncated"))?;

        let changes = encoded.map(|words| {
            let [start, end, version, first, last] = words.map(u64::cast_signed);
            TimeChange {
                period: Period { start, end },
                version: Fingerprint::from_bits(version.cast_unsigned()),
                intervals: (first < last).then_some(Period {
                    start: first,
                    end: last,
                }),
            }
        });
        Ok(Self(changes.collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn january(day: u32) -> Interval {
        format!("2026-01-{day:02}").parse().unwrap()
    }

    /// Loads a day that also has rows of the `late` days, and returns the changes.
    fn load(index: &mut TimeIndex, day: u32, late: &[u32]) -> Vec<TimeChange> {
        let periods = late.iter().map(|day| january(*day).period(Zone::UTC));
        index.add_load(&TimedLoad {
            version: Fingerprint::of([format!("{day} {late:?}")]),
            interval: Some(january(day)),
            written: Some(&RowTimes([("at".to_owned(), periods.collect())].into())),
            replaces_other_rows: false,
            key: &[],
        });
        index.columns["at"].0.clone()
    }

    #[test]
    fn only_rows_outside_of_their_interval_take_space() {
        let mut index = TimeIndex::default();
        for day in 1..=9 {
            assert_eq!(load(&mut index, day, &[]), []);
        }
        for day in 10..=20 {
            assert_eq!(load(&mut index, day, &[3]).len(), 1);
        }

        let json = serde_json::to_string(&index).unwrap();
        assert_eq!(serde_json::from_str::<TimeIndex>(&json).unwrap(), index);
    }

    #[test]
    fn reloading_an_interval_changes_the_period_of_its_late_rows() {
        let mut index = TimeIndex::default();
        let late = load(&mut index, 5, &[3]);

        assert_eq!(load(&mut index, 6, &[]), late);
        assert_ne!(load(&mut index, 5, &[]), late);
    }
}
