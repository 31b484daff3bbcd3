//! MySQL, SQLite, DuckDB and Snowflake tables as sources and sinks.
//!
//! ```text
//! read      copies the rows to a local file, with each cell as text (`read`)
//! write     locks the table, and stages the rows in a Parquet file (`write`, `output_lock`)
//! prepare   changes the table, the log of loads and the checkpoint in an open transaction
//!           (`load`, `changes`, `state`)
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
mod output_lock;
mod read;
mod session;
mod snowflake;
mod spelling;
#[cfg(feature = "sqlite")]
mod sqlite;
mod state;
mod transaction;
mod values;
mod write;

use crate::common::ChangeMode;
use crate::common::connections::{DatabaseLogin, InUse};
use crate::common::transaction::Transactions;
use endpoint::TableAddress;
use load::SqlLoad;
use runi_io::StorageError;
use runi_io::connector::{
    CheckpointStore, Connector, DeliveryGuarantee, Eraser, ErasureFilter, ErasureMatches,
    ErasureSpec, MarkerStore, StateTarget,
};
use runi_io::secret::SecretOrigins;
use runi_io::sink::{CommitOutcome, SinkSpec, SinkWriter, TransactionalSink};
use runi_io::source::{OpenSource, ReadOptions, Source, SourceSpec};
use runi_model::ir::{DataLocation, DatabaseSystem, StorageFormat, TableName};
use session::{SessionAccess, SqlSession};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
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
    ) -> Self {
        let state = Arc::new(SqlConnectorState {
            logins,
            secrets,
            root,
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

    /// Reads Runi's state for a table. A table that was dropped or emptied has none.
    fn stored<T: Default>(
        &self,
        target: &StateTarget<'_>,
        read: impl FnOnce(&mut dyn SqlSession, &state::SqlTableState) -> io::Result<T>,
    ) -> Result<T, StorageError> {
        let address = TableAddress::of(target.location)?;
        let Some(endpoint) = self.state.existing(&address)? else {
            return Ok(T::default());
        };
        let mut session = self.state.connect(&endpoint, SessionAccess::Read)?;
        let state = state::SqlTableState::of(&*session, &address);
        let found = || {
            let exists = session.describe(&address.table)?.is_some()
                && state::exists(&mut *session, &address)?;
            if exists && !state.was_emptied(&mut *session)? {
                read(&mut *session, &state)
            } else {
                Ok(T::default())
            }
        };
        found().map_err(address.failed("read"))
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
        .with_checkpoints(inner.clone())
        .with_markers(inner.clone())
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

impl CheckpointStore for SqlConnector {
    fn checkpoint(
        &self,
        target: &StateTarget<'_>,
        _: &str,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        self.stored(target, |session, state| {
            state.checkpoint(session, &state::writer_id(target.writer_id, ""))
        })
    }
}

impl MarkerStore for SqlConnector {
    fn markers(&self, target: &StateTarget<'_>) -> Result<Vec<String>, StorageError> {
        self.stored(target, |session, state| {
            state.markers(session, &state::writer_id(target.writer_id, ""))
        })
    }

    fn add_marker(&self, target: &StateTarget<'_>, marker: &str) -> Result<(), StorageError> {
        let address = TableAddress::of(target.location)?;
        let mut session = self
            .state
            .connect(&self.state.writable(&address)?, SessionAccess::Write)?;
        let mut add = || {
            state::create(&mut *session, &address)?;
            state::SqlTableState::of(&*session, &address).add_marker(
                &mut *session,
                &state::writer_id(target.writer_id, ""),
                marker,
            )?;
            session.commit()
        };
        add().map_err(address.failed("write"))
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
