//! Creates runs from cron and `after=inputs` schedules, on the leader.
//!
//! New runs and the new schedule state are committed in one conditional transaction, so each tick
//! fires exactly once, even with two would-be leaders. A finished run leaves a marker that the same
//! transaction consumes, so no completion is missed.

mod advance;
mod inputs;
mod state;
mod subscriptions;
#[cfg(test)]
mod tests;

pub(crate) use state::ScheduleState;

use super::run_manager::RunManager;
use super::runs::cancel;
use crate::deploy::datasets::DatasetIndex;
use crate::deploy::deployment::{DEPLOYMENTS, Deployment, deployment_key};
use crate::store::keys::EnvironmentId;
use crate::store::runs::{
    ENDED, QUEUE, RUNS, active_runs, has_ended, latest_key, latest_run, put_run,
};
use crate::store::table::{Nested, Table, TableRow};
use crate::store::{Barn, BarnError, Transaction};
use crate::util::seconds_now;
use advance::{RunsByScenario, advance};
use prost_types::Timestamp;
use runi_api::v1::{self as api, Run, run};
use runi_telemetry::WorkSummary;
use std::collections::BTreeMap;
use std::time::Duration;
use subscriptions::{NOTIFIED, Subscriptions, qualified};

const SCHEDULES: Table<Nested<EnvironmentId, str>, ScheduleState> = Table::new("schedules/");

pub(crate) fn schedule_table(workspace: &str, environment: &str) -> Table<str, ScheduleState> {
    SCHEDULES.under(&EnvironmentId::new(workspace, environment))
}

/// The `started_by` value of scheduled runs. It is not a valid account name.
const STARTED_BY: &str = "its schedule";
/// The clock polling interval. A timer for the next tick would not notice a suspend.
const TICK: Duration = Duration::from_millis(250);

fn timestamp(seconds: i64) -> Timestamp {
    Timestamp { seconds, nanos: 0 }
}

fn time_text(seconds: i64) -> String {
    timestamp(seconds).to_string()
}

/// Evaluates schedules while this server is the leader. Never returns.
pub(crate) async fn run(runs: RunManager) {
    let barn = &runs.barn;
    let mut deployments = DeploymentCache::default();
    // The revision and minute of the last evaluation. Cron patterns have minute resolution.
    let mut decided = None;

    loop {
        tokio::time::sleep(TICK).await;
        let (revision, now) = (*barn.revisions().borrow(), seconds_now());
        if !barn.is_leader() || barn.check_disk_space().is_err() {
            decided = None;
            continue;
        }

        let is_same = |seen| {
            !QUEUE.changed_since(barn, seen)
                && !SCHEDULES.changed_since(barn, seen)
                && !NOTIFIED.changed_since(barn, seen)
                && !DEPLOYMENTS.changed_since(barn, seen)
        };
        if decided.is_some_and(|(seen, minute)| minute == now / 60 && is_same(seen)) {
            decided = Some((revision, now / 60));
            continue;
        }

        decided = None;
        let made = async {
            barn.catch_up().await?;
            let mut is_complete = true;
            for ScheduleUpdate {
                transaction,
                stopped,
            } in prepare(barn, &mut deployments, &*runs.datasets.index()?, now)?
            {
                let is_stored = runs
                    .commit_runs(
                        transaction,
                        stopped
                            .iter()
                            .map(|run| (run, WorkSummary::default()))
                            .collect(),
                    )
                    .await?;
                for run in stopped
                    .into_iter()
                    .filter(|run| is_stored && !has_ended(run))
                {
                    runs.agents.cancel(&run);
                }
                is_complete &= is_stored;
            }
            Ok::<_, BarnError>(is_complete)
        };

        match made.await {
            Ok(is_complete) => decided = is_complete.then_some((revision, now / 60)),
            Err(error) => {
                tracing::warn!(%error, "cannot start scheduled runs");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

/// Makes all scenarios with `after=inputs` due, because a cluster that is restored from a backup does
/// not know what was published since. Call it before schedules are evaluated.
pub(crate) async fn resume_after_restore(barn: &Barn) -> Result<(), BarnError> {
    let now = seconds_now();
    for row in DEPLOYMENTS.rows(barn)? {
        let deployment: Deployment = row.decode()?;
        let table = schedule_table(&deployment.workspace, &deployment.environment);

        for (name, deployed) in &deployment.scenarios {
            let schedule = deployed.schedule.as_ref();
            let Some(schedule) = schedule.filter(|_| deployed.follows_inputs()) else {
                continue;
            };

            let key = table.key(name);
            let mut state = match key.value(barn)? {
                Some(state) => state.adapt(schedule, deployed.interval, now),
                None => ScheduleState::new(schedule, deployed.interval, now),
            };
            state.assume_published(deployed, now);

            let transaction = Transaction::default().try_put(&key, &state)?;
            barn.commit(transaction).await?;
        }
    }
    Ok(())
}

/// The deployments by key, with their revisions. They are large, and rarely change.
#[derive(Default)]
pub(crate) struct DeploymentCache {
    read_at: Option<u64>,
    pub all: BTreeMap<String, (Deployment, u64)>,
    /// The deployments that needed no update, with the minute and the input revisions of that
    /// evaluation.
    quiet: BTreeMap<String, (i64, [Vec<u64>; 4])>,
}

impl DeploymentCache {
    pub(crate) fn update(&mut self, barn: &Barn) -> Result<(), BarnError> {
        let revision = *barn.revisions().borrow();
        if self
            .read_at
            .is_none_or(|seen| DEPLOYMENTS.changed_since(barn, seen))
        {
            let entries = DEPLOYMENTS.rows(barn)?.into_iter();
            self.all = entries
                .map(|entry| Ok((entry.key.clone(), (entry.decode()?, entry.revision))))
                .collect::<Result<_, BarnError>>()?;
        }
        self.read_at = Some(revision);
        Ok(())
    }
}

/// A change of the schedules of one deployment.
struct ScheduleUpdate {
    transaction: Transaction,
    /// The cancelled and skipped runs. Agents must be notified of running ones after the commit.
    stopped: Vec<Run>,
}

/// Computes the updates that are due at `now`.
fn prepare(
    barn: &Barn,
    deployments: &mut DeploymentCache,
    datasets: &DatasetIndex,
    now: i64,
) -> Result<Vec<ScheduleUpdate>, BarnError> {
    deployments.update(barn)?;
    let subscriptions = Subscriptions::new(datasets);

    // The read order matters. Runs that start concurrently invalidate the state's revision, and a
    // run that ends concurrently appears in both lists.
    let stored = SCHEDULES.rows(barn)?;
    // A first schedule has no state yet, but must still see the runs of `runi apply`.
    let has_schedule = |(deployment, _): &(Deployment, u64)| {
        deployment
            .scenarios
            .values()
            .any(|deployed| deployed.schedule.is_some())
    };
    let queue = if stored.is_empty() && !deployments.all.values().any(has_schedule) {
        Vec::new()
    } else {
        active_runs(barn)?
    };
    let mut ids = RUNS.new_ids(barn)?;
    let (mut runs, rest) = group_runs(barn, deployments, &subscriptions, queue)?;

    let mut prepared = vec![ScheduleUpdate {
        transaction: rest,
        stopped: Vec::new(),
    }];
    let was_quiet = std::mem::take(&mut deployments.quiet);
    for (key, (deployment, revision)) in &deployments.all {
        let table = schedule_table(&deployment.workspace, &deployment.environment);
        let from = stored
            .get(stored.partition_point(|entry| entry.key.as_str() < table.prefix())..)
            .unwrap_or_default();
        let own: Vec<&TableRow<ScheduleState>> = from
            .iter()
            .take_while(|entry| entry.key.starts_with(table.prefix()))
            .collect();
        let runs = runs.remove(&deployment.id()).unwrap_or_default();
        let of_active = runs.active.iter().map(|(_, revision)| *revision).collect();
        let of_ended = runs.ended.iter().map(|ended| ended.revision).collect();
        let seen = (
            now / 60,
            [
                vec![*revision],
                own.iter().map(|entry| entry.revision).collect(),
                of_active,
                of_ended,
            ],
        );

        if was_quiet.get(key) != Some(&seen) {
            match prepare_one(
                deployment,
                *revision,
                &own,
                runs,
                &subscriptions,
                &mut ids,
                now,
            ) {
                Ok(one) if one.transaction.is_empty() => {}
                Ok(one) => {
                    prepared.push(one);
                    continue;
                }
                // The other workspaces continue.
                Err(error) => {
                    tracing::warn!(%error, deployment = %key, "cannot start scheduled runs")
                }
            }
        }
        deployments.quiet.insert(key.clone(), seen);
    }

    prepared.retain(|prepared| !prepared.transaction.is_empty());
    Ok(prepared)
}

/// The runs that the schedules of one deployment take into account.
#[derive(Default)]
struct ObservedRuns {
    active: Vec<(Run, u64)>,
    /// In completion order.
    ended: Vec<EndedRun>,
}

struct EndedRun {
    run: Run,
    /// The key and the revision of the marker to consume.
    marker: String,
    revision: u64,
}

/// Groups runs by the deployments that observe them. The transaction removes the markers that none
/// observes.
fn group_runs(
    barn: &Barn,
    deployments: &DeploymentCache,
    subscriptions: &Subscriptions<'_>,
    queue: Vec<(Run, u64)>,
) -> Result<(BTreeMap<EnvironmentId, ObservedRuns>, Transaction), BarnError> {
    let mut grouped: BTreeMap<EnvironmentId, ObservedRuns> = BTreeMap::new();
    let mut unobserved = Transaction::default();
    let own = |run: &Run| EnvironmentId::new(&run.workspace, &run.environment);

    // For a subscriber, a run is active until its marker arrives.
    let add_foreign = |grouped: &mut BTreeMap<_, ObservedRuns>, run: &Run, revision: u64| {
        for reader in subscriptions.readers_of(run) {
            let observed = grouped.entry(reader.clone()).or_default();
            observed.active.push((qualified(run), revision));
        }
    };

    // A stream always has a run, so no schedule can wait until it has none.
    for (run, revision) in queue {
        if !run.job().is_some() && run.following.is_none() {
            add_foreign(&mut grouped, &run, revision);
            grouped
                .entry(own(&run))
                .or_default()
                .active
                .push((run, revision));
        }
    }

    let mut ends = ENDED.rows(barn)?;
    ends.sort_by_key(|end| end.revision);
    for end in ends {
        let run = RUNS.key(end.id()).value(barn)?;
        let (marker, revision) = (end.key, end.revision);
        let is_deployed = |run: &Run| {
            deployments
                .all
                .contains_key(&DEPLOYMENTS.key(&own(run)).to_string())
        };

        match run.filter(is_deployed) {
            Some(run) => {
                add_foreign(&mut grouped, &run, revision);
                let observed = grouped.entry(own(&run)).or_default();
                observed.ended.push(EndedRun {
                    run,
                    marker,
                    revision,
                });
            }
            None => unobserved = unobserved.require(&marker, revision).remove(marker),
        }
    }

    for (deployment, _) in deployments.all.values() {
        let mut foreign = Vec::new();
        for row in NOTIFIED.under(&deployment.id()).rows(barn)? {
            let run = RUNS.key(row.id()).value(barn)?;
            let (marker, revision) = (row.key, row.revision);
            match run.as_ref().map(qualified) {
                Some(run) => foreign.push(EndedRun {
                    run,
                    marker,
                    revision,
                }),
                None => unobserved = unobserved.remove(marker),
            }
        }

        foreign.sort_by_key(|it| it.run.ended.map(|time| (time.seconds, time.nanos)));
        grouped
            .entry(deployment.id())
            .or_default()
            .ended
            .extend(foreign);
    }
    Ok((grouped, unobserved))
}

/// The ids of the finished runs that a schedule has yet to process.
pub(crate) fn unprocessed_runs(barn: &Barn) -> Result<Vec<String>, BarnError> {
    let markers = ENDED.rows(barn)?.into_iter().chain(NOTIFIED.rows(barn)?);
    let id = |key: String| Some(key.rsplit_once('/')?.1.to_owned());
    Ok(markers.filter_map(|row| id(row.key)).collect())
}

/// Computes the update for one deployment.
fn prepare_one(
    deployment: &Deployment,
    revision: u64,
    stored: &[&TableRow<ScheduleState>],
    ObservedRuns { active, ended }: ObservedRuns,
    subscriptions: &Subscriptions<'_>,
    ids: &mut impl Iterator<Item = String>,
    now: i64,
) -> Result<ScheduleUpdate, BarnError> {
    let table = schedule_table(&deployment.workspace, &deployment.environment);
    let (mut states, mut revisions) = (BTreeMap::new(), BTreeMap::new());
    for entry in stored {
        let name = entry.key.strip_prefix(table.prefix()).unwrap_or_default();
        states.insert(name.to_owned(), entry.decode()?);
        revisions.insert(name, entry.revision);
    }

    let mut transaction = Transaction::default().require(
        deployment_key(&deployment.workspace, &deployment.environment),
        revision,
    );
    for ended in &ended {
        transaction = subscriptions
            .notify(transaction, &ended.run)
            .require(&ended.marker, ended.revision)
            .remove(&ended.marker);
    }

    let mut stopped = Vec::new();
    if states.is_empty()
        && deployment
            .scenarios
            .values()
            .all(|deployed| deployed.schedule.is_none())
    {
        return Ok(ScheduleUpdate {
            transaction,
            stopped,
        });
    }

    let ended: RunsByScenario = ended.into_iter().map(|ended| ended.run).collect();
    let changes = advance(
        &subscriptions.extend(deployment),
        states.clone(),
        active.iter().map(|(run, _)| run.clone()).collect(),
        &ended,
        ids,
        now,
    );

    for name in states
        .keys()
        .filter(|name| !changes.states.contains_key(*name))
    {
        transaction = transaction.remove(table.key(name));
    }
    for (name, state) in changes
        .states
        .iter()
        .filter(|(name, state)| states.get(*name) != Some(state))
    {
        let key = table.key(name);
        transaction = transaction
            .require(
                &key,
                revisions.get(name.as_str()).copied().unwrap_or_default(),
            )
            .try_put(&key, state)?;
    }

    for (mut run, revision) in active
        .iter()
        .filter(|(run, _)| changes.cancelled.contains(&run.id))
        .cloned()
    {
        cancel(&mut run, STARTED_BY);
        transaction = put_run(transaction.require(RUNS.key(&run.id), revision), &run);
        stopped.push(run);
    }

    for run in changes.runs {
        transaction = put_run(transaction, &run);
        if has_ended(&run) {
            stopped.push(run);
        } else {
            transaction = transaction.put(&latest_key(&run), &run.id);
        }
    }

    Ok(ScheduleUpdate {
        transaction,
        stopped,
    })
}

/// The schedules of a deployment and their lateness at `now`. The caller must filter them by
/// permission.
pub(crate) fn describe(
    barn: &Barn,
    deployment: &Deployment,
    now: i64,
) -> Result<Vec<api::Schedule>, BarnError> {
    let Deployment {
        workspace,
        environment,
        ..
    } = deployment;

    let mut described = Vec::new();
    for (name, deployed) in &deployment.scenarios {
        let Some(schedule) = &deployed.schedule else {
            continue;
        };
        let mut one = api::Schedule {
            workspace: workspace.clone(),
            environment: environment.clone(),
            scenario: name.clone(),
            herd: deployed.herd.clone(),
            rule: schedule.to_string(),
            ..api::Schedule::default()
        };

        if let Some((state, _)) = schedule_table(workspace, environment).key(name).get(barn)? {
            one.late_seconds = state.lateness(schedule, now);
            (one.next, one.last) = (
                state.next.map(timestamp),
                state.last.map(|(due, _)| timestamp(due)),
            );
            (one.paused_by, one.reason) = (state.paused_by.unwrap_or_default(), state.waits);
        }

        if one.late_seconds > 0 && one.reason.is_empty() {
            one.reason = last_failure_reason(barn, &one)?
                .unwrap_or_else(|| "no run has succeeded since it was due".to_owned());
        }
        described.push(one);
    }
    Ok(described)
}

/// The states of the schedules in an environment, by scenario.
pub(crate) fn states(
    barn: &Barn,
    workspace: &str,
    environment: &str,
) -> Result<BTreeMap<String, ScheduleState>, BarnError> {
    let table = schedule_table(workspace, environment);
    let state = |entry: &TableRow<ScheduleState>| Ok((entry.id().to_owned(), entry.decode()?));
    table.rows(barn)?.iter().map(state).collect()
}

/// The reason for the state of a scenario's latest run, unless it succeeded.
fn last_failure_reason(barn: &Barn, schedule: &api::Schedule) -> Result<Option<String>, BarnError> {
    let (run, _) = latest_run(
        barn,
        &schedule.workspace,
        &schedule.environment,
        &schedule.scenario,
    )?;
    Ok(run
        .filter(|run| run.state() != run::State::Succeeded && run.herd == schedule.herd)
        .map(|run| run.reason))
}
