//! Starts runs on agents, and moves those of lost agents. Only the leader does this. Each decision is a transaction that fails if the run has
//! changed meanwhile, so an old leader cannot do harm.

use crate::audit::{only, record_for};
use crate::backfill;
use crate::barn::{BarnError, Transaction};
use crate::budgets::{self, budgets};
use crate::catalog::written_for;
use crate::cluster::Cluster;
use crate::decisions::Round;
use crate::deployment::Deployment;
use crate::erasures::{self, Holds};
use crate::jobs;
use crate::machines::KnownMachine;
use crate::overrides;
use crate::records::{self, MACHINES, deployment_key, latest_key, put_run};
use crate::runs::{WHOSE_OUTPUT, change, decided_in, lose, note};
use crate::scheduler::{Load, Request, Wait, outcome, prioritized, rank, runs_on};
use crate::schedules::Deployments;
use crate::streams::{self, Streams};
use crate::tidy::tidy;
use futures::{StreamExt, TryStreamExt, stream};
use runi_api::v1::run::State;
use runi_api::v1::{self as api, Members, Order, Run, order};
use runi_lang::workspace::herd::{Herd, Network};
use runi_telemetry::Work;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How long an agent may be missing before others get its runs. It goes on with them meanwhile.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long agents may take to find a new leader. Until then, nobody can say that one is missing.
pub(crate) const RECONNECT: Duration = Duration::from_secs(15);
/// How often old records are removed.
const TIDY: Duration = Duration::from_secs(3600);
/// How many runs start at the same time. The members store what they get together as one piece.
const AT_ONCE: usize = 256;
/// The longest time between two rounds.
const ROUND: Duration = Duration::from_secs(1);

/// Tests cannot wait for a minute, so they name a number of seconds. A release does not read the variable.
fn patience() -> Duration {
    let seconds =
        cfg!(debug_assertions).then(|| std::env::var("RUNI_TEST_PATIENCE").ok()?.parse().ok());
    seconds.flatten().map_or(PATIENCE, Duration::from_secs)
}

/// Works until the process ends.
pub(crate) async fn control(cluster: Cluster) {
    let mut revisions = cluster.barn.revisions();
    let mut known = cluster.barn.members().addresses;
    let (mut seen, mut is_due, mut tidied) = (0, true, Instant::now());
    let (mut leads_since, mut deployments) = (None, Deployments::default());
    // Changes of other things must not put it off.
    let mut rounds = tokio::time::interval(ROUND);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        // Most changes are about other things, such as logs.
        let revision = *revisions.borrow_and_update();
        is_due |= cluster
            .barn
            .changes(seen, records::QUEUE)
            .is_none_or(|changes| !changes.is_empty());
        seen = revision;
        if cluster.barn.leads() {
            let leads_since = *leads_since.get_or_insert_with(|| {
                cluster
                    .telemetry
                    .note(cluster.identity.name(), "this member leads the cluster now");
                Instant::now()
            });
            let members = cluster.barn.members().addresses;
            if members != known {
                known = members;
                let order = order::Order::Members(Members {
                    addresses: known.values().cloned().collect(),
                });
                cluster.agents.send_to_all(&Order { order: Some(order) });
            }
            if is_due
                && let Err(error) = cluster
                    .rounds
                    .timed(round(
                        &cluster,
                        &mut deployments,
                        leads_since.elapsed() < RECONNECT,
                    ))
                    .await
            {
                tracing::warn!(%error, "cannot start runs");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            if tidied.elapsed() > TIDY {
                tidied = Instant::now();
                if let Err(error) = tidy(&cluster).await {
                    tracing::warn!(%error, "cannot remove what nobody needs any more");
                }
            }
        } else {
            leads_since = None;
            cluster.agents.disconnect_all();
        }
        is_due = tokio::select! {
            _ = revisions.changed() => false,
            () = cluster.agents.changed.notified() => true,
            _ = rounds.tick() => true,
        };
    }
}

/// Starts all runs that can start. `is_new` says that some agents may not have found this leader yet.
async fn round(cluster: &Cluster, known: &mut Deployments, is_new: bool) -> Result<(), BarnError> {
    streams::keep(&cluster.barn, known).await?;
    let queue = records::queue(&cluster.barn)?;
    if queue.is_empty() || cluster.barn.check_room().is_err() {
        return Ok(());
    }
    let mut herds: BTreeMap<String, Herd> = BTreeMap::new();
    for name in queue
        .iter()
        .map(|(run, _)| &run.herd)
        .collect::<BTreeSet<_>>()
    {
        herds.extend(
            cluster
                .herd(name)?
                .map(|stored| (name.clone(), stored.herd)),
        );
    }
    let budgets = budgets(&cluster.barn, herds.values())?;
    let running = || {
        queue
            .iter()
            .map(|(run, _)| run)
            .filter(|run| run.state() == State::Running)
    };
    let nodes = cluster
        .agents
        .nodes(&cluster.drained()?, &cluster.full_machines()?);
    let mut load = Load::new(&nodes, herds.values(), running());
    let mut round = Round::new(load.clone());
    let mut active: BTreeSet<String> = running()
        .filter(|run| !run.job().is_preview())
        .map(latest_key)
        .collect();
    let holds = Holds::of(&cluster.barn, &queue, &herds, &nodes)?;
    let streams = Streams::of(cluster, known, &queue, &herds, &budgets, &holds)?;
    // The queue has the oldest runs first.
    let whole = queue
        .iter()
        .map(|(run, _)| run)
        .filter(|run| !takes_newest(run));
    let newest: BTreeMap<String, String> = whole
        .map(|run| (latest_key(run), run.artifact.clone()))
        .collect();
    let mut deployments: BTreeMap<String, Option<Deployment>> = BTreeMap::new();
    // The first run of each herd that waits until others end.
    let mut first_waiting: BTreeMap<String, Run> = BTreeMap::new();
    let (mut starts, mut explanations, mut ready) = (Vec::new(), Vec::new(), Vec::new());
    for (mut run, revision) in prioritized(queue) {
        if let Some(why) = streams.stops.get(&run.id) {
            cluster.stop_stream(run, revision, why).await?;
            continue;
        }
        match run.state() {
            State::Running => {
                if cluster
                    .agents
                    .missing_since(&run.agent)
                    .is_some_and(|since| since.elapsed() > patience())
                {
                    let why = format!("the agent `{}` is lost", run.agent);
                    lose(&mut run, &why);
                    cluster.save(&run, revision).await?;
                } else if !cluster.agents.knows(&run) {
                    // The leader could not say in time that it was stored who has the run.
                    let why = format!("the agent `{}` did not get it", run.agent);
                    lose(&mut run, &why);
                    cluster.save(&run, revision).await?;
                }
                continue;
            }
            State::Waiting => {}
            _ => continue,
        }
        let scenario = latest_key(&run);
        if !takes_newest(&run)
            && run.following.is_none()
            && newest
                .get(&scenario)
                .is_some_and(|newest| *newest != run.artifact)
        {
            change(
                &mut run,
                State::Skipped,
                "a newer version of the scenario runs instead",
            );
            cluster.save(&run, revision).await?;
            continue;
        }
        let key = deployment_key(&run.workspace, &run.environment);
        if !deployments.contains_key(&key) {
            let deployment = records::json(&cluster.barn, &key)?.map(|(deployment, _)| deployment);
            deployments.insert(key.clone(), deployment);
        }
        let deployment = deployments.get(&key).and_then(Option::as_ref);
        let Some(deployed) = deployment.and_then(|deployment| jobs::needs(deployment, &run)) else {
            change(
                &mut run,
                State::Skipped,
                "the scenario is not declared any more",
            );
            cluster.save(&run, revision).await?;
            continue;
        };
        if !run.interval.is_empty() && !backfill::fits(&run, &deployed) {
            change(
                &mut run,
                State::Skipped,
                "the scenario has another interval or another herd now",
            );
            cluster.save(&run, revision).await?;
            continue;
        }
        if let Some(reason) = holds.reason(&run, &active) {
            explanations.extend(explained(run, revision, reason));
            continue;
        }
        // Both would write the same outputs.
        if active.contains(&scenario) && !run.job().is_preview() {
            explanations.extend(explained(
                run,
                revision,
                "waits for an earlier run of the same scenario".to_owned(),
            ));
            continue;
        }
        match upstream(cluster, &run)? {
            Upstream::Succeeded => {}
            Upstream::Waiting(reason) => {
                explanations.extend(explained(run, revision, reason));
                continue;
            }
            Upstream::Failed(reason) => {
                change(&mut run, State::Skipped, reason);
                cluster.save(&run, revision).await?;
                continue;
            }
        }
        // The law does not wait for the next month.
        if let Some(reason) = budgets
            .get(&run.herd)
            .filter(|_| !run.job().is_for_herd())
            .and_then(budgets::stop)
        {
            explanations.extend(explained(run, revision, reason));
            continue;
        }
        let herd = herds.get(&run.herd);
        // Otherwise, small runs would keep a large one with a higher priority out for ever.
        if let Some(first) = first_waiting
            .get(&run.herd)
            .filter(|first| rank(first) > rank(&run))
        {
            let reason = format!(
                "waits for `{}`, which has a higher priority",
                first.scenario
            );
            explanations.extend(explained(run, revision, reason));
            continue;
        }
        // The quotas and the overrides may have changed since the run was created.
        overrides::prepare(&cluster.barn, &mut run, &deployed, herd)?;
        if let Some(deployment) = deployment.filter(|_| run.job().is_for_herd()) {
            erasures::fit(&cluster.barn, &mut run, deployment, herd, &nodes)?;
        }
        let request = Request::of(&run);
        ready.push(request.clone());
        match load.place(&request, &nodes) {
            Err(Wait::ForMachines(_)) if is_new => {}
            Err(wait) => {
                let mut more = String::new();
                if matches!(wait, Wait::ForRuns(_)) {
                    more = streams.in_the_way(&run.herd, load.is_within_quotas(&request));
                    first_waiting
                        .entry(run.herd.clone())
                        .or_insert_with(|| run.clone());
                }
                let decision = outcome(Err(wait));
                let reason = format!("{decision}{more}");
                if run.reason != reason {
                    // The event has only what the scheduler can repeat.
                    run.reason = reason;
                    note(&mut run, decision);
                    round.add(request);
                    decided_in(&mut run, &round.id);
                    explanations.push((run, revision));
                }
            }
            Ok(placed) => {
                round.add(request);
                if let Some(warning) = budgets.get(&run.herd).and_then(budgets::warning) {
                    note(&mut run, warning);
                }
                run.agent.clone_from(&placed.agent.name);
                run.executors
                    .iter_mut()
                    .zip(placed.executors)
                    .for_each(|(executor, node)| executor.agent.clone_from(&node.name));
                if let Some(deployment) = deployment.filter(|_| takes_newest(&run)) {
                    run.artifact.clone_from(&deployment.artifact);
                    run.again |= backfill::reads_new_rows(&cluster.barn, &run)?;
                }
                active.extend(Some(scenario).filter(|_| !run.job().is_preview()));
                starts.push(Start {
                    revision,
                    round: round.id.clone(),
                    secrets: deployed.secrets.clone(),
                    outputs: deployment
                        .and_then(|deployment| deployment.outputs.clone())
                        .unwrap_or_default(),
                    network: herd
                        .map(|herd| herd.isolation.network.clone())
                        .unwrap_or_default(),
                    doubts: holds.doubts(&run),
                    written: deployment.map_or(Ok(Vec::new()), |deployment| {
                        written_for(&cluster.barn, deployment, &deployed)
                    })?,
                    run,
                });
            }
        }
    }
    cluster.agents.set_ready(ready);
    round.store(&cluster.barn, &nodes).await?;
    let policy = cluster.run_policy()?;
    let started: Vec<_> = stream::iter(starts)
        .map(|ready| start(cluster, ready, &policy))
        .buffer_unordered(AT_ONCE)
        .collect()
        .await;
    // All of them have to end, because some runs are stored as running already.
    started.into_iter().collect::<Result<(), _>>()?;
    let saved = stream::iter(explanations)
        .map(|(run, revision)| async move { cluster.save(&run, revision).await.map(drop) });
    saved.buffer_unordered(AT_ONCE).try_collect::<()>().await
}

/// Whether a run gets the newest version of its scenario, because no other run would process its interval or do its job.
fn takes_newest(run: &Run) -> bool {
    !run.interval.is_empty() || run.job().is_some()
}

/// What the runs have come to whose outputs a run reads.
enum Upstream {
    Succeeded,
    Waiting(String),
    Failed(String),
}

fn upstream(cluster: &Cluster, run: &Run) -> Result<Upstream, BarnError> {
    let mut waiting = None;
    for id in &run.after {
        // Old runs are removed only after they have ended.
        let Some((before, _)) = records::run(&cluster.barn, id)? else {
            continue;
        };
        match before.state() {
            State::Succeeded => {}
            State::Running
                if before
                    .following
                    .as_ref()
                    .is_some_and(|following| following.caught_up) => {}
            State::Waiting | State::Running | State::Unspecified => {
                waiting = Some(format!("waits for `{}`", before.scenario))
            }
            State::Failed => {
                return Ok(Upstream::Failed(format!(
                    "`{}`, {WHOSE_OUTPUT}, has failed",
                    before.scenario
                )));
            }
            State::Cancelled | State::Skipped => {
                return Ok(Upstream::Failed(format!(
                    "`{}`, {WHOSE_OUTPUT}, did not run",
                    before.scenario
                )));
            }
        }
    }
    Ok(waiting.map_or(Upstream::Succeeded, Upstream::Waiting))
}

/// A run with the reason why it waits. `None` if this is not new.
fn explained(mut run: Run, revision: u64, reason: String) -> Option<(Run, u64)> {
    if run.reason == reason {
        return None;
    }
    run.reason.clone_from(&reason);
    note(&mut run, reason);
    Some((run, revision))
}

/// A run that can start on its agent.
struct Start {
    run: Run,
    revision: u64,
    /// The round that has chosen the agent.
    round: String,
    /// The references of the secrets that it needs, and whether the cluster creates a missing one.
    secrets: BTreeMap<String, bool>,
    outputs: String,
    network: Network,
    doubts: Vec<String>,
    written: Vec<String>,
}

/// Gives a run to its agent, unless it has changed meanwhile, or cannot start.
async fn start(cluster: &Cluster, ready: Start, policy: &str) -> Result<(), BarnError> {
    let Start {
        mut run,
        revision,
        round,
        secrets,
        outputs,
        network,
        doubts,
        written,
    } = ready;
    let secrets = match cluster.secrets_of(&run, &secrets).await? {
        Ok(secrets) => secrets,
        Err(reason) => {
            change(&mut run, State::Failed, reason);
            cluster.save(&run, revision).await?;
            return Ok(());
        }
    };
    let (agent, job) = (run.agent.clone(), cluster.job_request(&run)?);
    let machine = format!("{MACHINES}{agent}");
    let Some((
        KnownMachine {
            is_drained: false, ..
        },
        machine_revision,
    )) = records::json(&cluster.barn, &machine)?
    else {
        return Ok(());
    };
    // Before the values leave the cluster, it is stored who gets them.
    for reference in secrets.keys() {
        note(&mut run, format!("`{agent}` gets `{reference}`"));
    }
    for one in run.overrides.clone() {
        note(&mut run, format!("gets {one}, which `{}` has set", one.by));
    }
    let place = runs_on(&agent, run.executors.iter().map(|executor| &executor.agent));
    change(&mut run, State::Running, place);
    decided_in(&mut run, &round);
    let mut transaction = put_run(
        Transaction::default()
            .require(records::run_key(&run.id), revision)
            .require(machine, machine_revision),
        &run,
    );
    if !secrets.is_empty() {
        let names: Vec<String> = secrets
            .keys()
            .map(|reference| format!("`{reference}`"))
            .collect();
        let action = format!(
            "got {} for the run {} of `{}`",
            names.join(", "),
            run.id,
            run.scenario
        );
        transaction = record_for(only(&run.herd), transaction, &agent, action)?;
    }
    let directories = cluster.used_directories(&run)?;
    if !cluster
        .commit_run(
            cluster.with_directory(transaction, &run)?,
            &run,
            Work::default(),
        )
        .await?
    {
        return Ok(());
    }
    let key = cluster.vault.file_key(&run.herd).to_vec().into();
    let (network, hosts) = match network {
        Network::Nothing => (false, Vec::new()),
        Network::Hosts(hosts) => (false, hosts),
        Network::Everything => (true, Vec::new()),
    };
    let token = cluster.run_tokens.token(&run, &cluster.issuer()?)?;
    let order = api::Start {
        run: Some(run.clone()),
        policy: policy.to_owned(),
        secrets,
        network,
        key,
        hosts,
        outputs,
        token,
        job,
        directories,
        doubts,
        written,
    };
    if !cluster.agents.send(
        &agent,
        Order {
            order: Some(order::Order::Start(order)),
        },
    ) {
        let revision = cluster
            .barn
            .get(&records::run_key(&run.id))?
            .map_or(0, |entry| entry.revision);
        lose(&mut run, &format!("the agent `{agent}` did not get it"));
        cluster.save(&run, revision).await?;
        return Ok(());
    }
    // Somebody may have cancelled it before the agent knew it.
    if records::run(&cluster.barn, &run.id)?.is_some_and(|(now, _)| !now.cancelled_by.is_empty()) {
        cluster.agents.cancel(&run);
    }
    Ok(())
}
