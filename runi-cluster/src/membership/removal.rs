//! Node removal, requested by an administrator or by the node itself.

use super::registry::{NODES, NodeRecord, NodeRegistry};
use crate::auth::audit::record;
use crate::auth::keyring::TOKEN_KEY_GRACE;
use crate::store::Transaction;
use crate::store::runs::{active_runs, reserved};
use runi_api::leader_unavailable;
use runi_api::v1::run::State;
use std::time::{Duration, Instant};
use tonic::Status;

/// How long the other servers may take to respond. A new leader has not heard from all of them yet.
const QUORUM_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

impl NodeRegistry {
    pub(crate) fn registered_node(&self, name: &str) -> Result<(NodeRecord, u64), Status> {
        NODES
            .get(&self.barn, name)?
            .ok_or_else(|| Status::not_found(format!("the cluster has no node `{name}`")))
    }

    /// Checks that a quorum remains without a node.
    async fn check_removable(&self, name: &str, node: &NodeRecord) -> Result<(), Status> {
        // A server that joined but never started is not in the Raft group.
        let Some(id) = node
            .raft_id
            .filter(|id| self.barn.servers().addresses.contains_key(id))
        else {
            return Ok(());
        };
        if self.barn.servers().addresses.len() < 2 {
            return Err(Status::failed_precondition(
                "this is the only server, so the cluster state would be lost",
            ));
        }

        let start = Instant::now();
        // A membership change that loses the quorum cannot be undone.
        while !self.barn.has_quorum_without(id).await? {
            self.barn.catch_up().await?;
            if start.elapsed() > QUORUM_CHECK_TIMEOUT {
                let next = "first start or remove the servers that `runi cluster status` marks";
                return Err(Status::failed_precondition(format!(
                    "removing `{name}` would lose the quorum; {next}"
                )));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    /// Removes a node from the registry and the Raft group. A server knows the cluster's keys, so they
    /// rotate in the same transaction. The caller disconnects its agent.
    pub(crate) async fn remove_node(&self, name: &str, by: &str) -> Result<(), Status> {
        self.barn.catch_up().await?;
        let (node, _) = self.registered_node(name)?;
        self.check_removable(name, &node).await?;

        // A server that is not in the Raft group yet may be about to join it.
        if let Some(id) = node.raft_id {
            // A leader that removed itself could not update the registry afterwards.
            if id == self.barn.servers().own {
                self.barn.transfer_leadership().await;
                return Err(leader_unavailable(
                    "transferring leadership to another server; try again",
                ));
            }
            self.barn.remove(id).await?;
        }

        loop {
            let removal = Transaction::default().remove(NODES.key(name));
            let mut removal = record(removal, by, format!("removed the node `{name}`"))?;
            if node.raft_id.is_some() {
                (removal, _) = self.with_rotation(removal, TOKEN_KEY_GRACE, Some(name), by)?;
            }
            if self.barn.commit(removal).await?.committed {
                return Ok(());
            }
        }
    }

    /// Drains a node, and removes it if it is idle. Returns the number of active runs.
    pub(crate) async fn release(&self, name: &str) -> Result<usize, Status> {
        self.barn.catch_up().await?;
        let (node, _) = self.registered_node(name)?;
        if !node.is_drained {
            // Check first, so that a server that cannot leave is not drained.
            self.check_removable(name, &node).await?;
            self.drain(name, true, name).await?;
        }
        let queue = active_runs(&self.barn)?;
        let is_here = |run| reserved(run).any(|(agent, _)| agent == name);
        let runs = queue
            .iter()
            .filter(|(run, _)| run.state() == State::Running && is_here(run))
            .count();
        if runs == 0 {
            self.remove_node(name, name).await?;
        }
        Ok(runs)
    }
}
