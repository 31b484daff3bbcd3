//! Authenticates every request, by mTLS for nodes and by bearer token for users. The default is to
//! deny.
//!
//! | Endpoint | Credential |
//! |---|---|
//! | Raft transport | a server certificate |
//! | `Agents` | the certificate of a registered node |
//! | `Nodes` | a join token, which the handler checks |
//! | `Logins`, `/health`, `/openapi.json`, `/.well-known` | none |
//! | `/dashboard` | none; each page is an API call with the browser's token |
//! | everything else | a bearer token |

use super::cluster::Cluster;
use super::metrics;
use crate::auth::caller::Caller;
use crate::auth::run_tokens;
use crate::auth::tokens::token_hash;
use crate::store::tls::PeerIdentity;
use crate::store::{ADMIT, RAFT_PATH_PREFIX};
use http::HeaderMap;
use http::header::AUTHORIZATION;
use runi_api::leader_unavailable;
use tonic::{Code, Status};

/// The header that carries the original caller of a forwarded request. Only servers may set it.
pub(crate) const FORWARDED: &str = "runi-forwarded-for";

const AGENTS: &str = "/runi.v1.Agents/";
const NODES_SERVICE: &str = "/runi.v1.Nodes/";
const LOGINS: &str = "/runi.v1.Logins/";
/// The path prefixes that only the leader serves.
pub(crate) const LEADER_PATHS: [&str; 2] = ["/runi.v1.Cluster/", "/v1/"];
/// The paths of uploads.
pub(crate) const UPLOAD: [&str; 2] = ["/runi.v1.Cluster/UploadArtifact", "/v1/artifacts"];
const PUBLIC_PATHS: &[&str] = &[
    "/health",
    "/openapi.json",
    "/v1/login",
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
    owner: &PeerIdentity,
) -> Result<Caller, Status> {
    if path.starts_with(RAFT_PATH_PREFIX) {
        // A lagging server may not know its peers, so a server certificate must suffice. Only
        // admission also checks the registry.
        return match owner.is_server {
            true if path != ADMIT || cluster.membership.is_known(owner) => Ok(Caller::default()),
            true => Err(removed(cluster)),
            false => Err(Status::permission_denied(
                "only cluster servers can make this request",
            )),
        };
    }

    // A stale replica would accept revoked tokens and removed nodes. Its metrics describe only
    // itself.
    if cluster.barn.is_stale_replica() && path != metrics::PATH {
        return Err(leader_unavailable(
            "this server's disk is full, and it is not the leader; free some space, or use \
             another server",
        ));
    }

    if let Some(forwarded) = headers.get(FORWARDED).filter(|_| owner.is_server) {
        // Return `UNAVAILABLE`, so that the original caller does not conclude that it was removed.
        if !cluster.membership.is_known(owner) {
            return Err(leader_unavailable(
                "the request was forwarded by an unknown server; use another server",
            ));
        }
        let caller = Caller::from_header(forwarded)
            .ok_or_else(|| Status::invalid_argument("the forwarded request is malformed"))?;
        // The other server may not know yet that the token was revoked.
        return if caller.token.is_empty() {
            Ok(caller)
        } else {
            cluster.auth.authenticate(&caller.token)
        };
    }

    if path.starts_with(NODES_SERVICE) || path.starts_with(LOGINS) || PUBLIC_PATHS.contains(&path) {
        return Ok(Caller::default());
    }

    if path.starts_with(AGENTS) {
        return match owner
            .node
            .as_ref()
            .filter(|_| cluster.membership.is_known(owner))
        {
            Some(name) => Ok(Caller {
                name: name.clone(),
                agent: Some(name.clone()),
                ..Caller::default()
            }),
            None => Err(removed(cluster)),
        };
    }

    let token = headers
        .get(AUTHORIZATION)
        .and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    let token = token.ok_or_else(|| {
        Status::unauthenticated("missing token: send the header `Authorization: Bearer TOKEN`")
    })?;
    let token = token_hash(token);

    let is_forwarded =
        LEADER_PATHS.iter().any(|start| path.starts_with(start)) && !UPLOAD.contains(&path);
    match cluster.auth.authenticate(&token) {
        // The token may not have replicated yet. The leader checks it after forwarding.
        Err(rejection)
            if rejection.code() == Code::Unauthenticated
                && is_forwarded
                && !cluster.barn.is_leader() =>
        {
            Ok(Caller {
                token,
                ..Caller::default()
            })
        }
        decided => decided,
    }
}
