//! Compares the rows of a run with those that a checkpoint remembers.

use super::hasher::{KeyHash, RowHash};
use super::position::{NULL, Position};
use super::window::{ContentDigest, RowDigest, RowFingerprint, RowState, StoredWindow};
use std::collections::{BTreeMap, BTreeSet};

/// The position, the validity and [`RowHash::identity`].
type RowId = (Position, bool, u64);

/// How much of the stored hashes this run can compute again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Precision {
    /// Nothing, so the rows of each position can only be counted.
    Position,
    Identity,
    Content,
}

/// What a checkpoint knows about a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Recognition {
    /// It is below the mark.
    Older,
    Listed,
    /// It is known if [`Findings::has_same_summaries`].
    Summarized,
    New,
}

/// Which remembered rows a new row may have replaced in a sink. They are forgotten once the source
/// no longer has them, so that an update back to them is delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Supersession {
    /// All sinks append.
    Never,
    /// No sink appends, so it is harmless to deliver a row again.
    Always,
    /// Those with the same key, whose hash is [`RowHash::content`].
    SameKey,
    /// Without a key, only the cursor value relates the versions of a row. A row that is gone at
    /// another value is [displaced](RowState::Displaced) by any new row.
    SamePosition,
}

/// The identical rows that a checkpoint lists.
#[derive(Debug, Default)]
struct Tally {
    listed: u32,
    /// How many of the listed rows are [displaced](RowState::Displaced).
    displaced: u32,
    found: u32,
    content: u64,
}

#[derive(Debug)]
pub(super) struct Comparison {
    window: StoredWindow,
    precision: Precision,
    tallies: BTreeMap<RowId, Tally>,
    summary: RowDigest,
    null_summary: RowDigest,
    /// The rows below the mark.
    older: ContentDigest,
    /// The positions that have both listed and new valid rows.
    extended: BTreeSet<Position>,
    /// Each [`RowHash::content`] that a listed row has, but no new one.
    untouched: BTreeSet<u64>,
    key_hash: Option<KeyHash>,
    /// The keys that the last run has found at or above the mark, and that this one has not.
    pub(super) missing_keys: BTreeSet<u64>,
    /// The valid rows that have kept their identity, but not their content.
    changed: u64,
    has_unchanged_row: bool,
    returned: Option<Position>,
}

/// The result of a [`Comparison`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Findings {
    /// Whether the rows that are not listed are provably the same.
    pub(super) has_same_summaries: bool,
    /// By how many the rows that have a value but are not listed have decreased.
    pub(super) lost_summarized_rows: u64,
    /// The number of rows that have kept their identity, but not their content.
    pub(super) changed: u64,
    /// A position at which a new row may be a remembered one in another form.
    pub(super) ambiguous: Option<Position>,
    /// The position of a displaced row that the source has again. It counts as a new row.
    pub(super) returned: Option<Position>,
    /// Whether the precision was better than [`Precision::Position`].
    pub(super) compares_identities: bool,
    /// Whether none of the remembered rows with a value was found as it was.
    pub(super) has_lost_track: bool,
}

impl Comparison {
    pub(super) fn new(
        window: StoredWindow,
        precision: Precision,
        key_hash: Option<KeyHash>,
    ) -> Self {
        let mut tallies: BTreeMap<RowId, Tally> = BTreeMap::new();
        // When rows are only counted, one that is gone would stand in for a new one.
        let counts = |row: &&RowFingerprint| precision != Precision::Position || !row.is_gone();
        for row in window.listed.iter().filter(counts) {
            let tally = tallies.entry(row_id(row, precision)).or_default();
            tally.listed += 1;
            tally.displaced += u32::from(row.state == RowState::Displaced);
            tally.content = row.hash.content;
        }

        let missing_keys = window
            .listed
            .iter()
            .filter(|row| row.is_valid && row.position != NULL && !row.is_gone())
            .filter_map(|row| Some(key_hash?.of(row.hash)))
            .collect();

        Self {
            key_hash,
            missing_keys,
            untouched: tallies.values().map(|tally| tally.content).collect(),
            window,
            precision,
            tallies,
            summary: RowDigest::default(),
            null_summary: RowDigest::default(),
            older: ContentDigest::default(),
            extended: BTreeSet::new(),
            changed: 0,
            has_unchanged_row: false,
            returned: None,
        }
    }

    /// `row` has the hash of the checkpoint's basis.
    pub(super) fn observe(&mut self, row: &RowFingerprint) -> Recognition {
        let position = row.position;
        if position < self.window.mark {
            self.older.add(row);
            return Recognition::Older;
        }
        if let Some(key_hash) = self.key_hash {
            self.missing_keys.remove(&key_hash.of(row.hash));
        }
        if !self.window.lists(position) {
            if position == NULL {
                self.null_summary.add(row);
            } else {
                self.summary.add(row);
            }
            return Recognition::Summarized;
        }

        let tally = self.tallies.get_mut(&row_id(row, self.precision));
        let Some(tally) = tally.filter(|tally| tally.found < tally.listed) else {
            let valid_rows = (position, true, 0)..=(position, true, u64::MAX);
            if row.is_valid && self.tallies.range(valid_rows).next().is_some() {
                self.extended.insert(position);
            }
            self.untouched.remove(&row.hash.content);
            return Recognition::New;
        };

        tally.found += 1;
        if tally.found > tally.listed - tally.displaced {
            self.returned = Some(position);
            return Recognition::New;
        }
        if row.is_valid {
            let is_changed =
                self.precision == Precision::Content && tally.content != row.hash.content;
            self.changed += u64::from(is_changed);
            self.has_unchanged_row |= !is_changed && position != NULL;
        }
        Recognition::Listed
    }

    pub(super) fn findings(&self) -> Findings {
        let window = &self.window;
        let lacks_row = |position: &Position| {
            self.tallies
                .range((*position, true, 0)..=(*position, true, u64::MAX))
                .any(|(_, tally)| tally.found < tally.listed)
        };
        let had_rows = window.summary.rows > 0
            || window
                .listed
                .iter()
                .any(|row| row.is_valid && row.position != NULL && !row.is_gone());
        let has_summarized_rows = self.summary.rows > 0 && self.summary == window.summary;

        Findings {
            has_same_summaries: self.summary == window.summary
                && self.null_summary == window.null_summary.unwrap_or_default(),
            lost_summarized_rows: window.summary.rows.saturating_sub(self.summary.rows),
            changed: self.changed,
            ambiguous: self
                .extended
                .iter()
                .copied()
                .find(|position| self.precision == Precision::Position || lacks_row(position)),
            returned: self.returned,
            compares_identities: self.precision != Precision::Position,
            has_lost_track: had_rows && !self.has_unchanged_row && !has_summarized_rows,
        }
    }

    /// Whether the source has rows below the mark, and they are not exactly those that the mark has
    /// passed. Only meaningful if the run has read all rows.
    pub(super) fn has_other_older_rows(&self) -> bool {
        !self.older.is_empty() && self.older != self.window.passed
    }

    /// The listed rows that were not found, and that no new row has superseded.
    pub(super) fn gone_rows(
        &self,
        rule: Supersession,
        has_new_rows: bool,
    ) -> impl Iterator<Item = RowFingerprint> {
        let displaces = has_new_rows && rule == Supersession::SamePosition;
        self.tallies
            .iter()
            .filter(move |((position, ..), tally)| match rule {
                Supersession::Never => true,
                Supersession::Always => false,
                Supersession::SameKey => self.untouched.contains(&tally.content),
                Supersession::SamePosition => !self.extended.contains(position),
            })
            .flat_map(move |(&(position, is_valid, identity), tally)| {
                let state = if is_valid && displaces || tally.displaced > 0 {
                    RowState::Displaced
                } else {
                    RowState::Gone
                };
                let row = RowFingerprint {
                    position,
                    is_valid,
                    hash: RowHash {
                        identity,
                        content: tally.content,
                    },
                    state,
                };
                (tally.found..tally.listed).map(move |_| row)
            })
    }
}

fn row_id(row: &RowFingerprint, precision: Precision) -> RowId {
    let identity = match precision {
        Precision::Position => 0,
        Precision::Identity | Precision::Content => row.hash.identity,
    };
    (row.position, row.is_valid, identity)
}

/// Checks that a run delivers all valid rows of a batch that it replaces.
#[derive(Debug)]
pub(super) struct Repetition {
    window: StoredWindow,
    /// How often each listed row has yet to be delivered.
    missing: BTreeMap<RowId, u32>,
    unlisted: RowDigest,
    /// Set if another version with the same key can stand in for a listed row.
    key_hash: Option<KeyHash>,
}

impl Repetition {
    /// `window` is what the replaced batch has stored.
    pub(super) fn new(window: StoredWindow, key_hash: Option<KeyHash>) -> Self {
        let mut missing: BTreeMap<RowId, u32> = BTreeMap::new();
        for row in window.listed.iter().filter(|row| row.is_delivered()) {
            *missing.entry(Self::id(row, key_hash)).or_default() += 1;
        }

        Self {
            window,
            missing,
            unlisted: RowDigest::default(),
            key_hash,
        }
    }

    fn id(row: &RowFingerprint, key_hash: Option<KeyHash>) -> RowId {
        match key_hash {
            Some(key_hash) => (NULL, row.is_valid, key_hash.of(row.hash)),
            None => row_id(row, Precision::Identity),
        }
    }

    /// `row` is valid and new, and has the hash of the replaced batch's basis.
    pub(super) fn observe(&mut self, row: &RowFingerprint) {
        if !self.window.lists(row.position) {
            self.unlisted.add(row);
        } else if let Some(count) = self.missing.get_mut(&Self::id(row, self.key_hash)) {
            *count = count.saturating_sub(1);
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        let expected = self.window.unlisted_deliveries;
        self.missing.values().all(|count| *count == 0)
            && (expected.rows == 0 || self.unlisted == expected)
    }
}
