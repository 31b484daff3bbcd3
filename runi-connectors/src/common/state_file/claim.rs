//! The write-ahead record of a load that is changing rows.
//!
//! Object stores have no locks, so a claim also keeps out the overlapping loads that were planned
//! before it. A load that is planned later cannot tell whether the claimant is still alive. It takes
//! the claim over, and only the first of the two can record its state.

use runi_io::dataset::{DatasetState, Fingerprint, LoadId, StoredColumn};
use runi_model::interval::Interval;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use uuid::Uuid;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) commit: Uuid,
    pub(super) writer: String,
    pub(super) interval: Option<Interval>,
    /// The ID of the interval's rows. `None` without an interval.
    pub(super) load: Option<LoadId>,
    pub(super) scope: ClaimScope,
}

/// The rows that a load may change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ClaimScope {
    /// The file, directory or table that the interval has to itself.
    Interval { is_overwrite: bool },
    /// Some files of a directory, by their keys in its witness.
    Files(BTreeSet<Fingerprint>),
    /// A whole directory.
    All,
    /// A whole directory, whose `files` keep their rows while these `columns` gain their masks.
    Masks {
        files: BTreeSet<Fingerprint>,
        columns: Vec<StoredColumn>,
    },
}

impl Claim {
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        match (&self.scope, &other.scope) {
            (ClaimScope::All | ClaimScope::Masks { .. }, _)
            | (_, ClaimScope::All | ClaimScope::Masks { .. }) => true,
            (ClaimScope::Files(own), ClaimScope::Files(others)) => {
                other.is_of(&self.writer, self.interval) || !own.is_disjoint(others)
            }
            _ => self.interval == other.interval,
        }
    }

    pub(super) fn is_of(&self, writer: &str, interval: Option<Interval>) -> bool {
        self.writer == writer && self.interval == interval
    }

    /// Whether the claim lists the file with this key.
    pub(super) fn lists(&self, key: Fingerprint) -> bool {
        match &self.scope {
            ClaimScope::Files(files) | ClaimScope::Masks { files, .. } => files.contains(&key),
            ClaimScope::Interval { .. } | ClaimScope::All => false,
        }
    }

    /// Whether the files keep all of their rows.
    pub(super) fn only_masks(&self) -> bool {
        matches!(self.scope, ClaimScope::Masks { .. })
    }

    /// Removes the provenance of the load that this one repeats or follows. Masking keeps all
    /// loads, but leaves it unknown which values are masked.
    pub(super) fn retract(&self, state: &mut DatasetState) {
        if let ClaimScope::Masks { columns, .. } = &self.scope {
            state.layout.mark_partly_masked(columns);
            return;
        }

        let affects_all = self.scope == ClaimScope::Interval { is_overwrite: true };
        let writers = state
            .writers
            .iter_mut()
            .filter(|(id, _)| affects_all || **id == self.writer);

        for (id, writer) in writers {
            if let Some(interval) = self.interval {
                // Its rows may still be there, so a full refresh must load it again.
                if writer.intervals.remove(&interval).is_some() && *id == self.writer {
                    let pending = state.reload_pending.entry(id.clone()).or_default();
                    pending.insert(interval);
                }
            } else if let Some((_, last)) = &mut writer.last {
                // Without its inputs, the load is neither fresh nor repeated.
                last.inputs = None;
                last.input_versions = None;
            }
        }
    }
}
