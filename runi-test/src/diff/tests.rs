//! How values and rows are compared.

use super::*;
use arrow::array::{Array, Decimal128Array, Float64Array, Int64Array, StringArray};
use arrow::datatypes::{Field, Schema};
use std::sync::Arc;

fn table(columns: &[&str], rows: &[&[&str]]) -> TestTable {
    let cell = |text: &&str| {
        if *text == "null" {
            None
        } else {
            Some((*text).to_owned())
        }
    };
    TestTable::new(
        columns.iter().copied(),
        rows.iter()
            .map(|row| row.iter().map(cell).collect())
            .collect(),
    )
}

fn actual() -> (SchemaRef, Vec<RecordBatch>) {
    let schema = Arc::new(Schema::new(vec![
        Field::new("id", DataType::Int64, true),
        Field::new("price", DataType::Decimal128(9, 2), true),
    ]));
    let price = Decimal128Array::from(vec![Some(100), None, Some(250)])
        .with_precision_and_scale(9, 2)
        .unwrap();
    let batch = RecordBatch::try_new(
        Arc::clone(&schema),
        vec![Arc::new(Int64Array::from(vec![1, 2, 3])), Arc::new(price)],
    )
    .unwrap();
    (schema, vec![batch])
}

#[test]
fn order_and_spelling_of_numbers_do_not_matter() {
    let (schema, batches) = actual();
    let expected = table(
        &["price", "id"],
        &[&["2.5", "3"], &["1", "1"], &["null", "2"]],
    );
    assert!(compare(&expected, &schema, &batches).unwrap().is_empty());
}

#[test]
fn changed_missing_and_extra_rows_are_separate() {
    let (schema, batches) = actual();
    let expected = table(
        &["id", "price"],
        &[&["1", "1.00"], &["3", "9.99"], &["7", "7"]],
    );
    let diff = compare(&expected, &schema, &batches).unwrap();
    assert_eq!(diff.changed.len(), 1);
    assert_eq!(
        (diff.changed[0].row, diff.changed[0].actual[1].as_deref()),
        (2, Some("2.50"))
    );
    assert_eq!(diff.missing.len(), 1);
    assert_eq!(diff.extra, [vec![Some("2".to_owned()), None]]);
}

#[test]
fn a_repeated_row_is_an_extra_row() {
    let (schema, batches) = actual();
    let twice = vec![batches[0].clone(), batches[0].slice(0, 1)];
    let expected = table(&["id"], &[&["1"], &["2"], &["3"]]);
    assert_eq!(compare(&expected, &schema, &twice).unwrap().extra.len(), 1);
}

#[test]
fn missing_columns_are_reported() {
    let (schema, batches) = actual();
    assert_eq!(
        compare(&table(&["cost"], &[&["1"]]), &schema, &batches)
            .unwrap()
            .missing_columns,
        ["cost"]
    );
}

/// Whether `values` equals `expected`.
fn same(values: &ArrayRef, expected: &[&str]) -> bool {
    let schema = Arc::new(Schema::new(vec![Field::new(
        "x",
        values.data_type().clone(),
        true,
    )]));
    let batch = RecordBatch::try_new(Arc::clone(&schema), vec![Arc::clone(values)]).unwrap();
    let rows: Vec<&[&str]> = expected.iter().map(std::slice::from_ref).collect();
    let diff = compare(&table(&["x"], &rows), &schema, &[batch]).unwrap();
    diff.is_empty()
}

fn column(ty: &DataType, texts: &[&str]) -> ArrayRef {
    let cells = texts.iter().map(|text| (*text != "null").then_some(*text));
    let (values, failures) = plain::values(ty, cells).unwrap().unwrap();
    assert!(failures.is_none(), "{ty}: {texts:?}");
    values
}

#[test]
fn strings_are_compared_as_typed_values() {
    let at = |unit, zone: Option<&str>| DataType::Timestamp(unit, zone.map(Into::into));
    let list = DataType::List(Arc::new(Field::new_list_field(
        DataType::Decimal128(30, 20),
        true,
    )));

    for (ty, value, right, wrong) in [
        (
            DataType::Decimal128(10, 2),
            "2.00",
            &["2", "2.0", "2e0"][..],
            &["1.999", "2.001", "two"][..],
        ),
        (DataType::Int64, "2", &["+2"], &["1.5", "2.4", "2.0", ""]),
        (DataType::UInt8, "255", &["255"], &["256", "-1"]),
        (DataType::Boolean, "true", &["TRUE", "yes"], &["2", "tru"]),
        (
            DataType::Date32,
            "2026-01-05",
            &["2026-01-05"],
            &["2026-01-05T10:00:00", "2026-1-5"],
        ),
        (
            DataType::Time64(TimeUnit::Microsecond),
            "10:00:00",
            &["10:00"],
            &["10:00:00.0000001"],
        ),
        (
            at(TimeUnit::Second, Some("UTC")),
            "2026-01-05T10:00:00Z",
            &["2026-01-05T11:00:00+01:00"],
            &["2026-01-05T10:00:00.4Z"],
        ),
        (
            at(TimeUnit::Second, None),
            "2026-01-05T10:00:00",
            &["2026-01-05 10:00"],
            &["2026-01-05T10:00:00+01:00"],
        ),
        // Local time, and the same moment in UTC.
        (
            at(TimeUnit::Millisecond, Some("Europe/Paris")),
            "2026-07-01T10:00:00Z",
            &["2026-07-01T12:00:00", "2026-07-01T10:00:00Z"],
            &["2026-07-01T12:00:00Z"],
        ),
        (DataType::Float64, "inf", &["inf"], &["1e400", "-inf"]),
        (DataType::Float64, "NaN", &["NaN"], &["0", "null"]),
        (DataType::Float64, "0", &["-0.0", "0"], &["1e-300"]),
        (
            DataType::Float64,
            "0.1",
            &["0.1", "0.10000000000000001"],
            &["0.1000001"],
        ),
        (DataType::Utf8View, "", &[""], &["null", " "]),
        (DataType::BinaryView, "00ff", &["00FF"], &["0f", "x"]),
        (
            list,
            "[1.00000000000000000001]",
            &["[\"1.00000000000000000001\"]"],
            &["[1.00000000000000000002]", "[1]", "[]"],
        ),
    ] {
        let values = column(&ty, &[value]);
        right
            .iter()
            .for_each(|text| assert!(same(&values, &[text]), "{ty}: {text} is {value}"));
        wrong
            .iter()
            .for_each(|text| assert!(!same(&values, &[text]), "{ty}: {text} is not {value}"));
    }
}

#[test]
fn invalid_cells_are_reported_with_row_column_and_type() {
    let (schema, batches) = actual();
    let expected = table(
        &["id", "price"],
        &[&["1", "0.999"], &["2", "null"], &["3", "2.5"]],
    );
    let diff = compare(&expected, &schema, &batches).unwrap();
    let (text, ty) = ("0.999".to_owned(), "decimal(9, 2)".to_owned());
    assert_eq!(
        diff.unreadable,
        [InvalidCell {
            row: 1,
            column: "price".to_owned(),
            text,
            ty
        }]
    );
    assert_eq!(
        (diff.changed.len(), diff.changed[0].actual[1].as_deref()),
        (1, Some("1.00"))
    );
}

#[test]
fn extra_columns_are_reported_for_scope_all() {
    let (schema, batches) = actual();
    let expected = table(&["id"], &[&["1"], &["2"], &["3"]]);
    assert!(compare(&expected, &schema, &batches).unwrap().is_empty());
    let diff = compare_in_mode(
        &expected,
        &schema,
        &batches,
        ComparedColumns::All,
        &GoldenMode::default(),
    )
    .unwrap();
    assert_eq!(diff.extra_columns, ["price"]);
    assert!(!diff.is_empty());
}

#[test]
fn rows_are_compared_in_any_order_and_across_batches() {
    let text = |texts: &[&str]| -> ArrayRef { Arc::new(StringArray::from(texts.to_vec())) };
    assert!(same(&text(&["b", "a", "b"]), &["a", "b", "b"]));
    assert!(!same(&text(&["b", "a", "b"]), &["a", "a", "b"]));
    assert!(!same(&text(&["b", "b"]), &["b"]));
    assert!(same(&text(&[]), &[]));
    let floats: ArrayRef = Arc::new(Float64Array::from(vec![0.1 + 0.2, f64::NAN]));
    assert!(same(&floats, &["NaN", "0.3"]));
}

#[test]
fn order_matters_in_lists_but_not_in_maps() {
    let entries = vec![
        Field::new("key", DataType::Utf8View, false),
        Field::new("value", DataType::Float64, true),
    ];
    let map = DataType::Map(
        Arc::new(Field::new(
            "entries",
            DataType::Struct(entries.into()),
            false,
        )),
        false,
    );
    let values = column(&map, &["{\"b\": 0.30000000000000004, \"a\": null}"]);
    assert!(same(&values, &["{\"a\": null, \"b\": 0.3}"]));
    assert!(!same(&values, &["{\"a\": null, \"b\": 0.4}"]));
    let list = DataType::List(Arc::new(Field::new_list_field(DataType::Int64, true)));
    let values = column(&list, &["[1, 2]", "[]", "null"]);
    assert!(same(&values, &["null", "[]", "[1,2]"]));
    assert!(!same(&values, &["null", "[]", "[2,1]"]));
}
