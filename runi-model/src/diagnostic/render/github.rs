//! GitHub Actions workflow commands: `::error file=…,line=…,col=…,title=…::message`.
//!
//! See the [workflow command
//! reference](https://docs.github.com/en/actions/reference/workflow-commands-for-github-actions).

use super::{LineIndexCache, SourceTexts, repository_path};
use crate::diagnostic::{Diagnostic, Severity};
use crate::diagnostics::find;
use std::fmt::Write as _;

/// One annotation per diagnostic. `prefix` is put before every path: the workspace's directory in
/// its repository with a trailing `/`, or an empty string.
#[must_use]
pub fn github(diagnostics: &[Diagnostic], sources: &SourceTexts, prefix: &str) -> String {
    let mut positions = LineIndexCache::new(sources);
    let mut out = String::new();
    for diagnostic in diagnostics {
        let command = match diagnostic.severity {
            Severity::Note => "notice",
            severity => severity.as_str(),
        };

        let mut properties = Vec::new();
        if !diagnostic.span.path.is_empty() {
            properties.push(format!(
                "file={}",
                escape_github_property(&repository_path(prefix, &diagnostic.span.path))
            ));
        }
        if let Some((start, end)) = positions.resolve(&diagnostic.span) {
            properties.push(format!(
                "line={},col={},endLine={}",
                start.line, start.column, end.line
            ));
            if start.line == end.line {
                // GitHub would apply the end column of another line to the first line.
                properties.push(format!("endColumn={}", end.column));
            }
        }

        let name = find(&diagnostic.code).map_or("", |code| code.name);
        properties.push(format!(
            "title={}",
            escape_github_property(format!("{} {name}", diagnostic.code).trim_end())
        ));

        let mut message = diagnostic.message.clone();
        if let Some(help) = &diagnostic.help {
            message.push_str("\nhelp: ");
            message.push_str(help);
        }

        // Writing to a string cannot fail.
        let _ = writeln!(
            out,
            "::{command} {}::{}",
            properties.join(","),
            escape_github_text(&message)
        );
    }

    out
}

/// Escapes the text of an annotation.
#[must_use]
pub fn escape_github_text(text: &str) -> String {
    text.replace('%', "%25")
        .replace('\r', "%0D")
        .replace('\n', "%0A")
}

/// Escapes a property of an annotation.
#[must_use]
pub fn escape_github_property(text: &str) -> String {
    escape_github_text(text)
        .replace(':', "%3A")
        .replace(',', "%2C")
}

#[cfg(test)]
mod tests {
    use super::super::samples::samples;
    use super::*;

    #[test]
    fn special_characters_are_escaped() {
        let (diagnostics, sources) = samples();
        let expected = "::error file=Runi.toml,line=2,col=10,endLine=2,endColumn=14,title=E0602 unknown-key::no key `nmae`, 100%25%0Ahelp: write `name`\n\
                        ::warning file=gone.dsl,title=W0612 unused-rebind::two%0Alines\n";
        assert_eq!(github(&diagnostics, &sources, ""), expected);
        assert_eq!(
            github(&diagnostics, &sources, "a/b/"),
            expected.replace("file=", "file=a/b/")
        );
        assert_eq!(escape_github_property("a:b,c%\n"), "a%3Ab%2Cc%25%0A");
    }
}
