//! Partitions in an object store. Each file is staged and published like a single object.

use super::write::{StagedCopy, UploadPlan, UploadedVersion, remove_object, version};
use super::{ObjectCommit, store, wait};
use crate::common::partitioned::{PartitionStore, combined_outcome, overtaken};
use futures::TryStreamExt;
use object_store::ObjectMeta;
use runi_io::StorageError;
use runi_io::sink::CommitOutcome;
use runi_model::ir::is_partition_file;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::PathBuf;

/// The number of objects whose requests run at the same time.
const AT_ONCE: usize = 8;

/// The objects below an address.
#[derive(Debug)]
pub(super) struct ObjectPrefix {
    /// It has no `/` at the end.
    address: String,
    /// Whether the sink replaces all partitions.
    overwrites: bool,
    staged: Vec<StagedCopy>,
}

/// What a publish needs.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PrefixPlan {
    /// The address of the directory, if the commit replaces all of its partitions.
    overwritten: Option<String>,
    objects: Vec<UploadPlan>,
    /// The objects to remove, by their addresses.
    outdated: Vec<(String, Option<UploadedVersion>)>,
}

impl ObjectPrefix {
    pub(super) fn new(address: &str, overwrites: bool) -> Self {
        Self {
            address: address.trim_end_matches('/').to_owned(),
            overwrites,
            staged: Vec::new(),
        }
    }

    fn address_of(&self, name: &str) -> String {
        format!("{}/{name}", self.address)
    }
}

impl PartitionStore<ObjectCommit> for ObjectPrefix {
    fn list(&self) -> Result<Vec<String>, StorageError> {
        let (store, prefix) = store(&self.address)?;
        let listed = prefix.clone();
        let found = wait(async move { store.list(Some(&listed)).try_collect::<Vec<_>>().await });
        let name = |meta: &ObjectMeta| {
            Some(
                meta.location
                    .as_ref()
                    .strip_prefix(prefix.as_ref())?
                    .trim_start_matches('/')
                    .to_owned(),
            )
        };
        Ok(found
            .map_err(StorageError::io("write", &self.address))?
            .iter()
            .filter_map(name)
            .collect())
    }

    fn prepare(
        &mut self,
        files: &BTreeMap<String, PathBuf>,
        outdated: &[String],
    ) -> Result<ObjectCommit, StorageError> {
        let stage = |(name, path): &(&String, &PathBuf)| {
            let rows = File::open(path).map_err(StorageError::io("read", path))?;
            let mut staged = StagedCopy::upload(&self.address_of(name), &self.address, rows)?;
            Ok((staged.prepare()?, staged))
        };
        let (objects, staged) = for_all(&files.iter().collect::<Vec<_>>(), stage)?
            .into_iter()
            .unzip();
        self.staged = staged;
        let outdated = for_all(outdated, |name| {
            Ok((self.address_of(name), version(&self.address_of(name))?))
        })?;
        Ok(ObjectCommit::Partitions(PrefixPlan {
            overwritten: self.overwrites.then(|| self.address.clone()),
            objects,
            outdated,
        }))
    }

    fn keep(&mut self, is_needed: bool) {
        self.staged
            .iter_mut()
            .for_each(|staged| staged.keep(is_needed));
    }
}

impl PrefixPlan {
    /// Whether an unfinished overwrite would be mixed with partitions that were added after it was
    /// prepared.
    fn misses_newer_partitions(&self) -> Result<bool, StorageError> {
        let Some(address) = &self.overwritten else {
            return Ok(false);
        };

        let own = self.objects.iter().map(|object| &object.address);
        let known: BTreeSet<_> = own
            .chain(self.outdated.iter().map(|(address, _)| address))
            .collect();
        let directory = ObjectPrefix::new(address, true);
        let is_newer =
            |name: &String| is_partition_file(name) && !known.contains(&directory.address_of(name));

        Ok(directory.list()?.iter().any(is_newer)
            && for_all(&self.objects, UploadPlan::is_pending)?.contains(&true))
    }

    /// Publishes the objects that are still staged, and then removes the outdated ones that nobody
    /// has changed since.
    pub(super) fn publish(&self) -> Result<CommitOutcome, StorageError> {
        // A row may have moved to another partition since, and would be in both.
        if for_all(&self.objects, UploadPlan::is_overtaken)?.contains(&true)
            || self.misses_newer_partitions()?
        {
            return for_all(&self.objects, UploadPlan::remove_staged).map(|_| overtaken());
        }
        let commit_outcome = combined_outcome(for_all(&self.objects, UploadPlan::publish)?);
        if commit_outcome == CommitOutcome::Published {
            let remove = |(address, before): &(String, Option<UploadedVersion>)| {
                if before.is_some() && version(address)? == *before {
                    remove_object(address, store(address)?.1)
                } else {
                    Ok(())
                }
            };
            for_all(&self.outdated, remove)?;
        }
        Ok(commit_outcome)
    }
}

/// Works on several items at the same time, because most of the time is needed to wait for the
/// store. The results keep their order.
fn for_all<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(&T) -> Result<R, StorageError> + Sync,
) -> Result<Vec<R>, StorageError> {
    let work = &work;
    std::thread::scope(|scope| {
        let parts = items.chunks(items.len().div_ceil(AT_ONCE).max(1));
        let threads = parts.map(|part| {
            std::thread::Builder::new().spawn_scoped(scope, move || part.iter().map(work).collect())
        });
        let mut results = Vec::new();
        for thread in threads
            .collect::<Result<Vec<_>, _>>()
            .map_err(StorageError::context("cannot start a thread"))?
        {
            let part: Result<Vec<R>, _> = thread.join().map_err(|_| {
                StorageError::bug("cannot write a partition", "the writer panicked")
            })?;
            results.extend(part?);
        }
        Ok(results)
    })
}
