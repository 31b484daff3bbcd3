//! Accounts of people and programs.

use crate::access::Caller;
use crate::audit::{only, record};
use crate::barn::{BarnError, Transaction};
use crate::cluster::{Cluster, encode};
use crate::records::{ACCOUNTS, HERDS, POLICY, all_json, from_json, herd_key, json};
use crate::roles::{StoredHerd, decide};
use crate::tidy::DAY;
use crate::tokens::StoredToken;
use runi_api::v1 as api;
use runi_lang::workspace::Permission;
use serde::{Deserialize, Serialize};
use std::time::{Duration, SystemTime};
use tonic::Status;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Account {
    pub groups: Vec<String>,
    pub is_admin: bool,
    /// The issuer that confirms who its owner is. Empty if an administrator has created it.
    #[serde(default)]
    pub provider: String,
    /// Whether its owner may not log in any more.
    #[serde(default)]
    pub is_blocked: bool,
}

impl Account {
    pub(crate) fn described(&self, name: &str) -> api::Account {
        api::Account {
            name: name.to_owned(),
            groups: self.groups.clone(),
            admin: self.is_admin,
            provider: self.provider.clone(),
            blocked: self.is_blocked,
        }
    }
}

impl Cluster {
    /// Creates an account, or adds to an existing one, and returns it with a new token.
    pub(crate) async fn create_account(
        &self,
        name: &str,
        wanted: Account,
        days: u32,
        signing_key: String,
        by: &str,
    ) -> Result<(Account, String), BarnError> {
        let key = format!("{ACCOUNTS}{name}");
        let known = json::<Account>(&self.barn, &key)?;
        let (known, revision) =
            known.map_or((None, 0), |(known, revision)| (Some(known), revision));
        let account = match known {
            Some(known) if !known.provider.is_empty() => {
                let message = format!(
                    "the account `{name}` belongs to whoever `{}` confirms; choose another name",
                    known.provider
                );
                return Err(BarnError::Refused(message));
            }
            Some(known) => Account {
                groups: if wanted.groups.is_empty() {
                    known.groups
                } else {
                    wanted.groups
                },
                is_admin: known.is_admin || wanted.is_admin,
                ..known
            },
            None => wanted,
        };
        let unchanged = Transaction::default().require(key, revision);
        let token = self
            .create_token(unchanged, name, &account, DAY * days, signing_key, by)
            .await?;
        let token = token.ok_or_else(|| {
            BarnError::Refused(format!(
                "the account `{name}` was changed at the same time; try again"
            ))
        })?;
        Ok((account, token))
    }

    /// Stores an account, and returns a new token for it. `None` if the conditions of the transaction do not hold.
    pub(crate) async fn create_token(
        &self,
        transaction: Transaction,
        name: &str,
        account: &Account,
        valid: Duration,
        signing_key: String,
        by: &str,
    ) -> Result<Option<String>, BarnError> {
        let stored = StoredToken::new(name, signing_key);
        let (transaction, token) = self.with_token(
            transaction.put(format!("{ACCOUNTS}{name}"), encode(account)?),
            &stored,
            SystemTime::now() + valid,
        )?;
        let mut action = format!("created the token {} for the account `{name}`", stored.id);
        if account.is_admin {
            action.push_str(", an administrator");
        }
        if !account.groups.is_empty() {
            action.push_str(&format!(", in the groups {}", account.groups.join(", ")));
        }
        let is_stored = self
            .barn
            .commit(record(transaction, by, action)?)
            .await?
            .committed;
        Ok(is_stored.then_some(token))
    }

    /// What the owner of an account may do at the moment. `None` if it was removed or blocked.
    pub(crate) fn caller(&self, name: &str) -> Result<Option<Caller>, BarnError> {
        let account = json::<Account>(&self.barn, &format!("{ACCOUNTS}{name}"))?;
        let Some((account, _)) = account.filter(|(account, _)| !account.is_blocked) else {
            return Ok(None);
        };
        // A role that names an account does not mean a group with the same name.
        let mut groups = Vec::new();
        for group in account.groups {
            if self.barn.get(&format!("{ACCOUNTS}{group}"))?.is_none() {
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
            .map(|(name, account)| account.described(&name))
            .collect())
    }

    fn stored_accounts(&self) -> Result<Vec<(String, Account)>, BarnError> {
        let entries = self.barn.all(ACCOUNTS)?;
        entries
            .iter()
            .map(|entry| {
                Ok((
                    entry
                        .key
                        .strip_prefix(ACCOUNTS)
                        .unwrap_or_default()
                        .to_owned(),
                    from_json(entry)?,
                ))
            })
            .collect()
    }

    /// Also removes some accounts, with their tokens.
    pub(crate) fn without_accounts(
        &self,
        mut removal: Transaction,
        is_removed: impl Fn(&str, &Account) -> bool,
    ) -> Result<Transaction, BarnError> {
        let mut removed = self.stored_accounts()?;
        removed.retain(|(name, account)| is_removed(name, account));
        for (name, _) in &removed {
            removal = self
                .without_proposals(removal, name)?
                .remove(format!("{ACCOUNTS}{name}"));
        }
        self.without_tokens(removal, |token| {
            removed.iter().any(|(name, _)| *name == token.account)
        })
    }

    /// Whoever a provider confirms could log in again, so the account stays blocked, unless the cluster shall `forget` it.
    pub(crate) async fn remove_account(
        &self,
        name: &str,
        forget: bool,
        by: &str,
    ) -> Result<Option<api::Account>, BarnError> {
        let key = format!("{ACCOUNTS}{name}");
        let Some((account, _)) = json::<Account>(&self.barn, &key)? else {
            return Ok(None);
        };
        let mut removal =
            self.without_accounts(Transaction::default(), |known, _| known == name)?;
        if !account.provider.is_empty() && !forget {
            let blocked = Account {
                is_blocked: true,
                ..account
            };
            removal = removal.put(key, encode(&blocked)?);
            self.barn
                .commit(record(
                    removal,
                    by,
                    format!("blocked the account `{name}`"),
                )?)
                .await?;
            return Ok(Some(blocked.described(name)));
        }
        self.barn
            .commit(record(
                removal,
                by,
                format!("removed the account `{name}`"),
            )?)
            .await?;
        Ok(Some(account.described(name)))
    }

    /// Which signatures count, as in `Runi.toml`: the policy of the cluster, and the keys that belong to valid tokens.
    pub(crate) fn policy_text(&self) -> Result<String, BarnError> {
        let mut text = self
            .barn
            .get(POLICY)?
            .map(|entry| String::from_utf8_lossy(&entry.value).into_owned())
            .unwrap_or_default();
        let tokens = self
            .tokens()?
            .into_iter()
            .map(|(token, _)| token)
            .filter(|token| !token.signing_key.is_empty());
        for (
            number,
            StoredToken {
                account,
                signing_key,
                ..
            },
        ) in tokens.enumerate()
        {
            text.push_str(&format!(
                "\n[keys.\"account {account} {number}\"]\npublic = \"{signing_key}\"\n"
            ));
        }
        Ok(text)
    }

    pub(crate) fn herd(&self, name: &str) -> Result<Option<StoredHerd>, BarnError> {
        Ok(json(&self.barn, &herd_key(name))?.map(|(herd, _)| herd))
    }

    /// Explains why a caller may do something with a herd, or why not.
    pub(crate) fn decide(
        &self,
        caller: &Caller,
        permission: Permission,
        herd: &str,
    ) -> Result<Result<String, String>, BarnError> {
        let declared = self.herd(herd)?;
        Ok(decide(
            caller,
            permission,
            herd,
            declared.as_ref().map(|stored| &stored.herd),
        ))
    }

    /// Whether a caller may see the runs of any herd, as it has to for a plan.
    pub(crate) fn has_any_role(&self, caller: &Caller) -> Result<bool, BarnError> {
        let herds = all_json::<StoredHerd>(&self.barn, HERDS)?;
        let needs_none = caller.has_all_roles
            && caller
                .scope
                .as_ref()
                .is_none_or(|scope| Permission::ReadRuns.follows_from(&scope.can));
        Ok(needs_none
            || herds.iter().any(|stored| {
                decide(
                    caller,
                    Permission::ReadRuns,
                    &stored.herd.name,
                    Some(&stored.herd),
                )
                .is_ok()
            }))
    }

    /// Refuses a caller that may not do something with a herd.
    pub(crate) async fn require(
        &self,
        caller: &Caller,
        permission: Permission,
        herd: &str,
    ) -> Result<(), Status> {
        match self.decide(caller, permission, herd)? {
            Ok(_) => Ok(()),
            Err(reason) => Err(self
                .refuse_for(
                    only(herd),
                    &caller.name,
                    &format!("{} in the herd `{herd}`", permission.phrase()),
                    reason,
                )
                .await),
        }
    }
}
