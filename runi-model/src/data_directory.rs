//! The host directories that scenarios may use on a cluster. Agents and the leader must agree on which
//! herd gets which.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// A directory on an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataDirectory {
    pub scope: DirectoryScope,
    /// An absolute path.
    pub path: PathBuf,
    /// The ids that it stores, which identify it across agents. Empty if they are not known.
    pub ids: BTreeSet<String>,
}

/// Who can use a [`DataDirectory`], in order of precedence.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DirectoryScope {
    /// `--data HERD=DIR`.
    Herd(String),
    /// `--data-root DIR`: each herd has its own subdirectory.
    PerHerd,
    /// `--data DIR`.
    Shared,
}

impl DataDirectory {
    #[must_use]
    pub fn new(scope: DirectoryScope, path: PathBuf) -> Self {
        let ids = BTreeSet::new();
        Self { scope, path, ids }
    }

    /// The part of it that a herd can use.
    #[must_use]
    pub fn path_for(&self, herd: &str) -> Option<PathBuf> {
        match &self.scope {
            DirectoryScope::Herd(owner) => (owner == herd).then(|| self.path.clone()),
            DirectoryScope::PerHerd => Some(self.path.join(subdirectory(herd))),
            DirectoryScope::Shared => Some(self.path.clone()),
        }
    }
}

/// The directories that a herd can use, with their paths for it. Relative paths resolve against the
/// first.
#[must_use]
pub fn available_to<'d>(herd: &str, all: &'d [DataDirectory]) -> Vec<(PathBuf, &'d DataDirectory)> {
    let mut available: Vec<_> = all
        .iter()
        .filter_map(|directory| Some((directory.path_for(herd)?, directory)))
        .collect();
    available.sort_by_key(|(_, directory)| &directory.scope);
    available
}

/// The directory against which a herd's relative paths resolve.
#[must_use]
pub fn working_directory(herd: &str, all: &[DataDirectory]) -> Option<PathBuf> {
    let (path, _) = available_to(herd, all).into_iter().next()?;
    Some(path)
}

/// Percent-encodes a herd's name, so that it cannot escape its parent or collide with another.
fn subdirectory(herd: &str) -> String {
    if herd.is_empty() {
        return "%".to_owned();
    }

    let encode = |byte: u8| {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_') {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    herd.bytes().map(encode).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_herd_prefers_its_own_directories_and_cannot_name_another() {
        let all = [
            (DirectoryScope::Shared, "/shared"),
            (DirectoryScope::PerHerd, "/root"),
            (DirectoryScope::Herd("web".to_owned()), "/web"),
        ]
        .map(|(scope, path)| DataDirectory::new(scope, path.into()));
        let paths = |herd| -> Vec<PathBuf> {
            let available = available_to(herd, &all).into_iter();
            available.map(|(path, _)| path).collect()
        };

        assert_eq!(
            paths("web"),
            ["/web", "/root/web", "/shared"].map(PathBuf::from)
        );
        assert_eq!(
            paths("../web"),
            ["/root/%2E%2E%2Fweb", "/shared"].map(PathBuf::from)
        );
        assert_eq!(paths(""), ["/root/%", "/shared"].map(PathBuf::from));
    }
}
