//! The result of mutation testing, and its output as text.

use super::sites::SourceMutation;
use runi_model::text::plural;
use serde::Serialize;
use std::fmt::{self, Write as _};

/// The result of mutation testing. It contains source text, but never row values.
#[derive(Debug, Default, Serialize)]
pub struct MutationReport {
    pub counts: MutantCounts,
    /// The mutants that no test caught, sorted by location.
    pub survivors: Vec<ReportedMutant>,
    pub untested: Vec<UntestedItem>,
    /// The mutants with type errors, which were not run.
    pub invalid: Vec<ReportedMutant>,
    /// The mutants that were proven equivalent, listed so that users can verify the proofs.
    pub equivalent: Vec<ReportedMutant>,
    #[serde(skip)]
    pub caught: Vec<ReportedMutant>,
}

/// The number of mutants with each result.
#[derive(Debug, Default, Serialize)]
pub struct MutantCounts {
    /// Mutants that made a test fail.
    pub caught: usize,
    pub survived: usize,
    /// Mutants that no test reaches.
    pub untested: usize,
    /// Mutants that provably change no result.
    pub equivalent: usize,
    /// Mutants with type errors.
    pub invalid: usize,
}

impl fmt::Display for MutantCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            caught,
            survived,
            untested,
            equivalent,
            invalid,
        } = self;
        write!(
            f,
            "{caught} caught, {survived} survived, {untested} untested, {equivalent} equivalent, \
             {invalid} invalid"
        )
    }
}

/// A mutant in a report. `tests` is empty unless the mutant survived.
#[derive(Debug, Serialize)]
pub struct ReportedMutant {
    pub operator: &'static str,
    pub path: String,
    /// The 1-based line number. `column` is 1-based too.
    pub line: usize,
    pub column: usize,
    /// The text that the mutant replaces.
    pub original: String,
    pub replacement: String,
    /// The whole lines, before and after the change.
    pub before: String,
    pub after: String,
    /// The names of the tests that passed despite the mutant.
    pub tests: Vec<String>,
}

/// A scenario or a reusable step that no test runs.
#[derive(Debug, Serialize)]
pub struct UntestedItem {
    /// `scenario` or `step`.
    pub kind: &'static str,
    pub name: String,
    pub path: String,
    pub line: usize,
}

impl ReportedMutant {
    /// Describes a mutation. `text` is the content of its file.
    pub(super) fn new(change: &SourceMutation, text: &str, tests: Vec<String>) -> Self {
        let [head, original, tail] = [
            0..change.start,
            change.start..change.end,
            change.end..text.len(),
        ]
        .map(|part| text.get(part).unwrap_or_default());
        let start = head.rsplit('\n').next().unwrap_or_default();
        let end = tail.lines().next().unwrap_or_default();

        // Collapse the whitespace around a removed tag or clause.
        let rest = if change.replacement.is_empty() && start.ends_with(' ') {
            end.trim_start()
        } else {
            end
        };

        Self {
            operator: change.operator,
            path: change.path.clone(),
            line: head.matches('\n').count() + 1,
            column: start.chars().count() + 1,
            original: original.to_owned(),
            replacement: change.replacement.clone(),
            before: format!("{start}{original}{end}"),
            after: format!("{start}{}{rest}", change.replacement)
                .trim_end()
                .to_owned(),
            tests,
        }
    }

    #[must_use]
    pub fn to_text(&self) -> String {
        let Self {
            operator,
            path,
            line,
            column,
            before,
            after,
            tests,
            ..
        } = self;
        let mut out = format!(
            "SURVIVED {path}:{line}:{column} {operator} ({} passed)\n",
            plural(tests.len() as u64, "test")
        );
        for (sign, lines) in [('-', before), ('+', after)] {
            for line in lines.lines() {
                let _ = writeln!(out, "       {sign} {line}");
            }
        }
        out
    }
}

impl UntestedItem {
    #[must_use]
    pub fn to_text(&self) -> String {
        format!(
            "UNTESTED {}:{} the {} `{}` has no tests\n",
            self.path, self.line, self.kind, self.name
        )
    }
}

impl MutationReport {
    /// Whether no mutant survived and nothing is untested.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.survivors.is_empty() && self.untested.is_empty()
    }

    #[must_use]
    pub fn to_text(&self) -> String {
        self.survivors
            .iter()
            .map(ReportedMutant::to_text)
            .chain(self.untested.iter().map(UntestedItem::to_text))
            .collect()
    }
}
