//! MySQL and MariaDB databases.

mod connection;
mod json;

use super::session::{
    ColumnDomain, ROWS, ReferencingTable, RelationColumn, RowCallback, RowUpdate, SessionAccess,
    SqlRelation, SqlSession, StagedColumn, StagedRows, assignments, create_rows, number,
    query_references, query_strings, sum_of_hashes,
};
use super::values::{self, BoundValue};
use connection::MySqlConnection;
use runi_io::dataset::LOAD_COLUMN;
use runi_model::ir::TableName;
use runi_model::sql::literal;
use runi_model::sql::quote_name;
use runi_model::types::DataType;
use std::collections::BTreeSet;
use std::io;
use zeroize::Zeroizing;

/// The limits for one `insert`. Each number of rows is another prepared statement.
const INSERT_VALUES: usize = 16_384;
const INSERT_BYTES: usize = 1 << 20;

/// The type of instants. `timestamp` would end in 2038, so a comment says that the times are in
/// UTC.
const INSTANT: &str = "datetime(6) comment 'UTC'";

#[derive(Debug)]
pub(super) struct MySql {
    connection: MySqlConnection,
    /// The sources that were missing or unreadable when the snapshot was taken.
    unlocked: BTreeSet<TableName>,
}

impl MySql {
    pub(super) fn open(
        url: &str,
        password: Option<Zeroizing<Vec<u8>>>,
        access: SessionAccess,
    ) -> io::Result<Self> {
        let mut connection = MySqlConnection::open(url, password)?;
        connection.execute(match access {
            // The first read takes the snapshot, so tables can be locked before it.
            SessionAccess::Read => {
                "set transaction isolation level repeatable read; start transaction read only"
            }
            // Once it holds the table's lock, a load must see all earlier loads.
            SessionAccess::Write => {
                "set session transaction isolation level read committed; \
                 start transaction"
            }
        })?;
        Ok(Self {
            connection,
            unlocked: BTreeSet::new(),
        })
    }

    /// Takes a [metadata lock] until the transaction ends, without reading a row.
    ///
    /// [metadata lock]: https://dev.mysql.com/doc/refman/8.4/en/metadata-locking.html
    fn lock_definition(&mut self, table: &TableName) -> io::Result<()> {
        let probe = format!("select 1 from {} limit 0", self.name(table));
        self.connection.execute(&probe)
    }

    /// The collation that compares strings by their bytes.
    fn exact(&self) -> &'static str {
        if self.connection.is_mariadb {
            "utf8mb4_nopad_bin"
        } else {
            "utf8mb4_0900_bin"
        }
    }
}

fn column(
    [
        name,
        kind,
        whole,
        nullable,
        default,
        extra,
        collation,
        comment,
    ]: [String; 8],
) -> RelationColumn {
    let is_instant = kind == "timestamp" || kind == "datetime" && comment == "UTC";
    let values = match kind.as_str() {
        _ if is_instant => ColumnDomain::Instants,
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" => ColumnDomain::Integers,
        "date" => ColumnDomain::Dates,
        "datetime" => ColumnDomain::LocalTimes,
        _ => ColumnDomain::Other,
    };

    let (ty, declared) = match values {
        _ if whole == "tinyint(1)" => (whole, "boolean".to_owned()),
        // The number after the name of an integer only tells how to display it.
        ColumnDomain::Integers => {
            let ty = format!(
                "{kind}{}",
                if whole.contains("unsigned") {
                    " unsigned"
                } else {
                    ""
                }
            );
            (ty.clone(), ty)
        }
        ColumnDomain::Instants => (
            if whole == "datetime(6)" {
                INSTANT.to_owned()
            } else {
                whole.clone()
            },
            whole.replace("datetime", "timestamp"),
        ),
        _ if kind == "longtext" => (format!("longtext collate {collation}"), whole),
        _ if kind == "year" => (whole, "smallint".to_owned()),
        _ if kind == "bit" && whole != "bit(1)" => (whole, "bigint unsigned".to_owned()),
        _ if kind == "set" => (whole, "text".to_owned()),
        _ if ["geom", "point", "linestring", "polygon"]
            .iter()
            .any(|shape| kind.contains(shape)) =>
        {
            (whole, "longblob".to_owned())
        }
        _ => (whole.clone(), whole.replace(" unsigned zerofill", "")),
    };

    let extra = extra.to_ascii_lowercase();
    RelationColumn {
        name,
        ty,
        declared,
        values,
        collation: collation
            .chars()
            .filter(|c| c.is_ascii_alphanumeric() || *c == '_')
            .collect(),
        is_required: nullable == "NO",
        has_default: default == "1" || extra.contains("auto_increment"),
        is_generated: extra.contains("virtual generated") || extra.contains("stored generated"),
    }
}

impl SqlSession for MySql {
    fn execute(&mut self, sql: &str) -> io::Result<()> {
        self.connection.execute(sql)
    }

    fn query(&mut self, sql: &str, each: &mut RowCallback<'_>) -> io::Result<()> {
        self.connection.query(sql, each)
    }

    fn lock_for_snapshot(&mut self, tables: &BTreeSet<TableName>) -> io::Result<()> {
        for table in tables {
            match self.lock_definition(table) {
                // A source may be optional. If it is read after all, `check_snapshot` reports the error.
                Err(error)
                    if matches!(
                        error.kind(),
                        io::ErrorKind::InvalidData | io::ErrorKind::PermissionDenied
                    ) =>
                {
                    self.unlocked.insert(table.clone());
                }
                locked => locked?,
            }
        }
        Ok(())
    }

    fn check_snapshot(&mut self, table: &TableName) -> io::Result<()> {
        if !self.unlocked.contains(table) {
            return Ok(());
        }

        self.lock_definition(table)?;
        Err(runi_io::StaleSnapshot.into())
    }

    fn commit(&mut self) -> io::Result<()> {
        self.connection.commit()
    }

    /// On this connection, `create table` and `alter table` would commit the rows of other tables.
    fn define(&mut self, sql: &str) -> io::Result<()> {
        self.connection.another()?.define(sql)
    }

    fn lock(&mut self, name: &str, seconds: u32) -> io::Result<bool> {
        Ok(number(
            self,
            &format!("select get_lock({}, {seconds})", literal(name)),
        )? == Some(1))
    }

    fn stage(&mut self, rows: &StagedRows<'_>, columns: &[StagedColumn<'_>]) -> io::Result<()> {
        create_rows(self, columns)?;
        let mut insert = |values: Vec<mysql_async::Value>, width: usize| {
            let row = format!("({})", vec!["?"; width].join(","));
            self.connection.insert(
                &format!(
                    "insert into {ROWS} values {}",
                    vec![row.as_str(); values.len() / width.max(1)].join(",")
                ),
                values,
            )
        };

        let (mut waiting, mut bytes, mut width) = (Vec::new(), 0, 0);
        values::each_row(rows, "", |row| {
            width = row.len();
            for value in row {
                let value = match *value {
                    BoundValue::Null => mysql_async::Value::NULL,
                    BoundValue::Integer(value) => value.into(),
                    BoundValue::Float(value) => value.into(),
                    BoundValue::Text(text) => text.into(),
                    BoundValue::Bytes(bytes) => bytes.into(),
                };
                bytes += value.bin_len() as usize;
                waiting.push(value);
            }

            if waiting.len() < INSERT_VALUES && bytes < INSERT_BYTES {
                return Ok(());
            }
            bytes = 0;
            insert(std::mem::take(&mut waiting), width)
        })?;

        if waiting.is_empty() {
            Ok(())
        } else {
            insert(waiting, width)
        }
    }

    fn tables(&mut self) -> io::Result<Vec<TableName>> {
        let found = query_strings(
            self,
            "select table_name from information_schema.tables where table_schema = database()",
        )?;
        Ok(found
            .into_iter()
            .map(|[name]| TableName {
                schema: String::new(),
                name,
            })
            .collect())
    }

    fn describe(&mut self, table: &TableName) -> io::Result<Option<SqlRelation>> {
        let about = format!(
            "where table_schema = database() and table_name = {}",
            literal(&table.name)
        );
        let query = format!(
            "select transactions from information_schema.tables left join \
             information_schema.engines using (engine) {about}"
        );
        let Some([transactions]) = query_strings(self, &query)?.pop() else {
            return Ok(None);
        };

        // MariaDB reports the missing default of a nullable column as a string.
        let query = format!(
            "select column_name, data_type, column_type, is_nullable, column_default is not \
             null and (is_nullable = 'NO' or column_default <> 'NULL'), extra, collation_name, \
             column_comment from information_schema.columns {about} order by ordinal_position"
        );
        let columns = query_strings(self, &query)?
            .into_iter()
            .map(column)
            .collect();

        let query = format!(
            "select index_name, column_name from information_schema.statistics {about} and \
             non_unique = 0 order by index_name, seq_in_index"
        );
        let indexes: Vec<[String; 2]> = query_strings(self, &query)?;
        let primary_key = indexes
            .iter()
            .filter(|[index, _]| index == "PRIMARY")
            .map(|[_, name]| name.clone())
            .collect();

        let why = "it is a view, or a table without transactions, so a failed run could not be \
             undone; write to a table with `engine = InnoDB`";
        let mut relation = SqlRelation {
            columns,
            primary_key,
            read_only_reason: (transactions != "YES").then_some(why),
            ..SqlRelation::default()
        };
        relation.add_unique(&indexes);
        Ok(Some(relation))
    }

    fn referencing_tables(&mut self, table: &TableName) -> io::Result<Vec<ReferencingTable>> {
        let query = format!(
            "select r.table_name, r.delete_rule, (select concat('`', replace(r.constraint_schema, \
             '`', '``'), '`.`', replace(r.table_name, '`', '``'), '` c where ', group_concat(\
             concat('t.`', replace(k.referenced_column_name, '`', '``'), '` = c.`', \
             replace(k.column_name, '`', '``'), '`') separator ' and ')) from \
             information_schema.key_column_usage k where k.constraint_schema = r.constraint_schema \
             and k.constraint_name = r.constraint_name and k.table_name = r.table_name) from \
             information_schema.referential_constraints r where r.unique_constraint_schema = \
             database() and r.referenced_table_name = {}",
            literal(&table.name)
        );
        query_references(self, &query)
    }

    fn has_update_effects(&mut self, table: &TableName) -> io::Result<bool> {
        let name = literal(&table.name);
        let query = format!(
            "select 1 from information_schema.columns where table_schema = database() and \
             table_name = {name} and lower(extra) like '%on update%' union all select 1 from \
             information_schema.triggers where event_object_schema = database() and \
             event_object_table = {name} and event_manipulation = 'UPDATE'"
        );
        Ok(number(self, &query)?.is_some())
    }

    fn skips_unchanged_rows(&self) -> bool {
        true
    }

    fn name(&self, table: &TableName) -> String {
        quote_name(&table.name)
    }

    fn column_type(&self, ty: &DataType) -> String {
        match ty {
            DataType::Boolean => "tinyint(1)",
            DataType::Int8 => "tinyint",
            DataType::Int16 => "smallint",
            DataType::Int32 => "int",
            DataType::Int64 => "bigint",
            DataType::UInt8 => "tinyint unsigned",
            DataType::UInt16 => "smallint unsigned",
            DataType::UInt32 => "int unsigned",
            DataType::UInt64 => "bigint unsigned",
            DataType::Float32 => "float",
            DataType::Float64 => "double",
            DataType::Decimal { precision, scale } => {
                return format!("decimal({precision},{scale})");
            }
            DataType::Binary => "longblob",
            DataType::Date => "date",
            DataType::Time => "time(6)",
            DataType::Timestamp { zone: None, .. } => "datetime(6)",
            DataType::Timestamp { .. } => INSTANT,
            _ => return format!("longtext collate {}", self.exact()),
        }
        .to_owned()
    }

    /// An index has at most 3072 bytes, and a character counts as four.
    fn key_type(&self, ty: &DataType, parts: usize) -> Option<String> {
        let length = (750 / parts.max(1)).min(255);
        match ty {
            DataType::String | DataType::Enum(_) => {
                Some(format!("varchar({length}) collate {}", self.exact()))
            }
            DataType::Binary => Some(format!("varbinary({length})")),
            _ => None,
        }
    }

    /// Other clients do not accept names in double quotes.
    fn retype_advice(&self, table: &str, column: &RelationColumn, ty: &str) -> String {
        let (table, name) = (table.trim_matches('"'), &column.name);
        let required = if column.is_required { " not null" } else { "" };
        format!("to change the type, run `alter table {table} modify {name} {ty}{required}`")
    }

    /// `select *` and an `insert` without names leave out an invisible column.
    fn add_load_column(&mut self, table: &TableName) -> io::Result<()> {
        self.define(&format!(
            "alter table {} add column {LOAD_COLUMN} bigint invisible, add key ({LOAD_COLUMN})",
            self.name(table)
        ))
    }

    fn create_table(&self, table: &str, parts: &str, index: Option<&str>) -> String {
        let index = index
            .map(|columns| format!(", key ({columns})"))
            .unwrap_or_default();
        format!("create table if not exists {table} ({parts}{index}) engine = InnoDB")
    }

    /// Without `temporary`, the statement would commit implicitly.
    fn drop_temporary(&self, table: &str) -> String {
        format!("drop temporary table {table}")
    }

    fn selected(&self, column: &RelationColumn) -> io::Result<String> {
        let name = quote_name(&column.name);
        // As strings, zero dates and times longer than a day are quarantined like other invalid
        // cells.
        Ok(match column.values {
            ColumnDomain::Instants => format!("concat({name}, 'Z')"),
            _ if column.ty.starts_with("date") || column.ty.starts_with("time") => {
                format!("cast({name} as char)")
            }
            _ if column.ty.starts_with("bit") => format!("cast({name} as unsigned)"),
            _ => name,
        })
    }

    fn equal(
        &self,
        RelationColumn { collation, .. }: &RelationColumn,
        left: &str,
        right: &str,
    ) -> String {
        let Some((charset, _)) = collation.split_once('_') else {
            return format!("{left} = {right}");
        };
        // The first part finds the row in an index.
        format!(
            "{left} = convert({right} using {charset}) collate {collation} and \
             cast(convert({left} using utf8mb4) as binary) = cast({right} as binary)"
        )
    }

    fn fingerprint(&self, columns: &[&RelationColumn]) -> String {
        let part = |column: &&RelationColumn| {
            format!(
                "coalesce(sha2(cast({} as binary), 256), '')",
                quote_name(&column.name)
            )
        };
        format!(
            "sha2(concat_ws(',', {}), 256)",
            columns.iter().map(part).collect::<Vec<_>>().join(", ")
        )
    }

    fn checksum(&mut self, table: &str, columns: &[&RelationColumn]) -> io::Result<String> {
        let mut parts = vec!["1".to_owned()];
        for column in columns {
            let name = quote_name(&column.name);
            parts.push(format!("coalesce(crc32(cast({name} as binary)), -1)"));
        }

        // CRC-32 is fast but linear, so each row also passes through SHA-256.
        let hash = format!(
            "cast(conv(left(sha2(concat_ws(',', {}), 256), 8), 16, 10) as unsigned)",
            parts.join(", ")
        );
        Ok(sum_of_hashes(table, &hash))
    }

    fn rounds_json(&self) -> Option<fn(&[u8]) -> bool> {
        Some(json::has_inexact_number)
    }

    fn delete_matching(&self, table: &str, _: &[String], rows: &str, condition: &str) -> String {
        format!("delete t from {table} t join {rows} s on {condition}")
    }

    fn retag(
        &self,
        table: &str,
        _: &SqlRelation,
        predicate: &str,
        value: &str,
        rows: u64,
    ) -> String {
        format!(
            "update {table} set {LOAD_COLUMN} = {value} where {predicate} order by {LOAD_COLUMN} \
             desc limit {rows}"
        )
    }

    fn update_matching(&self, table: &str, update: &RowUpdate<'_>, condition: &str) -> String {
        format!(
            "update {table} t join {ROWS} s on {condition} set {}",
            assignments("t.", update)
        )
    }
}
