//! Writes the files of the workspace, and leaves out what the compiler rejects. So the result
//! always passes `runi check`.

use super::FORMAT;
use super::build::{BuiltResource, ResourceBuilder};
use super::manifest::UnitTest;
use super::project::{DbtProject, DbtResource, ONE_ROW};
use super::report::{
    BlockingCause, DbtFindings, DbtImport, DbtRelation, DbtResourceKind, FindingEffect,
    ImportRejection, ImportedResource,
};
use super::warehouse::CONNECTION;
use crate::ImportError;
use crate::text::one_line;
use runi_lang::syntax::{FileKind, fmt, write};
use runi_lang::workspace::manifest::initial_text;
use runi_lang::workspace::{MemoryTree, Workspace};
use runi_model::diagnostics::workspace::MISSING_PATH;
use runi_model::name::{MANIFEST, slug};
use runi_sql::DataFusionEngine;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

type GeneratedFiles = BTreeMap<String, String>;

/// The unit tests of each model, each with its generated example.
type ExamplesByModel<'p> = BTreeMap<usize, Vec<(&'p UnitTest, String)>>;

fn contract_path(resource: &DbtResource) -> String {
    format!("contracts/{}{}.contract", resource.folder, resource.id)
}

fn feature_path(resource: &DbtResource) -> String {
    format!("features/{}{}.dsl", resource.folder, resource.id)
}

fn unit_subject(unit: &UnitTest) -> String {
    format!("{} `{}`", DbtResourceKind::UnitTest, unit.name)
}

pub(super) fn write(
    project: &DbtProject,
    findings: &DbtFindings,
) -> Result<DbtImport, ImportError> {
    let mut refused = BTreeMap::new();
    let mut refused_examples = BTreeMap::new();

    // A refused model changes the column types of its readers, so each attempt starts over. Each
    // one but the last refuses something new.
    loop {
        let mut builder = ResourceBuilder::run(project, &refused, findings.clone());
        let examples = builder.examples(&refused_examples);
        let (files, mut errors) = builder.files(&examples);
        if errors.is_empty() {
            errors = builder.check(&files)?;
        }
        if errors.is_empty() {
            return Ok(builder.finish(files, &examples));
        }

        let with_examples: BTreeSet<usize> = examples.into_keys().collect();
        for (index, reason) in errors {
            if with_examples.contains(&index) {
                refused_examples.insert(index, reason);
            } else if let Some(earlier) = refused.insert(index, reason) {
                return Err(invalid_workspace(&earlier));
            }
        }
    }
}

fn invalid_workspace(reason: &str) -> ImportError {
    let message = format!("the workspace would be invalid: {reason}");
    ImportError::unreadable(FORMAT, message, None)
}

impl<'p> ResourceBuilder<'p> {
    /// Converts the unit tests, except those of the models in `refused`.
    fn examples(&mut self, refused: &BTreeMap<usize, String>) -> ExamplesByModel<'p> {
        let project = self.project;
        let mut examples = ExamplesByModel::new();

        for unit in project.manifest.unit_tests.values() {
            let (location, subject) = (project.unit_location(unit), unit_subject(unit));
            let example = match project
                .tested_model(unit)
                .and_then(|model| refused.get(&model))
            {
                Some(reason) => Err(ImportRejection::new(&location, reason)),
                None => self.example(unit),
            };

            match example {
                Ok((model, example)) => {
                    examples.entry(model).or_default().push((unit, example));
                    let reason = "the rows of an example must satisfy the rules of their \
                         contracts, and get values for required columns";
                    self.findings
                        .add(FindingEffect::Changed, &location, &subject, reason);
                }
                Err(rejection) => self.findings.reject(&subject, &rejection),
            }
        }
        examples
    }

    fn finish(self, mut files: GeneratedFiles, examples: &ExamplesByModel<'_>) -> DbtImport {
        let mut imported = Vec::new();
        for (index, resource, built) in self.all() {
            if !self.rejected.contains_key(&index) {
                let units = examples.get(&index).into_iter().flatten();
                imported.extend(self.imported(resource, built, units.map(|(unit, _)| *unit)));
            }
            if let Some(csv) = &built.csv {
                files.insert(format!("data/{}.csv", resource.id), csv.clone());
            }
        }

        files.insert(".gitignore".to_owned(), ".runi/\n/out/\n".to_owned());
        DbtImport {
            dialect: self.project.dialect,
            imported,
            relations: self.relations(),
            causes: self.causes(),
            findings: self.findings.0.into_iter().collect(),
            files,
        }
    }

    fn relations(&self) -> Vec<DbtRelation> {
        let is_built_by_dbt = |resource: &&DbtResource| {
            let is_dataset = matches!(
                resource.kind,
                DbtResourceKind::Model | DbtResourceKind::Seed | DbtResourceKind::Snapshot
            );
            is_dataset && resource.node.text_setting("materialized") != Some("ephemeral")
        };

        let resources = self.project.resources.iter().filter(is_built_by_dbt);
        resources
            .map(|resource| DbtRelation {
                kind: resource.kind,
                dataset: resource.id.clone(),
                warehouse_table: self.project.warehouse_table(resource),
            })
            .collect()
    }

    /// A resource, its unit tests, and the tests that have become its rules.
    fn imported<'u>(
        &self,
        resource: &DbtResource,
        built: &BuiltResource,
        units: impl Iterator<Item = &'u UnitTest>,
    ) -> Vec<ImportedResource> {
        let item = |kind, name: &str, path| ImportedResource {
            kind,
            name: name.to_owned(),
            path,
            dataset: None,
        };

        let (kind, name) = (resource.kind, &resource.name);
        let mut items = vec![match kind {
            DbtResourceKind::Source => item(kind, name, contract_path(resource)),
            DbtResourceKind::Test => item(kind, name, feature_path(resource)),
            _ => ImportedResource {
                dataset: Some(resource.id.clone()),
                ..item(kind, name, feature_path(resource))
            },
        }];

        for unit in units {
            items.push(item(
                DbtResourceKind::UnitTest,
                &unit.name,
                feature_path(resource),
            ));
        }
        for test in built
            .rules
            .iter()
            .filter_map(|test| self.project.resources.get(*test))
        {
            items.push(item(test.kind, &test.name, contract_path(resource)));
        }
        items
    }

    /// Groups the rejected resources by their reason, and counts the models that each blocks.
    fn causes(&self) -> Vec<BlockingCause> {
        let resources = &self.project.resources;
        let mut readers = BTreeMap::<usize, Vec<usize>>::new();
        for (reader, resource) in resources.iter().enumerate() {
            for (upstream, _) in self.project.dependencies(&resource.node) {
                readers.entry(upstream).or_default().push(reader);
            }
        }

        let mut by_reason = BTreeMap::<&str, Vec<usize>>::new();
        for (index, rejection) in self.rejected.iter().filter(|(_, it)| !it.is_inherited) {
            by_reason.entry(&rejection.reason).or_default().push(*index);
        }

        let mut causes = Vec::new();
        for (reason, origins) in by_reason {
            let mut blocked = BTreeSet::from_iter(origins.iter().copied());
            let mut open = origins.clone();
            while let Some(next) = open.pop() {
                let downstream = readers.get(&next).into_iter().flatten();
                open.extend(downstream.filter(|reader| blocked.insert(**reader)));
            }

            let blocked = blocked.iter().filter_map(|index| resources.get(*index));
            let origins = origins.iter().filter_map(|index| resources.get(*index));
            causes.push(BlockingCause {
                reason: one_line(reason),
                resources: origins.map(|resource| resource.name.clone()).collect(),
                blocked_models: blocked
                    .filter(|it| it.kind == DbtResourceKind::Model)
                    .count(),
            });
        }

        causes.retain(|cause| cause.blocked_models > 0);
        causes.sort_by_key(|cause| Reverse(cause.blocked_models));
        causes
    }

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
        let tree = Arc::new(MemoryTree::new(files.clone()));
        let mut workspace = Workspace::with_tree(tree, None)
            .map_err(|error| invalid_workspace(&error.to_string()))?;
        let report = workspace
            .check(|| DataFusionEngine::shared().clone())
            .map_err(|error| invalid_workspace(&error.to_string()))?;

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
                .ok_or_else(|| invalid_workspace(&error.message))?;
            rejected.entry(*owner).or_insert_with(|| {
                format!(
                    "the compiler rejects it: {} ({})",
                    error.message, error.code
                )
            });
        }

        Ok(rejected)
    }

    fn manifest(&self) -> String {
        let name = Some(slug(&crate::names::ascii_name(&self.project.name)))
            .filter(|name| !name.is_empty());
        let mut manifest = initial_text(name.as_deref().unwrap_or("imported"));

        if let Some(url) = self.project.connection_url() {
            manifest += &format!(
                "\n[env.dev.connections.{CONNECTION}]\nurl = \"{url}\" # the address of dbt's warehouse\n"
            );
        }

        // Only an environment can name files outside the workspace.
        let inputs = self.built.values().flat_map(|reader| &reader.inputs);
        let files: BTreeMap<String, &String> = inputs
            .filter_map(|(index, view)| {
                let built = self.built.get(index)?;
                Some((built.source_name(view), built.external_file.as_ref()?))
            })
            .collect();
        for (view, file) in files {
            let path = serde_json::Value::from(file.as_str());
            manifest += &format!("\n[env.dev.sources.{view}]\npath = {path}\n");
        }

        manifest
    }
}
