//! Checks reusable steps in the file that defines them, against their parameters and `needs` only.

use super::api::{StepEntry, StepShape};
use super::column::{TracedColumn, find};
use super::ctx::CheckContext;
use super::query::{select, type_select};
use super::resolve::{is_assignable, is_interchangeable, unquote};
use super::rows::type_rows;
use super::{literal, step_entry};
use crate::ast::{
    ExampleTable, ExamplesBlock, FeatureFile, ParamType, Spanned, StepAction, StepDef, StepParam,
};
use runi_model::contract::OnFail;
use runi_model::diagnostics::names::{duplicate_name, unknown_column, unknown_parameter};
use runi_model::diagnostics::{contracts, types};
use runi_model::schema::Column;
use runi_model::sql::{SqlBinding, SqlBindings};
use runi_model::types::DataType;
use std::collections::BTreeSet;

pub(crate) fn check_steps(ctx: &CheckContext<'_>, file: &FeatureFile) {
    for def in &file.steps {
        let entry = step_entry(ctx.path, def);
        check_step(ctx, def, &entry);
        for example in &def.examples {
            check_example(ctx, &entry, example);
        }
    }
}

/// Checks the arguments of an example against the parameters, and its output columns against those
/// of the step.
fn check_example(ctx: &CheckContext<'_>, entry: &StepEntry, example: &ExamplesBlock) {
    let header = |tables: &[ExampleTable]| -> Vec<Spanned<String>> {
        tables
            .iter()
            .flat_map(|table| table.header.clone())
            .collect()
    };

    let mut known: Vec<String> = entry.gives.iter().map(|(name, _)| name.clone()).collect();
    if entry.shape == StepShape::Rows {
        known.extend(header(&example.input).into_iter().map(|name| name.value));
        known.extend(entry.needs.iter().map(|(name, _)| name.clone()));
    }

    for arg in &example.args.items {
        let Some(name) = &arg.name else { continue };
        let text = arg.value.value.as_str();
        let span = ctx.span(arg.value.range);
        match entry
            .params
            .iter()
            .find(|param| param.name == name.value)
            .map(|param| &param.ty)
        {
            None => {
                let parameters: Vec<String> = entry
                    .params
                    .iter()
                    .map(|param| param.name.clone())
                    .collect();
                ctx.emit(unknown_parameter(
                    ctx.span(name.range),
                    &name.value,
                    &parameters,
                ));
            }
            Some(ParamType::Value(ty)) => {
                if let Err(why) = literal::parse(text, ty) {
                    ctx.emit(types::bad_value(span, text, ty, &why.to_string()));
                }
            }
            Some(ParamType::Column(_)) => known.push(text.to_owned()),
            Some(ParamType::Table(_)) => {}
        }
    }

    for column in header(&example.output)
        .iter()
        .filter(|column| !known.contains(&column.value))
    {
        ctx.emit(unknown_column(
            ctx.span(column.range),
            &column.value,
            &entry.key.display(),
            &known,
        ));
    }
}

/// Placeholders for everything that a use of the step would pass to it.
pub(crate) struct StepPlaceholders {
    pub(crate) input: Vec<TracedColumn>,
    pub(crate) views: Vec<(String, Vec<TracedColumn>)>,
    pub(crate) bindings: SqlBindings,
}

/// Creates placeholders for the parameters and `needs`. `nullable` is the nullability of the column
/// parameters.
///
/// The placeholder of a column parameter is called `$name`, so that `name` in the body does not
/// resolve to it.
pub(crate) fn placeholders(
    ctx: &CheckContext<'_>,
    def: &StepDef,
    nullable: bool,
) -> Option<StepPlaceholders> {
    let mut is_valid = true;
    let mut seen = BTreeSet::new();
    let mut placeholders = StepPlaceholders {
        input: Vec::new(),
        views: Vec::new(),
        bindings: Vec::new(),
    };

    for param in &def.params {
        let name = &param.name.value;
        if !seen.insert(name) {
            ctx.emit(duplicate_name(
                ctx.span(param.name.range),
                "parameter",
                name,
                None,
            ));
            is_valid = false;
            continue;
        }

        let binding = match &param.ty.value {
            ParamType::Value(ty) => {
                let default = param.default.as_ref().and_then(|default| {
                    literal::parse(&unquote(&default.value), ty)
                        .map_err(|why| {
                            ctx.emit(types::bad_value(
                                ctx.span(default.range),
                                &default.value,
                                ty,
                                &why.to_string(),
                            ))
                        })
                        .ok()
                });
                SqlBinding::Value {
                    ty: ty.clone(),
                    text: default.or_else(|| literal::example(ty)),
                }
            }
            ParamType::Column(ty) => {
                let column = format!("${name}");
                placeholders.input.push(TracedColumn::new(Column {
                    name: column.clone(),
                    ty: ty.clone(),
                    nullable,
                }));
                SqlBinding::Column(column)
            }
            ParamType::Table(contract) => {
                let Some(entry) = ctx.contract(contract, ctx.span(param.ty.range)) else {
                    is_valid = false;
                    continue;
                };
                let view = format!("${name}");
                let cols = entry
                    .binding
                    .contract
                    .schema()
                    .columns
                    .into_iter()
                    .map(TracedColumn::new)
                    .collect();
                placeholders.views.push((view.clone(), cols));
                SqlBinding::Table(view)
            }
        };

        placeholders.bindings.push((name.clone(), binding));
    }

    for (name, ty) in &def.needs {
        if find(&placeholders.input, &name.value).is_some() {
            ctx.emit(duplicate_name(
                ctx.span(name.range),
                "column",
                &name.value,
                None,
            ));
            is_valid = false;
        } else {
            placeholders.input.push(TracedColumn::new(Column {
                name: name.value.clone(),
                ty: ty.value.clone(),
                nullable: true,
            }));
        }
    }

    placeholders.bindings.extend(ctx.functions(def.body.sql()));
    is_valid.then_some(placeholders)
}

fn check_step(ctx: &CheckContext<'_>, def: &StepDef, entry: &StepEntry) {
    if def.body.is_empty() {
        ctx.emit(contracts::step_form(
            ctx.span(def.name.range),
            format!("the step `{}` does nothing", def.name.value),
            "add an `@do` or an `@then`",
        ));
        return;
    }

    let Some(placeholders) = placeholders(ctx, def, true) else {
        return;
    };

    match select(&def.body) {
        Some(sql) => {
            if def.gives.is_empty() {
                ctx.emit(contracts::step_gives(
                    ctx.span(def.name.range),
                    format!(
                        "the step `{}` has a `select`, but declares no output columns",
                        def.name.value
                    ),
                    "declare every output column: `gives name type, …`",
                ));
            }
            let mut views = placeholders.views;
            views.push(("input".to_owned(), placeholders.input));
            let typed = type_select(
                ctx,
                &views,
                &def.body,
                sql,
                &placeholders.bindings,
                entry.on_fail,
                &|_| false,
            );

            if typed.is_broken || def.gives.is_empty() {
                return;
            }
            check_gives(ctx, def, &typed.cols, false);
            for col in typed
                .cols
                .iter()
                .filter(|col| !gives(def, &col.column.name))
            {
                ctx.emit(contracts::step_gives(
                    ctx.span(sql.range),
                    format!(
                        "the `select` returns `{}`, which `gives` does not declare",
                        col.column.name
                    ),
                    format!(
                        "add `{} {}` to `gives`, or remove it from the `select`",
                        col.column.name, col.column.ty
                    ),
                ));
            }
        }
        None => check_rows(ctx, def, entry, &placeholders),
    }
}

fn gives(def: &StepDef, column: &str) -> bool {
    def.gives.iter().any(|(name, _)| name.value == column)
}

fn check_rows(
    ctx: &CheckContext<'_>,
    def: &StepDef,
    entry: &StepEntry,
    placeholders: &StepPlaceholders,
) {
    for block in &def.body.actions {
        if matches!(
            block.action,
            StepAction::Rename(_) | StepAction::DropColumns(_) | StepAction::KeepColumns(_)
        ) {
            ctx.emit(contracts::step_form(
                ctx.span(block.range),
                "a reusable step cannot rename, drop or keep columns",
                "do it in a step of the scenario, or write a `select` with `gives`",
            ));
            return;
        }
    }

    let errors_before = ctx.error_count();
    let rows = type_rows(
        ctx,
        &placeholders.input,
        &def.body,
        &placeholders.bindings,
        entry.on_fail,
    );
    let has_errors = ctx.error_count() > errors_before;

    let is_column_parameter = |param: &StepParam, name: &str| {
        param.name.value == name && matches!(param.ty.value, ParamType::Column(_))
    };
    for (name, range) in &rows.assigned {
        if name.starts_with('$') || gives(def, name) {
            continue;
        }
        if !def
            .params
            .iter()
            .any(|param| is_column_parameter(param, name))
        {
            ctx.emit(contracts::step_writes(ctx.span(*range), name));
        } else if !has_errors {
            // With an error, the expression probably lacks the `$` too, and the unknown column was
            // reported.
            ctx.emit(contracts::step_writes_bare(ctx.span(*range), name));
        }
    }

    if rows.is_broken {
        return;
    }
    check_gives(ctx, def, &rows.cols, true);

    for param in &def.params {
        let ParamType::Column(ty) = &param.ty.value else {
            continue;
        };
        let placeholder = format!("${}", param.name.value);
        let Some(range) = rows.assigned.get(&placeholder) else {
            continue;
        };
        if let Some(col) = find(&rows.cols, &placeholder)
            && !is_interchangeable(&col.column.ty, ty)
        {
            ctx.emit(contracts::step_gives(
                ctx.span(*range),
                format!(
                    "`{placeholder}` becomes `{}`, but the signature declares `{ty}`",
                    col.column.ty
                ),
                format!("convert the value: `cast(… as {ty})`"),
            ));
        }
    }

    check_nulls(ctx, def, entry.on_fail);
}

/// Checks that the body returns the declared columns with their types. In `rows`, assignments are
/// converted to the declared type.
fn check_gives(ctx: &CheckContext<'_>, def: &StepDef, cols: &[TracedColumn], in_rows: bool) {
    for (name, ty) in &def.gives {
        let Some(col) = find(cols, &name.value) else {
            let help = match in_rows {
                true => format!("assign it: `{} = …`", name.value),
                false => format!("add a column `… as {}` to the `select`", name.value),
            };
            let message = format!(
                "the signature declares `{}`, but the body does not compute it",
                name.value
            );
            ctx.emit(contracts::step_gives(ctx.span(name.range), message, help));
            continue;
        };

        let found = &col.column.ty;
        let is_converted =
            in_rows && (*found == DataType::Null || is_assignable(ctx, found, &ty.value));
        if !is_interchangeable(found, &ty.value) && !is_converted {
            ctx.emit(contracts::step_gives(
                ctx.span(ty.range),
                format!(
                    "the body computes `{}` as `{found}`, but the signature declares `{}`",
                    name.value, ty.value
                ),
                format!(
                    "declare `{} {found}`, or convert the value with `cast`",
                    name.value
                ),
            ));
        }
    }
}

/// Reports column parameters that the body may turn null: scenarios that use the step rely on their
/// values.
fn check_nulls(ctx: &CheckContext<'_>, def: &StepDef, on_fail: OnFail) {
    let muted = ctx.muted(ctx.path);
    let Some(placeholders) = placeholders(&muted, def, false) else {
        return;
    };
    let rows = type_rows(
        &muted,
        &placeholders.input,
        &def.body,
        &placeholders.bindings,
        on_fail,
    );

    for (name, range) in &rows.assigned {
        let Some(parameter) = name.strip_prefix('$') else {
            continue;
        };
        let is_untyped = |param: &StepParam| {
            param.name.value == parameter && param.ty.value == ParamType::Column(DataType::Unknown)
        };
        if !def.params.iter().any(is_untyped)
            && find(&rows.cols, name).is_some_and(|col| col.column.nullable)
        {
            ctx.emit(contracts::step_nulls(ctx.span(*range), parameter));
        }
    }
}
