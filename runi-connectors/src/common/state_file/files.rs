//! The state of files and partitioned directories, for the local and the object store connector.

use super::claim::ClaimScope;
use super::commit::PlannedLoad;
use super::intervals::read_template;
use super::listing::{ListedFile, find_file};
use super::witness::{
    FileContent, FileEntry, Survey, Witness, WitnessChange, forget_loads, key_of,
};
use super::{
    StateCommit, StateDocument, StateFile, StateWriter, count_interval_rows, is_template,
    list_directory, load_intervals, locate,
};
use crate::object::ObjectStores;
use runi_io::StorageError;
use runi_io::connector::{StateTarget, drain};
use runi_io::dataset::{
    DatasetSpec, DatasetState, Fingerprint, LoadAction, ReplacedRows, RowIntegrity, StoredDataset,
    TargetChanges,
};
use runi_io::path::{is_directory, relocate};
use runi_io::sink::{BatchIdentity, CommitOutcome, LocalEffect, OutputSummary, SinkSpec};
use runi_io::source::{ReadOptions, Source, SourceSpec};
use runi_model::ir::{is_bucket, is_partition_file};
use runi_model::record::{NotWritten, RowChanges};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// How often a listing is repeated because a commit has overtaken it.
const MAX_LISTINGS: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OutputKind {
    File,
    Directory,
}

impl OutputKind {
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
    kind: OutputKind,
    document: StateDocument,
    survey: Survey,
}

impl Observation {
    fn of(stores: &ObjectStores, output: &Path, kind: OutputKind) -> Result<Self, StorageError> {
        let file = match kind {
            OutputKind::File => StateFile::of_file(output),
            OutputKind::Directory => StateFile::of_directory(output),
        };

        let mut document = file.read(stores)?;
        let mut listings = 1;
        loop {
            let survey = Survey::of(stores, output, kind.list(stores, output)?, &document)?;
            // A commit between the two reads looks like lost partitions, or like a lost state.
            let has_loss =
                survey.integrity == RowIntegrity::Diverged || !survey.lost_loads.is_empty();
            if has_loss && listings < MAX_LISTINGS {
                let latest = file.read(stores)?;
                if latest != document {
                    (document, listings) = (latest, listings + 1);
                    continue;
                }
            }

            return Ok(Self {
                kind,
                document,
                survey,
            });
        }
    }

    /// Observes a location that may be a file or a partitioned directory.
    fn of_target(stores: &ObjectStores, target: &StateTarget<'_>) -> Result<Self, StorageError> {
        let path = &target.location.path;
        let output = locate(target.root, path);
        if target.location.scheme().is_none() && is_directory(&output)? {
            return Self::of(stores, &output, OutputKind::Directory);
        }

        let file = Self::of(stores, &output, OutputKind::File)?;
        let is_complete = file.document.state.is_some() && !file.survey.files.is_empty();
        if is_complete || !is_bucket(path) {
            return Ok(file);
        }

        let directory = Self::of(stores, &output, OutputKind::Directory)?;
        let is_used = directory.document.state.is_some() || !directory.survey.files.is_empty();
        Ok(if is_used { directory } else { file })
    }

    fn stored(&self) -> StoredDataset {
        let mut state = self.document.trusted_state();
        forget_loads(state.as_mut(), &self.survey.lost_loads);

        StoredDataset {
            state,
            integrity: self.survey.integrity,
            has_rows: self.survey.has_rows(),
        }
    }
}

/// Implements [`StateStore::load`](runi_io::connector::StateStore::load).
pub(crate) fn load(
    stores: &ObjectStores,
    target: &StateTarget<'_>,
) -> Result<StoredDataset, StorageError> {
    if is_template(&target.location.path) {
        return load_intervals(stores, target);
    }
    Ok(Observation::of_target(stores, target)?.stored())
}

/// Implements [`StateStore::read_state`](runi_io::connector::StateStore::read_state).
pub(crate) fn read_state(
    stores: &ObjectStores,
    target: &StateTarget<'_>,
) -> Result<Option<DatasetState>, StorageError> {
    let path = &target.location.path;
    if is_template(path) {
        return Ok(read_template(stores, target)?.trusted_state());
    }

    let output = locate(target.root, path);
    if !path.ends_with('/')
        && let Some(state) = StateFile::of_file(&output).read(stores)?.trusted_state()
        && (target.location.scheme().is_some() || !is_directory(&output)?)
    {
        return Ok(Some(state));
    }
    Ok(StateFile::of_directory(&output)
        .read(stores)?
        .trusted_state())
}

/// Implements [`StateStore::count_rows`](runi_io::connector::StateStore::count_rows). A directory
/// is read with `source` if its state does not know all files.
pub(crate) fn count_rows(
    stores: &ObjectStores,
    target: &StateTarget<'_>,
    source: &dyn Source,
) -> Result<u64, StorageError> {
    let location = target.location;
    if is_template(&location.path) {
        return count_interval_rows(stores, target);
    }

    let Observation { kind, survey, .. } = Observation::of_target(stores, target)?;
    let is_known = survey.files.values().all(|entry| entry.content.is_some());
    if is_known || kind == OutputKind::File || location.encryption_key().is_some() {
        return Ok(total_rows(survey.files.values()));
    }

    let spec = SourceSpec::of(&location.path, location, None, target.root);
    let mut rows = 0;
    drain::<StorageError>(
        source.read(&spec, &ReadOptions::default()),
        &mut |decoded| {
            rows += decoded.rows.batch.num_rows() + decoded.malformed.len();
            Ok(())
        },
    )?;
    Ok(rows as u64)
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
    fn entry(&self, spec: &DatasetSpec) -> (Fingerprint, FileEntry) {
        let entry = FileEntry {
            bytes: self.bytes,
            stamp: None,
            content: Some(FileContent {
                digest: Fingerprint::of([&self.digest]),
                rows: self.rows,
            }),
            load: spec.interval.map(|_| spec.load),
            is_loaded: true,
        };
        (key_of(&self.name), entry)
    }
}

/// The file or the partitioned directory that a sink writes.
#[derive(Debug)]
pub(crate) struct FileTarget {
    stores: ObjectStores,
    output: PathBuf,
    kind: OutputKind,
    is_per_interval: bool,
    writer: Option<StateWriter>,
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
            writer: StateWriter::open(stores, spec, output)?,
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
        self.plan(batch, summary)?
            .finish(&[file], &[], prepare_rows)
    }

    /// Compares the staged rows with the stored state.
    ///
    /// # Errors
    /// When the state cannot be read, or conflicts with the sink.
    pub(crate) fn plan(
        &self,
        batch: &BatchIdentity,
        summary: &OutputSummary,
    ) -> Result<FileLoad<'_>, StorageError> {
        let Self { stores, output, .. } = self;

        let (survey, plan) = match &self.writer {
            None if self.kind == OutputKind::File => (Survey::default(), FilePlan::Anonymous),
            None => {
                let observed = Observation::of(stores, output, self.kind)?;
                let plan = match observed.document.state {
                    Some(_) => FilePlan::Rewrite,
                    None => FilePlan::Anonymous,
                };
                (observed.survey, plan)
            }
            Some(writer) if self.is_per_interval => {
                let listed = self.kind.list(stores, output)?;
                let survey = Survey::of(stores, output, listed, &StateDocument::default())?;
                let has_output = survey.files.keys().any(|name| is_replaceable(name));
                let planned = writer.plan_interval(batch, summary, has_output)?;
                (survey, planned.into())
            }
            Some(writer) => {
                let observed = Observation::of(stores, output, self.kind)?;
                let stored = observed.stored();
                let planned = writer.plan(observed.document, &stored, batch, summary)?;
                (observed.survey, planned.into())
            }
        };

        Ok(FileLoad {
            target: self,
            survey,
            plan,
        })
    }
}

#[derive(Debug)]
enum FilePlan {
    /// There is no state.
    Anonymous,
    /// An anonymous sink replaces the partitions of a dataset, as an erasure does.
    Rewrite,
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
    survey: Survey,
    plan: FilePlan,
}

impl FileLoad<'_> {
    /// The names of the partition files that earlier loads have written.
    pub(crate) fn existing(&self) -> impl Iterator<Item = &str> {
        let names = self.survey.files.keys().map(String::as_str);
        names.filter(|name| is_partition_file(name))
    }

    /// Whether the load deletes this file, even if it has no rows for its partition.
    pub(crate) fn deletes(&self, name: &str) -> bool {
        match self.replaced_rows() {
            Some(ReplacedRows::All) => true,
            Some(ReplacedRows::Interval(load)) => {
                self.survey.files.get(name).and_then(|entry| entry.load) == Some(load)
            }
            // Only a sink that appends replaces its last load, and files cannot be appended to.
            Some(ReplacedRows::None | ReplacedRows::LastLoad { .. }) | None => false,
        }
    }

    /// `None` if the load leaves the rows as they are.
    fn replaced_rows(&self) -> Option<ReplacedRows> {
        match &self.plan {
            FilePlan::Anonymous | FilePlan::Rewrite => Some(ReplacedRows::None),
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
            .survey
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
            _ => total_rows(replaced.into_iter().map(|(_, entry)| entry)),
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

    fn state_step(
        self,
        changes: TargetChanges,
        written: &[NewFile],
        removed: &[String],
    ) -> Result<Option<StateStep>, StorageError> {
        let target = self.target;
        let removed: Vec<Fingerprint> = removed.iter().map(|name| key_of(name)).collect();
        let (planned, spec) = match (self.plan, &target.writer) {
            (FilePlan::Load(planned), Some(writer)) => (*planned, &writer.spec),
            (FilePlan::Rewrite, _) => {
                let file = StateFile::of_directory(&target.output);
                file.check_writable()?;
                return Ok(Some(StateStep::Rewrite { file, removed }));
            }
            _ => return Ok(None),
        };
        if target.is_per_interval {
            return Ok(Some(StateStep::Load(Box::new(planned.finish(changes)?))));
        }

        let Survey {
            files,
            corrections,
            lost_loads,
            ..
        } = self.survey;
        let entry = |file: &NewFile| {
            let (key, mut entry) = file.entry(spec);
            // A rewritten partition still belongs to the interval that has loaded it.
            if spec.rewrites.is_some() {
                entry.load = files.get(&file.name).and_then(|earlier| earlier.load);
            }
            (key, entry)
        };
        let witness = WitnessChange {
            corrections,
            lost_loads,
            written: written.iter().map(entry).collect(),
            removed,
        };
        let scope = match target.kind {
            OutputKind::File => None,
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
    /// Drops the partitions that an erasure deletes from the witness. Otherwise they would count as
    /// lost, and their intervals would be loaded again.
    Rewrite {
        file: StateFile,
        removed: Vec<Fingerprint>,
    },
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
            Some(StateStep::Rewrite { file, removed }) => {
                file.update(stores, |document| forget_files(document, removed))?;
            }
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
        let Some(StateStep::Load(state)) = &self.state else {
            return Ok(outcome);
        };

        state.end(stores, outcome, || match &self.rows {
            Some(rows) => rows.stamps(stores),
            None => Ok(Vec::new()),
        })
    }

    /// As [`StateCommit::relocate`]. The caller relocates the rows.
    pub(crate) fn relocate_state(&mut self, from: &Path, to: &Path) {
        match &mut self.state {
            Some(StateStep::Load(state)) => state.relocate(from, to),
            Some(StateStep::Rewrite { file, .. }) => relocate(&mut file.0, from, to),
            None => {}
        }
    }

    /// As [`StateCommit::local_effects`]. The caller adds those of the rows.
    pub(crate) fn state_effects(&self) -> Vec<LocalEffect> {
        match &self.state {
            Some(StateStep::Load(state)) => state.local_effects(),
            Some(StateStep::Rewrite { file, .. }) => file.local_effects(),
            None => Vec::new(),
        }
    }
}

fn forget_files(document: &mut StateDocument, removed: &[Fingerprint]) {
    let Some(state) = &mut document.state else {
        return;
    };

    let mut witness = Witness::of(Some(state));
    let before = witness.0.len();
    for key in removed {
        witness.0.remove(key);
    }

    if witness.0.len() < before {
        let witness = witness.encode();
        state.data_version = Fingerprint::of([&state.data_version.to_string(), &witness]);
        state.witness = Some(witness);
    }
}
