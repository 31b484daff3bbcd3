//! The versions of everything that a run depends on, apart from its code.
//!
//! The inputs of an interval are either its own, such as a `${start}` file and upstream intervals,
//! or shared with all other intervals, such as a lookup table. An [`InputFingerprint`] keeps them
//! apart.

use super::StaleReason;
use super::upstream::{IntervalVersion, RowSelection, UpstreamDataset, WriterIntervals, mix};
use super::versions::{Observation, Version, find_dataset, observe, observe_storage};
use super::volatility::volatility;
use crate::run::RunOptions;
use runi_io::dataset::{Fingerprint, InputFingerprint, LoadRecord, RowIntegrity, StoredDataset};
use runi_io::secret::find_key;
use runi_model::interval::{Interval, IntervalUnit};
use runi_model::ir::{DataLocation, Pipeline, PipelineNode, SourceNode};
use runi_model::zone::Zone;
use std::collections::BTreeMap;

/// How the inputs of a completed interval differ from those of its load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum InputChange {
    /// A file has another version, or a change of unknown extent may include rows of the interval.
    Possible,
    /// An upstream load has touched its period, or a key has changed.
    Certain,
}

impl InputChange {
    fn between(stored: InputFingerprint, current: IntervalVersion) -> Option<Self> {
        if stored.certain != Fingerprint::from_bits(current.certain) {
            Some(Self::Certain)
        } else {
            (stored.possible != current.possible as u32).then_some(Self::Possible)
        }
    }
}

/// The value for [`RunOptions::input_versions`]. Call it just before the run reads its sources.
/// `None` if the outputs can never be fresh.
#[must_use]
pub fn input_versions(pipeline: &Pipeline, options: &RunOptions) -> Option<InputFingerprint> {
    InputVersions::before_run(pipeline, options).fingerprint()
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
    shared: Vec<Input>,
    volatility: Option<&'static str>,
}

impl InputVersions {
    /// Observes the inputs of `pipeline`, which is bound to its interval if it has one.
    ///
    /// If a file was written a moment ago, this waits until another write would get a later
    /// timestamp. A write during the wait is either read or changes the version, or both.
    pub(crate) fn before_run(pipeline: &Pipeline, options: &RunOptions) -> Self {
        let interval = pipeline.during.as_ref().and_then(|text| text.parse().ok());
        let versions = ScenarioInputs::observe(pipeline, options).versions(interval);

        let racy_for = versions.all().map(|input| input.observed.racy_for).max();
        std::thread::sleep(racy_for.unwrap_or_default());
        versions
    }

    /// The value for [`LoadRecord::input_versions`].
    pub(crate) fn fingerprint(&self) -> Option<InputFingerprint> {
        if self.has_interval {
            // The versions of some inputs still tell whether these have changed.
            return Some(InputFingerprint {
                certain: Fingerprint::from_bits(self.own_version.certain),
                possible: self.own_version.possible as u32,
                shared: combine(&self.shared).to_bits() as u32,
            });
        }
        self.uncertainty()
            .is_none()
            .then(|| combine(self.all()).into())
    }

    /// The value for [`RunRecord::input_versions`](runi_model::record::RunRecord::input_versions).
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
            Version::Unavailable => Some(StaleReason::Unavailable(input.name.clone())),
        };
        let volatile = self.volatility.map(StaleReason::Volatile);
        volatile.or_else(|| self.all().find_map(of_input))
    }

    /// How the interval's own inputs differ from those of its `loads`. An interval whose input was
    /// archived or deleted cannot be loaded again, so it counts as unchanged.
    pub(super) fn interval_change(&self, loads: &[LoadRecord]) -> Option<InputChange> {
        let is_available = |input: &Input| input.observed.version != Version::Unavailable;

        loads
            .iter()
            .filter_map(|load| InputChange::between(load.input_versions?, self.own_version))
            .max()
            .filter(|_| self.all().all(is_available))
    }

    fn all(&self) -> impl Iterator<Item = &Input> {
        self.own.iter().chain(&self.shared)
    }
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
    /// The datasets that it reads under another path, such as one of their partitions.
    other_datasets: Vec<UpstreamDataset>,
    /// Whether a replay has added rows to one of its tables.
    has_replays: bool,
}

/// One observation of the inputs of a scenario, from which the versions for each interval follow.
#[derive(Debug)]
pub(super) struct ScenarioInputs<'a> {
    options: &'a RunOptions,
    /// The versions that are the same for all intervals.
    common: InputVersions,
    by_interval: Vec<IntervalSource>,
}

impl<'a> ScenarioInputs<'a> {
    pub(super) fn observe(pipeline: &Pipeline, options: &'a RunOptions) -> Self {
        let keys = keys(pipeline, options);
        let mut inputs = Self {
            options,
            common: InputVersions {
                has_interval: pipeline.interval.is_some(),
                own_version: IntervalVersion {
                    certain: combine(&keys).to_bits(),
                    possible: 0,
                },
                own: keys,
                shared: vec![settings(pipeline)],
                volatility: volatility(pipeline),
            },
            by_interval: Vec::new(),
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
        let (name, options) = (format!("source {}", node.name), self.options);
        let has_interval = self.common.has_interval;
        let mut datasets: Vec<(DataLocation, StoredDataset)> = pipeline
            .upstream_paths
            .iter()
            .filter(|(reader, _)| has_interval && *reader == node.id)
            .map(|(_, path)| location.with_template(Some(path)))
            .filter_map(|path| find_dataset(&path, options).map(|dataset| (path, dataset)))
            .collect();

        if has_interval && is_template(location) {
            let path = IntervalPath::observe(location, &datasets, pipeline.interval_zone, options);
            let part = SourcePart::Path(Box::new(path));
            self.by_interval.push(IntervalSource { name, part });
            return;
        }

        let (observed, dataset) = observe(location, has_interval, options);
        let dataset = dataset.filter(|_| has_interval);
        datasets.extend(dataset.map(|dataset| (location.clone(), dataset)));
        self.common.shared.push(Input {
            name: name.clone(),
            observed,
        });

        let selection = RowSelection {
            time_columns: &source.time_columns,
            is_confined: source.is_confined_to_interval,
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
                rows.add_unbounded(version);
            }
            is_lost |= dataset.integrity == RowIntegrity::Emptied;
            upstream.push(rows);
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

    /// The versions for one interval, or with `None`, for a scenario without intervals.
    pub(super) fn versions(&self, interval: Option<Interval>) -> InputVersions {
        let mut versions = self.common.clone();
        let Some(interval) = interval else {
            return versions;
        };

        for source in &self.by_interval {
            let (version, observed) = source.part.observe(interval, self.options);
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

        // With such a path, the hash of the possible changes includes the version of a file.
        let has_paths = paths().next().is_some();
        let is_local = paths().all(|path| path.template.scheme().is_none());
        let has_possible_changes = paths().any(|path| path.has_replays)
            || self.datasets().any(UpstreamDataset::has_possible_changes);
        let checks_files_since = checks_files_since.filter(|_| is_local);

        move |interval: Interval, load: &LoadRecord| {
            let current = self.parts().fold(self.common.own_version, |version, part| {
                version.combine(part.recorded_version(interval), mix)
            });
            let stored = load.input_versions;
            let change = stored.and_then(|stored| InputChange::between(stored, current));

            if !has_paths {
                return change.is_some();
            }
            has_possible_changes
                || change == Some(InputChange::Certain)
                || checks_files_since.is_some_and(|first| interval >= first)
        }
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
    fn observe(
        template: &DataLocation,
        others: &[(DataLocation, StoredDataset)],
        zone: Option<Zone>,
        options: &RunOptions,
    ) -> Self {
        let dataset = find_dataset(template, options).unwrap_or_default();
        let times = dataset.state.as_ref().map(|state| &state.times);

        let time_columns = partition_columns(&template.path);
        let selection = RowSelection {
            time_columns: &time_columns,
            is_confined: true,
            zone,
        };
        let other_datasets = others.iter().filter_map(|(_, other)| {
            UpstreamDataset::new(other, WriterIntervals::of(other, |_| 0), selection)
        });

        Self {
            template: template.clone(),
            writers: WriterIntervals::of(&dataset, |_| 0),
            other_datasets: other_datasets.collect(),
            has_replays: times.is_some_and(|times| times.without_interval.is_some()),
        }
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
                // The versions of the files cover the possible changes.
                let others = path.other_datasets.iter();
                IntervalVersion {
                    certain: others
                        .map(|dataset| dataset.version(interval).certain)
                        .fold(path.written_version(interval), u64::wrapping_add),
                    possible: 0,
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
            Version::Known(Fingerprint::from_bits(mix(
                version.certain,
                version.possible,
            )))
        };

        let observed = match self {
            Self::Path(path) => {
                let mut observed = observe_interval(&path.template, interval, options);
                let stored = observed.version.known();
                version.possible = stored.unwrap_or_default().to_bits();
                if stored.is_some() || path.written_version(interval) != 0 {
                    observed.version = known(version);
                }
                observed
            }
            Self::Rows(_) => known(version).into(),
            Self::Lost => Version::Unavailable.into(),
        };
        (version, observed)
    }
}

fn is_template(location: &DataLocation) -> bool {
    location.path.contains("${start}") || location.path.contains("${end}")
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

/// The keys for masks and encrypted files.
fn keys(pipeline: &Pipeline, options: &RunOptions) -> Vec<Input> {
    let input = |reference: &String| {
        let version = match find_key(reference, &options.secrets, &options.root) {
            Ok(key) => {
                let derived = blake3::derive_key("runi 2026 version of a key", &key);
                Version::Known(Fingerprint::of([derived]))
            }
            Err(_) => Version::Unavailable,
        };
        Input {
            name: format!("secret {reference}"),
            observed: version.into(),
        }
    };
    pipeline.secrets().map(input).collect()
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
