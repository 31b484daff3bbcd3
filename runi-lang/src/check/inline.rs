//! Inlines reusable steps: the body, with its parameters bound, becomes a node of the pipeline.
//!
//! The output columns are those of the signature.

use super::api::StepEntry;
use super::column::{TracedColumn, find};
use super::query::{select, type_select};
use super::resolve::{AppliedSignature, VisibleColumns, is_interchangeable};
use super::rows::type_rows;
use super::scenario::ScenarioChecker;
use super::step_entry;
use super::steps::{actions_node, rows_node};
use crate::ast::{SpannedSql, StepDef};
use runi_model::contract::OnFail;
use runi_model::diagnostic::TextRange;
use runi_model::ir::{NodeId, NodeKind, QueryNode, RowAction};
use runi_model::sql::{SqlBindings, cast_sql, quote_name};
use runi_model::types::DataType;
use std::sync::Arc;

/// A view that is passed to the `select` of a reusable step.
struct PassedView {
    name: String,
    node: NodeId,
    cols: Vec<TracedColumn>,
    visible: VisibleColumns,
}

impl<'w> ScenarioChecker<'w, '_> {
    /// Builds the node of a step that uses `entry`. `input` is the index of a view.
    pub(crate) fn inline(
        &mut self,
        entry: &StepEntry,
        applied: &AppliedSignature,
        input: usize,
        on_fail: OnFail,
    ) -> Option<NodeKind> {
        let def: Arc<StepDef> = match self.own_definition(entry) {
            Some(def) => Arc::new(def.clone()),
            None => self.ctx.lookup.step_body(&entry.key)?,
        };
        if let Some(sql) = select(&def.body) {
            return self.inline_select(entry, &def, sql, applied, input, on_fail);
        }

        let bindings = [applied.bindings.clone(), self.ctx.functions(def.body.sql())].concat();
        let input = self.views.get(input)?;
        let muted = self.ctx.muted(&entry.key.path);
        let mut rows = type_rows(&muted, &input.cols, &def.body, &bindings, on_fail);

        for col in &applied.cols {
            let Some(typed) = find(&rows.cols, &col.column.name) else {
                continue;
            };
            if typed.column.ty != col.column.ty
                && !(typed.column.ty.is_textual() && col.column.ty.is_textual())
            {
                cast_last_assignment(&mut rows.actions, &col.column.name, &col.column.ty);
            }
        }

        Some(rows_node(
            rows,
            input.node,
            Some(entry.key.display()),
            bindings,
            on_fail,
        ))
    }

    /// The definition of a step, if it is in the same file as the scenario.
    pub(crate) fn own_definition(&self, entry: &StepEntry) -> Option<&'w StepDef> {
        self.file
            .steps
            .iter()
            .find(|def| step_entry(self.ctx.path, def).key == entry.key)
    }

    /// Passes only the columns of the signature to a `select`. With more columns, `*` would return
    /// more, and a name in a sub-query could resolve to another column than the checked one.
    fn inline_select(
        &mut self,
        entry: &StepEntry,
        def: &StepDef,
        sql: &SpannedSql,
        applied: &AppliedSignature,
        input: usize,
        on_fail: OnFail,
    ) -> Option<NodeKind> {
        let input = self.views.get(input)?;
        let name = "input".to_owned();
        let mut passed = vec![PassedView {
            name,
            node: input.node,
            cols: input.cols.clone(),
            visible: applied.visible.clone(),
        }];
        for (name, visible) in &applied.tables {
            match passed.iter_mut().find(|other| other.name == *name) {
                // A view that is passed for two parameters has the columns of both.
                Some(other) => other.visible.extend(visible.iter().cloned()),
                None => {
                    let view = self.views.iter().find(|view| view.name == *name)?;
                    passed.push(PassedView {
                        name: name.clone(),
                        node: view.node,
                        cols: view.cols.clone(),
                        visible: visible.clone(),
                    });
                }
            }
        }

        let views: Vec<(String, Vec<TracedColumn>)> = passed
            .iter()
            .map(|view| {
                (
                    view.name.clone(),
                    visible_columns(&view.cols, &view.visible),
                )
            })
            .collect();

        let muted = self.ctx.muted(&entry.key.path);
        let bindings = [applied.bindings.clone(), self.ctx.functions(def.body.sql())].concat();
        let typed = type_select(&muted, &views, &def.body, sql, &bindings, on_fail, &|_| {
            false
        });

        let read = passed
            .iter()
            .zip(&views)
            .filter(|(view, _)| typed.views.contains(&view.name));
        let nodes = read
            .map(|(view, (_, visible))| {
                (
                    view.name.clone(),
                    self.project(view.node, &view.cols, visible),
                )
            })
            .collect();

        Some(NodeKind::Query(QueryNode {
            sql: sql.text.clone(),
            uses: Some(entry.key.display()),
            bindings,
            views: nodes,
            then: typed.then,
            on_fail,
            min_group: None,
        }))
    }

    /// Adds a node that keeps the visible columns of another node, with the types of the signature.
    /// Returns the other node if it already has exactly these columns.
    fn project(
        &mut self,
        input: NodeId,
        cols: &[TracedColumn],
        visible: &[TracedColumn],
    ) -> NodeId {
        let casts = casts(cols, visible);
        if visible.len() == cols.len() && casts.is_empty() {
            return input;
        }

        let (name, offset) = self.nodes.get(input.index()).map_or(("input", 0), |node| {
            (node.name.as_str(), node.origin.offset)
        });
        let name = format!("{name}#{}", self.next_id().0);
        let mut actions = vec![RowAction::KeepColumns(
            visible.iter().map(|col| col.column.name.clone()).collect(),
        )];
        if !casts.is_empty() {
            actions.push(RowAction::Assign(casts));
        }

        self.add_node(
            name,
            visible,
            actions_node(input, SqlBindings::new(), actions),
            TextRange::empty(offset.into()),
        )
    }
}

/// The columns that the body may read, with the types of the signature.
fn visible_columns(cols: &[TracedColumn], visible: &VisibleColumns) -> Vec<TracedColumn> {
    let typed = |col: &TracedColumn| {
        let (_, ty) = visible.iter().find(|(name, _)| *name == col.column.name)?;
        let mut col = col.clone();
        if !is_interchangeable(&col.column.ty, ty) {
            col.column.ty = ty.clone();
        }
        Some(col)
    };
    cols.iter().filter_map(typed).collect()
}

/// The columns whose type the signature widens, with the SQL that casts them.
fn casts(cols: &[TracedColumn], visible: &[TracedColumn]) -> Vec<(String, String)> {
    let differs = |col: &&TracedColumn| {
        find(cols, &col.column.name).is_some_and(|old| old.column.ty != col.column.ty)
    };
    let cast = |col: &TracedColumn| {
        (
            col.column.name.clone(),
            cast_sql(&quote_name(&col.column.name), &col.column.ty),
        )
    };
    visible.iter().filter(differs).map(cast).collect()
}

/// Casts the last assignment of a column to the declared type.
fn cast_last_assignment(actions: &mut [RowAction], column: &str, ty: &DataType) {
    let last = actions.iter_mut().rev().find_map(|action| match action {
        RowAction::Assign(list) => list.iter_mut().find(|(name, _)| name == column),
        _ => None,
    });
    if let Some((_, sql)) = last {
        *sql = cast_sql(sql, ty);
    }
}
