//! Traces column lineage through one plan: which stages read the columns, and which sink columns
//! derive from them.
//!
//! As in the lineage of sinks, a guard filters rows and does not influence values.

use crate::text::base_name;
use runi_model::ir::{
    NodeKind, Pipeline, PipelineNode, QueryNode, RowAction, RowRoute, RowsNode, SourceOrigin,
};
use runi_model::schema::{Column, Schema};
use runi_model::sql::{Influence, LineageCertainty, SqlBindings, SqlEngine};
use runi_model::types::DataType;
use std::collections::BTreeMap;

/// The traced columns that a column derives from, with their influence.
pub(super) type UpstreamColumns = BTreeMap<String, Influence>;

/// The sources of each column.
pub(super) type ViewLineage = BTreeMap<String, UpstreamColumns>;

/// A stage that computes from or filters by a traced column. Passing it through does not count.
#[derive(Debug, Clone)]
pub(super) struct ColumnRead {
    pub(super) stage: String,
    /// The traced column.
    pub(super) source: String,
    /// The location of the stage in its feature file.
    pub(super) origin: SourceOrigin,
    /// How the column affects values. `None` if it only filters rows.
    pub(super) influence: Option<Influence>,
}

#[derive(Debug, Default)]
pub(super) struct ImpactFlow {
    /// One entry for each stage and traced column.
    pub(super) reads: Vec<ColumnRead>,
    /// The lineage of sink columns, by sink index. Omits sinks and columns that derive from no
    /// traced column.
    pub(super) sinks: BTreeMap<usize, ViewLineage>,
}

/// The columns that a step computes.
pub(super) fn computed_columns(node: &PipelineNode) -> Vec<String> {
    match &node.kind {
        NodeKind::Source(_) => Vec::new(),
        NodeKind::Query(_) => node.schema.names().map(str::to_owned).collect(),
        NodeKind::Rows(rows) => {
            let assigned = rows.actions.iter().flat_map(|action| match action {
                RowAction::Assign(list) => list.iter().map(|(name, _)| name.clone()).collect(),
                RowAction::Rename(list) => list.iter().map(|(_, name)| name.clone()).collect(),
                _ => Vec::new(),
            });
            let mut columns: Vec<String> = assigned
                .filter(|name| node.schema.get(name).is_some())
                .collect();
            columns.sort_unstable();
            columns.dedup();
            columns
        }
    }
}

/// Traces the columns in `start`, keyed by node index, through a plan.
pub(super) fn flow(
    pipeline: &Pipeline,
    start: &BTreeMap<usize, ViewLineage>,
    engine: &dyn SqlEngine,
) -> ImpactFlow {
    let mut flow = ImpactFlow::default();
    let mut by_node: Vec<ViewLineage> = Vec::with_capacity(pipeline.nodes.len());
    for (index, node) in pipeline.nodes.iter().enumerate() {
        let mut stage = StageReads {
            reads: &mut flow.reads,
            name: base_name(&node.name),
            origin: &node.origin,
            engine,
        };
        let mut lineage = match &node.kind {
            NodeKind::Source(_) => ViewLineage::new(),
            NodeKind::Rows(rows) => {
                let input = pipeline
                    .nodes
                    .get(rows.input.index())
                    .map(|node| &node.schema);
                let lineage = by_node.get(rows.input.index()).cloned().unwrap_or_default();
                // Skip stages whose input has no traced columns.
                match input.filter(|_| !lineage.is_empty()) {
                    Some(input) => stage.rows(rows, input, lineage),
                    None => ViewLineage::new(),
                }
            }
            NodeKind::Query(query) => stage.query(query, pipeline, node, &by_node),
        };

        // A contract on a stage reads all of its fields.
        for field in node
            .contract
            .iter()
            .flat_map(|binding| &binding.contract.fields)
        {
            stage.read(&lineage, &field.name, None);
        }
        if let Some(start) = start.get(&index) {
            super::merge(&mut lineage, start);
        }
        by_node.push(lineage);
    }

    for check in &pipeline.checks {
        if let (Some(lineage), Some(node)) = (
            by_node.get(check.input.index()),
            pipeline.nodes.get(check.input.index()),
        ) {
            let mut stage = StageReads {
                reads: &mut flow.reads,
                name: "then",
                origin: &check.origin,
                engine,
            };
            stage.condition(
                &check.condition.sql,
                &node.schema,
                &pipeline.variables,
                lineage,
            );
        }
    }

    for (index, sink) in pipeline.sinks.iter().enumerate() {
        let (Some(lineage), Some(node)) = (
            by_node.get(sink.input.index()),
            pipeline.nodes.get(sink.input.index()),
        ) else {
            continue;
        };
        if let RowRoute::When(sql) = &sink.route {
            let mut stage = StageReads {
                reads: &mut flow.reads,
                name: &sink.name,
                origin: &sink.origin,
                engine,
            };
            stage.condition(sql, &node.schema, &pipeline.variables, lineage);
        }

        let written = sink
            .columns
            .iter()
            .filter_map(|column| Some((column.name.clone(), lineage.get(&column.name)?.clone())));
        let written: ViewLineage = written
            .filter(|_| sink.route != RowRoute::Invalid)
            .collect();
        if !written.is_empty() {
            flow.sinks.insert(index, written);
        }
    }

    flow
}

/// A stage, and the reads that were found so far.
struct StageReads<'a> {
    reads: &'a mut Vec<ColumnRead>,
    name: &'a str,
    origin: &'a SourceOrigin,
    engine: &'a dyn SqlEngine,
}

impl StageReads<'_> {
    /// Records that the stage reads a column. An influence on values takes precedence over row
    /// selection.
    fn read(&mut self, lineage: &ViewLineage, column: &str, influence: Option<Influence>) {
        for (source, before) in lineage.get(column).into_iter().flatten() {
            let influence = influence.map(|influence| before.then(influence));
            let is_same = |read: &&mut ColumnRead| {
                read.stage == self.name
                    && read.source == *source
                    && read.origin.line == self.origin.line
            };

            match self.reads.iter_mut().find(is_same) {
                Some(read) => {
                    read.influence = match (read.influence, influence) {
                        (Some(a), Some(b)) => Some(a.min(b)),
                        (a, b) => a.or(b),
                    };
                }
                None => {
                    let stage = self.name.to_owned();
                    let source = source.clone();
                    let origin = self.origin.clone();
                    self.reads.push(ColumnRead {
                        stage,
                        source,
                        origin,
                        influence,
                    });
                }
            }
        }
    }

    /// Records the columns that a condition reads.
    fn condition(
        &mut self,
        sql: &str,
        schema: &Schema,
        bindings: &SqlBindings,
        lineage: &ViewLineage,
    ) {
        if lineage.is_empty() {
            return;
        }
        for (column, _) in self.columns_read(sql, schema, bindings) {
            self.read(lineage, &column, None);
        }
    }

    /// The columns that an expression reads. All columns if it cannot be typed.
    fn columns_read(
        &self,
        sql: &str,
        schema: &Schema,
        bindings: &SqlBindings,
    ) -> Vec<(String, Influence)> {
        match self.engine.expr(sql, schema, bindings) {
            Ok(typed) => typed
                .reads
                .into_iter()
                .map(|(column, how)| (column, how.influence))
                .collect(),
            Err(_) => schema
                .names()
                .map(|name| (name.to_owned(), Influence::Transformation))
                .collect(),
        }
    }

    /// Traces columns through row-level actions. Returns the lineage of the output.
    fn rows(&mut self, rows: &RowsNode, input: &Schema, mut lineage: ViewLineage) -> ViewLineage {
        let mut schema = input.clone();
        let mut guards: Vec<GuardColumn> = Vec::new();
        for condition in &rows.when {
            self.condition(&condition.sql, &schema, &rows.bindings, &lineage);
            let reads = self
                .columns_read(&condition.sql, &schema, &rows.bindings)
                .into_iter();
            guards.extend(reads.filter_map(|(column, influence)| {
                Some((lineage.get(&column)?.clone(), column, influence))
            }));
        }

        for action in &rows.actions {
            match action {
                RowAction::Assign(list) => {
                    self.assign((rows, &guards), list, &mut schema, &mut lineage)
                }
                RowAction::Rename(list) => {
                    for (old, _) in list {
                        self.read(&lineage, old, Some(Influence::Identity));
                    }
                    let new_name = |name: &str| {
                        list.iter()
                            .find(|(old, _)| old == name)
                            .map_or_else(|| name.to_owned(), |(_, new)| new.clone())
                    };
                    for column in &mut schema.columns {
                        column.name = new_name(&column.name);
                    }
                    lineage = lineage
                        .into_iter()
                        .map(|(column, sources)| (new_name(&column), sources))
                        .collect();
                }
                RowAction::DropColumns(list) => {
                    // The step names the column, so it fails if the column is missing.
                    list.iter()
                        .for_each(|column| self.read(&lineage, column, None));
                    schema.columns.retain(|column| !list.contains(&column.name));
                    lineage.retain(|column, _| !list.contains(column));
                }
                RowAction::KeepColumns(list) => {
                    schema.columns = list
                        .iter()
                        .filter_map(|name| schema.get(name).cloned())
                        .collect();
                    lineage.retain(|column, _| list.contains(column));
                }
                RowAction::DropWhere(sql) | RowAction::KeepWhere(sql) => {
                    self.condition(sql, &schema, &rows.bindings, &lineage)
                }
            }
        }

        for condition in &rows.then {
            self.condition(&condition.sql, &schema, &rows.bindings, &lineage);
        }

        lineage
    }

    /// Traces columns through simultaneous assignments.
    fn assign(
        &mut self,
        (rows, guards): (&RowsNode, &[GuardColumn]),
        list: &[(String, String)],
        schema: &mut Schema,
        lineage: &mut ViewLineage,
    ) {
        let mut assigned: Vec<(Column, UpstreamColumns)> = Vec::with_capacity(list.len());
        for (target, sql) in list {
            let mut sources = UpstreamColumns::new();
            for (column, influence) in self.columns_read(sql, schema, &rows.bindings) {
                self.read(lineage, &column, Some(influence));
                add_sources(&mut sources, lineage.get(&column), influence);
            }

            let typed = self.engine.expr(sql, schema, &rows.bindings).ok();
            if !rows.when.is_empty() {
                // Rows that the guard excludes keep their old value.
                add_sources(&mut sources, lineage.get(target), Influence::Transformation);
            }

            // As in the compiler, a guard on the target column itself adds no influence.
            let keeps_nulls = typed
                .as_ref()
                .is_some_and(|typed| typed.null_with.as_ref() == Some(target));
            let condition = if keeps_nulls {
                Influence::Transformation
            } else {
                Influence::Conditional
            };
            for (guard, _, influence) in guards
                .iter()
                .filter(|(_, column, _)| !keeps_nulls || column != target)
            {
                add_sources(&mut sources, Some(guard), influence.then(condition));
            }

            let old_type = schema.get(target).map(|column| column.ty.clone());
            let ty = old_type
                .or_else(|| typed.map(|typed| typed.ty))
                .unwrap_or(DataType::Unknown);
            assigned.push((
                Column {
                    name: target.clone(),
                    ty,
                    nullable: true,
                },
                sources,
            ));
        }

        for (column, sources) in assigned {
            lineage.insert(column.name.clone(), sources);
            match schema
                .columns
                .iter_mut()
                .find(|known| known.name == column.name)
            {
                Some(known) => *known = column,
                None => schema.columns.push(column),
            }
        }

        lineage.retain(|_, sources| !sources.is_empty());
    }

    /// Traces columns through a `select`. Returns the lineage of the output.
    fn query(
        &mut self,
        query: &QueryNode,
        pipeline: &Pipeline,
        node: &PipelineNode,
        by_node: &[ViewLineage],
    ) -> ViewLineage {
        let empty = ViewLineage::new();
        let view_lineage = |view: &str| {
            let read = query.views.iter().find(|(name, _)| name == view);
            read.and_then(|(_, node)| by_node.get(node.index()))
                .unwrap_or(&empty)
        };

        if query
            .views
            .iter()
            .all(|(view, _)| view_lineage(view).is_empty())
        {
            return ViewLineage::new();
        }

        let views = query.views.iter().filter_map(|(view, node)| {
            Some((
                view.clone(),
                pipeline.nodes.get(node.index())?.schema.clone(),
            ))
        });
        let views: Vec<(String, Schema)> = views.collect();
        let mut output = ViewLineage::new();

        let Ok(typed) = self.engine.query(&query.sql, &views, &query.bindings) else {
            // Without types, assume that every output column depends on every input column.
            let mut all = UpstreamColumns::new();
            for (view, _) in &views {
                for (column, sources) in view_lineage(view) {
                    self.read(view_lineage(view), column, Some(Influence::Transformation));
                    add_sources(&mut all, Some(sources), Influence::Transformation);
                }
            }
            return node
                .schema
                .names()
                .map(|column| (column.to_owned(), all.clone()))
                .collect();
        };

        for (column, _) in &typed.row_influences {
            self.read(view_lineage(&column.view), &column.column, None);
        }

        for column in &typed.columns {
            let mut sources = UpstreamColumns::new();
            for (read, how) in &column.from {
                let lineage = view_lineage(&read.view);
                if how.influence != Influence::Identity {
                    self.read(lineage, &read.column, Some(how.influence));
                }
                add_sources(&mut sources, lineage.get(&read.column), how.influence);
            }
            if matches!(column.certainty, LineageCertainty::Opaque(_)) {
                for (view, _) in &views {
                    view_lineage(view).values().for_each(|view| {
                        add_sources(&mut sources, Some(view), Influence::Transformation)
                    });
                }
            }
            if !sources.is_empty() {
                output.insert(column.name.clone(), sources);
            }
        }

        for condition in &query.then {
            self.condition(&condition.sql, &node.schema, &query.bindings, &output);
        }

        output
    }
}

/// The sources of a column that a `@when` reads, its name, and its influence on the condition.
type GuardColumn = (UpstreamColumns, String, Influence);

/// Adds the sources of a column that is read with this influence.
fn add_sources(
    sources: &mut UpstreamColumns,
    from: Option<&UpstreamColumns>,
    influence: Influence,
) {
    for (source, before) in from.into_iter().flatten() {
        let influence = before.then(influence);
        sources
            .entry(source.clone())
            .and_modify(|known| *known = known.or(influence))
            .or_insert(influence);
    }
}
