//! All output of the command line. Results go to stdout, everything else goes to stderr.

use crate::cli::{ColorChoice, CommandScope, GlobalArgs};
use crate::error::CommandError;
use crate::logging;
use anstream::AutoStream;
use runi_model::record::RunRecord;
use serde::Serialize;
use std::borrow::Cow;
use std::cell::RefCell;
use std::fmt::Write as _;
use std::io::{ErrorKind, IsTerminal, Write};
use std::process::ExitCode;

pub(crate) struct Shell {
    color: ColorChoice,
    quiet: bool,
    verbose: bool,
    scope: RefCell<CommandScope>,
    /// The first error when writing to stdout. It is `BrokenPipe` if the reader has stopped
    /// reading.
    stdout_error: RefCell<Option<std::io::Error>>,
    /// The captured stdout and stderr, if a remote client will print them.
    recorded: Option<RefCell<(String, String)>>,
}

/// The color of a status word.
#[derive(Debug, Clone, Copy)]
pub(crate) enum StatusTone {
    Good,
    Warn,
    Bad,
    Note,
}

impl Shell {
    pub(crate) fn new(global: &GlobalArgs) -> Self {
        let shell = Self {
            color: global.color,
            verbose: global.verbose > 0,
            scope: RefCell::new(CommandScope::of(global)),
            recorded: None,
            ..Self::recording(global.quiet)
        };
        logging::init(global.verbose, global.quiet, shell.colors_stderr());
        shell
    }

    /// A shell that captures its output for [`Self::recorded`].
    pub(crate) fn recording(quiet: bool) -> Self {
        Self {
            color: ColorChoice::Always,
            quiet,
            verbose: false,
            scope: RefCell::default(),
            stdout_error: RefCell::new(None),
            recorded: Some(RefCell::default()),
        }
    }

    /// Takes the captured stdout and stderr, including color codes.
    pub(crate) fn recorded(&self) -> (String, String) {
        self.recorded
            .as_ref()
            .map(RefCell::take)
            .unwrap_or_default()
    }

    pub(crate) fn colors_stderr(&self) -> bool {
        self.uses_color(std::io::stderr().is_terminal())
    }

    pub(crate) fn colors_stdout(&self) -> bool {
        self.uses_color(std::io::stdout().is_terminal())
    }

    fn uses_color(&self, is_terminal: bool) -> bool {
        match self.color {
            ColorChoice::Always => true,
            ColorChoice::Never => false,
            ColorChoice::Auto => {
                is_terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
            }
        }
    }

    /// Whether a progress bar is visible, and no log lines interfere with it.
    pub(crate) fn shows_progress(&self) -> bool {
        !self.quiet && !self.verbose && std::io::stderr().is_terminal()
    }

    /// Writes a result to stdout. It is not an error if the reader stops reading (`| head`).
    /// [`Shell::finish`] reports other errors.
    pub(crate) fn print(&self, text: &str) {
        let end = if text.is_empty() || text.ends_with('\n') {
            ""
        } else {
            "\n"
        };
        let out = AutoStream::new(std::io::stdout().lock(), color_choice(self.colors_stdout()));
        self.write_stdout(out, &[&printable(text), end]);
    }

    /// Like [`Self::print`], but writes `text` verbatim.
    pub(crate) fn print_file(&self, text: &str) {
        self.write_stdout(std::io::stdout().lock(), &[text]);
    }

    fn write_stdout(&self, mut out: impl Write, parts: &[&str]) {
        if let Some(recorded) = &self.recorded {
            recorded.borrow_mut().0.extend(parts.iter().copied());
        } else if self.stdout_error.borrow().is_none() {
            let written = parts
                .iter()
                .try_for_each(|part| out.write_all(part.as_bytes()))
                .and_then(|()| out.flush());
            *self.stdout_error.borrow_mut() = written.err();
        }
    }

    /// Returns stdout for binary output. Fails on a terminal, which would interpret control codes.
    pub(crate) fn binary_stdout(&self) -> Result<impl Write, CommandError> {
        if std::io::stdout().is_terminal() {
            return Err(CommandError::usage("this format is not text")
                .hint("add `> rows.arrow` to the command"));
        }
        Ok(std::io::BufWriter::new(std::io::stdout().lock()))
    }

    /// Whether stdout can no longer be written, for example because its reader has ended.
    pub(crate) fn is_closed(&self) -> bool {
        self.stdout_error.borrow().is_some()
    }

    /// Writes a result to stdout as JSON.
    pub(crate) fn print_json<T: Serialize + ?Sized>(&self, value: &T) -> Result<(), CommandError> {
        self.print(&serde_json::to_string_pretty(value)?);
        Ok(())
    }

    /// The final exit code: an error if stdout could not be written.
    pub(crate) fn finish(&self, code: ExitCode) -> ExitCode {
        match self.stdout_error.take() {
            Some(error) if error.kind() != ErrorKind::BrokenPipe => {
                let error =
                    CommandError::environment(format!("cannot write to standard output: {error}"));
                self.error(&error.hint("the output is incomplete"))
            }
            _ => code,
        }
    }

    /// Writes to stderr, unless `--quiet` is set.
    pub(crate) fn message(&self, text: &str) {
        if !self.quiet {
            self.error_text(text);
        }
    }

    /// Writes an error to stderr, also with `--quiet`.
    pub(crate) fn error_text(&self, text: &str) {
        match &self.recorded {
            Some(recorded) => recorded
                .borrow_mut()
                .1
                .extend([text.trim_end_matches('\n'), "\n"]),
            None => write_stderr(self.colors_stderr(), text),
        }
    }

    /// See [`CommandScope::complete`]. Status lines, warnings, notes, help and errors need no call.
    pub(crate) fn complete_commands(&self, message: &str) -> String {
        self.scope.borrow().complete(message)
    }

    /// A copy of `record` for JSON output, with complete commands in its error and its notices.
    pub(crate) fn complete_record(&self, record: &RunRecord) -> RunRecord {
        let mut record = record.clone();
        let error = record.error.as_mut().map(|error| &mut error.message);
        for message in record.notices.iter_mut().chain(error) {
            *message = self.complete_commands(message);
        }
        record
    }

    /// Makes later messages suggest commands for another scope.
    pub(crate) fn set_scope(&self, scope: CommandScope) {
        self.scope.replace(scope);
    }

    /// Prints a status line, unless `--quiet` is set. `word` is a verb, and `text` continues it.
    pub(crate) fn status(&self, tone: StatusTone, word: &str, text: &str) {
        self.message(&status_line(tone, word, &self.complete_commands(text)));
    }

    /// Prints a warning, unless `--quiet` is set.
    pub(crate) fn warn(&self, text: &str) {
        self.message(&warning_line(&self.complete_commands(text)));
    }

    /// Prints a note that explains a result, such as why a list is empty.
    pub(crate) fn note(&self, text: &str) {
        let text = self.complete_commands(text);
        self.message(&format!("\x1b[1;36mnote\x1b[0m: {text}"));
    }

    /// Prints a suggestion for what to do next.
    pub(crate) fn help(&self, text: &str) {
        let text = self.complete_commands(text);
        self.message(&format!("\x1b[1;36mhelp\x1b[0m: {text}"));
    }

    /// Writes an error and its hints to stderr, and returns the exit code.
    pub(crate) fn error(&self, error: &CommandError) -> ExitCode {
        if error.is_reported {
            return error.exit.into();
        }
        let code = error
            .code
            .as_ref()
            .map_or_else(String::new, |code| format!("[{code}]"));
        let message = self.complete_commands(&error.message);
        self.error_text(&format!("\x1b[1;31merror{code}\x1b[0m: {message}"));
        for hint in &error.hints {
            let hint = self.complete_commands(hint);
            self.error_text(&format!("  \x1b[1;36mhelp\x1b[0m: {hint}"));
        }
        error.exit.into()
    }
}

fn color_choice(colors: bool) -> anstream::ColorChoice {
    if colors {
        anstream::ColorChoice::Always
    } else {
        anstream::ColorChoice::Never
    }
}

/// Writes to stderr. Threads without a [`Shell`] call this directly.
pub(crate) fn write_stderr(colors: bool, text: &str) {
    let mut err = AutoStream::new(std::io::stderr().lock(), color_choice(colors));
    let _ = writeln!(err, "{}", printable(text).trim_end_matches('\n'));
}

/// Escapes control characters other than line breaks, tabs and colors. Strings from a workspace
/// could otherwise erase earlier lines or inject terminal commands. The escapes are also valid in
/// JSON.
fn printable(text: &str) -> Cow<'_, str> {
    // Bidirectional overrides are unsafe too, because they reorder the surrounding text.
    let is_unsafe = |c: char| {
        (c.is_control() && !matches!(c, '\n' | '\t'))
            || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        let rest = text.get(at..).unwrap_or_default();
        if !is_unsafe(c) || rest.starts_with("\r\n") || starts_with_color(rest) {
            out.push(c);
        } else {
            let _ = write!(out, "\\u{:04x}", u32::from(c));
        }
    }
    Cow::Owned(out)
}

/// Whether `text` starts with an allowed ANSI color or style sequence.
fn starts_with_color(text: &str) -> bool {
    let Some(codes) = text.strip_prefix("\x1b[") else {
        return false;
    };
    let end = codes
        .find(|c: char| !c.is_ascii_digit() && c != ';')
        .unwrap_or(codes.len());
    let (codes, rest) = codes.split_at(end);
    let is_color = |code| {
        matches!(
            code,
            "0" | "1" | "2" | "3" | "4" | "31" | "32" | "33" | "34" | "35" | "36" | "39"
        )
    };
    rest.starts_with('m') && codes.split(';').all(is_color)
}

pub(crate) fn warning_line(text: &str) -> String {
    format!("\x1b[1;33mwarning\x1b[0m: {text}")
}

pub(crate) fn status_line(tone: StatusTone, word: &str, text: &str) -> String {
    let color = match tone {
        StatusTone::Good => "\x1b[1;32m",
        StatusTone::Warn => "\x1b[1;33m",
        StatusTone::Bad => "\x1b[1;31m",
        StatusTone::Note => "\x1b[1;36m",
    };
    format!("{color}{word:>12}\x1b[0m {text}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_colors_and_line_breaks_reach_the_terminal() {
        for (text, shown) in [
            (
                "a\tb\r\n\x1b[1;31merror\x1b[0m é",
                "a\tb\r\n\x1b[1;31merror\x1b[0m é",
            ),
            (
                "\x1b[2J\x1b]0;title\x07",
                "\\u001b[2J\\u001b]0;title\\u0007",
            ),
            ("\x1b[8mhidden", "\\u001b[8mhidden"),
            ("ok\rno\u{9b}2J\u{202e}", "ok\\u000dno\\u009b2J\\u202e"),
        ] {
            assert_eq!(printable(text), shown);
        }
    }
}
