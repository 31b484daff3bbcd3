//! Finds the parts of a pipeline that can be mutated, and their locations in the source files.

use super::clause::ClauseRole;
use super::edit::{ContractHolder, PipelineEdit, SqlSlot, mutate, output, query_result, views};
use super::facts::{RowFacts, SqlTyper, is_exact};
use super::operators::patches;
use super::result::AggregatedView;
use super::scopes::QueryScopes;
use super::tokens::TokenizedSql;
use crate::fingerprint::TestFingerprint;
use crate::pipelines::{self, contract_of};
use runi_lang::ast::{DoBlock, ScenarioDef, SinkRoute, SpannedSql, StepAction, StepBody, StepDef};
use runi_lang::check::WorkspaceLookup;
use runi_lang::workspace::Workspace;
use runi_model::contract::OnFail;
use runi_model::ir::{NodeKind, Pipeline, RowAction, RowCondition, RowRoute, RowsNode};
use runi_model::sql::{SqlBindings, SqlEngine, cast_sql, quote_name};
use std::ops::Range;
use std::sync::Arc;

/// A change of a source file. Equal changes in several pipelines are one mutant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SourceMutation {
    pub(super) path: String,
    pub(super) start: usize,
    pub(super) end: usize,
    pub(super) replacement: String,
    pub(super) operator: &'static str,
}

/// What a change does to one location in a pipeline.
#[derive(Debug, Clone)]
pub(super) struct SiteMutation {
    pub(super) change: SourceMutation,
    pub(super) edit: PipelineEdit,
    pub(super) is_equivalent: bool,
}

/// A clause, an action or a rule.
pub(super) struct MutationSite {
    pub(super) path: String,
    pub(super) bytes: Range<usize>,
    /// The reusable step that it belongs to.
    pub(super) step: Option<String>,
    pub(super) fingerprint: TestFingerprint,
    content: SiteContent,
}

enum SiteContent {
    /// An SQL clause. `compiled` is its range in the slot's SQL, where the compiler may have
    /// wrapped it in a cast or changed its layout.
    Sql {
        text: String,
        slot: SqlSlot,
        compiled: Range<usize>,
        role: ClauseRole,
        bindings: SqlBindings,
    },
    Whole(SiteMutation),
}

impl MutationSite {
    pub(super) fn variants(&self, engine: &dyn SqlEngine) -> Vec<SiteMutation> {
        let (text, slot, compiled, role, bindings) = match &self.content {
            SiteContent::Whole(variant) => return vec![variant.clone()],
            SiteContent::Sql {
                text,
                slot,
                compiled,
                role,
                bindings,
            } => (text, slot, compiled, role, bindings),
        };

        let tokens = TokenizedSql::new(text);
        let typer = SqlTyper { engine, bindings };
        let scopes = if let ClauseRole::Query(views) = role {
            QueryScopes::new(typer, &tokens, views)
        } else {
            QueryScopes::default()
        };

        let variants = patches(&tokens, &scopes).into_iter().map(|patch| {
            let is_equivalent = role.is_equivalent(typer, text, &tokens, &scopes, &patch);
            let Range { start, end } = patch.bytes;
            let edit = PipelineEdit::Sql(*slot, compiled.clone(), patch.apply(text));
            let (start, end) = (self.bytes.start + start, self.bytes.start + end);
            let change = SourceMutation {
                path: self.path.clone(),
                start,
                end,
                replacement: patch.replacement,
                operator: patch.operator,
            };
            SiteMutation {
                change,
                edit,
                is_equivalent,
            }
        });
        variants.collect()
    }
}

/// The source definition of a pipeline.
pub(super) enum PipelineSource<'a> {
    Scenario(&'a ScenarioDef),
    /// The generated pipeline of an example: a file and the step that it applies.
    Step(&'a str, &'a StepDef),
}

pub(super) struct SiteFinder<'a> {
    pub(super) workspace: &'a Workspace,
    pub(super) lookup: &'a dyn WorkspaceLookup,
    pub(super) engine: &'a dyn SqlEngine,
    pub(super) pipeline: &'a Pipeline,
    /// The file of the part that is being visited.
    pub(super) path: String,
    pub(super) text: Arc<str>,
    /// The name of its step, scenario or contract.
    owner: String,
    step: Option<String>,
    sites: Vec<MutationSite>,
}

impl<'a> SiteFinder<'a> {
    pub(super) fn new(
        workspace: &'a Workspace,
        lookup: &'a dyn WorkspaceLookup,
        engine: &'a dyn SqlEngine,
        pipeline: &'a Pipeline,
    ) -> Self {
        Self {
            workspace,
            lookup,
            engine,
            pipeline,
            path: String::new(),
            text: Arc::default(),
            owner: String::new(),
            step: None,
            sites: Vec::new(),
        }
    }

    pub(super) fn find(mut self, source: &PipelineSource<'_>) -> Vec<MutationSite> {
        let (pipeline, engine, none) = (self.pipeline, self.engine, SqlBindings::new());
        let mut facts: Vec<RowFacts> = Vec::new();
        for (at, node) in pipeline.nodes.iter().enumerate() {
            self.node(at, source, &facts);
            let mut rows = output(engine, node, |at| facts.get(at).cloned()).unwrap_or_default();
            if let Some(binding) = contract_of(node) {
                // In a test, `previous` sources are empty.
                let has_rows = !matches!(&node.kind, NodeKind::Source(source) if source.previous);
                if has_rows && matches!(source, PipelineSource::Scenario(_)) {
                    self.contract(ContractHolder::Node(at), &binding.contract, &rows);
                }
                rows = rows.satisfying(
                    SqlTyper {
                        engine,
                        bindings: &none,
                    },
                    &binding.contract,
                );
            }

            rows.schema = node.schema.clone();
            let is_whole = matches!(
                &node.kind,
                NodeKind::Source(source) if !source.previous && !source.reads_only_new()
            );
            rows.source_of = contract_of(node)
                .filter(|_| is_whole)
                .map(|binding| binding.contract.name.clone());
            facts.push(rows);
        }

        if let PipelineSource::Scenario(scenario) = source {
            self.outputs(scenario, &facts);
        }
        self.sites
    }

    pub(super) fn enter(&mut self, path: &str, owner: &str) {
        if self.path != path {
            (self.path, self.text) = (
                path.to_owned(),
                self.workspace.text(path).unwrap_or_default(),
            );
        }
        (self.owner, self.step) = (owner.to_owned(), None);
    }

    pub(super) fn enter_step(&mut self, path: &str, step: &StepDef) {
        self.enter(path, &step.display_name());
        self.step = Some(step.name.value.clone());
    }

    fn add(&mut self, bytes: Range<usize>, content: SiteContent) {
        let fingerprint = TestFingerprint::of_part(&self.owner, &self.text, &bytes);
        self.sites.push(MutationSite {
            path: self.path.clone(),
            bytes,
            step: self.step.clone(),
            fingerprint,
            content,
        });
    }

    /// Adds an SQL clause of the current file. `compiled` is its form in the pipeline.
    pub(super) fn sql(
        &mut self,
        sql: &SpannedSql,
        compiled: &str,
        slot: SqlSlot,
        role: ClauseRole,
        bindings: &SqlBindings,
    ) {
        // The compiler ends the text in a cast with a line break.
        let compiled = compiled
            .find(&format!("({}\n)", sql.text))
            .map_or(0..compiled.len(), |at| at + 1..at + 1 + sql.text.len());
        let content = SiteContent::Sql {
            text: sql.text.clone(),
            slot,
            compiled,
            role,
            bindings: bindings.clone(),
        };
        self.add(sql.range.into(), content);
    }

    /// Adds a mutant that replaces a whole part of the current file.
    pub(super) fn add_replacement(
        &mut self,
        operator: &'static str,
        bytes: Range<usize>,
        replacement: &str,
        edit: PipelineEdit,
        is_equivalent: bool,
    ) {
        let change = SourceMutation {
            path: self.path.clone(),
            start: bytes.start,
            end: bytes.end,
            replacement: replacement.to_owned(),
            operator,
        };
        let content = SiteContent::Whole(SiteMutation {
            change,
            edit,
            is_equivalent,
        });
        self.add(bytes, content);
    }

    /// The range from the tag before a body to the end of the body.
    pub(super) fn with_tag(&self, tag: &str, body: impl Into<Range<usize>>) -> Range<usize> {
        let body = body.into();
        let start = self.text.get(..body.start).and_then(|text| text.rfind(tag));
        start.unwrap_or(body.start)..body.end
    }

    fn node(&mut self, at: usize, source: &PipelineSource<'_>, facts: &[RowFacts]) -> Option<()> {
        let pipeline = self.pipeline;
        let node = pipeline.nodes.get(at)?;
        let uses = match &node.kind {
            NodeKind::Source(_) => return None,
            NodeKind::Rows(rows) => &rows.uses,
            NodeKind::Query(query) => &query.uses,
        };

        let used;
        let body = match source {
            PipelineSource::Step(path, step) => {
                self.enter_step(path, step);
                uses.as_ref().map(|_| &step.body)?
            }
            PipelineSource::Scenario(scenario) => {
                let step = scenario
                    .steps
                    .iter()
                    .find(|step| step.view() == node.name)?;
                if uses.is_some() {
                    used =
                        pipelines::definition(self.lookup, &pipeline.origin.path, scenario, step)?;
                    let (path, definition) = &used;
                    self.arguments(at, step, path, definition, facts);
                    self.enter_step(path, definition);
                    &definition.body
                } else {
                    self.enter(
                        &pipeline.origin.path,
                        &format!("{}/{}", pipeline.slug, node.name),
                    );
                    &step.body
                }
            }
        };

        match &node.kind {
            NodeKind::Source(_) => {}
            NodeKind::Rows(rows) => self.rows(at, rows, body, facts.get(rows.input.index())?)?,
            NodeKind::Query(query) => {
                let Some(DoBlock {
                    action: StepAction::Query(sql),
                    ..
                }) = body.actions.first()
                else {
                    return None;
                };
                let typer = SqlTyper {
                    engine: self.engine,
                    bindings: &query.bindings,
                };
                let views = views(query, |at| facts.get(at).cloned())?;
                let result = query_result(typer, &query.sql, &views).unwrap_or_default();
                self.sql(
                    sql,
                    &query.sql,
                    SqlSlot::Query(at),
                    ClauseRole::Query(views),
                    &query.bindings,
                );
                self.promises(at, body, &query.then, query.on_fail, &result, typer);
            }
        }
        Some(())
    }

    fn rows(
        &mut self,
        node: usize,
        rows: &RowsNode,
        body: &StepBody,
        input: &RowFacts,
    ) -> Option<()> {
        let typer = SqlTyper {
            engine: self.engine,
            bindings: &rows.bindings,
        };
        let within = input.within(typer, rows)?;

        self.guards(node, rows, body, input, &within, typer)?;
        for (at, ((block, action), facts)) in body
            .actions
            .iter()
            .zip(&rows.actions)
            .zip(&within)
            .enumerate()
        {
            let whole = self.with_tag("@do", block.range);
            let skip = PipelineEdit::Skip(node, at);
            match (&block.action, action) {
                (StepAction::Assign(written), RowAction::Assign(compiled)) => {
                    for (number, ((target, sql), (column, compiled))) in
                        written.iter().zip(compiled).enumerate()
                    {
                        let slot = SqlSlot::Action(node, at, number);
                        // Later steps need a new column, so set it to null instead of removing it.
                        let (replacement, value) = match facts.schema.get(column) {
                            Some(_) => (target.value.as_str(), quote_name(column)),
                            None => ("null", cast_sql("null", &facts.typed(typer, compiled)?.ty)),
                        };
                        let is_same = facts
                            .form(typer, compiled)
                            .is_some_and(|form| Some(form) == facts.form(typer, &value));
                        self.add_replacement(
                            "drop-action",
                            sql.range.into(),
                            replacement,
                            PipelineEdit::Sql(slot, 0..compiled.len(), value),
                            is_same,
                        );
                        self.sql(
                            sql,
                            compiled,
                            slot,
                            ClauseRole::Value(facts.clone()),
                            typer.bindings,
                        );
                    }
                }
                (
                    StepAction::KeepWhere(sql) | StepAction::DropWhere(sql),
                    RowAction::KeepWhere(compiled) | RowAction::DropWhere(compiled),
                ) => {
                    let is_no_op = match action {
                        RowAction::KeepWhere(_) => facts.always(typer, compiled),
                        _ => facts.never_false(typer, &format!("not ({compiled}\n)")),
                    };
                    self.add_replacement("drop-action", whole, "", skip, is_no_op);
                    self.sql(
                        sql,
                        compiled,
                        SqlSlot::Action(node, at, 0),
                        ClauseRole::Filter(facts.clone()),
                        typer.bindings,
                    );
                }
                _ => {
                    let mutant = mutate(self.engine, self.pipeline, std::slice::from_ref(&skip));
                    let stays = |name: &str| {
                        within
                            .get(at + 1)
                            .is_some_and(|next| next.schema.get(name).is_some())
                    };
                    let is_no_op = !matches!(action, RowAction::Rename(_))
                        && facts.schema.names().all(|name| {
                            stays(name) || !is_seen_after(self.pipeline, node, at, name)
                        })
                        && mutant.is_some_and(|new| {
                            observable_columns(&new) == observable_columns(self.pipeline)
                        });
                    self.add_replacement("drop-action", whole, "", skip, is_no_op);
                }
            }
        }

        self.promises(node, body, &rows.then, rows.on_fail, within.last()?, typer);
        Some(())
    }

    /// Adds the sites of a step's `@when` clauses.
    fn guards(
        &mut self,
        node: usize,
        rows: &RowsNode,
        body: &StepBody,
        input: &RowFacts,
        within: &[RowFacts],
        typer: SqlTyper<'_>,
    ) -> Option<()> {
        let guards: Vec<String> = rows.when.iter().map(|guard| guard.sql.clone()).collect();
        for (at, (clause, guard)) in body.when.iter().zip(&rows.when).enumerate() {
            let others = AggregatedView::new(input.clone()).others(typer, &guards, at);
            let protects = others.len() + 1 < guards.len();
            let known = others
                .into_iter()
                .fold(input.clone(), |facts, other| facts.assuming(typer, other));

            // The guard's result is irrelevant for rows that the step would not change.
            let reads = input.typed(typer, &guard.sql)?.reads;
            let known = known.with_values_in(|name| {
                !protects
                    && reads.iter().any(|(read, _)| read == name)
                    && ignores_null(typer, rows, within, name)
            });
            let known = changes_value(typer, input, rows, body)
                .filter(|_| !protects)
                .into_iter()
                .fold(known, |known, sql| known.assuming_not_false(typer, &sql));

            let is_no_op = known.always(typer, &guard.sql);
            let edit = PipelineEdit::Sql(
                SqlSlot::Guard(node, at),
                0..guard.sql.len(),
                "true".to_owned(),
            );
            self.add_replacement(
                "drop-guard",
                self.with_tag("@when", clause.sql.range),
                "",
                edit,
                is_no_op,
            );
            self.sql(
                &clause.sql,
                &guard.sql,
                SqlSlot::Guard(node, at),
                ClauseRole::Filter(known),
                typer.bindings,
            );
        }
        Some(())
    }

    fn promises(
        &mut self,
        node: usize,
        body: &StepBody,
        compiled: &[RowCondition],
        on_fail: OnFail,
        facts: &RowFacts,
        typer: SqlTyper<'_>,
    ) {
        // Tests cannot observe warnings.
        for (at, (clause, promise)) in body
            .then
            .iter()
            .zip(compiled)
            .enumerate()
            .filter(|_| on_fail != OnFail::Warn)
        {
            self.promise(
                self.with_tag("@then", clause.sql.range),
                &clause.sql,
                &promise.sql,
                SqlSlot::Promise(node, at),
                facts,
                typer,
            );
        }
    }

    fn promise(
        &mut self,
        whole: Range<usize>,
        sql: &SpannedSql,
        compiled: &str,
        slot: SqlSlot,
        facts: &RowFacts,
        typer: SqlTyper<'_>,
    ) {
        self.add_replacement(
            "drop-check",
            whole,
            "",
            PipelineEdit::Sql(slot, 0..compiled.len(), "true".to_owned()),
            facts.never_false(typer, compiled),
        );
        self.sql(
            sql,
            compiled,
            slot,
            ClauseRole::Promise(facts.clone()),
            typer.bindings,
        );
    }

    /// The checks of `Then` lines, and the conditions and contracts of sinks.
    fn outputs(&mut self, scenario: &ScenarioDef, facts: &[RowFacts]) {
        let pipeline = self.pipeline;
        let typer = SqlTyper {
            engine: self.engine,
            bindings: &pipeline.variables,
        };
        self.enter(&pipeline.origin.path, &pipeline.slug);

        for (at, check) in pipeline.checks.iter().enumerate() {
            let written = scenario
                .checks
                .iter()
                .find(|written| u32::from(written.sql.range.start()) == check.origin.offset);
            let (Some(written), Some(facts)) = (written, facts.get(check.input.index())) else {
                continue;
            };
            let Range { start, end } = self.with_tag("`", written.sql.range);
            let closed = self
                .text
                .get(end..)
                .and_then(|text| text.find('`'))
                .map_or(end, |at| end + at + 1);
            self.promise(
                start..closed,
                &written.sql,
                &check.condition.sql,
                SqlSlot::Check(at),
                facts,
                typer,
            );
        }

        for (at, sink) in pipeline
            .sinks
            .iter()
            .enumerate()
            .filter(|(_, sink)| sink.route != RowRoute::Invalid)
        {
            let Some(mut facts) = facts.get(sink.input.index()).cloned() else {
                continue;
            };
            let written = scenario
                .sinks
                .iter()
                .zip(scenario.sink_names())
                .find(|(_, name)| *name == sink.name);
            if let (Some(SinkRoute::When(sql)), RowRoute::When(compiled)) =
                (written.map(|(written, _)| &written.route), &sink.route)
            {
                self.enter(&pipeline.origin.path, &pipeline.slug);
                self.sql(
                    sql,
                    compiled,
                    SqlSlot::Route(at),
                    ClauseRole::Filter(facts.clone()),
                    typer.bindings,
                );
                facts = facts.assuming(typer, compiled);
            }
            if let Some(binding) = &sink.contract {
                let checks = pipeline
                    .checks
                    .iter()
                    .filter(|check| check.input == sink.input);
                let facts = checks.fold(facts, |facts, check| {
                    facts.assuming_not_false(typer, &check.condition.sql)
                });
                self.contract(ContractHolder::Sink(at), &binding.contract, &facts);
            }
        }
    }
}

/// The column names of all sinks and queries. A sink's contract selects its columns anyway, but the
/// columns that a `select` sees can change its rows.
fn observable_columns(pipeline: &Pipeline) -> Vec<Vec<String>> {
    let queries = pipeline
        .nodes
        .iter()
        .filter(|node| matches!(node.kind, NodeKind::Query(_)));
    let written = pipeline.sinks.iter().map(|sink| {
        sink.columns
            .iter()
            .map(|column| column.name.clone())
            .collect()
    });
    written
        .chain(queries.map(|node| node.schema.names().map(str::to_owned).collect()))
        .collect()
}

/// Whether anything downstream could observe a column that the action removes. For example, a
/// guarded step keeps its old values.
fn is_seen_after(pipeline: &Pipeline, node: usize, action: usize, column: &str) -> bool {
    let makes = |action: &RowAction| match action {
        RowAction::Assign(assignments) => assignments.iter().any(|(target, _)| target == column),
        RowAction::Rename(pairs) => pairs.iter().any(|(_, new)| new == column),
        _ => false,
    };

    let in_steps = pipeline
        .nodes
        .iter()
        .enumerate()
        .skip(node)
        .any(|(at, later)| match &later.kind {
            NodeKind::Source(_) => false,
            NodeKind::Rows(rows) => rows
                .actions
                .iter()
                .skip(if at == node { action + 1 } else { 0 })
                .any(makes),
            NodeKind::Query(query) => {
                let tokens = TokenizedSql::new(&query.sql);
                (0..tokens.len()).any(|at| {
                    let is_star = tokens.key(at) == "*"
                        && tokens.before(at) != "("
                        && !tokens.follows_operand(at);
                    is_star
                        || tokens.key(at) == "natural"
                        || tokens
                            .name(at)
                            .is_some_and(|name| name.eq_ignore_ascii_case(column))
                })
            }
        });

    let contracts = pipeline
        .nodes
        .iter()
        .skip(node)
        .map(|later| &later.contract)
        .chain(pipeline.sinks.iter().map(|sink| &sink.contract));
    in_steps
        || contracts
            .flatten()
            .any(|binding| binding.contract.field(column).is_some())
}

/// For a step that only reassigns one column: the condition under which the value changes.
fn changes_value(
    typer: SqlTyper<'_>,
    input: &RowFacts,
    rows: &RowsNode,
    body: &StepBody,
) -> Option<String> {
    let (
        [RowAction::Assign(compiled)],
        [
            DoBlock {
                action: StepAction::Assign(written),
                ..
            },
        ],
    ) = (rows.actions.as_slice(), body.actions.as_slice())
    else {
        return None;
    };
    let ([(column, _)], [(_, value)]) = (compiled.as_slice(), written.as_slice()) else {
        return None;
    };

    let old = &input.schema.get(column)?.ty;
    let new = input.typed(typer, &value.text)?;
    let is_comparable = is_exact(old)
        && is_exact(&new.ty)
        && (*old == new.ty || (old.is_numeric() && new.ty.is_numeric()));
    (is_comparable && new.fallible.is_none() && rows.then.is_empty())
        .then(|| format!("{} <> ({}\n)", quote_name(column), value.text))
}

/// Whether a step leaves a row as it is if this column is null. `within` has the facts before each
/// action, and after the last one.
fn ignores_null(typer: SqlTyper<'_>, rows: &RowsNode, within: &[RowFacts], column: &str) -> bool {
    let (Some(input), Some(output)) = (within.first(), within.last()) else {
        return false;
    };

    // Whether a condition is neither true nor an error while these columns are null.
    let needs_value = |facts: &RowFacts, condition: &str, nulls: &[&str]| {
        RowFacts::of_types(&facts.schema)
            .typed(typer, condition)
            .is_some_and(|typed| {
                let is_null = |name: &String| nulls.contains(&name.as_str());
                typed.proves_not_null.iter().any(is_null)
                    && (typed.fails_with.iter().all(is_null)
                        || is_one_operation(condition, &typed.fails_with, is_null))
            })
    };

    let mut nulls = vec![column];
    for (action, facts) in rows.actions.iter().zip(within) {
        let RowAction::Assign(assignments) = action else {
            return false;
        };
        let keeps_null = |(target, sql): &(String, String)| {
            (target == column || input.schema.get(target).is_none())
                && needs_value(facts, &format!("({sql}\n) is not null"), &nulls)
        };
        if !assignments.iter().all(keeps_null) {
            return false;
        }
        nulls.extend(assignments.iter().map(|(target, _)| target.as_str()));
    }

    rows.then
        .iter()
        .all(|promise| needs_value(output, &format!("not ({}\n)", promise.sql), &nulls))
}

/// Whether two columns occur only in one operation such as `(a * b)`. It cannot fail if one of them
/// is null.
fn is_one_operation(sql: &str, columns: &[String], is_null: impl Fn(&String) -> bool) -> bool {
    let tokens = TokenizedSql::new(sql);
    let uses: Vec<usize> = (0..tokens.len())
        .filter(|at| {
            columns
                .iter()
                .any(|column| tokens.name(*at) == Some(column.as_str()))
        })
        .collect();
    columns.len() == 2
        && columns.iter().any(is_null)
        && matches!(
            uses.as_slice(),
            [first, second]
                if *second == first + 2 && tokens.around(*first, &[]) == (*first..second + 1)
        )
}
