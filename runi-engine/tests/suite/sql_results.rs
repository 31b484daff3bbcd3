//! The results of `select`s and expressions for which DataFusion alone returns something else. The
//! expected results are those of PostgreSQL.

use arrow::array::{
    Array, ArrayRef, Decimal128Array, Int64Array, RecordBatch, StringViewArray,
    TimestampMicrosecondArray,
};
use arrow::datatypes::Schema;
use arrow::util::display::array_value_to_string;
use datafusion::catalog::TableProvider;
use datafusion::datasource::MemTable;
use runi_engine::EngineError;
use runi_model::sql::SqlBindings;
use runi_sql::{DataFusionEngine, QuerySession, RunClock, SessionOptions};
use std::sync::Arc;

fn numbers(values: &[Option<i64>]) -> ArrayRef {
    Arc::new(Int64Array::from(values.to_vec()))
}

/// Orders `o` and items `i`, which have the same groups. `big` is close to the limit of its type.
fn tables() -> Vec<(String, Arc<dyn TableProvider>)> {
    let big: Decimal128Array = [Some(9), Some(9), None, Some(-9), None]
        .into_iter()
        .map(|n| n.map(|n: i128| n * 10_i128.pow(37)))
        .collect();
    let orders = [
        (
            "id",
            numbers(&[Some(1), Some(2), Some(3), Some(4), Some(5)]),
        ),
        ("g", numbers(&[Some(1), Some(2), Some(3), None, Some(1)])),
        (
            "n",
            numbers(&[Some(i64::MAX), Some(1), None, Some(-1), Some(7)]),
        ),
        (
            "d",
            Arc::new(big.with_precision_and_scale(38, 0).unwrap()) as ArrayRef,
        ),
        (
            "s",
            Arc::new(StringViewArray::from(vec![
                Some("x"),
                Some("y"),
                None,
                Some("x"),
                Some("x"),
            ])),
        ),
    ];
    let items = [
        ("id", numbers(&[Some(1), None, Some(3), Some(8)])),
        ("g", numbers(&[Some(1), Some(2), None, Some(1)])),
    ];
    let table = |name: &str, columns: Vec<(&str, ArrayRef)>| {
        let batch = RecordBatch::try_from_iter_with_nullable(
            columns
                .into_iter()
                .map(|(name, values)| (name, values, true)),
        )
        .unwrap();
        // Two partitions show mistakes in the merge of partial results.
        let parts = vec![
            vec![batch.slice(0, 2)],
            vec![batch.slice(2, batch.num_rows() - 2)],
        ];
        (
            name.to_owned(),
            Arc::new(MemTable::try_new(batch.schema(), parts).unwrap()) as Arc<dyn TableProvider>,
        )
    };
    vec![table("o", orders.into()), table("i", items.into())]
}

async fn run(sql: &str) -> Result<Vec<RecordBatch>, EngineError> {
    let session = QuerySession::new(
        RunClock::now(),
        &SessionOptions {
            target_partitions: 2,
            ..SessionOptions::default()
        },
    )
    .unwrap();
    let frame = session.plan(sql, &SqlBindings::new(), &tables())?;
    frame
        .collect()
        .await
        .map_err(|error| QuerySession::failure("Step", &error).into())
}

/// The sorted rows, with spaces between the columns and commas between the rows.
async fn rows(sql: &str) -> String {
    let batches = run(sql)
        .await
        .unwrap_or_else(|error| panic!("{sql}: {error}"));
    let cell = |column: &ArrayRef, row| {
        if column.is_null(row) {
            "-".to_owned()
        } else {
            array_value_to_string(column, row).unwrap()
        }
    };
    let row = |batch: &RecordBatch, row| {
        batch
            .columns()
            .iter()
            .map(|column| cell(column, row))
            .collect::<Vec<_>>()
            .join(" ")
    };
    let mut rows: Vec<String> = batches
        .iter()
        .flat_map(|batch| (0..batch.num_rows()).map(|at| row(batch, at)))
        .collect();
    rows.sort_unstable();
    rows.join(", ")
}

#[tokio::test]
async fn memberships_respect_null() {
    for (sql, expected) in [
        (
            "select id from o where 3 not in (select i.id from i where i.g = o.g)",
            "1, 3, 4, 5",
        ),
        (
            "select id from o where id not in (select i.id from i where i.g = o.g)",
            "3, 4, 5",
        ),
        ("select id from o where id not in (select id from i)", ""),
        (
            "select id from o where id not in (select id from i where id is not null)",
            "2, 4, 5",
        ),
        (
            "select id from o where s = 'y' or id not in (select id from i)",
            "2",
        ),
        (
            "select id from o where s = 'y' or id in (select id from i)",
            "1, 2, 3",
        ),
        (
            "select id from o where s = 'y' or id not in (select id from i where id > 2)",
            "1, 2, 4, 5",
        ),
        (
            "select id from o where s = 'y' or g not in (select id from i where id = 1)",
            "2, 3",
        ),
        (
            "select id from o where g not in (select id from i where id = 100)",
            "1, 2, 3, 4, 5",
        ),
        (
            "select id from o where not (id in (select id from i) and id > 0)",
            "",
        ),
        (
            "select id from o where (id in (select id from i)) is null",
            "2, 4, 5",
        ),
        ("select id from o where id = any (select id from i)", "1, 3"),
        (
            "select id from o where id <> all (select id from i where id is not null)",
            "2, 4, 5",
        ),
        (
            "select id from o where id > all (select id from i where g = 1 and id < 8)",
            "2, 3, 4, 5",
        ),
        (
            "select id from o where not id < any (select id from i where id < 4)",
            "3, 4, 5",
        ),
        (
            "select id from o where 0 in (select count(*) from i where i.g = o.g)",
            "3, 4",
        ),
        (
            "select id from o where exists (select max(id) from i where i.g = o.g)",
            "1, 2, 3, 4, 5",
        ),
        (
            "select id from o where not exists (select 1 from i where i.id > o.id)",
            "",
        ),
        (
            "select id, exists (select 1 from i where i.g = o.g) as known from o",
            "1 true, 2 true, 3 false, 4 false, 5 true",
        ),
        (
            "select id, id in (select id from i) as known from o",
            "1 true, 2 -, 3 true, 4 -, 5 -",
        ),
    ] {
        assert_eq!(rows(sql).await, expected, "{sql}");
    }
}

#[tokio::test]
async fn constant_columns_are_not_constant_beside_added_nulls() {
    let joined = "o left join (select 1 as g, 'yes' as v) k on k.g = o.g";
    for (sql, expected) in [
        (
            format!("select id, v from (select id, v, row_number() over (partition by v order by id) as n from {joined}) where n = 1"),
            "1 yes, 2 -",
        ),
        (format!("select id, v from {joined} order by v, id limit 2"), "1 yes, 5 yes"),
        (
            "select c, count(*) as n from (select 'web' as c from o union all select 'web' from i) group by rollup (c)".to_owned(),
            "- 9, web 9",
        ),
    ] {
        assert_eq!(rows(&sql).await, expected, "{sql}");
    }
}

#[tokio::test]
async fn windows_with_opposite_orders_do_not_reverse_each_other() {
    for (sql, expected) in [
        (
            "select id, lead(g) ignore nulls over (order by id) as next, row_number() over (order by id) as n from o",
            "1 2 1, 2 3 2, 3 1 3, 4 1 4, 5 - 5",
        ),
        (
            "select id, array_agg(id) over (order by id) as path, row_number() over (order by id desc) as n from o where id < 4",
            "1 [1] 3, 2 [1, 2] 2, 3 [1, 2, 3] 1",
        ),
        (
            "select string_agg(s, ',' order by id) as a, string_agg(s, ',' order by id desc) as b from o",
            "x,y,x,x x,x,y,x",
        ),
    ] {
        assert_eq!(rows(sql).await, expected, "{sql}");
    }
}

#[tokio::test]
async fn conditions_protect_the_selected_columns() {
    for (sql, expected) in [
        (
            "select id, (g + n) / (id - 1) as x from o where id > 3",
            "4 -, 5 2",
        ),
        (
            "select s, sum(12 / (id - 1)) filter (where id <> 1) as x from o group by s",
            "- 6, x 7, y 12",
        ),
        (
            "select a.s, coalesce(a.g, b.g) as g from o b full join o a on a.id = b.id where b.s is null",
            "- 3",
        ),
        (
            "select sum(b) as s from (select case when id > 1 and g > 1 then id else 0 end as b from o) where b between 1 and 4",
            "5",
        ),
        (
            "select id from o where g in (select u.k from (select cast(g as int) as k from i) u where u.k = o.id)",
            "1, 2",
        ),
        (
            "select id from o where (g not in (select u.k from (select cast(g as int) as k from i) u where u.k = o.id)) is true",
            "3, 4, 5",
        ),
        (
            "select ceil(cast('9.5' as decimal(2, 1))) as a, floor(cast('-9.5' as decimal(2, 1))) as b",
            "10.0 -10.0",
        ),
    ] {
        assert_eq!(rows(sql).await, expected, "{sql}");
    }
}

#[tokio::test]
async fn aggregates_are_exact_or_fail() {
    let overflow = "step `Step` failed: arithmetic overflow";
    for sql in [
        "select sum(n) as s from o where n > 0",
        "select sum(distinct n) as s from o where n > 0",
        "select s, sum(n) as s2 from o group by s",
        "select sum(n) over (order by id) as s from o",
        "select sum(n) over (order by id rows between 1 preceding and current row) as s from o",
        "select sum(distinct n) over (order by id rows between 1 preceding and current row) as s from o",
        "select sum(d) as s from o where d > 0",
        "select sum(a) as s from (select cast(n as uint64) as a from o where n > 0 union all select cast(18446744073709551615 as uint64))",
    ] {
        assert_eq!(run(sql).await.unwrap_err().to_string(), overflow, "{sql}");
    }
    for (sql, expected) in [
        // Only the result must fit.
        (
            "select sum(n) as s from o where id <> 5",
            "9223372036854775807",
        ),
        (
            "select sum(d) as s from o",
            "90000000000000000000000000000000000000",
        ),
        (
            "select sum(n) as s, avg(n) as a, count(n) as c from o where id > 1",
            "7 2.3333333333333335 3",
        ),
        (
            "select s, sum(n) as n from o where id > 1 group by s",
            "- -, x 6, y 1",
        ),
        (
            "select id, sum(distinct n) over (order by id rows between 1 preceding and current row) as s from o where id > 1",
            "2 1, 3 1, 4 -1, 5 6",
        ),
        ("select sum(n) as s from o where false", "-"),
    ] {
        assert_eq!(rows(sql).await, expected, "{sql}");
    }
}

#[tokio::test]
async fn sums_that_differ_by_a_constant_share_their_work() {
    let sums = "sum(x + 1) as a, sum(x - 2) as b, count(x) as n, sum(3 - x) as c, \
         sum(x + 4) filter (where id > 1) as e from (select id, s, cast(g as int32) as x from o) t";
    for (sql, expected) in [
        (format!("select {sums}"), "11 -1 4 5 18"),
        (format!("select {sums} where id = 4"), "- - 0 - -"),
        (
            format!("select s, {sums} group by s"),
            "- 4 1 1 0 7, x 4 -2 2 4 5, y 3 0 1 1 6",
        ),
    ] {
        assert_eq!(rows(&sql).await, expected, "{sql}");

        let session = QuerySession::new(RunClock::now(), &SessionOptions::default()).unwrap();
        let frame = session.plan(&sql, &SqlBindings::new(), &tables()).unwrap();
        let plan = frame.into_optimized_plan().unwrap().to_string();
        assert!(plan.contains("__sum_0"), "{plan}");
    }

    // The first row overflows, although the sum of the other parts would not.
    let sql = "select sum(n + 1) as a, sum(n + 2) as b, sum(n + 3) as c \
         from (select n from o where id = 1 union all select -100) t";
    let overflow = "step `Step` failed: arithmetic overflow, in an expression over `n`";
    assert_eq!(run(sql).await.unwrap_err().to_string(), overflow);
}

#[tokio::test]
async fn a_rollup_groups_by_computed_columns() {
    let days = "select unnest(range(2)) as n, timestamp '2026-01-01 10:00:00' as at";
    let groups = format!(
        "select n + 1 as m, cast(at as date) as day from ({days}) \
         group by rollup(n + 1, cast(at as date))"
    );
    assert_eq!(
        rows(&format!("select count(*) as total from ({groups})")).await,
        "5"
    );
}

#[tokio::test]
async fn long_durations_have_a_sum() {
    // 40,000 durations of 1000 years have more microseconds than 64 bits can hold.
    let years = "select timestamp '3000-01-01' - timestamp '2000-01-01' as d from (select unnest(range(40000)) as n)";
    assert_eq!(
        run(&format!("select sum(d) as s from ({years})"))
            .await
            .unwrap_err()
            .to_string(),
        "step `Step` failed: arithmetic overflow"
    );
    assert_eq!(
        rows(&format!("select avg(d) = max(d) as same from ({years})")).await,
        "true"
    );
    assert_eq!(
        rows("select sum(interval '2 days') = interval '10 days' as same from o").await,
        "true"
    );
}

/// Evaluates an expression for the times, which are in the time zone, and returns the values as
/// text.
fn times(sql: &str, zone: Option<&str>, times: &[&str]) -> Result<Vec<String>, String> {
    let micros = times.iter().map(|time| {
        time.parse::<chrono::NaiveDateTime>()
            .unwrap()
            .and_utc()
            .timestamp_micros()
    });
    let at = TimestampMicrosecondArray::from_iter_values(micros).with_timezone_opt(zone);
    let batch = RecordBatch::try_from_iter([("at", Arc::new(at) as ArrayRef)]).unwrap();
    let schema: Arc<Schema> = batch.schema();
    let compiled = DataFusionEngine::shared()
        .compile(sql, &schema, &SqlBindings::new(), RunClock::now())
        .map_err(|error| error.to_string())?;
    let values = compiled
        .evaluate(&batch)
        .map_err(|error| error.to_string())?;
    Ok((0..values.len())
        .map(|row| array_value_to_string(&values, row).unwrap())
        .collect())
}

#[test]
#[expect(clippy::too_many_lines, reason = "one table of cases")]
fn timestamps_are_correct_in_all_years() {
    let denver = Some("America/Denver");
    let cases: &[(&str, Option<&str>, &str, &str)] = &[
        (
            "cast(at as timestamp)",
            denver,
            "2024-07-02T03:00:00",
            "2024-07-01T21:00:00",
        ),
        (
            "try_cast(at as timestamp)",
            denver,
            "9999-12-31T03:00:00",
            "9999-12-30T20:00:00",
        ),
        (
            "date_bin(interval '1 day', at)",
            None,
            "2263-01-01T10:00:00",
            "2263-01-01T00:00:00",
        ),
        (
            "date_bin(interval '7 months', at)",
            None,
            "9999-12-31T10:00:00",
            "9999-08-01T00:00:00",
        ),
        (
            "date_bin(interval '1 day', at, '2000-01-01T06:00:00')",
            None,
            "9999-12-31T10:00:00",
            "9999-12-31T06:00:00",
        ),
        (
            "date_bin(interval '1 month', at, timestamp '9999-01-15 00:00:00')",
            None,
            "2024-01-01T10:00:00",
            "2023-12-15T00:00:00",
        ),
        (
            "date_bin(interval '1 day', cast(at as date))",
            None,
            "9999-12-31T10:00:00",
            "9999-12-31T00:00:00",
        ),
        (
            "at - date '2000-01-01' > interval '7999 years'",
            None,
            "9999-12-31T10:00:00",
            "true",
        ),
        (
            "date_trunc('year', at)",
            None,
            "9999-12-31T10:00:00",
            "9999-01-01T00:00:00",
        ),
        (
            "date_trunc('week', at)",
            None,
            "0001-01-05T10:00:00",
            "0001-01-01T00:00:00",
        ),
        (
            "date_trunc('day', at)",
            Some("UTC"),
            "9999-12-31T10:00:00",
            "9999-12-31T00:00:00Z",
        ),
        (
            "date_trunc('day', at)",
            denver,
            "9999-12-31T10:00:00",
            "9999-12-31T00:00:00-07:00",
        ),
        // The second hour between 1:00 and 2:00, after the clocks were put back.
        (
            "date_trunc('hour', at)",
            denver,
            "2024-11-03T08:30:00",
            "2024-11-03T01:00:00-07:00",
        ),
        // There was no midnight on this day.
        (
            "date_trunc('day', at)",
            Some("America/Sao_Paulo"),
            "2018-11-04T12:00:00",
            "2018-11-04T01:00:00-02:00",
        ),
        (
            "at at time zone 'America/Denver'",
            None,
            "9999-12-31T10:00:00",
            "9999-12-31T10:00:00-07:00",
        ),
        (
            "at at time zone 'UTC'",
            denver,
            "2024-07-02T03:00:00",
            "2024-07-02T03:00:00",
        ),
        (
            "at_time_zone(at, 'America/Denver', 'earlier')",
            None,
            "2024-11-03T01:30:00",
            "2024-11-03T01:30:00-06:00",
        ),
        (
            "at_time_zone(at, 'America/Denver', 'later')",
            None,
            "2024-11-03T01:30:00",
            "2024-11-03T01:30:00-07:00",
        ),
        (
            "to_timestamp(cast(at as text))",
            None,
            "9999-12-31T10:00:00",
            "9999-12-31T10:00:00",
        ),
        (
            "to_timestamp('31.12.9999 10:00', '%d.%m.%Y %H:%M')",
            None,
            "2024-01-01T00:00:00",
            "9999-12-31T10:00:00",
        ),
        (
            "date_trunc('month', cast(at as date))",
            None,
            "9999-12-31T10:00:00",
            "9999-12-01T00:00:00",
        ),
        (
            "at - timestamp '2024-03-01 09:00:00' > interval '9 days'",
            None,
            "2024-03-10T10:00:00",
            "true",
        ),
        (
            "at - timestamp '2024-03-01 09:00:00' > interval '1 year'",
            None,
            "9999-12-31T10:00:00",
            "true",
        ),
        (
            "interval '1 day' between interval '23 hours' and interval '1 month'",
            None,
            "2024-01-01T00:00:00",
            "true",
        ),
        (
            "interval '30 days' = interval '1 month'",
            None,
            "2024-01-01T00:00:00",
            "true",
        ),
        (
            "at > date '2024-01-01'",
            None,
            "9999-12-31T10:00:00",
            "true",
        ),
        (
            "at = '9999-12-31T10:00:00'",
            None,
            "9999-12-31T10:00:00",
            "true",
        ),
        (
            "at >= date '2024-07-02'",
            denver,
            "2024-07-02T03:00:00",
            "false",
        ),
    ];
    for (sql, zone, time, expected) in cases {
        assert_eq!(
            times(sql, *zone, &[time]),
            Ok(vec![(*expected).to_owned()]),
            "{sql}"
        );
    }
}

#[test]
fn times_that_do_not_exist_are_explained() {
    let message = |time| times("at at time zone 'America/Denver'", None, &[time]).unwrap_err();
    assert!(message("2024-11-03T01:30:00").contains("occurs twice"));
    assert!(message("2024-03-10T02:30:00").contains("never occurs"));
    assert!(
        times(
            "at at time zone 'Mars/Olympus'",
            None,
            &["2024-01-01T00:00:00"]
        )
        .unwrap_err()
        .contains("unknown time zone")
    );
    assert!(
        times("cast(at as timestamp(9))", None, &["9999-01-01T00:00:00"])
            .unwrap_err()
            .contains("between the years 1677 and 2262")
    );
    assert!(
        times(
            "at_time_zone(at, 'UTC', 'now')",
            None,
            &["2024-01-01T00:00:00"]
        )
        .unwrap_err()
        .contains("'earlier' or 'later'")
    );
}

#[tokio::test]
async fn conditions_protect_each_other() {
    for sql in [
        "select id from o where id <> 1 and 6 / (id - 1) > 2",
        "select id from o where 6 / (id - 1) > 2 and id <> 1",
        "with p as (select id, 6 / (id - 1) as x from o where id <> 1) select id from p where x > 2",
        "select a.id from o a join o b on a.id = b.id and b.id <> 1 and 6 / (b.id - 1) > 2",
        "select a.id from o a, o b where a.id = b.id and b.id <> 1 and cast(6 as int) / (a.id - 1) > 2",
        "select id from (select id, id <> 1 and 6 / (id - 1) > 2 as c from o) x where c",
        "select a.id from o a join (values (2), (3)) b(id) on a.id = b.id where 6 / (b.id - 1) > 2",
        "select a.id from o a join (values (2), (3)) b(id) on a.id = b.id where 6 / (a.id - 1) > 2",
        "select a.id from o a join (values (2), (3)) b(id) on a.id = b.id and 6 / (a.id - 1) > 2",
        "select a.id from o a left join (values (2), (3)) b(id) on a.id = b.id and 6 / (a.id - 1) > 2 where b.id is not null",
        "select a.id from o a left join (values (2), (3)) b(id) on a.id = b.id where 6 / (b.id - 1) > 2",
        "select id from o where id in (select * from (values (2), (3))) and 6 / (id - 1) > 2",
        "select a.id from o a, (values (2), (3)) b(id) where a.id = b.id and 6 / (a.id - 1) > (select max(2) from i)",
        "select id from (select id, unnest(case when id = 1 then [] else [1] end) as n from o) x where 6 / (id - 1) > 2",
    ] {
        assert_eq!(rows(sql).await, "2, 3", "{sql}");
    }
}

/// The parts of a union share the limit, but not the values of a constant column.
#[tokio::test]
async fn a_limit_keeps_the_first_rows_of_a_union() {
    for (sql, expected) in [
        (
            "select * from (select 'b' as part, id from o union all select 'a', id from o) u order by part, id limit 2",
            "a 1, a 2",
        ),
        (
            "select * from (select 2 as part, id from o union all select 1, id from o) u order by part desc, id limit 1 offset 4",
            "2 5",
        ),
        (
            "select g, id from (select * from o where g = 2 union all select * from o where g = 1) u order by g, id desc limit 2",
            "1 1, 1 5",
        ),
    ] {
        assert_eq!(rows(sql).await, expected, "{sql}");
    }
}
