//! Completes the commands that messages suggest with the `--env` and `--var` of this invocation.
//!
//! Without them, a pasted `runi run orders --full-refresh` would act on another environment.

use super::{Cli, GlobalArgs};
use runi_model::text::{rewrite_commands, shell_word};
use std::ffi::OsString;

/// The flags that decide which data a command acts on, each with its values.
#[derive(Debug, Clone, Default)]
pub(crate) struct CommandScope {
    flags: Vec<(&'static str, Vec<String>)>,
}

impl CommandScope {
    pub(crate) fn of(global: &GlobalArgs) -> Self {
        // The arguments of a slice are the agent's, and would not work in a shell.
        if global.slice.is_some() {
            return Self::default();
        }

        let variables = global.variables.iter();
        let variables = variables.map(|(name, value)| format!("{name}={value}"));
        let mut flags = vec![
            ("--env", Vec::from_iter(global.env.clone())),
            ("--var", variables.collect()),
        ];
        flags.retain(|(_, values)| !values.is_empty());
        Self { flags }
    }

    /// Appends each flag to the commands in `message` that accept it and do not have it yet.
    pub(crate) fn complete(&self, message: &str) -> String {
        rewrite_commands(message, |suggested| {
            let mut command = suggested.to_owned();
            for (flag, values) in &self.flags {
                if suggested.split([' ', '=']).any(|word| word == *flag) {
                    continue;
                }

                let arguments = values
                    .iter()
                    .map(|it| format!(" {flag} {}", shell_word(it)));
                let completed = command.clone() + &arguments.collect::<String>();
                if is_valid(&completed) {
                    command = completed;
                }
            }
            command
        })
    }
}

fn is_valid(command: &str) -> bool {
    let words = shlex::split(command).unwrap_or_default();
    Cli::read(words.into_iter().map(OsString::from).collect()).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_gets_the_flags_that_it_accepts_and_lacks() {
        let arguments = ["runi", "run", "--env", "prod", "--var", "shop=a b"];
        let cli = Cli::read(arguments.map(OsString::from).into()).unwrap();
        let scope = CommandScope::of(&cli.global);

        for (message, completed) in [
            (
                "run `runi run a --force`, or `runi table history a`.",
                "run `runi run a --force --env prod --var 'shop=a b'`, or \
                 `runi table history a --env prod`.",
            ),
            (
                "`runi run --env dev`",
                "`runi run --env dev --var 'shop=a b'`",
            ),
            ("`runi runs --verify`", "`runi runs --verify`"),
            ("`runi explain E0801`", "`runi explain E0801`"),
            ("`runi run 'a`, `runi run", "`runi run 'a`, `runi run"),
        ] {
            assert_eq!(scope.complete(message), completed);
        }
    }
}
