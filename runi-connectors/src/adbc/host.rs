//! Loads one driver, and executes the requests of one connection.

use super::protocol::{DriverError, DriverOptions, Frame, Request};
use adbc_core::error::Status;
use adbc_core::options::{AdbcVersion, ObjectDepth, OptionConnection, OptionDatabase};
use adbc_core::{CancelHandle, Connection, Database, Driver, Optionable, Statement};
use adbc_driver_manager::{ManagedConnection, ManagedDriver, ManagedStatement};
use arrow::array::RecordBatchReader;
use arrow::ipc::writer::StreamWriter;
use runi_model::lock;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use zeroize::Zeroizing;

/// The only argument of a program that must call [`serve`] with its stdin and stdout.
pub const HOST_ARGUMENT: &str = "adbc-host";

/// How long a driver has to cancel its statement and close its session.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
const CANCEL_INTERVAL: Duration = Duration::from_millis(100);

type RunningStatement = Arc<Mutex<Option<Box<dyn CancelHandle>>>>;

/// Serves requests until `input` ends. Then it cancels the running statement, so that the query of
/// an interrupted or killed run does not keep a warehouse busy.
///
/// # Errors
/// When a request is malformed, or a thread cannot be started.
pub fn serve(input: impl Read, output: impl Write + Send + 'static) -> io::Result<()> {
    let running = RunningStatement::default();
    let (requests, queue) = mpsc::channel();
    let (stopped, has_stopped) = mpsc::channel();

    let statement = Arc::clone(&running);
    std::thread::Builder::new()
        .name("adbc-driver".to_owned())
        .stack_size(8 << 20)
        .spawn(move || {
            let host = Host {
                connection: None,
                driver: None,
                running: statement,
                output,
            };
            host.execute_all(&queue);
            let _ = stopped.send(());
        })?;

    for line in BufReader::new(input).lines() {
        let request: Request = serde_json::from_str(&Zeroizing::new(line?))?;
        if requests.send(request).is_err() {
            break;
        }
    }
    drop(requests);

    // The request is repeated, because it has no effect before the statement has started.
    let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
    while Instant::now() < deadline
        && has_stopped.recv_timeout(CANCEL_INTERVAL) == Err(RecvTimeoutError::Timeout)
    {
        if let Some(statement) = &*lock(&running) {
            let _ = statement.try_cancel();
        }
    }
    Ok(())
}

struct Host<W> {
    connection: Option<ManagedConnection>,
    driver: Option<ManagedDriver>,
    running: RunningStatement,
    output: W,
}

impl<W: Write> Host<W> {
    fn execute_all(mut self, requests: &Receiver<Request>) {
        for request in requests {
            // Arrow panics on some malformed arrays, and the client would wait forever.
            let outcome = catch_unwind(AssertUnwindSafe(|| self.execute(request)));
            let invalid = |_| Err(DriverError::other("the driver has returned invalid data"));
            let outcome = outcome.unwrap_or_else(invalid);

            if Frame::Outcome(outcome).write(&mut self.output).is_err() {
                break;
            }
        }
    }

    fn execute(&mut self, request: Request) -> Result<(), DriverError> {
        match request {
            Request::Load(path) => self.driver = Some(load(&path)?),
            Request::Connect(options) => self.connection = Some(self.connect(options)?),
            Request::Query(sql) => {
                let mut statement = self.statement(&sql)?;
                self.send(statement.execute()?)?;
            }
            Request::Update(sql) => _ = self.statement(&sql)?.execute_update()?,
            Request::Compile(sql) => _ = self.statement(&sql)?.execute_schema()?,
            Request::ListTables => self.send_objects(ObjectDepth::Tables, None, None)?,
            Request::DescribeTables { schema, name } => {
                self.send_objects(ObjectDepth::All, schema.as_deref(), Some(&name))?;
            }
        }
        Ok(())
    }

    fn connect(&mut self, options: DriverOptions) -> Result<ManagedConnection, DriverError> {
        let driver = self.driver.as_mut();
        let driver = driver.ok_or_else(|| DriverError::other("no driver is loaded"))?;

        let options = options
            .into_iter()
            .map(|(name, value)| (OptionDatabase::Other(name), value.into()));
        Ok(driver.new_database_with_opts(options)?.new_connection()?)
    }

    fn connection(&mut self) -> Result<&mut ManagedConnection, DriverError> {
        let connection = self.connection.as_mut();
        connection.ok_or_else(|| DriverError::other("the driver is not connected"))
    }

    fn statement(&mut self, sql: &str) -> Result<ManagedStatement, DriverError> {
        let mut statement = self.connection()?.new_statement()?;
        statement.set_sql_query(sql)?;

        *lock(&self.running) = Some(statement.get_cancel_handle());
        Ok(statement)
    }

    fn send_objects(
        &mut self,
        depth: ObjectDepth,
        schema: Option<&str>,
        name: Option<&str>,
    ) -> Result<(), DriverError> {
        let connection = self.connection()?;
        let catalog = connection.get_option_string(OptionConnection::CurrentCatalog);
        let catalog = catalog.ok().filter(|catalog| !catalog.is_empty());

        let objects =
            connection.get_objects(depth, catalog.as_deref(), schema, name, None, None)?;
        self.send(objects)
    }

    fn send(&mut self, batches: Box<dyn RecordBatchReader + Send>) -> Result<(), DriverError> {
        let mut writer = StreamWriter::try_new(Vec::new(), &batches.schema())?;
        for batch in batches {
            writer.write(&batch?)?;
            Frame::Data(std::mem::take(writer.get_mut())).write(&mut self.output)?;
        }

        Ok(Frame::Data(writer.into_inner()?).write(&mut self.output)?)
    }
}

/// `path` is absolute, so the driver manager searches nothing.
fn load(path: &Path) -> adbc_core::error::Result<ManagedDriver> {
    let with_version = |version| ManagedDriver::load_from_name(path, None, version, 0, None);
    match with_version(AdbcVersion::V110) {
        Err(error) if error.status == Status::NotImplemented => with_version(AdbcVersion::V100),
        loaded => loaded,
    }
}
