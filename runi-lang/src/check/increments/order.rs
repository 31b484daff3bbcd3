//! Keeps a row that arrives late from replacing a newer one.
//!
//! A full run picks the latest row of each key, by the `order=` of a source's key or by a
//! deduplication. Each batch picks only among its own rows, so the sink has to compare them with the
//! stored rows by the same value.

use super::flow::{LossKind, RelationFlow, ValueId, ids, reads};
use super::sinks::SinkFlow;
use super::{Batching, CompleteGroup, IncrementAnalysis};
use crate::check::interval::any_interval_glob;
use crate::check::since::SinceArgument;
use runi_model::contract::DuplicatePolicy;
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::sinks::{not_incremental, unordered_changes};
use runi_model::ir::{SinkNode, WriteMode};
use runi_model::sql::ColumnRef;
use runi_model::types::DataType;

/// The value by which a full run picks the latest row of a key.
struct RowOrder {
    value: ValueId,
    /// Names the value in a message.
    description: String,
    /// Whether null is older than any value, as it is in a sink.
    is_null_oldest: bool,
    /// The column of `since=`, if the rows come from a table.
    table_cursor: Option<ValueId>,
    /// Whether the rows come from a change data feed.
    is_from_feed: bool,
}

impl RowOrder {
    /// Whether a run that reads one version of a row also reads all newer ones.
    fn is_table_cursor(&self) -> bool {
        self.table_cursor == Some(self.value)
    }
}

impl IncrementAnalysis<'_, '_, '_> {
    /// Gives a sink without an ordering column the one that a full run uses. Returns the error to
    /// report if the sink needs one, but cannot have it.
    pub(super) fn order_changes(
        &self,
        sink: &SinkFlow<'_>,
        node: &mut SinkNode,
    ) -> Option<Diagnostic> {
        let replaces_by_key = !sink.key.is_empty() && !sink.is_history();
        if self.batching == Batching::Run || !replaces_by_key {
            return None;
        }
        if let Some(error) = self.check_first_rows(sink, node) {
            return Some(error);
        }
        if let Some(column) = node.mode.order() {
            return self.check_declared_order(sink, node, column);
        }
        let row_order = deduplication_order(sink, node).or_else(|| {
            let mut orders = self.source_orders(sink).into_iter();
            orders.find(|order| !order.is_table_cursor())
        })?;

        // A table may append versions and purge old ones, or update its rows in place. A lower value
        // is a late row in the first case and a correction in the second, so the user has to choose.
        let is_ambiguous = row_order.table_cursor.is_some() || row_order.is_from_feed;
        let can_order = sink.is_upsert && node.location.format.is_table();
        if can_order
            && !is_ambiguous
            && let Some(column) = ordering_column(&row_order, sink, node)
            && let WriteMode::Replace { order, .. } = &mut node.mode
        {
            *order = Some(column);
            return None;
        }

        // Intervals that select their rows by this value are loaded in its order.
        let is_in_order = node.allow_late || sink.rows.flow.confining.contains(&row_order.value);
        if is_in_order || sink.is_self_maintained() || !self.replaces_other_batches(sink, node) {
            return None;
        }

        let help = match (can_order, row_order.is_null_oldest) {
            (true, _) if is_ambiguous => {
                "if the source table has one row for each key, remove `duplicates=` and `order=` \
                 from its `@key`; otherwise, use the same `order=` in the `@key` of the sink"
            }
            (true, true) => "write that column to the sink, without changing or masking it",
            (true, false) => {
                "make that column required, and write it to the sink without changing or masking it"
            }
            (false, _) => {
                "merge the source into a table, and write these rows in a scenario that reads all \
                 of it"
            }
        };
        let span = sink.span.clone();
        Some(unordered_changes(span, &row_order.description, help))
    }

    /// The error for a sink whose own `order=` is the column `name`, if a source orders by another.
    fn check_declared_order(
        &self,
        sink: &SinkFlow<'_>,
        node: &SinkNode,
        name: &str,
    ) -> Option<Diagnostic> {
        if node.allow_late || !self.replaces_other_batches(sink, node) {
            return None;
        }

        // A union combines the ordering columns of several sources into a new value.
        let is_union = sink.rows.flow.increments.len() > 1;
        let column = sink.rows.column(name)?;
        let is_followed = |order: &RowOrder| {
            column.id == order.value || is_union && column.reads.contains(&order.value)
        };

        let mut orders = self.source_orders(sink).into_iter();
        let ignored = orders.find(|order| !is_followed(order))?;
        let help = format!(
            "the sink orders by `{name}`; use the same column in `order=` of both keys, without \
             changing its values"
        );
        let span = sink.span.clone();
        Some(unordered_changes(span, &ignored.description, &help))
    }

    /// The `order=` of each source whose key determines that of the sink, unless each version has a
    /// key of its own.
    fn source_orders(&self, sink: &SinkFlow<'_>) -> Vec<RowOrder> {
        let order_of = |group: &CompleteGroup| {
            let key = self.source_contract(group.source)?.primary_key()?;
            let name = key.order.as_ref()?;
            let value = self.named_flow(group.source)?.column(name)?.id;

            let is_in_key = group.values.contains(&value) || ids(&sink.key).contains(&value);
            (key.duplicates == DuplicatePolicy::KeepLast && !is_in_key).then(|| RowOrder {
                value,
                description: format!("`{name}` of the source `{}`", self.view_name(group.source)),
                is_null_oldest: true,
                table_cursor: group.cursor.filter(|_| self.is_table(group.source)),
                is_from_feed: self.reads_deletes(group.source),
            })
        };

        let keys = self.redelivered_keys(sink);
        keys.into_iter().filter_map(order_of).collect()
    }

    /// The error for a source that keeps the first row of each key. No sink can do that across batches.
    fn check_first_rows(&self, sink: &SinkFlow<'_>, node: &SinkNode) -> Option<Diagnostic> {
        if node.allow_late || !self.replaces_other_batches(sink, node) {
            return None;
        }

        let group = self.redelivered_keys(sink).into_iter().find(|group| {
            let contract = self.source_contract(group.source);
            let key = contract.and_then(|contract| contract.primary_key());
            key.is_some_and(|key| key.duplicates == DuplicatePolicy::KeepFirst)
        })?;
        Some(not_incremental(
            sink.span.clone(),
            format!(
                "the key of `{}` keeps the first row, but the row of a later run would replace it",
                self.view_name(group.source)
            ),
            "give that key `duplicates=keep_last`; if its duplicates are identical, or always \
             arrive in the same run, add `allow_late=true` to the sink"
                .to_owned(),
        ))
    }

    /// The keys of sources that determine the key of the sink, and can deliver superseded versions.
    fn redelivered_keys(&self, sink: &SinkFlow<'_>) -> Vec<&CompleteGroup> {
        let key_reads = reads(&sink.key);
        let is_incremental = |source| self.flow(source).is_some_and(RelationFlow::is_incremental);
        let groups = self.complete_groups.iter();
        groups
            .filter(|group| group.is_key && group.can_repeat && group.values.is_subset(&key_reads))
            .filter(|group| !sink.is_self_maintained() && is_incremental(group.source))
            .collect()
    }

    /// The value for [`SinkNode::filter_fields`]. To the compiler, rows that compete for a key are
    /// events. Only a run finds out whether their table has a feed that updates them.
    pub(super) fn filter_fields(&self, flow: &RelationFlow) -> Vec<ColumnRef> {
        // A step that quarantines rows does not tell which values decide.
        let is_read = |id: &ValueId| {
            flow.matched_by.contains(id)
                || flow.losses.values().any(|loss| {
                    loss.reads.contains(id)
                        || loss.kind == LossKind::Quarantine && loss.reads.is_empty()
                })
        };

        let mut fields = Vec::new();
        let sources = std::iter::zip(&self.checker.views, &self.checker.endpoints);
        for (at, (view, endpoint)) in sources.enumerate() {
            let location = endpoint.location.as_ref();
            let may_be_feed = matches!(endpoint.since, Some(SinceArgument::Last))
                && location.is_some_and(|location| location.format.is_versioned());
            let Some(source) = self.flow(at).filter(|_| may_be_feed) else {
                continue;
            };

            let columns = std::iter::zip(&view.cols, &source.columns);
            let read = columns.filter(|(_, value)| is_read(&value.id));
            fields.extend(read.map(|(col, _)| ColumnRef {
                view: view.name.clone(),
                column: col.column.name.clone(),
            }));
        }
        fields
    }

    pub(super) fn is_table(&self, source: usize) -> bool {
        let endpoint = self.checker.endpoints.get(source);
        let location = endpoint.and_then(|endpoint| endpoint.location.as_ref());
        location.is_some_and(|location| location.format.is_table())
    }

    /// Whether the rows of one batch can replace those of another.
    pub(super) fn replaces_other_batches(&self, sink: &SinkFlow<'_>, node: &SinkNode) -> bool {
        if !matches!(self.batching, Batching::Interval(_)) {
            return true;
        }

        // The engine rejects an overlap of `mode=replace` when it occurs.
        let path = &node.location.path;
        (sink.is_upsert || node.allow_overlap)
            && !sink.key_identifies_interval()
            && any_interval_glob(path) == *path
    }
}

fn deduplication_order(sink: &SinkFlow<'_>, node: &SinkNode) -> Option<RowOrder> {
    let mut operators = sink.rows.flow.cross_batch.values();
    let value = operators.find_map(|operator| sink.continues_deduplication(operator, node))?;

    Some(RowOrder {
        value,
        description: "the `order by` column of `row_number()`".to_owned(),
        is_null_oldest: false,
        table_cursor: None,
        is_from_feed: false,
    })
}

/// The column of the sink that has the value of `row_order`, if the sink can order by it.
fn ordering_column(row_order: &RowOrder, sink: &SinkFlow<'_>, node: &SinkNode) -> Option<String> {
    let column = node.columns.iter().find(|column| {
        let is_ordered = match &column.ty {
            DataType::Date | DataType::Timestamp { .. } => true,
            DataType::Decimal { .. } => false,
            ty => ty.is_numeric(),
        };
        let input = sink.rows.schema.get(&column.name);
        let value = sink.rows.column(&column.name);

        is_ordered
            && column.mask.is_none()
            && input.is_some_and(|input| row_order.is_null_oldest || !input.nullable)
            && value.is_some_and(|value| value.id == row_order.value)
    });
    column.map(|column| column.name.clone())
}
