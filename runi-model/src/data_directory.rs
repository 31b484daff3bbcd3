//! The host directories that scenarios may use on a cluster. Agents and the leader must agree on which
//! herd gets which.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// A directory on an agent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DataDirectory {
    pub scope: DirectoryScope,
    /// An absolute path.
    pub path: PathBuf,
    /// The ids that it stores, which identify it across agents. Empty if they are not known. With
    /// [`DirectoryScope::PerHerd`], those in its subdirectories are included as `SUBDIRECTORY/ID`.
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

    /// Whether it is or contains the directory with this id, or a part of it.
    #[must_use]
    pub fn includes(&self, id: &str) -> bool {
        let mut stored = self.ids.iter().filter_map(|it| it.rsplit('/').next());
        stored.any(|stored| is_within(id, stored) || is_within(stored, id))
    }

    /// The part of it that a herd can use.
    fn for_herd(&self, herd: &str) -> Option<HerdDirectory> {
        let whole = || HerdDirectory {
            path: self.path.clone(),
            ids: self.ids.clone(),
            is_private: self.scope != DirectoryScope::Shared,
        };

        match &self.scope {
            DirectoryScope::Herd(owner) => (owner == herd).then(whole),
            DirectoryScope::Shared => Some(whole()),
            DirectoryScope::PerHerd => {
                // A subdirectory is not its parent, so it must not pass for it.
                let name = subdirectory(herd);
                let id = |id: &String| match id.split_once('/') {
                    Some((directory, id)) => (directory == name).then(|| id.to_owned()),
                    None => Some(format!("{id}.{name}")),
                };
                Some(HerdDirectory {
                    ids: self.ids.iter().filter_map(id).collect(),
                    path: self.path.join(name),
                    is_private: true,
                })
            }
        }
    }
}

/// A directory as one herd sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HerdDirectory {
    pub path: PathBuf,
    /// Two directories with a common id hold the same files.
    pub ids: BTreeSet<String>,
    /// Whether no other herd can use it.
    pub is_private: bool,
}

/// Whether `id` identifies the directory `outer`, or a herd's subdirectory of it.
#[must_use]
pub fn is_within(id: &str, outer: &str) -> bool {
    id.strip_prefix(outer)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// The directories that a herd can use, in order of precedence.
#[must_use]
pub fn available_to(herd: &str, all: &[DataDirectory]) -> Vec<HerdDirectory> {
    let mut sorted: Vec<&DataDirectory> = all.iter().collect();
    sorted.sort_by_key(|directory| &directory.scope);
    sorted.iter().filter_map(|it| it.for_herd(herd)).collect()
}

/// The directory against which a herd's relative paths resolve.
#[must_use]
pub fn working_directory(herd: &str, all: &[DataDirectory]) -> Option<HerdDirectory> {
    available_to(herd, all).into_iter().next()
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
            available.map(|directory| directory.path).collect()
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

    #[test]
    fn a_subdirectory_has_its_own_ids() {
        let root = DataDirectory {
            ids: ["root", "web/moved"].map(str::to_owned).into(),
            ..DataDirectory::new(DirectoryScope::PerHerd, "/data".into())
        };
        let ids = |herd| Vec::from_iter(root.for_herd(herd).unwrap().ids);

        assert_eq!(ids("web"), ["moved", "root.web"]);
        assert_eq!(ids("hr"), ["root.hr"]);
    }
}
