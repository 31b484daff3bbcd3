//! `/metrics`: what Prometheus reads. Each member answers by itself, with the series of those herds in which the caller can `read:metrics`.
//!
//! The series of herds come from the state, so all members have the same ones, and they go on after a restart or an election.

use crate::access::Caller;
use crate::barn::{Barn, BarnError};
use crate::budgets::budgets;
use crate::cluster::Cluster;
use crate::deployment::Deployment;
use crate::records::{self, DEPLOYMENTS, HERDS, all_json, json};
use crate::roles::{StoredHerd, decide};
use crate::runs::{reserved, seconds_now};
use crate::schedules;
use crate::streams::Service;
use crate::usage::{TOTALS, scenario_key};
use runi_api::v1::Run;
use runi_api::v1::run::State;
use runi_lang::workspace::{Herd, Permission};
use runi_telemetry::metrics::{Metric, Metrics};
use runi_telemetry::{Scenario, Totals};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Instant, SystemTime};

pub(crate) const PATH: &str = "/metrics";

const INFO: Metric = Metric(
    "runi_member_info",
    "The name and the version of this member.",
);
const LEADS: Metric = Metric("runi_member_leads", "Whether this member leads a majority.");
const DISK_FULL: Metric = Metric(
    "runi_member_disk_full",
    "Whether this member stores no changes, because its disk is full.",
);
const CHANGES: Metric = Metric(
    "runi_state_changes_total",
    "Changes of the state that this member has applied.",
);
const ROUNDS: Metric = Metric(
    "runi_scheduler_rounds_total",
    "Rounds of the scheduler on this member.",
);
const ROUND_SECONDS: Metric = Metric(
    "runi_scheduler_seconds_total",
    "How long these rounds took.",
);
const MESSAGES: Metric = Metric(
    "runi_telemetry_messages_total",
    "Messages that this member has sent to receivers, or has dropped.",
);
const MEMBERS: Metric = Metric("runi_members", "Members, as the leader sees them.");
const AGENTS: Metric = Metric(
    "runi_agents",
    "Machines that can run scenarios, as the leader sees them.",
);
const CORES: Metric = Metric(
    "runi_capacity_cores",
    "The cores of all connected agents that are not drained.",
);
const MEMORY: Metric = Metric(
    "runi_capacity_memory_bytes",
    "The memory of all connected agents that are not drained.",
);
const ACTIVE: Metric = Metric("runi_active_runs", "Runs that have not ended.");
const WAIT: Metric = Metric(
    "runi_longest_wait_seconds",
    "The age of the oldest run that waits.",
);
const LATE: Metric = Metric(
    "runi_schedule_late_seconds",
    "For how long a success of a scenario with a schedule is overdue.",
);
const FOLLOWING: Metric = Metric(
    "runi_stream_following",
    "Whether a stream follows its sources. A paused one has no series.",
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
    "What a herd has spent in this month, as a share of `warn` or `stop` of its budget.",
);

/// The rounds of the scheduler since this process has started.
#[derive(Default)]
pub(crate) struct Rounds {
    count: AtomicU64,
    microseconds: AtomicU64,
}

impl Rounds {
    pub(crate) async fn timed<T>(&self, round: impl Future<Output = T>) -> T {
        let start = Instant::now();
        let result = round.await;
        self.count.fetch_add(1, Relaxed);
        self.microseconds
            .fetch_add(start.elapsed().as_micros() as u64, Relaxed);
        result
    }
}

pub(crate) fn scrape(cluster: &Cluster, caller: &Caller) -> Result<String, BarnError> {
    let mut metrics = Metrics::default();
    of_member(cluster, &mut metrics)?;
    let (members, leads) = (cluster.barn.members(), cluster.barn.leads());
    if leads {
        of_machines(cluster, &mut metrics)?;
    }
    // Without a leader or with a full disk, its copy of the state may be old, and so may be the roles of the caller.
    if leads
        || (members.leader.is_some_and(|leader| leader != members.own)
            && !cluster.barn.is_left_behind())
    {
        of_herds(&cluster.barn, caller, &mut metrics)?;
    }
    Ok(metrics.to_string())
}

fn of_member(cluster: &Cluster, metrics: &mut Metrics) -> Result<(), BarnError> {
    metrics.add(
        INFO,
        &[
            ("member", cluster.identity.name()),
            ("version", env!("CARGO_PKG_VERSION")),
        ],
        1.0,
    );
    metrics.add(LEADS, &[], f64::from(cluster.barn.leads()));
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

fn of_machines(cluster: &Cluster, metrics: &mut Metrics) -> Result<(), BarnError> {
    let members = cluster.barn.members();
    let connected = members
        .addresses
        .keys()
        .filter(|id| members.connected.contains(id))
        .count();
    metrics.add(MEMBERS, &[("state", "connected")], connected as f64);
    metrics.add(
        MEMBERS,
        &[("state", "missing")],
        (members.addresses.len() - connected) as f64,
    );
    let drained = cluster.drained()?;
    let mut ready = cluster.agents.nodes(&drained, &BTreeSet::new());
    ready.retain(|node| !node.is_drained);
    let missing = cluster
        .machine_names()?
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

/// The herds that workspaces declare, by name.
pub(crate) fn declared_herds(barn: &Barn) -> Result<BTreeMap<String, Herd>, BarnError> {
    Ok(all_json::<StoredHerd>(barn, HERDS)?
        .into_iter()
        .map(|stored| (stored.herd.name.clone(), stored.herd))
        .collect())
}

fn of_herds(barn: &Barn, caller: &Caller, metrics: &mut Metrics) -> Result<(), BarnError> {
    let (declared, scenarios) = (declared_herds(barn)?, scenarios(barn)?);
    let names = scenarios
        .iter()
        .map(|scenario| &scenario.herd)
        .chain(declared.keys())
        .collect::<BTreeSet<_>>()
        .into_iter();
    let readable = names
        .filter(|name| decide(caller, Permission::ReadMetrics, name, declared.get(*name)).is_ok());
    let mut active: BTreeMap<&String, Vec<Run>> = readable.map(|name| (name, Vec::new())).collect();
    for scenario in scenarios
        .iter()
        .filter(|scenario| active.contains_key(&scenario.herd))
    {
        if let Some((totals, _)) =
            json::<Totals>(barn, &format!("{TOTALS}{}", scenario_key(scenario)))?
        {
            totals.describe(scenario, metrics);
        }
    }
    for (name, budget) in budgets(
        barn,
        declared
            .values()
            .filter(|herd| active.contains_key(&herd.name)),
    )? {
        for (limit, amount) in [("warn", budget.warn), ("stop", budget.stop)]
            .into_iter()
            .filter(|(_, amount)| *amount > 0.0)
        {
            metrics.add(
                BUDGET,
                &[("herd", &name), ("limit", limit)],
                budget.spent / amount,
            );
        }
    }
    for deployment in all_json::<Deployment>(barn, DEPLOYMENTS)? {
        for (name, deployed) in deployment
            .services()
            .filter(|(_, deployed)| active.contains_key(&deployed.herd))
        {
            let service = Service::of(barn, &deployment, name)?;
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
            .filter(|one| active.contains_key(&one.herd))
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
    let queue = records::queue(barn)?;
    for (run, _) in &queue {
        active
            .get_mut(&run.herd)
            .into_iter()
            .for_each(|runs| runs.push(run.clone()));
    }
    active
        .iter()
        .for_each(|(herd, runs)| of_queue(herd, runs, metrics));
    Ok(())
}

fn of_queue(herd: &str, runs: &[Run], metrics: &mut Metrics) {
    let herd = ("herd", herd);
    let those = |state: State| runs.iter().filter(move |run| run.state() == state);
    metrics.add(
        ACTIVE,
        &[herd, ("state", "waiting")],
        those(State::Waiting).count() as f64,
    );
    metrics.add(
        ACTIVE,
        &[herd, ("state", "running")],
        those(State::Running).count() as f64,
    );
    let ages = those(State::Waiting)
        .filter_map(|run| SystemTime::try_from(run.created?).ok()?.elapsed().ok());
    metrics.add(
        WAIT,
        &[herd],
        ages.max().unwrap_or_default().as_secs() as f64,
    );
    let limits = || {
        those(State::Running)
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

/// Those that the cluster runs. Others have no series.
fn scenarios(barn: &Barn) -> Result<Vec<Scenario>, BarnError> {
    let mut all = Vec::new();
    for Deployment {
        workspace,
        environment,
        scenarios,
        ..
    } in all_json(barn, DEPLOYMENTS)?
    {
        for (name, deployed) in scenarios {
            all.push(Scenario {
                herd: deployed.herd,
                workspace: workspace.clone(),
                environment: environment.clone(),
                name,
            });
        }
    }
    Ok(all)
}

/// The keys with the totals of scenarios that are gone.
pub(crate) fn unused(barn: &Barn) -> Result<Vec<String>, BarnError> {
    // A scenario that is applied meanwhile must not lose its totals, so these come first.
    let keys = barn.all(TOTALS)?.into_iter().map(|entry| entry.key);
    let used: BTreeSet<String> = scenarios(barn)?
        .iter()
        .map(|scenario| format!("{TOTALS}{}", scenario_key(scenario)))
        .collect();
    Ok(keys.filter(|key| !used.contains(key)).collect())
}
