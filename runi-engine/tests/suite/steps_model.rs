//! Compares row-level steps with a simple model that works row by row.

use arrow::array::{Array, AsArray, Int64Array, RecordBatch, StringViewArray};
use arrow::datatypes::{DataType, Field, Int64Type, Schema};
use proptest::prelude::*;
use runi_engine::steps::RowStep;
use runi_io::rows::RowBatch;
use runi_model::contract::OnFail;
use runi_model::ir::{NodeId, RowAction, RowCondition, RowsNode};
use runi_sql::RunClock;
use std::sync::Arc;

/// `c` only exists after it was assigned.
#[derive(Debug, Clone, PartialEq)]
struct Row {
    a: Option<i64>,
    b: Option<i64>,
    s: Option<String>,
    c: Option<i64>,
}

type Value<T> = Result<Option<T>, ()>;
type Predicate = (&'static str, fn(&Row) -> Value<bool>);
type Number = (&'static str, fn(&Row) -> Value<i64>);

fn pair(row: &Row) -> Option<(i64, i64)> {
    Some((row.a?, row.b?))
}

const PREDICATES: &[Predicate] = &[
    ("a is not null", |row| Ok(Some(row.a.is_some()))),
    ("a > b", |row| Ok(pair(row).map(|(a, b)| a > b))),
    ("b <> 0 and a / b > 1", |row| match (row.a, row.b) {
        (_, Some(0)) => Ok(Some(false)),
        (Some(a), Some(b)) => Ok(Some(a / b > 1)),
        _ => Ok(None),
    }),
    ("a / b >= 0", |row| match pair(row) {
        Some((_, 0)) => Err(()),
        other => Ok(other.map(|(a, b)| a / b >= 0)),
    }),
    ("cast(s as int64) > a", |row| match &row.s {
        Some(s) => s
            .parse::<i64>()
            .map(|s| row.a.map(|a| s > a))
            .map_err(|_| ()),
        None => Ok(None),
    }),
    ("s = 'x' or a is null", |row| match (&row.s, row.a) {
        (_, None) => Ok(Some(true)),
        (s, _) => Ok(s.as_ref().map(|s| s == "x")),
    }),
    ("true", |_| Ok(Some(true))),
    ("a < 0", |row| Ok(row.a.map(|a| a < 0))),
];

const NUMBERS: &[Number] = &[
    ("a + b", |row| {
        pair(row).map_or(Ok(None), |(a, b)| a.checked_add(b).map(Some).ok_or(()))
    }),
    ("a * b", |row| {
        pair(row).map_or(Ok(None), |(a, b)| a.checked_mul(b).map(Some).ok_or(()))
    }),
    ("-a", |row| {
        row.a
            .map_or(Ok(None), |a| a.checked_neg().map(Some).ok_or(()))
    }),
    ("b % a", |row| match pair(row) {
        Some((0, _)) => Err(()),
        other => Ok(other.map(|(a, b)| b.wrapping_rem(a))),
    }),
    ("cast(s as int64)", |row| {
        row.s
            .as_ref()
            .map_or(Ok(None), |s| s.parse().map(Some).map_err(|_| ()))
    }),
    ("try_cast(s as int64)", |row| {
        Ok(row.s.as_ref().and_then(|s| s.parse().ok()))
    }),
    ("case when a <> 0 then b / a else 7 end", |row| {
        match (row.a, row.b) {
            (None | Some(0), _) => Ok(Some(7)),
            (_, None) => Ok(None),
            (Some(-1), Some(i64::MIN)) => Err(()),
            (Some(a), Some(b)) => Ok(Some(b / a)),
        }
    }),
    ("null", |_| Ok(None)),
];

#[derive(Debug, Clone)]
enum Act {
    /// `(target is b, number)`, at most one per target.
    Assign(Vec<(char, usize)>),
    Where(bool, usize),
}

#[derive(Debug, Clone)]
struct Step {
    when: Vec<usize>,
    acts: Vec<Act>,
    then: Vec<usize>,
    on_fail: OnFail,
}

fn node(step: &Step) -> RowsNode {
    let condition = |index: &usize| RowCondition {
        title: format!("p{index}"),
        sql: PREDICATES[*index].0.to_owned(),
    };
    let action = |act: &Act| match act {
        Act::Assign(targets) => RowAction::Assign(
            targets
                .iter()
                .map(|(target, number)| (target.to_string(), NUMBERS[*number].0.to_owned()))
                .collect(),
        ),
        Act::Where(true, index) => RowAction::KeepWhere(PREDICATES[*index].0.to_owned()),
        Act::Where(false, index) => RowAction::DropWhere(PREDICATES[*index].0.to_owned()),
    };
    RowsNode {
        input: NodeId(0),
        uses: None,
        bindings: Vec::new(),
        when: step.when.iter().map(condition).collect(),
        actions: step.acts.iter().map(action).collect(),
        then: step.then.iter().map(condition).collect(),
        on_fail: step.on_fail,
    }
}

/// The result of the model for one row.
#[derive(Debug, PartialEq)]
enum Outcome {
    Passed(Row),
    Filtered(usize),
    /// The row as it is reported, and the rules that it violates.
    Failed(Row, Vec<String>),
}

fn model(step: &Step, row: &Row) -> Outcome {
    let eval = |count: usize| vec!["eval".to_owned(); count];
    let mut now = row.clone();
    let mut chosen = true;
    for guard in &step.when {
        if chosen {
            match PREDICATES[*guard].1(&now) {
                Ok(value) => chosen = value == Some(true),
                Err(()) => return Outcome::Failed(row.clone(), eval(1)),
            }
        }
    }
    if !chosen {
        return Outcome::Passed(now);
    }
    let mut clause = 0;
    for act in &step.acts {
        match act {
            Act::Assign(targets) => {
                let old = now.clone();
                let mut failures = 0;
                for (target, number) in targets {
                    match NUMBERS[*number].1(&old) {
                        Ok(value) if *target == 'b' => now.b = value,
                        Ok(value) => now.c = value,
                        Err(()) => failures += 1,
                    }
                }
                if failures > 0 {
                    return Outcome::Failed(row.clone(), eval(failures));
                }
            }
            Act::Where(keep, index) => {
                match PREDICATES[*index].1(&now) {
                    Ok(value) if (value == Some(true)) != *keep => {
                        return Outcome::Filtered(clause);
                    }
                    Ok(_) => {}
                    Err(()) => return Outcome::Failed(row.clone(), eval(1)),
                }
                clause += 1;
            }
        }
    }
    let mut rules = Vec::new();
    for condition in &step.then {
        match PREDICATES[*condition].1(&now) {
            Ok(Some(false)) => rules.push(format!("then:p{condition}")),
            Ok(_) => {}
            Err(()) => rules.push("eval".to_owned()),
        }
    }
    if rules.is_empty() || step.on_fail == OnFail::Warn {
        Outcome::Passed(now)
    } else {
        Outcome::Failed(now, rules)
    }
}

fn batch(rows: &[Row]) -> RecordBatch {
    let schema = Schema::new(vec![
        Field::new("a", DataType::Int64, true),
        Field::new("b", DataType::Int64, true),
        Field::new("s", DataType::Utf8View, true),
    ]);
    let a: Int64Array = rows.iter().map(|row| row.a).collect();
    let b: Int64Array = rows.iter().map(|row| row.b).collect();
    let s: StringViewArray = rows.iter().map(|row| row.s.clone()).collect();
    RecordBatch::try_new(
        Arc::new(schema),
        vec![Arc::new(a), Arc::new(b), Arc::new(s)],
    )
    .unwrap()
}

fn read(batch: &RecordBatch) -> Vec<Row> {
    let number = |name: &str, row: usize| {
        let column = batch.column_by_name(name)?;
        if column.data_type() == &DataType::Null {
            return None;
        }
        let column = column.as_primitive::<Int64Type>();
        column.is_valid(row).then(|| column.value(row))
    };
    let strings = batch.column_by_name("s").unwrap().as_string_view();
    let string = |row: usize| strings.is_valid(row).then(|| strings.value(row).to_owned());
    (0..batch.num_rows())
        .map(|row| Row {
            a: number("a", row),
            b: number("b", row),
            s: string(row),
            c: number("c", row),
        })
        .collect()
}

fn rows() -> impl Strategy<Value = Vec<Row>> {
    let number = || prop_oneof![1 => Just(None), 6 => (-3_i64..4).prop_map(Some), 1 => Just(Some(i64::MIN)), 1 => Just(Some(i64::MAX))];
    let text = prop_oneof![
        Just(None),
        Just(Some("x".to_owned())),
        Just(Some("5".to_owned())),
        Just(Some("-1".to_owned()))
    ];
    proptest::collection::vec(
        (number(), number(), text).prop_map(|(a, b, s)| Row { a, b, s, c: None }),
        0..40,
    )
}

fn steps() -> impl Strategy<Value = Step> {
    let predicate = || 0..PREDICATES.len();
    let number = || 0..NUMBERS.len();
    let act = prop_oneof![
        number().prop_map(|b| Act::Assign(vec![('b', b)])),
        number().prop_map(|c| Act::Assign(vec![('c', c)])),
        (number(), number()).prop_map(|(b, c)| Act::Assign(vec![('b', b), ('c', c)])),
        (any::<bool>(), predicate()).prop_map(|(keep, index)| Act::Where(keep, index)),
    ];
    let on_fail = prop_oneof![
        Just(OnFail::Warn),
        Just(OnFail::Quarantine),
        Just(OnFail::Fail)
    ];
    (
        proptest::collection::vec(predicate(), 0..3),
        proptest::collection::vec(act, 0..4),
        proptest::collection::vec(predicate(), 0..4),
        on_fail,
    )
        .prop_map(|(when, acts, then, on_fail)| Step {
            when,
            acts,
            then,
            on_fail,
        })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn steps_and_model_give_the_same_result(step in steps(), rows in rows()) {
        // The model must not divide `i64::MIN` by -1: that is an overflow error in the engine, but
        // a panic here.
        prop_assume!(rows.iter().all(|row| row.b != Some(-1) || row.a != Some(i64::MIN)));
        let overflows = |act: &Act| matches!(act, Act::Assign(targets) if targets.iter().any(|(target, number)| *target == 'b' && NUMBERS[*number].0 != "null"));
        prop_assume!(!step.acts.iter().any(overflows) || rows.iter().all(|row| row.a != Some(i64::MIN)));

        let batch = batch(&rows);
        let compiled = RowStep::compile(&node(&step), &batch.schema(), RunClock::now()).unwrap();
        let output = compiled.apply(RowBatch { batch, origin: None }).unwrap();
        let outcomes: Vec<Outcome> = rows.iter().map(|row| model(&step, row)).collect();

        let passed = outcomes.iter().filter_map(|outcome| match outcome { Outcome::Passed(row) => Some(row.clone()), _ => None });
        let passed: Vec<Row> = passed.collect();
        prop_assert_eq!(read(&output.rows.batch), passed);
        prop_assert_eq!(output.rows.batch.schema(), compiled.output_schema());

        let clauses = compiled.clauses().len();
        let filtered: Vec<(usize, u64)> = (0..clauses)
            .map(|clause| (clause, outcomes.iter().filter(|outcome| **outcome == Outcome::Filtered(clause)).count() as u64))
            .filter(|(_, count)| *count > 0)
            .collect();
        prop_assert_eq!(output.filtered, filtered);

        let sort = |mut failed: Vec<(String, Vec<String>)>| { failed.sort(); failed };
        let expected = outcomes.iter().filter_map(|outcome| match outcome {
            Outcome::Failed(row, rules) => Some((format!("{row:?}"), rules.clone())),
            _ => None,
        });
        let found = output.failed.iter().flat_map(|failed| {
            let rules = failed.reasons.iter().map(|reasons| reasons.iter().map(|reason| reason.rule.clone()).collect::<Vec<_>>());
            read(&failed.rows.batch).into_iter().map(|row| format!("{row:?}")).zip(rules).collect::<Vec<_>>()
        });
        prop_assert_eq!(sort(found.collect()), sort(expected.collect()));
        let out = output.rows.len() + output.failed.iter().map(|failed| failed.rows.len()).sum::<usize>();
        let filtered = outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Filtered(_))).count();
        prop_assert_eq!(out + filtered, rows.len());
    }
}

#[test]
fn changes_of_columns_apply_to_all_rows() {
    let mut node = node(&Step {
        when: vec![],
        acts: vec![],
        then: vec![],
        on_fail: OnFail::Quarantine,
    });
    node.actions = vec![
        RowAction::Rename(vec![
            ("a".to_owned(), "b".to_owned()),
            ("b".to_owned(), "a".to_owned()),
        ]),
        RowAction::Assign(vec![
            ("s".to_owned(), "length(s)".to_owned()),
            ("d".to_owned(), "a".to_owned()),
        ]),
        RowAction::DropColumns(vec!["a".to_owned()]),
        RowAction::KeepColumns(vec!["s".to_owned(), "b".to_owned()]),
    ];
    let batch = batch(&[Row {
        a: Some(1),
        b: Some(2),
        s: Some("xyz".to_owned()),
        c: None,
    }]);
    let step = RowStep::compile(&node, &batch.schema(), RunClock::now()).unwrap();
    let output = step
        .apply(RowBatch {
            batch,
            origin: None,
        })
        .unwrap()
        .rows
        .batch;
    let names: Vec<&String> = output
        .schema_ref()
        .fields()
        .iter()
        .map(|field| field.name())
        .collect();
    assert_eq!(names, ["s", "b"]);
    assert_eq!(output.column(1).as_primitive::<Int64Type>().value(0), 1);
    assert!(!step.rules().iter().any(|(rule, _)| rule == "eval"));
}

#[test]
fn reasons_contain_the_expression_but_no_value() {
    let step = Step {
        when: vec![],
        acts: vec![Act::Assign(vec![('c', 4)])],
        then: vec![0],
        on_fail: OnFail::Quarantine,
    };
    let rows = [
        Row {
            a: Some(1),
            b: None,
            s: Some("secret".to_owned()),
            c: None,
        },
        Row {
            a: None,
            b: None,
            s: Some("7".to_owned()),
            c: None,
        },
    ];
    let batch = batch(&rows);
    let step = RowStep::compile(&node(&step), &batch.schema(), RunClock::now()).unwrap();
    let output = step
        .apply(RowBatch {
            batch,
            origin: None,
        })
        .unwrap();
    assert_eq!(
        step.rules()
            .iter()
            .map(|(rule, _)| rule.as_str())
            .collect::<Vec<_>>(),
        ["then:p0", "eval"]
    );
    assert_eq!(output.violations, [1, 1]);
    let reason = &output.failed[0].reasons[0][0];
    assert_eq!(
        (reason.rule.as_str(), reason.title.as_str()),
        ("eval", "`cast(s as int64)` can be evaluated")
    );
    assert_eq!(reason.error, "a value cannot be cast to int64");
    assert_eq!(output.failed[1].reasons[0][0].title, "p0");
    assert_eq!(output.failed[1].rows.batch.num_columns(), 4);
}
