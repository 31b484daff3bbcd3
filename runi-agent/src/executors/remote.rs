//! The side of the run: holds an executor on another agent, and passes the connections of the run on to it.

use super::sockets::{Listener, listen};
use super::{ExecutorId, Hello, Link, Sign, beat, bridge, in_time, receive, send};
use crate::agent::Agent;
use crate::run::socket_path;
use crate::steps::{Loss, executor_label};
use runi_api::v1::{Executor, Peer, Resources, Run, SliceUsage};
use runi_telemetry::Cause;
use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use tokio::io::{AsyncRead, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};

/// An executor on another agent. For the run, it is a socket like that of any step.
pub(crate) struct Remote {
    pub step: String,
    pub limits: Resources,
    pub socket: PathBuf,
    loss: Arc<OnceLock<Loss>>,
    /// The executor ends when this is dropped.
    needed: oneshot::Sender<()>,
    holding: JoinHandle<Option<SliceUsage>>,
}

struct Holder {
    agent: Arc<Agent>,
    peer: Peer,
    executor: ExecutorId,
}

impl Remote {
    /// The run can connect at once. Its connections wait until the executor is there.
    pub(crate) fn start(agent: &Arc<Agent>, run: &Run, number: u32, executor: &Executor, peer: &Peer) -> Result<Self, String> {
        let socket = socket_path(agent, run, &executor_label(number));
        let listener = listen(&socket).map_err(|error| format!("cannot create `{}`: {error}", socket.display()))?;
        let id = ExecutorId { run: run.id.clone(), attempt: run.attempt, number };
        let holder = Arc::new(Holder { agent: Arc::clone(agent), peer: peer.clone(), executor: id });
        let ((needed, not_needed), loss) = (oneshot::channel(), Arc::new(OnceLock::new()));
        let (Executor { step, agent: host, .. }, found) = (executor.clone(), Arc::clone(&loss));
        let holding = tokio::spawn(async move {
            let mut used = None;
            let held = holder.hold(listener, not_needed, &mut used).await;
            let used = used.map(|used| SliceUsage { step: step.clone(), ..used });
            let (reason, cause) = match held {
                Ok(None) => return used,
                Ok(Some(why)) => (format!("an executor of its step `{step}` has failed on `{host}`: {why}"), Cause::Error),
                Err(error) => {
                    let why = if error.kind() == io::ErrorKind::UnexpectedEof {
                        "the connection is closed".to_owned()
                    } else {
                        error.to_string()
                    };
                    (
                        format!("the agent `{host}` with an executor of its step `{step}` is lost ({}: {why})", holder.peer.address),
                        Cause::Lost,
                    )
                }
            };
            let _ = found.set(Loss { reason, cause, agent: Some(host) });
            used
        });
        Ok(Self { step: executor.step.clone(), limits: executor.limits.unwrap_or_default(), socket, loss, needed, holding })
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        self.loss.get().cloned()
    }

    /// Ends the executor at once. The result waits until its agent has removed it, or is lost, and says what it has used.
    pub(crate) fn stop(self) -> impl Future<Output = Option<SliceUsage>> {
        let Self { socket, needed, holding, .. } = self;
        drop(needed);
        async move {
            let used = holding.await.ok().flatten();
            let _ = std::fs::remove_file(socket);
            used
        }
    }
}

impl Holder {
    /// Returns why the executor has failed, if it has. An error says why its agent is lost. All connections of the run end with it.
    async fn hold(
        self: &Arc<Self>,
        listener: Listener,
        mut not_needed: oneshot::Receiver<()>,
        used: &mut Option<SliceUsage>,
    ) -> io::Result<Option<String>> {
        let hello = Hello::Hold { executor: self.executor.clone(), version: env!("CARGO_PKG_VERSION").to_owned() };
        let starting = async {
            let mut link = self.call(&hello).await?;
            let first: Sign = receive(&mut link).await?;
            Ok::<_, io::Error>((link, first))
        };
        let (link, first) = tokio::select! {
            started = starting => started?,
            _ = &mut not_needed => return Ok(None),
        };
        if let Sign::Failed(why) = first {
            return Ok(Some(why));
        }
        let (mut from, mut to) = tokio::io::split(link);
        let mut reading = pin!(failure(&mut from, used));
        // The other agent may have said why before it has closed the connection, so only reading decides.
        let beating = async {
            beat(&mut to).await;
            std::future::pending().await
        };
        tokio::select! {
            why = &mut reading => return why.map(Some),
            error = self.pass_on(&listener) => return Err(error),
            () = beating => {}
            _ = not_needed => {}
        }
        let _ = in_time(async {
            to.shutdown().await?;
            reading.await
        })
        .await;
        Ok(None)
    }

    /// Ends only if a connection cannot be opened.
    async fn pass_on(self: &Arc<Self>, listener: &Listener) -> io::Error {
        let mut bridges = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => {
                    let (from_run, holder) = match accepted {
                        Ok((from_run, _)) => (from_run, Arc::clone(self)),
                        Err(error) => return error,
                    };
                    bridges.spawn(async move {
                        bridge(from_run, holder.call(&Hello::Rows { executor: holder.executor.clone() }).await?).await;
                        Ok(())
                    });
                }
                Some(ended) = bridges.join_next() => {
                    if let Ok(Err(error)) = ended {
                        return error;
                    }
                }
            }
        }
    }

    async fn call(&self, hello: &Hello) -> io::Result<Box<dyn Link>> {
        let mut link = in_time(self.agent.members.call_agent(&self.peer)).await?;
        send(&mut link, hello).await?;
        Ok(link)
    }
}

/// Reads until the executor has failed, or the connection ends.
async fn failure(link: &mut (impl AsyncRead + Unpin), used: &mut Option<SliceUsage>) -> io::Result<String> {
    loop {
        match receive(link).await? {
            Sign::Alive => {}
            Sign::Used { cpu_ms, throttled_ms, peak_memory } => {
                *used = Some(SliceUsage { step: String::new(), cpu_ms, throttled_ms, peak_memory })
            }
            Sign::Failed(why) => return Ok(why),
        }
    }
}
