//! The status of a run names the cause of its end.

use super::Cluster;
use super::processes::{eventually, signal};
use super::runs::endless;
use crate::support::skip;
use std::path::{Path, PathBuf};

const SINK: &str = "@sink(type=csv, path=\"out/rows.csv\")";

/// Waits for the end of the run, and checks that it has failed for this reason. `kind` is the word
/// for it in metrics.
fn fails_with(cluster: &Cluster, root: &Path, kind: &str, cause: &str) {
    let run = eventually("the end of the run", || cluster.ended_run(root));
    assert!(
        run["state"] == "FAILED" && run["reason"].as_str().unwrap().contains(cause),
        "{cause}: {run}"
    );
    assert_eq!(run["usage"][0]["cause"], kind);
}

#[test]
fn a_signal_or_a_timeout_is_named() {
    let space = endless();
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply"]);
    let [_, inner] = cluster.slice("one");
    assert!(signal(inner, "KILL"));
    fails_with(&cluster, root, "signal", "killed by signal SIGKILL");

    cluster.text(root, &["runs", "trigger"]);
    let [outer, _] = cluster.slice("one");
    // Once it prints, the inner process ends with the outer one.
    cluster.wait_for(root, &["runs", "logs", "copy-rows"], |log| !log.is_empty());
    assert!(signal(outer, "USR1"));
    fails_with(&cluster, root, "signal", "killed by signal SIGUSR1");

    cluster.text(root, &["runs", "trigger"]);
    let [_, inner] = cluster.slice("one");
    // The first process of a namespace does not get this signal until it has a handler.
    eventually("the end of the slice", || {
        (!signal(inner, "TERM")).then_some(())
    });
    fails_with(
        &cluster,
        root,
        "signal",
        "interrupted by a signal on its node (SIGTERM",
    );

    space.replace(
        "features/copy.dsl",
        SINK,
        &format!("@timeout(100ms)\n  {SINK}"),
    );
    cluster.text(root, &["apply"]);
    fails_with(
        &cluster,
        root,
        "timeout",
        "took longer than `@timeout(100ms)`",
    );
}

/// The file with the limit for the threads of a slice, in either version of control groups.
fn thread_limit(process: u32) -> Option<PathBuf> {
    let groups = std::fs::read_to_string(format!("/proc/{process}/cgroup")).unwrap();
    let file = |line: &str| {
        let (controller, group) = line.split_once(':')?.1.split_once(':')?;
        group
            .contains("/runi/")
            .then(|| PathBuf::from(format!("/sys/fs/cgroup/{controller}{group}/pids.max")))
    };
    groups.lines().filter_map(file).find(|file| file.exists())
}

#[test]
fn the_limit_for_threads_is_named() {
    let space = endless();
    let root = space.root();
    // Each attempt starts new threads.
    space.replace(
        "features/copy.dsl",
        SINK,
        &format!("@timeout(100ms)\n  @retry(times=10, backoff=2s)\n  {SINK}"),
    );
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply"]);
    let [_, inner] = cluster.slice("one");
    let Some(limit) = thread_limit(inner) else {
        return skip("this user cannot limit threads");
    };
    cluster.wait_for(root, &["runs", "logs", "copy-rows"], |log| {
        log.contains("Retry")
    });
    // No scenario can ask for thousands of threads, so the limit has to come down.
    std::fs::write(limit, "2").unwrap();
    fails_with(
        &cluster,
        root,
        "threads",
        "out of threads: exceeded the limit of 2",
    );
}
