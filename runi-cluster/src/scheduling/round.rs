//! One scheduling round: recovers runs from lost agents, then admits, places and dispatches the
//! waiting runs in fair-share order.

use super::controller::Controller;
use super::decisions::RoundRecorder;
use super::dispatch::{MAX_CONCURRENT_WRITES, RunAssignment, dispatch_all};
use super::erasures::{self, ErasureHolds};
use super::fair_share::{FairQueue, StartHistory};
use super::placement::{
    AgentNode, ClusterLoad, Placement, PlacementRequest, ResourceAmount, WaitReason, outcome, rank,
};
use super::runs::{add_event, change, decided_in, mark_lost};
use super::schedules::DeploymentCache;
use super::streams::{self, StreamSupervision};
use super::{backfill, executors, jobs};
use crate::auth::herds::find_herds;
use crate::catalog::budgets::{self, budgets};
use crate::deploy::broken_inputs;
use crate::deploy::datasets::DatasetIndex;
use crate::deploy::deployment::{DEPLOYMENTS, DeployedScenario, Deployment};
use crate::deploy::overrides;
use crate::deploy::storage::{HerdStorage, STORAGE};
use crate::store::keys::{EnvironmentId, HerdId, ScenarioId};
use crate::store::runs::{RUNS, active_runs};
use crate::store::{Barn, BarnError, Transaction};
use futures::{StreamExt, TryStreamExt, stream};
use runi_api::v1::run::State;
use runi_api::v1::{Budget, Run};
use runi_lang::workspace::herd::Herd;
use runi_model::location_pattern::LocationPattern;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long an agent may be disconnected before its runs are rescheduled.
const AGENT_TIMEOUT: Duration = Duration::from_secs(60);
const LOST_GRANT: &str = "it reads a dataset for which its herd has no read grant";

/// Starts every run that can start. While `is_new_leader`, some agents may not have reconnected.
pub(crate) async fn run_round(
    controller: &Arc<Controller>,
    cache: &mut DeploymentCache,
    history: &mut StartHistory,
    is_new_leader: bool,
) -> Result<(), BarnError> {
    streams::start_due_runs(&controller.barn, cache).await?;

    let queue = active_runs(&controller.barn)?;
    executors::send_orders(controller, &queue)?;
    if queue.is_empty() || controller.barn.check_disk_space().is_err() {
        return Ok(());
    }

    let mut round = SchedulingRound::new(controller, cache, &queue, is_new_leader)?;
    round.replace_lost_executors(&queue).await?;

    let mut waiting = Vec::new();
    for (run, revision) in queue {
        if let Some(reason) = round.streams.stops.get(&run.id) {
            controller.runs.stop_stream(run, revision, reason).await?;
        } else if let Some(reason) = round.stop_reason(&run)? {
            controller.runs.stop_stream(run, revision, &reason).await?;
        } else if run.state() == State::Running {
            recover_if_lost(controller, run, revision).await?;
        } else if run.state() == State::Waiting {
            waiting.push((run, revision));
        }
    }

    let capacities = round.nodes.iter().map(|node| node.capacity);
    let total = capacities.fold(ResourceAmount::default(), ResourceAmount::plus);
    let mut waiting = FairQueue::new(waiting);
    while let Some((run, revision)) =
        waiting.pop(history, |herd| round.load.dominant_share(herd, total))
    {
        let (herd, assigned) = (HerdId::of(&run), round.assignments.len());
        round.schedule(run, revision).await?;
        if round.assignments.len() > assigned {
            history.record(herd);
        }
    }

    round.commit().await
}

/// Requeues a running run whose agent has timed out or never received it.
async fn recover_if_lost(
    controller: &Controller,
    mut run: Run,
    revision: u64,
) -> Result<(), BarnError> {
    let reason = if is_lost(controller, &run.agent) {
        format!("the agent `{}` was lost", run.agent)
    } else if !controller.agents.has_received(&run) {
        // The assignment was committed, but the leader timed out before it sent the order.
        format!("the agent `{}` did not receive the run", run.agent)
    } else {
        return Ok(());
    };

    mark_lost(&mut run, &reason);
    controller.runs.save(&run, revision).await.map(drop)
}

/// Whether an agent has been disconnected for so long that its work goes to others.
pub(super) fn is_lost(controller: &Controller, agent: &str) -> bool {
    let missing_since = controller.agents.missing_since(agent);
    missing_since.is_some_and(|since| since.elapsed() > agent_timeout())
}

/// Whether a waiting run may proceed to placement. The strings are reasons shown to users.
enum Admission {
    Ready,
    Blocked(String),
    Skip(String),
    Fail(String),
    /// Skipped because an upstream run did not succeed.
    UpstreamFailed(String),
}

/// The snapshot that a round decides from, and the decisions made so far.
struct SchedulingRound<'c> {
    controller: &'c Arc<Controller>,
    is_new_leader: bool,
    herds: BTreeMap<HerdId, Herd>,
    budgets: BTreeMap<HerdId, Budget>,
    nodes: Arc<[AgentNode]>,
    datasets: Arc<DatasetIndex>,
    holds: ErasureHolds,
    streams: StreamSupervision,
    /// The artifact of each scenario's newest queued run.
    newest_artifacts: BTreeMap<ScenarioId, String>,
    /// Read on first use. The cache may be older than the queue.
    deployments: BTreeMap<EnvironmentId, Option<Arc<Deployment>>>,

    load: ClusterLoad,
    record: RoundRecorder,
    /// The ids of the scenarios that are running or about to start.
    active: BTreeSet<ScenarioId>,
    /// The first run of each herd that waits for capacity.
    first_waiting: BTreeMap<HerdId, Run>,
    /// Every admitted request, for the autoscaler.
    admitted: Vec<PlacementRequest>,
    assignments: Vec<RunAssignment>,
    /// The storage of the herds that pin a new directory.
    pinned: BTreeMap<HerdId, HerdStorage>,
    /// Runs that wait for a different reason than before, or have given up, with their revisions.
    unplaced: Vec<(Run, u64)>,
}

impl<'c> SchedulingRound<'c> {
    fn new(
        controller: &'c Arc<Controller>,
        cache: &DeploymentCache,
        queue: &[(Run, u64)],
        is_new_leader: bool,
    ) -> Result<Self, BarnError> {
        let Controller {
            barn,
            agents,
            membership,
            ..
        } = &**controller;
        let runs = || queue.iter().map(|(run, _)| run);
        let running = || runs().filter(|run| run.state() == State::Running);

        let herds = find_herds(barn, runs().map(HerdId::of))?;
        let budgets = budgets(barn, &herds)?;

        let drained = membership.drained()?;
        let nodes = agents.nodes(&drained, &membership.full_nodes()?);
        let load = ClusterLoad::new(&nodes, &herds, running());
        let holds = ErasureHolds::load(barn, queue, &herds, &nodes)?;
        let streams =
            StreamSupervision::evaluate(barn, &drained, cache, queue, &herds, &budgets, &holds)?;

        // The queue is ordered by age, so the last entry of a scenario wins.
        let newest_artifacts = runs()
            .filter(|run| !uses_latest_version(run))
            .map(|run| (ScenarioId::of(run), run.artifact.clone()))
            .collect();
        let active = running()
            .filter(|run| !run.job().is_preview())
            .map(ScenarioId::of)
            .collect();

        Ok(Self {
            controller,
            is_new_leader,
            herds,
            budgets,
            nodes: nodes.into(),
            datasets: controller.runs.datasets.index()?,
            pinned: BTreeMap::new(),
            holds,
            streams,
            newest_artifacts,
            deployments: BTreeMap::new(),
            record: RoundRecorder::new(load.clone()),
            load,
            active,
            first_waiting: BTreeMap::new(),
            admitted: Vec::new(),
            assignments: Vec::new(),
            unplaced: Vec::new(),
        })
    }

    /// Call this before placing any run, because the record of the round starts from the new load.
    async fn replace_lost_executors(&mut self, queue: &[(Run, u64)]) -> Result<(), BarnError> {
        executors::replace_lost(self.controller, queue, &mut self.load, &self.nodes).await?;
        self.record = RoundRecorder::new(self.load.clone());
        Ok(())
    }

    /// Skips, delays or places one waiting run.
    async fn schedule(&mut self, mut run: Run, revision: u64) -> Result<(), BarnError> {
        if self.is_superseded(&run) {
            let reason = "superseded by a newer version of the scenario";
            return self.skip(run, revision, reason).await;
        }

        let deployment = self.deployment_of(&run)?;
        let declared = deployment
            .as_deref()
            .and_then(|deployment| Some((deployment, jobs::needs(deployment, &run)?)));
        let Some((deployment, deployed)) = declared else {
            let reason = "the scenario is no longer deployed";
            return self.skip(run, revision, reason).await;
        };

        match self.admit(&run, &deployed)? {
            Admission::Ready => self.place(run, revision, deployment, &deployed),
            Admission::Skip(reason) => self.skip(run, revision, &reason).await,
            Admission::Fail(reason) => {
                change(&mut run, State::Failed, reason);
                self.unplaced.push((run, revision));
                Ok(())
            }
            Admission::UpstreamFailed(reason) => {
                run.upstream_failed = true;
                self.skip(run, revision, &reason).await
            }
            Admission::Blocked(reason) => {
                if run.reason != reason {
                    run.reason.clone_from(&reason);
                    add_event(&mut run, reason);
                    self.unplaced.push((run, revision));
                }
                Ok(())
            }
        }
    }

    /// Whether a run is a stream whose read grant was revoked. Other runs end soon, and their agents
    /// check each start.
    fn has_lost_grant(&self, run: &Run) -> bool {
        let deployed = || {
            let id = EnvironmentId::new(&run.workspace, &run.environment);
            let deployment = self.datasets.sources.deployments.get(&id)?;
            deployment.scenarios.get(&run.scenario)
        };
        run.following.is_some()
            && deployed().is_some_and(|it| self.datasets.lacks_grant(&HerdId::of(run), it))
    }

    /// Why a running stream may no longer read its inputs, if so.
    fn stop_reason(&self, run: &Run) -> Result<Option<String>, BarnError> {
        if run.state() != State::Running || run.following.is_none() || !run.cancelled_by.is_empty()
        {
            return Ok(None);
        }
        if self.has_lost_grant(run) {
            return Ok(Some(LOST_GRANT.to_owned()));
        }
        broken_inputs::rejection(&self.controller.barn, run)
    }

    fn is_superseded(&self, run: &Run) -> bool {
        let newest = self.newest_artifacts.get(&ScenarioId::of(run));
        !uses_latest_version(run)
            && run.following.is_none()
            && newest.is_some_and(|newest| *newest != run.artifact)
    }

    fn deployment_of(&mut self, run: &Run) -> Result<Option<Arc<Deployment>>, BarnError> {
        let id = EnvironmentId::new(&run.workspace, &run.environment);
        if let Some(known) = self.deployments.get(&id) {
            return Ok(known.clone());
        }

        let deployment = DEPLOYMENTS
            .key(&id)
            .value(&self.controller.barn)?
            .map(Arc::new);
        self.deployments.insert(id, deployment.clone());
        Ok(deployment)
    }

    async fn skip(&self, mut run: Run, revision: u64, reason: &str) -> Result<(), BarnError> {
        change(&mut run, State::Skipped, reason);
        self.controller.runs.save(&run, revision).await.map(drop)
    }

    /// Checks everything except capacity.
    fn admit(&self, run: &Run, deployed: &DeployedScenario) -> Result<Admission, BarnError> {
        if !run.interval.is_empty() && !backfill::fits(run, deployed) {
            let reason = "the scenario's interval or herd has changed";
            return Ok(Admission::Skip(reason.to_owned()));
        }
        // Nothing would repeat a triggered run if it failed.
        let is_triggered = run.due.is_some() && deployed.follows_inputs();
        if self.has_lost_grant(run)
            || is_triggered && self.datasets.lacks_grant(&HerdId::of(run), deployed)
        {
            return Ok(Admission::Blocked(format!("waiting, because {LOST_GRANT}")));
        }
        if let Some(reason) = broken_inputs::rejection(&self.controller.barn, run)? {
            // Nothing would repeat the interval of a scheduled run either.
            return Ok(match run.due {
                Some(_) => Admission::Blocked(format!("waiting, because {reason}")),
                None => Admission::Fail(reason),
            });
        }
        if let Some(reason) = self.holds.reason(run, &self.active) {
            return Ok(Admission::Blocked(reason));
        }

        // Both runs would write the same outputs.
        if self.active.contains(&ScenarioId::of(run)) && !run.job().is_preview() {
            let reason = "waiting for an earlier run of the same scenario";
            return Ok(Admission::Blocked(reason.to_owned()));
        }

        match check_upstream(&self.controller.barn, run)? {
            Admission::Ready => {}
            other => return Ok(other),
        }

        // Erasures have legal deadlines, so budgets do not apply to them.
        if !run.job().is_for_herd()
            && let Some(reason) = self
                .budgets
                .get(&HerdId::of(run))
                .and_then(budgets::stop_reason)
        {
            return Ok(Admission::Blocked(reason));
        }

        // Small runs must not starve a large run with a higher priority.
        if let Some(first) = self.first_waiting.get(&HerdId::of(run))
            && rank(first) > rank(run)
        {
            let reason = format!(
                "waiting for `{}`, which has a higher priority",
                first.scenario
            );
            return Ok(Admission::Blocked(reason));
        }

        Ok(Admission::Ready)
    }

    /// Sizes an admitted run and looks for an agent with enough capacity.
    fn place(
        &mut self,
        mut run: Run,
        revision: u64,
        deployment: &Deployment,
        deployed: &DeployedScenario,
    ) -> Result<(), BarnError> {
        let barn = &self.controller.barn;
        let nodes = Arc::clone(&self.nodes);

        // Quotas and overrides may have changed since the run was created.
        let herd = self.herds.get(&HerdId::of(&run));
        overrides::prepare(barn, &mut run, deployed, herd)?;
        if run.job().is_for_herd() {
            erasures::fit(barn, &mut run, deployment, herd, &nodes)?;
        }

        let storage = self.storage_of(HerdId::of(&run));
        let request = PlacementRequest {
            storage: self.datasets.required_storage(&storage, deployed),
            reserves: !self.first_waiting.contains_key(&storage.herd),
            ..PlacementRequest::for_run(&run)
        };
        self.admitted.push(request.clone());
        match self.load.place(&request, &nodes) {
            Ok(placement) => {
                self.record.add(request);
                run.agent.clone_from(&placement.agent.name);
                if !run.job().is_for_herd() {
                    self.pin(storage, &run, deployed, placement.agent);
                }
                self.assign(run, revision, &placement, deployment, deployed)?;
            }
            Err(WaitReason::ForNodes(_) | WaitReason::Exhausted) if self.is_new_leader => {}
            Err(WaitReason::Exhausted) => {
                let reasons: BTreeSet<&String> = run.start_failures.values().collect();
                let reason = reasons.into_iter().cloned().collect::<Vec<_>>().join("; ");
                change(&mut run, State::Failed, reason);
                self.unplaced.push((run, revision));
            }
            Err(wait) => self.wait_for_capacity(run, revision, request, wait),
        }
        Ok(())
    }

    fn storage_of(&self, herd: HerdId) -> HerdStorage {
        let stored = self.datasets.sources.storage.get(&herd).map(|(it, _)| it);
        let known = self.pinned.get(&herd).or(stored).cloned();
        known.unwrap_or_else(|| HerdStorage::new(herd))
    }

    /// Pins the directories to which a scenario writes on this agent.
    fn pin(
        &mut self,
        before: HerdStorage,
        run: &Run,
        deployed: &DeployedScenario,
        agent: &AgentNode,
    ) {
        let outputs = deployed.outputs.iter();
        let outputs: Vec<_> = outputs
            .map(|it| LocationPattern::new(&it.location))
            .collect();

        let mut storage = before.clone();
        storage.pin(run, &outputs, &agent.directories);
        if storage != before {
            self.pinned.insert(before.herd, storage);
        }
    }

    fn wait_for_capacity(
        &mut self,
        mut run: Run,
        revision: u64,
        request: PlacementRequest,
        wait: WaitReason,
    ) {
        let mut hint = String::new();
        if matches!(wait, WaitReason::ForRuns(_)) {
            hint = self
                .streams
                .capacity_hint(&run.herd, self.load.is_within_quotas(&request));
            self.first_waiting
                .entry(HerdId::of(&run))
                .or_insert_with(|| run.clone());
        }

        let decision = outcome(Err(wait));
        let reason = format!("{decision}{hint}");
        if run.reason == reason {
            if request.reserves {
                self.record.add_context(request);
            }
            return;
        }

        // The event omits the hint, because a replay of the round cannot reproduce it.
        run.reason = reason;
        add_event(&mut run, decision);
        self.record.add(request);
        decided_in(&mut run, &self.record.id);
        self.unplaced.push((run, revision));
    }

    fn assign(
        &mut self,
        mut run: Run,
        revision: u64,
        placement: &Placement<'_>,
        deployment: &Deployment,
        deployed: &DeployedScenario,
    ) -> Result<(), BarnError> {
        let barn = &self.controller.barn;
        if let Some(warning) = self
            .budgets
            .get(&HerdId::of(&run))
            .and_then(budgets::warning)
        {
            add_event(&mut run, warning);
        }

        for (executor, node) in run.executors.iter_mut().zip(&placement.executors) {
            executor.agent.clone_from(&node.name);
        }
        if uses_latest_version(&run) {
            run.artifact.clone_from(&deployment.artifact);
            run.repeat |= backfill::has_reprocessed_upstream(barn, &run)?;
        }

        if !run.job().is_preview() {
            self.active.insert(ScenarioId::of(&run));
        }
        let herd = self.herds.get(&HerdId::of(&run));
        self.assignments.push(RunAssignment {
            revision,
            round: self.record.id.clone(),
            secrets: deployed.secrets.clone(),
            network: herd
                .map(|herd| herd.isolation.network.clone())
                .unwrap_or_default(),
            doubts: self.holds.doubts(&run),
            run,
        });
        Ok(())
    }

    /// Stores the decisions and sends the assigned runs to their agents.
    async fn commit(self) -> Result<(), BarnError> {
        let controller = self.controller;
        controller.agents.set_ready(self.admitted);
        self.record.store(&controller.barn, &self.nodes).await?;

        let mut pins = Transaction::default();
        for (herd, storage) in &self.pinned {
            let stored = self.datasets.sources.storage.get(herd);
            let key = STORAGE.key(herd);
            pins = pins
                .require(&key, stored.map_or(0, |(_, revision)| *revision))
                .try_put(&key, storage)?;
        }
        if !pins.is_empty() && !controller.barn.commit(pins).await?.committed {
            return Ok(());
        }

        dispatch_all(controller, self.assignments).await?;

        stream::iter(self.unplaced)
            .map(|(run, revision)| async move {
                let saved = controller.runs.save(&run, revision).await;
                saved.map(drop)
            })
            .buffer_unordered(MAX_CONCURRENT_WRITES)
            .try_collect()
            .await
    }
}

/// Debug builds let tests override the timeout, in seconds.
fn agent_timeout() -> Duration {
    let seconds =
        cfg!(debug_assertions).then(|| std::env::var("RUNI_TEST_AGENT_TIMEOUT").ok()?.parse().ok());
    seconds.flatten().map_or(AGENT_TIMEOUT, Duration::from_secs)
}

/// Whether a run uses the newest version of its scenario instead of being superseded, because no
/// other run would process its interval or job.
fn uses_latest_version(run: &Run) -> bool {
    !run.interval.is_empty() || run.job().is_some()
}

/// Checks the upstream runs whose outputs a run reads.
fn check_upstream(barn: &Barn, run: &Run) -> Result<Admission, BarnError> {
    let mut waiting = None;
    for id in &run.after {
        // Old runs are removed only after they have ended.
        let Some((before, _)) = RUNS.get(barn, id)? else {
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
                waiting = Some(format!("waiting for `{}`", before.scenario))
            }
            State::Failed => {
                return Ok(Admission::UpstreamFailed(format!(
                    "upstream scenario `{}` failed",
                    before.scenario
                )));
            }
            State::Cancelled | State::Skipped => {
                return Ok(Admission::UpstreamFailed(format!(
                    "upstream scenario `{}` did not run",
                    before.scenario
                )));
            }
        }
    }

    Ok(waiting.map_or(Admission::Ready, Admission::Blocked))
}
