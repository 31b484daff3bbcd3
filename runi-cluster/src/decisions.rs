//! Stores what the scheduler knew when it decided, and repeats its decisions with it.
//!
//! A round decides about many runs, and each run that starts leaves less room for the next one. So a record has a whole round. What the agents
//! offer is large and rarely changes, so it has a record of its own, which rounds share.

use crate::barn::{Barn, BarnError, Transaction};
use crate::cluster::encode;
use crate::records::{FLEETS, ROUNDS, from_json, json};
use crate::scheduler::{Load, Node, Request, outcome};
use runi_api::v1::{Decision, Verdict};
use runi_model::document::DocumentVersion;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use uuid::Uuid;

/// The limit for the offers of all agents, in bytes. A change that does not fit into a message between members would block all later ones.
const MAX_FLEET: usize = 16 << 20;

#[derive(Serialize, Deserialize)]
struct StoredRound {
    version: DocumentVersion<1>,
    /// The key of the nodes.
    fleet: String,
    /// Before the first request.
    load: Load,
    requests: Vec<Request>,
}

/// The input of a round, while it goes on.
pub(crate) struct Round {
    pub id: String,
    load: Load,
    requests: Vec<Request>,
}

impl Round {
    pub(crate) fn new(load: Load) -> Self {
        Self {
            id: Uuid::now_v7().to_string(),
            load,
            requests: Vec::new(),
        }
    }

    /// Must get each request that has got an agent. Others only matter if somebody asks for them.
    pub(crate) fn add(&mut self, request: Request) {
        self.requests.push(request);
    }

    /// Must come before any run names the round. A round in which nothing new has happened is not stored.
    pub(crate) async fn store(self, barn: &Barn, nodes: &[Node]) -> Result<(), BarnError> {
        if self.requests.is_empty() {
            return Ok(());
        }
        let nodes = encode(&nodes)?;
        let fleet = format!("{FLEETS}{}", blake3::hash(&nodes).to_hex());
        if nodes.len() > MAX_FLEET {
            tracing::warn!(
                bytes = nodes.len(),
                "the agents offer too much, so `runi runs why` cannot repeat this decision"
            );
            return Ok(());
        }
        let mut transaction = Transaction::default();
        if barn.get(&fleet)?.is_none() {
            transaction = transaction.put(&fleet, nodes);
        }
        let stored = StoredRound {
            version: DocumentVersion,
            fleet,
            load: self.load,
            requests: self.requests,
        };
        barn.commit(transaction.put(format!("{ROUNDS}{}", self.id), encode(&stored)?))
            .await
            .map(drop)
    }
}

/// Decides again about a run. `None` if the round is not stored any more.
pub(crate) fn replay(barn: &Barn, round: &str, run: &str) -> Result<Option<Decision>, BarnError> {
    let Some((
        StoredRound {
            fleet,
            mut load,
            requests,
            ..
        },
        _,
    )) = json(barn, &format!("{ROUNDS}{round}"))?
    else {
        return Ok(None);
    };
    let Some((nodes, _)) = json::<Vec<Node>>(barn, &fleet)? else {
        return Ok(None);
    };
    for request in &requests {
        if request.run == run {
            let verdict = |(node, verdict): (&Node, String)| Verdict {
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

/// The keys that are not needed to repeat these rounds.
pub(crate) fn unused(barn: &Barn, rounds: &BTreeSet<String>) -> Result<Vec<String>, BarnError> {
    let (mut unused, mut fleets) = (Vec::new(), BTreeSet::new());
    for entry in barn.all(ROUNDS)? {
        if entry
            .key
            .strip_prefix(ROUNDS)
            .is_some_and(|round| rounds.contains(round))
        {
            fleets.insert(from_json::<StoredRound>(&entry)?.fleet);
        } else {
            unused.push(entry.key);
        }
    }
    unused.extend(
        barn.all(FLEETS)?
            .into_iter()
            .map(|entry| entry.key)
            .filter(|key| !fleets.contains(key)),
    );
    Ok(unused)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::barn::tests::{open, runtime};
    use crate::scheduler::Amount;

    /// Stores a round with more runs than there is room for. Returns its id, and what it has decided about each run.
    async fn decide(barn: &Barn, agents: u64) -> (String, Vec<String>) {
        let node = |at| Node {
            name: format!("n{at}"),
            capacity: Amount(10 + at, 10),
            herds: vec!["*".to_owned()],
            ..Node::default()
        };
        let nodes: Vec<Node> = (0..agents).map(node).collect();
        let mut load = Load::new(&nodes, [].iter(), [].iter());
        let (mut round, mut outcomes) = (Round::new(load.clone()), Vec::new());
        for run in 0..30 {
            let request = Request {
                run: run.to_string(),
                herd: "shop".to_owned(),
                needs: Amount(run % 7, run % 5),
                ..Request::default()
            };
            outcomes.push(outcome(load.place(&request, &nodes)));
            round.add(request);
        }
        let id = round.id.clone();
        round.store(barn, &nodes).await.unwrap();
        (id, outcomes)
    }

    #[test]
    fn a_round_can_be_repeated_until_no_run_names_it() {
        let directory = tempfile::tempdir().unwrap();
        runtime().block_on(async {
            let barn = open(directory.path()).await;
            let (kept, outcomes) = decide(&barn, 4).await;
            assert_eq!(outcomes.iter().collect::<BTreeSet<_>>().len(), 4 + 1);
            let (same_agents, _) = decide(&barn, 4).await;
            decide(&barn, 3).await;
            // Two rounds, and the agents of one.
            let unused = unused(&barn, &BTreeSet::from([kept.clone()])).unwrap();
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
