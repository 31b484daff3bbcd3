//! Recognizes database files, and imports contracts from databases that no workspace declares.

use crate::error::CommandError;
use runi_connectors::{ConnectorSettings, all_connectors};
use runi_interop::discovery::{DiscoveredContracts, TableContracts, import_connection};
use runi_interop::import::ImportOptions;
use runi_model::ir::{DataLocation, DatabaseSystem, StorageFormat};
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Detects the database system of a file from its header. `None` for any other path.
pub(crate) fn detect_system(path: &Path) -> Option<DatabaseSystem> {
    let mut start = [0; 16];
    // Reading from a pipe would consume these bytes.
    path.is_file()
        .then(|| File::open(path)?.read_exact(&mut start))?
        .ok()?;
    DatabaseSystem::of_file(&start)
}

/// The table of a path such as `/data/shop.db/orders`. `None` unless it starts with a database
/// file.
pub(crate) fn table_in_file(path: &str) -> Option<DataLocation> {
    let (file, table) = path.rsplit_once('/')?;
    DataLocation::in_file(detect_system(file.as_ref())?, file, table)
}

/// Reads all tables of a file, which need not be in a workspace.
pub(crate) fn import_file(
    system: DatabaseSystem,
    path: &Path,
    display_name: &str,
    options: &ImportOptions,
) -> Result<TableContracts, CommandError> {
    let path = std::path::absolute(path)
        .map_err(CommandError::io("use", path))?
        .to_string_lossy()
        .replace('\\', "/");
    let scratch = tempfile::tempdir().map_err(CommandError::io("create", std::env::temp_dir()))?;
    let settings = ConnectorSettings::new(scratch.path().to_owned());

    let any = DataLocation::new(
        format!("{path}/any"),
        StorageFormat::Database {
            system,
            connection: None,
        },
    );
    import_database(&settings, &any, display_name, options)
}

/// Imports all tables of the database that contains the location `any`.
pub(crate) fn import_database(
    settings: &ConnectorSettings,
    any: &DataLocation,
    display_name: &str,
    options: &ImportOptions,
) -> Result<TableContracts, CommandError> {
    match import_connection(&all_connectors(settings), any, display_name, &[], options)? {
        DiscoveredContracts::Tables(tables) => Ok(tables),
        DiscoveredContracts::Topics(_) => Err(CommandError::usage(format!(
            "`{display_name}` is not a database"
        ))),
    }
}
