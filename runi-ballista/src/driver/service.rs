//! The driver's side of `proto/control.proto`.

use super::DriverState;
use super::roster::{Loss, Roster, ToExecutor};
use crate::control::control_server::Control;
use crate::control::{self, DriverMessage, ExecutorMessage, driver_message, executor_message};
use crate::credentials::EXECUTOR;
use ballista_core::serde::protobuf::ExecutorStoppedParams;
use ballista_core::serde::protobuf::scheduler_grpc_server::SchedulerGrpc;
use futures::{Stream, StreamExt};
use runi_model::lock;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// The time that the scheduler gets to reset the tasks of a lost executor. It does so in the
/// background, and tells nobody.
const RESET_DELAY: Duration = Duration::from_millis(50);

/// Tasks may wait for this many heartbeat timeouts, because storage can be much slower than a peer.
const STUCK_TIMEOUT_FACTOR: u32 = 30;

pub(super) struct ControlService(pub(super) Arc<DriverState>);

#[tonic::async_trait]
impl Control for ControlService {
    type JoinStream = UnboundedReceiverStream<Result<DriverMessage, Status>>;

    async fn join(
        &self,
        request: Request<Streaming<ExecutorMessage>>,
    ) -> Result<Response<Self::JoinStream>, Status> {
        let state = &self.0;
        let host = match request.remote_addr().map(|it| it.ip().to_canonical()) {
            Some(IpAddr::V4(address)) => address.to_string(),
            Some(IpAddr::V6(address)) => format!("[{address}]"),
            None => return Err(Status::internal("the connection has no address")),
        };

        let mut messages = request.into_inner();
        let first = messages.message().await?.and_then(|message| message.kind);
        let Some(executor_message::Kind::Hello(hello)) = first else {
            return Err(Status::invalid_argument("an executor must say hello first"));
        };
        if hello.build != state.build {
            tracing::warn!(
                host,
                build = hello.build,
                "rejected an executor of another build"
            );
            return Err(Status::failed_precondition(state.build.clone()));
        }

        if let Some(fault) = hello.fault.clone() {
            return Err(reject(&state.roster, &host, &Loss::Unhealthy(fault)));
        }

        let name = state.roster.next_name();
        let shuffle_host = hello.shuffle_host.clone().unwrap_or_else(|| host.clone());
        let address = format!("{shuffle_host}:{}", hello.shuffle_port);

        let credentials = state.shuffle_authority.issue(EXECUTOR);
        let credentials = credentials.map_err(|error| Status::internal(error.to_string()))?;
        let welcome = control::Welcome {
            executor: name.clone(),
            shuffle_host,
            run_key: state.key.expose().to_vec(),
            authority: credentials.authority,
            certificate: credentials.certificate,
            private_key: credentials.private_key.to_string(),
            timeout_ms: u64::try_from(state.heartbeat_timeout.as_millis()).unwrap_or(u64::MAX),
        };

        let (sender, receiver) = mpsc::unbounded_channel();
        let kind = Some(driver_message::Kind::Welcome(welcome));
        let _ = sender.send(Ok(DriverMessage { kind }));

        let candidate = Candidate {
            name,
            host,
            address,
            hello,
            sender,
            messages,
        };
        tokio::spawn(candidate.admit(Arc::clone(state)));
        Ok(Response::new(UnboundedReceiverStream::new(receiver)))
    }

    async fn get_document(
        &self,
        request: Request<control::DocumentId>,
    ) -> Result<Response<control::Document>, Status> {
        let content = lock(&self.0.documents).get(&request.get_ref().id).cloned();
        let content = content.ok_or_else(|| Status::not_found("the job has ended"))?;
        Ok(Response::new(control::Document {
            content: content.to_vec(),
        }))
    }
}

/// An executor that has its credentials, but is not a member yet.
struct Candidate {
    name: String,
    /// From where it has connected.
    host: String,
    /// `HOST:PORT` of its shuffle port.
    address: String,
    hello: control::Hello,
    sender: ToExecutor,
    messages: Streaming<ExecutorMessage>,
}

impl Candidate {
    /// Makes it a member if its shuffle port can be reached, and supervises it.
    async fn admit(mut self, state: Arc<DriverState>) {
        let probed = tokio::select! {
            probed = state.peers.probe(&self.name, &self.address) => probed,
            // It sends nothing until it is admitted, so it has exited.
            _ = self.messages.message() => return,
        };
        if let Err(port) = probed {
            let reason = Loss::unreachable_from_driver(port);
            let status = reject(&state.roster, &self.host, &reason);
            let _ = self.sender.send(Err(status));
            return;
        }

        let (name, hello) = (self.name, self.hello);
        state.roster.admit(&name, self.host, &hello, self.sender);
        tracing::info!(
            executor = name,
            slots = hello.slots,
            "an executor has joined"
        );
        if let Some(observer) = &state.observer {
            let members = state.roster.members();
            if let Some(executor) = members.iter().find(|member| member.name == name) {
                observer.joined(executor, members.len());
            }
        }

        supervise(state, name, self.messages).await;
    }
}

/// Warns about an executor that cannot work, and returns the answer for it.
fn reject(roster: &Roster, host: &str, reason: &Loss) -> Status {
    roster.record_rejection(host);
    tracing::warn!(host, "rejected an executor, because {reason}");
    Status::aborted(reason.to_string())
}

/// Records the reports of a member until it counts as lost.
async fn follow(
    roster: &Roster,
    name: &str,
    messages: &mut (impl Stream<Item = Result<ExecutorMessage, Status>> + Unpin),
    heartbeat_timeout: Duration,
) -> Loss {
    let stuck_timeout = heartbeat_timeout.saturating_mul(STUCK_TIMEOUT_FACTOR);
    loop {
        let kind = match tokio::time::timeout(heartbeat_timeout, messages.next()).await {
            Ok(Some(Ok(message))) => message.kind,
            Ok(_) => return Loss::Closed,
            Err(_) => return Loss::Silent,
        };

        match kind {
            Some(executor_message::Kind::Heartbeat(heartbeat)) => {
                roster.record_heartbeat(name, &heartbeat);
                if let Some(loss) = roster.check_connections(name) {
                    return loss;
                }
                if roster.is_stuck(name, Instant::now(), stuck_timeout) {
                    return Loss::Stuck;
                }
            }
            Some(executor_message::Kind::TaskEnded(task)) => roster.record_task(name, &task),
            Some(executor_message::Kind::Unreachable(port)) => {
                roster.record_unreachable(Some(name), &port);
            }
            Some(executor_message::Kind::Leaving(fault)) => return Loss::Unhealthy(fault),
            Some(executor_message::Kind::Hello(_)) | None => {}
        }
    }
}

/// Follows a member, and has its tasks repeated once it is gone.
async fn supervise(
    state: Arc<DriverState>,
    name: String,
    mut messages: Streaming<ExecutorMessage>,
) {
    let reason = follow(&state.roster, &name, &mut messages, state.heartbeat_timeout).await;
    if !state.roster.remove(&name, &reason) {
        return;
    }

    tracing::warn!(executor = name, "an executor was lost, because {reason}");
    let stopped = Request::new(ExecutorStoppedParams {
        executor_id: name,
        reason: reason.to_string(),
    });
    // If this fails, the scheduler still misses the executor's calls after a while.
    let _ = state.scheduler.executor_stopped(stopped).await;

    tokio::time::sleep(RESET_DELAY).await;
    state.roster.announce_work();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_executor_with_stuck_tasks_is_lost_despite_its_heartbeats() {
        let (roster, name) = (Roster::default(), "executor-1");
        let (sender, mut to_executor) = mpsc::unbounded_channel();
        roster.admit(name, String::new(), &control::Hello::default(), sender);

        // A message is always ready, so the executor is never silent.
        let heartbeat = executor_message::Kind::Heartbeat(control::Heartbeat {
            running_tasks: vec![control::TaskId::default()],
            ..control::Heartbeat::default()
        });
        let kind = Some(heartbeat);
        let mut messages = futures::stream::repeat(Ok(ExecutorMessage { kind }));

        let loss = follow(&roster, name, &mut messages, Duration::from_millis(1)).await;
        assert!(roster.remove(name, &loss));

        let sent = std::iter::from_fn(|| to_executor.try_recv().ok());
        let status = sent.filter_map(Result::err).last().unwrap();
        assert!(
            status.message().ends_with("its tasks are stuck"),
            "{status}"
        );
        assert!(!roster.is_member(name));
    }
}
