//! Compares a sink with the stored state, before a run reads its sources.
//!
//! | Difference | Without flags | With `--adopt` |
//! |---|---|---|
//! | The state is lost. | `StateLost`, unless all rows are replaced | starts a new state |
//! | Another tool has written all rows. | `UnknownRows`, if they could be duplicated | the same |
//! | Another writer has started the state for such rows. | `NotAdopted`, if they could be duplicated | adds the writer |
//! | The target is empty. | forgets all loads | the same |
//! | The target was restored. | forgets the loads, or `Diverged` if that is unsafe | keeps the checkpoint and the last batch |
//! | Such a checkpoint may skip lost rows. | `CheckpointInDoubt` | the same, unless `--accept-gaps` keeps it |
//! | A key, its types or a mask differs. | the conflicts of the layout | accepts all but a narrower key |
//! | A generated mask key would overwrite the values of another. | `MaskKeyChanged` | overwrites them |
//! | The metadata columns of files differ. | `MetadataColumnsChanged` | keeps the files |
//! | The time zone differs. | `ZoneChanged` | keeps the intervals |
//! | A reload would undo an erasure. | `ErasureUndone` | forgets the erasure |
//! | An earlier load has bypassed a materialized step. | `StepBypassed` | the same |
//! | Another tool has changed the table of such a step. | `StepModified` | keeps the rows |
//! | Only the slug of the scenario differs. | continues its loads | the same |
//! | The rows of another workspace would be overwritten. | `OtherOwner` | overwrites them |
//! | The writer may have been renamed. | `NewWriter` | continues its loads |
//!
//! `--full-refresh` resolves every difference, because it deletes all rows.

use super::baseline::Baseline;
use super::{
    DatasetSpec, DatasetState, LoadId, Resolution, StateConflict, StateNotice, StoredCheckpoint,
    StoredTombstones, WriterState,
};
use runi_model::interval::Interval;
use runi_model::ir::WriteMode;
use serde::{Deserialize, Serialize};

/// Whether the state still describes the rows. The connector derives this from the storage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowIntegrity {
    /// There is no sign of another writer. This includes a table that Runi has never loaded.
    #[default]
    Intact,
    /// Another tool has added, changed or deleted rows, but has not undone a load.
    Modified,
    /// The target had rows after the last commit, and is now empty or missing.
    Emptied,
    /// The rows were rolled back or replaced, or Runi has loaded them and their state is lost.
    Diverged,
}

/// One consistent observation of a dataset. The default is a dataset that does not exist.
#[derive(Debug, Clone, Default)]
pub struct StoredDataset {
    /// `None` if it is missing or damaged.
    pub state: Option<DatasetState>,
    pub integrity: RowIntegrity,
    pub has_rows: bool,
}

/// The state from which a run continues.
#[derive(Debug, Clone)]
pub struct Reconciled {
    /// The loads of this scenario that the rows still contain.
    pub writer: WriterState,
    pub notices: Vec<StateNotice>,
    /// The tombstones that still apply.
    pub tombstones: Option<StoredTombstones>,
    pub(super) baseline: Baseline,
}

impl Reconciled {
    /// The value for [`DatasetSpec::load`].
    #[must_use]
    pub fn load_id(&self, spec: &DatasetSpec) -> LoadId {
        spec.interval.map_or(spec.load, |interval| {
            LoadId::of_interval(self.writer.seed, interval)
        })
    }

    /// Why an append cannot tell which of its rows the dataset already has. Without `--adopt`,
    /// [`StoredDataset::plan`] reports this unless the batch turns out to be harmless.
    #[must_use]
    pub fn batching_conflict(
        &self,
        spec: &DatasetSpec,
        has_checkpoint: bool,
    ) -> Option<StateConflict> {
        let writer = &self.writer;
        let gains_checkpoint = has_checkpoint && writer.checkpoint.is_none();

        if changes_batching(writer, spec, has_checkpoint) {
            Some(StateConflict::BatchingChanged)
        } else if has_untagged_rows(writer, spec) {
            Some(StateConflict::IntervalsChanged)
        } else if spec.mode == WriteMode::Append && gains_checkpoint && writer.last.is_some() {
            Some(StateConflict::MissingCheckpoint)
        } else {
            None
        }
    }
}

impl StoredDataset {
    /// Whether Runi has loaded the rows, but their state is missing or damaged.
    #[must_use]
    pub fn has_lost_state(&self) -> bool {
        self.state.is_none() && self.has_rows && self.integrity == RowIntegrity::Diverged
    }

    /// Whether there are rows but no state, and the connector cannot tell who has written them.
    #[must_use]
    pub fn has_only_unknown_rows(&self) -> bool {
        self.state.is_none() && self.has_rows && self.integrity == RowIntegrity::Modified
    }

    /// Whether even a load that writes its rows must first look for the changes that
    /// [`StateStore::verify_rows`](crate::connector::StateStore::verify_rows) finds. Otherwise, it
    /// could undo an erasure, or hide them from another scenario that would repair them.
    #[must_use]
    pub fn needs_verification(&self, spec: &DatasetSpec) -> bool {
        let Some(state) = &self.state else {
            return false;
        };

        let mut others = state.writers.iter().filter(|(id, _)| **id != spec.writer);
        state.erasure.is_some()
            || spec.keeps_rows() && others.any(|(_, writer)| writer.merges_entire_input())
    }

    /// Records that this verification has found a change of the rows, or of the own output of one
    /// `interval`. The interval keeps its record, by which its rows are replaced.
    pub fn mark_modified(&mut self, interval: Option<Interval>) {
        match (interval, &mut self.state) {
            (Some(interval), Some(state)) => {
                for writer in state.writers.values_mut() {
                    if writer.intervals.contains_key(&interval) {
                        writer.needs_reload.insert(interval);
                    }
                }
            }
            _ if self.integrity == RowIntegrity::Intact => self.integrity = RowIntegrity::Modified,
            _ => {}
        }
    }

    /// Whether there may be rows that no recorded load accounts for.
    #[must_use]
    pub fn may_have_untracked_rows(&self) -> bool {
        let state = self.state.as_ref();
        self.integrity == RowIntegrity::Diverged
            || state.is_none_or(|state| state.has_untracked_rows)
    }

    /// Whether all rows of the writer were deleted, as by the full refresh of another one, and it
    /// cannot have loaded any since, not even under another name.
    #[must_use]
    pub fn has_cleared_writer(&self, spec: &DatasetSpec) -> bool {
        !self.may_have_untracked_rows()
            && self.state.as_ref().is_some_and(|state| {
                state.cleared_writers.contains(&spec.writer)
                    && state.possible_writers(spec).next().is_none()
            })
    }

    /// Compares a sink with the stored state. A run calls this before it reads any source.
    ///
    /// # Errors
    /// If they differ, and neither a safe migration nor [`DatasetSpec::resolution`] resolves it.
    pub fn reconcile(&self, spec: &DatasetSpec) -> Result<Reconciled, StateConflict> {
        let baseline = Baseline::new(self, spec);
        let writer = baseline.stored_writer(self.state.as_ref(), spec);
        if writer.is_some_and(|writer| reads_bypassed_step(writer, spec)) {
            return Err(StateConflict::StepBypassed);
        }

        let notices = match spec.resolution {
            Resolution::Strict => {
                StateConflict::reject_all(self.conflicts(spec, &baseline))?;
                self.migration_notices(spec, &baseline)
            }
            Resolution::Adopt => self.adoption_notices(spec, &baseline),
            Resolution::FullRefresh | Resolution::Inspect => Vec::new(),
        };

        Ok(Reconciled {
            writer: baseline.writer(self.state.as_ref(), spec),
            notices,
            tombstones: baseline.tombstones(self.state.as_ref(), spec).cloned(),
            baseline,
        })
    }

    /// As [`StoredDataset::reconcile`], for a scenario that resumes from a checkpoint. `describe`
    /// names the input that a checkpoint skips.
    ///
    /// # Errors
    /// Also if the rows may lack some of that input. `--adopt` may be meant for another difference,
    /// so only `--accept-gaps` gives up these rows.
    pub fn reconcile_for_resume(
        &self,
        spec: &DatasetSpec,
        describe: impl FnOnce(&StoredCheckpoint) -> String,
    ) -> Result<Reconciled, StateConflict> {
        let baseline = Baseline::new(self, spec);
        let writer = baseline.stored_writer(self.state.as_ref(), spec);
        let is_in_doubt =
            baseline.doubts_loads(writer, spec) && !spec.can_reload() && !spec.is_quarantine;
        let checkpoint = writer.and_then(|writer| writer.checkpoint.as_ref());
        let Some(input) = checkpoint.filter(|_| is_in_doubt).map(describe) else {
            return self.reconcile(spec);
        };

        let conflict = StateConflict::CheckpointInDoubt { input };
        let mut reconciled = match self.reconcile(spec) {
            Err(StateConflict::Diverged) => return Err(conflict),
            Ok(_) if spec.adopts() && !spec.accepts_gaps => return Err(conflict),
            reconciled => reconciled?,
        };

        for notice in &mut reconciled.notices {
            if *notice == StateNotice::Adopted(StateConflict::Diverged) {
                *notice = StateNotice::Adopted(conflict.clone());
            }
        }
        Ok(reconciled)
    }

    /// The differences that only the user can resolve, whatever [`DatasetSpec::resolution`] is.
    fn conflicts(&self, spec: &DatasetSpec, baseline: &Baseline) -> Vec<StateConflict> {
        let Some(state) = &self.state else {
            return if self.integrity == RowIntegrity::Diverged && spec.keeps_rows() {
                vec![StateConflict::StateLost]
            } else if self.has_only_unknown_rows() && spec.could_duplicate_unknown_rows() {
                vec![StateConflict::UnknownRows]
            } else {
                Vec::new()
            };
        };

        let writer = baseline.stored_writer(Some(state), spec);
        let mut conflicts = Vec::new();
        if baseline.keeps_layout(spec) {
            conflicts.extend(state.layout.conflicts(&spec.layout));
            conflicts.extend(check_new_key_columns(state, spec).err());
            conflicts.extend(state.layout.retyped_key(&spec.layout, spec.mode.key()));

            if self.has_rows && gains_key(state, writer, spec) {
                let key = spec.layout.key.clone();
                conflicts.push(StateConflict::KeyAdded { key });
            }
        } else if self.has_rows && !spec.is_quarantine {
            let generated = spec.generated_keys;
            conflicts.extend(state.layout.generated_key_conflict(&spec.layout, generated));
        }

        if baseline.doubts_loads(writer, spec) {
            let can_reload = spec.can_reload() && !state.would_duplicate(spec);
            conflicts.extend((!can_reload).then_some(StateConflict::Diverged));
        } else if !baseline.discards_loads(spec) && writer.is_some_and(|it| changes_zone(it, spec))
        {
            conflicts.push(StateConflict::ZoneChanged);
        }

        let keeps_rows = self.has_rows && !baseline.discards_loads(spec);
        if keeps_rows && writer.is_none() && needs_own_adoption(state, spec) {
            conflicts.push(StateConflict::NotAdopted);
        }

        // Any other load overwrites the changes, but this one would pass them on to the sinks.
        if let Some(scenario) = &spec.step_of
            && spec.mode.is_incremental()
            && matches!(
                self.integrity,
                RowIntegrity::Modified | RowIntegrity::Diverged
            )
            && !conflicts.contains(&StateConflict::Diverged)
        {
            let scenario = scenario.clone();
            conflicts.push(StateConflict::StepModified { scenario });
        }

        conflicts.extend(self.restore_conflicts(spec));
        if self.has_rows && overwrites_other_workspace(state, spec) {
            let workspace = state.owner.workspace.clone();
            conflicts.push(StateConflict::OtherOwner { workspace });
        }
        conflicts
    }

    /// The differences that a run without flags resolves by itself.
    fn migration_notices(&self, spec: &DatasetSpec, baseline: &Baseline) -> Vec<StateNotice> {
        if !spec.keeps_rows() {
            return Vec::new();
        }

        let mut notices = Vec::from_iter(self.writer_notice(spec, baseline));
        let writer = baseline.stored_writer(self.state.as_ref(), spec);
        if baseline.doubts_loads(writer, spec) {
            notices.push(StateNotice::Reloaded);
        } else if self.integrity == RowIntegrity::Emptied && writer.is_some() {
            notices.push(StateNotice::Emptied);
        }
        notices
    }

    /// Names everything that `--adopt` accepts, because the user may have meant only some of it.
    fn adoption_notices(&self, spec: &DatasetSpec, baseline: &Baseline) -> Vec<StateNotice> {
        let conflicts = self.conflicts(spec, baseline);
        let has_unknown_rows = conflicts.iter().any(|conflict| {
            matches!(
                conflict,
                StateConflict::StateLost | StateConflict::UnknownRows | StateConflict::NotAdopted
            )
        });
        let mut notices: Vec<StateNotice> = conflicts
            .into_iter()
            .filter(|conflict| !matches!(conflict, StateConflict::KeyChanged { .. }))
            .map(StateNotice::Adopted)
            .collect();

        if has_unknown_rows && self.has_rows && !spec.is_idempotent() {
            notices.push(StateNotice::AllInputAppended);
        }

        let adopted = baseline.writer(self.state.as_ref(), spec);
        if adopted.has_assumed_rows() && adopted.checkpoint.is_none() && !spec.is_idempotent() {
            notices.push(StateNotice::LastBatchAssumed);
        }

        if let Some(former) = &baseline.former_writer {
            let writer = former.replace('\0', "/");
            notices.push(StateNotice::WriterAdopted { writer });
        }
        for retired in &spec.retired_writers {
            let writer = retired.replace('\0', "/");
            notices.push(StateNotice::WriterRetired { writer });
        }

        if baseline.keeps_layout(spec) {
            let layout = baseline.stored_layout(self.state.as_ref(), spec);
            let columns = layout.unmasked_columns(&spec.layout).into_iter();
            notices.extend(columns.map(|column| StateNotice::Unmasked { column }));
        }

        if let Some(state) = self.state.as_ref().filter(|_| baseline.keeps_layout(spec)) {
            for (column, label) in state.layout.removed_labels(&spec.layout) {
                notices.push(StateNotice::LabelRemoved { column, label });
            }
        }
        notices
    }

    /// The value for [`DatasetSpec::former_writer`] of a scenario that must not load its rows twice.
    ///
    /// # Errors
    /// If the writer is new, and a stored one may be the same under another name: it has the same
    /// slug or code, or its scenario is gone. `--adopt` resolves this, unless there are several.
    /// The error includes the other conflicts that `--adopt` would then resolve.
    pub fn former_writer(&self, spec: &DatasetSpec) -> Result<Option<String>, StateConflict> {
        let Some(state) = &self.state else {
            return Ok(None);
        };
        let baseline = Baseline::new(self, spec);
        if baseline.discards_loads(spec) || baseline.stored_writer(Some(state), spec).is_some() {
            return Ok(None);
        }

        let new_writer = match spec.former_writer_among(state.known_writers()) {
            Ok(former) => return Ok(former),
            Err(conflict) => conflict,
        };

        let mut adopting = DatasetSpec {
            resolution: Resolution::Adopt,
            ..spec.clone()
        };
        adopting.former_writer = adopting.former_writer_among(state.known_writers())?;
        let mut conflicts = self.conflicts(&adopting, &Baseline::new(self, &adopting));
        conflicts.push(new_writer);
        StateConflict::reject_all(conflicts).map(|()| None)
    }

    /// Points out a writer that this scenario continues, or may be mistaken for.
    fn writer_notice(&self, spec: &DatasetSpec, baseline: &Baseline) -> Option<StateNotice> {
        let writers = &self.state.as_ref()?.writers;
        if let Some(former) = &baseline.former_writer {
            let scenario = writers.get(former)?.scenario.clone();
            return Some(StateNotice::Renamed { scenario });
        }

        let is_first_append =
            spec.mode == WriteMode::Append && self.has_rows && !writers.contains_key(&spec.writer);
        let other = writers
            .values()
            .find(|writer| is_first_append && !writer.scenario.is_empty())?;
        Some(StateNotice::OtherWriter {
            scenario: other.scenario.clone(),
        })
    }
}

/// Whether the rows from before the state may be those of a writer that it does not know. That
/// another writer has accepted them says nothing about this one.
fn needs_own_adoption(state: &DatasetState, spec: &DatasetSpec) -> bool {
    let adopters = state.adopters.as_ref();

    adopters.is_some_and(|adopters| !adopters.contains(&spec.writer))
        && spec.could_duplicate_unknown_rows()
        && !spec.is_quarantine
        && !spec.allows_new_writer
}

/// Whether a sink overwrites rows that another workspace has committed. If they come from the same
/// code, the workspace was only renamed.
fn overwrites_other_workspace(state: &DatasetState, spec: &DatasetSpec) -> bool {
    let overwrites = !spec.mode.is_incremental() && !spec.is_quarantine && !spec.is_anonymous();
    let owner = &state.owner.workspace;

    overwrites
        && !owner.is_empty()
        && *owner != spec.owner.workspace
        && state
            .writers
            .values()
            .all(|writer| writer.code != spec.code)
}

/// Rejects a wider key if stored rows lack its new column, because no update would match them.
fn check_new_key_columns(state: &DatasetState, spec: &DatasetSpec) -> Result<(), StateConflict> {
    let extends_stored_table = !state.layout.columns.is_empty() && !spec.is_per_interval;
    let key = spec.layout.key.iter();
    let incomplete = key
        .filter_map(|name| spec.layout.column(name))
        .find(|column| match state.layout.predecessor(column) {
            Some(stored) => {
                !state.layout.key.contains(&stored.name)
                    && state.incomplete_columns.contains(&stored.name)
            }
            None => extends_stored_table,
        });

    match incomplete {
        Some(column) => Err(StateConflict::KeyIncomplete {
            column: column.name.clone(),
        }),
        None => Ok(()),
    }
}

/// Whether an edit starts to identify rows by a key that the stored ones may repeat. Without a stored
/// `writer`, those are the rows of any writer that may be an earlier name of this one.
fn gains_key(state: &DatasetState, writer: Option<&WriterState>, spec: &DatasetSpec) -> bool {
    let key = &spec.layout.key;
    let may_repeat_key = |writer: &WriterState| {
        // A stored key is compared by `DatasetLayout::check_key`, which also follows renamed columns.
        let is_covered =
            !state.layout.key.is_empty() || writer.unique_key.iter().all(|name| key.contains(name));
        let is_unique = !writer.unique_key.is_empty() && is_covered;

        !key.is_empty() && writer.code != spec.code && !is_unique
    };

    match writer {
        Some(writer) => may_repeat_key(writer),
        None => state.possible_predecessors(spec).any(may_repeat_key),
    }
}

/// Whether an append has lost its checkpoint, or has gained or lost its intervals. Its earlier loads
/// then do not tell which rows are new.
pub(super) fn changes_batching(
    writer: &WriterState,
    spec: &DatasetSpec,
    has_checkpoint: bool,
) -> bool {
    let has_other_loads = match spec.interval {
        Some(_) => writer.last.is_some(),
        None => writer.intervals.values().any(|load| load.rows > 0),
    };
    let ignores_checkpoint = writer.checkpoint.is_some() && !has_checkpoint;

    spec.mode == WriteMode::Append
        && !spec.tolerates_duplicates()
        && (has_other_loads || ignores_checkpoint)
}

/// Whether new intervals would not adjoin the stored ones.
fn changes_zone(writer: &WriterState, spec: &DatasetSpec) -> bool {
    let has_intervals = spec.interval.is_some() && !writer.intervals.is_empty();
    let (stored, planned) = (
        writer.zone.unwrap_or_default(),
        spec.zone.unwrap_or_default(),
    );

    has_intervals
        && spec.keeps_rows()
        && !spec.tolerates_duplicates()
        && !stored.has_same_days(planned)
}

/// Whether an appended interval has earlier rows that cannot be found by their [`LoadId`].
pub(super) fn has_untagged_rows(writer: &WriterState, spec: &DatasetSpec) -> bool {
    let Some(interval) = spec.interval.filter(|_| spec.mode == WriteMode::Append) else {
        return false;
    };

    let loads = &writer.intervals;
    match loads.get(&interval) {
        Some(previous) => writer.has_untagged_intervals && previous.rows > 0,
        None if spec.is_per_interval => false,
        None => loads
            .keys()
            .any(|other| other.unit != interval.unit && other.overlaps(interval)),
    }
}

/// Whether a materialized step could bring back older rows. `--adopt` would only
/// postpone that until the next reload, whereas a full refresh also reloads the steps.
fn reads_bypassed_step(writer: &WriterState, spec: &DatasetSpec) -> bool {
    // Without `--accept-gaps`, a checkpoint rejects any other step. With it, an append skips its rows.
    let rereads_step =
        spec.interval.is_some() || spec.accepts_gaps && spec.mode != WriteMode::Append;
    let is_checked = matches!(spec.resolution, Resolution::Strict | Resolution::Adopt)
        && rereads_step
        && !spec.is_quarantine;
    let steps = spec.steps.as_ref().zip(writer.steps.as_ref());

    is_checked && steps.is_some_and(|(steps, latest)| steps.were_bypassed_by(latest))
}
