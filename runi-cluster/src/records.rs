//! What is stored under which key of the Barn.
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
//! | `growth` | the machines that the cluster has added by itself |
//! | `issuer` | the address of the machine that has founded the cluster, as an issuer of tokens for runs |
//! | `jobs/RUN/output` | what an erasure or a replay has printed, encrypted; has a lease |
//! | `jobs/RUN/request` | what it has to do, encrypted; there until its run ends |
//! | `keys` | the fingerprint of the keys that members have on their disks |
//! | `latest/WORKSPACE/ENVIRONMENT/SCENARIO` | the id of the newest run |
//! | `lease/…` | the leases of the Barn itself |
//! | `logs/RUN/ATTEMPT/NUMBER` | a part of what a run has printed |
//! | `herds/NAME` | a herd, and the workspace that declares it |
//! | `history/WORKSPACE/ENVIRONMENT/HERD/SCENARIO/RUN` | the summary of a run |
//! | `invitations/HASH` | which machines can join with a secret; has a lease |
//! | `machines/NAME` | a machine |
//! | `next-member` | the id of the next member |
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
//! In `delivered`, `history` and `results`, a run that an override has moved has `SCENARIO@DATASET` instead: see [`crate::tracks`].

use crate::barn::{Barn, BarnError, Entry, Transaction};
use prost::Message;
use runi_api::v1::Run;
use runi_api::v1::run::State;
use runi_model::name::slug;
use serde::de::DeserializeOwned;
use std::io;
use std::time::SystemTime;
use uuid::Uuid;

pub(crate) const PROVIDERS: &str = "providers/";
pub(crate) const QUEUE: &str = "queue/";
pub(crate) const RUNS: &str = "runs/";
pub(crate) const ENDED: &str = "ended/";
pub(crate) const SCHEDULES: &str = "schedules/";
pub(crate) const GROWTH: &str = "growth";
pub(crate) const ROUNDS: &str = "rounds/";
pub(crate) const FLEETS: &str = "fleets/";
pub(crate) const SECRETS: &str = "secrets/";
pub(crate) const DEPLOYMENTS: &str = "deployments/";
pub(crate) const DELIVERED: &str = "delivered/";
pub(crate) const WRITTEN: &str = "written/";
pub(crate) const RESULTS: &str = "results/";
pub(crate) const UNCREDITED: &str = "uncredited/";
pub(crate) const OVERRIDES: &str = "overrides/";
pub(crate) const ACCOUNTS: &str = "accounts/";
pub(crate) const HERDS: &str = "herds/";
pub(crate) const ARTIFACTS: &str = "artifacts/";
pub(crate) const BLOBS: &str = "blobs/";
pub(crate) const INVITATIONS: &str = "invitations/";
pub(crate) const RELEASES: &str = "releases/";
pub(crate) const PROPOSALS: &str = "proposals/";
pub(crate) const REPOSITORIES: &str = "repositories/";
pub(crate) const REQUESTS: &str = "requests/";
pub(crate) const TOKENS: &str = "tokens/";
pub(crate) const ISSUER: &str = "issuer";
pub(crate) const KEYS: &str = "keys";
pub(crate) const POLICY: &str = "policy";
pub(crate) const MACHINES: &str = "machines/";

/// More than any list has.
pub(crate) const ALL: usize = usize::MAX;

pub(crate) fn run_key(id: &str) -> String {
    format!("{RUNS}{id}")
}

pub(crate) fn deployment_key(workspace: &str, environment: &str) -> String {
    format!("{DEPLOYMENTS}{}/{}", slug(workspace), slug(environment))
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

pub(crate) fn herd_key(name: &str) -> String {
    format!("{HERDS}{name}")
}

pub(crate) fn release_prefix(workspace: &str, environment: &str) -> String {
    format!("{RELEASES}{}/{}/", slug(workspace), slug(environment))
}

pub(crate) fn overrides_key(workspace: &str, environment: &str) -> String {
    format!("{OVERRIDES}{}/{}", slug(workspace), slug(environment))
}

pub(crate) fn repository_key(workspace: &str, environment: &str) -> String {
    format!("{REPOSITORIES}{}/{}", slug(workspace), slug(environment))
}

pub(crate) fn schedule_prefix(workspace: &str, environment: &str) -> String {
    format!("{SCHEDULES}{}/{}/", slug(workspace), slug(environment))
}

pub(crate) fn paused_key(workspace: &str, environment: &str, scenario: &str) -> String {
    format!(
        "paused/{}/{}/{scenario}",
        slug(workspace),
        slug(environment)
    )
}

pub(crate) fn unproven_prefix(workspace: &str, environment: &str) -> String {
    format!("unproven/{}/{}/", slug(workspace), slug(environment))
}

pub(crate) fn latest_key(run: &Run) -> String {
    latest_key_of(&run.workspace, &run.environment, &run.scenario)
}

pub(crate) fn latest_key_of(workspace: &str, environment: &str, scenario: &str) -> String {
    format!(
        "latest/{}/{}/{scenario}",
        slug(workspace),
        slug(environment)
    )
}

pub(crate) fn job_request_key(run: &Run) -> String {
    format!("jobs/{}/request", run.id)
}

pub(crate) fn log_prefix(run: &str) -> String {
    format!("logs/{run}/")
}

pub(crate) fn secret_key(herd: &str, name: &str) -> String {
    format!("{SECRETS}{herd}/{name}")
}

/// New ids for keys that begin with `prefix`. They sort by time, but always after the stored ones, because an earlier clock may have been ahead.
pub(crate) fn new_ids(
    barn: &Barn,
    prefix: &str,
) -> Result<impl Iterator<Item = String> + use<>, BarnError> {
    let stored = barn.list_back(prefix, "", 1)?;
    let mut last: Uuid = stored
        .first()
        .and_then(|entry| entry.key.strip_prefix(prefix)?.parse().ok())
        .unwrap_or_default();
    Ok(std::iter::repeat_with(move || {
        let now = Uuid::now_v7();
        // The first 48 bits are milliseconds.
        let next_millisecond = ((last.as_u128() >> 80) + 1) << 80;
        last = if now > last {
            now
        } else {
            Uuid::from_u128(next_millisecond | (now.as_u128() & ((1 << 80) - 1)))
        };
        last.to_string()
    }))
}

/// Reads a value that is stored as JSON, and its revision.
pub(crate) fn json<T: DeserializeOwned>(
    barn: &Barn,
    key: &str,
) -> Result<Option<(T, u64)>, BarnError> {
    barn.get(key)?
        .map(|entry| Ok((from_json(&entry)?, entry.revision)))
        .transpose()
}

/// The same for a key with a lease, with its revision and its end. `None` if it has expired.
pub(crate) fn leased<T: DeserializeOwned>(
    barn: &Barn,
    key: &str,
) -> Result<Option<(T, u64, SystemTime)>, BarnError> {
    barn.get_leased(key)?
        .map(|(entry, until)| Ok((from_json(&entry)?, entry.revision, until)))
        .transpose()
}

/// The values of all keys that begin with `prefix`.
pub(crate) fn all_json<T: DeserializeOwned>(
    barn: &Barn,
    prefix: &str,
) -> Result<Vec<T>, BarnError> {
    barn.all(prefix)?.iter().map(from_json).collect()
}

pub(crate) fn from_json<T: DeserializeOwned>(entry: &Entry) -> Result<T, BarnError> {
    serde_json::from_slice(&entry.value).map_err(|error| damaged(&entry.key, &error))
}

fn damaged(key: &str, error: &dyn std::fmt::Display) -> BarnError {
    io::Error::other(format!("`{key}` cannot be read: {error}")).into()
}

/// A run, and its revision.
pub(crate) fn run(barn: &Barn, id: &str) -> Result<Option<(Run, u64)>, BarnError> {
    barn.get(&run_key(id))?
        .map(|entry| Ok((message(&entry)?, entry.revision)))
        .transpose()
}

/// The latest run of a scenario, and the revision of the key that names it.
pub(crate) fn latest_run(
    barn: &Barn,
    workspace: &str,
    environment: &str,
    scenario: &str,
) -> Result<(Option<Run>, u64), BarnError> {
    let Some(latest) = barn.get(&latest_key_of(workspace, environment, scenario))? else {
        return Ok((None, 0));
    };
    Ok((
        run(barn, &String::from_utf8_lossy(&latest.value))?.map(|(run, _)| run),
        latest.revision,
    ))
}

pub(crate) fn message<T: Message + Default>(entry: &Entry) -> Result<T, BarnError> {
    T::decode(entry.value.as_slice()).map_err(|error| damaged(&entry.key, &error))
}

/// The runs that have not ended, oldest first, and their revisions.
pub(crate) fn queue(barn: &Barn) -> Result<Vec<(Run, u64)>, BarnError> {
    let entries = barn.all(QUEUE)?;
    let ids = entries
        .iter()
        .filter_map(|entry| entry.key.strip_prefix(QUEUE));
    ids.filter_map(|id| run(barn, id).transpose()).collect()
}

pub(crate) fn has_ended(run: &Run) -> bool {
    !matches!(run.state(), State::Waiting | State::Running)
}

/// Adds a run to a transaction. If the run has ended, commit it with `Cluster::commit_runs`, which counts it.
pub(crate) fn put_run(transaction: Transaction, run: &Run) -> Transaction {
    let queue = format!("{QUEUE}{}", run.id);
    let transaction = transaction.put(run_key(&run.id), run.encode_to_vec());
    match has_ended(run) {
        false => transaction.put(queue, Vec::new()),
        // Schedules go on as if there had been no job.
        true if run.job().is_some() => transaction.remove(queue).remove(job_request_key(run)),
        true => transaction
            .remove(queue)
            .put(format!("{ENDED}{}", run.id), Vec::new()),
    }
}
