//! Tests keys, uniqueness and references, which need all rows of a run.

use super::support::{Fixture, counts, stage};
use runi_connectors::file_connectors;
use runi_engine::run::{RunOptions, RunOutcome, run};
use std::io::Write;
use std::sync::Arc;

const FEATURE: &str = "Feature: Keys

Scenario: Keyed
  @source(type=csv, path=\"rows.csv\", contract=Row) as rows
  @sink(type=csv, path=\"out.csv\", contract=Out)
  @sink(type=json, path=\"bad.jsonl\", on=invalid)
";

fn fixture(duplicates: &str, n: usize) -> Fixture {
    let contract = format!(
        "Contract: Row\n  id   int64 @required\n  text string\n  @key(id, duplicates={duplicates})\n"
    );
    let out = "Contract: Out\n  id   int64 @required\n  text string\n  @unique(text)\n";
    // Every tenth ID is repeated at the end, and every hundredth text is the same.
    let row = |id: usize| {
        format!(
            "{id},{}\n",
            if id % 100 == 7 {
                "same".to_owned()
            } else {
                format!("text {id}")
            }
        )
    };
    let mut text = String::from("id,text\n");
    (0..n).for_each(|id| text.push_str(&row(id)));
    (0..n)
        .step_by(10)
        .for_each(|id| text.push_str(&format!("{id},again {id}\n")));
    Fixture::new(&[
        ("contracts/r.contract", &contract),
        ("contracts/o.contract", out),
        ("features/k.dsl", FEATURE),
        ("rows.csv", &text),
    ])
}

#[test]
fn all_rows_with_the_same_key_are_quarantined() {
    // With the first size, the rows wait in memory. With the second one, the keys are read first.
    for (n, workers) in [(1_000, 1), (1_000, 2), (80_000, 2)] {
        let fixture = fixture("reject_all", n);
        let record = fixture.run(workers);
        let (n, again) = (n as u64, n as u64 / 10);
        assert_eq!(
            counts(&record, "rows"),
            [n + again, n - again, 2 * again, 0]
        );
        // One percent of the valid rows have the same text.
        assert_eq!(
            counts(&record, "sink:out"),
            [n - again, n - again - n / 100, n / 100, 0]
        );
        assert_eq!(
            stage(&record, "rows")
                .rules
                .iter()
                .find(|rule| rule.rule == "key:id")
                .unwrap()
                .rows,
            2 * again
        );
    }
}

#[test]
fn the_first_row_of_a_key_is_kept_in_order() {
    for (n, workers) in [(1_000, 2), (80_000, 2)] {
        let fixture = fixture("keep_first", n);
        let record = fixture.run(workers);
        assert_eq!(
            counts(&record, "rows"),
            [n as u64 + n as u64 / 10, n as u64, n as u64 / 10, 0]
        );
        assert!(
            fixture
                .lines("bad.jsonl")
                .iter()
                .filter(|line| line.contains("key:id"))
                .all(|line| line.contains("again"))
        );
    }
}

#[test]
fn an_invalid_row_is_not_the_first_of_its_key() {
    let contract = "Contract: Row\n  id   int64 @required\n  text string @required @length(max=9)\n  @key(id, duplicates=keep_first)\n";
    // Both sizes are read in one pass and in two passes.
    for n in [10, 80_000] {
        let filler: String = (100..100 + n)
            .map(|id| format!("{id},row {id}\n"))
            .collect();
        let text = format!(
            "id,text\n1,\n2,too long for it\n3,first\n1,good\n{filler}2,fine\n3,second\n1,late\n"
        );
        let fixture = fixture("keep_first", 1);
        fixture.write("contracts/r.contract", contract);
        fixture.write("rows.csv", &text);
        let record = fixture.run(2);
        assert_eq!(counts(&record, "rows"), [n + 7, n + 3, 4, 0]);
        let out = fixture.lines("out.csv");
        for (row, is_kept) in [
            ("1,good", true),
            ("2,fine", true),
            ("3,first", true),
            ("3,second", false),
            ("1,late", false),
        ] {
            assert_eq!(out.iter().any(|line| line == row), is_kept, "{row}");
        }
    }
}

#[test]
fn references_are_checked_against_valid_rows() {
    let contracts = "Contract: Parent\n  id int64 @required @range(min=0)\n  @key(id)\n";
    let child = "Contract: Child\n  parent int64\n  @references(parent, Parent.id)\n";
    let feature = "Feature: R

Scenario: Refer
  @source(type=csv, path=\"child.csv\", contract=Child) as children
  @source(type=csv, path=\"parent.csv\", contract=Parent) as parents
  @step(name=Joined)
    @do select c.parent from children c join parents p on c.parent = p.id
  @sink(type=json, path=\"out.jsonl\")
  @sink(type=json, path=\"bad.jsonl\", on=invalid)
";
    let fixture = Fixture::new(&[
        ("contracts/p.contract", contracts),
        ("contracts/c.contract", child),
        ("features/r.dsl", feature),
        ("parent.csv", "id\n1\n2\n-5\n2\n"),
        ("child.csv", "parent,note\n1,a\n2,b\n-5,c\n9,d\n,e\n"),
    ]);
    let record = fixture.run(2);
    // -5 is out of range and 2 is a duplicate, so neither is a valid parent. Null passes.
    assert_eq!(counts(&record, "children"), [5, 2, 3, 0]);
    assert_eq!(fixture.lines("out.jsonl"), [r#"{"parent":1}"#]);
}

/// Adds a row to the source during the run. This usually happens in the second pass.
fn run_with_growing_source(fixture: &Fixture) -> RunOutcome {
    let pipelines = fixture.pipelines();
    let mut options = RunOptions::new(fixture.root(), "test", file_connectors());
    (options.workers, options.buffer_bytes) = (Some(1), 1 << 20);
    let (progress, path) = (
        Arc::clone(&options.progress),
        fixture.root().join("rows.csv"),
    );
    // Only the second pass counts rows. After the first row, add a duplicate key that the first
    // pass has not seen.
    let writer = std::thread::spawn(move || {
        while progress.records() == 0 {
            std::thread::yield_now();
        }
        let mut file = std::fs::OpenOptions::new().append(true).open(path).unwrap();
        file.write_all(b"1,late\n").unwrap();
    });
    let outcome = run(&pipelines[0], &options);
    writer.join().unwrap();
    outcome
}

#[test]
fn nothing_is_published_if_a_source_changes_between_its_two_passes() {
    // On a busy machine, the run may end before the row is added, so try it up to ten times.
    let caught = (0..10).any(|_| {
        let fixture = fixture("reject_all", 150_000);
        let Some(error) = run_with_growing_source(&fixture).error else {
            return false;
        };
        assert_eq!(error.code(), "E0813", "{error}");
        assert!(!fixture.root().join("out.csv").exists());
        true
    });
    assert!(caught, "no run has detected the new row");
}

#[test]
fn keys_of_a_large_file_without_a_header_are_found() {
    let contract = "Contract: Row\n  text string\n  id   int64 @required\n  @key(id)\n";
    let feature = FEATURE
        .replace("contract=Row)", "contract=Row, header=false)")
        .replace(", contract=Out", "");
    let rows: String = (0..60_000)
        .map(|id| {
            format!(
                "a text of the row {id},{}\n",
                if id == 59_000 { 7 } else { id }
            )
        })
        .collect();
    let fixture = Fixture::new(&[
        ("contracts/r.contract", contract),
        ("features/k.dsl", &feature),
        ("rows.csv", &rows),
    ]);
    assert_eq!(counts(&fixture.run(2), "rows"), [60_000, 59_998, 2, 0]);
}

#[test]
fn rows_that_need_too_much_memory_are_read_twice() {
    let fixture = fixture("keep_first", 100);
    let text = format!(
        "id,text\n{}5,last\n",
        (0..200_000)
            .map(|id| format!("{id},\n"))
            .collect::<String>()
    );
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    let packed = encoder.finish().unwrap();
    assert!(packed.len() < 1 << 20);
    std::fs::write(fixture.root().join("rows.csv.gz"), packed).unwrap();
    fixture.write("features/k.dsl", FEATURE.replace("rows.csv", "rows.csv.gz"));
    assert_eq!(counts(&fixture.run(2), "rows"), [200_001, 200_000, 1, 0]);
    assert!(fixture.lines("bad.jsonl")[0].contains("last"));
}
