//! Checks the data flow of a scenario: types its sources and steps, in order.

use super::api::{ReleaseFacts, Requirement, RequirementKind, ScenarioFacts, StepShape};
use super::choices::Choices;
use super::column::{TracedColumn, find, schema, sensitive_names};
use super::conformance::apply_step_contract;
use super::ctx::Ctx;
use super::flow::StepFlow;
use super::interval::{check_source, of_any_interval};
use super::labels::Labels;
use super::location::{Endpoint, EndpointKind, is_misspelled, resolve_endpoint};
use super::previous;
use super::query::{TypedSelect, find_in, select, type_select};
use super::release;
use super::resolve::{apply_signature, find_definition};
use super::rows::{TypedRows, type_rows};
use super::since::Since;
use super::sources;
use crate::ast::{FeatureFile, NarrationWord, Scenario, Source, Spanned, Sql, StepUse};
use crate::workspace::Herd;
use runi_model::contract::{OnFail, Release};
use runi_model::diagnostic::{Place, TextRange};
use runi_model::diagnostics::names::{duplicate_name, exceeds_quota, no_source, unknown_herd, unknown_parameter, unknown_view};
use runi_model::diagnostics::privacy::bad_min_group;
use runi_model::diagnostics::{contracts, types};
use runi_model::ir::{Format, Location, Node, NodeId, NodeKind, Origin, QueryNode, Resources, RowsNode, SourceNode};
use runi_model::name::slug;
use runi_model::schedule::Trigger;
use runi_model::sql::{Bindings, ColumnRef, Dependence};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A source or a step, as later steps see it.
pub(crate) struct View {
    pub(crate) name: String,
    pub(crate) cols: Vec<TracedColumn>,
    /// What chose its rows by sensitive data.
    pub(crate) rows: Choices,
    /// Whether its columns are unknown. Later steps are not checked against it then.
    pub(crate) is_broken: bool,
    pub(crate) node: NodeId,
    pub(crate) place: Place,
    pub(crate) is_source: bool,
}

pub(crate) struct ScenarioChecker<'w, 'a> {
    pub(crate) ctx: &'w Ctx<'a>,
    pub(crate) file: &'w FeatureFile,
    pub(crate) scenario: &'w Scenario,
    pub(crate) slug: String,
    /// The variables of the environment that its SQL reads.
    pub(crate) variables: Bindings,
    /// Whether the nodes become a pipeline. A check needs only their kinds, and no bodies of reusable steps.
    pub(crate) builds_pipeline: bool,
    /// The sources, then the steps.
    pub(crate) views: Vec<View>,
    /// The index in `views` of each step.
    pub(crate) step_views: Vec<usize>,
    /// The id of a node is its index.
    pub(crate) nodes: Vec<Node>,
    /// The data of each source.
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) requirements: Vec<Requirement>,
    pub(crate) facts: ScenarioFacts,
    /// The first unbounded source.
    pub(crate) stream: Option<String>,
    /// What chose the quarantined rows by sensitive data.
    pub(crate) quarantined: Choices,
    /// The sources whose rows a step or a sink can quarantine.
    pub(crate) set_aside: BTreeSet<String>,
    line_of: &'w dyn Fn(u32) -> u32,
}

/// The result of typing a step.
struct StepOutput {
    cols: Vec<TracedColumn>,
    /// What chose its rows by sensitive data, in this and in earlier steps.
    rows: Choices,
    /// Whether it may quarantine rows.
    quarantines: bool,
    is_broken: bool,
    kind: NodeKind,
}

impl<'w, 'a> ScenarioChecker<'w, 'a> {
    /// Types the sources and steps of a scenario.
    pub(crate) fn run(
        ctx: &'w Ctx<'a>,
        file: &'w FeatureFile,
        scenario: &'w Scenario,
        builds_pipeline: bool,
        line_of: &'w dyn Fn(u32) -> u32,
    ) -> Self {
        ctx.begin_scenario(scenario);
        let text = |value: &Spanned<String>| value.value.clone();
        let slug = slug(&scenario.name.value);
        let then_lines = || scenario.narration.iter().filter(|line| line.kind == NarrationWord::Then);
        let facts = ScenarioFacts {
            slug: slug.clone(),
            name: scenario.name.value.clone(),
            follows_inputs: scenario.schedule.as_ref().is_some_and(|schedule| schedule.value.trigger == Trigger::Inputs),
            labels: scenario.labels.iter().map(text).collect(),
            layer: scenario.module.layer.as_ref().map(text),
            domain: scenario.module.domain.as_ref().map(text),
            promises_checked: then_lines().filter(|line| line.checked).count(),
            promises_total: then_lines().count(),
            ..ScenarioFacts::default()
        };
        let mut checker = Self {
            ctx,
            file,
            scenario,
            slug,
            variables: ctx.variables(scenario),
            builds_pipeline,
            views: Vec::new(),
            step_views: Vec::new(),
            nodes: Vec::new(),
            endpoints: Vec::new(),
            requirements: Vec::new(),
            facts,
            stream: None,
            quarantined: Choices::default(),
            set_aside: BTreeSet::new(),
            line_of,
        };
        checker.check_header();
        for source in &scenario.sources {
            checker.source(source);
        }
        sources::add_referenced_rows_to_sources(&mut checker);
        checker.window();
        for step in &scenario.steps {
            checker.step(step);
        }
        checker
    }

    pub(crate) fn origin(&self, range: TextRange) -> Origin {
        let offset = u32::from(range.start());
        Origin { path: self.ctx.path.to_owned(), offset, line: (self.line_of)(offset) }
    }

    /// The scenario's herd, if it has one that exists.
    pub(crate) fn herd(&self) -> Option<Arc<Herd>> {
        self.ctx.lookup.herd(&self.scenario.herd.as_ref()?.value)
    }

    /// Whether the scenario's herd allows raw records in the quarantine.
    pub(crate) fn keeps_raw_records(&self) -> bool {
        self.herd().is_some_and(|herd| herd.permissions.raw_quarantine)
    }

    pub(crate) fn require(&mut self, kind: RequirementKind, value: String, place: Place) {
        self.requirements.push(Requirement { kind, value, at: place.at });
    }

    /// Requires the secret that encrypts the files of a source or a sink.
    pub(crate) fn require_key(&mut self, endpoint: &Endpoint) {
        if let Some(reference) = endpoint.location.as_ref().and_then(Location::encryption_key) {
            self.require(RequirementKind::Secret, reference.clone(), endpoint.place.clone());
        }
    }

    pub(crate) fn source_names(&self) -> Vec<String> {
        self.views.iter().filter(|view| view.is_source).map(|view| view.name.clone()).collect()
    }

    fn check_header(&self) {
        let scenario = self.scenario;
        if let Some(herd) = &scenario.herd
            && self.herd().is_none()
        {
            self.ctx.emit(unknown_herd(self.ctx.place(herd.range), &herd.value, &self.ctx.lookup.herd_names()));
        }
        let steps = || scenario.steps.iter().filter_map(|step| step.resources.as_ref());
        if let (Some(last), Some(herd)) = (steps().next_back().or(scenario.resources.as_ref()), self.herd()) {
            let own = scenario.resources.as_ref().map(|own| own.value).unwrap_or_default();
            let slices: Vec<Resources> = steps().flat_map(|step| step.value.slices()).chain([own]).collect();
            let cpu = Resources::divide_cpu(&slices, herd.quotas.cpu_milli);
            for (resource, parts) in [("cpu", cpu), ("memory", Resources::divide_memory(&slices, herd.quotas.memory_bytes))] {
                if parts.is_none() {
                    self.ctx.emit(exceeds_quota(self.ctx.place(last.range), &herd.name, resource, slices.len() > 1));
                }
            }
        }
        if scenario.sources.is_empty() && !(scenario.steps.is_empty() && scenario.sinks.is_empty()) {
            self.ctx.emit(no_source(self.ctx.place(scenario.name.range), &scenario.name.value));
        }
    }

    /// Adds a view for the next node. A duplicate name is reported, but both views are kept, so that both can be checked.
    fn add_view(&mut self, name: &str, range: TextRange, cols: Vec<TracedColumn>, rows: Choices, is_broken: bool, is_source: bool) {
        let place = self.ctx.place(range);
        let first = self.views.iter().find(|view| view.name == name).map(|view| view.place.clone());
        if first.is_some() || name == "input" {
            self.ctx.emit(duplicate_name(place.clone(), "view", name, first));
        }
        self.views.push(View { name: name.to_owned(), cols, rows, is_broken, node: self.next_id(), place, is_source });
    }

    pub(crate) fn next_id(&self) -> NodeId {
        NodeId(u32::try_from(self.nodes.len()).unwrap_or(u32::MAX))
    }

    pub(crate) fn add_node(&mut self, name: String, cols: &[TracedColumn], kind: NodeKind, range: TextRange) -> NodeId {
        let id = self.next_id();
        let (schema, sensitive) = if self.builds_pipeline { (schema(cols), sensitive_names(cols)) } else { Default::default() };
        self.nodes.push(Node { id, name, schema, kind, contract: None, sensitive, origin: self.origin(range) });
        id
    }

    fn source(&mut self, source: &Source) {
        let name = source.view();
        let place = self.ctx.place(source.range);
        // Parts of a damaged source could not be parsed: missing arguments would be follow-up errors.
        let muted = self.ctx.muted(self.ctx.path);
        let ctx = if source.damaged { &muted } else { self.ctx };
        let endpoint = match source.args.text("type") {
            Some("previous") => previous::endpoint(self, ctx, source),
            _ => resolve_endpoint(ctx, EndpointKind::Source, &self.slug, &name, &source.args, source.range),
        };
        if endpoint.is_unbounded && self.stream.is_none() {
            self.stream = Some(name.clone());
        }
        check_source(self, &endpoint);
        let contract = source.args.named("contract");
        if contract.is_none() && !source.args.items.iter().any(|arg| is_misspelled(arg, "contract")) {
            ctx.emit(contracts::source_without_contract(place.clone(), &name));
        }
        let entry = contract.and_then(|contract| ctx.contract(contract.value.as_str(), ctx.place(contract.range)));
        let entry = entry.filter(|_| !source.damaged);
        let mut cols = entry.as_ref().map(|entry| sources::columns(entry, &name)).unwrap_or_default();
        for col in &mut cols {
            col.add_stage(&place, |column| (format!("read as `{name}.{column}`"), format!("{name}.{column}")));
            let origin = ColumnRef { view: name.clone(), column: col.column.name.clone() };
            col.origins.insert(origin, Dependence::IDENTITY);
        }
        let by_nulls = endpoint.location.as_ref().is_some_and(|location| sources::nulls_are_values(&location.format));
        if by_nulls {
            cols.iter_mut().for_each(TracedColumn::decide_presence);
        }
        if let Some(location) =
            endpoint.location.as_ref().filter(|location| !source.damaged && !endpoint.previous && location.scheme().is_none())
        {
            // The files of an interval are known when it runs. Until then, those of any interval are enough.
            let location = Location { path: of_any_interval(&location.path), ..location.clone() };
            let kind = match sources::requirement_kind(&location) {
                RequirementKind::Glob if matches!(endpoint.since, Some(Since::Last)) => RequirementKind::NewFiles,
                kind => kind,
            };
            self.require(kind, location.path, endpoint.place.clone());
        }
        if !endpoint.previous {
            self.require_key(&endpoint);
        }
        let mut rows = Choices::of_source(&name);
        if let Some(entry) = &entry {
            self.facts.contracts.push(entry.binding.contract.name.clone());
            rows.add_contract(ctx, entry, &cols, &place);
            for col in cols.iter().filter(|col| by_nulls && !col.column.nullable) {
                rows.add(place.clone(), "`nulls=` of the source", col.value.clone());
            }
            for col in endpoint.location.iter().flat_map(|location| sources::chosen_by_path(&location.path, &cols)) {
                rows.add(place.clone(), "the path of the source", col.value.clone());
            }
            release::apply_to_source(ctx, source, &name, &mut rows);
            self.quarantined.merge(&rows);
        }
        self.add_releases(&name, &source.releases);
        let range = source.name.as_ref().map_or(source.range, |name| name.range);
        self.add_view(&name, range, cols.clone(), rows, entry.is_none(), true);
        let column = if let Some(Since::Column(column)) = &endpoint.since { Some(column) } else { None };
        // Without a location, the scenario has an error. It still needs the node, because ids are positions.
        let location = endpoint.location.clone().unwrap_or_else(|| Location::new(String::new(), Format::parquet()));
        let kind = NodeKind::Source(SourceNode {
            location,
            contract: entry.map(|entry| entry.binding),
            only_new: matches!(endpoint.since, Some(Since::Last)),
            since: column.map(|since| runi_model::ir::Since { column: since.name.clone(), lookback: since.lookback }),
            previous: endpoint.previous,
        });
        self.add_node(name, &cols, kind, source.range);
        if let Some(since) = column {
            self.leave_out_old_rows(since, source.range);
        }
        self.endpoints.push(endpoint);
    }

    /// Notes that a step or a sink can quarantine some of these rows.
    pub(crate) fn quarantine(&mut self, rows: &Choices) {
        self.quarantined.merge(rows);
        self.set_aside.extend(rows.sources.iter().cloned());
    }

    /// The index of the view that a step reads as `input`.
    fn input(&self, step: &StepUse) -> Option<usize> {
        if let Some(from) = &step.from {
            let found = self.views.iter().position(|view| view.name == from.value);
            if found.is_none() {
                let known: Vec<String> = self.views.iter().map(|view| view.name.clone()).collect();
                self.ctx.emit(unknown_view(self.ctx.place(from.range), &from.value, &known, self.has_step(&from.value)));
            }
            return found;
        }
        match self.step_views.last() {
            Some(previous) => Some(*previous),
            None => (!self.views.is_empty()).then_some(0),
        }
    }

    /// `name` is the source or the step.
    fn add_releases(&mut self, name: &str, releases: &[Spanned<Release>]) {
        let facts = |release: &Spanned<Release>| ReleaseFacts {
            view: name.to_owned(),
            release: release.value.clone(),
            at: self.ctx.place(release.range).at,
        };
        self.facts.releases.extend(releases.iter().map(facts));
    }

    fn has_step(&self, name: &str) -> bool {
        self.scenario.steps.iter().any(|step| step.view() == name)
    }

    fn step(&mut self, step: &StepUse) {
        let (name, range) = (step.view(), step.alias.as_ref().unwrap_or(&step.name).range);
        let input = self.input(step);
        if !step.releases.is_empty() {
            release::mark(step, &mut self.views);
        }
        let output = match input {
            None => None,
            Some(input) if step.body.is_empty() => self.reusable_step(step, input),
            Some(input) => self.own_step(step, input),
        };
        let StepOutput { mut cols, mut rows, quarantines, is_broken, kind } = output.unwrap_or_else(|| {
            let input = input.and_then(|at| self.views.get(at)).map_or(NodeId(0), |view| view.node);
            StepOutput { cols: Vec::new(), rows: Choices::default(), quarantines: false, is_broken: true, kind: empty_rows(input) }
        });
        let has_select = select(&step.body).is_some();
        if let Some(floor) = step.min_group.as_ref().filter(|_| !has_select) {
            self.ctx.emit(bad_min_group(self.ctx.place(floor.range), "the step has no `select` of its own"));
        }
        if !is_broken {
            super::executors::check(self.ctx, step, &kind, &self.views);
        }
        if !step.releases.is_empty() {
            let mut inherited = Choices::default();
            self.views.iter().for_each(|view| inherited.merge(&view.rows));
            if !is_broken {
                release::apply(self.ctx, step, &mut cols, &mut rows, &inherited);
            }
            release::unmark(self.views.iter_mut().flat_map(|view| &mut view.cols).chain(&mut cols));
        }
        self.add_releases(name, &step.releases);
        let contract = step.contract.as_ref().and_then(|contract| {
            let place = self.ctx.place(contract.range);
            let entry = self.ctx.contract(&contract.value, place.clone())?;
            if !is_broken {
                rows.add_contract(self.ctx, &entry, &cols, &place);
                sources::add_referenced_rows(self, &entry.binding.contract, &mut rows);
                apply_step_contract(self.ctx, &mut cols, &entry, &place);
            }
            Some(entry)
        });
        if quarantines || contract.is_some() {
            self.quarantine(&rows);
        }
        self.add_view(name, range, cols.clone(), rows, is_broken, false);
        self.step_views.push(self.views.len() - 1);
        self.add_node(name.to_owned(), &cols, kind, step.range);
        if let (Some(node), Some(entry)) = (self.nodes.last_mut(), contract) {
            self.facts.contracts.push(entry.binding.contract.name.clone());
            node.contract = Some(entry.binding);
        }
    }

    /// Types a step that has its own body.
    fn own_step(&self, step: &StepUse, input: usize) -> Option<StepOutput> {
        if let Some(arg) = step.args.items.first() {
            let place = self.ctx.place(arg.name.as_ref().map_or(arg.value.range, |name| name.range));
            let name = arg.name.as_ref().map_or(arg.value.value.as_str(), |name| name.value.as_str());
            self.ctx.emit(unknown_parameter(place, name, &[]));
        }
        let input = self.views.get(input)?;
        if let Some(sql) = select(&step.body) {
            return self.own_select(step, sql, input);
        }
        if input.is_broken {
            return None;
        }
        let on_fail = step.on_fail.as_ref().map_or(OnFail::default(), |on_fail| on_fail.value);
        let mut rows = type_rows(self.ctx, &input.cols, &step.body, &self.variables, on_fail);
        self.check_clock(rows.clock);
        let name = step.view();
        let place = self.ctx.place(step.range);
        let mut cols = std::mem::take(&mut rows.cols);
        for col in &mut cols {
            if find(&input.cols, &col.column.name).is_none_or(|old| !old.value.is_same(&col.value)) {
                col.add_stage(&place, |column| (format!("`{name}` derives `{column}` from it"), format!("{name}.{column}")));
            }
        }
        let mut choices = input.rows.clone();
        choices.merge(&rows.choices);
        let (quarantines, is_broken) = (rows.quarantines, rows.is_broken);
        let kind = rows_node(rows, input.node, None, self.variables.clone(), on_fail);
        Some(StepOutput { cols, rows: choices, quarantines, is_broken, kind })
    }

    fn own_select(&self, step: &StepUse, sql: &Sql, input: &View) -> Option<StepOutput> {
        if self.reads_broken_view(&sql.text, input) {
            return None;
        }
        let on_fail = step.on_fail.as_ref().map_or(OnFail::default(), |on_fail| on_fail.value);
        let mut views: Vec<(String, Vec<TracedColumn>)> = self.views.iter().map(|view| (view.name.clone(), view.cols.clone())).collect();
        views.push(("input".to_owned(), input.cols.clone()));
        let mut typed = type_select(self.ctx, &views, &step.body, sql, &self.variables, on_fail, &|name| self.has_step(name));
        self.check_clock(typed.clock);
        let min_group = step.min_group.as_ref().filter(|_| !typed.is_broken);
        // Which groups are large enough depends on the values that tell their members apart.
        let mut members = Labels::default();
        if let Some(floor) = min_group {
            let schemas: Vec<_> = views.iter().map(|(name, cols)| (name.clone(), schema(cols))).collect();
            match self.ctx.engine.check_min_group(&sql.text, &schemas, &self.variables, &floor.value) {
                Ok(columns) => columns.iter().filter_map(|of| find_in(&views, of)).for_each(|col| members.merge(&col.value)),
                Err(why) => self.ctx.emit(bad_min_group(self.ctx.place(floor.range), &why)),
            }
        }
        let name = step.view();
        let place = self.ctx.place(step.range);
        for col in &mut typed.cols {
            col.add_stage(&place, |column| {
                let from = typed.derived_from.get(column).filter(|from| !from.is_empty()).map_or("it", String::as_str);
                (format!("`{name}` derives `{column}` from {from}"), format!("{name}.{column}"))
            });
        }
        let mut rows = self.rows_of_select(&typed, input);
        if let Some(floor) = min_group {
            rows.add(self.ctx.place(floor.range), "`@min_group`", members);
        }
        let quarantines = !typed.then.is_empty();
        let kind = NodeKind::Query(QueryNode {
            sql: sql.text.clone(),
            uses: None,
            bindings: self.variables.clone(),
            views: self.nodes_of_views(&typed, input.node),
            then: typed.then,
            on_fail,
            min_group: min_group.map(|floor| floor.value.clone()),
        });
        Some(StepOutput { cols: typed.cols, rows, quarantines, is_broken: typed.is_broken, kind })
    }

    /// What chose the rows of a `select`: its own conditions, and those of the views that it reads.
    pub(crate) fn rows_of_select(&self, typed: &TypedSelect, input: &View) -> Choices {
        let mut rows = Choices::default();
        for name in &typed.views {
            let view = if name == "input" { Some(input) } else { self.views.iter().find(|view| view.name == *name) };
            view.iter().for_each(|view| rows.merge(&view.rows));
        }
        rows.merge(&typed.choices);
        rows
    }

    fn reusable_step(&mut self, step: &StepUse, input: usize) -> Option<StepOutput> {
        let entry = find_definition(self.ctx, self.file, self.scenario, step)?;
        let view = self.views.get(input)?;
        if view.is_broken {
            return None;
        }
        let input_node = view.node;
        let views: Vec<(String, Vec<TracedColumn>)> =
            self.views.iter().filter(|view| !view.is_broken).map(|view| (view.name.clone(), view.cols.clone())).collect();
        let on_fail = step.on_fail.as_ref().map_or(entry.on_fail, |on_fail| on_fail.value);
        let own_flow = self.own_definition(&entry).map(|def| StepFlow::of(self.ctx, def, on_fail));
        let flow = own_flow.as_ref().map_or_else(|| entry.flows.as_ref()?.get(on_fail), Option::as_ref);
        let mut applied = apply_signature(self.ctx, (&entry, flow), step, &view.cols, &views)?;
        let name = step.view();
        let place = self.ctx.place(step.range);
        let mut rows = Choices::default();
        let tables = applied.tables.iter().filter_map(|(name, _)| self.views.iter().find(|view| view.name == *name));
        std::iter::once(view).chain(tables).for_each(|view| rows.merge(&view.rows));
        let kind = if self.builds_pipeline {
            self.inline(&entry, &applied, input, on_fail)?
        } else {
            // The node stays empty, but its kind has to be right: `sources::check_references` depends on it.
            match entry.shape {
                StepShape::Rows => empty_rows(input_node),
                StepShape::Set => {
                    let (sql, views, then) = (String::new(), Vec::new(), Vec::new());
                    NodeKind::Query(QueryNode { sql, uses: None, bindings: Bindings::new(), views, then, on_fail, min_group: None })
                }
            }
        };
        for col in applied.cols.iter_mut().filter(|col| applied.written.contains(&col.column.name)) {
            let describe = |column: &str| format!("`{}` derives `{column}` from it", entry.key.display());
            col.add_stage(&place, |column| (describe(column), format!("{name}.{column}")));
        }
        rows.merge(&applied.choices);
        Some(StepOutput { cols: applied.cols, rows, quarantines: on_fail == OnFail::Quarantine, is_broken: false, kind })
    }

    /// The nodes of the views that a `select` reads.
    fn nodes_of_views(&self, typed: &TypedSelect, input: NodeId) -> Vec<(String, NodeId)> {
        let node = |name: &String| match name.as_str() {
            "input" => Some(input),
            name => self.views.iter().find(|view| view.name == name).map(|view| view.node),
        };
        typed.views.iter().filter_map(|name| Some((name.clone(), node(name)?))).collect()
    }

    /// Whether a query names a view that could not be typed. Errors of the query would be follow-up errors.
    fn reads_broken_view(&self, sql: &str, input: &View) -> bool {
        let words: Vec<&str> = sql.split(|c: char| !(c.is_alphanumeric() || c == '_')).collect();
        (input.is_broken && words.contains(&"input")) || self.views.iter().any(|view| view.is_broken && words.contains(&view.name.as_str()))
    }

    /// Reports a use of the clock in a scenario with an unbounded source.
    fn check_clock(&self, clock: Option<TextRange>) {
        if let (Some(range), Some(stream)) = (clock, &self.stream) {
            self.ctx.emit(types::clock_in_stream(self.ctx.place(range), stream));
        }
    }
}

/// A node that passes all rows.
fn empty_rows(input: NodeId) -> NodeKind {
    rows_node(TypedRows::default(), input, None, Bindings::new(), OnFail::default())
}

pub(crate) fn rows_node(rows: TypedRows, input: NodeId, uses: Option<String>, bindings: Bindings, on_fail: OnFail) -> NodeKind {
    NodeKind::Rows(RowsNode { input, uses, bindings, when: rows.when, actions: rows.actions, then: rows.then, on_fail })
}
