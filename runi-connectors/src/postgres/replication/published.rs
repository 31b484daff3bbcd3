//! Verifies that the server publishes all changes of a table, and detects DDL that changes its
//! rows.

use super::{PUBLICATION, first, problem};
use crate::postgres::PgTableName;
use crate::postgres::catalog::{self, PgRelation, TableColumn};
use crate::postgres::session::PgSession;
use runi_formats::pgcopy::CopyColumns;
use runi_io::StorageError;
use runi_io::digests::digest;
use runi_io::source::{SourceSpec, TargetKey};
use runi_model::diagnostics::changes::{NO_OLD_ROWS, NO_PRIVILEGE, NOT_PUBLISHED};
use runi_model::diagnostics::run::NOT_A_SOURCE_KEY;
use runi_model::ir::{COMMIT_TIME_FIELD, DELETED_FIELD};
use runi_model::text::quoted;
use tokio_postgres::Row;

/// The table `$1`, its partitions, and the tables that inherit from it. `since` changes when one is
/// attached again.
const PARTS: &str = "with recursive parts(id, since) as (select to_regclass($1)::oid, '' union \
     all select inhrelid, i.xmin::text from pg_inherits i join parts on inhparent = id)";

/// The labels of all enums in the type of the column `a`, also inside of arrays, domains, composite
/// types and ranges. Renaming one changes rows without a trace in the log.
const ENUM_LABELS: &str = "
    with recursive types(id) as (
        select a.atttypid
        union
        select part from types join pg_type t on t.oid = id, lateral (
            select typelem
            union all select typbasetype
            union all select m.atttypid from pg_attribute m where m.attrelid = typrelid
            union all select rngsubtype from pg_range where id in (rngtypid, rngmultitypid)
        ) parts(part)
        where part <> 0
    )
    select enumlabel from pg_enum where enumtypid in (select id from types) order by oid";

/// The fields that Runi fills.
const CHANGE_FIELDS: [&str; 2] = [DELETED_FIELD, COMMIT_TIME_FIELD];

pub(super) struct PublishedTable {
    /// With the column [`DELETED_FIELD`].
    pub(super) relation: PgRelation,
    pub(super) columns: CopyColumns,
    /// Whether the contract has [`COMMIT_TIME_FIELD`], which is then in `relation` too.
    pub(super) has_commit_time: bool,
    /// The tables that store the rows.
    pub(super) ids: Vec<u32>,
    /// See [`FeedCursor::table`](runi_io::source::FeedCursor::table).
    pub(super) digest: String,
}

/// A table that stores rows.
struct LeafTable {
    id: u32,
    /// As in SQL.
    name: String,
    since: String,
    /// Views, foreign tables and unlogged tables do not write their rows to the log.
    is_logged: bool,
    has_old_rows: bool,
    has_filter: bool,
    /// `None` if it is not in the publication.
    columns: Option<Vec<String>>,
}

impl LeafTable {
    fn new(row: &Row) -> Result<Self, tokio_postgres::Error> {
        Ok(Self {
            id: row.try_get(0)?,
            name: row.try_get(1)?,
            since: row.try_get(2)?,
            is_logged: row.try_get(3)?,
            has_old_rows: row.try_get(4)?,
            has_filter: row.try_get(5)?,
            columns: row.try_get(6)?,
        })
    }
}

/// Adds the [`CHANGE_FIELDS`] of the contract, and returns whether it has [`COMMIT_TIME_FIELD`].
fn add_change_fields(
    relation: &mut PgRelation,
    spec: &SourceSpec<'_>,
    address: &str,
) -> Result<bool, StorageError> {
    let has_commit_time = spec
        .contract
        .is_some_and(|contract| contract.field(COMMIT_TIME_FIELD).is_some());

    let taken = if !relation.add_deleted(spec) {
        DELETED_FIELD
    } else if has_commit_time && !relation.add_commit_time(spec) {
        COMMIT_TIME_FIELD
    } else {
        return Ok(has_commit_time);
    };
    let why = format!(
        "Runi fills the field `{taken}`, but the table has a column of this name; rename the column"
    );
    Err(problem(&NOT_PUBLISHED, address, &why))
}

impl PublishedTable {
    pub(super) fn find(
        session: &PgSession,
        table: &PgTableName,
        spec: &SourceSpec<'_>,
    ) -> Result<Self, StorageError> {
        let Some(mut relation) = catalog::find(session, table)? else {
            return Err(StorageError::NoInput {
                source_name: spec.name.to_owned(),
                pattern: spec.location.path.clone(),
                nearest: None,
            });
        };
        let has_commit_time = add_change_fields(&mut relation, spec, session.address())?;

        let columns = CopyColumns::new(
            spec,
            relation
                .columns
                .iter()
                .map(|column| column.name.clone())
                .collect(),
        )?;
        let mut published = Self {
            relation,
            columns,
            has_commit_time,
            ids: Vec::new(),
            digest: String::new(),
        };

        let name = table.to_string();
        check_privileges(session, &name)?;
        let parts = parts(session, &name)?;
        if let Some(part) = parts.iter().find(|part| !part.is_logged) {
            let why = format!(
                "`{}` is a view, or a foreign or unlogged table, so it has no changes; read it \
                 with `since=`",
                part.name
            );
            return Err(problem(&NOT_PUBLISHED, session.address(), &why));
        }

        // Check this first, because a published table without a replica identity rejects updates.
        let fix = |part: &LeafTable| format!("alter table {} replica identity full", part.name);
        let fixes: Vec<String> = parts
            .iter()
            .filter(|part| !part.has_old_rows)
            .map(fix)
            .collect();
        if !fixes.is_empty() {
            let why = format!(
                "the server does not log the old values of changed rows; run `{}`",
                fixes.join("; ")
            );
            return Err(problem(&NO_OLD_ROWS, session.address(), &why));
        }

        let publication = publication(session, &name)?;
        if let Some(why) = parts.iter().find_map(|part| published.lacks(part)) {
            return Err(problem(&NOT_PUBLISHED, session.address(), &why));
        }

        // The server replaces the row of a column in its catalog when it changes the type, even if
        // only the values change.
        let versions = session.query(
            format!(
                "select array(select concat_ws(' ', attname, a.xmin, array({ENUM_LABELS})) from \
                 pg_attribute a where attrelid = to_regclass($1) and attname in (select \
                 jsonb_array_elements_text($2::text::jsonb)) order by attnum)"
            ),
            &[
                &name,
                &serde_json::Value::from(published.names()).to_string(),
            ],
        )?;
        let versions: Vec<String> = first(session, &versions, 0)?;
        let attached: Vec<(u32, &str)> = parts
            .iter()
            .map(|part| (part.id, part.since.as_str()))
            .collect();
        published.digest = digest(blake3::hash(
            serde_json::json!([publication, versions, attached])
                .to_string()
                .as_bytes(),
        ));
        published.ids = parts.iter().map(|part| part.id).collect();
        Ok(published)
    }

    /// Fails unless each key includes a unique index. Two rows with the same key would overwrite
    /// and delete each other in the target.
    pub(super) fn check_keys(&self, keys: &[TargetKey], address: &str) -> Result<(), StorageError> {
        let indexes = &self.relation.unique;
        let is_unique = |key: &TargetKey| {
            indexes
                .iter()
                .any(|index| index.iter().all(|column| key.columns.contains(column)))
        };
        let Some(key) = keys.iter().find(|key| !is_unique(key)) else {
            return Ok(());
        };

        let next = match indexes.first() {
            Some(index) => format!(
                "write `@key({}, duplicates=keep_last)` in the contract of the sink",
                index.join(", ")
            ),
            None => "add a primary key or a unique index to the table".to_owned(),
        };
        let why = format!(
            "the sink `{}` identifies a row by {}, which the table does not keep unique; {next}",
            key.sink,
            quoted(&key.columns)
        );
        Err(problem(&NOT_A_SOURCE_KEY, address, &why))
    }

    /// The columns of the table that the contract has.
    fn read(&self) -> impl Iterator<Item = &TableColumn> {
        let columns = self.relation.columns.iter().zip(self.columns.types());
        columns
            .filter(|(column, ty)| ty.is_some() && !CHANGE_FIELDS.contains(&column.name.as_str()))
            .map(|(column, _)| column)
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.read().map(|column| column.name.clone()).collect()
    }

    /// What the publication leaves out of a table, and what to do.
    fn lacks(
        &self,
        LeafTable {
            name,
            has_filter,
            columns,
            ..
        }: &LeafTable,
    ) -> Option<String> {
        let add = format!("alter publication {PUBLICATION} add table {name}");
        let Some(columns) = columns else {
            return Some(format!(
                "`{name}` is not in the publication `{PUBLICATION}`; run `{add}`"
            ));
        };

        if let Some(column) = self.read().find(|column| column.is_generated) {
            return Some(format!(
                "the server does not send the generated column `{}`; remove it from the \
                 contract, and compute it in a step",
                column.name
            ));
        }
        (*has_filter || self.read().any(|column| !columns.contains(&column.name))).then(|| {
            format!(
                "the publication has only some rows or columns of `{name}`; run \
                 `alter publication {PUBLICATION} drop table {name}; {add}`"
            )
        })
    }
}

/// The changes ignore the privileges on a table, so they must not show more than a `select`.
fn check_privileges(session: &PgSession, table: &str) -> Result<(), StorageError> {
    let query = "select has_table_privilege(id, 'select'), row_security_active(id), \
         quote_ident(current_user) from cast(to_regclass($1) as oid) id";
    let found = session.query(query, &[table])?;
    let user: String = first(session, &found, 2)?;
    let why = match (first(session, &found, 0)?, first(session, &found, 1)?) {
        (false, _) => {
            format!("the user may not read the table; run `grant select on {table} to {user}`")
        }
        (true, true) => format!(
            "row-level security hides rows from the user, but not their changes; run \
             `alter role {user} bypassrls`"
        ),
        (true, false) => return Ok(()),
    };
    Err(problem(&NO_PRIVILEGE, session.address(), &why))
}

fn parts(session: &PgSession, table: &str) -> Result<Vec<LeafTable>, StorageError> {
    let query = format!(
        "{PARTS} select id, format('%I.%I', nspname, relname), since, relkind = 'r' and \
         relpersistence = 'p', relreplident = 'f', rowfilter is not null, attnames::text[] from \
         parts join pg_class c on c.oid = id join pg_namespace n on n.oid = relnamespace left \
         join pg_publication_tables on pubname = '{PUBLICATION}' and schemaname = nspname and \
         tablename = relname where relkind <> 'p' order by id"
    );
    session
        .query(query, &[table])?
        .iter()
        .map(LeafTable::new)
        .collect::<Result<_, _>>()
        .map_err(|error| session.failed(&error))
}

/// A fingerprint that changes if the table was temporarily removed from the publication.
fn publication(session: &PgSession, table: &str) -> Result<String, StorageError> {
    let query = format!(
        "{PARTS} select pubinsert and pubupdate and pubdelete and pubtruncate and not \
         pubviaroot, concat_ws(' ', p.oid, p.xmin, array(select oid from pg_publication_rel \
         where prpubid = p.oid and prrelid in (select id from parts union select relid::oid from \
         pg_partition_ancestors(to_regclass($1))) order by 1), array(select oid from \
         pg_publication_namespace where pnpubid = p.oid and pnnspid in (select relnamespace from \
         pg_class c join parts on c.oid = id) order by 1)) from pg_publication p where pubname = \
         '{PUBLICATION}'"
    );
    let found = session.query(query, &[table])?;

    let why = if found.is_empty() {
        format!(
            "the database has no publication `{PUBLICATION}`; run \
             `create publication {PUBLICATION} for table {table}`"
        )
    } else if first(session, &found, 0)? {
        return first(session, &found, 1);
    } else {
        // With `publish_via_partition_root`, the server does not tell when a partition is
        // truncated.
        format!(
            "the publication leaves out some kinds of changes; run `alter publication \
             {PUBLICATION} set (publish = 'insert, update, delete, truncate', \
             publish_via_partition_root = false)`"
        )
    };
    Err(problem(&NOT_PUBLISHED, session.address(), &why))
}
