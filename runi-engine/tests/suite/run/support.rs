//! Helpers for workspaces in a temporary directory.

use runi_connectors::file_connectors;
use runi_engine::run::{RunOptions, RunOutcome, run};
use runi_io::secret::SecretOrigin;
use runi_lang::workspace::Workspace;
use runi_model::ir::Pipeline;
use runi_model::record::{RunRecord, RunStatus, StageRecord};
use runi_sql::DataFusionEngine;
use std::path::Path;

pub(crate) struct Fixture {
    pub(crate) dir: tempfile::TempDir,
}

impl Fixture {
    /// `files` contains paths and texts. `Runi.toml` is added.
    pub(crate) fn new(files: &[(&str, &str)]) -> Self {
        let fixture = Self {
            dir: tempfile::tempdir().unwrap(),
        };
        fixture.write(
            "Runi.toml",
            "[workspace]\nname = \"test\"\nedition = \"2026\"\n",
        );
        for (path, text) in files {
            fixture.write(path, text);
        }
        fixture
    }

    pub(crate) fn write(&self, path: &str, text: &str) {
        let path = self.dir.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    pub(crate) fn root(&self) -> &Path {
        self.dir.path()
    }

    /// All pipelines, in order. Panics if there are errors.
    pub(crate) fn pipelines(&self) -> Vec<Pipeline> {
        let mut workspace = Workspace::open(self.root(), None).unwrap();
        let report = workspace
            .check(|| DataFusionEngine::shared().clone())
            .unwrap();
        assert!(!report.has_errors(), "{:#?}", report.diagnostics);
        workspace
            .pipelines(&**DataFusionEngine::shared(), &[])
            .unwrap()
    }

    /// The codes of all diagnostics, in order.
    pub(crate) fn codes(&self) -> Vec<String> {
        let mut workspace = Workspace::open(self.root(), None).unwrap();
        let report = workspace
            .check(|| DataFusionEngine::shared().clone())
            .unwrap();
        report
            .diagnostics
            .into_iter()
            .map(|diagnostic| diagnostic.code)
            .collect()
    }

    /// Runs the only pipeline.
    pub(crate) fn outcome(&self, workers: usize) -> RunOutcome {
        let pipelines = self.pipelines();
        assert_eq!(pipelines.len(), 1);
        let mut options = RunOptions::new(self.root(), file_connectors());
        options.workers = Some(workers);
        options.buffer_bytes = 1 << 20;
        options.secrets = pipelines[0]
            .secrets()
            .map(|key| (key.clone(), SecretOrigin::Test))
            .collect();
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
        std::fs::read_to_string(self.root().join(path))
            .unwrap()
            .lines()
            .map(str::to_owned)
            .collect()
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
