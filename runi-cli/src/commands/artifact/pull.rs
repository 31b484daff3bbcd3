//! `runi artifact pull`: copies an artifact from a registry.

use crate::artifact::{describe, in_directory, name};
use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_model::name::slug;
use runi_sbom::{Artifact, ArtifactError, ArtifactLocation, ArtifactReference, OciLayout};
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "\
Signatures are downloaded too, and verified by `runi run --artifact`. The target directory keeps \
only this version.

Examples:
  runi artifact pull registry/orders
  runi artifact pull registry/orders:1.0.0 --out artifacts/orders")]
pub(crate) struct PullArgs {
    /// Artifact to copy: DIR, DIR:VERSION, DIR@sha256:DIGEST or oci://HOST/REPOSITORY
    #[arg(value_name = "ARTIFACT")]
    pub artifact: ArtifactReference,
    /// Target directory (default: the artifact's name)
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

pub(super) fn exec(
    args: &PullArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let reference = in_directory(&args.artifact, global);
    let out = match (&args.out, &reference.location) {
        (Some(out), _) => global.directory().join(out),
        (None, ArtifactLocation::Directory(_)) => global
            .directory()
            .join(slug(Artifact::open(&reference)?.name())),
        (None, ArtifactLocation::Registry { repository, .. }) => global
            .directory()
            .join(repository.rsplit('/').next().unwrap_or(repository)),
    };

    let is_created = !out.exists();
    let pulled = reference.pull(&OciLayout::create(&out)?);
    // Another command may be using the directory by now. An empty layout has one file.
    let is_empty = || std::fs::read_dir(&out).is_ok_and(|entries| entries.count() == 1);
    if is_created && matches!(pulled, Err(ArtifactError::NotFound(_))) && is_empty() {
        std::fs::remove_dir_all(&out).map_err(CommandError::io("remove", &out))?;
    }
    let (artifact, is_new) = pulled?;

    if args.format == DataFormat::Json {
        shell.print_json(&describe(
            &artifact,
            &ArtifactLocation::Directory(out.clone()),
        ))?;
    }

    let word = if is_new { "Pulled" } else { "Unchanged" };
    shell.status(
        StatusTone::Good,
        word,
        &format!("{} in `{}`", name(&artifact), out.display()),
    );
    Ok(Exit::Ok)
}
