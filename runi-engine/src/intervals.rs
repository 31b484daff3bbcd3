//! Which hours, days or months of a scenario are done.
//!
//! A run that has published an interval leaves a marker beside each of its outputs. So every
//! machine finds the same intervals missing, and those of a deleted table are missing again. Before
//! a done interval runs again, another marker takes the first one back. If a run is killed before
//! its markers, the interval runs again, which adds no row twice.

use crate::error::EngineError;
use crate::run::{RunOptions, scenario_digest, writer_id};
use runi_io::StorageError;
use runi_io::connector::{IntervalCompletion, StateTarget, parse_marker};
use runi_model::interval::Interval;
use runi_model::ir::{DataLocation, Pipeline, RowRoute, SinkNode};
use std::collections::BTreeMap;

/// Stands in place of the code in a marker that takes another one back. It sorts after each code.
const UNDONE: &str = "undone";

/// The markers of a scenario with `@interval`.
#[derive(Debug)]
pub struct IntervalMarkers<'a> {
    options: &'a RunOptions,
    /// Each with the name of its markers.
    places: Vec<(DataLocation, String)>,
    code: String,
}

impl<'a> IntervalMarkers<'a> {
    /// `pipeline` is the one for all intervals, not that of [`Pipeline::during`].
    #[must_use]
    pub fn of(pipeline: &Pipeline, options: &'a RunOptions) -> Self {
        // People may empty a quarantine.
        let has_rows = pipeline
            .sinks
            .iter()
            .any(|sink| sink.route != RowRoute::Invalid);
        let sinks = pipeline
            .sinks
            .iter()
            .filter(|sink| sink.route != RowRoute::Invalid || !has_rows);

        let writer_id = writer_id(&options.project, pipeline);
        let place = |sink: &SinkNode| {
            let location = options.connectors.written(&sink.location);
            let place = place(sink, location.clone());
            // Several sinks can write to one directory.
            let rest = location
                .path
                .strip_prefix(&place.path)
                .unwrap_or(&location.path);
            (place, format!("{writer_id}\0{rest}"))
        };
        let places = sinks.map(place).collect();

        let code = scenario_digest(pipeline)
            .trim_start_matches("blake3:")
            .chars()
            .take(12)
            .collect();
        Self {
            options,
            places,
            code,
        }
    }

    /// The start of the digest of the scenario and its contracts, as they are now.
    #[must_use]
    pub fn code(&self) -> &str {
        &self.code
    }

    /// The intervals that all outputs have, each with its last run.
    ///
    /// # Errors
    /// When the location of an output cannot be read.
    pub fn read(&self) -> Result<BTreeMap<Interval, IntervalCompletion>, EngineError> {
        let mut common: Option<BTreeMap<Interval, IntervalCompletion>> = None;
        for target in self.targets() {
            let Some(store) = self.options.connectors.get(target.location)?.markers() else {
                return Ok(BTreeMap::new());
            };
            let markers = store.markers(&target)?;
            if !markers.is_empty() && !self.options.rerun.is_requested() {
                store.verify_markers(&target)?;
            }

            let mut found: Vec<(Interval, IntervalCompletion)> = markers
                .iter()
                .filter_map(|marker| parse_marker(marker))
                .collect();
            found.sort();
            // Of several markers, the map keeps the last one.
            let mut found: BTreeMap<Interval, IntervalCompletion> = found.into_iter().collect();
            found.retain(|interval, done| {
                let other = common.as_mut().map(|common| common.remove(interval));
                let is_done = done.code != UNDONE && !matches!(other, Some(None));
                other
                    .flatten()
                    .into_iter()
                    .for_each(|other| *done = other.max(done.clone()));
                is_done
            });

            common = Some(found);
        }
        Ok(common.unwrap_or_default())
    }

    /// Makes an interval count as missing until its next run has published it. Otherwise, nobody
    /// would notice if that run were killed halfway.
    ///
    /// # Errors
    /// When the location of an output cannot be written.
    pub fn take_back(
        &self,
        interval: Interval,
        done: &IntervalCompletion,
    ) -> Result<(), EngineError> {
        Ok(self.write(&format!("{interval}_{}_{UNDONE}", done.run_id))?)
    }

    /// Records that a run has published an interval.
    ///
    /// # Errors
    /// When the location of an output cannot be written.
    pub fn add(&self, interval: &str, run_id: &str) -> Result<(), EngineError> {
        self.write(&format!("{interval}_{run_id}_{}", self.code))
            .map_err(|error| EngineError::Storage(StorageError::NotLogged {
                done: "the outputs of the run are published",
                what: "the note of its interval",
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
        self.places.iter().map(|(location, writer_id)| StateTarget {
            root: &self.options.root,
            location,
            writer_id,
        })
    }
}

/// The table or the directory that has the rows of all intervals.
fn place(sink: &SinkNode, location: DataLocation) -> DataLocation {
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
