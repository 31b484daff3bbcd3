//! Fetches each file of a remote log only once.
//!
//! delta-rs replays the log separately for the schema, the files and each transaction identifier,
//! and reads a checkpoint in many small ranges.

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{
    Attributes, CopyOptions, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload,
    PutResult, Result,
};
use runi_io::source::DELTA_LOG;
use runi_model::lock;
use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex};

/// The most bytes that are cached for one table.
const CAPACITY: u64 = 16 << 20;

/// The size in bytes of the largest file that is cached.
const MAX_FILE: u64 = CAPACITY / 2;

/// The cached files of one log. A table that is created again reuses their names, so they are only
/// valid for the table from which they were read. Clones share the files.
#[derive(Clone, Default)]
pub(crate) struct LogFiles(Arc<Mutex<CachedFiles>>);

#[derive(Default)]
struct CachedFiles {
    by_path: HashMap<Path, CachedFile>,
    /// The bytes inserted since the cache was last empty.
    bytes: u64,
}

#[derive(Clone)]
enum CachedFile {
    Content(ObjectMeta, Bytes),
    TooLarge,
}

impl fmt::Debug for LogFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogFiles").finish_non_exhaustive()
    }
}

impl LogFiles {
    /// A copy for a later version of the same table. It omits checkpoints, which any writer may
    /// replace.
    pub(crate) fn only_entries(&self) -> Self {
        let entries = Self::default();
        for (path, file) in &lock(&self.0).by_path {
            if path.extension() == Some("json") {
                entries.insert(path, file.clone());
            }
        }
        entries
    }

    fn get(&self, path: &Path) -> Option<CachedFile> {
        lock(&self.0).by_path.get(path).cloned()
    }

    fn insert(&self, path: &Path, file: CachedFile) {
        let size = match &file {
            CachedFile::Content(_, content) => content.len() as u64,
            CachedFile::TooLarge => 0,
        };

        let mut files = lock(&self.0);
        if files.bytes + size > CAPACITY {
            *files = CachedFiles::default();
        }
        files.bytes += size;
        files.by_path.insert(path.clone(), file);
    }

    fn remove(&self, path: &Path) {
        lock(&self.0).by_path.remove(path);
    }
}

#[derive(Debug)]
pub(super) struct CachedStore {
    pub(super) inner: Arc<dyn ObjectStore>,
    pub(super) files: LogFiles,
}

impl CachedStore {
    async fn fetch(&self, location: &Path) -> Result<CachedFile> {
        if let Some(file) = self.files.get(location) {
            return Ok(file);
        }

        let response = self.inner.get(location).await?;
        let meta = response.meta.clone();
        let file = if meta.size > MAX_FILE {
            CachedFile::TooLarge
        } else {
            CachedFile::Content(meta, response.bytes().await?)
        };

        self.files.insert(location, file.clone());
        Ok(file)
    }
}

fn is_immutable(location: &Path) -> bool {
    location.parts().any(|part| part.as_ref() == DELTA_LOG)
        && location.filename() != Some("_last_checkpoint")
}

impl fmt::Display for CachedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.inner, f)
    }
}

#[async_trait]
impl ObjectStore for CachedStore {
    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        if options.head || options.version.is_some() || !is_immutable(location) {
            return self.inner.get_opts(location, options).await;
        }
        let CachedFile::Content(meta, content) = self.fetch(location).await? else {
            return self.inner.get_opts(location, options).await;
        };

        options.check_preconditions(&meta)?;
        let size = content.len() as u64;
        let range = match &options.range {
            Some(range) => range.as_range(size).ok(),
            None => Some(0..size),
        };
        let Some(range) = range else {
            // The store reports the invalid range.
            return self.inner.get_opts(location, options).await;
        };

        let part = content.slice(range.start as usize..range.end as usize);
        Ok(GetResult {
            payload: GetResultPayload::Stream(stream::iter([Ok(part)]).boxed()),
            meta,
            range,
            attributes: Attributes::new(),
        })
    }

    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.files.remove(location);
        self.inner.put_opts(location, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.files.remove(location);
        self.inner.put_multipart_opts(location, options).await
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let files = self.files.clone();
        let locations = locations.map_ok(move |location| {
            files.remove(&location);
            location
        });
        self.inner.delete_stream(locations.boxed())
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.files.remove(to);
        self.inner.copy_opts(from, to, options).await
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.inner.list(prefix)
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.inner.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.inner.list_with_delimiter(prefix).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::executor::block_on;
    use object_store::memory::InMemory;

    #[test]
    fn log_files_are_fetched_once_unless_they_are_rewritten() {
        let inner: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let store = CachedStore {
            inner: Arc::clone(&inner),
            files: LogFiles::default(),
        };

        for (name, expected) in [
            ("t/_delta_log/0.json", "ld"),
            ("t/_delta_log/_last_checkpoint", "ew"),
            ("t/part-0.parquet", "ew"),
        ] {
            let path = Path::from(name);
            let read = || block_on(store.get_range(&path, 1..3)).unwrap();

            block_on(inner.put(&path, "old".into())).unwrap();
            assert_eq!(read(), "ld");
            block_on(inner.put(&path, "new".into())).unwrap();
            assert_eq!(read(), expected, "{name}");

            block_on(store.put(&path, "own".into())).unwrap();
            assert_eq!(read(), "wn");
            block_on(store.delete(&path)).unwrap();
            block_on(store.get_range(&path, 1..3)).unwrap_err();
        }
    }
}
