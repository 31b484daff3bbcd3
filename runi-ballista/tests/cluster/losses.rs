//! A job has the same rows whenever its executors are lost.

use crate::relay::{Relay, STAGES, TASKS, assert_each_row_arrived_once, batch};
use crate::support::{Cluster, Site, wait_until};
use runi_ballista::{DistributedError, TaskExec};
use std::sync::Arc;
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

#[test]
fn a_job_is_not_blamed_for_the_executors_that_its_neighbor_kills() {
    const SHARED_LOSSES: usize = 5;

    // On each of the first executors, the only tasks of both jobs run at the same time.
    let starts = Arc::new([0, 0].map(AtomicUsize::new));
    let cluster = Cluster::start(0, move |site: &Site, job: &str| {
        let (site, starts, is_healthy) = (site.clone(), Arc::clone(&starts), job == "healthy");
        TaskExec::leaf("Work", 1, batch(&[], 0).schema(), move |_, _| {
            let [healthy, killer] = &*starts;
            if !is_healthy {
                let attempts = killer.fetch_add(1, SeqCst) + 1;
                wait_until(|| healthy.load(SeqCst) >= attempts.min(SHARED_LOSSES));
                site.kill_executor();
            } else if healthy.fetch_add(1, SeqCst) < SHARED_LOSSES {
                site.wait_for_cancellation();
            }
            Ok(())
        })
    });

    let [healthy, killer] = thread::scope(|scope| {
        let cluster = &cluster;
        let jobs = ["healthy", "killer"].map(|job| scope.spawn(move || cluster.run(job)));
        let have_ended = || jobs.iter().all(|job| job.is_finished());
        while !have_ended() {
            let executor = cluster.add_executor(|options| options.slots = 2);
            wait_until(|| executor.has_exited() || have_ended());
        }
        jobs.map(|job| job.join().unwrap().result)
    });

    assert!(healthy.is_ok(), "{healthy:?}");
    assert!(
        matches!(killer, Err(DistributedError::JobFailed { .. })),
        "{killer:?}"
    );
}
