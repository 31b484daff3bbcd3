//! Connections, snapshots and transactions that concurrent runs of a process share.

use runi_io::StorageError;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

/// Values that the runs of a process share for as long as any of them holds one.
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
    /// The connection URL without a password, such as `postgres://user@host:5432/database`.
    pub url: String,
    /// The secret reference of the password.
    pub password: Option<String>,
}
