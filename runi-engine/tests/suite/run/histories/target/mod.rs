//! Reads and changes the tables of a history without Runi, as another tool would.

mod database;
mod delta_log;
mod files;

use super::steps::Foreign;
use super::workload::{Mode, Storage};
use crate::run::support::Fixture;
use std::collections::BTreeMap;
use uuid::Uuid;

/// For SQLite and DuckDB.
const DATABASE_FILE: &str = "out/shop.db";

pub(super) struct Target {
    storage: Storage,
    /// Unique, because all histories share a server.
    name: String,
    /// The columns that are compared with the model.
    columns: &'static [&'static str],
    backup: Backup,
}

#[derive(Default)]
struct Backup {
    /// Of a Delta table.
    version: usize,
    /// Of a directory, including its state.
    files: BTreeMap<String, Vec<u8>>,
    /// Of a database table, separated by commas.
    columns: String,
    /// The statements that create a database table, and then its indexes.
    definition: Vec<String>,
}

impl Target {
    pub(super) fn new(storage: Storage, columns: &'static [&'static str]) -> Self {
        Self {
            storage,
            name: unique_name(),
            columns,
            backup: Backup::default(),
        }
    }

    pub(super) fn server_url(&self) -> Option<String> {
        matches!(self.storage, Storage::Postgres | Storage::MariaDb)
            .then(|| std::env::var("RUNI_TEST_DATABASE_URL").unwrap())
    }

    /// Of a Delta table or of partitioned files.
    pub(super) fn directory(&self) -> String {
        format!("out/{}", self.name)
    }

    /// The arguments of a source.
    pub(super) fn location(&self) -> String {
        let (name, directory) = (&self.name, self.directory());
        match self.storage {
            Storage::Delta => format!("type=delta, path=\"{directory}\""),
            Storage::Parquet => format!("type=parquet, path=\"{directory}\""),
            Storage::Sqlite => format!("type=sqlite, path=\"{DATABASE_FILE}\", table={name}"),
            Storage::DuckDb => format!("type=duckdb, path=\"{DATABASE_FILE}\", table={name}"),
            Storage::Postgres => format!("type=postgres, connection=shop, table={name}"),
            Storage::MariaDb => format!("type=mysql, connection=shop, table={name}"),
        }
    }

    pub(super) fn sink_arguments(&self, mode: Mode) -> String {
        let is_partitioned = self.storage == Storage::Parquet;
        let mode = match mode {
            Mode::Append => "append",
            Mode::Merge | Mode::OrderedMerge | Mode::UnorderedMerge => "merge",
            Mode::History => "history",
            Mode::Replace if is_partitioned => "replace, partition=day",
            Mode::Replace => "replace, by=day",
            Mode::Overwrite if is_partitioned => "overwrite, partition=day",
            Mode::Overwrite => "overwrite",
        };
        format!("{}, mode={mode}", self.location())
    }

    pub(super) fn exists(&self, fixture: &Fixture) -> bool {
        match self.storage {
            Storage::Delta | Storage::Parquet => self.has_directory(fixture),
            _ => !self.table_columns(fixture).is_empty(),
        }
    }

    /// Sorted, and in the form of the model. A missing table has none.
    pub(super) fn rows(&self, fixture: &Fixture) -> Vec<String> {
        let mut rows = match self.storage {
            _ if !self.exists(fixture) => Vec::new(),
            Storage::Delta | Storage::Parquet => self.file_rows(fixture),
            _ => self.table_rows(fixture),
        };
        rows.sort_unstable();
        rows
    }

    /// The table must exist.
    pub(super) fn apply(&mut self, fixture: &Fixture, foreign: Foreign) {
        match self.storage {
            Storage::Delta | Storage::Parquet => self.change_files(fixture, foreign),
            _ => self.change_table(fixture, foreign),
        }
    }
}

fn unique_name() -> String {
    format!("t{}", Uuid::now_v7().simple())
}
