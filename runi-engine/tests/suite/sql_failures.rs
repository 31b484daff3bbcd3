//! Expressions over extreme values. If one fails in some rows, the type check must have said that
//! it can: these rows leave the output, which shows something about their values.

use arrow::array::{
    ArrayRef, Date32Array, Decimal128Array, Float64Array, Int64Array, RecordBatch, StringArray,
    TimestampMicrosecondArray,
};
use runi_io::display::value_to_string;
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
    "d + 30",
    "d - a",
    "d + interval '49000 years' + interval '49000 years' + interval '49000 years'",
    "ts - interval '49000 years 17000000 days'",
    "ts - d",
    "date_trunc('month', d)",
    "ts::timestamp(3)::timestamp",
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
    // The years 1, 9999 and 1970, the last one that Arrow can calculate with, and infinity.
    const DAYS: [i32; 6] = [-719_162, 2_932_896, 0, 95_026_230, i32::MAX, -i32::MAX];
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
        .map(|at| i64::from(pick(&DAYS, at)).saturating_mul(day))
        .map(|start| Some(start.saturating_add(day - 1)))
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

fn schema() -> Schema {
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
    Schema {
        columns: types
            .map(|(name, ty)| Column {
                name: name.to_owned(),
                ty,
                nullable: false,
            })
            .to_vec(),
    }
}

#[test]
fn expressions_that_fail_for_some_values_are_known() {
    let (engine, schema, rows) = (DataFusionEngine::shared(), schema(), rows());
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

#[test]
fn calendar_operations_accept_every_date() {
    let (engine, schema, rows) = (DataFusionEngine::shared(), schema(), rows());
    let far = "infinity infinity -infinity";
    for (sql, ordinary, extreme) in [
        ("ts::date", "0001-01-01 9999-12-31 1970-01-01", far),
        (
            "d::timestamp::date",
            "0001-01-01 9999-12-31 1970-01-01",
            far,
        ),
        ("d + 1", "0001-01-02 +10000-01-01 1970-01-02", far),
        (
            "(ts + interval '1 month')::date",
            "0001-02-01 +10000-01-31 1970-02-01",
            far,
        ),
        (
            "date_trunc('year', d)::date",
            "0001-01-01 9999-01-01 1970-01-01",
            far,
        ),
        (
            "date_part('year', d)",
            "1 9999 1970",
            "100000 100000 -100000",
        ),
    ] {
        let sql = format!("cast({sql} as string)");
        let typed = engine.expr(&sql, &schema, &SqlBindings::new()).unwrap();
        assert_eq!(typed.fallible, None, "{sql}");

        let compiled = engine
            .compile(&sql, &rows.schema(), &SqlBindings::new(), RunClock::now())
            .unwrap();
        let values = compiled.evaluate(&rows).unwrap();
        let texts: Vec<String> = (0..6)
            .map(|row| value_to_string(&values, row).unwrap())
            .collect();
        assert_eq!(texts.join(" "), format!("{ordinary} {extreme}"), "{sql}");
    }
}

#[test]
fn a_local_time_may_not_exist() {
    let (engine, mut schema) = (DataFusionEngine::shared(), schema());
    schema.columns.push(Column {
        name: "paris".to_owned(),
        ty: DataType::Timestamp {
            unit: TimeUnit::Microsecond,
            zone: Some("Europe/Paris".to_owned()),
        },
        nullable: false,
    });

    for (sql, can_fail) in [
        ("paris + interval '1 day'", true),
        ("paris > d", true),
        ("paris + interval '24 hours'", false),
        ("paris::date", false),
    ] {
        let typed = engine.expr(sql, &schema, &SqlBindings::new()).unwrap();
        assert_eq!(typed.fallible.is_some(), can_fail, "{sql}");
    }
}
