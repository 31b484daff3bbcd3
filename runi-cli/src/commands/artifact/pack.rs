//! `runi artifact pack`: writes an artifact with its signatures to one file.

use crate::artifact::{name, open_or_build};
use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::render::text::bytes;
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_model::name::slug;
use runi_sbom::{ArtifactError, ArtifactReference};
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "\
Useful for air-gapped hosts. Every command that accepts an artifact also accepts the archive.

Examples:
  runi artifact pack
  runi artifact pack registry/orders:1.0.0 --out orders.tar")]
pub(crate) struct PackArgs {
    /// Artifact to pack (default: build the current workspace)
    #[arg(value_name = "ARTIFACT")]
    pub artifact: Option<ArtifactReference>,
    /// File to write (default: NAME-VERSION.tar)
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

pub(super) fn exec(
    args: &PackArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let artifact = open_or_build(args.artifact.as_ref(), global, shell)?;
    let version = artifact
        .version()
        .map_or_else(String::new, |version| format!("-{version}"));
    let out = args
        .out
        .clone()
        .unwrap_or_else(|| format!("{}{version}.tar", slug(artifact.name())).into());
    let path = global.directory().join(&out);
    let packed = artifact.pack()?;
    runi_state::write_file(&path, &packed).map_err(ArtifactError::io("write", &path))?;
    shell.status(
        StatusTone::Good,
        "Packed",
        &format!(
            "{} in `{}` ({})",
            name(&artifact),
            out.display(),
            bytes(packed.len() as u64)
        ),
    );
    Ok(Exit::Ok)
}
