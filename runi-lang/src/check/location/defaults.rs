//! The location of a sink that only has a name.

use super::EffectiveArguments;
use crate::workspace::Environment;
use runi_model::ir::{DatabaseSystem, KAFKA, POSTGRES};
use std::borrow::Cow;

/// The directory of the datasets, unless the environment has another one.
const DIRECTORY: &str = "out";

/// Adds the type and the location of the dataset `name`, as far as `arguments` lack them.
pub(super) fn add_default_location(
    arguments: &mut EffectiveArguments<'_>,
    environment: &Environment,
    name: &str,
) {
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
        let path = match ty.as_str() {
            _ if is_directory => format!("{directory}/{name}"),
            "json" => format!("{directory}/{name}.jsonl"),
            extension => format!("{directory}/{name}.{extension}"),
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
    let is_file = |ty: &str| matches!(ty, "csv" | "json" | "parquet" | "arrow");
    match (&defaults.connection, defaults.connector.as_deref()) {
        (Some(connection), ty) if !arguments.contains_key("path") => {
            ty.unwrap_or_else(|| system_of(connection))
        }
        (None, Some(ty)) if !(keeps_rows && is_file(ty)) => ty,
        _ if keeps_rows => "delta",
        _ => "parquet",
    }
}
