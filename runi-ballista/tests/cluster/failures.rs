//! Which failures of tasks are retried, and what the driver learns about them.

use crate::relay::{CANARY, Relay, STAGES, assert_each_row_arrived_once, batch};
use crate::support::{Cluster, Fault, Finished, Site};
use datafusion::common::DataFusionError;
use runi_ballista::{DistributedError, TaskExec, TaskFailure};
use std::time::{Duration, Instant};

const FAILING_PARTITION: usize = 2;

/// Ballista passes errors on as text, so these have every byte.
fn details() -> Vec<u8> {
    (0..=u8::MAX).collect()
}

/// Fails the first `failures` attempts of one task. Also returns when its attempts started.
fn run_with_failures(
    stage: usize,
    failures: usize,
    is_transient: bool,
) -> (Finished, Vec<Instant>) {
    let relay = Relay::new(move |_, start| {
        if (start.stage, start.partition) != (stage, FAILING_PARTITION) || start.attempt >= failures
        {
            return Ok(());
        }

        Err(DataFusionError::External(Box::new(Fault(TaskFailure {
            details: details(),
            is_transient,
        }))))
    });

    let finished = Cluster::start(2, relay.planner()).run("");
    let starts = relay.starts(stage).into_iter();
    let attempts = starts.filter(|start| start.partition == FAILING_PARTITION);
    (finished, attempts.map(|start| start.time).collect())
}

#[track_caller]
fn assert_task_failed(finished: Finished) {
    match finished.result {
        Err(DistributedError::Task(found)) => assert_eq!(found, details()),
        other => panic!("{other:?}"),
    }
    assert_eq!(finished.activity.restarted_jobs, 0);
    assert!(finished.activity.lost_executors.is_empty());
}

#[track_caller]
fn reason_of_failed_job(finished: Finished) -> String {
    match finished.result {
        Err(DistributedError::JobFailed { reason, .. }) => reason,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_transient_failure_only_repeats_its_task() {
    for stage in 0..STAGES {
        let (finished, attempts) = run_with_failures(stage, 2, true);

        assert_each_row_arrived_once(&finished);
        assert_eq!((attempts.len(), finished.activity.restarted_jobs), (3, 0));
    }
}

#[test]
fn a_transient_failure_that_persists_fails_the_job() {
    let (finished, attempts) = run_with_failures(1, usize::MAX, true);

    assert_task_failed(finished);
    assert_eq!(attempts.len(), 4);
}

#[test]
fn a_retry_waits_for_an_outage_to_pass() {
    let (_, starts) = run_with_failures(0, 2, true);

    // A slow machine can only make the pause longer.
    assert_eq!(starts.len(), 3);
    assert!(starts[2] - starts[1] >= Duration::from_secs(1));
}

#[test]
fn other_failures_are_not_retried() {
    for stage in 0..STAGES {
        let (finished, attempts) = run_with_failures(stage, 1, false);

        assert_task_failed(finished);
        assert_eq!(attempts.len(), 1);
    }
}

#[test]
fn the_message_of_a_panic_stays_on_the_executor() {
    let relay = Relay::new(|_, _| panic!("{CANARY}"));
    let reason = reason_of_failed_job(Cluster::start(1, relay.planner()).run(""));

    assert!(reason.contains("panicked"), "{reason}");
    assert!(!reason.contains(CANARY), "{reason}");
}

#[test]
fn an_executor_refuses_to_run_another_plan() {
    let cluster = Cluster::start(1, |site: &Site, _: &str| {
        let partitions = if site.executor.is_some() { 3 } else { 2 };
        TaskExec::leaf("Nothing", partitions, batch(&[], 0).schema(), |_, _| Ok(()))
    });

    let reason = reason_of_failed_job(cluster.run(""));
    assert_eq!(reason, "`executor-1` computed a different plan");
}
