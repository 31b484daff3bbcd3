//! Logs in to a database of unknown kind, and finds out how it quotes names.

use super::anomalies::with_postgres_types;
use super::{AdbcConnection, AdbcError, DriverHost, DriverOptions};
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use runi_formats::uuids::with_uuid_strings;
use runi_model::ir::{AdbcUrl, TableName};
use std::io;
use std::sync::atomic::AtomicBool;
use zeroize::Zeroizing;

#[derive(Debug)]
pub(super) struct AdbcSession {
    pub(super) connection: AdbcConnection,
    /// Whether names are quoted with backticks, as in BigQuery, MySQL and Spark.
    uses_backticks: bool,
}

impl AdbcSession {
    pub(super) fn open(
        host: &DriverHost,
        url: &AdbcUrl<'_>,
        secret: Option<Zeroizing<Vec<u8>>>,
        interrupt: &AtomicBool,
    ) -> Result<Self, AdbcError> {
        let secret = secret.map(|it| Zeroizing::new(String::from_utf8_lossy(&it).into_owned()));
        let secret = secret.as_ref().map(|secret| secret.as_str());
        let mut connection = AdbcConnection::load(host, url.driver)?;

        // The options `username` and `password` are standard, but some drivers only take a URI.
        let connected = match connection.connect(options(url, secret, false), interrupt) {
            Err(AdbcError::Driver(error)) if error.is_not_implemented => {
                connection.connect(options(url, secret, true), interrupt)
            }
            connected => connected,
        };
        connected.map_err(|error| error.without_secret(secret.unwrap_or_default()))?;

        let uses_backticks = !quotes_names(&mut connection, '"', interrupt)?
            && quotes_names(&mut connection, '`', interrupt)?;
        Ok(Self {
            connection,
            uses_backticks,
        })
    }

    /// Translates the double quotes around names to those of the database. `sql` must not have
    /// string literals with double quotes.
    pub(super) fn in_dialect(&self, sql: &str) -> Result<String, AdbcError> {
        if !self.uses_backticks {
            return Ok(sql.to_owned());
        }

        // Each of these databases has its own escapes.
        if sql.contains(['`', '\\']) || sql.contains("\"\"") {
            let message = "a name contains a quote or a backslash; read a view that renames it";
            return Err(io::Error::other(message).into());
        }
        Ok(sql.replace('"', "`"))
    }

    /// The columns of a table or a view. Not all drivers implement `get_table_schema`, and some
    /// report other types there than their queries return.
    pub(super) fn schema(
        &mut self,
        table: &TableName,
        interrupt: &AtomicBool,
    ) -> Result<Option<SchemaRef>, AdbcError> {
        // Some servers send no schema with an empty result.
        for clause in ["where 1 = 0", "limit 1"] {
            let sql = self.in_dialect(&format!("select * from {} {clause}", quoted(table)))?;

            match self.connection.query(&sql, interrupt, &mut |_| Ok(())) {
                Err(AdbcError::Driver(error))
                    if error.is_not_found || ["42P01", "42S02"].contains(&&*error.sqlstate) =>
                {
                    return Ok(None);
                }
                Ok(schema) if schema.fields().is_empty() => {}
                schema => {
                    let reported = schema?;
                    let empty = with_uuid_strings(RecordBatch::new_empty(reported.clone()));
                    let converted = empty.map_err(io::Error::other)?.schema();
                    return Ok(Some(with_postgres_types(&converted, &reported).into()));
                }
            }
        }
        Err(io::Error::other("the server reports no columns for this table").into())
    }
}

/// The name of a table in standard SQL.
pub(super) fn quoted(table: &TableName) -> String {
    let parts = [&table.schema, &table.name].into_iter();
    let parts = parts.filter(|part| !part.is_empty());
    let parts: Vec<String> = parts.map(|it| runi_model::sql::quote_name(it)).collect();
    parts.join(".")
}

/// Whether `quote` delimits a name. If it delimited a string, every row would get the names of the
/// columns as its values.
fn quotes_names(
    connection: &mut AdbcConnection,
    quote: char,
    interrupt: &AtomicBool,
) -> Result<bool, AdbcError> {
    let name = format!("{quote}a{quote}");
    let sql = format!("select {name} from (select 1 as {name}) t");

    match connection.query(&sql, interrupt, &mut |_| Ok(())) {
        Ok(schema) => Ok(!schema.fields().iter().any(|it| it.data_type().is_string())),
        Err(AdbcError::Driver(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

fn options(url: &AdbcUrl<'_>, secret: Option<&str>, has_login_in_uri: bool) -> DriverOptions {
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let mut options = DriverOptions::new();
    let mut set = |name: &str, value: String| options.push((name.to_owned(), value));

    let mut password = secret;
    if let Some(name) = url.password_option
        && let Some(secret) = password.take()
    {
        set(name, secret.to_owned());
    }
    for (name, value) in &url.options {
        set(name, decoded(value));
    }

    let mut login = String::new();
    let user = url.user.map(decoded);
    if has_login_in_uri {
        login = encoded(&user.unwrap_or_default());
        login.extend(password.map(|password| format!(":{}", encoded(password))));
        login.push('@');
    } else {
        user.into_iter().for_each(|user| set("username", user));
        password
            .into_iter()
            .for_each(|password| set("password", password.to_owned()));
    }

    if !url.server.is_empty() {
        set("uri", uri(url, &login));
    }
    options
}

fn uri(url: &AdbcUrl<'_>, login: &str) -> String {
    let mut uri = format!("{}://{login}{}", url.scheme, url.server);
    if !url.database.is_empty() {
        uri = format!("{uri}/{}", url.database);
    }

    for (index, (name, value)) in url.parameters.iter().enumerate() {
        let separator = if index == 0 { '?' } else { '&' };
        uri = format!("{uri}{separator}{name}={value}");
    }
    uri
}

pub(super) fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}
