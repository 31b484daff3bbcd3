//! An executor that is alive but cannot work is taken out of the run.

use crate::relay::{Relay, assert_each_row_arrived_once, batch};
use crate::support::{Cluster, HANG_TIMEOUT, listen};
use datafusion::physical_plan::collect;
use runi_ballista::{DistributedError, ExecutorOptions, TaskExec};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io, thread};

/// Replaces a directory with a file. Unlike permissions, this also stops root.
fn break_directory(directory: &Path) {
    while fs::write(directory, "").is_err() {
        let _ = fs::remove_dir_all(directory);
    }
}

/// Advertises the port of `listener`, and returns its address.
fn advertise(options: &mut ExecutorOptions, listener: &TcpListener) -> String {
    let address = listener.local_addr().unwrap();
    options.advertised = Some((address.ip().to_string(), address.port()));
    address.to_string()
}

/// Advertises a port that forwards `limit` connections, counts them in `accepted`, and then closes.
fn advertise_proxy(
    options: &mut ExecutorOptions,
    limit: usize,
    accepted: Arc<AtomicUsize>,
) -> String {
    let (proxy, target) = (listen(), options.listener.local_addr().unwrap());
    let address = advertise(options, &proxy);

    thread::spawn(move || {
        for client in proxy.incoming().take(limit) {
            accepted.fetch_add(1, SeqCst);
            splice(client.unwrap(), TcpStream::connect(target).unwrap());
        }
    });
    address
}

fn splice(client: TcpStream, server: TcpStream) {
    forward(client.try_clone().unwrap(), server.try_clone().unwrap());
    forward(server, client);
}

fn forward(mut from: TcpStream, mut to: TcpStream) {
    thread::spawn(move || {
        let _ = io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    });
}

/// Only forwards the connection of the driver when the executor joins.
fn close_port_after_joining(options: &mut ExecutorOptions) -> String {
    advertise_proxy(options, 1, Arc::default())
}

#[track_caller]
fn assert_names_port(error: &DistributedError, address: &str) {
    let message = error.to_string();
    assert!(
        message.contains(address) && message.contains("--advertise"),
        "{message}"
    );
}

#[test]
fn the_tasks_of_an_executor_with_a_broken_disk_run_on_the_others() {
    let relay = Relay::new(|relay, start| {
        if start.stage == 0 && start.order < 2 {
            relay.wait_for_partner(start);
        }
        if (start.stage, start.order) == (0, 1) {
            break_directory(start.site.executor.as_ref().unwrap());
        }
        Ok(())
    });

    let finished = Cluster::start(2, relay.planner()).run("");
    assert_each_row_arrived_once(&finished);
    assert_eq!(finished.activity.lost_executors.len(), 1);
    assert_eq!(finished.activity.restarted_jobs, 0);
}

#[test]
fn both_ends_learn_why_the_last_executor_has_left() {
    let relay = Relay::new(|_, start| {
        break_directory(start.site.executor.as_ref().unwrap());
        Ok(())
    });
    let cluster = Cluster::without_executors(Duration::from_millis(100), relay.planner());
    let executor = cluster.add_executor(|_| {});
    cluster.wait_for_members(1);

    let on_driver = cluster.run("").result.unwrap_err();
    let on_executor = executor.wait().unwrap_err();

    assert!(matches!(on_driver, DistributedError::ExecutorsLost { .. }));
    assert!(matches!(on_executor, DistributedError::Unhealthy(_)));
    for message in [on_driver.to_string(), on_executor.to_string()] {
        assert!(message.contains("its work directory"), "{message}");
        assert!(!message.contains('{'), "{message}");
    }
}

#[test]
fn executors_that_cannot_work_are_rejected_and_not_waited_for() {
    let cluster = Cluster::start(0, Relay::without_faults().planner());
    let healthy = listen();

    let mut closed = String::new();
    let executor = cluster.add_executor(|options| closed = advertise(options, &listen()));
    assert_names_port(&executor.wait().unwrap_err(), &closed);

    cluster.add_executor(|options| options.listener = healthy.try_clone().unwrap());
    cluster.wait_for_members(1);

    let mut taken = String::new();
    let executor = cluster.add_executor(|options| taken = advertise(options, &healthy));
    assert_names_port(&executor.wait().unwrap_err(), &taken);

    let executor = cluster.add_executor(|options| break_directory(&options.work_directory));
    let message = executor.wait().unwrap_err().to_string();
    assert!(message.contains("its work directory"), "{message}");

    let interrupt = AtomicBool::new(false);
    let members = cluster.driver.wait_for_executors(2, &interrupt).unwrap();
    assert_eq!(members.len(), 1);
    assert_each_row_arrived_once(&cluster.run(""));
}

#[test]
fn the_restarts_of_a_rejected_executor_count_once() {
    let cluster = Cluster::without_executors(Duration::ZERO, Relay::without_faults().planner());
    cluster.add_executor(|_| {});
    cluster.wait_for_members(1);

    for _ in 0..3 {
        let executor = cluster.add_executor(|options| break_directory(&options.work_directory));
        executor.wait().unwrap_err();
    }

    let result = cluster
        .driver
        .wait_for_executors(3, &AtomicBool::new(false));
    assert!(
        matches!(result, Err(DistributedError::TooFewExecutors { .. })),
        "{result:?}"
    );
}

#[test]
fn a_job_ends_although_a_connection_to_its_scheduler_breaks() {
    let connections = Arc::new(Mutex::new(Vec::<TcpStream>::new()));
    let open = Arc::clone(&connections);
    let relay = Relay::new(move |relay, start| {
        if start.stage == 0 && start.order < 2 {
            relay.wait_for_partner(start);
            for connection in open.lock().unwrap().drain(..) {
                connection.shutdown(Shutdown::Both).unwrap();
            }
        }
        Ok(())
    });

    // The proxy still accepts new connections afterwards.
    let cluster = Cluster::start(1, relay.planner());
    let executor = cluster.add_executor(|options| {
        let proxy = listen();
        let address = proxy.local_addr().unwrap().to_string();
        let driver = std::mem::replace(&mut options.driver, address);
        thread::spawn(move || {
            for client in proxy.incoming() {
                let client = client.unwrap();
                connections
                    .lock()
                    .unwrap()
                    .push(client.try_clone().unwrap());
                splice(client, TcpStream::connect(&driver).unwrap());
            }
        });
    });
    cluster.wait_for_members(2);

    assert_each_row_arrived_once(&cluster.run(""));
    let error = executor.wait().unwrap_err();
    assert!(matches!(error, DistributedError::DriverLost(_)), "{error}");
}

#[test]
fn an_executor_that_the_others_cannot_reach_is_lost() {
    // Both executors write files in the first stage, and read them in the second.
    let relay = Relay::new(|relay, start| {
        if start.stage < 2 && start.order < 2 {
            relay.wait_for_partner(start);
        }
        Ok(())
    });
    let cluster = Cluster::start(1, relay.planner());
    let mut address = String::new();
    let executor = cluster.add_executor(|options| address = close_port_after_joining(options));
    cluster.wait_for_members(2);

    assert_each_row_arrived_once(&cluster.run(""));
    assert_names_port(&executor.wait().unwrap_err(), &address);
    assert_eq!(cluster.driver.executors().len(), 1);
}

#[test]
fn concurrent_requests_for_the_files_of_an_executor_share_one_connection() {
    let (accepted, after_shuffle) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let (current, recorded) = (Arc::clone(&accepted), Arc::clone(&after_shuffle));

    // Each task of the second stage opens two files of the other executor at once.
    let relay = Relay::new(move |relay, start| {
        if start.stage < 2 {
            relay.wait_for_partner(start);
        }
        if (start.stage, start.order) == (2, 0) {
            recorded.store(current.load(SeqCst), SeqCst);
        }
        Ok(())
    });
    let cluster = Cluster::start(1, relay.planner());
    cluster.add_executor(|options| {
        advertise_proxy(options, usize::MAX, accepted);
    });
    cluster.wait_for_members(2);

    assert_each_row_arrived_once(&cluster.run(""));
    // The other connection is that of the driver when the executor joins.
    assert_eq!(after_shuffle.load(SeqCst), 2);
}

#[test]
fn a_job_starts_again_if_the_driver_cannot_reach_its_result() {
    // A single executor reads its own files, so only the driver connects, to fetch the result.
    let cluster = Cluster::start(0, Relay::without_faults().planner());
    let mut address = String::new();
    let executor = cluster.add_executor(|options| address = close_port_after_joining(options));
    cluster.wait_for_members(1);

    let finished = thread::scope(|scope| {
        let job = scope.spawn(|| cluster.run(""));
        cluster.wait_for_members(0);
        cluster.add_executor(|_| {});
        job.join().unwrap()
    });

    assert_each_row_arrived_once(&finished);
    assert!(finished.activity.restarted_jobs > 0);
    assert_names_port(&executor.wait().unwrap_err(), &address);
}

#[test]
fn tasks_do_not_wait_for_each_other_if_the_blocking_pool_cannot_grow() {
    const BATCHES: usize = 10;

    let schema = batch(&[], 0).schema();
    let plan = TaskExec::leaf("Produce", 1, Arc::clone(&schema), |_, rows| {
        (0..BATCHES).try_for_each(|_| rows.send(batch(&[1], 0)))
    });
    let plan = TaskExec::over("Forward", plan, schema, |_, rows| {
        while let Some(received) = rows.receive()? {
            rows.send(received)?;
        }
        Ok(())
    });

    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder
        .max_blocking_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let rows = collect(plan, Arc::default());
    let rows = runtime.block_on(async { tokio::time::timeout(HANG_TIMEOUT, rows).await });

    runtime.shutdown_background();
    assert_eq!(rows.expect("the test hangs").unwrap().len(), BATCHES);
}
