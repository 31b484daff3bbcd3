//! The key layout. Each [`super::table::Table`] is declared next to its record type.
//!
//! | Key | Value |
//! |---|---|
//! | `accounts/NAME` | a person or a program |
//! | `annotations/DATASET` | the notes of people |
//! | `artifacts/DIGEST` | where the archive of an artifact is |
//! | `audit/NUMBER` | who has changed what |
//! | `blobs/HASH/PART` | a part of an archive |
//! | `contracts/DATASET/ID` | a contract that a dataset has had |
//! | `delivered/WORKSPACE/ENVIRONMENT/HERD/SCENARIO` | the rows of the last successful run |
//! | `deployments/WORKSPACE/ENVIRONMENT` | what the cluster runs |
//! | `directories/WORKSPACE/ENVIRONMENT/HERD/SCENARIO/ID` | a data directory in which a scenario has run |
//! | `ended/RUN` | nothing; there from the end of a run until the schedules have noticed it |
//! | `examples/WORKSPACE/ENVIRONMENT/HERD/SCENARIO` | some rows that the last run has quarantined; has a lease |
//! | `fleets/HASH` | what the agents have offered in some rounds |
//! | `autoscaler` | the nodes that the cluster has added by itself |
//! | `issuer` | the address of the node that has bootstrapped the cluster, as an issuer of tokens for runs |
//! | `jobs/RUN/output` | what an erasure or a replay has printed, encrypted; has a lease |
//! | `jobs/RUN/request` | what it has to do, encrypted; there until its run ends |
//! | `keys` | the fingerprint of the keys that servers have on their disks |
//! | `latest/WORKSPACE/ENVIRONMENT/SCENARIO` | the id of the newest run |
//! | `lease/…` | the leases of the Barn itself |
//! | `logs/RUN/ATTEMPT/NUMBER` | a part of what a run has printed |
//! | `herds/NAME` | a herd, and the workspace that declares it |
//! | `history/WORKSPACE/ENVIRONMENT/HERD/SCENARIO/RUN` | the summary of a run |
//! | `join_tokens/HASH` | which nodes can join with a secret; has a lease |
//! | `nodes/NAME` | a node |
//! | `next-raft-id` | the id of the next server |
//! | `overrides/WORKSPACE/ENVIRONMENT` | other values for variables and limits |
//! | `paused/WORKSPACE/ENVIRONMENT/SCENARIO` | who has paused a stream without a schedule |
//! | `policy` | which signatures count, as in `Runi.toml` |
//! | `proposals/ID` | a change that waits for approvals; has a lease |
//! | `prices` | what CPU time, memory and bytes cost, and since when |
//! | `providers/ISSUER` | an identity provider that is trusted |
//! | `queue/RUN` | nothing; there for each run that has not ended |
//! | `releases/WORKSPACE/ENVIRONMENT/ID` | an artifact that was applied |
//! | `repositories/WORKSPACE/ENVIRONMENT` | a branch that the cluster follows, and how far it is |
//! | `requests/KEY` | the runs that a request has started; has a lease |
//! | `results/WORKSPACE/ENVIRONMENT/HERD/SCENARIO` | the summary of the last run that says something about the data |
//! | `rounds/ID` | the input of the scheduler for some decisions |
//! | `runs/RUN` | a run |
//! | `schedules/WORKSPACE/ENVIRONMENT/SCENARIO` | what is due, and whether it is paused |
//! | `secrets/HERD/NAME` | an encrypted secret |
//! | `spent/MONTH/HERD/DAY/PART` | a part of what a herd has used on a day, for its budget |
//! | `tokens/HASH` | whom a token stands for; has a lease |
//! | `totals/WORKSPACE/ENVIRONMENT/SCENARIO/HERD` | the metrics of a scenario |
//! | `uncredited/WORKSPACE/ENVIRONMENT/HERD/SCENARIO/RUN` | a run that has ended before the catalog with its places was ready |
//! | `unproven/WORKSPACE/ENVIRONMENT/SCENARIO` | the id of the first run of a version that has not succeeded yet |
//! | `used/DAY/WORKSPACE/ENVIRONMENT/SCENARIO/HERD` | what a scenario has used on a day |
//! | `written/WORKSPACE/ENVIRONMENT/HERD/SCENARIO` | its last outputs, and what it had read for each |
//!
//! In `delivered`, `history` and `results`, a run that an override has moved has `SCENARIO@DATASET`
//! instead: see `catalog/tracks.rs`.

use runi_model::name::slug;
use runi_telemetry::ScenarioLabels;

/// Identifies an environment of a workspace.
pub(crate) fn environment_id(workspace: &str, environment: &str) -> String {
    format!("{}/{}", slug(workspace), slug(environment))
}

/// Identifies a deployed scenario, regardless of its herd.
pub(crate) fn scenario_id(workspace: &str, environment: &str, scenario: &str) -> String {
    format!("{}/{scenario}", environment_id(workspace, environment))
}

/// Names a scenario in keys. One that moves to another herd leaves its history behind.
pub(crate) fn scenario_path(
    workspace: &str,
    environment: &str,
    herd: &str,
    scenario: &str,
) -> String {
    format!(
        "{}/{}/{herd}/{scenario}",
        slug(workspace),
        slug(environment)
    )
}

/// The end of a scenario's keys. It has the herd, so that a scenario leaves its numbers there when
/// it moves to another one.
pub(crate) fn scenario_key(
    ScenarioLabels {
        herd,
        workspace,
        environment,
        name,
    }: &ScenarioLabels,
) -> String {
    format!("{}/{}/{name}/{herd}", slug(workspace), slug(environment))
}
