//! Tests the effects of changed contracts on existing data.

use arrow::array::{Int64Array, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Schema};
use parquet::arrow::ArrowWriter;
use parquet::file::properties::WriterProperties;
use runi_connectors::file_connectors;
use runi_engine::SourceProbe;
use runi_lang::lower::{FileItems, read_model};
use runi_lang::syntax::FileKind;
use runi_model::contract::Contract;
use runi_model::ir::{CsvDialect, DataLocation, StorageFormat};
use runi_model::probe::{DataProbe, ProbeMethod, ProbeQuery, ProbeResult, ProbeTarget, RuleName};
use std::path::Path;
use std::sync::Arc;

fn contract(fields: &str) -> Contract {
    let text = format!("Contract: T\n{fields}\n");
    let model = read_model("t.contract", FileKind::Contract, &text);
    assert_eq!(model.diagnostics, [], "{text}");
    let FileItems::Contracts(file) = model.items else {
        panic!("not a contract")
    };
    file.contracts.into_iter().next().unwrap()
}

/// 1,000 rows in four row groups. `id` is 1 to 1000, `amount` is the same but every tenth value is
/// null, and `email` has no nulls.
fn parquet(dir: &Path, big: bool) -> DataLocation {
    let ids: Vec<i64> = (1..=1_000).collect();
    let amounts: Vec<Option<i64>> = ids.iter().map(|id| (id % 10 != 0).then_some(*id)).collect();
    let mut sizes = ids.clone();
    if big {
        sizes[499] = 1 << 40;
    }
    let emails: Vec<String> = ids
        .iter()
        .map(|id| format!("user{id}@example.com"))
        .collect();
    let schema = Arc::new(Schema::new(vec![
        Field::new("id", DataType::Int64, false),
        Field::new("amount", DataType::Int64, true),
        Field::new("size", DataType::Int64, true),
        Field::new("email", DataType::Utf8, true),
    ]));
    let batch = RecordBatch::try_new(
        Arc::clone(&schema),
        vec![
            Arc::new(Int64Array::from(ids)),
            Arc::new(Int64Array::from(amounts)),
            Arc::new(Int64Array::from(sizes)),
            Arc::new(StringArray::from(emails)),
        ],
    )
    .unwrap();
    let properties = WriterProperties::builder()
        .set_max_row_group_row_count(Some(250))
        .build();
    let file = std::fs::File::create(dir.join("t.parquet")).unwrap();
    let mut writer = ArrowWriter::try_new(file, schema, Some(properties)).unwrap();
    writer.write(&batch).unwrap();
    writer.close().unwrap();
    DataLocation::new("t.parquet", StorageFormat::parquet())
}

fn csv(dir: &Path, text: &str) -> DataLocation {
    std::fs::write(dir.join("t.csv"), text).unwrap();
    let nulls = vec![String::new()];
    DataLocation::new(
        "t.csv",
        StorageFormat::Csv(CsvDialect {
            nulls,
            ..CsvDialect::default()
        }),
    )
}

fn one(dir: &Path, location: &DataLocation, contract: &Contract, query: ProbeQuery) -> ProbeResult {
    let sensitive = ["email".to_owned()];
    let probe = ProbeTarget {
        name: "t",
        location,
        contract,
        before: None,
        sensitive: &sensitive,
        root: dir,
    };
    SourceProbe(file_connectors())
        .run_queries(&probe, &[query])
        .unwrap()
        .pop()
        .flatten()
        .expect("an answer")
}

fn range(field: &str) -> ProbeQuery {
    ProbeQuery::Broken {
        rules: vec![RuleName {
            field: field.to_owned(),
            rule: "range".to_owned(),
        }],
    }
}

#[test]
fn footers_count_nulls_without_reading_a_row() {
    let dir = tempfile::tempdir().unwrap();
    let location = parquet(dir.path(), false);
    let required = contract("  id int64\n  amount int64 @required\n  gone string @required");
    let nulls = |column: &str| {
        one(
            dir.path(),
            &location,
            &required,
            ProbeQuery::Nulls {
                column: column.to_owned(),
            },
        )
    };
    let result = nulls("amount");
    assert_eq!(
        (result.rows, result.violating, result.method),
        (1_000, 100, ProbeMethod::Statistics)
    );
    let missing = nulls("gone");
    assert_eq!(
        (missing.rows, missing.violating, missing.method),
        (1_000, 1_000, ProbeMethod::Statistics)
    );
}

#[test]
fn footers_are_enough_if_all_values_fit() {
    let dir = tempfile::tempdir().unwrap();
    let narrow = contract("  id int64\n  size int16");
    let query = || ProbeQuery::NotConvertible {
        column: "size".to_owned(),
        ty: runi_model::types::DataType::Int16,
    };
    let location = parquet(dir.path(), false);
    let result = one(dir.path(), &location, &narrow, query());
    assert_eq!(
        (result.violating, result.method),
        (0, ProbeMethod::Statistics)
    );

    let location = parquet(dir.path(), true);
    let result = one(dir.path(), &location, &narrow, query());
    assert_eq!(
        (result.rows, result.violating, result.method),
        (1_000, 1, ProbeMethod::Scan)
    );
    assert_eq!(result.samples[0].position, "t.parquet:500");
}

#[test]
fn rows_are_only_read_if_the_extremes_are_out_of_range() {
    let dir = tempfile::tempdir().unwrap();
    let location = parquet(dir.path(), false);
    let wide = contract("  amount int64 @range(min=1, max=1000)");
    let tight = contract("  amount int64 @range(min=1, max=900)");
    let exclusive = contract("  amount int64 @range(min=1, exclusive=true)");
    let wide = one(dir.path(), &location, &wide, range("amount"));
    assert_eq!((wide.violating, wide.method), (0, ProbeMethod::Statistics));
    let tight = one(dir.path(), &location, &tight, range("amount"));
    assert_eq!((tight.violating, tight.method), (90, ProbeMethod::Scan));
    assert_eq!(tight.samples.len(), 3);
    assert_eq!(tight.samples[0].value, "`amount` is `901`");
    assert_eq!(
        one(dir.path(), &location, &exclusive, range("amount")).violating,
        1
    );
}

#[test]
fn text_is_scanned_and_malformed_rows_are_counted() {
    let dir = tempfile::tempdir().unwrap();
    let location = csv(dir.path(), "id,code\n1,A\n2,\n3,bb\nragged\n");
    let strict = contract("  id int32 @required\n  code string @required @matches(\"[A-Z]\")");
    let nulls = one(
        dir.path(),
        &location,
        &strict,
        ProbeQuery::Nulls {
            column: "code".to_owned(),
        },
    );
    assert_eq!(
        (nulls.rows, nulls.violating, nulls.method),
        (4, 2, ProbeMethod::Scan)
    );
    assert_eq!(nulls.samples[0].position, "t.csv:2");
    let matches = ProbeQuery::Broken {
        rules: vec![RuleName {
            field: "code".to_owned(),
            rule: "matches".to_owned(),
        }],
    };
    assert_eq!(one(dir.path(), &location, &strict, matches).violating, 2);
}

#[test]
fn duplicates_and_titled_rules_are_counted() {
    let dir = tempfile::tempdir().unwrap();
    let location = csv(dir.path(), "id,a,b\n1,1,2\n1,5,2\n2,1,3\n");
    let keyed =
        contract("  id int32\n  a int32\n  b int32\n  @key(id)\n  @rule \"a below b\": a < b");
    let result = one(
        dir.path(),
        &location,
        &keyed,
        ProbeQuery::Duplicates {
            columns: vec!["id".to_owned()],
        },
    );
    assert_eq!((result.rows, result.violating), (3, 2));
    let rule = ProbeQuery::Broken {
        rules: vec![RuleName {
            field: String::new(),
            rule: "a below b".to_owned(),
        }],
    };
    assert_eq!(one(dir.path(), &location, &keyed, rule).violating, 1);
}

#[test]
fn a_sensitive_value_is_never_shown() {
    let dir = tempfile::tempdir().unwrap();
    let location = parquet(dir.path(), false);
    let strict = contract("  email string @pii(email) @length(max=5)");
    let length = ProbeQuery::Broken {
        rules: vec![RuleName {
            field: "email".to_owned(),
            rule: "length".to_owned(),
        }],
    };
    let result = one(dir.path(), &location, &strict, length);
    assert_eq!(result.violating, 1_000);
    assert!(
        result
            .samples
            .iter()
            .all(|sample| !sample.value.contains("example.com")),
        "{:?}",
        result.samples
    );
}

#[test]
fn a_missing_rule_has_no_result() {
    let dir = tempfile::tempdir().unwrap();
    let location = csv(dir.path(), "id\n1\n");
    let loose = contract("  id int32");
    let probe = ProbeTarget {
        name: "t",
        location: &location,
        contract: &loose,
        before: None,
        sensitive: &[],
        root: dir.path(),
    };
    assert_eq!(
        SourceProbe(file_connectors())
            .run_queries(&probe, &[range("id")])
            .unwrap(),
        [None]
    );
}

#[test]
fn the_live_schema_is_compared_without_failing() {
    let dir = tempfile::tempdir().unwrap();
    let location = parquet(dir.path(), false);
    let other = contract("  id int32\n  gone string @required\n  email string\n  size int64");
    let probe = |location| ProbeTarget {
        name: "t",
        location,
        contract: &other,
        before: None,
        sensitive: &[],
        root: dir.path(),
    };
    let found = SourceProbe(file_connectors())
        .differences(&probe(&location))
        .unwrap();
    let said: Vec<(String, bool)> = found
        .into_iter()
        .map(|difference| (difference.message, difference.allowed))
        .collect();
    assert!(
        said.contains(&("required field `gone` is missing".to_owned(), false)),
        "{said:?}"
    );
    assert!(
        said.contains(&("column `amount` is not in the contract".to_owned(), true)),
        "{said:?}"
    );
    assert!(
        said.iter()
            .any(|(text, allowed)| text.starts_with("field `id` is int64") && !allowed),
        "{said:?}"
    );
    let missing = DataLocation::new("none.parquet", StorageFormat::parquet());
    assert!(
        SourceProbe(file_connectors())
            .differences(&probe(&missing))
            .is_err()
    );
}

#[test]
fn a_key_counts_rows_with_nulls() {
    let dir = tempfile::tempdir().unwrap();
    let location = csv(dir.path(), "id,qty,note\n1,1,a\n2,,b\n3,3,c\n3,3,d\n,4,e\n");
    let key = |extra: &str| {
        contract(&format!(
            "  id int32\n  qty int32\n  note string\n\n  @key(id, qty{extra})"
        ))
    };
    let query = || ProbeQuery::Key {
        columns: vec!["id".to_owned(), "qty".to_owned()],
    };
    let all = one(dir.path(), &location, &key(""), query());
    assert_eq!((all.violating, all.failing), (4, 0));
    assert_eq!(
        one(
            dir.path(),
            &location,
            &key(", duplicates=keep_first"),
            query()
        )
        .violating,
        3
    );
    // With the policy `fail`, each of these rows fails the run.
    let failing = one(dir.path(), &location, &key(", on_fail=fail"), query());
    assert_eq!((failing.violating, failing.failing), (4, 4));
    // This includes rows that the old contract already rejects.
    let (old, new) = (
        contract("  id int32 @range(max=1)\n  qty int32\n  note string"),
        contract("  id int32 @range(max=1, on_fail=fail)\n  qty int32\n  note string"),
    );
    let probe = ProbeTarget {
        name: "t",
        location: &location,
        contract: &new,
        before: Some(&old),
        sensitive: &[],
        root: dir.path(),
    };
    let result = SourceProbe(file_connectors())
        .run_queries(&probe, &[range("id")])
        .unwrap()
        .pop()
        .flatten()
        .unwrap();
    assert_eq!(
        (result.violating, result.already_invalid, result.failing),
        (0, 3, 3)
    );
    // The footers are enough for this.
    let dir = tempfile::tempdir().unwrap();
    let location = parquet(dir.path(), false);
    let query = ProbeQuery::Nulls {
        column: "amount".to_owned(),
    };
    let result = one(
        dir.path(),
        &location,
        &contract("  amount int64 @required(on_fail=fail)"),
        query,
    );
    assert_eq!(
        (result.violating, result.failing, result.method),
        (100, 100, ProbeMethod::Statistics)
    );
}

/// Compares two contracts. Returns the newly rejected rows, the already rejected rows and the
/// method.
fn news(
    dir: &Path,
    location: &DataLocation,
    [before, after]: [&str; 2],
    query: ProbeQuery,
) -> (u64, u64, ProbeMethod) {
    let (before, after) = (contract(before), contract(after));
    let probe = ProbeTarget {
        name: "t",
        location,
        contract: &after,
        before: Some(&before),
        sensitive: &[],
        root: dir,
    };
    let result = SourceProbe(file_connectors())
        .run_queries(&probe, &[query])
        .unwrap()
        .pop()
        .flatten()
        .expect("an answer");
    assert!(result.samples.len() as u64 <= result.violating);
    (result.violating, result.already_invalid, result.method)
}

/// The table of [`parquet`] as a Delta table.
fn delta(dir: &Path) -> DataLocation {
    std::fs::create_dir_all(dir.join("table/_delta_log")).unwrap();
    parquet(dir, true);
    std::fs::rename(dir.join("t.parquet"), dir.join("table/part-0.parquet")).unwrap();
    let size = std::fs::metadata(dir.join("table/part-0.parquet"))
        .unwrap()
        .len();
    let field = |name: &str, ty: &str| serde_json::json!({"name": name, "type": ty, "nullable": true, "metadata": {}});
    let fields = [
        field("id", "long"),
        field("amount", "long"),
        field("size", "long"),
        field("email", "string"),
    ];
    let schema = serde_json::json!({"type": "struct", "fields": fields}).to_string();
    let actions = [
        serde_json::json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}}),
        serde_json::json!({"metaData": {"id": "t", "format": {"provider": "parquet", "options": {}}, "schemaString": schema,
            "partitionColumns": [], "configuration": {}, "createdTime": 0}}),
        serde_json::json!({"add": {"path": "part-0.parquet", "partitionValues": {}, "size": size, "modificationTime": 0, "dataChange": true}}),
    ];
    let log: String = actions.iter().map(|action| format!("{action}\n")).collect();
    std::fs::write(dir.join("table/_delta_log/00000000000000000000.json"), log).unwrap();
    DataLocation::new("table", StorageFormat::Delta)
}

#[test]
fn rows_that_violate_the_old_rule_are_counted_separately() {
    // Of 1…1000 without every tenth, 90 are above 900 and 45 above 950.
    let ranges = [
        "  amount int64 @range(min=1, max=950)",
        "  amount int64 @range(min=1, max=900)",
    ];
    let dir = tempfile::tempdir().unwrap();
    let on_parquet = parquet(dir.path(), true);
    assert_eq!(
        news(dir.path(), &on_parquet, ranges, range("amount")),
        (45, 45, ProbeMethod::Scan)
    );
    let dir = tempfile::tempdir().unwrap();
    let on_delta = delta(dir.path());
    assert_eq!(
        news(dir.path(), &on_delta, ranges, range("amount")),
        (45, 45, ProbeMethod::Scan)
    );
    let dir = tempfile::tempdir().unwrap();
    let rows: String = (1..=1_000)
        .map(|n| {
            if n % 10 == 0 {
                "x,\n".to_owned()
            } else {
                format!("x,{n}\n")
            }
        })
        .collect();
    let on_csv = csv(dir.path(), &format!("id,amount\n{rows}"));
    let ranges = ranges.map(|amount| format!("  id string\n{amount}"));
    assert_eq!(
        news(
            dir.path(),
            &on_csv,
            [&ranges[0], &ranges[1]],
            range("amount")
        ),
        (45, 45, ProbeMethod::Scan)
    );
}

#[test]
fn rows_that_violate_another_old_rule_are_counted_separately() {
    let dir = tempfile::tempdir().unwrap();
    // `bb` violates the old pattern, the second row is valid until now, and the last row is
    // malformed with both contracts.
    let location = csv(
        dir.path(),
        "id,code,size\n1,A,5\n2,B,500\n3,bb,500\nragged\n",
    );
    let fields =
        |range: &str| format!("  id int32\n  code string @matches(\"[A-Z]\")\n  size int32{range}");
    let (old, new) = (fields(""), fields(" @range(max=100)"));
    assert_eq!(
        news(dir.path(), &location, [&old, &new], range("size")),
        (1, 2, ProbeMethod::Scan)
    );
    // An old rule that only warns does not reject rows.
    let warned = old.replace("[A-Z]\"", "[A-Z]\", on_fail=warn");
    assert_eq!(
        news(dir.path(), &location, [&warned, &new], range("size")),
        (2, 1, ProbeMethod::Scan)
    );
    // From a warning to the quarantine, all rows are new. From a warning to a warning, only rows
    // without an old warning are new.
    let (soft, hard) = (
        fields(" @range(max=100, on_fail=warn)"),
        fields(" @range(max=100)"),
    );
    assert_eq!(
        news(dir.path(), &location, [&soft, &hard], range("size")),
        (1, 2, ProbeMethod::Scan)
    );
    let softer = fields(" @range(max=1, on_fail=warn)");
    assert_eq!(
        news(dir.path(), &location, [&soft, &softer], range("size")),
        (1, 3, ProbeMethod::Scan)
    );
    // The old contract already rejects rows with the same key.
    let keyed = csv(dir.path(), "id,code,size\n1,A,500\n1,B,500\n2,C,500\n");
    let (old, new) = (format!("{old}\n  @key(id)"), format!("{new}\n  @key(id)"));
    assert_eq!(
        news(dir.path(), &keyed, [&old, &new], range("size")),
        (1, 2, ProbeMethod::Scan)
    );
}

#[test]
fn footers_are_enough_if_the_old_contract_rejects_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let location = parquet(dir.path(), false);
    let nulls = || ProbeQuery::Nulls {
        column: "amount".to_owned(),
    };
    // The footers prove that the old contract rejects nothing: the range and the types match.
    let plain = [
        "  id int64 @required @range(min=1)\n  amount int64",
        "  id int64 @required @range(min=1)\n  amount int64 @required",
    ];
    assert_eq!(
        news(dir.path(), &location, plain, nulls()),
        (100, 0, ProbeMethod::Statistics)
    );
    // The old range rejects rows, so a scan is necessary: the IDs 1 to 100 have ten of the nulls.
    let ranged = plain.map(|fields| fields.replace("min=1", "min=101"));
    assert_eq!(
        news(dir.path(), &location, [&ranged[0], &ranged[1]], nulls()),
        (90, 10, ProbeMethod::Scan)
    );
    // Footers do not help with patterns.
    let text = plain.map(|fields| format!("{fields}\n  email string @matches(\"user[1-4].*\")"));
    let (violating, already, method) = news(dir.path(), &location, [&text[0], &text[1]], nulls());
    assert_eq!((violating + already, method), (100, ProbeMethod::Scan));
    assert!(already > 0 && violating > 0);
    // No row violates the new rule, so the footers are enough.
    let bounded = text[1].replace(
        "@required @range(min=1)",
        "@required @range(min=1, max=1000)",
    );
    assert_eq!(
        news(dir.path(), &location, [&text[1], &bounded], range("id")),
        (0, 0, ProbeMethod::Statistics)
    );
    let table = delta(dir.path());
    assert_eq!(
        news(dir.path(), &table, plain, nulls()),
        (100, 0, ProbeMethod::Statistics)
    );
}
