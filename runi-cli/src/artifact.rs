//! The artifact of the workspace, artifacts that people name, and the keys and the policy to verify
//! them with.

use crate::cli::{DiagnosticFormat, GlobalArgs};
use crate::comparison::{now, today};
use crate::error::{CommandError, Exit};
use crate::files;
use crate::render::text::{elapsed, plural};
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use runi_diff::git::{GitError, GitRepository};
use runi_lang::workspace::manifest::{ParsedManifest, SignaturePurpose, SigstoreSettings};
use runi_lang::workspace::{
    CheckReport, FileTree, WorkingCopy, Workspace, WorkspaceManifest, manifest,
};
use runi_model::diagnostics::artifacts::NOT_VERIFIED;
use runi_model::ir::Pipeline;
use runi_model::name::slug;
use runi_model::scalar::SemanticVersion;
use runi_sbom::{
    Artifact, ArtifactContents, ArtifactError, ArtifactLocation, ArtifactReference, BuildInputs,
    BuildOrigin, ContentsError, SourceCommit, TrustPolicy, Verification, VerificationCheck,
    VersionSelector, verify,
};
use std::path::{Path, PathBuf};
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

/// The artifact of the workspace, built if anything has changed. If the workspace has errors,
/// prints them and fails.
pub(crate) fn current(global: &GlobalArgs, shell: &Shell) -> Result<Artifact, CommandError> {
    let start = Instant::now();
    let root = workspace::root(global)?;
    let tree: Arc<dyn FileTree> = Arc::new(WorkingCopy::new(&root));

    // Finding the repository takes only one core. Another one creates the engine meanwhile.
    drop(std::thread::Builder::new().spawn(workspace::engine));
    let origin = origin(&root)?;
    let layout = runi_state::create_directory(&root, "artifact")?;

    let inputs = BuildInputs {
        root: &root,
        tree: &*tree,
        origin: &origin,
        today: today(),
    };
    if let Some(artifact) = inputs.fresh(&layout) {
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
            let exit = workspace::exit_of_errors(&errors);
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
    inputs.remember(contents.inputs, &artifact)?;

    let files = plural(contents.files as u64, "file");
    shell.status(
        StatusTone::Good,
        "Built",
        &format!("{} from {files} in {}", name(&artifact), elapsed(start)),
    );
    Ok(artifact)
}

/// Such as `orders 1.2.0 (sha256:3f2a91c0ffee)`.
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

/// What scripts want to know about an artifact in a place.
pub(crate) fn describe(artifact: &Artifact, location: &ArtifactLocation) -> serde_json::Value {
    let location = location.to_string();
    serde_json::json!({ "name": artifact.name(), "version": artifact.version(), "digest": artifact.digest(), "place": location })
}

/// The commit of the workspace, and the time that counts as the time of the build.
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

/// `SOURCE_DATE_EPOCH`, or else the time of the commit.
fn created(commit: i64) -> Result<i64, CommandError> {
    let Ok(text) = std::env::var("SOURCE_DATE_EPOCH") else {
        return Ok(commit);
    };
    text.parse().map_err(|_| {
        CommandError::usage(format!("`SOURCE_DATE_EPOCH` is `{text}`"))
            .hint("use a number of seconds since 1970, or unset the variable")
    })
}

/// Whether an artifact has exactly the bytes that its commit gives. `false` if `HEAD` does not
/// contain this commit, because a repository also has the commits of branches that nobody has
/// reviewed.
pub(crate) fn comes_from_its_commit(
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

/// The keys and the policy of the caller: those of a file, or else those of the workspace in the
/// selected directory. Never those of the artifact.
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

/// The settings in the file of a policy, or else in `Runi.toml`. The paths in `[sigstore]` are
/// absolute.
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
                    "there is no `Runi.toml` here that says what is trusted",
                )
                .hint(
                    "run this in the workspace; where there is none, `--policy FILE` names \
                         a file with `[keys]` and `[policy]`",
                ));
            }
        },
    };
    let mut reading = read_manifest(&path)?;
    let SigstoreSettings {
        trusted_root,
        signing_config,
    } = &mut reading.manifest.sigstore;
    for relative in [trusted_root, signing_config].into_iter().flatten() {
        *relative = path
            .with_file_name(&*relative)
            .to_string_lossy()
            .into_owned();
    }
    Ok(reading)
}

/// A mistake in the policy must not weaken it.
fn read_manifest(path: &Path) -> Result<ParsedManifest, CommandError> {
    let reading = manifest::read(manifest::FILE, &files::read(path)?);
    match reading
        .diagnostics
        .iter()
        .find(|problem| problem.is_error())
    {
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
        None => Ok(reading),
    }
}

/// Opens an artifact, if it fulfils the policy of the caller. Otherwise prints the failed checks.
pub(crate) fn open_verified(
    reference: &ArtifactReference,
    policy: Option<&Path>,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Artifact, CommandError> {
    let reference = in_directory(reference, global);
    let artifact = Artifact::open(&reference)?;
    let verification = verify_here(&reference, &artifact, policy, global)?;
    if verification.passed() {
        Ok(artifact)
    } else {
        Err(CommandError::reported(refuse(&verification, shell)))
    }
}

/// Compares an artifact with the policy, and with the version that ran in this directory. A
/// registry could hide newer ones.
pub(crate) fn verify_here(
    reference: &ArtifactReference,
    artifact: &Artifact,
    policy: Option<&Path>,
    global: &GlobalArgs,
) -> Result<Verification, CommandError> {
    let mut verification = verify(artifact, &trust(policy, global)?);

    if reference.selector == VersionSelector::Newest
        && let Some(last) = last_run(artifact, global.directory())?
    {
        let passed = artifact.parsed_version() >= Some(last);
        let (version, name) = match artifact.parsed_version() {
            Some(version) => (version.to_string(), format!("{reference}:{version}")),
            None => (
                "without a version".to_owned(),
                format!("{reference}@{}", artifact.digest()),
            ),
        };
        let way_back = if passed {
            String::new()
        } else {
            format!("; to go back, name the version: `{name}`")
        };

        verification.checks.push(VerificationCheck {
            name: "version",
            passed,
            detail: format!("it is {version}, and {last} ran here before{way_back}"),
        });
    }

    Ok(verification)
}

/// The artifact with this name, or else that of the workspace.
pub(crate) fn given_or_current(
    reference: Option<&ArtifactReference>,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Artifact, CommandError> {
    match reference {
        Some(reference) => Ok(Artifact::open(&in_directory(reference, global))?),
        None => current(global, shell),
    }
}

/// A relative reference starts at the selected directory.
pub(crate) fn in_directory(
    reference: &ArtifactReference,
    global: &GlobalArgs,
) -> ArtifactReference {
    reference.clone().relative_to(global.directory())
}

/// Prints the failed checks as an error.
pub(crate) fn refuse(verification: &Verification, shell: &Shell) -> Exit {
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

/// Writes the files of an artifact to a directory.
pub(crate) fn unpack(artifact: &Artifact, directory: &Path) -> Result<(), CommandError> {
    for (path, bytes) in artifact.files()? {
        let path: PathBuf = directory.join(path);
        if let Some(parent) = path.parent() {
            std::fs::create_dir_all(parent).map_err(ArtifactError::io("create", parent))?;
        }
        std::fs::write(&path, bytes).map_err(ArtifactError::io("write", &path))?;
    }
    Ok(())
}

/// Replaces pipelines by those that were compiled when the artifact was built, so that exactly what
/// was tested runs. With other values of variables, there are none.
pub(crate) fn use_plan(
    artifact: &Artifact,
    workspace: &Workspace,
    pipelines: &mut [Pipeline],
) -> Result<(), CommandError> {
    let plan = artifact
        .plan(&workspace.environment().name)?
        .unwrap_or_default();

    for pipeline in pipelines {
        if let Some(built) = plan.iter().find(|built| built.slug == pipeline.slug) {
            pipeline.clone_from(built);
        }

        // A plan has only the digests of its plugins. If the artifact has other files, the plugin
        // cannot start.
        for plugin in pipeline.plugins_mut() {
            if let Some(installed) = workspace
                .environment()
                .plugins
                .iter()
                .find(|installed| installed.plugin == *plugin)
            {
                *plugin = Arc::clone(&installed.plugin);
            }
        }
    }

    Ok(())
}

/// The file below `.runi` with the version that ran last.
fn last_run_file(artifact: &Artifact) -> String {
    format!("newest/{}", slug(artifact.name()))
}

/// The version of this workspace that ran last in a directory.
fn last_run(artifact: &Artifact, root: &Path) -> Result<Option<SemanticVersion>, CommandError> {
    let path = runi_state::readable_path(root, &last_run_file(artifact))?;
    if !path.exists() {
        return Ok(None);
    }
    runi_state::check_file(&path)?;
    files::read(&path)?.trim().parse().map(Some).map_err(|_| {
        CommandError::problems(format!(
            "`{}` is damaged: it should contain the newest version that ran here",
            path.display()
        ))
        .hint("write this version, such as `1.2.0`, to the file")
    })
}

/// Remembers the version that runs, also an older one: whoever goes back by name wants to stay
/// there.
pub(crate) fn remember_run(artifact: &Artifact, root: &Path) -> Result<(), CommandError> {
    match artifact.parsed_version() {
        Some(version) if last_run(artifact, root)? != Some(version) => files::write(
            &runi_state::writable_path(root, &last_run_file(artifact))?,
            &version.to_string(),
        ),
        _ => Ok(()),
    }
}

/// Lists each failed check on a new, indented line.
pub(crate) fn failed_checks(verification: &Verification) -> String {
    verification
        .failed()
        .map(|check| format!("\n  {}: {}", check.name, check.detail))
        .collect()
}
