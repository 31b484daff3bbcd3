//! SQLite database files.
//!
//! A database file is untrusted, so its views and triggers never run, and its virtual tables are
//! not opened.

use super::session::{
    ColumnDomain, ROWS, ReferencingTable, RelationColumn, RowCallback, RowUpdate, SessionAccess,
    SqlRelation, SqlSession, StagedColumn, StagedRows, assignments, create_rows, has_row, list,
    number, query_references, query_strings, rejected,
};
use super::values::{self, BoundValue};
use runi_io::dataset::LOAD_COLUMN;
use runi_model::ir::TableName;
use runi_model::sql::literal;
use runi_model::sql::quote_name;
use runi_model::types::DataType;
use rusqlite::config::DbConfig;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, ErrorCode, OpenFlags, params_from_iter};
use std::fmt::Write as _;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;
use uuid::Uuid;

/// A float keeps each decimal number with this many digits.
const EXACT_DIGITS: u8 = 15;

#[derive(Debug)]
pub(super) struct SqliteSession(Connection);

impl SqliteSession {
    pub(super) fn open(path: &Path, access: SessionAccess) -> io::Result<Self> {
        // A reader has to write too if it finds a killed writer's journal. A file that is
        // read-only is opened as such.
        let mut flags = OpenFlags::SQLITE_OPEN_READ_WRITE
            | OpenFlags::SQLITE_OPEN_NOFOLLOW
            | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        flags.set(
            OpenFlags::SQLITE_OPEN_CREATE,
            access == SessionAccess::Write,
        );
        let connection = Connection::open_with_flags(path, flags).map_err(failed)?;

        connection
            .set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)
            .map_err(failed)?;
        for setting in [
            DbConfig::SQLITE_DBCONFIG_TRUSTED_SCHEMA,
            DbConfig::SQLITE_DBCONFIG_ENABLE_VIEW,
            DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER,
            DbConfig::SQLITE_DBCONFIG_DQS_DML,
        ] {
            connection.set_db_config(setting, false).map_err(failed)?;
        }
        connection
            .busy_timeout(Duration::from_secs(1))
            .map_err(failed)?;

        // Both take their locks now, so that nobody can block the commit later.
        let begin = match access {
            SessionAccess::Read => {
                "pragma query_only = on; begin; select count(*) from main.sqlite_schema"
            }
            SessionAccess::Write => {
                "pragma secure_delete = on; pragma foreign_keys = on; begin exclusive"
            }
        };
        let mut session = Self(connection);
        format!("pragma cell_size_check = on; {begin}")
            .split("; ")
            .try_for_each(|sql| session.query(sql, &mut |_| Ok(())))?;

        // SQLite would read the missing part of the last page as zeros. Larger pages may be written
        // in parts of this size.
        let page = number(&mut session, "pragma page_size")?
            .map_or(1, i64::unsigned_abs)
            .clamp(1, 4096);
        if !path.metadata()?.len().is_multiple_of(page) {
            return Err(io::Error::other(
                "the file is truncated: it ends in the middle of a page; copy it again",
            ));
        }
        Ok(session)
    }
}

/// Converts an error that occurs while a statement runs. A function in a check or in a generated
/// column may quote its argument.
fn failed_on_rows(error: rusqlite::Error) -> io::Error {
    match error.sqlite_error_code() {
        Some(ErrorCode::Unknown) => rejected("an expression of the table fails for a row"),
        _ => failed(error),
    }
}

/// Converts an error whose message contains names, but no values.
fn failed(error: rusqlite::Error) -> io::Error {
    let (code, text) = match error {
        rusqlite::Error::SqliteFailure(code, text) => {
            (code.code, text.unwrap_or_else(|| code.to_string()))
        }
        rusqlite::Error::SqlInputError { error, msg, .. } => (error.code, msg),
        other => return io::Error::other(other),
    };

    match code {
        ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked => {
            io::Error::new(ErrorKind::ResourceBusy, text)
        }
        _ if text.starts_with("UNIQUE") => {
            rejected(format!("{}; {text}", super::session::DUPLICATE))
        }
        ErrorCode::ConstraintViolation
        | ErrorCode::TypeMismatch
        | ErrorCode::TooBig
        | ErrorCode::Unknown => rejected(text),
        ErrorCode::CannotOpen => io::Error::other(format!(
            "{text}; check its permissions; in a directory that is read-only, it needs \
             `pragma journal_mode = delete` instead of a write-ahead log"
        )),
        ErrorCode::NotADatabase => {
            io::Error::other("the file is not an SQLite database; check `type=` and `path=`")
        }
        _ => io::Error::other(text),
    }
}

impl SqlSession for SqliteSession {
    fn execute(&mut self, sql: &str) -> io::Result<()> {
        let mut statement = self.0.prepare(sql).map_err(failed)?;
        statement.execute([]).map(drop).map_err(failed_on_rows)
    }

    fn query(&mut self, sql: &str, each: &mut RowCallback<'_>) -> io::Result<()> {
        let mut statement = self.0.prepare(sql).map_err(failed)?;
        let mut numbers = vec![String::new(); statement.column_count()];
        let mut rows = statement.raw_query();
        while let Some(row) = rows.next().map_err(failed_on_rows)? {
            let mut cells = Vec::with_capacity(numbers.len());
            for (at, number) in numbers.iter_mut().enumerate() {
                number.clear();
                // A float is formatted as its shortest round-trip text, so a decimal field accepts
                // it only if nothing is rounded.
                cells.push(match row.get_ref(at).map_err(failed)? {
                    ValueRef::Null => None,
                    ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Some(bytes),
                    ValueRef::Integer(value) => write!(number, "{value}")
                        .ok()
                        .map(|()| String::as_bytes(number)),
                    ValueRef::Real(value) => write!(number, "{value}")
                        .ok()
                        .map(|()| String::as_bytes(number)),
                });
            }
            each(&cells)?;
        }
        Ok(())
    }

    /// SQLite reports an invalid definition while it runs the statement.
    fn define(&mut self, sql: &str) -> io::Result<()> {
        self.0.execute(sql, []).map(drop).map_err(failed)
    }

    fn stage(&mut self, rows: &StagedRows<'_>, columns: &[StagedColumn<'_>]) -> io::Result<()> {
        create_rows(self, columns)?;
        let columns = self
            .0
            .prepare(&format!("select * from {ROWS}"))
            .map_err(failed)?
            .column_count();
        let mut insert = self
            .0
            .prepare(&format!(
                "insert into {ROWS} values ({})",
                vec!["?"; columns].join(", ")
            ))
            .map_err(failed)?;

        values::each_row(rows, "+00:00", |row| {
            let values = row.iter().map(|value| match *value {
                BoundValue::Null => ValueRef::Null,
                BoundValue::Integer(value) => ValueRef::Integer(value),
                BoundValue::Float(value) => ValueRef::Real(value),
                BoundValue::Text(text) => ValueRef::Text(text.as_bytes()),
                BoundValue::Bytes(bytes) => ValueRef::Blob(bytes),
            });
            insert
                .execute(params_from_iter(values))
                .map(drop)
                .map_err(failed)
        })
    }

    fn tables(&mut self) -> io::Result<Vec<TableName>> {
        let query = "select name from main.sqlite_schema where type = 'table' and rootpage > 0 \
             and substr(name, 1, 7) <> 'sqlite_'";
        Ok(query_strings(self, query)?
            .into_iter()
            .map(|[name]| TableName {
                schema: String::new(),
                name,
            })
            .collect())
    }

    fn describe(&mut self, table: &TableName) -> io::Result<Option<SqlRelation>> {
        let name = literal(&table.name);
        let named = |types: &str| {
            format!(
                "main.sqlite_schema where type in ({types}) and tbl_name = {name} collate nocase"
            )
        };
        let Some([is_stored]) = query_strings(
            self,
            &format!("select rootpage > 0 from {}", named("'table', 'view'")),
        )?
        .pop() else {
            return Ok(None);
        };
        if is_stored != "1" {
            return Err(rejected(
                "it is a view or a virtual table, and Runi does not run the code in a database \
                 file; name a table",
            ));
        }

        let mut relation = SqlRelation::default();
        if has_row(self, &named("'trigger'"))? {
            relation.read_only_reason = Some(
                "the table has a trigger, and Runi does not run the code in a database file; \
                 write to another table",
            );
        }

        let columns = format!("pragma_table_xinfo({name}, 'main')");
        let query = format!(
            "select name, lower(type), \"notnull\" or pk > 0, dflt_value is not null, pk > 0, \
             hidden > 1 from {columns} order by cid"
        );
        for [name, ty, required, default, key, generated] in query_strings(self, &query)? {
            relation.columns.push(RelationColumn {
                name,
                declared: declared(&ty),
                values: if ty.contains("int") {
                    ColumnDomain::Integers
                } else {
                    ColumnDomain::Mixed
                },
                is_required: required == "1",
                has_default: default == "1" || key == "1" && ty == "integer",
                is_generated: generated == "1",
                ty,
                ..RelationColumn::default()
            });
        }

        relation.primary_key = query_strings(
            self,
            &format!("select name from {columns} where pk > 0 order by pk"),
        )?
        .into_iter()
        .map(|[name]| name)
        .collect();
        relation.add_unique(&query_strings(
            self,
            &format!(
                "select l.name, i.name from pragma_index_list({name}, 'main') l, \
                 pragma_index_info(l.name, 'main') i where l.\"unique\" and not l.partial order \
                 by l.name, i.seqno"
            ),
        )?);
        Ok(Some(relation))
    }

    fn referencing_tables(&mut self, table: &TableName) -> io::Result<Vec<ReferencingTable>> {
        let query = format!(
            "select t.name, f.on_delete, printf('main.\"%w\" c where %s', t.name, group_concat(\
             printf('t.\"%w\" = c.\"%w\"', coalesce(f.\"to\", (select name from \
             pragma_table_info(f.\"table\", 'main') where pk = f.seq + 1)), f.\"from\"), ' and ')) \
             from main.sqlite_schema t, pragma_foreign_key_list(t.name, 'main') f where t.type = \
             'table' and t.rootpage > 0 and f.\"table\" = {} collate nocase group by t.name, f.id",
            literal(&table.name)
        );
        query_references(self, &query)
    }

    fn add_load_column(&mut self, table: &TableName) -> io::Result<()> {
        self.define(&format!(
            "alter table {} add column {LOAD_COLUMN} integer",
            self.name(table)
        ))?;
        self.add_index(table, LOAD_COLUMN)
    }

    fn add_index(&mut self, table: &TableName, columns: &str) -> io::Result<()> {
        // An index keeps its name when its table is renamed, so the name must not be used again.
        let index = format!("runi_index_{}", Uuid::now_v7().simple());
        self.define(&format!(
            "create index main.{index} on {} ({columns})",
            quote_name(&table.name)
        ))
    }

    fn name(&self, table: &TableName) -> String {
        format!("main.{}", quote_name(&table.name))
    }

    fn column_type(&self, ty: &DataType) -> String {
        match ty {
            DataType::Boolean => "boolean",
            ty if ty.is_integer() => "integer",
            DataType::Float32 | DataType::Float64 => "real",
            DataType::Decimal {
                precision: precision @ ..=EXACT_DIGITS,
                scale,
            } => return format!("decimal({precision},{scale})"),
            DataType::Binary => "blob",
            DataType::Date => "date",
            DataType::Time => "time",
            DataType::Timestamp { zone: None, .. } => "datetime",
            DataType::Timestamp { .. } => "timestamptz",
            _ => "text",
        }
        .to_owned()
    }

    /// An `integer primary key` is the row ID.
    fn rejected_values(&self, table: &SqlRelation, column: &RelationColumn) -> Option<String> {
        let is_key = table.primary_key == std::slice::from_ref(&column.name);
        (is_key && column.ty == "integer")
            .then(|| format!("typeof({}) <> 'integer'", quote_name(&column.name)))
    }

    fn equal(&self, _: &RelationColumn, left: &str, right: &str) -> String {
        // The first part finds the row in an index. Without the `+`, `'07'` in a text column would
        // be equal to the number 7.
        format!("{left} = +{right} and {left} = +{right} collate binary")
    }

    fn ordered(&self, value: &str, ty: &DataType) -> String {
        // Both are stored as strings. Their numeric values are inexact, so the strings break ties.
        match ty {
            DataType::Timestamp { .. } => {
                format!("(julianday({value}), replace({value}, 'T', ' '))")
            }
            DataType::Decimal { .. } => format!("(cast({value} as real), {value})"),
            _ => value.to_owned(),
        }
    }

    fn fingerprint(&self, columns: &[&RelationColumn]) -> String {
        let part =
            |column: &&RelationColumn| format!("typeof({0}) || hex({0})", quote_name(&column.name));
        columns
            .iter()
            .map(part)
            .collect::<Vec<_>>()
            .join(" || ',' || ")
    }

    /// SQLite has no hash function, so the expression is a literal.
    fn checksum(&mut self, table: &str, columns: &[&RelationColumn]) -> io::Result<String> {
        let mut values = vec!["1".to_owned()];
        values.extend(columns.iter().map(|column| quote_name(&column.name)));
        let query = format!("select {} from {table}", values.join(", "));

        let (mut sum, mut row) = (0_i64, Vec::new());
        self.query(&query, &mut |cells| {
            row.clear();
            for cell in cells {
                let length = cell.map_or(u64::MAX, |bytes| bytes.len() as u64);
                row.extend_from_slice(&length.to_le_bytes());
                row.extend_from_slice(cell.unwrap_or_default());
            }

            let [a, b, c, d, ..] = *blake3::hash(&row).as_bytes();
            sum = sum.wrapping_add(i32::from_le_bytes([a, b, c, d]).into());
            Ok(())
        })?;
        Ok(sum.to_string())
    }

    fn delete_matching(&self, table: &str, key: &[String], rows: &str, condition: &str) -> String {
        let found = format!(
            "(select {} from {table} t, {rows} s where {condition})",
            list(key, |name| format!("t.{name}"))
        );
        let indexed = list(key, str::to_owned);
        let exact = list(key, |name| format!("{name} collate binary"));
        format!("delete from {table} where ({indexed}) in {found} and ({exact}) in {found}")
    }

    fn update_matching(&self, table: &str, update: &RowUpdate<'_>, condition: &str) -> String {
        format!(
            "update or abort {table} as t set {} from {ROWS} s where {condition}",
            assignments("", update)
        )
    }

    /// A table with a primary key may have no row IDs.
    fn row_key(&self, table: &SqlRelation) -> String {
        if table.primary_key.is_empty() {
            "_rowid_".to_owned()
        } else {
            list(&table.primary_key, str::to_owned)
        }
    }

    /// A table can say that conflicts replace or skip rows, which would lose them silently.
    fn insert_into(&self) -> &'static str {
        "insert or abort into"
    }
}

/// Maps a column's declared type to a SQL type. SQLite accepts any words as a type name, and all of
/// its numbers have 64 bits.
fn declared(ty: &str) -> String {
    let (word, rest) = ty.split_at(ty.find('(').unwrap_or(ty.len()));
    let has = |parts: &[&str]| parts.iter().any(|part| ty.contains(part));
    match word.trim() {
        _ if has(&["int"]) => "bigint",
        "decimal" | "numeric"
            if rest
                .chars()
                .all(|c| c.is_ascii_digit() || "(, )".contains(c)) =>
        {
            ty
        }
        word @ ("boolean" | "bool" | "date" | "time" | "datetime" | "timestamp" | "timestamptz"
        | "blob" | "json") => word,
        _ if has(&["real", "floa", "doub"]) => "double",
        _ => "text",
    }
    .to_owned()
}
