//! Lexical path operations, which never access the file system.

use std::path::{Component, Path, PathBuf};

/// Removes `.` and `..`. A `..` that would leave the root has no effect.
#[must_use]
pub fn normalized(path: &Path) -> PathBuf {
    let mut normalized = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => _ = normalized.pop(),
            Component::CurDir => {}
            part => normalized.push(part),
        }
    }
    normalized
}
