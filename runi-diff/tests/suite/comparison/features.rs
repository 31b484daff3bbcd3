//! Tests each rule about features with its files in `fixtures/rules`.

use super::support::{Version, changes, to_text};
use crate::support::{repository_path, shown};
use runi_diff::FileSpan;
use runi_model::compatibility::{CompatibilityRule, rules};
use std::collections::BTreeSet;

/// The first letters of rules about features.
const LETTERS: &str = "WIVMR";

/// Rules whose fixtures unavoidably violate other rules too. For example, an interface changes
/// together with its body.
const ALSO_VIOLATED: &[(&str, &[&str])] = &[
    ("I011", &["W006"]),
    ("I012", &["W006"]),
    ("I013", &["W006"]),
    ("I014", &["W007", "W009"]),
    ("M001", &["R006"]),
    ("M002", &["R001"]),
    ("M003", &["R001"]),
    ("M004", &["R001"]),
    ("M005", &["M006"]),
];

fn feature_rules() -> impl Iterator<Item = &'static CompatibilityRule> {
    rules::all().filter(|rule| rule.id.starts_with(|letter| LETTERS.contains(letter)))
}

fn fixture(rule: &str, side: &str) -> String {
    let path = repository_path(&format!("fixtures/rules/{rule}/{side}.dsl"));
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

#[test]
fn the_fixtures_of_each_rule_violate_only_this_rule() {
    let mut problems = Vec::new();
    let mut lines = Vec::new();
    for rule in feature_rules() {
        let (old, new) = (fixture(rule.id, "before"), fixture(rule.id, "after"));
        let (before, before_report) = Version::with_feature("features/trades.dsl", &old);
        let (after, after_report) = Version::with_feature("features/trades.dsl", &new);
        for (side, report) in [("before", before_report), ("after", after_report)] {
            // The compiler also finds a column that a reader has lost.
            let breaks_reader = side == "after" && ["P002", "P003"].contains(&rule.id);
            let errors = report.diagnostics.iter().filter(|found| found.is_error());
            if !errors
                .map(|error| error.code.as_str())
                .eq(breaks_reader.then_some("E0132"))
            {
                problems.push(format!(
                    "{} {side} does not compile: {}",
                    rule.id,
                    shown(&report)
                ));
            }
        }
        let found = changes(&before, &after);
        let ids: BTreeSet<&str> = found.iter().map(|change| change.rule.id).collect();
        let also = ALSO_VIOLATED
            .iter()
            .find(|(id, _)| *id == rule.id)
            .map_or(&[][..], |(_, also)| also);
        let wanted: BTreeSet<&str> = also.iter().copied().chain([rule.id]).collect();
        if ids != wanted {
            problems.push(format!("{} gives {ids:?}: {:#?}", rule.id, to_text(&found)));
        }
        for change in &found {
            let first_line = |span: &Option<FileSpan>, text: &str| {
                span.as_ref().map(|span| {
                    assert_eq!(span.path, "features/trades.dsl");
                    text[usize::from(span.range.start())..usize::from(span.range.end())]
                        .lines()
                        .next()
                        .unwrap_or_default()
                        .trim()
                        .to_owned()
                })
            };
            let (line_before, line_after) = (
                first_line(&change.before, &old),
                first_line(&change.after, &new),
            );
            assert!(
                line_before.is_some() || line_after.is_some(),
                "{} has no location",
                rule.id
            );
            let verdicts = format!("{}/{}", change.consumer, change.producer);
            let none = "-".to_owned();
            lines.push(format!(
                "{}: {} {} {verdicts}\n  {}\n  < {}\n  > {}",
                rule.id,
                change.rule.id,
                change.part,
                change.message,
                line_before.as_ref().unwrap_or(&none),
                line_after.as_ref().unwrap_or(&none)
            ));
        }
        // The same text is not a change, even in another file.
        assert_eq!(
            to_text(&changes(&before, &before)),
            Vec::<String>::new(),
            "{}",
            rule.id
        );
        let (moved, _) = Version::with_feature("features/elsewhere/other.dsl", &old);
        assert_eq!(
            to_text(&changes(&before, &moved)),
            Vec::<String>::new(),
            "{} moved",
            rule.id
        );
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    test_support::assert_snapshot!("every_rule", lines.join("\n"));
}

#[test]
fn the_order_of_conditions_that_can_fail_matters() {
    let ids = |old: &str, new: &str| -> Vec<&str> {
        let version = |tags: &str| {
            let text = fixture("W017", "before").replace(
                "    @when \"both\": quantity > 0 and price / quantity > 1\n",
                tags,
            );
            Version::with_feature("features/trades.dsl", &text).0
        };
        changes(&version(old), &version(new))
            .iter()
            .map(|change| change.rule.id)
            .collect()
    };
    let (safe, can_fail) = ("    @when quantity > 0\n", "    @when 10 / quantity > 1\n");
    assert_eq!(
        ids(&format!("{safe}{can_fail}"), &format!("{can_fail}{safe}")),
        ["W017"]
    );
    let other = "    @when price > 0\n";
    assert!(ids(&format!("{safe}{other}"), &format!("{other}{safe}")).is_empty());
}
