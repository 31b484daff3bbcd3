//! Locks tables, so that only one process writes to each of them.
//!
//! These are advisory locks. One connection holds all locks of a database, and they are reentrant,
//! so the runs of one process can share a table and need no other connection while they compute
//! their rows.

use super::session::PgSession;
use super::{PgDatabases, PgTableName};
use runi_io::StorageError;
use std::sync::{Arc, Weak};

/// Exclusive write access to a table, until dropped.
#[derive(Debug)]
pub(super) struct PgTableLock {
    /// The connection is shared with other sinks, so it must not start a transaction or wait for a
    /// table lock.
    pub(super) session: PgSession,
    key: String,
    /// Lets other sinks find the connection.
    _holder: Arc<PgSession>,
}

impl PgTableLock {
    /// Locks a table.
    ///
    /// # Errors
    /// [`StorageError::Busy`] if another process has locked the table.
    pub(super) fn take(
        databases: &PgDatabases,
        connection: &str,
        address: &str,
        table: &PgTableName,
    ) -> Result<Self, StorageError> {
        let holder = holder(databases, connection, address)?;
        let session = holder.for_table(address);
        let key = format!("runi {table}");
        if session
            .query(
                "select where pg_try_advisory_lock(hashtextextended($1, 0))",
                &[&key],
            )?
            .is_empty()
        {
            return Err(StorageError::Busy {
                path: address.into(),
            });
        }

        Ok(Self {
            session,
            key,
            _holder: holder,
        })
    }

    /// Fails if the connection has ended, because the lock has ended with it.
    pub(super) fn check(&self) -> Result<(), StorageError> {
        self.session.execute("select")
    }
}

fn holder(
    databases: &PgDatabases,
    connection: &str,
    address: &str,
) -> Result<Arc<PgSession>, StorageError> {
    let mut holders = runi_model::lock(&databases.holders);
    if let Some(open) = holders
        .get(connection)
        .and_then(Weak::upgrade)
        .filter(|open| !open.client().is_closed())
    {
        return Ok(open);
    }
    let new = Arc::new(databases.session(connection, "write", address)?);
    holders.insert(connection.to_owned(), Arc::downgrade(&new));
    Ok(new)
}

impl Drop for PgTableLock {
    fn drop(&mut self) {
        if let Err(error) = self.session.query(
            "select pg_advisory_unlock(hashtextextended($1, 0))",
            &[&self.key],
        ) {
            tracing::debug!(%error, "the lock was released with its connection");
        }
    }
}
