//! One renderer per output format; each turns resolved diagnostics into text.
//!
//! Renderers are pure functions of the diagnostics and their source files. Terminal output is in
//! `runi-cli`, which handles colors and widths.

mod concise;
mod github;
mod json;
mod position;
mod sarif;

pub use concise::concise;
pub use github::{escape_github_property, escape_github_text, github};
pub use json::{json, json_value};
pub use position::{LineColumn, LineIndex};
pub use sarif::{artifact_location, sarif, sarif_log, uri};

use position::LineIndexCache;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Source file contents by path. Spans in files that are missing here have no line numbers.
pub type SourceTexts = BTreeMap<String, Arc<str>>;

/// Converts a path relative to the workspace to one relative to the repository. `prefix` is the
/// workspace's directory with a trailing `/`.
///
/// A path that begins with `../` leads into another workspace.
#[must_use]
pub fn repository_path(prefix: &str, path: &str) -> String {
    let mut directories: Vec<&str> = prefix.split('/').filter(|part| !part.is_empty()).collect();
    let mut rest = path;
    while let Some(parent) = rest.strip_prefix("../") {
        if directories.pop().is_none() {
            // The path leads out of the repository.
            return path.to_owned();
        }
        rest = parent;
    }
    directories.push(rest);
    directories.join("/")
}

#[cfg(test)]
mod tests {
    use super::repository_path;

    #[test]
    fn paths_may_lead_to_another_workspace() {
        for (prefix, path, whole) in [
            ("", "features/f.dsl", "features/f.dsl"),
            ("teams/a/", "features/f.dsl", "teams/a/features/f.dsl"),
            ("teams/a/", "../b/features/f.dsl", "teams/b/features/f.dsl"),
            ("teams/a/", "../../features/f.dsl", "features/f.dsl"),
            ("", "../f.dsl", "../f.dsl"),
        ] {
            assert_eq!(repository_path(prefix, path), whole);
        }
    }
}

#[cfg(test)]
pub(crate) mod samples {
    use super::*;
    use crate::diagnostic::{Applicability, Diagnostic, DiagnosticSpan, TextRange};
    use crate::diagnostics::workspace::{UNKNOWN_KEY, UNUSED_REBIND};

    /// A problem behind a multi-byte character, and one without a range.
    pub(crate) fn samples() -> (Vec<Diagnostic>, SourceTexts) {
        let text = "[workspace]\n\"é\" = 1; nmae = 2\n";
        let start = text.find("nmae").map(|at| at as u32).unwrap_or_default();
        let range = TextRange::new(start.into(), (start + 4).into());
        let first = Diagnostic::new(
            &UNKNOWN_KEY,
            DiagnosticSpan::range("Runi.toml", range),
            "no key `nmae`, 100%",
        )
        .with_label("did you mean `name`?")
        .with_secondary(
            DiagnosticSpan::range("Runi.toml", TextRange::new(0.into(), 11.into())),
            "in this table",
        )
        .with_help("write `name`")
        .with_fix(Applicability::Safe, "write `name`", range, "name");
        let second = Diagnostic::new(
            &UNUSED_REBIND,
            DiagnosticSpan::file("gone.dsl"),
            "two\nlines",
        );
        (
            vec![first, second],
            BTreeMap::from([("Runi.toml".to_owned(), Arc::from(text))]),
        )
    }
}
