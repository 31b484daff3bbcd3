//! Evaluates all schedules of a deployment. This is a pure function, so tests can simulate months.

use super::inputs::DownstreamScenario;
use super::state::{DueRun, ScenarioActivity, ScheduleDecision, ScheduleState};
use super::{STARTED_BY, time_text, timestamp};
use crate::deploy::deployment::{DeployedScenario, Deployment};
use crate::scheduling::backfill::{MAX_RUNS, overlap, text};
use crate::scheduling::runs::{add_event, change, new_run};
use runi_api::v1::{Run, run};
use runi_model::graph::ScenarioGraph;
use runi_model::interval::Interval;
use runi_model::schedule::{OverlapPolicy, ScheduleTrigger};
use std::collections::BTreeMap;

/// Runs of one deployment, by scenario.
#[derive(Debug, Default)]
pub(super) struct RunsByScenario(BTreeMap<String, Vec<Run>>);

impl RunsByScenario {
    pub(super) fn of(&self, scenario: &str) -> &[Run] {
        self.0.get(scenario).map(Vec::as_slice).unwrap_or_default()
    }

    pub(super) fn add(&mut self, run: Run) {
        self.0.entry(run.scenario.clone()).or_default().push(run);
    }
}

impl FromIterator<Run> for RunsByScenario {
    fn from_iter<I: IntoIterator<Item = Run>>(all: I) -> Self {
        let mut runs = Self::default();
        all.into_iter().for_each(|run| runs.add(run));
        runs
    }
}

/// Changes that must be committed atomically.
#[derive(Debug, Default)]
pub(super) struct ScheduleChanges {
    /// The new state of each scheduled scenario.
    pub states: BTreeMap<String, ScheduleState>,
    /// New runs, including already skipped ones that record missed ticks.
    pub runs: Vec<Run>,
    /// The ids of the runs to cancel.
    pub cancelled: Vec<String>,
}

/// A run's interval, which defaults to the last complete one at its start.
pub(super) fn interval_of(run: &Run, deployment: &Deployment) -> Option<Interval> {
    let unit = deployment.scenarios.get(&run.scenario)?.interval?;
    run.interval.parse().ok().or_else(|| {
        let started = run.started.or(run.created)?.seconds;
        Some(unit.last_complete(started, deployment.zone(&run.scenario)))
    })
}

/// Advances all schedules to `now`. `active` holds the unfinished runs, and `ended` those that
/// finished since the last call, in completion order.
pub(super) fn advance(
    deployment: &Deployment,
    mut states: BTreeMap<String, ScheduleState>,
    mut active: RunsByScenario,
    ended: &RunsByScenario,
    ids: &mut impl Iterator<Item = String>,
    now: i64,
) -> ScheduleChanges {
    let mut changes = ScheduleChanges::default();
    // The number of runs per herd that are queued behind another run of the same scenario.
    let mut backlogs: BTreeMap<&String, usize> = BTreeMap::new();
    for (name, deployed) in &deployment.scenarios {
        *backlogs.entry(&deployed.herd).or_default() += active.of(name).len().saturating_sub(1);
    }

    for name in topological_order(deployment) {
        let Some(deployed) = deployment.scenarios.get(name) else {
            continue;
        };
        let Some(schedule) = &deployed.schedule else {
            continue;
        };

        let mut state = match states.remove(name) {
            Some(state) => state.adapt(schedule, deployed.interval, now),
            None => ScheduleState::new(schedule, deployed.interval, now),
        };
        for run in ended
            .of(name)
            .iter()
            .filter(|run| run.state() == run::State::Succeeded && !run.reload)
        {
            state.succeeded(run, interval_of(run, deployment));
        }

        let reader = DownstreamScenario {
            deployment,
            name,
            deployed,
            active: &active,
            ended,
        };
        state.inputs.observe_upstream(&reader);
        state.inputs.observe_stale_intervals(&reader);
        state.clear_consumed_inputs(&reader);

        let busy = activity(deployed, schedule.overlap, active.of(name), now);

        // An interval is processed only once, so its run must not precede the upstream run.
        let behind = lagging_upstream(deployed, &changes.states, now);

        state.waits.clear();
        let backlog = backlogs.entry(&deployed.herd).or_default();
        let undecided = (*backlog >= MAX_RUNS).then(|| state.clone());
        let mut decision = match schedule.trigger {
            _ if state.paused_by.is_some() => ScheduleDecision {
                skipped: state
                    .drop_expired_inputs(schedule, now)
                    .into_iter()
                    .collect(),
                ..ScheduleDecision::default()
            },
            // A transaction must fit into a Raft message. The next call continues from here.
            _ if changes.runs.len() >= MAX_RUNS => ScheduleDecision::default(),
            ScheduleTrigger::Cron { .. } => state.evaluate_cron(
                schedule,
                deployed.zone(),
                busy,
                behind.map(|(time, writer)| (time, reader.named(writer))),
                |tick| complete_until(deployment, name, tick, &mut BTreeMap::new()),
                now,
            ),
            ScheduleTrigger::Inputs => state.evaluate_inputs(schedule, &reader, busy, now),
        };

        // All herds share the queue. Single runs still start, so that one scenario's catch-up does
        // not block the others.
        if let Some(undecided) = undecided.filter(|_| decision.runs.len() > 1) {
            (state, decision) = (undecided, ScheduleDecision::default());
            "waiting for other scenarios in its herd to catch up".clone_into(&mut state.waits);
        }
        if schedule.trigger != ScheduleTrigger::Inputs {
            add_lookback(&mut decision.runs, deployed);
        }

        let is_idle = busy == ScenarioActivity::Idle && decision.runs.is_empty();
        let has_room = changes.runs.len().max(*backlog) < MAX_RUNS;
        if is_idle && has_room && state.paused_by.is_none() {
            decision.runs = state.inputs.take_reloads(&reader);
        }
        *backlog += decision.runs.len().saturating_sub(1);

        let scenario = (name.as_str(), deployed);
        create_runs(
            deployment,
            scenario,
            decision,
            &mut active,
            &mut changes,
            ids,
            now,
        );

        changes.states.insert(name.clone(), state);
    }
    changes
}

/// Inserts the intervals of the scenario's lookback before the due `runs`, unless they are due
/// anyway. A slice skips such an interval if its inputs are unchanged.
fn add_lookback(runs: &mut Vec<DueRun>, deployed: &DeployedScenario) {
    let (Some(first), Some(last), Some(lookback)) = (runs.first(), runs.last(), deployed.lookback)
    else {
        return;
    };

    let mut earlier: Vec<DueRun> =
        std::iter::successors(last.interval, |interval| Some(interval.previous()))
            .take(usize::from(lookback.get()) + 1)
            .filter(|interval| Some(*interval) < first.interval)
            .map(|interval| DueRun {
                interval: Some(interval),
                ..*first
            })
            .collect();
    earlier.reverse();
    earlier.append(runs);
    *runs = earlier;
}

/// The time until which the intervals of a scenario have complete inputs, if all upstream runs that
/// are scheduled by `time` succeed. `known` caches the results.
fn complete_until<'d>(
    deployment: &'d Deployment,
    name: &'d str,
    time: i64,
    known: &mut BTreeMap<(&'d str, i64), i64>,
) -> i64 {
    if let Some(until) = known.get(&(name, time)) {
        return *until;
    }
    let Some(reader) = deployment.scenarios.get(name) else {
        return time;
    };

    let mut until = time;
    for upstream in &reader.after {
        let Some(writer) = deployment.scenarios.get(upstream) else {
            continue;
        };
        // A day cannot wait for the end of its month.
        let Some(unit) = writer
            .interval
            .filter(|unit| Some(*unit) <= reader.interval)
        else {
            continue;
        };

        let schedule = writer.schedule.as_ref();
        let tick = schedule.and_then(|schedule| schedule.trigger.times()?.until(time));
        let inputs_until = complete_until(deployment, upstream, tick.unwrap_or(time), known);
        until = until.min(unit.complete_until(inputs_until, writer.zone()));
    }

    known.insert((name, time), until);
    until
}

/// The earliest overdue tick of an upstream schedule, and the name of its scenario.
fn lagging_upstream<'d>(
    deployed: &'d DeployedScenario,
    states: &BTreeMap<String, ScheduleState>,
    now: i64,
) -> Option<(i64, &'d String)> {
    let writers = deployed
        .after
        .iter()
        .filter(|_| deployed.interval.is_some());
    writers
        .filter_map(|writer| {
            Some((
                states.get(writer)?.next.filter(|next| *next <= now)?,
                writer,
            ))
        })
        .min()
}

/// Classifies the active runs of a scenario by whether its schedule may replace them.
fn activity(
    deployed: &DeployedScenario,
    policy: OverlapPolicy,
    runs: &[Run],
    now: i64,
) -> ScenarioActivity {
    let is_replaced = |run: &Run| {
        run.interval
            == text(
                deployed
                    .interval
                    .map(|unit| unit.last_complete(now, deployed.zone())),
            )
    };

    match runs {
        [] => ScenarioActivity::Idle,
        own if policy == OverlapPolicy::Cancel && !own.iter().all(is_replaced) => {
            ScenarioActivity::Irreplaceable
        }
        own if own.iter().all(|run| run.due.is_some() && !run.reload) => {
            ScenarioActivity::Scheduled
        }
        _ => ScenarioActivity::Irreplaceable,
    }
}

/// Turns the decision for one scenario into cancellations, skipped runs and new runs.
fn create_runs(
    deployment: &Deployment,
    (name, deployed): (&str, &DeployedScenario),
    decision: ScheduleDecision,
    active: &mut RunsByScenario,
    changes: &mut ScheduleChanges,
    ids: &mut impl Iterator<Item = String>,
    now: i64,
) {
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
        DueRun {
            interval,
            time: due,
            caused,
            is_repeat,
            is_reload,
        },
        id,
    ) in decision.runs.into_iter().zip(&mut *ids)
    {
        let mut run = Run {
            interval: text(interval),
            due: Some(timestamp(due)),
            caused: caused.map(timestamp),
            repeat: is_repeat,
            reload: is_reload,
            ..new(id)
        };
        if deployed
            .schedule
            .as_ref()
            .is_none_or(|schedule| schedule.trigger != ScheduleTrigger::Inputs)
        {
            // With the same cron pattern, upstream and downstream scenarios are due at the same
            // time.
            let writers = deployed.after.iter().flat_map(|writer| active.of(writer));
            let writers = writers.filter(|writer| {
                writer.due.is_some() || interval.is_some() && !writer.interval.is_empty()
            });
            let read = writers.filter(|writer| {
                let written = deployment.period(&writer.scenario, writer.interval.parse().ok());
                overlap(written, deployment.period(name, interval))
                    && !changes.cancelled.contains(&writer.id)
            });
            run.after = read.map(|writer| writer.id.clone()).collect();
        }

        add_event(&mut run, format!("scheduled for {}", time_text(due)));
        active.add(run.clone());
        changes.runs.push(run);
    }
}

fn topological_order(deployment: &Deployment) -> Vec<&String> {
    let names: Vec<&String> = deployment.scenarios.keys().collect();
    let writers = deployment.scenarios.values().map(|reader| {
        reader
            .after
            .iter()
            .filter_map(|name| names.binary_search(&name).ok())
            .collect()
    });
    match ScenarioGraph::from_upstream(writers.collect()).order(&(0..names.len()).collect()) {
        Ok(order) => order
            .into_iter()
            .filter_map(|at| names.get(at).copied())
            .collect(),
        // The compiler rejects cycles.
        Err(_) => names,
    }
}
