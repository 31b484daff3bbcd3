//! Tells agents which executors to run, and moves those whose agent is lost or has given up.
//!
//! An agent always gets its complete list, whenever that changes and after it reconnects. So no
//! executor is forgotten when an order is lost, an agent restarts or the leader changes.

use super::controller::Controller;
use super::dispatch::start_order;
use super::placement::{AgentNode, ClusterLoad, ResourceAmount, runs_on};
use super::round::is_lost;
use super::runs::add_event;
use crate::auth::audit::{only, record_for};
use crate::auth::herds::find_herd;
use crate::store::keys::HerdId;
use crate::store::runs::{RUNS, agents_of, put_run, reserved};
use crate::store::{BarnError, Transaction};
use runi_api::v1::run::State;
use runi_api::v1::{DistributedRuns, Executor, Run, Start};
use runi_telemetry::WorkSummary;
use std::collections::BTreeMap;

/// An executor that has failed on this many nodes is not moved again, because the cause is probably
/// the run itself.
const MAX_FAILED_NODES: usize = 3;

/// The parts of [`DistributedRuns`] whose change requires a new order.
#[derive(Default, PartialEq)]
pub(crate) struct ExecutorLayout {
    /// The agents of the driver and the executors, by run id and attempt.
    attempts: BTreeMap<(String, u32), Vec<String>>,
    addresses: BTreeMap<String, String>,
}

fn is_distributed(run: &Run) -> bool {
    run.state() == State::Running && !run.executors.is_empty()
}

/// Sends each agent its runs with executors, unless it already has this list.
pub(crate) fn send_orders(controller: &Controller, queue: &[(Run, u64)]) -> Result<(), BarnError> {
    let pool = &controller.agents;
    let distributed: Vec<&Run> = queue
        .iter()
        .map(|(run, _)| run)
        .filter(|run| is_distributed(run))
        .collect();

    let mut layouts: BTreeMap<&String, ExecutorLayout> = BTreeMap::new();
    for run in &distributed {
        let agents: Vec<String> = reserved(run).map(|(agent, _)| agent.clone()).collect();
        let addresses: BTreeMap<String, String> = agents
            .iter()
            .filter_map(|agent| Some((agent.clone(), pool.address(agent)?)))
            .collect();

        for agent in agents_of(run) {
            let layout = layouts.entry(agent).or_default();
            let attempt = (run.id.clone(), run.attempt);
            layout.attempts.insert(attempt, agents.clone());
            layout.addresses.extend(addresses.clone());
        }
    }

    for agent in pool.outdated(&layouts) {
        let mut runs = Vec::new();
        for run in &distributed {
            if agents_of(run).contains(&agent) {
                runs.push(executor_order(controller, run, &agent)?);
            }
        }

        let layout = layouts.remove(&agent).unwrap_or_default();
        let addresses = layout.addresses.clone().into_iter().collect();
        pool.send_layout(&agent, layout, DistributedRuns { runs, addresses });
    }
    Ok(())
}

fn executor_order(controller: &Controller, run: &Run, agent: &str) -> Result<Start, BarnError> {
    let herd = find_herd(&controller.barn, &HerdId::of(run))?;
    let network = herd.map(|herd| herd.isolation.network);
    let network = network.unwrap_or_default();

    let datasets = controller.runs.datasets.index()?;
    start_order(controller, &datasets, run, agent, network)
}

/// Moves executors whose agent is lost or has given up to other nodes. If none has capacity, the run
/// continues without them, and a later round tries again.
pub(crate) async fn replace_lost(
    controller: &Controller,
    queue: &[(Run, u64)],
    load: &mut ClusterLoad,
    nodes: &[AgentNode],
) -> Result<(), BarnError> {
    for (before, revision) in queue {
        if !is_distributed(before) {
            continue;
        }

        let mut run = before.clone();
        for (index, executor) in before.executors.iter().enumerate() {
            let needs = ResourceAmount::from_limits(executor.limits);
            if let Some(reason) = reason_to_move(executor, is_lost(controller, &executor.agent))
                && let Some(node) = load.replace_executor(&run, needs, nodes)
            {
                move_executor(&mut run, index, &node.name, reason);
            }
        }

        if run.executors != before.executors {
            save_moved(controller, &run, *revision).await?;
        }
    }
    Ok(())
}

/// What has happened to the agent of an executor that needs another node.
fn reason_to_move(executor: &Executor, is_agent_lost: bool) -> Option<&'static str> {
    if executor.failed_on.len() >= MAX_FAILED_NODES {
        None
    } else if executor.failed_on.contains(&executor.agent) {
        Some("has given up")
    } else {
        is_agent_lost.then_some("was lost")
    }
}

/// Stores the new nodes of a run. They will receive its secrets, so the audit log must name them.
async fn save_moved(controller: &Controller, run: &Run, revision: u64) -> Result<(), BarnError> {
    let action = format!(
        "shares the secrets of the run {} of `{}` with moved executors, {}",
        run.id, run.scenario, run.reason
    );
    let unchanged = Transaction::default().require(RUNS.key(&run.id), revision);
    let transaction = record_for(
        only(&HerdId::of(run)),
        put_run(unchanged, run),
        &run.agent,
        action,
    )?;

    let work = WorkSummary::default();
    let committed = controller.runs.commit_run(transaction, run, work).await;
    committed.map(drop)
}

fn move_executor(run: &mut Run, index: usize, agent: &str, reason: &str) {
    let Some(executor) = run.executors.get_mut(index) else {
        return;
    };
    let previous = std::mem::replace(&mut executor.agent, agent.to_owned());
    executor.earlier_usage.extend(executor.usage.take());

    let number = index + 1;
    let event = format!("the agent `{previous}` {reason}; moving executor {number} to `{agent}`");
    add_event(run, event);
    run.reason = runs_on(&run.agent, run.executors.iter().map(|it| &it.agent));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_executor_that_fails_everywhere_is_moved_twice() {
        let mut executor = Executor::default();
        let mut reasons = Vec::new();
        for agent in ["a", "b", "c"] {
            agent.clone_into(&mut executor.agent);
            assert_eq!(reason_to_move(&executor, false), None);

            executor.failed_on.push(agent.to_owned());
            reasons.push(reason_to_move(&executor, false));
        }

        assert_eq!(reasons, [Some("has given up"), Some("has given up"), None]);
    }
}
