//! A connection to a server.

use crate::common::tls;
use crate::sql::session::{DUPLICATE, RowCallback, rejected};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, IoError, Opts, OptsBuilder, ServerError, SslOpts, Value};
use runi_io::RETRY_HINT;
use runi_io::runtime::runtime;
use rustls::RootCertStore;
use std::fmt::Write as _;
use std::io::{self, ErrorKind};
use std::time::Duration;
use url::Url;
use zeroize::Zeroizing;

/// Selects standard SQL quoting, strict mode and UTC, and raises timeouts that a long run would
/// exceed.
const SETTINGS: &str = "set names utf8mb4, autocommit = 1, time_zone = '+00:00', \
     sql_safe_updates = 0, sql_big_selects = 1, sql_select_limit = 18446744073709551615, \
     wait_timeout = 2000000, net_write_timeout = 600, lock_wait_timeout = 30, \
     innodb_lock_wait_timeout = 30, sql_mode = \
     'ANSI_QUOTES,NO_BACKSLASH_ESCAPES,STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,NO_ENGINE_SUBSTITUTION'";

/// Without a higher level, MariaDB compares each row with each other one if a table has no index.
const MARIADB_SETTINGS: &str = "set max_statement_time = 0, join_cache_level = 4";
const MYSQL_SETTINGS: &str = "set max_execution_time = 0";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a statement may take that does not depend on the number of rows.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct MySqlConnection {
    /// `None` once the connection is closed.
    conn: Option<Conn>,
    options: Opts,
    pub(super) is_mariadb: bool,
}

impl std::fmt::Debug for MySqlConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The options contain the password.
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}

/// Waits for a request in a thread of its own, because the caller may already be inside an async
/// runtime.
fn wait<T: Send>(request: impl Future<Output = io::Result<T>> + Send) -> io::Result<T> {
    let runtime = runtime()?;
    let result = std::thread::scope(|scope| {
        std::thread::Builder::new()
            .spawn_scoped(scope, || runtime.block_on(request))
            .map(|it| it.join())
    });
    result?.map_err(|_| io::Error::other("the server sent an invalid response"))?
}

/// For requests that transfer no rows.
async fn with_timeout<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, Error>>,
) -> io::Result<T> {
    let timed_out = |_| {
        io::Error::new(
            ErrorKind::TimedOut,
            format!("the server does not respond; {RETRY_HINT}"),
        )
    };
    tokio::time::timeout(limit, request)
        .await
        .map_err(timed_out)?
        .map_err(failed_without_rows)
}

impl MySqlConnection {
    pub(super) fn open(url: &str, password: Option<Zeroizing<Vec<u8>>>) -> io::Result<Self> {
        let invalid = |error: String| io::Error::new(ErrorKind::InvalidInput, error);
        let mut url = Url::parse(&url.replacen("mariadb://", "mysql://", 1))
            .map_err(|error| invalid(error.to_string()))?;

        let encryption = tls::ca_certificates(&mut url)?.map(|mut ca_certificates| {
            // The driver uses the default crypto provider, and panics without one. This fails if
            // one is already installed.
            let _ = rustls::crypto::ring::default_provider().install_default();
            ca_certificates
                .retain(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok());
            let ca_certificates = ca_certificates
                .into_iter()
                .map(|certificate| certificate.to_vec().into())
                .collect();
            SslOpts::default()
                .with_disable_built_in_roots(true)
                .with_root_certs(ca_certificates)
        });

        let password = password
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .or_else(|| std::env::var("MYSQL_PWD").ok());
        let options = OptsBuilder::from_opts(
            Opts::from_url(url.as_str()).map_err(|error| invalid(error.to_string()))?,
        );
        // The library would change to a socket that the server names.
        let options = options
            .prefer_socket(false)
            .pass(password)
            .ssl_opts(encryption)
            .tcp_keepalive(Some(Duration::from_secs(60)));
        Self::with(options.into())
    }

    /// Another connection to the same database.
    pub(super) fn another(&self) -> io::Result<Self> {
        Self::with(self.options.clone())
    }

    fn with(options: Opts) -> io::Result<Self> {
        let connect = async {
            let mut conn = Conn::new(options.clone()).await?;
            let version: Option<Value> = conn.query_first("select version()").await?;
            let is_mariadb = matches!(
                version,
                Some(Value::Bytes(version))
                    if String::from_utf8_lossy(&version).contains("MariaDB")
            );
            conn.query_drop(SETTINGS).await?;
            conn.query_drop(if is_mariadb {
                MARIADB_SETTINGS
            } else {
                MYSQL_SETTINGS
            })
            .await?;
            Ok((conn, is_mariadb))
        };
        // A connection error must never count as a rejection of rows.
        let (conn, is_mariadb) =
            wait(with_timeout(CONNECT_TIMEOUT, connect)).map_err(|error| match error.kind() {
                ErrorKind::PermissionDenied => io::Error::other(format!(
                    "{error}; check the user and the password of the connection"
                )),
                _ if error.to_string().contains("certificate") => io::Error::other(format!(
                    "{error}; add its CA certificate to the \
                     URL: `?sslrootcert=/path/ca.pem`"
                )),
                _ => io::Error::other(error.to_string()),
            })?;
        Ok(Self {
            conn: Some(conn),
            options,
            is_mariadb,
        })
    }

    fn conn(&mut self) -> io::Result<&mut Conn> {
        self.conn
            .as_mut()
            .ok_or_else(|| ErrorKind::NotConnected.into())
    }

    pub(super) fn execute(&mut self, sql: &str) -> io::Result<()> {
        let request = self.conn()?.query_drop(sql);
        wait(async { request.await.map_err(failed) })
    }

    /// Runs DDL.
    pub(super) fn define(&mut self, sql: &str) -> io::Result<()> {
        let request = self.conn()?.query_drop(sql);
        wait(async { request.await.map_err(failed_without_rows) })
    }

    /// Commits the transaction. After a timeout the outcome is unknown, and the next run resolves
    /// it.
    pub(super) fn commit(&mut self) -> io::Result<()> {
        wait(with_timeout(
            RESPONSE_TIMEOUT,
            self.conn()?.query_drop("commit"),
        ))
    }

    pub(super) fn insert(&mut self, sql: &str, values: Vec<Value>) -> io::Result<()> {
        let request = self.conn()?.exec_drop(sql, values);
        wait(async { request.await.map_err(failed) })
    }

    /// Runs a query as a prepared statement, because the text protocol rounds floats to six digits.
    pub(super) fn query(&mut self, sql: &str, each: &mut RowCallback<'_>) -> io::Result<()> {
        let conn = self.conn()?;
        let result = wait(async move {
            let mut rows = conn.exec_iter(sql, ()).await.map_err(failed)?;
            let mut numbers = vec![String::new(); rows.columns_ref().len()];
            while let Some(row) = rows.next().await.map_err(failed)? {
                let cells = numbers
                    .iter_mut()
                    .enumerate()
                    .map(|(at, number)| text(row.as_ref(at).unwrap_or(&Value::NULL), number));
                each(&cells.collect::<io::Result<Vec<_>>>()?)?;
            }
            Ok(())
        });
        if result
            .as_ref()
            .is_err_and(|error| error.kind() == ErrorKind::Interrupted)
        {
            // Before any other statement, the library would read the remaining rows.
            self.conn = None;
        }
        result
    }
}

impl Drop for MySqlConnection {
    fn drop(&mut self) {
        let Some(mut conn) = self.conn.take() else {
            return;
        };
        // The server would do the same a moment later, when the next run may already ask for the
        // locks.
        let end = async move {
            conn.query_drop("rollback; do release_all_locks()").await?;
            conn.disconnect().await
        };
        if let Err(error) = wait(with_timeout(CONNECT_TIMEOUT, end)) {
            tracing::debug!(%error, "the connection has already ended");
        }
    }
}

/// Formats a cell. A number is written to the buffer `number`.
fn text<'a>(value: &'a Value, number: &'a mut String) -> io::Result<Option<&'a [u8]>> {
    number.clear();
    match value {
        Value::NULL => return Ok(None),
        Value::Bytes(bytes) => return Ok(Some(bytes)),
        Value::Int(value) => write!(number, "{value}"),
        Value::UInt(value) => write!(number, "{value}"),
        Value::Float(value) => write!(number, "{value}"),
        Value::Double(value) => write!(number, "{value}"),
        Value::Date(..) | Value::Time(..) => {
            return Err(io::Error::other(
                "the server has sent a time in an unexpected form",
            ));
        }
    }
    .map_err(io::Error::other)?;
    Ok(Some(number.as_bytes()))
}

/// Converts the error of a request that runs no trigger and evaluates no row. The server's message
/// about a login, a privilege or a definition then contains only names.
fn failed_without_rows(error: Error) -> io::Error {
    let message = match &error {
        Error::Server(reported)
            if ["08", "28", "42"].contains(&reported.state.get(..2).unwrap_or_default()) =>
        {
            reported.message.clone()
        }
        _ => return failed(error),
    };
    io::Error::new(failed(error).kind(), message)
}

/// Converts a driver error to one without row values. Many messages of the server quote a value, and
/// a trigger can signal any text under any code, so the description is built from the code.
fn failed(error: Error) -> io::Error {
    let ServerError {
        code,
        message,
        state,
    } = match error {
        Error::Server(reported) => reported,
        Error::Io(IoError::Io(error)) if error.to_string().contains("certificate") => {
            return io::Error::other(error.to_string());
        }
        Error::Io(IoError::Io(error)) => return io::Error::other(format!("{error}; {RETRY_HINT}")),
        other => return io::Error::other(other.to_string()),
    };
    let details = match reported_name(code, &message) {
        Some((kind, name)) => format!("(error {code}, {kind} `{name}`)"),
        None => format!("(error {code})"),
    };

    match (code, state.get(..2).unwrap_or_default()) {
        (1044 | 1045 | 1142 | 1143 | 1227 | 1698, _) => io::Error::new(
            ErrorKind::PermissionDenied,
            format!("the user lacks a privilege {details}"),
        ),
        (1205, _) => io::Error::other(format!(
            "another session has kept the table or its rows locked for 30 s; {RETRY_HINT}"
        )),
        (1412, _) => runi_io::StaleSnapshot.into(),
        (1062 | 1586, _) => rejected(DUPLICATE),
        (1048 | 1364, _) => rejected(format!(
            "a row has no value for a column that needs one {details}"
        )),
        (1451 | 1452, _) => rejected(format!("the change violates a foreign key {details}")),
        (3819 | 4025, _) => rejected(format!("a row violates a check constraint {details}")),
        (1265 | 1366, _) | (_, "01" | "22") => rejected(format!(
            "a value does not fit the type of its column {details}; change that type, or cast the \
             value"
        )),
        (_, "21" | "23" | "44" | "45") => rejected(format!(
            "a constraint or a trigger of the table rejects a row {details}"
        )),
        (_, "42") => rejected(format!(
            "the server rejects a statement {details}; `perror {code}` explains why"
        )),
        (1021 | 1114 | 1290, _) | (_, "08" | "40") => io::Error::other(format!(
            "the server is full, read-only, unreachable or in conflict with another session \
             {details}; {RETRY_HINT}"
        )),
        _ => io::Error::other(format!(
            "the server reports the error {code}, which `perror {code}` explains"
        )),
    }
}

/// The kind and the name of the object that an error is about, if its message has the server's own
/// form for this code. The protocol has no fields for them.
fn reported_name(code: u16, message: &str) -> Option<(&'static str, &str)> {
    let (kind, before, after) = match code {
        1048 => ("column", "Column '", "' cannot be null"),
        1364 => ("column", "Field '", "' doesn't have a default value"),
        1451 | 1452 => ("constraint", ", CONSTRAINT ", " FOREIGN KEY ("),
        3819 => ("constraint", "Check constraint '", "' is violated"),
        4025 => ("constraint", "CONSTRAINT ", " failed for "),
        _ => return None,
    };

    let (name, _) = message.split_once(before)?.1.split_once(after)?;
    Some((kind, name.trim_matches(['`', '"'])))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(code: u16, state: &str, message: &str) -> String {
        failed(Error::Server(ServerError {
            code,
            message: message.to_owned(),
            state: state.to_owned(),
        }))
        .to_string()
    }

    #[test]
    fn the_text_of_a_trigger_is_dropped_under_any_code() {
        for (code, state) in [
            (1644, "45000"),
            (1644, "42000"),
            (1644, "40001"),
            (1048, "23000"),
            (1142, "42000"),
            (4025, "23000"),
        ] {
            let message = described(code, state, "one@example.com has opted out");
            assert!(!message.contains("example"), "{message}");
        }
    }

    #[test]
    fn the_column_or_the_constraint_is_named() {
        let column = described(1048, "23000", "Column 'id' cannot be null");
        let check = described(4025, "23000", "CONSTRAINT `small` failed for `db`.`t`");

        assert!(column.ends_with("(error 1048, column `id`)"), "{column}");
        assert!(check.ends_with("constraint `small`)"), "{check}");
    }
}
