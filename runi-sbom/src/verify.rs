//! Compares an artifact with what the caller demands: which keys count, and which statements must be signed.
//!
//! | Check | What must hold |
//! |---|---|
//! | `name` | it is the artifact of the expected workspace |
//! | `contents` | every byte has the hash that the manifest promises |
//! | `clock` | the clock of this machine is not before the time of the artifact |
//! | `signature` | a trusted key has signed a statement about exactly this artifact |
//! | `provenance` | it is signed from which commit the artifact was built, and no file differed from it |
//! | `changes` | it is signed that no change since an earlier version is denied |
//! | `tests` | it is signed that all tests of the artifact passed |

use crate::artifact::Artifact;
use crate::bundle::{self, Bundle, Signer};
use crate::error::{ArtifactError, NO_KEYLESS};
use crate::keys::PublicKey;
use crate::oci::{Descriptor, Manifest};
use crate::statement::{CHANGES, Changes, PROVENANCE, Statement, TEST_RESULT, TestResults};
use runi_lang::workspace::manifest::{KeyOwner, Policy, Purpose, Requirement, TrustedKey};
use runi_model::scalar::{Date, Version};
use runi_model::text::quoted;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The demands of the caller. They never come from the artifact.
#[derive(Debug, Clone)]
pub struct Trust {
    /// The name that the artifact must have. `None` if any workspace is accepted.
    pub workspace: Option<String>,
    pub keys: BTreeMap<String, TrustedKey>,
    /// What the keys must be allowed to sign.
    pub purpose: Purpose,
    pub policy: Policy,
    /// The JSON of `trusted_root` in `[sigstore]`. `None` for the public Sigstore.
    pub trusted_root: Option<String>,
    pub today: Date,
}

impl Trust {
    /// Demands a signature, but no particular statement, and no commit.
    #[must_use]
    pub fn any_statement(mut self) -> Self {
        self.policy.require.clear();
        self.policy.allow_uncommitted = true;
        self
    }

    /// With a clock that is before a signed time, expired keys would count again. `signed` is in RFC 3339.
    pub(crate) fn check_clock(&self, signed: Option<&str>) -> Result<String, String> {
        let signed = signed
            .and_then(|time| chrono::DateTime::parse_from_rfc3339(time).ok())
            .map_or(0, |time| time.timestamp());
        if Date::from_unix(signed - CLOCK_TOLERANCE) > self.today {
            return Err(format!(
                "it was made on {}, but this machine has {}; correct the clock",
                Date::from_unix(signed),
                self.today
            ));
        }
        Ok(format!("today is {}", self.today))
    }
}

/// By how many seconds the clocks of two machines may differ.
const CLOCK_TOLERANCE: i64 = 86_400;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    pub name: &'static str,
    pub passed: bool,
    pub detail: String,
}

/// All checks that were made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Verification {
    pub name: String,
    pub version: Option<String>,
    pub digest: String,
    pub checks: Vec<Check>,
}

impl Verification {
    #[must_use]
    pub fn passed(&self) -> bool {
        self.checks.iter().all(|check| check.passed)
    }

    pub fn failed(&self) -> impl Iterator<Item = &Check> {
        self.checks.iter().filter(|check| !check.passed)
    }
}

#[must_use]
pub fn verify(artifact: &Artifact, trust: &Trust) -> Verification {
    let contents = match artifact.check_contents() {
        Ok(files) => Ok(format!(
            "{} layers and {files} files match their hashes",
            artifact.layers().len()
        )),
        Err(error) => Err(error.to_string()),
    };
    let found = signatures(artifact, trust);
    let name = match &trust.workspace {
        Some(wanted) if wanted != artifact.name() => Err(format!(
            "this is the artifact of `{}`, not of `{wanted}`",
            artifact.name()
        )),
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
        checks.push(check("keyless", Err(NO_KEYLESS.to_string())));
    }

    let require = |requirement: Requirement| trust.policy.require.contains(&requirement);
    if require(Requirement::Provenance) {
        checks.push(check(
            "provenance",
            provenance(artifact, &found, trust.policy.allow_uncommitted),
        ));
    } else if let Err(reason) = commit(artifact, trust.policy.allow_uncommitted) {
        checks.push(check("provenance", Err(reason)));
    }
    if require(Requirement::Tests) {
        checks.push(check("tests", tests(&found)));
    }
    if require(Requirement::Changes) {
        checks.push(check("changes", changes(artifact, &found)));
    }
    Verification {
        name: artifact.name().to_owned(),
        version: artifact.version().map(str::to_owned),
        digest: artifact.digest().to_string(),
        checks,
    }
}

fn check(name: &'static str, result: Result<String, String>) -> Check {
    let passed = result.is_ok();
    Check {
        name,
        passed,
        detail: result.unwrap_or_else(|reason| reason),
    }
}

/// What was found beside an artifact.
#[derive(Default)]
struct Signatures {
    /// The statements about the artifact by trusted keys, with the names of the keys.
    statements: Vec<(String, Statement)>,
    /// Why other signatures do not count.
    ignored: BTreeSet<String>,
}

impl Signatures {
    fn summary(&self) -> Result<String, String> {
        let keys: BTreeSet<&str> = self
            .statements
            .iter()
            .map(|(key, _)| key.as_str())
            .collect();
        match (keys.is_empty(), self.ignored.is_empty()) {
            (false, _) => Ok(format!("by {}", quoted(keys.into_iter()))),
            (true, true) => Err("nobody has signed it".to_owned()),
            (true, false) => Err(self.ignored.iter().cloned().collect::<Vec<_>>().join("; ")),
        }
    }

    fn of(&self, predicate_type: &str) -> impl Iterator<Item = &Statement> {
        self.statements
            .iter()
            .map(|(_, statement)| statement)
            .filter(move |statement| statement.predicate_type == predicate_type)
    }
}

fn signatures(artifact: &Artifact, trust: &Trust) -> Signatures {
    let mut found = Signatures::default();
    for bundle in artifact.bundles().unwrap_or_else(|error| vec![Err(error)]) {
        match bundle
            .map_err(|error| error.to_string())
            .and_then(|bundle| trusted(&bundle, trust))
        {
            Ok((_, statement)) if !statement.is_about(artifact.digest()) => {
                found
                    .ignored
                    .insert("a signature is about another artifact".to_owned());
            }
            Ok(signed) => found.statements.push(signed),
            Err(reason) => {
                found.ignored.insert(reason);
            }
        }
    }
    found
}

/// The trusted key or identity that signed a bundle, and its statement.
pub(crate) fn trusted(bundle: &Bundle, trust: &Trust) -> Result<(String, Statement), String> {
    if trust.keys.is_empty() {
        return Err("no key is trusted here: `[keys]` is empty".to_owned());
    }
    let certified = match bundle.hint {
        Some(_) => None,
        None => Some(bundle.verify_identity(trust.trusted_root.as_deref())?),
    };
    let signed: Vec<(&String, &TrustedKey, Statement)> = trust
        .keys
        .iter()
        .filter_map(|(name, key)| {
            let statement = match (&key.owner, &certified) {
                (KeyOwner::Key { public }, None) => {
                    bundle.verify(PublicKey::from_base64(public).ok()?)?
                }
                (KeyOwner::Identity(identity), Some((certified, statement)))
                    if certified.is(identity) =>
                {
                    statement.clone()
                }
                _ => return None,
            };
            Some((name, key, statement))
        })
        .collect();
    // Several entries can stand for one signer, and the strictest one counts.
    if let Some((name, why)) = signed
        .iter()
        .find_map(|(name, key, _)| Some((name, key.objection(trust.purpose, trust.today)?)))
    {
        return Err(format!("the key `{name}` {why}"));
    }
    signed
        .into_iter()
        .next()
        .map(|(name, _, statement)| (name.clone(), statement))
        .ok_or_else(|| match certified {
            Some((certified, _)) => format!("`[keys]` does not trust {certified}"),
            None => format!(
                "a signature is invalid, or by a key that is not trusted ({})",
                bundle.hint.as_deref().unwrap_or_default()
            ),
        })
}

fn provenance(
    artifact: &Artifact,
    found: &Signatures,
    allow_uncommitted: bool,
) -> Result<String, String> {
    let statement = found
        .of(PROVENANCE)
        .next()
        .ok_or("no trusted key has signed where it comes from")?;
    let claims_changes = |signed: &Statement| {
        signed
            .predicate
            .pointer("/buildDefinition/externalParameters/uncommitted")
            .and_then(|changed| changed.as_bool())
    };
    if found
        .of(PROVENANCE)
        .any(|signed| claims_changes(signed) != Some(artifact.has_uncommitted_files()))
    {
        return Err("the signed statement contradicts the artifact".to_owned());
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
fn commit(artifact: &Artifact, allow_uncommitted: bool) -> Result<String, String> {
    if artifact.has_uncommitted_files() && !allow_uncommitted {
        return Err("it contains files that were not committed, and `[policy]` does not have `allow_uncommitted = true`".to_owned());
    }
    match artifact.revision() {
        Some(revision) => Ok(format!("commit {}", revision.get(..12).unwrap_or(revision))),
        None if allow_uncommitted => Ok("no commit".to_owned()),
        None => Err("it was not built from a commit, and `[policy]` does not have `allow_uncommitted = true`".to_owned()),
    }
}

fn tests(found: &Signatures) -> Result<String, String> {
    let results: Vec<(TestResults, bool)> = found
        .of(TEST_RESULT)
        .filter_map(|signed| TestResults::read(&signed.predicate))
        .collect();
    if let Some((results, _)) = results.iter().find(|(_, passed)| !passed) {
        return Err(format!(
            "{} failed: {}",
            results.failed_tests.len(),
            results.failed_tests.join(", ")
        ));
    }
    let (results, _) = results
        .first()
        .ok_or("no trusted key has signed that its tests passed")?;
    Ok(format!("{} passed", results.tests()))
}

/// Nobody signs the order of the statements, so any denial wins.
fn changes(artifact: &Artifact, found: &Signatures) -> Result<String, String> {
    let signed: Vec<Changes> = found
        .of(CHANGES)
        .filter_map(|signed| serde_json::from_value(signed.predicate.clone()).ok())
        .collect();
    if let Some(changes) = signed.iter().find(|changes| changes.denied) {
        return Err(format!("a change since {} is denied", changes.since));
    }
    // A comparison with itself finds nothing.
    let earlier = signed
        .iter()
        .filter_map(|changes| changes.since.parse::<Version>().ok())
        .filter(|since| Some(*since) < artifact.parsed_version());
    match earlier.max() {
        Some(since) => Ok(format!("no change since {since} is denied")),
        None => Err("no trusted key has signed what has changed since an earlier version; use `runi artifact sign --against`".to_owned()),
    }
}

/// The annotation of a signature with the type of its statement.
pub(crate) const PREDICATE_TYPE: &str = "dev.sigstore.bundle.predicateType";
/// The annotation of a signature with the name of its signer.
const KEY: &str = "runi.key";

impl Artifact {
    /// The manifests of the signatures beside the artifact.
    pub(crate) fn referrers(&self) -> Result<Vec<(Descriptor, Manifest)>, ArtifactError> {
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

    /// The signatures beside the artifact, each an error if it is damaged.
    fn bundles(&self) -> Result<Vec<Result<Bundle, ArtifactError>>, ArtifactError> {
        let layers = self
            .referrers()?
            .into_iter()
            .flat_map(|(_, manifest)| manifest.layers);
        Ok(layers
            .map(|layer| self.layout().read(&layer).and_then(Bundle::from_json))
            .collect())
    }

    /// Signs a statement about the artifact, and stores it beside the artifact. It replaces an earlier one of the same type and signer.
    ///
    /// # Errors
    /// When it cannot be signed or written.
    pub fn attach(&self, statement: &Statement, signer: &Signer) -> Result<(), ArtifactError> {
        let bundle = Bundle::sign(statement, signer)?;
        let layer = self.layout().write(bundle::MEDIA_TYPE, bundle.as_json())?;
        let mut manifest = Manifest::new(bundle::MEDIA_TYPE, vec![layer]);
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
