//! `runi artifact sbom`: the bill of materials of an artifact.

use crate::artifact::open_or_build;
use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::shell::Shell;
use clap::{Args, Subcommand, ValueEnum};
use runi_sbom::ArtifactReference;

#[derive(Debug, Subcommand)]
pub(crate) enum SbomCommand {
    /// Print the SBOM: Runi and its crates, contracts and datasets
    Export(SbomExportArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi artifact sbom export > orders.cdx.json
  runi artifact sbom export .runi/artifact --format spdx")]
pub(crate) struct SbomExportArgs {
    /// Artifact to describe (default: build the current workspace)
    #[arg(value_name = "ARTIFACT")]
    pub artifact: Option<ArtifactReference>,
    /// Output format
    #[arg(long, value_enum, default_value_t = SbomFormat::Cyclonedx, value_name = "FORMAT")]
    pub format: SbomFormat,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum SbomFormat {
    /// CycloneDX 1.6
    Cyclonedx,
    /// SPDX 2.3
    Spdx,
}

impl SbomCommand {
    pub(super) fn exec(&self, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
        let Self::Export(args) = self;
        let artifact = open_or_build(args.artifact.as_ref(), global, shell)?;
        let layer = match args.format {
            SbomFormat::Cyclonedx => "sbom.cdx.json",
            SbomFormat::Spdx => "sbom.spdx.json",
        };
        shell.print_json(&serde_json::from_slice::<serde_json::Value>(
            &artifact.read(layer)?,
        )?)?;
        Ok(Exit::Ok)
    }
}
