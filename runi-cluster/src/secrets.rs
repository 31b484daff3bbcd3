//! The secrets of herds, as the state has them: encrypted, with a version.

use crate::audit::{only, record_for};
use crate::barn::{BarnError, Entry, Transaction};
use crate::cluster::{Cluster, encode};
use crate::records::{self, json, secret_key};
use crate::vault::{Label, random};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use runi_api::v1::{Run, Secret};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::time::SystemTime;
use tonic::Status;
use zeroize::Zeroizing;

/// Who has set a secret that the cluster has generated.
pub(crate) const GENERATED: &str = "the cluster";
/// How a reference to a secret begins.
const SCHEME: &str = "secret://";
/// The scope that stands for the herd of the scenario.
const OWN_SCOPE: &str = "workspace";

#[derive(Debug, Serialize, Deserialize)]
struct StoredSecret {
    version: u32,
    changed: SystemTime,
    changed_by: String,
    /// In Base64.
    sealed: String,
}

/// The herd and the name in a reference. `own` is the herd of the scenario that has it.
pub(crate) fn secret_scope<'r>(reference: &'r str, own: &'r str) -> Option<(&'r str, &'r str)> {
    let (scope, name) = reference.strip_prefix(SCHEME)?.split_once('/')?;
    Some((if scope == OWN_SCOPE { own } else { scope }, name))
}

impl Cluster {
    /// Stores a random value as a new version.
    pub(crate) async fn generate_secret(
        &self,
        herd: &str,
        name: &str,
        by: &str,
    ) -> Result<Secret, Status> {
        let value = Zeroizing::new(URL_SAFE_NO_PAD.encode(*random::<32>()?));
        self.set_secret(herd, name, value.as_bytes(), GENERATED, by)
            .await
    }

    /// Stores a secret as a new version. `owner` knows the value, and `by` has asked for this.
    pub(crate) async fn set_secret(
        &self,
        herd: &str,
        name: &str,
        value: &[u8],
        owner: &str,
        by: &str,
    ) -> Result<Secret, Status> {
        let key = secret_key(herd, name);
        let known = json::<StoredSecret>(&self.barn, &key)?;
        let (version, revision) =
            known.map_or((0, 0), |(stored, revision)| (stored.version, revision));
        let version = version + 1;
        let sealed = self.vault.seal(
            Label {
                herd,
                name,
                version,
            },
            value,
        )?;
        let stored = StoredSecret {
            version,
            changed: SystemTime::now(),
            changed_by: owner.to_owned(),
            sealed: STANDARD.encode(sealed),
        };
        let transaction = Transaction::default()
            .require(&key, revision)
            .put(&key, encode(&stored)?);
        let transaction = record_for(
            only(herd),
            transaction,
            by,
            format!("stored the secret `{herd}/{name}`"),
        )?;
        if !self.barn.commit(transaction).await?.committed {
            return Err(Status::aborted(format!(
                "`{herd}/{name}` was changed at the same time; try again"
            )));
        }
        Ok(described(herd, name, stored))
    }

    /// All secrets of a herd, or of all herds, without their values.
    pub(crate) fn secrets(&self, herd: &str) -> Result<Vec<Secret>, BarnError> {
        let prefix = if herd.is_empty() {
            records::SECRETS.to_owned()
        } else {
            secret_key(herd, "")
        };
        let entries = self.barn.all(&prefix)?;
        let secret = |entry: &Entry| {
            let path = entry.key.strip_prefix(records::SECRETS)?;
            let (herd, name) = path.split_once('/')?;
            Some(records::from_json(entry).map(|stored| described(herd, name, stored)))
        };
        entries.iter().filter_map(secret).collect()
    }

    pub(crate) fn secret_value(
        &self,
        herd: &str,
        name: &str,
    ) -> Result<Option<Zeroizing<Vec<u8>>>, BarnError> {
        let Some((stored, _)) = json::<StoredSecret>(&self.barn, &secret_key(herd, name))? else {
            return Ok(None);
        };
        let sealed = STANDARD.decode(&stored.sealed).map_err(io::Error::other)?;
        Ok(Some(self.vault.open_sealed(
            Label {
                herd,
                name,
                version: stored.version,
            },
            &sealed,
        )?))
    }

    /// The values of the secrets that a run needs, or why it cannot have them. `references` says which ones are created if they are missing.
    pub(crate) async fn secrets_of(
        &self,
        run: &Run,
        references: &BTreeMap<String, bool>,
    ) -> Result<Result<HashMap<String, Bytes>, String>, BarnError> {
        let mut values = HashMap::new();
        for (reference, is_created) in references {
            let Some((herd, name)) = secret_scope(reference, &run.herd) else {
                continue;
            };
            if herd != run.herd {
                return Ok(Err(format!(
                    "`{reference}` belongs to another herd than the scenario, which is in `{}`",
                    run.herd
                )));
            }
            let mut value = self.secret_value(herd, name)?;
            if value.is_none() && *is_created {
                // If somebody else has created it at the same time, theirs counts.
                let _ = self.generate_secret(herd, name, GENERATED).await;
                value = self.secret_value(herd, name)?;
            }
            let Some(value) = value else {
                return Ok(Err(format!(
                    "the secret `{reference}` is missing; `runi cluster secret set {herd}/{name}` stores it"
                )));
            };
            values.insert(reference.clone(), Bytes::copy_from_slice(&value));
        }
        Ok(Ok(values))
    }
}

fn described(herd: &str, name: &str, stored: StoredSecret) -> Secret {
    Secret {
        herd: herd.to_owned(),
        name: name.to_owned(),
        version: stored.version,
        changed: Some(stored.changed.into()),
        changed_by: stored.changed_by,
    }
}
