//! `runi cluster check-plans`: recompiles an uploaded artifact. Only servers start it, in a slice.

use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::workspace;
use clap::Args;
use runi_sbom::{Artifact, ArtifactReference, check_plans};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct CheckPlansArgs {
    pub archive: PathBuf,
}

pub(super) fn exec(args: &CheckPlansArgs, global: &GlobalArgs) -> Result<Exit, CommandError> {
    let archive = global.directory().join(&args.archive);
    let artifact = Artifact::open(&ArtifactReference::newest(archive))?;
    check_plans(&artifact, &workspace::engine)?;
    Ok(Exit::Ok)
}
