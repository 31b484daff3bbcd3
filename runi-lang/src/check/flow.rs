//! Data flows of reusable steps: how outputs depend on inputs.
//!
//! This is all that other files' checks know about a step's body, so an edit that preserves the
//! flow affects only the step's own file.

use super::column::{TracedColumn, find, less_certain, schema};
use super::ctx::CheckContext;
use super::labels::{PrivacyLabels, SensitiveField};
use super::query::{select, type_select};
use super::reusable::placeholders;
use super::rows::type_rows;
use crate::ast::StepDef;
use runi_model::contract::OnFail;
use runi_model::ir::RowAction;
use runi_model::schema::Column;
use runi_model::sql::{
    ColumnRef, Dependence, Influence, LineageCertainty, QueryOutline, SqlBinding, SqlBindings,
};
use runi_model::types::DataType;
use serde::{Deserialize, Serialize};

/// The flow of a step under each policy for rows that fail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepFlows {
    /// In the order of [`OnFail::ALL`]. `None` if the body has errors.
    flows: [Option<StepFlow>; 3],
    /// The outline of its `select`, if it has one.
    pub(crate) outline: Option<QueryOutline>,
}

impl StepFlows {
    pub(crate) fn of(ctx: &CheckContext<'_>, def: &StepDef) -> Self {
        Self {
            flows: OnFail::ALL.map(|on_fail| StepFlow::of(ctx, def, on_fail)),
            outline: outline_of_step(ctx, def),
        }
    }

    pub(crate) fn get(&self, on_fail: OnFail) -> Option<&StepFlow> {
        let at = OnFail::ALL.iter().position(|known| *known == on_fail)?;
        self.flows.get(at)?.as_ref()
    }
}

/// In the names of columns, `$name` is the column that is passed for this parameter. In the names
/// of views, it is the passed view, and an empty name is the input.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StepFlow {
    /// The columns that the body writes, in the order of its output.
    pub(crate) columns: Vec<ColumnFlow>,
    /// What decides which rows there are.
    rows: Vec<(ColumnRef, Dependence)>,
    pub(crate) effects: RowEffects,
}

/// What a body does to rows, apart from the operators of its `select`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RowEffects {
    /// Whether it has a `keep where` or a `drop where`.
    pub(crate) filters: bool,
    pub(crate) quarantines: bool,
    pub(crate) reads_clock: bool,
}

/// The outline of a step's `select`, in which views and columns have the names of [`StepFlow`],
/// except that the input is `input`. `None` if it has no `select`, or errors.
pub(crate) fn outline_of_step(ctx: &CheckContext<'_>, def: &StepDef) -> Option<QueryOutline> {
    let sql = select(&def.body)?;
    let passed = placeholders(&ctx.muted(ctx.path), def, true)?;

    let views = passed.views.iter();
    let mut views: Vec<_> = views
        .map(|(name, cols)| (name.clone(), schema(cols)))
        .collect();
    views.push(("input".to_owned(), schema(&passed.input)));
    ctx.engine
        .outline(&sql.text, &views, &passed.bindings, false)
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ColumnFlow {
    pub(crate) name: String,
    from: Vec<(ColumnRef, Dependence)>,
    /// Columns with the same values, because a condition compares them for equality.
    equals: Vec<ColumnRef>,
    certainty: LineageCertainty,
}

impl StepFlow {
    /// Computes the flow of a step. Returns `None` if its body has errors.
    pub(crate) fn of(ctx: &CheckContext<'_>, def: &StepDef, on_fail: OnFail) -> Option<Self> {
        let ctx = ctx.muted(ctx.path);
        let mut passed = placeholders(&ctx, def, true)?;
        label(&mut passed.input, "");
        passed
            .views
            .iter_mut()
            .for_each(|(name, cols)| label(cols, name));

        let mut columns = passed
            .input
            .iter()
            .chain(passed.views.iter().flat_map(|(_, cols)| cols));
        if columns.any(|col| col.column.ty == DataType::Unknown) {
            return None;
        }

        let mut effects = RowEffects::default();
        let (cols, choices, is_broken) = match select(&def.body) {
            Some(sql) => {
                passed.views.push(("input".to_owned(), passed.input));
                let typed = type_select(
                    &ctx,
                    &passed.views,
                    &def.body,
                    sql,
                    &passed.bindings,
                    on_fail,
                    &|_| false,
                );
                effects.quarantines = on_fail == OnFail::Quarantine && !typed.then.is_empty();
                (typed.cols, typed.choices, typed.is_broken)
            }
            None => {
                let rows = type_rows(&ctx, &passed.input, &def.body, &passed.bindings, on_fail);
                let written = rows
                    .assigned
                    .keys()
                    .filter_map(|name| find(&rows.cols, name).cloned())
                    .collect();
                effects = RowEffects {
                    filters: rows.actions.iter().any(|action| {
                        matches!(action, RowAction::KeepWhere(_) | RowAction::DropWhere(_))
                    }),
                    quarantines: rows.quarantines,
                    reads_clock: rows.clock.is_some(),
                };
                (written, rows.choices, rows.is_broken)
            }
        };

        if is_broken || ctx.error_count() > 0 {
            return None;
        }
        Some(Self {
            columns: cols.iter().map(ColumnFlow::of).collect(),
            rows: reads(&choices.labels()).collect(),
            effects,
        })
    }

    /// The labels of what decides which rows there are.
    pub(crate) fn rows(&self, passed: &StepArguments<'_>) -> PrivacyLabels {
        let mut labels = PrivacyLabels::default();
        for (source, how) in &self.rows {
            passed
                .column(source)
                .iter()
                .for_each(|col| col.add_revealed(*how, &mut labels));
        }
        labels
    }
}

/// Gives each column a unique placeholder label, to trace where it flows.
fn label(cols: &mut [TracedColumn], view: &str) {
    for col in cols {
        let source = ColumnRef {
            view: view.to_owned(),
            column: col.column.name.clone(),
        };
        *col = TracedColumn::of_source(col.column.clone(), PrivacyLabels::of_placeholder(&source));
        col.origins.insert(source, Dependence::IDENTITY);
    }
}

/// The placeholders with these labels.
fn reads(labels: &PrivacyLabels) -> impl Iterator<Item = (ColumnRef, Dependence)> {
    let source = |field: &SensitiveField| ColumnRef {
        view: field.view.clone(),
        column: field.name.clone(),
    };
    let values = labels
        .iter()
        .map(move |influencer| (source(&influencer.field), Influence::Transformation.into()));
    let count = |is_blank| Dependence {
        influence: Influence::Count,
        blank: is_blank,
        ..Dependence::BLANK
    };
    values.chain(
        labels
            .presences()
            .map(move |presence| (source(&presence.field), count(presence.is_blank))),
    )
}

impl ColumnFlow {
    fn of(col: &TracedColumn) -> Self {
        let has_value = |(source, how): (ColumnRef, Dependence)| {
            (how.influence != Influence::Count).then_some(source)
        };
        Self {
            name: col.column.name.clone(),
            from: col
                .origins
                .iter()
                .map(|(source, how)| (source.clone(), *how))
                .collect(),
            equals: reads(&col.value)
                .filter_map(has_value)
                .filter(|source| !col.origins.contains_key(source))
                .collect(),
            certainty: col.certainty.clone(),
        }
    }

    /// The output column of a use of the step.
    pub(crate) fn apply(&self, column: Column, passed: &StepArguments<'_>) -> TracedColumn {
        let mut col = TracedColumn::new(column);
        for (source, how) in &self.from {
            passed
                .column(source)
                .iter()
                .for_each(|read| col.derive_from(read, *how));
        }
        for source in &self.equals {
            passed
                .column(source)
                .iter()
                .for_each(|equal| col.value.merge_equal(&equal.value));
        }
        col.certainty = less_certain(&col.certainty, &self.certainty);
        col
    }
}

/// What a use of a step passes to it.
pub(crate) struct StepArguments<'a> {
    pub(crate) input: &'a [TracedColumn],
    pub(crate) views: &'a [(String, Vec<TracedColumn>)],
    pub(crate) bindings: &'a SqlBindings,
}

impl<'a> StepArguments<'a> {
    fn column(&self, source: &ColumnRef) -> Option<&'a TracedColumn> {
        let bound = |name: &str| {
            self.bindings
                .iter()
                .find(|(parameter, _)| parameter == name)
                .map(|(_, binding)| binding)
        };
        let cols = match source.view.strip_prefix('$').and_then(bound) {
            Some(SqlBinding::Table(view)) => self
                .views
                .iter()
                .find(|(name, _)| name == view)?
                .1
                .as_slice(),
            _ => self.input,
        };
        match source.column.strip_prefix('$').and_then(bound) {
            Some(SqlBinding::Column(column)) => find(cols, column),
            _ => find(cols, &source.column),
        }
    }
}
