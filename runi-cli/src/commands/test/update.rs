//! `runi test --update` and `--review`: shows how goldens would change, and writes those that the user accepts.

use crate::error::CommandError;
use crate::render::text::plural;
use crate::shell::{Shell, Tone};
use clap::Args;
use runi_test::report::TestResult;
use runi_test::suite::{Selection, Suite, Test};
use std::io::IsTerminal;

#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct UpdateArgs {
    /// Show how goldens would change, and overwrite them if you agree
    #[arg(long)]
    pub update: bool,
    /// Overwrite them without asking
    #[arg(long, requires = "update")]
    pub yes: bool,
    /// Accept or skip the change of each golden in turn
    #[arg(long, conflicts_with_all = ["update", "yes"])]
    pub review: bool,
}

/// Whether somebody sees a question and can answer it.
fn can_ask() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// The answer in lower case. `None` at the end of the input.
fn ask(question: &str, shell: &Shell) -> Result<Option<String>, CommandError> {
    shell.error_text(&format!("\x1b[1m{question}\x1b[0m"));
    let mut answer = String::new();
    let read = std::io::stdin().read_line(&mut answer).map_err(CommandError::io("read", "stdin"))?;
    Ok((read > 0).then(|| answer.trim().to_lowercase()))
}

impl UpdateArgs {
    /// Fails before any test runs.
    pub(super) fn check(self) -> Result<(), CommandError> {
        if self.review && !can_ask() {
            return Err(CommandError::usage("`--review` needs a terminal")
                .hint("`runi test` shows the changes, and `runi test --update --yes` accepts all of them"));
        }
        Ok(())
    }

    /// Writes the accepted goldens, and replaces their results.
    pub(super) fn update(
        self,
        suite: &Suite<'_>,
        selection: &Selection,
        results: &mut [TestResult],
        shell: &Shell,
    ) -> Result<(), CommandError> {
        // If nobody can answer, the failed tests show what would change.
        if !(self.yes || (self.update || self.review) && can_ask()) {
            return Ok(());
        }
        let tests = suite.tests(selection);
        let mut pending: Vec<(&Test<'_>, &mut TestResult)> = Vec::new();
        for result in results.iter_mut().filter(|result| result.is_pending()) {
            let test = tests.iter().find(|test| test.name == result.name && format!("{}:{}", test.path, test.line) == result.place);
            pending.extend(test.map(|test| (test, result)));
        }
        if self.review {
            return review(suite, pending, shell);
        }
        if self.yes {
            pending.iter().for_each(|(_, result)| shell.message(&change(&result.to_text())));
        } else if !pending.is_empty() {
            pending.iter().for_each(|(_, result)| shell.error_text(&change(&result.to_text())));
            let question = format!("Overwrite {}? [y/N]", plural(pending.len() as u64, "golden"));
            if !matches!(ask(&question, shell)?.as_deref(), Some("y" | "yes")) {
                return Ok(());
            }
        }
        pending.into_iter().for_each(|(test, result)| *result = suite.run_test(test, true));
        Ok(())
    }

    /// Says how to accept the goldens that still differ.
    pub(super) fn hint(self, pending: usize, names: &[String], shell: &Shell) {
        if pending == 0 || (self.update || self.review) && can_ask() {
            return;
        }
        let names: String = names.iter().map(|name| format!(" '{}'", name.replace('\'', "'\\''"))).collect();
        let why = if self.update { "nothing was written, because there is no terminal to ask in; " } else { "" };
        let flags = if can_ask() { "--review" } else { "--update --yes" };
        let goldens = plural(pending as u64, "golden");
        shell.status(
            Tone::Note,
            "Pending",
            &format!("{goldens} would change; {why}if the output is right, run `runi test{names} {flags}`"),
        );
    }
}

/// The text of a failed golden, as a change that is offered. Its help would only name this command.
fn change(text: &str) -> String {
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with("help: ")).collect();
    lines.join("\n").replacen("  FAILED", "  change", 1)
}

/// Each accepted golden is written at once, so it stays if the user stops.
fn review(suite: &Suite<'_>, pending: Vec<(&Test<'_>, &mut TestResult)>, shell: &Shell) -> Result<(), CommandError> {
    let count = pending.len();
    for (at, (test, result)) in pending.into_iter().enumerate() {
        shell.error_text(&change(&result.to_text()));
        loop {
            match ask(&format!("Golden {} of {count}: [a]ccept, [s]kip, show all [r]ows, or [q]uit?", at + 1), shell)?.as_deref() {
                Some("a" | "accept") => {
                    *result = suite.run_test(test, true);
                    break;
                }
                Some("s" | "skip") => break,
                Some("r" | "rows") => shell.error_text(&change(&result.to_full_text())),
                Some("q" | "quit") | None => return Ok(()),
                Some(_) => {}
            }
        }
    }
    Ok(())
}
