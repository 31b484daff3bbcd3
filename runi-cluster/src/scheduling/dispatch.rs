//! Hands placed runs to their agents.

use super::controller::Controller;
use super::placement::runs_on;
use super::runs::{add_event, change, decided_in, mark_lost};
use crate::auth::audit::{only, record_for};
use crate::auth::secrets::SecretError;
use crate::deploy::datasets::DatasetIndex;
use crate::deploy::deployment::Deployment;
use crate::membership::registry::{NODES, NodeRecord};
use crate::store::keys::{EnvironmentId, HerdId};
use crate::store::runs::{RUNS, agents_of, put_run};
use crate::store::{Barn, BarnError, Transaction};
use futures::{StreamExt, stream};
use runi_api::v1::run::State;
use runi_api::v1::{self as api, Order, Run, order};
use runi_lang::workspace::herd::NetworkPolicy;
use runi_telemetry::{EndCause, WorkSummary};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Concurrent writes share one Raft flush.
pub(super) const MAX_CONCURRENT_WRITES: usize = 256;

/// A placed run, with everything that its agent needs.
pub(crate) struct RunAssignment {
    pub run: Run,
    pub revision: u64,
    /// The id of the round that chose the agent.
    pub round: String,
    /// The secret references, and whether each is generated if missing.
    pub secrets: BTreeMap<String, bool>,
    pub network: NetworkPolicy,
    pub doubts: Vec<String>,
}

/// Sends runs to their agents. It waits for all of them even if one fails, because some are already
/// stored as running.
pub(crate) async fn dispatch_all(
    controller: &Arc<Controller>,
    assignments: Vec<RunAssignment>,
) -> Result<(), BarnError> {
    let policy = controller.artifacts.run_policy()?;
    // Checking that the index is current visits every agent, so the runs share one check.
    let datasets = controller.runs.datasets.index()?;

    // Each run needs a signed token, which takes enough CPU time to use all cores.
    let spawn = |assignment| {
        let (controller, datasets) = (Arc::clone(controller), Arc::clone(&datasets));
        let policy = policy.clone();
        tokio::spawn(async move { dispatch(&controller, assignment, policy, &datasets).await })
    };
    let results: Vec<_> = stream::iter(assignments)
        .map(spawn)
        .buffer_unordered(MAX_CONCURRENT_WRITES)
        .collect()
        .await;

    let mut outcome = Ok(());
    for result in results {
        let dispatched = match result {
            Ok(dispatched) => dispatched,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down.
            Err(_) => Err(BarnError::Unavailable),
        };
        outcome = outcome.and(dispatched);
    }
    outcome
}

/// Sends a run to its agent, unless it was changed concurrently or cannot start.
async fn dispatch(
    controller: &Controller,
    assignment: RunAssignment,
    policy: String,
    datasets: &DatasetIndex,
) -> Result<(), BarnError> {
    let RunAssignment {
        mut run,
        revision,
        round,
        secrets,
        network,
        doubts,
    } = assignment;

    let secrets = match controller.secrets.resolve_for_run(&run, &secrets).await {
        Ok(secrets) => secrets,
        Err(SecretError::Store(error)) => return Err(error),
        Err(error) => {
            change(&mut run, State::Failed, error.to_string());
            controller.runs.save(&run, revision).await?;
            return Ok(());
        }
    };

    let agent = run.agent.clone();
    let job = controller.runs.job_request(&run)?;
    let Some(transaction) = require_nodes(&controller.barn, &run)? else {
        return Ok(());
    };

    // Record who receives the secrets before they are sent.
    for reference in secrets.keys() {
        add_event(&mut run, format!("sending `{reference}` to `{agent}`"));
    }
    for one in run.overrides.clone() {
        add_event(
            &mut run,
            format!("using the override {one}, set by `{}`", one.by),
        );
    }

    let reason = runs_on(&agent, run.executors.iter().map(|executor| &executor.agent));
    change(&mut run, State::Running, reason);
    run.key_generation = controller.vault.keyring()?.current.number;
    decided_in(&mut run, &round);
    if let Some(lost) = lost_agent(controller, &run) {
        run.reason += &format!("; the lost agent `{lost}` may still hold the locks on its outputs");
    }
    let mut transaction = put_run(transaction.require(RUNS.key(&run.id), revision), &run);

    if !secrets.is_empty() {
        transaction = audit_secret_access(transaction, &run, secrets.keys())?;
    }

    let directories = controller.runs.used_directories(&run)?;
    if !controller
        .runs
        .commit_run(
            controller.runs.with_directory(transaction, &run)?,
            &run,
            WorkSummary::default(),
        )
        .await?
    {
        return Ok(());
    }

    let order = api::Start {
        policy,
        secrets,
        job,
        directories,
        doubts,
        ..start_order(controller, datasets, &run, &agent, network)?
    };

    send_order(controller, run, order).await
}

/// The agent of an earlier attempt that is still missing. It may be frozen, and not dead.
fn lost_agent(controller: &Controller, run: &Run) -> Option<String> {
    let lost = run.usage.iter().rfind(|usage| {
        usage.cause == EndCause::Lost.as_str()
            && controller.agents.missing_since(&usage.agent).is_some()
    })?;
    Some(lost.agent.clone())
}

/// A transaction that fails if a node of the run changes. `None` if one is drained or was removed.
fn require_nodes(barn: &Barn, run: &Run) -> Result<Option<Transaction>, BarnError> {
    let mut transaction = Transaction::default();
    for agent in agents_of(run) {
        let node = NODES.key(agent);
        let Some((
            NodeRecord {
                is_drained: false, ..
            },
            revision,
        )) = node.get(barn)?
        else {
            return Ok(None);
        };
        transaction = transaction.require(node, revision);
    }
    Ok(Some(transaction))
}

/// What both the main slice and the executors of a running run need.
pub(super) fn start_order(
    controller: &Controller,
    datasets: &DatasetIndex,
    run: &Run,
    agent: &str,
    network: NetworkPolicy,
) -> Result<api::Start, BarnError> {
    let (network, hosts) = match network {
        NetworkPolicy::Nothing => (false, Vec::new()),
        NetworkPolicy::Hosts(hosts) => (false, hosts),
        NetworkPolicy::Everything => (true, Vec::new()),
    };
    let issuer = controller.auth.issuer()?;
    let keyring = controller.vault.keyring()?;
    let executor_token = if run.executors.is_empty() {
        String::new()
    } else {
        keyring.executor_token(run)
    };

    let deployments = &datasets.sources.deployments;
    let deployment = deployments.get(&EnvironmentId::new(&run.workspace, &run.environment));
    let used = deployment.and_then(|deployment| known_locations(deployment, run));
    let directories = controller.agents.directories(agent);
    let bases = deployment.into_iter().flat_map(|it| &it.bases);
    let bases = bases.map(|base| api::BaseEnvironment {
        name: base.environment.clone(),
        outputs: base.outputs.clone().unwrap_or_default(),
    });

    Ok(api::Start {
        run: Some(run.clone()),
        foreign_datasets: datasets.foreign_to(&HerdId::of(run), used, &directories),
        network,
        hosts,
        outputs: deployment
            .and_then(|it| it.outputs.clone())
            .unwrap_or_default(),
        bases: bases.collect(),
        key: keyring.file_key(&HerdId::of(run)).to_vec().into(),
        token: controller.auth.signer.token(run, &issuer)?,
        executor_token,
        ..api::Start::default()
    })
}

/// The locations that a run reads and writes. `None` if they can differ from the deployed ones.
fn known_locations<'d>(deployment: &'d Deployment, run: &Run) -> Option<Vec<&'d str>> {
    // With `outputs`, a source has several possible locations.
    let may_fall_back = deployment.outputs.is_some();
    if may_fall_back || !run.overrides.is_empty() || run.artifact != deployment.artifact {
        return None;
    }

    let deployed = deployment.scenarios.get(&run.scenario)?;
    let outputs = deployed.outputs.iter().map(|output| &output.location);
    Some(
        outputs
            .chain(&deployed.inputs)
            .map(String::as_str)
            .collect(),
    )
}

pub(super) fn audit_secret_access<'s>(
    transaction: Transaction,
    run: &Run,
    references: impl Iterator<Item = &'s String>,
) -> Result<Transaction, BarnError> {
    let names: Vec<String> = references
        .map(|reference| format!("`{reference}`"))
        .collect();
    let purpose = match run.job() {
        api::Job::Inspection => "inspection",
        _ => "run",
    };
    let mut action = format!(
        "received {} for the {purpose} {} of `{}`",
        names.join(", "),
        run.id,
        run.scenario
    );
    // The driver passes keys on to its executors.
    if !run.executors.is_empty() {
        action = format!("{action}, {}", run.reason);
    }
    record_for(only(&HerdId::of(run)), transaction, &run.agent, action)
}

/// Sends the start order of a run that is already stored as running.
async fn send_order(
    controller: &Controller,
    mut run: Run,
    order: api::Start,
) -> Result<(), BarnError> {
    let agent = run.agent.clone();
    if !controller.agents.send(
        &agent,
        Order {
            order: Some(order::Order::Start(order)),
        },
    ) {
        let revision = RUNS
            .key(&run.id)
            .row(&controller.barn)?
            .map_or(0, |entry| entry.revision);
        mark_lost(
            &mut run,
            &format!("the agent `{agent}` did not receive the run"),
        );
        controller.runs.save(&run, revision).await?;
        return Ok(());
    }

    // The run may have been cancelled before the agent received it.
    if RUNS
        .get(&controller.barn, &run.id)?
        .is_some_and(|(now, _)| !now.cancelled_by.is_empty())
    {
        controller.agents.cancel(&run);
    }
    Ok(())
}
