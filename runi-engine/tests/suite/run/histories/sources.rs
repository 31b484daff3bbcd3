//! Writes the files and tables that the scenarios read.

use super::steps::{DAYS, Version, date};
use super::workload::{Source, Workload};
use crate::run::support::Fixture;
use std::collections::BTreeMap;

const COLUMNS: [&str; 6] = ["id", "revision", "valid_from", "day", "amount", "email"];

/// The cells of a source row, each after the name of its column.
pub(super) fn cells(version: Version) -> Vec<(&'static str, String)> {
    let values = [
        version.id.to_string(),
        version.revision.to_string(),
        version.valid_from(),
        date(version.day()),
        version.amount.to_string(),
        version.email(),
    ];
    COLUMNS.into_iter().zip(values).collect()
}

pub(super) struct Sources {
    workload: Workload,
    /// The CSV lines of each file, by ID.
    files: BTreeMap<String, BTreeMap<i64, String>>,
}

impl Sources {
    /// Creates empty sources.
    pub(super) fn new(fixture: &Fixture, workload: Workload) -> Self {
        let last = workload.source_of_writer(workload.writers() - 1);
        let mut paths = Vec::new();
        for number in 0..=last {
            match workload.source {
                Source::Cursor => execute(
                    fixture,
                    &format!(
                        "create table items{number} (id integer primary key, \
                         revision integer not null, valid_from text not null, day text not null, \
                         amount integer not null, email text not null)"
                    ),
                ),
                Source::NewFiles | Source::Upstream => paths.push(format!("in{number}/0.csv")),
                Source::Days | Source::Snapshot => {
                    paths.extend((1..=DAYS).map(|day| format!("in{number}/{}.csv", date(day))));
                }
            }
        }

        let files = paths.into_iter().map(|path| (path, BTreeMap::new()));
        let sources = Self {
            workload,
            files: files.collect(),
        };
        sources.save_all(fixture);
        sources
    }

    pub(super) fn write(&mut self, fixture: &Fixture, version: Version, is_valid: bool) {
        let value = |(name, value): (&str, String)| match name {
            "amount" if !is_valid => "unknown".to_owned(),
            _ => value,
        };
        let values: Vec<String> = cells(version).into_iter().map(value).collect();

        let Some(path) = self.path_of(version) else {
            let (number, values) = (self.workload.source_of_row(version), values.join("', '"));
            let statement = format!("replace into items{number} values ('{values}')");
            return execute(fixture, &statement);
        };

        let lines = self.files.entry(path.clone()).or_default();
        lines.insert(version.id, values.join(","));
        self.save(fixture, &path);
    }

    /// The file that has a row. `None` if it is in a table.
    pub(super) fn path_of(&self, version: Version) -> Option<String> {
        let name = match self.workload.source {
            Source::Cursor => return None,
            Source::NewFiles => format!("{:05}", version.revision),
            Source::Days | Source::Snapshot => date(self.workload.arrival(version)),
            Source::Upstream => "0".to_owned(),
        };

        let number = self.workload.source_of_row(version);
        Some(format!("in{number}/{name}.csv"))
    }

    /// An upstream scenario gets a row that it drops, so that it writes the same bytes again.
    pub(super) fn touch(&mut self, fixture: &Fixture) {
        if self.workload.source != Source::Upstream {
            return self.save_all(fixture);
        }

        let lines: usize = self.files.values().map(BTreeMap::len).sum();
        let dropped = Version {
            id: 1000 + lines as i64,
            revision: 0,
            amount: -1,
        };
        self.write(fixture, dropped, true);
    }

    fn save_all(&self, fixture: &Fixture) {
        for path in self.files.keys() {
            self.save(fixture, path);
        }
    }

    fn save(&self, fixture: &Fixture, path: &str) {
        let mut lines = vec![COLUMNS.join(",")];
        lines.extend(self.files[path].values().cloned());
        fixture.write(path, lines.join("\n") + "\n");
    }
}

fn execute(fixture: &Fixture, statement: &str) {
    let database = rusqlite::Connection::open(fixture.path("source.db")).unwrap();
    let batch = format!("pragma synchronous = off; {statement}");
    database.execute_batch(&batch).unwrap();
}
