//! `runi repl`: a shell over the tables of a workspace, of files, or of a database.

mod origin;
mod preview;
mod terminal;

use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::render::text::plural;
use crate::shell::Shell;
use clap::Args;
use origin::ReplDataSource;
use runi_engine::EngineError;
use runi_model::interval::Interval;
use runi_repl::{ReplOutput, ReplSession, ReplyNote, continues_with, is_complete, render};
use std::io::{BufRead, IsTerminal};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Sensitive values are shown as ***. Only `:export` writes files, and `:help` explains the lines.

Examples:
  runi repl
  runi repl data/orders.csv
  runi repl -c 'orders | sort -amount | take 3' --format json")]
pub(crate) struct ReplArgs {
    /// Data files, directories with them, or a database (default: the tables of the workspace)
    #[arg(value_name = "DATA")]
    pub data: Vec<PathBuf>,
    /// Run this line instead of starting a prompt (repeatable)
    #[arg(short = 'c', long = "command", value_name = "LINE")]
    pub lines: Vec<String>,
    /// Use only the tables of these scenarios (repeatable)
    #[arg(long, value_name = "SELECTOR", conflicts_with = "data")]
    pub select: Vec<String>,
    /// Maximum number of rows for each line
    #[arg(
        long,
        value_name = "N",
        default_value = "20",
        value_parser = clap::value_parser!(u32).range(1..=100_000)
    )]
    pub limit: u32,
    /// Maximum width of tables (default: the terminal width)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(10..))]
    pub width: Option<u16>,
    /// Interval for scenarios with `@interval`, such as 2026-01-05 (default: the last complete one)
    #[arg(long, value_name = "TIME", conflicts_with = "data")]
    pub start: Option<Interval>,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

pub(super) fn exec(
    args: &ReplArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let stop = crate::interrupt::cancel_flag();

    // Keep temporary files out of the user's directory.
    let scratch = tempfile::tempdir().map_err(CommandError::io("create", std::env::temp_dir()))?;
    let origin = ReplDataSource::new(args, global, scratch.path())?;
    let runner = LineRunner {
        origin: &origin,
        shell,
        stop,
    };
    if !args.lines.is_empty() {
        runner.script(
            args.lines
                .iter()
                .flat_map(|text| text.lines())
                .map(|line| Ok(line.to_owned())),
        )
    } else if std::io::stdin().is_terminal() {
        terminal::run(&runner)
    } else {
        runner.script(std::io::stdin().lock().lines())
    }
}

/// Runs lines, and prints their results.
struct LineRunner<'a> {
    origin: &'a ReplDataSource,
    shell: &'a Shell,
    /// Set by Ctrl-C. If it is already set, as between the lines of a script, Ctrl-C exits.
    stop: Arc<AtomicBool>,
}

impl LineRunner<'_> {
    /// Runs lines until the first error.
    fn script(
        &self,
        lines: impl Iterator<Item = std::io::Result<String>>,
    ) -> Result<Exit, CommandError> {
        let mut session = self.origin.load(false, self.shell)?;
        let mut run = |line: &str| {
            self.stop.store(false, Relaxed);
            let should_continue = self.line(&mut session, line);
            // A signal also ends the script if it comes too late for the query.
            if self.stop.swap(true, Relaxed) && should_continue.is_ok() {
                Err(CommandError::from(EngineError::Interrupted))
            } else {
                should_continue
            }
        };

        let mut text = String::new();
        for line in lines {
            let line = line.map_err(CommandError::io("read", "the standard input"))?;
            if !text.is_empty() && continues_with(&text, &line) {
                text.push('\n');
            } else if !run(&std::mem::take(&mut text))? {
                return Ok(Exit::Ok);
            }

            text.push_str(&line);
            if is_complete(&text) && !run(&std::mem::take(&mut text))? {
                return Ok(Exit::Ok);
            }
        }
        run(&text).map(|_| Exit::Ok)
    }

    /// Runs one line and prints its result. Returns `false` if the session should end.
    fn line(&self, session: &mut ReplSession, line: &str) -> Result<bool, CommandError> {
        let reply = session.run(line, self.origin, &self.stop);
        let reply = reply.map_err(|error| line_error(error, line, self.origin.width()))?;

        let (shell, width) = (self.shell, self.origin.width());
        match (&reply.output, self.origin.args.format) {
            (ReplOutput::Quit, _) => return Ok(false),
            (ReplOutput::Nothing, _) => {}
            (ReplOutput::Rows(rows) | ReplOutput::Record(rows), DataFormat::Json) => {
                shell.print(&rows.table.to_json())
            }
            (ReplOutput::Text(text), DataFormat::Json) => shell.print_json(text)?,
            (ReplOutput::Text(text), DataFormat::Human) => shell.print(text),
            (ReplOutput::Record(rows), DataFormat::Human) => {
                shell.print(&render::record(rows, width).join("\n"))
            }
            (ReplOutput::Rows(rows), DataFormat::Human) => {
                let (lines, left_out) = render::table(rows, width);
                let style = |(at, line): (usize, &String)| match at {
                    0 => format!("\x1b[1m{line}\x1b[0m\n"),
                    1 if !rows.types.is_empty() => format!("\x1b[2m{line}\x1b[0m\n"),
                    _ => format!("{line}\n"),
                };
                shell.print(&lines.iter().enumerate().map(style).collect::<String>());
                if left_out > 0 {
                    shell.note(&format!(
                        "the table hides {}; see `:record`",
                        plural(left_out as u64, "column")
                    ));
                }
            }
        }

        for note in &reply.notes {
            match note {
                ReplyNote::Info(text) => shell.note(text),
                ReplyNote::Warning(text) => shell.warn(text),
                ReplyNote::Help(text) => shell.help(text),
            }
        }
        Ok(true)
    }
}

/// Converts an error, quoting the line with the offending part underlined.
fn line_error(error: runi_repl::ReplError, line: &str, width: Option<usize>) -> CommandError {
    let mut message = error.message;
    let line = render::harmless(&line.trim().replace('\n', " "));

    if let Some(culprit) = error.culprit.filter(|culprit| !culprit.is_empty()) {
        let is_word = |c: char| c.is_alphanumeric() || c == '_';
        let parts = line
            .match_indices(&culprit)
            .map(|(at, _)| line.split_at(at));
        let is_whole = |(before, rest): &(&str, &str)| {
            !culprit.starts_with(is_word)
                || !(before.ends_with(is_word)
                    || rest.split_at(culprit.len()).1.starts_with(is_word))
        };

        if let Some((before, rest)) = parts.into_iter().find(is_whole) {
            let room = width.unwrap_or(usize::MAX) - 2;
            let skipped = if line.chars().count() > room {
                before.chars().count().saturating_sub(room / 3)
            } else {
                0
            };
            let before: String = before.chars().skip(skipped).collect();

            let marks = format!(
                "{}{}",
                " ".repeat(console::measure_text_width(&before)),
                "^".repeat(console::measure_text_width(&culprit))
            );
            message = format!(
                "{message}\n  {}\n  {}",
                render::cut(&format!("{before}{rest}"), room),
                render::cut(&marks, room)
            );
        }
    }

    CommandError {
        code: error.code,
        hints: error.help.into_iter().collect(),
        ..CommandError::new(error.category.into(), message)
    }
}
