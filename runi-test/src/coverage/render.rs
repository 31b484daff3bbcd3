//! Renders coverage as text, JSON and LCOV.

use super::{CoverageItem, CoverageKind, CoverageRatio, CoverageReport, PartialRun};
use runi_model::diagnostic::render::repository_path;
use runi_model::text::plural;
use serde_json::{Map, Value, json};
use std::fmt::{self, Write as _};

/// The maximum number of characters of SQL in a sentence.
const MAX_SQL_CHARS: usize = 80;

impl fmt::Display for CoverageRatio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:.1}% ({} of {})",
            self.percent(),
            self.covered,
            self.total
        )
    }
}

impl CoverageItem {
    /// Describes the event that covers the item, as a phrase that follows "no row" or "one row".
    #[must_use]
    pub fn event(&self) -> String {
        let (subject, outcome) = (one_line(&self.subject), one_line(&self.outcome));
        match self.kind {
            CoverageKind::Step => format!("reaches the step `{subject}`"),
            CoverageKind::Guard => format!("makes `{subject}` {outcome}"),
            CoverageKind::Filter => format!("is {outcome} by `{subject}`"),
            CoverageKind::Case => format!("takes the branch `{subject}`"),
            CoverageKind::Route => format!("goes to the sink `{subject}`"),
            CoverageKind::Rule if !outcome.is_empty() => format!("breaks \"{outcome}\""),
            CoverageKind::Rule | CoverageKind::Quarantine => format!("breaks `{subject}`"),
            CoverageKind::Enum => format!("has the value `{outcome}` in `{subject}`"),
        }
    }
}

fn one_line(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if line.chars().count() > MAX_SQL_CHARS {
        format!("{line:.MAX_SQL_CHARS$}…")
    } else {
        line
    }
}

impl CoverageReport {
    /// The overall coverage ratio, with a note if some tests did not run.
    #[must_use]
    pub fn summary(&self) -> String {
        let partial = self.partial.map(|PartialRun { ran, tests }| {
            format!(", partial: {ran} of {}", plural(tests as u64, "test"))
        });
        format!("{}{}", self.share(None), partial.unwrap_or_default())
    }

    /// Renders the uncovered items, followed by the ratio of each file and kind.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut out = String::new();
        if self.partial.is_some() {
            let _ = writeln!(
                out,
                "{:>10} some tests did not run, and they may cover what is unreached here",
                "partial"
            );
        }

        let label = if self.partial.is_some() {
            "unreached"
        } else {
            "uncovered"
        };
        for item in self.uncovered() {
            let _ = writeln!(
                out,
                "{label:>10} {}:{}: no row {}",
                item.path,
                item.line,
                item.event()
            );
        }

        for item in &self.unmeasured {
            let _ = writeln!(
                out,
                "{:>10} {}:{}: it is unknown whether a row {}",
                "unmeasured",
                item.path,
                item.line,
                item.event()
            );
        }
        for test in &self.uncounted {
            let _ = writeln!(
                out,
                "{:>10} {}: {}",
                "uncounted",
                one_line(&test.test),
                test.reason.replace(['\r', '\n'], " ")
            );
        }

        let files = self
            .files()
            .map(|(path, items)| ("file", path, CoverageRatio::of(items)));
        for (what, name, share) in files.chain(
            self.kinds()
                .map(|(kind, share)| ("kind", kind.as_str(), share)),
        ) {
            let _ = writeln!(
                out,
                "{what:>10} {:>5.1}% {:>9}  {name}",
                share.percent(),
                format!("{}/{}", share.covered, share.total)
            );
        }

        out
    }

    #[must_use]
    pub fn to_json(&self) -> Value {
        let kinds: Map<String, Value> = self
            .kinds()
            .map(|(kind, share)| (kind.as_str().to_owned(), json!(share)))
            .collect();
        let files: Map<String, Value> = self
            .files()
            .map(|(path, items)| (path.to_owned(), json!(CoverageRatio::of(items))))
            .collect();
        let Self {
            items,
            unmeasured,
            uncounted,
            partial,
        } = self;
        json!({
            "total": self.share(None), "kinds": kinds, "files": files, "items": items,
            "unmeasured": unmeasured, "uncounted": uncounted, "partial": partial,
        })
    }

    /// Renders an LCOV tracefile. A line is hit if one of its items is covered, and each item other
    /// than a step is a branch. `prefix` is the workspace's directory in its repository.
    #[must_use]
    pub fn to_lcov(&self, prefix: &str) -> String {
        let mut out = String::new();
        for (path, items) in self.files() {
            let _ = writeln!(out, "TN:\nSF:{}", repository_path(prefix, path));
            let (mut lines, mut found, mut hit) = (String::new(), 0, 0);
            for items in items.chunk_by(|a, b| a.line == b.line) {
                let Some(CoverageItem { line, rows, .. }) =
                    items.iter().max_by_key(|item| item.rows)
                else {
                    continue;
                };
                for (branch, item) in items
                    .iter()
                    .filter(|item| item.kind != CoverageKind::Step)
                    .enumerate()
                {
                    // The branches of a line that was not hit have no count.
                    let taken = if *rows == 0 {
                        "-".to_owned()
                    } else {
                        item.rows.to_string()
                    };
                    let _ = writeln!(out, "BRDA:{line},0,{branch},{taken}");
                }
                let _ = writeln!(lines, "DA:{line},{rows}");
                (found, hit) = (found + 1, hit + usize::from(*rows > 0));
            }

            let CoverageRatio { covered, total } =
                CoverageRatio::of(items.iter().filter(|item| item.kind != CoverageKind::Step));
            let _ = writeln!(
                out,
                "BRF:{total}\nBRH:{covered}\n{lines}LF:{found}\nLH:{hit}\nend_of_record"
            );
        }

        out
    }
}
