//! Which executors can join, and when their work ends.

use crate::relay::{Relay, assert_each_row_arrived_once};
use crate::support::{Cluster, block_on, wait_until};
use runi_ballista::{DistributedError, DriverRun, ExecutorOptions, JoinError, JoinToken};
use std::io::{ErrorKind, Read};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

fn reason_for_rejection(configure: impl FnOnce(&mut ExecutorOptions)) -> JoinError {
    let cluster = Cluster::start(0, Relay::without_faults().planner());
    let result = cluster.add_executor(configure).wait();
    assert!(cluster.driver.executors().is_empty());

    match result {
        Err(DistributedError::Join { reason, .. }) => reason,
        other => panic!("{other:?}"),
    }
}

#[test]
fn another_build_is_rejected() {
    let reason = reason_for_rejection(|options| options.build = "build 2".to_owned());
    assert!(
        matches!(&reason, JoinError::OtherBuild { driver, executor }
            if driver == "build 1" && executor == "build 2"),
        "{reason}"
    );
}

#[test]
fn another_token_is_rejected() {
    let reason = reason_for_rejection(|options| options.token = JoinToken::random().unwrap());
    assert!(matches!(reason, JoinError::OtherToken), "{reason}");
}

/// Opens more connections than may be in their handshake, and never sends anything.
fn silent_connections(address: &str) -> Vec<TcpStream> {
    let connect = |_| TcpStream::connect(address).unwrap();
    let connections: Vec<TcpStream> = (0..150).map(connect).collect();
    for connection in &connections {
        connection.set_nonblocking(true).unwrap();
    }
    connections
}

fn count_open(connections: &[TcpStream]) -> usize {
    let reads = connections.iter().map(|mut it| it.read(&mut [0]));
    let errors = reads.filter_map(Result::err);
    errors
        .filter(|it| it.kind() == ErrorKind::WouldBlock)
        .count()
}

#[test]
fn silent_connections_are_limited_and_do_not_lock_out_peers() {
    let cluster = Cluster::start(0, Relay::without_faults().planner());
    let (mut flood, mut shuffle_port) = (Vec::new(), String::new());
    cluster.add_executor(|options| {
        flood = silent_connections(&options.driver);
        shuffle_port = options.listener.local_addr().unwrap().to_string();
    });

    // The driver has accepted the executor after all of them.
    cluster.wait_for_members(1);
    assert!(count_open(&flood) <= 128);
    drop(flood);

    // The driver fetches the result from this port.
    let flood = silent_connections(&shuffle_port);
    assert_each_row_arrived_once(&cluster.run(""));
    assert!(count_open(&flood) <= 128);
}

#[test]
fn waiting_for_too_many_executors_ends() {
    let planner = Relay::without_faults().planner();
    let cluster = Cluster::without_executors(Duration::from_millis(50), planner);
    cluster.add_executor(|_| {});
    cluster.wait_for_members(1);

    let driver = &cluster.driver;
    let wait = |count, interrupt| driver.wait_for_executors(count, &AtomicBool::new(interrupt));
    assert_eq!(wait(1, false).unwrap().len(), 1);
    assert!(matches!(wait(2, true), Err(DistributedError::Interrupted)));
    assert!(matches!(
        wait(2, false),
        Err(DistributedError::TooFewExecutors {
            joined: 1,
            expected: 2,
            ..
        })
    ));
}

/// A job whose first task only ends when it is canceled, and then sets the flag.
fn endless_job() -> (Relay, Arc<AtomicBool>) {
    let has_ended = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_ended);
    let relay = Relay::new(move |_, start| {
        if (start.stage, start.order) == (0, 0) {
            start.site.wait_for_cancellation();
            flag.store(true, SeqCst);
        }
        Ok(())
    });
    (relay, has_ended)
}

/// Drops the job once its first task is running.
fn abandon_job(cluster: &Cluster, relay: &Relay) -> DriverRun {
    let run = cluster.driver.start_run(Vec::new());
    let has_started = async {
        while relay.starts(0).is_empty() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };

    block_on(async {
        tokio::select! {
            result = cluster.execute(&run, "") => panic!("{result:?}"),
            () = has_started => {}
        }
    });
    run
}

#[test]
fn dropping_a_job_stops_its_tasks_while_its_run_continues() {
    let (relay, has_ended) = endless_job();
    let cluster = Cluster::start(1, relay.planner());

    let _run = abandon_job(&cluster, &relay);
    wait_until(|| has_ended.load(SeqCst));
    assert_each_row_arrived_once(&cluster.run(""));
}

#[test]
fn a_blocked_task_of_a_dropped_job_does_not_keep_its_slot() {
    let is_blocked = Arc::new(AtomicBool::new(true));
    let flag = Arc::clone(&is_blocked);
    let relay = Relay::new(move |_, start| {
        if (start.stage, start.order) == (0, 0) {
            wait_until(|| !flag.load(SeqCst));
        }
        Ok(())
    });
    let cluster = Cluster::start(1, relay.planner());

    let _run = abandon_job(&cluster, &relay);
    assert_each_row_arrived_once(&cluster.run(""));
    is_blocked.store(false, SeqCst);
}

#[test]
fn dropping_the_driver_ends_its_executors_and_their_tasks() {
    let (relay, has_ended) = endless_job();
    let cluster = Cluster::start(0, relay.planner());
    let executors = [cluster.add_executor(|_| {}), cluster.add_executor(|_| {})];
    cluster.wait_for_members(2);

    let _run = abandon_job(&cluster, &relay);
    drop(cluster);

    for executor in executors {
        executor.wait().unwrap();
    }
    wait_until(|| has_ended.load(SeqCst));
}
