//! Paths of data, made comparable between the workspaces of a repository.

use globset::GlobSet;
use runi_model::glob::{is_glob, literal_prefix, matcher, trim_path};
use runi_model::ir::canonical_address;
use runi_model::location_pattern::LocationPattern;

/// The path of a source or sink. Relative paths are converted to paths from the repository's root.
#[derive(Debug, Clone)]
pub(crate) struct DataPath {
    /// The same for all spellings of an address, so it lacks the storage account.
    text: String,
    location: LocationPattern,
    /// Set if the path is a glob.
    glob: Option<GlobSet>,
}

impl DataPath {
    /// Normalizes `path`. `directory` is the workspace's directory in the repository, and is
    /// ignored for absolute paths and URLs. Returns `None` for a path with `..`, which is not
    /// allowed in a workspace.
    pub(crate) fn new(directory: &str, path: &str) -> Option<Self> {
        let path = trim_path(path);
        if path.is_empty() || path.split(['/', '\\']).any(|part| part == "..") {
            return None;
        }
        let is_glob = is_glob(path);
        let address = canonical_address(path);
        let text = if is_absolute(path) || directory.is_empty() {
            path.to_owned()
        } else if path == "." {
            directory.to_owned()
        } else if is_glob {
            format!("{}/{path}", globset::escape(directory))
        } else {
            format!("{directory}/{path}")
        };
        let location = LocationPattern::new(&text);
        let text = address.unwrap_or(text);
        let glob = is_glob.then(|| matcher(&text)).flatten();
        Some(Self {
            text,
            location,
            glob,
        })
    }

    /// Unlike [`Self::as_str`], it differs between storage accounts.
    pub(crate) fn key(&self) -> String {
        self.location.key()
    }

    /// `false` only if this path and `address` name different storage accounts.
    pub(crate) fn may_share_account(&self, address: &str) -> bool {
        self.location
            .may_share_account(&LocationPattern::new(address))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    pub(crate) fn is_glob(&self) -> bool {
        self.glob.is_some()
    }

    /// Whether both may refer to the same file. Two different globs are assumed not to overlap.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let matches = |glob: &Option<GlobSet>, literal: &Self| {
            literal.glob.is_none()
                && glob
                    .as_ref()
                    .is_some_and(|glob| glob.is_match(&literal.text))
        };
        self.location.may_share_account(&other.location)
            && (self.text == other.text || matches(&self.glob, other) || matches(&other.glob, self))
    }

    /// Whether a workspace in this directory can refer to the path.
    pub(crate) fn is_reachable_from(&self, directory: &str) -> bool {
        let below = |path: &str, dir: &str| {
            dir.is_empty()
                || path
                    .strip_prefix(dir)
                    .is_some_and(|rest| rest.starts_with('/'))
        };
        match &self.glob {
            _ if is_absolute(&self.text) => true,
            None => below(&self.text, directory),
            Some(_) => {
                let fixed = literal_prefix(&self.text);
                below(fixed, directory) || directory.starts_with(fixed)
            }
        }
    }
}

fn is_absolute(path: &str) -> bool {
    path.starts_with(['/', '\\']) || path.contains("://") || path.as_bytes().get(1) == Some(&b':')
}

/// Converts a workspace path to a repository path.
pub(crate) fn join(directory: &str, path: &str) -> String {
    if directory.is_empty() {
        path.to_owned()
    } else {
        format!("{directory}/{path}")
    }
}

/// The relative path from a directory to a file, such as `../markets/features/clean.dsl`.
pub(crate) fn relative(from: &str, file: &str) -> String {
    let mut from = from.split('/').filter(|part| !part.is_empty()).peekable();
    let mut file = file.split('/').peekable();
    while from.peek().is_some() && from.peek() == file.peek() {
        from.next();
        file.next();
    }
    from.map(|_| "..").chain(file).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data_path(directory: &str, path: &str) -> DataPath {
        DataPath::new(directory, path).unwrap()
    }

    #[test]
    fn paths_of_two_workspaces_match_if_they_name_the_same_file() {
        for (a, b, overlap) in [
            (
                data_path("", "teams/markets/out/x.parquet"),
                data_path("teams/markets", "out/x.parquet"),
                true,
            ),
            (
                data_path("teams/a", "out/x.csv"),
                data_path("teams/b", "out/x.csv"),
                false,
            ),
            (
                data_path("a", "/srv/x.csv"),
                data_path("b", "/srv/x.csv"),
                true,
            ),
            (
                data_path("a", "s3://bucket/x"),
                data_path("b", "s3://bucket/x/"),
                true,
            ),
            (
                data_path("a", "s3a://bucket/x/*.csv"),
                data_path("b", "s3://bucket/x/a.csv"),
                true,
            ),
            (
                data_path("a", "az://x/t"),
                data_path("b", "abfss://x@a.dfs.net/t"),
                true,
            ),
            (
                data_path("a", "abfss://x@a.dfs.net/t"),
                data_path("b", "abfss://x@b.dfs.net/t"),
                false,
            ),
            (
                data_path("", "teams/*/out/*.csv"),
                data_path("teams/a", "./out/x.csv"),
                true,
            ),
            (
                data_path("", "teams/*.csv"),
                data_path("teams/a", "x.csv"),
                false,
            ),
            (
                data_path("te[a]ms", "*.csv"),
                data_path("", "te[a]ms/x.csv"),
                false,
            ),
            (
                data_path("te[a]ms", "*.csv"),
                data_path("te[a]ms", "x.csv"),
                true,
            ),
            (
                data_path("teams", "*.csv"),
                data_path("teams", "?.csv"),
                false,
            ),
        ] {
            assert_eq!(
                (a.overlaps(&b), b.overlaps(&a)),
                (overlap, overlap),
                "{a:?} {b:?}"
            );
        }

        assert!(DataPath::new("a", "../b/out/x.csv").is_none());
    }

    #[test]
    fn a_workspace_can_refer_to_files_below_it() {
        assert!(data_path("", "teams/a/x.csv").is_reachable_from("teams/a"));
        assert!(data_path("", "teams/a/x.csv").is_reachable_from(""));
        assert!(!data_path("teams/b", "x.csv").is_reachable_from("teams/a"));
        assert!(!data_path("", "teams/ab/x.csv").is_reachable_from("teams/a"));
        assert!(data_path("teams/b", "/srv/x.csv").is_reachable_from("teams/a"));
        assert!(data_path("", "teams/*/x.csv").is_reachable_from("teams/a"));
        assert!(!data_path("", "other/*/x.csv").is_reachable_from("teams/a"));
    }

    #[test]
    fn relative_paths_may_go_up_and_down() {
        assert_eq!(relative("", "a/b.dsl"), "a/b.dsl");
        assert_eq!(relative("teams/a", "teams/b/f.dsl"), "../b/f.dsl");
        assert_eq!(relative("teams/a", "f.dsl"), "../../f.dsl");
        assert_eq!(relative("teams", "teams/b/f.dsl"), "b/f.dsl");
    }
}
