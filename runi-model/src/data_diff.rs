//! The differences between the rows that two versions of a workspace compute.

use crate::scalar::Percent;
use crate::text::{number, plural};
use crate::types::DataType;
use serde::Serialize;
use std::fmt;
use std::str::FromStr;

/// The datasets that a change affects, with their differences.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct DataDiff {
    /// The environment whose sources were read.
    pub environment: String,
    /// The datasets that both versions have computed, upstream first. Some may be unchanged.
    pub datasets: Vec<DatasetDiff>,
    pub uncompared: Vec<UncomparedDataset>,
    /// The most that a dataset may change.
    pub threshold: Option<ChangeThreshold>,
}

impl DataDiff {
    /// The datasets in which rows or columns differ.
    pub fn changed(&self) -> impl Iterator<Item = &DatasetDiff> {
        let datasets = self.datasets.iter();
        datasets.filter(|dataset| dataset.table.differs())
    }

    /// Whether more rows of a dataset differ than the threshold allows. A new dataset never counts.
    #[must_use]
    pub fn exceeds_threshold(&self, dataset: &DatasetDiff) -> bool {
        let is_exceeded = |threshold: ChangeThreshold| threshold.is_exceeded_by(&dataset.table);
        dataset.status != DatasetStatus::Added && self.threshold.is_some_and(is_exceeded)
    }

    /// Whether a dataset that was not compared fails the check. With a threshold, each one does.
    #[must_use]
    pub fn fails_check(&self, dataset: &UncomparedDataset) -> bool {
        dataset.is_regression || self.threshold.is_some()
    }

    /// Whether the check fails.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        self.uncompared.iter().any(|it| self.fails_check(it))
            || self.datasets.iter().any(|it| self.exceeds_threshold(it))
    }

    /// The first uncompared dataset for each cause, with the names of all that share it. A failure
    /// also stops the datasets downstream.
    #[must_use]
    pub fn uncompared_by_cause(&self) -> Vec<(&UncomparedDataset, Vec<&str>)> {
        let mut groups: Vec<(&UncomparedDataset, Vec<&str>)> = Vec::new();
        for dataset in &self.uncompared {
            let known = groups.iter_mut().find(|(first, _)| {
                first.reason == dataset.reason && first.is_regression == dataset.is_regression
            });
            match known {
                Some((_, names)) => names.push(&dataset.name),
                None => groups.push((dataset, vec![dataset.name.as_str()])),
            }
        }
        groups
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DatasetDiff {
    /// The name of its sink.
    pub name: String,
    pub status: DatasetStatus,
    /// What limits the comparison, such as `only the interval 2026-01-05 is loaded`.
    pub notes: Vec<String>,
    #[serde(flatten)]
    pub table: TableDiff,
}

/// Why a dataset was compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DatasetStatus {
    /// Only the new version writes it.
    Added,
    /// Only the old version writes it.
    Removed,
    /// Its scenario has changed.
    Changed,
    /// Its scenario is the same, but reads a dataset that differs.
    Downstream,
}

impl DatasetStatus {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Added => "added",
            Self::Removed => "removed",
            Self::Changed => "changed",
            Self::Downstream => "downstream",
        }
    }
}

/// A dataset that a change may affect, but that one version could not compute.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UncomparedDataset {
    pub name: String,
    pub reason: String,
    /// Whether the old version computes it, and the run of the new one fails.
    pub is_regression: bool,
}

/// The differences between two tables. Rows are compared in the columns that both have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct TableDiff {
    pub rows_before: u64,
    pub rows_after: u64,
    pub added_rows: u64,
    pub removed_rows: u64,
    /// The rows with the same key and other values. Without a key, such a row is removed and added.
    pub changed_rows: u64,
    /// The rows that count as equal, although their floats differ within the tolerance for sums.
    pub approximate_rows: u64,
    /// The columns by which rows were matched. Empty if there are none, or if no row differs.
    pub key: Vec<String>,
    /// Whether `key` was found in the data, because none is declared.
    pub is_key_inferred: bool,
    pub changed_columns: Vec<ColumnDiff>,
    pub added_columns: Vec<String>,
    pub removed_columns: Vec<String>,
    pub retyped_columns: Vec<RetypedColumn>,
    /// Columns that were left out, because counts would reveal their sensitive values.
    pub ignored_columns: Vec<String>,
    pub samples: Vec<RowSample>,
}

impl TableDiff {
    /// The number of rows that were added, removed or changed.
    #[must_use]
    pub fn differing_rows(&self) -> u64 {
        self.added_rows + self.removed_rows + self.changed_rows
    }

    #[must_use]
    pub fn differs(&self) -> bool {
        self.differing_rows() > 0
            || !self.added_columns.is_empty()
            || !self.removed_columns.is_empty()
            || !self.retyped_columns.is_empty()
    }

    /// Such as `20 → 21 rows: 2 added, 1 removed, 5 changed`.
    #[must_use]
    pub fn summary(&self) -> String {
        let counts = [
            (self.added_rows, "added"),
            (self.removed_rows, "removed"),
            (self.changed_rows, "changed"),
        ];
        let counts: Vec<String> = counts
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, change)| format!("{} {change}", number(*count)))
            .collect();

        let rows = plural(self.rows_after, "row");
        match (self.rows_before == self.rows_after, counts.is_empty()) {
            (_, true) if self.approximate_rows > 0 => format!("{rows}, equal within tolerance"),
            (_, true) if self.differs() || !self.ignored_columns.is_empty() => {
                format!("{rows}, equal in the compared columns")
            }
            (_, true) => format!("{rows}, all equal"),
            (true, false) => format!("{rows}: {}", counts.join(", ")),
            (false, false) => {
                let before = number(self.rows_before);
                format!("{before} → {rows}: {}", counts.join(", "))
            }
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ColumnDiff {
    pub name: String,
    /// The number of rows in which its value has changed.
    pub changed_rows: u64,
}

/// A column whose type differs. Its values are still compared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RetypedColumn {
    pub name: String,
    pub before: DataType,
    pub after: DataType,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RowChange {
    Changed,
    Removed,
    Added,
}

/// One of the differing rows. Sensitive values are `***`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RowSample {
    pub change: RowChange,
    /// For a changed row, its key and its changed columns. Otherwise all columns.
    pub cells: Vec<CellSample>,
}

/// The values of a cell as text. `None` is null, or the side that lacks the row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CellSample {
    pub column: String,
    pub is_key: bool,
    pub before: Option<String>,
    pub after: Option<String>,
}

impl fmt::Display for RowSample {
    /// Writes one line, such as `~ id=7, total: 3.5 → 4`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MAX_CELLS: usize = 6;

        let text = |value: &Option<String>| {
            let value = match value.as_deref() {
                None => "null",
                Some("null") => "'null'",
                Some("") => "''",
                Some(value) => value,
            };
            value.replace(char::is_control, " ")
        };
        let cell = |cell: &CellSample| {
            let (column, before, after) = (&cell.column, text(&cell.before), text(&cell.after));
            match self.change {
                RowChange::Changed if !cell.is_key => format!("{column}: {before} → {after}"),
                RowChange::Changed | RowChange::Added => format!("{column}={after}"),
                RowChange::Removed => format!("{column}={before}"),
            }
        };

        let mark = match self.change {
            RowChange::Changed => '~',
            RowChange::Removed => '-',
            RowChange::Added => '+',
        };
        let cells: Vec<String> = self.cells.iter().take(MAX_CELLS).map(cell).collect();
        let more = if self.cells.len() > MAX_CELLS {
            ", …"
        } else {
            ""
        };
        write!(f, "{mark} {}{more}", cells.join(", "))
    }
}

/// The most rows of one dataset that may be added, removed or changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeThreshold {
    Rows(u64),
    /// Of the rows in the old version.
    Share(Percent),
}

impl ChangeThreshold {
    fn is_exceeded_by(self, table: &TableDiff) -> bool {
        // A removed column changes every row.
        let mut differing = table.differing_rows();
        if !table.removed_columns.is_empty() {
            differing = differing.max(table.rows_before);
        }

        match self {
            Self::Rows(rows) => differing > rows,
            Self::Share(share) => {
                u128::from(differing) * 1_000_000
                    > u128::from(table.rows_before) * u128::from(share.ppm)
            }
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a number of rows or a percentage, such as `0` or `2.5%`")]
pub struct InvalidThreshold;

impl FromStr for ChangeThreshold {
    type Err = InvalidThreshold;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse() {
            Ok(rows) => Ok(Self::Rows(rows)),
            Err(_) => text.parse().map(Self::Share).map_err(|_| InvalidThreshold),
        }
    }
}

impl fmt::Display for ChangeThreshold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rows(rows) => f.write_str(&plural(*rows, "row")),
            Self::Share(share) => share.fmt(f),
        }
    }
}

impl Serialize for ChangeThreshold {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
