//! Snowflake databases.
//!
//! The server does not notice when a client is killed, so an open transaction would keep its locks
//! for hours. And even `create temporary table` would commit it. So a session only lets the server
//! compile its changes, and sends all of them as one request to commit them.
//!
//! Until then it holds no lock, and uses optimistic concurrency control instead: each table has a
//! version in [`VERSIONS`], and the transaction fails unless that is still the version that the
//! session saw before its first read.

mod client;
mod login;
mod types;
mod upload;

use super::endpoint::TableAddress;
use super::session::{
    ColumnDomain, ROWS, RelationColumn, RowCallback, SqlRelation, SqlSession, StagedColumn,
    StagedRows, column_name, list, number, query_strings,
};
use crate::adbc::AdbcConnection;
use client::{SnowflakeClient, UNINTERRUPTED};
use runi_io::RETRY_HINT;
use runi_model::ir::{SnowflakeUrl, TableName};
use runi_model::sql::literal;
use runi_model::sql::quote_name;
use runi_model::types::DataType;
use std::io::{self, ErrorKind};
use std::sync::atomic::AtomicBool;
use zeroize::Zeroizing;

const VERSIONS: &str = "runi_versions";

const TIMESTAMP: &str = "YYYY-MM-DD HH24:MI:SS.FF9";

/// A string that cannot be cast to a number, which aborts a conflicting transaction.
const CONFLICT_MARKER: &str = "runi_overtaken";

#[derive(Debug)]
pub(super) struct SnowflakeSession {
    client: SnowflakeClient,
    /// The versions of the tables that this session loads.
    held: Vec<HeldVersion>,
    /// The statements that wait for the commit.
    changes: Vec<String>,
    /// The schema with the temporary tables of the session, as in SQL.
    home: Option<String>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct HeldVersion {
    /// The table [`VERSIONS`] of its schema, as in SQL.
    versions: String,
    /// The condition for its row there.
    row: String,
    version: i64,
}

impl HeldVersion {
    /// The statement that waits for other loads of the schema, and then counts this one or fails.
    /// No key is enforced, so two sessions may both have added the row. The later one can have a
    /// lower version.
    fn guard(&self) -> String {
        let Self {
            versions,
            row,
            version,
        } = self;
        let next = format!(
            "case when version <= {version} then '{}' else '{CONFLICT_MARKER}' || version end",
            version.saturating_add(1)
        );
        format!("update {versions} set version = cast({next} as bigint) where {row}")
    }
}

/// The name of a schema or a table in SQL. It means the same as without quotes.
fn upper(name: &str) -> String {
    quote_name(&name.to_ascii_uppercase())
}

impl SnowflakeSession {
    /// Logs in with a loaded Snowflake driver.
    pub(super) fn open(
        connection: AdbcConnection,
        url: &str,
        secret: Option<Zeroizing<Vec<u8>>>,
    ) -> io::Result<Self> {
        let url = SnowflakeUrl::parse(url).ok_or(ErrorKind::InvalidInput)?;
        Ok(Self {
            client: SnowflakeClient::open(connection, &url, secret)?,
            held: Vec::new(),
            changes: Vec::new(),
            home: None,
        })
    }

    /// The keys of a kind, as rows with the name of a key and of one of its columns.
    fn keys(&mut self, kind: &str, table: &TableName) -> io::Result<Vec<[String; 2]>> {
        let sql = format!("show {kind} keys in table {}", self.name(table));
        let names = [
            "schema_name",
            "constraint_name",
            "key_sequence",
            "column_name",
        ];
        let mut rows = match self.client.named(&sql, names).map_err(io::Error::from) {
            // It is a view.
            Err(error) if error.kind() == ErrorKind::InvalidData => return Ok(Vec::new()),
            rows => rows?,
        };

        rows.retain(|[schema, ..]| schema.eq_ignore_ascii_case(&table.schema));
        rows.sort_by_key(|[_, key, sequence, _]| (key.clone(), sequence.parse::<u32>().ok()));
        Ok(rows
            .into_iter()
            .map(|[_, key, _, column]| [key, column])
            .collect())
    }
}

impl SqlSession for SnowflakeSession {
    fn execute(&mut self, sql: &str) -> io::Result<()> {
        self.client.compile(sql)?;
        self.changes.push(sql.to_owned());
        Ok(())
    }

    fn query(&mut self, sql: &str, each: &mut RowCallback<'_>) -> io::Result<()> {
        self.query_until(sql, &UNINTERRUPTED, each)
    }

    fn query_until(
        &mut self,
        sql: &str,
        interrupt: &AtomicBool,
        each: &mut RowCallback<'_>,
    ) -> io::Result<()> {
        Ok(self.client.query(sql, interrupt, each)?)
    }

    fn scratch(&mut self, sql: &str) -> io::Result<()> {
        Ok(self.client.run(sql, &UNINTERRUPTED)?)
    }

    fn define(&mut self, sql: &str) -> io::Result<()> {
        self.scratch(sql)
    }

    fn commit(&mut self) -> io::Result<()> {
        if self.changes.is_empty() {
            return Ok(());
        }

        // All sessions take their locks in the same order.
        self.held.sort();
        let mut all = vec!["begin transaction".to_owned()];
        all.extend(self.held.drain(..).map(|held| held.guard()));
        all.append(&mut self.changes);
        all.push("commit".to_owned());

        let Err(error) = self.client.run_all(&all) else {
            return Ok(());
        };
        if let Err(error) = self.scratch("rollback") {
            tracing::debug!(%error, "the end of the session undoes the transaction");
        }

        Err(io::Error::other(if error.mentions(CONFLICT_MARKER) {
            format!("another run has loaded the table in the meantime; {RETRY_HINT}")
        } else {
            // The rows have passed all checks, so this is not a permanent rejection.
            io::Error::from(error).to_string()
        }))
    }

    fn hold(&mut self, address: &TableAddress) -> io::Result<bool> {
        let own = address.own(VERSIONS);
        let versions = self.name(&own);
        let target = literal(&address.target());
        if self.describe(&own)?.is_none() {
            self.create_schema(&own)?;
            self.define(&format!(
                "create table if not exists {versions} (target varchar not \
                 null, version bigint not null)"
            ))?;
        }

        // It is needed each time, because `create schema` makes the new one the current one.
        let go_home = format!(
            "use schema {}",
            self.home.get_or_insert_with(|| upper(&own.schema))
        );
        self.scratch(&go_home)?;

        let row = format!("target = {target}");
        let mut version = number(
            self,
            &format!("select max(version) from {versions} where {row}"),
        )?;
        if version.is_none() {
            self.define(&format!(
                "insert into {versions} select {target}, 0 where not exists \
                 (select 1 from {versions} where {row})"
            ))?;
            version = number(
                self,
                &format!("select max(version) from {versions} where {row}"),
            )?;
        }

        let held = HeldVersion {
            versions,
            row,
            version: version.unwrap_or(0),
        };
        self.client.compile(&held.guard())?;
        self.held.push(held);
        Ok(true)
    }

    /// Even `if not exists` needs the privilege to create schemas.
    fn create_schema(&mut self, table: &TableName) -> io::Result<()> {
        let found = self.client.named("show terse schemas", ["name"])?;
        if found
            .iter()
            .any(|[name]| *name == table.schema.to_ascii_uppercase())
        {
            return Ok(());
        }
        self.define(&format!(
            "create schema if not exists {}",
            upper(&table.schema)
        ))
    }

    /// The rows of all loads wait until the commit.
    fn rows(&self) -> String {
        format!("{ROWS}_{}", self.held.len())
    }

    fn stage(&mut self, rows: &StagedRows<'_>, columns: &[StagedColumn<'_>]) -> io::Result<()> {
        let typed = self.rows();
        let lines = format!("runi_lines_{}", self.held.len());
        // Its stage needs no privilege, and it ends with the session.
        self.scratch(&format!("create temporary table {lines} (v variant)"))?;
        let sent = upload::rows(&mut self.client, &lines, rows, columns)?;

        let mut run = |sql: String| self.client.run(&sql, rows.interrupt);
        if sent > 0 {
            run(format!(
                "copy into {lines} from @%{lines} file_format = (type = json compression = gzip) \
                 on_error = abort_statement purge = true"
            ))?;
        }

        let value = |(at, column): (usize, &StagedColumn<'_>)| {
            format!(
                "{} as {}",
                types::converted(&format!("v:c{at}::varchar"), column),
                column.name
            )
        };
        let values: Vec<String> = columns.iter().enumerate().map(value).collect();
        run(format!(
            "create temporary table {typed} as select {} from {lines}",
            values.join(", ")
        ))?;

        match number(self, &format!("select count(*) from {typed}"))?.unwrap_or(0) {
            arrived if arrived == sent => Ok(()),
            arrived => Err(io::Error::other(format!(
                "the server has loaded {arrived} of {sent} rows; {RETRY_HINT}"
            ))),
        }
    }

    /// The commit still needs the rows.
    fn unstage(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn tables(&mut self) -> io::Result<Vec<TableName>> {
        let found = query_strings(
            self,
            "select table_schema, table_name from information_schema.tables where table_schema \
             <> 'INFORMATION_SCHEMA'",
        )?;
        // A scenario cannot name the others.
        let found = found.into_iter().filter(|names: &[String; 2]| {
            names.iter().all(|name| *name == name.to_ascii_uppercase())
        });
        Ok(found
            .map(|[schema, name]| TableName {
                schema: schema.to_ascii_lowercase(),
                name: name.to_ascii_lowercase(),
            })
            .collect())
    }

    /// Unlike a query of `information_schema`, these statements need no warehouse.
    fn describe(&mut self, table: &TableName) -> io::Result<Option<SqlRelation>> {
        let sql = format!("describe table {}", self.name(table));
        let names = ["name", "type", "kind", "null?", "default"];
        let columns = match self.client.named(&sql, names) {
            Err(error) if error.is_missing_object() => return Ok(None),
            columns => columns?,
        };

        let mut relation = SqlRelation {
            columns: columns.into_iter().map(types::column).collect(),
            keys_are_hints: true,
            ..SqlRelation::default()
        };

        if !table.name.starts_with("runi_") {
            relation.primary_key = self
                .keys("primary", table)?
                .into_iter()
                .map(|[_, name]| name)
                .collect();
            relation.add_unique(&self.keys("unique", table)?);
        }
        Ok(Some(relation))
    }

    fn defers_changes(&self) -> bool {
        true
    }

    /// Snowflake has no row IDs.
    fn row_key(&self, table: &SqlRelation) -> String {
        if !table.primary_key.is_empty() {
            return list(&table.primary_key, str::to_owned);
        }

        let columns = table.columns.iter().filter(|column| column.has_hash());
        let names: Vec<String> = columns.map(|column| column.name.clone()).collect();
        format!("hash({})", list(&names, str::to_owned))
    }

    fn name(&self, table: &TableName) -> String {
        format!("{}.{}", upper(&table.schema), upper(&table.name))
    }

    fn column_type(&self, ty: &DataType) -> String {
        types::sql_type(ty)
    }

    fn selected(&self, column: &RelationColumn) -> io::Result<String> {
        let name = column_name(&column.name);
        // The driver misreads some precisions of times, and overflows after the year 2262.
        Ok(match column.ty.as_str() {
            _ if column.values == ColumnDomain::Instants => {
                format!("to_varchar(convert_timezone('UTC', {name}), '{TIMESTAMP}') || 'Z'")
            }
            ty if ty.starts_with("timestamp") => format!("to_varchar({name}, '{TIMESTAMP}')"),
            ty if ty.starts_with("time") => format!("to_varchar({name}, 'HH24:MI:SS.FF9')"),
            // The server would indent it.
            types::JSON => format!("to_json(cast({name} as variant))"),
            "vector" => format!("to_json(cast({name} as array))"),
            "geography" | "geometry" => format!("st_aswkt({name})"),
            "decfloat" => format!("to_varchar({name})"),
            _ => name,
        })
    }

    fn equal(&self, column: &RelationColumn, left: &str, right: &str) -> String {
        if column.collation.is_empty() {
            return format!("{left} = {right}");
        }
        format!("collate({left}, 'utf8') = collate(to_varchar({right}), 'utf8')")
    }

    fn fingerprint(&self, columns: &[&RelationColumn]) -> String {
        let part = |column: &&RelationColumn| {
            format!(
                "coalesce(sha2(to_varchar({})), '')",
                quote_name(&column.name)
            )
        };
        format!(
            "sha2({})",
            columns
                .iter()
                .map(part)
                .collect::<Vec<_>>()
                .join(" || ',' || ")
        )
    }
}
