//! Loads the document and the files that it references, and resolves `$ref`.
//!
//! Only files in the workspace or repository of the document are read, or else in its own
//! directory. Nothing is fetched from the network.
//!
//! See the [JSON Pointer syntax (RFC 6901)](https://www.rfc-editor.org/rfc/rfc6901).

use crate::document::{DocumentNode, DocumentValue, MAX_BYTES};
use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::path::{Path, PathBuf};

/// Why a `$ref` cannot be resolved.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum SchemaRefError {
    #[error("the file does not exist")]
    UnknownFile,
    #[error("`#{fragment}` does not exist")]
    UnknownPointer { fragment: String },
    #[error("the anchor `{fragment}` does not exist")]
    UnknownAnchor { fragment: String },
    #[error("only files in the workspace of the schema are read")]
    Remote,
    #[error("the file `{part}` does not exist")]
    MissingFile { part: String },
    #[error("it is outside the workspace of the schema")]
    OutsideWorkspace,
    #[error("the limit of {MAX_FILES} files is exceeded")]
    TooManyFiles,
    #[error("it is not a file, or it is too large")]
    TooLarge,
    #[error("{0}")]
    Unreadable(String),
}

const MAX_FILES: usize = 500;

/// A schema, and the index of its file.
#[derive(Clone, Copy)]
pub(super) struct SchemaRef<'f> {
    pub(super) file: usize,
    pub(super) node: &'f DocumentNode,
}

impl PartialEq for SchemaRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self.node, other.node)
    }
}

struct SchemaFile {
    /// The name for messages.
    name: String,
    /// `None` if the document did not come from a file.
    path: Option<PathBuf>,
    /// Its `$id` without a fragment.
    id: Option<String>,
    root: DocumentNode,
}

/// All files of an import. The first one is the document itself.
pub(super) struct SchemaFiles {
    files: Vec<SchemaFile>,
    /// Maps a file and the file part of one of its references to the referenced file, or to the
    /// reason why there is none.
    targets: HashMap<(usize, String), Result<usize, SchemaRefError>>,
}

impl SchemaFiles {
    /// Reads all files that the document references, directly or indirectly.
    pub(super) fn load(name: &str, root: DocumentNode, directory: Option<&Path>) -> Self {
        let path = directory
            .map(|directory| directory.join(name.rsplit(['/', '\\']).next().unwrap_or(name)));
        let own = directory.map(|directory| {
            if directory.as_os_str().is_empty() {
                Path::new(".")
            } else {
                directory
            }
            .to_owned()
        });
        let allowed: Vec<PathBuf> = own
            .and_then(|dir| fs::canonicalize(dir).ok())
            .map(root_directory)
            .into_iter()
            .collect();

        let first = SchemaFile {
            name: name.to_owned(),
            path,
            id: id(&root),
            root,
        };
        let mut files = Self {
            files: vec![first],
            targets: HashMap::new(),
        };

        let mut next = 0;
        while let Some(file) = files.files.get(next) {
            let mut wanted = BTreeSet::new();
            references(&file.root, &mut wanted);
            for part in wanted {
                let target = files.open(next, &part, &allowed);
                files.targets.insert((next, part), target);
            }
            next += 1;
        }

        files
    }

    pub(super) fn root(&self) -> SchemaRef<'_> {
        // The first file always exists.
        const NOTHING: &DocumentNode = &DocumentNode {
            line: 0,
            kind: DocumentValue::Null,
        };
        SchemaRef {
            file: 0,
            node: self.files.first().map_or(NOTHING, |file| &file.root),
        }
    }

    /// The name of the file; `None` for the document itself.
    pub(super) fn other_file_name(&self, at: SchemaRef<'_>) -> Option<&str> {
        self.files
            .get(at.file)
            .filter(|_| at.file > 0)
            .map(|file| file.name.as_str())
    }

    /// Finds the target of a `$ref`.
    ///
    /// # Errors
    /// The reason why the target cannot be found, as a phrase.
    pub(super) fn resolve(
        &self,
        from: SchemaRef<'_>,
        reference: &str,
    ) -> Result<SchemaRef<'_>, SchemaRefError> {
        let (part, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let file = match part {
            "" => from.file,
            _ => self
                .targets
                .get(&(from.file, part.to_owned()))
                .ok_or(SchemaRefError::UnknownFile)?
                .clone()?,
        };
        let root = self
            .files
            .get(file)
            .map(|file| &file.root)
            .ok_or(SchemaRefError::UnknownFile)?;

        let node = if fragment.is_empty() {
            root
        } else if fragment.starts_with('/') {
            pointer(root, fragment).ok_or_else(|| SchemaRefError::UnknownPointer {
                fragment: fragment.to_owned(),
            })?
        } else {
            anchor(root, fragment, 0).ok_or_else(|| SchemaRefError::UnknownAnchor {
                fragment: fragment.to_owned(),
            })?
        };
        Ok(SchemaRef { file, node })
    }

    /// Returns the file for the file part of a reference, and reads it if necessary.
    fn open(
        &mut self,
        from: usize,
        part: &str,
        allowed: &[PathBuf],
    ) -> Result<usize, SchemaRefError> {
        let current = self.files.get(from).ok_or(SchemaRefError::UnknownFile)?;
        let absolute = absolute(current.id.as_deref(), part);
        if let Some(known) = absolute.as_deref().and_then(|id| {
            self.files
                .iter()
                .position(|file| file.id.as_deref() == Some(id))
        }) {
            return Ok(known);
        }

        let beside = |part: &str| Some(current.path.as_ref()?.parent()?.join(part));
        let path = if part.contains("://") || part.starts_with("urn:") {
            // A URL below the document's own `$id` means the file with the same relative path.
            let directory = current
                .id
                .as_deref()
                .and_then(|id| id.rsplit_once('/'))
                .map(|(directory, _)| directory);
            let relative = directory
                .and_then(|directory| part.strip_prefix(directory))
                .and_then(|rest| rest.strip_prefix('/'));
            relative.and_then(beside).filter(|path| path.is_file())
        } else {
            beside(part)
        };

        let Some(path) = path else {
            return Err(SchemaRefError::Remote);
        };
        let path = fs::canonicalize(&path).map_err(|_| SchemaRefError::MissingFile {
            part: part.to_owned(),
        })?;
        if !allowed.iter().any(|directory| path.starts_with(directory)) {
            return Err(SchemaRefError::OutsideWorkspace);
        }

        if let Some(known) = self.files.iter().position(|file| {
            file.path
                .as_deref()
                .and_then(|known| fs::canonicalize(known).ok())
                .as_ref()
                == Some(&path)
        }) {
            return Ok(known);
        }

        if self.files.len() >= MAX_FILES {
            return Err(SchemaRefError::TooManyFiles);
        }
        let size = fs::metadata(&path)
            .map(|meta| (meta.is_file(), meta.len()))
            .map_err(|error| SchemaRefError::Unreadable(error.to_string()))?;
        if !size.0 || size.1 > MAX_BYTES as u64 {
            return Err(SchemaRefError::TooLarge);
        }

        let text = fs::read_to_string(&path)
            .map_err(|error| SchemaRefError::Unreadable(error.to_string()))?;
        let root = DocumentNode::json("JSON Schema", &text)
            .map_err(|error| SchemaRefError::Unreadable(error.to_string()))?;

        let name = part.rsplit('/').next().unwrap_or(part).to_owned();
        self.files.push(SchemaFile {
            name,
            path: Some(path),
            id: id(&root),
            root,
        });
        Ok(self.files.len() - 1)
    }
}

/// The directory in which a schema can reference files: its workspace or repository, or else its
/// own directory.
fn root_directory(directory: PathBuf) -> PathBuf {
    let marked = |dir: &&Path| {
        [".git", "Runi.toml"]
            .iter()
            .any(|mark| dir.join(mark).exists())
    };
    directory
        .ancestors()
        .find(marked)
        .map_or_else(|| directory.clone(), Path::to_path_buf)
}

fn id(root: &DocumentNode) -> Option<String> {
    let id = root.get("$id").or_else(|| root.get("id"))?.text()?;
    Some(id.split('#').next().unwrap_or(id).to_owned()).filter(|id| !id.is_empty())
}

/// Resolves a reference relative to the `$id` of its document.
fn absolute(id: Option<&str>, part: &str) -> Option<String> {
    if part.contains("://") {
        return Some(part.to_owned());
    }
    let (mut directory, _) = id?.rsplit_once('/')?;
    let mut rest = part;
    while let Some(up) = rest.strip_prefix("../") {
        directory = directory.rsplit_once('/')?.0;
        rest = up;
    }
    Some(format!("{directory}/{rest}"))
}

/// Collects the file parts of all references below a node.
fn references(node: &DocumentNode, found: &mut BTreeSet<String>) {
    match &node.kind {
        DocumentValue::Map(entries) => {
            for (key, value) in entries.iter() {
                match value.text() {
                    Some(text) if key == "$ref" => {
                        let part = text.split('#').next().unwrap_or_default();
                        if !part.is_empty() {
                            found.insert(part.to_owned());
                        }
                    }
                    _ => references(value, found),
                }
            }
        }
        DocumentValue::List(items) => items.iter().for_each(|item| references(item, found)),
        _ => {}
    }
}

/// Resolves a JSON pointer (RFC 6901) with URL escapes.
fn pointer<'n>(root: &'n DocumentNode, pointer: &str) -> Option<&'n DocumentNode> {
    let mut node = root;
    for part in pointer.split('/').skip(1) {
        let key = percent_decoded(part).replace("~1", "/").replace("~0", "~");
        node = match &node.kind {
            DocumentValue::Map(entries) => entries.get(&key)?,
            DocumentValue::List(items) => items.get(key.parse::<usize>().ok()?)?,
            _ => return None,
        };
    }
    Some(node)
}

fn percent_decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text)
        .decode_utf8_lossy()
        .into_owned()
}

/// The schema with this `$anchor`, or in draft 7 with this `$id`.
fn anchor<'n>(node: &'n DocumentNode, name: &str, depth: usize) -> Option<&'n DocumentNode> {
    if depth > 128 {
        return None;
    }
    match &node.kind {
        DocumentValue::Map(entries) => {
            let is = |key: &str, wanted: &str| {
                entries.get(key).and_then(DocumentNode::text) == Some(wanted)
            };
            if is("$anchor", name) || is("$dynamicAnchor", name) || is("$id", &format!("#{name}")) {
                return Some(node);
            }
            entries
                .iter()
                .find_map(|(_, value)| anchor(value, name, depth + 1))
        }
        DocumentValue::List(items) => items.iter().find_map(|item| anchor(item, name, depth + 1)),
        _ => None,
    }
}
