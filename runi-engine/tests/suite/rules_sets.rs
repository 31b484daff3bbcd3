//! Compares rules that need several rows with simple implementations that use hash maps.

use arrow::array::{
    Array, ArrayRef, Date32Array, DictionaryArray, Float64Array, Int32Array, Int64Array,
    RecordBatch, StringArray, StringViewArray, TimestampMicrosecondArray,
};
use arrow::datatypes::{DataType, Int32Type};
use chrono::{DateTime, Utc};
use proptest::prelude::*;
use runi_engine::rules::RuleVerdicts;
use runi_engine::rules::freshness::NewestTimestamp;
use runi_engine::rules::keys::{BatchPosition, KeyCollector};
use runi_engine::rules::references::ReferenceSet;
use runi_model::contract::{DuplicatePolicy as Policy, UniqueKey};
use runi_model::scalar::Duration;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

fn key(columns: &[&str], duplicates: Policy) -> UniqueKey {
    UniqueKey {
        columns: columns.iter().map(|column| (*column).to_owned()).collect(),
        primary: false,
        duplicates,
        order: None,
        on_fail: None,
    }
}

fn batch(rows: &[(Option<i64>, Option<i32>, Option<String>)]) -> RecordBatch {
    RecordBatch::try_from_iter_with_nullable([
        (
            "a",
            Arc::new(rows.iter().map(|row| row.0).collect::<Int64Array>()) as ArrayRef,
            true,
        ),
        (
            "b",
            Arc::new(rows.iter().map(|row| row.1).collect::<Int32Array>()),
            true,
        ),
        (
            "t",
            Arc::new(
                rows.iter()
                    .map(|row| row.2.as_deref())
                    .collect::<StringViewArray>(),
            ),
            true,
        ),
    ])
    .unwrap()
}

/// The key of a row as text; `None` if a part is null.
fn tuple(
    row: &(Option<i64>, Option<i32>, Option<String>),
    columns: &[&str],
) -> Option<Vec<String>> {
    columns
        .iter()
        .map(|column| match *column {
            "a" => row.0.map(|a| a.to_string()),
            "b" => row.1.map(|b| b.to_string()),
            _ => row.2.clone(),
        })
        .collect()
}

proptest! {
    #[test]
    fn duplicates_match_a_hash_map(
        chunks in prop::collection::vec(prop::collection::vec((prop::option::weighted(0.9, -40_i64..40), prop::option::weighted(0.9, 0_i32..6), prop::option::weighted(0.9, "[ab]{0,4}")), 0..60), 1..6),
        columns in prop::sample::select(vec![vec!["a"], vec!["a", "b"], vec!["t"], vec!["b", "t"], vec!["a", "b", "t"]]),
        policy in prop::sample::select(Policy::ALL.to_vec()), order in prop::sample::select(vec![None, Some("a"), Some("b")]), budget in prop::sample::select(vec![0_usize, 24 * 256 * 2, 96 << 20]),
    ) {
        let dir = tempfile::tempdir().unwrap();
        let key = UniqueKey { order: order.map(str::to_owned), ..key(&columns, policy) };
        let batches: Vec<RecordBatch> = chunks.iter().map(|rows| batch(rows)).collect();
        let schema = batches[0].schema();
        let collector = KeyCollector::with_budget(&key, &schema, dir.path(), budget).unwrap();
        // Chunks can arrive in any order. Here, the last ones come first.
        for (seq, batch) in batches.iter().enumerate().rev() {
            collector.add(batch, None, BatchPosition::new(seq as u64, 0)).unwrap();
        }
        let duplicates = collector.finish().unwrap();

        let mut seen: HashMap<Vec<String>, Vec<(usize, usize)>> = HashMap::new();
        for (seq, rows) in chunks.iter().enumerate() {
            for (at, row) in rows.iter().enumerate() {
                if let Some(tuple) = tuple(row, &columns) {
                    seen.entry(tuple).or_default().push((seq, at));
                }
            }
        }
        let value = |(seq, at): &(usize, usize)| match order {
            Some("a") => chunks[*seq][*at].0,
            Some(_) => chunks[*seq][*at].1.map(i64::from),
            None => Some(0),
        };
        let kept = |rows: &[(usize, usize)]| match policy {
            Policy::RejectAll => None,
            Policy::KeepFirst => rows.iter().min_by_key(|row| (value(row).is_none(), value(row), **row)).copied(),
            Policy::KeepLast => rows.iter().max_by_key(|row| (value(row), **row)).copied(),
        };
        let repeated = seen.values().filter(|rows| rows.len() > 1);
        let bad: HashSet<(usize, usize)> = repeated.flat_map(|rows| rows.iter().copied().filter(|row| Some(*row) != kept(rows))).collect();
        prop_assert_eq!(duplicates.len(), seen.values().filter(|rows| rows.len() > 1).count());
        for (seq, batch) in batches.iter().enumerate() {
            let mut verdicts = RuleVerdicts::new(3, batch.num_rows());
            duplicates.mark(batch, BatchPosition::new(seq as u64, 0), &mut verdicts, 2).unwrap();
            for row in 0..batch.num_rows() {
                prop_assert_eq!(verdicts.is_set(row, 2), bad.contains(&(seq, row)));
            }
        }
    }

    #[test]
    fn splitting_a_batch_does_not_change_the_result(values in prop::collection::vec(prop::option::of(0_i64..20), 1..80), cut in 0_usize..80) {
        let dir = tempfile::tempdir().unwrap();
        let whole = RecordBatch::try_from_iter_with_nullable([("a", Arc::new(Int64Array::from(values.clone())) as ArrayRef, true)]).unwrap();
        let cut = cut.min(values.len());
        let (head, tail) = (whole.slice(0, cut), whole.slice(cut, values.len() - cut));
        let collector = KeyCollector::new(&key(&["a"], Policy::KeepFirst), &whole.schema(), dir.path()).unwrap();
        collector.add(&tail, None, BatchPosition::new(0, cut)).unwrap();
        collector.add(&head, None, BatchPosition::new(0, 0)).unwrap();
        let duplicates = collector.finish().unwrap();
        let mut verdicts = RuleVerdicts::new(1, values.len());
        duplicates.mark(&whole, BatchPosition::new(0, 0), &mut verdicts, 0).unwrap();
        let mut seen = HashSet::new();
        for (row, value) in values.iter().enumerate() {
            prop_assert_eq!(verdicts.is_set(row, 0), value.is_some_and(|value| !seen.insert(value)));
        }
    }

    #[test]
    fn references_match_a_hash_set(known in prop::collection::vec(prop::option::of("[a-c]{0,3}|[a-c]{14}"), 0..20), used in prop::collection::vec(prop::option::of("[a-c]{0,3}|[a-c]{14}"), 0..60), dictionary: bool) {
        let target: ArrayRef = Arc::new(known.iter().map(Option::as_deref).collect::<StringArray>());
        let (head, tail) = (target.slice(0, known.len() / 2), target.slice(known.len() / 2, known.len() - known.len() / 2));
        let mut set = ReferenceSet::new(target.data_type()).unwrap();
        set.add(&head).unwrap();
        set.add(&tail).unwrap();
        let oracle: HashSet<&str> = known.iter().flatten().map(String::as_str).collect();
        prop_assert_eq!(set.len(), oracle.len());
        let column: ArrayRef = match dictionary {
            true => Arc::new(used.iter().map(Option::as_deref).collect::<DictionaryArray<Int32Type>>()),
            false => Arc::new(used.iter().map(Option::as_deref).collect::<StringViewArray>()),
        };
        let batch = RecordBatch::try_from_iter_with_nullable([("r", column, true)]).unwrap();
        let mut verdicts = RuleVerdicts::new(1, used.len());
        set.mark(&batch, 0, &mut verdicts, 0).unwrap();
        for (row, value) in used.iter().enumerate() {
            prop_assert_eq!(verdicts.is_set(row, 0), value.as_deref().is_some_and(|value| !oracle.contains(value)));
        }
    }
}

#[test]
fn a_value_that_does_not_fit_the_referenced_type_is_missing() {
    let mut set = ReferenceSet::new(&DataType::Int32).unwrap();
    set.add(&(Arc::new(Int32Array::from(vec![Some(1), None])) as ArrayRef))
        .unwrap();
    let wide = Int64Array::from(vec![Some(1), Some(2), Some(1 << 40), None]);
    let batch = RecordBatch::try_from_iter_with_nullable([("r", Arc::new(wide) as ArrayRef, true)])
        .unwrap();
    let mut verdicts = RuleVerdicts::new(1, 4);
    set.mark(&batch, 0, &mut verdicts, 0).unwrap();
    assert_eq!(
        (0..4)
            .map(|row| verdicts.is_set(row, 0))
            .collect::<Vec<_>>(),
        [false, true, true, false]
    );
}

#[test]
fn zero_and_minus_zero_are_the_same_key() {
    let batch = RecordBatch::try_from_iter([(
        "f",
        Arc::new(Float64Array::from(vec![0.0, -0.0, 1.0])) as ArrayRef,
    )])
    .unwrap();
    let dir = tempfile::tempdir().unwrap();
    let collector =
        KeyCollector::new(&key(&["f"], Policy::RejectAll), &batch.schema(), dir.path()).unwrap();
    collector
        .add(&batch, None, BatchPosition::new(0, 0))
        .unwrap();
    assert_eq!(collector.finish().unwrap().len(), 1);
}

#[test]
fn keys_above_the_memory_limit_spill_to_disk() {
    let dir = tempfile::tempdir().unwrap();
    let rows = 40_000_i64;
    let batches: Vec<RecordBatch> = (0..4)
        .map(|part| {
            let values: Int64Array = (0..rows / 4)
                .map(|row| Some((part * rows / 4 + row) % (rows - 7)))
                .collect();
            RecordBatch::try_from_iter([("a", Arc::new(values) as ArrayRef)]).unwrap()
        })
        .collect();
    let collector = KeyCollector::with_budget(
        &key(&["a"], Policy::RejectAll),
        &batches[0].schema(),
        dir.path(),
        64 << 10,
    )
    .unwrap();
    for (seq, batch) in batches.iter().enumerate() {
        collector
            .add(batch, None, BatchPosition::new(seq as u64, 0))
            .unwrap();
    }
    // The file has no name, so it never remains on the disk.
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    assert_eq!(collector.finish().unwrap().len(), 7);
}

#[test]
fn a_source_is_as_fresh_as_its_newest_value() {
    let now: DateTime<Utc> = "2024-06-01T12:00:00Z".parse().unwrap();
    let at = |text: &str| text.parse::<DateTime<Utc>>().unwrap().timestamp_micros();
    let within = Duration { ms: 15 * 60_000 };
    let batch = |values: Vec<Option<i64>>| {
        let array = TimestampMicrosecondArray::from(values).with_timezone("Europe/Paris");
        RecordBatch::try_from_iter_with_nullable([("at", Arc::new(array) as ArrayRef, true)])
            .unwrap()
    };
    let mut newest = NewestTimestamp::new("at");
    assert!(!newest.age(now, within).holds());
    newest
        .add(&batch(vec![None, Some(at("2024-06-01T11:00:00Z"))]))
        .unwrap();
    assert_eq!(newest.age(now, within).observed_ms, Some(3_600_000));
    assert!(!newest.age(now, within).holds());
    newest
        .add(&batch(vec![
            Some(at("2024-06-01T11:45:00Z")),
            Some(at("2024-06-01T10:00:00Z")),
        ]))
        .unwrap();
    assert_eq!(
        newest.age(now, within).newest,
        Some("2024-06-01T11:45:00Z".parse().unwrap())
    );
    assert!(newest.age(now, within).holds());
    let mut days = NewestTimestamp::new("day");
    let day = RecordBatch::try_from_iter([(
        "day",
        Arc::new(Date32Array::from(vec![19_875])) as ArrayRef,
    )])
    .unwrap();
    days.add(&day).unwrap();
    assert_eq!(days.age(now, within).observed_ms, Some(12 * 3_600_000));
}
