//! `[env.<name>.connections]`: the databases and the brokers of an environment.

use super::read::read_reference;
use crate::workspace::toml_reader::TomlReader;
use runi_model::diagnostics::workspace as problems;
use runi_model::ir::{database, has_password, scheme};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use toml::de::DeTable;

/// A database or Kafka connection.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ConnectionConfig {
    /// Such as `postgres://user@host:5432/database?sslmode=require`, without a password.
    pub url: String,
    /// The secret reference of the password.
    pub password: Option<String>,
    /// For Kafka, the URL of the schema registry, without a password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registry: Option<String>,
    /// The secret reference of the registry password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registry_password: Option<String>,
}

impl ConnectionConfig {
    /// The references of its secrets.
    pub fn secrets(&self) -> impl Iterator<Item = &String> {
        self.password.iter().chain(&self.registry_password)
    }
}

const WANTED: &str = "an address such as `postgres://user@host:5432/database?sslmode=require` or \
     `mysql://user@host/database`, with one server and one database";

const WANTED_FOR_SNOWFLAKE: &str = "an address such as \
     `snowflake://user@myorg-myaccount/database?warehouse=small&role=loader`; its only other \
     setting is `authenticator=programmatic_access_token` or `oauth`";

const WANTED_FOR_ADBC: &str = "an address such as `adbc+postgresql://user@host:5432/database`, \
     with the name of an installed driver, and without file paths in its options; PostgreSQL needs \
     the database";

/// Adds the connections in `table` to `known`.
pub(super) fn read(
    reader: &mut TomlReader<'_>,
    table: &DeTable<'_>,
    known: &mut BTreeMap<String, ConnectionConfig>,
) {
    for (name, value) in table.iter() {
        let Some(settings) = reader.as_table(value, name.get_ref()) else {
            continue;
        };
        if let Some(url) = super::brokers::url(settings) {
            known.extend(
                super::brokers::read(reader, settings, url)
                    .map(|connection| (name.get_ref().to_string(), connection)),
            );
            continue;
        }

        reader.deny_unknown_keys(settings, "a connection", &["url", "password"]);
        let password = read_reference(reader, settings, "password");
        let Some(url) = reader.string(settings, "url") else {
            if !settings.contains_key("url") {
                reader.problems.push(problems::missing_key(
                    reader.span(value),
                    "url",
                    "a connection",
                ));
            }
            continue;
        };

        let connection = ConnectionConfig {
            url: url.get_ref().clone(),
            password,
            registry: None,
            registry_password: None,
        };

        if has_password(&connection.url) {
            reader
                .problems
                .push(problems::password_in_url(reader.span(&url)));
        }
        if database(&connection.url).is_none() {
            let wanted = match scheme(&connection.url).unwrap_or_default() {
                "snowflake" => WANTED_FOR_SNOWFLAKE,
                _ if connection.url.starts_with("adbc") => WANTED_FOR_ADBC,
                _ => WANTED,
            };
            reader.report_invalid(&url, "url", wanted);
        } else {
            known.insert(name.get_ref().to_string(), connection);
        }
    }
}
