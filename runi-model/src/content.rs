//! Describes the stored content of an output, so that it can be signed and compared.
//!
//! A signature covers the JSON of a manifest. Earlier signatures only verify as long as the same
//! content gives the same JSON, including the order of its fields.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Everything that determines which rows a reader finds in an output. It does not depend on where
/// the output is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum ContentManifest {
    /// A local file or an object.
    File(ContentHashes),
    /// The data files below a directory or a prefix.
    Directory {
        /// Sorted.
        files: Vec<ManifestFile>,
    },
    /// One version of a table.
    Table(TableManifest),
}

/// The hashes of some bytes, in hexadecimal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentHashes {
    pub sha256: String,
    pub blake3: String,
}

/// One version of a table that consists of files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableManifest {
    /// The ID that the table got when it was created.
    pub id: String,
    pub version: u64,
    /// The settings that affect reading, such as the schema.
    pub metadata: BTreeMap<String, String>,
    /// Sorted. A log can list a path more than once.
    pub files: Vec<ManifestFile>,
    /// The SHA-256 hashes, by path, of the other files that an incremental reader may open, such as
    /// earlier log entries. They can expire without changing the version. `None` in signatures that
    /// predate this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<BTreeMap<String, String>>,
}

impl TableManifest {
    /// The files of the history that were added or modified since `expected`, as one clause for
    /// each. A missing file is no difference, because it fails a reader instead of misleading it.
    #[must_use]
    pub fn history_differences(&self, expected: &Self) -> Vec<String> {
        let (Some(found), Some(expected)) = (&self.history, &expected.history) else {
            return Vec::new();
        };

        found
            .iter()
            .filter_map(|(path, sha256)| match expected.get(path) {
                None => Some(format!("`{path}` was added")),
                Some(original) if original != sha256 => Some(format!("`{path}` was modified")),
                Some(_) => None,
            })
            .collect()
    }
}

/// A file of a directory or a table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ManifestFile {
    /// Relative to the output, with `/`.
    pub path: String,
    /// `None` if a table refers to the file, but it does not exist.
    pub sha256: Option<String>,
    /// What the log of a table says about the file, such as its partition values.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
}

impl ContentManifest {
    /// `file`, `directory` or `table`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::File(_) => "file",
            Self::Directory { .. } => "directory",
            Self::Table(_) => "table",
        }
    }

    /// `None` for a file or a directory.
    #[must_use]
    pub fn table(&self) -> Option<&TableManifest> {
        match self {
            Self::Table(table) => Some(table),
            Self::File(_) | Self::Directory { .. } => None,
        }
    }

    /// The files of a directory or a table. Empty for a single file.
    #[must_use]
    pub fn files(&self) -> &[ManifestFile] {
        match self {
            Self::File(_) => &[],
            Self::Directory { files } | Self::Table(TableManifest { files, .. }) => files,
        }
    }

    /// How this content differs from the `expected` one, as one clause for each difference. The
    /// version numbers of tables are not compared.
    #[must_use]
    pub fn differences(&self, expected: &Self) -> Vec<String> {
        match (self, expected) {
            _ if self == expected => Vec::new(),
            (Self::File(_), Self::File(_)) => vec!["its bytes were modified".to_owned()],
            (Self::Directory { .. }, Self::Directory { .. }) => {
                file_differences(self.files(), expected.files())
            }
            (Self::Table(found), Self::Table(expected)) if found.id != expected.id => {
                vec![format!("its ID is {} instead of {}", found.id, expected.id)]
            }
            (Self::Table(found), Self::Table(expected)) => {
                changed_keys(&found.metadata, &expected.metadata)
                    .map(|key| format!("the log has changed the table's `{key}`"))
                    .chain(file_differences(&found.files, &expected.files))
                    .chain(found.history_differences(expected))
                    .collect()
            }
            _ => vec![format!(
                "it is a {} instead of a {}",
                self.kind(),
                expected.kind()
            )],
        }
    }
}

fn file_differences(found: &[ManifestFile], expected: &[ManifestFile]) -> Vec<String> {
    let mut unmatched: BTreeMap<&str, &ManifestFile> = expected
        .iter()
        .map(|file| (file.path.as_str(), file))
        .collect();

    let mut differences = Vec::new();
    for file in found {
        let path = file.path.as_str();
        let Some(original) = unmatched.remove(path) else {
            differences.push(format!("`{path}` was added"));
            continue;
        };

        if file.sha256.is_none() {
            differences.push(format!("`{path}` is missing"));
        } else if file.sha256 != original.sha256 {
            differences.push(format!("`{path}` was modified"));
        }
        for key in changed_keys(&file.metadata, &original.metadata) {
            differences.push(format!("the log has changed the `{key}` of `{path}`"));
        }
    }

    differences.extend(unmatched.keys().map(|path| format!("`{path}` is missing")));
    differences
}

/// The keys that have different values, or that only one of the maps has.
fn changed_keys<'a>(
    found: &'a BTreeMap<String, String>,
    expected: &'a BTreeMap<String, String>,
) -> impl Iterator<Item = &'a String> {
    let keys: BTreeSet<&String> = found.keys().chain(expected.keys()).collect();
    keys.into_iter()
        .filter(move |key| found.get(*key) != expected.get(*key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signed_json_is_stable() {
        let table = ContentManifest::Table(TableManifest {
            id: "t".to_owned(),
            version: 3,
            metadata: BTreeMap::from([("schema".to_owned(), "s".to_owned())]),
            files: vec![ManifestFile {
                path: "a".to_owned(),
                sha256: Some("0f".to_owned()),
                metadata: BTreeMap::new(),
            }],
            history: None,
        });

        assert_eq!(
            serde_json::to_string(&table).unwrap(),
            r#"{"kind":"table","id":"t","version":3,"metadata":{"schema":"s"},"files":[{"path":"a","sha256":"0f"}]}"#
        );
    }
}
