//! `runi artifact inspect`: shows what is in an artifact, or compares two.

use crate::artifact::{in_directory, name, open_or_build};
use crate::cli::{DataFormat, GlobalArgs};
use crate::comparison::today;
use crate::error::{CommandError, Exit};
use crate::render::diff::{summary, to_text};
use crate::render::text::{bytes, table};
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_diff::git::CodeOwners;
use runi_diff::render::json as diff_json;
use runi_diff::{CompareOptions, SidePair, WorkspaceDiff};
use runi_lang::workspace::{FileTree, MemoryTree};
use runi_sbom::{Artifact, ArtifactReference};
use serde_json::json;
use std::sync::Arc;

#[derive(Debug, Args)]
#[command(after_help = "\
An artifact is referenced by its OCI image layout: DIR, DIR:VERSION or DIR@sha256:DIGEST.

Given two artifacts, prints a diff and exits with 3 if they differ.

Examples:
  runi artifact inspect
  runi artifact inspect registry/orders:1.0.0
  runi artifact inspect registry/orders:1.0.0 .runi/artifact")]
pub(crate) struct InspectArgs {
    /// Artifact to show (default: build the current workspace)
    #[arg(value_name = "ARTIFACT")]
    pub artifact: Option<ArtifactReference>,
    /// Newer artifact to compare with
    #[arg(value_name = "OTHER")]
    pub other: Option<ArtifactReference>,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

pub(super) fn exec(
    args: &InspectArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let artifact = open_or_build(args.artifact.as_ref(), global, shell)?;

    if let Some(other) = &args.other {
        let other = Artifact::open(&in_directory(other, global))?;
        let diff = compare(&artifact, &other, CodeOwners::default())?;
        match args.format {
            DataFormat::Json => shell.print(&diff_json(&diff)),
            DataFormat::Human => shell.print(&to_text(&diff, shell, global.verbose > 0)),
        }
        shell.status(StatusTone::Note, "Compared", &summary(&diff));

        if !diff.differs() && !artifact.has_same_workspace(&other) {
            shell.warn(
                "other files or compiled scenarios differ; another version of Runi may \
                 have built one of them",
            );
            return Ok(Exit::Differences);
        }
        return Ok(if diff.differs() {
            Exit::Differences
        } else {
            Exit::Ok
        });
    }

    let files = artifact.files()?;
    if args.format == DataFormat::Json {
        let layers: Vec<_> = artifact
            .layers()
            .iter()
            .map(|layer| {
                json!({
                    "name": layer.title(),
                    "digest": layer.digest,
                    "size": layer.size,
                })
            })
            .collect();
        let files: Vec<_> = files
            .iter()
            .map(|(path, bytes)| json!({ "path": path, "size": bytes.len() }))
            .collect();
        shell.print_json(&json!({
            "name": artifact.name(),
            "version": artifact.version(),
            "digest": artifact.digest(),
            "commit": artifact.revision(),
            "uncommitted": artifact.has_uncommitted_files(),
            "builder": artifact.builder(),
            "layers": layers,
            "files": files,
        }))?;
        return Ok(Exit::Ok);
    }

    let commit = artifact.revision().map_or_else(
        || "no commit".to_owned(),
        |revision| format!("commit {revision}"),
    );
    let changed = if artifact.has_uncommitted_files() {
        ", with uncommitted changes"
    } else {
        ""
    };
    shell.print(&format!(
        "{}\n  {}\n  {commit}{changed}\n  built by {}\n",
        name(&artifact),
        artifact.digest(),
        artifact.builder()
    ));

    let mut rows = Vec::new();
    for layer in artifact.layers() {
        rows.push(vec![layer.title().to_owned(), bytes(layer.size)]);
        if layer.title() == "workspace.tar" {
            rows.extend(
                files
                    .iter()
                    .map(|(path, content)| vec![format!("  {path}"), bytes(content.len() as u64)]),
            );
        }
    }
    shell.print(&table(&["name", "size"], &[false, true], &rows));
    Ok(Exit::Ok)
}

/// Compares the workspaces of two artifacts.
pub(crate) fn compare(
    before: &Artifact,
    after: &Artifact,
    owners: CodeOwners,
) -> Result<WorkspaceDiff, CommandError> {
    let side = |artifact: &Artifact| -> Result<(String, Arc<dyn FileTree>), CommandError> {
        Ok((name(artifact), Arc::new(MemoryTree::new(artifact.files()?))))
    };
    let mut pair = SidePair::of_trees(side(before)?, side(after)?)?;
    pair.owners = owners;
    Ok(runi_diff::compare(
        &pair,
        &CompareOptions {
            today: today(),
            history: None,
            make_engine: &workspace::engine,
        },
    )?)
}
