//! Forwards pages and actions to a cluster, with the user's own credentials.

use crate::cluster::{ClusterSession, idempotent};
use crate::error::{CommandError, Exit};
use http::{Response, StatusCode};
use runi_api::v1::{GetPageRequest, Run};
use runi_catalog::pages::{action_failed, notice};
use runi_catalog::web::{self, html};
use runi_catalog::{Action, ActionForm};

pub(super) fn page(cluster: &ClusterSession, request: &GetPageRequest) -> Response<String> {
    match cluster.call(async |client| client.get_page(request.clone()).await) {
        Ok(page) => web::page(page),
        Err(error) => html(
            StatusCode::BAD_GATEWAY,
            notice("The cluster is unavailable", &describe(error)),
        ),
    }
}

/// Performs the action of a form, and redirects to the page that shows its effect.
pub(super) fn submit(cluster: &ClusterSession, form: &ActionForm) -> Response<String> {
    match perform(cluster, &form.action) {
        Ok(started) => web::redirect(&form.next_page(&started)),
        Err(error) => {
            let status = match error.exit {
                Exit::Problems | Exit::Usage => StatusCode::BAD_REQUEST,
                _ => StatusCode::BAD_GATEWAY,
            };
            html(status, action_failed(&describe(error), form))
        }
    }
}

/// Returns the runs that the action has started.
fn perform(cluster: &ClusterSession, action: &Action) -> Result<Vec<Run>, CommandError> {
    match action {
        Action::Start(request) => {
            let request = idempotent(request.clone());
            return Ok(cluster
                .call(async |client| client.start_runs(request()).await)?
                .runs);
        }
        Action::Cancel(request) => {
            _ = cluster.call(async |client| client.cancel_run(request.clone()).await)?
        }
        Action::Pause(request) => {
            _ = cluster.call(async |client| client.pause_schedules(request.clone()).await)?
        }
        Action::Approve(request) => {
            _ = cluster.call(async |client| client.approve(request.clone()).await)?
        }
    }
    Ok(Vec::new())
}

fn describe(error: CommandError) -> String {
    let parts: Vec<String> = std::iter::once(error.message).chain(error.hints).collect();
    parts.join("; ")
}
