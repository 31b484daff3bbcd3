//! Erases the rows of a data subject. Rows are matched on the client, so that no value reaches the
//! server's log.

use super::output_lock::PgTableLock;
use super::session::PgSession;
use super::state::PgDataset;
use super::{PgDatabases, PgTableName, catalog, checksum};
use crate::common::ChangeMode;
use crate::common::table_load::Observation;
use arrow::array::{ArrayRef, RecordBatch, StringArray};
use runi_io::StorageError;
use runi_io::connector::{ErasureFilter, ErasureMatches};
use runi_model::sql::{literal, quote_name};
use std::sync::Arc;

const BATCH_ROWS: usize = 8192;

/// The system columns that locate a row. No user column can have their names.
const ROW_ID_COLUMNS: [&str; 2] = ["tableoid", "ctid"];

pub(super) fn erase(
    databases: &PgDatabases,
    connection: &str,
    address: &str,
    table: &PgTableName,
    filter: &mut dyn ErasureFilter,
    mode: ChangeMode,
) -> Result<ErasureMatches, StorageError> {
    let is_preview = mode == ChangeMode::Preview;
    let _output_lock = (!is_preview)
        .then(|| PgTableLock::take(databases, connection, address, table))
        .transpose()?;
    let session = databases.session(
        connection,
        if is_preview { "read" } else { "write" },
        address,
    )?;
    let Some(relation) = catalog::find(&session, table)? else {
        return Ok(ErasureMatches::default());
    };

    // Without this setting, the server would hide some rows instead of failing.
    session.execute("begin; set local row_security = off")?;
    let mut dataset = PgDataset::new(&session, table, table);
    let observed = if is_preview {
        None
    } else {
        dataset.lock()?;
        session.execute(format!("lock table {table} in share row exclusive mode"))?;
        Some(Observation::with_checksum(&mut dataset)?)
    };

    // If the table belongs to one interval, the erasure must not look like a reason to reload it.
    let updates_checksum = !is_preview && checksum::is_unchanged(&session, table)? == Some(true);

    let needed = relation
        .columns
        .iter()
        .map(|column| column.name.as_str())
        .filter(|name| filter.needs(name) || filter.suspects(name));
    let names: Vec<&str> = ROW_ID_COLUMNS.into_iter().chain(needed).collect();
    let texts: Vec<String> = names
        .iter()
        .map(|name| format!("{}::text", quote_name(name)))
        .collect();
    session.execute(format!(
        "declare searched no scroll cursor for select {} from {table}",
        texts.join(", ")
    ))?;

    let mut found = ErasureMatches::default();
    loop {
        let rows = session.query(format!("fetch {BATCH_ROWS} from searched"), &[])?;
        if rows.is_empty() {
            break;
        }

        let column = |at: usize| {
            rows.iter()
                .map(|row| row.try_get::<_, Option<&str>>(at))
                .collect::<Result<StringArray, _>>()
        };
        let columns = (0..names.len())
            .map(column)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| session.failed(&error))?;
        let batch = RecordBatch::try_from_iter(
            names
                .iter()
                .zip(&columns)
                .map(|(name, column)| (name, Arc::new(column.clone()) as ArrayRef)),
        );

        let own = found.count(
            filter.match_rows(&batch.map_err(StorageError::context("cannot search a table"))?)?,
        );
        if let [tables, tuples, ..] = columns.as_slice()
            && !is_preview
        {
            own.set_indices().try_for_each(|row| {
                delete(&session, table, tables.value(row), tuples.value(row))
            })?;
        }
    }

    session.execute("close searched")?;
    if let Some(observed) = observed.filter(|_| found.own() > 0) {
        observed.record_erasure(&mut dataset)?;
    }
    if updates_checksum && found.own() > 0 {
        let omitted = checksum::omitted_columns(&session, table)?;
        checksum::record(&session, table, &omitted)?;
    }
    session.commit()?;
    Ok(found)
}

fn delete(
    session: &PgSession,
    table: &PgTableName,
    partition: &str,
    tuple: &str,
) -> Result<(), StorageError> {
    let partition = literal(partition);
    let tuple = literal(tuple);
    session.execute(format!(
        "delete from {table} where tableoid = {partition}::oid and ctid = {tuple}::tid"
    ))
}
