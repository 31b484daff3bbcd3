//! A cluster that adds and removes nodes.

use super::placement::team;
use super::sandbox::in_sandbox;
use super::{Cluster, PROGRAM, errors};
use crate::support::Space;

/// Starts a real agent, after it has tried the token with another name. It begins only when the
/// file `go` exists.
const ADD: &str = r#"set -e
echo "$RUNI_NODE $RUNI_CORES $RUNI_MEMORY_MB $RUNI_HERD $RUNI_LABELS" >> added
cat > token
until [ -e go ]; do sleep 0.1; done
"$1" cluster join --agent token --name other --state other 2> refused && exit 1
"$1" cluster agent --join token --name "$RUNI_NODE" --state "$RUNI_NODE" --data "$2" --label zone=eu > "$RUNI_NODE.log" 2>&1 &
"#;

/// A directory for the files of the commands.
struct Operator(Space);

impl Operator {
    fn start(&self, cluster: &mut Cluster, address: &str, add: &str, remove: &str, more: &[&str]) {
        let [add, remove] =
            [add, remove].map(|command| format!("cd '{}' && {command}", self.0.root().display()));
        let options = [
            "--scale-up-command",
            &add,
            "--scale-down-command",
            &remove,
            "--scale-up-after",
            "0s",
            "--scale-down-after",
            "1s",
        ];
        // There is no workspace here, so the server itself runs nothing.
        cluster.add(
            "one",
            self.0.root(),
            &[&["up", "--listen", address][..], &options, more].concat(),
        );
    }

    fn lines(&self, file: &str) -> Vec<String> {
        std::fs::read_to_string(self.0.path(file))
            .unwrap_or_default()
            .lines()
            .map(str::to_owned)
            .collect()
    }
}

#[test]
fn a_node_is_added_once_for_waiting_runs_and_removed_when_it_is_idle() {
    // The sandbox ends the agents that the commands leave behind.
    in_sandbox(
        "a_node_is_added_once_for_waiting_runs_and_removed_when_it_is_idle",
        || {
            let space = team(&[("first", "memory=500MiB"), ("second", "memory=500MiB")]);
            space.write(
                "herds/team.herd",
                "name = \"team\"\n[quotas]\nslices = 1\n[isolation]\nnodes = { zone = \"eu\" }\n",
            );
            let (root, operator) = (space.root(), Operator(Space::empty()));
            operator.0.write("add", ADD);
            let add = format!("sh add '{PROGRAM}' '{}'", root.display());
            let start = |cluster: &mut Cluster, address: &str| {
                operator.start(
                    cluster,
                    address,
                    &add,
                    "echo $RUNI_NODE >> removed",
                    &["--autoscale-max", "3"],
                )
            };
            let mut cluster = Cluster::new();
            start(&mut cluster, "127.0.0.1:0");
            let token = cluster.text(root, &["cluster", "join-token", "--agent"]);
            cluster.add("own", root, &["cluster", "agent", "--join", token.trim()]);
            cluster.text(root, &["apply"]);
            cluster.wait_for(root, &["cluster", "status"], |status| {
                status.contains("joining") && !operator.lines("token").is_empty()
            });

            // The next leader waits for the same node. The second run only waits for the quota.
            let address = cluster.addresses(root)["one"].clone();
            cluster.kill("one");
            start(&mut cluster, &address);
            cluster.wait_for(root, &["cluster", "status"], |status| {
                status.contains("joining")
            });
            operator.0.write("go", "");
            cluster.wait_for(root, &["runs", "ps"], |text| {
                text.matches("succeeded").count() == 2
            });
            cluster.wait_for(root, &["cluster", "audit"], |audit| {
                audit.contains("removed the node")
            });
            let (added, removed) = (operator.lines("added"), operator.lines("removed"));
            assert_eq!(added, [format!("{} 1 500 team zone=eu", removed[0])]);
            assert!(operator.0.text("refused").contains("only for the node"));
            let status = cluster.text(root, &["cluster", "status"]);
            assert!(
                status.contains("own") && !status.contains(&removed[0]),
                "{status}"
            );
            let late = cluster.attempt(
                root,
                &removed[0],
                &[
                    "cluster",
                    "join",
                    "--agent",
                    operator.0.text("token").trim(),
                ],
            );
            assert!(errors(&late).contains("expired"), "{}", errors(&late));

            // No node of this command is large enough, so it is tried once.
            space.replace("features/all.dsl", "memory=500MiB", "cpu=4000");
            cluster.text(root, &["apply"]);
            cluster.wait_for(root, &["cluster", "audit"], |audit| {
                audit.matches("removed the node").count() == 2
            });
            let status = cluster.run(root, &["cluster", "status"]);
            assert!(
                errors(&status).contains("stopped adding nodes")
                    && errors(&status).contains("is too small"),
                "{}",
                errors(&status)
            );
            assert_eq!(
                cluster
                    .text(root, &["cluster", "audit"])
                    .matches("started adding the node")
                    .count(),
                2
            );
        },
    );
}

#[test]
fn commands_that_fail_or_hang_and_nodes_that_never_come_are_reported() {
    let operator = Operator(Space::empty());
    let root = operator.0.root();
    let mut cluster = Cluster::new();
    let start = |cluster: &mut Cluster, add: &str, remove: &str, timeout: &str| {
        operator.start(
            cluster,
            "127.0.0.1:0",
            add,
            remove,
            &[
                "--autoscale-min",
                "1",
                "--autoscale-max",
                "1",
                "--scale-timeout",
                timeout,
            ],
        );
    };
    // The first removal fails, too. With one node at most, the next attempt has to wait for the
    // second one.
    start(
        &mut cluster,
        "echo \"no capacity for $(cat)\" >&2; exit 3",
        "[ -e tried ] || { touch tried; exit 1; }",
        "10m",
    );
    cluster.wait_for(root, &["cluster", "audit"], |audit| {
        audit.matches("started adding the node").count() > 1
    });
    let audit = cluster.text(root, &["cluster", "audit"]);
    let mut rest = audit.as_str();
    for part in [
        "(exit status: 3): no capacity for (the token)",
        "cannot remove",
        "removed the node",
        "started adding the node",
    ] {
        rest = rest
            .split_once(part)
            .unwrap_or_else(|| panic!("{part}: {audit}"))
            .1;
    }
    cluster.add_account(root, "ada");
    assert!(errors(&cluster.run(root, &["cluster", "status"])).contains("the cluster cannot"));
    assert!(
        !cluster
            .run_as("ada", root, &["cluster", "status"])
            .1
            .contains("the cluster cannot")
    );
    for (add, problem) in [
        ("true", "it did not connect within 1s"),
        ("sleep 20", "the command timed out after 1s"),
    ] {
        cluster.kill("one");
        start(&mut cluster, add, "true", "1s");
        cluster.wait_for(root, &["cluster", "audit"], |audit| audit.contains(problem));
    }
}
