//! Tables of PostgreSQL.
//!
//! Rows travel in the binary format of `copy`. What it does not send as a number or a time is text, so a table has the same types, drift and
//! rules as a CSV file.

mod catalog;
mod changes;
mod claim;
mod columns;
mod definition;
mod erase;
mod load;
mod provenance;
mod read;
mod replication;
mod session;
mod snapshot;
mod state;
mod stream;
mod transaction;
mod write;

use crate::common::connections::{InUse, Login, in_use};
use crate::common::transaction::Transactions;
use load::Load;
use runi_io::StorageError;
use runi_io::connector::{
    CheckpointStore, Connector, DeliveryGuarantee, Eraser, ErasureFilter, ErasureSpec, Found,
    MarkerStore, Target,
};
use runi_io::secret::SecretOrigins;
use runi_io::sink::{Ending, Sink, SinkSpec, TransactionalSink};
use runi_io::source::{ChangeFeed, ChangeSource, OpenSource, ReadOptions, Source, SourceSpec};
use runi_model::ir::{Format, Location, POSTGRES, TableName, database};
use runi_model::sql::quote_name;
use session::Session;
use snapshot::Snapshot;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// The databases of an environment.
#[derive(Debug)]
pub struct Postgres {
    databases: Arc<Databases>,
    /// By connection. All sources that a run has open at the same time see the same rows.
    snapshots: InUse<String, Snapshot>,
}

#[derive(Debug)]
struct Databases {
    logins: BTreeMap<String, Login>,
    secrets: SecretOrigins,
    root: PathBuf,
    /// The connections that hold claims, by name.
    holders: InUse<String, Session>,
    transactions: Transactions<Session>,
}

impl Postgres {
    /// `logins` are by the name of their connection. `root` is the workspace.
    #[must_use]
    pub fn new(logins: BTreeMap<String, Login>, secrets: SecretOrigins, root: PathBuf) -> Self {
        let databases = Arc::new(Databases {
            logins,
            secrets,
            root,
            holders: Mutex::default(),
            transactions: Transactions::new(),
        });
        Self {
            databases,
            snapshots: Mutex::default(),
        }
    }
}

impl Databases {
    /// A connection to a database, whose tables are not known yet.
    fn any_session(&self, connection: &str) -> Result<Session, StorageError> {
        let missing = || StorageError::NoConnection {
            connection: connection.to_owned(),
        };
        let login = self.logins.get(connection).ok_or_else(missing)?;
        self.session(
            connection,
            "read",
            &format!("{}/", database(&login.url).unwrap_or_default()),
        )
    }

    fn login(&self, connection: &str, address: &str) -> Result<&Login, StorageError> {
        // After a kill, another environment may publish, in which the name means another database.
        let is_same = |login: &&Login| {
            database(&login.url)
                .is_some_and(|database| address.starts_with(&format!("{database}/")))
        };
        let missing = || StorageError::NoConnection {
            connection: connection.to_owned(),
        };
        self.logins
            .get(connection)
            .filter(is_same)
            .ok_or_else(missing)
    }

    fn session(
        &self,
        connection: &str,
        action: &'static str,
        address: &str,
    ) -> Result<Session, StorageError> {
        let login = self.login(connection, address)?;
        let password = login
            .password
            .as_ref()
            .map(|reference| runi_io::secret::password(reference, &self.secrets, &self.root))
            .transpose()?;
        Session::open(login, password, action, address)
    }
}

/// The connection and the table of an address such as `postgres://host/database/schema.table`.
fn parts(location: &Location) -> Result<(&str, Table), StorageError> {
    let table = TableName::of_address(&location.path);
    match (&location.format, table) {
        (Format::Postgres { connection }, Some(TableName { schema, name })) => {
            Ok((connection, Table { schema, name }))
        }
        _ => Err(StorageError::NoConnector {
            path: location.path.clone(),
        }),
    }
}

/// The name of a table, which is displayed as in SQL.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
struct Table {
    schema: String,
    name: String,
}

impl std::fmt::Display for Table {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", quote_name(&self.schema), quote_name(&self.name))
    }
}

impl From<Postgres> for Connector {
    fn from(inner: Postgres) -> Self {
        let inner = Arc::new(inner);
        Self::new(POSTGRES, |location| location.scheme() == Some(POSTGRES))
            .with_source(inner.clone())
            .with_checkpoints(inner.clone())
            .with_markers(inner.clone())
            .with_changes(inner.clone())
            .with_eraser(inner.clone())
            .with_sink(inner, DeliveryGuarantee::ExactlyOnce)
    }
}

impl Source for Postgres {
    fn for_run(&self) -> Option<Arc<dyn Source>> {
        Some(Arc::new(Self {
            databases: Arc::clone(&self.databases),
            snapshots: Mutex::default(),
        }))
    }

    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        let (connection, table) = parts(spec.location)?;
        let more = || {
            self.databases
                .session(connection, "read", &spec.location.path)
        };
        let snapshot = in_use(&self.snapshots, connection.to_owned(), || {
            Snapshot::take(more()?)
        })?;
        read::open(spec, &table, &snapshot, &more, options)
    }
}

impl TransactionalSink for Postgres {
    type Prepared = Load;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn Sink<Load>>, StorageError> {
        let (connection, table) = parts(spec.location)?;
        write::open(spec, connection, table, &self.databases)
    }

    fn commit(&self, prepared: Vec<Load>) -> Vec<Result<Ending, StorageError>> {
        self.databases
            .transactions
            .commit(&*self.databases, &prepared)
    }
}

impl ChangeSource for Postgres {
    fn open_feed(
        &self,
        spec: &SourceSpec<'_>,
        series: &str,
    ) -> Result<Box<dyn ChangeFeed>, StorageError> {
        let (connection, table) = parts(spec.location)?;
        Ok(Box::new(replication::Feed::open(
            &self.databases,
            connection,
            table,
            &spec.location.path,
            series,
        )?))
    }
}

impl CheckpointStore for Postgres {
    fn checkpoint(&self, target: &Target<'_>, _: &str) -> Result<Option<Vec<u8>>, StorageError> {
        let (connection, table) = parts(target.location)?;
        let session = self
            .databases
            .session(connection, "read", &target.location.path)?;
        state::position(
            &session,
            &table,
            &state::series(target.series, ""),
            "position",
        )
    }
}

impl MarkerStore for Postgres {
    fn markers(&self, target: &Target<'_>) -> Result<Vec<String>, StorageError> {
        let (connection, table) = parts(target.location)?;
        state::notes(
            &self
                .databases
                .session(connection, "read", &target.location.path)?,
            &table,
            target.series,
        )
    }

    fn add_marker(&self, target: &Target<'_>, marker: &str) -> Result<(), StorageError> {
        let (connection, table) = parts(target.location)?;
        state::add_note(
            &self
                .databases
                .session(connection, "write", &target.location.path)?,
            &table,
            target.series,
            marker,
        )
    }
}

impl Eraser for Postgres {
    fn search(
        &self,
        spec: &ErasureSpec<'_>,
        filter: &mut dyn ErasureFilter,
    ) -> Result<Found, StorageError> {
        let (connection, table) = parts(spec.location)?;
        erase::erase(
            &self.databases,
            connection,
            &spec.location.path,
            &table,
            filter,
            true,
        )
    }

    fn erase(
        &self,
        spec: &ErasureSpec<'_>,
        filter: &mut dyn ErasureFilter,
    ) -> Result<Found, StorageError> {
        let (connection, table) = parts(spec.location)?;
        erase::erase(
            &self.databases,
            connection,
            &spec.location.path,
            &table,
            filter,
            false,
        )
    }

    fn retention_note(&self, _: &Location) -> Option<&'static str> {
        Some(
            "the server keeps deleted rows on its disk until `vacuum full`, and in its write-ahead log",
        )
    }
}
