//! Types the steps of a scenario: those with a body of their own, and those that use a reusable
//! step.

use super::api::StepShape;
use super::choices::RowChoices;
use super::column::{TracedColumn, find, schema};
use super::conformance::apply_step_contract;
use super::flow::StepFlow;
use super::increments::{ReusableUse, StepFacts};
use super::labels::PrivacyLabels;
use super::query::{TypedSelect, find_in, select, type_select};
use super::release;
use super::resolve::{apply_signature, find_definition};
use super::rows::{TypedRows, type_rows};
use super::scenario::{ScenarioChecker, ScenarioView, ViewKind};
use super::sources;
use crate::ast::{ParamType, SpannedSql, StepBody, StepUse};
use runi_model::contract::OnFail;
use runi_model::diagnostic::TextRange;
use runi_model::diagnostics::names::{unknown_parameter, unknown_view};
use runi_model::diagnostics::privacy::bad_min_group;
use runi_model::diagnostics::types;
use runi_model::ir::{NodeId, NodeKind, QueryNode, RowAction, RowsNode};
use runi_model::sql::SqlBindings;

/// The result of typing a step.
struct TypedStep {
    cols: Vec<TracedColumn>,
    /// The row choices by sensitive data, in this and earlier steps.
    rows: RowChoices,
    /// Whether it may quarantine rows.
    quarantines: bool,
    is_broken: bool,
    /// `None` for a step with its own body.
    reusable: Option<ReusableUse>,
    kind: NodeKind,
}

impl ScenarioChecker<'_, '_> {
    /// The index of the view that a step reads as `input`.
    fn input(&self, step: &StepUse) -> Option<usize> {
        if let Some(from) = &step.from {
            let found = self.views.iter().position(|view| view.name == from.value);
            if found.is_none() {
                let known: Vec<String> = self.views.iter().map(|view| view.name.clone()).collect();
                self.ctx.emit(unknown_view(
                    self.ctx.span(from.range),
                    &from.value,
                    &known,
                    self.has_step(&from.value),
                ));
            }
            return found;
        }
        match self.step_views.last() {
            Some(previous) => Some(*previous),
            None => (!self.views.is_empty()).then_some(0),
        }
    }

    fn has_step(&self, name: &str) -> bool {
        self.scenario.steps.iter().any(|step| step.view() == name)
    }

    pub(super) fn step(&mut self, step: &StepUse) {
        let name = step.view();
        let range = step.alias.as_ref().unwrap_or(&step.name).range;
        let input = self.input(step);
        if !step.releases.is_empty() {
            release::mark(step, &mut self.views);
        }

        let output = match input {
            None => None,
            Some(input) if step.body.is_empty() => self.reusable_step(step, input),
            Some(input) => self.own_step(step, input),
        };
        let TypedStep {
            mut cols,
            mut rows,
            quarantines,
            is_broken,
            reusable,
            kind,
        } = output.unwrap_or_else(|| {
            let input = input
                .and_then(|at| self.views.get(at))
                .map_or(NodeId(0), |view| view.node);
            TypedStep {
                cols: Vec::new(),
                rows: RowChoices::default(),
                quarantines: false,
                is_broken: true,
                reusable: None,
                kind: actions_node(input, SqlBindings::new(), Vec::new()),
            }
        });

        let has_select = select(&step.body).is_some();
        if let Some(floor) = step.min_group.as_ref().filter(|_| !has_select) {
            self.ctx.emit(bad_min_group(
                self.ctx.span(floor.range),
                "the step has no `select` of its own",
            ));
        }

        if !step.releases.is_empty() {
            let mut inherited = RowChoices::default();
            self.views
                .iter()
                .for_each(|view| inherited.merge(&view.rows));
            if !is_broken {
                release::apply(self.ctx, step, &mut cols, &mut rows, &inherited);
            }
            release::unmark(
                self.views
                    .iter_mut()
                    .flat_map(|view| &mut view.cols)
                    .chain(&mut cols),
            );
        }
        self.add_releases(name, &step.releases);

        let contract = step.contract.as_ref().and_then(|contract| {
            let span = self.ctx.span(contract.range);
            let entry = self.ctx.contract(&contract.value, span.clone())?;
            if !is_broken {
                rows.add_contract(self.ctx, &entry, &cols, &span);
                sources::add_referenced_rows(self, &entry.binding.contract, &mut rows);
                apply_step_contract(self.ctx, &mut cols, &entry, &span);
            }
            Some(entry)
        });
        if quarantines || contract.is_some() {
            self.quarantine(&rows);
        }

        self.step_facts.push(StepFacts {
            input,
            quarantines,
            reusable,
        });
        self.add_view(name, range, cols.clone(), rows, is_broken, ViewKind::Step);
        self.step_views.push(self.views.len() - 1);
        self.add_node(name.to_owned(), &cols, kind, step.range);
        if let (Some(node), Some(entry)) = (self.nodes.last_mut(), contract) {
            self.facts
                .contracts
                .push(entry.binding.contract.name.clone());
            node.contract = Some(entry.binding);
        }
    }

    /// Types a step that has its own body.
    fn own_step(&self, step: &StepUse, input: usize) -> Option<TypedStep> {
        if let Some(arg) = step.args.items.first() {
            let span = self
                .ctx
                .span(arg.name.as_ref().map_or(arg.value.range, |name| name.range));
            let name = arg
                .name
                .as_ref()
                .map_or(arg.value.value.as_str(), |name| name.value.as_str());
            self.ctx.emit(unknown_parameter(span, name, &[]));
        }

        let input = self.views.get(input)?;
        if let Some(sql) = select(&step.body) {
            return self.own_select(step, sql, input);
        }
        if input.is_broken {
            return None;
        }

        let on_fail = step
            .on_fail
            .as_ref()
            .map_or(OnFail::default(), |on_fail| on_fail.value);
        let mut rows = type_rows(self.ctx, &input.cols, &step.body, &self.variables, on_fail);
        self.check_clock(rows.clock);

        let name = step.view();
        let span = self.ctx.span(step.range);
        let mut cols = std::mem::take(&mut rows.cols);
        for col in &mut cols {
            if find(&input.cols, &col.column.name).is_none_or(|old| !old.value.is_same(&col.value))
            {
                col.add_stage(&span, |column| {
                    (
                        format!("`{name}` derives `{column}` from it"),
                        format!("{name}.{column}"),
                    )
                });
            }
        }

        let mut choices = input.rows.clone();
        choices.merge(&rows.choices);
        let (quarantines, is_broken) = (rows.quarantines, rows.is_broken);
        let kind = rows_node(
            rows,
            input.node,
            None,
            self.bindings_of(&step.body),
            on_fail,
        );

        Some(TypedStep {
            cols,
            rows: choices,
            quarantines,
            is_broken,
            reusable: None,
            kind,
        })
    }

    /// All variables, but only the plugin functions that this body calls, so that a call in another
    /// step does not change this one.
    fn bindings_of(&self, body: &StepBody) -> SqlBindings {
        let variables = self
            .variables
            .iter()
            .filter(|(_, binding)| binding.function().is_none())
            .cloned();
        variables.chain(self.ctx.functions(body.sql())).collect()
    }

    fn own_select(
        &self,
        step: &StepUse,
        sql: &SpannedSql,
        input: &ScenarioView,
    ) -> Option<TypedStep> {
        if self.reads_broken_view(&sql.text, input) {
            return None;
        }

        let on_fail = step
            .on_fail
            .as_ref()
            .map_or(OnFail::default(), |on_fail| on_fail.value);
        let mut views: Vec<(String, Vec<TracedColumn>)> = self
            .views
            .iter()
            .map(|view| (view.name.clone(), view.cols.clone()))
            .collect();
        views.push(("input".to_owned(), input.cols.clone()));

        let mut typed = type_select(
            self.ctx,
            &views,
            &step.body,
            sql,
            &self.variables,
            on_fail,
            &|name| self.has_step(name),
        );
        self.check_clock(typed.clock);

        let min_group = step.min_group.as_ref().filter(|_| !typed.is_broken);
        // Which groups are large enough depends on the values that tell their members apart.
        let mut members = PrivacyLabels::default();
        if let Some(floor) = min_group {
            let schemas: Vec<_> = views
                .iter()
                .map(|(name, cols)| (name.clone(), schema(cols)))
                .collect();
            match self.ctx.engine.check_min_group(
                &sql.text,
                &schemas,
                &self.variables,
                &floor.value,
            ) {
                Ok(columns) => columns
                    .iter()
                    .filter_map(|of| find_in(&views, of))
                    .for_each(|col| members.merge(&col.value)),
                Err(error) => self
                    .ctx
                    .emit(bad_min_group(self.ctx.span(floor.range), &error.reason)),
            }
        }

        let name = step.view();
        let span = self.ctx.span(step.range);
        for col in &mut typed.cols {
            col.add_stage(&span, |column| {
                let from = typed
                    .derived_from
                    .get(column)
                    .filter(|from| !from.is_empty())
                    .map_or("it", String::as_str);
                (
                    format!("`{name}` derives `{column}` from {from}"),
                    format!("{name}.{column}"),
                )
            });
        }

        let mut rows = self.rows_of_select(&typed, input);
        if let Some(floor) = min_group {
            rows.add(self.ctx.span(floor.range), "`@min_group`", members);
        }

        let quarantines = !typed.then.is_empty();
        let kind = NodeKind::Query(QueryNode {
            sql: sql.text.clone(),
            uses: None,
            bindings: self.bindings_of(&step.body),
            views: self.nodes_of_views(&typed, input.node),
            then: typed.then,
            on_fail,
            min_group: min_group.map(|floor| floor.value.clone()),
        });
        Some(TypedStep {
            cols: typed.cols,
            rows,
            quarantines,
            is_broken: typed.is_broken,
            reusable: None,
            kind,
        })
    }

    /// The row choices of a `select`: its own conditions, and those of the views that it reads.
    pub(crate) fn rows_of_select(&self, typed: &TypedSelect, input: &ScenarioView) -> RowChoices {
        let mut rows = RowChoices::default();
        for name in &typed.views {
            let view = if name == "input" {
                Some(input)
            } else {
                self.views.iter().find(|view| view.name == *name)
            };
            view.iter().for_each(|view| rows.merge(&view.rows));
        }
        rows.merge(&typed.choices);
        rows
    }

    fn reusable_step(&mut self, step: &StepUse, input: usize) -> Option<TypedStep> {
        let entry = find_definition(self.ctx, self.file, self.scenario, step)?;
        self.used_steps.insert(entry.key.clone());

        let view = self.views.get(input)?;
        if view.is_broken {
            return None;
        }

        let input_node = view.node;
        // Only a `table<…>` parameter can refer to another view than the input.
        let mut params = entry.params.iter();
        let takes_table = params.any(|param| matches!(param.ty, ParamType::Table(_)));
        let views: Vec<(String, Vec<TracedColumn>)> = self
            .views
            .iter()
            .filter(|view| takes_table && !view.is_broken)
            .map(|view| (view.name.clone(), view.cols.clone()))
            .collect();

        let on_fail = step
            .on_fail
            .as_ref()
            .map_or(entry.on_fail, |on_fail| on_fail.value);
        let own_flow = self
            .own_definition(&entry)
            .map(|def| StepFlow::of(self.ctx, def, on_fail));
        let flow = own_flow
            .as_ref()
            .map_or_else(|| entry.flows.as_ref()?.get(on_fail), Option::as_ref);
        let effects = flow.map(|flow| flow.effects);
        let mut applied = apply_signature(self.ctx, (&entry, flow), step, &view.cols, &views)?;

        let name = step.view();
        let span = self.ctx.span(step.range);
        let mut rows = RowChoices::default();
        let tables = applied
            .tables
            .iter()
            .filter_map(|(name, _)| self.views.iter().find(|view| view.name == *name));
        std::iter::once(view)
            .chain(tables)
            .for_each(|view| rows.merge(&view.rows));

        let kind = if self.builds_pipeline {
            self.inline(&entry, &applied, input, on_fail)?
        } else {
            // The node stays empty, but its kind has to be right: `sources::check_references`
            // depends on it.
            match entry.shape {
                StepShape::Rows => actions_node(input_node, SqlBindings::new(), Vec::new()),
                StepShape::Set => {
                    let (sql, views, then) = (String::new(), Vec::new(), Vec::new());
                    NodeKind::Query(QueryNode {
                        sql,
                        uses: None,
                        bindings: SqlBindings::new(),
                        views,
                        then,
                        on_fail,
                        min_group: None,
                    })
                }
            }
        };

        for col in applied
            .cols
            .iter_mut()
            .filter(|col| applied.written.contains(&col.column.name))
        {
            let describe =
                |column: &str| format!("`{}` derives `{column}` from it", entry.key.display());
            col.add_stage(&span, |column| {
                (describe(column), format!("{name}.{column}"))
            });
        }

        rows.merge(&applied.choices);
        Some(TypedStep {
            cols: applied.cols,
            rows,
            quarantines: on_fail == OnFail::Quarantine,
            is_broken: false,
            reusable: Some(ReusableUse {
                entry,
                bindings: applied.bindings,
                read: applied.visible.into_iter().map(|(name, _)| name).collect(),
                written: applied.written,
                effects,
            }),
            kind,
        })
    }

    /// The nodes of the views that a `select` reads.
    fn nodes_of_views(&self, typed: &TypedSelect, input: NodeId) -> Vec<(String, NodeId)> {
        let node = |name: &String| match name.as_str() {
            "input" => Some(input),
            name => self
                .views
                .iter()
                .find(|view| view.name == name)
                .map(|view| view.node),
        };
        typed
            .views
            .iter()
            .filter_map(|name| Some((name.clone(), node(name)?)))
            .collect()
    }

    /// Whether a query names a view that could not be typed. Errors of the query would be follow-up
    /// errors.
    fn reads_broken_view(&self, sql: &str, input: &ScenarioView) -> bool {
        let words: Vec<&str> = sql
            .split(|c: char| !(c.is_alphanumeric() || c == '_'))
            .collect();
        (input.is_broken && words.contains(&"input"))
            || self
                .views
                .iter()
                .any(|view| view.is_broken && words.contains(&view.name.as_str()))
    }

    /// Reports a use of the clock in a scenario with an unbounded source.
    fn check_clock(&self, clock: Option<TextRange>) {
        if let (Some(range), Some(stream)) = (clock, &self.stream) {
            self.ctx
                .emit(types::clock_in_stream(self.ctx.span(range), stream));
        }
    }
}

/// A node without conditions. Without actions, it passes all rows.
pub(crate) fn actions_node(
    input: NodeId,
    bindings: SqlBindings,
    actions: Vec<RowAction>,
) -> NodeKind {
    rows_node(
        TypedRows {
            actions,
            ..TypedRows::default()
        },
        input,
        None,
        bindings,
        OnFail::default(),
    )
}

pub(crate) fn rows_node(
    rows: TypedRows,
    input: NodeId,
    uses: Option<String>,
    bindings: SqlBindings,
    on_fail: OnFail,
) -> NodeKind {
    NodeKind::Rows(RowsNode {
        input,
        uses,
        bindings,
        when: rows.when,
        actions: rows.actions,
        then: rows.then,
        on_fail,
    })
}
