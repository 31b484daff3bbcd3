//! Completes the commands that messages suggest with the `-C`, `--env` and `--var` of this
//! invocation.
//!
//! Without them, a pasted `runi run orders --full-refresh` would act on another workspace or
//! environment.

use super::{Cli, GlobalArgs};
use runi_model::text::{rewrite_commands, shell_word};
use std::ffi::OsString;

/// The commands that use no workspace. Some of them are suggested to other people.
const WITHOUT_WORKSPACE: [&str; 4] = ["cluster approve", "docs", "explain", "login"];

/// The flags that decide which data a command acts on, each with its values.
#[derive(Debug, Clone, Default)]
pub(crate) struct CommandScope {
    directory: Option<String>,
    flags: Vec<(&'static str, Vec<String>)>,
    /// The arguments that select the versions of `runi diff`, if that is the current command.
    compared: Vec<String>,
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

        let directory = global.directory.as_ref();
        Self {
            directory: directory.map(|path| path.to_string_lossy().into_owned()),
            flags,
            compared: Vec::new(),
        }
    }

    /// Makes a suggested `runi diff` compare the versions that these `arguments` select.
    pub(crate) fn comparing(self, arguments: Vec<String>) -> Self {
        Self {
            compared: arguments,
            ..self
        }
    }

    /// Adds each flag to the commands in `message` that accept it and do not have it yet.
    pub(crate) fn complete(&self, message: &str) -> String {
        rewrite_commands(message, |suggested| {
            let mut command = self.with_compared_versions(suggested);
            for (flag, values) in &self.flags {
                if suggested.split([' ', '=']).any(|word| word == *flag) {
                    continue;
                }

                let arguments = values
                    .iter()
                    .map(|it| format!(" {flag} {}", shell_word(it)));
                let completed = command.clone() + &arguments.collect::<String>();
                if parse(&completed).is_some() {
                    command = completed;
                }
            }
            self.in_directory(&command).unwrap_or(command)
        })
    }

    /// The arguments come first, because `--with-data` would take one for its value.
    fn with_compared_versions(&self, command: &str) -> String {
        let Some(rest) = command.strip_prefix("runi diff") else {
            return command.to_owned();
        };

        let arguments = self
            .compared
            .iter()
            .map(|it| format!(" {}", shell_word(it)));
        let arguments: String = arguments.collect();
        if rest.starts_with(&arguments) {
            return command.to_owned();
        }
        format!("runi diff{arguments}{rest}")
    }

    /// The command with `-C`, if it needs one.
    fn in_directory(&self, command: &str) -> Option<String> {
        let directory = self.directory.as_ref()?;
        let arguments = command.strip_prefix("runi ")?;
        let mut independent = WITHOUT_WORKSPACE.iter();
        if arguments.starts_with("-C ") || independent.any(|name| arguments.starts_with(name)) {
            return None;
        }

        Some(format!("runi -C {} {arguments}", shell_word(directory)))
    }
}

fn parse(command: &str) -> Option<Cli> {
    let words = shlex::split(command)?;
    Cli::read(words.into_iter().map(OsString::from).collect()).ok()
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

    #[test]
    fn a_command_runs_in_the_directory_of_this_one() {
        let cli = parse("runi -C 'my shop' run --env prod").unwrap();
        let scope = CommandScope::of(&cli.global);

        for (message, completed) in [
            ("`runi run a`", "`runi -C 'my shop' run a --env prod`"),
            ("`runi fmt`", "`runi -C 'my shop' fmt`"),
            ("`runi cluster approve 1`", "`runi cluster approve 1`"),
            (
                "`runi -C a fmt && runi -C a test`",
                "`runi -C a fmt && runi -C a test`",
            ),
            ("`runi explain E0801`", "`runi explain E0801`"),
        ] {
            assert_eq!(scope.complete(message), completed);
            assert_eq!(scope.complete(completed), completed);
        }
    }
}
