//! The replication slot of a stream. Reading does not move it, so a batch that fails can be read
//! again.
//!
//! A slot cannot store metadata. But WAL offsets are multiples of eight, and Runi advances a slot
//! to one byte before an offset. An odd offset therefore means that outputs depend on the slot, and
//! an even one that no snapshot has been committed yet.

use super::pgoutput::PgOutputDecoder;
use super::{PUBLICATION, first, problem};
use crate::postgres::PgTableName;
use crate::postgres::session::PgSession;
use futures::TryStreamExt;
use runi_io::StorageError;
use runi_io::runtime::wait;
use runi_io::source::FeedLimits;
use runi_model::diagnostics::changes::{NO_DECODING, NO_PRIVILEGE, SLOT_GROWS, SLOT_IN_USE};
use runi_model::text::bytes;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error, Row};

/// How long to wait for a slot that another session uses. A killed process releases it when its
/// query ends.
const SLOT_TIMEOUT: Duration = Duration::from_secs(5);

/// A slot that keeps more bytes causes a warning.
const LARGE: u64 = 1 << 30;

const AHEAD: &str = "is ahead of the outputs. If another copy of the workspace runs this stream, \
     give each an environment of its own. Otherwise the outputs were restored or deleted";

pub(super) struct ReplicationSlot {
    session: PgSession,
    /// Derived by Runi, so that a scenario cannot advance or drop another application's slot. It
    /// contains only letters, digits and `_`.
    name: String,
    /// As in SQL.
    user: String,
}

#[derive(Debug, Default)]
pub(super) struct SlotState {
    /// It sends the transactions that commit from this offset on.
    pub(super) confirmed: u64,
    /// The bytes of the log that it keeps.
    pub(super) retained: u64,
    is_valid: bool,
}

fn lsn(offset: u64) -> String {
    format!("'{:X}/{:X}'", offset >> 32, offset as u32)
}

/// A slot no longer has all the changes that a stream needs.
#[derive(Debug, thiserror::Error)]
#[error("the replication slot `{name}` {why}")]
pub(super) struct SlotLost {
    name: String,
    why: &'static str,
}

impl ReplicationSlot {
    /// Fails if the server cannot decode its log.
    pub(super) fn new(
        session: PgSession,
        writer_id: &str,
        table: &PgTableName,
    ) -> Result<Self, StorageError> {
        let found = session.query(
            "select current_setting('wal_level'), pg_is_in_recovery(), quote_ident(current_user)",
            &[],
        )?;
        let level: String = first(&session, &found, 0)?;
        if first(&session, &found, 1)? {
            return Err(problem(
                &NO_DECODING,
                session.address(),
                "the server is a standby; connect to the primary",
            ));
        }
        if level != "logical" {
            let why = format!(
                "`wal_level` is `{level}`; run `alter system set wal_level = logical`, and \
                 restart the server"
            );
            return Err(problem(&NO_DECODING, session.address(), &why));
        }

        let words: String = writer_id
            .chars()
            .map(|c| {
                if c.is_ascii_alphanumeric() {
                    c.to_ascii_lowercase()
                } else {
                    '_'
                }
            })
            .take(45)
            .collect();
        // Slots belong to the whole server, and its address may change.
        let database = session.address().rsplit('/').nth(1).unwrap_or_default();
        let mark = blake3::hash(format!("{writer_id}\0{database}\0{table}").as_bytes()).to_hex();
        let name = format!("runi_{words}_{}", mark.get(..12).unwrap_or_default());
        Ok(Self {
            user: first(&session, &found, 2)?,
            name,
            session,
        })
    }

    /// The offset up to which the log is on the disk.
    pub(super) fn end(&self) -> Result<u64, StorageError> {
        first(
            &self.session,
            &self
                .session
                .query("select (pg_current_wal_flush_lsn() - '0/0')::int8", &[])?,
            0,
        )
        .map(i64::unsigned_abs)
    }

    /// The state of the slot, or `None` if it does not exist.
    pub(super) fn state(&self) -> Result<Option<SlotState>, StorageError> {
        let session = &self.session;
        let found = session.query(
            "select coalesce(confirmed_flush_lsn - '0/0', 0)::int8, \
             greatest(pg_current_wal_lsn() - restart_lsn, 0)::int8, (wal_status <> 'lost' and \
             confirmed_flush_lsn is not null and plugin = 'pgoutput' and to_jsonb(s) ->> \
             'invalidation_reason' is null) is true from pg_replication_slots s where \
             slot_name::text = $1",
            &[&self.name],
        )?;
        if found.is_empty() {
            return Ok(None);
        }
        let number = |column| first(session, &found, column).map(i64::unsigned_abs);
        Ok(Some(SlotState {
            confirmed: number(0)?,
            retained: number(1)?,
            is_valid: first(session, &found, 2)?,
        }))
    }

    /// Its state if it has all changes from `offset` on.
    pub(super) fn at(&self, offset: u64) -> Result<Result<SlotState, SlotLost>, StorageError> {
        let why = match self.state()? {
            None => "does not exist any more",
            Some(state) if !state.is_valid => {
                "was invalidated by the server, probably because of `max_slot_wal_keep_size`"
            }
            Some(state) if state.confirmed > offset => AHEAD,
            Some(_) if self.end()? < offset => {
                "is on a server that was restored to an earlier time"
            }
            Some(state) => return Ok(Ok(state)),
        };
        Ok(Err(SlotLost {
            name: self.name.clone(),
            why,
        }))
    }

    /// See [`ChangeFeed::has_other_outputs`](runi_io::source::ChangeFeed::has_other_outputs).
    pub(super) fn has_other_outputs(&self, known: u64) -> Result<Option<String>, StorageError> {
        let is_taken = self.state()?.is_some_and(|state| {
            state.is_valid && state.confirmed % 2 == 1 && state.confirmed > known
        });
        Ok(is_taken.then(|| format!("the replication slot `{}` {AHEAD}", self.name)))
    }

    /// Warns about retained WAL for all of Runi's slots in this database. Nothing else would report
    /// the slot of a removed or renamed scenario.
    pub(super) fn warnings(&self) -> Result<Vec<String>, StorageError> {
        let query = format!(
            "select slot_name::text, kept, safe_wal_size from pg_replication_slots, \
             cast(pg_current_wal_lsn() - restart_lsn as int8) kept where \
             starts_with(slot_name::text, 'runi_') and database = current_database() and (kept > \
             {LARGE} or kept > safe_wal_size) order by 1"
        );

        let warning = |row: &Row| -> Result<String, Error> {
            let name: String = row.try_get(0)?;
            let kept = bytes(row.try_get::<_, i64>(1)?.unsigned_abs());
            let danger = match row.try_get::<_, Option<i64>>(2)? {
                Some(room) => format!(
                    "and the server gives it up after {} more",
                    bytes(u64::try_from(room).unwrap_or(0))
                ),
                None => "which fills the disk of the server".to_owned(),
            };
            let next = if name == self.name {
                "run the stream more often, and end long transactions".to_owned()
            } else {
                format!(
                    "it belongs to another stream; if that is gone, run \
                     `select pg_drop_replication_slot('{name}')`"
                )
            };
            Ok(format!(
                "{}: the replication slot `{name}` keeps {kept} of WAL, {danger}; {next}",
                SLOT_GROWS.id
            ))
        };

        self.session
            .query(query, &[])?
            .iter()
            .map(warning)
            .collect::<Result<_, _>>()
            .map_err(|error| self.session.failed(&error))
    }

    /// Creates the slot unless it works. Returns an offset from which it has all changes. An
    /// existing slot stays where it is, because the snapshot may never be committed.
    pub(super) fn start(&self) -> Result<u64, StorageError> {
        let name = &self.name;
        if !self.state()?.is_some_and(|state| state.is_valid) {
            self.execute(&format!(
                "select pg_drop_replication_slot(slot_name) from \
                 pg_replication_slots where slot_name = '{name}'"
            ))?;
            self.execute(&format!(
                "select pg_create_logical_replication_slot('{name}', 'pgoutput')"
            ))?;
        }
        let (confirmed, started) = (self.state()?.unwrap_or_default().confirmed, Instant::now());
        // A slot cannot go back. So it can only get an odd offset if the log has grown, for which a
        // commit is enough.
        if self.end()? <= confirmed {
            self.session.execute("select pg_current_xact_id()")?;
        }
        while self.end()? <= confirmed && started.elapsed() < SLOT_TIMEOUT {
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(self.end()?.max(confirmed))
    }

    pub(super) fn advance(&self, offset: u64) -> Result<(), StorageError> {
        let name = &self.name;
        let to = lsn(offset.saturating_sub(1));
        self.execute(&format!(
            "select pg_replication_slot_advance(slot_name, {to}) from pg_replication_slots where \
             slot_name = '{name}' and confirmed_flush_lsn <= {to}"
        ))
    }

    /// Gives the messages about the tables `ids` to a decoder.
    pub(super) fn peek(
        &self,
        ids: &[u32],
        bounds: FeedLimits,
        new: &dyn Fn() -> PgOutputDecoder,
    ) -> Result<PgOutputDecoder, StorageError> {
        let ids = ids.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        // The rows of other tables stay on the server. The messages `D`, `I` and `U` begin with the
        // ID of their table.
        let query = format!(
            "select data, number from pg_logical_slot_peek_binary_changes('{}', {}, {}, \
             'proto_version', '1', 'publication_names', '{PUBLICATION}') with ordinality c(lsn, \
             xid, data, number) where get_byte(data, 0) not in (68, 73, 85) or substring(data \
             from 2 for 4) in (select oidsend(id) from unnest('{{{ids}}}'::oid[]) id) order by \
             number",
            self.name,
            lsn(bounds.end),
            bounds.changes
        );

        self.request(|client| {
            let (query, mut decoder) = (query.clone(), new());
            async move {
                let mut rows = Box::pin(
                    client
                        .query_raw(query.as_str(), Vec::<String>::new())
                        .await?,
                );
                while let Some(row) = rows.try_next().await? {
                    if !decoder.add(row.try_get(0)?, row.try_get::<_, i64>(1)?.unsigned_abs()) {
                        break;
                    }
                }
                Ok(decoder)
            }
        })
    }

    fn execute(&self, sql: &str) -> Result<(), StorageError> {
        self.request(|client| {
            let sql = sql.to_owned();
            async move { client.batch_execute(&sql).await }
        })
    }

    /// Sends a request that needs exclusive use of the slot.
    fn request<T: Send + 'static, F>(
        &self,
        request: impl Fn(Arc<Client>) -> F,
    ) -> Result<T, StorageError>
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let started = Instant::now();
        let Self {
            session,
            name,
            user,
        } = self;

        loop {
            let error = match wait(request(session.client()))
                .map_err(StorageError::io("read", session.address()))?
            {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };

            let (code, why) = match error.code() {
                Some(&SqlState::OBJECT_IN_USE) if started.elapsed() < SLOT_TIMEOUT => {
                    std::thread::sleep(Duration::from_millis(100));
                    continue;
                }
                Some(&SqlState::OBJECT_IN_USE) => {
                    let next = format!(
                        "`select active_pid from pg_replication_slots where slot_name = '{name}'` \
                         shows which one"
                    );
                    (
                        &SLOT_IN_USE,
                        format!("another session uses the replication slot `{name}`; {next}"),
                    )
                }
                Some(&SqlState::INSUFFICIENT_PRIVILEGE) => (
                    &NO_PRIVILEGE,
                    format!(
                        "the user may not use replication slots; run \
                         `alter role {user} replication`"
                    ),
                ),
                Some(&SqlState::CONFIGURATION_LIMIT_EXCEEDED)
                    if error
                        .as_db_error()
                        .is_some_and(|error| error.hint().is_some()) =>
                {
                    (
                        &NO_DECODING,
                        "the server has no free replication slot; drop one of \
                     `pg_replication_slots`, or raise `max_replication_slots`"
                            .to_owned(),
                    )
                }
                _ => return Err(session.failed(&error)),
            };
            return Err(problem(code, session.address(), &why));
        }
    }
}
