//! The artifacts that the cluster can run.
//!
//! On upload, an artifact's signatures must satisfy the policy and its plans must match its
//! sources. The cluster then countersigns it and trusts only that signature, so deployments survive
//! removed accounts and expired keys.

use crate::auth::Auth;
use crate::auth::audit::record;
use crate::auth::vault::{self, Vault};
use crate::store::table::{Nested, Plain, Table};
use crate::store::{Barn, BarnError, Transaction};
use crate::util::{DAY, blocking};
use bytes::Bytes;
use runi_api::v1 as api;
use runi_lang::workspace::manifest::{self, KeyOwner, SignaturePurpose, TrustSettings, TrustedKey};
use runi_model::sql::SqlEngine;
use runi_sbom::{
    Artifact, ArtifactReference, ArtifactSigner, Attestation, SigningKey, TrustPolicy,
    Verification, check_plans, verify,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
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

/// The name of the cluster's own key.
const OWN_KEY: &str = "cluster";

#[derive(Debug, Serialize, Deserialize)]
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
}

/// Writes an archive to a temporary directory, then opens and verifies it.
fn open(archive: &[u8], trust: &TrustPolicy) -> Result<(Artifact, TempDir, Verification), Status> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("artifact.tar");
    std::fs::write(&path, archive)?;
    let hidden = format!("{}/", directory.path().display());
    let reject = |error: runi_sbom::ArtifactError| {
        Status::invalid_argument(error.to_string().replace(&hidden, ""))
    };
    let artifact = Artifact::open(&ArtifactReference::newest(path)).map_err(reject)?;
    let verification = verify(&artifact, trust);
    if !verification.passed() {
        let reasons: Vec<String> = verification
            .failed()
            .map(|check| format!("{}: {}", check.name, check.detail))
            .collect();
        return Err(Status::permission_denied(format!(
            "artifact verification failed: {}",
            reasons.join("; ")
        )));
    }
    Ok((artifact, directory, verification))
}

fn trust(keys: BTreeMap<String, TrustedKey>, policy: TrustSettings) -> TrustPolicy {
    let today = runi_model::scalar::Date::from_unix(chrono::Utc::now().timestamp());
    TrustPolicy {
        workspace: None,
        keys,
        purpose: SignaturePurpose::Artifacts,
        policy,
        trusted_root: None,
        today,
    }
}

/// Verifies, stores and opens artifacts.
#[derive(Clone)]
pub(crate) struct ArtifactStore {
    pub(super) barn: Barn,
    vault: Arc<Vault>,
    auth: Auth,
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
            engine,
        }
    }

    fn own_key(&self) -> io::Result<SigningKey> {
        self.vault.signing_key(vault::ARTIFACTS)
    }

    /// The policy for `runi run --policy`, which admits only artifacts that the cluster has
    /// countersigned.
    pub(crate) fn run_policy(&self) -> io::Result<String> {
        let public = self.own_key()?.public().to_base64();
        Ok(format!(
            "[keys.{OWN_KEY}]\npublic = \"{public}\"\n\n[policy]\nrequire = []\nallow_uncommitted = true\n"
        ))
    }

    /// Stores an artifact if its signatures satisfy the policy. For a GitOps build, `builder` is
    /// the public key of the build slice.
    pub(crate) async fn store(
        &self,
        archive: Bytes,
        by: &str,
        builder: Option<String>,
    ) -> Result<api::Artifact, Status> {
        let mut settings = manifest::read(manifest::FILE, &self.auth.policy_text()?).manifest;
        let is_own_build = builder.is_some();
        settings.keys.extend(builder.map(|public| {
            (
                "a build of the cluster".to_owned(),
                TrustedKey::new(KeyOwner::Key { public }),
            )
        }));
        let (artifact, directory, verification) =
            blocking(move || open(&archive, &trust(settings.keys, settings.policy))).await?;

        let response = api::Artifact {
            digest: artifact.digest().to_string(),
            workspace: artifact.name().to_owned(),
            version: artifact.version().unwrap_or_default().to_owned(),
        };
        let key = ARTIFACTS.key(&response.digest);
        let checks = verification
            .checks
            .into_iter()
            .map(|check| (check.name.to_owned(), format!("{:.500}", check.detail)))
            .collect();

        // Every plan uploads the artifact again. It was already checked the first time.
        if let Some(stored) = self.find(&response.digest)? {
            // Evidence exports show these checks, so prefer the cluster's own results to an
            // uploader's claims.
            if is_own_build {
                self.barn
                    .commit(
                        Transaction::default()
                            .try_put(&key, &StoredArtifact { checks, ..stored })?,
                    )
                    .await?;
            }
            return Ok(response);
        }

        let changed = if artifact.has_uncommitted_files() {
            " with uncommitted files"
        } else {
            ""
        };
        let commit = artifact
            .revision()
            .map(|revision| format!("{revision:.64}{changed}"))
            .unwrap_or_default();

        let own_key = self.own_key()?;
        let accepted_by = by.to_owned();
        let engine = self.engine;
        let accept = move || {
            let _directory = directory;
            let reject =
                |error: runi_sbom::ArtifactError| Status::invalid_argument(error.to_string());
            check_plans(&artifact, &engine)
                .map_err(|error| Status::invalid_argument(error.to_string()))?;
            artifact
                .attach(
                    &Attestation::accepted(&artifact, &accepted_by),
                    &ArtifactSigner::Key(own_key),
                )
                .map_err(reject)?;
            artifact.pack().map_err(reject)
        };
        let archive = blocking(accept).await?;

        if self.recent_parts(by)? + archive.len() / PART > MAX_PARTS {
            return Err(Status::resource_exhausted(
                "this account has reached the upload limit of 1 GB per day",
            ));
        }

        let (blob, parts) = self.write_blob(&archive).await?;

        let stored = StoredArtifact {
            blob,
            parts,
            uploaded: SystemTime::now(),
            by: by.to_owned(),
            commit,
            checks,
        };
        let action = format!("uploaded {} of `{}`", response.digest, response.workspace);
        let transaction = record(Transaction::default().try_put(&key, &stored)?, by, action)?;
        self.barn.commit(transaction).await?;
        Ok(response)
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
        let archive = self.archive(digest)?;
        let archive = archive
            .ok_or_else(|| Status::not_found(format!("the cluster has no artifact `{digest}`")))?;
        let owner = KeyOwner::Key {
            public: self.own_key()?.public().to_base64(),
        };
        let policy = TrustSettings {
            require: BTreeSet::new(),
            allow_uncommitted: true,
            ..TrustSettings::default()
        };
        let keys = BTreeMap::from([(OWN_KEY.to_owned(), TrustedKey::new(owner))]);
        blocking(move || {
            open(&archive, &trust(keys, policy))
                .map(|(artifact, directory, _)| (artifact, directory))
        })
        .await
    }
}
