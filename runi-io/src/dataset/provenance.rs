//! The loads of each writer: which code and which inputs produced the stored rows.

use super::steps::StepRecord;
use super::{BatchEvidence, DatasetSpec, LoadId, PackedKey, PackedMap, PackedValue};
use crate::sink::BatchIdentity;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use runi_model::interval::Interval;
use runi_model::zone::Zone;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::num::NonZeroU32;
use std::sync::Arc;
use uuid::Uuid;

/// The first 64 bits of a BLAKE3 hash, written as 16 hex digits, or as a number in binary formats.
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
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            serializer.serialize_u64(self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Fingerprint {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return u64::deserialize(deserializer).map(Self);
        }

        let text = String::deserialize(deserializer)?;
        u64::from_str_radix(&text, 16)
            .map(Self)
            .map_err(D::Error::custom)
    }
}

/// Identifies the versions of the inputs of a load. An interval has one hash for each kind of input,
/// because their changes have different consequences.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputFingerprint {
    /// Changes with the upstream loads that have touched the interval. Without an interval, it
    /// covers all inputs.
    pub loads: Fingerprint,
    /// Changes with whatever may have touched the interval, such as an edit by another tool.
    pub edits: u32,
    /// Changes with the inputs that all intervals share, such as lookup tables.
    pub shared: u32,
    /// Identifies the sources of which each interval reads its own part. `loads` and `edits` are
    /// only comparable for the same sources. `None` without an interval, and in older states.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sources: Option<NonZeroU32>,
    /// Identifies the keys, and how an interval selects its rows by time. These change `loads`
    /// without any upstream load. `None` without an interval, and in older states.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub basis: Option<NonZeroU32>,
}

impl InputFingerprint {
    /// The `loads` of an interval whose reload a restore has undone. They match no version of the
    /// inputs.
    const UNDONE_RELOAD: Fingerprint = Fingerprint(u64::MAX);
}

impl From<Fingerprint> for InputFingerprint {
    fn from(loads: Fingerprint) -> Self {
        Self {
            loads,
            ..Self::default()
        }
    }
}

/// Identifies the rows of a snapshot, regardless of their encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnorderedRows {
    /// Covers the columns and the values, in any order.
    pub hash: Fingerprint,
    /// Covers the order, on which readers may depend. `None` if it differs between runs anyway.
    pub order: Option<Fingerprint>,
}

impl UnorderedRows {
    fn matches(self, other: Self) -> bool {
        let orders = self.order.zip(other.order);
        self.hash == other.hash && orders.is_none_or(|(own, other)| own == other)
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
    /// See [`BatchIdentity::has_unhashed_inputs`]. Never set for an interval.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unhashed_inputs: bool,
    /// See [`BatchIdentity::versioned_inputs`]. `None` for an interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub versioned_inputs: Option<Fingerprint>,
    /// See [`BatchIdentity::input_origins`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_origins: Option<Fingerprint>,
    /// See [`BatchIdentity::evidence`]. `None` for an interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evidence: Option<BatchEvidence>,
    /// Of [`BatchRecord::scenario`](runi_model::record::BatchRecord::scenario) and the mask keys.
    pub scenario: Option<Fingerprint>,
    /// See [`BatchIdentity::input_versions`].
    pub input_versions: Option<InputFingerprint>,
    /// Of the digest of the written rows. Downstream intervals depend on it.
    pub output: Fingerprint,
    /// See [`BatchIdentity::unordered_rows`]. `None` for an interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unordered_rows: Option<UnorderedRows>,
    /// Identifies the batch for its readers. It survives a retry or an edit that writes other bytes
    /// for the same inputs, and new inputs that result in the same snapshot.
    pub origin: Fingerprint,
    /// Whether the inputs only count as the batch before them because they resulted in the same rows.
    /// Never set for an interval.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_coalesced: bool,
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

    /// Whether both loads have written the same rows, even if as other bytes.
    pub(super) fn has_same_rows(&self, other: &Self) -> bool {
        self.output == other.output || self.has_same_row_hash(other)
    }

    pub(super) fn has_same_row_hash(&self, other: &Self) -> bool {
        let hashes = self.unordered_rows.zip(other.unordered_rows);
        hashes.is_some_and(|(own, other)| own.matches(other))
    }

    /// Whether an edit has given a [coalesced](Self::is_coalesced) batch other rows in a `later` load.
    /// It is then a batch of its own, or its readers would replace the earlier one with it.
    pub(super) fn is_separated_by(&self, later: &Self) -> bool {
        let is_edited = self.scenario != later.scenario || self.contents != later.contents;
        // Another order or encoding loses nothing of the earlier batch.
        let has_other_rows = match self.unordered_rows.zip(later.unordered_rows) {
            Some((own, later)) => own.hash != later.hash,
            None => self.output != later.output,
        };

        self.is_coalesced && is_edited && has_other_rows
    }

    /// Changes whenever the readers of a snapshot must run again.
    pub(super) fn snapshot_version(&self) -> Fingerprint {
        let rows = match self.unordered_rows {
            // The code also decides how the rows are encoded.
            Some(rows) if rows.order.is_none() => {
                Fingerprint::of([rows.hash.to_string(), self.code.to_string()])
            }
            _ => self.output,
        };
        Fingerprint::of([rows.to_string(), self.origin.to_string()])
    }

    /// Whether a restore has brought this load back, although its inputs had changed since.
    #[must_use]
    pub fn is_superseded(&self) -> bool {
        self.input_versions
            .is_some_and(|versions| versions.loads == InputFingerprint::UNDONE_RELOAD)
    }

    pub(super) fn mark_superseded(&mut self) {
        self.input_versions = Some(InputFingerprint {
            sources: self.sources(),
            basis: self.basis(),
            ..InputFingerprint::from(InputFingerprint::UNDONE_RELOAD)
        });
    }

    /// Whether a run with this `code` and these [`InputFingerprint::sources`] reads the interval
    /// from the same sources as this load. `None` if that is unknown.
    #[must_use]
    pub fn has_same_sources(&self, code: Fingerprint, sources: Option<NonZeroU32>) -> Option<bool> {
        if self.sources().is_some() == sources.is_some() {
            Some(self.sources() == sources)
        } else {
            // An older state does not record the sources, but their locations are part of the code.
            (self.code == code).then_some(true)
        }
    }

    pub(super) fn sources(&self) -> Option<NonZeroU32> {
        self.input_versions?.sources
    }

    /// Whether this load is known to have had another [`InputFingerprint::basis`].
    #[must_use]
    pub fn has_other_basis(&self, basis: Option<NonZeroU32>) -> bool {
        self.basis().zip(basis).is_some_and(|(old, new)| old != new)
    }

    pub(super) fn basis(&self) -> Option<NonZeroU32> {
        self.input_versions?.basis
    }

    /// Whether the input versions of a `later` load show that the input of the interval has changed.
    pub(super) fn is_corrected_by(&self, later: &Self) -> bool {
        let Some((old, new)) = self.input_versions.zip(later.input_versions) else {
            return false;
        };

        let is_loaded = old.loads != new.loads && !self.has_other_basis(new.basis);
        self.has_same_sources(later.code, new.sources) == Some(true)
            && (is_loaded || old.edits != new.edits)
    }

    /// Whether only a `later` load of the interval shows that the inputs have changed, because
    /// their versions do not.
    pub(super) fn is_superseded_by(&self, later: &Self) -> bool {
        if self.output == later.output {
            return later.is_superseded();
        }

        let own_versions = |load: &Self| load.input_versions.map(|it| (it.loads, it.edits));
        self.code == later.code && own_versions(self) == own_versions(later)
    }

    /// Whether both loads have processed the same batch, even if the states of its upstream datasets
    /// were missing for one of them.
    pub(super) fn has_same_inputs(&self, other: &Self) -> bool {
        let is_equal = |own: Option<Fingerprint>, other| own.is_some() && own == other;

        is_equal(self.inputs, other.inputs)
            || is_equal(self.inputs, other.contents)
            || is_equal(self.contents, other.inputs)
            || self.matches_unhashed(other)
    }

    /// Whether both loads have read the same upstream batches, possibly as other bytes or rows.
    pub(super) fn has_same_input_origins(&self, other: &Self) -> bool {
        self.input_origins.is_some() && self.input_origins == other.input_origins
    }

    /// Whether both loads have the same input versions or the same rows, and one of them lacks the
    /// hashes that would show whether they are the same batch.
    pub(super) fn matches_unhashed(&self, other: &Self) -> bool {
        // Two loads without hashes compare the versions of the very files that they have read.
        let has_same_versions = self.has_unhashed_inputs != other.has_unhashed_inputs
            && self.versioned_inputs.is_some()
            && self.versioned_inputs == other.versioned_inputs;

        (self.has_unhashed_inputs || other.has_unhashed_inputs)
            && self.inputs.is_some()
            && other.inputs.is_some()
            && (has_same_versions || self.output == other.output)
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

/// What remains in a dataset of the earlier code of a writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum OlderCode {
    Nothing,
    /// The current code has read all input, but may not have replaced all rows.
    Rows,
    /// The checkpoint also skips input that only earlier code has processed.
    RowsAndCheckpoint,
}

/// A change of the code that is more than another value of a variable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CodeEdit {
    /// The latest interval that was loaded before it.
    pub(super) last_interval: Option<Interval>,
}

/// What one scenario has loaded into a dataset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriterState {
    /// The slug of the scenario.
    pub scenario: String,
    /// The code of the latest load.
    pub code: Fingerprint,
    /// The [`DatasetSpec::definition`] of the latest load.
    pub(super) definition: Fingerprint,
    /// The latest change of that definition, or of upstream code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) last_edit: Option<CodeEdit>,
    /// The [`DatasetSpec::upstream_code`] of the latest load for which it was known.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) upstream_code: BTreeSet<Fingerprint>,
    /// `None` until it has loaded an interval, or stored a checkpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) steps: Option<StepRecord>,
    /// The source of the [`LoadId`]s of intervals. It survives a rename of the scenario.
    pub seed: Fingerprint,
    /// The latest load without an interval.
    pub last: Option<(LoadId, LoadRecord)>,
    /// Whether only `--adopt` vouches for the rows of that load. Its batch is recognized, but its ID
    /// may match no rows or, after a restore, those of another load.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_last_assumed: bool,
    /// In a quarantine, the load before the latest batches without valid rows. For the other sinks
    /// of the scenario, it is still the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) displaced: Option<(LoadId, LoadRecord)>,
    pub intervals: IntervalLoads,
    /// For a materialized step, identifies the commit that created the file of each interval. A
    /// reload keeps it only if it replaces that file, and so is checked for a purged source. To
    /// readers, another generation is another [source](InputFingerprint::sources), not a correction.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub generations: BTreeMap<Interval, Fingerprint>,
    /// The intervals after which an earlier one was upserted, which may have replaced their rows.
    /// If the scenario reads its own output, any load of an earlier interval counts, because they
    /// were computed without it. A verification adds the intervals whose own table was modified.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub needs_reload: BTreeSet<Interval>,
    /// Whether another tool may have changed its rows, and another writer has committed since. The
    /// [`RowIntegrity`](super::RowIntegrity) then no longer shows this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_repair: bool,
    /// The time zone of the intervals, as of the latest load. `None` is UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Zone>,
    pub checkpoint: Option<StoredCheckpoint>,
    /// The latest commit of rows that belong to no batch, such as those of a replay.
    pub(super) last_ad_hoc_load: Option<Uuid>,
    pub(super) older_code: OlderCode,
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
    /// Whether the user has confirmed that it no longer writes. Its loads stay recorded in case it
    /// returns, and its next commit resets this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_retired: bool,
}

impl WriterState {
    /// The latest load of each interval, and the latest one without an interval.
    pub fn loads(&self) -> impl Iterator<Item = &LoadRecord> {
        self.intervals.values().chain(self.load_of(None))
    }

    /// The latest load of an interval, or with `None`, the latest load without one.
    #[must_use]
    pub fn load_of(&self, interval: Option<Interval>) -> Option<&LoadRecord> {
        match interval {
            Some(interval) => self.intervals.get(&interval),
            None => self.last.as_ref().map(|(_, record)| record),
        }
    }

    /// The loads without an interval whose rows a later run may still replace.
    pub fn replaceable_loads(&self) -> impl Iterator<Item = LoadId> + use<> {
        let last = self.last.filter(|_| !self.is_last_assumed);
        let loads = [last, self.displaced].into_iter().flatten();
        loads.map(|(load, _)| load)
    }

    /// Whether the last load has written rows that the dataset is only assumed to have.
    pub(super) fn has_assumed_rows(&self) -> bool {
        self.is_last_assumed && self.last.is_some_and(|(_, record)| record.rows > 0)
    }

    /// Identifies all code that has produced the rows, including that of upstream scenarios. It also
    /// changes when rows of earlier code are replaced, because a reader may still have copies. To a
    /// reader, another value of a variable only means other rows.
    #[must_use]
    pub fn code_version(&self) -> Fingerprint {
        let last_edited = self.last_edit.and_then(|edit| edit.last_interval);
        let older_intervals = self
            .intervals
            .iter()
            .filter(|(interval, load)| Some(**interval) <= last_edited && load.code != self.code)
            .count();
        let own = [
            self.definition.0,
            u64::from(self.last_edit.is_some() && self.has_rows_of_older_code()),
            older_intervals as u64,
        ];

        let upstream = self.upstream_code.iter().map(|code| code.0);
        Fingerprint::of(own.into_iter().chain(upstream).map(u64::to_be_bytes))
    }

    /// Whether the scenario, or one whose rows it reads, has changed since the latest load.
    #[must_use]
    pub fn is_edited(&self, spec: &DatasetSpec) -> bool {
        self.code != spec.code || self.is_edited_upstream(spec)
    }

    /// A new writer of an upstream dataset only adds rows, so it is not an edit.
    pub(super) fn is_edited_upstream(&self, spec: &DatasetSpec) -> bool {
        !spec.upstream_code.is_empty() && !self.upstream_code.is_subset(&spec.upstream_code)
    }

    /// Whether an incremental load has kept rows that earlier code produced.
    #[must_use]
    pub fn has_rows_of_older_code(&self) -> bool {
        self.older_code != OlderCode::Nothing
    }

    /// Whether the checkpoint skips input that only earlier code has processed.
    #[must_use]
    pub fn needs_reread(&self) -> bool {
        self.older_code == OlderCode::RowsAndCheckpoint
    }

    /// Whether reading the sources from the start replaces or deletes each row of earlier code.
    /// Otherwise, a row stays if `spec` or an upstream scenario filters it out or gives it another
    /// key.
    #[must_use]
    pub fn is_rebuilt_by_reread(&self, spec: &DatasetSpec) -> bool {
        spec.key_origin.is_some()
            && self.key_origin == spec.key_origin
            && !self.is_edited_upstream(spec)
    }

    /// Whether each of its runs upserts all of its rows, and so restores those that were changed.
    pub(super) fn merges_entire_input(&self) -> bool {
        self.last.is_some() && self.checkpoint.is_none() && !self.unique_key.is_empty()
    }

    pub(super) fn new(seed: Fingerprint) -> Self {
        Self {
            scenario: String::new(),
            code: Fingerprint::default(),
            definition: Fingerprint::default(),
            last_edit: None,
            upstream_code: BTreeSet::new(),
            steps: None,
            seed,
            last: None,
            is_last_assumed: false,
            displaced: None,
            intervals: IntervalLoads::default(),
            generations: BTreeMap::new(),
            needs_reload: BTreeSet::new(),
            needs_repair: false,
            zone: None,
            checkpoint: None,
            last_ad_hoc_load: None,
            older_code: OlderCode::Nothing,
            key_origin: None,
            unique_key: Vec::new(),
            has_diverged: false,
            has_untagged_intervals: false,
            is_retired: false,
        }
    }

    /// Makes the displaced load the last one again, if `record` repeats its batch.
    pub(super) fn reinstate_batch(&mut self, record: &LoadRecord) {
        let repeated = self
            .displaced
            .take_if(|(_, displaced)| displaced.has_same_inputs(record));
        self.last = repeated.or(self.last);
    }

    /// Forgets all loads and the checkpoint, so that the writer loads everything again.
    pub(super) fn forget_loads(&mut self) {
        self.last = None;
        self.is_last_assumed = false;
        self.displaced = None;
        self.intervals.clear();
        self.generations.clear();
        self.needs_reload.clear();
        self.needs_repair = false;
        self.checkpoint = None;
        self.older_code = OlderCode::Nothing;
        self.has_diverged = false;
        self.has_untagged_intervals = false;
    }
}

/// The latest load of each interval.
pub type IntervalLoads = PackedMap<Interval, LoadRecord>;

impl PackedKey for Interval {
    fn pack(self) -> u64 {
        self.to_bits()
    }

    fn unpack(word: u64) -> Option<Self> {
        Self::from_bits(word)
    }
}

impl PackedKey for Fingerprint {
    fn pack(self) -> u64 {
        self.0
    }

    fn unpack(word: u64) -> Option<Self> {
        Some(Self(word))
    }
}

/// Leaves out the fields that are `None` for an interval.
impl PackedValue for LoadRecord {
    type Words = [u64; 9];

    fn pack(&self) -> Self::Words {
        let inputs = self.inputs.unwrap_or_default();
        let versions = self.input_versions.unwrap_or_default();
        let sources = versions.sources.map_or(0, NonZeroU32::get);
        let basis = versions.basis.map_or(0, NonZeroU32::get);
        [
            self.code.0,
            inputs.0,
            self.scenario.unwrap_or_default().0,
            versions.loads.0,
            // The upper halves are zero in older states.
            (u64::from(basis) << 32) | u64::from(versions.edits),
            (u64::from(sources) << 32) | u64::from(versions.shared),
            self.output.0,
            // They are usually equal, and a constant takes no space.
            self.origin.0 ^ inputs.0,
            self.rows,
        ]
    }

    fn unpack(words: Self::Words) -> Self {
        let [
            code,
            inputs,
            scenario,
            loads,
            edits,
            shared,
            output,
            origin,
            rows,
        ] = words;
        let input_versions = Fingerprint::unpack(loads).map(|loads| InputFingerprint {
            loads,
            edits: edits as u32,
            shared: shared as u32,
            sources: NonZeroU32::new((shared >> 32) as u32),
            basis: NonZeroU32::new((edits >> 32) as u32),
        });

        Self {
            code: Fingerprint(code),
            inputs: Fingerprint::unpack(inputs),
            contents: None,
            input_bytes: None,
            has_unhashed_inputs: false,
            versioned_inputs: None,
            input_origins: None,
            evidence: None,
            scenario: Fingerprint::unpack(scenario),
            input_versions,
            output: Fingerprint(output),
            unordered_rows: None,
            is_coalesced: false,
            origin: Fingerprint(origin ^ inputs),
            rows,
        }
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
