//! The snapshot that all sources of a run share.
//!
//! DDL is [not MVCC-safe](https://www.postgresql.org/docs/current/mvcc-caveats.html): a table that
//! was truncated, rewritten or swapped after a snapshot was taken appears empty in it. Locking
//! first is not enough, because `lock table` reaches neither materialized views nor the tables
//! behind a function. So each reader validates the relations that its query actually locked.

use super::PgTableName;
use super::session::{PgSession, io_error};
use runi_io::{StaleSnapshot, StorageError};
use std::io;
use tokio_postgres::Client;

/// Returns a row if a relation that this connection has locked was redefined after its snapshot.
///
/// Catalog tables are read as of the snapshot, whereas catalog functions see the current state.
/// A replaced view or a removed partition shows as a catalog row whose deletion has committed.
/// OIDs below 16384 are built in, and the `age` arithmetic widens an `xid` to an `xid8`.
const REDEFINED_RELATIONS: &str = "
    with locked as (
        select relation, identity
        from pg_locks, pg_identify_object('pg_class'::regclass, relation, 0)
        where pid = pg_backend_pid() and locktype = 'relation' and relation >= 16384
            and type in ('table', 'view', 'materialized view', 'foreign table')
    ), definitions as (
        select xmax as deleter from pg_rewrite where ev_class in (select relation from locked)
        union all
        select xmax from pg_inherits where inhparent in (select relation from locked)
    )
    select from locked
        left join pg_class on pg_class.oid = relation
        left join pg_namespace on pg_namespace.oid = relnamespace
    where nullif(relfilenode, 0) is distinct from pg_relation_filenode(relation)
        or identity is distinct from quote_ident(nspname) || '.' || quote_ident(relname)
    union all
    select from definitions, pg_snapshot_xmin(pg_current_snapshot()) oldest
    where case when age(deleter) <= age(oldest::xid) then 'committed' =
        pg_xact_status((oldest::text::int8 + age(oldest::xid) - age(deleter))::text::xid8) end";

/// A transaction whose view of the database other connections share. Dropping it ends the
/// transaction.
#[derive(Debug)]
pub(super) struct PgSnapshot {
    pub(super) session: PgSession,
    id: String,
    /// The statement with which the other connections get its lock, if it has one.
    lock: String,
}

impl PgSnapshot {
    pub(super) fn take(session: PgSession) -> Result<Self, StorageError> {
        session.execute("begin isolation level repeatable read read only")?;
        Self::export(session)
    }

    /// Locks the table first. A table that is rewritten after a snapshot was taken is empty in this
    /// snapshot.
    pub(super) fn of_table(session: PgSession, table: &PgTableName) -> Result<Self, StorageError> {
        session.execute(format!(
            "begin isolation level repeatable read read only; lock table \
             {table} in access share mode"
        ))?;
        // Readers must not queue behind a statement that waits for this lock. The server cannot
        // detect that deadlock, and the table would be unusable.
        Ok(Self {
            lock: format!("lock table {table} in access share mode nowait;"),
            ..Self::export(session)?
        })
    }

    /// Starts a transaction with this snapshot on `reader`, and locks all that `query` reads.
    ///
    /// # Errors
    /// [`StaleSnapshot`] if the snapshot cannot see the rows of `query`.
    pub(super) fn import(&self, reader: &PgSession, query: &str) -> Result<(), StorageError> {
        reader.execute(format!(
            "begin isolation level repeatable read read only; set transaction snapshot '{}'; \
             set local max_parallel_workers_per_gather = 0; {} {query} limit 0",
            self.id, self.lock
        ))?;

        let client = reader.client();
        let validated = reader.wait(async move { Ok(validate(&client).await) })?;
        validated.map_err(StorageError::io("read", reader.address()))
    }

    /// The start of the transaction, in microseconds since 1970.
    pub(super) fn time(&self) -> Result<i64, StorageError> {
        let query = "select (extract(epoch from now()) * 1000000)::int8";
        self.session.count(query.to_owned(), &[])
    }

    fn export(session: PgSession) -> Result<Self, StorageError> {
        let rows = session.query("select pg_export_snapshot()", &[])?;
        let id = rows
            .first()
            .map_or(Ok(String::new()), |row| row.try_get(0))
            .map_err(|error| session.failed(&error))?;
        Ok(Self {
            session,
            id,
            lock: String::new(),
        })
    }
}

/// A time in microseconds since 1970, as the text of a `timestamptz`.
pub(super) fn time_text(time: i64) -> String {
    let time = chrono::DateTime::from_timestamp_micros(time);
    time.unwrap_or_default().to_rfc3339()
}

/// Fails with [`StaleSnapshot`] if the transaction of `client` may have missed rows so far.
pub(super) async fn validate(client: &Client) -> io::Result<()> {
    match client.query(REDEFINED_RELATIONS, &[]).await {
        Ok(rows) if rows.is_empty() => Ok(()),
        Ok(_) => Err(StaleSnapshot.into()),
        Err(error) => Err(io_error(&error)),
    }
}
