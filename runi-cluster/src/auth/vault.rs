//! A server's access to the keyring.
//!
//! The keyring is part of the replicated state, encrypted to the node key of each server. So a
//! rotation is a single transaction, and a removed server cannot read the result.

use super::encryption::Recipients;
use super::keyring::Keyring;
use crate::store::table::{Key, Plain};
use crate::store::{Barn, BarnError, Transaction};
use std::sync::{Arc, Mutex};

pub(crate) const KEYRING: Key<Vec<u8>, Plain> = Key::new("keyring");

pub(crate) struct Vault {
    barn: Barn,
    identity: age::pq::Identity,
    /// The newest keyring, and the revision of the stored one that was last seen.
    cached: Mutex<(Arc<Keyring>, u64)>,
}

impl Vault {
    /// `initial` is the keyring with which the server has joined or bootstrapped its cluster.
    pub(crate) fn new(barn: Barn, identity: age::pq::Identity, initial: Keyring) -> Self {
        Self {
            barn,
            identity,
            cached: Mutex::new((Arc::new(initial), 0)),
        }
    }

    /// The keyring as of the local replica.
    pub(crate) fn keyring(&self) -> Result<Arc<Keyring>, BarnError> {
        Ok(self.keyring_with_revision()?.0)
    }

    /// The keyring, and the revision that [`write_keyring`] requires.
    pub(crate) fn keyring_with_revision(&self) -> Result<(Arc<Keyring>, u64), BarnError> {
        let row = KEYRING.row(&self.barn)?;
        let mut cached = runi_model::lock(&self.cached);

        if let Some(row) = row.filter(|row| row.revision > cached.1) {
            cached.1 = row.revision;
            // A new server replays keyrings from before it joined, which are not encrypted to it.
            if let Ok(keyring) = Keyring::decrypt(&row.bytes, &self.identity) {
                cached.0 = Arc::new(keyring);
            }
        }
        Ok(cached.clone())
    }
}

/// Adds a keyring for exactly these servers to a transaction, unless the stored one has changed since
/// `revision`.
pub(crate) fn write_keyring(
    transaction: Transaction,
    keyring: &Keyring,
    revision: u64,
    servers: &Recipients,
) -> Result<Transaction, BarnError> {
    Ok(transaction
        .require(KEYRING, revision)
        .put(&KEYRING, &keyring.encrypt(servers)?))
}
