//! The versions of everything that a run depends on, apart from its code.
//!
//! The inputs of an interval are either its own, such as a `${start}` file and upstream intervals,
//! or shared with all other intervals, such as a lookup table. An [`InputFingerprint`] keeps them
//! apart.

use super::StaleReason;
use super::upstream::{IntervalVersion, RowSelection, UpstreamDataset, WriterIntervals, mix};
use super::versions::{
    DatasetLookup, Observation, ObservedLocation, Version, count_rows, find_dataset, ignore_denial,
    observe, observe_storage,
};
use super::volatility::volatility;
use crate::run::RunOptions;
use crate::run::datasets::path_without_server;
use runi_io::dataset::{
    DatasetState, Fingerprint, InputFingerprint, LoadRecord, RowIntegrity, StoredDataset,
};
use runi_io::run_log::RunLog;
use runi_io::secret::find_key;
use runi_io::source::FileListing;
use runi_model::interval::{Interval, IntervalUnit};
use runi_model::ir::{
    DataLocation, Lookahead, Pipeline, PipelineNode, SourceNode, is_interval_template,
};
use runi_model::record::RunRecord;
use runi_model::zone::Zone;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::sync::Arc;
use uuid::Uuid;

/// The start of the [`Input::name`] of a key.
const KEY_INPUT: &str = "secret ";

/// How the inputs of a completed interval differ from those of its load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InputChange {
    /// An upstream load may have touched its period, or a key has changed.
    Loaded,
    /// Another tool has changed an input. That may be a correction or the purge of old rows, after
    /// which a reload would delete the results of the interval. The same applies if an input cannot
    /// be read, or if the interval was loaded from other sources.
    Ambiguous,
}

/// Whether a load was made before the latest upstream load or the latest key.
fn has_other_loads(load: &LoadRecord, current: IntervalVersion) -> bool {
    load.input_versions
        .is_some_and(|stored| stored.loads != Fingerprint::from_bits(current.loads))
}

/// Whether a load has read other files, or was made before a change by another tool.
fn has_other_edits(load: &LoadRecord, current: IntervalVersion) -> bool {
    load.input_versions
        .is_some_and(|stored| stored.edits != current.edits as u32)
}

/// The source paths of these `intervals` that are empty if they have no files, rather than missing,
/// because they name partitions of a dataset that has loaded the interval.
pub(crate) fn loaded_partitions(
    pipeline: &Pipeline,
    intervals: &[Interval],
    options: &RunOptions,
) -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    if intervals.is_empty() {
        return paths;
    }

    let inputs = ScenarioInputs::observe(pipeline, options);
    for part in inputs.parts() {
        let SourcePart::Path(path) = part else {
            continue;
        };

        let loaded: Vec<String> = intervals
            .iter()
            .filter(|interval| path.is_loaded(**interval))
            .map(|interval| interval.in_path(&path.template.path))
            .collect();
        if !loaded.is_empty() && path.matches_any_interval(options) {
            paths.extend(loaded);
        }
    }
    paths
}

#[derive(Debug, Clone)]
struct Input {
    /// Such as `source orders`.
    name: String,
    observed: Observation,
}

/// The versions of the inputs of one run.
#[derive(Debug, Clone, Default)]
pub(crate) struct InputVersions {
    has_interval: bool,
    /// The inputs whose change makes a past interval stale.
    own: Vec<Input>,
    /// The hashes of `own`.
    own_version: IntervalVersion,
    /// The hash behind [`InputFingerprint::sources`]. Like `own_version`, it depends on their order.
    sources: u64,
    /// The hash behind [`InputFingerprint::basis`].
    basis: u64,
    /// Whether another tool may be the cause of a change of [`IntervalVersion::edits`].
    may_be_foreign: bool,
    /// See [`UpstreamDataset::has_wide_loads`].
    has_wide_loads: bool,
    shared: Vec<Input>,
    volatility: Option<&'static str>,
    /// The datasets whose states the versions were taken from.
    datasets: Arc<Vec<ObservedDataset>>,
    /// See [`InputVersions::take_listings`].
    listings: Arc<BTreeMap<String, FileListing>>,
}

/// The known versions of one source.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ObservedSource {
    /// Of everything at its location. `None` if each interval has its own.
    pub(crate) whole: Option<Fingerprint>,
    /// Of the commits and files that make the interval stale.
    pub(crate) interval: Option<Fingerprint>,
}

/// An input dataset, with the state that it had when it was observed.
#[derive(Debug, Clone)]
struct ObservedDataset {
    location: DataLocation,
    state: DatasetState,
}

/// What has happened to an [`ObservedDataset`] since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LaterCommits {
    None,
    /// If they affect a run, its input versions have changed.
    Visible,
    /// One commit may have reverted another, so that the input versions are the same again.
    PossiblyReverted,
}

impl ObservedDataset {
    fn later_commits(&self, options: &RunOptions) -> LaterCommits {
        let dataset = find_dataset(&self.location, options).ok().flatten();
        let state = dataset.and_then(|dataset| dataset.state);
        let Some(state) = state.filter(|state| state.id == self.state.id) else {
            return LaterCommits::PossiblyReverted;
        };

        // Only snapshots and intervals have versions that are derived from their content.
        let has_intervals = state.writers.values().any(|it| !it.intervals.is_empty());
        let may_repeat = has_intervals || state.data_version == self.state.data_version;
        match state.revision.checked_sub(self.state.revision) {
            Some(0) => LaterCommits::None,
            Some(count) if count == 1 || !may_repeat => LaterCommits::Visible,
            // A backfill loads another interval with each commit.
            Some(count) if count <= self.count_new_loads(&state) => LaterCommits::Visible,
            _ => LaterCommits::PossiblyReverted,
        }
    }

    /// The number of intervals that have another load in a `later` state.
    fn count_new_loads(&self, later: &DatasetState) -> u64 {
        let mut count = 0;
        for (key, writer) in &later.writers {
            let earlier = self.state.writers.get(key);
            for (interval, load) in writer.intervals.iter() {
                let earlier = earlier.and_then(|earlier| earlier.intervals.get(interval));
                count += u64::from(earlier != Some(load));
            }
        }
        count
    }
}

impl InputVersions {
    /// Observes the inputs of `pipeline`, which is bound to its interval if it has one.
    pub(crate) fn observe(pipeline: &Pipeline, options: &RunOptions) -> Self {
        ScenarioInputs::observe(pipeline, options).versions(pipeline.bound_interval())
    }

    /// If a file was written a moment ago, waits until another write would get a later timestamp.
    /// A write during the wait is then either read or changes the version, or both.
    pub(crate) fn wait_until_stable(&self) {
        let racy_for = self.all().map(|input| input.observed.racy_for).max();
        std::thread::sleep(racy_for.unwrap_or_default());
    }

    /// The files behind the versions of the `since=last` sources that no scenario writes. A run
    /// reuses them, because listing a large directory takes longer than loading one new file.
    pub(crate) fn take_listings(&mut self) -> BTreeMap<String, FileListing> {
        Arc::unwrap_or_clone(std::mem::take(&mut self.listings))
    }

    /// The value for [`LoadRecord::input_versions`]. Call it after the sources were opened.
    ///
    /// If an input has changed since the observation, it is unknown which version the run reads.
    /// The result is then unique, so that no later run takes this one for a load of its own inputs.
    /// The observed version would not do: it may be that of the previous batch, and an upstream
    /// revert would bring it back.
    pub(crate) fn confirm(
        &self,
        pipeline: &Pipeline,
        options: &RunOptions,
    ) -> Option<InputFingerprint> {
        let mut recorded = self.fingerprint()?;
        let commits = self.datasets.iter().map(|it| it.later_commits(options));
        let commits = commits.max().unwrap_or(LaterCommits::None);

        // The versions of other inputs never repeat, so they only matter if they identify a batch.
        let identifies_batch =
            pipeline.compares_input_contents() && !self.has_interval && !pipeline.has_checkpoints();
        let current = match commits {
            LaterCommits::None if !identifies_batch => return Some(recorded),
            LaterCommits::None | LaterCommits::Visible => {
                Self::observe(pipeline, options).fingerprint()
            }
            LaterCommits::PossiblyReverted => None,
        };

        let unique = Fingerprint::of([Uuid::new_v4()]);
        if current.is_none_or(|current| current.loads != recorded.loads) {
            recorded.loads = unique;
        }
        if current.is_none_or(|current| current.shared != recorded.shared) {
            recorded.shared = unique.to_bits() as u32;
        }
        Some(recorded)
    }

    /// The hashes of the versions. `None` if the outputs can never be fresh.
    pub(crate) fn fingerprint(&self) -> Option<InputFingerprint> {
        if self.has_interval {
            // The versions of some inputs still tell whether these have changed.
            return Some(InputFingerprint {
                loads: Fingerprint::from_bits(self.own_version.loads),
                edits: self.own_version.edits as u32,
                shared: combine(&self.shared).to_bits() as u32,
                sources: short_hash(self.sources),
                basis: short_hash(self.basis),
            });
        }
        self.uncertainty()
            .is_none()
            .then(|| combine(self.all()).into())
    }

    /// Whether `load` has read its interval from the sources of the current `code`. `None` if that
    /// is unknown.
    pub(super) fn has_sources_of(&self, load: &LoadRecord, code: Fingerprint) -> Option<bool> {
        load.has_same_sources(code, short_hash(self.sources))
    }

    /// The value for [`RunRecord::input_versions`].
    pub(crate) fn by_name(&self) -> BTreeMap<String, String> {
        // A source can be both an own and a shared input. The former comes last, and is kept.
        let inputs = self.shared.iter().chain(&self.own);
        inputs
            .filter_map(|input| {
                let version = input.observed.version.known()?;
                Some((input.name.clone(), version.to_string()))
            })
            .collect()
    }

    /// The versions of the source `name`. `None` if an error hides one of them.
    pub(crate) fn of_source(&self, name: &str) -> Option<ObservedSource> {
        let name = source_input(name);
        let is_unreadable = |input: &Input| input.observed.version == Version::Unreadable;
        if self.all().any(|it| it.name == name && is_unreadable(it)) {
            return None;
        }

        let version_in = |inputs: &[Input]| {
            let input = inputs.iter().find(|input| input.name == name)?;
            input.observed.version.known()
        };
        Some(ObservedSource {
            whole: version_in(&self.shared),
            interval: version_in(&self.own),
        })
    }

    /// Whether an input dataset has had a commit since the observation.
    pub(crate) fn has_later_commits(&self, options: &RunOptions) -> bool {
        let mut datasets = self.datasets.iter();
        datasets.any(|dataset| dataset.later_commits(options) != LaterCommits::None)
    }

    /// The names of the inputs that had other versions in an earlier [`Self::by_name`].
    pub(super) fn changed_since(&self, earlier: Option<&BTreeMap<String, String>>) -> Vec<String> {
        let has_changed = |(name, version): &(String, String)| {
            let before = earlier.and_then(|earlier| earlier.get(name));
            before.is_some_and(|before| before != version)
        };
        let changed = self.by_name().into_iter().filter(has_changed);
        changed.map(|(name, _)| name).collect()
    }

    /// Why an equal fingerprint would not prove that a run gives the same rows.
    pub(super) fn uncertainty(&self) -> Option<StaleReason> {
        let of_input = |input: &Input| match input.observed.version {
            Version::Known(_) => None,
            Version::Unversioned => Some(StaleReason::Unversioned(input.name.clone())),
            Version::Missing | Version::Unreadable => {
                Some(StaleReason::Unavailable(input.name.clone()))
            }
        };
        let volatile = self.volatility.map(StaleReason::Volatile);
        volatile.or_else(|| self.all().find_map(of_input))
    }

    /// Names an input that an error hides, and that may therefore have changed.
    pub(super) fn read_failure(&self) -> Option<StaleReason> {
        self.all()
            .find(|input| input.observed.version == Version::Unreadable)
            .map(|input| StaleReason::Unavailable(input.name.clone()))
    }

    /// How the interval's own inputs differ from those of its `loads`. An interval whose input was
    /// archived or deleted cannot be loaded again, so it counts as unchanged.
    pub(super) fn interval_change(
        &self,
        loads: &[LoadRecord],
        code: Fingerprint,
    ) -> Option<InputChange> {
        if self.read_failure().is_some() {
            return Some(InputChange::Ambiguous);
        }
        if !self.are_available() {
            return None;
        }

        // The restore may have been meant to undo a reload from purged inputs.
        if loads.iter().any(LoadRecord::is_superseded) {
            return Some(InputChange::Ambiguous);
        }

        let current = self.own_version;
        let is_loaded = loads.iter().any(|load| has_other_loads(load, current));
        let is_edited = loads.iter().any(|load| has_other_edits(load, current));

        // The versions of other sources differ whether or not they have the rows of the interval.
        let is_comparable = |load: &LoadRecord| self.has_sources_of(load, code) == Some(true);
        if (is_loaded || is_edited) && !loads.iter().all(is_comparable) {
            return Some(InputChange::Ambiguous);
        }

        // A wide load or another key also affects the intervals whose rows are long gone.
        let has_other_basis = |load: &LoadRecord| load.has_other_basis(short_hash(self.basis));
        let is_wide = self.has_wide_loads || loads.iter().any(has_other_basis);
        if is_edited && self.may_be_foreign && (!is_loaded || is_wide) {
            Some(InputChange::Ambiguous)
        } else {
            (is_loaded || is_edited).then_some(InputChange::Loaded)
        }
    }

    pub(super) fn are_available(&self) -> bool {
        self.all()
            .all(|input| input.observed.version.is_available())
    }

    fn all(&self) -> impl Iterator<Item = &Input> {
        self.own.iter().chain(&self.shared)
    }
}

/// The [`Input::name`] of a source.
fn source_input(source: &str) -> String {
    format!("source {source}")
}

/// Always `Some`, because `None` marks a state that lacks the hash.
fn short_hash(hash: u64) -> Option<NonZeroU32> {
    NonZeroU32::new((hash as u32).max(1))
}

/// Names are left out: renaming a source changes the code, and not the inputs.
fn combine<'i>(inputs: impl IntoIterator<Item = &'i Input>) -> Fingerprint {
    Fingerprint::of(inputs.into_iter().map(|input| {
        let version = input.observed.version.known().unwrap_or_default();
        version.to_bits().to_be_bytes()
    }))
}

/// A source of which each interval reads its own part.
#[derive(Debug)]
struct IntervalSource {
    name: String,
    part: SourcePart,
}

#[derive(Debug)]
enum SourcePart {
    /// What a location with `${start}` or `${end}` names.
    Path(Box<IntervalPath>),
    /// The rows of these datasets that are within the interval, or before its end.
    Rows(Vec<UpstreamDataset>),
    /// The upstream rows are gone.
    Lost,
}

#[derive(Debug)]
struct IntervalPath {
    template: DataLocation,
    /// The intervals that write the same path.
    writers: Vec<WriterIntervals>,
    /// See [`WriterState::generations`](runi_io::dataset::WriterState::generations). Empty unless
    /// the source is a materialized step of the same scenario.
    generations: BTreeMap<Interval, Fingerprint>,
    /// The datasets that it reads under another path, such as one of their partitions.
    other_datasets: Vec<UpstreamDataset>,
    /// Whether the files of those datasets may lack loads that their states record.
    has_lost_loads: bool,
    /// Whether a replay has added rows to one of its tables.
    has_replays: bool,
    /// Whether the states of those datasets show that only loads have changed the files.
    is_only_loaded: bool,
}

/// One observation of the inputs of a scenario, from which the versions for each interval follow.
#[derive(Debug)]
pub(super) struct ScenarioInputs<'a> {
    options: &'a RunOptions,
    /// The versions that are the same for all intervals.
    common: InputVersions,
    by_interval: Vec<IntervalSource>,
    /// The sources whose old rows another tool can delete without making an interval stale, each
    /// with the number of rows that Runi has loaded into it, if that is known.
    purgeable: Vec<(DataLocation, Option<u64>)>,
    /// Whether one of them may lack rows. Checked on first use, because counting takes a scan.
    may_be_purged: OnceCell<bool>,
}

impl<'a> ScenarioInputs<'a> {
    pub(super) fn observe(pipeline: &Pipeline, options: &'a RunOptions) -> Self {
        let keys = keys(pipeline, options);
        let key_version = combine(&keys).to_bits();
        let mut inputs = Self {
            options,
            common: InputVersions {
                has_interval: pipeline.interval.is_some(),
                own_version: IntervalVersion {
                    loads: key_version,
                    edits: 0,
                },
                own: keys,
                sources: 0,
                basis: key_version,
                may_be_foreign: false,
                has_wide_loads: false,
                shared: vec![settings(pipeline)],
                volatility: volatility(pipeline),
                datasets: Arc::default(),
                listings: Arc::default(),
            },
            by_interval: Vec::new(),
            purgeable: Vec::new(),
            may_be_purged: OnceCell::new(),
        };

        for (index, (node, source)) in pipeline.sources().enumerate() {
            // The scenario's own output changes with each run.
            if !source.previous {
                let unbound = pipeline.unbound_locations.get(index);
                inputs.add_source(pipeline, node, source, unbound.unwrap_or(&source.location));
            }
        }
        inputs
    }

    fn add_source(
        &mut self,
        pipeline: &Pipeline,
        node: &PipelineNode,
        source: &SourceNode,
        location: &DataLocation,
    ) {
        let (name, options) = (source_input(&node.name), self.options);
        let has_interval = self.common.has_interval;
        let mut datasets: Vec<(DataLocation, StoredDataset)> = pipeline
            .upstream_paths
            .iter()
            .filter(|(reader, _)| has_interval && *reader == node.id)
            .map(|(_, path)| location.with_template(Some(path)))
            .filter_map(|path| {
                let lookup = find_dataset(&path, options);
                self.remember_state(&path, &lookup);
                let dataset = self.dataset_or_unreadable(&name, lookup)?;
                Some((path, dataset))
            })
            .collect();

        let is_written = pipeline.sinks_read_by(node.id).next().is_some();
        if has_interval && is_template(location) {
            let lookup = ignore_denial(find_dataset(location, options), location, is_written);
            self.remember_state(location, &lookup);
            let dataset = self.dataset_or_unreadable(&name, lookup);
            let dataset = dataset.unwrap_or_default();
            let mut path = IntervalPath::new(location, &dataset, &datasets, pipeline.interval_zone);
            if source.is_materialized_step {
                let writers = dataset.state.into_iter().flat_map(|state| state.writers);
                path.generations = writers.flat_map(|(_, it)| it.generations).collect();
            }

            let part = SourcePart::Path(Box::new(path));
            self.identify_source(location);
            self.by_interval.push(IntervalSource { name, part });
            return;
        }

        let ObservedLocation {
            observed,
            dataset,
            listing,
        } = observe(location, has_interval, options);
        // The run may still complete an upstream commit, which would change the files.
        if let Some(listing) = listing.filter(|_| source.only_new && !is_written) {
            Arc::make_mut(&mut self.common.listings).insert(node.name.clone(), listing);
        }

        let dataset = ignore_denial(dataset, location, is_written);
        self.remember_state(location, &dataset);
        if has_interval && let Some(dataset) = self.dataset_or_unreadable(&name, dataset) {
            datasets.push((location.clone(), dataset));
        }
        self.common.shared.push(Input {
            name: name.clone(),
            observed,
        });

        let selection = RowSelection {
            time_columns: &source.time_columns,
            is_confined: source.is_confined_to_interval,
            lookahead: source.lookahead,
            zone: pipeline.interval_zone,
        };
        let (mut upstream, mut is_lost) = (Vec::new(), false);
        for (path, dataset) in &datasets {
            let writers = WriterIntervals::of(dataset, file_versions(path, options));
            let Some(mut rows) = UpstreamDataset::new(dataset, writers, selection) else {
                continue;
            };

            // Unlike that of a Delta table, the state of files does not tell two edits apart.
            let is_edited =
                dataset.integrity != RowIntegrity::Intact && !location.format.is_versioned();
            if let Some(version) = observed.version.known().filter(|_| is_edited) {
                rows.add_foreign_change(version);
            }
            self.common.may_be_foreign |= rows.has_foreign_changes() || is_template(path);
            self.common.has_wide_loads |= rows.has_wide_loads();
            is_lost |= dataset.integrity == RowIntegrity::Emptied;
            upstream.push(rows);

            if location.format.is_database() {
                let loaded_rows = dataset.state.as_ref().and_then(|state| state.row_count);
                self.purgeable.push((path.clone(), loaded_rows));
            }
        }

        // A source that is selected by time counts even before its state records any times.
        if !upstream.is_empty() || !source.time_columns.is_empty() {
            self.identify_source(location);
            self.identify_selection(selection);
        }
        if upstream.is_empty() && !source.time_columns.is_empty() {
            self.purgeable.push((location.clone(), None));
        }
        if !upstream.is_empty() {
            let part = if is_lost {
                SourcePart::Lost
            } else {
                SourcePart::Rows(upstream)
            };
            self.by_interval.push(IntervalSource { name, part });
        }
    }

    fn remember_state(&mut self, location: &DataLocation, lookup: &DatasetLookup) {
        if let Ok(Some(dataset)) = lookup
            && let Some(state) = &dataset.state
        {
            Arc::make_mut(&mut self.common.datasets).push(ObservedDataset {
                location: location.clone(),
                state: state.clone(),
            });
        }
    }

    /// Adds a source to [`InputFingerprint::sources`]. Its name and its options are left out.
    fn identify_source(&mut self, location: &DataLocation) {
        let connection = location.format.connection().unwrap_or_default();
        let path = path_without_server(location);
        let source = Fingerprint::of([connection, path.as_str()]);

        self.common.sources = mix(self.common.sources, source.to_bits());
    }

    /// Adds to [`InputFingerprint::basis`] how the intervals of a source select their rows.
    fn identify_selection(&mut self, selection: RowSelection<'_>) {
        let range = serde_json::json!([selection.is_confined, selection.lookahead]).to_string();
        let parts = selection.time_columns.iter().chain([&range]);

        self.common.basis = mix(self.common.basis, Fingerprint::of(parts).to_bits());
    }

    /// Returns the dataset of the input `name`. If its state cannot be read, no interval is fresh.
    fn dataset_or_unreadable(
        &mut self,
        name: &str,
        lookup: DatasetLookup,
    ) -> Option<StoredDataset> {
        lookup.unwrap_or_else(|_| {
            self.common.shared.push(Input {
                name: name.to_owned(),
                observed: Version::Unreadable.into(),
            });
            None
        })
    }

    /// The versions for one interval, or with `None`, for a scenario without intervals.
    pub(super) fn versions(&self, interval: Option<Interval>) -> InputVersions {
        let mut versions = self.common.clone();
        let Some(interval) = interval else {
            return versions;
        };

        for source in &self.by_interval {
            let (version, observed) = source.part.observe(interval, self.options);
            if let SourcePart::Path(path) = &source.part {
                // Without its files, an interval has no hash of their versions.
                versions.may_be_foreign |= !path.is_only_loaded || version.edits == 0;

                if let Some(generation) = path.generations.get(&interval) {
                    versions.sources = mix(versions.sources, generation.to_bits());
                }
            }
            versions.own_version = versions.own_version.combine(version, mix);
            versions.own.push(Input {
                name: source.name.clone(),
                observed,
            });
        }
        versions
    }

    /// A quick test for the loads whose [`InputVersions::interval_change`] may be `Some`. It only
    /// compares states, and misses an edited `${start}` file unless it is local and its interval is
    /// not before `checks_files_since`.
    pub(super) fn change_filter(
        &self,
        checks_files_since: Option<Interval>,
    ) -> impl Fn(Interval, &LoadRecord) -> bool {
        let paths = || {
            self.parts().filter_map(|part| match part {
                SourcePart::Path(path) => Some(path),
                SourcePart::Rows(_) | SourcePart::Lost => None,
            })
        };

        // With such a path, the hash of the edits includes the version of a file.
        let has_paths = paths().next().is_some();
        let is_local = paths().all(|path| path.template.scheme().is_none());
        let has_edits = paths().any(|path| path.has_untimed_changes())
            || self.datasets().any(UpstreamDataset::has_foreign_changes);
        let checks_files_since = checks_files_since.filter(|_| is_local);

        move |interval: Interval, load: &LoadRecord| {
            let current = self.parts().fold(self.common.own_version, |version, part| {
                version.combine(part.recorded_version(interval), mix)
            });
            if has_other_loads(load, current) {
                return true;
            }
            if !has_paths {
                return has_other_edits(load, current);
            }
            has_edits || checks_files_since.is_some_and(|first| interval >= first)
        }
    }

    /// Whether a [wide load](UpstreamDataset::has_wide_loads) may affect intervals whose input rows
    /// were deleted without a trace in any state.
    pub(super) fn may_reload_purged_rows(&self) -> bool {
        let may_lack_rows = |(location, loaded_rows): &(DataLocation, Option<u64>)| {
            loaded_rows.is_none() || count_rows(location, self.options) != *loaded_rows
        };

        self.common.has_wide_loads
            && *self
                .may_be_purged
                .get_or_init(|| self.purgeable.iter().any(may_lack_rows))
    }

    /// Whether a source reads a dataset whose state tells which intervals a commit affects.
    pub(super) fn has_upstream(&self) -> bool {
        self.parts().any(|part| match part {
            SourcePart::Path(path) => !path.writers.is_empty() || !path.other_datasets.is_empty(),
            SourcePart::Rows(_) | SourcePart::Lost => true,
        })
    }

    pub(super) fn reads_earlier_intervals(&self) -> bool {
        self.datasets().any(|dataset| !dataset.is_confined())
    }

    /// Whether `interval` can read rows of the `later` one.
    pub(super) fn reads_ahead(&self, interval: Interval, later: Interval) -> bool {
        self.datasets()
            .any(|dataset| dataset.last_read(interval).is_none_or(|last| later <= last))
    }

    /// See [`UpstreamDataset::missing_intervals`].
    pub(super) fn missing_upstream_intervals(
        &self,
        reading: &BTreeSet<Interval>,
        current: &BTreeSet<&str>,
    ) -> BTreeMap<String, BTreeSet<Interval>> {
        let datasets = self.parts().flat_map(|part| match part {
            SourcePart::Rows(datasets) => datasets.as_slice(),
            SourcePart::Path(path) => path.other_datasets.as_slice(),
            SourcePart::Lost => &[],
        });

        let mut by_scenario: BTreeMap<String, BTreeSet<Interval>> = BTreeMap::new();
        for dataset in datasets {
            for (slug, missing) in dataset.missing_intervals(reading, current) {
                by_scenario
                    .entry(slug.to_owned())
                    .or_default()
                    .extend(missing);
            }
        }
        by_scenario
    }

    /// The time until which all upstream intervals that are no longer than `unit` have ended.
    pub(super) fn complete_until(&self, unit: IntervalUnit, now: i64) -> i64 {
        let mut writers: Vec<&WriterIntervals> = Vec::new();
        writers.extend(self.datasets().flat_map(|dataset| &dataset.writers));
        for part in self.parts() {
            if let SourcePart::Path(path) = part {
                let others = path.other_datasets.iter();
                writers.extend(&path.writers);
                writers.extend(others.flat_map(|dataset| &dataset.writers));
            }
        }

        writers
            .into_iter()
            .filter(|writer| writer.unit <= unit)
            .map(|writer| {
                writer
                    .unit
                    .complete_until(now, writer.zone.unwrap_or_default())
            })
            .fold(now, i64::min)
    }

    fn parts(&self) -> impl Iterator<Item = &SourcePart> {
        self.by_interval.iter().map(|source| &source.part)
    }

    fn datasets(&self) -> impl Iterator<Item = &UpstreamDataset> {
        let lists = self.parts().filter_map(|part| match part {
            SourcePart::Rows(datasets) => Some(datasets),
            SourcePart::Path(_) | SourcePart::Lost => None,
        });
        lists.flatten()
    }
}

impl IntervalPath {
    fn new(
        template: &DataLocation,
        dataset: &StoredDataset,
        others: &[(DataLocation, StoredDataset)],
        zone: Option<Zone>,
    ) -> Self {
        let times = dataset.state.as_ref().map(|state| &state.times);

        let time_columns = partition_columns(&template.path);
        let selection = RowSelection {
            time_columns: &time_columns,
            is_confined: true,
            lookahead: Lookahead::None,
            zone,
        };
        let other_datasets = others.iter().filter_map(|(_, other)| {
            UpstreamDataset::new(other, WriterIntervals::of(other, |_| 0), selection)
        });

        // A state does not notice if the own file of an interval is edited.
        let is_only_loaded = !others.is_empty()
            && others.iter().all(|(path, other)| {
                !is_template(path) && other.state.is_some() && other.foreign_changes().is_none()
            });

        Self {
            is_only_loaded,
            template: template.clone(),
            generations: BTreeMap::new(),
            writers: WriterIntervals::of(dataset, |_| 0),
            other_datasets: other_datasets.collect(),
            has_lost_loads: others.iter().any(|(_, other)| {
                [RowIntegrity::Emptied, RowIntegrity::Diverged].contains(&other.integrity)
            }),
            has_replays: times.is_some_and(|times| times.without_interval.is_some()),
        }
    }

    /// Whether the other datasets have all rows of this interval. A missing partition is then empty
    /// rather than archived, because deleting a partition also removes the record of its load.
    fn is_loaded(&self, interval: Interval) -> bool {
        let is_covered = |dataset: &UpstreamDataset| {
            let writers = &dataset.writers;
            !writers.is_empty() && writers.iter().all(|writer| writer.covers(interval))
        };

        // Any other path may name the partition of another interval, as `day=${end}` does.
        let is_own_partition = !partition_columns(&self.template.path).is_empty();
        let datasets = &self.other_datasets;
        is_own_partition
            && !self.has_lost_loads
            && !datasets.is_empty()
            && datasets.iter().all(is_covered)
    }

    /// Whether any interval has files at this path. If not, the path may be misspelled.
    fn matches_any_interval(&self, options: &RunOptions) -> bool {
        let files = self.template.of_all_intervals();
        let below = format!("{}/**", files.path.trim_end_matches('/'));

        [files.with_template(Some(&below)), files]
            .iter()
            .any(|location| observe_storage(location, options).version.is_available())
    }

    /// Whether only the files can tell which intervals an upstream commit has changed.
    fn has_untimed_changes(&self) -> bool {
        let mut others = self.other_datasets.iter();
        self.has_replays || others.any(UpstreamDataset::has_wide_loads)
    }

    /// The hash of the loads that have written this very path, or 0 if there are none.
    fn written_version(&self, interval: Interval) -> u64 {
        let outputs = self.writers.iter().map(|writer| writer.exactly(interval));
        outputs.fold(0, u64::wrapping_add)
    }
}

impl SourcePart {
    /// The part of an interval's version that follows from the upstream states.
    fn recorded_version(&self, interval: Interval) -> IntervalVersion {
        match self {
            Self::Path(path) => {
                // The versions of the files cover the other changes.
                let others = path.other_datasets.iter();
                IntervalVersion {
                    loads: others
                        .map(|dataset| dataset.narrow_loads(interval))
                        .fold(path.written_version(interval), u64::wrapping_add),
                    edits: 0,
                }
            }
            Self::Rows(datasets) => datasets
                .iter()
                .fold(IntervalVersion::default(), |total, dataset| {
                    total.combine(dataset.version(interval), u64::wrapping_add)
                }),
            Self::Lost => IntervalVersion::default(),
        }
    }

    /// The whole version of an interval, also as one fingerprint.
    fn observe(&self, interval: Interval, options: &RunOptions) -> (IntervalVersion, Observation) {
        let mut version = self.recorded_version(interval);
        let known = |version: IntervalVersion| {
            Version::Known(Fingerprint::from_bits(mix(version.loads, version.edits)))
        };

        let observed = match self {
            Self::Path(path) => {
                let mut observed = observe_interval(&path.template, interval, options);
                let stored = observed.version.known();
                version.edits = stored.unwrap_or_default().to_bits();
                let is_empty = observed.version == Version::Missing && path.is_loaded(interval);
                let is_written =
                    observed.version != Version::Unreadable && path.written_version(interval) != 0;
                if stored.is_some() || is_empty || is_written {
                    observed.version = known(version);
                }
                observed
            }
            Self::Rows(_) => known(version).into(),
            Self::Lost => Version::Missing.into(),
        };
        (version, observed)
    }
}

fn is_template(location: &DataLocation) -> bool {
    is_interval_template(&location.path)
}

/// The columns that a path compares with the start of an interval, as in `day=${start}`.
fn partition_columns(path: &str) -> Vec<String> {
    path.split('/')
        .filter_map(|segment| segment.strip_suffix("=${start}"))
        .map(str::to_owned)
        .collect()
}

fn observe_interval(
    template: &DataLocation,
    interval: Interval,
    options: &RunOptions,
) -> Observation {
    let path = interval.in_path(&template.path);
    observe_storage(&template.with_template(Some(&path)), options)
}

/// Hashes the file that each interval of a dataset has, for a reader of their directory. The state
/// does not notice if one is edited. In an object store, this would take a request for each.
fn file_versions(location: &DataLocation, options: &RunOptions) -> impl Fn(Interval) -> u64 {
    let has_local_files = is_template(location) && location.scheme().is_none();

    move |interval: Interval| {
        let observed = has_local_files.then(|| observe_interval(location, interval, options));
        let version = observed.and_then(|observed| observed.version.known());
        version.unwrap_or_default().to_bits()
    }
}

/// A hash of the keys for masks and encrypted files. It does not reveal them.
pub(crate) fn key_version(pipeline: &Pipeline, options: &RunOptions) -> Fingerprint {
    combine(&keys(pipeline, options))
}

/// Whether two runs have recorded different versions of a key for masks or encrypted files.
pub(crate) fn have_different_keys(left: &RunRecord, right: &RunRecord) -> bool {
    left.input_versions.iter().any(|(name, version)| {
        let other = right.input_versions.get(name);
        name.starts_with(KEY_INPUT) && other.is_some_and(|other| other != version)
    })
}

/// The keys for masks and encrypted files.
fn keys(pipeline: &Pipeline, options: &RunOptions) -> Vec<Input> {
    let local_version = |reference: &str| match find_key(reference, &options.secrets, &options.root)
    {
        Ok(key) => {
            let derived = blake3::derive_key("runi 2026 version of a key", &key);
            Version::Known(Fingerprint::of([derived]))
        }
        Err(_) => Version::Unreadable,
    };

    let input = |reference: &String| {
        let name = format!("{KEY_INPUT}{reference}");
        let deployed = options
            .cluster_keys
            .contains(reference)
            .then(|| version_in_cluster(pipeline, &name, options))
            .flatten();

        let version = deployed.map_or_else(|| local_version(reference), Version::Known);
        Input {
            name,
            observed: version.into(),
        }
    };
    pipeline.secrets().map(input).collect()
}

/// The version of an input in the last run that a cluster has made in this workspace.
fn version_in_cluster(
    pipeline: &Pipeline,
    input: &str,
    options: &RunOptions,
) -> Option<Fingerprint> {
    let state = pipeline.cluster_state(&options.project);
    let runs = RunLog::at(&options.root).cluster_summaries(&state).ok()?;

    let version = runs
        .iter()
        .rev()
        .find_map(|it| it.input_versions.get(input))?;
    u64::from_str_radix(version, 16)
        .ok()
        .map(Fingerprint::from_bits)
}

/// What affects a run but not its rows, and so is not a part of its code.
fn settings(pipeline: &Pipeline) -> Input {
    let quality = pipeline.quality.iter();
    let asserts = pipeline.asserts.iter();
    // The target of an interval's alert is bound in a run, and unbound in a plan.
    let alerts = pipeline
        .alerts
        .iter()
        .filter(|_| pipeline.interval.is_none());
    let sinks = pipeline.sinks.iter();
    let settings = serde_json::json!([
        env!("CARGO_PKG_VERSION"),
        pipeline.raw_quarantine,
        Vec::from_iter(quality.map(|quality| (quality.of, quality.max_invalid, quality.min_rows))),
        Vec::from_iter(asserts.map(|assert| &assert.condition)),
        Vec::from_iter(alerts.map(|alert| (alert.on, &alert.target))),
        Vec::from_iter(sinks.map(|sink| (sink.deletion_vectors, sink.time_travel))),
        Vec::from_iter(pipeline.plugins().map(|plugin| plugin.limits)),
    ]);

    Input {
        name: "settings".to_owned(),
        observed: Version::Known(Fingerprint::of([settings.to_string()])).into(),
    }
}
