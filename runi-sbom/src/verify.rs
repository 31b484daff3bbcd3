//! Verifies an artifact against a trust policy: the trusted keys, and the required attestations.
//!
//! | Check | What must hold |
//! |---|---|
//! | `name` | it is the artifact of the expected workspace |
//! | `contents` | all contents match the hashes in the manifest |
//! | `clock` | the local clock is not behind the artifact's timestamp |
//! | `signature` | a trusted key has signed a statement about exactly this artifact |
//! | `provenance` | an attestation names the source commit, and no file differed from it |
//! | `changes` | an attestation shows no denied change since an earlier version |
//! | `tests` | an attestation shows that all tests passed |

use crate::artifact::Artifact;
use crate::bundle::{self, ArtifactSigner, SignatureBundle};
use crate::error::{ArtifactError, NO_KEYLESS, VerifyError};
use crate::keys::PublicKey;
use crate::oci::{Descriptor, OciManifest};
use crate::statement::{
    Attestation, AttestedChanges, CHANGES, PROVENANCE, TEST_RESULT, TestResults,
};
use runi_lang::workspace::manifest::{
    KeyOwner, SignaturePurpose, TrustRequirement, TrustSettings, TrustedKey,
};
use runi_model::scalar::{Date, SemanticVersion};
use runi_model::text::quoted;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// What the verifier requires. It never comes from the artifact itself.
#[derive(Debug, Clone)]
pub struct TrustPolicy {
    /// The name that the artifact must have. `None` if any workspace is accepted.
    pub workspace: Option<String>,
    pub keys: BTreeMap<String, TrustedKey>,
    /// What the keys must be allowed to sign.
    pub purpose: SignaturePurpose,
    pub policy: TrustSettings,
    /// The JSON of `trusted_root` in `[sigstore]`. `None` for the public Sigstore.
    pub trusted_root: Option<String>,
    pub today: Date,
}

impl TrustPolicy {
    /// Requires a trusted signature, but no particular attestation and no commit.
    #[must_use]
    pub fn any_statement(mut self) -> Self {
        self.policy.require.clear();
        self.policy.allow_uncommitted = true;
        self
    }

    /// Rejects a clock that is behind `signed` (RFC 3339), because expired keys would be valid
    /// again.
    pub(crate) fn check_clock(&self, signed: Option<&str>) -> CheckResult {
        let signed = signed
            .and_then(|time| chrono::DateTime::parse_from_rfc3339(time).ok())
            .map_or(0, |time| time.timestamp());
        if Date::from_unix(signed - CLOCK_TOLERANCE) > self.today {
            return Err(VerifyError::ClockBehind {
                signed: Date::from_unix(signed),
                today: self.today,
            });
        }
        Ok(format!("today is {}", self.today))
    }
}

/// The tolerated clock skew, in seconds.
const CLOCK_TOLERANCE: i64 = 86_400;

/// A check that passes describes what it found.
type CheckResult = Result<String, VerifyError>;

/// The result of one check, such as `signature`, with what it found or why it failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct VerificationCheck {
    pub name: &'static str,
    pub passed: bool,
    pub detail: String,
}

/// The outcome of [`verify`], with one entry per check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Verification {
    pub name: String,
    pub version: Option<String>,
    pub digest: String,
    pub checks: Vec<VerificationCheck>,
}

impl Verification {
    #[must_use]
    pub fn passed(&self) -> bool {
        self.checks.iter().all(|check| check.passed)
    }

    pub fn failed(&self) -> impl Iterator<Item = &VerificationCheck> {
        self.checks.iter().filter(|check| !check.passed)
    }
}

/// Runs every check that `trust` requires. A failed check does not stop the others.
#[must_use]
pub fn verify(artifact: &Artifact, trust: &TrustPolicy) -> Verification {
    verify_with_detached(artifact, trust, [])
}

/// Like [`verify`], with further signatures from [`Artifact::trusted_signatures`].
#[must_use]
pub fn verify_with_detached<'s>(
    artifact: &Artifact,
    trust: &TrustPolicy,
    detached: impl IntoIterator<Item = &'s String>,
) -> Verification {
    let contents = match artifact.check_contents() {
        Ok(files) => Ok(format!(
            "{} layers and {files} files match their hashes",
            artifact.layers().len()
        )),
        Err(error) => Err(error.into()),
    };
    let found = signatures(artifact, trust, detached);
    let name = match &trust.workspace {
        Some(wanted) if wanted != artifact.name() => Err(VerifyError::WrongWorkspace {
            found: artifact.name().to_owned(),
            expected: wanted.clone(),
        }),
        _ => Ok(artifact.name().to_owned()),
    };

    let mut checks = vec![
        check("name", name),
        check("contents", contents),
        check("clock", trust.check_clock(artifact.created())),
        check("signature", found.summary()),
    ];

    // A trusted identity may have signed failed tests or a denied change, which must not be missed.
    let is_identity = |key: &TrustedKey| matches!(key.owner, KeyOwner::Identity(_));
    if !cfg!(feature = "keyless") && trust.keys.values().any(is_identity) {
        checks.push(check(
            "keyless",
            Err(ArtifactError::from(NO_KEYLESS).into()),
        ));
    }

    let require = |requirement: TrustRequirement| trust.policy.require.contains(&requirement);
    if require(TrustRequirement::Provenance) {
        checks.push(check(
            "provenance",
            provenance(artifact, &found, trust.policy.allow_uncommitted),
        ));
    } else if let Err(reason) = commit(artifact, trust.policy.allow_uncommitted) {
        checks.push(check("provenance", Err(reason)));
    }
    if require(TrustRequirement::Tests) {
        checks.push(check("tests", tests(&found)));
    }
    if require(TrustRequirement::Changes) {
        checks.push(check("changes", changes(artifact, &found)));
    }
    Verification {
        name: artifact.name().to_owned(),
        version: artifact.version().map(str::to_owned),
        digest: artifact.digest().to_string(),
        checks,
    }
}

fn check(name: &'static str, result: CheckResult) -> VerificationCheck {
    let passed = result.is_ok();
    VerificationCheck {
        name,
        passed,
        detail: result.unwrap_or_else(|error| error.to_string()),
    }
}

/// The signatures attached to an artifact.
#[derive(Default)]
struct AttachedSignatures {
    /// The statements about the artifact by trusted keys, with the names of the keys.
    statements: Vec<(String, Attestation)>,
    /// Why other signatures were ignored.
    ignored: BTreeSet<String>,
}

impl AttachedSignatures {
    fn summary(&self) -> CheckResult {
        let keys: BTreeSet<&str> = self
            .statements
            .iter()
            .map(|(key, _)| key.as_str())
            .collect();
        match (keys.is_empty(), self.ignored.is_empty()) {
            (false, _) => Ok(format!("by {}", quoted(keys.into_iter()))),
            (true, true) => Err(VerifyError::Unsigned),
            (true, false) => Err(VerifyError::NoTrustedSignature(
                self.ignored.iter().cloned().collect(),
            )),
        }
    }

    fn with_predicate(&self, predicate_type: &str) -> impl Iterator<Item = &Attestation> {
        self.statements
            .iter()
            .map(|(_, statement)| statement)
            .filter(move |statement| statement.predicate_type == predicate_type)
    }
}

fn signatures<'s>(
    artifact: &Artifact,
    trust: &TrustPolicy,
    detached: impl IntoIterator<Item = &'s String>,
) -> AttachedSignatures {
    let attached = artifact.bundles().unwrap_or_else(|error| vec![Err(error)]);
    let detached = detached
        .into_iter()
        .map(|json| SignatureBundle::from_json(json.clone().into_bytes()));

    let mut found = AttachedSignatures::default();
    for bundle in attached.into_iter().chain(detached) {
        match bundle
            .map_err(VerifyError::from)
            .and_then(|bundle| trusted(&bundle, trust))
        {
            Ok((_, statement)) if !statement.is_about(artifact.digest()) => {
                found
                    .ignored
                    .insert("a signature is about another artifact".to_owned());
            }
            Ok(signed) => found.statements.push(signed),
            Err(reason) => {
                found.ignored.insert(reason.to_string());
            }
        }
    }
    found
}

/// The trusted key or identity that signed a bundle, and its statement.
pub(crate) fn trusted(
    bundle: &SignatureBundle,
    trust: &TrustPolicy,
) -> Result<(String, Attestation), VerifyError> {
    if trust.keys.is_empty() {
        return Err(VerifyError::NoTrustedKeys);
    }

    let certified = match bundle.hint {
        Some(_) => None,
        None => Some(bundle.verify_identity(trust.trusted_root.as_deref())?),
    };
    let signed: Vec<(&String, &TrustedKey, Attestation)> = trust
        .keys
        .iter()
        .filter_map(|(name, key)| {
            let statement = match (&key.owner, &certified) {
                (KeyOwner::Key { public }, None) => {
                    bundle.verify(PublicKey::from_base64(public).ok()?)?
                }
                (KeyOwner::Identity(identity), Some((certified, statement)))
                    if certified.matches(identity) =>
                {
                    statement.clone()
                }
                _ => return None,
            };
            Some((name, key, statement))
        })
        .collect();

    // Several entries can match one signer. The strictest one wins.
    if let Some((name, why)) = signed
        .iter()
        .find_map(|(name, key, _)| Some((name, key.rejection_reason(trust.purpose, trust.today)?)))
    {
        return Err(VerifyError::KeyRejected {
            name: (*name).clone(),
            reason: why,
        });
    }

    signed
        .into_iter()
        .next()
        .map(|(name, _, statement)| (name.clone(), statement))
        .ok_or_else(|| match certified {
            Some((certified, _)) => VerifyError::UntrustedIdentity(certified.to_string()),
            None => VerifyError::UntrustedKey {
                hint: bundle.hint.clone().unwrap_or_default(),
            },
        })
}

fn provenance(
    artifact: &Artifact,
    found: &AttachedSignatures,
    allow_uncommitted: bool,
) -> CheckResult {
    let statement = found
        .with_predicate(PROVENANCE)
        .next()
        .ok_or(VerifyError::MissingProvenance)?;

    let claims_changes = |signed: &Attestation| {
        signed
            .predicate
            .pointer("/buildDefinition/externalParameters/uncommitted")
            .and_then(|changed| changed.as_bool())
    };
    if found
        .with_predicate(PROVENANCE)
        .any(|signed| claims_changes(signed) != Some(artifact.has_uncommitted_files()))
    {
        return Err(VerifyError::ContradictoryProvenance);
    }

    let builder = statement
        .predicate
        .pointer("/runDetails/builder/id")
        .and_then(|id| id.as_str())
        .unwrap_or("an unknown builder");
    Ok(format!(
        "{}, built by {builder}",
        commit(artifact, allow_uncommitted)?
    ))
}

/// Describes the commit of an artifact. Each signature covers it, because it is in the manifest.
fn commit(artifact: &Artifact, allow_uncommitted: bool) -> CheckResult {
    if artifact.has_uncommitted_files() && !allow_uncommitted {
        return Err(VerifyError::UncommittedFiles);
    }
    match artifact.revision() {
        Some(revision) => Ok(format!("commit {}", revision.get(..12).unwrap_or(revision))),
        None if allow_uncommitted => Ok("no commit".to_owned()),
        None => Err(VerifyError::NoCommit),
    }
}

fn tests(found: &AttachedSignatures) -> CheckResult {
    let results: Vec<(TestResults, bool)> = found
        .with_predicate(TEST_RESULT)
        .filter_map(|signed| TestResults::read(&signed.predicate))
        .collect();
    if let Some((results, _)) = results.iter().find(|(_, passed)| !passed) {
        return Err(VerifyError::FailedTests(results.failed_tests.clone()));
    }
    let (results, _) = results.first().ok_or(VerifyError::MissingTestResults)?;
    Ok(format!("{} passed", results.tests()))
}

/// The order of attestations is not signed, so any denial wins.
fn changes(artifact: &Artifact, found: &AttachedSignatures) -> CheckResult {
    let signed: Vec<AttestedChanges> = found
        .with_predicate(CHANGES)
        .filter_map(|signed| serde_json::from_value(signed.predicate.clone()).ok())
        .collect();
    if let Some(changes) = signed.iter().find(|changes| changes.denied) {
        return Err(VerifyError::DeniedChange {
            since: changes.since.clone(),
        });
    }
    // A comparison with itself finds nothing.
    let earlier = signed
        .iter()
        .filter_map(|changes| changes.since.parse::<SemanticVersion>().ok())
        .filter(|since| Some(*since) < artifact.parsed_version());
    match earlier.max() {
        Some(since) => Ok(format!("no change since {since} is denied")),
        None => Err(VerifyError::MissingChanges),
    }
}

/// Signature annotation: the predicate type.
pub(crate) const PREDICATE_TYPE: &str = "dev.sigstore.bundle.predicateType";
/// Signature annotation: the signer's name.
const KEY: &str = "runi.key";

impl Artifact {
    /// The manifests of the artifact's signatures.
    pub(crate) fn referrers(&self) -> Result<Vec<(Descriptor, OciManifest)>, ArtifactError> {
        let mut found = Vec::new();
        for descriptor in self.layout().index()?.manifests {
            if descriptor.artifact_type.as_deref() == Some(bundle::MEDIA_TYPE) {
                let manifest = self.layout().read_manifest(&descriptor)?;
                if manifest
                    .subject
                    .as_ref()
                    .is_some_and(|subject| subject.digest == *self.digest())
                {
                    found.push((descriptor, manifest));
                }
            }
        }
        Ok(found)
    }

    /// The artifact's signature bundles. A corrupt one becomes an error in the list.
    fn bundles(&self) -> Result<Vec<Result<SignatureBundle, ArtifactError>>, ArtifactError> {
        let layers = self
            .referrers()?
            .into_iter()
            .flat_map(|(_, manifest)| manifest.layers);
        Ok(layers
            .map(|layer| {
                self.layout()
                    .read(&layer)
                    .and_then(SignatureBundle::from_json)
            })
            .collect())
    }

    /// The attached signatures whose signers `trust` accepts, as Sigstore bundles in JSON.
    #[must_use]
    pub fn trusted_signatures(&self, trust: &TrustPolicy) -> Vec<String> {
        let bundles = self.bundles().into_iter().flatten().flatten();
        bundles
            .filter(|bundle| trusted(bundle, trust).is_ok())
            .map(|bundle| String::from_utf8_lossy(bundle.as_json()).into_owned())
            .collect()
    }

    /// Signs an attestation and attaches it to the artifact, replacing an earlier one of the same
    /// type and signer.
    ///
    /// # Errors
    /// When it cannot be signed or written.
    pub fn attach(
        &self,
        statement: &Attestation,
        signer: &ArtifactSigner,
    ) -> Result<(), ArtifactError> {
        let bundle = SignatureBundle::sign(statement, signer)?;
        let layer = self.layout().write(bundle::MEDIA_TYPE, bundle.as_json())?;

        let mut manifest = OciManifest::new(bundle::MEDIA_TYPE, vec![layer]);
        let subject = self.descriptor();
        manifest.subject = Some(Descriptor {
            annotations: BTreeMap::new(),
            artifact_type: None,
            ..subject.clone()
        });
        manifest.annotations = [
            (PREDICATE_TYPE, statement.predicate_type.as_str()),
            (KEY, &signer.name()),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into();
        let mut written = self.layout().write_manifest(&manifest)?;
        written.annotations = manifest.annotations.clone();

        let mut replaced = self.referrers()?;
        replaced.retain(|(_, other)| other.annotations == manifest.annotations);
        self.layout().update_index(|index| {
            index
                .manifests
                .retain(|known| !replaced.iter().any(|(old, _)| old.digest == known.digest));
            index.add(written);
            Ok(())
        })
    }
}
