//! Runs expressions and `select`s: the clock, checked arithmetic, and canonical types.

use arrow::array::{Array, AsArray, Float64Array, Int64Array, RecordBatch, StringViewArray};
use arrow::datatypes::{DataType, Field, Int64Type, Schema, TimestampMicrosecondType};
use datafusion::catalog::TableProvider;
use datafusion::datasource::MemTable;
use futures::StreamExt;
use runi_engine::EngineError;
use runi_model::sql::{SqlBinding, SqlBindings};
use runi_sql::{DataFusionEngine, QuerySession, RunClock, SessionOptions};
use std::sync::Arc;

fn batch() -> RecordBatch {
    let schema = Schema::new(vec![
        Field::new("id", DataType::Int64, false),
        Field::new("Name", DataType::Utf8View, true),
        Field::new("rate", DataType::Float64, true),
    ]);
    let columns: Vec<Arc<dyn Array>> = vec![
        Arc::new(Int64Array::from(vec![1, 2, i64::MAX])),
        Arc::new(StringViewArray::from(vec![Some("a"), None, Some("x")])),
        Arc::new(Float64Array::from(vec![Some(1.5), Some(0.0), None])),
    ];
    RecordBatch::try_new(Arc::new(schema), columns).unwrap()
}

async fn run_with(
    sql: &str,
    bindings: &SqlBindings,
    clock: RunClock,
) -> Result<Vec<RecordBatch>, EngineError> {
    let table: Arc<dyn TableProvider> =
        Arc::new(MemTable::try_new(batch().schema(), vec![vec![batch()]]).unwrap());
    let options = SessionOptions {
        target_partitions: 2,
        memory_limit: Some(1 << 30),
        ..SessionOptions::default()
    };
    let session = QuerySession::new(clock, &options).unwrap();
    let frame = session.plan(sql, bindings, &[("t".to_owned(), table)])?;
    frame
        .collect()
        .await
        .map_err(|error| QuerySession::failure("Step", &error).into())
}

async fn run(sql: &str) -> Result<Vec<RecordBatch>, EngineError> {
    run_with(sql, &SqlBindings::new(), RunClock::now()).await
}

async fn message(sql: &str) -> String {
    run(sql).await.unwrap_err().to_string()
}

#[tokio::test]
async fn selects_run_over_named_tables() {
    let bindings = vec![(
        "least".to_owned(),
        SqlBinding::Value {
            ty: runi_model::types::DataType::Int64,
            text: Some("2".to_owned()),
        },
    )];
    let sql =
        "select id, \"Name\", (select max(id) from t) as top from t where id <= $least order by id";
    let batches = run_with(sql, &bindings, RunClock::now()).await.unwrap();
    let rows = arrow::compute::concat_batches(&batches[0].schema(), &batches).unwrap();
    assert_eq!(
        rows.column(0).as_primitive::<Int64Type>().values().as_ref(),
        [1, 2]
    );
    assert_eq!(
        rows.column(2).as_primitive::<Int64Type>().value(0),
        i64::MAX
    );
    assert!(run("select id from nowhere").await.is_err());
}

#[tokio::test]
async fn all_strings_have_the_same_layout() {
    let batches = run("select concat(Name, 'x') as c, upper(Name) as u, md5(Name) as m, cast(id as text) as i from t").await.unwrap();
    for field in batches[0].schema().fields() {
        assert_eq!(field.data_type(), &DataType::Utf8View, "{}", field.name());
    }
}

#[tokio::test]
async fn arithmetic_returns_errors_instead_of_wrong_results() {
    for (value, reason, column) in [
        ("id + 1", "arithmetic overflow", "id"),
        ("sum(id * 2)", "arithmetic overflow", "id"),
        ("id / 0", "division by zero", "id"),
        ("id % 0", "division by zero", "id"),
        ("1.0 / rate", "division by zero", "rate"),
        (
            "cast(Name as int64)",
            "a value cannot be cast to int64",
            "Name",
        ),
    ] {
        assert_eq!(
            message(&format!("select {value} as n from t")).await,
            format!("step `Step` failed: {reason}, in an expression over `{column}`")
        );
    }
    assert!(
        run("select id - 1 as n, coalesce(rate, 0.5) / 2 as r from t where rate > 0.5 or id in (select id from t where rate < 1e20)")
            .await
            .is_ok()
    );
}

#[tokio::test]
async fn now_is_always_the_start_of_the_run() {
    let clock = RunClock::now();
    let batches = run_with(
        "select now() as a, current_timestamp as b from t",
        &SqlBindings::new(),
        clock,
    )
    .await
    .unwrap();
    let micros = clock.0.timestamp_micros();
    for column in batches[0].columns() {
        assert_eq!(
            column.as_primitive::<TimestampMicrosecondType>().value(0),
            micros
        );
    }
    let expr = DataFusionEngine::shared()
        .compile("now()", &batch().schema(), &SqlBindings::new(), clock)
        .unwrap();
    let values = expr.evaluate(&batch()).unwrap();
    assert_eq!(
        (
            values.len(),
            values.as_primitive::<TimestampMicrosecondType>().value(2)
        ),
        (3, micros)
    );
}

#[test]
fn expressions_are_evaluated_on_batches() {
    let compile = |sql: &str| {
        DataFusionEngine::shared()
            .compile(sql, &batch().schema(), &SqlBindings::new(), RunClock::now())
            .unwrap()
    };
    let truth = compile("Name is null or id > 1 and rate is null")
        .evaluate_bool(&batch())
        .unwrap();
    assert_eq!(
        truth.iter().collect::<Vec<_>>(),
        [Some(false), Some(true), Some(true)]
    );
    assert!(
        compile("rate <> 0 and 1 / rate > 0.5")
            .evaluate_bool(&batch())
            .unwrap()
            .value(0)
    );
    assert!(
        compile("1e300 * (rate + 1) > 0.5 and rate in (0.5, 1.5)")
            .evaluate_bool(&batch())
            .unwrap()
            .value(0)
    );
    assert!(compile("id").evaluate_bool(&batch()).is_err());
    assert_eq!(
        compile("1 = 1")
            .evaluate_bool(&batch())
            .unwrap()
            .true_count(),
        3
    );
    assert!(
        compile("Name ~ '^[a-c]$'")
            .evaluate_bool(&batch())
            .unwrap()
            .value(0)
    );
}

fn first_value(values: &dyn Array) -> String {
    arrow::util::display::array_value_to_string(values, 0).unwrap()
}

#[tokio::test]
async fn a_parameter_hides_a_column() {
    for (sql, expected) in [
        ("[upper(Name) for Name in ['p', 'q']]", "[P, Q]"),
        ("[Name || 'p' for Name in [Name]]", "[ap]"),
        ("[[id] for id in [7, 8] if id > 7]", "[[8]]"),
        ("[[id + 1 for id in [id, 0]] for id in [7]]", "[[8, 1]]"),
        ("[id.id for id in [{id: 7}]]", "[7]"),
    ] {
        let compiled = DataFusionEngine::shared()
            .compile(sql, &batch().schema(), &SqlBindings::new(), RunClock::now())
            .unwrap();
        let values = compiled.evaluate(&batch()).unwrap();
        assert_eq!(first_value(values.as_ref()), expected, "{sql}");

        for from in [
            "t",
            "t join t u using (id, Name)",
            "(select * from t union all select * from t)",
        ] {
            let query = format!("select {sql} as x from {from} where id = 1");
            let batches = run(&query).await.unwrap();
            assert_eq!(
                first_value(batches[0].column(0).as_ref()),
                expected,
                "{query}"
            );
        }
    }
}

#[tokio::test]
async fn a_parameter_changes_neither_an_alias_nor_the_name_of_a_column() {
    let sql = "select id as k, [k + id for id in [7]][1] from t where id = 1";
    let batches = run(sql).await.unwrap();

    assert_eq!(first_value(batches[0].column(1).as_ref()), "8");
    let name = batches[0].schema().field(1).name().clone();
    assert!(!name.contains(char::is_control), "{name:?}");
}

#[test]
fn an_expression_returns_the_type_that_was_checked() {
    // The scale of a rounded decimal is only known after the second argument is folded.
    let engine = DataFusionEngine::shared();
    let batch = batch();
    for sql in [
        "round(cast(id as decimal(25, 3)), 1)",
        "round(cast(id as decimal(25, 3)))",
        "trunc(cast(id as decimal(25, 3)), 2)",
    ] {
        let compiled = engine
            .compile(sql, &batch.schema(), &SqlBindings::new(), RunClock::now())
            .unwrap();
        assert_eq!(
            compiled.evaluate(&batch).unwrap().data_type(),
            compiled.data_type(),
            "{sql}"
        );
    }
}

#[tokio::test]
async fn a_select_returns_the_type_that_was_checked() {
    let sql = "select round(cast(id as decimal(25, 3)), 1) as a, round(cast(id as decimal(25, 3))) as b from t";
    let batches = run(sql).await.unwrap();
    let schema = runi_model::schema::Schema {
        columns: vec![runi_model::schema::Column {
            name: "id".to_owned(),
            ty: runi_model::types::DataType::Int64,
            nullable: false,
        }],
    };
    let views = vec![("t".to_owned(), schema)];
    let typed = runi_model::sql::SqlEngine::query(
        &**DataFusionEngine::shared(),
        sql,
        &views,
        &SqlBindings::new(),
    )
    .unwrap();
    for (column, field) in typed.columns.iter().zip(batches[0].schema().fields()) {
        let DataType::Decimal128(precision, scale) = field.data_type() else {
            panic!("{field}")
        };
        assert_eq!(
            column.ty.to_string(),
            format!("decimal({precision}, {scale})"),
            "{}",
            column.name
        );
    }
}

#[tokio::test]
async fn results_that_would_use_all_memory_are_errors() {
    // `id` is 1, 2 and the largest integer, so the size of the results is unknown before the query
    // runs.
    let values = [
        "repeat('ab', id)",
        "repeat(cast(id as text), id * 0 + 100000000)",
        "lpad('a', id % 2147483647 + 1000000000, 'b')",
        "rpad('a', id % 1000000000 + 1000000000)",
        "range(id)",
        "range(0, id)",
        "coalesce(generate_series(0, -id, -1))",
        "coalesce(generate_series(timestamp '2024-01-01', timestamp '2024-01-01' + case when id = 2 then interval '3000 days' else interval '1 day' end, interval '1 second'))",
        "array_repeat(cast(id as text), id)",
        "array_resize(make_array(id), id % 1000000000 + 1000000000, 0)",
        "replace(repeat('a', id % 3 * 1000000), 'a', repeat('b', 1000))",
        "regexp_replace(repeat('a', id % 3 * 1000000), 'a', repeat('b', 1000), 'g')",
        "concat(repeat('a', id % 3 * 5000000), repeat('a', id % 3 * 5000000))",
        "repeat('a', id % 3 * 5000000) || repeat('a', id % 3 * 5000000)",
        "array_concat(range(id % 3 * 600000), range(id % 3 * 600000))",
    ];
    for value in values {
        let sql = format!("select {value} as v from t");
        let message = message(&sql).await;
        assert!(
            message.contains("a value is larger than 16 MiB"),
            "{sql}: {message}"
        );
    }
    // With literals, the error comes when the query is planned or when it runs. Neither uses the
    // memory.
    assert!(run("select repeat('x', 4000000000) as v").await.is_err());
    let doubling: String = (1..16)
        .map(|n| format!(", t{n} as (select v || v as v from t{})", n - 1))
        .collect();
    assert!(
        message(&format!("with t0 as (select repeat('a', id % 3 * 1000) as v from t){doubling} select length(v) as n from t15"))
            .await
            .contains("larger than 16 MiB")
    );
    // This result is small, but it would take hours.
    let texts = "repeat('a', id % 3 * 1000000), repeat('b', id % 3 * 1000000)";
    assert!(
        message(&format!("select levenshtein({texts}) as v from t"))
            .await
            .contains("too long to compare")
    );
}

#[tokio::test]
async fn size_limits_do_not_change_ordinary_results() {
    let text = "select repeat(Name, 3) as a, lpad(Name, 4, 'xy') as b, rpad(Name, 3, '-') as c, Name || '!' || cast(id as text) as d, \
                replace(Name, 'a', 'bb') as e, replace('aXa', 'a', '') as f, regexp_replace('a1b22', '[0-9]+', '#', 'g') as g, \
                concat(Name, null, 'z') as h, concat_ws('-', Name, null, 'z') as i, repeat('x', -1) as j, 'a' || null as k from t order by id";
    let rows = run(text).await.unwrap();
    let row = |row: usize| -> Vec<Option<String>> {
        let text = |column: &Arc<dyn Array>| {
            let text = arrow::compute::cast(column, &DataType::Utf8).unwrap();
            text.is_valid(row)
                .then(|| text.as_string::<i32>().value(row).to_owned())
        };
        rows[0].columns().iter().map(text).collect()
    };
    let some = |values: &[&str]| {
        values
            .iter()
            .map(|value| (*value != "null").then(|| (*value).to_owned()))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        row(0),
        some(&[
            "aaa", "xyxa", "a--", "a!1", "bb", "X", "a#b#", "az", "a-z", "", "null"
        ])
    );
    assert_eq!(
        row(1),
        some(&[
            "null", "null", "null", "null", "null", "X", "a#b#", "z", "z", "", "null"
        ])
    );
    let lists = "select range(3) as a, range(1, 7, 2) as b, coalesce(generate_series(3, 1, -1)) as c, array_repeat('x', 2) as d, \
                 array_length(generate_series(date '2024-01-01', date '2024-12-31', interval '1 day')) as e";
    let rows = run(lists).await.unwrap();
    let shown = arrow::util::pretty::pretty_format_batches(&rows)
        .unwrap()
        .to_string();
    assert!(
        shown.contains("| [0, 1, 2] | [1, 3, 5] | [3, 2, 1] | [x, x] | 366 |"),
        "{shown}"
    );
}

#[tokio::test]
async fn the_average_of_a_decimal_has_sixteen_fractional_digits() {
    // DuckDB also returns this float for decimals.
    for (value, average) in [
        ("decimal(10, 2)", "0.0166666666666666"),
        ("double", "0.016666666666666666"),
    ] {
        let sql = format!(
            "select avg(cast(v as {value})) as a from (values (0.01), (0.02), (0.02)) as x(v)"
        );
        let rows = run(&sql).await.unwrap();
        let shown = arrow::util::pretty::pretty_format_batches(&rows)
            .unwrap()
            .to_string();
        assert!(
            shown
                .lines()
                .any(|line| line.trim_matches(['|', ' ']) == average),
            "{value}: {shown}"
        );
    }
    let negative =
        "select avg(cast(-v as decimal(10, 2))) as a from (values (0.01), (0.02), (0.02)) as x(v)";
    let rows = run(negative).await.unwrap();
    assert_eq!(rows[0].column(0).data_type(), &DataType::Decimal128(24, 16));
    assert!(
        arrow::util::pretty::pretty_format_batches(&rows)
            .unwrap()
            .to_string()
            .contains("| -0.0166666666666666 |")
    );
}

#[tokio::test]
async fn unnest_returns_one_row_per_item() {
    let sql = "select id, unnest(case when id = 1 then make_array('a', 'b') when id = 2 then null else make_array('c') end) as item \
               from t order by id, item";
    let rows = run(sql).await.unwrap();
    let shown = arrow::util::pretty::pretty_format_batches(&rows)
        .unwrap()
        .to_string();
    let cells: Vec<&str> = shown
        .lines()
        .skip(3)
        .filter(|line| line.starts_with("| "))
        .collect();
    assert_eq!(cells.len(), 3, "{shown}");
    assert!(
        cells[0].contains("| a ") && cells[1].contains("| b ") && cells[2].contains("| c "),
        "{shown}"
    );
}

#[test]
fn a_long_chain_of_parts_that_can_fail_does_not_grow() {
    let evaluated = |sql: &str| -> Vec<Option<bool>> {
        let compiled = DataFusionEngine::shared()
            .compile(sql, &batch().schema(), &SqlBindings::new(), RunClock::now())
            .unwrap();
        compiled.evaluate_bool(&batch()).unwrap().iter().collect()
    };
    // If every part had its own guard, the size would double with each part, and this test would
    // never end.
    let all: String = (1..60)
        .map(|n| format!(" and {n} / (id - 1) >= 0"))
        .collect();
    assert_eq!(
        evaluated(&format!("id <> 1{all}")),
        [Some(false), Some(true), Some(true)]
    );
    let any: String = (1..60)
        .map(|n| format!(" or {n} / (id - 1) > {n}"))
        .collect();
    assert_eq!(
        evaluated(&format!("id = 1{any}")),
        [Some(true), Some(false), Some(false)]
    );
    let nested = (1..8).fold("5 / (id - 1) > 0".to_owned(), |inner, n| {
        format!("(id <> 1 and ({n} / (id - 1) >= 0 and {inner}))")
    });
    assert_eq!(evaluated(&nested), [Some(false), Some(true), Some(false)]);
    // Null does not decide, so the following parts are still evaluated.
    assert_eq!(
        evaluated("rate > 1 and Name is not null and 10 / id >= 0"),
        [Some(true), Some(false), None]
    );
    assert_eq!(
        evaluated("rate > 100 or Name = 'b' or 10 / id > 4"),
        [Some(true), Some(true), None]
    );
}

/// Linux shows the open files of a process, also those without a name.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn spilled_rows_are_encrypted() {
    let emails = |part: usize| {
        (0..8192).map(move |row| Some(format!("ada{:0>100}@example.com", row * 7919 % 8192 + part)))
    };
    let parts = (0..64).map(|part| {
        RecordBatch::try_from_iter([(
            "email",
            Arc::new(StringViewArray::from_iter(emails(part))) as _,
        )])
        .unwrap()
    });
    let parts: Vec<RecordBatch> = parts.collect();
    let table: Arc<dyn TableProvider> =
        Arc::new(MemTable::try_new(parts[0].schema(), vec![parts]).unwrap());
    let directory = tempfile::tempdir().unwrap();
    let spill_directory = Some(directory.path().to_owned());
    let options = SessionOptions {
        target_partitions: 1,
        memory_limit: Some(32 << 20),
        spill_directory,
        ..SessionOptions::default()
    };
    let session = QuerySession::new(RunClock::now(), &options).unwrap();
    let frame = session
        .plan(
            "select email from t order by email",
            &SqlBindings::new(),
            &[("t".to_owned(), table)],
        )
        .unwrap();
    let mut sorted = frame.execute_stream().await.unwrap();
    let first = sorted.next().await.unwrap().unwrap();
    assert!(
        first
            .column(0)
            .as_string_view()
            .value(0)
            .ends_with("000@example.com")
    );

    let open = std::fs::read_dir("/proc/self/fd")
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let spills = open.filter(|file| {
        std::fs::read_link(file).is_ok_and(|target| target.starts_with(directory.path()))
    });
    let spilled: Vec<u8> = spills
        .flat_map(|file| std::fs::read(file).unwrap())
        .collect();
    assert!(spilled.len() > 10 << 20, "{} bytes", spilled.len());
    assert!(memchr::memmem::find(&spilled, b"example").is_none());
    assert_eq!(
        std::fs::read_dir(directory.path()).unwrap().count(),
        0,
        "the files have no name"
    );
}
