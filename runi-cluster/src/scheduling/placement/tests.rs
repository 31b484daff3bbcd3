//! Tests of placement decisions.

use super::*;

fn node(name: &str, zone: &str) -> AgentNode {
    AgentNode {
        name: name.to_owned(),
        capacity: ResourceAmount(4000, 4000),
        labels: BTreeMap::from([("zone".to_owned(), zone.to_owned())]),
        herds: vec!["*".to_owned()],
        ..AgentNode::default()
    }
}

fn run(size: u64, agent: &str) -> Run {
    let limits = Some(Resources {
        cpu_milli: size,
        memory: size,
        io: 0,
    });
    Run {
        herd: "shop".to_owned(),
        agent: agent.to_owned(),
        limits,
        ..Run::default()
    }
}

fn runs_on(agent: &str) -> String {
    super::runs_on(agent, [].iter())
}

fn shop() -> Herd {
    Herd {
        name: "shop".to_owned(),
        ..Herd::default()
    }
}

fn decide(size: u64, herd: &Herd, running: &[Run], nodes: &[AgentNode]) -> String {
    outcome(
        ClusterLoad::new(nodes, [(&HerdId::new("shop", ""), herd)], running.iter())
            .place(&PlacementRequest::for_run(&run(size, "")), nodes),
    )
}

#[test]
fn a_large_run_keeps_other_herds_off_the_node_that_it_waits_for() {
    let nodes = [node("a", "eu")];
    let request = |size, herd: &str| PlacementRequest {
        herd: herd.to_owned(),
        reserves: true,
        ..PlacementRequest::for_run(&run(size, ""))
    };
    let admits_another_herd = |running: Run| {
        let mut load = ClusterLoad::new(&nodes, [], [running].iter());
        assert!(load.place(&request(4000, "web"), &nodes).is_err());
        load.place(&request(1000, "shop"), &nodes).is_ok()
    };

    assert!(!admits_another_herd(run(1000, "a")));
    // Waiting would be in vain, because a stream does not end.
    assert!(admits_another_herd(Run {
        following: Some(Default::default()),
        ..run(1000, "a")
    }));
}

#[test]
fn the_fullest_agent_with_room_is_chosen() {
    let nodes = [node("a", "eu"), node("b", "eu"), node("c", "eu")];
    let choose = |size| decide(size, &shop(), &[run(2000, "b"), run(3500, "c")], &nodes);
    assert_eq!([500, 1000, 3000].map(choose), ["c", "b", "a"].map(runs_on));
    assert_eq!(
        choose(5000),
        "waiting for a larger agent: the run needs 5 cores and 0 MiB"
    );
    assert!(choose(u64::MAX).contains("larger"));
    let other = AgentNode {
        herds: vec!["hr".to_owned()],
        ..node("d", "eu")
    };
    assert!(decide(1, &shop(), &[], &[other]).contains("start `d` with `--data shop=DIR`"));
}

#[test]
fn herds_have_quotas_and_demand_labels() {
    let mut herd = shop();
    let nodes = [node("a", "eu"), node("b", "us")];
    herd.isolation
        .nodes
        .insert("zone".to_owned(), "us".to_owned());
    assert_eq!(decide(1, &herd, &[], &nodes), runs_on("b"));
    herd.isolation
        .nodes
        .insert("zone".to_owned(), "asia".to_owned());
    assert!(decide(1, &herd, &[], &nodes).contains("`zone=asia`"));
    herd.isolation.nodes.clear();
    herd.isolation.strict = true;
    assert!(decide(1, &herd, &[], &nodes).contains("enforces"));
    herd.isolation.strict = false;
    let running = [run(1000, "a"), run(500, "missing")];
    herd.quotas.cpu_milli = Some(2000);
    assert_eq!(decide(500, &herd, &running, &nodes), runs_on("a"));
    assert!(decide(501, &herd, &running, &nodes).contains("quota"));
    herd.quotas.slices = Some(2);
    assert!(decide(1, &herd, &running, &nodes).contains("at a time"));
}

#[test]
fn a_herd_has_to_tolerate_each_taint_of_an_agent() {
    let mut herd = shop();
    let nodes = [
        AgentNode {
            taints: ["gpu", "spot"].map(str::to_owned).into(),
            ..node("a", "eu")
        },
        node("b", "eu"),
    ];
    herd.isolation.tolerates.insert("gpu".to_owned());
    assert_eq!(decide(1, &herd, &[], &nodes), runs_on("b"));
    assert!(decide(1, &herd, &[], &nodes[..1]).contains("without the taint `spot`;"));
    // The other agent will eventually have capacity.
    assert_eq!(
        decide(1, &herd, &[run(4000, "b")], &nodes),
        "waiting for an agent with free capacity"
    );
    herd.isolation.tolerates.insert("spot".to_owned());
    assert_eq!(decide(1, &herd, &[], &nodes), runs_on("a"));
}

/// A run with executors on these agents. Each slice has this size.
fn with_executors(size: u64, agent: &str, executors: &[&str]) -> Run {
    let executor = |agent: &&str| runi_api::v1::Executor {
        agent: (*agent).to_owned(),
        limits: run(size, "").limits,
        ..runi_api::v1::Executor::default()
    };
    Run {
        executors: executors.iter().map(executor).collect(),
        ..run(size, agent)
    }
}

/// A reachable node with this data directory.
fn sharing(name: &str, directory: &str) -> AgentNode {
    AgentNode {
        is_reachable: true,
        directories: vec![shared_directory(directory)],
        ..node(name, "eu")
    }
}

fn reachable(name: &str) -> AgentNode {
    sharing(name, "nfs")
}

fn place(run: &Run, herd: &Herd, nodes: &[AgentNode]) -> String {
    let mut load = ClusterLoad::new(nodes, [(&HerdId::new("shop", ""), herd)], [].iter());
    outcome(load.place(&PlacementRequest::for_run(run), nodes))
}

#[test]
fn executors_go_to_different_agents_that_can_reach_each_other() {
    let decide =
        |size, nodes: &[AgentNode]| place(&with_executors(size, "", &[""; 2]), &shop(), nodes);
    let closed = |name| AgentNode {
        is_reachable: false,
        ..reachable(name)
    };

    let nodes = [reachable("a"), reachable("b"), reachable("c")];
    assert_eq!(
        decide(500, &nodes),
        "running on `a`, with executors on `b`, `c`"
    );
    assert_eq!(
        decide(500, &nodes[..2]),
        "running on `a`, with executors on `a`, `b`"
    );
    assert_eq!(
        decide(500, &[closed("a"), reachable("b"), reachable("c")]),
        "running on `b`, with executors on `b`, `c`"
    );
    assert!(decide(4000, &nodes[..2]).contains("more or larger agents"));

    // A single node needs no address.
    let nodes = [closed("a"), closed("b")];
    assert_eq!(
        decide(1000, &nodes),
        "running on `a`, with executors on `a`"
    );
    assert!(decide(2000, &nodes).contains("start `a`, `b` with `--executor-listen"));
}

#[test]
fn executors_need_the_same_data_directory_or_an_object_store() {
    let nodes = [sharing("a", "disk"), reachable("b"), reachable("c")];
    assert_eq!(
        place(&with_executors(500, "", &[""; 2]), &shop(), &nodes),
        "running on `b`, with executors on `b`, `c`"
    );

    let mut large = with_executors(3000, "", &[""; 2]);
    assert!(place(&large, &shop(), &nodes).contains("share the data directory"));
    large.uses_only_object_stores = true;
    assert_eq!(
        place(&large, &shop(), &nodes),
        "running on `a`, with executors on `b`, `c`"
    );
}

#[test]
fn the_constraints_and_quotas_of_a_herd_apply_to_executors() {
    let zone = |name: &str| BTreeMap::from([("zone".to_owned(), name.to_owned())]);
    let mut herd = shop();
    herd.isolation.nodes = zone("eu");
    let nodes = [
        reachable("a"),
        AgentNode {
            labels: zone("us"),
            ..reachable("b")
        },
        AgentNode {
            is_drained: true,
            ..reachable("c")
        },
        AgentNode {
            herds: vec!["hr".to_owned()],
            ..reachable("d")
        },
    ];

    let waiting = with_executors(500, "", &[""; 2]);
    herd.quotas.memory_bytes = Some(1500);
    assert_eq!(
        place(&waiting, &herd, &nodes),
        "running on `a`, with executors on `a`"
    );
    let running = [with_executors(500, "a", &["a", "missing"])];
    assert!(decide(1, &herd, &running, &nodes).contains("quota"));

    herd.quotas.memory_bytes = Some(1499);
    assert!(place(&waiting, &herd, &nodes).contains("quota"));
}

#[test]
fn a_lost_executor_moves_to_a_node_that_can_work_with_its_driver() {
    let nodes = [
        reachable("a"),
        reachable("b"),
        sharing("c", "disk"),
        reachable("d"),
    ];
    let running = with_executors(3000, "a", &["b", "lost", "lost"]);
    let mut load = ClusterLoad::new(&nodes, [], [&running].into_iter());
    let mut replace = || {
        let node = load.replace_executor(&running, ResourceAmount(3000, 3000), &nodes);
        node.map(|node| node.name.clone())
    };

    assert_eq!(replace().as_deref(), Some("d"));
    assert_eq!(replace(), None);
}

#[test]
fn an_executor_does_not_move_to_a_node_that_has_given_up() {
    let nodes = ["a", "b", "c"].map(reachable);
    let replace = |failed_on: &[&str]| {
        let mut running = with_executors(500, "a", &["b"]);
        running.executors[0].failed_on = failed_on.iter().map(|it| (*it).to_owned()).collect();
        let mut load = ClusterLoad::new(&nodes, [], [&running].into_iter());
        let node = load.replace_executor(&running, ResourceAmount(500, 500), &nodes);
        node.map(|node| node.name.clone())
    };

    assert_eq!(replace(&["b"]).as_deref(), Some("c"));
    assert_eq!(replace(&["c", "b"]).as_deref(), Some("a"));
    assert_eq!(replace(&["a", "c", "b"]), None);
}

#[test]
fn a_run_gets_all_of_its_executors_or_nothing() {
    let nodes = ["a", "b", "c", "d", "e"].map(reachable);
    let request = PlacementRequest::for_run(&with_executors(3000, "", &[""; 2]));
    let mut load = ClusterLoad::new(&nodes, [], [].iter());
    assert_eq!(
        outcome(load.place(&request, &nodes)),
        "running on `a`, with executors on `b`, `c`"
    );
    let before = load.clone();
    assert!(matches!(
        load.place(&request, &nodes),
        Err(WaitReason::ForRuns(reason)) if reason.contains("all of its executors")
    ));
    assert_eq!(load, before);
    // The next round reconstructs the same load.
    assert_eq!(
        ClusterLoad::new(&nodes, [], [with_executors(3000, "a", &["b", "c"])].iter()),
        before
    );
}

pub(crate) fn shared_directory(id: &str) -> DataDirectory {
    DataDirectory {
        ids: [id.to_owned()].into(),
        ..DataDirectory::new(
            runi_model::data_directory::DirectoryScope::Shared,
            "/data".into(),
        )
    }
}
