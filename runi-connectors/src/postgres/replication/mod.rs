//! The changes of a table, through logical decoding. `docs/adr/0086-followers-get-old-and-new-rows.md` has the reasons.
//!
//! ```text
//! published  whether the server sends all changes of the table, with the old rows
//! slot       the replication slot, which keeps the log until all outputs have it
//! pgoutput   decodes the messages, and sums up their changes
//! values     gives the changed rows the form that the rows of a snapshot have
//! ```

mod pgoutput;
mod published;
mod slot;
mod values;

use super::session::Session;
use super::snapshot::Snapshot;
use super::{Databases, Table, read};
use pgoutput::{Decoder, Stop};
use published::Published;
use runi_io::source::{
    Bounds, ChangeFeed, Changes, Cursor, Included, Next, OpenSource, ReadOptions, SourceSpec,
};
use runi_io::{Blame, StorageError};
use runi_model::diagnostic::Code;
use slot::Slot;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio_postgres::Row;
use tokio_postgres::types::FromSqlOwned;

/// The only publication that Runi reads. A scenario cannot name another, so the owners of the tables decide which of them can be followed.
const PUBLICATION: &str = "runi";

/// How often a snapshot gives way to statements that lock its table.
const ATTEMPTS: usize = 20;

pub(super) struct Feed {
    databases: Arc<Databases>,
    connection: String,
    table: Table,
    session: Session,
    slot: Slot,
}

fn problem(code: &Code, address: &str, message: &str) -> StorageError {
    // A retry does not bring a lost slot back.
    let category = if code.id == runi_model::diagnostics::changes::SLOT_LOST.id {
        Blame::Data
    } else {
        Blame::Environment
    };
    StorageError::External {
        category,
        code: code.id,
        message: format!("cannot follow `{address}`: {message}"),
    }
}

/// A value of the first row of a result.
fn first<T: FromSqlOwned>(
    session: &Session,
    rows: &[Row],
    column: usize,
) -> Result<T, StorageError> {
    let row = rows
        .first()
        .ok_or_else(|| StorageError::bug("cannot follow a table", "a query has no result"))?;
    row.try_get(column).map_err(|error| session.failed(&error))
}

impl Feed {
    /// `series` names the stream.
    pub(super) fn open(
        databases: &Arc<Databases>,
        connection: &str,
        table: Table,
        address: &str,
        series: &str,
    ) -> Result<Self, StorageError> {
        let session = databases.session(connection, "read", address)?;
        let slot = Slot::new(session.about(address), series, &table)?;
        Ok(Self {
            databases: Arc::clone(databases),
            connection: connection.to_owned(),
            table,
            session,
            slot,
        })
    }

    /// Waits until the transactions have ended that have written something by now.
    fn outwait(&self, interrupt: &AtomicBool) -> Result<(), StorageError> {
        let session = &self.session;
        let own: i64 = first(
            session,
            &session.query("select pg_current_xact_id()::text::int8", &[])?,
            0,
        )?;

        let mut tells_at = Instant::now() + Duration::from_secs(2);
        loop {
            let oldest: i64 = first(
                session,
                &session.query(
                    "select pg_snapshot_xmin(pg_current_snapshot())::text::int8",
                    &[],
                )?,
                0,
            )?;
            if oldest > own {
                return Ok(());
            }
            if interrupt.load(Relaxed) {
                return Err(StorageError::Interrupted);
            }

            if Instant::now() > tells_at {
                let (address, id) = (session.address(), oldest as u32);
                tracing::warn!(
                    target: "runi::waiting",
                    "for a transaction to end before the snapshot of `{address}`: `select * from pg_stat_activity where backend_xid = '{id}'`"
                );
                tells_at += Duration::from_secs(60);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Starts to read the table. If a statement such as `truncate` comes between the locks of two connections, it goes first.
    fn read(&self, spec: &SourceSpec<'_>) -> Result<(Arc<Snapshot>, OpenSource), StorageError> {
        let connect = || {
            self.databases
                .session(&self.connection, "read", &spec.location.path)
        };
        let mut attempts = 0;
        loop {
            attempts += 1;
            let snapshot = Arc::new(Snapshot::of_table(connect()?, &self.table)?);
            match read::open(
                spec,
                &self.table,
                &snapshot,
                &connect,
                &ReadOptions::default(),
            ) {
                Err(StorageError::Io { source, .. })
                    if source.kind() == ErrorKind::ResourceBusy && attempts < ATTEMPTS => {}
                rows => return Ok((snapshot, rows?)),
            }
        }
    }
}

impl ChangeFeed for Feed {
    fn end(&self) -> Result<u64, StorageError> {
        self.slot.end()
    }

    fn has_other_outputs(&self, known: Option<&Cursor>) -> Result<Option<String>, StorageError> {
        self.slot
            .has_other_outputs(known.map_or(0, |cursor| cursor.offset))
    }

    fn snapshot(
        &self,
        spec: &SourceSpec<'_>,
        interrupt: &AtomicBool,
    ) -> Result<Changes, StorageError> {
        let table = &self.table;
        let published = Published::find(&self.session, table, spec)?;

        // A transaction from before the publication cannot be decoded.
        self.outwait(interrupt)?;
        let offset = self.slot.start()?;
        // A transaction writes its commit to the log before others see it. So one before `offset` could still be missing in the snapshot.
        self.outwait(interrupt)?;

        let (snapshot, rows) = self.read(spec)?;
        let session = &snapshot.session;
        let found = session.query(
            format!(
                "select (select count(*) from {table}), (pg_current_wal_insert_lsn() - '0/0')::int8, pg_snapshot_xmax(s)::text::int8, \
                 array(select pg_snapshot_xip(s)::text::int8) from pg_current_snapshot() s"
            ),
            &[],
        )?;

        let number = |column| first(session, &found, column).map(i64::unsigned_abs);
        // The log has only the lower half of an ID.
        let open = first::<Vec<i64>>(session, &found, 3)?
            .into_iter()
            .map(|id| id as u32)
            .collect();
        let included = Included {
            end: number(1)?,
            next: number(2)? as u32,
            open,
        };

        let state = self.slot.state()?.unwrap_or_default();
        Ok(Changes {
            rows,
            count: number(0)?,
            cursor: Cursor {
                offset,
                table: published.digest,
                included: Some(included),
            },
            retained: state.retained,
            warnings: self.slot.warnings()?,
        })
    }

    fn changes(
        &self,
        spec: &SourceSpec<'_>,
        from: &Cursor,
        bounds: Bounds,
    ) -> Result<Next, StorageError> {
        let published = Published::find(&self.session, &self.table, spec)?;
        let state = match self.slot.at(from.offset)? {
            Ok(state) => state,
            Err(lost) => return Ok(Next::Lost(lost.to_string())),
        };
        if published.digest != from.table {
            return Ok(Next::Reload(
                "its columns, its partitions or its publication have changed".to_owned(),
            ));
        }

        // The limit of a batch would also count the changes that the stream has already.
        if state.confirmed + 1 < from.offset {
            self.confirm(from)?;
        }

        let new = || {
            Decoder::new(
                published.names(),
                published.ids.clone(),
                from.clone(),
                bounds,
            )
        };
        let decoder = if bounds.end > from.offset {
            self.slot.peek(&published.ids, bounds, &new)?
        } else {
            new()
        };
        // Another process may have moved the slot in between.
        if let Err(lost) = self.slot.at(from.offset)? {
            return Ok(Next::Lost(lost.to_string()));
        }

        let (changed, offset) = match decoder.finish() {
            Ok(finished) => finished,
            Err(Stop::Reload(why)) => return Ok(Next::Reload(why.to_owned())),
            Err(Stop::Damaged) => {
                return Err(StorageError::bug(
                    "cannot follow a table",
                    "a message of the server cannot be decoded",
                ));
            }
        };

        let included = from
            .included
            .clone()
            .filter(|included| offset < included.end);
        let (count, cursor) = (
            changed.len() as u64,
            Cursor {
                offset,
                table: from.table.clone(),
                included,
            },
        );
        let Some(rows) = values::open(&self.session, spec, published, &changed)? else {
            return Ok(Next::Reload(
                "its types do not accept the values of a changed row any more".to_owned(),
            ));
        };
        Ok(Next::Changes(Box::new(Changes {
            rows,
            count,
            cursor,
            retained: state.retained,
            warnings: self.slot.warnings()?,
        })))
    }

    fn confirm(&self, cursor: &Cursor) -> Result<(), StorageError> {
        self.slot.advance(cursor.offset)
    }
}
