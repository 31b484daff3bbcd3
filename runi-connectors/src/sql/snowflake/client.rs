//! Runs statements through the official
//! [ADBC driver](https://arrow.apache.org/adbc/current/driver/snowflake.html).

use super::login;
use crate::adbc::{AdbcConnection, AdbcError, DriverError};
use crate::sql::session::{RowCallback, rejected};
use crate::sql::values::each_text_row;
use runi_io::RETRY_HINT;
use runi_model::ir::SnowflakeUrl;
use std::io::{self, ErrorKind};
use std::sync::atomic::AtomicBool;
use zeroize::Zeroizing;

/// It also stands for an object on which the role has no privileges.
const DOES_NOT_EXIST: i32 = 2003;
const INSUFFICIENT_PRIVILEGES: i32 = 3001;
const NO_WAREHOUSE: i32 = 606;

/// For the statements that must not be interrupted, or are too short for it.
pub(super) static UNINTERRUPTED: AtomicBool = AtomicBool::new(false);

#[derive(Debug)]
pub(super) struct SnowflakeClient {
    connection: AdbcConnection,
    /// Whether the server is on this machine, where it can only be an emulator.
    is_emulator: bool,
}

/// A failed statement. Converting it to an [`io::Error`] removes the values from its message.
pub(super) struct StatementError(AdbcError);

impl SnowflakeClient {
    pub(super) fn open(
        mut connection: AdbcConnection,
        url: &SnowflakeUrl,
        secret: Option<Zeroizing<Vec<u8>>>,
    ) -> io::Result<Self> {
        let secret = login::secret(secret)?;
        let connected = connection.connect(login::options(url, &secret)?, &UNINTERRUPTED);
        match connected.map_err(|error| error.without_secret(secret.trim())) {
            Err(AdbcError::Driver(error)) => {
                return Err(io::Error::other(format!(
                    "{}; check the account, the user, the role and the secret of the connection",
                    error.summary()
                )));
            }
            connected => connected.map_err(StatementError)?,
        }
        let mut client = Self {
            connection,
            is_emulator: login::is_emulator(url),
        };

        // Without a current database, all tables would seem to be missing.
        let current = client.named("select current_database() as name", ["name"])?;
        if current.iter().all(|[name]| name.is_empty()) {
            return Err(io::Error::other(format!(
                "the database `{}` does not exist, or the role may not use it; check the address \
                 of the connection",
                url.database
            )));
        }
        Ok(client)
    }

    /// Runs a statement without a result. An interrupt also cancels it on the server.
    pub(super) fn run(&mut self, sql: &str, interrupt: &AtomicBool) -> Result<(), StatementError> {
        let sql = with_plain_backslashes(sql);
        self.connection
            .update(&sql, interrupt)
            .map_err(StatementError)
    }

    /// Checks the names, the types and the privileges of a statement, and changes nothing.
    pub(super) fn compile(&mut self, sql: &str) -> Result<(), StatementError> {
        let sql = with_plain_backslashes(sql);
        self.connection.compile(&sql).map_err(StatementError)
    }

    /// Sends several statements as one request. The server stops at the first error.
    pub(super) fn run_all(&mut self, statements: &[String]) -> Result<(), StatementError> {
        // Emulators take only one statement at a time.
        if self.is_emulator {
            return statements
                .iter()
                .try_for_each(|sql| self.run(sql, &UNINTERRUPTED));
        }

        // The driver cannot set this parameter for one request. Zero allows any number.
        let allow = |count: u8| format!("alter session set multi_statement_count = {count}");
        self.run(&allow(0), &UNINTERRUPTED)?;
        let result = self.run(&statements.join(";\n"), &UNINTERRUPTED);

        // A failure here must not hide that the transaction has committed.
        let _ = self.run(&allow(1), &UNINTERRUPTED);
        result
    }

    pub(super) fn query(
        &mut self,
        sql: &str,
        interrupt: &AtomicBool,
        each: &mut RowCallback<'_>,
    ) -> Result<(), StatementError> {
        let sql = with_plain_backslashes(sql);
        let mut each_batch = |batch| each_text_row(&batch, each);
        let result = self.connection.query(&sql, interrupt, &mut each_batch);
        result.map(drop).map_err(StatementError)
    }

    /// Returns these columns of a small result. Null becomes an empty string.
    pub(super) fn named<const N: usize>(
        &mut self,
        sql: &str,
        names: [&str; N],
    ) -> Result<Vec<[String; N]>, StatementError> {
        let mut rows = Vec::new();
        let mut each_batch = |batch: arrow::array::RecordBatch| {
            let fields = batch.schema_ref().fields();
            let position = |name: &&str| {
                let found = fields
                    .iter()
                    .position(|it| it.name().eq_ignore_ascii_case(name));
                found.ok_or_else(|| io::Error::other(format!("a result has no column `{name}`")))
            };
            let positions = names.iter().map(position).collect::<io::Result<Vec<_>>>()?;

            let batch = batch.project(&positions).map_err(io::Error::other)?;
            each_text_row(&batch, &mut |cells| {
                rows.push(std::array::from_fn(|index| {
                    let cell = cells.get(index).copied().flatten();
                    String::from_utf8_lossy(cell.unwrap_or_default()).into_owned()
                }));
                Ok(())
            })
        };

        let sql = with_plain_backslashes(sql);
        let result = self.connection.query(&sql, &UNINTERRUPTED, &mut each_batch);
        result.map_err(StatementError)?;
        Ok(rows)
    }
}

impl StatementError {
    pub(super) fn is_missing_object(&self) -> bool {
        matches!(&self.0, AdbcError::Driver(error) if error.vendor_code == DOES_NOT_EXIST)
    }

    pub(super) fn mentions(&self, word: &str) -> bool {
        matches!(&self.0, AdbcError::Driver(error) if error.message.contains(word))
    }
}

impl From<StatementError> for io::Error {
    fn from(StatementError(error): StatementError) -> Self {
        match error {
            AdbcError::Io(error) => error,
            AdbcError::Driver(error) => without_values(&error),
            AdbcError::NotInstalled(_) | AdbcError::NotLoadable { .. } => Self::other(error),
        }
    }
}

/// Many messages of the server quote values, and those of the driver quote signed URLs.
fn without_values(error: &DriverError) -> io::Error {
    let (code, message) = (error.vendor_code, error.summary());
    let is_execution_error = (100_000..200_000).contains(&code);

    match (code, error.sqlstate.get(..2).unwrap_or_default()) {
        (INSUFFICIENT_PRIVILEGES, _) => io::Error::new(
            ErrorKind::PermissionDenied,
            format!("{message}; grant it to the role of the connection"),
        ),
        (NO_WAREHOUSE, _) => io::Error::other(
            "the session has no warehouse that its role may use; name one in the address: \
             `?warehouse=NAME`",
        ),
        // The session has expired, or a statement was canceled.
        (390_000..391_000, _) | (_, "57") => io::Error::other(format!("{message}; {RETRY_HINT}")),
        // The compiler sees no rows.
        (_, "42" | "02") if !is_execution_error => rejected(message),
        (_, "22") if is_execution_error => rejected(format!(
            "a value does not fit the type of its column (error {code}); change that type, or \
             cast the value"
        )),
        // The driver has its own range of codes.
        (..=0 | 260_000..280_000, _) => io::Error::other(format!(
            "the driver cannot exchange data with Snowflake or its storage (error {code}); check that the \
             network allows the hosts in `select system$allowlist()`, and {RETRY_HINT}"
        )),
        _ => io::Error::other(format!(
            "Snowflake reports the error {code:06}; the query history has the details under the \
             tag `runi`"
        )),
    }
}

/// Doubles each backslash in a text literal. Unlike in standard SQL, it would start an escape, and
/// could end the literal.
fn with_plain_backslashes(sql: &str) -> String {
    let mut plain = String::with_capacity(sql.len());
    let mut quote = None;
    for c in sql.chars() {
        match (quote, c) {
            (None, '\'' | '"') => quote = Some(c),
            (Some('\''), '\\') => plain.push(c),
            (Some(open), _) if open == c => quote = None,
            _ => {}
        }
        plain.push(c);
    }
    plain
}
