//! The services of the interface. [`crate::access`] has checked who calls before a service gets a call.

mod accounts;
mod agents;
mod approvals;
mod catalog;
mod cost;
mod deployments;
mod evidence;
mod jobs;
mod logins;
mod machines;
mod overrides;
mod pages;
mod people;
mod repositories;
mod runs;
mod schedules;
mod secrets;
mod tokens;
mod warnings;

pub(crate) use accounts::is_name;
pub(crate) use agents::AgentsService;
pub(crate) use deployments::{Applied, Origin, STALE};
pub(crate) use logins::LoginsService;
pub(crate) use machines::MachinesService;
pub(crate) use people::ClusterService;

use crate::access::Caller;
use runi_telemetry::TraceParent;
use tonic::{Request, Response, Status};

/// The header with which a caller repeats a request.
pub(crate) const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The header of W3C Trace Context. Runs join the trace of the request that starts them.
pub(crate) const TRACEPARENT: &str = "traceparent";

type Answer<T> = Result<Response<T>, Status>;

/// Empty if the request has no valid one.
fn traceparent<T>(request: &Request<T>) -> String {
    let parent = request
        .metadata()
        .get(TRACEPARENT)
        .and_then(|text| text.to_str().ok()?.parse::<TraceParent>().ok());
    parent.map(|parent| parent.to_string()).unwrap_or_default()
}

/// Who makes a call.
fn caller<T>(request: &Request<T>) -> Result<Caller, Status> {
    request
        .extensions()
        .get::<Caller>()
        .cloned()
        .ok_or_else(|| Status::unauthenticated("nobody has checked who calls"))
}
