//! Plans retractions: when a batch delivers a key but produces no row for it, the stored rows with
//! this key are outdated, and the sink deletes them.
//!
//! This is only right if a delivered row supersedes the earlier ones with its key. In a log of
//! events, a filtered event says nothing about the events before it.

use super::flow::{ColumnFlow, LossKind, RowLoss, ValueId, ids, reads};
use super::sinks::SinkFlow;
use super::{Batching, CompleteGroup, IncrementAnalysis};
use crate::check::location::SinkMode;
use runi_model::diagnostics::quoted_list;
use runi_model::diagnostics::sinks::cannot_retract;
use runi_model::ir::{RetractionInput, SinkNode};
use std::collections::BTreeSet;

/// Why a delivered row supersedes the stored rows with the sink's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Identity {
    /// `retract=true`.
    Declared,
    /// The sink's key derives from the `@key` of a source.
    SourceKey,
    /// The scenario keeps the latest row of each key. The ID is that of the gap.
    Latest(ValueId),
    /// `mode=replace` presumes that a batch has whole groups.
    Group,
}

/// A view that has the key of a sink.
struct KeyView {
    view: usize,
    /// The values of the key in this view.
    values: BTreeSet<ValueId>,
    input: RetractionInput,
}

impl IncrementAnalysis<'_, '_, '_> {
    /// The views whose keys the sink has to retract. Reports losses that it cannot retract.
    pub(super) fn retractions(&self, sink: &SinkFlow<'_>, node: &SinkNode) -> Vec<RetractionInput> {
        let is_possible = matches!(sink.endpoint.mode, SinkMode::Merge | SinkMode::Replace)
            && sink.endpoint.retract != Some(false)
            && node.location.format.is_table()
            && sink.rows.flow.is_incremental();
        if !is_possible || self.reject_wider_key(sink) {
            return Vec::new();
        }

        let mut views = self.key_views(sink, node).unwrap_or_default();
        let Some(identity) = self.identity(sink, node, &views) else {
            return Vec::new();
        };
        if identity == Identity::SourceKey {
            views.retain(|view| self.has_source_key(sink, &view.values));
        }

        // The earliest view has every key that a later view with the same values has.
        let (first_view, losses) = retracted_losses(sink, identity);
        let mut seen = BTreeSet::new();
        views.retain(|view| view.view >= first_view && seen.insert(view.values.clone()));
        views.retain(|view| losses.iter().any(|loss| loss.view > view.view));

        let is_covered = |loss: &&RowLoss| views.iter().any(|view| view.view < loss.view);
        let mut filters = losses.iter().filter(|loss| loss.kind == LossKind::Filter);
        if self.must_retract(sink, identity) && !filters.all(is_covered) {
            self.report_unknown_key(sink, node);
        }
        views.into_iter().map(|view| view.input).collect()
    }

    /// The keys of the sources that still identify the rows of a sink.
    fn source_keys(&self, sink: &SinkFlow<'_>) -> Vec<&CompleteGroup> {
        let flow = &sink.rows.flow;
        let groups = self.complete_groups.iter();
        groups
            .filter(|group| {
                group.is_key && !flow.is_mixed && flow.increments.contains(&group.source)
            })
            .collect()
    }

    fn has_source_key(&self, sink: &SinkFlow<'_>, values: &BTreeSet<ValueId>) -> bool {
        let keys = self.source_keys(sink);
        keys.iter().any(|key| key.values.is_subset(values))
    }

    fn identity(
        &self,
        sink: &SinkFlow<'_>,
        node: &SinkNode,
        views: &[KeyView],
    ) -> Option<Identity> {
        if sink.endpoint.retract == Some(true) {
            return Some(Identity::Declared);
        }
        if views
            .iter()
            .any(|view| self.has_source_key(sink, &view.values))
        {
            return Some(Identity::SourceKey);
        }

        let mut gaps = sink.rows.flow.gaps.iter();
        let latest = gaps.find(|(_, gap)| sink.continues_deduplication(gap, node).is_some());
        if let Some((id, _)) = latest {
            return Some(Identity::Latest(*id));
        }

        if !sink.is_upsert {
            // An interval replaces all of its own rows anyway, and may not delete any others.
            let is_interval = matches!(self.batching, Batching::Interval(_));
            return (!is_interval || node.allow_overlap).then_some(Identity::Group);
        }

        // A function of the source key may or may not be unique. No view qualifies, so the user is
        // asked if it matters.
        let key_reads = reads(&sink.key);
        let is_stable = |column: &ColumnFlow| !column.varies && !column.reads.is_empty();
        let keys = self.source_keys(sink);
        (sink.key.iter().all(is_stable) && keys.iter().any(|key| key.values == key_reads))
            .then_some(Identity::SourceKey)
    }

    /// Whether the sink would be wrong if an updated row were filtered out without a retraction.
    fn must_retract(&self, sink: &SinkFlow<'_>, identity: Identity) -> bool {
        let is_maintained = self.batching != Batching::Run
            && !sink.is_self_maintained()
            && !sink.key_identifies_interval();
        match identity {
            Identity::Declared => true,
            Identity::SourceKey => {
                is_maintained && self.source_keys(sink).iter().any(|key| key.can_repeat)
            }
            Identity::Latest(_) => is_maintained,
            Identity::Group => false,
        }
    }

    /// The views that have the key and the ordering column of a sink, in order.
    fn key_views(&self, sink: &SinkFlow<'_>, node: &SinkNode) -> Option<Vec<KeyView>> {
        let names = node.mode.key().iter().chain(node.mode.order());
        let columns = sink.rows.columns(names)?;

        let key_view = |view: &usize| {
            let copies = columns.iter().map(|column| column.copies.get(view));
            let copies: Vec<_> = copies.collect::<Option<_>>()?;
            let interval_column = copies.first()?.interval_column.clone();
            if copies
                .iter()
                .any(|copy| copy.interval_column != interval_column)
            {
                return None;
            }

            let node = self.checker.views.get(*view)?.node;
            let key = copies.iter().take(sink.key.len());
            Some(KeyView {
                view: *view,
                values: key.map(|copy| copy.id).collect(),
                input: RetractionInput {
                    node: self.checker.nodes.get(node.index())?.name.clone(),
                    columns: copies.iter().map(|copy| copy.name.clone()).collect(),
                    interval_column,
                },
            })
        };
        Some(
            columns
                .first()?
                .copies
                .keys()
                .filter_map(key_view)
                .collect(),
        )
    }

    /// Reports an upsert of unnested items, which cannot remove the items that an update has lost.
    /// Returns whether it did.
    fn reject_wider_key(&self, sink: &SinkFlow<'_>) -> bool {
        let is_exposed = self.batching == Batching::Checkpoint
            && sink.is_upsert
            && sink.rows.flow.is_unnested
            && !sink.is_self_maintained();
        let values = ids(&sink.key);
        let keys = self.source_keys(sink);
        let Some(key) = keys.iter().find(|key| {
            is_exposed && key.can_repeat && key.values.is_subset(&values) && key.values != values
        }) else {
            return false;
        };

        let columns = std::iter::zip(sink.rows.schema.names(), &sink.rows.flow.columns);
        let by: Vec<&str> = columns
            .filter(|(_, column)| key.values.contains(&column.id))
            .map(|(name, _)| name)
            .collect();
        self.checker.ctx.emit(cannot_retract(
            sink.span.clone(),
            format!(
                "when an updated row of `{}` has fewer items, the rows of the others would stay",
                self.view_name(key.source)
            ),
            format!("write `mode=replace, by=\"{}\"`", by.join(", ")),
        ));
        true
    }

    fn report_unknown_key(&self, sink: &SinkFlow<'_>, node: &SinkNode) {
        let names = node.mode.key().iter().chain(node.mode.order());
        let names = quoted_list(&names.cloned().collect::<Vec<_>>());
        self.checker.ctx.emit(cannot_retract(
            sink.span.clone(),
            format!(
                "when a filter drops an updated row, this sink cannot find its old version by \
                 {names}"
            ),
            format!(
                "use the `@key` of the source as the key of the sink; or compute {names} in a step \
                 before the first filter, and add `retract=true` to the sink"
            ),
        ));
    }
}

/// The first view whose rows all belong to the batch, and the losses that cause retractions.
fn retracted_losses<'s>(sink: &'s SinkFlow<'_>, identity: Identity) -> (usize, Vec<&'s RowLoss>) {
    let losses = &sink.rows.flow.losses;
    let key_reads = reads(&sink.key);

    // A condition on the columns of `by=` chooses the groups to replace.
    let selects_batch = |loss: &&RowLoss| {
        loss.kind == LossKind::Selection
            || identity == Identity::Group && !loss.reads.is_disjoint(&key_reads)
    };
    let selections = losses.values().filter(selects_batch);
    let selected_at = selections.map(|loss| loss.view).max().unwrap_or(0);

    // A row that is dropped before the deduplication never was the latest one.
    let start = match identity {
        Identity::Latest(gap) => gap,
        _ => ValueId::default(),
    };
    let earlier = losses.range(..start).map(|(_, loss)| loss.view);
    let first_view = earlier.fold(selected_at, usize::max);

    let retracted = losses
        .range(start..)
        .map(|(_, loss)| loss)
        .filter(|loss| loss.view > selected_at)
        .filter(|loss| identity != Identity::Group || loss.kind == LossKind::Filter);
    (first_view, retracted.collect())
}
