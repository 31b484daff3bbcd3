//! The gRPC handlers, each named after its RPC. [`super::access`] has already authenticated the
//! caller; handlers enforce RBAC.

mod accounts;
mod agents;
pub(super) mod apply;
mod approvals;
mod catalog;
mod cost;
mod deployments;
mod evidence;
mod jobs;
mod join;
mod logins;
mod nodes;
mod overrides;
mod pages;
pub(super) mod plans;
mod policies;
mod repositories;
mod runs;
mod schedules;
mod secrets;
mod service;
mod storage;
mod tokens;
mod warnings;

pub(crate) use agents::AgentsService;

pub(crate) use join::NodesService;
pub(crate) use logins::LoginsService;
pub(crate) use service::ClusterService;

use crate::auth::caller::Caller;
use crate::server::cluster::Cluster;
use crate::store::idempotency::{IDEMPOTENCY_KEY, IdempotencyKey};
use runi_telemetry::TraceParent;
use tonic::{Request, Response, Status};
use zeroize::Zeroizing;

/// The W3C Trace Context header. Runs join the trace of the request that starts them.
pub(crate) const TRACEPARENT: &str = "traceparent";

type RpcResult<T> = Result<Response<T>, Status>;

/// The request's `traceparent` header. Empty if it is missing or invalid.
fn traceparent<T>(request: &Request<T>) -> String {
    let parent = request
        .metadata()
        .get(TRACEPARENT)
        .and_then(|text| text.to_str().ok()?.parse::<TraceParent>().ok());
    parent.map(|parent| parent.to_string()).unwrap_or_default()
}

/// The idempotency key of a request, if it has one.
fn idempotency_key<T: prost::Message>(
    cluster: &Cluster,
    request: &Request<T>,
    caller: &Caller,
) -> Result<Option<IdempotencyKey>, Status> {
    let header = request.metadata().get(IDEMPOTENCY_KEY);
    let Some(header) = header.filter(|header| !header.is_empty()) else {
        return Ok(None);
    };

    // A scoped token must not receive responses that were stored for a broader one.
    let scope = serde_json::to_string(&caller.scope).map_err(std::io::Error::from)?;
    let id = blake3::hash(format!("{}\n{scope}\n{header:?}", caller.name).as_bytes());

    // Requests of different types can have the same encoding. The hash is stored, and an unkeyed
    // one would expose a secret or a data subject to brute force.
    let type_name = std::any::type_name::<T>().as_bytes();
    let content = Zeroizing::new([type_name, &request.get_ref().encode_to_vec()].concat());
    let content = cluster.vault.keyring()?.request_hash(&content);
    Ok(Some(IdempotencyKey::new(&id.to_hex(), content)))
}

/// The authenticated caller of a request.
fn caller<T>(request: &Request<T>) -> Result<Caller, Status> {
    request
        .extensions()
        .get::<Caller>()
        .cloned()
        .ok_or_else(|| Status::unauthenticated("the request was not authenticated"))
}
