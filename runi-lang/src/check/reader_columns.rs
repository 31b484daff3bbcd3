//! Compares the contract of a source with the columns that another scenario writes.
//!
//! Only differences that would stop the run are reported. `@drift` decides about the others.

use super::api::ContractEntry;
use super::conformance::field_span;
use super::sources::is_never_null;
use runi_model::contract::{Field, OnFail};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::names::{column_not_written, column_written_as};
use runi_model::ir::{MetadataColumn, RecordFormat};
use runi_model::types::{DataType, widens};

/// A source with its own contract.
pub(super) struct ReaderColumns<'r> {
    pub(super) span: DiagnosticSpan,
    pub(super) contract: &'r ContractEntry,
    pub(super) format: RecordFormat,
    /// The fields of `filename=` and `file_modified=`.
    pub(super) file_fields: &'r [String],
}

impl ReaderColumns<'_> {
    /// The fields that cannot be read from the `columns` that the scenario `writer` writes.
    pub(super) fn mismatches(
        &self,
        writer: &str,
        columns: &[(String, DataType)],
    ) -> Vec<Diagnostic> {
        let contract = &self.contract.binding.contract;
        let mismatch = |field: &Field| {
            let is_old_name = |name: &String| {
                let mut renamed = contract.renamed.iter();
                renamed.any(|renamed| renamed.to == field.name && renamed.from == *name)
            };
            let column = columns
                .iter()
                .find(|(name, _)| *name == field.name)
                .or_else(|| columns.iter().find(|(name, _)| is_old_name(name)));

            let span = || self.span.clone();
            let declared = || field_span(self.contract, &field.name);
            match column {
                None if self.needs_column(field) => {
                    let names: Vec<String> = columns.iter().map(|(name, _)| name.clone()).collect();
                    let name = &field.name;
                    Some(column_not_written(span(), writer, name, &names, declared()))
                }
                Some((_, ty)) if self.rejects_type(field, ty) => {
                    Some(column_written_as(span(), writer, field, ty, declared()))
                }
                None | Some(_) => None,
            }
        };
        contract.fields.iter().filter_map(mismatch).collect()
    }

    fn needs_column(&self, field: &Field) -> bool {
        if self.file_fields.contains(&field.name) || MetadataColumn::is_reserved(&field.name) {
            return false;
        }

        let contract = &self.contract.binding.contract;
        let is_required = is_never_null(contract, &field.name);
        match self.format {
            // A missing key is a null.
            RecordFormat::Json => is_required,
            RecordFormat::Csv { header: true, .. }
            | RecordFormat::Parquet
            | RecordFormat::Arrow
            | RecordFormat::Avro
            | RecordFormat::Delta
            | RecordFormat::Database
            | RecordFormat::Postgres => is_required || contract.drift.missing == OnFail::Fail,
            // These match columns by position, or add columns of their own.
            RecordFormat::Csv { header: false, .. }
            | RecordFormat::Shaped(_)
            | RecordFormat::Kafka
            | RecordFormat::Plugin => false,
        }
    }

    fn rejects_type(&self, field: &Field, written: &DataType) -> bool {
        let is_typed = matches!(
            self.format,
            RecordFormat::Parquet | RecordFormat::Arrow | RecordFormat::Delta
        );
        is_typed
            && self.contract.binding.contract.drift.retyped == OnFail::Fail
            && !may_read(&field.ty, written)
    }
}

/// Whether a field of the type `declared` may be able to read a typed column.
fn may_read(declared: &DataType, written: &DataType) -> bool {
    // Enums and JSON are stored as text, and their values are checked row by row.
    let is_text = |ty: &DataType| ty.is_textual() || *ty == DataType::Json;
    match (declared, written) {
        // What fits depends on how the format stores these types.
        (DataType::Timestamp { .. }, DataType::Timestamp { .. })
        | (DataType::Struct(_), DataType::Struct(_)) => true,
        (DataType::List(declared), DataType::List(written))
        | (DataType::Map(_, declared), DataType::Map(_, written)) => may_read(declared, written),
        _ => is_text(declared) && is_text(written) || widens(written, declared),
    }
}
