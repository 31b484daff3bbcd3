//! The labels that stay with stored rows.
//!
//! The compiler knows the labels of today's code, but a dataset keeps the rows of earlier code. So
//! a run compares the state of each source with its contract, and a command that shows or copies
//! values asks for the [`sensitive_columns`].

use crate::error::EngineError;
use crate::lineage::{ColumnSchemes, InheritedSchemes};
use crate::run::datasets::dataset_spec;
use crate::run::{RunOptions, stream_layouts};
use runi_io::connector::{
    Connector, OutputRedirect, STATE_DIRECTORY, StateStore, StateTarget, StoredState,
};
use runi_io::dataset::{
    DatasetLayout, DatasetState, Fingerprint, LabelPendingIntervals, LoadRecord, Resolution,
    RowIntegrity, StoredColumn, ValidationRecord, WriterState,
};
use runi_io::source::local::{ListedPath, check_inside, display_path, list_paths};
use runi_io::source::{DELTA_LOG, ReadOptions, SourceSpec};
use runi_io::{ErrorCategory, StorageError};
use runi_model::contract::{Contract, Field, PrivacyLabel};
use runi_model::diagnostics::run::{STATE_UNREADABLE, STORED_LABEL_LOST};
use runi_model::glob::{is_glob, literal_prefix, parents, partitioned_directory, trim_path};
use runi_model::interval::Interval;
use runi_model::ir::{
    DataLocation, Pipeline, PipelineNode, RecordFormat, SinkNode, SourceColumnMatch, SourceNode,
    StorageFormat, UpstreamSink, is_bucket, is_interval_template,
};
use runi_model::location_pattern::is_same_location;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Stands for the slug in a suggested command.
const UNKNOWN_WRITER: &str = "SCENARIO";

/// The names of the columns whose stored values have labels, and of the fields of `contract` that
/// read them. `sinks` are those of the workspace whose rows the location includes, and `datasets`
/// are their paths.
///
/// # Errors
/// If a state cannot be read.
pub fn sensitive_columns(
    location: &DataLocation,
    datasets: &[String],
    sinks: &[UpstreamSink],
    contract: Option<&Contract>,
    options: &RunOptions,
) -> Result<BTreeSet<String>, EngineError> {
    let search = RowSearch {
        location,
        datasets,
        sinks,
        is_written: !sinks.is_empty(),
        is_previous_output: false,
        options,
    };
    let found = search.find(Lookup::StateOnly)?;

    let mut names = BTreeSet::new();
    for rows in found.rows_or_denial(location)? {
        for (position, column) in rows.labeled_columns() {
            let fields = contract.map(|it| {
                rows.matching(location)
                    .fields(&column.name, Some(position), it)
            });
            names.extend(fields.into_iter().flatten().map(|field| field.name.clone()));
            names.insert(column.name.clone());
        }
    }
    Ok(names)
}

/// The columns that the stored rows of a sink's dataset may have, including those that it no longer
/// writes. Empty if the format has no column names.
///
/// # Errors
/// If the state cannot be read.
pub fn stored_columns(
    location: &DataLocation,
    options: &RunOptions,
) -> Result<Vec<StoredColumn>, EngineError> {
    if !has_names(location) {
        return Ok(Vec::new());
    }

    let found = RowSearch::of_dataset(location, options).find(Lookup::StateOnly)?;
    let layouts = found.into_layouts(location)?.into_iter();
    Ok(layouts.flat_map(|layout| layout.columns).collect())
}

/// What the state of a sink's dataset says in the current environment, and not in its base.
pub(crate) struct OutputLayouts {
    /// The layouts of the rows that it has now.
    pub(crate) of_rows: Vec<DatasetLayout>,
    /// These include the layouts of rows that were deleted.
    pub(crate) recorded: Vec<DatasetLayout>,
}

/// Finds no layouts if the state is lost.
///
/// # Errors
/// If the state cannot be read.
pub(crate) fn output_layouts(
    location: &DataLocation,
    options: &RunOptions,
) -> Result<OutputLayouts, EngineError> {
    let search = RowSearch {
        is_previous_output: true,
        ..RowSearch::of_dataset(location, options)
    };

    Ok(OutputLayouts {
        of_rows: search.find(Lookup::ExistingRows)?.into_layouts(location)?,
        recorded: search.find(Lookup::StateOnly)?.into_layouts(location)?,
    })
}

/// The layouts of the rows that a source would read. Empty if their state is lost.
///
/// # Errors
/// If the state cannot be read.
pub(crate) fn source_layouts(
    location: &DataLocation,
    options: &RunOptions,
) -> Result<Vec<DatasetLayout>, EngineError> {
    let found = RowSearch::of_dataset(location, options).find(Lookup::ExistingRows)?;
    Ok(found.into_layouts(location)?)
}

/// What the states of their datasets say about the sources of a scenario.
#[derive(Debug, Clone, Default)]
pub(crate) struct StoredSources {
    /// The columns whose stored values have labels, by source. They include those that the contract
    /// does not read.
    pub(crate) labeled_columns: BTreeMap<String, Vec<String>>,
    /// The loads of the scenarios that have written them.
    pub(crate) loads: Vec<LoadRecord>,
    /// See [`DatasetSpec::upstream_code`](runi_io::dataset::DatasetSpec::upstream_code).
    pub(crate) upstream_code: BTreeSet<Fingerprint>,
    /// By source.
    pub(crate) states: BTreeMap<String, Vec<DatasetState>>,
    /// By source.
    pub(crate) validations: BTreeMap<String, ValidationRecord>,
    /// By source.
    pub(crate) incomplete_columns: BTreeMap<String, Vec<IncompleteColumn>>,
    pub(crate) hash_schemes: InheritedSchemes,
}

/// A column that is null in the rows that a dataset had before it was added.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub(crate) struct IncompleteColumn {
    pub(crate) name: String,
    /// The slug of a scenario that writes the dataset.
    pub(crate) writer: String,
}

/// Reads the state of each source, and checks that its contract has the labels of its stored rows.
///
/// # Errors
/// If a label would be lost, or a state cannot be read.
pub(crate) fn load_source_states(
    pipeline: &Pipeline,
    options: &RunOptions,
) -> Result<StoredSources, EngineError> {
    let mut sources = StoredSources::default();
    let mut schemes = BTreeMap::new();
    for (node, source) in pipeline.sources() {
        // A full refresh does not read the previous output.
        if source.previous && options.resolution == Resolution::FullRefresh {
            continue;
        }

        let check = SourceCheck {
            pipeline,
            node,
            source,
            options,
        };
        let mut found = check.find(Lookup::StateOnly)?;
        // A state can outlive its rows. That takes longer to find out, and rarely matters.
        if check.compare(&found).is_err() {
            found = check.find(Lookup::ExistingRows)?;
            check.compare(&found)?;
        }

        schemes.insert(node.id, check.hash_schemes(&found));

        let columns = found.iter().flat_map(StoredRows::labeled_columns);
        let names = columns.map(|(_, column)| column.name.clone()).collect();
        sources.labeled_columns.insert(node.name.clone(), names);
        if let Some(record) = found.iter().find_map(|rows| rows.validation.clone()) {
            sources.validations.insert(node.name.clone(), record);
        }
        let states = found.iter_mut().filter_map(|rows| rows.state.take());
        sources.states.insert(node.name.clone(), states.collect());
        let incomplete = found.iter().flat_map(StoredRows::incomplete_columns);
        sources
            .incomplete_columns
            .insert(node.name.clone(), incomplete.collect());
        if !source.previous {
            let code_versions = found.iter().flat_map(|rows| &rows.code_versions);
            sources.upstream_code.extend(code_versions);
        }
        sources
            .loads
            .extend(found.into_iter().flat_map(|rows| rows.loads));
    }

    schemes.extend(options.replayed_schemes.clone());
    sources.hash_schemes = InheritedSchemes::trace(pipeline, &schemes);
    Ok(sources)
}

struct SourceCheck<'a> {
    pipeline: &'a Pipeline,
    node: &'a PipelineNode,
    source: &'a SourceNode,
    options: &'a RunOptions,
}

impl SourceCheck<'_> {
    fn find(&self, lookup: Lookup) -> Result<Vec<StoredRows>, EngineError> {
        let (location, options) = (&self.source.location, self.options);
        let upstream = self.pipeline.sinks_read_by(self.node.id).cloned();
        let own = self.own_sinks().map(|sink| self.as_upstream(sink));
        let sinks: Vec<UpstreamSink> = upstream.chain(own).collect();

        let search = RowSearch {
            location,
            datasets: &self.pipeline.dataset_paths(self.node.id),
            sinks: &sinks,
            is_written: !sinks.is_empty() && !self.source.previous,
            is_previous_output: self.source.previous,
            options,
        };
        let found = search.find(lookup);
        let error = match found.and_then(|found| self.adopt(found).rows_or_denial(location)) {
            Ok(found) => return Ok(found),
            Err(error) => error,
        };

        // The source itself is probably unreadable too, and its error says more.
        let spec = SourceSpec {
            interrupt: &options.interrupt,
            is_previous_output: self.source.previous,
            ..SourceSpec::of(&self.node.name, location, self.contract(), &options.root)
        };
        match options.connectors.read(&spec, &ReadOptions::default()) {
            Err(StorageError::NoInput { .. }) => Ok(Vec::new()),
            Err(own) => Err(own.into()),
            Ok(_) => Err(error.into()),
        }
    }

    /// The sinks whose earlier output the source reads with `type=previous`.
    fn own_sinks(&self) -> impl Iterator<Item = &SinkNode> {
        let source = self.source;
        let sinks = self.pipeline.sinks.iter();
        sinks.filter(move |sink| source.previous && sink.location.path == source.location.path)
    }

    fn as_upstream(&self, sink: &SinkNode) -> UpstreamSink {
        let mut columns = sink.columns.iter();
        let is_sensitive =
            columns.any(|column| column.mask.is_some() || !sink.stored_labels(column).is_empty());

        UpstreamSink {
            scenario: self.pipeline.slug.clone(),
            path: sink.dataset_location().path,
            alternative_path: None,
            // A test provides the previous output without a state.
            is_sensitive: is_sensitive && self.options.recorded,
            masked_labels: sink.masked_labels(),
        }
    }

    /// Replaces a lost state of the previous output with the one that `--adopt` is about to commit.
    fn adopt(&self, mut found: FoundRows) -> FoundRows {
        if self.options.resolution != Resolution::Adopt || !self.source.previous {
            return found;
        }
        let Some(LostState { path, .. }) = found.lost.take() else {
            return found;
        };

        for sink in self.own_sinks() {
            let spec = dataset_spec(self.pipeline, sink, self.options);
            let mut layout = spec.layout.without_masks();
            layout.label_unmasked(&spec.masked_labels);

            let kind = RowsKind::of_path(&path);
            found
                .rows
                .push(StoredRows::new(&path, layout, &spec.scenario, kind));
        }
        found
    }

    fn contract(&self) -> Option<&Contract> {
        self.source.contract.as_ref().map(|bound| &bound.contract)
    }

    /// The hash schemes of the source's columns. Empty unless the workspace writes it, because an
    /// erasure takes the values of any other source as they are.
    fn hash_schemes(&self, found: &[StoredRows]) -> ColumnSchemes {
        let mut schemes = ColumnSchemes::new();
        if !self.source.previous && self.pipeline.sinks_read_by(self.node.id).next().is_none() {
            return schemes;
        }

        for rows in found.iter().filter(|rows| rows.is_read) {
            let matching = rows.matching(&self.source.location);
            for (position, column) in rows.layout.columns.iter().enumerate() {
                let stored = column.hash_schemes();
                if stored.is_empty() {
                    continue;
                }

                let names = match self.contract() {
                    Some(contract) => {
                        let fields = matching.fields(&column.name, Some(position), contract);
                        fields.into_iter().map(|field| field.name.clone()).collect()
                    }
                    None => vec![column.name.clone()],
                };
                for name in names {
                    schemes.entry(name).or_default().extend(&stored);
                }
            }
        }
        schemes
    }

    fn compare(&self, found: &[StoredRows]) -> Result<(), EngineError> {
        let Some(contract) = self.contract() else {
            return Ok(());
        };

        for rows in found {
            let matching = rows.matching(&self.source.location);
            let keeps = |field: &Field, label: &PrivacyLabel| {
                // A field that receives several columns can declare only one of their categories.
                let has_category = matching == SourceColumnMatch::Unknown
                    && matches!(label, PrivacyLabel::Pii(_))
                    && field.sensitivity.pii.is_some();
                has_category || contract.protects(field, label)
            };

            for (position, column) in rows.labeled_columns() {
                let fields = matching.fields(&column.name, Some(position), contract);
                for field in fields.into_iter().filter(|it| !self.is_exempt(it, column)) {
                    let mut labels = column.labels.iter();
                    if let Some(label) = labels.find(|label| !keeps(field, label)) {
                        return Err(EngineError::StoredLabelLost {
                            source_name: self.node.name.clone(),
                            what: format!(
                                "the stored values of `{}` in `{}` have the label `{label}`, which \
                                 `{}.{}` lacks",
                                column.name, rows.path, contract.name, field.name
                            ),
                            remedy: rows.remedy(column),
                        });
                    }
                }
            }
        }
        Ok(())
    }

    fn is_exempt(&self, field: &Field, column: &StoredColumn) -> bool {
        // A preview hides every sensitive column, whatever its labels are.
        let is_hidden = !self.options.recorded && self.node.sensitive.contains(&field.name);

        // This very run lowers the labels of the columns that it writes without a mask.
        let is_adopted = self.source.previous
            && self.options.resolution == Resolution::Adopt
            && self
                .own_sinks()
                .flat_map(|sink| &sink.columns)
                .any(|written| written.name == column.name && written.mask.is_none());

        is_hidden || is_adopted
    }
}

/// Whether the columns are matched by name, and not by position.
fn has_names(location: &DataLocation) -> bool {
    match location.record_format() {
        RecordFormat::Csv { header, .. } => header,
        RecordFormat::Shaped(layout) => layout.has_names,
        _ => true,
    }
}

/// A dataset whose rows have unknown labels.
struct LostState {
    path: String,
    /// The slug of a scenario that writes it, if the workspace has one.
    writer: Option<String>,
}

/// The result of looking for the states of a location.
#[derive(Default)]
struct FoundRows {
    rows: Vec<StoredRows>,
    /// Why the user may not read one of the states.
    denial: Option<StorageError>,
    /// A dataset that has rows, but whose state is damaged or missing.
    lost: Option<LostState>,
    /// The path of a Delta table whose data files the source names, and may have sensitive values.
    sensitive_table: Option<String>,
    /// Whether a scenario of the workspace writes the location.
    is_written: bool,
}

impl FoundRows {
    /// Ignores a lost state, which must not stand in the way of an erasure.
    fn into_layouts(mut self, location: &DataLocation) -> Result<Vec<DatasetLayout>, StorageError> {
        self.lost = None;
        self.sensitive_table = None;
        let rows = self.rows_or_denial(location)?.into_iter();
        Ok(rows.map(|rows| rows.layout).collect())
    }

    /// A denial is only an error if the reader [`needs_state_access`].
    fn rows_or_denial(self, location: &DataLocation) -> Result<Vec<StoredRows>, StorageError> {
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
fn state_denied(path: &str, denial: &StorageError) -> StorageError {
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

/// What the state of one dataset says.
enum DatasetRows {
    /// There is no such dataset.
    Absent,
    /// It has rows, and had a state or needs one.
    Lost,
    Known(Vec<StoredRows>),
}

/// Rows of a dataset that share a layout.
struct StoredRows {
    path: String,
    layout: DatasetLayout,
    /// The slug of a scenario that has written them.
    writer: String,
    kind: RowsKind,
    /// `false` if the source is known to read only the outputs of other intervals.
    is_read: bool,
    /// Only the rows with the current layout of a dataset have it.
    state: Option<DatasetState>,
    loads: Vec<LoadRecord>,
    /// The [`WriterState::code_version`] of each writer.
    code_versions: Vec<Fingerprint>,
    validation: Option<ValidationRecord>,
    /// See [`DatasetState::incomplete_columns`].
    incomplete: Vec<String>,
    /// The names of the columns whose new values come through upstream masks.
    masked_upstream: BTreeSet<String>,
}

enum RowsKind {
    /// A table, a file or a partitioned directory.
    Maskable,
    /// The outputs of intervals, or the files of a stream.
    SeparateOutputs,
    /// The outputs of the intervals in this inclusive range, which predate a full refresh.
    Outdated(Interval, Interval),
    /// The outputs of intervals in this inclusive range that the state does not record.
    Unrecorded(Interval, Interval),
}

impl RowsKind {
    fn of_path(path: &str) -> Self {
        if is_interval_template(path) {
            Self::SeparateOutputs
        } else {
            Self::Maskable
        }
    }
}

impl StoredRows {
    fn new(path: &str, layout: DatasetLayout, writer: &str, kind: RowsKind) -> Self {
        Self {
            path: path.to_owned(),
            layout,
            writer: writer.to_owned(),
            kind,
            is_read: true,
            state: None,
            loads: Vec::new(),
            code_versions: Vec::new(),
            validation: None,
            incomplete: Vec::new(),
            masked_upstream: BTreeSet::new(),
        }
    }

    /// `outputs` are the result of [`DatasetRead::interval_outputs`].
    fn of_state(path: &str, state: DatasetState, outputs: &[Vec<Interval>]) -> Vec<Self> {
        let unrecorded = unrecorded_intervals(Some(&state), outputs);
        let unrecorded = unrecorded.map(|range| (range, state.layout.without_masks()));

        let loads = state.writers.values().flat_map(WriterState::loads);
        let loads = loads.copied().collect();

        let code_versions = state
            .writers
            .values()
            .map(WriterState::code_version)
            .collect();

        let mut writers = state.writers.values().map(|writer| writer.scenario.clone());
        let writer = writers.find(|slug| !slug.is_empty());
        let writer = writer.as_deref().unwrap_or(UNKNOWN_WRITER);
        let rows = |layout, kind| Self::new(path, layout, writer, kind);

        let mut found = vec![Self {
            state: Some(state.clone()),
            loads,
            code_versions,
            validation: state.validation,
            incomplete: state.incomplete_columns.into_iter().collect(),
            ..rows(state.layout, RowsKind::of_path(path))
        }];

        let LabelPendingIntervals { intervals, layout } = state.label_pending;
        if let (Some(first), Some(last)) = (intervals.first(), intervals.last()) {
            let mut read = outputs.iter().flatten();
            found.push(Self {
                is_read: outputs.is_empty() || read.any(|it| intervals.contains(it)),
                ..rows(layout, RowsKind::Outdated(*first, *last))
            });
        }
        if let Some(((first, last), layout)) = unrecorded {
            found.push(rows(layout, RowsKind::Unrecorded(first, last)));
        }
        found
    }

    fn incomplete_columns(&self) -> impl Iterator<Item = IncompleteColumn> {
        self.incomplete.iter().map(|name| IncompleteColumn {
            name: name.clone(),
            writer: self.writer.clone(),
        })
    }

    /// How a source with this location finds their columns.
    fn matching(&self, location: &DataLocation) -> SourceColumnMatch {
        let read = location.record_format();
        SourceColumnMatch::of(self.layout.format.unwrap_or(read), read)
    }

    /// The columns with labels, and their positions.
    fn labeled_columns(&self) -> impl Iterator<Item = (usize, &StoredColumn)> {
        let columns = self.layout.columns.iter().enumerate();
        columns.filter(|(_, column)| !column.labels.is_empty())
    }

    /// How the writer can take the labels off a column. The state does not know its current code.
    fn remedy(&self, column: &StoredColumn) -> String {
        let writer = &self.writer;
        let refresh = format!("`runi run {writer} --full-refresh`");
        let adopt = format!("if the label was removed on purpose, use `runi run {writer} --adopt`");

        match self.kind {
            RowsKind::Outdated(first, last) => format!(
                "replace the outputs that a full refresh has left out with \
                 `runi run {writer} --start {first} --end {last}`, or delete them"
            ),
            RowsKind::Unrecorded(first, last) => format!(
                "replace the outputs that its state does not record with \
                 `runi run {writer} --start {first} --end {last}`, or delete them"
            ),
            _ if self.masked_upstream.contains(&column.name) => {
                format!("replace the rows from before the upstream mask with {refresh}")
            }
            RowsKind::Maskable if column.mask.is_some() => format!(
                "mask the values that are not masked yet with `runi table mask {writer} --adopt`, \
                 or reload all rows with {refresh}"
            ),
            RowsKind::SeparateOutputs if column.mask.is_some() => {
                format!("replace the rows from before the mask with {refresh}")
            }
            RowsKind::SeparateOutputs => {
                format!("if the column now has a mask, reload its rows with {refresh}; {adopt}")
            }
            RowsKind::Maskable => format!(
                "if the column now has a mask, apply it with `runi table mask {writer}`; {adopt}"
            ),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Lookup {
    /// Takes one read, but also finds the state of rows that are gone.
    StateOnly,
    ExistingRows,
}

/// Finds the stored rows that a source reads.
struct RowSearch<'a> {
    location: &'a DataLocation,
    /// The paths of the datasets that it reads under another path.
    datasets: &'a [String],
    sinks: &'a [UpstreamSink],
    /// See [`FoundRows::is_written`].
    is_written: bool,
    is_previous_output: bool,
    options: &'a RunOptions,
}

impl<'a> RowSearch<'a> {
    /// A search for the dataset at exactly this location.
    fn of_dataset(location: &'a DataLocation, options: &'a RunOptions) -> Self {
        Self {
            location,
            datasets: &[],
            sinks: &[],
            is_written: true,
            is_previous_output: false,
            options,
        }
    }

    fn find(&self, lookup: Lookup) -> Result<FoundRows, StorageError> {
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

/// A spec that lists every file that the source may read, even if it skips a dangling link.
fn listing_spec<'a>(location: &'a DataLocation, root: &'a Path) -> SourceSpec<'a> {
    SourceSpec {
        skips_dangling_links: true,
        ..SourceSpec::of(&location.path, location, None, root)
    }
}

/// The paths of the datasets that a source reaches through a partition, a link, or a data file of a
/// Delta table.
fn indirect_datasets(
    location: &DataLocation,
    options: &RunOptions,
) -> Result<BTreeSet<String>, StorageError> {
    let connector = options.connectors.get(location).ok();
    if location.format.is_table() || connector.and_then(Connector::state).is_none() {
        return Ok(BTreeSet::new());
    }

    let directory_of = |file: &str| partitioned_directory(file).map(|path| format!("{path}/"));
    // The path may name a partition, or a file in one.
    let prefix = literal_prefix(&location.path);
    let named = directory_of(prefix).or_else(|| directory_of(&format!("{prefix}/")));
    let mut paths = BTreeSet::from_iter(named);
    let reads_parquet = matches!(location.format, StorageFormat::Parquet { .. });
    if location.scheme().is_some() {
        if reads_parquet {
            paths.extend(enclosing_remote_table(location, options)?);
        }
        return Ok(paths);
    }

    // The source reports the errors of its listing.
    let root = &options.root;
    let real_root = root.canonicalize().unwrap_or_else(|_| root.clone());
    let spec = listing_spec(location, root);
    let mut files = list_paths(&spec).unwrap_or_default();
    // One regular file stands for all others in its directory.
    files.dedup_by(|file, kept| {
        !file.is_link && !kept.is_link && file.path.parent() == kept.path.parent()
    });
    files.retain(|file| check_inside(&spec, &file.path).is_ok());

    let mut directories = BTreeSet::new();
    for ListedPath { path, is_link } in files {
        let target = is_link.then(|| path.canonicalize().ok()).flatten();
        let directory = target.as_ref().unwrap_or(&path).parent();
        directories.extend(directory.map(Path::to_path_buf));

        match target {
            Some(target) => {
                let path = display_path(&real_root, &target);
                paths.insert(directory_of(&path).unwrap_or(path));
            }
            None => paths.extend(directory_of(&display_path(root, &path))),
        }
    }

    if reads_parquet {
        let tables = enclosing_delta_tables(&directories);
        paths.extend(tables.iter().map(|table| display_path(&real_root, table)));
    }
    Ok(paths)
}

/// The address of the Delta table that contains the objects of a source. The source itself rejects
/// the tables that it finds by listing a prefix.
fn enclosing_remote_table(
    source: &DataLocation,
    options: &RunOptions,
) -> Result<Option<String>, StorageError> {
    let directories = parents(literal_prefix(&source.path)).rev();

    for directory in directories.take_while(|it| is_bucket(it)) {
        if has_remote_log(directory, source, options)? {
            return Ok(Some(directory.to_owned()));
        }
    }
    Ok(None)
}

/// Whether `directory`, in the object store of `source`, has a Delta log.
fn has_remote_log(
    directory: &str,
    source: &DataLocation,
    options: &RunOptions,
) -> Result<bool, StorageError> {
    let log = format!("{directory}/{DELTA_LOG}");
    probe_store(&log, source, options, |store, log| store.is_delta_log(log))
}

/// Calls `probe` for a `prefix` in the object store of `source`.
fn probe_store(
    prefix: &str,
    source: &DataLocation,
    options: &RunOptions,
    probe: impl FnOnce(&dyn StateStore, &StateTarget<'_>) -> Result<bool, StorageError>,
) -> Result<bool, StorageError> {
    let location = source.with_template(Some(prefix));
    let connector = options.connectors.get(&location).ok();
    let Some(store) = connector.and_then(Connector::state) else {
        return Ok(false);
    };

    let target = StateTarget {
        root: &options.root,
        location: &location,
    };
    probe(store, &target)
}

/// The real paths of the Delta tables that contain the `directories`.
fn enclosing_delta_tables(directories: &BTreeSet<PathBuf>) -> Vec<PathBuf> {
    let mut visited = BTreeSet::new();
    let mut tables = Vec::new();

    for directory in directories.iter().filter_map(|it| it.canonicalize().ok()) {
        let table = directory
            .ancestors()
            .take_while(|path| visited.insert(path.to_path_buf()))
            .find(|path| path.join(DELTA_LOG).is_dir());
        tables.extend(table.map(Path::to_path_buf));
    }
    tables
}

/// The path at which a location may have a state. A glob may select the files of a directory.
fn own_dataset(location: &DataLocation) -> Option<String> {
    let path = &location.path;
    let fixed = path.replace("${start}", "").replace("${end}", "");
    if !is_glob(&fixed) || location.format.is_database() {
        return Some(path.clone());
    }

    let (directory, _) = literal_prefix(path).rsplit_once('/')?;
    (!location.format.is_table()).then(|| format!("{directory}/"))
}

/// One dataset that a source reads.
struct DatasetRead<'a> {
    search: &'a RowSearch<'a>,
    location: DataLocation,
    /// The location of the source, in the same environment.
    source: DataLocation,
    /// The sinks that write exactly this dataset.
    writers: Vec<&'a UpstreamSink>,
}

impl DatasetRead<'_> {
    /// An environment's own copy of the dataset.
    fn redirected(&self, outputs: &OutputRedirect) -> Option<Self> {
        let location = outputs.of(&self.location);

        (location != self.location).then(|| Self {
            search: self.search,
            location,
            source: outputs.of(&self.source),
            writers: self.writers.clone(),
        })
    }

    /// The Delta table at its path, if the source reads Parquet files.
    fn as_delta_table(&self) -> Result<Option<Self>, StorageError> {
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
    fn may_have_sensitive_files(&self) -> Result<bool, StorageError> {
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
    fn label_unmasked(&self, rows: &mut StoredRows) {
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

    fn rows(&self, lookup: Lookup) -> Result<DatasetRows, StorageError> {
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

/// For each output at `template` that `source` reads, the intervals that have its path.
fn outputs_of_intervals(
    template: &str,
    source: &DataLocation,
    options: &RunOptions,
) -> Result<Vec<Vec<Interval>>, StorageError> {
    let connector = options.connectors.get(source)?;
    let spec = listing_spec(source, &options.root);
    let paths: Vec<String> = if source.format.is_table() {
        match connector.source().map(|tables| tables.status(&spec, None)) {
            None | Some(Err(StorageError::NoInput { .. })) => Vec::new(),
            Some(status) => status.map(|_| vec![source.path.clone()])?,
        }
    } else {
        let files = connector.existing_files(&spec)?;
        files.iter().map(|file| file.name.to_string()).collect()
    };

    let absolute = |path: &str| options.root.join(trim_path(path)).display().to_string();
    let template = absolute(template);
    let outputs = paths
        .iter()
        .map(|path| Interval::of_path(&template, &absolute(path)));
    Ok(outputs.filter(|intervals| !intervals.is_empty()).collect())
}

/// The first and the last interval whose files at the `template` are not known to have the masks
/// in `state`.
///
/// # Errors
/// If the files cannot be listed.
pub(crate) fn unrecorded_files(
    template: &DataLocation,
    state: Option<&DatasetState>,
    options: &RunOptions,
) -> Result<Option<(Interval, Interval)>, StorageError> {
    let outputs = outputs_of_intervals(&template.path, &template.of_all_intervals(), options)?;
    Ok(unrecorded_intervals(state, &outputs))
}

/// The first and the last interval of the `outputs` that predate `state`, or that Runi has not
/// written. Nothing shows that they are masked.
fn unrecorded_intervals(
    state: Option<&DatasetState>,
    outputs: &[Vec<Interval>],
) -> Option<(Interval, Interval)> {
    let is_recorded = |interval: &Interval| {
        let Some(state) = state else {
            return false;
        };
        let (mut writers, mut pending) = (state.writers.values(), state.reload_pending.values());
        writers.any(|writer| writer.load_of(Some(*interval)).is_some())
            || pending.any(|intervals| intervals.contains(interval))
    };

    let unrecorded: BTreeSet<Interval> = outputs
        .iter()
        .filter(|intervals| !intervals.iter().any(is_recorded))
        .filter_map(|intervals| intervals.first().copied())
        .collect();
    Some((*unrecorded.first()?, *unrecorded.last()?))
}
