//! What runs, replays, crashes and their recovery do to the tables.

use super::contents::{Contents, Delivery, Load, Origin};
use super::{Disturbance, Model};
use crate::run::histories::report::{Check, Report, Run, Violation, require};
use crate::run::histories::steps::{Command, Version};
use crate::run::histories::workload::{Source, Storage, Topology};
use runi_io::dataset::Resolution;
use std::collections::BTreeMap;

/// What Runi has reported about a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    Loaded,
    /// The table must already be as after a load.
    Fresh,
    Crashed,
}

impl Model {
    /// Applies the runs of a command that have succeeded or were skipped.
    pub(in crate::run::histories) fn run(&mut self, command: Command, report: &Report) -> Check {
        self.counts_may_be_unknown = self.disturbance != Disturbance::None;
        if self.workload.topology == Topology::Twins && command.only == Some(1) {
            self.allow_twin_to_continue();
        }
        if command.is_full_refresh() && !report.loaded.is_empty() {
            self.check_refreshed_days(command, report)?;
            self.used_settings.clear();
            self.disturbance = Disturbance::None;
        }

        for (index, run) in report.loaded.iter().enumerate() {
            self.apply_run(command, run, index == 0, Ending::Loaded)?;
        }
        for run in &report.fresh {
            self.apply_run(command, run, false, Ending::Fresh)?;
        }
        Ok(())
    }

    /// Applies the run that has crashed, after those of the `report`.
    pub(in crate::run::histories) fn crash(
        &mut self,
        command: Command,
        report: &Report,
        run: &Run,
    ) -> Check {
        self.is_journal_outdated = false;
        self.apply_run(command, run, report.loaded.is_empty(), Ending::Crashed)
    }

    pub(in crate::run::histories) fn replay(&mut self, version: Version) -> Check {
        let run = Run {
            day: (self.workload.source == Source::Days).then(|| self.workload.arrival(version)),
            ..Run::default()
        };
        let mut load = self.empty_load(Command::default(), &run, false);
        load.deliveries.push(Delivery {
            origin: Origin::Replay,
            ..load.deliver(version)
        });

        self.apply(Ending::Loaded, |_, _| vec![load.clone()])
    }

    pub(in crate::run::histories) fn has_journal(&self) -> bool {
        self.candidates().any(|it| it.pending.is_some())
    }

    /// Completes the commit in the journal. Only a change by another tool may prevent that.
    pub(in crate::run::histories) fn recover(&mut self, problems: &[String]) -> Check {
        let (workload, may_fail) = (self.workload, self.is_journal_outdated);
        for table in &mut self.tables {
            let mut candidates = Vec::new();
            for stored in &table.candidates {
                if let Some(load) = &stored.pending {
                    candidates.push(stored.after(workload, load));
                }
                if may_fail || stored.pending.is_none() {
                    candidates.push(stored.with_pending(None));
                }
            }
            table.set_candidates(candidates);
        }

        let holds = may_fail || problems.is_empty();
        require(holds, "recovery completes a commit", problems)
    }

    pub(in crate::run::histories) fn lose_journal(&mut self) {
        // Only a single table commits in one step.
        let is_atomic = self.tables.len() == 1 && self.workload.storage != Storage::Parquet;
        if self.has_journal() && !is_atomic {
            self.disturbance = Disturbance::Present;
        }

        for table in &mut self.tables {
            let stored = table.candidates.iter();
            let candidates: Vec<Contents> = stored.map(|it| it.with_pending(None)).collect();
            table.set_candidates(candidates);
        }
    }

    /// If the first twin was renamed and the second has no rows, nothing tells which of the two is
    /// the new name. The rows are the same once both have run.
    fn allow_twin_to_continue(&mut self) {
        let is_renamed = self.settings.names.is_scenario_renamed;
        let is_orphan = |old: &Delivery| {
            old.writer == 0 && old.settings.names.is_scenario_renamed != is_renamed
        };

        for table in &mut self.tables {
            let mut continued = table.candidates.clone();
            continued.retain(|stored| stored.deliveries.iter().all(is_orphan));
            for delivery in continued.iter_mut().flat_map(|it| &mut it.deliveries) {
                delivery.writer = 1;
            }

            continued.append(&mut table.candidates);
            table.set_candidates(continued);
        }
    }

    /// Whether a run could delete the last row of a table.
    pub(super) fn would_empty(&self, command: Command, run: &Run) -> bool {
        let workload = self.workload;
        let empty = self.empty_load(command, run, false);

        self.candidates().any(|stored| {
            let loads = self.possible_loads(stored, &empty, command);
            let mut results = loads.iter().map(|load| stored.after(workload, load));
            stored.has_rows(workload) && results.any(|after| !after.has_rows(workload))
        })
    }

    fn apply_run(&mut self, command: Command, run: &Run, is_first: bool, ending: Ending) -> Check {
        let empty = self.empty_load(command, run, is_first);
        self.apply(ending, |model, stored| {
            model.possible_loads(stored, &empty, command)
        })
    }

    /// Replaces each candidate with the results of its `loads` that break no rule.
    fn apply(&mut self, ending: Ending, loads: impl Fn(&Self, &Contents) -> Vec<Load>) -> Check {
        let mut next = Vec::new();
        for table in &self.tables {
            let mut candidates = Vec::new();
            let mut violation = None;
            for stored in &table.candidates {
                for load in loads(self, stored) {
                    let after = stored.after(self.workload, &load);
                    match self.check_load(stored, &load, &after, ending) {
                        Err(found) => violation = Some(found),
                        Ok(()) if ending == Ending::Crashed => {
                            candidates.push(stored.with_pending(Some(load.clone())));
                            candidates.push(after.with_pending(Some(load)));
                        }
                        Ok(()) => candidates.push(after),
                    }
                }
            }

            if let Some(violation) = violation.filter(|_| candidates.is_empty()) {
                return Err(violation);
            }
            next.push(candidates);
        }

        for (table, candidates) in self.tables.iter_mut().zip(next) {
            table.set_candidates(candidates);
        }
        self.used_settings.push(self.settings);
        Ok(())
    }

    fn empty_load(&self, command: Command, run: &Run, is_first: bool) -> Load {
        let batch = match self.workload.source {
            Source::Days => run.day.unwrap_or_default(),
            Source::Upstream => self.versions.len() as i64,
            // A batch with a checkpoint is only ever repeated for another table.
            Source::Cursor | Source::NewFiles if self.tables.len() > 1 => {
                self.versions.len() as i64
            }
            Source::Cursor | Source::NewFiles | Source::Snapshot => 0,
        };
        let warns = |notice: &String| notice.contains("an earlier version of the scenario");

        Load {
            writer: run.writer,
            batch,
            settings: self.settings,
            clears_table: is_first && command.is_full_refresh(),
            announces_older_code: command.resolution == Resolution::Adopt
                || run.notices.iter().any(warns),
            adopts_days: command.resolution == Resolution::Adopt
                && self.workload.source == Source::Days,
            undone: self.undone.clone(),
            ..Load::default()
        }
    }

    /// What the source of a load has now.
    fn source_rows(&self, load: &Load) -> Vec<Version> {
        let workload = self.workload;
        let mut versions = self.versions.clone();
        versions.retain(|version| {
            workload.source_of_row(*version) == workload.source_of_writer(load.writer)
                && (workload.source != Source::Days || workload.arrival(*version) == load.batch)
        });
        if workload.source == Source::NewFiles {
            return versions;
        }

        let by_id = versions.into_iter().map(|version| (version.id, version));
        by_id.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// The ways in which a run may fill an `empty` load.
    fn possible_loads(&self, stored: &Contents, empty: &Load, command: Command) -> Vec<Load> {
        let versions = self.source_rows(empty).into_iter();
        let complete = Load {
            deliveries: versions.map(|version| empty.deliver(version)).collect(),
            ..empty.clone()
        };
        let partial = |deliveries: Vec<Delivery>| Load {
            deliveries,
            is_partial: true,
            ..empty.clone()
        };

        let mut own = stored.deliveries.clone();
        own.retain(|old| empty.covers(self.workload, old) && !empty.clears_table);
        match self.workload.source {
            Source::Cursor | Source::NewFiles if !empty.clears_table => {}
            Source::Upstream if !own.is_empty() => return vec![complete, partial(own)],
            Source::Days if !command.is_forced && may_keep_day(&own, &complete) => {
                let kept = Load {
                    deliveries: own,
                    ..empty.clone()
                };
                return vec![complete, kept];
            }
            _ => return vec![complete],
        }

        let mut new = complete.deliveries.clone();
        new.retain(|new| {
            let is_undone = |old: &Delivery| {
                old.version.id == new.version.id && self.undone.contains(&old.version)
            };
            own.iter().all(|old| old.version != new.version) || own.iter().any(is_undone)
        });
        let mut loads = vec![partial(new.clone())];

        // A table that is ahead of the other one repeats its last batch.
        if self.workload.topology == Topology::TwoSinks {
            own.retain(|old| old.origin == Origin::Run);
            let last = own.iter().map(|old| old.batch).max();
            own.retain(|old| Some(old.batch) == last);

            let repeated = own.iter().map(|old| empty.deliver(old.version));
            loads.push(partial(repeated.chain(new.clone()).collect()));
        }

        // A table that is behind never gets what the other one has read.
        for ahead in self.candidates().filter(|_| command.accepts_gaps) {
            let mut deliveries = new.clone();
            for delivery in &mut deliveries {
                let mut versions = ahead.deliveries.iter().map(|old| old.version);
                if versions.any(|version| version == delivery.version) {
                    delivery.origin = Origin::Gap;
                }
            }
            loads.push(partial(deliveries));
        }

        // Reading everything again is always right if rows have a key.
        if self.workload.mode.has_key() {
            loads.push(complete);
        }
        loads
    }

    fn check_load(
        &self,
        before: &Contents,
        load: &Load,
        after: &Contents,
        ending: Ending,
    ) -> Check {
        let Self {
            workload, settings, ..
        } = *self;
        if load.clears_table {
            return Ok(());
        }

        let is_silent = load.is_partial && after.announced[load.writer] != Some(settings.code);
        let knows_other_rows = ending != Ending::Fresh && self.disturbance != Disturbance::Present;
        for old in after.effective(workload) {
            let is_covered = load.covers(workload, &old);
            if is_covered && is_silent && old.has_other_code(settings.code) {
                return Err(Violation::new("a run warns about rows of older code", old));
            }
            if (is_covered || knows_other_rows) && old.is_written() && self.conflicts(old.settings)
            {
                return Err(Violation::new("keys and masks are never mixed", old));
            }
        }

        let may_empty = settings.allows_empty || workload.may_retract_all();
        let is_emptied = before.has_rows(workload) && !after.has_rows(workload);
        require(may_empty || !is_emptied, "no run empties a table", load)
    }
}

/// Whether the `stored` deliveries of a day stand in for its `complete` load, because they are
/// adopted and its input is unchanged.
fn may_keep_day(stored: &[Delivery], complete: &Load) -> bool {
    let code = complete.settings.code;
    let was_adopted = stored.iter().any(|old| old.adopted_as.is_some())
        && stored.iter().all(|old| !old.has_other_code(code));
    let is_stored = |new: &Delivery| stored.iter().any(|old| old.version == new.version);

    (complete.adopts_days || was_adopted) && complete.deliveries.iter().all(is_stored)
}
