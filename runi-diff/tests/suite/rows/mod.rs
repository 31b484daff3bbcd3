//! Runs both versions of a workspace on the same rows, and compares the results with the verdict.
//!
//! The engine is the oracle: if a scenario gives other rows, or quarantines others, then the
//! comparison must say so.

mod outputs;
mod workspace;

use crate::support::engine;
use outputs::{difference, run};
use proptest::prelude::*;
use runi_diff::{CompareOptions, DiffFinding, DiffRequest, FindingDecision, WorkspaceDiff};
use runi_model::compatibility::CompatibilityVerdict;
use std::path::Path;
use workspace::{Choices, binds_dev, data, describe, files, versions};

fn write(root: &Path, path: &str, text: &str) {
    let path = root.join(path);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, text).unwrap();
}

fn version(choices: &Choices) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    files(choices)
        .iter()
        .for_each(|(path, text)| write(dir.path(), path, text));
    data()
        .iter()
        .for_each(|(path, text)| write(dir.path(), path, text));
    dir
}

fn compare(old: &Path, new: &Path) -> WorkspaceDiff {
    let pair = DiffRequest::Paths(old.to_owned(), new.to_owned())
        .open(old)
        .unwrap();
    let options = CompareOptions {
        today: "2026-11-22".parse().unwrap(),
        history: None,
        make_engine: &engine,
    };
    runi_diff::compare(&pair, &options).unwrap()
}

/// Whether a finding says that the results of a scenario may change.
fn covers(finding: &DiffFinding, scenario: &str) -> bool {
    let change = &finding.change;
    let is_compatible = (change.consumer, change.producer)
        == (
            CompatibilityVerdict::Compatible,
            CompatibilityVerdict::Compatible,
        );
    let is_affected =
        change.item.name == scenario || finding.impact.iter().any(|hit| hit.scenario == scenario);
    !is_compatible && finding.decision != FindingDecision::Allowed && is_affected
}

/// Adds comments, blank lines and indentation, which have no meaning.
fn reformatted(text: &str, seed: u64) -> String {
    let mut out = String::new();
    for (index, line) in text.lines().enumerate() {
        let random = seed.rotate_left(index as u32 * 7) % 8;
        let is_docstring = line.contains("\"\"\"");
        let indent = if is_docstring || line.is_empty() {
            0
        } else {
            random as usize
        };
        out.push_str(&format!("{}{line}\n", " ".repeat(indent)));
        if random == 5 {
            out.push_str("  # a comment\n\n");
        }
    }
    if seed.is_multiple_of(2) {
        out.replace('\n', "\r\n")
    } else {
        out
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases(12), max_shrink_iters: 200, ..ProptestConfig::default() })]

    #[test]
    fn changes_that_alter_rows_are_never_compatible(versions in versions(), environment in prop_oneof![Just("dev"), Just("test")]) {
        let environment = if binds_dev(&versions) { "dev" } else { environment };
        let [old, new] = versions.each_ref().map(version);
        let Ok(before) = run(old.path(), environment) else { return Ok(()) };
        let after = run(new.path(), environment);
        let diff = compare(old.path(), new.path());
        let context = || {
            let found = diff.findings().map(|finding| {
                let change = &finding.change;
                let (rule, item, part, message) = (change.rule.id, &change.item.name, &change.part, &change.message);
                format!("{rule} {item} [{part}] {message} {}/{} {}", change.consumer, change.producer, finding.decision.as_str())
            });
            format!("{environment}\n{}{:#?}", describe(&versions), found.collect::<Vec<_>>())
        };
        let after = match after {
            Ok(after) => after,
            Err(error) => {
                prop_assert!(diff.is_denied(), "the new version has errors, but is not denied: {error}\n{}", context());
                return Ok(());
            }
        };
        for (scenario, old_outputs) in &before {
            let Some(new_outputs) = after.get(scenario) else { continue };
            let Some(difference) = difference(old_outputs, new_outputs) else { continue };
            prop_assert!(diff.findings().any(|finding| covers(finding, scenario)), "{scenario} changes: {difference}\n{}", context());
        }
    }

    #[test]
    fn layout_is_no_change(versions in versions(), seed in any::<u64>()) {
        let [old, _] = versions.each_ref().map(version);
        let new = version(&versions[0]);
        for (path, text) in files(&versions[0]) {
            write(new.path(), path, &reformatted(&text, seed));
        }
        let diff = compare(old.path(), new.path());
        let found: Vec<&str> = diff.findings().map(|finding| finding.change.message.as_str()).collect();
        prop_assert!(found.is_empty() && !diff.is_denied(), "{found:#?} {:#?}", diff.all_problems());
    }
}

/// The number of cases. Each one compiles and runs two workspaces, so there are few, unless
/// `PROPTEST_CASES` asks for more.
fn cases(few: u32) -> u32 {
    std::env::var("PROPTEST_CASES")
        .ok()
        .and_then(|cases| cases.parse().ok())
        .unwrap_or(few)
}
