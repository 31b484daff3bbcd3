//! Exchanges OIDC ID tokens for cluster tokens.

use super::Auth;
use super::accounts::{ACCOUNTS, AccountRecord};
use super::audit::record;
use super::oidc::{self, IdTokenError, VerifiedIdentity};
use super::tokens::StoredToken;
use crate::store::table::{Key, Protobuf, Table};
use crate::store::{BarnError, Transaction};
use crate::util::blocking;
use jsonwebtoken::jwk::JwkSet;
use runi_api::v1 as api;
use runi_http::oidc::OidcEndpoints;
use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::Mutex;
use tonic::Status;

const PROVIDERS: Table<str, api::Provider, Protobuf> = Table::new("providers/");

/// The lifetime of a token issued at login.
const LOGIN_TTL: Duration = Duration::from_secs(3600);
/// How long a provider's JWKS is cached.
const JWKS_TTL: Duration = Duration::from_secs(300);
/// The minimum time between refreshes that an unknown key id triggers.
const JWKS_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The cached JWKS and its fetch time, by issuer. `None` after an error.
pub(crate) type ProviderKeys = Mutex<BTreeMap<String, (Instant, Option<JwkSet>)>>;

fn key(issuer: &str) -> Key<api::Provider, Protobuf> {
    PROVIDERS.key(issuer)
}

impl Auth {
    pub(crate) fn providers(&self) -> Result<Vec<api::Provider>, BarnError> {
        PROVIDERS.values(&self.barn)
    }

    fn provider(&self, issuer: &str) -> Result<Option<api::Provider>, BarnError> {
        key(issuer).value(&self.barn)
    }

    /// Trusts a provider after its discovery document has been validated.
    pub(crate) async fn trust_provider(
        &self,
        provider: &api::Provider,
        by: &str,
    ) -> Result<(), Status> {
        let issuer = provider.issuer.clone();
        blocking(move || {
            OidcEndpoints::discover(&issuer)
                .map_err(|error| Status::failed_precondition(error.to_string()))
        })
        .await?;
        // Existing logins may not satisfy the new rules.
        let transaction = self.without_accounts(Transaction::default(), |_, account| {
            account.provider == provider.issuer && !account.is_blocked
        });
        let transaction = transaction?.put(&key(&provider.issuer), provider);
        let action = format!("added the identity provider `{}`", provider.issuer);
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
                format!("removed the identity provider `{issuer}`"),
            )?)
            .await?;
        self.remove_late_logins(issuer).await?;
        Ok(Some(provider))
    }

    /// Removes accounts that logged in concurrently with a provider change. After the change, no
    /// login under the old rules can commit.
    async fn remove_late_logins(&self, issuer: &str) -> Result<(), BarnError> {
        let removal = self.without_accounts(Transaction::default(), |_, account| {
            account.provider == issuer && !account.is_blocked
        })?;
        if !removal.is_empty() {
            self.barn.commit(removal).await?;
        }
        Ok(())
    }

    /// Returns a provider's JWKS. Fetches are serialized, and failures are cached briefly.
    async fn keys(&self, issuer: &str, token: &str) -> Result<JwkSet, IdTokenError> {
        let mut cache = self.provider_keys.lock().await;
        let is_fresh = |(since, keys): &&(Instant, Option<JwkSet>)| {
            let has_key = keys
                .as_ref()
                .is_some_and(|keys| oidc::key(token, keys).is_some());
            since.elapsed() < if has_key { JWKS_TTL } else { JWKS_RETRY_DELAY }
        };

        let keys = match cache.get(issuer).filter(is_fresh) {
            Some((_, keys)) => keys.clone(),
            None => {
                // Record the attempt first, so that a cancelled request does not trigger an
                // immediate refetch.
                let old = cache.get(issuer).and_then(|(_, keys)| keys.clone());
                cache.insert(issuer.to_owned(), (Instant::now(), old.clone()));

                let issuer_url = issuer.to_owned();
                let response = tokio::task::spawn_blocking(move || {
                    OidcEndpoints::discover(&issuer_url)?.keys::<JwkSet>()
                })
                .await;
                // The caller is unauthenticated, so network errors are only logged.
                let keys = match response {
                    Ok(Ok(keys)) => Some(keys),
                    failure => {
                        tracing::warn!(?failure, "cannot fetch the keys of an identity provider");
                        old
                    }
                };
                cache.insert(issuer.to_owned(), (Instant::now(), keys.clone()));
                keys
            }
        };

        keys.ok_or(IdTokenError::KeysUnavailable)
    }

    /// Verifies an ID token against its provider's keys.
    async fn verify(
        &self,
        token: &str,
        provider: &api::Provider,
        audiences: &[&str],
    ) -> Result<VerifiedIdentity, IdTokenError> {
        let keys = self.keys(&provider.issuer, token).await?;
        let key = oidc::key(token, &keys).ok_or(IdTokenError::UnknownKey)?;
        oidc::verify(token, key, provider, audiences)
    }

    /// Exchanges an ID token for a cluster token.
    pub(crate) async fn log_in(
        &self,
        request: api::LogInRequest,
    ) -> Result<api::NewAccount, Status> {
        let rejected = |reason: IdTokenError| {
            Status::permission_denied(format!("authentication failed: {reason}"))
        };

        let issuer = oidc::issuer(&request.id_token).map_err(rejected)?;
        let stored = key(&issuer).row(&self.barn)?;
        let stored =
            stored.ok_or_else(|| rejected(IdTokenError::UntrustedIssuer(issuer.clone())))?;
        let provider = stored.decode()?;
        let keyring = self.vault.keyring()?;
        let VerifiedIdentity { name, groups } = self
            .verify(&request.id_token, &provider, &keyring.audiences())
            .await
            .map_err(rejected)?;

        let account_key = ACCOUNTS.key(&name);
        let existing = account_key.get(&self.barn)?;
        let (existing, revision) =
            existing.map_or((None, 0), |(existing, revision)| (Some(existing), revision));
        if existing
            .as_ref()
            .is_some_and(|existing| existing.provider != issuer)
        {
            return Err(Status::permission_denied(format!(
                "the account `{name}` already exists, and does not belong to `{issuer}`"
            )));
        }
        if existing.is_some_and(|existing| existing.is_blocked) {
            return Err(Status::permission_denied(format!(
                "an administrator has blocked the account `{name}`"
            )));
        }

        let account = AccountRecord {
            groups,
            is_admin: false,
            provider: issuer.clone(),
            is_blocked: false,
        };
        // An administrator may have changed the provider or the account concurrently.
        let unchanged = Transaction::default()
            .require(key(&issuer), stored.revision)
            .require(&account_key, revision);

        let stored = StoredToken::new(&name, request.signing_key);
        let until = SystemTime::now() + LOGIN_TTL;
        let (transaction, token) = self.with_token(unchanged, &stored, until)?;
        if !self
            .store_account(transaction, &account, &stored, &name)
            .await?
        {
            let message = format!("`{name}` was modified concurrently; try again");
            return Err(Status::aborted(message));
        }

        Ok(api::NewAccount {
            account: Some(account.to_api(&name)),
            token,
            refresh_token: String::new(),
            existed: revision != 0,
        })
    }
}
