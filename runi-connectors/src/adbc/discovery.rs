//! Lists and describes tables with
//! [`AdbcConnectionGetObjects`](https://arrow.apache.org/adbc/current/format/specification.html#metadata).

use super::protocol::Request;
use super::session::AdbcSession;
use super::{AdbcConnector, AdbcError};
use arrow::datatypes::{Field, Schema};
use arrow::json::ArrayWriter;
use runi_io::StorageError;
use runi_io::connector::{DiscoveredDatasets, SchemaDiscovery, TableSchema};
use runi_model::diagnostics::nearest;
use runi_model::ir::{DataLocation, DatabaseSystem, TableName};
use serde::Deserialize;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::atomic::AtomicBool;

const SYSTEM_SCHEMAS: [&str; 3] = ["information_schema", "pg_catalog", "pg_toast"];

#[derive(Default, Deserialize)]
#[serde(default)]
struct CatalogInfo {
    catalog_db_schemas: Vec<SchemaInfo>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SchemaInfo {
    db_schema_name: String,
    db_schema_tables: Vec<TableInfo>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TableInfo {
    table_name: String,
    table_columns: Vec<ColumnInfo>,
    table_constraints: Vec<ConstraintInfo>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ColumnInfo {
    column_name: String,
    xdbc_is_nullable: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ConstraintInfo {
    constraint_type: String,
    constraint_column_names: Vec<String>,
}

impl SchemaDiscovery for AdbcConnector {
    fn discover(
        &self,
        any: &DataLocation,
        names: &[String],
    ) -> Result<DiscoveredDatasets, StorageError> {
        let (database, _) = any.path.rsplit_once('/').unwrap_or_default();
        let failed = |error: AdbcError| error.into_storage_error(database);
        let mut session = self.settings.connect(any, &AtomicBool::new(false))?;

        let mut all_tables: Vec<TableName> = match objects(&mut session, &Request::ListTables) {
            // A driver that cannot list tables can still describe those that are named.
            Err(AdbcError::Driver(_)) if !names.is_empty() => Vec::new(),
            listed => listed.map_err(failed)?.into_keys().collect(),
        };
        let known: Vec<String> = all_tables.iter().map(ToString::to_string).collect();

        let mut selected = Vec::new();
        for name in if names.is_empty() { &known } else { names } {
            let missing = || StorageError::NoInput {
                source_name: any.format.connection().unwrap_or(name).to_owned(),
                pattern: format!("{database}/{name}"),
                nearest: nearest(name, &known).map(str::to_owned),
            };

            let table = DatabaseSystem::Adbc.table(name).ok_or_else(missing)?;
            let table = qualified(table, &all_tables);
            let described = describe(&mut session, &table).map_err(failed)?;
            selected.push(described.ok_or_else(missing)?);
            if !all_tables.contains(&table) {
                all_tables.push(table);
            }
        }

        Ok(DiscoveredDatasets::Schemas {
            selected,
            all_tables,
        })
    }
}

/// Adds the schema to a name without one, if only one schema has such a table.
fn qualified(table: TableName, all: &[TableName]) -> TableName {
    let candidates: Vec<&TableName> = all.iter().filter(|it| it.name == table.name).collect();
    match candidates.as_slice() {
        [only] if table.schema.is_empty() => (*only).clone(),
        _ => table,
    }
}

fn describe(
    session: &mut AdbcSession,
    table: &TableName,
) -> Result<Option<TableSchema>, AdbcError> {
    let Some(schema) = session.schema(table, &AtomicBool::new(false))? else {
        return Ok(None);
    };

    let request = Request::DescribeTables {
        schema: Some(table.schema.clone()).filter(|schema| !schema.is_empty()),
        name: table.name.clone(),
    };
    let info = match objects(session, &request) {
        Err(AdbcError::Driver(error)) => {
            tracing::warn!(%table, "the driver reports no constraints: {}", error.summary());
            TableInfo::default()
        }
        described => described?.remove(table).unwrap_or_default(),
    };

    let mut constraints = info.table_constraints.into_iter();
    let primary_key = constraints.find(|it| it.constraint_type == "PRIMARY KEY");
    let primary_key = primary_key.map(|key| key.constraint_column_names);
    let primary_key = primary_key.unwrap_or_default();

    let fields = schema.fields().iter().map(|field| {
        let is_declared =
            |it: &ColumnInfo| it.column_name == *field.name() && it.xdbc_is_nullable == "NO";
        let is_required =
            primary_key.contains(field.name()) || info.table_columns.iter().any(is_declared);

        // The other metadata only concerns the driver.
        let is_json = field.extension_type_name() == Some("arrow.json");
        let metadata = field.metadata().iter();
        let metadata = metadata.filter(|(key, _)| is_json && key.starts_with("ARROW:extension"));
        let metadata: HashMap<_, _> = metadata.map(|(k, v)| (k.clone(), v.clone())).collect();
        Field::new(field.name(), field.data_type().clone(), !is_required).with_metadata(metadata)
    });

    Ok(Some(TableSchema {
        table: table.clone(),
        schema: Schema::new(fields.collect::<Vec<_>>()),
        primary_key,
    }))
}

/// The tables in the response that a scenario can name.
fn objects(
    session: &mut AdbcSession,
    request: &Request,
) -> Result<BTreeMap<TableName, TableInfo>, AdbcError> {
    // The result is deeply nested, so Serde is simpler than Arrow's accessors.
    let mut writer = ArrayWriter::new(Vec::new());
    let mut write = |batch| writer.write(&batch).map_err(io::Error::other);
    let connection = &mut session.connection;
    connection.request(request, &AtomicBool::new(false), &mut write)?;
    writer.finish().map_err(io::Error::other)?;
    let catalogs: Vec<CatalogInfo> =
        serde_json::from_slice(&writer.into_inner()).map_err(io::Error::other)?;

    let mut tables = BTreeMap::new();
    for schema in catalogs.into_iter().flat_map(|it| it.catalog_db_schemas) {
        if SYSTEM_SCHEMAS.contains(&&*schema.db_schema_name.to_ascii_lowercase()) {
            continue;
        }

        for info in schema.db_schema_tables {
            let table = TableName {
                schema: schema.db_schema_name.clone(),
                name: info.table_name.clone(),
            };
            if DatabaseSystem::Adbc.table(&table.to_string()).as_ref() == Some(&table) {
                tables.insert(table, info);
            }
        }
    }
    Ok(tables)
}
