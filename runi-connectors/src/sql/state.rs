//! Runi's own tables in a database: the log of loads, the checkpoints of sinks, and the markers of
//! intervals.

use super::endpoint::TableAddress;
use super::session::{LOAD, SqlSession, has_row, number, query_strings};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use runi_model::record::BatchRecord;
use runi_model::sql::literal;
use runi_model::types::DataType;
use serde::{Deserialize, Serialize};
use std::io;
use uuid::Uuid;

const LOADS: &str = "runi_loads";
const INTERVALS: &str = "runi_intervals";
const CHECKPOINTS: &str = "runi_checkpoints";

/// The reserved writer ID in [`CHECKPOINTS`] that stores the fingerprint of the mask key.
pub(super) const MASK_KEY: &str = "mask key";

/// The reserved writer ID in [`CHECKPOINTS`] that stores [`SqlTableState::inherited`].
pub(super) const INHERITED: &str = "inherited";

/// The writer ID in [`CHECKPOINTS`] that exists if Runi has left the table with rows.
const HAS_ROWS: &str = "has rows";

pub(super) fn exists(session: &mut dyn SqlSession, address: &TableAddress) -> io::Result<bool> {
    Ok(session.describe(&address.own(CHECKPOINTS))?.is_some())
}

/// Creates the tables, unless they exist. [`CHECKPOINTS`] is the last one, so it tells that all of
/// them do.
pub(super) fn create(session: &mut dyn SqlSession, address: &TableAddress) -> io::Result<()> {
    if exists(session, address)? {
        return Ok(());
    }

    session.create_schema(&address.table)?;
    let text = session.column_type(&DataType::String);
    let key = session
        .key_type(&DataType::String, 3)
        .unwrap_or_else(|| text.clone());
    let tables = [
        (
            LOADS,
            format!(
                "number bigint not null, id {text}, inputs {text}, scenario {text}, run {text}, \
                 row_count bigint not null, loaded_at {text}, primary key (target, number)"
            ),
        ),
        (
            INTERVALS,
            format!("note {key} not null, primary key (target, writer_id, note)"),
        ),
        (
            CHECKPOINTS,
            format!("id bigint not null, bytes {text}, primary key (target, writer_id)"),
        ),
    ];

    tables.into_iter().try_for_each(|(name, parts)| {
        let parts = format!("target {key} not null, writer_id {key} not null, {parts}");
        session.define(&session.create_table(&session.name(&address.own(name)), &parts, None))
    })
}

/// Derives the stored ID for a sink's batches, checkpoints or markers.
pub(super) fn writer_id(writer_id: &str, part: &str) -> String {
    blake3::hash(format!("{writer_id}\0{part}").as_bytes())
        .to_hex()
        .to_string()
}

/// A checkpoint that a load stores.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SqlCheckpoint {
    writer_id: String,
    id: i64,
    base64: String,
}

impl SqlCheckpoint {
    pub(super) fn new(writer_id: String, id: i64, bytes: &[u8]) -> Self {
        Self {
            writer_id,
            id,
            base64: BASE64_STANDARD.encode(bytes),
        }
    }
}

/// A row of the log.
#[derive(Debug)]
pub(super) struct LoggedLoad {
    /// Increases with each load of any table.
    pub(super) number: i64,
    /// The number of rows, excluding erased ones.
    pub(super) rows: i64,
    pub(super) identity: Option<BatchRecord>,
}

/// Reads loads from the log. `from` is the rest of the `select` after that word.
fn logged(session: &mut dyn SqlSession, from: &str) -> io::Result<Vec<LoggedLoad>> {
    let load = |[number, rows, inputs, scenario]: [String; 4]| LoggedLoad {
        number: number.parse().unwrap_or_default(),
        rows: rows.parse().unwrap_or_default(),
        identity: (!inputs.is_empty()).then_some(BatchRecord { inputs, scenario }),
    };
    Ok(query_strings(
        session,
        &format!("select number, row_count, inputs, scenario from {from}"),
    )?
    .into_iter()
    .map(load)
    .collect())
}

/// What is stored about one table.
pub(super) struct SqlTableState {
    /// As a literal.
    target: String,
    table: String,
    loads: String,
    intervals: String,
    checkpoints: String,
}

impl SqlTableState {
    pub(super) fn of(session: &dyn SqlSession, address: &TableAddress) -> Self {
        let [loads, intervals, checkpoints] =
            [LOADS, INTERVALS, CHECKPOINTS].map(|name| session.name(&address.own(name)));
        Self {
            target: literal(&address.target()),
            table: session.name(&address.table),
            loads,
            intervals,
            checkpoints,
        }
    }

    /// The rows of one of the tables that belong to a writer.
    fn rows(&self, table: &str, writer_id: &str) -> String {
        format!(
            "{table} where target = {} and writer_id = {}",
            self.target,
            literal(writer_id)
        )
    }

    /// Forgets an earlier table of this name. Its loads stay in the log, under a random name.
    pub(super) fn forget(&self, session: &mut dyn SqlSession) -> io::Result<()> {
        let own = format!("where target = {} and {}", self.target, session.is_held());
        // Its rows may be in a table with another name now, so the numbers of its loads must stay
        // taken.
        session.define(&format!(
            "update {} set target = '{}' {own}",
            self.loads,
            Uuid::now_v7()
        ))?;
        [&self.intervals, &self.checkpoints]
            .into_iter()
            .try_for_each(|table| session.define(&format!("delete from {table} {own}")))
    }

    /// Whether another writer has removed all rows. In these systems, a dropped and recreated table
    /// looks the same.
    pub(super) fn was_emptied(&self, session: &mut dyn SqlSession) -> io::Result<bool> {
        Ok(self.checkpoint_id(session, HAS_ROWS)?.is_some() && !has_row(session, &self.table)?)
    }

    /// Stores what [`SqlTableState::was_emptied`] needs. It follows each change of the table.
    pub(super) fn record_rows(&self, session: &mut dyn SqlSession) -> io::Result<()> {
        let Self {
            checkpoints,
            target,
            table,
            ..
        } = self;
        session.execute(&format!("delete from {}", self.rows(checkpoints, HAS_ROWS)))?;
        session.execute(&format!(
            "insert into {checkpoints} select {target}, {}, 1, '' from (select 1 as one from \
             {table} limit 1) any_row",
            literal(HAS_ROWS)
        ))
    }

    /// The number of the last load, or 0.
    pub(super) fn last_number(&self, session: &mut dyn SqlSession) -> io::Result<i64> {
        Ok(number(
            session,
            &format!(
                "select max(number) from {} where target = {}",
                self.loads, self.target
            ),
        )?
        .unwrap_or(0))
    }

    /// The greatest number that a load of any table has, or 0.
    pub(super) fn greatest_number(&self, session: &mut dyn SqlSession) -> io::Result<i64> {
        Ok(number(session, &format!("select max(number) from {}", self.loads))?.unwrap_or(0))
    }

    /// The greatest number of a load that the rows had before the first load under this name. The
    /// table must have the column [`LOAD`].
    pub(super) fn inherited(&self, session: &mut dyn SqlSession) -> io::Result<Option<i64>> {
        if self.last_number(session)? == 0 {
            return number(session, &format!("select max({LOAD}) from {}", self.table));
        }
        self.checkpoint_id(session, INHERITED)
    }

    pub(super) fn last_of(
        &self,
        session: &mut dyn SqlSession,
        writer_id: &str,
    ) -> io::Result<Option<LoggedLoad>> {
        Ok(logged(
            session,
            &format!(
                "{} order by number desc limit 1",
                self.rows(&self.loads, writer_id)
            ),
        )?
        .pop())
    }

    /// The last load of a writer from before the table was renamed or copied. A copy from another
    /// database can have its number by chance.
    pub(super) fn last_inherited(
        &self,
        session: &mut dyn SqlSession,
        writer_id: &str,
    ) -> io::Result<Option<LoggedLoad>> {
        let Some(inherited) = self.inherited(session)? else {
            return Ok(None);
        };

        let of_writer = format!("{} where writer_id = {}", self.loads, literal(writer_id));
        let last = format!(
            "select max(number) from {of_writer} and number <= {inherited} group by target"
        );
        for load in logged(
            session,
            &format!("{of_writer} and number in ({last}) order by number desc"),
        )? {
            if has_row(
                session,
                &format!("{} where {LOAD} = {}", self.table, load.number),
            )? {
                return Ok(Some(load));
            }
        }
        Ok(None)
    }

    /// Whether one of the loads after the number `after` has this ID.
    pub(super) fn has_load(
        &self,
        session: &mut dyn SqlSession,
        id: &str,
        after: i64,
    ) -> io::Result<bool> {
        has_row(
            session,
            &format!(
                "{} where target = {} and number > {after} and id = {}",
                self.loads,
                self.target,
                literal(id)
            ),
        )
    }

    pub(super) fn log(
        &self,
        session: &mut dyn SqlSession,
        writer_id: &str,
        id: &str,
        run: &str,
        load: &LoggedLoad,
    ) -> io::Result<()> {
        let (inputs, scenario) = load
            .identity
            .as_ref()
            .map_or(("", ""), |identity| (&identity.inputs, &identity.scenario));
        let now = chrono::DateTime::<chrono::Utc>::from(std::time::SystemTime::now())
            .format("%Y-%m-%d %H:%M:%SZ")
            .to_string();
        let values = [writer_id, id, inputs, scenario, run, &now]
            .map(literal)
            .join(", ");
        session.execute(&format!(
            "insert into {} (target, writer_id, id, inputs, scenario, run, loaded_at, number, \
             row_count) values ({}, {values}, {}, {})",
            self.loads, self.target, load.number, load.rows
        ))
    }

    /// Records that a load has lost rows, so that a later run can still replace the others.
    pub(super) fn erased(
        &self,
        session: &mut dyn SqlSession,
        load: i64,
        rows: usize,
    ) -> io::Result<()> {
        session.execute(&format!(
            "update {} set row_count = row_count - {rows} where target = {} and number = {load}",
            self.loads, self.target
        ))
    }

    pub(super) fn checkpoint_id(
        &self,
        session: &mut dyn SqlSession,
        writer_id: &str,
    ) -> io::Result<Option<i64>> {
        number(
            session,
            &format!("select id from {}", self.rows(&self.checkpoints, writer_id)),
        )
    }

    pub(super) fn checkpoint(
        &self,
        session: &mut dyn SqlSession,
        writer_id: &str,
    ) -> io::Result<Option<Vec<u8>>> {
        let found = query_strings(
            session,
            &format!(
                "select bytes from {}",
                self.rows(&self.checkpoints, writer_id)
            ),
        )?;
        found
            .first()
            .map(|[text]| BASE64_STANDARD.decode(text).map_err(io::Error::other))
            .transpose()
    }

    pub(super) fn store(
        &self,
        session: &mut dyn SqlSession,
        SqlCheckpoint {
            writer_id,
            id,
            base64,
        }: &SqlCheckpoint,
    ) -> io::Result<()> {
        session.execute(&format!(
            "delete from {}",
            self.rows(&self.checkpoints, writer_id)
        ))?;
        session.execute(&format!(
            "insert into {} values ({}, {}, {id}, {})",
            self.checkpoints,
            self.target,
            literal(writer_id),
            literal(base64)
        ))
    }

    pub(super) fn markers(
        &self,
        session: &mut dyn SqlSession,
        writer_id: &str,
    ) -> io::Result<Vec<String>> {
        Ok(query_strings(
            session,
            &format!("select note from {}", self.rows(&self.intervals, writer_id)),
        )?
        .into_iter()
        .map(|[marker]| marker)
        .collect())
    }

    pub(super) fn add_marker(
        &self,
        session: &mut dyn SqlSession,
        writer_id: &str,
        marker: &str,
    ) -> io::Result<()> {
        if has_row(
            session,
            &format!(
                "{} and note = {}",
                self.rows(&self.intervals, writer_id),
                literal(marker)
            ),
        )? {
            return Ok(());
        }
        session.execute(&format!(
            "insert into {} values ({}, {}, {})",
            self.intervals,
            self.target,
            literal(writer_id),
            literal(marker)
        ))
    }
}
