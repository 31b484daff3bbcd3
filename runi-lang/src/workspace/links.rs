//! Resolves the symbolic links of a workspace, so that two paths to the same file are recognized.
//! Links outside it are not read.

use super::Environment;
use super::files::FileTree;
use crate::check::LinkResolver;
use rustc_hash::FxHashMap;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::ffi::OsString;
use std::path::{Component, Path, PathBuf};

/// The maximum number of links in a path; the usual limit of operating systems.
const MAX_LINKS: usize = 40;

/// What is at a path.
#[derive(Clone)]
enum PathEntry {
    Link(PathBuf),
    Missing,
    Other,
}

/// The links of a working copy. A tree in memory or in a commit has none.
pub(super) struct DiskLinks {
    root: Option<PathBuf>,
    /// Cached entries, by path.
    entries: RefCell<FxHashMap<OsString, PathEntry>>,
    /// Cached links below each directory.
    below: RefCell<FxHashMap<String, Vec<(String, String)>>>,
    locations: Vec<String>,
}

impl DiskLinks {
    /// `environments` supply the locations to which outputs may be redirected.
    pub(super) fn new<'e>(
        tree: &dyn FileTree,
        environments: impl IntoIterator<Item = &'e Environment>,
    ) -> Self {
        let locations = environments
            .into_iter()
            .filter_map(|environment| environment.outputs.clone())
            .collect();
        let root = tree
            .disk_root()
            .map(|root| root.canonicalize().unwrap_or_else(|_| root.to_path_buf()));
        Self {
            root,
            entries: RefCell::default(),
            below: RefCell::default(),
            locations,
        }
    }

    fn entry(&self, path: &Path) -> PathEntry {
        let mut entries = self.entries.borrow_mut();
        if let Some(known) = entries.get(path.as_os_str()) {
            return known.clone();
        }

        let entry = match std::fs::read_link(path) {
            Ok(target) => PathEntry::Link(target),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => PathEntry::Missing,
            Err(_) => PathEntry::Other,
        };
        entries.insert(path.as_os_str().to_owned(), entry.clone());
        entry
    }

    /// Resolves the links of a path part by part, because the target need not exist yet.
    fn follow(&self, path: &Path) -> PathBuf {
        // The root itself has no links.
        let below_root = self
            .root
            .as_ref()
            .and_then(|root| Some((root.clone(), path.strip_prefix(root).ok()?)));
        let (mut real, path) = below_root.unwrap_or((PathBuf::new(), path));

        let mut open: VecDeque<OsString> = parts(path);
        let mut links = 0;
        // The number of parts at the end of `real` that do not exist. No link can be below them.
        let mut missing = 0_usize;
        while let Some(part) = open.pop_front() {
            if part == ".." {
                real.pop();
                missing = missing.saturating_sub(1);
                continue;
            }

            real.push(&part);
            if missing > 0 {
                missing += 1;
                continue;
            }

            let is_inside = self
                .root
                .as_ref()
                .is_some_and(|root| real.starts_with(root));
            if links >= MAX_LINKS || !is_inside {
                continue;
            }

            match self.entry(&real) {
                PathEntry::Link(target) => {
                    links += 1;
                    // An absolute target replaces the whole path, because its first part is the
                    // root.
                    real.pop();
                    for part in parts(&target).into_iter().rev() {
                        open.push_front(part);
                    }
                }
                PathEntry::Missing => missing = 1,
                PathEntry::Other => {}
            }
        }

        real
    }

    /// The path relative to the workspace, with `/`.
    fn display_path(root: &Path, real: &Path) -> String {
        let text = real
            .strip_prefix(root)
            .unwrap_or(real)
            .to_string_lossy()
            .into_owned();
        let text = if std::path::MAIN_SEPARATOR == '/' {
            text
        } else {
            text.replace(std::path::MAIN_SEPARATOR, "/")
        };
        if text.is_empty() {
            ".".to_owned()
        } else {
            text
        }
    }

    fn walk(&self, root: &Path, dir: &Path, found: &mut Vec<(String, String)>) {
        let Ok(entries) = std::fs::read_dir(dir) else {
            return;
        };
        for entry in entries.flatten() {
            if entry.file_name().to_string_lossy().starts_with(['.', '_']) {
                continue;
            }
            let Ok(kind) = entry.file_type() else {
                continue;
            };
            let path = entry.path();
            if kind.is_dir() {
                self.walk(root, &path, found);
            } else if kind.is_symlink() {
                found.push((
                    Self::display_path(root, &path),
                    Self::display_path(root, &self.follow(&path)),
                ));
            }
        }
    }
}

fn parts(path: &Path) -> VecDeque<OsString> {
    path.components()
        .filter(|part| *part != Component::CurDir)
        .map(|part| part.as_os_str().to_owned())
        .collect()
}

impl LinkResolver for DiskLinks {
    fn locations(&self) -> &[String] {
        &self.locations
    }

    fn resolve(&self, path: &str) -> String {
        // Like a link, another spelling of an address leads to the same rows.
        let canonical = runi_model::ir::canonical_address(path);
        let path = canonical.as_deref().unwrap_or(path);

        match &self.root {
            Some(root) => Self::display_path(root, &self.follow(&root.join(path))),
            None => path.to_owned(),
        }
    }

    fn links_below(&self, dir: &str) -> Vec<(String, String)> {
        let Some(root) = &self.root else {
            return Vec::new();
        };
        if let Some(known) = self.below.borrow().get(dir) {
            return known.clone();
        }
        let mut found = Vec::new();
        let path = self.follow(&root.join(dir));
        if path.starts_with(root) && path.is_dir() {
            self.walk(root, &path, &mut found);
        }
        self.below
            .borrow_mut()
            .insert(dir.to_owned(), found.clone());
        found
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::super::WorkingCopy;
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn links_to_missing_files_are_resolved() {
        let dir = tempfile::tempdir().unwrap();
        let root = &dir.path().canonicalize().unwrap();
        std::fs::create_dir_all(root.join("out/deep")).unwrap();
        symlink("out", root.join("alias")).unwrap();
        symlink("../../alias/new.csv", root.join("out/deep/link.csv")).unwrap();
        symlink(root.join("out"), root.join("absolute")).unwrap();
        symlink("missing/below/../../alias", root.join("detour")).unwrap();
        symlink("circle", root.join("circle")).unwrap();
        symlink("nowhere", root.join("dangling")).unwrap();

        let links = DiskLinks::new(&WorkingCopy::new(root), []);
        for (path, real) in [
            ("out/a.csv", "out/a.csv"),
            ("alias/a.csv", "out/a.csv"),
            ("alias/deep/link.csv", "out/new.csv"),
            ("absolute/a.csv", "out/a.csv"),
            ("dangling/a.csv", "nowhere/a.csv"),
            ("detour/a.csv", "out/a.csv"),
            ("circle", "circle"),
            (".", "."),
            ("missing/a.csv", "missing/a.csv"),
        ] {
            assert_eq!(links.resolve(path), real, "{path}");
        }

        assert_eq!(
            links.resolve(root.join("out/a.csv").to_str().unwrap()),
            "out/a.csv"
        );
        assert_eq!(links.resolve("/etc/a.csv"), "/etc/a.csv");
        assert_eq!(
            links.links_below("out"),
            [("out/deep/link.csv".to_owned(), "out/new.csv".to_owned())]
        );
        assert_eq!(links.links_below("missing"), []);
        assert_eq!(links.links_below("/"), []);
    }
}
