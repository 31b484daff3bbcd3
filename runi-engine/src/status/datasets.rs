//! Describes the datasets and the intervals of a scenario, for listings.

use super::{OutputState, ScenarioState, StaleReason};
use crate::error::EngineError;
use crate::run::datasets::{split_writer_id, writer_id};
use runi_io::ErrorCategory;
use runi_io::connector::StateTarget;
use runi_io::dataset::RowIntegrity;
use runi_model::interval::Interval;
use runi_model::ir::RowRoute;
use serde::Serialize;

/// The dataset of one sink.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DatasetSummary {
    /// The name of the sink.
    pub name: String,
    /// The path or address after the environment's redirect.
    pub location: String,
    /// `None` if the connector cannot count them.
    pub rows: Option<u64>,
    /// Whether earlier code has loaded an interval, or rows that an incremental load has kept.
    pub has_rows_of_older_code: bool,
    /// The slugs of the other scenarios that have loaded rows into it.
    pub other_writers: Vec<String>,
}

/// A scenario that has loaded rows into a dataset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DatasetWriter<'a> {
    pub workspace: &'a str,
    pub environment: &'a str,
    /// Its slug at that time.
    pub scenario: &'a str,
}

/// Consecutive intervals that were produced by the same code, or that are all missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct IntervalSpan {
    pub scenario: String,
    pub first: Interval,
    pub last: Interval,
    /// The fingerprint of the code. `None` if the intervals are missing.
    pub code: Option<String>,
    /// Whether the scenario still has this code.
    pub is_current: bool,
}

impl ScenarioState<'_> {
    /// Describes the dataset of each sink. Counting its rows can take a scan.
    ///
    /// # Errors
    /// If a dataset exists but cannot be read.
    pub fn datasets(&self) -> Result<Vec<DatasetSummary>, EngineError> {
        self.outputs
            .iter()
            .map(|output| self.summarize(output))
            .collect()
    }

    /// The location of each dataset from which a full refresh would drop columns that its sink does
    /// not write, and these columns.
    ///
    /// # Errors
    /// If a dataset cannot be read.
    pub fn dropped_columns(&self) -> Result<Vec<(String, Vec<String>)>, EngineError> {
        let connectors = &self.options.connectors;
        let mut dropped = Vec::new();
        for output in &self.outputs {
            // A quarantine has its own columns, not those of its sink.
            if output.sink.route == RowRoute::Invalid {
                continue;
            }

            let location = connectors.written(&output.sink.location);
            let target = StateTarget {
                root: &self.options.root,
                location: &location,
            };
            let Some(store) = connectors.get(&location)?.state() else {
                continue;
            };

            let mut columns = store.replaced_columns(&target)?;
            columns.retain(|name| output.sink.columns.iter().all(|it| it.name != *name));
            if !columns.is_empty() {
                dropped.push((location.path.clone(), columns));
            }
        }
        Ok(dropped)
    }

    fn summarize(&self, output: &OutputState<'_>) -> Result<DatasetSummary, EngineError> {
        let connectors = &self.options.connectors;
        let location = connectors.written(&output.sink.location);
        let target = StateTarget {
            root: &self.options.root,
            location: &location,
        };
        let store = connectors.get(&location)?.state();
        let is_file = !location.format.is_table();
        let rows = match store.map(|store| store.count_rows(&target)).transpose() {
            // Another tool has written a file that cannot be parsed, and a run would replace it.
            Err(error) if is_file && error.category() != ErrorCategory::Environment => None,
            rows => rows?,
        };

        let has_rows_of_older_code = output.writer.as_ref().is_some_and(|writer| {
            let mut loads = writer.intervals.values();
            writer.has_rows_of_older_code() || loads.any(|load| load.code != self.code)
        });

        let id = writer_id(&self.options.project, self.pipeline);
        let writers = output.stored.state.iter().flat_map(|state| &state.writers);
        let other_writers = writers
            .filter(|(other, writer)| **other != id && !writer.scenario.is_empty())
            .map(|(_, writer)| writer.scenario.clone())
            .collect();

        Ok(DatasetSummary {
            name: output.sink.name.clone(),
            location: location.path,
            rows,
            has_rows_of_older_code,
            other_writers,
        })
    }

    /// The writers that the datasets of the sinks record, from any workspace or environment.
    pub fn writers(&self) -> impl Iterator<Item = DatasetWriter<'_>> {
        let states = self.outputs.iter().flat_map(|it| &it.stored.state);
        let ids = states.flat_map(|state| state.writers.keys());

        ids.filter_map(|id| split_writer_id(id))
            .map(|[workspace, environment, scenario]| DatasetWriter {
                workspace,
                environment,
                scenario,
            })
    }

    /// Whether the outputs record their loads. Otherwise, no load does not mean that there are no rows.
    #[must_use]
    pub fn records_loads(&self) -> bool {
        !self.outputs.is_empty() && self.tracked().all(|output| output.writer.is_some())
    }

    /// Whether an output of a scenario without intervals was deleted or emptied.
    #[must_use]
    pub fn has_missing_output(&self) -> bool {
        let is_missing = |output: &OutputState<'_>| {
            let lacks_load = output.writer.is_some() && output.record(None).is_none();
            let is_emptied = output.stored.integrity == RowIntegrity::Emptied;
            !output.stored.has_rows && (lacks_load || is_emptied)
        };
        self.pipeline.interval.is_none() && self.data_outputs().into_iter().any(is_missing)
    }

    /// Whether the latest load, or that of the newest interval, ran other code than the pipeline has.
    #[must_use]
    pub fn has_load_of_other_code(&self) -> bool {
        let newest = self.loaded_intervals().map(|(interval, _)| interval).max();
        let mut loads = self.tracked().filter_map(|output| output.record(newest));
        loads.any(|load| load.code != self.code)
    }

    /// Which output another tool has changed. Unlike [`Self::status`], it does not look at the
    /// inputs, whose changes would take precedence. Of several intervals, it verifies the newest.
    ///
    /// # Errors
    /// If the rows of an output cannot be verified.
    pub fn modified_output(&self) -> Result<Option<StaleReason>, EngineError> {
        let newest = self.loaded_intervals().map(|(interval, _)| interval).max();
        if self.has_missing_output() || (self.pipeline.interval.is_some() && newest.is_none()) {
            return Ok(None);
        }

        for output in self.data_outputs() {
            // The checksum of a database table takes a full scan, whose locks can fail a run.
            let is_verified = !output.sink.location.format.is_database();
            if (newest.is_none() && output.is_modified())
                || (is_verified && output.has_external_changes(newest, self.options)?)
            {
                return Ok(Some(StaleReason::OutputModified(output.sink.name.clone())));
            }
        }
        Ok(None)
    }

    /// The outputs other than quarantines, which users may truncate or delete.
    fn data_outputs(&self) -> Vec<&OutputState<'_>> {
        let outputs = self.outputs.iter();
        outputs
            .filter(|output| output.sink.route != RowRoute::Invalid)
            .collect()
    }

    /// Lists the completed intervals and the gaps between them.
    #[must_use]
    pub fn spans(&self) -> Vec<IntervalSpan> {
        let mut spans: Vec<IntervalSpan> = Vec::new();
        for (interval, code) in self.loaded_intervals() {
            let span = IntervalSpan {
                scenario: self.pipeline.slug.clone(),
                first: interval,
                last: interval,
                code: Some(code.to_string()),
                is_current: code == self.code,
            };

            match spans.last_mut() {
                Some(before) if before.last.next() != interval => {
                    let gap = IntervalSpan {
                        scenario: span.scenario.clone(),
                        first: before.last.next(),
                        last: interval.previous(),
                        code: None,
                        is_current: false,
                    };
                    spans.extend([gap, span]);
                }
                Some(before) if before.code == span.code => before.last = interval,
                _ => spans.push(span),
            }
        }
        spans
    }
}
