//! Logins with identity providers.

use crate::accounts::Account;
use crate::artifacts::blocking;
use crate::audit::record;
use crate::barn::{BarnError, Transaction};
use crate::cluster::Cluster;
use crate::oidc::{self, Confirmed, Endpoints};
use crate::records::{ACCOUNTS, PROVIDERS, json, message};
use jsonwebtoken::jwk::JwkSet;
use prost::Message;
use runi_api::audience;
use runi_api::v1 as api;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tonic::Status;

/// How long a token is valid that somebody gets by logging in.
const VALID: Duration = Duration::from_secs(3600);
/// How long the keys of a provider are known without asking again.
const KNOWN: Duration = Duration::from_secs(300);
/// How long to wait before asking for a key that is not among them.
const UNKNOWN: Duration = Duration::from_secs(10);

/// The public keys of providers by issuer, and since when they are known. `None` after an error.
pub(crate) type ProviderKeys = Mutex<BTreeMap<String, (Instant, Option<JwkSet>)>>;

fn key(issuer: &str) -> String {
    format!("{PROVIDERS}{issuer}")
}

impl Cluster {
    pub(crate) fn providers(&self) -> Result<Vec<api::Provider>, BarnError> {
        self.barn.all(PROVIDERS)?.iter().map(message).collect()
    }

    fn provider(&self, issuer: &str) -> Result<Option<api::Provider>, BarnError> {
        self.barn
            .get(&key(issuer))?
            .as_ref()
            .map(message)
            .transpose()
    }

    /// Trusts a provider if it answers.
    pub(crate) async fn trust_provider(
        &self,
        provider: &api::Provider,
        by: &str,
    ) -> Result<(), Status> {
        let issuer = provider.issuer.clone();
        blocking(move || Endpoints::of(&issuer).map_err(Status::failed_precondition)).await?;
        // Other rules may not accept who has logged in until now.
        let transaction = self.without_accounts(Transaction::default(), |_, account| {
            account.provider == provider.issuer && !account.is_blocked
        });
        let transaction = transaction?.put(key(&provider.issuer), provider.encode_to_vec());
        let action = format!("trusts the identity provider `{}`", provider.issuer);
        self.barn.commit(record(transaction, by, action)?).await?;
        self.remove_late_logins(&provider.issuer)
            .await
            .map_err(Status::from)
    }

    pub(crate) async fn remove_provider(
        &self,
        issuer: &str,
        by: &str,
    ) -> Result<Option<api::Provider>, BarnError> {
        let Some(provider) = self.provider(issuer)? else {
            return Ok(None);
        };
        let removal = self
            .without_accounts(Transaction::default().remove(key(issuer)), |_, account| {
                account.provider == issuer && !account.is_blocked
            })?;
        self.barn
            .commit(record(
                removal,
                by,
                format!("does not trust the identity provider `{issuer}` any more"),
            )?)
            .await?;
        self.remove_late_logins(issuer).await?;
        Ok(Some(provider))
    }

    /// Removes accounts that have logged in while the provider was changed. No login that has seen the old rules succeeds after the change.
    async fn remove_late_logins(&self, issuer: &str) -> Result<(), BarnError> {
        let removal = self.without_accounts(Transaction::default(), |_, account| {
            account.provider == issuer && !account.is_blocked
        })?;
        if !removal.is_empty() {
            self.barn.commit(removal).await?;
        }
        Ok(())
    }

    /// The keys of a provider. Only one call at a time asks for them, and after an error nobody does for a while.
    async fn keys(&self, issuer: &str, token: &str) -> Result<JwkSet, String> {
        let mut known = self.provider_keys.lock().await;
        let is_known = |(since, keys): &&(Instant, Option<JwkSet>)| {
            let has_key = keys
                .as_ref()
                .is_some_and(|keys| oidc::key(token, keys).is_some());
            since.elapsed() < if has_key { KNOWN } else { UNKNOWN }
        };
        let keys = match known.get(issuer).filter(is_known) {
            Some((_, keys)) => keys.clone(),
            None => {
                // If the caller does not wait for the answer, others must not ask again at once.
                let old = known.get(issuer).and_then(|(_, keys)| keys.clone());
                known.insert(issuer.to_owned(), (Instant::now(), old.clone()));
                let asked = issuer.to_owned();
                let answer =
                    tokio::task::spawn_blocking(move || Endpoints::of(&asked)?.keys()).await;
                // The caller may be anybody, and learns nothing about the network of the cluster.
                let keys = answer.map_err(|error| error.to_string()).flatten();
                let keys = keys
                    .map_err(|error| tracing::warn!(error, "an identity provider does not answer"))
                    .ok()
                    .or(old);
                known.insert(issuer.to_owned(), (Instant::now(), keys.clone()));
                keys
            }
        };
        keys.ok_or_else(|| "the cluster cannot read the keys of the provider".to_owned())
    }

    /// Whom a token stands for.
    async fn confirm(&self, token: &str, provider: &api::Provider) -> Result<Confirmed, String> {
        let keys = self.keys(&provider.issuer, token).await?;
        let key = oidc::key(token, &keys)
            .ok_or("the provider has no key with which it could have been signed")?;
        oidc::confirm(token, key, provider, &audience(self.identity.authority()))
    }

    /// Returns a token for the owner of an ID token.
    pub(crate) async fn log_in(
        &self,
        request: api::LogInRequest,
    ) -> Result<api::NewAccount, Status> {
        let refused = |reason: String| {
            Status::permission_denied(format!("the identity is not accepted: {reason}"))
        };
        let issuer = oidc::issuer(&request.id_token).map_err(refused)?;
        let stored = self.barn.get(&key(&issuer))?;
        let stored =
            stored.ok_or_else(|| refused(format!("the cluster does not trust `{issuer}`")))?;
        let provider = message(&stored)?;
        let Confirmed { name, groups } = self
            .confirm(&request.id_token, &provider)
            .await
            .map_err(refused)?;
        let account_key = format!("{ACCOUNTS}{name}");
        let known = json::<Account>(&self.barn, &account_key)?;
        let (known, revision) =
            known.map_or((None, 0), |(known, revision)| (Some(known), revision));
        if known.as_ref().is_some_and(|known| known.provider != issuer) {
            return Err(Status::permission_denied(format!(
                "the account `{name}` exists already, and does not belong to `{issuer}`"
            )));
        }
        if known.is_some_and(|known| known.is_blocked) {
            return Err(Status::permission_denied(format!(
                "an administrator has blocked the account `{name}`"
            )));
        }
        let account = Account {
            groups,
            is_admin: false,
            provider: issuer.clone(),
            is_blocked: false,
        };
        // An administrator may have changed something meanwhile.
        let unchanged = Transaction::default()
            .require(key(&issuer), stored.revision)
            .require(&account_key, revision);
        let token = self
            .create_token(
                unchanged,
                &name,
                &account,
                VALID,
                request.signing_key,
                &name,
            )
            .await?;
        let token = token.ok_or_else(|| {
            Status::aborted(format!("`{name}` was changed at the same time; try again"))
        })?;
        Ok(api::NewAccount {
            account: Some(account.described(&name)),
            token,
        })
    }
}
