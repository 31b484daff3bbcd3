//! Opens Delta tables on the local disk and in object stores.

mod cached_store;
mod listing;
mod local_store;

pub(crate) use cached_store::LogFiles;

use crate::common::confined::confined_file;
use crate::object::{self, ObjectStores};
use buoyant_kernel::Error as KernelError;
use bytes::Bytes;
use cached_store::CachedStore;
use deltalake_core::kernel::Snapshot;
use deltalake_core::logstore::{
    LogStoreRef, StorageConfig, commit_uri_from_version, default_logstore,
};
use deltalake_core::{DeltaResult, DeltaTable, DeltaTableBuilder, DeltaTableError};
use futures::FutureExt;
use local_store::LocalStore;
use object_store::prefix::PrefixStore;
use object_store::{GetResult, ObjectStore, ObjectStoreExt};
use runi_io::path::remote_address;
use runi_io::{ErrorCategory, StorageError, if_found};
use runi_model::error::with_causes;
use serde::de::IgnoredAny;
use std::error::Error;
use std::io;
use std::path::Path;
use std::sync::Arc;
use url::Url;

/// The location of a table, as its log has it.
pub(crate) fn url(table: &Path) -> DeltaResult<Url> {
    let display_name = table.to_string_lossy();
    let failed = |why: String| {
        DeltaTableError::generic(format!("cannot use the path `{display_name}`: {why}"))
    };
    // The library would decode it, and find another table.
    if let Some(escape) = escape(&display_name) {
        return Err(failed(format!(
            "a Delta table cannot have `{escape}` in its path; use another name"
        )));
    }
    let Some(address) = remote_address(table) else {
        return Url::from_directory_path(table)
            .map_err(|()| failed("it is not absolute".to_owned()));
    };
    Url::parse(&format!("{}/", address.trim_end_matches('/')))
        .map_err(|error| failed(error.to_string()))
}

/// The first percent escape in a path, such as `%20`.
fn escape(path: &str) -> Option<&str> {
    let is_escape = |at: &usize| {
        path.as_bytes()
            .get(at + 1..at + 3)
            .is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    path.match_indices('%')
        .map(|(at, _)| at)
        .find(is_escape)
        .and_then(|at| path.get(at..at + 3))
}

/// The newest version of a table. `None` if there is no table at this path or address.
pub(crate) async fn load(stores: &ObjectStores, path: &Path) -> DeltaResult<Option<DeltaTable>> {
    let mut table = open(stores, path, None, &LogFiles::default())?;
    if !table.verify_deltatable_existence().await? {
        return Ok(None);
    }

    let loaded = table.load().await;
    loaded.map_err(|error| with_damaged_entry(path, error))?;
    if let Some(newest) = unlisted_version(path, table.snapshot()?.version())? {
        table.load_version(newest).await?;
    }

    last_entry(&table.log_store(), table.snapshot()?.version()).await?;
    Ok(Some(table))
}

/// A version of a table, without its list of files.
pub(crate) struct LazyTable {
    pub(crate) log: LogStoreRef,
    pub(crate) snapshot: Snapshot,
    /// The log entry of this version. Empty if only its checkpoint remains.
    pub(crate) entry: Bytes,
}

/// As [`load`], but reads only the protocol and the metadata. `files` must be empty, or come from
/// the same table.
pub(crate) async fn load_lazily(
    stores: &ObjectStores,
    path: &Path,
    files: &LogFiles,
) -> DeltaResult<Option<LazyTable>> {
    let log = open(stores, path, None, files)?.log_store();
    if !log.is_delta_table_location().await? {
        return Ok(None);
    }

    let loaded = Snapshot::try_new(&*log, None).await;
    let mut snapshot = loaded.map_err(|error| with_damaged_entry(path, error))?;
    if let Some(newest) = unlisted_version(path, snapshot.version())? {
        snapshot = Snapshot::try_new(&*log, Some(newest)).await?;
    }

    let entry = match last_entry(&log, snapshot.version()).await? {
        Some(found) => found.bytes().await?,
        None => Bytes::new(),
    };
    Ok(Some(LazyTable {
        log,
        snapshot,
        entry,
    }))
}

/// Names the newest entry of a local log that is not valid JSON, which the library's `error` omits.
fn with_damaged_entry(table: &Path, error: DeltaTableError) -> DeltaTableError {
    if remote_address(table).is_some() || io_error(&error).is_some() {
        return error;
    }

    let version = |file: std::fs::DirEntry| -> Option<u64> {
        let name = file.file_name().into_string().ok()?;
        name.strip_suffix(".json")?.parse().ok()
    };
    let files = std::fs::read_dir(table.join("_delta_log")).into_iter();
    let mut versions: Vec<u64> = files.flatten().flatten().filter_map(version).collect();
    versions.sort_unstable();

    let is_damaged = |entry: &String| {
        let path = confined_file(table, entry).ok();
        let text = path.and_then(|path| std::fs::read(path).ok());
        text.is_some_and(|text| {
            let mut actions = serde_json::Deserializer::from_slice(&text).into_iter::<IgnoredAny>();
            actions.any(|action| action.is_err())
        })
    };
    match versions.into_iter().rev().map(entry_name).find(is_damaged) {
        Some(entry) => DeltaTableError::generic(format!(
            "its log entry `{entry}` is damaged and must be restored: {}",
            message(&error)
        )),
        None => error,
    }
}

/// The newest version, if it is after the `listed` one. Unlike the listing of an object store, that
/// of a directory can miss its newest entries.
fn unlisted_version(table: &Path, listed: u64) -> DeltaResult<Option<u64>> {
    if remote_address(table).is_some() {
        return Ok(None);
    }

    let mut newest = listed;
    while has_local_entry(table, newest + 1).map_err(wrapped)? {
        newest += 1;
    }
    Ok((newest > listed).then_some(newest))
}

/// Opens the entry of the newest `version`. Fails if it is empty, because delta-rs would ignore it,
/// and with it the change that a writer meant to commit.
async fn last_entry(log: &LogStoreRef, version: u64) -> DeltaResult<Option<GetResult>> {
    let entry = commit_uri_from_version(Some(version));
    let found = log.object_store(None).get(&entry).await;
    match found {
        Ok(found) if found.meta.size == 0 => Err(DeltaTableError::generic(format!(
            "its last log entry `{entry}` is empty; restore it, or delete it to undo its change"
        ))),
        Ok(found) => Ok(Some(found)),
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Whether a local table has this version. Fails if the name of its entry is taken by anything but
/// a file.
fn has_local_entry(table: &Path, version: u64) -> Result<bool, StorageError> {
    let entry = table.join(entry_name(version));
    let failed = || StorageError::io("read", &entry);
    if if_found(entry.symlink_metadata())
        .map_err(failed())?
        .is_none()
    {
        return Ok(false);
    }

    if !entry.metadata().map_err(failed())?.is_file() {
        let why = format!("the log entry of version {version} is not a regular file");
        return Err(failed()(io::Error::other(why)));
    }
    Ok(true)
}

/// A version that has a checkpoint in one file.
pub(crate) async fn load_version(
    stores: &ObjectStores,
    table: &Path,
    version: u64,
) -> DeltaResult<DeltaTable> {
    let mut table = open(stores, table, Some(version), &LogFiles::default())?;
    table.load_version(version).await?;
    Ok(table)
}

/// An earlier version of a loaded table. `None` if its log no longer has that version.
pub(crate) async fn earlier_version(
    table: &DeltaTable,
    version: u64,
) -> DeltaResult<Option<DeltaTable>> {
    let mut earlier = table.clone();
    // Boxed, because the callers are already deeply nested futures.
    let loaded = earlier.load_version(version).boxed().await;
    match loaded {
        Ok(()) => Ok(Some(earlier)),
        Err(error) if io_error(&error).is_some() => Err(error),
        Err(_) => Ok(None),
    }
}

fn open(
    stores: &ObjectStores,
    table: &Path,
    last: Option<u64>,
    files: &LogFiles,
) -> DeltaResult<DeltaTable> {
    let url = url(table)?;
    match remote_address(table) {
        Some(address) => connect(stores, address, &url, files),
        None => DeltaTableBuilder::from_url(url.clone())?
            .with_storage_backend(Arc::new(LocalStore::new(&url, last)?), url)
            .build(),
    }
}

/// The path of an entry of the log, in its table.
pub(crate) fn entry_name(version: u64) -> String {
    format!("_delta_log/{version:020}.json")
}

/// The path of a checkpoint, in its table.
pub(crate) fn checkpoint_name(version: u64) -> String {
    format!("_delta_log/{version:020}.checkpoint.parquet")
}

fn connect(
    stores: &ObjectStores,
    address: &str,
    url: &Url,
    files: &LogFiles,
) -> DeltaResult<DeltaTable> {
    let (inner, path) = stores.get(address).map_err(wrapped)?;
    let store: Arc<dyn ObjectStore> = Arc::new(CachedStore {
        inner,
        files: files.clone(),
    });

    let table = Arc::new(PrefixStore::new(Arc::clone(&store), path));
    Ok(DeltaTable::new(default_logstore(
        table,
        store,
        url,
        &StorageConfig::default(),
    )))
}

/// Parses the actions in an entry of the log.
pub(crate) fn actions(entry: &[u8], version: u64) -> DeltaResult<Vec<serde_json::Value>> {
    let actions = serde_json::Deserializer::from_slice(entry)
        .into_iter()
        .collect::<Result<_, _>>();
    actions.map_err(|error| {
        DeltaTableError::generic(format!("cannot read version {version}: {error}"))
    })
}

/// The message of an error, without the backtrace that the library can add in further lines.
pub(crate) fn message(error: &DeltaTableError) -> String {
    runi_io::library_message(error)
        .lines()
        .next()
        .unwrap_or_default()
        .to_owned()
}

/// Passes an error through delta-rs without losing its type, which [`io_error`] needs.
pub(crate) fn wrapped(error: impl Error + Send + Sync + 'static) -> DeltaTableError {
    DeltaTableError::GenericError {
        source: Box::new(error),
    }
}

/// The error of the operating system or of a store that has caused `error`. `None` if something is
/// wrong with the table itself.
pub(crate) fn io_error(error: &DeltaTableError) -> Option<io::Error> {
    if let DeltaTableError::GenericError { source } = error
        && let Some(error) = source.downcast_ref::<StorageError>()
        && error.category() == ErrorCategory::Environment
    {
        return Some(match error {
            StorageError::Io { source, .. } => io::Error::new(source.kind(), source.to_string()),
            other => io::Error::other(other.to_string()),
        });
    }

    object::failed_request(&with_causes(error)).or_else(|| os_error(error))
}

/// Finds an error of the operating system among the causes of `error`.
fn os_error(error: &(dyn Error + 'static)) -> Option<io::Error> {
    std::iter::successors(Some(error), |error| cause(*error))
        .find_map(|error| error.downcast_ref::<io::Error>()?.raw_os_error())
        .map(io::Error::from_raw_os_error)
}

/// Like [`Error::source`], but includes the causes that it skips.
fn cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    if let Some(error) = error.downcast_ref::<io::Error>() {
        return error.get_ref().map(|inner| inner as &(dyn Error + 'static));
    }

    match error.downcast_ref::<KernelError>() {
        // This variant does not declare its source.
        Some(KernelError::ObjectStore(inner)) => Some(inner),
        // These are transparent.
        Some(KernelError::IOError(inner)) => Some(inner),
        Some(KernelError::Arrow(inner)) => Some(inner),
        // Its source has the type of the box.
        Some(KernelError::Backtraced { source, .. }) => Some(&**source),
        _ => error.source(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::error::ArrowError;
    use parquet::errors::ParquetError;
    use std::backtrace::Backtrace;

    #[test]
    fn os_errors_are_found_inside_of_kernel_errors() {
        let os = || io::Error::from_raw_os_error(5);
        let store = || object_store::Error::Generic {
            store: "test",
            source: Box::new(os()),
        };

        for error in [
            KernelError::ObjectStore(store()),
            KernelError::IOError(os()),
            KernelError::Arrow(ArrowError::from(os())),
            KernelError::Parquet(ParquetError::External(Box::new(store()))),
            KernelError::Backtraced {
                source: Box::new(KernelError::IOError(os())),
                backtrace: Box::new(Backtrace::disabled()),
            },
        ] {
            let error = DeltaTableError::from(error);
            let number = io_error(&error).and_then(|found| found.raw_os_error());
            assert_eq!(number, Some(5), "{error}");
        }

        assert!(io_error(&KernelError::generic("x (os error 5)").into()).is_none());
    }
}
