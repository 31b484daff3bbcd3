//! Connects PostgreSQL to the shared [load protocol](crate::common::table_load).

use super::PgTableName;
use super::catalog::{self, UNDERLYING_RELATIONS};
use super::changes::PgChanges;
use super::columns::{self, PgStagedColumn};
use super::session::PgSession;
use super::state::PgDataset;
use crate::common::table_load::{
    DatasetTable, DeleteScope, DeletedRows, LoadRows, TableLoad, TableWriter, WriteEffect,
};
use runi_io::StorageError;
use runi_io::dataset::LOAD_COLUMN;
use runi_model::ir::WriteMode;
use serde::{Deserialize, Serialize};

/// The conditions for [`PgWriter::foreign_keys`].
const CASCADES: &str = "confdeltype in ('c', 'n', 'd')";
const IS_OTHER_TABLE: &str = "conrelid not in (table underlying)";

/// The SQL for [`ForeignKey::referrers`], from a row of `pg_constraint`.
const REFERRERS: &str = "
    case when confrelid = to_regclass($1) and has_table_privilege(confrelid, 'update')
        and has_schema_privilege(connamespace, 'usage') and has_table_privilege(conrelid, 'select')
        and not row_security_active(conrelid)
    then conrelid::regclass::text || ' c where ' || (
        select string_agg(format('t.%I = c.%I', parent.attname, child.attname), ' and ')
        from unnest(confkey, conkey) pair(parent_number, child_number)
        join pg_attribute parent on parent.attrelid = confrelid and parent.attnum = parent_number
        join pg_attribute child on child.attrelid = conrelid and child.attnum = child_number
    ) end";

/// A foreign key that refers to the table of a load.
struct ForeignKey {
    table: String,
    /// Continues a `select` after `from`, with the rows that refer to the row `t`. `None` if the key
    /// refers to an underlying table, or if the user cannot lock `t` or see all of these rows.
    referrers: Option<String>,
}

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
        let diverts_rows = target.is_some() && catalog::diverts_rows(session, table)?;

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
                staged_rows: rows,
                diverts_rows,
                columns: Vec::new(),
                tag: None,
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

    /// The foreign keys to this table for which the SQL `condition` holds.
    fn foreign_keys(&self, condition: &str) -> Result<Vec<ForeignKey>, StorageError> {
        let session = self.dataset.session;
        let query = format!(
            "{UNDERLYING_RELATIONS} select conrelid::regclass::text, {REFERRERS} from pg_constraint \
             where confrelid in (table underlying) and {condition} order by 1"
        );

        let mut keys = Vec::new();
        for row in session.query(query, &[&self.dataset.name()])? {
            keys.push(ForeignKey {
                table: row.try_get(0).map_err(|error| session.failed(&error))?,
                referrers: row.try_get(1).map_err(|error| session.failed(&error))?,
            });
        }
        Ok(keys)
    }

    /// Whether one of the `deleted` rows has any of these [`ForeignKey::referrers`].
    fn is_referenced(&self, deleted: &DeletedRows, referrers: &str) -> Result<bool, StorageError> {
        let session = self.dataset.session;
        let rows = format!("{} t where ({})", self.dataset.name(), deleted.predicate);

        // The lock waits for the transactions that are adding a reference, and blocks later ones.
        session.execute(format!(
            "select count(*) from (select from {rows} for update) locked"
        ))?;
        let query = format!("select from {rows} and exists (select from {referrers}) limit 1");
        Ok(!session.query(query, &[])?.is_empty())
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
        self.changes.tag = rows.tag;
        if let Some(key) = self.changes.overwrite_key()
            && !self.foreign_keys(IS_OTHER_TABLE)?.is_empty()
        {
            self.changes.overwrite_in_place(key);
        }

        self.changes.stage(rows)
    }

    fn cascading_table(&mut self, deleted: &DeletedRows) -> Result<Option<String>, StorageError> {
        // Views, rules and row-level security can hide rows from a `delete`.
        let target = self.changes.target.as_ref();
        let is_plain = target.is_some_and(|target| target.takes_copy);
        let keys = if is_plain && deleted.scope == DeleteScope::AllRows {
            self.foreign_keys(&format!("{CASCADES} and {IS_OTHER_TABLE}"))?
        } else {
            self.foreign_keys(CASCADES)?
        };

        for key in keys {
            let cascades = match key.referrers.filter(|_| is_plain) {
                Some(referrers) => self.is_referenced(deleted, &referrers)?,
                None => true,
            };
            if cascades {
                return Ok(Some(key.table));
            }
        }
        Ok(None)
    }

    fn diverts_rows(&self) -> bool {
        self.changes.diverts_rows
    }

    fn apply(&mut self, rows: &LoadRows) -> Result<Option<i64>, StorageError> {
        let growth = self.changes.apply(rows)?;
        self.dataset.copied_rows = self.changes.copied_table_rows();

        // Check deferred constraints now, in phase one.
        self.dataset.execute("set constraints all immediate")?;
        Ok(growth)
    }
}
