//! Expressions over extreme values. If one fails in some rows, the type check must have said that
//! it can: these rows leave the output, which shows something about their values.

use arrow::array::{
    ArrayRef, Date32Array, Decimal128Array, Float64Array, Int64Array, RecordBatch, StringArray,
    TimestampMicrosecondArray,
};
use runi_model::schema::{Column, Schema};
use runi_model::sql::{SqlBindings, SqlEngine};
use runi_model::types::{DataType, TimeUnit};
use runi_sql::{DataFusionEngine, RunClock};
use std::sync::Arc;

/// The columns are numbers `a` and `b`, floats `f` and `g`, texts `s` and `t`, a date `d`, a time
/// `ts` and a decimal `m`.
const EXPRESSIONS: &[&str] = &[
    "abs(a)",
    "abs(m)",
    "acos(f)",
    "atan2(f, g)",
    "ceil(m)",
    "floor(m)",
    "round(m)",
    "round(m, 2)",
    "trunc(f, a)",
    "round(f, a)",
    "ln(f)",
    "log(f, g)",
    "sqrt(f)",
    "exp(f)",
    "cbrt(f)",
    "signum(f)",
    "to_hex(a)",
    "-a",
    "-f",
    "a + b",
    "a - b",
    "a * b",
    "a / b",
    "a % b",
    "a / 2",
    "a / -1",
    "ts::timestamp(9)",
    "d::timestamp::timestamp(9)",
    "a / -1",
    "ts::timestamp(9)",
    "d::timestamp::timestamp(9)",
    "f / g",
    "f * g",
    "m / 3",
    "m * 2",
    "m + m",
    "a & b",
    "a << b",
    "a::string",
    "f::string",
    "a::float64",
    "a::int32",
    "f::int64",
    "s::int64",
    "s::date",
    "d::timestamp",
    "ts::date",
    "s ~ t",
    "s !~ t",
    "s ~ '^a'",
    "s like t",
    "regexp_like(s, t)",
    "regexp_like(s, 'a', t)",
    "regexp_match(s, t)",
    "regexp_count(s, 'a', a)",
    "regexp_replace(s, t, 'x')",
    "regexp_replace(s, 'a', t)",
    "replace(s, t, 'x')",
    "translate(s, t, s)",
    "left(s, a)",
    "right(s, a)",
    "substr(s, a)",
    "substr(s, 1, b)",
    "substr(s, 1, -1)",
    "split_part(s, t, a)",
    "split_part(s, ',', 2)",
    "strpos(s, t)",
    "levenshtein(s, t)",
    "lower(s)",
    "initcap(s)",
    "btrim(s, t)",
    "contains(s, t)",
    "md5(s)",
    "concat(s, t)",
    "s || t",
    "coalesce(a, b)",
    "greatest(a, b)",
    "nullif(a, b)",
    "date_part('epoch', ts)",
    "date_trunc('week', ts)",
    "ts + interval '1 month'",
    "ts - interval '9000 years'",
    "ts + interval '170000000 years'",
    "d + interval '3000000 years'",
    "d - interval '2000000000 days'",
    "ts - ts",
    "ts + (ts - timestamp '0001-01-01')",
    "d - d",
    "chr(a)",
    "factorial(a)",
    "power(a, b)",
    "gcd(a, b)",
    "make_array(a)[b]",
];

/// All pairs of extreme numbers and texts.
fn rows() -> RecordBatch {
    const NUMBERS: [i64; 6] = [0, -1, 1, 5, i64::MIN, i64::MAX];
    const FLOATS: [f64; 6] = [0.0, -1.0, 0.5, 2.0, f64::MAX, f64::MIN];
    const TEXTS: [&str; 8] = ["", "a", "(", "[", "a,b", "é☃", "-1", "\\"];
    // The first and the last day of a contract's dates, and 1970.
    const DAYS: [i32; 3] = [-719_162, 2_932_896, 0];
    const DECIMALS: [i128; 3] = [
        99_999_999_999_999_999_999_999_999_999_999_999_999,
        -99_999_999_999_999_999_999_999_999_999_999_999_999,
        1,
    ];
    fn pick<T: Copy>(values: &[T], at: usize) -> T {
        values[at % values.len()]
    }
    let all = 0..64;
    let decimals: Decimal128Array = all.clone().map(|at| Some(pick(&DECIMALS, at))).collect();
    let day = 86_400_000_000;
    let times: TimestampMicrosecondArray = all
        .clone()
        .map(|at| Some(i64::from(pick(&DAYS, at)) * day + day - 1))
        .collect();
    let columns: [(&str, ArrayRef); 9] = [
        (
            "a",
            Arc::new(
                all.clone()
                    .map(|at| Some(pick(&NUMBERS, at)))
                    .collect::<Int64Array>(),
            ),
        ),
        (
            "b",
            Arc::new(
                all.clone()
                    .map(|at| Some(pick(&NUMBERS, at / 6)))
                    .collect::<Int64Array>(),
            ),
        ),
        (
            "f",
            Arc::new(
                all.clone()
                    .map(|at| Some(pick(&FLOATS, at)))
                    .collect::<Float64Array>(),
            ),
        ),
        (
            "g",
            Arc::new(
                all.clone()
                    .map(|at| Some(pick(&FLOATS, at / 6)))
                    .collect::<Float64Array>(),
            ),
        ),
        (
            "s",
            Arc::new(
                all.clone()
                    .map(|at| Some(pick(&TEXTS, at)))
                    .collect::<StringArray>(),
            ),
        ),
        (
            "t",
            Arc::new(
                all.clone()
                    .map(|at| Some(pick(&TEXTS, at / 8)))
                    .collect::<StringArray>(),
            ),
        ),
        (
            "d",
            Arc::new(
                all.clone()
                    .map(|at| Some(pick(&DAYS, at)))
                    .collect::<Date32Array>(),
            ),
        ),
        ("ts", Arc::new(times)),
        (
            "m",
            Arc::new(decimals.with_precision_and_scale(38, 10).unwrap()),
        ),
    ];
    RecordBatch::try_from_iter(columns).unwrap()
}

#[test]
fn expressions_that_fail_for_some_values_are_known() {
    let types = [
        ("a", DataType::Int64),
        ("b", DataType::Int64),
        ("f", DataType::Float64),
        ("g", DataType::Float64),
        ("s", DataType::String),
        ("t", DataType::String),
        ("d", DataType::Date),
        (
            "ts",
            DataType::Timestamp {
                unit: TimeUnit::Microsecond,
                zone: None,
            },
        ),
        (
            "m",
            DataType::Decimal {
                precision: 38,
                scale: 10,
            },
        ),
    ];
    let schema = Schema {
        columns: types
            .map(|(name, ty)| Column {
                name: name.to_owned(),
                ty,
                nullable: false,
            })
            .to_vec(),
    };
    let (engine, rows) = (DataFusionEngine::shared(), rows());
    let mut failed = 0;
    for sql in EXPRESSIONS {
        // An expression that fails in every row is an error.
        let Ok(typed) = engine.expr(sql, &schema, &SqlBindings::new()) else {
            continue;
        };
        let compiled = engine
            .compile(sql, &rows.schema(), &SqlBindings::new(), RunClock::now())
            .unwrap();
        if let Err(error) = compiled.evaluate(&rows) {
            assert!(typed.fallible.is_some(), "{sql}: {error}");
            failed += 1;
        }
    }
    assert!(failed > 20, "{failed}");
}
