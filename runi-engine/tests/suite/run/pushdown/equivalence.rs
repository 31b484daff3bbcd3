//! Random workspaces have the same outputs, quarantine and verdicts with and without pushdown.

use super::inputs::{Random, Table};
use super::scenarios::Generator;
use super::write_parquet;
use crate::run::support::Fixture;
use parquet::file::properties::EnabledStatistics;
use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use runi_connectors::file_connectors;
use runi_engine::run::{RunOptions, run};
use runi_model::ir::Pipeline;
use runi_model::record::{RunRecord, StageKind};
use std::cell::Cell;
use test_support::TestDirectory;

const STORED: &str = "Contract: Stored
  id int64 @required
  parent int64
  amount int64
  ratio float64
  kind string
  note string
  shard int64
  @key(id)
";

const LOAD: &str = r#"Scenario: Load
  @source(type=parquet, path="changes.parquet", contract=Stored) as changes
  @sink(type=delta, path="events", contract=Stored, mode=merge, delete="amount = -1", deletion_vectors=true)
"#;

/// A workspace with its inputs.
struct Case {
    fixture: Fixture,
    pipeline: Pipeline,
    /// The contracts and the scenario.
    code: String,
    workers: usize,
    buffer_bytes: u64,
}

impl Case {
    fn new(seed: u64) -> Self {
        let random = &mut Random(seed);
        let rows = random.pick(&[60, 100, 100, 150, 200, 9000]);
        let is_delta = random.one_in(7);

        let mut generator = Generator {
            random: &mut *random,
            rows,
        };
        let contracts = [generator.contract("Event"), generator.contract("Team")].join("\n");
        let scenario = generator.scenario(if is_delta { "delta" } else { "parquet" });
        let load = if is_delta { LOAD } else { "" };

        let fixture = Fixture::new(&[]);
        fixture.write("contracts/all.contract", format!("{contracts}\n{STORED}"));
        let feature = format!("Feature: Events\n\n{load}\n{scenario}");
        fixture.write("features/events.dsl", feature);
        write_files(&fixture, "teams", random, 20);
        if is_delta {
            // The check needs a file, which each load then replaces.
            fixture.write("changes.parquet", "");
        } else {
            write_files(&fixture, "events", random, rows);
        }

        let pipelines = fixture.pipelines();
        let find = |slug: &str| pipelines.iter().find(|it| it.slug == slug).unwrap();
        if is_delta {
            write_table(&fixture, find("load"), random, rows);
        }

        Self {
            pipeline: find("read").clone(),
            fixture,
            code: format!("{contracts}\n{scenario}"),
            workers: 1 + random.below(2),
            // Without a buffer, keys are read in a pass of their own.
            buffer_bytes: random.pick(&[0, 64 << 20]),
        }
    }

    fn run_in(&self, directory: &TestDirectory, pushdown: bool) -> RunRecord {
        let options = RunOptions {
            pushdown,
            workers: Some(self.workers),
            buffer_bytes: self.buffer_bytes,
            ..RunOptions::new(directory.root(), "test", file_connectors())
        };

        let outcome = run(&self.pipeline, &options);
        assert!(
            outcome.error.is_none(),
            "{:?}\n{}",
            outcome.error,
            self.code
        );
        outcome.record
    }
}

fn write_files(fixture: &Fixture, directory: &str, random: &mut Random, rows: usize) {
    let mut table = Table::new(random, rows);
    if random.one_in(2) {
        table.spoil(random);
    }
    for (path, file) in table.files(random) {
        fixture.write(&format!("{directory}/{path}"), file);
    }
}

/// Loads the Delta table, and then deletes a few of its rows with a deletion vector.
fn write_table(fixture: &Fixture, load: &Pipeline, random: &mut Random, rows: usize) {
    let mut deletes = Table::new(random, 10);
    deletes.amounts.fill(Some(-1));
    for (part, id) in deletes.ids.iter_mut().enumerate() {
        *id = Some((part * (rows / 10) + random.below(rows / 10)) as i64);
    }

    let options = RunOptions::new(fixture.root(), "test", file_connectors());
    for table in [Table::new(random, rows), deletes] {
        let file = write_parquet(&table.batch(), rows, EnabledStatistics::Page);
        fixture.write("changes.parquet", file);
        let error = run(load, &options).error;
        assert!(error.is_none(), "{error:?}");
    }

    let files = fixture.files("events");
    assert!(files.iter().any(|name| name.ends_with(".bin")), "{files:?}");
}

/// Everything that pushdown must not change, as sorted lines.
fn observe(directory: &TestDirectory, record: &RunRecord) -> Vec<String> {
    let mut lines = vec![format!("{:?} {:?}", record.status, record.verdicts)];

    for stage in &record.stages {
        assert!(stage.adds_up(), "{stage:?}");
        let (name, invalid) = (&stage.name, stage.quarantined);
        lines.push(format!("{name}: {invalid} quarantined, {:?}", stage.rules));

        // The stages in between do not get the rows that their source has pruned.
        if matches!(stage.kind, StageKind::Source | StageKind::Sink) {
            let (read, valid) = (stage.rows_in, stage.valid_rows());
            lines.push(format!("{name}: {valid} of {read} valid"));
        }
    }

    for path in ["out/0.csv", "out/1.csv", "out/bad.jsonl"] {
        if directory.exists(path) {
            let text = directory.text(path).replace(&record.run_id, "");
            lines.extend(text.lines().map(|line| format!("{path}: {line}")));
        }
    }

    lines.sort();
    lines
}

#[test]
fn pushdown_changes_no_result() {
    // A case takes as long as several of an ordinary property.
    let cases = ProptestConfig::default().cases.div_ceil(5);
    let mut runner = TestRunner::new(ProptestConfig {
        cases,
        max_shrink_iters: 0,
        ..ProptestConfig::default()
    });
    let pruning_cases = Cell::new(0_u32);

    let result = runner.run(&any::<u64>(), |seed| {
        let case = Case::new(seed);
        let copy = TestDirectory::copy_of(case.fixture.root());
        let plain = case.run_in(&copy, false);
        let optimized = case.run_in(&case.fixture, true);

        let (expected, found) = (observe(&copy, &plain), observe(&case.fixture, &optimized));
        let difference = expected.iter().zip(&found).find(|(a, b)| a != b);
        prop_assert!(difference.is_none(), "{:#?}\n{}", difference, case.code);
        prop_assert_eq!(expected.len(), found.len(), "{}", case.code);

        let has_pruned = |record: &RunRecord| record.stages.iter().any(|it| it.pruned > 0);
        prop_assert!(!has_pruned(&plain));
        pruning_cases.set(pruning_cases.get() + u32::from(has_pruned(&optimized)));
        Ok(())
    });

    if let Err(error) = result {
        panic!("{error}");
    }
    let pruning_cases = pruning_cases.get();
    assert!(pruning_cases >= cases / 4, "{pruning_cases} of {cases}");
}
