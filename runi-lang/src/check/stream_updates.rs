//! `late=update`: each sink has to replace all rows of a window, also those of groups that a late
//! row removes.

use super::column::{TracedColumn, find};
use super::location::SinkMode;
use super::scenario::ScenarioChecker;
use super::sinks::CheckedSink;
use runi_model::diagnostics::streams::sink_of_stream;
use runi_model::ir::{RowRoute, SinkNode};
use runi_model::sql::{StreamColumnRole, StreamFlow, UnboundedReason};
use std::collections::BTreeMap;

/// Checks the sinks, and records whether each keys a window by its start or end. `inputs` has the
/// view of each sink.
pub(super) fn check(
    checker: &mut ScenarioChecker<'_, '_>,
    sinks: &[CheckedSink],
    inputs: &[Option<usize>],
) {
    let Some(mut streaming) = checker.streaming.take() else {
        return;
    };

    if let Some(updates) = streaming
        .stream
        .window
        .as_mut()
        .and_then(|window| window.updates.as_mut())
    {
        for ((sink, checked), input) in checker.scenario.sinks.iter().zip(sinks).zip(inputs) {
            let node = checked
                .node
                .as_ref()
                .filter(|node| node.route != RowRoute::Invalid && !node.columns.is_empty());
            let input = input
                .and_then(|at| Some((streaming.flows.get(at)?.as_ref()?, checker.views.get(at)?)));
            let (Some(node), Some((StreamFlow::Stream(roles), view))) = (node, input) else {
                continue;
            };
            match edge(node, checked.endpoint.mode, roles, &view.cols) {
                Ok(StreamColumnRole::End) => updates.by_end.push(node.name.clone()),
                Ok(_) => {}
                Err(UnboundedReason { why, help }) => {
                    checker
                        .ctx
                        .emit(sink_of_stream(checker.ctx.span(sink.range), why, help))
                }
            }
        }
    }

    checker.streaming = Some(streaming);
}

/// The role of the column by which a sink replaces its rows. `cols` are those of its input.
fn edge(
    sink: &SinkNode,
    mode: SinkMode,
    roles: &BTreeMap<String, StreamColumnRole>,
    cols: &[TracedColumn],
) -> Result<StreamColumnRole, UnboundedReason> {
    let role = |name: &String| {
        roles
            .get(name)
            .copied()
            .filter(|role| matches!(role, StreamColumnRole::Start | StreamColumnRole::End))
    };
    let edges: Vec<_> = sink
        .columns
        .iter()
        .filter_map(|column| Some((column, role(&column.name)?)))
        .collect();

    let is_table = sink.location.format.is_table();
    let by = edges.iter().find(|(column, _)| {
        is_table
            && mode == SinkMode::Replace
            && sink.mode.key() == std::slice::from_ref(&column.name)
    });

    let Some((column, role)) = by else {
        let name = edges
            .first()
            .map_or("window_start", |(column, _)| column.name.as_str());
        let missing = if edges.is_empty() {
            "add `window_start` to its columns, and "
        } else {
            ""
        };
        let target = if is_table {
            ""
        } else {
            "`type=delta` or a database table, with "
        };
        return Err(UnboundedReason {
            why: "with `late=update`, a sink has to replace all rows of a window, and this one \
                 cannot"
                .to_owned(),
            help: format!("{missing}write {target}`mode=replace, by={name}`"),
        });
    };

    match find(cols, &column.name).filter(|col| col.column.ty != column.ty || column.mask.is_some())
    {
        Some(col) => Err(UnboundedReason {
            why: format!(
                "the sink changes `{}`, so it would not find the rows of a window again",
                column.name
            ),
            help: format!(
                "give `{}` the type `{}` and no mask in the contract of the sink",
                column.name, col.column.ty
            ),
        }),
        None => Ok(*role),
    }
}
