//! Properties of comparisons that hold for any two contracts.

use crate::support::contracts::contract;
use crate::support::engine;
use proptest::prelude::*;
use runi_diff::contract::{self, LocatedContract, compare_located};
use runi_diff::{FileSpan, ItemChange};
use runi_lang::lower;
use runi_lang::syntax::{FileKind, parse, write};
use runi_model::compatibility::{CompatibilityVerdict, rules};
use runi_model::contract::{Contract, Field};
use runi_model::types::DataType;
use std::collections::BTreeMap;

fn parse_contract(text: &str) -> Contract {
    let (file, diagnostics) = lower::contracts("c.contract", &parse(text, FileKind::Contract));
    assert!(diagnostics.is_empty(), "{diagnostics:?}\n{text}");
    file.contracts.into_iter().next().unwrap()
}

fn compare(old: &Contract, new: &Contract) -> Vec<ItemChange> {
    contract::compare(old, new, &engine)
}

/// The rules and parts of changes, sorted.
fn to_text(changes: &[ItemChange]) -> Vec<String> {
    let mut lines: Vec<String> = changes
        .iter()
        .map(|change| format!("{} {}", change.rule.id, change.part))
        .collect();
    lines.sort();
    lines
}

/// Rules that are the opposite of each other.
const OPPOSITES: &[(&str, &str)] = &[
    ("N001", "N002"),
    ("C001", "C002"),
    ("Q001", "Q002"),
    ("Q003", "Q004"),
    ("Q006", "Q007"),
    ("L002", "L003"),
    ("E005", "E006"),
    ("G003", "G004"),
    ("G009", "G010"),
];

/// The number of changes by rule, for rules in `OPPOSITES`. For a reversed comparison, each rule is
/// replaced by its opposite.
fn count_by_rule(changes: &[ItemChange], is_reversed: bool) -> BTreeMap<&'static str, usize> {
    let mut counts = BTreeMap::new();
    for change in changes {
        for (rule, opposite) in OPPOSITES.iter().flat_map(|(a, b)| [(*a, *b), (*b, *a)]) {
            if change.rule.id == rule {
                *counts
                    .entry(if is_reversed { opposite } else { rule })
                    .or_insert(0) += 1;
            }
        }
    }
    counts
}

/// The other contract with the names and types of the fields in `base`, so that the two have common
/// fields.
fn with_fields_of(base: &Contract, other: &Contract) -> Contract {
    let mut mixed = Contract {
        fields: base.fields.clone(),
        ..other.clone()
    };
    for (field, other) in mixed.fields.iter_mut().zip(&other.fields) {
        let Field {
            mut rules,
            sensitivity,
            unit,
            default,
            deprecated,
            description,
            ..
        } = other.clone();
        if let Some(unique) = &mut rules.unique {
            unique.columns = vec![field.name.clone()];
        }
        *field = Field {
            rules,
            sensitivity,
            unit,
            default,
            deprecated,
            description,
            ..field.clone()
        };
    }
    mixed
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn a_contract_equals_itself(contract in contract().boxed()) {
        prop_assert_eq!(to_text(&compare(&contract, &contract)), Vec::<String>::new());
    }

    #[test]
    fn verdicts_match_the_rule_or_one_of_its_cases(a in contract().boxed(), b in contract().boxed()) {
        for change in compare(&a, &b).into_iter().chain(compare(&a, &with_fields_of(&a, &b))) {
            let verdicts = (change.consumer, change.producer);
            let known = |case: &runi_model::compatibility::RuleCase| (case.consumer, case.producer) == verdicts;
            let rule = change.rule;
            prop_assert!((rule.consumer, rule.producer) == verdicts || rule.cases.iter().any(known), "{}: {}", rule.id, change.message);
            prop_assert!(!change.message.is_empty() && !change.message.ends_with('.'), "{}", change.message);
        }
    }

    #[test]
    fn a_reversed_comparison_reports_the_opposite_rules(a in contract().boxed(), b in contract().boxed()) {
        let b = with_fields_of(&a, &b);
        prop_assert_eq!(count_by_rule(&compare(&a, &b), false), count_by_rule(&compare(&b, &a), true));
    }

    /// Adds indentation, trailing whitespace and comments.
    #[test]
    fn layout_is_not_a_change(contract in contract().boxed(), seed in any::<u64>()) {
        let Ok(text) = write::contract(&contract) else { return Ok(()) };
        // In a multi-line description, whitespace has a meaning.
        let has_description = text.contains("\"\"\"");
        let mut reformatted = String::new();
        for (index, line) in text.lines().enumerate() {
            let indent = if has_description { 0 } else { (seed.rotate_left(index as u32) % 7) as usize };
            reformatted.push_str(&format!("{}{line}{}\n", " ".repeat(indent), if indent == 3 { "  " } else { "" }));
            if indent == 5 {
                reformatted.push_str("# a comment\n\n");
            }
        }
        prop_assert_eq!(to_text(&compare(&contract, &parse_contract(&reformatted))), Vec::<String>::new(), "{}", reformatted);
    }

    /// The position of a new field does not matter, but the order of existing fields does.
    #[test]
    fn an_added_field_does_not_change_the_order(contract in contract().boxed(), at in any::<prop::sample::Index>()) {
        prop_assume!(contract.field("zz_new").is_none() && !contract.reserved.iter().any(|name| name == "zz_new"));
        prop_assume!(!contract.renamed.iter().any(|renamed| renamed.from == "zz_new" || renamed.to == "zz_new"));
        let mut extended = contract.clone();
        extended.fields.insert(at.index(contract.fields.len() + 1), Field::new("zz_new", DataType::Int64));
        prop_assert_eq!(to_text(&compare(&contract, &extended)), vec!["F001 zz_new".to_owned()]);
        let mut reversed = contract.clone();
        reversed.fields.reverse();
        let expected = if contract.fields.len() > 1 { vec!["F008 ".to_owned()] } else { Vec::new() };
        prop_assert_eq!(to_text(&compare(&contract, &reversed)), expected);
    }
}

#[test]
fn equivalent_contracts_are_equal() {
    for (a, b) in [
        (
            "quantity  int32  @range(min=0, exclusive=true)",
            "quantity  int32  @range(min=1)",
        ),
        (
            "price  decimal(10, 2)  @range(min=1.50)",
            "price  decimal(10, 2)  @range(min=1.5)",
        ),
        ("small  uint8  @range(min=0)", "small  uint8"),
        ("name  string  @length(min=0)", "name  string"),
        (
            "rate  float64  @default(0.50)",
            "rate  float64  @default(0.5)",
        ),
        (
            "tags  list<string>  @default(\"[]\")",
            "tags  list<string>  @default(\"[ ]\")",
        ),
        ("id  int64  @unique", "id  int64\n  @unique(id)"),
        (
            "a  int64\n  @rule: a > 1 and a < 9",
            "a  int64\n  @rule: (a > 1 AND a < 9) # one digit",
        ),
        (
            "email  string  @access(a, b)",
            "email  string  @access(b, a)",
        ),
        (
            "at  timestamp(UTC)  @range(min=2024-01-01T00:00:00Z)",
            "at  timestamp(UTC)  @range(min=2024-01-01)",
        ),
        (
            "id  int64\n  @unique(id, other)\n  other  int64",
            "id  int64\n  @unique(other, id)\n  other  int64",
        ),
    ] {
        let contract = |body: &str| parse_contract(&format!("Contract: C\n\n  {body}\n"));
        assert_eq!(
            to_text(&compare(&contract(a), &contract(b))),
            Vec::<String>::new(),
            "{a} | {b}"
        );
    }
}

#[test]
fn changes_of_nested_fields_have_paths() {
    let contract = |ty: &str| parse_contract(&format!("Contract: C\n\n  legs  {ty}\n"));
    let old = contract("list<struct<id: int32, side: enum(buy, sell), meta: map<string, int64>>>");
    let new = contract(
        "list<struct<side: enum(buy, sell, short), id: int64, meta: map<string, string>, note: string>>",
    );
    assert_eq!(
        to_text(&compare(&old, &new)),
        [
            "E001 legs.side",
            "F001 legs.note",
            "F008 legs",
            "T001 legs.id",
            "T008 legs.meta.value"
        ]
    );
    for change in compare(&old, &new) {
        assert_eq!(change.columns, ["legs"], "{}", change.message);
        assert_eq!(
            change.probe_query, None,
            "nested fields cannot be checked against data"
        );
    }
}

#[test]
fn keys_and_references_may_use_the_new_name_of_a_renamed_field() {
    let old = parse_contract(
        "Contract: C\n\n  placed  date  @required @unique\n  until  date\n  @key(placed)\n  @references(placed, Day.day)\n",
    );
    let new = parse_contract(
        "Contract: C\n\n  ordered  date  @required @unique\n  until  date\n  @key(ordered)\n  @references(ordered, Day.day)\n  @renamed_from(placed, to=ordered, until=2099-01-01)\n",
    );
    assert_eq!(to_text(&compare(&old, &new)), ["F007 ordered"]);
    assert_eq!(compare(&old, &new)[0].columns, ["placed"]);
    let undeclared = Contract {
        renamed: Vec::new(),
        ..new
    };
    assert!(to_text(&compare(&old, &undeclared)).contains(&"F006 placed".to_owned()));
}

#[test]
fn a_field_with_a_reserved_name_was_removed_and_not_renamed() {
    let old = parse_contract("Contract: C\n\n  placed  date\n");
    let new = parse_contract("Contract: C\n\n  ordered  date\n  @reserved(placed)\n");
    assert_eq!(
        to_text(&compare(&old, &new)),
        ["F001 ordered", "F003 placed"]
    );
}

#[test]
fn a_change_has_locations_in_both_versions() {
    let texts = [
        "Contract: C\n\n  placed  date  @pii(x) @range(min=2020-01-01)\n",
        "Contract: C\n\n  ordered  date  @range(min=2024-01-01)\n  @renamed_from(placed, to=ordered)\n",
    ];
    let [old, new] =
        texts.map(|text| lower::contracts("c.contract", &parse(text, FileKind::Contract)).0);
    let sides = (
        LocatedContract::new(&old.contracts[0], "old", &old.spans),
        LocatedContract::new(&new.contracts[0], "new", &new.spans),
    );
    let text_at = |side: usize, span: &Option<FileSpan>| {
        span.as_ref()
            .map_or("", |span| {
                &texts[side][std::ops::Range::<usize>::from(span.range)]
            })
            .to_owned()
    };
    let mut locations: Vec<[String; 3]> = compare_located(&sides.0, &sides.1, &engine)
        .iter()
        .map(|change| {
            [
                change.rule.id.to_owned(),
                text_at(0, &change.before),
                text_at(1, &change.after),
            ]
        })
        .collect();
    locations.sort();
    let expected = [
        ["C001", "@range(min=2020-01-01)", "@range(min=2024-01-01)"],
        ["F007", "placed", "ordered"],
        ["G002", "@pii(x)", "ordered"],
    ];
    assert_eq!(locations, expected);
}

#[test]
fn a_shifted_range_is_both_tighter_and_looser() {
    let contract =
        |range: &str| parse_contract(&format!("Contract: C\n\n  n  int32  @range({range})\n"));
    let changes = compare(&contract("min=0, max=10"), &contract("min=5, max=20"));
    assert_eq!(to_text(&changes), ["C001 n", "C002 n"]);
    let change = |id: &str| changes.iter().find(|change| change.rule.id == id).unwrap();
    assert_eq!(
        (change("C001").consumer, change("C001").producer),
        (
            CompatibilityVerdict::Compatible,
            CompatibilityVerdict::Breaking
        )
    );
    assert_eq!(
        (change("C002").consumer, change("C002").producer),
        (
            CompatibilityVerdict::Breaking,
            CompatibilityVerdict::Compatible
        )
    );
    assert!(change("C001").probe_query.is_some() && change("C002").probe_query.is_none());
    assert_eq!(
        change("C001").message,
        "the range of `n` is now `5 <= x <= 20`, was `0 <= x <= 10`"
    );
    assert!(rules::find("C001").is_some());
}
