//! Decides whether a replay would produce the same rows as a corrected source.

use super::pending::{PendingRecord, has_committed, input_digests};
use runi_model::ir::{NodeId, NodeKind, Pipeline, RowRoute, SinkNode, SourceNode, WriteMode};
use runi_model::record::{RunRecord, StageKind};

/// The sinks downstream of a source.
pub(super) fn sinks_of(pipeline: &Pipeline, source: NodeId) -> impl Iterator<Item = &SinkNode> {
    pipeline.sinks.iter().filter(move |sink| {
        sink.route != RowRoute::Invalid
            && upstream_chain(pipeline, sink.input).any(|node| node == source)
    })
}

/// A node, followed by its upstream row-level steps and their source.
fn upstream_chain(pipeline: &Pipeline, node: NodeId) -> impl Iterator<Item = NodeId> {
    std::iter::successors(Some(node), |node| {
        match &pipeline.nodes.get(node.index())?.kind {
            NodeKind::Rows(rows) => Some(rows.input),
            NodeKind::Source(_) | NodeKind::Query(_) => None,
        }
    })
}

/// Why no record of a source can be replayed, as a sentence.
pub(super) fn unsupported_source_reason(
    pipeline: &Pipeline,
    id: NodeId,
    source: &SourceNode,
) -> Option<String> {
    if pipeline.stream.is_some() {
        return Some(
            "the scenario is a stream; send the corrected records to its source again".to_owned(),
        );
    }

    if pipeline.part_of.is_some() {
        return Some("the scenario has a materialized step".to_owned());
    }

    if let Some(query) = pipeline
        .nodes
        .iter()
        .find(|node| matches!(node.kind, NodeKind::Query(_)))
    {
        return Some(format!(
            "the step `{}` is a `select`, whose result depends on all rows",
            query.name
        ));
    }

    sinks_of(pipeline, id).find_map(|sink| {
        let mut keys = sink
            .contract
            .iter()
            .flat_map(|binding| &binding.contract.keys);
        match &sink.mode {
            WriteMode::Append if source.only_new => None,
            WriteMode::Append => Some(format!(
                "a later run can read the same records again, so `{}` would get them twice",
                sink.name
            )),
            // Tombstones need an order, and expire, so the key may have been deleted unnoticed.
            mode if mode.requested_delete().is_some() => Some(format!(
                "`{}` has `delete=`, so a replayed row could bring back a deleted one",
                sink.name
            )),
            WriteMode::History { .. } => None,
            WriteMode::Replace { by, .. }
                if sink.location.format.is_table() && keys.any(|key| key.columns == *by) =>
            {
                None
            }
            WriteMode::Replace { .. } => Some(format!(
                "the replayed rows would replace the other rows of `{}`",
                sink.name
            )),
        }
    })
}

/// Why one record cannot be replayed, as a phrase that continues "the record …". `log` has the runs
/// of the scenario.
pub(super) fn record_conflict(
    pipeline: &Pipeline,
    source: NodeId,
    record: &PendingRecord,
    is_corrected: bool,
    log: &[&RunRecord],
) -> Option<String> {
    let sinks: Vec<&SinkNode> = sinks_of(pipeline, source).collect();

    // Replayed on its own, the record would no longer be a duplicate.
    if !is_corrected
        && record
            .rules
            .iter()
            .any(|rule| rule.starts_with("key:") || rule.starts_with("unique:"))
    {
        return Some("has the key of another record; change it if it is to be added".to_owned());
    }

    let appends = sinks.iter().any(|sink| sink.mode == WriteMode::Append);
    if appends && !reached_no_sink(pipeline, &sinks, &record.stage) {
        return Some(format!(
            "was quarantined at `{}`, so other sinks may have it already; add it to the table by \
             hand",
            record.stage
        ));
    }

    let later = || {
        log.iter().filter(|run| {
            run.run_id > record.run_id && run.replayed.is_empty() && has_committed(run)
        })
    };
    let then = log
        .iter()
        .find(|run| run.run_id == record.run_id)
        .map(|run| input_digests(run, record))
        .unwrap_or_default();
    // Upserting a record from an unchanged file again is idempotent.
    if later()
        .flat_map(|run| input_digests(run, record))
        .any(|digest| appends || !then.contains(&digest))
    {
        return Some(format!(
            "may be in the outputs already, because a later run has read `{}` again; correct it \
             there if not",
            record.file
        ));
    }

    // As for `delete=`, it may be unknown whether a later run has retracted the key.
    if let Some(sink) = sinks
        .iter()
        .find(|sink| later().any(|run| may_have_retracted(pipeline, sink, run)))
    {
        return Some(format!(
            "could bring back a row of `{}` whose update a later run has filtered out; correct it \
             in the source",
            sink.name
        ));
    }

    let is_old = later().any(|run| run.rows_written() > 0);
    let unordered = sinks
        .iter()
        .find(|sink| matches!(sink.mode, WriteMode::Replace { order: None, .. }))
        .filter(|_| is_old)?;
    Some(format!(
        "could replace a newer row of `{}`; add `duplicates=keep_last, order=COLUMN` to the \
         `@key` of its contract",
        unordered.name
    ))
}

/// Whether a filter or a route of `run` may have kept the update of a row from a sink that retracts.
fn may_have_retracted(pipeline: &Pipeline, sink: &SinkNode, run: &RunRecord) -> bool {
    let has_filtered = |node: NodeId| {
        run.stages.iter().any(|stage| {
            stage.name == pipeline.node_name(node)
                && stage.kind != StageKind::Source
                && stage.filtered_rows() > 0
        })
    };

    // A replayed version of a history only lasts until its next change.
    !sink.retractions.is_empty()
        && !matches!(sink.mode, WriteMode::History { .. })
        && (sink.route != RowRoute::All || upstream_chain(pipeline, sink.input).any(has_filtered))
}

/// Whether a row that a stage has quarantined cannot have reached any sink.
fn reached_no_sink(pipeline: &Pipeline, sinks: &[&SinkNode], stage: &str) -> bool {
    let have_one_input = sinks
        .windows(2)
        .all(|pair| matches!(pair, [a, b] if a.input == b.input));
    if stage.starts_with("sink:") {
        return have_one_input
            && (sinks.len() == 1 || sinks.iter().all(|sink| sink.route != RowRoute::All));
    }
    have_one_input
        || sinks.iter().all(|sink| {
            upstream_chain(pipeline, sink.input).any(|node| pipeline.node_name(node) == stage)
        })
}
