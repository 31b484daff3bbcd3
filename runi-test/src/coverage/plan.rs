//! Lists the coverable items of a scenario or step, and instruments the pipeline to count their
//! rows.
//!
//! A *probe* is a leaf node that reads the same rows as a step. It computes the index of the branch
//! that each row takes, and has one `warn` condition per index. The run record then contains the
//! row count of each branch.

use super::branches::{self, BRANCH};
use super::{CoverageItem, CoverageKind};
use crate::capture::CapturedRun;
use crate::pipelines::{contracts_mut, definition};
use crate::suite::TestSuite;
use arrow::array::AsArray;
use runi_lang::ast::{ScenarioDef, SinkRoute, SpannedSql, StepAction, StepBody, StepDef};
use runi_lang::check::WorkspaceLookup;
use runi_model::contract::{ContractRule, OnFail};
use runi_model::ir::{
    NodeId, NodeKind, Pipeline, PipelineNode, QueryNode, RowAction, RowCondition, RowRoute,
    RowsNode,
};
use runi_model::name::slug;
use runi_model::schema::{Column, Schema};
use runi_model::sql::quote_name;
use runi_model::types::DataType;

/// Where to read an item's row count after a run.
#[derive(Debug, Clone)]
pub(super) enum CoverageCounter {
    /// The rows that reached a stage.
    Stage(String),
    /// The rows that violated a rule.
    Rule {
        stage: String,
        rule: String,
        title: String,
    },
    /// The rows that violated the condition at this index.
    Condition { stage: String, index: usize },
    /// The rows of a sink that have a value.
    Written {
        sink: String,
        column: String,
        value: String,
    },
    /// The item belongs to a step that is not in a pipeline.
    Unused,
    /// No probe can be written for this item of a stage.
    Impossible(String),
}

impl CoverageCounter {
    /// Reads the row count. Returns `None` if the run did not count the item.
    pub(super) fn read(&self, captured: &CapturedRun) -> Option<u64> {
        let find = |name: &String| {
            captured
                .record
                .stages
                .iter()
                .find(|stage| stage.name == *name)
        };

        match self {
            Self::Stage(name) => find(name).map(|stage| stage.rows_in.max(stage.passed)),
            Self::Rule { stage, rule, title } => Some(
                find(stage)?
                    .rules
                    .iter()
                    .filter(|count| count.rule == *rule && count.title == *title)
                    .map(|count| count.rows)
                    .sum(),
            ),
            Self::Condition { stage, index } => Some(find(stage)?.rules.get(*index)?.rows),
            Self::Written {
                sink,
                column,
                value,
            } => {
                let mut rows = 0;
                for batch in &captured.sinks.get(sink)?.1 {
                    let texts = arrow::compute::cast(
                        batch.column_by_name(column)?,
                        &arrow::datatypes::DataType::Utf8,
                    )
                    .ok()?;
                    rows += texts
                        .as_string_opt::<i32>()?
                        .iter()
                        .filter(|text| *text == Some(value.as_str()))
                        .count() as u64;
                }
                Some(rows)
            }
            Self::Unused | Self::Impossible(_) => None,
        }
    }

    /// Whether the item cannot be counted and no row reached its step.
    pub(super) fn is_unreached(&self, captured: &CapturedRun) -> bool {
        matches!(self, Self::Impossible(stage) if Self::Stage(stage.clone()).read(captured) == Some(0))
    }
}

#[derive(Debug, Default)]
pub(super) struct CoveragePlan {
    pub(super) counters: Vec<(CoverageItem, CoverageCounter)>,
    /// The probe nodes. Their IDs are assigned in [`Self::instrumented`].
    probes: Vec<PipelineNode>,
    /// Extra rules that act as probes, each with the name of its contract.
    pub(super) rules: Vec<(String, ContractRule)>,
}

/// The body of a step, and the node that applies it.
#[derive(Clone, Copy)]
struct StepSite<'a> {
    path: &'a str,
    owner: &'a str,
    body: &'a StepBody,
    on_fail: OnFail,
    node: Option<(&'a Pipeline, &'a PipelineNode)>,
}

/// How many guards and actions of a step come before an expression.
#[derive(Clone, Copy)]
struct StepPosition {
    guards: usize,
    actions: usize,
}

/// Which probes to add to a pipeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProbeScope {
    All,
    /// Omits the probes that copy a `select`.
    RowLevel,
}

impl CoveragePlan {
    pub(super) fn of_scenario(
        suite: &TestSuite<'_>,
        lookup: &dyn WorkspaceLookup,
        pipeline: &Pipeline,
    ) -> Self {
        let mut plan = Self::default();
        let (path, owner) = (pipeline.origin.path.as_str(), pipeline.slug.as_str());
        let Some(feature) = suite.workspace.feature(path) else {
            return plan;
        };
        let Some(scenario) = feature
            .scenarios
            .iter()
            .find(|scenario| slug(&scenario.name.value) == owner)
        else {
            return plan;
        };

        for step in &scenario.steps {
            let Some(node) = pipeline.nodes.iter().find(|node| node.name == step.view()) else {
                continue;
            };
            plan.counters.push((
                CoverageItem::new(
                    path,
                    step.range.start(),
                    CoverageKind::Step,
                    owner,
                    step.view(),
                    "",
                ),
                CoverageCounter::Stage(node.name.clone()),
            ));
            let node = Some((pipeline, node));
            if !step.body.is_empty() {
                let on_fail = step
                    .on_fail
                    .as_ref()
                    .map_or(OnFail::default(), |on_fail| on_fail.value);
                plan.body(
                    suite,
                    StepSite {
                        path,
                        owner,
                        body: &step.body,
                        on_fail,
                        node,
                    },
                );
            } else if let Some((path, step)) = definition(lookup, path, scenario, step) {
                plan.reusable(suite, &path, &step, node);
            }
        }

        for sink in pipeline
            .sinks
            .iter()
            .filter(|sink| matches!(sink.route, RowRoute::When(_) | RowRoute::Otherwise))
        {
            let item = CoverageItem::new(
                path,
                sink.origin.offset,
                CoverageKind::Route,
                owner,
                &sink.name,
                "",
            );
            plan.counters
                .push((item, CoverageCounter::Stage(format!("sink:{}", sink.name))));
        }

        for node in &pipeline.nodes {
            for (index, check) in pipeline
                .checks
                .iter()
                .filter(|check| check.input == node.id)
                .enumerate()
            {
                let item = CoverageItem::new(
                    path,
                    check.origin.offset,
                    CoverageKind::Quarantine,
                    owner,
                    &check.condition.sql,
                    "",
                );
                plan.counters.push((
                    item,
                    CoverageCounter::Condition {
                        stage: format!("{}:checks", node.name),
                        index,
                    },
                ));
            }
        }

        plan.outputs(pipeline, scenario);
        plan.contracts(suite, lookup, pipeline);
        plan
    }

    /// Plans the coverage of a reusable step. `pipeline` belongs to one of its examples.
    pub(super) fn of_step(
        suite: &TestSuite<'_>,
        path: &str,
        step: &StepDef,
        pipeline: Option<&Pipeline>,
    ) -> Self {
        let mut plan = Self::default();
        let node = pipeline.and_then(|pipeline| {
            Some((
                pipeline,
                pipeline
                    .nodes
                    .iter()
                    .rfind(|node| node.name == step.name.value)?,
            ))
        });
        plan.reusable(suite, path, step, node);
        plan
    }

    /// The pipeline instrumented with its probes. Probes that copy a `select` are optional.
    pub(super) fn instrumented(&self, pipeline: &Pipeline, scope: ProbeScope) -> Pipeline {
        let mut instrumented = pipeline.clone();
        let probes = self
            .probes
            .iter()
            .filter(|probe| scope == ProbeScope::All || !matches!(probe.kind, NodeKind::Query(_)));
        let ids = (0..).skip(pipeline.nodes.len()).map(NodeId);
        instrumented
            .nodes
            .extend(probes.zip(ids).map(|(probe, id)| PipelineNode {
                id,
                ..probe.clone()
            }));
        for contract in contracts_mut(&mut instrumented) {
            let rules = self
                .rules
                .iter()
                .filter(|(name, _)| *name == contract.name)
                .map(|(_, rule)| rule.clone())
                .collect::<Vec<_>>();
            contract.rules.extend(rules);
        }
        instrumented
    }

    /// The branches in the checks of `Then` lines, and in the conditions of sinks.
    fn outputs(&mut self, pipeline: &Pipeline, scenario: &ScenarioDef) {
        let checks = pipeline.checks.iter().filter_map(|check| {
            let written = scenario
                .checks
                .iter()
                .find(|written| u32::from(written.sql.range.start()) == check.origin.offset)?;
            Some((&written.sql, check.input, Vec::new()))
        });

        let routes =
            scenario
                .sinks
                .iter()
                .zip(scenario.sink_names())
                .filter_map(|(written, name)| {
                    let SinkRoute::When(sql) = &written.route else {
                        return None;
                    };
                    let input = pipeline.sinks.iter().find(|sink| sink.name == name)?.input;
                    // A row that fails a check reaches no sink, and a row goes only to the first
                    // matching sink.
                    let checks = pipeline
                        .checks
                        .iter()
                        .filter(|check| check.input == input)
                        .map(|check| (&check.condition.sql, false));
                    let earlier = pipeline
                        .sinks
                        .iter()
                        .take_while(|sink| sink.name != name)
                        .filter(|sink| sink.input == input);
                    let earlier = earlier.filter_map(|sink| {
                        if let RowRoute::When(sql) = &sink.route {
                            Some((sql, true))
                        } else {
                            None
                        }
                    });
                    let passes = |(sql, leaves): (&String, bool)| RowCondition {
                        title: String::new(),
                        sql: format!("({sql}\n) is not {leaves}"),
                    };
                    Some((sql, input, checks.chain(earlier).map(passes).collect()))
                });

        for (sql, input, when) in checks.chain(routes) {
            let Some(node) = pipeline.nodes.get(input.index()) else {
                continue;
            };
            let (bindings, actions, then) = (pipeline.variables.clone(), Vec::new(), Vec::new());
            let rows = RowsNode {
                input,
                uses: None,
                bindings,
                when,
                actions,
                then,
                on_fail: OnFail::Warn,
            };
            for case in branches::find(&sql.text) {
                self.row_probe(
                    node,
                    rows.clone(),
                    case.taken.clone(),
                    branch_items(&pipeline.origin.path, &pipeline.slug, sql, &case),
                );
            }
        }
    }

    /// The branches in a `@then`.
    fn promise(&mut self, site: StepSite<'_>, sql: &SpannedSql) {
        let Some((
            _,
            node @ PipelineNode {
                kind: NodeKind::Query(query),
                ..
            },
        )) = site.node
        else {
            return self.cases(
                site,
                StepPosition {
                    guards: site.body.when.len(),
                    actions: site.body.actions.len(),
                },
                sql,
            );
        };

        for case in branches::find(&sql.text) {
            let query = QueryNode {
                then: conditions(&case.taken, case.branches.len()),
                on_fail: OnFail::Warn,
                ..query.clone()
            };
            self.probe(
                PipelineNode {
                    kind: NodeKind::Query(query),
                    ..node.clone()
                },
                branch_items(site.path, site.owner, sql, &case),
            );
        }
    }

    fn reusable(
        &mut self,
        suite: &TestSuite<'_>,
        path: &str,
        step: &StepDef,
        node: Option<(&Pipeline, &PipelineNode)>,
    ) {
        let owner = &step.display_name();
        let counter = node.map_or(CoverageCounter::Unused, |(_, node)| {
            CoverageCounter::Stage(node.name.clone())
        });
        self.counters.push((
            CoverageItem::new(
                path,
                step.name.range.start(),
                CoverageKind::Step,
                owner,
                owner,
                "",
            ),
            counter,
        ));

        let on_fail = step
            .on_fail
            .as_ref()
            .map_or(OnFail::default(), |on_fail| on_fail.value);
        self.body(
            suite,
            StepSite {
                path,
                owner,
                body: &step.body,
                on_fail,
                node,
            },
        );
    }

    fn body(&mut self, suite: &TestSuite<'_>, site: StepSite<'_>) {
        let StepBody {
            when,
            then,
            actions,
        } = site.body;

        for (guards, guard) in when.iter().enumerate() {
            self.condition(
                site,
                StepPosition { guards, actions: 0 },
                &guard.sql,
                CoverageKind::Guard,
                ["true", "false"],
            );
        }

        for (actions, block) in actions.iter().enumerate() {
            let at = StepPosition {
                guards: when.len(),
                actions,
            };
            match &block.action {
                StepAction::Assign(assignments) => assignments
                    .iter()
                    .for_each(|(_, sql)| self.cases(site, at, sql)),
                StepAction::KeepWhere(sql) => {
                    self.condition(site, at, sql, CoverageKind::Filter, ["kept", "dropped"])
                }
                StepAction::DropWhere(sql) => {
                    self.condition(site, at, sql, CoverageKind::Filter, ["dropped", "kept"])
                }
                StepAction::Query(sql) => self.select(suite, site, sql),
                StepAction::Rename(_)
                | StepAction::DropColumns(_)
                | StepAction::KeepColumns(_)
                | StepAction::Broken => {}
            }
        }

        then.iter()
            .for_each(|condition| self.promise(site, &condition.sql));
        // A test cannot expect that the run fails.
        for (index, condition) in then
            .iter()
            .enumerate()
            .filter(|_| site.on_fail != OnFail::Fail)
        {
            let kind = if site.on_fail == OnFail::Warn {
                CoverageKind::Rule
            } else {
                CoverageKind::Quarantine
            };
            let counter = site.node.map_or(CoverageCounter::Unused, |(_, node)| {
                CoverageCounter::Condition {
                    stage: stage_of_conditions(node),
                    index,
                }
            });
            self.counters.push((
                CoverageItem::new(
                    site.path,
                    condition.sql.range.start(),
                    kind,
                    site.owner,
                    &condition.sql.text,
                    "",
                ),
                counter,
            ));
        }
    }

    /// Adds the items of a condition. `outcomes` labels its true and its not-true case.
    fn condition(
        &mut self,
        site: StepSite<'_>,
        at: StepPosition,
        sql: &SpannedSql,
        kind: CoverageKind,
        outcomes: [&str; 2],
    ) {
        let items = outcomes.map(|outcome| {
            CoverageItem::new(
                site.path,
                sql.range.start(),
                kind,
                site.owner,
                &sql.text,
                outcome,
            )
        });

        self.in_step(
            site,
            at,
            format!("case when ({}\n) then 0 else 1 end", sql.text),
            items.into(),
        );
        self.cases(site, at, sql);
    }

    fn cases(&mut self, site: StepSite<'_>, at: StepPosition, sql: &SpannedSql) {
        for case in branches::find(&sql.text) {
            self.in_step(
                site,
                at,
                case.taken.clone(),
                branch_items(site.path, site.owner, sql, &case),
            );
        }
    }

    /// Counts the rows at a position of a row-level step by the value of `taken`, which is an index
    /// of `items`.
    fn in_step(
        &mut self,
        site: StepSite<'_>,
        at: StepPosition,
        taken: String,
        items: Vec<CoverageItem>,
    ) {
        let Some((
            _,
            node @ PipelineNode {
                kind: NodeKind::Rows(rows),
                ..
            },
        )) = site.node
        else {
            return self.counters.extend(
                items
                    .into_iter()
                    .map(|item| (item, CoverageCounter::Unused)),
            );
        };

        let when = rows.when.iter().take(at.guards).cloned().collect();
        let actions = rows.actions.iter().take(at.actions).cloned().collect();
        self.row_probe(
            node,
            RowsNode {
                when,
                actions,
                ..rows.clone()
            },
            taken,
            items,
        );
    }

    /// Counts the rows after `before` by the value of `taken`, which is an index of `items`.
    pub(super) fn row_probe(
        &mut self,
        near: &PipelineNode,
        mut before: RowsNode,
        taken: String,
        items: Vec<CoverageItem>,
    ) {
        before
            .actions
            .push(RowAction::Assign(vec![(BRANCH.to_owned(), taken)]));
        let rows = RowsNode {
            then: conditions(&quote_name(BRANCH), items.len()),
            on_fail: OnFail::Warn,
            ..before
        };
        self.probe(
            PipelineNode {
                kind: NodeKind::Rows(rows),
                ..near.clone()
            },
            items,
        );
    }

    fn select(&mut self, suite: &TestSuite<'_>, site: StepSite<'_>, sql: &SpannedSql) {
        for case in branches::find(&sql.text) {
            let items = branch_items(site.path, site.owner, sql, &case);
            let Some((
                pipeline,
                node @ PipelineNode {
                    kind: NodeKind::Query(query),
                    ..
                },
            )) = site.node
            else {
                self.counters.extend(
                    items
                        .into_iter()
                        .map(|item| (item, CoverageCounter::Unused)),
                );
                continue;
            };

            let view = |(name, id): &(String, NodeId)| {
                Some((name.clone(), pipeline.nodes.get(id.index())?.schema.clone()))
            };
            let views: Vec<(String, Schema)> = query.views.iter().filter_map(view).collect();
            let Some(sql) = case
                .queries
                .into_iter()
                .find(|sql| suite.engine.query(sql, &views, &query.bindings).is_ok())
            else {
                self.counters.extend(
                    items
                        .into_iter()
                        .map(|item| (item, CoverageCounter::Impossible(node.name.clone()))),
                );
                continue;
            };

            let then = conditions(&quote_name(BRANCH), items.len());
            let query = QueryNode {
                sql,
                then,
                on_fail: OnFail::Warn,
                min_group: None,
                ..query.clone()
            };
            let schema = Schema {
                columns: vec![Column {
                    name: BRANCH.to_owned(),
                    ty: DataType::Int64,
                    nullable: true,
                }],
            };
            self.probe(
                PipelineNode {
                    kind: NodeKind::Query(query),
                    schema,
                    sensitive: Vec::new(),
                    ..node.clone()
                },
                items,
            );
        }
    }

    fn probe(&mut self, node: PipelineNode, items: Vec<CoverageItem>) {
        let node = PipelineNode {
            name: format!("#probe{}", self.probes.len()),
            contract: None,
            ..node
        };
        let stage = stage_of_conditions(&node);
        self.counters
            .extend(items.into_iter().enumerate().map(|(index, item)| {
                (
                    item,
                    CoverageCounter::Condition {
                        stage: stage.clone(),
                        index,
                    },
                )
            }));
        self.probes.push(node);
    }
}

/// One condition per branch, violated by exactly the rows that take it. `taken` evaluates to the
/// branch index.
pub(super) fn conditions(taken: &str, branches: usize) -> Vec<RowCondition> {
    (0..branches)
        .map(|index| RowCondition {
            title: index.to_string(),
            sql: format!("({taken}) is distinct from {index}"),
        })
        .collect()
}

fn stage_of_conditions(node: &PipelineNode) -> String {
    if matches!(node.kind, NodeKind::Query(_)) {
        format!("{}:then", node.name)
    } else {
        node.name.clone()
    }
}

pub(super) fn branch_items(
    path: &str,
    owner: &str,
    sql: &SpannedSql,
    case: &branches::CaseExpression,
) -> Vec<CoverageItem> {
    let offset = |within: usize| {
        u32::from(sql.range.start()).saturating_add(u32::try_from(within).unwrap_or(u32::MAX))
    };
    case.branches
        .iter()
        .map(|(within, text)| {
            CoverageItem::new(path, offset(*within), CoverageKind::Case, owner, text, "")
        })
        .collect()
}
