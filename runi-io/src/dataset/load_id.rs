//! The IDs by which a load finds the rows that it replaces.
//!
//! ```text
//! ID of an interval   00 | series: 30 bits | start hour: 24 bits | zero: 8 bits
//! ```
//!
//! The series of a writer derives from its first name, and only the state remembers it after a
//! rename. So before a writer loads intervals into a table whose rows the state may not describe,
//! the connector lists the series in the table, and each must belong to a known writer. Otherwise,
//! the load could miss its earlier rows.

use super::{DatasetSpec, DatasetState, Fingerprint, StateConflict};
use runi_model::interval::{Interval, IntervalUnit};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use uuid::Uuid;

/// The `bigint` column that holds the [`LoadId`] of a row. Sources hide it. A SQL database assigns
/// its own IDs, which are ordered, and stores a tag that is derived from them.
pub const LOAD_COLUMN: &str = "_runi_load";

/// The number of distinct start hours: about 950 years before and after 1970.
const HOURS: i64 = 1 << 24;

/// Identifies the rows that one load added: a number from 0 to 2⁶² − 1. All loads of one interval
/// share their ID, so each can replace the rows of the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LoadId(pub i64);

impl LoadId {
    /// The number of unused low bits in the ID of an interval. A SQL database stores a revision there.
    pub const REVISION_BITS: u32 = 8;

    /// The number of bits below the series.
    pub const SERIES_SHIFT: u32 = 32;

    const MASK: u64 = (1 << 62) - 1;

    /// The ID for a load without an interval.
    #[must_use]
    pub fn random() -> Self {
        Self((Uuid::new_v4().as_u64_pair().1 & Self::MASK).cast_signed())
    }

    /// `seed` is [`WriterState::seed`](super::WriterState::seed).
    #[must_use]
    pub fn of_interval(seed: Fingerprint, interval: Interval) -> Self {
        let LoadId(first) = LoadSeries::new(seed, interval.unit).first();
        let hour = (interval.start().div_euclid(3600) + HOURS / 2).rem_euclid(HOURS);
        Self(first + (hour << Self::REVISION_BITS))
    }

    /// The series of an ID from [`LoadId::of_interval`].
    #[must_use]
    pub fn series(self) -> LoadSeries {
        LoadSeries(self.0 >> Self::SERIES_SHIFT)
    }
}

impl fmt::Display for LoadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The range of IDs that belongs to the intervals of one writer and unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LoadSeries(i64);

impl LoadSeries {
    fn new(seed: Fingerprint, unit: IntervalUnit) -> Self {
        let hash = Fingerprint::of([seed.to_string().as_str(), unit.as_str()]);
        LoadId((hash.to_bits() & LoadId::MASK).cast_signed()).series()
    }

    /// The lowest ID of the series.
    #[must_use]
    pub fn first(self) -> LoadId {
        LoadId(self.0 << LoadId::SERIES_SHIFT)
    }
}

/// The series whose writers are known.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct KnownSeries {
    own: LoadSeries,
    /// Those of the other writers in the state.
    recorded: BTreeSet<LoadSeries>,
    /// Those that the scenarios of the workspace have if they were never renamed.
    by_name: BTreeSet<LoadSeries>,
}

impl KnownSeries {
    /// `seed` is that of the writer of `spec`.
    pub(super) fn new(state: Option<&DatasetState>, spec: &DatasetSpec, seed: Fingerprint) -> Self {
        let in_all_units = |seed| IntervalUnit::ALL.map(|unit| LoadSeries::new(seed, unit));
        let recorded = state
            .into_iter()
            .flat_map(|state| state.writers.values())
            .map(|writer| writer.seed)
            .filter(|other| *other != seed);

        let prefix = spec.writer.strip_suffix(spec.scenario.as_str());
        let prefix = prefix.unwrap_or_default();
        let by_name = spec
            .scenarios
            .iter()
            .flat_map(|slugs| slugs.iter())
            .filter(|slug| **slug != spec.scenario)
            .map(|slug| Fingerprint::of([format!("{prefix}{slug}")]));

        Self {
            own: spec.load.series(),
            recorded: recorded.flat_map(in_all_units).collect(),
            by_name: by_name.flat_map(in_all_units).collect(),
        }
    }

    /// Fails if one of the series in a table may have earlier rows of this writer.
    pub(super) fn check(&self, stored: &BTreeSet<LoadSeries>) -> Result<(), StateConflict> {
        // Otherwise, another scenario may have taken the name under which this one has loaded them.
        let has_own_rows = stored.contains(&self.own);
        let is_known = |series: &LoadSeries| {
            *series == self.own
                || self.recorded.contains(series)
                || has_own_rows && self.by_name.contains(series)
        };

        if stored.iter().all(is_known) {
            Ok(())
        } else {
            Err(StateConflict::UnknownWriter)
        }
    }
}
