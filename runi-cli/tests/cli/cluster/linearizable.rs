//! Whatever fails, a cluster answers like a single node that never fails, and adds each batch of
//! rows once. The tests are like those of [Jepsen](https://jepsen.io): clients work while a nemesis
//! causes faults, and a checker reads what they have seen.

mod batches;
mod history;
mod nemesis;
mod nodes;

use super::caller::{Caller, RECOVERY};
use super::clocks::DAY;
use super::processes::within;
use super::sandbox::in_sandbox;
use super::{Cluster, TIMEOUT};
use crate::support::Space;
use batches::Batches;
use history::Clients;
use nemesis::{Fault, Nemesis, Role, STEPS};
use nodes::{Nodes, SERVERS};
use runi_api::v1::{ListSecretsRequest, ReadAuditRequest};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};

fn eventually<T>(what: &str, find: impl FnMut() -> Option<T>) -> T {
    within(RECOVERY, what, find)
}

/// This one needs no root.
#[test]
fn servers_that_are_killed_answer_like_one_that_never_fails() {
    let space = Space::empty();
    let root = space.root();
    // Clients know only these addresses, so a server comes back with the same one.
    // The system gives these ports to nobody else meanwhile, because they are below its range.
    let candidates =
        (20_000 + std::process::id() % 10_000..).map(|port| format!("127.0.0.1:{port}"));
    let addresses: Vec<String> = candidates
        .filter(|address| TcpListener::bind(address).is_ok())
        .take(3)
        .collect();
    let mut cluster = Cluster::at(&addresses[0], root);
    for (name, address) in SERVERS.iter().zip(&addresses).skip(1) {
        let token = cluster.text(root, &["cluster", "join-token"]);
        cluster.add(
            name,
            root,
            &["up", "--listen", address, "--join", token.trim()],
        );
    }
    let clients = Clients::start(&cluster.session(), &addresses);
    for _ in 0..3 {
        clients.wait_for_writes();
        let leader = cluster.leader(root);
        let at = SERVERS.iter().position(|name| *name == leader).unwrap();
        cluster.kill(SERVERS[at]);
        clients.wait_for_writes();
        cluster.add(SERVERS[at], root, &["up", "--listen", &addresses[at]]);
    }
    clients.finish(&Caller::new(cluster.session(), addresses));
}

/// How much a test does.
struct Plan {
    seed: String,
    /// How long it causes further mixes of faults.
    length: Duration,
    tables: usize,
    /// How long a mix can last, in seconds.
    outages: &'static [u64],
    disk: &'static str,
}

impl Plan {
    fn from_variables() -> Self {
        let seed = std::env::var("RUNI_FAULT_SEED");
        let Ok(minutes) = std::env::var("RUNI_FAULT_MINUTES") else {
            // Its mix kills an agent, pauses a follower, and cuts the leader off.
            let seed = seed.unwrap_or_else(|_| "280".to_owned());
            return Self {
                seed,
                length: Duration::ZERO,
                tables: 1,
                outages: &[2],
                disk: "160m",
            };
        };
        let seed = seed.unwrap_or_else(|_| uuid::Uuid::new_v4().as_fields().0.to_string());
        eprintln!("to repeat: RUNI_FAULT_SEED={seed} RUNI_FAULT_MINUTES={minutes}");
        let length = Duration::from_secs(60 * minutes.parse::<u64>().unwrap());
        Self {
            seed,
            length,
            tables: 3,
            outages: &[0, 0, 1, 2, 4, 8, 16],
            disk: "1g",
        }
    }
}

/// Asserts that the chain of the audit log is intact, and that it has one record for each change.
fn assert_audit(caller: &Caller, versions: usize, triggers: usize) {
    let audit = caller.call(async |client| {
        client
            .read_audit(ReadAuditRequest {
                last: u32::MAX,
                herd: String::new(),
            })
            .await
    });
    let count = |action: &str| {
        audit
            .records
            .iter()
            .filter(|record| record.action.starts_with(action))
            .count()
    };
    assert_eq!((audit.damaged, count("started ")), (0, triggers));
    // A write without an answer can arrive at any time.
    let secrets = caller
        .call(async |client| client.list_secrets(ListSecretsRequest::default()).await)
        .secrets;
    let later: usize = secrets.iter().map(|secret| secret.version as usize).sum();
    let stored = count("stored the secret ");
    assert!(
        (versions..=later).contains(&stored),
        "{stored} records for {versions} versions"
    );
}

#[test]
fn no_fault_loses_or_doubles_a_write() {
    in_sandbox("no_fault_loses_or_doubles_a_write", || {
        let (plan, start) = (Plan::from_variables(), Instant::now());
        let space = Arc::new(batches::space(plan.tables));
        let mut nodes = Nodes::start(space.root(), plan.disk);
        nodes.insist(&["apply"]);
        let session = nodes.cluster.session();
        let clients = Clients::start(&session, &nodes::addresses());
        let caller = Arc::new(Caller::new(session, nodes::addresses()));
        let batches = Batches::start(&space, &caller, plan.tables);

        let mut nemesis = Nemesis::new(&mut nodes, &caller, &plan.seed);
        let step = |nemesis: &mut Nemesis, faults: &[(Fault, Role)], meanwhile: &dyn Fn()| {
            eprintln!("after {:.1?}:", start.elapsed());
            let note_jump = || {
                if faults.iter().any(
                    |(fault, _)| matches!(fault, Fault::Clock(seconds) if seconds.abs() >= DAY),
                ) {
                    batches.note_jump();
                }
            };
            note_jump();
            nemesis.cause(faults);
            meanwhile();
            nemesis.heal();
            note_jump();
        };
        for faults in STEPS {
            step(&mut nemesis, faults, &|| {
                clients.wait_for_writes();
                // The cluster needs more than ten seconds to give up an agent. A short test waits
                // for this only when one is cut off.
                if !(plan.length.is_zero() && matches!(faults, [(Fault::Pause, Role::Agent)])) {
                    batches.wait_for_run();
                }
            });
        }
        let end = Instant::now() + plan.length;
        loop {
            let (faults, outage) = (
                nemesis.mix(),
                Duration::from_secs(nemesis.choose(plan.outages)),
            );
            // Any other length must have the same result.
            step(&mut nemesis, &faults, &|| std::thread::sleep(outage));
            clients.wait_for_writes();
            batches.wait_for_run();
            if Instant::now() > end {
                break;
            }
        }

        let versions = clients.finish(&caller);
        let runs = batches.finish(&caller, |runs| {
            let start = Instant::now();
            eventually("the end of all slices", || {
                let left = nodes.leftovers(runs);
                assert!(
                    left.is_empty() || start.elapsed() < TIMEOUT,
                    "runs have left {left:?}"
                );
                left.is_empty().then_some(())
            });
        });
        assert_audit(&caller, versions, runs.len() - plan.tables);
    });
}
