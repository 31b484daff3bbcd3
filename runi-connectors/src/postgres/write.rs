//! Stages the rows of a sink in a file of the workspace, from which a transaction copies them
//! later.

use super::columns::{self, ColumnError, PgStagedColumn};
use super::load::{PgLoad, PgWriter};
use super::output_lock::PgTableLock;
use super::session::PgSession;
use super::{PgDatabases, PgTableName, catalog, parts, state};
use crate::common::staged;
use crate::common::table_load::{LoadRequest, TableLoad, check_reserved_column};
use crate::common::transaction::{RunTransaction, TransactionDriver};
use arrow::datatypes::{Fields, Schema};
use runi_io::StorageError;
use runi_io::dataset::Resolution;
use runi_io::sink::{BatchIdentity, OutputSummary, SinkSpec, SinkWriter};
use runi_model::record::RowChanges;
use runi_model::sql::quote_name;
use std::sync::Arc;

struct PgStagedLoad {
    databases: Arc<PgDatabases>,
    change: PgLoad,
    request: LoadRequest,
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
    check_reserved_column(spec)?;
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
        let has_column = |name: &str| target.columns.iter().any(|column| column.name == name);
        if spec.dataset.resolution != Resolution::FullRefresh
            && let Err(error) = spec.check_new_columns(has_column)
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
    let change = PgLoad {
        load: TableLoad::new(spec, address, file),
        connection: connection.to_owned(),
        table,
        dataset: parts(&spec.dataset_location())?.1,
        columns,
        mode: spec.mode.clone(),
        key_is_unique: spec.key_is_unique,
    };

    let mut stage = PgStagedLoad {
        databases: Arc::clone(databases),
        change,
        request: LoadRequest::new(spec, &databases.root),
        transaction: None,
        output_lock,
    };
    Ok(staged::measuring_sink(
        writer,
        directory,
        address.to_owned(),
        move |output, batch| stage.prepare(output, batch),
    ))
}

impl PgStagedLoad {
    fn prepare(
        &mut self,
        output: &OutputSummary,
        batch: &BatchIdentity,
    ) -> Result<(PgLoad, RowChanges), StorageError> {
        let Self {
            databases,
            change,
            request,
            output_lock,
            ..
        } = &*self;
        output_lock.check()?;

        let mut prepared = change.clone();
        let transaction = databases.transactions.prepare(
            databases.key(change)?,
            change.load.id.clone(),
            || databases.begin(change),
            |session| {
                let session = session.for_table(&change.load.address);
                let mut writer = PgWriter::lock(&session, change, output.rows)?;
                prepared.load.prepare(&mut writer, request, batch, output)
            },
        )?;
        self.transaction = Some(transaction);

        let changes = prepared.load.changes;
        Ok((prepared, changes))
    }
}
