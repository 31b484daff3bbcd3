//! Detects secrets by their token format, or by the name that they are assigned to.

use regex::Regex;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, TextRange, TextSize};
use runi_model::diagnostics::security::plain_secret;
use runi_model::name::MANIFEST;
use std::sync::LazyLock;

/// A description and a pattern for each kind of secret.
const SECRET_FORMATS: &[(&str, &str)] = &[
    ("a private key", r"-----BEGIN [A-Z ]*PRIVATE KEY-----"),
    ("an AWS access key", r"\b(?:AKIA|ASIA)[0-9A-Z]{16}\b"),
    (
        "an Azure storage account key",
        r"AccountKey=[A-Za-z0-9+/]{80,}={0,2}",
    ),
    ("a Google API key", r"\bAIza[0-9A-Za-z_-]{35}\b"),
    (
        "a GitHub token",
        r"\b(?:gh[pousr]_[A-Za-z0-9]{36,}|github_pat_[A-Za-z0-9_]{22,})",
    ),
    ("a GitLab token", r"\bglpat-[A-Za-z0-9_-]{20,}"),
    ("an npm token", r"\bnpm_[A-Za-z0-9]{36}\b"),
    ("a Slack token", r"\bxox[abprs]-[A-Za-z0-9-]{10,}"),
    ("a Stripe key", r"\b[rs]k_live_[A-Za-z0-9]{24,}"),
    (
        "a JSON web token",
        r"\beyJ[A-Za-z0-9_-]{10,}\.eyJ[A-Za-z0-9_-]{10,}\.[A-Za-z0-9_-]{10,}",
    ),
    (
        "a password in a URL",
        r"\b[a-z][a-z0-9+.-]*://[^/\s:@]+:[^/\s:@{$]{3,}@",
    ),
];

static PATTERNS: LazyLock<Vec<(&str, Regex)>> = LazyLock::new(|| {
    SECRET_FORMATS
        .iter()
        .filter_map(|(what, form)| Some((*what, Regex::new(form).ok()?)))
        .collect()
});

/// Matches assignments such as `password = …`. Values that look like a variable, a table or a
/// placeholder are ignored.
static ASSIGNMENT: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let name = concat!(
        "password|passwd|passphrase|secret",
        "|(?:secret|access|api|account)[_-]?key",
        "|(?:access|auth|api|session)[_-]?token"
    );
    Regex::new(&format!(
        r#"(?i)(?:{name})[ \t]*=[ \t]*["']?([^\s"'$<{{\[*.…=][^\s"']{{3,}})"#
    ))
    .ok()
});

/// The values of assignments in `Runi.toml` and in comments. Elsewhere, `password = …` computes a
/// column.
fn assigned<'t>(path: &str, text: &'t str) -> impl Iterator<Item = regex::Match<'t>> {
    let is_comment = |at: usize| {
        text.get(..at)
            .and_then(|before| before.rsplit('\n').next())
            .is_some_and(|line| line.contains('#'))
    };
    let values = ASSIGNMENT
        .iter()
        .flat_map(|form| form.captures_iter(text))
        .filter_map(|found| found.get(1));
    let is_manifest = path == MANIFEST;
    values.filter(move |value| {
        !value.as_str().starts_with("secret://") && (is_manifest || is_comment(value.start()))
    })
}

/// Finds secrets in a file. The diagnostic messages do not include them.
pub(super) fn find(path: &str, text: &str) -> Vec<Diagnostic> {
    let span = |start: usize, end: usize| {
        let size = |at: usize| TextSize::try_from(at).unwrap_or_default();
        DiagnosticSpan::range(path, TextRange::new(size(start), size(end)))
    };
    let found = PATTERNS
        .iter()
        .flat_map(|(what, form)| form.find_iter(text).map(move |secret| (*what, secret)));
    let found: Vec<_> = found.collect();
    let is_new = |value: &regex::Match<'_>| {
        found
            .iter()
            .all(|(_, known)| known.range() != value.range())
    };
    let assigned = assigned(path, text)
        .filter(is_new)
        .map(|value| ("a password or a key", value));
    found
        .iter()
        .copied()
        .chain(assigned)
        .map(|(what, secret)| plain_secret(span(secret.start(), secret.end()), what))
        .collect()
}

/// Redacts each finding with the same number of `*`.
pub(super) fn redact(text: &mut String, found: &[Diagnostic]) {
    for range in found.iter().filter_map(|finding| finding.span.text_range()) {
        let range = usize::from(range.start())..usize::from(range.end());
        // Two patterns can overlap.
        let stars = "*".repeat(range.len());
        if text.is_char_boundary(range.start) && text.is_char_boundary(range.end) {
            text.replace_range(range, &stars);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_found_by_their_form() {
        assert_eq!(PATTERNS.len(), SECRET_FORMATS.len());
        for (text, count) in [
            // Written in parts, so that no other scanner reports this file.
            (["AKIA", "IOSFODNN7EXAMPLE"].concat(), 1),
            (["ghp_", &"a1".repeat(18)].concat(), 1),
            (["-----BEGIN ENCRYPTED ", "PRIVATE KEY-----"].concat(), 1),
            (["postgres://shop:", "hunter2@db/shop"].concat(), 1),
            (
                "postgres://shop@db:5432/shop and https://example.com/a:b@c".to_owned(),
                0,
            ),
            (
                "postgres://shop:${password}@db/shop, secret://finance/key".to_owned(),
                0,
            ),
        ] {
            assert_eq!(find("Runi.toml", &text).len(), count, "{text}");
        }
    }
}
