//! Leases: groups of keys that are deleted together on expiry or revocation.
//!
//! Leases are stored as keys, so snapshots include them. Watchers see only the deletion of attached
//! keys.
//!
//! | Key | Value |
//! |---|---|
//! | `lease/until/ID` | the expiry time, in Unix milliseconds |
//! | `lease/due/UNTIL/ID` | empty; indexes leases by expiry |
//! | `lease/keys/ID/KEY` | empty; one per attached key |
//! | `lease/of/KEY` | the id of the lease of a key |

use super::history::KeyEvent;
use super::state::{RawEntry, VALUES, entries_with, entry};
use super::transaction::{LeaseChange, Transaction, milliseconds};
use super::{Barn, BarnError, other};
use redb::{ReadableDatabase, ReadableTable, Table};
use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const UNTIL: &str = "lease/until/";
const DUE: &str = "lease/due/";
const KEYS: &str = "lease/keys/";
const LEASE_OF_KEY: &str = "lease/of/";

/// The number of leases that one transaction expires. It must match on all servers, so it is part
/// of the format.
const EXPIRY_BATCH_SIZE: usize = 500;
/// How often the leader looks for leases that have expired.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

fn read_string(
    values: &impl ReadableTable<&'static str, &'static [u8]>,
    key: &str,
) -> io::Result<Option<String>> {
    entry(values, key)?
        .map(|entry| String::from_utf8(entry.value).map_err(other))
        .transpose()
}

fn until(
    values: &impl ReadableTable<&'static str, &'static [u8]>,
    lease: &str,
) -> io::Result<Option<u64>> {
    read_string(values, &format!("{UNTIL}{lease}"))?
        .map(|until| until.parse().map_err(other))
        .transpose()
}

fn due_key(until: u64, lease: &str) -> String {
    format!("{DUE}{until:020}/{lease}")
}

/// The next batch of leases that have expired at `now`.
fn expired(
    values: &impl ReadableTable<&'static str, &'static [u8]>,
    now: u64,
) -> io::Result<Vec<String>> {
    let end = due_key(now.saturating_add(1), "");
    let entries = entries_with(
        DUE,
        values.range(DUE..end.as_str()).map_err(other)?,
        EXPIRY_BATCH_SIZE,
    )?;
    Ok(entries
        .iter()
        .filter_map(|entry| Some(entry.key.rsplit_once('/')?.1.to_owned()))
        .collect())
}

/// Whether the lease conditions of a transaction hold.
pub(super) fn conditions_hold(
    transaction: &Transaction,
    values: &impl ReadableTable<&'static str, &'static [u8]>,
) -> io::Result<bool> {
    for change in &transaction.leases {
        let is_allowed = match change {
            LeaseChange::Grant { lease, .. } => {
                !lease.contains('/') && until(values, lease)?.is_none()
            }
            LeaseChange::Renew { lease, now, .. } => {
                until(values, lease)?.is_some_and(|until| until > *now)
            }
            LeaseChange::Revoke { .. } | LeaseChange::Expire { .. } => true,
        };
        if !is_allowed {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Applies the lease changes of one transaction.
pub(super) struct LeaseWriter<'a, 't> {
    pub values: &'a mut Table<'t, &'static str, &'static [u8]>,
    pub revision: u64,
    pub events: &'a mut Vec<KeyEvent>,
}

impl LeaseWriter<'_, '_> {
    pub(super) fn apply(&mut self, change: &LeaseChange) -> io::Result<()> {
        match change {
            LeaseChange::Grant { lease, until, keys } => {
                self.set_expiry(lease, Some(*until))?;
                for key in keys {
                    self.detach(key)?;
                    self.put(&format!("{LEASE_OF_KEY}{key}"), lease)?;
                    self.put(&format!("{KEYS}{lease}/{key}"), "")?;
                }
                Ok(())
            }
            LeaseChange::Renew { lease, until, .. } => self.set_expiry(lease, Some(*until)),
            LeaseChange::Revoke { lease } => self.end(lease),
            LeaseChange::Expire { now } => expired(self.values, *now)?
                .iter()
                .try_for_each(|lease| self.end(lease)),
        }
    }

    /// Detaches a key from its lease, so that a later key with the same name does not expire with
    /// it.
    pub(super) fn detach(&mut self, key: &str) -> io::Result<()> {
        let index_key = format!("{LEASE_OF_KEY}{key}");
        if let Some(lease) = read_string(self.values, &index_key)? {
            self.remove(&index_key)?;
            self.remove(&format!("{KEYS}{lease}/{key}"))?;
        }
        Ok(())
    }

    fn end(&mut self, lease: &str) -> io::Result<()> {
        let prefix = format!("{KEYS}{lease}/");
        let attached = entries_with(
            &prefix,
            self.values.range(prefix.as_str()..).map_err(other)?,
            usize::MAX,
        )?;
        for key in attached
            .iter()
            .filter_map(|entry| entry.key.strip_prefix(&prefix))
        {
            self.detach(key)?;
            self.remove(key)?;
            self.events.push(KeyEvent {
                revision: self.revision,
                key: key.to_owned(),
                value: None,
            });
        }
        self.set_expiry(lease, None)
    }

    /// Sets the expiry time. `None` removes the lease.
    fn set_expiry(&mut self, lease: &str, end: Option<u64>) -> io::Result<()> {
        if let Some(old) = until(self.values, lease)? {
            self.remove(&due_key(old, lease))?;
        }
        let key = format!("{UNTIL}{lease}");
        let Some(end) = end else {
            return self.remove(&key);
        };
        self.put(&key, &end.to_string())?;
        self.put(&due_key(end, lease), "")
    }

    fn put(&mut self, key: &str, value: &str) -> io::Result<()> {
        self.values
            .insert(
                key,
                [self.revision.to_be_bytes().as_slice(), value.as_bytes()]
                    .concat()
                    .as_slice(),
            )
            .map(drop)
            .map_err(other)
    }

    fn remove(&mut self, key: &str) -> io::Result<()> {
        self.values.remove(key).map(drop).map_err(other)
    }
}

impl Barn {
    /// A leased value and its expiry time. `None` once the lease has expired, even if the key has
    /// not been deleted yet.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(super) fn get_leased(
        &self,
        key: &str,
    ) -> Result<Option<(RawEntry, SystemTime)>, BarnError> {
        let values = self
            .state
            .database
            .begin_read()
            .map_err(other)?
            .open_table(VALUES)
            .map_err(other)?;
        let Some(lease) = read_string(&values, &format!("{LEASE_OF_KEY}{key}"))? else {
            return Ok(None);
        };
        let until = until(&values, &lease)?.map(|until| UNIX_EPOCH + Duration::from_millis(until));
        Ok(entry(&values, key)?.zip(until.filter(|until| *until > SystemTime::now())))
    }

    /// Deletes expired leases while this server is the leader. Never returns.
    pub(crate) async fn expire_leases(self) {
        let mut now = SystemTime::now();
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            // A forward clock jump may be an error, and expiry is irreversible, so advance by at
            // most two intervals per tick.
            now = SystemTime::now().min(now + 2 * EXPIRY_INTERVAL);
            if let Err(error) = self.expire(now).await {
                tracing::debug!(%error, "cannot remove expired leases");
            }
        }
    }

    pub(super) async fn expire(&self, now: SystemTime) -> Result<(), BarnError> {
        let is_due = || -> io::Result<bool> {
            let values = self
                .state
                .database
                .begin_read()
                .map_err(other)?
                .open_table(VALUES)
                .map_err(other)?;
            Ok(!expired(&values, milliseconds(now))?.is_empty())
        };
        while self.is_leader() && is_due()? {
            self.commit(Transaction::default().expire(now)).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::restore;
    use crate::store::tests::{open, runtime};

    const HOUR: Duration = Duration::from_secs(3600);

    fn keys(barn: &Barn) -> Vec<String> {
        barn.list("k/", "", 1000)
            .unwrap()
            .into_iter()
            .map(|entry| entry.key)
            .collect()
    }

    fn leased(lease: &str, until: SystemTime, keys: &[&str]) -> Transaction {
        let transaction = keys
            .iter()
            .fold(Transaction::default(), |transaction, key| {
                transaction.put_bytes(*key, "x")
            });
        transaction.grant(lease, until, keys.iter().copied())
    }

    #[test]
    fn the_keys_of_a_lease_disappear_together() {
        let directory = tempfile::tempdir().unwrap();
        let now = SystemTime::now();
        runtime().block_on(async {
            let barn = open(directory.path()).await;
            let commit = async |transaction| barn.commit(transaction).await.unwrap();
            commit(leased("a", now + HOUR, &["k/1", "k/2", "k/3", "k/4"])).await;
            commit(leased("ab", now + HOUR * 2, &["k/4", "k/5"])).await;
            assert!(
                !commit(leased("a", now + HOUR, &["k/6"])).await.committed,
                "the id is taken"
            );
            // A new value keeps the lease, and a new key with the same name does not.
            let before = commit(
                Transaction::default()
                    .put_bytes("k/2", "y")
                    .remove("k/3")
                    .put_bytes("k/3", "y"),
            )
            .await
            .revision;
            commit(Transaction::default().expire(now + HOUR / 2)).await;
            assert_eq!(keys(&barn).len(), 5);
            let revision = commit(Transaction::default().expire(now + HOUR))
                .await
                .revision;
            let gone = |key: &str| KeyEvent {
                revision,
                key: key.to_owned(),
                value: None,
            };
            assert_eq!(
                barn.changes(before, "").unwrap(),
                [gone("k/1"), gone("k/2")]
            );
            assert!(
                !commit(Transaction::default().renew("a", now, HOUR))
                    .await
                    .committed
            );

            // The renewal also wins against a stale leader that has not seen it.
            assert!(
                commit(Transaction::default().renew("ab", now + HOUR, HOUR * 2))
                    .await
                    .committed
            );
            commit(Transaction::default().expire(now + HOUR * 2)).await;
            assert_eq!(keys(&barn), ["k/3", "k/4", "k/5"]);
            commit(Transaction::default().revoke("ab")).await;
            assert_eq!(keys(&barn), ["k/3"]);
            assert_eq!(barn.list("lease/", "", 10).unwrap(), []);
            barn.close().await;
        });
    }

    #[test]
    fn a_lease_expires_before_deletion_and_survives_a_snapshot() {
        let first = tempfile::tempdir().unwrap();
        let second = tempfile::tempdir().unwrap();
        let now = SystemTime::now();
        let copy = first.path().join("copy");
        runtime().block_on(async {
            let barn = open(first.path()).await;
            barn.commit(leased("old", now - HOUR, &["k/old"]))
                .await
                .unwrap();
            barn.commit(leased("new", now + HOUR, &["k/new"]))
                .await
                .unwrap();

            assert!(
                barn.get("k/old").unwrap().is_some() && barn.get_leased("k/old").unwrap().is_none()
            );
            assert!(
                !barn
                    .commit(Transaction::default().renew("old", now, HOUR))
                    .await
                    .unwrap()
                    .committed
            );

            std::fs::copy(barn.temporary_snapshot().await.unwrap(), copy.clone()).unwrap();
            barn.close().await;
        });

        restore(std::fs::File::open(copy).unwrap(), second.path(), |_, _| {
            true
        })
        .unwrap();
        runtime().block_on(async {
            let barn = open(second.path()).await;
            barn.catch_up().await.unwrap();
            let mut revisions = barn.revisions();
            tokio::spawn(barn.clone().expire_leases());
            tokio::time::timeout(Duration::from_secs(120), revisions.changed())
                .await
                .unwrap()
                .unwrap();

            assert_eq!(keys(&barn), ["k/new"]);
            assert_eq!(
                milliseconds(barn.get_leased("k/new").unwrap().unwrap().1),
                milliseconds(now + HOUR)
            );

            barn.expire(now + HOUR).await.unwrap();
            assert!(keys(&barn).is_empty());
            barn.close().await;
        });
    }
}
