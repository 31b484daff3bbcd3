//! The columns that a sink writes: their types, their masks, and where they come from.

use super::ContractEntry;
use super::api::RequirementKind;
use super::column::{TracedColumn, find, schema};
use super::computed::MaskedSinkColumn;
use super::conformance::field_span;
use super::generalise::{check_rounding, why_unchanged};
use super::labels::PrivacyLabels;
use super::location::ResolvedEndpoint;
use super::scenario::ScenarioChecker;
use super::sinks::CheckedSinks;
use super::sources::is_never_null;
use runi_model::contract::{Field, Mask};
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::contracts::bad_mask;
use runi_model::diagnostics::sinks::{dropped_columns, null_mask_required, unsupported_by_format};
use runi_model::ir::{ColumnLineage, DatabaseSystem, SinkColumn, SinkLineage, StorageFormat};
use runi_model::sql::{ColumnRef, MaskSet};
use runi_model::types::{DataType, TimeUnit};
use std::collections::BTreeMap;

pub(super) fn has_floats(ty: &DataType) -> bool {
    match ty {
        DataType::Float32 | DataType::Float64 => true,
        DataType::List(item) | DataType::Map(_, item) => has_floats(item),
        DataType::Struct(parts) => parts.iter().any(|(_, part)| has_floats(part)),
        _ => false,
    }
}

/// The columns with masks, and the masks that hide the sensitive values in each column, for
/// scenarios that read the sink.
pub(super) fn forms(
    cols: &[TracedColumn],
    entry: Option<&ContractEntry>,
) -> (Vec<MaskedSinkColumn>, BTreeMap<String, MaskSet>) {
    let (mut masked, mut forms) = (Vec::new(), BTreeMap::new());
    for col in cols {
        let name = &col.column.name;
        let mask =
            entry.and_then(|entry| entry.binding.contract.field(name)?.sensitivity.mask.clone());

        for influencer in col.value.iter() {
            let hidden = col.masks_for(&influencer.field);
            forms
                .entry(name.clone())
                .and_modify(|masks: &mut MaskSet| *masks = masks.and(hidden))
                .or_insert(hidden);
            masked.extend(mask.clone().map(|mask| MaskedSinkColumn {
                source: influencer.field.view.clone(),
                field: influencer.field.column().to_owned(),
                column: name.clone(),
                mask,
            }));
        }
    }

    (masked, forms)
}

/// Reports columns for which the format of the output has no type.
pub(super) fn check_format(
    checker: &ScenarioChecker<'_, '_>,
    columns: &[SinkColumn],
    endpoint: &ResolvedEndpoint,
    span: &DiagnosticSpan,
) {
    let format = match endpoint.location.as_ref().map(|location| &location.format) {
        Some(StorageFormat::Parquet { .. }) => "Parquet",
        Some(StorageFormat::Delta) => "Delta",
        Some(StorageFormat::Database { system, .. }) => {
            for column in columns
                .iter()
                .filter(|column| !has_type(*system, &column.ty))
            {
                checker.ctx.emit(unsupported_by_format(
                    span.clone(),
                    &column.name,
                    &column.ty,
                    &system.to_string(),
                ));
            }
            return;
        }
        _ => return,
    };

    for column in columns {
        let is_supported = match column.ty {
            DataType::Interval => false,
            DataType::Time
            | DataType::Timestamp {
                unit: TimeUnit::Nanosecond,
                ..
            } => format != "Delta",
            _ => true,
        };
        if !is_supported {
            checker.ctx.emit(unsupported_by_format(
                span.clone(),
                &column.name,
                &column.ty,
                format,
            ));
        }
    }
}

/// Whether the database can store all values of a type.
fn has_type(system: DatabaseSystem, ty: &DataType) -> bool {
    match (system, ty) {
        (_, DataType::Interval | DataType::Null)
        | (DatabaseSystem::Sqlite, DataType::UInt64)
        | (
            DatabaseSystem::MySql,
            DataType::Timestamp {
                unit: TimeUnit::Nanosecond,
                ..
            }
            | DataType::Decimal { scale: 31.., .. },
        )
        | (
            DatabaseSystem::DuckDb,
            DataType::Timestamp {
                unit: TimeUnit::Nanosecond,
                zone: Some(_),
            },
        ) => false,
        // The others store these as JSON.
        (DatabaseSystem::DuckDb, DataType::List(item)) => has_type(system, item),
        (DatabaseSystem::DuckDb, DataType::Map(key, value)) => {
            has_type(system, key) && has_type(system, value)
        }
        (DatabaseSystem::DuckDb, DataType::Struct(parts)) => {
            parts.iter().all(|(_, part)| has_type(system, part))
        }
        _ => true,
    }
}

/// Reports masks that contradict the contract, and requires the key if a mask needs it.
pub(super) fn check_masks(
    checker: &mut ScenarioChecker<'_, '_>,
    cols: &[TracedColumn],
    entry: &ContractEntry,
    span: &DiagnosticSpan,
    checked: &mut CheckedSinks,
) {
    let contract = &entry.binding.contract;
    for field in &contract.fields {
        let Some(mask) = &field.sensitivity.mask else {
            continue;
        };

        if *mask == Mask::Null && is_never_null(contract, &field.name) {
            let declared = field_span(entry, &field.name);
            checker.ctx.emit(null_mask_required(
                span.clone(),
                &contract.name,
                &field.name,
                declared,
            ));
        }

        if let (Mask::Generalise { to }, Some(col)) = (mask, find(cols, &field.name))
            && check_rounding(to, &field.ty).is_ok()
            && let Some((ty, why)) =
                narrower_types(checker, col).find_map(|ty| Some((ty, why_unchanged(to, ty)?)))
        {
            let problem = bad_mask(span.clone(), mask.name(), &field.name, ty, &why);
            let declared = field_span(entry, &field.name);
            checker.ctx.emit(problem.with_secondary(
                declared,
                "the type of the field is wider than that of the column",
            ));
        }

        if let (Mask::Partial { .. }, Some(col)) = (mask, find(cols, &field.name))
            && let Some(ty) = narrower_types(checker, col)
                .find(|ty| matches!(ty, DataType::Boolean | DataType::Enum(_)))
        {
            let why = "its few values can be told apart by their length";
            checker
                .ctx
                .emit(bad_mask(span.clone(), mask.name(), &field.name, ty, why));
        }

        let key = match mask {
            Mask::Encrypt => &mut checked.encryption_key,
            mask if mask.is_keyed() => &mut checked.mask_key,
            _ => continue,
        };
        if key.is_none() {
            let reference = key_of(checker, mask);
            checker.require(RequirementKind::Secret, reference.clone(), span.clone());
            *key = Some(reference);
        }
    }
}

/// Requires the mask key if a sink has to encrypt its tombstones. Call this once the sinks have
/// their retractions, which are deletes too.
pub(super) fn require_tombstone_key(
    checker: &mut ScenarioChecker<'_, '_>,
    checked: &mut CheckedSinks,
) {
    if checked.mask_key.is_some() || super::cdc::is_cdc_stream(checker) {
        return;
    }

    let mut sinks = checker.scenario.sinks.iter().zip(&checked.sinks);
    let range = sinks.find_map(|(tag, sink)| {
        let node = sink.node.as_ref()?;
        (node.writes_tombstones() && node.has_sensitive_tombstones()).then_some(tag.range)
    });
    if let Some(range) = range {
        let (reference, span) = (key_of(checker, &Mask::Hash), checker.ctx.span(range));
        checker.require(RequirementKind::Secret, reference.clone(), span);
        checked.mask_key = Some(reference);
    }
}

/// The types that the values of a column had in the sources, and have now. A cast to a wider type
/// does not make them finer.
fn narrower_types<'c>(
    checker: &'c ScenarioChecker<'_, '_>,
    col: &'c TracedColumn,
) -> impl Iterator<Item = &'c DataType> {
    let original = |origin: &ColumnRef| {
        let source = checker
            .views
            .iter()
            .find(|view| view.is_source() && view.name == origin.view)?;
        Some(&find(&source.cols, &origin.column)?.column.ty)
    };
    std::iter::once(&col.column.ty).chain(col.origins.keys().filter_map(original))
}

/// The secret with the key of a mask: the herd's, or else the environment's.
pub(super) fn key_of(checker: &ScenarioChecker<'_, '_>, mask: &Mask) -> String {
    let masking = checker
        .herd()
        .map(|herd| herd.masking.clone())
        .unwrap_or_default();
    let environment = checker.ctx.lookup.environment();
    let (own, shared) = match mask {
        Mask::Encrypt => (masking.encryption_key, &environment.encryption_key),
        _ => (masking.key, &environment.mask_key),
    };
    own.unwrap_or_else(|| shared.clone())
}

pub(super) fn warn_about_dropped_columns(
    checker: &ScenarioChecker<'_, '_>,
    endpoint: &ResolvedEndpoint,
    cols: &[TracedColumn],
    entry: &ContractEntry,
    span: &DiagnosticSpan,
) {
    let contract = &entry.binding.contract;
    let delete = endpoint.delete.as_ref().and_then(|sql| {
        checker
            .ctx
            .engine
            .expr(&sql.text, &schema(cols), &checker.variables)
            .ok()
    });

    let is_used = |name: &String| {
        contract.field(name).is_some()
            || delete
                .iter()
                .any(|typed| typed.reads.iter().any(|(read, _)| read == name))
    };
    let names: Vec<String> = cols
        .iter()
        .map(|col| col.column.name.clone())
        .filter(|name| !is_used(name))
        .collect();

    if !names.is_empty() {
        checker
            .ctx
            .emit(dropped_columns(span.clone(), &contract.name, &names));
    }
}

pub(super) fn written_columns(
    cols: &[TracedColumn],
    entry: Option<&ContractEntry>,
) -> Vec<SinkColumn> {
    let Some(entry) = entry else {
        let column = |col: &TracedColumn| {
            let column = col.column.clone();
            SinkColumn {
                name: column.name,
                ty: column.ty,
                nullable: column.nullable,
                mask: None,
                category: None,
            }
        };
        return cols.iter().map(column).collect();
    };

    let contract = &entry.binding.contract;
    let column = |field: &Field| {
        let col = find(cols, &field.name)?;
        let mask = field.sensitivity.mask.clone();
        let becomes_text = mask.as_ref().is_some_and(Mask::returns_text);
        Some(SinkColumn {
            name: field.name.clone(),
            ty: if becomes_text {
                DataType::String
            } else {
                field.ty.clone()
            },
            nullable: mask == Some(Mask::Null) || !is_never_null(contract, &field.name),
            category: mask
                .as_ref()
                .filter(|mask| mask.is_keyed())
                .and_then(|_| category(&col.value)),
            mask,
        })
    };

    contract.fields.iter().filter_map(column).collect()
}

/// The kind of sensitive data in a column. `None` if it has no labels.
fn category(labels: &PrivacyLabels) -> Option<String> {
    let categories: Vec<&str> = labels.pii_categories().into_iter().collect();
    // Data can be sensitive without being personal.
    let name = if categories.is_empty() {
        "sensitive".to_owned()
    } else {
        categories.join(" ")
    };
    (!labels.is_empty()).then_some(name)
}

pub(super) fn lineage(sink: &str, cols: &[TracedColumn], columns: &[SinkColumn]) -> SinkLineage {
    let column = |column: &SinkColumn| {
        let col = find(cols, &column.name)?;
        Some(ColumnLineage {
            column: column.name.clone(),
            from: col
                .origins
                .iter()
                .map(|(column, how)| (column.clone(), how.influence))
                .collect(),
            certainty: col.certainty.clone(),
            mask: column.mask.clone(),
        })
    };
    SinkLineage {
        sink: sink.to_owned(),
        columns: columns.iter().filter_map(column).collect(),
    }
}
