//! Removes a machine from the cluster: because an administrator says so, or because the machine leaves.

use crate::audit::record;
use crate::barn::Transaction;
use crate::cluster::Cluster;
use crate::machines::KnownMachine;
use crate::records::{MACHINES, json, queue};
use runi_api::v1::run::State;
use std::time::{Duration, Instant};
use tonic::Status;

/// How long the other members may take to answer. A new leader has not heard from all of them yet.
const ANSWER: Duration = Duration::from_secs(10);

impl Cluster {
    pub(crate) fn known_machine(&self, name: &str) -> Result<(KnownMachine, u64), Status> {
        json(&self.barn, &format!("{MACHINES}{name}"))?
            .ok_or_else(|| Status::not_found(format!("the cluster has no machine `{name}`")))
    }

    /// The id of a machine that stores the state, if the others can go on without it.
    async fn spare_member(
        &self,
        name: &str,
        machine: &KnownMachine,
    ) -> Result<Option<u64>, Status> {
        // A member that has joined but never started is not there yet.
        let Some(id) = machine
            .member
            .filter(|id| self.barn.members().addresses.contains_key(id))
        else {
            return Ok(None);
        };
        if self.barn.members().addresses.len() < 2 {
            return Err(Status::failed_precondition(
                "this is the only member, so the state of the cluster would be lost",
            ));
        }
        let start = Instant::now();
        // Nobody could take back a change to members that do not answer.
        while !self.barn.works_without(id).await? {
            self.barn.catch_up().await?;
            if start.elapsed() > ANSWER {
                let next = "first start or remove those that `runi cluster status` marks";
                return Err(Status::failed_precondition(format!(
                    "without `{name}`, too few members could store changes; {next}"
                )));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(Some(id))
    }

    /// Removes a machine, and a member from those that store the state.
    pub(crate) async fn remove_machine(&self, name: &str, by: &str) -> Result<(), Status> {
        self.barn.catch_up().await?;
        if let Some(id) = self
            .spare_member(name, &self.known_machine(name)?.0)
            .await?
        {
            // Once it is removed, it could not store the rest.
            if id == self.barn.members().own {
                self.barn.hand_over().await;
                return Err(Status::unavailable(
                    "another member has to become the leader first; try again",
                ));
            }
            self.barn.remove(id).await?;
        }
        let removal = Transaction::default().remove(format!("{MACHINES}{name}"));
        self.barn
            .commit(record(
                removal,
                by,
                format!("removed the machine `{name}`"),
            )?)
            .await?;
        self.agents.disconnect(name);
        Ok(())
    }

    /// Drains a machine, and removes it if its runs have ended. Returns how many have not.
    pub(crate) async fn release(&self, name: &str) -> Result<usize, Status> {
        self.barn.catch_up().await?;
        let (machine, _) = self.known_machine(name)?;
        if !machine.is_drained {
            // A machine that has to stay goes on with its work.
            self.spare_member(name, &machine).await?;
            self.drain(name, true, name).await?;
        }
        let queue = queue(&self.barn)?;
        let is_here = |run| crate::runs::reserved(run).any(|(agent, _)| agent == name);
        let runs = queue
            .iter()
            .filter(|(run, _)| run.state() == State::Running && is_here(run))
            .count();
        if runs == 0 {
            self.remove_machine(name, name).await?;
        }
        Ok(runs)
    }
}
