//! What a command may report: its errors, its row counts, and what is up to date.

use super::contents::Contents;
use super::{Disturbance, Model};
use crate::run::histories::report::{Check, Failure, Report, require};
use crate::run::histories::steps::{Command, DAYS, Day, Settings, day_of};
use crate::run::histories::workload::{Mode, Source, Storage};
use runi_io::dataset::Resolution;
use runi_model::record::RowChanges;

impl Model {
    /// Checks that the history explains an error, so that Runi does not reject ordinary work.
    pub(in crate::run::histories) fn check_error(
        &self,
        command: Command,
        failure: &Failure,
    ) -> Check {
        let Failure { run, code, message } = failure;
        let now = self.settings;
        let is_adopted = command.resolution == Resolution::Adopt;
        let is_disturbed = self.disturbance == Disturbance::Present;
        let was_disturbed = self.disturbance != Disturbance::None;
        let is_renamed = self.was_used(|old| old.names != now.names);
        let has_rows = self.candidates().any(|it| it.has_rows(self.workload));
        // A suggestion to adopt only repeats the flag of the command.
        let repeats_flag = command.accepts_gaps && message.contains("--accept-gaps --adopt");

        let is_explained = match *code {
            // Without the state, only the user knows the days to reload.
            "" => was_disturbed || is_renamed,
            // Only histories with replays have invalid rows.
            "E0842" if command.is_full_refresh() && failure.is_all_quarantined() => {
                self.workload.can_replay() && (has_rows || was_disturbed) && !now.allows_empty
            }
            _ if command.is_full_refresh() => false,
            "E0841" if message.contains("would not be read again") => {
                is_disturbed && !(is_adopted && command.accepts_gaps)
            }
            _ if message.contains("--accept-gaps") && !repeats_flag => {
                is_disturbed && self.tables.len() > 1 && !command.accepts_gaps
            }
            "E0841" if message.contains("an unknown writer") => {
                was_disturbed && (self.has_former_names || self.workload.writers() > 1)
            }
            "E0840" | "E0841" | "E0853" if is_adopted => false,
            "E0840" if message.contains("restored or replaced") => is_disturbed,
            "E0840" => has_rows && self.was_used(|old| self.conflicts(old)),
            "E0841" if message.contains("allow_new_writer") => is_renamed,
            "E0841" if message.contains("belongs to the workspace") => self.was_renamed(),
            "E0841" if message.contains("has rewritten them") => was_disturbed,
            "E0841" => is_disturbed,
            "E0868" => was_disturbed,
            "E0842" if message.contains("that other code has loaded") => {
                !command.is_forced
                    && self.was_used(|old| (old.code, old.mask_key) != (now.code, now.mask_key))
            }
            "E0842" if message.contains("before a key or its time column changed") => {
                let masking = |it: Settings| (it.code.mask, it.mask_key);
                !command.is_forced && self.was_used(|old| masking(old) != masking(now))
            }
            "E0842" if message.contains("allow_empty") => {
                let is_doubtful = !self.workload.may_retract_all()
                    || was_disturbed
                    || is_renamed
                    || self.was_used(|old| old.code != now.code);
                is_doubtful && !now.allows_empty && self.would_empty(command, run)
            }
            "E0842" => is_disturbed || is_renamed,
            "E0853" => self.was_used(|old| old.code.has_wide_key != now.code.has_wide_key),
            _ => {
                message.contains("`amount`")
                    && self.was_used(|old| old.code.has_wide_type != now.code.has_wide_type)
            }
        };

        // The code only belongs to the first of several conflicts.
        let mut others = message.split("; also, ").skip(1);
        let are_others_explained = others.all(|conflict| {
            if conflict.contains("an earlier name of this scenario") {
                is_renamed
            } else if conflict.starts_with("it was restored")
                || conflict.contains("older than its state")
            {
                is_disturbed
            } else {
                has_rows && self.was_used(|old| self.conflicts(old))
            }
        });

        let holds = is_explained && are_others_explained;
        require(holds, "the history explains each error", failure)
    }

    fn was_used(&self, matches: impl Fn(Settings) -> bool) -> bool {
        self.used_settings.iter().copied().any(matches)
    }

    /// `runi table mask` refuses rows that their state may not describe.
    pub(in crate::run::histories) fn check_refused_masking(&self, error: &str) -> Check {
        let is_explained = self.disturbance == Disturbance::Present;
        require(is_explained, "a suggested command succeeds", error)
    }

    /// Checks that a successful command has done everything that it was asked to.
    pub(in crate::run::histories) fn complete(
        &mut self,
        command: Command,
        report: &Report,
    ) -> Check {
        let has_intervals = self.workload.source == Source::Days;
        let adopts_days = has_intervals && command.resolution == Resolution::Adopt;
        let may_skip =
            (command.resolution == Resolution::Strict || adopts_days) && !command.is_forced;
        let skips_nothing = report.fresh.is_empty();
        require(may_skip || skips_nothing, "a flag forces a run", report)?;

        for writer in self.workload.selected(command) {
            check_requested(command, has_intervals, writer, report)?;

            // A backfill only reports on its own range.
            let must_name_days = has_intervals
                && command.range.is_none()
                && command.resolution == Resolution::Strict
                && self.disturbance != Disturbance::Present
                && self.has_older_code(writer);
            let holds = !must_name_days || report.names_remaining_days.contains(&writer);
            require(holds, "a run names the days of older code", report)?;
        }

        if command == self.workload.complete_run() {
            self.disturbance = self.disturbance.min(Disturbance::Past);
        }
        Ok(())
    }

    fn has_older_code(&self, writer: usize) -> bool {
        let has_older_code = |contents: &Contents| {
            let mut deliveries = contents.effective(self.workload).into_iter();
            deliveries.any(|old| old.writer == writer && old.has_other_code(self.settings.code))
        };
        let mut tables = self.tables.iter();
        tables.any(|table| table.candidates.iter().all(has_older_code))
    }

    /// Checks that a full refresh which has chosen its own days reloads all that it has deleted.
    pub(super) fn check_refreshed_days(&self, command: Command, report: &Report) -> Check {
        let has_chosen = self.workload.source == Source::Days && command.range.is_none();
        if !has_chosen || report.failure.is_some() {
            return Ok(());
        }

        let writers = self.workload.selected(command);
        let mut deleted = self.candidates().flat_map(|it| it.effective(self.workload));
        let lost = deleted.find(|old| {
            let mut runs = report.loaded.iter();
            let is_loaded = runs.any(|run| run.writer == old.writer && run.day == Some(old.batch));
            old.is_written() && writers.contains(&old.writer) && !is_loaded
        });
        require(lost.is_none(), "a full refresh reloads all days", lost)
    }

    /// Checks the row counts of a command that has turned `before` into [`Model::rows`].
    pub(in crate::run::histories) fn check_counts(
        &self,
        command: Command,
        report: &Report,
        before: &[Vec<String>],
    ) -> Check {
        let is_refresh = command.is_full_refresh() && !report.loaded.is_empty();
        let after = self.rows();

        for (index, storage) in self.workload.tables().into_iter().enumerate() {
            let (before, after) = (&before[index], &after[index]);
            let changes = report.changes[index];
            let holds = if is_refresh {
                changes.inserted == after.len() as u64 && changes.updated == 0
            } else {
                self.has_right_writes(changes, before, after)
            };

            // Only the state knows how many rows the replaced files of a directory had.
            let may_be_unknown = storage == Storage::Parquet && self.counts_may_be_unknown;
            let is_balanced =
                before.len() as u64 + changes.inserted == after.len() as u64 + changes.deleted;

            let holds = holds && (is_balanced || may_be_unknown);
            require(holds, "the row counts are right", (changes, before, after))?;
        }
        Ok(())
    }

    /// A run may write rows again that stay the same, so their number has a range.
    fn has_right_writes(&self, changes: RowChanges, before: &[String], after: &[String]) -> bool {
        let (inserted, updated) = (changes.inserted, changes.updated);
        let is_in_range =
            (count_added(before, after)..=after.len() as u64).contains(&(inserted + updated));
        let never_repeats = self.workload.has_checkpoint() && self.tables.len() == 1;

        match self.workload.mode {
            Mode::Merge | Mode::OrderedMerge | Mode::UnorderedMerge => {
                is_in_range && inserted == count_added(&cells(before, 1), &cells(after, 1))
            }
            Mode::History => is_in_range,
            Mode::Append if never_repeats => is_in_range && updated == 0 && changes.deleted == 0,
            Mode::Append | Mode::Replace | Mode::Overwrite => is_in_range && updated == 0,
        }
    }

    /// Checks that each day that the downstream scenario has loaded, or has found fresh, has the
    /// rows of its input. A row of its `summary` is `id,revision`.
    pub(in crate::run::histories) fn check_reader(
        &self,
        command: Command,
        report: &Report,
        summary: &[String],
    ) -> Check {
        let input = cells(&self.rows()[0], 2);
        match &report.failure {
            Some(failure) => {
                // A table at a new location may never have had the rows that the reader would lose.
                let has_fewer_rows = |day| of_day(&input, day).len() < of_day(summary, day).len();
                let is_other_source = self.has_former_locations
                    && failure.message.contains("from other sources")
                    && failure.run.day.is_some_and(has_fewer_rows);

                let is_explained =
                    input.is_empty() || self.disturbance == Disturbance::Present || is_other_source;
                require(is_explained, "the history explains each error", failure)?;
            }
            None => check_requested(command, true, 0, report)?,
        }

        for day in report.up_to_date().filter_map(|run| run.day) {
            // A day whose input is gone counts as archived.
            let is_archived = self.candidates().any(|contents| {
                let mut deliveries = contents.deliveries.iter();
                deliveries.all(|it| it.version.day() != day)
            });

            let (expected, actual) = (of_day(&input, day), of_day(summary, day));
            let holds = expected == actual || is_archived;
            let evidence = (("day", day), ("actual", actual), ("expected", expected));
            require(holds, "a fresh downstream day equals its input", evidence)?;
        }
        Ok(())
    }
}

/// Checks that a scenario has loaded each requested day, or has found it fresh.
fn check_requested(command: Command, has_intervals: bool, writer: usize, report: &Report) -> Check {
    let requested: Vec<Day> = match command.range {
        _ if !has_intervals => vec![None],
        Some((first, last)) => (first..=last).map(Some).collect(),
        None if command.is_full_refresh() => Vec::new(),
        None => vec![Some(DAYS)],
    };

    let is_reported = |day: &Day| {
        let mut runs = report.up_to_date();
        runs.any(|run| run.writer == writer && run.day == *day)
    };
    let holds = requested.iter().all(is_reported);
    require(holds, "a command reports each requested run", report)
}

/// How many more rows `after` has than `before`, counting each distinct row on its own.
fn count_added(before: &[String], after: &[String]) -> u64 {
    let mut added = after.to_vec();
    for row in before {
        if let Some(index) = added.iter().position(|other| other == row) {
            added.swap_remove(index);
        }
    }
    added.len() as u64
}

/// The first `count` cells of each row.
fn cells(rows: &[String], count: usize) -> Vec<String> {
    let first = |row: &String| row.split(',').take(count).collect::<Vec<_>>().join(",");
    rows.iter().map(first).collect()
}

/// Sorted.
fn of_day(rows: &[String], day: i64) -> Vec<String> {
    let mut rows = rows.to_vec();
    rows.retain(|row| day_of(row.split(',').next().unwrap().parse().unwrap()) == day);
    rows.sort_unstable();
    rows
}
