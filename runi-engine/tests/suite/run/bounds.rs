//! Tests the memory limits for values.

use crate::run::support::Fixture;
use runi_connectors::file_connectors;
use runi_engine::EngineError;
use runi_engine::run::{RunOptions, RunOutcome, run};

const CONTRACT: &str = "Contract: Row\n  id  int64  @required\n  n   int64  @required\n";

fn fixture(step: &str) -> Fixture {
    let feature = format!(
        "Feature: Rows\n\nScenario: Grow\n  @source(type=csv, path=\"rows.csv\", contract=Row) as rows\n  @step(name=Grow)\n    @do {step}\n  \
         @sink(type=csv, path=\"out.csv\")\n  @sink(type=json, path=\"bad.jsonl\", on=invalid)\n"
    );
    Fixture::new(&[
        ("contracts/row.contract", CONTRACT),
        ("features/rows.dsl", &feature),
        ("rows.csv", "id,n\n1,3\n2,9000000000000\n3,2\n4,-1\n"),
    ])
}

fn read(fixture: &Fixture, path: &str) -> String {
    std::fs::read_to_string(fixture.root().join(path)).unwrap()
}

#[test]
fn a_row_with_a_too_large_value_is_quarantined() {
    for step in [
        "s = repeat('ab', n)",
        "s = lpad('ab', n * 2, 'ab')",
        "s = array_to_string(array_repeat('ab', n), '')",
    ] {
        let fixture = fixture(step);
        fixture.run(1);
        let out = read(&fixture, "out.csv");
        assert!(
            out.starts_with("id,n,s\n1,3,ababab\n3,2,abab\n4,-1,"),
            "{step}: {out}"
        );
        let bad = read(&fixture, "bad.jsonl");
        assert!(
            bad.lines().count() == 1
                && bad.contains("a value is larger than 16 MiB")
                && bad.contains("9000000000000"),
            "{step}: {bad}"
        );
    }
}

/// Runs the only pipeline with this memory limit.
fn with_memory(fixture: &Fixture, bytes: usize) -> RunOutcome {
    let options = RunOptions {
        memory_limit: bytes,
        workers: Some(1),
        ..RunOptions::new(fixture.root(), "test", file_connectors())
    };
    run(&fixture.pipelines()[0], &options)
}

#[test]
fn the_memory_limit_applies_to_values() {
    let rows = "id,n\n1,1000000\n2,3000000\n";
    let fixture = fixture("s = repeat('x', n)");
    fixture.write("rows.csv", rows);
    assert!(with_memory(&fixture, 1 << 30).error.is_none());
    assert_eq!(read(&fixture, "bad.jsonl"), "");
    assert!(with_memory(&fixture, 128 << 20).error.is_none());
    let bad = read(&fixture, "bad.jsonl");
    assert!(
        bad.lines().count() == 1 && bad.contains("a value is larger than 2 MiB"),
        "{bad}"
    );
    // A low limit is still enough for ordinary rows.
    assert!(with_memory(&fixture, 1).error.is_none());
    assert!(read(&fixture, "bad.jsonl").contains("a value is larger than 1 MiB"));
    let together: String = (0..80).map(|id| format!("{id},500000\n")).collect();
    fixture.write("rows.csv", format!("id,n\n{together}"));
    assert!(with_memory(&fixture, 1 << 30).error.is_none());
    let error = with_memory(&fixture, 128 << 20).error.unwrap();
    assert!(
        error
            .to_string()
            .contains("the values of one batch are larger than 32 MiB in total"),
        "{error}"
    );
}

#[test]
fn the_memory_limit_applies_to_values_of_a_select() {
    let fixture = fixture("select id, length(repeat('ab', n)) as size from rows");
    fixture.write("rows.csv", "id,n\n1,2000000\n");
    assert!(with_memory(&fixture, 1 << 30).error.is_none());
    let error = with_memory(&fixture, 128 << 20).error.unwrap();
    assert!(
        error.to_string().contains("a value is larger than 2 MiB"),
        "{error}"
    );
}

#[test]
fn a_select_with_a_too_large_value_fails() {
    let fixture = fixture("select id, n, repeat('ab', n) as s from rows");
    let error = fixture.outcome(1).error.unwrap();
    assert_eq!(error.code(), "E0806");
    assert!(
        error.to_string().contains("a value is larger than 16 MiB"),
        "{error}"
    );
    assert!(!fixture.root().join("out.csv").exists());
}

#[test]
fn a_batch_with_too_large_values_in_total_fails() {
    let rows: String = (0..40).map(|id| format!("{id},9000000\n")).collect();
    let fixture = fixture("s = repeat('x', n)");
    fixture.write("rows.csv", format!("id,n\n{rows}"));
    let error = fixture.outcome(1).error.unwrap();
    assert!(
        error
            .to_string()
            .contains("the values of one batch are larger than 256 MiB in total"),
        "{error}"
    );
    assert!(!fixture.root().join("out.csv").exists());
}

/// Runs a `select` over long texts with two workers and a low memory limit. Returns its output.
fn spilled(sql: &str, memory: usize) -> (RunOutcome, String) {
    spilled_with(sql, memory, 2)
}

fn spilled_with(sql: &str, memory: usize, workers: usize) -> (RunOutcome, String) {
    let contract = "Contract: Row\n  id  int64   @required\n  a   string  @required\n  b   string  @required\n";
    let feature = format!(
        "Feature: Rows\n\nScenario: Sort\n  @source(type=csv, path=\"rows.csv\", contract=Row) as rows\n  \
         @source(type=csv, path=\"rows.csv\", contract=Row) as others\n  @step(name=All)\n    @do {sql}\n  @sink(type=csv, path=\"out.csv\")\n"
    );
    let text = |id: u64, salt: u64| {
        format!(
            "{:064x}",
            (id + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(17) ^ salt
        )
    };
    let rows: String = (0..150_000)
        .map(|id| format!("{id},{},{}\n", text(id, 1), text(id, 2)))
        .collect();
    let fixture = Fixture::new(&[
        ("contracts/row.contract", contract),
        ("features/rows.dsl", &feature),
        ("rows.csv", &format!("id,a,b\n{rows}")),
    ]);
    let options = RunOptions {
        memory_limit: memory,
        workers: Some(workers),
        ..RunOptions::new(fixture.root(), "test", file_connectors())
    };
    let outcome = run(&fixture.pipelines()[0], &options);
    let out = if outcome.error.is_some() {
        String::new()
    } else {
        read(&fixture, "out.csv")
    };
    (outcome, out)
}

#[test]
fn large_sorts_and_joins_spill_to_disk() {
    let (outcome, out) = spilled("select * from rows order by a", 128 << 20);
    assert!(outcome.error.is_none(), "{:?}", outcome.error);
    let keys: Vec<&str> = out
        .lines()
        .skip(1)
        .filter_map(|line| line.split(',').nth(1))
        .collect();
    assert!(keys.len() == 150_000 && keys.is_sorted());
    let (outcome, out) = spilled(
        "select r.id, o.b from rows r join others o on r.a = o.a",
        128 << 20,
    );
    assert!(outcome.error.is_none(), "{:?}", outcome.error);
    assert_eq!(out.lines().count(), 150_001);
}

#[test]
fn many_workers_need_no_more_memory() {
    let sql = "select r.id, o.b from rows r join others o on r.a = o.a order by o.b";
    let (outcome, out) = spilled_with(sql, 32 << 20, 32);
    assert!(outcome.error.is_none(), "{:?}", outcome.error);
    assert_eq!(out.lines().count(), 150_001);
}

#[test]
fn not_in_spills_to_disk() {
    let sql = "select id, b from rows where nullif(a, '') not in \
               (select nullif(a, '') from others where id >= 10)";
    let (outcome, out) = spilled(sql, 16 << 20);
    assert!(outcome.error.is_none(), "{:?}", outcome.error);

    let mut ids: Vec<&str> = out
        .lines()
        .skip(1)
        .filter_map(|line| line.split(',').next())
        .collect();
    ids.sort_unstable();
    assert_eq!(ids.concat(), "0123456789");
}

#[test]
fn sorts_count_shared_strings_once() {
    for sql in [
        "select r.id, r.a, o.b from rows r join others o on r.id = o.id order by o.b",
        "select r.a, o.b from rows r left join (select a, max(b) as b from others group by a) o on r.a = o.a order by o.b, r.a",
        "select a, b, row_number() over (order by b) as n from (select a, max(b) as b from rows group by a) as r order by a",
        // Each of many operators gets less than the size of a batch.
        "select r.id, a.b, b.a, c.b as c from rows r join others a on r.a = a.a join rows b on b.a = r.a join others c on c.b = b.b order by c",
    ] {
        let (outcome, out) = spilled(sql, 128 << 20);
        assert!(outcome.error.is_none(), "{sql}: {:?}", outcome.error);
        assert_eq!(out.lines().count(), 150_001);
    }
}

#[test]
fn a_select_without_enough_memory_is_an_error() {
    let error = spilled(
        "select cardinality(array_agg(o.b)) as n from rows r join others o on r.a = o.a",
        4 << 20,
    )
    .0
    .error
    .unwrap();
    assert!(
        error.code() == "E0820" && error.to_string().contains("--memory"),
        "{error}"
    );
}

/// Joins two sources without an equal key, within 8 MiB. Each source has 600 rows of 16 kB.
fn joined(sql: &str, workers: usize) -> Result<Vec<String>, EngineError> {
    let contract = "Contract: Row\n  id   int64   @required\n  pad  string  @required\n";
    let rows: String = (0..600)
        .map(|id| format!("{id},{}\n", "x".repeat(16_000)))
        .collect();
    let feature = format!(
        "Feature: Rows\n\nScenario: Join\n  @source(type=csv, path=\"rows.csv\", contract=Row) as a\n  \
         @source(type=csv, path=\"rows.csv\", contract=Row) as b\n  @step(name=All)\n    @do {sql}\n  @sink(type=csv, path=\"out.csv\")\n"
    );
    let files = [
        ("contracts/row.contract", contract),
        ("features/rows.dsl", feature.as_str()),
        ("rows.csv", &format!("id,pad\n{rows}")),
    ];
    let fixture = Fixture::new(&files);
    let options = RunOptions {
        memory_limit: 8 << 20,
        workers: Some(workers),
        ..RunOptions::new(fixture.root(), "test", file_connectors())
    };
    match run(&fixture.pipelines()[0], &options).error {
        Some(error) => Err(error),
        None => {
            let mut lines = fixture.lines("out.csv").split_off(1);
            lines.sort_unstable();
            Ok(lines)
        }
    }
}

#[test]
fn joins_without_an_equal_key_are_exact_beyond_the_memory() {
    // The rows 0 to 8 have later ones at a distance of more than 590.
    let pairs =
        (0..600).flat_map(|id| (id + 591..600).map(move |later| format!("{id},{later},16000")));
    let alone = |size: &'static str| (9..600).map(move |id| format!("{id},,{size}"));
    let sorted = |lines: Vec<String>| {
        let mut lines = lines;
        lines.sort_unstable();
        lines
    };
    let left = sorted(pairs.clone().chain(alone("")).collect());
    let right = sorted(pairs.clone().chain(alone("16000")).collect());
    for (sql, expected) in [
        (
            "select x.id, y.id as later, length(y.pad) as n from a x join b y on x.id < y.id - 590",
            sorted(pairs.collect()),
        ),
        (
            "select x.id, y.id as later, length(y.pad) as n from a x left join a y on x.id < y.id - 590",
            left.clone(),
        ),
        (
            "select x.id, y.id as later, length(y.pad) as n from a x left join b y on x.id < y.id - 590",
            left,
        ),
        (
            "select x.id, y.id as later, length(x.pad) as n from b y right join a x on y.id - 590 > x.id",
            right,
        ),
        (
            "select id from a where not exists (select 1 from b where a.id < b.id - 590 and a.pad <= b.pad)",
            sorted((9..600).map(|id| id.to_string()).collect()),
        ),
        (
            "select id from a where exists (select 1 from b where a.id < b.id - 590 and a.pad <= b.pad)",
            (0..9).map(|id| id.to_string()).collect(),
        ),
    ] {
        for workers in [1, 2, 4] {
            assert_eq!(
                joined(sql, workers).unwrap(),
                expected,
                "{workers} workers: {sql}"
            );
        }
    }
}

#[test]
fn a_full_join_without_an_equal_key_is_exact_beyond_the_memory() {
    let pairs =
        (0..600).flat_map(|id| (id + 591..600).map(move |later| format!("{id},{later},32000")));
    let mut expected: Vec<String> = pairs
        .chain((9..600).map(|id| format!("{id},,")))
        .chain((0..591).map(|later| format!(",{later},")))
        .collect();
    expected.sort_unstable();

    let sql = "select x.id, y.id as later, length(x.pad) + length(y.pad) as n \
               from a x full join b y on x.id < y.id - 590";
    for workers in [1, 2] {
        assert_eq!(joined(sql, workers).unwrap(), expected, "{workers} workers");
    }
}

#[test]
fn a_view_in_an_unused_cte_keeps_its_rows_for_another_select() {
    let ids: String = (0..200_000).map(|id| format!("{id}\n")).collect();
    let source = |path: &str, name: &str| {
        format!("  @source(type=csv, path=\"{path}\", contract=Row) as {name}\n")
    };
    let feature = format!(
        "Feature: Rows\n\nScenario: Count\n{}{}{}  @step(name=Count)\n    \
         @do select count(*) as n from big a join twice b on a.id = b.id\n  \
         @sink(type=csv, path=\"out.csv\")\n  @step(name=Other)\n    \
         @do with unused as (select * from big) select id from tiny\n  \
         @sink(type=csv, path=\"other.csv\")\n",
        source("big.csv", "big"),
        source("big.csv", "twice"),
        source("tiny.csv", "tiny"),
    );
    let fixture = Fixture::new(&[
        ("contracts/row.contract", "Contract: Row\n  id  int64\n"),
        ("features/rows.dsl", &feature),
        ("big.csv", &format!("id\n{ids}")),
        ("tiny.csv", "id\n1\n"),
    ]);

    let options = RunOptions::new(fixture.root(), "test", file_connectors());
    let outcome = run(&fixture.pipelines()[0], &options);
    assert!(outcome.error.is_none(), "{:?}", outcome.error);
    assert_eq!(read(&fixture, "out.csv"), "n\n200000\n");
}
