//! The table `runi_datasets`, which has the state of each table that Runi loads, by its name.
//!
//! A state is split into rows, because MySQL and Snowflake limit the size of a statement. The first
//! row also has the witness.

use super::endpoint::TableAddress;
use super::session::{RelationColumn, SqlSession, query_strings};
use crate::common::table_load::{
    DatasetTable, StateRow, TableCatalog, WITNESS_COLUMNS, witness_definitions,
};
use runi_io::dataset::LOAD_COLUMN;
use runi_io::{RETRY_HINT, StorageError};
use runi_model::ir::TableName;
use runi_model::sql::literal;
use runi_model::types::DataType;
use std::io::{self, ErrorKind};

const DATASETS: &str = "runi_datasets";

/// The bytes of a state per row. MySQL's smallest default for `max_allowed_packet` is 1 MiB.
const PART_BYTES: usize = 256 << 10;

/// A table and its state.
pub(super) struct SqlDataset<'a> {
    pub(super) session: &'a mut dyn SqlSession,
    pub(super) address: &'a TableAddress,
    /// What the session does, for errors: `read` or `write`.
    action: &'static str,
}

impl<'a> SqlDataset<'a> {
    pub(super) fn for_reading(session: &'a mut dyn SqlSession, address: &'a TableAddress) -> Self {
        Self {
            session,
            address,
            action: "read",
        }
    }

    /// Keeps other loads of the table from committing until the session ends, and creates the table
    /// of states if it is missing.
    pub(super) fn lock(
        session: &'a mut dyn SqlSession,
        address: &'a TableAddress,
    ) -> io::Result<Self> {
        // A server may still commit the load of a killed run.
        if !session.hold(address)? {
            return Err(io::Error::new(
                ErrorKind::ResourceBusy,
                format!("another run is still loading the table; {RETRY_HINT}"),
            ));
        }
        if !has_states(session, address)? {
            create_states(session, address)?;
        }

        Ok(Self {
            session,
            address,
            action: "write",
        })
    }

    /// For `map_err`.
    pub(super) fn failed(&self) -> impl FnOnce(io::Error) -> StorageError + use<> {
        self.address.failed(self.action)
    }

    fn states(&self) -> TableName {
        self.address.own(DATASETS)
    }

    /// The rows of this table's state, as after `from`.
    fn state_rows(&self) -> String {
        format!(
            "{} where target = {}",
            self.session.name(&self.states()),
            literal(&self.address.target())
        )
    }
}

/// Whether the table of states exists.
pub(super) fn has_states(session: &mut dyn SqlSession, address: &TableAddress) -> io::Result<bool> {
    Ok(session.describe(&address.own(DATASETS))?.is_some())
}

fn create_states(session: &mut dyn SqlSession, address: &TableAddress) -> io::Result<()> {
    session.create_schema(&address.table)?;

    let text = session.column_type(&DataType::String);
    let key = session
        .key_type(&DataType::String, 2)
        .unwrap_or_else(|| text.clone());
    let columns = format!(
        "target {key} not null, part bigint not null, document {text}, {}, \
         primary key (target, part)",
        witness_definitions()
    );
    let name = session.name(&address.own(DATASETS));
    session.define(&session.create_table(&name, &columns, None))
}

impl DatasetTable for SqlDataset<'_> {
    fn name(&self) -> String {
        self.session.name(&self.address.table)
    }

    fn integers(&mut self, sql: &str) -> Result<Vec<Vec<Option<i64>>>, StorageError> {
        let integer = |cell: &[u8]| str::from_utf8(cell).ok()?.parse::<i64>().ok();
        let mut rows: Vec<Vec<Option<i64>>> = Vec::new();
        let result = self.session.query(sql, &mut |cells| {
            rows.push(cells.iter().map(|cell| cell.and_then(integer)).collect());
            Ok(())
        });

        result.map_err(self.failed())?;
        Ok(rows)
    }

    fn execute(&mut self, sql: &str) -> Result<(), StorageError> {
        self.session.execute(sql).map_err(self.failed())
    }

    fn catalog(&mut self) -> Result<TableCatalog, StorageError> {
        let found = self.session.describe(&self.address.table);
        let Some(relation) = found.map_err(self.failed())? else {
            return Ok(TableCatalog::default());
        };

        Ok(TableCatalog {
            tables: vec![self.name()],
            tagged: relation.column(LOAD_COLUMN).map(|_| self.name()),
            template: None,
        })
    }

    fn defers_changes(&self) -> bool {
        self.session.defers_changes()
    }

    fn has_update_effects(&mut self) -> Result<bool, StorageError> {
        let found = self.session.has_update_effects(&self.address.table);
        found.map_err(self.failed())
    }

    fn retag(&mut self, predicate: &str, value: &str, rows: u64) -> Result<(), StorageError> {
        let found = self.session.describe(&self.address.table);
        let relation = found.map_err(self.failed())?.unwrap_or_default();
        let statement = self
            .session
            .retag(&self.name(), &relation, predicate, value, rows);

        // Such an error only undoes its own statement.
        let rejections = [ErrorKind::PermissionDenied, ErrorKind::InvalidData];
        match self.session.execute(&statement) {
            Err(error) if rejections.contains(&error.kind()) => Ok(()),
            result => result.map_err(self.failed()),
        }
    }

    fn checksum(&mut self, columns: &[&str]) -> Result<String, StorageError> {
        let found = self.session.describe(&self.address.table);
        let relation = found.map_err(self.failed())?.unwrap_or_default();
        let find = |name: &&str| {
            let mut stored = relation.columns.iter();
            relation
                .column(name)
                .or_else(|| stored.find(|column| column.name.eq_ignore_ascii_case(name)))
        };
        let columns: Vec<&RelationColumn> = columns.iter().filter_map(find).collect();

        let table = self.name();
        let checksum = self.session.checksum(&table, &columns);
        checksum.map_err(self.failed())
    }

    fn read_state(&mut self) -> Result<Option<StateRow>, StorageError> {
        if !has_states(self.session, self.address).map_err(self.failed())? {
            return Ok(None);
        }

        let query = format!(
            "select document, {} from {} order by part",
            WITNESS_COLUMNS.join(", "),
            self.state_rows()
        );
        let parts: Vec<[String; 8]> = query_strings(self.session, &query).map_err(self.failed())?;

        let mut parts = parts.into_iter();
        let Some([mut document, witness @ ..]) = parts.next() else {
            return Ok(None);
        };
        document.extend(parts.map(|[part, ..]| part));
        Ok(Some(StateRow::new(document, witness, false)))
    }

    fn write_state(&mut self, document: &str, witness: &str) -> Result<(), StorageError> {
        let states = self.session.name(&self.states());
        let target = literal(&self.address.target());
        let delete = format!("delete from {}", self.state_rows());
        self.execute(&delete)?;

        for (part, bytes) in document.as_bytes().chunks(PART_BYTES).enumerate() {
            // Base64 is ASCII, and has no character that needs escaping.
            let text = str::from_utf8(bytes).unwrap_or_default();
            let mut columns = "target, part, document".to_owned();
            let mut values = format!("{target}, {part}, '{text}'");
            if part == 0 {
                columns = format!("{columns}, {}", WITNESS_COLUMNS.join(", "));
                values = format!("{values}, {witness}");
            }
            self.execute(&format!("insert into {states} ({columns}) select {values}"))?;
        }
        Ok(())
    }
}
