//! Counts each attempt and each run in the transaction that ends it, and then tells the receivers of telemetry.
//!
//! So nothing is counted twice, also if the leader changes. Receivers can miss an end, because no run waits for them.

use crate::barn::{BarnError, Transaction};
use crate::cluster::{Cluster, encode};
use crate::cost;
use crate::records::{self, has_ended, json};
use crate::runs::reserved;
use prost_types::Timestamp;
use runi_api::v1::run::State;
use runi_api::v1::{Run, SliceUsage, Usage};
use runi_model::name::slug;
use runi_telemetry::{Attempt, Cause, Scenario, Slice, Totals, Work};
use std::time::{Duration, SystemTime};

pub(crate) const TOTALS: &str = "totals/";

/// The end of the keys of a scenario. It has the herd, so that a scenario leaves its numbers there when it moves to another one.
pub(crate) fn scenario_key(Scenario { herd, workspace, environment, name }: &Scenario) -> String {
    format!("{}/{}/{name}/{herd}", slug(workspace), slug(environment))
}

/// Adds what the current attempt has used, unless the run has this already.
pub(crate) fn end_attempt(run: &mut Run, usage: Usage) {
    if run.usage.last().is_none_or(|last| last.attempt < run.attempt) {
        run.usage.push(Usage { attempt: run.attempt, agent: run.agent.clone(), started: run.started, ..usage });
    }
}

fn time(time: Option<Timestamp>) -> SystemTime {
    time.and_then(|time| time.try_into().ok()).unwrap_or_else(SystemTime::now)
}

fn attempt(usage: &Usage) -> Attempt {
    let slice = |slice: &SliceUsage| Slice {
        step: slice.step.clone(),
        cpu_ms: slice.cpu_ms,
        throttled_ms: slice.throttled_ms,
        peak_memory: slice.peak_memory,
    };
    Attempt {
        agent: usage.agent.clone(),
        started: time(usage.started),
        duration: Duration::from_millis(usage.duration_ms),
        cause: Cause::named(&usage.cause),
        slices: usage.slices.iter().map(slice).collect(),
    }
}

fn described(run: &Run, work: Work) -> runi_telemetry::Run {
    // Other events can have the message of an error.
    let decisions = run.events.iter().filter(|event| !event.round.is_empty());
    runi_telemetry::Run {
        id: run.id.parse().unwrap_or_default(),
        scenario: Scenario {
            herd: run.herd.clone(),
            workspace: run.workspace.clone(),
            environment: run.environment.clone(),
            name: run.scenario.clone(),
        },
        created: time(run.created),
        parent: run.traceparent.parse().ok(),
        decisions: decisions.map(|event| (time(event.time), event.message.clone())).collect(),
        attempts: run.usage.iter().map(attempt).collect(),
        work,
    }
}

/// Why a run has ended. `attempt` is the one that has ended with it.
fn cause(run: &Run, attempt: Option<&Attempt>) -> Cause {
    match (run.state(), attempt.map(|attempt| attempt.cause)) {
        (State::Succeeded, _) => Cause::Success,
        (State::Cancelled, _) => Cause::Cancelled,
        (State::Skipped, _) => Cause::Skipped,
        (_, None | Some(Cause::Success | Cause::Cancelled)) => Cause::Error,
        (_, Some(cause)) => cause,
    }
}

impl Cluster {
    /// Commits a transaction that changes a run, and requires its revision. `false` if its conditions do not hold, or if another run has changed
    /// the same sums at the same time. `work` is what the agent has reported.
    pub(crate) async fn commit_run(&self, mut transaction: Transaction, run: &Run, work: Work) -> Result<bool, BarnError> {
        let before = records::run(&self.barn, &run.id)?.map(|(before, _)| before).unwrap_or_default();
        if before.state == run.state {
            return Ok(self.barn.commit(transaction).await?.committed);
        }
        let mut told = described(run, work);
        let attempt = told.attempts.get(before.usage.len()).cloned();
        let end = has_ended(run).then(|| (cause(run, attempt.as_ref()), time(run.ended)));
        // A run that ends without an attempt has to start for its receivers, too.
        let starts = before.attempt == 0 && (run.attempt > 0 || end.is_some());
        let key = format!("{TOTALS}{}", scenario_key(&told.scenario));
        let (mut totals, revision) = json::<Totals>(&self.barn, &key)?.unwrap_or_default();
        if let Some(attempt) = &attempt {
            totals.add_attempt(attempt, &told.work);
            let memory = reserved(run).map(|(_, limits)| limits.memory).fold(0, u64::saturating_add);
            transaction = cost::charge(&self.barn, transaction, &told, attempt, memory)?;
        }
        if let Some((cause, time)) = end {
            totals.add_run(cause, time);
        }
        if attempt.is_some() || end.is_some() {
            transaction = transaction.require(&key, revision).put(&key, encode(&totals)?);
        }
        if !self.barn.commit(transaction).await?.committed {
            return Ok(false);
        }
        // Only agents know the domain.
        told.work.domain = totals.domain().to_owned();
        if starts {
            self.telemetry.started(&told, time(run.started.or(run.ended)));
        }
        match end {
            Some((cause, time)) => self.telemetry.ended(&told, cause, time),
            None if attempt.is_some() => self.telemetry.repeated(&told, SystemTime::now()),
            None => {}
        }
        Ok(true)
    }
}
