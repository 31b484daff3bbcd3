//! Rotates the CA, the root key and the token keys. It is one transaction, so a crash leaves either
//! the old keys or the new ones.

use super::registry::{NodeRegistry, recipients};
use crate::auth::audit::record;
use crate::auth::keyring::TOKEN_KEY_GRACE;
use crate::auth::tokens::without_signed_tokens;
use crate::auth::vault::write_keyring;
use crate::store::Transaction;
use crate::store::idempotency::{IdempotencyKey, RequestOutcome};
use runi_api::v1::Keys;
use std::time::Duration;
use tonic::Status;

impl NodeRegistry {
    /// With `is_compromised`, nothing that the old keys have signed stays valid, and neither does a
    /// join token.
    pub(crate) async fn rotate_keys(
        &self,
        is_compromised: bool,
        by: &str,
        key: Option<&IdempotencyKey>,
    ) -> Result<Keys, Status> {
        loop {
            self.barn.catch_up().await?;
            if let Some(key) = key
                && let Some(outcome) = key.earlier_outcome(&self.barn).await?
            {
                return outcome.response();
            }

            let (transaction, grace) = if is_compromised {
                let revocation = self.without_join_tokens(Transaction::default())?;
                let revocation = without_signed_tokens(&self.barn, revocation)?;
                let revocation = record(revocation, by, "declared the cluster's keys compromised")?;
                (revocation, Duration::ZERO)
            } else {
                (Transaction::default(), TOKEN_KEY_GRACE)
            };

            let (mut transaction, keys) = self.with_rotation(transaction, grace, None, by)?;
            if let Some(key) = key {
                transaction = key.record(transaction, RequestOutcome::responded(&keys))?;
            }
            if self.barn.commit(transaction).await?.committed {
                return Ok(keys);
            }
        }
    }

    /// Adds a rotation to a transaction. The server `excluded` cannot decrypt the new keys.
    pub(super) fn with_rotation(
        &self,
        transaction: Transaction,
        grace: Duration,
        excluded: Option<&str>,
        by: &str,
    ) -> Result<(Transaction, Keys), Status> {
        // Read the keyring first. Each change of the servers rewrites it, so its revision covers them.
        let (keyring, revision) = self.vault.keyring_with_revision()?;
        let mut servers = self.server_records()?;
        servers.retain(|name, _| Some(name.as_str()) != excluded);

        let rotated = keyring.rotated(grace)?;
        let transaction = write_keyring(transaction, &rotated, revision, &recipients(&servers)?)?;
        let keys = rotated.to_api();
        let action = format!(
            "rotated the cluster's keys to generation {}",
            keys.generation
        );
        Ok((record(transaction, by, action)?, keys))
    }
}
