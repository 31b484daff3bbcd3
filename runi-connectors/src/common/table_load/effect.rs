//! Counts the rows that a load will insert, update and delete, before it changes them.

use super::LoadError;
use super::table::{DatasetTable, DeleteScope, DeletedRows};
use super::tag::LoadTag;
use runi_io::StorageError;
use runi_io::dataset::{LOAD_COLUMN, LoadId};
use runi_model::record::RowChanges;
use runi_model::sql::quote_name;
use std::collections::BTreeSet;

/// What a write mode does with the staged rows.
pub(crate) enum WriteEffect {
    /// Adds all of them.
    Insert,
    /// Deletes all rows of the table, and adds all staged ones.
    Overwrite,
    Upsert(Upsert),
    /// Changes rows in place. The writer has counted them itself.
    Counted(RowChanges),
}

/// Replaces the rows that have the key of a staged row. In the SQL predicates, `t` is a row of the
/// table, and `s` a staged one.
pub(crate) struct Upsert {
    /// The temporary table with the staged rows, as in SQL.
    pub(crate) staged: String,
    pub(crate) key: Vec<String>,
    /// The column that [`Upsert::is_newer`] compares.
    pub(crate) order: Option<String>,
    pub(crate) same_key: String,
    /// Whether `t` stays, because it is more recent than `s`.
    pub(crate) is_newer: String,
    /// Whether `s` is a row to store, rather than a delete marker.
    pub(crate) is_kept: String,
    pub(crate) strategy: UpsertStrategy,
}

/// How an [`Upsert`] changes the matching rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UpsertStrategy {
    /// Deletes all rows of each key, which is not unique, and inserts the staged ones.
    ReplaceGroups,
    /// Deletes and inserts, because the table has no unique index on the key.
    Reinsert,
    InPlace,
    /// Updates in place, and deletes all other rows: an overwrite that keeps foreign keys valid.
    Synchronize,
}

/// The effect of a write mode on the rows that remain in a table.
#[derive(Default)]
pub(super) struct Measurement {
    pub(super) rows: RowChanges,
    /// The deletes that must not cascade. Those that `delete=` asks an in-place merge for may.
    pub(super) guarded_deletes: Option<DeletedRows>,
}

impl WriteEffect {
    /// `remaining` is the predicate for the rows that the load has not deleted beforehand.
    pub(super) fn measure(
        &self,
        table: &mut dyn DatasetTable,
        remaining: &str,
        staged_rows: u64,
    ) -> Result<Measurement, LoadError> {
        let mut rows = RowChanges {
            inserted: staged_rows,
            ..RowChanges::default()
        };

        let scope = match self {
            Self::Insert => None,
            Self::Overwrite => {
                let from = format!("{} where {remaining}", table.name());
                rows.deleted = table.count(&from)?;
                (rows.deleted > 0).then_some(DeleteScope::AllRows)
            }
            Self::Upsert(upsert) => {
                rows = upsert.count(table, remaining)?;
                let deleted = match upsert.strategy {
                    UpsertStrategy::InPlace => 0,
                    UpsertStrategy::Reinsert => rows.deleted + rows.updated,
                    UpsertStrategy::ReplaceGroups | UpsertStrategy::Synchronize => rows.deleted,
                };
                (deleted > 0).then_some(DeleteScope::SomeRows)
            }
            Self::Counted(counted) => {
                rows = *counted;
                (rows.deleted > 0).then_some(DeleteScope::SomeRows)
            }
        };

        Ok(Measurement {
            rows,
            guarded_deletes: scope.map(|scope| DeletedRows {
                scope,
                predicate: self.deleted_rows(),
            }),
        })
    }

    /// See [`DeletedRows::predicate`].
    fn deleted_rows(&self) -> String {
        let Self::Upsert(upsert) = self else {
            return "true".to_owned();
        };

        let is_staged = format!(
            "exists (select 1 from {} s where {})",
            upsert.staged, upsert.same_key
        );
        match upsert.strategy {
            UpsertStrategy::Synchronize => format!("not {is_staged}"),
            _ => is_staged,
        }
    }
}

impl Upsert {
    /// The key and the ordering column.
    pub(crate) fn compared_columns(&self) -> Vec<String> {
        let mut columns = self.key.clone();
        columns.extend(self.order.clone().filter(|name| !self.key.contains(name)));
        columns
    }

    fn count(
        &self,
        table: &mut dyn DatasetTable,
        remaining: &str,
    ) -> Result<RowChanges, LoadError> {
        let Self {
            staged,
            is_newer,
            is_kept,
            strategy,
            ..
        } = self;
        let name = table.name();
        let key = list(&self.key, "s.");

        let updated = match strategy {
            UpsertStrategy::ReplaceGroups => "0",
            UpsertStrategy::Reinsert => "case when newer = 0 then kept else 0 end",
            UpsertStrategy::InPlace | UpsertStrategy::Synchronize => "(total - newer) * kept",
        };
        // Without the casts, some systems return a sum as a float.
        let sums = ["total - newer", "kept", updated]
            .map(|value| format!("cast(sum({value}) as decimal(18, 0))"))
            .join(", ");
        let query = format!(
            "select {sums} from (select count(*) as total, \
             count(case when {is_newer} then 1 end) as newer, max(s._runi_kept) as kept \
             from {} group by {key}) matched_keys",
            self.matches(&name, remaining)
        );
        let [mut replaced, matched, updated] = table
            .first_row::<3>(&query)?
            .map(|sum| sum.map_or(0, i64::unsigned_abs));

        if *strategy == UpsertStrategy::Synchronize {
            // No contract declares this key, so nothing has checked it yet.
            let duplicates = format!("{staged} s group by {key} having count(*) > 1");
            if table.has_more_than(0, &duplicates)? {
                return Err(LoadError::DuplicateKey(self.key.clone()));
            }
            replaced = table.count(&format!("{name} where {remaining}"))?;
        }

        let kept = table.count(&format!("{staged} s where {is_kept}"))?;
        Ok(RowChanges {
            inserted: kept.saturating_sub(matched),
            updated,
            deleted: replaced.saturating_sub(updated),
        })
    }

    /// The loads whose rows are replaced. The table must have the column [`LOAD_COLUMN`].
    pub(super) fn replaced_loads(
        &self,
        table: &mut dyn DatasetTable,
        remaining: &str,
    ) -> Result<BTreeSet<LoadId>, StorageError> {
        let matches = self.matches(&table.name(), remaining);
        let tags = table.integers(&format!("select distinct {LOAD_COLUMN} from {matches}"))?;

        let tags = tags.into_iter().flatten().flatten().map(LoadTag);
        let tracked = tags.filter(|tag| tag.is_tracked());
        Ok(tracked.map(LoadTag::load_id).collect())
    }

    /// Joins the table with one row per staged key. Its `_runi_kept` is 1 if the staged row takes
    /// the place of its match.
    fn matches(&self, table: &str, remaining: &str) -> String {
        let kept = match self.strategy {
            UpsertStrategy::ReplaceGroups => "0".to_owned(),
            _ => format!("case when {} then 1 else 0 end", self.is_kept),
        };

        format!(
            "{table} t join (select distinct {}, {kept} as _runi_kept from {} s) s on {} \
             where {remaining}",
            list(&self.compared_columns(), ""),
            self.staged,
            self.same_key
        )
    }
}

/// The statement that sets `columns` to null, as they are in a new row.
pub(crate) fn clear_columns(table: &str, columns: &[&str]) -> Option<String> {
    let join = |suffix: &str, separator: &str| {
        let parts = columns.iter().map(|name| quote_name(name) + suffix);
        parts.collect::<Vec<_>>().join(separator)
    };

    (!columns.is_empty()).then(|| {
        format!(
            "update {table} set {} where {}",
            join(" = null", ", "),
            join(" is not null", " or ")
        )
    })
}

fn list(names: &[String], prefix: &str) -> String {
    let names = names
        .iter()
        .map(|name| format!("{prefix}{}", quote_name(name)));
    names.collect::<Vec<_>>().join(", ")
}
