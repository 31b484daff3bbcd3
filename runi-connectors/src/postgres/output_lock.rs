//! Locks tables, so that only one process writes to each of them.
//!
//! A lock is an advisory lock. One connection holds all those of a database, and the server counts
//! how often it has taken each. So the runs of one process can share a table, and need no other
//! connection while they compute their rows.

use super::session::PgSession;
use super::{PgDatabases, PgTableName};
use runi_io::StorageError;
use std::sync::{Arc, Weak};

/// The right to write to a table, until it is dropped.
#[derive(Debug)]
pub(super) struct PgTableLock {
    /// Other sinks use its connection, too. So it must not start a transaction, or wait for the
    /// lock of a table.
    pub(super) session: PgSession,
    key: String,
    /// Lets other sinks find the connection.
    _holder: Arc<PgSession>,
}

impl PgTableLock {
    /// # Errors
    /// [`StorageError::Busy`] if another process has locked the table.
    pub(super) fn take(
        databases: &PgDatabases,
        connection: &str,
        address: &str,
        table: &PgTableName,
    ) -> Result<Self, StorageError> {
        let holder = holder(databases, connection, address)?;
        let (session, key) = (holder.about(address), format!("runi {table}"));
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
            tracing::debug!(%error, "the claim has ended with its connection");
        }
    }
}
