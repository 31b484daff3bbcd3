//! Points out the columns that an overwritten database table keeps after its sink has lost them.

use super::RunOptions;
use runi_io::dataset::{DatasetSpec, DatasetState};
use runi_model::ir::{DatabaseSystem, SinkNode, StorageFormat};
use runi_model::sql::{quote_name, readable_name};
use runi_model::text::quoted;

/// Names the columns that the last load has written and this one does not, and how to drop them.
/// Runi does not drop them itself, because views or other applications may depend on them.
pub(super) fn dropped_columns_notice(
    sink: &SinkNode,
    spec: &DatasetSpec,
    state: &DatasetState,
    options: &RunOptions,
) -> Option<String> {
    let location = options.connectors.written(&sink.location);
    if !location.format.is_database() || spec.keeps_rows() || spec.is_quarantine {
        return None;
    }

    let is_written = |name: &str| {
        let mut planned = spec.layout.columns.iter();
        // Most databases ignore the case of names.
        planned.any(|column| column.name.eq_ignore_ascii_case(name))
    };
    let stored = state.layout.columns.iter();
    let dropped: Vec<&str> = stored
        .map(|column| column.name.as_str())
        .filter(|name| !is_written(name))
        .collect();
    if dropped.is_empty() {
        return None;
    }

    let quote = |name: &str| identifier(name, &location.format);
    let (_, address) = location.path.rsplit_once('/')?;
    let table = Vec::from_iter(address.split('.').map(quote)).join(".");
    let statements: Vec<String> = dropped
        .iter()
        .map(|column| format!("alter table {table} drop column {};", quote(column)))
        .collect();
    Some(format!(
        "`{}` no longer writes {}, but its table keeps old columns; unless you have already \
         dropped or renamed them, run `{}`",
        sink.name,
        quoted(&dropped),
        statements.join(" ")
    ))
}

/// A name in the SQL dialect of a database, quoted only if necessary.
fn identifier(name: &str, format: &StorageFormat) -> String {
    let is_plain = readable_name(name) == name && !name.contains(char::is_uppercase);
    match format {
        _ if is_plain => name.to_owned(),
        StorageFormat::Database {
            system: DatabaseSystem::MySql,
            ..
        } => format!("`{}`", name.replace('`', "``")),
        _ => quote_name(name),
    }
}
