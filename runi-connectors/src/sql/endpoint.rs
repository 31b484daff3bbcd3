//! Finds the database of a table, and connects to it.

use super::duckdb::DuckDbSession;
#[cfg(feature = "mysql")]
use super::mysql::MySql;
use super::session::{SessionAccess, SqlSession};
use super::snowflake::SnowflakeSession;
#[cfg(feature = "sqlite")]
use super::sqlite::SqliteSession;
use super::{SqlConnectorState, read};
use crate::adbc::AdbcConnection;
use crate::common::connections::DatabaseLogin;
use runi_io::path::{exists, output_file};
use runi_io::source::SourceSpec;
use runi_io::source::local::{check_inside, resolve};
use runi_io::{RETRY_HINT, StorageError};
#[cfg(not(all(feature = "mysql", feature = "sqlite")))]
use runi_model::error::MissingFeature;
use runi_model::ir::{DataLocation, DatabaseSystem, StorageFormat, TableName, database};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// How long a session waits for another process's lock on a file.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);

/// What SQLite and DuckDB add to the name of a database for its journals.
pub(super) const JOURNALS: [&str; 6] = [
    "-journal",
    "-wal",
    "-shm",
    ".wal",
    ".wal.checkpoint",
    ".wal.recovery",
];

/// A table, as a scenario names it.
#[derive(Debug)]
pub(super) struct TableAddress {
    pub(super) system: DatabaseSystem,
    connection: Option<String>,
    /// The address of the database, or the path of its file.
    database: String,
    pub(super) table: TableName,
    /// The [qualified path](DataLocation::qualified_path).
    pub(super) display_name: String,
}

impl TableAddress {
    /// The tables to lock before taking a snapshot that reads this one and the other `sources`.
    ///
    /// MySQL resolves names outside of the snapshot. Without a lock, a staging table that is renamed
    /// into place would be read with the rows that it had earlier, usually none.
    pub(super) fn snapshot_locks(&self, sources: &[Self]) -> BTreeSet<TableName> {
        if self.system != DatabaseSystem::MySql {
            return BTreeSet::new();
        }

        sources
            .iter()
            .filter(|source| source.connection == self.connection)
            .chain([self])
            .map(|source| source.table.clone())
            .collect()
    }

    pub(super) fn of(location: &DataLocation) -> Result<Self, StorageError> {
        let path = &location.path;
        match (
            &location.format,
            path.rsplit_once('/'),
            TableName::of_address(path),
        ) {
            (StorageFormat::Database { system, connection }, Some((database, _)), Some(table)) => {
                Ok(Self {
                    system: *system,
                    connection: connection.clone(),
                    database: database.to_owned(),
                    table,
                    display_name: location.qualified_path(),
                })
            }
            _ => Err(StorageError::NoConnector { path: path.clone() }),
        }
    }

    /// What Runi's own tables call the table.
    pub(super) fn target(&self) -> String {
        self.table.to_string()
    }

    /// One of Runi's own tables. In Snowflake, each schema has them, because a role often may write
    /// to only one.
    pub(super) fn own(&self, name: &str) -> TableName {
        let schema = if self.system == DatabaseSystem::Snowflake {
            self.table.schema.clone()
        } else {
            String::new()
        };
        TableName {
            schema,
            name: name.to_owned(),
        }
    }

    /// A short name for a lock. A server has the same locks for all of its databases.
    pub(super) fn lock(&self, purpose: &str) -> String {
        let database = self
            .database
            .rsplit('/')
            .next()
            .filter(|_| self.connection.is_some())
            .unwrap_or_default();
        let hash = blake3::hash(format!("{database}/{}", self.target()).as_bytes()).to_hex();
        format!("runi-{purpose}-{}", hash.get(..24).unwrap_or_default())
    }

    /// For `map_err`. `action` is `read` or `write`.
    pub(super) fn failed(
        &self,
        action: &'static str,
    ) -> impl FnOnce(io::Error) -> StorageError + use<> {
        let failed = StorageError::io(action, self.display_name.clone());
        move |error| {
            if error.kind() == ErrorKind::Interrupted {
                StorageError::Interrupted
            } else {
                failed(error)
            }
        }
    }

    pub(super) fn missing(&self, source: &str) -> StorageError {
        StorageError::NoInput {
            source_name: source.to_owned(),
            pattern: self.display_name.clone(),
            nearest: None,
        }
    }
}

/// A database that can be reached.
#[derive(Debug)]
pub(super) struct DatabaseEndpoint {
    /// Identifies the database. All paths to the same file share a key.
    pub(super) key: String,
    pub(super) kind: DatabaseKind,
    /// The address of the table, for errors.
    display_name: String,
}

#[derive(Debug)]
pub(super) enum DatabaseKind {
    #[cfg_attr(not(feature = "mysql"), expect(dead_code))]
    MySql(DatabaseLogin),
    Snowflake(DatabaseLogin),
    /// The paths have no links.
    Sqlite(PathBuf),
    DuckDb(PathBuf),
}

impl DatabaseEndpoint {
    fn of_file(address: &TableAddress, path: PathBuf) -> Result<Self, StorageError> {
        // A symbolic link or a pipe in place of a journal would redirect the database to other
        // files.
        for suffix in JOURNALS.into_iter().chain([""]) {
            let mut name = path.clone().into_os_string();
            name.push(suffix);
            runi_state::check_file(name.as_ref())?;
        }
        let key = path.to_string_lossy().into_owned();
        let kind = if address.system == DatabaseSystem::Sqlite {
            DatabaseKind::Sqlite(path)
        } else {
            DatabaseKind::DuckDb(path)
        };
        Ok(Self {
            key,
            kind,
            display_name: address.display_name.clone(),
        })
    }
}

impl SqlConnectorState {
    /// Resolves a database for reading. `None` if its file does not exist.
    pub(super) fn existing(
        &self,
        address: &TableAddress,
    ) -> Result<Option<DatabaseEndpoint>, StorageError> {
        if address.connection.is_some() {
            return self.writable(address).map(Some);
        }
        let file = DataLocation::new(&address.database, StorageFormat::Arrow);
        let spec = SourceSpec::of(&address.table.name, &file, None, &self.root);
        let path = resolve(&spec)?;
        if !exists(&path)? {
            return Ok(None);
        }
        check_inside(&spec, &path)?;
        DatabaseEndpoint::of_file(
            address,
            path.canonicalize()
                .map_err(StorageError::io("read", &path))?,
        )
        .map(Some)
    }

    /// Resolves a database for writing, creating the directory of a file.
    pub(super) fn writable(
        &self,
        address: &TableAddress,
    ) -> Result<DatabaseEndpoint, StorageError> {
        let Some(connection) = &address.connection else {
            return DatabaseEndpoint::of_file(address, output_file(&self.root, &address.database)?);
        };
        // Recovery may run in another environment, where the connection name refers to another
        // database.
        let login = self
            .logins
            .get(connection)
            .filter(|login| database(&login.url).as_ref() == Some(&address.database));
        let login = login.ok_or_else(|| StorageError::NoConnection {
            connection: connection.clone(),
        })?;
        let kind = if address.system == DatabaseSystem::Snowflake {
            DatabaseKind::Snowflake(login.clone())
        } else {
            DatabaseKind::MySql(login.clone())
        };
        Ok(DatabaseEndpoint {
            key: format!("{}://{connection}", address.system.name()),
            kind,
            display_name: address.display_name.clone(),
        })
    }

    /// Starts a transaction. It waits while others have locked the file.
    pub(super) fn connect(
        &self,
        endpoint: &DatabaseEndpoint,
        access: SessionAccess,
    ) -> Result<Box<dyn SqlSession>, StorageError> {
        self.connect_until(endpoint, access, &AtomicBool::new(false))
    }

    /// Like [`Self::connect`], but stops waiting when `interrupt` is set.
    pub(super) fn connect_until(
        &self,
        endpoint: &DatabaseEndpoint,
        access: SessionAccess,
        interrupt: &AtomicBool,
    ) -> Result<Box<dyn SqlSession>, StorageError> {
        let failed = StorageError::io(
            if access == SessionAccess::Read {
                "read"
            } else {
                "write"
            },
            &endpoint.display_name,
        );

        let mut since = Instant::now();
        loop {
            if access == SessionAccess::Write {
                read::end_snapshot(self, endpoint);
            }
            match self.try_connect(endpoint, access)? {
                Err(error) if error.kind() == ErrorKind::ResourceBusy => {}
                session => return session.map_err(failed),
            }

            if interrupt.load(Relaxed) {
                return Err(StorageError::Interrupted);
            }
            if self.transactions.is_writing(&endpoint.key) {
                // Another run of this process commits, which may take long but will end.
                since = Instant::now();
            } else if since.elapsed() > LOCK_TIMEOUT {
                let why = format!(
                    "another program has kept the file locked for {} s; close it there, and \
                     {RETRY_HINT}",
                    LOCK_TIMEOUT.as_secs()
                );
                return Err(failed(io::Error::new(ErrorKind::ResourceBusy, why)));
            }
            std::thread::sleep(PAUSE);
        }
    }

    fn try_connect(
        &self,
        endpoint: &DatabaseEndpoint,
        access: SessionAccess,
    ) -> Result<io::Result<Box<dyn SqlSession>>, StorageError> {
        fn boxed(session: impl SqlSession + 'static) -> Box<dyn SqlSession> {
            Box::new(session)
        }
        let password = |login: &DatabaseLogin| {
            login
                .password
                .as_ref()
                .map(|it| runi_io::secret::password(it, &self.secrets, &self.root))
                .transpose()
        };
        Ok(match &endpoint.kind {
            #[cfg(feature = "mysql")]
            DatabaseKind::MySql(login) => {
                MySql::open(&login.url, password(login)?, access).map(boxed)
            }
            #[cfg(not(feature = "mysql"))]
            DatabaseKind::MySql(_) => {
                return Err(MissingFeature::new("mysql", "MySQL databases").into());
            }
            DatabaseKind::Snowflake(login) => {
                let connection = AdbcConnection::load(&self.driver_host, "snowflake")
                    .map_err(|error| error.into_storage_error(&endpoint.display_name))?;
                SnowflakeSession::open(connection, &login.url, password(login)?).map(boxed)
            }
            #[cfg(feature = "sqlite")]
            DatabaseKind::Sqlite(path) => SqliteSession::open(path, access).map(boxed),
            #[cfg(not(feature = "sqlite"))]
            DatabaseKind::Sqlite(_) => {
                return Err(MissingFeature::new("sqlite", "SQLite files").into());
            }
            DatabaseKind::DuckDb(path) => DuckDbSession::start(&self.root, &endpoint.display_name)?
                .attach(path, access)
                .map(boxed),
        })
    }
}
