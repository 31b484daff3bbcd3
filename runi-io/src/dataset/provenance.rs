//! The loads of each writer: which code and which inputs produced the stored rows.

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

/// The bits that [`Fingerprint::with_suffix`] replaces.
const SUFFIX: u64 = (1 << 24) - 1;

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

    /// Replaces the last 24 bits with those of `suffix`, so that one fingerprint identifies two
    /// values, of which [`Fingerprint::has_same_prefix`] compares only the first.
    #[must_use]
    pub fn with_suffix(self, suffix: Self) -> Self {
        Self(((self.0 & !SUFFIX) | (suffix.0 & SUFFIX)).max(1))
    }

    /// Whether the fingerprints are equal apart from their [suffixes](Fingerprint::with_suffix).
    #[must_use]
    pub fn has_same_prefix(self, other: Self) -> bool {
        (self.0 & !SUFFIX) == (other.0 & !SUFFIX)
    }

    /// The fingerprint as a number, for sums that identify a set of values.
    #[must_use]
    pub fn to_bits(self) -> u64 {
        self.0
    }

    fn unpack(word: u64) -> Option<Self> {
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

/// The provenance of one successful load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadRecord {
    /// See [`DatasetSpec::code`](super::DatasetSpec::code).
    pub code: Fingerprint,
    /// Of [`BatchRecord::inputs`](runi_model::record::BatchRecord::inputs). `None` if a source does
    /// not report what it has read.
    pub inputs: Option<Fingerprint>,
    /// Of [`BatchRecord::scenario`](runi_model::record::BatchRecord::scenario).
    pub scenario: Option<Fingerprint>,
    /// See [`BatchIdentity::input_versions`](crate::sink::BatchIdentity::input_versions).
    pub input_versions: Option<Fingerprint>,
    /// Of the digest of the written rows. Downstream intervals depend on it.
    pub output: Fingerprint,
    /// The number of rows written.
    pub rows: u64,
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
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub overwritten: BTreeSet<Interval>,
    /// The time zone of the intervals, as of the latest load. `None` is UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Zone>,
    pub checkpoint: Option<StoredCheckpoint>,
    /// The latest commit of rows that belong to no batch, such as those of a replay.
    pub(super) last_supplement: Option<Uuid>,
    /// Whether an incremental load has kept rows that earlier code produced.
    pub has_rows_of_older_code: bool,
    /// Whether the rows were rolled back or replaced after this writer's last load.
    pub(super) has_diverged: bool,
    /// Whether the rows of some intervals lack their [`LoadId`], because they were upserted or
    /// overwritten.
    pub(super) has_untagged_intervals: bool,
}

impl WriterState {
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
            last_supplement: None,
            has_rows_of_older_code: false,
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
        self.has_diverged = false;
        self.has_untagged_intervals = false;
    }
}

/// The latest load of each interval. Consecutive intervals of the same code are stored as one range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IntervalLoads(pub BTreeMap<Interval, LoadRecord>);

/// The number of big-endian words per interval in [`PackedRange::loads`].
const WORDS: usize = 5;

#[derive(Serialize, Deserialize)]
struct PackedRange {
    first: Interval,
    code: Fingerprint,
    /// The other fields of each [`LoadRecord`], in the order of their declaration.
    #[serde(with = "base64_bytes")]
    loads: Vec<u8>,
}

impl Serialize for IntervalLoads {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut ranges: Vec<PackedRange> = Vec::new();
        let mut expected = None;
        for (interval, load) in &self.0 {
            if expected != Some((*interval, load.code)) {
                ranges.push(PackedRange {
                    first: *interval,
                    code: load.code,
                    loads: Vec::new(),
                });
            }
            expected = Some((interval.next(), load.code));

            let words: [u64; WORDS] = [
                load.inputs.unwrap_or_default().0,
                load.scenario.unwrap_or_default().0,
                load.input_versions.unwrap_or_default().0,
                load.output.0,
                load.rows,
            ];
            if let Some(range) = ranges.last_mut() {
                range
                    .loads
                    .extend_from_slice(words.map(u64::to_be_bytes).as_flattened());
            }
        }

        ranges.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for IntervalLoads {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut loads = Vec::new();
        for range in Vec::<PackedRange>::deserialize(deserializer)? {
            if range.loads.len() % (WORDS * 8) != 0 {
                return Err(D::Error::custom("a range of intervals is truncated"));
            }

            let mut interval = range.first;
            for words in range.loads.as_chunks::<8>().0.as_chunks::<WORDS>().0 {
                let [inputs, scenario, input_versions, output, rows] =
                    words.map(u64::from_be_bytes);
                let load = LoadRecord {
                    code: range.code,
                    inputs: Fingerprint::unpack(inputs),
                    scenario: Fingerprint::unpack(scenario),
                    input_versions: Fingerprint::unpack(input_versions),
                    output: Fingerprint(output),
                    rows,
                };
                loads.push((interval, load));
                interval = interval.next();
            }
        }

        Ok(Self(loads.into_iter().collect()))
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
