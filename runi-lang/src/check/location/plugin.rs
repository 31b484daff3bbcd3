//! The arguments of sources and sinks that use a plugin's format or connector.

use super::arguments::EndpointArguments;
use super::{EndpointArgument, EndpointKind};
use crate::workspace::manifest::is_secret_reference;
use crate::workspace::plugin::DeclaredType;
use runi_model::diagnostics::workspace::literal_secret;
use runi_model::ir::{DataLocation, PLUGIN, Plugin, PluginType, StorageFormat};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The location that `path=` means for a connector.
pub(super) fn address(connector: &str, path: &str) -> String {
    format!("{PLUGIN}://{connector}/{path}")
}

impl<'a> EndpointArguments<'_, 'a> {
    /// What a plugin declares about `type=`.
    pub(super) fn plugin_type(&self) -> Option<(&'a Arc<Plugin>, &'a DeclaredType)> {
        let name = &self.values.get("type")?.text;
        self.ctx
            .lookup
            .environment()
            .plugins
            .iter()
            .find_map(|installed| Some((&installed.plugin, installed.types.get(name)?)))
    }

    pub(super) fn plugin_location(
        &mut self,
        plugin: &Arc<Plugin>,
        declared: &DeclaredType,
        ty: EndpointArgument,
    ) -> Option<DataLocation> {
        let is_source = self.kind == EndpointKind::Source;
        if !(if is_source {
            declared.reads
        } else {
            declared.writes
        }) {
            let verb = if is_source { "read" } else { "write" };
            let help = format!(
                "use another type, or add this to the plugin and write `{verb} = true` in its \
                 `Plugin.toml`"
            );
            self.report(
                ty.span,
                format!(
                    "`{}` of the plugin `{}` cannot {verb}",
                    ty.text, plugin.name
                ),
                &help,
            );
            return None;
        }

        self.reject_unsupported(declared, &ty);
        let given = |names: &[String]| -> Vec<(String, EndpointArgument)> {
            names
                .iter()
                .filter_map(|name| Some((name.clone(), self.values.get(name)?.clone())))
                .collect()
        };
        let (options, secrets) = (given(&declared.options), given(&declared.secrets));
        for (name, value) in secrets
            .iter()
            .filter(|(_, value)| !is_secret_reference(&value.text))
        {
            self.ctx.emit(literal_secret(value.span.clone(), name));
            self.is_valid = false;
        }

        let into_strings = |all: Vec<(String, EndpointArgument)>| {
            all.into_iter()
                .map(|(name, value)| (name, value.text))
                .collect::<BTreeMap<_, _>>()
        };
        let path = if declared.is_connector {
            address(&ty.text, &self.connector_path()?)
        } else {
            self.path()?
        };

        let used = PluginType {
            plugin: Arc::clone(plugin),
            name: ty.text,
            reads: declared.reads,
            options: into_strings(options),
            secrets: into_strings(secrets),
        };
        Some(DataLocation::new(path, StorageFormat::Plugin(used)))
    }

    /// Validates a connector's `path=`. It becomes part of a local path if the environment
    /// redirects outputs.
    fn connector_path(&mut self) -> Option<String> {
        let path = self.required(
            "path",
            "name what the connector reads or writes, such as `path=\"customers\"`",
        )?;
        if path
            .text
            .split(['/', '\\'])
            .any(|part| matches!(part, "" | "." | ".."))
            || path.text.contains(['*', '?'])
        {
            let help = "write names with `/` between them, such as `v2/customers`, and \
                 everything else as an option of the connector";
            self.report(
                path.span,
                format!("`{}` is not a valid path for a connector", path.text),
                help,
            );
            return None;
        }
        Some(path.text)
    }

    /// Rejects the arguments that plugins cannot support: they neither store checkpoints nor update
    /// rows.
    fn reject_unsupported(&mut self, declared: &DeclaredType, ty: &EndpointArgument) {
        let (names, help): (&[&str], _) = match self.kind {
            EndpointKind::Source if declared.is_connector => (
                &["stream", "since"],
                "remove it; to read only a part, pass `${start}` of an interval in `path=` or in \
                 an option",
            ),
            EndpointKind::Source => (&[], ""),
            EndpointKind::Sink => (
                &["mode", "by", "delete", "partition", "on"],
                "remove it, or write `type=delta`",
            ),
        };

        for (name, value) in names
            .iter()
            .filter_map(|name| Some((name, self.values.get(*name)?.clone())))
            .collect::<Vec<_>>()
        {
            self.report(
                value.span,
                format!("`{}` is from a plugin, and cannot have `{name}=`", ty.text),
                help,
            );
        }

        if self.kind == EndpointKind::Sink && self.ctx.is_stream.get() {
            let help = "write the rows to a table, and use the plugin in a scenario that reads it";
            self.report(
                ty.span.clone(),
                format!(
                    "a stream cannot write to `{}`, which is from a plugin",
                    ty.text
                ),
                help,
            );
        }
    }
}
