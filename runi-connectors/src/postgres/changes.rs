//! Applies staged rows to their table.
//!
//! Plain appends `copy` straight into the table. All other modes copy into a temporary table, and
//! run statements from there.

use super::PgTableName;
use super::catalog::{PgRelation, UNDERLYING_RELATIONS};
use super::columns::NewColumn;
use super::session::{PgSession, PgStagedRows};
use crate::common::transaction::cascade_rejection;
use crate::common::transaction::rejection_reason;
use crate::common::versions::versions_query;
use runi_io::StorageError;
use runi_io::rows::DELETED;
use runi_model::ir::{VALID_FROM, WriteMode};
use runi_model::sql::quote_name;
use std::collections::BTreeMap;

/// A temporary table with the staged rows.
const ROWS: &str = "runi_rows";

/// A temporary table with all versions of the changed rows.
const VERSIONS: &str = "runi_versions";

/// How much of its table a load deletes.
#[derive(Debug, Clone, Copy)]
pub(super) enum DeleteScope {
    /// No row is left for a self-referencing foreign key to change.
    AllRows,
    SomeRows,
}

/// Rejects a delete-and-insert that `on delete cascade`, `set null` or `set default` would
/// propagate to other rows.
pub(super) fn check_cascades(
    session: &PgSession,
    table: &PgTableName,
    scope: DeleteScope,
) -> Result<(), StorageError> {
    let has_other_rows = match scope {
        DeleteScope::AllRows => "conrelid not in (table underlying)",
        DeleteScope::SomeRows => "true",
    };
    let query = format!(
        "{UNDERLYING_RELATIONS} select conrelid::regclass::text from pg_constraint \
         where confrelid in (table underlying) and confdeltype in ('c', 'n', 'd') \
         and {has_other_rows} order by 1 limit 1"
    );

    let Some(row) = session.query(query, &[&table.to_string()])?.pop() else {
        return Ok(());
    };
    let referencing = row.try_get(0).map_err(|error| session.failed(&error))?;
    Err(session.rejects(cascade_rejection(referencing)))
}

/// The changes of one load. In the statements, `t` is a row of the table, and `s` a staged one.
pub(super) struct PgChanges<'a> {
    pub(super) table: &'a PgTableName,
    /// `None` if the table does not exist yet.
    pub(super) target: Option<&'a PgRelation>,
    pub(super) mode: &'a WriteMode,
    pub(super) key_is_unique: bool,
    pub(super) columns: &'a [NewColumn],
}

impl PgChanges<'_> {
    /// Creates the table or its new columns, and changes its rows.
    pub(super) fn apply(
        &self,
        session: &PgSession,
        rows: PgStagedRows,
    ) -> Result<(), StorageError> {
        if let Some(scope) = self.delete_scope() {
            check_cascades(session, self.table, scope)?;
        }

        let table = self.table;
        let column = |column: &NewColumn| format!("{} {}", quote_name(&column.name), column.ty);
        let mut new = self
            .columns
            .iter()
            .filter(|column| column.is_new)
            .map(column);
        if self.target.is_some() {
            new.try_for_each(|new| {
                session.execute(format!(
                    "alter table {table} add column if not exists {new}"
                ))
            })?;
        } else {
            session.execute(format!(
                "create table {table} ({})",
                new.collect::<Vec<_>>().join(", ")
            ))?;
        }
        if self.is_direct() {
            if self.target.is_some() && *self.mode != WriteMode::Append {
                session.execute(format!("delete from {table}"))?;
            }
            session.copy_in(
                format!("copy {table} ({}) from stdin (format binary)", self.names()),
                rows,
            )?;
            // An index is built faster from all rows than row by row.
            self.add_key(session)?;
        } else {
            // A table that is replicated needs its key before a statement may delete from it.
            self.add_key(session)?;
            self.fill_rows(session, rows)?;
            self.statements()
                .into_iter()
                .try_for_each(|sql| session.execute(sql))?;
            session.execute(format!("drop table {ROWS}"))?;
        }
        if self.target.is_none() {
            session.execute(format!("analyze {table}"))?;
        }
        Ok(())
    }

    /// The rows that this mode deletes in order to insert them again.
    fn delete_scope(&self) -> Option<DeleteScope> {
        let target = self.target?;
        match self.mode {
            WriteMode::Append => None,
            _ if self.is_in_place() => None,
            // Views, rules and row-level security can hide rows from a `delete`.
            WriteMode::Replace { by, .. } if by.is_empty() && target.takes_copy => {
                Some(DeleteScope::AllRows)
            }
            _ => Some(DeleteScope::SomeRows),
        }
    }

    /// Whether a `merge` changes the rows that the table has already.
    fn is_in_place(&self) -> bool {
        let WriteMode::Replace { by, .. } = self.mode else {
            return false;
        };
        let is_key = |index: &Vec<String>| {
            index.len() == by.len() && by.iter().all(|name| index.contains(name))
        };
        !by.is_empty()
            && self
                .target
                .is_some_and(|target| target.unique.iter().any(is_key))
    }

    /// Whether `copy` can write to the table itself, because all rows are added as they are.
    fn is_direct(&self) -> bool {
        let adds_all = match self.mode {
            WriteMode::Append => true,
            WriteMode::Replace { by, .. } => by.is_empty() || self.target.is_none(),
            WriteMode::History { .. } => false,
        };
        let fits = self.target.is_none_or(|target| target.takes_copy)
            && self.columns.iter().all(NewColumn::fits);
        adds_all && fits && self.mode.delete().is_none()
    }

    /// Gives a new table its primary key.
    fn add_key(&self, session: &PgSession) -> Result<(), StorageError> {
        if self.target.is_some() || !self.key_is_unique {
            return Ok(());
        }
        let key: Vec<String> = self
            .mode
            .key()
            .iter()
            .map(|name| quote_name(name))
            .collect();
        session.execute(format!(
            "alter table {} add primary key ({})",
            self.table,
            key.join(", ")
        ))
    }

    /// Creates the table [`ROWS`], and checks that the types of the target keep its values.
    fn fill_rows(&self, session: &PgSession, rows: PgStagedRows) -> Result<(), StorageError> {
        let deleted = quote_name(DELETED);
        let columns: String = self
            .columns
            .iter()
            .map(|column| format!("{} {}, ", quote_name(&column.name), column.own))
            .collect();
        session.execute(format!(
            "create temp table {ROWS} ({columns}{deleted} boolean)"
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
        )?;
        if !self.mode.key().is_empty() {
            // The planner needs statistics for the join, and autovacuum never analyzes temporary
            // tables.
            session.execute(format!("analyze {ROWS}"))?;
        }

        for column in self.columns {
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
            return Err(session.rejects(format!("column `{}`: {why}", column.name)));
        }
        Ok(())
    }

    /// The statements that apply [`ROWS`] to the table.
    fn statements(&self) -> Vec<String> {
        let table = self.table;
        let same_key = self
            .mode
            .key()
            .iter()
            .map(|name| format!("t.{0} = s.{0}", quote_name(name)))
            .collect::<Vec<_>>()
            .join(" and ");

        match self.mode {
            WriteMode::Append => vec![self.insert("")],
            WriteMode::Replace { by, .. } if by.is_empty() => {
                vec![format!("delete from {table}"), self.insert("")]
            }
            WriteMode::Replace { order, .. } => {
                let is_newer = order
                    .as_ref()
                    .map(|order| format!("t.{0} > s.{0}", quote_name(order)));
                let not_newer = is_newer
                    .map(|newer| format!(" and ({newer}) is not true"))
                    .unwrap_or_default();
                if self.is_in_place() {
                    return vec![self.merge(&same_key, &not_newer)];
                }

                let remains = if order.is_some() {
                    format!("not exists (select from {table} t where {same_key})")
                } else {
                    String::new()
                };
                vec![
                    format!("delete from {table} t using {ROWS} s where {same_key}{not_newer}"),
                    self.insert(&remains),
                ]
            }
            WriteMode::History { by, .. } => {
                let existing = self
                    .target
                    .iter()
                    .flat_map(|target| &target.columns)
                    .filter(|column| !column.is_generated);
                let others: Vec<&str> = existing
                    .map(|column| column.name.as_str())
                    .filter(|name| !self.writes(name))
                    .collect();
                let names: Vec<&str> = self
                    .columns
                    .iter()
                    .map(|column| column.name.as_str())
                    .chain(others.iter().copied())
                    .collect();

                let old = names
                    .iter()
                    .map(|name| format!("t.{}", quote_name(name)))
                    .collect::<Vec<_>>()
                    .join(", ");
                let new = self
                    .columns
                    .iter()
                    .map(|column| format!("{} as {}", column.value("s"), quote_name(&column.name)));
                let new: Vec<String> = new
                    .chain(
                        others
                            .iter()
                            .map(|name| format!("null as {}", quote_name(name))),
                    )
                    .collect();
                let all = names
                    .iter()
                    .map(|name| quote_name(name))
                    .collect::<Vec<_>>()
                    .join(", ");

                let versions = versions_query(&names, by, &|name| self.writes(name));
                vec![
                    format!(
                        "create temp table {VERSIONS} on commit drop as with old as (select \
                         {old} from {table} t where exists (select from {ROWS} s where \
                         {same_key})), new as (select {}, s.{} from {ROWS} s), {}",
                        new.join(", "),
                        quote_name(DELETED),
                        versions.trim_start_matches("with ")
                    ),
                    format!("delete from {table} t using {ROWS} s where {same_key}"),
                    format!(
                        "insert into {table} ({all}) overriding system value select {all} from \
                         {VERSIONS} order by {VALID_FROM}"
                    ),
                    format!("drop table {VERSIONS}"),
                ]
            }
        }
    }

    fn writes(&self, name: &str) -> bool {
        self.columns.iter().any(|column| column.name == name)
    }

    fn names(&self) -> String {
        self.columns
            .iter()
            .map(|column| quote_name(&column.name))
            .collect::<Vec<_>>()
            .join(", ")
    }

    fn values(&self) -> String {
        self.columns
            .iter()
            .map(|column| column.value("s"))
            .collect::<Vec<_>>()
            .join(", ")
    }

    /// Adds the staged rows for which `condition` is true.
    fn insert(&self, condition: &str) -> String {
        let deleted = self
            .mode
            .delete()
            .map(|_| format!("s.{} is not true", quote_name(DELETED)));
        let conditions: Vec<&str> = deleted
            .as_deref()
            .into_iter()
            .chain((!condition.is_empty()).then_some(condition))
            .collect();
        let conditions = if conditions.is_empty() {
            String::new()
        } else {
            format!(" where {}", conditions.join(" and "))
        };
        let table = self.table;
        format!(
            "insert into {table} ({}) overriding system value select {} from {ROWS} s{conditions}",
            self.names(),
            self.values()
        )
    }

    /// Updates rows in place, because other tables may refer to them, and skips unchanged ones.
    fn merge(&self, same_key: &str, not_newer: &str) -> String {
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
                // The column is new.
                None => format!("{value} is not null"),
            }
        });
        let differs: Vec<String> = differs.collect();

        let sets: Vec<String> = values
            .map(|column| format!("{} = {}", quote_name(&column.name), column.value("s")))
            .collect();
        let update = if sets.is_empty() {
            String::new()
        } else {
            format!(
                " when matched{not_newer} and ({}) then update set {}",
                differs.join(" or "),
                sets.join(", ")
            )
        };

        format!(
            "merge into {table} t using {ROWS} s on {same_key} when matched and \
             {deleted}{not_newer} then delete{update} when not matched and {deleted} is not true \
             then insert ({}) overriding system value values ({})",
            self.names(),
            self.values()
        )
    }
}
