//! Database tables.

use super::{DATABASE_FILE, Target, unique_name};
use crate::run::histories::steps::Foreign;
use crate::run::histories::workload::Storage;
use crate::run::support::Fixture;
use std::process::Command;

impl Target {
    /// Empty if the table does not exist.
    pub(super) fn table_columns(&self, fixture: &Fixture) -> Vec<String> {
        if self.server_url().is_none() && !fixture.exists(DATABASE_FILE) {
            return Vec::new();
        }

        let name = &self.name;
        let sql = match self.storage {
            Storage::Sqlite => format!("select name from pragma_table_info('{name}')"),
            _ => format!(
                "select column_name from information_schema.columns where table_name = '{name}'"
            ),
        };
        self.query(fixture, &sql)
    }

    pub(super) fn table_rows(&self, fixture: &Fixture) -> Vec<String> {
        let cell = |column: &&str| match *column {
            // Among the databases, only PostgreSQL has `mode=history`.
            "valid_from" | "valid_to" => {
                format!(r#"to_char({column} at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS"Z"')"#)
            }
            other => other.to_owned(),
        };
        let cells: Vec<String> = self.columns.iter().map(cell).collect();

        let (row, name) = (cells.join(", ',', "), &self.name);
        self.query(fixture, &format!("select concat({row}) from {name}"))
    }

    pub(super) fn change_table(&mut self, fixture: &Fixture, foreign: Foreign) {
        let name = self.name.clone();
        let (states, owner, truncate) = match self.storage {
            Storage::Postgres => ("runi.datasets", "name", "truncate"),
            _ => ("runi_datasets", "target", "delete from"),
        };
        let own_state = format!("where {owner} like '%{name}%'");
        let columns = self.backup.columns.clone();
        let restore = format!("insert into {name} ({columns}) select {columns} from {name}_saved");

        let statements = match foreign {
            Foreign::BackUp => self.back_up(fixture),
            Foreign::Restore => vec![format!("delete from {name}"), restore],
            Foreign::Recreate => {
                let mut statements = self.backup.definition.clone();
                statements.insert(1, restore);
                statements.insert(0, format!("drop table {name}"));
                statements
            }
            Foreign::RestorePartition(_) => panic!("a database table has no partitions"),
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

        let script = statements.join("; ");
        if self.storage == Storage::Sqlite {
            sqlite(fixture).execute_batch(&script).unwrap();
        } else {
            self.query(fixture, &script);
        }
    }

    /// Saves the definition of the table, and returns the statements that copy its rows.
    fn back_up(&mut self, fixture: &Fixture) -> Vec<String> {
        let name = self.name.clone();
        let saved = format!("{name}_saved");
        let columns = self.table_columns(fixture).join(", ");
        let create_like = |new: &str, old: &str| match self.storage {
            Storage::Postgres => format!("create table {new} (like {old} including all)"),
            Storage::MariaDb => format!("create table {new} like {old}"),
            _ => format!("create table {new} as select * from {old} limit 0"),
        };

        let definition = match self.storage {
            Storage::Sqlite => self.query(
                fixture,
                &format!(
                    "select sql from sqlite_schema where tbl_name = '{name}' and sql is not null \
                     order by type <> 'table'"
                ),
            ),
            Storage::DuckDb => self.query(
                fixture,
                &format!("select rtrim(sql, ';') from duckdb_tables() where table_name = '{name}'"),
            ),
            _ => vec![create_like(&name, &saved)],
        };
        let statements = vec![
            format!("drop table if exists {saved}"),
            create_like(&saved, &name),
            format!("insert into {saved} ({columns}) select {columns} from {name}"),
        ];

        self.backup.columns = columns;
        self.backup.definition = definition;
        statements
    }

    /// Returns the only column of a result.
    fn query(&self, fixture: &Fixture, sql: &str) -> Vec<String> {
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
                .arg(fixture.path(DATABASE_FILE))
                .arg(sql)
                .output(),
            _ => {
                let database = sqlite(fixture);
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

fn sqlite(fixture: &Fixture) -> rusqlite::Connection {
    rusqlite::Connection::open(fixture.path(DATABASE_FILE)).unwrap()
}
