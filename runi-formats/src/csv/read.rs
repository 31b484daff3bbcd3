//! Reads CSV and other delimited text.

use super::records::CsvFormat;
use crate::path_columns;
use crate::text::{Framing, Quoting, TextFile, TextReader, head, text_schema};
use memchr::memchr;
use runi_io::StorageError;
use runi_io::source::drift::{self, ColumnMatch};
use runi_io::source::{
    DataFile, NameIndex, OpenSource, ReadOptions, SchemaDrift, SourceSpec, contract_schema,
};
use runi_model::ir::CsvDialect;
use std::collections::HashSet;
use std::fmt::Display;

/// Reads the header of each file and matches the columns by name.
///
/// # Errors
/// When a header is invalid or repeats a column that is read, or the contract does not allow the
/// drift.
pub(crate) fn open(
    spec: &SourceSpec<'_>,
    format: &CsvDialect,
    files: Vec<DataFile>,
    options: &ReadOptions,
) -> Result<OpenSource, StorageError> {
    let CsvDialect { header, .. } = format;
    let (quoting, framing) = record_syntax(format);

    let several = files.len() > 1;
    let mut names: Vec<String> = spec
        .contract
        .map(|c| c.fields.iter().map(|f| f.name.clone()).collect())
        .unwrap_or_default();
    let mut drifts: Vec<SchemaDrift> = Vec::new();
    let mut opened = Vec::new();

    for file in files {
        let bad = |message: String| spec.bad_input(&file.name, message);
        let head = head(spec, &file, framing, 1)?;
        let first = head.records.first().map(|span| span.slice(&head.data));
        let format = CsvFormat::new(format, quoting);
        if *header {
            check_header(first, head.broken, &format, bad)?;
        }

        let cells = first.map(|record| format.cell_values(record));
        let in_file = || {
            names
                .iter()
                .filter(|name| spec.location.shape.file_fields().all(|own| own != *name))
                .cloned()
                .collect()
        };
        let columns: Vec<String> = match (cells, *header) {
            (None, _) => in_file(),
            (Some(cells), true) => {
                let cells: Option<Vec<String>> = cells
                    .into_iter()
                    .map(|cell| String::from_utf8(cell).ok())
                    .collect();
                cells.ok_or_else(|| bad(format!("has a header that {}", file.invalid_text())))?
            }
            (Some(_), false) if spec.contract.is_some() => in_file(),
            (Some(cells), false) => (1..=cells.len()).map(|i| format!("column_{i}")).collect(),
        };

        let in_path = path_columns::values(spec, &file, |name| {
            columns.iter().any(|column| column == name)
        });

        let mut names_are_data = false;
        let targets: Vec<Option<usize>> = match spec.contract {
            Some(_) if first.is_none() && *header => {
                drifts.push(SchemaDrift::NoHeader.in_file(several, &file.name));
                (0..columns.len()).map(Some).collect()
            }
            Some(contract) => {
                let matched = ColumnMatch::by_name(contract, &columns);
                let is_read = |column: usize| matches!(matched.fields.get(column), Some(Some(_)));
                check_unique_columns(&columns, is_read, bad)?;

                names_are_data = matched.names_are_data;
                let targets = matched.read_fields(contract);
                let drift = matched
                    .drift
                    .into_iter()
                    .filter(|drift| path_columns::remains(drift, &in_path));
                drifts.extend(drift.map(|drift| drift.in_file(several, &file.name)));
                targets
            }
            None => {
                check_unique_columns(&columns, |_| true, bad)?;
                if names.is_empty() {
                    names.clone_from(&columns);
                }
                if names != columns {
                    let (own, earlier) = (drift::shortened(&columns), drift::shortened(&names));
                    return Err(bad(format!(
                        "has the columns {own}, but an earlier file has {earlier}"
                    )));
                }
                (0..columns.len()).map(Some).collect()
            }
        };

        let has_one_column = columns.len() == 1;
        if spec.needs(&in_path) {
            let columns = number_repeated(columns);
            let format = format.with_columns(columns, targets, names_are_data, names.len());
            opened.push(TextFile {
                file,
                format,
                has_header: *header,
                has_one_column,
                in_path,
            });
        }
    }

    let schema = spec
        .contract
        .map_or_else(|| text_schema(&names), contract_schema);
    Ok(TextReader::new(spec.name, schema, opened, framing, options)
        .into_splittable_source(drift::check(spec, drifts)?, None))
}

/// How cells are quoted, and how records end. Without quoting, each line is a record.
fn record_syntax(format: &CsvDialect) -> (Option<Quoting>, Framing) {
    let Some(quote) = format.quote else {
        return (None, Framing::Lines);
    };

    let backslash = format.backslash_escapes.then_some(b'\\');
    let escape = backslash.unwrap_or(quote);
    let (delimiter, quoting) = (format.delimiter, Quoting { quote, escape });
    (Some(quoting), Framing::Quoted { delimiter, quoting })
}

/// Rejects a first record that cannot be a header. `broken` says why it is malformed.
fn check_header(
    first: Option<&[u8]>,
    broken: Option<impl Display>,
    format: &CsvFormat,
    bad: impl Fn(String) -> StorageError,
) -> Result<(), StorageError> {
    if first.is_some_and(|record| record.starts_with(b"{\"")) {
        return Err(bad("contains JSON; read it with `type=json`".to_owned()));
    }
    if first.is_some_and(|record| memchr(0, record).is_some()) {
        return Err(bad(
            "has a zero byte in its header, so it is not a text file; check which format it has"
                .to_owned(),
        ));
    }

    // Such line endings also make the record malformed if they follow a closing quote.
    if first.is_some_and(|record| format.has_unquoted_return(record)) {
        return Err(bad(
            "has a carriage return in its header; if its lines end so, \
             convert them with `tr '\\r' '\\n'`"
                .to_owned(),
        ));
    }
    if let Some(reason) = broken {
        return Err(bad(format!("has a header that {reason}")));
    }

    Ok(())
}

/// Rejects a repeated name if its first column is read, because either column could be the right
/// one.
fn check_unique_columns(
    columns: &[String],
    is_read: impl Fn(usize) -> bool,
    bad: impl Fn(String) -> StorageError,
) -> Result<(), StorageError> {
    let names: NameIndex = columns.iter().map(String::as_str).collect();

    for (position, name) in columns.iter().enumerate() {
        let first = names.find(name.as_bytes(), 0);
        if first.is_some_and(|first| first != position && is_read(first)) {
            return Err(bad(format!("has the column `{name}` twice")));
        }
    }
    Ok(())
}

/// Appends its column number to each repetition of a name, so that the keys of a quarantined record
/// are unique.
fn number_repeated(mut columns: Vec<String>) -> Vec<String> {
    let mut seen = HashSet::new();
    for (name, number) in columns.iter_mut().zip(1_usize..) {
        if !seen.insert(name.clone()) {
            *name = format!("{name}#{number}");
        }
    }
    columns
}
