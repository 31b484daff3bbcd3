//! Stages the rows of a sink in a file of the workspace, from which a transaction copies them
//! later.

use super::SqlConnectorState;
use super::changes::SqlChanges;
use super::endpoint::{DatabaseEndpoint, TableAddress};
use super::load::{LockedTable, SqlLoad};
use super::output_lock::SqlTableLock;
use super::session::{LOAD, SessionAccess, SqlSession, has_row};
use crate::common::staged;
use crate::common::transaction::{RunTransaction, TransactionDriver};
use arrow::datatypes::FieldRef;
use runi_io::StorageError;
use runi_io::sink::{BatchConflict, BatchIdentity, OutputSummary, SinkSpec, SinkWriter};
use runi_io::types::from_arrow;
use runi_model::ir::WriteMode;
use runi_model::schema::Column;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

struct SqlStagedLoad {
    shared: Arc<SqlConnectorState>,
    address: TableAddress,
    endpoint: DatabaseEndpoint,
    load: SqlLoad,
    interrupt: Arc<AtomicBool>,
    /// Holds the prepared changes. They are rolled back if the last sink is dropped without a
    /// commit.
    transaction: Option<Arc<RunTransaction<Box<dyn SqlSession>>>>,
    output_lock: Arc<SqlTableLock>,
}

/// Locks a table, and checks that it can take the rows.
pub(super) fn open(
    spec: &SinkSpec<'_>,
    shared: &Arc<SqlConnectorState>,
) -> Result<Box<dyn SinkWriter<SqlLoad>>, StorageError> {
    let address = TableAddress::of(spec.location)?;
    if matches!(spec.mode, WriteMode::History { .. }) {
        return Err(StorageError::sink(
            spec.name,
            format!("`mode=history` is not available for {}", address.system),
        ));
    }

    let column = |field: &FieldRef| match from_arrow(field.data_type()) {
        Some(ty) if !field.name().eq_ignore_ascii_case(LOAD) => Ok(Column {
            name: field.name().clone(),
            ty,
            nullable: field.is_nullable(),
        }),
        Some(_) => Err(StorageError::sink(
            spec.name,
            format!("the column `{LOAD}` belongs to Runi; give it another name"),
        )),
        None => Err(StorageError::sink(
            spec.name,
            format!(
                "{} has no type for the column `{}`; cast it",
                address.system,
                field.name()
            ),
        )),
    };
    let columns = spec
        .schema
        .fields()
        .iter()
        .map(column)
        .collect::<Result<_, _>>()?;
    let changes = SqlChanges {
        columns,
        mode: spec.mode.clone(),
        key_is_unique: spec.key_is_unique,
    };

    let endpoint = shared.writable(&address)?;
    let output_lock = SqlTableLock::take(shared, &endpoint, &address)?;
    if let Some(endpoint) = shared.existing(&address)? {
        let mut session = shared.connect_until(&endpoint, SessionAccess::Read, &spec.interrupt)?;
        let name = session.name(&address.table);
        if let Some(target) = session
            .describe(&address.table)
            .map_err(failed(spec.name, &address))?
        {
            changes
                .spelled(address.system, Some(&target))
                .check(&target)
                .map_err(failed(spec.name, &address))?;
            if let Err(error) = spec.check_new_columns(|name| {
                target
                    .columns
                    .iter()
                    .any(|column| column.name.eq_ignore_ascii_case(name))
            }) && has_row(&mut *session, &name).map_err(failed(spec.name, &address))?
            {
                return Err(error);
            }
        }
    }

    let (writer, directory, file) = staged::create(spec, &shared.root)?;
    let shared = Arc::clone(shared);
    let load = SqlLoad::new(spec, changes, file);
    let interrupt = Arc::clone(&spec.interrupt);
    let display_name = address.display_name.clone();
    let mut stage = SqlStagedLoad {
        shared,
        address,
        endpoint,
        load,
        interrupt,
        transaction: None,
        output_lock,
    };
    Ok(staged::sink(
        writer,
        directory,
        display_name,
        move |written, batch| stage.prepare(written, batch),
    ))
}

/// For `map_err`: what the table does not accept is an error of the sink, and everything else one
/// of the environment.
fn failed<'a>(
    sink: &'a str,
    address: &'a TableAddress,
) -> impl FnOnce(io::Error) -> StorageError + 'a {
    move |error| match error.downcast::<BatchConflict>() {
        Ok(conflict) => conflict.into_error(sink),
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            StorageError::sink(sink, error.to_string())
        }
        Err(error) => address.failed("write")(error),
    }
}

impl SqlStagedLoad {
    fn prepare(
        &mut self,
        written: &OutputSummary,
        batch: &BatchIdentity,
    ) -> Result<SqlLoad, StorageError> {
        let SqlStagedLoad {
            shared,
            address,
            endpoint,
            load,
            interrupt,
            transaction,
            output_lock,
        } = self;
        (load.rows, load.digest) = (written.rows, written.digest.clone());
        output_lock.check().map_err(address.failed("write"))?;

        *transaction = Some(shared.transactions.prepare(
            shared.key(load)?,
            load.id.clone(),
            || shared.connect_until(endpoint, SessionAccess::Write, interrupt),
            |session| {
                LockedTable::hold(&mut **session, address)
                    .and_then(|mut table| load.prepare(&mut table, batch, &shared.root, interrupt))
                    .map_err(failed(&load.sink, address))
            },
        )?);
        Ok(load.clone())
    }
}
