//! Plans of DataFusion have the same rows on executors as in one process.

use crate::support::{Cluster, Plan, Site, block_on};
use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringViewArray};
use arrow::datatypes::DataType;
use arrow::util::display::array_value_to_string;
use datafusion::datasource::MemTable;
use datafusion::logical_expr::{ColumnarValue, Volatility, create_udf};
use datafusion::prelude::{SessionConfig, SessionContext};
use runi_ballista::DistributedError;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

const ROWS: i64 = 90;

fn rows_with(numbers: Range<i64>) -> RecordBatch {
    let groups = numbers.clone().map(|n| (n % 11 != 0).then_some(n % 7));
    let labels = numbers.clone().map(|n| format!("the label {:03}", n % 5));
    let columns: [(&str, ArrayRef, bool); 3] = [
        ("n", Arc::new(Int64Array::from_iter_values(numbers)), false),
        ("g", Arc::new(groups.collect::<Int64Array>()), true),
        (
            "label",
            Arc::new(StringViewArray::from_iter_values(labels)),
            false,
        ),
    ];
    RecordBatch::try_from_iter_with_nullable(columns).unwrap()
}

/// A session with the table `t`, and a function `counted` that adds its rows to `calls`.
fn session(calls: &Arc<AtomicUsize>) -> SessionContext {
    let mut config = SessionConfig::new().with_target_partitions(3);
    let optimizer = &mut config.options_mut().optimizer;
    optimizer.enable_dynamic_filter_pushdown = false;
    optimizer.enable_join_dynamic_filter_pushdown = false;
    optimizer.enable_topk_dynamic_filter_pushdown = false;
    optimizer.enable_round_robin_repartition = false;
    let session = SessionContext::new_with_config(config);

    let partitions = vec![
        vec![rows_with(60..ROWS)],
        Vec::new(),
        vec![rows_with(0..20), rows_with(20..60)],
    ];
    let table = MemTable::try_new(rows_with(0..0).schema(), partitions).unwrap();
    session.register_table("t", Arc::new(table)).unwrap();

    let calls = Arc::clone(calls);
    session.register_udf(create_udf(
        "counted",
        vec![DataType::Int64],
        DataType::Int64,
        Volatility::Volatile,
        Arc::new(move |arguments: &[ColumnarValue]| {
            calls.fetch_add(arguments[0].to_array(1)?.len(), SeqCst);
            Ok(arguments[0].clone())
        }),
    ));
    session
}

/// The documents of its jobs are SQL.
fn cluster(calls: &Arc<AtomicUsize>) -> Cluster {
    let calls = Arc::clone(calls);
    Cluster::start(2, move |_: &Site, sql: &str| plan(&session(&calls), sql))
}

fn plan(session: &SessionContext, sql: &str) -> Plan {
    let plan = async { session.sql(sql).await?.create_physical_plan().await };
    futures::executor::block_on(plan).unwrap()
}

fn lines(batches: &[RecordBatch]) -> Vec<Vec<String>> {
    let mut lines = Vec::new();
    for batch in batches {
        for row in 0..batch.num_rows() {
            let cell = |column: &ArrayRef| array_value_to_string(column.as_ref(), row).unwrap();
            lines.push(batch.columns().iter().map(cell).collect());
        }
    }
    lines
}

/// The order of the rows only matters if `is_ordered`.
fn assert_same_rows(is_ordered: bool, queries: &[&str]) {
    let calls = Arc::default();
    let (cluster, local) = (cluster(&calls), session(&calls));

    for sql in queries {
        let expected = block_on(async { local.sql(sql).await?.collect().await });
        let found = cluster.run(sql).result;
        let found = found.unwrap_or_else(|error| panic!("{sql}: {error:?}"));

        let (mut found, mut expected) = (lines(&found), lines(&expected.unwrap()));
        if !is_ordered {
            found.sort();
            expected.sort();
        }
        assert_eq!(found, expected, "{sql}");
    }
}

#[test]
fn aggregates_joins_and_windows() {
    assert_same_rows(
        false,
        &[
            "select g, label, count(*), sum(n) from t group by g, label",
            "select count(distinct g), count(distinct label) from t",
            "select a.n, b.label from t a join t b on a.g = b.n",
            "select n, lag(g) ignore nulls over (partition by label order by n) from t",
            "select n, sum(n) filter (where g > 3) over (order by n) from t",
            "with recursive up as (select 1 as n union all select n + 1 from up where n < 5) \
             select up.n, t.label from up join t on up.n = t.n",
        ],
    );
}

#[test]
fn a_stage_with_many_inputs_survives_the_loss_of_all_of_them() {
    const INPUTS: usize = 5;

    let counts = "(select g, count(*) from t group by g)";
    let joins = (1..INPUTS).map(|n| format!(" join {counts} t{n} on t0.g = t{n}.g"));
    let sql = format!("select t0.g from {counts} t0{}", String::from_iter(joins));

    // The scans of `t` have three tasks each, so the next one is the first of the joins.
    let planned_tasks = AtomicUsize::new(0);
    let cluster = Cluster::start(2, move |site: &Site, sql: &str| {
        if site.executor.is_some() && planned_tasks.fetch_add(1, SeqCst) == 3 * INPUTS {
            site.kill_executor();
        }

        let mut state = session(&Arc::default()).state();
        let optimizer = &mut state.config_mut().options_mut().optimizer;
        optimizer.hash_join_single_partition_threshold = 0;
        optimizer.hash_join_single_partition_threshold_rows = 0;
        plan(&state.into(), sql)
    });

    let finished = cluster.run(&sql);
    assert_eq!(lines(&finished.result.unwrap()).len(), 7);
    assert_eq!(finished.activity.stages.len(), INPUTS + 2);
    assert_eq!(finished.activity.lost_executors.len(), 1);
    assert_eq!(finished.activity.restarted_jobs, 0);
}

#[test]
fn unions_of_inputs_with_different_partitions() {
    assert_same_rows(
        false,
        &[
            "select n from t union all select sum(n) from t group by g",
            "select max(n) as m from t union all select count(*) from t group by label \
             union all select n from t where n < 3",
            "select g, count(*) from t group by g union all select g, sum(n) from t group by g",
            "select g from t union select n from t where n < 9",
        ],
    );
}

#[test]
fn limits_and_ordered_merges() {
    assert_same_rows(
        true,
        &[
            "select n, label from t order by label desc, n",
            "select n from t order by n desc limit 7 offset 28",
            "select g, sum(n) as total from t group by g order by total, g limit 3",
            "select count(*) from (select n from t where n % 2 = 0 limit 5)",
            "select count(*) from (select n from t where n % 2 = 0 limit 4) a \
             join t b on a.n = b.n",
        ],
    );
}

#[test]
fn empty_partitions_and_results() {
    assert_same_rows(
        false,
        &[
            "select g, count(*) from t where n * n = 49 group by g",
            "select g, count(*) from t where n * n = 50 group by g",
            "select count(*), max(label) from t where n * n = 50",
            "select n from t where false",
        ],
    );
}

#[test]
fn nested_and_empty_scalar_subqueries() {
    assert_same_rows(
        false,
        &[
            "select n from t where n > (select max(n) from t where n < (select sum(g) / 3 from t))",
            "select n, (select nullif(n, -1) from t where n * n = 50) as missing from t",
        ],
    );
}

#[test]
fn a_scalar_subquery_runs_once() {
    let calls = Arc::new(AtomicUsize::new(0));
    let sql = "select label, count(*) from t \
               where n > (select max(counted(n)) - 10 from t) group by label";
    let counts = lines(&cluster(&calls).run(sql).result.unwrap());

    assert_eq!(calls.load(SeqCst), ROWS as usize);
    assert_eq!(counts.len(), 5);
    assert!(counts.iter().all(|line| line[1] == "2"), "{counts:?}");
}

#[test]
fn a_scalar_subquery_with_several_rows_is_an_error() {
    // No partition has more than one of them.
    let sql = "select n from t where n = (select n from t where n % 70 = 1)";

    match cluster(&Arc::default()).run(sql).result {
        Err(DistributedError::Task(details)) => {
            let message = String::from_utf8(details).unwrap();
            assert!(message.contains("more than one row"), "{message}");
        }
        other => panic!("{other:?}"),
    }
}
