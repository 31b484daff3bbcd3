//! The object store of local tables. It differs from [`LocalFileSystem`] in how it lists files,
//! and in that it only accesses the regular files in the directory of its table.
//!
//! That store omits a file whose `stat` fails. In the log, this would hide a version, and a vacuum
//! would delete its files. This store reports the error.
//!
//! delta-rs lists the log from its last checkpoint on. An object store can start a listing there,
//! but a directory can only be read as a whole, and a stream adds millions of entries. This store
//! probes for the names that can follow the checkpoint instead.

use super::listing::{Listing, store_error};
use super::wrapped;
use crate::common::confined::{ConfinementError, confined_path};
use crate::delta::references::path_in_table;
use async_trait::async_trait;
use bytes::Bytes;
use deltalake_core::{DeltaResult, DeltaTableError};
use futures::stream::{self, BoxStream, StreamExt};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, RenameOptions, Result,
};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};
use url::Url;

/// A log with fewer versions is listed.
const LONG: u64 = 1000;
/// The log ends where this many entries in a row are missing.
const GAP: u64 = 100;

#[derive(Debug, Clone)]
pub(super) struct LocalStore {
    files: Arc<LocalFileSystem>,
    table: PathBuf,
    /// The newest version that the caller needs.
    last: Option<u64>,
}

impl LocalStore {
    pub(super) fn new(table: &Url, last: Option<u64>) -> DeltaResult<Self> {
        // The library also parses the URL again, which resolves `..`.
        let url = Url::parse(table.as_str()).map_err(wrapped)?;
        let table = url
            .to_file_path()
            .map_err(|()| DeltaTableError::generic(format!("`{url}` is not a local path")))?;

        Ok(Self {
            files: Arc::new(LocalFileSystem::new()),
            table,
            last,
        })
    }

    /// Rejects a path that is not a regular file or a directory of the table, unless it is missing.
    fn confine(&self, path: PathBuf) -> Result<PathBuf> {
        // The kernel resolves links to the table, and the absolute path of a sidecar may have others.
        let name = match path.strip_prefix(&self.table) {
            Ok(name) => Some(name.to_owned()),
            Err(_) => {
                let real = self.table.canonicalize();
                let table = real.as_ref().unwrap_or(&self.table);
                path_in_table(table, &path.to_string_lossy()).map(PathBuf::from)
            }
        };
        let Some(name) = name else {
            return Err(store_error(ConfinementError::Outside(path)));
        };

        confined_path(&self.table, &name).map_err(store_error)?;
        Ok(path)
    }

    fn check(&self, location: &Path) -> Result<()> {
        self.confine(self.files.path_to_filesystem(location)?)
            .map(drop)
    }

    fn directory(&self, prefix: Option<&Path>) -> Result<PathBuf> {
        // Only the paths of files can be converted, so convert a child of the directory.
        let child = prefix.cloned().unwrap_or_default().join("_");
        let mut directory = self.files.path_to_filesystem(&child)?;
        directory.pop();
        self.confine(directory)
    }

    fn list_after(
        &self,
        prefix: Option<&Path>,
        offset: Option<&Path>,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        match self.directory(prefix) {
            Ok(directory) => stream::iter(Listing::new(directory, offset.cloned())).boxed(),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    /// The entries and checkpoints from the version in `offset` on. `None` if the directory must be
    /// listed.
    fn probe(&self, log: &Path, offset: &Path) -> Option<Vec<ObjectMeta>> {
        let first: u64 = offset
            .filename()?
            .parse()
            .ok()
            .filter(|first| *first >= LONG && log.filename() == Some("_delta_log"))?;
        let find = |version: u64, kind: &str| {
            let location = log.clone().join(format!("{version:020}.{kind}"));
            match self.files.path_to_filesystem(&location).ok()?.metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Some(None),
                Err(_) => None,
                Ok(file) => Some(Some(ObjectMeta {
                    location,
                    last_modified: file.modified().ok()?.into(),
                    size: file.len(),
                    e_tag: None,
                    version: None,
                })),
            }
        };

        // Other writers also create multi-part checkpoints, whose names cannot be guessed.
        find(self.last.unwrap_or(first), "checkpoint.parquet")??;
        let (mut found, mut next) = (Vec::new(), first);
        for version in first..=self.last.unwrap_or(u64::MAX - 1) {
            let Some(entry) = find(version, "json")? else {
                if self.last.is_none() && version - next >= GAP {
                    break;
                }
                continue;
            };

            // Either the log is damaged, or a writer has just added the missing entry.
            if version != next && self.last.is_none() {
                return None;
            }
            found.extend(
                find(version, "checkpoint.parquet")?
                    .into_iter()
                    .chain([entry]),
            );
            next = version + 1;
        }

        (next > first).then_some(found)
    }
}

impl fmt::Display for LocalStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.files.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for LocalStore {
    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        match prefix.and_then(|log| self.probe(log, offset)) {
            Some(found) => stream::iter(found).map(Ok).boxed(),
            None => self.list_after(prefix, Some(offset)),
        }
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_after(prefix, None)
    }

    /// Only a vacuum uses this, to find orphans. It merely keeps a file that is omitted.
    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.directory(prefix)?;

        let mut found = self.files.list_with_delimiter(prefix).await?;
        let (files, directories) = (&mut found.objects, &mut found.common_prefixes);
        files.retain(|file| self.check(&file.location).is_ok());
        directories.retain(|directory| self.directory(Some(directory)).is_ok());
        Ok(found)
    }

    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.check(location)?;
        self.files.put_opts(location, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.check(location)?;
        self.files.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.check(location)?;
        self.files.get_opts(location, options).await
    }

    async fn get_ranges(&self, location: &Path, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        self.check(location)?;
        self.files.get_ranges(location, ranges).await
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let confined = locations.map(move |location| -> Result<Path> {
            let location = location?;
            store.check(&location)?;
            Ok(location)
        });
        self.files.delete_stream(confined.boxed())
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.check(from)?;
        self.check(to)?;
        self.files.copy_opts(from, to, options).await
    }

    async fn rename_opts(&self, from: &Path, to: &Path, options: RenameOptions) -> Result<()> {
        self.check(from)?;
        self.check(to)?;
        self.files.rename_opts(from, to, options).await
    }
}
