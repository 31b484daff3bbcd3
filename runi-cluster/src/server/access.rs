//! Authenticates every request, by mTLS for nodes and by bearer token for users. The default is to
//! deny.
//!
//! | Endpoint | Credential |
//! |---|---|
//! | Raft transport | the key of a server |
//! | `Agents` | the key of a registered node: in the handshake, or its proof in a forwarded call |
//! | `Nodes` | a join token, which the handler checks |
//! | `Logins`, health checks, `/oauth/token`, `/openapi.json`, `/.well-known` | none |
//! | `/dashboard` | none; each page is an API call with the browser's token |
//! | everything else | a bearer token |
//!
//! A server that forwards a call vouches for nothing: the leader checks the caller's own credential.

use super::cluster::Cluster;
use super::metrics;
use super::rest::oauth;
use crate::auth::caller::Caller;
use crate::auth::run_tokens;
use crate::store::tls::{NodeProof, Peer};
use crate::store::{ADMIT, RAFT_PATH_PREFIX};
use http::HeaderMap;
use http::header::AUTHORIZATION;
use runi_api::leader_unavailable;
use tonic::{Code, Status};

/// The header that marks a request which a server has forwarded to the leader.
pub(crate) const FORWARDED: &str = "runi-forwarded";

const AGENTS: &str = "/runi.v1.Agents/";
const NODES_SERVICE: &str = "/runi.v1.Nodes/";
const HEALTH: &str = "/grpc.health.v1.Health/";
const LOGINS: &str = "/runi.v1.Logins/";
/// The path prefixes that only the leader serves.
pub(crate) const LEADER_PATHS: [&str; 2] = ["/runi.v1.Cluster/", "/v1/"];
/// The paths of uploads.
pub(crate) const UPLOAD: [&str; 2] = ["/runi.v1.Cluster/UploadArtifact", "/v1/artifacts"];
const PUBLIC_PATHS: &[&str] = &[
    "/health",
    "/openapi.json",
    "/v1/login",
    "/v1/login/refresh",
    oauth::PATH,
    run_tokens::DISCOVERY,
    run_tokens::KEYS,
];

/// The error for an unknown node. Only the leader can be sure that it was removed.
fn removed(cluster: &Cluster) -> Status {
    match cluster.barn.is_leader() {
        true => Status::permission_denied(
            "this node was removed from the cluster; to rejoin, it needs a join token and an \
             empty directory",
        ),
        false => leader_unavailable("this server is not the leader"),
    }
}

/// Returns the caller if the call is allowed.
pub(crate) fn check(
    cluster: &Cluster,
    path: &str,
    headers: &HeaderMap,
    peer: Option<&Peer>,
) -> Result<Caller, Status> {
    if path.starts_with(RAFT_PATH_PREFIX) {
        return check_server(cluster, path, peer).map(|()| Caller::default());
    }

    // A stale replica would accept revoked tokens and removed nodes. Its metrics describe only
    // itself.
    let is_about_itself = [metrics::PATH, oauth::PATH].contains(&path) || path.starts_with(HEALTH);
    if cluster.barn.is_stale_replica() && !is_about_itself {
        return Err(leader_unavailable(
            "this server's disk is full, and it is not the leader; free some space, or use \
             another server",
        ));
    }

    let is_public_service = [NODES_SERVICE, LOGINS, HEALTH]
        .iter()
        .any(|it| path.starts_with(it));
    if is_public_service || PUBLIC_PATHS.contains(&path) {
        return Ok(Caller::default());
    }
    if path.starts_with(AGENTS) {
        let name = authenticate_node(cluster, headers, peer)?;
        return Ok(Caller {
            name: name.clone(),
            agent: Some(name),
            ..Caller::default()
        });
    }

    let token = bearer(headers).ok_or_else(|| {
        Status::unauthenticated("missing token: send the header `Authorization: Bearer TOKEN`")
    })?;
    let auth = &cluster.auth;
    let is_forwarded =
        LEADER_PATHS.iter().any(|start| path.starts_with(start)) && !UPLOAD.contains(&path);
    match auth
        .token_key(token)
        .and_then(|key| auth.authenticate(&key))
    {
        // The token or its key may not have replicated yet. The leader checks it after forwarding.
        Err(rejection)
            if rejection.code() == Code::Unauthenticated
                && is_forwarded
                && !cluster.barn.is_leader() =>
        {
            Ok(Caller {
                is_unchecked: true,
                ..Caller::default()
            })
        }
        decided => decided,
    }
}

fn bearer(headers: &HeaderMap) -> Option<&str> {
    headers
        .get(AUTHORIZATION)?
        .to_str()
        .ok()?
        .strip_prefix("Bearer ")
}

fn check_server(cluster: &Cluster, path: &str, peer: Option<&Peer>) -> Result<(), Status> {
    let denied = || Status::permission_denied("only cluster servers can make this request");
    let peer = peer.ok_or_else(denied)?;
    let membership = &cluster.membership;

    match path {
        ADMIT if !membership.is_registered_server(peer)? => Err(removed(cluster)),
        _ if !membership.is_raft_peer(peer)? => Err(denied()),
        _ => Ok(()),
    }
}

/// The name of the node that makes a call.
fn authenticate_node(
    cluster: &Cluster,
    headers: &HeaderMap,
    peer: Option<&Peer>,
) -> Result<String, Status> {
    let membership = &cluster.membership;
    let peer = peer.ok_or_else(|| removed(cluster))?;
    if !headers.contains_key(FORWARDED) {
        let node = membership.authenticate(peer)?;
        return node
            .map(|_| peer.name.clone())
            .ok_or_else(|| removed(cluster));
    }

    // A removed server must not replay the proofs that it has seen. `UNAVAILABLE` keeps the original
    // caller from concluding that it was removed itself.
    if !membership.is_registered_server(peer)? {
        return Err(leader_unavailable(
            "the request was forwarded by an unknown server; use another server",
        ));
    }
    match bearer(headers).and_then(NodeProof::parse) {
        Some(proof) if membership.verifies(&proof)? => Ok(proof.name.to_owned()),
        _ => Err(removed(cluster)),
    }
}
