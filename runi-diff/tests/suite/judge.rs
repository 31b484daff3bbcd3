//! From changes to decisions: modes, levels, `@accept`, expiry dates, versions and history.

use crate::support::engine;
use runi_diff::contract::{LocatedContract, added, compare, removed};
use runi_diff::judge::{CompatibilityJudge, CompatibilityJudgement, EarlierVersion, ItemChanges};
use runi_diff::{ChangedItem, DiffFinding, FindingDecision, ItemKind};
use runi_lang::lower;
use runi_lang::syntax::{FileKind, parse};
use runi_lang::workspace::manifest;
use runi_model::compatibility::{CompatibilitySettings, VersionBump};
use runi_model::contract::Contract;
use runi_model::scalar::Date;

fn contract(body: &str) -> Contract {
    let text = format!("Contract: Order\n{body}\n");
    let (file, diagnostics) = lower::contracts("c.contract", &parse(&text, FileKind::Contract));
    assert!(diagnostics.is_empty(), "{diagnostics:?}\n{text}");
    file.contracts.into_iter().next().unwrap()
}

fn day(text: &str) -> Date {
    text.parse().unwrap()
}

fn settings(table: &str) -> CompatibilitySettings {
    let reading = manifest::read("Runi.toml", &format!("[compatibility]\n{table}\n"));
    assert!(reading.diagnostics.is_empty(), "{:?}", reading.diagnostics);
    reading.manifest.compatibility
}

#[derive(Default)]
struct TestJudge {
    settings: CompatibilitySettings,
    today: Option<Date>,
    owners: Vec<String>,
    /// Whether both versions have an `@compatibility` tag.
    has_compatibility: bool,
    earlier: Vec<(&'static str, Contract)>,
}

impl TestJudge {
    fn judge(&self, before: Option<&Contract>, after: Option<&Contract>) -> CompatibilityJudgement {
        let changes = match (before, after) {
            (Some(old), Some(new)) => compare(old, new, &engine),
            (Some(old), None) => vec![removed(&LocatedContract::without_locations(old))],
            (None, Some(new)) => vec![added(&LocatedContract::without_locations(new))],
            (None, None) => Vec::new(),
        };
        let owners = |_: &str| self.owners.clone();
        let today = self.today.unwrap_or_else(|| day("2026-06-01"));
        let judge = CompatibilityJudge {
            settings: &self.settings,
            today,
            make_engine: &engine,
            owners: &owners,
        };
        let item = ChangedItem {
            kind: ItemKind::Contract,
            name: "Order".to_owned(),
        };
        let earlier = self.earlier.iter().map(|(name, contract)| {
            let contract = LocatedContract::without_locations(contract);
            EarlierVersion { name, contract }
        });
        let earlier: Vec<EarlierVersion<'_>> = earlier.collect();
        let changes = ItemChanges {
            item: &item,
            contracts: [before, after],
            has_compatibility: [self.has_compatibility; 2],
            accepted: &[],
            path: "c.contract",
            changes,
        };
        judge.judge(changes, &earlier)
    }
}

/// The rules and decisions for the changes between two contracts, such as `F004 denied`.
fn decisions(old: &str, new: &str, judge: &TestJudge) -> Vec<String> {
    to_text(
        &judge
            .judge(Some(&contract(old)), Some(&contract(new)))
            .findings,
    )
}

fn to_text(findings: &[DiffFinding]) -> Vec<String> {
    findings
        .iter()
        .map(|finding| format!("{} {}", finding.change.rule.id, finding.decision.as_str()))
        .collect()
}

#[test]
fn the_old_mode_decides_which_side_is_protected() {
    let (required, optional) = ("  a  string  @required", "  a  string");
    for (mode, tightened, loosened) in [
        ("full", "denied", "denied"),
        ("producer", "denied", "allowed"),
        ("consumer", "allowed", "denied"),
        ("none", "allowed", "allowed"),
    ] {
        let tag = |body: &str| format!("  @compatibility({mode})\n{body}");
        assert_eq!(
            decisions(&tag(optional), &tag(required), &TestJudge::default()),
            [format!("N001 {tightened}")],
            "{mode}"
        );
        assert_eq!(
            decisions(&tag(required), &tag(optional), &TestJudge::default()),
            [format!("N002 {loosened}")],
            "{mode}"
        );
    }
    // Loosening the mode does not allow other changes in the same commit.
    let old = format!("  @compatibility(full)\n{required}");
    let new = format!("  @compatibility(none)\n{optional}");
    assert_eq!(
        decisions(&old, &new, &TestJudge::default()),
        ["X002 denied", "N002 denied"]
    );
    // Policy rules apply in every mode.
    let none = "  @compatibility(none)\n  a  string";
    assert_eq!(
        decisions(&format!("{none}  @pii(email)"), none, &TestJudge::default()),
        ["G002 denied"]
    );
}

#[test]
fn encryption_is_only_weaker_than_masks_that_erase_the_value() {
    let change = |old: &str, new: &str| {
        decisions(
            &format!("  a  string  @mask({old})"),
            &format!("  a  string  @mask({new})"),
            &TestJudge::default(),
        )
    };
    let unclear = change("partial, keep=4", "generalise, to=4");
    assert_eq!(
        [change("hash", "encrypt"), change("encrypt", "hash")],
        [unclear.clone(), unclear]
    );
    assert_eq!(change("redact", "encrypt"), change("redact", "hash"));
    assert_eq!(change("encrypt", "redact"), change("hash", "redact"));
}

#[test]
fn the_workspace_sets_levels_and_the_default_mode() {
    let (old, new) = ("  a  string\n  b  string  @required", "  a  string");
    let with = |table: &str| TestJudge {
        settings: settings(table),
        ..TestJudge::default()
    };
    assert_eq!(decisions(old, new, &TestJudge::default()), ["F004 denied"]);
    assert_eq!(
        decisions(old, new, &with("rules = { F004 = \"warn\" }")),
        ["F004 warned"]
    );
    assert_eq!(
        decisions(
            old,
            new,
            &with("rules = { required-field-removed = \"allow\" }")
        ),
        ["F004 allowed"]
    );
    assert_eq!(
        decisions(old, new, &with("default = \"producer\"")),
        ["F004 allowed"]
    );
    assert_eq!(
        decisions(
            old,
            new,
            &TestJudge {
                has_compatibility: true,
                ..with("default = \"producer\"")
            }
        ),
        ["F004 denied"]
    );
    // An explicit level also applies to compatible changes.
    assert_eq!(
        decisions(
            new,
            "  a  string\n  c  string",
            &with("rules = { F001 = \"deny\" }")
        ),
        ["F001 denied"]
    );
    assert_eq!(
        decisions(
            "  a  string @matches(\"\\\\bx\")",
            "  a  string @matches(\"\\\\by\")",
            &with("rules = { C003 = \"deny\" }")
        ),
        ["C003 denied"]
    );
    // But it does not apply to a side that the contract does not protect.
    let consumer = TestJudge {
        settings: settings("default = \"consumer\"\nrules = { F002 = \"deny\" }"),
        ..TestJudge::default()
    };
    assert_eq!(
        decisions(
            "  a  string",
            "  a  string\n  b  string  @required",
            &consumer
        ),
        ["F002 allowed"]
    );
}

#[test]
fn errors_in_the_settings_are_reported() {
    let text = "[compatibility]\ndefault = \"both\"\nhistory = \"since:\"\nrules = { F04 = \"warn\", Q002 = \"loud\" }\nmode = \"full\"\n";
    let found: Vec<String> = manifest::read("Runi.toml", text)
        .diagnostics
        .iter()
        .map(|d| format!("{} {}", d.code, d.message))
        .collect();
    test_support::assert_snapshot!(found.join("\n"));
}

#[test]
fn a_breaking_change_can_be_accepted_until_a_date() {
    let old = "  a  string\n  b  string  @required";
    let new = |accept: &str| {
        format!("  a  string\n  @accept({accept}, because=\"JIRA-12\", by=\"@head\")")
    };
    let good = new("F004, on=b, until=2026-12-31");
    assert_eq!(
        decisions(old, &good, &TestJudge::default()),
        ["F004 accepted", "X007 allowed"]
    );
    for (accept, owners, today, code) in [
        (
            "F004, on=b, until=2026-05-31",
            vec![],
            "2026-06-01",
            Some("W0922"),
        ),
        ("F004, on=b, until=2026-06-01", vec![], "2026-06-01", None),
        (
            "F04, on=b, until=2026-12-31",
            vec![],
            "2026-06-01",
            Some("W0921"),
        ),
        (
            "F004, on=b, until=2026-12-31",
            vec!["@else"],
            "2026-06-01",
            Some("W0923"),
        ),
        (
            "F004, on=b, until=2026-12-31",
            vec!["@else", "@HEAD"],
            "2026-06-01",
            None,
        ),
    ] {
        let judge = TestJudge {
            owners: owners.into_iter().map(str::to_owned).collect(),
            today: Some(day(today)),
            ..TestJudge::default()
        };
        let judged = judge.judge(Some(&contract(old)), Some(&contract(&new(accept))));
        assert_eq!(
            judged
                .problems
                .iter()
                .map(|problem| problem.code.as_str())
                .collect::<Vec<_>>(),
            code.into_iter().collect::<Vec<_>>()
        );
        let expected = if code.is_none() {
            "F004 accepted"
        } else {
            "F004 denied"
        };
        assert!(
            to_text(&judged.findings).contains(&expected.to_owned()),
            "{accept}: {:?}",
            to_text(&judged.findings)
        );
    }
    // The tag covers another field or another rule.
    assert_eq!(
        decisions(
            old,
            &new("F004, on=a, until=2026-12-31"),
            &TestJudge::default()
        )[0],
        "F004 denied"
    );
    assert_eq!(
        decisions(
            old,
            &new("F003, on=b, until=2026-12-31"),
            &TestJudge::default()
        )[0],
        "F004 denied"
    );
    // An accepted column includes its nested fields.
    let legs = |ty: &str, tag: &str| format!("  legs  list<struct<id: {ty}>>\n{tag}");
    let accept = "  @accept(T008, on=legs, until=2026-12-31, because=\"x\", by=\"@y\")";
    assert_eq!(
        decisions(
            &legs("int64", ""),
            &legs("string", accept),
            &TestJudge::default()
        )[0],
        "T008 accepted"
    );
    // The removal of a contract is accepted in its last version.
    let last = contract("  a  string\n  @accept(X001, until=2026-12-31, because=\"x\", by=\"@y\")");
    assert_eq!(
        to_text(&TestJudge::default().judge(Some(&last), None).findings),
        ["X001 accepted"]
    );
}

#[test]
fn a_deprecated_field_can_be_removed_after_its_date() {
    let new = "  a  string";
    for (tag, today, expected) in [
        ("@deprecated(until=2026-05-31)", "2026-06-01", "allowed"),
        ("@deprecated(until=2026-05-31)", "2026-05-31", "denied"),
        ("@deprecated", "2026-06-01", "denied"),
        ("", "2026-06-01", "denied"),
    ] {
        let judge = TestJudge {
            today: Some(day(today)),
            ..TestJudge::default()
        };
        assert_eq!(
            decisions(&format!("  a  string\n  b  string  {tag}"), new, &judge),
            [format!("F003 {expected}")],
            "{tag}"
        );
        let whole = contract(&format!("  {tag}\n  a  string"));
        assert_eq!(
            to_text(&judge.judge(Some(&whole), None).findings),
            [format!("X001 {expected}")],
            "{tag}"
        );
    }
}

#[test]
fn an_alias_is_valid_until_its_date() {
    let (old, new) = (
        "  placed  date",
        "  ordered  date\n  @renamed_from(placed, to=ordered, until=2026-05-31)",
    );
    let on = |today: &str| TestJudge {
        today: Some(day(today)),
        ..TestJudge::default()
    };
    assert_eq!(decisions(old, new, &on("2026-05-31")), ["F007 warned"]);
    assert_eq!(decisions(old, new, &on("2026-06-01")), ["F007 denied"]);
    assert_eq!(
        decisions(new, "  ordered  date", &on("2026-05-31")),
        ["F009 denied"]
    );
    assert_eq!(
        decisions(new, "  ordered  date", &on("2026-06-01")),
        ["F009 allowed"]
    );
}

#[test]
fn a_new_alias_for_an_existing_field_needs_a_review() {
    let field = "  s  string";
    let alias = |until: &str| format!("{field}\n  @renamed_from(old, to=s{until})");
    let (past, future) = (alias(", until=2026-05-31"), alias(", until=2099-01-01"));
    for (old, new, expected) in [
        (field, &*future, "warned"),
        (field, &alias(""), "warned"),
        (&past, &future, "warned"),
        (&past, &alias(""), "warned"),
        // Sources cannot use the name, or could use it before.
        (field, &past, "allowed"),
        (&alias(", until=2026-07-01"), &future, "allowed"),
        (
            &format!("  @drift(extra=fail)\n{field}"),
            &format!("  @drift(extra=fail)\n{future}"),
            "allowed",
        ),
    ] {
        assert_eq!(
            decisions(old, new, &TestJudge::default()),
            [format!("F014 {expected}")],
            "{old}\n{new}"
        );
    }
    let judged = TestJudge::default().judge(Some(&contract(&past)), Some(&contract(&future)));
    let message = "`s` is now also read from `old` until 2099-01-01, previously until 2026-05-31";
    assert_eq!(judged.findings[0].change.message, message);
    // A field that takes over the values of another one loses its own name.
    let merged = decisions(
        &format!("{field}\n  old  string"),
        &future,
        &TestJudge::default(),
    );
    assert_eq!(merged, ["F003 denied", "F014 warned"]);
}

#[test]
fn the_version_must_match_the_changes() {
    let at = |version: &str, body: &str| format!("  @version({version})\n  a  string\n{body}");
    for (was, is, body, expected) in [
        ("1.2.3", "1.3.0", "  b  string", None),
        (
            "1.2.3",
            "1.2.4",
            "  b  string",
            Some("the version is 1.2.4, but a minor change since 1.2.3 needs 1.3.0"),
        ),
        (
            "1.2.3",
            "1.3.0",
            "  b  string @required",
            Some("the version is 1.3.0, but a major change since 1.2.3 needs 2.0.0"),
        ),
        ("1.2.3", "2.0.0", "  b  string @required", None),
        ("0.2.3", "0.3.0", "  b  string @required", None),
        ("0.2.3", "0.2.4", "  b  string", None),
        ("1.2.3", "1.2.3", "", None),
    ] {
        let judged = TestJudge::default().judge(
            Some(&contract(&at(was, ""))),
            Some(&contract(&at(is, body))),
        );
        let too_low = judged
            .findings
            .iter()
            .find(|finding| finding.change.rule.id == "X006");
        assert_eq!(
            too_low.map(|finding| finding.change.message.as_str()),
            expected,
            "{was} {is} {body}"
        );
        assert!(too_low.is_none_or(|finding| finding.decision == FindingDecision::Warned));
    }
    assert_eq!(
        decisions(&at("1.2.3", ""), &at("1.1.0", ""), &TestJudge::default()),
        ["X005 denied"]
    );
    let judged = TestJudge::default().judge(
        Some(&contract(&at("1.0.0", ""))),
        Some(&contract(&at("1.0.0", "  b  string @required"))),
    );
    assert_eq!(judged.bump, VersionBump::Major);
}

#[test]
fn earlier_versions_reveal_more_breaking_changes() {
    let (v1, v2) = (
        contract("  a  int64\n  b  int32  @required"),
        contract("  a  int64\n  c  string"),
    );
    let new = contract("  a  int64\n  c  string  @required");
    let judge = TestJudge {
        earlier: vec![("v1.0.0", v1), ("v2.0.0", v2.clone())],
        ..TestJudge::default()
    };
    let judged = judge.judge(Some(&v2), Some(&new));
    let found: Vec<(&str, Option<&str>)> = judged
        .findings
        .iter()
        .map(|finding| (finding.change.rule.id, finding.against.as_deref()))
        .collect();
    assert_eq!(
        found,
        [
            ("F004", Some("v1.0.0")),
            ("F002", Some("v1.0.0")),
            ("N001", None)
        ]
    );
}

#[test]
fn denied_changes_and_warnings_have_help() {
    let old = "  a  string  @required\n  b  int64  @range(min=0)\n  c  enum(x, y)\n  e  string  @pii(email) @mask(hash)";
    let new = "  b  int32  @range(min=5)\n  c  enum(x, y, z)\n  d  string  @required\n  e  string  @mask(partial, keep=4)";
    let judged = TestJudge::default().judge(Some(&contract(old)), Some(&contract(new)));
    let lines: Vec<String> = judged
        .findings
        .iter()
        .map(|finding| {
            format!(
                "{}  {}\n      {}",
                finding.change.rule.id, finding.change.message, finding.help
            )
        })
        .collect();
    assert!(
        judged
            .findings
            .iter()
            .all(|finding| !finding.help.is_empty()),
        "{lines:?}"
    );
    test_support::assert_snapshot!(lines.join("\n"));
}
