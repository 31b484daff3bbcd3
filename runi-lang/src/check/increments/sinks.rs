//! Decides whether the write mode of a sink makes up for the cross-batch operators before it.

use super::flow::{
    ColumnFlow, CrossBatchOperator, IntervalPosition, LossKind, Remedy, ValueId, ids, reads,
};
use super::views::NamedFlow;
use super::{Batching, CompleteGroup, CurrentStep, IncrementAnalysis, contract_of};
use crate::ast::{SinkRoute, SinkTag};
use crate::check::interval::{any_interval_glob, mentions_bounds};
use crate::check::location::{ResolvedEndpoint, SinkMode};
use crate::check::sinks::CheckedSink;
use runi_model::contract::{DuplicatePolicy, OnFail};
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::names::connector_argument;
use runi_model::diagnostics::quoted_list;
use runi_model::diagnostics::sinks::{
    cannot_materialize, not_incremental, repeated_append, shared_by_intervals,
};
use runi_model::diagnostics::streams::not_in_stream;
use runi_model::interval::IntervalUnit;
use runi_model::ir::{RowRoute, SinkNode, VALID_FROM};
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

    pub(super) fn is_history(&self) -> bool {
        self.endpoint.mode == SinkMode::History
    }

    /// [`SinkFlow::key`] without the start of a history's version.
    pub(super) fn row_key(&self) -> &[ColumnFlow] {
        match self.key.split_last() {
            Some((_, row_key)) if self.is_history() => row_key,
            _ => &self.key,
        }
    }

    pub(super) fn key_identifies_interval(&self) -> bool {
        let mut key = self.key.iter();
        key.any(|column| column.position == IntervalPosition::Within)
    }

    /// The ordering value, if `operator` is a deduplication that the sink continues across batches.
    pub(super) fn continues_deduplication(
        &self,
        operator: &CrossBatchOperator,
        node: &SinkNode,
    ) -> Option<ValueId> {
        let Remedy::KeepLatest {
            keys,
            order,
            is_filtered: true,
        } = &operator.remedy
        else {
            return None;
        };

        let has_same_order = node.mode.order().is_none_or(|name| {
            let column = self.rows.column(name);
            column.is_some_and(|column| column.id == *order)
        });
        (self.is_upsert && *keys == ids(&self.key) && has_same_order).then_some(*order)
    }

    /// The cross-batch operators that the write mode does not make up for.
    fn unresolved_operators(&self, node: &SinkNode) -> Vec<&CrossBatchOperator> {
        let is_unresolved = |operator: &&CrossBatchOperator| match operator.remedy {
            Remedy::None => true,
            Remedy::Upsert => !self.is_upsert,
            Remedy::KeepLatest { .. } => self.continues_deduplication(operator, node).is_none(),
        };
        self.rows
            .flow
            .cross_batch
            .values()
            .filter(is_unresolved)
            .collect()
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
        let sink = self.sink_flow(at, endpoint, node, inputs);

        let key_without_policy = contract_of(node)
            .filter(|contract| matches!(contract.on_fail, OnFail::Quarantine | OnFail::Fail))
            .and_then(|contract| contract.primary_key())
            .filter(|key| !key.has_explicit_policy());
        let cause = key_without_policy.and_then(|key| match &sink {
            Some(sink) => self.cause_of_duplicates(&sink.rows, &key.columns),
            None => Some("a step".to_owned()),
        });
        node.duplicates_from = cause;

        let Some(sink) = sink else {
            return;
        };

        // `check_overwrite` checks a sink without a key.
        if sink.endpoint.mode != SinkMode::Append && sink.key.is_empty() {
            return;
        }

        let errors_before = self.checker.ctx.error_count();
        self.check_time_of_deletes(&sink, node);
        if let Some(Some(input)) = inputs.get(at) {
            self.check_merged_step(&sink, *input);
        }
        match self.batching {
            Batching::Stream => return self.check_stream_options(&sink),
            Batching::Checkpoint if !sink.is_self_maintained() => self.check_new_rows(&sink, node),
            Batching::Interval(unit) => {
                self.check_interval_rows(&sink, node, unit);
                self.check_repeated_append(&sink, node, unit);
            }
            Batching::Checkpoint | Batching::Run => {}
        }

        if self.checker.ctx.error_count() == errors_before {
            let unordered = self.order_changes(&sink, node);
            let retractions = self.retractions(&sink, node);
            node.retract_from(retractions);
            if node.mode.order().is_some() {
                node.filter_fields = self.filter_fields(&sink.rows.flow);
            }

            // The fix for a key that cannot be retracted may change what the order needs.
            let ctx = self.checker.ctx;
            if let Some(error) = unordered.filter(|_| ctx.error_count() == errors_before) {
                ctx.emit(error);
            }
        }
        if self.checker.ctx.error_count() == errors_before {
            self.check_skipped_versions(&sink, node);
        }
    }

    /// A part that catches up gets only the latest version of each row from a merged step. Reports
    /// a sink in which an earlier version would have left a trace.
    fn check_skipped_versions(&self, sink: &SinkFlow<'_>, node: &SinkNode) {
        let (scenario, flow) = (self.checker.scenario, &sink.rows.flow);
        if scenario.parts.is_empty()
            || self.batching != Batching::Checkpoint
            || sink.is_history()
            || node.mode.key().is_empty()
        {
            return;
        }

        let mut steps = scenario.steps.iter().zip(&self.checker.step_views);
        let merged = steps.find(|(step, view)| {
            let tag = step.materialize.as_ref();
            let since = tag.and_then(|tag| tag.value.text("since"));
            since.is_some_and(|since| since != "last")
                && self
                    .flow(**view)
                    .is_some_and(|it| !it.increments.is_disjoint(&flow.increments))
        });
        let Some((_, &step)) = merged else {
            return;
        };

        let has_source_key = self.source_keys(sink).iter().any(|key| {
            let is_stable = |it: &ColumnFlow| key.values.contains(&it.id) || !it.is_mutable;
            key.values.is_subset(&ids(&sink.key)) && sink.key.iter().all(is_stable)
        });
        let drops_rows = flow.losses.values().any(|loss| loss.view > step);

        let (message, help) = if !has_source_key {
            (
                "after `@materialize(since=…)`, the key of a sink must be the `@key` of its source",
                "merge or replace by that key, without changing its values; or remove \
                 `@materialize`",
            )
        } else if drops_rows && node.retractions.is_empty() {
            (
                "after `@materialize(since=…)`, a sink must retract the rows that are dropped",
                "remove `retract=false`, or drop these rows before the tag; or remove \
                 `@materialize`",
            )
        } else {
            return;
        };
        let error = cannot_materialize(sink.span.clone(), message, help);
        self.checker.ctx.emit(error);
    }

    /// Reports a materialized step that is merged into its table, unless that table replicates the
    /// source row by row. Any other merge would drop rows that the later parts have not read yet.
    fn check_merged_step(&self, sink: &SinkFlow<'_>, input: usize) {
        let is_merged_step = self.checker.scenario.part_of.is_some()
            && self.is_materialized(input)
            && self.batching == Batching::Checkpoint
            && sink.is_upsert;
        if !is_merged_step {
            return;
        }

        let key = ids(&sink.key);
        let is_key = |it: &&CompleteGroup| it.values == key && !self.reads_deletes(it.source);
        if sink.rows.flow.increments.len() == 1 && self.source_keys(sink).iter().any(is_key) {
            return;
        }

        self.checker.ctx.emit(cannot_materialize(
            sink.span.clone(),
            format!(
                "with `since=`, the key of `{}` must be the `@key` of its source",
                self.view_name(input)
            ),
            "materialize a step that has this key unchanged, and reads one incremental source \
             without `deleted=`",
        ));
    }

    /// Reports a history that does not take the time of a delete from the clock. In a change data
    /// feed, the deleted row is the last version, which would then end where it begins.
    fn check_time_of_deletes(&self, sink: &SinkFlow<'_>, node: &SinkNode) {
        let mut sources = sink.rows.flow.increments.iter();
        let closes_versions = sink.is_history()
            && node.mode.requested_delete().is_some()
            && sources.any(|source| self.reads_deletes(*source));
        let start = sink.rows.column(VALID_FROM);
        let is_other_time = start.is_some_and(|it| !it.is_volatile || !it.reads.is_empty());

        if closes_versions && is_other_time {
            self.checker.ctx.emit(connector_argument(
                sink.span.clone(),
                "a deleted row of a change data feed does not have the time of its delete",
                "start and end the versions at the time of the run: `now() as valid_from`",
            ));
        }
    }

    /// The value for [`SinkNode::duplicates_from`]. `None` only if rows with the same `key` must be
    /// duplicates that a source has delivered.
    fn cause_of_duplicates(&self, rows: &NamedFlow, key: &[String]) -> Option<String> {
        if let Some(operator) = &rows.flow.duplicates_from {
            return Some(operator.clone());
        }

        let sources = 0..self.checker.endpoints.len();
        let sources: Vec<NamedFlow> = sources.filter_map(|at| self.named_flow(at)).collect();
        let has_value = |source: &NamedFlow, value: ValueId| {
            source.flow.columns.iter().any(|column| column.id == value)
        };

        let mut values = BTreeSet::new();
        for name in key {
            // A column may be renamed, but not take the place of another one.
            let value = rows.column(name).map(|column| column.id).filter(|value| {
                sources.iter().any(|source| {
                    has_value(source, *value)
                        && source.column(name).is_none_or(|own| own.id == *value)
                })
            });
            let Some(value) = value else {
                return Some(format!("the expression for `{name}`"));
            };
            values.insert(value);
        }

        // A source with a key has no duplicates left, so the sink has lost what tells its rows apart.
        let mut groups = self.complete_groups.iter();
        let lost = groups.find(|group| {
            let source = self.flow(group.source);
            group.is_key
                && !group.values.is_subset(&values)
                && source.is_some_and(|source| values.is_subset(&ids(&source.columns)))
        })?;
        let source = self.view_name(lost.source);
        Some(format!(
            "a mismatch with the `@key` of the source `{source}`"
        ))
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

        if let Some(CrossBatchOperator { range, reason, .. }) =
            sink.unresolved_operators(node).first()
        {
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

    /// Warns if each interval appends its whole input to the same table. A scenario that uses the
    /// bounds in any way may intend this, for example to take dated snapshots.
    fn check_repeated_append(&self, sink: &SinkFlow<'_>, node: &SinkNode, unit: IntervalUnit) {
        let (location, flow) = (&node.location, &sink.rows.flow);
        let appends_to_one_table = sink.endpoint.mode == SinkMode::Append
            && location.format.is_table()
            && any_interval_glob(&location.path) == location.path;
        let depends_on_interval = flow.is_incremental()
            || !flow.bounded.is_empty()
            || mentions_bounds(self.checker.scenario);

        if appends_to_one_table && !depends_on_interval && !sink.is_self_maintained() {
            let warning = repeated_append(sink.span.clone(), unit.as_str());
            self.checker.ctx.emit(warning);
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
        let overwritten = sink
            .unresolved_operators(node)
            .into_iter()
            .find(|operator| {
                let keys = operator.grouped_by.as_ref();
                keys.is_some_and(|keys| key_reads.is_subset(keys))
            });
        if let Some(operator) = overwritten.filter(|_| !sink.endpoint.per_batch) {
            ctx.emit(not_incremental(
                ctx.span(operator.range),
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
