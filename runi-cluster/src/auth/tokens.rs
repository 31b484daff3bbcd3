//! The stored tokens of accounts. Logins and scoped tokens are
//! [JWTs](https://www.rfc-editor.org/rfc/rfc7519); [`super::sessions`] has the refresh tokens.
//!
//! The store holds the hash and the claims of every valid token. Authentication is a lookup by
//! hash, with no parsing or signature check, and deleting the entry revokes the token.

use super::Auth;
use super::audit::record;
use super::caller::Caller;
use super::rbac::AccessDenied;
use crate::store::Barn;
use crate::store::keys::HerdId;
use crate::store::table::Table;
use crate::store::{BarnError, Transaction};
use runi_api::{audience, v1 as api};
use runi_lang::workspace::Permission;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tonic::Status;
use uuid::Uuid;

const TOKENS: Table<str, StoredToken> = Table::new("tokens/");

/// The upper bound on the permissions of a scoped token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TokenScope {
    /// Empty means all.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub herds: BTreeSet<String>,
    /// Slugs. Empty means all.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub environments: BTreeSet<String>,
    pub can: BTreeSet<Permission>,
}

impl TokenScope {
    /// Denies anything outside the scope.
    pub(crate) fn check(&self, permission: Permission, herd: &HerdId) -> Result<(), AccessDenied> {
        let (name, environment) = (herd.name(), herd.environment());
        if !self.herds.is_empty() && !self.herds.contains(name) {
            return Err(AccessDenied::HerdOutOfScope(name.to_owned()));
        }
        if !self.environments.is_empty() && !self.environments.contains(environment) {
            return Err(AccessDenied::EnvironmentOutOfScope(environment.to_owned()));
        }
        if !permission.is_granted_by(&self.can) {
            return Err(AccessDenied::PermissionOutOfScope(permission));
        }
        Ok(())
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StoredToken {
    /// The token id, which is also its lease id.
    pub id: String,
    pub account: String,
    /// A public key that is trusted to sign artifacts while the token is valid. May be empty.
    pub signing_key: String,
    /// `None` for a token with all permissions of its account.
    scope: Option<TokenScope>,
    /// The hash of the token that created this one. Revoking the parent revokes this token too.
    parent: Option<String>,
    /// Whether it is a random refresh token. All others are signed by the cluster.
    pub(super) is_refresh_token: bool,
}

impl StoredToken {
    pub(crate) fn new(account: &str, signing_key: String) -> Self {
        Self {
            id: Uuid::new_v4().to_string(),
            account: account.to_owned(),
            signing_key,
            scope: None,
            parent: None,
            is_refresh_token: false,
        }
    }

    /// Adds the token to a transaction, under a lease that ends at `until`.
    pub(super) fn write(
        &self,
        transaction: Transaction,
        key: &str,
        until: SystemTime,
    ) -> Result<Transaction, BarnError> {
        let key = TOKENS.key(key);
        Ok(transaction
            .try_put(&key, self)?
            .grant(&self.id, until, [key]))
    }

    pub(crate) fn to_api(&self, until: SystemTime) -> api::Token {
        api::Token {
            id: self.id.clone(),
            account: self.account.clone(),
            expires: Some(until.into()),
            herds: self
                .scope
                .iter()
                .flat_map(|scope| &scope.herds)
                .cloned()
                .collect(),
            environments: self
                .scope
                .iter()
                .flat_map(|scope| &scope.environments)
                .cloned()
                .collect(),
            can: self
                .scope
                .iter()
                .flat_map(|scope| &scope.can)
                .map(ToString::to_string)
                .collect(),
        }
    }
}

#[derive(Serialize)]
struct AccountClaims<'t> {
    iss: String,
    /// The prefix distinguishes accounts from runs, whose tokens are signed with the same key.
    sub: String,
    aud: String,
    iat: u64,
    exp: u64,
    jti: &'t str,
    #[serde(flatten)]
    scope: Option<&'t TokenScope>,
}

pub(crate) fn token_hash(token: &str) -> String {
    blake3::hash(token.as_bytes()).to_hex().to_string()
}

pub(super) fn invalid_token() -> Status {
    Status::unauthenticated("the token has expired, was revoked, or is not valid here")
}

/// Adds the revocation of all tokens that the cluster has signed to a transaction.
pub(crate) fn without_signed_tokens(
    barn: &Barn,
    removal: Transaction,
) -> Result<Transaction, BarnError> {
    let signed = TOKENS
        .values(barn)?
        .into_iter()
        .filter(|it| !it.is_refresh_token);
    Ok(signed.fold(removal, |removal, token| removal.revoke(&token.id)))
}

impl Auth {
    /// Signs a token, and adds it to a transaction.
    pub(crate) fn with_token(
        &self,
        transaction: Transaction,
        stored: &StoredToken,
        until: SystemTime,
    ) -> Result<(Transaction, String), BarnError> {
        let seconds = |time: SystemTime| {
            time.duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_secs()
        };
        let token = self.signer.sign(&AccountClaims {
            iss: self.issuer()?,
            sub: format!("account:{}", stored.account),
            aud: audience(&self.vault.keyring()?.ca.certificate),
            iat: seconds(SystemTime::now()),
            exp: seconds(until),
            jti: &stored.id,
            scope: stored.scope.as_ref(),
        })?;

        Ok((
            stored.write(transaction, &token_hash(&token), until)?,
            token,
        ))
    }

    /// Adds the revocation of the matching tokens to a transaction.
    pub(crate) fn without_tokens(
        &self,
        mut removal: Transaction,
        is_removed: impl Fn(&StoredToken) -> bool,
    ) -> Result<Transaction, BarnError> {
        for entry in TOKENS.rows(&self.barn)? {
            let token = entry.decode()?;
            if is_removed(&token) {
                removal = removal.revoke(&token.id);
            }
        }
        Ok(removal)
    }

    /// The token with this hash and its expiry time, if it is valid.
    fn token(&self, key: &str) -> Result<Option<(StoredToken, SystemTime)>, BarnError> {
        let Some((stored, _, until)) = TOKENS.key(key).get_leased(&self.barn)? else {
            return Ok(None);
        };
        let is_orphan = match &stored.parent {
            Some(parent) => TOKENS.key(parent).row(&self.barn)?.is_none(),
            None => false,
        };
        Ok((!is_orphan).then_some((stored, until)))
    }

    /// All valid tokens.
    pub(crate) fn tokens(&self) -> Result<Vec<(StoredToken, SystemTime)>, BarnError> {
        TOKENS
            .rows(&self.barn)?
            .iter()
            .filter_map(|entry| self.token(entry.id()).transpose())
            .collect()
    }

    /// Resolves a token hash to a caller with the account's current permissions.
    pub(crate) fn authenticate(&self, key: &str) -> Result<Caller, Status> {
        let (StoredToken { account, scope, .. }, _) = self.token(key)?.ok_or_else(invalid_token)?;
        let caller = self.caller(&account)?.ok_or_else(invalid_token)?;
        Ok(Caller {
            is_admin: caller.is_admin && scope.is_none(),
            token: key.to_owned(),
            scope,
            ..caller
        })
    }

    /// The tokens that a caller may see and revoke. A scoped token sees only itself.
    pub(crate) fn tokens_of(&self, caller: &Caller) -> Result<Vec<api::Token>, BarnError> {
        let mut tokens = if caller.scope.is_some() {
            self.token(&caller.token)?.into_iter().collect()
        } else {
            self.tokens()?
        };
        tokens.retain(|(token, _)| caller.is_admin || token.account == caller.name);
        tokens.sort_by_cached_key(|(token, until)| (token.account.clone(), *until));
        Ok(tokens
            .iter()
            .map(|(token, until)| token.to_api(*until))
            .collect())
    }

    /// Creates a scoped token that expires no later than the caller's own.
    pub(crate) async fn create_scoped_token(
        &self,
        caller: &Caller,
        scope: TokenScope,
        valid: Duration,
        signing_key: String,
    ) -> Result<api::NewToken, Status> {
        let (_, latest) = self.token(&caller.token)?.ok_or_else(invalid_token)?;
        let until = latest.min(SystemTime::now() + valid);

        let plain = StoredToken::new(&caller.name, signing_key);
        let stored = StoredToken {
            scope: Some(scope),
            parent: Some(caller.token.clone()),
            ..plain
        };
        let (transaction, token) = self.with_token(Transaction::default(), &stored, until)?;

        let description = stored.to_api(until);
        let herds = if description.herds.is_empty() {
            "all herds".to_owned()
        } else {
            description.herds.join(", ")
        };
        let mut action = format!(
            "created the token {}, which can {} in {herds}",
            stored.id,
            description.can.join(", ")
        );
        if !description.environments.is_empty() {
            action.push_str(&format!(
                ", only in {}",
                description.environments.join(", ")
            ));
        }
        self.barn
            .commit(record(transaction, &caller.name, action)?)
            .await?;

        Ok(api::NewToken {
            description: Some(description),
            token,
        })
    }

    pub(crate) async fn revoke(&self, caller: &Caller, id: &str) -> Result<api::Token, Status> {
        let found = self
            .tokens_of(caller)?
            .into_iter()
            .find(|token| token.id == id);
        let found = found.ok_or_else(|| {
            Status::not_found(format!(
                "you have no valid token `{id}`; `runi cluster auth tokens` lists them"
            ))
        })?;

        // Prevent the last administrator from locking themselves out.
        if caller.is_admin
            && self
                .token(&caller.token)?
                .is_some_and(|(own, _)| own.id == id)
        {
            return Err(Status::failed_precondition(
                "cannot revoke the token in use; create another one with `runi cluster auth \
                 add`, and use that to revoke it",
            ));
        }

        let removal = Transaction::default().revoke(id);
        let action = format!("revoked the token {id} of the account `{}`", found.account);
        self.barn
            .commit(record(removal, &caller.name, action)?)
            .await?;
        Ok(found)
    }
}
