//! The slices of steps with `@resources`.
//!
//! Such a slice has no data, no network and no secret. Its standard output is a socket on which it accepts connections, and only the slice of
//! its run sees the file of this socket.

use crate::agent::Agent;
use crate::end::End;
use crate::limits::Groups;
use crate::run::{name, socket_path, spawn};
use crate::slice::{Mount, SPILLS, Slice};
use crate::usage;
use runi_api::v1::{Resources, Run, SliceUsage};
use runi_telemetry::Cause;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, ChildStdin};

/// The maximum length of what a slice prints, in bytes. It only prints why it has to end.
const MAX_ERROR: u64 = 16 << 10;
/// How long the outer process of a slice may take to notice that the inner one has ended.
const NOTICE: Duration = Duration::from_secs(10);

pub(crate) struct Step {
    pub name: String,
    pub limits: Resources,
    pub socket: PathBuf,
    child: Child,
    /// The slice ends when this is closed.
    input: ChildStdin,
    groups: Groups,
}

#[derive(Default)]
pub(crate) struct Steps(pub Vec<Step>);

impl Steps {
    /// `spills` is a directory for their temporary files. Call [`Self::stop`] also after an error.
    pub(crate) async fn start(&mut self, agent: &Agent, run: &Run, spills: &Mount) -> Result<(), String> {
        for (number, step) in run.steps.iter().enumerate() {
            let limits = step.limits.unwrap_or_default();
            let groups = agent.limits.create(&format!("{}-{number}", name(run)), &limits);
            let groups = groups.map_err(|error| format!("cannot limit the step `{}`: {error}", step.step))?;
            let slice = Slice {
                root: SPILLS.into(),
                mounts: vec![spills.clone()],
                mount_point: agent.options.directory.join("root"),
                groups: groups.paths.clone(),
                hostname: run.scenario.chars().take(63).collect(),
                network: false,
                hosts: Vec::new(),
                temporary: 1 << 20,
                files: BTreeMap::new(),
                arguments: Vec::new(),
                steps: BTreeMap::new(),
                secrets: BTreeMap::new(),
            };
            let socket = socket_path(agent, run, &number.to_string());
            let listener = listen(&socket).map_err(|error| format!("cannot create `{}`: {error}", socket.display()))?;
            let (child, input) = spawn(agent, slice, listener).await.inspect_err(|_| drop(std::fs::remove_file(&socket)))?;
            self.0.push(Step { name: step.step.clone(), limits, socket, child, input, groups });
        }
        Ok(())
    }

    /// What is left of the limits of a run for its own slice.
    pub(crate) fn rest(&self, all: Resources) -> Resources {
        self.0.iter().fold(all, |rest, step| Resources {
            cpu_milli: rest.cpu_milli.saturating_sub(step.limits.cpu_milli),
            memory: rest.memory.saturating_sub(step.limits.memory),
            io: rest.io.saturating_sub(step.limits.io),
        })
    }

    /// Why the slice of a step has ended early. `None` if all are still there.
    pub(crate) async fn lost(&mut self) -> Option<(Cause, String)> {
        let start = tokio::time::Instant::now();
        while start.elapsed() < NOTICE {
            for step in &mut self.0 {
                let Ok(Some(status)) = step.child.try_wait() else { continue };
                let mut printed = String::new();
                let _ = step.child.stderr.take()?.take(MAX_ERROR).read_to_string(&mut printed).await;
                let last_error = printed.lines().rfind(|line| line.starts_with("error")).unwrap_or(printed.trim());
                let end = End::of(status, "", last_error, false, &step.groups, step.limits.memory);
                return Some((end.cause, format!("its step `{}` has failed: {}", step.name, end.reason)));
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        None
    }

    /// Ends all slices, and removes what they had. Returns what they have used.
    pub(crate) async fn stop(self) -> Vec<SliceUsage> {
        let close = |Step { name, socket, child, input, groups, .. }| {
            drop(input);
            // A paused process would not notice it.
            #[cfg(unix)]
            crate::run::signal(&child, rustix::process::Signal::CONT);
            (name, socket, child, groups)
        };
        let mut used = Vec::new();
        for (name, socket, mut child, groups) in self.0.into_iter().map(close).collect::<Vec<_>>() {
            used.push(usage::measure(&name, &groups, usage::ended(&mut child).await));
            let _ = child.wait().await;
            drop(groups);
            let _ = std::fs::remove_file(socket);
        }
        used
    }
}

/// The run can connect at once, also before the slice accepts connections.
#[cfg(unix)]
fn listen(path: &Path) -> std::io::Result<Stdio> {
    let _ = std::fs::remove_file(path);
    Ok(std::os::fd::OwnedFd::from(std::os::unix::net::UnixListener::bind(path)?).into())
}

#[cfg(not(unix))]
fn listen(_: &Path) -> std::io::Result<Stdio> {
    Err(std::io::ErrorKind::Unsupported.into())
}
