//! Tests of scale-up decisions.

use super::*;
use crate::scheduling::placement::tests::shared_directory;
use crate::scheduling::placement::{PlacementRequest, ResourceAmount};

fn need(herd: &str, size: u64, executors: &[u64]) -> CapacityNeed {
    let executors = executors
        .iter()
        .map(|size| ResourceAmount(*size, *size))
        .collect();
    let request = PlacementRequest {
        run: format!("{herd} {size}"),
        herd: herd.to_owned(),
        needs: ResourceAmount(size, size),
        executors,
        ..PlacementRequest::default()
    };
    CapacityNeed {
        request,
        herd: None,
    }
}

#[test]
fn a_failing_scale_up_does_not_block_other_runs() {
    let zero = Duration::ZERO;
    let autoscaler = AutoscalerConfig {
        add: String::new(),
        remove: String::new(),
        min: 0,
        max: 1,
        add_after: zero,
        remove_after: zero,
        timeout: zero,
    };
    let needs = [
        need("shop", 9000, &[]),
        need("shop", 9999, &[]),
        need("shop", 1000, &[]),
        need("hr", 9000, &[]),
    ];
    let mut memory = LeaderMemory::default();
    for expected in ["shop 9000", "shop 1000", "hr 9000"] {
        let next = memory.next_need(&needs, &autoscaler).unwrap();
        assert_eq!(next.request.run, expected);
        memory.fail(Some(next), &autoscaler);
    }
}

#[test]
fn a_run_with_executors_gets_nodes_if_enough_of_them_can_take_it() {
    let need = need("shop", 1000, &[4000, 4000]);
    assert!(demand::variables(Some(&need)).contains(&("RUNI_CORES", "4".to_owned())));
    let node = |size, is_reachable| AgentNode {
        capacity: ResourceAmount(size, size),
        herds: vec!["*".to_owned()],
        is_reachable,
        directories: vec![shared_directory("nfs")],
        ..AgentNode::default()
    };

    assert_eq!(need.obstacle(&node(4000, true), &[], 3), None);
    assert_eq!(
        need.obstacle(&node(4000, true), &[node(1000, true)], 2),
        None
    );
    assert_eq!(need.obstacle(&node(9000, false), &[], 1), None);

    for (node, max, reason) in [
        (node(2000, true), 9, "too small"),
        (node(4000, false), 9, "not reachable"),
        (node(4000, true), 2, "--autoscale-max"),
    ] {
        assert!(
            need.obstacle(&node, &[], max).unwrap().contains(reason),
            "{reason}"
        );
    }
}
