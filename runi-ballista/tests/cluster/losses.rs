//! A job has the same rows whenever its executors are lost.

use crate::relay::{Relay, STAGES, TASKS, assert_each_row_arrived_once};
use crate::support::{Cluster, Site};
use runi_ballista::DistributedError;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

/// The last task of `stage` kills its executor. By then, both executors have files of this stage and
/// of all earlier ones.
fn loss_in(stage: usize) -> Relay {
    Relay::new(move |relay, start| {
        if start.stage <= stage {
            relay.wait_for_partner(start);
        }
        if (start.stage, start.order) == (stage, TASKS - 1) {
            start.site.kill_executor();
        }
        Ok(())
    })
}

/// The first task of the second stage kills its executor.
fn loss_after_the_first_stage() -> Relay {
    Relay::new(|_, start| {
        if (start.stage, start.order) == (1, 0) {
            start.site.kill_executor();
        }
        Ok(())
    })
}

#[test]
fn without_faults_each_task_runs_once() {
    let relay = Relay::without_faults();
    let finished = Cluster::start(2, relay.planner()).run("");

    assert_each_row_arrived_once(&finished);
    for stage in 0..STAGES {
        assert_eq!(relay.starts(stage).len(), TASKS);
    }
    let stages = finished.activity.stages.iter();
    let tasks: Vec<usize> = stages.map(|stage| stage.tasks).collect();
    assert_eq!(tasks, [TASKS, TASKS, TASKS, 1]);
}

#[test]
fn a_loss_in_any_stage_neither_doubles_nor_loses_rows() {
    for stage in 0..STAGES {
        let relay = loss_in(stage);
        let finished = Cluster::start(2, relay.planner()).run("");

        assert_each_row_arrived_once(&finished);
        assert_eq!(finished.activity.lost_executors.len(), 1, "stage {stage}");
        assert_eq!(finished.activity.restarted_jobs, 0, "stage {stage}");

        // The first stage has no input, so the survivor's files of it stay valid.
        let lost = relay.starts(stage)[TASKS - 1].site.executor.clone();
        for start in &relay.starts(0)[..TASKS] {
            let expected = 1 + usize::from(start.site.executor == lost);
            let attempts = relay.attempts(0, start.partition);
            assert_eq!(attempts, expected, "stage {stage}");
        }
    }
}

#[test]
fn consumers_never_mix_the_attempts_of_a_random_producer() {
    for stage in 1..STAGES {
        let relay = loss_in(stage).with_changing_routes();
        let finished = Cluster::start(2, relay.planner()).run("");

        assert_each_row_arrived_once(&finished);
        assert!(relay.starts(0).len() > TASKS, "stage {stage}");
    }
}

#[test]
fn a_loss_while_the_result_is_gathered_is_repaired() {
    let relay = Relay::new(|relay, start| {
        relay.wait_for_partner(start);
        Ok(())
    });
    let planned_tasks = AtomicUsize::new(0);
    let cluster = Cluster::start(2, move |site: &Site, _: &str| {
        if site.executor.is_some() && planned_tasks.fetch_add(1, SeqCst) == STAGES * TASKS {
            site.kill_executor();
        }
        relay.plan(site)
    });

    let finished = cluster.run("");
    assert_each_row_arrived_once(&finished);
    assert_eq!(finished.activity.lost_executors.len(), 1);
}

#[test]
fn a_replacement_continues_after_all_executors_are_lost() {
    let cluster = Cluster::start(1, loss_after_the_first_stage().planner());

    let finished = thread::scope(|scope| {
        let job = scope.spawn(|| cluster.run(""));
        cluster.wait_for_members(0);
        cluster.add_executor(|_| {});
        job.join().unwrap()
    });

    assert_each_row_arrived_once(&finished);
    assert_eq!(finished.activity.lost_executors, ["executor-1"]);
}

#[test]
fn a_job_fails_if_no_replacement_joins() {
    let planner = loss_after_the_first_stage().planner();
    let cluster = Cluster::without_executors(Duration::from_millis(100), planner);
    cluster.add_executor(|_| {});
    cluster.wait_for_members(1);

    let result = cluster.run("").result;
    assert!(
        matches!(result, Err(DistributedError::ExecutorsLost { .. })),
        "{result:?}"
    );
}

#[test]
fn a_task_that_kills_each_executor_fails_its_job() {
    let relay = Relay::new(|_, start| {
        if (start.stage, start.partition) == (0, 1) {
            start.site.kill_executor();
        }
        Ok(())
    });

    let error = Cluster::start(7, relay.planner())
        .run("")
        .result
        .unwrap_err();
    assert!(error.to_string().contains("the same task"), "{error}");
}
