//! A run decodes only the columns and rows that can affect its result.

mod equivalence;
mod inputs;
mod scenarios;

use super::support::{Fixture, counts, stage};
use arrow::array::{
    ArrayRef, Decimal128Array, Float64Array, Int64Array, RecordBatch, StringArray,
    TimestampMicrosecondArray,
};
use bytes::Bytes;
use parquet::arrow::ArrowWriter;
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader, ParquetMetaDataWriter};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::statistics::Statistics;
use runi_connectors::file_connectors;
use runi_engine::run::{
    OperatorProfile, PruningObstacle, RunOptions, RunOutcome, StageProfile, run,
};
use runi_formats::open_files;
use runi_io::StorageError;
use runi_io::connector::Connector;
use runi_io::source::{Blob, DataFile, OpenSource, ReadAt, ReadOptions, Source, SourceSpec};
use runi_model::ir::Compression;
use runi_model::record::StageRecord;
use serde_json::Value;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const FIELDS: &str = "  id int64\n  amount int64\n  note string\n";
const FILE: &str = "data/events.parquet";

/// A file with pages of at most 1,000 rows. They have no dictionary and no compression, so an
/// integer takes 8 bytes.
fn write_parquet(batch: &RecordBatch, group_rows: usize, statistics: EnabledStatistics) -> Vec<u8> {
    let properties = WriterProperties::builder()
        .set_max_row_group_row_count(Some(group_rows))
        .set_data_page_row_count_limit(1000)
        .set_write_batch_size(1000)
        .set_dictionary_enabled(false)
        .set_statistics_enabled(statistics)
        .build();

    let mut file = Vec::new();
    let mut writer = ArrowWriter::try_new(&mut file, batch.schema(), Some(properties)).unwrap();
    writer.write(batch).unwrap();
    writer.close().unwrap();
    file
}

fn file_of(columns: Vec<(&str, ArrayRef)>, group_rows: usize) -> Vec<u8> {
    let batch = RecordBatch::try_from_iter(columns).unwrap();
    write_parquet(&batch, group_rows, EnabledStatistics::Page)
}

fn integers(values: impl IntoIterator<Item = i64>) -> ArrayRef {
    Arc::new(Int64Array::from_iter_values(values))
}

/// The amount is `999 - id`. A note takes 13 bytes.
fn events(ids: Range<i64>, group_rows: usize) -> Vec<u8> {
    let notes = ids.clone().map(|id| format!("note-{id:04}"));
    let notes: ArrayRef = Arc::new(StringArray::from_iter_values(notes));
    let amounts = integers(ids.clone().map(|id| 999 - id));

    let columns = vec![("id", integers(ids)), ("amount", amounts), ("note", notes)];
    file_of(columns, group_rows)
}

fn footer(file: &[u8]) -> ParquetMetaData {
    let file = Bytes::copy_from_slice(file);
    ParquetMetaDataReader::new()
        .parse_and_finish(&file)
        .unwrap()
}

/// A scenario with a step for each of the `actions`, named `Step1` and so on. Its source `events`
/// has the IDs 0 to 999 in ten row groups.
fn workspace(fields: &str, actions: &[&str]) -> Fixture {
    let step = |(action, number): (&&str, usize)| {
        format!("  @step(name=Step{number})\n    @do {action}\n")
    };
    let steps: String = actions.iter().zip(1..).map(step).collect();

    let contract = format!("Contract: Event\n{fields}");
    let feature = format!(
        "Feature: Events\n\nScenario: Read\n  \
         @source(type=parquet, path=\"data\", contract=Event) as events\n{steps}  \
         @sink(type=csv, path=\"out/rows.csv\", header=false)\n  \
         @sink(type=json, path=\"out/bad.jsonl\", on=invalid)\n"
    );
    let fixture = Fixture::new(&[
        ("contracts/event.contract", &contract),
        ("features/events.dsl", &feature),
    ]);
    fixture.write(FILE, events(0..1000, 100));
    fixture
}

/// A `select` that can also read the source `wanted`, which has the IDs 250 and 260.
fn with_wanted(select: &str) -> Fixture {
    let fixture = workspace(FIELDS, &[select]);
    fixture.write(
        "contracts/wanted.contract",
        "Contract: Wanted\n  id int64\n",
    );
    fixture.replace(
        "features/events.dsl",
        "as events\n",
        "as events\n  @source(type=parquet, path=\"wanted.parquet\", contract=Wanted) as wanted\n",
    );

    let ids = vec![("id", integers([250, 260]))];
    fixture.write("wanted.parquet", file_of(ids, 100));
    fixture
}

fn options(fixture: &Fixture, workers: usize) -> RunOptions {
    RunOptions {
        profile: true,
        workers: Some(workers),
        ..RunOptions::new(fixture.root(), "test", file_connectors())
    }
}

/// Runs the scenario with one worker. It must succeed.
#[track_caller]
fn profiled(fixture: &Fixture) -> RunOutcome {
    let outcome = run(&fixture.pipelines()[0], &options(fixture, 1));
    assert!(outcome.error.is_none(), "{:?}", outcome.error);
    assert!(outcome.record.stages.iter().all(StageRecord::adds_up));
    outcome
}

fn profile<'a>(outcome: &'a RunOutcome, name: &str) -> &'a StageProfile {
    let mut stages = outcome.profile.as_ref().unwrap().stages.iter();
    stages.find(|stage| stage.name == name).unwrap()
}

/// The operators of a `select` that have no inputs.
fn leaves<'a>(outcome: &'a RunOutcome, step: &str) -> Vec<&'a OperatorProfile> {
    let mut pending = vec![profile(outcome, step).plan.as_ref().unwrap()];
    let mut leaves = Vec::new();
    while let Some(operator) = pending.pop() {
        pending.extend(&operator.inputs);
        if operator.inputs.is_empty() {
            leaves.push(operator);
        }
    }
    leaves
}

/// The rows that a source or a `select` has pruned, and the bytes that it has read.
fn pruned_and_bytes(outcome: &RunOutcome, name: &str) -> (u64, u64) {
    let bytes = profile(outcome, name)
        .metrics
        .bytes_read
        .unwrap_or_else(|| {
            let scans = leaves(outcome, name).into_iter();
            scans.filter_map(|scan| scan.metrics.bytes_read).sum()
        });
    (stage(&outcome.record, name).pruned, bytes)
}

fn rows(fixture: &Fixture) -> Vec<String> {
    fixture.lines("out/rows.csv")
}

#[test]
fn a_select_reads_only_its_columns_of_the_matching_row_groups() {
    let select = "select count(*) as n, sum(amount) as total from events \
                  where id between 250 and 349";
    let fixture = workspace(FIELDS, &[select]);

    let outcome = profiled(&fixture);

    assert_eq!(rows(&fixture), ["100,69950"]);
    assert_eq!(pruned_and_bytes(&outcome, "Step1"), (800, 2 * 200 * 8));
    assert_eq!(pruned_and_bytes(&outcome, "events"), (0, 0));
    assert_eq!(counts(&outcome.record, "events"), [1000, 1000, 0, 0]);

    let scan = leaves(&outcome, "Step1")[0].metrics;
    assert_eq!(scan.row_groups, Some(10));
    assert_eq!(scan.pruned_row_groups, Some(8));
}

#[test]
fn pages_are_pruned_in_a_large_row_group() {
    let filter = "where id >= 2500 and id < 3500";
    let count = "select count(amount) as n from input";
    let (select, keep) = (format!("{count} {filter}"), format!("keep {filter}"));

    for (actions, reader) in [
        (vec![select.as_str()], "Step1"),
        (vec![keep.as_str(), count], "events"),
    ] {
        let fixture = workspace(FIELDS, &actions);
        fixture.write(FILE, events(0..10_000, 10_000));

        let (pruned, bytes) = pruned_and_bytes(&profiled(&fixture), reader);

        assert_eq!(rows(&fixture), ["1000"]);
        assert_eq!(pruned, 8000, "{reader}");
        // Two pages of two columns, with their headers.
        assert!((32_000..33_000).contains(&bytes), "{reader}: {bytes}");
    }
}

#[test]
fn partitions_are_pruned() {
    let select = "select min(id) as lowest from events where shard in (2, 7)";
    let fixture = workspace(&format!("{FIELDS}  shard int64\n"), &[select]);
    std::fs::remove_file(fixture.path(FILE)).unwrap();
    for shard in 0..4 {
        let file = events(shard * 100..shard * 100 + 100, 100);
        fixture.write(&format!("data/shard={shard}/events.parquet"), file);
    }

    let outcome = profiled(&fixture);

    assert_eq!(rows(&fixture), ["200"]);
    assert_eq!(pruned_and_bytes(&outcome, "Step1"), (300, 100 * 8));
}

#[test]
fn a_join_prunes_its_probe_side() {
    let select = "select sum(e.amount) as total from events e join wanted w on e.id = w.id";
    let fixture = with_wanted(select);

    let outcome = profiled(&fixture);

    assert_eq!(rows(&fixture), ["1488"]);
    assert_eq!(pruned_and_bytes(&outcome, "Step1"), (900, (200 + 2) * 8));
}

#[test]
fn an_outer_join_does_not_prune_the_side_that_it_preserves() {
    let select = "select count(*) as n, count(w.id) as matched \
                  from events e left join wanted w on e.id = w.id";
    let fixture = with_wanted(select);

    let outcome = profiled(&fixture);

    assert_eq!(rows(&fixture), ["1000,2"]);
    assert_eq!(stage(&outcome.record, "Step1").pruned, 0);
}

#[test]
fn a_sort_with_a_limit_prunes_what_cannot_be_in_its_result() {
    let fixture = workspace(FIELDS, &["select id from events order by id limit 3"]);

    let outcome = profiled(&fixture);

    assert_eq!(rows(&fixture), ["0", "1", "2"]);
    assert_eq!(pruned_and_bytes(&outcome, "Step1"), (900, 100 * 8));
}

#[test]
fn a_sort_with_a_limit_starts_with_the_best_row_group() {
    for order in ["id desc", "id desc nulls last", "amount", "note desc, id"] {
        let select = format!("select id from events order by {order} limit 3");
        let fixture = workspace(FIELDS, &[select.as_str()]);

        let outcome = profiled(&fixture);

        assert_eq!(rows(&fixture), ["999", "998", "997"], "{order}");
        assert_eq!(stage(&outcome.record, "Step1").pruned, 900, "{order}");
    }
}

#[test]
fn the_order_of_a_sort_with_a_limit_reaches_a_scan_through_a_filter() {
    let select = "select amount from events where id <> 29999 order by amount limit 2";
    let fixture = workspace(FIELDS, &[select]);
    fixture.write(FILE, events(0..30_000, 10_000));

    let outcome = profiled(&fixture);

    assert_eq!(rows(&fixture), ["-28999", "-28998"]);
    assert!(stage(&outcome.record, "Step1").pruned >= 10_000);
}

#[test]
fn a_scalar_subquery_prunes_once_its_value_is_known() {
    for (condition, count, pruned) in [
        ("id = (select max(id) from wanted)", "1", 900),
        ("id > (select max(id) from wanted) + 600", "139", 800),
        ("(select min(id) from wanted) > amount", "250", 700),
        ("id = (select max(id) from wanted) or id = 5", "2", 800),
        ("id > (select max(id) from wanted where id <> id)", "0", 0),
    ] {
        let select = format!("select count(*) as n from events where {condition}");
        let fixture = with_wanted(&select);

        let outcome = profiled(&fixture);

        let scans = leaves(&outcome, "Step1");
        let scan = scans.iter().find(|it| it.metrics.row_groups == Some(10));
        let found = scan.unwrap().metrics.pruned_rows.unwrap_or(0);
        assert_eq!(rows(&fixture), [count], "{condition}");
        assert_eq!(found, pruned, "{condition}");
    }
}

#[test]
fn sorts_and_subqueries_do_not_change_the_rows_that_pass_a_limit() {
    let first = "(select id from events where amount <> 5 limit 150) head";

    for (rest, expected) in [
        ("order by id desc limit 1", "149"),
        ("where id > (select max(id) from wanted) - 112", "149"),
    ] {
        let fixture = with_wanted(&format!("select id from {first} {rest}"));

        profiled(&fixture);

        assert_eq!(rows(&fixture), [expected], "{rest}");
    }
}

#[test]
fn a_dynamic_filter_does_not_move_to_another_column_with_the_same_name() {
    for select in [
        "select b.id, a.id + c.id as twice from events a join events b on a.amount = b.id \
         join events c on c.id = a.id join wanted w on w.id = b.id",
        "select b.id, 2 * a.id as twice from wanted w \
         join (events a left join events b on a.amount = b.id) on w.id = b.id",
        "select s.id, 2 * (999 - s.id) as twice from wanted w join (select id from events a \
         where exists (select 1 from events b where b.amount = a.id and b.id <> a.id)) s \
         on w.id = s.id",
        "select s.id, 2 * s.other as twice from wanted w join (select a.id as other, b.id \
         from events a join events b on a.amount = b.id group by a.id, b.id) s on w.id = s.id",
    ] {
        for workers in [1, 2] {
            let fixture = with_wanted(select);
            fixture.run(workers);

            let mut found = rows(&fixture);
            found.sort();
            assert_eq!(found, ["250,1498", "260,1478"], "{select}");
        }
    }
}

#[test]
fn one_aggregate_does_not_prune_the_rows_of_another() {
    let select = "select min(id) as lowest, max(id + 1) as highest from events";
    let fixture = workspace(FIELDS, &[select]);

    fixture.run(2);

    assert_eq!(rows(&fixture), ["0,1000"]);
}

#[test]
fn a_random_bound_prunes_nothing() {
    let fixture = workspace(FIELDS, &["keep where id < random() - 1"]);

    assert_eq!(stage(&profiled(&fixture).record, "events").pruned, 0);
}

#[test]
fn columns_and_filters_are_pushed_through_row_steps() {
    let fixture = workspace(
        FIELDS,
        &[
            "rename id to serial",
            "keep where serial >= 250",
            "select sum(amount) as total from input where serial <= 349",
        ],
    );

    let outcome = profiled(&fixture);

    assert_eq!(rows(&fixture), ["69950"]);
    assert_eq!(pruned_and_bytes(&outcome, "events"), (800, 2 * 200 * 8));
    assert_eq!(counts(&outcome.record, "Step2"), [200, 150, 0, 50]);
}

#[test]
fn a_filter_is_not_pushed_through_a_step_that_can_fail() {
    let actions = ["share = 100 / (id - 700)", "keep where id < 10"];
    let fixture = workspace(FIELDS, &actions);

    let outcome = profiled(&fixture);

    assert_eq!(counts(&outcome.record, "Step1"), [1000, 999, 1, 0]);
}

#[test]
fn a_select_does_not_read_the_columns_that_later_ones_ignore() {
    let fixture = workspace(
        FIELDS,
        &[
            "select id, amount, note from events where id < 100",
            "select sum(amount) as total from input",
        ],
    );

    let outcome = profiled(&fixture);

    assert_eq!(rows(&fixture), ["94950"]);
    assert_eq!(pruned_and_bytes(&outcome, "Step1"), (900, 2 * 100 * 8));
}

#[test]
fn rules_that_statistics_prove_need_no_rows() {
    let fields = "  id int64 @required @range(min=0, max=999)\n  amount int64\n  \
                  note string @required\n  @rule \"small\": amount < 1000\n";
    let fixture = workspace(fields, &["select count(*) as n from events"]);

    let outcome = profiled(&fixture);

    assert_eq!(rows(&fixture), ["1000"]);
    assert_eq!(pruned_and_bytes(&outcome, "events"), (0, 0));
    assert_eq!(pruned_and_bytes(&outcome, "Step1"), (0, 0));
}

/// The number and the record of the only row in the quarantine.
fn quarantined(fixture: &Fixture) -> (u64, Value) {
    let [row] = <[_; 1]>::try_from(fixture.json_lines("out/bad.jsonl")).unwrap();
    let record = serde_json::from_str(row["record"].as_str().unwrap()).unwrap();
    (row["row"].as_u64().unwrap(), record)
}

#[test]
fn the_rest_of_an_invalid_row_is_fetched_on_demand() {
    let fields = FIELDS.replace("id int64", "id int64 @range(max=998)");
    let select = "select count(*) as n, min(amount) as lowest from events";
    let fixture = workspace(&fields, &[select]);

    let outcome = profiled(&fixture);

    let record = serde_json::json!({"id": "999", "amount": "0", "note": "note-0999"});
    assert_eq!(quarantined(&fixture), (1000, record));
    assert_eq!(rows(&fixture), ["999,1"]);
    // All IDs, and the other columns of one row group.
    let bytes = 1000 * 8 + 100 * (8 + 13);
    assert_eq!(pruned_and_bytes(&outcome, "events"), (0, bytes));
}

#[test]
fn a_row_keeps_its_number_and_its_record_after_pruned_pages() {
    let actions = [
        "keep where id >= 2500 and id < 3500",
        "share = 100 / (id - 2600)",
        "keep share",
    ];
    let fixture = workspace(FIELDS, &actions);
    fixture.write(FILE, events(0..10_000, 10_000));

    let outcome = profiled(&fixture);

    let record = serde_json::json!({"id": "2600", "amount": "-1601", "note": "note-2600"});
    assert_eq!(quarantined(&fixture), (2601, record));
    assert_eq!(stage(&outcome.record, "events").pruned, 8000);
}

#[test]
fn the_profile_names_the_rule_that_prevents_pruning() {
    let fields = format!("{FIELDS}  @key(id)\n");
    let outcome = profiled(&workspace(&fields, &["keep where id < 100"]));

    let source = profile(&outcome, "events").parquet.as_ref().unwrap();
    let rules = source.rules.as_ref().unwrap();
    assert!(rules.proven > 0);
    assert_eq!(rules.checked, ["key:id"]);
    assert_eq!(source.not_pruned, Some(PruningObstacle::UnprovenRules));
}

#[test]
fn the_time_of_a_source_includes_its_key_pass() {
    let fields = format!("{FIELDS}  @key(id)\n");
    let select = "select amount from events where id < 100";
    let outcome = profiled(&workspace(&fields, &[select]));

    let source = profile(&outcome, "events");
    assert!(source.metrics.time_us.is_some());
    assert_eq!(source.parquet.as_ref().unwrap().not_pruned, None);
}

#[test]
fn the_profile_of_a_private_scenario_has_no_proofs() {
    let sensitive = FIELDS.replace("note string", "note string @pii(name)");
    let select = "select amount, count(*) as n from events group by amount";
    let suppressed = format!("{select}\n    @min_group(2, of=id)");

    for (fields, action) in [(sensitive.as_str(), select), (FIELDS, suppressed.as_str())] {
        let outcome = profiled(&workspace(fields, &[action]));
        let source = profile(&outcome, "events").parquet.as_ref().unwrap();
        assert_eq!(source.rules, None);
    }
}

#[test]
fn a_source_that_is_named_twice_is_scanned_twice_and_not_spooled() {
    let select = "select count(*) as n from (select id from events where id < 100 \
                  union all select id from events where id >= 900) both_ends";
    let fixture = workspace(FIELDS, &[select]);

    let outcome = profiled(&fixture);

    let leaves = leaves(&outcome, "Step1");
    let names: Vec<&str> = leaves.iter().map(|leaf| leaf.name.as_str()).collect();
    assert_eq!(names, ["SourceScan", "SourceScan"]);
    assert_eq!(rows(&fixture), ["200"]);
    assert_eq!(pruned_and_bytes(&outcome, "Step1"), (800, 200 * 8));
}

/// The minimum, the maximum and the null count of a column chunk.
type ChunkStatistics = (Option<i64>, Option<i64>, Option<u64>);

/// Changes the statistics of the integer columns in the footer.
fn with_statistics(
    mut file: Vec<u8>,
    change: impl Fn(ChunkStatistics) -> ChunkStatistics,
) -> Vec<u8> {
    let mut metadata = footer(&file).into_builder();
    let mut groups = metadata.take_row_groups();
    for column in groups.iter_mut().flat_map(|group| group.columns_mut()) {
        if let Some(Statistics::Int64(found)) = column.statistics() {
            let (min, max) = (found.min_opt().copied(), found.max_opt().copied());
            let (min, max, nulls) = change((min, max, found.null_count_opt()));
            let bounds = Statistics::int64(min, max, None, nulls, false);
            let changed = column.clone().into_builder().set_statistics(bounds);
            *column = changed.build().unwrap();
        }
    }
    let metadata = metadata.set_row_groups(groups).build();

    let end = file.len() - 8;
    let length = u32::from_le_bytes(file[end..end + 4].try_into().unwrap());
    file.truncate(end - length as usize);
    ParquetMetaDataWriter::new(&mut file, &metadata)
        .finish()
        .unwrap();
    file
}

#[test]
fn a_missing_null_count_is_not_zero() {
    let ids: ArrayRef = Arc::new(Int64Array::from(vec![Some(1), None, Some(2)]));
    let file = file_of(vec![("id", ids)], 100);
    let file = with_statistics(file, |(min, max, _)| (min, max, None));
    let select = "select count(*) as n from events where id is null";

    for (fields, nulls, invalid) in [("  id int64\n", "1", 0), ("  id int64 @required\n", "0", 1)] {
        let fixture = workspace(fields, &[select]);
        fixture.write(FILE, &file);

        let outcome = profiled(&fixture);

        assert_eq!(rows(&fixture), [nulls]);
        assert_eq!(stage(&outcome.record, "events").quarantined, invalid);
    }
}

#[test]
fn wrong_statistics_fail_the_runs_that_rely_on_them() {
    let all = "select id from events";
    let positive = "select id from events where id > 0";
    let large = "select id from events where id > 5";
    let missing = "select id from events where id is null";
    let rule = "  id int64\n  @rule \"small\": id < 5\n";

    // The true statistics are 1, 9 and one null.
    for (fields, action, (min, max, nulls), is_noticed) in [
        ("  id int64\n", all, (9, 1, 7), false),
        ("  id int64\n", positive, (9, 1, 1), false),
        ("  id int64\n", positive, (1, 9, 0), false),
        ("  id int64\n", large, (9, 1, 1), true),
        ("  id int64\n", "keep where id > 5", (9, 1, 1), true),
        ("  id int64\n", missing, (1, 9, 2), false),
        ("  id int64 @range(min=1)\n", all, (1, 9, 2), false),
        (rule, all, (1, 9, 0), false),
        ("  id int64 @required\n", all, (1, 9, 0), true),
        ("  id int64 @range(max=5)\n", all, (1, 2, 1), true),
        ("  id int64 @range(min=5)\n", all, (8, 9, 1), true),
        (rule, all, (1, 2, 1), true),
        (
            "  id int64 @range(min=1, max=9)\n",
            positive,
            (1, 9, 1),
            false,
        ),
    ] {
        let ids: ArrayRef = Arc::new(Int64Array::from(vec![Some(1), None, Some(9)]));
        let file = file_of(vec![("id", ids)], 100);
        let fixture = workspace(fields, &[action]);
        fixture.write(
            FILE,
            with_statistics(file, |_| (Some(min), Some(max), Some(nulls))),
        );

        let error = fixture.outcome(1).error;

        let case = format!("{fields}{action}, {min} to {max}, {nulls} nulls: {error:?}");
        let code = error.as_ref().map(|error| error.code());
        assert_eq!(code, is_noticed.then_some("E0803"), "{case}");
        assert_eq!(fixture.exists("out/rows.csv"), !is_noticed, "{case}");
    }
}

#[test]
fn a_null_count_that_is_too_high_loses_no_row() {
    let ids: ArrayRef = Arc::new(Int64Array::from(vec![Some(1), None, Some(9)]));
    let file = file_of(vec![("id", ids)], 100);

    for nulls in [2, 3, 4] {
        for filter in ["id = 9", "id is not null and id > 1"] {
            let select = format!("select id from events where {filter}");
            let fixture = workspace("  id int64\n", &[select.as_str()]);
            let overcounted =
                with_statistics(file.clone(), |(min, max, _)| (min, max, Some(nulls)));
            fixture.write(FILE, overcounted);

            profiled(&fixture);

            assert_eq!(rows(&fixture), ["9"], "{filter} with {nulls} nulls");
        }
    }
}

#[test]
fn inverted_bounds_do_not_fail_a_run_that_relies_only_on_null_counts() {
    let file = file_of(vec![("id", integers([1, 9]))], 100);
    let file = with_statistics(file, |(min, max, nulls)| (max, min, nulls));

    for (fields, filter, count) in [
        ("  id int64 @required\n", "", "2"),
        ("  id int64\n", " where id is null", "0"),
    ] {
        let select = format!("select count(id) as n from events{filter}");
        let fixture = workspace(fields, &[select.as_str()]);
        fixture.write(FILE, &file);

        profiled(&fixture);

        assert_eq!(rows(&fixture), [count]);
    }
}

#[test]
fn a_source_without_pushdown_ignores_its_statistics() {
    let file = file_of(vec![("id", integers([1, 9]))], 100);
    let file = with_statistics(file, |(min, max, nulls)| (max, min, nulls));

    for action in ["select id from events where id > 5", "keep where id > 5"] {
        let fixture = workspace("  id int64\n", &[action]);
        fixture.write(FILE, &file);
        let argument = "contract=Event, pushdown=false";
        fixture.replace("features/events.dsl", "contract=Event", argument);

        profiled(&fixture);

        assert_eq!(rows(&fixture), ["9"]);
    }
}

#[test]
fn the_bounds_of_floats_are_not_used_because_they_ignore_nan() {
    let ratios: ArrayRef = Arc::new(Float64Array::from(vec![1.0, f64::NAN, 2.0]));
    let file = file_of(vec![("ratio", ratios)], 100);
    let select = "select count(*) as n from events where ratio > 5";

    for (fields, large, invalid) in [
        ("  ratio float64\n", "1", 0),
        ("  ratio float64 @range(min=0, max=5)\n", "0", 1),
    ] {
        let fixture = workspace(fields, &[select]);
        fixture.write(FILE, &file);

        let outcome = profiled(&fixture);

        assert_eq!(rows(&fixture), [large]);
        assert_eq!(stage(&outcome.record, "events").quarantined, invalid);
    }
}

#[test]
fn bounds_are_not_cast_to_a_type_with_another_order() {
    let hours = [1, 12, 26].map(|hour: i64| hour * 3_600_000_000);
    let times: ArrayRef = Arc::new(TimestampMicrosecondArray::from(hours.to_vec()));
    let select = "select count(*) as n from events where cast(seen as time) > time '11:00:00'";
    let fixture = workspace("  seen timestamp\n", &[select]);
    fixture.write(FILE, file_of(vec![("seen", times)], 100));

    profiled(&fixture);

    assert_eq!(rows(&fixture), ["1"]);
}

#[test]
fn a_join_on_a_rounded_decimal_finds_its_rows() {
    let select = "select count(*) as n from events e \
                  join wanted w on cast(e.price as int64) = w.id";
    let fixture = with_wanted(select);
    let contract = "Contract: Event\n  price decimal(10, 2)\n";
    fixture.write("contracts/event.contract", contract);

    let prices = Decimal128Array::from_iter_values(26_001..26_041);
    let prices: ArrayRef = Arc::new(prices.with_precision_and_scale(10, 2).unwrap());
    fixture.write(FILE, file_of(vec![("price", prices)], 100));

    profiled(&fixture);

    assert_eq!(rows(&fixture), ["40"]);
}

/// A file that gets other bytes once it has been opened a few times.
#[derive(Debug, Clone)]
struct ReplacedFile {
    before: Bytes,
    after: Bytes,
    /// How often it can be opened before it is replaced.
    lifetime: usize,
    opened: Arc<AtomicUsize>,
}

impl Blob for ReplacedFile {
    fn open(&self) -> io::Result<Arc<dyn ReadAt>> {
        self.opened.fetch_add(1, Relaxed);
        let content = if self.is_unchanged() {
            &self.before
        } else {
            &self.after
        };
        Ok(Arc::new(content.clone()))
    }

    fn is_unchanged(&self) -> bool {
        self.opened.load(Relaxed) <= self.lifetime
    }
}

impl Source for ReplacedFile {
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        let (bytes, blob) = (self.before.len() as u64, Arc::new(self.clone()));
        let file = DataFile::new(FILE, bytes, Compression::None, blob);
        open_files(spec, vec![file], options)
    }
}

#[test]
fn nothing_is_published_if_a_file_is_replaced_during_a_run() {
    let select = "select id from events union all select amount from events";
    let before = events(0..1000, 100);

    // The first scan ends after the footer and ten row groups. The pages of the first replacement
    // are where the old footer expects them.
    for (lifetime, after) in [
        (11, events(1000..2000, 100)),
        (11, vec![0xFF; before.len()]),
        (0, before[..100].to_vec()),
        (0, b"id\n1\n".to_vec()),
    ] {
        let fixture = workspace(FIELDS, &[select]);
        let file = ReplacedFile {
            before: Bytes::from(before.clone()),
            after: Bytes::from(after),
            lifetime,
            opened: Arc::default(),
        };
        let replaced = Connector::new("replaced", |location| location.path == "data");
        let options = RunOptions {
            connectors: file_connectors().with(replaced.with_source(Arc::new(file))),
            ..options(&fixture, 1)
        };

        let error = run(&fixture.pipelines()[0], &options).error.unwrap();

        assert_eq!(error.code(), "E0813", "{error}");
        assert!(!fixture.exists("out/rows.csv"));
    }
}

#[test]
fn a_damaged_column_fails_the_runs_that_need_it() {
    let mut file = events(0..1000, 100);
    let (start, length) = footer(&file).row_group(9).column(2).byte_range();
    file[start as usize..(start + length) as usize].fill(0xFF);
    let with_invalid_row = FIELDS.replace("id int64", "id int64 @range(max=998)");

    for (fields, select, code) in [
        (FIELDS, "select amount from events", None),
        (FIELDS, "select note from events", Some("E0803")),
        // The quarantine needs the whole record.
        (
            with_invalid_row.as_str(),
            "select amount from events",
            Some("E0803"),
        ),
    ] {
        let fixture = workspace(fields, &[select]);
        fixture.write(FILE, &file);

        let error = fixture.outcome(1).error;

        assert_eq!(error.as_ref().map(|it| it.code()), code, "{error:?}");
        assert_eq!(fixture.exists("out/rows.csv"), code.is_none());
    }
}

#[test]
fn a_select_that_suppresses_small_groups_reports_no_pruned_rows() {
    let select = "select id % 2 as parity, count(*) as n from input where id < 100 group by 1\n    \
                  @min_group(10, of=amount)";

    for actions in [vec![select], vec!["drop note", select]] {
        let fixture = workspace(FIELDS, &actions);

        let outcome = profiled(&fixture);

        assert_eq!(rows(&fixture).len(), 2);
        assert!(outcome.record.stages.iter().all(|stage| stage.pruned == 0));
    }
}

#[test]
fn a_sensitive_source_reports_no_pruned_rows() {
    let fields = FIELDS.replace("note string", "note string @pii(name)");

    for actions in [
        vec!["select count(*) as n from events where id < 100"],
        vec!["keep where id < 100", "select count(*) as n from input"],
    ] {
        let fixture = workspace(&fields, &actions);

        let outcome = profiled(&fixture);

        assert_eq!(rows(&fixture), ["100"]);
        assert!(outcome.record.stages.iter().all(|stage| stage.pruned == 0));
        assert_eq!(stage(&outcome.record, "Step1").rows_in, 1000);
    }
}

#[test]
fn a_sort_spills_rows_of_a_page_that_is_larger_than_its_memory() {
    let fixture = workspace(
        "  note string\n",
        &["select note from events order by note desc"],
    );
    let notes = (0..2000).map(|id| format!("{id:04}{}", "x".repeat(10_000)));
    let notes: ArrayRef = Arc::new(StringArray::from_iter_values(notes));
    let batch = RecordBatch::try_from_iter([("note", notes)]).unwrap();

    let properties = WriterProperties::builder()
        .set_data_page_size_limit(usize::MAX)
        .set_dictionary_enabled(false);
    let mut file = Vec::new();
    let mut writer =
        ArrowWriter::try_new(&mut file, batch.schema(), Some(properties.build())).unwrap();
    writer.write(&batch).unwrap();
    writer.close().unwrap();
    fixture.write(FILE, file);

    let options = RunOptions {
        memory_limit: 16 << 20,
        ..options(&fixture, 1)
    };
    let outcome = run(&fixture.pipelines()[0], &options);
    assert!(outcome.error.is_none(), "{:?}", outcome.error);
    assert!(fixture.text("out/rows.csv").starts_with("1999x"));
}
