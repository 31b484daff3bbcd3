//! Windows, aggregates and sorts with a limit that spill. The oracle is a session without a memory
//! limit, which runs DataFusion's own operators.

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringViewArray};
use arrow::util::display::array_value_to_string;
use datafusion::catalog::TableProvider;
use datafusion::common::{Result, resources_err};
use datafusion::datasource::MemTable;
use datafusion::execution::TaskContext;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation};
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::physical_plan::{ExecutionPlan, collect, displayable};
use runi_model::sql::SqlBindings;
use runi_sql::{QueryError, QuerySession, RunClock, SessionOptions};
use std::fmt;
use std::sync::Arc;

const BATCH_SIZE: usize = 32;
const AMPLE: usize = 1 << 30;
const WINDOW: &str = "SpillingWindowExec";
const TOP_K: &str = "SortExec(TopK)";

/// A table with nulls in all columns but `id`. In its first four fifths, `kind` has three values,
/// and after that many. `day` has long runs of equal values, and `token` is nearly unique.
fn table(rows: i64, token_length: usize) -> Arc<dyn TableProvider> {
    let ids: Vec<i64> = (0..rows).collect();
    let batch = |ids: &[i64]| {
        let numbers = |value: &dyn Fn(i64) -> Option<i64>| -> ArrayRef {
            Arc::new(ids.iter().map(|id| value(*id)).collect::<Int64Array>())
        };
        let kind = |id: i64| match id % 3 {
            _ if id >= rows / 5 * 4 => Some(id / 4),
            0 => None,
            kind => Some(kind),
        };
        let day = |id: i64| (id % 17 != 0).then_some(if id < 200 { 9 } else { id * 7 % 23 });
        let x = |id: i64| (id % 5 != 0 && !(100..250).contains(&id)).then_some(id * 37 % 101);
        let tokens: StringViewArray = ids
            .iter()
            .map(|id| (id % 11 != 0).then(|| format!("{:x>token_length$}", id - id % 50 / 49)))
            .collect();

        RecordBatch::try_from_iter_with_nullable([
            ("id", numbers(&|id| Some(id)), false),
            ("kind", numbers(&kind), true),
            ("day", numbers(&day), true),
            ("x", numbers(&x), true),
            ("token", Arc::new(tokens) as ArrayRef, true),
        ])
        .unwrap()
    };

    let batches: Vec<RecordBatch> = ids.chunks(BATCH_SIZE).map(batch).collect();
    Arc::new(MemTable::try_new(batches[0].schema(), vec![batches]).unwrap())
}

#[derive(Debug, Clone, Copy)]
enum Memory {
    Unlimited,
    Bytes(usize),
    /// Windows must spill, but the sorts below them need not.
    NoneForWindows,
    /// A sort with a limit must fall back to an external sort after its first batch.
    NoneForTopK,
    /// A limit of which other operators hold three quarters.
    Crowded(usize),
}

/// Refuses the consumers whose name has this prefix.
#[derive(Debug)]
struct RefusingPool(&'static str);

impl fmt::Display for RefusingPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl MemoryPool for RefusingPool {
    fn name(&self) -> &str {
        "refusing"
    }

    fn grow(&self, _: &MemoryReservation, _: usize) {}

    fn shrink(&self, _: &MemoryReservation, _: usize) {}

    fn try_grow(&self, reservation: &MemoryReservation, _: usize) -> Result<()> {
        if reservation.consumer().name().starts_with(self.0) {
            return resources_err!("no memory for {}", self.0);
        }
        Ok(())
    }

    fn reserved(&self) -> usize {
        0
    }
}

struct Outcome {
    /// Sorted.
    rows: Vec<Vec<String>>,
    plan: Arc<dyn ExecutionPlan>,
}

async fn run(
    sql: &str,
    table: &Arc<dyn TableProvider>,
    memory: Memory,
    partitions: usize,
) -> Result<Outcome> {
    let options = SessionOptions {
        target_partitions: partitions,
        batch_size: BATCH_SIZE,
        memory_limit: match memory {
            Memory::Unlimited => None,
            Memory::Bytes(limit) | Memory::Crowded(limit) => Some(limit),
            Memory::NoneForWindows | Memory::NoneForTopK => Some(AMPLE),
        },
        ..SessionOptions::default()
    };
    let session = QuerySession::new(RunClock::now(), &options).unwrap();
    let views = [("t".to_owned(), Arc::clone(table))];
    let frame = session.plan(sql, &SqlBindings::new(), &views).unwrap();
    let plan = frame.create_physical_plan().await?;

    let mut context = session.context();
    let others = MemoryConsumer::new("others").register(context.memory_pool());
    if let Memory::Crowded(limit) = memory {
        others.grow(limit / 4 * 3);
    }

    let refused = match memory {
        Memory::NoneForWindows => Some("WindowPartition"),
        Memory::NoneForTopK => Some("TopK"),
        Memory::Unlimited | Memory::Bytes(_) | Memory::Crowded(_) => None,
    };
    if let Some(prefix) = refused {
        let runtime = RuntimeEnvBuilder::from_runtime_env(&context.runtime_env())
            .with_memory_pool(Arc::new(RefusingPool(prefix)))
            .build_arc()?;
        let config = context.session_config().clone();
        let task = TaskContext::default().with_session_config(config);
        context = Arc::new(task.with_runtime(runtime));
    }

    let mut rows: Vec<Vec<String>> = Vec::new();
    for batch in collect(Arc::clone(&plan), context).await? {
        for row in 0..batch.num_rows() {
            let text = |column: &ArrayRef| array_value_to_string(column, row).unwrap();
            rows.push(batch.columns().iter().map(text).collect());
        }
    }
    rows.sort();
    Ok(Outcome { rows, plan })
}

/// The number of spill files of all operators with this name.
fn spills(plan: &Arc<dyn ExecutionPlan>, operator: &str) -> usize {
    let metrics = plan.metrics().filter(|_| plan.name() == operator);
    let own = metrics.and_then(|metrics| metrics.spill_count());
    let inputs = plan.children().into_iter();
    own.unwrap_or(0) + inputs.map(|input| spills(input, operator)).sum::<usize>()
}

/// Compares the rows with those of an unlimited run, and returns the fewest spills of `operator`.
async fn compare(
    sql: &str,
    table: &Arc<dyn TableProvider>,
    memory: Memory,
    operator: &str,
) -> usize {
    let expected = run(sql, table, Memory::Unlimited, 1).await.unwrap().rows;
    let mut fewest = usize::MAX;
    for partitions in [1, 3] {
        let context = format!("{memory:?}, {partitions} partitions: {sql}");
        let outcome = run(sql, table, memory, partitions).await.expect(&context);

        assert_eq!(outcome.rows.len(), expected.len(), "{context}");
        for (row, expected) in outcome.rows.iter().zip(&expected) {
            assert_eq!(row, expected, "{context}");
        }
        fewest = fewest.min(spills(&outcome.plan, operator));
    }
    fewest
}

/// Evaluates all `functions` over each of the `windows`, and expects spills.
async fn assert_windows_spill(functions: &[&str], windows: &[&str]) {
    let table = table(500, 20);
    for window in windows {
        let columns: Vec<String> = functions
            .iter()
            .enumerate()
            .map(|(index, function)| format!("{function} over ({window}) as c{index}"))
            .collect();
        let sql = format!("select id, token, {} from t", columns.join(", "));
        let spills = compare(&sql, &table, Memory::NoneForWindows, WINDOW).await;
        assert!(spills > 0, "{sql}");
    }
}

const AGGREGATES: [&str; 5] = [
    "sum(x)",
    "count(*)",
    "max(token)",
    "count(distinct x)",
    "sum(id) filter (where x > 50)",
];

#[tokio::test]
async fn window_aggregates_over_whole_partitions_spill() {
    assert_windows_spill(&AGGREGATES, &["", "partition by kind"]).await;
}

#[tokio::test]
async fn window_aggregates_over_long_frames_spill() {
    let windows = [
        "partition by kind order by day",
        "partition by kind order by id rows between 2 following and unbounded following",
        "order by day desc range between 3 preceding and 1 following",
        "order by day nulls first range between 4 preceding and 2 preceding",
        "partition by kind order by day groups between 2 preceding and 1 following",
    ];
    assert_windows_spill(&AGGREGATES[..3], &windows).await;
}

#[tokio::test]
async fn window_rankings_spill() {
    let with_peers = ["rank()", "dense_rank()", "percent_rank()", "cume_dist()"];
    assert_windows_spill(&with_peers, &["partition by kind order by day"]).await;

    let by_position = ["row_number()", "ntile(7)", "ntile(1000)"];
    assert_windows_spill(&by_position, &["partition by kind order by id"]).await;
}

#[tokio::test]
async fn window_values_spill() {
    let values = [
        "first_value(token)",
        "last_value(x)",
        "nth_value(x, 40)",
        "first_value(x) ignore nulls",
        "last_value(x) ignore nulls",
        "lag(x, 2) ignore nulls",
        "lag(x, 40, -1)",
        "lead(token)",
    ];
    let windows = [
        "partition by kind order by id rows between unbounded preceding and unbounded following",
        "partition by kind order by id rows between 1 following and unbounded following",
        "order by id rows between unbounded preceding and 1 preceding",
    ];
    assert_windows_spill(&values, &windows).await;
}

#[tokio::test]
async fn windows_that_share_a_reversed_sort_spill() {
    let whole = "rows between unbounded preceding and unbounded following";
    let sql = format!(
        "select id, nth_value(x, 3) over (order by id {whole}) as a, lag(x) over (order by id) as b, \
         nth_value(x, 3) over (order by id desc {whole}) as c, lag(x) over (order by id desc) as d \
         from t"
    );
    assert!(compare(&sql, &table(500, 20), Memory::NoneForWindows, WINDOW).await > 0);
}

#[tokio::test]
async fn windows_spill_only_at_the_memory_limit() {
    let table = table(4000, 1000);
    let sql = "select id, token, x - max(x) over () as below from t";

    assert!(compare(sql, &table, Memory::Bytes(1 << 20), WINDOW).await > 0);
    assert_eq!(compare(sql, &table, Memory::Bytes(AMPLE), WINDOW).await, 0);
}

#[tokio::test]
async fn a_window_filter_equals_the_filter_of_an_aggregate() {
    let table = table(500, 20);
    let window = "select distinct kind, count(*) filter (where x > 50) over (partition by kind) as n, \
                  sum(day) filter (where x > 50) over (partition by kind) as days from t";
    let grouped = "select kind, count(*) filter (where x > 50) as n, \
                   sum(day) filter (where x > 50) as days from t group by kind";

    let actual = run(window, &table, Memory::NoneForWindows, 1).await;
    let expected = run(grouped, &table, Memory::Unlimited, 1).await;
    assert_eq!(actual.unwrap().rows, expected.unwrap().rows);
}

#[tokio::test]
async fn windows_that_cannot_spill_end_with_out_of_memory() {
    let table = table(4000, 1000);
    for sql in [
        "select count(distinct token) over () as n from t",
        "select array_agg(id) over () as ids from t",
        "select token, median(x) filter (where day > 3) over () as middle from t",
    ] {
        let outcome = run(sql, &table, Memory::Bytes(1 << 19), 1).await;
        let error = QuerySession::failure("Step", &outcome.err().expect(sql));
        assert!(
            matches!(error, QueryError::OutOfMemory { .. }),
            "{sql}: {error}"
        );
    }
}

#[tokio::test]
async fn a_group_that_does_not_fit_in_memory_suggests_alternatives() {
    let sql = "select array_agg(token) as tokens from t";
    let outcome = run(sql, &table(4000, 1000), Memory::Bytes(1 << 19), 1).await;
    let error = QuerySession::failure("Step", &outcome.err().expect(sql));

    assert_eq!(error.code(), "E0820");
    assert!(error.to_string().contains("smaller groups"), "{error}");
}

#[tokio::test]
async fn distinct_aggregates_spill() {
    let table = table(12_000, 2000);
    for sql in [
        "select count(distinct token) as a, count(distinct x) as b from t",
        "select count(distinct token) as a, count(*) as n, avg(x) as mean from t",
        "select kind is null as k, count(distinct token) filter (where id > 9) as a, count(*) as n, \
         avg(x) as mean from t group by kind is null",
    ] {
        let spills = compare(sql, &table, Memory::Bytes(16 << 20), "AggregateExec").await;
        assert!(spills > 0, "{sql}");
    }
}

#[tokio::test]
async fn one_distinct_argument_needs_one_copy_of_each_row() {
    let table = table(500, 20);
    let aggregates = "count(distinct x) as a, sum(distinct x) as b, count(*) as n, count(day) as c, \
         avg(day) as mean, sum(x) filter (where day > 20) as total, min(id) as low, max(x) as high";

    for rest in ["", "group by kind", "group by x", "where id < 0"] {
        let sql = format!("select {aggregates} from t {rest}");
        compare(&sql, &table, Memory::Bytes(AMPLE), "AggregateExec").await;

        let outcome = run(&sql, &table, Memory::Bytes(AMPLE), 1).await.unwrap();
        let plan = displayable(outcome.plan.as_ref()).indent(false).to_string();
        assert!(plan.contains("ExpandExec: copies=1"), "{plan}");
    }
}

#[tokio::test]
async fn an_aggregate_reads_its_spills_back_while_other_operators_hold_memory() {
    let sql = "select distinct token, upper(token) as shouted from t";
    let memory = Memory::Crowded(100 << 20);
    assert!(compare(sql, &table(6000, 1000), memory, "AggregateExec").await > 0);
}

#[tokio::test]
async fn sorts_with_a_limit_spill_only_at_the_memory_limit() {
    let table = table(12_000, 2000);
    let sql = "select id, length(token) as n from \
               (select id, token from t order by x desc, id limit 11000) as best";
    assert!(compare(sql, &table, Memory::Bytes(16 << 20), TOP_K).await > 0);

    let sql = "select id, token from t order by x, id limit 10";
    assert_eq!(
        compare(sql, &table, Memory::Bytes(16 << 20), TOP_K).await,
        0
    );
}

#[tokio::test]
async fn sorts_with_a_limit_keep_their_rows_when_they_fall_back() {
    let table = table(500, 20);
    for sql in [
        "select id, token from t order by x desc, id limit 5",
        "select id, token from t order by day nulls first, id desc limit 100 offset 70",
        "select id from t where x > 10 order by token, id limit 1000",
        "select x, count(*) as n from t group by x order by n desc, x limit 7",
        "select id from t where x > 1000 order by id limit 5",
    ] {
        compare(sql, &table, Memory::NoneForTopK, TOP_K).await;
    }
}

#[tokio::test]
async fn not_in_within_a_disjunction_does_not_pair_all_rows() {
    let sql = "select id from t where token not in (select upper(token) from t) or id = 3";
    let table = table(500, 20);
    let outcome = run(sql, &table, Memory::Bytes(AMPLE), 1).await.unwrap();

    // The list has a null, so `not in` is never true.
    assert_eq!(outcome.rows, [["3"]]);
    let plan = displayable(outcome.plan.as_ref()).indent(false).to_string();
    assert!(plan.contains("fetch=1"), "{plan}");
}

#[tokio::test]
async fn a_spill_error_names_the_step_and_the_directory() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("missing");
    let options = SessionOptions {
        batch_size: BATCH_SIZE,
        memory_limit: Some(2 << 20),
        spill_directory: Some(directory.clone()),
        ..SessionOptions::default()
    };
    let session = QuerySession::new(RunClock::now(), &options).unwrap();

    let views = [("t".to_owned(), table(4000, 1000))];
    let sql = "select token from t order by id desc";
    let frame = session.plan(sql, &SqlBindings::new(), &views).unwrap();
    let error = QuerySession::failure("Sort", &frame.collect().await.unwrap_err());

    let expected = format!(
        "step `Sort` failed: cannot create a spill file for the intermediate results of a query in \
         `{}`: ",
        directory.display()
    );
    assert_eq!(error.code(), "E0801");
    assert!(error.to_string().starts_with(&expected), "{error}");
}

#[tokio::test]
async fn expanded_distinct_aggregates_keep_their_results() {
    let table = table(500, 20);
    for sql in [
        "select kind, count(distinct x) as a, sum(distinct x) as b, sum(distinct day) as c, \
         count(distinct token) as d, count(*) as n, max(token) filter (where x > 50) as last, \
         array_agg(id order by id desc) as ids, median(x) as middle from t group by kind",
        // Some groups have no row that passes a filter.
        "select kind, count(distinct x) filter (where id < 9) as a, \
         count(distinct x) filter (where day > 20) as b from t group by kind",
        "select kind, day, grouping(day) as level, count(distinct x) as a, count(*) as n \
         from t group by rollup(kind, day)",
        "select count(distinct x) as a, count(*) as n, sum(x) as total from t where id < 0",
        "select kind, count(distinct x) as a, count(*) as n from t where id < 0 group by kind",
    ] {
        compare(sql, &table, Memory::Bytes(AMPLE), "AggregateExec").await;
    }
}
