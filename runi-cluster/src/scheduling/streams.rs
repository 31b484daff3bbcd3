//! Supervises streams: the leader keeps one run active for each stream that is neither scheduled
//! nor paused.
//!
//! A stream is a sequence of ordinary runs. The agent ends each after an hour, and the controller
//! stops one when its configuration changes. A new run is conditional on the revision of the
//! latest-run key, so two leaders cannot both start it.

use super::erasures::ErasureHolds;
use super::run_manager::RunManager;
use super::runs::{add_event, change, new_run};
use super::schedules::DeploymentCache;
use super::usage::TOTALS;
use crate::catalog::budgets;
use crate::deploy::deployment::{DeployedScenario, Deployment, deployment_key};
use crate::deploy::drift::{self, paused_key, stream_paused_by};
use crate::deploy::overrides;
use crate::store::keys::HerdId;
use crate::store::keys::{ScenarioId, UsageId};
use crate::store::runs::{RUNS, has_ended, latest_key, latest_run, put_run, reserved};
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

/// The actor that starts and stops stream runs. It is not a valid account name.
const ACTOR: &str = "the cluster";
/// The maximum restart backoff. A run that lasts this long resets the backoff.
const MAX_BACKOFF_SECONDS: i64 = 300;
const RESTART: RetryPolicy = RetryPolicy::exponential(Duration::from_secs(1))
    .max_delay(Duration::from_secs(MAX_BACKOFF_SECONDS.unsigned_abs()));
/// The minimum time between starts when runs end on their own, which happens continually if an
/// input file keeps being replaced.
const MIN_RESTART_INTERVAL: Duration = Duration::from_secs(5);

/// The supervision state of a continuous stream.
pub(crate) struct StreamService {
    pub paused_by: Option<String>,
    /// The latest run. `revision` is that of the key that points to it.
    last: Option<Run>,
    revision: u64,
}

impl StreamService {
    pub(crate) fn load(
        barn: &Barn,
        deployment: &Deployment,
        name: &str,
    ) -> Result<Self, BarnError> {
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

    /// When the stream restarts. `None` unless its last run failed.
    pub(crate) fn restart(&self) -> Option<Timestamp> {
        let last = self.last.as_ref().filter(|_| self.paused_by.is_none())?;
        let ended = last.ended?;
        let retries = failures(last).checked_sub(1)?;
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

    /// Whether the last run has ended or is stopping.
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
        // A longer delay means that an earlier leader's clock was ahead.
        let is_delayed = left
            .is_some_and(|left| left <= Duration::from_secs(MAX_BACKOFF_SECONDS.unsigned_abs()));
        let finished = self
            .last
            .as_ref()
            .filter(|last| last.state() == State::Succeeded && last.cancelled_by.is_empty());
        let since_start =
            finished.and_then(|last| SystemTime::try_from(last.started?).ok()?.elapsed().ok());
        let is_early = since_start.is_some_and(|since_start| since_start < MIN_RESTART_INTERVAL);
        self.paused_by.is_none()
            && self.last.as_ref().is_none_or(has_ended)
            && !is_delayed
            && !is_early
    }

    /// The status that the next run inherits from the last one. It never crosses herds.
    fn inherited(&self, herd: &str) -> Following {
        let Some(last) = self.last.as_ref().filter(|last| last.herd == herd) else {
            return Following::default();
        };
        let status = Following {
            reported: None,
            caught_up: false,
            failures: failures(last),
            ..last.following.clone().unwrap_or_default()
        };
        if status.failures == 0 {
            status
        } else {
            Following {
                last_error: last.reason.clone(),
                last_failed: last.ended,
                ..status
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
            let service = StreamService::load(barn, deployment, name)?;
            if !service.is_due() {
                continue;
            }

            let id = RUNS.new_ids(barn)?.next().unwrap_or_default();
            let following = Some(service.inherited(&deployed.herd));
            // As with a schedule, `due` marks the run as not manual.
            let run = Run {
                following,
                due: now(),
                ..new_run(id, deployment, name, deployed, ACTOR, None)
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

/// The stream decisions of one scheduling round.
pub(crate) struct StreamSupervision {
    /// The reasons to stop runs, by run id.
    pub stops: BTreeMap<String, String>,
    /// The herd and scenario of each stream that keeps running.
    running: BTreeSet<(String, String)>,
}

impl StreamSupervision {
    pub(crate) fn evaluate(
        barn: &Barn,
        drained: &BTreeSet<String>,
        deployments: &DeploymentCache,
        queue: &[(Run, u64)],
        herds: &BTreeMap<HerdId, Herd>,
        budgets: &BTreeMap<HerdId, Budget>,
        holds: &ErasureHolds,
    ) -> Result<Self, BarnError> {
        let runs = || {
            queue
                .iter()
                .map(|(run, _)| run)
                .filter(|run| !run.job().is_preview())
        };
        // The queue has the oldest runs first.
        let newest: BTreeMap<ScenarioId, &Run> =
            runs().map(|run| (ScenarioId::of(run), run)).collect();
        let mut streams = Self {
            stops: BTreeMap::new(),
            running: BTreeSet::new(),
        };

        for run in runs().filter(|run| run.following.is_some() && run.cancelled_by.is_empty()) {
            // Queue order is not enough: a manual run may get its id just before the leader's run,
            // and be stored after it.
            let is_replaced = latest_key(run)
                .value(barn)?
                .is_some_and(|latest| latest != run.id);

            let why = match (
                declared(barn, deployments, run)?,
                stream_paused_by(barn, &run.workspace, &run.environment, &run.scenario)?,
            ) {
                (None, _) => Some(
                    "the scenario was removed, now has a schedule, or is no longer a stream"
                        .to_owned(),
                ),
                (_, Some(by)) => Some(format!(
                    "paused by {by}; resume it with `runi runs resume {}`",
                    run.scenario
                )),
                _ if is_replaced => Some("superseded by a newer run".to_owned()),
                _ if newest
                    .get(&ScenarioId::of(run))
                    .is_some_and(|newest| newest.job().is_some()) =>
                {
                    Some("a replay is pending".to_owned())
                }
                _ if run.state() != State::Running => None,
                _ if reserved(run).any(|(agent, _)| drained.contains(agent)) => {
                    Some("its node is draining".to_owned())
                }
                _ if holds.reason(run, &BTreeSet::new()).is_some() => {
                    Some("an erasure is pending".to_owned())
                }
                _ if budgets
                    .get(&HerdId::of(run))
                    .and_then(budgets::stop_reason)
                    .is_some() =>
                {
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
                    overrides::prepare(barn, &mut next, &deployed, herds.get(&HerdId::of(run)))?;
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

    /// A hint to append to a wait reason when streams hold the capacity, which users would
    /// otherwise expect to be free soon.
    pub(crate) fn capacity_hint(&self, herd: &str, is_within_quotas: bool) -> String {
        const UNTIL: &str = "capacity for up to an hour";
        match self.running.iter().find(|(own, _)| own == herd) {
            _ if is_within_quotas && !self.running.is_empty() => {
                format!("; streams hold their {UNTIL}, so add a node")
            }
            Some((_, name)) => format!(
                "; the stream `{name}` holds its {UNTIL}, so raise `[quotas]`, or use `runi runs \
                 pause {name}`"
            ),
            None => String::new(),
        }
    }
}

/// The run's scenario, or `None` if it is no longer a continuous stream.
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
    /// Stops a stream's run. A waiting run is cancelled; a running one succeeds once its agent has
    /// stopped it.
    pub(crate) async fn stop_stream(
        &self,
        mut run: Run,
        revision: u64,
        why: &str,
    ) -> Result<(), BarnError> {
        ACTOR.clone_into(&mut run.cancelled_by);
        if run.state() == State::Waiting {
            change(&mut run, State::Cancelled, why);
        } else {
            add_event(&mut run, format!("stopping: {why}"));
        }
        if self.save(&run, revision).await? && !has_ended(&run) {
            self.agents.cancel(&run);
        }
        Ok(())
    }

    /// Stores a run's progress. Returns `false` on a write conflict.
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
        // A repair does not extend to the gaps and differences that a later attempt finds.
        (run.accept_gaps, run.full_refresh, run.adopt) = (false, false, false);

        // The queue is unchanged, so this does not trigger a scheduling round.
        let mut transaction = Transaction::default()
            .require(RUNS.key(&run.id), revision)
            .put(&RUNS.key(&run.id), &run);

        // The batches are already published, so datasets must not look stale or failed while the
        // run continues.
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
        let key = TOTALS.key(&UsageId::new(&ScenarioLabels {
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

/// The streams of a deployment, as `runi runs ps --schedules` lists them. The caller must filter
/// them by permission.
pub(crate) fn describe(
    barn: &Barn,
    deployment: &Deployment,
) -> Result<Vec<api::Schedule>, BarnError> {
    let describe = |(name, deployed): (&String, &DeployedScenario)| {
        let service = StreamService::load(barn, deployment, name)?;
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
