//! The differences between database systems: protocol, catalog and SQL dialect.
//!
//! An error of the kind `InvalidData` means that the database permanently rejects the rows or the
//! statement. `ResourceBusy` means that another process holds a lock. No error may contain a cell
//! value.

use super::endpoint::TableAddress;
use crate::common::table_load::LoadTag;
use runi_io::dataset::LOAD_COLUMN;
use runi_model::ir::TableName;
use runi_model::sql::quote_name;
use runi_model::types::DataType;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::atomic::AtomicBool;

/// The temporary table with the staged rows.
pub(super) const ROWS: &str = "runi_rows";

/// What a session does in its transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SessionAccess {
    Read,
    Write,
}

/// Receives the cells of a row, each as CSV-style text or as the bytes of a binary value.
pub(super) type RowCallback<'a> = dyn FnMut(&[Option<&[u8]>]) -> io::Result<()> + Send + 'a;

/// A Parquet file with the columns of [`ROWS`].
pub(super) struct StagedRows<'a> {
    pub(super) path: &'a Path,
    pub(super) interrupt: &'a AtomicBool,
}

/// A column of [`ROWS`].
pub(super) struct StagedColumn<'a> {
    /// As in SQL.
    pub(super) name: String,
    pub(super) ty: &'a DataType,
    /// The column to which its values go.
    pub(super) target: Option<&'a RelationColumn>,
}

/// Creates the empty table [`ROWS`].
pub(super) fn create_rows(
    session: &mut dyn SqlSession,
    columns: &[StagedColumn<'_>],
) -> io::Result<()> {
    let columns: Vec<String> = columns
        .iter()
        .map(|column| format!("{} {}", column.name, session.column_type(column.ty)))
        .collect();
    session.execute(&format!(
        "create temporary table {ROWS} ({})",
        columns.join(", ")
    ))
}

/// A connection with an open transaction. Dropping it undoes all changes that are not committed.
///
/// A session may defer its changes until the commit, so no query may depend on them. In the
/// statements, `t` is a row of the table, and `s` a staged one.
pub(super) trait SqlSession: Debug + Send {
    fn execute(&mut self, sql: &str) -> io::Result<()>;

    fn query(&mut self, sql: &str, each: &mut RowCallback<'_>) -> io::Result<()>;

    /// Like [`SqlSession::query`], but interruptible while waiting for the first row.
    fn query_until(
        &mut self,
        sql: &str,
        _interrupt: &AtomicBool,
        each: &mut RowCallback<'_>,
    ) -> io::Result<()> {
        self.query(sql, each)
    }

    /// Keeps these tables from being replaced, before the first read takes the snapshot.
    fn lock_for_snapshot(&mut self, _tables: &BTreeSet<TableName>) -> io::Result<()> {
        Ok(())
    }

    /// Fails with [`runi_io::StaleSnapshot`] if the snapshot may predate an existing table.
    fn check_snapshot(&mut self, _table: &TableName) -> io::Result<()> {
        Ok(())
    }

    /// Runs a statement that only changes a temporary table. Later queries see its result.
    fn scratch(&mut self, sql: &str) -> io::Result<()> {
        self.execute(sql)
    }

    fn commit(&mut self) -> io::Result<()> {
        self.execute("commit")
    }

    /// Runs DDL. A system without transactional DDL runs it outside of the transaction.
    fn define(&mut self, sql: &str) -> io::Result<()> {
        self.execute(sql)
    }

    /// Takes a named lock until the session ends. Returns `false` if it is still held by another
    /// session after `seconds`. A write transaction on a file already holds all locks.
    fn lock(&mut self, _name: &str, _seconds: u32) -> io::Result<bool> {
        Ok(true)
    }

    /// Makes sure that no other load of the table is committed between now and the commit of this
    /// session. Returns `false` if one is in progress.
    fn hold(&mut self, address: &TableAddress) -> io::Result<bool> {
        self.lock(&address.lock("load"), 30)
    }

    /// Creates the schema of a table, if the system does this for its users.
    fn create_schema(&mut self, _table: &TableName) -> io::Result<()> {
        Ok(())
    }

    /// The name of the temporary table with the staged rows of the table that is held.
    fn rows(&self) -> String {
        ROWS.to_owned()
    }

    /// Creates the table [`SqlSession::rows`], and copies staged rows to it.
    fn stage(&mut self, rows: &StagedRows<'_>, columns: &[StagedColumn<'_>]) -> io::Result<()>;

    /// Removes that table after its last statement.
    fn unstage(&mut self) -> io::Result<()> {
        self.execute(&self.drop_temporary(ROWS))
    }

    /// All tables that can be read.
    fn tables(&mut self) -> io::Result<Vec<TableName>>;

    /// Describes a table, or returns `None` if it does not exist.
    fn describe(&mut self, table: &TableName) -> io::Result<Option<SqlRelation>>;

    /// The tables with an enforced foreign key to `table`.
    fn referencing_tables(&mut self, _table: &TableName) -> io::Result<Vec<ReferencingTable>> {
        Ok(Vec::new())
    }

    /// Whether an update of the table runs a trigger, or changes a column by itself.
    fn has_update_effects(&mut self, _table: &TableName) -> io::Result<bool> {
        Ok(false)
    }

    /// Whether statements only run at the commit.
    fn defers_changes(&self) -> bool {
        false
    }

    /// Whether the system leaves a row alone if an update sets the values that it already has.
    fn skips_unchanged_rows(&self) -> bool {
        false
    }

    /// The name of a table in SQL.
    fn name(&self, table: &TableName) -> String;

    /// The type of a new column that keeps all values, as [`RelationColumn::ty`] writes it.
    fn column_type(&self, ty: &DataType) -> String;

    /// The type of a new text or binary column that is one of `parts` columns of an index, if it
    /// differs from [`SqlSession::column_type`].
    fn key_type(&self, _ty: &DataType, _parts: usize) -> Option<String> {
        None
    }

    /// The next step for a column that cannot store values of the SQL type `ty`. Most systems can
    /// only change the types of some columns.
    fn retype_advice(&self, table: &str, _column: &RelationColumn, _ty: &str) -> String {
        rename_advice(table)
    }

    /// The predicate for the values that `column` rejects, although a copy of it accepts them.
    fn rejected_values(&self, _table: &SqlRelation, _column: &RelationColumn) -> Option<String> {
        None
    }

    /// Adds the column [`LOAD_COLUMN`], with an index unless the system prunes by minimum and
    /// maximum. Its name is never quoted.
    fn add_load_column(&mut self, table: &TableName) -> io::Result<()> {
        self.define(&format!(
            "alter table {} add column if not exists {LOAD_COLUMN} bigint",
            self.name(table)
        ))
    }

    /// Indexes `columns`, as in SQL, if the system needs a statement of its own for that.
    fn add_index(&mut self, _table: &TableName, _columns: &str) -> io::Result<()> {
        Ok(())
    }

    /// The statement that creates a table. `index` has the columns by which loads find rows, unless
    /// they are the primary key.
    fn create_table(&self, table: &str, parts: &str, _index: Option<&str>) -> String {
        format!("create table if not exists {table} ({parts})")
    }

    fn drop_temporary(&self, table: &str) -> String {
        format!("drop table {table}")
    }

    /// The expression that reads a column as [`RowCallback`] needs it.
    fn selected(&self, column: &RelationColumn) -> io::Result<String> {
        Ok(quote_name(&column.name))
    }

    /// The condition that the value `left` of `column` is exactly `right`, even if its collation
    /// ignores case or spaces.
    fn equal(&self, column: &RelationColumn, left: &str, right: &str) -> String;

    /// An expression with the order of the values.
    fn ordered(&self, value: &str, _ty: &DataType) -> String {
        value.to_owned()
    }

    /// An expression without null, which differs for rows with other values in these columns. Its
    /// text has only letters, digits and commas.
    fn fingerprint(&self, columns: &[&RelationColumn]) -> String;

    /// The expression for [`DatasetTable::checksum`](crate::common::table_load::DatasetTable::checksum).
    fn checksum(&mut self, table: &str, columns: &[&RelationColumn]) -> io::Result<String> {
        let hashed = columns.iter().filter(|column| column.has_hash());
        let mut values = vec!["1".to_owned()];
        values.extend(hashed.map(|column| column_name(&column.name)));

        Ok(sum_of_hashes(
            table,
            &format!("hash({}) % 2147483647", values.join(", ")),
        ))
    }

    /// The test for texts with a number that a `json` column would round, if it rounds any.
    fn rounds_json(&self) -> Option<fn(&[u8]) -> bool> {
        None
    }

    /// Deletes the rows that match a row of the subquery `rows`. The condition compares the `key`
    /// columns.
    fn delete_matching(&self, table: &str, _key: &[String], rows: &str, condition: &str) -> String {
        format!("delete from {table} t using {rows} s where {condition}")
    }

    /// Updates columns from the matching row in [`ROWS`]. `tag` is the value for [`LOAD_COLUMN`].
    fn update_matching(&self, table: &str, update: &RowUpdate<'_>, condition: &str) -> String {
        format!(
            "update {table} as t set {} from {} s where {condition}",
            assignments("", update),
            self.rows()
        )
    }

    /// Expressions that tell the rows of a table apart, separated by commas.
    fn row_key(&self, _table: &SqlRelation) -> String {
        "rowid".to_owned()
    }

    /// The statement for [`DatasetTable::retag`](crate::common::table_load::DatasetTable::retag).
    fn retag(
        &self,
        table: &str,
        relation: &SqlRelation,
        predicate: &str,
        value: &str,
        rows: u64,
    ) -> String {
        let key = self.row_key(relation);
        format!(
            "update {table} set {LOAD_COLUMN} = {value} where {predicate} and ({key}) in (select \
             {key} from {table} where {predicate} order by {LOAD_COLUMN} desc limit {rows})"
        )
    }

    /// The start of a statement that adds rows.
    fn insert_into(&self) -> &'static str {
        "insert into"
    }
}

/// The subquery that adds up the `hash` of each row, which has at most 32 bits. The modulus keeps
/// the sum within a `bigint`.
pub(super) fn sum_of_hashes(table: &str, hash: &str) -> String {
    format!(
        "(select cast(coalesce(sum({hash}), 0) % 1000000000000000000 as decimal(18, 0)) from \
         {table})"
    )
}

/// A table with a foreign key.
#[derive(Debug)]
pub(super) struct ReferencingTable {
    pub(super) name: String,
    /// Whether deleting a referenced row deletes or changes rows of this table.
    pub(super) cascades: bool,
    /// Continues a `select` after `from`, with the rows that refer to the row `t`. `None` if the
    /// columns of the key are unknown.
    pub(super) referrers: Option<String>,
}

/// Runs a query for [`SqlSession::referencing_tables`]: for each foreign key, the name of its table,
/// its `on delete` action, and optionally [`ReferencingTable::referrers`].
pub(super) fn query_references(
    session: &mut dyn SqlSession,
    sql: &str,
) -> io::Result<Vec<ReferencingTable>> {
    let table = |[name, action, referrers]: [String; 3]| ReferencingTable {
        name,
        cascades: !["NO ACTION", "RESTRICT"].contains(&action.as_str()),
        referrers: (!referrers.is_empty()).then_some(referrers),
    };
    Ok(query_strings(session, sql)?
        .into_iter()
        .map(table)
        .collect())
}

/// A table or a view.
#[derive(Debug, Default)]
pub(super) struct SqlRelation {
    pub(super) columns: Vec<RelationColumn>,
    pub(super) primary_key: Vec<String>,
    /// The columns of the other unique indexes.
    pub(super) unique: Vec<Vec<String>>,
    /// Whether the database declares keys without enforcing them.
    pub(super) keys_are_hints: bool,
    /// Why Runi cannot change its rows, if that is the case.
    pub(super) read_only_reason: Option<&'static str>,
}

impl SqlRelation {
    pub(super) fn column(&self, name: &str) -> Option<&RelationColumn> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// The columns of each unique index, starting with the primary key.
    pub(super) fn unique_keys(&self) -> impl Iterator<Item = &Vec<String>> {
        std::iter::once(&self.primary_key)
            .chain(&self.unique)
            .filter(|index| !index.is_empty())
    }

    /// Whether the table declares that no two rows have the same values in these columns.
    pub(super) fn is_unique(&self, key: &[String]) -> bool {
        self.unique_keys()
            .any(|index| index.iter().all(|name| key.contains(name)))
    }

    /// Adds the unique indexes from rows with the name of an index and of one of its columns. An
    /// expression has no name.
    pub(super) fn add_unique(&mut self, rows: &[[String; 2]]) {
        for index in rows.chunk_by(|[first, _], [second, _]| first == second) {
            let names: Vec<String> = index.iter().map(|[_, name]| name.clone()).collect();
            if names.iter().all(|name| !name.is_empty()) && names != self.primary_key {
                self.unique.push(names);
            }
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct RelationColumn {
    pub(super) name: String,
    /// The type as the database reports it. It is untrusted, so it is never interpolated into a
    /// statement.
    pub(super) ty: String,
    /// The type from which a contract is made.
    pub(super) declared: String,
    pub(super) values: ColumnDomain,
    /// Empty unless the system needs it to compare strings.
    pub(super) collation: String,
    pub(super) is_required: bool,
    pub(super) has_default: bool,
    pub(super) is_generated: bool,
}

impl RelationColumn {
    /// Whether the function `hash` of DuckDB and Snowflake accepts the column.
    pub(super) fn has_hash(&self) -> bool {
        !["geography", "geometry", "vector", "file"].contains(&self.ty.as_str())
    }
}

/// The values of a column, as far as the database compares them as Runi does.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum ColumnDomain {
    Integers,
    Dates,
    LocalTimes,
    Instants,
    /// Any values. Dates and times are strings that start with their date.
    Mixed,
    #[default]
    Other,
}

/// Returns the rows of a small result as strings. Null becomes an empty string.
pub(super) fn query_strings<const N: usize>(
    session: &mut dyn SqlSession,
    sql: &str,
) -> io::Result<Vec<[String; N]>> {
    let mut rows = Vec::new();
    session.query(sql, &mut |cells| {
        rows.push(std::array::from_fn(|at| {
            String::from_utf8_lossy(cells.get(at).copied().flatten().unwrap_or_default())
                .into_owned()
        }));
        Ok(())
    })?;
    Ok(rows)
}

/// The integer in the first cell of a result.
pub(super) fn number(session: &mut dyn SqlSession, sql: &str) -> io::Result<Option<i64>> {
    Ok(query_strings(session, sql)?
        .first()
        .and_then(|[text]| text.parse().ok()))
}

/// Whether there is a row. `from` continues a `select` after that word.
pub(super) fn has_row(session: &mut dyn SqlSession, from: &str) -> io::Result<bool> {
    Ok(number(session, &format!("select 1 from {from} limit 1"))?.is_some())
}

/// The name of a column in SQL. Snowflake stores [`LOAD_COLUMN`] in upper case.
pub(super) fn column_name(name: &str) -> String {
    if name == LOAD_COLUMN {
        name.to_owned()
    } else {
        quote_name(name)
    }
}

/// The `set` clause that copies `columns` from `s`, and stores `tag`. Each name gets the `prefix`.
pub(super) fn assignments(prefix: &str, update: &RowUpdate<'_>) -> String {
    let mut parts = vec![list(update.copied, |name| {
        format!("{prefix}{name} = s.{name}")
    })];
    let cleared = update.cleared.iter();
    parts.extend(cleared.map(|name| format!("{prefix}{} = null", column_name(name))));
    parts.extend(
        update
            .tag
            .map(|tag| format!("{prefix}{LOAD_COLUMN} = {tag}")),
    );
    parts.join(", ")
}

/// How a staged row changes the stored row with its key.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct RowUpdate<'a> {
    /// The columns that get the staged values. There is at least one.
    pub(super) copied: &'a [String],
    /// The columns that become null.
    pub(super) cleared: &'a [&'a str],
    /// The new value of [`LOAD_COLUMN`], if it changes.
    pub(super) tag: Option<LoadTag>,
}

/// Applies `part` to each quoted name, and joins the results with commas.
pub(super) fn list(names: &[String], part: impl Fn(&str) -> String) -> String {
    names
        .iter()
        .map(|name| part(&column_name(name)))
        .collect::<Vec<_>>()
        .join(", ")
}

/// The error for rows or statements that a table permanently rejects.
pub(super) fn rejected(why: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why.into())
}

/// Explains the error for a second row with the same key, without the key.
pub(super) const DUPLICATE: &str = "two rows would have the same key in a unique index of the \
     table; a merge only replaces rows with the same `@key`, so correct the values that repeat in \
     any other unique column. If the sink appends, use `mode=merge` to replace rows. If the \
     collation ignores case, accents or trailing spaces, use a binary one. If the `@key` has new \
     fields, add them to the index";

/// Suggests moving a table aside, so that the next run creates it again.
pub(super) fn rename_advice(table: &str) -> String {
    let name = table.rsplit_once('.').map_or(table, |(_, name)| name);
    let backup = quote_name(&format!("{}_old", name.trim_matches('"')));
    format!(
        "after `alter table {table} rename to {backup}`, the next run loads a new table with \
             the types of the sink"
    )
}
