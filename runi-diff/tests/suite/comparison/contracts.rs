//! Tests of contract comparisons: each rule with its files in `fixtures/rules`, and conditions in
//! SQL.

use crate::support::{engine, repository_path};
use runi_diff::ItemChange;
use runi_diff::contract::{LocatedContract, added, compare, compare_located, removed};
use runi_lang::ast::ContractFile;
use runi_lang::lower;
use runi_lang::syntax::{FileKind, fmt, parse};
use runi_model::compatibility::{CompatibilityRule, CompatibilityVerdict, rules};
use runi_model::contract::Contract;
use std::collections::BTreeSet;
use std::path::PathBuf;

fn fixtures() -> PathBuf {
    repository_path("fixtures/rules")
}

fn fixture(id: &str, side: &str) -> String {
    std::fs::read_to_string(fixtures().join(id).join(format!("{side}.contract")))
        .unwrap_or_else(|error| panic!("{id}/{side}: {error}"))
}

fn parse_fixture(id: &str, side: &str) -> ContractFile {
    let text = fixture(id, side);
    let (file, diagnostics) = lower::contracts(side, &parse(&text, FileKind::Contract));
    assert!(diagnostics.is_empty(), "{id}/{side}: {diagnostics:?}");
    let formatted = fmt::format(&text, FileKind::Contract);
    if formatted != text && std::env::var_os("UPDATE").is_some() {
        std::fs::write(
            fixtures().join(id).join(format!("{side}.contract")),
            &formatted,
        )
        .unwrap();
        return parse_fixture(id, side);
    }
    assert_eq!(
        formatted, text,
        "{id}/{side} is not formatted; run the test with UPDATE=1"
    );
    file
}

fn changes(before: &ContractFile, after: &ContractFile) -> Vec<ItemChange> {
    let mut found = Vec::new();
    for old in &before.contracts {
        let old = LocatedContract::new(old, "before.contract", &before.spans);
        match after
            .contracts
            .iter()
            .find(|new| new.name == old.contract.name)
        {
            Some(new) => found.extend(compare_located(
                &old,
                &LocatedContract::new(new, "after.contract", &after.spans),
                &engine,
            )),
            None => found.push(removed(&old)),
        }
    }
    for new in after
        .contracts
        .iter()
        .filter(|new| !before.contracts.iter().any(|old| old.name == new.name))
    {
        found.push(added(&LocatedContract::new(
            new,
            "after.contract",
            &after.spans,
        )));
    }
    found
}

/// The first letters of rules about contracts.
const LETTERS: &str = "FTNECDKSQGLOX";

/// The rules about contracts, except the one that needs a decision first.
fn contract_rules() -> impl Iterator<Item = &'static CompatibilityRule> {
    rules::all().filter(|rule| rule.id != "X006" && LETTERS.contains(&rule.id[..1]))
}

#[test]
fn the_fixtures_of_each_rule_break_no_other_rule() {
    for rule in contract_rules() {
        let (before, after) = (
            parse_fixture(rule.id, "before"),
            parse_fixture(rule.id, "after"),
        );
        let found = changes(&before, &after);
        let own: Vec<&ItemChange> = found
            .iter()
            .filter(|change| change.rule.id == rule.id)
            .collect();
        assert_eq!(own.len(), 1, "{}: {found:#?}", rule.id);
        assert_eq!(
            (own[0].consumer, own[0].producer),
            (rule.consumer, rule.producer),
            "{}: {own:#?}",
            rule.id
        );
        assert!(
            own[0].before.is_some() || own[0].after.is_some(),
            "{} has no location",
            rule.id
        );
        let others: Vec<&ItemChange> = found
            .iter()
            .filter(|change| {
                change.rule.id != rule.id && (change.consumer.breaks() || change.producer.breaks())
            })
            .collect();
        assert!(others.is_empty(), "{}: {others:#?}", rule.id);
    }
}

#[test]
fn each_rule_has_fixtures() {
    for rule in rules::all() {
        let has = |extension: &str| {
            ["before", "after"].iter().all(|side| {
                fixtures()
                    .join(rule.id)
                    .join(format!("{side}.{extension}"))
                    .is_file()
            })
        };
        assert!(
            has("contract") || has("dsl"),
            "fixtures/rules/{} is missing",
            rule.id
        );
    }
    let known: BTreeSet<&str> = rules::all().map(|rule| rule.id).collect();
    for entry in std::fs::read_dir(fixtures()).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        assert!(
            known.contains(name.as_str()),
            "fixtures/rules/{name} belongs to no rule"
        );
    }
}

#[test]
fn messages_read_well() {
    let mut lines = Vec::new();
    for rule in contract_rules() {
        for change in changes(
            &parse_fixture(rule.id, "before"),
            &parse_fixture(rule.id, "after"),
        ) {
            lines.push(format!("{}  {}", change.rule.id, change.message));
        }
    }
    test_support::assert_snapshot!(lines.join("\n"));
}

/// A contract with columns of several types, and these lines.
fn contract(lines: &str) -> Contract {
    let text = format!(
        "Contract: Order\n\n  a  int64\n  b  int64\n  small  int32\n  price  decimal(18, 6)\n  rate  float64\n  side  string\n  placed  date\n{lines}\n"
    );
    let (file, problems) = lower::contracts("c.contract", &parse(&text, FileKind::Contract));
    assert!(problems.is_empty(), "{problems:?}\n{text}");
    file.contracts.into_iter().next().unwrap()
}

fn rule_ids(old: &Contract, new: &Contract) -> Vec<&'static str> {
    compare(old, new, &engine)
        .iter()
        .map(|change| change.rule.id)
        .collect()
}

/// The ids of the rules for a changed condition.
fn condition_change(old: &str, new: &str) -> Vec<&'static str> {
    let with_rule = |sql: &str| contract(&format!("  @rule \"it holds\": {sql}"));
    rule_ids(&with_rule(old), &with_rule(new))
}

#[test]
fn equivalent_conditions_are_not_a_change() {
    for (old, new) in [
        ("price > 0 and side = 'buy'", "('buy' = side) AND 0 < price"),
        ("not (a > b)", "a <= b"),
        ("not (a > 1 and side is null)", "a <= 1 or side is not null"),
        ("a between 1 and 9", "a >= 1 and 9 >= a"),
        ("side in ('a', 'b')", "side in ('b', 'a')"),
        ("a <> b", "b != a"),
        ("\"price\" > 0", "price > 0"),
        ("a > 1.0", "a > 1"),
        ("small > 0", "small >= 1"),
        ("rate > 1", "rate > 1.0"),
        ("price > 0", "price > 0.00"),
        ("small < 5 -- few", "5 > small"),
        (
            "placed >= date '2024-01-01'",
            "placed >= cast('2024-01-01' as date)",
        ),
        (
            "b <> 0 and side is not null and a / b > 1",
            "side is not null and 0 <> b and a / b > 1",
        ),
        (
            "now() > timestamp '2024-01-01'",
            "timestamp '2024-01-01' < now()",
        ),
    ] {
        assert_eq!(
            condition_change(old, new),
            Vec::<&str>::new(),
            "`{old}` became `{new}`"
        );
    }
}

#[test]
fn similar_conditions_with_different_semantics_are_a_change() {
    for (old, new) in [
        ("b <> 0 and a / b > 1", "a / b > 1 and b <> 0"),
        ("not (a > b)", "(a > b) is not true"),
        ("a > b", "a > b or a is null"),
        ("side = 'Buy'", "side = 'buy'"),
        ("a = b", "a is not distinct from b"),
        ("rate > 0.1", "rate > 0.10000000000000002"),
        ("random() > 0.5", "random() > 0.5 and true"),
        ("a / b > 1", "b / a > 1"),
    ] {
        let found = condition_change(old, new);
        assert!(!found.is_empty(), "`{old}` became `{new}`");
    }
}

#[test]
fn tighter_and_looser_conditions_are_distinguished() {
    for (old, new, wanted) in [
        ("price > 0", "price > 10", &["Q001"][..]),
        ("price > 0", "price >= 0", &["Q002"]),
        ("price < 10", "5 >= price", &["Q001"]),
        ("a > 0", "a > 0.5", &["Q001"]),
        ("price >= 0.5", "price >= 0", &["Q002"]),
        ("small > 1", "small > 3000000000", &["Q001"]),
        ("a > 1", "a > 1 and b > 2", &["Q001"]),
        ("b > 2 and a > 1 and rate > 0", "a > 1", &["Q002"]),
        (
            "a > 1 and b > 0",
            "a > 0 and b > 0 and rate > 0",
            &["Q001", "Q002"],
        ),
        (
            "a between 0 and 10",
            "a between 5 and 20",
            &["Q001", "Q002"],
        ),
        ("a > 1", "b > 1", &["Q005"]),
        ("a > 1", "a < 1", &["Q005"]),
        ("side in ('a', 'b')", "side in ('a')", &["Q001"]),
        ("side in ('a')", "side in ('a', 'b')", &["Q002"]),
        ("b <> 0 and a / b > 1", "a / b > 1 and b <> 0", &["Q005"]),
    ] {
        assert_eq!(condition_change(old, new), wanted, "`{old}` became `{new}`");
    }
}

#[test]
fn conditions_may_use_the_new_name_of_a_renamed_field() {
    let with_rule = |column: &str, rule: &str, tags: &str| {
        let text = format!(
            "Contract: C\n\n  {column}  date\n  until  date\n  @rule \"order\": {rule}\n{tags}"
        );
        let (file, problems) = lower::contracts("c.contract", &parse(&text, FileKind::Contract));
        assert!(problems.is_empty(), "{problems:?}\n{text}");
        file.contracts.into_iter().next().unwrap()
    };
    let renamed = "  @renamed_from(placed, to=year, until=2099-01-01)\n";
    let old = with_rule("placed", "placed < until", "");
    assert_eq!(
        rule_ids(&old, &with_rule("year", "until > year", renamed)),
        ["F007"]
    );
    assert_eq!(
        rule_ids(&old, &with_rule("year", "until >= year", renamed)),
        ["F007", "Q005"]
    );
    // The name may also occur as a keyword or in a string.
    let part = with_rule("placed", "extract(year from placed) > 2000", "");
    assert_eq!(
        rule_ids(
            &part,
            &with_rule("year", "extract(year from year) > 2000", renamed)
        ),
        ["F007"]
    );
    assert_eq!(
        rule_ids(
            &part,
            &with_rule("year", "extract(month from year) > 2000", renamed)
        ),
        ["F007", "Q005"]
    );
    let text = with_rule("placed", "cast(until as string) <> 'placed'", "");
    assert_eq!(
        rule_ids(
            &text,
            &with_rule("year", "cast(until as string) <> 'year'", renamed)
        ),
        ["F007", "Q005"]
    );
}

#[test]
fn a_renamed_rule_is_recognized_by_its_condition() {
    let (old, new) = (
        contract("  @rule \"paid\": a > 0"),
        contract("  @rule \"something is paid\": not (a <= 0)"),
    );
    assert_eq!(rule_ids(&old, &new), ["Q008"]);
    assert_eq!(
        rule_ids(&contract("  @rule: a > 0"), &contract("  @rule: 0 < a")),
        Vec::<&str>::new()
    );
}

#[test]
fn conditions_with_the_same_text_need_no_engine() {
    let never =
        || -> std::sync::Arc<dyn runi_model::sql::SqlEngine> { panic!("an engine was created") };
    let old = contract("  @rule \"one\": a > 1 and side is not null\n  @rule \"two\": b > 1");
    let new = contract(
        "  @rule \"two\": (b > 1)\n  @rule(on_fail=warn) \"one\": a > 1\n    and side is not null -- known",
    );
    let found = compare(&old, &new, &never);
    assert_eq!(
        found
            .iter()
            .map(|change| change.rule.id)
            .collect::<Vec<_>>(),
        ["Q004"]
    );
}

#[test]
fn a_rule_on_new_optional_fields_breaks_no_producer() {
    let contract = |body: &str| {
        let (file, problems) = lower::contracts(
            "c",
            &parse(
                &format!("Contract: C\n\n  id  int64  @required\n  {body}\n"),
                FileKind::Contract,
            ),
        );
        assert!(problems.is_empty(), "{problems:?}");
        file.contracts[0].clone()
    };
    let breaks_producers = |old: &str, new: &str| -> bool {
        let changes = compare(&contract(old), &contract(new), &engine);
        let change = changes
            .iter()
            .find(|change| change.rule.id == "Q001")
            .unwrap_or_else(|| panic!("{old} | {new}: {changes:?}"));
        change.producer.breaks()
    };
    for compatible in [
        "a int64\n  @rule \"r\": a > 0",
        "a int64\n  b int64\n  @rule \"r\": a is null or b > a",
        // The rule that an import creates for a `oneof` in Protobuf.
        "a string\n  b string\n  @rule \"r\": cast(\"a\" is not null as int) + cast(\"b\" is not null as int) <= 1",
    ] {
        assert!(!breaks_producers("", compatible), "{compatible}");
    }
    for breaking in [
        "a int64\n  @rule \"r\": a is not null",
        "a int64\n  @rule \"r\": a > 0 or id > 0",
        "a int64\n  @rule \"r\": coalesce(a, 0) > 0",
    ] {
        assert!(breaks_producers("", breaking), "{breaking}");
    }
    assert!(
        breaks_producers("a int64", "a int64\n  @rule \"r\": a > 0"),
        "existing rows may violate the rule"
    );
}

#[test]
fn key_columns_are_required() {
    let found = |old: &str, new: &str| -> Vec<String> {
        let contract = |body: &str| {
            let text = format!("Contract: C\n\n  id  int64  @required\n  {body}\n");
            lower::contracts("c", &parse(&text, FileKind::Contract))
                .0
                .contracts[0]
                .clone()
        };
        let mut ids: Vec<String> = compare(&contract(old), &contract(new), &engine)
            .iter()
            .map(|change| change.rule.id.to_owned())
            .collect();
        ids.sort();
        ids
    };
    assert_eq!(
        found("n int64\n  @key(id)", "n int64\n  @key(id, n)"),
        ["K001", "N001"]
    );
    assert_eq!(
        found("n int64 @required\n  @key(id, n)", "n int64\n  @key(id, n)"),
        Vec::<String>::new()
    );
    assert_eq!(
        found("n int64\n  @key(id, n)", "n int64\n  @key(id)"),
        ["K001", "N002"]
    );
}

#[test]
fn rules_that_only_warn_guarantee_nothing() {
    let verdicts = |old: &str, new: &str| -> Vec<(&str, bool, bool)> {
        let contract = |body: &str| {
            let text = format!("Contract: C\n\n  id  int64  @required\n  {body}\n");
            let (file, problems) = lower::contracts("c", &parse(&text, FileKind::Contract));
            assert!(problems.is_empty(), "{problems:?}\n{text}");
            file.contracts[0].clone()
        };
        let found = compare(&contract(old), &contract(new), &engine);
        found
            .iter()
            .map(|change| {
                (
                    change.rule.id,
                    change.consumer.breaks(),
                    change.producer.breaks(),
                )
            })
            .collect()
    };
    for (rule, warns, without) in [
        ("C002", "a int64  @range(min=1, on_fail=warn)", "a int64"),
        (
            "C002",
            "a int64  @range(min=1, on_fail=warn)",
            "a int64  @range(min=0, on_fail=warn)",
        ),
        ("C002", "a string  @length(max=1, on_fail=warn)", "a string"),
        (
            "C002",
            "a string  @matches(\"a+\", on_fail=warn)",
            "a string",
        ),
        ("C002", "a string  @format(email, on_fail=warn)", "a string"),
        ("C002", "a string  @unique(on_fail=warn)", "a string"),
        ("N002", "a int64  @required(on_fail=warn)", "a int64"),
        (
            "E005",
            "a enum(x, y)  @enum_policy(on_fail=warn)",
            "a string",
        ),
        ("K001", "a int64\n  @key(id, on_fail=warn)", "a int64"),
        (
            "K003",
            "a int64\n  @references(a, D.a, on_fail=warn)",
            "a int64",
        ),
        (
            "Q002",
            "a int64\n  @rule(on_fail=warn) \"r\": a > 0",
            "a int64",
        ),
        (
            "Q002",
            "a int64\n  @rule(on_fail=warn) \"r\": a > 5",
            "a int64\n  @rule(on_fail=warn) \"r\": a > 0",
        ),
    ] {
        assert_eq!(verdicts(warns, without), [(rule, false, false)], "{warns}");
        let strict = |body: &str| body.replace("on_fail=warn", "on_fail=quarantine");
        assert_eq!(
            verdicts(&strict(warns), &strict(without)),
            [(rule, true, false)],
            "{warns}"
        );
    }
    let open = |values: &str| format!("a enum({values})  @enum_policy(on_fail=warn)");
    assert_eq!(
        verdicts(&open("x, y"), &open("x")),
        [("E003", false, false)]
    );
    assert_eq!(
        verdicts(&open("x, y"), &open("x, z")),
        [("E004", false, false)]
    );
    assert_eq!(verdicts("a string", &open("x")), [("E006", false, false)]);
    assert_eq!(
        verdicts("a enum(x, y)", "a enum(x)"),
        [("E003", false, true)]
    );
}

#[test]
fn bounds_that_no_value_can_exceed_are_not_a_change() {
    let ids = |old: &str, new: &str| -> Vec<&str> {
        let with = |ty: &str| {
            let text = format!("Contract: C\n\n  id  int64  @required\n  a  {ty}\n");
            lower::contracts("c", &parse(&text, FileKind::Contract))
                .0
                .contracts[0]
                .clone()
        };
        rule_ids(&with(old), &with(new))
    };
    assert_eq!(
        ids("decimal(4, 2)", "decimal(4, 2)  @range(max=99.99)"),
        Vec::<&str>::new()
    );
    assert_eq!(
        ids("decimal(4, 2)", "decimal(4, 2)  @range(max=99.98)"),
        ["C001"]
    );
}

#[test]
fn a_contract_can_rename_thousands_of_fields() {
    // Comparing each removed field with each added one would take hours.
    let fields = |prefix: &str| {
        let typed = |at: usize| {
            format!(
                "  {prefix}{at}  decimal(38, {})\n  kept{at}  string\n",
                at % 30
            )
        };
        contract(&(0..10_000).map(typed).collect::<String>())
    };
    let found = rule_ids(&fields("x"), &fields("y"));
    assert_eq!(
        (found.len(), found.iter().all(|id| *id == "F006")),
        (10_000, true)
    );
}

#[test]
fn other_names_of_utc_are_the_same_type() {
    let at = |ty: &str| contract(&format!("  at  {ty}\n  all  list<struct<at: {ty}>>"));
    assert_eq!(
        rule_ids(&at("timestamp(Etc/UTC)"), &at("timestamp(UTC)")),
        Vec::<&str>::new()
    );
    assert_eq!(
        rule_ids(&at("timestamp(Europe/Paris)"), &at("timestamp(UTC)")),
        ["T007", "T007"]
    );
}

#[test]
fn the_policy_for_nulls_in_a_key_column_is_compared() {
    let keyed = |tag: &str, key: &str| contract(&format!("  id  int64  {tag}\n  @key(id{key})"));

    for (key, weaker, stricter) in [
        ("", "", "@required(on_fail=fail)"),
        (", on_fail=warn", "", "@required"),
        ("", "@required(on_fail=warn)", ""),
    ] {
        let (weaker, stricter) = (keyed(weaker, key), keyed(stricter, key));
        assert_eq!(rule_ids(&weaker, &stricter), ["Q003"], "{stricter:?}");
        assert_eq!(rule_ids(&stricter, &weaker), ["Q004"], "{weaker:?}");
    }

    assert_eq!(
        rule_ids(&keyed("", ""), &keyed("", ", on_fail=fail")),
        ["Q003"]
    );
}

#[test]
fn the_case_of_a_member_counts_even_if_it_looks_like_a_keyword() {
    let with_rule = |sql: &str| {
        contract(&format!(
            "  v  struct<From: int64, from: int64>\n  @rule \"r\": {sql}"
        ))
    };

    assert_eq!(
        rule_ids(&with_rule("v.From > 0"), &with_rule("v.from > 0")),
        ["Q005"]
    );
}

#[test]
fn a_wider_type_needs_a_review_if_a_rule_depends_on_it() {
    use CompatibilityVerdict::{Compatible, Review};

    for (old, new, rest, wanted) in [
        ("int32", "float64", "\n  @rule: v / 2 = 1", Review),
        ("int32", "decimal(20, 2)", "\n  @rule: v / 2 = 1", Review),
        ("float32", "float64", "  @range(max=0.1)", Review),
        ("int32", "float64", "\n  @rule: a / 2 = 1", Compatible),
        ("int32", "int64", "\n  @rule: v / 2 = 1", Compatible),
    ] {
        let [before, after] = [old, new].map(|ty| contract(&format!("  v  {ty}{rest}")));

        let found = compare(&before, &after, &engine);

        let retyped = found.iter().find(|it| it.rule.id.starts_with('T'));
        assert_eq!(retyped.unwrap().producer, wanted, "{old} to {new}: {rest}");
    }
}

#[test]
fn untitled_rules_are_judged_by_their_conditions() {
    let breaking = |old: &str, new: &str| -> Vec<&str> {
        let found = compare(&contract(old), &contract(new), &engine).into_iter();
        found
            .filter(|change| change.consumer.breaks() || change.producer.breaks())
            .map(|change| change.rule.id)
            .collect()
    };
    let (whole, parts) = ("  @rule: a > 0 and b > 0", "  @rule: a > 0\n  @rule: b > 0");
    let none = Vec::<&str>::new();

    assert_eq!(breaking("  @rule: a > 3", "  @rule: a > 0"), ["Q002"]);
    assert_eq!(breaking("  @rule: a > 0", "  @rule: a > 3"), ["Q001"]);
    assert_eq!(breaking(whole, parts), none);
    assert_eq!(breaking(parts, whole), none);

    assert_eq!(
        breaking(whole, "  @rule: a > 0\n  @rule(on_fail=fail): b > 0"),
        ["Q001"]
    );
    let guarded = breaking(
        "  @rule: b <> 0 and a / b > 1",
        "  @rule: b <> 0\n  @rule: a / b > 1",
    );
    assert!(guarded.contains(&"Q001"), "{guarded:?}");
}

#[test]
fn rules_of_a_new_nested_field_break_only_rows_that_have_its_parent() {
    let old = contract("  v  struct<a: int64>");
    let with_rule = |rule: &str| {
        contract(&format!(
            "  v  struct<a: int64, w: struct<x: int64>>\n  {rule}"
        ))
    };

    assert_eq!(
        rule_ids(&old, &with_rule("v.w.x @required @range(min=1)")),
        ["F001"]
    );
    assert_eq!(
        rule_ids(&old, &with_rule("v.w @required")),
        ["F001", "N001"]
    );
}

/// The rule of each change, with its verdicts for consumers and producers.
fn verdicts(old: &str, new: &str) -> Vec<String> {
    compare(&contract(old), &contract(new), &engine)
        .iter()
        .map(|change| format!("{} {}/{}", change.rule.id, change.consumer, change.producer))
        .collect()
}

#[test]
fn rejecting_extra_fields_affects_additions_and_removals_at_any_depth() {
    let (narrow, wide) = ("v struct<a: int64>", "v struct<a: int64, b: int64>");
    for (drift, old, new, wanted) in [
        ("extra=warn", wide, narrow, "F003 breaking/compatible"),
        ("extra=fail", wide, narrow, "F003 breaking/breaking"),
        ("extra=warn", narrow, wide, "F001 compatible/review"),
        ("extra=fail", narrow, wide, "F001 review/review"),
        ("extra=fail", "", "c int64", "F001 review/review"),
        (
            "extra=fail, missing=warn",
            "",
            "c int64",
            "F001 review/compatible",
        ),
        (
            "extra=fail",
            "",
            "c int64 @required",
            "F002 review/breaking",
        ),
    ] {
        let [old, new] = [old, new].map(|field| format!("  {field}\n  @drift({drift})"));

        assert_eq!(verdicts(&old, &new), [wanted], "{old}\n{new}");
    }
}

#[test]
fn a_rule_that_reads_a_new_field_is_safe_for_consumers_only_if_it_is_stricter() {
    for (condition, wanted) in [
        ("a >= coalesce(credit, 0)", "Q005 review/compatible"),
        (
            "a >= 0 and a >= coalesce(credit, 0)",
            "Q001 compatible/compatible",
        ),
    ] {
        let new = format!("  credit  int64\n  @rule \"r\": {condition}");

        let found = verdicts("  @rule \"r\": a >= 0", &new);

        assert_eq!(found, ["F001 compatible/review", wanted], "{condition}");
    }
}
