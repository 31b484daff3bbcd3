//! What an agent reports about itself, so that the leader sends runs only to nodes that can start them.

use crate::agent::AgentOptions;
use runi_api::v1 as api;
use runi_model::data_directory::{DataDirectory, DirectoryScope};
use std::io;
use std::path::Path;

/// A subdirectory of a data directory's `.runi`, with one empty file per id. Merged data
/// directories therefore keep all their ids.
pub(crate) const IDS: &str = "directories";

/// The free space that an agent needs for the artifacts and sockets of runs, in bytes.
const MIN_FREE_SPACE: u64 = runi_api::MAX_MESSAGE as u64;

/// The state of the node. The agent registers again whenever it changes.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NodeHealth {
    /// Why runs cannot start. Empty if they can.
    pub problem: String,
    pub data: Vec<api::DataDirectory>,
}

impl NodeHealth {
    /// Blocks on the file system.
    pub(crate) fn check(options: &AgentOptions) -> Self {
        let missing = options.data.iter().find(|it| !it.path.is_dir());
        let problem = match (missing, probe(&options.directory)) {
            (Some(missing), _) => format!("`{}` is not a directory", missing.path.display()),
            (None, Err(error)) => {
                format!("cannot write to `{}`: {error}", options.directory.display())
            }
            (None, Ok(())) => String::new(),
        };

        Self {
            problem,
            data: options.data.iter().map(describe).collect(),
        }
    }
}

fn probe(directory: &Path) -> io::Result<()> {
    if fs2::available_space(directory)? < MIN_FREE_SPACE {
        let message = format!("less than {} MiB are free", MIN_FREE_SPACE >> 20);
        return Err(io::Error::new(io::ErrorKind::StorageFull, message));
    }

    let file = directory.join("artifacts").join("probe");
    std::fs::write(&file, "probe")?;
    std::fs::remove_file(file)
}

fn describe(directory: &DataDirectory) -> api::DataDirectory {
    api::DataDirectory {
        herd: match &directory.scope {
            DirectoryScope::Herd(herd) => herd.clone(),
            DirectoryScope::PerHerd | DirectoryScope::Shared => String::new(),
        },
        path: directory.path.display().to_string(),
        is_per_herd: directory.scope == DirectoryScope::PerHerd,
        ids: directory_ids(&directory.path).unwrap_or_default(),
    }
}

/// The sorted ids of a data directory, which gets one if it has none.
pub(crate) fn directory_ids(directory: &Path) -> io::Result<Vec<String>> {
    // Do not create a directory whose volume is not mounted.
    std::fs::metadata(directory)?;
    let markers = runi_state::create_directory(directory, IDS).map_err(io::Error::other)?;

    let mut ids: Vec<String> = std::fs::read_dir(&markers)?
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect();
    if ids.is_empty() {
        let id = uuid::Uuid::now_v7().to_string();
        std::fs::write(markers.join(&id), "")?;
        ids.push(id);
    }

    ids.sort();
    Ok(ids)
}
