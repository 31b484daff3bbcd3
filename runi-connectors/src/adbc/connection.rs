//! A connection to a database, through the host of its driver.

use super::protocol::{DriverError, DriverOptions, Frame, Request};
use super::session::encoded;
use super::{DriverHost, HOST_ARGUMENT, drivers, serve};
use arrow::array::RecordBatch;
use arrow::buffer::Buffer;
use arrow::datatypes::SchemaRef;
use arrow::ipc::reader::StreamDecoder;
use runi_io::redaction::HIDDEN;
use runi_io::{RETRY_HINT, StorageError};
use runi_model::diagnostics::databases::NO_ADBC_DRIVER;
use std::fmt;
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;
use tempfile::TempDir;
use zeroize::Zeroizing;

const INTERRUPT_INTERVAL: Duration = Duration::from_millis(50);

/// Receives the batches of a result.
type BatchCallback<'a> = dyn FnMut(RecordBatch) -> io::Result<()> + 'a;

#[derive(Debug, thiserror::Error)]
pub(crate) enum AdbcError {
    #[error(
        "the ADBC driver `{0}` is not installed; run `dbc install {0}`, or add the directory with \
         its library to `ADBC_DRIVER_PATH`"
    )]
    NotInstalled(String),
    #[error("the ADBC driver in `{path}` cannot be loaded: {reason}; reinstall it")]
    NotLoadable { path: String, reason: String },
    /// The connection is still usable.
    #[error("{}", .0.summary())]
    Driver(DriverError),
    /// The driver has crashed, the run was interrupted, or a callback has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl AdbcError {
    /// Drivers quote a URI or an option that they cannot parse, often with backslash escapes.
    pub(crate) fn without_secret(mut self, secret: &str) -> Self {
        if let Self::Driver(error) = &mut self
            && !secret.is_empty()
        {
            let json = serde_json::Value::from(secret).to_string();
            let unquoted = json.strip_prefix('"').and_then(|it| it.strip_suffix('"'));

            // The secret itself comes last, because it can be a part of another form.
            for form in [
                secret.escape_debug().to_string().as_str(),
                unquoted.unwrap_or(secret),
                encoded(secret).as_str(),
                secret,
            ] {
                error.message = error.message.replace(form, HIDDEN);
            }
        }
        self
    }

    /// The error for a failed read of `address`.
    pub(crate) fn into_storage_error(self, address: &str) -> StorageError {
        match self {
            Self::NotInstalled(_) | Self::NotLoadable { .. } => StorageError::environment(
                NO_ADBC_DRIVER.id,
                format!("cannot connect to `{address}`: {self}"),
            ),
            Self::Io(error) if error.kind() == ErrorKind::Interrupted => StorageError::Interrupted,
            Self::Io(error) => StorageError::io("read", address)(error),
            Self::Driver(error) => {
                StorageError::io("read", address)(io::Error::other(error.summary()))
            }
        }
    }
}

/// A loaded driver with at most one connection. Dropping it cancels the running statement, and
/// closes the connection.
pub(crate) struct AdbcConnection {
    driver: String,
    /// `None` after the connection was closed.
    channel: Option<HostChannel>,
}

struct HostChannel {
    requests: Box<dyn Write + Send>,
    responses: Receiver<Frame>,
    host: RunningHost,
}

enum RunningHost {
    Thread(JoinHandle<io::Result<()>>),
    /// With its empty working directory, in which relative paths find nothing.
    Process(Child, TempDir),
}

impl fmt::Debug for AdbcConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AdbcConnection")
            .field("driver", &self.driver)
            .finish_non_exhaustive()
    }
}

impl AdbcConnection {
    /// Loads the driver that the user has installed under this name.
    pub(crate) fn load(host: &DriverHost, driver: &str) -> Result<Self, AdbcError> {
        let path = drivers::find(driver);
        let path = path.ok_or_else(|| AdbcError::NotInstalled(driver.to_owned()))?;

        let channel = match host {
            DriverHost::InProcess => HostChannel::to_thread()?,
            DriverHost::Program(program) => HostChannel::to_process(program)?,
        };
        let mut connection = Self {
            driver: driver.to_owned(),
            channel: Some(channel),
        };

        let loaded = connection.command(&Request::Load(path.clone()), &AtomicBool::new(false));
        loaded.map_err(|error| AdbcError::NotLoadable {
            path: path.display().to_string(),
            reason: error.to_string(),
        })?;
        Ok(connection)
    }

    /// Connects to a database. After an [`AdbcError::Driver`], other options can be tried.
    pub(crate) fn connect(
        &mut self,
        options: DriverOptions,
        interrupt: &AtomicBool,
    ) -> Result<(), AdbcError> {
        self.command(&Request::Connect(options), interrupt)
    }

    /// Runs a statement without a result.
    pub(crate) fn update(&mut self, sql: &str, interrupt: &AtomicBool) -> Result<(), AdbcError> {
        self.command(&Request::Update(sql.to_owned()), interrupt)
    }

    /// Lets the server check the names, types and privileges of a statement, without running it.
    pub(crate) fn compile(&mut self, sql: &str) -> Result<(), AdbcError> {
        self.command(&Request::Compile(sql.to_owned()), &AtomicBool::new(false))
    }

    /// Runs a query, and returns the schema of its result.
    pub(crate) fn query(
        &mut self,
        sql: &str,
        interrupt: &AtomicBool,
        each: &mut BatchCallback<'_>,
    ) -> Result<SchemaRef, AdbcError> {
        let schema = self.request(&Request::Query(sql.to_owned()), interrupt, each)?;
        Ok(schema.ok_or_else(|| self.invalid_result())?)
    }

    fn command(&mut self, request: &Request, interrupt: &AtomicBool) -> Result<(), AdbcError> {
        self.request(request, interrupt, &mut |_| Ok(())).map(drop)
    }

    /// Returns the schema of the result, if there is one.
    pub(super) fn request(
        &mut self,
        request: &Request,
        interrupt: &AtomicBool,
        each: &mut BatchCallback<'_>,
    ) -> Result<Option<SchemaRef>, AdbcError> {
        let result = self.exchange(request, interrupt, each);
        // The rest of the response would be mistaken for the next one.
        if matches!(result, Err(AdbcError::Io(_))) {
            self.close();
        }
        result
    }

    fn exchange(
        &mut self,
        request: &Request,
        interrupt: &AtomicBool,
        each: &mut BatchCallback<'_>,
    ) -> Result<Option<SchemaRef>, AdbcError> {
        let mut line = Zeroizing::new(serde_json::to_vec(request).map_err(io::Error::other)?);
        line.push(b'\n');
        if let Some(channel) = &mut self.channel {
            // If the host has exited, the missing response reports it.
            let _ = channel.requests.write_all(&line);
        }

        let mut decoder = StreamDecoder::new();
        loop {
            let mut bytes = match self.next_frame(interrupt)? {
                Frame::Data(bytes) => Buffer::from_vec(bytes),
                Frame::Outcome(Ok(())) => return Ok(decoder.schema()),
                Frame::Outcome(Err(error)) => return Err(AdbcError::Driver(error)),
            };

            while !bytes.is_empty() {
                let batch = decoder.decode(&mut bytes);
                if let Some(batch) = batch.map_err(|_| self.invalid_result())? {
                    each(batch)?;
                }
            }
        }
    }

    fn next_frame(&mut self, interrupt: &AtomicBool) -> io::Result<Frame> {
        while let Some(channel) = &self.channel {
            if interrupt.load(Relaxed) {
                return Err(ErrorKind::Interrupted.into());
            }
            match channel.responses.recv_timeout(INTERRUPT_INTERVAL) {
                Ok(frame) => return Ok(frame),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }

        let status = self.close().map(|status| format!(" ({status})"));
        Err(io::Error::other(format!(
            "the ADBC driver `{}` has stopped unexpectedly{}; {RETRY_HINT}",
            self.driver,
            status.unwrap_or_default()
        )))
    }

    fn invalid_result(&self) -> io::Error {
        let driver = &self.driver;
        io::Error::other(format!(
            "the ADBC driver `{driver}` has returned invalid Arrow data"
        ))
    }

    /// Waits until the host has stopped. Returns the exit status of a process.
    fn close(&mut self) -> Option<std::process::ExitStatus> {
        let HostChannel {
            requests,
            responses,
            host,
        } = self.channel.take()?;
        drop((requests, responses));

        match host {
            RunningHost::Process(mut child, _directory) => child.wait().ok(),
            RunningHost::Thread(thread) => {
                let _ = thread.join();
                None
            }
        }
    }
}

impl Drop for AdbcConnection {
    fn drop(&mut self) {
        self.close();
    }
}

impl HostChannel {
    fn to_thread() -> io::Result<Self> {
        let (input, requests) = io::pipe()?;
        let (responses, output) = io::pipe()?;

        let thread = std::thread::Builder::new().name("adbc-host".to_owned());
        let thread = thread.spawn(move || serve(input, output))?;
        Self::new(requests, responses, RunningHost::Thread(thread))
    }

    fn to_process(program: &Path) -> io::Result<Self> {
        let (input, requests) = io::pipe()?;
        let (responses, output) = io::pipe()?;
        let directory = tempfile::tempdir()?;

        let mut command = Command::new(program);
        command
            .arg(HOST_ARGUMENT)
            .current_dir(directory.path())
            .stdin(input)
            .stdout(output)
            // A crash report can contain rows and secrets.
            .stderr(Stdio::null());
        // Ctrl-C must not abort a commit. The process exits when its stdin closes.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);

        let host = RunningHost::Process(command.spawn()?, directory);
        Self::new(requests, responses, host)
    }

    /// Reads the responses in a thread of their own, so that waiting for one can be interrupted.
    fn new(
        requests: impl Write + Send + 'static,
        responses: impl Read + Send + 'static,
        host: RunningHost,
    ) -> io::Result<Self> {
        let (frames, received) = mpsc::sync_channel(1);
        let thread = std::thread::Builder::new().name("adbc-responses".to_owned());
        thread.spawn(move || {
            let mut input = BufReader::new(responses);
            while Frame::read(&mut input).is_ok_and(|frame| frames.send(frame).is_ok()) {}
        })?;

        Ok(Self {
            requests: Box::new(requests),
            responses: received,
            host,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use adbc_core::error::{Error, Status};

    #[test]
    fn an_error_hides_each_form_of_the_secret() {
        for form in [r#"a"b'c\"#, r#"a\"b'c\\"#, r#"a\"b\'c\\"#, "a%22b%27c%5C"] {
            let message = format!("cannot parse {form}");
            let error = Error::with_message_and_status(message, Status::InvalidArguments);
            let error = AdbcError::Driver(error.into()).without_secret(r#"a"b'c\"#);

            assert_eq!(error.to_string(), "cannot parse ***", "{form}");
        }
    }
}
