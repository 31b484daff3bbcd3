//! The schema `runi`: the log of loads, the checkpoints of sinks, and the markers of intervals.
//!
//! Positions and markers refer to their table as `regclass`. So a new table with the name of a
//! dropped one has none, and a dump keeps them.

use super::session::PgSession;
use super::{PgTableName, catalog};
use runi_io::StorageError;
use runi_io::sink::NewCheckpoint;
use serde::{Deserialize, Serialize};

pub(super) const STATE: &str = "runi";

/// The writer ID in `positions` whose ID is the fingerprint of the key with which the keys of the
/// rows are hashed.
pub(super) const MASK_KEY: &str = "mask key";

/// Creates the schema with its tables, unless they exist.
pub(super) fn create(session: &PgSession, sink: &str) -> Result<(), StorageError> {
    if exists(session)? {
        return Ok(());
    }
    // Without the lock, `if not exists` fails when another session creates the same.
    let created = session.execute(format!(
        "select pg_advisory_xact_lock(hashtextextended('runi state', 0)); do $$ begin if \
         to_regnamespace('{STATE}') is null then create schema {STATE}; end if; end $$; create \
         table if not exists {STATE}.loads (number bigint generated always as identity primary \
         key, id uuid not null unique, target text not null, series text not null, inputs text, \
         scenario text, run text not null, rows bigint not null, xid xid, loaded_at timestamptz \
         not null default now()); create index if not exists loads_of_series on {STATE}.loads \
         (target, series, number); create table if not exists {STATE}.intervals (series text not \
         null, note text not null, target regclass, primary key (series, note)); create table if \
         not exists {STATE}.positions (target regclass, series text, id bigint not null, \
         position bytea not null, primary key (target, series))"
    ));
    created.map_err(|error| {
        let next = format!(
            "Runi keeps a log of its loads in the schema `{STATE}`; create it with \
                 `create schema {STATE} authorization USER`"
        );
        StorageError::sink(sink, format!("{error}; {next}"))
    })
}

fn exists(session: &PgSession) -> Result<bool, StorageError> {
    catalog::exists(session, &format!("{STATE}.positions"))
}

/// The name of the batches of a sink, or of the markers at a table.
pub(super) fn writer_id(writer_id: &str, part: &str) -> String {
    blake3::hash(format!("{writer_id}\0{part}").as_bytes())
        .to_hex()
        .to_string()
}

/// A checkpoint that a load stores.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct PgCheckpoint {
    #[serde(rename = "series")]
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
            format!("delete from {STATE}.positions where target = to_regclass($1) and series = $2"),
            &[&table, &self.writer_id],
        )?;
        let insert = format!(
            "insert into {STATE}.positions values (to_regclass($1), $2, {}, decode($3, 'hex'))",
            self.id
        );
        session
            .query(insert, &[&table, &self.writer_id, &self.hex])
            .map(drop)
    }
}

/// A column of the checkpoint of a sink: `id` or `checkpoint`.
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
        "select {column} from {STATE}.positions where target = to_regclass($1) and series = $2"
    );
    let rows = session.query(query, &[&table.to_string(), writer_id])?;
    rows.first()
        .map(|row| row.try_get(0))
        .transpose()
        .map_err(|error| session.failed(&error))
}

/// `target` is null if each interval has a table of its own.
pub(super) fn markers(
    session: &PgSession,
    table: &PgTableName,
    of: &str,
) -> Result<Vec<String>, StorageError> {
    if !exists(session)? {
        return Ok(Vec::new());
    }
    let (table, query) = (
        table.to_string(),
        format!(
            "select note from {STATE}.intervals where series = $2 and target is not distinct \
             from to_regclass($1)"
        ),
    );
    let rows = session.query(query, &[&table, &writer_id(of, &table)])?;
    rows.iter()
        .map(|row| row.try_get(0))
        .collect::<Result<_, _>>()
        .map_err(|error| session.failed(&error))
}

pub(super) fn add_marker(
    session: &PgSession,
    table: &PgTableName,
    of: &str,
    marker: &str,
) -> Result<(), StorageError> {
    let table = table.to_string();
    let insert = format!(
        "insert into {STATE}.intervals values ($2, $3, to_regclass($1)) on conflict do nothing"
    );
    session
        .query(insert, &[&table, &writer_id(of, &table), marker])
        .map(drop)
}
