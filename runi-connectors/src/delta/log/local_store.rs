//! The object store of local tables. It differs from [`LocalFileSystem`] in how it lists files.
//!
//! That store omits a file whose `stat` fails. In the log, this would hide a version, and a vacuum
//! would delete its files. This store reports the error.
//!
//! delta-rs lists the log from its last checkpoint on. An object store can start a listing there,
//! but a directory can only be read as a whole, and a stream adds millions of entries. This store
//! probes for the names that can follow the checkpoint instead.

use super::listing::Listing;
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, RenameOptions, Result,
};
use std::ops::Range;
use std::{fmt, io};

/// A log with fewer versions is listed.
const LONG: u64 = 1000;
/// The log ends where this many entries in a row are missing.
const GAP: u64 = 100;

#[derive(Debug)]
pub(super) struct LocalStore {
    files: LocalFileSystem,
    /// The newest version that the caller needs.
    last: Option<u64>,
}

impl LocalStore {
    pub(super) fn until(last: Option<u64>) -> Self {
        Self {
            files: LocalFileSystem::new(),
            last,
        }
    }

    /// Opening a pipe would block forever, and a device may be endless.
    fn check_regular(&self, location: &Path) -> Result<()> {
        let path = self.files.path_to_filesystem(location)?;
        let found = path.metadata();
        if !found.is_ok_and(|found| !found.is_file() && !found.is_dir()) {
            return Ok(());
        }

        let why = format!("`{}` is not a regular file", path.display());
        Err(object_store::Error::Generic {
            store: "LocalFileSystem",
            source: Box::new(io::Error::new(io::ErrorKind::InvalidInput, why)),
        })
    }

    fn list_after(
        &self,
        prefix: Option<&Path>,
        offset: Option<&Path>,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        // Only the paths of files can be converted, so convert a child of the directory.
        let child = prefix.cloned().unwrap_or_default().join("_");
        match self.files.path_to_filesystem(&child) {
            Ok(mut directory) => {
                directory.pop();
                stream::iter(Listing::new(directory, offset.cloned())).boxed()
            }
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
        self.files.list_with_delimiter(prefix).await
    }

    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.files.put_opts(location, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.files.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.check_regular(location)?;
        self.files.get_opts(location, options).await
    }

    async fn get_ranges(&self, location: &Path, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        self.check_regular(location)?;
        self.files.get_ranges(location, ranges).await
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.files.delete_stream(locations)
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.files.copy_opts(from, to, options).await
    }

    async fn rename_opts(&self, from: &Path, to: &Path, options: RenameOptions) -> Result<()> {
        self.files.rename_opts(from, to, options).await
    }
}
