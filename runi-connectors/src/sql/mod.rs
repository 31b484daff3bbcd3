//! Tables of MySQL, SQLite, DuckDB and Snowflake.
//!
//! ```text
//! read      copies the rows to a local file, with each cell as text                        (`read`)
//! write     claims the table, and stages the rows in a Parquet file                        (`write`, `claim`)
//! prepare   changes the table, the log of loads and the position in an open transaction    (`load`, `changes`, `state`)
//! publish   commits it, or makes the same changes again after a kill                       (`transaction`)
//! ```
//!
//! All of this is written once. What differs between the systems is behind the trait [`Session`](session::Session).

mod changes;
mod claim;
mod definition;
mod duckdb;
mod erase;
mod load;
#[cfg(feature = "mysql")]
mod mysql;
mod read;
mod session;
mod site;
mod snowflake;
mod spelling;
#[cfg(feature = "sqlite")]
mod sqlite;
mod state;
mod transaction;
mod values;
mod write;

use crate::common::connections::{InUse, Login};
use crate::common::transaction::Transactions;
use load::Load;
use runi_io::StorageError;
use runi_io::connector::{
    CheckpointStore, Connector, DeliveryGuarantee, Eraser, ErasureFilter, ErasureSpec, Found,
    MarkerStore, Target,
};
use runi_io::secret::SecretOrigins;
use runi_io::sink::{Ending, Sink, SinkSpec, TransactionalSink};
use runi_io::source::{OpenSource, ReadOptions, Source, SourceSpec};
use runi_model::ir::{Format, Location, System};
use session::{Access, Session};
use site::Address;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// The databases of MySQL and Snowflake in an environment, and the database files of a workspace.
#[derive(Debug)]
pub struct Databases(Arc<Shared>);

/// The first part of each key is that of a [`Site`](site::Site).
#[derive(Debug)]
struct Shared {
    logins: BTreeMap<String, Login>,
    secrets: SecretOrigins,
    root: PathBuf,
    snapshots: InUse<String, read::Snapshot>,
    /// The key also has the table, and what distinguishes a source from others.
    copies: InUse<(String, String, String), read::Copied>,
    /// The key also has the table.
    claims: InUse<(String, String), claim::Claim>,
    transactions: Transactions<Box<dyn Session>>,
}

impl Databases {
    /// `logins` are by the name of their connection. `root` is the workspace.
    #[must_use]
    pub fn new(logins: BTreeMap<String, Login>, secrets: SecretOrigins, root: PathBuf) -> Self {
        Self(Arc::new(Shared {
            logins,
            secrets,
            root,
            snapshots: Mutex::default(),
            copies: Mutex::default(),
            claims: Mutex::default(),
            transactions: Transactions::new(),
        }))
    }

    /// Reads what Runi has stored about a table. A table that somebody has dropped or emptied has nothing.
    fn stored<T: Default>(
        &self,
        target: &Target<'_>,
        read: impl FnOnce(&mut dyn Session, &state::State) -> io::Result<T>,
    ) -> Result<T, StorageError> {
        let address = Address::of(target.location)?;
        let Some(site) = self.0.existing(&address)? else {
            return Ok(T::default());
        };
        let mut session = self.0.connect(&site, Access::Read)?;
        let state = state::State::of(&*session, &address);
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

impl From<Databases> for Connector {
    fn from(inner: Databases) -> Self {
        let inner = Arc::new(inner);
        Self::new("sql", |location| {
            let Format::Database { system, .. } = location.format else {
                return false;
            };
            matches!(
                system,
                System::MySql | System::Sqlite | System::DuckDb | System::Snowflake
            )
        })
        .with_source(inner.clone())
        .with_checkpoints(inner.clone())
        .with_markers(inner.clone())
        .with_eraser(inner.clone())
        .with_sink(inner, DeliveryGuarantee::ExactlyOnce)
    }
}

impl Source for Databases {
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        read::open(spec, &self.0, options, spec.interrupt)
    }
}

impl TransactionalSink for Databases {
    type Prepared = Load;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn Sink<Load>>, StorageError> {
        write::open(spec, &self.0)
    }

    fn commit(&self, prepared: Vec<Load>) -> Vec<Result<Ending, StorageError>> {
        self.0.transactions.commit(&*self.0, &prepared)
    }
}

impl CheckpointStore for Databases {
    fn checkpoint(&self, target: &Target<'_>, _: &str) -> Result<Option<Vec<u8>>, StorageError> {
        self.stored(target, |session, state| {
            state.position(session, &state::series(target.series, ""))
        })
    }
}

impl MarkerStore for Databases {
    fn markers(&self, target: &Target<'_>) -> Result<Vec<String>, StorageError> {
        self.stored(target, |session, state| {
            state.notes(session, &state::series(target.series, ""))
        })
    }

    fn add_marker(&self, target: &Target<'_>, marker: &str) -> Result<(), StorageError> {
        let address = Address::of(target.location)?;
        let mut session = self.0.connect(&self.0.writable(&address)?, Access::Write)?;
        let mut add = || {
            state::create(&mut *session, &address)?;
            state::State::of(&*session, &address).add_note(
                &mut *session,
                &state::series(target.series, ""),
                marker,
            )?;
            session.commit()
        };
        add().map_err(address.failed("write"))
    }
}

impl Eraser for Databases {
    fn search(
        &self,
        spec: &ErasureSpec<'_>,
        filter: &mut dyn ErasureFilter,
    ) -> Result<Found, StorageError> {
        erase::erase(&self.0, &Address::of(spec.location)?, filter, true)
    }

    fn erase(
        &self,
        spec: &ErasureSpec<'_>,
        filter: &mut dyn ErasureFilter,
    ) -> Result<Found, StorageError> {
        erase::erase(&self.0, &Address::of(spec.location)?, filter, false)
    }

    fn retention_note(&self, location: &Location) -> Option<&'static str> {
        Some(erase::what_remains(Address::of(location).ok()?.system))
    }
}
