//! Plans the change of a state file in phase one, and commits it in phase two.

use super::claim::{Claim, ClaimScope};
use super::witness::{Witness, WitnessChange};
use super::{StateDocument, StateFile};
use crate::object::ObjectStores;
use runi_io::StorageError;
use runi_io::dataset::{
    DatasetSpec, DatasetState, Fingerprint, IntervalSearch, LoadAction, LoadPlan, LoadRecord,
    Resolution, RowIntegrity, StateConflict, StoredDataset, TargetChanges, UpdateError,
};
use runi_io::path::relocate;
use runi_io::sink::{BatchIdentity, CommitOutcome, LocalEffect, OutputSummary, SinkSpec};
use runi_model::ir::WriteMode;
use runi_model::record::NotWritten;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The state file of one sink.
#[derive(Debug)]
pub(crate) struct StateWriter {
    stores: ObjectStores,
    sink: String,
    pub(super) spec: DatasetSpec,
    pub(super) file: StateFile,
    interrupt: Arc<AtomicBool>,
}

impl StateWriter {
    /// `output` is the resolved path or the URL that the sink writes. Returns `None` for an
    /// anonymous sink, which has no state.
    ///
    /// # Errors
    /// When the state would be outside of the workspace.
    pub(crate) fn open(
        stores: &ObjectStores,
        spec: &SinkSpec<'_>,
        output: &Path,
    ) -> Result<Option<Self>, StorageError> {
        if spec.dataset.is_anonymous() {
            return Ok(None);
        }

        let file = match &spec.path_template {
            Some(template) => StateFile::of_template(spec.root, template)?,
            None if spec.partition.is_empty() => StateFile::of_file(output),
            None => StateFile::of_directory(output),
        };
        Ok(Some(Self {
            stores: stores.clone(),
            sink: spec.name.to_owned(),
            spec: spec.dataset.clone(),
            file,
            interrupt: Arc::clone(&spec.interrupt),
        }))
    }

    /// As [`StoredDataset::plan`], for a sink with a [`SinkSpec::path_template`]. `has_output` is
    /// whether the file or table of this interval exists.
    ///
    /// # Errors
    /// When the state cannot be read, or conflicts with the sink.
    pub(crate) fn plan_interval(
        &self,
        batch: &BatchIdentity,
        summary: &OutputSummary,
        has_output: bool,
    ) -> Result<Option<PlannedLoad>, StorageError> {
        let document = self.file.read(&self.stores)?;
        let mut state = document.trusted_state();
        if !has_output {
            forget_interval(state.as_mut(), &self.spec);
        }

        // Appending could duplicate the rows of a table that no state accounts for. A quarantine
        // may have those of a failed run.
        let is_unaccounted = has_output
            && self.appends_to_own_table()
            && !self.is_recorded(&document)
            && !self.was_interrupted(&document)
            && state
                .as_ref()
                .is_some_and(|state| !state.has_untracked_rows);
        if is_unaccounted
            && !batch.is_ad_hoc
            && self.spec.resolution == Resolution::Strict
            && !self.spec.is_quarantine
        {
            return Err(self.conflict(StateConflict::StateLost));
        }

        let is_lost = has_output
            && self.spec.mode.is_incremental()
            && state.is_none()
            && document.claims.is_empty();
        let stored = StoredDataset {
            state,
            integrity: if is_lost || document.is_lost {
                RowIntegrity::Diverged
            } else {
                RowIntegrity::Intact
            },
            has_rows: has_output,
        };
        self.plan(document, &stored, batch, summary)
    }

    /// `stored` must be derived from `document`.
    pub(super) fn plan(
        &self,
        document: StateDocument,
        stored: &StoredDataset,
        batch: &BatchIdentity,
        summary: &OutputSummary,
    ) -> Result<Option<PlannedLoad>, StorageError> {
        let spec = &self.spec;
        let search = self.interval_search(&document, stored);
        let Some(plan) = stored
            .plan_with_search(&self.sink, spec, batch, summary, search)
            .map_err(|conflict| self.conflict(conflict))?
        else {
            return Ok(None);
        };

        let previous = interval_record(stored.state.as_ref(), spec);
        let commit = StateCommit {
            file: self.file.clone(),
            plan,
            changes: TargetChanges::default(),
            witness: None,
            was_missing: spec.is_per_interval && !stored.has_rows,
            stored_record: interval_record(document.state.as_ref(), spec),
            claim: None,
            taken_over: Vec::new(),
        };
        Ok(Some(PlannedLoad {
            sink: self.sink.clone(),
            document,
            previous,
            commit,
            interrupt: Arc::clone(&self.interrupt),
        }))
    }

    pub(super) fn conflict(&self, conflict: StateConflict) -> StorageError {
        conflict.into_error(&self.sink, &self.spec)
    }

    /// Searches whenever this interval may have rows although the state does not record them.
    fn interval_search(&self, document: &StateDocument, stored: &StoredDataset) -> IntervalSearch {
        // Searching a table takes time, whereas the witness knows the partitions of an interval.
        let is_searched = !self.spec.is_per_interval
            || !self.is_recorded(document)
            || self.was_interrupted(document);
        if stored.has_rows && is_searched {
            IntervalSearch::Always
        } else {
            IntervalSearch::IfExpected
        }
    }

    fn appends_to_own_table(&self) -> bool {
        let spec = &self.spec;
        spec.is_per_interval && spec.interval.is_some() && spec.mode == WriteMode::Append
    }

    fn was_interrupted(&self, document: &StateDocument) -> bool {
        let mut claims = document.claims.iter();
        claims.any(|claim| claim.is_of(&self.spec.writer, self.spec.interval))
    }

    /// Whether any writer has recorded a load of this interval.
    fn is_recorded(&self, document: &StateDocument) -> bool {
        let mut writers = document
            .state
            .iter()
            .flat_map(|state| state.writers.values());
        self.spec
            .interval
            .is_some_and(|interval| writers.any(|writer| writer.intervals.contains_key(&interval)))
    }
}

/// A load whose effect on the rows the connector has yet to measure.
#[derive(Debug)]
pub(crate) struct PlannedLoad {
    sink: String,
    document: StateDocument,
    /// The last load of the same interval, if its rows are still there.
    pub(crate) previous: Option<LoadRecord>,
    commit: StateCommit,
    interrupt: Arc<AtomicBool>,
}

impl PlannedLoad {
    pub(crate) fn action(&self) -> LoadAction {
        self.commit.plan.action
    }

    /// See [`StateUpdate::writer_seed`](runi_io::dataset::StateUpdate::writer_seed).
    pub(crate) fn writer_seed(&self) -> Fingerprint {
        self.commit.plan.update.writer_seed()
    }

    /// See [`StateUpdate::needs_series`](runi_io::dataset::StateUpdate::needs_series).
    pub(crate) fn needs_series(&self) -> bool {
        self.commit.plan.update.needs_series()
    }

    /// Checks the `changes` of an interval's own table, and returns the step for the journal. For
    /// [`LoadAction::RecordOnly`], pass the default.
    ///
    /// # Errors
    /// When the sink may not delete these rows, or the state file cannot be written.
    pub(crate) fn finish(self, changes: TargetChanges) -> Result<StateCommit, StorageError> {
        let is_overwrite = !self.commit.plan.update.spec().mode.is_incremental();
        self.finish_with(changes, None, Some(ClaimScope::Interval { is_overwrite }))
    }

    pub(super) fn finish_with(
        self,
        changes: TargetChanges,
        witness: Option<WitnessChange>,
        scope: Option<ClaimScope>,
    ) -> Result<StateCommit, StorageError> {
        let mut commit = self.commit;
        commit.changes = changes;
        if commit.plan.action == LoadAction::RecordOnly {
            // Otherwise, the changes of other tools would keep the scenario stale.
            commit.witness =
                witness
                    .filter(|change| !change.corrections.is_empty())
                    .map(|change| WitnessChange {
                        written: Vec::new(),
                        removed: Vec::new(),
                        ..change
                    });
        } else {
            commit.witness = witness;
            if let Some(scope) = scope {
                commit.plan_claim(scope, &self.document.claims);
            }
        }

        commit.next_state(&self.document, &[]).map_err(|error| {
            StateConflict::from(error).into_error(&self.sink, commit.plan.update.spec())
        })?;
        commit.file.check_writable(&self.interrupt)?;
        Ok(commit)
    }
}

/// A prepared change of a state file. It is stored in the commit journal.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StateCommit {
    file: StateFile,
    plan: LoadPlan,
    changes: TargetChanges,
    /// `None` keeps the witness.
    witness: Option<WitnessChange>,
    /// Whether the interval's own file or table was missing, so that no writer has its rows.
    was_missing: bool,
    /// The record of the interval in the state file, even if the plan ignored it.
    stored_record: Option<LoadRecord>,
    claim: Option<Claim>,
    /// The overlapping claims that the plan has seen.
    taken_over: Vec<Claim>,
}

impl StateCommit {
    /// Phase two: calls `write_rows`, which must be idempotent, and then records the load.
    ///
    /// `write_rows` is not called for [`LoadAction::RecordOnly`], if the load is already recorded,
    /// or if another load has superseded it, which is a conflict.
    ///
    /// # Errors
    /// When the state file cannot be written, and those of `write_rows`. The call can be repeated.
    pub(crate) fn commit(
        &self,
        stores: &ObjectStores,
        write_rows: impl FnOnce() -> Result<CommitOutcome, StorageError>,
    ) -> Result<CommitOutcome, StorageError> {
        let outcome = match self.begin(stores)? {
            Some(outcome) => outcome,
            None => write_rows()?,
        };
        self.end(stores, outcome, || Ok(Vec::new()))
    }

    /// As [`TransactionalSink::relocate`](runi_io::sink::TransactionalSink::relocate).
    pub(crate) fn relocate(&mut self, from: &Path, to: &Path) {
        relocate(&mut self.file.0, from, to);
    }

    /// As [`TransactionalSink::local_effects`](runi_io::sink::TransactionalSink::local_effects).
    pub(crate) fn local_effects(&self) -> Vec<LocalEffect> {
        self.file.local_effects()
    }

    /// Claims the rows. Returns the outcome for them if they must not be written.
    pub(super) fn begin(
        &self,
        stores: &ObjectStores,
    ) -> Result<Option<CommitOutcome>, StorageError> {
        if self.plan.action == LoadAction::RecordOnly {
            return Ok(Some(CommitOutcome::NotWritten(NotWritten::Unchanged)));
        }
        let Some(claim) = &self.claim else {
            return Ok(None);
        };

        self.file.update(stores, |document| {
            if self.plan.update.is_applied(document.state.as_ref()) {
                return Some(CommitOutcome::Committed);
            }
            if document.claims.contains(claim) {
                return None;
            }

            let has_rival = document
                .claims
                .iter()
                .any(|other| other.overlaps(claim) && !self.taken_over.contains(other));
            // Phase one has already applied the update to the state that it was planned for.
            let is_superseded = !self.plan.update.is_next(document.state.as_ref())
                && self.next_state(document, &[]).is_err();
            if has_rival || is_superseded {
                return Some(CommitOutcome::conflict(
                    "was not written: another writer changed it while the run published",
                ));
            }

            // With a claim, rows without a state would look like those of a first load.
            document.is_lost |= document.state.is_none() && self.plan.update.replaces_lost_state();
            document.claims.push(claim.clone());
            None
        })
    }

    /// Records the load, unless the `outcome` of its rows is a failure. `stamps` describes the
    /// written files. Returns the outcome of the whole commit.
    pub(super) fn end(
        &self,
        stores: &ObjectStores,
        outcome: CommitOutcome,
        stamps: impl FnOnce() -> Result<Vec<Option<Fingerprint>>, StorageError>,
    ) -> Result<CommitOutcome, StorageError> {
        if !matches!(
            outcome,
            CommitOutcome::Committed | CommitOutcome::NotWritten(NotWritten::Unchanged)
        ) {
            return Ok(outcome);
        }

        let has_files = self.witness.is_some() && self.plan.action != LoadAction::RecordOnly;
        let stamps = if has_files { stamps()? } else { Vec::new() };
        let is_recorded = self
            .file
            .update(stores, |document| self.record(document, &stamps))?;

        // A single file is complete without its state, whose witness is now out of date.
        let is_single_file = self.claim.is_none() && has_files;
        if is_recorded || is_single_file {
            return Ok(outcome);
        }
        Ok(CommitOutcome::conflict(
            "was not written completely: another writer changed it while the run published",
        ))
    }

    fn plan_claim(&mut self, scope: ClaimScope, existing: &[Claim]) {
        let update = &self.plan.update;
        let spec = update.spec();
        let claim = Claim {
            commit: update.commit_id(),
            writer: spec.writer.clone(),
            interval: spec.interval,
            load: spec.interval.map(|_| spec.load),
            scope,
        };

        let overlapping = existing.iter().filter(|other| other.overlaps(&claim));
        self.taken_over = overlapping.cloned().collect();
        self.claim = Some(claim);

        // Their files may not exist yet, but another load has claimed them.
        let rivals = self
            .taken_over
            .iter()
            .filter(|other| matches!(other.scope, ClaimScope::Files(_)));
        self.changes
            .replaced_loads
            .extend(rivals.filter_map(|other| other.load));
    }

    /// Replaces the claim with the next state. Returns `false` if the load was superseded.
    fn record(&self, document: &mut StateDocument, stamps: &[Option<Fingerprint>]) -> bool {
        if self.plan.update.is_applied(document.state.as_ref()) {
            return true;
        }

        // Another load has taken over, and these rows may have replaced its own.
        if let Some(claim) = &self.claim
            && !document.claims.contains(claim)
        {
            let mut claim = claim.clone();
            if claim.only_masks() {
                claim.scope = ClaimScope::All;
            }
            document.claims.push(claim);
            return false;
        }
        let Ok(state) = self.next_state(document, stamps) else {
            return false;
        };

        document.is_lost = false;
        document.state = Some(state);
        document
            .claims
            .retain(|other| Some(other) != self.claim.as_ref() && !self.taken_over.contains(other));
        true
    }

    fn next_state(
        &self,
        document: &StateDocument,
        stamps: &[Option<Fingerprint>],
    ) -> Result<DatasetState, UpdateError> {
        let update = &self.plan.update;
        let mut current = self.state_as_planned(document);
        let mut changes = self.changes.clone();

        let Some(change) = &self.witness else {
            changes.witness = current.as_ref().and_then(|state| state.witness.clone());
            return update.apply(current.as_ref(), &changes);
        };

        let mut witness = Witness::of(current.as_ref());
        if update.is_next(current.as_ref()) {
            change.correct(&mut witness);
            change.lost_loads.forget(current.as_mut());
        }
        changes
            .replaced_loads
            .extend(change.apply(&mut witness, stamps));
        changes.witness = Some(witness.encode());

        let mut state = update.apply(current.as_ref(), &changes)?;
        // The digest of an overwrite does not cover the files of other tools.
        let of_commit = Fingerprint::of([update.commit_id()]);
        if state.data_version != of_commit && witness.has_foreign_content() {
            state.data_version = of_commit;
        }
        Ok(state)
    }

    /// The stored state, without the loads that the plan has left out.
    fn state_as_planned(&self, document: &StateDocument) -> Option<DatasetState> {
        let mut state = document.state.clone()?;
        for claim in &self.taken_over {
            if document.claims.contains(claim) {
                claim.retract(&mut state);
            }
        }

        let spec = self.plan.update.spec();
        if self.was_missing && interval_record(Some(&state), spec) == self.stored_record {
            forget_interval(Some(&mut state), spec);
        }
        Some(state)
    }
}

fn interval_record(state: Option<&DatasetState>, spec: &DatasetSpec) -> Option<LoadRecord> {
    let writer = state?.writers.get(&spec.writer)?;
    writer.intervals.get(&spec.interval?).copied()
}

/// Removes the interval of `spec`, whose output is gone, from all writers.
fn forget_interval(state: Option<&mut DatasetState>, spec: &DatasetSpec) {
    if let (Some(state), Some(interval)) = (state, spec.interval) {
        for writer in state.writers.values_mut() {
            writer.intervals.remove(&interval);
        }
    }
}
