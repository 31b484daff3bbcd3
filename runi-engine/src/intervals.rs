//! Completion markers, which record the finished intervals (hours, days or months) of a scenario.
//!
//! After committing an interval, a run writes a marker next to each of its outputs. Every node
//! therefore sees the same missing intervals, and deleting a table makes its intervals missing
//! again. Before a completed interval is rerun, a second marker retracts the first. If a run is
//! killed before it writes its markers, the interval runs again, which is idempotent.

use crate::error::EngineError;
use crate::run::{RunOptions, scenario_digest, writer_id};
use runi_io::StorageError;
use runi_io::connector::{IntervalCompletion, StateTarget, parse_marker};
use runi_model::interval::Interval;
use runi_model::ir::{DataLocation, Pipeline, RowRoute, SinkNode};
use std::collections::BTreeMap;

/// Replaces the code digest in a retraction marker. It sorts after every digest.
const RETRACTED: &str = "undone";

/// The markers of a scenario with `@interval`.
#[derive(Debug)]
pub struct IntervalMarkers<'a> {
    options: &'a RunOptions,
    /// The marker location and writer ID of each output.
    locations: Vec<(DataLocation, String)>,
    code: String,
}

impl<'a> IntervalMarkers<'a> {
    /// Locates the markers of `pipeline`, which must not be bound to an interval with
    /// [`Pipeline::during`].
    #[must_use]
    pub fn new(pipeline: &Pipeline, options: &'a RunOptions) -> Self {
        // Users may truncate a quarantine, so it only counts if there is no other sink.
        let has_rows = pipeline
            .sinks
            .iter()
            .any(|sink| sink.route != RowRoute::Invalid);
        let sinks = pipeline
            .sinks
            .iter()
            .filter(|sink| sink.route != RowRoute::Invalid || !has_rows);

        let writer_id = writer_id(&options.project, pipeline);
        let locate = |sink: &SinkNode| {
            let location = options.connectors.written(&sink.location);
            let parent = marker_location(sink, location.clone());
            // Several sinks can write to one directory.
            let rest = location
                .path
                .strip_prefix(&parent.path)
                .unwrap_or(&location.path);
            (parent, format!("{writer_id}\0{rest}"))
        };
        let locations = sinks.map(locate).collect();

        let code = scenario_digest(pipeline)
            .trim_start_matches("blake3:")
            .chars()
            .take(12)
            .collect();
        Self {
            options,
            locations,
            code,
        }
    }

    /// A prefix of the current digest of the scenario and its contracts.
    #[must_use]
    pub fn code(&self) -> &str {
        &self.code
    }

    /// Returns the intervals that are complete in every output, each with its latest run.
    ///
    /// # Errors
    ///
    /// If an output location cannot be read.
    pub fn read(&self) -> Result<BTreeMap<Interval, IntervalCompletion>, EngineError> {
        let mut common: Option<BTreeMap<Interval, IntervalCompletion>> = None;
        for target in self.targets() {
            let Some(store) = self.options.connectors.get(target.location)?.markers() else {
                return Ok(BTreeMap::new());
            };
            let markers = store.markers(&target)?;
            if !markers.is_empty() && !self.options.rerun.repeats_intervals() {
                store.verify_markers(&target)?;
            }

            let mut found: Vec<(Interval, IntervalCompletion)> = markers
                .iter()
                .filter_map(|marker| parse_marker(marker))
                .collect();
            found.sort();
            // Of several markers, the map keeps the last one.
            let mut found: BTreeMap<Interval, IntervalCompletion> = found.into_iter().collect();
            found.retain(|_, done| done.code != RETRACTED);

            if let Some(mut earlier) = common {
                found.retain(|interval, done| {
                    let Some(other) = earlier.remove(interval) else {
                        return false;
                    };
                    *done = other.max(done.clone());
                    true
                });
            }

            common = Some(found);
        }
        Ok(common.unwrap_or_default())
    }

    /// Marks an interval as missing until its next run commits, so that a rerun that is killed
    /// halfway does not go unnoticed.
    ///
    /// # Errors
    ///
    /// If an output location cannot be written.
    pub fn retract(
        &self,
        interval: Interval,
        done: &IntervalCompletion,
    ) -> Result<(), EngineError> {
        Ok(self.write(&format!("{interval}_{}_{RETRACTED}", done.run_id))?)
    }

    /// Records that a run has committed an interval.
    ///
    /// # Errors
    /// When the location of an output cannot be written.
    pub fn add(&self, interval: &str, run_id: &str) -> Result<(), EngineError> {
        self.write(&format!("{interval}_{run_id}_{}", self.code))
            .map_err(|error| EngineError::Storage(StorageError::NotLogged {
                done: "the outputs of the run are published",
                what: "the completion marker of its interval",
                next: "the interval counts as missing, and adds no row twice when it runs again",
                error: Box::new(error),
            }))
    }

    fn write(&self, marker: &str) -> Result<(), StorageError> {
        for target in self.targets() {
            if let Some(store) = self.options.connectors.get(target.location)?.markers() {
                store.add_marker(&target, marker)?;
            }
        }
        Ok(())
    }

    fn targets(&self) -> impl Iterator<Item = StateTarget<'_>> {
        self.locations
            .iter()
            .map(|(location, writer_id)| StateTarget {
                root: &self.options.root,
                location,
                writer_id,
            })
    }
}

/// The table or directory that contains the rows of all intervals.
fn marker_location(sink: &SinkNode, location: DataLocation) -> DataLocation {
    let fixed = location.path.split("${").next().unwrap_or_default();
    let is_directory = location.format.is_versioned() || !sink.partition.is_empty();
    if location.format.is_database() || is_directory && fixed == location.path {
        return location;
    }
    let directory = fixed
        .rfind('/')
        .and_then(|at| fixed.get(..=at))
        .unwrap_or("./");
    DataLocation::new(directory, location.format.clone())
}
