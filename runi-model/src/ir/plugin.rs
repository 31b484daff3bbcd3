//! Plugins: user code that adds functions, steps, formats and connectors. See `docs/guides/plugins.md`.

use super::{DataLocation, NodeKind, Pipeline, StorageFormat};
use crate::scalar::Duration;
use crate::sql::{SqlBinding, SqlBindings};
use crate::types::DataType;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The URL scheme of plugin connectors: `plugin://CONNECTOR/PATH`.
pub const PLUGIN: &str = "plugin";

/// The code of a plugin, and what the workspace allows it to use.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Plugin {
    /// Its name in `Runi.toml`.
    pub name: String,
    /// The hash of its files: `blake3:` and 64 hex digits.
    pub digest: String,
    pub program: PluginProgram,
    pub limits: PluginLimits,
    /// The hosts that a component's connectors may reach, such as `https://api.example.com`.
    pub hosts: Vec<String>,
    /// The plugin's files. A serialized plan has only their digest; [`Pipeline::plugins_mut`]
    /// attaches them after loading.
    #[serde(skip)]
    pub files: PluginFiles,
}

/// How a plugin runs.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PluginProgram {
    /// The file with a WebAssembly component.
    Component(String),
    /// An executable and its arguments.
    Command(Vec<String>),
}

/// The resource limits of one plugin call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PluginLimits {
    /// In bytes.
    pub memory: u64,
    /// The budget per MiB of input, both in instructions and in nanoseconds of CPU time.
    pub fuel: u64,
    pub timeout: Duration,
}

impl Default for PluginLimits {
    /// The default fuel stops an infinite loop within a second.
    fn default() -> Self {
        Self {
            memory: 512 << 20,
            fuel: 750_000_000,
            timeout: Duration { ms: 60_000 },
        }
    }
}

/// A plugin's file contents by relative path. Equality and hashing ignore them, since
/// [`Plugin::digest`] covers them.
#[derive(Clone, Default)]
pub struct PluginFiles(pub Arc<BTreeMap<String, Vec<u8>>>);

impl PartialEq for PluginFiles {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for PluginFiles {}

impl Hash for PluginFiles {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl fmt::Debug for PluginFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

/// The names and types of columns or parameters.
pub type TypedNames = Vec<(String, DataType)>;

/// A plugin function or step that SQL can call.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PluginFunction {
    pub plugin: Arc<Plugin>,
    pub name: String,
    /// Its parameters.
    pub takes: TypedNames,
    pub gives: PluginReturn,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PluginReturn {
    /// A scalar function, which returns one value per row.
    Value(DataType),
    /// A table function (step), which turns a view into any number of rows.
    Rows {
        needs: TypedNames,
        columns: TypedNames,
    },
}

impl PluginFunction {
    /// How to call it, such as `initials(name string)`.
    #[must_use]
    pub fn usage(&self) -> String {
        let listed = |typed: &TypedNames| {
            typed
                .iter()
                .map(|(name, ty)| format!("{name} {ty}"))
                .collect::<Vec<_>>()
        };
        let view = if let PluginReturn::Rows { needs, .. } = &self.gives {
            vec![format!("VIEW with ({})", listed(needs).join(", "))]
        } else {
            Vec::new()
        };
        format!(
            "{}({})",
            self.name,
            [view, listed(&self.takes)].concat().join(", ")
        )
    }
}

/// A plugin format or connector, with the options of one source or sink.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginType {
    pub plugin: Arc<Plugin>,
    /// The value of `type=`.
    pub name: String,
    /// Whether the plugin can read what a sink has written.
    pub reads: bool,
    pub options: BTreeMap<String, String>,
    /// The options whose values are secrets, with their references.
    pub secrets: BTreeMap<String, String>,
}

impl DataLocation {
    /// The plugin connector that handles this location, if any.
    #[must_use]
    pub fn plugin_connector(&self) -> Option<&PluginType> {
        if let StorageFormat::Plugin(connector) = &self.format {
            Some(connector).filter(|_| self.scheme() == Some(PLUGIN))
        } else {
            None
        }
    }

    /// Whether the location is append-only: Runi can neither replace nor delete its rows.
    #[must_use]
    pub fn only_appends(&self) -> bool {
        self.format.is_log() || self.plugin_connector().is_some()
    }
}

/// The plugins whose functions are among these bindings.
pub fn plugins_in(bindings: &SqlBindings) -> impl Iterator<Item = &Arc<Plugin>> {
    bindings
        .iter()
        .filter_map(|(_, binding)| Some(&binding.function()?.plugin))
}

/// The mutable version of [`plugins_in`].
pub fn plugins_in_mut(bindings: &mut SqlBindings) -> impl Iterator<Item = &mut Arc<Plugin>> {
    bindings.iter_mut().filter_map(|(_, binding)| {
        if let SqlBinding::Function(function) = binding {
            Some(&mut function.plugin)
        } else {
            None
        }
    })
}

impl Pipeline {
    /// The plugins that it uses, once for each use.
    pub fn plugins(&self) -> impl Iterator<Item = &Arc<Plugin>> {
        let of_steps = self.nodes.iter().filter_map(|node| match &node.kind {
            NodeKind::Source(_) => None,
            NodeKind::Rows(rows) => Some(&rows.bindings),
            NodeKind::Query(query) => Some(&query.bindings),
        });
        let of_locations = self.locations().filter_map(|location| {
            if let StorageFormat::Plugin(used) = &location.format {
                Some(&used.plugin)
            } else {
                None
            }
        });
        of_steps
            .chain([&self.variables])
            .flat_map(plugins_in)
            .chain(of_locations)
    }

    /// The mutable version of [`Pipeline::plugins`].
    pub fn plugins_mut(&mut self) -> impl Iterator<Item = &mut Arc<Plugin>> {
        let mut bindings = vec![&mut self.variables];
        let mut locations = Vec::new();
        for node in &mut self.nodes {
            match &mut node.kind {
                NodeKind::Source(source) => locations.push(&mut source.location),
                NodeKind::Rows(rows) => bindings.push(&mut rows.bindings),
                NodeKind::Query(query) => bindings.push(&mut query.bindings),
            }
        }
        let locations = locations
            .into_iter()
            .chain(self.sinks.iter_mut().map(|sink| &mut sink.location));
        let of_locations = locations.filter_map(|location| {
            if let StorageFormat::Plugin(used) = &mut location.format {
                Some(&mut used.plugin)
            } else {
                None
            }
        });
        bindings
            .into_iter()
            .flat_map(plugins_in_mut)
            .chain(of_locations)
    }
}
