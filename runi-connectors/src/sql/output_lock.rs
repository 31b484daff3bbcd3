//! Locks tables, so that only one process writes to each of them. The runs of one process share a
//! lock.

use super::SqlConnectorState;
use super::endpoint::{DatabaseEndpoint, DatabaseKind, TableAddress};
use super::session::{SessionAccess, SqlSession};
use crate::common::connections::in_use;
use runi_io::StorageError;
use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// Exclusive write access to a table, released on drop or when the process is killed.
#[derive(Debug)]
pub(super) enum SqlTableLock {
    /// A connection that holds a named lock on the server.
    Server(Mutex<Box<dyn SqlSession>>),
    /// A locked file beside the database.
    File { path: PathBuf, _lock: File },
    /// Snowflake has no lock that ends with a process. Instead, a commit fails if another one came
    /// first.
    Optimistic,
}

impl SqlTableLock {
    /// Locks a table.
    ///
    /// # Errors
    /// [`StorageError::Busy`] if another process has locked the table.
    pub(super) fn take(
        shared: &SqlConnectorState,
        endpoint: &DatabaseEndpoint,
        address: &TableAddress,
    ) -> Result<Arc<Self>, StorageError> {
        let name = address.lock("output");
        in_use(
            &shared.output_locks,
            (endpoint.key.clone(), address.target()),
            || {
                let output_lock = match &endpoint.kind {
                    DatabaseKind::MySql(_) => {
                        let mut session = shared.connect(endpoint, SessionAccess::Read)?;
                        // A snapshot that lasts for the whole run would make the server keep old
                        // rows.
                        let is_free = session.commit().and_then(|()| session.lock(&name, 1));
                        is_free.map(|is_free| is_free.then(|| Self::Server(Mutex::new(session))))
                    }
                    DatabaseKind::Snowflake(_) => Ok(Some(Self::Optimistic)),
                    DatabaseKind::Sqlite(file) | DatabaseKind::DuckDb(file) => {
                        let path = file.with_file_name(format!(
                            ".{}.{name}",
                            file.file_name().unwrap_or_default().display()
                        ));
                        runi_state::check_file(&path)?;
                        lock_file(&path)
                            .map(|lock| lock.map(|lock| Self::File { path, _lock: lock }))
                    }
                };

                output_lock
                    .map_err(address.failed("write"))?
                    .ok_or_else(|| StorageError::Busy {
                        path: address.display_name.clone().into(),
                    })
            },
        )
    }

    /// Fails if the connection has ended, because the lock has ended with it.
    pub(super) fn check(&self) -> io::Result<()> {
        match self {
            Self::Server(session) => runi_model::lock(session).execute("select 1"),
            Self::File { .. } | Self::Optimistic => Ok(()),
        }
    }
}

/// `None` if another process has the lock.
fn lock_file(path: &Path) -> io::Result<Option<File>> {
    loop {
        let file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(path)?;
        match file.try_lock() {
            Ok(()) if runi_state::is_same_file(&file, path) => return Ok(Some(file)),
            // Its last owner has removed it in the meantime.
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
}

impl Drop for SqlTableLock {
    fn drop(&mut self) {
        if let Self::File { path, .. } = self
            && let Err(error) = std::fs::remove_file(path)
        {
            tracing::debug!(%error, "the next run takes over the lock file");
        }
    }
}
