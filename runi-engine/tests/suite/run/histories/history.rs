//! Takes the steps of a history in a workspace and in its model, and compares the two.

use super::crash::INCOMPLETE_COMMIT;
use super::model::Model;
use super::report::{Check, Failure, Report, Violation, require};
use super::steps::{Command, Crash, DAYS, Edit, Foreign, Step, Version};
use super::suggestions::{self, Suggestion};
use super::workload::Workload;
use super::workspace::Workspace;
use runi_io::dataset::Resolution;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// How many errors in a row a user can be expected to resolve.
const MAX_REPAIRS: usize = 10;

pub(super) struct FailedHistory {
    /// Up to the one that has failed.
    pub(super) steps: Vec<Step>,
    pub(super) violation: Violation,
    log: Vec<String>,
}

impl fmt::Display for FailedHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Violation { rule, evidence } = &self.violation;
        let log = self.log.join("\n");
        write!(f, "{log}\nthis breaks the rule that {rule}: {evidence}")
    }
}

/// Plays a history until it fails. Also returns the number of steps that were possible.
pub(super) fn play(workload: Workload, steps: &[Step]) -> (usize, Option<FailedHistory>) {
    let mut history = History::new(workload);
    let mut taken = 0;

    for (index, step) in steps.iter().enumerate() {
        let result = catch_unwind(AssertUnwindSafe(|| {
            if !history.is_possible(*step) {
                return Ok(());
            }
            taken += 1;
            history.log.push(format!("{taken:3}. {step:?}"));
            history.take(*step)
        }));

        let checked = result.unwrap_or_else(|panic| {
            let message = panic.downcast_ref::<String>().map(String::as_str);
            let message = message.or_else(|| panic.downcast_ref::<&str>().copied());
            Err(Violation::new("nothing panics", message))
        });
        if let Err(violation) = checked {
            let failure = FailedHistory {
                steps: steps[..=index].to_vec(),
                violation,
                log: history.log,
            };
            return (taken, Some(failure));
        }
    }
    (taken, None)
}

struct History {
    workload: Workload,
    workspace: Workspace,
    model: Model,
    /// The steps and their results.
    log: Vec<String>,
    /// The error of the previous step.
    failure: Option<Failure>,
    /// The ways to continue that the previous step has suggested.
    suggestions: Vec<Suggestion>,
}

impl History {
    fn new(workload: Workload) -> Self {
        Self {
            workload,
            workspace: Workspace::new(workload),
            model: Model::new(workload),
            log: Vec::new(),
            failure: None,
            suggestions: Vec::new(),
        }
    }

    fn is_possible(&self, step: Step) -> bool {
        match step {
            Step::Follow(_) => !self.suggestions.is_empty(),
            Step::RunReader { .. } => self.workload.has_reader(),
            Step::Foreign(table, foreign) => {
                (!foreign.needs_backup() || self.model.has_backup(table))
                    && self.workspace.has_table(table)
            }
            _ => true,
        }
    }

    fn take(&mut self, step: Step) -> Check {
        if !matches!(step, Step::Follow(_)) {
            self.failure = None;
            self.suggestions.clear();
        }

        match step {
            Step::Write(version) => {
                self.model.write(version);
                self.workspace.write(version, true);
            }
            Step::WriteInvalid(version) => self.workspace.write(version, false),
            Step::Undo(id) => {
                if let Some(earlier) = self.model.undo(id) {
                    self.workspace.write(earlier, true);
                }
            }
            Step::Touch => self.workspace.touch(),
            Step::Edit(edit) => self.edit(edit),
            Step::DeleteLocalState => {
                self.model.lose_journal();
                self.workspace.delete_local_state();
            }
            Step::Run(command) => self.run(command, None)?,
            Step::Crash(command, crash) => self.run(command, Some(crash))?,
            Step::RefreshWithoutFile => self.refresh_without_file()?,
            Step::Replay(version) => self.replay(version)?,
            Step::RunReader { is_backfill } => self.run_reader(is_backfill)?,
            Step::Foreign(table, foreign) => self.change_table(table, foreign)?,
            Step::Follow(choice) => self.follow(choice)?,
            Step::Converge(choice) => self.converge(choice)?,
        }
        Ok(())
    }

    fn note(&mut self, event: impl fmt::Debug) {
        self.log.push(format!("       {event:?}"));
    }

    fn note_report(&mut self, report: &Report) {
        for (verb, runs) in [("loaded", &report.loaded), ("fresh", &report.fresh)] {
            let lines = runs.iter().map(|run| format!("       {verb}: {run:?}"));
            self.log.extend(lines);
        }
        if let Some(failure) = &report.failure {
            self.note(failure);
        }
    }

    fn edit(&mut self, edit: Edit) {
        self.model.edit(edit);
        self.workspace.edit(edit);
    }

    fn change_table(&mut self, table: usize, foreign: Foreign) -> Check {
        self.model.change_table(table, foreign);
        self.workspace.change_table(table, foreign);
        self.model.observe(&self.workspace.rows())
    }

    /// Completes the commit of a crashed run, so that the model can check it on its own.
    fn recover(&mut self) -> Check {
        if !self.model.has_journal() {
            return Ok(());
        }

        let problems = self.workspace.recover();
        self.note(("recovered", &problems));
        self.model.recover(&problems)?;
        self.model.observe(&self.workspace.rows())
    }

    fn run(&mut self, command: Command, crash: Option<Crash>) -> Check {
        self.recover()?;
        let before = self.model.rows();
        let report = self.workspace.run(command, crash);
        self.note_report(&report);
        self.model.run(command, &report)?;

        let after = self.workspace.rows();
        if let Some(failure) = &report.failure
            && crash.is_some()
            && failure.code == INCOMPLETE_COMMIT
        {
            self.model.crash(command, &report, &failure.run)?;
            return self.model.observe(&after);
        }

        self.model.observe(&after)?;
        self.model.check_counts(command, &report, &before)?;
        match &report.failure {
            Some(failure) => self.model.check_error(command, failure)?,
            None => self.model.complete(command, &report)?,
        }

        self.suggestions = suggestions::collect(command, &report)?;
        self.failure = report.failure;
        Ok(())
    }

    fn refresh_without_file(&mut self) -> Check {
        let Some(version) = self.model.row_of_known_file() else {
            return Ok(());
        };
        let command = Command {
            only: Some(0),
            resolution: Resolution::FullRefresh,
            ..self.workload.complete_run()
        };
        let report = self.workspace.run_without_file(command, version);
        self.note_report(&report);

        let is_refused = report.failure.as_ref().is_some_and(|it| it.code == "E0870");
        require(is_refused, "a full refresh needs all files", &report)?;
        self.model.observe(&self.workspace.rows())
    }

    fn replay(&mut self, version: Version) -> Check {
        self.recover()?;
        let report = self.workspace.replay(version);
        self.note_report(&report);

        if !report.loaded.is_empty() {
            self.model.replay(version)?;
        }
        self.model.observe(&self.workspace.rows())?;
        match &report.failure {
            Some(failure) => self.model.check_error(Command::default(), failure),
            None => Ok(()),
        }
    }

    fn run_reader(&mut self, is_backfill: bool) -> Check {
        self.recover()?;
        let mut command = Command {
            range: is_backfill.then_some((1, DAYS)),
            ..Command::default()
        };
        let mut report = self.workspace.run_reader(command);
        self.note_report(&report);

        let is_new_writer = |failure: &Failure| failure.message.contains("allow_new_writer");
        if report.failure.as_ref().is_some_and(is_new_writer) && self.model.was_renamed() {
            command.resolution = Resolution::Adopt;
            report = self.workspace.run_reader(command);
            self.note_report(&report);
        }

        let summary = self.workspace.summary_rows();
        self.model.check_reader(command, &report, &summary)
    }

    fn follow(&mut self, choice: usize) -> Check {
        let suggestion = self.suggestions[choice % self.suggestions.len()];
        let earlier = self.failure.take();
        self.note(suggestion);

        let command = match suggestion {
            // Adopting would declare that rows with another key or mask match the scenario, which
            // Runi cannot verify without their state.
            Suggestion::Run(command)
                if command.resolution == Resolution::Adopt && self.model.has_hidden_conflict() =>
            {
                return self.run_at_risk(command, earlier.as_ref());
            }
            Suggestion::RunAtRisk(command) => return self.run_at_risk(command, earlier.as_ref()),
            Suggestion::Run(command) => command,
            Suggestion::Edit(edit, command) => {
                self.edit(edit);
                command
            }
            Suggestion::Widen(command) => {
                self.workspace.widen();
                self.model.widen();
                command
            }
            Suggestion::MaskRows(writer, command) => {
                if let Err(error) = self.workspace.mask_rows(writer) {
                    self.note(error.to_string());
                    self.model.check_refused_masking(&error.to_string())?;
                    return self.refresh_all();
                }
                self.model.mask_rows();
                self.model.observe(&self.workspace.rows())?;
                command
            }
        };

        self.run(command, None)?;
        check_resolved(earlier.as_ref(), self.failure.as_ref())
    }

    /// The user has accepted wrong rows, so the model only knows them again after a full refresh.
    fn run_at_risk(&mut self, command: Command, earlier: Option<&Failure>) -> Check {
        let report = self.workspace.run(command, None);
        self.note_report(&report);
        check_resolved(earlier, report.failure.as_ref())?;

        self.refresh_all()
    }

    fn refresh_all(&mut self) -> Check {
        let command = Command {
            resolution: Resolution::FullRefresh,
            ..self.workload.complete_run()
        };
        self.note(command);

        let before = self.workspace.rows();
        let mut report = self.workspace.run(command, None);
        self.note_report(&report);

        let failure = report.failure.as_ref();
        if failure.is_some_and(Failure::is_all_quarantined) && self.workload.can_replay() {
            let is_unchanged = self.workspace.rows() == before;
            require(is_unchanged, "a rejected refresh keeps the rows", failure)?;
            self.edit(Edit::AllowEmpty);
            report = self.workspace.run(command, None);
            self.note_report(&report);
        }

        let succeeds = report.failure.is_none();
        require(succeeds, "a full refresh succeeds", &report.failure)?;

        self.model.run(command, &report)?;
        self.model.observe(&self.workspace.rows())?;
        self.model.check_counts(command, &report, &before)?;
        self.failure = None;
        self.suggestions.clear();
        Ok(())
    }

    fn converge(&mut self, choice: usize) -> Check {
        for _ in 0..MAX_REPAIRS {
            if self.failure.is_none() {
                self.run(self.workload.complete_run(), None)?;
            }
            if self.failure.is_none() {
                return Ok(());
            }

            if self.suggestions.is_empty() {
                // The message asks to undo an edit, or to alter the table.
                self.refresh_all()?;
            } else {
                self.follow(choice)?;
            }
        }
        let rule = "the suggestions lead to a successful run";
        Err(Violation::new(rule, &self.failure))
    }
}

fn check_resolved(earlier: Option<&Failure>, now: Option<&Failure>) -> Check {
    let is_repeated = earlier.zip(now).is_some_and(|(earlier, now)| {
        earlier.run.writer == now.run.writer && earlier.message == now.message
    });
    require(!is_repeated, "a suggestion resolves its error", now)
}
