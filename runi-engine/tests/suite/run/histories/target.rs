//! Reads and changes the target of a history without Runi, as another tool would.

use super::steps::{Foreign, Mode, Storage, Workload};
use crate::run::support::Fixture;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use uuid::Uuid;

/// For SQLite and DuckDB.
const DATABASE_FILE: &str = "out/shop.db";

pub(super) struct Target {
    storage: Storage,
    workload: Workload,
    /// Unique, because all histories share a server.
    name: String,
    /// For a Delta table.
    backup_version: usize,
    /// For a directory, including its state.
    backup_files: BTreeMap<String, Vec<u8>>,
}

impl Target {
    pub(super) fn new(storage: Storage, workload: Workload) -> Self {
        Self {
            storage,
            workload,
            name: unique_name(),
            backup_version: 0,
            backup_files: BTreeMap::new(),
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

    /// The location and the write mode.
    pub(super) fn sink_arguments(&self) -> String {
        let (name, directory) = (&self.name, self.directory());
        let location = match self.storage {
            Storage::Delta => format!("type=delta, path=\"{directory}\""),
            Storage::Parquet => format!("type=parquet, path=\"{directory}\", partition=day"),
            Storage::Sqlite => format!("type=sqlite, path=\"{DATABASE_FILE}\", table={name}"),
            Storage::DuckDb => format!("type=duckdb, path=\"{DATABASE_FILE}\", table={name}"),
            Storage::Postgres => format!("type=postgres, connection=shop, table={name}"),
            Storage::MariaDb => format!("type=mysql, connection=shop, table={name}"),
        };
        let mode = match self.workload.mode {
            Mode::Append => "append",
            Mode::Merge => "merge",
            Mode::Replace if self.storage == Storage::Parquet => "replace",
            Mode::Replace => "replace, by=day",
            Mode::Overwrite => "overwrite",
        };
        format!("{location}, mode={mode}")
    }

    /// Sorted, and in the form of the model. A missing target has none.
    pub(super) fn rows(&self, fixture: &Fixture) -> Vec<String> {
        let directory = self.directory();
        let mut rows = match self.storage {
            Storage::Delta if !fixture.exists(&format!("{directory}/_delta_log")) => Vec::new(),
            Storage::Delta => file_rows(fixture, &directory),
            Storage::Parquet => self
                .partition_files(fixture)
                .iter()
                .flat_map(|file| file_rows(fixture, file))
                .collect(),
            _ => self.table_rows(fixture),
        };
        rows.sort_unstable();
        rows
    }

    pub(super) fn apply(&mut self, fixture: &Fixture, foreign: Foreign) {
        match self.storage {
            Storage::Delta | Storage::Parquet => self.change_files(fixture, foreign),
            _ => self.change_table(fixture, foreign),
        }
    }

    fn partition_files(&self, fixture: &Fixture) -> Vec<String> {
        let files = fixture.files(&self.directory()).into_iter();
        files
            .filter(|file| file.ends_with("/part-runi.parquet"))
            .collect()
    }

    fn state_files(&self, fixture: &Fixture) -> Vec<String> {
        let files = fixture.contents(&self.directory()).into_keys();
        files.filter(|file| file.contains("/_runi/state")).collect()
    }

    fn change_files(&mut self, fixture: &Fixture, foreign: Foreign) {
        let directory = self.directory();
        let log = || DeltaLog::read(fixture, &directory);
        let is_delta = self.storage == Storage::Delta;

        match foreign {
            Foreign::BackUp if is_delta => self.backup_version = log().newest(),
            Foreign::Restore if is_delta => log().restore(self.backup_version),
            Foreign::Truncate if is_delta => log().truncate(),
            Foreign::Compact if is_delta => log().rewrite_files(),
            Foreign::BackUp => self.backup_files = fixture.contents(&directory),
            Foreign::Restore => {
                fs::remove_dir_all(fixture.path(&directory)).unwrap();
                for (file, bytes) in &self.backup_files {
                    fixture.write(file, bytes);
                }
            }
            Foreign::Truncate => {
                for file in self.partition_files(fixture) {
                    fs::remove_file(fixture.path(&file)).unwrap();
                }
            }
            // Each partition already is one file, so only its modification time changes.
            Foreign::Compact => {
                for file in self.partition_files(fixture) {
                    fixture.write(&file, fixture.bytes(&file));
                }
            }
            Foreign::Drop => fs::remove_dir_all(fixture.path(&directory)).unwrap(),
            Foreign::Rename => {
                self.name = unique_name();
                fs::rename(fixture.path(&directory), fixture.path(&self.directory())).unwrap();
            }
            Foreign::DamageState => {
                for file in self.state_files(fixture) {
                    fixture.write(&file, "damaged");
                }
            }
            Foreign::DeleteState => {
                for file in self.state_files(fixture) {
                    fs::remove_file(fixture.path(&file)).unwrap();
                }
            }
        }
    }

    fn table_rows(&self, fixture: &Fixture) -> Vec<String> {
        let name = &self.name;
        if self.server_url().is_none() && !fixture.exists(DATABASE_FILE) {
            return Vec::new();
        }

        let catalog = match self.storage {
            Storage::Sqlite => "name from sqlite_schema where name",
            _ => "table_name from information_schema.tables where table_name",
        };
        let tables = self.execute(fixture, &format!("select {catalog} = '{name}'"));
        if tables.is_empty() {
            return Vec::new();
        }

        let row = "concat(id, ',', revision, ',', amount, ',', email)";
        self.execute(fixture, &format!("select {row} from {name}"))
    }

    fn change_table(&mut self, fixture: &Fixture, foreign: Foreign) {
        let name = self.name.clone();
        let is_tagged = self.workload.is_tagged();
        let tag = if is_tagged { ", _runi_load" } else { "" };
        let columns = format!("id, revision, day, amount, email{tag}");
        let (states, owner, truncate) = match self.storage {
            Storage::Postgres => ("runi.datasets", "name", "truncate"),
            _ => ("runi_datasets", "target", "delete from"),
        };
        let own_state = format!("where {owner} like '%{name}%'");

        let statements = match foreign {
            Foreign::BackUp => vec![
                format!("drop table if exists {name}_rows"),
                format!("drop table if exists {name}_state"),
                format!("create table {name}_rows as select {columns} from {name}"),
                format!("create table {name}_state as select * from {states} {own_state}"),
            ],
            Foreign::Restore => {
                let mut statements = vec![
                    format!("{truncate} {name}"),
                    format!("insert into {name} ({columns}) select {columns} from {name}_rows"),
                ];
                // Only PostgreSQL shows that a table without tags was filled again, so the other
                // systems need their state restored too; see `docs/databases.md`.
                if !is_tagged && self.storage != Storage::Postgres {
                    statements.push(format!("delete from {states} {own_state}"));
                    statements.push(format!("insert into {states} select * from {name}_state"));
                }
                statements
            }
            Foreign::Truncate => vec![format!("{truncate} {name}")],
            Foreign::Drop => vec![format!("drop table {name}")],
            Foreign::Rename => {
                self.name = unique_name();
                vec![format!("alter table {name} rename to {}", self.name)]
            }
            Foreign::Compact => vec![match self.storage {
                Storage::Postgres => format!("vacuum full {name}"),
                Storage::MariaDb => format!("optimize table {name}"),
                Storage::DuckDb => "checkpoint".to_owned(),
                _ => "vacuum".to_owned(),
            }],
            Foreign::DamageState => {
                let assignment = "set document = 'damaged'";
                vec![format!("update {states} {assignment} {own_state}")]
            }
            Foreign::DeleteState => vec![format!("delete from {states} {own_state}")],
        };

        for statement in statements {
            self.execute(fixture, &statement);
        }
    }

    /// Runs one statement, and returns the only column of its result.
    fn execute(&self, fixture: &Fixture, sql: &str) -> Vec<String> {
        let file = fixture.path(DATABASE_FILE);
        let url = self.server_url().unwrap_or_default();

        let output = match self.storage {
            Storage::Postgres => Command::new("psql")
                .args(["--no-psqlrc", "--no-align", "--tuples-only", "--quiet"])
                .args(["--dbname", url.as_str(), "--command", sql])
                .output(),
            Storage::MariaDb => {
                let parts: Vec<&str> = url.split(['/', ':', '@']).collect();
                let [.., user, _host, port, database] = parts[..] else {
                    panic!("`{url}` is not like `mysql://user@host:port/database`");
                };
                Command::new("mariadb")
                    .args(["--no-defaults", "--batch", "--skip-column-names"])
                    .args(["--host=127.0.0.1", "--port", port, "--user", user])
                    .args(["--execute", sql, database])
                    .output()
            }
            Storage::DuckDb => Command::new("duckdb")
                .args(["-list", "-noheader"])
                .arg(file)
                .arg(sql)
                .output(),
            _ => {
                let database = rusqlite::Connection::open(file).unwrap();
                let mut statement = database.prepare(sql).unwrap();
                let cells = statement.query_map([], |row| row.get::<_, String>(0));
                let cells: Vec<String> = cells.unwrap().map(Result::unwrap).collect();
                return cells;
            }
        };

        let output = output.unwrap();
        assert!(output.status.success(), "{sql}: {output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        let lines = text.lines().filter(|line| !line.is_empty());
        lines.map(str::to_owned).collect()
    }
}

fn unique_name() -> String {
    format!("t{}", Uuid::now_v7().simple())
}

/// The rows of a Delta table or a Parquet file.
fn file_rows(fixture: &Fixture, path: &str) -> Vec<String> {
    let text = |row: &test_support::Row| {
        let cells = ["id", "revision", "amount", "email"].map(|name| row[name].clone().unwrap());
        cells.join(",")
    };
    fixture.table(path).iter().map(text).collect()
}

/// The log of a Delta table, to which another engine commits.
struct DeltaLog<'a> {
    fixture: &'a Fixture,
    table: String,
    /// The actions of each version.
    versions: Vec<Vec<Value>>,
}

impl<'a> DeltaLog<'a> {
    fn read(fixture: &'a Fixture, table: &str) -> Self {
        let actions = |entry: String| -> Vec<Value> {
            let objects = fixture.json_lines(&entry).into_iter();
            objects.map(Value::Object).collect()
        };
        let versions = (0..)
            .map(|version| entry_path(table, version))
            .take_while(|entry| fixture.exists(entry))
            .map(actions)
            .collect();

        Self {
            fixture,
            table: table.to_owned(),
            versions,
        }
    }

    fn newest(&self) -> usize {
        self.versions.len() - 1
    }

    /// The `add` actions of the files that a version has, by their paths.
    fn files(&self, version: usize) -> BTreeMap<String, Value> {
        let mut files = BTreeMap::new();
        for action in self.versions[..=version].iter().flatten() {
            if let Some(path) = action["remove"]["path"].as_str() {
                files.remove(path);
            }
            if let Some(path) = action["add"]["path"].as_str() {
                files.insert(path.to_owned(), action["add"].clone());
            }
        }
        files
    }

    fn metadata(&self, version: usize) -> &Value {
        let mut actions = self.versions[..=version].iter().flatten();
        let action = actions.rfind(|action| action["metaData"].is_object());
        action.unwrap()
    }

    fn commit(&self, operation: &str, parameters: &Value, actions: &[Value]) {
        let info = json!({
            "commitInfo": {
                "timestamp": 0,
                "operation": operation,
                "operationParameters": parameters,
            },
        });
        let lines: Vec<String> = std::iter::once(&info)
            .chain(actions)
            .map(Value::to_string)
            .collect();

        let entry = entry_path(&self.table, self.versions.len());
        self.fixture.write(&entry, lines.join("\n"));
    }

    fn truncate(&self) {
        let files = self.files(self.newest());
        let actions: Vec<Value> = files.keys().map(|path| remove(path, true)).collect();
        self.commit("DELETE", &json!({}), &actions);
    }

    fn restore(&self, version: usize) {
        let (then, now) = (self.files(version), self.files(self.newest()));
        let mut actions = vec![self.metadata(version).clone()];
        for path in now.keys().filter(|path| !then.contains_key(*path)) {
            actions.push(remove(path, true));
        }
        for (path, file) in then.iter().filter(|(path, _)| !now.contains_key(*path)) {
            actions.push(add(file, path, true));
        }

        let parameters = json!({ "version": version.to_string() });
        self.commit("RESTORE", &parameters, &actions);
    }

    /// A compaction, after which no file has the name that Runi gave it.
    fn rewrite_files(&self) {
        let Self { fixture, table, .. } = self;
        let mut actions = Vec::new();
        for (path, file) in self.files(self.newest()) {
            let copy = format!("{}.parquet", unique_name());
            let bytes = fixture.bytes(&format!("{table}/{path}"));
            fixture.write(&format!("{table}/{copy}"), bytes);
            actions.extend([remove(&path, false), add(&file, &copy, false)]);
        }
        self.commit("OPTIMIZE", &json!({}), &actions);
    }
}

fn entry_path(table: &str, version: usize) -> String {
    format!("{table}/_delta_log/{version:020}.json")
}

fn add(file: &Value, path: &str, changes_data: bool) -> Value {
    let mut file = file.clone();
    file["path"] = json!(path);
    file["dataChange"] = json!(changes_data);
    json!({ "add": file })
}

fn remove(path: &str, changes_data: bool) -> Value {
    json!({ "remove": { "path": path, "dataChange": changes_data, "deletionTimestamp": 0 } })
}
