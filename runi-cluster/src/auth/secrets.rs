//! Herd secrets, encrypted at rest.

use super::audit::{only, record_for};
use super::vault::{SecretLabel, Vault, random};
use crate::store::table::{Key, Nested, Table, TableRow};
use crate::store::{Barn, BarnError, Transaction};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use runi_api::v1::{Run, Secret};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::time::SystemTime;
use tonic::Status;
use zeroize::Zeroizing;

const SECRETS: Table<Nested<str, str>, StoredSecret> = Table::new("secrets/");

pub(crate) fn secret_key(herd: &str, name: &str) -> Key<StoredSecret> {
    SECRETS.under(herd).key(name)
}

/// The `changed_by` value of generated keys. It is not a valid account name.
const GENERATED: &str = "the cluster";
/// The prefix of a secret reference.
const SCHEME: &str = "secret://";
/// The scope that stands for the scenario's herd.
const OWN_SCOPE: &str = "workspace";

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StoredSecret {
    version: u32,
    changed: SystemTime,
    changed_by: String,
    /// The ciphertext, in Base64.
    sealed: String,
}

/// Parses a reference into herd and name. `own` is the herd of the referring scenario.
pub(crate) fn secret_scope<'r>(reference: &'r str, own: &'r str) -> Option<(&'r str, &'r str)> {
    let (scope, name) = reference.strip_prefix(SCHEME)?.split_once('/')?;
    Some((if scope == OWN_SCOPE { own } else { scope }, name))
}

/// A requested change to one secret.
#[derive(Clone, Copy)]
pub(crate) enum SecretChange<'v> {
    /// Stores a value that the caller supplies.
    Set(&'v [u8]),
    /// Generates a key, unless the secret already exists.
    GenerateIfMissing,
    /// Replaces a generated key with a new one.
    Rotate,
    Remove,
}

/// Rejects a change that does not apply to the `current` secret, or that would destroy a generated
/// key without `force`. Nobody has a copy of such a key, so rows encrypted with it would be lost.
fn check_change(
    path: &str,
    current: Option<&StoredSecret>,
    change: SecretChange<'_>,
    force: bool,
) -> Result<(), Status> {
    let owner = current.map(|secret| secret.changed_by.as_str());

    match (change, owner) {
        (SecretChange::Rotate | SecretChange::Remove, None) => {
            Err(Status::not_found(format!("there is no secret `{path}`")))
        }
        (SecretChange::GenerateIfMissing, Some(_)) => Err(Status::already_exists(format!(
            "the secret `{path}` already exists"
        ))),
        (_, Some(GENERATED)) if !force => Err(Status::failed_precondition(format!(
            "`{path}` is a generated key: without it, existing encrypted rows cannot be \
             decrypted, and masked values will change; use `--force` to continue"
        ))),
        (SecretChange::Rotate, Some(owner)) if owner != GENERATED => {
            Err(Status::failed_precondition(format!(
                "`{path}` was set by `{owner}`, so the cluster cannot rotate it; use `runi \
                 cluster secret set {path}`"
            )))
        }
        _ => Ok(()),
    }
}

/// Why a run cannot get its secrets.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretError {
    #[error("`{reference}` does not belong to the scenario's herd `{herd}`")]
    ForeignHerd { reference: String, herd: String },
    #[error("the secret `{reference}` is missing; create it with `runi cluster secret set {path}`")]
    Missing { reference: String, path: String },
    #[error(transparent)]
    Store(#[from] BarnError),
}

/// Reads and writes secrets. Callers check permissions first.
#[derive(Clone)]
pub(crate) struct SecretStore {
    barn: Barn,
    vault: Arc<Vault>,
}

impl SecretStore {
    pub(crate) fn new(barn: Barn, vault: Arc<Vault>) -> Self {
        Self { barn, vault }
    }

    /// The only write path for secrets. Returns the new version, or the one that was removed.
    ///
    /// The write is conditional on the revision that [`check_change`] saw, so a key that is
    /// generated concurrently cannot bypass the check.
    pub(crate) async fn change(
        &self,
        herd: &str,
        name: &str,
        change: SecretChange<'_>,
        force: bool,
        by: &str,
    ) -> Result<Secret, Status> {
        let key = secret_key(herd, name);
        let path = format!("{herd}/{name}");
        let (current, revision) = key.get(&self.barn)?.unzip();
        check_change(&path, current.as_ref(), change, force)?;

        let version = current.as_ref().map_or(0, |secret| secret.version) + 1;
        let label = SecretLabel {
            herd,
            name,
            version,
        };
        let next = match change {
            SecretChange::Set(value) => Some(self.seal(label, value, by)?),
            SecretChange::GenerateIfMissing | SecretChange::Rotate => {
                let value = Zeroizing::new(URL_SAFE_NO_PAD.encode(*random::<32>()?));
                Some(self.seal(label, value.as_bytes(), GENERATED)?)
            }
            SecretChange::Remove => None,
        };

        let transaction = Transaction::default().require(&key, revision.unwrap_or(0));
        let (transaction, verb) = match &next {
            Some(secret) => (transaction.try_put(&key, secret)?, "stored"),
            None => (transaction.remove(&key), "removed"),
        };
        let action = format!("{verb} the secret `{path}`");
        let transaction = record_for(only(herd), transaction, by, action)?;
        let outcome = self.barn.commit(transaction).await?;

        match next.or(current) {
            Some(secret) if outcome.committed => Ok(to_api(herd, name, secret)),
            _ => Err(Status::aborted(format!(
                "`{path}` was modified concurrently; try again"
            ))),
        }
    }

    fn seal(&self, label: SecretLabel<'_>, value: &[u8], owner: &str) -> io::Result<StoredSecret> {
        Ok(StoredSecret {
            version: label.version,
            changed: SystemTime::now(),
            changed_by: owner.to_owned(),
            sealed: STANDARD.encode(self.vault.seal(label, value)?),
        })
    }

    /// All secrets of a herd, or of all herds, without their values.
    pub(crate) fn list(&self, herd: &str) -> Result<Vec<Secret>, BarnError> {
        let secret = |row: &TableRow<StoredSecret>| {
            let (owner, name) = row.id().split_once('/')?;
            (herd.is_empty() || owner == herd).then(|| Ok(to_api(owner, name, row.decode()?)))
        };
        SECRETS
            .rows(&self.barn)?
            .iter()
            .filter_map(secret)
            .collect()
    }

    pub(crate) fn value(
        &self,
        herd: &str,
        name: &str,
    ) -> Result<Option<Zeroizing<Vec<u8>>>, BarnError> {
        let Some((stored, _)) = secret_key(herd, name).get(&self.barn)? else {
            return Ok(None);
        };
        let sealed = STANDARD.decode(&stored.sealed).map_err(io::Error::other)?;
        Ok(Some(self.vault.open_sealed(
            SecretLabel {
                herd,
                name,
                version: stored.version,
            },
            &sealed,
        )?))
    }

    /// Resolves the secrets that a run needs. `references` maps each one to whether it is generated
    /// if missing.
    pub(crate) async fn resolve_for_run(
        &self,
        run: &Run,
        references: &BTreeMap<String, bool>,
    ) -> Result<HashMap<String, Bytes>, SecretError> {
        let mut values = HashMap::new();
        for (reference, generate_if_missing) in references {
            let Some((herd, name)) = secret_scope(reference, &run.herd) else {
                continue;
            };
            if herd != run.herd {
                return Err(SecretError::ForeignHerd {
                    reference: reference.clone(),
                    herd: run.herd.clone(),
                });
            }

            let mut value = self.value(herd, name)?;
            if value.is_none() && *generate_if_missing {
                // If the secret was created concurrently, that value wins.
                let _ = self
                    .change(
                        herd,
                        name,
                        SecretChange::GenerateIfMissing,
                        false,
                        GENERATED,
                    )
                    .await;
                value = self.value(herd, name)?;
            }

            let Some(value) = value else {
                return Err(SecretError::Missing {
                    reference: reference.clone(),
                    path: format!("{herd}/{name}"),
                });
            };
            values.insert(reference.clone(), Bytes::copy_from_slice(&value));
        }

        Ok(values)
    }
}

fn to_api(herd: &str, name: &str, stored: StoredSecret) -> Secret {
    Secret {
        herd: herd.to_owned(),
        name: name.to_owned(),
        version: stored.version,
        changed: Some(stored.changed.into()),
        changed_by: stored.changed_by,
    }
}

#[cfg(test)]
mod tests {
    use super::SecretChange::{GenerateIfMissing, Remove, Rotate, Set};
    use super::*;

    fn is_allowed(owner: &str, change: SecretChange<'_>, force: bool) -> bool {
        let current = StoredSecret {
            version: 1,
            changed: SystemTime::now(),
            changed_by: owner.to_owned(),
            sealed: String::new(),
        };
        check_change("crm/key", Some(&current), change, force).is_ok()
    }

    #[test]
    fn destroying_a_generated_key_requires_force() {
        for change in [Set(b"other"), Rotate, Remove] {
            assert!(!is_allowed(GENERATED, change, false));
            assert!(is_allowed(GENERATED, change, true));
        }
        assert!(is_allowed("ada", Set(b"other"), false));
    }

    #[test]
    fn a_starting_run_never_overwrites_a_secret() {
        for owner in [GENERATED, "ada"] {
            assert!(!is_allowed(owner, GenerateIfMissing, true));
        }
    }
}
