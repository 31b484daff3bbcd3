//! Reads tables through any [ADBC](https://arrow.apache.org/adbc/) driver. The Snowflake connector
//! uses the same connections.
//!
//! A driver is native code from a third party, so it runs in a child process, where a crash cannot
//! interrupt a commit. See ADR 0130.

mod anomalies;
mod connection;
mod discovery;
mod drivers;
mod host;
mod protocol;
mod read;
mod session;

pub(crate) use connection::{AdbcConnection, AdbcError};
pub use drivers::driver_directories;
pub use host::{HOST_ARGUMENT, serve};
pub(crate) use protocol::{DriverError, DriverOptions};

use crate::DatabaseLogin;
use crate::common::connections::InUse;
use runi_io::StorageError;
use runi_io::connector::Connector;
use runi_io::secret::{SecretOrigins, password};
use runi_io::source::{
    CursorColumn, OpenSource, ReadOptions, Source, SourceIdentity, SourceSpec, SourceStatus,
};
use runi_model::ir::{AdbcUrl, DataLocation, DatabaseSystem, database};
use session::AdbcSession;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Where drivers are loaded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum DriverHost {
    /// In this process, which a crashing driver then terminates.
    #[default]
    InProcess,
    /// In a child process. This program must call [`serve`] if its argument is [`HOST_ARGUMENT`].
    Program(PathBuf),
}

#[derive(Debug)]
pub(crate) struct AdbcConnector {
    settings: Arc<AdbcSettings>,
    /// The results that the current run has fetched.
    copies: InUse<read::CopyKey, read::CopiedTable>,
}

#[derive(Debug)]
pub(crate) struct AdbcSettings {
    /// By connection name.
    pub(crate) logins: BTreeMap<String, DatabaseLogin>,
    pub(crate) secrets: SecretOrigins,
    pub(crate) root: PathBuf,
    pub(crate) host: DriverHost,
}

pub(crate) fn connector(settings: AdbcSettings) -> Connector {
    let inner = Arc::new(AdbcConnector {
        settings: Arc::new(settings),
        copies: InUse::default(),
    });
    let handles = |location: &DataLocation| location.format.name() == DatabaseSystem::Adbc.name();

    Connector::new(DatabaseSystem::Adbc.name(), handles)
        .with_source(inner.clone())
        .with_discovery(inner)
}

impl AdbcSettings {
    /// Connects to the database of a table.
    fn connect(
        &self,
        location: &DataLocation,
        interrupt: &AtomicBool,
    ) -> Result<AdbcSession, StorageError> {
        let name = location.format.connection().unwrap_or_default();
        let no_connection = || StorageError::NoConnection {
            connection: name.to_owned(),
        };

        let (address, _) = location.path.rsplit_once('/').unwrap_or_default();
        let login = self.logins.get(name);
        let login = login.filter(|login| database(&login.url).as_deref() == Some(address));
        let login = login.ok_or_else(no_connection)?;
        let url = AdbcUrl::parse(&login.url).ok_or_else(no_connection)?;

        let secret = login.password.as_ref();
        let secret = secret.map(|reference| password(reference, &self.secrets, &self.root));
        AdbcSession::open(&self.host, &url, secret.transpose()?, interrupt)
            .map_err(|error| error.into_storage_error(address))
    }
}

impl Source for AdbcConnector {
    fn for_run(&self, _sources: &[&DataLocation]) -> Option<Arc<dyn Source>> {
        Some(Arc::new(Self {
            settings: Arc::clone(&self.settings),
            copies: InUse::default(),
        }))
    }

    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        read::open(self, spec, options)
    }

    fn status(
        &self,
        spec: &SourceSpec<'_>,
        _cursor: Option<CursorColumn<'_>>,
    ) -> Result<SourceStatus, StorageError> {
        // The scheme and the host are the first three parts of the address.
        let table = spec.location.path.splitn(4, '/').last();
        Ok(SourceStatus {
            identity: table.map(|table| SourceIdentity {
                server: None,
                table: table.to_owned(),
            }),
            ..SourceStatus::default()
        })
    }
}
