//! The URL of a connection to Snowflake: `snowflake://user@account/database?warehouse=…&role=…`.

use super::DatabaseSystem;

const DOMAIN: &str = ".snowflakecomputing.com";

/// How to interpret a connection's secret, unless it is a private key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnowflakeAuthenticator {
    Password,
    /// The secret must be a private key.
    KeyPair,
    AccessToken,
    OAuth,
}

/// A parsed Snowflake connection URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnowflakeUrl {
    pub user: String,
    /// The fully qualified host name, with the port if the URL has one.
    pub server: String,
    /// In lower case.
    pub database: String,
    pub warehouse: Option<String>,
    pub role: Option<String>,
    pub authenticator: SnowflakeAuthenticator,
}

impl SnowflakeUrl {
    /// Parses a `snowflake://` URL. Returns `None` if a part is missing or an option is unknown.
    #[must_use]
    pub fn parse(url: &str) -> Option<Self> {
        let rest = url
            .strip_prefix(DatabaseSystem::Snowflake.name())?
            .strip_prefix("://")?;
        let (rest, settings) = rest.split_once('?').unwrap_or((rest, ""));
        let (login, database) = rest.split_once('/')?;
        // A user is often an email address.
        let (user, server) = login
            .rsplit_once('@')
            .filter(|(user, _)| !user.is_empty())?;

        let server = server
            .strip_suffix(":443")
            .unwrap_or(server)
            .to_ascii_lowercase();
        let (host, port) = server
            .split_once(':')
            .map_or((&*server, None), |(host, port)| (host, Some(port)));

        let has_only = |text: &str, others: &str| {
            !text.is_empty()
                && text
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || others.contains(c))
        };
        if !host.split('.').all(|label| has_only(label, "-_"))
            || port.is_some_and(|port| port.parse::<u16>().is_err())
        {
            return None;
        }

        let is_account = port.is_none() && !host.contains(".snowflakecomputing.");
        let mut found = Self {
            user: user.to_owned(),
            server: if is_account {
                format!("{host}{DOMAIN}")
            } else {
                server.clone()
            },
            database: has_only(database, "_$").then(|| database.to_ascii_lowercase())?,
            warehouse: None,
            role: None,
            authenticator: SnowflakeAuthenticator::Password,
        };

        for setting in settings.split('&').filter(|setting| !setting.is_empty()) {
            match setting
                .split_once('=')
                .filter(|(_, value)| !value.is_empty())?
            {
                ("warehouse", name) => found.warehouse = Some(name.to_owned()),
                ("role", name) => found.role = Some(name.to_owned()),
                ("authenticator", name) => {
                    found.authenticator = match name.to_ascii_lowercase().as_str() {
                        "snowflake" => SnowflakeAuthenticator::Password,
                        "snowflake_jwt" => SnowflakeAuthenticator::KeyPair,
                        "programmatic_access_token" => SnowflakeAuthenticator::AccessToken,
                        "oauth" => SnowflakeAuthenticator::OAuth,
                        _ => return None,
                    };
                }
                _ => return None,
            }
        }

        Some(found)
    }

    /// The account name without its region, as used in login requests.
    #[must_use]
    pub fn account(&self) -> &str {
        self.server.split(['.', ':']).next().unwrap_or_default()
    }

    /// The address of the database, without the user and the settings.
    pub(super) fn address(&self) -> String {
        format!(
            "{}://{}/{}",
            DatabaseSystem::Snowflake.name(),
            self.server.strip_suffix(DOMAIN).unwrap_or(&self.server),
            self.database
        )
    }
}
