//! Invalid SQL, and values and columns of the wrong type.

use super::sinks::conversion_help;
use super::suggest::{quoted_list, similar_or};
use crate::diagnostic::{Diagnostic, DiagnosticSpan};
use crate::sql::readable_name;
use crate::types::DataType;

codes! {
    SQL_SYNTAX = "E0201", "sql-syntax", Error;
    /// A `@then` that null values pass.
    NULL_PASSES = "W0201", "null-passes", Warning;
    TYPE_MISMATCH = "E0202", "type-mismatch", Error;
    NOT_BOOLEAN = "E0203", "not-boolean", Error;
    /// Valid SQL that is not allowed in this context, such as a subquery in a row expression.
    SQL_NOT_ALLOWED = "E0204", "sql-not-allowed", Error;
    /// SQL that the engine rejects for a reason without its own code.
    SQL_OTHER = "E0205", "sql-other", Error;
    /// A literal that is not a value of its type.
    BAD_VALUE = "E0206", "bad-value", Error;
    /// A `@when` on a step that changes the type of a column.
    GUARDED_TYPE_CHANGE = "E0207", "guarded-type-change", Error;
    /// A new column that is only `null`, so its type is unknown.
    UNTYPED_NULL = "E0208", "untyped-null", Error;
    /// A column or view of the wrong type for a step's parameter.
    PARAMETER_TYPE = "E0209", "parameter-type", Error;
    COLUMN_PASSED_TWICE = "E0210", "column-passed-twice", Error;
    BAD_WINDOW = "E0211", "bad-window", Error;
    /// `now()` in a stream.
    CLOCK_IN_STREAM = "E0212", "clock-in-stream", Error;
    /// Two columns with the same name.
    COLUMN_CONFLICT = "E0213", "column-conflict", Error;
    /// A comparison that is never true, such as with a string that is not a value of the enum.
    IMPOSSIBLE_COMPARISON = "W0214", "impossible-comparison", Warning;
    /// `/` between integers, which drops the fraction.
    INTEGER_DIVISION = "W0215", "integer-division", Warning;
    /// A query has two output columns with the same name.
    RENAMED_COLUMN = "W0216", "renamed-duplicate-column", Warning;
}

/// Builds [`SQL_SYNTAX`]. `message` comes from the engine's parser.
#[must_use]
pub fn sql_syntax(span: DiagnosticSpan, message: &str, help: Option<&str>) -> Diagnostic {
    let default_help = "write an SQL expression, with text in single quotes and names without \
         quotes or in double quotes";
    Diagnostic::new(&SQL_SYNTAX, span, message)
        .with_label("syntax error")
        .with_help(help.unwrap_or(default_help))
}

/// Builds [`NULL_PASSES`]. `columns` may be null.
#[must_use]
pub fn null_passes(span: DiagnosticSpan, columns: &[String]) -> Diagnostic {
    Diagnostic::new(
        &NULL_PASSES,
        span,
        format!("rows pass this check when {} is null", quoted_list(columns)),
    )
    .with_label("null counts as passed")
    .with_help(format!(
        "begin the condition with `{} is not null and`, or add a `@when` that selects only \
             rows with a value",
        columns
            .first()
            .map(|column| readable_name(column))
            .unwrap_or_default()
    ))
}

/// Builds [`TYPE_MISMATCH`]. `message` comes from the engine's planner.
#[must_use]
pub fn type_mismatch(span: DiagnosticSpan, message: &str, help: Option<&str>) -> Diagnostic {
    let default_help = "convert one side with `cast(… as type)`, or with `try_cast` to get null \
         when the conversion fails";
    Diagnostic::new(&TYPE_MISMATCH, span, message)
        .with_label("incompatible types")
        .with_help(help.unwrap_or(default_help))
}

/// Builds [`NOT_BOOLEAN`]. `what` names the condition, such as ``a `@when` ``.
#[must_use]
pub fn not_boolean(span: DiagnosticSpan, what: &str, ty: &DataType) -> Diagnostic {
    Diagnostic::new(
        &NOT_BOOLEAN,
        span,
        format!("{what} must be `boolean`, but this is `{ty}`"),
    )
    .with_label(format!("has type `{ty}`"))
    .with_help("write a comparison, such as `… is not null` or `… > 0`")
}

#[must_use]
pub fn sql_not_allowed(span: DiagnosticSpan, message: &str, help: Option<&str>) -> Diagnostic {
    let default_help = "move it to a step whose `@do` is a `select`: subqueries, aggregates and \
         window functions are allowed only there";
    Diagnostic::new(&SQL_NOT_ALLOWED, span, message)
        .with_label("not allowed here")
        .with_help(help.unwrap_or(default_help))
}

/// Builds [`SQL_OTHER`]. `message` comes from the engine.
#[must_use]
pub fn sql_other(span: DiagnosticSpan, message: &str, help: Option<&str>) -> Diagnostic {
    let diagnostic =
        Diagnostic::new(&SQL_OTHER, span, message).with_label("rejected by the SQL engine");
    match help {
        Some(help) => diagnostic.with_help(help),
        None => diagnostic,
    }
}

/// Builds [`BAD_VALUE`]. `why` is a short phrase for the label.
#[must_use]
pub fn bad_value(span: DiagnosticSpan, text: &str, ty: &DataType, why: &str) -> Diagnostic {
    Diagnostic::new(&BAD_VALUE, span, format!("`{text}` is not of type `{ty}`"))
        .with_label(why.to_owned())
        .with_help(format!("write a `{ty}` value"))
}

/// A literal that is converted to `ty`, which always fails.
#[must_use]
pub fn unreadable_literal(span: DiagnosticSpan, text: &str, ty: &DataType) -> Diagnostic {
    let diagnostic = bad_value(span, text, ty, "this conversion always fails");
    match ty {
        DataType::Date => diagnostic.with_help("write a date as `'2024-01-31'`"),
        DataType::Time => diagnostic.with_help("write a time as `'23:59:00'`"),
        DataType::Timestamp { .. } => {
            diagnostic.with_help("write a timestamp as `'2024-01-31T23:59:00'`")
        }
        DataType::Interval => diagnostic.with_help("write an interval as `'1 day 2 hours'`"),
        DataType::Boolean => diagnostic.with_help("write `true` or `false`"),
        _ => diagnostic,
    }
}

/// Builds [`GUARDED_TYPE_CHANGE`]. `guard` is the `@when`.
#[must_use]
pub fn guarded_type_change(
    span: DiagnosticSpan,
    column: &str,
    old: &DataType,
    new: &DataType,
    guard: DiagnosticSpan,
) -> Diagnostic {
    let message = format!(
        "`{column}` changes from `{old}` to `{new}`, which affects all rows, so the step cannot \
         have a `@when`"
    );
    Diagnostic::new(&GUARDED_TYPE_CHANGE, span, message)
        .with_label("applies to every row")
        .with_secondary(guard, "selects only some rows")
        .with_help(
            "keep the type with `cast`, or move the assignment to its own step, without `@when`",
        )
}

#[must_use]
pub fn untyped_null(span: DiagnosticSpan, column: &str) -> Diagnostic {
    Diagnostic::new(
        &UNTYPED_NULL,
        span,
        format!("the type of the new column `{column}` is unknown"),
    )
    .with_label("`null` has no type")
    .with_help("add a type, such as `cast(null as string)`")
}

/// Builds [`PARAMETER_TYPE`]. `given` is the column, and `name` the parameter or step that needs
/// the type `wanted`.
#[must_use]
pub fn parameter_type(
    span: DiagnosticSpan,
    given: &str,
    found: &DataType,
    name: &str,
    wanted: &DataType,
) -> Diagnostic {
    Diagnostic::new(
        &PARAMETER_TYPE,
        span,
        format!("`{given}` is `{found}`, but `{name}` needs `{wanted}`"),
    )
    .with_label(format!("has type `{found}`"))
    .with_help(conversion_help(given, wanted))
}

/// Builds [`COLUMN_PASSED_TWICE`]. `first` is the first argument with this column.
#[must_use]
pub fn column_passed_twice(
    span: DiagnosticSpan,
    column: &str,
    first: DiagnosticSpan,
) -> Diagnostic {
    Diagnostic::new(
        &COLUMN_PASSED_TWICE,
        span,
        format!("`{column}` is passed to the step twice"),
    )
    .with_label("passed again here")
    .with_secondary(first, "first passed here")
    .with_help(format!(
        "the step may change both parameters: copy the column in a step above, \
             `@do copy = {}`, and pass the copy",
        readable_name(column)
    ))
}

#[must_use]
pub fn bad_window(
    span: DiagnosticSpan,
    message: impl Into<String>,
    help: impl Into<String>,
) -> Diagnostic {
    Diagnostic::new(&BAD_WINDOW, span, message).with_help(help)
}

/// Builds [`CLOCK_IN_STREAM`]. `source` is the unbounded source that makes the scenario a stream.
#[must_use]
pub fn clock_in_stream(span: DiagnosticSpan, source: &str) -> Diagnostic {
    Diagnostic::new(&CLOCK_IN_STREAM, span, "`now()` cannot be used in a stream")
        .with_label("reads the clock")
        .with_note(format!(
            "`{source}` is unbounded, so the scenario runs as a stream, and a \
             replay would give different results"
        ))
        .with_help("use the column with the event's own time, or the `window_end` of its window")
}

#[must_use]
pub fn column_conflict(span: DiagnosticSpan, column: &str) -> Diagnostic {
    Diagnostic::new(
        &COLUMN_CONFLICT,
        span,
        format!("duplicate column `{column}`"),
    )
    .with_label("this name is already taken")
    .with_help("choose another name, or drop the existing column first")
}

/// Builds [`INTEGER_DIVISION`]. `sql` is the division.
#[must_use]
pub fn integer_division(span: DiagnosticSpan, sql: &str) -> Diagnostic {
    let message = format!("`{sql}` divides integers, so it drops the fraction");
    Diagnostic::new(&INTEGER_DIVISION, span, message)
        .with_label("`7 / 2` is 3")
        .with_help(
            "for a fraction, cast before the division: `cast(a as double) / b`; for a whole \
             number, write `a // b`",
        )
}

/// Builds [`RENAMED_COLUMN`].
#[must_use]
pub fn renamed_column(span: DiagnosticSpan, written_name: &str, name: &str) -> Diagnostic {
    let message =
        format!("the query already has a column `{written_name}`, so this one is named `{name}`");
    Diagnostic::new(&RENAMED_COLUMN, span, message)
        .with_label("duplicate name")
        .with_help("name it with `as`, or leave it out with `* exclude (…)` or `join … using (…)`")
}

/// Builds [`IMPOSSIBLE_COMPARISON`]. `values` are those of the enum; when empty, `column` is
/// compared with a literal `null`.
#[must_use]
pub fn impossible_comparison(
    span: DiagnosticSpan,
    column: &str,
    text: &str,
    values: &[String],
) -> Diagnostic {
    if values.is_empty() {
        let name = readable_name(column);
        return Diagnostic::new(
            &IMPOSSIBLE_COMPARISON,
            span,
            format!("comparing `{column}` with null is never true"),
        )
        .with_label("the result is always null")
        .with_help(format!("write `{name} is null` or `{name} is not null`"));
    }

    Diagnostic::new(
        &IMPOSSIBLE_COMPARISON,
        span,
        format!("`{column}` is never `{text}`"),
    )
    .with_label("not a value of the enum")
    .with_help(similar_or(
        text,
        values,
        &format!("the values are {}", quoted_list(values)),
    ))
}
