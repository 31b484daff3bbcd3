//! The `Agents` service. Agents are identified by their mTLS certificates.

use super::caller;
use crate::catalog::metadata;
use crate::deploy::storage::release_pins;
use crate::scheduling::inspections;
use crate::scheduling::runs::{add_event, change, mark_lost, mark_not_started};
use crate::scheduling::usage::end_attempt;
use crate::server::cluster::Cluster;
use crate::store::runs::{RUNS, active_runs, agents_of, append_log};
use futures::StreamExt;
use futures::stream::BoxStream;
use prost::Message;
use runi_api::MAX_JOB;
use runi_api::v1::run::State;
use runi_api::v1::{self as api, Attempt, Order, Run, order};
use runi_model::record::RunRecord;
use runi_telemetry::{EndCause, WorkSummary};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

/// The maximum size of a log chunk, in bytes.
const MAX_PART: usize = 256 << 10;
/// The maximum size of a run record, in bytes.
const MAX_RECORD: usize = 1 << 20;
/// The maximum size of a registration request, in bytes.
const MAX_OFFER: usize = 64 << 10;
/// The maximum length of an end reason, in characters.
const MAX_REASON: usize = 4096;
/// The number of events after which a run records no more failures of executors.
const MAX_EVENTS: usize = 500;
/// How long the end of an attempt waits for its executors to stop.
const EXECUTOR_STOP_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct AgentsService(pub(crate) Cluster);

/// The name of the calling agent.
fn agent<T>(request: &Request<T>) -> Result<String, Status> {
    caller(request)?
        .agent
        .ok_or_else(|| Status::permission_denied("only agents can make this request"))
}

impl AgentsService {
    /// The run of an attempt, if it is assigned to this agent.
    async fn own_run(&self, attempt: Option<&Attempt>, agent: &str) -> Result<(Run, u64), Status> {
        let (run, revision) = self.running(attempt).await?;
        if run.agent != agent {
            return Err(reassigned());
        }
        Ok((run, revision))
    }

    /// The run of an attempt that has not ended.
    async fn running(&self, attempt: Option<&Attempt>) -> Result<(Run, u64), Status> {
        // A new leader may not have applied the latest changes yet.
        self.0.barn.catch_up().await?;
        let attempt = attempt.ok_or_else(|| Status::invalid_argument("`attempt` is missing"))?;
        let run = RUNS.get(&self.0.barn, &attempt.run)?;
        run.filter(|(run, _)| run.state() == State::Running && run.attempt == attempt.number)
            .ok_or_else(reassigned)
    }

    /// Stops the executors of a run whose driver has exited, and waits briefly for their reports, so
    /// that their capacity is free and their usage is known when the attempt ends.
    async fn stop_executors(&self, run: &Run) -> Result<(), Status> {
        let agents = &self.0.agents;
        agents.stop_executors(run);

        let is_awaited = |executor: &api::Executor| {
            executor.usage.is_none() && agents.missing_since(&executor.agent).is_none()
        };
        let start = Instant::now();
        while start.elapsed() < EXECUTOR_STOP_TIMEOUT {
            let stored = RUNS.get(&self.0.barn, &run.id)?;
            if stored.is_none_or(|(run, _)| !run.executors.iter().any(is_awaited)) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }
}

/// Whether a failed run has ended before its first row, such as for a missing input.
fn has_read_nothing(record: &str) -> bool {
    let record = serde_json::from_str::<RunRecord>(record);
    record.is_ok_and(|record| record.rows_read() == 0 && record.outputs.is_empty())
}

/// `sizes` are those of the parts of a report, in bytes.
fn check_report_size(sizes: [usize; 4], output: Option<&api::JobOutput>) -> Result<(), Status> {
    if sizes.iter().any(|size| *size > MAX_RECORD) {
        return Err(Status::invalid_argument(format!(
            "a run record must not exceed {MAX_RECORD} bytes"
        )));
    }
    if output.is_some_and(|output| output.encoded_len() > MAX_JOB) {
        return Err(Status::invalid_argument(format!(
            "job output must not exceed {MAX_JOB} bytes"
        )));
    }
    Ok(())
}

fn reassigned() -> Status {
    Status::failed_precondition("the run was reassigned, or has already finished")
}

#[tonic::async_trait]
impl api::agents_server::Agents for AgentsService {
    type RegisterStream = BoxStream<'static, Result<Order, Status>>;

    async fn register(
        &self,
        request: Request<api::RegisterRequest>,
    ) -> Result<Response<Self::RegisterStream>, Status> {
        let name = agent(&request)?;
        let cluster = &self.0;
        cluster.barn.catch_up().await?;

        let offer = request.into_inner();
        if offer.encoded_len() > MAX_OFFER {
            return Err(Status::invalid_argument(
                "the agent has too many labels, taints or data directories",
            ));
        }
        let herds = cluster.membership.herds_of(&name, offer.herds)?;
        let offer = api::RegisterRequest {
            name: name.clone(),
            herds,
            ..offer
        };

        cluster.agents.disconnect(&name);
        let mut active: BTreeSet<(String, u32)> = offer
            .active
            .iter()
            .map(|attempt| (attempt.run.clone(), attempt.number))
            .collect();
        for (mut run, revision) in active_runs(&cluster.barn)? {
            if run.state() != State::Running || run.agent != name {
                continue;
            }
            let attempt = (run.id.clone(), run.attempt);
            if !active.contains(&attempt) {
                mark_lost(&mut run, &format!("the agent `{name}` restarted"));
                cluster.runs.save(&run, revision).await?;
            } else if run.cancelled_by.is_empty() {
                // Attempts that remain in the set are cancelled below.
                active.remove(&attempt);
            }
        }

        let cancel = |(run, number): (String, u32)| {
            let attempt = Attempt { run, number };
            Ok(Order {
                order: Some(order::Order::Cancel(attempt)),
            })
        };
        let cancelled: Vec<Result<Order, Status>> = active.into_iter().map(cancel).collect();

        let servers = order::Order::Servers(cluster.membership.servers()?);
        let first = futures::stream::iter(
            [Ok(Order {
                order: Some(servers),
            })]
            .into_iter()
            .chain(cancelled),
        );

        let orders = first.chain(ReceiverStream::new(cluster.agents.connect(offer)));
        cluster.telemetry.log_node_event(&name, "agent connected");
        Ok(Response::new(orders.boxed()))
    }

    async fn get_artifact(
        &self,
        request: Request<api::GetArtifactRequest>,
    ) -> Result<Response<api::ArtifactArchive>, Status> {
        let name = agent(&request)?;
        let digest = request.into_inner().digest;
        // A new leader may not know the run yet, and a rejection would fail it.
        self.0.barn.catch_up().await?;
        let queue = active_runs(&self.0.barn)?;
        if !queue
            .iter()
            .any(|(run, _)| run.artifact == digest && agents_of(run).contains(&name))
            && !self.0.agents.inspections.uses_artifact(&name, &digest)
        {
            return Err(Status::permission_denied(
                "the agent has no run that uses this artifact",
            ));
        }
        let archive = self.0.artifacts.archive(&digest)?;
        let archive = archive
            .ok_or_else(|| Status::not_found(format!("the cluster has no artifact `{digest}`")))?;
        Ok(Response::new(api::ArtifactArchive { archive }))
    }

    async fn append_log(
        &self,
        request: Request<api::AppendLogRequest>,
    ) -> Result<Response<api::Acknowledged>, Status> {
        let name = agent(&request)?;
        let api::AppendLogRequest {
            attempt,
            offset,
            text,
        } = request.into_inner();
        let (run, _) = self.own_run(attempt.as_ref(), &name).await?;
        if text.len() > MAX_PART {
            return Err(Status::invalid_argument(format!(
                "a log chunk must not exceed {MAX_PART} bytes"
            )));
        }

        append_log(&self.0.barn, &run, offset, text).await?;
        Ok(Response::new(api::Acknowledged {}))
    }

    async fn report_progress(
        &self,
        request: Request<api::ReportProgressRequest>,
    ) -> Result<Response<api::Acknowledged>, Status> {
        let name = agent(&request)?;
        let progress = request.into_inner();
        if progress.record.len().max(progress.snapshot.len()) > MAX_RECORD
            || progress.domain.len() > MAX_REASON
        {
            return Err(Status::invalid_argument(format!(
                "a run record must not exceed {MAX_RECORD} bytes"
            )));
        }
        loop {
            let (run, revision) = self.own_run(progress.attempt.as_ref(), &name).await?;
            if run.following.is_none() {
                let snapshot = serde_json::from_str(&progress.snapshot)
                    .map_err(|_| Status::invalid_argument("`snapshot` is invalid"))?;
                self.0.live.set_progress(&run, snapshot);
                return Ok(Response::new(api::Acknowledged {}));
            }
            if self.0.runs.save_progress(run, revision, &progress).await? {
                return Ok(Response::new(api::Acknowledged {}));
            }
        }
    }

    async fn report_executor(
        &self,
        request: Request<api::ReportExecutorRequest>,
    ) -> Result<Response<api::Acknowledged>, Status> {
        let name = agent(&request)?;
        let report = request.into_inner();
        let number = report.number;
        let failure: String = report.failure.chars().take(MAX_REASON / 4).collect();
        let usage = report.usage.map(|usage| api::SliceUsage {
            step: format!("(executor {number})"),
            ..usage
        });
        let has_given_up = usage.is_some() && !failure.is_empty();
        let next = if has_given_up {
            "giving up on this node"
        } else {
            "restarting it"
        };

        loop {
            let (mut run, revision) = self.running(report.attempt.as_ref()).await?;
            let index = (number as usize).checked_sub(1);
            let executor = index.and_then(|index| run.executors.get_mut(index));
            let Some(executor) = executor.filter(|executor| executor.agent == name) else {
                return Err(reassigned());
            };

            executor.usage.clone_from(&usage);
            if has_given_up && !executor.failed_on.contains(&name) {
                executor.failed_on.push(name.clone());
            }
            if !failure.is_empty() && run.events.len() < MAX_EVENTS {
                let event = format!("executor {number} on `{name}` failed: {failure}; {next}");
                add_event(&mut run, event);
            }
            if self.0.runs.save(&run, revision).await? {
                return Ok(Response::new(api::Acknowledged {}));
            }
        }
    }

    async fn renew(
        &self,
        request: Request<api::RenewRequest>,
    ) -> Result<Response<api::Certificate>, Status> {
        self.0
            .membership
            .renew(&agent(&request)?)
            .map(Response::new)
    }

    async fn create_administrator(
        &self,
        request: Request<api::CreateAccountRequest>,
    ) -> Result<Response<api::NewAccount>, Status> {
        let name = agent(&request)?;
        if self
            .0
            .membership
            .registered_node(&name)?
            .0
            .raft_id
            .is_none()
        {
            let reason = "only servers can create an administrator";
            return Err(self.0.auth.deny(&name, "create an account", reason).await);
        }
        super::accounts::create_account_as(&self.0, request.into_inner(), &name).await
    }

    async fn leave(
        &self,
        request: Request<api::LeaveRequest>,
    ) -> Result<Response<api::LeaveResponse>, Status> {
        let name = agent(&request)?;
        let runs = self.0.membership.release(&name).await?;
        if runs == 0 {
            self.0.agents.disconnect(&name);
        }
        Ok(Response::new(api::LeaveResponse { runs: runs as u64 }))
    }

    async fn report_end(
        &self,
        request: Request<api::ReportEndRequest>,
    ) -> Result<Response<api::Acknowledged>, Status> {
        let name = agent(&request)?;
        let report = request.into_inner();

        let id = report.attempt.as_ref().map(|attempt| &attempt.run);
        let inspection = id.and_then(|id| inspections::take(&self.0.agents, &name, id));
        let Some(inspection) = inspection else {
            return self.end_run(name, report).await;
        };

        inspection.end(&self.0.barn, &report).await?;
        Ok(Response::new(api::Acknowledged {}))
    }
}

impl AgentsService {
    /// Ends the attempt of a stored run.
    async fn end_run(
        &self,
        name: String,
        report: api::ReportEndRequest,
    ) -> Result<Response<api::Acknowledged>, Status> {
        let api::ReportEndRequest {
            attempt,
            state,
            reason,
            record,
            usage,
            work,
            examples,
            stale_intervals,
            output,
            is_agent_fault,
            loaded_intervals,
            findings: _,
        } = report;

        let usage = usage.unwrap_or_default();
        let interval_bytes = (stale_intervals.iter().map(|text| text.len() + 1))
            .chain(loaded_intervals.iter().map(|range| range.encoded_len() + 1))
            .sum();
        let sizes = [
            record.len(),
            work.len(),
            usage.encoded_len(),
            interval_bytes,
        ];
        check_report_size(sizes, output.as_ref())?;

        let reason: String = reason.chars().take(MAX_REASON).collect();
        let state = State::try_from(state).unwrap_or_default();
        if !matches!(state, State::Succeeded | State::Failed | State::Cancelled) {
            return Err(Status::invalid_argument(
                "the final state must be succeeded, failed or cancelled",
            ));
        }

        // Older agents do not report a work summary.
        let work: WorkSummary = serde_json::from_str(&work).unwrap_or_default();
        let mut has_stopped_executors = false;
        loop {
            let (mut run, revision) = self.own_run(attempt.as_ref(), &name).await?;
            if !run.executors.is_empty() && !has_stopped_executors {
                self.stop_executors(&run).await?;
                has_stopped_executors = true;
                continue;
            }

            run.record.clone_from(&record);
            run.stale_intervals.clone_from(&stale_intervals);
            run.loaded_intervals.clone_from(&loaded_intervals);

            let was_stopped = state == State::Cancelled && run.cancelled_by.is_empty();
            let cause = match state {
                State::Succeeded => EndCause::Success,
                State::Cancelled if was_stopped => EndCause::Lost,
                State::Cancelled => EndCause::Cancelled,
                _ => EndCause::named(&usage.cause),
            };
            end_attempt(
                &mut run,
                api::Usage {
                    cause: cause.as_str().to_owned(),
                    ..usage.clone()
                },
            );

            if state == State::Failed && (is_agent_fault || has_read_nothing(&record)) {
                release_pins(&self.0.barn, &run).await?;
            }
            if was_stopped {
                mark_lost(&mut run, &format!("the agent `{name}` was stopped"));
            } else if is_agent_fault && state == State::Failed {
                mark_not_started(&mut run, &reason);
            } else {
                change(&mut run, state, reason.clone());
            }

            if self
                .0
                .runs
                .save_work(&run, revision, work.clone(), output.as_ref())
                .await?
            {
                attempt
                    .iter()
                    .for_each(|attempt| self.0.agents.forget(&name, attempt));
                if let Err(error) = metadata::record_examples(&self.0.barn, &run, examples).await {
                    tracing::debug!(%error, "cannot store the sample of quarantined rows");
                }
                return Ok(Response::new(api::Acknowledged {}));
            }
        }
    }
}
