//! The table `runi.datasets`, which has the state of each table that Runi loads.
//!
//! A row refers to its table as `regclass`, which follows a rename and survives a dump. It also has
//! the name that the table had at the last commit, because the OID of a dropped table says nothing,
//! and may even be reused. Unless both agree, only the witness can prove that the state applies.

use super::PgTableName;
use super::catalog::{self, UNDERLYING_RELATIONS};
use super::checksum;
use super::session::PgSession;
use crate::common::table_load::{
    DatasetTable, StateRow, TableCatalog, WITNESS_COLUMNS, read_state, witness_definitions,
};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use runi_io::StorageError;
use runi_io::connector::StoredState;
use runi_io::dataset::{DatasetState, LOAD_COLUMN};
use runi_model::ir::is_interval_template;
use runi_model::sql::literal;
use std::io::ErrorKind;
use tokio_postgres::Row;

/// Runi's own schema.
pub(super) const STATE: &str = "runi";

pub(super) const DATASETS: &str = "runi.datasets";

/// What `${start}` and `${end}` become in the name of a table.
const INTERVAL_PATTERN: &str = r"\d{4}-\d\d-\d\d(T\d\d)?";

/// Creates the schema with its table, unless they exist.
pub(super) fn create(session: &PgSession, sink: &str) -> Result<(), StorageError> {
    if catalog::exists(session, DATASETS)? {
        return Ok(());
    }

    // Without the lock, `if not exists` fails when another session creates the same. Without the
    // key, a publication of all tables would forbid deletes.
    let created = session.execute(format!(
        "select pg_advisory_xact_lock(hashtextextended('runi state', 0)); \
         do $$ begin if to_regnamespace('{STATE}') is null then create schema {STATE}; end if; \
         end $$; \
         create table if not exists {DATASETS} (id bigint generated always as identity primary \
         key, target regclass, name text, document text not null, {})",
        witness_definitions()
    ));
    created.map_err(|error| {
        let is_rejection = matches!(&error, StorageError::Io { source, .. } if matches!(
            source.kind(),
            ErrorKind::PermissionDenied | ErrorKind::InvalidData
        ));
        if !is_rejection {
            return error;
        }

        let next = format!(
            "Runi keeps the state of its tables in the schema `{STATE}`; create it with \
             `create schema {STATE} authorization USER`"
        );
        StorageError::sink(sink, format!("{error}; {next}"))
    })
}

/// Records an erasure in the state that the tables of all intervals of a `template` share.
pub(super) fn record_erasure(
    session: &PgSession,
    template: &PgTableName,
) -> Result<(), StorageError> {
    session.execute("begin")?;
    let mut dataset = PgDataset::new(session, template, template);
    dataset.lock()?;

    if let StoredState::Found(mut state) = read_state(&mut dataset)? {
        state.record_erasure();
        let (name, document) = (template.to_string(), BASE64_STANDARD.encode(state.encode()));
        let update = format!("update {DATASETS} set document = $2 where name = $1");
        session.query(update, &[&name, &document])?;
    }
    session.commit()
}

/// A table and the dataset to which it belongs.
pub(super) struct PgDataset<'a> {
    pub(super) session: &'a PgSession,
    table: &'a PgTableName,
    /// The same as `table`, unless it has `${start}` or `${end}`.
    dataset: &'a PgTableName,
    /// The number of rows, if this transaction has written all of them with one `copy`.
    pub(super) copied_rows: Option<u64>,
}

impl<'a> PgDataset<'a> {
    pub(super) fn new(
        session: &'a PgSession,
        table: &'a PgTableName,
        dataset: &'a PgTableName,
    ) -> Self {
        Self {
            session,
            table,
            dataset,
            copied_rows: None,
        }
    }

    /// Keeps other loads from changing the state until the transaction ends. The server may still be
    /// committing one of a killed run.
    pub(super) fn lock(&self) -> Result<(), StorageError> {
        let key = format!("runi load {}", self.dataset);
        self.session
            .query(
                "select pg_advisory_xact_lock(hashtextextended($1, 0))",
                &[&key],
            )
            .map(drop)
    }

    fn decode<T>(
        &self,
        rows: &[Row],
        decode: impl Fn(&Row) -> Result<T, tokio_postgres::Error>,
    ) -> Result<Vec<T>, StorageError> {
        let decoded: Result<Vec<T>, _> = rows.iter().map(decode).collect();
        decoded.map_err(|error| self.session.failed(&error))
    }
}

impl DatasetTable for PgDataset<'_> {
    fn name(&self) -> String {
        self.table.to_string()
    }

    fn integers(&mut self, sql: &str) -> Result<Vec<Vec<Option<i64>>>, StorageError> {
        self.session.integers(sql)
    }

    fn execute(&mut self, sql: &str) -> Result<(), StorageError> {
        self.session.execute(sql)
    }

    fn catalog(&mut self) -> Result<TableCatalog, StorageError> {
        let dataset = self.dataset.to_string();
        let is_template = is_interval_template(&dataset);
        let select = format!(
            "select nspname::text, relname::text, exists (select from pg_attribute where attrelid \
             = c.oid and attname = '{LOAD_COLUMN}') from pg_class c join pg_namespace n on n.oid \
             = relnamespace"
        );

        let rows = if is_template {
            self.session.query(
                format!(
                    "{select} where relkind in ('r', 'p', 'v', 'f') and nspname ~ $1 and relname ~ \
                     $2 order by 1 desc, 2 desc"
                ),
                &[&pattern(&self.dataset.schema), &pattern(&self.dataset.name)],
            )?
        } else {
            let query = format!("{select} where c.oid = to_regclass($1)");
            self.session.query(query, &[&dataset])?
        };
        let found = self.decode(&rows, |row| {
            let table = PgTableName {
                schema: row.try_get(0)?,
                name: row.try_get(1)?,
            };
            Ok((table.to_string(), row.try_get::<_, bool>(2)?))
        })?;

        let tagged = found.iter().find(|(_, is_tagged)| *is_tagged);
        Ok(TableCatalog {
            tagged: tagged.map(|(name, _)| name.clone()),
            tables: found.into_iter().map(|(name, _)| name).collect(),
            template: is_template.then_some(dataset),
        })
    }

    fn has_update_effects(&mut self) -> Result<bool, StorageError> {
        // Bit 4 of `tgtype` stands for `update`.
        let query = format!(
            "{UNDERLYING_RELATIONS} select from pg_class c join pg_namespace n on n.oid = \
             relnamespace where c.oid in (table underlying) and (relhasrules or exists (select \
             from pg_trigger where tgrelid = c.oid and not tgisinternal and tgtype & 16 <> 0) or \
             (nspname, relname) in (select schemaname, tablename from pg_publication_tables))"
        );
        Ok(!self.session.query(query, &[&self.name()])?.is_empty())
    }

    fn retag(&mut self, predicate: &str, value: &str, rows: u64) -> Result<(), StorageError> {
        // The block is a subtransaction, which has its own ID.
        self.copied_rows = None;

        let table = self.table;
        // A view has no `ctid`, and a published table may lack a replica identity.
        let block = format!(
            "begin update {table} set {LOAD_COLUMN} = {value} where {predicate} and ctid = \
             any(array(select ctid from {table} where {predicate} order by {LOAD_COLUMN} desc \
             limit {rows} for no key update skip locked)); exception when \
             syntax_error_or_access_rule_violation or integrity_constraint_violation or \
             object_not_in_prerequisite_state or feature_not_supported or raise_exception then \
             null; end"
        );
        self.session.execute(format!("do {}", literal(&block)))
    }

    fn checksum(&mut self, columns: &[&str]) -> Result<String, StorageError> {
        let relation = catalog::find(self.session, self.table)?;
        let stored = relation.map(|it| it.columns).unwrap_or_default();

        let found = columns
            .iter()
            .filter_map(|name| stored.iter().find(|column| column.name == *name));
        Ok(checksum::expression(self.table, found))
    }

    fn version_checksum(&mut self) -> Result<Option<String>, StorageError> {
        checksum::of_versions(self.session, self.table, self.copied_rows)
    }

    fn is_modified_interval(&mut self) -> Result<bool, StorageError> {
        Ok(self.table != self.dataset
            && checksum::is_unchanged(self.session, self.table)? == Some(false))
    }

    fn record_interval_checksum(&mut self, state: &DatasetState) -> Result<(), StorageError> {
        if self.table == self.dataset {
            return Ok(());
        }

        let labeled: Vec<String> = state.layout.labeled_columns().cloned().collect();
        checksum::record(self.session, self.table, &labeled)
    }

    fn read_state(&mut self) -> Result<Option<StateRow>, StorageError> {
        if !catalog::exists(self.session, DATASETS)? {
            return Ok(None);
        }

        let witness = WITNESS_COLUMNS.map(|column| format!("concat({column})"));
        let query = format!(
            "select document, array[{}] as witness, target is distinct from to_regclass($1) or \
             name is distinct from $1 as is_moved from {DATASETS} where target = to_regclass($1) \
             or name = $1 order by is_moved, (target = to_regclass($1)) is true desc, id desc \
             limit 1",
            witness.join(", ")
        );
        let rows = self.session.query(query, &[&self.dataset.to_string()])?;

        let mut found = self.decode(&rows, |row| {
            let witness: Vec<String> = row.try_get("witness")?;
            Ok(StateRow::new(
                row.try_get("document")?,
                witness.try_into().unwrap_or_default(),
                row.try_get("is_moved")?,
            ))
        })?;
        Ok(found.pop())
    }

    fn write_state(&mut self, document: &str, witness: &str) -> Result<(), StorageError> {
        let dataset = self.dataset.to_string();
        let earlier = [
            format!(
                "delete from {DATASETS} where target = to_regclass($1) or name = $1 and not \
                 exists (select from pg_class where oid = target)"
            ),
            // A table that had this name keeps its state under its new one.
            format!("update {DATASETS} set name = null where name = $1"),
        ];
        for statement in earlier {
            self.session.query(statement, &[&dataset])?;
        }

        let insert = format!(
            "insert into {DATASETS} (target, name, document, {}) \
             values (to_regclass($1), $1, $2, {witness})",
            WITNESS_COLUMNS.join(", ")
        );
        self.session.query(insert, &[&dataset, document]).map(drop)
    }
}

/// The regular expression for the names that a part of a template can have.
fn pattern(template: &str) -> String {
    let mut escaped = String::new();
    for character in template.chars() {
        if character.is_ascii_punctuation() {
            escaped.push('\\');
        }
        escaped.push(character);
    }

    let escaped = escaped
        .replace(r"\$\{start\}", INTERVAL_PATTERN)
        .replace(r"\$\{end\}", INTERVAL_PATTERN);
    format!("^{escaped}$")
}
