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

use crate::cli::Global;
use crate::error::{CommandError, Exit};
use crate::shell::Shell;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum ArtifactCommand {
    /// Test the artifact of the workspace, and sign it
    Sign(sign::SignArgs),
    /// Copy an artifact from a registry
    Pull(pull::PullArgs),
    /// Write an artifact to one file
    Pack(pack::PackArgs),
    /// Check an artifact and its signatures
    Verify(verify::VerifyArgs),
    /// Show what is in an artifact, or compare two
    Inspect(inspect::InspectArgs),
    /// Find artifacts and contracts in a registry
    Search(search::SearchArgs),
    /// Print the bill of materials of an artifact
    #[command(subcommand)]
    Sbom(sbom::SbomCommand),
    /// Look for vulnerabilities, secrets and licences in an artifact
    Secure(secure::SecureArgs),
    /// Create, list, replace and revoke keys for signing
    #[command(subcommand)]
    Keys(keys::KeysCommand),
}

impl ArtifactCommand {
    pub(super) fn exec(&self, global: &Global, shell: &Shell) -> Result<Exit, CommandError> {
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
