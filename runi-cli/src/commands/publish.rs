//! `runi publish`: copies the verified artifact of the workspace to a registry.

use crate::artifact::{self, describe, in_directory, name, print_rejection};
use crate::baseline;
use crate::cli::{DataFormat, GlobalArgs};
use crate::commands::artifact::inspect::compare;
use crate::error::{CommandError, Exit};
use crate::render::text::{bytes, table};
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_diff::git::CodeOwners;
use runi_diff::judge::next_version;
use runi_lang::workspace::manifest::TrustRequirement;
use runi_lang::workspace::{WorkingCopy, Workspace, WorkspaceManifest};
use runi_model::diagnostics::artifacts::{ALREADY_PUBLISHED, NOT_VERIFIED, VERSION_TOO_LOW};
use runi_model::name::slug;
use runi_model::scalar::SemanticVersion;
use runi_sbom::{
    Artifact, ArtifactError, ArtifactLocation, ArtifactReference, PendingUpload, TrustPolicy,
    VersionSelector, verify,
};
use std::path::Path;
use std::sync::Arc;

#[derive(Debug, Args)]
#[command(after_help = "\
All versions are stored under REGISTRY/NAME. Remote registries use the credentials from `docker \
login`.

Examples:
  runi publish --to registry
  runi publish --to registry --dry-run
  runi publish --to oci://ghcr.io/acme")]
pub(crate) struct PublishArgs {
    /// A directory, or an OCI registry such as oci://ghcr.io/acme (default: `registry` under
    /// `[publish]` in Runi.toml)
    #[arg(long, value_name = "REGISTRY")]
    pub to: Option<String>,
    /// Baseline artifact for the version check (default: the previous version in the registry)
    #[arg(long, value_name = "ARTIFACT")]
    pub against: Option<ArtifactReference>,
    /// Run all checks and print what would be uploaded
    #[arg(long)]
    pub dry_run: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

pub(super) fn exec(
    args: &PublishArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let root = workspace::root(global)?;
    let manifest = Workspace::with_tree(Arc::new(WorkingCopy::new(&root)), None)?
        .manifest()
        .clone();
    let registry = resolve_registry(args, &manifest, &root, global)?;
    let target = registry.join(&slug(&manifest.name));

    let Some(version) = manifest.version else {
        return Err(CommandError::usage("the workspace has no version")
            .hint("add `version = \"0.1.0\"` under `[workspace]` in Runi.toml"));
    };

    let mut artifact = artifact::current(global, shell)?;
    // Report all problems at once, since changing the version also requires signing again.
    let trust = artifact::trust(None, global)?;
    let verification = verify(&artifact, &trust);
    let previous = match &args.against {
        Some(earlier) => {
            baseline::require(&in_directory(earlier, global), &artifact, &trust).map(Some)
        }
        None => baseline::open(
            &ArtifactReference {
                location: target.clone(),
                selector: VersionSelector::Newest,
            },
            &artifact,
            &trust,
        ),
    };

    let rejection = match previous {
        Ok(Some(previous)) => check_changes(&previous, &artifact, version, &trust)?,
        Ok(None) => None,
        Err(error) if verification.passed() => return Err(error),
        Err(error) => Some(error),
    };

    if let Some(error) = &rejection {
        shell.error(error);
    }
    if !verification.passed() {
        return Ok(print_rejection(&verification, shell));
    }
    if rejection.is_some() {
        return Ok(Exit::Problems);
    }

    let mut missing = Vec::new();
    let word = if let Some(published) = published_equivalent(&target, &artifact, version, &trust)? {
        // An artifact includes its commit ID, but the commit may have changed only documentation.
        let text = format!(
            "the files of {version} have not changed since it was published from another commit: \
             {}",
            name(&published)
        );
        shell.note(&text);
        // Only its digest can be deployed from the registry.
        artifact = published;
        "Unchanged"
    } else if args.dry_run {
        missing = target.pending_uploads(&artifact)?;
        if missing.is_empty() {
            "Unchanged"
        } else {
            "Would copy"
        }
    } else if target.publish(&artifact)? {
        "Published"
    } else {
        "Unchanged"
    };

    // The artifact is published, so this is not a failure.
    if !args.dry_run
        && let Err(error) = registry.add_to_catalog(&artifact)
    {
        shell.warn(&format!(
            "`runi artifact search` will not find the artifact: {error}"
        ));
    }

    if args.format == DataFormat::Json {
        let mut result = describe(&artifact, &target);
        result["result"] = word.to_lowercase().replace(' ', "_").into();
        if args.dry_run {
            result["missing"] = serde_json::to_value(&missing)?;
        }
        shell.print_json(&result)?;
    } else if !missing.is_empty() {
        print_parts(&missing, shell);
    }

    shell.status(
        StatusTone::Good,
        word,
        &format!("{} in `{target}`", name(&artifact)),
    );
    Ok(Exit::Ok)
}

/// The published artifact with the same version and the same files, but another digest.
fn published_equivalent(
    target: &ArtifactLocation,
    artifact: &Artifact,
    version: SemanticVersion,
    trust: &TrustPolicy,
) -> Result<Option<Artifact>, CommandError> {
    let reference = ArtifactReference {
        location: target.clone(),
        selector: VersionSelector::Version(version.to_string()),
    };
    let published = match Artifact::open(&reference) {
        Ok(published)
            if published.digest() != artifact.digest()
                && published.has_same_workspace(artifact) =>
        {
            published
        }
        Ok(_) | Err(ArtifactError::NotFound(_)) => return Ok(None),
        Err(error) => return Err(error.into()),
    };

    // It substitutes for the local artifact, so it must satisfy the same policy.
    if let Some(check) = verify(&published, trust).failed().next() {
        return Err(CommandError::problems(format!(
            "`{reference}` is another artifact, which is not verified: {}",
            check.detail
        ))
        .hint(format!(
            "if it is yours, sign it again: `runi artifact sign {reference}`; \
                 otherwise, raise `version` in Runi.toml"
        ))
        .explained(ALREADY_PUBLISHED.id));
    }
    Ok(Some(published))
}

/// Returns a rejection if the version bump is too small for the changes, or the policy denies one
/// of them.
fn check_changes(
    previous: &Artifact,
    artifact: &Artifact,
    version: SemanticVersion,
    trust: &TrustPolicy,
) -> Result<Option<CommandError>, CommandError> {
    let Some(before) = previous.parsed_version() else {
        return Ok(None);
    };

    let diff = compare(previous, artifact, CodeOwners::default())?;
    let required = next_version(
        before,
        diff.items
            .iter()
            .map(|item| item.bump)
            .max()
            .unwrap_or_default(),
    );

    let message =
        format!("the version {version} is too low: the changes since {before} require {required}");
    let error = CommandError::problems(message).hint(format!(
        "set `version = \"{required}\"` under `[workspace]` in Runi.toml"
    ));
    if version < required {
        return Ok(Some(error.explained(VERSION_TOO_LOW.id)));
    }

    // The attested comparison may be against an older version that lacked what is now broken.
    let is_denied = trust.policy.require.contains(&TrustRequirement::Changes) && diff.is_denied();
    let error = CommandError::problems(format!("a change since {before} is denied"))
        .hint("`runi diff` shows which one, and who can approve it");
    Ok(is_denied.then(|| error.explained(NOT_VERIFIED.id)))
}

fn print_parts(missing: &[PendingUpload], shell: &Shell) {
    let row = |part: &PendingUpload| {
        vec![
            part.kind.to_owned(),
            part.digest.short(),
            bytes(part.size),
            part.name.clone(),
        ]
    };
    shell.print(&table(
        &["kind", "digest", "size", "name"],
        &[false, false, true, false],
        &missing.iter().map(row).collect::<Vec<_>>(),
    ));
}

/// The registry from `--to`, or else from `Runi.toml`.
fn resolve_registry(
    args: &PublishArgs,
    manifest: &WorkspaceManifest,
    root: &Path,
    global: &GlobalArgs,
) -> Result<ArtifactLocation, CommandError> {
    let (registry, base) = match (&args.to, &manifest.registry) {
        (Some(registry), _) => (registry, global.directory()),
        (None, Some(registry)) => (registry, root),
        (None, None) => {
            return Err(CommandError::usage("`Runi.toml` does not name a registry")
                .hint("use `--to REGISTRY`, or add `registry` under `[publish]`"));
        }
    };
    let location = registry.parse::<ArtifactLocation>().map_err(|reason| {
        CommandError::usage(format!("`{registry}` is not a registry: {reason}"))
    })?;
    Ok(location.relative_to(base))
}
