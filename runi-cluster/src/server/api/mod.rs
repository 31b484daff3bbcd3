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
use runi_telemetry::TraceParent;
use tonic::{Request, Response, Status};

/// The header that makes a request safe to retry.
pub(crate) const IDEMPOTENCY_KEY: &str = "idempotency-key";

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

/// The authenticated caller of a request.
fn caller<T>(request: &Request<T>) -> Result<Caller, Status> {
    request
        .extensions()
        .get::<Caller>()
        .cloned()
        .ok_or_else(|| Status::unauthenticated("the request was not authenticated"))
}
