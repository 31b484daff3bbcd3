//! Connects these databases to the shared [load protocol](crate::common::table_load).

use super::changes::SqlChanges;
use super::endpoint::TableAddress;
use super::session::{SqlRelation, SqlSession, StagedRows, has_row, list, number, rejected};
use super::state::SqlDataset;
use crate::common::table_load::{
    DatasetTable, DeletedRows, LoadRows, TableLoad, TableWriter, WriteEffect,
};
use runi_io::StorageError;
use runi_io::dataset::LOAD_COLUMN;
use runi_model::ir::{DataLocation, DatabaseSystem};
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};

/// A prepared load of a SQL table.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SqlLoad {
    pub(super) load: TableLoad,
    pub(super) location: DataLocation,
    pub(super) changes: SqlChanges,
}

/// Writes one table inside of the transaction of a run.
pub(super) struct SqlWriter<'a> {
    dataset: SqlDataset<'a>,
    changes: SqlChanges,
    /// The table with all columns. It is empty until [`TableWriter::define`] was called.
    target: SqlRelation,
}

impl<'a> SqlWriter<'a> {
    /// See [`SqlDataset::lock`].
    pub(super) fn lock(
        session: &'a mut dyn SqlSession,
        address: &'a TableAddress,
        changes: &SqlChanges,
    ) -> io::Result<Self> {
        Ok(Self {
            dataset: SqlDataset::lock(session, address)?,
            changes: changes.clone(),
            target: SqlRelation::default(),
        })
    }

    /// Creates the table or its new columns, and describes the result.
    fn define_columns(&mut self, needs_tags: bool) -> io::Result<SqlRelation> {
        let name = self.dataset.name();
        let address = self.dataset.address;
        let session = &mut *self.dataset.session;

        let found = session.describe(&address.table)?;
        let changes = self.changes.spelled(address.system, found.as_ref());
        if let Some(target) = &found {
            changes.check(target)?;
        }

        let definitions = changes.definitions(session, &name, found.as_ref());
        for statement in &definitions {
            session.define(statement)?;
        }
        let key = changes.mode.key();
        if found.is_none() && !key.is_empty() && !changes.key_is_unique {
            session.add_index(&address.table, &list(key, str::to_owned))?;
        }

        let adds_tags = needs_tags
            && found
                .as_ref()
                .is_none_or(|target| target.column(LOAD_COLUMN).is_none());
        if adds_tags {
            match session.add_load_column(&address.table) {
                // Only replacing appended rows is impossible without tags.
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
                added => added?,
            }
        }

        let defined = if definitions.is_empty() && !adds_tags {
            found
        } else {
            session.describe(&address.table)?
        };
        defined.ok_or_else(|| rejected("another writer removed it while the run published"))
    }

    fn stage_rows(&mut self, rows: &LoadRows) -> io::Result<WriteEffect> {
        let name = self.dataset.name();
        let table = &self.dataset.address.table;
        let session = &mut *self.dataset.session;

        if let Some(key) = self.changes.overwrite_key(&self.target)
            && !session.referencing_tables(table)?.is_empty()
        {
            self.changes.overwrite_in_place(key);
        }

        let staged = StagedRows {
            path: &rows.path,
            interrupt: &rows.interrupt,
        };
        self.changes.stage(session, &name, &self.target, &staged)?;
        Ok(self.changes.effect(session, &self.target, rows.tag))
    }

    fn find_cascade(&mut self, deleted: &DeletedRows) -> io::Result<Option<String>> {
        let rows = format!("{} t where ({})", self.dataset.name(), deleted.predicate);
        let address = self.dataset.address;
        let session = &mut *self.dataset.session;

        let mut tables = session.referencing_tables(&address.table)?;
        tables.retain(|table| table.cascades);
        // The lock keeps others from adding a reference. SQLite has only one writer anyway.
        if !tables.is_empty() && address.system == DatabaseSystem::MySql {
            number(session, &format!("select count(*) from {rows} for update"))?;
        }

        for table in tables {
            let Some(referrers) = table.referrers else {
                return Ok(Some(table.name));
            };

            let referenced = format!("{rows} and exists (select 1 from {referrers})");
            match has_row(session, &referenced) {
                Ok(false) => {}
                Err(error) if error.kind() != ErrorKind::PermissionDenied => return Err(error),
                _ => return Ok(Some(table.name)),
            }
        }
        Ok(None)
    }

    fn change_rows(&mut self, rows: &LoadRows) -> io::Result<()> {
        let name = self.dataset.name();
        let session = &mut *self.dataset.session;

        let statements = self
            .changes
            .statements(session, &name, &self.target, rows.tag);
        for statement in statements {
            session.execute(&statement)?;
        }
        session.unstage()
    }
}

impl TableWriter for SqlWriter<'_> {
    fn table(&mut self) -> &mut dyn DatasetTable {
        &mut self.dataset
    }

    fn define(&mut self, needs_tags: bool) -> Result<bool, StorageError> {
        let failed = self.dataset.failed();
        self.target = self.define_columns(needs_tags).map_err(failed)?;

        let system = self.dataset.address.system;
        self.changes = self.changes.spelled(system, Some(&self.target));
        Ok(self.target.column(LOAD_COLUMN).is_some())
    }

    fn stage(&mut self, rows: &LoadRows) -> Result<WriteEffect, StorageError> {
        let failed = self.dataset.failed();
        self.stage_rows(rows).map_err(failed)
    }

    fn cascading_table(&mut self, deleted: &DeletedRows) -> Result<Option<String>, StorageError> {
        let failed = self.dataset.failed();
        self.find_cascade(deleted).map_err(failed)
    }

    fn apply(&mut self, rows: &LoadRows) -> Result<Option<i64>, StorageError> {
        let failed = self.dataset.failed();
        self.change_rows(rows).map_err(failed)?;
        Ok(None)
    }
}
