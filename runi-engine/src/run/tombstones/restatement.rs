//! Checks a load that repeats what a history already has.
//!
//! A source usually has only the current version of each row, so the stored versions cannot be
//! loaded again. An edit must therefore not rewrite them. And because a table merges the changes of
//! all loads, an interval can correct its changes, but cannot take one back.

use super::set::Tombstones;
use super::table::{CollectedChanges, HistoryTable};
use super::writer::RowChange;
use crate::run::context::RunContext;
use crate::status::has_volatile_rows;
use arrow::array::RecordBatch;
use runi_io::StorageError;
use runi_io::dataset::{Fingerprint, LoadId, Resolution, StateConflict};
use runi_model::ir::{Pipeline, SinkNode};

/// The checks for one load of a history. The default has none.
#[derive(Default)]
pub(super) struct RestatementCheck {
    /// The changes of a load into a table whose versions other code has produced.
    edit: Option<CollectedChanges>,
    interval: Option<IntervalChanges>,
}

/// Identifies the keys and times of an interval's changes by the sum of their hashes, which takes
/// the same space for any number of rows.
struct IntervalChanges {
    load: LoadId,
    all: u64,
    /// Of the changes that an earlier load may have had.
    repeated: u64,
    /// Whether the scenario may read the clock, and so date each load differently.
    is_volatile: bool,
    is_adopted: bool,
}

impl RestatementCheck {
    /// `table` returns the table of `sink`, given the columns that are not compared.
    pub(super) fn new(
        pipeline: &Pipeline,
        sink: &SinkNode,
        table: impl FnOnce(&[String]) -> HistoryTable,
        context: &RunContext,
    ) -> Self {
        let rereads = match (&context.stream, &context.start) {
            (Some(stream), _) => stream.reread.is_some(),
            (None, Some(start)) => start.redelivers(),
            (None, None) => false,
        };
        // A stream otherwise only delivers new records.
        let is_guarded = !context.is_forced && (context.stream.is_none() || rereads);
        let edit = context
            .datasets
            .added_since_edit(sink, rereads)
            .filter(|_| is_guarded)
            .map(|added| CollectedChanges::new(table(added)));

        let interval = context
            .datasets
            .interval_load(sink)
            .filter(|_| has_repeatable_intervals(pipeline, sink))
            .map(|load| IntervalChanges {
                load,
                all: 0,
                repeated: 0,
                is_volatile: has_volatile_rows(pipeline),
                is_adopted: context.resolution == Resolution::Adopt,
            });

        Self { edit, interval }
    }

    /// Collects the `changes` of `batch`.
    pub(super) fn add(
        &mut self,
        batch: &RecordBatch,
        changes: &[RowChange],
        stored: &Tombstones,
    ) -> Result<(), StorageError> {
        if let Some(edit) = &mut self.edit {
            edit.add(batch, changes, |_| true)?;
        }

        if let Some(interval) = &mut self.interval {
            for change in changes {
                let (key, position) = (change.key.to_be_bytes(), change.position.to_be_bytes());
                let hash = Fingerprint::of([key.as_slice(), position.as_slice()]).to_bits();

                interval.all = interval.all.wrapping_add(hash);
                if stored.may_have_event(change.key, change.position) {
                    interval.repeated = interval.repeated.wrapping_add(hash);
                }
            }
        }
        Ok(())
    }

    /// Records the changes of the interval in `next`, and returns why the load must not be written.
    /// Reads the table after an edit.
    pub(super) fn finish(
        self,
        next: &mut Tombstones,
    ) -> Result<Option<StateConflict>, StorageError> {
        if let Some(interval) = self.interval
            && let Some(previous) = next.intervals.insert(interval.load, interval.all)
            && !interval.is_adopted
            && !interval.includes(previous)
        {
            return Ok(Some(StateConflict::ChangesWithdrawn));
        }

        let versions = self.edit.as_ref().map_or(Ok(0), count_rewritten)?;
        Ok((versions > 0).then_some(StateConflict::VersionsRewritten { versions }))
    }
}

/// The number of stored versions that a change replaces with other values, or deletes.
fn count_rewritten(edit: &CollectedChanges) -> Result<u64, StorageError> {
    let mut rewritten = 0;
    if !edit.changes.is_empty() {
        edit.table.scan(&mut |version| {
            let change = edit.changes.get(&(version.key, version.start));
            if change.is_some_and(|values| *values != Some(version.values)) {
                rewritten += 1;
            }
        })?;
    }
    Ok(rewritten)
}

impl IntervalChanges {
    /// Whether the load still has each change of the `previous` one, or is a later observation.
    fn includes(&self, previous: u64) -> bool {
        let is_new_observation = self.is_volatile && self.repeated == 0 && self.all != 0;

        [0, self.all, self.repeated].contains(&previous) || is_new_observation
    }
}

/// Whether a change that an interval no longer delivers was withdrawn. It was merely superseded if
/// each source is a table with one row for each key, or if the scenario reads its own output.
fn has_repeatable_intervals(pipeline: &Pipeline, sink: &SinkNode) -> bool {
    let mut sources = pipeline.sources().zip(&pipeline.unbound_locations);
    let has_log = sources.any(|((_, source), unbound)| {
        let has_current_rows = source
            .contract
            .iter()
            .flat_map(|binding| &binding.contract.keys)
            .any(|key| {
                key.primary && key.order.is_none() && key.columns.len() <= sink.mode.key().len()
            });

        unbound.path != source.location.path || !has_current_rows
    });

    has_log && !pipeline.reads_previous()
}
