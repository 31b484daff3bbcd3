//! The order in which waiting runs are placed.
//!
//! The herd with the smallest share of the cluster goes first, and among equals the one that has gone
//! longest without a start. So the length of a herd's queue does not delay the others. Priorities apply
//! only within a herd.

use super::placement::rank;
use crate::store::keys::HerdId;
use runi_api::v1::Run;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The order in which herds last started a run. It is lost with the leadership, which costs a herd one
/// turn at most.
#[derive(Default)]
pub(crate) struct StartHistory {
    starts: u64,
    last: BTreeMap<HerdId, u64>,
}

impl StartHistory {
    pub(crate) fn record(&mut self, herd: HerdId) {
        self.starts += 1;
        self.last.insert(herd, self.starts);
    }
}

/// The waiting runs with their revisions.
pub(crate) struct FairQueue {
    runs: BTreeMap<HerdId, VecDeque<(Run, u64)>>,
    /// The herds by their share, their last start and the id of their next run.
    order: BTreeSet<(u128, u64, String, HerdId)>,
    /// The herds whose place in `order` has to be computed.
    unranked: Vec<HerdId>,
}

impl FairQueue {
    /// `waiting` is ordered by age.
    pub(crate) fn new(mut waiting: Vec<(Run, u64)>) -> Self {
        waiting.sort_by_key(|(run, _)| Reverse(rank(run)));
        let mut runs: BTreeMap<HerdId, VecDeque<(Run, u64)>> = BTreeMap::new();
        for entry in waiting {
            runs.entry(HerdId::of(&entry.0))
                .or_default()
                .push_back(entry);
        }

        Self {
            unranked: runs.keys().cloned().collect(),
            runs,
            order: BTreeSet::new(),
        }
    }

    /// Takes the next run. Between two calls, only the share of the last run's herd may change.
    pub(crate) fn pop(
        &mut self,
        history: &StartHistory,
        share: impl Fn(&HerdId) -> u128,
    ) -> Option<(Run, u64)> {
        for herd in self.unranked.drain(..) {
            if let Some((next, _)) = self.runs.get(&herd).and_then(VecDeque::front) {
                let last = history.last.get(&herd).copied().unwrap_or_default();
                self.order
                    .insert((share(&herd), last, next.id.clone(), herd));
            }
        }

        let (.., herd) = self.order.pop_first()?;
        let next = self.runs.get_mut(&herd)?.pop_front();
        self.unranked.push(herd);
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_api::v1::Priority;

    /// Starts all runs, each of which adds 1 to the share of its herd.
    fn start_order(
        queued: &[(&str, &str, Priority)],
        running: &[&str],
        history: &mut StartHistory,
    ) -> String {
        let run = |(id, herd, priority): &(&str, &str, Priority)| Run {
            id: (*id).to_owned(),
            herd: (*herd).to_owned(),
            priority: (*priority).into(),
            ..Run::default()
        };
        let mut queue = FairQueue::new(queued.iter().map(|it| (run(it), 0)).collect());
        let mut running: Vec<HerdId> = running.iter().map(|it| HerdId::new(it, "")).collect();

        let mut order = String::new();
        while let Some((run, _)) = queue.pop(history, |herd| {
            running.iter().filter(|it| *it == herd).count() as u128
        }) {
            order += &run.id;
            running.push(HerdId::of(&run));
            history.record(HerdId::of(&run));
        }
        order
    }

    #[test]
    fn herds_take_turns_and_priorities_apply_within_a_herd() {
        let queued = [
            ("a", "shop", Priority::Low),
            ("b", "shop", Priority::Normal),
            ("c", "shop", Priority::High),
            ("d", "hr", Priority::Low),
            ("e", "hr", Priority::Low),
        ];
        let order = |running| start_order(&queued, running, &mut StartHistory::default());

        assert_eq!(order(&[]), "cdbea");
        assert_eq!(order(&["shop", "shop"]), "decba");
    }

    #[test]
    fn the_only_slot_goes_to_the_herd_that_has_waited_for_its_turn() {
        let mut history = StartHistory::default();
        start_order(&[("a", "shop", Priority::Normal)], &[], &mut history);

        let queued = [("b", "shop", Priority::High), ("c", "hr", Priority::Low)];
        assert_eq!(start_order(&queued, &[], &mut history), "cb");
    }
}
