//! The workspace of a history, and the commands of Runi that run in it.

use super::crash::with_crash;
use super::report::{Failure, Report, Run};
use super::scenarios::{self, READER, SINKS, UPSTREAM, writer_slug};
use super::sources::{Sources, cells};
use super::steps::{Command, Crash, DAYS, Edit, Foreign, Settings, Version, date};
use super::target::Target;
use super::workload::{Mode, Source, Storage, Workload};
use crate::run::support::Fixture;
use runi_connectors::delta::MaintenanceTask;
use runi_connectors::{ConnectorSettings, DatabaseLogin, all_connectors};
use runi_engine::EngineError;
use runi_engine::replay::{PendingRecord, QuarantineReplay};
use runi_engine::run::{MaskingMode, RunOptions, RunOutcome, mask_stored_rows};
use runi_engine::runner::{
    BackfillError, BackfillNotice, IntervalRange, Runner, RunnerEvent, RunnerRequest,
};
use runi_io::connector::Connectors;
use runi_io::secret::{GivenSecret, SecretOrigin};
use runi_model::interval::Interval;
use runi_model::ir::Pipeline;
use runi_model::record::RunStatus;
use std::cell::OnceCell;
use std::collections::HashMap;
use std::sync::Arc;
use zeroize::Zeroizing;

pub(super) struct Workspace {
    fixture: Fixture,
    workload: Workload,
    settings: Settings,
    sources: Sources,
    tables: Vec<Target>,
    /// The table of the downstream scenario.
    summary: Target,
    /// Compiled by the first command after an edit.
    pipelines: OnceCell<Vec<Pipeline>>,
}

impl Workspace {
    /// A workspace with empty sources.
    pub(super) fn new(workload: Workload) -> Self {
        let columns: &'static [&'static str] = match workload.mode {
            Mode::History => &["id", "valid_from", "valid_to", "amount", "email"],
            _ => &["id", "revision", "amount", "email"],
        };
        let storages = workload.tables().into_iter();
        let tables: Vec<Target> = storages.map(|it| Target::new(it, columns)).collect();

        let fixture = Fixture::new(&[]);
        if let Some(url) = tables[0].server_url() {
            let manifest = fixture.text("Runi.toml");
            let connection = format!("[env.dev.connections.shop]\nurl = \"{url}\"\n");
            fixture.write("Runi.toml", format!("{manifest}\n{connection}"));
        }

        Self {
            sources: Sources::new(&fixture, workload),
            fixture,
            workload,
            settings: Settings::default(),
            tables,
            summary: Target::new(Storage::Delta, &["id", "revision"]),
            pipelines: OnceCell::new(),
        }
    }

    /// The rows of each table.
    pub(super) fn rows(&self) -> Vec<Vec<String>> {
        let tables = self.tables.iter();
        tables.map(|table| table.rows(&self.fixture)).collect()
    }

    pub(super) fn summary_rows(&self) -> Vec<String> {
        self.summary.rows(&self.fixture)
    }

    pub(super) fn has_table(&self, table: usize) -> bool {
        self.tables[table].exists(&self.fixture)
    }

    pub(super) fn write(&mut self, version: Version, is_valid: bool) {
        self.sources.write(&self.fixture, version, is_valid);
    }

    pub(super) fn touch(&mut self) {
        self.sources.touch(&self.fixture);
    }

    pub(super) fn edit(&mut self, edit: Edit) {
        self.settings.apply(edit);
        if !matches!(edit, Edit::ToggleMaskKey | Edit::RenameWorkspace) {
            self.pipelines = OnceCell::new();
        }
    }

    pub(super) fn change_table(&mut self, table: usize, foreign: Foreign) {
        self.tables[table].apply(&self.fixture, foreign);
        if foreign == Foreign::Rename {
            self.pipelines = OnceCell::new();
        }
    }

    pub(super) fn delete_local_state(&self) {
        if self.fixture.exists(".runi") {
            std::fs::remove_dir_all(self.fixture.path(".runi")).unwrap();
        }
    }

    /// Completes the commits of crashed runs, as each command does first. Returns the problems that
    /// it reports. A commit that cannot be completed is given up.
    pub(super) fn recover(&self) -> Vec<String> {
        let swept = runi_io::commit::sweep(self.fixture.root(), &self.connectors()).unwrap();
        let conflicts = swept.commits.conflicts.iter();
        let mut problems: Vec<String> = conflicts.map(|found| format!("{found:?}")).collect();

        for commit in swept.commits.unfinished {
            std::fs::remove_file(self.fixture.root().join(&commit.journal)).unwrap();
            problems.push(commit.message);
        }
        problems
    }

    /// `runi table widen`, for the Delta table.
    pub(super) fn widen(&self) {
        let storages = self.workload.tables();
        let table = storages.iter().position(|it| *it == Storage::Delta);
        let directory = self.tables[table.unwrap()].directory();

        let binding = self.writer(0).sinks[0].contract.as_ref().unwrap();
        let task = MaintenanceTask::Widen(&binding.contract);
        self.fixture.maintain(&directory, task);
    }

    /// `runi table mask`.
    pub(super) fn mask_rows(&self, writer: usize) -> Result<(), EngineError> {
        let options = self.options(Command::default(), None);
        mask_stored_rows(self.writer(writer), &options, MaskingMode::Apply).map(drop)
    }

    /// `runi replay --from`, with the correct cells of one row.
    pub(super) fn replay(&self, version: Version) -> Report {
        let options = self.options(Command::default(), None);
        let replay = QuarantineReplay::open(self.writer(0), &options).unwrap();

        let id = ("id".to_owned(), Some(version.id.to_string()));
        let correct = |pending: &PendingRecord| {
            let cells = cells(version).into_iter();
            let record = cells.map(|(name, value)| (name.to_owned(), Some(value)));
            (pending.id.clone(), record.collect::<Vec<_>>())
        };
        let records = replay.pending.iter().filter(|it| it.record.contains(&id));
        let corrections: HashMap<_, _> = records.map(correct).collect();

        let mut report = Report::default();
        self.add_runs(&mut report, replay.run(&corrections).unwrap().runs);
        report
    }

    /// Runs the writers, after their upstream scenario.
    pub(super) fn run(&self, command: Command, crash: Option<Crash>) -> Report {
        if self.workload.source == Source::Upstream {
            let report = self.run_scenarios(&[UPSTREAM], Command::default(), None);
            assert!(report.failure.is_none(), "{report:?}");
        }

        let writers = self.workload.selected(command).into_iter();
        let slugs: Vec<&str> = writers.map(|writer| self.slug(writer)).collect();
        self.run_scenarios(&slugs, command, crash)
    }

    /// Runs a command while the file that has `version` is archived.
    pub(super) fn run_without_file(&self, command: Command, version: Version) -> Report {
        let file = self.fixture.path(&self.sources.path_of(version).unwrap());
        let archive = self.fixture.path("archived.csv");

        std::fs::rename(&file, &archive).unwrap();
        let report = self.run(command, None);
        std::fs::rename(&archive, &file).unwrap();
        report
    }

    pub(super) fn run_reader(&self, command: Command) -> Report {
        self.run_scenarios(&[READER], command, None)
    }

    fn run_scenarios(&self, slugs: &[&str], command: Command, crash: Option<Crash>) -> Report {
        let pipelines: Vec<Pipeline> = slugs
            .iter()
            .map(|slug| self.pipeline(slug).clone())
            .collect();
        let options = self.options(command, crash);
        let request = RunnerRequest {
            range: IntervalRange {
                start: command.range.map(|(first, _)| interval(first)),
                end: command.range.map(|(_, last)| interval(last)),
            },
            now: interval(DAYS + 1).start() + 3600,
            ..RunnerRequest::default()
        };

        let mut report = Report::default();
        let runner = match Runner::new(&pipelines, &options, &request) {
            Ok(runner) => runner,
            Err(error) => {
                let (code, message) = match error {
                    BackfillError::UnknownIntervals { .. } => {
                        ("", format!("{error}; add `--start`"))
                    }
                    BackfillError::Engine(error) => (error.code(), error.to_string()),
                    _ => panic!("{error}"),
                };
                let run = self.run_of(slugs[0], None);
                report.failure = Some(Failure { run, code, message });
                return report;
            }
        };

        let summary = runner.run(&mut |event| {
            if let RunnerEvent::Notice {
                pipeline,
                notice: BackfillNotice::OlderCode { .. } | BackfillNotice::Gaps(_),
            } = event
            {
                let writer = self.run_of(&pipeline.slug, None).writer;
                report.names_remaining_days.push(writer);
            }
        });

        for fresh in summary.fresh {
            if fresh.intervals.is_empty() {
                report.fresh.push(self.run_of(&fresh.slug, None));
            }
            for interval in fresh.intervals {
                let run = self.run_of(&fresh.slug, Some(interval.to_string()));
                report.fresh.push(run);
            }
        }
        self.add_runs(&mut report, summary.runs);
        report
    }

    fn add_runs(&self, report: &mut Report, outcomes: Vec<RunOutcome>) {
        for outcome in outcomes {
            assert!(outcome.log_error.is_none(), "{:?}", outcome.log_error);
            let record = outcome.record;
            let run = Run {
                notices: record.notices.clone(),
                ..self.run_of(&record.slug, record.interval.clone())
            };

            if let Some(error) = outcome.error {
                let (code, message) = (error.code(), error.to_string());
                report.failure = Some(Failure { run, code, message });
                continue;
            }

            assert_eq!(record.status, RunStatus::Succeeded);
            for (total, sink) in report.changes.iter_mut().zip(SINKS) {
                let changes = record.changes.get(sink).copied().unwrap_or_default();
                total.inserted += changes.inserted;
                total.updated += changes.updated;
                total.deleted += changes.deleted;
            }
            report.loaded.push(run);
        }
    }

    /// Scenarios that are not writers count as the first one.
    fn run_of(&self, slug: &str, interval: Option<String>) -> Run {
        Run {
            writer: usize::from(slug == self.slug(1)),
            day: (1..=DAYS).find(|day| interval == Some(date(*day))),
            notices: Vec::new(),
        }
    }

    fn slug(&self, writer: usize) -> &'static str {
        writer_slug(writer, self.settings.names)
    }

    fn writer(&self, writer: usize) -> &Pipeline {
        self.pipeline(self.slug(writer))
    }

    fn pipeline(&self, slug: &str) -> &Pipeline {
        let mut pipelines = self.pipelines().iter();
        pipelines.find(|pipeline| pipeline.slug == slug).unwrap()
    }

    fn pipelines(&self) -> &[Pipeline] {
        self.pipelines.get_or_init(|| {
            let (workload, settings) = (self.workload, self.settings);
            let contracts = scenarios::contracts(workload, settings.code);
            let feature = scenarios::feature(workload, settings, &self.tables, &self.summary);

            self.fixture.write("contracts/item.contract", contracts);
            self.fixture.write("features/load.dsl", feature);
            self.fixture.pipelines()
        })
    }

    /// New connectors, which share no cache or connection with those of earlier commands.
    fn connectors(&self) -> Connectors {
        let mut settings = ConnectorSettings::new(self.fixture.root().to_owned());
        if let Some(url) = self.tables[0].server_url() {
            let login = DatabaseLogin {
                url,
                password: None,
            };
            settings.connections.insert("shop".to_owned(), login);
        }
        all_connectors(&settings)
    }

    fn options(&self, command: Command, crash: Option<Crash>) -> RunOptions {
        let connectors = match crash {
            Some(crash) => with_crash(self.connectors(), crash),
            None => self.connectors(),
        };
        let is_renamed = self.settings.names.is_workspace_renamed;
        let project = if is_renamed { "renamed" } else { "test" };

        let key = Zeroizing::new(self.settings.mask_key_bytes().to_vec());
        let key = SecretOrigin::Given(GivenSecret::new(key));
        let references = self.pipelines().iter().flat_map(Pipeline::secrets);
        let secrets = references.map(|reference| (reference.clone(), key.clone()));
        let slugs = self.pipelines().iter().map(|it| it.slug.clone());

        let mut options = RunOptions {
            force: command.is_forced,
            resolution: command.resolution,
            secrets: secrets.collect(),
            scenarios: Some(Arc::new(slugs.collect())),
            ..RunOptions::new(self.fixture.root(), project, connectors)
        };
        options.stream.accepts_gaps = command.accepts_gaps;
        options
    }
}

fn interval(day: i64) -> Interval {
    date(day).parse().unwrap()
}
