//! Change data capture through [logical
//! decoding](https://www.postgresql.org/docs/current/logicaldecoding.html). See ADR 0086 for the
//! design.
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

use super::session::PgSession;
use super::snapshot::PgSnapshot;
use super::{PgDatabases, PgTableName, read};
use pgoutput::{DecodeStop, PgOutputDecoder};
use published::PublishedTable;
use runi_io::source::{
    ChangeBatch, ChangeFeed, FeedCursor, FeedLimits, FeedUpdate, OpenSource, ReadOptions,
    SnapshotTransactions, SourceSpec, TargetKey,
};
use runi_io::{ErrorCategory, StorageError};
use runi_model::diagnostic::DiagnosticCode;
use runi_model::diagnostics::changes::SLOT_LOST;
use runi_model::diagnostics::run::NOT_A_SOURCE_KEY;
use slot::ReplicationSlot;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio_postgres::Row;
use tokio_postgres::types::FromSqlOwned;

/// The only publication that Runi reads. A scenario cannot name another, so table owners decide
/// which tables can be streamed.
const PUBLICATION: &str = "runi";

/// How often a snapshot is retried after yielding to a statement that locks its table.
const ATTEMPTS: usize = 20;

pub(super) struct PgChangeFeed {
    databases: Arc<PgDatabases>,
    connection: String,
    table: PgTableName,
    session: PgSession,
    slot: ReplicationSlot,
    keys: Vec<TargetKey>,
}

fn problem(code: &DiagnosticCode, address: &str, message: &str) -> StorageError {
    // A retry neither brings a lost slot back, nor changes a key.
    let category = if [SLOT_LOST.id, NOT_A_SOURCE_KEY.id].contains(&code.id) {
        ErrorCategory::Data
    } else {
        ErrorCategory::Environment
    };
    StorageError::External {
        category,
        code: code.id,
        message: format!("cannot stream changes from `{address}`: {message}"),
    }
}

/// A value of the first row of a result.
fn first<T: FromSqlOwned>(
    session: &PgSession,
    rows: &[Row],
    column: usize,
) -> Result<T, StorageError> {
    let row = rows.first().ok_or_else(|| {
        StorageError::bug(
            "cannot stream changes from a table",
            "a query has no result",
        )
    })?;
    row.try_get(column).map_err(|error| session.failed(&error))
}

impl PgChangeFeed {
    /// `writer_id` names the stream.
    pub(super) fn open(
        databases: &Arc<PgDatabases>,
        connection: &str,
        table: PgTableName,
        address: &str,
        writer_id: &str,
        keys: Vec<TargetKey>,
    ) -> Result<Self, StorageError> {
        let session = databases.session(connection, "read", address)?;
        let slot = ReplicationSlot::new(session.for_table(address), writer_id, &table)?;
        Ok(Self {
            databases: Arc::clone(databases),
            connection: connection.to_owned(),
            table,
            session,
            slot,
            keys,
        })
    }

    /// Waits for all write transactions that are currently in progress.
    fn wait_for_transactions(&self, interrupt: &AtomicBool) -> Result<(), StorageError> {
        let session = &self.session;
        let own: i64 = first(
            session,
            &session.query("select pg_current_xact_id()::text::int8", &[])?,
            0,
        )?;

        let mut next_warning = Instant::now() + Duration::from_secs(2);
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

            if Instant::now() > next_warning {
                let (address, id) = (session.address(), oldest as u32);
                tracing::warn!(
                    target: "runi::waiting",
                    "for a transaction to end before the snapshot of `{address}`: \
                     `select * from pg_stat_activity where backend_xid = '{id}'`"
                );
                next_warning += Duration::from_secs(60);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Starts reading the table. If a statement such as `truncate` queues between the locks of two
    /// connections, this yields to it and retries.
    fn read(&self, spec: &SourceSpec<'_>) -> Result<(Arc<PgSnapshot>, OpenSource), StorageError> {
        let connect = || {
            self.databases
                .session(&self.connection, "read", &spec.location.path)
        };
        let mut attempts = 0;
        loop {
            attempts += 1;
            let snapshot = Arc::new(PgSnapshot::of_table(connect()?, &self.table)?);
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

impl ChangeFeed for PgChangeFeed {
    fn end(&self) -> Result<u64, StorageError> {
        self.slot.end()
    }

    fn has_other_outputs(
        &self,
        known: Option<&FeedCursor>,
    ) -> Result<Option<String>, StorageError> {
        self.slot
            .has_other_outputs(known.map_or(0, |cursor| cursor.offset))
    }

    fn snapshot(
        &self,
        spec: &SourceSpec<'_>,
        interrupt: &AtomicBool,
    ) -> Result<ChangeBatch, StorageError> {
        let table = &self.table;
        let published = PublishedTable::find(&self.session, table, spec)?;
        published.check_keys(&self.keys, self.session.address())?;

        // A transaction from before the publication cannot be decoded.
        self.wait_for_transactions(interrupt)?;
        let offset = self.slot.start()?;
        // A transaction writes its commit to the log before others see it. So one before `offset`
        // could still be missing in the snapshot.
        self.wait_for_transactions(interrupt)?;

        let (snapshot, rows) = self.read(spec)?;
        let session = &snapshot.session;
        let found = session.query(
            format!(
                "select (select count(*) from {table}), (pg_current_wal_insert_lsn() - \
                 '0/0')::int8, pg_snapshot_xmax(s)::text::int8, array(select \
                 pg_snapshot_xip(s)::text::int8) from pg_current_snapshot() s"
            ),
            &[],
        )?;

        let number = |column| first(session, &found, column).map(i64::unsigned_abs);
        // The log has only the lower half of an ID.
        let open = first::<Vec<i64>>(session, &found, 3)?
            .into_iter()
            .map(|id| id as u32)
            .collect();
        let included = SnapshotTransactions {
            end: number(1)?,
            next: number(2)? as u32,
            open,
        };

        let state = self.slot.state()?.unwrap_or_default();
        Ok(ChangeBatch {
            rows,
            count: number(0)?,
            cursor: FeedCursor {
                offset,
                time: snapshot.time()?,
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
        from: &FeedCursor,
        bounds: FeedLimits,
    ) -> Result<FeedUpdate, StorageError> {
        let published = PublishedTable::find(&self.session, &self.table, spec)?;
        published.check_keys(&self.keys, self.session.address())?;
        let state = match self.slot.at(from.offset)? {
            Ok(state) => state,
            Err(lost) => return Ok(FeedUpdate::Lost(lost.to_string())),
        };
        if published.digest != from.table {
            return Ok(FeedUpdate::Reload(
                "its columns, its partitions or its publication have changed".to_owned(),
            ));
        }

        // The limit of a batch would also count the changes that the stream has already.
        if state.confirmed + 1 < from.offset {
            self.confirm(from)?;
        }

        let new = || {
            PgOutputDecoder::new(
                published.names(),
                published.ids.clone(),
                published.has_commit_time,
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
            return Ok(FeedUpdate::Lost(lost.to_string()));
        }

        let (changed, offset, time) = match decoder.finish() {
            Ok(finished) => finished,
            Err(DecodeStop::Reload(why)) => return Ok(FeedUpdate::Reload(why.to_owned())),
            Err(DecodeStop::Damaged) => {
                return Err(StorageError::bug(
                    "cannot stream changes from a table",
                    "a message of the server cannot be decoded",
                ));
            }
        };

        let included = from
            .included
            .clone()
            .filter(|included| offset < included.end);
        let count = changed.len() as u64;
        let cursor = FeedCursor {
            offset,
            time,
            table: from.table.clone(),
            included,
        };
        let Some(rows) = values::open(&self.session, spec, published, &changed)? else {
            return Ok(FeedUpdate::Reload(
                "its types do not accept the values of a changed row any more".to_owned(),
            ));
        };
        Ok(FeedUpdate::Changes(Box::new(ChangeBatch {
            rows,
            count,
            cursor,
            retained: state.retained,
            warnings: self.slot.warnings()?,
        })))
    }

    fn confirm(&self, cursor: &FeedCursor) -> Result<(), StorageError> {
        self.slot.advance(cursor.offset)
    }
}
