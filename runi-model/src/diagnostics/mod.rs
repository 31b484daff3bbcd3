//! All diagnostics, one file per group. Each file has a table of codes and the functions that build
//! the diagnostics.
//!
//! To add one, add a line with the next free number to the table of its group, a function that
//! builds it, and the page `docs/errors/<code>.md`. `runi explain` and SARIF use the tables.

/// Declares the codes of a group, with their pages in `docs/errors/`, and the list `ALL`.
macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $id:literal, $kebab:literal, $severity:ident;)*) => {
        $(
            $(#[$doc])*
            pub const $name: $crate::diagnostic::DiagnosticCode = $crate::diagnostic::DiagnosticCode {
                id: $id,
                name: $kebab,
                severity: $crate::diagnostic::Severity::$severity,
                page: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/errors/", $id, ".md")),
            };
        )*
        pub const ALL: &[&$crate::diagnostic::DiagnosticCode] = &[$(&$name),*];
    };
}

pub mod artifacts;
pub mod changes;
pub mod cluster;
pub mod contracts;
pub mod databases;
pub mod emit;
pub mod git;
pub mod goldens;
pub mod history;
pub mod interop;
pub mod kafka;
pub mod names;
pub mod plugins;
pub mod privacy;
pub mod properties;
pub mod run;
pub mod security;
pub mod shapes;
pub mod sinks;
pub mod streams;
mod suggest;
pub mod syntax;
pub mod synth;
pub mod types;
pub mod workspace;

pub use suggest::{nearest, nearest_word, quoted_list, similar_names};

use crate::diagnostic::DiagnosticCode;

/// The codes of each group.
const GROUPS: &[&[&DiagnosticCode]] = &[
    syntax::ALL,
    names::ALL,
    types::ALL,
    contracts::ALL,
    changes::ALL,
    shapes::ALL,
    sinks::ALL,
    streams::ALL,
    privacy::ALL,
    workspace::ALL,
    run::ALL,
    databases::ALL,
    git::ALL,
    goldens::ALL,
    history::ALL,
    interop::ALL,
    kafka::ALL,
    artifacts::ALL,
    security::ALL,
    cluster::ALL,
    synth::ALL,
    properties::ALL,
    emit::ALL,
    plugins::ALL,
];

/// All codes, ordered by number.
pub fn all() -> impl Iterator<Item = &'static DiagnosticCode> {
    let mut codes = GROUPS.concat();
    codes.sort_by_key(|code| (code.id.get(1..).unwrap_or_default(), code.id));
    codes.into_iter()
}

/// Finds a code by its id, ignoring case.
#[must_use]
pub fn find(id: &str) -> Option<&'static DiagnosticCode> {
    GROUPS
        .iter()
        .copied()
        .flatten()
        .copied()
        .find(|code| code.id.eq_ignore_ascii_case(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnostic::Severity;

    #[test]
    fn codes_are_unique_and_well_formed() {
        let mut seen = std::collections::BTreeSet::new();
        for code in all() {
            assert!(
                seen.insert(code.id) && seen.insert(code.name),
                "`{}` or `{}` is used twice",
                code.id,
                code.name
            );

            let (letter, digits) = code.id.split_at(1);
            assert!(
                digits.len() == 4 && digits.bytes().all(|b| b.is_ascii_digit()),
                "{}",
                code.id
            );
            assert_eq!(
                letter == "E",
                code.severity == Severity::Error,
                "{}",
                code.id
            );

            let title = code.page.lines().next().unwrap_or_default();
            assert!(
                title.starts_with(&format!("# {}: ", code.id)),
                "the page of {} begins with `{title}`",
                code.id
            );
        }
    }
}
