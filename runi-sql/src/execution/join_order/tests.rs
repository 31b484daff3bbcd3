//! Tests the plans and the results of join reordering.

use crate::parser::nesting::with_stack;
use crate::{QuerySession, RunClock, SessionOptions};
use arrow::array::{ArrayRef, Int64Array, RecordBatch};
use arrow::datatypes::SchemaRef;
use arrow::util::display::array_value_to_string;
use async_trait::async_trait;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::stats::Precision;
use datafusion::common::{Result, ScalarValue, Statistics};
use datafusion::datasource::{MemTable, TableType};
use datafusion::logical_expr::Expr;
use datafusion::physical_plan::{ExecutionPlan, collect};
use futures::executor::block_on;
use runi_model::sql::SqlBindings;
use std::sync::Arc;

const COLUMNS: [&str; 4] = ["id", "a", "b", "v"];

type View = (String, Arc<dyn TableProvider>);

/// Eight rows with made-up statistics. Its physical plan reports the true size, so DataFusion's
/// estimates contradict them.
#[derive(Debug)]
struct Table {
    rows: MemTable,
    statistics: Statistics,
}

impl Table {
    /// The names of the columns start with that of the table. `value` gets the index of a row.
    fn new(name: &str, rows: usize, mut value: impl FnMut(i64) -> Option<i64>) -> Self {
        let columns = COLUMNS.map(|column| {
            let values: Int64Array = (0..8).map(&mut value).collect();
            (format!("{name}_{column}"), Arc::new(values) as ArrayRef)
        });
        let batch = RecordBatch::try_from_iter(columns).unwrap();

        let mut statistics = Statistics::new_unknown(&batch.schema());
        statistics.num_rows = Precision::Inexact(rows);
        Self {
            rows: MemTable::try_new(batch.schema(), vec![vec![batch]]).unwrap(),
            statistics,
        }
    }

    /// Declares that the column at `index` has values from 1 to `max`.
    fn with_range(mut self, index: usize, max: i64) -> Self {
        let column = &mut self.statistics.column_statistics[index];
        column.min_value = Precision::Inexact(ScalarValue::Int64(Some(1)));
        column.max_value = Precision::Inexact(ScalarValue::Int64(Some(max)));
        self
    }

    fn into_view(self) -> View {
        let name = table_name(&self.rows.schema());
        (name, Arc::new(self))
    }
}

#[async_trait]
impl TableProvider for Table {
    fn schema(&self) -> SchemaRef {
        self.rows.schema()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn statistics(&self) -> Option<Statistics> {
        Some(self.statistics.clone())
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        self.rows.scan(state, projection, filters, limit).await
    }
}

fn table_name(schema: &SchemaRef) -> String {
    let first = schema.fields().first();
    let name = first.and_then(|field| field.name().split('_').next());
    name.unwrap_or_default().to_owned()
}

fn view(name: &str, rows: usize) -> View {
    Table::new(name, rows, Some).into_view()
}

fn star() -> Vec<View> {
    vec![view("f", 1_000_000), view("x", 1000), view("y", 100)]
}

/// The joins of a physical plan as nested pairs, each with its build side first.
fn shape(plan: &Arc<dyn ExecutionPlan>) -> String {
    let inputs: Vec<String> = plan.children().into_iter().map(shape).collect();
    match inputs.as_slice() {
        [] => table_name(&plan.schema()),
        [input] => input.clone(),
        _ => format!("({})", inputs.join(" ")),
    }
}

/// The shape of the plan, and the sorted rows.
async fn run(sql: &str, views: &[View], reorder_joins: bool) -> (String, Vec<Vec<String>>) {
    let options = SessionOptions {
        target_partitions: 2,
        reorder_joins,
        ..SessionOptions::default()
    };
    let session = QuerySession::new(RunClock::now(), &options).unwrap();
    let frame = session.plan(sql, &SqlBindings::new(), views).expect(sql);
    let plan = with_stack(|| block_on(frame.create_physical_plan())).expect(sql);
    let joins = shape(&plan);

    let mut rows: Vec<Vec<String>> = Vec::new();
    for batch in collect(plan, session.context()).await.expect(sql) {
        for row in 0..batch.num_rows() {
            let cells = batch.columns().iter();
            let cells = cells.map(|column| array_value_to_string(column, row).unwrap());
            rows.push(cells.collect());
        }
    }
    rows.sort();
    (joins, rows)
}

async fn order(from: &str, views: &[View]) -> String {
    let sql = format!("select count(*) as n from {from}");
    run(&sql, views, true).await.0
}

#[tokio::test]
async fn a_star_starts_with_its_most_selective_dimension() {
    let from = "f join x on f_a = x_id join y on f_b = y_id where y_v = 1";
    assert_eq!(order(from, &star()).await, "(x (y f))");
}

#[tokio::test]
async fn equally_cheap_orders_stay_as_written() {
    let from = "f join x on f_a = x_id join y on f_b = y_id";
    assert_eq!(order(from, &star()).await, "(y (x f))");
    let from = "f join y on f_b = y_id join x on f_a = x_id";
    assert_eq!(order(from, &star()).await, "(x (y f))");
}

#[tokio::test]
async fn short_and_long_chains_start_at_their_filtered_end() {
    for last in [3, 13] {
        let mut views = vec![view("t0", 1_000_000)];
        let mut from = "t0".to_owned();
        for table in 1..=last {
            views.push(view(&format!("t{table}"), 1000));
            from += &format!(" join t{table} on t{}_a = t{table}_id", table - 1);
        }
        from += &format!(" where t{last}_v = 1");

        let expected = (0..last).rev().fold(format!("t{last}"), |joined, table| {
            format!("({joined} t{table})")
        });
        assert_eq!(order(&from, &views).await, expected);
    }
}

#[tokio::test]
async fn ranges_decide_which_filter_is_more_selective() {
    let dimension = |name| Table::new(name, 1000, Some).with_range(3, 1000).into_view();
    let views = [view("f", 1_000_000), dimension("x"), dimension("y")];
    let from = "f join x on f_a = x_id join y on f_b = y_id \
                where x_v between 100 and 900 and y_v between 500 and 510";
    assert_eq!(order(from, &views).await, "(x (y f))");
}

#[tokio::test]
async fn the_parts_of_a_composite_key_are_not_independent() {
    // With independent parts, the join of `f` and `p` would have fewer rows than `x`.
    let views = [view("f", 1_000_000), view("p", 10_000), view("x", 1000)];
    let from = "f join p on f_a = p_a and f_b = p_b join x on f_v = x_id";
    assert_eq!(order(from, &views).await, "(x (p f))");
}

#[tokio::test]
async fn a_selective_semi_join_moves_to_the_table_that_it_filters() {
    let from = "f join x on f_a = x_id where exists (select 1 from y where y_id = x_b and y_v = 1)";
    assert_eq!(order(from, &star()).await, "((y x) f)");
}

#[tokio::test]
async fn an_outer_join_builds_its_smaller_side() {
    assert_eq!(order("f left join x on f_a = x_id", &star()).await, "(x f)");
}

#[tokio::test]
async fn a_join_with_a_fallible_key_does_not_move() {
    let from = "f join x on f_a + 1 = x_id join y on f_b = y_id where y_v = 1";
    assert_eq!(order(from, &star()).await, "(y (x f))");
}

#[tokio::test]
async fn a_fallible_condition_sees_only_the_rows_of_all_joins() {
    // The first rows of `f` and `y` match and would divide by zero, but `x` rejects them.
    let sql = "select f_id from f join x on f_a = x_id join y on f_b = y_id \
               where y_v < 2 and x_v <> 0 and 10 / (f_v + y_v) > 0";
    let (joins, rows) = run(sql, &star(), true).await;
    assert_eq!(joins, "(x (y f))");
    assert_eq!(rows, [["1"]]);
}

#[tokio::test]
async fn without_a_row_count_the_plan_does_not_change() {
    let mut unknown = Table::new("x", 0, Some);
    unknown.statistics.num_rows = Precision::Absent;
    let views = [view("f", 1_000_000), unknown.into_view(), view("y", 100)];

    let sql = "select f_id from f join x on f_a = x_id join y on f_b = y_id where y_v = 1";
    assert_eq!(run(sql, &views, true).await, run(sql, &views, false).await);
}

/// A xorshift generator.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 % limit as u64) as usize
    }

    fn column_of(&mut self, table: usize) -> String {
        format!("t{table}_{}", COLUMNS[self.below(COLUMNS.len())])
    }

    fn column_before(&mut self, table: usize) -> String {
        let table = self.below(table);
        self.column_of(table)
    }

    /// Joins the first `tables` tables, and may search the next one in a subquery.
    fn query(&mut self, tables: usize) -> String {
        let mut from = "t0".to_owned();
        for table in 1..tables {
            let kind = ["left join", "full join"].get(self.below(10));
            from += &format!(" {} t{table} on ", kind.unwrap_or(&"join"));
            from += &format!("{} = {}", self.column_before(table), self.column_of(table));
            if let Some(op) = ["=", "=", "<=", "<>"].get(self.below(8)) {
                let (left, right) = (self.column_before(table), self.column_of(table));
                from += &format!(" and {left} {op} {right}");
            }
        }

        let (outer, inner) = (self.column_before(tables), self.column_of(tables));
        let (other, last) = (self.column_before(tables), format!("t{tables}"));
        let matches = format!("select 1 from {last} where {inner} = {outer} and {last}_v = 1");
        let condition = match self.below(7) {
            0 => format!("exists ({matches})"),
            1 => format!("not exists ({matches})"),
            2 => format!("exists ({matches} and {last}_b <> {other})"),
            3 => format!("exists ({matches}) or {other} = 0"),
            4 => format!("{outer} not in (select {inner} from {last} where {inner} > 1)"),
            5 => format!("{outer} + {other} > 1"),
            _ => format!("{outer} = 1"),
        };

        let (first, second) = (self.column_before(tables), self.column_before(tables));
        format!("select {first} as p, {second} as q from {from} where {condition}")
    }
}

#[tokio::test]
async fn random_queries_return_the_same_rows_in_any_order() {
    let mut random = Random(0x9E37_79B9_7F4A_7C15);
    let mut changed_with_rows = 0;
    for _ in 0..60 {
        let tables = 3 + random.below(3);
        let mut views = Vec::new();
        for table in 0..=tables {
            let rows = 10_usize.pow(1 + random.below(6) as u32);
            let value = |_: i64| [Some(0), Some(1), Some(2), None][random.below(4)];
            views.push(Table::new(&format!("t{table}"), rows, value).into_view());
        }

        let sql = random.query(tables);
        let (written, expected) = run(&sql, &views, false).await;
        let (reordered, rows) = run(&sql, &views, true).await;
        assert_eq!(rows, expected, "{sql}");
        changed_with_rows += usize::from(reordered != written && !rows.is_empty());
    }
    assert!(changed_with_rows >= 15, "{changed_with_rows}");
}
