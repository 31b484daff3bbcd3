//! The identity of a table with `since=`, and the rows that open transactions can still add to it.

use super::PgTableName;
use super::catalog::{self, PgRelation};
use super::session::PgSession;
use crate::common::horizon::{integer_horizon, lingering_transactions};
use runi_io::StorageError;
use runi_io::source::local::no_input;
use runi_io::source::{CommitHorizon, CursorColumn, SourceIdentity, SourceSpec, SourceStatus};
use runi_model::sql::quote_name;
use std::collections::BTreeSet;

/// The time of `now()` in the oldest transaction whose start this role may see, in whole seconds,
/// because a column may drop the fraction.
const OLDEST_START: &str = "
    select floor(extract(epoch from least(now(), min(xact_start))))::int8
    from pg_stat_activity
    where datname = current_database() and backend_type not in ('autovacuum worker', 'walsender')";

/// The transactions that have written something. Each role sees all of their IDs. Autovacuum has no
/// user.
const WRITERS: &str = "
    select transaction::text from pg_prepared_xacts where database = current_database()
    union
    select backend_xid::text from pg_stat_activity
    where datname = current_database() and backend_xid is not null and usesysid is not null";

pub(super) fn find(
    session: &PgSession,
    table: &PgTableName,
    spec: &SourceSpec<'_>,
    cursor: Option<CursorColumn<'_>>,
) -> Result<SourceStatus, StorageError> {
    let relation = catalog::find(session, table)?.ok_or_else(|| no_input(spec))?;
    let name = table.to_string();
    let query = "select concat(d.oid, '.', to_regclass($1)::oid) from pg_database d where datname \
         = current_database()";
    let identity = SourceIdentity {
        server: system_identifier(session)?,
        table: strings(session, query, &[&name])?.concat(),
    };

    // `truncate` gives the table a new file, and so does `vacuum full`.
    let query = "select relfilenode::text from pg_class where oid = to_regclass($1)";
    Ok(SourceStatus {
        identity: Some(identity),
        generation: strings(session, query, &[&name])?.pop(),
        primary_key: primary_key(&relation),
        horizon: match cursor {
            Some(cursor) => horizon(session, table, &relation, cursor)?,
            None => None,
        },
    })
}

/// The ID that `initdb` has chosen. Some hosted services do not let users read it.
fn system_identifier(session: &PgSession) -> Result<Option<String>, StorageError> {
    let query = "select where has_function_privilege('pg_control_system()', 'execute')";
    if session.query(query, &[])?.is_empty() {
        return Ok(None);
    }

    let query = "select system_identifier::text from pg_control_system()";
    Ok(strings(session, query, &[])?.pop())
}

/// The first unique index whose columns are all required.
fn primary_key(relation: &PgRelation) -> Vec<String> {
    let is_required = |name: &String| {
        let mut columns = relation.columns.iter();
        columns.any(|column| column.name == *name && column.is_required)
    };
    let mut indexes = relation.unique.iter();
    let found = indexes.find(|index| index.iter().all(is_required));
    found.cloned().unwrap_or_default()
}

fn horizon(
    session: &PgSession,
    table: &PgTableName,
    relation: &PgRelation,
    cursor: CursorColumn<'_>,
) -> Result<Option<CommitHorizon>, StorageError> {
    let is_number = relation.columns.iter().any(|column| {
        column.name == cursor.name
            && ["int2", "int4", "int8", "numeric"].contains(&column.base.as_str())
    });

    let (value, writers) = if !cursor.is_integer {
        let seconds = session.count(OLDEST_START.to_owned(), &[])?;
        (
            Some(i128::from(seconds) * 1_000_000_000),
            format!("{WRITERS} and xact_start is null"),
        )
    } else if is_number {
        let column = quote_name(cursor.name);
        let query = format!("select coalesce(max({column})::text, '') from {table}");
        let greatest = strings(session, &query, &[])?.concat();
        (integer_horizon(&greatest), WRITERS.to_owned())
    } else {
        return Ok(None);
    };
    let Some(value) = value else {
        return Ok(None);
    };

    let open_transactions = lingering_transactions(|| {
        strings(session, &writers, &[]).map(|ids| ids.into_iter().collect::<BTreeSet<_>>())
    })?;
    Ok(Some(CommitHorizon {
        value,
        open_transactions,
    }))
}

/// The first column of each row.
fn strings(
    session: &PgSession,
    query: &str,
    parameters: &[&str],
) -> Result<Vec<String>, StorageError> {
    let rows = session.query(query, parameters)?;
    rows.iter()
        .map(|row| row.try_get(0).map_err(|error| session.failed(&error)))
        .collect()
}
