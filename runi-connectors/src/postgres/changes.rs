//! Applies staged rows to their table.
//!
//! Plain appends and overwrites `copy` straight into the table. All other loads copy into a
//! temporary table, and run statements from there.

use super::PgTableName;
use super::catalog::{PgRelation, TableColumn};
use super::columns::NewColumn;
use super::session::PgSession;
use super::tagging::{WRITTEN_ROWS, inserted_tag, updated_tag};
use crate::common::table_load::{
    LoadRows, LoadTag, Upsert, UpsertStrategy, WriteEffect, clear_columns,
};
use crate::common::transaction::rejection_reason;
use crate::common::versions::versions_query;
use runi_io::StorageError;
use runi_io::dataset::LOAD_COLUMN;
use runi_io::rows::DELETED;
use runi_model::ir::{MetadataColumn, VALID_FROM, WriteMode};
use runi_model::record::RowChanges;
use runi_model::sql::quote_name;
use std::collections::BTreeMap;

/// A temporary table with the staged rows.
const ROWS: &str = "runi_rows";

/// A temporary table with all versions of the changed rows.
const VERSIONS: &str = "runi_versions";

/// The changes of one load. In the statements, `t` is a row of the table, and `s` a staged one.
pub(super) struct PgChanges<'a> {
    pub(super) session: &'a PgSession,
    pub(super) table: &'a PgTableName,
    /// The table before the load. `None` if the load creates it.
    pub(super) target: Option<PgRelation>,
    pub(super) mode: WriteMode,
    pub(super) key_is_unique: bool,
    /// Whether the upsert stands for an overwrite.
    pub(super) deletes_other_keys: bool,
    pub(super) staged_rows: u64,
    /// See [`diverts_rows`](super::catalog::diverts_rows).
    pub(super) diverts_rows: bool,
    pub(super) columns: Vec<NewColumn>,
    /// The value for [`LOAD_COLUMN`], which is not among the `columns`.
    pub(super) tag: Option<LoadTag>,
}

impl PgChanges<'_> {
    /// Creates the table or its new columns.
    pub(super) fn define(&self) -> Result<(), StorageError> {
        let Self { session, table, .. } = self;
        let mut new = self
            .columns
            .iter()
            .filter(|column| column.is_new)
            .map(|column| format!("{} {}", quote_name(&column.name), column.ty));
        if self.target.is_some() {
            return new.try_for_each(|new| {
                session.execute(format!(
                    "alter table {table} add column if not exists {new}"
                ))
            });
        }

        let columns = new.collect::<Vec<_>>().join(", ");
        session.execute(format!("create table {table} ({columns})"))?;
        if self.defers_key() {
            return Ok(());
        }
        self.add_key()
    }

    /// Whether a new table gets its key after its rows, which builds the index faster. Other loads
    /// need it first, because a replicated table without a key rejects deletes.
    fn defers_key(&self) -> bool {
        self.is_direct() && self.staged_rows > 0
    }

    /// Gives a new table its primary key, or else an index by which loads find the rows of a key.
    fn add_key(&self) -> Result<(), StorageError> {
        if self.target.is_some() || self.mode.key().is_empty() {
            return Ok(());
        }

        let table = self.table;
        let key = join(self.mode.key().iter().map(|name| quote_name(name)));
        self.session.execute(if self.key_is_unique {
            format!("alter table {table} add primary key ({key})")
        } else {
            format!("create index on {table} ({key})")
        })
    }

    /// A unique key by which an overwrite could match the new rows with the existing ones.
    pub(super) fn overwrite_key(&self) -> Option<Vec<String>> {
        let target = self.target.as_ref()?;
        if self.mode != WriteMode::OVERWRITE || !target.takes_copy {
            return None;
        }

        let identifies = |name: &String| {
            let mut columns = target.columns.iter();
            self.writes(name) && columns.any(|column| column.name == *name && column.is_required)
        };
        let mut indexes = target.unique.iter();
        indexes.find(|index| index.iter().all(identifies)).cloned()
    }

    /// Turns an overwrite into an upsert by `key` that also deletes all other keys.
    pub(super) fn overwrite_in_place(&mut self, key: Vec<String>) {
        self.mode = WriteMode::Replace {
            by: key,
            delete: None,
            order: None,
        };
        self.deletes_other_keys = true;
    }

    /// Fills the temporary tables, if the load needs any.
    pub(super) fn stage(&self, rows: &LoadRows) -> Result<WriteEffect, StorageError> {
        if self.target.is_some() && self.mode != WriteMode::Append {
            let lock = format!("lock table {} in share row exclusive mode", self.table);
            self.session.execute(lock)?;
        }
        if !self.is_direct() {
            self.fill_rows(rows)?;
        }

        Ok(match &self.mode {
            WriteMode::Append => WriteEffect::Insert,
            WriteMode::Replace { by, .. } if by.is_empty() => WriteEffect::Overwrite,
            WriteMode::Replace { .. } if self.is_direct() => WriteEffect::Insert,
            WriteMode::Replace { by, order, .. } => WriteEffect::Upsert(Upsert {
                staged: ROWS.to_owned(),
                key: by.clone(),
                order: order.clone(),
                same_key: self.same_key(),
                is_newer: self.is_newer().unwrap_or_else(|| "false".to_owned()),
                is_kept: is_kept(),
                strategy: self.strategy(),
            }),
            WriteMode::History { .. } => {
                self.fill_versions()?;
                WriteEffect::Counted(self.count_versions()?)
            }
        })
    }

    /// Changes the rows, after [`PgChanges::stage`]. If the table diverts rows, this returns by how
    /// many it has grown.
    pub(super) fn apply(&self, rows: &LoadRows) -> Result<Option<i64>, StorageError> {
        let Self { session, table, .. } = self;
        let appended_tag = self.tag.filter(|_| self.mode == WriteMode::Append);
        let rows_before = (self.diverts_rows && appended_tag.is_none())
            .then(|| self.count_affected_rows())
            .transpose()?;

        let mut copied = None;
        if self.is_direct() {
            if self.target.is_some() && self.mode != WriteMode::Append {
                session.execute(format!("delete from {table}"))?;
            }
            let names = self.inserted_names();
            let copy = format!("copy {table} ({names}) from stdin (format binary)");
            copied = Some(session.copy_in(copy, rows, self.tag)?);
        } else {
            session.execute(format!("create temp sequence {WRITTEN_ROWS} cache 1000"))?;
            for statement in self.statements() {
                session.execute(statement)?;
            }
        }

        let growth = match (rows_before, appended_tag) {
            (Some(before), _) => Some(self.count_affected_rows()? - before),
            (None, Some(tag)) if self.diverts_rows => Some(self.count_appended_rows(tag, copied)?),
            (None, _) => None,
        };

        if !self.is_direct() {
            session.execute(format!("drop table {ROWS}; drop sequence {WRITTEN_ROWS}"))?;
        }
        if self.defers_key() {
            self.add_key()?;
        }
        if self.target.is_none() {
            session.execute(format!("analyze {table}"))?;
        }
        Ok(growth)
    }

    /// The number of rows of the table after [`PgChanges::apply`], if one `copy` writes all of them.
    pub(super) fn copied_table_rows(&self) -> Option<u64> {
        let keeps_rows = self.target.is_some() && self.mode == WriteMode::Append;
        (self.is_direct() && !keeps_rows && !self.diverts_rows).then_some(self.staged_rows)
    }

    /// Counts the rows that have a staged key, or all rows if the load is not confined to those.
    fn count_affected_rows(&self) -> Result<i64, StorageError> {
        if self.mode.key().is_empty() || self.deletes_other_keys {
            return self.count_rows("true");
        }

        let same_key = self.same_key();
        self.count_rows(&format!("exists (select from {ROWS} s where {same_key})"))
    }

    /// Counts the rows with this `tag`. `copied` is what the server has reported for a direct `copy`.
    /// It leaves out the rows that a trigger has moved to a child table, where they can be found.
    fn count_appended_rows(&self, tag: LoadTag, copied: Option<u64>) -> Result<i64, StorageError> {
        let staged = i64::try_from(self.staged_rows).unwrap_or(i64::MAX);
        if copied == Some(self.staged_rows)
            || self.count_rows(&format!("{LOAD_COLUMN} = {tag}"))? == staged
        {
            return Ok(staged);
        }

        // The rows of a large batch that the index leaves out take a scan.
        self.count_rows(&format!("{LOAD_COLUMN} in ({tag}, -{tag})"))
    }

    fn count_rows(&self, predicate: &str) -> Result<i64, StorageError> {
        let query = format!("select count(*) from {} t where {predicate}", self.table);
        self.session.count(query, &[])
    }

    fn strategy(&self) -> UpsertStrategy {
        let key = self.mode.key();
        let is_key = |index: &Vec<String>| {
            index.len() == key.len() && key.iter().all(|name| index.contains(name))
        };
        let mut indexes = self.target.iter().flat_map(|target| &target.unique);

        if self.deletes_other_keys {
            UpsertStrategy::Synchronize
        } else if indexes.any(is_key) {
            UpsertStrategy::InPlace
        } else if self.key_is_unique {
            UpsertStrategy::Reinsert
        } else {
            UpsertStrategy::ReplaceGroups
        }
    }

    /// Whether `copy` can write to the table itself, because all rows are added as they are.
    fn is_direct(&self) -> bool {
        let adds_all = match &self.mode {
            WriteMode::Append => true,
            WriteMode::Replace { by, .. } => by.is_empty() || self.target.is_none(),
            WriteMode::History { .. } => false,
        };
        let fits = self.target.as_ref().is_none_or(|target| target.takes_copy)
            && self.columns.iter().all(NewColumn::fits);
        adds_all && fits && self.mode.delete().is_none()
    }

    /// Creates the table [`ROWS`], and checks that the types of the target keep its values.
    fn fill_rows(&self, rows: &LoadRows) -> Result<(), StorageError> {
        let session = self.session;
        let deleted = quote_name(DELETED);
        let columns = self
            .columns
            .iter()
            .map(|column| format!("{} {}", quote_name(&column.name), column.own));
        session.execute(format!(
            "create temp table {ROWS} ({}, {deleted} boolean)",
            join(columns)
        ))?;

        let last = if self.mode.delete().is_some() {
            format!(", {deleted}")
        } else {
            String::new()
        };
        session.copy_in(
            format!(
                "copy {ROWS} ({}{last}) from stdin (format binary)",
                self.names()
            ),
            rows,
            None,
        )?;
        if !self.mode.key().is_empty() {
            // The planner needs statistics for the join, and autovacuum never analyzes temporary
            // tables.
            session.execute(format!("analyze {ROWS}"))?;
        }

        for column in &self.columns {
            let Some(losses) = column.losses(ROWS) else {
                continue;
            };
            let why = match session.query(losses, &[]) {
                Ok(found) if found.is_empty() => continue,
                Ok(_) => "the table would round or shorten a value; change the type of its \
                     column, or cast the value"
                    .to_owned(),
                Err(error) => rejection_reason(error)?,
            };
            let advice = column
                .retype_statement(&self.table.to_string())
                .map(|statement| format!("; to change the type, run `{statement}`"))
                .unwrap_or_default();
            return Err(session.rejects(format!("column `{}`: {why}{advice}", column.name)));
        }
        Ok(())
    }

    /// The statements that apply the temporary tables to the table.
    fn statements(&self) -> Vec<String> {
        let table = self.table;
        match &self.mode {
            WriteMode::Append => vec![self.insert("true")],
            WriteMode::Replace { by, .. } if by.is_empty() => {
                vec![format!("delete from {table}"), self.insert("true")]
            }
            WriteMode::Replace { .. } => self.upsert_statements(),
            WriteMode::History { .. } => self.history_statements(),
        }
    }

    fn upsert_statements(&self) -> Vec<String> {
        let table = self.table;
        let same_key = self.same_key();
        let not_newer = self
            .is_newer()
            .map(|newer| format!(" and ({newer}) is not true"))
            .unwrap_or_default();

        match self.strategy() {
            UpsertStrategy::InPlace => self.merge(&same_key, &not_newer),
            UpsertStrategy::Synchronize => {
                let unwritten: Vec<&str> = self
                    .unwritten_values()
                    .filter(|column| !column.is_required && !column.has_default)
                    .map(|column| column.name.as_str())
                    .collect();

                let mut statements = vec![format!(
                    "delete from {table} t where not exists (select from {ROWS} s where {same_key})"
                )];
                statements.extend(clear_columns(&table.to_string(), &unwritten));
                statements.extend(self.merge(&same_key, &not_newer));
                statements
            }
            UpsertStrategy::Reinsert | UpsertStrategy::ReplaceGroups => {
                let is_missing = if not_newer.is_empty() {
                    "true".to_owned()
                } else {
                    format!("not exists (select from {table} t where {same_key})")
                };
                vec![
                    format!("delete from {table} t using {ROWS} s where {same_key}{not_newer}"),
                    self.insert(&is_missing),
                ]
            }
        }
    }

    fn same_key(&self) -> String {
        let columns = self.mode.key().iter();
        let equal = columns.map(|name| format!("t.{0} = s.{0}", quote_name(name)));
        equal.collect::<Vec<_>>().join(" and ")
    }

    /// The predicate that `t` is more recent than `s`. `None` if rows have no order.
    fn is_newer(&self) -> Option<String> {
        let WriteMode::Replace { order, .. } = &self.mode else {
            return None;
        };
        Some(format!("t.{0} > s.{0}", quote_name(order.as_ref()?)))
    }

    fn writes(&self, name: &str) -> bool {
        self.columns.iter().any(|column| column.name == name)
    }

    /// The stored columns that the sink does not write, except for surrogate keys.
    fn unwritten_values(&self) -> impl Iterator<Item = &TableColumn> {
        self.target.iter().flat_map(move |target| {
            target.columns.iter().filter(move |column| {
                !column.is_generated
                    && !self.writes(&column.name)
                    && !target.is_key_column(&column.name)
            })
        })
    }

    fn names(&self) -> String {
        join(self.columns.iter().map(|column| quote_name(&column.name)))
    }

    fn values(&self) -> String {
        join(self.columns.iter().map(|column| column.value("s")))
    }

    /// The columns that an inserted row gets, starting with its tag.
    fn inserted_names(&self) -> String {
        match self.tag {
            Some(_) => format!("{LOAD_COLUMN}, {}", self.names()),
            None => self.names(),
        }
    }

    /// Adds the tag to the `values` of the columns, for [`PgChanges::inserted_names`].
    fn inserted_values(&self, values: String) -> String {
        match self.tag {
            Some(tag) => format!("{}, {values}", inserted_tag(tag)),
            None => values,
        }
    }

    /// The part of a `set` clause that tags the row `t`.
    fn tag_assignment(&self) -> Option<String> {
        self.tag
            .map(|tag| format!("{LOAD_COLUMN} = {}", updated_tag(tag)))
    }

    /// Adds the staged rows for which `condition` is true.
    fn insert(&self, condition: &str) -> String {
        format!(
            "insert into {} ({}) overriding system value select {} from {ROWS} s where {} and \
             {condition}",
            self.table,
            self.inserted_names(),
            self.inserted_values(self.values()),
            is_kept()
        )
    }

    /// Updates rows in place, because other tables may refer to them, and skips unchanged ones.
    fn merge(&self, same_key: &str, not_newer: &str) -> Vec<String> {
        let table = self.table;
        let deleted = format!("s.{}", quote_name(DELETED));
        let existing = self.target.iter().flat_map(|target| &target.columns);
        let existing: BTreeMap<&str, String> = existing
            .map(|column| (column.name.as_str(), column.comparable("t")))
            .collect();

        let is_value = |column: &&NewColumn| !self.mode.key().contains(&column.name);
        let values = self.columns.iter().filter(is_value);
        let differs = values.clone().map(|column| {
            let value = column.value("s");
            match existing.get(column.name.as_str()) {
                Some(old) if old.ends_with("::text") => {
                    format!("{old} is distinct from ({value})::text")
                }
                Some(old) => format!("{old} is distinct from {value}"),
                // The column is new, or has the tags that a rewrite keeps.
                None => format!("{value} is not null"),
            }
        });
        let differs: Vec<String> = differs.collect();

        let sets: Vec<String> = values
            .map(|column| format!("{} = {}", quote_name(&column.name), column.value("s")))
            .collect();

        // The metadata of an earlier run would not describe the new values.
        let outdated = self
            .unwritten_values()
            .filter(|column| !column.is_required && !column.has_default)
            .filter(|column| MetadataColumn::is_reserved(&column.name))
            .map(|column| format!("{} = null", quote_name(&column.name)));

        let mut actions = vec![format!("when matched and {deleted}{not_newer} then delete")];
        if !sets.is_empty() {
            actions.push(format!(
                "when matched{not_newer} and ({}) then update set {}",
                differs.join(" or "),
                join(
                    sets.into_iter()
                        .chain(outdated)
                        .chain(self.tag_assignment())
                )
            ));
        }
        actions.push(format!(
            "when not matched and {deleted} is not true then insert ({}) overriding system value \
             values ({})",
            self.inserted_names(),
            self.inserted_values(self.values())
        ));

        // A row may take over a unique value that another one gives up, and the order of the rows
        // within a statement is undefined.
        if self.target.iter().all(|target| target.unique.len() < 2) {
            actions = vec![actions.join(" ")];
        }
        let statement =
            |action: &String| format!("merge into {table} t using {ROWS} s on {same_key} {action}");
        actions.iter().map(statement).collect()
    }

    /// Creates the table [`VERSIONS`] from the stored and the staged versions of the staged keys.
    fn fill_versions(&self) -> Result<(), StorageError> {
        let mut names: Vec<&str> = Vec::new();
        let (mut old, mut new) = (Vec::new(), Vec::new());
        for column in &self.columns {
            let name = quote_name(&column.name);
            names.push(&column.name);
            old.push(format!("t.{name}"));
            new.push(format!("{} as {name}", column.value("s")));
        }
        // These are only compared, so any type can be text.
        for column in self.unwritten_values() {
            let name = quote_name(&column.name);
            names.push(&column.name);
            old.push(format!("t.{name}::text as {name}"));
            new.push(format!("null::text as {name}"));
        }

        let versions = versions_query(&names, self.mode.key(), &|name| self.writes(name));
        self.session.execute(format!(
            "create temp table {VERSIONS} as with old as (select {} from {} t where exists \
             (select from {ROWS} s where {})), new as (select {}, s.{} from {ROWS} s), {}; \
             analyze {VERSIONS}",
            old.join(", "),
            self.table,
            self.same_key(),
            new.join(", "),
            quote_name(DELETED),
            versions.trim_start_matches("with ")
        ))
    }

    /// How the rows of the table differ from [`VERSIONS`].
    fn version_differences(&self) -> VersionDifferences {
        let table = self.table;
        let same_key = self.same_key();
        let same_version =
            format!("{same_key} and t.{VALID_FROM} is not distinct from s.{VALID_FROM}");
        let differs = self
            .version_values()
            .map(|name| format!("t.{name} is distinct from s.{name}"));

        VersionDifferences {
            obsolete: format!(
                "{table} t where exists (select from {ROWS} s where {same_key}) and not exists \
                 (select from {VERSIONS} s where {same_version})"
            ),
            missing: format!(
                "{VERSIONS} s where not exists (select from {table} t where {same_version})"
            ),
            is_changed: format!(
                "{same_version} and ({})",
                differs.collect::<Vec<_>>().join(" or ")
            ),
        }
    }

    /// The quoted names of the written columns that do not identify a version.
    fn version_values(&self) -> impl Iterator<Item = String> {
        let names = self.columns.iter().map(|column| &column.name);
        names
            .filter(move |name| name.as_str() != VALID_FROM && !self.mode.key().contains(name))
            .map(|name| quote_name(name))
    }

    fn count_versions(&self) -> Result<RowChanges, StorageError> {
        let differences = self.version_differences();
        let count = |from: &str| {
            let query = format!("select count(*) from {from}");
            self.session.count(query, &[]).map(i64::unsigned_abs)
        };

        Ok(RowChanges {
            inserted: count(&differences.missing)?,
            updated: count(&format!(
                "{} t, {VERSIONS} s where {}",
                self.table, differences.is_changed
            ))?,
            deleted: count(&differences.obsolete)?,
        })
    }

    /// Changes versions in place, so that they keep their surrogate keys.
    fn history_statements(&self) -> Vec<String> {
        let (table, names) = (self.table, self.inserted_names());
        let values = self.inserted_values(self.names());
        let VersionDifferences {
            obsolete,
            missing,
            is_changed,
        } = self.version_differences();
        let sets = join(
            self.version_values()
                .map(|name| format!("{name} = s.{name}"))
                .chain(self.tag_assignment()),
        );

        vec![
            format!("delete from {obsolete}"),
            format!("update {table} t set {sets} from {VERSIONS} s where {is_changed}"),
            format!(
                "insert into {table} ({names}) overriding system value select {values} from \
                 {missing} order by {VALID_FROM}"
            ),
            format!("drop table {VERSIONS}"),
        ]
    }
}

/// SQL fragments that compare a history table with [`VERSIONS`].
struct VersionDifferences {
    /// The rows of the table to delete, as after `from`.
    obsolete: String,
    /// The versions to insert, as after `from`.
    missing: String,
    /// The predicate that `t` must get the values of `s`.
    is_changed: String,
}

/// The predicate for staged rows that are not delete markers.
fn is_kept() -> String {
    format!("s.{} is not true", quote_name(DELETED))
}

fn join(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(", ")
}
