//! Stages the rows of a sink in a file of the workspace, from which a transaction copies them
//! later.

use super::SqlConnectorState;
use super::changes::SqlChanges;
use super::endpoint::{DatabaseEndpoint, TableAddress};
use super::load::{SqlLoad, SqlWriter};
use super::output_lock::SqlTableLock;
use super::session::{SessionAccess, SqlSession, has_row};
use crate::common::staged;
use crate::common::table_load::{LoadRequest, TableLoad, check_reserved_column};
use crate::common::transaction::{RunTransaction, TransactionDriver};
use arrow::datatypes::FieldRef;
use runi_io::StorageError;
use runi_io::dataset::Resolution;
use runi_io::sink::{BatchIdentity, OutputSummary, SinkSpec, SinkWriter};
use runi_io::types::from_arrow;
use runi_model::ir::WriteMode;
use runi_model::record::RowChanges;
use runi_model::schema::Column;
use std::io::{self, ErrorKind};
use std::sync::Arc;

struct SqlStagedLoad {
    shared: Arc<SqlConnectorState>,
    address: TableAddress,
    endpoint: DatabaseEndpoint,
    change: SqlLoad,
    request: LoadRequest,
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

    check_reserved_column(spec)?;
    let column = |field: &FieldRef| match from_arrow(field.data_type()) {
        Some(ty) => Ok(Column {
            name: field.name().clone(),
            ty,
            nullable: field.is_nullable(),
        }),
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
        deletes_other_keys: false,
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
            let has_column = |name: &str| {
                let mut columns = target.columns.iter();
                columns.any(|column| column.name.eq_ignore_ascii_case(name))
            };
            if spec.dataset.resolution != Resolution::FullRefresh
                && let Err(error) = spec.check_new_columns(has_column)
                && has_row(&mut *session, &name).map_err(failed(spec.name, &address))?
            {
                return Err(error);
            }
        }
    }

    let (writer, directory, file) = staged::create(spec, &shared.root)?;
    let display_name = address.display_name.clone();
    let mut stage = SqlStagedLoad {
        shared: Arc::clone(shared),
        address,
        endpoint,
        change: SqlLoad {
            load: TableLoad::new(spec, &display_name, file),
            location: spec.location.clone(),
            changes,
        },
        request: LoadRequest::new(spec, &shared.root),
        transaction: None,
        output_lock,
    };
    Ok(staged::measuring_sink(
        writer,
        directory,
        display_name,
        move |output, batch| stage.prepare(output, batch),
    ))
}

/// For `map_err`: what the table does not accept is an error of the sink, and everything else one
/// of the environment.
fn failed<'a>(
    sink: &'a str,
    address: &'a TableAddress,
) -> impl FnOnce(io::Error) -> StorageError + 'a {
    move |error| match error.kind() {
        ErrorKind::InvalidData => StorageError::sink(sink, error.to_string()),
        _ => address.failed("write")(error),
    }
}

impl SqlStagedLoad {
    fn prepare(
        &mut self,
        output: &OutputSummary,
        batch: &BatchIdentity,
    ) -> Result<(SqlLoad, RowChanges), StorageError> {
        let Self {
            shared,
            address,
            endpoint,
            change,
            request,
            output_lock,
            ..
        } = &*self;
        output_lock.check().map_err(address.failed("write"))?;

        let mut prepared = change.clone();
        let transaction = shared.transactions.prepare(
            shared.key(change)?,
            change.load.id.clone(),
            || shared.connect_until(endpoint, SessionAccess::Write, &request.interrupt),
            |session| {
                let mut writer = SqlWriter::lock(&mut **session, address, &change.changes)
                    .map_err(failed(&change.load.sink, address))?;
                prepared.load.prepare(&mut writer, request, batch, output)
            },
        )?;
        self.transaction = Some(transaction);

        let changes = prepared.load.changes;
        Ok((prepared, changes))
    }
}
