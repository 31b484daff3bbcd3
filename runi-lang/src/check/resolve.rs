//! Finds the definition that a step refers to, and checks its arguments against the signature.

use super::api::{ParamSig, StepEntry, StepShape};
use super::choices::RowChoices;
use super::column::{TracedColumn, find, less_certain, names};
use super::ctx::CheckContext;
use super::flow::{StepArguments, StepFlow};
use super::literal;
use super::step_entry;
use crate::ast::{FeatureFile, ParamType, ScenarioDef, StepUse};
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::names::{
    ambiguous_step, bad_argument, missing_parameter, step_without_domain, unknown_column,
    unknown_parameter, unknown_step, unknown_view,
};
use runi_model::diagnostics::{contracts, types};
use runi_model::schema::Column;
use runi_model::sql::{Influence, LineageCertainty, SqlBinding, SqlBindings};
use runi_model::types::DataType;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Finds the definition: in the domain of `domain=`, or else in this file, or else in the
/// scenario's domain.
pub(crate) fn find_definition(
    ctx: &CheckContext<'_>,
    file: &FeatureFile,
    scenario: &ScenarioDef,
    step: &StepUse,
) -> Option<Arc<StepEntry>> {
    let name = &step.name.value;
    let here: Vec<Arc<StepEntry>> = file
        .steps
        .iter()
        .filter(|def| def.name.value == *name)
        .map(|def| Arc::new(step_entry(ctx.path, def)))
        .collect();
    let mut others = ctx.lookup.steps(name);
    others.retain(|entry| *entry.key.path != *ctx.path);

    let found: Vec<&Arc<StepEntry>> = match &step.domain {
        Some(domain) => here
            .iter()
            .chain(&others)
            .filter(|entry| entry.key.domain.as_ref() == Some(&domain.value))
            .collect(),
        None if !here.is_empty() => here.iter().collect(),
        None => {
            let domain = scenario.module.domain.as_ref().map(|domain| &domain.value);
            others
                .iter()
                .filter(|entry| entry.key.domain.as_ref() == domain)
                .collect()
        }
    };

    let has_version = |entry: &StepEntry| {
        step.version
            .as_ref()
            .is_none_or(|version| entry.key.version == Some(version.value))
    };
    let matching: Vec<&Arc<StepEntry>> = found
        .iter()
        .copied()
        .filter(|entry| has_version(entry))
        .collect();

    let span = ctx.span(step.name.range);
    match matching.as_slice() {
        [one] => return Some(Arc::clone(one)),
        [] if found.is_empty() => report_unknown_step(ctx, file, step, &others),
        [] => {
            // Only the version is wrong: suggest the existing versions.
            let known: Vec<String> = found.iter().map(|entry| entry.key.display()).collect();
            let requested = step.version.as_ref().map_or_else(
                || name.clone(),
                |version| format!("{name}@{}", version.value),
            );
            ctx.emit(unknown_step(span, &requested, &known, &[]));
        }
        several => {
            let candidates: Vec<String> = several
                .iter()
                .map(|entry| format!("`{}` in {}", entry.key.display(), entry.key.path))
                .collect();
            ctx.emit(ambiguous_step(span, name, &candidates));
        }
    }
    None
}

/// `others` are the steps of this name in other files.
fn report_unknown_step(
    ctx: &CheckContext<'_>,
    file: &FeatureFile,
    step: &StepUse,
    others: &[Arc<StepEntry>],
) {
    let name = &step.name.value;
    let span = ctx.span(step.name.range);

    let mut domains: BTreeSet<String> = BTreeSet::new();
    if step.domain.is_none() {
        domains.extend(others.iter().filter_map(|entry| entry.key.domain.clone()));
        if domains.is_empty()
            && let Some(other) = others.first()
        {
            ctx.emit(step_without_domain(span, name, &other.key.path));
            return;
        }
    }

    let mut known = ctx.lookup.step_names();
    known.extend(file.steps.iter().map(|def| def.name.value.clone()));
    ctx.emit(unknown_step(
        span,
        name,
        &known,
        &domains.into_iter().collect::<Vec<_>>(),
    ));
}

/// The columns that a body may read, with the types that the signature declares.
pub(crate) type VisibleColumns = Vec<(String, DataType)>;

/// A signature applied to the arguments of one use.
pub(crate) struct AppliedSignature {
    pub(crate) bindings: SqlBindings,
    pub(crate) cols: Vec<TracedColumn>,
    /// The step's row choices by sensitive data.
    pub(crate) choices: RowChoices,
    /// The columns of the input that the body may read: needs and column parameters.
    pub(crate) visible: VisibleColumns,
    /// The views passed as `table<…>` parameters, with the columns that the body may read of each.
    pub(crate) tables: Vec<(String, VisibleColumns)>,
    /// The columns that the step writes.
    pub(crate) written: Vec<String>,
}

/// `flow` is the flow of the body. Without it, each written column and the rows may depend on
/// everything that the step reads.
pub(crate) fn apply_signature(
    ctx: &CheckContext<'_>,
    (entry, flow): (&StepEntry, Option<&StepFlow>),
    step: &StepUse,
    input: &[TracedColumn],
    views: &[(String, Vec<TracedColumn>)],
) -> Option<AppliedSignature> {
    let errors_before = ctx.error_count();
    check_argument_names(ctx, entry, step);
    let mut bound = bind_parameters(ctx, entry, step, input, views);
    bind_needs(ctx, entry, step, input, &mut bound);
    if ctx.error_count() > errors_before {
        return None;
    }

    let BoundArguments {
        bindings,
        read,
        visible,
        tables,
        assignable,
    } = bound;
    let passed = StepArguments {
        input,
        views,
        bindings: &bindings,
    };

    let all = LazyCell::new(|| derived_from_all(&read));

    // `body_name` is the name of the column in the body. `None` if the body does not write the
    // column.
    let written_column = |body_name: &str, column: Column| match flow {
        Some(flow) => Some(
            flow.columns
                .iter()
                .find(|col| col.name == body_name)?
                .apply(column, &passed),
        ),
        None => {
            let mut col = TracedColumn::clone(&all);
            col.column = column;
            Some(col)
        }
    };

    let mut choices = RowChoices::default();
    let chosen_by = flow.map_or_else(|| all.value.clone(), |flow| flow.rows(&passed));
    choices.add(
        ctx.span(step.range),
        format!("`{}`", entry.key.display()),
        chosen_by,
    );

    let given = |(name, ty): &(String, DataType)| {
        written_column(
            name,
            Column {
                name: name.clone(),
                ty: ty.clone(),
                nullable: true,
            },
        )
    };
    let mut written: Vec<TracedColumn> = entry.gives.iter().filter_map(given).collect();

    let cols = match entry.shape {
        StepShape::Set => {
            if let Some(flow) = flow {
                written.sort_by_key(|col| {
                    flow.columns
                        .iter()
                        .position(|other| other.name == col.column.name)
                });
            }
            written.clone()
        }
        StepShape::Rows => {
            for (parameter, name, ty) in &assignable {
                let nullable = find(input, name).is_some_and(|col| col.column.nullable);
                written.extend(written_column(
                    parameter,
                    Column {
                        name: name.clone(),
                        ty: ty.clone(),
                        nullable,
                    },
                ));
            }
            with_written_columns(input, &written)
        }
    };

    let written = names(&written);
    Some(AppliedSignature {
        bindings,
        cols,
        choices,
        visible,
        tables,
        written,
    })
}

/// An unnamed column that may depend on each of `read` in any way.
fn derived_from_all(read: &[&TracedColumn]) -> TracedColumn {
    let mut all = TracedColumn::new(Column {
        name: String::new(),
        ty: DataType::Unknown,
        nullable: true,
    });
    for col in read {
        all.derive_from(col, Influence::Conditional);
    }
    all.certainty = less_certain(&all.certainty, &LineageCertainty::Approximate);
    all
}

/// The arguments of a step use, matched with the step's signature.
#[derive(Default)]
struct BoundArguments<'c> {
    bindings: SqlBindings,
    /// The columns that the step can read.
    read: Vec<&'c TracedColumn>,
    visible: VisibleColumns,
    tables: Vec<(String, VisibleColumns)>,
    /// The parameter, the passed column, and its type in the signature.
    assignable: Vec<(String, String, DataType)>,
}

/// Binds an argument to each parameter, and reports those that do not fit.
fn bind_parameters<'c>(
    ctx: &CheckContext<'_>,
    entry: &StepEntry,
    step: &StepUse,
    input: &'c [TracedColumn],
    views: &'c [(String, Vec<TracedColumn>)],
) -> BoundArguments<'c> {
    let mut bound = BoundArguments::default();
    let mut passed_columns: BTreeMap<String, DiagnosticSpan> = BTreeMap::new();
    for param in &entry.params {
        let Some((text, span)) = argument(ctx, entry, step, param) else {
            continue;
        };

        match &param.ty {
            ParamType::Value(ty) => match literal::parse(&text, ty) {
                Ok(text) => bound.bindings.push((
                    param.name.clone(),
                    SqlBinding::Value {
                        ty: ty.clone(),
                        text: Some(text),
                    },
                )),
                Err(why) => ctx.emit(types::bad_value(span, &text, ty, &why.to_string())),
            },
            ParamType::Column(ty) => match find(input, &text) {
                Some(col) => {
                    if !is_interchangeable(&col.column.ty, ty) {
                        ctx.emit(types::parameter_type(
                            span.clone(),
                            &text,
                            &col.column.ty,
                            &param.name,
                            ty,
                        ));
                    }
                    match passed_columns.insert(text.clone(), span.clone()) {
                        // The body, which is not checked here, may assign both parameters.
                        Some(first) => ctx.emit(types::column_passed_twice(span, &text, first)),
                        None => bound.assignable.push((
                            format!("${}", param.name),
                            text.clone(),
                            ty.clone(),
                        )),
                    }
                    bound.read.push(col);
                    bound.visible.push((text.clone(), ty.clone()));
                    bound
                        .bindings
                        .push((param.name.clone(), SqlBinding::Column(text)));
                }
                None => ctx.emit(unknown_column(span, &text, "", &names(input))),
            },
            ParamType::Table(contract) => match views.iter().find(|(name, _)| *name == text) {
                Some((name, cols)) => {
                    let columns = table_columns(ctx, span, name, cols, contract, &mut bound.read);
                    bound
                        .tables
                        .extend(columns.map(|columns| (name.clone(), columns)));
                    bound
                        .bindings
                        .push((param.name.clone(), SqlBinding::Table(text)));
                }
                None => {
                    let known: Vec<String> = views.iter().map(|(name, _)| name.clone()).collect();
                    ctx.emit(unknown_view(span, &text, &known, false));
                }
            },
        }
    }

    bound
}

/// Finds the input columns that the step needs, and reports those that are missing or mistyped.
fn bind_needs<'c>(
    ctx: &CheckContext<'_>,
    entry: &StepEntry,
    step: &StepUse,
    input: &'c [TracedColumn],
    bound: &mut BoundArguments<'c>,
) {
    for (name, ty) in &entry.needs {
        match find(input, name) {
            Some(col) if is_assignable(ctx, &col.column.ty, ty) => {
                bound.read.push(col);
                bound.visible.push((name.clone(), ty.clone()));
            }
            Some(col) => {
                ctx.emit(types::parameter_type(
                    ctx.span(step.range),
                    name,
                    &col.column.ty,
                    &step.name.value,
                    ty,
                ));
            }
            None => ctx.emit(contracts::missing_need(
                ctx.span(step.range),
                &step.name.value,
                name,
                ty,
                &names(input),
            )),
        }
    }
}

/// The input columns, with the written ones replaced or appended.
fn with_written_columns(input: &[TracedColumn], written: &[TracedColumn]) -> Vec<TracedColumn> {
    let mut cols = input.to_vec();
    for col in written {
        match cols
            .iter_mut()
            .find(|old| old.column.name == col.column.name)
        {
            Some(old) => *old = col.clone(),
            None => cols.push(col.clone()),
        }
    }
    cols
}

/// Reports arguments that do not match a parameter.
fn check_argument_names(ctx: &CheckContext<'_>, entry: &StepEntry, step: &StepUse) {
    let known: Vec<String> = entry
        .params
        .iter()
        .map(|param| param.name.clone())
        .collect();
    for arg in &step.args.items {
        match &arg.name {
            Some(name) if !known.contains(&name.value) => {
                ctx.emit(unknown_parameter(ctx.span(name.range), &name.value, &known))
            }
            Some(_) => {}
            None => ctx.emit(bad_argument(
                ctx.span(arg.value.range),
                format!("the argument `{}` has no name", arg.value.value.as_str()),
                "write it as `name=value`",
            )),
        }
    }
}

/// The text of an argument, or of the parameter's default, and its span.
fn argument(
    ctx: &CheckContext<'_>,
    entry: &StepEntry,
    step: &StepUse,
    param: &ParamSig,
) -> Option<(String, DiagnosticSpan)> {
    if let Some(value) = step.args.named(&param.name) {
        return Some((value.value.as_str().to_owned(), ctx.span(value.range)));
    }
    if let Some(default) = &param.default {
        return Some((unquote(default), ctx.span(step.range)));
    }
    ctx.emit(missing_parameter(
        ctx.span(step.range),
        &entry.key.display(),
        &param.name,
        &param.ty.to_string(),
    ));
    None
}

/// Removes quotes around a default.
pub(crate) fn unquote(text: &str) -> String {
    let text = text.trim();
    let inner = ['"', '\'']
        .into_iter()
        .find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote));
    inner.unwrap_or(text).to_owned()
}

/// Checks a view that is passed as `table<Contract>`. Returns the contract's columns, because the
/// body may read only those.
fn table_columns<'c>(
    ctx: &CheckContext<'_>,
    span: DiagnosticSpan,
    name: &str,
    cols: &'c [TracedColumn],
    contract: &str,
    read: &mut Vec<&'c TracedColumn>,
) -> Option<VisibleColumns> {
    let entry = ctx.contract(contract, span.clone())?;
    let mut visible = VisibleColumns::new();
    for field in &entry.binding.contract.fields {
        match find(cols, &field.name) {
            Some(col) if is_assignable(ctx, &col.column.ty, &field.ty) => {
                read.push(col);
                visible.push((field.name.clone(), field.ty.clone()));
            }
            Some(col) => ctx.emit(types::parameter_type(
                span.clone(),
                &field.name,
                &col.column.ty,
                contract,
                &field.ty,
            )),
            None => ctx.emit(unknown_column(
                span.clone(),
                &field.name,
                name,
                &names(cols),
            )),
        }
    }

    Some(visible)
}

/// Whether a column of one type can be used as the other without a cast. An enum counts as a
/// string at any depth, because its values are a rule that is checked at run time.
pub(crate) fn is_interchangeable(found: &DataType, expected: &DataType) -> bool {
    found == expected
        || *found == DataType::Unknown
        || *expected == DataType::Unknown
        || found.without_enums() == expected.without_enums()
}

/// Whether a column of one type can be used as the other, if necessary after a lossless cast.
pub(crate) fn is_assignable(ctx: &CheckContext<'_>, found: &DataType, expected: &DataType) -> bool {
    is_interchangeable(found, expected) || ctx.engine.widens(found, &expected.without_enums())
}
