//! Row-level steps: `@when`, actions and `@then`, typed in order.
//!
//! Each column has two nullabilities: one for the rows that `@when` selects, one for the others. A
//! guard, a `keep where` or a `@then` can prove a column not null only for the selected rows. In
//! the output, a column is nullable if either one is.

use super::choices::RowChoices;
use super::column::{
    TracedColumn, equate, find, labels_of_failure, labels_of_value, mark_not_null, names, schema,
};
use super::ctx::CheckContext;
use super::labels::PrivacyLabels;
use super::literal;
use super::resolve::is_interchangeable;
use crate::ast::{Spanned, SpannedSql, StepAction, StepBody, TitledSql};
use runi_model::contract::OnFail;
use runi_model::diagnostic::TextRange;
use runi_model::diagnostics::names::{bad_argument, unknown_column, unknown_parameter};
use runi_model::diagnostics::{syntax, types};
use runi_model::ir::{RowAction, RowCondition};
use runi_model::schema::{Column, Schema};
use runi_model::sql::{
    Dependence, Influence, MaskSet, SqlBinding, SqlBindings, TypedExpr, cast_sql,
};
use runi_model::types::DataType;
use std::collections::{BTreeMap, BTreeSet};

/// A typed row-level step.
#[derive(Debug, Default)]
pub(crate) struct TypedRows {
    /// The output columns.
    pub(crate) cols: Vec<TracedColumn>,
    pub(crate) when: Vec<RowCondition>,
    pub(crate) actions: Vec<RowAction>,
    pub(crate) then: Vec<RowCondition>,
    /// Whether the output columns are unknown.
    pub(crate) is_broken: bool,
    /// Assigned columns, with the range of the last assignment's target.
    pub(crate) assigned: BTreeMap<String, TextRange>,
    /// The first expression that reads the clock.
    pub(crate) clock: Option<TextRange>,
    /// The step's row choices by sensitive data.
    pub(crate) choices: RowChoices,
    /// Whether it may quarantine rows.
    pub(crate) quarantines: bool,
}

struct RowsChecker<'c, 'a> {
    ctx: &'c CheckContext<'a>,
    bindings: &'c SqlBindings,
    /// The first `@when`.
    guard: Option<TextRange>,
    on_fail: OnFail,
    /// The columns that `@when` reads.
    guard_reads: Vec<(TracedColumn, Dependence)>,
    /// The labels of what `@when` reads.
    guard_labels: PrivacyLabels,
    /// The columns in the rows that `@when` selects.
    cols: Vec<TracedColumn>,
    input: &'c [TracedColumn],
    /// The nullability in the other rows, for the columns that an action has added or renamed. The
    /// rest have that of `input`.
    nullable_in_others: BTreeMap<String, bool>,
    out: TypedRows,
}

pub(crate) fn type_rows(
    ctx: &CheckContext<'_>,
    input: &[TracedColumn],
    body: &StepBody,
    bindings: &SqlBindings,
    on_fail: OnFail,
) -> TypedRows {
    let guard = body.when.first().map(|clause| clause.sql.range);
    let mut checker = RowsChecker {
        ctx,
        bindings,
        guard,
        on_fail,
        guard_reads: Vec::new(),
        guard_labels: PrivacyLabels::default(),
        cols: input.to_vec(),
        input,
        nullable_in_others: BTreeMap::new(),
        out: TypedRows::default(),
    };

    checker.guards(&body.when);
    for block in &body.actions {
        checker.action(&block.action);
    }

    checker.out.then = body.then.iter().map(condition).collect();
    if !checker.out.is_broken {
        let choices = apply_then(
            ctx,
            &body.then,
            &mut checker.cols,
            bindings,
            on_fail,
            &mut checker.out.clock,
            &checker.guard_labels,
        );
        checker.out.choices.merge(&choices);
        checker.out.quarantines |= !body.then.is_empty() && on_fail == OnFail::Quarantine;
    }

    checker.finish()
}

pub(crate) fn condition(clause: &TitledSql) -> RowCondition {
    let title = clause.title.as_ref().map_or_else(
        || clause.sql.text.trim().to_owned(),
        |title| title.value.clone(),
    );
    RowCondition {
        title,
        sql: clause.sql.text.clone(),
    }
}

/// Types the `@then` conditions of a step, and marks the columns not null that they prove to have a
/// value. Returns those that choose rows by sensitive data. `guard` has the labels of the step's
/// `@when`.
pub(crate) fn apply_then(
    ctx: &CheckContext<'_>,
    then: &[TitledSql],
    cols: &mut [TracedColumn],
    bindings: &SqlBindings,
    on_fail: OnFail,
    clock: &mut Option<TextRange>,
    guard: &PrivacyLabels,
) -> RowChoices {
    let mut choices = RowChoices::default();
    if then.is_empty() {
        return choices;
    }

    let input = schema(cols);
    let mut proved = Vec::new();
    for clause in then {
        let Some(typed) = ctx.condition(&clause.sql, &input, bindings, "a `@then`") else {
            continue;
        };
        if typed.reads_clock {
            clock.get_or_insert(clause.sql.range);
        }
        warn_if_null_passes(ctx, &typed, &input, clause.sql.range);

        if on_fail == OnFail::Quarantine {
            let mut labels = labels_of_value(&typed, cols);
            labels.merge(guard);
            choices.add(ctx.span(clause.sql.range), "a `@then`", labels);
            equate(&typed, cols);
        }
        if on_fail != OnFail::Fail {
            choices.add(
                ctx.span(clause.sql.range),
                "a `@then` that can fail",
                labels_of_failure(&typed, cols),
            );
        }

        proved.extend(typed.rejects_null);
    }

    if on_fail != OnFail::Warn {
        mark_not_null(cols, &proved);
    }
    choices
}

impl RowsChecker<'_, '_> {
    fn note_clock(&mut self, typed: &TypedExpr, range: TextRange) {
        if typed.reads_clock {
            self.out.clock.get_or_insert(range);
        }
    }

    /// If the expression can fail, its value and the guard choose the rows: a row for which it
    /// fails is quarantined.
    fn note_failure(&mut self, typed: &TypedExpr, mut labels: PrivacyLabels, range: TextRange) {
        let Some(part) = typed
            .fallible
            .as_ref()
            .filter(|_| self.on_fail != OnFail::Fail)
        else {
            return;
        };
        labels.merge(&labels_of_failure(typed, &self.cols));
        labels.merge(&self.guard_labels);
        self.out.choices.add(
            self.ctx.span(range),
            format!("`{part}`, which can fail,"),
            labels,
        );
        self.out.quarantines = true;
    }

    fn guards(&mut self, when: &[TitledSql]) {
        if when.is_empty() {
            return;
        }

        let input = schema(&self.cols);
        let mut proved = Vec::new();
        for clause in when {
            if let Some(typed) = self
                .ctx
                .condition(&clause.sql, &input, self.bindings, "a `@when`")
            {
                self.note_clock(&typed, clause.sql.range);
                let labels = labels_of_value(&typed, &self.cols);
                self.guard_labels.merge(&labels);
                let reads = typed
                    .reads
                    .iter()
                    .filter_map(|(name, how)| Some((find(&self.cols, name)?.clone(), *how)));
                self.guard_reads.extend(reads);
                self.note_failure(&typed, labels, clause.sql.range);
                proved.extend(typed.proves_not_null);
            }
            self.out.when.push(condition(clause));
        }

        mark_not_null(&mut self.cols, &proved);
    }

    fn action(&mut self, action: &StepAction) {
        match action {
            StepAction::Assign(assignments) => self.assign(assignments),
            StepAction::Rename(pairs) => self.rename(pairs),
            StepAction::DropColumns(columns) => {
                if self.check_known(columns) {
                    let dropped: Vec<String> =
                        columns.iter().map(|column| column.value.clone()).collect();
                    self.cols.retain(|col| !dropped.contains(&col.column.name));
                    self.out.actions.push(RowAction::DropColumns(dropped));
                }
            }
            StepAction::KeepColumns(columns) => {
                if self.check_known(columns) {
                    let kept: Vec<String> =
                        columns.iter().map(|column| column.value.clone()).collect();
                    self.cols = kept
                        .iter()
                        .filter_map(|name| find(&self.cols, name).cloned())
                        .collect();
                    self.out.actions.push(RowAction::KeepColumns(kept));
                }
            }
            StepAction::DropWhere(sql) => self.filter(sql, true),
            StepAction::KeepWhere(sql) => self.filter(sql, false),
            // A step with a `select` has no other action and is typed elsewhere.
            StepAction::Query(_) | StepAction::Broken => self.out.is_broken = true,
        }
    }

    /// Reports unknown columns. Returns whether there are none, and no repeated ones.
    fn check_known(&mut self, columns: &[Spanned<String>]) -> bool {
        let mut seen = BTreeSet::new();
        let mut is_valid = true;
        for column in columns {
            if find(&self.cols, &column.value).is_none() {
                self.ctx.emit(unknown_column(
                    self.ctx.span(column.range),
                    &column.value,
                    "",
                    &names(&self.cols),
                ));
                is_valid = false;
            } else if !seen.insert(column.value.as_str()) {
                // The parser has reported the repeated name.
                is_valid = false;
            }
        }
        self.out.is_broken |= !is_valid;
        is_valid
    }

    /// Adds a column of unknown type, so that later uses of its name are not reported.
    fn add_unknown(&mut self, name: &str) {
        if find(&self.cols, name).is_none() {
            self.cols.push(TracedColumn::new(Column {
                name: name.to_owned(),
                ty: DataType::Unknown,
                nullable: true,
            }));
        }
    }

    fn rename(&mut self, pairs: &[(Spanned<String>, Spanned<String>)]) {
        let old: Vec<Spanned<String>> = pairs.iter().map(|(old, _)| old.clone()).collect();
        if !self.check_known(&old) {
            pairs
                .iter()
                .for_each(|(_, new)| self.add_unknown(&new.value));
            return;
        }

        let new_names: BTreeMap<&str, &str> = pairs
            .iter()
            .map(|(old, new)| (old.value.as_str(), new.value.as_str()))
            .collect();
        let mut taken: BTreeSet<&str> = self
            .cols
            .iter()
            .map(|col| col.column.name.as_str())
            .filter(|name| !new_names.contains_key(name))
            .collect();
        for (_, new) in pairs {
            if !taken.insert(&new.value) {
                self.ctx
                    .emit(types::column_conflict(self.ctx.span(new.range), &new.value));
                self.out.is_broken = true;
            }
        }

        let mut cols = std::mem::take(&mut self.cols);
        let mut renamed = Vec::new();
        for col in &mut cols {
            if let Some(new) = new_names.get(col.column.name.as_str()) {
                let nullable = self.is_nullable_in_others(&col.column.name);
                renamed.push(((*new).to_owned(), nullable));
                col.column.name = (*new).to_owned();
            }
        }
        self.cols = cols;
        self.nullable_in_others.extend(renamed);

        self.out.actions.push(RowAction::Rename(
            pairs
                .iter()
                .map(|(old, new)| (old.value.clone(), new.value.clone()))
                .collect(),
        ));
    }

    fn filter(&mut self, sql: &SpannedSql, drops: bool) {
        let input = schema(&self.cols);
        let clause = if drops {
            "`drop where`"
        } else {
            "`keep where`"
        };

        if let Some(typed) = self.ctx.condition(sql, &input, self.bindings, clause) {
            self.note_clock(&typed, sql.range);
            let mut labels = labels_of_value(&typed, &self.cols);
            self.note_failure(&typed, labels.clone(), sql.range);
            labels.merge(&self.guard_labels);
            self.out
                .choices
                .add(self.ctx.span(sql.range), clause, labels);

            let proved = if drops {
                let negated =
                    self.ctx
                        .engine
                        .expr(&format!("not ({}\n)", sql.text), &input, self.bindings);
                negated
                    .iter()
                    .for_each(|negated| equate(negated, &mut self.cols));
                // A row is kept when the condition is false or null, so the negation holds only if
                // the condition is never null.
                negated
                    .ok()
                    .filter(|_| !typed.nullable)
                    .map(|negated| negated.proves_not_null)
                    .unwrap_or_default()
            } else {
                equate(&typed, &mut self.cols);
                typed.proves_not_null
            };
            mark_not_null(&mut self.cols, &proved);
        }

        let text = sql.text.clone();
        self.out.actions.push(if drops {
            RowAction::DropWhere(text)
        } else {
            RowAction::KeepWhere(text)
        });
    }

    /// The column that is assigned: for `$name`, the one that the parameter is bound to.
    fn assigned_column(&self, target: &Spanned<String>) -> Option<String> {
        let Some(parameter) = target.value.strip_prefix('$') else {
            return Some(target.value.clone());
        };

        match self.bindings.iter().find(|(name, _)| name == parameter) {
            Some((_, SqlBinding::Column(column))) => Some(column.clone()),
            Some(_) => {
                self.ctx.emit(bad_argument(
                    self.ctx.span(target.range),
                    format!("`{}` is not a column", target.value),
                    "only parameters of type `column<…>` can be assigned",
                ));
                None
            }
            None => {
                let known: Vec<String> = self
                    .bindings
                    .iter()
                    .filter(|(_, binding)| binding.function().is_none())
                    .map(|(name, _)| name.clone())
                    .collect();
                self.ctx.emit(unknown_parameter(
                    self.ctx.span(target.range),
                    parameter,
                    &known,
                ));
                None
            }
        }
    }

    fn assign(&mut self, assignments: &[(Spanned<String>, SpannedSql)]) {
        let before = self.cols.clone();
        let input = schema(&self.cols);
        let mut written = Vec::new();
        let mut targets: BTreeMap<String, TextRange> = BTreeMap::new();

        for (target, sql) in assignments {
            let Some(name) = self.assigned_column(target) else {
                self.out.is_broken = true;
                continue;
            };
            if let Some(first) = targets.insert(name.clone(), target.range) {
                self.ctx.emit(syntax::assigned_twice(
                    self.ctx.span(target.range),
                    &name,
                    self.ctx.span(first),
                ));
                continue;
            }

            self.out.assigned.insert(name.clone(), target.range);
            let Some(typed) = self.ctx.expr(sql, &input, self.bindings) else {
                // Later steps can still be checked: an existing column keeps its type, a new one
                // gets an unknown type.
                self.out.is_broken |= find(&before, &name).is_none();
                self.add_unknown(&name);
                continue;
            };

            self.note_clock(&typed, sql.range);
            self.note_failure(&typed, labels_of_value(&typed, &before), sql.range);
            if let Some(written_sql) = self.write(&before, target, &name, sql, &typed) {
                written.push((name, written_sql));
            }
        }

        self.out.actions.push(RowAction::Assign(written));
    }

    /// Adds or replaces an assigned column. Returns the SQL that computes it, with a cast to the
    /// column's type if it needs one.
    fn write(
        &mut self,
        before: &[TracedColumn],
        target: &Spanned<String>,
        name: &str,
        sql: &SpannedSql,
        typed: &TypedExpr,
    ) -> Option<String> {
        let old = find(before, name);
        let (ty, needs_cast) = match old {
            None => (typed.ty.clone(), false),
            Some(old) => self.type_after_assignment(&old.column.ty, typed, &sql.text),
        };

        if ty == DataType::Null {
            self.ctx
                .emit(types::untyped_null(self.ctx.span(sql.range), name));
            self.out.is_broken = true;
            self.add_unknown(name);
            return None;
        }

        if let (Some(old), Some(guard)) = (old, self.guard)
            && !is_interchangeable(&old.column.ty, &ty)
        {
            let span = self.ctx.span(target.range);
            self.ctx.emit(types::guarded_type_change(
                span,
                name,
                &old.column.ty,
                &ty,
                self.ctx.span(guard),
            ));
            return None;
        }

        let nullable = typed.nullable || typed.ty == DataType::Null;
        let mut col = TracedColumn::new(Column {
            name: name.to_owned(),
            ty: ty.clone(),
            nullable,
        });
        for (read, how) in &typed.reads {
            if let Some(read) = find(before, read) {
                col.derive_from(read, *how);
            }
        }

        if self.guard.is_some() {
            // The guard is the condition of `case when … then <new value> else <old value> end`.
            let keeps_nulls = typed.null_with.as_deref() == Some(name);
            let condition = Dependence::from(if keeps_nulls {
                Influence::Transformation
            } else {
                Influence::Conditional
            });
            // If the cell has the column's value anyway, a condition on the column says nothing
            // more about it.
            for (read, how) in self
                .guard_reads
                .iter()
                .filter(|(read, _)| !keeps_nulls || read.column.name != name)
            {
                col.derive_from(read, how.then(condition));
            }
            if let Some(old) = old {
                col.derive_from(
                    old,
                    Dependence::new(Influence::Transformation, MaskSet::ALL),
                );
            }
        }

        match self.cols.iter_mut().find(|col| col.column.name == name) {
            Some(existing) => *existing = col,
            None => {
                // The new column is null in the rows that `@when` does not select.
                self.nullable_in_others.insert(name.to_owned(), true);
                self.cols.push(col);
            }
        }

        Some(if needs_cast {
            cast_sql(&sql.text, &ty)
        } else {
            sql.text.clone()
        })
    }

    /// The type of an existing column after an assignment, and whether the new value must be cast
    /// to it.
    fn type_after_assignment(
        &self,
        old: &DataType,
        value: &TypedExpr,
        sql: &str,
    ) -> (DataType, bool) {
        let new = &value.ty;
        if old == new || *new == DataType::Unknown {
            (old.clone(), false)
        } else if value.is_cast && self.guard.is_none() {
            (new.clone(), false)
        } else if *new == DataType::Null {
            (old.clone(), true)
        } else if old.is_textual() && new.is_textual() {
            (new.clone(), false)
        } else if self.ctx.engine.widens(new, old)
            || (new.is_numeric() && old.is_numeric() && literal::parse(sql.trim(), old).is_ok())
        {
            // SQL types `0` as int64, but it is a valid value of every number type whose range
            // includes it.
            (old.clone(), true)
        } else {
            (new.clone(), false)
        }
    }

    /// Whether a column can be null in the rows that `@when` does not select.
    fn is_nullable_in_others(&self, name: &str) -> bool {
        match self.nullable_in_others.get(name) {
            Some(nullable) => *nullable,
            None => find(self.input, name).is_none_or(|col| col.column.nullable),
        }
    }

    fn finish(mut self) -> TypedRows {
        let mut cols = std::mem::take(&mut self.cols);
        if self.guard.is_some() {
            for col in &mut cols {
                // An assignment copies a shared column, even if the value is the same.
                if !col.column.nullable && self.is_nullable_in_others(&col.column.name) {
                    col.column.nullable = true;
                }
            }
        }
        self.out.cols = cols;
        self.out
    }
}

/// Warns about a condition that passes when it is null.
pub(crate) fn warn_if_null_passes(
    ctx: &CheckContext<'_>,
    typed: &TypedExpr,
    input: &Schema,
    range: TextRange,
) {
    if !typed.nullable {
        return;
    }
    let nullable: Vec<String> = typed
        .reads
        .iter()
        .map(|(name, _)| name)
        .filter(|name| {
            input.get(name).is_some_and(|column| column.nullable)
                && !typed.rejects_null.contains(name)
        })
        .cloned()
        .collect();
    if !nullable.is_empty() {
        ctx.emit(types::null_passes(ctx.span(range), &nullable));
    }
}
