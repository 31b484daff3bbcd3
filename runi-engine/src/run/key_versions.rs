//! Decides what it means if a key repeats in several files of a source with `since=last`.
//!
//! Separate runs would each see the key once, so one run over all files must not reject its rows.
//! It either keeps the row of the last file, as the upserts of these runs would, or fails.

use runi_model::contract::{DuplicatePolicy, UniqueKey};
use runi_model::ir::{NodeId, NodeKind, Pipeline, RowRoute, SinkNode, WriteMode};
use std::sync::{Arc, OnceLock};

/// What a contract does with a key that several files have.
pub(crate) enum AcrossFiles {
    /// The last valid row, by the key's `order=` if it has one, replaces the others.
    Supersede,
    Fail,
    /// The rows have lost their origin, so any duplicate fails a run that has read several files.
    FailIfSeveral(Arc<SeenFiles>),
}

/// Whether a run has read rows from more than one new file.
#[derive(Default)]
pub(crate) struct SeenFiles {
    first: OnceLock<Arc<str>>,
    other: OnceLock<Arc<str>>,
}

impl SeenFiles {
    pub(crate) fn add(&self, file: &Arc<str>) {
        if self.first.get_or_init(|| Arc::clone(file)) != file {
            self.other.get_or_init(|| Arc::clone(file));
        }
    }

    pub(crate) fn has_several(&self) -> bool {
        self.other.get().is_some()
    }

    /// Enough of the files to give another process the same answer.
    pub(super) fn sample(&self) -> Vec<Arc<str>> {
        let files = self.first.get().into_iter().chain(self.other.get());
        files.cloned().collect()
    }
}

impl AcrossFiles {
    /// The policy for `key` at the output of `node`. `is_upserted` is whether a later row would
    /// replace an earlier one with the same key. `None` if the files make no difference.
    pub(super) fn choose(
        pipeline: &Pipeline,
        node: NodeId,
        is_upserted: bool,
        seen: &Arc<SeenFiles>,
    ) -> Option<Self> {
        let keeps_rows = data_sinks(pipeline).any(|sink| sink.mode.is_incremental());
        if pipeline.stream.is_some() || !keeps_rows {
            return None;
        }

        match &pipeline.nodes.get(node.index())?.kind {
            NodeKind::Rows(rows) => Self::choose(pipeline, rows.input, is_upserted, seen),
            NodeKind::Source(source) if !source.only_new => None,
            // The files of a table are not read in the order of its versions.
            NodeKind::Source(source) if is_upserted && !source.location.format.is_table() => {
                Some(Self::Supersede)
            }
            NodeKind::Source(_) => Some(Self::Fail),
            NodeKind::Query(query) => {
                let mut views = query.views.iter();
                views.find_map(|(_, view)| Self::choose(pipeline, *view, false, seen))?;
                Some(Self::FailIfSeveral(Arc::clone(seen)))
            }
        }
    }
}

/// Whether each row of `sink` replaces the stored one with its key, and nothing else does.
pub(super) fn is_plain_upsert(sink: &SinkNode) -> bool {
    let binding = sink.contract.as_ref();
    let key = binding.and_then(|binding| binding.contract.primary_key());
    key.is_some_and(|key| last_row_wins(sink, key)) && sink.retractions.is_empty()
}

/// Whether all data sinks upsert by `key`, which belongs to the source with this name.
pub(super) fn is_upserted_by(pipeline: &Pipeline, source: &str, key: &UniqueKey) -> bool {
    let is_key = |columns: &[String]| {
        columns.len() == key.columns.len() && key.columns.iter().all(|name| columns.contains(name))
    };
    let has_key = |sink: &SinkNode| {
        let mut inputs = sink.retractions.iter();
        is_key(sink.mode.key())
            || inputs.any(|input| input.node == source && is_key(&input.columns))
    };

    !pipeline.reads_previous()
        && data_sinks(pipeline).all(|sink| last_row_wins(sink, key) && has_key(sink))
}

/// Whether `sink` keeps only the last row of `key`. If it has `order=`, the key must choose that row.
fn last_row_wins(sink: &SinkNode, key: &UniqueKey) -> bool {
    let is_chosen = key.duplicates == DuplicatePolicy::KeepLast
        && matches!(sink.mode, WriteMode::Replace { .. });
    (is_chosen || sink.mode.is_unordered_replace()) && sink.has_unique_key()
}

fn data_sinks(pipeline: &Pipeline) -> impl Iterator<Item = &SinkNode> {
    let sinks = pipeline.sinks.iter();
    sinks.filter(|sink| sink.route != RowRoute::Invalid)
}
