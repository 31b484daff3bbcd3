//! The transaction that publishes the tables of a run.
//!
//! It already makes all changes when the first output is prepared, so what the database refuses ends the run before anything is published.
//! The publish only commits it. If the process is killed in between, the next run finds the staged rows, and makes the same changes again.

use super::Databases;
use super::load::Load;
use super::session::{Session, StagedRows, refusal};
use crate::connector::{in_use, staged};
use crate::error::EngineError;
use crate::sink::{Batch, Ending};
use serde::Deserialize;
use serde_json::Value;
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
    pub(super) fn of(load: &Load, databases: &Databases) -> Result<Arc<Self>, EngineError> {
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
    ) -> Result<(), EngineError> {
        let session = self.session.about(&load.address);
        // The subtransaction identifies the rows of this load; see `provenance`.
        session.execute("savepoint load")?;
        load.compare(&session, batch)?;
        let ending = load.apply(&session, || {
            let file = open_rows(root, load).map_err(EngineError::io("read", &load.file))?;
            Ok(Some(StagedRows {
                file,
                interrupt: Arc::clone(interrupt),
            }))
        })?;
        crate::lock(&self.endings).insert(load.id, ending);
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
        let endings = crate::lock(&self.endings);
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
    plans: &[&Value],
    databases: &Databases,
) -> Vec<Result<Ending, EngineError>> {
    let mut endings: Vec<Option<Result<Ending, EngineError>>> =
        plans.iter().map(|_| None).collect();
    let mut loads: BTreeMap<(String, String), Vec<(usize, Load)>> = BTreeMap::new();
    for ((at, plan), ending) in plans.iter().enumerate().zip(&mut endings) {
        match Load::deserialize(*plan) {
            Ok(load) => loads
                .entry((load.connection.clone(), load.run.clone()))
                .or_default()
                .push((at, load)),
            Err(error) => {
                *ending = Some(Err(EngineError::engine(
                    "cannot read the plan of a publish",
                )(error)))
            }
        }
    }
    for (key, loads) in loads {
        let open = crate::lock(&databases.transactions)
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
                    .ok_or_else(|| EngineError::bug("cannot publish", "an output is missing")),
                Err(error) => Err(EngineError::io("write", &load.address)(io::Error::other(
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
) -> Result<Vec<Ending>, EngineError> {
    let Some((_, first)) = loads.first() else {
        return Ok(Vec::new());
    };
    let session = databases.session(&first.connection, "write", &first.address)?;
    session.execute("begin")?;
    let mut endings = Vec::new();
    for (_, load) in loads {
        session.execute("savepoint load")?;
        let rows = || {
            rows_of_earlier_run(&databases.root, load).map_err(EngineError::io("read", &load.file))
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
