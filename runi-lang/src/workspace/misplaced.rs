//! Finds misplaced files. Without a warning, a feature that is never run would look like one
//! without errors.

use super::directory::{WorkspaceDirectory, join};
use super::files::{FileRole, WorkspaceScope};
use super::manifest::{self, WorkspaceManifest};
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::workspace::misplaced_file;
use std::path::Path;

/// The maximum depth below the root.
const MAX_DEPTH: usize = 6;
/// The maximum number of names, so that a large data directory does not slow down every check.
const MAX_ENTRIES: usize = 10_000;
/// A directory with one of these has outputs, whose number grows with each load.
const OUTPUT_MARKERS: [&str; 2] = ["_runi", "_delta_log"];

/// Whether a path has a Runi extension, or a similar one, but does not belong to the workspace.
pub(super) fn is_stray(scope: &WorkspaceScope, path: &str) -> bool {
    let ours = FileRole::of(path).is_some() || path.ends_with(".feature");
    ours && scope.role(path).is_none()
        && !scope.excludes(path)
        && !super::files::has_unsafe_characters(path)
}

/// Finds misplaced files below `root`, outside the workspace's own directories, which the listing
/// covers. Skips other workspaces, outputs, and hidden and ignored files, and does not follow links.
pub(super) fn below(root: &Path, scope: &WorkspaceScope) -> Vec<String> {
    let folders = scope.roots();
    let mut open: Vec<(String, WorkspaceDirectory, usize)> = WorkspaceDirectory::open(root)
        .into_iter()
        .map(|root| (String::new(), root, 1))
        .collect();
    let (mut found, mut entries) = (Vec::new(), 0);

    while let Some((path, directory, depth)) = open.pop() {
        let has_marker = |name: &&str| root.join(&path).join(name).is_dir();
        if depth > 1 && OUTPUT_MARKERS.iter().any(has_marker) {
            continue;
        }

        let Ok(mut listing) = directory.read() else {
            continue;
        };
        if depth > 1 && listing.files.iter().any(|file| file.name == manifest::FILE) {
            continue;
        }

        entries += listing.files.len() + listing.directories.len();
        if entries > MAX_ENTRIES {
            break;
        }

        for file in listing.files.iter().filter(|file| file.kind.is_file()) {
            let path = join(&path, &file.name);
            if is_stray(scope, &path) && !listing.is_ignored(file) {
                found.push(path);
            }
        }

        if depth < MAX_DEPTH {
            // In a fixed order, so that a large workspace has the same warnings on every machine.
            listing.directories.sort_unstable_by(|a, b| b.0.cmp(&a.0));
            let below = listing
                .directories
                .into_iter()
                .map(|(name, directory)| (join(&path, &name), directory, depth + 1));
            open.extend(below.filter(|(path, ..)| !folders.contains(&path.as_str())));
        }
    }

    found
}

pub(super) fn diagnostic(path: &str, manifest: &WorkspaceManifest) -> Diagnostic {
    let (folders, meant) = match FileRole::of(path) {
        Some(FileRole::Contract) => (&manifest.contracts, None),
        Some(FileRole::Feature) => (&manifest.features, None),
        Some(FileRole::Herd) => (&manifest.herds, None),
        None => (&manifest.features, Some("dsl")),
    };
    misplaced_file(path, folders, meant)
}
