//! `runi privacy`: shows where sensitive fields go, and the record of processing activities.

mod decrypt;
pub(super) mod erase;

use crate::cli::{DataFormat, GlobalArgs};
use crate::comparison;
use crate::error::{CommandError, Exit};
use crate::render::privacy::{to_html, to_text};
use crate::shell::Shell;
use crate::workspace;
use clap::{Args, Subcommand, ValueEnum};
use runi_lang::privacy::PrivacyReport;

#[derive(Debug, Args)]
#[command(after_help = "\
Without a subcommand, shows where sensitive fields flow and prints the record of processing \
activities (GDPR Article 30). Set controller, officer, purpose, subjects, recipients, transfers \
and measures under [privacy] in Runi.toml or in a herd.

Examples:
  runi privacy
  runi privacy --env prod --format html > privacy.html")]
pub(crate) struct PrivacyArgs {
    #[command(subcommand)]
    pub command: Option<PrivacyCommand>,
    /// Output format
    #[arg(long, value_enum, default_value_t = PrivacyFormat::Human, value_name = "FORMAT")]
    pub format: PrivacyFormat,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum PrivacyFormat {
    /// Text
    Human,
    /// JSON
    Json,
    /// An HTML page
    Html,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PrivacyCommand {
    /// Print an output with its encrypted fields in plain text
    Decrypt(decrypt::DecryptArgs),
    /// Erase a data subject's rows from all outputs
    Erase(erase::EraseArgs),
}

impl PrivacyCommand {
    pub(super) fn exec(&self, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
        match self {
            Self::Decrypt(args) => decrypt::exec(args, global, shell),
            Self::Erase(args) => erase::exec(args, global, shell),
        }
    }
}

pub(super) fn exec(
    args: &PrivacyArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    if let Some(command) = &args.command {
        return command.exec(global, shell);
    }

    let error_format = match args.format {
        PrivacyFormat::Json => DataFormat::Json,
        _ => DataFormat::Human,
    };
    let (mut workspace, pipelines) = workspace::select_pipelines(global, &[], error_format, shell)?;
    let checked = workspace.check(workspace::engine)?;
    let report = PrivacyReport::new(&workspace, &pipelines, &checked, comparison::today());
    match args.format {
        PrivacyFormat::Human => shell.print(to_text(&report).trim_end()),
        PrivacyFormat::Json => shell.print_json(&report)?,
        PrivacyFormat::Html => shell.print(&to_html(&report)),
    }
    Ok(Exit::Ok)
}
