//! Turns the nodes of a manifest into resources, with their names in the workspace.

use super::files::ProjectFiles;
use super::manifest::{Artifacts, CatalogColumn, Declaration, Manifest, Node, unusable};
use super::report::{DbtFindings, DbtResourceKind, FindingEffect, ProjectLocation};
use super::{DbtDialect, DbtImportOptions, PROJECT_FILE};
use crate::ImportError;
use crate::document::DocumentNode;
use crate::names::ascii_name;
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The contract for queries that read no table. The name is reserved.
pub(super) const ONE_ROW: &str = "one_row";

/// The prefix of the `with` query that dbt injects for an ephemeral model.
pub(super) const EPHEMERAL_PREFIX: &str = "__dbt__cte__";

#[derive(Debug)]
pub(super) struct DbtResource {
    pub(super) kind: DbtResourceKind,
    /// The name in dbt; for a source, `source.table`.
    pub(super) name: String,
    /// The name in the workspace.
    pub(super) id: String,
    /// The subdirectory of the generated files, with a trailing `/` unless it is empty.
    pub(super) folder: String,
    pub(super) location: ProjectLocation,
    pub(super) node: Node,
    /// The columns of its table in the warehouse. Empty if the catalog lacks them.
    pub(super) catalog_columns: Vec<CatalogColumn>,
}

impl DbtResource {
    pub(super) fn subject(&self) -> String {
        format!("{} `{}`", self.kind, self.name)
    }

    /// The first line of the template that contains `text`, or else its first line. A search is
    /// needed because the lines of the compiled SQL do not match the template.
    pub(super) fn line_containing(&self, text: &str) -> ProjectLocation {
        let line = self.find_line(text).unwrap_or(0);
        self.location.below(line)
    }

    /// Where a setting is made. Those outside the template are attributed to the project file, so
    /// that one which many models share is reported once.
    pub(super) fn setting_location(&self, key: &str) -> ProjectLocation {
        self.find_line(key).map_or_else(
            || ProjectLocation::new(PROJECT_FILE, 1),
            |line| self.location.below(line),
        )
    }

    fn find_line(&self, text: &str) -> Option<usize> {
        let text = text.to_lowercase();
        self.node.raw_code.lines().position(|line| {
            let code = line.split("--").next().unwrap_or_default();
            code.to_lowercase().contains(&text)
        })
    }
}

#[derive(Debug)]
pub(super) struct DbtProject {
    pub(super) files: ProjectFiles,
    pub(super) name: String,
    pub(super) dialect: DbtDialect,
    /// Without its nodes and sources, which `resources` has.
    pub(super) manifest: Manifest,
    pub(super) is_full_refresh: bool,
    pub(super) resources: Vec<DbtResource>,
    /// The indexes of resources, by the `unique_id` of their nodes. A source whose table the
    /// project builds has the index of that seed or model.
    pub(super) by_unique_id: BTreeMap<String, usize>,
    /// The indexes of resources, by each lower-case name that compiled SQL can have for them.
    by_table: BTreeMap<Vec<String>, usize>,
    /// The default target of the project's own `profiles.yml`.
    pub(super) target: Option<DocumentNode>,
    /// `dbt_project.yml`. `None` if only the artifacts are available.
    settings: Option<DocumentNode>,
    taken: BTreeSet<String>,
}

impl DbtProject {
    pub(super) fn load(
        path: &Path,
        options: &DbtImportOptions,
        findings: &mut DbtFindings,
    ) -> Result<Self, ImportError> {
        let directory = super::project_directory(path);
        let files = ProjectFiles::new(directory)
            .map_err(|error| unusable(directory, format!("cannot be read: {error}")))?;
        let settings = files.yaml(PROJECT_FILE);

        let manifest_path = if path.is_dir() {
            let target = settings.as_ref().and_then(|all| text(all, "target-path"));
            let target = path.join(target.as_deref().unwrap_or("target"));
            target.join(super::MANIFEST_FILE)
        } else {
            path.to_owned()
        };
        let artifacts = Artifacts::read(&manifest_path)?;
        let Artifacts {
            mut manifest,
            catalog,
            is_full_refresh,
        } = artifacts;

        let adapter = manifest.metadata.adapter_type.clone().unwrap_or_default();
        let dialect = options.dialect.or_else(|| DbtDialect::named(&adapter));
        let dialect = dialect.ok_or(ImportError::DbtAdapter { adapter })?;
        let name = manifest.metadata.project_name.clone();
        let name = name.or_else(|| text(settings.as_ref()?, "name"));

        let nodes = std::mem::take(&mut manifest.nodes);
        let sources = std::mem::take(&mut manifest.sources);
        let mut project = Self {
            name: name.unwrap_or_default(),
            dialect,
            manifest,
            is_full_refresh,
            resources: Vec::new(),
            by_unique_id: BTreeMap::new(),
            by_table: BTreeMap::new(),
            target: settings
                .as_ref()
                .and_then(|all| default_target(&files, all)),
            files,
            settings,
            taken: BTreeSet::from([ONE_ROW.replace('_', "")]),
        };

        // Tests come last, so that they never take the name of a table.
        let (tests, tables): (Vec<Node>, Vec<Node>) = nodes
            .into_values()
            .partition(|node| node.resource_type == "test");
        for node in tables {
            let columns = catalog.columns(&node.unique_id);
            project.add_node(node, columns, findings);
        }
        for source in sources.into_values() {
            let columns = catalog.columns(&source.unique_id);
            project.add_source(source, columns);
        }
        for test in tests {
            project.add_node(test, Vec::new(), findings);
        }

        project.report_declarations(findings);
        project.report_outdated_models(findings);
        Ok(project)
    }

    /// The resource whose table has this name in compiled SQL.
    pub(super) fn find_table(&self, name: &[String]) -> Option<usize> {
        let name: Vec<String> = name.iter().map(|part| part.to_lowercase()).collect();
        self.by_table.get(&name).copied()
    }

    /// The resources that a node depends on.
    pub(super) fn dependencies<'p>(
        &'p self,
        node: &'p Node,
    ) -> impl Iterator<Item = (usize, &'p DbtResource)> {
        node.depends_on.nodes.iter().filter_map(|unique_id| {
            let index = *self.by_unique_id.get(unique_id)?;
            Some((index, self.resources.get(index)?))
        })
    }

    /// The first line of a file with the last of `words`, after lines with each of the others. The
    /// manifest has no line numbers.
    pub(super) fn locate(&self, package: &str, file: &str, words: &[&str]) -> ProjectLocation {
        let file = self.path_of(package, file);
        let line = self.files.find_line(&file, words);
        ProjectLocation::new(&file, 1).below(line)
    }

    /// The path of a package's file in the project.
    fn path_of(&self, package: &str, file: &str) -> String {
        let file = file.replace('\\', "/");
        if package == self.name {
            return file;
        }

        let settings = self.settings.as_ref();
        let installed = settings.and_then(|all| text(all, "packages-install-path"));
        let installed = installed.as_deref().unwrap_or("dbt_packages");
        format!("{installed}/{package}/{file}")
    }

    fn add_node(&mut self, node: Node, columns: Vec<CatalogColumn>, findings: &mut DbtFindings) {
        // dbt disables the tests of a disabled model, but keeps their nodes.
        if node.setting("enabled") == Some(&Value::Bool(false)) {
            return;
        }

        let kind = match node.resource_type.as_str() {
            "model" => DbtResourceKind::Model,
            "seed" => DbtResourceKind::Seed,
            "snapshot" => DbtResourceKind::Snapshot,
            "test" => DbtResourceKind::Test,
            other => {
                let (effect, reason) = match other {
                    "operation" => (FindingEffect::Changed, "Runi does not run hooks"),
                    "analysis" => (FindingEffect::Ignored, "dbt does not run it either"),
                    _ => (FindingEffect::Ignored, "the import does not translate it"),
                };
                let location = self.locate(&node.package_name, &node.original_file_path, &[]);
                let subject = format!("{other} `{}`", node.name);
                return findings.add(effect, &location, &subject, reason);
            }
        };
        self.add(kind, node, columns);
    }

    fn add_source(&mut self, source: Node, columns: Vec<CatalogColumn>) {
        let table = table_path(&source);
        let is_file = external_location(&source).is_some();

        // Projects often disable the seeds of their sources, and load them only once.
        let index = match self.find_table(&table).filter(|_| !is_file) {
            Some(index) => index,
            None => match self.disabled_seed(&table).filter(|_| !is_file) {
                Some(seed) => self.add(DbtResourceKind::Seed, seed, columns),
                None => self.add(DbtResourceKind::Source, source.clone(), columns),
            },
        };
        self.by_unique_id.insert(source.unique_id, index);
    }

    fn disabled_seed(&self, table: &[String]) -> Option<Node> {
        let disabled = self.manifest.disabled.iter().flatten();
        disabled
            .filter(|(unique_id, _)| unique_id.starts_with("seed."))
            .flat_map(|(_, nodes)| nodes)
            .filter_map(|node| Node::deserialize(node).ok())
            .find(|seed| table_path(seed) == table)
    }

    /// Adds a resource, and returns its index.
    fn add(
        &mut self,
        kind: DbtResourceKind,
        node: Node,
        catalog_columns: Vec<CatalogColumn>,
    ) -> usize {
        let index = self.resources.len();
        let name = match (&node.source_name, &node.version) {
            (Some(source), _) => format!("{source}.{}", node.name),
            (None, Some(version)) => format!("{}_v{}", node.name, plain(version)),
            (None, None) => node.name.clone(),
        };

        self.by_unique_id.insert(node.unique_id.clone(), index);
        if kind != DbtResourceKind::Test {
            for table in table_names(&node) {
                self.by_table.entry(table).or_insert(index);
            }
        }

        let tested = node.attached_node.iter();
        let tested = tested.filter_map(|unique_id| unique_id.split('.').nth(2));
        let words: Vec<&str> = match &node.test_metadata {
            Some(test) => tested
                .chain(node.column_name.as_deref())
                .chain([test.name.as_str()])
                .collect(),
            None if kind == DbtResourceKind::Source => vec!["tables", &node.name],
            None => Vec::new(),
        };
        let location = self.locate(&node.package_name, &node.original_file_path, &words);

        let resource = DbtResource {
            kind,
            id: self.new_id(&name),
            name,
            folder: self.folder(kind, &node),
            location,
            node,
            catalog_columns,
        };
        self.resources.push(resource);
        index
    }

    fn folder(&self, kind: DbtResourceKind, node: &Node) -> String {
        // A versioned model ends with its version, and a snapshot with its file and its name.
        let has_two_names = node.version.is_some()
            || kind == DbtResourceKind::Snapshot && node.original_file_path.ends_with(".sql");
        let end = node
            .fqn
            .len()
            .saturating_sub(1 + usize::from(has_two_names));
        let start = usize::from(node.package_name == self.name);
        let folders = node.fqn.get(start..end).unwrap_or_default();

        let section = (kind != DbtResourceKind::Model).then(|| format!("{kind}s"));
        let portable = |folder: &String| {
            let is_portable = |c: char| c.is_ascii_alphanumeric() || c == '-';
            folder.replace(|c: char| !is_portable(c), "_")
        };
        section
            .into_iter()
            .chain(folders.iter().map(portable))
            .filter(|folder| !folder.is_empty())
            .map(|folder| folder + "/")
            .collect()
    }

    /// Allocates a name that is unique as a file, scenario and contract name.
    fn new_id(&mut self, name: &str) -> String {
        let mut wanted: String = ascii_name(name).to_lowercase().chars().take(100).collect();
        if !wanted.starts_with(|c: char| c.is_ascii_alphabetic()) {
            wanted.insert(0, 't');
        }

        let (mut id, mut number) = (wanted.clone(), 1);
        while !self.taken.insert(id.replace('_', "")) {
            number += 1;
            id = format!("{wanted}_{number}");
        }
        id
    }

    fn report_declarations(&self, findings: &mut DbtFindings) {
        let sections: [(&str, &BTreeMap<String, Declaration>); 3] = [
            ("exposure", &self.manifest.exposures),
            ("metric", &self.manifest.metrics),
            ("semantic model", &self.manifest.semantic_models),
        ];

        for (kind, declarations) in sections {
            for declared in declarations.values() {
                let (package, file) = (&declared.package_name, &declared.original_file_path);
                findings.add(
                    FindingEffect::Ignored,
                    &self.locate(package, file, &[&declared.name]),
                    &format!("{kind} `{}`", declared.name),
                    "the import does not translate it",
                );
            }
        }
    }

    /// Compares the manifest with the model files, if the project has them.
    fn report_outdated_models(&self, findings: &mut DbtFindings) {
        let Some(settings) = &self.settings else {
            return;
        };
        let mut report = |file: &str, effect, problem: &str| {
            let reason = format!("the file {problem}; run `dbt docs generate` again");
            let location = ProjectLocation::new(file, 1);
            findings.add(effect, &location, "the manifest is outdated", &reason);
        };

        let mut known = BTreeSet::new();
        for resource in &self.resources {
            let file = &resource.location.file;
            known.insert(file.clone());
            if resource.kind != DbtResourceKind::Model || resource.node.package_name != self.name {
                continue;
            }

            let words = |code: &str| code.split_whitespace().collect::<String>();
            match self.files.text(file) {
                Ok(code) if words(&code) == words(&resource.node.raw_code) => {}
                Ok(_) => report(file, FindingEffect::NotImported, "has changed"),
                Err(_) if self.files.exists(file) => {}
                Err(_) => report(file, FindingEffect::Changed, "no longer exists"),
            }
        }

        // dbt leaves ignored files out of the manifest.
        if self.files.exists(".dbtignore") {
            return;
        }
        let disabled = self.manifest.disabled.iter().flatten();
        let disabled = disabled.flat_map(|(_, nodes)| nodes);
        known.extend(disabled.filter_map(|node| node.get("original_file_path").map(plain)));

        for file in model_paths(settings)
            .iter()
            .flat_map(|folder| self.files.list_recursively(folder))
            .filter(|file| file.ends_with(".sql") && !known.contains(file))
        {
            report(&file, FindingEffect::NotImported, "is new");
        }
    }
}

/// The database, the schema and the name of a node's table, in lower case.
fn table_path(node: &Node) -> Vec<String> {
    let qualifiers = [node.database.as_deref(), node.schema.as_deref()];
    let parts = qualifiers.into_iter().flatten().chain([node.table_name()]);
    parts.map(str::to_lowercase).collect()
}

/// The names that compiled SQL can have for a node's table.
fn table_names(node: &Node) -> Vec<Vec<String>> {
    let mut names = vec![vec![placeholder(node)]];
    if node.text_setting("materialized") == Some("ephemeral") {
        let name = format!("{EPHEMERAL_PREFIX}{}", node.table_name());
        names.push(vec![name.to_lowercase()]);
    } else {
        let path = table_path(node);
        names.push(path.iter().skip(1).cloned().collect());
        names.push(path);
    }
    names
}

/// A table name that stands for a node whose `relation_name` is not a name, but a file or a call.
pub(super) fn placeholder(node: &Node) -> String {
    ascii_name(&format!("__{}", node.unique_id)).to_lowercase()
}

/// The file or the call from which dbt-duckdb reads a source.
pub(super) fn external_location(source: &Node) -> Option<String> {
    const KEY: &str = "external_location";

    let in_config = source.setting("meta").and_then(|meta| meta.get(KEY));
    let location = source
        .setting(KEY)
        .or(source.meta.get(KEY))
        .or(in_config)
        .or(source.source_meta.get(KEY))?;

    // The relation is the location with its placeholders filled in.
    Some(source.relation_name.clone().unwrap_or(plain(location)))
}

/// The settings of the default target. The user's own profiles are not read, because they contain
/// passwords.
fn default_target(files: &ProjectFiles, settings: &DocumentNode) -> Option<DocumentNode> {
    let profiles = files.yaml("profiles.yml")?;
    let profile = profiles.get(&text(settings, "profile")?)?;
    let outputs = profile.get("outputs")?.entries()?;

    // The target is often the default of an `env_var`.
    let target = text(profile, "target").unwrap_or_default();
    let is_target = |name: &str| target.split(['\'', '"']).any(|part| part == name);
    let (_, output) = outputs
        .iter()
        .find(|(name, _)| is_target(name))
        .or_else(|| outputs.iter().next())?;
    Some(output.clone())
}

fn model_paths(settings: &DocumentNode) -> Vec<String> {
    let Some(listed) = settings.get("model-paths").and_then(DocumentNode::list) else {
        return vec!["models".to_owned()];
    };

    let trim = |path: String| {
        path.trim_start_matches("./")
            .trim_end_matches('/')
            .to_owned()
    };
    listed
        .iter()
        .filter_map(DocumentNode::scalar)
        .map(trim)
        .collect()
}

pub(super) fn text(node: &DocumentNode, key: &str) -> Option<String> {
    node.get(key)?.scalar()
}

/// A string without quotes, or any other value as JSON.
pub(super) fn plain(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}
