//! Reads the definitions of existing tables, for generating contracts.

use super::PostgresConnector;
use super::state::STATE;
use runi_io::StorageError;
use runi_io::connector::{DiscoveredDatasets, SchemaDiscovery, TableDefinitions};
use runi_io::dataset::LOAD_COLUMN;
use runi_model::ir::{DataLocation, POSTGRES, TableName};

/// All tables and views that the user may read, without the partitions of a table.
const TABLES: &str = "from pg_class c join pg_namespace n on n.oid = relnamespace where relkind \
     in ('r', 'p', 'v', 'm', 'f') and not relispartition and nspname !~ '^pg_' and nspname not \
     in ('information_schema', $1) and has_schema_privilege(n.oid, 'usage') and \
     has_table_privilege(c.oid, 'select')";

/// `$2` has the schema and the name of each table, in JSON.
const IS_WANTED: &str =
    "and jsonb_build_array(nspname, relname) in (select jsonb_array_elements($2::text::jsonb))";

impl SchemaDiscovery for PostgresConnector {
    fn discover(
        &self,
        any: &DataLocation,
        names: &[String],
    ) -> Result<DiscoveredDatasets, StorageError> {
        let connection = any
            .format
            .connection()
            .ok_or_else(|| StorageError::no_connector(any))?;
        let selected = self.tables(connection, names)?;

        Ok(DiscoveredDatasets::Tables(TableDefinitions {
            sql: self.definitions(connection, &selected)?,
            dialect: POSTGRES,
            all_tables: self.tables(connection, &[])?,
        }))
    }
}

impl PostgresConnector {
    /// Lists the tables of a database, such as `sales.orders`. `names` selects tables or schemas;
    /// if it is empty, all tables are returned.
    ///
    /// # Errors
    /// When the database cannot be read, or one of the names does not match any table.
    fn tables(&self, connection: &str, names: &[String]) -> Result<Vec<TableName>, StorageError> {
        let session = self.databases.any_session(connection)?;
        let rows = session.query(
            format!("select nspname::text, relname::text {TABLES} order by nspname, relname"),
            &[STATE],
        )?;
        let found = rows.iter().map(|row| {
            Ok(TableName {
                schema: row.try_get(0)?,
                name: row.try_get(1)?,
            })
        });
        let mut found = found
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| session.failed(&error))?;

        let has_name = |name: &String, table: &TableName| {
            *name == table.schema || TableName::parse(name).as_ref() == Some(table)
        };
        if let Some(missing) = names
            .iter()
            .find(|name| !found.iter().any(|table| has_name(name, table)))
        {
            return Err(StorageError::NoInput {
                source_name: connection.to_owned(),
                pattern: format!("{}/{missing}", session.address()),
                nearest: None,
            });
        }

        found.retain(|table| names.is_empty() || names.iter().any(|name| has_name(name, table)));
        Ok(found)
    }

    /// The SQL that would create these tables, with keys, constraints and comments.
    ///
    /// # Errors
    /// When the database cannot be read.
    fn definitions(&self, connection: &str, tables: &[TableName]) -> Result<String, StorageError> {
        let session = self.databases.any_session(connection)?;
        let tables: Vec<[&String; 2]> = tables
            .iter()
            .map(|table| [&table.schema, &table.name])
            .collect();
        let tables = serde_json::to_string(&tables)
            .map_err(StorageError::context("cannot read a database"))?;

        let queries = [
            format!(
                "select distinct format('create type %s as enum (%s);', format_type(t.oid, \
                 null), (select string_agg(quote_literal(enumlabel), ', ' order by \
                 enumsortorder) from pg_enum where enumtypid = t.oid)) from pg_type t join \
                 pg_attribute on atttypid = t.oid where typtype = 'e' and attrelid in (select \
                 c.oid {TABLES} {IS_WANTED})"
            ),
            format!(
                "select format('create table %I.%I (%s);', nspname, relname, (select \
                 string_agg(format('%I %s%s%s', attname, format_type(atttypid, atttypmod), case \
                 when attnotnull then ' not null' else '' end, (select ' default ' || \
                 pg_get_expr(adbin, adrelid) from pg_attrdef where adrelid = attrelid and adnum \
                 = attnum and attgenerated = '' and pg_get_expr(adbin, adrelid) !~ '^nextval')), \
                 ', ' order by attnum) from pg_attribute where attrelid = c.oid and attnum > 0 \
                 and not attisdropped and attname <> '{LOAD_COLUMN}')) {TABLES} {IS_WANTED} \
                 order by nspname, relname"
            ),
            format!(
                "select format('alter table %I.%I add constraint %I %s;', nspname, relname, \
                 conname, pg_get_constraintdef(k.oid)) from pg_constraint k join (select c.oid, \
                 nspname, relname {TABLES} {IS_WANTED}) t on t.oid = conrelid where contype in \
                 ('p', 'u', 'f', 'c') order by contype <> 'p', nspname, relname, conname"
            ),
            format!(
                "select format('comment on %s is %L;', case when objsubid = 0 then format('table \
                 %I.%I', nspname, relname) else format('column %I.%I.%I', nspname, relname, \
                 (select attname from pg_attribute where attrelid = t.oid and attnum = \
                 objsubid)) end, description) from pg_description join (select c.oid, nspname, \
                 relname {TABLES} {IS_WANTED}) t on t.oid = objoid where classoid = \
                 'pg_class'::regclass order by nspname, relname, objsubid"
            ),
        ];

        let mut text = String::new();
        for query in queries {
            for row in session.query(query, &[STATE, &tables])? {
                text += &row
                    .try_get::<_, String>(0)
                    .map_err(|error| session.failed(&error))?;
                text.push('\n');
            }
        }
        Ok(text)
    }
}
