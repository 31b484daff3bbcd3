//! Connections, snapshots and transactions that concurrent runs of a process share.

use runi_io::StorageError;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

/// What the runs of a process share for as long as one of them uses it.
pub(crate) type InUse<K, V> = Mutex<BTreeMap<K, Weak<V>>>;

/// The value that is in use for a key, or a new one.
pub(crate) fn in_use<K: Ord, V>(
    all: &InUse<K, V>,
    key: K,
    new: impl FnOnce() -> Result<V, StorageError>,
) -> Result<Arc<V>, StorageError> {
    let mut all = runi_model::lock(all);
    all.retain(|_, value| value.strong_count() > 0);
    if let Some(found) = all.get(&key).and_then(Weak::upgrade) {
        return Ok(found);
    }
    let new = Arc::new(new()?);
    all.insert(key, Arc::downgrade(&new));
    Ok(new)
}

/// How to log in to a database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatabaseLogin {
    /// Such as `postgres://user@host:5432/database`, without a password.
    pub url: String,
    /// The reference of the secret that is the password.
    pub password: Option<String>,
}
