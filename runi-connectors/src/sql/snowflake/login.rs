//! The driver options for a connection: account, credentials and session parameters.

use crate::adbc::DriverOptions;
use runi_model::ir::{SnowflakeAuthenticator, SnowflakeUrl};
use std::io::{self, ErrorKind};
use url::Url;
use zeroize::Zeroizing;

/// The variable with the secret of a connection that names none.
const VARIABLE: &str = "SNOWFLAKE_PASSWORD";

/// An account or a user can have other defaults for all of these.
const SESSION_PARAMETERS: [(&str, &str); 18] = [
    // JSON results would shorten floats.
    ("GO_QUERY_RESULT_FORMAT", "ARROW"),
    ("QUERY_TAG", "runi"),
    ("AUTOCOMMIT", "true"),
    ("TRANSACTION_ABORT_ON_ERROR", "true"),
    ("ABORT_DETACHED_QUERY", "false"),
    ("LOCK_TIMEOUT", "3600"),
    ("QUOTED_IDENTIFIERS_IGNORE_CASE", "false"),
    ("ROWS_PER_RESULTSET", "0"),
    ("TIMEZONE", "UTC"),
    ("DATE_INPUT_FORMAT", "AUTO"),
    ("TIME_INPUT_FORMAT", "AUTO"),
    ("TIMESTAMP_INPUT_FORMAT", "AUTO"),
    ("BINARY_OUTPUT_FORMAT", "HEX"),
    ("DATE_OUTPUT_FORMAT", "YYYY-MM-DD"),
    ("TIME_OUTPUT_FORMAT", "HH24:MI:SS.FF9"),
    ("TIMESTAMP_NTZ_OUTPUT_FORMAT", "YYYY-MM-DD HH24:MI:SS.FF9"),
    ("TIMESTAMP_LTZ_OUTPUT_FORMAT", INSTANT),
    ("TIMESTAMP_TZ_OUTPUT_FORMAT", INSTANT),
];
const INSTANT: &str = "YYYY-MM-DD HH24:MI:SS.FF9 TZHTZM";

pub(super) fn is_emulator(url: &SnowflakeUrl) -> bool {
    Url::parse(&format!("https://{}", url.server)).is_ok_and(|url| runi_http::is_loopback(&url))
}

/// The secret of the connection, or else that in [`VARIABLE`].
pub(super) fn secret(own: Option<Zeroizing<Vec<u8>>>) -> io::Result<Zeroizing<String>> {
    let secret = own
        .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
        .or_else(|| std::env::var(VARIABLE).ok());

    secret.map(Zeroizing::new).ok_or_else(|| {
        invalid(&format!(
            "the connection has no secret; add `password = \"secret://…\"` to it, or set \
             `{VARIABLE}`"
        ))
    })
}

/// See the driver's
/// [options](https://arrow.apache.org/adbc/current/driver/snowflake.html#client-options).
pub(super) fn options(url: &SnowflakeUrl, secret: &str) -> io::Result<DriverOptions> {
    let (auth_type, credential) = credential(url, secret)?;

    let (host, port) = url.server.split_once(':').unwrap_or((&url.server, "443"));
    let protocol = if is_emulator(url) { "http" } else { "https" };
    let mut settings = vec![
        ("account", url.account()),
        ("db", &url.database),
        ("uri.protocol", protocol),
        ("uri.host", host),
        ("uri.port", port),
        ("auth_type", auth_type),
        ("client_option.app_name", "Runi"),
        ("client_option.login_timeout", "30s"),
        ("client_option.disable_telemetry", "true"),
        ("client_option.use_high_precision", "true"),
    ];
    settings.extend(url.warehouse.as_deref().map(|name| ("warehouse", name)));
    settings.extend(url.role.as_deref().map(|name| ("role", name)));

    let prefixed = settings
        .into_iter()
        .map(|(name, value)| (format!("adbc.snowflake.sql.{name}"), value.to_owned()));
    let others = [("username", url.user.as_str()), credential]
        .into_iter()
        .chain(SESSION_PARAMETERS)
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    Ok(prefixed.chain(others).collect())
}

/// The value of `auth_type`, and the option with the secret.
fn credential<'s>(
    url: &SnowflakeUrl,
    secret: &'s str,
) -> io::Result<(&'static str, (&'static str, &'s str))> {
    const TOKEN: &str = "adbc.snowflake.sql.client_option.auth_token";
    const KEY: &str = "adbc.snowflake.sql.client_option.jwt_private_key_pkcs8_value";

    // A private key is never sent as a password, whatever the address says.
    let authenticator = if secret.contains("PRIVATE KEY") {
        SnowflakeAuthenticator::KeyPair
    } else {
        url.authenticator
    };

    Ok(match authenticator {
        SnowflakeAuthenticator::Password => ("auth_snowflake", ("password", secret)),
        SnowflakeAuthenticator::AccessToken => ("auth_pat", (TOKEN, secret.trim())),
        SnowflakeAuthenticator::OAuth => ("auth_oauth", (TOKEN, secret.trim())),
        SnowflakeAuthenticator::KeyPair if secret.contains("BEGIN PRIVATE KEY") => {
            ("auth_jwt", (KEY, secret))
        }
        SnowflakeAuthenticator::KeyPair => {
            return Err(invalid(
                "the secret is not a PKCS #8 private key without a passphrase; store the output \
                 of `openssl pkey -in rsa_key.p8` as the secret",
            ));
        }
    })
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, why)
}
