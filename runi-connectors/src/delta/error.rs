//! Why an existing Delta table cannot be written, or read incrementally.

use runi_model::diagnostics::quoted_list;

/// A table that does not match the sink, or uses a feature that the writer lacks.
#[derive(Debug, thiserror::Error)]
pub(super) enum IncompatibleTable {
    #[error("{0}")]
    InvalidSchema(String),
    #[error(
        "the table needs Delta reader version {reader} and writer version {writer}, which are not \
         supported; write to a new table"
    )]
    UnsupportedVersion { reader: i32, writer: i32 },
    #[error("Runi cannot write to a table with {}; write to a new table", quoted_list(.0))]
    UnsupportedFeatures(Vec<String>),
    #[error("column `{column}` of the table has `{key}`, which this sink cannot honor")]
    ColumnRule { column: String, key: String },
    #[error("{name} of the table cannot be checked: {reason}")]
    UncheckedConstraint { name: String, reason: String },
    #[error(
        "a row violates {name} of the table; add the rule to the contract to quarantine such \
         rows"
    )]
    ViolatedConstraint { name: String },
    #[error(
        "the column `{0}` of the table is `NOT NULL`, but the sink does not write it; add it to the \
         sink, or ask the table's owner to drop the constraint"
    )]
    RequiredColumn(String),
    #[error(
        "the sink does not write {}, and cannot keep `variant` values in the rows that it \
         replaces; use `mode=append`, or write to a new table",
        quoted_list(.0)
    )]
    VariantColumns(Vec<String>),
    #[error(
        "the sink does not write {}, so the rows that it replaces would lose values that another \
         tool or sink has written; declare these fields and supply their values, or set them to \
         null in the stored rows; only `mode=merge` keeps values, and only those of whole columns",
        quoted_list(.0)
    )]
    ForeignValues(Vec<String>),
    #[error(
        "several rows of the table have the key of one new row, so it is ambiguous which values \
         of {} it keeps; remove the duplicates from the table",
        quoted_list(.0)
    )]
    AmbiguousMatch(Vec<String>),
    #[error(
        "`[lineage] records` would add columns to a table that Runi does not manage, which can \
         break its other writers; set `metadata=false` on the sink to omit them, or \
         `metadata=true` to add them"
    )]
    InheritedMetadata,
    #[error("the table has constraints that these rows were not checked against")]
    NewConstraints,
    #[error("another writer has changed the columns of the table; run again")]
    ChangedMapping,
    #[error(
        "the table has `changeDataFeed`, and Runi writes no change files for updates and deletes; \
         use `mode=append` or `mode=overwrite`, or write to a new table"
    )]
    ChangeFeed,
    #[error(
        "the table is append-only, so its rows cannot be changed or deleted; its owner can set \
         `delta.appendOnly` to `false`"
    )]
    AppendOnly,
    #[error(
        "`{from}` is now `{to}`, but a Delta table cannot rename its column `{from}`; keep the \
         old name, or write to a new table"
    )]
    RenamedColumn { from: String, to: String },
    #[error(
        "the sink writes `{ours}`, but the table spells it `{stored}`, and Delta column names are \
         case-insensitive; rename it to `{stored}` in a step, and in the sink's contract"
    )]
    OtherSpelling { ours: String, stored: String },
    #[error("the table has no partitions; remove `partition=`, or write to a new table")]
    NotPartitioned,
    #[error("the table is partitioned by {}; write `partition=\"{}\"`", quoted_list(columns), columns.join(", "))]
    OtherPartitions { columns: Vec<String> },
    #[error(
        "the table is partitioned by {}, so the sink must write {}; add each partition column to \
         its rows and its contract, and write `partition=\"{}\"`",
        quoted_list(columns),
        quoted_list(omitted),
        columns.join(", ")
    )]
    OmittedPartitions {
        columns: Vec<String>,
        omitted: Vec<String>,
    },
    #[error("the columns do not match the table: {}; as the sink keeps rows of the table, undo \
         the change, reload the table with `--full-refresh`, or write to a new table", differences.join("; "))]
    Columns { differences: Vec<String> },
    /// A full refresh is no remedy, because it would delete what other tools have written.
    #[error(
        "the columns do not match the table: {}; Runi does not manage this table, so adapt the sink \
         to it, ask its owner to change it, or write to a new table",
        differences.join("; ")
    )]
    UnmanagedColumns { differences: Vec<String> },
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
    #[error("no longer has version {0} in its log")]
    Expired(u64),
    #[error("was created again after an earlier run has read it")]
    Recreated,
    #[error("has changed or deleted rows in version {0}")]
    RowsChanged(u64),
    #[error("has replaced a column with another one of the same name after version {0}")]
    ColumnReplaced(u64),
    #[error(
        "has combined files in version {0}, and a vacuum has deleted them before this scenario \
         read them"
    )]
    Vacuumed(u64),
    #[error("has lost the changes of version {0} to a vacuum")]
    ChangesVacuumed(u64),
    #[error("had other privacy labels in version {0}, which its deleted rows would still need")]
    Relabeled(u64),
    #[error("had another column mapping in version {0}, which its deleted rows would still need")]
    Remapped(u64),
}

/// Why a source cannot read the version that it selects. Each message follows the table's name.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnavailableVersion {
    #[error("has no such version in its log; `runi table history` lists its versions")]
    NotInLog,
    #[error(
        "has sensitive columns, which earlier versions may store without their masks; remove \
         `version=` and `timestamp=`"
    )]
    Sensitive,
}
