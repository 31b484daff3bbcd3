//! Checks CDC streams, which mirror a PostgreSQL table.
//!
//! An update arrives as two rows: the old one with `_deleted`, then the new one. Both pass through
//! the same steps, so the first retracts exactly what it once added. This holds only if rows are
//! processed independently and in order.

use super::column::find;
use super::location::{ResolvedEndpoint, SinkMode};
use super::scenario::{ScenarioChecker, ScenarioView};
use super::sinks::CheckedSink;
use runi_model::contract::{Contract, DuplicatePolicy};
use runi_model::diagnostic::TextRange;
use runi_model::diagnostics::changes::unsupported_in_cdc;
use runi_model::ir::{
    COMMIT_TIME_FIELD, DELETED_FIELD, NodeKind, RowAction, RowRoute, RowsNode, SinkNode, VALID_FROM,
};
use runi_model::types::{DataType, TimeUnit};

fn is_cdc_source(source: &ResolvedEndpoint) -> bool {
    source.is_stream
        && source
            .location
            .as_ref()
            .is_some_and(|location| location.format.capabilities().has_change_feed)
}

pub(super) fn is_cdc_stream(checker: &ScenarioChecker<'_, '_>) -> bool {
    checker.endpoints.iter().any(is_cdc_source)
}

/// Reports what prevents a CDC stream, and returns whether it is valid. `inputs` has the view of
/// each sink.
pub(super) fn check(
    checker: &ScenarioChecker<'_, '_>,
    sinks: &[CheckedSink],
    inputs: &[Option<usize>],
) -> bool {
    let problems = problems(checker, sinks, inputs);
    for (range, message, help) in &problems {
        checker
            .ctx
            .emit(unsupported_in_cdc(checker.ctx.span(*range), message, help));
    }
    problems.is_empty()
}

/// The first nondeterministic function in a step.
fn random_function(rows: &RowsNode) -> Option<&'static str> {
    let mut expressions: Vec<&String> = rows
        .when
        .iter()
        .chain(&rows.then)
        .map(|condition| &condition.sql)
        .collect();
    for action in &rows.actions {
        match action {
            RowAction::Assign(columns) => expressions.extend(columns.iter().map(|(_, sql)| sql)),
            RowAction::DropWhere(sql) | RowAction::KeepWhere(sql) => expressions.push(sql),
            RowAction::Rename(_) | RowAction::DropColumns(_) | RowAction::KeepColumns(_) => {}
        }
    }

    let outside_of_strings = expressions
        .into_iter()
        .flat_map(|sql| sql.split('\'').step_by(2));
    let mut calls = outside_of_strings
        .flat_map(|sql| sql.split_inclusive('('))
        .filter_map(|part| part.strip_suffix('('));
    calls.find_map(|before| {
        let name = before
            .trim_end()
            .trim_end_matches('"')
            .rsplit(|c: char| !c.is_alphanumeric() && c != '_')
            .next()?;
        ["random", "rand", "uuid"]
            .into_iter()
            .find(|function| name.eq_ignore_ascii_case(function))
    })
}

fn problems(
    checker: &ScenarioChecker<'_, '_>,
    sinks: &[CheckedSink],
    inputs: &[Option<usize>],
) -> Vec<(TextRange, String, String)> {
    if let Some(problem) = step_problem(checker) {
        return vec![problem];
    }

    let scenario = checker.scenario;
    let (Some(source), Some(NodeKind::Source(node))) =
        (scenario.sources.first(), node_kind(checker, 0))
    else {
        return Vec::new();
    };
    let Some(contract) = node.contract.as_ref().map(|binding| &binding.contract) else {
        return Vec::new();
    };

    if let Some((message, help)) = contract_problem(contract) {
        return vec![(source.range, message, help)];
    }

    let mut problems = Vec::new();
    for ((sink, checked), input) in scenario.sinks.iter().zip(sinks).zip(inputs) {
        let Some(node) = checked
            .node
            .as_ref()
            .filter(|node| node.route != RowRoute::Invalid)
        else {
            continue;
        };
        let Some(view) = input
            .and_then(|at| checker.views.get(at))
            .filter(|view| !view.is_broken)
        else {
            continue;
        };
        let problem = history_problem(contract, checked, node, view)
            .or_else(|| sink_problem(checked, node, view));
        if let Some((message, help)) = problem {
            problems.push((sink.range, message, help));
        }
    }
    problems
}

fn node_kind<'c>(checker: &'c ScenarioChecker<'_, '_>, view: usize) -> Option<&'c NodeKind> {
    checker
        .nodes
        .get(checker.views.get(view)?.node.index())
        .map(|node| &node.kind)
}

/// The first source, window or step that cannot process a change feed.
fn step_problem(checker: &ScenarioChecker<'_, '_>) -> Option<(TextRange, String, String)> {
    const SPLIT_HELP: &str = "replicate the table in one scenario, and read the replica in another";
    let scenario = checker.scenario;
    let problem = |range: TextRange, message: &str, help: &str| {
        Some((range, message.to_owned(), help.to_owned()))
    };

    if let Some(second) = scenario.sources.get(1) {
        return problem(
            second.range,
            "a CDC stream cannot have a second source",
            SPLIT_HELP,
        );
    }
    if let Some(window) = &scenario.window {
        return problem(
            window.range,
            "a window cannot retract the rows that are changed or deleted",
            SPLIT_HELP,
        );
    }

    if let Some((step, _)) = scenario
        .steps
        .iter()
        .zip(&checker.step_views)
        .find(|(_, view)| matches!(node_kind(checker, **view), Some(NodeKind::Query(_))))
    {
        return problem(
            step.range,
            "a `select` gets only the rows that have changed, and does not keep their order",
            SPLIT_HELP,
        );
    }

    for (step, view) in scenario.steps.iter().zip(&checker.step_views) {
        if let Some(NodeKind::Rows(rows)) = node_kind(checker, *view)
            && let Some(function) = random_function(rows)
        {
            let message = format!(
                "with `{function}()`, the old version of a row would not remove what it has added"
            );
            return problem(
                step.range,
                &message,
                "compute the value from the row, for example with `md5(cast(id as varchar))`",
            );
        }
    }

    None
}

/// The message and help if the source's contract cannot describe a change feed.
fn contract_problem(contract: &Contract) -> Option<(String, String)> {
    let name = &contract.name;
    if !contract
        .field(DELETED_FIELD)
        .is_some_and(|field| matches!(field.ty, DataType::Boolean | DataType::Unknown))
    {
        let message = format!("`{name}` needs a boolean field that tells which rows are deleted");
        return Some((
            message,
            format!("add `{DELETED_FIELD}  boolean  @required` to `{name}`"),
        ));
    }

    if let Some(key) = contract.unique_columns().next() {
        let key = key.join(", ");
        let message = format!(
            "the old and the new version of a row have the same `{key}`, so it cannot be a key \
             of `{name}`"
        );
        return Some((
            message,
            format!(
                "give only the contract of the sink a key: `@key({key}, duplicates=keep_last)`"
            ),
        ));
    }

    None
}

/// The message and help if a sink and the commit times of the `source` do not fit together.
fn history_problem(
    source: &Contract,
    checked: &CheckedSink,
    node: &SinkNode,
    view: &ScenarioView,
) -> Option<(String, String)> {
    let name = &source.name;
    if checked.endpoint.mode != SinkMode::History {
        let message = format!(
            "with `{COMMIT_TIME_FIELD}`, a batch has every version of a row, which only \
             `mode=history` can store"
        );
        let help = "write this sink in another scenario, whose source lacks the field".to_owned();
        return source.field(COMMIT_TIME_FIELD).map(|_| (message, help));
    }

    // With a coarser unit, the versions of different transactions could have the same key.
    let is_exact = |ty: &DataType| {
        matches!(
            ty,
            DataType::Timestamp {
                unit: TimeUnit::Microsecond | TimeUnit::Nanosecond,
                zone: Some(_),
            }
        )
    };
    let is_commit_time = find(&view.cols, VALID_FROM).is_some_and(|col| {
        let mut origins = col.origins.keys();
        col.is_unchanged()
            && is_exact(&col.column.ty)
            && origins.all(|origin| origin.column == COMMIT_TIME_FIELD)
    });
    let mut written = node.columns.iter();
    if is_commit_time && written.all(|column| column.name != VALID_FROM || is_exact(&column.ty)) {
        return None;
    }

    Some((
        format!("`{VALID_FROM}` must be the commit time of a change, as a `timestamp(UTC)`"),
        format!(
            "add `{COMMIT_TIME_FIELD}  timestamp(UTC)  @required` to `{name}`, and the step \
             `@do rename {COMMIT_TIME_FIELD} to {VALID_FROM}`"
        ),
    ))
}

/// The message and help if a sink would not mirror the source table.
fn sink_problem(
    checked: &CheckedSink,
    node: &SinkNode,
    view: &ScenarioView,
) -> Option<(String, String)> {
    let deleted = find(&view.cols, DELETED_FIELD).filter(|col| col.is_unchanged());
    let key = node
        .contract
        .iter()
        .flat_map(|binding| &binding.contract.keys)
        .find(|key| key.primary);
    let mut unique = node
        .contract
        .iter()
        .flat_map(|binding| binding.contract.unique_columns());

    let delete = checked.endpoint.delete.as_ref();
    let (message, help) = if !deleted.is_some_and(|col| {
        col.origins
            .keys()
            .all(|origin| origin.column == DELETED_FIELD)
    }) {
        (
            format!("a step drops or changes `{DELETED_FIELD}`"),
            "leave it as it is; `keep where` removes other rows".to_owned(),
        )
    } else if !matches!(checked.endpoint.mode, SinkMode::Merge | SinkMode::History)
        || delete.map(|sql| sql.text.trim()) != Some(DELETED_FIELD)
    {
        (
            "this sink would not mirror the table".to_owned(),
            format!(
                "write to a table, with `mode=merge, delete=\"{DELETED_FIELD}\"`, or the same \
                 with `mode=history`"
            ),
        )
    } else if let Some(key) =
        key.filter(|key| key.duplicates != DuplicatePolicy::KeepLast || key.order.is_some())
    {
        let help = format!(
            "write `@key({}, duplicates=keep_last)` in the contract of the sink, without `order=`",
            key.columns.join(", ")
        );
        (
            "the new version of a row must replace the old one".to_owned(),
            help,
        )
    } else if let Some(other) = unique.find(|other| key.is_some_and(|key| key.columns != *other)) {
        let message = format!(
            "a batch has only the rows that have changed, so it cannot tell whether `{}` is unique",
            other.join(", ")
        );
        (
            message,
            "remove the `@unique`, and let PostgreSQL check it".to_owned(),
        )
    } else {
        return None;
    };
    Some((message, help))
}
