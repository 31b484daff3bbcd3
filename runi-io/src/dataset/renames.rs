//! Recognizes a writer under another name.

use super::baseline::former_writer;
use super::{DatasetSpec, DatasetState, Fingerprint, Resolution, StateConflict, WriterState};
use runi_model::interval::Interval;

/// A writer that has loaded rows into a dataset.
#[derive(Debug, Clone, Copy)]
pub struct KnownWriter<'a> {
    /// See [`DatasetSpec::writer`].
    pub id: &'a str,
    /// The slug of its scenario.
    pub scenario: &'a str,
    /// The code of its latest load.
    pub code: Fingerprint,
}

impl<'a> KnownWriter<'a> {
    fn of(id: &'a str, writer: &'a WriterState) -> Self {
        Self {
            id,
            scenario: &writer.scenario,
            code: writer.code,
        }
    }

    /// A writer of which only the ID is left.
    fn forgotten(id: &'a str) -> Self {
        Self {
            id,
            scenario: id.rsplit('\0').next().unwrap_or(id),
            code: Fingerprint::default(),
        }
    }
}

impl DatasetState {
    pub(super) fn known_writers(&self) -> impl Iterator<Item = KnownWriter<'_>> {
        let writers = self.writers.iter();
        writers.map(|(id, writer)| KnownWriter::of(id, writer))
    }

    /// The writer of `spec`, and those that may be the same under an earlier name.
    pub fn possible_writers<'a>(
        &'a self,
        spec: &'a DatasetSpec,
    ) -> impl Iterator<Item = &'a WriterState> {
        self.writers
            .iter()
            .filter(move |(id, writer)| spec.may_be(KnownWriter::of(id, writer)))
            .map(|(_, writer)| writer)
    }

    /// The IDs of the writers that share the dataset with that of `spec`. This leaves out its former
    /// name, and the writers that are retired.
    #[must_use]
    pub fn other_writers(&self, spec: &DatasetSpec) -> Vec<String> {
        let own = former_writer(self, spec).unwrap_or_else(|| spec.writer.clone());
        self.writers
            .iter()
            .filter(|(id, writer)| **id != own && !writer.is_retired)
            .map(|(id, _)| id.clone())
            .filter(|id| !spec.retired_writers.contains(id))
            .collect()
    }

    /// Whether an erasure, a replay, another writer or another tool has changed the rows. Loading
    /// old input again could undo that.
    #[must_use]
    pub fn has_outside_changes(&self, spec: &DatasetSpec) -> bool {
        let mut writers = self.writers.values();

        self.erasure.is_some()
            || self.has_foreign_changes
            || writers.any(|writer| writer.last_ad_hoc_load.is_some())
            || !self.other_writers(spec).is_empty()
    }

    /// The [other writers](Self::other_writers) whose scenarios the workspace no longer has. Only the
    /// user knows that they are gone, because a renamed scenario looks the same until it runs.
    #[must_use]
    pub fn removed_writers(&self, spec: &DatasetSpec) -> Vec<String> {
        let others = self.other_writers(spec);
        self.known_writers()
            .filter(|writer| others.iter().any(|id| id == writer.id))
            .filter(|writer| spec.shares_workspace(*writer))
            .filter(|writer| spec.has_scenario(writer.scenario) == Some(false))
            .map(|writer| writer.id.to_owned())
            .collect()
    }

    /// The [possible writers](Self::possible_writers), and those of other workspaces.
    pub(super) fn possible_predecessors<'a>(
        &'a self,
        spec: &'a DatasetSpec,
    ) -> impl Iterator<Item = &'a WriterState> {
        self.writers
            .iter()
            .filter(move |(id, writer)| {
                let known = KnownWriter::of(id, writer);
                spec.may_be(known) || spec.may_have_moved_from(known)
            })
            .map(|(_, writer)| writer)
    }

    /// The intervals that the [possible writers](Self::possible_writers) have loaded, even if their
    /// rows are gone. Some may occur twice.
    pub fn recorded_intervals<'a>(
        &'a self,
        spec: &'a DatasetSpec,
    ) -> impl Iterator<Item = Interval> {
        let forgotten = self
            .reload_pending
            .iter()
            .filter(move |(id, _)| spec.may_be(KnownWriter::forgotten(id)))
            .flat_map(|(_, intervals)| intervals);

        self.possible_writers(spec)
            .flat_map(|writer| writer.intervals.keys())
            .chain(forgotten)
            .copied()
    }

    /// Whether another workspace has loaded intervals that are not among the
    /// [recorded ones](Self::recorded_intervals). It may be this workspace, with all names changed.
    #[must_use]
    pub fn has_foreign_intervals(&self, spec: &DatasetSpec) -> bool {
        self.writers.iter().any(|(id, writer)| {
            let known = KnownWriter::of(id, writer);
            !writer.intervals.is_empty() && !spec.shares_workspace(known) && !spec.may_be(known)
        })
    }
}

impl DatasetSpec {
    fn shares_workspace(&self, writer: KnownWriter<'_>) -> bool {
        writer.id.split('\0').next() == Some(self.owner.workspace.as_str())
    }

    /// Whether `writer` has the same slug or code as this one, or its scenario is gone.
    fn may_be(&self, writer: KnownWriter<'_>) -> bool {
        let exists = self
            .has_scenario(writer.scenario)
            .filter(|_| self.shares_workspace(writer));

        // A copy beside its original has the same code, but is a new writer.
        let has_moved = exists.map_or(writer.code == self.code, |exists| !exists);
        !writer.id.is_empty() && (has_moved || writer.scenario == self.scenario)
    }

    /// Whether `writer` is in another workspace. That may be this one, with a scenario that was also
    /// renamed and edited.
    fn may_have_moved_from(&self, writer: KnownWriter<'_>) -> bool {
        self.scenarios.is_some() && !writer.id.is_empty() && !self.shares_workspace(writer)
    }

    /// Whether `writer` is certainly this one: it has the same code, and only its scenario has
    /// another name, which is gone.
    #[must_use]
    pub fn is_renamed_from(&self, writer: KnownWriter<'_>) -> bool {
        let has_same_prefix = writer.id.strip_suffix(writer.scenario)
            == self.writer.strip_suffix(self.scenario.as_str());

        has_same_prefix
            && writer.code == self.code
            && writer.scenario != self.scenario
            && self.has_scenario(writer.scenario) != Some(true)
    }

    /// The ID of the writer whose loads this new one takes over with `--adopt`.
    ///
    /// # Errors
    /// If one of the `writers` may be the same under another name: it has the same slug or code, its
    /// scenario is gone, or it is in another workspace. `--adopt` resolves this, unless there are several.
    pub fn former_writer_among<'a>(
        &self,
        writers: impl Iterator<Item = KnownWriter<'a>>,
    ) -> Result<Option<String>, StateConflict> {
        let (mut similar, others): (Vec<_>, Vec<_>) =
            writers.partition(|writer| self.may_be(*writer));
        if similar.is_empty() {
            let others = others.into_iter();
            similar.extend(others.filter(|writer| self.may_have_moved_from(*writer)));
        }
        let mut candidates: Vec<&str> = similar.iter().map(|writer| writer.id).collect();

        // After a rename, the writers of other environments differ in more than one name.
        let changed_names = |id: &str| {
            let names = id.split('\0').zip(self.writer.split('\0'));
            names.filter(|(stored, own)| stored != own).count()
        };
        let fewest = candidates.iter().copied().map(changed_names).min();
        candidates.retain(|id| Some(changed_names(id)) == fewest);

        match candidates.as_slice() {
            [] => Ok(None),
            [id] if matches!(self.resolution, Resolution::Adopt | Resolution::Inspect) => {
                Ok(Some((*id).to_owned()))
            }
            ids => Err(StateConflict::NewWriter {
                writers: ids.iter().map(|id| id.replace('\0', "/")).collect(),
            }),
        }
    }
}
