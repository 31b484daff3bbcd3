//! Steps with a `select` over views.

use super::choices::RowChoices;
use super::column::{TracedColumn, find, less_certain, schema};
use super::ctx::CheckContext;
use super::labels::PrivacyLabels;
use super::rows::{apply_then, condition};
use crate::ast::{SpannedSql, StepAction, StepBody};
use runi_model::contract::OnFail;
use runi_model::diagnostic::TextRange;
use runi_model::diagnostics::types;
use runi_model::ir::RowCondition;
use runi_model::schema::Column;
use runi_model::sql::{
    ColumnRef, Influence, LineageCertainty, SqlBinding, SqlBindings, table_names,
};
use std::collections::{BTreeMap, BTreeSet};

/// A typed `select`.
#[derive(Debug, Default)]
pub(crate) struct TypedSelect {
    pub(crate) cols: Vec<TracedColumn>,
    /// The views that it reads.
    pub(crate) views: Vec<String>,
    pub(crate) then: Vec<RowCondition>,
    /// Whether the output columns are unknown.
    pub(crate) is_broken: bool,
    /// The `select` or the first condition that reads the clock.
    pub(crate) clock: Option<TextRange>,
    /// For each output column, the columns that it derives from, as the message about a leak lists
    /// them.
    pub(crate) derived_from: BTreeMap<String, String>,
    /// The row choices of the query itself, without those of the views that it reads.
    pub(crate) choices: RowChoices,
}

pub(crate) fn select(body: &StepBody) -> Option<&SpannedSql> {
    body.actions.iter().find_map(|block| match &block.action {
        StepAction::Query(sql) => Some(sql),
        _ => None,
    })
}

/// The column of a view.
pub(crate) fn find_in<'v>(
    views: &'v [(String, Vec<TracedColumn>)],
    column: &ColumnRef,
) -> Option<&'v TracedColumn> {
    let (_, cols) = views.iter().find(|(name, _)| *name == column.view)?;
    find(cols, &column.column)
}

/// Adds the views that only an unused common table expression names. The plan does not scan them,
/// but they are needed to plan the query again at run time.
fn add_unused_views(
    read: &mut Vec<String>,
    sql: &SpannedSql,
    views: &[(String, Vec<TracedColumn>)],
    bindings: &SqlBindings,
) {
    for (table, _) in table_names(&sql.text) {
        let passed = bindings.iter().find_map(|(name, binding)| match binding {
            SqlBinding::Table(view) if table.strip_prefix('$') == Some(name.as_str()) => Some(view),
            _ => None,
        });
        let name = passed.unwrap_or(&table);
        let exact = views.iter().find(|(view, _)| view == name);
        let folded = || views.iter().find(|(it, _)| it.eq_ignore_ascii_case(name));
        if let Some((view, _)) = exact.or_else(folded)
            && !read.contains(view)
        {
            read.push(view.clone());
        }
    }
}

/// Types the `select` of a step. `is_later_step` returns whether a later step has the given name.
pub(crate) fn type_select(
    ctx: &CheckContext<'_>,
    views: &[(String, Vec<TracedColumn>)],
    body: &StepBody,
    sql: &SpannedSql,
    bindings: &SqlBindings,
    on_fail: OnFail,
    is_later_step: &dyn Fn(&str) -> bool,
) -> TypedSelect {
    let mut out = TypedSelect::default();
    let schemas: Vec<_> = views
        .iter()
        .map(|(name, cols)| (name.clone(), schema(cols)))
        .collect();
    let Some(typed) = ctx.query(sql, &schemas, bindings, is_later_step) else {
        out.is_broken = true;
        return out;
    };

    if typed.reads_clock {
        out.clock = Some(sql.range);
    }

    let mut seen = BTreeSet::new();
    let mut chosen_by = PrivacyLabels::default();
    for column in typed.columns {
        if !seen.insert(column.name.clone()) {
            ctx.emit(types::column_conflict(ctx.span(sql.range), &column.name));
            out.is_broken = true;
            continue;
        }

        let mut col = TracedColumn::new(Column {
            name: column.name.clone(),
            ty: column.ty,
            nullable: column.nullable,
        });
        let mut derived_from = Vec::new();
        let mut has_unknown_origin = matches!(column.certainty, LineageCertainty::Opaque(_));

        for (from, how) in &column.from {
            match find_in(views, from) {
                Some(source) => {
                    col.derive_from(source, *how);
                    derived_from.push(format!("`{}.{}`", from.view, from.column));
                }
                None => has_unknown_origin = true,
            }
        }
        for from in &column.equals {
            if let Some(source) = find_in(views, from) {
                col.value.merge_equal(&source.value);
                derived_from.push(format!("a value equal to `{}.{}`", from.view, from.column));
            }
        }

        if has_unknown_origin {
            // Assume that the value and the rows depend on every column of every view.
            for source in views.iter().flat_map(|(_, cols)| cols) {
                col.derive_from(source, Influence::Conditional);
                chosen_by.merge(&source.value);
            }
        }

        col.certainty = less_certain(&col.certainty, &column.certainty);
        out.derived_from
            .insert(column.name, derived_from.join(", "));
        out.cols.push(col);
    }

    for (read, how) in &typed.row_influences {
        if let Some(source) = find_in(views, read) {
            source.add_revealed(*how, &mut chosen_by);
        }
    }
    out.choices
        .add(ctx.span(sql.range), "this `select`", chosen_by);

    out.views = typed.views;
    add_unused_views(&mut out.views, sql, views, bindings);
    out.then = body.then.iter().map(condition).collect();
    if !out.is_broken {
        let choices = apply_then(
            ctx,
            &body.then,
            &mut out.cols,
            bindings,
            on_fail,
            &mut out.clock,
            PrivacyLabels::NONE,
        );
        out.choices.merge(&choices);
    }

    out
}
