//! The node registry, and the server side of joining a cluster.
//!
//! A server's join token is single-use, because it grants the CA key and the root key. An agent's
//! join token can be reused until it expires.

use crate::auth::audit::record;
use crate::auth::vault::{Vault, random};
use crate::store::table::{Key, Table, TableRow};
use crate::store::tls::{CertificateAuthority, NodeRole, PeerIdentity};
use crate::store::{Barn, BarnError, Transaction};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use runi_api::JoinToken;
use runi_api::v1::{Certificate, JoinRequest, JoinResponse, ServerKeys};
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
const NEXT_RAFT_ID: Key<u64> = Key::new("next-raft-id");

/// A registered node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct NodeRecord {
    /// The Raft id. `None` for agent-only nodes.
    pub raft_id: Option<u64>,
    pub serial: String,
    /// The key of the node's join token, and the hash of its join nonce.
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
    pub(super) ca: Arc<CertificateAuthority>,
    pub(super) vault: Arc<Vault>,
}

impl NodeRegistry {
    pub(crate) fn new(barn: Barn, ca: Arc<CertificateAuthority>, vault: Arc<Vault>) -> Self {
        Self { barn, ca, vault }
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
                ca_certificate: self.ca.certificate.clone(),
                secret,
            },
            key.into(),
        ))
    }

    pub(crate) async fn revoke_join_tokens(&self, by: &str) -> Result<(), BarnError> {
        self.barn.catch_up().await?;
        let join_tokens = JOIN_TOKENS.rows(&self.barn)?;
        let removal = join_tokens
            .into_iter()
            .fold(Transaction::default(), |removal, join_token| {
                removal.remove(join_token.key)
            });
        self.barn
            .commit(record(removal, by, "revoked all join tokens")?)
            .await
            .map(drop)
    }

    /// Accepts a node with a valid join token.
    pub(crate) async fn admit(&self, request: &JoinRequest) -> Result<JoinResponse, Status> {
        self.barn.catch_up().await?;
        let join_token_key = join_token_key(&request.secret);
        let found = join_token_key.get_leased(&self.barn)?;
        let (join_token, token_revision, _) = found.ok_or_else(|| {
            Status::permission_denied(
                "the join token has expired, or was revoked; create a new one with `runi cluster \
                 join-token`",
            )
        })?;
        check_join_request(request, &join_token)?;

        let key = NODES.key(&request.name);
        let existing = key.get(&self.barn)?.map(|(existing, _)| existing);
        let taken = || {
            let message = format!(
                "the cluster already has a node `{0}`; use `--name`, or first \
                 `runi cluster remove {0}`",
                request.name
            );
            Status::already_exists(message)
        };
        let is_raft_member = |existing: &NodeRecord| {
            existing
                .raft_id
                .is_some_and(|id| self.barn.servers().addresses.contains_key(&id))
        };

        let attempt = format!(
            "{join_token_key}/{}",
            blake3::hash(request.attempt.as_bytes())
        );
        let node = match existing {
            // This is a retry after a lost response.
            Some(existing)
                if existing.join_token == attempt
                    && !request.attempt.is_empty()
                    && !is_raft_member(&existing) =>
            {
                existing
            }
            Some(_) => return Err(taken()),
            None => {
                if let Some(other) = &join_token.used_by {
                    let message = format!(
                        "this token was already used by `{other}`; create one for each server \
                         with `runi cluster join-token`"
                    );
                    return Err(Status::permission_denied(message));
                }
                let raft_id = if join_token.only_agent {
                    None
                } else {
                    Some(self.next_raft_id().await?)
                };
                let serial = Uuid::new_v4().to_string();
                let node = NodeRecord {
                    raft_id,
                    serial,
                    join_token: attempt,
                    herds: join_token.herds.clone(),
                    is_drained: false,
                };
                let mut transaction = Transaction::default()
                    .require(&key, 0)
                    .try_put(&key, &node)?;
                if join_token.only_for.is_some() {
                    // The autoscaler may revoke the token concurrently.
                    transaction = transaction.require(&join_token_key, token_revision);
                }
                if raft_id.is_some() {
                    let used = JoinTokenRecord {
                        used_by: Some(request.name.clone()),
                        ..join_token
                    };
                    transaction = transaction
                        .require(&join_token_key, token_revision)
                        .try_put(&join_token_key, &used)?;
                }

                let transaction = record(transaction, &request.name, "joined the cluster")?;
                if !self.barn.commit(transaction).await?.committed {
                    return Err(taken());
                }
                node
            }
        };

        self.join_response(&request.name, node)
    }

    /// Issues the credentials of an admitted node.
    fn join_response(&self, name: &str, node: NodeRecord) -> Result<JoinResponse, Status> {
        let NodeRecord {
            raft_id, serial, ..
        } = node;
        let role = match raft_id {
            Some(_) => NodeRole::Server,
            None => NodeRole::Agent,
        };
        let certificate = self.ca.issue(name, &serial, role, &[])?.to_certificate();
        Ok(JoinResponse {
            serial,
            certificate: certificate.certificate,
            key: certificate.key,
            addresses: self.barn.servers().addresses.into_values().collect(),
            server: raft_id.map(|id| ServerKeys {
                id,
                ca_key: self.ca.key.clone(),
                secrets_key: self.vault.root_key().to_vec().into(),
            }),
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

    /// Whether a certificate belongs to a registered node.
    pub(crate) fn is_known(&self, owner: &PeerIdentity) -> bool {
        let Some(name) = &owner.node else {
            return false;
        };
        NODES.get(&self.barn, name).is_ok_and(|existing| {
            existing.is_some_and(|(existing, _)| existing.serial == owner.serial)
        })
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
        Ok(self
            .ca
            .issue(agent, &existing.serial, NodeRole::Agent, &[])?
            .to_certificate())
    }

    /// The names of the servers by id.
    pub(crate) fn server_names(&self) -> Result<BTreeMap<u64, String>, BarnError> {
        let nodes = NODES.rows(&self.barn)?;
        let named = nodes.iter().filter_map(|entry| {
            let id = entry.decode().ok()?.raft_id?;
            Some((id, entry.id().to_owned()))
        });
        Ok(named.collect())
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

    if slug(&request.name) != request.name || request.name.is_empty() {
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
