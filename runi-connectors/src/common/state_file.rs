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
//! | `StateStore` | [`load_intervals`] and [`count_interval_rows`], if [`is_template`] |
//! | `begin` | [`StateWriter::open`] |
//! | `prepare` | [`StateWriter::plan_interval`], then [`commit::PlannedLoad::finish`] |
//! | `commit` | [`StateCommit::commit`] |
//! | `relocate`, `local_effects` | the methods of [`StateCommit`] with these names |

mod claim;
mod commit;
mod files;
mod intervals;
mod listing;
mod storage;
mod witness;

pub(crate) use commit::{StateCommit, StateWriter};
pub(crate) use files::{
    FileCommit, FileLoad, FileTarget, NewFile, RowCommit, count_rows, load, read_state,
};
pub(crate) use intervals::{count_interval_rows, is_template, load_intervals};
pub(crate) use listing::{list_directory, local_stamp, object_stamp};

use claim::Claim;
use runi_io::connector::STATE_DIRECTORY;
use runi_io::dataset::{DatasetState, Fingerprint};
use runi_io::path::remote_address;
use serde::{Deserialize, Serialize};
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

/// A longer file name is hashed, so that it can take a suffix. In bytes.
const MAX_NAME: usize = 200;

/// Starts the line with the claims, which precedes the state.
const CLAIMS: &str = "claims ";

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
}

impl StateDocument {
    fn encode(&self) -> String {
        let state = self.state.as_ref().map(DatasetState::encode);
        let state = state.unwrap_or_default();
        if self.claims.is_empty() {
            return state;
        }

        // Serializing fails only for map keys that are not strings.
        let claims = serde_json::to_string(&self.claims).unwrap_or_default();
        format!("{CLAIMS}{claims}\n{state}")
    }

    /// Returns `None` for a damaged file.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let text = str::from_utf8(bytes).ok()?;
        let (claims, state) = match text.strip_prefix(CLAIMS) {
            Some(rest) => rest.split_once('\n')?,
            None => ("[]", text),
        };

        let state = (!state.is_empty()).then(|| DatasetState::decode(state.as_bytes()));
        Some(Self {
            state: state.transpose().ok()?,
            claims: serde_json::from_str(claims).ok()?,
        })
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
fn child(directory: &Path, name: impl AsRef<OsStr>) -> PathBuf {
    let name = name.as_ref();
    match remote_address(directory) {
        Some(address) => format!("{}/{}", address.trim_end_matches('/'), name.display()).into(),
        None => directory.join(name),
    }
}

/// Where a sink with this path writes. Unlike the sink, this creates no directories.
fn locate(root: &Path, path: &str) -> PathBuf {
    if remote_address(Path::new(path)).is_some() {
        return path.trim_end_matches('/').into();
    }

    let path = root.join(path);
    path.canonicalize().unwrap_or(path)
}
