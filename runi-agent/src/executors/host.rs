//! The side of the executor: starts it if the cluster has placed it here, and lets only the agent of its run connect to it.

use super::sockets::connect;
use super::strangers::Strangers;
use super::{ExecutorId, Hello, Link, Sign, beat, bridge, in_time, receive, send};
use crate::agent::{Agent, is_transient};
use crate::run::name;
use crate::steps::{Step, executor_label};
use runi_api::v1::{GetExecutorRequest, Run, SliceUsage};
use runi_model::lock;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};

/// How often the cluster is asked whether an executor still belongs here.
const CONFIRMATION: Duration = Duration::from_secs(10);
/// The time until something is tried again.
const PAUSE: Duration = Duration::from_millis(200);
/// The maximum length of the reason why an executor has failed, in characters.
const MAX_REASON: usize = 2048;

/// The executors that this agent has for others.
#[derive(Default)]
pub(crate) struct Hosted {
    /// `None` while an executor starts.
    executors: Mutex<HashMap<ExecutorId, Option<Door>>>,
    stopping: watch::Sender<bool>,
}

/// The way to an executor.
#[derive(Clone)]
struct Door {
    /// The serial number of the machine of the run.
    holder: String,
    socket: PathBuf,
    /// Its sender is dropped when the executor has ended.
    is_open: watch::Receiver<()>,
}

impl Hosted {
    /// Ends all executors. Their runs will run again.
    pub(crate) fn stop(&self) {
        self.stopping.send_replace(true);
    }

    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.executors).is_empty()
    }
}

/// Answers other agents until the process ends.
pub(crate) async fn host(agent: Arc<Agent>, listener: TcpListener) {
    let mut strangers = Strangers::default();
    loop {
        // The process may have no files left for a moment.
        let Ok((stream, from)) = listener.accept().await else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        let (agent, evicted) = (Arc::clone(&agent), strangers.admit(from.ip()));
        tokio::spawn(async move {
            if let Err(error) = answer(&agent, stream, evicted).await {
                tracing::debug!(%error, "a connection of another agent has ended");
            }
        });
    }
}

async fn answer(
    agent: &Agent,
    stream: TcpStream,
    evicted: oneshot::Receiver<()>,
) -> io::Result<()> {
    let greeting = async {
        let (mut link, caller) = in_time(agent.members.accept_agent(stream)).await?;
        let hello: Hello = receive(&mut link).await?;
        Ok::<_, io::Error>((link, caller, hello))
    };
    let (mut link, caller, hello) = tokio::select! {
        greeted = greeting => greeted?,
        _ = evicted => return Err(io::Error::other("too many callers have not said who they are")),
    };
    match hello {
        Hello::Hold { executor, version } => {
            let run = in_time(placed(agent, &executor, &caller)).await?;
            let own = env!("CARGO_PKG_VERSION");
            let held = match version == own {
                true => hold_once(agent, &run, executor, caller, &mut link).await,
                false => Err(format!(
                    "this agent has Runi {own}, and that of the run has {version}; install the same version on both"
                )),
            };
            if let Err(why) = held {
                send(
                    &mut link,
                    &Sign::Failed(why.chars().take(MAX_REASON).collect()),
                )
                .await?;
            }
            link.shutdown().await?;
            // To close a connection with unread bytes would reset it, and the reason could be lost.
            in_time(tokio::io::copy(&mut link, &mut tokio::io::sink()))
                .await
                .map(drop)
        }
        Hello::Rows { executor } => {
            let door = lock(&agent.hosted.executors)
                .get(&executor)
                .cloned()
                .flatten()
                .filter(|door| door.holder == caller);
            let mut door = door.ok_or_else(|| {
                io::Error::new(
                    io::ErrorKind::PermissionDenied,
                    "the caller holds no such executor",
                )
            })?;
            let to_executor = connect(&door.socket).await?;
            tokio::select! {
                () = bridge(link, to_executor) => {}
                _ = door.is_open.changed() => {}
            }
            Ok(())
        }
    }
}

/// The run, if the cluster has placed its executor on this agent, and the run itself on the caller.
async fn placed(agent: &Agent, executor: &ExecutorId, caller: &str) -> io::Result<Run> {
    let ExecutorId {
        run,
        attempt,
        number,
    } = executor.clone();
    let request = GetExecutorRequest {
        run,
        attempt,
        executor: number,
        asked_by: caller.to_owned(),
    };
    loop {
        match agent
            .call(async |client| client.get_executor(request.clone()).await)
            .await
        {
            // The cluster may have no leader for a moment.
            Err(error) if is_transient(&error) => tokio::time::sleep(PAUSE).await,
            answer => {
                return answer.map_err(|error| {
                    io::Error::new(io::ErrorKind::PermissionDenied, error.message())
                });
            }
        }
    }
}

/// Ends when the cluster says that the executor does not belong here any more. While the cluster cannot be reached, runs go on.
async fn withdrawn(agent: &Agent, executor: &ExecutorId, caller: &str) {
    loop {
        tokio::time::sleep(CONFIRMATION).await;
        if in_time(placed(agent, executor, caller))
            .await
            .is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
        {
            return;
        }
    }
}

/// The cluster has reserved room for one slice, however often the caller asks.
async fn hold_once(
    agent: &Agent,
    run: &Run,
    executor: ExecutorId,
    caller: String,
    link: &mut Box<dyn Link>,
) -> Result<(), String> {
    match lock(&agent.hosted.executors).entry(executor.clone()) {
        Entry::Occupied(_) => return Err("it was started twice".to_owned()),
        Entry::Vacant(entry) => entry.insert(None),
    };
    // If this agent is killed, the next one finds the control groups by this file.
    let mark = agent.options.directory.join("artifacts").join(format!(
        "{}-{}.executor",
        name(run),
        executor_label(executor.number)
    ));
    let held = hold(agent, run, &executor, caller, link, &mark).await;
    let _ = std::fs::remove_file(mark);
    lock(&agent.hosted.executors).remove(&executor);
    held
}

/// Keeps an executor as long as the caller is there and has the run. An error says why it has failed.
async fn hold(
    agent: &Agent,
    run: &Run,
    id: &ExecutorId,
    caller: String,
    link: &mut Box<dyn Link>,
    mark: &Path,
) -> Result<(), String> {
    let executor = run
        .executors
        .get(id.number as usize)
        .ok_or("the run has no such executor")?;
    std::fs::write(mark, "")
        .map_err(|error| format!("cannot write `{}`: {error}", mark.display()))?;
    let mut step = Step::start(
        agent,
        run,
        &executor_label(id.number),
        &executor.step,
        executor.limits.unwrap_or_default(),
    )
    .await?;
    let (_open, is_open) = watch::channel(());
    lock(&agent.hosted.executors).insert(
        id.clone(),
        Some(Door {
            holder: caller.clone(),
            socket: step.socket.clone(),
            is_open,
        }),
    );
    let ((mut from, mut to), mut stopping) =
        (tokio::io::split(link), agent.hosted.stopping.subscribe());
    tokio::select! {
        () = step.wait() => {}
        () = beat(&mut to) => {}
        () = withdrawn(agent, id, &caller) => {}
        () = async { while receive::<Sign>(&mut from).await.is_ok() {} } => {}
        _ = stopping.wait_for(|is_stopping| *is_stopping) => {}
    }
    let failure = step.failure().await;
    let SliceUsage {
        cpu_ms,
        throttled_ms,
        peak_memory,
        ..
    } = step.stop().await;
    let _ = in_time(send(
        &mut to,
        &Sign::Used {
            cpu_ms,
            throttled_ms,
            peak_memory,
        },
    ))
    .await;
    failure.map_or(Ok(()), |(_, reason)| Err(reason))
}
