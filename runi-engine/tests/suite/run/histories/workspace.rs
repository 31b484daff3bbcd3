//! The workspace of a history: its sources, its scenario, and the runs of `runi run`.

use super::model::Day;
use super::steps::{
    Command, Crash, DAYS, MIN_AMOUNT, Mask, Mode, Settings, Source, Storage, Version, Workload,
};
use super::target::Target;
use crate::run::support::Fixture;
use runi_connectors::delta::MaintenanceTask;
use runi_connectors::{ConnectorSettings, DatabaseLogin, all_connectors};
use runi_engine::run::{MaskingMode, RunOptions, mask_stored_rows};
use runi_engine::runner::{BackfillNotice, IntervalRange, Runner, RunnerEvent, RunnerRequest};
use runi_io::StorageError;
use runi_io::connector::Connectors;
use runi_io::dataset::Resolution;
use runi_io::secret::{GivenSecret, SecretOrigin};
use runi_io::sink::{
    CommitOutcome, DynSink, PreparedCommit, SinkSpec, SinkWriter, TransactionalSink,
};
use runi_model::interval::Interval;
use runi_model::ir::Pipeline;
use runi_model::record::{RowChanges, RunStatus};
use std::sync::Arc;
use zeroize::Zeroizing;

const HEADER: &str = "id,revision,day,amount,email\n";

/// What one command has done.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// The runs that have succeeded, in order.
    pub(super) loaded: Vec<Day>,
    /// The total of these runs.
    pub(super) changes: RowChanges,
    pub(super) notices: Vec<String>,
    pub(super) names_older_days: bool,
    /// The run that has ended the command.
    pub(super) failure: Option<Failure>,
}

#[derive(Debug)]
pub(super) struct Failure {
    pub(super) day: Day,
    pub(super) code: &'static str,
    pub(super) message: String,
}

pub(super) struct Workspace {
    pub(super) fixture: Fixture,
    pub(super) target: Target,
    workload: Workload,
    settings: Settings,
    pipelines: Vec<Pipeline>,
}

impl Workspace {
    /// A workspace with empty sources.
    pub(super) fn new(storage: Storage, workload: Workload) -> Self {
        let mut workspace = Self {
            fixture: Fixture::new(&[]),
            target: Target::new(storage, workload),
            workload,
            settings: Settings::default(),
            pipelines: Vec::new(),
        };

        let fixture = &workspace.fixture;
        if let Some(url) = workspace.target.server_url() {
            let manifest = fixture.text("Runi.toml");
            let connection = format!("[env.dev.connections.shop]\nurl = \"{url}\"\n");
            fixture.write("Runi.toml", format!("{manifest}\n{connection}"));
        }
        match workload.source {
            Source::Cursor => workspace.change_source_table(
                "create table items (id integer primary key, revision integer not null, \
                 day text not null, amount integer not null, email text not null)",
            ),
            Source::NewFiles => fixture.write("in/0.csv", HEADER),
            Source::Days | Source::Snapshot => {
                for day in 1..=DAYS {
                    fixture.write(&format!("in/{}.csv", date(day)), HEADER);
                }
            }
        }

        workspace.edit(Settings::default());
        workspace
    }

    pub(super) fn rows(&self) -> Vec<String> {
        self.target.rows(&self.fixture)
    }

    /// Commits a version to the source, which then has the `current` ones.
    pub(super) fn commit(&self, version: Version, current: &[Version]) {
        match self.workload.source {
            Source::Cursor => {
                let values = csv_line(version).trim_end().replace(',', "', '");
                self.change_source_table(&format!("replace into items values ('{values}')"));
            }
            Source::NewFiles => {
                let path = format!("in/{:05}.csv", version.revision);
                let line = csv_line(version);
                self.fixture.write(&path, format!("{HEADER}{line}"));
            }
            Source::Days | Source::Snapshot => {
                let path = format!("in/{}.csv", date(version.day()));
                let of_day = current.iter().filter(|row| row.day() == version.day());
                let lines: String = of_day.copied().map(csv_line).collect();
                self.fixture.write(&path, format!("{HEADER}{lines}"));
            }
        }
    }

    fn change_source_table(&self, statement: &str) {
        let database = rusqlite::Connection::open(self.fixture.path("source.db")).unwrap();
        database.execute_batch(statement).unwrap();
    }

    /// Writes and compiles the scenario and its contracts.
    pub(super) fn edit(&mut self, settings: Settings) {
        self.settings = settings;
        self.fixture
            .write("contracts/item.contract", self.contracts());
        self.fixture.write("features/load.dsl", self.feature());
        self.pipelines = self.fixture.pipelines();
    }

    fn contracts(&self) -> String {
        let code = self.settings.code;
        let key = if code.has_wide_key { "id, day" } else { "id" };
        let ty = if code.has_wide_type { "int64" } else { "int32" };
        let (label, mask) = match code.mask {
            Mask::None => ("", ""),
            Mask::Hash => (" @pii(email)", " @mask(hash)"),
            Mask::Redact => (" @pii(email)", " @mask(redact)"),
        };

        let source_key = match (self.workload.source, self.workload.mode) {
            (Source::NewFiles, Mode::Merge) => {
                format!("  @key({key}, duplicates=keep_last, order=revision)\n")
            }
            (Source::Cursor, _) | (_, Mode::Merge) => format!("  @key({key})\n"),
            _ => String::new(),
        };
        let sink_key = match self.workload.mode {
            Mode::Merge => format!("  @key({key})\n"),
            _ => String::new(),
        };

        let fields = format!(
            "  id int64 @required\n  revision int64 @required\n  day date @required\n  \
             amount {ty} @required\n  email string @required{label}"
        );
        format!(
            "Contract: Item\n{source_key}{fields}\n\nContract: Stored\n{sink_key}{fields}{mask}\n"
        )
    }

    fn feature(&self) -> String {
        let source = match self.workload.source {
            Source::Cursor => r#"type=sqlite, path="source.db", table=items, since=revision"#,
            Source::NewFiles => r#"type=csv, path="in/*.csv", since=last"#,
            Source::Days => r#"type=csv, path="in/${start}.csv""#,
            Source::Snapshot => r#"type=csv, path="in/*.csv""#,
        };
        let mut lines = vec![format!("@source({source}, contract=Item) as src")];

        if self.workload.source == Source::Days {
            lines.push("@interval(day)".to_owned());
        }
        if self.settings.code.has_filter {
            lines.push("@step(name=Large)".to_owned());
            lines.push(format!("  @do keep where amount >= {MIN_AMOUNT}"));
        }

        let mut sink = self.target.sink_arguments();
        if self.settings.allows_empty {
            sink += ", allow_empty=true";
        }
        lines.push(format!("@sink({sink}, name=dst, contract=Stored)"));

        format!(
            "Feature: Load\n\nScenario: Load\n  {}\n",
            lines.join("\n  ")
        )
    }

    /// New connectors, which share no cache or connection with those of earlier commands.
    fn connectors(&self) -> Connectors {
        let mut settings = ConnectorSettings::new(self.fixture.root().to_owned());
        if let Some(url) = self.target.server_url() {
            let login = DatabaseLogin {
                url,
                password: None,
            };
            settings.connections.insert("shop".to_owned(), login);
        }
        all_connectors(&settings)
    }

    /// Completes the commits of crashed runs, as each command does first.
    pub(super) fn recover(&self) {
        let swept = runi_io::commit::sweep(self.fixture.root(), &self.connectors()).unwrap();
        let commits = swept.commits;
        assert!(
            commits.conflicts.is_empty() && commits.unfinished.is_empty(),
            "{commits:?}"
        );
    }

    pub(super) fn widen(&self) {
        let binding = self.pipelines[0].sinks[0].contract.as_ref().unwrap();
        let task = MaintenanceTask::Widen(&binding.contract);
        self.fixture.maintain(&self.target.directory(), task);
    }

    pub(super) fn mask_rows(&self) {
        let options = self.options(Command::Run, None);
        mask_stored_rows(&self.pipelines[0], &options, MaskingMode::Apply).unwrap();
    }

    pub(super) fn run(&self, command: Command, crash: Option<Crash>) -> Report {
        let options = self.options(command, crash);
        let request = RunnerRequest {
            range: match command {
                Command::Backfill { first, last, .. } => IntervalRange {
                    start: Some(interval(first)),
                    end: Some(interval(last)),
                },
                _ => IntervalRange::default(),
            },
            now: interval(DAYS + 1).start() + 3600,
            ..RunnerRequest::default()
        };

        let mut report = Report::default();
        let runner = Runner::new(&self.pipelines, &options, &request).unwrap();
        let summary = runner.run(&mut |event| {
            if let RunnerEvent::Notice { notice, .. } = event {
                report.names_older_days |= matches!(notice, BackfillNotice::OlderCode { .. });
            }
        });

        for outcome in summary.runs {
            assert!(outcome.log_error.is_none(), "{:?}", outcome.log_error);
            let record = outcome.record;
            let interval = record.interval.as_ref();
            let day = (1..=DAYS).find(|day| interval == Some(&date(*day)));
            report.notices.extend(record.notices);

            if let Some(error) = outcome.error {
                report.failure = Some(Failure {
                    day,
                    code: error.code(),
                    message: error.to_string(),
                });
                continue;
            }

            assert_eq!(record.status, RunStatus::Succeeded);
            let changes = record.changes.get("dst").copied().unwrap_or_default();
            report.changes.inserted += changes.inserted;
            report.changes.updated += changes.updated;
            report.changes.deleted += changes.deleted;
            report.loaded.push(day);
        }
        report
    }

    fn options(&self, command: Command, crash: Option<Crash>) -> RunOptions {
        let mut connectors = self.connectors();
        if let Some(crash) = crash {
            connectors = connectors.map_sinks(|inner| Arc::new(CrashingSink { inner, crash }));
        }

        let key = Zeroizing::new(self.settings.mask_key_bytes().to_vec());
        let key = SecretOrigin::Given(GivenSecret::new(key));
        let references = self.pipelines[0].secrets();

        RunOptions {
            force: match command {
                Command::Backfill { is_forced, .. } => is_forced,
                _ => command == Command::Force,
            },
            resolution: match command {
                Command::FullRefresh => Resolution::FullRefresh,
                Command::Adopt => Resolution::Adopt,
                _ => Resolution::Strict,
            },
            secrets: references
                .map(|reference| (reference.clone(), key.clone()))
                .collect(),
            ..RunOptions::new(self.fixture.root(), "test", connectors)
        }
    }
}

fn date(day: i64) -> String {
    format!("2026-01-{day:02}")
}

fn interval(day: i64) -> Interval {
    date(day).parse().unwrap()
}

fn csv_line(version: Version) -> String {
    let Version {
        id,
        revision,
        amount,
    } = version;
    let (day, email) = (date(version.day()), version.email());
    format!("{id},{revision},{day},{amount},{email}\n")
}

/// Fails in phase two, which leaves the journal and the staged files behind, as a kill does.
#[derive(Debug)]
struct CrashingSink {
    inner: Arc<DynSink>,
    crash: Crash,
}

impl TransactionalSink for CrashingSink {
    type Prepared = PreparedCommit;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter>, StorageError> {
        self.inner.begin(spec)
    }

    fn commit(&self, prepared: Vec<PreparedCommit>) -> Vec<Result<CommitOutcome, StorageError>> {
        let outputs = prepared.len();
        if self.crash.is_after_commit {
            for result in self.inner.commit(prepared) {
                result.unwrap();
            }
        }

        let error = || StorageError::io("write", "target")(std::io::Error::other("crashed"));
        (0..outputs).map(|_| Err(error())).collect()
    }
}
