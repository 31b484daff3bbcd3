//! The load of one table, inside of the transaction for all tables of a database.
//!
//! The transaction also adds a row to the load log, which makes a replayed commit idempotent, and
//! tells the next run what the table already has.

use super::PgTableName;
use super::catalog::{self, PgRelation};
use super::changes::{DeleteScope, PgChanges, check_cascades};
use super::columns::{self, PgStagedColumn};
use super::erase::ERASED;
use super::provenance::{appended_by, xid_of_append};
use super::session::{PgSession, PgStagedRows};
use super::state::{self, MASK_KEY, PgCheckpoint, STATE};
use runi_io::StorageError;
use runi_io::sink::{
    BatchDecision, BatchIdentity, CommitOutcome, LastBatch, NO_CHECKPOINT, NewCheckpoint, SinkSpec,
    TableState,
};
use runi_model::ir::WriteMode;
use runi_model::record::NotWritten;
use runi_model::sql::literal;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

const CHANGED: &str = "was not written: another writer changed it while the run published";

/// A prepared load of a PostgreSQL table. It holds no statements, because the table may change
/// before recovery.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PgLoad {
    pub(super) id: Uuid,
    pub(super) connection: String,
    pub(super) address: String,
    pub(super) sink: String,
    pub(super) run: String,
    table: PgTableName,
    /// The staged file, relative to the workspace, which may be moved.
    pub(super) file: String,
    pub(super) digest: String,
    pub(super) rows: u64,
    columns: Vec<PgStagedColumn>,
    mode: WriteMode,
    key_is_unique: bool,
    #[serde(skip)]
    rerun: bool,
    /// Whether the table did not exist when the load was prepared.
    is_new: bool,
    writer_id: String,
    inputs: Option<String>,
    scenario: Option<String>,
    /// The last load of the table before this one.
    before: Option<i64>,
    /// The last load of the same writer.
    previous_of_writer: Option<i64>,
    checkpoints: Vec<PgCheckpoint>,
    /// An earlier load whose rows are replaced, even though the sink appends.
    replaces: Option<PreviousLoad>,
    /// Whether the table has these rows already.
    is_unchanged: bool,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct PreviousLoad {
    number: i64,
    rows: i64,
}

impl PgLoad {
    pub(super) fn new(
        spec: &SinkSpec<'_>,
        connection: &str,
        table: PgTableName,
        columns: Vec<PgStagedColumn>,
        file: String,
    ) -> Self {
        Self {
            id: Uuid::now_v7(),
            connection: connection.to_owned(),
            address: spec.location.path.clone(),
            sink: spec.name.to_owned(),
            run: spec.run_id.to_owned(),
            table,
            file,
            digest: String::new(),
            rows: 0,
            columns,
            mode: spec.mode.clone(),
            key_is_unique: spec.key_is_unique,
            rerun: spec.rerun,
            is_new: false,
            writer_id: String::new(),
            inputs: None,
            scenario: None,
            before: None,
            previous_of_writer: None,
            checkpoints: Vec::new(),
            replaces: None,
            is_unchanged: false,
        }
    }

    /// Locks the table's definition until the transaction ends, and returns it. `None` if the table
    /// does not exist.
    fn lock_definition(&self, session: &PgSession) -> Result<Option<PgRelation>, StorageError> {
        let table = self.table.to_string();
        // The server may still commit a load of a killed run.
        session.query(
            "select pg_advisory_xact_lock(hashtextextended($1, 0))",
            &[&format!("runi load {table}")],
        )?;
        if !catalog::exists(session, &table)? {
            return Ok(None);
        }
        // Unlike `lock table`, this works for all kinds of tables.
        session.execute(format!("select from {table} limit 0"))?;
        catalog::find(session, &self.table)
    }

    /// Compares the batch with the last one of this sink.
    pub(super) fn compare(
        &mut self,
        session: &PgSession,
        batch: &BatchIdentity,
    ) -> Result<(), StorageError> {
        let failed = |error: tokio_postgres::Error| session.failed(&error);
        // A scenario has only one sink per table. Omit its name, which can change with the order of
        // the sinks.
        self.writer_id = state::writer_id(
            &batch.writer_id,
            if batch.identity.is_some() {
                "/batches"
            } else {
                "/other"
            },
        );
        (self.inputs, self.scenario) = batch
            .identity
            .clone()
            .map(|identity| (identity.inputs, identity.scenario))
            .unzip();

        let target = self.lock_definition(session)?;
        self.is_new = target.is_none();
        let lacks_columns = columns::compare(&self.columns, target.as_ref())
            .is_ok_and(|columns| columns.iter().any(|column| column.is_new));
        (self.before, self.previous_of_writer) = self.last(session)?;
        let checkpoint = self.plan_checkpoints(session, batch)?;

        let earlier = session.query(
            format!(
                "select number, rows, inputs, scenario from {STATE}.loads where target = $1 and \
                 writer_id = $2 order by number desc limit 1"
            ),
            &[&self.table.to_string(), &self.writer_id],
        )?;

        // The table may have been emptied for a full refresh.
        let has_rows = !self.is_new
            && !session
                .query(format!("select from {} limit 1", self.table), &[])?
                .is_empty();
        let adds_to_rows = has_rows && self.mode == WriteMode::Append && !self.rerun;
        if earlier.is_empty() && adds_to_rows && target.is_some_and(|target| target.takes_copy) {
            self.check_renamed(session, batch, checkpoint)?;
        }

        let last = earlier.first().map(|row| {
            let earlier = PreviousLoad {
                number: row.try_get("number")?,
                rows: row.try_get("rows")?,
            };
            let batch = LastBatch {
                has_same_inputs: row.try_get::<_, Option<String>>("inputs")? == self.inputs,
                has_same_scenario: row.try_get::<_, Option<String>>("scenario")? == self.scenario,
            };
            Ok((batch, earlier))
        });
        let last = last
            .transpose()
            .map_err(failed)?
            .filter(|(_, earlier)| has_rows || earlier.rows == 0);
        let found = TableState {
            last: last.map(|(last, _)| last),
            checkpoint: checkpoint.unwrap_or(NO_CHECKPOINT),
            has_rows,
            lacks_columns,
        };

        let decided = batch.decide(&self.sink, &self.mode, self.rerun, found);
        match decided.map_err(|conflict| conflict.into_error(&self.sink))? {
            BatchDecision::Skip => self.is_unchanged = true,
            BatchDecision::ReplaceLast => {
                if let Some((_, earlier)) = last {
                    self.replaces = Some(self.replaceable(session, earlier)?);
                }
            }
            BatchDecision::Write => {}
        }
        Ok(())
    }

    /// Records the checkpoint and the mask key to store, and returns the ID of the current
    /// checkpoint.
    fn plan_checkpoints(
        &mut self,
        session: &PgSession,
        batch: &BatchIdentity,
    ) -> Result<Option<i64>, StorageError> {
        let checkpoint_writer = state::writer_id(&batch.writer_id, "");
        let checkpoint = if batch.checkpoint.is_some() {
            state::checkpoint(session, &self.table, &checkpoint_writer, "id")?
        } else {
            None
        };
        self.checkpoints.extend(
            batch
                .new_checkpoint()
                .map(|new| PgCheckpoint::new(checkpoint_writer, new)),
        );

        if let Some(id) = batch.mask_keys.get(&self.sink).copied() {
            let stored = state::checkpoint(session, &self.table, MASK_KEY, "id")?;
            batch
                .check_mask_key(&self.sink, stored)
                .map_err(|why| StorageError::sink(&self.sink, why.to_string()))?;
            self.checkpoints.push(PgCheckpoint::new(
                MASK_KEY.to_owned(),
                &NewCheckpoint {
                    id,
                    bytes: Default::default(),
                },
            ));
        }
        Ok(checkpoint)
    }

    /// Fails if the table already received this batch under an earlier name.
    fn check_renamed(
        &self,
        session: &PgSession,
        batch: &BatchIdentity,
        checkpoint: Option<i64>,
    ) -> Result<(), StorageError> {
        let query = format!(
            "select inputs from (select distinct on (target) number, inputs, xmin as mark from \
             {STATE}.loads where writer_id = $1 and run <> $2 order by target, number desc) l, \
             lateral (select from {} t where t.xmin = l.mark limit 1) found order by number desc \
             limit 1",
            self.table
        );
        if let Some(row) = session.query(query, &[&self.writer_id, &self.run])?.first() {
            let inputs = row.try_get(0).map_err(|error| session.failed(&error))?;
            batch
                .check_inherited(&self.sink, inputs, checkpoint)
                .map_err(|why| StorageError::sink(&self.sink, why.to_string()))?;
        }
        Ok(())
    }

    /// Counts the rows that provably belong to an earlier load. Fails if they are not all of its
    /// rows, unless the user has confirmed that the others are gone.
    fn replaceable(
        &self,
        session: &PgSession,
        earlier: PreviousLoad,
    ) -> Result<PreviousLoad, StorageError> {
        let (table, number) = (&self.table, earlier.number);
        let found = session.count(
            format!("select count(*) from {table} where {}", appended_by(number)),
            &[],
        )?;
        let erased = session.count(
            format!("select count(*) from {STATE}.loads where target = $1 and writer_id = $2"),
            &[&table.to_string(), &format!("{ERASED}{number}")],
        )?;

        let expected = earlier.rows - erased;
        if found != expected && !self.rerun {
            let why = format!(
                "cannot identify the rows to replace (expected {expected}, found {found}), \
                 because they were changed or restored from a dump; delete the rows of this \
                 interval or batch yourself, then add them with `--rerun={}`",
                self.sink
            );
            return Err(StorageError::sink(&self.sink, why));
        }

        // After a wraparound, unrelated rows can have the same transaction ID.
        let rows = if found <= expected { found } else { 0 };
        Ok(PreviousLoad { number, rows })
    }

    /// Deletes the rows that [`Self::replaceable`] counted. They may have changed since.
    fn delete_replaced(
        &self,
        session: &PgSession,
        earlier: PreviousLoad,
    ) -> Result<(), StorageError> {
        let rows = format!("{} where {}", self.table, appended_by(earlier.number));
        if session.count(format!("select count(*) from {rows}"), &[])? != earlier.rows {
            return Err(session.rejects("the rows to replace have changed; run again".to_owned()));
        }

        check_cascades(session, &self.table, DeleteScope::SomeRows)?;
        session.execute(format!("delete from {rows}"))
    }

    /// The numbers of the table's last load, and of this writer's last load.
    fn last(&self, session: &PgSession) -> Result<(Option<i64>, Option<i64>), StorageError> {
        let query = format!(
            "select max(number), max(number) filter (where writer_id = $2) from {STATE}.loads \
             where target = $1"
        );
        let last = session.query(query, &[&self.table.to_string(), &self.writer_id])?;
        last.first()
            .map_or(Ok((None, None)), |row| {
                Ok((row.try_get(0)?, row.try_get(1)?))
            })
            .map_err(|error| session.failed(&error))
    }

    /// Changes the table inside of a transaction. `rows` returns `None` if the staged rows are
    /// gone.
    pub(super) fn apply(
        &self,
        session: &PgSession,
        rows: impl FnOnce() -> Result<Option<PgStagedRows>, StorageError>,
    ) -> Result<CommitOutcome, StorageError> {
        if self.is_unchanged {
            return Ok(CommitOutcome::NotWritten(NotWritten::Unchanged));
        }

        // The subtransaction identifies the rows of this load; see `provenance`.
        session.execute("savepoint load")?;
        let table = &self.table;
        let target = self.lock_definition(session)?;
        if !session
            .query(
                format!("select 1 from {STATE}.loads where id = $1::text::uuid"),
                &[&self.id.to_string()],
            )?
            .is_empty()
        {
            return Ok(CommitOutcome::Committed);
        }

        let Some(rows) = rows()? else {
            return Ok(CommitOutcome::NotWritten(NotWritten::Deleted));
        };
        if target.is_none() {
            if !self.is_new {
                return Ok(CommitOutcome::conflict(
                    "was not written: another writer removed it while the run published",
                ));
            }
            // An earlier table with this name may have been dropped, along with its rows.
            session.execute(format!(
                "delete from {STATE}.loads where target = {}",
                literal(&table.to_string())
            ))?;
        } else if self.last(session)?.1 != self.previous_of_writer {
            // Another node has run the same scenario since this run was killed.
            return Ok(CommitOutcome::conflict(CHANGED));
        } else if self.mode != WriteMode::Append || self.replaces.is_some() {
            session.execute(format!("lock table {table} in share row exclusive mode"))?;
            if self.last(session)?.0 != self.before {
                return Ok(CommitOutcome::conflict(CHANGED));
            }
            if let Some(earlier) = self.replaces.filter(|earlier| earlier.rows > 0) {
                self.delete_replaced(session, earlier)?;
            }
        }

        let target = target.as_ref();
        let columns = columns::compare(&self.columns, target)
            .map_err(|why| session.rejects(why.to_string()))?;
        PgChanges {
            table,
            target,
            mode: &self.mode,
            key_is_unique: self.key_is_unique,
            columns: &columns,
        }
        .apply(session, rows)?;

        let xid = match self.mode {
            WriteMode::Append => xid_of_append(session, table, self.rows)?,
            _ => "null",
        };
        let text = |value: &Option<String>| {
            value
                .as_ref()
                .map_or("null".to_owned(), |text| literal(text))
        };
        session.execute(format!(
            "insert into {STATE}.loads (id, target, writer_id, inputs, scenario, run, rows, xid) \
             values ('{}', {}, '{}', {}, {}, {}, {}, {xid})",
            self.id,
            literal(&table.to_string()),
            self.writer_id,
            text(&self.inputs),
            text(&self.scenario),
            literal(&self.run),
            self.rows
        ))?;
        self.checkpoints
            .iter()
            .try_for_each(|checkpoint| checkpoint.store(session, table))?;
        // Check deferred constraints now, in phase one.
        session.execute("set constraints all immediate")?;
        Ok(CommitOutcome::Committed)
    }
}
