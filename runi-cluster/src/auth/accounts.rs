//! User and service accounts.

use super::Auth;
use super::audit::record;
use super::caller::Caller;
use super::sessions::new_refresh_token;
use super::tokens::StoredToken;
use crate::store::table::Table;
use crate::store::{BarnError, Transaction};
use crate::util::DAY;
use runi_api::v1 as api;
use serde::{Deserialize, Serialize};
use std::time::SystemTime;
use tonic::Status;

pub(crate) const ACCOUNTS: Table<str, AccountRecord> = Table::new("accounts/");

/// The maximum length of a name, in bytes.
const MAX_NAME: usize = 200;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AccountRecord {
    pub groups: Vec<String>,
    pub is_admin: bool,
    /// The OIDC issuer that the account belongs to. Empty for accounts that an administrator
    /// created.
    #[serde(default)]
    pub provider: String,
    /// Whether logins are blocked.
    #[serde(default)]
    pub is_blocked: bool,
}

impl AccountRecord {
    pub(crate) fn to_api(&self, name: &str) -> api::Account {
        api::Account {
            name: name.to_owned(),
            groups: self.groups.clone(),
            admin: self.is_admin,
            provider: self.provider.clone(),
            blocked: self.is_blocked,
        }
    }
}

impl Auth {
    /// Creates or updates an account, and returns it with new tokens.
    pub(crate) async fn create_account(
        &self,
        name: &str,
        requested: AccountRecord,
        days: u32,
        signing_key: String,
        by: &str,
    ) -> Result<api::NewAccount, Status> {
        let key = ACCOUNTS.key(name);
        let existing = key.get(&self.barn)?;
        let (existing, revision) =
            existing.map_or((None, 0), |(existing, revision)| (Some(existing), revision));

        let existed = existing.is_some();
        let account = match existing {
            Some(existing) if !existing.provider.is_empty() => {
                let message = format!(
                    "the account `{name}` is managed by the identity provider `{}`; choose \
                     another name",
                    existing.provider
                );
                return Err(Status::failed_precondition(message));
            }
            Some(existing) => AccountRecord {
                groups: if requested.groups.is_empty() {
                    existing.groups
                } else {
                    requested.groups
                },
                is_admin: existing.is_admin || requested.is_admin,
                ..existing
            },
            None => requested,
        };

        let mut stored = StoredToken::new(name, signing_key);
        stored.is_refresh_token = true;
        let (refresh_token, session) = new_refresh_token()?;
        let unchanged = Transaction::default().require(key, revision);
        let transaction = stored.write(unchanged, &session, SystemTime::now() + DAY * days)?;
        if !self
            .store_account(transaction, &account, &stored, by)
            .await?
        {
            return Err(Status::failed_precondition(format!(
                "the account `{name}` was modified concurrently; try again"
            )));
        }

        Ok(api::NewAccount {
            account: Some(account.to_api(name)),
            token: self.refresh(&refresh_token)?.token,
            refresh_token,
            existed,
        })
    }

    /// Commits an account with a transaction that stores a new token for it. Returns whether the
    /// conditions of the transaction hold.
    pub(super) async fn store_account(
        &self,
        transaction: Transaction,
        account: &AccountRecord,
        stored: &StoredToken,
        by: &str,
    ) -> Result<bool, BarnError> {
        let name = &stored.account;
        let transaction = transaction.try_put(&ACCOUNTS.key(name), account)?;

        let mut action = format!("created the token {} for the account `{name}`", stored.id);
        if account.is_admin {
            action.push_str(", an administrator");
        }
        if !account.groups.is_empty() {
            action.push_str(&format!(", in the groups {}", account.groups.join(", ")));
        }

        let outcome = self.barn.commit(record(transaction, by, action)?).await?;
        Ok(outcome.committed)
    }

    /// The current identity of an account. `None` if it was removed or blocked.
    pub(crate) fn caller(&self, name: &str) -> Result<Option<Caller>, BarnError> {
        let account = ACCOUNTS.get(&self.barn, name)?;
        let Some((account, _)) = account.filter(|(account, _)| !account.is_blocked) else {
            return Ok(None);
        };
        // Ignore a group that has the name of an account, so that it does not inherit the account's
        // roles.
        let mut groups = Vec::new();
        for group in account.groups {
            if ACCOUNTS.key(&group).row(&self.barn)?.is_none() {
                groups.push(group);
            }
        }
        Ok(Some(Caller {
            name: name.to_owned(),
            groups,
            is_admin: account.is_admin,
            has_all_roles: account.is_admin,
            ..Caller::default()
        }))
    }

    pub(crate) fn accounts(&self) -> Result<Vec<api::Account>, BarnError> {
        Ok(self
            .stored_accounts()?
            .into_iter()
            .map(|(name, account)| account.to_api(&name))
            .collect())
    }

    fn stored_accounts(&self) -> Result<Vec<(String, AccountRecord)>, BarnError> {
        let entries = ACCOUNTS.rows(&self.barn)?;
        entries
            .iter()
            .map(|entry| Ok((entry.id().to_owned(), entry.decode()?)))
            .collect()
    }

    /// Adds the removal of the matching accounts and their tokens to a transaction.
    pub(crate) fn without_accounts(
        &self,
        mut removal: Transaction,
        is_removed: impl Fn(&str, &AccountRecord) -> bool,
    ) -> Result<Transaction, BarnError> {
        let mut removed = self.stored_accounts()?;
        removed.retain(|(name, account)| is_removed(name, account));
        for (name, _) in &removed {
            removal = (self.account_cleanup)(&self.barn, removal, name)?.remove(ACCOUNTS.key(name));
        }
        self.without_tokens(removal, |token| {
            removed.iter().any(|(name, _)| *name == token.account)
        })
    }

    /// Removes an account. An OIDC account is blocked instead unless `forget` is set, because its
    /// owner could simply log in again.
    pub(crate) async fn remove_account(
        &self,
        name: &str,
        forget: bool,
        by: &str,
    ) -> Result<Option<api::Account>, BarnError> {
        let key = ACCOUNTS.key(name);
        let Some((account, _)) = key.get(&self.barn)? else {
            return Ok(None);
        };

        let mut removal =
            self.without_accounts(Transaction::default(), |existing, _| existing == name)?;
        if !account.provider.is_empty() && !forget {
            let blocked = AccountRecord {
                is_blocked: true,
                ..account
            };
            removal = removal.try_put(&key, &blocked)?;
            self.barn
                .commit(record(
                    removal,
                    by,
                    format!("blocked the account `{name}`"),
                )?)
                .await?;
            return Ok(Some(blocked.to_api(name)));
        }

        self.barn
            .commit(record(
                removal,
                by,
                format!("removed the account `{name}`"),
            )?)
            .await?;
        Ok(Some(account.to_api(name)))
    }

    /// The public keys with which the holders of valid tokens sign artifacts, with their accounts.
    pub(crate) fn signing_keys(&self) -> Result<Vec<(String, String)>, BarnError> {
        let tokens = self.tokens()?.into_iter().map(|(token, _)| token);
        Ok(tokens
            .filter(|token| !token.signing_key.is_empty())
            .map(|token| (token.account, token.signing_key))
            .collect())
    }
}

pub(crate) fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text.len() <= MAX_NAME
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.@/:+".contains(c))
}
