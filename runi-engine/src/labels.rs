//! The labels that stay with stored rows.
//!
//! The compiler knows the labels of today's code, but a dataset keeps the rows of earlier code. So
//! a run compares the state of each source with its contract, and a command that shows or copies
//! values asks for the [`sensitive_columns`].

use crate::error::EngineError;
use crate::run::{RunOptions, stream_layouts};
use runi_io::connector::{Connector, StateTarget, StoredState};
use runi_io::dataset::{
    DatasetLayout, DatasetState, LabelPendingIntervals, LoadRecord, Resolution, RowIntegrity,
    StoredColumn, ValidationRecord, WriterState,
};
use runi_io::source::local::{display_path, list_files};
use runi_io::source::{ReadOptions, SourceSpec};
use runi_io::{ErrorCategory, StorageError};
use runi_model::contract::{Contract, Field, PrivacyLabel};
use runi_model::diagnostics::run::STATE_UNREADABLE;
use runi_model::glob::{is_glob, literal_prefix, trim_path};
use runi_model::interval::Interval;
use runi_model::ir::{
    DataLocation, Pipeline, PipelineNode, RecordFormat, SourceColumnMatch, SourceNode, is_bucket,
};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;

/// The names of the columns whose stored values have labels, and of the fields of `contract` that
/// read them. `datasets` are the paths of the workspace's sinks whose rows the location includes.
///
/// # Errors
/// If a state cannot be read.
pub fn sensitive_columns(
    location: &DataLocation,
    datasets: &[String],
    contract: Option<&Contract>,
    options: &RunOptions,
) -> Result<BTreeSet<String>, EngineError> {
    let mut names = BTreeSet::new();
    let is_written = !datasets.is_empty();
    let found = find_rows(location, datasets, is_written, Lookup::StateOnly, options)?;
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
pub(crate) fn stored_columns(
    location: &DataLocation,
    options: &RunOptions,
) -> Result<Vec<StoredColumn>, EngineError> {
    if !has_names(location) {
        return Ok(Vec::new());
    }

    // A lost state must not stand in the way of an erasure.
    let mut found = find_rows(location, &[], true, Lookup::StateOnly, options)?;
    found.lost = None;
    let rows = found.rows_or_denial(location)?.into_iter();
    Ok(rows.flat_map(|rows| rows.layout.columns).collect())
}

/// What the states of their datasets say about the sources of a scenario.
#[derive(Debug, Clone, Default)]
pub(crate) struct StoredSources {
    /// The columns whose stored values have labels, by source. They include those that the contract
    /// does not read.
    pub(crate) labeled_columns: BTreeMap<String, Vec<String>>,
    /// The loads of the scenarios that have written them.
    pub(crate) loads: Vec<LoadRecord>,
    /// By source.
    pub(crate) validations: BTreeMap<String, ValidationRecord>,
    /// By source.
    pub(crate) incomplete_columns: BTreeMap<String, Vec<IncompleteColumn>>,
}

/// A column that is null in the rows that a dataset had before it was added.
#[derive(Debug, Clone)]
pub(crate) struct IncompleteColumn {
    pub(crate) name: String,
    /// The slug of a scenario that writes the dataset.
    pub(crate) writer: String,
}

/// Reads the state of each source, and checks that its contract has the labels of its stored rows.
///
/// # Errors
/// If a label would be lost, or a state cannot be read.
pub(crate) fn check_sources(
    pipeline: &Pipeline,
    options: &RunOptions,
) -> Result<StoredSources, EngineError> {
    let mut sources = StoredSources::default();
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

        let columns = found.iter().flat_map(StoredRows::labeled_columns);
        let names = columns.map(|(_, column)| column.name.clone()).collect();
        sources.labeled_columns.insert(node.name.clone(), names);
        if let Some(record) = found.iter().find_map(|rows| rows.validation.clone()) {
            sources.validations.insert(node.name.clone(), record);
        }
        let incomplete = found.iter().flat_map(StoredRows::incomplete_columns);
        sources
            .incomplete_columns
            .insert(node.name.clone(), incomplete.collect());
        sources
            .loads
            .extend(found.into_iter().flat_map(|rows| rows.loads));
    }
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
        let datasets = self.pipeline.dataset_paths(self.node.id);
        let is_written = self.pipeline.written_sources.contains(&self.node.name);
        let found = find_rows(location, &datasets, is_written, lookup, options);
        let error = match found
            .and_then(|found| self.with_declared_masks(found).rows_or_denial(location))
        {
            Ok(found) => return Ok(found),
            Err(error) => error,
        };

        // The source itself is probably unreadable too, and its error says more.
        let spec = SourceSpec {
            interrupt: &options.interrupt,
            ..SourceSpec::of(&self.node.name, location, self.contract(), &options.root)
        };
        match options.connectors.read(&spec, &ReadOptions::default()) {
            Err(StorageError::NoInput { .. }) => Ok(Vec::new()),
            Err(own) => Err(own.into()),
            Ok(_) => Err(error.into()),
        }
    }

    /// Labels the columns that their sink now masks, but that were stored without a mask.
    fn with_declared_masks(&self, mut found: FoundRows) -> FoundRows {
        let path = &self.source.location.path;
        let upstream = self.pipeline.upstream_masks.iter();
        let mut masks: Vec<_> = upstream
            .filter(|masks| masks.source == self.node.name)
            .map(|masks| (masks.dataset.clone(), masks.labels.clone()))
            .collect();

        if self.source.previous {
            let own = self.pipeline.sinks.iter();
            for sink in own.filter(|sink| sink.location.path == *path) {
                masks.push((sink.dataset_location().path, sink.masked_labels()));
            }

            // This very run gives the rows the labels that its sink declares.
            let has_masks = masks.iter().any(|(_, labels)| !labels.is_empty());
            if self.options.resolution == Resolution::Adopt && !has_masks {
                found.lost = None;
            }
        }

        for rows in &mut found.rows {
            for (dataset, columns) in &masks {
                if trim_path(dataset) == trim_path(&rows.dataset) {
                    for (name, labels) in columns {
                        rows.layout.label_unmasked(name, labels);
                    }
                }
            }
        }
        found
    }

    fn contract(&self) -> Option<&Contract> {
        self.source.contract.as_ref().map(|bound| &bound.contract)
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
                .pipeline
                .sinks
                .iter()
                .filter(|sink| sink.location.path == self.source.location.path)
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

/// The result of looking for the states of a location.
#[derive(Default)]
struct FoundRows {
    rows: Vec<StoredRows>,
    /// Why the user may not read one of the states.
    denial: Option<StorageError>,
    /// The path of a dataset that has rows, but whose state is damaged or missing.
    lost: Option<String>,
    /// Whether a scenario of the workspace writes the location.
    is_written: bool,
}

impl FoundRows {
    /// A denial is only an error if a scenario of the workspace writes the location, or if a table's
    /// log names the state. Most other sources are no datasets, and their readers have no access to
    /// the place for a state.
    fn rows_or_denial(self, location: &DataLocation) -> Result<Vec<StoredRows>, StorageError> {
        if let Some(path) = self.lost {
            return Err(StorageError::External {
                code: STATE_UNREADABLE.id,
                category: ErrorCategory::Data,
                message: format!(
                    "the privacy labels of `{path}` are unknown, because its state is damaged, \
                     missing or from a later version of Runi; restore the state, or run the \
                     scenario that writes it with `--full-refresh`, or with `--adopt` to keep its rows"
                ),
            });
        }

        let is_dataset = self.is_written || location.format.is_versioned();
        let Some(denial) = self.denial.filter(|_| is_dataset) else {
            return Ok(self.rows);
        };

        Err(StorageError::External {
            code: STATE_UNREADABLE.id,
            category: ErrorCategory::Environment,
            message: format!(
                "the privacy labels of `{}` are unknown: {denial}; give the reader access to the \
                 state of this dataset",
                location.path
            ),
        })
    }

    /// Like [`read_rows`], but keeps a lost state or a denial for later. Returns `None` if there is
    /// no such dataset, or after a denial.
    fn read(
        &mut self,
        location: &DataLocation,
        lookup: Lookup,
        options: &RunOptions,
    ) -> Result<Option<Vec<StoredRows>>, StorageError> {
        let error = match read_rows(location, self.is_written, lookup, options) {
            Ok(DatasetRows::Absent) => return Ok(None),
            Ok(DatasetRows::Known(rows)) => return Ok(Some(rows)),
            Ok(DatasetRows::Lost) => {
                self.lost = Some(location.path.clone());
                return Ok(Some(Vec::new()));
            }
            Err(error) => error,
        };

        match &error {
            StorageError::Io { source, .. } if source.kind() == ErrorKind::PermissionDenied => {
                self.denial = Some(error);
                Ok(None)
            }
            _ => Err(error),
        }
    }
}

/// What the state of one dataset says.
enum DatasetRows {
    /// There is no such dataset.
    Absent,
    /// It has rows, and had a state.
    Lost,
    Known(Vec<StoredRows>),
}

/// Rows of a dataset that share a layout.
struct StoredRows {
    path: String,
    /// The path before the environment's redirect.
    dataset: String,
    layout: DatasetLayout,
    /// The slug of a scenario that has written them.
    writer: String,
    kind: RowsKind,
    loads: Vec<LoadRecord>,
    validation: Option<ValidationRecord>,
    /// See [`DatasetState::incomplete_columns`].
    incomplete: Vec<String>,
}

enum RowsKind {
    /// A table, a file or a partitioned directory.
    Maskable,
    /// The outputs of intervals, or the files of a stream.
    SeparateOutputs,
    /// The outputs of the intervals in this inclusive range, which predate a full refresh.
    Outdated(Interval, Interval),
}

impl StoredRows {
    fn of_state(path: &str, state: DatasetState) -> Vec<Self> {
        let loads = state.writers.values().flat_map(WriterState::loads);
        let loads = loads.copied().collect();

        let mut writers = state.writers.into_values().map(|writer| writer.scenario);
        let writer = writers.find(|slug| !slug.is_empty());
        let rows = |layout, kind, loads| Self {
            path: path.to_owned(),
            dataset: path.to_owned(),
            layout,
            writer: writer.clone().unwrap_or_else(|| "SCENARIO".to_owned()),
            kind,
            loads,
            validation: None,
            incomplete: Vec::new(),
        };

        let kind = if is_template(path) {
            RowsKind::SeparateOutputs
        } else {
            RowsKind::Maskable
        };
        let mut found = vec![Self {
            validation: state.validation,
            incomplete: state.incomplete_columns.into_iter().collect(),
            ..rows(state.layout, kind, loads)
        }];

        let LabelPendingIntervals { intervals, layout } = state.label_pending;
        if let (Some(first), Some(last)) = (intervals.first(), intervals.last()) {
            found.push(rows(layout, RowsKind::Outdated(*first, *last), Vec::new()));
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
            _ if column.mask.is_some() => {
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

/// The stored rows that a source with this location reads.
fn find_rows(
    location: &DataLocation,
    datasets: &[String],
    is_written: bool,
    lookup: Lookup,
    options: &RunOptions,
) -> Result<FoundRows, StorageError> {
    let is_on_web = location.scheme().is_some() && !is_bucket(&location.path);
    if is_on_web && !location.format.is_database() {
        return Ok(FoundRows::default());
    }

    // The files of intervals share one state, but a database may have one for each table.
    let has_own_state = location.format.is_database() || !datasets.iter().any(|it| is_template(it));
    let own = own_dataset(location)
        .filter(|own| has_own_state && datasets.iter().all(|it| trim_path(it) != trim_path(own)));

    let mut found = FoundRows {
        is_written,
        ..FoundRows::default()
    };
    for path in own.iter().chain(datasets) {
        let declared = location.with_template(Some(path));
        let redirected = options.connectors.written(&declared);

        // A source prefers the environment's own output, if it exists.
        let mut rows = None;
        if redirected != declared {
            rows = found.read(&redirected, Lookup::ExistingRows, options)?;
        }
        if rows.is_none() {
            rows = found.read(&declared, lookup, options)?;
        }
        let rows = rows.into_iter().flatten();
        found.rows.extend(rows.map(|rows| StoredRows {
            dataset: path.clone(),
            ..rows
        }));
    }

    for path in indirect_datasets(location, options) {
        let mut known = own.iter().chain(datasets);
        if known.any(|known| trim_path(known) == trim_path(&path)) {
            continue;
        }

        // The source reads only a part of such a dataset, which its loads do not describe.
        let rows = found.read(&location.with_template(Some(&path)), lookup, options)?;
        let rows = rows.into_iter().flatten();
        found.rows.extend(rows.map(|rows| StoredRows {
            loads: Vec::new(),
            validation: None,
            ..rows
        }));
    }
    Ok(found)
}

/// The paths of the datasets that a source reaches through a partition, or through a link.
fn indirect_datasets(location: &DataLocation, options: &RunOptions) -> BTreeSet<String> {
    let connector = options.connectors.get(location).ok();
    if location.format.is_table() || connector.and_then(Connector::state).is_none() {
        return BTreeSet::new();
    }

    let mut paths = BTreeSet::from_iter(partitioned_directory(literal_prefix(&location.path)));
    if location.scheme().is_some() {
        return paths;
    }

    // The source reports the errors of its listing.
    let root = &options.root;
    let real_root = root.canonicalize().unwrap_or_else(|_| root.clone());
    let spec = SourceSpec::of(&location.path, location, None, root);
    for file in list_files(&spec).unwrap_or_default() {
        let file = root.join(file.path());
        let target = file.is_symlink().then(|| file.canonicalize().ok());
        match target.flatten() {
            Some(target) => {
                let path = display_path(&real_root, &target);
                paths.insert(partitioned_directory(&path).unwrap_or(path));
            }
            None => paths.extend(partitioned_directory(&display_path(root, &file))),
        }
    }
    paths
}

/// The directory above the partitions, if `path` is a partition such as `day=1`, or a file in one.
fn partitioned_directory(path: &str) -> Option<String> {
    let (mut directory, name) = path.rsplit_once('/')?;
    let mut is_partitioned = name.contains('=');
    while let Some((parent, _)) = directory
        .rsplit_once('/')
        .filter(|(_, it)| it.contains('='))
    {
        (directory, is_partitioned) = (parent, true);
    }
    is_partitioned.then(|| format!("{directory}/"))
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

fn is_template(path: &str) -> bool {
    path.contains("${start}") || path.contains("${end}")
}

fn read_rows(
    location: &DataLocation,
    is_written: bool,
    lookup: Lookup,
    options: &RunOptions,
) -> Result<DatasetRows, StorageError> {
    let path = &location.path;
    let connector = options.connectors.get(location).ok();
    let Some(store) = connector.and_then(Connector::state) else {
        return Ok(DatasetRows::Absent);
    };

    if location.scheme().is_none() && !location.format.is_table() {
        let streams = stream_layouts(&options.root.join(path))?;
        let rows = |(writer, layout)| StoredRows {
            path: path.clone(),
            dataset: path.clone(),
            layout,
            writer,
            kind: RowsKind::SeparateOutputs,
            loads: Vec::new(),
            validation: None,
            incomplete: Vec::new(),
        };
        if !streams.is_empty() {
            return Ok(DatasetRows::Known(streams.into_iter().map(rows).collect()));
        }
    }

    let target = StateTarget {
        root: &options.root,
        location,
    };
    let rows_of = |state| StoredRows::of_state(path, state);
    // Views and copies have the tags of a table too, so these only count if a sink writes it.
    let trusts_tags = is_written && location.format.is_database();
    if lookup == Lookup::StateOnly {
        match store.read_state(&target)? {
            StoredState::Absent if !trusts_tags => return Ok(DatasetRows::Absent),
            // Only the rows show whether a restore has undone a mask.
            StoredState::Found(state) if !state.was_masked() => {
                return Ok(DatasetRows::Known(rows_of(*state)));
            }
            _ => {}
        }
    }

    let stored = store.load(&target)?.with_restored_labels();
    if stored.state.is_none() && stored.has_rows {
        let is_lost = trusts_tags && stored.has_lost_state()
            || matches!(store.read_state(&target)?, StoredState::Lost);
        if is_lost {
            return Ok(DatasetRows::Lost);
        }
    }

    let has_outdated_rows = stored
        .state
        .iter()
        .any(|state| !state.label_pending.is_empty());
    if stored.has_rows || has_outdated_rows {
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
