//! MySQL, SQLite, DuckDB and Snowflake tables as sources and sinks.
//!
//! ```text
//! read      copies the rows to a local file, with each cell as text (`read`)
//! write     locks the table, and stages the rows in a Parquet file (`write`, `output_lock`)
//! prepare   changes the table and its state in an open transaction (`load`, `changes`, `state`)
//! commit    commits that transaction, or repeats the changes after a crash (`transaction`)
//! ```
//!
//! These steps are shared. The differences between the systems are behind the `SqlSession` trait.

mod changes;
mod definition;
mod duckdb;
mod endpoint;
mod erase;
mod load;
#[cfg(feature = "mysql")]
mod mysql;
mod narrow_read;
mod output_lock;
mod read;
mod session;
mod snowflake;
mod spelling;
#[cfg(feature = "sqlite")]
mod sqlite;
mod state;
mod status;
mod transaction;
mod uncommitted;
mod values;
mod write;

use crate::adbc::DriverHost;
use crate::common::ChangeMode;
use crate::common::connections::{DatabaseLogin, InUse};
use crate::common::table_load::{DatasetTable, Observation, count_rows, read_state, verify_rows};
use crate::common::transaction::Transactions;
use endpoint::TableAddress;
use load::SqlLoad;
use runi_io::StorageError;
use runi_io::connector::{
    Connector, DeliveryGuarantee, Eraser, ErasureFilter, ErasureMatches, ErasureSpec, StateStore,
    StateTarget, StoredState,
};
use runi_io::dataset::{RowIntegrity, StoredDataset};
use runi_io::secret::SecretOrigins;
use runi_io::sink::{CommitOutcome, SinkSpec, SinkWriter, TransactionalSink};
use runi_io::source::{CursorColumn, OpenSource, ReadOptions, Source, SourceSpec, SourceStatus};
use runi_model::interval::Interval;
use runi_model::ir::{DataLocation, DatabaseSystem, StorageFormat, TableName};
use session::{SessionAccess, SqlSession};
use state::SqlDataset;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// The connector for the MySQL and Snowflake connections of an environment, and for SQLite and
/// DuckDB files.
#[derive(Debug)]
pub struct SqlConnector {
    state: Arc<SqlConnectorState>,
    /// The sources of the current run.
    sources: Vec<TableAddress>,
}

/// State shared by all runs. Each map key starts with the key of a
/// [`DatabaseEndpoint`](endpoint::DatabaseEndpoint).
#[derive(Debug)]
struct SqlConnectorState {
    logins: BTreeMap<String, DatabaseLogin>,
    secrets: SecretOrigins,
    root: PathBuf,
    driver_host: DriverHost,
    /// The key also has the tables that were locked before the snapshot.
    snapshots: InUse<(String, BTreeSet<TableName>), read::SqlSnapshot>,
    /// The key also has the table, and what distinguishes a source from others.
    copies: InUse<(String, String, String), read::CopiedRows>,
    /// The key also has the table.
    output_locks: InUse<(String, String), output_lock::SqlTableLock>,
    transactions: Transactions<Box<dyn SqlSession>>,
}

impl SqlConnector {
    /// Creates the connector. `logins` are keyed by connection name, and `root` is the workspace.
    #[must_use]
    pub fn new(
        logins: BTreeMap<String, DatabaseLogin>,
        secrets: SecretOrigins,
        root: PathBuf,
        driver_host: DriverHost,
    ) -> Self {
        let state = Arc::new(SqlConnectorState {
            logins,
            secrets,
            root,
            driver_host,
            snapshots: Mutex::default(),
            copies: Mutex::default(),
            output_locks: Mutex::default(),
            transactions: Transactions::new(),
        });
        Self {
            state,
            sources: Vec::new(),
        }
    }

    /// Calls `read` with a table. Returns the default if the file of its database does not exist.
    fn inspect<T: Default>(
        &self,
        target: &StateTarget<'_>,
        read: impl FnOnce(&mut dyn DatasetTable) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let address = TableAddress::of(target.location)?;
        let Some(endpoint) = self.state.existing(&address)? else {
            return Ok(T::default());
        };

        let mut session = self.state.connect(&endpoint, SessionAccess::Read)?;
        let mut dataset = SqlDataset::for_reading(&mut *session, &address);
        read(&mut dataset)
    }
}

impl From<SqlConnector> for Connector {
    fn from(inner: SqlConnector) -> Self {
        let inner = Arc::new(inner);
        Self::new("sql", |location| {
            let StorageFormat::Database { system, .. } = location.format else {
                return false;
            };
            matches!(
                system,
                DatabaseSystem::MySql
                    | DatabaseSystem::Sqlite
                    | DatabaseSystem::DuckDb
                    | DatabaseSystem::Snowflake
            )
        })
        .with_source(inner.clone())
        .with_state(inner.clone())
        .with_eraser(inner.clone())
        .with_discovery(inner.clone())
        .with_sink(inner, DeliveryGuarantee::ExactlyOnce)
    }
}

impl Source for SqlConnector {
    fn for_run(&self, sources: &[&DataLocation]) -> Option<Arc<dyn Source>> {
        let sources = sources
            .iter()
            .filter_map(|location| TableAddress::of(location).ok())
            .collect();
        Some(Arc::new(Self {
            state: Arc::clone(&self.state),
            sources,
        }))
    }

    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        read::open(spec, &self.state, &self.sources, options)
    }

    fn status(
        &self,
        spec: &SourceSpec<'_>,
        cursor: Option<CursorColumn<'_>>,
    ) -> Result<SourceStatus, StorageError> {
        status::find(spec, &self.state, cursor)
    }
}

impl TransactionalSink for SqlConnector {
    type Prepared = SqlLoad;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter<SqlLoad>>, StorageError> {
        write::open(spec, &self.state)
    }

    fn commit(&self, prepared: Vec<SqlLoad>) -> Vec<Result<CommitOutcome, StorageError>> {
        self.state.transactions.commit(&*self.state, &prepared)
    }
}

impl StateStore for SqlConnector {
    fn load(&self, target: &StateTarget<'_>) -> Result<StoredDataset, StorageError> {
        self.inspect(target, |table| Ok(Observation::of(table)?.stored))
    }

    fn read_state(&self, target: &StateTarget<'_>) -> Result<StoredState, StorageError> {
        self.inspect(target, read_state)
    }

    fn verify_rows(
        &self,
        target: &StateTarget<'_>,
        _: Option<Interval>,
    ) -> Result<RowIntegrity, StorageError> {
        self.inspect(target, verify_rows)
    }

    fn count_rows(&self, target: &StateTarget<'_>) -> Result<u64, StorageError> {
        self.inspect(target, count_rows)
    }
}

impl Eraser for SqlConnector {
    fn search(
        &self,
        spec: &ErasureSpec<'_>,
        filter: &mut dyn ErasureFilter,
    ) -> Result<ErasureMatches, StorageError> {
        erase::erase(
            &self.state,
            &TableAddress::of(spec.location)?,
            filter,
            ChangeMode::Preview,
        )
    }

    fn erase(
        &self,
        spec: &ErasureSpec<'_>,
        filter: &mut dyn ErasureFilter,
    ) -> Result<ErasureMatches, StorageError> {
        erase::erase(
            &self.state,
            &TableAddress::of(spec.location)?,
            filter,
            ChangeMode::Apply,
        )
    }

    fn retention_note(&self, location: &DataLocation) -> Option<&'static str> {
        Some(erase::retention_note(
            TableAddress::of(location).ok()?.system,
        ))
    }
}
