//! The artifacts that the cluster can run.
//!
//! On upload, an artifact's signatures must satisfy the policy of an environment, and its plans must
//! match its sources. The cluster then countersigns it, and runs trust only that signature. A policy
//! is checked again for each deployment, so a revoked key also stops a rollback.

use super::herds::herds_of;
use super::policy::{self, policy_for, trust_in, trusted_key};
use super::sandbox::Sandbox;
use crate::auth::Auth;
use crate::auth::audit::{AuditReaders, record};
use crate::auth::caller::Caller;
use crate::auth::vault::Vault;
use crate::store::table::{Nested, Plain, Table};
use crate::store::{Barn, BarnError, Transaction};
use crate::util::{DAY, blocking};
use bytes::Bytes;
use runi_api::v1::{self as api, Policy};
use runi_lang::workspace::Permission;
use runi_lang::workspace::manifest::TrustSettings;
use runi_model::name::slug;
use runi_model::sql::SqlEngine;
use runi_sbom::{
    Artifact, ArtifactError, ArtifactReference, ArtifactSigner, Attestation, Verification, verify,
    verify_with_detached,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;
use tempfile::TempDir;
use tonic::Status;

pub(crate) const ARTIFACTS: Table<str, StoredArtifact> = Table::new("artifacts/");
pub(crate) const BLOBS: Table<Nested<str, str>, Vec<u8>, Plain> = Table::new("blobs/");

/// The chunk size for stored archives, in bytes.
const PART: usize = 1 << 20;
/// The daily upload quota per account, in chunks.
const MAX_PARTS: usize = 1024;

/// The maximum number of signatures that later uploads add to an artifact.
const MAX_SIGNATURES: usize = 100;

/// The name of the cluster's own key.
const OWN_KEY: &str = "cluster";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredArtifact {
    /// The BLAKE3 hash of the archive.
    pub blob: String,
    parts: usize,
    pub uploaded: SystemTime,
    pub by: String,
    /// The commit that the artifact claims to be built from, if any.
    #[serde(default)]
    pub commit: String,
    /// The verification results, by check name.
    #[serde(default)]
    pub checks: BTreeMap<String, String>,
    /// The signatures that a policy has accepted. The archive has only those of the first upload.
    signatures: BTreeSet<String>,
    /// The latest GitOps build for each environment, by its slug.
    builds: BTreeMap<String, GitopsBuild>,
}

/// The proof that the cluster has built an artifact from a branch.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct GitopsBuild {
    /// The ephemeral public key of the build slice.
    key: String,
    signatures: Vec<String>,
}

/// An archive that a caller or a GitOps build wants to store.
pub(crate) struct Upload<'u> {
    pub archive: Bytes,
    pub environment: &'u str,
    pub caller: &'u Caller,
    /// For a GitOps build, the public key of the build slice.
    pub builder: Option<String>,
}

/// Writes an archive to a temporary directory, and opens it without verifying it.
fn unpack(archive: &[u8]) -> Result<(Artifact, TempDir), Status> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("artifact.tar");
    std::fs::write(&path, archive)?;

    let hidden = format!("{}/", directory.path().display());
    let artifact = Artifact::open(&ArtifactReference::newest(path))
        .map_err(|error| Status::invalid_argument(error.to_string().replace(&hidden, "")))?;
    Ok((artifact, directory))
}

/// The failed checks as one line. `None` if all have passed.
fn failures(verification: &Verification) -> Option<String> {
    let reasons: Vec<String> = verification
        .failed()
        .map(|check| format!("{}: {}", check.name, check.detail))
        .collect();
    (!reasons.is_empty()).then(|| reasons.join("; "))
}

/// Verifies, stores and opens artifacts.
#[derive(Clone)]
pub(crate) struct ArtifactStore {
    pub(super) barn: Barn,
    vault: Arc<Vault>,
    auth: Auth,
    pub sandbox: Sandbox,
    /// Creates the SQL engine that type-checks scenarios.
    pub engine: fn() -> Arc<dyn SqlEngine>,
}

impl ArtifactStore {
    pub(crate) fn new(
        barn: Barn,
        vault: Arc<Vault>,
        auth: Auth,
        engine: fn() -> Arc<dyn SqlEngine>,
    ) -> Self {
        Self {
            barn,
            vault,
            auth,
            sandbox: Sandbox::default(),
            engine,
        }
    }

    /// The public keys with which the cluster has countersigned artifacts, by name.
    fn own_keys(&self) -> Result<BTreeMap<String, String>, BarnError> {
        let keyring = self.vault.keyring()?;
        let keys = keyring.generations().map(|generation| {
            let name = format!("{OWN_KEY}-{}", generation.number);
            (name, generation.artifact_public_key.clone())
        });
        Ok(keys.collect())
    }

    /// The policy for `runi run --policy`, which admits only artifacts that the cluster has
    /// countersigned.
    pub(crate) fn run_policy(&self) -> Result<String, BarnError> {
        let mut text = "[policy]\nrequire = []\nallow_uncommitted = true\n".to_owned();
        for (name, public) in self.own_keys()? {
            text.push_str(&format!("\n[keys.{name}]\npublic = \"{public}\"\n"));
        }
        Ok(text)
    }

    /// Stores an artifact if the caller may deploy its workspace, and its signatures satisfy the
    /// environment's policy. Nothing is compiled before both are established.
    pub(crate) async fn store(&self, upload: Upload<'_>) -> Result<api::Artifact, Status> {
        let Upload {
            archive,
            environment,
            caller,
            builder,
        } = upload;
        let unpacked = archive.clone();
        let (artifact, _directory) = blocking(move || unpack(&unpacked)).await?;
        let response = api::Artifact {
            digest: artifact.digest().to_string(),
            workspace: artifact.name().to_owned(),
            version: artifact.version().unwrap_or_default().to_owned(),
        };
        let readers = self.authorize(caller, &response, environment).await?;

        let policy = policy_for(&self.barn, environment, &response.workspace)?;
        let policy = policy.map(|(policy, _)| policy);
        let trust = match &policy {
            Some(policy) => policy::trust(policy, builder.as_deref()),
            None => policy::default_trust(&self.auth.signing_keys()?, builder.as_deref()),
        };
        let (artifact, verification, signatures) = blocking(move || {
            let (verification, signatures) = (
                verify(&artifact, &trust),
                artifact.trusted_signatures(&trust),
            );
            Ok((artifact, verification, signatures))
        })
        .await?;
        if let Some(reasons) = failures(&verification) {
            let action = format!("upload {} for `{environment}`", response.digest);
            let reason = policy::rejection(environment, policy.as_ref(), &reasons);
            let denied = self.auth.deny_for(readers, &caller.name, &action, reason);
            return Err(denied.await);
        }

        let key = ARTIFACTS.key(&response.digest);
        let (known, revision) = key.get(&self.barn)?.unzip();
        let mut stored = match known.clone() {
            Some(known) => known,
            None => self.accept(artifact, &archive, &caller.name).await?,
        };

        // Evidence exports show these checks, so prefer the cluster's own results to an uploader's
        // claims.
        if known.is_none() || builder.is_some() {
            let checks = verification.checks.into_iter();
            stored.checks = checks
                .map(|check| (check.name.to_owned(), format!("{:.500}", check.detail)))
                .collect();
        }
        match builder {
            Some(key) => {
                let build = GitopsBuild { key, signatures };
                stored.builds.insert(slug(environment), build);
            }
            None if policy.is_some() => stored.signatures.extend(signatures),
            None => {}
        }
        if stored.signatures.len() > MAX_SIGNATURES {
            return Err(Status::resource_exhausted(format!(
                "the artifact has more than {MAX_SIGNATURES} signatures; publish a new version"
            )));
        }
        if known.as_ref() == Some(&stored) {
            return Ok(response);
        }

        let mut transaction = Transaction::default()
            .require(&key, revision.unwrap_or(0))
            .try_put(&key, &stored)?;
        if known.is_none() {
            let action = format!("uploaded {} of `{}`", response.digest, response.workspace);
            transaction = record(transaction, &caller.name, action)?;
        }
        if !self.barn.commit(transaction).await?.committed {
            // Clients retry this code, and the next attempt finds the stored artifact.
            return Err(runi_api::leader_unavailable(
                "the artifact was uploaded concurrently; try again",
            ));
        }
        Ok(response)
    }

    /// Requires a role in the artifact's workspace, and returns the herds that audit the upload.
    async fn authorize(
        &self,
        caller: &Caller,
        artifact: &api::Artifact,
        environment: &str,
    ) -> Result<AuditReaders, Status> {
        let workspace = &artifact.workspace;
        let herds = herds_of(&self.barn, workspace, environment)?;
        let access = self.auth.access(caller)?;
        let is_member = herds
            .iter()
            .any(|id| access.allows(Permission::ReadRuns, id));
        if is_member || caller.has_all_roles {
            return Ok(herds.into_iter().map(|id| (id, None)).collect());
        }

        let action = format!("upload an artifact of `{workspace}` for `{environment}`");
        let reason = format!(
            "`{}` has no role in a herd of the workspace `{workspace}` in `{environment}`; only \
             administrators can deploy a workspace to an environment for the first time",
            caller.name
        );
        Err(self.auth.deny(&caller.name, &action, reason).await)
    }

    /// Recompiles a verified artifact, countersigns it, and stores its archive.
    async fn accept(
        &self,
        artifact: Artifact,
        archive: &[u8],
        by: &str,
    ) -> Result<StoredArtifact, Status> {
        if self.recent_parts(by)? + archive.len() / PART > MAX_PARTS {
            return Err(Status::resource_exhausted(
                "this account has reached the upload limit of 1 GB per day",
            ));
        }
        self.sandbox.check_plans(archive).await?;

        let changed = if artifact.has_uncommitted_files() {
            " with uncommitted files"
        } else {
            ""
        };
        let commit = artifact
            .revision()
            .map(|revision| format!("{revision:.64}{changed}"))
            .unwrap_or_default();

        let signer = ArtifactSigner::Key(self.vault.keyring()?.current.artifact_key()?);
        let statement = Attestation::accepted(&artifact, by);
        let archive = blocking(move || {
            let reject = |error: ArtifactError| Status::invalid_argument(error.to_string());
            artifact.attach(&statement, &signer).map_err(reject)?;
            artifact.pack().map_err(reject)
        })
        .await?;

        let (blob, parts) = self.write_blob(&archive).await?;
        Ok(StoredArtifact {
            blob,
            parts,
            uploaded: SystemTime::now(),
            by: by.to_owned(),
            commit,
            checks: BTreeMap::new(),
            signatures: BTreeSet::new(),
            builds: BTreeMap::new(),
        })
    }

    /// Explains why a policy rejects a stored artifact today, if it does.
    pub(crate) async fn violation(
        &self,
        digest: &str,
        policy: &Policy,
    ) -> Result<Option<String>, Status> {
        let (stored, archive) = self
            .find(digest)?
            .zip(self.archive(digest)?)
            .ok_or_else(|| missing(digest))?;
        let policy = policy.clone();

        blocking(move || {
            let (artifact, _directory) = unpack(&archive)?;
            let build = stored.builds.get(&policy.environment);
            let trust = policy::trust(&policy, build.map(|build| build.key.as_str()));
            let of_build = build.iter().flat_map(|build| &build.signatures);
            let detached = stored.signatures.iter().chain(of_build);

            let reasons = failures(&verify_with_detached(&artifact, &trust, detached));
            Ok(reasons.map(|it| policy::rejection(&policy.environment, Some(&policy), &it)))
        })
        .await
    }

    /// Stores an archive in chunks. Returns its hash and the number of chunks.
    async fn write_blob(&self, archive: &[u8]) -> Result<(String, usize), BarnError> {
        let blob = blake3::hash(archive).to_hex().to_string();
        let mut parts = 0;
        for part in archive.chunks(PART) {
            self.barn
                .commit(Transaction::default().put(
                    &BLOBS.under(&blob).key(&format!("{parts:06}")),
                    &part.to_vec(),
                ))
                .await?;
            parts += 1;
        }
        Ok((blob, parts))
    }

    /// The number of chunks that an account uploaded in the last day. Older unused uploads are
    /// garbage collected.
    fn recent_parts(&self, by: &str) -> Result<usize, BarnError> {
        let stored = ARTIFACTS.values(&self.barn)?;
        let is_recent =
            |stored: &&StoredArtifact| stored.by == by && stored.uploaded + DAY > SystemTime::now();
        Ok(stored
            .iter()
            .filter(is_recent)
            .map(|stored| stored.parts)
            .sum())
    }

    pub(crate) fn find(&self, digest: &str) -> Result<Option<StoredArtifact>, BarnError> {
        Ok(ARTIFACTS.get(&self.barn, digest)?.map(|(stored, _)| stored))
    }

    /// The archive of an artifact.
    pub(crate) fn archive(&self, digest: &str) -> Result<Option<Bytes>, BarnError> {
        let Some(stored) = self.find(digest)? else {
            return Ok(None);
        };
        let mut archive = Vec::with_capacity(stored.parts * PART);
        for part in 0..stored.parts {
            let Some(entry) = BLOBS
                .under(&stored.blob)
                .key(&format!("{part:06}"))
                .row(&self.barn)?
            else {
                return Ok(None);
            };
            archive.extend_from_slice(&entry.bytes);
        }
        Ok(Some(archive.into()))
    }

    /// Opens an artifact that the cluster has accepted.
    pub(crate) async fn open(&self, digest: &str) -> Result<(Artifact, TempDir), Status> {
        let archive = self.archive(digest)?.ok_or_else(|| missing(digest))?;
        let keys = self.own_keys()?.into_iter();
        let keys = keys.map(|(name, public)| (name, trusted_key(&public)));
        let settings = TrustSettings {
            require: BTreeSet::new(),
            allow_uncommitted: true,
            ..TrustSettings::default()
        };
        let trust = trust_in(keys.collect(), settings);

        blocking(move || {
            let (artifact, directory) = unpack(&archive)?;
            match failures(&verify(&artifact, &trust)) {
                Some(reasons) => Err(Status::permission_denied(format!(
                    "artifact verification failed: {reasons}"
                ))),
                None => Ok((artifact, directory)),
            }
        })
        .await
    }
}

fn missing(digest: &str) -> Status {
    Status::not_found(format!("the cluster has no artifact `{digest}`"))
}
