//! `runi contract catalog`: lists contracts with owner, version and fields.

use super::all_contracts;
use crate::cli::Global;
use crate::error::{CommandError, Exit};
use crate::render::catalog::{CatalogEntry, to_html, to_json, to_text};
use crate::shell::Shell;
use crate::workspace;
use clap::{Args, ValueEnum};

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  runi contract catalog\n  runi contract catalog --format html > catalog.html"
)]
pub(crate) struct ContractCatalogArgs {
    /// Output format
    #[arg(long, value_enum, default_value_t = CatalogFormat::Human, value_name = "FORMAT")]
    pub format: CatalogFormat,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum CatalogFormat {
    /// Text
    Human,
    /// JSON
    Json,
    /// An HTML page
    Html,
}

pub(super) fn exec(
    args: &ContractCatalogArgs,
    global: &Global,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let (workspace, report) = workspace::check(global)?;
    let contracts: Vec<CatalogEntry> = all_contracts(&workspace, &report)?
        .into_iter()
        .map(|entry| CatalogEntry::new(entry, &workspace))
        .collect();
    match args.format {
        CatalogFormat::Human => shell.print(to_text(&contracts).trim_end()),
        CatalogFormat::Json => shell.print_json(&to_json(&contracts))?,
        CatalogFormat::Html => shell.print(&to_html(&workspace.manifest().name, &contracts)),
    }
    Ok(Exit::Ok)
}
