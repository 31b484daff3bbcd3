//! Checks the data flow of a scenario: types its sources, and then lets `steps` type each step, in
//! order.

use super::api::{
    ContractEntry, ReleaseFacts, RequirementKind, RunRequirement, ScenarioFacts, StepKey,
};
use super::choices::RowChoices;
use super::column::{TracedColumn, schema, sensitive_names};
use super::ctx::CheckContext;
use super::increments::StepFacts;
use super::interval::{any_interval_glob, check_source};
use super::location::{EndpointKind, ResolvedEndpoint, is_misspelled, resolve_endpoint};
use super::previous;
use super::references::{self, SourceWriter};
use super::release;
use super::since::SinceArgument;
use super::sources;
use super::stream::StreamFacts;
use crate::ast::{FeatureFile, NarrationWord, ScenarioDef, SourceTag, Spanned};
use crate::workspace::Herd;
use runi_model::contract::PrivacyRelease;
use runi_model::diagnostic::{DiagnosticSpan, TextRange};
use runi_model::diagnostics::contracts;
use runi_model::diagnostics::names::{
    dbt_ref, duplicate_name, exceeds_quota, no_source, unknown_herd,
};
use runi_model::ir::{
    DataLocation, Lookahead, NodeId, NodeKind, PipelineNode, ResourceRequest, SourceNode,
    SourceOrigin, StorageFormat,
};
use runi_model::name::slug;
use runi_model::sql::{ColumnRef, Dependence, SqlBindings};
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ViewKind {
    Source,
    Step,
}

/// A source or a step, as later steps see it.
pub(crate) struct ScenarioView {
    pub(crate) name: String,
    pub(crate) cols: Vec<TracedColumn>,
    /// Its row choices by sensitive data.
    pub(crate) rows: RowChoices,
    /// Whether its columns are unknown. Later steps are not checked against it then.
    pub(crate) is_broken: bool,
    pub(crate) node: NodeId,
    pub(crate) span: DiagnosticSpan,
    pub(crate) kind: ViewKind,
}

impl ScenarioView {
    pub(crate) fn is_source(&self) -> bool {
        self.kind == ViewKind::Source
    }
}

pub(crate) struct ScenarioChecker<'w, 'a> {
    pub(crate) ctx: &'w CheckContext<'a>,
    pub(crate) file: &'w FeatureFile,
    pub(crate) scenario: &'w ScenarioDef,
    /// The variables of the environment that its SQL reads.
    pub(crate) variables: SqlBindings,
    /// Whether the nodes become a pipeline. A check needs only their kinds, and no bodies of
    /// reusable steps.
    pub(crate) builds_pipeline: bool,
    /// The sources, then the steps.
    pub(crate) views: Vec<ScenarioView>,
    /// The index in `views` of each step.
    pub(crate) step_views: Vec<usize>,
    pub(crate) step_facts: Vec<StepFacts>,
    /// The reusable steps that the scenario uses.
    pub(crate) used_steps: BTreeSet<StepKey>,
    /// The id of a node is its index.
    pub(crate) nodes: Vec<PipelineNode>,
    /// The data of each source.
    pub(crate) endpoints: Vec<ResolvedEndpoint>,
    pub(crate) requirements: Vec<RunRequirement>,
    pub(crate) facts: ScenarioFacts,
    /// The first unbounded source.
    pub(crate) stream: Option<String>,
    /// `None` unless it runs as a stream in this environment.
    pub(crate) streaming: Option<StreamFacts>,
    /// The row choices by sensitive data that affect the quarantine.
    pub(crate) quarantined: RowChoices,
    /// The sources whose rows a step or a sink can quarantine.
    pub(crate) quarantined_sources: BTreeSet<String>,
    line_of: &'w dyn Fn(u32) -> u32,
}

impl<'w, 'a> ScenarioChecker<'w, 'a> {
    /// Types the sources and steps of a scenario.
    pub(crate) fn run(
        ctx: &'w CheckContext<'a>,
        file: &'w FeatureFile,
        scenario: &'w ScenarioDef,
        builds_pipeline: bool,
        line_of: &'w dyn Fn(u32) -> u32,
    ) -> Self {
        ctx.begin_scenario(scenario);
        let text = |value: &Spanned<String>| value.value.clone();
        let then_lines = || {
            scenario
                .narration
                .iter()
                .filter(|line| line.kind == NarrationWord::Then)
        };

        let facts = ScenarioFacts {
            slug: slug(&scenario.name.value),
            name: scenario.name.value.clone(),
            part_of: scenario.part_of.as_deref().map(slug),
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
            variables: ctx.variables(scenario),
            builds_pipeline,
            views: Vec::new(),
            step_views: Vec::new(),
            step_facts: Vec::new(),
            used_steps: BTreeSet::new(),
            nodes: Vec::new(),
            endpoints: Vec::new(),
            requirements: Vec::new(),
            facts,
            stream: None,
            streaming: None,
            quarantined: RowChoices::default(),
            quarantined_sources: BTreeSet::new(),
            line_of,
        };

        checker.check_header();
        for source in &scenario.sources {
            checker.source(source);
        }
        sources::add_referenced_rows_to_sources(&mut checker);
        checker.window();
        checker.begin_stream();
        for step in &scenario.steps {
            checker.step(step);
        }

        checker
    }

    pub(crate) fn origin(&self, range: TextRange) -> SourceOrigin {
        let offset = u32::from(range.start());
        SourceOrigin {
            path: self.ctx.path.to_owned(),
            offset,
            line: (self.line_of)(offset),
        }
    }

    /// The scenario's herd, if it has one that exists.
    pub(crate) fn herd(&self) -> Option<Arc<Herd>> {
        self.ctx.lookup.herd(&self.scenario.herd.as_ref()?.value)
    }

    /// Whether the scenario's herd allows raw records in the quarantine.
    pub(crate) fn keeps_raw_records(&self) -> bool {
        self.herd()
            .is_some_and(|herd| herd.permissions.raw_quarantine)
    }

    pub(crate) fn require(&mut self, kind: RequirementKind, value: String, span: DiagnosticSpan) {
        self.requirements.push(RunRequirement {
            kind,
            value,
            at: span.at,
        });
    }

    /// Requires the encryption key of a source or sink, and the secrets of its plugin connector.
    pub(crate) fn require_key(&mut self, endpoint: &ResolvedEndpoint) {
        let of_plugin = endpoint
            .location
            .iter()
            .filter_map(DataLocation::plugin_connector)
            .flat_map(|connector| connector.secrets.values());
        for reference in endpoint
            .location
            .iter()
            .filter_map(DataLocation::encryption_key)
            .chain(of_plugin)
        {
            self.require(
                RequirementKind::Secret,
                reference.clone(),
                endpoint.span.clone(),
            );
        }
    }

    pub(crate) fn source_names(&self) -> Vec<String> {
        self.views
            .iter()
            .filter(|view| view.is_source())
            .map(|view| view.name.clone())
            .collect()
    }

    fn check_header(&self) {
        let scenario = self.scenario;
        if let Some(herd) = &scenario.herd
            && self.herd().is_none()
        {
            self.ctx.emit(unknown_herd(
                self.ctx.span(herd.range),
                &herd.value,
                &self.ctx.lookup.herd_names(),
            ));
        }

        let steps = || {
            scenario
                .steps
                .iter()
                .filter_map(|step| step.resources.as_ref())
        };
        // The parts of a cut scenario run separately, so each has the whole quota.
        if let (Some(last), Some(herd)) = (
            steps().next_back().or(scenario.resources.as_ref()),
            self.herd().filter(|_| scenario.parts.is_empty()),
        ) {
            let own = scenario
                .resources
                .as_ref()
                .map(|own| own.value)
                .unwrap_or_default();
            let slices: Vec<ResourceRequest> =
                steps().map(|step| step.value).chain(own.slices()).collect();
            let cpu = ResourceRequest::divide_cpu(&slices, herd.quotas.cpu_milli);
            for (resource, parts) in [
                ("cpu", cpu),
                (
                    "memory",
                    ResourceRequest::divide_memory(&slices, herd.quotas.memory_bytes),
                ),
            ] {
                if parts.is_none() {
                    self.ctx.emit(exceeds_quota(
                        self.ctx.span(last.range),
                        &herd.name,
                        resource,
                        slices.len() > 1,
                    ));
                }
            }
        }

        if scenario.sources.is_empty() && !(scenario.steps.is_empty() && scenario.sinks.is_empty())
        {
            let mut queries = scenario.steps.iter().flat_map(|step| step.body.sql());
            let reference = queries.find_map(|sql| Some((sql.range, dbt_ref_target(&sql.text)?)));
            self.ctx.emit(match reference {
                Some((range, dataset)) => dbt_ref(self.ctx.span(range), dataset),
                None => no_source(self.ctx.span(scenario.name.range), &scenario.name.value),
            });
        }
    }

    /// Adds a view for the next node. A duplicate name is reported, but both views are kept, so
    /// that both can be checked.
    pub(super) fn add_view(
        &mut self,
        name: &str,
        range: TextRange,
        cols: Vec<TracedColumn>,
        rows: RowChoices,
        is_broken: bool,
        kind: ViewKind,
    ) {
        let span = self.ctx.span(range);
        let first = self
            .views
            .iter()
            .find(|view| view.name == name)
            .map(|view| view.span.clone());
        if first.is_some() || name == "input" {
            self.ctx
                .emit(duplicate_name(span.clone(), "view", name, first));
        }

        self.views.push(ScenarioView {
            name: name.to_owned(),
            cols,
            rows,
            is_broken,
            node: self.next_id(),
            span,
            kind,
        });
    }

    pub(crate) fn next_id(&self) -> NodeId {
        NodeId(u32::try_from(self.nodes.len()).unwrap_or(u32::MAX))
    }

    pub(crate) fn add_node(
        &mut self,
        name: String,
        cols: &[TracedColumn],
        kind: NodeKind,
        range: TextRange,
    ) -> NodeId {
        let id = self.next_id();
        let (schema, sensitive) = if self.builds_pipeline {
            (schema(cols), sensitive_names(cols))
        } else {
            Default::default()
        };
        self.nodes.push(PipelineNode {
            id,
            name,
            schema,
            kind,
            contract: None,
            sensitive,
            origin: self.origin(range),
        });
        id
    }

    fn source(&mut self, source: &SourceTag) {
        let name = source.view();
        let span = self.ctx.span(source.range);
        // Parts of a damaged source could not be parsed: missing arguments would be follow-up
        // errors.
        let muted = self.ctx.muted(self.ctx.path);
        let ctx = if source.damaged { &muted } else { self.ctx };

        let writer = SourceWriter::of(ctx.lookup, self.scenario, source);
        let endpoint = match (&source.dataset, source.args.text("type")) {
            (Some(dataset), _) => {
                references::endpoint(ctx, self.scenario, source, dataset, &writer)
            }
            (None, Some("previous")) => previous::endpoint(self, ctx, source),
            _ => resolve_endpoint(
                ctx,
                EndpointKind::Source,
                &self.scenario.written_slug(),
                &name,
                &source.args,
                source.range,
            ),
        };
        if (endpoint.is_unbounded || endpoint.is_stream) && self.stream.is_none() {
            self.stream = Some(name.clone());
        }
        check_source(self, &endpoint);

        let entry = source_contract(ctx, source, &endpoint, &writer, &span);
        let mut cols = entry
            .as_ref()
            .map(|entry| source_columns(entry, &name, &span))
            .unwrap_or_default();
        super::topics::check_source(ctx, &endpoint, &cols, &span);

        let by_nulls = endpoint
            .location
            .as_ref()
            .is_some_and(|location| sources::nulls_are_values(&location.format));
        if by_nulls {
            cols.iter_mut().for_each(TracedColumn::decide_presence);
        }

        self.require_input(source, &endpoint);
        let mut rows = RowChoices::of_source(&name);
        let is_declared = source.args.named("contract").is_some() || writer.is_declared();
        if let Some(entry) = &entry {
            if is_declared {
                let name = entry.binding.contract.name.clone();
                self.facts.contracts.push(name);
            }
            if let Some(location) = &endpoint.location {
                super::shape_fields::check(ctx, location, &entry.binding.contract, &span);
            }
            rows.add_contract(ctx, entry, &cols, &span);
            for col in cols.iter().filter(|col| by_nulls && !col.column.nullable) {
                rows.add(span.clone(), "`nulls=` of the source", col.value.clone());
            }
            for col in endpoint
                .location
                .iter()
                .flat_map(|location| sources::chosen_by_path(&location.path, &cols))
            {
                rows.add(span.clone(), "the path of the source", col.value.clone());
            }
            release::apply_to_source(ctx, source, &name, &mut rows);
            self.quarantined.merge(&rows);
        }

        self.add_releases(&name, &source.releases);
        let range = source.name.as_ref().map_or(source.range, |name| name.range);
        self.add_view(
            &name,
            range,
            cols.clone(),
            rows,
            entry.is_none(),
            ViewKind::Source,
        );

        let kind = NodeKind::Source(SourceNode {
            contract: entry.map(|entry| entry.binding),
            has_inferred_contract: !is_declared && writer.found().is_some(),
            ..source_node(&endpoint)
        });

        self.add_node(name, &cols, kind, source.range);
        if let Some(SinceArgument::Column(since)) = &endpoint.since {
            self.check_cursor(since);
        }
        self.endpoints.push(endpoint);
    }

    /// Records the local files and the key that a source needs at run time.
    fn require_input(&mut self, source: &SourceTag, endpoint: &ResolvedEndpoint) {
        let is_written = endpoint.previous || source.dataset.is_some();
        if let Some(location) = endpoint
            .location
            .as_ref()
            .filter(|location| !source.damaged && !is_written && location.scheme().is_none())
        {
            // The files of an interval are known when it runs. Until then, those of any interval
            // are enough.
            let location = DataLocation {
                path: any_interval_glob(location.database_file().unwrap_or(&location.path)),
                ..location.clone()
            };
            let kind = match sources::requirement_kind(&location) {
                RequirementKind::Glob if matches!(endpoint.since, Some(SinceArgument::Last)) => {
                    RequirementKind::NewFiles
                }
                kind => kind,
            };
            self.require(kind, location.path, endpoint.span.clone());
        }
        if !endpoint.previous {
            self.require_key(endpoint);
        }
    }

    /// Notes that a step or a sink can quarantine some of these rows.
    pub(crate) fn quarantine(&mut self, rows: &RowChoices) {
        self.quarantined.merge(rows);
        self.quarantined_sources
            .extend(rows.sources.iter().cloned());
    }

    /// Records the releases of the source or step `name`.
    pub(super) fn add_releases(&mut self, name: &str, releases: &[Spanned<PrivacyRelease>]) {
        let facts = |release: &Spanned<PrivacyRelease>| ReleaseFacts {
            view: name.to_owned(),
            release: release.value.clone(),
            at: self.ctx.span(release.range).at,
        };
        self.facts.releases.extend(releases.iter().map(facts));
    }
}

/// Looks up the contract of a source, or takes that of its writer. Reports it if there is neither.
fn source_contract(
    ctx: &CheckContext<'_>,
    source: &SourceTag,
    endpoint: &ResolvedEndpoint,
    writer: &SourceWriter,
    span: &DiagnosticSpan,
) -> Option<ContractEntry> {
    let entry = match (source.args.named("contract"), writer.found()) {
        (Some(contract), writer) => {
            let own = ctx.contract(contract.value.as_str(), ctx.span(contract.range))?;
            if let Some(writer) = writer {
                references::check_own_contract(ctx, endpoint, &own, writer);
            }
            Some(own)
        }
        (None, Some(writer)) => writer.contract.clone(),
        (None, None) => {
            let mut arguments = source.args.items.iter();
            if source.dataset.is_none() && !arguments.any(|arg| is_misspelled(arg, "contract")) {
                let problem = contracts::source_without_contract(span.clone(), &source.view());
                ctx.emit(problem);
            }
            None
        }
    };
    entry.filter(|_| !source.damaged)
}

/// The columns of the source `name`, each as the start of its own lineage.
fn source_columns(entry: &ContractEntry, name: &str, span: &DiagnosticSpan) -> Vec<TracedColumn> {
    let mut cols = sources::columns(entry, name);
    for col in &mut cols {
        col.add_stage(span, |column| {
            (
                format!("read as `{name}.{column}`"),
                format!("{name}.{column}"),
            )
        });
        let origin = ColumnRef {
            view: name.to_owned(),
            column: col.column.name.clone(),
        };
        col.origins.insert(origin, Dependence::IDENTITY);
    }
    cols
}

/// The model that the first `ref('name')` or `ref('package', 'name')` in `sql` names.
fn dbt_ref_target(sql: &str) -> Option<&str> {
    let (before, call) = sql.split_once("ref(")?;
    let (arguments, _) = call.split_once(')')?;
    let is_other_function = before.ends_with(|c: char| c.is_alphanumeric() || c == '_');

    arguments
        .rsplit(['\'', '"'])
        .nth(1)
        .filter(|_| !is_other_function)
}

/// The node of a source, without its contract.
fn source_node(endpoint: &ResolvedEndpoint) -> SourceNode {
    let cursor = match &endpoint.since {
        Some(SinceArgument::Column(column)) => Some(runi_model::ir::IncrementalCursor {
            column: column.name.clone(),
            lookback: column.lookback,
        }),
        _ => None,
    };

    // Without a location, the scenario has an error. It still needs the node, because ids are
    // indexes.
    let location = endpoint
        .location
        .clone()
        .unwrap_or_else(|| DataLocation::new(String::new(), StorageFormat::parquet()));

    SourceNode {
        location,
        contract: None,
        has_inferred_contract: false,
        only_new: matches!(endpoint.since, Some(SinceArgument::Last)),
        since: cursor,
        copies: endpoint
            .copies
            .as_ref()
            .map(|(policy, _)| *policy)
            .unwrap_or_default(),
        previous: endpoint.previous,
        disables_pushdown: endpoint.disables_pushdown,
        is_materialized_step: false,
        is_confined_to_interval: false,
        time_columns: Vec::new(),
        lookahead: Lookahead::None,
    }
}
