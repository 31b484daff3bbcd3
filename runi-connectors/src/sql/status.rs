//! The identity of a table with `since=`, and the rows that open transactions can still add to it.

use super::SqlConnectorState;
use super::endpoint::TableAddress;
use super::read::field_names;
use super::session::{
    ColumnDomain, RelationColumn, SessionAccess, SqlSession, number, query_strings,
};
use super::uncommitted::UncommittedRows;
use crate::common::horizon::{integer_horizon, lingering_transactions};
use runi_io::StorageError;
use runi_io::source::{CommitHorizon, CursorColumn, SourceIdentity, SourceSpec, SourceStatus};
use runi_model::ir::DatabaseSystem;
use runi_model::sql::{literal, quote_name};
use std::collections::BTreeSet;
use std::io;

/// The transactions that have written something or wait to do so, in all databases of the server.
const MYSQL_WRITERS: &str = "select trx_id from information_schema.innodb_trx where \
     trx_rows_modified > 0 or trx_state = 'LOCK WAIT'";

pub(super) fn find(
    spec: &SourceSpec<'_>,
    shared: &SqlConnectorState,
    cursor: Option<CursorColumn<'_>>,
) -> Result<SourceStatus, StorageError> {
    let address = TableAddress::of(spec.location)?;
    // The scheme and the host are the first three parts of `mysql://host/database/table`.
    let host_parts = if spec.location.scheme().is_some() {
        3
    } else {
        0
    };
    let parts: Vec<&str> = spec.location.path.split('/').skip(host_parts).collect();
    let mut identity = SourceIdentity {
        server: None,
        table: parts.join("/"),
    };
    if address.system == DatabaseSystem::Snowflake {
        // It enforces no keys, and shows only one's own transactions.
        return Ok(SourceStatus {
            identity: Some(identity),
            ..SourceStatus::default()
        });
    }

    let missing = || address.missing(spec.name);
    let endpoint = shared.existing(&address)?.ok_or_else(missing)?;
    let mut session = shared.connect_until(&endpoint, SessionAccess::Read, spec.interrupt)?;
    let relation = session.describe(&address.table);
    let relation = relation
        .map_err(address.failed("read"))?
        .ok_or_else(missing)?;
    let names = field_names(spec, &address, &relation);
    let fields = || relation.columns.iter().zip(&names);

    let mut status = SourceStatus {
        primary_key: fields()
            .filter(|(column, _)| relation.primary_key.contains(&column.name))
            .map(|(_, field)| field.clone())
            .collect(),
        ..SourceStatus::default()
    };

    // A file has one writer at a time, so its rows commit in the order of their cursor.
    if address.system == DatabaseSystem::MySql {
        let session = &mut *session;
        identity.server = mysql_server(session).map_err(address.failed("read"))?;
        status.generation = mysql_generation(session, &address).map_err(address.failed("read"))?;

        if let Some(cursor) = cursor
            && let Some((column, _)) = fields().find(|(_, field)| *field == cursor.name)
        {
            let table = session.name(&address.table);
            let uncommitted = UncommittedRows::new(&table, &relation, column, cursor, spec);
            status.horizon = mysql_horizon(session, &table, column, cursor, &uncommitted)
                .map_err(address.failed("read"))?;
        }
    }

    status.identity = Some(identity);
    Ok(status)
}

/// MariaDB has no server UUID.
fn mysql_server(session: &mut dyn SqlSession) -> io::Result<Option<String>> {
    let mut found: Vec<[String; 2]> = query_strings(session, "show variables like 'server_uuid'")?;
    Ok(found.pop().map(|[_, uuid]| uuid))
}

/// It differs on another server and for a recreated table, but also after `alter table`.
fn mysql_generation(
    session: &mut dyn SqlSession,
    address: &TableAddress,
) -> io::Result<Option<String>> {
    let query = format!(
        "select concat_ws(' ', @@server_id, create_time) from information_schema.tables where \
         table_schema = database() and table_name = {}",
        literal(&address.table.name)
    );
    let mut found: Vec<[String; 1]> = query_strings(session, &query)?;
    Ok(found.pop().map(|[generation]| generation))
}

fn mysql_horizon(
    session: &mut dyn SqlSession,
    table: &str,
    column: &RelationColumn,
    cursor: CursorColumn<'_>,
    uncommitted: &UncommittedRows,
) -> io::Result<Option<CommitHorizon>> {
    let value = if !cursor.is_integer {
        let seconds = number(session, "select unix_timestamp()")?;
        seconds.map(|seconds| i128::from(seconds) * 1_000_000_000)
    } else if column.values == ColumnDomain::Integers {
        let name = quote_name(&column.name);
        let mut found: Vec<[String; 1]> =
            query_strings(session, &format!("select max({name}) from {table}"))?;
        found.pop().and_then(|[text]| integer_horizon(&text))
    } else {
        None
    };
    let Some(mut value) = value else {
        return Ok(None);
    };

    let lingering = lingering_transactions(|| -> io::Result<BTreeSet<String>> {
        let ids: Vec<[String; 1]> = query_strings(&mut *session, MYSQL_WRITERS)?;
        Ok(ids.into_iter().flatten().collect())
    });
    let open_transactions = match lingering {
        // Without the privilege `PROCESS`, only their rows are visible.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            let lowest = uncommitted.lowest_cursor(session)?;
            value = lowest.map_or(value, |lowest| lowest.min(value));
            BTreeSet::new()
        }
        lingering => lingering?,
    };
    Ok(Some(CommitHorizon {
        value,
        open_transactions,
    }))
}
