//! The schema `runi`: the log of loads, the checkpoints of sinks, and the markers of intervals.
//!
//! Checkpoints and markers refer to their table as `regclass`, so a new table with the name of a
//! dropped one has none, and a dump preserves them.

use super::session::PgSession;
use super::{PgTableName, catalog};
use runi_io::StorageError;
use runi_io::sink::NewCheckpoint;
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;

pub(super) const STATE: &str = "runi";

/// The reserved writer ID in `checkpoints` that stores the fingerprint of the mask key.
pub(super) const MASK_KEY: &str = "mask key";

/// Creates the schema with its tables, unless they exist.
pub(super) fn create(session: &PgSession, sink: &str) -> Result<(), StorageError> {
    if exists(session)? {
        return Ok(());
    }
    // Without the lock, `if not exists` fails when another session creates the same.
    let created = session.execute(format!(
        "select pg_advisory_xact_lock(hashtextextended('runi state', 0)); \
         do $$ begin if to_regnamespace('{STATE}') is null then create schema {STATE}; end if; \
         end $$; \
         create table if not exists {STATE}.loads (number bigint generated always as identity \
         primary key, id uuid not null unique, target text not null, writer_id text not null, \
         inputs text, scenario text, run text not null, rows bigint not null, xid xid, \
         loaded_at timestamptz not null default now()); \
         create index if not exists loads_by_writer on {STATE}.loads (target, writer_id, number); \
         create table if not exists {STATE}.intervals (writer_id text not null, \
         note text not null, target regclass, primary key (writer_id, note)); \
         create table if not exists {STATE}.checkpoints (target regclass, writer_id text, \
         id bigint not null, bytes bytea not null, primary key (target, writer_id))"
    ));
    created.map_err(|error| {
        let is_rejection = matches!(&error, StorageError::Io { source, .. } if matches!(
            source.kind(),
            ErrorKind::PermissionDenied | ErrorKind::InvalidData
        ));
        if !is_rejection {
            return error;
        }

        let next = format!(
            "Runi keeps a log of its loads in the schema `{STATE}`; create it with \
                 `create schema {STATE} authorization USER`"
        );
        StorageError::sink(sink, format!("{error}; {next}"))
    })
}

fn exists(session: &PgSession) -> Result<bool, StorageError> {
    catalog::exists(session, &format!("{STATE}.checkpoints"))
}

/// Derives the stored ID for a sink's batches, checkpoints or markers.
pub(super) fn writer_id(writer_id: &str, part: &str) -> String {
    blake3::hash(format!("{writer_id}\0{part}").as_bytes())
        .to_hex()
        .to_string()
}

/// A checkpoint that a load stores.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct PgCheckpoint {
    writer_id: String,
    id: i64,
    hex: String,
}

impl PgCheckpoint {
    pub(super) fn new(writer_id: String, new: &NewCheckpoint) -> Self {
        Self {
            writer_id,
            id: new.id,
            hex: hex::encode(&new.bytes),
        }
    }

    pub(super) fn store(
        &self,
        session: &PgSession,
        table: &PgTableName,
    ) -> Result<(), StorageError> {
        let table = table.to_string();
        session.query(
            format!(
                "delete from {STATE}.checkpoints where target = to_regclass($1) and writer_id = $2"
            ),
            &[&table, &self.writer_id],
        )?;
        let insert = format!(
            "insert into {STATE}.checkpoints values (to_regclass($1), $2, {}, decode($3, 'hex'))",
            self.id
        );
        session
            .query(insert, &[&table, &self.writer_id, &self.hex])
            .map(drop)
    }
}

/// Reads one column of a sink's checkpoint: `id` or `bytes`.
pub(super) fn checkpoint<T>(
    session: &PgSession,
    table: &PgTableName,
    writer_id: &str,
    column: &str,
) -> Result<Option<T>, StorageError>
where
    T: for<'a> tokio_postgres::types::FromSql<'a>,
{
    if !exists(session)? {
        return Ok(None);
    }
    let query = format!(
        "select {column} from {STATE}.checkpoints where target = to_regclass($1) and writer_id = $2"
    );
    let rows = session.query(query, &[&table.to_string(), writer_id])?;
    rows.first()
        .map(|row| row.try_get(0))
        .transpose()
        .map_err(|error| session.failed(&error))
}

/// The interval markers of a writer. `target` is null if each interval has its own table.
pub(super) fn markers(
    session: &PgSession,
    table: &PgTableName,
    writer: &str,
) -> Result<Vec<String>, StorageError> {
    if !exists(session)? {
        return Ok(Vec::new());
    }
    let table = table.to_string();
    let query = format!(
        "select note from {STATE}.intervals where writer_id = $2 and target is not distinct \
             from to_regclass($1)"
    );
    let rows = session.query(query, &[&table, &writer_id(writer, &table)])?;
    rows.iter()
        .map(|row| row.try_get(0))
        .collect::<Result<_, _>>()
        .map_err(|error| session.failed(&error))
}

pub(super) fn add_marker(
    session: &PgSession,
    table: &PgTableName,
    writer: &str,
    marker: &str,
) -> Result<(), StorageError> {
    let table = table.to_string();
    let insert = format!(
        "insert into {STATE}.intervals values ($2, $3, to_regclass($1)) on conflict do nothing"
    );
    session
        .query(insert, &[&table, &writer_id(writer, &table), marker])
        .map(drop)
}
