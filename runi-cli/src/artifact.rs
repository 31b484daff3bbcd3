//! Builds and opens artifacts, and loads the keys and the policy that verify them.

use crate::cli::{DiagnosticFormat, GlobalArgs};
use crate::comparison::{now, today};
use crate::error::{CommandError, Exit};
use crate::files;
use crate::render::text::{elapsed, plural};
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use runi_diff::git::{GitError, GitRepository};
use runi_lang::workspace::manifest::{ParsedManifest, SignaturePurpose, SigstoreSettings};
use runi_lang::workspace::{CheckReport, FileTree, WorkingCopy, WorkspaceManifest, manifest};
use runi_model::diagnostics::artifacts::NOT_VERIFIED;
use runi_sbom::{
    Artifact, ArtifactContents, ArtifactLocation, ArtifactReference, BuildInputs, BuildOrigin,
    ContentsError, LastVersionError, SourceCommit, TrustPolicy, Verification, check_rollback,
    verify,
};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

impl From<ContentsError> for CommandError {
    fn from(error: ContentsError) -> Self {
        match error {
            ContentsError::Open(error) => error.into(),
            ContentsError::Select(error) => error.into(),
            ContentsError::Artifact(error) => error.into(),
            ContentsError::Problems { .. } => Self::problems(error.to_string()),
        }
    }
}

impl From<LastVersionError> for CommandError {
    fn from(error: LastVersionError) -> Self {
        match error {
            LastVersionError::State(error) => error.into(),
            LastVersionError::Io { .. } => Self::environment(error.to_string()),
            LastVersionError::Damaged(_) => Self::problems(error.to_string())
                .hint("write this version, such as `1.2.0`, to the file"),
        }
    }
}

/// Returns the workspace's artifact, rebuilding it if it is stale. If the workspace has errors,
/// prints them and fails.
pub(crate) fn current(global: &GlobalArgs, shell: &Shell) -> Result<Artifact, CommandError> {
    let start = Instant::now();
    let root = workspace::root(global)?;
    let tree: Arc<dyn FileTree> = Arc::new(WorkingCopy::new(&root));

    // Repository discovery is single-threaded, so initialize the SQL engine in parallel.
    drop(std::thread::Builder::new().spawn(workspace::engine));
    let origin = origin(&root)?;
    let layout = runi_state::create_directory(&root, "artifact")?;

    let inputs = BuildInputs {
        root: &root,
        tree: &*tree,
        origin: &origin,
        today: today(),
    };
    if let Some(artifact) = inputs.cached_artifact(&layout) {
        shell.status(StatusTone::Note, "Fresh", &name(&artifact));
        return Ok(artifact);
    }

    let contents = match ArtifactContents::of(&tree, &workspace::engine, &origin, now()) {
        Ok(contents) => contents,
        Err(ContentsError::Problems {
            environment,
            errors,
            sources,
        }) => {
            let exit = Exit::for_errors(&errors);
            let report = CheckReport {
                diagnostics: errors,
                sources,
                ..CheckReport::default()
            };
            workspace::print_diagnostics(&report, DiagnosticFormat::Human, "", shell);
            shell.status(
                StatusTone::Bad,
                "Stopped",
                &format!("because the workspace has errors in the environment `{environment}`"),
            );
            return Err(CommandError::reported(exit));
        }
        Err(error) => return Err(error.into()),
    };

    for missing in &contents.missing_secrets {
        shell.warn(&format!(
            "{missing}, so only a cluster can run it there (E0609)"
        ));
    }
    contents
        .missing_data
        .iter()
        .for_each(|missing| shell.warn(&format!("the artifact cannot be tested: {missing}")));

    contents.write(&layout)?;
    let artifact = Artifact::open(&ArtifactReference::newest(&layout))?;
    inputs.record_build(contents.inputs, &artifact)?;

    let files = plural(contents.files as u64, "file");
    shell.status(
        StatusTone::Good,
        "Built",
        &format!("{} from {files} in {}", name(&artifact), elapsed(start)),
    );
    Ok(artifact)
}

/// The display name of an artifact, such as `orders 1.2.0 (sha256:3f2a91c0ffee)`.
pub(crate) fn name(artifact: &Artifact) -> String {
    let version = artifact
        .version()
        .map_or_else(String::new, |version| format!(" {version}"));
    format!(
        "{}{version} (sha256:{})",
        artifact.name(),
        artifact.digest().short()
    )
}

/// Describes an artifact and its location for `--format json`.
pub(crate) fn describe(artifact: &Artifact, location: &ArtifactLocation) -> serde_json::Value {
    serde_json::json!({
        "name": artifact.name(),
        "version": artifact.version(),
        "digest": artifact.digest(),
        "location": location.to_string(),
    })
}

/// The workspace's commit, and the timestamp to record as the build time.
fn origin(root: &Path) -> Result<BuildOrigin, CommandError> {
    let commit = match GitRepository::discover(root) {
        Ok(repository) => repository
            .head()?
            .commit()
            .map(|commit| Ok::<_, GitError>((repository.tree(commit)?, commit.clone())))
            .transpose()?,
        Err(GitError::NotARepository { .. }) => None,
        Err(error) => return Err(error.into()),
    };
    let created = created(commit.as_ref().map_or(0, |(_, commit)| commit.seconds))?;
    let commit = commit.map(|(tree, commit)| SourceCommit {
        id: commit.id.to_string(),
        tree: Arc::new(tree),
    });
    Ok(BuildOrigin { commit, created })
}

/// The build time in Unix seconds: `SOURCE_DATE_EPOCH`, or else the commit time.
fn created(commit: i64) -> Result<i64, CommandError> {
    let Ok(text) = std::env::var("SOURCE_DATE_EPOCH") else {
        return Ok(commit);
    };
    text.parse().map_err(|_| {
        CommandError::usage(format!("`SOURCE_DATE_EPOCH` is `{text}`"))
            .hint("use a number of seconds since 1970, or unset the variable")
    })
}

/// Whether rebuilding the artifact's commit reproduces it byte for byte. `false` unless the commit
/// is an ancestor of `HEAD`, because a repository also contains unreviewed branches.
pub(crate) fn is_reproducible(
    artifact: &Artifact,
    global: &GlobalArgs,
) -> Result<bool, CommandError> {
    let Ok(repository) = GitRepository::discover(&workspace::root(global)?) else {
        return Ok(false);
    };
    let Some(Ok(commit)) = artifact
        .revision()
        .map(|revision| repository.resolve(revision))
    else {
        return Ok(false);
    };
    if !repository
        .head_commit()
        .and_then(|head| repository.merge_base(&head, &commit))
        .is_ok_and(|base| base.id == commit.id)
    {
        return Ok(false);
    }

    let tree: Arc<dyn FileTree> = Arc::new(repository.tree(&commit)?);
    let origin = BuildOrigin {
        commit: Some(SourceCommit {
            id: commit.id.to_string(),
            tree: Arc::clone(&tree),
        }),
        created: created(commit.seconds)?,
    };
    let Ok(contents) = ArtifactContents::of(&tree, &workspace::engine, &origin, now()) else {
        return Ok(false);
    };

    let temporary =
        tempfile::tempdir().map_err(CommandError::io("create", std::env::temp_dir()))?;
    contents.write(temporary.path())?;
    Ok(Artifact::open(&ArtifactReference::newest(temporary.path()))?.digest() == artifact.digest())
}

/// Loads the caller's trusted keys and policy from the `policy` file, or else from the current
/// workspace. They never come from the artifact.
pub(crate) fn trust(
    policy: Option<&Path>,
    global: &GlobalArgs,
) -> Result<TrustPolicy, CommandError> {
    let ParsedManifest {
        manifest, has_name, ..
    } = read_settings(policy, global)?;
    let trusted_root = manifest
        .sigstore
        .trusted_root
        .as_ref()
        .map(|path| files::read(Path::new(path)))
        .transpose()?;
    // A policy for several workspaces has no name.
    let workspace = has_name.then_some(manifest.name);
    Ok(TrustPolicy {
        workspace,
        keys: manifest.keys,
        purpose: SignaturePurpose::Artifacts,
        policy: manifest.policy,
        trusted_root,
        today: today(),
    })
}

/// Loads the settings from the `policy` file, or else from `Runi.toml`. Paths in `[sigstore]` are
/// resolved against that file.
pub(crate) fn settings(
    policy: Option<&Path>,
    global: &GlobalArgs,
) -> Result<WorkspaceManifest, CommandError> {
    Ok(read_settings(policy, global)?.manifest)
}

fn read_settings(
    policy: Option<&Path>,
    global: &GlobalArgs,
) -> Result<ParsedManifest, CommandError> {
    let path = match policy {
        Some(path) => global.directory().join(path),
        None => match WorkingCopy::find(global.directory()) {
            Some(root) => root.join(manifest::FILE),
            None => {
                return Err(CommandError::usage(
                    "there is no `Runi.toml` here to define the trusted keys",
                )
                .hint(
                    "run this in a workspace, or pass `--policy FILE` with `[keys]` and `[policy]`",
                ));
            }
        },
    };
    let mut parsed = read_manifest(&path)?;
    let SigstoreSettings {
        trusted_root,
        signing_config,
    } = &mut parsed.manifest.sigstore;
    for relative in [trusted_root, signing_config].into_iter().flatten() {
        *relative = path
            .with_file_name(&*relative)
            .to_string_lossy()
            .into_owned();
    }
    Ok(parsed)
}

/// Parses a policy file. Any error is fatal, so that a typo cannot weaken the policy.
fn read_manifest(path: &Path) -> Result<ParsedManifest, CommandError> {
    let parsed = manifest::read(manifest::FILE, &files::read(path)?);
    match parsed.diagnostics.iter().find(|problem| problem.is_error()) {
        Some(problem) => {
            let help = problem
                .help
                .as_ref()
                .map_or_else(String::new, |help| format!(": {help}"));
            Err(
                CommandError::problems(format!("`{}`: {}{help}", path.display(), problem.message))
                    .explained(&problem.code),
            )
        }
        None => Ok(parsed),
    }
}

/// Opens an artifact if it satisfies the caller's policy. Otherwise prints the failed checks.
pub(crate) fn open_verified(
    reference: &ArtifactReference,
    policy: Option<&Path>,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Artifact, CommandError> {
    let reference = in_directory(reference, global);
    let artifact = Artifact::open(&reference)?;
    let verification = verify_with_policy(&reference, &artifact, policy, global)?;
    if verification.passed() {
        Ok(artifact)
    } else {
        Err(CommandError::reported(print_rejection(
            &verification,
            shell,
        )))
    }
}

/// Verifies an artifact against the policy, and checks that it is not older than the version that
/// last ran in this directory.
pub(crate) fn verify_with_policy(
    reference: &ArtifactReference,
    artifact: &Artifact,
    policy: Option<&Path>,
    global: &GlobalArgs,
) -> Result<Verification, CommandError> {
    let mut verification = verify(artifact, &trust(policy, global)?);
    let rollback = check_rollback(reference, artifact, global.directory())?;
    verification.checks.extend(rollback);
    Ok(verification)
}

/// Opens the referenced artifact, or else builds the workspace's.
pub(crate) fn open_or_build(
    reference: Option<&ArtifactReference>,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Artifact, CommandError> {
    match reference {
        Some(reference) => Ok(Artifact::open(&in_directory(reference, global))?),
        None => current(global, shell),
    }
}

/// Resolves a relative reference against the working directory.
pub(crate) fn in_directory(
    reference: &ArtifactReference,
    global: &GlobalArgs,
) -> ArtifactReference {
    reference.clone().relative_to(global.directory())
}

/// Prints the failed checks as an error.
pub(crate) fn print_rejection(verification: &Verification, shell: &Shell) -> Exit {
    let is_unsigned = verification.failed().any(|check| check.name == "signature");
    let error = CommandError::problems(format!(
        "`{}` is not verified:{}",
        verification.name,
        failed_checks(verification)
    ));
    let error = if is_unsigned {
        error.hint("`runi artifact sign` tests and signs it")
    } else {
        error
    };
    shell.error(&error.explained(NOT_VERIFIED.id));
    Exit::Problems
}

/// Lists each failed check on a new, indented line.
pub(crate) fn failed_checks(verification: &Verification) -> String {
    verification
        .failed()
        .map(|check| format!("\n  {}: {}", check.name, check.detail))
        .collect()
}
