//! The versions of everything that a run depends on, apart from its code.
//!
//! The inputs of an interval are either its own, such as a `${start}` file and upstream intervals,
//! or shared with all other intervals, such as a lookup table. The former are the prefix of the
//! stored fingerprint, and the latter its [suffix](Fingerprint::with_suffix).

use super::StaleReason;
use super::upstream::UpstreamIntervals;
use super::versions::{Observation, Version, find_dataset, observe, observe_storage};
use super::volatility::volatility;
use crate::run::RunOptions;
use runi_io::dataset::{DatasetState, Fingerprint, LoadRecord, RowIntegrity, StoredDataset};
use runi_io::secret::find_key;
use runi_model::interval::Interval;
use runi_model::ir::{DataLocation, Pipeline, PipelineNode, SourceNode};
use runi_model::zone::Zone;
use std::collections::BTreeMap;

/// The value for [`RunOptions::input_versions`]. Call it just before the run reads its sources.
/// `None` if the outputs can never be fresh.
#[must_use]
pub fn input_versions(pipeline: &Pipeline, options: &RunOptions) -> Option<Fingerprint> {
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
    pub(crate) fn fingerprint(&self) -> Option<Fingerprint> {
        if self.has_interval {
            // The versions of some inputs still tell whether these have changed.
            return Some(combine(&self.own).with_suffix(combine(&self.shared)));
        }
        self.uncertainty().is_none().then(|| combine(self.all()))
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

    /// Whether the interval's own inputs differ from those of its `loads`. An interval whose input
    /// was archived or deleted cannot be loaded again, so it counts as unchanged.
    pub(super) fn has_changed_interval(&self, loads: &[LoadRecord]) -> bool {
        let current = combine(&self.own);
        let is_available = |input: &Input| input.observed.version != Version::Unavailable;

        self.all().all(is_available)
            && loads
                .iter()
                .filter_map(|load| load.input_versions)
                .any(|stored| !stored.has_same_prefix(current))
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
    upstream: UpstreamIntervals,
    /// Whether other intervals write it, even if under a path that `upstream` does not cover.
    has_upstream: bool,
}

#[derive(Debug)]
enum SourcePart {
    /// What this location with `${start}` or `${end}` names.
    Path(Box<DataLocation>),
    /// The upstream intervals that overlap the interval.
    Overlapping,
    /// All upstream intervals up to the end of the interval.
    UntilEnd,
    /// The upstream rows are gone, or no longer match their state.
    Lost,
}

/// One observation of the inputs of a scenario, from which the versions for each interval follow.
#[derive(Debug)]
pub(super) struct ScenarioInputs<'a> {
    options: &'a RunOptions,
    zone: Zone,
    /// The versions that are the same for all intervals.
    common: InputVersions,
    by_interval: Vec<IntervalSource>,
}

impl<'a> ScenarioInputs<'a> {
    pub(super) fn observe(pipeline: &Pipeline, options: &'a RunOptions) -> Self {
        let mut inputs = Self {
            options,
            zone: pipeline.zone(),
            common: InputVersions {
                has_interval: pipeline.interval.is_some(),
                own: keys(pipeline, options),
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
        let name = format!("source {}", node.name);
        let has_interval = self.common.has_interval;
        let others: Vec<StoredDataset> = pipeline
            .upstream_paths
            .iter()
            .filter(|(reader, _)| has_interval && *reader == node.id)
            .filter_map(|(_, path)| find_dataset(&location.with_template(Some(path)), self.options))
            .filter(has_intervals)
            .collect();

        if has_interval && location.of_all_intervals().path != location.path {
            let dataset = find_dataset(location, self.options);
            let upstream = UpstreamIntervals::of(dataset.iter().filter_map(state_of));
            self.by_interval.push(IntervalSource {
                name,
                part: SourcePart::Path(Box::new(location.clone())),
                has_upstream: !upstream.is_empty() || !others.is_empty(),
                upstream,
            });
            return;
        }

        let (observed, dataset) = observe(location, has_interval, self.options);
        let dataset = dataset.filter(|dataset| has_interval && has_intervals(dataset));
        // Any upstream load can hold late rows of this interval, for which the lookback waits.
        self.common.shared.push(Input {
            name: name.clone(),
            observed,
        });

        let datasets: Vec<StoredDataset> = dataset.into_iter().chain(others).collect();
        if datasets.is_empty() {
            return;
        }

        let is_lost = |dataset: &StoredDataset| {
            [RowIntegrity::Emptied, RowIntegrity::Diverged].contains(&dataset.integrity)
        };
        let part = if datasets.iter().any(is_lost) {
            SourcePart::Lost
        } else if source.is_confined_to_interval {
            SourcePart::Overlapping
        } else {
            SourcePart::UntilEnd
        };
        self.by_interval.push(IntervalSource {
            name,
            part,
            upstream: UpstreamIntervals::of(datasets.iter().filter_map(state_of)),
            has_upstream: true,
        });
    }

    /// The versions for one interval, or with `None`, for a scenario without intervals.
    pub(super) fn versions(&self, interval: Option<Interval>) -> InputVersions {
        let mut versions = self.common.clone();
        if let Some(interval) = interval {
            versions
                .own
                .extend(self.by_interval.iter().map(|source| Input {
                    name: source.name.clone(),
                    observed: source.observe(interval, self.zone, self.options),
                }));
        }
        versions
    }

    pub(super) fn has_upstream_intervals(&self) -> bool {
        self.by_interval.iter().any(|source| source.has_upstream)
    }

    pub(super) fn reads_earlier_intervals(&self) -> bool {
        self.by_interval
            .iter()
            .any(|source| matches!(source.part, SourcePart::UntilEnd))
    }
}

impl IntervalSource {
    fn observe(&self, interval: Interval, zone: Zone, options: &RunOptions) -> Observation {
        let period = interval.period(zone);
        match &self.part {
            SourcePart::Path(template) => match self.upstream.exactly(interval) {
                Some(version) => Version::Known(version).into(),
                None => {
                    let path = interval.in_path(&template.path);
                    observe_storage(&template.with_template(Some(&path)), options)
                }
            },
            SourcePart::Overlapping => Version::Known(self.upstream.overlapping(period)).into(),
            SourcePart::UntilEnd => Version::Known(self.upstream.until_end_of(period)).into(),
            SourcePart::Lost => Version::Unavailable.into(),
        }
    }
}

fn state_of(dataset: &StoredDataset) -> Option<&DatasetState> {
    dataset.state.as_ref()
}

fn has_intervals(dataset: &StoredDataset) -> bool {
    let mut writers = dataset
        .state
        .iter()
        .flat_map(|state| state.writers.values());
    writers.any(|writer| !writer.intervals.0.is_empty())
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
