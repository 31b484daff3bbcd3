//! Helpers for workspaces in a temporary directory.

mod executors;
mod runs;

pub(crate) use executors::Executors;
pub(crate) use runs::{RunReport, RunRequest};

use runi_connectors::delta::{ExistingTable, MaintenanceTask};
use runi_connectors::file_connectors;
use runi_connectors::object::ObjectStores;
use runi_engine::run::{RunOptions, RunOutcome, run};
use runi_io::ErrorCategory;
use runi_io::run_log::RunLog;
use runi_io::secret::SecretOrigin;
use runi_lang::workspace::{CheckReport, Workspace};
use runi_model::diagnostic::Diagnostic;
use runi_model::ir::Pipeline;
use runi_model::record::{RunRecord, RunStatus, StageRecord};
use runi_sql::DataFusionEngine;
use serde_json::json;
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use test_support::TestDirectory;

/// As in the `runi` binary: the planner recurses as deeply as expressions nest.
const STACK_SIZE: usize = 64 << 20;

/// The contract of [`Fixture::rows`].
const ROW: &str = "Contract: Row
  @version(1.0.0)
  @owner(tests)
  @classification(public)

  id    int64   @required
  name  string
";

/// The feature of [`Fixture::rows`].
const COPY: &str = r#"Feature: Copies

Scenario: Copy rows
  @source(type=csv, path="data/rows.csv", contract=Row) as rows
  @sink(type=csv, path="out/rows.csv")
  @sink(type=json, path="out/bad.jsonl", on=invalid)
"#;

/// A workspace in a temporary directory.
pub(crate) struct Fixture {
    dir: TestDirectory,
}

impl Deref for Fixture {
    type Target = TestDirectory;

    fn deref(&self) -> &TestDirectory {
        &self.dir
    }
}

impl Fixture {
    /// `files` contains paths and texts. `Runi.toml` is added.
    pub(crate) fn new(files: &[(&str, &str)]) -> Self {
        let dir = TestDirectory::empty();
        dir.write(
            "Runi.toml",
            "[workspace]\nname = \"test\"\nedition = \"2026\"\n",
        );
        for (path, text) in files {
            dir.write(path, text);
        }
        Self { dir }
    }

    /// A copy of `fixtures/NAME`.
    pub(crate) fn copy_of(name: &str) -> Self {
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures");
        Self {
            dir: TestDirectory::copy_of(&fixtures.join(name)),
        }
    }

    /// A workspace whose only scenario copies `data/rows.csv` to `out/rows.csv`, and quarantines
    /// invalid rows in `out/bad.jsonl`.
    pub(crate) fn rows(data: impl AsRef<[u8]>) -> Self {
        let fixture = Self::new(&[("contracts/row.contract", ROW), ("features/copy.dsl", COPY)]);
        fixture.write("data/rows.csv", data);
        fixture
    }

    /// [`Fixture::rows`] with some text of its feature replaced.
    pub(crate) fn rows_with(data: impl AsRef<[u8]>, replacements: &[(&str, &str)]) -> Self {
        let fixture = Self::rows(data);
        for (from, to) in replacements {
            fixture.replace("features/copy.dsl", from, to);
        }
        fixture
    }

    fn checked_workspace(&self) -> (Workspace, CheckReport) {
        let pool = rayon::ThreadPoolBuilder::new()
            .num_threads(2)
            .stack_size(STACK_SIZE)
            .build()
            .unwrap();

        // Tests edit files faster than modification times advance.
        let mut workspace = Workspace::open(self.root(), None)
            .unwrap()
            .comparing_contents();
        let report = pool.install(|| {
            workspace
                .check(|| DataFusionEngine::shared().clone())
                .unwrap()
        });
        (workspace, report)
    }

    pub(crate) fn check(&self) -> CheckReport {
        self.checked_workspace().1
    }

    /// Asserts that the compiler reports no errors.
    #[track_caller]
    pub(crate) fn assert_accepted(&self) {
        let report = self.check();
        assert!(!report.has_errors(), "{}", describe(&report.diagnostics));
    }

    /// Asserts that the compiler reports an error, and that its diagnostics contain each part.
    #[track_caller]
    pub(crate) fn assert_rejected(&self, parts: &[&str]) {
        let report = self.check();
        assert!(report.has_errors(), "expected an error with {parts:?}");
        assert_contains(&describe(&report.diagnostics), parts);
    }

    /// The codes of all diagnostics, in order.
    pub(crate) fn codes(&self) -> Vec<String> {
        self.check()
            .diagnostics
            .into_iter()
            .map(|diagnostic| diagnostic.code)
            .collect()
    }

    /// All pipelines, in order. Panics if there are errors.
    pub(crate) fn pipelines(&self) -> Vec<Pipeline> {
        self.selected_pipelines(&[])
    }

    /// The pipelines that a command with these selectors gets. Panics if there are errors.
    pub(crate) fn selected_pipelines(&self, selectors: &[&str]) -> Vec<Pipeline> {
        let selectors: Vec<String> = selectors.iter().map(ToString::to_string).collect();
        let (workspace, report) = self.checked_workspace();
        assert!(!report.has_errors(), "{:#?}", report.diagnostics);
        workspace
            .pipelines(&**DataFusionEngine::shared(), &selectors)
            .unwrap()
    }

    /// Prepares a run with other options than the defaults.
    pub(crate) fn request(&self) -> RunRequest<'_> {
        RunRequest::new(self)
    }

    pub(crate) fn run_all(&self) -> RunReport {
        self.request().run()
    }

    pub(crate) fn run_scenario(&self, slug: &str) -> RunReport {
        self.request().select(slug).run()
    }

    /// The records of the run log, oldest first.
    pub(crate) fn records(&self) -> Vec<RunRecord> {
        RunLog::at(self.root()).records().unwrap()
    }

    /// Executes a maintenance task on a Delta table.
    #[track_caller]
    pub(crate) fn maintain(&self, table: &str, task: MaintenanceTask<'_>) {
        self.open_table(table).execute(task).unwrap();
    }

    /// Asserts that a maintenance task fails with a data error that contains each part.
    #[track_caller]
    pub(crate) fn assert_maintenance_fails(
        &self,
        table: &str,
        task: MaintenanceTask<'_>,
        parts: &[&str],
    ) {
        let error = self.open_table(table).preview(task).unwrap_err();
        assert_eq!(error.category(), ErrorCategory::Data, "{error}");
        assert_contains(&error.to_string(), parts);
    }

    fn open_table(&self, table: &str) -> ExistingTable {
        ExistingTable::open(
            &ObjectStores::default(),
            self.root(),
            &self.path(table),
            Arc::default(),
        )
        .unwrap()
    }

    /// Runs the only pipeline.
    pub(crate) fn outcome(&self, workers: usize) -> RunOutcome {
        let pipelines = self.pipelines();
        assert_eq!(pipelines.len(), 1);
        let mut options = RunOptions::new(self.root(), "test", file_connectors());
        options.workers = Some(workers);
        options.buffer_bytes = 1 << 20;
        options.secrets = pipelines[0]
            .secrets()
            .map(|key| (key.clone(), SecretOrigin::Test))
            .collect();
        if let Some(executors) = Executors::of_environment() {
            executors.attach(&mut options);
        }
        run(&pipelines[0], &options)
    }

    /// Runs the only pipeline, which must succeed.
    pub(crate) fn run(&self, workers: usize) -> RunRecord {
        let outcome = self.outcome(workers);
        assert!(
            outcome.error.is_none() && outcome.record.status == RunStatus::Succeeded,
            "{:#?}",
            outcome
        );
        assert!(outcome.record.stages.iter().all(StageRecord::adds_up));
        outcome.record
    }

    /// The lines of a text output.
    pub(crate) fn lines(&self, path: &str) -> Vec<String> {
        self.text(path).lines().map(str::to_owned).collect()
    }
}

pub(crate) fn stage<'a>(record: &'a RunRecord, name: &str) -> &'a StageRecord {
    let names: Vec<&str> = record
        .stages
        .iter()
        .map(|stage| stage.name.as_str())
        .collect();
    record
        .stages
        .iter()
        .find(|stage| stage.name == name)
        .unwrap_or_else(|| panic!("no stage {name} in {names:?}"))
}

/// The input, valid, quarantined and filtered rows of a stage.
pub(crate) fn counts(record: &RunRecord, name: &str) -> [u64; 4] {
    let stage = stage(record, name);
    [
        stage.rows_in,
        stage.passed,
        stage.quarantined,
        stage.filtered_rows(),
    ]
}

/// All texts of the diagnostics, one per line.
/// Commits a copy of the first data file of a Delta table, as another writer would with the `mode`
/// `Append` or `Overwrite`.
pub(crate) fn write_foreign_rows(fixture: &Fixture, table: &str, mode: &str) {
    let entry = |version: usize| format!("{table}/_delta_log/{version:020}.json");
    let first = fixture.json_lines(&entry(0));
    let mut add = first.iter().find_map(|it| it.get("add")).unwrap().clone();
    let path = add["path"].as_str().unwrap().to_owned();

    let mut next = 1;
    while fixture.exists(&entry(next)) {
        next += 1;
    }

    let copy = format!("foreign-{next}.parquet");
    let rows = fixture.bytes(&format!("{table}/{path}"));
    fixture.write(&format!("{table}/{copy}"), rows);
    add["path"] = copy.into();

    let mut actions = vec![
        json!({"commitInfo": {"operation": "WRITE", "operationParameters": {"mode": mode}}}),
        json!({"add": add}),
    ];
    if mode == "Overwrite" {
        actions.push(json!({"remove": {"path": path, "dataChange": true}}));
    }

    let lines: Vec<String> = actions.iter().map(ToString::to_string).collect();
    fixture.write(&entry(next), lines.join("\n"));
}

fn describe(diagnostics: &[Diagnostic]) -> String {
    let mut lines = Vec::new();
    for diagnostic in diagnostics {
        let severity = diagnostic.severity.as_str();
        lines.push(format!(
            "{severity}[{}]: {}",
            diagnostic.code, diagnostic.message
        ));
        lines.push(diagnostic.label.clone());
        lines.extend(diagnostic.labels.iter().map(|label| label.message.clone()));
        lines.extend(diagnostic.notes.iter().cloned());
        lines.extend(diagnostic.help.clone());
        lines.extend(diagnostic.fixes.iter().map(|fix| fix.title.clone()));
    }
    lines.join("\n")
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}
