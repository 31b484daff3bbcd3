//! `runi artifact sign`: tests an artifact, and attests its provenance and test results.

use crate::artifact::{self, in_directory, name};
use crate::baseline;
use crate::cli::GlobalArgs;
use crate::commands::artifact::inspect::compare;
use crate::error::{CommandError, Exit};
use crate::keys;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_diff::git::CodeOwners;
use runi_diff::judge::next_version;
use runi_diff::render::{UNRELEASED, changelog};
use runi_lang::workspace::manifest::SignaturePurpose;
use runi_model::diagnostics::artifacts::NOT_VERIFIED;
use runi_model::name::slug;
use runi_sbom::{
    Artifact, ArtifactLocation, ArtifactReference, ArtifactSigner, AttestedChanges, Provenance,
    TestResults, TrustPolicy, VersionSelector, verify,
};
use runi_test::report::TestResult;

#[derive(Debug, Args)]
#[command(after_help = "\
Create a key with `runi artifact keys generate`. In CI, pass it in RUNI_SIGNING_KEY.

Examples:
  runi artifact sign
  runi artifact sign --key release
  runi artifact sign registry/orders:1.0.0
  runi artifact sign --against registry/orders:1.0.0")]
pub(crate) struct SignArgs {
    /// Artifact to sign (default: build the current workspace)
    #[arg(value_name = "ARTIFACT")]
    pub artifact: Option<ArtifactReference>,
    /// Also attest the changes since this artifact (default: the previous version in the
    /// `[publish]` directory)
    #[arg(long, value_name = "ARTIFACT")]
    pub against: Option<ArtifactReference>,
    /// Key or workflow identity to sign with (default: the only trusted one)
    #[arg(long, value_name = "NAME")]
    pub key: Option<String>,
}

pub(super) fn exec(
    args: &SignArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    // Fail before the tests run if the key is missing.
    let (key_name, key) = keys::load(
        args.key.as_deref(),
        "--key ",
        SignaturePurpose::Artifacts,
        &artifact::settings(None, global)?,
    )?;

    let artifact = match &args.artifact {
        Some(reference) => {
            let artifact = Artifact::open(&in_directory(reference, global))?;
            require_trusted(&artifact, global, shell)?;
            artifact
        }
        None => artifact::current(global, shell)?,
    };

    // Likewise if the baseline is missing.
    let trust = artifact::trust(None, global)?;
    let before = match &args.against {
        Some(earlier) => Some(baseline::require(
            &in_directory(earlier, global),
            &artifact,
            &trust,
        )?),
        None => published_before(&artifact, &trust, global, shell)?,
    };
    let changes = before
        .map(|before| changes(&before, &artifact))
        .transpose()?;

    let passed = test_and_sign(&artifact, &key, global, shell)?;
    if let Some(changes) = changes {
        artifact.attach(&changes.statement(&artifact)?, &key)?;
        let (tone, verdict) = if changes.denied {
            (StatusTone::Warn, "a change is denied")
        } else {
            (StatusTone::Note, "no change is denied")
        };
        shell.status(
            tone,
            "Compared",
            &format!("with {}: {verdict}", changes.since),
        );
    }

    if let Some(reference) = &args.artifact {
        in_directory(reference, global)
            .location
            .store_signatures(&artifact)?;
    }

    let count = plural(passed, "test");
    if artifact.has_uncommitted_files() || artifact.revision().is_none() {
        shell.warn(
            "the workspace has changes that are not committed; `runi artifact verify` and \
             `runi publish` reject it, unless `[policy]` allows this",
        );
    }
    shell.status(
        StatusTone::Good,
        "Signed",
        &format!(
            "{} with the key `{key_name}`; {count} passed",
            name(&artifact)
        ),
    );
    Ok(Exit::Ok)
}

/// Runs the tests, attests the provenance and the results, and returns the number of tests. If any
/// test fails, prints it and returns an error.
pub(crate) fn test_and_sign(
    artifact: &Artifact,
    key: &ArtifactSigner,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<u64, CommandError> {
    let results = crate::commands::test::test_artifact(artifact, global, shell)?;
    let (passed, failed): (Vec<&TestResult>, Vec<&TestResult>) =
        results.iter().partition(|result| result.is_ok());

    if !failed.is_empty() {
        failed
            .iter()
            .for_each(|result| shell.print(&result.to_text()));
        shell.status(
            StatusTone::Bad,
            "Stopped",
            &format!(
                "without a signature: {} failed",
                plural(failed.len() as u64, "test")
            ),
        );
        return Err(CommandError::reported(Exit::Problems));
    }

    let tests = TestResults {
        passed_tests: passed
            .iter()
            .map(|result| format!("{} {}", result.kind, result.name))
            .chain([TestResults::CHECKS.to_owned()])
            .collect(),
        ..TestResults::default()
    };

    artifact.attach(&provenance().statement(artifact)?, key)?;
    artifact.attach(&tests.statement(artifact), key)?;
    Ok(passed.len() as u64)
}

/// Checks that the signer can vouch for the artifact: it must already have a trusted signature, or
/// be reproducible from this workspace.
fn require_trusted(
    artifact: &Artifact,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<(), CommandError> {
    let trust = artifact::trust(None, global)?.any_statement();
    let is_current = || match artifact::current(global, shell) {
        Err(error) if error.is_reported => Ok(false),
        current => current.map(|own| own.digest() == artifact.digest()),
    };
    if verify(artifact, &trust).passed()
        || artifact::is_reproducible(artifact, global)?
        || is_current()?
    {
        return Ok(());
    }
    let message = format!(
        "{} has no valid signature, and no commit of this branch gives the same bytes",
        name(artifact)
    );
    Err(CommandError::problems(message)
        .hint("`runi artifact sign` without an artifact signs this workspace's artifact")
        .explained(NOT_VERIFIED.id))
}

/// Identifies the builder: a GitHub Actions workflow, or else a local build.
fn provenance() -> Provenance {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let server = variable("GITHUB_SERVER_URL");
    let address = |path: &str| Some(format!("{}/{}", server.as_ref()?, variable(path)?));
    let local = || "urn:runi:builder:local".to_owned();
    Provenance {
        builder: address("GITHUB_WORKFLOW_REF").unwrap_or_else(local),
        repository: address("GITHUB_REPOSITORY"),
    }
}

/// The previous version in the `[publish]` registry, if that is a local directory. Signing does not
/// access the network unless asked to.
fn published_before(
    artifact: &Artifact,
    trust: &TrustPolicy,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Option<Artifact>, CommandError> {
    let registry = artifact::settings(None, global)?
        .registry
        .and_then(|registry| registry.parse::<ArtifactLocation>().ok());
    let Some(registry @ ArtifactLocation::Directory(_)) = registry else {
        return Ok(None);
    };

    let location = registry
        .relative_to(&workspace::root(global)?)
        .join(&slug(artifact.name()));
    // A broken registry must not block signing, since new signatures may be what repairs it.
    // `runi publish` still rejects it.
    Ok(baseline::open(
        &ArtifactReference {
            location,
            selector: VersionSelector::Newest,
        },
        artifact,
        trust,
    )
    .unwrap_or_else(|error| {
        shell.warn(&format!(
            "the changes are not signed: {}; `--against` names another version",
            error.message
        ));
        None
    }))
}

/// The changes since an earlier artifact.
fn changes(before: &Artifact, artifact: &Artifact) -> Result<AttestedChanges, CommandError> {
    let diff = compare(before, artifact, CodeOwners::default())?;
    let version = before.version().unwrap_or_default();
    let bump = diff
        .items
        .iter()
        .map(|item| item.bump)
        .max()
        .unwrap_or_default();
    let required = before
        .parsed_version()
        .map(|version| next_version(version, bump).to_string())
        .unwrap_or_default();
    Ok(AttestedChanges {
        since: version.to_owned(),
        digest: before.digest().to_string(),
        required_version: required,
        denied: diff.is_denied(),
        changelog: changelog(&diff, artifact.version().unwrap_or(UNRELEASED), None),
    })
}
