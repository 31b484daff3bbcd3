//! What `runi run --listen` prints about the executors on other machines.

use super::token;
use crate::cli::GlobalArgs;
use crate::render::text::{bytes, plural, shell_word};
use crate::shell::{Shell, StatusTone, status_line, write_stderr};
use runi_engine::run::{ExecutorInfo, JoinObserver};
use std::net::SocketAddr;
use std::path::Path;

/// Prints where the driver listens, and the command that starts an executor for it.
pub(super) fn print_address(
    address: SocketAddr,
    expected: usize,
    token_file: Option<&Path>,
    shell: &Shell,
) {
    let text = format!("on {address} for {}", plural(expected as u64, "executor"));
    shell.status(StatusTone::Note, "Listening", &text);

    // Only the user knows by which name other machines reach this one.
    let driver = if address.ip().is_unspecified() {
        format!("THIS_HOST:{}", address.port())
    } else {
        address.to_string()
    };
    let command = format!("runi executor --join {}", shell_word(&driver));

    shell.help(&match token_file {
        Some(file) => {
            let file = shell_word(&file.to_string_lossy());
            format!("start each with `{command} --token-file {file}`")
        }
        None => format!(
            "start each with `{command}` and the same `{}`",
            token::VARIABLE
        ),
    });
}

/// Prints a line for each executor that joins, unless `--quiet` is set.
pub(super) fn join_reporter(
    expected: usize,
    global: &GlobalArgs,
    shell: &Shell,
) -> Option<Box<dyn JoinObserver>> {
    if global.quiet {
        return None;
    }

    let colors = shell.colors_stderr();
    Some(Box::new(JoinReporter { expected, colors }))
}

#[derive(Debug)]
struct JoinReporter {
    expected: usize,
    colors: bool,
}

impl JoinObserver for JoinReporter {
    fn joined(&self, executor: &ExecutorInfo, members: usize) {
        let memory = executor.task_memory.saturating_mul(executor.slots);
        let text = format!(
            "{} from {} with {} and {} ({members} of {})",
            executor.name,
            executor.host,
            plural(executor.slots as u64, "core"),
            bytes(memory as u64),
            self.expected
        );
        write_stderr(
            self.colors,
            &status_line(StatusTone::Good, "Admitted", &text),
        );
    }
}
