//! The node registry, and the server side of joining a cluster.
//!
//! A server's join token is single-use, because it grants the keyring. An agent's
//! join token can be reused until it expires.

use crate::auth::audit::record;
use crate::auth::encryption::Recipients;
use crate::auth::keyring::random;
use crate::auth::vault::{KEYRING, Vault, write_keyring};
use crate::store::table::{Key, Table, TableRow};
use crate::store::tls::{NodeProof, NodePublicKey, NodeRole, Peer};
use crate::store::{Barn, BarnError, Transaction};
use crate::util::invalid_argument;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use runi_api::v1::{Certificate, JoinRequest, JoinResponse, ServerAdmission, Servers};
use runi_api::{JoinToken, leader_unavailable};
use runi_model::name::slug;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tonic::Status;
use uuid::Uuid;

pub(crate) const NODES: Table<str, NodeRecord> = Table::new("nodes/");
const JOIN_TOKENS: Table<str, JoinTokenRecord> = Table::new("join_tokens/");

/// How long a join token is valid.
const JOIN_TOKEN_TTL: Duration = Duration::from_secs(24 * 3600);

/// The next Raft id. Ids are never reused.
pub(crate) const NEXT_RAFT_ID: Key<u64> = Key::new("next-raft-id");

/// A registered node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct NodeRecord {
    /// The Raft id. `None` for agent-only nodes.
    pub raft_id: Option<u64>,
    /// The key that identifies the node.
    pub public_key: NodePublicKey,
    /// The age recipient to which the keyring is encrypted. Empty for agent-only nodes.
    pub recipient: String,
    /// The key of the node's join token.
    pub join_token: String,
    /// The herds whose scenarios it may run. Empty means all.
    pub herds: BTreeSet<String>,
    /// Whether the node accepts no new runs.
    #[serde(default)]
    pub is_drained: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct JoinTokenRecord {
    only_agent: bool,
    herds: BTreeSet<String>,
    /// The server that used the token. Server tokens are single-use, because they grant the
    /// cluster's keys.
    used_by: Option<String>,
    /// Restricts the token to one node name.
    #[serde(default)]
    only_for: Option<String>,
}

fn join_token_key(secret: &str) -> Key<JoinTokenRecord> {
    JOIN_TOKENS.key(&blake3::hash(secret.as_bytes()).to_hex())
}

/// The nodes that belong to the cluster, and the join tokens that admit new ones.
#[derive(Clone)]
pub(crate) struct NodeRegistry {
    pub(super) barn: Barn,
    pub(super) vault: Arc<Vault>,
}

impl NodeRegistry {
    pub(crate) fn new(barn: Barn, vault: Arc<Vault>) -> Self {
        Self { barn, vault }
    }

    /// Creates a join token.
    pub(crate) async fn create_join_token(
        &self,
        only_agent: bool,
        herds: BTreeSet<String>,
        by: &str,
    ) -> Result<JoinToken, BarnError> {
        let (transaction, join_token, _) = self.join_token(
            &JoinTokenRecord {
                only_agent,
                herds,
                used_by: None,
                only_for: None,
            },
            JOIN_TOKEN_TTL,
        )?;
        self.barn
            .commit(record(transaction, by, "created a join token")?)
            .await?;
        Ok(join_token)
    }

    /// Creates a join token for one named agent. Returns the transaction that stores it, the token,
    /// and its key.
    pub(crate) fn join_token_for(
        &self,
        name: &str,
        valid: Duration,
    ) -> Result<(Transaction, JoinToken, String), BarnError> {
        let stored = JoinTokenRecord {
            only_agent: true,
            herds: BTreeSet::new(),
            used_by: None,
            only_for: Some(name.to_owned()),
        };
        self.join_token(&stored, valid.min(JOIN_TOKEN_TTL))
    }

    fn join_token(
        &self,
        stored: &JoinTokenRecord,
        valid: Duration,
    ) -> Result<(Transaction, JoinToken, String), BarnError> {
        let secret = URL_SAFE_NO_PAD.encode(*random::<24>()?);
        let key = join_token_key(&secret);
        let lease = Uuid::new_v4().to_string();
        let transaction = Transaction::default().try_put(&key, stored)?.grant(
            &lease,
            SystemTime::now() + valid,
            [&key],
        );
        let addresses = self.barn.servers().addresses.into_values().collect();
        Ok((
            transaction,
            JoinToken {
                addresses,
                ca_certificate: self.vault.keyring()?.ca.certificate.clone(),
                secret,
            },
            key.into(),
        ))
    }

    /// Adds the revocation of all join tokens to a transaction.
    pub(super) fn without_join_tokens(
        &self,
        removal: Transaction,
    ) -> Result<Transaction, BarnError> {
        let join_tokens = JOIN_TOKENS.rows(&self.barn)?.into_iter();
        Ok(join_tokens.fold(removal, |removal, row| removal.remove(row.key)))
    }

    pub(crate) async fn revoke_join_tokens(&self, by: &str) -> Result<(), BarnError> {
        self.barn.catch_up().await?;
        let removal = self.without_join_tokens(Transaction::default())?;
        self.barn
            .commit(record(removal, by, "revoked all join tokens")?)
            .await
            .map(drop)
    }

    /// Accepts a node with a valid join token.
    pub(crate) async fn admit(&self, request: &JoinRequest) -> Result<JoinResponse, Status> {
        self.barn.catch_up().await?;
        let token_key = join_token_key(&request.secret);
        let found = token_key.get_leased(&self.barn)?;
        let (join_token, token_revision, _) = found.ok_or_else(|| {
            Status::permission_denied(
                "the join token has expired, or was revoked; create a new one with `runi cluster \
                 join-token`",
            )
        })?;
        check_join_request(request, &join_token)?;

        let name = &request.name;
        let mut node = NodeRecord {
            public_key: NodePublicKey::from_bytes(&request.public_key)
                .ok_or_else(|| Status::invalid_argument("`public_key` is not a P-256 point"))?,
            join_token: token_key.to_string(),
            herds: join_token.herds.clone(),
            ..NodeRecord::default()
        };
        match NODES.key(name).value(&self.barn)? {
            // This is a retry after a lost response, which is useless without the private key.
            Some(known)
                if (&known.public_key, &known.join_token)
                    == (&node.public_key, &node.join_token) =>
            {
                return self.join_response(name, &known);
            }
            // An agent with a new token needs the current CA, as after a restore.
            Some(known)
                if (&known.public_key, &known.herds) == (&node.public_key, &node.herds)
                    && known.raft_id.is_none()
                    && !request.server =>
            {
                let audit = record(Transaction::default(), name, "joined the cluster again")?;
                self.barn.commit(audit).await?;
                return self.join_response(name, &known);
            }
            Some(_) => {
                return Err(Status::already_exists(format!(
                    "the cluster already has a node `{name}`; use `--name`, or first `runi cluster \
                     remove {name}`"
                )));
            }
            None => {}
        }
        if let Some(other) = &join_token.used_by {
            return Err(Status::permission_denied(format!(
                "this token was already used by `{other}`; create one for each server with `runi \
                 cluster join-token`"
            )));
        }

        let mut transaction = Transaction::default()
            .require(NODES.key(name), 0)
            .require(&token_key, token_revision);
        if request.server {
            node.raft_id = Some(self.next_raft_id().await?);
            node.recipient.clone_from(&request.recipient);
            let used = JoinTokenRecord {
                used_by: Some(name.clone()),
                ..join_token
            };

            let (keyring, revision) = self.vault.keyring_with_revision()?;
            let mut servers = self.server_records()?;
            servers.insert(name.clone(), node.clone());
            transaction = write_keyring(transaction, &keyring, revision, &recipients(&servers)?)?
                .try_put(&token_key, &used)?;
        }

        let transaction = transaction.try_put(&NODES.key(name), &node)?;
        let transaction = record(transaction, name, "joined the cluster")?;
        if !self.barn.commit(transaction).await?.committed {
            return Err(leader_unavailable("the cluster has changed; try again"));
        }
        self.join_response(name, &node)
    }

    fn join_response(&self, name: &str, node: &NodeRecord) -> Result<JoinResponse, Status> {
        let keyring = KEYRING.row(&self.barn)?.map(|row| row.bytes);
        Ok(JoinResponse {
            certificate: Some(self.certify(name, node)?),
            addresses: self.barn.servers().addresses.into_values().collect(),
            server: node.raft_id.map(|id| ServerAdmission {
                id,
                keyring: keyring.unwrap_or_default().into(),
            }),
        })
    }

    /// Servers issue their own certificates, so this one only has to identify a node as a client.
    fn certify(&self, name: &str, node: &NodeRecord) -> Result<Certificate, BarnError> {
        let ca = &self.vault.keyring()?.ca;
        Ok(ca.issue(name, &node.public_key, NodeRole::Agent)?)
    }

    /// The registered servers, by name.
    pub(crate) fn server_records(&self) -> Result<BTreeMap<String, NodeRecord>, BarnError> {
        let mut servers = BTreeMap::new();
        for row in NODES.rows(&self.barn)? {
            let node = row.decode()?;
            if node.raft_id.is_some() {
                servers.insert(row.id().to_owned(), node);
            }
        }
        Ok(servers)
    }

    /// What agents need to reach the servers.
    pub(crate) fn servers(&self) -> Result<Servers, BarnError> {
        Ok(Servers {
            addresses: self.barn.servers().addresses.into_values().collect(),
            ca_certificate: self.vault.keyring()?.ca.certificate.clone(),
        })
    }

    /// The names of the drained nodes.
    pub(crate) fn drained(&self) -> Result<BTreeSet<String>, BarnError> {
        let nodes = NODES.rows(&self.barn)?;
        let is_drained =
            |entry: &&TableRow<NodeRecord>| entry.decode().is_ok_and(|node| node.is_drained);
        Ok(nodes
            .iter()
            .filter(is_drained)
            .map(|entry| entry.id().to_owned())
            .collect())
    }

    /// The names of all nodes.
    pub(crate) fn node_names(&self) -> Result<Vec<String>, BarnError> {
        Ok(NODES
            .rows(&self.barn)?
            .iter()
            .map(|entry| entry.id().to_owned())
            .collect())
    }

    /// The names of the servers whose disks are full.
    pub(crate) fn full_nodes(&self) -> Result<BTreeSet<String>, BarnError> {
        let full = self.barn.full_servers();
        if full.is_empty() {
            return Ok(BTreeSet::new());
        }
        Ok(self
            .server_names()?
            .into_iter()
            .filter(|(id, _)| full.contains(id))
            .map(|(_, name)| name)
            .collect())
    }

    /// Drains a node, or makes it schedulable again.
    pub(crate) async fn drain(&self, name: &str, is_drained: bool, by: &str) -> Result<(), Status> {
        let key = NODES.key(name);
        let (node, revision) = self.registered_node(name)?;
        let node = NodeRecord { is_drained, ..node };

        let action = format!(
            "{} `{name}`",
            if is_drained { "drained" } else { "undrained" }
        );
        let change = record(
            Transaction::default()
                .require(&key, revision)
                .try_put(&key, &node)?,
            by,
            action,
        )?;

        match self.barn.commit(change).await?.committed {
            true => Ok(()),
            false => Err(Status::aborted(format!(
                "`{name}` was modified concurrently; try again"
            ))),
        }
    }

    /// The registered node that has the name and the key of a peer.
    pub(crate) fn authenticate(&self, peer: &Peer) -> Result<Option<NodeRecord>, BarnError> {
        let node = NODES.key(&peer.name).value(&self.barn)?;
        Ok(node.filter(|node| node.public_key == peer.key))
    }

    pub(crate) fn is_registered_server(&self, peer: &Peer) -> Result<bool, BarnError> {
        let node = self.authenticate(peer)?;
        Ok(node.is_some_and(|node| node.raft_id.is_some()))
    }

    /// Whether a peer may take part in Raft.
    ///
    /// A lagging replica does not know the servers that have joined since, so a certificate from its
    /// current CA suffices. The transaction that removes a server also rotates the CA, so no replica
    /// that knows of a removal accepts that server's certificates.
    pub(crate) fn is_raft_peer(&self, peer: &Peer) -> Result<bool, BarnError> {
        Ok(self.is_registered_server(peer)?
            || peer.is_server_under(&self.vault.keyring()?.ca.certificate))
    }

    /// Whether a registered node has signed a proof.
    pub(crate) fn verifies(&self, proof: &NodeProof<'_>) -> Result<bool, BarnError> {
        let node = NODES.key(proof.name).value(&self.barn)?;
        Ok(node.is_some_and(|node| proof.is_signed_by(&node.public_key)))
    }

    /// The herds that an agent offers, restricted to those that its join token allowed.
    pub(crate) fn herds_of(
        &self,
        agent: &str,
        offered: Vec<String>,
    ) -> Result<Vec<String>, BarnError> {
        let existing = NODES.get(&self.barn, agent)?;
        let allowed = existing
            .map(|(existing, _)| existing.herds)
            .unwrap_or_default();
        let is_offered = |herd: &String| {
            offered
                .iter()
                .any(|offered| offered == herd || offered == "*")
        };
        Ok(if allowed.is_empty() {
            offered
        } else {
            allowed.into_iter().filter(is_offered).collect()
        })
    }

    /// Issues a new certificate for an agent.
    pub(crate) fn renew(&self, agent: &str) -> Result<Certificate, Status> {
        let existing = NODES.get(&self.barn, agent)?;
        let (existing, _) =
            existing.ok_or_else(|| Status::permission_denied("the node was removed"))?;
        Ok(self.certify(agent, &existing)?)
    }

    /// The names of the servers by id.
    pub(crate) fn server_names(&self) -> Result<BTreeMap<u64, String>, BarnError> {
        let servers = self.server_records()?.into_iter();
        Ok(servers
            .filter_map(|(name, node)| Some((node.raft_id?, name)))
            .collect())
    }

    pub(crate) async fn next_raft_id(&self) -> Result<u64, BarnError> {
        loop {
            // The first server has the id 1.
            let (next, revision) = NEXT_RAFT_ID.get(&self.barn)?.unwrap_or((2, 0));
            let transaction = Transaction::default()
                .require(NEXT_RAFT_ID, revision)
                .try_put(&NEXT_RAFT_ID, &(next + 1))?;
            if self.barn.commit(transaction).await?.committed {
                return Ok(next);
            }
        }
    }
}

/// The recipients of a keyring for these servers.
pub(crate) fn recipients(servers: &BTreeMap<String, NodeRecord>) -> Result<Recipients, Status> {
    Recipients::parse(servers.values().map(|node| &node.recipient)).map_err(invalid_argument)
}

/// Checks the role and the name of a joining node against its token.
fn check_join_request(request: &JoinRequest, join_token: &JoinTokenRecord) -> Result<(), Status> {
    if request.server == join_token.only_agent {
        let (made, command) = if request.server {
            ("agents", "cluster agent")
        } else {
            ("servers", "up")
        };
        let join = if request.server {
            "runi cluster join --agent"
        } else {
            "runi cluster join"
        };
        return Err(Status::invalid_argument(format!(
            "the token is for {made}; use `runi {command} --join` or `{join}`"
        )));
    }

    if slug(&request.name) != request.name || request.name.is_empty() || !request.name.is_ascii() {
        return Err(Status::invalid_argument(
            "a node name must consist of lowercase letters, digits and `-`",
        ));
    }

    if let Some(name) = join_token
        .only_for
        .as_ref()
        .filter(|name| **name != request.name)
    {
        return Err(Status::permission_denied(format!(
            "the token is only for the node `{name}`; use `--name {name}`"
        )));
    }
    Ok(())
}
