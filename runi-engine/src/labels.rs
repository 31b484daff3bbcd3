//! The labels that stay with stored rows.
//!
//! The compiler knows the labels of today's code, but a dataset keeps the rows of earlier code. So
//! a run compares the state of each source with its contract, and a command that shows or copies
//! values asks for the [`sensitive_columns`].

use crate::error::EngineError;
use crate::run::{RunOptions, stream_layouts};
use runi_io::StorageError;
use runi_io::connector::{Connector, StateTarget};
use runi_io::dataset::{
    DatasetLayout, DatasetState, OutdatedIntervals, Resolution, RowIntegrity, StoredColumn,
};
use runi_io::source::{ReadOptions, SourceSpec};
use runi_model::contract::{Contract, Field};
use runi_model::glob::{is_glob, literal_prefix, trim_path};
use runi_model::interval::Interval;
use runi_model::ir::{DataLocation, Pipeline, PipelineNode, RecordFormat, SourceNode, is_bucket};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;

/// The names of the columns whose stored values have labels, and of the fields of `contract` that
/// read them. `datasets` are the other paths that the location includes; see
/// [`Pipeline::dataset_paths`].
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
    for rows in find_rows(location, datasets, Lookup::StateOnly, options)? {
        for (position, column) in rows.labeled_columns() {
            let fields = contract.map(|contract| fields_of(contract, location, position, column));
            names.extend(fields.into_iter().flatten().map(|field| field.name.clone()));
            names.insert(column.name.clone());
        }
    }
    Ok(names)
}

/// Checks that the contract of each source has the labels of its stored rows. Returns the labeled
/// columns by source, which include those that the contract does not read.
///
/// # Errors
/// If a label would be lost, or a state cannot be read.
pub(crate) fn check_sources(
    pipeline: &Pipeline,
    options: &RunOptions,
) -> Result<BTreeMap<String, Vec<String>>, EngineError> {
    let mut labeled = BTreeMap::new();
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
        labeled.insert(node.name.clone(), names);
    }
    Ok(labeled)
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
        let error = match find_rows(location, &datasets, lookup, options) {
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

    fn contract(&self) -> Option<&Contract> {
        self.source.contract.as_ref().map(|bound| &bound.contract)
    }

    fn compare(&self, found: &[StoredRows]) -> Result<(), EngineError> {
        let Some(contract) = self.contract() else {
            return Ok(());
        };

        for rows in found {
            for (position, column) in rows.labeled_columns() {
                let fields = fields_of(contract, &self.source.location, position, column);
                for field in fields.into_iter().filter(|it| !self.is_exempt(it, column)) {
                    let mut labels = column.labels.iter();
                    if let Some(label) = labels.find(|label| !contract.protects(field, label)) {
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

/// The fields that receive the values of the column at `position`.
fn fields_of<'c>(
    contract: &'c Contract,
    location: &DataLocation,
    position: usize,
    column: &StoredColumn,
) -> Vec<&'c Field> {
    let has_names = match location.record_format() {
        RecordFormat::Csv { header, .. } => header,
        RecordFormat::Shaped(layout) => layout.has_names,
        _ => true,
    };
    if !has_names {
        return contract.fields.get(position).into_iter().collect();
    }

    let new_names = contract
        .renamed
        .iter()
        .filter(|renamed| renamed.from == column.name)
        .map(|renamed| &renamed.to);
    std::iter::once(&column.name)
        .chain(new_names)
        .filter_map(|name| contract.field(name))
        .collect()
}

/// Rows of a dataset that share a layout.
struct StoredRows {
    path: String,
    layout: DatasetLayout,
    /// The slug of a scenario that has written them.
    writer: String,
    kind: RowsKind,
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
        let mut writers = state.writers.into_values().map(|writer| writer.scenario);
        let writer = writers.find(|slug| !slug.is_empty());
        let rows = |layout, kind| Self {
            path: path.to_owned(),
            layout,
            writer: writer.clone().unwrap_or_else(|| "SCENARIO".to_owned()),
            kind,
        };

        let kind = if is_template(path) {
            RowsKind::SeparateOutputs
        } else {
            RowsKind::Maskable
        };
        let mut found = vec![rows(state.layout, kind)];

        let OutdatedIntervals { intervals, layout } = state.outdated;
        if let (Some(first), Some(last)) = (intervals.first(), intervals.last()) {
            found.push(rows(layout, RowsKind::Outdated(*first, *last)));
        }
        found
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
    lookup: Lookup,
    options: &RunOptions,
) -> Result<Vec<StoredRows>, StorageError> {
    let is_on_web = location.scheme().is_some() && !is_bucket(&location.path);
    if is_on_web && !location.format.is_database() {
        return Ok(Vec::new());
    }

    // The files of intervals share one state, but a database may have one for each table.
    let has_own_state = location.format.is_database() || !datasets.iter().any(|it| is_template(it));
    let own = own_dataset(location)
        .filter(|own| has_own_state && datasets.iter().all(|it| trim_path(it) != trim_path(own)));

    let mut found = Vec::new();
    for path in own.iter().chain(datasets) {
        let declared = location.with_template(Some(path));
        let redirected = options.connectors.written(&declared);

        // A source prefers the environment's own output, if it exists.
        let mut rows = None;
        if redirected != declared {
            rows = rows_at(&redirected, Lookup::ExistingRows, options)?;
        }
        if rows.is_none() {
            rows = rows_at(&declared, lookup, options)?;
        }
        found.extend(rows.into_iter().flatten());
    }
    Ok(found)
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

/// `None` if there is no such dataset, or the user may not read its state. That is no error: most
/// sources are no datasets, and their readers have no access to the place for a state.
fn rows_at(
    location: &DataLocation,
    lookup: Lookup,
    options: &RunOptions,
) -> Result<Option<Vec<StoredRows>>, StorageError> {
    match read_rows(location, lookup, options) {
        Err(StorageError::Io { source, .. }) if source.kind() == ErrorKind::PermissionDenied => {
            Ok(None)
        }
        found => found,
    }
}

fn read_rows(
    location: &DataLocation,
    lookup: Lookup,
    options: &RunOptions,
) -> Result<Option<Vec<StoredRows>>, StorageError> {
    let path = &location.path;
    let connector = options.connectors.get(location).ok();
    let Some(store) = connector.and_then(Connector::state) else {
        return Ok(None);
    };

    if location.scheme().is_none() && !location.format.is_table() {
        let streams = stream_layouts(&options.root.join(path))?;
        let rows = |(writer, layout)| StoredRows {
            path: path.clone(),
            layout,
            writer,
            kind: RowsKind::SeparateOutputs,
        };
        if !streams.is_empty() {
            return Ok(Some(streams.into_iter().map(rows).collect()));
        }
    }

    let target = StateTarget {
        root: &options.root,
        location,
    };
    let rows_of = |state| StoredRows::of_state(path, state);
    if lookup == Lookup::StateOnly {
        return Ok(store.read_state(&target)?.map(rows_of));
    }

    let stored = store.load(&target)?;
    let has_outdated_rows = stored.state.iter().any(|state| !state.outdated.is_empty());
    if stored.has_rows || has_outdated_rows {
        return Ok(Some(stored.state.map(rows_of).unwrap_or_default()));
    }
    let exists = stored.state.is_some() && stored.integrity != RowIntegrity::Emptied;
    Ok(exists.then(Vec::new))
}
