//! [in-toto attestations](https://github.com/in-toto/attestation) about an artifact:
//! [SLSA provenance](https://slsa.dev/spec/v1.0/provenance), test results and changes.

use crate::artifact::Artifact;
use crate::error::ArtifactError;
use crate::oci::Digest;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const TYPE: &str = "https://in-toto.io/Statement/v1";
pub(crate) const PROVENANCE: &str = "https://slsa.dev/provenance/v1";
pub(crate) const TEST_RESULT: &str = "https://in-toto.io/attestation/test-result/v0.1";
pub(crate) const CHANGES: &str = "urn:runi:attestation:changes:v1";
const ACCEPTED: &str = "urn:runi:attestation:accepted:v1";
const BUILD_TYPE: &str = "urn:runi:build-type:workspace:v1";

/// An in-toto statement: a typed predicate about subjects that are identified by digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Attestation {
    #[serde(rename = "_type")]
    ty: String,
    subject: Vec<AttestationSubject>,
    pub(crate) predicate_type: String,
    pub(crate) predicate: Value,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AttestationSubject {
    #[serde(default)]
    pub name: String,
    /// Hex-encoded digests, by algorithm.
    pub digest: BTreeMap<String, String>,
}

impl Attestation {
    fn about(artifact: &Artifact, predicate_type: &str, predicate: Value) -> Self {
        let mut digest =
            BTreeMap::from([("sha256".to_owned(), artifact.digest().hex().to_owned())]);
        digest.extend(
            artifact
                .root_hash()
                .map(|root| ("blake3".to_owned(), root.to_owned())),
        );
        Self::new(
            vec![AttestationSubject {
                name: artifact.name().to_owned(),
                digest,
            }],
            predicate_type,
            predicate,
        )
    }

    /// Attests that a cluster accepted the artifact from the account `from`.
    #[must_use]
    pub fn accepted(artifact: &Artifact, from: &str) -> Self {
        Self::about(artifact, ACCEPTED, json!({ "from": from }))
    }

    pub(crate) fn new(
        subject: Vec<AttestationSubject>,
        predicate_type: &str,
        predicate: Value,
    ) -> Self {
        Self {
            ty: TYPE.to_owned(),
            subject,
            predicate_type: predicate_type.to_owned(),
            predicate,
        }
    }

    /// The names of the subjects with exactly these digests.
    pub(crate) fn subjects_with(&self, digest: &BTreeMap<String, String>) -> Vec<String> {
        self.subject
            .iter()
            .filter(|subject| self.ty == TYPE && subject.digest == *digest)
            .map(|subject| subject.name.clone())
            .collect()
    }

    /// The names of all subjects.
    pub(crate) fn subject_names(&self) -> impl Iterator<Item = &str> {
        self.subject.iter().map(|subject| subject.name.as_str())
    }

    /// Whether this is a statement about the manifest with this digest.
    pub(crate) fn is_about(&self, manifest: &Digest) -> bool {
        self.ty == TYPE
            && self.subject.iter().any(|subject| {
                subject
                    .digest
                    .get("sha256")
                    .is_some_and(|hex| hex == manifest.hex())
            })
    }
}

/// The inputs of an artifact's provenance attestation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provenance {
    /// The URI of the build platform.
    pub builder: String,
    /// The source repository's URL, if known.
    pub repository: Option<String>,
}

impl Provenance {
    /// SLSA provenance, version 1.
    ///
    /// # Errors
    /// When the artifact is damaged.
    pub fn statement(&self, artifact: &Artifact) -> Result<Attestation, ArtifactError> {
        let contracts = artifact.listed_contracts()?;
        let commit = artifact.revision().map(|revision| {
            let repository = self
                .repository
                .as_ref()
                .map(|address| format!("git+{address}@{revision}"));
            json!({ "name": "commit", "uri": repository, "digest": { "gitCommit": revision } })
        });
        let contracts = contracts.iter().map(|contract| {
            json!({
                "name": format!("{}#{}", contract.path, contract.contract.name),
                "digest": { "blake3": contract.hash.trim_start_matches("blake3:") },
            })
        });

        let predicate = json!({
            "buildDefinition": {
                "buildType": BUILD_TYPE,
                "externalParameters": {
                    "workspace": artifact.name(),
                    "version": artifact.version(),
                    "uncommitted": artifact.has_uncommitted_files(),
                },
                "resolvedDependencies": commit.into_iter().chain(contracts).collect::<Vec<_>>(),
            },
            "runDetails": {
                "builder": {
                    "id": self.builder,
                    "version": { "runi": artifact.builder().trim_start_matches("runi ") },
                },
            },
        });
        Ok(Attestation::about(artifact, PROVENANCE, predicate))
    }
}

/// The results of the tests in an artifact.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TestResults {
    pub passed_tests: Vec<String>,
    pub failed_tests: Vec<String>,
}

impl TestResults {
    const PASSED: &str = "PASSED";
    /// The test name for the compiler's type, contract and privacy checks, which run first.
    pub const CHECKS: &str = "check workspace";

    /// The number of goldens and examples that passed.
    pub(crate) fn tests(&self) -> usize {
        self.passed_tests
            .iter()
            .filter(|name| *name != Self::CHECKS)
            .count()
    }

    #[must_use]
    pub fn statement(&self, artifact: &Artifact) -> Attestation {
        let result = if self.failed_tests.is_empty() {
            Self::PASSED
        } else {
            "FAILED"
        };
        let digest = artifact
            .layer("workspace.tar")
            .map(|layer| layer.digest.hex());
        let tested = json!([{ "name": "workspace.tar", "digest": { "sha256": digest } }]);
        let predicate = json!({
            "result": result,
            "configuration": tested,
            "passedTests": self.passed_tests,
            "failedTests": self.failed_tests,
        });
        Attestation::about(artifact, TEST_RESULT, predicate)
    }

    /// Parses a test result predicate, and returns whether the tests passed.
    pub(crate) fn read(predicate: &Value) -> Option<(Self, bool)> {
        let results: Self = serde_json::from_value(predicate.clone()).ok()?;
        let passed =
            predicate.get("result")?.as_str()? == Self::PASSED && results.failed_tests.is_empty();
        Some((results, passed))
    }
}

/// How an artifact differs from an earlier one, as reported by `runi diff`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AttestedChanges {
    /// The version of the earlier artifact.
    pub since: String,
    /// The digest of the earlier artifact.
    pub digest: String,
    /// The version that the changes require.
    pub required_version: String,
    /// Whether a change is denied.
    pub denied: bool,
    /// All changes as Markdown.
    pub changelog: String,
}

impl AttestedChanges {
    /// Builds the attestation for an artifact.
    ///
    /// # Errors
    ///
    /// When the changes cannot be serialized.
    pub fn statement(&self, artifact: &Artifact) -> Result<Attestation, ArtifactError> {
        let predicate = serde_json::to_value(self)
            .map_err(|error| ArtifactError::damaged("the changes", error))?;
        Ok(Attestation::about(artifact, CHANGES, predicate))
    }
}
