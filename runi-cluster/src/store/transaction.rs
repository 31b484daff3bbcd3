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
    /// Applied after `changes`.
    pub leases: Vec<LeaseChange>,
    /// The audit records that are committed with the changes.
    pub audit: Vec<serde_bytes::ByteBuf>,
}

/// Requires that a key was last changed at `revision`. 0 means that the key must not exist.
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

/// A lease operation. Times are Unix milliseconds, so applying it never reads the local clock.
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

    /// Attaches keys to a new lease. They stay attached when their values change. The transaction
    /// fails unless the id is new and has no `/`.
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

    /// Extends a lease to `now + time`. The transaction fails if the lease has expired.
    #[must_use]
    pub(crate) fn renew(mut self, lease: &str, now: SystemTime, time: Duration) -> Self {
        self.leases.push(LeaseChange::Renew {
            lease: lease.to_owned(),
            now: milliseconds(now),
            until: milliseconds(now + time),
        });
        self
    }

    /// Deletes a lease and its keys, if it exists.
    #[must_use]
    pub(crate) fn revoke(mut self, lease: &str) -> Self {
        self.leases.push(LeaseChange::Revoke {
            lease: lease.to_owned(),
        });
        self
    }

    /// Deletes the leases that have expired at `now`, and their keys.
    #[must_use]
    pub(super) fn expire(mut self, now: SystemTime) -> Self {
        self.leases.push(LeaseChange::Expire {
            now: milliseconds(now),
        });
        self
    }

    /// Whether the transaction contains no writes.
    pub(crate) fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.leases.is_empty() && self.audit.is_empty()
    }

    #[must_use]
    pub(crate) fn audited(mut self, record: Vec<u8>) -> Self {
        self.audit.push(record.into());
        self
    }

    /// The approximate size in the log, in bytes.
    pub(super) fn size(&self) -> u64 {
        let size = |change: &KeyWrite| change.key.len() + change.value.as_ref().map_or(0, Vec::len);
        (64 + 512 * self.leases.len()
            + self.audit.iter().map(|record| record.len()).sum::<usize>()
            + self.changes.iter().map(size).sum::<usize>()) as u64
    }
}

/// Used in openraft's log messages.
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
    /// Whether all conditions held and the changes were applied.
    pub committed: bool,
    /// The store revision afterwards. Each transaction that changes the state increments it.
    pub revision: u64,
}
