//! Tracks the intervals that are left over when one commit invalidates the loads of many.
//!
//! | Set | Starts with | Until the interval is loaded again |
//! |---|---|---|
//! | `reload_pending` | a full refresh, a restore or a truncation | a full refresh includes it |
//! | `refresh_pending` | a full refresh of one table per interval | its load replaces the whole table |
//! | `label_pending` | a full refresh of one output per interval | its readers need the earlier labels, hash schemes and origins |

use super::{LoadChange, StateUpdate};
use crate::dataset::baseline::RecordedLoads;
use crate::dataset::{DatasetState, Resolution};
use runi_model::ir::WriteMode;

impl StateUpdate {
    pub(super) fn update_pending_intervals(&self, before: &DatasetState, state: &mut DatasetState) {
        if self.written_batch().is_some() && self.spec.is_per_interval {
            self.update_label_pending(before, state);
            self.update_refresh_pending(before, state);
        }
        if !matches!(self.change, LoadChange::Rewrite) {
            self.update_reload_pending(before, state);
        }
    }

    /// Tracks the outputs that a full refresh has yet to replace, until its last interval is loaded.
    fn update_label_pending(&self, before: &DatasetState, state: &mut DatasetState) {
        let spec = &self.spec;
        let is_refresh = spec.resolution == Resolution::FullRefresh;
        let pending = &mut state.label_pending;

        let stored = self.baseline.stored_layout(Some(before), spec);
        let differs = || {
            stored.has_more_labels(&spec.layout)
                || stored.has_other_schemes(&spec.layout)
                || !stored.removed_origins(&spec.layout).is_empty()
        };
        if is_refresh && differs() {
            pending.layout = pending.layout.merged(&stored);
            for writer in before.writers.values() {
                pending.intervals.extend(writer.intervals.keys());
            }
        }

        // An upsert keeps rows of its interval's table.
        let replaces_output =
            is_refresh || spec.mode == WriteMode::Append || !spec.mode.is_incremental();
        if let Some(interval) = spec.interval.filter(|_| replaces_output) {
            pending.intervals.remove(&interval);
        }
    }

    /// Tracks the tables of intervals whose rows must not be kept after a full refresh.
    fn update_refresh_pending(&self, before: &DatasetState, state: &mut DatasetState) {
        let spec = &self.spec;
        if spec.mode.is_incremental() && spec.resolution == Resolution::FullRefresh {
            for writer in before.writers.values() {
                state.refresh_pending.extend(writer.intervals.keys());
            }
        }

        if let Some(interval) = spec.interval {
            state.refresh_pending.remove(&interval);
        }
    }

    /// Tracks the intervals that a full refresh must load although they have no record any more.
    fn update_reload_pending(&self, before: &DatasetState, state: &mut DatasetState) {
        let Self { spec, baseline, .. } = self;
        if !spec.mode.is_incremental() && !spec.is_per_interval {
            state.reload_pending.clear();
            return;
        }

        if baseline.loads(spec) != RecordedLoads::Valid {
            for (id, writer) in &before.writers {
                let pending = state.reload_pending.entry(id.clone()).or_default();
                pending.extend(writer.intervals.keys());
            }
        }

        let id = baseline.former_writer.as_ref().unwrap_or(&spec.writer);
        let mut own = state.reload_pending.remove(id).unwrap_or_default();
        own.retain(|interval| Some(*interval) != spec.interval);
        state.reload_pending.insert(spec.writer.clone(), own);
        state
            .reload_pending
            .retain(|_, intervals| !intervals.is_empty());
    }
}
