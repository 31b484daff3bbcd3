//! The oracle: which rows the tables must have, and what a command may report.
//!
//! It follows `docs/guides/datasets.md`, and shares no logic with Runi. Where several outcomes are right,
//! as after a crash, a table has several candidates, until its rows rule them out.

mod contents;
mod foreign;
mod loads;
mod reports;

use super::report::{Check, require};
use super::steps::{Edit, Mask, Settings, Version};
use super::workload::{Mode, Source, Workload};
use contents::{Contents, Origin};

/// What other tools have done since the last full refresh, and so which errors are explained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Disturbance {
    None,
    /// The state describes the rows, but may not know which load each belongs to.
    Past,
    /// The state may not describe the rows.
    Present,
}

#[derive(Debug, Clone)]
struct Table {
    /// Never empty. All have the same rows, once they were observed.
    candidates: Vec<Contents>,
    backup: Option<Backup>,
}

impl Table {
    fn set_candidates(&mut self, candidates: Vec<Contents>) {
        self.candidates.clear();
        for candidate in candidates {
            if !self.candidates.contains(&candidate) {
                self.candidates.push(candidate);
            }
        }
    }
}

#[derive(Debug, Clone)]
struct Backup {
    candidates: Vec<Contents>,
    used_settings: Vec<Settings>,
}

pub(super) struct Model {
    workload: Workload,
    settings: Settings,
    /// The valid source rows, in the order of their commits.
    versions: Vec<Version>,
    /// The updates that the source has taken back.
    undone: Vec<Version>,
    tables: Vec<Table>,
    /// Of all commands since the last full refresh.
    used_settings: Vec<Settings>,
    disturbance: Disturbance,
    /// Whether another tool has changed a table since the last crash.
    is_journal_outdated: bool,
    /// Whether there was a disturbance when the last command started.
    counts_may_be_unknown: bool,
    was_renamed: bool,
    /// Whether the workspace or a scenario has ever had another name.
    has_former_names: bool,
    /// Whether a table has ever had another location.
    has_former_locations: bool,
}

impl Model {
    pub(super) fn new(workload: Workload) -> Self {
        let table = Table {
            candidates: vec![Contents::default()],
            backup: None,
        };

        Self {
            workload,
            settings: Settings::default(),
            versions: Vec::new(),
            undone: Vec::new(),
            tables: vec![table; workload.tables().len()],
            used_settings: Vec::new(),
            disturbance: Disturbance::None,
            is_journal_outdated: false,
            counts_may_be_unknown: false,
            was_renamed: false,
            has_former_names: false,
            has_former_locations: false,
        }
    }

    /// The rows of each table.
    pub(super) fn rows(&self) -> Vec<Vec<String>> {
        let rows = |table: &Table| table.candidates[0].rows(self.workload);
        self.tables.iter().map(rows).collect()
    }

    /// Keeps the candidates that have the `actual` rows of their table.
    pub(super) fn observe(&mut self, actual: &[Vec<String>]) -> Check {
        let workload = self.workload;
        for (index, (table, actual)) in self.tables.iter_mut().zip(actual).enumerate() {
            let mut allowed = Vec::new();
            table.candidates.retain(|candidate| {
                let rows = candidate.rows(workload);
                let is_actual = rows == *actual;
                if !allowed.contains(&rows) {
                    allowed.push(rows);
                }
                is_actual
            });

            let evidence = (("table", index), ("actual", actual), ("allowed", allowed));
            let holds = !table.candidates.is_empty();
            require(holds, "a table equals the model", evidence)?;
        }
        Ok(())
    }

    pub(super) fn write(&mut self, version: Version) {
        self.versions.push(version);
    }

    /// Takes back the last update of a row, if there is one. Returns the version before it.
    pub(super) fn undo(&mut self, id: i64) -> Option<Version> {
        let is_of_row = |version: &Version| version.id == id;
        let last = self.versions.iter().rposition(is_of_row)?;
        let earlier = self.versions[..last].iter().copied().rfind(is_of_row)?;

        self.undone.push(self.versions.remove(last));
        Some(earlier)
    }

    /// A stored row of the first writer, whose file the state is certain to know.
    pub(super) fn row_of_known_file(&self) -> Option<Version> {
        let is_known = matches!(self.workload.source, Source::NewFiles | Source::Days)
            && self.disturbance == Disturbance::None
            && !self.has_journal()
            && self
                .used_settings
                .iter()
                .all(|old| old.names == self.settings.names);

        let stored = self.tables[0].candidates[0].effective(self.workload);
        let mut own = stored.iter().filter(|it| it.writer == 0);
        let found = own.find(|it| it.origin == Origin::Run && it.is_written())?;
        is_known.then_some(found.version)
    }

    pub(super) fn edit(&mut self, edit: Edit) {
        self.settings.apply(edit);
        self.was_renamed |= matches!(edit, Edit::RenameWorkspace);
        self.has_former_names |= matches!(edit, Edit::RenameWorkspace | Edit::RenameScenario);
    }

    /// Whether the workspace has ever had another name.
    pub(super) fn was_renamed(&self) -> bool {
        self.was_renamed
    }

    pub(super) fn widen(&mut self) {
        self.used_settings.push(self.settings);
    }

    pub(super) fn mask_rows(&mut self) {
        let Settings { code, mask_key, .. } = self.settings;
        let candidates = self.tables.iter_mut().flat_map(|it| &mut it.candidates);
        for delivery in candidates.flat_map(|it| &mut it.deliveries) {
            if delivery.settings.code.mask == Mask::None {
                delivery.settings.code.mask = code.mask;
                delivery.settings.mask_key = mask_key;
            }
        }
        self.used_settings.push(self.settings);
    }

    /// Whether there are rows that conflict with the scenario, although no state may record it.
    pub(super) fn has_hidden_conflict(&self) -> bool {
        let mut deliveries = self.candidates().flat_map(|it| it.effective(self.workload));

        self.disturbance == Disturbance::Present
            && deliveries.any(|old| old.is_written() && self.conflicts(old.settings))
    }

    /// Whether rows that were written with these settings must not be mixed with new ones.
    fn conflicts(&self, old: Settings) -> bool {
        let new = self.settings;
        let differs = old.code.has_wide_key && !new.code.has_wide_key
            || old.code.mask != new.code.mask
            || new.code.mask == Mask::Hash && old.mask_key != new.mask_key;
        differs && self.workload.mode != Mode::Overwrite
    }

    /// The candidates of all tables.
    fn candidates(&self) -> impl Iterator<Item = &Contents> {
        self.tables.iter().flat_map(|table| &table.candidates)
    }
}
