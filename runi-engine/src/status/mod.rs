//! Derives whether the outputs of a scenario are up to date.
//!
//! No status is stored. Each load records its code and the versions of its inputs in the state of
//! its datasets, and [`ScenarioState::status`] compares them with the current ones. So all nodes
//! agree, and a deleted table is missing. Only failures come from the local run log.
//!
//! A run of a scenario without intervals is fresh if nothing that it depends on has changed. A
//! completed interval is history: it becomes stale only if its code changes, a commit may have
//! touched the rows that it reads, or its own file was replaced. Within the lookback, the stricter
//! rule applies to intervals too.

mod datasets;
mod history;
mod inputs;
mod upstream;
mod versions;
mod volatility;

pub use datasets::{DatasetSummary, DatasetWriter, IntervalSpan};
pub use history::RunHistory;
pub(crate) use inputs::{
    InputChange, InputVersions, have_different_keys, key_version, loaded_partitions,
};
pub(crate) use versions::{
    find_dataset_in, ignore_denial, is_missing, is_unreadable, locate_dataset,
};
pub(crate) use volatility::{contract_sql, has_volatile_rows, row_sql};

use crate::error::EngineError;
use crate::run::RunOptions;
use crate::run::datasets::{code_fingerprint, dataset_spec_with_code, load_dataset_for};
use inputs::ScenarioInputs;
use runi_io::connector::StateTarget;
use runi_io::dataset::{
    DatasetSpec, Fingerprint, LoadRecord, Resolution, RowIntegrity, StoredDataset, WriterState,
};
use runi_model::interval::{Interval, Period};
use runi_model::ir::{Pipeline, RowRoute, SinkNode, is_interval_template};
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Whether a scenario, or one of its intervals, has to run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Status {
    /// A run would not change the outputs.
    Fresh,
    Stale(StaleReason),
    /// An output has no rows of it.
    Missing,
    /// Its last run has failed.
    Failed,
}

/// Why outputs may be out of date. Inputs have names such as `source orders` or `secret mask_key`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StaleReason {
    CodeChanged,
    /// Has no names if they were not asked for, or the run log does not know the earlier versions.
    InputsChanged(Vec<String>),
    /// Another tool has changed the dataset of this sink.
    OutputModified(String),
    /// Only reading this input would tell whether it has changed.
    Unversioned(String),
    /// This input does not exist or cannot be read.
    Unavailable(String),
    /// The same inputs can give another result. The phrase continues "it …".
    Volatile(&'static str),
    /// A sink stores no state, or there is no sink.
    Stateless,
    /// A run is committing, or only some outputs have its rows.
    UnfinishedCommit,
    /// The message of the error that hides the status.
    Unreadable(String),
    /// This upstream scenario is not fresh. Only a preview has this reason.
    Upstream(String),
    /// An earlier interval runs or has run since, whose rows could replace the newer ones of this interval.
    EarlierInterval,
    /// The interval has not ended, so the clock of its load was ahead.
    LoadedEarly,
    /// Its last run did not hash its inputs, and a downstream scenario now compares their content.
    UnhashedInputs,
}

impl Status {
    /// `fresh`, `stale`, `missing` or `failed`.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Fresh => "fresh",
            Self::Stale(_) => "stale",
            Self::Missing => "missing",
            Self::Failed => "failed",
        }
    }

    /// Why a run is needed, as a clause.
    #[must_use]
    pub fn reason(&self) -> Option<String> {
        match self {
            Self::Fresh => None,
            Self::Stale(reason) => Some(reason.to_string()),
            Self::Missing => Some("it has not been loaded".to_owned()),
            Self::Failed => Some("its last run failed".to_owned()),
        }
    }
}

impl fmt::Display for StaleReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quote = |input: &str| match input.split_once(' ') {
            Some((kind, name)) => format!("{kind} `{name}`"),
            None => format!("its {input}"),
        };

        match self {
            Self::CodeChanged => f.write_str("its code changed"),
            Self::InputsChanged(inputs) if inputs.is_empty() => f.write_str("an input changed"),
            Self::InputsChanged(inputs) => {
                let inputs: Vec<String> = inputs.iter().map(|input| quote(input)).collect();
                write!(f, "{} changed", inputs.join(", "))
            }
            Self::OutputModified(sink) => write!(f, "the output of sink `{sink}` was modified"),
            Self::Unversioned(input) => write!(f, "{} has no version", quote(input)),
            Self::Unavailable(input) => write!(f, "{} is not available", quote(input)),
            Self::Volatile(phrase) => write!(f, "it {phrase}"),
            Self::Stateless => f.write_str("its outputs store no state"),
            Self::UnfinishedCommit => f.write_str("a commit is unfinished"),
            Self::Unreadable(message) => f.write_str(message),
            Self::Upstream(slug) => write!(f, "`{slug}` may change its inputs"),
            Self::EarlierInterval => f.write_str("an earlier interval may replace its rows"),
            Self::LoadedEarly => f.write_str("it was loaded before it ended"),
            Self::UnhashedInputs => f.write_str("it has a new incremental downstream scenario"),
        }
    }
}

/// What the datasets of one scenario have recorded about it. Each is read once, however many
/// intervals are asked for.
#[derive(Debug)]
pub struct ScenarioState<'a> {
    pipeline: &'a Pipeline,
    options: &'a RunOptions,
    code: Fingerprint,
    outputs: Vec<OutputState<'a>>,
    /// Observed on first use, because a missing output is due whatever its inputs are.
    inputs: OnceCell<ScenarioInputs<'a>>,
}

#[derive(Debug)]
struct OutputState<'a> {
    sink: &'a SinkNode,
    spec: DatasetSpec,
    stored: StoredDataset,
    /// The loads that the rows still contain. `None` if the connector stores no state.
    writer: Option<WriterState>,
    /// Whether the rows have another key or mask than the sink. `runi table mask` changes them
    /// without changing their loads.
    has_other_layout: bool,
    /// Checked on first use, unless each interval has its own output.
    has_external_changes: OnceCell<bool>,
}

impl OutputState<'_> {
    fn has_external_changes(
        &self,
        interval: Option<Interval>,
        options: &RunOptions,
    ) -> Result<bool, EngineError> {
        if let Some(known) = self.has_external_changes.get() {
            return Ok(*known);
        }

        let location = options.connectors.written(&self.sink.location);
        let target = StateTarget {
            root: &options.root,
            location: &location,
        };
        let Some(store) = options.connectors.get(&location)?.state() else {
            return Ok(false);
        };

        let is_changed = store.verify_rows(&target, interval)? != RowIntegrity::Intact;
        if !is_interval_template(&location.path) {
            self.has_external_changes.get_or_init(|| is_changed);
        }
        Ok(is_changed)
    }

    /// Whether the state alone shows that another tool has changed the rows.
    fn is_modified(&self) -> bool {
        let needs_repair = self.writer.as_ref().is_some_and(|it| it.needs_repair);
        self.stored.integrity != RowIntegrity::Intact || needs_repair
    }

    fn record(&self, interval: Option<Interval>) -> Option<LoadRecord> {
        self.writer.as_ref()?.load_of(interval).copied()
    }
}

impl<'a> ScenarioState<'a> {
    /// Reads the states of the datasets of `pipeline`, which must not be bound to an interval.
    ///
    /// # Errors
    /// If the storage of a sink cannot be read.
    pub fn load(pipeline: &'a Pipeline, options: &'a RunOptions) -> Result<Self, EngineError> {
        Self::load_for(pipeline, None, options)
    }

    /// As [`ScenarioState::load`]. If there are `intervals`, only their status is reliable.
    pub(crate) fn load_for(
        pipeline: &'a Pipeline,
        intervals: Option<&[Interval]>,
        options: &'a RunOptions,
    ) -> Result<Self, EngineError> {
        let code = code_fingerprint(pipeline);
        let load = |sink: &'a SinkNode| -> Result<OutputState<'a>, EngineError> {
            // Conflicts are for the run to report. Their causes make the outputs stale or missing.
            let spec = DatasetSpec {
                interval: pipeline.interval.map(|unit| unit.containing(0)),
                resolution: Resolution::Inspect,
                ..dataset_spec_with_code(pipeline, sink, code, options)
            };
            let stored = load_dataset_for(&sink.location, intervals, options)?;
            let reconciled = stored
                .as_ref()
                .and_then(|stored| stored.reconcile(&spec).ok());

            let stored = stored.unwrap_or_default();
            let state = stored.state.as_ref().filter(|_| stored.has_rows);
            let has_other_layout =
                state.is_some_and(|state| state.layout.check_compatible(&spec.layout).is_err());

            Ok(OutputState {
                sink,
                spec,
                stored,
                has_other_layout,
                has_external_changes: OnceCell::new(),
                writer: reconciled.map(|reconciled| reconciled.writer),
            })
        };

        Ok(Self {
            pipeline,
            options,
            code: code.with_variables,
            outputs: pipeline.sinks.iter().map(load).collect::<Result<_, _>>()?,
            inputs: OnceCell::new(),
        })
    }

    /// The status of one interval, or with `None`, of a scenario without intervals. `now` is a Unix
    /// timestamp in seconds, which determines the lookback.
    #[must_use]
    pub fn status(&self, interval: Option<Interval>, history: &RunHistory, now: i64) -> Status {
        if history.has_failed(self.pipeline, interval) {
            return Status::Failed;
        }
        if self.pipeline.stream.is_some() {
            return Status::Stale(StaleReason::Volatile("is a stream"));
        }
        if self.outputs.is_empty() || self.tracked().any(|output| output.writer.is_none()) {
            return Status::Stale(StaleReason::Stateless);
        }

        let Some(records) = self.records(interval) else {
            return Status::Missing;
        };
        let has_other_code = records.iter().any(|record| record.code != self.code)
            || self.tracked().any(|output| output.has_other_layout);
        // With `--adopt`, new code only applies to the intervals that are loaded from now on.
        let is_adopted = interval.is_some() && self.options.resolution == Resolution::Adopt;
        if has_other_code && !is_adopted {
            return Status::Stale(StaleReason::CodeChanged);
        }

        let is_partial = |first: &LoadRecord| {
            interval.is_some() && records.iter().any(|record| record.inputs != first.inputs)
        };
        if records.first().is_some_and(is_partial) {
            return Status::Stale(StaleReason::UnfinishedCommit);
        }

        if interval.is_some_and(|interval| self.is_overwritten(interval)) {
            return Status::Stale(StaleReason::EarlierInterval);
        }

        let versions = self.inputs().versions(interval);
        let changed = || {
            let earlier = history.input_versions(self.pipeline, interval);
            StaleReason::InputsChanged(versions.changed_since(earlier))
        };

        let reason = if interval.is_some_and(|interval| !self.is_in_lookback(interval, now)) {
            // Other sources are an edit, so `--adopt` records their versions and keeps the rows.
            let has_other_sources =
                |record: &LoadRecord| versions.has_sources_of(record, self.code) == Some(false);
            versions.read_failure().or_else(|| {
                versions.interval_change(&records, self.code)?;
                let is_edited = records.iter().any(has_other_sources);
                Some(if is_edited {
                    StaleReason::CodeChanged
                } else {
                    changed()
                })
            })
        } else {
            let current = versions.fingerprint();
            let is_other = |record: &LoadRecord| record.input_versions != current;
            history
                .unreliable_reason()
                .or_else(|| versions.uncertainty())
                .or_else(|| records.iter().any(is_other).then(changed))
                .or_else(|| self.missing_hashes(&records))
                .or_else(|| self.unrecorded_change().filter(|_| interval.is_none()))
        };
        reason
            .or_else(|| self.damaged_output(interval))
            .map_or(Status::Fresh, Status::Stale)
    }

    /// Without the hashes of the inputs, a copy of them would be a new batch downstream.
    fn missing_hashes(&self, records: &[LoadRecord]) -> Option<StaleReason> {
        let is_unhashed = records.iter().any(|record| record.has_unhashed_inputs);
        (is_unhashed && self.pipeline.has_incremental_readers)
            .then_some(StaleReason::UnhashedInputs)
    }

    /// An output that lacks files or has other rows. Finding out can be slow, so this is checked last.
    fn damaged_output(&self, interval: Option<Interval>) -> Option<StaleReason> {
        self.tracked().find_map(|output| {
            match output.has_external_changes(interval, self.options) {
                Ok(false) => None,
                Ok(true) => Some(StaleReason::OutputModified(output.sink.name.clone())),
                Err(error) => Some(StaleReason::Unreadable(error.to_string())),
            }
        })
    }

    /// A change of the outputs, or of the scenario's name, that only a run can record.
    fn unrecorded_change(&self) -> Option<StaleReason> {
        if let Some(output) = self.tracked().find(|output| output.is_modified()) {
            return Some(StaleReason::OutputModified(output.sink.name.clone()));
        }

        self.tracked()
            .filter_map(|output| output.writer.as_ref())
            .any(|writer| writer.scenario != self.pipeline.slug)
            .then_some(StaleReason::CodeChanged)
    }

    /// Whether an earlier interval may have replaced rows of `interval`, or has changed the
    /// previous output from which they were computed.
    pub(crate) fn is_overwritten(&self, interval: Interval) -> bool {
        let mut writers = self.tracked().filter_map(|output| output.writer.as_ref());

        writers.any(|writer| writer.needs_reload.contains(&interval))
    }

    /// Whether the inputs of a loaded interval still exist, and no other tool may have purged them.
    pub(crate) fn is_reloadable(&self, interval: Interval) -> bool {
        let versions = self.inputs().versions(Some(interval));
        let change = self
            .records(Some(interval))
            .and_then(|records| versions.interval_change(&records, self.code));

        match change {
            None => versions.are_available(),
            Some(InputChange::Loaded) => !self.inputs().may_reload_purged_rows(),
            Some(InputChange::Ambiguous) => false,
        }
    }

    /// Whether late rows are still expected for `interval`.
    pub(crate) fn is_in_lookback(&self, interval: Interval, now: i64) -> bool {
        let last_complete = interval.unit.last_complete(now, self.pipeline.zone());
        self.pipeline
            .lookback
            .is_some_and(|count| interval >= last_complete.earlier_by(count.get()))
    }

    /// The intervals that are complete in all outputs, with their code. If the outputs disagree, it
    /// is an older one.
    pub(crate) fn loaded_intervals(&self) -> impl Iterator<Item = (Interval, Fingerprint)> {
        let first = self
            .tracked()
            .next()
            .and_then(|first| first.writer.as_ref());
        first
            .into_iter()
            .flat_map(|writer| writer.intervals.iter())
            .filter(|(interval, _)| Some(interval.unit) == self.pipeline.interval)
            .filter_map(|(interval, load)| {
                let mut code = load.code;
                for output in self.tracked().skip(1) {
                    let record = output.record(Some(*interval))?;
                    if record.code != self.code {
                        code = record.code;
                    }
                }
                Some((*interval, code))
            })
    }

    /// The intervals of any unit that any output has recorded, even if their rows are gone, or
    /// the scenario may have had another name.
    pub(crate) fn recorded_intervals(&self) -> BTreeSet<Interval> {
        // A set is built much faster from sorted runs than by inserting each element.
        let mut intervals: Vec<Interval> = Vec::new();
        for output in self.tracked() {
            if let Some(state) = &output.stored.state {
                intervals.extend(state.recorded_intervals(&output.spec));
            }
        }
        intervals.into_iter().collect()
    }

    /// Whether a full refresh could delete rows that are not of the
    /// [recorded intervals](Self::recorded_intervals), for example because the state was lost.
    pub(crate) fn has_unrecorded_rows(&self) -> bool {
        self.tracked().any(|output| {
            let OutputState {
                sink, spec, stored, ..
            } = output;
            let location = sink.dataset_location();
            let is_shared = !is_interval_template(&location.path);
            let is_untracked = stored
                .state
                .as_ref()
                .is_none_or(|state| state.has_untracked_rows || state.has_foreign_intervals(spec));
            sink.mode.is_incremental() && is_shared && stored.has_rows && is_untracked
        })
    }

    /// The fingerprint of the current code.
    pub(crate) fn code(&self) -> Fingerprint {
        self.code
    }

    /// Whether the state of a source tells which intervals its commits affect.
    pub(crate) fn has_upstream(&self) -> bool {
        self.inputs().has_upstream()
    }

    /// The time until which the stored upstream intervals can be complete. It is before `now` if one
    /// of them is still in progress. Both are Unix timestamps in seconds.
    pub(crate) fn inputs_complete_until(&self, now: i64) -> i64 {
        let unit = self.pipeline.interval;
        unit.map_or(now, |unit| self.inputs().complete_until(unit, now))
    }

    /// The loaded intervals whose inputs have changed, whatever their code is. Checking local files
    /// takes system calls for each interval, so before `checks_files_since`, it only compares states.
    pub(crate) fn changed_intervals(
        &self,
        checks_files_since: Option<Interval>,
    ) -> BTreeMap<Interval, InputChange> {
        let may_have_changed = self.inputs().change_filter(checks_files_since);
        let candidates: BTreeSet<Interval> = self
            .tracked()
            .filter_map(|output| output.writer.as_ref())
            .flat_map(|writer| writer.intervals.iter())
            .filter(|(interval, _)| Some(interval.unit) == self.pipeline.interval)
            .filter(|(interval, load)| may_have_changed(**interval, load))
            .map(|(interval, _)| *interval)
            .collect();

        let change = |interval: Interval| {
            let records = self.records(Some(interval))?;
            let versions = self.inputs().versions(Some(interval));
            Some((interval, versions.interval_change(&records, self.code)?))
        };
        candidates.into_iter().filter_map(change).collect()
    }

    /// Whether `interval` can depend on the upstream interval with the period `written`.
    pub(crate) fn depends_on(&self, interval: Interval, written: Period) -> bool {
        let zone = self.pipeline.zone();
        let read = interval.period(zone);
        let first_written = interval.unit.containing_in(written.start, zone);

        written.overlaps(read)
            || written.start < read.start && self.inputs().reads_earlier_intervals()
            || written.start >= read.end && self.inputs().reads_ahead(interval, first_written)
    }

    /// The upstream intervals within the `reading` ones that are not loaded, by scenario.
    pub(crate) fn missing_upstream_intervals(
        &self,
        reading: &BTreeSet<Interval>,
    ) -> BTreeMap<String, BTreeSet<Interval>> {
        let sinks = self.pipeline.upstream_sinks.iter();
        let current: BTreeSet<&str> = sinks.map(|(_, sink)| sink.scenario.as_str()).collect();
        self.inputs().missing_upstream_intervals(reading, &current)
    }

    /// The versions that [`Self::status`] has compared for a scenario without intervals. `None` if
    /// it has not needed them.
    pub(crate) fn observed_inputs(&self) -> Option<InputVersions> {
        Some(self.inputs.get()?.versions(None))
    }

    fn inputs(&self) -> &ScenarioInputs<'a> {
        self.inputs
            .get_or_init(|| ScenarioInputs::observe(self.pipeline, self.options))
    }

    /// The load of each output. `None` if one of them lacks it.
    fn records(&self, interval: Option<Interval>) -> Option<Vec<LoadRecord>> {
        self.tracked()
            .map(|output| output.record(interval))
            .collect()
    }

    /// The outputs that determine the status. Intervals may share one quarantine file, and users may
    /// truncate a quarantine, so it does not count for them unless there is no other sink.
    fn tracked(&self) -> impl Iterator<Item = &OutputState<'a>> {
        let is_data = |output: &OutputState<'_>| output.sink.route != RowRoute::Invalid;
        let tracks_all = self.pipeline.interval.is_none() || !self.outputs.iter().any(is_data);
        self.outputs
            .iter()
            .filter(move |output| tracks_all || is_data(output))
    }
}
