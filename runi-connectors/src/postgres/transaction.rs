//! The transaction that publishes the tables of a run.
//!
//! It already makes all changes when the first output is prepared, so what the database refuses ends the run before anything is published.
//! The publish only commits it. If the process is killed in between, the next run finds the staged rows, and makes the same changes again.

use super::Databases;
use super::load::Load;
use super::session::{Session, StagedRows, refusal};
use crate::common::connections::in_use;
use crate::common::staged;
use runi_io::StorageError;
use runi_io::sink::{Batch, Ending};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, Weak};
use uuid::Uuid;

#[derive(Debug)]
pub(super) struct Transaction {
    session: Session,
    /// What has been changed, by the IDs of the loads.
    endings: Mutex<BTreeMap<Uuid, Ending>>,
}

impl Transaction {
    /// The transaction of the run to which a load belongs.
    pub(super) fn of(load: &Load, databases: &Databases) -> Result<Arc<Self>, StorageError> {
        in_use(
            &databases.transactions,
            (load.connection.clone(), load.run.clone()),
            || {
                let session = databases.session(&load.connection, "write", &load.address)?;
                session.execute("begin")?;
                Ok(Self {
                    session,
                    endings: Mutex::default(),
                })
            },
        )
    }

    /// Makes the changes of a load. `root` is the workspace.
    pub(super) fn prepare(
        &self,
        load: &mut Load,
        batch: &Batch,
        root: &Path,
        interrupt: &Arc<AtomicBool>,
    ) -> Result<(), StorageError> {
        let session = self.session.about(&load.address);
        // The subtransaction identifies the rows of this load; see `provenance`.
        session.execute("savepoint load")?;
        load.compare(&session, batch)?;
        let ending = load.apply(&session, || {
            let file = open_rows(root, load).map_err(StorageError::io("read", &load.file))?;
            Ok(Some(StagedRows {
                file,
                interrupt: Arc::clone(interrupt),
            }))
        })?;
        runi_model::lock(&self.endings).insert(load.id, ending);
        Ok(())
    }

    /// Undoes all changes, so that another transaction can make them.
    fn abandon(&self) {
        if let Err(error) = self.session.execute("rollback") {
            tracing::debug!(%error, "the transaction has already ended");
        }
    }

    /// The endings of these loads, if the transaction has made exactly their changes and could be committed.
    fn commit(&self, loads: &[(usize, Load)]) -> Option<Vec<Ending>> {
        let endings = runi_model::lock(&self.endings);
        let found: Vec<Ending> = loads
            .iter()
            .filter_map(|(_, load)| endings.get(&load.id).cloned())
            .collect();
        if found.len() != loads.len() || endings.len() != loads.len() {
            return None;
        }
        self.session.commit().ok()?;
        Some(found)
    }
}

/// Publishes the loads of each database at once.
pub(super) fn publish_all(
    plans: Vec<Load>,
    databases: &Databases,
) -> Vec<Result<Ending, StorageError>> {
    let mut endings: Vec<Option<Result<Ending, StorageError>>> =
        plans.iter().map(|_| None).collect();
    let mut loads: BTreeMap<(String, String), Vec<(usize, Load)>> = BTreeMap::new();
    for (at, load) in plans.into_iter().enumerate() {
        loads
            .entry((load.connection.clone(), load.run.clone()))
            .or_default()
            .push((at, load));
    }

    for (key, loads) in loads {
        let open = runi_model::lock(&databases.transactions)
            .get(&key)
            .and_then(Weak::upgrade);
        let published = match open
            .as_ref()
            .and_then(|transaction| transaction.commit(&loads))
        {
            Some(endings) => Ok(endings),
            None => {
                open.iter().for_each(|transaction| transaction.abandon());
                publish_again(&loads, databases)
            }
        };
        for (index, (at, load)) in loads.iter().enumerate() {
            let ending = match &published {
                Ok(endings) => endings
                    .get(index)
                    .cloned()
                    .ok_or_else(|| StorageError::bug("cannot publish", "an output is missing")),
                Err(error) => Err(StorageError::io("write", &load.address)(io::Error::other(
                    error.to_string(),
                ))),
            };
            if let Some(slot) = endings.get_mut(*at) {
                *slot = Some(ending);
            }
        }
    }
    endings.into_iter().flatten().collect()
}

/// Makes the changes of a run whose transaction was lost.
fn publish_again(
    loads: &[(usize, Load)],
    databases: &Databases,
) -> Result<Vec<Ending>, StorageError> {
    let Some((_, first)) = loads.first() else {
        return Ok(Vec::new());
    };
    let session = databases.session(&first.connection, "write", &first.address)?;
    session.execute("begin")?;
    let mut endings = Vec::new();
    for (_, load) in loads {
        session.execute("savepoint load")?;
        let rows = || {
            rows_of_earlier_run(&databases.root, load).map_err(StorageError::io("read", &load.file))
        };
        let ending = match load.apply(&session.about(&load.address), rows) {
            Ok(ending) => ending,
            Err(error) => {
                // The table has changed since, and does not accept the rows any more.
                let why = refusal(error)?;
                session.execute("rollback to load")?;
                Ending::refused(format!("was not written: {why}"))
            }
        };
        endings.push(ending);
    }
    session.commit()?;
    Ok(endings)
}

fn open_rows(root: &Path, load: &Load) -> io::Result<File> {
    File::open(runi_state::path_without_links(root, &load.file)?)
}

/// `None` if the file is gone or was changed.
fn rows_of_earlier_run(root: &Path, load: &Load) -> io::Result<Option<StagedRows>> {
    // After its decision, a publish only goes forward, so no signal stops it.
    Ok(
        staged::unchanged(root, &load.file, &load.digest)?.map(|file| StagedRows {
            file,
            interrupt: Arc::default(),
        }),
    )
}
