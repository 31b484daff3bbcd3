//! Errors from starting slices. Their messages become the failure reasons that users see.

use runi_api::MAX_MESSAGE;
use runi_sbom::{ArtifactError, ContentsError};
use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

/// Why a path that a scenario uses cannot be mounted.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    #[error(
        "the agent has no data directory for the herd `{0}`; start the agent with `--data {0}=DIR`"
    )]
    NoDataDirectory(String),
    #[error(
        "the herd `{herd}` cannot use `{path}` on this agent; if it is another herd's dataset, \
         its owner must grant read access; if no other herd uses it, start the agent with \
         `--data {herd}={path}`"
    )]
    NotAllowed { herd: String, path: PathBuf },
    #[error("`{0}` is outside the data directory")]
    PathEscapes(PathBuf),
    #[error("`{0}` resolves to a path outside the data directory")]
    SymlinkEscapes(PathBuf),
    #[error("`{0}` is reserved for Runi's state")]
    Reserved(PathBuf),
    #[error("cannot write `{location}`: it overlaps a dataset or an input of the herd {owner}")]
    ForeignOutput { location: String, owner: String },
    #[error(
        "cannot read `{location}`: it overlaps a dataset of the herd {owner}; ask its owners for a \
         grant in `[readers]`"
    )]
    NoReadGrant { location: String, owner: String },
    #[error("cannot create `{path}`: {source}")]
    Create { path: PathBuf, source: io::Error },
}

/// Why the agent cannot start or supervise a slice.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    #[error("cannot fetch the artifact: {}", .0.message())]
    Fetch(tonic::Status),
    #[error(transparent)]
    Artifact(#[from] ArtifactError),
    #[error("the artifact was built by another Runi version; run `runi apply` again")]
    IncompatibleArtifact,
    #[error("the scenario is not in the artifact")]
    MissingScenario,
    /// The workspace does not compile with the overridden variables.
    #[error("with the overrides in `runi cluster config list`: {0}")]
    Overrides(Box<ContentsError>),
    #[error(transparent)]
    Mount(#[from] MountError),
    #[error(
        "the dataset `{location}` is missing from the data directory, although earlier runs have \
         written it; move or restore it or, to continue without its rows, run `{adopt}`"
    )]
    MissingDataset { location: String, adopt: String },
    #[error("the slice has no standard input")]
    MissingStdin,
    #[error("cannot {action}: {source}")]
    Io { action: String, source: io::Error },
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl LaunchError {
    /// Whether the same run might start on another agent.
    pub(crate) fn is_agent_fault(&self) -> bool {
        use MountError::{Create, NoDataDirectory, NotAllowed};
        matches!(
            self,
            Self::Io { .. }
                | Self::MissingStdin
                | Self::Mount(Create { .. } | NoDataDirectory(_) | NotAllowed { .. })
        )
    }

    /// Adds context to an I/O error, as in "cannot {action}".
    pub(crate) fn io(action: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        |source| Self::Io {
            action: action.into(),
            source,
        }
    }
}

/// Why a commit was not built into an artifact.
#[derive(Debug, thiserror::Error)]
pub enum CommitBuildError {
    #[error(transparent)]
    Launch(#[from] LaunchError),
    #[error("the server cannot isolate the build: {0}")]
    NotIsolated(String),
    #[error("the build and its tests timed out after {} minutes", .0.as_secs() / 60)]
    Timeout(Duration),
    /// The build exceeded its memory limit, given in bytes.
    #[error("the build exceeded its memory limit of {} MiB", limit >> 20)]
    OutOfMemory { limit: u64 },
    #[error("the artifact is larger than {} MiB", MAX_MESSAGE >> 20)]
    ArtifactTooLarge,
    /// The build failed without any output.
    #[error("the build failed with {0}")]
    Exited(ExitStatus),
    /// The output of a build with compile errors or failing tests.
    #[error("{0}")]
    Failed(String),
}
