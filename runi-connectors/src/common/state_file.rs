//! Stores a [`DatasetState`] in a file, on the local disk or in an object store.
//!
//! | Dataset | State |
//! |---|---|
//! | the file `out/a.csv` | `out/_runi/a.csv.state` |
//! | the partitioned directory `out/sales` | `out/sales/_runi/state` |
//! | the files or tables `out/${start}/a` | `out/_runi/HASH.state`, with the hash of `${start}/a` |
//!
//! Rows and state cannot change in one step, so the commit journal covers both:
//!
//! ```text
//! claim    the state file notes what the load is about to replace
//! write    the connector commits the rows
//! record   the next state replaces the claim
//! ```
//!
//! Each step is idempotent. If the journal is lost halfway, the claim stays and retracts the load
//! that it names, so old provenance never describes new rows. A single file needs no claim, because
//! its witness already shows that it has changed.
//!
//! A connector of files uses [`FileTarget`] and [`FileCommit`]. One that writes a table for each
//! interval uses these:
//!
//! | In | Call |
//! |---|---|
//! | `StateStore` | [`load_intervals`] and [`count_interval_rows`], if the path has `${start}` or `${end}` |
//! | `begin` | [`StateWriter::open`] |
//! | `prepare` | [`StateWriter::plan_interval`], then [`commit::PlannedLoad::finish`] |
//! | `commit` | [`StateCommit::commit`] |
//! | `relocate`, `local_effects` | the methods of [`StateCommit`] with these names |

mod claim;
mod commit;
mod files;
mod intervals;
mod listing;
mod partitions;
mod rewrite;
mod storage;
mod witness;

pub(crate) use commit::{StateCommit, StateWriter};
pub(crate) use files::{
    FileCommit, FileLoad, FileTarget, NewFile, RowCommit, count_rows, has_written_files, load,
    load_for, read_state,
};
pub(crate) use intervals::{
    count_interval_rows, lacks_nested_output, load_intervals, record_erasure, shared_directory,
};
pub(crate) use listing::{
    find_partition, list_confined_directory, list_directory, local_stamp, object_stamp,
};
pub(crate) use storage::download_state;

use claim::Claim;
use runi_io::connector::{STATE_DIRECTORY, StoredState};
use runi_io::dataset::{DatasetState, Fingerprint};
use runi_io::path::remote_address;
use runi_model::interval::Interval;
use serde::{Deserialize, Serialize};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};

/// A longer file name is hashed, so that it can take a suffix. In bytes.
const MAX_NAME: usize = 200;

/// Starts the line with the claims, which precedes the state.
const CLAIMS: &str = "claims ";

/// Takes the place of a damaged or deleted state until a load records a new one.
const LOST: &str = "lost";

/// The resolved path or the URL of a state file.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct StateFile(#[serde(with = "runi_io::path::exact")] PathBuf);

impl StateFile {
    fn of_file(file: &Path) -> Self {
        let name = file.file_name().unwrap_or_default();
        let mut name: OsString = if name.len() > MAX_NAME {
            Fingerprint::of([name.as_encoded_bytes()])
                .to_string()
                .into()
        } else {
            name.to_owned()
        };
        name.push(".state");

        let directory = child(file.parent().unwrap_or(file), STATE_DIRECTORY);
        Self(child(&directory, name))
    }

    fn of_directory(directory: &Path) -> Self {
        Self(child(&child(directory, STATE_DIRECTORY), "state"))
    }
}

/// The content of a state file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct StateDocument {
    state: Option<DatasetState>,
    /// The loads that have begun to change rows, and that the state does not include.
    claims: Vec<Claim>,
    /// Whether the last state was damaged or deleted, and no load has replaced it yet.
    is_lost: bool,
}

impl StateDocument {
    fn encode(&self) -> String {
        let state = match &self.state {
            Some(state) => state.encode(),
            None if self.is_lost => LOST.to_owned(),
            None => String::new(),
        };
        // An empty file would look truncated.
        if self.claims.is_empty() && !state.is_empty() {
            return state;
        }

        // Serializing fails only for map keys that are not strings.
        let claims = serde_json::to_string(&self.claims).unwrap_or_default();
        format!("{CLAIMS}{claims}\n{state}")
    }

    /// Fails only if a later version of Runi wrote the state.
    fn decode(bytes: &[u8]) -> io::Result<Self> {
        let damaged = Self {
            is_lost: true,
            ..Self::default()
        };
        if bytes.is_empty() {
            return Ok(damaged);
        }
        let Some((claims, text)) = Self::split(bytes) else {
            return Ok(damaged);
        };

        let state = DatasetState::decode_unless_damaged(text.as_bytes())?;
        Ok(match serde_json::from_str(claims) {
            Ok(claims) if state.is_some() || text.is_empty() || text == LOST => Self {
                state,
                claims,
                is_lost: text == LOST,
            },
            _ => damaged,
        })
    }

    /// The encoded claims and the encoded state.
    fn split(bytes: &[u8]) -> Option<(&str, &str)> {
        let text = str::from_utf8(bytes).ok()?;
        match text.strip_prefix(CLAIMS) {
            Some(rest) => rest.split_once('\n'),
            None => Some(("[]", text)),
        }
    }

    /// Whether there is a state, and no load of these intervals has begun.
    fn lacks_intervals(&self, intervals: &[Interval]) -> bool {
        let Some(state) = self.state.as_ref().filter(|_| self.claims.is_empty()) else {
            return false;
        };

        state.writers.values().all(|writer| {
            let loads = &writer.intervals;
            !intervals
                .iter()
                .any(|interval| loads.contains_key(interval))
        })
    }

    fn stored_state(&self) -> StoredState {
        match self.trusted_state() {
            Some(state) => StoredState::Found(Box::new(state)),
            None if self.is_lost => StoredState::Lost,
            None => StoredState::Absent,
        }
    }

    /// The state without the loads whose rows a claim may have replaced.
    fn trusted_state(&self) -> Option<DatasetState> {
        let mut state = self.state.clone()?;
        for claim in &self.claims {
            claim.retract(&mut state);
        }
        Some(state)
    }
}

/// Joins a name to a local path or to a URL, whose separator is `/` on every system.
pub(crate) fn child(directory: &Path, name: impl AsRef<OsStr>) -> PathBuf {
    let name = name.as_ref();
    match remote_address(directory) {
        Some(address) => format!("{}/{}", address.trim_end_matches('/'), name.display()).into(),
        None => directory.join(name),
    }
}

/// Where a sink with this path writes. Unlike the sink, this creates no directories.
pub(crate) fn locate(root: &Path, path: &str) -> PathBuf {
    if remote_address(Path::new(path)).is_some() {
        return path.trim_end_matches('/').into();
    }

    let path = root.join(path);
    path.canonicalize().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_file_is_not_an_empty_document() {
        let empty = StateDocument::default();
        let decoded = StateDocument::decode(empty.encode().as_bytes());

        assert_eq!(decoded.unwrap(), empty);
        assert!(StateDocument::decode(b"").unwrap().is_lost);
    }

    #[test]
    fn a_damaged_state_stays_lost_during_and_after_a_claim() {
        let claim = Claim {
            commit: uuid::Uuid::nil(),
            writer: "load".to_owned(),
            interval: None,
            load: None,
            scope: claim::ClaimScope::All,
        };
        let mut document = StateDocument::decode(b"damaged").unwrap();

        for claims in [vec![claim], Vec::new()] {
            document.claims.clone_from(&claims);
            document = StateDocument::decode(document.encode().as_bytes()).unwrap();

            assert_eq!(document.claims, claims);
            assert!(matches!(document.stored_state(), StoredState::Lost));
        }
    }
}
