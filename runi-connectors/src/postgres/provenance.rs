//! Identifies the rows that a load appended, without adding a column to the table.
//!
//! Each load runs in its own subtransaction, so its rows and its log entry share one `xmin`. That
//! alone proves nothing, because a restore can give all rows of a database the same `xmin`. So the
//! entry also stores the ID as data, and it is trusted only while the two agree.

use super::PgTableName;
use super::catalog::UNDERLYING_RELATIONS;
use super::session::PgSession;
use super::state::STATE;
use runi_io::StorageError;

/// The ID of the current subtransaction. `pg_current_xact_id` would return its top-level parent.
const CURRENT_XID: &str = "(select transactionid from pg_locks where pid = pg_backend_pid() \
                           and locktype = 'transactionid' order by age(transactionid) limit 1)";

/// A query for the `number`, `target` and `xid` of the loads whose rows can still be identified.
pub(super) fn traceable_loads() -> String {
    // On another server, the restoring transaction can have a stored ID by coincidence.
    format!(
        "select number, target, xid from {STATE}.loads own where xid = xmin and not exists \
         (select from {STATE}.loads other where other.xmin = own.xid and other.number <> \
         own.number)"
    )
}

/// The predicate for the rows of a load. It matches nothing if they cannot be identified.
pub(super) fn appended_by(load: i64) -> String {
    format!(
        "xmin = (select xid from ({}) loads where number = {load})",
        traceable_loads()
    )
}

/// The SQL expression for the `xid` of the load that has just appended `rows` rows. It is null if
/// a trigger or a rule wrote further rows of the table, which a backfill must not delete.
pub(super) fn xid_of_append(
    session: &PgSession,
    table: &PgTableName,
    rows: u64,
) -> Result<&'static str, StorageError> {
    // The statistics avoid a table scan in the common case. A view has no `xmin` to scan.
    let more_writes = format!(
        "{UNDERLYING_RELATIONS} select from pg_class where oid = to_regclass($1) \
         and relkind in ('r', 'p') and (not current_setting('track_counts')::boolean or {rows} < \
         (select sum(pg_stat_get_xact_tuples_inserted(id) + pg_stat_get_xact_tuples_updated(id)) \
         from underlying))"
    );
    if session
        .query(more_writes, &[&table.to_string()])?
        .is_empty()
    {
        return Ok(CURRENT_XID);
    }

    let more_rows = format!("select from {table} where xmin = {CURRENT_XID} offset {rows} limit 1");
    let is_exact = session.query(more_rows, &[])?.is_empty();
    Ok(if is_exact { CURRENT_XID } else { "null" })
}
