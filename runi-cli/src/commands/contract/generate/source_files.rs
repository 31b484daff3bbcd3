//! Copies a source and the files that it references out of a commit.

use runi_interop::import::ImportFormat;
use runi_lang::workspace::FileTree;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

/// No importer reads a larger file as a reference.
const MAX_REFERENCED_BYTES: u64 = 64 << 20;

/// A source and the files that its importer may read, by their paths in the repository.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SourceFiles {
    source: PathBuf,
    contents: BTreeMap<PathBuf, Vec<u8>>,
}

impl SourceFiles {
    /// `None` if `tree` does not have the source. A referenced file that it does not have, such as a
    /// downloaded dependency, is read from the working tree at `top`.
    pub(super) fn read(
        tree: &dyn FileTree,
        top: &Path,
        source: &Path,
        format: ImportFormat,
    ) -> Option<Self> {
        let committed = |path: &Path| tree.read(&git_path(path)).ok();
        let uncommitted = |path: &Path| {
            let path = top.join(path);
            let metadata = path.metadata().ok()?;
            (metadata.is_file() && metadata.len() <= MAX_REFERENCED_BYTES)
                .then(|| fs::read(&path).ok())?
        };

        let bytes = committed(source)?;
        let mut pending = neighbors(tree, source, format);
        pending.extend(references(source, &bytes, source, format));

        let mut visited = BTreeSet::from([source.to_owned()]);
        let mut contents = BTreeMap::from([(source.to_owned(), bytes)]);
        while let Some(candidate) = pending.pop() {
            let Some(path) = normalize(&candidate).filter(|path| visited.insert(path.clone()))
            else {
                continue;
            };
            if let Some(bytes) = committed(&path).or_else(|| uncommitted(&path)) {
                pending.extend(references(&path, &bytes, source, format));
                contents.insert(path, bytes);
            }
        }

        Some(Self {
            source: source.to_owned(),
            contents,
        })
    }

    /// Writes the files below `directory`, and returns the path of the source.
    pub(super) fn write(&self, directory: &Path) -> io::Result<PathBuf> {
        // This marks the root, which a `$ref` must not leave.
        fs::write(directory.join("Runi.toml"), "")?;

        for (path, bytes) in &self.contents {
            let path = directory.join(path);
            fs::create_dir_all(path.parent().unwrap_or(directory))?;
            fs::write(path, bytes)?;
        }
        Ok(directory.join(&self.source))
    }
}

/// The files next to the source, for the formats that share types without naming a file.
fn neighbors(tree: &dyn FileTree, source: &Path, format: ImportFormat) -> Vec<PathBuf> {
    let extension = match format {
        ImportFormat::Go => ".go",
        ImportFormat::Avro => ".avsc",
        _ => return Vec::new(),
    };

    let directory = source.parent().unwrap_or(Path::new(""));
    let names = tree.names(&git_path(directory)).into_iter();
    names
        .filter(|name| name.ends_with(extension))
        .map(|name| directory.join(name))
        .collect()
}

/// The paths that an `import` or a `$ref` in `file` could mean. Every quoted string counts, because
/// the importer ignores the files that it does not need.
fn references(file: &Path, bytes: &[u8], source: &Path, format: ImportFormat) -> Vec<PathBuf> {
    let text = String::from_utf8_lossy(bytes);
    let mut paths = Vec::new();

    match format {
        // An import is relative to one of the directories above the source.
        ImportFormat::Protobuf => {
            for name in text.split(['"', '\'']).filter(|it| !it.contains('\n')) {
                paths.extend(source.ancestors().skip(1).map(|root| root.join(name)));
            }
        }
        // A `$ref` is relative to its file. Of a URL, any trailing part can be that relative path.
        ImportFormat::JsonSchema => {
            let directory = file.parent().unwrap_or(Path::new(""));
            for after_key in text.split("\"$ref\"").skip(1) {
                let reference = after_key.split(['"', '#']).nth(1).unwrap_or_default();
                let reference = reference.replace("\\/", "/");
                paths.push(directory.join(&reference));

                if reference.contains("://") {
                    let slashes = reference.match_indices('/');
                    let tails = slashes.filter_map(|(at, _)| reference.get(at + 1..));
                    paths.extend(tails.map(|tail| directory.join(tail)));
                }
            }
        }
        _ => {}
    }
    paths
}

/// Resolves `.` and `..`. `None` if the path leaves the repository.
fn normalize(path: &Path) -> Option<PathBuf> {
    let mut parts = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(part) => parts.push(part),
            Component::CurDir => {}
            Component::ParentDir => {
                parts.pop()?;
            }
            Component::RootDir | Component::Prefix(_) => return None,
        }
    }
    Some(parts.into_iter().collect())
}

fn git_path(path: &Path) -> String {
    path.to_string_lossy().replace('\\', "/")
}
