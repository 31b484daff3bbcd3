//! Servers that are restarted one after the other, and files of other versions.

use super::caller::Caller;
use super::placement::team;
use super::{Cluster, PROGRAM, SERVER, errors};
use crate::support::Space;
use runi_api::v1::run::State;
use runi_api::v1::{ListRunsRequest, ListSecretsRequest, SetSecretRequest};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// Stops a node as a service manager does.
fn stop(cluster: &mut Cluster, name: &str) {
    assert!(
        Command::new("kill")
            .arg(cluster.nodes[name].id().to_string())
            .status()
            .unwrap()
            .success()
    );
    cluster.wait_for_end(name);
}

fn edit_node(state: &Path, edit: impl FnOnce(&mut serde_json::Map<String, Value>)) {
    let mut node =
        serde_json::from_slice(&std::fs::read(state.join("node.json")).unwrap()).unwrap();
    edit(&mut node);
    std::fs::write(state.join("node.json"), Value::Object(node).to_string()).unwrap();
}

#[test]
fn what_a_later_version_has_written_is_rejected() {
    use redb::ReadableTable;
    let space = Space::empty();
    let root = space.root();
    let mut cluster = Cluster::start(root);
    cluster.store_secret(root, "team/before");
    cluster.back_up(root, "backup");
    stop(&mut cluster, "one");
    let state = cluster.state("one");
    let assert_rejected = |output: Output| {
        let text = errors(&output);
        assert!(
            output.status.code() == Some(4)
                && text.contains("runi explain E1302")
                && text.contains("format 3"),
            "{text}"
        );
    };
    let start = || {
        cluster
            .command(root, SERVER)
            .arg("--state")
            .arg(&state)
            .output()
            .unwrap()
    };

    edit_node(&state, |node| {
        assert_eq!(node.insert("version".to_owned(), 3.into()), Some(2.into()))
    });
    assert_rejected(start());
    edit_node(&state, |node| {
        drop(node.insert("version".to_owned(), 2.into()))
    });

    let replace_position = |position: &[u8]| {
        let database = redb::Database::open(state.join("barn/state.redb")).unwrap();
        let change = database.begin_write().unwrap();
        let mut table = change
            .open_table(redb::TableDefinition::<(), &[u8]>::new("applied_state"))
            .unwrap();
        let before = table.get(()).unwrap().unwrap().value().to_vec();
        table.insert((), position).unwrap();
        drop(table);
        change.commit().unwrap();
        before
    };
    // Nothing after the number is as this version expects it.
    let position = replace_position(&[3, 255]);
    assert_rejected(start());
    replace_position(&position);

    // A backup has a line of JSON. Then comes the length of the position, and its format.
    let passphrase = age::secrecy::SecretString::from("correct horse");
    let identity = age::scrypt::Identity::new(passphrase.clone());
    let mut recipient = age::scrypt::Recipient::new(passphrase);
    recipient.set_work_factor(2);
    let backup = age::decrypt(&identity, &std::fs::read(space.path("backup")).unwrap()).unwrap();
    let copy = backup.iter().position(|byte| *byte == b'\n').unwrap() + 1;
    for (at, later) in [("{\"version\":".len(), b'3'), (copy + 4, 3)] {
        let mut changed = backup.clone();
        changed[at] = later;
        space.write("later", age::encrypt(&recipient, &changed).unwrap());
        assert_rejected(cluster.restore(root, "later", "restored"));
    }

    cluster.add("one", root, SERVER);
    assert!(
        cluster
            .text(root, &["cluster", "secret", "list"])
            .contains("before")
    );
}

impl Caller {
    /// Stores a secret, starts a run, and returns its id after it has succeeded.
    fn work(&self, number: usize) -> String {
        let secret = SetSecretRequest {
            herd: "team".to_owned(),
            name: format!("s{number}"),
            value: vec![7].into(),
            ..SetSecretRequest::default()
        };
        self.call(async |client| client.set_secret(secret.clone()).await);
        let run = self.run("team", "copy", &number.to_string());
        assert_eq!(run.state(), State::Succeeded, "{run:?}");
        run.id
    }
}

/// Ends the load, also after a failure.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// If `RUNI_OLDER_PROGRAM` names an older version, the cluster begins with it, and each restart is
/// an upgrade.
#[test]
fn servers_are_restarted_in_turn_while_runs_go_on() {
    let space = team(&[("copy", "memory=500MiB")]);
    let root = space.root();
    let mut cluster = Cluster::new();
    if let Some(older) = std::env::var_os("RUNI_OLDER_PROGRAM") {
        cluster.program = older.into();
    }
    cluster.add_three(root);
    let addresses = |cluster: &Cluster| cluster.addresses(root).into_values().collect();
    cluster.text(root, &["apply", "--wait"]);
    cluster.program = PROGRAM.into();
    let caller = Caller::new(cluster.session(), addresses(&cluster));
    let (done, is_over) = (Mutex::new(BTreeSet::new()), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _stop = Stop(&is_over);
        let load = scope.spawn(|| {
            for number in (0..).take_while(|_| !is_over.load(Relaxed)) {
                let id = caller.work(number);
                done.lock().unwrap().insert(id);
            }
        });
        // One of them may have begun earlier.
        let wait_for_two_runs = || {
            let before = done.lock().unwrap().len();
            while done.lock().unwrap().len() < before + 2 {
                assert!(!load.is_finished());
                std::thread::sleep(Duration::from_millis(50));
            }
        };
        for name in ["one", "two", "three"] {
            stop(&mut cluster, name);
            wait_for_two_runs();
            cluster.add(name, root, SERVER);
            cluster.wait_for(root, &["cluster", "status"], |status| {
                !status.contains("server, unreachable")
            });
            caller.use_addresses(addresses(&cluster));
        }
    });
    // Nothing is lost, and nothing has happened twice. `apply` has started one run.
    let done = done.into_inner().unwrap();
    let runs = caller
        .call(async |client| {
            client
                .list_runs(ListRunsRequest {
                    page_size: 1000,
                    ..ListRunsRequest::default()
                })
                .await
        })
        .runs;
    assert_eq!(
        (
            runs.iter().filter(|run| done.contains(&run.id)).count(),
            runs.len()
        ),
        (done.len(), done.len() + 1)
    );
    assert_eq!(
        caller
            .call(async |client| client.list_secrets(ListSecretsRequest::default()).await)
            .secrets
            .len(),
        done.len()
    );
}
