//! Reads the YAML files of a project: descriptions, settings, sources, tests and snapshots.

use super::project::{ConfigValue, DbtProject, YamlEntry, entries, items, set, text};
use super::report::{
    DbtFindings, DbtResourceKind, FindingEffect, ImportRejection, ProjectLocation,
};
use super::tests::GenericTest;
use crate::document::DocumentNode;
use serde_json::Map;

/// The keys of a model, a seed, a snapshot or a table that are read elsewhere.
const RESOURCE_KEYS: &[&str] = &[
    "name",
    "description",
    "columns",
    "tests",
    "data_tests",
    "config",
    "relation",
    "tables",
    "latest_version",
];
const COLUMN_KEYS: &[&str] = &[
    "name",
    "description",
    "data_type",
    "tests",
    "data_tests",
    "quote",
];
/// The keys of a test that are settings, and not arguments of its macro.
const TEST_SETTING_KEYS: &[&str] = &[
    "severity",
    "where",
    "enabled",
    "error_if",
    "warn_if",
    "limit",
    "fail_calc",
    "store_failures",
    "tags",
    "meta",
];

impl DbtProject {
    pub(super) fn read_properties(
        &mut self,
        document: &YamlEntry,
        folders: &[String],
        findings: &mut DbtFindings,
    ) {
        for (section, list) in entries(&document.node)
            .filter(|(section, _)| !["version", "macros", "anchors"].contains(section))
        {
            if list.list().is_none() && !list.is_null() {
                findings.reject(
                    &format!("`{section}`"),
                    &ImportRejection::new(
                        &ProjectLocation::new(&document.file, list.line),
                        "it is not a list",
                    ),
                );
            }
            for node in list.list().unwrap_or_default() {
                let entry = YamlEntry {
                    file: document.file.clone(),
                    node: node.clone(),
                };
                let name = text(node, "name").unwrap_or_default();
                let subject = format!("`{name}` in `{section}`");
                let mut read = Ok(());

                match (section, text(node, "relation")) {
                    ("snapshots", Some(relation)) => {
                        let added = self.add(
                            DbtResourceKind::Snapshot,
                            &name,
                            folders,
                            entry.location(),
                            format!("select * from {{{{ {relation} }}}}"),
                        );
                        read = added.map(|index| self.describe(index, &entry, folders, findings));
                    }
                    ("models", _) if !items(node, "versions").is_empty() => {
                        self.read_versions(&name, &entry, folders, findings)
                    }
                    ("models" | "seeds" | "snapshots", _) => match self.by_name.get(&name) {
                        Some(index) => self.describe(*index, &entry, folders, findings),
                        None => findings.add(
                            FindingEffect::Ignored,
                            &entry.location(),
                            &subject,
                            "the project has no file with this name",
                        ),
                    },
                    ("sources", _) => read = self.read_source(&name, &entry, folders, findings),
                    ("unit_tests", _) => self.unit_tests.push(entry),
                    ("groups", _) => self
                        .groups
                        .extend(node.get("owner").map(|owner| (name, owner.clone()))),
                    ("tests" | "data_tests", _) => {
                        let index = self.resources.iter().position(|test| {
                            test.kind == DbtResourceKind::Test && test.name == name
                        });
                        if let Some(index) = index {
                            self.describe(index, &entry, folders, findings);
                        }
                    }
                    _ => findings.add(
                        FindingEffect::Ignored,
                        &entry.location(),
                        &subject,
                        "the import does not translate it",
                    ),
                }

                if let Err(rejection) = read {
                    findings.reject(&subject, &rejection);
                }
            }
        }
    }

    /// Registers each version as a separate model. An unversioned `ref` resolves to the latest one.
    fn read_versions(
        &mut self,
        name: &str,
        entry: &YamlEntry,
        folders: &[String],
        findings: &mut DbtFindings,
    ) {
        let mut versions = Vec::new();
        for version in items(&entry.node, "versions") {
            let number = text(version, "v").unwrap_or_default();
            let files = [
                text(version, "defined_in"),
                Some(format!("{name}_v{number}")),
                Some(name.to_owned()),
            ];
            versions.extend(
                files
                    .iter()
                    .flatten()
                    .find_map(|file| self.by_name.get(file))
                    .map(|index| (number, *index)),
            );
        }

        versions.sort_by(|(a, _), (b, _)| (a.len(), a).cmp(&(b.len(), b)));
        let latest = text(&entry.node, "latest_version")
            .or_else(|| versions.last().map(|(number, _)| number.clone()));
        for (number, index) in versions {
            self.by_name.insert(format!("{name}_v{number}"), index);
            if latest.as_ref() == Some(&number) {
                self.by_name.insert(name.to_owned(), index);
            }
            self.describe(index, entry, folders, findings);
        }
    }

    fn read_source(
        &mut self,
        source: &str,
        entry: &YamlEntry,
        folders: &[String],
        findings: &mut DbtFindings,
    ) -> Result<(), ImportRejection> {
        for node in items(&entry.node, "tables") {
            let table = YamlEntry {
                file: entry.file.clone(),
                node: node.clone(),
            };
            let name = text(node, "name").unwrap_or_default();
            let full_name = format!("{source}.{name}");
            let identifier = text(node, "identifier").unwrap_or(name);

            let is_seed = |index: &usize| {
                self.resources
                    .get(*index)
                    .is_some_and(|resource| resource.kind == DbtResourceKind::Seed)
            };
            let seed = self.by_name.get(&identifier).copied().filter(is_seed);
            let index = match seed {
                Some(seed) => seed,
                None => self.add(
                    DbtResourceKind::Source,
                    &full_name,
                    &[],
                    table.location(),
                    String::new(),
                )?,
            };

            if seed.is_none() {
                self.configure(index, entry);
            }
            self.describe(index, &table, folders, findings);
            let Some(resource) = self.resources.get_mut(index) else {
                continue;
            };

            if seed.is_some() {
                // Such seeds are often disabled, because they are loaded only once.
                resource.config.remove("enabled");
                let reason = format!(
                    "scenarios read the seed `{identifier}` instead of the table in the warehouse"
                );
                findings.add(
                    FindingEffect::Changed,
                    &table.location(),
                    &format!("source `{full_name}`"),
                    &reason,
                );
                self.by_name.insert(full_name, index);
            } else {
                resource
                    .config
                    .entry("identifier".to_owned())
                    .or_insert_with(|| ConfigValue {
                        value: identifier.into(),
                        location: table.location(),
                    });
                resource
                    .config
                    .entry("schema".to_owned())
                    .or_insert_with(|| ConfigValue {
                        value: source.into(),
                        location: entry.location(),
                    });
            }
        }

        Ok(())
    }

    /// Applies the settings of an entry. Unknown keys are treated as settings, so that they are
    /// reported as ignored.
    fn configure(&mut self, index: usize, entry: &YamlEntry) {
        let Some(resource) = self.resources.get_mut(index) else {
            return;
        };
        let others = entries(&entry.node).filter(|(key, _)| !RESOURCE_KEYS.contains(key));
        for (key, node) in others.chain(entry.node.get("config").into_iter().flat_map(entries)) {
            set(
                &mut resource.config,
                key,
                node.to_value(),
                ProjectLocation::new(&entry.file, node.line),
            );
        }
    }

    fn describe(
        &mut self,
        index: usize,
        entry: &YamlEntry,
        folders: &[String],
        findings: &mut DbtFindings,
    ) {
        self.configure(index, entry);
        let Some(resource) = self.resources.get_mut(index) else {
            return;
        };
        resource.properties.push(entry.clone());

        let columns = items(&entry.node, "columns");
        for (key, node) in columns
            .iter()
            .flat_map(entries)
            .filter(|(key, _)| !COLUMN_KEYS.contains(key))
        {
            findings.ignore(&ProjectLocation::new(&entry.file, node.line), key);
        }

        for (column, node) in [(None, &entry.node)]
            .into_iter()
            .chain(columns.iter().map(|column| (text(column, "name"), column)))
        {
            for test in items(node, "tests").iter().chain(items(node, "data_tests")) {
                let location = ProjectLocation::new(&entry.file, test.line);
                if let Err(rejection) =
                    self.add_test(index, column.clone(), test, folders, &location)
                {
                    findings.reject("a test", &rejection);
                }
            }
        }
    }

    fn add_test(
        &mut self,
        target: usize,
        column: Option<String>,
        test: &DocumentNode,
        folders: &[String],
        location: &ProjectLocation,
    ) -> Result<(), ImportRejection> {
        let named = test
            .scalar()
            .or_else(|| text(test, "test_name"))
            .map(|name| (name, test));
        let named = named.or_else(|| {
            entries(test)
                .next()
                .map(|(name, body)| (name.to_owned(), body))
        });
        let (name, body) = named.ok_or_else(|| ImportRejection::new(location, "it has no name"))?;

        let nested = |key: &str| body.get(key).into_iter().flat_map(entries);
        let (settings, given): (Vec<_>, Vec<_>) =
            entries(body).partition(|(key, _)| TEST_SETTING_KEYS.contains(key));
        let given = given.into_iter().filter(|(key, _)| {
            !["name", "test_name", "description", "config", "arguments"].contains(key)
        });
        let mut arguments: Map<_, _> = given
            .chain(nested("arguments"))
            .map(|(key, node)| (key.to_owned(), node.to_value()))
            .collect();
        let column = arguments
            .remove("column_name")
            .and_then(|name| name.as_str().map(str::to_owned))
            .or(column);

        let tested = self
            .resources
            .get(target)
            .map(|resource| resource.id.clone())
            .unwrap_or_default();
        let parts = [
            name.rsplit('.').next(),
            Some(tested.as_str()),
            column.as_deref(),
        ];
        let title = text(body, "name")
            .unwrap_or_else(|| parts.into_iter().flatten().collect::<Vec<_>>().join("_"));

        let index = self.add(
            DbtResourceKind::Test,
            &title,
            folders,
            location.clone(),
            String::new(),
        )?;
        if let Some(resource) = self.resources.get_mut(index) {
            for (key, node) in settings.into_iter().chain(nested("config")) {
                set(
                    &mut resource.config,
                    key,
                    node.to_value(),
                    ProjectLocation::new(&location.file, node.line),
                );
            }
            resource.generic = Some(GenericTest {
                name,
                target,
                column,
                arguments,
            });
        }
        Ok(())
    }
}
