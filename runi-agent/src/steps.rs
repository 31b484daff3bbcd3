//! The slices of steps with `@resources`.
//!
//! A step's slice has no data, network or secrets. Its stdout is a listening socket that only the
//! run's main slice can reach.

use crate::agent::Agent;
use crate::cgroups::SliceCgroups;
use crate::error::LaunchError;
use crate::mount_plan::spills;
use crate::outcome::AttemptOutcome;
use crate::run::{name, socket_path, spawn};
use crate::slice::{SPILLS, Slice};
use crate::usage;
use runi_api::v1::{Resources, Run, SliceUsage};
use runi_telemetry::EndCause;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, ChildStdin};

/// The maximum size of a slice's captured error output, in bytes.
const MAX_ERROR: u64 = 16 << 10;
/// How long a slice's parent process may take to notice that its child has exited.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The running slice of one step.
struct StepSlice {
    name: String,
    limits: Resources,
    socket: PathBuf,
    child: Child,
    /// The slice exits when this is closed.
    input: ChildStdin,
    groups: SliceCgroups,
}

impl StepSlice {
    /// `label` distinguishes the slices of a run.
    async fn start(
        agent: &Agent,
        run: &Run,
        label: &str,
        step: &str,
        limits: Resources,
    ) -> Result<Self, LaunchError> {
        let groups = agent
            .limits
            .create(&format!("{}-{label}", name(run)), &limits);
        let groups = groups.map_err(LaunchError::io(format!(
            "apply the resource limits of step `{step}`"
        )))?;

        let slice = Slice {
            root: SPILLS.into(),
            mounts: vec![spills(run, &agent.options.data)?],
            hidden: Vec::new(),
            drivers: Vec::new(),
            mount_point: agent.options.directory.join("root"),
            groups: groups.paths.clone(),
            hostname: run.scenario.chars().take(63).collect(),
            network: false,
            hosts: Vec::new(),
            peers: None,
            temporary: 1 << 20,
            files: BTreeMap::new(),
            arguments: Vec::new(),
            steps: BTreeMap::new(),
            secrets: BTreeMap::new(),
        };

        let socket = socket_path(agent, run, label);
        let listener =
            listen(&socket).map_err(LaunchError::io(format!("create `{}`", socket.display())))?;
        let (child, input) = spawn(agent, slice, listener)
            .await
            .inspect_err(|_| drop(std::fs::remove_file(&socket)))?;
        Ok(Self {
            name: step.to_owned(),
            limits,
            socket,
            child,
            input,
            groups,
        })
    }

    /// Why the slice exited. `None` if it is still running.
    async fn failure(&mut self) -> Option<(EndCause, String)> {
        let status = self.child.try_wait().ok()??;
        let mut printed = String::new();
        let _ = self
            .child
            .stderr
            .take()?
            .take(MAX_ERROR)
            .read_to_string(&mut printed)
            .await;
        let last_error = printed
            .lines()
            .rfind(|line| line.starts_with("error"))
            .unwrap_or(printed.trim());
        let end = AttemptOutcome::from_exit(
            status,
            "",
            last_error,
            false,
            &self.groups,
            self.limits.memory,
        );
        Some((end.cause, end.reason))
    }

    /// Stops the slice immediately. The future waits for its exit, cleans up, and returns its
    /// usage.
    fn stop(self) -> impl Future<Output = SliceUsage> {
        let Self {
            name,
            socket,
            mut child,
            input,
            groups,
            ..
        } = self;
        drop(input);
        // A stopped process would not notice the closed stdin.
        #[cfg(unix)]
        crate::run::signal(&child, rustix::process::Signal::CONT);
        async move {
            let used = usage::measure(&name, &groups.paths, usage::wait_for_exit(&mut child).await);
            let _ = child.wait().await;
            drop(groups);
            let _ = std::fs::remove_file(socket);
            used
        }
    }
}

/// The step slices of a run.
#[derive(Default)]
pub(crate) struct StepSlices {
    slices: Vec<StepSlice>,
}

impl StepSlices {
    /// Starts a slice for each step with its own limits. Call [`Self::stop`] even after an error.
    pub(crate) async fn start(&mut self, agent: &Agent, run: &Run) -> Result<(), LaunchError> {
        for (number, step) in run.steps.iter().enumerate() {
            self.slices.push(
                StepSlice::start(
                    agent,
                    run,
                    &number.to_string(),
                    &step.step,
                    step.limits.unwrap_or_default(),
                )
                .await?,
            );
        }
        Ok(())
    }

    /// The step, the socket and the limits of each slice.
    pub(crate) fn sockets(&self) -> impl Iterator<Item = (&String, &PathBuf, &Resources)> {
        self.slices
            .iter()
            .map(|step| (&step.name, &step.socket, &step.limits))
    }

    /// The run's limits that remain for its main slice.
    pub(crate) fn rest(&self, run: &Run) -> Resources {
        self.slices
            .iter()
            .fold(run.limits.unwrap_or_default(), |rest, step| Resources {
                cpu_milli: rest.cpu_milli.saturating_sub(step.limits.cpu_milli),
                memory: rest.memory.saturating_sub(step.limits.memory),
                io: rest.io.saturating_sub(step.limits.io),
            })
    }

    /// Why a step's slice exited early. `None` if all are still running.
    pub(crate) async fn lost(&mut self) -> Option<(EndCause, String)> {
        let start = tokio::time::Instant::now();
        while start.elapsed() < EXIT_TIMEOUT {
            for step in &mut self.slices {
                if let Some((cause, why)) = step.failure().await {
                    return Some((cause, format!("step `{}` failed: {why}", step.name)));
                }
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        None
    }

    /// Stops all slices and returns their usage.
    pub(crate) async fn stop(self) -> Vec<SliceUsage> {
        let slices: Vec<_> = self.slices.into_iter().map(StepSlice::stop).collect();
        let mut used = Vec::new();
        for stopped in slices {
            used.push(stopped.await);
        }
        used
    }
}

/// Binds the socket up front, so that the run can connect before the slice calls `accept`.
#[cfg(unix)]
fn listen(path: &Path) -> std::io::Result<Stdio> {
    let _ = std::fs::remove_file(path);
    Ok(std::os::fd::OwnedFd::from(std::os::unix::net::UnixListener::bind(path)?).into())
}

#[cfg(not(unix))]
fn listen(_: &Path) -> std::io::Result<Stdio> {
    Err(std::io::ErrorKind::Unsupported.into())
}
