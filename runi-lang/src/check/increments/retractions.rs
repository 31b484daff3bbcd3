//! Plans retractions: when a batch delivers a key but produces no row for it, the stored rows with
//! this key are outdated, and the sink deletes them. A history ends their version instead.
//!
//! This is only right if a delivered row supersedes the earlier ones with its key. In a log of
//! events, a filtered event says nothing about the events before it.

use super::flow::{ColumnFlow, IntervalPosition, LossKind, RowLoss, ValueId, ids, reads};
use super::sinks::SinkFlow;
use super::{Batching, CompleteGroup, IncrementAnalysis};
use runi_model::diagnostics::quoted_list;
use runi_model::diagnostics::sinks::cannot_retract;
use runi_model::ir::{RetractionInput, SinkNode};
use runi_model::types::DataType;
use std::collections::BTreeSet;

/// Why a delivered row supersedes the stored rows with the sink's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Identity {
    /// `retract=true`.
    Declared,
    /// The sink's key derives from the `@key` of a source.
    SourceKey,
    /// The scenario keeps the latest row of each key. The ID is that of the operator.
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
        let has_partition_files =
            !node.partition.is_empty() && node.location.partition_file().is_some();
        let is_possible = !node.mode.key().is_empty()
            && sink.endpoint.retract != Some(false)
            && (node.location.format.is_table() || has_partition_files)
            && sink.rows.flow.is_incremental();
        if !is_possible || self.reject_changing_key(sink, node) {
            return Vec::new();
        }

        let mut views = self.key_views(sink, node).unwrap_or_default();
        let Some(identity) = self.identity(sink, node, &views) else {
            self.reject_unenforced_key(sink);
            return Vec::new();
        };
        if identity == Identity::SourceKey {
            views.retain(|view| self.has_source_key(sink, &view.values));
        }

        // Only a materialized step passes its keys on to the part with the sink.
        let covered = views
            .iter()
            .filter(|view| self.has_stored_keys(view, &views));
        let covered: BTreeSet<usize> = covered.map(|view| view.view).collect();
        views.retain(|view| !covered.contains(&view.view));

        // The earliest view has every key that a later view with the same values has.
        let (first_view, losses) = retracted_losses(sink, identity);
        let mut seen = BTreeSet::new();
        views.retain(|view| view.view >= first_view && seen.insert(view.values.clone()));

        // A source drops a delete that violates its contract, and delivers only the key.
        let is_by_row = matches!(identity, Identity::Declared | Identity::SourceKey);
        let takes_bare_keys = is_by_row && node.mode.is_unordered_replace();
        views.retain(|view| {
            losses.iter().any(|loss| loss.view > view.view)
                || takes_bare_keys && self.reads_deletes(view.view)
        });

        let is_covered = |loss: &&RowLoss| views.iter().any(|view| view.view < loss.view);
        let mut filters = losses.iter().filter(|loss| loss.kind == LossKind::Filter);
        if self.must_retract(sink, identity) && !filters.all(is_covered) {
            self.report_unknown_key(sink, node);
        }
        views.into_iter().map(|view| view.input).collect()
    }

    /// Whether a later one of the `views` is materialized, and has all keys of `view`.
    fn has_stored_keys(&self, view: &KeyView, views: &[KeyView]) -> bool {
        let has_all_keys = |later: &KeyView| {
            let is_lossless = self
                .flow(later.view)
                .is_some_and(|flow| flow.losses.values().all(|loss| loss.view <= view.view));

            later.view > view.view && later.values == view.values && is_lossless
        };

        let mut stored = views.iter().filter(|it| self.is_materialized(it.view));
        !self.reads_deletes(view.view) && stored.any(has_all_keys)
    }

    /// Whether a view is a source with `deleted=`.
    pub(super) fn reads_deletes(&self, view: usize) -> bool {
        let endpoint = self.checker.endpoints.get(view);
        let location = endpoint.and_then(|endpoint| endpoint.location.as_ref());
        location.is_some_and(|location| location.shape.deleted.is_some())
    }

    /// The keys of the sources that still identify the rows of a sink.
    pub(super) fn source_keys(&self, sink: &SinkFlow<'_>) -> Vec<&CompleteGroup> {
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

        let mut operators = sink.rows.flow.cross_batch.iter();
        let latest =
            operators.find(|(_, operator)| sink.continues_deduplication(operator, node).is_some());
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
        let is_stable = |column: &ColumnFlow| !column.varies && !column.reads.is_empty();
        let keys = self.source_keys(sink);
        let derives_from_key = |columns: &[ColumnFlow]| {
            columns.iter().all(is_stable) && keys.iter().any(|key| key.values == reads(columns))
        };
        (derives_from_key(&sink.key) || derives_from_key(sink.row_key()))
            .then_some(Identity::SourceKey)
    }

    /// Whether a later run has to correct the rows that an earlier one has written.
    fn is_maintained(&self, sink: &SinkFlow<'_>) -> bool {
        // A history always spans several runs, and its source may have a key for each version.
        let mut row_key = sink.row_key().iter();
        (self.batching != Batching::Run || sink.is_history())
            && !sink.is_self_maintained()
            && !row_key.any(|column| column.position == IntervalPosition::Within)
    }

    /// Whether the sink would be wrong if an updated row were filtered out without a retraction.
    fn must_retract(&self, sink: &SinkFlow<'_>, identity: Identity) -> bool {
        let is_maintained = self.is_maintained(sink);
        match identity {
            Identity::Declared => true,
            Identity::SourceKey => {
                let can_repeat = self.source_keys(sink).iter().any(|key| key.can_repeat);
                is_maintained && (can_repeat || sink.is_history())
            }
            Identity::Latest(_) => is_maintained,
            Identity::Group => false,
        }
    }

    /// The views that have the key and the ordering column of a sink, in order.
    fn key_views(&self, sink: &SinkFlow<'_>, node: &SinkNode) -> Option<Vec<KeyView>> {
        let columns = sink.rows.columns(&change_columns(node))?;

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

    /// The key of a source whose updates can change the key of the sink, so that the new row would not
    /// replace the old one.
    fn updating_key(&self, sink: &SinkFlow<'_>, node: &SinkNode) -> Option<&CompleteGroup> {
        let row_key = sink.row_key();
        let (values, inputs) = (ids(row_key), reads(row_key));
        let is_merge = sink.is_upsert && !sink.is_history();
        let has_intervals = matches!(self.batching, Batching::Interval(_));
        let is_exposed = self.batching == Batching::Checkpoint
            || has_intervals && is_merge && self.replaces_other_batches(sink, node);
        if !is_exposed || sink.is_self_maintained() {
            return None;
        }

        // Adding a time to the key of the source asks for a snapshot of each interval.
        let has_snapshots = has_intervals
            && node.columns.iter().any(|column| {
                matches!(column.ty, DataType::Date | DataType::Timestamp { .. })
                    && node.mode.key().contains(&column.name)
            });
        // To keep the latest row of another key treats the rows as events, which never change.
        let mut operators = sink.rows.flow.cross_batch.values();
        let keeps_latest = node.mode.order().is_some()
            || operators.any(|operator| sink.continues_deduplication(operator, node).is_some());
        let replaces_by_other_key =
            is_merge && !keeps_latest && !self.has_whole_groups(&sink.rows.flow, &sink.key);

        self.source_keys(sink).into_iter().find(|key| {
            // All columns of a table that an interval filters count as mutable, even its key.
            let can_change = row_key.iter().any(|column| {
                column.is_mutable && !(has_intervals && column.reads.is_subset(&key.values))
            });
            let stays_behind = if key.values.is_subset(&inputs) {
                !has_snapshots
            } else {
                replaces_by_other_key
            };

            // A key with the cursor asks for a row for each version, as an append does.
            can_change
                && stays_behind
                && key.can_repeat
                && key.cursor.is_none_or(|cursor| !values.contains(&cursor))
        })
    }

    /// Reports a key with a value that an update can change. Returns whether it did.
    fn reject_changing_key(&self, sink: &SinkFlow<'_>, node: &SinkNode) -> bool {
        let Some(key) = self.updating_key(sink, node) else {
            return false;
        };
        let values = ids(sink.row_key());
        let extends_key = key.values.is_subset(&reads(sink.row_key()));

        // Constants stay, because they can separate the rows of several writers.
        let columns = std::iter::zip(sink.rows.schema.names(), &sink.rows.flow.columns);
        let (by, stable): (Vec<&str>, Vec<ColumnFlow>) = columns
            .filter(|(_, column)| {
                key.values.contains(&column.id) || !column.is_mutable && values.contains(&column.id)
            })
            .map(|(name, column)| (name, column.clone()))
            .unzip();

        let source = self.view_name(key.source);
        let is_unnested = sink.rows.flow.is_unnested;
        let message = if is_unnested {
            format!(
                "when an updated row of `{source}` has fewer items, the rows of the others would stay"
            )
        } else {
            format!("when an update in `{source}` changes this key, the old row would stay")
        };
        let help = if sink.is_history() && is_unnested {
            "keep the history of the whole rows, and unnest them in another scenario".to_owned()
        } else if sink.is_history()
            || !extends_key
            || self.batching != Batching::Checkpoint
            || !key.values.is_subset(&reads(&stable))
        {
            format!("use the `@key` of `{source}` as the key of the sink")
        } else {
            format!("write `mode=replace, by=\"{}\"`", by.join(", "))
        };

        self.checker.ctx.emit(cannot_retract(
            sink.span.clone(),
            message,
            format!("{help}; if these values never change, add `retract=false`"),
        ));
        true
    }

    /// Reports a filter on a table whose key only warns. A row with a known key may be an update, which
    /// has to retract the stored row, or a duplicate, which must not. Files keep their earlier rows, so
    /// there it is always a duplicate.
    fn reject_unenforced_key(&self, sink: &SinkFlow<'_>) {
        let flow = &sink.rows.flow;
        let mut losses = flow.losses.values();
        let has_filter = losses.any(|loss| loss.kind == LossKind::Filter);
        if !has_filter || self.batching == Batching::Run || !self.is_maintained(sink) {
            return;
        }

        let (values, inputs) = (ids(sink.row_key()), reads(sink.row_key()));
        let Some(key) = self.unenforced_keys.iter().find(|key| {
            flow.increments.contains(&key.source)
                && self.is_table(key.source)
                && key.values.is_subset(&inputs)
                && key.cursor.is_none_or(|cursor| !values.contains(&cursor))
        }) else {
            return;
        };

        let source = self.view_name(key.source);
        self.checker.ctx.emit(cannot_retract(
            sink.span.clone(),
            format!(
                "the `@key` of `{source}` only warns, so a row that a filter drops may be an \
                 update or a duplicate"
            ),
            "give that key `on_fail=quarantine` or `on_fail=fail`, or add `retract=true` to the sink",
        ));
    }

    fn report_unknown_key(&self, sink: &SinkFlow<'_>, node: &SinkNode) {
        let names = quoted_list(&change_columns(node));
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

fn change_columns(node: &SinkNode) -> Vec<String> {
    node.mode.change_columns().map(str::to_owned).collect()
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
        Identity::Latest(operator) => operator,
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
