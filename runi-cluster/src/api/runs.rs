//! Runs, and what they have printed.

use super::deployments::{not_deployed, or_default};
use super::people::ClusterService;
use super::{Answer, IDEMPOTENCY_KEY, caller, traceparent};
use crate::access::Caller;
use crate::artifacts::blocking;
use crate::audit::{only, record_for};
use crate::backfill::Backfill;
use crate::barn::{Event, Transaction};
use crate::cluster::encode;
use crate::decisions::replay;
use crate::deployment::Deployment;
use crate::records::{self, deployment_key, has_ended, json, latest_key, log_prefix, put_run};
use crate::runs::{cancel, new_runs, seconds_now};
use crate::tidy::DAY;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use runi_api::v1::run::State;
use runi_api::v1::{self as api, Run};
use runi_lang::workspace::Permission;
use runi_model::diagnostics::nearest;
use runi_telemetry::Work;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime};
use tonic::{Request, Response, Status};

/// The size of a page if the caller does not choose one.
const PAGE: usize = 100;
const MAX_PAGE: usize = 1000;
/// How many decisions about a run are repeated.
const DECISIONS: usize = 10;
/// How many parts of a log are sent at once.
const LOG_PARTS: usize = 16;

/// After this time, a watch has to begin again.
const LONGEST: Duration = Duration::from_secs(3600);
/// How long a watch takes to notice that another member leads.
const ROUND: Duration = Duration::from_secs(1);

pub(super) type Log = BoxStream<'static, Result<api::LogChunk, Status>>;
pub(super) type Changes = BoxStream<'static, Result<api::RunChange, Status>>;

pub(super) fn page_size(wanted: u32) -> usize {
    if wanted == 0 {
        PAGE
    } else {
        (wanted as usize).min(MAX_PAGE)
    }
}

/// A request that the caller may repeat. It starts runs only once.
pub(crate) struct Repeatable {
    /// Where its answer is stored.
    key: String,
    /// The hash of the request.
    content: String,
}

#[derive(Serialize, Deserialize)]
struct Answered {
    lease: String,
    content: String,
    runs: Vec<String>,
}

impl Repeatable {
    /// `None` if the caller does not want to repeat it.
    pub(super) fn of(request: &Request<impl Message>, caller: &Caller) -> Option<Self> {
        let key = request
            .metadata()
            .get(IDEMPOTENCY_KEY)
            .filter(|key| !key.is_empty())?;
        // A narrow token must not get the answers to wider ones.
        let scope = serde_json::to_string(&caller.scope).ok()?;
        let key = format!(
            "{}{}",
            records::REQUESTS,
            blake3::hash(format!("{}\n{scope}\n{key:?}", caller.name).as_bytes()).to_hex()
        );
        Some(Self {
            key,
            content: blake3::hash(&request.get_ref().encode_to_vec())
                .to_hex()
                .to_string(),
        })
    }

    /// The same with another hash.
    pub(super) fn with_content(self, content: String) -> Self {
        Self { content, ..self }
    }
}

impl ClusterService {
    /// A run that the caller may see. To others, it looks like one that does not exist.
    pub(super) fn known_run(&self, id: &str, caller: &Caller) -> Result<(Run, u64), Status> {
        let missing = || Status::not_found(format!("there is no run `{id}`"));
        let (run, revision) = records::run(&self.0.barn, id)?.ok_or_else(missing)?;
        if self.can(caller, Permission::ReadRuns, &run.herd)? {
            Ok((run, revision))
        } else {
            Err(missing())
        }
    }

    /// The runs that the same request has started before. The answer is kept for about a day after the last attempt.
    pub(super) async fn earlier_runs(
        &self,
        request: Option<&Repeatable>,
        caller: &Caller,
    ) -> Result<Option<Vec<Run>>, Status> {
        let Some(request) = request else {
            return Ok(None);
        };
        let Some((known, _)) = json::<Answered>(&self.0.barn, &request.key)? else {
            return Ok(None);
        };
        if known.content != request.content {
            return Err(Status::invalid_argument(format!(
                "another request had the same `{IDEMPOTENCY_KEY}`; choose a new one"
            )));
        }
        let run = |id: &String| {
            records::run(&self.0.barn, id)
                .map(|run| run.map(|(run, _)| run))
                .transpose()
        };
        let runs: Vec<Run> = known
            .runs
            .iter()
            .filter_map(run)
            .collect::<Result<_, _>>()?;
        for herd in runs.iter().map(|run| &run.herd).collect::<BTreeSet<_>>() {
            self.0.require(caller, Permission::ReadRuns, herd).await?;
        }
        let now = SystemTime::now();
        // Otherwise, each repetition would be a change. The answer is right even if the cluster cannot store this.
        if self
            .0
            .barn
            .get_leased(&request.key)?
            .is_some_and(|(_, until)| until < now + DAY - DAY / 24)
            && let Err(error) = self
                .0
                .barn
                .commit(Transaction::default().renew(&known.lease, now, DAY))
                .await
        {
            tracing::debug!(%error, "the answer to a request is not kept longer");
        }
        Ok(Some(runs))
    }

    /// Stores new runs with the other changes of a transaction. `false` if its conditions do not hold.
    pub(super) async fn start(
        &self,
        mut transaction: Transaction,
        runs: &[Run],
        request: Option<&Repeatable>,
    ) -> Result<bool, Status> {
        for run in runs {
            transaction = put_run(transaction, run);
            // A job says nothing about the state of a scenario.
            if !run.job().is_some() {
                transaction = transaction.put(latest_key(run), run.id.clone());
            }
        }
        if let Some(Repeatable { key, content }) = request {
            let runs = runs.iter().map(|run| run.id.clone()).collect();
            let answered = Answered {
                lease: uuid::Uuid::new_v4().to_string(),
                content: content.clone(),
                runs,
            };
            transaction = transaction.require(key, 0).put(key, encode(&answered)?);
            transaction = transaction.grant(&answered.lease, SystemTime::now() + DAY, [key]);
        }
        Ok(self.0.barn.commit(transaction).await?.committed)
    }

    pub(super) async fn trigger(
        &self,
        request: Request<api::StartRunsRequest>,
    ) -> Answer<api::StartRunsResponse> {
        let caller = caller(&request)?;
        let key = Repeatable::of(&request, &caller);
        let parent = traceparent(&request);
        let api::StartRunsRequest {
            workspace,
            environment,
            scenarios,
            start,
            end,
            again,
            accept_gaps,
        } = request.into_inner();
        let backfill = Backfill::of(&start, &end, again).map_err(Status::invalid_argument)?;
        let environment = or_default(environment);
        self.0.barn.catch_up().await?;
        if let Some(runs) = self.earlier_runs(key.as_ref(), &caller).await? {
            return Ok(Response::new(api::StartRunsResponse { runs }));
        }
        let deployed = deployment_key(&workspace, &environment);
        let (deployment, revision) = json::<Deployment>(&self.0.barn, &deployed)?
            .ok_or_else(|| not_deployed(&workspace, &environment))?;
        let named = || {
            scenarios
                .iter()
                .map(|name| name.strip_suffix('+').unwrap_or(name))
        };
        if let Some(unknown) = named().find(|name| !deployment.scenarios.contains_key(*name)) {
            let visible = deployment.scenarios.iter().filter(|(_, known)| {
                self.can(&caller, Permission::ReadRuns, &known.herd)
                    .unwrap_or(false)
            });
            let near = nearest(unknown, visible.map(|(name, _)| name.as_str()));
            let near = near.map_or_else(String::new, |near| format!("; did you mean `{near}`?"));
            return Err(Status::not_found(format!(
                "`{workspace}` has no scenario `{unknown}`{near}"
            )));
        }
        let mut chosen = deployment.with_readers(
            scenarios
                .iter()
                .filter_map(|name| name.strip_suffix('+'))
                .map(str::to_owned)
                .collect(),
        );
        chosen.extend(named().map(str::to_owned));
        if scenarios.is_empty() {
            chosen.extend(deployment.scenarios.keys().cloned());
        }
        // A stream that nobody has named goes on as it is.
        for (name, _) in deployment
            .services()
            .filter(|(name, _)| named().all(|named| named != name.as_str()))
        {
            chosen.remove(name);
        }
        let herds: BTreeSet<&String> = chosen
            .iter()
            .filter_map(|name| Some(&deployment.scenarios.get(name)?.herd))
            .collect();
        if chosen.is_empty() && !deployment.scenarios.is_empty() {
            self.require_reader(&caller, &deployment).await?;
            return Ok(Response::new(api::StartRunsResponse::default()));
        }
        let mut declared = BTreeMap::new();
        for &herd in &herds {
            self.0.require(&caller, Permission::StartRuns, herd).await?;
            if let Some(stored) = self.0.herd(herd)? {
                declared.insert(herd.clone(), stored.herd);
            }
        }
        let ids = records::new_ids(&self.0.barn, records::RUNS)?;
        let mut runs = match &backfill {
            Some(backfill) => backfill
                .runs(ids, &deployment, &chosen, &caller.name, seconds_now())
                .map_err(Status::invalid_argument)?,
            None => new_runs(ids, &deployment, &chosen, &caller.name, &|herd| {
                declared.get(herd)
            }),
        };
        let during = backfill
            .map(|backfill| format!(" {backfill}"))
            .unwrap_or_default();
        let during = if accept_gaps {
            format!("{during}, and accepted gaps")
        } else {
            during
        };
        for run in &mut runs {
            run.traceparent.clone_from(&parent);
            run.accept_gaps = accept_gaps && named().any(|name| name == run.scenario);
        }
        let action = |herd: Option<&String>| {
            let own = runs
                .iter()
                .filter(|run| herd.is_none_or(|herd| *herd == run.herd));
            let names: BTreeSet<&str> = own.map(|run| run.scenario.as_str()).collect();
            format!(
                "started {} of `{workspace}` in `{environment}`{during}",
                Vec::from_iter(names).join(", ")
            )
        };
        // A herd must not learn which scenarios the others have.
        let readers = herds
            .iter()
            .map(|herd| {
                (
                    (*herd).clone(),
                    (herds.len() > 1).then(|| action(Some(herd))),
                )
            })
            .collect();
        let transaction = Transaction::default().require(&deployed, revision);
        let transaction = record_for(readers, transaction, &caller.name, action(None))?;
        if self.start(transaction, &runs, key.as_ref()).await? {
            return Ok(Response::new(api::StartRunsResponse { runs }));
        }
        // The same request may have come twice at the same time.
        match self.earlier_runs(key.as_ref(), &caller).await? {
            Some(runs) => Ok(Response::new(api::StartRunsResponse { runs })),
            None => Err(Status::aborted(
                "the deployment has changed at the same time; try again",
            )),
        }
    }

    pub(super) async fn runs(
        &self,
        request: Request<api::ListRunsRequest>,
    ) -> Answer<api::ListRunsResponse> {
        let caller = caller(&request)?;
        let api::ListRunsRequest {
            workspace,
            scenario,
            page_size,
            page_token,
        } = request.into_inner();
        if !page_token.is_empty() && !page_token.starts_with(records::RUNS) {
            return Err(Status::invalid_argument(
                "`page_token` is not from an earlier answer",
            ));
        }
        let size = self::page_size(page_size);
        self.0.barn.catch_up().await?;
        let is_wanted = |run: &Run| {
            (workspace.is_empty() || run.workspace == workspace)
                && (scenario.is_empty() || run.scenario == scenario)
        };
        let revision = self.0.barn.revision()?;
        let (mut runs, mut before) = (Vec::new(), page_token);
        let mut readable: BTreeMap<String, bool> = BTreeMap::new();
        loop {
            let entries = self.0.barn.list_back(records::RUNS, &before, MAX_PAGE)?;
            for entry in &entries {
                let run: Run = records::message(entry)?;
                if !readable.contains_key(&run.herd) {
                    readable.insert(
                        run.herd.clone(),
                        self.can(&caller, Permission::ReadRuns, &run.herd)?,
                    );
                }
                if is_wanted(&run) && readable.get(&run.herd) == Some(&true) {
                    if runs.len() == size {
                        return Ok(Response::new(api::ListRunsResponse {
                            runs,
                            next_page_token: before,
                            revision,
                        }));
                    }
                    runs.push(run);
                }
                before.clone_from(&entry.key);
            }
            if entries.len() < MAX_PAGE {
                return Ok(Response::new(api::ListRunsResponse {
                    runs,
                    next_page_token: String::new(),
                    revision,
                }));
            }
        }
    }

    pub(super) async fn watch(&self, request: Request<api::WatchRunsRequest>) -> Answer<Changes> {
        let caller = caller(&request)?;
        let api::WatchRunsRequest {
            workspace,
            revision,
        } = request.into_inner();
        self.0.barn.catch_up().await?;
        let start = if revision == 0 {
            self.0.barn.revision()?
        } else {
            revision
        };
        let (cluster, begin) = (self.0.clone(), Instant::now());
        let parts = stream::try_unfold(
            (cluster.barn.revisions(), start),
            move |(mut revisions, mut after)| {
                let (cluster, token, workspace) =
                    (cluster.clone(), caller.token.clone(), workspace.clone());
                async move {
                    loop {
                        let now = *revisions.borrow_and_update();
                        if !cluster.barn.leads() || begin.elapsed() > LONGEST {
                            return Err(Status::unavailable(
                                "another member leads now, or the call has taken an hour; begin again",
                            ));
                        }
                        let caller = cluster.owner(&token)?;
                        let changes = cluster.barn.changes(after, records::RUNS);
                        let changes = changes.ok_or_else(|| {
                            Status::out_of_range("these changes are forgotten; list the runs again")
                        })?;
                        after = changes.last().map_or(after, |last| last.revision).max(now);
                        let mut runs = Vec::new();
                        for Event {
                            revision, value, ..
                        } in changes
                        {
                            let Some(run) =
                                value.and_then(|value| Run::decode(value.as_slice()).ok())
                            else {
                                continue;
                            };
                            let can_read = cluster
                                .decide(&caller, Permission::ReadRuns, &run.herd)?
                                .is_ok();
                            if can_read && (workspace.is_empty() || run.workspace == workspace) {
                                runs.push(api::RunChange {
                                    revision,
                                    run: Some(run),
                                });
                            }
                        }
                        // Several runs can change at once. Whoever goes on after some of them must get the others, too.
                        let last_ones: Vec<bool> = (1..=runs.len())
                            .map(|next| {
                                runs.get(next).map(|run| run.revision)
                                    != runs.get(next - 1).map(|run| run.revision)
                            })
                            .collect();
                        for (run, is_last) in runs.iter_mut().zip(last_ones) {
                            run.revision -= u64::from(!is_last);
                        }
                        if !runs.is_empty() {
                            return Ok(Some((
                                stream::iter(runs.into_iter().map(Ok)),
                                (revisions, after),
                            )));
                        }
                        let _ = tokio::time::timeout(ROUND, revisions.changed()).await;
                    }
                }
            },
        );
        Ok(Response::new(parts.try_flatten().boxed()))
    }

    pub(super) async fn show_run(&self, request: Request<api::GetRunRequest>) -> Answer<Run> {
        let caller = caller(&request)?;
        self.0.barn.catch_up().await?;
        Ok(Response::new(
            self.known_run(&request.into_inner().id, &caller)?.0,
        ))
    }

    pub(super) async fn explain(
        &self,
        request: Request<api::ExplainRunRequest>,
    ) -> Answer<api::Explanation> {
        let caller = caller(&request)?;
        self.0.barn.catch_up().await?;
        let (run, _) = self.known_run(&request.into_inner().id, &caller)?;
        let barn = self.0.barn.clone();
        // A round can have thousands of runs.
        let repeat = move || {
            let decided = run
                .events
                .iter()
                .rev()
                .filter(|event| !event.round.is_empty())
                .take(DECISIONS);
            decided
                .filter_map(|event| replay(&barn, &event.round, &run.id).transpose())
                .collect::<Result<_, _>>()
                .map_err(Status::from)
        };
        Ok(Response::new(api::Explanation {
            decisions: blocking(repeat).await?,
        }))
    }

    pub(super) async fn cancel(&self, request: Request<api::CancelRunRequest>) -> Answer<Run> {
        let caller = caller(&request)?;
        let id = request.into_inner().id;
        self.0.barn.catch_up().await?;
        loop {
            let (mut run, revision) = self.known_run(&id, &caller)?;
            if has_ended(&run) || !run.cancelled_by.is_empty() {
                return Ok(Response::new(run));
            }
            // Whoever may only run scenarios must not stop an erasure.
            let of_job = super::jobs::permission(run.job())
                .filter(|_| !run.job().is_preview() || run.started_by == caller.name);
            self.0
                .require(&caller, of_job.unwrap_or(Permission::CancelRuns), &run.herd)
                .await?;
            if run.following.is_some() {
                let name = &run.scenario;
                let next = format!(
                    "`runi runs pause {name}` stops it, and `runi runs trigger {name}` restarts it"
                );
                return Err(Status::failed_precondition(format!(
                    "`{name}` is a stream, which the cluster would start again; {next}"
                )));
            }
            cancel(&mut run, &caller.name);
            let transaction = put_run(
                Transaction::default().require(records::run_key(&run.id), revision),
                &run,
            );
            let action = format!("cancelled the run {id} of `{}`", run.scenario);
            let mut transaction = record_for(only(&run.herd), transaction, &caller.name, action)?;
            if has_ended(&run) && run.job().is_some() {
                transaction = self.0.end_job(transaction, &run, None)?;
            }
            if self
                .0
                .commit_run(transaction, &run, Work::default())
                .await?
            {
                if run.state() == State::Running {
                    self.0.agents.cancel(&run);
                }
                return Ok(Response::new(run));
            }
        }
    }

    pub(super) async fn log(&self, request: Request<api::ReadLogRequest>) -> Answer<Log> {
        let caller = caller(&request)?;
        let api::ReadLogRequest { id, follow } = request.into_inner();
        self.0.barn.catch_up().await?;
        self.0
            .require(
                &caller,
                Permission::ReadLogs,
                &self.known_run(&id, &caller)?.0.herd,
            )
            .await?;
        let (cluster, begin) = (self.0.clone(), Instant::now());
        let parts = stream::try_unfold(
            (cluster.barn.revisions(), String::new(), false),
            move |(mut revisions, after, is_last)| {
                let (service, token, id) =
                    (Self(cluster.clone()), caller.token.clone(), id.clone());
                async move {
                    if is_last {
                        return Ok(None);
                    }
                    loop {
                        revisions.borrow_and_update();
                        if begin.elapsed() > LONGEST {
                            return Err(Status::unavailable(
                                "the call has taken an hour; begin again",
                            ));
                        }
                        // The state comes first. What is printed after it was read comes with the next part.
                        let caller = service.0.owner(&token)?;
                        let (run, _) = service.known_run(&id, &caller)?;
                        service
                            .0
                            .require(&caller, Permission::ReadLogs, &run.herd)
                            .await?;
                        let has_ended = !follow || has_ended(&run);
                        let entries = service.0.barn.list(&log_prefix(&id), &after, LOG_PARTS)?;
                        let is_last = has_ended && entries.len() < LOG_PARTS;
                        if let Some(last) = entries.last() {
                            let text = entries
                                .iter()
                                .map(|entry| String::from_utf8_lossy(&entry.value))
                                .collect();
                            return Ok(Some((
                                api::LogChunk { text },
                                (revisions, last.key.clone(), is_last),
                            )));
                        }
                        if is_last || revisions.changed().await.is_err() {
                            return Ok(None);
                        }
                    }
                }
            },
        );
        Ok(Response::new(parts.boxed()))
    }
}
