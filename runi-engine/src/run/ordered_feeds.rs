//! Decides what a change data feed means for a merge with `order=`. See ADR 0131.
//!
//! A change from a feed is never late. If all candidates for a key of the sink come from one key of
//! the feed, the sink is a *replica*: the feed delivers the current state of that key, which replaces
//! whatever the table has. In any other sink, several source rows compete for a key. The table has
//! only the winner, so the source must reject each change that could bring back another one.

use super::context::RunContext;
use super::datasets::Datasets;
use runi_io::source::{OrderedSinks, RankingFields};
use runi_model::ir::{ColumnLineage, Pipeline, PipelineNode, SinkNode, SourceNode};
use runi_model::sql::{Influence, LineageCertainty};

/// What the sinks with `order=` need from the source with this `name`.
pub(super) fn ordered_sinks(pipeline: &Pipeline, datasets: &Datasets, name: &str) -> OrderedSinks {
    let mut sinks = OrderedSinks::default();
    for sink in &pipeline.sinks {
        if ranks_rows(pipeline, datasets, sink, name) {
            let fields = sinks.ranking.get_or_insert_default();
            add_ranking_fields(fields, pipeline, sink, name);

            if follows(pipeline, sink, name) {
                fields.other_writers.extend(datasets.other_writers(sink));
            }
        } else if overrides_order(pipeline, datasets, sink, name) {
            sinks.has_replica = true;
        }
    }
    sinks
}

/// Whether `sink` has `order=`, and is not a replica of this `source`. Its stored rows then compete
/// with those of the source.
pub(super) fn ranks_rows(
    pipeline: &Pipeline,
    datasets: &Datasets,
    sink: &SinkNode,
    source: &str,
) -> bool {
    orders_rows(pipeline, sink, source) && !is_replica(pipeline, datasets, sink, source)
}

/// Whether `sink` has `order=`, but ignores it for the rows of this `source` if that is a feed.
pub(super) fn overrides_order(
    pipeline: &Pipeline,
    datasets: &Datasets,
    sink: &SinkNode,
    source: &str,
) -> bool {
    orders_rows(pipeline, sink, source) && is_replica(pipeline, datasets, sink, source)
}

/// Whether all candidates for a key of `sink` come from one key of this `source`.
fn is_replica(pipeline: &Pipeline, datasets: &Datasets, sink: &SinkNode, source: &str) -> bool {
    follows(pipeline, sink, source) && datasets.other_writers(sink).is_empty()
}

/// Whether `sink` has `order=`, and gets rows of this `source`.
fn orders_rows(pipeline: &Pipeline, sink: &SinkNode, source: &str) -> bool {
    sink.mode.order().is_some() && reads(lineage(pipeline, sink), source)
}

fn follows(pipeline: &Pipeline, sink: &SinkNode, source: &str) -> bool {
    followed_source(pipeline, sink).is_some_and(|(node, _)| node.name == source)
}

/// Whether the rows of this run replace the stored rows and tombstones of `sink`, whatever their
/// ordering values are. Call it after the sources were opened.
pub(super) fn is_feed_replica(pipeline: &Pipeline, sink: &SinkNode, context: &RunContext) -> bool {
    let feed = followed_feed(pipeline, sink, context);
    feed.is_some_and(|(node, _)| is_replica(pipeline, &context.datasets, sink, &node.name))
}

/// Whether a row that is older than a tombstone of `sink` may have been inserted again after the feed
/// had deleted it. Call it after the sources were opened.
pub(super) fn can_reinsert(pipeline: &Pipeline, sink: &SinkNode, context: &RunContext) -> bool {
    let feed = followed_feed(pipeline, sink, context);
    feed.is_some_and(|(_, source)| source.location.shape.deleted.is_some())
}

/// The [`followed_source`], if it is a change data feed.
fn followed_feed<'p>(
    pipeline: &'p Pipeline,
    sink: &SinkNode,
    context: &RunContext,
) -> Option<(&'p PipelineNode, &'p SourceNode)> {
    let (node, source) = followed_source(pipeline, sink)?;
    let start = context.start.as_ref()?;
    start.read.is_feed(&node.name).then_some((node, source))
}

/// The only incremental source of `sink`, if the key of the sink contains its key.
fn followed_source<'p>(
    pipeline: &'p Pipeline,
    sink: &SinkNode,
) -> Option<(&'p PipelineNode, &'p SourceNode)> {
    let columns = lineage(pipeline, sink);
    let mut sources = pipeline
        .sources()
        .filter(|(node, source)| source.reads_only_new() && reads(columns, &node.name));
    let (node, source) = sources.next()?;

    let is_followed = sources.next().is_none() && has_source_key(sink, columns, &node.name, source);
    is_followed.then_some((node, source))
}

/// Whether each key column of the source is copied to a key column of `sink` that has no other
/// origin, such as a second branch of a union.
fn has_source_key(
    sink: &SinkNode,
    columns: &[ColumnLineage],
    name: &str,
    source: &SourceNode,
) -> bool {
    let is_in_sink_key = |field: &String| {
        columns.iter().any(|column| {
            let is_copy = matches!(
                column.from.as_slice(),
                [(origin, Influence::Identity)] if origin.view == name && origin.column == *field
            );
            is_copy
                && column.certainty == LineageCertainty::Exact
                && sink.mode.key().contains(&column.column)
        })
    };

    let binding = source.contract.as_ref();
    let key = binding.and_then(|binding| binding.contract.primary_key());
    key.is_some_and(|key| key.columns.iter().all(is_in_sink_key))
}

/// Adds the fields of a source that decide whether a row reaches `sink`, and with which key and
/// ordering value.
fn add_ranking_fields(
    fields: &mut RankingFields,
    pipeline: &Pipeline,
    sink: &SinkNode,
    source: &str,
) {
    let filtered = sink.filter_fields.iter().filter(|it| it.view == source);
    fields.fixed.extend(filtered.map(|it| it.column.clone()));

    for column in lineage(pipeline, sink) {
        let is_key = sink.mode.key().contains(&column.column);
        if !is_key && sink.mode.order() != Some(&column.column) {
            continue;
        }

        for (origin, influence) in column.from.iter().filter(|(it, _)| it.view == source) {
            // A computed value may decrease when its input increases.
            if is_key || *influence != Influence::Identity {
                fields.fixed.insert(origin.column.clone());
            } else {
                fields.rising.insert(origin.column.clone());
            }
        }
    }
}

fn lineage<'p>(pipeline: &'p Pipeline, sink: &SinkNode) -> &'p [ColumnLineage] {
    match pipeline.lineage.iter().find(|it| it.sink == sink.name) {
        Some(lineage) => &lineage.columns,
        None => &[],
    }
}

/// Whether any of the `columns` depends on a source.
fn reads(columns: &[ColumnLineage], source: &str) -> bool {
    let mut origins = columns.iter().flat_map(|column| &column.from);
    origins.any(|(origin, _)| origin.view == source)
}
