//! Inspects the outputs of idle scenarios, so that the catalog notices what other tools do to them.
//!
//! An agent executes an inspection like any other job, but the leader keeps its run only in memory.
//! So nothing that lists, counts, bills or waits for runs can see it. An inspection that is lost or
//! preempted is still due, and starts again.

use super::agents::AgentPool;
use super::controller::Controller;
use super::dispatch::{audit_secret_access, start_order};
use super::placement::{AgentNode, ClusterLoad, PlacementRequest, ResourceAmount};
use super::runs::{change, new_run};
use crate::auth::herds::find_herds;
use crate::auth::secrets::SecretError;
use crate::catalog::inspections::{Baseline, Findings, InspectionRecord, last_check};
use crate::deploy::deployment::{DeployedScenario, Deployment};
use crate::deploy::overrides;
use crate::deploy::storage::HerdStorage;
use crate::store::keys::{EnvironmentId, HerdId, ScenarioId, ScenarioPath};
use crate::store::runs::{active_runs, reserved};
use crate::store::{Barn, BarnError, Transaction};
use crate::util::DAY;
use runi_api::v1::run::State;
use runi_api::v1::{Attempt, Job, Order, ReportEndRequest, Run, Start, order};
use runi_catalog::IntervalRange;
use runi_lang::workspace::herd::NetworkPolicy;
use runi_model::lock;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};
use uuid::Uuid;

const TICK: Duration = Duration::from_secs(1);
/// The longest time between two searches for scenarios that are due.
const SCAN_INTERVAL: Duration = Duration::from_secs(60);
/// How long an inspection may take.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The maximum length of a stored message, in characters.
const MAX_MESSAGE: usize = 1000;
/// The maximum number of ranges of loaded intervals in a report.
const MAX_RANGES: usize = 1000;

#[derive(Clone)]
pub(crate) struct Inspection {
    run: Run,
    baseline: Baseline,
    started: Instant,
}

/// The inspections that agents are executing, by the id of their run.
#[derive(Default)]
pub(crate) struct ActiveInspections(Mutex<BTreeMap<String, Inspection>>);

impl ActiveInspections {
    fn all(&self) -> Vec<Inspection> {
        lock(&self.0).values().cloned().collect()
    }

    /// Whether an agent needs an artifact for an inspection.
    pub(crate) fn uses_artifact(&self, agent: &str, digest: &str) -> bool {
        let uses = |it: &Inspection| it.run.agent == agent && it.run.artifact == digest;
        lock(&self.0).values().any(uses)
    }
}

/// Stops tracking an inspection. `None` unless `agent` is executing one with this id.
pub(crate) fn take(agents: &AgentPool, agent: &str, id: &str) -> Option<Inspection> {
    let inspection = {
        let mut active = lock(&agents.inspections.0);
        active.get(id).filter(|it| it.run.agent == agent)?;
        active.remove(id)?
    };

    let attempt = Attempt {
        run: id.to_owned(),
        number: inspection.run.attempt,
    };
    agents.forget(agent, &attempt);
    Some(inspection)
}

impl Inspection {
    /// Stores what its agent has reported.
    pub(crate) async fn end(self, barn: &Barn, report: &ReportEndRequest) -> Result<(), BarnError> {
        // With a concurrent run, it may have seen a part of a commit.
        if report.state() == State::Cancelled || is_in_use(&self.run, &queued_runs(barn)?) {
            return Ok(());
        }

        let has_succeeded = report.state() == State::Succeeded;
        let Some(found) = report.findings.as_ref().filter(|_| has_succeeded) else {
            let error = message(&report.reason).unwrap_or_else(|| "it has no report".to_owned());
            return self.save(barn, None, Some(error)).await;
        };

        let ranges = &report.loaded_intervals;
        let loaded = ranges.iter().filter_map(IntervalRange::from_api);
        let findings = Findings {
            time: SystemTime::now(),
            is_missing: found.is_missing,
            modification: message(&found.modification),
            loaded: (found.has_intervals && ranges.len() <= MAX_RANGES).then(|| loaded.collect()),
        };
        self.save(barn, Some(findings), None).await
    }

    async fn save(
        self,
        barn: &Barn,
        findings: Option<Findings>,
        error: Option<String>,
    ) -> Result<(), BarnError> {
        let track = ScenarioPath::of(&self.run).shared_track();
        let record = InspectionRecord {
            baseline: self.baseline,
            ended: SystemTime::now(),
            findings,
            error,
        };
        record.save(barn, &track).await
    }
}

fn message(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.chars().take(MAX_MESSAGE).collect())
}

fn queued_runs(barn: &Barn) -> Result<Vec<Run>, BarnError> {
    Ok(active_runs(barn)?.into_iter().map(|(run, _)| run).collect())
}

/// Whether a waiting or running run may change the outputs that `inspection` reads.
fn is_in_use(inspection: &Run, queue: &[Run]) -> bool {
    let (scenario, herd) = (ScenarioId::of(inspection), HerdId::of(inspection));
    queue.iter().any(|run| {
        ScenarioId::of(run) == scenario || (run.job().is_for_herd() && HerdId::of(run) == herd)
    })
}

/// Whether the agent of an inspection still has room for it. Placement does not count inspections.
fn has_room(inspection: &Run, queue: &[Run], nodes: &[AgentNode]) -> bool {
    let running = queue.iter().filter(|run| run.state() == State::Running);
    let used = running
        .chain([inspection])
        .flat_map(reserved)
        .filter(|(agent, _)| **agent == inspection.agent)
        .map(|(_, limits)| ResourceAmount::from_limits(Some(limits)))
        .fold(ResourceAmount::default(), ResourceAmount::plus);

    nodes
        .iter()
        .any(|node| node.name == inspection.agent && used.fits_in(node.capacity))
}

/// When the audit log last recorded that an agent has received a secret for an inspection. A record
/// for each inspection would crowd out all others.
#[derive(Default)]
struct AuditedSecrets(HashMap<SecretDelivery, Instant>);

/// An agent, a herd, the reference of a secret, and the hash of its value.
type SecretDelivery = (String, String, String, blake3::Hash);

impl AuditedSecrets {
    fn delivery(run: &Run, reference: &str, value: &[u8]) -> SecretDelivery {
        let herd = format!("{}/{}", run.environment, run.herd);
        let hash = blake3::hash(value);
        (run.agent.clone(), herd, reference.to_owned(), hash)
    }

    /// Whether each of the `deliveries` was recorded within the day before `now`.
    fn covers(&self, deliveries: &[SecretDelivery], now: Instant) -> bool {
        let is_recent = |at: &Instant| now.duration_since(*at) < DAY;
        deliveries
            .iter()
            .all(|delivery| self.0.get(delivery).is_some_and(is_recent))
    }

    fn add(&mut self, deliveries: Vec<SecretDelivery>, now: Instant) {
        self.0.retain(|_, at| now.duration_since(*at) < DAY);
        self.0.extend(deliveries.into_iter().map(|it| (it, now)));
    }
}

/// A scenario whose outputs have not been checked for a while.
struct DueScenario {
    deployment: EnvironmentId,
    herd: HerdId,
    name: String,
}

/// Starts and supervises inspections while this server is the leader. Never returns.
pub(crate) async fn run(controller: Arc<Controller>, interval: Duration) {
    let mut inspector = Inspector {
        controller,
        interval,
        due: Vec::new(),
        scanned: None,
        audited: AuditedSecrets::default(),
    };

    loop {
        tokio::time::sleep(TICK).await;
        if !inspector.controller.barn.is_leader() {
            lock(&inspector.controller.agents.inspections.0).clear();
            inspector.scanned = None;
        } else if let Err(error) = inspector.tick().await {
            tracing::warn!(%error, "cannot inspect datasets");
        }
    }
}

struct Inspector {
    controller: Arc<Controller>,
    interval: Duration,
    /// The scenario that has waited longest comes first.
    due: Vec<DueScenario>,
    scanned: Option<Instant>,
    audited: AuditedSecrets,
}

impl Inspector {
    async fn tick(&mut self) -> Result<(), BarnError> {
        let period = self.interval.min(SCAN_INTERVAL);
        if self.scanned.is_none_or(|at| at.elapsed() >= period) {
            self.scanned = Some(Instant::now());
            self.due = self.scan()?;
        }

        let controller = Arc::clone(&self.controller);
        let agents = &controller.agents;
        let active = agents.inspections.all();
        if active.is_empty() && self.due.is_empty() {
            return Ok(());
        }

        let queue = queued_runs(&controller.barn)?;
        let membership = &controller.membership;
        let mut nodes = agents.nodes(&membership.drained()?, &membership.full_nodes()?);
        self.supervise(&active, &queue, &nodes).await?;
        if controller.barn.check_disk_space().is_err() {
            return Ok(());
        }

        // Each herd and each agent has at most one inspection at a time.
        let mut busy: BTreeSet<HerdId> = active.iter().map(|it| HerdId::of(&it.run)).collect();
        nodes.retain(|node| {
            agents.can_inspect(&node.name) && !active.iter().any(|it| it.run.agent == node.name)
        });

        for scenario in std::mem::take(&mut self.due) {
            if nodes.is_empty() || busy.contains(&scenario.herd) {
                self.due.push(scenario);
            } else if let Some((inspection, network)) = self.place(&scenario, &queue, &nodes)? {
                nodes.retain(|node| node.name != inspection.run.agent);
                self.dispatch(inspection, &scenario, network).await?;
                busy.insert(scenario.herd);
            }
        }
        Ok(())
    }

    /// Stops the inspections that are lost, take too long, or are in the way of a run.
    async fn supervise(
        &self,
        active: &[Inspection],
        queue: &[Run],
        nodes: &[AgentNode],
    ) -> Result<(), BarnError> {
        let (barn, agents) = (&self.controller.barn, &self.controller.agents);
        for Inspection { run, started, .. } in active {
            let is_overdue = started.elapsed() > TIMEOUT;
            let must_stop = is_overdue
                || !agents.has_received(run)
                || is_in_use(run, queue)
                || !has_room(run, queue, nodes);
            if !must_stop {
                continue;
            }

            agents.cancel(run);
            if let Some(inspection) = take(agents, &run.agent, &run.id).filter(|_| is_overdue) {
                let error = format!("it took more than {} minutes", TIMEOUT.as_secs() / 60);
                inspection.save(barn, None, Some(error)).await?;
            }
        }
        Ok(())
    }

    fn scan(&self) -> Result<Vec<DueScenario>, BarnError> {
        let datasets = self.controller.runs.datasets.index()?;
        let mut due = Vec::new();

        for (id, deployment) in &datasets.sources.deployments {
            for (name, deployed) in &deployment.scenarios {
                if let Some(checked) = self.overdue_check(deployment, name)? {
                    let scenario = DueScenario {
                        deployment: id.clone(),
                        herd: HerdId::new(&deployed.herd, &deployment.environment),
                        name: name.clone(),
                    };
                    due.push((checked, scenario));
                }
            }
        }

        due.sort_by_key(|(checked, _)| *checked);
        Ok(due.into_iter().map(|(_, scenario)| scenario).collect())
    }

    /// When the outputs of a scenario were last checked, if they are due for an inspection. The
    /// outputs of a stream have no status, and polling a warehouse would cost money.
    fn overdue_check(
        &self,
        deployment: &Deployment,
        name: &str,
    ) -> Result<Option<SystemTime>, BarnError> {
        let deployed = deployment.scenarios.get(name);
        let Some(deployed) = deployed.filter(|it| !it.is_stream && !it.has_metered_outputs())
        else {
            return Ok(None);
        };

        let (workspace, environment) = (&deployment.workspace, &deployment.environment);
        let path = ScenarioPath::new(workspace, environment, &deployed.herd, name);
        let checked = last_check(&self.controller.barn, &path.shared_track())?;
        Ok(checked.filter(|time| time.elapsed().is_ok_and(|age| age >= self.interval)))
    }

    /// Chooses an agent that could run the scenario now. `None` if the inspection has to wait for the
    /// next scan.
    fn place(
        &self,
        scenario: &DueScenario,
        queue: &[Run],
        nodes: &[AgentNode],
    ) -> Result<Option<(Inspection, NetworkPolicy)>, BarnError> {
        let (barn, runs) = (&self.controller.barn, &self.controller.runs);
        let datasets = runs.datasets.index()?;
        let Some(deployment) = datasets.sources.deployments.get(&scenario.deployment) else {
            return Ok(None);
        };

        let name = &scenario.name;
        let deployed = deployment.scenarios.get(name).into_iter();
        let deployed = deployed.filter(|it| it.herd == scenario.herd.name());
        let Some(needed) = DeployedScenario::merged_for_job(deployed) else {
            return Ok(None);
        };

        let herds = find_herds(barn, [scenario.herd.clone()])?;
        let herd = herds.get(&scenario.herd);
        let id = Uuid::now_v7().to_string();
        let mut run = Run {
            job: Job::Inspection.into(),
            ..new_run(id, deployment, name, &needed, &self.controller.name, herd)
        };
        overrides::prepare(barn, &mut run, &needed, herd)?;

        // Findings are about the declared locations, which an override can redirect.
        let variables = overrides::variables_of(barn, &run)?;
        let is_unmoved = variables.is_empty()
            || runs
                .catalogs
                .ready_for(&run, &variables)
                .is_some_and(|catalog| !catalog.moved.contains(name));
        let can_start = is_unmoved
            && !is_in_use(&run, queue)
            && !datasets.lacks_grant(&scenario.herd, &needed)
            && self.overdue_check(deployment, name)?.is_some();
        let baseline = Baseline::read(barn, &ScenarioPath::of(&run).shared_track())?;
        let Some(baseline) = baseline.filter(|_| can_start) else {
            return Ok(None);
        };

        // On an agent without the pinned directories, the outputs would look deleted.
        let unpinned = HerdStorage::new(scenario.herd.clone());
        let stored = datasets.sources.storage.get(&scenario.herd);
        let request = PlacementRequest {
            storage: datasets.required_storage(stored.map_or(&unpinned, |(it, _)| it), &needed),
            ..PlacementRequest::for_run(&run)
        };
        let running = queue.iter().filter(|run| run.state() == State::Running);
        let Ok(placement) = ClusterLoad::new(nodes, &herds, running).place(&request, nodes) else {
            return Ok(None);
        };

        run.agent.clone_from(&placement.agent.name);
        change(&mut run, State::Running, "");
        let inspection = Inspection {
            run,
            baseline,
            started: Instant::now(),
        };
        let network = herd.map(|herd| herd.isolation.network.clone());
        Ok(Some((inspection, network.unwrap_or_default())))
    }

    async fn dispatch(
        &mut self,
        inspection: Inspection,
        scenario: &DueScenario,
        network: NetworkPolicy,
    ) -> Result<(), BarnError> {
        let controller = &*self.controller;
        let run = inspection.run.clone();

        // An inspection changes nothing, so it does not generate a missing secret.
        let datasets = controller.runs.datasets.index()?;
        let deployment = datasets.sources.deployments.get(&scenario.deployment);
        let references: BTreeMap<String, bool> = deployment
            .and_then(|deployment| deployment.scenarios.get(&scenario.name))
            .into_iter()
            .flat_map(|deployed| deployed.secrets.keys())
            .map(|reference| (reference.clone(), false))
            .collect();
        let secrets = match controller.secrets.resolve_for_run(&run, &references).await {
            Ok(secrets) => secrets,
            Err(SecretError::Store(error)) => return Err(error),
            Err(error) => {
                let error = Some(error.to_string());
                return inspection.save(&controller.barn, None, error).await;
            }
        };

        // Record who receives the secrets before they are sent.
        let deliveries: Vec<SecretDelivery> = secrets
            .iter()
            .map(|(reference, value)| AuditedSecrets::delivery(&run, reference, value))
            .collect();
        if !self.audited.covers(&deliveries, Instant::now()) {
            let audit = audit_secret_access(Transaction::default(), &run, secrets.keys())?;
            controller.barn.commit(audit).await?;
            self.audited.add(deliveries, Instant::now());
        }

        let start = Start {
            policy: controller.artifacts.run_policy()?,
            secrets,
            ..start_order(controller, &datasets, &run, &run.agent, network)?
        };
        let order = Order {
            order: Some(order::Order::Start(start)),
        };

        let agents = &controller.agents;
        lock(&agents.inspections.0).insert(run.id.clone(), inspection);
        if !agents.send(&run.agent, order) {
            take(agents, &run.agent, &run.id);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_api::v1::Resources;

    fn running(scenario: &str, job: Job) -> Run {
        Run {
            scenario: scenario.to_owned(),
            job: job.into(),
            state: State::Running.into(),
            agent: "one".to_owned(),
            limits: Some(Resources {
                cpu_milli: 1000,
                memory: 1 << 30,
                io: 0,
            }),
            ..Run::default()
        }
    }

    #[test]
    fn a_secret_is_audited_daily_and_for_each_new_agent_or_value() {
        let delivery = |scenario: &str, agent: &str, value: &str| {
            let run = Run {
                agent: agent.to_owned(),
                ..running(scenario, Job::Inspection)
            };
            vec![AuditedSecrets::delivery(&run, "key", value.as_bytes())]
        };
        let (mut audited, now) = (AuditedSecrets::default(), Instant::now());
        assert!(audited.covers(&[], now));
        assert!(!audited.covers(&delivery("load", "one", "old"), now));

        audited.add(delivery("load", "one", "old"), now);
        assert!(audited.covers(&delivery("clean", "one", "old"), now + DAY / 2));
        assert!(!audited.covers(&delivery("load", "two", "old"), now));
        assert!(!audited.covers(&delivery("load", "one", "new"), now));
        assert!(!audited.covers(&delivery("load", "one", "old"), now + DAY));
    }

    #[test]
    fn an_inspection_yields_to_runs() {
        let inspection = running("load", Job::Inspection);
        let other = || running("other", Job::NoJob);

        assert!(!is_in_use(&inspection, &[other()]));
        assert!(is_in_use(&inspection, &[running("load", Job::NoJob)]));
        assert!(is_in_use(&inspection, &[running("other", Job::Erasure)]));

        let nodes = [AgentNode {
            name: "one".to_owned(),
            capacity: ResourceAmount(2000, 8 << 30),
            ..AgentNode::default()
        }];
        assert!(has_room(&inspection, &[other()], &nodes));
        assert!(!has_room(&inspection, &[other(), other()], &nodes));
    }
}
