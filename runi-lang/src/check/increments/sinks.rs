//! Decides whether the write mode of a sink closes the gaps of its rows.

use super::flow::{ColumnFlow, Gap, IntervalPosition, LossKind, Remedy, ValueId, ids, reads};
use super::views::NamedFlow;
use super::{Batching, CurrentStep, IncrementAnalysis, contract_of};
use crate::ast::{SinkRoute, SinkTag};
use crate::check::interval::any_interval_glob;
use crate::check::location::{ResolvedEndpoint, SinkMode};
use crate::check::sinks::CheckedSink;
use runi_model::contract::{DuplicatePolicy, OnFail};
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::quoted_list;
use runi_model::diagnostics::sinks::{not_incremental, shared_by_intervals};
use runi_model::diagnostics::streams::not_in_stream;
use runi_model::interval::IntervalUnit;
use runi_model::ir::{RowRoute, SinkNode, VALID_FROM, WriteMode};
use runi_model::types::DataType;
use std::collections::BTreeSet;

/// The rows that a sink writes, and how it identifies them.
pub(super) struct SinkFlow<'s> {
    pub(super) span: DiagnosticSpan,
    pub(super) endpoint: &'s ResolvedEndpoint,
    pub(super) rows: NamedFlow,
    /// The columns by which a new row replaces stored ones.
    pub(super) key: Vec<ColumnFlow>,
    /// Whether [`SinkFlow::key`] identifies a single row.
    pub(super) is_upsert: bool,
}

impl SinkFlow<'_> {
    /// Whether the user has taken over the maintenance of the rows.
    pub(super) fn is_self_maintained(&self) -> bool {
        self.endpoint.per_batch || self.rows.flow.reads_previous
    }

    pub(super) fn key_identifies_interval(&self) -> bool {
        let mut key = self.key.iter();
        key.any(|column| column.position == IntervalPosition::Within)
    }

    /// The ordering value, if `gap` is a deduplication that the sink continues across batches.
    pub(super) fn continues_deduplication(&self, gap: &Gap, node: &SinkNode) -> Option<ValueId> {
        let Remedy::KeepLatest {
            keys,
            order,
            is_filtered: true,
        } = &gap.remedy
        else {
            return None;
        };

        let has_same_order = node.mode.order().is_none_or(|name| {
            let column = self.rows.column(name);
            column.is_some_and(|column| column.id == *order)
        });
        (self.is_upsert && *keys == ids(&self.key) && has_same_order).then_some(*order)
    }

    /// The gaps that the write mode does not close.
    fn open_gaps(&self, node: &SinkNode) -> Vec<&Gap> {
        let is_open = |gap: &&Gap| match gap.remedy {
            Remedy::None => true,
            Remedy::Upsert => !self.is_upsert,
            Remedy::KeepLatest { .. } => self.continues_deduplication(gap, node).is_none(),
        };
        self.rows.flow.gaps.values().filter(is_open).collect()
    }
}

impl IncrementAnalysis<'_, '_, '_> {
    /// Checks the sink with the index `at`, and completes its node.
    pub(super) fn check_sink(
        &mut self,
        at: usize,
        checked: &mut CheckedSink,
        inputs: &[Option<usize>],
    ) {
        let CheckedSink { node, endpoint, .. } = checked;
        let Some(node) = node
            .as_mut()
            .filter(|node| node.route != RowRoute::Invalid && !node.columns.is_empty())
        else {
            return;
        };
        let Some(sink) = self.sink_flow(at, endpoint, node, inputs) else {
            return;
        };

        let has_default_policy = contract_of(node).is_some_and(|contract| {
            let key = contract.primary_key();
            matches!(contract.on_fail, OnFail::Quarantine | OnFail::Fail)
                && key.is_some_and(|key| !key.has_explicit_policy())
        });
        if has_default_policy {
            node.duplicates_from
                .clone_from(&sink.rows.flow.duplicates_from);
        }

        // `check_overwrite` checks a sink without a key.
        if sink.endpoint.mode != SinkMode::Append && sink.key.is_empty() {
            return;
        }

        let errors_before = self.checker.ctx.error_count();
        match self.batching {
            Batching::Stream => return self.check_stream_options(&sink),
            Batching::Checkpoint if !sink.is_self_maintained() => self.check_new_rows(&sink, node),
            Batching::Interval(unit) => self.check_interval_rows(&sink, node, unit),
            Batching::Checkpoint | Batching::Run => {}
        }

        if self.checker.ctx.error_count() == errors_before {
            if self.batching != Batching::Run {
                order_by_latest(&sink, node);
            }
            let retractions = self.retractions(&sink, node);
            node.retract_from(retractions);
        }
    }

    fn sink_flow<'s>(
        &mut self,
        at: usize,
        endpoint: &'s ResolvedEndpoint,
        node: &SinkNode,
        inputs: &[Option<usize>],
    ) -> Option<SinkFlow<'s>> {
        let checker = self.checker;
        let tag = checker.scenario.sinks.get(at)?;
        let input = inputs.get(at).copied()??;
        let mut rows = self.named_flow(input)?;
        self.step = CurrentStep {
            view: checker.views.len(),
            ..CurrentStep::default()
        };

        // A row goes to the first sink of a switch that matches.
        let rivals = match tag.route {
            SinkRoute::When(_) => at + 1,
            SinkRoute::Otherwise => inputs.len(),
            SinkRoute::All | SinkRoute::Invalid => 0,
        };
        let routes = std::iter::zip(&checker.scenario.sinks, inputs)
            .take(rivals)
            .filter(|(_, other)| **other == Some(input))
            .filter_map(|(other, _)| route_condition(other))
            .map(|sql| (sql, LossKind::Filter));
        let checks = checker.scenario.checks.iter();
        let checks = checks.map(|check| (check.sql.text.as_str(), LossKind::Quarantine));
        for (sql, kind) in checks.chain(routes) {
            self.step.reads_variable = self.reads_variable(sql);
            let value = self.value(&mut rows, sql)?;
            self.add_loss(&mut rows.flow, kind, &[value]);
        }
        if let Some(contract) = contract_of(node) {
            self.add_contract_rules(&mut rows, contract);
        }

        let by = node.mode.key();
        let mut key = rows.columns(by)?;
        if endpoint.mode == SinkMode::History && !by.is_empty() {
            key.push(rows.column(VALID_FROM)?.clone());
        }

        let by: BTreeSet<&String> = by.iter().collect();
        let is_key = contract_of(node)
            .and_then(|contract| contract.primary_key())
            .is_some_and(|key| key.columns.iter().collect::<BTreeSet<_>>() == by);
        Some(SinkFlow {
            span: checker.ctx.span(tag.range),
            endpoint,
            rows,
            key,
            is_upsert: is_key || endpoint.mode == SinkMode::History,
        })
    }

    fn check_stream_options(&self, sink: &SinkFlow<'_>) {
        let option = match (sink.endpoint.per_batch, sink.endpoint.retract) {
            (true, _) => "per_batch=true",
            (_, Some(true)) => "retract=true",
            _ => return,
        };
        self.checker.ctx.emit(not_in_stream(
            sink.span.clone(),
            format!(
                "with `{option}`, the rows of a stream would depend on the size of its batches"
            ),
            "remove it, and group the rows with `@window`",
        ));
    }

    /// Checks a sink of a scenario with `since=`.
    fn check_new_rows(&self, sink: &SinkFlow<'_>, node: &SinkNode) {
        let ctx = self.checker.ctx;
        let flow = &sink.rows.flow;
        let reject = |message: String, help: String| {
            ctx.emit(not_incremental(sink.span.clone(), message, help));
        };

        if let Some(Gap { range, reason, .. }) = sink.open_gaps(node).first() {
            return ctx.emit(not_incremental(ctx.span(*range), &reason.why, &reason.help));
        }

        let mode = sink.endpoint.mode;
        if mode == SinkMode::Append {
            if !flow.is_incremental() {
                reject(
                    "no source with `since=` has these rows, so each run would add them again"
                        .to_owned(),
                    "write `mode=merge`, or write them in a scenario of their own".to_owned(),
                );
            }
            return;
        }
        if self.has_whole_groups(flow, &sink.key) {
            return;
        }

        let by = node.mode.key();
        let keeps_first = contract_of(node)
            .and_then(|contract| contract.primary_key())
            .is_some_and(|key| key.duplicates == DuplicatePolicy::KeepFirst);
        if !sink.is_upsert {
            reject(
                format!(
                    "the new rows of a run would replace all earlier rows with the same {}",
                    quoted_list(by)
                ),
                "write `mode=append` or `mode=merge`, or replace by the `@key` of the source; if \
                 each run has all of these rows, add `per_batch=true`"
                    .to_owned(),
            );
        } else if keeps_first && mode != SinkMode::History {
            reject(
                "the key keeps the first row, but the row of a later run would replace it"
                    .to_owned(),
                format!(
                    "write `@key({}, duplicates=keep_last)`; or append the rows, and find the first \
                     ones in another scenario",
                    by.join(", ")
                ),
            );
        }
    }

    /// Checks a sink of a scenario with `@interval`. Each interval owns the rows that it appends, so
    /// any operator is valid, unless a later interval overwrites its results.
    fn check_interval_rows(&self, sink: &SinkFlow<'_>, node: &SinkNode, unit: IntervalUnit) {
        let (ctx, unit) = (self.checker.ctx, unit.as_str());
        let path = &node.location.path;
        if !matches!(sink.endpoint.mode, SinkMode::Merge | SinkMode::Replace)
            || !sink.rows.flow.is_incremental()
            || sink.rows.flow.reads_previous
            || sink.key_identifies_interval()
            || any_interval_glob(path) != *path
        {
            return;
        }

        // The engine rejects other overlaps when they occur.
        if !sink.is_upsert {
            let mut key = sink.key.iter();
            if !node.allow_overlap && key.all(|column| column.position == IntervalPosition::Coarser)
            {
                ctx.emit(shared_by_intervals(
                    sink.span.clone(),
                    unit,
                    node.mode.key(),
                ));
            }
            return;
        }

        let key_reads = reads(&sink.key);
        let overwritten = sink.open_gaps(node).into_iter().find(|gap| {
            let keys = gap.grouped_by.as_ref();
            keys.is_some_and(|keys| key_reads.is_subset(keys))
        });
        if let Some(gap) = overwritten.filter(|_| !sink.endpoint.per_batch) {
            ctx.emit(not_incremental(
                ctx.span(gap.range),
                format!(
                    "the result for one {unit} would replace those of all others with the same {}",
                    quoted_list(node.mode.key())
                ),
                format!(
                    "select `$start as {unit}` and add `{unit}` to the key, or write `mode=append`"
                ),
            ));
        }
    }
}

fn route_condition(sink: &SinkTag) -> Option<&str> {
    match &sink.route {
        SinkRoute::When(sql) => Some(&sql.text),
        _ => None,
    }
}

/// After a deduplication that keeps the latest rows, makes the sink order by the same column, so
/// that a late row does not replace a newer one.
fn order_by_latest(sink: &SinkFlow<'_>, node: &mut SinkNode) {
    let mut gaps = sink.rows.flow.gaps.values();
    let Some(latest) = gaps.find_map(|gap| sink.continues_deduplication(gap, node)) else {
        return;
    };

    let column = node.columns.iter().find(|column| {
        let is_ordered = column.ty.is_integer()
            || matches!(column.ty, DataType::Date | DataType::Timestamp { .. });
        let input = sink.rows.schema.get(&column.name);
        let value = sink.rows.column(&column.name);
        is_ordered
            && column.mask.is_none()
            && input.is_some_and(|input| !input.nullable)
            && value.is_some_and(|value| value.id == latest)
    });
    if let WriteMode::Replace { order, .. } = &mut node.mode
        && order.is_none()
        && node.location.format.is_table()
    {
        *order = column.map(|column| column.name.clone());
    }
}
