//! Usage accounting and telemetry for finished attempts and runs.
//!
//! Usage is counted exactly once, in the transaction that ends the attempt. Telemetry is
//! best-effort and never delays a run.

use super::run_manager::RunManager;
use crate::catalog::cost;
use crate::deploy::deployment::{DEPLOYMENTS, Deployment};
use crate::store::keys::UsageId;
use crate::store::runs::{RUNS, has_ended, reserved};
use crate::store::table::Table;
use crate::store::{Barn, BarnError, Transaction};
use prost_types::Timestamp;
use runi_api::v1::run::State;
use runi_api::v1::{Run, SliceUsage, Usage};
use runi_telemetry::{
    AttemptTelemetry, EndCause, ScenarioLabels, ScenarioTotals, SliceTelemetry, Telemetry,
    WorkSummary,
};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

pub(crate) const TOTALS: Table<UsageId, ScenarioTotals> = Table::new("totals/");

/// Records the usage of the current attempt, including that of its executors. Idempotent.
pub(crate) fn end_attempt(run: &mut Run, mut usage: Usage) {
    for executor in &mut run.executors {
        usage.slices.append(&mut executor.earlier_usage);
        usage.slices.extend(executor.usage.take());
    }

    if run
        .usage
        .last()
        .is_none_or(|last| last.attempt < run.attempt)
    {
        run.usage.push(Usage {
            attempt: run.attempt,
            agent: run.agent.clone(),
            started: run.started,
            ..usage
        });
    }
}

fn time(time: Option<Timestamp>) -> SystemTime {
    time.and_then(|time| time.try_into().ok())
        .unwrap_or_else(SystemTime::now)
}

fn attempt(usage: &Usage) -> AttemptTelemetry {
    let slice = |slice: &SliceUsage| SliceTelemetry {
        step: slice.step.clone(),
        cpu_ms: slice.cpu_ms,
        throttled_ms: slice.throttled_ms,
        peak_memory: slice.peak_memory,
    };
    AttemptTelemetry {
        agent: usage.agent.clone(),
        started: time(usage.started),
        duration: Duration::from_millis(usage.duration_ms),
        cause: EndCause::named(&usage.cause),
        slices: usage.slices.iter().map(slice).collect(),
    }
}

fn to_telemetry(run: &Run, work: WorkSummary) -> runi_telemetry::RunTelemetry {
    // Other events may contain error messages.
    let decisions = run.events.iter().filter(|event| !event.round.is_empty());
    runi_telemetry::RunTelemetry {
        id: run.id.parse().unwrap_or_default(),
        scenario: ScenarioLabels {
            herd: run.herd.clone(),
            workspace: run.workspace.clone(),
            environment: run.environment.clone(),
            name: run.scenario.clone(),
        },
        created: time(run.created),
        parent: run.traceparent.parse().ok(),
        decisions: decisions
            .map(|event| (time(event.time), event.message.clone()))
            .collect(),
        attempts: run.usage.iter().map(attempt).collect(),
        work,
    }
}

/// The end cause of a run. `attempt` is the attempt that ended with it, if any.
fn cause(run: &Run, attempt: Option<&AttemptTelemetry>) -> EndCause {
    match (run.state(), attempt.map(|attempt| attempt.cause)) {
        (State::Succeeded, _) => EndCause::Success,
        (State::Cancelled, _) => EndCause::Cancelled,
        (State::Skipped, _) => EndCause::Skipped,
        (_, None | Some(EndCause::Success | EndCause::Cancelled)) => EndCause::Error,
        (_, Some(cause)) => cause,
    }
}

/// A state transition of a run, as telemetry sees it.
struct RunTransition {
    run: runi_telemetry::RunTelemetry,
    /// The attempt that ended with this transition.
    attempt: Option<AttemptTelemetry>,
    start: Option<SystemTime>,
    end: Option<(EndCause, SystemTime)>,
}

impl RunTransition {
    /// `None` if the stored run has the same state.
    fn detect(barn: &Barn, run: &Run, work: WorkSummary) -> Result<Option<Self>, BarnError> {
        let before = RUNS
            .get(barn, &run.id)?
            .map(|(before, _)| before)
            .unwrap_or_default();
        if before.state == run.state {
            return Ok(None);
        }
        let run_telemetry = to_telemetry(run, work);
        let attempt = run_telemetry.attempts.get(before.usage.len()).cloned();
        let end = has_ended(run).then(|| (cause(run, attempt.as_ref()), time(run.ended)));
        // Receivers need a start event even for a run that ends without an attempt.
        let start = (before.attempt == 0 && (run.attempt > 0 || end.is_some()))
            .then(|| time(run.started.or(run.ended)));
        Ok(Some(Self {
            run: run_telemetry,
            attempt,
            start,
            end,
        }))
    }

    fn emit(&self, telemetry: &Telemetry) {
        if let Some(time) = self.start {
            telemetry.run_started(&self.run, time);
        }
        match self.end {
            Some((cause, time)) => telemetry.run_ended(&self.run, cause, time),
            None if self.attempt.is_some() => telemetry.run_retried(&self.run, SystemTime::now()),
            None => {}
        }
    }
}

impl RunManager {
    /// Commits a transaction that changes a run and is conditional on its revision. `work` is the
    /// agent's report. Returns `false` if a condition fails, including a concurrent update of the
    /// same totals.
    pub(crate) async fn commit_run(
        &self,
        transaction: Transaction,
        run: &Run,
        work: WorkSummary,
    ) -> Result<bool, BarnError> {
        self.commit_runs(transaction, vec![(run, work)]).await
    }

    /// Like [`Self::commit_run`] for several runs, of which at most one ends an attempt. Every
    /// transaction that ends a run must go through here.
    pub(crate) async fn commit_runs(
        &self,
        mut transaction: Transaction,
        runs: Vec<(&Run, WorkSummary)>,
    ) -> Result<bool, BarnError> {
        // The totals of scenarios with their revisions, and whether they have changed.
        let mut sums: BTreeMap<UsageId, ((ScenarioTotals, u64), bool)> = BTreeMap::new();
        let mut transitions = Vec::new();

        for (run, work) in runs {
            let Some(mut transition) = RunTransition::detect(&self.barn, run, work)? else {
                continue;
            };
            let RunTransition {
                run: run_telemetry,
                attempt,
                end,
                ..
            } = &mut transition;

            if let Some(attempt) = attempt {
                let memory = reserved(run)
                    .map(|(_, limits)| limits.memory)
                    .fold(0, u64::saturating_add);
                transaction =
                    cost::charge(&self.barn, transaction, run_telemetry, attempt, memory)?;
            }

            // Jobs are billed, but must neither raise nor clear alerts for their scenario.
            if run.job().is_some() {
                continue;
            }

            let ((totals, _), has_changed) = match sums.entry(UsageId::new(&run_telemetry.scenario))
            {
                Entry::Occupied(occupied) => occupied.into_mut(),
                Entry::Vacant(vacant) => {
                    let stored = TOTALS.get(&self.barn, vacant.key())?.unwrap_or_default();
                    vacant.insert((stored, false))
                }
            };

            if let Some(attempt) = attempt {
                totals.add_attempt(attempt, &run_telemetry.work);
            }
            if let Some((cause, time)) = *end {
                totals.add_run(cause, time);
            }
            *has_changed |= attempt.is_some() || end.is_some();

            // Only agents know the domain.
            totals.domain().clone_into(&mut run_telemetry.work.domain);
            transitions.push((run, transition));
        }

        for (id, ((totals, revision), _)) in sums
            .into_iter()
            .filter(|(_, (_, has_changed))| *has_changed)
        {
            let key = TOTALS.key(&id);
            transaction = transaction.require(&key, revision).try_put(&key, &totals)?;
        }

        if !self.barn.commit(transaction).await?.committed {
            return Ok(false);
        }

        for (run, transition) in transitions {
            transition.emit(&self.telemetry);
            if let Err(error) = self.alert(run, transition.attempt.map(|attempt| attempt.cause)) {
                tracing::warn!(run = run.id, %error, "cannot send an alert");
            }
        }
        Ok(true)
    }
}

/// All deployed scenarios. Only these have metrics.
pub(crate) fn deployed_scenarios(barn: &Barn) -> Result<Vec<ScenarioLabels>, BarnError> {
    let mut all = Vec::new();
    for Deployment {
        workspace,
        environment,
        scenarios,
        ..
    } in DEPLOYMENTS.values(barn)?
    {
        for (name, deployed) in scenarios {
            all.push(ScenarioLabels {
                herd: deployed.herd,
                workspace: workspace.clone(),
                environment: environment.clone(),
                name,
            });
        }
    }
    Ok(all)
}

/// The keys of the totals of removed scenarios.
pub(crate) fn unused_totals(barn: &Barn) -> Result<Vec<String>, BarnError> {
    // Read the totals first, so that a concurrently deployed scenario does not lose them.
    let keys = TOTALS.rows(barn)?.into_iter().map(|entry| entry.key);
    let used: BTreeSet<String> = deployed_scenarios(barn)?
        .iter()
        .map(|scenario| TOTALS.key(&UsageId::new(scenario)).into())
        .collect();
    Ok(keys.filter(|key| !used.contains(key)).collect())
}
