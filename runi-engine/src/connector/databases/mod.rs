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
mod mysql;
mod read;
mod session;
mod site;
mod snowflake;
mod spelling;
mod sqlite;
mod state;
mod transaction;
mod values;
mod write;

pub(crate) use erase::what_remains;

use super::{Connector, InUse, Login, Sink, Target, in_use};
use crate::erase::{Found, Sieve};
use crate::error::EngineError;
use crate::run::SecretOrigins;
use crate::sink::{Ending, SinkSpec};
use crate::source::{OpenSource, ReadOptions, SourceSpec};
use session::{Access, Session};
use site::Address;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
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
    /// The key also has the run.
    transactions: InUse<(String, String), transaction::Transaction>,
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
            transactions: Mutex::default(),
        }))
    }

    /// Reads what Runi has stored about a table. A table that somebody has dropped or emptied has nothing.
    fn stored<T: Default>(
        &self,
        target: &Target<'_>,
        read: impl FnOnce(&mut dyn Session, &state::State) -> io::Result<T>,
    ) -> Result<T, EngineError> {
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

impl Connector for Databases {
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, EngineError> {
        self.read_until(spec, options, &AtomicBool::new(false))
    }

    fn read_until(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
        interrupt: &AtomicBool,
    ) -> Result<OpenSource, EngineError> {
        read::open(spec, &self.0, options, interrupt)
    }

    fn write(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn Sink>, EngineError> {
        write::open(spec, &self.0)
    }

    fn publish(&self, plans: &[&serde_json::Value]) -> Vec<Result<Ending, EngineError>> {
        transaction::publish_all(plans, &self.0)
    }

    fn position(&self, target: &Target<'_>, _: &str) -> Result<Option<Vec<u8>>, EngineError> {
        self.stored(target, |session, state| {
            state.position(session, &state::series(target.series, ""))
        })
    }

    fn notes(&self, target: &Target<'_>) -> Result<Vec<String>, EngineError> {
        self.stored(target, |session, state| {
            state.notes(session, &state::series(target.series, ""))
        })
    }

    fn add_note(&self, target: &Target<'_>, note: &str) -> Result<(), EngineError> {
        let address = Address::of(target.location)?;
        let mut session = self.0.connect(&self.0.writable(&address)?, Access::Write)?;
        let mut add = || {
            state::create(&mut *session, &address)?;
            state::State::of(&*session, &address).add_note(
                &mut *session,
                &state::series(target.series, ""),
                note,
            )?;
            session.commit()
        };
        add().map_err(address.failed("write"))
    }

    fn erase(
        &self,
        target: &Target<'_>,
        sieve: &mut Sieve,
        is_preview: bool,
    ) -> Result<Found, EngineError> {
        erase::erase(&self.0, &Address::of(target.location)?, sieve, is_preview)
    }
}
