//! Finds the resources of a project, its macros, and the settings of `dbt_project.yml` and of the
//! profile.

use super::files::ProjectFiles;
use super::jinja::{self, MacroLibrary};
use super::report::{
    DbtFindings, DbtResourceKind, FindingEffect, ImportRejection, ProjectLocation,
};
use super::tests::GenericTest;
use super::{DbtDialect, DbtImportOptions, FORMAT, PROJECT_FILE};
use crate::ImportError;
use crate::document::DocumentNode;
use crate::names::ascii_name;
use runi_model::name::slug;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The contract for queries that read no table. The name is reserved.
pub(super) const ONE_ROW: &str = "one_row";

/// The settings whose value can be a map.
const MAP_SETTINGS: &[&str] = &[
    "column_types",
    "meta",
    "grants",
    "persist_docs",
    "contract",
    "partition_by",
    "pre-hook",
    "post-hook",
    "pre_hook",
    "post_hook",
];

#[derive(Debug, Clone)]
pub(super) struct ConfigValue {
    pub(super) value: Value,
    pub(super) location: ProjectLocation,
}

pub(super) type ResourceConfig = BTreeMap<String, ConfigValue>;

/// An entry of a YAML file.
#[derive(Debug, Clone)]
pub(super) struct YamlEntry {
    pub(super) file: String,
    pub(super) node: DocumentNode,
}

impl YamlEntry {
    pub(super) fn location(&self) -> ProjectLocation {
        ProjectLocation::new(&self.file, self.node.line)
    }
}

#[derive(Debug)]
pub(super) struct DbtResource {
    pub(super) kind: DbtResourceKind,
    /// The name in dbt; for a source, `source.table`.
    pub(super) name: String,
    /// The name in the workspace.
    pub(super) id: String,
    /// The subdirectory of the generated files, with a trailing `/` unless it is empty.
    pub(super) folder: String,
    /// Where `code` begins.
    pub(super) location: ProjectLocation,
    /// The Jinja template of the query.
    pub(super) code: String,
    pub(super) config: ResourceConfig,
    /// The YAML entries that describe the resource and its columns.
    pub(super) properties: Vec<YamlEntry>,
    pub(super) generic: Option<GenericTest>,
}

impl DbtResource {
    pub(super) fn subject(&self) -> String {
        format!("{} `{}`", self.kind, self.name)
    }

    /// The first line that contains `text`, or else the first line. A search is needed because the
    /// lines of the rendered SQL do not match the template.
    pub(super) fn line_containing(&self, text: &str) -> ProjectLocation {
        let text = text.to_lowercase();
        let has_text = |line: &str| {
            line.split("--")
                .next()
                .is_some_and(|code| code.to_lowercase().contains(&text))
        };
        self.location
            .below(self.code.lines().position(has_text).unwrap_or(0))
    }
}

#[derive(Debug)]
pub(super) struct DbtProject {
    pub(super) files: ProjectFiles,
    pub(super) name: String,
    pub(super) dialect: DbtDialect,
    pub(super) library: MacroLibrary,
    pub(super) resources: Vec<DbtResource>,
    /// The indexes of the resources that `ref` and `source` can reference.
    pub(super) by_name: BTreeMap<String, usize>,
    pub(super) unit_tests: Vec<YamlEntry>,
    /// The files with rows for unit tests, by name.
    pub(super) fixtures: BTreeMap<String, String>,
    /// The owners of groups.
    pub(super) groups: BTreeMap<String, DocumentNode>,
    /// The DuckDB file that the profile names.
    pub(super) database: Option<String>,
    settings: DocumentNode,
    taken: BTreeSet<String>,
}

impl DbtProject {
    pub(super) fn load(
        directory: &Path,
        options: &DbtImportOptions,
        findings: &mut DbtFindings,
    ) -> Result<Self, ImportError> {
        let unreadable = |reason: &str, line| ImportError::unreadable(PROJECT_FILE, reason, line);
        let files =
            ProjectFiles::new(directory).map_err(|error| unreadable(&error.to_string(), None))?;
        let settings = files
            .yaml(PROJECT_FILE)
            .map_err(|rejection| unreadable(&rejection.reason, Some(rejection.location.line)))?;
        let name =
            text(&settings, "name").ok_or_else(|| unreadable("the key `name` is missing", None))?;

        let (target, output) = profile(&files, &settings).unzip();
        let adapter = output.as_ref().and_then(|output| text(output, "type"));
        let dialect = options
            .dialect
            .or_else(|| DbtDialect::named(adapter.as_deref()?))
            .unwrap_or_else(|| {
                let reason = "the project has no profile for a known warehouse, so its SQL is read \
                 as DuckDB SQL; choose with `--dialect`";
                findings.add(
                    FindingEffect::Changed,
                    &location_of(&settings, "profile"),
                    "the dialect",
                    reason,
                );
                DbtDialect::DuckDb
            });
        let library = MacroLibrary::new(&name, dialect, target.unwrap_or_else(|| "dev".to_owned()));

        let mut project = Self {
            files,
            name,
            dialect,
            library,
            resources: Vec::new(),
            by_name: BTreeMap::new(),
            unit_tests: Vec::new(),
            fixtures: BTreeMap::new(),
            groups: BTreeMap::new(),
            database: output
                .and_then(|output| text(&output, "path"))
                .filter(|path| !path.contains(['{', ':', '?'])),
            settings,
            taken: BTreeSet::from([ONE_ROW.replace('_', "")]),
        };

        project.read_variables(options);
        project.read_packages(findings);
        project.read_files(findings);

        for key in ["on-run-start", "on-run-end", "dispatch"]
            .into_iter()
            .filter(|key| project.settings.get(key).is_some())
        {
            findings.ignore(&location_of(&project.settings, key), key);
        }
        for (name, location) in project.library.unused_overrides() {
            findings.add(
                FindingEffect::Changed,
                &location,
                &format!("macro `{name}`"),
                "the import calls the original dbt or package macro instead",
            );
        }
        if project.files.exists(".dbtignore") {
            findings.add(
                FindingEffect::Changed,
                &ProjectLocation::new(".dbtignore", 1),
                "`.dbtignore`",
                "the files that it names are imported, too",
            );
        }

        Ok(project)
    }

    fn read_variables(&mut self, options: &DbtImportOptions) {
        let all = self.settings.get("vars");
        let own = all.and_then(|all| all.get(&self.name));
        let written = all
            .into_iter()
            .chain(own)
            .flat_map(entries)
            .map(|(name, node)| (name.to_owned(), node.to_value()));
        let parse = |text: &str| {
            DocumentNode::yaml(FORMAT, text)
                .map_or_else(|_| Value::from(text), |node| node.to_value())
        };
        self.library.variables = written
            .chain(
                options
                    .variables
                    .iter()
                    .map(|(name, text)| (name.clone(), parse(text))),
            )
            .collect();
    }

    /// Reads the macros of the packages that `dbt deps` has installed.
    fn read_packages(&mut self, findings: &mut DbtFindings) {
        let installed = text(&self.settings, "packages-install-path")
            .unwrap_or_else(|| "dbt_packages".to_owned());
        for folder in self
            .files
            .names(&installed)
            .unwrap_or_default()
            .iter()
            .map(|name| format!("{installed}/{name}"))
        {
            let file = format!("{folder}/{PROJECT_FILE}");
            let settings = match self.files.yaml(&file) {
                Ok(settings) => settings,
                Err(rejection) => {
                    findings.add(
                        FindingEffect::Ignored,
                        &rejection.location,
                        &format!("package `{folder}`"),
                        &rejection.reason,
                    );
                    continue;
                }
            };

            let name = text(&settings, "name").unwrap_or_default();
            let location = ProjectLocation::new(&file, 1);
            let mut below = |key: &str, default: &str| -> Vec<String> {
                let paths = paths(&settings, key, default);
                let files = paths.iter().flat_map(|path| {
                    self.files
                        .list_recursively(&format!("{folder}/{path}"), &location, findings)
                });
                files.filter(|file| file.ends_with(".sql")).collect()
            };
            let macros = below("macro-paths", "macros");
            let models = below("model-paths", "models");

            for file in macros {
                match self.files.text(&file) {
                    Ok(code) => self.library.add(&name, &file, &code),
                    Err(rejection) => findings.reject(&format!("file `{file}`"), &rejection),
                }
            }
            if !models.is_empty() {
                let reason = "only the macros of packages are imported; copy the models that you \
                     need into the project";
                findings.add(
                    FindingEffect::NotImported,
                    &location,
                    &format!("the models of the package `{name}`"),
                    reason,
                );
            }
        }
    }

    fn read_files(&mut self, findings: &mut DbtFindings) {
        let mut documents = Vec::new();
        for section in ["macro", "seed", "model", "snapshot", "test", "analysis"] {
            let key = format!("{section}-paths");
            let default = if section == "analysis" {
                "analyses".to_owned()
            } else {
                format!("{section}s")
            };
            for root in paths(&self.settings, &key, &default) {
                for file in
                    self.files
                        .list_recursively(&root, &location_of(&self.settings, &key), findings)
                {
                    let inner: Vec<String> = file
                        .get(root.len() + 1..)
                        .unwrap_or_default()
                        .split('/')
                        .map(str::to_owned)
                        .collect();
                    let read = if file.ends_with(".yml") || file.ends_with(".yaml") {
                        self.files.yaml(&file).map(|node| {
                            documents.push((
                                YamlEntry {
                                    file: file.clone(),
                                    node,
                                },
                                inner,
                            ))
                        })
                    } else {
                        self.read_file(section, &file, &inner, findings)
                    };
                    if let Err(rejection) = read {
                        findings.reject(&format!("file `{file}`"), &rejection);
                    }
                }
            }
        }

        for (document, inner) in &documents {
            self.read_properties(
                document,
                inner.split_last().map_or(&[], |(_, folders)| folders),
                findings,
            );
        }
    }

    /// Reads one project file. `inner` holds the path components below the section's directory.
    fn read_file(
        &mut self,
        section: &str,
        file: &str,
        inner: &[String],
        findings: &mut DbtFindings,
    ) -> Result<(), ImportRejection> {
        let Some((last, folders)) = inner.split_last() else {
            return Ok(());
        };
        let (name, extension) = last.rsplit_once('.').unwrap_or((last, ""));
        let location = ProjectLocation::new(file, 1);

        match (section, folders.first().map(String::as_str), extension) {
            (_, _, "md") | ("macro", _, "sql") | ("test", Some("generic"), "sql") => {
                self.library.add(&self.name, file, &self.files.text(file)?);
            }
            ("test", Some("fixtures"), _) => {
                self.fixtures.insert(name.to_owned(), file.to_owned());
            }
            ("seed", _, "csv") => {
                self.add(
                    DbtResourceKind::Seed,
                    name,
                    folders,
                    location,
                    String::new(),
                )?;
            }
            ("model" | "test", _, "sql") => {
                let kind = if section == "model" {
                    DbtResourceKind::Model
                } else {
                    DbtResourceKind::Test
                };
                self.add(kind, name, folders, location, self.files.text(file)?)?;
            }
            ("model", _, "py") => {
                self.add(
                    DbtResourceKind::Model,
                    name,
                    folders,
                    location,
                    String::new(),
                )?;
            }
            ("snapshot", _, "sql") => {
                let code = self.files.text(file)?;
                let blocks: Vec<_> = jinja::blocks(&code)
                    .into_iter()
                    .filter(|block| block.kind == "snapshot")
                    .collect();
                if blocks.is_empty() {
                    return Err(ImportRejection::new(
                        &location,
                        "it has no complete `snapshot` block",
                    ));
                }
                for block in blocks {
                    self.add(
                        DbtResourceKind::Snapshot,
                        block.name,
                        folders,
                        location.below(block.line),
                        block.body().to_owned(),
                    )?;
                }
            }
            ("analysis", _, "sql") => findings.add(
                FindingEffect::Ignored,
                &location,
                &format!("analysis `{name}`"),
                "dbt does not run it either",
            ),
            _ => {}
        }

        Ok(())
    }

    /// Adds a resource with the settings that it inherits from `dbt_project.yml`, and returns its
    /// index.
    pub(super) fn add(
        &mut self,
        kind: DbtResourceKind,
        name: &str,
        folders: &[String],
        location: ProjectLocation,
        code: String,
    ) -> Result<usize, ImportRejection> {
        let index = self.resources.len();
        if kind != DbtResourceKind::Test {
            if let Some(other) = self
                .by_name
                .get(name)
                .and_then(|other| self.resources.get(*other))
            {
                return Err(ImportRejection::new(
                    &location,
                    format!("`{}` defines `{name}`, too", other.location.file),
                ));
            }
            self.by_name.insert(name.to_owned(), index);
        }

        let mut config = ResourceConfig::new();
        for section in [format!("{kind}s"), format!("data_{kind}s")] {
            let mut level = self.settings.get(&section);
            let mut path = [self.name.as_str()]
                .into_iter()
                .chain(folders.iter().map(String::as_str))
                .chain(name.split('.'));
            while let Some(node) = level {
                // Without a `+`, most maps are directories.
                let is_setting = |key: &str, node: &DocumentNode| {
                    key.starts_with('+') || node.entries().is_none() || MAP_SETTINGS.contains(&key)
                };
                for (key, node) in
                    entries(node).filter(|(key, node)| is_setting(key, node) && !node.is_null())
                {
                    set(
                        &mut config,
                        key.trim_start_matches('+'),
                        node.to_value(),
                        ProjectLocation::new(PROJECT_FILE, node.line),
                    );
                }
                level = path.next().and_then(|part| node.get(part));
            }
        }

        let first = (kind != DbtResourceKind::Model).then(|| format!("{kind}s"));
        let parts = first
            .into_iter()
            .chain(folders.iter().map(|folder| slug(folder)))
            .filter(|part| !part.is_empty());
        let folder = parts.map(|part| part + "/").collect();
        let id = self.new_id(name);

        self.resources.push(DbtResource {
            kind,
            name: name.to_owned(),
            id,
            folder,
            location,
            code,
            config,
            properties: Vec::new(),
            generic: None,
        });
        Ok(index)
    }

    /// Allocates a name that is unique as a file, scenario and contract name.
    fn new_id(&mut self, name: &str) -> String {
        let plain = ascii_name(name).to_lowercase();
        let words: Vec<&str> = plain.split('_').filter(|word| !word.is_empty()).collect();
        let mut wanted: String = words.join("_").chars().take(100).collect();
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
}

/// The name and the settings of the default target. The user's own profiles are not read, because
/// they contain passwords.
fn profile(files: &ProjectFiles, settings: &DocumentNode) -> Option<(String, DocumentNode)> {
    let profiles = files.yaml("profiles.yml").ok()?;
    let profile = profiles.get(&text(settings, "profile")?)?;
    let target = text(profile, "target");
    let outputs = profile.get("outputs")?;
    // The target is often the default of an `env_var`.
    let is_target = |name: &str| {
        target
            .as_deref()
            .is_some_and(|target| target.split(['\'', '"']).any(|part| part == name))
    };
    let (name, output) = entries(outputs)
        .find(|(name, _)| is_target(name))
        .or_else(|| entries(outputs).next())?;
    Some((name.to_owned(), output.clone()))
}

fn paths(settings: &DocumentNode, key: &str, default: &str) -> Vec<String> {
    let Some(listed) = settings.get(key).and_then(DocumentNode::list) else {
        return vec![default.to_owned()];
    };
    listed
        .iter()
        .filter_map(DocumentNode::scalar)
        .map(|path| {
            path.trim_start_matches("./")
                .trim_end_matches('/')
                .to_owned()
        })
        .collect()
}

fn location_of(settings: &DocumentNode, key: &str) -> ProjectLocation {
    ProjectLocation::new(PROJECT_FILE, settings.get(key).map_or(1, |node| node.line))
}

/// Replaces a setting. Maps are merged, as in dbt.
pub(super) fn set(
    config: &mut ResourceConfig,
    key: &str,
    mut value: Value,
    location: ProjectLocation,
) {
    if let (
        Some(ConfigValue {
            value: Value::Object(mut earlier),
            ..
        }),
        Value::Object(later),
    ) = (config.remove(key), &mut value)
    {
        earlier.append(later);
        *later = earlier;
    }
    config.insert(key.to_owned(), ConfigValue { value, location });
}

pub(super) fn text(node: &DocumentNode, key: &str) -> Option<String> {
    node.get(key)?.scalar()
}

pub(super) fn items<'n>(node: &'n DocumentNode, key: &str) -> &'n [DocumentNode] {
    node.get(key)
        .and_then(DocumentNode::list)
        .unwrap_or_default()
}

pub(super) fn entries(node: &DocumentNode) -> impl Iterator<Item = (&str, &DocumentNode)> {
    node.entries()
        .into_iter()
        .flat_map(|entries| entries.iter())
}

/// A value as Jinja prints it, but with booleans in lower case.
pub(super) fn plain(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}
