//! Starting, listing, watching and cancelling runs, and reading their logs.

use super::deployments::{is_allowed, not_deployed, or_default, require_reader};
use super::{RpcResult, caller, idempotency_key, traceparent};
use crate::auth::audit::{only, record_for};
use crate::auth::caller::Caller;
use crate::auth::herds::find_herd;
use crate::deploy::broken_inputs;
use crate::deploy::deployment::{Deployment, deployment_key};
use crate::scheduling::backfill::Backfill;
use crate::scheduling::decisions::replay;
use crate::scheduling::run_flags::RunFlags;
use crate::scheduling::runs::{cancel, new_runs};
use crate::server::cluster::Cluster;
use crate::store::idempotency::{IdempotencyKey, RequestOutcome};
use crate::store::keys::HerdId;
use crate::store::runs::{RUNS, has_ended, latest_key, log_table, put_run};
use crate::store::{BarnError, KeyEvent, Transaction};
use crate::util::{blocking, invalid_argument, seconds_now};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use prost::Message;
use runi_api::v1::run::State;
use runi_api::v1::{self as api, Run};
use runi_lang::workspace::Permission;
use runi_model::diagnostics::nearest;
use runi_telemetry::WorkSummary;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tonic::{Code, Request, Response, Status};

/// The default page size.
const DEFAULT_PAGE_SIZE: usize = 100;
const MAX_PAGE: usize = 1000;
/// The maximum number of placement decisions to replay.
const MAX_DECISIONS: usize = 10;
/// The number of log chunks per response message.
const LOG_PARTS: usize = 16;

/// The maximum duration of a streaming call, after which the client must reconnect.
const MAX_STREAM_DURATION: Duration = Duration::from_secs(3600);
/// How often a watch checks for a leader change.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) type LogStream = BoxStream<'static, Result<api::LogChunk, Status>>;
pub(super) type RunChangeStream = BoxStream<'static, Result<api::RunChange, Status>>;

pub(super) fn page_size(wanted: u32) -> usize {
    if wanted == 0 {
        DEFAULT_PAGE_SIZE
    } else {
        (wanted as usize).min(MAX_PAGE)
    }
}

/// Finds a run. Returns `NOT_FOUND` if the caller may not see it.
pub(super) fn visible_run(
    cluster: &Cluster,
    id: &str,
    caller: &Caller,
) -> Result<(Run, u64), Status> {
    let missing = || Status::not_found(format!("there is no run `{id}`"));
    let (run, revision) = RUNS.get(&cluster.barn, id)?.ok_or_else(missing)?;
    if is_allowed(cluster, caller, Permission::ReadRuns, &HerdId::of(&run))? {
        Ok((run, revision))
    } else {
        Err(missing())
    }
}

/// The runs that an earlier request with the same idempotency key started.
pub(super) async fn previously_started_runs(
    cluster: &Cluster,
    request: Option<&IdempotencyKey>,
    caller: &Caller,
) -> Result<Option<Vec<Run>>, Status> {
    let Some(request) = request else {
        return Ok(None);
    };
    let Some(known) = request.earlier_outcome(&cluster.barn).await? else {
        return Ok(None);
    };

    let run = |id: &String| {
        RUNS.get(&cluster.barn, id)
            .map(|run| run.map(|(run, _)| run))
            .transpose()
    };
    let runs: Vec<Run> = known
        .runs
        .iter()
        .filter_map(run)
        .collect::<Result<_, _>>()?;
    for herd in &runs.iter().map(HerdId::of).collect::<BTreeSet<_>>() {
        cluster
            .auth
            .require(caller, Permission::ReadRuns, herd)
            .await?;
    }
    Ok(Some(runs))
}

/// Commits new runs with the rest of a transaction. Returns `false` if a condition fails.
pub(super) async fn commit_new_runs(
    cluster: &Cluster,
    mut transaction: Transaction,
    runs: &[Run],
    request: Option<&IdempotencyKey>,
) -> Result<bool, Status> {
    for run in runs {
        transaction = put_run(transaction, run);
        // A job does not count as a scenario's latest run.
        if !run.job().is_some() {
            transaction = transaction.put(&latest_key(run), &run.id);
        }
    }

    if let Some(key) = request {
        let runs = runs.iter().map(|run| run.id.clone()).collect();
        transaction = key.record(transaction, RequestOutcome::started(runs))?;
    }

    Ok(cluster.barn.commit(transaction).await?.committed)
}

pub(super) async fn start_runs(
    cluster: &Cluster,
    request: Request<api::StartRunsRequest>,
) -> RpcResult<api::StartRunsResponse> {
    let caller = caller(&request)?;
    let key = idempotency_key(cluster, &request, &caller)?;
    let parent = traceparent(&request);
    let flags = RunFlags::of(request.get_ref());
    let api::StartRunsRequest {
        workspace,
        environment,
        scenarios,
        start,
        end,
        ..
    } = request.into_inner();
    let backfill = Backfill::parse(&start, &end).map_err(invalid_argument)?;
    let environment = or_default(environment);

    cluster.barn.catch_up().await?;
    if let Some(runs) = previously_started_runs(cluster, key.as_ref(), &caller).await? {
        return Ok(Response::new(api::StartRunsResponse { runs }));
    }

    let deployed = deployment_key(&workspace, &environment);
    let (deployment, revision) = deployed
        .get(&cluster.barn)?
        .ok_or_else(|| not_deployed(&workspace, &environment))?;

    let scenarios: Vec<String> = scenarios.iter().map(|name| slug_selector(name)).collect();
    for selector in &scenarios {
        let name = selector.strip_suffix('+').unwrap_or(selector);
        visible_herd(cluster, &caller, &deployment, name, Permission::StartRuns).await?;
    }

    let chosen = select_scenarios(&deployment, &scenarios);
    let herds: BTreeSet<HerdId> = chosen
        .iter()
        .filter_map(|name| Some(deployment.herd(&deployment.scenarios.get(name)?.herd)))
        .collect();
    if chosen.is_empty() && !deployment.scenarios.is_empty() {
        require_reader(cluster, &caller, &deployment).await?;
        return Ok(Response::new(api::StartRunsResponse::default()));
    }

    let mut declared = BTreeMap::new();
    for herd in &herds {
        cluster
            .auth
            .require(&caller, Permission::StartRuns, herd)
            .await?;
        if flags.overrides_state() {
            cluster
                .auth
                .require(&caller, Permission::ApplyScenarios, herd)
                .await?;
        }
        declared.extend(find_herd(&cluster.barn, herd)?.map(|found| (herd.name(), found)));
    }

    let flags = flags.with_parts(&deployment);
    flags.check(&deployment).map_err(invalid_argument)?;

    let ids = RUNS.new_ids(&cluster.barn)?;
    let mut runs = match &backfill {
        Some(backfill) => backfill
            .runs(ids, &deployment, &chosen, &caller.name, seconds_now())
            .map_err(invalid_argument)?,
        None => new_runs(ids, &deployment, &chosen, &caller.name, &|herd| {
            declared.get(herd)
        }),
    };

    let during = backfill
        .map(|backfill| format!(" {backfill}"))
        .unwrap_or_default();
    let during = format!("{during}{flags}");
    flags
        .apply(&deployment, &mut runs)
        .map_err(invalid_argument)?;
    for run in &mut runs {
        run.traceparent.clone_from(&parent);
    }

    let mut transaction = Transaction::default().require(&deployed, revision);
    for run in runs
        .iter()
        .filter(|run| flags.accepts_changes(&run.scenario))
    {
        transaction = broken_inputs::accept(transaction, run);
    }
    let transaction = audit_start(transaction, &deployment, &runs, &during, &caller)?;
    if commit_new_runs(cluster, transaction, &runs, key.as_ref()).await? {
        return Ok(Response::new(api::StartRunsResponse { runs }));
    }
    // A concurrent retry of the same request may have won.
    match previously_started_runs(cluster, key.as_ref(), &caller).await? {
        Some(runs) => Ok(Response::new(api::StartRunsResponse { runs })),
        None => Err(Status::aborted(
            "the deployment was modified concurrently; try again",
        )),
    }
}

pub(super) async fn list_runs(
    cluster: &Cluster,
    request: Request<api::ListRunsRequest>,
) -> RpcResult<api::ListRunsResponse> {
    let caller = caller(&request)?;
    let api::ListRunsRequest {
        workspace,
        scenario,
        page_size,
        page_token,
    } = request.into_inner();
    let is_wanted = |run: &Run| {
        (workspace.is_empty() || run.workspace == workspace)
            && (scenario.is_empty() || run.scenario == scenario || run.part_of == scenario)
    };

    cluster.barn.catch_up().await?;
    let size = self::page_size(page_size);
    find_runs(cluster, &caller, page_token, size, is_wanted).map(Response::new)
}

/// One page of the runs that the caller may see, newest first. `before` is a page token.
pub(super) fn find_runs(
    cluster: &Cluster,
    caller: &Caller,
    mut before: String,
    size: usize,
    is_wanted: impl Fn(&Run) -> bool,
) -> Result<api::ListRunsResponse, Status> {
    if !before.is_empty() && before.parse::<uuid::Uuid>().is_err() {
        return Err(Status::invalid_argument("`page_token` is invalid"));
    }

    let mut found = api::ListRunsResponse {
        revision: cluster.barn.revision()?,
        ..api::ListRunsResponse::default()
    };
    let access = cluster.auth.access(caller)?;

    loop {
        let entries = RUNS.rows_before(&cluster.barn, &before, MAX_PAGE)?;
        for entry in &entries {
            let run: Run = entry.decode()?;
            if is_wanted(&run) && access.allows(Permission::ReadRuns, &HerdId::of(&run)) {
                if found.runs.len() == size {
                    found.next_page_token = before;
                    return Ok(found);
                }
                found.runs.push(run);
            }
            entry.id().clone_into(&mut before);
        }

        if entries.len() < MAX_PAGE {
            return Ok(found);
        }
    }
}

pub(super) async fn watch_runs(
    cluster: &Cluster,
    request: Request<api::WatchRunsRequest>,
) -> RpcResult<RunChangeStream> {
    let caller = caller(&request)?;
    let api::WatchRunsRequest {
        workspace,
        revision,
    } = request.into_inner();

    cluster.barn.catch_up().await?;
    let start = if revision == 0 {
        cluster.barn.revision()?
    } else {
        revision
    };

    let (cluster, begin) = (cluster.clone(), Instant::now());
    let parts = stream::try_unfold(
        (cluster.barn.revisions(), start),
        move |(mut revisions, mut after)| {
            let cluster = cluster.clone();
            let token = caller.token.clone();
            let workspace = workspace.clone();
            async move {
                loop {
                    let now = *revisions.borrow_and_update();
                    if !cluster.barn.is_leader() || begin.elapsed() > MAX_STREAM_DURATION {
                        return Err(Status::unavailable(
                            "the leader changed, or the request reached its limit of one hour; \
                             reconnect",
                        ));
                    }

                    let caller = cluster.auth.authenticate(&token)?;
                    let changes = cluster.barn.changes(after, RUNS.prefix());
                    let changes = changes.ok_or_else(|| {
                        Status::out_of_range("this revision is too old; list the runs again")
                    })?;
                    after = changes.last().map_or(after, |last| last.revision).max(now);

                    let mut runs = Vec::new();
                    for KeyEvent {
                        revision, value, ..
                    } in changes
                    {
                        let Some(run) = value.and_then(|value| Run::decode(value.as_slice()).ok())
                        else {
                            continue;
                        };
                        let can_read = cluster
                            .auth
                            .decide(&caller, Permission::ReadRuns, &HerdId::of(&run))?
                            .is_ok();
                        if can_read && (workspace.is_empty() || run.workspace == workspace) {
                            runs.push(api::RunChange {
                                revision,
                                run: Some(run),
                            });
                        }
                    }

                    // Several runs can share a revision. A client that resumes in the middle must
                    // receive the rest.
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
                    let _ = tokio::time::timeout(LEADER_CHECK_INTERVAL, revisions.changed()).await;
                }
            }
        },
    );
    Ok(Response::new(parts.try_flatten().boxed()))
}

pub(super) async fn get_run(
    cluster: &Cluster,
    request: Request<api::GetRunRequest>,
) -> RpcResult<Run> {
    let caller = caller(&request)?;
    cluster.barn.catch_up().await?;

    let (mut run, _) = visible_run(cluster, &request.into_inner().id, &caller)?;
    if let Some(progress) = cluster.live.progress(&run) {
        run.progress = serde_json::to_string(&progress).map_err(std::io::Error::from)?;
    }
    Ok(Response::new(run))
}

pub(super) async fn explain_run(
    cluster: &Cluster,
    request: Request<api::ExplainRunRequest>,
) -> RpcResult<api::Explanation> {
    let caller = caller(&request)?;
    cluster.barn.catch_up().await?;
    let (run, _) = visible_run(cluster, &request.into_inner().id, &caller)?;

    let barn = cluster.barn.clone();
    // A round can have thousands of runs.
    let repeat = move || {
        let decided = run
            .events
            .iter()
            .rev()
            .filter(|event| !event.round.is_empty())
            .take(MAX_DECISIONS);
        decided
            .filter_map(|event| replay(&barn, &event.round, &run.id).transpose())
            .collect::<Result<_, _>>()
            .map_err(Status::from)
    };
    Ok(Response::new(api::Explanation {
        decisions: blocking(repeat).await?,
    }))
}

pub(super) async fn cancel_run(
    cluster: &Cluster,
    request: Request<api::CancelRunRequest>,
) -> RpcResult<Run> {
    let caller = caller(&request)?;
    let id = request.into_inner().id;
    cluster.barn.catch_up().await?;

    loop {
        let (mut run, revision) = visible_run(cluster, &id, &caller)?;

        // Permission to cancel ordinary runs does not extend to jobs.
        let of_job = super::jobs::permission(run.job())
            .filter(|_| !run.job().is_preview() || run.started_by == caller.name);
        cluster
            .auth
            .require(
                &caller,
                of_job.unwrap_or(Permission::CancelRuns),
                &HerdId::of(&run),
            )
            .await?;

        if has_ended(&run) || !run.cancelled_by.is_empty() {
            return Ok(Response::new(run));
        }
        if run.following.is_some() {
            let name = &run.scenario;
            let next = format!(
                "`runi runs pause {name}` stops it, and `runi runs trigger {name}` restarts it"
            );
            return Err(Status::failed_precondition(format!(
                "`{name}` is a stream, which the cluster would restart; {next}"
            )));
        }

        cancel(&mut run, &caller.name);
        let transaction = put_run(
            Transaction::default().require(RUNS.key(&run.id), revision),
            &run,
        );
        let action = format!("cancelled the run {id} of `{}`", run.scenario);
        let mut transaction =
            record_for(only(&HerdId::of(&run)), transaction, &caller.name, action)?;
        if has_ended(&run) && run.job().is_some() {
            transaction = cluster.runs.end_job(transaction, &run, None)?;
        }

        if cluster
            .runs
            .commit_run(transaction, &run, WorkSummary::default())
            .await?
        {
            if run.state() == State::Running {
                cluster.agents.cancel(&run);
            }
            return Ok(Response::new(run));
        }
    }
}

pub(super) async fn read_log(
    cluster: &Cluster,
    request: Request<api::ReadLogRequest>,
) -> RpcResult<LogStream> {
    let caller = caller(&request)?;
    let api::ReadLogRequest { id, follow } = request.into_inner();
    cluster.barn.catch_up().await?;
    cluster
        .auth
        .require(
            &caller,
            Permission::ReadLogs,
            &HerdId::of(&visible_run(cluster, &id, &caller)?.0),
        )
        .await?;

    let (cluster, begin) = (cluster.clone(), Instant::now());
    let parts = stream::try_unfold(
        (cluster.barn.revisions(), String::new(), false),
        move |(mut revisions, after, is_last)| {
            let (cluster, token, id) = (cluster.clone(), caller.token.clone(), id.clone());
            async move {
                if is_last {
                    return Ok(None);
                }
                loop {
                    revisions.borrow_and_update();
                    if begin.elapsed() > MAX_STREAM_DURATION {
                        return Err(Status::unavailable(
                            "the request reached its limit of one hour; reconnect",
                        ));
                    }

                    // Read the run state before the log, so that no final output is missed.
                    let caller = cluster.auth.authenticate(&token)?;
                    let (run, _) = visible_run(&cluster, &id, &caller)?;
                    cluster
                        .auth
                        .require(&caller, Permission::ReadLogs, &HerdId::of(&run))
                        .await?;

                    let has_ended = !follow || has_ended(&run);
                    let entries = log_table(&id).rows_after(&cluster.barn, &after, LOG_PARTS)?;
                    let is_last = has_ended && entries.len() < LOG_PARTS;
                    if let Some(last) = entries.last() {
                        let text = entries
                            .iter()
                            .map(|entry| String::from_utf8_lossy(&entry.bytes))
                            .collect();
                        return Ok(Some((
                            api::LogChunk { text },
                            (revisions, last.id().to_owned(), is_last),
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

/// Converts the name in `NAME` or `NAME+` to a slug, as `runi run` does.
fn slug_selector(selector: &str) -> String {
    let downstream = if selector.ends_with('+') { "+" } else { "" };
    runi_model::name::slug(selector) + downstream
}

/// The herd of a scenario for which the caller needs `permission`. Returns `NOT_FOUND` if the caller
/// neither has it nor may read that herd, so that the answer does not reveal the scenario.
pub(super) async fn visible_herd(
    cluster: &Cluster,
    caller: &Caller,
    deployment: &Deployment,
    scenario: &str,
    permission: Permission,
) -> Result<String, Status> {
    if let Some(deployed) = deployment.scenarios.get(scenario) {
        let herd = deployment.herd(&deployed.herd);
        if is_allowed(cluster, caller, Permission::ReadRuns, &herd)? {
            return Ok(deployed.herd.clone());
        }

        // The audit log of the herd still records a denial.
        match cluster.auth.require(caller, permission, &herd).await {
            Ok(()) => return Ok(deployed.herd.clone()),
            Err(status) if status.code() == Code::PermissionDenied => {}
            Err(status) => return Err(status),
        }
    }

    let visible = deployment.scenarios.iter().filter(|(_, known)| {
        let herd = deployment.herd(&known.herd);
        is_allowed(cluster, caller, Permission::ReadRuns, &herd).unwrap_or(false)
    });
    let next = nearest(scenario, visible.map(|(name, _)| name.as_str())).map_or_else(
        || "`runi runs ps` lists your scenarios".to_owned(),
        |near| format!("did you mean `{near}`?"),
    );
    Err(Status::not_found(format!(
        "`{}` has no scenario `{scenario}`; {next}",
        deployment.workspace
    )))
}

/// Resolves selectors to scenario names. `NAME+` includes everything downstream, and an empty list
/// selects the whole deployment. A scenario includes its materialized steps.
fn select_scenarios(deployment: &Deployment, scenarios: &[String]) -> BTreeSet<String> {
    let named = || {
        scenarios
            .iter()
            .map(|name| name.strip_suffix('+').unwrap_or(name))
    };

    let mut chosen = deployment.with_downstream(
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

    // Streams restart only if they are selected by name.
    for (name, _) in deployment
        .services()
        .filter(|(name, _)| named().all(|named| named != name.as_str()))
    {
        chosen.remove(name);
    }
    deployment.with_parts(chosen)
}

/// Adds the audit record for manually started runs. `during` describes their intervals.
fn audit_start(
    transaction: Transaction,
    deployment: &Deployment,
    runs: &[Run],
    during: &str,
    caller: &Caller,
) -> Result<Transaction, BarnError> {
    let (workspace, environment) = (&deployment.workspace, &deployment.environment);
    let herds: BTreeSet<&String> = runs.iter().map(|run| &run.herd).collect();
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
                deployment.herd(herd),
                (herds.len() > 1).then(|| action(Some(herd))),
            )
        })
        .collect();
    record_for(readers, transaction, &caller.name, action(None))
}
