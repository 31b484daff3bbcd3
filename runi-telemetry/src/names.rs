//! Dataset names that follow the
//! [OpenLineage conventions](https://openlineage.io/docs/spec/naming), so that lineage connects
//! across tools.

use runi_model::ir::{DatabaseSystem, KAFKA, POSTGRES, TableName, scheme};
use runi_model::path::normalized;
use std::path::PathBuf;

/// Resolves a scenario's paths to dataset names.
#[derive(Debug, Clone)]
pub struct DatasetNamer {
    /// The absolute base directory of relative paths.
    pub root: PathBuf,
    pub own: Option<EnvironmentOutputs>,
}

/// The `outputs` setting of an environment, which redirects its sinks.
#[derive(Debug, Clone)]
pub struct EnvironmentOutputs {
    pub path: String,
    pub environment: String,
}

impl DatasetNamer {
    /// The effective location of a sink with this path.
    pub(crate) fn output(&self, path: &str) -> String {
        let Some(own) = &self.own else {
            return path.to_owned();
        };
        match path.rsplit_once('/') {
            Some((database, table)) if scheme(path).is_some_and(is_server) => {
                format!("{database}/{}_{table}", own.environment)
            }
            _ if std::path::Path::new(path).starts_with(".runi") => path.to_owned(),
            _ => runi_model::ir::path_in_location(&own.path, path),
        }
    }

    /// The OpenLineage namespace and name of a [`dataset_location`].
    pub(crate) fn name(&self, location: &str) -> (String, String) {
        let Some((scheme, (_, rest))) = scheme(location).zip(location.split_once("://")) else {
            return (
                "file".to_owned(),
                normalized(&self.root.join(location))
                    .to_string_lossy()
                    .replace('\\', "/"),
            );
        };

        let (server, path) = rest.split_once('/').unwrap_or((rest, ""));
        match (
            scheme,
            TableName::of_address(location).zip(path.split_once('/')),
        ) {
            (POSTGRES | "mysql", Some((table, (database, _)))) => {
                let has_port = server
                    .rsplit_once(':')
                    .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
                let (port, schema) = if scheme == POSTGRES {
                    (":5432", format!("{}.", table.schema))
                } else {
                    (":3306", String::new())
                };
                (
                    format!("{scheme}://{server}{}", if has_port { "" } else { port }),
                    format!("{database}.{schema}{}", table.name),
                )
            }
            ("snowflake", Some((table, (database, _)))) => (
                format!("{scheme}://{server}"),
                format!("{database}.{}.{}", table.schema, table.name).to_ascii_uppercase(),
            ),
            _ => {
                let scheme = [("s3a", "s3"), ("abfs", "abfss")]
                    .into_iter()
                    .find(|(other, _)| *other == scheme)
                    .map_or(scheme, |same| same.1);
                (
                    format!("{scheme}://{server}"),
                    if path.is_empty() { "/" } else { path }.to_owned(),
                )
            }
        }
    }
}

/// Strips credentials and interval placeholders from a path. A glob over a directory becomes the
/// directory, so that writers and readers agree on the name.
pub(crate) fn dataset_location(path: &str) -> String {
    let mut location = path.to_owned();
    if let Some((scheme @ ("http" | "https"), rest)) = path.split_once("://") {
        let rest = rest.split(['?', '#']).next().unwrap_or_default();
        let server = rest.split('/').next().unwrap_or_default();
        location = format!(
            "{scheme}://{}",
            server
                .rfind('@')
                .and_then(|at| rest.get(at + 1..))
                .unwrap_or(rest)
        );
    }

    while let Some((before, (_, after))) = location
        .split_once("${")
        .and_then(|(before, rest)| Some((before, rest.split_once('}')?)))
    {
        location = format!("{before}*{after}");
    }

    let is_any = |name: &str| {
        name.split('.')
            .next()
            .is_some_and(|stem| !stem.is_empty() && stem.chars().all(|c| c == '*'))
    };
    while let Some((directory, _)) = location
        .rsplit_once('/')
        .filter(|(_, name)| name.is_empty() || is_any(name))
    {
        location = directory.to_owned();
    }
    location
}

fn is_server(scheme: &str) -> bool {
    matches!(scheme, POSTGRES | KAFKA) || DatabaseSystem::of_scheme(scheme).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_the_conventions_and_have_no_secrets() {
        let namer = DatasetNamer {
            root: "/srv/data".into(),
            own: None,
        };

        for (path, namespace, name) in [
            ("out/../rows.csv", "file", "/srv/data/rows.csv"),
            ("in/**/*.csv.gz", "file", "/srv/data/in"),
            ("in/${start}.csv", "file", "/srv/data/in"),
            ("/in/day=${start}/rows.csv", "file", "/in/day=*/rows.csv"),
            ("s3a://bucket/raw/*.parquet", "s3://bucket", "raw"),
            ("gs://bucket/*", "gs://bucket", "/"),
            (
                "abfs://box@me.dfs.core.windows.net/a.csv",
                "abfss://box@me.dfs.core.windows.net",
                "a.csv",
            ),
            ("mysql://db/crm/orders", "mysql://db:3306", "crm.orders"),
            (
                "snowflake://acme-main/crm/sales.orders",
                "snowflake://acme-main",
                "CRM.SALES.ORDERS",
            ),
            (
                "postgres://db/crm/sales.orders",
                "postgres://db:5432",
                "crm.sales.orders",
            ),
            (
                "postgres://db:6432/crm/public.v1%2Eorders",
                "postgres://db:6432",
                "crm.public.v1.orders",
            ),
            (
                "https://ann:hunter2@example.com/a@b.csv?token=hunter2",
                "https://example.com",
                "a@b.csv",
            ),
        ] {
            assert_eq!(
                namer.name(&dataset_location(path)),
                (namespace.to_owned(), name.to_owned()),
                "{path}"
            );
        }
    }
}
