//! Decides whether a scenario that processes its input in batches writes the same rows as one run
//! over everything. Streams, `since=` and `@interval` share this analysis.
//!
//! It traces each source through the outlines of the steps. An operator that needs rows of several
//! batches is a *cross-batch operator*. A stream allows none; in other scenarios, the write mode of a
//! sink can make up for it. An operator that drops rows leaves a *loss*, from which a sink derives its
//! retractions.
//!
//! The analysis sees only what a check sees of a reusable step, so a check and a build agree.

mod flow;
mod joins;
mod lookahead;
mod operators;
mod order;
mod retractions;
mod sinks;
mod views;

use super::api::{StepEntry, StepShape};
use super::column::find;
use super::flow::RowEffects;
use super::scenario::ScenarioChecker;
use super::sinks::CheckedSink;
use super::stream::StreamFacts;
use flow::{OuterRow, RelationFlow, ValueId};
use runi_model::contract::Contract;
use runi_model::diagnostic::TextRange;
use runi_model::diagnostics::sinks::inclusive_end;
use runi_model::interval::IntervalUnit;
use runi_model::ir::{Lookahead, NodeKind, RowAction, RowRoute, SinkNode};
use runi_model::sql::{SqlBindings, StreamColumnRole};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What the type check of a step has found out, in addition to its node.
pub(crate) struct StepFacts {
    /// The index of the view that it reads as `input`.
    pub(crate) input: Option<usize>,
    /// Whether it may quarantine rows.
    pub(crate) quarantines: bool,
    pub(crate) reusable: Option<ReusableUse>,
}

/// A use of a reusable step.
pub(crate) struct ReusableUse {
    pub(crate) entry: Arc<StepEntry>,
    pub(crate) bindings: SqlBindings,
    /// The columns of the input that the body may read.
    pub(crate) read: Vec<String>,
    pub(crate) written: Vec<String>,
    /// `None` if the body has errors.
    pub(crate) effects: Option<RowEffects>,
}

/// How a scenario divides its input into batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Batching {
    Stream,
    /// By the checkpoints of `since=`.
    Checkpoint,
    Interval(IntervalUnit),
    /// Each run reads what its sources have at that time. Any of them may be a batch of changes.
    Run,
}

impl Batching {
    fn of(checker: &ScenarioChecker<'_, '_>) -> Self {
        let has_since = checker
            .endpoints
            .iter()
            .any(|source| source.since.is_some());
        match &checker.scenario.interval {
            _ if checker.streaming.is_some() => Self::Stream,
            Some(unit) => Self::Interval(unit.value),
            None if has_since => Self::Checkpoint,
            None => Self::Run,
        }
    }
}

/// Columns of a source for whose values a batch has all rows: its key, or the name of its file.
struct CompleteGroup {
    source: usize,
    values: BTreeSet<ValueId>,
    /// Whether the columns are the `@key`, so that a later row with the same values is an update.
    is_key: bool,
    /// The column of `since=`, which tells the versions of a row apart.
    cursor: Option<ValueId>,
    /// Whether a later batch can have the same values again.
    can_repeat: bool,
}

/// The step that is being traced.
#[derive(Default)]
struct CurrentStep {
    /// The index of its view. After the last step, the number of views.
    view: usize,
    range: TextRange,
    /// Whether it reads a variable that can differ between runs.
    reads_variable: bool,
    /// The index of each view that its outline can name.
    views: BTreeMap<String, usize>,
    /// The columns that are passed for the parameters of a reusable step, by `$name`.
    columns: BTreeMap<String, String>,
}

struct IncrementAnalysis<'c, 'w, 'a> {
    checker: &'c ScenarioChecker<'w, 'a>,
    batching: Batching,
    stream: Option<StreamFacts>,
    /// The values that identify the windows of a stream.
    roles: BTreeMap<ValueId, StreamColumnRole>,
    complete_groups: Vec<CompleteGroup>,
    /// The keys of sources that only warn about duplicates, so that their groups may be incomplete.
    unenforced_keys: Vec<CompleteGroup>,
    /// One for each view that was traced. `None` after an error.
    flows: Vec<Option<RelationFlow>>,
    step: CurrentStep,
    /// The rows that the current relation can read, from the outermost to the innermost.
    outer_rows: Vec<OuterRow>,
    /// The steps with a condition that includes `$end`.
    inclusive_ends: Vec<TextRange>,
    last_id: usize,
}

/// Reports what cannot be maintained, and completes the sinks and sources with what the engine needs
/// to maintain the rest. `inputs` has the view of each sink.
pub(super) fn check(
    checker: &mut ScenarioChecker<'_, '_>,
    sinks: &mut [CheckedSink],
    inputs: &[Option<usize>],
) {
    let batching = Batching::of(checker);
    let needs_analysis = |(sink, input): (&CheckedSink, &Option<usize>)| {
        let Some(node) = &sink.node else {
            return false;
        };

        // Only a run needs to know the cause of duplicates.
        let key = contract_of(node).and_then(Contract::primary_key);
        let key = key.filter(|_| checker.builds_pipeline);
        !node.mode.key().is_empty()
            || key.is_some_and(|key| !is_source_key(checker, *input, &key.columns))
    };
    if batching == Batching::Run && !sinks.iter().zip(inputs).any(needs_analysis) {
        return;
    }

    let stream = checker.streaming.take();
    let mut analysis = IncrementAnalysis {
        checker: &*checker,
        batching,
        stream,
        roles: BTreeMap::new(),
        complete_groups: Vec::new(),
        unenforced_keys: Vec::new(),
        flows: Vec::new(),
        step: CurrentStep::default(),
        outer_rows: Vec::new(),
        inclusive_ends: Vec::new(),
        last_id: 0,
    };
    analysis.trace_views();
    for range in &analysis.inclusive_ends {
        let ctx = analysis.checker.ctx;
        ctx.emit(inclusive_end(ctx.span(*range)));
    }
    for (at, sink) in sinks.iter_mut().enumerate() {
        analysis.check_sink(at, sink, inputs);
    }

    let confined = analysis.confined_sources(sinks, inputs);
    let mut time_columns = analysis.time_columns(inputs, &confined);
    let lookaheads = analysis.lookaheads(inputs);
    checker.streaming = analysis.stream;
    for node in &mut checker.nodes {
        if let NodeKind::Source(source) = &mut node.kind {
            source.is_confined_to_interval = confined.contains(&node.name);
            source.time_columns = time_columns.remove(&node.name).unwrap_or_default();
            source.lookahead = match lookaheads.get(&node.name) {
                Some(lookahead) if !source.is_confined_to_interval => *lookahead,
                _ => Lookahead::None,
            };
        }
    }
}

fn contract_of(sink: &SinkNode) -> Option<&Contract> {
    sink.contract.as_ref().map(|binding| &binding.contract)
}

/// Whether only row-level steps lead from a source to `view`, none of them writes a column of `key`,
/// and `key` includes the key of that source, if it has one. Duplicates can then only come from the
/// source, so [`SinkNode::duplicates_from`] is `None` without tracing any expression.
fn is_source_key(checker: &ScenarioChecker<'_, '_>, view: Option<usize>, key: &[String]) -> bool {
    let is_written_by = |action: &RowAction| match action {
        RowAction::Assign(assignments) => assignments.iter().any(|(name, _)| key.contains(name)),
        RowAction::Rename(pairs) => pairs.iter().any(|(_, new)| key.contains(new)),
        RowAction::DropColumns(_)
        | RowAction::KeepColumns(_)
        | RowAction::KeepWhere(_)
        | RowAction::DropWhere(_) => false,
    };

    let mut next = view;
    while let Some(at) = next
        && let Some(view) = checker.views.get(at)
        && let Some(node) = checker.nodes.get(view.node.index())
        && key.iter().all(|name| find(&view.cols, name).is_some())
    {
        let step = at.checked_sub(checker.endpoints.len());
        let step = step.and_then(|step| checker.step_facts.get(step));

        let keeps_key = match (step.and_then(|step| step.reusable.as_ref()), &node.kind) {
            (Some(used), _) => {
                used.entry.shape != StepShape::Set
                    && !used.written.iter().any(|name| key.contains(name))
            }
            (None, NodeKind::Rows(rows)) => !rows.actions.iter().any(is_written_by),
            (None, NodeKind::Query(_)) => false,
            (None, NodeKind::Source(source)) => {
                let contract = source.contract.as_ref().map(|binding| &binding.contract);
                let own = contract.and_then(Contract::primary_key);
                return own.is_none_or(|own| own.columns.iter().all(|name| key.contains(name)));
            }
        };
        next = step.and_then(|step| step.input).filter(|_| keeps_key);
    }
    false
}

impl<'c> IncrementAnalysis<'c, '_, '_> {
    /// A number that is greater than all earlier ones.
    fn next_id(&mut self) -> ValueId {
        self.last_id += 1;
        ValueId(self.last_id)
    }

    fn flow(&self, view: usize) -> Option<&RelationFlow> {
        self.flows.get(view)?.as_ref()
    }

    fn view_name(&self, view: usize) -> &'c str {
        let view = self.checker.views.get(view);
        view.map_or("", |view| view.name.as_str())
    }

    /// Whether a view is a step with `@materialize`.
    fn is_materialized(&self, view: usize) -> bool {
        let at = view.checked_sub(self.checker.endpoints.len());
        let step = at.and_then(|at| self.checker.scenario.steps.get(at));
        step.is_some_and(|step| step.materialize.is_some())
    }

    fn source_contract(&self, source: usize) -> Option<&'c Contract> {
        let name = self.view_name(source);
        self.checker.nodes.iter().find_map(|node| match &node.kind {
            NodeKind::Source(source) if node.name == name => {
                Some(&source.contract.as_ref()?.contract)
            }
            _ => None,
        })
    }

    /// The [`SourceNode::time_columns`](runi_model::ir::SourceNode::time_columns), by source name.
    fn time_columns(
        &self,
        inputs: &[Option<usize>],
        confined: &[String],
    ) -> BTreeMap<String, Vec<String>> {
        let outputs = || inputs.iter().filter_map(|input| self.flow((*input)?));

        let mut by_source = BTreeMap::new();
        let sources = self.checker.views.iter().take(self.checker.endpoints.len());
        for (at, view) in sources.enumerate() {
            let Some(source) = self.flow(at) else {
                continue;
            };

            let is_confined = confined.contains(&view.name);
            let is_time = |id: &ValueId| {
                outputs().any(|flow| {
                    flow.confining.contains(id) || !is_confined && flow.bounded.contains(id)
                })
            };
            let names = std::iter::zip(&view.cols, &source.columns)
                .filter(|(_, value)| value.reads.iter().any(is_time))
                .map(|(col, _)| col.column.name.clone());
            by_source.insert(view.name.clone(), names.collect());
        }
        by_source
    }

    /// The names of the sources whose rows outside of an interval cannot affect its outputs.
    fn confined_sources(&self, sinks: &[CheckedSink], inputs: &[Option<usize>]) -> Vec<String> {
        if !matches!(self.batching, Batching::Interval(_)) {
            return Vec::new();
        }

        let data_sinks = || {
            let nodes = sinks.iter().zip(inputs);
            nodes
                .filter_map(|(sink, input)| Some((sink.node.as_ref()?, *input)))
                .filter(|(node, _)| node.route != RowRoute::Invalid)
        };
        let flows: Option<Vec<&RelationFlow>> =
            data_sinks().map(|(_, input)| self.flow(input?)).collect();
        let flows = flows.unwrap_or_default();

        // `@references` checks against all rows of a source.
        let sources = 0..self.checker.endpoints.len();
        let of_steps = self.checker.nodes.iter();
        let referenced: BTreeSet<&String> = sources
            .filter_map(|source| self.source_contract(source))
            .chain(of_steps.filter_map(|node| Some(&node.contract.as_ref()?.contract)))
            .chain(data_sinks().filter_map(|(node, _)| contract_of(node)))
            .flat_map(|contract| &contract.references)
            .map(|reference| &reference.contract)
            .collect();

        let is_filtered = |source: usize| {
            flows.iter().any(|flow| flow.increments.contains(&source))
                && flows.iter().all(|flow| !flow.unconfined.contains(&source))
                && self
                    .source_contract(source)
                    .is_none_or(|contract| !referenced.contains(&contract.name))
        };

        let endpoints = self.checker.endpoints.iter().enumerate();
        endpoints
            .filter(|(_, endpoint)| !endpoint.previous)
            .filter(|(at, endpoint)| match &endpoint.location {
                Some(location) if location.has_placeholder("${start}") => true,
                Some(location) if location.has_placeholder("${end}") => false,
                _ => is_filtered(*at),
            })
            .map(|(at, _)| self.view_name(at).to_owned())
            .collect()
    }
}
