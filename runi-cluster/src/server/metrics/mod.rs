//! The Prometheus endpoint. Each server responds locally, with series for the herds in which the
//! caller has `read:metrics`.
//!
//! Herd series are derived from the replicated state, so they are identical on all servers and
//! survive restarts and elections. Only the leader has the live counters of batch runs, and the time
//! of the last GitOps poll.

mod gitops;

use super::cluster::Cluster;
use crate::auth::caller::Caller;
use crate::auth::herds::declared_herds;
use crate::catalog::budgets::budgets;
use crate::deploy::deployment::{DEPLOYMENTS, Deployment};
use crate::scheduling::schedules;
use crate::scheduling::status::rate;
use crate::scheduling::streams::StreamService;
use crate::scheduling::usage::{TOTALS, deployed_scenarios};
use crate::store::BarnError;
use crate::store::keys::HerdId;
use crate::store::keys::UsageId;
use crate::store::runs::{active_runs, reserved};
use crate::util::seconds_now;
use runi_api::v1::Run;
use runi_api::v1::run::State;
use runi_lang::workspace::Permission;
use runi_model::record::RunProgress;
use runi_telemetry::metrics::{Metric, Metrics};
use runi_telemetry::{ScenarioLabels, describe_active_runs};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::time::SystemTime;

pub(crate) const PATH: &str = "/metrics";

const INFO: Metric = Metric(
    "runi_server_info",
    "The name and the version of this server.",
);
const LEADS: Metric = Metric(
    "runi_server_leads",
    "Whether this server is the leader of a quorum.",
);
const DISK_FULL: Metric = Metric(
    "runi_server_disk_full",
    "Whether this server rejects writes because its disk is full.",
);
const CHANGES: Metric = Metric(
    "runi_state_changes_total",
    "State changes that this server has applied.",
);
const ROUNDS: Metric = Metric(
    "runi_scheduler_rounds_total",
    "Scheduling rounds on this server.",
);
const ROUND_SECONDS: Metric = Metric(
    "runi_scheduler_seconds_total",
    "The time spent in scheduling rounds.",
);
const MESSAGES: Metric = Metric(
    "runi_telemetry_messages_total",
    "Telemetry messages that this server has sent or dropped.",
);
const SERVERS: Metric = Metric("runi_servers", "Servers, as the leader sees them.");
const AGENTS: Metric = Metric(
    "runi_agents",
    "Nodes that can run scenarios, as the leader sees them.",
);
const CORES: Metric = Metric(
    "runi_capacity_cores",
    "The cores of all connected agents that are not drained.",
);
const MEMORY: Metric = Metric(
    "runi_capacity_memory_bytes",
    "The memory of all connected agents that are not drained.",
);
const ACTIVE: Metric = Metric("runi_active_runs", "Runs that are waiting or running.");
const WAIT: Metric = Metric(
    "runi_longest_wait_seconds",
    "The age of the oldest waiting run.",
);
const LATE: Metric = Metric(
    "runi_schedule_late_seconds",
    "How long a scheduled scenario's next successful run is overdue.",
);
const FOLLOWING: Metric = Metric(
    "runi_stream_following",
    "Whether a stream is reading its sources. A paused one has no series.",
);
const RESERVED_CORES: Metric = Metric(
    "runi_reserved_cores",
    "The cores that running slices may use.",
);
const RESERVED_MEMORY: Metric = Metric(
    "runi_reserved_memory_bytes",
    "The memory that running slices may use.",
);
const BUDGET: Metric = Metric(
    "runi_budget_used_ratio",
    "A herd's spending this month, as a fraction of its budget's `warn` or `stop` threshold.",
);

pub(crate) fn scrape(cluster: &Cluster, caller: &Caller) -> Result<String, BarnError> {
    let mut metrics = Metrics::default();
    add_server_metrics(cluster, &mut metrics)?;
    let (servers, leads) = (cluster.barn.servers(), cluster.barn.is_leader());
    if leads {
        add_node_metrics(cluster, &mut metrics)?;
    }
    // Without a leader or with a full disk, the local replica and the caller's roles may be stale.
    if leads
        || (servers.leader.is_some_and(|leader| leader != servers.own)
            && !cluster.barn.is_stale_replica())
    {
        add_herd_metrics(cluster, caller, &mut metrics)?;
    }
    Ok(metrics.to_string())
}

fn add_server_metrics(cluster: &Cluster, metrics: &mut Metrics) -> Result<(), BarnError> {
    metrics.add(
        INFO,
        &[
            ("server", cluster.identity.name()),
            ("version", env!("CARGO_PKG_VERSION")),
        ],
        1.0,
    );
    metrics.add(LEADS, &[], f64::from(cluster.barn.is_leader()));
    metrics.add(DISK_FULL, &[], f64::from(*cluster.barn.is_full().borrow()));
    metrics.add(CHANGES, &[], cluster.barn.revision()? as f64);
    metrics.add(ROUNDS, &[], cluster.rounds.count.load(Relaxed) as f64);
    metrics.add(
        ROUND_SECONDS,
        &[],
        cluster.rounds.microseconds.load(Relaxed) as f64 / 1e6,
    );

    for delivery in cluster.telemetry.deliveries() {
        metrics.add(
            MESSAGES,
            &[("signal", delivery.signal), ("outcome", "sent")],
            delivery.sent as f64,
        );
        metrics.add(
            MESSAGES,
            &[("signal", delivery.signal), ("outcome", "dropped")],
            delivery.dropped as f64,
        );
    }
    Ok(())
}

fn add_node_metrics(cluster: &Cluster, metrics: &mut Metrics) -> Result<(), BarnError> {
    let servers = cluster.barn.servers();
    let connected = servers
        .addresses
        .keys()
        .filter(|id| servers.connected.contains(id))
        .count();
    metrics.add(SERVERS, &[("state", "connected")], connected as f64);
    metrics.add(
        SERVERS,
        &[("state", "missing")],
        (servers.addresses.len() - connected) as f64,
    );

    let drained = cluster.membership.drained()?;
    let mut ready = cluster.agents.nodes(&drained, &BTreeSet::new());
    ready.retain(|node| !node.is_drained);
    let missing = cluster
        .membership
        .node_names()?
        .len()
        .saturating_sub(ready.len() + drained.len());
    for (state, count) in [
        ("ready", ready.len()),
        ("drained", drained.len()),
        ("missing", missing),
    ] {
        metrics.add(AGENTS, &[("state", state)], count as f64);
    }

    metrics.add(
        CORES,
        &[],
        ready
            .iter()
            .fold(0.0, |sum, node| sum + node.capacity.0 as f64)
            / 1000.0,
    );
    metrics.add(
        MEMORY,
        &[],
        ready
            .iter()
            .fold(0.0, |sum, node| sum + node.capacity.1 as f64),
    );
    Ok(())
}

fn add_herd_metrics(
    cluster: &Cluster,
    caller: &Caller,
    metrics: &mut Metrics,
) -> Result<(), BarnError> {
    let barn = &cluster.barn;
    let access = cluster.auth.access(caller)?;
    let is_readable = |herd: &HerdId| access.allows(Permission::ReadMetrics, herd);

    let mut declared = declared_herds(barn)?;
    declared.retain(|herd, _| is_readable(herd));
    let mut scenarios = deployed_scenarios(barn)?;
    scenarios.retain(|it| is_readable(&HerdId::new(&it.herd, &it.environment)));

    for scenario in &scenarios {
        if let Some((totals, _)) = TOTALS.get(barn, &UsageId::new(scenario))? {
            totals.describe(scenario, metrics);
        }
    }

    for budget in budgets(barn, &declared)?.into_values() {
        for (limit, amount) in [("warn", budget.warn), ("stop", budget.stop)]
            .into_iter()
            .filter(|(_, amount)| *amount > 0.0)
        {
            metrics.add(
                BUDGET,
                &[
                    ("herd", &budget.herd),
                    ("environment", &budget.environment),
                    ("limit", limit),
                ],
                budget.spent / amount,
            );
        }
    }

    for deployment in DEPLOYMENTS.values(barn)? {
        for (name, deployed) in deployment
            .services()
            .filter(|(_, deployed)| is_readable(&deployment.herd(&deployed.herd)))
        {
            let service = StreamService::load(barn, &deployment, name)?;
            let Deployment {
                workspace,
                environment,
                ..
            } = &deployment;
            let names = [
                ("herd", &deployed.herd),
                ("workspace", workspace),
                ("environment", environment),
                ("scenario", name),
            ];
            if service.paused_by.is_none() {
                metrics.add(
                    FOLLOWING,
                    &names.map(|(label, name)| (label, name.as_str())),
                    f64::from(service.is_following()),
                );
            }
        }

        for one in schedules::describe(barn, &deployment, seconds_now())?
            .iter()
            .filter(|one| is_readable(&deployment.herd(&one.herd)))
        {
            let names = [
                ("herd", &one.herd),
                ("workspace", &one.workspace),
                ("environment", &one.environment),
                ("scenario", &one.scenario),
            ];
            metrics.add(
                LATE,
                &names.map(|(label, name)| (label, name.as_str())),
                one.late_seconds as f64,
            );
        }
    }

    let allows = access.memoized();
    for rated in rate(&cluster.barn, &cluster.catalogs.latest())? {
        rated
            .rows()
            .for_each(|row| row.add_metrics(&allows, metrics));
    }
    gitops::add_metrics(cluster, caller, &scenarios, metrics)?;

    let names = scenarios.iter().map(|scenario| scenario.herd.as_str());
    let names = names.chain(declared.keys().map(HerdId::name));
    let mut active: BTreeMap<&str, Vec<Run>> = names.map(|name| (name, Vec::new())).collect();
    for (run, _) in active_runs(barn)? {
        let is_visible = is_readable(&HerdId::of(&run));
        if let Some(runs) = active.get_mut(run.herd.as_str()).filter(|_| is_visible) {
            runs.push(run);
        }
    }
    for (herd, runs) in &active {
        add_queue_metrics(herd, runs, metrics);
        add_progress_metrics(cluster, runs, metrics);
    }
    Ok(())
}

fn add_progress_metrics(cluster: &Cluster, runs: &[Run], metrics: &mut Metrics) {
    let mut by_scenario: BTreeMap<ScenarioLabels, Vec<RunProgress>> = BTreeMap::new();
    for run in runs {
        let scenario = ScenarioLabels {
            herd: run.herd.clone(),
            workspace: run.workspace.clone(),
            environment: run.environment.clone(),
            name: run.scenario.clone(),
        };
        by_scenario
            .entry(scenario)
            .or_default()
            .extend(cluster.live.progress(run));
    }

    for (scenario, runs) in &by_scenario {
        describe_active_runs(scenario, runs, metrics);
    }
}

fn add_queue_metrics(herd: &str, runs: &[Run], metrics: &mut Metrics) {
    let herd = ("herd", herd);
    let in_state = |state: State| runs.iter().filter(move |run| run.state() == state);
    metrics.add(
        ACTIVE,
        &[herd, ("state", "waiting")],
        in_state(State::Waiting).count() as f64,
    );
    metrics.add(
        ACTIVE,
        &[herd, ("state", "running")],
        in_state(State::Running).count() as f64,
    );

    let ages = in_state(State::Waiting)
        .filter_map(|run| SystemTime::try_from(run.created?).ok()?.elapsed().ok());
    metrics.add(
        WAIT,
        &[herd],
        ages.max().unwrap_or_default().as_secs() as f64,
    );

    let limits = || {
        in_state(State::Running)
            .flat_map(reserved)
            .map(|(_, limits)| limits)
    };
    metrics.add(
        RESERVED_CORES,
        &[herd],
        limits().fold(0.0, |sum, limits| sum + limits.cpu_milli as f64) / 1000.0,
    );
    metrics.add(
        RESERVED_MEMORY,
        &[herd],
        limits().fold(0.0, |sum, limits| sum + limits.memory as f64),
    );
}
