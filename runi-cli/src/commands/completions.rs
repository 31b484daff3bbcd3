//! `runi completions`: prints a completion script for a shell.

use crate::cli::Cli;
use crate::error::{CommandError, Exit};
use crate::shell::Shell;
use clap::Args;
use clap::CommandFactory;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi completions bash > ~/.local/share/bash-completion/completions/runi")]
pub(crate) struct CompletionsArgs {
    /// Shell
    #[arg(value_enum)]
    pub shell: clap_complete::Shell,
}

pub(super) fn exec(args: &CompletionsArgs, shell: &Shell) -> Result<Exit, CommandError> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "runi", &mut script);
    shell.print(&String::from_utf8_lossy(&script));
    Ok(Exit::Ok)
}
