//! Stages the rows of a sink in a file of the workspace, from which a transaction copies them
//! later.

use super::columns::{self, ColumnError, PgStagedColumn};
use super::load::PgLoad;
use super::output_lock::PgTableLock;
use super::session::{PgSession, PgStagedRows};
use super::{PgDatabases, PgTableName, catalog, state};
use crate::common::staged;
use crate::common::transaction::{RunTransaction, TransactionDriver, rejection_reason};
use arrow::datatypes::{Fields, Schema};
use runi_io::StorageError;
use runi_io::sink::{BatchIdentity, OutputSummary, SinkSpec, SinkWriter};
use runi_model::sql::quote_name;
use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

struct PgStagedLoad {
    databases: Arc<PgDatabases>,
    load: PgLoad,
    interrupt: Arc<AtomicBool>,
    /// Holds the prepared changes. The server rolls them back if the last sink is dropped without a
    /// commit.
    transaction: Option<Arc<RunTransaction<PgSession>>>,
    output_lock: PgTableLock,
}

/// Locks a table, and checks that it can take the rows.
pub(super) fn open(
    spec: &SinkSpec<'_>,
    connection: &str,
    table: PgTableName,
    databases: &Arc<PgDatabases>,
) -> Result<Box<dyn SinkWriter<PgLoad>>, StorageError> {
    let address = spec.location.path.as_str();
    let rejected = |error: ColumnError| StorageError::sink(spec.name, error.to_string());
    let output_lock = PgTableLock::take(databases, connection, address, &table)?;
    state::create(&output_lock.session, spec.name)?;

    let target = catalog::find(&output_lock.session, &table)?;
    if target.is_none()
        && output_lock
            .session
            .query(
                "select 1 from pg_namespace where nspname = $1",
                &[&table.schema],
            )?
            .is_empty()
    {
        let schema = &table.schema;
        return Err(StorageError::sink(
            spec.name,
            format!(
                "the schema `{schema}` does not exist; create it with `create schema {}`",
                quote_name(schema)
            ),
        ));
    }

    let columns = spec
        .schema
        .fields()
        .iter()
        .map(|field| PgStagedColumn::new(field, target.as_ref()))
        .collect::<Result<Vec<_>, _>>()
        .map_err(rejected)?;
    columns::compare(&columns, target.as_ref()).map_err(rejected)?;
    if let Some(target) = &target {
        if let Err(error) =
            spec.check_new_columns(|name| target.columns.iter().any(|column| column.name == name))
            && !output_lock
                .session
                .query(format!("select 1 from {table} limit 1"), &[])?
                .is_empty()
        {
            return Err(error);
        }
        columns::check_zones(&spec.schema, target).map_err(rejected)?;
    }

    let fields: Fields = columns
        .iter()
        .zip(spec.schema.fields())
        .map(|(column, field)| column.staged_field(field))
        .collect();
    let staged_spec = SinkSpec {
        schema: Arc::new(Schema::new(fields)),
        ..spec.clone()
    };
    let (writer, directory, file) = staged::create(&staged_spec, &databases.root)?;
    let load = PgLoad::new(spec, connection, table, columns, file);
    let (databases, interrupt) = (Arc::clone(databases), Arc::clone(&spec.interrupt));
    let mut stage = PgStagedLoad {
        databases,
        load,
        interrupt,
        transaction: None,
        output_lock,
    };
    Ok(staged::sink(
        writer,
        directory,
        address.to_owned(),
        move |written, batch| stage.prepare(written, batch),
    ))
}

impl PgStagedLoad {
    fn prepare(
        &mut self,
        written: &OutputSummary,
        batch: &BatchIdentity,
    ) -> Result<PgLoad, StorageError> {
        let PgStagedLoad {
            databases,
            load,
            interrupt,
            transaction,
            output_lock,
        } = self;
        (load.rows, load.digest) = (written.rows, written.digest.clone());
        output_lock.check()?;

        let mut prepared = load.clone();
        let rows = || {
            let file = runi_state::path_without_links(&databases.root, &load.file)
                .and_then(File::open)
                .map_err(StorageError::io("read", &load.file))?;
            Ok(Some(PgStagedRows {
                file,
                interrupt: Arc::clone(interrupt),
            }))
        };
        let apply = |session: &mut PgSession| {
            let session = session.for_table(&load.address);
            prepared
                .compare(&session, batch)
                .and_then(|()| prepared.apply(&session, rows))
                .or_else(|error| Err(StorageError::sink(&load.sink, rejection_reason(error)?)))
        };

        let key = databases.key(load)?;
        let id = load.id.to_string();
        *transaction = Some(databases.transactions.prepare(
            key,
            id,
            || databases.begin(load),
            apply,
        )?);
        Ok(prepared)
    }
}
