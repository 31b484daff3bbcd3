//! Decides which file changes trigger a watch round.

use globset::GlobSet;
use runi_lang::workspace::{Workspace, lock};
use runi_model::glob::{is_glob, matcher, parents, trim_path};
use runi_model::name::MANIFEST;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The files that a workspace reads but does not write.
///
/// This is an allowlist. With a denylist, logging the command's output into the workspace would
/// trigger rounds endlessly.
#[derive(Debug, Default)]
pub struct WatchedInputs {
    read: LocationSet,
    written: LocationSet,
    /// The directories of plugins.
    plugins: LocationSet,
}

impl WatchedInputs {
    /// Adds the locations of a checked workspace and the `data` of its tests. Earlier locations are
    /// kept, because an error can hide a scenario.
    pub fn extend<'a>(&mut self, workspace: &Workspace, data: impl Iterator<Item = &'a str>) {
        data.for_each(|path| self.read.add(workspace, path));
        // A plugin may name a file that is not built yet.
        workspace
            .manifest()
            .plugins
            .values()
            .for_each(|plugin| self.plugins.add(workspace, &plugin.path));
        for (_, scenario) in workspace.scenarios() {
            scenario
                .sources
                .iter()
                .for_each(|source| self.read.add(workspace, &source.path));
            scenario
                .sinks
                .iter()
                .for_each(|sink| self.written.add(workspace, &sink.path));
        }
        workspace
            .environment()
            .outputs
            .iter()
            .for_each(|location| self.written.add(workspace, location));
    }

    /// Adds another location that runs write to.
    pub fn add_output(&mut self, workspace: &Workspace, path: &str) {
        self.written.add(workspace, path);
    }

    /// Whether a change to `path`, relative to the workspace, triggers a round.
    #[must_use]
    pub fn contains(&self, path: &str) -> bool {
        let name = path.rsplit('/').next().unwrap_or(path);
        if [MANIFEST, lock::FILE].contains(&path) || [".gitignore", ".ignore"].contains(&name) {
            return true;
        }
        let is_code = [".dsl", ".contract", ".herd"]
            .iter()
            .any(|extension| name.ends_with(extension));
        let is_code = is_code
            || self.plugins.has(path)
                && !path.contains("/target/")
                && !path.contains("/__pycache__/");
        // A source can name a file such as `orders.bak`.
        (self.read.paths.contains(path) || !is_temporary(path, name))
            && (is_code || self.read.has(path) && !self.written.has(path))
    }
}

/// Whether this is a temporary file of an editor, a download or a run. Vim creates `4913` to test a
/// directory.
fn is_temporary(path: &str, name: &str) -> bool {
    let ends = [
        "~",
        ".swp",
        ".tmp",
        ".bak",
        ".part",
        ".crdownload",
        "___jb_tmp___",
        "___jb_old___",
    ];
    name.starts_with(['.', '#'])
        || name.starts_with("~$")
        || name == "4913"
        || path.contains(".runi-tmp")
        || ends.iter().any(|end| name.ends_with(end))
}

/// Files, directories, globs and tables of database files.
#[derive(Debug, Default)]
pub(super) struct LocationSet {
    paths: BTreeSet<String>,
    globs: BTreeMap<String, Option<GlobSet>>,
}

impl LocationSet {
    pub(super) fn add(&mut self, workspace: &Workspace, path: &str) {
        let inside = workspace
            .root()
            .and_then(|root| Path::new(path).strip_prefix(root).ok()?.to_str())
            .unwrap_or(path);
        let path = trim_path(inside)
            .replace("${start}", "*")
            .replace("${end}", "*");
        if is_glob(&path) {
            self.globs
                .entry(path.clone())
                .or_insert_with(|| matcher(&path));
        }
        self.paths.insert(path);
    }

    pub(super) fn has(&self, file: &str) -> bool {
        let is_named = |path: &str| {
            self.paths.contains(path)
                || self
                    .globs
                    .values()
                    .flatten()
                    .any(|glob| glob.is_match(path))
        };
        // A table's path starts with the path of its database file.
        let tables = format!("{file}/");
        let has_table = self
            .paths
            .range(tables.clone()..)
            .next()
            .is_some_and(|path| path.starts_with(&tables));
        has_table || self.paths.contains(".") || is_named(file) || parents(file).any(is_named)
    }
}
