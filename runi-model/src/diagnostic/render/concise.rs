//! One line per diagnostic: `path:line:column: error[E0101] message`.

use super::{LineIndexCache, SourceTexts};
use crate::diagnostic::Diagnostic;
use std::fmt::Write as _;

#[must_use]
pub fn concise(diagnostics: &[Diagnostic], sources: &SourceTexts) -> String {
    let mut positions = LineIndexCache::new(sources);
    let mut out = String::new();
    for diagnostic in diagnostics {
        let path = &diagnostic.span.path;
        let prefix = match positions.resolve(&diagnostic.span) {
            Some((start, _)) => format!("{path}:{}:{}: ", start.line, start.column),
            None if path.is_empty() => String::new(),
            None => format!("{path}: "),
        };
        let message = diagnostic.message.lines().collect::<Vec<_>>().join(" ");
        // Writing to a string cannot fail.
        let _ = writeln!(
            out,
            "{prefix}{}[{}] {message}",
            diagnostic.severity.as_str(),
            diagnostic.code
        );
    }
    out
}

#[cfg(test)]
mod tests {
    use super::super::samples::samples;
    use super::*;

    #[test]
    fn each_diagnostic_is_one_line() {
        let (diagnostics, sources) = samples();
        let expected = "Runi.toml:2:10: error[E0602] no key `nmae`, 100%\ngone.dsl: warning[W0612] two lines\n";
        assert_eq!(concise(&diagnostics, &sources), expected);
    }
}
