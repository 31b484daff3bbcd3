//! A filter reads only the files of a Delta table that may have its rows, and the result stays the
//! same.

use super::support::{delta, spec, write};
use crate::source::contract;
use arrow::array::{
    ArrayRef, Date32Array, Decimal128Array, Float64Array, Int64Array, RecordBatch, Scalar,
    StringArray, TimestampMicrosecondArray,
};
use arrow::compute::kernels::cmp;
use arrow::compute::{cast, concat_batches, filter_record_batch};
use arrow::datatypes::{DataType, Field, Schema};
use proptest::collection::vec;
use proptest::option::weighted;
use proptest::prelude::*;
use runi_connectors::file_connectors;
use runi_io::sink::SinkSpec;
use runi_io::source::{
    ColumnComparison, Comparator, ReadOptions, SourceDemand, SourceSpec, contract_schema,
};
use runi_model::contract::{Contract, Field as ContractField};
use runi_model::ir::WriteMode;
use runi_model::types::{DataType as Type, TimeUnit};
use serde_json::Value;
use std::path::Path;
use std::sync::Arc;
use tempfile::tempdir;

type Row = (
    Option<i64>,
    Option<i128>,
    Option<i32>,
    Option<i64>,
    Option<String>,
    Option<f64>,
);

fn table() -> Contract {
    let types = [
        ("n", Type::Int64),
        (
            "price",
            Type::Decimal {
                precision: 38,
                scale: 2,
            },
        ),
        ("day", Type::Date),
        (
            "at",
            Type::Timestamp {
                unit: TimeUnit::Microsecond,
                zone: Some("UTC".to_owned()),
            },
        ),
        ("name", Type::String),
        ("ratio", Type::Float64),
    ];
    contract(
        types
            .into_iter()
            .map(|(name, ty)| ContractField::new(name, ty))
            .collect(),
    )
}

fn batch(rows: &[Row]) -> RecordBatch {
    let columns: Vec<ArrayRef> = vec![
        Arc::new(Int64Array::from_iter(rows.iter().map(|row| row.0))),
        Arc::new(
            Decimal128Array::from_iter(rows.iter().map(|row| row.1))
                .with_precision_and_scale(38, 2)
                .unwrap(),
        ),
        Arc::new(Date32Array::from_iter(rows.iter().map(|row| row.2))),
        Arc::new(
            TimestampMicrosecondArray::from_iter(rows.iter().map(|row| row.3)).with_timezone("UTC"),
        ),
        Arc::new(StringArray::from_iter(rows.iter().map(|row| row.4.clone()))),
        Arc::new(Float64Array::from_iter(rows.iter().map(|row| row.5))),
    ];
    let schema = contract_schema(&table());
    let fields = schema
        .fields()
        .iter()
        .zip(&columns)
        .map(|(field, column)| Field::new(field.name(), column.data_type().clone(), true));
    RecordBatch::try_new(Arc::new(Schema::new(fields.collect::<Vec<_>>())), columns).unwrap()
}

/// Few values, so that constants often meet the bounds of a file. Some have more digits than a
/// float or a bound can have.
fn row() -> impl Strategy<Value = Row> {
    let number = prop_oneof![
        -3..4_i64,
        Just(1 << 53),
        Just((1 << 53) + 1),
        Just(i64::MAX)
    ];
    let price = prop_oneof![
        -3..4_i128,
        Just(100_000_000_000_000_000_001),
        Just(100_000_000_000_000_000_002)
    ];
    let at = prop_oneof![-2..3_i64, 1_767_225_600_000_000..1_767_225_600_002_500_i64];
    let name = prop_oneof![
        "[ab]{0,2}",
        "abc[a-cé]{0,3}",
        Just("x".repeat(80)),
        Just(format!("{}y", "x".repeat(80)))
    ];
    let ratio = prop_oneof![
        Just(f64::NAN),
        Just(-f64::NAN),
        Just(-0.0),
        Just(0.0),
        -2.0..2.0
    ];
    (
        weighted(0.7, number),
        weighted(0.7, price),
        weighted(0.7, prop_oneof![-2..3, Just(4_000_000)]),
        weighted(0.7, at),
        weighted(0.7, name),
        weighted(0.7, ratio),
    )
}

/// The rows of the files that may have needed ones.
fn read(root: &Path, scope: &[ColumnComparison]) -> RecordBatch {
    read_for(root, &SourceDemand::within(scope.iter().cloned()))
}

fn read_for(root: &Path, demand: &SourceDemand) -> RecordBatch {
    let (contract, location) = (table(), delta("t"));
    let spec = SourceSpec {
        demand: Some(demand),
        ..SourceSpec::of("rows", &location, Some(&contract), root)
    };
    let source = file_connectors()
        .read(&spec, &ReadOptions::default())
        .unwrap();
    let mut batches = Vec::new();
    while let Some(mut piece) = source.reader.next().unwrap() {
        while let Some(decoded) = piece.next_batch().unwrap() {
            batches.push(decoded.rows.batch);
        }
    }
    concat_batches(&source.schema, &batches).unwrap()
}

/// The rows for which a comparison is true.
fn filtered(rows: &RecordBatch, comparison: &ColumnComparison) -> RecordBatch {
    let column = rows.column_by_name(&comparison.column).unwrap();
    let constant = Scalar::new(cast(&comparison.value, column.data_type()).unwrap());
    let is_true = match comparison.operator {
        Comparator::Equal => cmp::eq(column, &constant),
        Comparator::Less => cmp::lt(column, &constant),
        Comparator::LessOrEqual => cmp::lt_eq(column, &constant),
        Comparator::Greater => cmp::gt(column, &constant),
        Comparator::GreaterOrEqual => cmp::gt_eq(column, &constant),
    };
    filter_record_batch(rows, &is_true.unwrap()).unwrap()
}

/// Changes the statistics in the log.
fn edit(root: &Path, change: &dyn Fn(Value) -> Value) {
    for entry in std::fs::read_dir(root.join("t/_delta_log")).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            continue;
        }

        let text = std::fs::read_to_string(&path).unwrap();
        let lines = text.lines().map(|line| {
            let mut action: Value = serde_json::from_str(line).unwrap();
            if let Some(stats) = action.pointer_mut("/add/stats") {
                let known = serde_json::from_str(stats.as_str().unwrap()).unwrap();
                *stats = match change(known) {
                    Value::Null => Value::Null,
                    changed => changed.to_string().into(),
                };
            }
            format!("{action}\n")
        });
        let text: String = lines.collect();
        std::fs::write(&path, text).unwrap();
    }
}

/// Other writers truncate strings, and timestamps to milliseconds.
fn as_others(mut stats: Value) -> Value {
    for bounds in ["minValues", "maxValues"] {
        for (name, value) in stats[bounds].as_object_mut().unwrap() {
            let Some(text) = value.as_str() else { continue };
            if name == "name" {
                *value = text.chars().take(3).collect::<String>().into();
            }
        }
    }
    stats
}

const OPERATORS: [Comparator; 5] = [
    Comparator::Equal,
    Comparator::Less,
    Comparator::LessOrEqual,
    Comparator::Greater,
    Comparator::GreaterOrEqual,
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn the_result_does_not_depend_on_statistics(files in vec(vec(row(), 1..4), 1..5), constants in row()) {
        let root = tempdir().unwrap();
        let location = delta("t");
        for rows in &files {
            let batch = batch(rows);
            write(&SinkSpec { mode: &WriteMode::Append, ..spec(root.path(), &location, batch.schema()) }, &[batch]);
        }
        let (all, constants) = (read(root.path(), &[]), batch(&[constants]));
        for change in [&|stats| stats, &as_others, &|_| Value::Null] as [&dyn Fn(Value) -> Value; 3] {
            edit(root.path(), change);
            for (field, column) in constants.schema().fields().iter().zip(constants.columns()).filter(|(_, column)| column.is_valid(0)) {
                for operator in OPERATORS {
                    let comparison = ColumnComparison { column: field.name().clone(), operator, value: Arc::clone(column), or_null: false };
                    let found = filtered(&read(root.path(), std::slice::from_ref(&comparison)), &comparison);
                    prop_assert_eq!(format!("{found:?}"), format!("{:?}", filtered(&all, &comparison)), "{:?}", comparison);
                }
            }
        }
    }
}

#[test]
fn files_are_pruned_for_each_type() {
    let root = tempdir().unwrap();
    let location = delta("t");
    let row = |n: i64| {
        (
            Some(n),
            Some(i128::from(n)),
            Some(n as i32),
            Some(n * 1_000_000),
            Some(format!("name {n}")),
            Some(n as f64),
        )
    };
    for n in 1..=3 {
        let batch = batch(&[row(n)]);
        write(
            &SinkSpec {
                mode: &WriteMode::Append,
                ..spec(root.path(), &location, batch.schema())
            },
            &[batch],
        );
    }
    let constants = batch(&[row(2)]);
    for (column, value) in constants.schema().fields().iter().zip(constants.columns()) {
        let read = OPERATORS.map(|operator| {
            let comparison = ColumnComparison {
                column: column.name().clone(),
                operator,
                value: Arc::clone(value),
                or_null: false,
            };
            read(root.path(), &[comparison]).num_rows()
        });
        let expected = match column.data_type() {
            DataType::Float64 => [3, 3, 3, 3, 3],
            // The log may have less than the greatest value, and for decimals more than the lowest
            // one.
            DataType::Decimal128(..) => [1, 2, 2, 2, 2],
            DataType::Timestamp(..) | DataType::Utf8 => [1, 1, 2, 2, 2],
            _ => [1, 1, 2, 1, 2],
        };
        assert_eq!(read, expected, "{}", column.name());
    }
}

#[test]
fn verified_statistics_lose_no_file_and_add_none() {
    let root = tempdir().unwrap();
    let location = delta("t");
    let with_id = |id: i64| batch(&[(Some(id), None, None, None, None, None)]);
    for id in 1..=3 {
        let batch = with_id(id);
        let sink = SinkSpec {
            mode: &WriteMode::Append,
            ..spec(root.path(), &location, batch.schema())
        };
        write(&sink, &[batch]);
    }

    let wanted = with_id(2);
    let column = wanted.schema().field(0).name().clone();
    edit(root.path(), &|mut stats| {
        stats["minValues"][&column] = 7.into();
        stats["maxValues"][&column] = 7.into();
        stats
    });

    let mut demand = SourceDemand::within([ColumnComparison {
        column,
        operator: Comparator::Equal,
        value: Arc::clone(wanted.column(0)),
        or_null: false,
    }]);
    assert_eq!(read_for(root.path(), &demand).num_rows(), 0);

    demand.verifies_statistics = true;
    assert_eq!(read_for(root.path(), &demand).column(0), wanted.column(0));
}

#[test]
fn contradictory_statistics_lose_no_file() {
    let rows = batch(&[(Some(2), None, None, None, None, None)]);
    let column = rows.schema().field(0).name().clone();
    let demand = SourceDemand::within([ColumnComparison {
        column: column.clone(),
        operator: Comparator::Equal,
        value: Arc::clone(rows.column(0)),
        or_null: false,
    }]);

    for (lowest, records, nulls) in [(9, 1, 0), (2, 0, 0), (2, 1, 1)] {
        let root = tempdir().unwrap();
        let location = delta("t");
        let sink = spec(root.path(), &location, rows.schema());
        write(&sink, std::slice::from_ref(&rows));

        edit(root.path(), &|mut stats| {
            stats["minValues"][&column] = lowest.into();
            stats["nullCount"][&column] = nulls.into();
            stats["numRecords"] = records.into();
            stats
        });

        assert_eq!(read_for(root.path(), &demand).column(0), rows.column(0));
    }
}
