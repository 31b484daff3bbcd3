//! Checks scenarios with `@interval`, whose paths and bounds are only known at run time.

use super::ctx::CheckContext;
use super::location::{ResolvedEndpoint, SinkMode};
use super::scenario::ScenarioChecker;
use crate::ast::{ScenarioDef, SinkRoute, SpannedSql};
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::names::connector_argument;
use runi_model::diagnostics::sinks::{local_day, overwritten_interval, overwritten_rows};
use runi_model::interval::{Interval, split_local_date};
use runi_model::schema::Column;
use runi_model::sql::{SqlBinding, SqlBindings, token_form};
use runi_model::types::DataType;

/// The variables of an interval.
pub(crate) const BOUNDS: [&str; 2] = ["start", "end"];

/// The interval of a scenario in tests: the first one of 2026.
pub(crate) fn test_interval(scenario: &ScenarioDef) -> Option<Interval> {
    scenario
        .interval
        .as_ref()
        .map(|unit| unit.value.containing(1_767_225_600))
}

/// The glob for the files of all intervals.
pub(crate) fn any_interval_glob(path: &str) -> String {
    if !path.contains('$') {
        return path.to_owned();
    }
    BOUNDS.iter().fold(path.to_owned(), |path, name| {
        path.replace(&format!("${{{name}}}"), "*")
    })
}

/// Whether a source, a step or the condition of a sink mentions a bound of the interval.
pub(crate) fn mentions_bounds(scenario: &ScenarioDef) -> bool {
    let arguments = scenario
        .sources
        .iter()
        .map(|source| &source.args)
        .chain(scenario.steps.iter().map(|step| &step.args))
        .flat_map(|args| &args.items)
        .map(|arg| arg.value.value.as_str());
    let bodies = scenario.steps.iter().flat_map(|step| step.body.sql());
    let conditions = scenario.sinks.iter().filter_map(|sink| match &sink.route {
        SinkRoute::When(sql) => Some(sql),
        _ => None,
    });

    bodies
        .chain(conditions)
        .map(|sql| sql.text.as_str())
        .chain(arguments)
        .flat_map(|text| text.split('$').skip(1))
        .filter_map(|variable| {
            let is_separator = |c: char| !c.is_alphanumeric() && c != '_';
            variable.trim_start_matches('{').split(is_separator).next()
        })
        .any(|name| BOUNDS.contains(&name))
}

/// Reports a sink that would overwrite the rows of the previous interval or incremental run.
pub(crate) fn check_overwrite(
    checker: &ScenarioChecker<'_, '_>,
    endpoint: &ResolvedEndpoint,
    span: &DiagnosticSpan,
) {
    let replaces = endpoint.mode == SinkMode::Overwrite;
    let Some(location) = &endpoint.location else {
        return;
    };

    // A stream has its own rules for sinks.
    let has_since = checker.streaming.is_none()
        && checker
            .endpoints
            .iter()
            .any(|source| source.since.is_some());

    // With `type=previous`, the new rows can contain the earlier ones.
    let mut previous = checker
        .endpoints
        .iter()
        .filter(|source| source.previous)
        .peekable();
    let is_complete = previous.peek().is_some();
    let keeps_rows = !replaces
        || previous.any(|source| {
            source
                .location
                .as_ref()
                .is_some_and(|read| read.path == location.path)
        });

    match &checker.scenario.interval {
        Some(unit) if replaces && any_interval_glob(&location.path) == location.path => {
            checker.ctx.emit(overwritten_interval(
                span.clone(),
                unit.value.as_str(),
                &location.path,
            ));
        }
        None if has_since && replaces && !is_complete => checker
            .ctx
            .emit(overwritten_rows(span.clone(), &location.path)),
        None if has_since && keeps_rows && !location.format.is_table() => {
            checker.ctx.emit(connector_argument(
                span.clone(),
                "a source has `since=`, and only a table can store the checkpoint together with \
                     its rows",
                "write the rows to a table, such as `type=delta`",
            ))
        }
        _ => {}
    }
}

/// Reports an incremental source in a scenario whose interval already determines the rows to read.
pub(crate) fn check_source(checker: &ScenarioChecker<'_, '_>, endpoint: &ResolvedEndpoint) {
    if endpoint.since.is_some() && !endpoint.is_stream && checker.scenario.interval.is_some() {
        let message = "`since=` cannot be combined with `@interval`: a day that runs again has \
             to read its rows again";
        checker.ctx.emit(connector_argument(
            endpoint.span.clone(),
            message,
            "choose the rows with `$start` and `$end`, or the files with `${start}` in the path; \
             or remove `@interval`",
        ));
    }
}

/// Reports a comparison of a date `$start` or `$end` with one of these columns whose zone is not
/// UTC, unless the interval has a `zone=`.
pub(crate) fn check_zones<'c>(
    ctx: &CheckContext<'_>,
    sql: &SpannedSql,
    columns: impl Iterator<Item = &'c Column>,
    bindings: &SqlBindings,
) {
    if !bindings.iter().any(|(name, value)| {
        BOUNDS.contains(&name.as_str())
            && matches!(
                value,
                SqlBinding::Value {
                    ty: DataType::Date,
                    text: Some(text),
                } if split_local_date(text).is_none()
            )
    }) {
        return;
    }

    let text = token_form(&sql.text).to_ascii_lowercase();
    let tokens: Vec<&str> = text.split('\u{1f}').collect();
    let mut zoned = columns.filter_map(|column| match &column.ty {
        DataType::Timestamp {
            zone: Some(zone), ..
        } if zone != "UTC" => Some((&column.name, zone)),
        _ => None,
    });

    let warning = zoned.find_map(|(name, zone)| {
        let bound = tokens.windows(3).find_map(|tokens| match *tokens {
            [
                column,
                "<" | "<=" | ">" | ">=" | "between",
                bound @ ("$start" | "$end"),
            ]
            | [bound @ ("$start" | "$end"), "<" | "<=" | ">" | ">=", column] => column
                .trim_matches('"')
                .eq_ignore_ascii_case(name)
                .then_some(bound),
            _ => None,
        })?;
        Some(local_day(ctx.span(sql.range), name, zone, bound))
    });
    warning.into_iter().for_each(|warning| ctx.emit(warning));
}
