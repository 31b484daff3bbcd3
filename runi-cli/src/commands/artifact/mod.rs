//! `runi artifact`: signs, verifies, inspects and transfers artifacts.

pub(super) mod inspect;
mod keys;
mod pack;
mod pull;
mod sbom;
mod search;
mod secure;
pub(super) mod sign;
mod verify;

use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::shell::Shell;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum ArtifactCommand {
    /// Test and sign an artifact
    Sign(sign::SignArgs),
    /// Download an artifact from a registry
    Pull(pull::PullArgs),
    /// Pack an artifact into a tar archive
    Pack(pack::PackArgs),
    /// Verify an artifact, or a signed output of a run
    Verify(verify::VerifyArgs),
    /// Show an artifact's contents, or compare two artifacts
    Inspect(inspect::InspectArgs),
    /// Search a registry for artifacts and contracts
    Search(search::SearchArgs),
    /// Export an artifact's software bill of materials (SBOM)
    #[command(subcommand)]
    Sbom(sbom::SbomCommand),
    /// Scan an artifact for vulnerabilities, leaked secrets and license violations
    Secure(secure::SecureArgs),
    /// Manage signing keys
    #[command(subcommand)]
    Keys(keys::KeysCommand),
}

impl ArtifactCommand {
    pub(super) fn exec(&self, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
        match self {
            Self::Sign(args) => sign::exec(args, global, shell),
            Self::Pull(args) => pull::exec(args, global, shell),
            Self::Pack(args) => pack::exec(args, global, shell),
            Self::Verify(args) => verify::exec(args, global, shell),
            Self::Inspect(args) => inspect::exec(args, global, shell),
            Self::Search(args) => search::exec(args, global, shell),
            Self::Sbom(command) => command.exec(global, shell),
            Self::Secure(args) => secure::exec(args, global, shell),
            Self::Keys(command) => command.exec(global, shell),
        }
    }
}
