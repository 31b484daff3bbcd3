//! The secrets of each herd in each environment, versioned and encrypted at rest.

use super::audit::{only, record_for};
use super::keyring::{SecretLabel, random};
use super::vault::Vault;
use crate::store::idempotency::{IdempotencyKey, RequestOutcome};
use crate::store::keys::HerdId;
use crate::store::table::{Nested, Table, TableRow};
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

/// One row for each version. The last one is current.
const SECRETS: Table<Nested<HerdId, Nested<str, str>>, SecretVersion> = Table::new("secrets/");

/// How many versions of a secret are retained. Generated keys are never dropped, because nobody else
/// has a copy.
const KEPT_VERSIONS: usize = 10;
/// The `changed_by` value of generated keys. It is not a valid account name.
const GENERATED: &str = "the cluster";
/// The prefix of a secret reference.
const SCHEME: &str = "secret://";
/// The scope that stands for the scenario's herd.
const OWN_SCOPE: &str = "workspace";

#[derive(Debug, Serialize, Deserialize)]
struct SecretVersion {
    herd: HerdId,
    name: String,
    version: u32,
    changed: SystemTime,
    changed_by: String,
    /// Whether Runi has generated the value, in the cluster or for local runs.
    is_generated: bool,
    /// The ciphertext, in Base64.
    sealed: String,
}

impl SecretVersion {
    fn to_api(&self) -> Secret {
        Secret {
            herd: self.herd.name().to_owned(),
            environment: self.herd.environment().to_owned(),
            name: self.name.clone(),
            version: self.version,
            changed: Some(self.changed.into()),
            changed_by: self.changed_by.clone(),
        }
    }
}

fn versions_of(herd: &HerdId, name: &str) -> Table<str, SecretVersion> {
    // A reference can have slashes, which would reach into the rows of another secret.
    SECRETS.under(herd).under(&name.replace('/', "%2F"))
}

fn version_id(version: u32) -> String {
    format!("{version:010}")
}

/// The arguments of `runi cluster secret` that name a secret.
pub(crate) fn secret_arguments(herd: &HerdId, name: &str) -> String {
    format!("{}/{name} --env {}", herd.name(), herd.environment())
}

/// Parses a reference into herd and name. `own` is the herd of the referring scenario.
#[must_use]
pub fn secret_scope<'r>(reference: &'r str, own: &'r str) -> Option<(&'r str, &'r str)> {
    let (scope, name) = reference.strip_prefix(SCHEME)?.split_once('/')?;
    Some((if scope == OWN_SCOPE { own } else { scope }, name))
}

/// A requested change to one secret.
#[derive(Clone, Copy)]
pub(crate) enum SecretChange<'v> {
    /// Stores a value that the caller supplies.
    Set(&'v [u8]),
    /// Stores a key that the caller has generated, unless the secret already exists.
    Import(&'v [u8]),
    /// Generates a key, unless the secret already exists.
    GenerateIfMissing,
    /// Replaces a generated key with a new one.
    Rotate,
    /// Stores the value of an earlier version again.
    Restore(u32),
    /// Destroys all versions.
    Remove,
}

/// Rejects a change that does not apply to a secret with these `versions`, or that would replace or
/// destroy a generated key without `force`.
fn check_change(
    herd: &HerdId,
    name: &str,
    versions: &[SecretVersion],
    change: SecretChange<'_>,
    force: bool,
) -> Result<(), Status> {
    let secret = format!("`{}/{name}` in `{}`", herd.name(), herd.environment());
    let Some(current) = versions.last() else {
        return match change {
            SecretChange::Set(_) | SecretChange::Import(_) | SecretChange::GenerateIfMissing => {
                Ok(())
            }
            _ => Err(Status::not_found(format!("there is no secret {secret}"))),
        };
    };

    let has_generated = versions.iter().any(|version| version.is_generated);
    match change {
        SecretChange::Import(_) | SecretChange::GenerateIfMissing => Err(Status::already_exists(
            format!("the secret {secret} already exists"),
        )),
        SecretChange::Remove if has_generated && !force => {
            Err(Status::failed_precondition(format!(
                "{secret} has a generated key: without it, existing encrypted rows can never be \
                 decrypted, and masked values will change; use `--force` to continue"
            )))
        }
        _ if current.is_generated && !force => Err(Status::failed_precondition(format!(
            "{secret} is a generated key: with another one, runs cannot decrypt existing rows, \
             and masked values will change; use `--force` to continue"
        ))),
        SecretChange::Rotate if !current.is_generated => Err(Status::failed_precondition(format!(
            "{secret} was set by `{}`, so the cluster cannot rotate it; use `runi cluster secret \
             set {}`",
            current.changed_by,
            secret_arguments(herd, name)
        ))),
        _ => Ok(()),
    }
}

/// Why a run cannot get its secrets.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretError {
    #[error("`{reference}` does not belong to the scenario's herd `{herd}`")]
    ForeignHerd { reference: String, herd: String },
    #[error(
        "the secret `{reference}` is missing; create it with `runi cluster secret set {arguments}`"
    )]
    Missing {
        reference: String,
        arguments: String,
    },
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
    /// The write is conditional on the versions that [`check_change`] saw, so a key that is
    /// generated concurrently cannot bypass the check.
    pub(crate) async fn change(
        &self,
        herd: &HerdId,
        name: &str,
        change: SecretChange<'_>,
        force: bool,
        by: &str,
        key: Option<&IdempotencyKey>,
    ) -> Result<Secret, Status> {
        if let Some(key) = key
            && let Some(outcome) = key.earlier_outcome(&self.barn).await?
        {
            return outcome.response();
        }

        let table = versions_of(herd, name);
        let rows = table.rows(&self.barn)?;
        let versions: Vec<_> = rows
            .iter()
            .map(TableRow::decode)
            .collect::<Result<_, _>>()?;
        check_change(herd, name, &versions, change, force)?;

        let number = versions.last().map_or(0, |current| current.version) + 1;
        let next_key = table.key(&version_id(number));
        let mut transaction = Transaction::default().require(&next_key, 0);
        if let Some(current) = rows.last() {
            transaction = transaction.require(&current.key, current.revision);
        }

        let next = self.next_version(herd, name, number, &versions, change, by)?;
        let expired = versions.len().saturating_sub(KEPT_VERSIONS - 1);
        for (index, (row, version)) in rows.iter().zip(&versions).enumerate() {
            if next.is_none() || index < expired && !version.is_generated {
                transaction = transaction.remove(&row.key);
            }
        }
        if let Some(next) = &next {
            transaction = transaction.try_put(&next_key, next)?;
        }

        let verb = match change {
            SecretChange::Remove => "removed".to_owned(),
            SecretChange::Restore(version) => format!("restored version {version} of"),
            _ => "stored".to_owned(),
        };
        let path = format!("{}/{name}", herd.name());
        let action = format!("{verb} the secret `{path}` in `{}`", herd.environment());
        let mut transaction = record_for(only(herd), transaction, by, action)?;

        let secret = next.as_ref().or(versions.last());
        let secret = secret.map(SecretVersion::to_api).unwrap_or_default();
        if let Some(key) = key {
            transaction = key.record(transaction, RequestOutcome::responded(&secret))?;
        }

        if !self.barn.commit(transaction).await?.committed {
            let message = format!("`{path}` was modified concurrently; try again");
            return Err(Status::aborted(message));
        }
        Ok(secret)
    }

    /// The version that a change adds, if any.
    fn next_version(
        &self,
        herd: &HerdId,
        name: &str,
        version: u32,
        earlier: &[SecretVersion],
        change: SecretChange<'_>,
        by: &str,
    ) -> Result<Option<SecretVersion>, Status> {
        let (value, is_generated, by) = match change {
            SecretChange::Set(value) => (Zeroizing::new(value.to_vec()), false, by),
            SecretChange::Import(value) => (Zeroizing::new(value.to_vec()), true, by),
            SecretChange::GenerateIfMissing | SecretChange::Rotate => {
                let key = URL_SAFE_NO_PAD.encode(*random::<32>()?);
                (Zeroizing::new(key.into_bytes()), true, GENERATED)
            }
            SecretChange::Restore(wanted) => {
                let found = earlier.iter().find(|it| it.version == wanted);
                let found = found.ok_or_else(|| {
                    Status::not_found(format!(
                        "the secret has no version {wanted}; `runi cluster secret list \
                         --all-versions` lists them"
                    ))
                })?;
                (self.open(found)?, found.is_generated, by)
            }
            SecretChange::Remove => return Ok(None),
        };

        let label = SecretLabel {
            herd,
            name,
            version,
        };
        Ok(Some(SecretVersion {
            herd: herd.clone(),
            name: name.to_owned(),
            version,
            changed: SystemTime::now(),
            changed_by: by.to_owned(),
            is_generated,
            sealed: STANDARD.encode(self.vault.keyring()?.seal(label, &value)?),
        }))
    }

    fn open(&self, stored: &SecretVersion) -> Result<Zeroizing<Vec<u8>>, BarnError> {
        let label = SecretLabel {
            herd: &stored.herd,
            name: &stored.name,
            version: stored.version,
        };
        let sealed = STANDARD.decode(&stored.sealed).map_err(io::Error::other)?;
        Ok(self.vault.keyring()?.open_sealed(label, &sealed)?)
    }

    /// All secrets without their values: the current version of each, or all of them.
    pub(crate) fn list(&self, all_versions: bool) -> Result<Vec<Secret>, BarnError> {
        let mut versions = SECRETS.values(&self.barn)?;
        if !all_versions {
            versions.reverse();
            versions.dedup_by(|one, other| (&one.herd, &one.name) == (&other.herd, &other.name));
            versions.reverse();
        }
        Ok(versions.iter().map(SecretVersion::to_api).collect())
    }

    /// The current value.
    pub(crate) fn value(
        &self,
        herd: &HerdId,
        name: &str,
    ) -> Result<Option<Zeroizing<Vec<u8>>>, BarnError> {
        let newest = versions_of(herd, name).rows_before(&self.barn, "", 1)?;
        let Some(stored) = newest.first().map(TableRow::decode).transpose()? else {
            return Ok(None);
        };

        // The name of a herd can have slashes, too.
        let is_own = stored.herd == *herd && stored.name == name;
        is_own.then(|| self.open(&stored)).transpose()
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

            let herd = &HerdId::of(run);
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
                        None,
                    )
                    .await;
                value = self.value(herd, name)?;
            }

            let Some(value) = value else {
                return Err(SecretError::Missing {
                    reference: reference.clone(),
                    arguments: secret_arguments(herd, name),
                });
            };
            values.insert(reference.clone(), Bytes::copy_from_slice(&value));
        }

        Ok(values)
    }
}

#[cfg(test)]
mod tests {
    use super::SecretChange::{GenerateIfMissing, Remove, Restore, Rotate, Set};
    use super::*;

    /// `generated` has an entry for each version.
    fn is_allowed(generated: &[bool], change: SecretChange<'_>, force: bool) -> bool {
        let herd = HerdId::new("crm", "prod");
        let version = |is_generated: &bool| SecretVersion {
            herd: herd.clone(),
            name: "key".to_owned(),
            version: 1,
            changed: SystemTime::now(),
            changed_by: String::new(),
            is_generated: *is_generated,
            sealed: String::new(),
        };
        let versions: Vec<_> = generated.iter().map(version).collect();
        check_change(&herd, "key", &versions, change, force).is_ok()
    }

    #[test]
    fn replacing_or_destroying_a_generated_key_requires_force() {
        for change in [Set(b"other"), Rotate, Restore(1), Remove] {
            assert!(!is_allowed(&[true], change, false));
            assert!(is_allowed(&[true], change, true));
        }
        assert!(is_allowed(&[true, false], Set(b"other"), false));
        assert!(!is_allowed(&[true, false], Remove, false));
    }

    #[test]
    fn a_starting_run_never_overwrites_a_secret() {
        for is_generated in [true, false] {
            assert!(!is_allowed(&[is_generated], GenerateIfMissing, true));
        }
    }
}
