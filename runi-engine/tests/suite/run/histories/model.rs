//! The oracle: which rows a target must have, and which errors a command may report.
//!
//! It follows `docs/datasets.md`, and shares no code with Runi. A table is the list of the versions
//! that were delivered to it, each with the settings of its run. A row is the text
//! `id,revision,amount,email`.

use super::steps::{
    Code, Command, DAYS, Foreign, MIN_AMOUNT, Mask, Mode, Settings, Source, Storage, Version,
    Workload,
};
use hmac::{Hmac, KeyInit, Mac};
use runi_model::record::RowChanges;
use sha2::Sha256;
use std::collections::BTreeMap;

/// The interval of one run. `None` without `@interval`.
pub(super) type Day = Option<i64>;

#[derive(Debug, Clone, Copy)]
struct Delivery {
    version: Version,
    settings: Settings,
    /// Whether nothing records which interval its file belongs to.
    is_untracked: bool,
}

impl Delivery {
    /// `None` if the filter has dropped it.
    fn row(&self) -> Option<String> {
        let Version {
            id,
            revision,
            amount,
        } = self.version;
        if self.settings.code.has_filter && amount < MIN_AMOUNT {
            return None;
        }

        let email = match self.settings.code.mask {
            Mask::None => self.version.email(),
            Mask::Redact => "***".to_owned(),
            Mask::Hash => {
                let key = self.settings.mask_key_bytes();
                let key = hmac_sha256(&key, "runi/mask/category/v1\0email");
                hex::encode(hmac_sha256(&key, &self.version.email()))
            }
        };
        Some(format!("{id},{revision},{amount},{email}"))
    }
}

fn hmac_sha256(key: &[u8], message: &str) -> Vec<u8> {
    let mac = Hmac::<Sha256>::new_from_slice(key).unwrap();
    mac.chain_update(message).finalize().into_bytes().to_vec()
}

/// One possible state of the target.
#[derive(Debug, Clone, Default)]
pub(super) struct Table {
    deliveries: Vec<Delivery>,
    /// Of all runs since the last full refresh.
    run_settings: Vec<Settings>,
    /// The latest code whose run has warned about the rows of older code.
    warned_for: Option<Code>,
    /// Whether another tool may have separated the rows from their state.
    is_disturbed: bool,
}

impl Table {
    /// Sorted.
    fn rows(&self) -> Vec<String> {
        let mut rows: Vec<String> = self.deliveries.iter().filter_map(Delivery::row).collect();
        rows.sort_unstable();
        rows
    }

    fn has_rows(&self) -> bool {
        !self.rows().is_empty()
    }

    fn has_older_code(&self, code: Code) -> bool {
        let mut deliveries = self.deliveries.iter();
        deliveries.any(|delivery| delivery.settings.code != code)
    }
}

/// Which versions a run takes from its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reading {
    New,
    All,
}

pub(super) struct Model {
    storage: Storage,
    pub(super) workload: Workload,
    pub(super) settings: Settings,
    /// In the order of their commits.
    pub(super) versions: Vec<Version>,
    /// What the target may be once the commit of a crashed run is recovered.
    pub(super) journal: Option<Vec<Table>>,
    table: Table,
    backup: Option<Table>,
}

impl Model {
    pub(super) fn new(storage: Storage, workload: Workload) -> Self {
        Self {
            storage,
            workload,
            settings: Settings::default(),
            versions: Vec::new(),
            journal: None,
            table: Table::default(),
            backup: None,
        }
    }

    pub(super) fn rows(&self) -> Vec<String> {
        self.table.rows()
    }

    /// The versions that the source has now.
    pub(super) fn source_rows(&self) -> Vec<Version> {
        if self.workload.source == Source::NewFiles && self.workload.mode == Mode::Append {
            return self.versions.clone();
        }

        let by_id = self.versions.iter().map(|version| (version.id, *version));
        by_id.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// The loads that a successful command stands for, even if it has skipped them as fresh. A full
    /// refresh chooses its own days, and has `executed` them.
    pub(super) fn requested(&self, command: Command, executed: &[Day]) -> Vec<Day> {
        match command {
            _ if self.workload.source != Source::Days => vec![None],
            Command::Backfill { first, last, .. } => (first..=last).map(Some).collect(),
            Command::Run | Command::Force | Command::Adopt => vec![Some(DAYS)],
            Command::FullRefresh => {
                let mut deliveries = self.table.deliveries.iter();
                let has_all = deliveries.all(|old| executed.contains(&Some(old.version.day())));
                assert!(
                    has_all || self.table.is_disturbed,
                    "a full refresh has left out a day"
                );
                executed.to_vec()
            }
        }
    }

    /// The tables that these loads may leave. `is_warned` is whether the command has warned about
    /// the rows of older code.
    pub(super) fn outcomes(&self, command: Command, days: &[Day], is_warned: bool) -> Vec<Table> {
        if days.is_empty() {
            return vec![self.table.clone()];
        }

        let code = self.settings.code;
        let mut start = match command {
            Command::FullRefresh => Table::default(),
            _ => self.table.clone(),
        };
        start.run_settings.push(self.settings);
        if is_warned {
            start.warned_for = Some(code);
        }

        let Workload { source, mode } = self.workload;
        let readings = match (source, mode) {
            (Source::Cursor | Source::NewFiles, Mode::Append) => vec![Reading::New],
            // Reading everything again is always right for an upsert.
            (Source::NewFiles, _) => vec![Reading::New, Reading::All],
            _ => vec![Reading::All],
        };

        let mut outcomes = Vec::new();
        for reading in readings {
            let mut table = start.clone();
            for day in days {
                self.load(&mut table, *day, reading);
            }

            let is_announced = table.warned_for == Some(code) || !table.has_older_code(code);
            if is_announced || reading == Reading::All {
                outcomes.push(table);
            }
        }
        assert!(!outcomes.is_empty(), "no warning about rows of older code");
        outcomes
    }

    fn load(&self, table: &mut Table, day: Day, reading: Reading) {
        let stored = &mut table.deliveries;
        let is_new = |version: &Version| stored.iter().all(|old| old.version != *version);
        let batch: Vec<Delivery> = self
            .source_rows()
            .into_iter()
            .filter(|version| day.is_none_or(|day| version.day() == day))
            .filter(|version| reading == Reading::All || is_new(version))
            .map(|version| Delivery {
                version,
                settings: self.settings,
                is_untracked: false,
            })
            .collect();

        let has_rows = batch.iter().any(|new| new.row().is_some());
        stored.retain(|old| match self.workload.mode {
            Mode::Overwrite => false,
            Mode::Merge => batch.iter().all(|new| new.version.id != old.version.id),
            // An adopted partition stays until a load has rows for it.
            Mode::Append | Mode::Replace => {
                day != Some(old.version.day()) || old.is_untracked && !has_rows
            }
        });
        stored.extend(batch);
    }

    /// Continues with the first of the `outcomes` that has these rows.
    pub(super) fn settle(&mut self, outcomes: Vec<Table>, rows: &[String]) {
        let expected: Vec<Vec<String>> = outcomes.iter().map(Table::rows).collect();
        let Some(table) = outcomes.into_iter().find(|table| table.rows() == rows) else {
            panic!("the target has {rows:#?}, but the model allows only {expected:#?}");
        };
        self.table = table;
    }

    /// Asserts that nothing has forbidden these loads.
    pub(super) fn check_permitted(&self, command: Command, days: &[Day]) {
        if self.table.is_disturbed || days.is_empty() || command == Command::FullRefresh {
            return;
        }

        let mut deliveries = self.table.deliveries.iter();
        let conflict = deliveries.find(|old| old.row().is_some() && self.conflicts(old.settings));
        assert!(conflict.is_none(), "new rows have joined {conflict:?}");

        // A retraction may delete the last row.
        let may_empty = self.settings.allows_empty || self.workload.mode == Mode::Merge;
        assert!(may_empty || !self.empties(days), "the target was emptied");
    }

    /// Asserts that the history explains the error of a load.
    pub(super) fn check_error(&self, command: Command, day: Day, code: &str, message: &str) {
        let mut earlier = self.table.run_settings.iter();
        let is_explained = match code {
            _ if command == Command::FullRefresh => false,
            "E0840" | "E0841" if command == Command::Adopt => false,
            "E0840" => self.table.has_rows() && earlier.any(|old| self.conflicts(*old)),
            "E0841" => self.table.is_disturbed,
            // A directory also forgets the day of a load that has crashed.
            "E0842" if message.contains("does not record") => {
                self.table.is_disturbed || self.storage == Storage::Parquet
            }
            "E0842" => !self.settings.allows_empty && self.empties(&[day]),
            _ => {
                let is_wide = self.settings.code.has_wide_type;
                message.contains("`amount`") && earlier.any(|old| old.code.has_wide_type != is_wide)
            }
        };
        assert!(is_explained, "unexpected error {code}: {message}");
    }

    /// Whether the days of older code must be named. A backfill only reports on its own range.
    pub(super) fn has_older_days(&self, command: Command) -> bool {
        self.workload.source == Source::Days
            && matches!(command, Command::Run | Command::Force)
            && !self.table.is_disturbed
            && self.table.has_older_code(self.settings.code)
    }

    /// Whether rows that were written with these settings must not be mixed with new ones.
    fn conflicts(&self, old: Settings) -> bool {
        let new = self.settings;
        let differs = old.code.has_wide_key && !new.code.has_wide_key
            || old.code.mask != new.code.mask
            || new.code.mask == Mask::Hash && old.mask_key != new.mask_key;
        differs && self.workload.mode != Mode::Overwrite
    }

    /// Whether one of the loads deletes the last row.
    fn empties(&self, days: &[Day]) -> bool {
        let mut table = self.table.clone();
        days.iter().any(|day| {
            let had_rows = table.has_rows();
            self.load(&mut table, *day, Reading::All);
            had_rows && !table.has_rows()
        })
    }

    /// Only the state knows how many rows the replaced files of a directory had.
    pub(super) fn has_exact_counts(&self) -> bool {
        self.storage != Storage::Parquet || !self.table.is_disturbed
    }

    /// What a command must report if it has turned `before` into [`Model::rows`]. It may write rows
    /// again that stay the same, so their number is taken from what it has `reported`.
    pub(super) fn changes(
        &self,
        command: Command,
        before: &[String],
        reported: RowChanges,
    ) -> RowChanges {
        let after = self.rows();
        let total = after.len() as u64;
        let (added, removed) = (count_absent(&after, before), count_absent(before, &after));
        let has_checkpoint = matches!(self.workload.source, Source::Cursor | Source::NewFiles);

        let (inserted, updated, deleted) = match self.workload.mode {
            _ if command == Command::FullRefresh => (total, 0, before.len() as u64),
            Mode::Merge => {
                let (old, new) = (ids(before), ids(&after));
                let inserted = count_absent(&new, &old);
                let updated = reported.updated.clamp(added - inserted, total - inserted);
                (inserted, updated, count_absent(&old, &new))
            }
            Mode::Append if has_checkpoint => (added, 0, 0),
            Mode::Append | Mode::Replace | Mode::Overwrite => {
                let rewritten = reported.inserted.clamp(added, total) - added;
                (added + rewritten, 0, removed + rewritten)
            }
        };
        RowChanges {
            inserted,
            updated,
            deleted,
        }
    }

    /// The outcome of a recovery after another tool's change depends on the connector, and each has
    /// its own tests for that.
    pub(super) fn allows_foreign_change(&self) -> bool {
        self.journal.is_none() && self.table.has_rows()
    }

    pub(super) fn is_disturbed(&self) -> bool {
        self.table.is_disturbed
    }

    /// A restore that changes no row cannot be noticed, and need not be.
    pub(super) fn can_restore(&self) -> bool {
        let backup = self.backup.as_ref();
        backup.is_some_and(|backup| backup.rows() != self.rows())
    }

    pub(super) fn apply(&mut self, foreign: Foreign) {
        let table = &mut self.table;
        match foreign {
            Foreign::BackUp => self.backup = Some(table.clone()),
            Foreign::Restore => {
                let undone = std::mem::replace(table, self.backup.clone().unwrap());
                table.run_settings.extend(undone.run_settings);
                table.is_disturbed = true;
            }
            Foreign::Truncate => table.deliveries.clear(),
            Foreign::Drop => {
                table.deliveries.clear();
                self.backup = None;
            }
            // Without tags, a rewritten table looks like another one.
            Foreign::Compact => {
                table.is_disturbed |= self.storage.is_database() && !self.workload.is_tagged();
            }
            Foreign::Rename => {
                table.is_disturbed = true;
                self.backup = None;
            }
            Foreign::DamageState | Foreign::DeleteState => {
                for delivery in &mut table.deliveries {
                    delivery.is_untracked = self.storage == Storage::Parquet;
                }
                table.is_disturbed = true;
                self.backup = None;
            }
        }
    }

    pub(super) fn mask_rows(&mut self) {
        let deliveries = self.table.deliveries.iter_mut();
        let of_rows = deliveries.map(|delivery| &mut delivery.settings);
        for settings in of_rows.chain(&mut self.table.run_settings) {
            settings.code.mask = self.settings.code.mask;
            settings.mask_key = self.settings.mask_key;
        }

        // The rows keep their tags, so a database would not show that they were restored.
        if self.storage.is_database() {
            self.backup = None;
        }
    }

    pub(super) fn widen(&mut self) {
        for settings in &mut self.table.run_settings {
            settings.code.has_wide_type = true;
        }
    }
}

/// How many of the `values` are not among the `others`.
fn count_absent(values: &[String], others: &[String]) -> u64 {
    let absent = values.iter().filter(|value| !others.contains(*value));
    absent.count() as u64
}

fn ids(rows: &[String]) -> Vec<String> {
    rows.iter()
        .map(|row| row.split_once(',').unwrap().0.to_owned())
        .collect()
}
