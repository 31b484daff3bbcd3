//! `[plugins]`: which plugins the workspace uses, and what they may use.

use super::is_package_name;
use crate::workspace::plugin::is_plain_path;
use crate::workspace::toml_reader::TomlReader;
use runi_model::ir::PluginLimits;
use runi_model::scalar::Duration;
use runi_model::size::parse_bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use toml::de::DeTable;

/// The default parent directory of plugins.
pub const PLUGINS: &str = "plugins";

/// A table `[plugins.NAME]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginSettings {
    /// The directory with its `Plugin.toml`.
    pub path: String,
    pub limits: PluginLimits,
    /// See [`Plugin::hosts`](runi_model::ir::Plugin::hosts).
    pub hosts: Vec<String>,
}

pub(super) fn read(
    reader: &mut TomlReader<'_>,
    root: &DeTable<'_>,
) -> BTreeMap<String, PluginSettings> {
    let mut plugins = BTreeMap::new();
    for (key, value) in reader
        .table(root, "plugins")
        .into_iter()
        .flat_map(DeTable::iter)
    {
        let name = key.get_ref().as_ref();
        let Some(table) = reader.as_table(value, name) else {
            continue;
        };
        reader.deny_unknown_keys(
            table,
            "a plugin",
            &["path", "memory", "fuel", "timeout", "hosts"],
        );

        if !is_package_name(name) {
            reader.report_invalid(
                key,
                name,
                "a name that begins with a lower-case letter, and has only \
                 such letters, digits, `-` and `_`",
            );
            continue;
        }

        let path = match reader.string(table, "path") {
            Some(path) if !is_plain_path(path.get_ref()) => {
                reader.report_invalid(
                    &path,
                    "path",
                    "a directory inside the workspace, such as `plugins/geo`",
                );
                continue;
            }
            path => path.map_or_else(|| format!("{PLUGINS}/{name}"), toml::Spanned::into_inner),
        };

        let mut hosts = Vec::new();
        for host in reader.strings(table, "hosts").unwrap_or_default() {
            let server = host
                .get_ref()
                .strip_prefix("https://")
                .or_else(|| host.get_ref().strip_prefix("http://"))
                .unwrap_or_default();
            if !server.is_empty()
                && server
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte))
            {
                hosts.push(host.into_inner());
            } else {
                reader.report_invalid(
                    &host,
                    "hosts",
                    "a server without a path, such as `https://api.example.com`",
                );
            }
        }

        plugins.insert(
            name.to_owned(),
            PluginSettings {
                path,
                limits: limits(reader, table),
                hosts,
            },
        );
    }

    plugins
}

fn limits(reader: &mut TomlReader<'_>, table: &DeTable<'_>) -> PluginLimits {
    let mut limits = PluginLimits::default();
    let size = |text: &str| parse_bytes(text).filter(|bytes| *bytes >= 1 << 20);
    limits.memory = reader
        .parsed(
            table,
            "memory",
            "a size of at least 1 MiB, such as `\"1GiB\"`",
            size,
        )
        .unwrap_or(limits.memory);

    let time = |text: &str| {
        text.parse::<Duration>()
            .ok()
            .filter(|time| (1..=86_400_000).contains(&time.ms))
    };
    limits.timeout = reader
        .parsed(
            table,
            "timeout",
            "a duration of at most a day, such as `\"90s\"`",
            time,
        )
        .unwrap_or(limits.timeout);

    if let Some(fuel) = table.get("fuel") {
        let number = fuel
            .get_ref()
            .as_integer()
            .and_then(|number| u64::from_str_radix(number.as_str(), number.radix()).ok());
        match number.filter(|number| *number > 0) {
            Some(number) => limits.fuel = number,
            None => {
                reader.report_invalid(fuel, "fuel", "a positive number, such as `5_000_000_000`")
            }
        }
    }

    limits
}
