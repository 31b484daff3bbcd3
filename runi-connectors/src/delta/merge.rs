//! Merges a load into the rows of its table, in two steps:
//!
//! 1. [`remove_matches`](super::DeltaSinkTable::remove_matches) searches the stored files for the
//!    new keys or the replaced interval, and removes these rows.
//! 2. [`revise`](super::DeltaSinkTable::revise) drops the new rows for which the first step has
//!    found a newer version, and counts the updates.
//!
//! Each step applies to any group of files. A local run has one group, and a distributed run has one
//! for each slot of its executors, because every task needs all keys.

use super::checksum::HashedColumns;
use super::data_file::NewFile;
use super::replace::{
    Candidate, FoundKeys, ReplacedFiles, Revision, SMALL, SearchPlan, UpdateCount, candidates,
};
use super::sink::StagedTable;
use super::tasks::{FoundBlocks, Receipt, SharedLoad, Work, balance};
use deltalake_core::table::state::DeltaTableState;
use runi_io::dataset::LoadId;
use runi_io::path::remote_address;
use runi_io::staging::Broadcast;
use runi_io::{StorageError, temp};
use std::collections::BTreeMap;

impl StagedTable {
    /// Removes the rows of an `interval`, and those with the new keys. Drops new rows if the table
    /// has a newer version.
    pub(super) fn replace(
        &mut self,
        state: &DeltaTableState,
        interval: Option<LoadId>,
        hashed: Option<HashedColumns>,
    ) -> Result<ReplacedFiles, StorageError> {
        let files = candidates(state, interval, self.keys.is_some());
        if files.is_empty() {
            return Ok(ReplacedFiles::default());
        }

        // A key may belong to a delete, and then it is missing from the new files.
        let updates = match self.table.mode.delete() {
            Some(_) => UpdateCount::NewRows,
            None => UpdateCount::MatchedKeys,
        };
        let config = state.snapshot().table_configuration();
        let plan = SearchPlan {
            columns: state.schema().as_ref().clone(),
            protected: self.table.protected_fields(config)?,
            allows_vectors: self.table.allows_vectors(state),
            updates: self.table.counts_updates.then_some(updates),
            lists_loads: self.dataset.tags_interval_rows() && self.keys.is_some(),
            hashed,
        };

        // The area must outlive the files in it, which the commit has yet to copy.
        let mut shared = self.shared.take();
        let merged = match &mut shared {
            Some(shared) => self.merge_on_executors(shared, plan, files),
            None => self.merge_in_process(&plan, files),
        };
        self.shared = shared;

        let (mut replaced, revision) = merged?;
        replaced.updated += revision.updated;
        self.replace_new_files(revision.rewritten)?;
        Ok(replaced)
    }

    fn merge_in_process(
        &mut self,
        plan: &SearchPlan,
        files: Vec<Candidate>,
    ) -> Result<(ReplacedFiles, Revision), StorageError> {
        let (table, staging) = (&self.table, &mut self.staging);
        let mut found = FoundKeys::new(staging.directory());
        let replaced =
            table.remove_matches(plan, files, self.keys.as_mut(), &mut found, &mut *staging)?;

        let revision = match &self.keys {
            Some(keys) => table.revise(&self.files, keys, found, &mut *staging)?,
            None => Revision::default(),
        };
        Ok((replaced, revision))
    }

    fn merge_on_executors(
        &mut self,
        shared: &mut SharedLoad,
        mut plan: SearchPlan,
        files: Vec<Candidate>,
    ) -> Result<(ReplacedFiles, Revision), StorageError> {
        shared.export_keys(self.keys.as_mut())?;
        let keys = Broadcast::new(&shared.keys, shared.executors.staging())?;

        let groups = balance(
            bundles(files),
            |bundle| bundle.bytes,
            shared.executors.slots(),
        );
        if groups.len() > 1 {
            plan.updates = plan.updates.map(|_| UpdateCount::NewRows);
        }
        let work = groups.into_iter().map(|group| Work::Search {
            plan: Box::new(plan.clone()),
            files: group.into_iter().flat_map(|bundle| bundle.files).collect(),
            keys: keys.clone(),
            area: shared.area.location().clone(),
        });
        let results: Vec<(Receipt<ReplacedFiles>, FoundBlocks)> =
            self.table.run_tasks(&*shared.executors, work)?;

        let (mut replaced, mut found) = (ReplacedFiles::default(), FoundBlocks::default());
        for (receipt, blocks) in results {
            replaced.extend(receipt.adopt(&mut shared.area, &mut self.staging)?);
            found.matched.extend(blocks.matched);
            found.newer.extend(blocks.newer);
        }

        Ok((replaced, self.revise_on_executors(shared, &found)?))
    }

    fn revise_on_executors(
        &mut self,
        shared: &mut SharedLoad,
        found: &FoundBlocks,
    ) -> Result<Revision, StorageError> {
        let mut revision = Revision::default();
        if found.matched.is_empty() && found.newer.is_empty() {
            return Ok(revision);
        }

        let store = shared.area.store()?;
        for file in &mut self.files {
            if !self.table.is_shared(file) {
                let uploaded = store.publish(&file.staged)?;
                file.staged = shared.area.adopt_object(&uploaded);
            }
        }

        let found = Broadcast::new(found, shared.executors.staging())?;
        let slots = shared.executors.slots();
        let groups = balance(self.files.clone(), |file| file.bytes, slots);
        let work = groups.into_iter().map(|files| Work::Revise {
            files,
            found: found.clone(),
            area: shared.area.location().clone(),
        });
        let receipts: Vec<Receipt<Revision>> = self.table.run_tasks(&*shared.executors, work)?;

        for receipt in receipts {
            let Revision { updated, rewritten } =
                receipt.adopt(&mut shared.area, &mut self.staging)?;
            revision.updated += updated;
            revision.rewritten.extend(rewritten);
        }
        Ok(revision)
    }

    /// Applies [`Revision::rewritten`].
    fn replace_new_files(
        &mut self,
        mut rewritten: BTreeMap<String, Option<NewFile>>,
    ) -> Result<(), StorageError> {
        for file in std::mem::take(&mut self.files) {
            let Some(rest) = rewritten.remove(&file.name()) else {
                self.files.push(file);
                continue;
            };

            self.files.extend(rest);
            if let Some(shared) = &mut self.shared {
                shared.area.release(&file.staged)?;
            }
            if remote_address(&file.staged).is_none() {
                temp::remove(&file.staged)?;
            }
        }
        Ok(())
    }
}

/// Files of one partition that go to the same task.
#[derive(Default)]
struct Bundle {
    bytes: u64,
    files: Vec<Candidate>,
}

/// Keeps the small files of a partition together, so that a task can merge their remaining rows.
fn bundles(files: Vec<Candidate>) -> Vec<Bundle> {
    let mut bundles = Vec::new();
    let mut open: BTreeMap<BTreeMap<String, Option<String>>, Bundle> = BTreeMap::new();
    for candidate in files {
        let partition = candidate.file.values.clone().into_iter().collect();
        let bundle = open.entry(partition).or_default();
        if !bundle.files.is_empty() && bundle.bytes + candidate.file.bytes > SMALL {
            bundles.push(std::mem::take(bundle));
        }
        bundle.bytes += candidate.file.bytes;
        bundle.files.push(candidate);
    }

    bundles.extend(open.into_values());
    bundles
}
