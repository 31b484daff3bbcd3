//! Compares compiled pipelines rather than source text.
//!
//! Identical text can behave differently: a step name may resolve to another definition, and an
//! environment may override an argument. Every pipeline field is compared, except those cleared
//! here because they are derived or have no effect on rows. Fields added to the pipeline type are
//! therefore compared by default.

use super::arguments::changed_arguments;
use super::body::{self, BodyContext};
use super::matching::{earlier_nodes, earlier_sinks, has_same_items, source_of, source_pairs};
use super::new_columns::schema;
use super::sql::{SqlSchemas, ViewSchemas, is_same_assertion, relate};
use super::{FeatureComparison, INTERVAL_BOUNDS, column_order, is_same_zone, new_columns, shorten};
use crate::change::ChangedItem;
use crate::impact::has_impact;
use crate::text::base_name;
use runi_lang::ast::{DoBlock, Spanned, SpannedSql, StepAction, StepBody, TitledSql};
use runi_model::compatibility::CompatibilityRule;
use runi_model::compatibility::rules::{P004, R011, W010};
use runi_model::contract::{Contract, UniqueKey};
use runi_model::diagnostic::TextRange;
use runi_model::ir::{
    CheckNode, ContractBinding, CopyPolicy, CursorLookback, Lookahead, NodeId, NodeKind, Pipeline,
    PipelineNode, QualityNode, RowAction, RowCondition, RowRoute, SinkColumn, SinkNode, SourceNode,
    SourceOrigin, StreamSpec, WriteMode,
};
use runi_model::schema::Schema;
use runi_model::sql::{SqlBindings, SqlEngine, SqlEquivalence};
use runi_model::types::DataType;
use serde::Serialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A part of a scenario that runs differently.
#[derive(Debug, Clone)]
pub(crate) struct PipelineDifference {
    /// `W010` for the cursor of a source, `R011` for the rows that a sink changes, or else `P004`.
    pub(crate) rule: &'static CompatibilityRule,
    /// The source, step or sink. Empty for the scenario as a whole.
    pub(crate) part: String,
    /// The reusable step that the part uses.
    pub(crate) uses: Option<String>,
    /// What is different, as a phrase.
    pub(crate) what: String,
}

/// The parts that both versions have and that run differently, whether or not their text changed.
pub(crate) fn differences(
    old: &Pipeline,
    new: &Pipeline,
    engine: &dyn SqlEngine,
) -> Vec<PipelineDifference> {
    let (old, _) = with_new_plugins(old, new);
    let pipelines = PipelinePair::new(&old, new, engine);
    let mut found = pipelines.nodes();
    found.extend(pipelines.cursors());
    found.extend(pipelines.sinks());
    found.extend(pipelines.whole());
    found
}

/// Returns the old plan with the new plan's plugins substituted, and a description of each plugin
/// change.
pub(crate) fn with_new_plugins(old: &Pipeline, new: &Pipeline) -> (Pipeline, BTreeSet<String>) {
    let (mut plan, mut messages) = (old.clone(), BTreeSet::new());
    for before in plan.plugins_mut() {
        let Some(after) = new.plugins().find(|plugin| plugin.name == before.name) else {
            continue;
        };
        if before.digest != after.digest {
            messages.insert(format!("the code of the plugin `{}` changed", after.name));
        }
        let hosts = after
            .hosts
            .iter()
            .filter(|host| !before.hosts.contains(host));
        messages.extend(
            hosts.map(|host| format!("the plugin `{}` can now reach `{host}`", after.name)),
        );
        *before = Arc::clone(after);
    }
    (plan, messages)
}

/// Two versions of a pipeline, with their common nodes.
struct PipelinePair<'a> {
    engine: &'a dyn SqlEngine,
    old: &'a Pipeline,
    new: &'a Pipeline,
    /// The old node of each new node.
    old_nodes: Vec<Option<NodeId>>,
    /// Renamed views, from old to new names.
    renamed: BTreeMap<String, String>,
}

impl<'a> PipelinePair<'a> {
    fn new(old: &'a Pipeline, new: &'a Pipeline, engine: &'a dyn SqlEngine) -> Self {
        let old_nodes = earlier_nodes(old, new);
        let pairs = new
            .nodes
            .iter()
            .zip(&old_nodes)
            .filter_map(|(node, earlier)| Some((old.nodes.get(earlier.as_ref()?.index())?, node)));
        let renamed = pairs
            .filter(|(old, new)| old.name != new.name)
            .map(|(old, new)| (old.name.clone(), new.name.clone()))
            .collect();
        Self {
            engine,
            old,
            new,
            old_nodes,
            renamed,
        }
    }

    /// Whether each node is in both versions.
    fn have_same_nodes(&self) -> bool {
        self.old.nodes.len() == self.new.nodes.len() && self.old_nodes.iter().all(Option::is_some)
    }

    fn old_id(&self, new: NodeId) -> Option<NodeId> {
        self.old_nodes.get(new.index()).copied().flatten()
    }

    fn nodes(&self) -> Vec<PipelineDifference> {
        let mut found = Vec::new();
        let mut is_rewired = false;
        for new in &self.new.nodes {
            let Some(old) = self
                .old_id(new.id)
                .and_then(|id| self.old.nodes.get(id.index()))
            else {
                continue;
            };

            let (new_inputs, old_inputs) = (inputs(new), inputs(old));
            is_rewired |= new_inputs
                .iter()
                .filter_map(|id| self.old_id(*id))
                .collect::<BTreeSet<_>>()
                != old_inputs;
            // The compiler derives such a node from the columns of its input.
            let is_derived = new.name.contains('#');
            if is_derived && schemas(self.new, &new_inputs) != schemas(self.old, &old_inputs) {
                continue;
            }

            let changes = self.node_changes(old, new);
            let part = if is_derived {
                String::new()
            } else {
                new.name.clone()
            };
            if !changes.is_empty() {
                let uses = match &new.kind {
                    NodeKind::Rows(rows) => rows.uses.clone(),
                    NodeKind::Query(query) => query.uses.clone(),
                    NodeKind::Source(_) => None,
                };
                found.push(PipelineDifference {
                    rule: &P004,
                    part,
                    uses,
                    what: changes.join("; "),
                });
            } else if let Some(what) =
                new_columns::effect(self.engine, [(self.old, old), (self.new, new)])
                    .or_else(|| self.effect_of_order(new))
            {
                found.push(PipelineDifference {
                    rule: &P004,
                    part,
                    uses: None,
                    what,
                });
            }
        }

        if is_rewired && self.have_same_nodes() {
            found.push(PipelineDifference {
                rule: &P004,
                part: String::new(),
                uses: None,
                what: "steps read the rows of other steps or sources".to_owned(),
            });
        }

        found
    }

    /// The sources that continue from another point, or that have another `pushdown=`.
    fn cursors(&self) -> impl Iterator<Item = PipelineDifference> {
        source_pairs(self.old, self.new).filter_map(|(name, old, new)| {
            let (before, after) = (read_arguments(old), read_arguments(new));
            (before != after).then(|| PipelineDifference {
                rule: &W010,
                part: name.to_owned(),
                uses: None,
                what: changed_arguments(&before, &after),
            })
        })
    }

    /// The effect of reordered input columns on a `select`.
    fn effect_of_order(&self, new: &PipelineNode) -> Option<String> {
        let NodeKind::Query(query) = &new.kind else {
            return None;
        };
        column_order::effect(self.engine, self.new, query, |id| {
            schema(self.old, self.old_id(id)?)
        })
    }

    fn node_changes(&self, old: &PipelineNode, new: &PipelineNode) -> Vec<String> {
        // An inferred contract is compared at the sink from which it is inferred.
        let has_same_contract = source_of(old)
            .zip(source_of(new))
            .is_some_and(|(old, new)| {
                old.contract == new.contract
                    || old.has_inferred_contract && new.has_inferred_contract
            });
        let [(old_rest, old_body), (new_rest, new_body)] =
            [old, new].map(|node| without_body(node, has_same_contract));
        let mut changes = changed_fields(&old_rest, &new_rest);
        if old_body != new_body {
            let item = ChangedItem::scenario("");
            let mut cx = FeatureComparison::new(self.engine, item, ["", ""]);
            cx.renamed.clone_from(&self.renamed);
            let (before, old_views) = visible_columns(self.old, old);
            let (after, new_views) = visible_columns(self.new, new);
            let bindings = bindings(new);
            let context = BodyContext {
                input: SqlSchemas {
                    before,
                    after,
                    bindings: bindings.clone(),
                },
                views: [old_views, new_views],
                output: SqlSchemas {
                    before: Some(old.schema.clone()),
                    after: Some(new.schema.clone()),
                    bindings,
                },
            };

            body::compare(&mut cx, "", &old_body, &new_body, &context);
            changes.extend(
                cx.changes
                    .into_iter()
                    .filter(has_impact)
                    .map(|change| change.message),
            );
        }

        changes
    }

    fn sinks(&self) -> Vec<PipelineDifference> {
        let mut found = Vec::new();
        for (new, old) in self.new.sinks.iter().zip(earlier_sinks(self.old, self.new)) {
            let Some(old) = old else { continue };
            let mut report = |rule, what| {
                found.push(PipelineDifference {
                    rule,
                    part: base_name(&new.name).to_owned(),
                    uses: None,
                    what,
                });
            };

            let context = self.context(old.input, new.input);
            let is_same = |old_sql: &str, new_sql: &str| {
                relate(self.engine, old_sql, new_sql, &context) == SqlEquivalence::Same
            };

            let mut changes = changed_fields(&own_sink(old, new), &own_sink(new, old));
            if let (RowRoute::When(old_sql), RowRoute::When(new_sql)) = (&old.route, &new.route)
                && !is_same(old_sql, new_sql)
            {
                changes.push(format!(
                    "the condition is now `{}`, was `{}`",
                    shorten(new_sql),
                    shorten(old_sql)
                ));
            }

            let (mut before, mut after) = (row_arguments(old, new), row_arguments(new, old));
            if let (Some(old_sql), Some(new_sql)) = (before.get("delete"), after.get("delete"))
                && is_same(old_sql, new_sql)
            {
                before.remove("delete");
                after.remove("delete");
            }

            let mode = describe_mode(&new.mode);
            if describe_mode(&old.mode) != mode {
                changes.push(format!("it now {mode}"));
            } else if before != after {
                report(&R011, changed_arguments(&before, &after));
            }
            if !changes.is_empty() {
                report(&P004, changes.join("; "));
            }
        }

        found
    }

    /// Compares the pipeline-level settings.
    fn whole(&self) -> Option<PipelineDifference> {
        let new_name = |token: &str| {
            self.renamed
                .get(token)
                .cloned()
                .unwrap_or_else(|| token.to_owned())
        };

        let mut old_settings = without_parts(self.old, self.new);
        old_settings.step_resources = std::mem::take(&mut old_settings.step_resources)
            .into_iter()
            .map(|(step, request)| (new_name(&step), request))
            .collect();
        let mut changes = changed_fields(&old_settings, &without_parts(self.new, self.old));

        if !has_same_items(&self.old.asserts, &self.new.asserts, |old, new| {
            let (old, new) = (&old.condition.sql, &new.condition.sql);
            is_same_assertion(self.engine, old, new, &self.renamed)
        }) {
            changes.push("the assertions".to_owned());
        }

        let threshold =
            |quality: &QualityNode, of: Option<NodeId>| (of, quality.max_invalid, quality.min_rows);
        let old_thresholds: Vec<_> = self
            .old
            .quality
            .iter()
            .map(|quality| threshold(quality, quality.of))
            .collect();
        let new_thresholds: Vec<_> = self
            .new
            .quality
            .iter()
            .map(|quality| threshold(quality, quality.of.and_then(|id| self.old_id(id))))
            .collect();
        if !has_same_items(&old_thresholds, &new_thresholds, |a, b| a == b) {
            changes.push("the thresholds of `@quality`".to_owned());
        }

        if !has_same_items(&self.old.checks, &self.new.checks, |old, new| {
            self.is_same_check(old, new)
        }) {
            changes.push("the checks of `Then` lines".to_owned());
        }

        (!changes.is_empty()).then(|| PipelineDifference {
            rule: &P004,
            part: String::new(),
            uses: None,
            what: changes.join("; "),
        })
    }

    /// The context of SQL that reads the rows of these nodes.
    fn context(&self, old: NodeId, new: NodeId) -> SqlSchemas {
        SqlSchemas {
            before: schema(self.old, old).cloned(),
            after: schema(self.new, new).cloned(),
            ..SqlSchemas::default()
        }
    }

    fn is_same_check(&self, old: &CheckNode, new: &CheckNode) -> bool {
        let context = self.context(old.input, new.input);
        self.old_id(new.input) == Some(old.input)
            && relate(
                self.engine,
                &old.condition.sql,
                &new.condition.sql,
                &context,
            ) == SqlEquivalence::Same
    }
}

fn inputs(node: &PipelineNode) -> BTreeSet<NodeId> {
    match &node.kind {
        NodeKind::Source(_) => BTreeSet::new(),
        NodeKind::Rows(rows) => BTreeSet::from([rows.input]),
        NodeKind::Query(query) => query.views.iter().map(|(_, id)| *id).collect(),
    }
}

fn schemas<'p>(pipeline: &'p Pipeline, nodes: &BTreeSet<NodeId>) -> Vec<Option<&'p Schema>> {
    nodes.iter().map(|id| schema(pipeline, *id)).collect()
}

fn bindings(node: &PipelineNode) -> SqlBindings {
    match &node.kind {
        NodeKind::Source(_) => SqlBindings::new(),
        NodeKind::Rows(rows) => rows.bindings.clone(),
        NodeKind::Query(query) => query.bindings.clone(),
    }
}

/// The columns that the SQL of a node can use: those of its input, or those of its views.
fn visible_columns(
    pipeline: &Pipeline,
    node: &PipelineNode,
) -> (Option<Schema>, Option<ViewSchemas>) {
    match &node.kind {
        NodeKind::Source(_) => (None, None),
        NodeKind::Rows(rows) => (schema(pipeline, rows.input).cloned(), None),
        NodeKind::Query(query) => (
            None,
            query
                .views
                .iter()
                .map(|(name, id)| Some((name.clone(), schema(pipeline, *id)?.clone())))
                .collect(),
        ),
    }
}

/// Splits a node into its body, which is compared semantically, and the remaining fields. Spans and
/// derived fields are cleared. Contracts are reduced to their names, because they are compared
/// separately. So are cursors.
fn without_body(node: &PipelineNode, has_same_contract: bool) -> (PipelineNode, StepBody) {
    let mut rest = PipelineNode {
        id: NodeId(0),
        name: String::new(),
        schema: Schema::default(),
        sensitive: Vec::new(),
        origin: SourceOrigin::default(),
        contract: only_name(node.contract.as_ref()),
        ..node.clone()
    };

    let mut body = StepBody::default();
    match &mut rest.kind {
        NodeKind::Source(source) => {
            source.contract = only_name(source.contract.as_ref()).filter(|_| !has_same_contract);
            source.has_inferred_contract = false;
            source.is_materialized_step = false;
            (source.only_new, source.since) = (false, None);
            source.copies = CopyPolicy::default();
            source.disables_pushdown = false;
            source.is_confined_to_interval = false;
            source.time_columns.clear();
            source.lookahead = Lookahead::None;
        }
        NodeKind::Rows(rows) => {
            rows.input = NodeId(0);
            if rows.uses.take().is_none() {
                remove_bounds(&mut rows.bindings);
            }
            body.when = std::mem::take(&mut rows.when)
                .into_iter()
                .map(titled)
                .collect();
            body.actions = std::mem::take(&mut rows.actions)
                .into_iter()
                .map(|action| block(row_action(action)))
                .collect();
            body.then = std::mem::take(&mut rows.then)
                .into_iter()
                .map(titled)
                .collect();
        }
        NodeKind::Query(query) => {
            if query.uses.take().is_none() {
                remove_bounds(&mut query.bindings);
            }
            query.views.clear();
            body.actions = vec![block(StepAction::Query(sql(std::mem::take(
                &mut query.sql,
            ))))];
            body.then = std::mem::take(&mut query.then)
                .into_iter()
                .map(titled)
                .collect();
        }
    }

    (rest, body)
}

/// Removes `$start` and `$end`, which follow from the settings of the pipeline.
fn remove_bounds(bindings: &mut SqlBindings) {
    bindings.retain(|(name, _)| !INTERVAL_BOUNDS.contains(&name.as_str()));
}

/// The arguments that have a value.
fn set_arguments<const N: usize>(all: [(&str, Option<String>); N]) -> BTreeMap<String, String> {
    all.into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?)))
        .collect()
}

/// The effective `since=`, `lookback=`, `copies=` and `pushdown=` of a source.
fn read_arguments(source: &SourceNode) -> BTreeMap<String, String> {
    let cursor = source.since.as_ref();
    let since = cursor
        .map(|cursor| cursor.column.clone())
        .or_else(|| source.only_new.then(|| "last".to_owned()));
    let lookback = cursor
        .and_then(|cursor| cursor.lookback)
        .map(|lookback| match lookback {
            CursorLookback::Time(duration) => duration.to_string(),
            CursorLookback::Values(count) => count.to_string(),
        });

    let copies = (!source.copies.is_default()).then(|| source.copies.name().to_owned());
    let pushdown = source.disables_pushdown.then(|| "false".to_owned());

    set_arguments([
        ("since", since),
        ("lookback", lookback),
        ("copies", copies),
        ("pushdown", pushdown),
    ])
}

/// The effective arguments that decide which stored rows a sink changes.
fn row_arguments(sink: &SinkNode, other: &SinkNode) -> BTreeMap<String, String> {
    let flag = |is_set: bool| is_set.then(|| "true".to_owned());

    // A changed `key=` is reported with the inferred contract.
    let has_other_key = sink.has_inferred_contract
        && other.has_inferred_contract
        && sink.location.path == other.location.path
        && contract_keys(sink) != contract_keys(other);
    let mut by = sink.mode.key().to_vec();
    by.sort_unstable();

    set_arguments([
        ("by", (!has_other_key).then(|| by.join(", "))),
        ("order", sink.mode.order().cloned()),
        ("delete", sink.mode.requested_delete().map(str::to_owned)),
        ("retract", flag(!sink.retractions.is_empty())),
        ("allow_empty", flag(sink.allow_empty)),
        ("allow_overlap", flag(sink.allow_overlap)),
        ("allow_late", flag(sink.allow_late)),
        ("allow_new_writer", flag(sink.allow_new_writer)),
    ])
}

fn contract_keys(sink: &SinkNode) -> Option<&[UniqueKey]> {
    Some(&sink.contract.as_ref()?.contract.keys)
}

/// What a write mode does, as a phrase that follows the sink.
pub(crate) fn describe_mode(mode: &WriteMode) -> &'static str {
    match mode {
        WriteMode::Append => "appends rows",
        WriteMode::History { .. } => "keeps all versions of rows",
        WriteMode::Replace { by, .. } if by.is_empty() => "replaces all rows",
        WriteMode::Replace { .. } => "replaces some rows",
    }
}

fn only_name(binding: Option<&Arc<ContractBinding>>) -> Option<Arc<ContractBinding>> {
    let name = &binding?.contract.name;
    Some(Arc::new(ContractBinding {
        contract: Contract::new(name.clone()),
        hash: String::new(),
    }))
}

/// A sink without its mode, its [`row_arguments`], and the fields derived from its input and
/// contract. Masks also depend on the herd, so they are kept if both versions have the same contract.
fn own_sink(sink: &SinkNode, other: &SinkNode) -> SinkNode {
    let hash = |sink: &SinkNode| sink.contract.as_ref().map(|binding| binding.hash.clone());
    let has_same_contract = hash(sink) == hash(other);
    let only_mask = |column: &SinkColumn| SinkColumn {
        ty: DataType::Unknown,
        nullable: true,
        ..column.clone()
    };

    SinkNode {
        name: String::new(),
        input: NodeId(0),
        origin: SourceOrigin::default(),
        contract: only_name(sink.contract.as_ref()).filter(|_| !sink.has_inferred_contract),
        has_inferred_contract: false,
        inherits_metadata: false,
        upstream_masks: BTreeMap::new(),
        columns: sink
            .columns
            .iter()
            .filter(|column| has_same_contract && column.mask.is_some())
            .map(only_mask)
            .collect(),
        route: match &sink.route {
            RowRoute::When(_) => RowRoute::When(String::new()),
            route => route.clone(),
        },
        mode: WriteMode::Append,
        allow_empty: false,
        allow_overlap: false,
        allow_late: false,
        allow_new_writer: false,
        retractions: Vec::new(),
        duplicates_from: None,
        filter_fields: Vec::new(),
        ..sink.clone()
    }
}

/// A pipeline without the fields that are listed here, each with the reason why it can be ignored.
fn without_parts(pipeline: &Pipeline, other: &Pipeline) -> Pipeline {
    let mut variables = pipeline.variables.clone();
    if pipeline.interval.is_some() {
        remove_bounds(&mut variables);
    }

    Pipeline {
        // Names and positions. `stored_state` reports the effects of a rename.
        feature: String::new(),
        scenario: String::new(),
        slug: String::new(),
        part_of: None,
        origin: SourceOrigin::default(),
        environment: String::new(),

        // Compared by their own rules.
        layer: None,
        domain: None,
        herd: None,
        labels: Vec::new(),
        nodes: Vec::new(),
        sinks: Vec::new(),
        checks: Vec::new(),
        quality: Vec::new(),
        asserts: Vec::new(),
        alerts: Vec::new(),
        goldens: Vec::new(),
        synthetic: None,

        // Derived from the nodes and sinks of this and other scenarios.
        upstream_paths: Vec::new(),
        upstream_sinks: Vec::new(),
        has_incremental_readers: false,
        lineage: Vec::new(),

        // Encryption keys are rotated regularly, and each value records its key.
        encryption_key: None,
        // A version without keyed masks has no key.
        mask_key: pipeline
            .mask_key
            .clone()
            .filter(|_| other.mask_key.is_some()),

        // Compared without their spelling.
        variables,
        interval_zone: pipeline
            .interval_zone
            .filter(|_| !is_same_zone(pipeline.interval_zone, other.interval_zone)),
        stream: pipeline.stream.clone().map(without_names),
        ..pipeline.clone()
    }
}

/// A stream without the names of its nodes and sinks.
fn without_names(mut stream: StreamSpec) -> StreamSpec {
    for source in &mut stream.sources {
        source.name.clear();
    }
    if let Some(window) = &mut stream.window {
        window.node.clear();
        if let Some(updates) = &mut window.updates {
            updates.by_end.iter_mut().for_each(String::clear);
        }
    }
    stream
}

/// Describes the fields that differ. The result is empty only if the values are equal.
fn changed_fields<T: Serialize + PartialEq>(old: &T, new: &T) -> Vec<String> {
    if old == new {
        return Vec::new();
    }

    let mut changes = BTreeSet::new();
    if let (Ok(old), Ok(new)) = (serde_json::to_value(old), serde_json::to_value(new)) {
        add_changed_fields("", &old, &new, &mut changes);
    }
    if changes.is_empty() {
        changes.insert("its definition".to_owned());
    }
    changes.into_iter().collect()
}

fn add_changed_fields(name: &str, old: &Value, new: &Value, changes: &mut BTreeSet<String>) {
    let describe = |value: &Value| match value {
        Value::Null => Some("unset".to_owned()),
        Value::String(text) => Some(format!("`{}`", shorten(text))),
        Value::Bool(_) | Value::Number(_) => Some(format!("`{value}`")),
        Value::Array(_) | Value::Object(_) => None,
    };

    match (old, new) {
        _ if old == new => {}
        (Value::Object(old), Value::Object(new)) => {
            for key in old.keys().chain(new.keys()) {
                let value = |object: &serde_json::Map<String, Value>| {
                    object.get(key).cloned().unwrap_or_default()
                };
                add_changed_fields(key, &value(old), &value(new), changes);
            }
        }
        _ => {
            changes.insert(match describe(old).zip(describe(new)) {
                Some((was, is)) => format!("`{name}` is now {is}, was {was}"),
                None => format!("`{name}` changed"),
            });
        }
    }
}

fn sql(text: String) -> SpannedSql {
    SpannedSql {
        text,
        range: TextRange::default(),
    }
}

fn spanned<T>(value: T) -> Spanned<T> {
    Spanned::new(value, TextRange::default())
}

fn titled(condition: RowCondition) -> TitledSql {
    TitledSql {
        title: Some(spanned(condition.title)),
        sql: sql(condition.sql),
    }
}

fn block(action: StepAction) -> DoBlock {
    DoBlock {
        title: None,
        action,
        range: TextRange::default(),
    }
}

fn row_action(action: RowAction) -> StepAction {
    match action {
        RowAction::Assign(list) => StepAction::Assign(
            list.into_iter()
                .map(|(name, text)| (spanned(name), sql(text)))
                .collect(),
        ),
        RowAction::Rename(list) => StepAction::Rename(
            list.into_iter()
                .map(|(from, to)| (spanned(from), spanned(to)))
                .collect(),
        ),
        RowAction::DropColumns(names) => {
            StepAction::DropColumns(names.into_iter().map(spanned).collect())
        }
        RowAction::KeepColumns(names) => {
            StepAction::KeepColumns(names.into_iter().map(spanned).collect())
        }
        RowAction::DropWhere(text) => StepAction::DropWhere(sql(text)),
        RowAction::KeepWhere(text) => StepAction::KeepWhere(sql(text)),
    }
}
