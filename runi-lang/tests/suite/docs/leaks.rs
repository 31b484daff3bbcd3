//! Each fixture tries to write a sensitive value unmasked.

use crate::docs::support::{Findings, check_fences, codes, load};
use crate::support::{repository_path, shown, text_at};
use runi_model::diagnostic::Severity;
use std::collections::BTreeSet;
use std::fs;

/// The feature with the leak.
const FEATURE: &str = "features/notes.dsl";

#[test]
fn each_leak_is_reported_with_its_path() {
    let mut findings = Findings::default();
    for entry in fs::read_dir(repository_path("fixtures/leaks")).unwrap() {
        let dir = entry.unwrap().path();
        let name = dir.file_name().unwrap().to_str().unwrap().to_owned();
        let files = load(&dir.join("leak"));
        let feature = &files.iter().find(|file| file.path == FEATURE).unwrap().text;
        let wanted = feature
            .lines()
            .next()
            .unwrap()
            .strip_prefix("# expect: ")
            .unwrap()
            .to_owned();
        let (_, report) = check_fences(&files);
        if codes(&report, Severity::Warning) != BTreeSet::from([wanted.clone()]) {
            findings.add(format!("{name}: expected {wanted}\n{}", shown(&report)));
            continue;
        }
        let tag = if wanted == "E0502" {
            "@golden"
        } else {
            "@sink"
        };
        for diagnostic in report
            .diagnostics
            .iter()
            .filter(|diagnostic| diagnostic.is_error())
        {
            let text = text_at(&report, &diagnostic.span);
            if diagnostic.span.path != FEATURE || !text.starts_with(tag) {
                findings.add(format!("{name}: is reported at `{text}`"));
            }
            let has_path = diagnostic.notes.iter().any(|note| {
                note.contains("Person.email → people.email") && note.contains(" → out/")
            });
            let has_origin = diagnostic
                .labels
                .iter()
                .any(|label| label.span.path == "contracts/people.contract");
            if wanted == "E0501" && !(has_path && has_origin) {
                findings.add(format!(
                    "{name}: does not show the path: {:?} {:?}",
                    diagnostic.notes, diagnostic.labels
                ));
            }
        }
    }
    findings.assert_empty();
}

#[test]
fn each_fixed_version_compiles() {
    let mut findings = Findings::default();
    for entry in fs::read_dir(repository_path("fixtures/leaks")).unwrap() {
        let dir = entry.unwrap().path();
        let (_, report) = check_fences(&load(&dir.join("fixed")));
        if !codes(&report, Severity::Warning).is_empty() {
            findings.add(format!("{}:\n{}", dir.display(), shown(&report)));
        }
    }
    findings.assert_empty();
}
