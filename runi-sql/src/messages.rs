//! Creates [`SqlError`]s, and converts DataFusion's errors to them.

use crate::error::QueryError;
use crate::execution::evaluate::evaluation_message;
use crate::parser::lambdas::with_written_parameters;
use crate::parser::repeated_names::without_number;
use crate::parser::text::SqlText;
use crate::planner::UnknownView;
use crate::rewrite::lifted::NOT_SELECTED;
use datafusion::common::{Column, DataFusionError, SchemaError, Span};
use datafusion::sql::sqlparser::tokenizer::{Location, Span as SqlSpan};
use runi_model::sql::{SqlError, SqlErrorKind};
use std::error::Error;
use std::ops::Range;

/// The existing names, for "did you mean".
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct KnownNames<'a> {
    /// The columns of a row expression. Empty for queries, because DataFusion's error contains the
    /// list.
    pub(crate) columns: &'a [String],
    pub(crate) views: &'a [String],
}

/// The message for a correlated subquery that DataFusion cannot execute as a join.
pub(crate) const CORRELATED: &str = "this kind of correlated subquery is not supported";

/// The help for [`CORRELATED`].
pub(crate) const USE_JOIN: &str =
    "rewrite it as a join with `=` or `is not distinct from` in its condition";

/// Known fragments of DataFusion's subquery errors, each with Runi's message and help.
const SUBQUERIES: [(&str, &str, &str); 5] = [
    ("does not support logical expression", CORRELATED, USE_JOIN),
    (
        "specified more than once",
        "two `with` queries have the same name",
        "rename one of them",
    ),
    (
        NOT_SELECTED,
        NOT_SELECTED,
        "select the subquery as a column, and order by this column in an outer `select`",
    ),
    (
        "should only return one column",
        "this subquery has several columns",
        "select only one of them",
    ),
    (
        "subquery can only be used in",
        "a subquery is not allowed here",
        "select it as a column in another subquery, and use this column in the outer `select`",
    ),
];

/// Like [`SUBQUERIES`], for windows.
const WINDOWS: [(&str, &str, &str); 7] = [
    (
        "run range queries on datatype",
        "a window cannot be ordered by a struct or a list",
        "order by its parts, as in `order by place.city, place.zip`",
    ),
    (
        "start bound cannot be UNBOUNDED FOLLOWING",
        "a window cannot start at `unbounded following`",
        "write `between unbounded preceding and …`, or swap the limits",
    ),
    (
        "end bound cannot be UNBOUNDED PRECEDING",
        "a window cannot end at `unbounded preceding`",
        "write `between … and unbounded following`, or swap the limits",
    ),
    (
        "must be non negative integers",
        "`rows` and `groups` frame offsets must be non-negative integers",
        "write a literal, such as `rows 2 preceding`",
    ),
    (
        "frame offsets for RANGE must be",
        "`range` frame offsets must be literals",
        "write a number, or an interval such as `interval '2 days'`",
    ),
    (
        "RANGE requires exactly one ORDER BY",
        "a `range` with a distance needs one column in `order by`",
        "order by one column, or use `rows`",
    ),
    (
        "GROUPS requires an ORDER BY",
        "`groups` needs `order by`",
        "add `order by` to the window",
    ),
];

/// Like [`SUBQUERIES`], for functions.
const FUNCTIONS: [(&str, &str, &str); 3] = [
    (
        "Min/Max accumulator not implemented",
        "`min` and `max` cannot compare maps",
        "compare one of their values, such as `max(m['key'])`",
    ),
    (
        "GROUPING aggregate function",
        "`grouping` needs `group by` with `rollup`, `cube` or `grouping sets`",
        "use it in a subquery with groups, and its column in the outer `select`",
    ),
    (
        "support Literal types for field at idx",
        "the number of rows in `lag`, `lead`, `ntile` and `nth_value` must be a literal",
        "write a number, such as `lag(price, 1)`",
    ),
];

/// The fallback help for constructs that DataFusion does not support.
const UNSUPPORTED: &str = "Runi's `docs/reference/sql.md` lists other ways to write such queries";

/// The message for a `limit` or `offset` that is not a literal.
pub(crate) const LIMIT_NOT_LITERAL: &str = "`limit` and `offset` must be literal numbers";

pub(crate) fn syntax(message: String, range: Option<Range<usize>>) -> SqlError {
    SqlError {
        kind: SqlErrorKind::Syntax,
        message,
        range,
        help: None,
    }
}

pub(crate) fn not_allowed(
    message: impl Into<String>,
    range: Option<Range<usize>>,
    help: impl Into<String>,
) -> SqlError {
    SqlError {
        kind: SqlErrorKind::NotAllowed,
        message: message.into(),
        range,
        help: Some(help.into()),
    }
}

/// A disallowed construct that is detected in a plan, where no span is available.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct RejectedSql {
    message: String,
    help: String,
}

/// Returns an error with a [`RejectedSql`].
pub(crate) fn rejected<T>(
    message: impl Into<String>,
    help: impl Into<String>,
) -> Result<T, DataFusionError> {
    Err(DataFusionError::External(Box::new(RejectedSql {
        message: message.into(),
        help: help.into(),
    })))
}

/// Whether DataFusion's span for the error is missing or imprecise.
pub(crate) fn needs_span(error: &SqlError) -> bool {
    error.kind == SqlErrorKind::Type
        || error.kind == SqlErrorKind::NotAllowed && error.range.is_none()
}

/// The runtime error for invalid SQL. The compiler normally reports it first.
pub(crate) fn cannot_plan(sql: &str, errors: &[SqlError]) -> QueryError {
    let message = errors
        .iter()
        .map(|error| error.message.as_str())
        .collect::<Vec<_>>()
        .join("; ");
    QueryError::Other {
        context: format!("cannot plan `{sql}`"),
        message,
    }
}

/// Converts all errors that DataFusion collected. The result is never empty.
pub(crate) fn convert(
    error: &DataFusionError,
    text: &SqlText<'_>,
    known: KnownNames<'_>,
) -> Vec<SqlError> {
    let mut errors: Vec<SqlError> = Vec::new();
    for error in error.iter() {
        let error = convert_one(error, text, known);
        if !errors.contains(&error) {
            errors.push(error);
        }
    }
    errors
}

#[expect(clippy::too_many_lines, reason = "one match arm per kind of error")]
fn convert_one(error: &DataFusionError, text: &SqlText<'_>, known: KnownNames<'_>) -> SqlError {
    let range = error
        .diagnostic()
        .and_then(|diagnostic| diagnostic.span)
        .map(|span| text.range(sql_span(span)));

    let root = error.find_root();
    if let DataFusionError::External(external) = root {
        if let Some(UnknownView(name)) = external.downcast_ref() {
            return unknown_table(name.clone(), range, text, known.views.to_vec());
        }
        if let Some(RejectedSql { message, help }) = external.downcast_ref() {
            return not_allowed(message, range, help);
        }
    }

    if let DataFusionError::Plan(message)
    | DataFusionError::NotImplemented(message)
    | DataFusionError::Internal(message) = root
        && let Some((_, problem, help)) = SUBQUERIES
            .iter()
            .chain(&WINDOWS)
            .chain(&FUNCTIONS)
            .find(|(part, ..)| message.contains(part))
    {
        return not_allowed(*problem, range, *help);
    }

    match root {
        DataFusionError::SchemaError(error, _) => schema_error(error, text, range, known),
        DataFusionError::NotImplemented(message) => not_allowed(clean(message), range, UNSUPPORTED),
        DataFusionError::Plan(message)
            if message.starts_with("Projections require unique expression names") =>
        {
            SqlError {
                kind: SqlErrorKind::Other,
                message: "two columns without an alias would have the same name".to_owned(),
                range,
                help: Some("name them with `as`".to_owned()),
            }
        }
        // DataFusion names these functions without their casts, so two that differ only in a cast
        // have the same name.
        DataFusionError::Plan(message)
            if message.starts_with("Windows require unique expression names") =>
        {
            SqlError {
                kind: SqlErrorKind::Other,
                message: "window functions that differ only in a `cast` are not supported"
                    .to_owned(),
                range: range.or_else(|| text.find_word("over")),
                help: Some(
                    "cast the column in a subquery, and use both columns in the outer `select`"
                        .to_owned(),
                ),
            }
        }
        DataFusionError::Plan(message)
            if message.contains(LIMIT_NOT_LITERAL) || message.starts_with("LIMIT must be") =>
        {
            SqlError {
                kind: SqlErrorKind::Type,
                message: LIMIT_NOT_LITERAL.to_owned(),
                range: range
                    .or_else(|| text.find_word("limit"))
                    .or_else(|| text.find_word("offset")),
                help: Some("write a non-negative integer, such as `limit 10`".to_owned()),
            }
        }
        // DataFusion sees a `json` as a struct.
        DataFusionError::Plan(message) if message.contains("not found in struct") => {
            let help = "name a field that the struct has; for a part of a `json`, write \
                 `value -> 'key'` or `value ->> 'key'`";
            SqlError {
                kind: SqlErrorKind::Type,
                message: clean(message),
                range,
                help: Some(help.to_owned()),
            }
        }
        DataFusionError::Plan(message)
            if message.contains("must appear in the GROUP BY clause") =>
        {
            ungrouped(message, range, text)
        }
        DataFusionError::Plan(message) | DataFusionError::Execution(message) => {
            let is_mixed = message.contains("add explicit type casts");
            let help = is_mixed
                .then(|| "convert the value with `cast(… as …)` or `try_cast(… as …)`".to_owned());
            SqlError {
                kind: SqlErrorKind::Type,
                message: clean(message),
                range,
                help,
            }
        }
        DataFusionError::ArrowError(..) => SqlError {
            kind: SqlErrorKind::Type,
            message: evaluation_message(root),
            range,
            help: None,
        },
        other => {
            let message = other
                .source()
                .map_or_else(|| other.strip_backtrace(), ToString::to_string);
            // DataFusion evaluates the rows of `values` while it plans.
            if message.contains("before the subquery was executed") {
                let help = "write each row as a `select`, and combine them with `union all`";
                return not_allowed("`values` cannot contain a subquery", range, help);
            }

            SqlError {
                kind: SqlErrorKind::Other,
                message: clean(&message),
                range,
                help: None,
            }
        }
    }
}

fn schema_error(
    error: &SchemaError,
    text: &SqlText<'_>,
    range: Option<Range<usize>>,
    known: KnownNames<'_>,
) -> SqlError {
    match error {
        // DataFusion adds this column to some correlated subqueries, and does not find it again.
        SchemaError::FieldNotFound { field, .. } if field.name == "__always_true" => {
            not_allowed(CORRELATED, None, USE_JOIN)
        }
        SchemaError::FieldNotFound {
            field,
            valid_fields,
        } => {
            let range = range
                .or_else(|| column_range(field, text))
                .or_else(|| text.find_word(&field.name));
            if let Some(relation) = &field.relation {
                let mut views: Vec<String> = valid_fields
                    .iter()
                    .filter_map(|field| field.relation.as_ref())
                    .map(|relation| relation.table().to_owned())
                    .collect();
                views.sort_unstable();
                views.dedup();
                if !views.iter().any(|view| view == relation.table()) {
                    let range = text.find_word(relation.table()).or(range);
                    if let Some(alias) = text.alias_of(relation.table()) {
                        let message =
                            format!("`{}` is called `{alias}` in this query", relation.table());
                        return not_allowed(message, range, format!("write `{alias}`"));
                    }
                    return unknown_table(relation.table().to_owned(), range, text, views);
                }
            }

            let columns = valid_fields
                .iter()
                .filter(|valid| field.relation.is_none() || valid.relation == field.relation);
            let mut columns: Vec<String> = columns
                .map(|valid| without_number(&valid.name).to_owned())
                .collect();
            if columns.contains(&field.name) {
                return SqlError {
                    kind: SqlErrorKind::Other,
                    message: format!(
                        "the column `{}` is ambiguous, because a subquery has it twice",
                        field.name
                    ),
                    range,
                    help: Some("rename one of them with `as`".to_owned()),
                };
            }

            if columns.is_empty() {
                columns = known.columns.to_vec();
            }
            columns.dedup();
            unknown_column(&field.name, range, text, columns)
        }
        SchemaError::AmbiguousReference { field } => SqlError {
            kind: SqlErrorKind::AmbiguousColumn {
                name: field.name.clone(),
            },
            message: format!("the column `{}` is ambiguous", field.name),
            range: range
                .or_else(|| column_range(field, text))
                .or_else(|| text.find_word(&field.name)),
            help: Some(format!(
                "put the name of the source or step before it, such as `trades.{}`",
                field.name
            )),
        },
        SchemaError::DuplicateQualifiedField { name, .. }
        | SchemaError::DuplicateUnqualifiedField { name } => duplicate_column(name, text),
    }
}

/// The error for a column that is neither grouped nor aggregated.
fn ungrouped(message: &str, range: Option<Range<usize>>, text: &SqlText<'_>) -> SqlError {
    // The message is `… column "c.id" must appear in the GROUP BY clause …`. For `having`, it
    // contains the whole condition instead.
    let column = message
        .split("column \"")
        .nth(1)
        .and_then(|rest| rest.split('"').next())
        .and_then(|name| name.rsplit('.').next());
    let Some(column) = column else {
        return SqlError {
            kind: SqlErrorKind::Other,
            message: "`having` uses a column that is neither in `group by` nor in an aggregate"
                .to_owned(),
            range: range.or_else(|| text.find_word("having")),
            help: Some(
                "use an aggregate such as `max(…)`, or filter the rows with `where`".to_owned(),
            ),
        };
    };

    SqlError {
        kind: SqlErrorKind::Other,
        message: format!("`{column}` is neither in `group by` nor in an aggregate"),
        range: range
            .or_else(|| text.find_word(column))
            .or_else(|| text.last_wildcard()),
        help: Some(format!(
            "add `{column}` to `group by`, or use an aggregate such as `min({column})`"
        )),
    }
}

fn duplicate_column(name: &str, text: &SqlText<'_>) -> SqlError {
    SqlError {
        kind: SqlErrorKind::Other,
        message: format!("duplicate column `{name}`"),
        range: text.find_word(name),
        help: Some("rename one of them with `as`".to_owned()),
    }
}

/// The error for an unknown column. If the name is in double quotes, it was probably meant as text.
pub(crate) fn unknown_column(
    name: &str,
    range: Option<Range<usize>>,
    text: &SqlText<'_>,
    known: Vec<String>,
) -> SqlError {
    if range
        .as_ref()
        .is_some_and(|range| text.slice(range).starts_with('"'))
    {
        return SqlError {
            kind: SqlErrorKind::DoubleQuotedString {
                text: name.to_owned(),
            },
            message: format!("unknown column `{name}`; double quotes mark a name, not text"),
            range,
            help: Some(format!(
                "write text in single quotes: `'{}'`",
                name.replace('\'', "''")
            )),
        };
    }

    SqlError {
        kind: SqlErrorKind::UnknownColumn {
            name: name.to_owned(),
            known,
        },
        message: format!("unknown column `{name}`"),
        range,
        help: None,
    }
}

fn unknown_table(
    name: String,
    range: Option<Range<usize>>,
    text: &SqlText<'_>,
    known: Vec<String>,
) -> SqlError {
    let range = range.or_else(|| text.find_word(&name));
    if text.has_alias(&name) {
        let help = "a subquery can only read the rows of the query directly around it; use a join";
        return not_allowed(format!("`{name}` cannot be read here"), range, help);
    }
    SqlError {
        message: format!("unknown source or step `{name}`"),
        kind: SqlErrorKind::UnknownTable { name, known },
        range,
        help: None,
    }
}

fn column_range(column: &Column, text: &SqlText<'_>) -> Option<Range<usize>> {
    column
        .spans()
        .first()
        .map(|span| text.range(sql_span(span)))
}

fn sql_span(span: Span) -> SqlSpan {
    let location = |location: datafusion::common::Location| Location {
        line: location.line,
        column: location.column,
    };
    SqlSpan {
        start: location(span.start),
        end: location(span.end),
    }
}

/// Shortens a DataFusion message to one line, and replaces Arrow's type names.
pub(crate) fn clean(message: &str) -> String {
    let line = message.lines().next().unwrap_or_default();
    let line = line.split(" No function matches").next().unwrap_or(line);
    // Some messages end with a dump of the parser's tree.
    let line = line.find(" { ").map_or(line, |dump| {
        line.get(..dump)
            .and_then(|head| head.rsplit_once(' '))
            .map_or(line, |(head, _)| head)
    });
    let mut line = with_written_parameters(line);
    for prefix in [
        "Error during planning: ",
        "This feature is not implemented: ",
        "Internal error: ",
        "Execution error: ",
        "Schema error: ",
    ] {
        line = line.replace(prefix, "");
    }
    for (arrow, ours) in TYPE_NAMES {
        line = line.replace(arrow, ours);
    }
    lower_first(line.trim_end_matches(['.', ' ', ':']))
}

/// Messages start in lower case, unless the word is an acronym.
pub(crate) fn lower_first(message: &str) -> String {
    let mut chars = message.chars();
    match (chars.next(), chars.clone().next()) {
        (Some(first), second) if !second.is_some_and(char::is_uppercase) => {
            first.to_lowercase().chain(chars).collect()
        }
        _ => message.to_owned(),
    }
}

/// Arrow's type names and the corresponding names in Runi. Longer names come first, because they
/// contain shorter ones.
const TYPE_NAMES: &[(&str, &str)] = &[
    ("Struct(\"runi.json\": Utf8View)", "json"),
    ("Utf8View", "string"),
    ("LargeUtf8", "string"),
    ("Utf8", "string"),
    ("BinaryView", "binary"),
    ("Boolean", "boolean"),
    ("Date32", "date"),
    ("UInt64", "uint64"),
    ("UInt32", "uint32"),
    ("UInt16", "uint16"),
    ("UInt8", "uint8"),
    ("Int64", "int64"),
    ("Int32", "int32"),
    ("Int16", "int16"),
    ("Int8", "int8"),
    ("Float64", "float64"),
    ("Float32", "float32"),
    ("Decimal128", "decimal"),
    ("Time64(µs)", "time"),
    ("Interval(MonthDayNano)", "interval"),
];
