//! The state of files and partitioned directories, for the local and the object store connector.

use super::claim::ClaimScope;
use super::commit::PlannedLoad;
use super::intervals::{read_template, records};
use super::listing::{ListedFile, find_file, find_partition};
use super::partitions::{
    RowCounter, assign_unowned_partitions, count_source, diff_for_new_interval,
};
use super::rewrite::RewriteCommit;
use super::witness::{FileContent, FileDiff, FileEntry, Witness, WitnessChange, key_of};
use super::{
    StateCommit, StateDocument, StateFile, StateWriter, count_interval_rows, list_directory,
    load_intervals, locate,
};
use crate::object::ObjectStores;
use runi_io::StorageError;
use runi_io::connector::{StateTarget, StoredState};
use runi_io::dataset::{
    DatasetSpec, Fingerprint, LoadAction, LoadId, ReplacedRows, RowIntegrity, StateConflict,
    StoredDataset, TargetChanges,
};
use runi_io::digests::digest_of;
use runi_io::path::{is_directory, relocate};
use runi_io::sink::{BatchIdentity, CommitOutcome, LocalEffect, OutputSummary, SinkSpec};
use runi_io::source::{ReadOptions, Source, SourceSpec};
use runi_model::interval::Interval;
use runi_model::ir::{is_bucket, is_interval_template, is_partition_file};
use runi_model::record::{NotWritten, RowChanges};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// How often a listing is repeated because a commit has overtaken it.
const MAX_LISTINGS: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OutputKind {
    File,
    Directory,
}

impl OutputKind {
    fn state_file(self, output: &Path) -> StateFile {
        match self {
            Self::File => StateFile::of_file(output),
            Self::Directory => StateFile::of_directory(output),
        }
    }

    fn list(self, stores: &ObjectStores, output: &Path) -> Result<Vec<ListedFile>, StorageError> {
        match self {
            Self::File => Ok(find_file(stores, output)?.into_iter().collect()),
            Self::Directory => list_directory(stores, output),
        }
    }
}

/// The state file and the files of an output.
#[derive(Debug)]
struct Observation {
    document: StateDocument,
    diff: FileDiff,
}

impl Observation {
    fn of(stores: &ObjectStores, output: &Path, kind: OutputKind) -> Result<Self, StorageError> {
        let file = kind.state_file(output);
        let mut document = file.read(stores)?;
        let mut listings = 1;
        loop {
            let diff = FileDiff::of(stores, output, kind.list(stores, output)?, &document)?;
            // A commit between the two reads looks like lost partitions, or like a lost state.
            let has_loss = diff.integrity == RowIntegrity::Diverged || !diff.lost_loads.is_empty();
            if has_loss && listings < MAX_LISTINGS {
                let latest = file.read(stores)?;
                if latest != document {
                    (document, listings) = (latest, listings + 1);
                    continue;
                }
            }

            return Ok(Self { document, diff });
        }
    }

    /// Observes as much of an output as a load with the `written` files depends on.
    fn for_load(
        target: &FileTarget,
        spec: &DatasetSpec,
        written: &[String],
    ) -> Result<Self, StorageError> {
        let (stores, output, kind) = (&target.stores, &target.output, target.kind);
        if kind == OutputKind::File || spec.interval.is_none() {
            return Self::of(stores, output, kind);
        }

        let document = StateFile::of_directory(output).read(stores)?;
        if let Some(diff) = diff_for_new_interval(stores, output, &document, spec, written)? {
            return Ok(Self { document, diff });
        }

        let mut observed = Self::of(stores, output, kind)?;
        let state = observed.document.state.as_ref();
        assign_unowned_partitions(&mut observed.diff, state, spec, written);
        Ok(observed)
    }

    /// Observes a location that may be a file or a partitioned directory.
    fn of_target(stores: &ObjectStores, target: &StateTarget<'_>) -> Result<Self, StorageError> {
        let path = &target.location.path;
        let output = locate(target.root, path);
        if target.location.scheme().is_none() && is_directory(&output)? {
            return Self::of(stores, &output, OutputKind::Directory);
        }

        let file = Self::of(stores, &output, OutputKind::File)?;
        let is_complete = file.document.state.is_some() && !file.diff.files.is_empty();
        if is_complete || !is_bucket(path) {
            return Ok(file);
        }

        let directory = Self::of(stores, &output, OutputKind::Directory)?;
        let is_used = directory.document.state.is_some() || !directory.diff.files.is_empty();
        Ok(if is_used { directory } else { file })
    }

    fn stored(&self) -> StoredDataset {
        let mut state = self.document.trusted_state();
        self.diff.lost_loads.forget(state.as_mut());

        // If no file has changed, an interrupted mask has masked nothing.
        if self.diff.integrity == RowIntegrity::Intact
            && let Some((state, stored)) = state.as_mut().zip(self.document.state.as_ref())
        {
            state.layout.clone_from(&stored.layout);
        }

        StoredDataset {
            state,
            integrity: self.diff.integrity,
            has_rows: self.diff.has_rows(),
        }
    }
}

/// Implements [`StateStore::load`](runi_io::connector::StateStore::load).
pub(crate) fn load(
    stores: &ObjectStores,
    target: &StateTarget<'_>,
) -> Result<StoredDataset, StorageError> {
    if is_interval_template(&target.location.path) {
        return load_intervals(stores, target);
    }
    Ok(Observation::of_target(stores, target)?.stored())
}

/// Implements [`StateStore::load_for`](runi_io::connector::StateStore::load_for). Intervals without
/// a load have no files to verify.
pub(crate) fn load_for(
    stores: &ObjectStores,
    target: &StateTarget<'_>,
    intervals: &[Interval],
) -> Result<StoredDataset, StorageError> {
    let unverified = |document: StateDocument, has_rows: bool| StoredDataset {
        state: document.state,
        integrity: RowIntegrity::Intact,
        has_rows,
    };

    let path = &target.location.path;
    if is_interval_template(path) {
        let document = read_template(stores, target)?;
        if !document.lacks_intervals(intervals) {
            return load_intervals(stores, target);
        }
        let state = document.state.as_ref();
        let has_rows = state.is_some_and(|state| records(state).any(|load| load.rows > 0));
        return Ok(unverified(document, has_rows));
    }

    let output = locate(target.root, path);
    let document = StateFile::of_directory(&output).read(stores)?;
    if document.lacks_intervals(intervals) && find_partition(stores, &output)?.is_some() {
        return Ok(unverified(document, true));
    }
    load(stores, target)
}

/// Implements [`StateStore::read_state`](runi_io::connector::StateStore::read_state).
pub(crate) fn read_state(
    stores: &ObjectStores,
    target: &StateTarget<'_>,
) -> Result<StoredState, StorageError> {
    let path = &target.location.path;
    if is_interval_template(path) {
        return Ok(read_template(stores, target)?.stored_state());
    }

    let output = locate(target.root, path);
    if !path.ends_with('/') {
        let state = StateFile::of_file(&output).read(stores)?.stored_state();
        if !matches!(state, StoredState::Absent)
            && (target.location.scheme().is_some() || !is_directory(&output)?)
        {
            return Ok(state);
        }
    }
    Ok(StateFile::of_directory(&output)
        .read(stores)?
        .stored_state())
}

/// Implements [`StateStore::count_rows`](runi_io::connector::StateStore::count_rows). The output
/// is read with `source` if its state does not know all files.
pub(crate) fn count_rows(
    stores: &ObjectStores,
    target: &StateTarget<'_>,
    source: &dyn Source,
) -> Result<u64, StorageError> {
    let location = target.location;
    if is_interval_template(&location.path) {
        return count_interval_rows(stores, target);
    }

    let diff = Observation::of_target(stores, target)?.diff;
    let is_known = diff.files.values().all(|entry| entry.content.is_some());
    if is_known || location.encryption_key().is_some() {
        return Ok(total_rows(diff.files.values()));
    }

    let spec = SourceSpec::of(&location.path, location, None, target.root);
    count_source(source.read(&spec, &ReadOptions::default()))
}

/// Whether a directory still has the files for which a load has reported the digest `written`.
/// `files` has the digest of each of its files, by name.
pub(crate) fn has_written_files(
    stores: &ObjectStores,
    target: &StateTarget<'_>,
    files: &BTreeMap<&str, String>,
    written: &str,
) -> Result<bool, StorageError> {
    let all = || files.iter().map(|(name, digest)| (*name, digest.as_str()));
    if written == digest_of(all()) || written == digest_of(std::iter::empty()) {
        return Ok(!files.is_empty());
    }

    // The load has kept other files. The witness tells which ones belong to an interval.
    let stored = load(stores, target)?;
    let Witness(witness) = Witness::of(stored.state.as_ref());
    let mut intervals: BTreeMap<LoadId, Vec<(&str, &str)>> = BTreeMap::new();
    for (name, digest) in all() {
        if let Some(owner) = witness.get(&key_of(name)).and_then(|entry| entry.load) {
            intervals.entry(owner).or_default().push((name, digest));
        }
    }
    if intervals
        .into_values()
        .any(|owned| written == digest_of(owned.into_iter()))
    {
        return Ok(true);
    }

    // Any other load must be the last one of its writer, and no other tool may have followed it.
    let writers = stored.state.iter().flat_map(|state| state.writers.values());
    let is_last_load = writers
        .filter_map(|writer| writer.load_of(None))
        .any(|last| last.output == Fingerprint::of([written]));
    Ok(is_last_load && stored.integrity == RowIntegrity::Intact)
}

fn total_rows<'a>(entries: impl Iterator<Item = &'a FileEntry>) -> u64 {
    entries.map(FileEntry::rows).fold(0, u64::saturating_add)
}

/// Whether a sink may replace the file with this [`ListedFile::name`].
fn is_replaceable(name: &str) -> bool {
    name.is_empty() || is_partition_file(name)
}

/// A staged file of an output.
#[derive(Debug)]
pub(crate) struct NewFile {
    /// See [`ListedFile::name`].
    pub(crate) name: String,
    pub(crate) bytes: u64,
    pub(crate) digest: String,
    pub(crate) rows: u64,
}

impl NewFile {
    pub(super) fn entry(&self, load: Option<LoadId>) -> FileEntry {
        FileEntry {
            bytes: self.bytes,
            stamp: None,
            content: Some(FileContent {
                digest: Fingerprint::of([&self.digest]),
                rows: self.rows,
            }),
            load,
            is_loaded: true,
        }
    }
}

/// The file or the partitioned directory that a sink writes.
#[derive(Debug)]
pub(crate) struct FileTarget {
    stores: ObjectStores,
    output: PathBuf,
    kind: OutputKind,
    is_per_interval: bool,
    is_erasure: bool,
    writer: Option<StateWriter>,
    counter: RowCounter,
    interrupt: Arc<AtomicBool>,
}

impl FileTarget {
    /// As [`StateWriter::open`].
    pub(crate) fn open(
        stores: &ObjectStores,
        spec: &SinkSpec<'_>,
        output: &Path,
    ) -> Result<Self, StorageError> {
        Ok(Self {
            stores: stores.clone(),
            output: output.to_owned(),
            kind: if spec.partition.is_empty() {
                OutputKind::File
            } else {
                OutputKind::Directory
            },
            is_per_interval: spec.path_template.is_some(),
            is_erasure: spec.dataset.is_erasure,
            writer: StateWriter::open(stores, spec, output)?,
            counter: RowCounter::new(spec),
            interrupt: Arc::clone(&spec.interrupt),
        })
    }

    /// Phase one of a single file: [`FileTarget::plan`] and [`FileLoad::finish`].
    pub(crate) fn prepare_file<R>(
        &self,
        batch: &BatchIdentity,
        summary: &OutputSummary,
        prepare_rows: impl FnOnce() -> Result<R, StorageError>,
    ) -> Result<(FileCommit<R>, RowChanges), StorageError> {
        let file = NewFile {
            name: String::new(),
            bytes: summary.bytes,
            digest: summary.digest.clone(),
            rows: summary.rows,
        };
        self.plan(batch, summary, &[])?
            .finish(&[file], &[], prepare_rows)
    }

    /// Compares the staged rows with the stored state. `written` names the staged partition files.
    ///
    /// # Errors
    /// When the state cannot be read, or conflicts with the sink.
    pub(crate) fn plan(
        &self,
        batch: &BatchIdentity,
        summary: &OutputSummary,
        written: &[String],
    ) -> Result<FileLoad<'_>, StorageError> {
        let Self { stores, output, .. } = self;

        let (diff, plan) = match &self.writer {
            None if self.kind == OutputKind::File && !self.is_erasure => {
                (FileDiff::default(), FilePlan::Anonymous)
            }
            None => {
                let observed = Observation::of(stores, output, self.kind)?;
                // The next run must still notice that another tool has changed a single file.
                let is_replaced = self.kind == OutputKind::File
                    && observed.diff.integrity != RowIntegrity::Intact;
                let plan = match &observed.document.state {
                    Some(state) if !is_replaced => FilePlan::Rewrite(Witness::of(Some(state))),
                    _ => FilePlan::Anonymous,
                };
                (observed.diff, plan)
            }
            Some(writer) if self.is_per_interval => {
                let listed = self.kind.list(stores, output)?;
                let diff = FileDiff::of(stores, output, listed, &StateDocument::default())?;
                let has_output = diff.files.keys().any(|name| is_replaceable(name));
                let planned = writer.plan_interval(batch, summary, has_output)?;
                (diff, planned.into())
            }
            Some(writer) => {
                let observed = Observation::for_load(self, &writer.spec, written)?;
                let stored = observed.stored();
                let planned = writer.plan(observed.document, &stored, batch, summary)?;

                let is_unrecorded = planned.as_ref().is_some_and(|load| {
                    load.previous.is_none() && load.action() != LoadAction::Write(ReplacedRows::All)
                });
                if is_unrecorded && observed.diff.has_unknown_owners && !batch.is_forced {
                    return Err(writer.conflict(StateConflict::PartitionsUnknown));
                }
                (observed.diff, planned.into())
            }
        };

        Ok(FileLoad {
            target: self,
            diff,
            plan,
        })
    }
}

#[derive(Debug)]
enum FilePlan {
    /// There is no state.
    Anonymous,
    /// An anonymous sink replaces the files of a dataset, as an erasure does.
    Rewrite(Witness),
    /// The output has these rows, and its state is up to date.
    Unchanged,
    Load(Box<PlannedLoad>),
}

impl From<Option<PlannedLoad>> for FilePlan {
    fn from(planned: Option<PlannedLoad>) -> Self {
        planned.map_or(Self::Unchanged, |planned| Self::Load(Box::new(planned)))
    }
}

/// A planned load whose files are yet to be chosen.
#[derive(Debug)]
pub(crate) struct FileLoad<'a> {
    target: &'a FileTarget,
    diff: FileDiff,
    plan: FilePlan,
}

impl FileLoad<'_> {
    /// The names of the partition files that earlier loads have written. If the load can neither
    /// replace nor delete any of them, this may be just one.
    pub(crate) fn existing(&self) -> impl Iterator<Item = &str> {
        let names = self.diff.files.keys().map(String::as_str);
        names.filter(|name| is_partition_file(name))
    }

    /// Whether the load deletes this file, even if it has no rows for its partition.
    pub(crate) fn deletes(&self, name: &str) -> bool {
        match self.replaced_rows() {
            Some(ReplacedRows::All) => true,
            Some(ReplacedRows::Interval(load)) => {
                self.diff.files.get(name).and_then(|entry| entry.load) == Some(load)
            }
            // Only a sink that appends replaces its last load, and files cannot be appended to.
            Some(ReplacedRows::None | ReplacedRows::LastLoad { .. }) | None => false,
        }
    }

    /// `None` if the load leaves the rows as they are.
    fn replaced_rows(&self) -> Option<ReplacedRows> {
        match &self.plan {
            FilePlan::Anonymous | FilePlan::Rewrite(_) => Some(ReplacedRows::None),
            FilePlan::Unchanged => None,
            FilePlan::Load(planned) => match planned.action() {
                LoadAction::Write(replaced) => Some(replaced),
                LoadAction::RecordOnly => None,
            },
        }
    }

    /// Checks the deletes, and returns the step for the journal and its effect on the rows.
    /// `written` must be sorted by name. `prepare_rows` is only called if the rows change.
    ///
    /// # Errors
    /// When the sink may not delete these rows, and those of `prepare_rows`.
    pub(crate) fn finish<R>(
        self,
        written: &[NewFile],
        removed: &[String],
        prepare_rows: impl FnOnce() -> Result<R, StorageError>,
    ) -> Result<(FileCommit<R>, RowChanges), StorageError> {
        let writes_rows = self.replaced_rows().is_some();
        let changes = if writes_rows {
            self.measure(written, removed)
        } else {
            TargetChanges::default()
        };
        let row_changes = changes.rows;

        let state = self.state_step(changes, written, removed)?;
        let rows = writes_rows.then(prepare_rows).transpose()?;
        Ok((FileCommit { rows, state }, row_changes))
    }

    fn measure(&self, written: &[NewFile], removed: &[String]) -> TargetChanges {
        let names: BTreeSet<&String> = written
            .iter()
            .map(|file| &file.name)
            .chain(removed)
            .collect();
        let (replaced, kept): (Vec<_>, Vec<_>) = self
            .diff
            .files
            .iter()
            .filter(|(name, entry)| is_replaceable(name) && entry.has_rows(name))
            .partition(|(name, _)| names.contains(name));
        let replaces_all = kept.is_empty() && !replaced.is_empty();

        let inserted = written.iter().map(|file| file.rows).sum();
        let deleted = match &self.plan {
            // Without a witness, only the total of the interval is known.
            FilePlan::Load(planned) if self.target.is_per_interval => planned
                .previous
                .filter(|_| replaces_all)
                .map_or(0, |previous| previous.rows),
            _ => replaced
                .into_iter()
                .map(|(name, entry)| self.rows_of(name, entry))
                .fold(0, u64::saturating_add),
        };

        TargetChanges {
            rows: RowChanges {
                inserted,
                updated: 0,
                deleted,
            },
            // The interval of a file without a witness may have been empty before.
            is_emptied: replaces_all
                && inserted == 0
                && (deleted > 0 || !self.target.is_per_interval),
            ..TargetChanges::default()
        }
    }

    /// An interval must not shrink unnoticed, so its restored and adopted partitions are read.
    fn rows_of(&self, name: &str, entry: &FileEntry) -> u64 {
        let is_counted = entry.content.is_none()
            && !self.diff.has_claims
            && entry.load.map(ReplacedRows::Interval) == self.replaced_rows();
        if is_counted {
            self.target.counter.count(&self.target.stores, name)
        } else {
            entry.rows()
        }
    }

    fn state_step(
        self,
        changes: TargetChanges,
        written: &[NewFile],
        removed: &[String],
    ) -> Result<Option<StateStep>, StorageError> {
        let target = self.target;
        let (planned, spec) = match (self.plan, &target.writer) {
            (FilePlan::Load(planned), Some(writer)) => (*planned, &writer.spec),
            (FilePlan::Rewrite(witness), _) => {
                let file = target.kind.state_file(&target.output);
                file.check_writable(&target.interrupt)?;
                let mut commit = RewriteCommit::new(file, &witness, &self.diff, written, removed);
                if target.kind == OutputKind::Directory {
                    commit.plan_claim();
                }
                return Ok(Some(StateStep::Rewrite(Box::new(commit))));
            }
            _ => return Ok(None),
        };
        if target.is_per_interval {
            return Ok(Some(StateStep::Load(Box::new(planned.finish(changes)?))));
        }

        let FileDiff {
            files,
            corrections,
            lost_loads,
            ..
        } = self.diff;
        let entry = |file: &NewFile| {
            // A rewritten partition still belongs to the interval that has loaded it.
            let load = match spec.rewrites {
                Some(_) => files.get(&file.name).and_then(|earlier| earlier.load),
                None => spec.interval.map(|_| spec.load),
            };
            (key_of(&file.name), file.entry(load))
        };
        let witness = WitnessChange {
            corrections,
            lost_loads,
            written: written.iter().map(entry).collect(),
            removed: removed.iter().map(|name| key_of(name)).collect(),
        };
        let scope = match target.kind {
            OutputKind::File => None,
            OutputKind::Directory if spec.rewrites.is_some() => Some(ClaimScope::Masks {
                files: witness.keys(),
                columns: spec.masked_columns(),
            }),
            OutputKind::Directory if spec.keeps_rows() => Some(ClaimScope::Files(witness.keys())),
            OutputKind::Directory => Some(ClaimScope::All),
        };

        let commit = planned.finish_with(changes, Some(witness), scope)?;
        Ok(Some(StateStep::Load(Box::new(commit))))
    }
}

/// How a connector commits the files of one output.
pub(crate) trait RowCommit {
    /// As [`TransactionalSink::commit`](runi_io::sink::TransactionalSink::commit).
    fn commit(&self, stores: &ObjectStores) -> Result<CommitOutcome, StorageError>;

    /// The stamp of each committed file, in the order of their names. `None` if it is unknown.
    fn stamps(&self, stores: &ObjectStores) -> Result<Vec<Option<Fingerprint>>, StorageError>;

    /// Removes staged files that will never be committed, unless a sweep does so.
    fn discard(&self, _stores: &ObjectStores) -> Result<(), StorageError> {
        Ok(())
    }
}

/// A prepared commit of files and their state. It is stored in the commit journal.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FileCommit<R> {
    /// `None` if the output already has the rows.
    pub(crate) rows: Option<R>,
    state: Option<StateStep>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StateStep {
    Load(Box<StateCommit>),
    Rewrite(Box<RewriteCommit>),
}

impl<R: RowCommit> FileCommit<R> {
    /// The first half of phase two. Pass its outcome to [`FileCommit::commit_state`].
    pub(crate) fn commit_rows(&self, stores: &ObjectStores) -> Result<CommitOutcome, StorageError> {
        let Some(rows) = &self.rows else {
            return Ok(CommitOutcome::NotWritten(NotWritten::Unchanged));
        };

        match &self.state {
            Some(StateStep::Load(state)) => {
                if let Some(outcome) = state.begin(stores)? {
                    rows.discard(stores)?;
                    return Ok(outcome);
                }
            }
            Some(StateStep::Rewrite(rewrite)) => rewrite.begin(stores)?,
            None => {}
        }
        rows.commit(stores)
    }

    /// The second half of phase two. The rows must be durable by now.
    pub(crate) fn commit_state(
        &self,
        stores: &ObjectStores,
        outcome: CommitOutcome,
    ) -> Result<CommitOutcome, StorageError> {
        let stamps = || match &self.rows {
            Some(rows) => rows.stamps(stores),
            None => Ok(Vec::new()),
        };

        match &self.state {
            Some(StateStep::Load(state)) => state.end(stores, outcome, stamps),
            // After a conflict, the claim stays, because some files may have been rewritten.
            Some(StateStep::Rewrite(rewrite)) if outcome == CommitOutcome::Committed => {
                rewrite.end(stores, &stamps()?)?;
                Ok(outcome)
            }
            Some(StateStep::Rewrite(_)) | None => Ok(outcome),
        }
    }

    /// As [`StateCommit::relocate`]. The caller relocates the rows.
    pub(crate) fn relocate_state(&mut self, from: &Path, to: &Path) {
        match &mut self.state {
            Some(StateStep::Load(state)) => state.relocate(from, to),
            Some(StateStep::Rewrite(rewrite)) => relocate(&mut rewrite.file.0, from, to),
            None => {}
        }
    }

    /// As [`StateCommit::local_effects`]. The caller adds those of the rows.
    pub(crate) fn state_effects(&self) -> Vec<LocalEffect> {
        match &self.state {
            Some(StateStep::Load(state)) => state.local_effects(),
            Some(StateStep::Rewrite(rewrite)) => rewrite.file.local_effects(),
            None => Vec::new(),
        }
    }
}
