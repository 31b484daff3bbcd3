//! Transactions, the commands in the Raft log.
//!
//! Applying a transaction is deterministic: timestamps and random values are part of it.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// An atomic compare-and-swap over any number of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Transaction {
    pub conditions: Vec<RevisionCondition>,
    pub changes: Vec<KeyWrite>,
    /// They are made after the changes of keys.
    pub leases: Vec<LeaseChange>,
    /// A record for the audit log, which is stored with the changes.
    #[serde(with = "serde_bytes")]
    pub audit: Option<Vec<u8>>,
}

/// The revision at which a key must have been changed last. 0 means that the key must not exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RevisionCondition {
    pub key: String,
    pub revision: u64,
}

/// A new value, or `None` to remove the key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyWrite {
    pub key: String,
    #[serde(with = "serde_bytes")]
    pub value: Option<Vec<u8>>,
}

/// Times are in milliseconds since the Unix epoch. No server looks at its own clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LeaseChange {
    Grant {
        lease: String,
        until: u64,
        keys: Vec<String>,
    },
    Renew {
        lease: String,
        now: u64,
        until: u64,
    },
    Revoke {
        lease: String,
    },
    Expire {
        now: u64,
    },
}

pub(super) fn milliseconds(time: SystemTime) -> u64 {
    u64::try_from(
        time.duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_millis(),
    )
    .unwrap_or(u64::MAX)
}

impl Transaction {
    #[must_use]
    pub(crate) fn require(mut self, key: impl Into<String>, revision: u64) -> Self {
        self.conditions.push(RevisionCondition {
            key: key.into(),
            revision,
        });
        self
    }

    #[must_use]
    pub(super) fn put_bytes(mut self, key: impl Into<String>, value: impl Into<Vec<u8>>) -> Self {
        self.changes.push(KeyWrite {
            key: key.into(),
            value: Some(value.into()),
        });
        self
    }

    #[must_use]
    pub(crate) fn remove(mut self, key: impl Into<String>) -> Self {
        self.changes.push(KeyWrite {
            key: key.into(),
            value: None,
        });
        self
    }

    /// Creates a lease for keys. They stay attached when their values change. The id must be new,
    /// and have no `/`; this is a condition.
    #[must_use]
    pub(crate) fn grant(
        mut self,
        lease: &str,
        until: SystemTime,
        keys: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        let keys = keys.into_iter().map(Into::into).collect();
        self.leases.push(LeaseChange::Grant {
            lease: lease.to_owned(),
            until: milliseconds(until),
            keys,
        });
        self
    }

    /// Lets a lease last for this time from `now`. It must not have ended; this is a condition.
    #[must_use]
    pub(crate) fn renew(mut self, lease: &str, now: SystemTime, time: Duration) -> Self {
        self.leases.push(LeaseChange::Renew {
            lease: lease.to_owned(),
            now: milliseconds(now),
            until: milliseconds(now + time),
        });
        self
    }

    /// Removes a lease with its keys, if it is still there.
    #[must_use]
    pub(crate) fn revoke(mut self, lease: &str) -> Self {
        self.leases.push(LeaseChange::Revoke {
            lease: lease.to_owned(),
        });
        self
    }

    /// Removes leases that have expired at this time, with their keys.
    #[must_use]
    pub(super) fn expire(mut self, now: SystemTime) -> Self {
        self.leases.push(LeaseChange::Expire {
            now: milliseconds(now),
        });
        self
    }

    /// Whether it has nothing but conditions.
    pub(crate) fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.leases.is_empty() && self.audit.is_none()
    }

    #[must_use]
    pub(crate) fn audited(self, record: Vec<u8>) -> Self {
        Self {
            audit: Some(record),
            ..self
        }
    }

    /// About how many bytes it takes in the log.
    pub(super) fn size(&self) -> u64 {
        let size = |change: &KeyWrite| change.key.len() + change.value.as_ref().map_or(0, Vec::len);
        (64 + 512 * self.leases.len()
            + self.audit.as_ref().map_or(0, Vec::len)
            + self.changes.iter().map(size).sum::<usize>()) as u64
    }
}

/// The log of openraft prints it.
impl fmt::Display for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} conditions, {} changes",
            self.conditions.len(),
            self.changes.len()
        )
    }
}

/// The result of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TransactionOutcome {
    /// Whether all conditions held, so that the changes were made.
    pub committed: bool,
    /// The revision of the state afterwards. Each transaction that changes something increases it
    /// by 1.
    pub revision: u64,
}
