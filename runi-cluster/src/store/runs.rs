//! Run records and their indexes. They live in the store because most layers read them; only the
//! scheduling layer changes their state.

use super::keys::ScenarioId;
use super::table::{Key, KeySet, Nested, Plain, Protobuf, Table, TableRow};
use super::{Barn, BarnError, Transaction};
use runi_api::v1::run::State;
use runi_api::v1::{Resources, Run};
use std::collections::BTreeSet;

pub(crate) const RUNS: Table<str, Run, Protobuf> = Table::new("runs/");
/// The ids of all waiting and running runs.
pub(crate) const QUEUE: KeySet = Table::new("queue/");
/// The ids of finished runs that the schedules have not processed yet.
pub(crate) const ENDED: KeySet = Table::new("ended/");
/// The id of each scenario's newest run.
const LATEST_RUNS: Table<ScenarioId, String, Plain> = Table::new("latest/");
/// The encrypted requests and outputs of erasures and replays.
pub(crate) const JOB_PAYLOADS: Table<Nested<str, str>, Vec<u8>, Plain> = Table::new("jobs/");
const LOGS: Table<Nested<str, Nested<str, str>>, String, Plain> = Table::new("logs/");

/// The bytes that are kept from the start and from the end of an attempt's log.
const LOG_HEAD: u64 = 3 << 20;
const LOG_TAIL: u64 = 768 << 10;
/// Replaces the chunks in between.
const LOG_GAP: &str = "\n[log truncated]\n";

/// The log chunks of a run, by attempt and byte offset.
pub(crate) fn log_table(run: &str) -> Table<Nested<str, str>, String, Plain> {
    LOGS.under(run)
}

/// Appends a chunk to the log of a run's attempt, and drops the chunks that are no longer part of its
/// tail. A chunk at another `offset` than the end is ignored, because agents retry after a lost
/// response.
pub(crate) async fn append_log(
    barn: &Barn,
    run: &Run,
    offset: u64,
    text: String,
) -> Result<(), BarnError> {
    let table = log_table(&run.id).under(&format!("{:04}", run.attempt));
    let id = |offset: u64| format!("{offset:012}");
    let start = |chunk: &TableRow<String, Plain>| chunk.id().parse::<u64>().unwrap_or_default();

    let last = table.rows_before(barn, "", 1)?.pop();
    if offset != last.map_or(0, |last| start(&last) + last.bytes.len() as u64) {
        return Ok(());
    }
    let key = table.key(&id(offset));
    let mut transaction = Transaction::default().require(&key, 0).put(&key, &text);

    // The marker replaces the newest dropped chunk, so a reader that has fallen behind sees it too.
    let tail_start = (offset + text.len() as u64).saturating_sub(LOG_TAIL);
    let mut before = tail_start;
    while before > LOG_HEAD
        && let Some(chunk) = table.rows_before(barn, &id(before), 1)?.pop()
        && start(&chunk) >= LOG_HEAD
    {
        let dropped = table.key(chunk.id());
        transaction = if before == tail_start {
            transaction.put(&dropped, &LOG_GAP.to_owned())
        } else {
            transaction.remove(dropped)
        };
        before = start(&chunk);
    }

    barn.commit(transaction).await.map(drop)
}

pub(crate) fn latest_key(run: &Run) -> Key<String, Plain> {
    LATEST_RUNS.key(&ScenarioId::of(run))
}

pub(crate) fn job_request_key(run: &Run) -> Key<Vec<u8>, Plain> {
    JOB_PAYLOADS.under(&run.id).key("request")
}

/// The newest run of a scenario, and the revision of its [`latest_key`].
pub(crate) fn latest_run(
    barn: &Barn,
    workspace: &str,
    environment: &str,
    scenario: &str,
) -> Result<(Option<Run>, u64), BarnError> {
    match LATEST_RUNS.get(barn, &ScenarioId::new(workspace, environment, scenario))? {
        Some((id, revision)) => Ok((RUNS.key(&id).value(barn)?, revision)),
        None => Ok((None, 0)),
    }
}

/// All waiting and running runs with their revisions, oldest first.
pub(crate) fn active_runs(barn: &Barn) -> Result<Vec<(Run, u64)>, BarnError> {
    QUEUE
        .rows(barn)?
        .iter()
        .filter_map(|row| RUNS.get(barn, row.id()).transpose())
        .collect()
}

pub(crate) fn has_ended(run: &Run) -> bool {
    !matches!(run.state(), State::Waiting | State::Running)
}

/// Adds a run to a transaction. If the run has ended, commit it with `RunManager::commit_runs`,
/// which counts it.
pub(crate) fn put_run(transaction: Transaction, run: &Run) -> Transaction {
    let queue = QUEUE.key(&run.id);
    let transaction = transaction.put(&RUNS.key(&run.id), run);
    match has_ended(run) {
        false => transaction.put(&queue, &()),
        // Jobs do not affect schedules.
        true if run.job().is_some() => transaction.remove(queue).remove(job_request_key(run)),
        true => transaction.remove(queue).put(&ENDED.key(&run.id), &()),
    }
}

/// The agents of a run and its executors.
pub(crate) fn agents_of(run: &Run) -> BTreeSet<&String> {
    reserved(run).map(|(agent, _)| agent).collect()
}

/// The resources reserved for a run, by agent. An agent may appear more than once.
pub(crate) fn reserved(run: &Run) -> impl Iterator<Item = (&String, Resources)> {
    let executors = run
        .executors
        .iter()
        .map(|executor| (&executor.agent, executor.limits.unwrap_or_default()));
    std::iter::once((&run.agent, run.limits.unwrap_or_default())).chain(executors)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::tests::{open, runtime};

    #[test]
    fn a_large_log_keeps_its_start_and_follows_its_end() {
        const CHUNK: usize = 256 << 10;
        let directory = tempfile::tempdir().unwrap();
        let run = Run {
            id: "run".to_owned(),
            ..Run::default()
        };

        let chunks: Vec<String> = ('a'..='t').map(|it| it.to_string().repeat(CHUNK)).collect();
        let stored = runtime().block_on(async {
            let barn = open(directory.path()).await;
            for (index, chunk) in chunks.iter().enumerate() {
                // The second call is a retry.
                for _ in 0..2 {
                    let offset = (index * CHUNK) as u64;
                    append_log(&barn, &run, offset, chunk.clone())
                        .await
                        .unwrap();
                }
            }
            log_table(&run.id).rows(&barn).unwrap()
        });

        let stored: String = stored.iter().map(|row| row.decode().unwrap()).collect();
        assert!(stored == chunks[..12].concat() + LOG_GAP + &chunks[17..].concat());
    }
}
