//! What a dataset's state says about its rows.

use super::IncompleteColumn;
use super::intervals::unrecorded_intervals;
use runi_io::dataset::{
    DatasetLayout, DatasetState, Fingerprint, LabelPendingIntervals, LoadRecord, StoredColumn,
    ValidationRecord, WriterState,
};
use runi_model::interval::Interval;
use runi_model::ir::{DataLocation, SourceColumnMatch, is_interval_template};
use std::collections::BTreeSet;

/// Stands for the slug in a suggested command.
pub(super) const UNKNOWN_WRITER: &str = "SCENARIO";

/// Rows of a dataset that share a layout.
pub(super) struct StoredRows {
    pub(super) path: String,
    pub(super) layout: DatasetLayout,
    /// The slug of a scenario that has written them.
    pub(super) writer: String,
    pub(super) kind: RowsKind,
    /// `false` if the source is known to read only the outputs of other intervals.
    pub(super) is_read: bool,
    /// Only the rows with the current layout of a dataset have it.
    pub(super) state: Option<DatasetState>,
    pub(super) loads: Vec<LoadRecord>,
    /// The [`WriterState::code_version`] of each writer.
    pub(super) code_versions: Vec<Fingerprint>,
    pub(super) validation: Option<ValidationRecord>,
    /// See [`DatasetState::incomplete_columns`].
    pub(super) incomplete: Vec<String>,
    /// The names of the columns whose new values come through upstream masks.
    pub(super) masked_upstream: BTreeSet<String>,
}

pub(super) enum RowsKind {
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
    pub(super) fn of_path(path: &str) -> Self {
        if is_interval_template(path) {
            Self::SeparateOutputs
        } else {
            Self::Maskable
        }
    }
}

impl StoredRows {
    pub(super) fn new(path: &str, layout: DatasetLayout, writer: &str, kind: RowsKind) -> Self {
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

    /// `outputs` has the intervals of each per-interval file or table that the source reads.
    pub(super) fn of_state(
        path: &str,
        state: DatasetState,
        outputs: &[Vec<Interval>],
    ) -> Vec<Self> {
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

    pub(super) fn incomplete_columns(&self) -> impl Iterator<Item = IncompleteColumn> {
        self.incomplete.iter().map(|name| IncompleteColumn {
            name: name.clone(),
            writer: self.writer.clone(),
        })
    }

    /// How a source with this location finds their columns.
    pub(super) fn matching(&self, location: &DataLocation) -> SourceColumnMatch {
        let read = location.record_format();
        SourceColumnMatch::of(self.layout.format.unwrap_or(read), read)
    }

    /// The columns with labels, and their positions.
    pub(super) fn labeled_columns(&self) -> impl Iterator<Item = (usize, &StoredColumn)> {
        let columns = self.layout.columns.iter().enumerate();
        columns.filter(|(_, column)| !column.labels.is_empty())
    }

    /// How the writer can take the labels off a column. The state does not know its current code.
    pub(super) fn remedy(&self, column: &StoredColumn) -> String {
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
