//! The loads of each writer: which code and which inputs produced the stored rows.

use super::CopyOnWrite;
use super::{DatasetSpec, pack_words, unpack_words};
use crate::sink::BatchIdentity;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use runi_model::interval::Interval;
use runi_model::zone::Zone;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use uuid::Uuid;

/// The `bigint` column that holds the [`LoadId`] of a row. Sources hide it. A SQL database assigns
/// its own IDs, which are ordered, and stores a tag that is derived from them.
pub const LOAD_COLUMN: &str = "_runi_load";

/// The first 64 bits of a BLAKE3 hash, written as 16 hex digits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fingerprint(u64);

impl Fingerprint {
    /// Hashes a sequence of values. Their boundaries are part of the hash.
    #[must_use]
    pub fn of<T: AsRef<[u8]>>(parts: impl IntoIterator<Item = T>) -> Self {
        let mut hasher = blake3::Hasher::new();
        for part in parts {
            let bytes = part.as_ref();
            hasher.update(&(bytes.len() as u64).to_be_bytes());
            hasher.update(bytes);
        }

        let mut first = [0; 8];
        hasher.finalize_xof().fill(&mut first);
        // Packed intervals use zero for a missing fingerprint.
        Self(u64::from_be_bytes(first).max(1))
    }

    /// The inverse of [`Fingerprint::to_bits`], for a number that is already a hash.
    #[must_use]
    pub fn from_bits(bits: u64) -> Self {
        Self(bits.max(1))
    }

    /// The fingerprint as a number, for sums that identify a set of values.
    #[must_use]
    pub fn to_bits(self) -> u64 {
        self.0
    }

    /// The inverse of [`Fingerprint::to_bits`]. Zero stands for `None`.
    #[must_use]
    pub fn unpack(word: u64) -> Option<Self> {
        (word != 0).then_some(Self(word))
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl Serialize for Fingerprint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Fingerprint {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        u64::from_str_radix(&text, 16)
            .map(Self)
            .map_err(D::Error::custom)
    }
}

/// Identifies the rows that one load added: a number from 0 to 2⁶² − 1. All loads of one interval
/// share their ID, so each can replace the rows of the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LoadId(pub i64);

impl LoadId {
    const MASK: u64 = (1 << 62) - 1;

    /// The ID for a load without an interval.
    #[must_use]
    pub fn random() -> Self {
        Self((Uuid::new_v4().as_u64_pair().1 & Self::MASK).cast_signed())
    }

    /// `seed` is [`WriterState::seed`].
    #[must_use]
    pub fn of_interval(seed: Fingerprint, interval: Interval) -> Self {
        let hash = Fingerprint::of([seed.to_string(), interval.to_string()]);
        Self((hash.0 & Self::MASK).cast_signed())
    }
}

impl fmt::Display for LoadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Identifies the versions of the inputs of a load. An interval has one hash for each kind of input,
/// because their changes have different consequences.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputFingerprint {
    /// Changes with the upstream loads that have touched the interval. Without an interval, it
    /// covers all inputs.
    pub certain: Fingerprint,
    /// Changes with whatever may have touched the interval, such as an edit by another tool.
    pub possible: u32,
    /// Changes with the inputs that all intervals share, such as lookup tables.
    pub shared: u32,
}

impl From<Fingerprint> for InputFingerprint {
    fn from(certain: Fingerprint) -> Self {
        Self {
            certain,
            ..Self::default()
        }
    }
}

/// The provenance of one successful load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadRecord {
    /// See [`DatasetSpec::code`].
    pub code: Fingerprint,
    /// Of [`BatchRecord::inputs`](runi_model::record::BatchRecord::inputs). `None` if a source does
    /// not report what it has read.
    pub inputs: Option<Fingerprint>,
    /// Of [`BatchRecord::contents`](runi_model::record::BatchRecord::contents). `None` for an
    /// interval, which replaces its own rows anyway.
    pub contents: Option<Fingerprint>,
    /// See [`BatchIdentity::input_bytes`]. `None` for an interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_bytes: Option<Fingerprint>,
    /// Of [`BatchRecord::scenario`](runi_model::record::BatchRecord::scenario) and the mask keys.
    pub scenario: Option<Fingerprint>,
    /// See [`BatchIdentity::input_versions`].
    pub input_versions: Option<InputFingerprint>,
    /// Of the digest of the written rows. Downstream intervals depend on it.
    pub output: Fingerprint,
    /// Identifies the batch for its readers. It survives a retry or an edit that writes other bytes
    /// for the same inputs, and new inputs that result in the same snapshot.
    pub origin: Fingerprint,
    /// The number of rows written.
    pub rows: u64,
}

impl LoadRecord {
    /// Whether `batch` has the bytes of this load, and is only new because a variable or the path
    /// of an input differs.
    #[must_use]
    pub fn differs_only_in_parameters(&self, batch: &BatchIdentity) -> bool {
        let contents = batch
            .identity
            .as_ref()
            .map(|identity| Fingerprint::of([&identity.contents]));

        self.input_bytes.is_some()
            && self.input_bytes == batch.input_bytes
            && contents.is_some()
            && self.contents != contents
    }

    /// Whether both loads have processed the same batch, even if the states of its upstream datasets
    /// were missing for one of them.
    pub(super) fn has_same_inputs(&self, other: &Self) -> bool {
        let is_equal = |own: Option<Fingerprint>, other| own.is_some() && own == other;

        is_equal(self.inputs, other.inputs)
            || is_equal(self.inputs, other.contents)
            || is_equal(self.contents, other.inputs)
    }
}

/// A checkpoint of `since=` or of a stream. Only the engine interprets its bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredCheckpoint {
    /// A positive number.
    pub id: i64,
    #[serde(with = "base64_bytes")]
    pub bytes: Arc<[u8]>,
}

/// What one scenario has loaded into a dataset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriterState {
    /// The slug of the scenario.
    pub scenario: String,
    /// The code of the latest load.
    pub code: Fingerprint,
    /// The source of the [`LoadId`]s of intervals. It survives a rename of the scenario.
    pub seed: Fingerprint,
    /// The latest load without an interval.
    pub last: Option<(LoadId, LoadRecord)>,
    pub intervals: IntervalLoads,
    /// The intervals after which an earlier one was upserted, which may have replaced their rows.
    /// If the scenario reads its own output, any load of an earlier interval counts, because they
    /// were computed without it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub overwritten: BTreeSet<Interval>,
    /// The time zone of the intervals, as of the latest load. `None` is UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Zone>,
    pub checkpoint: Option<StoredCheckpoint>,
    /// The latest commit of rows that belong to no batch, such as those of a replay.
    pub(super) last_ad_hoc_load: Option<Uuid>,
    /// Whether an incremental load has kept rows that earlier code produced.
    pub has_rows_of_older_code: bool,
    /// Whether the checkpoint skips input that only earlier code has processed.
    pub needs_reread: bool,
    /// The [`DatasetSpec::key_origin`] that all of its loads have had, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) key_origin: Option<Fingerprint>,
    /// The columns by which its rows are unique. Empty if they may have duplicates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) unique_key: Vec<String>,
    /// Whether the rows were rolled back or replaced after this writer's last load.
    pub(super) has_diverged: bool,
    /// Whether the rows of some intervals lack their [`LoadId`], because they were upserted or
    /// overwritten.
    pub(super) has_untagged_intervals: bool,
}

impl WriterState {
    /// The latest load of each interval, and the latest one without an interval.
    pub fn loads(&self) -> impl Iterator<Item = &LoadRecord> {
        self.intervals.0.values().chain(self.load_of(None))
    }

    /// The latest load of an interval, or with `None`, the latest load without one.
    #[must_use]
    pub fn load_of(&self, interval: Option<Interval>) -> Option<&LoadRecord> {
        match interval {
            Some(interval) => self.intervals.0.get(&interval),
            None => self.last.as_ref().map(|(_, record)| record),
        }
    }

    /// Whether reading the sources from the start replaces or deletes each row of earlier code.
    /// Otherwise, a row stays if `spec` filters it out or gives it another key.
    #[must_use]
    pub fn is_rebuilt_by_reread(&self, spec: &DatasetSpec) -> bool {
        spec.key_origin.is_some() && self.key_origin == spec.key_origin
    }

    pub(super) fn new(seed: Fingerprint) -> Self {
        Self {
            scenario: String::new(),
            code: Fingerprint::default(),
            seed,
            last: None,
            intervals: IntervalLoads::default(),
            overwritten: BTreeSet::new(),
            zone: None,
            checkpoint: None,
            last_ad_hoc_load: None,
            has_rows_of_older_code: false,
            needs_reread: false,
            key_origin: None,
            unique_key: Vec::new(),
            has_diverged: false,
            has_untagged_intervals: false,
        }
    }

    /// Forgets all loads and the checkpoint, so that the writer loads everything again.
    pub(super) fn forget_loads(&mut self) {
        self.last = None;
        self.intervals.0.clear();
        self.overwritten.clear();
        self.checkpoint = None;
        self.has_rows_of_older_code = false;
        self.needs_reread = false;
        self.has_diverged = false;
        self.has_untagged_intervals = false;
    }
}

/// The latest load of each interval. Consecutive intervals of the same code are stored as one range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IntervalLoads(pub CopyOnWrite<BTreeMap<Interval, LoadRecord>>);

/// The number of big-endian words per interval in [`PackedRange::loads`].
const WORDS: usize = 6;

#[derive(Serialize, Deserialize)]
struct PackedRange {
    first: Interval,
    code: Fingerprint,
    /// For each [`LoadRecord`]: `inputs`, `scenario`, two words of `input_versions`, `output` and `rows`.
    #[serde(with = "base64_bytes")]
    loads: Vec<u8>,
    /// Each [`LoadRecord::origin`] that differs from its `inputs`, by position in the range.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    origins: BTreeMap<usize, Fingerprint>,
}

impl Serialize for IntervalLoads {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut ranges: Vec<PackedRange> = Vec::new();
        let mut expected = None;
        for (interval, load) in &*self.0 {
            if expected != Some((*interval, load.code)) {
                ranges.push(PackedRange {
                    first: *interval,
                    code: load.code,
                    loads: Vec::new(),
                    origins: BTreeMap::new(),
                });
            }
            expected = Some((interval.next(), load.code));

            let versions = load.input_versions.unwrap_or_default();
            let words: [u64; WORDS] = [
                load.inputs.unwrap_or_default().0,
                load.scenario.unwrap_or_default().0,
                versions.certain.0,
                u64::from(versions.possible) << 32 | u64::from(versions.shared),
                load.output.0,
                load.rows,
            ];
            if let Some(range) = ranges.last_mut() {
                if load.origin != load.inputs.unwrap_or_default() {
                    let position = range.loads.len() / (WORDS * 8);
                    range.origins.insert(position, load.origin);
                }
                pack_words(&mut range.loads, words);
            }
        }

        ranges.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for IntervalLoads {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut loads = Vec::new();
        for range in Vec::<PackedRange>::deserialize(deserializer)? {
            let packed = unpack_words::<WORDS>(&range.loads)
                .ok_or_else(|| D::Error::custom("a range of intervals is truncated"))?;

            let mut interval = range.first;
            for (position, words) in packed.enumerate() {
                let [inputs, scenario, certain, other_versions, output, rows] = words;
                let input_versions = Fingerprint::unpack(certain).map(|certain| InputFingerprint {
                    certain,
                    possible: (other_versions >> 32) as u32,
                    shared: other_versions as u32,
                });

                let load = LoadRecord {
                    code: range.code,
                    inputs: Fingerprint::unpack(inputs),
                    contents: None,
                    input_bytes: None,
                    scenario: Fingerprint::unpack(scenario),
                    input_versions,
                    output: Fingerprint(output),
                    origin: *range.origins.get(&position).unwrap_or(&Fingerprint(inputs)),
                    rows,
                };
                loads.push((interval, load));
                interval = interval.next();
            }
        }

        let loads: BTreeMap<Interval, LoadRecord> = loads.into_iter().collect();
        Ok(Self(loads.into()))
    }
}

pub(super) mod base64_bytes {
    use super::*;

    pub(in crate::dataset) fn serialize<S: Serializer>(
        bytes: &impl AsRef<[u8]>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(bytes))
    }

    pub(in crate::dataset) fn deserialize<'de, D: Deserializer<'de>, T: From<Vec<u8>>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        let text = String::deserialize(deserializer)?;
        BASE64_STANDARD
            .decode(text)
            .map(T::from)
            .map_err(D::Error::custom)
    }
}
