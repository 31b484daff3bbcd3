//! The location of a sink that only has a name.

use super::EffectiveArguments;
use crate::ast::SinkTag;
use crate::workspace::Environment;
use runi_model::ir::{DataLocation, DatabaseSystem, KAFKA, POSTGRES, StorageFormat};
use std::borrow::Cow;

/// The directory of the datasets, unless the environment has another one.
const DIRECTORY: &str = "out";

/// Adds the type and the location of the dataset `name`, as far as `arguments` lack them.
pub(super) fn add_default_location(
    arguments: &mut EffectiveArguments<'_>,
    environment: &Environment,
    name: &str,
) {
    let is_per_interval = arguments.remove(SinkTag::PER_INTERVAL).is_some();
    let defaults = &environment.datasets;
    let keeps_rows = text(arguments, "mode").is_some_and(|mode| mode != "overwrite");
    let has_type = arguments.contains_key("type");
    let ty = text(arguments, "type")
        .unwrap_or_else(|| default_type(arguments, environment, keeps_rows))
        .to_owned();

    let directory = defaults.location.as_deref().unwrap_or(DIRECTORY);
    let directory = directory.trim_end_matches('/');
    let table = match &defaults.schema {
        Some(schema) => format!("{schema}.{name}"),
        None => name.to_owned(),
    };

    let system = DatabaseSystem::parse(&ty);
    let is_database = system.is_some() || ty == POSTGRES;
    let mut added = Vec::new();
    if system.is_some_and(DatabaseSystem::is_embedded) {
        added.push(("path", format!("{directory}/datasets.{ty}")));
        added.push(("table", table));
    } else if is_database {
        added.extend(defaults.connection.clone().map(|name| ("connection", name)));
        added.push(("table", table));
    } else if ty == KAFKA {
        added.push(("topic", name.to_owned()));
    } else if !arguments.contains_key("table") {
        let is_directory = ty == "delta" || keeps_rows || arguments.contains_key("partition");
        let path = if is_directory {
            format!("{directory}/{name}")
        } else if is_per_interval {
            format!("{directory}/{name}/${{start}}.{}", extension(&ty))
        } else {
            format!("{directory}/{name}.{}", extension(&ty))
        };
        added.push(("path", path));
    }

    // As with an override of the type, the same sink must work in an environment with a database.
    if is_database && !has_type {
        arguments.remove("partition");
    }
    added.push(("type", ty));
    for (key, value) in added {
        arguments.entry(key).or_insert((Cow::Owned(value), None));
    }
}

/// The default location that a sink at the default `location` would have with another `mode=`.
/// `None` if it does not depend on the mode.
pub(in crate::check) fn alternative_path(
    location: &DataLocation,
    environment: &Environment,
) -> Option<String> {
    let ty = environment.datasets.connector.as_deref();
    let ty = Some(ty.unwrap_or("parquet")).filter(|ty| is_file(ty))?;
    let suffix = format!(".{}", extension(ty));

    if location.format == StorageFormat::Delta {
        Some(format!("{}{suffix}", location.path))
    } else if location.format.is_table() {
        None
    } else {
        location.path.strip_suffix(&suffix).map(str::to_owned)
    }
}

fn is_file(ty: &str) -> bool {
    matches!(ty, "csv" | "json" | "parquet" | "arrow")
}

fn extension(ty: &str) -> &str {
    if ty == "json" { "jsonl" } else { ty }
}

fn text<'a>(arguments: &'a EffectiveArguments<'_>, key: &str) -> Option<&'a str> {
    arguments.get(key).map(|(text, _)| &**text)
}

/// The type of a sink without `type=`.
fn default_type<'e>(
    arguments: &EffectiveArguments<'_>,
    environment: &'e Environment,
    keeps_rows: bool,
) -> &'e str {
    let system_of = |connection: &str| {
        environment
            .connections
            .get(connection)
            .and_then(|connection| DatabaseSystem::of_url(&connection.url))
            .map_or(POSTGRES, DatabaseSystem::name)
    };
    if let Some(connection) = text(arguments, "connection") {
        return system_of(connection);
    }

    let defaults = &environment.datasets;
    match (&defaults.connection, defaults.connector.as_deref()) {
        (Some(connection), ty) if !arguments.contains_key("path") => {
            ty.unwrap_or_else(|| system_of(connection))
        }
        (None, Some(ty)) if !(keeps_rows && is_file(ty)) => ty,
        _ if keeps_rows => "delta",
        _ => "parquet",
    }
}
