//! The load of one table, inside of the transaction for all tables of a database.
//!
//! The transaction also adds a row to the load log, which makes a replayed commit idempotent, and
//! tells the next run what the table already has.

use super::changes::{SqlChanges, check_cascades};
use super::endpoint::TableAddress;
use super::session::{LOAD, SqlRelation, SqlSession, StagedRows, has_row, number, rejected};
use super::state::{self, INHERITED, LoggedLoad, MASK_KEY, SqlCheckpoint, SqlTableState};
use crate::common::staged;
use runi_io::RETRY_HINT;
use runi_io::sink::{
    BatchDecision, BatchIdentity, CommitOutcome, LastBatch, NO_CHECKPOINT, SinkSpec, TableState,
};
use runi_model::ir::{DataLocation, WriteMode};
use runi_model::record::{BatchRecord, NotWritten};
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::atomic::AtomicBool;
use uuid::Uuid;

/// A prepared load of a SQL table. It holds no statements, because the table may change before
/// recovery.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SqlLoad {
    pub(super) id: String,
    pub(super) location: DataLocation,
    pub(super) sink: String,
    pub(super) run: String,
    /// The staged file, relative to the workspace, which may be moved.
    file: String,
    pub(super) digest: String,
    pub(super) rows: u64,
    changes: SqlChanges,
    #[serde(skip)]
    rerun: bool,
    found: LoadFindings,
}

/// The state that a load observed in phase one.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct LoadFindings {
    /// Whether the table did not exist.
    is_new: bool,
    /// Whether the table has these rows already.
    is_unchanged: bool,
    writer_id: String,
    identity: Option<BatchRecord>,
    /// The number of the last load of the table before this one.
    before: i64,
    /// The number of the last load of the same writer.
    previous_of_writer: Option<i64>,
    /// Whether the rows of that load are replaced, even though the sink appends.
    replaces: bool,
    checkpoints: Vec<SqlCheckpoint>,
}

impl SqlLoad {
    pub(super) fn new(spec: &SinkSpec<'_>, changes: SqlChanges, file: String) -> Self {
        Self {
            id: Uuid::now_v7().to_string(),
            location: spec.location.clone(),
            sink: spec.name.to_owned(),
            run: spec.run_id.to_owned(),
            file,
            digest: String::new(),
            rows: 0,
            changes,
            rerun: spec.rerun,
            found: LoadFindings::default(),
        }
    }

    /// Compares the batch with the last one of this sink, and changes the table. `root` is the
    /// workspace.
    pub(super) fn prepare(
        &mut self,
        table: &mut LockedTable<'_>,
        batch: &BatchIdentity,
        root: &Path,
        interrupt: &AtomicBool,
    ) -> io::Result<CommitOutcome> {
        self.found.is_new = table.found.is_none();
        let target = table.ensure_schema(&self.changes)?;
        self.compare(table, batch)?;
        if self.found.is_unchanged {
            return Ok(CommitOutcome::NotWritten(NotWritten::Unchanged));
        }
        self.apply(
            table,
            &target,
            &StagedRows {
                path: &runi_state::path_without_links(root, &self.file)?,
                interrupt,
            },
        )
    }

    /// Changes the table after the transaction of [`SqlLoad::prepare`] was lost, unless it was
    /// committed.
    pub(super) fn replay(
        &self,
        table: &mut LockedTable<'_>,
        root: &Path,
    ) -> io::Result<CommitOutcome> {
        let found = &self.found;
        if found.is_unchanged {
            return Ok(CommitOutcome::NotWritten(NotWritten::Unchanged));
        }
        if table
            .state
            .has_load(table.session, &self.id, found.before)?
        {
            return Ok(CommitOutcome::Committed);
        }

        if staged::unchanged(root, &self.file, &self.digest)?.is_none() {
            return Ok(CommitOutcome::NotWritten(NotWritten::Deleted));
        }
        if table.found.is_none() && !found.is_new {
            return Err(rejected(
                "another writer removed it while the run published",
            ));
        }

        let target = table.ensure_schema(&self.changes)?;
        // Another node may have run the same scenario since this run was killed.
        let has_conflict = table
            .state
            .last_of(table.session, &found.writer_id)?
            .map(|last| last.number)
            != found.previous_of_writer;
        let only_adds = self.changes.mode == WriteMode::Append && !found.replaces;
        if has_conflict || !only_adds && table.state.last_number(table.session)? != found.before {
            return Err(rejected(
                "another writer changed it while the run published",
            ));
        }

        // Phase two only rolls forward, so no signal stops it.
        self.apply(
            table,
            &target,
            &StagedRows {
                path: &runi_state::path_without_links(root, &self.file)?,
                interrupt: &AtomicBool::new(false),
            },
        )
    }

    fn compare(&mut self, table: &mut LockedTable<'_>, batch: &BatchIdentity) -> io::Result<()> {
        let LockedTable {
            session,
            state,
            name,
            ..
        } = table;
        let found = &mut self.found;
        let sink = &self.sink;
        let session = &mut **session;

        // A scenario has only one sink per table. Omit its name, which can change with the order of
        // the sinks.
        found.writer_id = state::writer_id(
            &batch.writer_id,
            if batch.identity.is_some() {
                "batches"
            } else {
                "other"
            },
        );
        found.identity.clone_from(&batch.identity);
        found.before = state.last_number(session)?;

        let checkpoint_writer = state::writer_id(&batch.writer_id, "");
        let checkpoint = if batch.checkpoint.is_some() {
            state.checkpoint_id(session, &checkpoint_writer)?
        } else {
            None
        };
        found.checkpoints.extend(
            batch
                .new_checkpoint()
                .map(|new| SqlCheckpoint::new(checkpoint_writer, new.id, &new.bytes)),
        );
        if let Some(id) = batch.mask_keys.get(sink) {
            batch
                .check_mask_key(sink, state.checkpoint_id(session, MASK_KEY)?)
                .map_err(|conflict| rejected(conflict.to_string()))?;
            found
                .checkpoints
                .push(SqlCheckpoint::new(MASK_KEY.to_owned(), *id, &[]));
        }

        let last = state.last_of(session, &found.writer_id)?;
        if last.is_none()
            && self.changes.mode == WriteMode::Append
            && !self.rerun
            && let Some(inherited) = state.last_inherited(session, &found.writer_id)?
        {
            batch
                .check_inherited(
                    sink,
                    inherited.identity.map(|identity| identity.inputs),
                    checkpoint,
                )
                .map_err(|conflict| rejected(conflict.to_string()))?;
        }

        found.previous_of_writer = last.as_ref().map(|last| last.number);
        let has_rows = has_row(session, name)?;
        let last = last.filter(|last| has_rows || last.rows == 0);
        let compared = last.as_ref().map(|last| {
            let [old, new] = [&last.identity, &batch.identity].map(|identity| {
                identity
                    .as_ref()
                    .map(|it| (&it.inputs, &it.scenario))
                    .unzip()
            });
            LastBatch {
                has_same_inputs: old.0 == new.0,
                has_same_scenario: old.1 == new.1,
            }
        });

        // The new columns have already been added.
        let stored = TableState {
            last: compared,
            checkpoint: checkpoint.unwrap_or(NO_CHECKPOINT),
            has_rows,
            lacks_columns: false,
        };
        let decision = batch
            .decide(sink, &self.changes.mode, self.rerun, stored)
            .map_err(|conflict| io::Error::new(ErrorKind::InvalidData, conflict))?;
        (found.is_unchanged, found.replaces) = (
            decision == BatchDecision::Skip,
            decision == BatchDecision::ReplaceLast,
        );

        if let Some(last) = last.filter(|_| found.replaces && !self.rerun)
            && number(
                session,
                &format!("select count(*) from {name} where {LOAD} = {}", last.number),
            )? != Some(last.rows)
        {
            return Err(rejected(format!(
                "the rows that the last run has added cannot be replaced, because another writer \
                 has changed them; remove these rows and run with `--rerun={sink}`"
            )));
        }
        Ok(())
    }

    fn apply(
        &self,
        table: &mut LockedTable<'_>,
        target: &SqlRelation,
        rows: &StagedRows<'_>,
    ) -> io::Result<CommitOutcome> {
        let LockedTable {
            session,
            state,
            name,
            address,
            ..
        } = table;
        let found = &self.found;
        let session = &mut **session;
        if let Some(earlier) = found.previous_of_writer.filter(|_| found.replaces) {
            let replaced = format!("{name} where {LOAD} = {earlier}");
            if has_row(session, &replaced)? {
                check_cascades(session, &address.table)?;
                session.execute(&format!("delete from {replaced}"))?;
            }
        }

        let mut last = state.last_number(session)?;
        if last == 0
            && target.column(LOAD).is_some()
            && let Some(inherited) = state.inherited(session)?
        {
            // The table may be a copy from another database, whose loads had the same numbers.
            last = inherited.max(0);
            state.store(
                session,
                &SqlCheckpoint::new(INHERITED.to_owned(), inherited, &[]),
            )?;
        }

        // Two tables may be swapped, so load numbers must be unique across tables.
        let number = last.max(state.greatest_number(session)?).saturating_add(1);
        self.changes
            .spelled(address.system, Some(target))
            .apply(session, name, target, rows, number)?;

        let logged = LoggedLoad {
            number,
            rows: i64::try_from(self.rows).unwrap_or(i64::MAX),
            identity: found.identity.clone(),
        };
        state.log(session, &found.writer_id, &self.id, &self.run, &logged)?;
        found
            .checkpoints
            .iter()
            .try_for_each(|checkpoint| state.store(session, checkpoint))?;
        state.record_rows(session)?;
        Ok(CommitOutcome::Committed)
    }
}

/// A table that no other run can load until the session ends.
pub(super) struct LockedTable<'a> {
    session: &'a mut dyn SqlSession,
    address: &'a TableAddress,
    /// As in SQL.
    name: String,
    state: SqlTableState,
    /// `None` if it does not exist.
    found: Option<SqlRelation>,
}

impl<'a> LockedTable<'a> {
    pub(super) fn hold(
        session: &'a mut dyn SqlSession,
        address: &'a TableAddress,
    ) -> io::Result<Self> {
        // A server may still commit the load of a killed run.
        if !session.hold(address)? {
            return Err(io::Error::new(
                ErrorKind::ResourceBusy,
                format!("another run is still loading the table; {RETRY_HINT}"),
            ));
        }
        state::create(session, address)?;
        let found = session.describe(&address.table)?;
        Ok(Self {
            name: session.name(&address.table),
            state: SqlTableState::of(session, address),
            session,
            address,
            found,
        })
    }

    /// Creates the table or its new columns. This comes before any query of the table, which would
    /// keep MySQL from changing it.
    fn ensure_schema(&mut self, changes: &SqlChanges) -> io::Result<SqlRelation> {
        let found = self.found.take();
        let changes = changes.spelled(self.address.system, found.as_ref());
        if let Some(target) = &found {
            changes.check(target)?;
            changes.check_cascading_tables(self.session, &self.address.table, target)?;
        }
        let definitions = changes.definitions(self.session, &self.name, found.as_ref());
        definitions
            .iter()
            .try_for_each(|sql| self.session.define(sql))?;
        // A table on which the user has no privileges seems to be missing. Its first query fails
        // before anything is forgotten.
        if self.state.was_emptied(self.session)? || found.is_none() {
            self.state.forget(self.session)?;
        }
        let shaped = if definitions.is_empty() {
            found
        } else {
            self.session.describe(&self.address.table)?
        };
        shaped.ok_or_else(|| rejected("another writer removed it while the run published"))
    }
}
