//! Sinks whose rows do not fit their contract, and sinks that conflict with each other.

use super::suggest::{nearest, quoted_list};
use crate::diagnostic::{Diagnostic, DiagnosticSpan};
use crate::sql::{readable_cast, readable_name};
use crate::types::DataType;

codes! {
    /// The rows lack a field of the sink's contract.
    SINK_MISSING_COLUMN = "E0401", "sink-missing-column", Error;
    /// Columns that reach a sink, but are not in its contract.
    DROPPED_COLUMNS = "W0401", "dropped-columns", Warning;
    SINK_TYPE = "E0402", "sink-type", Error;
    /// A column may be null, but the sink's contract requires a value.
    SINK_NULLABLE = "E0403", "sink-nullable", Error;
    /// Rows that match no `when` of a step's sinks would be lost.
    SWITCH_WITHOUT_OTHERWISE = "E0404", "switch-without-otherwise", Error;
    /// An `otherwise` without a `when` on the same step, or a second `otherwise`.
    OTHERWISE_WITHOUT_SWITCH = "E0405", "otherwise-without-switch", Error;
    /// Two sinks write to the same location, or a scenario writes to a location that it reads.
    SAME_TARGET = "E0406", "same-target", Error;
    /// A required field with `@mask(null)`.
    NULL_MASK_REQUIRED = "E0407", "null-mask-required", Error;
    /// Each interval of a scenario writes to the same file.
    OVERWRITTEN_INTERVAL = "E0408", "overwritten-interval", Error;
    /// A timestamp with a zone is compared with the day of an interval, which is in UTC.
    LOCAL_DAY = "W0411", "local-day", Warning;
    /// Incremental runs would leave different rows in a sink than one run over all input.
    NOT_INCREMENTAL = "E0420", "not-incremental", Error;
    /// A sink cannot find the rows that an updated source row no longer produces.
    CANNOT_RETRACT = "E0421", "cannot-retract", Error;
    /// The retractions of a sink would delete the rows of another scenario.
    SHARED_RETRACTION = "E0422", "shared-retraction", Error;
    /// A sink cannot tell whether a row is older than the stored one that it replaces.
    UNORDERED_CHANGES = "E0436", "unordered-changes", Error;
    /// Cutting a scenario at a `@materialize` could change its rows.
    CANNOT_MATERIALIZE = "E0437", "cannot-materialize", Error;
    /// No sink and no later step reads the rows of a step.
    UNUSED_STEP = "W0412", "unused-step", Warning;
    /// Each interval appends rows that do not depend on the interval.
    REPEATED_APPEND = "W0413", "repeated-append", Warning;
    /// A condition includes `$end`, which belongs to the next interval.
    INCLUSIVE_END = "W0414", "inclusive-end", Warning;
}

/// Builds [`CANNOT_MATERIALIZE`].
#[must_use]
pub fn cannot_materialize(
    span: DiagnosticSpan,
    message: impl Into<String>,
    help: impl Into<String>,
) -> Diagnostic {
    Diagnostic::new(&CANNOT_MATERIALIZE, span, message).with_help(help)
}

/// Builds [`REPEATED_APPEND`]. `unit` is that of the interval, such as `day`.
#[must_use]
pub fn repeated_append(span: DiagnosticSpan, unit: &str) -> Diagnostic {
    Diagnostic::new(
        &REPEATED_APPEND,
        span,
        format!("each {unit} appends its whole input again"),
    )
    .with_label("these rows do not depend on `$start` or `$end`")
    .with_help(format!(
        "select the rows of the {unit}, as in `@do keep where COLUMN >= $start and COLUMN < $end`; \
         if each {unit} should append all rows, add `per_batch=true`"
    ))
}

/// Builds [`INCLUSIVE_END`].
#[must_use]
pub fn inclusive_end(span: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(
        &INCLUSIVE_END,
        span,
        "this condition includes `$end`, which is the start of the next interval",
    )
    .with_label("two intervals read the rows at `$end`")
    .with_help("write `COLUMN >= $start and COLUMN < $end` instead of `between` or `<= $end`")
}

/// Builds [`UNUSED_STEP`].
#[must_use]
pub fn unused_step(span: DiagnosticSpan, name: &str) -> Diagnostic {
    Diagnostic::new(
        &UNUSED_STEP,
        span,
        format!("nothing reads the step `{name}`"),
    )
    .with_label("its result reaches no sink")
    .with_help(format!(
        "select from `{name}` in a later step, add a sink below it, or remove it"
    ))
}

/// Builds [`SINK_MISSING_COLUMN`]. `known` are the columns that reach the sink; `declared` is the
/// location of the field.
#[must_use]
pub fn sink_missing_column(
    span: DiagnosticSpan,
    contract: &str,
    field: &str,
    known: &[String],
    declared: DiagnosticSpan,
) -> Diagnostic {
    Diagnostic::new(
        &SINK_MISSING_COLUMN,
        span,
        format!("`{contract}` needs `{field}`, but the rows at this sink do not have it"),
    )
    .with_label(format!("no column `{field}`"))
    .with_secondary(declared, "declared here")
    .with_help(missing_column_help(field, known))
}

#[must_use]
pub fn dropped_columns(span: DiagnosticSpan, contract: &str, columns: &[String]) -> Diagnostic {
    let (are, them) = if columns.len() == 1 {
        ("is", "it")
    } else {
        ("are", "them")
    };
    let names: Vec<String> = columns.iter().map(|column| readable_name(column)).collect();
    Diagnostic::new(
        &DROPPED_COLUMNS,
        span,
        format!(
            "{} {are} not in `{contract}` and will not be written",
            quoted_list(columns)
        ),
    )
    .with_label("not written")
    .with_help(format!(
        "add {them} to the contract, or drop {them} in a step above: `@do drop {}`",
        names.join(", ")
    ))
}

/// How to get a column that is not among the `known` ones.
pub(super) fn missing_column_help(column: &str, known: &[String]) -> String {
    let name = readable_name(column);
    match nearest(column, known) {
        Some(similar) => format!(
            "rename `{similar}` in a step above: `@do rename {} to {name}`",
            readable_name(similar)
        ),
        None => format!("add it in a step above: `@do {name} = …`"),
    }
}

/// How to convert a column.
pub(super) fn conversion_help(column: &str, ty: &DataType) -> String {
    match readable_cast(column, ty) {
        Some(cast) => format!(
            "convert it in a step above: `@do {} = {cast}`",
            readable_name(column)
        ),
        None => format!("change it in a step above, so that it becomes `{ty}`"),
    }
}

/// Builds [`SINK_TYPE`]. `wanted` is the type in the contract.
#[must_use]
pub fn sink_type(
    span: DiagnosticSpan,
    contract: &str,
    column: &str,
    found: &DataType,
    wanted: &DataType,
    declared: DiagnosticSpan,
) -> Diagnostic {
    Diagnostic::new(
        &SINK_TYPE,
        span,
        format!("`{column}` is `{found}`, but `{contract}` needs `{wanted}`"),
    )
    .with_label(format!("`{column}` is `{found}` here"))
    .with_secondary(declared, "declared here")
    .with_help(conversion_help(column, wanted))
}

/// Builds [`OVERWRITTEN_INTERVAL`]. `unit` is that of the scenario's `@interval`.
#[must_use]
pub fn overwritten_interval(span: DiagnosticSpan, unit: &str, path: &str) -> Diagnostic {
    Diagnostic::new(
        &OVERWRITTEN_INTERVAL,
        span,
        format!("each {unit} would replace the rows of the {unit} before in `{path}`"),
    )
    .with_label("the path is the same for every interval")
    .with_help(
        "write `${start}` in the path, or add the rows to a table: `type=delta, mode=append`",
    )
}

/// Builds [`OVERWRITTEN_INTERVAL`] for a scenario with an incremental source.
#[must_use]
pub fn overwritten_rows(span: DiagnosticSpan, path: &str) -> Diagnostic {
    Diagnostic::new(
        &OVERWRITTEN_INTERVAL,
        span,
        format!("each run would replace the rows of earlier ones in `{path}`"),
    )
    .with_label("a source has `since=`, so a run only has new rows")
    .with_help("add the rows to a table: `type=delta, mode=append`")
}

/// Builds [`OVERWRITTEN_INTERVAL`]. `by` are the columns by which a sink finds the rows to replace.
#[must_use]
pub fn shared_by_intervals(span: DiagnosticSpan, unit: &str, by: &[String]) -> Diagnostic {
    Diagnostic::new(
        &OVERWRITTEN_INTERVAL,
        span,
        format!(
            "each {unit} would replace the rows of other {unit}s with the same {}",
            quoted_list(by)
        ),
    )
    .with_label(format!("no column of `by=` or `partition=` has the {unit}"))
    .with_help(format!(
        "write `mode=append` to a table, which replaces only the rows of a {unit} that runs again"
    ))
}

#[must_use]
pub fn not_incremental(
    span: DiagnosticSpan,
    message: impl Into<String>,
    help: impl Into<String>,
) -> Diagnostic {
    Diagnostic::new(&NOT_INCREMENTAL, span, message)
        .with_note(
            "all runs together must write the rows of one run over everything, unless the sink \
             has `per_batch=true`",
        )
        .with_help(help)
}

#[must_use]
pub fn cannot_retract(
    span: DiagnosticSpan,
    message: impl Into<String>,
    help: impl Into<String>,
) -> Diagnostic {
    Diagnostic::new(&CANNOT_RETRACT, span, message)
        .with_note("if source rows are never updated, add `retract=false` to the sink")
        .with_help(help)
}

/// Builds [`UNORDERED_CHANGES`]. `order` names the value by which a full run picks the latest row.
#[must_use]
pub fn unordered_changes(span: DiagnosticSpan, order: &str, help: &str) -> Diagnostic {
    let message = format!(
        "a row that arrives late would replace a newer one, because this sink cannot compare them \
         by {order}"
    );
    Diagnostic::new(&UNORDERED_CHANGES, span, message)
        .with_note(
            "if the changes of each row always arrive in order, add `allow_late=true` to the sink",
        )
        .with_help(help)
}

/// Builds [`SHARED_RETRACTION`]. `other` is the sink of the other scenario.
#[must_use]
pub fn shared_retraction(span: DiagnosticSpan, target: &str, other: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(
        &SHARED_RETRACTION,
        span,
        format!(
            "this sink would delete the rows that another scenario writes to `{target}` from the \
             same source"
        ),
    )
    .with_label("deletes the rows that its scenario filters out")
    .with_secondary(other, "also written here")
    .with_help("write all rows in one scenario, or add `retract=false` to this sink")
}

/// Builds [`LOCAL_DAY`]. `bound` is `$start` or `$end`.
#[must_use]
pub fn local_day(span: DiagnosticSpan, column: &str, zone: &str, bound: &str) -> Diagnostic {
    Diagnostic::new(
        &LOCAL_DAY,
        span,
        format!(
            "beside `{column}`, `{bound}` means midnight in `{zone}`, but the interval is in UTC"
        ),
    )
    .with_label("some of these rows can arrive after their day is done")
    .with_help(format!(
        "add `zone=\"{zone}\"` to `@interval` for local days, or `zone=UTC` to compare in UTC"
    ))
}

/// Builds [`SINK_TYPE`]. `format` has no type for the column.
#[must_use]
pub fn unsupported_by_format(
    span: DiagnosticSpan,
    column: &str,
    found: &DataType,
    format: &str,
) -> Diagnostic {
    let help = match found {
        DataType::Interval => format!(
            "write its length in seconds: `@do {0} = extract(epoch from {0})`",
            readable_name(column)
        ),
        _ => conversion_help(column, &DataType::String),
    };
    Diagnostic::new(
        &SINK_TYPE,
        span,
        format!("`{column}` is `{found}`, but {format} has no type for it"),
    )
    .with_label(format!("`{column}` is `{found}` here"))
    .with_help(help)
}

#[must_use]
pub fn sink_nullable(
    span: DiagnosticSpan,
    contract: &str,
    column: &str,
    declared: DiagnosticSpan,
) -> Diagnostic {
    let name = readable_name(column);
    Diagnostic::new(
        &SINK_NULLABLE,
        span,
        format!("`{column}` may be null, but `{contract}` requires it"),
    )
    .with_label(format!("`{column}` may be null here"))
    .with_secondary(declared, "required here")
    .with_help(format!(
        "mark the field as `@required` in the contract of its source, or add \
         `@then {name} is not null` to a step above that has no `@when`"
    ))
}

#[must_use]
pub fn switch_without_otherwise(span: DiagnosticSpan, step: &str) -> Diagnostic {
    Diagnostic::new(
        &SWITCH_WITHOUT_OTHERWISE,
        span,
        format!("rows of `{step}` that match no `when` would be lost"),
    )
    .with_label("the last sink with a condition")
    .with_help("add `@sink(…) otherwise`, or a sink without a condition")
}

#[must_use]
pub fn otherwise_without_switch(span: DiagnosticSpan, message: impl Into<String>) -> Diagnostic {
    Diagnostic::new(&OTHERWISE_WITHOUT_SWITCH, span, message).with_help(
        "use `otherwise` once per step, next to a sink with `when`: it gets the rows \
             that match no `when`",
    )
}

/// How a source or sink uses the data that a diagnostic is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataAccess {
    Read,
    Write,
}

impl DataAccess {
    fn participle(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "written",
        }
    }
}

/// Builds [`SAME_TARGET`]. `first` is the conflicting source or sink.
#[must_use]
pub fn same_target(
    span: DiagnosticSpan,
    target: &str,
    first: DiagnosticSpan,
    access: DataAccess,
) -> Diagnostic {
    let (message, word) = if access == DataAccess::Read {
        ("is read and written by the same scenario", "read here")
    } else {
        ("is written by two sinks", "also written here")
    };
    Diagnostic::new(&SAME_TARGET, span, format!("`{target}` {message}"))
        .with_label("written here")
        .with_secondary(first, word)
        .with_help("use another path for this sink")
}

/// An alert that would be appended to data. `first` is the source or sink that uses it.
#[must_use]
pub fn alert_into_data(
    span: DiagnosticSpan,
    target: &str,
    first: DiagnosticSpan,
    access: DataAccess,
) -> Diagnostic {
    let word = access.participle();
    Diagnostic::new(
        &SAME_TARGET,
        span,
        format!("alerts cannot be appended to `{target}`, which contains data"),
    )
    .with_label("appended here")
    .with_secondary(first, format!("{word} here"))
    .with_help("use another file, such as `alerts/alerts.jsonl`")
}

/// A golden that `runi test --update` would write over data. See [`alert_into_data`].
#[must_use]
pub fn golden_into_data(
    span: DiagnosticSpan,
    target: &str,
    first: DiagnosticSpan,
    access: DataAccess,
) -> Diagnostic {
    let word = access.participle();
    Diagnostic::new(
        &SAME_TARGET,
        span,
        format!("`{target}` contains data, which `runi test --update` would replace"),
    )
    .with_label("written by tests")
    .with_secondary(first, format!("{word} here"))
    .with_help("use another file, such as `golden/expected.csv`")
}

#[must_use]
pub fn null_mask_required(
    span: DiagnosticSpan,
    contract: &str,
    field: &str,
    declared: DiagnosticSpan,
) -> Diagnostic {
    Diagnostic::new(
        &NULL_MASK_REQUIRED,
        span,
        format!("`@mask(null)` makes `{field}` null, but `{contract}` requires it"),
    )
    .with_label("would write nulls")
    .with_secondary(declared, "required and masked here")
    .with_help("use `@mask(redact)`, or remove `@required`")
}
