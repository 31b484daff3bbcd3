//! The URL of an [ADBC](https://arrow.apache.org/adbc/) connection:
//! `adbc+DRIVER[+SCHEME]://user@host:port/database?name=value`.

/// Parameters that would select another server or database than the URL shows.
const REDIRECTING: [&str; 5] = ["host", "hostaddr", "port", "dbname", "service"];

/// A parsed ADBC connection URL. Its parts are still percent-encoded.
///
/// A workspace chooses this URL, and drivers load libraries and write files that their options name.
/// So no part of it can contain a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdbcUrl<'a> {
    /// The name under which the user has installed the driver.
    pub driver: &'a str,
    /// The scheme of the URI for the driver, such as `grpc+tls`. It defaults to the driver's name.
    pub scheme: &'a str,
    pub user: Option<&'a str>,
    /// The host and the port. If it is empty, the driver gets no URI.
    pub server: &'a str,
    pub database: &'a str,
    /// The parameters of the driver's URI.
    pub parameters: Vec<(&'a str, &'a str)>,
    /// The database options, whose names start with `adbc.`.
    pub options: Vec<(&'a str, &'a str)>,
    /// The option that receives the connection's secret, instead of `password`.
    pub password_option: Option<&'a str>,
}

impl<'a> AdbcUrl<'a> {
    /// The start of every ADBC URL.
    pub const PREFIX: &'static str = "adbc+";

    /// Returns `None` if the URL is malformed, if a part of it could name a file, or if it omits
    /// the database of PostgreSQL.
    #[must_use]
    pub fn parse(url: &'a str) -> Option<Self> {
        let (schemes, rest) = url.strip_prefix(Self::PREFIX)?.split_once("://")?;
        let (driver, scheme) = schemes.split_once('+').unwrap_or((schemes, schemes));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (user, server) = match authority.rsplit_once('@') {
            Some((user, server)) => (Some(user), server),
            None => (None, authority),
        };

        // libpq would take the database from the environment or the user's name, so privacy labels
        // could not be matched by the address.
        let is_postgres = matches!(&*driver.to_ascii_lowercase(), "postgres" | "postgresql");
        let needs_database = is_postgres || server.is_empty();

        let is_valid = !driver.is_empty()
            && !scheme.is_empty()
            && has_only(driver, "-")
            && has_only(scheme, "+-")
            && !scheme.to_ascii_lowercase().contains("file")
            && has_only(server, ".-_:[]")
            && has_only(database, ".-_$")
            && !(needs_database && database.is_empty());
        if !is_valid {
            return None;
        }

        let mut parsed = Self {
            driver,
            scheme,
            user,
            server,
            database,
            parameters: Vec::new(),
            options: Vec::new(),
            password_option: None,
        };
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=')?;
            let last_word = name.rsplit('.').next().unwrap_or(name).to_ascii_lowercase();
            if !has_only(name, "._-") || REDIRECTING.contains(&&*last_word) || may_be_path(value) {
                return None;
            }

            match name {
                "password_option" if value.starts_with("adbc.") => {
                    parsed.password_option = Some(value);
                }
                _ if name.starts_with("adbc.") => parsed.options.push((name, value)),
                "password_option" => return None,
                _ if server.is_empty() => return None,
                _ => parsed.parameters.push((name, value)),
            }
        }
        Some(parsed)
    }

    /// Whether a parameter or an option has a value that belongs in a secret.
    pub(super) fn has_credential(&self) -> bool {
        let mut settings = self.parameters.iter().chain(&self.options);
        settings.any(|(name, _)| super::is_credential(name))
    }

    /// The address of the database, without the user and the options.
    pub(super) fn address(&self) -> String {
        let server = self.server.to_ascii_lowercase();
        let address = format!(
            "{}{}://{server}/{}",
            Self::PREFIX,
            self.driver,
            self.database
        );
        address.trim_end_matches('/').to_owned()
    }
}

/// The address that a table has with its native connector, if `address` is that of an ADBC table in
/// such a database.
pub(super) fn native_address(address: &str) -> Option<String> {
    let (driver, rest) = address.strip_prefix(AdbcUrl::PREFIX)?.split_once("://")?;
    let driver = driver.to_ascii_lowercase();
    let (server_and_database, table) = rest.rsplit_once('/')?;
    let server = server_and_database.split('/').next()?;

    let database = |location: &str| super::database(&format!("{driver}://user@{location}"));
    match (driver.as_str(), table.split_once('.')) {
        // The schemas of MySQL are its databases.
        ("mysql" | "mariadb", Some((schema, name))) => {
            let database = database(&format!("{server}/{schema}"))?;
            Some(format!("{database}/{name}"))
        }
        ("postgres" | "postgresql" | "snowflake", None) => {
            Some(format!("{}/public.{table}", database(server_and_database)?))
        }
        _ => Some(format!("{}/{table}", database(server_and_database)?)),
    }
}

fn has_only(text: &str, punctuation: &str) -> bool {
    text.chars()
        .all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

fn may_be_path(value: &str) -> bool {
    let value = value.to_ascii_lowercase();
    let is_web_address =
        value.starts_with("https://") && has_only(&value, ".-_:/") && !value.contains("..");
    let separators = ["/", "\\", "%2f", "%5c", "%25"];
    !is_web_address && separators.iter().any(|it| value.contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_omits_the_user_the_transport_and_the_options() {
        for (url, address) in [
            (
                "adbc+postgresql://ann@DB:5432/shop?sslmode=require",
                "adbc+postgresql://db:5432/shop",
            ),
            (
                "adbc+flightsql+grpc+tls://db:443",
                "adbc+flightsql://db:443",
            ),
            (
                "adbc+bigquery:///sales?adbc.bigquery.sql.project_id=sales",
                "adbc+bigquery:///sales",
            ),
        ] {
            assert_eq!(AdbcUrl::parse(url).unwrap().address(), address);
        }
    }

    #[test]
    fn a_postgres_url_must_name_its_database() {
        for url in [
            "adbc+postgresql://ann@db:5432",
            "adbc+PostgreSQL+postgres://ann@db/?sslmode=require",
        ] {
            assert_eq!(AdbcUrl::parse(url), None, "{url}");
        }
    }

    #[test]
    fn a_url_cannot_name_a_file_or_another_server() {
        for url in [
            "adbc+../evil://db/shop",
            "adbc+evil.so://db/shop",
            "adbc+sqlite:///var/lib/app.db",
            "adbc+postgresql://%2Fvar%2Frun/shop",
            "adbc+postgresql://db/shop?sslkey=/lib/evil.so:key",
            "adbc+postgresql://db/shop?sslkey=lib%2Fevil.so:key",
            "adbc+postgresql://db/shop?host=elsewhere",
            "adbc+postgresql://db/shop?h%6Fst=elsewhere",
            "adbc+postgresql://db/shop?password_option=uri",
            "adbc+postgresql://",
            "adbc+postgresql://db/shop?Service=elsewhere",
            "adbc+snowflake://db/shop?adbc.snowflake.sql.uri.host=elsewhere",
            "adbc+sqlite+file://localhost/app.db",
            "adbc+odbc://db/shop?adbc.x=https://a;Driver=/lib/evil.so",
            "adbc+odbc://db/shop?adbc.x=https://a/%2e%2e/evil.so",
        ] {
            assert_eq!(AdbcUrl::parse(url), None, "{url}");
        }
    }
}
