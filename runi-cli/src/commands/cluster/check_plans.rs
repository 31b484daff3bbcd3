//! `runi cluster check-plans`: recompiles an uploaded artifact. Only servers start it, in a slice.

use crate::cli::GlobalArgs;
use crate::cli::values::key_value;
use crate::error::{CommandError, Exit};
use crate::workspace;
use clap::Args;
use runi_sbom::CompiledArtifact;
use runi_sbom::{Artifact, ArtifactReference, check_plans};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct CheckPlansArgs {
    pub archive: PathBuf,
    /// Compile one environment with overridden variables instead
    #[arg(long = "override", value_name = "NAME=VALUE", value_parser = key_value)]
    pub overrides: Vec<(String, String)>,
}

pub(super) fn exec(args: &CheckPlansArgs, global: &GlobalArgs) -> Result<Exit, CommandError> {
    let archive = global.directory().join(&args.archive);
    let artifact = Artifact::open(&ArtifactReference::newest(archive))?;
    if args.overrides.is_empty() {
        check_plans(&artifact, &workspace::engine)?;
    } else {
        // Only the resource limits matter. The server reports errors when it compiles this again.
        let (environment, variables) = (global.environment(), args.overrides.clone());
        let _ = CompiledArtifact::of(&artifact, &environment, variables, &workspace::engine);
    }
    Ok(Exit::Ok)
}
