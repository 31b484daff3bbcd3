//! Supervises streams: the leader keeps one run active for each stream that is neither scheduled
//! nor paused.
//!
//! These are ordinary runs, one after the other. The agent ends each after an hour, and the
//! controller asks one to stop when something has changed. A new run requires the revision of the
//! key that names the last one, so two leaders cannot both start it.

use super::erasures::ErasureHolds;
use super::run_manager::RunManager;
use super::runs::{add_event, change, new_run};
use super::schedules::DeploymentCache;
use super::usage::TOTALS;
use crate::catalog::budgets;
use crate::deploy::deployment::{DeployedScenario, Deployment, deployment_key};
use crate::deploy::drift::{self, paused_key, stream_paused_by};
use crate::deploy::overrides;
use crate::store::keys::scenario_key;
use crate::store::runs::{
    RUNS, has_ended, latest_key, latest_run, put_run, reserved, scenario_id_of,
};
use crate::store::{Barn, BarnError, Transaction};
use crate::util::now;
use prost_types::Timestamp;
use runi_api::v1::run::State;
use runi_api::v1::{self as api, Budget, Following, Run};
use runi_http::RetryPolicy;
use runi_lang::workspace::herd::Herd;
use runi_model::record::StreamRecord;
use runi_telemetry::ScenarioLabels;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

/// Who starts and stops the runs. No account has this name.
const BY: &str = "the cluster";
/// The maximum restart backoff. A run that lasts this long resets the backoff.
const MAX_BACKOFF_SECONDS: i64 = 300;
const RESTART: RetryPolicy = RetryPolicy::exponential(Duration::from_secs(1))
    .max_delay(Duration::from_secs(MAX_BACKOFF_SECONDS.unsigned_abs()));
/// The shortest time from the start of a run that ends by itself to the next one. A file that it
/// reads may be replaced all the time.
const MIN_RESTART_INTERVAL: Duration = Duration::from_secs(5);

/// A stream that the cluster keeps running.
pub(crate) struct StreamService {
    pub paused_by: Option<String>,
    /// Its newest run, and the revision of the key that names it.
    last: Option<Run>,
    revision: u64,
}

impl StreamService {
    pub(crate) fn of(barn: &Barn, deployment: &Deployment, name: &str) -> Result<Self, BarnError> {
        let Deployment {
            workspace,
            environment,
            ..
        } = deployment;
        let paused_by = stream_paused_by(barn, workspace, environment, name)?;
        let (last, revision) = latest_run(barn, workspace, environment, name)?;
        Ok(Self {
            paused_by,
            last,
            revision,
        })
    }

    /// When it starts again. `None` unless its last run has failed.
    pub(crate) fn restart(&self) -> Option<Timestamp> {
        let last = self.last.as_ref().filter(|_| self.paused_by.is_none())?;
        let (ended, retries) = (last.ended?, failures(last).checked_sub(1)?);
        Some(Timestamp {
            seconds: ended
                .seconds
                .saturating_add_unsigned(RESTART.delay(retries).as_secs()),
            ..ended
        })
    }

    pub(crate) fn is_following(&self) -> bool {
        let has_reported = |run: &Run| {
            run.following
                .as_ref()
                .is_some_and(|following| following.reported.is_some())
        };
        self.last
            .as_ref()
            .is_some_and(|run| run.state() == State::Running && has_reported(run))
    }

    /// Whether its last run has ended, or has been asked to.
    pub(crate) fn is_stopped(&self) -> bool {
        self.last
            .as_ref()
            .is_none_or(|last| has_ended(last) || !last.cancelled_by.is_empty())
    }

    fn is_due(&self) -> bool {
        let left = self.restart().and_then(|time| {
            SystemTime::try_from(time)
                .ok()?
                .duration_since(SystemTime::now())
                .ok()
        });
        // If more is left, the clock of an earlier leader was ahead.
        let is_delayed = left
            .is_some_and(|left| left <= Duration::from_secs(MAX_BACKOFF_SECONDS.unsigned_abs()));
        let finished = self
            .last
            .as_ref()
            .filter(|last| last.state() == State::Succeeded && last.cancelled_by.is_empty());
        let turn =
            finished.and_then(|last| SystemTime::try_from(last.started?).ok()?.elapsed().ok());
        let is_early = turn.is_some_and(|turn| turn < MIN_RESTART_INTERVAL);
        self.paused_by.is_none()
            && self.last.as_ref().is_none_or(has_ended)
            && !is_delayed
            && !is_early
    }

    /// What the next run knows from the last one. Another herd must not learn it.
    fn inherited(&self, herd: &str) -> Following {
        let Some(last) = self.last.as_ref().filter(|last| last.herd == herd) else {
            return Following::default();
        };
        let known = Following {
            reported: None,
            caught_up: false,
            failures: failures(last),
            ..last.following.clone().unwrap_or_default()
        };
        if known.failures == 0 {
            known
        } else {
            Following {
                last_error: last.reason.clone(),
                last_failed: last.ended,
                ..known
            }
        }
    }
}

/// The number of consecutive failures, including this run.
fn failures(run: &Run) -> u32 {
    let Some(following) = run
        .following
        .as_ref()
        .filter(|_| matches!(run.state(), State::Failed | State::Skipped))
    else {
        return 0;
    };
    let has_lasted = run
        .started
        .zip(run.ended)
        .is_some_and(|(started, ended)| ended.seconds - started.seconds >= MAX_BACKOFF_SECONDS);
    if has_lasted && following.reported.is_some() {
        1
    } else {
        following.failures.saturating_add(1)
    }
}

/// Creates a run for each stream that needs one.
pub(crate) async fn start_due_runs(
    barn: &Barn,
    deployments: &mut DeploymentCache,
) -> Result<(), BarnError> {
    if barn.check_disk_space().is_err() {
        return Ok(());
    }

    deployments.update(barn)?;
    for (key, (deployment, revision)) in &deployments.all {
        for (name, deployed) in deployment.services() {
            let service = StreamService::of(barn, deployment, name)?;
            if !service.is_due() {
                continue;
            }

            let id = RUNS.new_ids(barn)?.next().unwrap_or_default();
            let following = Some(service.inherited(&deployed.herd));
            // As with a schedule, `due` says that nobody has asked for the run.
            let run = Run {
                following,
                due: now(),
                ..new_run(id, deployment, name, deployed, BY, None)
            };

            let transaction = Transaction::default()
                .require(key, *revision)
                .require(latest_key(&run), service.revision);
            let transaction =
                transaction.require(paused_key(&run.workspace, &run.environment, name), 0);
            barn.commit(put_run(transaction, &run).put(&latest_key(&run), &run.id))
                .await?;
        }
    }
    Ok(())
}

/// What a round of the controller knows about the runs of streams.
pub(crate) struct StreamSupervision {
    /// Why runs have to stop, by their ids.
    pub stops: BTreeMap<String, String>,
    /// The herds and the scenarios of those that continue running.
    running: BTreeSet<(String, String)>,
}

impl StreamSupervision {
    pub(crate) fn of(
        barn: &Barn,
        drained: &BTreeSet<String>,
        deployments: &DeploymentCache,
        queue: &[(Run, u64)],
        herds: &BTreeMap<String, Herd>,
        budgets: &BTreeMap<String, Budget>,
        holds: &ErasureHolds,
    ) -> Result<Self, BarnError> {
        let runs = || {
            queue
                .iter()
                .map(|(run, _)| run)
                .filter(|run| !run.job().is_preview())
        };
        // The queue has the oldest runs first.
        let newest: BTreeMap<String, &Run> = runs().map(|run| (scenario_id_of(run), run)).collect();
        let mut streams = Self {
            stops: BTreeMap::new(),
            running: BTreeSet::new(),
        };

        for run in runs().filter(|run| run.following.is_some() && run.cancelled_by.is_empty()) {
            // The order of the queue cannot tell this. A person may get the id of a run just before
            // the leader does, and store it later.
            let is_replaced = latest_key(run)
                .value(barn)?
                .is_some_and(|latest| latest != run.id);

            let why = match (
                declared(barn, deployments, run)?,
                stream_paused_by(barn, &run.workspace, &run.environment, &run.scenario)?,
            ) {
                (None, _) => Some(
                    "the scenario is removed, has a schedule now, or is not a stream any more"
                        .to_owned(),
                ),
                (_, Some(by)) => Some(format!(
                    "{by} has paused it; `runi runs resume {}` lets it go on",
                    run.scenario
                )),
                _ if is_replaced => Some("a newer run replaces it".to_owned()),
                _ if newest
                    .get(&scenario_id_of(run))
                    .is_some_and(|newest| newest.job().is_some()) =>
                {
                    Some("a replay waits for it".to_owned())
                }
                _ if run.state() != State::Running => None,
                _ if reserved(run).any(|(agent, _)| drained.contains(agent)) => {
                    Some("its node is drained".to_owned())
                }
                _ if holds.reason(run, &BTreeSet::new()).is_some() => {
                    Some("an erasure waits for it".to_owned())
                }
                _ if budgets.get(&run.herd).and_then(budgets::stop).is_some() => {
                    Some("its herd has used up its budget".to_owned())
                }
                (Some(deployed), None) => {
                    let mut next = Run {
                        herd: run.herd.clone(),
                        scenario: run.scenario.clone(),
                        ..Run::default()
                    };
                    (next.workspace, next.environment) =
                        (run.workspace.clone(), run.environment.clone());
                    overrides::prepare(barn, &mut next, &deployed, herds.get(&run.herd))?;
                    (next.overrides != run.overrides || next.limits != run.limits)
                        .then(|| "its overrides or limits have changed".to_owned())
                }
            };

            if let Some(why) = why {
                streams.stops.insert(run.id.clone(), why);
            } else if run.state() == State::Running {
                streams
                    .running
                    .insert((run.herd.clone(), run.scenario.clone()));
            }
        }
        Ok(streams)
    }

    /// Continues the reason why a run waits for room, if streams have this room. Otherwise people
    /// would expect it to be free soon.
    pub(crate) fn in_the_way(&self, herd: &str, is_within_quotas: bool) -> String {
        const UNTIL: &str = "room for up to an hour";
        match self.running.iter().find(|(own, _)| own == herd) {
            _ if is_within_quotas && !self.running.is_empty() => {
                format!("; streams keep their {UNTIL}, so add a node")
            }
            Some((_, name)) => format!(
                "; the stream `{name}` keeps its {UNTIL}, so raise `[quotas]`, or use \
                 `runi runs pause {name}`"
            ),
            None => String::new(),
        }
    }
}

/// `None` if the cluster must not keep the scenario of a run running.
fn declared(
    barn: &Barn,
    deployments: &DeploymentCache,
    run: &Run,
) -> Result<Option<DeployedScenario>, BarnError> {
    let key = deployment_key(&run.workspace, &run.environment);
    let find = |(deployment, _): &(Deployment, u64)| {
        deployment
            .scenarios
            .get(&run.scenario)
            .filter(|one| one.is_service())
            .cloned()
    };
    match deployments.all.get(&key.to_string()).and_then(find) {
        Some(deployed) => Ok(Some(deployed)),
        // It may have been applied a moment ago.
        None => Ok(key.get(barn)?.as_ref().and_then(find)),
    }
}

impl RunManager {
    /// Cancels a run that waits. One that runs succeeds when its agent has stopped it.
    pub(crate) async fn stop_stream(
        &self,
        mut run: Run,
        revision: u64,
        why: &str,
    ) -> Result<(), BarnError> {
        BY.clone_into(&mut run.cancelled_by);
        if run.state() == State::Waiting {
            change(&mut run, State::Cancelled, why);
        } else {
            add_event(&mut run, format!("stops, because {why}"));
        }
        if self.save(&run, revision).await? && !has_ended(&run) {
            self.agents.cancel(&run);
        }
        Ok(())
    }

    /// Stores what a run has done so far. `false` if the run has changed in the meantime.
    pub(crate) async fn save_progress(
        &self,
        mut run: Run,
        revision: u64,
        progress: &api::ReportProgressRequest,
    ) -> Result<bool, BarnError> {
        let following = run.following.get_or_insert_default();
        (following.backlog, following.reported) = (progress.backlog, now());
        following.caught_up |= progress.caught_up;
        run.record.clone_from(&progress.record);
        // Nobody has accepted the gaps that a later attempt may find.
        run.accept_gaps = false;

        // The queue stays as it is, so this causes no round of the controller.
        let mut transaction = Transaction::default()
            .require(RUNS.key(&run.id), revision)
            .put(&RUNS.key(&run.id), &run);

        // Its batches are published, so datasets must not look stale or failed until it ends.
        let so_far = Run {
            state: State::Succeeded.into(),
            reason: String::new(),
            ended: now(),
            ..run
        };
        transaction = drift::mark_succeeded(
            &self.barn,
            self.catalogs.credit(transaction, &so_far)?,
            &so_far,
        )?;

        let Run {
            herd,
            workspace,
            environment,
            scenario: name,
            ..
        } = so_far;
        let key = TOTALS.key(&scenario_key(&ScenarioLabels {
            herd,
            workspace,
            environment,
            name,
        }));
        let (mut totals, revision) = key.get(&self.barn)?.unwrap_or_default();

        let api::Backlog {
            lag,
            held,
            late,
            watermark,
            ..
        } = progress.backlog.unwrap_or_default();
        let watermark_ms = watermark.map(|time| time.seconds.saturating_mul(1000));
        totals.add_progress(
            &progress.domain,
            &StreamRecord {
                lag,
                held,
                late,
                watermark_ms,
                ..StreamRecord::default()
            },
        );

        Ok(self
            .barn
            .commit(transaction.require(&key, revision).try_put(&key, &totals)?)
            .await?
            .committed)
    }
}

/// The streams of a deployment, as `runi runs ps --schedules` lists them. The caller has to hide
/// those of other herds.
pub(crate) fn describe(
    barn: &Barn,
    deployment: &Deployment,
) -> Result<Vec<api::Schedule>, BarnError> {
    let describe = |(name, deployed): (&String, &DeployedScenario)| {
        let service = StreamService::of(barn, deployment, name)?;
        let last = service
            .last
            .as_ref()
            .filter(|last| last.herd == deployed.herd);
        let trouble = last.filter(|last| {
            matches!(
                last.state(),
                State::Waiting | State::Failed | State::Skipped
            )
        });

        Ok(api::Schedule {
            workspace: deployment.workspace.clone(),
            environment: deployment.environment.clone(),
            scenario: name.clone(),
            herd: deployed.herd.clone(),
            rule: "always".to_owned(),
            next: service.restart(),
            last: last.and_then(|last| last.created),
            paused_by: service.paused_by.clone().unwrap_or_default(),
            late_seconds: 0,
            reason: trouble.map(|last| last.reason.clone()).unwrap_or_default(),
        })
    };
    deployment.services().map(describe).collect()
}
