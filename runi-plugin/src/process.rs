//! Plugins that run as subprocesses, with requests on stdin and responses on stdout.
//!
//! Each message is a JSON header line followed by `length` bytes. The process sends a handshake
//! when it is ready, and exits when stdin closes.

use crate::directory::PluginDirectory;
use crate::usage::ProcessTreeUsage;
use crate::{PluginFailure, PluginRequest, lock};
use runi_model::ir::Plugin;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

/// The environment variable with a comma-separated allowlist of subprocess plugins. A workspace
/// cannot set it.
pub const ALLOW_PLUGINS: &str = "RUNI_ALLOW_PLUGINS";

/// The inherited environment variables. Others may contain secrets.
const VARIABLES: [&str; 10] = [
    "PATH",
    "HOME",
    "LANG",
    "TMPDIR",
    "VIRTUAL_ENV",
    "CONDA_PREFIX",
    "SSL_CERT_FILE",
    "SYSTEMROOT",
    "TEMP",
    "USERPROFILE",
];
/// The protocol version.
const PROTOCOL: u32 = 1;
/// How often resource usage is checked against the limits.
const TICK: Duration = Duration::from_millis(10);
/// The maximum size of a header line and of the retained stderr, in bytes.
const MAX_TEXT: usize = 1 << 16;

/// The JSON line that starts a response.
#[derive(Deserialize)]
struct ResponseHeader {
    protocol: Option<u32>,
    #[serde(default)]
    length: u64,
    error: Option<String>,
    /// Where the plugin crashed. An `error` without it only rejects the input.
    failure: Option<String>,
}

/// `None` if the process has exited.
type ProcessResponse = Option<Result<Vec<u8>, PluginFailure>>;

/// A running plugin process, killed on drop.
#[derive(Debug)]
pub(crate) struct PluginProcess {
    child: Child,
    calls: Sender<Vec<u8>>,
    responses: Receiver<ProcessResponse>,
    /// The tail of stderr, and the thread that reads it.
    log: (Arc<Mutex<Vec<u8>>>, JoinHandle<()>),
    _directory: PluginDirectory,
}

impl PluginProcess {
    /// Starts the process in a copy of the plugin's files, so that it runs exactly what was hashed.
    pub(crate) fn start(plugin: &Plugin, command: &[String]) -> Result<Self, PluginFailure> {
        if !std::env::var(ALLOW_PLUGINS)
            .unwrap_or_default()
            .split(',')
            .any(|name| name.trim() == plugin.name)
        {
            return Err(PluginFailure::NotAllowed);
        }

        let mut process = Self::spawn(plugin, command).map_err(|error| {
            let program = command.first().map_or("", String::as_str);
            let next = if error.kind() == io::ErrorKind::NotFound {
                "; install it, or correct `command` in `Plugin.toml`"
            } else {
                ""
            };
            PluginFailure::CannotStart {
                why: format!("`{program}`: {error}{next}"),
            }
        })?;

        match process.response(plugin, Duration::MAX) {
            Ok(_) => Ok(process),
            Err(PluginFailure::Failed { how, message }) => Err(PluginFailure::CannotStart {
                why: format!("{how}: {message}"),
            }),
            Err(problem) => Err(problem),
        }
    }

    fn spawn(plugin: &Plugin, command: &[String]) -> io::Result<Self> {
        // Avoids `ETXTBSY`: a file cannot be executed while another thread's child has inherited it
        // open for writing.
        static STARTING: Mutex<()> = Mutex::new(());
        let _alone = lock(&STARTING);

        let directory = PluginDirectory::create()?;
        for (path, bytes) in plugin.files.0.iter() {
            directory.write(path, bytes)?;
        }

        let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let mut command = Command::new(if program.starts_with("./") {
            directory.path().join(program)
        } else {
            program.into()
        });
        command
            .args(arguments)
            .current_dir(directory.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command.env_clear().envs(
            VARIABLES
                .iter()
                .filter_map(|name| Some((name, std::env::var_os(name)?))),
        );
        // A separate process group survives Ctrl-C, so that a stream can finish its batch, and lets
        // `kill` reach the children.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);

        let mut child = command.spawn()?;
        let (Some(mut input), Some(output), Some(mut errors)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            return Err(io::ErrorKind::BrokenPipe.into());
        };

        let ((calls, waiting), (responder, responses)) = (channel::<Vec<u8>>(), channel());
        let memory = plugin.limits.memory;
        // Pipes can block forever, so worker threads do the I/O while the caller enforces the
        // limits.
        Builder::new().name("plugin".to_owned()).spawn(move || {
            let mut output = BufReader::new(output);
            let first = read_response(&mut output, memory, true);
            let others = waiting.iter().map(|call| {
                input
                    .write_all(&call)
                    .ok()
                    .and_then(|()| read_response(&mut output, memory, false))
            });
            let _ = std::iter::once(first)
                .chain(others)
                .try_for_each(|response| responder.send(response));
        })?;

        let log = Arc::<Mutex<Vec<u8>>>::default();
        let kept = Arc::clone(&log);
        let reader = Builder::new()
            .name("plugin log".to_owned())
            .spawn(move || {
                let mut buffer = [0; 4096];
                while let Ok(length @ 1..) = errors.read(&mut buffer) {
                    let mut kept = lock(&kept);
                    kept.extend(buffer.iter().take(length));
                    let extra = kept.len().saturating_sub(MAX_TEXT);
                    kept.drain(..extra);
                }
            })?;

        Ok(Self {
            child,
            calls,
            responses,
            log: (log, reader),
            _directory: directory,
        })
    }

    pub(crate) fn call(
        &mut self,
        plugin: &Plugin,
        call: PluginRequest<'_>,
    ) -> Result<Vec<u8>, PluginFailure> {
        let options: BTreeMap<_, _> = call.options.iter().cloned().collect();
        let head = json!({ "name": call.name, "options": options, "length": call.input.len() })
            .to_string();
        // Sending fails only if the thread has ended, and `response` reports that.
        let _ = self
            .calls
            .send([head.as_bytes(), b"\n", call.input].concat());
        self.response(plugin, Duration::from_nanos(call.fuel(plugin)))
    }

    /// Waits for the next response. `fuel` is the CPU time limit. It counts from the first tick,
    /// because measuring costs more than a cheap call.
    fn response(&mut self, plugin: &Plugin, fuel: Duration) -> Result<Vec<u8>, PluginFailure> {
        let (started, mut deadline) = (Instant::now(), None);
        loop {
            match self.responses.recv_timeout(TICK) {
                Ok(Some(response)) => return response,
                Ok(None) | Err(RecvTimeoutError::Disconnected) => return Err(self.exit_failure()),
                Err(RecvTimeoutError::Timeout) => {}
            }
            let usage = ProcessTreeUsage::of(self.child.id());
            let cpu_deadline = *deadline.get_or_insert(usage.cpu_time.saturating_add(fuel));
            if usage.memory > plugin.limits.memory {
                return Err(PluginFailure::Memory);
            }
            if usage.cpu_time > cpu_deadline {
                return Err(PluginFailure::Fuel);
            }
            if started.elapsed() > Duration::from_millis(plugin.limits.timeout.ms) {
                return Err(PluginFailure::Timeout);
            }
        }
    }

    /// Describes a process that closed a pipe, by its exit status and its last line of stderr.
    fn exit_failure(&mut self) -> PluginFailure {
        let (started, (log, reader)) = (Instant::now(), &self.log);
        while !reader.is_finished() && started.elapsed() < Duration::from_millis(500) {
            std::thread::sleep(TICK);
        }
        let log = String::from_utf8_lossy(&lock(log)).into_owned();
        let message = log
            .lines()
            .rfind(|line| !line.trim().is_empty())
            .unwrap_or_default()
            .to_owned();
        PluginFailure::Failed {
            how: self.kill().map_or_else(
                |error| error.to_string(),
                |status| format!("it has ended with {status}"),
            ),
            message,
        }
    }

    fn kill(&mut self) -> io::Result<std::process::ExitStatus> {
        #[cfg(unix)]
        let _ = rustix::process::kill_process_group(
            rustix::process::Pid::from_child(&self.child),
            rustix::process::Signal::KILL,
        );
        let _ = self.child.kill();
        self.child.wait()
    }
}

impl Drop for PluginProcess {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}

fn read_response(output: &mut impl BufRead, memory: u64, is_first: bool) -> ProcessResponse {
    let mut line = Vec::new();
    output
        .by_ref()
        .take(MAX_TEXT as u64)
        .read_until(b'\n', &mut line)
        .ok()
        .filter(|length| *length > 0)?;

    let Some(head) = serde_json::from_slice::<ResponseHeader>(&line)
        .ok()
        .filter(|head| !is_first || head.protocol == Some(PROTOCOL))
    else {
        let how = "its standard output is not a protocol message; print to standard error instead"
            .to_owned();
        return Some(Err(PluginFailure::Failed {
            how,
            message: String::from_utf8_lossy(&line).into_owned(),
        }));
    };

    Some(match head {
        ResponseHeader {
            failure: Some(how),
            error,
            ..
        } => Err(PluginFailure::Failed {
            how,
            message: error.unwrap_or_default(),
        }),
        ResponseHeader {
            error: Some(message),
            ..
        } => Err(PluginFailure::Rejected { message }),
        ResponseHeader { length, .. } if length > memory => Err(PluginFailure::Memory),
        ResponseHeader { length, .. } => {
            // The declared length is untrusted.
            let mut bytes = Vec::with_capacity(usize::try_from(length.min(4 << 20)).ok()?);
            output
                .take(length)
                .read_to_end(&mut bytes)
                .ok()
                .filter(|read| *read as u64 == length)?;
            Ok(bytes)
        }
    })
}
