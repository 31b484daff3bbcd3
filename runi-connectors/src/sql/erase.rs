//! Erases the rows of a data subject. Rows are matched on the client and deleted by fingerprint, so
//! that no value reaches the server's log.

use super::endpoint::TableAddress;
use super::output_lock::SqlTableLock;
use super::session::{RelationColumn, SessionAccess, SqlSession, rejected};
use super::state::{SqlDataset, has_states};
use super::{SqlConnectorState, read, spelling};
use crate::common::ChangeMode;
use crate::common::table_load::Observation;
use arrow::array::{ArrayBuilder, ArrayRef, RecordBatch, StringBuilder};
use runi_io::StorageError;
use runi_io::connector::{ErasureFilter, ErasureMatches};
use runi_model::ir::DatabaseSystem;
use runi_model::sql::literal;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

const BATCH_ROWS: usize = 8192;

/// The number of fingerprints in a statement.
const FINGERPRINTS: usize = 1000;

/// Where the values of deleted rows may still be, for the report of an erasure.
pub(crate) fn retention_note(system: DatabaseSystem) -> &'static str {
    match system {
        DatabaseSystem::MySql => {
            "the server keeps deleted rows on its disk until `optimize table`, and in its binary \
             log"
        }
        DatabaseSystem::Snowflake => {
            "Time Travel and then Fail-safe keep deleted rows for their periods, and each clone \
             of the table has its own rows; rows that a policy hides or masks for the role were \
             not found"
        }
        DatabaseSystem::Sqlite => {
            "the rows were overwritten in the file; its write-ahead log keeps them while another \
             program has it open"
        }
        DatabaseSystem::DuckDb => {
            "the file keeps deleted rows in its blocks; to remove them, copy it with \
             `copy from database` and delete the old one"
        }
        _ => "the database may keep deleted rows in its logs and backups",
    }
}

pub(super) fn erase(
    shared: &SqlConnectorState,
    address: &TableAddress,
    filter: &mut dyn ErasureFilter,
    mode: ChangeMode,
) -> Result<ErasureMatches, StorageError> {
    let is_preview = mode == ChangeMode::Preview;
    let Some(endpoint) = shared.existing(address)? else {
        return Ok(ErasureMatches::default());
    };
    let (endpoint, access, action) = if is_preview {
        (endpoint, SessionAccess::Read, "read")
    } else {
        (shared.writable(address)?, SessionAccess::Write, "write")
    };
    let _output_lock = (!is_preview)
        .then(|| SqlTableLock::take(shared, &endpoint, address))
        .transpose()?;

    let mut session = shared.connect(&endpoint, access)?;
    let found = search_and_delete(&mut *session, address, filter, is_preview);
    drop(session);
    read::invalidate(shared, &endpoint, address);
    found.map_err(|error| {
        error
            .downcast::<StorageError>()
            .unwrap_or_else(address.failed(action))
    })
}

fn search_and_delete(
    session: &mut dyn SqlSession,
    address: &TableAddress,
    filter: &mut dyn ErasureFilter,
    is_preview: bool,
) -> io::Result<ErasureMatches> {
    let Some(relation) = session.describe(&address.table)? else {
        return Ok(ErasureMatches::default());
    };

    let names = spelling::fields(address.system, &relation, &filter.columns());
    let mut needed: Vec<&RelationColumn> = Vec::new();
    let mut searched: Vec<(String, String)> = Vec::new();
    for (column, name) in relation.columns.iter().zip(names) {
        if filter.needs(&name) {
            needed.push(column);
            searched.push((name, session.selected(column)?));
        } else if filter.suspects(&name)
            // No sink can have written a column whose type is not supported.
            && let Ok(selected) = session.selected(column)
        {
            searched.push((name, selected));
        }
    }
    if searched.is_empty() {
        return Ok(ErasureMatches::default());
    }

    let (names, selected): (Vec<String>, Vec<String>) = searched.into_iter().unzip();
    let table = session.name(&address.table);
    let fingerprint = if needed.is_empty() {
        literal("")
    } else {
        session.fingerprint(&needed)
    };

    let cells = std::iter::repeat_with(StringBuilder::new)
        .take(names.len() + 1)
        .collect();
    let mut search = ErasureScan {
        filter,
        names,
        cells,
        found: ErasureMatches::default(),
        fingerprints: BTreeSet::new(),
    };
    session.query(
        &format!("select {fingerprint}, {} from {table}", selected.join(", ")),
        &mut |row| search.add(row),
    )?;
    search.match_rows()?;
    if is_preview || search.fingerprints.is_empty() {
        return Ok(search.found);
    }

    if let Some(why) = relation.read_only_reason {
        return Err(rejected(why));
    }
    let deletes: Vec<String> = Vec::from_iter(search.fingerprints)
        .chunks(FINGERPRINTS)
        .map(|part| part.join(", "))
        .map(|part| format!("delete from {table} where {fingerprint} in ({part})"))
        .collect();

    delete_rows(session, address, &deletes)?;
    session.commit()?;
    Ok(search.found)
}

/// Runs the statements, and updates the state if Runi loads the table.
fn delete_rows(
    session: &mut dyn SqlSession,
    address: &TableAddress,
    deletes: &[String],
) -> io::Result<()> {
    if !has_states(session, address)? {
        return deletes.iter().try_for_each(|sql| session.execute(sql));
    }

    let mut dataset = SqlDataset::lock(session, address)?;
    let observed = Observation::with_checksum(&mut dataset).map_err(io::Error::other)?;
    for sql in deletes {
        dataset.session.execute(sql)?;
    }
    observed
        .record_erasure(&mut dataset)
        .map_err(io::Error::other)
}

struct ErasureScan<'a> {
    filter: &'a mut dyn ErasureFilter,
    names: Vec<String>,
    /// The fingerprints of the rows that wait for the filter, and then the columns with the `names`.
    cells: Vec<StringBuilder>,
    found: ErasureMatches,
    /// The fingerprints of the subject's rows, as SQL literals.
    fingerprints: BTreeSet<String>,
}

impl ErasureScan<'_> {
    fn add(&mut self, row: &[Option<&[u8]>]) -> io::Result<()> {
        self.cells
            .iter_mut()
            .zip(row)
            .for_each(|(column, cell)| column.append_option(cell.map(String::from_utf8_lossy)));
        if self
            .cells
            .first()
            .is_some_and(|column| column.len() >= BATCH_ROWS)
        {
            self.match_rows()
        } else {
            Ok(())
        }
    }

    fn match_rows(&mut self) -> io::Result<()> {
        let cells: Vec<_> = self.cells.iter_mut().map(StringBuilder::finish).collect();
        let [fingerprints, columns @ ..] = cells.as_slice() else {
            return Ok(());
        };
        let columns = self
            .names
            .iter()
            .zip(columns)
            .map(|(name, column)| (name, Arc::new(column.clone()) as ArrayRef));
        let batch = RecordBatch::try_from_iter(columns).map_err(io::Error::other)?;
        for row in self
            .found
            .count(self.filter.match_rows(&batch).map_err(io::Error::other)?)
            .set_indices()
        {
            self.fingerprints.insert(literal(fingerprints.value(row)));
        }
        Ok(())
    }
}
