//! Makes contracts from the tables of PostgreSQL, MySQL, SQLite, DuckDB and Snowflake.

use crate::error::CommandError;
use runi_connectors::postgres::PostgresConnector;
use runi_connectors::sql::SqlConnector;
use runi_interop::import::{ImportFormat, ImportInput, ImportOptions, import};
use runi_interop::{ImportedContracts, table_contracts};
use runi_io::secret::SecretOrigins;
use runi_model::diagnostics::quoted_list;
use runi_model::ir::{DataLocation, DatabaseSystem, POSTGRES, StorageFormat, TableName};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The contracts of some tables, and the name of the contract of each table in the database.
pub(crate) type TableContracts = (ImportedContracts, BTreeMap<TableName, String>);

/// A placeholder for the name of a table, where only the database matters.
const ANY: &str = "any";

/// The system of a database file. `None` for all other paths.
pub(crate) fn system_of(path: &Path) -> Option<DatabaseSystem> {
    let mut start = [0; 16];
    // A pipe would lose these bytes.
    path.is_file()
        .then(|| File::open(path)?.read_exact(&mut start))?
        .ok()?;
    DatabaseSystem::of_file(&start)
}

/// The table of a path such as `/data/shop.db/orders`. `None` unless it starts with a database
/// file.
pub(crate) fn table_in_file(path: &str) -> Option<DataLocation> {
    let (file, table) = path.rsplit_once('/')?;
    DataLocation::in_file(system_of(file.as_ref())?, file, table)
}

/// Reads the tables with these names, or all of them. `None` if `url` is not the address of a
/// database of MySQL or Snowflake.
pub(crate) fn of_server(
    databases: &SqlConnector,
    connection: &str,
    url: &str,
    names: &[String],
    options: &ImportOptions,
) -> Option<Result<TableContracts, CommandError>> {
    let any = DataLocation::in_database(url, connection, ANY)
        .filter(|any| matches!(any.format, StorageFormat::Database { .. }))?;
    let system = DatabaseSystem::parse(any.format.name())?;
    let whole = |name: &String| {
        system
            .table(name)
            .map_or_else(|| name.clone(), |table| table.to_string())
    };
    Some(contracts(
        databases,
        &any,
        connection,
        &names.iter().map(whole).collect::<Vec<_>>(),
        options,
    ))
}

/// Reads all tables of a file, which need not be in a workspace.
pub(crate) fn of_file(
    system: DatabaseSystem,
    path: &Path,
    shown: &str,
    options: &ImportOptions,
) -> Result<TableContracts, CommandError> {
    let path = std::path::absolute(path)
        .map_err(CommandError::io("use", path))?
        .to_string_lossy()
        .replace('\\', "/");
    let scratch = tempfile::tempdir().map_err(CommandError::io("create", std::env::temp_dir()))?;
    let databases = SqlConnector::new(
        BTreeMap::new(),
        SecretOrigins::new(),
        scratch.path().to_owned(),
    );

    let any = DataLocation::new(
        format!("{path}/{ANY}"),
        StorageFormat::Database {
            system,
            connection: None,
        },
    );
    contracts(&databases, &any, shown, &[], options)
}

fn contracts(
    databases: &SqlConnector,
    any: &DataLocation,
    shown: &str,
    names: &[String],
    options: &ImportOptions,
) -> Result<TableContracts, CommandError> {
    let definitions = databases.definitions(any)?;
    let known: Vec<String> = definitions.keys().map(ToString::to_string).collect();
    if known.is_empty() {
        return Err(CommandError::usage(format!(
            "the database `{shown}` has no tables that you may read"
        )));
    }
    if let Some(missing) = names.iter().find(|name| !known.contains(name)) {
        return Err(CommandError::usage(format!(
            "the database `{shown}` has no table `{missing}`"
        ))
        .hint(format!("it has {}", quoted_list(&known))));
    }

    // The importer puts a table without a schema into `public`.
    let in_schema = |table: &TableName| TableName {
        schema: if table.schema.is_empty() {
            "public"
        } else {
            &table.schema
        }
        .to_owned(),
        ..table.clone()
    };
    // All tables count, so that a contract has the same name whichever of them are chosen.
    let tables = table_contracts(&definitions.keys().map(in_schema).collect::<Vec<_>>());
    let contracts = definitions
        .keys()
        .filter_map(|table| Some((table.clone(), tables.get(&in_schema(table))?.clone())))
        .collect();

    let text: String = definitions
        .into_iter()
        .filter(|(table, _)| names.is_empty() || names.contains(&table.to_string()))
        .map(|(_, sql)| sql)
        .collect();
    let options = ImportOptions {
        dialect: Some(any.format.name().to_owned()),
        tables,
        ..options.clone()
    };

    Ok((
        import(
            ImportFormat::Sql,
            &ImportInput {
                name: shown,
                bytes: text.as_bytes(),
                path: None,
                options: &options,
            },
        )?,
        contracts,
    ))
}

/// The contracts of `tables` in PostgreSQL.
pub(crate) fn of_postgres(
    database: &PostgresConnector,
    connection: &str,
    tables: &[TableName],
    options: ImportOptions,
) -> Result<TableContracts, CommandError> {
    let definitions = database.definitions(connection, tables)?;
    // All tables count, so that a contract has the same name whichever of them are chosen.
    let options = ImportOptions {
        dialect: Some(POSTGRES.to_owned()),
        tables: table_contracts(&database.tables(connection, &[])?),
        ..options
    };
    let imported = import(
        ImportFormat::Sql,
        &ImportInput {
            name: connection,
            bytes: definitions.as_bytes(),
            path: None,
            options: &options,
        },
    )?;
    Ok((imported, options.tables))
}
