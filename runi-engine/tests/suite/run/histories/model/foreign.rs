//! What other tools do to the tables.

use super::contents::Contents;
use super::{Backup, Disturbance, Model};
use crate::run::histories::steps::Foreign;
use crate::run::histories::workload::Storage;

impl Model {
    pub(in crate::run::histories) fn has_backup(&self, table: usize) -> bool {
        self.tables[table].backup.is_some()
    }

    pub(in crate::run::histories) fn change_table(&mut self, index: usize, foreign: Foreign) {
        let workload = self.workload;
        self.disturbance = self.disturbance.max(self.disturbance_by(index, foreign));
        self.is_journal_outdated |= foreign != Foreign::BackUp;
        self.has_former_locations |= foreign == Foreign::Rename;

        let table = &mut self.tables[index];
        let backup = table.backup.clone();
        let saved = backup.as_ref().map_or(&[][..], |it| &it.candidates[..]);
        let mut candidates = Vec::new();
        for stored in &table.candidates {
            let mut results = changed(stored, saved, foreign);

            // A change that leaves the same rows cannot always be noticed, and need not be.
            let rows = stored.rows(workload);
            if results.iter().any(|result| result.rows(workload) == rows) {
                results.push(stored.clone());
            }
            // Without rows, it is always right to start over.
            let is_harmless = matches!(foreign, Foreign::BackUp | Foreign::Compact);
            if !is_harmless && results.iter().any(|result| !result.has_rows(workload)) {
                results.push(Contents::default());
            }

            let pending = &stored.pending;
            candidates.extend(results.iter().map(|it| it.with_pending(pending.clone())));
        }
        table.set_candidates(candidates);

        match foreign {
            Foreign::BackUp => {
                table.backup = Some(Backup {
                    candidates: table.candidates.clone(),
                    used_settings: self.used_settings.clone(),
                });
            }
            Foreign::Drop | Foreign::Rename => table.backup = None,
            _ => {}
        }
        if let Some(backup) = backup.filter(|_| foreign.needs_backup()) {
            self.used_settings.extend(backup.used_settings);
        }
    }

    fn disturbance_by(&self, table: usize, foreign: Foreign) -> Disturbance {
        match foreign {
            Foreign::BackUp => Disturbance::None,
            _ if self.has_journal() => Disturbance::Present,
            // Delta finds the rows of a load without an interval by the names of their files.
            Foreign::Compact if self.workload.tables()[table] == Storage::Delta => {
                Disturbance::Past
            }
            Foreign::Compact => Disturbance::None,
            Foreign::Truncate | Foreign::Drop if self.tables.len() == 1 => Disturbance::None,
            _ => Disturbance::Present,
        }
    }
}

/// The contents after a change. `saved` has the candidates of the backup.
fn changed(stored: &Contents, saved: &[Contents], foreign: Foreign) -> Vec<Contents> {
    let with_partition = |old: &Contents, day: i64| {
        let mut result = stored.clone();
        let restored = old.deliveries.iter().filter(|it| it.version.day() == day);
        result.deliveries.retain(|it| it.version.day() != day);
        result.deliveries.extend(restored);
        result
    };

    match foreign {
        Foreign::Restore | Foreign::Recreate => saved.to_vec(),
        Foreign::RestorePartition(day) => {
            saved.iter().map(|old| with_partition(old, day)).collect()
        }
        Foreign::Truncate | Foreign::Drop => vec![Contents::default()],
        Foreign::BackUp
        | Foreign::Rename
        | Foreign::Compact
        | Foreign::DamageState
        | Foreign::DeleteState => vec![stored.clone()],
    }
}
