//! Opens Delta tables on the local disk and in object stores.

mod long_log;

use crate::object::{self, ObjectStores};
use deltalake_core::logstore::{StorageConfig, commit_uri_from_version, default_logstore};
use deltalake_core::{DeltaResult, DeltaTable, DeltaTableBuilder, DeltaTableError};
use long_log::LocalStore;
use object_store::ObjectStoreExt;
use object_store::prefix::PrefixStore;
use runi_io::path::remote_address;
use runi_io::{ErrorCategory, StorageError};
use runi_model::error::with_causes;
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
pub(crate) async fn load(stores: &ObjectStores, table: &Path) -> DeltaResult<Option<DeltaTable>> {
    let mut table = unloaded(stores, table)?;
    if !table.verify_deltatable_existence().await? {
        return Ok(None);
    }
    table.load().await?;
    // delta-rs ignores an empty entry, and with it the change that a writer meant to commit.
    let entry = commit_uri_from_version(Some(table.snapshot()?.version()));
    if table
        .log_store()
        .object_store(None)
        .head(&entry)
        .await
        .is_ok_and(|found| found.size == 0)
    {
        return Err(DeltaTableError::generic(format!(
            "its last log entry `{entry}` is empty; restore it, or delete it to undo its change"
        )));
    }
    Ok(Some(table))
}

/// A version that has a checkpoint in one file.
pub(crate) async fn load_version(
    stores: &ObjectStores,
    table: &Path,
    version: u64,
) -> DeltaResult<DeltaTable> {
    let mut table = open(stores, table, Some(version))?;
    table.load_version(version).await?;
    Ok(table)
}

/// A table whose log is not read yet.
pub(crate) fn unloaded(stores: &ObjectStores, table: &Path) -> DeltaResult<DeltaTable> {
    open(stores, table, None)
}

fn open(stores: &ObjectStores, table: &Path, last: Option<u64>) -> DeltaResult<DeltaTable> {
    let url = url(table)?;
    match remote_address(table) {
        Some(address) => connect(stores, address, &url),
        None => DeltaTableBuilder::from_url(url.clone())?
            .with_storage_backend(Arc::new(LocalStore::until(last)), url)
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

fn connect(stores: &ObjectStores, address: &str, url: &Url) -> DeltaResult<DeltaTable> {
    let (store, path) = stores.get(address).map_err(wrapped)?;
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
    error
        .to_string()
        .lines()
        .next()
        .unwrap_or_default()
        .to_owned()
}

/// Passes an error through delta-rs without losing its type, which [`io_error`] needs.
pub(crate) fn wrapped(error: impl std::error::Error + Send + Sync + 'static) -> DeltaTableError {
    DeltaTableError::GenericError {
        source: Box::new(error),
    }
}

/// The error of the operating system or of a store that has caused `error`. `None` if something is
/// wrong with the table itself.
pub(crate) fn io_error(error: &DeltaTableError) -> Option<std::io::Error> {
    if let DeltaTableError::GenericError { source } = error
        && let Some(error) = source.downcast_ref::<StorageError>()
        && error.category() == ErrorCategory::Environment
    {
        return Some(match error {
            StorageError::Io { source, .. } => {
                std::io::Error::new(source.kind(), source.to_string())
            }
            other => std::io::Error::other(other.to_string()),
        });
    }

    object::failed_request(&with_causes(error)).or_else(|| os_error(error))
}

/// Finds an error of the operating system among the causes of `error`.
fn os_error(error: &(dyn std::error::Error + 'static)) -> Option<std::io::Error> {
    let mut next = Some(error);
    while let Some(error) = next {
        let found = error.downcast_ref::<std::io::Error>();
        if let Some(number) = found.and_then(std::io::Error::raw_os_error) {
            return Some(std::io::Error::from_raw_os_error(number));
        }
        // `source` of an I/O error skips the inner error and returns the source of that error.
        let inner = found
            .and_then(std::io::Error::get_ref)
            .map(|inner| inner as &(dyn std::error::Error + 'static));
        next = inner.or_else(|| error.source());
    }
    None
}
