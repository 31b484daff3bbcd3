//! Rejects flags that a command would ignore.
//!
//! Clap's `requires` and `conflicts_with` are not enough: global flags are accepted everywhere, a
//! flag cannot require another flag's value, and `requires` is waived if the required flag
//! conflicts with a third one. The tables in this module cover those cases.
//!
//! Only flags on the command line count, so an exported `RUNI_ENV` breaks no command. `-C`,
//! `--color`, `--quiet` and `--verbose` configure the process and are always accepted.

use Condition::{With, WithValue, Without, WithoutValue};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use std::ffi::OsString;

/// The commands that use `--env` and `--var`. Commands reject both unless they are listed.
const GLOBAL_FLAGS: &[(&str, &[&str])] = &[
    ("apply", &["--env"]),
    ("artifact sign", &["--env"]),
    ("artifact verify", &["--env"]),
    ("check", &["--env", "--var"]),
    ("ci", &["--env", "--var"]),
    ("cluster auth can-i", &["--env"]),
    ("cluster auth restore", &["--env"]),
    ("cluster auth token", &["--env"]),
    ("cluster catalog", &["--env"]),
    ("cluster check-plans", &["--env"]),
    ("cluster config list", &["--env"]),
    ("cluster config set", &["--env"]),
    ("cluster config unset", &["--env"]),
    ("cluster cost", &["--env"]),
    ("cluster gitops add", &["--env"]),
    ("cluster gitops build", &["--env"]),
    ("cluster gitops remove", &["--env"]),
    ("cluster gitops sync", &["--env"]),
    ("cluster policy remove", &["--env"]),
    ("cluster policy set", &["--env"]),
    ("cluster policy show", &["--env"]),
    ("cluster rollback", &["--env"]),
    ("cluster secret list", &["--env"]),
    ("cluster secret remove", &["--env"]),
    ("cluster secret restore", &["--env"]),
    ("cluster secret rotate", &["--env"]),
    ("cluster secret set", &["--env"]),
    ("compile", &["--env", "--var"]),
    ("contract bump", &["--env"]),
    ("contract changelog", &["--env"]),
    ("contract gen", &["--env"]),
    ("contract validate", &["--env", "--var"]),
    ("dashboard", &["--env", "--var"]),
    ("diff", &["--env"]),
    ("fix", &["--env", "--var"]),
    ("import dbt", &["--env", "--var"]),
    ("job", &["--env", "--var"]),
    ("lineage", &["--env", "--var"]),
    ("ls", &["--env", "--var"]),
    ("lsp", &["--env", "--var"]),
    ("plan", &["--env"]),
    ("privacy decrypt", &["--env"]),
    ("privacy erase", &["--env", "--var"]),
    ("privacy", &["--env", "--var"]),
    ("promote", &["--env", "--var"]),
    ("repl", &["--env", "--var"]),
    ("replay", &["--env", "--var"]),
    ("run", &["--env", "--var"]),
    ("runs cancel", &["--env"]),
    ("runs logs", &["--env"]),
    ("runs pause", &["--env"]),
    ("runs ps", &["--env"]),
    ("runs resume", &["--env"]),
    ("runs trigger", &["--env"]),
    ("runs why", &["--env"]),
    ("runs", &["--env", "--var"]),
    ("show", &["--env", "--var"]),
    ("synth", &["--env"]),
    ("table compact", &["--env"]),
    ("table history", &["--env"]),
    ("table mask", &["--env", "--var"]),
    ("table restore", &["--env"]),
    ("table vacuum", &["--env"]),
    ("table widen", &["--env"]),
    ("test", &["--env", "--var"]),
    ("watch", &["--env", "--var"]),
];

/// Flags that only take effect under a condition, as `(command, flags, condition)`.
#[rustfmt::skip]
const CONDITIONAL_FLAGS: &[(&str, &[&str], Condition)] = &[
    ("add", &["--tag", "--branch", "--rev", "--subdirectory"], With(&["--git"])),
    ("apply", &["--env"], Without("PLAN")),
    ("artifact secure", &["--max-age", "--vex"], With(&["--db"])),
    ("ci", &["--var"], Without("--plan")),
    ("cluster catalog", &["--format"], Without("--annotate")),
    ("cluster join-token", &["--herd"], With(&["--agent"])),
    ("cluster rollback", &["--remove", "--wait"], Without("--list")),
    ("compile", &["--dialect"], WithValue("--emit", &["sql"])),
    ("compile", &["--distributed"], WithValue("--emit", &["plan", "json"])),
    ("compile", &["--interval"], WithValue("--emit", &["sql"])),
    ("compile", &["--out", "--runi-source"], WithValue("--emit", &["rust"])),
    ("compile", &["SCENARIO", "--exclude", "--env", "--var"], WithoutValue("--emit", "rust")),
    ("contract export", &["--dialect"], WithValue("--to", &["sql"])),
    ("contract gen", &["--check", "--force"], WithoutValue("--out", "-")),
    ("contract gen", &["--env"], With(&["--connection", "--sink"])),
    ("contract validate", &["--env", "--var", "--null"], With(&["--data"])),
    ("diff", &["--blob-url"], WithValue("--format", &["markdown"])),
    ("docs", &["--format"], With(&["WORD"])),
    ("explain", &["CODE"], Without("--list")),
    ("fmt", &["--stdin-path"], WithValue("PATH", &["-"])),
    ("import dbt", &["--env", "--var"], With(&["--compare"])),
    ("init", &["DIR", "--template", "--from"], Without("--list")),
    ("login", &["--provider"], Without("--id-token")),
    ("privacy erase", &["--var"], Without("--cluster")),
    ("replay", &["--format"], Without("--export")),
    ("replay", &["--var"], Without("--cluster")),
    ("run", &["--executors", "--jobs", "--start"], Without("--follow")),
    ("run", &["--listen", "--staging", "--split-size", "--join-timeout", "--heartbeat-timeout"], With(&["--executors"])),
    ("run", &["--policy"], With(&["--artifact"])),
    ("run", &["--token-file"], With(&["--listen"])),
    ("run", &["--yes"], With(&["--full-refresh"])),
    ("runs", &["--last"], Without("--intervals")),
    ("runs", &["--var"], With(&["--intervals"])),
    ("runs", &["SCENARIO", "--env", "--last", "--format"], Without("--verify")),
    ("synth", &["--env"], With(&["--like"])),
    ("test", &["--coverage-out", "--fail-under"], With(&["--coverage"])),
    ("test", &["--policy"], With(&["--artifact"])),
    ("test", &["--var"], Without("--artifact")),
    ("test", &["--yes"], With(&["--update", "--write-examples"])),
];

/// When a flag takes effect. Arguments are named as in the help: `--flag` or `POSITIONAL`.
#[derive(Debug, Clone, Copy)]
enum Condition {
    /// At least one of these arguments is set.
    With(&'static [&'static str]),
    Without(&'static str),
    /// The argument has one of these values, possibly by default.
    WithValue(&'static str, &'static [&'static str]),
    WithoutValue(&'static str, &'static str),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum IgnoredFlagError {
    #[error("`{flag}` has no effect on `runi {command}`")]
    Unsupported { flag: String, command: String },
    #[error("`{flag}` has no effect {context}")]
    Inapplicable { flag: &'static str, context: String },
    #[error("`--var` is used both before and after the command; move them all after it")]
    SplitVariables,
}

/// One level of the command tree, with the arguments that were parsed for it.
#[derive(Clone, Copy)]
struct ParsedCommand<'a> {
    command: &'a Command,
    matches: &'a ArgMatches,
}

impl<'a> ParsedCommand<'a> {
    fn subcommand(self) -> Option<Self> {
        let (name, matches) = self.matches.subcommand()?;
        Some(Self {
            command: self.command.find_subcommand(name)?,
            matches,
        })
    }

    fn source(self, name: &str) -> Option<ValueSource> {
        self.matches.value_source(argument_id(self.command, name)?)
    }

    fn is_explicit(self, name: &str) -> bool {
        self.source(name) == Some(ValueSource::CommandLine)
    }

    fn values(self, name: &str) -> impl Iterator<Item = &'a std::ffi::OsStr> {
        argument_id(self.command, name)
            .and_then(|id| self.matches.get_raw(id))
            .into_iter()
            .flatten()
    }

    /// Describes how the arguments violate `condition`, if they do.
    fn violation(self, condition: Condition) -> Option<String> {
        let is_set = |name| {
            self.source(name)
                .is_some_and(|source| source != ValueSource::DefaultValue)
        };
        let has_value = |name, value: &str| self.values(name).any(|actual| actual == value);

        match condition {
            With(names) if !names.iter().copied().any(is_set) => {
                Some(format!("without `{}`", names.join("` or `")))
            }
            Without(name) if is_set(name) => Some(format!("with `{name}`")),
            WithValue(name, values) if !values.iter().any(|value| has_value(name, value)) => {
                Some(format!("unless `{name}` is `{}`", values.join("` or `")))
            }
            WithoutValue(name, value) if has_value(name, value) => {
                Some(format!("with `{name} {value}`"))
            }
            _ => None,
        }
    }
}

/// Checks that every flag in `arguments` takes effect. `matches` is the result of parsing them.
pub(super) fn check(
    command: &Command,
    matches: &ArgMatches,
    arguments: &[OsString],
) -> Result<(), IgnoredFlagError> {
    let mut leaf = ParsedCommand { command, matches };
    let mut path = Vec::new();
    let mut unsupported = Vec::new();
    while let Some(subcommand) = leaf.subcommand() {
        // A subcommand never sees its parent's flags, as in `runi runs --last 5 ps`.
        let local = leaf
            .command
            .get_arguments()
            .filter(|argument| !argument.is_global_set());
        unsupported.extend(
            local
                .map(display_name)
                .filter(|name| leaf.is_explicit(name)),
        );
        path.push(subcommand.command.get_name());
        leaf = subcommand;
    }
    let command = path.join(" ");

    for flag in ["--env", "--var"] {
        let is_used = GLOBAL_FLAGS
            .iter()
            .any(|(name, flags)| *name == command && flags.contains(&flag));
        if leaf.is_explicit(flag) && !is_used {
            unsupported.push(flag.to_owned());
        }
    }
    if let Some(flag) = unsupported.pop() {
        return Err(IgnoredFlagError::Unsupported { flag, command });
    }

    for (name, flags, condition) in CONDITIONAL_FLAGS {
        if *name == command
            && let Some(flag) = flags.iter().find(|flag| leaf.is_explicit(flag))
            && let Some(context) = leaf.violation(*condition)
        {
            return Err(IgnoredFlagError::Inapplicable { flag, context });
        }
    }

    // Clap keeps a global flag's values from only one level of the command tree.
    let variables = arguments
        .iter()
        .filter_map(|argument| argument.to_str())
        .take_while(|argument| *argument != "--")
        .filter(|argument| argument.split('=').next() == Some("--var"));
    if variables.count() > leaf.values("--var").count() {
        return Err(IgnoredFlagError::SplitVariables);
    }

    Ok(())
}

fn argument_id<'a>(command: &'a Command, name: &str) -> Option<&'a str> {
    let argument = command
        .get_arguments()
        .find(|argument| display_name(argument) == name)?;
    Some(argument.get_id().as_str())
}

fn display_name(argument: &Arg) -> String {
    match (argument.get_long(), argument.get_value_names()) {
        (Some(long), _) => format!("--{long}"),
        (None, Some([name, ..])) => name.to_string(),
        (None, _) => argument.get_id().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use clap::CommandFactory;

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        Cli::read(
            ["runi"]
                .into_iter()
                .chain(line.split(' '))
                .map(OsString::from)
                .collect(),
        )
    }

    #[test]
    fn the_tables_name_existing_commands_and_arguments() {
        let mut root = Cli::command();
        root.build();
        let assert_exist = |path: &str, names: &[&str]| {
            let command = path
                .split(' ')
                .try_fold(&root, |parent, name| parent.find_subcommand(name))
                .expect(path);
            for name in names {
                assert!(argument_id(command, name).is_some(), "{path} {name}");
            }
        };

        for (path, flags) in GLOBAL_FLAGS {
            assert_exist(path, flags);
        }
        for (path, flags, condition) in CONDITIONAL_FLAGS {
            assert_exist(path, flags);
            match condition {
                With(names) => assert_exist(path, names),
                Without(name) | WithValue(name, _) | WithoutValue(name, _) => {
                    assert_exist(path, &[name])
                }
            }
        }
    }

    #[test]
    fn ignored_flags_are_usage_errors() {
        for (line, message) in [
            (
                "cluster drain one --env prod",
                "`--env` has no effect on `runi cluster drain`",
            ),
            ("--env prod build", "`--env` has no effect on `runi build`"),
            ("diff --var a=1", "`--var` has no effect on `runi diff`"),
            ("runs --last 5 ps", "`--last` has no effect on"),
            ("apply a.plan --env prod", "with `PLAN`"),
            ("runs --verify --format json", "with `--verify`"),
            ("add a --artifact b --tag v1", "--git"),
            ("diff --blob-url u", "unless `--format` is `markdown`"),
            ("contract gen a.go --check --out -", "with `--out -`"),
            ("run --executors 2 --follow", "with `--follow`"),
            ("run --staging s3://a/b", "without `--executors`"),
            ("run --executors 2 --token-file t", "without `--listen`"),
            ("--var a=1 run --var b=2", "before and after"),
        ] {
            let error = parse(line).expect_err(line);
            assert_eq!(error.exit_code(), 2, "{line}");
            assert!(error.to_string().contains(message), "{line}: {error}");
        }
    }

    #[test]
    fn effective_flags_are_accepted() {
        for line in [
            "--env prod run --var a=1 --var=b=2",
            "--var a=1 check",
            "runs --env prod ps",
            "runs --verify",
            "runs --last 5 -- logs",
            "diff --format markdown --blob-url u",
            "fmt - --stdin-path a.contract",
            "-C dir --quiet cluster status",
        ] {
            parse(line).expect(line);
        }
    }
}
