//! Authentication and authorization: accounts, tokens, OIDC logins, RBAC, secrets and the audit
//! log.

pub(crate) mod accounts;
pub(crate) mod audit;
pub(crate) mod audit_archive;
pub(crate) mod caller;
pub(crate) mod encryption;
pub(crate) mod herds;
pub(crate) mod keyring;
pub(crate) mod logins;
pub(crate) mod oidc;
pub(crate) mod rbac;
pub(crate) mod run_tokens;
pub(crate) mod secrets;
pub(crate) mod sessions;
pub(crate) mod tokens;
pub(crate) mod vault;

use crate::store::{Barn, BarnError, Transaction};
use logins::ProviderKeys;
use run_tokens::TokenSigner;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Instant;
use vault::Vault;

/// Adds the cleanup for a deleted account, given by name, to the transaction that deletes it.
type AccountCleanup = fn(&Barn, Transaction, &str) -> Result<Transaction, BarnError>;

/// Establishes who a caller is, decides what they may do, and audits denials.
#[derive(Clone)]
pub(crate) struct Auth {
    barn: Barn,
    vault: Arc<Vault>,
    pub signer: Arc<TokenSigner>,
    provider_keys: Arc<ProviderKeys>,
    /// The start of the current minute, and each caller's rate-limited audit records since then.
    audit_counts: Arc<Mutex<(Instant, BTreeMap<String, u32>)>>,
    /// Lets higher layers delete their records atomically with the account.
    account_cleanup: AccountCleanup,
}

impl Auth {
    pub(crate) fn new(
        barn: Barn,
        vault: Arc<Vault>,
        signer: TokenSigner,
        account_cleanup: AccountCleanup,
    ) -> Self {
        Self {
            barn,
            vault,
            signer: Arc::new(signer),
            provider_keys: Arc::default(),
            audit_counts: Arc::new(Mutex::new((Instant::now(), BTreeMap::new()))),
            account_cleanup,
        }
    }
}
