//! `runi contract hash`: prints the hashes of contracts.

use super::select;
use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::shell::Shell;
use crate::workspace;
use clap::Args;
use std::collections::BTreeMap;

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  runi contract hash\n  runi contract hash Order --format json")]
pub(crate) struct ContractHashArgs {
    /// Contract to hash (default: all)
    #[arg(value_name = "CONTRACT")]
    pub name: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

pub(super) fn exec(
    args: &ContractHashArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let (workspace, report) = workspace::check(global)?;
    let entries = select(&workspace, &report, args.name.as_deref())?;
    let hashes: Vec<(&str, &str)> = entries
        .iter()
        .map(|entry| {
            (
                entry.binding.contract.name.as_str(),
                entry.binding.hash.as_str(),
            )
        })
        .collect();

    match args.format {
        DataFormat::Human => {
            let lines: Vec<String> = hashes
                .iter()
                .map(|(name, hash)| format!("{hash}  {name}"))
                .collect();
            shell.print(&lines.join("\n"));
        }
        DataFormat::Json => shell.print_json(&BTreeMap::from_iter(hashes))?,
    }
    Ok(Exit::Ok)
}
