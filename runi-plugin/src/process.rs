//! Plugins that are programs. They get calls on their standard input, and answer on their standard output.
//!
//! Each message is a line of JSON, which is followed by as many bytes as its `length` says. The program sends the first message when it is
//! ready, and ends when its input does.

use crate::directory::Directory;
use crate::usage::Usage;
use crate::{Call, Problem, lock};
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

/// The variable with the names of the plugins whose programs may start, separated by commas. A workspace cannot set it.
pub const ALLOW_PLUGINS: &str = "RUNI_ALLOW_PLUGINS";

/// The variables that a program gets. Others may contain secrets.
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
/// The version of the messages.
const PROTOCOL: u32 = 1;
/// How often the limits are compared with what a program has used.
const TICK: Duration = Duration::from_millis(10);
/// The maximum length of the line of a message, and of what is kept of the standard error, in bytes.
const MAX_TEXT: usize = 1 << 16;

/// The line of a message of the program.
#[derive(Deserialize)]
struct Head {
    protocol: Option<u32>,
    #[serde(default)]
    length: u64,
    error: Option<String>,
    /// Where the program has failed. An `error` without this only refuses the input.
    failure: Option<String>,
}

/// `None` if the program has ended.
type Answer = Option<Result<Vec<u8>, Problem>>;

/// A program that is ready for a call. Dropping it kills it.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    calls: Sender<Vec<u8>>,
    answers: Receiver<Answer>,
    /// The end of its standard error, and the thread that reads it.
    log: (Arc<Mutex<Vec<u8>>>, JoinHandle<()>),
    _directory: Directory,
}

impl Process {
    /// Starts the program in a copy of the files of the plugin. So it runs exactly what was hashed, also from an artifact.
    pub(crate) fn start(plugin: &Plugin, command: &[String]) -> Result<Self, Problem> {
        if !std::env::var(ALLOW_PLUGINS)
            .unwrap_or_default()
            .split(',')
            .any(|name| name.trim() == plugin.name)
        {
            return Err(Problem::NotAllowed);
        }
        let mut process = Self::spawn(plugin, command).map_err(|error| {
            let program = command.first().map_or("", String::as_str);
            let next = if error.kind() == io::ErrorKind::NotFound {
                "; install it, or correct `command` in `Plugin.toml`"
            } else {
                ""
            };
            Problem::CannotStart {
                why: format!("`{program}`: {error}{next}"),
            }
        })?;
        match process.answer(plugin, Duration::MAX) {
            Ok(_) => Ok(process),
            Err(Problem::Failed { how, said }) => Err(Problem::CannotStart {
                why: format!("{how}: {said}"),
            }),
            Err(problem) => Err(problem),
        }
    }

    fn spawn(plugin: &Plugin, command: &[String]) -> io::Result<Self> {
        // A program cannot start while the child of another thread has inherited its open file.
        static STARTING: Mutex<()> = Mutex::new(());
        let _alone = lock(&STARTING);
        let directory = Directory::create()?;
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
        // Ctrl-C lets a stream complete its batch, for which it needs the program. The group also has the children of the program.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let mut child = command.spawn()?;
        let (Some(mut input), Some(output), Some(mut errors)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            return Err(io::ErrorKind::BrokenPipe.into());
        };
        let ((calls, waiting), (answered, answers)) = (channel::<Vec<u8>>(), channel());
        let memory = plugin.limits.memory;
        // A pipe can block forever, so other threads use them, and the caller watches the limits.
        Builder::new().name("plugin".to_owned()).spawn(move || {
            let mut output = BufReader::new(output);
            let first = read_answer(&mut output, memory, true);
            let others = waiting.iter().map(|call| {
                input
                    .write_all(&call)
                    .ok()
                    .and_then(|()| read_answer(&mut output, memory, false))
            });
            let _ = std::iter::once(first)
                .chain(others)
                .try_for_each(|answer| answered.send(answer));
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
            answers,
            log: (log, reader),
            _directory: directory,
        })
    }

    pub(crate) fn call(&mut self, plugin: &Plugin, call: Call<'_>) -> Result<Vec<u8>, Problem> {
        let options: BTreeMap<_, _> = call.options.iter().cloned().collect();
        let head = json!({ "name": call.name, "options": options, "length": call.input.len() })
            .to_string();
        // Sending fails only if the thread has ended, and `answer` reports that.
        let _ = self
            .calls
            .send([head.as_bytes(), b"\n", call.input].concat());
        self.answer(plugin, Duration::from_nanos(call.fuel(plugin)))
    }

    /// Waits for the next message. `fuel` is the time that the program may spend on processors. It counts from the first tick, because
    /// measuring takes longer than a cheap call.
    fn answer(&mut self, plugin: &Plugin, fuel: Duration) -> Result<Vec<u8>, Problem> {
        let (started, mut deadline) = (Instant::now(), None);
        loop {
            match self.answers.recv_timeout(TICK) {
                Ok(Some(answer)) => return answer,
                Ok(None) | Err(RecvTimeoutError::Disconnected) => return Err(self.ended()),
                Err(RecvTimeoutError::Timeout) => {}
            }
            let usage = Usage::of(self.child.id());
            match *deadline.get_or_insert(usage.processor.saturating_add(fuel)) {
                _ if usage.memory > plugin.limits.memory => return Err(Problem::Memory),
                deadline if usage.processor > deadline => return Err(Problem::Fuel),
                _ if started.elapsed() > Duration::from_millis(plugin.limits.timeout.ms) => {
                    return Err(Problem::Timeout);
                }
                _ => {}
            }
        }
    }

    /// Describes a program that has closed a pipe, by its status and by the last line of its standard error.
    fn ended(&mut self) -> Problem {
        let (started, (log, reader)) = (Instant::now(), &self.log);
        while !reader.is_finished() && started.elapsed() < Duration::from_millis(500) {
            std::thread::sleep(TICK);
        }
        let log = String::from_utf8_lossy(&lock(log)).into_owned();
        let said = log
            .lines()
            .rfind(|line| !line.trim().is_empty())
            .unwrap_or_default()
            .to_owned();
        Problem::Failed {
            how: self.kill().map_or_else(
                |error| error.to_string(),
                |status| format!("it has ended with {status}"),
            ),
            said,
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

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}

fn read_answer(output: &mut impl BufRead, memory: u64, is_first: bool) -> Answer {
    let mut line = Vec::new();
    output
        .by_ref()
        .take(MAX_TEXT as u64)
        .read_until(b'\n', &mut line)
        .ok()
        .filter(|length| *length > 0)?;
    let Some(head) = serde_json::from_slice::<Head>(&line)
        .ok()
        .filter(|head| !is_first || head.protocol == Some(PROTOCOL))
    else {
        let how =
            "its standard output has something else than a message; let it print to standard error"
                .to_owned();
        return Some(Err(Problem::Failed {
            how,
            said: String::from_utf8_lossy(&line).into_owned(),
        }));
    };
    Some(match head {
        Head {
            failure: Some(how),
            error,
            ..
        } => Err(Problem::Failed {
            how,
            said: error.unwrap_or_default(),
        }),
        Head {
            error: Some(said), ..
        } => Err(Problem::Refused { said }),
        Head { length, .. } if length > memory => Err(Problem::Memory),
        Head { length, .. } => {
            // The program may name more bytes than it sends.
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
