//! Connects PostgreSQL to the shared [load protocol](crate::common::table_load).

use super::PgTableName;
use super::catalog::{self, UNDERLYING_RELATIONS};
use super::changes::PgChanges;
use super::columns::{self, NewColumn, PgStagedColumn};
use super::session::PgSession;
use super::state::PgDataset;
use crate::common::table_load::{
    DatasetTable, DeleteScope, LoadRows, TableLoad, TableWriter, WriteEffect,
};
use runi_io::StorageError;
use runi_io::dataset::LOAD_COLUMN;
use runi_model::ir::WriteMode;
use serde::{Deserialize, Serialize};

/// The conditions for [`PgWriter::referencing_table`].
const CASCADES: &str = "confdeltype in ('c', 'n', 'd')";
const IS_OTHER_TABLE: &str = "conrelid not in (table underlying)";

/// A prepared load of a PostgreSQL table.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PgLoad {
    pub(super) load: TableLoad,
    pub(super) connection: String,
    pub(super) table: PgTableName,
    /// The same as `table`, unless each interval has its own.
    pub(super) dataset: PgTableName,
    pub(super) columns: Vec<PgStagedColumn>,
    pub(super) mode: WriteMode,
    pub(super) key_is_unique: bool,
}

/// Writes one table inside of the transaction of a run.
pub(super) struct PgWriter<'a> {
    dataset: PgDataset<'a>,
    staged: &'a [PgStagedColumn],
    changes: PgChanges<'a>,
}

impl<'a> PgWriter<'a> {
    /// Locks the state and the definition of the table until the transaction ends. `rows` is the
    /// number of staged rows.
    pub(super) fn lock(
        session: &'a PgSession,
        load: &'a PgLoad,
        rows: u64,
    ) -> Result<Self, StorageError> {
        let table = &load.table;
        let dataset = PgDataset::new(session, table, &load.dataset);
        dataset.lock()?;

        let target = if catalog::exists(session, &table.to_string())? {
            // Unlike `lock table`, this works for all kinds of tables.
            session.execute(format!("select from {table} limit 0"))?;
            catalog::find(session, table)?
        } else {
            None
        };

        Ok(Self {
            dataset,
            staged: &load.columns,
            changes: PgChanges {
                session,
                table,
                target,
                mode: load.mode.clone(),
                key_is_unique: load.key_is_unique,
                deletes_other_keys: false,
                has_staged_rows: rows > 0,
                columns: Vec::new(),
            },
        })
    }

    /// Adds [`LOAD_COLUMN`] with its index. Returns `false` for a view, a foreign table, a single
    /// partition, or a table of another owner.
    fn add_load_column(&self) -> Result<bool, StorageError> {
        let (session, table) = (self.dataset.session, self.changes.table);
        let obstacles = format!(
            "{UNDERLYING_RELATIONS} select from pg_class where oid in (table underlying) and not \
             (relkind in ('r', 'p') and reloftype = 0 and pg_has_role(relowner, 'usage') and \
             has_schema_privilege(relnamespace, 'create') and not (relispartition and oid = \
             to_regclass($1)))"
        );
        if !session.query(obstacles, &[&table.to_string()])?.is_empty() {
            return Ok(false);
        }

        // See `tagging` for the predicate.
        session.execute(format!(
            "alter table {table} add column {LOAD_COLUMN} bigint; \
             create index on {table} ({LOAD_COLUMN}) where {LOAD_COLUMN} >= 0"
        ))?;
        Ok(true)
    }

    /// A table with a foreign key to this one for which the SQL `condition` holds.
    fn referencing_table(&self, condition: &str) -> Result<Option<String>, StorageError> {
        let session = self.dataset.session;
        let query = format!(
            "{UNDERLYING_RELATIONS} select conrelid::regclass::text from pg_constraint \
             where confrelid in (table underlying) and {condition} order by 1 limit 1"
        );

        let found = session.query(query, &[&self.dataset.name()])?.pop();
        found
            .map(|row| row.try_get(0))
            .transpose()
            .map_err(|error| session.failed(&error))
    }
}

impl TableWriter for PgWriter<'_> {
    fn table(&mut self) -> &mut dyn DatasetTable {
        &mut self.dataset
    }

    fn define(&mut self, needs_tags: bool) -> Result<bool, StorageError> {
        let target = self.changes.target.as_ref();
        let has_load_column = target.is_some_and(|target| target.has_load_column);
        self.changes.columns = columns::compare(self.staged, target)
            .map_err(|why| self.dataset.session.rejects(why.to_string()))?;

        self.changes.define()?;
        Ok(has_load_column || needs_tags && self.add_load_column()?)
    }

    fn stage(&mut self, rows: &LoadRows) -> Result<WriteEffect, StorageError> {
        if rows.tag.is_some() {
            self.changes.columns.insert(0, NewColumn::load_tag());
        }
        if let Some(key) = self.changes.overwrite_key()
            && self.referencing_table(IS_OTHER_TABLE)?.is_some()
        {
            self.changes.overwrite_in_place(key);
        }

        self.changes.stage(rows)
    }

    fn cascading_table(&mut self, scope: DeleteScope) -> Result<Option<String>, StorageError> {
        // Views, rules and row-level security can hide rows from a `delete`.
        let target = self.changes.target.as_ref();
        if scope == DeleteScope::AllRows && target.is_some_and(|target| target.takes_copy) {
            return self.referencing_table(&format!("{CASCADES} and {IS_OTHER_TABLE}"));
        }
        self.referencing_table(CASCADES)
    }

    fn apply(&mut self, rows: &LoadRows) -> Result<(), StorageError> {
        self.changes.apply(rows)?;
        // Check deferred constraints now, in phase one.
        self.dataset.execute("set constraints all immediate")
    }
}
