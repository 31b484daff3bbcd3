//! `runi cluster gitops build`: builds a signed artifact from a commit. Only servers start it, in a
//! slice.
//!
//! It reads git objects from `repository` without checking them out, and prints a new public key, a
//! line break and the archive.

use crate::cli::{DiagnosticFormat, GlobalArgs};
use crate::commands::artifact::inspect::compare;
use crate::commands::artifact::sign::test_and_sign;
use crate::comparison::now;
use crate::error::{CommandError, Exit};
use crate::render::diff::to_text;
use crate::shell::Shell;
use crate::workspace;
use clap::Args;
use runi_diff::git::{CodeOwners, GitRepository};
use runi_lang::workspace::manifest::{self, TrustRequirement};
use runi_lang::workspace::{CheckReport, FileTree};
use runi_sbom::{
    Artifact, ArtifactContents, ArtifactReference, ArtifactSigner, BuildOrigin, ContentsError,
    Provenance, SigningKey, SourceCommit,
};
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

const BUILDER: &str = "urn:runi:builder:gitops";

#[derive(Debug, Args)]
pub(crate) struct GitopsBuildArgs {
    pub commit: String,
    /// Repository URL to record in the provenance
    #[arg(long)]
    pub url: String,
    /// Directory of the workspace in the commit
    #[arg(long)]
    pub path: String,
    /// Name that the workspace must have
    #[arg(long)]
    pub workspace: String,
    /// Archive of the artifact that the cluster runs
    #[arg(long)]
    pub running: Option<PathBuf>,
    /// Archive of the artifact of the commit that was applied last
    #[arg(long)]
    pub accepted: Option<PathBuf>,
}

pub(super) fn exec(
    args: &GitopsBuildArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let repository = GitRepository::discover(&global.directory().join("repository"))?;
    let commit = repository.resolve(&args.commit)?;
    let tree: Arc<dyn FileTree> = Arc::new(repository.tree(&commit)?.other_workspace(&args.path));
    if tree.stat(manifest::FILE).is_none() {
        let message = format!(
            "the commit has no `{}`",
            PathBuf::from(&args.path).join(manifest::FILE).display()
        );
        return Err(CommandError::problems(message).hint(
            "`--subdirectory` of `runi cluster gitops add` names the directory of the workspace",
        ));
    }

    let origin = BuildOrigin {
        commit: Some(SourceCommit {
            id: commit.id.to_string(),
            tree: Arc::clone(&tree),
        }),
        created: commit.seconds,
    };
    let contents = match ArtifactContents::of(&tree, &workspace::engine, &origin, now()) {
        Err(ContentsError::Problems {
            environment,
            errors,
            sources,
        }) => {
            workspace::print_diagnostics(
                &CheckReport {
                    diagnostics: errors,
                    sources,
                    ..CheckReport::default()
                },
                DiagnosticFormat::Concise,
                "",
                shell,
            );
            return Err(CommandError::problems(format!(
                "the workspace has errors in the environment `{environment}`"
            )));
        }
        contents => contents?,
    };

    let layout = tempfile::tempdir().map_err(CommandError::io("create", std::env::temp_dir()))?;
    contents.write(layout.path())?;
    let artifact = Artifact::open(&ArtifactReference::newest(layout.path()))?;
    if artifact.name() != args.workspace {
        let message = format!(
            "the commit has the workspace `{}`, but the branch is tracked for `{}`",
            artifact.name(),
            args.workspace
        );
        return Err(CommandError::problems(message));
    }

    if let Some(running) = &args.running {
        let open = |path: &PathBuf| {
            Artifact::open(&ArtifactReference::newest(global.directory().join(path)))
        };
        // As in a pull request, a commit cannot appoint its own approvers.
        let parent = repository
            .resolve(&format!("{}^", commit.id))
            .unwrap_or(commit);
        let owners = repository
            .tree(&parent)?
            .other_workspace(&args.path)
            .code_owners()?;
        check_changes(
            &open(running)?,
            args.accepted.as_ref().map(open).transpose()?.as_ref(),
            &artifact,
            owners,
            shell,
        )?;
    }

    let key = SigningKey::generate();
    let public = key.public().to_base64();
    let signer = ArtifactSigner::Key(key);
    test_and_sign(&artifact, &signer, global, shell)?;
    artifact.attach(
        &Provenance {
            builder: BUILDER.to_owned(),
            repository: Some(args.url.clone()),
        }
        .statement(&artifact)?,
        &signer,
    )?;

    let output = [public.as_bytes(), b"\n", &artifact.pack()?].concat();
    let mut stdout = std::io::stdout().lock();
    stdout
        .write_all(&output)
        .and_then(|()| stdout.flush())
        .map_err(CommandError::io("write", "the standard output"))?;
    Ok(Exit::Ok)
}

/// Rejects the changes that `runi diff` denies, if the policy of any of these versions requires it.
/// A commit therefore cannot disable the check for itself.
fn check_changes(
    running: &Artifact,
    accepted: Option<&Artifact>,
    artifact: &Artifact,
    owners: CodeOwners,
    shell: &Shell,
) -> Result<(), CommandError> {
    let demands = |artifact: &Artifact| -> Result<bool, CommandError> {
        let text = artifact.files()?.remove(manifest::FILE).unwrap_or_default();
        Ok(
            manifest::read(manifest::FILE, &String::from_utf8_lossy(&text))
                .manifest
                .policy
                .require
                .contains(&TrustRequirement::Changes),
        )
    };

    if !demands(running)? && !demands(artifact)? && !accepted.map_or(Ok(false), demands)? {
        return Ok(());
    }

    let diff = compare(running, artifact, owners)?;
    if !diff.is_denied() {
        return Ok(());
    }

    shell.print(
        "`[policy]` requires `changes`, and a change since the version that runs is denied:",
    );
    shell.print(&to_text(&diff, shell, false));
    Err(CommandError::problems("a change is denied")
        .hint("correct it, or accept it as `runi diff` says"))
}
