//! Decides who may call what. Everything that is not allowed here is refused.
//!
//! | Calls | Who |
//! |---|---|
//! | between members | machines whose certificate says that they are members |
//! | of `Agents` | machines whose certificate says that they have an agent, unless they were removed |
//! | of `Machines` | owners of an invitation, which the service itself checks |
//! | of `Logins`, `/health`, `/openapi.json`, `/.well-known` | everybody |
//! | of `/dashboard` | everybody; each page is a call with the token of the browser |
//! | all others | owners of a token |

use crate::barn::{ADMIT, PREFIX};
use crate::cluster::Cluster;
use crate::identity::Owner;
use crate::metrics;
use crate::run_tokens;
use crate::tokens::{Scope, token_key};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

/// Who makes a call.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Caller {
    pub name: String,
    /// The groups of its account.
    pub groups: Vec<String>,
    /// Whether it may do everything. Never with a narrow token.
    pub is_admin: bool,
    /// The key of its token in the state. Empty for machines.
    pub token: String,
    /// The limits of a narrow token.
    pub scope: Option<Scope>,
    /// Whether its account is that of an administrator, which needs no role in a herd.
    pub has_all_roles: bool,
    /// The name of the agent, if it is one.
    pub agent: Option<String>,
}

/// The header with which a member passes a call on. Only members may send it.
pub(crate) const FORWARDED: &str = "runi-forwarded-for";

const AGENTS: &str = "/runi.v1.Agents/";
const MACHINES_SERVICE: &str = "/runi.v1.Machines/";
const LOGINS: &str = "/runi.v1.Logins/";
/// How the paths begin that only the leader answers.
pub(crate) const FOR_LEADER: [&str; 2] = ["/runi.v1.Cluster/", "/v1/"];
/// The paths of uploads.
pub(crate) const UPLOAD: [&str; 2] = ["/runi.v1.Cluster/UploadArtifact", "/v1/artifacts"];
const FOR_ALL: &[&str] = &[
    "/health",
    "/openapi.json",
    "/v1/login",
    run_tokens::DISCOVERY,
    run_tokens::KEYS,
];

impl Caller {
    /// Whether it has a token that this member does not know. Such a call may only be passed on.
    pub(crate) fn is_unchecked(&self) -> bool {
        self.name.is_empty() && !self.token.is_empty()
    }

    pub(crate) fn to_header(&self) -> Option<HeaderValue> {
        HeaderValue::from_str(&STANDARD.encode(serde_json::to_vec(self).ok()?)).ok()
    }

    fn from_header(value: &HeaderValue) -> Option<Self> {
        serde_json::from_slice(&STANDARD.decode(value.as_bytes()).ok()?).ok()
    }
}

/// The answer to a machine that this member does not know. Only the leader knows all.
fn removed(cluster: &Cluster) -> Status {
    match cluster.barn.leads() {
        true => Status::permission_denied(
            "this machine was removed from the cluster; to join again, it needs a token and an empty directory",
        ),
        false => Status::unavailable("another member leads"),
    }
}

/// Returns the caller if the call is allowed.
pub(crate) fn check(
    cluster: &Cluster,
    path: &str,
    headers: &HeaderMap,
    owner: &Owner,
) -> Result<Caller, Status> {
    if path.starts_with(PREFIX) {
        // A member that was away does not know the others, so their certificates have to be enough. It knows enough to admit somebody.
        return match owner.is_member {
            true if path != ADMIT || cluster.is_known(owner) => Ok(Caller::default()),
            true => Err(removed(cluster)),
            false => Err(Status::permission_denied(
                "only members of the cluster can do this",
            )),
        };
    }
    // It gets no changes, so it would accept tokens and machines that were removed long ago. Its metrics tell only of itself.
    if cluster.barn.is_left_behind() && path != metrics::PATH {
        return Err(Status::unavailable(
            "the disk of this member is full, and it is not the leader; free some space, or call another one",
        ));
    }
    if let Some(forwarded) = headers.get(FORWARDED).filter(|_| owner.is_member) {
        // The caller must not take this for its own removal.
        if !cluster.is_known(owner) {
            return Err(Status::unavailable(
                "the leader does not know the member that has passed the call on; call another one",
            ));
        }
        let caller = Caller::from_header(forwarded)
            .ok_or_else(|| Status::invalid_argument("a member has passed on a damaged call"))?;
        // The other member may not know yet that the token was revoked.
        return if caller.token.is_empty() {
            Ok(caller)
        } else {
            cluster.owner(&caller.token)
        };
    }
    if path.starts_with(MACHINES_SERVICE) || path.starts_with(LOGINS) || FOR_ALL.contains(&path) {
        return Ok(Caller::default());
    }
    if path.starts_with(AGENTS) {
        return match owner.machine.as_ref().filter(|_| cluster.is_known(owner)) {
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
        Status::unauthenticated("a token is missing: send the header `Authorization: Bearer TOKEN`")
    })?;
    let token = token_key(token);
    let is_passed_on =
        FOR_LEADER.iter().any(|start| path.starts_with(start)) && !UPLOAD.contains(&path);
    match cluster.owner(&token) {
        // The leader may have created it a moment ago. It gets the call anyway, and decides.
        Err(refused)
            if refused.code() == Code::Unauthenticated && is_passed_on && !cluster.barn.leads() =>
        {
            Ok(Caller {
                token,
                ..Caller::default()
            })
        }
        decided => decided,
    }
}
