//! Starts the executors of `runi run --executors N` as child processes, and replaces those that
//! exit or freeze.
//!
//! They need no signal when the driver is killed: an executor exits once its connection is closed.

use super::{build, default_slots, token};
use crate::cli::values::MIN_MEMORY;
use crate::error::CommandError;
use runi_engine::run::{ExecutorInfo, ExecutorPool, JoinToken, RunOptions};
use runi_io::temp::TempDirectory;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Where the driver and its local executors listen.
pub(super) const ADDRESS: &str = "127.0.0.1:0";

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A machine may start this many executors, or one per core if that is more.
const MIN_COUNT_LIMIT: usize = 16;

/// How often an executor is replaced in a row. A faulty task can crash ten processes before the driver
/// blames it, five beside other jobs and five alone, and the other jobs still need one afterwards.
const MAX_RESTARTS: usize = 10;

/// The exit of an executor that has lived this long does not count as one in a row.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// Dropping it kills and reaps the processes, and removes their files.
pub(super) struct LocalExecutors {
    /// The thread ends when the sender is dropped.
    supervisor: Option<(Sender<()>, JoinHandle<Vec<SupervisedExecutor>>)>,
    /// Empty until the thread has handed them over.
    executors: Vec<SupervisedExecutor>,
    _directory: TempDirectory,
}

impl LocalExecutors {
    /// Keeps `count` executors running from the time that a run needs `pool`. They share the memory
    /// limit of `run`.
    ///
    /// # Errors
    /// If they are too many for this machine, their directory cannot be created, or a thread cannot
    /// be started.
    pub(super) fn start(
        pool: &Arc<ExecutorPool>,
        count: usize,
        driver: SocketAddr,
        token: JoinToken,
        run: &RunOptions,
    ) -> Result<Self, CommandError> {
        check_count(count)?;

        let directory = TempDirectory::create(&run.root)?;
        let memory = (run.memory_limit / count).max(MIN_MEMORY);
        let supervisor = Supervisor {
            pool: Arc::clone(pool),
            interrupt: Arc::clone(&run.interrupt),
            program: build::program()?,
            driver,
            token,
            slots: default_slots(count, memory),
            memory,
            directory: directory.path().to_owned(),
        };

        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::Builder::new()
            .name("executors".to_owned())
            .spawn(move || supervisor.run(count, &stopped))
            .map_err(|error| {
                CommandError::environment(format!("cannot start a thread: {error}"))
            })?;

        Ok(Self {
            supervisor: Some((stop, thread)),
            executors: Vec::new(),
            _directory: directory,
        })
    }

    /// From now on, executors that exit are not replaced.
    pub(super) fn stop_replacing(&mut self) {
        if let Some((stop, thread)) = self.supervisor.take() {
            drop(stop);
            self.executors = thread.join().unwrap_or_default();
        }
    }
}

/// A number that was meant for other machines would overload this one until no executor can join.
fn check_count(count: usize) -> Result<(), CommandError> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let limit = cores.max(MIN_COUNT_LIMIT);
    if count <= limit {
        return Ok(());
    }

    let message = format!("cannot start {count} executors on this machine: the limit is {limit}");
    Err(CommandError::usage(message)
        .hint("lower `--executors`, or add `--listen HOST:PORT` to use other machines"))
}

impl Drop for LocalExecutors {
    fn drop(&mut self) {
        self.stop_replacing();
        // The processes must have ended before their directory is removed.
        self.executors.clear();
    }
}

struct Supervisor {
    pool: Arc<ExecutorPool>,
    interrupt: Arc<AtomicBool>,
    program: PathBuf,
    driver: SocketAddr,
    token: JoinToken,
    /// For each executor.
    slots: usize,
    /// For each executor, in bytes.
    memory: usize,
    directory: PathBuf,
}

/// One of the executors that should be running.
#[derive(Default)]
struct SupervisedExecutor {
    process: Option<ExecutorProcess>,
    /// The number of its processes that have ended in a row.
    failures: usize,
    /// Why it is no longer replaced.
    final_failure: Option<String>,
}

impl SupervisedExecutor {
    fn record_failure(&mut self, cause: &str) {
        self.failures += 1;
        if self.failures <= MAX_RESTARTS {
            tracing::warn!("replacing a local executor ({cause})");
            return;
        }

        let failures = self.failures;
        let reason = format!("a local executor has failed {failures} times in a row ({cause})");
        tracing::warn!("{reason}, and is not replaced again");
        self.final_failure = Some(reason);
    }
}

impl Supervisor {
    fn run(self, count: usize, stopped: &Receiver<()>) -> Vec<SupervisedExecutor> {
        let mut executors: Vec<SupervisedExecutor> =
            (0..count).map(|_| SupervisedExecutor::default()).collect();

        while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if !self.pool.was_needed() || self.interrupt.load(Relaxed) {
                continue;
            }

            let members = self.pool.executors();
            for executor in &mut executors {
                if executor.final_failure.is_none() {
                    self.keep_running(executor, &members);
                }
            }

            if let Some(reason) = self.reason_to_stop_waiting(&executors) {
                self.pool.stop_waiting(reason.to_owned());
            }
        }
        executors
    }

    /// The first run needs all executors, but afterwards any one of them is enough.
    fn reason_to_stop_waiting<'a>(&self, executors: &'a [SupervisedExecutor]) -> Option<&'a str> {
        let mut failures = executors.iter().map(|it| it.final_failure.as_deref());
        let has_survivor = failures.clone().any(|failure| failure.is_none());
        if has_survivor && self.pool.was_complete() {
            return None;
        }
        failures.find_map(|failure| failure)
    }

    fn keep_running(&self, executor: &mut SupervisedExecutor, members: &[ExecutorInfo]) {
        if let Some(mut process) = executor.process.take() {
            if process.is_working(members) {
                executor.process = Some(process);
                return;
            }

            if process.started.elapsed() >= STABLE_AFTER {
                executor.failures = 0;
            }
            executor.record_failure(&process.end());
            return;
        }

        match ExecutorProcess::start(self.command(), &self.token) {
            Ok(process) => executor.process = Some(process),
            Err(error) => executor.record_failure(&format!("it could not start: {error}")),
        }
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command
            .args(["executor", "--local", "--quiet", "--color=never"])
            .arg(format!("--join={}", self.driver))
            // The driver is listening already, so a refused connection means that it is gone.
            .arg("--join-timeout=0s")
            .arg(format!("--token-file={}", token::STDIN))
            .arg(format!("--listen={ADDRESS}"))
            .arg(format!("--cores={}", self.slots))
            .arg(format!("--memory={}", self.memory))
            .arg("--work-dir")
            .arg(&self.directory)
            .env_remove(token::VARIABLE);

        // Ctrl-C must only reach the driver, which would otherwise report its executors as lost.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        command
    }
}

/// A child process. Dropping it kills and reaps it.
struct ExecutorProcess {
    child: Child,
    started: Instant,
    has_joined: bool,
    /// Reads stderr until the process has ended.
    error: Option<JoinHandle<Option<String>>>,
}

impl ExecutorProcess {
    fn start(mut command: Command, token: &JoinToken) -> io::Result<Self> {
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let mut process = Self {
            child: command.spawn()?,
            started: Instant::now(),
            has_joined: false,
            error: None,
        };

        if let Some(stderr) = process.child.stderr.take() {
            let reader = std::thread::Builder::new().name("executor-stderr".to_owned());
            process.error = Some(reader.spawn(move || last_error(stderr))?);
        }
        if let Some(mut stdin) = process.child.stdin.take() {
            // This only fails if the process has exited, and its error says more.
            let _ = stdin.write_all(token.expose().as_bytes());
        }
        Ok(process)
    }

    /// Whether it is running, and the driver has not declared it lost.
    fn is_working(&mut self, members: &[ExecutorInfo]) -> bool {
        let id = self.child.id();
        let is_member = members.iter().any(|member| member.process_id == id);
        self.has_joined |= is_member;

        matches!(self.child.try_wait(), Ok(None)) && is_member == self.has_joined
    }

    /// Kills the process unless it has exited, and returns its error message or its exit status.
    fn end(mut self) -> String {
        let _ = self.child.kill();
        let status = match self.child.wait() {
            Ok(status) => status.to_string(),
            Err(error) => return error.to_string(),
        };

        let error = self.error.take().and_then(|reader| reader.join().ok());
        error.flatten().unwrap_or(status)
    }
}

impl Drop for ExecutorProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The last error message in `stderr`. Other lines are dropped, because a panic may quote a value.
fn last_error(stderr: impl Read) -> Option<String> {
    let lines = BufReader::new(stderr).split(b'\n').map_while(Result::ok);
    let errors = lines.filter(|line| line.starts_with(b"error[") || line.starts_with(b"error: "));
    let line = errors.last()?;
    Some(String::from_utf8_lossy(&line).into_owned())
}
