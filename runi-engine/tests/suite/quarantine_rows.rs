//! Tests the content of the quarantine, and that it does not contain sensitive values.

use crate::rules_support;
use runi_engine::quarantine::{QuarantineBuilder, QuarantineReason, schema};
use runi_engine::rules::ContractRules;
use runi_io::canonical::flatten;
use runi_io::redaction::SourcePrivacy;
use runi_io::rows::{MalformedRecord, RawCell, RawRecords, RowBatch, RowOrigins, SourceChunk};

use arrow::array::{
    Array, ArrayRef, AsArray, Int64Array, RecordBatch, StringViewArray, UInt32Array,
};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::Int64Type;
use proptest::prelude::*;
use rules_support::{contract, field, no_predicates};
use runi_model::contract::{RenamedField, ValueRange};
use runi_model::ir::ContractBinding;
use runi_model::types::DataType;
use rustc_hash::FxHashSet;
use serde_json::{Value, json};
use std::sync::Arc;

#[derive(Debug)]
struct Records {
    cells: Vec<Vec<(&'static str, Option<String>)>>,
    names_are_data: bool,
}

impl RawRecords for Records {
    fn cells(&self, row: usize) -> Vec<RawCell> {
        self.cells[row]
            .iter()
            .map(|(column, text)| RawCell {
                column: (*column).to_owned(),
                text: text.clone(),
                json: false,
            })
            .collect()
    }

    fn number(&self, row: usize) -> u64 {
        row as u64 + 101
    }

    fn line(&self, row: usize) -> Option<u64> {
        Some(row as u64 + 102)
    }

    fn names_are_data(&self) -> bool {
        self.names_are_data
    }
}

fn rows(
    batch: RecordBatch,
    records: Vec<Vec<(&'static str, Option<String>)>>,
    index: Option<Vec<u32>>,
) -> RowBatch {
    rows_of(
        batch,
        Records {
            cells: records,
            names_are_data: false,
        },
        index,
    )
}

fn rows_of(batch: RecordBatch, records: Records, index: Option<Vec<u32>>) -> RowBatch {
    let chunk = SourceChunk {
        source: "trades".into(),
        file: "data/t.csv".into(),
        raw: Box::new(records),
    };
    RowBatch {
        batch,
        origin: Some(RowOrigins {
            chunk: Arc::new(chunk),
            index: index.map(UInt32Array::from),
        }),
    }
}

fn text(value: &str) -> Option<String> {
    Some(value.to_owned())
}

fn batch(columns: Vec<(&str, ArrayRef)>) -> RecordBatch {
    RecordBatch::try_from_iter_with_nullable(
        columns.into_iter().map(|(name, array)| (name, array, true)),
    )
    .unwrap()
}

fn binding(mut bound: runi_model::contract::Contract) -> ContractBinding {
    bound.name = "TradeRaw".into();
    let hash = bound.hash();
    ContractBinding {
        contract: bound,
        hash,
    }
}

fn sources(bound: Option<&ContractBinding>, sensitive: &[&str]) -> Arc<SourcePrivacy> {
    let mut privacy = SourcePrivacy::default();
    privacy.add(
        "trades",
        bound.map(|bound| &bound.contract),
        &sensitive
            .iter()
            .map(|name| (*name).to_owned())
            .collect::<Vec<_>>(),
    );
    Arc::new(privacy)
}

fn reason(error: &str) -> QuarantineReason {
    QuarantineReason {
        rule: "rule:x".into(),
        title: "x".into(),
        error: error.into(),
    }
}

fn record(batch: &RecordBatch, row: usize) -> Value {
    serde_json::from_str(
        batch
            .column_by_name("record")
            .unwrap()
            .as_string_view()
            .value(row),
    )
    .unwrap()
}

fn list(batch: &RecordBatch, column: &str, row: usize) -> Vec<String> {
    let items = batch
        .column_by_name(column)
        .unwrap()
        .as_list::<i32>()
        .value(row);
    items
        .as_string_view()
        .iter()
        .map(|item| item.unwrap().to_owned())
        .collect()
}

#[test]
fn a_row_has_its_position_its_reasons_and_its_original_text() {
    let mut price = field("price", DataType::Int64);
    price.rules.range = Some(ValueRange {
        min: text("0"),
        ..ValueRange::default()
    });
    let bound = binding(contract(vec![price, field("note", DataType::String)]));
    let batch = batch(vec![
        ("price", Arc::new(Int64Array::from(vec![1, -5])) as ArrayRef),
        (
            "note",
            Arc::new(StringViewArray::from(vec![Some("a"), None])) as ArrayRef,
        ),
    ]);
    let rules =
        ContractRules::compile(&bound.contract, &batch.schema(), &mut no_predicates).unwrap();
    let verdicts = rules.evaluate(&batch, &[]).unwrap();
    let bad = BooleanBuffer::from(vec![false, true]);
    // Two records were filtered before, so row 1 of the batch is record 3 of the chunk.
    let records = (0..4)
        .map(|n| vec![("price", text(&format!(" {n} "))), ("note", None)])
        .collect();
    let rows = rows(batch, records, Some(vec![1, 3]));
    let mut builder =
        QuarantineBuilder::new("run-1", "Trades").with_sources(sources(Some(&bound), &[]));
    let reasons = |row: usize| {
        verdicts
            .broken(row)
            .map(|bit| QuarantineReason {
                rule: rules.rules()[bit].name(),
                title: rules.rules()[bit].title.clone(),
                error: rules.explain(bit, &rows.batch, row, &FxHashSet::default()),
            })
            .collect()
    };
    builder
        .push_rows(
            "trades",
            Some(&bound),
            &rows,
            &bad,
            &reasons,
            &FxHashSet::default(),
        )
        .unwrap();
    let out = builder.finish().unwrap();
    assert_eq!(out.schema(), schema());
    assert_eq!(out.num_rows(), 1);
    let shown = |column: &str| {
        out.column_by_name(column)
            .unwrap()
            .as_string_view()
            .value(0)
            .to_owned()
    };
    assert_eq!(
        (shown("run_id"), shown("scenario"), shown("stage")),
        ("run-1".into(), "Trades".into(), "trades".into())
    );
    assert_eq!(shown("contract"), format!("TradeRaw@{}", bound.hash));
    assert!(shown("contract").starts_with("TradeRaw@blake3:"));
    assert_eq!(
        (shown("source"), shown("file")),
        ("trades".into(), "data/t.csv".into())
    );
    assert_eq!(
        out.column_by_name("row")
            .unwrap()
            .as_primitive::<Int64Type>()
            .value(0),
        104
    );
    assert_eq!(
        out.column_by_name("line")
            .unwrap()
            .as_primitive::<Int64Type>()
            .value(0),
        105
    );
    assert_eq!(list(&out, "rules", 0), ["range:price"]);
    assert_eq!(list(&out, "titles", 0), ["price is at least 0"]);
    assert_eq!(list(&out, "errors", 0), ["`price` is `-5`"]);
    assert_eq!(record(&out, 0), json!({ "price": " 3 ", "note": null }));
    assert_eq!(builder.finish().unwrap().num_rows(), 0);
}

#[test]
fn after_a_select_the_current_row_is_kept() {
    let batch = batch(vec![
        (
            "n",
            Arc::new(Int64Array::from(vec![Some(7), None])) as ArrayRef,
        ),
        (
            "email",
            Arc::new(StringViewArray::from(vec![Some("a@b.co"), None])) as ArrayRef,
        ),
    ]);
    let rows = RowBatch {
        batch,
        origin: None,
    };
    let mut builder = QuarantineBuilder::new("r", "s");
    let every = BooleanBuffer::new_set(2);
    let sensitive = FxHashSet::from_iter(["email".to_owned()]);
    builder
        .push_rows(
            "Join",
            None,
            &rows,
            &every,
            &|_| vec![reason("bad")],
            &sensitive,
        )
        .unwrap();
    let mut builder = builder.with_raw_rows(true);
    builder
        .push_rows(
            "Join",
            None,
            &rows,
            &every,
            &|_| vec![reason("bad")],
            &sensitive,
        )
        .unwrap();
    let out = builder.finish().unwrap();
    assert_eq!(record(&out, 0), json!({ "n": 7, "email": "***" }));
    assert_eq!(record(&out, 1), json!({ "n": null, "email": "***" }));
    assert_eq!(record(&out, 2), json!({ "n": 7, "email": "a@b.co" }));
    for column in ["contract", "source", "file", "row", "line"] {
        assert_eq!(
            out.column_by_name(column).unwrap().null_count(),
            4,
            "{column}"
        );
    }
}

#[test]
fn a_later_stage_does_not_reveal_sensitive_columns_of_the_source() {
    let mut bound = contract(vec![
        field("email", DataType::String),
        field("side", DataType::String),
    ]);
    bound.renamed.push(RenamedField {
        from: "mail".into(),
        to: "email".into(),
        until: None,
    });
    let bound = binding(bound);
    let cells = vec![
        ("email", text("a@b.co")),
        ("mail", text("old@b.co")),
        ("side", text("buy")),
        ("ssn", text("046454286")),
    ];
    // The stage has dropped the column, so its own columns are not sensitive.
    let stage = || {
        batch(vec![(
            "side",
            Arc::new(StringViewArray::from(vec!["buy"])) as ArrayRef,
        )])
    };
    let push = |privacy: Option<Arc<SourcePrivacy>>, raw| {
        let mut builder = QuarantineBuilder::new("r", "s").with_raw_rows(raw);
        if let Some(privacy) = privacy {
            builder = builder.with_sources(privacy);
        }
        let rows = rows(stage(), vec![cells.clone()], None);
        builder
            .push_rows(
                "Drop",
                None,
                &rows,
                &BooleanBuffer::new_set(1),
                &|_| vec![reason("bad")],
                &FxHashSet::default(),
            )
            .unwrap();
        builder.finish().unwrap()
    };
    let labeled = sources(Some(&bound), &["email"]);
    let out = push(Some(Arc::clone(&labeled)), false);
    assert_eq!(
        record(&out, 0),
        json!({ "email": "***", "mail": "***", "side": "buy", "ssn": "***" })
    );
    assert_eq!(
        record(&push(Some(labeled), true), 0),
        json!({ "email": "a@b.co", "mail": "old@b.co", "side": "buy", "ssn": "046454286" })
    );
    // The source is unknown, so all values are hidden.
    assert_eq!(
        record(&push(None, false), 0),
        json!({ "email": "***", "mail": "***", "side": "***", "ssn": "***" })
    );
    // A contract without sensitive fields hides nothing, not even unknown columns.
    assert_eq!(
        record(&push(Some(sources(Some(&bound), &[])), false), 0)["ssn"],
        json!("046454286")
    );
}

#[test]
fn a_name_that_may_be_a_value_is_hidden() {
    let bound = binding(contract(vec![
        field("email", DataType::String),
        field("side", DataType::String),
    ]));
    let cells = vec![
        ("email", text("a@b.co")),
        ("side", text("buy")),
        ("c@d.ee", text("1")),
        ("e@f.gg", None),
    ];
    let push = |sensitive: &[&str], names_are_data, raw| {
        let stage = batch(vec![(
            "side",
            Arc::new(StringViewArray::from(vec!["buy"])) as ArrayRef,
        )]);
        let rows = rows_of(
            stage,
            Records {
                cells: vec![cells.clone()],
                names_are_data,
            },
            None,
        );
        let mut builder = QuarantineBuilder::new("r", "s")
            .with_sources(sources(Some(&bound), sensitive))
            .with_raw_rows(raw);
        builder
            .push_rows(
                "s",
                None,
                &rows,
                &BooleanBuffer::new_set(1),
                &|_| vec![reason("x")],
                &FxHashSet::default(),
            )
            .unwrap();
        record(&builder.finish().unwrap(), 0)
    };
    assert_eq!(
        push(&["email"], true, false),
        json!({ "email": "***", "side": "buy", "***": "***", "*** 2": "***" })
    );
    assert_eq!(
        push(&["email"], false, false),
        json!({ "email": "***", "side": "buy", "c@d.ee": "***", "e@f.gg": "***" })
    );
    let raw = json!({ "email": "a@b.co", "side": "buy", "c@d.ee": "1", "e@f.gg": null });
    assert_eq!(push(&["email"], true, true), raw);
    assert_eq!(push(&[], true, false), raw);
}

#[test]
fn a_malformed_record_is_kept_unless_it_may_be_sensitive() {
    let malformed = MalformedRecord {
        file: "f".into(),
        number: 7,
        line: Some(9),
        raw: "a@b.co,\"x".into(),
        error: "has 2 cells where the header has 5".into(),
    };
    let mut builder = QuarantineBuilder::new("r", "s").with_sources(sources(None, &[]));
    builder.push_malformed("trades", None, &malformed, false);
    builder.push_malformed("trades", None, &malformed, true);
    builder.push_malformed("other", None, &malformed, false);
    let mut builder = builder.with_raw_rows(true);
    builder.push_malformed("trades", None, &malformed, true);
    assert_eq!(builder.len(), 4);
    let out = builder.finish().unwrap();
    assert_eq!(record(&out, 0), json!({ "raw": "a@b.co,\"x" }));
    assert!(record(&out, 1).get("withheld").is_some());
    assert!(record(&out, 2).get("withheld").is_some());
    assert_eq!(record(&out, 3), json!({ "raw": "a@b.co,\"x" }));
    assert_eq!(list(&out, "rules", 0), ["malformed"]);
    assert_eq!(
        list(&out, "errors", 0),
        ["has 2 cells where the header has 5"]
    );
    assert_eq!(
        out.column_by_name("row")
            .unwrap()
            .as_primitive::<Int64Type>()
            .values(),
        &[7, 7, 7, 7]
    );
    assert_eq!(
        out.column_by_name("line")
            .unwrap()
            .as_primitive::<Int64Type>()
            .values(),
        &[9, 9, 9, 9]
    );
}

#[test]
fn lists_are_json_in_flat_formats() {
    let mut builder = QuarantineBuilder::new("r", "s");
    let rows = RowBatch {
        batch: batch(vec![("n", Arc::new(Int64Array::from(vec![1])) as ArrayRef)]),
        origin: None,
    };
    builder
        .push_rows(
            "x",
            None,
            &rows,
            &BooleanBuffer::new_set(1),
            &|_| vec![reason("a"), reason("b")],
            &FxHashSet::default(),
        )
        .unwrap();
    let flat = flatten(&builder.finish().unwrap()).unwrap();
    assert_eq!(
        flat.column_by_name("errors")
            .unwrap()
            .as_string_view()
            .value(0),
        r#"["a","b"]"#
    );
    assert_eq!(flat.num_columns(), schema().fields().len());
    assert!(
        flat.schema()
            .fields()
            .iter()
            .all(|field| !field.data_type().is_nested())
    );
}

#[test]
fn an_invalid_value_is_shown_unless_it_is_sensitive() {
    let long = "x".repeat(100);
    let records = || {
        vec![vec![
            ("price", Some(long.clone())),
            ("email", text("a@b.co")),
        ]]
    };
    let batch = batch(vec![(
        "price",
        Arc::new(Int64Array::from(vec![None])) as ArrayRef,
    )]);
    let reasons = |rule: &str| {
        vec![QuarantineReason {
            rule: rule.into(),
            title: "t".into(),
            error: "it cannot be read".into(),
        }]
    };
    let mut builder = QuarantineBuilder::new("r", "s")
        .with_sources(sources(None, &["email"]))
        .with_raw_rows(true);
    for rule in ["type:price", "type:email"] {
        let rows = rows(batch.clone(), records(), None);
        builder
            .push_rows(
                "trades",
                None,
                &rows,
                &BooleanBuffer::new_set(1),
                &|_| reasons(rule),
                &FxHashSet::default(),
            )
            .unwrap();
    }
    let out = builder.finish().unwrap();
    assert_eq!(
        list(&out, "errors", 0),
        [format!("it cannot be read: `{}…`", "x".repeat(80))]
    );
    assert_eq!(list(&out, "errors", 1), ["it cannot be read"]);
}

proptest! {
    /// No message of a rule can reveal a sensitive value.
    #[test]
    fn sensitive_values_are_never_shown(secret in "[a-z]{6,20}", other in "[0-9]{1,5}", number in any::<i64>(), earlier: bool) {
        let mut email = field("email", DataType::String);
        email.rules.required = Some(None);
        email.rules.matches = Some(("X".into(), None));
        email.rules.format = Some(("email".into(), None));
        email.rules.length = Some(ValueRange { max: text("1"), ..ValueRange::default() });
        let bound = binding(contract(vec![email, field("n", DataType::Int64)]));
        let batch = batch(vec![
            ("email", Arc::new(StringViewArray::from(vec![secret.as_str()])) as ArrayRef),
            ("n", Arc::new(Int64Array::from(vec![number])) as ArrayRef),
        ]);
        let rules = ContractRules::compile(&bound.contract, &batch.schema(), &mut no_predicates).unwrap();
        let verdicts = rules.evaluate(&batch, &[]).unwrap();
        let sensitive = FxHashSet::from_iter(["email".to_owned()]);
        let records = vec![vec![("email", Some(secret.clone())), ("n", Some(other))]];
        let rows = if earlier { rows(batch, records, None) } else { RowBatch { batch, origin: None } };
        let reasons: Vec<QuarantineReason> = verdicts.broken(0).map(|bit| QuarantineReason {
            rule: rules.rules()[bit].name(),
            title: rules.rules()[bit].title.clone(),
            error: rules.explain(bit, &rows.batch, 0, &sensitive),
        }).collect();
        prop_assert_eq!(reasons.len(), 3);
        prop_assert!(reasons.iter().all(|reason| !reason.error.contains(&secret)));
        let mut builder = QuarantineBuilder::new("r", "s").with_sources(sources(Some(&bound), &["email"]));
        builder.push_rows("trades", Some(&bound), &rows, &BooleanBuffer::new_set(1), &|_| reasons.clone(), &sensitive).unwrap();
        let malformed = MalformedRecord { file: "f".into(), number: 1, line: Some(1), raw: secret.clone(), error: "is not closed".into() };
        builder.push_malformed("trades", Some(&bound), &malformed, false);
        let out = builder.finish().unwrap();
        let everything = format!("{out:?}");
        prop_assert!(!everything.contains(&secret), "{}", everything);
    }
}

/// Otherwise, somebody could put guesses into an open column, and see which of them are hidden.
#[test]
fn errors_do_not_depend_on_sensitive_values() {
    let names = ["Ada", "Bob"];
    let columns = [(
        "name",
        Arc::new(StringViewArray::from(names.to_vec())) as ArrayRef,
    )];
    let rows = RowBatch {
        batch: batch(columns.to_vec()),
        origin: None,
    };
    let mut builder = QuarantineBuilder::new("r", "s");
    let sensitive = FxHashSet::from_iter(["name".to_owned()]);
    builder
        .push_rows(
            "x",
            None,
            &rows,
            &BooleanBuffer::new_set(2),
            &|_| vec![reason("`guess` is `Ada`")],
            &sensitive,
        )
        .unwrap();
    let out = builder.finish().unwrap();
    assert_eq!(list(&out, "errors", 0), list(&out, "errors", 1));
}
