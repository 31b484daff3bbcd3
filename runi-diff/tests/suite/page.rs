//! Generates `docs/reference/compatibility.md` from the rules, their example files and the results of other
//! tools, and verifies that it is up to date. With `UPDATE=1`, the test writes the file.

use crate::support::{engine, repository_path};
use runi_diff::contract::{LocatedContract, added, compare_located, removed};
use runi_lang::lower;
use runi_lang::syntax::{FileKind, parse};
use runi_model::compatibility::rules::FAMILIES;
use runi_model::compatibility::{CompatibilityRule, CompatibilityVerdict, RuleScope, rules};
use runi_model::contract::Contract;
use similar::{DiffOp, TextDiff};
use std::collections::BTreeMap;
use std::fmt::Write as _;

#[test]
fn the_reference_is_up_to_date() {
    let path = repository_path("docs/reference/compatibility.md");
    let wanted = render_page();
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, &wanted).unwrap();
    }
    let found = std::fs::read_to_string(&path)
        .unwrap()
        .replace("\r\n", "\n");
    assert!(
        found == wanted,
        "docs/reference/compatibility.md is outdated; write it with `UPDATE=1 cargo test --workspace --test suite -- page::`"
    );
}

#[test]
fn each_rule_has_an_explanation() {
    for rule in rules::all() {
        let page = rules::page(rule);
        assert!(
            page.starts_with(&format!("### {} ", rule.id)) && page.contains(rule.explanation),
            "{}",
            rule.id
        );
        assert_eq!(page.matches("\n### ").count(), 0, "{}", rule.id);
    }
}

/// The example files of a rule, before and after the change.
fn examples(rule: &CompatibilityRule) -> [String; 2] {
    let dir = repository_path("fixtures/rules").join(rule.id);
    let extension = if dir.join("before.contract").exists() {
        "contract"
    } else {
        "dsl"
    };
    ["before", "after"]
        .map(|side| std::fs::read_to_string(dir.join(format!("{side}.{extension}"))).unwrap())
}

fn render_page() -> String {
    let mut page = include_str!("data/head.md").to_owned();
    page.push_str("\n## All rules\n");
    for family in FAMILIES {
        let _ = write!(
            page,
            "\n**{}: {}**\n\n| rule | what changed | consumer | producer | version | level |\n|---|---|---|---|---|---|\n",
            family.letter, family.title
        );
        for rule in family.rules {
            let policy = if rule.scope == RuleScope::Policy {
                " (policy)"
            } else {
                ""
            };
            let level = format!("{:?}", rule.level).to_lowercase();
            let _ = writeln!(
                page,
                "| [{id}](#{anchor}) | {summary} | {} | {} | {} | {level}{policy} |",
                rule.consumer,
                rule.producer,
                rule.bump,
                id = rule.id,
                anchor = rule.id.to_lowercase(),
                summary = rule.summary.replace('|', "\\|"),
            );
            for case in rule.cases {
                let _ = writeln!(
                    page,
                    "| | … {} | {} | {} | | |",
                    case.when, case.consumer, case.producer
                );
            }
        }
    }
    page.push_str("\n## Comparison with other tools\n\n");
    page.push_str(
        "This table shows how other tools grade the same changes:\n\n\
         - datacontract-cli 1.2.8: `breaking`, for consumers and for producers.\n\
         - Avro: records are written with one schema and read with the other, by fastavro 1.13.1 and avro 1.12.2. For consumers, the old \
         schema reads new data; for producers, the new schema reads old data. Confluent's checks for Avro follow the same rules.\n\
         - buf 1.75.0: `breaking` with the category FILE, which has one verdict for both.\n\n\
         `=` marks a tool that agrees with Runi. A dash means that the tool cannot compare this.\n\n",
    );
    page.push_str(&other_tools());
    for family in FAMILIES {
        let _ = write!(page, "\n## {}\n", family.title);
        for rule in family.rules {
            page.push_str(&section(rule));
        }
    }
    page
}

fn section(rule: &CompatibilityRule) -> String {
    let anchor = rule.id.to_lowercase();
    let mut out = format!(
        "\n<a id=\"{anchor}\"></a>\n\n### {} `{}`\n\n",
        rule.id, rule.name
    );
    let mut summary = rule.summary.to_owned();
    if let Some(first) = summary.get(..1) {
        let upper = first.to_uppercase();
        summary.replace_range(..1, &upper);
    }
    let _ = writeln!(out, "{summary}.\n");
    let policy = if rule.scope == RuleScope::Policy {
        ", under every compatibility mode"
    } else {
        ""
    };
    let level = format!("{:?}", rule.level).to_lowercase();
    let _ = writeln!(
        out,
        "Consumer: **{}**. Producer: **{}**. Version: {}. Level: `{level}`{policy}.\n",
        rule.consumer, rule.producer, rule.bump
    );
    for case in rule.cases {
        let _ = writeln!(
            out,
            "- When {}: consumer **{}**, producer **{}**.",
            case.when, case.consumer, case.producer
        );
    }
    if !rule.cases.is_empty() {
        out.push('\n');
    }
    let _ = writeln!(out, "{}\n", rule.explanation);
    let [before, after] = examples(rule);
    let _ = writeln!(out, "```diff\n{}```", line_diff(&before, &after));
    let _ = writeln!(out, "\nOther tools: {}", rule.other_tools);
    out
}

/// The changed lines with two lines of context. `…` separates distant changes.
fn line_diff(before: &str, after: &str) -> String {
    let diff = TextDiff::from_lines(before, after);
    let hunk = |operations: &Vec<DiffOp>| -> String {
        let changes = operations
            .iter()
            .flat_map(|operation| diff.iter_changes(operation));
        changes
            .map(|change| {
                format!(
                    "{}\n",
                    format!("{}{}", change.tag(), change.value()).trim_end()
                )
            })
            .collect()
    };
    diff.grouped_ops(2)
        .iter()
        .map(hunk)
        .collect::<Vec<_>>()
        .join(" …\n")
}

/// Changes in `peers.tsv` that differ from the rule's example files: rule, change, and the contract
/// before and after.
const OTHER_EXAMPLES: &[(&str, &str, &str, &str)] = &[
    (
        "Q001",
        "quality rule added",
        "amount int64",
        "amount int64\n@rule \"paid\": amount > 0",
    ),
    (
        "Q002",
        "quality rule removed",
        "amount int64\n@rule \"paid\": amount > 0",
        "amount int64",
    ),
    (
        "C001",
        "unique added",
        "email string",
        "email string @unique",
    ),
    (
        "C002",
        "pattern widened",
        "voucher string @matches(\"[A-Z]{8}\")",
        "voucher string @matches(\"[A-Z0-9]{8}\")",
    ),
    (
        "K001",
        "key (order_id) to (order_id, line)",
        "line int32 @required\n@key(id)",
        "line int32 @required\n@key(id, line)",
    ),
    (
        "K003",
        "reference added",
        "product int64",
        "product int64\n@references(product, Product.id)",
    ),
    (
        "K003",
        "reference removed",
        "product int64\n@references(product, Product.id)",
        "product int64",
    ),
    (
        "L001",
        "freshness 1 h to 2 h, with an element",
        "placed timestamp(UTC)\n@freshness(1h, on=placed)",
        "placed timestamp(UTC)\n@freshness(2h, on=placed)",
    ),
    (
        "F003",
        "optional field removed, default null in Avro",
        "voucher string @default(null)",
        "other string",
    ),
    (
        "T001",
        "float32 to float64",
        "amount float32",
        "amount float64",
    ),
    (
        "G001",
        "classification public to confidential",
        "email string @classification(public)",
        "email string @classification(confidential)",
    ),
    (
        "S002",
        "format uuid to uri",
        "code string @format(uuid)",
        "code string @format(uri)",
    ),
];

/// Why another tool has a different verdict, by rule.
const REASONS: &[(&str, &str)] = &[
    (
        "F001",
        "datacontract-cli requires every declared column, so data without the new one fails. Avro needs a default for the missing \
         field. Runi reads null if the contract says `@drift(missing=warn)`, and stops otherwise.",
    ),
    (
        "F003",
        "In Avro, the old schema fills a removed field with its default, so consumers do not notice. Runi asks for a review in this \
         case. buf and datacontract-cli ignore defaults here.",
    ),
    (
        "F007",
        "An alias in Avro only helps the new schema to read old data (fastavro implements this, the `avro` package does not). The old \
         schema cannot read new data. Runi asks for a review, because its own sources accept both names. datacontract-cli ignores \
         `physicalName`. buf identifies fields by number, but compares their JSON names.",
    ),
    (
        "F008",
        "The other tools match fields by name or number. Runi asks for a review because of CSV, `union all` and code that reads columns \
         by position.",
    ),
    (
        "F010",
        "buf refuses it. Runi only warns, because nothing breaks until another field takes the name (`F005`).",
    ),
    (
        "T001",
        "datacontract-cli treats every change of the physical type as breaking. Avro agrees with Runi.",
    ),
    (
        "T002",
        "As for `T001`. Avro promotes an `int` even if the result is not exact.",
    ),
    (
        "T003",
        "datacontract-cli treats every change of the physical type as breaking.",
    ),
    (
        "T004",
        "For Avro, a consumer that expects `long` can read `int` data. Runi calls this widening, because not every consumer promotes \
         types.",
    ),
    (
        "T005",
        "The Avro specification promotes both ways (fastavro does so, the `avro` package does not). The other tools treat it as a \
         change of the type. Runi asks for a review by consumers, and its sources do not accept text as bytes unless the contract \
         allows it.",
    ),
    (
        "T006",
        "datacontract-cli treats every change of the logical type as breaking. Iceberg and Delta read a date as a timestamp. Runi does \
         so if the contract says `@drift(retyped=warn)`.",
    ),
    (
        "E001",
        "buf allows new values, even in the closed enums of proto2.",
    ),
    (
        "E002",
        "The Avro specification has defaults for enums. fastavro implements them, the `avro` package does not.",
    ),
    (
        "E005",
        "In Runi, an enum is text. In Avro, it is a separate type, so old rows cannot be read as text.",
    ),
    (
        "E006",
        "In Runi, an enum is text. In Avro, it is a separate type, so consumers that expect text cannot read it.",
    ),
    (
        "C002",
        "datacontract-cli does not compare which strings two patterns match. It grades every change of a pattern as UNDETERMINED.",
    ),
    (
        "D002",
        "buf refuses it for proto2. Avro and proto3 do not notice it, so Runi asks for a review.",
    ),
    (
        "K001",
        "Rows that are unique by the old key are also unique by the wider one, so Runi does not call it breaking for producers.",
    ),
    (
        "S002",
        "datacontract-cli does not test formats, and grades everything that it does not test as INFO.",
    ),
    ("G001", "datacontract-cli does not test classifications."),
    (
        "G002",
        "datacontract-cli does not test classifications, so it grades this as INFO. Runi rejects it under every mode.",
    ),
    (
        "L002",
        "datacontract-cli compares freshness, but not retention.",
    ),
];

/// Whether a result of another tool means a breaking change. `None` if it is undecided.
fn is_breaking(result: &str) -> Option<bool> {
    Some(match result {
        "error" | "fails" => true,
        "info" | "no change" | "reads" => false,
        _ => return None,
    })
}

/// Runi's verdicts for a change in `peers.tsv`, for consumers and producers.
fn verdicts(
    rule: &CompatibilityRule,
    change: &str,
) -> (CompatibilityVerdict, CompatibilityVerdict) {
    let [before, after] = match OTHER_EXAMPLES
        .iter()
        .find(|(id, name, ..)| *id == rule.id && *name == change)
    {
        Some((_, _, before, after)) => [before, after].map(|body| {
            let lines: String = body.lines().map(|line| format!("  {line}\n")).collect();
            format!("Contract: Order\n  id int64 @required\n{lines}")
        }),
        None => examples(rule),
    };
    let [old, new] = [before, after]
        .map(|text| lower::contracts("c.contract", &parse(&text, FileKind::Contract)).0);
    let mut changes = Vec::new();
    for old_contract in old.contracts.iter().map(LocatedContract::without_locations) {
        match new
            .contracts
            .iter()
            .find(|new| new.name == old_contract.contract.name)
        {
            Some(new) => changes.extend(compare_located(
                &old_contract,
                &LocatedContract::without_locations(new),
                &engine,
            )),
            None => changes.push(removed(&old_contract)),
        }
    }
    let is_new = |contract: &&Contract| !old.contracts.iter().any(|old| old.name == contract.name);
    changes.extend(
        new.contracts
            .iter()
            .filter(is_new)
            .map(|contract| added(&LocatedContract::without_locations(contract))),
    );
    let change = changes
        .iter()
        .find(|found| found.rule.id == rule.id)
        .unwrap_or_else(|| panic!("{} {change}: {changes:?}", rule.id));
    (change.consumer, change.producer)
}

/// The comparison with other tools: a table, and the reasons for differences.
fn other_tools() -> String {
    let text = std::fs::read_to_string(repository_path("benches/compatibility/peers.tsv")).unwrap();
    let mut out = "| rule | change | Runi: consumer / producer | datacontract-cli | Avro | buf |\n|---|---|---|---|---|---|\n".to_owned();
    let mut differing: BTreeMap<&str, bool> = BTreeMap::new();
    for line in text.lines().skip(1) {
        let cells: Vec<&str> = line.split('\t').collect();
        let [
            id,
            change,
            dc_consumer,
            dc_producer,
            avro_consumer,
            avro_producer,
            buf,
        ] = cells[..]
        else {
            panic!("{line}")
        };
        let rule = rules::find(id).unwrap();
        let (consumer, producer) = verdicts(rule, change);
        let review =
            consumer == CompatibilityVerdict::Review || producer == CompatibilityVerdict::Review;
        let mut differs = false;
        let mut two = |a: &str, b: &str| {
            if a == "-" {
                return "–".to_owned();
            }
            let same = match (is_breaking(a), is_breaking(b)) {
                (Some(a), Some(b)) => !review && (a, b) == (consumer.breaks(), producer.breaks()),
                _ => review && a == "warning" && b == "warning",
            };
            differs |= !same;
            format!("{}{a} / {b}", if same { "= " } else { "" })
        };
        let (dc, avro) = (
            two(dc_consumer, dc_producer),
            two(avro_consumer, avro_producer),
        );
        let buf = match buf {
            "-" => "–".to_owned(),
            found => {
                let broken = found != "passes";
                // buf has one verdict for both sides, so it agrees if either side breaks.
                let same = !review && broken == (consumer.breaks() || producer.breaks());
                differs |= !same;
                let names = if broken {
                    found
                        .split(' ')
                        .map(|name| format!("`{name}`"))
                        .collect::<Vec<_>>()
                        .join(" ")
                } else {
                    found.to_owned()
                };
                format!("{}{names}", if same { "= " } else { "" })
            }
        };
        *differing.entry(rule.id).or_default() |= differs;
        let _ = writeln!(
            out,
            "| {id} | {change} | {consumer} / {producer} | {dc} | {avro} | {buf} |"
        );
    }
    out.push_str("\nWhy:\n\n");
    for (id, why) in REASONS {
        let _ = writeln!(out, "- **{id}**: {why}");
    }
    for (id, _) in REASONS {
        assert_eq!(
            differing.get(id),
            Some(&true),
            "{id} is graded alike by all tools, so remove its reason"
        );
    }
    for (id, differs) in differing {
        assert!(
            !differs || REASONS.iter().any(|(known, _)| *known == id),
            "{id} differs in another tool, and REASONS has no reason for it"
        );
    }
    out
}
