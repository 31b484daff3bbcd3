//! PostgreSQL tables as sources and sinks.
//!
//! Rows are transferred in the binary `COPY` format. Values other than numbers and times are sent
//! as text, so a table has the same types, drift and rules as a CSV file.

mod catalog;
mod changes;
mod checksum;
mod columns;
mod definition;
mod erase;
mod load;
mod messages;
mod narrow_read;
mod output_lock;
mod read;
mod replication;
mod session;
mod snapshot;
mod state;
mod status;
mod stream;
mod tagging;
mod transaction;
mod write;

use crate::common::ChangeMode;
use crate::common::connections::{DatabaseLogin, InUse, in_use};
use crate::common::table_load::{Observation, count_rows, read_state, verify_rows};
use crate::common::transaction::Transactions;
use load::PgLoad;
use runi_io::StorageError;
use runi_io::connector::{
    Connector, DeliveryGuarantee, Eraser, ErasureFilter, ErasureMatches, ErasureSpec, StateStore,
    StateTarget, StoredState,
};
use runi_io::dataset::{RowIntegrity, StoredDataset};
use runi_io::secret::SecretOrigins;
use runi_io::sink::{CommitOutcome, SinkSpec, SinkWriter, TransactionalSink};
use runi_io::source::{
    ChangeFeed, ChangeSource, CursorColumn, OpenSource, ReadOptions, Source, SourceSpec,
    SourceStatus, TargetKey,
};
use runi_model::interval::Interval;
use runi_model::ir::{
    DataLocation, POSTGRES, StorageFormat, TableName, database, is_interval_template,
};
use runi_model::sql::quote_name;
use session::PgSession;
use snapshot::PgSnapshot;
use state::PgDataset;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// The connector for the PostgreSQL databases of an environment.
#[derive(Debug)]
pub struct PostgresConnector {
    databases: Arc<PgDatabases>,
    /// One snapshot per connection, shared by all sources that a run has open.
    snapshots: InUse<String, PgSnapshot>,
}

#[derive(Debug)]
struct PgDatabases {
    logins: BTreeMap<String, DatabaseLogin>,
    secrets: SecretOrigins,
    root: PathBuf,
    /// The connections that hold locks, by name.
    holders: InUse<String, PgSession>,
    transactions: Transactions<PgSession>,
}

impl PostgresConnector {
    /// Creates the connector. `logins` are keyed by connection name, and `root` is the workspace.
    #[must_use]
    pub fn new(
        logins: BTreeMap<String, DatabaseLogin>,
        secrets: SecretOrigins,
        root: PathBuf,
    ) -> Self {
        let databases = Arc::new(PgDatabases {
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

impl PgDatabases {
    /// A connection to a database, whose tables are not known yet.
    fn any_session(&self, connection: &str) -> Result<PgSession, StorageError> {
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

    fn login(&self, connection: &str, address: &str) -> Result<&DatabaseLogin, StorageError> {
        // Recovery may run in another environment, where the connection name refers to another
        // database.
        let is_same = |login: &&DatabaseLogin| {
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
    ) -> Result<PgSession, StorageError> {
        let login = self.login(connection, address)?;
        let password = login
            .password
            .as_ref()
            .map(|reference| runi_io::secret::password(reference, &self.secrets, &self.root))
            .transpose()?;
        PgSession::open(login, password, action, address)
    }
}

/// The connection and the table of an address such as `postgres://host/database/schema.table`.
fn parts(location: &DataLocation) -> Result<(&str, PgTableName), StorageError> {
    let table = TableName::of_address(&location.path);
    match (&location.format, table) {
        (StorageFormat::Postgres { connection }, Some(TableName { schema, name })) => {
            Ok((connection, PgTableName { schema, name }))
        }
        _ => Err(StorageError::NoConnector {
            path: location.path.clone(),
        }),
    }
}

/// The name of a table, which is displayed as in SQL.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
struct PgTableName {
    schema: String,
    name: String,
}

impl std::fmt::Display for PgTableName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", quote_name(&self.schema), quote_name(&self.name))
    }
}

impl From<PostgresConnector> for Connector {
    fn from(inner: PostgresConnector) -> Self {
        let inner = Arc::new(inner);
        Self::new(POSTGRES, |location| location.scheme() == Some(POSTGRES))
            .with_source(inner.clone())
            .with_state(inner.clone())
            .with_changes(inner.clone())
            .with_eraser(inner.clone())
            .with_discovery(inner.clone())
            .with_sink(inner, DeliveryGuarantee::ExactlyOnce)
    }
}

impl Source for PostgresConnector {
    fn for_run(&self, _: &[&DataLocation]) -> Option<Arc<dyn Source>> {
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
        if format!("{}.{}", table.schema, table.name) == state::DATASETS {
            let why = "is the table in which Runi keeps the state of datasets; read the table of a \
                       dataset instead";
            return Err(spec.bad_input(&spec.location.path, why));
        }

        let connect = || {
            self.databases
                .session(connection, "read", &spec.location.path)
        };
        let snapshot = in_use(&self.snapshots, connection.to_owned(), || {
            PgSnapshot::take(connect()?)
        })?;
        read::open(spec, &table, &snapshot, &connect, options)
    }

    fn status(
        &self,
        spec: &SourceSpec<'_>,
        cursor: Option<CursorColumn<'_>>,
    ) -> Result<SourceStatus, StorageError> {
        let (connection, table) = parts(spec.location)?;
        let session = self
            .databases
            .session(connection, "read", &spec.location.path)?;
        status::find(&session, &table, spec, cursor)
    }
}

impl TransactionalSink for PostgresConnector {
    type Prepared = PgLoad;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter<PgLoad>>, StorageError> {
        let (connection, table) = parts(spec.location)?;
        write::open(spec, connection, table, &self.databases)
    }

    fn commit(&self, prepared: Vec<PgLoad>) -> Vec<Result<CommitOutcome, StorageError>> {
        self.databases
            .transactions
            .commit(&*self.databases, &prepared)
    }
}

impl ChangeSource for PostgresConnector {
    fn open_feed(
        &self,
        spec: &SourceSpec<'_>,
        writer_id: &str,
        keys: Vec<TargetKey>,
    ) -> Result<Box<dyn ChangeFeed>, StorageError> {
        let (connection, table) = parts(spec.location)?;
        Ok(Box::new(replication::PgChangeFeed::open(
            &self.databases,
            connection,
            table,
            &spec.location.path,
            writer_id,
            keys,
        )?))
    }
}

impl StateStore for PostgresConnector {
    fn load(&self, target: &StateTarget<'_>) -> Result<StoredDataset, StorageError> {
        let (connection, table) = parts(target.location)?;
        let session = self
            .databases
            .session(connection, "read", &target.location.path)?;

        let mut dataset = PgDataset::new(&session, &table, &table);
        Ok(Observation::of(&mut dataset)?.stored)
    }

    fn verify_rows(
        &self,
        target: &StateTarget<'_>,
        interval: Option<Interval>,
    ) -> Result<RowIntegrity, StorageError> {
        let (connection, dataset) = parts(target.location)?;
        let session = self
            .databases
            .session(connection, "read", &target.location.path)?;

        let own = interval.map(|interval| PgTableName {
            schema: interval.in_path(&dataset.schema),
            name: interval.in_path(&dataset.name),
        });
        let table = own.as_ref().unwrap_or(&dataset);
        verify_rows(&mut PgDataset::new(&session, table, &dataset))
    }

    fn read_state(&self, target: &StateTarget<'_>) -> Result<StoredState, StorageError> {
        let (connection, table) = parts(target.location)?;
        let session = self
            .databases
            .session(connection, "read", &target.location.path)?;

        read_state(&mut PgDataset::new(&session, &table, &table))
    }

    fn record_erasure(&self, target: &StateTarget<'_>) -> Result<(), StorageError> {
        let path = &target.location.path;
        if !is_interval_template(path) {
            return Ok(());
        }

        let (connection, template) = parts(target.location)?;
        let session = self.databases.session(connection, "write", path)?;
        state::record_erasure(&session, &template)
    }

    fn count_rows(&self, target: &StateTarget<'_>) -> Result<u64, StorageError> {
        let (connection, table) = parts(target.location)?;
        let session = self
            .databases
            .session(connection, "read", &target.location.path)?;

        count_rows(&mut PgDataset::new(&session, &table, &table))
    }
}

impl Eraser for PostgresConnector {
    fn search(
        &self,
        spec: &ErasureSpec<'_>,
        filter: &mut dyn ErasureFilter,
    ) -> Result<ErasureMatches, StorageError> {
        let (connection, table) = parts(spec.location)?;
        erase::erase(
            &self.databases,
            connection,
            &spec.location.path,
            &table,
            filter,
            ChangeMode::Preview,
        )
    }

    fn erase(
        &self,
        spec: &ErasureSpec<'_>,
        filter: &mut dyn ErasureFilter,
    ) -> Result<ErasureMatches, StorageError> {
        let (connection, table) = parts(spec.location)?;
        erase::erase(
            &self.databases,
            connection,
            &spec.location.path,
            &table,
            filter,
            ChangeMode::Apply,
        )
    }

    fn retention_note(&self, _: &DataLocation) -> Option<&'static str> {
        Some(
            "the server keeps deleted rows on its disk until `vacuum full`, and in its \
             write-ahead log",
        )
    }
}
