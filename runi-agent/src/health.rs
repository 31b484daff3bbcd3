//! What an agent reports about itself, so that the leader sends runs only to nodes that can start them.

use crate::agent::AgentOptions;
use runi_api::v1 as api;
use runi_model::data_directory::{DataDirectory, DirectoryScope, HerdDirectory, available_to};
use std::collections::BTreeSet;
use std::io;
use std::path::Path;

/// A subdirectory of a data directory's `.runi`, with one empty file per id. Merged data
/// directories therefore keep all their ids.
const IDS: &str = "directories";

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
        let of_state = probe(&options.directory).err();
        let of_state =
            of_state.map(|it| format!("cannot write to `{}`: {it}", options.directory.display()));
        let problem = of_state.or_else(|| options.data.iter().find_map(data_problem));

        Self {
            problem: problem.unwrap_or_default(),
            data: options.data.iter().map(describe).collect(),
        }
    }
}

fn data_problem(DataDirectory { scope, path, .. }: &DataDirectory) -> Option<String> {
    if !path.is_dir() {
        return Some(format!("`{}` is not a directory", path.display()));
    }

    // One herd's disk must not stop the others.
    if matches!(scope, DirectoryScope::Herd(_)) || fs2::available_space(path).ok()? > 0 {
        return None;
    }

    // A read-only volume has no free space either.
    let file = path.join(format!(".runi-probe-{}", uuid::Uuid::now_v7()));
    let written = std::fs::write(&file, "probe");
    let _ = std::fs::remove_file(&file);
    let error = written
        .err()
        .filter(|it| it.kind() == io::ErrorKind::StorageFull)?;
    Some(format!("cannot write to `{}`: {error}", path.display()))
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
        ids: with_ids(directory).ids.into_iter().collect(),
    }
}

/// Reads the ids of a data directory, which gets one if it has none and is writable.
pub(crate) fn with_ids(directory: &DataDirectory) -> DataDirectory {
    let mut ids = stored_ids(&directory.path);
    if ids.is_empty() && directory.path.is_dir() {
        ids.extend(create_id(&directory.path));
    }

    if directory.scope == DirectoryScope::PerHerd {
        let of_root = ids.clone();
        for name in names_in(&directory.path) {
            let mut own = stored_ids(&directory.path.join(&name));
            // The root already implies these.
            own.retain(|id| !of_root.iter().any(|root| *id == format!("{root}.{name}")));
            ids.extend(own.iter().map(|id| format!("{name}/{id}")));
        }
    }
    DataDirectory {
        ids,
        ..directory.clone()
    }
}

/// Stores the ids that a herd's subdirectory has through its data root, so that it keeps them if it
/// is moved on its own.
pub(crate) fn store_inherited_ids(herd: &str, root: &DataDirectory) -> io::Result<()> {
    let root = DataDirectory {
        ids: stored_ids(&root.path),
        ..root.clone()
    };
    for HerdDirectory { path, ids, .. } in available_to(herd, &[root]) {
        let markers = runi_state::create_directory(&path, IDS).map_err(io::Error::other)?;
        for id in ids.difference(&stored_ids(&path)) {
            std::fs::write(markers.join(id), "")?;
        }
    }
    Ok(())
}

fn stored_ids(directory: &Path) -> BTreeSet<String> {
    names_in(&directory.join(runi_state::DIRECTORY).join(IDS))
}

fn create_id(directory: &Path) -> Option<String> {
    let markers = runi_state::create_directory(directory, IDS).ok()?;
    let id = uuid::Uuid::now_v7().to_string();
    std::fs::write(markers.join(&id), "").ok()?;
    Some(id)
}

fn names_in(directory: &Path) -> BTreeSet<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect()
}
