//! Keeps the executors running that the leader has assigned to this node, each in its own slice.
//!
//! An executor has the mounts, the hosts and the workload identity of its run. It gets the pipeline
//! and the keys from its driver.

use crate::agent::{Agent, is_transient};
use crate::error::LaunchError;
use crate::outcome::AttemptOutcome;
use crate::peers::PeerSockets;
use crate::run::{self, engine_memory, name};
use crate::slice::{Mount, PEER_HOST, SPILLS, Slice, peer_port};
use crate::usage;
use runi_api::v1::run::State;
use runi_api::v1::{DistributedRuns, ReportExecutorRequest, Resources, Run, SliceUsage, Start};
use runi_model::ir::Pipeline;
use runi_model::lock;
use std::collections::HashMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::AsyncReadExt;
use tokio::process::{Child, ChildStderr, ChildStdin};
use tokio::sync::watch;

/// The directory for the shuffle and spill files of all executors, in the agent's directory.
pub(crate) const WORK_DIRECTORY: &str = "executors";

/// How often an executor is restarted in a row.
const MAX_RESTARTS: u32 = 5;
/// An executor that has run for this long starts a new count of failures.
const STABLE_AFTER: Duration = Duration::from_secs(60);
/// An executor also fails when its driver does. The order to stop then arrives within this time.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// A working executor sends several heartbeats or attempts to join in each second. This is longer
/// than the driver waits for a heartbeat, and shorter than it waits for a replacement.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(45);
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const REPORT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The least memory for each concurrent task, in bytes.
const MIN_TASK_MEMORY: u64 = 64 << 20;
/// How much of the end of an executor's error output is kept, in bytes.
const MAX_ERROR: usize = 16 << 10;

#[derive(PartialEq, Eq, Hash)]
struct ExecutorId {
    run: String,
    attempt: u32,
    /// Starting at 1.
    number: usize,
}

/// The assigned executors, including those that have ended. One stops when its flag is set or
/// dropped.
#[derive(Default)]
pub(crate) struct AssignedExecutors(Mutex<HashMap<ExecutorId, watch::Sender<bool>>>);

impl AssignedExecutors {
    /// Starts the executors that are new in `order`, and stops those that are missing.
    pub(crate) fn update(&self, agent: &Arc<Agent>, order: &DistributedRuns) {
        let mut assigned = lock(&self.0);
        let mut before = std::mem::take(&mut *assigned);

        for start in &order.runs {
            let Some(run) = &start.run else { continue };
            for (number, executor) in (1..).zip(&run.executors) {
                if executor.agent != agent.options.name {
                    continue;
                }

                let id = ExecutorId {
                    run: run.id.clone(),
                    attempt: run.attempt,
                    number,
                };
                let stop = before.remove(&id).unwrap_or_else(|| {
                    let (stop, stopped) = watch::channel(false);
                    let executor = Executor {
                        agent: Arc::clone(agent),
                        start: start.clone(),
                        run: run.clone(),
                        number,
                        limits: executor.limits.unwrap_or_default(),
                        stopped,
                    };
                    tokio::spawn(executor.supervise());
                    stop
                });
                assigned.insert(id, stop);
            }
        }
    }

    pub(crate) fn stop_attempt(&self, run: &str, attempt: u32) {
        for (id, stop) in lock(&self.0).iter() {
            if id.run == run && id.attempt == attempt {
                stop.send_replace(true);
            }
        }
    }

    pub(crate) fn stop_all(&self) {
        for stop in lock(&self.0).values() {
            stop.send_replace(true);
        }
    }

    pub(crate) fn have_ended(&self) -> bool {
        lock(&self.0).values().all(watch::Sender::is_closed)
    }
}

/// One executor of an attempt, which may take several slices in turn.
struct Executor {
    agent: Arc<Agent>,
    start: Start,
    run: Run,
    number: usize,
    limits: Resources,
    stopped: watch::Receiver<bool>,
}

impl Executor {
    async fn supervise(self) {
        let archive = self.archive();
        let mut usage = SliceUsage::default();

        let fetched = tokio::select! {
            fetched = run::fetch(&self.agent, &self.run, &archive) => Some(fetched),
            () = self.until_stopped() => None,
        };
        let failure = match fetched {
            Some(Ok(pipelines)) => self.keep_running(&pipelines, &mut usage).await,
            Some(Err(error)) => Some(error.to_string()),
            None => None,
        };

        let _ = tokio::fs::remove_file(&archive).await;

        // The leader only moves an executor once it knows that this node has given up.
        let failure = failure.unwrap_or_default();
        while !self.report(failure.clone(), Some(usage.clone())).await {
            let pause = tokio::time::timeout(REPORT_RETRY_DELAY, self.until_stopped());
            if failure.is_empty() || pause.await.is_ok() {
                return;
            }
        }
    }

    /// Runs slices until the driver has finished or the executor is stopped. Returns the last
    /// failure if it gives up before.
    async fn keep_running(&self, pipelines: &[Pipeline], usage: &mut SliceUsage) -> Option<String> {
        let mut restarts = 0;
        loop {
            let started = Instant::now();
            let result = self.run_slice(pipelines, usage).await;
            let _ = tokio::fs::remove_dir_all(self.work_directory()).await;

            let failure = match result {
                Ok(outcome) if outcome.state == State::Failed => outcome.reason,
                Ok(_) => return None,
                Err(error) => error.to_string(),
            };
            if started.elapsed() >= STABLE_AFTER {
                restarts = 0;
            }

            let pause = tokio::time::timeout(RESTART_DELAY, self.until_stopped());
            if pause.await.is_ok() {
                return None;
            }
            if restarts == MAX_RESTARTS {
                return Some(failure);
            }
            restarts += 1;
            self.report(failure, None).await;
        }
    }

    /// Runs one slice until it exits, and adds what it has used to `total`.
    async fn run_slice(
        &self,
        pipelines: &[Pipeline],
        total: &mut SliceUsage,
    ) -> Result<AttemptOutcome, LaunchError> {
        let (agent, run): (&Agent, &Run) = (&self.agent, &self.run);
        let groups = agent.limits.create(&self.name(), &self.limits);
        let groups = groups.map_err(LaunchError::io("apply the executor's resource limits"))?;
        let relay = run::relay(agent, run, &self.start.hosts, &format!("n{}", self.number))?;
        let peers = PeerSockets::open(agent, run, self.number)?;

        let mut slice = self.slice(pipelines, relay.as_ref().map(|relay| relay.path.clone()))?;
        slice.groups.clone_from(&groups.paths);
        peers.attach(&mut slice);

        let (mut child, stdin) = run::spawn(agent, slice, Stdio::null()).await?;
        let stderr = child.stderr.take();
        let ((cpu, was_silent), last_error) =
            tokio::join!(self.wait(&mut child, stdin, &peers), last_error(stderr));
        let status = child.wait().await;
        let status = status.map_err(LaunchError::io("wait for the executor"))?;

        let used = usage::measure("", &groups.paths, cpu);
        total.cpu_ms += used.cpu_ms;
        total.throttled_ms += used.throttled_ms;
        total.peak_memory = total.peak_memory.max(used.peak_memory);

        if was_silent {
            let reason = "it has stopped responding".to_owned();
            return Ok(AttemptOutcome::failed(reason));
        }

        // The caller finds out whether the executor was stopped.
        let memory = self.limits.memory;
        Ok(AttemptOutcome::from_exit(
            status,
            "",
            &last_error,
            false,
            &groups,
            memory,
        ))
    }

    /// The slice of the run, with another command and a private work directory.
    fn slice(&self, pipelines: &[Pipeline], socket: Option<PathBuf>) -> Result<Slice, LaunchError> {
        let (agent, run): (&Agent, &Run) = (&self.agent, &self.run);
        let mut mount_plan = run::plan_mounts(agent, run, pipelines, &self.start)?;

        let directory = self.work_directory();
        runi_state::create_private_directory(&directory)
            .map_err(LaunchError::io(format!("create `{}`", directory.display())))?;
        mount_plan.mounts.push(Mount {
            writable: true,
            ..run::read_only_mount(&directory, SPILLS)
        });

        let (start, archive) = (self.start.clone(), self.archive());
        let mut slice = run::slice(
            agent,
            start,
            run,
            &archive,
            mount_plan,
            &self.limits,
            socket,
        );
        slice.arguments = self.command_line();
        Ok(slice)
    }

    fn command_line(&self) -> Vec<String> {
        let memory = engine_memory(&self.limits);
        let cores = self.limits.cpu_milli.div_ceil(1000);
        let slots = cores.min(memory / MIN_TASK_MEMORY).max(1);

        vec![
            "executor".to_owned(),
            format!("--join={PEER_HOST}:{}", peer_port(0)),
            format!("--advertise={PEER_HOST}:{}", peer_port(self.number)),
            format!("--cores={slots}"),
            format!("--memory={memory}"),
            format!("--work-dir={SPILLS}"),
        ]
    }

    /// Waits for the slice to exit. Returns its CPU time in milliseconds, and whether it was killed
    /// for its silence. An executor publishes nothing, so it gets no grace period.
    async fn wait(
        &self,
        child: &mut Child,
        stdin: ChildStdin,
        peers: &PeerSockets,
    ) -> (Option<u64>, bool) {
        let was_silent = tokio::select! {
            cpu = usage::wait_for_exit(child) => return (cpu, false),
            () = self.until_stopped() => false,
            () = peers.until_silent(silence_timeout()) => true,
        };

        drop(stdin);
        // A stopped process would not notice the closed stdin.
        #[cfg(unix)]
        run::signal(child, rustix::process::Signal::CONT);
        (usage::wait_for_exit(child).await, was_silent)
    }

    async fn until_stopped(&self) {
        let mut stopped = self.stopped.clone();
        let _ = stopped.wait_for(|is_stopped| *is_stopped).await;
    }

    /// Returns whether the leader has accepted or rejected the report.
    async fn report(&self, failure: String, usage: Option<SliceUsage>) -> bool {
        let request = ReportExecutorRequest {
            attempt: Some(run::attempt(&self.run)),
            number: self.number as u32,
            failure,
            usage,
        };
        let call = self
            .agent
            .call(async |client| client.report_executor(request).await);

        match tokio::time::timeout(REPORT_TIMEOUT, call).await {
            Ok(Ok(_)) => true,
            Ok(Err(error)) => {
                tracing::debug!(%error, run = self.run.id, "cannot report on an executor");
                !is_transient(&error)
            }
            Err(_) => false,
        }
    }

    /// The name of its files and cgroups.
    fn name(&self) -> String {
        format!("{}-executor-{}", name(&self.run), self.number)
    }

    fn archive(&self) -> PathBuf {
        let artifacts = self.agent.options.directory.join("artifacts");
        artifacts.join(format!("{}.tar", self.name()))
    }

    fn work_directory(&self) -> PathBuf {
        let parent = self.agent.options.directory.join(WORK_DIRECTORY);
        parent.join(self.name())
    }
}

/// Where a run stages its rows below the `staging` URL of its environment. Herds have disjoint
/// prefixes, so that a policy of the object store can confine each to its own. A staging area in the
/// data directory needs none, because a slice only has the state of its scenario.
pub(crate) fn staging_prefix(run: &Run) -> String {
    // Names can contain any character, and `a/b` must not lie inside `a`.
    let escape = |byte: u8| {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_') {
            char::from(byte).to_string()
        } else {
            format!("={byte:02X}")
        }
    };

    [&run.herd, &run.workspace, &run.environment]
        .map(|name| name.bytes().map(escape).collect::<String>())
        .join("/")
}

/// Debug builds let tests override the timeout, in seconds.
fn silence_timeout() -> Duration {
    let seconds = || {
        std::env::var("RUNI_TEST_EXECUTOR_SILENCE")
            .ok()?
            .parse()
            .ok()
    };
    let seconds = cfg!(debug_assertions).then(seconds).flatten();
    seconds.map_or(SILENCE_TIMEOUT, Duration::from_secs)
}

/// Reads the error output of a slice to its end, and returns the last error line.
async fn last_error(stderr: Option<ChildStderr>) -> String {
    let Some(mut stderr) = stderr else {
        return String::new();
    };

    let (mut tail, mut part) = (Vec::new(), [0; 4 << 10]);
    while let Ok(length @ 1..) = stderr.read(&mut part).await {
        tail.extend_from_slice(part.get(..length).unwrap_or_default());
        tail.drain(..tail.len().saturating_sub(MAX_ERROR));
    }

    let text = String::from_utf8_lossy(&tail);
    let error = text.lines().rfind(|line| line.starts_with("error"));
    error.unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_herd_stages_inside_the_prefix_of_another() {
        for (herd, expected) in [
            ("risk_eu-1", "risk_eu-1/shop/prod"),
            ("risk/eu", "risk=2Feu/shop/prod"),
            ("risk=2Feu", "risk=3D2Feu/shop/prod"),
            ("..", "=2E=2E/shop/prod"),
        ] {
            let run = Run {
                herd: herd.to_owned(),
                workspace: "shop".to_owned(),
                environment: "prod".to_owned(),
                ..Run::default()
            };
            assert_eq!(staging_prefix(&run), expected);
        }
    }
}
