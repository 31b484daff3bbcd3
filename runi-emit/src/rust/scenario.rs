//! The module of a scenario: its sources, steps, sinks and assertions, from top to bottom.

use super::code::{self, RustCode, comment, text, texts};
use super::contracts::{ContractFunctions, policy};
use super::sinks::format;
use super::sql::{self, expression};
use crate::gaps::GapCollector;
use crate::quote::one_line;
use crate::{EmitGap, EmitResult, Unsupported, append_omission, check_source, nullable_schema};
use runi_model::contract::OnFail;
use runi_model::ir::{
    NodeId, NodeKind, Pipeline, PipelineNode, QueryNode, RowAction, RowCondition, RowsNode,
    SourceNode, WriteMode,
};
use runi_model::schema::{Column, Schema};
use runi_model::sql::SqlBindings;
use runi_model::types::DataType;
use runi_sql::resolved::{resolve_assertion, resolve_expr, resolve_query};
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct ScenarioModule {
    pub(super) slug: String,
    pub(super) text: String,
    /// The environment variable with the key for masks.
    pub(super) key_variable: Option<String>,
}

/// The last view of a node, which has the rows that satisfy all of its rules.
#[derive(Clone)]
pub(super) struct NodeView {
    pub(super) name: String,
    pub(super) schema: Schema,
}

pub(super) struct ScenarioWriter<'a> {
    pub(super) pipeline: &'a Pipeline,
    pub(super) contracts: &'a mut ContractFunctions,
    pub(super) body: String,
    pub(super) key_variable: Option<String>,
    pub(super) gaps: GapCollector<'a>,
    views: BTreeMap<NodeId, NodeView>,
}

pub(super) fn write(
    pipeline: &Pipeline,
    contracts: &mut ContractFunctions,
) -> Result<(ScenarioModule, Vec<EmitGap>), EmitGap> {
    let gaps = GapCollector::new("crate", &pipeline.origin);
    let mut writer = ScenarioWriter {
        pipeline,
        contracts,
        body: String::new(),
        key_variable: None,
        gaps,
        views: BTreeMap::new(),
    };

    let written = writer.pipeline();
    let gaps = writer.gaps.finish(pipeline, written)?;

    let title = one_line(&crate::title(pipeline));
    let omissions: BTreeSet<String> = pipeline
        .sinks
        .iter()
        .filter(|sink| sink.mode == WriteMode::Append)
        .map(|sink| append_omission(pipeline, sink))
        .map(|omission| format!("//!\n//! It leaves out {omission}.\n"))
        .collect();
    let omissions: String = omissions.into_iter().collect();
    let text = format!(
        "//! {title}\n{omissions}\n\
         use crate::contracts;\n\
         use support::*;\n\n\
         pub fn run(run: &mut Run) -> Result<()> {{\n\
         {}    Ok(())\n\
         }}\n",
        writer.body
    );
    Ok((
        ScenarioModule {
            slug: pipeline.slug.clone(),
            text,
            key_variable: writer.key_variable,
        },
        gaps,
    ))
}

impl ScenarioWriter<'_> {
    fn pipeline(&mut self) -> EmitResult<()> {
        let pipeline = self.pipeline;
        self.call("run.title", vec![text(&pipeline.scenario)]);
        if pipeline.raw_quarantine {
            self.call("run.quarantine_raw_rows", Vec::new());
        }

        self.sources()?;
        for node in &pipeline.nodes {
            self.gaps.set_origin(&node.origin);
            let view = match &node.kind {
                NodeKind::Source(_) => continue,
                NodeKind::Rows(step) => {
                    self.heading(node, "Step", step.uses.as_deref());
                    self.rows(node.name.clone(), &self.view(step.input)?, step)?
                }
                NodeKind::Query(query) => self.query(node, query)?,
            };
            let view = self.validated(node, view)?;
            self.views.insert(node.id, view);
        }

        self.sinks()?;
        self.assertions()?;
        self.gaps.report_run_omissions(
            pipeline,
            &[(
                pipeline.during.is_some(),
                "the other intervals of `@interval`",
            )],
        );
        Ok(())
    }

    pub(super) fn call(&mut self, function: &str, arguments: Vec<RustCode>) {
        self.body += &RustCode::call(function, arguments).statement(";");
    }

    /// A call that can fail.
    pub(super) fn try_call(&mut self, function: &str, arguments: Vec<RustCode>) {
        self.body += &RustCode::call(function, arguments).statement("?;");
    }

    pub(super) fn section(&mut self, title: &str) {
        self.body += &format!("\n{}", comment(title));
    }

    fn heading(&mut self, node: &PipelineNode, kind: &str, uses: Option<&str>) {
        let uses = uses
            .filter(|uses| *uses != node.name)
            .map(|uses| format!(": {uses}"))
            .unwrap_or_default();
        self.section(&format!("{kind} {}{uses}", node.name));
        let others: Vec<&str> = node
            .schema
            .names()
            .filter(|name| !node.sensitive.iter().any(|own| own == name))
            .collect();
        if others.len() < node.sensitive.len() {
            self.call(
                "run.sensitive_except",
                vec![text(&node.name), texts(others)],
            );
        } else if !node.sensitive.is_empty() {
            self.call(
                "run.sensitive",
                vec![text(&node.name), texts(&node.sensitive)],
            );
        }
    }

    pub(super) fn view(&self, id: NodeId) -> EmitResult<NodeView> {
        self.views.get(&id).cloned().ok_or_else(|| {
            Unsupported::new(format!(
                "the order in which `{}` is read",
                self.pipeline.node_name(id)
            ))
        })
    }

    /// Reads each source after those that it refers to.
    fn sources(&mut self) -> EmitResult<()> {
        let mut open: Vec<(&PipelineNode, &SourceNode)> = self.pipeline.sources().collect();
        while let Some((first, _)) = open.first() {
            self.gaps.set_origin(&first.origin);
            let is_open = |name: &str| {
                open.iter()
                    .flat_map(|(_, source)| &source.contract)
                    .any(|binding| binding.contract.name == name)
            };
            let is_ready = |(_, source): &(&PipelineNode, &SourceNode)| {
                !source
                    .contract
                    .iter()
                    .flat_map(|binding| &binding.contract.references)
                    .any(|reference| is_open(&reference.contract))
            };

            let ready = open
                .iter()
                .position(is_ready)
                .ok_or(Unsupported::new("`@references` of a source to itself"))?;
            let (node, source) = open.remove(ready);
            self.gaps.set_origin(&node.origin);
            self.source(node, source)?;
        }

        Ok(())
    }

    fn source(&mut self, node: &PipelineNode, source: &SourceNode) -> EmitResult<()> {
        check_source(self.pipeline, source)?;
        if node.schema.columns.is_empty() {
            return Err(Unsupported::new("the columns of this source"));
        }

        self.heading(node, "Source", None);
        let format = format(&source.location, &mut self.body)?;
        let new = RustCode::call(
            "Source::new",
            vec![text(&node.name), text(&source.location.path), format],
        );
        self.body += &new.binding(
            if source.previous {
                "mut source"
            } else {
                "source"
            },
            ";",
        );
        if source.previous {
            self.call("source.may_be_missing", Vec::new());
        }

        let function = match &source.contract {
            Some(binding) => self.contracts.contract_call(binding, None)?,
            None => self.contracts.columns(&node.name, &node.schema)?,
        };
        self.try_call(
            "run.read",
            vec!["&source".into(), format!("&{function}").into()],
        );
        if let Some(binding) = &source.contract {
            self.gaps.report_source_omissions(&binding.contract);
        }

        self.views.insert(
            node.id,
            NodeView {
                name: node.name.clone(),
                schema: node.schema.clone(),
            },
        );
        Ok(())
    }

    fn validated(&mut self, node: &PipelineNode, view: NodeView) -> EmitResult<NodeView> {
        let Some(binding) = &node.contract else {
            return Ok(view);
        };
        let name = format!("{}:contract", node.name);
        let contract = self.contracts.contract_call(binding, Some(&view.schema))?;
        self.try_call(
            "run.validate",
            vec![text(&name), text(&view.name), format!("&{contract}").into()],
        );
        Ok(NodeView { name, ..view })
    }

    fn query(&mut self, node: &PipelineNode, query: &QueryNode) -> EmitResult<NodeView> {
        self.heading(node, "Step", query.uses.as_deref());
        let (mut schemas, mut views) = (Vec::new(), Vec::new());
        for (called, id) in &query.views {
            let NodeView { name, schema } = self.view(*id)?;
            schemas.push((called.clone(), schema));
            views.push((called.clone(), name));
        }

        let relation = resolve_query(query, &schemas)?;
        let names: Vec<String> = node.schema.names().map(str::to_owned).collect();
        self.try_call(
            "run.select",
            vec![
                text(&node.name),
                code::query(&sql::query(&relation, &names, &views)?),
            ],
        );

        let schema = nullable_schema(
            node.schema
                .names()
                .zip(relation.columns.iter().map(|(_, ty)| ty)),
        );
        let view = NodeView {
            name: node.name.clone(),
            schema,
        };
        self.checked(
            view,
            &format!("{}:then", node.name),
            query.then.clone(),
            query.on_fail,
            &query.bindings,
        )
    }

    /// Adds a step that only checks conditions, if there are any.
    pub(super) fn checked(
        &mut self,
        view: NodeView,
        stage: &str,
        then: Vec<RowCondition>,
        on_fail: OnFail,
        bindings: &SqlBindings,
    ) -> EmitResult<NodeView> {
        let step = crate::conditions(then, on_fail, bindings);
        if step.then.is_empty() {
            Ok(view)
        } else {
            self.rows(stage.to_owned(), &view, &step)
        }
    }

    fn rows(&mut self, name: String, input: &NodeView, step: &RowsNode) -> EmitResult<NodeView> {
        let mut schema = input.schema.clone();
        let is_empty = step.when.is_empty() && step.actions.is_empty() && step.then.is_empty();
        let begin = RustCode::call(
            "run.step",
            vec![text(&name), text(&input.name), policy(step.on_fail)],
        );
        self.body += &begin.binding(if is_empty { "step" } else { "mut step" }, "?;");

        let condition = |sql: &str, schema: &Schema| {
            expression(sql, schema, &step.bindings, Some(&DataType::Boolean))
                .map(|(sql, _)| text(&sql))
        };

        for guard in &step.when {
            if guard.title != guard.sql {
                self.body += &comment(&format!("When {}", guard.title));
            }
            self.try_call("step.when", vec![condition(&guard.sql, &schema)?]);
        }

        for action in &step.actions {
            match action {
                RowAction::Assign(assignments) => self.assign(&mut schema, assignments, step)?,
                RowAction::Rename(pairs) => {
                    for column in &mut schema.columns {
                        if let Some((_, new)) = pairs.iter().find(|(old, _)| *old == column.name) {
                            column.name.clone_from(new);
                        }
                    }
                    let pairs = pairs
                        .iter()
                        .map(|(old, new)| RustCode::tuple(vec![text(old), text(new)]));
                    self.try_call("step.rename", vec![RustCode::list(pairs.collect())]);
                }
                RowAction::DropColumns(dropped) => {
                    schema
                        .columns
                        .retain(|column| !dropped.contains(&column.name));
                    self.try_call("step.drop_columns", vec![texts(dropped)]);
                }
                RowAction::KeepColumns(kept) => {
                    schema.columns = kept
                        .iter()
                        .filter_map(|column| schema.get(column))
                        .cloned()
                        .collect();
                    self.try_call("step.keep_columns", vec![texts(schema.names())]);
                }
                RowAction::DropWhere(sql) => {
                    self.try_call("step.drop_where", vec![condition(sql, &schema)?])
                }
                RowAction::KeepWhere(sql) => {
                    self.try_call("step.keep_where", vec![condition(sql, &schema)?])
                }
            }
        }

        for then in &step.then {
            self.try_call(
                "step.then",
                vec![text(&then.title), condition(&then.sql, &schema)?],
            );
        }

        self.try_call("step.finish", Vec::new());
        Ok(NodeView { name, schema })
    }

    fn assign(
        &mut self,
        schema: &mut Schema,
        assignments: &[(String, String)],
        step: &RowsNode,
    ) -> EmitResult<()> {
        let (before, mut pairs) = (schema.clone(), Vec::new());
        for (column, sql) in assignments {
            // The other rows keep their values, so the column keeps its type. The same holds for
            // `null`, which has no type.
            let keeps_type = !step.when.is_empty()
                || resolve_expr(sql, &before, &step.bindings)?.ty == DataType::Null;
            let wanted = before
                .get(column)
                .map(|old| &old.ty)
                .filter(|ty| keeps_type && **ty != DataType::Null);
            let (sql, ty) = expression(sql, &before, &step.bindings, wanted)?;
            pairs.push(vec![text(column), text(&sql)]);
            match schema.columns.iter_mut().find(|old| old.name == *column) {
                Some(old) => (old.ty, old.nullable) = (ty, true),
                None => schema.columns.push(Column {
                    name: column.clone(),
                    ty,
                    nullable: true,
                }),
            }
        }

        match pairs.as_slice() {
            [pair] => self.try_call("step.set", pair.clone()),
            _ => self.try_call(
                "step.set_together",
                vec![RustCode::list(
                    pairs.into_iter().map(RustCode::tuple).collect(),
                )],
            ),
        }
        Ok(())
    }

    fn assertions(&mut self) -> EmitResult<()> {
        let pipeline = self.pipeline;
        if !pipeline.quality.is_empty() || !pipeline.asserts.is_empty() {
            self.section("No output changes unless these hold.");
        }

        for quality in &pipeline.quality {
            for source in pipeline.nodes.iter().filter(|node| {
                quality
                    .of
                    .map_or(matches!(node.kind, NodeKind::Source(_)), |id| id == node.id)
            }) {
                if let Some(limit) = quality.max_invalid {
                    self.body += &comment(&format!("At most {limit}"));
                    self.try_call(
                        "run.max_invalid",
                        vec![text(&source.name), limit.ppm.to_string().into()],
                    );
                }
                if let Some(least) = quality.min_rows {
                    self.try_call(
                        "run.min_rows",
                        vec![text(&source.name), least.to_string().into()],
                    );
                }
            }
        }

        for assert in &pipeline.asserts {
            self.gaps.set_origin(&assert.origin);
            let (condition, counts) = resolve_assertion(&assert.condition.sql)?;
            let count = |(function, view): &(String, String)| {
                let node = pipeline
                    .nodes
                    .iter()
                    .find(|node| node.name == *view)
                    .ok_or_else(|| Unsupported::new(format!("the view `{view}`")))?;
                sql::name(&format!("{function}({})", self.view(node.id)?.name))
            };
            let condition = sql::over(
                &condition,
                &counts.iter().map(count).collect::<EmitResult<Vec<_>>>()?,
            )?;
            self.try_call(
                "run.assert",
                vec![text(&assert.condition.title), text(&condition)],
            );
        }

        Ok(())
    }
}
