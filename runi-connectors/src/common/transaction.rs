//! The two-phase commit of SQL databases.
//!
//! Phase one applies all loads of a run in one open transaction per database, so a constraint
//! violation fails the run before anything is committed. Phase two only commits. If the transaction
//! is lost in between, the loads are replayed from their staged files.

use super::connections::{InUse, in_use};
use runi_io::StorageError;
use runi_io::sink::CommitOutcome;
use runi_model::lock;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};

/// Loads with the same key share a transaction.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TransactionKey {
    pub(crate) database: String,
    pub(crate) run: String,
}

/// The operations with which [`Transactions`] commits or replays loads.
///
/// An I/O error of the kind [`ErrorKind::InvalidData`] means that the database permanently rejects
/// a load. After any other error, recovery retries.
pub(crate) trait TransactionDriver {
    /// The prepared change of one table.
    type Change;
    /// A connection with an open transaction. Dropping it rolls back.
    type Connection;

    fn id(load: &Self::Change) -> String;

    /// The table, for error messages.
    fn table(load: &Self::Change) -> &str;

    fn key(&self, load: &Self::Change) -> Result<TransactionKey, StorageError>;

    fn begin(&self, load: &Self::Change) -> Result<Self::Connection, StorageError>;

    /// Applies a load again, unless the database has already committed it.
    fn replay(
        &self,
        connection: &mut Self::Connection,
        load: &Self::Change,
    ) -> Result<CommitOutcome, StorageError>;

    /// `load` is any load of the transaction.
    fn commit(connection: Self::Connection, load: &Self::Change) -> Result<(), StorageError>;

    /// Discards cached reads of a table that may have changed.
    fn invalidate(&self, _load: &Self::Change) {}
}

/// The transactions of the runs in this process.
#[derive(Debug)]
pub(crate) struct Transactions<C>(InUse<TransactionKey, RunTransaction<C>>);

/// The transaction of one run in one database. It rolls back when its last sink drops it.
#[derive(Debug)]
pub(crate) struct RunTransaction<C> {
    open: Mutex<Option<OpenTransaction<C>>>,
    /// Stays true while a load or the commit has taken `open`.
    is_open: AtomicBool,
}

#[derive(Debug)]
struct OpenTransaction<C> {
    connection: C,
    /// By load ID.
    outcomes: BTreeMap<String, CommitOutcome>,
}

impl<C> Transactions<C> {
    pub(crate) fn new() -> Self {
        Self(Mutex::default())
    }

    /// Whether any run has an open transaction in the database.
    pub(crate) fn is_writing(&self, database: &str) -> bool {
        lock(&self.0)
            .iter()
            .filter(|(key, _)| key.database == database)
            .filter_map(|(_, transaction)| transaction.upgrade())
            .any(|transaction| transaction.is_open.load(Relaxed))
    }

    /// Phase one: applies the load `id` in the transaction of its run, which `begin` starts if
    /// necessary. An error rolls back all loads of the transaction.
    pub(crate) fn prepare(
        &self,
        key: TransactionKey,
        id: String,
        begin: impl FnOnce() -> Result<C, StorageError>,
        apply: impl FnOnce(&mut C) -> Result<CommitOutcome, StorageError>,
    ) -> Result<Arc<RunTransaction<C>>, StorageError> {
        let transaction = in_use(&self.0, key, || {
            Ok(RunTransaction {
                open: Mutex::new(None),
                is_open: AtomicBool::new(false),
            })
        })?;

        // A run prepares its outputs one at a time.
        let earlier = lock(&transaction.open).take();
        let mut open = match earlier {
            Some(open) => open,
            None => OpenTransaction {
                connection: begin()?,
                outcomes: BTreeMap::new(),
            },
        };
        transaction.is_open.store(true, Relaxed);

        let outcome = apply(&mut open.connection)
            .inspect_err(|_| transaction.is_open.store(false, Relaxed))?;
        open.outcomes.insert(id, outcome);
        *lock(&transaction.open) = Some(open);
        Ok(transaction)
    }

    /// Phase two: commits the loads of each database atomically. Returns one result per load.
    pub(crate) fn commit<D: TransactionDriver<Connection = C>>(
        &self,
        driver: &D,
        loads: &[D::Change],
    ) -> Vec<Result<CommitOutcome, StorageError>> {
        let mut results = BTreeMap::new();
        let mut groups: BTreeMap<TransactionKey, Vec<_>> = BTreeMap::new();
        for (index, load) in loads.iter().enumerate() {
            match driver.key(load) {
                Ok(key) => groups.entry(key).or_default().push((index, load)),
                Err(error) => {
                    results.insert(index, Err(error));
                }
            }
        }

        for (key, group) in groups {
            let (indexes, loads): (Vec<_>, Vec<_>) = group.into_iter().unzip();
            results.extend(
                indexes
                    .into_iter()
                    .zip(self.commit_group(driver, &key, &loads)),
            );
        }
        results.into_values().collect()
    }

    fn commit_group<D: TransactionDriver<Connection = C>>(
        &self,
        driver: &D,
        key: &TransactionKey,
        loads: &[&D::Change],
    ) -> Vec<Result<CommitOutcome, StorageError>> {
        let transaction = lock(&self.0).get(key).and_then(Weak::upgrade);
        let committed = match transaction.and_then(|transaction| transaction.end::<D>(loads)) {
            Some(outcomes) => Ok(outcomes),
            None => replay(driver, loads),
        };
        for load in loads {
            driver.invalidate(load);
        }

        match committed {
            Ok(outcomes) => outcomes.into_iter().map(Ok).collect(),
            Err(error) => {
                let message = error.to_string();
                let copies = loads.iter().skip(1).map(|load| {
                    StorageError::io("write", D::table(load))(io::Error::other(message.clone()))
                });
                std::iter::once(error).chain(copies).map(Err).collect()
            }
        }
    }
}

impl<C> RunTransaction<C> {
    /// Commits if the transaction contains exactly these loads, and rolls back otherwise. Returns
    /// `None` unless the commit is known to have succeeded.
    fn end<D: TransactionDriver<Connection = C>>(
        &self,
        loads: &[&D::Change],
    ) -> Option<Vec<CommitOutcome>> {
        let open = lock(&self.open).take()?;
        let committed = open.commit::<D>(loads);
        self.is_open.store(false, Relaxed);
        committed
    }
}

impl<C> OpenTransaction<C> {
    fn commit<D: TransactionDriver<Connection = C>>(
        mut self,
        loads: &[&D::Change],
    ) -> Option<Vec<CommitOutcome>> {
        let outcomes = loads
            .iter()
            .map(|load| self.outcomes.remove(&D::id(load)))
            .collect::<Option<_>>()?;
        if !self.outcomes.is_empty() {
            return None;
        }

        D::commit(self.connection, loads.first()?).ok()?;
        Some(outcomes)
    }
}

/// Applies and commits the loads of a lost transaction.
fn replay<D: TransactionDriver>(
    driver: &D,
    loads: &[&D::Change],
) -> Result<Vec<CommitOutcome>, StorageError> {
    let Some(first) = loads.first() else {
        return Ok(Vec::new());
    };
    let to_conflict = |error| {
        rejection_reason(error)
            .map(|why| CommitOutcome::conflict(format!("was not written: {why}")))
    };

    // Not every database has savepoints, so a rejection restarts the transaction without that load.
    let mut rejected: BTreeMap<usize, CommitOutcome> = BTreeMap::new();
    'transaction: loop {
        let mut connection = driver.begin(first)?;
        let mut outcomes = Vec::new();
        for (index, load) in loads.iter().enumerate() {
            if let Some(outcome) = rejected.get(&index) {
                outcomes.push(outcome.clone());
                continue;
            }
            match driver.replay(&mut connection, load) {
                Ok(outcome) => outcomes.push(outcome),
                Err(error) => {
                    rejected.insert(index, to_conflict(error)?);
                    continue 'transaction;
                }
            }
        }

        // Deferred constraints are only checked now.
        return match D::commit(connection, first) {
            Ok(()) => Ok(outcomes),
            Err(error) => Ok(vec![to_conflict(error)?; loads.len()]),
        };
    }
}

/// Extracts the reason why a table permanently rejects rows.
///
/// # Errors
/// `error` itself if it has another cause, in which case a retry may succeed.
pub(crate) fn rejection_reason(error: StorageError) -> Result<String, StorageError> {
    match error {
        StorageError::Io { source, .. } if source.kind() == ErrorKind::InvalidData => {
            Ok(source.to_string())
        }
        other => Err(other),
    }
}
