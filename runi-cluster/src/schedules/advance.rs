//! Decides for all schedules of a deployment. The result depends only on the arguments, so tests can replay months.

use super::inputs::Reader;
use super::state::{Busy, Decision, Due, State};
use super::{STARTED_BY, time_text, timestamp};
use crate::backfill::{MAX_RUNS, overlap, text};
use crate::deployment::Deployment;
use crate::runs::{change, new_run, note};
use runi_api::v1::{Run, run};
use runi_model::graph::Graph;
use runi_model::interval::Interval;
use runi_model::schedule::{Overlap, Trigger};
use std::collections::BTreeMap;

/// Runs of one deployment, by scenario.
#[derive(Debug, Default)]
pub(super) struct Runs(BTreeMap<String, Vec<Run>>);

impl Runs {
    pub(super) fn of(&self, scenario: &str) -> &[Run] {
        self.0.get(scenario).map(Vec::as_slice).unwrap_or_default()
    }

    pub(super) fn add(&mut self, run: Run) {
        self.0.entry(run.scenario.clone()).or_default().push(run);
    }
}

impl FromIterator<Run> for Runs {
    fn from_iter<I: IntoIterator<Item = Run>>(all: I) -> Self {
        let mut runs = Self::default();
        all.into_iter().for_each(|run| runs.add(run));
        runs
    }
}

/// What has to be stored together.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Of each scenario that has a schedule.
    pub states: BTreeMap<String, State>,
    /// New runs. Those that are skipped from the start tell people what was left out.
    pub runs: Vec<Run>,
    /// The ids of runs that have to stop.
    pub cancelled: Vec<String>,
}

/// The interval of a run. If it names none, it processes the last one that is complete when it starts.
pub(super) fn interval_of(run: &Run, deployment: &Deployment) -> Option<Interval> {
    let unit = deployment.scenarios.get(&run.scenario)?.interval?;
    run.interval.parse().ok().or_else(|| {
        Some(
            unit.containing(run.started.or(run.created)?.seconds)
                .previous(),
        )
    })
}

/// `active` are the runs that have not ended, and `ended` those that have since the last call, in this order.
pub(super) fn advance(
    deployment: &Deployment,
    mut states: BTreeMap<String, State>,
    mut active: Runs,
    ended: &Runs,
    ids: &mut impl Iterator<Item = String>,
    now: i64,
) -> Changes {
    let mut changes = Changes::default();
    // For each herd, the runs that wait behind another one of their scenario.
    let mut backlogs: BTreeMap<&String, usize> = BTreeMap::new();
    for (name, deployed) in &deployment.scenarios {
        *backlogs.entry(&deployed.herd).or_default() += active.of(name).len().saturating_sub(1);
    }
    for name in writers_first(deployment) {
        let Some(deployed) = deployment.scenarios.get(name) else {
            continue;
        };
        let Some(schedule) = &deployed.schedule else {
            continue;
        };
        let mut state = match states.remove(name) {
            Some(state) => state.adapted(schedule, deployed.interval, now),
            None => State::new(schedule, deployed.interval, now),
        };
        for run in ended
            .of(name)
            .iter()
            .filter(|run| run.state() == run::State::Succeeded)
        {
            state.succeeded(run, interval_of(run, deployment));
        }
        let reader = Reader {
            deployment,
            name,
            deployed,
            active: &active,
            ended,
        };
        state.inputs.notice(&reader);
        state.served(&reader);
        let is_replaced = |run: &Run| {
            run.interval
                == text(
                    deployed
                        .interval
                        .map(|unit| unit.containing(now).previous()),
                )
        };
        let busy = match active.of(name) {
            [] => Busy::No,
            own if schedule.overlap == Overlap::Cancel && !own.iter().all(is_replaced) => {
                Busy::Irreplaceable
            }
            own if own.iter().all(|run| run.due.is_some()) => Busy::Schedule,
            _ => Busy::Irreplaceable,
        };
        // An interval is done for good, so its run must not come before that of its writer.
        let writers = deployed
            .after
            .iter()
            .filter(|_| deployed.interval.is_some());
        let behind = writers
            .filter_map(|writer| {
                Some((
                    changes
                        .states
                        .get(writer)?
                        .next
                        .filter(|next| *next <= now)?,
                    writer,
                ))
            })
            .min();
        state.waits.clear();
        let backlog = backlogs.entry(&deployed.herd).or_default();
        let undecided = (*backlog >= MAX_RUNS).then(|| state.clone());
        let mut decision = match schedule.trigger {
            _ if state.paused_by.is_some() => Decision {
                skipped: state.give_up(schedule, now).into_iter().collect(),
                ..Decision::default()
            },
            // A change must fit into a message between members. The next call goes on here.
            _ if changes.runs.len() >= MAX_RUNS => Decision::default(),
            Trigger::Cron { .. } => state.by_clock(
                schedule,
                busy,
                behind.map(|(time, writer)| (time, reader.named(writer))),
                now,
            ),
            Trigger::Inputs => state.by_inputs(schedule, &reader, busy, now),
        };
        // All herds share the queue. A single run still starts, so that one scenario that catches up does not stop the others.
        if let Some(undecided) = undecided.filter(|_| decision.runs.len() > 1) {
            (state, decision) = (undecided, Decision::default());
            "waits until other scenarios of its herd have caught up".clone_into(&mut state.waits);
        }
        *backlog += decision.runs.len().saturating_sub(1);
        if decision.cancels {
            changes.cancelled.extend(
                active
                    .of(name)
                    .iter()
                    .filter(|run| run.cancelled_by.is_empty())
                    .map(|run| run.id.clone()),
            );
        }
        let new = |id: String| Run {
            created: Some(timestamp(now)),
            ..new_run(id, deployment, name, deployed, STARTED_BY, None)
        };
        for (reason, id) in decision.skipped.into_iter().zip(&mut *ids) {
            let mut run = Run {
                events: Vec::new(),
                ..new(id)
            };
            change(&mut run, run::State::Skipped, reason);
            changes.runs.push(run);
        }
        for (
            Due {
                interval,
                time: due,
                caused,
            },
            id,
        ) in decision.runs.into_iter().zip(&mut *ids)
        {
            let mut run = Run {
                interval: text(interval),
                due: Some(timestamp(due)),
                caused: caused.map(timestamp),
                ..new(id)
            };
            if schedule.trigger == Trigger::Inputs {
                // The interval may be done, but with the earlier inputs.
                run.again = interval.is_some();
            } else {
                // With the same pattern, a writer and its reader are due at the same time.
                let writers = deployed.after.iter().flat_map(|writer| active.of(writer));
                let writers = writers.filter(|writer| {
                    writer.due.is_some() || interval.is_some() && !writer.interval.is_empty()
                });
                let read = writers.filter(|writer| {
                    overlap(writer.interval.parse().ok(), interval)
                        && !changes.cancelled.contains(&writer.id)
                });
                run.after = read.map(|writer| writer.id.clone()).collect();
            }
            note(&mut run, format!("was due at {}", time_text(due)));
            active.add(run.clone());
            changes.runs.push(run);
        }
        changes.states.insert(name.clone(), state);
    }
    changes
}

fn writers_first(deployment: &Deployment) -> Vec<&String> {
    let names: Vec<&String> = deployment.scenarios.keys().collect();
    let writers = deployment.scenarios.values().map(|reader| {
        reader
            .after
            .iter()
            .filter_map(|name| names.binary_search(&name).ok())
            .collect()
    });
    match Graph::from_upstream(writers.collect()).order(&(0..names.len()).collect()) {
        Ok(order) => order
            .into_iter()
            .filter_map(|at| names.get(at).copied())
            .collect(),
        // The compiler refuses cycles.
        Err(_) => names,
    }
}
