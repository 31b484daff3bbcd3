//! `runi contract …`: one file per subcommand.

mod bump;
mod changelog;
mod export;
mod generate;
mod hash;
mod history;
mod rollback;
mod validate;

use crate::cli::GlobalArgs;
use crate::cli::values::ArgValueError;
use crate::error::{CommandError, Exit};
use crate::shell::Shell;
use crate::workspace::require_readable;
use clap::Subcommand;
use runi_lang::check::ContractEntry;
use runi_lang::workspace::{CheckReport, Workspace};
use runi_model::diagnostics::nearest;

#[derive(Debug, Subcommand)]
pub(crate) enum ContractCommand {
    /// Check contracts, or a data file against a contract
    Validate(validate::ContractValidateArgs),
    /// Print the hash of each contract
    Hash(hash::ContractHashArgs),
    /// Generate contracts from source code, schemas or data files
    #[command(visible_alias = "import")]
    Gen(generate::ContractGenArgs),
    /// Export contracts to another format
    Export(export::ContractExportArgs),
    /// List the versions of a contract in git
    History(history::ContractHistoryArgs),
    /// Restore an earlier version of a contract
    Rollback(rollback::ContractRollbackArgs),
    /// Bump the versions of changed contracts
    Bump(bump::ContractBumpArgs),
    /// Generate a changelog
    Changelog(changelog::ChangelogArgs),
}

impl ContractCommand {
    pub(super) fn exec(&self, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
        match self {
            Self::Validate(args) => validate::exec(args, global, shell),
            Self::Hash(args) => hash::exec(args, global, shell),
            Self::Gen(args) => generate::exec(args, global, shell),
            Self::Export(args) => export::exec(args, global, shell),
            Self::History(args) => history::exec(args, global, shell),
            Self::Rollback(args) => rollback::exec(args, global, shell),
            Self::Bump(args) => bump::exec(args, global, shell),
            Self::Changelog(args) => changelog::exec(args, global, shell),
        }
    }
}

/// The contract with this name, or all contracts.
pub(super) fn select(
    workspace: &Workspace,
    report: &CheckReport,
    name: Option<&str>,
) -> Result<Vec<ContractEntry>, CommandError> {
    let found = |name: &str| {
        workspace
            .contracts()
            .into_iter()
            .find(|entry| entry.binding.contract.name == name)
    };
    if let Some(entry) = name.and_then(found) {
        return Ok(vec![entry]);
    }

    require_readable(report, ".contract")?;
    let all = workspace.contracts();
    let Some(name) = name else { return Ok(all) };

    let names: Vec<&str> = all
        .iter()
        .map(|entry| entry.binding.contract.name.as_str())
        .collect();
    let hint = match nearest(name, names.iter().copied()) {
        Some(near) => format!("did you mean `{near}`?"),
        None if names.is_empty() => {
            "the workspace has no contracts; `runi contract gen` generates one from a file"
                .to_owned()
        }
        None => format!("the contracts are {}", names.join(", ")),
    };
    Err(CommandError::usage(format!("there is no contract `{name}`")).hint(hint))
}

/// Parses the name of a format for clap.
fn parse_format<F: Copy>(
    text: &str,
    formats: &[F],
    name: fn(F) -> &'static str,
) -> Result<F, ArgValueError> {
    if let Some(format) = formats.iter().find(|format| name(**format) == text) {
        return Ok(*format);
    }
    let names: Vec<&str> = formats.iter().map(|format| name(*format)).collect();
    Err(match nearest(text, names.iter().copied()) {
        Some(near) => ArgValueError::Misspelled(near.to_owned()),
        None => ArgValueError::UnknownChoice(names),
    })
}
