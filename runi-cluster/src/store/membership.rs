//! Adds servers to the Raft group, and removes them.
//!
//! Each change of the voters is one log entry: a single-server change, as in section 4.1 of
//! [Ongaro's dissertation](https://github.com/ongardie/dissertation). Joint consensus needs a second
//! entry. If a failover or a canceled request prevented it, every election would still need a
//! majority of the old voters, so three servers could not survive the loss of one.
//!
//! Each change is conditional on the configuration that it read. A removal first bars its server, so
//! a concurrent admission either sees that, or conflicts with the removal's log entry.

use super::{Barn, BarnError, QUORUM_TIMEOUT, Raft, RaftTypes, other, peers};
use openraft::alias::StoredMembershipOf;
use openraft::async_runtime::WatchReceiver;
use openraft::{BasicNode, ChangeMembers, EntryPayload, Membership, Precondition, RaftMetrics};
use runi_http::RetryPolicy;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tonic::Code;

type Configuration = StoredMembershipOf<RaftTypes>;

/// The servers that this server has begun to remove while it was the leader. The registry only
/// rejects them once their removal is complete.
#[derive(Clone, Default)]
pub(super) struct RemovedServers(Arc<Mutex<BTreeSet<u64>>>);

impl RemovedServers {
    fn ids(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Barn {
    /// Joins the Raft group as a voter, or updates this server's address.
    ///
    /// `known` holds server addresses to contact. The leader sends the whole state first, so this
    /// can be slow. A server that `has_started` before at this address needs no quorum.
    ///
    /// # Errors
    /// When this server was removed.
    pub(crate) async fn announce(
        &self,
        address: &str,
        known: &[String],
        has_started: bool,
    ) -> Result<(), BarnError> {
        let is_admitted = |configuration: &Configuration| {
            is_voter(configuration, self.id) && address_of(configuration, self.id) == Some(address)
        };
        let latest = latest_configuration(&self.raft);
        if has_started && is_admitted(&latest) {
            return Ok(());
        }

        let mut backoff = RetryPolicy::exponential(Duration::from_millis(100))
            .max_delay(Duration::from_secs(5))
            .backoff();
        let mut earlier = address_of(&latest, self.id).filter(|earlier| *earlier != address);

        // A new leader can discard a change that is not committed, or complete it.
        while !is_admitted(&committed_configuration(&self.raft))
            || !is_admitted(&latest_configuration(&self.raft))
        {
            let wait = backoff.next_delay();
            if let Some(earlier) = earlier.take_if(|_| wait > Duration::from_secs(3)) {
                tracing::warn!(
                    target: "runi::waiting",
                    "changing the address needs a quorum; start the other servers, or restart \
                     this one at `{earlier}`"
                );
            }

            self.request_admission(address, known).await?;
            tokio::time::sleep(wait).await;
        }
        Ok(())
    }

    /// Asks each server in turn, until one is the leader. Fails only if retrying is pointless.
    async fn request_admission(&self, address: &str, known: &[String]) -> Result<(), BarnError> {
        if self.is_leader()
            && let Err(error) = admit(&self.raft, &self.removed, self.id, address).await
        {
            tracing::debug!(%error, "the new address is not stored yet");
        }

        let members = self.servers().addresses.into_values();
        let others: BTreeSet<String> = members.chain(known.iter().cloned()).collect();
        for other in others.iter().filter(|other| *other != address) {
            match peers::request_admission(&self.network.identity, other, self.id, address).await {
                Ok(()) => break,
                Err(error) if error.code() == Code::PermissionDenied => {
                    return Err(BarnError::NotAdmitted(error));
                }
                Err(error) => tracing::debug!(%error, other, "this server is not admitted yet"),
            }
        }
        Ok(())
    }

    /// Removes a voter or a learner from the Raft group, or keeps a server from joining it. Its id
    /// must never be reused.
    ///
    /// # Errors
    ///
    /// When this server is not the leader.
    pub(crate) async fn remove(&self, id: u64) -> Result<(), BarnError> {
        self.check_disk_space()?;
        self.removed.ids().insert(id);

        change_configuration(&self.raft, |voters, nodes| {
            voters.remove(&id);
            nodes.remove(&id);
        })
        .await
    }
}

/// Adds a voter or updates its address. Only the leader can do this.
pub(super) async fn admit(
    raft: &Raft,
    removed: &RemovedServers,
    id: u64,
    address: &str,
) -> Result<(), BarnError> {
    let configuration = latest_configuration(raft);
    if removed.ids().contains(&id) {
        return Err(BarnError::unavailable("the server is being removed"));
    }

    if address_of(&configuration, id) != Some(address) {
        // This adds a learner if the server is new.
        let change = ChangeMembers::SetNodes(BTreeMap::from([(id, BasicNode::new(address))]));
        raft.change_membership_if(change, true, [is_in_effect(&configuration)])
            .await
            .map_err(BarnError::unavailable)?;
    }

    if is_voter(&configuration, id) {
        return Ok(());
    }
    wait_for_replication(raft, id).await?;

    // This fails if the learner was removed meanwhile, because a voter needs an address.
    change_configuration(raft, |voters, _| {
        voters.insert(id);
    })
    .await
}

/// Waits until a learner has the log up to its admission. As a voter, an unreachable one could cost
/// the quorum, and one that is still receiving a snapshot would stall all writes.
async fn wait_for_replication(raft: &Raft, learner: u64) -> Result<(), BarnError> {
    let has_admission = |metrics: &RaftMetrics<RaftTypes>| {
        let progress = metrics
            .replication
            .as_ref()
            .and_then(|all| all.get(&learner));
        progress.is_some_and(|stored| stored >= metrics.membership_config.log_id())
    };

    let wait = raft.wait(Some(QUORUM_TIMEOUT));
    let replicated = wait.metrics(has_admission, "the new server's log").await;
    replicated.map(drop).map_err(BarnError::unavailable)
}

/// Commits a configuration with at most one voter more or less. Fails after a concurrent change.
async fn change_configuration(
    raft: &Raft,
    change: impl FnOnce(&mut BTreeSet<u64>, &mut BTreeMap<u64, BasicNode>),
) -> Result<(), BarnError> {
    let current = latest_configuration(raft);
    let mut voters = current.membership().voter_ids().collect();
    let nodes = current.membership().nodes();
    let mut nodes = nodes.map(|(id, node)| (*id, node.clone())).collect();
    change(&mut voters, &mut nodes);

    let changed = Membership::new(vec![voters], nodes).map_err(other)?;
    raft.append_membership(changed, EntryPayload::Blank, [is_in_effect(&current)])
        .await
        .map(drop)
        .map_err(BarnError::unavailable)
}

fn is_in_effect(configuration: &Configuration) -> Precondition<RaftTypes> {
    Precondition::LastMembershipLogId {
        last_membership_log_id: *configuration.log_id(),
    }
}

/// The configuration in effect, which may not be committed yet.
fn latest_configuration(raft: &Raft) -> Arc<Configuration> {
    Arc::clone(&raft.metrics().borrow_watched().membership_config)
}

fn committed_configuration(raft: &Raft) -> Arc<Configuration> {
    Arc::clone(&raft.metrics().borrow_watched().committed_membership_config)
}

fn is_voter(configuration: &Configuration, id: u64) -> bool {
    let mut voters = configuration.membership().voter_ids();
    voters.any(|voter| voter == id)
}

fn address_of(configuration: &Configuration, id: u64) -> Option<&str> {
    let node = configuration.membership().get_node(&id)?;
    Some(&node.addr)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Transaction;
    use crate::store::tests::runtime;
    use crate::store::tls::tests::identity;
    use crate::store::tls::{CertificateAuthority, NodeRole};
    use futures::FutureExt;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use hyper_util::server::conn::auto;
    use hyper_util::service::TowerToHyperService;
    use tempfile::TempDir;
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;
    use tower::ServiceExt;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// A replica that serves Raft RPCs on a local port. Server 1 bootstraps the group.
    struct Server {
        barn: Barn,
        address: String,
        _directory: TempDir,
    }

    impl Server {
        async fn start(ca: &CertificateAuthority, id: u64) -> Self {
            let directory = tempfile::tempdir().unwrap();
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let identity = Arc::new(identity(ca, NodeRole::Server { hosts: &[] }));
            let acceptor = TlsAcceptor::from(Arc::new(identity.mutual_tls_config().unwrap()));

            let bootstrap = (id == 1).then_some(address.as_str());
            let barn = Barn::open(directory.path(), identity, id, bootstrap, false);
            let barn = barn.await.unwrap();
            if id == 1 {
                barn.wait_for_leader(TIMEOUT).await.unwrap();
                barn.catch_up().await.unwrap();
            }

            tokio::spawn(serve(listener, acceptor, barn.clone()));
            Self {
                barn,
                address,
                _directory: directory,
            }
        }
    }

    async fn serve(listener: TcpListener, acceptor: TlsAcceptor, barn: Barn) {
        while let Ok((stream, _)) = listener.accept().await {
            let handshake = acceptor.accept(stream);
            let service =
                barn.service()
                    .map_request(|request: http::Request<hyper::body::Incoming>| {
                        request.map(tonic::body::Body::new)
                    });

            tokio::spawn(async move {
                let stream = TokioIo::new(handshake.await.ok()?);
                let server = auto::Builder::new(TokioExecutor::new());
                let connection = server.serve_connection(stream, TowerToHyperService::new(service));
                connection.await.ok()
            });
        }
    }

    /// Commits a write on whichever server leads, and returns that server.
    async fn leader<'s>(servers: &[&'s Server]) -> &'s Server {
        let search = async {
            loop {
                for server in servers {
                    if server.barn.commit(Transaction::default()).await.is_ok() {
                        return *server;
                    }
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        let found = tokio::time::timeout(TIMEOUT, search).await;
        found.expect("a leader is elected")
    }

    #[test]
    fn three_servers_survive_a_failure_after_an_interrupted_admission() {
        runtime().block_on(async {
            let ca = CertificateAuthority::generate().unwrap();
            let one = Server::start(&ca, 1).await;
            let two = Server::start(&ca, 2).await;
            let three = Server::start(&ca, 3).await;
            let node = BasicNode::new(&three.address);
            one.barn.raft.add_learner(3, node, true).await.unwrap();
            let known = [one.address.clone()];
            let joined = two.barn.announce(&two.address, &known, false);
            joined.await.unwrap();

            // Each request is canceled as soon as it has proposed its first log entry.
            while !is_voter(&committed_configuration(&three.barn.raft), 3) {
                let leader = leader(&[&one, &two]).await;
                admit(&leader.barn.raft, &leader.barn.removed, 3, &three.address).now_or_never();
                tokio::time::sleep(Duration::from_millis(100)).await;
            }

            one.barn.close().await;
            leader(&[&two, &three]).await;
            two.barn.close().await;
            three.barn.close().await;
        });
    }

    #[test]
    fn a_server_that_is_removed_while_it_joins_stays_out() {
        runtime().block_on(async {
            let ca = CertificateAuthority::generate().unwrap();
            let one = Server::start(&ca, 1).await;
            let barn = &one.barn;

            // Each removal starts at a later point of the admission.
            for (id, delay) in (2..).zip([0, 1, 2, 4, 8, 16, 32]) {
                let joining = Server::start(&ca, id).await;
                let admission = || admit(&barn.raft, &barn.removed, id, &joining.address);
                let removal = async {
                    tokio::time::sleep(Duration::from_millis(delay)).await;
                    while barn.remove(id).await.is_err() {
                        tokio::time::sleep(Duration::from_millis(10)).await;
                    }
                };

                tokio::select! {
                    biased;
                    () = removal => {}
                    () = admission().then(|_| std::future::pending()) => {}
                }
                admission().await.unwrap_err();

                barn.commit(Transaction::default()).await.unwrap();
                assert_eq!(Vec::from_iter(barn.servers().addresses.into_keys()), [1]);
                joining.barn.close().await;
            }
            barn.close().await;
        });
    }

    #[test]
    fn a_voter_can_change_its_address() {
        runtime().block_on(async {
            let ca = CertificateAuthority::generate().unwrap();
            let server = Server::start(&ca, 1).await;
            let barn = &server.barn;

            admit(&barn.raft, &barn.removed, 1, "127.0.0.1:1")
                .await
                .unwrap();

            barn.commit(Transaction::default()).await.unwrap();
            assert_eq!(barn.servers().addresses[&1], "127.0.0.1:1");
            barn.close().await;
        });
    }

    #[test]
    fn an_unreachable_server_does_not_become_a_voter_and_can_be_removed() {
        runtime().block_on(async {
            let ca = CertificateAuthority::generate().unwrap();
            let server = Server::start(&ca, 1).await;
            let barn = &server.barn;
            admit(&barn.raft, &barn.removed, 2, "127.0.0.1:1")
                .await
                .unwrap_err();
            assert_eq!(barn.servers().addresses.len(), 2);

            barn.remove(2).await.unwrap();

            barn.commit(Transaction::default()).await.unwrap();
            assert_eq!(Vec::from_iter(barn.servers().addresses.into_keys()), [1]);
            barn.close().await;
        });
    }
}
