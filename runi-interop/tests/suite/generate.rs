//! Regenerating a contract preserves manual edits.

use crate::contracts;
use proptest::prelude::*;
use runi_interop::generate::{PreviousGeneration, generate, merge};
use runi_interop::import::{ImportFormat, ImportInput, ImportOptions, import};
use runi_lang::syntax::{FileKind, fmt, write};
use runi_model::contract::Contract;

fn contract(fields: &[String], tags: &[&str]) -> Contract {
    let tags: String = tags.iter().map(|tag| format!("  {tag}\n")).collect();
    let fields: String = fields.iter().map(|field| format!("  {field}\n")).collect();
    contracts(&format!("Contract: Order\n\n{fields}\n{tags}")).remove(0)
}

/// Random fields with types and tags, in alphabetical or reverse order.
fn fields() -> impl Strategy<Value = Vec<String>> {
    let ty = prop::sample::select(&[
        "int64",
        "string",
        "decimal(9, 2)",
        "enum(a, b)",
        "list<string>",
    ]);
    let tags = prop::sample::subsequence(
        &[
            "@required",
            "@pii(email)",
            "@unit(EUR)",
            "@access(a, b)",
            "@deprecated",
            "\"about it\"",
        ],
        0..4,
    );
    let one = (ty, tags).prop_map(|(ty, tags)| format!("{ty} {}", tags.join(" ")));
    (
        proptest::collection::btree_map("[a-e]", one, 1..5),
        any::<bool>(),
    )
        .prop_map(|(fields, reversed)| {
            let mut fields: Vec<String> = fields
                .into_iter()
                .map(|(name, rest)| format!("{name} {rest}"))
                .collect();
            if reversed {
                fields.reverse();
            }
            fields
        })
}

fn tags() -> impl Strategy<Value = Vec<&'static str>> {
    let all = &[
        "@version(1.0.0)",
        "@owner(shop)",
        "@classification(internal)",
        "@compliance(GDPR)",
        "@compatibility(consumer)",
        "@on_fail(warn)",
        "@drift(extra=fail)",
        "@rule \"one\": 1 = 1",
        "@rule \"two\": 2 = 2",
        "@reserved(z)",
        "@renamed_from(y, to=a)",
        "@accept(F004, until=2027-01-31, because=\"b\", by=\"@c\")",
    ];
    prop::sample::subsequence(all, 0..all.len())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn generating_twice_changes_nothing(source in fields(), new_tags in tags(), old in fields(), old_tags in tags(), comment in any::<bool>()) {
        let (new, before) = (contract(&source, &new_tags), contract(&old, &old_tags));
        let mut text = write::contract(&before).unwrap();
        if comment {
            text = fmt::format(&text.replacen("\n\n", "\n\n  # by hand\n", 1), FileKind::Contract);
        }
        let first = generate(&new, Some(&text), &[]).unwrap();
        prop_assert_eq!(&contracts(&first.text)[..], std::slice::from_ref(&first.contract), "{}", first.text);
        prop_assert_eq!(fmt::format(&first.text, FileKind::Contract), first.text.clone());

        let second = generate(&new, Some(&first.text), &[]).unwrap();
        prop_assert_eq!(&second.text, &first.text);
        prop_assert_eq!(&second.contract, &first.contract);

        // The source determines the columns, their order and types, and which are required.
        let columns = |contract: &Contract| -> Vec<(String, String, bool)> {
            contract.fields.iter().map(|field| (field.name.clone(), field.ty.to_string(), field.is_required())).collect()
        };
        prop_assert_eq!(columns(&first.contract), columns(&new));
        // A column stays sensitive.
        for field in &before.fields {
            if let Some(now) = first.contract.field(&field.name) {
                prop_assert!(field.sensitivity.pii.is_none() || now.sensitivity.pii.is_some());
                prop_assert!(field.sensitivity.access.is_empty() || !now.sensitivity.access.is_empty());
            }
        }
        // No part of either contract is lost.
        for (old, now) in [(&before, &first.contract), (&new, &first.contract)] {
            prop_assert!(old.owner.is_none() || now.owner.is_some());
            prop_assert!(old.rules.iter().all(|rule| now.rules.contains(rule)));
            prop_assert!(old.accepted.iter().all(|accept| now.accepted.contains(accept)));
        }
        prop_assert!(!comment || first.comments_lost || first.text.contains("# by hand") || !first.removed.is_empty());
    }

    #[test]
    fn merging_a_contract_with_itself_changes_nothing(source in fields(), new_tags in tags()) {
        let contract = contract(&source, &new_tags);
        let (merged, kept) = merge(&contract, &contract, &[]);
        prop_assert_eq!(&merged, &contract);
        prop_assert_eq!(kept, Vec::<String>::new());
        let odd = write::contract(&contract).unwrap().replace("  ", "    ");
        prop_assert_eq!(generate(&contract, Some(&odd), &[]).unwrap().text, odd);
    }
}

#[test]
fn generated_contracts_match_their_sources() {
    for (format, text) in [
        #[cfg(feature = "import-go")]
        (ImportFormat::Go, include_str!("sources/models.go")),
        (ImportFormat::Rust, include_str!("sources/models.rs")),
    ] {
        let options = ImportOptions::default();
        let imported = import(
            format,
            &ImportInput {
                name: "s",
                bytes: text.as_bytes(),
                path: None,
                options: &options,
            },
        )
        .unwrap();
        for contract in &imported.contracts {
            let made = generate(contract, None, &[]).unwrap();
            let again = generate(contract, Some(&made.text), &[]).unwrap();
            assert_eq!((&again.text, &again.kept), (&made.text, &Vec::new()));
        }
    }
}

#[test]
fn other_contracts_of_a_file_stay() {
    let file = "# all of them\n\nContract: A\n\n  x  int64  # kept\n\nContract: B\n\n  y  int64\n";
    let new = contracts("Contract: B\n\n  y  int64\n  z  date\n").remove(0);
    let made = generate(&new, Some(file), &[]).unwrap();
    assert_eq!(
        made.text,
        "# all of them\n\nContract: A\n\n  x  int64  # kept\n\nContract: B\n\n  y  int64\n  z  date\n"
    );
    let other = contracts("Contract: C\n\n  y  int64\n").remove(0);
    let made = generate(&other, Some(file), &[]).unwrap();
    assert_eq!(made.text, format!("{file}\nContract: C\n\n  y  int64\n"));
}

#[test]
fn a_file_with_errors_is_left_alone() {
    let new = contracts("Contract: A\n\n  x  int64\n").remove(0);
    let error = generate(
        &new,
        Some("Contract: A\n  @owner(team\n\n  x  int64\n"),
        &[],
    )
    .unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("the existing file has errors: "),
        "{error}"
    );
    assert_eq!(error.code(), None);
    let odd = Contract {
        name: "two words".to_owned(),
        ..new
    };
    assert_eq!(generate(&odd, None, &[]).unwrap_err().code(), Some("E1006"));
}

#[test]
fn parts_that_the_source_dropped_are_dropped() {
    let from_source = "@length(max=5) @format(uuid) @required \"about it\"";
    let source = contract(
        &[format!("a string {from_source}"), "b int64".to_owned()],
        &["@drift(extra=fail)", "@rule \"one\": b > 1"],
    );
    let old = contract(
        &[
            format!("a string {from_source} @pii(name)"),
            "b int64 @range(min=1)".to_owned(),
        ],
        &[
            "@owner(shop)",
            "@drift(extra=fail)",
            "@rule \"one\": b > 1",
            "@rule \"two\": b > 2",
        ],
    );
    let new = contract(&["a string".to_owned(), "b int64".to_owned()], &[]);
    let wanted = contract(
        &[
            "a string @pii(name)".to_owned(),
            "b int64 @range(min=1)".to_owned(),
        ],
        &["@owner(shop)", "@rule \"two\": b > 2"],
    );
    let text = write::contract(&old).unwrap();
    let generated =
        |earlier: &[PreviousGeneration]| generate(&new, Some(&text), earlier).unwrap().contract;
    let first = PreviousGeneration {
        written: source.clone(),
        source: source.clone(),
    };
    assert_eq!(generated(std::slice::from_ref(&first)), wanted);
    // The contract was edited after the source had changed.
    let edited = PreviousGeneration {
        written: old.clone(),
        source: new.clone(),
    };
    assert_eq!(generated(&[edited.clone(), first]), wanted);
    // The parts were added by hand, or their origin is unknown. Only the source decides which
    // fields are required.
    let mut by_hand = old.clone();
    by_hand.fields[0].rules.required = None;
    assert_eq!(generated(&[edited]), by_hand);
    assert_eq!(generated(&[]), by_hand);
}
