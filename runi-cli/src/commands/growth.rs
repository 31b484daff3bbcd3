//! The options of `runi up` with which a cluster adds and removes machines, and what `runi cluster status` says about them.

use crate::error::CommandError;
use crate::render::text::table;
use crate::shell::Shell;
use clap::Args;
use runi_api::v1::{self as api, AddedMachine};
use runi_cluster::Growth;
use std::time::Duration;

#[derive(Debug, Args)]
#[command(next_help_heading = "Growing")]
pub(crate) struct GrowthArgs {
    /// Shell command that starts an agent with the name $RUNI_MACHINE; its input is the token for --join
    #[arg(long, value_name = "COMMAND", requires_all = ["remove_command", "max_added"])]
    pub add_command: Option<String>,
    /// Shell command that ends the machine $RUNI_MACHINE, and succeeds if there is none
    #[arg(long, value_name = "COMMAND", requires = "add_command")]
    pub remove_command: Option<String>,
    /// Added machines that the cluster keeps, even if they are idle
    #[arg(long, value_name = "N", default_value = "0", requires = "add_command")]
    pub min_added: u16,
    /// Greatest number of added machines
    #[arg(long, value_name = "N", requires = "add_command")]
    pub max_added: Option<u16>,
    /// How long a run waits for a machine before one is added
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = duration, requires = "add_command")]
    pub add_after: Duration,
    /// How long an added machine is idle before it is removed
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration, requires = "add_command")]
    pub remove_after: Duration,
    /// How long a command may take, and an added machine to connect
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration, requires = "add_command")]
    pub command_timeout: Duration,
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    text.parse()
        .map(|duration: runi_model::scalar::Duration| Duration::from_millis(duration.ms))
}

impl GrowthArgs {
    pub(super) fn growth(&self) -> Result<Option<Growth>, CommandError> {
        let (Some(add), Some(remove), Some(max)) = (
            self.add_command.clone(),
            self.remove_command.clone(),
            self.max_added,
        ) else {
            return Ok(None);
        };
        if self.min_added > max {
            return Err(CommandError::usage(format!(
                "`--min-added` ({}) is more than `--max-added` ({max})",
                self.min_added
            )));
        }
        Ok(Some(Growth {
            add,
            remove,
            min: self.min_added.into(),
            max: max.into(),
            add_after: self.add_after,
            remove_after: self.remove_after,
            timeout: self.command_timeout,
        }))
    }
}

pub(super) fn print(growth: &api::Growth, shell: &Shell) {
    if !growth.machines.is_empty() {
        let row = |machine: &AddedMachine| {
            vec![
                machine.name.clone(),
                machine.phase().as_str_name().to_lowercase(),
            ]
        };
        shell.print("");
        shell.print(&table(
            &["added", "state"],
            &[],
            &growth.machines.iter().map(row).collect::<Vec<_>>(),
        ));
    }
    if !growth.problem.is_empty() {
        shell.warn(&format!("the cluster {}", growth.problem));
    }
}
