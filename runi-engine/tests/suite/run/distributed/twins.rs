//! Two copies of a workspace, of which one runs locally and the other on executors.

use crate::run::support::{Executors, Fixture, counts};
use runi_connectors::{ConnectorSettings, all_connectors};
use runi_engine::run::{InputProgress, RunOptions, RunOutcome, run};
use runi_io::secret::SecretOrigin;
use runi_model::ir::StorageFormat;
use runi_model::record::{FileRecord, RunRecord, RunStatus, StageKind, StageRecord};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use test_support::Row;

/// About half of a file of orders.
const SPLIT_BYTES: u64 = 1200;

const FILES: usize = 3;
const ROWS_PER_FILE: usize = 80;

pub(super) const FEATURE: &str = "features/load.dsl";
const QUARANTINE: &str = r#"  @sink(type=json, path="out/bad.jsonl", on=invalid)"#;

/// The test adds rules to the last one.
const CONTRACTS: &str = "Contract: Customer
  id       int64  @required @range(max=20)
  manager  int64
  @key(id)

Contract: Raw
  id        int64   @required
  customer  int64
  amount    int64
  state     string  @required
  version   int64   @required
  note      string

Contract: Order
  id        int64   @required
  customer  int64
  amount    int64   @range(min=0)
  state     string  @required
  version   int64   @required
  note      string  @length(max=8, on_fail=warn)
";

/// A file of orders. Some are invalid, some span two lines, and some IDs repeat within the file or in
/// another one. Each has its own version.
pub(super) fn orders(file: usize) -> String {
    let mut text = "id,customer,amount,state,version,note\n".to_owned();
    for row in file * ROWS_PER_FILE..(file + 1) * ROWS_PER_FILE {
        let id = if row % 17 == 5 { row * 7 % 240 } else { row };
        let customer = match row % 19 {
            0 => String::new(),
            _ => (row % 23).to_string(),
        };
        let amount = match (row % 31, row % 53) {
            (7, _) => "-1".to_owned(),
            (_, 9) => "many".to_owned(),
            _ => (row % 50).to_string(),
        };
        let note = match row % 10 {
            0 => format!("\"two\nlines {row}\""),
            _ => format!("note {}", row % 200),
        };

        let (state, version) = (["open", "held", "closed"][row % 3], row * 37 % 1009);
        text += &format!("{id},{customer},{amount},{state},{version},{note}\n");
    }
    text
}

/// 3 is a duplicate, and 21 is out of range.
fn customers() -> String {
    let rows = (0..22).chain([3]).map(|id| format!("{id},{}\n", id / 2));
    format!("id,manager\n{}", rows.collect::<String>())
}

/// A workspace with `orders/*.csv` and `customers.csv`. `rules` continues the contract `Order`.
pub(super) fn workspace(rules: &str, scenario: &str) -> Fixture {
    let fixture = Fixture::new(&[
        ("contracts/all.contract", &format!("{CONTRACTS}{rules}\n")),
        ("customers.csv", &customers()),
        (FEATURE, &feature(scenario)),
    ]);
    for file in 0..FILES {
        fixture.write(&format!("orders/{file}.csv"), orders(file));
    }
    fixture
}

fn feature(scenario: &str) -> String {
    let has_quarantine = scenario.contains("on=invalid");
    let quarantine = if has_quarantine { "" } else { QUARANTINE };
    format!("Feature: Load\n\nScenario: Load{scenario}\n{quarantine}\n")
}

pub(super) struct Twins {
    pub(super) local: Fixture,
    pub(super) distributed: Fixture,
    pub(super) executors: Executors,
}

impl Twins {
    /// See [`workspace`].
    pub(super) fn new(rules: &str, scenario: &str) -> Self {
        Self {
            local: workspace(rules, scenario),
            distributed: workspace(rules, scenario),
            executors: Executors::start(2, SPLIT_BYTES),
        }
    }

    pub(super) fn both(&self) -> [&Fixture; 2] {
        [&self.local, &self.distributed]
    }

    pub(super) fn write(&self, path: &str, bytes: impl AsRef<[u8]>) {
        for fixture in self.both() {
            fixture.write(path, bytes.as_ref());
        }
    }

    pub(super) fn set_scenario(&self, scenario: &str) {
        self.write(FEATURE, feature(scenario));
    }

    /// Writes the orders to a sink with these arguments, whose path must be in `in/`. They include
    /// the invalid ones, apart from those with the wrong type.
    pub(super) fn convert_orders(&self, sink: &str) {
        let source = r#"@source(type=csv, path="orders/*.csv", contract=Raw) as orders"#;
        let converter = workspace("", &format!("\n  {source}\n  @sink({sink})"));
        let outcome = run_with(&converter, |_| {});
        assert!(outcome.error.is_none(), "{:?}", outcome.error);

        for (path, bytes) in converter.contents("in") {
            self.write(&path, bytes);
        }
    }

    pub(super) fn run_locally(&self) -> RunOutcome {
        run_with(&self.local, |_| {})
    }

    pub(super) fn run_on_executors(&self, progress: &Arc<InputProgress>) -> RunOutcome {
        self.run_until_interrupted(progress, &Arc::default())
    }

    /// Runs on the executors.
    pub(super) fn run_until_interrupted(
        &self,
        progress: &Arc<InputProgress>,
        interrupt: &Arc<AtomicBool>,
    ) -> RunOutcome {
        run_with(&self.distributed, |options| {
            options.progress = Arc::clone(progress);
            options.interrupt = Arc::clone(interrupt);
            self.executors.attach(options);
        })
    }

    /// Runs both, which must succeed with the same results. Returns the distributed run.
    #[track_caller]
    pub(super) fn assert_same(&self) -> RunRecord {
        let progress = Arc::new(InputProgress::default());
        let (expected, found) = (self.run_locally(), self.run_on_executors(&progress));
        self.assert_same_outcome(&expected, &found);
        assert_eq!(found.record.status, RunStatus::Succeeded);

        let (completed, submitted) = progress.tasks().unwrap_or_default();
        assert!(completed > 0 && submitted > 1, "executors had no work");
        found.record
    }

    /// Runs both, which must fail with this code and publish no data.
    #[track_caller]
    pub(super) fn assert_both_fail(&self, code: &str) {
        for outcome in [self.run_locally(), self.run_on_executors(&Arc::default())] {
            let error = outcome.error.expect("the run has no error");
            assert_eq!(error.code(), code, "{error}");

            let mut outputs = outcome.record.outputs.iter();
            assert!(outputs.all(|output| output.path.starts_with("out/bad")));
        }
    }

    /// Like [`Self::assert_both_fail`], with the same quarantine and the same counts in `stages`.
    /// Returns the distributed run.
    #[track_caller]
    pub(super) fn assert_same_failure(&self, code: &str, stages: &[&str]) -> RunRecord {
        // Several workers would not all have reached the same row.
        let expected = run_with(&self.local, |options| options.workers = Some(1));
        let found = self.run_on_executors(&Arc::default());
        for outcome in [&expected, &found] {
            let error = outcome.error.as_ref().expect("the run has no error");
            assert_eq!(error.code(), code, "{error}");
        }

        for name in stages {
            let [found, expected] = [&found, &expected].map(|it| counts(&it.record, name));
            assert_eq!(found, expected, "{name}");
        }
        assert_eq!(tables(&self.distributed), tables(&self.local));
        found.record
    }

    /// Compares two runs without errors, and the rows of all sinks.
    #[track_caller]
    pub(super) fn assert_same_outcome(&self, expected: &RunOutcome, found: &RunOutcome) {
        let scenario = self.local.text(FEATURE);
        for outcome in [expected, found] {
            assert!(outcome.error.is_none(), "{:?}\n{scenario}", outcome.error);
        }

        let (expected, found) = (&expected.record, &found.record);
        assert_eq!(found.status, expected.status, "{scenario}");
        assert_eq!(stages(found), stages(expected), "{scenario}");
        assert_eq!(inputs(found), inputs(expected), "{scenario}");
        assert_eq!(verdicts(found), verdicts(expected), "{scenario}");
        assert_eq!(found.drift, expected.drift, "{scenario}");
        assert_eq!(found.changes, expected.changes, "{scenario}");
        assert_eq!(found.checkpoints, expected.checkpoints, "{scenario}");
        assert_eq!(found.rows_written(), expected.rows_written(), "{scenario}");
        assert_eq!(tables(&self.distributed), tables(&self.local), "{scenario}");
    }

    /// Asserts that a text output also has the same order.
    #[track_caller]
    pub(super) fn assert_same_text(&self, path: &str) {
        assert_eq!(self.distributed.text(path), self.local.text(path));
    }
}

fn run_with(fixture: &Fixture, configure: impl FnOnce(&mut RunOptions)) -> RunOutcome {
    let pipeline = fixture.pipelines().remove(0);
    let connectors = all_connectors(&ConnectorSettings::new(fixture.root().to_owned()));
    let secrets = pipeline.secrets();

    let mut options = RunOptions::new(fixture.root(), "test", connectors);
    options.secrets = secrets.map(|it| (it.clone(), SecretOrigin::Test)).collect();
    // Otherwise, the digests would depend on modification times.
    options.hashes_inputs = true;
    configure(&mut options);
    run(&pipeline, &options)
}

fn stages(record: &RunRecord) -> Vec<StageRecord> {
    let mut stages = record.stages.clone();
    for stage in &mut stages {
        assert!(stage.adds_up(), "{stage:?}");
        stage.busy_ms = 0;

        // Only a local join can prune its scans with dynamic filters.
        if stage.kind == StageKind::Query {
            stage.consumed += std::mem::take(&mut stage.pruned);
        }
    }
    stages
}

/// Leaves out the digest of a Delta table, which differs between two copies of it.
fn inputs(record: &RunRecord) -> Vec<FileRecord> {
    let mut inputs = record.inputs.clone();
    for table in inputs.iter_mut().filter(|input| input.path.contains('@')) {
        table.digest.clear();
    }
    inputs
}

/// Leaves out the age of a source, which depends on the clock.
fn verdicts(record: &RunRecord) -> Vec<(&str, bool, Option<&str>)> {
    let verdicts = record.verdicts.iter().map(|verdict| {
        let observed = (verdict.kind != "freshness").then_some(verdict.observed.as_str());
        (verdict.title.as_str(), verdict.holds, observed)
    });
    verdicts.collect()
}

/// The sorted rows of each sink, or of each directory of a sink with partitioned files.
fn tables(fixture: &Fixture) -> BTreeMap<String, Vec<Row>> {
    let mut tables: BTreeMap<String, Vec<Row>> = BTreeMap::new();
    for sink in &fixture.pipelines()[0].sinks {
        let path = &sink.location.path;
        if !sink.partition.is_empty() && !matches!(sink.location.format, StorageFormat::Delta) {
            for file in fixture.files(path) {
                let directory = file.rsplit_once('/').unwrap().0.to_owned();
                let rows = tables.entry(directory).or_default();
                rows.extend(fixture.table(&file));
            }
        } else if fixture.exists(path) {
            tables.insert(path.clone(), fixture.table(path));
        }
    }

    for rows in tables.values_mut() {
        for row in rows.iter_mut() {
            row.remove("run_id");
        }
        rows.sort();
    }
    tables
}
