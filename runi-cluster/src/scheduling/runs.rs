//! The run state machine.
//!
//! ```text
//! waiting → running → succeeded | failed | cancelled
//!    ↑         │
//!    └─────────┘ its agent is lost, or cannot start it
//! waiting → skipped | cancelled | failed
//! ```

use super::usage::end_attempt;
use crate::deploy::deployment::{DeployedScenario, Deployment, set_limits};
use crate::util::now;
use runi_api::v1::run::State;
use runi_api::v1::{Event, Following, Priority, Run, Usage};
use runi_lang::workspace::herd::Herd;
use runi_model::ir;
use runi_telemetry::EndCause;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of attempts for a run whose agents are lost.
pub(crate) const MAX_ATTEMPTS: u32 = 5;

/// Creates runs that wait for their upstream runs.
pub(crate) fn new_runs<'h>(
    ids: impl Iterator<Item = String>,
    deployment: &Deployment,
    scenarios: &BTreeSet<String>,
    started_by: &str,
    herd: &dyn Fn(&str) -> Option<&'h Herd>,
) -> Vec<Run> {
    let ids: BTreeMap<&String, String> = scenarios.iter().zip(ids).collect();
    let run = |(name, id): (&&String, &String)| {
        let deployed = deployment.scenarios.get(*name)?;
        let after = deployed
            .after
            .iter()
            .filter_map(|writer| ids.get(writer).cloned())
            .collect();
        Some(Run {
            after,
            ..new_run(
                id.clone(),
                deployment,
                name,
                deployed,
                started_by,
                herd(&deployed.herd),
            )
        })
    };

    ids.iter().filter_map(run).collect()
}

/// Creates a run without upstream dependencies. The controller recomputes its limits before it
/// starts.
pub(crate) fn new_run(
    id: String,
    deployment: &Deployment,
    scenario: &str,
    deployed: &DeployedScenario,
    by: &str,
    herd: Option<&Herd>,
) -> Run {
    let mut run = Run {
        id,
        workspace: deployment.workspace.clone(),
        environment: deployment.environment.clone(),
        scenario: scenario.to_owned(),
        part_of: deployed.part_of.clone().unwrap_or_default(),
        herd: deployed.herd.clone(),
        artifact: deployment.artifact.clone(),
        started_by: by.to_owned(),
        created: now(),
        priority: priority(deployed).into(),
        following: deployed.is_service().then(Following::default),
        ..Run::default()
    };

    set_limits(&mut run, deployed, herd);
    add_event(&mut run, format!("started by {by}"));
    change(&mut run, State::Waiting, "waiting for an agent");
    run
}

fn priority(deployed: &DeployedScenario) -> Priority {
    match deployed.resources.unwrap_or_default().priority {
        ir::RunPriority::Low => Priority::Low,
        ir::RunPriority::Normal => Priority::Normal,
        ir::RunPriority::High => Priority::High,
    }
}

/// Adds an event.
pub(crate) fn add_event(run: &mut Run, message: impl Into<String>) {
    run.events.push(Event {
        time: now(),
        message: message.into(),
        round: String::new(),
    });
}

/// Attributes the last event to a scheduling round.
pub(crate) fn decided_in(run: &mut Run, round: &str) {
    if let Some(event) = run.events.last_mut() {
        round.clone_into(&mut event.round);
    }
}

/// Transitions a run to `state`, and records the reason.
pub(crate) fn change(run: &mut Run, state: State, reason: impl Into<String>) {
    run.set_state(state);
    run.reason = reason.into();

    match state {
        State::Running => {
            run.started = now();
            run.attempt += 1;
            run.following
                .iter_mut()
                .for_each(|following| following.reported = None);
        }
        State::Waiting | State::Unspecified => {
            run.agent.clear();
            for executor in &mut run.executors {
                executor.agent.clear();
                executor.failed_on.clear();
            }
        }
        State::Succeeded | State::Failed | State::Cancelled | State::Skipped => run.ended = now(),
    }

    let message = if state == State::Succeeded {
        "succeeded".to_owned()
    } else {
        run.reason.clone()
    };
    if !message.is_empty() {
        add_event(run, message);
    }
}

/// Cancels a waiting run immediately. A running one ends once its agent has stopped it.
pub(crate) fn cancel(run: &mut Run, by: &str) {
    by.clone_into(&mut run.cancelled_by);
    let reason = format!("cancelled by {by}");
    if run.state() == State::Waiting {
        change(run, State::Cancelled, reason)
    } else {
        add_event(run, reason)
    }
}

/// Requeues a run whose attempt was lost, unless it was cancelled or has no attempts left.
pub(crate) fn mark_lost(run: &mut Run, why: &str) {
    end_attempt(
        run,
        Usage {
            cause: EndCause::Lost.as_str().to_owned(),
            ..Usage::default()
        },
    );
    match run.cancelled_by.is_empty() {
        false => change(
            run,
            State::Cancelled,
            format!("cancelled by {}", run.cancelled_by),
        ),
        true if run.attempt >= MAX_ATTEMPTS => change(
            run,
            State::Failed,
            format!("{why}; giving up after {MAX_ATTEMPTS} attempts"),
        ),
        true => change(run, State::Waiting, format!("{why}; retrying")),
    }
}

/// Requeues a run that its agent could not start, so that another agent can try.
pub(crate) fn mark_not_started(run: &mut Run, reason: &str) {
    if !run.cancelled_by.is_empty() {
        return change(
            run,
            State::Cancelled,
            format!("cancelled by {}", run.cancelled_by),
        );
    }
    if run.attempt >= MAX_ATTEMPTS {
        return change(run, State::Failed, reason);
    }

    let agent = run.agent.clone();
    change(
        run,
        State::Waiting,
        format!("`{agent}` could not start it: {reason}"),
    );
    run.start_failures.insert(agent, reason.to_owned());
}
