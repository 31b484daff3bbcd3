//! Checks columns against a contract: at a sink, and after a step with `@contract`.

use super::ContractEntry;
use super::column::{TracedColumn, find, names};
use super::ctx::CheckContext;
use super::labels::PrivacyLabels;
use super::resolve::is_assignable;
use super::sources::is_never_null;
use runi_model::contract::Field;
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::sinks::{sink_missing_column, sink_nullable, sink_type};
use runi_model::lookup::position;
use runi_model::types::DataType;

pub(crate) fn field_span(entry: &ContractEntry, field: &str) -> DiagnosticSpan {
    DiagnosticSpan::item(
        &*entry.path,
        format!("{}/field/{field}", entry.binding.contract.name),
    )
}

/// Reports missing columns and wrong types.
fn check_schema(
    ctx: &CheckContext<'_>,
    cols: &[TracedColumn],
    entry: &ContractEntry,
    span: &DiagnosticSpan,
) {
    let contract = &entry.binding.contract;
    for field in &contract.fields {
        let declared = || field_span(entry, &field.name);
        match find(cols, &field.name) {
            None => ctx.emit(sink_missing_column(
                span.clone(),
                &contract.name,
                &field.name,
                &names(cols),
                declared(),
            )),
            Some(col) if !has_type_of(ctx, &col.column.ty, field) => {
                ctx.emit(sink_type(
                    span.clone(),
                    &contract.name,
                    &field.name,
                    &col.column.ty,
                    &field.ty,
                    declared(),
                ));
            }
            Some(_) => {}
        }
    }
}

fn has_type_of(ctx: &CheckContext<'_>, found: &DataType, field: &Field) -> bool {
    *found == DataType::Null || is_assignable(ctx, found, &field.ty)
}

/// Checks the columns of a sink: each exists, has the right type, and is not null where the
/// contract requires a value. With `has_deletes`, only the columns that a delete needs must have a
/// value in every row; the engine checks the others.
pub(crate) fn check_sink_columns(
    ctx: &CheckContext<'_>,
    cols: &[TracedColumn],
    entry: &ContractEntry,
    has_deletes: bool,
    span: &DiagnosticSpan,
) {
    check_schema(ctx, cols, entry, span);

    let contract = &entry.binding.contract;
    for field in contract
        .fields
        .iter()
        .filter(|field| is_never_null(contract, &field.name))
        .filter(|field| !has_deletes || contract.is_needed_by_deletes(&field.name))
    {
        if find(cols, &field.name)
            .is_some_and(|col| col.column.nullable && has_type_of(ctx, &col.column.ty, field))
        {
            ctx.emit(sink_nullable(
                span.clone(),
                &contract.name,
                &field.name,
                field_span(entry, &field.name),
            ));
        }
    }
}

/// Applies `@contract` of a step. Invalid rows are quarantined, so later steps can rely on required
/// columns.
pub(crate) fn apply_step_contract(
    ctx: &CheckContext<'_>,
    cols: &mut [TracedColumn],
    entry: &ContractEntry,
    span: &DiagnosticSpan,
) {
    check_schema(ctx, cols, entry, span);

    let contract = &entry.binding.contract;
    for field in &contract.fields {
        let Some(col) =
            position(cols, |col| col.column.name == field.name).and_then(|at| cols.get_mut(at))
        else {
            continue;
        };
        if col.column.nullable && is_never_null(contract, &field.name) {
            col.column.nullable = false;
        }

        let mut sources: Vec<&str> = col
            .origins
            .keys()
            .map(|origin| origin.view.as_str())
            .collect();
        if sources.is_empty() {
            sources.push("");
        }

        let mut labels = PrivacyLabels::default();
        sources
            .into_iter()
            .for_each(|source| labels.merge(&PrivacyLabels::of_field(entry, field, source)));
        if !labels.is_empty() {
            col.value.merge(&labels);
        }
    }
}
