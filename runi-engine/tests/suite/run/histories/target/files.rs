//! Delta tables and directories of partitions.

use super::delta_log::DeltaLog;
use super::{Target, unique_name};
use crate::run::histories::steps::{Foreign, date};
use crate::run::histories::workload::Storage;
use crate::run::support::Fixture;
use std::fs;
use test_support::Row;

const PARTITION_FILE: &str = "part-runi.parquet";

impl Target {
    pub(super) fn has_directory(&self, fixture: &Fixture) -> bool {
        let directory = self.directory();
        match self.storage {
            Storage::Delta => fixture.exists(&format!("{directory}/_delta_log/{:020}.json", 0)),
            _ => fixture.exists(&directory),
        }
    }

    pub(super) fn file_rows(&self, fixture: &Fixture) -> Vec<String> {
        let paths = match self.storage {
            Storage::Delta => vec![self.directory()],
            _ => self.partition_files(fixture),
        };
        let text = |row: Row| {
            let cells = self.columns.iter().map(|name| row[*name].clone());
            let cells: Vec<String> = cells.map(Option::unwrap_or_default).collect();
            cells.join(",")
        };

        let rows = paths.iter().flat_map(|path| fixture.table(path));
        rows.map(text).collect()
    }

    pub(super) fn change_files(&mut self, fixture: &Fixture, foreign: Foreign) {
        let directory = self.directory();
        let log = || DeltaLog::read(fixture, &directory);
        let is_delta = self.storage == Storage::Delta;

        match foreign {
            Foreign::BackUp if is_delta => self.backup.version = log().newest(),
            Foreign::Restore | Foreign::Recreate if is_delta => log().restore(self.backup.version),
            Foreign::Truncate if is_delta => log().truncate(),
            Foreign::Compact if is_delta => log().rewrite_files(),
            Foreign::BackUp => self.backup.files = fixture.contents(&directory),
            Foreign::Restore | Foreign::Recreate => {
                fs::remove_dir_all(fixture.path(&directory)).unwrap();
                for (file, bytes) in &self.backup.files {
                    fixture.write(file, bytes);
                }
            }
            Foreign::RestorePartition(day) => {
                let file = format!("{directory}/day={}/{PARTITION_FILE}", date(day));
                if let Some(bytes) = self.backup.files.get(&file) {
                    fixture.write(&file, bytes);
                } else if fixture.exists(&file) {
                    fs::remove_file(fixture.path(&file)).unwrap();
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
                    fixture.touch(&file);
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

    fn partition_files(&self, fixture: &Fixture) -> Vec<String> {
        let files = fixture.files(&self.directory()).into_iter();
        files
            .filter(|file| file.rsplit('/').next() == Some(PARTITION_FILE))
            .collect()
    }

    fn state_files(&self, fixture: &Fixture) -> Vec<String> {
        let files = fixture.contents(&self.directory()).into_keys();
        files.filter(|file| file.contains("/_runi/state")).collect()
    }
}
