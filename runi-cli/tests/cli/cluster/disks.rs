//! Servers whose disks are full.

use super::placement::team;
use super::{Cluster, SERVER, errors};
use crate::faults::SmallDisk;
use crate::support::skip;
use std::io::Write;
use std::path::Path;

/// A server needs about 100 MB of it.
const SIZE: &str = "size=140m";

/// Takes the last byte, as another program would.
pub(super) fn fill(disk: &Path) {
    let mut file = std::fs::File::options()
        .create(true)
        .append(true)
        .open(disk.join("fill"))
        .unwrap();
    while file.write_all(&[0; 1 << 16]).is_ok() {}
}

pub(super) fn free(disk: &Path) {
    std::fs::remove_file(disk.join("fill")).unwrap();
}

fn assert_read_only(cluster: &Cluster, root: &Path) {
    let rejected = cluster.set_secret(root, "team/refused");
    assert!(
        rejected.status.code() == Some(4) && errors(&rejected).contains("runi explain E1301"),
        "{}",
        errors(&rejected)
    );
    assert!(
        cluster
            .text(root, &["cluster", "secret", "list"])
            .contains("before")
    );
}

/// What was acknowledged is there, and what was refused is not.
fn assert_secrets(cluster: &Cluster, root: &Path, stored: &[&str]) {
    let listed = cluster.text(root, &["cluster", "secret", "list"]);
    assert!(
        stored.iter().all(|name| listed.contains(name)) && !listed.contains("refused"),
        "{listed}"
    );
}

#[test]
fn a_full_disk_makes_the_only_server_read_only_until_there_is_room() {
    let space = team(&[("copy", "memory=500MiB")]);
    let root = space.root();
    let home = tempfile::tempdir().unwrap();
    let disk = home.path().join("one");
    let Some(_small) = SmallDisk::mount(&disk, SIZE) else {
        return skip("only root can mount a small file system");
    };
    let mut cluster = Cluster::new();
    cluster.keep_state("one", &disk);
    cluster.add("one", root, SERVER);
    cluster.text(root, &["apply", "--wait"]);
    cluster.store_secret(root, "team/before");

    fill(&disk);
    assert_read_only(&cluster, root);
    assert!(
        cluster
            .text(root, &["cluster", "status"])
            .contains("disk is full")
    );
    // A start needs a vote on the disk, although others take each byte that becomes free.
    for _ in 0..2 {
        cluster.kill("one");
        fill(&disk);
        cluster.add("one", root, SERVER);
        assert_read_only(&cluster, root);
    }

    free(&disk);
    cluster.store_secret(root, "team/after");
    cluster.text(root, &["runs", "trigger", "--wait"]);
    cluster.kill("one");
    cluster.add("one", root, SERVER);
    assert_secrets(&cluster, root, &["before", "after"]);
}

#[test]
fn changes_go_on_while_most_servers_have_room() {
    let space = team(&[("copy", "memory=500MiB")]);
    let root = space.root();
    let home = tempfile::tempdir().unwrap();
    let (one, two) = (home.path().join("one"), home.path().join("two"));
    let Some(_small) = SmallDisk::mount(&one, SIZE).zip(SmallDisk::mount(&two, SIZE)) else {
        return skip("only root can mount a small file system");
    };
    let mut cluster = Cluster::new();
    cluster.keep_state("one", &one);
    cluster.keep_state("two", &two);
    cluster.add_three(root);
    cluster.store_secret(root, "team/before");
    cluster.add_admin(root, "ada");
    let account = cluster.account("ada");
    let says = |status: &str, name: &str, text: &str| {
        status
            .lines()
            .any(|line| line.starts_with(name) && line.contains(text))
    };

    // The first server leads, and has to give this up.
    fill(&one);
    cluster.wait_for(root, &["cluster", "status"], |status| {
        says(status, "one", "server, disk is full")
    });
    cluster.store_secret(root, "team/meanwhile");
    cluster.text(root, &["apply", "--wait"]);
    assert!(
        !cluster
            .text(root, &["runs", "why", "copy"])
            .contains("running on `one`")
    );
    // It does not learn this, so it must not accept the token.
    cluster.text(root, &["cluster", "auth", "remove", "ada"]);
    let mut login: serde_json::Value =
        serde_json::from_slice(&std::fs::read(&account).unwrap()).unwrap();
    login["addresses"] = vec![cluster.addresses(root)["one"].clone()].into();
    std::fs::write(&account, login.to_string()).unwrap();
    let rejected = cluster
        .command(root, &["cluster", "secret", "list"])
        .env("RUNI_CLUSTER", &account)
        .output()
        .unwrap();
    assert!(
        errors(&rejected).contains("this server's disk is full"),
        "{}",
        errors(&rejected)
    );
    // Prometheus has to learn of the disk, but nothing about herds.
    let address = &cluster.addresses(root)["one"];
    let (_, metrics) = cluster.scrape_at(address, &cluster.own_credentials().token);
    assert!(
        metrics.contains("runi_server_disk_full 1.0\n") && !metrics.contains("herd=\""),
        "{metrics}"
    );
    assert_eq!(cluster.scrape_at(address, "wrong").0, 401);

    fill(&two);
    cluster.wait_for(root, &["cluster", "status"], |status| {
        says(status, "two", "disk is full") && says(status, "one", "disk is full")
    });
    assert_read_only(&cluster, root);

    free(&one);
    free(&two);
    cluster.wait_for(root, &["cluster", "status"], |status| {
        !status.contains("disk is full")
    });
    cluster.store_secret(root, "team/after");
    // Both have got what they have missed, because nothing works without them now.
    cluster.kill("three");
    cluster.wait_for_leader(root, "three");
    cluster.store_secret(root, "team/last");
    assert_secrets(&cluster, root, &["before", "meanwhile", "after", "last"]);
}
