//! Steps. Each guard and each action of a row-level step is a layer of its query.

use super::rules::StageChecks;
use super::{LayerKind, LayeredQuery, PipelineLowering, ScriptRelation, TranslatedExpr};
use crate::EmitResult;
use crate::dialect::ROW;
use crate::quote::{self, item, name};
use crate::translate::{TranslationScope, TranslationState, bare};
use runi_model::contract::OnFail;
use runi_model::ir::{
    NodeId, NodeKind, PipelineNode, QueryNode, RowAction, RowCondition, RowsNode,
};
use runi_model::schema::{Column, Schema};
use runi_model::sql::SqlBindings;
use runi_model::types::DataType;
use runi_sql::resolved::{resolve_expr, resolve_query};

/// Whether the row has passed the guards, and no expression has failed for it.
const CHOSEN: &str = "runi:chosen";
/// Whether an expression could not be evaluated for the row.
const FAILED: &str = "runi:failed";
/// The row before the step, for the quarantine.
const BEFORE: &str = "runi:before";

/// A row-level step between two of its actions.
struct RowStepState {
    layers: LayeredQuery,
    schema: Schema,
    /// The internal columns that the script has added.
    internal_columns: Vec<&'static str>,
}

impl RowStepState {
    fn has(&self, column: &str) -> bool {
        self.internal_columns.contains(&column)
    }

    fn columns(&self) -> Vec<String> {
        self.internal_columns
            .iter()
            .copied()
            .chain(self.schema.names())
            .map(name)
            .collect()
    }

    /// Adds a layer in which some columns have new values.
    fn set(&mut self, values: &[(&str, String)], kind: LayerKind) {
        let value = |column: &str| {
            values
                .iter()
                .find(|(target, _)| *target == column)
                .map_or_else(|| name(column), |(_, sql)| sql.clone())
        };
        let items: Vec<String> = self
            .internal_columns
            .iter()
            .copied()
            .chain(self.schema.names())
            .map(|column| item(&value(column), column))
            .collect();
        self.layers
            .push(&quote::select(&items, &self.layers.from), kind);
    }

    fn add(&mut self, column: &'static str) {
        if !self.has(column) {
            self.internal_columns.push(column);
        }
    }

    /// Evaluates `sql` only in the chosen rows.
    fn if_chosen(&self, sql: &str, otherwise: &str) -> String {
        if self.has(CHOSEN) {
            format!(
                "case when {} then {} else {otherwise} end",
                name(CHOSEN),
                bare(sql)
            )
        } else {
            sql.to_owned()
        }
    }

    /// Marks the rows in which one of the values fails, so that no later layer evaluates anything
    /// in them.
    fn guard<'v>(&mut self, values: impl IntoIterator<Item = &'v TranslatedExpr>) {
        let fails: Vec<&str> = values
            .into_iter()
            .filter_map(|value| value.fails.as_deref())
            .collect();
        if fails.is_empty() {
            return;
        }
        let earlier = if self.has(FAILED) {
            name(FAILED)
        } else {
            "false".to_owned()
        };
        let failed = self.if_chosen(&format!("({})", fails.join(" or ")), &earlier);
        self.add(FAILED);
        self.set(&[(FAILED, failed)], LayerKind::Materialized);
        self.choose(&format!("(not {})", name(FAILED)));
    }

    fn choose(&mut self, condition: &str) {
        let chosen = self.if_chosen(&format!("({condition} is true)"), "false");
        self.add(CHOSEN);
        self.set(&[(CHOSEN, chosen)], LayerKind::Inline);
    }
}

impl PipelineLowering<'_> {
    pub(super) fn step(&mut self, node: &PipelineNode) -> EmitResult<()> {
        let view = if node.contract.is_some() {
            format!("{}:unchecked", node.name)
        } else {
            node.name.clone()
        };

        let mut rows = match &node.kind {
            NodeKind::Rows(step) => {
                self.comment(format!(
                    "Step {}{}",
                    node.name,
                    step.uses
                        .as_ref()
                        .map(|uses| format!(": {uses}"))
                        .unwrap_or_default()
                ));
                let before = self
                    .pipeline
                    .nodes
                    .get(step.input.index())
                    .map(|input| input.sensitive.as_slice())
                    .unwrap_or_default();
                self.rows(
                    &node.name,
                    view,
                    step,
                    &self.node(step.input)?,
                    &[&node.sensitive, before].concat(),
                )?
            }
            NodeKind::Query(query) => self.query(node, view, query)?,
            NodeKind::Source(_) => return Ok(()),
        };

        if let Some(binding) = &node.contract {
            self.comment(format!(
                "The contract {} of {}",
                binding.contract.name, node.name
            ));
            let mut checks = StageChecks::default();
            self.contract(&mut checks, &binding.contract, &rows, &[])?;
            let query = checks.query(
                LayeredQuery::on(&rows.name),
                rows.columns(),
                rows.source.is_some(),
            );
            let record = self.quarantine_record(&rows.schema, &node.sensitive);
            rows = self.enforce_rules(
                &format!("{}:contract", node.name),
                query,
                &checks.rules,
                ScriptRelation {
                    name: node.name.clone(),
                    ..rows
                },
                &record,
                &[],
            );
        }

        self.nodes.insert(node.id, rows);
        Ok(())
    }

    fn query(
        &mut self,
        node: &PipelineNode,
        view: String,
        query: &QueryNode,
    ) -> EmitResult<ScriptRelation> {
        self.comment(format!("Step {}", node.name));
        let (mut schemas, mut views) = (Vec::new(), Vec::new());
        for (called, id) in &query.views {
            let rows = self.node(*id)?;
            schemas.push((called.clone(), rows.schema));
            views.push((called.clone(), rows.name));
        }

        let relation = resolve_query(query, &schemas)?;
        let seen = TranslationState::default();
        let schema = nullable_schema(
            node.schema
                .names()
                .zip(relation.columns.iter().map(|(_, ty)| ty)),
        );
        self.check_columns(&schema)?;
        let names: Vec<String> = schema.names().map(str::to_owned).collect();
        let sql = TranslationScope {
            views: &views,
            ..TranslationScope::new(self.dialect, &[], &seen)
        }
        .query(&relation, &names)?;

        if query.then.is_empty() {
            return Ok(ScriptRelation {
                name: self.view(&view, sql),
                schema,
                source: None,
            });
        }

        let rows = ScriptRelation {
            name: self.view(&format!("{}:select", node.name), sql),
            schema,
            source: None,
        };
        let step = conditions(query.then.clone(), query.on_fail, &query.bindings);
        self.rows(
            &format!("{}:then", node.name),
            view,
            &step,
            &rows,
            &node.sensitive,
        )
    }

    /// Lowers a row-level step to the view with the plain name `view`.
    pub(super) fn rows(
        &mut self,
        stage: &str,
        view: String,
        step: &RowsNode,
        input: &ScriptRelation,
        sensitive: &[String],
    ) -> EmitResult<ScriptRelation> {
        let mut state = RowStepState {
            layers: LayeredQuery::on(&input.name),
            schema: input.schema.clone(),
            internal_columns: input.source.map(|_| ROW).into_iter().collect(),
        };
        let reads_values = !step.when.is_empty() || !step.actions.is_empty();
        if input.source.is_none() && reads_values {
            state.add(BEFORE);
            state.set(
                &[(BEFORE, self.quarantine_record(&input.schema, sensitive))],
                LayerKind::Inline,
            );
        }

        for guard in &step.when {
            let value = self.value(
                &guard.sql,
                &state.schema,
                &step.bindings,
                Some(&DataType::Boolean),
            )?;
            self.comment(format!("  when: {}", guard.title));
            state.guard([&value]);
            state.choose(&value.sql);
        }

        for action in &step.actions {
            self.action(&mut state, action, step)?;
        }

        let mut checks = StageChecks::default();
        if state.has(FAILED) {
            // A row that cannot be evaluated has no value, so `warn` also quarantines it.
            checks.add(
                "eval".to_owned(),
                step.on_fail.max(OnFail::Quarantine),
                &name(FAILED),
            );
        }
        for then in &step.then {
            let TranslatedExpr { sql, fails, .. } = self.value(
                &then.sql,
                &state.schema,
                &step.bindings,
                Some(&DataType::Boolean),
            )?;
            self.comment(format!("  then: {}", then.title));
            let is_false = fails.as_ref().map_or_else(
                || format!("not {sql}"),
                |fails| format!("case when not {fails} then not {sql} end"),
            );
            checks.add(
                format!("then:{}", then.title),
                step.on_fail,
                &state.if_chosen(&is_false, "false"),
            );
            if let Some(fails) = &fails {
                checks.add(
                    "eval".to_owned(),
                    step.on_fail,
                    &state.if_chosen(fails, "false"),
                );
            }
        }

        let rows = ScriptRelation {
            name: view,
            schema: state.schema.clone(),
            source: input.source,
        };
        if checks.rules.is_empty() {
            return Ok(ScriptRelation {
                name: self.view(&rows.name, state.layers.finish(&rows.columns())),
                ..rows
            });
        }

        let mut record = self.quarantine_record(&rows.schema, sensitive);
        if state.has(BEFORE) && state.has(FAILED) {
            record = format!(
                "case when {} then {} else {record} end",
                name(FAILED),
                name(BEFORE)
            );
        }
        let columns = state.columns();
        Ok(self.enforce_rules(
            stage,
            checks.query(state.layers, columns, true),
            &checks.rules,
            rows,
            &record,
            &[],
        ))
    }

    fn action(
        &mut self,
        state: &mut RowStepState,
        action: &RowAction,
        step: &RowsNode,
    ) -> EmitResult<()> {
        match action {
            RowAction::Assign(assignments) => self.assign(state, assignments, step)?,
            RowAction::Rename(pairs) => {
                let mut values = Vec::new();
                for column in &mut state.schema.columns {
                    if let Some((old, new)) = pairs.iter().find(|(old, _)| *old == column.name) {
                        values.push((new.as_str(), name(old)));
                        column.name.clone_from(new);
                    }
                }
                state.set(&values, LayerKind::Inline);
            }
            RowAction::DropColumns(dropped) => state
                .schema
                .columns
                .retain(|column| !dropped.contains(&column.name)),
            RowAction::KeepColumns(kept) => {
                state.schema.columns = kept
                    .iter()
                    .filter_map(|column| state.schema.get(column))
                    .cloned()
                    .collect()
            }
            RowAction::DropWhere(sql) | RowAction::KeepWhere(sql) => {
                let value =
                    self.value(sql, &state.schema, &step.bindings, Some(&DataType::Boolean))?;
                state.guard([&value]);
                let test = if matches!(action, RowAction::KeepWhere(_)) {
                    "is true"
                } else {
                    "is not true"
                };
                let stays = state.if_chosen(&format!("({} {test})", value.sql), "true");
                state.layers.push(
                    &format!("select * from {} where {stays}", state.layers.from),
                    LayerKind::Materialized,
                );
            }
        }

        self.check_columns(&state.schema)
    }

    fn assign(
        &mut self,
        state: &mut RowStepState,
        assignments: &[(String, String)],
        step: &RowsNode,
    ) -> EmitResult<()> {
        let mut values = Vec::new();
        for (column, sql) in assignments {
            // The other rows keep their values, so the column keeps its type. The same holds for
            // `null`, which has no type.
            let keeps_type = !step.when.is_empty()
                || resolve_expr(sql, &state.schema, &step.bindings)?.ty == DataType::Null;
            let wanted = state
                .schema
                .get(column)
                .map(|old| &old.ty)
                .filter(|ty| keeps_type && **ty != DataType::Null);
            values.push(self.value(sql, &state.schema, &step.bindings, wanted)?);
        }

        state.guard(&values);
        let mut items = Vec::new();
        for ((column, _), TranslatedExpr { sql, ty, .. }) in assignments.iter().zip(values) {
            let old = state
                .schema
                .columns
                .iter_mut()
                .find(|old| old.name == *column);
            let otherwise = if old.as_ref().is_some_and(|old| old.ty == ty) {
                name(column)
            } else {
                "null".to_owned()
            };
            let new = Column {
                name: column.clone(),
                ty,
                nullable: true,
            };
            match old {
                Some(old) => *old = new,
                None => state.schema.columns.push(new),
            }
            items.push((column.as_str(), state.if_chosen(&sql, &otherwise)));
        }

        state.set(&items, LayerKind::Inline);
        Ok(())
    }
}

/// A step that only checks conditions.
pub(super) fn conditions(
    then: Vec<RowCondition>,
    on_fail: OnFail,
    bindings: &SqlBindings,
) -> RowsNode {
    RowsNode {
        input: NodeId(0),
        uses: None,
        bindings: bindings.clone(),
        when: Vec::new(),
        actions: Vec::new(),
        then,
        on_fail,
    }
}

/// A schema in which each column can be null.
pub(super) fn nullable_schema<'a>(
    columns: impl Iterator<Item = (&'a str, &'a DataType)>,
) -> Schema {
    Schema {
        columns: columns
            .map(|(name, ty)| Column {
                name: name.to_owned(),
                ty: ty.clone(),
                nullable: true,
            })
            .collect(),
    }
}
