//! Why an existing Delta table cannot be written, or read incrementally.

use runi_model::diagnostics::quoted_list;

/// A table that does not match the sink, or uses a feature that the writer lacks.
#[derive(Debug, thiserror::Error)]
pub(super) enum IncompatibleTable {
    #[error("{0}")]
    InvalidSchema(String),
    #[error("{0}; write to a new table")]
    UnsupportedProtocol(String),
    #[error("the table has the constraint `{0}`, which this sink cannot check")]
    Constraint(String),
    #[error("the table uses column mapping, which is not supported")]
    ColumnMapping,
    #[error("column `{column}` of the table has `{key}`, which this sink cannot check")]
    ColumnRule { column: String, key: &'static str },
    #[error(
        "`{from}` is now `{to}`, but a Delta table cannot rename its column `{from}`; keep the \
         old name, or write to a new table"
    )]
    RenamedColumn { from: String, to: String },
    #[error("the table has no partitions; remove `partition=`, or write to a new table")]
    NotPartitioned,
    #[error("the table is partitioned by {}; write `partition=\"{}\"`", quoted_list(columns), columns.join(", "))]
    OtherPartitions { columns: Vec<String> },
    #[error("the columns do not match the table: {}; as the sink keeps rows of the table, undo \
         the change, reload the table with `--full-refresh`, or write to a new table", differences.join("; "))]
    Columns { differences: Vec<String> },
    #[error("{}; write the table again with the wider types: \
         `runi table widen '{path}' {contract} --yes`", differences.join("; "))]
    NarrowerTypes {
        differences: Vec<String>,
        path: String,
        contract: String,
    },
}

/// Why the rows added since an earlier read are unknown. Each message follows the table's name.
#[derive(Debug, thiserror::Error)]
pub(super) enum HistoryGap {
    #[error("is at version {newest}, but an earlier run has read version {since}")]
    Rewound { newest: u64, since: u64 },
    #[error("no longer has version {0} in its log, so its sink may need a longer `time_travel=`")]
    Expired(u64),
    #[error("was created again after an earlier run has read it")]
    Recreated,
    #[error("has changed or deleted rows in version {0}")]
    RowsChanged(u64),
    #[error(
        "has combined files in version {0}, and a vacuum has deleted them before this scenario \
         read them"
    )]
    Vacuumed(u64),
}
