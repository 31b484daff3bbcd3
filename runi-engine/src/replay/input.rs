//! Serves replayed records as a source. They stay in memory, because their sensitive cells are
//! unmasked.

use super::pending::PendingRecord;
use crate::error::EngineError;
use crate::run::RunOptions;
use bytes::Bytes;
use runi_formats::open_files;
use runi_formats::plain::JsonRecord;
use runi_io::connector::read_all;
use runi_io::rows::RawCell;
use runi_io::source::{DataFile, OpenSource, ReadOptions, Source, SourceSpec};
use runi_io::{StorageError, hive};
use runi_model::contract::Contract;
use runi_model::ir::DataLocation;
use runi_model::types::DataType;
use std::collections::{BTreeSet, HashMap};

pub(super) const SCHEME: &str = "replay";

/// The path of the replayed records, as shown in the quarantine and the run log.
pub(super) const ADDRESS: &str = "replay://quarantine";

/// Looks up a field's cell by its current or former name.
pub(super) fn cell<'a>(
    record: &'a JsonRecord,
    contract: &Contract,
    field: &str,
) -> Option<&'a Option<String>> {
    let is_field = |name: &str| {
        name == field
            || contract
                .renamed
                .iter()
                .any(|renamed| renamed.from == name && renamed.to == field)
    };
    record
        .iter()
        .find(|(name, _)| is_field(name))
        .map(|(_, text)| text)
}

/// The current and former names of all `json` fields. Their cells are serialized JSON, so strings
/// are quoted.
pub(super) fn json_fields(contract: &Contract) -> Vec<&str> {
    let names = contract
        .fields
        .iter()
        .map(|field| (&field.name, &field.name));
    let names = names.chain(
        contract
            .renamed
            .iter()
            .map(|renamed| (&renamed.from, &renamed.to)),
    );
    names
        .filter(|(_, now)| {
            contract
                .field(now)
                .is_some_and(|field| field.ty == DataType::Json)
        })
        .map(|(name, _)| name.as_str())
        .collect()
}

/// Adds the Hive partition columns from the file's path to a record.
pub(super) fn with_path(
    mut record: JsonRecord,
    file: &str,
    contract: Option<&Contract>,
) -> JsonRecord {
    let is_binary = |name: &str| {
        let field = contract.and_then(|contract| contract.field(name));
        field.is_some_and(|field| field.ty == DataType::Binary)
    };

    let values = hive::values(file).zip(hive::binary_values(file));
    let missing: JsonRecord = values
        .map(|((name, text), (_, bytes))| {
            let text = if is_binary(&name) {
                bytes.map(hex::encode)
            } else {
                text
            };
            (name, text)
        })
        .filter(|(name, _)| record.iter().all(|(own, _)| own != name))
        .collect();
    record.extend(missing);
    record
}

/// Rereads records from a file by record number. Returns `None` if the path is ambiguous or the
/// file's digest has changed.
pub(super) fn originals(
    source: &DataLocation,
    contract: &Contract,
    records: &[&PendingRecord],
    digests: &[&String],
    options: &RunOptions,
) -> Result<Option<HashMap<u64, JsonRecord>>, EngineError> {
    // A table does not keep the order of its rows.
    let (Some(first), [digest], false) = (records.first(), digests, source.format.is_table())
    else {
        return Ok(None);
    };
    let location = DataLocation {
        path: first.file.clone(),
        ..source.clone()
    };
    let wanted = records
        .iter()
        .map(|record| record.row)
        .collect::<BTreeSet<_>>();

    let mut found = HashMap::new();
    let json = json_fields(contract);
    let files = read_all::<EngineError>(
        &options.connectors,
        &SourceSpec::of(&first.source, &location, Some(contract), &options.root),
        &mut |decoded| {
            let Some(origin) = &decoded.rows.origin else {
                return Ok(());
            };
            let raw = &origin.chunk.raw;
            for at in (0..decoded.rows.len())
                .map(|row| origin.record(row))
                .filter(|at| wanted.contains(&raw.number(*at)))
            {
                let cell = |cell: RawCell| {
                    let needs_quotes =
                        raw.quotes_strings() && !cell.json && json.contains(&cell.column.as_str());
                    (
                        cell.column,
                        cell.text.map(|text| {
                            if needs_quotes {
                                serde_json::Value::from(text).to_string()
                            } else {
                                text
                            }
                        }),
                    )
                };
                found.insert(
                    raw.number(at),
                    with_path(
                        raw.cells(at).into_iter().map(cell).collect(),
                        &first.file,
                        Some(contract),
                    ),
                );
            }
            Ok(())
        },
    )?;

    Ok(matches!(files.as_slice(), [file] if file.digest == **digest).then_some(found))
}

/// A CSV file with a header.
pub(super) struct ReplayCsv(Bytes);

impl ReplayCsv {
    pub(super) fn new(contract: &Contract, records: &[JsonRecord]) -> Self {
        let is_given = |field: &str| {
            records
                .iter()
                .any(|record| cell(record, contract, field).is_some())
        };
        let fields: Vec<&str> = contract
            .fields
            .iter()
            .filter(|field| field.default.is_none() || is_given(&field.name))
            .map(|field| &*field.name)
            .collect();

        let quoted = |text: &str| format!("\"{}\"", text.replace('"', "\"\""));
        let mut csv = fields
            .iter()
            .map(|name| quoted(name))
            .collect::<Vec<_>>()
            .join(",")
            + "\n";

        for record in records {
            let cells = fields.iter().map(|field| {
                cell(record, contract, field)
                    .and_then(Option::as_deref)
                    .map(quoted)
                    .unwrap_or_default()
            });
            csv += &(cells.collect::<Vec<_>>().join(",") + "\n");
        }
        Self(csv.into())
    }
}

impl std::fmt::Debug for ReplayCsv {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Records(…)")
    }
}

impl Source for ReplayCsv {
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        open_files(
            spec,
            vec![DataFile::fixed(
                ADDRESS,
                self.0.len() as u64,
                self.0.clone(),
            )],
            options,
        )
    }
}
