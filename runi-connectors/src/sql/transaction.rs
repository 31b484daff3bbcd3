//! The transaction that publishes the tables of a run.
//!
//! It already makes all changes when the outputs are prepared, so what the database refuses ends the run before anything is published. The
//! publish only commits it. If the process is killed in between, the next run finds the staged rows, and makes the same changes again.

use super::load::{Load, Table};
use super::session::{Access, Session};
use super::site::{Address, Site};
use super::{Shared, read};
use crate::common::connections::in_use;
use runi_io::StorageError;
use runi_io::sink::Ending;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, Weak};

#[derive(Debug, Default)]
pub(super) struct Transaction {
    /// `None` after its end.
    open: Mutex<Option<Open>>,
    /// Tells the same without waiting for a load.
    is_open: AtomicBool,
}

#[derive(Debug)]
struct Open {
    session: Box<dyn Session>,
    /// What has been changed, by the IDs of the loads.
    endings: BTreeMap<String, Ending>,
}

impl Shared {
    /// Whether a run of this process has a transaction that changes the database.
    pub(super) fn is_writing(&self, site: &Site) -> bool {
        let all = runi_model::lock(&self.transactions);
        all.iter()
            .filter(|((key, _), _)| *key == site.key)
            .filter_map(|(_, found)| found.upgrade())
            .any(|found| found.is_open.load(Relaxed))
    }
}

impl Transaction {
    /// The transaction of a run in a database.
    pub(super) fn of(
        shared: &Shared,
        site: &Site,
        run: &str,
        interrupt: &AtomicBool,
    ) -> Result<Arc<Self>, StorageError> {
        let transaction = in_use(
            &shared.transactions,
            (site.key.clone(), run.to_owned()),
            || Ok(Self::default()),
        )?;
        // The outputs of a run are prepared one after the other.
        if !transaction.is_open.load(Relaxed) {
            let session = shared.connect_until(site, Access::Write, interrupt)?;
            *runi_model::lock(&transaction.open) = Some(Open {
                session,
                endings: BTreeMap::new(),
            });
            transaction.is_open.store(true, Relaxed);
        }
        Ok(transaction)
    }

    /// Makes the changes of the load with this ID.
    pub(super) fn change(
        &self,
        id: String,
        change: impl FnOnce(&mut dyn Session) -> io::Result<Ending>,
    ) -> io::Result<()> {
        let mut open = runi_model::lock(&self.open);
        let open = open
            .as_mut()
            .ok_or_else(|| io::Error::other("the transaction has ended"))?;
        let ending = change(&mut *open.session)?;
        open.endings.insert(id, ending);
        Ok(())
    }

    /// Ends the transaction. Returns the endings of these loads if it has made exactly their changes, and could be committed.
    fn end(&self, loads: &[Planned]) -> Option<Vec<Ending>> {
        let open = runi_model::lock(&self.open).take();
        let committed = open.and_then(
            |Open {
                 mut session,
                 endings,
             }| {
                let found: Vec<Ending> = loads
                    .iter()
                    .map(|planned| endings.get(&planned.load.id).cloned())
                    .collect::<Option<_>>()?;
                (found.len() == endings.len() && session.commit().is_ok()).then_some(found)
            },
        );
        self.is_open.store(false, Relaxed);
        committed
    }
}

struct Planned {
    /// The index of its plan.
    at: usize,
    load: Load,
    address: Address,
}

/// Publishes the loads of each database at once.
pub(super) fn publish_all(plans: Vec<Load>, shared: &Shared) -> Vec<Result<Ending, StorageError>> {
    let mut endings = BTreeMap::new();
    let mut databases: BTreeMap<(String, String), (Site, Vec<Planned>)> = BTreeMap::new();
    for (at, load) in plans.into_iter().enumerate() {
        let added = Address::of(&load.location).and_then(|address| {
            let site = shared.writable(&address)?;
            let (_, loads) = databases
                .entry((site.key.clone(), load.run.clone()))
                .or_insert((site, Vec::new()));
            loads.push(Planned { at, load, address });
            Ok(())
        });
        endings.extend(added.err().map(|error| (at, Err(error))));
    }
    for (key, (site, loads)) in databases {
        let open = runi_model::lock(&shared.transactions)
            .get(&key)
            .and_then(Weak::upgrade);
        let published = open
            .and_then(|transaction| transaction.end(&loads))
            .map_or_else(|| publish_again(shared, &site, &loads), Ok);
        loads
            .iter()
            .for_each(|planned| read::forget(shared, &site, &planned.address));
        match published {
            Ok(published) => endings.extend(
                loads
                    .iter()
                    .map(|planned| planned.at)
                    .zip(published.into_iter().map(Ok)),
            ),
            Err(error) => {
                let text = error.to_string();
                let mut first = Some(error);
                for Planned { at, address, .. } in &loads {
                    endings.insert(
                        *at,
                        Err(first.take().unwrap_or_else(|| {
                            address.failed("write")(io::Error::other(text.clone()))
                        })),
                    );
                }
            }
        }
    }
    endings.into_values().collect()
}

/// Makes the changes of a run whose transaction was lost.
fn publish_again(
    shared: &Shared,
    site: &Site,
    loads: &[Planned],
) -> Result<Vec<Ending>, StorageError> {
    let mut refused: BTreeMap<usize, Ending> = BTreeMap::new();
    let refusal = |error: io::Error, address: &Address| match error.kind() {
        ErrorKind::InvalidData => Ok(Ending::refused(format!("was not written: {error}"))),
        _ => Err(address.failed("write")(error)),
    };
    // Not every system can undo a part of a transaction. So after a refusal, a new one starts without that load.
    'transaction: loop {
        let mut session = shared.connect(site, Access::Write)?;
        let mut endings = Vec::new();
        for Planned { at, load, address } in loads {
            let known = refused.get(at).cloned();
            match known.map_or_else(
                || load.repeat(&mut Table::hold(&mut *session, address)?, &shared.root),
                Ok,
            ) {
                Ok(ending) => endings.push(ending),
                Err(error) => {
                    refused.insert(*at, refusal(error, address)?);
                    continue 'transaction;
                }
            }
        }
        // Some constraints are only checked at the end.
        return match (session.commit(), loads.first()) {
            (Err(error), Some(first)) => Ok(vec![refusal(error, &first.address)?; loads.len()]),
            _ => Ok(endings),
        };
    }
}
