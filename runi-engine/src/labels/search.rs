//! Finds the stored rows that a location reads, in the current environment or its bases.

use super::dataset::{DatasetRead, DatasetRows};
use super::paths::{indirect_datasets, own_dataset};
use super::stored_rows::{StoredRows, UNKNOWN_WRITER};
use crate::run::RunOptions;
use runi_io::connector::OutputRedirect;
use runi_io::dataset::DatasetLayout;
use runi_io::{ErrorCategory, StorageError};
use runi_model::diagnostics::run::{STATE_UNREADABLE, STORED_LABEL_LOST};
use runi_model::ir::{DataLocation, UpstreamSink, is_bucket, is_interval_template};
use runi_model::location_pattern::is_same_location;
use std::io::ErrorKind;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lookup {
    /// Takes one read, but also finds the state of rows that are gone.
    StateOnly,
    ExistingRows,
}

/// Finds the stored rows that a source reads.
pub(super) struct RowSearch<'a> {
    pub(super) location: &'a DataLocation,
    /// The paths of the datasets that it reads under another path.
    pub(super) datasets: &'a [String],
    pub(super) sinks: &'a [UpstreamSink],
    /// See [`FoundRows::is_written`].
    pub(super) is_written: bool,
    pub(super) is_previous_output: bool,
    pub(super) options: &'a RunOptions,
}

impl<'a> RowSearch<'a> {
    /// A search for the dataset at exactly this location.
    pub(super) fn of_dataset(location: &'a DataLocation, options: &'a RunOptions) -> Self {
        Self {
            location,
            datasets: &[],
            sinks: &[],
            is_written: true,
            is_previous_output: false,
            options,
        }
    }

    pub(super) fn find(&self, lookup: Lookup) -> Result<FoundRows, StorageError> {
        let (location, datasets) = (self.location, self.datasets);
        let is_on_web = location.scheme().is_some() && !is_bucket(&location.path);
        if is_on_web && !location.format.is_database() {
            return Ok(FoundRows::default());
        }

        // The files of intervals share one state, but a database may have one for each table.
        let has_own_state =
            location.format.is_database() || !datasets.iter().any(|it| is_interval_template(it));
        let own = own_dataset(location)
            .filter(|own| has_own_state && !datasets.iter().any(|it| is_same_location(it, own)));

        let mut found = FoundRows {
            is_written: self.is_written,
            ..FoundRows::default()
        };
        for path in own.iter().chain(datasets) {
            let rows = self.read_first_copy(path, lookup, &mut found)?;
            found.rows.extend(rows.into_iter().flatten());
        }

        for path in indirect_datasets(location, self.options)? {
            let mut known = own.iter().chain(datasets);
            if known.any(|known| is_same_location(known, &path)) {
                continue;
            }

            // The source reads only a part of such a dataset, which its loads do not describe.
            let rows = self.read_first_copy(&path, lookup, &mut found)?;
            let rows = rows.into_iter().flatten();
            found.rows.extend(rows.map(|rows| StoredRows {
                loads: Vec::new(),
                validation: None,
                ..rows
            }));
        }
        Ok(found)
    }

    /// Reads the copy of a dataset that the source would, in the order of
    /// `Connectors::read_locations`.
    fn read_first_copy(
        &self,
        path: &str,
        lookup: Lookup,
        found: &mut FoundRows,
    ) -> Result<Option<Vec<StoredRows>>, StorageError> {
        let declared = self.dataset(path);
        let connectors = &self.options.connectors;
        let layers = connectors.outputs().into_iter();
        let layers = layers.flat_map(OutputRedirect::layers);
        let mut copies = layers.filter_map(|layer| declared.redirected(layer));

        if self.is_previous_output && connectors.own_copy(self.location).is_some() {
            let own = copies.next();
            return found.read(own.as_ref().unwrap_or(&declared), lookup);
        }

        for copy in copies {
            if let Some(rows) = found.read(&copy, Lookup::ExistingRows)? {
                return Ok(Some(rows));
            }
        }
        found.read(&declared, lookup)
    }

    fn dataset(&self, path: &str) -> DatasetRead<'_> {
        let mut writers: Vec<&UpstreamSink> = self.sinks.iter().collect();
        writers.retain(|sink| is_same_location(&sink.path, path));

        // The path may lead there through a link.
        let resolve = |path: &str| self.options.root.join(path).canonicalize().ok();
        if writers.is_empty() && !self.sinks.is_empty() {
            let target = resolve(path);
            let sinks = self.sinks.iter();
            writers.extend(sinks.filter(|sink| target.is_some() && resolve(&sink.path) == target));
        }

        DatasetRead {
            search: self,
            location: self.location.with_template(Some(path)),
            source: self.location.clone(),
            writers,
        }
    }
}

/// A dataset whose rows have unknown labels.
pub(super) struct LostState {
    pub(super) path: String,
    /// The slug of a scenario that writes it, if the workspace has one.
    pub(super) writer: Option<String>,
}

/// The result of looking for the states of a location.
#[derive(Default)]
pub(super) struct FoundRows {
    pub(super) rows: Vec<StoredRows>,
    /// Why the user may not read one of the states.
    denial: Option<StorageError>,
    /// A dataset that has rows, but whose state is damaged or missing.
    pub(super) lost: Option<LostState>,
    /// The path of a Delta table whose data files the source names, and may have sensitive values.
    sensitive_table: Option<String>,
    /// Whether a scenario of the workspace writes the location.
    is_written: bool,
}

impl FoundRows {
    /// Ignores a lost state, which must not stand in the way of an erasure.
    pub(super) fn into_layouts(
        mut self,
        location: &DataLocation,
    ) -> Result<Vec<DatasetLayout>, StorageError> {
        self.lost = None;
        self.sensitive_table = None;
        let rows = self.rows_or_denial(location)?.into_iter();
        Ok(rows.map(|rows| rows.layout).collect())
    }

    /// A denial is only an error if the reader [`needs_state_access`].
    pub(super) fn rows_or_denial(
        self,
        location: &DataLocation,
    ) -> Result<Vec<StoredRows>, StorageError> {
        if let Some(table) = self.sensitive_table {
            return Err(StorageError::External {
                code: STORED_LABEL_LOST.id,
                category: ErrorCategory::Data,
                message: format!(
                    "`{}` is part of the Delta table `{table}`, whose data files may have sensitive \
                     values without their labels; name the table instead, with `type=delta` in a \
                     source, or move a file that does not belong to the table out of its directory",
                    location.path
                ),
            });
        }

        if let Some(LostState { path, writer }) = self.lost {
            let writer = writer.as_deref().unwrap_or(UNKNOWN_WRITER);
            return Err(StorageError::External {
                code: STATE_UNREADABLE.id,
                category: ErrorCategory::Data,
                message: format!(
                    "the privacy labels of `{path}` are unknown, because its state is damaged, \
                     missing or from a later version of Runi; restore the state, keep its rows with \
                     `runi run {writer} --adopt`, or reload them with \
                     `runi run {writer} --full-refresh`"
                ),
            });
        }

        let is_dataset = needs_state_access(location, self.is_written);
        let Some(denial) = self.denial.filter(|_| is_dataset) else {
            return Ok(self.rows);
        };

        Err(state_denied(&location.path, &denial))
    }

    /// Like [`DatasetRead::rows`], but keeps a lost state or a denial for later. Returns `None` if
    /// there is no such dataset, or after a denial.
    fn read(
        &mut self,
        dataset: &DatasetRead<'_>,
        lookup: Lookup,
    ) -> Result<Option<Vec<StoredRows>>, StorageError> {
        // The labels of a table do not describe a data file, which may have other column names.
        if let Some(table) = dataset.as_delta_table()? {
            if table.may_have_sensitive_files()? {
                self.sensitive_table = Some(table.location.path);
            }
            return Ok(Some(Vec::new()));
        }

        let error = match dataset.rows(lookup) {
            Ok(DatasetRows::Absent) => return Ok(None),
            Ok(DatasetRows::Known(mut rows)) => {
                for found in &mut rows {
                    dataset.label_unmasked(found);
                }
                return Ok(Some(rows));
            }
            Ok(DatasetRows::Lost) => {
                self.lost = Some(LostState {
                    path: dataset.location.path.clone(),
                    writer: dataset.writers.first().map(|sink| sink.scenario.clone()),
                });
                return Ok(Some(Vec::new()));
            }
            Err(error) => error,
        };

        if !is_denial(&error) {
            return Err(error);
        }
        self.denial = Some(error);
        Ok(None)
    }
}

/// The error for a reader who may not read the state of the dataset at `path`.
pub(super) fn state_denied(path: &str, denial: &StorageError) -> StorageError {
    StorageError::External {
        code: STATE_UNREADABLE.id,
        category: ErrorCategory::Environment,
        message: format!(
            "the privacy labels of `{path}` are unknown: {denial}; give the reader access to the \
             state of this dataset"
        ),
    }
}

/// Whether the user lacks a permission.
pub(crate) fn is_denial(error: &StorageError) -> bool {
    matches!(error, StorageError::Io { source, .. } if source.kind() == ErrorKind::PermissionDenied)
}

/// Whether a reader needs access to the state at `location`: if a scenario of the workspace writes
/// it, or if a table's log names the state. Most other sources are no datasets, and their readers
/// have no access to the place for a state.
pub(crate) fn needs_state_access(location: &DataLocation, is_written: bool) -> bool {
    is_written || location.format.is_versioned()
}
