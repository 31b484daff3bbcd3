//! Commits to a Delta table, as another engine would.

use super::unique_name;
use crate::run::support::Fixture;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(super) struct DeltaLog<'a> {
    fixture: &'a Fixture,
    table: String,
    /// The actions of each version.
    versions: Vec<Vec<Value>>,
}

impl<'a> DeltaLog<'a> {
    pub(super) fn read(fixture: &'a Fixture, table: &str) -> Self {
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

    pub(super) fn newest(&self) -> usize {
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

    pub(super) fn truncate(&self) {
        let files = self.files(self.newest());
        let actions: Vec<Value> = files.keys().map(|path| remove(path, true)).collect();
        self.commit("DELETE", &json!({}), &actions);
    }

    pub(super) fn restore(&self, version: usize) {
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
    pub(super) fn rewrite_files(&self) {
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
