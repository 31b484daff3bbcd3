//! Selects the baseline artifact that a new one is compared with. Write access to a registry must
//! not be enough to choose it, or any change could be made to look harmless.

use crate::artifact::name;
use crate::error::CommandError;
use runi_model::diagnostics::artifacts::NOT_VERIFIED;
use runi_sbom::{Artifact, ArtifactReference, TrustPolicy, VersionSelector, verify};

/// Opens and verifies the baseline `against`. Without a version, selects the newest one before
/// `artifact`, and returns `None` if there is none.
pub(crate) fn open(
    against: &ArtifactReference,
    artifact: &Artifact,
    trust: &TrustPolicy,
) -> Result<Option<Artifact>, CommandError> {
    let own = artifact.parsed_version();
    let selector = match &against.selector {
        VersionSelector::Newest => match against
            .location
            .versions()?
            .into_iter()
            .filter(|known| Some(*known) < own)
            .max()
        {
            Some(earlier) => VersionSelector::Version(earlier.to_string()),
            None => return Ok(None),
        },
        named => named.clone(),
    };

    let reference = ArtifactReference {
        location: against.location.clone(),
        selector,
    };
    let before = Artifact::open(&reference)?;

    // A digest pins the contents, so it needs no signature.
    if !matches!(reference.selector, VersionSelector::Digest(_)) {
        // The policy may have required different attestations at the time.
        let trust = TrustPolicy {
            workspace: Some(artifact.name().to_owned()),
            ..trust.clone().any_statement()
        };
        if let Some(check) = verify(&before, &trust).failed().next() {
            let message = format!(
                "the earlier version `{reference}` is not verified: {}",
                check.detail
            );
            return Err(CommandError::problems(message)
                .hint(format!(
                    "if its key has expired, sign it again: \
                     `runi artifact sign {reference}`"
                ))
                .hint(format!(
                    "if you know that it is yours, name its digest: `--against {}@{}`",
                    against.location,
                    before.digest()
                ))
                .hint(
                    "if it is not yours, name your last version with `--against`, and find out \
                     who can write to the registry",
                )
                .explained(NOT_VERIFIED.id));
        }
    }

    if before.name() != artifact.name()
        || before
            .parsed_version()
            .is_none_or(|version| Some(version) >= own)
    {
        return Err(CommandError::usage(format!(
            "{} is not an earlier version of {}",
            name(&before),
            name(artifact)
        ))
        .hint("give `--against` a lower version of the same workspace"));
    }

    Ok(Some(before))
}

/// Like [`open`], but fails if there is no baseline. For an explicit `--against`.
pub(crate) fn require(
    against: &ArtifactReference,
    artifact: &Artifact,
    trust: &TrustPolicy,
) -> Result<Artifact, CommandError> {
    open(against, artifact, trust)?.ok_or_else(|| {
        CommandError::usage(format!("`{against}` has no earlier version"))
            .hint("leave out `--against` for the first version")
    })
}
