//! Reads the state of one dataset, and tells a lost state from a dataset that does not exist.

use super::intervals::outputs_of_intervals;
use super::paths::{has_remote_log, probe_store};
use super::search::{Lookup, RowSearch, is_denial, state_denied};
use super::stored_rows::{RowsKind, StoredRows};
use crate::run::stream_layouts;
use runi_io::StorageError;
use runi_io::connector::{Connector, OutputRedirect, STATE_DIRECTORY, StateTarget, StoredState};
use runi_io::dataset::{DatasetLayout, DatasetState, RowIntegrity};
use runi_io::source::DELTA_LOG;
use runi_model::glob::trim_path;
use runi_model::interval::Interval;
use runi_model::ir::{DataLocation, StorageFormat, UpstreamSink, is_bucket, is_interval_template};

/// What the state of one dataset says.
pub(super) enum DatasetRows {
    /// There is no such dataset.
    Absent,
    /// It has rows, and had a state or needs one.
    Lost,
    Known(Vec<StoredRows>),
}

/// One dataset that a source reads.
pub(super) struct DatasetRead<'a> {
    pub(super) search: &'a RowSearch<'a>,
    pub(super) location: DataLocation,
    /// The location of the source, in the same environment.
    pub(super) source: DataLocation,
    /// The sinks that write exactly this dataset.
    pub(super) writers: Vec<&'a UpstreamSink>,
}

impl DatasetRead<'_> {
    /// An environment's own copy of the dataset.
    pub(super) fn redirected(&self, outputs: &OutputRedirect) -> Option<Self> {
        let location = outputs.of(&self.location);

        (location != self.location).then(|| Self {
            search: self.search,
            location,
            source: outputs.of(&self.source),
            writers: self.writers.clone(),
        })
    }

    /// The Delta table at its path, if the source reads Parquet files.
    pub(super) fn as_delta_table(&self) -> Result<Option<Self>, StorageError> {
        let reads_parquet = matches!(self.location.format, StorageFormat::Parquet { .. });
        let is_table = reads_parquet && self.has_delta_log()?;

        Ok(is_table.then(|| Self {
            search: self.search,
            location: DataLocation::new(trim_path(&self.location.path), StorageFormat::Delta),
            source: self.source.clone(),
            writers: self.writers.clone(),
        }))
    }

    fn has_delta_log(&self) -> Result<bool, StorageError> {
        let (path, options) = (&self.location.path, self.search.options);
        if is_bucket(path) {
            return has_remote_log(trim_path(path), &self.source, options);
        }
        Ok(options.root.join(path).join(DELTA_LOG).is_dir())
    }

    /// Whether the log of this Delta table is known to have no states.
    fn has_foreign_log(&self) -> bool {
        let (path, options) = (&self.location.path, self.search.options);
        if is_bucket(path) {
            let states = format!("{path}/{DELTA_LOG}/{STATE_DIRECTORY}");
            let has_states = probe_store(&states, &self.source, options, |store, states| {
                store.has_objects_below(states)
            });
            return has_states.is_ok_and(|exists| !exists);
        }

        let log = options.root.join(path).join(DELTA_LOG);
        let states = log.join(STATE_DIRECTORY);
        states.try_exists().is_ok_and(|exists| !exists)
    }

    /// Whether this Delta table has labels, had them until its rows were masked, or has lost them.
    pub(super) fn may_have_sensitive_files(&self) -> Result<bool, StorageError> {
        match self.rows(Lookup::StateOnly) {
            Ok(DatasetRows::Absent) => Ok(false),
            Ok(DatasetRows::Lost) => Ok(true),
            Ok(DatasetRows::Known(found)) => Ok(found.into_iter().any(|mut rows| {
                self.label_unmasked(&mut rows);
                let was_masked = rows.state.as_ref().is_some_and(DatasetState::was_masked);
                was_masked || rows.labeled_columns().count() > 0
            })),
            // Another tool's table has no labels, even if Runi cannot read its log.
            Err(_) if self.has_foreign_log() => Ok(false),
            Err(error) if is_denial(&error) => Err(state_denied(&self.location.path, &error)),
            Err(error) => Err(error),
        }
    }

    /// Whether only a state can tell which of its values are sensitive.
    fn needs_state(&self) -> bool {
        self.writers.iter().any(|sink| sink.is_sensitive)
    }

    /// Labels the columns that now come through a mask, but that were stored without it.
    pub(super) fn label_unmasked(&self, rows: &mut StoredRows) {
        // Any of the sinks may have written it under another path, such as that of another day.
        let sinks: Vec<&UpstreamSink> = if self.writers.is_empty() {
            self.search.sinks.iter().collect()
        } else {
            self.writers.clone()
        };

        for sink in sinks {
            rows.layout.label_unmasked(&sink.masked_labels);

            let masks = sink.masked_labels.iter();
            for (name, masked) in masks.filter(|(_, masked)| masked.upstream.is_some()) {
                let names = std::iter::once(name).chain(&masked.former_names);
                rows.masked_upstream.extend(names.cloned());
            }
        }
    }

    pub(super) fn rows(&self, lookup: Lookup) -> Result<DatasetRows, StorageError> {
        let (location, options) = (&self.location, self.search.options);
        let path = &location.path;
        let connector = options.connectors.get(location).ok();
        let Some(store) = connector.and_then(Connector::state) else {
            return Ok(DatasetRows::Absent);
        };

        if location.scheme().is_none() && !location.format.is_table() {
            let streams = stream_layouts(&options.root.join(path))?;
            let rows = |(writer, layout): (String, DatasetLayout)| {
                StoredRows::new(path, layout, &writer, RowsKind::SeparateOutputs)
            };
            if !streams.is_empty() {
                return Ok(DatasetRows::Known(streams.into_iter().map(rows).collect()));
            }
        }

        let target = StateTarget {
            root: &options.root,
            location,
        };
        // A state is committed after its rows, so it is also read after they are listed.
        let outputs = self.interval_outputs()?;
        let rows_of = |state| StoredRows::of_state(path, state, &outputs);
        // Views and copies have the tags of a table too, so these only count if a sink writes it.
        // The same goes for the names of the files in partitions.
        let is_own_directory =
            !self.writers.is_empty() && !location.format.is_table() && !is_interval_template(path);
        let trusts_tags =
            self.search.is_written && (location.format.is_database() || is_own_directory);
        if lookup == Lookup::StateOnly {
            match store.read_state(&target)? {
                StoredState::Absent if !trusts_tags && !self.needs_state() => {
                    return Ok(DatasetRows::Absent);
                }
                // Only the rows show whether a restore has undone a mask.
                StoredState::Found(state) if !state.was_masked() => {
                    return Ok(DatasetRows::Known(rows_of(*state)));
                }
                _ => {}
            }
        }

        let stored = store.load(&target)?.with_restored_labels();
        let has_rows = stored.has_rows || !outputs.is_empty();
        if stored.state.is_none() && has_rows {
            let is_lost = self.needs_state()
                || trusts_tags && stored.has_lost_state()
                || matches!(store.read_state(&target)?, StoredState::Lost);
            if is_lost {
                return Ok(DatasetRows::Lost);
            }
        }

        let has_outdated_rows = stored
            .state
            .iter()
            .any(|state| !state.label_pending.is_empty());
        if has_rows || has_outdated_rows {
            return Ok(DatasetRows::Known(
                stored.state.map(rows_of).unwrap_or_default(),
            ));
        }
        let exists = stored.state.is_some() && stored.integrity != RowIntegrity::Emptied;
        Ok(if exists {
            DatasetRows::Known(Vec::new())
        } else {
            DatasetRows::Absent
        })
    }

    /// For each file or table of an interval that the source reads, the intervals that have its path.
    /// Empty unless the dataset [needs a state](Self::needs_state).
    fn interval_outputs(&self) -> Result<Vec<Vec<Interval>>, StorageError> {
        let (source, options) = (&self.source, self.search.options);
        let template = &self.location.path;
        if !self.needs_state() || !is_interval_template(template) || source.format.is_database() {
            return Ok(Vec::new());
        }
        outputs_of_intervals(template, source, options)
    }
}
