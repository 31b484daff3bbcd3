//! An [OCI image layout](https://github.com/opencontainers/image-spec/blob/main/image-layout.md): a
//! directory with `oci-layout`, `index.json` and content-addressed blobs.
//!
//! Blobs are written first, and then the index is replaced atomically. Readers never see a partial
//! artifact, and an interrupted write can be repeated.

use crate::error::ArtifactError;
use crate::oci::{Descriptor, Digest, EMPTY_CONFIG, MANIFEST, OciIndex, OciManifest, PIPELINE};
use ring::digest::{Context, SHA256};
use runi_model::scalar::SemanticVersion;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use tempfile::TempDir;

const MARKER: &str = "oci-layout";
const MARKER_TEXT: &[u8] = br#"{"imageLayoutVersion":"1.0.0"}"#;
const INDEX_FILE: &str = "index.json";
const BLOBS: &str = "blobs/sha256";
/// The maximum size of an index and of a manifest in bytes. Registries have the same limit.
const MAX_DOCUMENT: usize = 4 << 20;
/// The maximum size of a layer in bytes.
pub(crate) const MAX_BLOB: usize = 2 << 30;
/// Blobs are read in chunks of this many bytes, which fit into the CPU cache.
const PART: usize = 256 << 10;

/// A directory that stores artifacts and their signatures.
#[derive(Debug, Clone)]
pub struct OciLayout {
    root: PathBuf,
}

impl OciLayout {
    /// Opens an existing layout.
    ///
    /// # Errors
    ///
    /// When the directory is not an OCI image layout.
    pub fn open(root: impl Into<PathBuf>) -> Result<Self, ArtifactError> {
        let layout = Self { root: root.into() };
        match runi_state::read_file(&layout.root, MARKER, MAX_DOCUMENT) {
            // Other tools format this file differently.
            Ok(text) if String::from_utf8_lossy(&text).contains("\"imageLayoutVersion\"") => {
                Ok(layout)
            }
            Ok(_) => Err(ArtifactError::damaged(
                layout.root.join(MARKER).display(),
                "it has no `imageLayoutVersion`",
            )),
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                Err(ArtifactError::NotFound(format!(
                    "there is no artifact in `{}`",
                    layout.root.display()
                )))
            }
            Err(error) => Err(ArtifactError::io("read", &layout.root.join(MARKER))(error)),
        }
    }

    /// Opens a layout, and creates an empty one if there is none.
    ///
    /// # Errors
    /// When the directory cannot be written.
    pub fn create(root: impl Into<PathBuf>) -> Result<Self, ArtifactError> {
        let layout = Self::target(root)?;
        if !layout.root.join(MARKER).exists() {
            layout.write_file(MARKER, MARKER_TEXT)?;
        }
        Ok(layout)
    }

    /// Creates an empty layout in a temporary directory.
    pub(crate) fn temporary() -> Result<(TempDir, Self), ArtifactError> {
        let directory =
            tempfile::tempdir().map_err(ArtifactError::io("create", &std::env::temp_dir()))?;
        let layout = Self::create(directory.path())?;
        Ok((directory, layout))
    }

    /// Opens a layout, or accepts an empty directory for one. Writes nothing.
    pub(crate) fn target(root: impl Into<PathBuf>) -> Result<Self, ArtifactError> {
        let layout = Self { root: root.into() };
        if layout.root.join(MARKER).exists() {
            return Self::open(layout.root);
        }
        // A killed process may have left a temporary file.
        let is_foreign = |entry: std::fs::DirEntry| {
            !entry
                .file_name()
                .to_string_lossy()
                .starts_with(runi_state::TEMPORARY)
        };
        if std::fs::read_dir(&layout.root).is_ok_and(|entries| entries.flatten().any(is_foreign)) {
            return Err(ArtifactError::WrongTarget(format!(
                "`{}` has other files, and no artifact",
                layout.root.display()
            )));
        }
        Ok(layout)
    }

    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The layout may be untrusted, so symbolic links are not followed.
    fn write_file(&self, name: &str, bytes: &[u8]) -> Result<(), ArtifactError> {
        let path = self.root.join(name);
        let safe = runi_state::path_without_links(&self.root, name);
        safe.and_then(|path| runi_state::write_file(&path, bytes))
            .map_err(ArtifactError::io("write", &path))
    }

    pub(crate) fn index(&self) -> Result<OciIndex, ArtifactError> {
        let path = self.root.join(INDEX_FILE);
        let bytes = match runi_state::read_file(&self.root, INDEX_FILE, MAX_DOCUMENT) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(OciIndex::default()),
            read => read.map_err(ArtifactError::io("read", &path))?,
        };
        serde_json::from_slice(&bytes)
            .map_err(|error| ArtifactError::damaged(path.display(), error))
    }

    /// The artifacts with their manifests. The index is unsigned, so only the manifests are
    /// trusted.
    pub(crate) fn artifacts(&self) -> Result<Vec<(Descriptor, OciManifest)>, ArtifactError> {
        self.artifacts_in(&self.index()?)
    }

    pub(crate) fn artifacts_in(
        &self,
        index: &OciIndex,
    ) -> Result<Vec<(Descriptor, OciManifest)>, ArtifactError> {
        let mut found = Vec::new();
        for descriptor in &index.manifests {
            let manifest = self.read_manifest(descriptor)?;
            if manifest.artifact_type.as_deref() == Some(PIPELINE) {
                found.push((descriptor.clone(), manifest));
            }
        }
        Ok(found)
    }

    /// The versions of the layout's artifacts.
    ///
    /// # Errors
    /// When it is damaged.
    pub fn versions(&self) -> Result<Vec<SemanticVersion>, ArtifactError> {
        Ok(self
            .artifacts()?
            .iter()
            .filter_map(|(_, manifest)| manifest.parsed_version())
            .collect())
    }

    /// Updates the index under a file lock.
    pub(crate) fn update_index<T>(
        &self,
        change: impl FnOnce(&mut OciIndex) -> Result<T, ArtifactError>,
    ) -> Result<T, ArtifactError> {
        let path = self.root.join(MARKER);
        let marker = File::open(&path).map_err(ArtifactError::io("open", &path))?;
        // Some network file systems have no locks. There, only one process should write.
        let _ = marker.lock();
        let before = self.index()?;
        let mut index = before.clone();
        let done = change(&mut index)?;
        if index != before {
            self.write_file(INDEX_FILE, &json(&index)?)?;
        }
        Ok(done)
    }

    /// Reads a blob, and verifies its size and its digest.
    pub(crate) fn read(&self, blob: &Descriptor) -> Result<Vec<u8>, ArtifactError> {
        let limit = if blob.media_type == MANIFEST {
            MAX_DOCUMENT
        } else {
            MAX_BLOB
        };
        let damaged = |reason: String| ArtifactError::damaged(blob.name(), reason);
        let bytes = runi_state::read_file(&self.root, &blob_path(&blob.digest), limit)
            .map_err(|error| unreadable(blob, &error))?;
        if bytes.len() as u64 != blob.size {
            return Err(damaged(format!(
                "it has {} bytes instead of {}",
                bytes.len(),
                blob.size
            )));
        }
        if Digest::of(&bytes) != blob.digest {
            return Err(damaged(format!(
                "its content does not match its digest {}",
                blob.digest
            )));
        }
        Ok(bytes)
    }

    /// Verifies the size and the digest of a blob without keeping it in memory.
    pub(crate) fn check(&self, blob: &Descriptor) -> Result<(), ArtifactError> {
        let mut hasher = Context::new(&SHA256);
        let (size, ()) = self.stream_blob(blob, |part| hasher.update(part), |_| ())?;
        compare(blob, size, hasher)
    }

    /// Like [`Self::check`], but also streams the bytes to `read`. The digest is computed
    /// concurrently on another thread.
    pub(crate) fn check_while<T>(
        &self,
        blob: &Descriptor,
        read: impl FnOnce(&mut dyn Read) -> T,
    ) -> Result<T, ArtifactError> {
        std::thread::scope(|scope| {
            let (sender, parts) = mpsc::sync_channel::<Vec<u8>>(8);
            let hash = move || {
                let mut hasher = Context::new(&SHA256);
                for part in parts {
                    hasher.update(&part);
                }
                hasher
            };
            let hashing = std::thread::Builder::new()
                .spawn_scoped(scope, hash)
                .map_err(ArtifactError::io("verify", &self.root))?;
            // If a part is lost, the digest does not match.
            let (size, found) =
                self.stream_blob(blob, move |part| drop(sender.send(part.to_vec())), read)?;
            let hasher = hashing.join().map_err(|_| {
                ArtifactError::damaged(blob.name(), "its digest cannot be computed")
            })?;
            compare(blob, size, hasher).map(|()| found)
        })
    }

    /// Streams a blob once and returns its size. `see` receives all bytes, including those that
    /// `read` does not consume.
    fn stream_blob<T>(
        &self,
        blob: &Descriptor,
        mut observe: impl FnMut(&[u8]),
        read: impl FnOnce(&mut dyn Read) -> T,
    ) -> Result<(u64, T), ArtifactError> {
        let mut size = 0;
        let count = |part: &[u8]| {
            size += part.len() as u64;
            observe(part);
        };
        // Read one extra byte to detect an oversized file.
        let mut reader = io::BufReader::with_capacity(
            PART,
            TeeReader(
                self.open_blob(blob)?.take(blob.size.saturating_add(1)),
                count,
            ),
        );
        let found = read(&mut reader);
        io::copy(&mut reader, &mut io::sink()).map_err(|error| unreadable(blob, &error))?;
        Ok((size, found))
    }

    /// Opens a blob without verifying it.
    fn open_blob(&self, blob: &Descriptor) -> Result<File, ArtifactError> {
        let open = || {
            let path = runi_state::path_without_links(&self.root, &blob_path(&blob.digest))?;
            // Opening a named pipe would block forever.
            runi_state::check_file(&path).map_err(|error| error.source)?;
            File::open(path)
        };
        open().map_err(|error| unreadable(blob, &error))
    }

    pub(crate) fn read_manifest(
        &self,
        manifest: &Descriptor,
    ) -> Result<OciManifest, ArtifactError> {
        serde_json::from_slice(&self.read(manifest)?)
            .map_err(|error| ArtifactError::damaged(&manifest.digest, error))
    }

    /// Writes a blob, unless it exists.
    pub(crate) fn write(
        &self,
        media_type: &str,
        bytes: &[u8],
    ) -> Result<Descriptor, ArtifactError> {
        let blob = Descriptor::of(media_type, bytes);
        self.write_described(&blob, bytes)?;
        Ok(blob)
    }

    /// As [`Self::write`], for bytes whose digest is known.
    pub(crate) fn write_described(
        &self,
        blob: &Descriptor,
        bytes: &[u8],
    ) -> Result<(), ArtifactError> {
        if self.read(blob).is_err() {
            self.write_file(&blob_path(&blob.digest), bytes)?;
        }
        Ok(())
    }

    pub(crate) fn write_manifest(
        &self,
        manifest: &OciManifest,
    ) -> Result<Descriptor, ArtifactError> {
        self.write(&manifest.config.media_type, EMPTY_CONFIG)?;
        let mut written = self.write(MANIFEST, &json(manifest)?)?;
        written.artifact_type.clone_from(&manifest.artifact_type);
        Ok(written)
    }

    /// Copies a manifest and everything that it refers to.
    pub(crate) fn copy_manifest(
        &self,
        manifest: &Descriptor,
        to: &Self,
    ) -> Result<(), ArtifactError> {
        let parts = self.read_manifest(manifest)?;
        for blob in parts.layers.iter().chain([&parts.config, manifest]) {
            to.write(&blob.media_type, &self.read(blob)?)?;
        }
        Ok(())
    }

    /// The contents of all files, by path.
    pub(crate) fn files(&self) -> Result<BTreeMap<String, Vec<u8>>, ArtifactError> {
        let mut files = BTreeMap::new();
        let directory = self.root.join(BLOBS);
        let names = std::fs::read_dir(&directory)
            .map_err(ArtifactError::io("list", &directory))?
            .flatten();
        let blobs = names.map(|entry| format!("{BLOBS}/{}", entry.file_name().to_string_lossy()));
        for path in blobs.chain([MARKER.to_owned(), INDEX_FILE.to_owned()]) {
            let bytes = runi_state::read_file(&self.root, &path, MAX_BLOB)
                .map_err(ArtifactError::io("read", &self.root.join(&path)))?;
            files.insert(path, bytes);
        }
        Ok(files)
    }

    /// Creates a layout from the result of [`Self::files`]. Contents are verified on read.
    pub(crate) fn with_files(
        root: &Path,
        files: &BTreeMap<String, Vec<u8>>,
    ) -> Result<Self, ArtifactError> {
        let layout = Self {
            root: root.to_path_buf(),
        };
        for (path, bytes) in files {
            layout.write_file(path, bytes)?;
        }
        Self::open(root)
    }

    /// Removes blobs that no manifest of the index uses.
    pub(crate) fn remove_unused(&self) -> Result<(), ArtifactError> {
        let mut used = Vec::new();
        for manifest in self.index()?.manifests {
            let parts = self.read_manifest(&manifest)?;
            used.extend(
                parts
                    .layers
                    .into_iter()
                    .chain([parts.config, manifest])
                    .map(|blob| blob.digest.hex().to_owned()),
            );
        }
        let directory = self.root.join(BLOBS);
        for entry in std::fs::read_dir(&directory)
            .map_err(ArtifactError::io("list", &directory))?
            .flatten()
        {
            if !used.iter().any(|name| entry.file_name() == name.as_str()) {
                // Best effort: an unused blob only wastes space.
                let _ = std::fs::remove_file(entry.path());
            }
        }
        Ok(())
    }
}

/// A reader that also passes all bytes to a callback.
struct TeeReader<R, F>(R, F);

impl<R: Read, F: FnMut(&[u8])> Read for TeeReader<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.0.read(buffer)?;
        (self.1)(buffer.get(..length).unwrap_or_default());
        Ok(length)
    }
}

fn compare(blob: &Descriptor, size: u64, hasher: Context) -> Result<(), ArtifactError> {
    if size != blob.size || hex::encode(hasher.finish()) != blob.digest.hex() {
        return Err(ArtifactError::damaged(
            blob.name(),
            format!("its content does not match its digest {}", blob.digest),
        ));
    }
    Ok(())
}

fn unreadable(blob: &Descriptor, error: &std::io::Error) -> ArtifactError {
    let reason = match error.kind() {
        ErrorKind::NotFound => format!("the file of {} is missing", blob.digest),
        _ => error.to_string(),
    };
    ArtifactError::damaged(blob.name(), reason)
}

fn blob_path(digest: &Digest) -> String {
    format!("{BLOBS}/{}", digest.hex())
}

/// Serializes a document deterministically: fields have a fixed order.
pub(crate) fn json(value: &impl serde::Serialize) -> Result<Vec<u8>, ArtifactError> {
    serde_json::to_vec(value).map_err(|error| ArtifactError::damaged("a document", error))
}
