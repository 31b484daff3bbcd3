//! Checks the arguments of a source that refer to the fields of its contract.

use super::ctx::CheckContext;
use runi_model::contract::Contract;
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::nearest;
use runi_model::diagnostics::shapes::shape_fields;
use runi_model::ir::{ColumnLayout, DataLocation, RecordFormat, StorageFormat};
use runi_model::types::DataType;

pub(super) fn check(
    ctx: &CheckContext<'_>,
    location: &DataLocation,
    contract: &Contract,
    span: &DiagnosticSpan,
) {
    let report =
        |message: String, help: String| ctx.emit(shape_fields(span.clone(), message, help));
    let missing = |key: &str, name: &str, ty: &str| {
        let names: Vec<String> = contract
            .fields
            .iter()
            .map(|field| field.name.clone())
            .collect();
        let help = match nearest(name, &names) {
            Some(near) => format!("did you mean `{near}`?"),
            None => format!("add the field to the contract: `{name}  {ty}`"),
        };
        report(
            format!(
                "`{key}=` names `{name}`, which is not a field of `{}`",
                contract.name
            ),
            help,
        );
    };

    let shape = &location.shape;
    let sheet_name = match &location.format {
        StorageFormat::Spreadsheet(sheet) => &sheet.name_field,
        _ => &None,
    };
    for (key, name, ty) in [
        ("sheetname", sheet_name, "string"),
        ("filename", &shape.filename, "string"),
        ("file_modified", &shape.file_modified, "timestamp"),
        ("deleted", &shape.deleted, "boolean"),
    ] {
        let Some(name) = name else { continue };
        match (contract.field(name).map(|field| &field.ty), ty) {
            (None, _) => missing(key, name, ty),
            (Some(DataType::Unknown), _)
            | (Some(DataType::String), "string")
            | (Some(DataType::Boolean), "boolean")
            | (Some(DataType::Timestamp { .. }), "timestamp") => {}
            (Some(other), _) => report(
                format!("`{key}=` needs a {ty}, but `{name}` is {other}"),
                format!("change its type to `{ty}`"),
            ),
        }
    }

    // Labels follow the columns of such files by their positions in the contract.
    if matches!(
        location.record_format(),
        RecordFormat::Csv { header: false, .. }
            | RecordFormat::Shaped(ColumnLayout {
                has_names: false,
                ..
            })
    ) {
        let is_of_file = |name: &String| shape.file_fields().any(|own| own == name);
        if !contract
            .fields
            .iter()
            .is_sorted_by_key(|field| is_of_file(&field.name))
        {
            let message = "the columns have no names, so the fields of `filename=` and \
                 `file_modified=` must come last"
                .to_owned();
            report(
                message,
                format!("move them to the end of `{}`", contract.name),
            );
        }
    }

    let StorageFormat::FixedWidth(format) = &location.format else {
        return;
    };
    let named: Vec<&String> = format
        .columns
        .iter()
        .filter_map(|column| column.name.as_ref())
        .collect();
    named
        .iter()
        .filter(|name| contract.field(name).is_none())
        .for_each(|name| missing("columns", name, "string"));

    let fields = contract
        .fields
        .iter()
        .filter(|field| shape.file_fields().all(|name| *name != field.name))
        .count();
    if named.is_empty() && fields != format.columns.len() {
        let message = format!(
            "`widths=` has {} widths, but `{}` has {fields} fields in the file",
            format.columns.len(),
            contract.name
        );
        report(
            message,
            "give each field a width, or name the fields: `columns=\"id 1-6, name 7-26\"`"
                .to_owned(),
        );
    }
}
