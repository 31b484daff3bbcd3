//! Records the inputs of each scheduling round, so that placement decisions can be replayed and
//! explained.
//!
//! Each placement reduces the capacity for the next, so a record covers a whole round. The agent
//! list is large and rarely changes, so it is stored separately and shared between rounds.

use super::placement::{AgentNode, ClusterLoad, PlacementRequest, outcome};
use crate::store::table::{Table, to_json};
use crate::store::{Barn, BarnError, Transaction};
use runi_api::v1::{Decision, Verdict};
use runi_model::document::DocumentVersion;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use uuid::Uuid;

const ROUNDS: Table<str, StoredRound> = Table::new("rounds/");
const FLEETS: Table<str, Vec<AgentNode>> = Table::new("fleets/");

/// The maximum size of the stored agent list, in bytes. An entry that exceeds the Raft message size
/// would block replication.
const MAX_FLEET: usize = 16 << 20;

#[derive(Serialize, Deserialize)]
struct StoredRound {
    version: DocumentVersion<1>,
    /// The id of the agent list in `FLEETS`.
    fleet: String,
    /// The load before the first request.
    load: ClusterLoad,
    requests: Vec<PlacementRequest>,
}

/// Collects the inputs of a round in progress.
pub(crate) struct RoundRecorder {
    pub id: String,
    load: ClusterLoad,
    requests: Vec<PlacementRequest>,
    has_decisions: bool,
}

impl RoundRecorder {
    pub(crate) fn new(load: ClusterLoad) -> Self {
        Self {
            id: Uuid::now_v7().to_string(),
            load,
            requests: Vec::new(),
            has_decisions: false,
        }
    }

    /// Records a request. Every placed request must be added, because it affects later ones.
    pub(crate) fn add(&mut self, request: PlacementRequest) {
        self.has_decisions = true;
        self.requests.push(request);
    }

    /// Records a request whose outcome is not new, but which affects later ones.
    pub(crate) fn add_context(&mut self, request: PlacementRequest) {
        self.requests.push(request);
    }

    /// Stores the round, unless it has no new decisions. Call this before any run refers to it.
    pub(crate) async fn store(self, barn: &Barn, nodes: &[AgentNode]) -> Result<(), BarnError> {
        if !self.has_decisions {
            return Ok(());
        }

        let encoded = to_json(&nodes)?;
        let fleet = blake3::hash(&encoded).to_hex().to_string();
        if encoded.len() > MAX_FLEET {
            tracing::warn!(
                bytes = encoded.len(),
                "the agent list is too large to store, so `runi runs why` cannot replay this \
                 decision"
            );
            return Ok(());
        }

        let mut transaction = Transaction::default();
        if FLEETS.key(&fleet).row(barn)?.is_none() {
            transaction = transaction.try_put(&FLEETS.key(&fleet), &nodes.to_vec())?;
        }
        let stored = StoredRound {
            version: DocumentVersion,
            fleet,
            load: self.load,
            requests: self.requests,
        };
        barn.commit(transaction.try_put(&ROUNDS.key(&self.id), &stored)?)
            .await
            .map(drop)
    }
}

/// Replays the decision for one run. `None` if the round is no longer stored.
pub(crate) fn replay(barn: &Barn, round: &str, run: &str) -> Result<Option<Decision>, BarnError> {
    let Some((
        StoredRound {
            fleet,
            mut load,
            requests,
            ..
        },
        _,
    )) = ROUNDS.get(barn, round)?
    else {
        return Ok(None);
    };
    let Some((nodes, _)) = FLEETS.get(barn, &fleet)? else {
        return Ok(None);
    };

    for request in &requests {
        if request.run == run {
            let verdict = |(node, verdict): (&AgentNode, String)| Verdict {
                agent: node.name.clone(),
                verdict,
            };
            let agents = load
                .verdicts(request, &nodes)
                .into_iter()
                .map(verdict)
                .collect();
            return Ok(Some(Decision {
                round: round.to_owned(),
                outcome: outcome(load.place(request, &nodes)),
                agents,
            }));
        }
        let _ = load.place(request, &nodes);
    }

    Ok(None)
}

/// The keys that are not needed to replay `rounds`.
pub(crate) fn expired_keys(
    barn: &Barn,
    rounds: &BTreeSet<String>,
) -> Result<Vec<String>, BarnError> {
    let (mut unused, mut fleets) = (Vec::new(), BTreeSet::new());
    for entry in ROUNDS.rows(barn)? {
        if rounds.contains(entry.id()) {
            fleets.insert(entry.decode()?.fleet);
        } else {
            unused.push(entry.key);
        }
    }
    unused.extend(
        FLEETS
            .rows(barn)?
            .into_iter()
            .filter(|entry| !fleets.contains(entry.id()))
            .map(|entry| entry.key),
    );
    Ok(unused)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scheduling::placement::ResourceAmount;
    use crate::store::tests::{open, runtime};

    /// Stores a round with more runs than capacity. Returns its id and the outcome for each run.
    async fn decide(barn: &Barn, agents: u64) -> (String, Vec<String>) {
        let node = |at| AgentNode {
            name: format!("n{at}"),
            capacity: ResourceAmount(10 + at, 10),
            herds: vec!["*".to_owned()],
            ..AgentNode::default()
        };
        let nodes: Vec<AgentNode> = (0..agents).map(node).collect();
        let mut load = ClusterLoad::new(&nodes, [], [].iter());
        let mut round = RoundRecorder::new(load.clone());
        let mut outcomes = Vec::new();
        for run in 0..30 {
            let request = PlacementRequest {
                run: run.to_string(),
                herd: "shop".to_owned(),
                needs: ResourceAmount(run % 7, run % 5),
                ..PlacementRequest::default()
            };
            outcomes.push(outcome(load.place(&request, &nodes)));
            round.add(request);
        }
        let id = round.id.clone();
        round.store(barn, &nodes).await.unwrap();
        (id, outcomes)
    }

    #[test]
    fn a_round_can_be_replayed_while_a_run_refers_to_it() {
        let directory = tempfile::tempdir().unwrap();
        runtime().block_on(async {
            let barn = open(directory.path()).await;
            let (kept, outcomes) = decide(&barn, 4).await;
            assert_eq!(outcomes.iter().collect::<BTreeSet<_>>().len(), 4 + 1);
            let (same_agents, _) = decide(&barn, 4).await;
            decide(&barn, 3).await;

            // Two rounds and one agent list are unused.
            let unused = expired_keys(&barn, &BTreeSet::from([kept.clone()])).unwrap();
            assert_eq!(unused.len(), 3);
            barn.commit(
                unused
                    .iter()
                    .fold(Transaction::default(), |transaction, key| {
                        transaction.remove(key)
                    }),
            )
            .await
            .unwrap();

            let repeated: Vec<String> = (0..30)
                .map(|run| {
                    replay(&barn, &kept, &run.to_string())
                        .unwrap()
                        .unwrap()
                        .outcome
                })
                .collect();
            assert_eq!(repeated, outcomes);
            assert_eq!(replay(&barn, &same_agents, "0").unwrap(), None);
            barn.close().await;
        });
    }
}
