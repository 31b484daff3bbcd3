//! The rows at or above the low-water mark of a cursor, in bounded memory.
//!
//! The newest rows are listed one by one. Of the others, only a digest remains. It proves that they
//! are unchanged, but cannot tell which row is new.

use super::hasher::RowHash;
use super::position::{NULL, Position, START};
use super::sample::RowSample;
use runi_model::splitmix64;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;

/// How many rows with a cursor value a checkpoint lists. Each takes up to 19 bytes.
pub(super) const MAX_LISTED: usize = 100_000;

/// How many rows without a value a checkpoint lists.
const MAX_LISTED_NULLS: usize = 50_000;

/// The resolution at which the mark can advance through rows that are not listed.
const MAX_BUCKETS: usize = 1024;

/// What is remembered of a row. Identical rows have one fingerprint each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RowFingerprint {
    pub(super) position: Position,
    /// A quarantined row that becomes valid is a new row.
    pub(super) is_valid: bool,
    pub(super) hash: RowHash,
    pub(super) state: RowState,
}

/// What the run that stored a fingerprint has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RowState {
    /// It has delivered the row.
    New,
    /// An earlier run has delivered the row.
    Known,
    /// The source no longer had the row. It is remembered in case it returns.
    Gone,
    /// As [`RowState::Gone`], but a later row may have replaced it in a sink.
    Displaced,
}

impl RowFingerprint {
    pub(super) fn is_gone(&self) -> bool {
        matches!(self.state, RowState::Gone | RowState::Displaced)
    }

    pub(super) fn is_delivered(&self) -> bool {
        self.is_valid && self.state == RowState::New
    }
}

/// An order-independent digest of a multiset of rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RowDigest {
    pub(super) rows: u64,
    sum: u64,
}

impl RowDigest {
    pub(super) fn add(&mut self, row: &RowFingerprint) {
        if row.is_gone() {
            return;
        }

        let words = [
            row.position as u64,
            (row.position >> 64) as u64,
            u64::from(row.is_valid),
            row.hash.identity,
        ];
        // Without the hash, the positions 1 and 4 would sum up like 2 and 3.
        let sum = words
            .into_iter()
            .fold(0, |hash, word| splitmix64(hash ^ word));
        self.merge(Self { rows: 1, sum });
    }

    fn merge(&mut self, other: Self) {
        self.rows += other.rows;
        self.sum = self.sum.wrapping_add(other.sum);
    }
}

/// Like [`RowDigest`], but it also covers the content of a row with a key, and not its validity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ContentDigest(RowDigest);

impl ContentDigest {
    pub(super) fn add(&mut self, row: &RowFingerprint) {
        let identity = splitmix64(row.hash.identity) ^ row.hash.content;
        self.0.add(&RowFingerprint {
            is_valid: true,
            hash: RowHash {
                identity,
                ..row.hash
            },
            ..*row
        });
    }

    pub(super) fn is_empty(self) -> bool {
        self.0.rows == 0
    }

    fn merge(&mut self, other: Self) {
        self.0.merge(other.0);
    }
}

/// All rows that a run has found at or above the mark, or without a value.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct StoredWindow {
    /// A run only reads the rows below it if Runi has written some since.
    pub(super) mark: Position,
    /// The rows that the mark has passed.
    pub(super) passed: ContentDigest,
    /// The rows from `mark` until here are only in `summary`.
    listed_from: Position,
    pub(super) summary: RowDigest,
    /// `None` if the rows without a value are listed.
    pub(super) null_summary: Option<RowDigest>,
    #[serde(serialize_with = "pack", deserialize_with = "unpack")]
    pub(super) listed: Vec<RowFingerprint>,
    /// The valid rows that the run has delivered, but that are not listed.
    pub(super) unlisted_deliveries: RowDigest,
    /// Of the rows with a value that this run or an earlier one has stopped listing.
    #[serde(default, skip_serializing_if = "RowSample::is_empty")]
    pub(super) sample: RowSample,
}

impl StoredWindow {
    /// Whether a row with this position would be in [`StoredWindow::listed`].
    pub(super) fn lists(&self, position: Position) -> bool {
        if position == NULL {
            self.null_summary.is_none()
        } else {
            position >= self.mark.max(self.listed_from)
        }
    }
}

/// A [`RowFingerprint`] with the distance to the previous position, which compresses well.
type PackedRow = (Position, bool, u64, u64, RowState);

fn pack<S: Serializer>(rows: &[RowFingerprint], serializer: S) -> Result<S::Ok, S::Error> {
    let packed = rows.iter().scan(0, |previous: &mut Position, row| {
        let distance = row.position.wrapping_sub(*previous);
        *previous = row.position;
        let RowHash { identity, content } = row.hash;
        Some((distance, row.is_valid, identity, content, row.state))
    });
    serializer.collect_seq(packed)
}

fn unpack<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<RowFingerprint>, D::Error> {
    let mut position: Position = 0;
    let row = |(distance, is_valid, identity, content, state): PackedRow| {
        position = position.wrapping_add(distance);
        RowFingerprint {
            position,
            is_valid,
            hash: RowHash { identity, content },
            state,
        }
    };
    let packed = Vec::<PackedRow>::deserialize(deserializer)?;
    Ok(packed.into_iter().map(row).collect())
}

/// Collects a [`StoredWindow`] from rows in any order.
#[derive(Debug)]
pub(super) struct WindowBuilder {
    window: StoredWindow,
    /// The parts of [`StoredWindow::summary`], by `position >> shift`. Each also has what it adds
    /// to [`StoredWindow::passed`].
    buckets: BTreeMap<Position, (RowDigest, ContentDigest)>,
    shift: u32,
}

impl WindowBuilder {
    pub(super) fn new(mark: Position, sample: RowSample) -> Self {
        Self {
            window: StoredWindow {
                mark,
                passed: ContentDigest::default(),
                listed_from: START,
                summary: RowDigest::default(),
                null_summary: None,
                listed: Vec::new(),
                unlisted_deliveries: RowDigest::default(),
                sample,
            },
            buckets: BTreeMap::new(),
            shift: 0,
        }
    }

    /// Starts with the rows below the mark that the run does not read.
    pub(super) fn with_passed(mut self, passed: ContentDigest) -> Self {
        self.window.passed = passed;
        self
    }

    pub(super) fn add(&mut self, row: RowFingerprint) {
        if self.window.lists(row.position) {
            self.window.listed.push(row);
            return;
        }

        if row.is_delivered() {
            self.window.unlisted_deliveries.add(&row);
        }
        if row.position != NULL && !row.is_gone() {
            self.window.sample.add(row.position, row.hash.identity);
        }

        if row.position == NULL {
            self.window.null_summary.get_or_insert_default().add(&row);
        } else if row.position >= self.window.mark {
            let bucket = row.position >> self.shift;
            let (digest, contents) = self.buckets.entry(bucket).or_default();
            digest.add(&row);
            contents.add(&row);
            self.merge_buckets();
        } else {
            self.window.passed.add(&row);
        }
    }

    /// Whether it is time for [`Self::advance`].
    pub(super) fn is_full(&self) -> bool {
        self.window.listed.len() > 2 * (MAX_LISTED + MAX_LISTED_NULLS)
    }

    /// A position with at least `count` rows at or above it, not counting nulls. [`START`] if there
    /// are fewer rows.
    pub(super) fn position_of_newest(&mut self, count: usize) -> Position {
        let listed = self.sort();
        if let Some(index) = listed.checked_sub(count) {
            return self
                .window
                .listed
                .get(index)
                .map_or(START, |row| row.position);
        }

        let mut rows = listed as u64;
        for (bucket, (digest, _)) in self.buckets.iter().rev() {
            rows += digest.rows;
            if rows >= count as u64 {
                return bucket << self.shift;
            }
        }
        START
    }

    /// Raises the mark to at most `target`, and stops listing the rows that exceed the limits.
    pub(super) fn advance(&mut self, target: Position) {
        let remaining = if target >= self.window.listed_from {
            self.window.mark = self.window.mark.max(target);
            BTreeMap::new()
        } else {
            // A digest cannot be split.
            let bucket = target >> self.shift;
            self.window.mark = self.window.mark.max(bucket << self.shift);
            self.buckets.split_off(&bucket)
        };
        for (_, contents) in std::mem::replace(&mut self.buckets, remaining).into_values() {
            self.window.passed.merge(contents);
        }

        let with_value = self.sort();
        let window = &mut self.window;
        if let Some(index) = with_value.checked_sub(MAX_LISTED + 1) {
            window.listed_from = window.listed[index].position + 1;
        }
        if window.listed.len() - with_value > MAX_LISTED_NULLS {
            window.null_summary = Some(RowDigest::default());
        }

        for row in std::mem::take(&mut window.listed) {
            self.add(row);
        }
    }

    /// Call it after [`Self::advance`].
    pub(super) fn finish(&self) -> StoredWindow {
        let mut window = self.window.clone();
        for (digest, _) in self.buckets.values() {
            window.summary.merge(*digest);
        }
        window
    }

    /// Sorts the listed rows, and returns how many have a value.
    fn sort(&mut self) -> usize {
        let listed = &mut self.window.listed;
        listed.sort();
        listed.partition_point(|row| row.position != NULL)
    }

    fn merge_buckets(&mut self) {
        while self.buckets.len() > MAX_BUCKETS {
            self.shift += 1;
            for (bucket, (digest, contents)) in std::mem::take(&mut self.buckets) {
                let merged = self.buckets.entry(bucket >> 1).or_default();
                merged.0.merge(digest);
                merged.1.merge(contents);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(position: Position) -> RowFingerprint {
        RowFingerprint {
            position,
            is_valid: true,
            hash: RowHash::default(),
            state: RowState::New,
        }
    }

    #[test]
    fn each_row_above_the_mark_is_listed_or_summarized() {
        const ROWS: Position = 350_003;
        let mut builder = WindowBuilder::new(START, RowSample::default());
        for index in 0..ROWS {
            builder.add(row(index * 7919 % ROWS));
            if builder.is_full() {
                builder.advance(10_000);
            }
        }
        builder.advance(50_001);
        let window = builder.finish();

        assert!((49_000..=50_001).contains(&window.mark), "{}", window.mark);
        assert_eq!(window.listed.len(), MAX_LISTED);
        let mut expected = RowDigest::default();
        for position in window.mark..window.listed[0].position {
            expected.add(&row(position));
        }
        assert_eq!(window.summary, expected);

        let mut passed = ContentDigest::default();
        (0..window.mark).for_each(|position| passed.add(&row(position)));
        assert_eq!(window.passed, passed);
        assert_eq!(window.unlisted_deliveries.rows, 250_003);
    }

    #[test]
    fn many_nulls_do_not_displace_other_rows() {
        let mut builder = WindowBuilder::new(START, RowSample::default());
        builder.add(row(-5));
        (0..=MAX_LISTED_NULLS).for_each(|_| builder.add(row(NULL)));
        builder.advance(START);

        let text = serde_json::to_string(&builder.finish()).unwrap();
        let window: StoredWindow = serde_json::from_str(&text).unwrap();
        assert_eq!((window.mark, &*window.listed), (START, &[row(-5)][..]));
        assert_eq!(window.null_summary.unwrap().rows, 50_001);
    }
}
