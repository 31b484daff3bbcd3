//! A model-based test of incremental loads.
//!
//! A history is a random sequence of source changes, runs, crashes, edits and changes by other
//! tools. It often follows the commands that errors and warnings suggest. After each step, the
//! target has the rows of an in-memory model. A command may only fail if the history explains its
//! error, and the failed run must then have changed nothing.
//!
//! `RUNI_HISTORY_STEPS` sets the number of steps per target, and `RUNI_HISTORY_SEED` the seed of the
//! first history. The targets marked `#[ignore]` are run by
//! `tests/oracles/databases/test_histories.py`.

mod generator;
mod model;
mod regressions;
mod steps;
mod target;
mod workspace;

use generator::Generator;
use model::Model;
use std::panic::{AssertUnwindSafe, catch_unwind};
use steps::{Command, Crash, DAYS, Foreign, Settings, Source, Step, Storage, Workload};
use workspace::{Failure, Report, Workspace};

/// The error of a run whose journal another one has to complete.
const INCOMPLETE_COMMIT: &str = "E0815";

#[test]
fn delta() {
    check_histories(Storage::Delta);
}

#[test]
fn sqlite() {
    check_histories(Storage::Sqlite);
}

#[test]
fn parquet_partitions() {
    check_histories(Storage::Parquet);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn postgres() {
    check_histories(Storage::Postgres);
}

#[test]
#[ignore = "needs MariaDB"]
fn mariadb() {
    check_histories(Storage::MariaDb);
}

#[test]
#[ignore = "needs the DuckDB CLI"]
fn duckdb() {
    check_histories(Storage::DuckDb);
}

fn check_histories(storage: Storage) {
    let variable = |name: &str, default: u64| -> u64 {
        std::env::var(name).map_or(default, |text| text.parse().unwrap())
    };
    let wanted = variable("RUNI_HISTORY_STEPS", 60) as usize;
    let mut seed = variable("RUNI_HISTORY_SEED", 0);
    let workloads = storage.workloads();

    let mut steps = 0;
    while steps < wanted {
        // The offset lets a short run cover other workloads on each target.
        let index = (seed as usize).wrapping_add(4 * storage as usize) % workloads.len();
        let mut history = History::new(storage, workloads[index]);

        let played = catch_unwind(AssertUnwindSafe(|| history.play_random(seed)));
        assert!(
            played.is_ok(),
            "this history fails; repeat it with RUNI_HISTORY_SEED={seed} RUNI_HISTORY_STEPS=1\n\
             {storage:?}, {:?}\n{}",
            workloads[index],
            history.log.join("\n")
        );

        steps += history.steps;
        seed = seed.wrapping_add(1);
    }
}

/// A workspace and its model, which take the same steps.
struct History {
    workspace: Workspace,
    model: Model,
    steps: usize,
    /// The steps and their results.
    log: Vec<String>,
    /// The ways to continue that the last step has suggested.
    suggestions: Vec<Vec<Step>>,
}

impl History {
    fn new(storage: Storage, workload: Workload) -> Self {
        Self {
            workspace: Workspace::new(storage, workload),
            model: Model::new(storage, workload),
            steps: 0,
            log: Vec::new(),
            suggestions: Vec::new(),
        }
    }

    fn play_random(&mut self, seed: u64) {
        let mut generator = Generator::new(seed);
        let complete_run = Step::Run(self.model.workload.complete_run());
        for _ in 0..DAYS {
            let version = generator.new_row(&self.model);
            self.play(&[Step::Insert(version)]);
        }
        self.play(&[complete_run, Step::Foreign(Foreign::BackUp)]);

        let length = self.steps + 8 + generator.below(20);
        while self.steps < length {
            let steps = if !self.suggestions.is_empty() && generator.chance(70) {
                let choice = generator.below(self.suggestions.len());
                self.suggestions.swap_remove(choice)
            } else {
                vec![generator.step(&self.model)]
            };
            self.play(&steps);
        }
        self.play(&[complete_run]);
    }

    fn play(&mut self, steps: &[Step]) {
        for step in steps {
            self.steps += 1;
            self.log.push(format!("{:3}. {step:?}", self.steps));
            self.suggestions.clear();

            self.take(*step);
            assert_eq!(self.workspace.rows(), self.model.rows());
        }
    }

    fn take(&mut self, step: Step) {
        let Self {
            workspace, model, ..
        } = self;

        match step {
            Step::Insert(version) | Step::Update(version) | Step::LateCommit(version) => {
                model.versions.push(version);
                workspace.commit(version, &model.source_rows());
            }
            Step::Edit(settings) => {
                model.settings = settings;
                workspace.edit(settings);
            }
            Step::Foreign(foreign) => {
                model.apply(foreign);
                workspace.target.apply(&workspace.fixture, foreign);
                if matches!(foreign, Foreign::Rename) {
                    workspace.edit(model.settings);
                }
            }
            Step::Widen => {
                model.widen();
                workspace.widen();
            }
            Step::MaskRows => {
                model.mask_rows();
                workspace.mask_rows();
            }
            Step::AdoptAtRisk => {
                let report = workspace.run(Command::Adopt, None);
                self.log.push(format!("       {report:?}"));
                self.run(Command::FullRefresh, None);
            }
            Step::Run(command) => self.run(command, None),
            Step::Crash(command, crash) => self.run(command, Some(crash)),
        }
    }

    fn run(&mut self, command: Command, crash: Option<Crash>) {
        self.workspace.recover();
        let before = self.workspace.rows();
        if let Some(outcomes) = self.model.journal.take() {
            self.log.push("       recovered".to_owned());
            self.model.settle(outcomes, &before);
        }

        let report = self.workspace.run(command, crash);
        self.log.push(format!("       {report:?}"));

        match (&report.failure, crash) {
            (Some(failure), Some(crash)) if failure.code == INCOMPLETE_COMMIT => {
                self.check_crash(command, crash, failure, &report);
            }
            _ => {
                self.check_report(command, &report, &before);
                self.collect_suggestions(command, &report);
            }
        }
    }

    fn check_report(&mut self, command: Command, report: &Report, before: &[String]) {
        let model = &mut self.model;
        let has_exact_counts = model.has_exact_counts();
        let days = match report.failure {
            Some(_) => report.loaded.clone(),
            None => model.requested(command, &report.loaded),
        };

        model.check_permitted(command, &report.loaded);
        let outcomes = model.outcomes(command, &days, warns_of_older_code(report));
        model.settle(outcomes, &self.workspace.rows());

        if let Some(Failure { day, code, message }) = &report.failure {
            model.check_error(command, *day, code, message);
        } else {
            let hides_older_days = model.has_older_days(command) && !report.names_older_days;
            assert!(!hides_older_days, "no warning about days of older code");

            let is_skipped = report.loaded.is_empty() && model.workload.source != Source::Days;
            assert!(!is_skipped || command == Command::Run, "it has not run");
        }

        if has_exact_counts {
            let expected = model.changes(command, before, report.changes);
            assert_eq!(report.changes, expected);
        }
    }

    /// The first run of a command crashes, so there are no others.
    fn check_crash(&mut self, command: Command, crash: Crash, failure: &Failure, report: &Report) {
        let model = &mut self.model;
        model.check_permitted(command, &[failure.day]);
        let outcomes = model.outcomes(command, &[failure.day], warns_of_older_code(report));

        if crash.is_after_commit {
            model.settle(outcomes.clone(), &self.workspace.rows());
        }
        if crash.loses_journal {
            std::fs::remove_dir_all(self.workspace.fixture.path(".runi")).unwrap();
        } else {
            model.journal = Some(outcomes);
        }
    }

    /// Finds the commands and options that the messages of `command` have in backticks.
    fn collect_suggestions(&mut self, command: Command, report: &Report) {
        let error = report.failure.iter().map(|failure| &failure.message);
        for message in error.chain(&report.notices) {
            for quoted in message.split('`').skip(1).step_by(2) {
                let steps = self.suggested_steps(command, message, quoted);
                self.suggestions.extend(steps);
            }
        }
    }

    fn suggested_steps(&self, failed: Command, message: &str, quoted: &str) -> Option<Vec<Step>> {
        let steps = match quoted {
            "runi run load --full-refresh" => vec![Step::Run(Command::FullRefresh)],
            "--adopt" if message.contains("may duplicate") => vec![Step::AdoptAtRisk],
            "--adopt" | "runi run load --adopt" => vec![Step::Run(Command::Adopt)],
            "--force" => vec![Step::Run(match failed {
                Command::Backfill { first, last, .. } => Command::Backfill {
                    first,
                    last,
                    is_forced: true,
                },
                _ => Command::Force,
            })],
            "allow_empty=true" => {
                let settings = Settings {
                    allows_empty: true,
                    ..self.model.settings
                };
                vec![Step::Edit(settings), Step::Run(failed)]
            }
            _ if quoted.starts_with("runi table widen ") => vec![Step::Widen, Step::Run(failed)],
            // It refuses rows that their state may not describe.
            "runi table mask load" if self.model.is_disturbed() => return None,
            "runi table mask load" => vec![Step::MaskRows, Step::Run(failed)],
            _ => {
                let is_command = quoted.starts_with("runi ") || quoted.starts_with("--");
                assert!(!is_command, "no step follows `{quoted}`");
                return None;
            }
        };
        Some(steps)
    }
}

fn warns_of_older_code(report: &Report) -> bool {
    let mut notices = report.notices.iter();
    notices.any(|notice| notice.contains("an earlier version of the scenario"))
}
