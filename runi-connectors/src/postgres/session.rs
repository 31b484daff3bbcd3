//! A connection to a database.

use super::messages::message;
use super::stream::PgConnect;
use super::tagging::RowTagger;
use crate::common::connections::DatabaseLogin;
use crate::common::table_load::{LoadRows, LoadTag};
use crate::common::tls;
use bytes::Bytes;
use futures::SinkExt;
use runi_io::runtime::{runtime, wait};
use runi_io::{RETRY_HINT, StorageError};
use runi_model::error::with_causes;
use std::error::Error as _;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio_postgres::config::{Host, SslMode, SslNegotiation};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Config, Error, Row, SimpleQueryMessage};
use url::Url;
use zeroize::Zeroizing;

/// Selects UTC and the text formats that Runi parses, and disables timeouts that a long run would
/// exceed.
const SETTINGS: &str = "set timezone = 'UTC'; set datestyle = 'ISO, YMD'; set intervalstyle = \
     'postgres'; set extra_float_digits = 1; set statement_timeout = 0; set \
     idle_in_transaction_session_timeout = 0; set idle_session_timeout = 0; set \
     synchronize_seqscans = off; set lock_timeout = '30s'; set bytea_output = hex";

/// How long a commit may take.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The size of a message with staged rows.
const PART: usize = 256 << 10;

pub(super) struct PgSession {
    client: Arc<Client>,
    /// What it does with the table, for errors: `read` or `write`.
    action: &'static str,
    address: String,
}

impl std::fmt::Debug for PgSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

impl PgSession {
    /// `address` is that of the table, for errors.
    pub(super) fn open(
        login: &DatabaseLogin,
        password: Option<Zeroizing<Vec<u8>>>,
        action: &'static str,
        address: &str,
    ) -> Result<Self, StorageError> {
        let failed = |error: io::Error| StorageError::io(action, address)(error);
        let invalid = |error: String| failed(io::Error::new(ErrorKind::InvalidInput, error));
        let mut url = Url::parse(&login.url).map_err(|error| invalid(error.to_string()))?;
        let encryption = tls::for_postgres(&mut url).map_err(failed)?;
        let mut config =
            Config::from_str(url.as_str()).map_err(|error| invalid(with_causes(&error)))?;

        // The driver only accepts a custom stream as direct TLS, and only over TCP, so an
        // unencrypted connection poses as that.
        let hosts = config.get_hosts();
        let is_network = !hosts.is_empty() && hosts.iter().all(|host| matches!(host, Host::Tcp(_)));
        if encryption.is_none() {
            config.ssl_negotiation(SslNegotiation::Direct);
        }
        config.ssl_mode(if encryption.is_none() && !is_network {
            SslMode::Disable
        } else {
            SslMode::Require
        });

        config
            .application_name("runi")
            .keepalives_idle(Duration::from_secs(60))
            .tcp_user_timeout(Duration::from_secs(120));
        if config.get_connect_timeout().is_none() {
            config.connect_timeout(Duration::from_secs(15));
        }

        let password = password.or_else(|| {
            std::env::var("PGPASSWORD")
                .ok()
                .map(|text| Zeroizing::new(text.into_bytes()))
        });
        if let Some(password) = password {
            config.password(password.as_slice());
        }

        // The driver's timeout only covers the TCP connect, which succeeds even if the server
        // hangs.
        let limit = config.get_connect_timeout().copied().unwrap_or_default() * 2;
        let connect = async move {
            let (client, connection) = config.connect(PgConnect(encryption)).await?;
            tokio::spawn(async move {
                // The requests of the client return the error, too.
                let _ = connection.await;
            });
            client.batch_execute(SETTINGS).await?;
            Ok(client)
        };
        let timed_out = |_| {
            io::Error::new(
                ErrorKind::TimedOut,
                format!("the server did not respond within {} s", limit.as_secs()),
            )
        };
        let connected = wait(async move { tokio::time::timeout(limit, connect).await })
            .and_then(|connected| connected.map_err(timed_out));

        let client = connected.map_err(failed)?.map_err(|error: Error| {
            let error = io_error(&error);
            let text = error.to_string();
            let next = match error.kind() {
                ErrorKind::PermissionDenied => {
                    "; check the user and the password of the connection"
                }
                _ if text.contains("password missing") => {
                    "; set `PGPASSWORD`, or name a secret as \
                     `password` of the connection"
                }
                _ if text.contains("certificate") => {
                    "; add its CA certificate to the \
                     URL: `?sslrootcert=/path/ca.pem`"
                }
                _ => "",
            };
            failed(io::Error::new(error.kind(), format!("{text}{next}")))
        })?;

        Ok(Self {
            client: Arc::new(client),
            action,
            address: address.to_owned(),
        })
    }

    pub(super) fn wait<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, StorageError> {
        let result = wait(request).map_err(StorageError::io(self.action, &self.address))?;
        result.map_err(|error| self.failed(&error))
    }

    /// An error of this connection.
    pub(super) fn failed(&self, error: &Error) -> StorageError {
        StorageError::io(self.action, &self.address)(io_error(error))
    }

    /// Runs statements without parameters.
    pub(super) fn execute(&self, sql: impl Into<String>) -> Result<(), StorageError> {
        let client = Arc::clone(&self.client);
        let sql = sql.into();
        self.wait(async move { client.batch_execute(&sql).await })
    }

    /// Commits the transaction. After a timeout the outcome is unknown, and the next run resolves
    /// it.
    pub(super) fn commit(&self) -> Result<(), StorageError> {
        let client = Arc::clone(&self.client);
        let commit = async move {
            tokio::time::timeout(COMMIT_TIMEOUT, client.batch_execute("commit")).await
        };
        let result = wait(commit).map_err(StorageError::io(self.action, &self.address))?;
        let timed_out = |_| {
            StorageError::io(self.action, &self.address)(io::Error::new(
                ErrorKind::TimedOut,
                "the server does not respond",
            ))
        };
        result
            .map_err(timed_out)?
            .map_err(|error| self.failed(&error))
    }

    /// Runs a query with string parameters.
    pub(super) fn query(
        &self,
        sql: impl Into<String>,
        parameters: &[&str],
    ) -> Result<Vec<Row>, StorageError> {
        let client = Arc::clone(&self.client);
        let sql = sql.into();
        let parameters: Vec<String> = parameters.iter().map(|text| (*text).to_owned()).collect();
        self.wait(async move {
            let parameters: Vec<&(dyn ToSql + Sync)> =
                parameters.iter().map(|text| text as _).collect();
            client.query(&sql, &parameters).await
        })
    }

    /// Runs a query that returns one `bigint`.
    pub(super) fn count(&self, sql: String, parameters: &[&str]) -> Result<i64, StorageError> {
        let rows = self.query(sql, parameters)?;
        rows.first()
            .map_or(Ok(0), |row| row.try_get(0))
            .map_err(|error| self.failed(&error))
    }

    /// Runs a query without parameters whose cells are integers of any type, or null.
    pub(super) fn integers(&self, sql: &str) -> Result<Vec<Vec<Option<i64>>>, StorageError> {
        let client = Arc::clone(&self.client);
        let sql = sql.to_owned();
        let messages = self.wait(async move { client.simple_query(&sql).await })?;

        let rows = messages.iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => {
                let cell = |at: usize| row.try_get(at).ok()??.parse::<i64>().ok();
                Some((0..row.len()).map(cell).collect::<Vec<_>>())
            }
            _ => None,
        });
        Ok(rows.collect())
    }

    /// Sends a file in the binary format of `copy` to a `copy` statement. The `tag`, if there is
    /// one, becomes the first column. Returns the number of rows that the server has stored.
    pub(super) fn copy_in(
        &self,
        sql: String,
        rows: &LoadRows,
        tag: Option<LoadTag>,
    ) -> Result<u64, StorageError> {
        let client = Arc::clone(&self.client);
        let file = File::open(&rows.path).map_err(StorageError::io("read", &rows.path))?;
        let interrupt = Arc::clone(&rows.interrupt);
        let mut tagger = tag.map(RowTagger::new);

        let copy = async move {
            let failed = |error| io_error(&error);
            let mut copy = Box::pin(client.copy_in::<_, Bytes>(&sql).await.map_err(failed)?);
            while !interrupt.load(Relaxed) {
                let mut part = Vec::with_capacity(PART);
                if (&file).take(PART as u64).read_to_end(&mut part)? == 0 {
                    return copy.as_mut().finish().await.map(Some).map_err(failed);
                }
                if let Some(tagger) = &mut tagger {
                    part = tagger.convert(&part);
                }
                copy.send(part.into()).await.map_err(failed)?;
            }
            Ok(None)
        };
        let copied = wait(copy)
            .and_then(|copied| copied)
            .map_err(StorageError::io(self.action, &self.address))?;
        copied.ok_or(StorageError::Interrupted)
    }

    /// The same connection, whose errors name another table.
    pub(super) fn for_table(&self, address: &str) -> Self {
        Self {
            client: self.client(),
            action: self.action,
            address: address.to_owned(),
        }
    }

    /// The error for rows that the table rejects. `rejection_reason` extracts the reason from it.
    pub(super) fn rejects(&self, why: String) -> StorageError {
        StorageError::io(self.action, &self.address)(io::Error::new(ErrorKind::InvalidData, why))
    }

    pub(super) fn address(&self) -> &str {
        self.address.trim_end_matches('/')
    }

    /// For tasks, which must not block.
    pub(super) fn client(&self) -> Arc<Client> {
        Arc::clone(&self.client)
    }

    /// Runs a task that outlives this call.
    pub(super) fn spawn(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(), StorageError> {
        runtime()
            .map_err(StorageError::io(self.action, &self.address))?
            .spawn(task);
        Ok(())
    }
}

/// Converts a driver error to one without row values.
pub(super) fn io_error(error: &Error) -> io::Error {
    let Some(reported) = error.as_db_error() else {
        let is_lost = |kind| {
            [
                ErrorKind::ConnectionReset,
                ErrorKind::BrokenPipe,
                ErrorKind::UnexpectedEof,
                ErrorKind::TimedOut,
            ]
            .contains(&kind)
        };
        let text = |is_lost| {
            if is_lost {
                format!("{}; {RETRY_HINT}", with_causes(error))
            } else {
                with_causes(error)
            }
        };

        let mut cause = error.source();
        while let Some(inner) = cause {
            if let Some(found) = inner.downcast_ref::<io::Error>() {
                return io::Error::new(found.kind(), text(is_lost(found.kind())));
            }
            cause = inner.source();
        }
        return io::Error::other(text(error.is_closed()));
    };

    let kind = match reported.code() {
        &SqlState::INSUFFICIENT_PRIVILEGE
        | &SqlState::INVALID_PASSWORD
        | &SqlState::INVALID_AUTHORIZATION_SPECIFICATION => ErrorKind::PermissionDenied,
        &SqlState::UNDEFINED_TABLE | &SqlState::UNDEFINED_SCHEMA => ErrorKind::NotFound,
        &SqlState::LOCK_NOT_AVAILABLE => {
            let why = "another session has kept the table or its rows locked for 30 s; \
                 `pg_locks` shows which one";
            return io::Error::new(ErrorKind::ResourceBusy, format!("{why}; {RETRY_HINT}"));
        }
        &SqlState::UNIQUE_VIOLATION => {
            let next = "a merge only replaces rows with the same `@key`, so correct the values that \
                 repeat in any other unique column. If the sink appends, use `mode=merge` to \
                 replace rows. If the `@key` has new fields, add them to this constraint";
            return io::Error::new(
                ErrorKind::InvalidData,
                format!("{}; {next}", message(reported)),
            );
        }
        // Connection, concurrency, resource and server state errors, which a retry may resolve.
        code if ["08", "25", "28", "40", "53", "55", "57", "58", "XX"]
            .iter()
            .any(|class| code.code().starts_with(class)) =>
        {
            ErrorKind::Other
        }
        // The server does not accept the rows.
        _ => ErrorKind::InvalidData,
    };
    io::Error::new(kind, message(reported))
}
