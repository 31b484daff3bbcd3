//! Kafka connections: the brokers and their schema registry.

use super::ConnectionConfig;
use super::read::read_reference;
use crate::workspace::toml_reader::{TomlReader, TomlValue};
use runi_model::diagnostics::workspace as problems;
use runi_model::ir::{KAFKA, KafkaUrl, has_password, scheme};
use toml::de::DeTable;

const WANTED: &str = "an address such as `kafka://one:9092,two:9092` or \
     `kafka://user@host:9093?sasl=scram-sha-512&tls=true`";

/// The `url` of a connection, if it is meant for Kafka.
pub(super) fn url<'t, 'i>(settings: &'t DeTable<'i>) -> Option<&'t TomlValue<'i>> {
    settings
        .get("url")
        .filter(|url| url.get_ref().as_str().and_then(scheme) == Some(KAFKA))
}

pub(super) fn read(
    reader: &mut TomlReader<'_>,
    settings: &DeTable<'_>,
    url: &TomlValue<'_>,
) -> Option<ConnectionConfig> {
    reader.deny_unknown_keys(
        settings,
        "a Kafka connection",
        &["url", "password", "registry", "registry_password"],
    );

    let text = url.get_ref().as_str()?;
    let brokers = KafkaUrl::parse(text);
    match &brokers {
        Some(brokers) => check_login(reader, settings, url, brokers.user.is_some(), "password"),
        None => reader.report_invalid(url, "url", WANTED),
    }

    let registry = reader
        .string(settings, "registry")
        .map(|registry| registry.into_inner());
    if let Some((value, text)) = settings.get("registry").zip(registry.as_ref()) {
        if matches!(scheme(text), Some("http" | "https")) && !text.contains(['?', '#', ' ']) {
            check_login(
                reader,
                settings,
                value,
                text.contains('@'),
                "registry_password",
            );
        } else {
            reader.report_invalid(
                value,
                "registry",
                "an address such as `https://user@host:8081`",
            );
        }
    }

    let [password, registry_password] =
        ["password", "registry_password"].map(|key| read_reference(reader, settings, key));
    brokers.map(|_| ConnectionConfig {
        url: text.to_owned(),
        password,
        registry,
        registry_password,
    })
}

/// A user needs a password under `key`, and a password needs a user.
fn check_login(
    reader: &mut TomlReader<'_>,
    settings: &DeTable<'_>,
    url: &TomlValue<'_>,
    has_user: bool,
    key: &str,
) {
    let span = reader.span(url);
    if url.get_ref().as_str().is_some_and(has_password) {
        let help = format!(
            "remove it from the address, and add `{key} = \"secret://…\"`, whose source \
             `[env.NAME.secrets]` names"
        );
        let mut problem = problems::password_in_url(span).with_help(help);
        "the address must not contain the password".clone_into(&mut problem.message);
        reader.problems.push(problem);
    } else if has_user && !settings.contains_key(key) {
        reader
            .problems
            .push(problems::missing_key(span, key, "a connection with a user"));
    } else if !has_user && settings.contains_key(key) {
        reader.report_invalid(
            url,
            if key == "password" { "url" } else { "registry" },
            &format!("an address with `user@`, because there is a `{key}`"),
        );
    }
}
