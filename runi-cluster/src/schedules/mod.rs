//! Starts runs when their schedule says so. Only the leader does this.
//!
//! New runs and the new state of their schedule are one transaction, which names the revision of the state before. So each time gets its runs
//! once, even if two members believe that they lead. Each run leaves a key when it ends, and the same transaction removes it, so no end is missed.

mod advance;
mod inputs;
mod state;
#[cfg(test)]
mod tests;

pub(crate) use state::State;

use crate::barn::{Barn, BarnError, Entry, Transaction};
use crate::cluster::{Cluster, encode};
use crate::deployment::Deployment;
use crate::records::{
    self, DEPLOYMENTS, ENDED, QUEUE, RUNS, SCHEDULES, deployment_key, from_json, has_ended, json,
};
use crate::records::{latest_key, put_run, run_key, schedule_prefix};
use crate::runs::{cancel, seconds_now};
use advance::{Runs, advance};
use prost_types::Timestamp;
use runi_api::v1::{self as api, Run, run};
use runi_telemetry::Work;
use std::collections::BTreeMap;
use std::time::Duration;

/// Who starts the runs. No account has this name.
const STARTED_BY: &str = "its schedule";
/// How often the leader looks at the clock. A timer for the next time would not notice that the machine has slept.
const TICK: Duration = Duration::from_millis(250);

fn timestamp(seconds: i64) -> Timestamp {
    Timestamp { seconds, nanos: 0 }
}

fn time_text(seconds: i64) -> String {
    timestamp(seconds).to_string()
}

/// Works until the process ends.
pub(crate) async fn follow(cluster: Cluster) {
    let barn = &cluster.barn;
    let mut deployments = Deployments::default();
    // The revision and the minute of the last decision. Patterns have no seconds.
    let mut decided = None;
    loop {
        tokio::time::sleep(TICK).await;
        let (revision, now) = (*barn.revisions().borrow(), seconds_now());
        if !barn.leads() || barn.check_room().is_err() {
            decided = None;
            continue;
        }
        let is_same = |seen| {
            [QUEUE, SCHEDULES, DEPLOYMENTS]
                .iter()
                .all(|keys| barn.changes(seen, keys).is_some_and(|new| new.is_empty()))
        };
        if decided.is_some_and(|(seen, minute)| minute == now / 60 && is_same(seen)) {
            decided = Some((revision, now / 60));
            continue;
        }
        decided = None;
        let made = async {
            barn.catch_up().await?;
            let mut is_complete = true;
            for Prepared {
                transaction,
                stopped,
            } in prepare(barn, &mut deployments, now)?
            {
                let is_stored = cluster
                    .commit_runs(
                        transaction,
                        stopped.iter().map(|run| (run, Work::default())).collect(),
                    )
                    .await?;
                for run in stopped
                    .into_iter()
                    .filter(|run| is_stored && !has_ended(run))
                {
                    cluster.agents.cancel(&run);
                }
                is_complete &= is_stored;
            }
            Ok::<_, BarnError>(is_complete)
        };
        match made.await {
            Ok(is_complete) => decided = is_complete.then_some((revision, now / 60)),
            Err(error) => {
                tracing::warn!(%error, "cannot start the runs of schedules");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

/// The deployments by key, with their revisions. They are large, and rarely change.
#[derive(Default)]
pub(crate) struct Deployments {
    read_at: Option<u64>,
    pub all: BTreeMap<String, (Deployment, u64)>,
    /// Those that had nothing to store, with the minute and the revisions of all that this was decided from.
    quiet: BTreeMap<String, (i64, [Vec<u64>; 4])>,
}

impl Deployments {
    pub(crate) fn update(&mut self, barn: &Barn) -> Result<(), BarnError> {
        let revision = *barn.revisions().borrow();
        if self
            .read_at
            .and_then(|seen| barn.changes(seen, DEPLOYMENTS))
            .is_none_or(|changes| !changes.is_empty())
        {
            let entries = barn.all(DEPLOYMENTS)?.into_iter();
            self.all = entries
                .map(|entry| Ok((entry.key.clone(), (from_json(&entry)?, entry.revision))))
                .collect::<Result<_, BarnError>>()?;
        }
        self.read_at = Some(revision);
        Ok(())
    }
}

/// A change of the schedules of one deployment.
struct Prepared {
    transaction: Transaction,
    /// The runs that it cancels or skips. Those that wait end with it, and the agents of the others have to be told afterwards.
    stopped: Vec<Run>,
}

/// What is to be stored now.
fn prepare(
    barn: &Barn,
    deployments: &mut Deployments,
    now: i64,
) -> Result<Vec<Prepared>, BarnError> {
    deployments.update(barn)?;
    // The order matters. If somebody else starts runs meanwhile, the revision of their state is outdated. A run that ends meanwhile is in both lists.
    let stored = barn.all(SCHEDULES)?;
    // The first schedule has no state yet, but it must not overlook the runs of `runi apply`.
    let has_schedule = |(deployment, _): &(Deployment, u64)| {
        deployment
            .scenarios
            .values()
            .any(|deployed| deployed.schedule.is_some())
    };
    let queue = if stored.is_empty() && !deployments.all.values().any(has_schedule) {
        Vec::new()
    } else {
        records::queue(barn)?
    };
    let mut ends = barn.all(ENDED)?;
    ends.sort_by_key(|end| end.revision);
    let mut ids = records::new_ids(barn, RUNS)?;
    let (mut ended, mut rest): (BTreeMap<String, Vec<(Run, u64)>>, _) =
        (BTreeMap::new(), Transaction::default());
    for end in ends {
        let run = records::run(barn, end.key.strip_prefix(ENDED).unwrap_or_default())?;
        match run.map(|(run, _)| (deployment_key(&run.workspace, &run.environment), run)) {
            Some((key, run)) if deployments.all.contains_key(&key) => {
                ended.entry(key).or_default().push((run, end.revision))
            }
            _ => rest = rest.require(&end.key, end.revision).remove(end.key),
        }
    }
    let mut active: BTreeMap<String, Vec<(Run, u64)>> = BTreeMap::new();
    // A stream always has a run, so no schedule can wait until it has none.
    for (run, revision) in queue
        .into_iter()
        .filter(|(run, _)| !run.job().is_some() && run.following.is_none())
    {
        active
            .entry(deployment_key(&run.workspace, &run.environment))
            .or_default()
            .push((run, revision));
    }
    let mut prepared = vec![Prepared {
        transaction: rest,
        stopped: Vec::new(),
    }];
    let was_quiet = std::mem::take(&mut deployments.quiet);
    for (key, (deployment, revision)) in &deployments.all {
        let prefix = schedule_prefix(&deployment.workspace, &deployment.environment);
        let from = stored
            .get(stored.partition_point(|entry| entry.key < prefix)..)
            .unwrap_or_default();
        let own: Vec<&Entry> = from
            .iter()
            .take_while(|entry| entry.key.starts_with(&prefix))
            .collect();
        let (active, ended) = (
            active.remove(key).unwrap_or_default(),
            ended.remove(key).unwrap_or_default(),
        );
        let [of_active, of_ended] = [&active, &ended].map(|runs| {
            runs.iter()
                .map(|(_, revision)| *revision)
                .collect::<Vec<u64>>()
        });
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
            match prepare_one(deployment, *revision, &own, &active, ended, &mut ids, now) {
                Ok(one) if one.transaction.is_empty() => {}
                Ok(one) => {
                    prepared.push(one);
                    continue;
                }
                // The other workspaces go on.
                Err(error) => {
                    tracing::warn!(%error, deployment = %key, "cannot start the runs of schedules")
                }
            }
        }
        deployments.quiet.insert(key.clone(), seen);
    }
    prepared.retain(|prepared| !prepared.transaction.is_empty());
    Ok(prepared)
}

/// The same for one deployment, from its stored states and its runs.
fn prepare_one(
    deployment: &Deployment,
    revision: u64,
    stored: &[&Entry],
    active: &[(Run, u64)],
    ended: Vec<(Run, u64)>,
    ids: &mut impl Iterator<Item = String>,
    now: i64,
) -> Result<Prepared, BarnError> {
    let prefix = schedule_prefix(&deployment.workspace, &deployment.environment);
    let (mut states, mut revisions) = (BTreeMap::new(), BTreeMap::new());
    for entry in stored {
        let name = entry.key.strip_prefix(&prefix).unwrap_or_default();
        states.insert(name.to_owned(), from_json::<State>(entry)?);
        revisions.insert(name, entry.revision);
    }
    let mut transaction = Transaction::default().require(
        deployment_key(&deployment.workspace, &deployment.environment),
        revision,
    );
    for (run, revision) in &ended {
        transaction = transaction
            .require(format!("{ENDED}{}", run.id), *revision)
            .remove(format!("{ENDED}{}", run.id));
    }
    let mut stopped = Vec::new();
    if states.is_empty()
        && deployment
            .scenarios
            .values()
            .all(|deployed| deployed.schedule.is_none())
    {
        return Ok(Prepared {
            transaction,
            stopped,
        });
    }
    let ended: Runs = ended.into_iter().map(|(run, _)| run).collect();
    let changes = advance(
        deployment,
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
        transaction = transaction.remove(format!("{prefix}{name}"));
    }
    for (name, state) in changes
        .states
        .iter()
        .filter(|(name, state)| states.get(*name) != Some(state))
    {
        let key = format!("{prefix}{name}");
        transaction = transaction
            .require(
                &key,
                revisions.get(name.as_str()).copied().unwrap_or_default(),
            )
            .put(key, encode(state)?);
    }
    for (mut run, revision) in active
        .iter()
        .filter(|(run, _)| changes.cancelled.contains(&run.id))
        .cloned()
    {
        cancel(&mut run, STARTED_BY);
        transaction = put_run(transaction.require(run_key(&run.id), revision), &run);
        stopped.push(run);
    }
    for run in changes.runs {
        transaction = put_run(transaction, &run);
        if has_ended(&run) {
            stopped.push(run);
        } else {
            transaction = transaction.put(latest_key(&run), run.id);
        }
    }
    Ok(Prepared {
        transaction,
        stopped,
    })
}

/// The schedules of a deployment, with how late they are at this time. The caller has to hide those of other herds.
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
        if let Some((state, _)) = json::<State>(
            barn,
            &format!("{}{name}", schedule_prefix(workspace, environment)),
        )? {
            one.late_seconds = state.lateness(schedule, now);
            (one.next, one.last) = (
                state.next.map(timestamp),
                state.last.map(|(due, _)| timestamp(due)),
            );
            (one.paused_by, one.reason) = (state.paused_by.unwrap_or_default(), state.waits);
        }
        if one.late_seconds > 0 && one.reason.is_empty() {
            one.reason = trouble(barn, &one)?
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
) -> Result<BTreeMap<String, State>, BarnError> {
    let prefix = schedule_prefix(workspace, environment);
    let state = |entry: &Entry| {
        Ok((
            entry
                .key
                .strip_prefix(&prefix)
                .unwrap_or_default()
                .to_owned(),
            from_json(entry)?,
        ))
    };
    barn.all(&prefix)?.iter().map(state).collect()
}

/// What has become of the last run of a scenario, unless it has succeeded.
fn trouble(barn: &Barn, schedule: &api::Schedule) -> Result<Option<String>, BarnError> {
    let (run, _) = records::latest_run(
        barn,
        &schedule.workspace,
        &schedule.environment,
        &schedule.scenario,
    )?;
    Ok(run
        .filter(|run| run.state() != run::State::Succeeded && run.herd == schedule.herd)
        .map(|run| run.reason))
}
