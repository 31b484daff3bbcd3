//! Compares joins that spill with DataFusion's operators, which run without a memory limit.

use super::spill_joins;
use crate::execution::pool::{RunPool, join_reservation};
use crate::execution::session::QuerySession;
use crate::execution::spills::SealedSpills;
use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use arrow::compute::concat_batches;
use arrow::datatypes::{DataType, Field, Schema};
use arrow::row::{RowConverter, SortField};
use datafusion::common::{JoinSide, JoinType, NullEquality};
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::execution::TaskContext;
use datafusion::execution::disk_manager::DiskManagerBuilder;
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Column, DynamicFilterPhysicalExpr, lit};
use datafusion::physical_expr::{LexOrdering, PhysicalExprRef, PhysicalSortExpr};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::utils::{ColumnIndex, JoinFilter};
use datafusion::physical_plan::joins::{
    CrossJoinExec, HashJoinExecBuilder, NestedLoopJoinExec, PartitionMode,
};
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{ExecutionPlan, Partitioning, collect};
use datafusion::prelude::SessionConfig;
use std::path::PathBuf;
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

const BATCH_ROWS: usize = 16;

/// Enough for the operators around a join.
const MEMORY: usize = 8 << 20;

/// Less than two batches of a build side.
const TINY_MEMORY: usize = 2_000;

const JOIN_TYPES: [JoinType; 10] = [
    JoinType::Inner,
    JoinType::Left,
    JoinType::Right,
    JoinType::Full,
    JoinType::LeftSemi,
    JoinType::RightSemi,
    JoinType::LeftAnti,
    JoinType::RightAnti,
    JoinType::LeftMark,
    JoinType::RightMark,
];

/// A table with the columns `key`, `id` and `text`.
fn table(keys: &[Option<i64>], partitions: usize) -> Plan {
    let schema = Arc::new(Schema::new(vec![
        Field::new("key", DataType::Int64, true),
        Field::new("id", DataType::Int64, false),
        Field::new("text", DataType::Utf8, false),
    ]));

    let mut batches = vec![Vec::new(); partitions];
    for (index, keys) in keys.chunks(BATCH_ROWS).enumerate() {
        let first = (index * BATCH_ROWS) as i64;
        let ids = first..first + keys.len() as i64;
        let texts: Vec<String> = ids.clone().map(|id| format!("row {id}")).collect();
        let columns: Vec<ArrayRef> = vec![
            Arc::new(Int64Array::from(keys.to_vec())),
            Arc::new(Int64Array::from_iter_values(ids)),
            Arc::new(StringArray::from(texts)),
        ];
        let batch = RecordBatch::try_new(Arc::clone(&schema), columns).unwrap();
        batches[index % partitions].push(batch);
    }
    MemorySourceConfig::try_new_exec(&batches, schema, None).unwrap()
}

/// A third of the keys are 0, some are null, and the others are distinct multiples of `step`.
fn skewed(rows: i64, step: i64) -> Vec<Option<i64>> {
    let key = |row: i64| match row % 9 {
        0 | 3 | 6 => Some(0),
        1 => None,
        _ => Some(row * step),
    };
    (0..rows).map(key).collect()
}

fn distinct(rows: i64, step: i64) -> Vec<Option<i64>> {
    (0..rows).map(|row| Some(row * step)).collect()
}

fn key() -> PhysicalExprRef {
    Arc::new(Column::new("key", 0))
}

fn by_key(input: Plan, partitions: usize) -> Plan {
    let partitioning = Partitioning::Hash(vec![key()], partitions);
    Arc::new(RepartitionExec::try_new(input, partitioning).unwrap())
}

/// `left.id > right.id + 40`, which leaves rows of both sides without a match.
fn id_filter() -> JoinFilter {
    let id = |index| -> PhysicalExprRef { Arc::new(Column::new("id", index)) };
    let sum = Arc::new(BinaryExpr::new(id(1), Operator::Plus, lit(40_i64)));
    let columns = [JoinSide::Left, JoinSide::Right].map(|side| ColumnIndex { index: 1, side });
    let fields = vec![Field::new("id", DataType::Int64, false); 2];
    JoinFilter::new(
        Arc::new(BinaryExpr::new(id(0), Operator::Gt, sum)),
        columns.to_vec(),
        Arc::new(Schema::new(fields)),
    )
}

fn hash_join(left: Plan, right: Plan, join_type: JoinType) -> HashJoinExecBuilder {
    HashJoinExecBuilder::new(left, right, vec![(key(), key())], join_type)
        .with_partition_mode(PartitionMode::CollectLeft)
}

fn context_in(memory: usize, directory: PathBuf) -> Arc<TaskContext> {
    let disk = DiskManagerBuilder::default()
        .with_temp_file_factory(Arc::new(SealedSpills::new(directory)));
    let runtime = RuntimeEnvBuilder::new()
        .with_disk_manager_builder(disk)
        .with_memory_pool(Arc::new(RunPool::new(memory)))
        .build_arc()
        .unwrap();
    let config = SessionConfig::new()
        .with_batch_size(BATCH_ROWS)
        .with_sort_spill_reservation_bytes(0);
    Arc::new(
        TaskContext::default()
            .with_session_config(config)
            .with_runtime(runtime),
    )
}

fn context(memory: usize) -> Arc<TaskContext> {
    context_in(memory, std::env::temp_dir())
}

/// The rows of a plan, in a form that can be compared.
async fn rows(plan: &Plan, context: Arc<TaskContext>) -> Vec<Vec<u8>> {
    let schema = plan.schema();
    let batches = collect(Arc::clone(plan), context).await.unwrap();
    assert!(batches.iter().all(|batch| batch.schema() == schema));
    let batch = concat_batches(&schema, &batches).unwrap();

    let fields = schema.fields().iter();
    let fields = fields.map(|field| SortField::new(field.data_type().clone()));
    let converter = RowConverter::new(fields.collect()).unwrap();
    let rows = converter.convert_columns(batch.columns()).unwrap();
    rows.iter().map(|row| row.data().to_vec()).collect()
}

fn has_spilled(plan: &Plan) -> bool {
    plan.metrics().unwrap().spilled_bytes() > Some(0)
}

/// Checks that a join has the same rows with `context` as without a limit. Returns its operator.
async fn compare(join: impl Fn() -> Plan, context: &Arc<TaskContext>) -> Plan {
    let mut expected = rows(&join(), Arc::default()).await;
    let plan = spill_joins(join()).unwrap().data;
    let mut actual = rows(&plan, Arc::clone(context)).await;

    expected.sort_unstable();
    actual.sort_unstable();
    assert!(actual == expected, "different rows: {plan:?}");
    assert_eq!(plan.metrics().unwrap().output_rows(), Some(actual.len()));
    plan
}

async fn assert_spills(join: impl Fn() -> Plan) {
    let context = context(TINY_MEMORY);
    let plan = compare(join, &context).await;
    assert!(has_spilled(&plan));
    assert_eq!(context.memory_pool().reserved(), 0);
}

#[tokio::test]
async fn broadcast_joins_spill_with_nulls_and_skew() {
    for join_type in JOIN_TYPES {
        for (partitions, filter, nulls) in [
            (1, None, NullEquality::NullEqualsNull),
            (1, Some(id_filter()), NullEquality::NullEqualsNothing),
            (3, Some(id_filter()), NullEquality::NullEqualsNothing),
        ] {
            assert_spills(|| {
                let left = table(&skewed(150, 2), 1);
                hash_join(left, table(&skewed(180, 3), partitions), join_type)
                    .with_filter(filter.clone())
                    .with_null_equality(nulls)
                    .build_exec()
                    .unwrap()
            })
            .await;
        }
    }
}

#[tokio::test]
async fn partitioned_joins_spill_with_projections() {
    for join_type in JOIN_TYPES {
        let join = || {
            let left = by_key(table(&skewed(200, 2), 2), 3);
            hash_join(left, by_key(table(&skewed(150, 3), 2), 3), join_type)
                .with_partition_mode(PartitionMode::Partitioned)
                .with_filter(Some(id_filter()))
                .with_projection(Some(vec![2, 0]))
                .build_exec()
                .unwrap()
        };
        assert!(has_spilled(&compare(join, &context(TINY_MEMORY)).await));
    }
}

#[tokio::test]
async fn large_buckets_are_partitioned_again() {
    let join = || {
        let (left, right) = (table(&distinct(1000, 2), 1), table(&distinct(1000, 3), 1));
        hash_join(left, right, JoinType::Full).build_exec().unwrap()
    };

    let plan = compare(join, &context(TINY_MEMORY)).await;
    assert!(plan.metrics().unwrap().spill_count() > Some(2 * 16));
}

#[tokio::test]
async fn not_in_respects_nulls_in_any_bucket_and_partition() {
    let mut with_null = distinct(100, 3);
    with_null.push(None);

    for list in [distinct(100, 3), distinct(1, 1), with_null, Vec::new()] {
        for partitions in [1, 3] {
            assert_spills(|| {
                let left = table(&skewed(150, 2), 1);
                hash_join(left, table(&list, partitions), JoinType::LeftAnti)
                    .with_null_aware(true)
                    .build_exec()
                    .unwrap()
            })
            .await;
        }
    }
}

#[tokio::test]
async fn joins_without_keys_spill() {
    let sides = || (table(&distinct(70, 1), 1), table(&distinct(90, 1), 2));
    for join_type in JOIN_TYPES {
        assert_spills(|| -> Plan {
            let ((left, right), filter) = (sides(), Some(id_filter()));
            Arc::new(NestedLoopJoinExec::try_new(left, right, filter, &join_type, None).unwrap())
        })
        .await;
    }

    assert_spills(|| -> Plan {
        let (left, right) = sides();
        Arc::new(CrossJoinExec::new(left, right))
    })
    .await;
}

#[tokio::test]
async fn the_probe_order_survives_a_projection_of_its_key() {
    for (join_type, column) in [
        (JoinType::Inner, 5),
        (JoinType::Right, 5),
        (JoinType::RightAnti, 2),
        (JoinType::RightMark, 3),
    ] {
        let join = || {
            let order = LexOrdering::from([PhysicalSortExpr::new_default(key()).desc()]);
            let right = Arc::new(SortExec::new(order, table(&distinct(300, 3), 1)));
            hash_join(table(&distinct(2000, 2), 1), right, join_type)
                .with_projection(Some(vec![column]))
                .build_exec()
                .unwrap()
        };

        let context = context(MEMORY);
        let other_joins = join_reservation(context.memory_pool());
        other_joins.grow(MEMORY / 2);

        let plan = spill_joins(join()).unwrap().data;
        let expected = rows(&join(), Arc::default()).await;
        assert!(rows(&plan, context).await == expected, "{join_type}");
        assert!(has_spilled(&plan));
    }
}

#[tokio::test]
async fn dynamic_filters_never_lose_rows() {
    // With two partitions, only that of the frequent key spills.
    let mut keys = vec![Some(0); 2000];
    keys.extend(distinct(50, 2));

    for (partitions, spills) in [(1, false), (1, true), (2, false), (2, true)] {
        let join = || -> Plan {
            let filter = Arc::new(DynamicFilterPhysicalExpr::new(vec![key()], lit(true)));
            let predicate = Arc::clone(&filter) as PhysicalExprRef;
            let right = FilterExec::try_new(predicate, table(&distinct(300, 1), 1)).unwrap();
            let (left, right): (Plan, Plan) = (table(&keys, 1), Arc::new(right));

            let join = if partitions == 1 {
                hash_join(left, right, JoinType::Inner)
            } else {
                let (left, right) = (by_key(left, partitions), by_key(right, partitions));
                hash_join(left, right, JoinType::Inner)
                    .with_partition_mode(PartitionMode::Partitioned)
            };
            let join = join.build().unwrap();
            Arc::new(join.with_dynamic_filter_expr(filter).unwrap())
        };

        let context = context(MEMORY);
        let other_joins = join_reservation(context.memory_pool());
        other_joins.grow(if spills { MEMORY / 2 } else { 0 });

        let plan = compare(join, &context).await;
        assert_eq!(has_spilled(&plan), spills);
        if !spills {
            let probed = plan.metrics().unwrap().sum_by_name("input_rows").unwrap();
            assert_eq!(probed.as_usize(), 50);
        }
    }
}

#[tokio::test]
async fn a_spilled_join_stops_at_its_limit() {
    let (left, right) = (table(&distinct(100, 1), 1), table(&distinct(100, 1), 1));
    let join = hash_join(left, right, JoinType::Inner).with_fetch(Some(7));

    let plan = spill_joins(join.build_exec().unwrap()).unwrap().data;
    assert_eq!(rows(&plan, context(TINY_MEMORY)).await.len(), 7);
    assert!(has_spilled(&plan));
}

#[tokio::test]
async fn an_unusable_spill_directory_is_a_system_error() {
    let (left, right) = (table(&distinct(100, 1), 1), table(&distinct(100, 1), 2));
    let join = hash_join(left, right, JoinType::Inner);
    let plan = spill_joins(join.build_exec().unwrap()).unwrap().data;

    let missing = std::env::temp_dir().join("runi-missing-spill-directory");
    let result = collect(plan, context_in(TINY_MEMORY, missing)).await;
    let error = QuerySession::failure("Join", &result.unwrap_err());
    assert_eq!(error.code(), "E0801");
}
