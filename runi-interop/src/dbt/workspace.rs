//! Writes the files of the workspace, and leaves out what the compiler rejects. So the result
//! always passes `runi check`.

use super::build::{BuiltResource, ResourceBuilder};
use super::project::{DbtResource, ONE_ROW, YamlEntry, text};
use super::report::{DbtImport, DbtResourceKind, FindingEffect, ImportRejection, ImportedResource};
use super::tables::CONNECTION;
use super::{DbtDialect, FORMAT};
use crate::ImportError;
use runi_lang::syntax::{FileKind, fmt, write};
use runi_lang::workspace::{MemoryTree, Workspace};
use runi_model::diagnostics::workspace::MISSING_PATH;
use runi_model::name::{MANIFEST, slug};
use runi_sql::DataFusionEngine;
use std::collections::BTreeMap;
use std::sync::Arc;

type GeneratedFiles = BTreeMap<String, String>;

/// The unit tests of each model, each with its generated example.
type ExamplesByModel<'p> = BTreeMap<usize, Vec<(&'p YamlEntry, String)>>;

fn contract_path(resource: &DbtResource) -> String {
    format!("contracts/{}{}.contract", resource.folder, resource.id)
}

fn feature_path(resource: &DbtResource) -> String {
    format!("features/{}{}.dsl", resource.folder, resource.id)
}

fn unit_name(unit: &YamlEntry) -> String {
    text(&unit.node, "name").unwrap_or_default()
}

fn unit_subject(unit: &YamlEntry) -> String {
    format!("{} `{}`", DbtResourceKind::UnitTest, unit_name(unit))
}

pub(super) fn write(mut builder: ResourceBuilder<'_>) -> Result<DbtImport, ImportError> {
    let project = builder.project;
    let mut examples = ExamplesByModel::new();
    for unit in &project.unit_tests {
        match builder.example(unit) {
            Ok((model, example)) => examples.entry(model).or_default().push((unit, example)),
            Err(rejection) => builder.findings.reject(&unit_subject(unit), &rejection),
        }
    }

    // Each iteration leaves something out, or ends the loop.
    let mut files = loop {
        let (files, mut rejected) = builder.files(&examples);
        if rejected.is_empty() {
            rejected = builder.check(&files)?;
        }
        if rejected.is_empty() {
            break files;
        }
        for (index, reason) in rejected {
            builder.drop_resource(index, &reason, &mut examples);
        }
    };

    let mut imported = Vec::new();
    for (index, resource, built) in builder.all() {
        let path = if resource.kind == DbtResourceKind::Source {
            contract_path(resource)
        } else {
            feature_path(resource)
        };
        let units = examples.get(&index).into_iter().flatten();
        imported.push(ImportedResource {
            kind: resource.kind,
            name: resource.name.clone(),
            path: path.clone(),
        });
        imported.extend(units.map(|(unit, _)| ImportedResource {
            kind: DbtResourceKind::UnitTest,
            name: unit_name(unit),
            path: path.clone(),
        }));
        let rules = built
            .rules
            .iter()
            .filter_map(|test| project.resources.get(*test));
        imported.extend(rules.map(|test| ImportedResource {
            kind: DbtResourceKind::Test,
            name: test.name.clone(),
            path: contract_path(resource),
        }));
        files.extend(
            built
                .csv
                .clone()
                .map(|csv| (format!("data/{}.csv", resource.id), csv)),
        );
    }

    for (unit, _) in examples.values().flatten() {
        let reason = "the rows of an example must satisfy the rules of their contracts, and get \
             values for required columns";
        builder.findings.add(
            FindingEffect::Changed,
            &unit.location(),
            &unit_subject(unit),
            reason,
        );
    }

    files.insert(".gitignore".to_owned(), ".runi/\n/out/\n".to_owned());
    Ok(DbtImport {
        dialect: project.dialect,
        imported,
        findings: builder.findings.0.into_iter().collect(),
        files,
    })
}

impl ResourceBuilder<'_> {
    fn all(&self) -> impl Iterator<Item = (usize, &DbtResource, &BuiltResource)> {
        self.built
            .iter()
            .filter_map(|(index, built)| Some((*index, self.project.resources.get(*index)?, built)))
    }

    /// The files that the compiler reads, and the resources whose contracts cannot be written.
    fn files(&self, examples: &ExamplesByModel<'_>) -> (GeneratedFiles, BTreeMap<usize, String>) {
        let mut files = GeneratedFiles::from([(MANIFEST.to_owned(), self.manifest())]);
        let mut rejected = BTreeMap::new();
        for (index, resource, built) in self.all() {
            if built.has_contract {
                match write::contract(&built.contract) {
                    Ok(text) => files.insert(contract_path(resource), text),
                    Err(error) => rejected.insert(index, error.to_string()),
                };
            }

            if built.sql.is_some() || built.csv.is_some() {
                let examples: String = examples
                    .get(&index)
                    .into_iter()
                    .flatten()
                    .map(|(_, example)| example.as_str())
                    .collect();
                files.insert(
                    feature_path(resource),
                    fmt::format(
                        &(self.feature(resource, built) + &examples),
                        FileKind::Feature,
                    ),
                );
            }
            if built.sql.is_some() && built.inputs.is_empty() {
                let contract = "Contract: OneRow\n  \
                     \"\"\"A scenario needs a source, even if its query reads none.\"\"\"\n\n  \
                     id  int64\n";
                files.insert(format!("contracts/{ONE_ROW}.contract"), contract.to_owned());
                files.insert(format!("data/{ONE_ROW}.csv"), "id\n1\n".to_owned());
            }
        }

        (files, rejected)
    }

    /// The first error of each resource.
    fn check(&self, files: &GeneratedFiles) -> Result<BTreeMap<usize, String>, ImportError> {
        let failed = |reason: String| {
            ImportError::unreadable(
                FORMAT,
                format!("the workspace would be invalid: {reason}"),
                None,
            )
        };

        let tree = Arc::new(MemoryTree::new(files.clone()));
        let mut workspace =
            Workspace::with_tree(tree, None).map_err(|error| failed(error.to_string()))?;
        let report = workspace
            .check(|| DataFusionEngine::shared().clone())
            .map_err(|error| failed(error.to_string()))?;

        let paths = self.all().flat_map(|(index, resource, _)| {
            [
                (contract_path(resource), index),
                (feature_path(resource), index),
            ]
        });
        let owners: BTreeMap<String, usize> = paths.collect();
        let mut rejected = BTreeMap::new();
        // Data is not among the files.
        for error in report
            .diagnostics
            .iter()
            .filter(|problem| problem.is_error() && problem.code != MISSING_PATH.id)
        {
            let owner = owners
                .get(&*error.span.path)
                .ok_or_else(|| failed(error.message.clone()))?;
            rejected.entry(*owner).or_insert_with(|| {
                format!(
                    "the compiler rejects it: {} ({})",
                    error.message, error.code
                )
            });
        }

        Ok(rejected)
    }

    /// Drops the examples of a resource. If it has none, drops the resource and everything
    /// downstream of it.
    fn drop_resource(&mut self, index: usize, reason: &str, examples: &mut ExamplesByModel<'_>) {
        let had_examples = examples.contains_key(&index);
        let mut open = vec![(index, reason.to_owned())];
        while let Some((index, reason)) = open.pop() {
            for (unit, _) in examples.remove(&index).unwrap_or_default() {
                self.findings.reject(
                    &unit_subject(unit),
                    &ImportRejection::new(&unit.location(), &reason),
                );
            }

            let Some(resource) = self.project.resources.get(index).filter(|_| !had_examples) else {
                return;
            };
            let Some(built) = self.built.remove(&index) else {
                continue;
            };

            self.findings.reject(
                &resource.subject(),
                &ImportRejection::new(&resource.location, reason),
            );
            let reason = format!("it needs the {}, which is not imported", resource.subject());
            for test in built
                .rules
                .iter()
                .filter_map(|test| self.project.resources.get(*test))
            {
                self.findings.reject(
                    &test.subject(),
                    &ImportRejection::new(&test.location, &reason),
                );
            }

            open.extend(
                self.built
                    .iter()
                    .filter(|(_, other)| other.inputs.contains_key(&index))
                    .map(|(other, _)| (*other, reason.clone())),
            );
        }
    }

    fn manifest(&self) -> String {
        let name = Some(slug(&crate::names::ascii_name(&self.project.name)))
            .filter(|name| !name.is_empty());
        let mut manifest = format!(
            "[workspace]\nname = \"{}\"\n",
            name.as_deref().unwrap_or("imported")
        );

        if self
            .built
            .values()
            .filter_map(|built| built.location.as_deref())
            .any(|location| location.contains(", connection="))
        {
            let is_snowflake = self.project.dialect == DbtDialect::Snowflake;
            let url = if is_snowflake {
                "snowflake://user@account/database"
            } else {
                "postgres://user@localhost/database"
            };
            manifest += &format!(
                "\n[env.dev.connections.{CONNECTION}]\nurl = \"{url}\" # enter the address of your warehouse\n"
            );
        }

        manifest
    }
}
