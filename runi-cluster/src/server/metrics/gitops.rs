//! The state of each branch that the cluster follows, as metrics.

use crate::auth::caller::Caller;
use crate::deploy::git::REPOSITORIES;
use crate::server::cluster::Cluster;
use crate::store::BarnError;
use runi_api::v1::progress::State;
use runi_telemetry::ScenarioLabels;
use runi_telemetry::metrics::{Metric, Metrics};

const STATE: Metric = Metric(
    "runi_gitops_state",
    "Always 1. The label `state` says what has become of the newest commit of a branch.",
);
const POLL_AGE: Metric = Metric(
    "runi_gitops_poll_age_seconds",
    "The time since this leader last reached the repository of a branch.",
);

/// Adds the branches that deploy one of the `readable` scenarios. Administrators get all branches.
pub(super) fn add_metrics(
    cluster: &Cluster,
    caller: &Caller,
    readable: &[ScenarioLabels],
    metrics: &mut Metrics,
) -> Result<(), BarnError> {
    for repository in REPOSITORIES.values(&cluster.barn)? {
        let is_deployed = |it: &ScenarioLabels| {
            it.workspace == repository.workspace && it.environment == repository.environment
        };
        if !caller.is_admin && !readable.iter().any(is_deployed) {
            continue;
        }
        let own = [
            ("workspace", repository.workspace.as_str()),
            ("environment", &repository.environment),
            ("branch", &repository.branch),
        ];

        let progress = repository.progress.clone().unwrap_or_default();
        let state = match progress.state() {
            _ if !progress.unreachable.is_empty() => "unreachable".to_owned(),
            State::Unspecified => "pending".to_owned(),
            state => state.as_str_name().to_lowercase(),
        };
        metrics.add(STATE, &[&own[..], &[("state", &state)]].concat(), 1.0);

        let polled = cluster.live.last_poll(&repository.id);
        if let Some(polled) = polled.filter(|_| cluster.barn.is_leader()) {
            metrics.add(
                POLL_AGE,
                &own,
                polled.elapsed().unwrap_or_default().as_secs() as f64,
            );
        }
    }
    Ok(())
}
