//! The plugins of a workspace: their files, and what they add to the language. The compiler never
//! runs their code.

mod interface;

use super::Workspace;
use super::files::{FileTree, has_unsafe_characters, leaves_workspace};
use super::lock::{self, PackageLock};
use super::manifest::{PACKAGES, PluginSettings, WorkspaceManifest};
use interface::PluginInterface;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::plugins::invalid_plugin;
use runi_model::ir::{Plugin, PluginFiles, PluginFunction, PluginLimits};
use runi_model::sql::{SqlBinding, SqlBindings};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;

/// The file in which a plugin describes itself.
pub const FILE: &str = "Plugin.toml";
/// The maximum size of all files of a plugin. Each check reads them.
const MAX_BYTES: usize = 32 << 20;

/// A plugin whose files were read.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct InstalledPlugin {
    pub plugin: Arc<Plugin>,
    /// Its directory in the workspace.
    pub path: String,
    pub version: Option<String>,
    /// An SPDX expression.
    pub license: Option<String>,
    /// Its functions and steps.
    pub functions: Vec<PluginFunction>,
    /// Its formats and connectors, by their value of `type=`.
    pub types: BTreeMap<String, DeclaredType>,
}

/// A format or a connector.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DeclaredType {
    pub is_connector: bool,
    pub reads: bool,
    pub writes: bool,
    /// The names of the arguments that it takes.
    pub options: Vec<String>,
    /// The names of the arguments whose values are references of secrets.
    pub secrets: Vec<String>,
}

impl InstalledPlugin {
    /// Its files, by their paths in the workspace.
    pub fn files(&self) -> impl Iterator<Item = (String, &[u8])> {
        self.plugin
            .files
            .0
            .iter()
            .map(|(path, bytes)| (format!("{}/{path}", self.path), bytes.as_slice()))
    }

    /// The `Runi.toml` table with which another workspace that has the same files can use the
    /// plugin.
    #[must_use]
    pub fn settings(&self) -> String {
        let PluginLimits {
            memory,
            fuel,
            timeout,
        } = self.plugin.limits;
        let path = toml::Value::from(self.path.as_str());
        format!(
            "[plugins.{}]\npath = {path}\nmemory = \"{}KiB\"\nfuel = {fuel}\ntimeout = \"{timeout}\"\n",
            self.plugin.name,
            memory >> 10
        )
    }

    /// The name of the package that it comes from.
    #[must_use]
    pub fn package(&self) -> Option<&str> {
        self.path
            .strip_prefix(PACKAGES)?
            .strip_prefix('/')?
            .split('/')
            .next()
    }

    /// The names of its functions, steps, formats and connectors.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.functions
            .iter()
            .map(|function| &function.name)
            .chain(self.types.keys())
    }
}

impl Workspace {
    /// The file paths of the workspace's plugins, including those from packages.
    #[must_use]
    pub fn plugin_paths(&self) -> BTreeSet<String> {
        let used = self
            .environment()
            .plugins
            .iter()
            .flat_map(|plugin| plugin.files().map(|(path, _)| path));
        used.chain(self.locked_packages().iter().flat_map(locked_paths))
            .collect()
    }
}

fn locked_paths(package: &lock::LockedPackage) -> impl Iterator<Item = String> {
    package
        .plugin_files
        .iter()
        .map(|path| format!("{PACKAGES}/{}/{path}", package.name))
}

/// Whether a path is normalized, stays inside its directory, and has no hidden part such as `.git`
/// or `.runi`.
pub(super) fn is_plain_path(path: &str) -> bool {
    !leaves_workspace(path)
        && !has_unsafe_characters(path)
        && path
            .split('/')
            .all(|part| !part.is_empty() && !part.starts_with('.'))
}

/// Loads and validates the plugins of a manifest. With a lock, the files of a plugin in a package
/// must be listed in it.
#[must_use]
pub fn load(
    tree: &dyn FileTree,
    manifest: &WorkspaceManifest,
    lock: Option<&PackageLock>,
) -> (Vec<InstalledPlugin>, Vec<Diagnostic>) {
    let (mut plugins, mut problems) = (Vec::<InstalledPlugin>::new(), Vec::new());
    let locked: Option<BTreeSet<String>> =
        lock.map(|lock| lock.packages.iter().flat_map(locked_paths).collect());
    for (name, settings) in &manifest.plugins {
        let Some(plugin) = read(tree, name, settings, &mut problems) else {
            continue;
        };

        let span = DiagnosticSpan::file(format!("{}/{FILE}", plugin.path));
        if let (Some(package), Some(locked)) = (plugin.package(), &locked)
            && let Some((path, _)) = plugin.files().find(|(path, _)| !locked.contains(path))
        {
            let message = format!("`{path}` is not from the package `{package}`");
            problems.push(invalid_plugin(
                span.clone(),
                message,
                &format!("run `runi update {package}`, or move the plugin to `plugins`"),
            ));
        }

        for other in &plugins {
            if let Some(both) = plugin
                .names()
                .find(|name| other.names().any(|known| known == *name))
            {
                let message = format!(
                    "the plugins `{}` and `{name}` both have `{both}`",
                    other.plugin.name
                );
                problems.push(invalid_plugin(
                    span.clone(),
                    message,
                    "rename it in one of them",
                ));
            }
        }

        plugins.push(plugin);
    }

    (plugins, problems)
}

/// Loads one plugin. Returns `None` if its `Plugin.toml` cannot be read.
fn read(
    tree: &dyn FileTree,
    name: &str,
    settings: &PluginSettings,
    problems: &mut Vec<Diagnostic>,
) -> Option<InstalledPlugin> {
    let path = format!("{}/{FILE}", settings.path);
    let described = match tree.read(&path) {
        Ok(bytes) => bytes,
        Err(error) => {
            let why = if error.kind() == ErrorKind::NotFound {
                "does not exist".to_owned()
            } else {
                format!("cannot be read: {error}")
            };
            let help = format!("correct `path` under `[plugins.{name}]`, or remove this table");
            problems.push(invalid_plugin(
                WorkspaceManifest::span(),
                format!("the plugin `{name}` needs `{path}`, which {why}"),
                &help,
            ));
            return None;
        }
    };

    let PluginInterface {
        program,
        files: listed,
        version,
        license,
        functions,
        types,
    } = interface::read(&path, &String::from_utf8_lossy(&described), problems);

    let mut files = BTreeMap::from([(FILE.to_owned(), described)]);
    let mut size = 0;
    for (file, span) in listed {
        match tree.read(&format!("{}/{file}", settings.path)) {
            Ok(bytes) if size + bytes.len() > MAX_BYTES => {
                let message = format!(
                    "the files of the plugin `{name}` have more than {} MiB",
                    MAX_BYTES >> 20
                );
                problems.push(invalid_plugin(
                    span,
                    message,
                    "let the plugin find large files elsewhere",
                ));
                break;
            }
            Ok(bytes) => {
                size += bytes.len();
                files.insert(file, bytes);
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let message = format!(
                    "the plugin `{name}` needs `{}/{file}`, which does not exist",
                    settings.path
                );
                problems.push(invalid_plugin(
                    span,
                    message,
                    "build the plugin and commit this file, or correct the name",
                ));
            }
            Err(error) => problems.push(invalid_plugin(
                span,
                format!("`{file}` cannot be read: {error}"),
                "correct the file",
            )),
        }
    }

    let digest = lock::content_of(&files);
    let files = PluginFiles(Arc::new(files));
    let plugin = Arc::new(Plugin {
        name: name.to_owned(),
        digest,
        program,
        limits: settings.limits,
        hosts: settings.hosts.clone(),
        files,
    });
    let functions = functions
        .into_iter()
        .map(|(name, takes, gives)| PluginFunction {
            plugin: Arc::clone(&plugin),
            name,
            takes,
            gives,
        });
    let functions = functions.collect();

    Some(InstalledPlugin {
        plugin,
        path: settings.path.clone(),
        version,
        license,
        functions,
        types,
    })
}

/// The functions and steps that these SQL fragments may call: those whose name comes before a `(`.
#[must_use]
pub fn called_in<'t>(
    plugins: &[InstalledPlugin],
    texts: impl Iterator<Item = &'t str>,
) -> SqlBindings {
    if plugins.is_empty() {
        return SqlBindings::new();
    }

    let last_word = |text: &str| {
        let word = text
            .trim_end()
            .rsplit(|c: char| !c.is_alphanumeric() && c != '_')
            .next();
        word.unwrap_or_default().to_ascii_lowercase()
    };

    let called: BTreeSet<String> = texts
        .flat_map(|text| text.rsplit('(').skip(1).map(last_word))
        .collect();
    let functions = plugins
        .iter()
        .flat_map(|plugin| &plugin.functions)
        .filter(|function| called.contains(&function.name));

    functions
        .map(|function| {
            (
                format!("{}()", function.name),
                SqlBinding::Function(Box::new(function.clone())),
            )
        })
        .collect()
}
