//! Incremental sources (`since=`), which read only what no successful run has read. `since=last`
//! means new files or table versions, and `since=COLUMN` means rows whose cursor is past the
//! checkpoint.

use super::column::{TracedColumn, find, names};
use super::location::{ResolvedEndpoint, SinkMode};
use super::scenario::ScenarioChecker;
use super::steps::actions_node;
use runi_model::diagnostic::{DiagnosticSpan, TextRange};
use runi_model::diagnostics::names::{connector_argument, unknown_column};
use runi_model::diagnostics::sinks::{partial_rows, since_date};
use runi_model::ir::{RowAction, SINCE};
use runi_model::scalar::Duration;
use runi_model::sql::{Influence, SqlBinding, quote_name};
use runi_model::types::DataType;

/// The value of `since=`.
#[derive(Debug, Clone)]
pub(crate) enum SinceArgument {
    Last,
    Column(SinceColumn),
}

/// A cursor column, whose values increase.
#[derive(Debug, Clone)]
pub(crate) struct SinceColumn {
    pub(crate) name: String,
    /// How far before the checkpoint rows are read again, to catch late data.
    pub(crate) lookback: Option<Duration>,
    pub(crate) span: DiagnosticSpan,
}

impl ScenarioChecker<'_, '_> {
    /// Adds a node after the last source that filters out the rows that earlier runs have read.
    pub(super) fn add_cursor_filter(&mut self, since: &SinceColumn, range: TextRange) {
        let Some(view) = self.views.last().filter(|view| !view.is_broken) else {
            return;
        };
        let Some(column) = find(&view.cols, &since.name) else {
            self.ctx.emit(unknown_column(
                since.span.clone(),
                &since.name,
                "",
                &names(&view.cols),
            ));
            return;
        };

        let ty = column.column.ty.clone();
        let is_time = match &ty {
            DataType::Timestamp { zone, .. } => zone.as_deref().is_none_or(|zone| zone == "UTC"),
            ty => *ty == DataType::Date,
        };
        let is_number = ty.is_integer() && ty != DataType::UInt64;

        let problem = if !is_time && !is_number && ty != DataType::Unknown {
            let message = format!(
                "`since=` needs a column with increasing values, but `{}` is `{ty}`",
                since.name
            );
            Some((
                message,
                "name a date, a timestamp in UTC or without a time zone, or a whole number other \
                 than `uint64`",
            ))
        } else if since.lookback.is_some() && !is_time {
            Some((
                format!("`lookback=` is a time, but `{}` is `{ty}`", since.name),
                "remove `lookback=`, or name a date or a timestamp",
            ))
        } else if !column.value.is_empty() {
            let message = format!(
                "`since={0}` would write values of `{0}`, which is sensitive, to the run log",
                since.name
            );
            Some((message, "name a column that is not sensitive"))
        } else {
            None
        };

        if let Some((message, help)) = problem {
            self.ctx
                .emit(connector_argument(since.span.clone(), message, help));
            return;
        }
        if ty == DataType::Date && since.lookback.is_none() {
            self.ctx.emit(since_date(since.span.clone(), &since.name));
        }

        let condition = format!("${SINCE} is null or {} > ${SINCE}", quote_name(&since.name));
        let name = format!("{}#{SINCE}", view.name);
        let cols = view.cols.clone();
        let input = view.node;
        let bindings = vec![(SINCE.to_owned(), SqlBinding::Value { ty, text: None })];

        let node = self.add_node(
            name,
            &cols,
            actions_node(input, bindings, vec![RowAction::KeepWhere(condition)]),
            range,
        );
        if let Some(view) = self.views.last_mut() {
            view.node = node;
        }
    }
}

/// Reports a sink that would add the same rows again, or lose earlier ones.
pub(crate) fn check_sink(
    checker: &ScenarioChecker<'_, '_>,
    endpoint: &ResolvedEndpoint,
    cols: &[TracedColumn],
    span: &DiagnosticSpan,
) {
    let reads_again = |source: &ResolvedEndpoint| {
        matches!(
            &source.since,
            Some(SinceArgument::Column(column)) if column.lookback.is_some()
        )
    };
    if endpoint.mode == SinkMode::Append && checker.endpoints.iter().any(reads_again) {
        let message = "a source has `lookback=`, so it reads some rows again, and this sink \
             would add them twice";
        checker.ctx.emit(connector_argument(
            span.clone(),
            message,
            "write `mode=merge`, which replaces rows with the same key",
        ));
    }

    // A stream has its own rules, and with `type=previous` a scenario can add the earlier rows
    // itself.
    if checker.streaming.is_some() || checker.endpoints.iter().any(|source| source.previous) {
        return;
    }

    let warning = checker
        .endpoints
        .iter()
        .zip(&checker.views)
        .find_map(|(source, view)| {
            let is_aggregate = |col: &&TracedColumn| {
                col.origins.iter().any(|(origin, how)| {
                    origin.view == view.name && how.influence == Influence::Aggregation
                })
            };
            match (endpoint.mode, source.since.as_ref()?) {
                (SinkMode::Replace, SinceArgument::Last) => {
                    Some(partial_rows(span.clone(), &view.name, None))
                }
                (SinkMode::Merge, _) => Some(partial_rows(
                    span.clone(),
                    &view.name,
                    Some(&cols.iter().find(is_aggregate)?.column.name),
                )),
                _ => None,
            }
        });
    warning
        .into_iter()
        .for_each(|warning| checker.ctx.emit(warning));
}
