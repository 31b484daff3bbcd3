//! The top-level parser and the global options. Each command defines its own arguments in
//! `commands`.

mod applicability;
mod scope;
#[cfg(test)]
mod tests;
mod tips;
pub(crate) mod values;

use crate::commands::{Command, HEADINGS};
use crate::slice::SliceRequest;
use clap::error::ErrorKind;
use clap::{Args, CommandFactory, FromArgMatches, Parser, ValueEnum};
use runi_lang::select::EXCLUDE;
use runi_lang::workspace::FileTree;
use runi_lang::workspace::manifest::DEFAULT_ENVIRONMENT;
pub(crate) use scope::CommandScope;
use std::ffi::OsString;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Check, test and run data pipelines
#[derive(Debug, Parser)]
#[command(
    name = "runi",
    version,
    max_term_width = 100,
    disable_help_subcommand = true,
    propagate_version = true
)]
#[command(after_help = "\
Exit codes: 0 success, 1 problems, 2 usage, 3 differences, 4 environment, 5 write conflict, 130 \
interrupted.

Start with: runi init demo && runi -C demo run
Learn more: runi docs tutorials/quickstart.md")]
pub(crate) struct Cli {
    #[command(flatten)]
    pub global: GlobalArgs,
    #[command(subcommand)]
    pub command: Command,
}

impl Cli {
    /// Like [`Parser::try_parse_from`], but groups the commands in the help under headings and
    /// rejects flags that would have no effect.
    pub(crate) fn read(mut arguments: Vec<OsString>) -> Result<Self, clap::Error> {
        // Clap's `help` subcommand is disabled, since it would appear in every command list.
        if arguments.get(1).is_some_and(|first| first == "help") {
            arguments.remove(1);
            arguments.push("--help".into());
        }

        if let Some(cli) = Self::read_frequent(&arguments) {
            return Ok(cli);
        }

        let command = Self::command();
        let header = *command.get_styles().get_header();
        let literal = *command.get_styles().get_literal();
        let mut help = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
        for below in command
            .get_subcommands()
            .filter(|below| !below.is_hide_set())
        {
            if let Some((_, heading)) = HEADINGS
                .iter()
                .find(|(first, _)| *first == below.get_name())
            {
                let _ = writeln!(help, "\n{header}{heading}:{header:#}");
            }
            let _ = writeln!(
                help,
                "  {literal}{:11}{literal:#}  {}",
                below.get_name(),
                below.get_about().unwrap_or_default()
            );
        }
        let mut command = command.help_template(format!(
            "{help}\n{header}Options:{header:#}\n{{options}}{{after-help}}"
        ));

        let matches = command
            .try_get_matches_from_mut(&arguments)
            .map_err(|error| tips::suggest_group(error, &command, &arguments))?;
        applicability::check(&command, &matches, &arguments).map_err(|error| {
            clap::Error::raw(ErrorKind::ArgumentConflict, format!("{error}\n")).with_cmd(&command)
        })?;
        Self::from_arg_matches(&matches)
    }

    /// Parses a valid frequent command without building the parsers of all others, which would be a
    /// noticeable part of a short run. Errors and help are left to the complete parser.
    fn read_frequent(arguments: &[OsString]) -> Option<Self> {
        let mut command =
            GlobalArgs::augment_args(clap::Command::new("runi")).subcommands(Command::frequent());

        let matches = command.try_get_matches_from_mut(arguments).ok()?;
        matches.subcommand()?;
        applicability::check(&command, &matches, arguments).ok()?;
        Self::from_arg_matches(&matches).ok()
    }
}

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalArgs {
    /// Run as if started in DIR
    #[arg(short = 'C', long = "directory", value_name = "DIR", global = true)]
    pub directory: Option<PathBuf>,
    /// Environment to use, as defined in Runi.toml
    #[arg(long, value_name = "NAME", global = true, env = "RUNI_ENV")]
    pub env: Option<String>,
    /// Override a variable from Runi.toml (repeatable)
    #[arg(long = "var", value_name = "NAME=VALUE", global = true, value_parser = values::key_value)]
    pub variables: Vec<(String, String)>,
    /// When to use color (respects NO_COLOR)
    #[arg(
        long,
        value_enum,
        default_value_t = ColorChoice::Auto,
        value_name = "WHEN",
        global = true
    )]
    pub color: ColorChoice,
    /// Print only data and errors
    #[arg(short, long, global = true)]
    pub quiet: bool,
    /// Replaces the files on disk, for example with the contents of an artifact
    #[arg(skip)]
    pub files: Option<Arc<dyn FileTree>>,
    /// Set if an agent started this process
    #[arg(skip)]
    pub slice: Option<Arc<SliceRequest>>,
    /// Print more details (-vv for even more)
    #[arg(short, long, action = clap::ArgAction::Count, global = true)]
    pub verbose: u8,
}

impl GlobalArgs {
    /// The environment of `--env`, or the default one.
    pub(crate) fn environment(&self) -> String {
        let name = self.env.as_deref().unwrap_or(DEFAULT_ENVIRONMENT);
        name.to_owned()
    }

    /// The directory of `-C`, or else the current one.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.as_deref().unwrap_or(Path::new("."))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ColorChoice {
    /// On a terminal
    Auto,
    Always,
    Never,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum DiagnosticFormat {
    /// Text with source excerpts
    Human,
    /// One line per problem
    Concise,
    /// A JSON array
    Json,
    /// SARIF 2.1.0
    Sarif,
    /// GitHub annotations
    Github,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum DataFormat {
    Human,
    Json,
}

/// The companion of a list of selectors.
#[derive(Debug, Args)]
pub(crate) struct ExcludeArgs {
    /// Leave out the scenarios of this selector (repeatable)
    #[arg(long, value_name = "SELECTOR")]
    exclude: Vec<String>,
}

impl ExcludeArgs {
    /// Appends the exclusions to `selectors`.
    pub(crate) fn apply(&self, selectors: &[String]) -> Vec<String> {
        let exclusions = self.exclude.iter().map(|text| format!("{EXCLUDE}{text}"));
        selectors.iter().cloned().chain(exclusions).collect()
    }
}

/// The arguments of a command that only prints something.
#[derive(Debug, Args)]
pub(crate) struct FormatArgs {
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}
