//! The slices of steps with `@resources`.
//!
//! Such a slice has no data, no network and no secret. Its standard output is a socket on which it accepts connections, and only the slice of
//! its run sees the file of this socket. If the slice is an executor on another machine, the two agents pass these connections on.

use crate::agent::Agent;
use crate::end::End;
use crate::executors::Remote;
use crate::limits::Groups;
use crate::places::spills;
use crate::run::{name, socket_path, spawn};
use crate::slice::{SPILLS, Slice};
use crate::usage;
use runi_api::v1::{Peer, Resources, Run, SliceUsage};
use runi_telemetry::Cause;
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, ChildStdin};

/// The maximum length of what a slice prints, in bytes. It only prints why it has to end.
const MAX_ERROR: u64 = 16 << 10;
/// How long the outer process of a slice may take to notice that the inner one has ended.
const NOTICE: Duration = Duration::from_secs(10);

/// A slice on this machine.
pub(crate) struct Step {
    name: String,
    limits: Resources,
    pub socket: PathBuf,
    child: Child,
    /// The slice ends when this is closed.
    input: ChildStdin,
    groups: Groups,
}

/// Why a run has lost the slice of a step.
#[derive(Clone)]
pub(crate) struct Loss {
    pub reason: String,
    /// [`Cause::Lost`] if the agent of the slice is lost. Then the step has done nothing wrong.
    pub cause: Cause,
    /// The other agent that had the slice, if it is known.
    pub agent: Option<String>,
}

impl Step {
    /// `label` tells the slices of a run apart.
    pub(crate) async fn start(
        agent: &Agent,
        run: &Run,
        label: &str,
        step: &str,
        limits: Resources,
    ) -> Result<Self, String> {
        let groups = agent
            .limits
            .create(&format!("{}-{label}", name(run)), &limits);
        let groups = groups.map_err(|error| format!("cannot limit the step `{step}`: {error}"))?;
        let slice = Slice {
            root: SPILLS.into(),
            mounts: vec![spills(run, &agent.options.data)?],
            mount_point: agent.options.directory.join("root"),
            groups: groups.paths.clone(),
            hostname: run.scenario.chars().take(63).collect(),
            network: false,
            hosts: Vec::new(),
            temporary: 1 << 20,
            files: BTreeMap::new(),
            arguments: Vec::new(),
            steps: BTreeMap::new(),
            written: Vec::new(),
            secrets: BTreeMap::new(),
        };
        let socket = socket_path(agent, run, label);
        let listener = listen(&socket)
            .map_err(|error| format!("cannot create `{}`: {error}", socket.display()))?;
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

    /// Waits until the slice ends by itself.
    pub(crate) async fn wait(&mut self) {
        let _ = self.child.wait().await;
    }

    /// Why it has ended. `None` if it is still there.
    pub(crate) async fn failure(&mut self) -> Option<(Cause, String)> {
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
        let end = End::of(
            status,
            "",
            last_error,
            false,
            &self.groups,
            self.limits.memory,
        );
        Some((end.cause, end.reason))
    }

    /// Ends the slice at once. The result waits for this, removes what it had, and says what it has used.
    pub(crate) fn stop(self) -> impl Future<Output = SliceUsage> {
        let Self {
            name,
            socket,
            mut child,
            input,
            groups,
            ..
        } = self;
        drop(input);
        // A paused process would not notice it.
        #[cfg(unix)]
        crate::run::signal(&child, rustix::process::Signal::CONT);
        async move {
            let used = usage::measure(&name, &groups.paths, usage::ended(&mut child).await);
            let _ = child.wait().await;
            drop(groups);
            let _ = std::fs::remove_file(socket);
            used
        }
    }
}

/// The slices of the steps of a run.
#[derive(Default)]
pub(crate) struct Steps {
    here: Vec<Step>,
    elsewhere: Vec<Remote>,
}

impl Steps {
    /// Call [`Self::stop`] also after an error.
    pub(crate) async fn start(
        &mut self,
        agent: &Arc<Agent>,
        run: &Run,
        peers: &HashMap<String, Peer>,
    ) -> Result<(), String> {
        for (number, step) in run.steps.iter().enumerate() {
            self.here.push(
                Step::start(
                    agent,
                    run,
                    &number.to_string(),
                    &step.step,
                    step.limits.unwrap_or_default(),
                )
                .await?,
            );
        }
        for (number, executor) in (0..).zip(&run.executors) {
            let (label, limits) = (executor_label(number), executor.limits.unwrap_or_default());
            match peers.get(&executor.agent) {
                Some(peer) => self
                    .elsewhere
                    .push(Remote::start(agent, run, number, executor, peer)?),
                None => self
                    .here
                    .push(Step::start(agent, run, &label, &executor.step, limits).await?),
            }
        }
        Ok(())
    }

    /// The step, the socket and the limits of each slice.
    pub(crate) fn sockets(&self) -> impl Iterator<Item = (&String, &PathBuf, &Resources)> {
        let here = self
            .here
            .iter()
            .map(|step| (&step.name, &step.socket, &step.limits));
        here.chain(
            self.elsewhere
                .iter()
                .map(|remote| (&remote.step, &remote.socket, &remote.limits)),
        )
    }

    /// What is left of the limits of a run for its own slice. Executors are not a part of them.
    pub(crate) fn rest(&self, run: &Run) -> Resources {
        self.here
            .iter()
            .take(run.steps.len())
            .fold(run.limits.unwrap_or_default(), |rest, step| Resources {
                cpu_milli: rest.cpu_milli.saturating_sub(step.limits.cpu_milli),
                memory: rest.memory.saturating_sub(step.limits.memory),
                io: rest.io.saturating_sub(step.limits.io),
            })
    }

    /// Why the slice of a step has ended early. `None` if all are still there, and the network cannot be the cause.
    pub(crate) async fn lost(&mut self) -> Option<Loss> {
        let start = tokio::time::Instant::now();
        while start.elapsed() < NOTICE {
            for step in &mut self.here {
                if let Some((cause, why)) = step.failure().await {
                    return Some(Loss {
                        reason: format!("its step `{}` has failed: {why}", step.name),
                        cause,
                        agent: None,
                    });
                }
            }
            if let Some(loss) = self.elsewhere.iter().find_map(Remote::loss) {
                return Some(loss);
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        // A firewall can reset a connection with rows, and leave the one that holds the executor.
        let reason = "a connection to an executor on another agent is broken".to_owned();
        (!self.elsewhere.is_empty()).then_some(Loss {
            reason,
            cause: Cause::Lost,
            agent: None,
        })
    }

    /// Ends all slices, and removes what they had. Returns what they have used, except for those on lost agents.
    pub(crate) async fn stop(self) -> Vec<SliceUsage> {
        let here: Vec<_> = self.here.into_iter().map(Step::stop).collect();
        let elsewhere: Vec<_> = self.elsewhere.into_iter().map(Remote::stop).collect();
        let mut used = Vec::new();
        for stopped in here {
            used.push(stopped.await);
        }
        for stopped in elsewhere {
            used.extend(stopped.await);
        }
        used
    }
}

pub(crate) fn executor_label(number: u32) -> String {
    format!("x{number}")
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
