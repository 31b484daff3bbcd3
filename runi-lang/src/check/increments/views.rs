//! Traces the sources and steps of a scenario, in order.

use super::flow::{ColumnCopy, ColumnFlow, LossKind, RelationFlow, Remedy};
use super::operators::SPLIT_HELP;
use super::{Batching, CompleteGroup, CurrentStep, IncrementAnalysis, ReusableUse, StepFacts};
use crate::ast::StepUse;
use crate::check::api::StepShape;
use crate::check::choices::enforced_rules;
use crate::check::column::schema;
use crate::check::flow::outline_of_step;
use crate::check::interval::{BOUNDS, any_interval_glob};
use crate::check::location::ResolvedEndpoint;
use crate::check::query::select;
use crate::check::scenario::ScenarioView;
use crate::check::since::SinceArgument;
use crate::check::stream::secondary_stream_error;
use runi_model::contract::{Contract, OnFail};
use runi_model::diagnostics::sinks::not_incremental;
use runi_model::diagnostics::streams::unbounded_step;
use runi_model::ir::{NodeKind, QueryNode, RowAction, RowCondition, RowsNode};
use runi_model::lookup::position;
use runi_model::schema::{Column, Schema};
use runi_model::sql::{QueryOutline, SqlBinding, StreamFlow, Term, UnboundedReason};
use runi_model::types::DataType;
use std::collections::{BTreeMap, BTreeSet};

/// A flow with the names and types of its columns.
#[derive(Clone)]
pub(super) struct NamedFlow {
    pub(super) flow: RelationFlow,
    pub(super) schema: Schema,
}

impl NamedFlow {
    pub(super) fn column(&self, name: &str) -> Option<&ColumnFlow> {
        let at = position(&self.schema.columns, |column| column.name == name)?;
        self.flow.columns.get(at)
    }

    /// `None` if one of the columns does not exist.
    pub(super) fn columns<'n>(
        &self,
        names: impl IntoIterator<Item = &'n String>,
    ) -> Option<Vec<ColumnFlow>> {
        let columns = names.into_iter().map(|name| self.column(name).cloned());
        columns.collect()
    }

    /// Replaces a column, or adds it at the end.
    fn set(&mut self, name: &str, ty: DataType, value: ColumnFlow) {
        let column = Column {
            name: name.to_owned(),
            ty,
            nullable: true,
        };
        let mut columns = self.schema.columns.iter_mut().zip(&mut self.flow.columns);
        match columns.find(|(old, _)| old.name == name) {
            Some((old, old_value)) => (*old, *old_value) = (column, value),
            None => {
                self.schema.columns.push(column);
                self.flow.columns.push(value);
            }
        }
    }

    /// Keeps the columns with these names, in this order.
    fn keep(&mut self, names: &[String]) -> Option<()> {
        self.flow.columns = self.columns(names)?;
        let columns = names.iter().map(|name| self.schema.get(name).cloned());
        self.schema.columns = columns.collect::<Option<_>>()?;
        Some(())
    }
}

impl IncrementAnalysis<'_, '_, '_> {
    pub(super) fn trace_views(&mut self) {
        let checker = self.checker;
        for (view, endpoint) in checker.views.iter().zip(&checker.endpoints) {
            self.step.view = self.flows.len();
            let flow = self.source(view, endpoint);
            self.add_view(view, flow);
        }

        let views = checker.views.iter().skip(checker.endpoints.len());
        let steps = checker.scenario.steps.iter().zip(&checker.step_facts);
        for (view, (step, facts)) in views.zip(steps) {
            self.step = CurrentStep {
                view: self.flows.len(),
                range: select(&step.body).map_or(step.range, |sql| sql.range),
                reads_variable: step.body.sql().any(|sql| self.reads_variable(&sql.text)),
                ..CurrentStep::default()
            };
            let flow = self.trace_step(view, step, facts);
            let flow = self.finish_stream_step(view, flow);
            self.add_view(view, flow);
        }
    }

    /// Whether SQL reads a variable that may select the batch. With `since=`, the checkpoint does.
    pub(super) fn reads_variable(&self, sql: &str) -> bool {
        let is_bound = |name: &str| self.has_interval() && BOUNDS.contains(&name);
        let mut names = self.checker.variables.iter().map(|(name, _)| name);
        self.batching != Batching::Checkpoint
            && names.any(|name| !is_bound(name) && sql.contains(&format!("${name}")))
    }

    fn has_interval(&self) -> bool {
        matches!(self.batching, Batching::Interval(_))
    }

    fn add_view(&mut self, view: &ScenarioView, mut flow: Option<RelationFlow>) {
        let columns = flow.iter_mut().flat_map(|flow| &mut flow.columns);
        for (column, col) in columns.zip(&view.cols) {
            let copy = ColumnCopy {
                name: col.column.name.clone(),
                id: column.id,
                interval_column: None,
            };
            column.copies.insert(self.flows.len(), copy);
        }
        self.flows.push(flow);
    }

    pub(super) fn named_flow(&self, view: usize) -> Option<NamedFlow> {
        Some(NamedFlow {
            flow: self.flow(view)?.clone(),
            schema: schema(&self.checker.views.get(view)?.cols),
        })
    }

    fn source(&mut self, view: &ScenarioView, endpoint: &ResolvedEndpoint) -> Option<RelationFlow> {
        if view.is_broken {
            return None;
        }

        let at = self.step.view;
        let path = endpoint.location.as_ref().map(|location| &location.path);
        let is_incremental = match self.batching {
            _ if endpoint.previous => false,
            Batching::Stream => endpoint.is_stream,
            Batching::Checkpoint => endpoint.since.is_some(),
            Batching::Interval(_) => path.is_some_and(|path| any_interval_glob(path) != *path),
            Batching::Run => true,
        };

        let mut flow = RelationFlow {
            reads_previous: endpoint.previous,
            ..RelationFlow::default()
        };
        if is_incremental {
            flow.increments.insert(at);
        } else if self.has_interval() && !endpoint.previous {
            flow.unconfined.insert(at);
            flow.open_ended.insert(at);
        }

        let key = self.source_contract(at).and_then(Contract::primary_key);
        for col in &view.cols {
            let id = self.next_id();
            flow.columns.push(ColumnFlow {
                id,
                reads: BTreeSet::from([id]),
                varies: endpoint.previous,
                // An update can match another row of a lookup table. A log has no updates.
                is_mutable: !is_incremental
                    || key.is_some_and(|key| !key.columns.contains(&col.column.name)),
                confines: flow.unconfined.clone(),
                cuts_off: flow.open_ended.clone(),
                ..ColumnFlow::default()
            });
        }

        let mut source = NamedFlow {
            flow,
            schema: schema(&view.cols),
        };
        match self.stream.as_ref().map(|stream| stream.flow(at)) {
            Some(Some(StreamFlow::Partner)) => source.flow.partner = Some(at),
            Some(Some(StreamFlow::Stream(roles))) => {
                let roles = roles.iter();
                let roles = roles.filter_map(|(name, role)| Some((source.column(name)?.id, *role)));
                self.roles.extend(roles);
            }
            Some(_) => {}
            None => {
                self.add_complete_groups(&source, endpoint);
                self.add_sessions(&mut source);
            }
        }
        Some(source.flow)
    }

    fn add_complete_groups(&mut self, source: &NamedFlow, endpoint: &ResolvedEndpoint) {
        let at = self.step.view;
        let cursor = match &endpoint.since {
            Some(SinceArgument::Column(cursor)) => Some(&cursor.name),
            _ => None,
        };

        let contract = self.source_contract(at);
        let key = contract.and_then(|contract| contract.primary_key());
        let only_warns = contract
            .zip(key)
            .is_some_and(|(contract, key)| key.on_fail.unwrap_or(contract.on_fail) == OnFail::Warn);
        let key = key.map(|key| key.columns.as_slice());
        let file_name = endpoint
            .location
            .as_ref()
            .and_then(|location| location.shape.filename.as_ref())
            .filter(|_| matches!(endpoint.since, Some(SinceArgument::Last)))
            .map(std::slice::from_ref);

        for (names, is_key) in [(key, true), (file_name, false)] {
            let Some(columns) = names.and_then(|names| source.columns(names)) else {
                continue;
            };
            let groups = if is_key && only_warns {
                &mut self.unenforced_keys
            } else {
                &mut self.complete_groups
            };
            groups.push(CompleteGroup {
                source: at,
                values: columns.iter().map(|column| column.id).collect(),
                is_key,
                cursor: cursor.and_then(|name| Some(source.column(name)?.id)),
                can_repeat: names
                    .zip(cursor)
                    .is_none_or(|(names, cursor)| !names.contains(cursor)),
            });
        }
    }

    /// Outside of a stream, nothing holds back the rows of an open session.
    fn add_sessions(&mut self, source: &mut NamedFlow) {
        let Some(window) = &self.checker.scenario.window else {
            return;
        };
        if window.session.is_some()
            && source.flow.is_incremental()
            && source.column("window_start").is_some()
        {
            let reason = UnboundedReason {
                why: "a session would end with the last new row of each run".to_owned(),
                help: format!("write `stream=true` instead of `since=`, or {SPLIT_HELP}"),
            };
            self.step.range = window.range;
            self.add_cross_batch(&mut source.flow, reason, Remedy::None);
        }
    }

    fn trace_step(
        &mut self,
        view: &ScenarioView,
        step: &StepUse,
        facts: &StepFacts,
    ) -> Option<RelationFlow> {
        let input = facts.input.filter(|_| !view.is_broken)?;
        let checker = self.checker;
        let node = checker.nodes.get(view.node.index())?;

        let mut output = match (&facts.reusable, &node.kind) {
            (Some(used), _) if used.entry.shape == StepShape::Set => {
                self.reusable_select(view, used, input)?
            }
            (Some(used), _) => self.reusable_rows(used, input)?,
            (None, NodeKind::Query(query)) => self.own_select(view, query, input)?,
            (None, NodeKind::Rows(rows)) => self.own_rows(rows, input)?,
            (None, NodeKind::Source(_)) => return None,
        };
        let names: Vec<String> = view
            .cols
            .iter()
            .map(|col| col.column.name.clone())
            .collect();
        output.keep(&names)?;

        let quarantines = match &facts.reusable {
            Some(used) => used.effects.unwrap_or_default().quarantines,
            None => facts.quarantines,
        };
        if quarantines {
            self.add_loss(&mut output.flow, LossKind::Quarantine, &[]);
        }
        if step.min_group.is_some() {
            self.add_loss(&mut output.flow, LossKind::Filter, &[]);
        }
        if let Some(binding) = &node.contract {
            self.add_loss(&mut output.flow, LossKind::Quarantine, &[]);
            self.add_contract_rules(&mut output, &binding.contract);
        }
        Some(output.flow)
    }

    /// A stream has no sink that could make up for a cross-batch operator, so this reports it.
    fn finish_stream_step(
        &mut self,
        view: &ScenarioView,
        mut flow: Option<RelationFlow>,
    ) -> Option<RelationFlow> {
        let Some(stream) = &mut self.stream else {
            return flow;
        };

        let operator = flow.as_mut().and_then(|flow| flow.cross_batch.pop_first());
        if let Some((_, operator)) = operator {
            let ctx = self.checker.ctx;
            let UnboundedReason { why, help } = operator.reason;
            ctx.emit(unbounded_step(ctx.span(operator.range), why, help));
            flow = None;
        }

        let roles = &self.roles;
        stream.flows.push(flow.as_ref().map(|flow| {
            if !flow.is_incremental() {
                return StreamFlow::Table;
            }
            let columns = view.cols.iter().zip(&flow.columns);
            let roles = columns.filter_map(|(col, column)| {
                Some((col.column.name.clone(), *roles.get(&column.id)?))
            });
            StreamFlow::Stream(roles.collect())
        }));
        flow
    }

    /// The input of a row-level step.
    fn rows_of(&mut self, view: usize) -> Option<NamedFlow> {
        let mut rows = self.named_flow(view)?;
        if let Some(source) = rows.flow.partner.take() {
            let reason = secondary_stream_error(self.view_name(source));
            self.add_cross_batch(&mut rows.flow, reason, Remedy::None);
        }
        Some(rows)
    }

    fn own_rows(&mut self, node: &RowsNode, input: usize) -> Option<NamedFlow> {
        let mut rows = self.rows_of(input)?;
        let guards = self.conditions(&mut rows, &node.when)?;

        for action in &node.actions {
            match action {
                RowAction::Assign(assignments) => self.assign(&mut rows, assignments, &guards)?,
                RowAction::Rename(pairs) => {
                    for column in &mut rows.schema.columns {
                        if let Some((_, new)) = pairs.iter().find(|(old, _)| *old == column.name) {
                            column.name.clone_from(new);
                        }
                    }
                }
                RowAction::DropColumns(dropped) => {
                    let names = rows.schema.names().map(str::to_owned);
                    let kept: Vec<String> = names.filter(|name| !dropped.contains(name)).collect();
                    rows.keep(&kept)?;
                }
                RowAction::KeepColumns(kept) => rows.keep(kept)?,
                RowAction::KeepWhere(sql) if guards.is_empty() => {
                    let condition = self.term(sql, &rows.schema);
                    self.filter(&mut rows.flow, &condition)?;
                }
                RowAction::DropWhere(sql) if guards.is_empty() => {
                    let condition = match self.term(sql, &rows.schema) {
                        Term::Less(a, b) if *a == Term::One => Term::LessOrEqual(b, a),
                        dropped => Term::Other(vec![dropped]),
                    };
                    self.filter(&mut rows.flow, &condition)?;
                }
                RowAction::KeepWhere(sql) | RowAction::DropWhere(sql) => {
                    let mut values = guards.clone();
                    values.push(self.value(&mut rows, sql)?);
                    self.add_loss(&mut rows.flow, LossKind::Filter, &values);
                }
            }
        }

        if node.on_fail == OnFail::Quarantine && !node.then.is_empty() {
            let values = [guards, self.conditions(&mut rows, &node.then)?].concat();
            self.add_loss(&mut rows.flow, LossKind::Quarantine, &values);
        }
        Some(rows)
    }

    fn assign(
        &mut self,
        rows: &mut NamedFlow,
        assignments: &[(String, String)],
        guards: &[ColumnFlow],
    ) -> Option<()> {
        let checker = self.checker;
        let mut assigned = Vec::new();
        for (name, sql) in assignments {
            let mut value = self.value(rows, sql)?;
            if !guards.is_empty() {
                let mut operands = vec![value];
                operands.extend(guards.iter().chain(rows.column(name)).cloned());
                value = self.computed(&operands);
            }

            let engine = checker.ctx.engine;
            let typed = engine.expr(sql, &rows.schema, &checker.variables);
            let ty = typed.map_or(DataType::Unknown, |typed| typed.ty);
            assigned.push((name, ty, value));
        }

        for (name, ty, value) in assigned {
            rows.set(name, ty, value);
        }
        Some(())
    }

    /// The outline of a row-level expression. One with errors counts as a function of all columns.
    fn term(&self, sql: &str, schema: &Schema) -> Term {
        let checker = self.checker;
        let engine = checker.ctx.engine;
        engine
            .outline_expr(sql, schema, &checker.variables, self.has_interval())
            .unwrap_or_else(|| Term::Other((0..schema.columns.len()).map(Term::Column).collect()))
    }

    pub(super) fn value(&mut self, rows: &mut NamedFlow, sql: &str) -> Option<ColumnFlow> {
        let term = self.term(sql, &rows.schema);
        self.values(&mut rows.flow, [&term])?.pop()
    }

    fn conditions(
        &mut self,
        rows: &mut NamedFlow,
        conditions: &[RowCondition],
    ) -> Option<Vec<ColumnFlow>> {
        let values = conditions.iter();
        values
            .map(|condition| self.value(rows, &condition.sql))
            .collect()
    }

    fn reusable_rows(&mut self, used: &ReusableUse, input: usize) -> Option<NamedFlow> {
        let mut rows = self.rows_of(input)?;
        let mut operands = rows.columns(&used.read)?;
        let effects = used.effects.unwrap_or_default();
        if effects.reads_clock {
            operands.extend(self.values(&mut rows.flow, [&Term::Volatile])?);
        }

        if effects.filters {
            self.add_loss(&mut rows.flow, LossKind::Filter, &operands);
        }
        for name in &used.written {
            let value = self.computed(&operands);
            rows.set(name, DataType::Unknown, value);
        }
        Some(rows)
    }

    fn own_select(
        &mut self,
        view: &ScenarioView,
        query: &QueryNode,
        input: usize,
    ) -> Option<NamedFlow> {
        let checker = self.checker;
        let earlier = checker.views.iter().take(self.step.view).enumerate();
        let mut views: BTreeMap<String, usize> =
            earlier.map(|(at, view)| (view.name.clone(), at)).collect();
        views.insert("input".to_owned(), input);

        let schemas: Vec<(String, Schema)> = views
            .iter()
            .filter_map(|(name, at)| Some((name.clone(), schema(&checker.views.get(*at)?.cols))))
            .collect();
        self.step.views = views;

        let engine = checker.ctx.engine;
        let outline = engine.outline(&query.sql, &schemas, &query.bindings, self.has_interval());
        let Some(outline) = outline else {
            let mut columns = schemas.iter().flat_map(|(_, schema)| &schema.columns);
            // Otherwise, an earlier error is the cause.
            if columns.all(|column| column.ty != DataType::Unknown) {
                self.report_unknown_operator();
            }
            return None;
        };

        let mut rows = self.query(view, &outline)?;
        if query.on_fail == OnFail::Quarantine && !query.then.is_empty() {
            let values = self.conditions(&mut rows, &query.then)?;
            self.add_loss(&mut rows.flow, LossKind::Quarantine, &values);
        }
        Some(rows)
    }

    fn reusable_select(
        &mut self,
        view: &ScenarioView,
        used: &ReusableUse,
        input: usize,
    ) -> Option<NamedFlow> {
        let checker = self.checker;
        self.step.views.insert("input".to_owned(), input);
        for (name, binding) in &used.bindings {
            match binding {
                SqlBinding::Table(passed) => {
                    let at = checker.views.iter().position(|view| view.name == *passed)?;
                    self.step.views.insert(format!("${name}"), at);
                }
                SqlBinding::Column(passed) => {
                    self.step.columns.insert(format!("${name}"), passed.clone());
                }
                SqlBinding::Value { .. } | SqlBinding::Function(_) => {}
            }
        }

        let outline = match checker.own_definition(&used.entry) {
            Some(def) => outline_of_step(checker.ctx, def),
            None => used.entry.flows.as_ref()?.outline.clone(),
        };
        let Some(outline) = outline else {
            if used.effects.is_some() {
                self.report_unknown_operator();
            }
            return None;
        };
        self.query(view, &outline)
    }

    fn query(&mut self, view: &ScenarioView, outline: &QueryOutline) -> Option<NamedFlow> {
        let mut flow = self.input(&outline.root)?;
        let columns = view.cols.iter().map(|col| {
            let at = position(&outline.columns, |name| *name == col.column.name)?;
            flow.columns.get(at).cloned()
        });
        flow.columns = columns.collect::<Option<_>>()?;

        Some(NamedFlow {
            flow,
            schema: schema(&view.cols),
        })
    }

    fn report_unknown_operator(&self) {
        let ctx = self.checker.ctx;
        let span = ctx.span(self.step.range);
        let why = "the compiler cannot tell which rows this `select` combines";
        match self.batching {
            Batching::Stream => ctx.emit(unbounded_step(span, why, SPLIT_HELP)),
            Batching::Checkpoint => ctx.emit(not_incremental(span, why, SPLIT_HELP)),
            Batching::Interval(_) | Batching::Run => {}
        }
    }

    /// Records the rules of a contract that can quarantine a row by its values, unless a source has
    /// checked the same values against the same contract.
    pub(super) fn add_contract_rules(&mut self, rows: &mut NamedFlow, contract: &Contract) {
        // The rows of a history do not have the end of their versions yet.
        let (fields, columns): (Vec<_>, Vec<ColumnFlow>) = contract
            .fields
            .iter()
            .filter_map(|field| Some((field, rows.column(&field.name)?.clone())))
            .unzip();
        let is_checked = rows.flow.increments.iter().any(|source| {
            let original = self.flow(*source).map(|flow| &flow.columns);
            self.source_contract(*source) == Some(contract)
                && original.is_some_and(|original| {
                    std::iter::zip(original, &columns).all(|(old, new)| old.id == new.id)
                })
        });

        let has_row_rules = !contract.rules.is_empty();
        let is_in_other_rule = |name: &String| {
            let key = contract.primary_key().map(|key| key.columns.as_slice());
            let mut unique = contract.unique_columns();
            let mut references = contract.references.iter();
            unique.any(|columns| Some(columns) != key && columns.contains(name))
                || references.any(|reference| reference.column == *name)
        };
        let values: Vec<ColumnFlow> = std::iter::zip(fields, columns)
            .filter(|(field, _)| {
                let rules = enforced_rules(contract, field);
                let column = rows.schema.get(&field.name);
                has_row_rules
                    || rules.of_value
                    || rules.is_required && column.is_some_and(|column| column.nullable)
                    || is_in_other_rule(&field.name)
            })
            .map(|(_, column)| ColumnFlow {
                // A contract states which rows are valid, and selects no batch.
                varies: false,
                ..column
            })
            .collect();

        if !is_checked && !values.is_empty() {
            self.add_loss(&mut rows.flow, LossKind::Quarantine, &values);
        }
    }
}
