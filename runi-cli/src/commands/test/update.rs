//! `runi test --update` and `--review`: shows how goldens would change, and writes those that the
//! user accepts.

use crate::error::CommandError;
use crate::render::text::plural;
use crate::shell::Shell;
use clap::Args;
use runi_test::GoldenUpdates;
use runi_test::report::TestResult;
use runi_test::suite::TestSuite;
use std::io::IsTerminal;

#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct GoldenUpdateArgs {
    /// Show changes to goldens, and overwrite them after confirmation
    #[arg(long, group = "writes")]
    pub update: bool,
    /// Write goldens or examples without asking
    #[arg(long, requires = "writes")]
    pub yes: bool,
    /// Review changed goldens one at a time
    #[arg(long, conflicts_with_all = ["update", "yes"])]
    pub review: bool,
}

/// Whether the user can be prompted interactively.
pub(super) fn can_prompt() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Prompts the user, and returns the response in lower case. `None` at the end of the input.
pub(super) fn ask(question: &str, shell: &Shell) -> Result<Option<String>, CommandError> {
    shell.error_text(&format!("\x1b[1m{question}\x1b[0m"));
    let mut response = String::new();
    let read = std::io::stdin()
        .read_line(&mut response)
        .map_err(CommandError::io("read", "stdin"))?;
    Ok((read > 0).then(|| response.trim().to_lowercase()))
}

impl GoldenUpdateArgs {
    /// Fails before any test runs.
    pub(super) fn check(self) -> Result<(), CommandError> {
        if self.review && !can_prompt() {
            return Err(CommandError::usage("`--review` needs a terminal").hint(
                "`runi test` shows the changes, and `runi test --update --yes` accepts all of them",
            ));
        }
        Ok(())
    }

    /// Writes the accepted goldens, and replaces their results.
    pub(super) fn update(
        self,
        suite: &TestSuite<'_>,
        results: &mut [TestResult],
        shell: &Shell,
    ) -> Result<(), CommandError> {
        // Without a prompt, the failed tests show what would change.
        if !(self.yes || (self.update || self.review) && can_prompt()) {
            return Ok(());
        }
        let mut updates = GoldenUpdates::new(*suite, results);
        loop {
            let pending = updates.next_round(results);
            if pending.is_empty() {
                return Ok(());
            }

            let should_continue = if self.review {
                review(&mut updates, &pending, results, shell)?
            } else {
                self.accept_all(&mut updates, &pending, results, shell)?
            };
            for location in updates.end_round(results) {
                shell.note(&format!(
                    "the golden at {location} reads an updated file; run `runi test`"
                ));
            }

            if !should_continue {
                return Ok(());
            }
        }
    }

    /// Returns whether the user has agreed.
    fn accept_all(
        self,
        updates: &mut GoldenUpdates<'_>,
        pending: &[usize],
        results: &mut [TestResult],
        shell: &Shell,
    ) -> Result<bool, CommandError> {
        if self.yes {
            pending
                .iter()
                .for_each(|at| shell.message(&change(&results[*at].to_text())));
        } else {
            pending
                .iter()
                .for_each(|at| shell.error_text(&change(&results[*at].to_text())));
            let question = format!(
                "Overwrite {}? [y/N]",
                plural(pending.len() as u64, "golden")
            );
            if !matches!(ask(&question, shell)?.as_deref(), Some("y" | "yes")) {
                return Ok(false);
            }
        }

        pending.iter().for_each(|at| updates.accept(results, *at));
        Ok(true)
    }

    /// Explains how to accept the goldens that still differ.
    pub(super) fn hint(self, pending: usize, names: &[String], shell: &Shell) {
        if pending == 0 || (self.update || self.review) && can_prompt() {
            return;
        }
        let names: String = names
            .iter()
            .map(|name| format!(" '{}'", name.replace('\'', "'\\''")))
            .collect();
        let why = if self.update {
            "nothing was written, because Runi can only ask in a terminal; "
        } else {
            ""
        };
        let flags = if can_prompt() {
            "--review"
        } else {
            "--update --yes"
        };
        let goldens = plural(pending as u64, "golden");
        shell.note(&format!(
            "{goldens} would change; {why}if the output is right, run `runi test{names} {flags}`"
        ));
    }
}

/// Reformats a failed golden as a proposed change, without the help that suggests this command.
fn change(text: &str) -> String {
    let lines: Vec<&str> = text
        .lines()
        .filter(|line| !line.trim_start().starts_with("help: "))
        .collect();
    lines.join("\n").replacen("  FAILED", "  change", 1)
}

/// Reviews goldens one at a time, and writes each accepted one immediately. Returns `false` if the
/// user quits.
fn review(
    updates: &mut GoldenUpdates<'_>,
    pending: &[usize],
    results: &mut [TestResult],
    shell: &Shell,
) -> Result<bool, CommandError> {
    let count = pending.len();
    for (done, &at) in pending.iter().enumerate() {
        shell.error_text(&change(&results[at].to_text()));
        loop {
            match ask(
                &format!(
                    "Golden {} of {count}: [a]ccept, [s]kip, show all [r]ows, or [q]uit?",
                    done + 1
                ),
                shell,
            )?
            .as_deref()
            {
                Some("a" | "accept") => {
                    updates.accept(results, at);
                    break;
                }
                Some("s" | "skip") => break,
                Some("r" | "rows") => shell.error_text(&change(&results[at].to_full_text())),
                Some("q" | "quit") | None => return Ok(false),
                Some(_) => {}
            }
        }
    }

    Ok(true)
}
