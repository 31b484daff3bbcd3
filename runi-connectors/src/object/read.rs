//! Finds objects.

use super::errors::is_unreachable;
use super::parts::ObjectContent;
use super::{ObjectStores, wait};
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use runi_io::source::local::no_input;
use runi_io::source::{
    Blob, DELTA_LOG, DataFile, ReadAt, SourceSpec, reject_delta_files, reject_metadata_files,
};
use runi_io::{StorageError, if_found};
use runi_model::glob::{is_glob, literal_prefix, matcher};
use runi_model::ir::{Compression, is_bucket};
use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The clock of a store can be behind, and S3 reports when a large upload started, not when it
/// ended.
const TOLERANCE: Duration = Duration::from_secs(600);

/// A Delta log has at least one of these files, because its first entry only expires after a
/// checkpoint.
const KNOWN_LOG_FILES: [&str; 2] = ["00000000000000000000.json", "_last_checkpoint"];

#[derive(Debug)]
struct TableObject {
    content: ObjectContent,
    meta: ObjectMeta,
}

/// A data file of the table at `address`.
///
/// # Errors
/// When the store cannot be used, or `name` is not a valid name.
pub(crate) fn table_file(
    stores: &ObjectStores,
    address: &str,
    name: &str,
    size: u64,
) -> Result<DataFile, StorageError> {
    let display_name = format!("{}/{name}", address.trim_end_matches('/'));
    let failed = |error| {
        StorageError::io("read", &display_name)(io::Error::new(io::ErrorKind::InvalidInput, error))
    };
    let (store, table) = stores.get(address)?;
    let path = Path::parse(format!("{table}/{name}")).map_err(failed)?;
    Ok(DataFile::new(
        display_name,
        size,
        Compression::None,
        Arc::new(ObjectContent::new(store, path, size)),
    ))
}

/// The object at `address`, if it exists.
pub(crate) fn find_object(
    stores: &ObjectStores,
    address: &str,
) -> Result<Option<DataFile>, StorageError> {
    let (store, path) = stores.get(address)?;
    let client = Arc::clone(&store);
    let found = if_found(wait(async move { client.head(&path).await }))
        .map_err(StorageError::io("read", address))?;

    Ok(found.map(|meta| {
        let content = ObjectContent::new(store, meta.location, meta.size);
        DataFile::new(address, meta.size, Compression::None, Arc::new(content))
    }))
}

/// The objects of a source, sorted by path.
pub(crate) fn list(
    stores: &ObjectStores,
    spec: &SourceSpec<'_>,
) -> Result<Vec<DataFile>, StorageError> {
    let address = spec.location.path.as_str();
    let failed = |error| StorageError::io("read", address)(error);
    let is_pattern = is_glob(address);
    let start = if is_pattern {
        literal_prefix(address)
            .rsplit_once('/')
            .map_or(address, |(start, _)| start)
    } else {
        address
    };
    let start = if is_bucket(start) {
        start.trim_end_matches('/')
    } else {
        start
    };
    let (store, path) = stores.get(start)?;
    let root = start
        .strip_suffix(path.as_ref())
        .unwrap_or(start)
        .trim_end_matches('/')
        .to_owned();

    let mut delta_tables = HashSet::new();
    let mut below = || {
        let store = Arc::clone(&store);
        let prefix = path.clone();
        let mut all: Vec<ObjectMeta> =
            wait(async move { store.list(Some(&prefix)).try_collect().await }).map_err(failed)?;
        delta_tables.extend(
            all.iter()
                .filter_map(|meta| table_of_log_file(&meta.location)),
        );
        // The source itself names the start of the path, so that part may be hidden.
        all.retain(|meta| {
            !meta
                .location
                .parts()
                .skip(path.parts().count())
                .any(|part| part.as_ref().starts_with(['.', '_']))
        });
        Ok::<_, StorageError>(all.into_iter())
    };
    let mut found: Vec<ObjectMeta> = if is_pattern {
        let matcher = matcher(address)
            .ok_or_else(|| spec.bad_input(address, "is not a valid glob pattern"))?;
        below()?
            .filter(|meta| matcher.is_match(format!("{root}/{}", meta.location)))
            .collect()
    } else {
        let store = Arc::clone(&store);
        let path = path.clone();
        match wait(async move { store.head(&path).await }) {
            Ok(meta) => vec![meta],
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
            // As on a disk, a directory stands for all files of the format in it and below.
            Err(_) if is_bucket(address) => {
                // Some stores list a directory as an empty object.
                let files =
                    below()?.filter(|meta| meta.size > 0 || meta.location.extension().is_some());
                spec.files_of_directory(files.collect(), |meta| meta.location.as_ref().into())?
            }
            Err(_) => Vec::new(),
        }
    };
    if found.is_empty() {
        return Err(no_input(spec));
    }

    let keys = found.iter().map(|meta| meta.location.as_ref());
    reject_metadata_files(spec, keys.map(std::path::Path::new::<str>))?;

    let base = std::path::Path::new(path.as_ref());
    let listed = found
        .iter()
        .filter(|meta| meta.location != path)
        .map(|meta| std::path::Path::new(meta.location.as_ref()));
    reject_delta_files(spec, base, listed, |directory| {
        let key = directory.to_string_lossy();
        if directory.starts_with(base) {
            Ok(delta_tables.contains(&*key))
        } else {
            has_delta_log(Arc::clone(&store), &key).map_err(failed)
        }
    })?;

    found.sort_by(|a, b| a.location.cmp(&b.location));
    let file = |meta: ObjectMeta| {
        let name = format!("{root}/{}", meta.location);
        let content = ObjectContent::new(Arc::clone(&store), meta.location.clone(), meta.size);
        DataFile::new(
            name,
            meta.size,
            spec.compression(),
            Arc::new(TableObject { content, meta }),
        )
    };
    Ok(found.into_iter().map(file).collect())
}

/// The prefix of the Delta table whose log contains `object`.
fn table_of_log_file(object: &Path) -> Option<String> {
    let depth = object.parts().position(|part| part.as_ref() == DELTA_LOG)?;
    Some(Path::from_iter(object.parts().take(depth)).into())
}

/// Looks for a Delta log in a directory above the prefix of a source.
fn has_delta_log(store: Arc<dyn ObjectStore>, directory: &str) -> io::Result<bool> {
    let log = Path::parse(format!("{directory}/{DELTA_LOG}")).map_err(io::Error::other)?;
    is_delta_log(store, log)
}

/// Whether a Delta log exists at `log`. `false` if the user may neither list nor read it.
pub(super) fn is_delta_log(store: Arc<dyn ObjectStore>, log: Path) -> io::Result<bool> {
    let found = wait(async move {
        let first = store.list(Some(&log)).try_next().await;
        match first {
            Ok(first) => Ok(first.is_some()),
            Err(error) if is_unreachable(&error) => Err(error),
            // Stores refuse listings with various statuses, which the library does not expose.
            Err(_) => has_known_log_file(store, log).await,
        }
    });

    match found {
        // The credentials are missing or have expired, which the source itself reports.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(false),
        found => found,
    }
}

/// Looks for a Delta log without the permission to list it.
async fn has_known_log_file(store: Arc<dyn ObjectStore>, log: Path) -> object_store::Result<bool> {
    use object_store::Error::{NotFound, PermissionDenied, Unauthenticated};

    for name in KNOWN_LOG_FILES {
        let file = Path::parse(format!("{log}/{name}"))?;
        match store.head(&file).await {
            Ok(_) => return Ok(true),
            // S3 denies a request for a missing object if the user may not list the bucket.
            Err(NotFound { .. } | PermissionDenied { .. } | Unauthenticated { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}

/// Whether any object is below `prefix`.
pub(super) fn has_objects_below(store: Arc<dyn ObjectStore>, prefix: Path) -> io::Result<bool> {
    let first = wait(async move { store.list(Some(&prefix)).try_next().await })?;
    Ok(first.is_some())
}

impl Blob for TableObject {
    fn open(&self) -> io::Result<Arc<dyn ReadAt>> {
        self.content.open()
    }

    fn is_unchanged(&self) -> bool {
        let ObjectContent { store, path, .. } = self.content.clone();
        // In listings, Azure omits the quotes of the `ETag`, and other stores report milliseconds.
        let tag = |meta: &ObjectMeta| {
            meta.e_tag
                .as_ref()
                .map(|tag| tag.trim_matches('"').to_owned())
        };
        let version = |meta: &ObjectMeta| (meta.size, tag(meta), meta.last_modified.timestamp());
        wait(async move { store.head(&path).await })
            .is_ok_and(|now| version(&now) == version(&self.meta))
    }

    fn version(&self) -> Option<String> {
        // A weak `ETag` may stay the same when the bytes change.
        let tag = self.meta.e_tag.as_ref();
        let tag = tag.filter(|tag| !tag.starts_with("W/"))?;
        Some(format!("{} {}", self.meta.size, tag.trim_matches('"')))
    }

    fn changed_at(&self) -> Option<SystemTime> {
        SystemTime::from(self.modified_at()?).checked_add(TOLERANCE)
    }

    fn modified_at(&self) -> Option<chrono::DateTime<chrono::Utc>> {
        // Web servers that send no `Last-Modified` get the Unix epoch.
        Some(self.meta.last_modified).filter(|modified| modified.timestamp() > 0)
    }
}
