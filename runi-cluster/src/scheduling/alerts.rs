//! Sends failure alerts on behalf of runs that were killed or never started.

use super::run_manager::RunManager;
use crate::auth::herds::find_herd;
use crate::deploy::deployment::{FailureWebhooks, deployment_key};
use crate::store::BarnError;
use crate::store::keys::HerdId;
use runi_api::v1::Run;
use runi_api::v1::run::State;
use runi_lang::workspace::herd::NetworkPolicy;
use runi_model::ir::AlertEvent;
use runi_model::record::{AlertPayload, RunRecord, RunStatus};
use runi_telemetry::EndCause;
use url::Url;

impl RunManager {
    /// Sends failure webhooks in the background. Call it once per finished run. `attempt` is the
    /// end cause of the last attempt, if any.
    pub(crate) fn alert(&self, run: &Run, attempt: Option<EndCause>) -> Result<(), BarnError> {
        let has_reported = || {
            serde_json::from_str::<RunRecord>(&run.record)
                .is_ok_and(|record| record.status == RunStatus::Failed)
        };
        if run.state() != State::Failed
            || matches!(attempt, Some(EndCause::Error | EndCause::Check))
            || has_reported()
        {
            return Ok(());
        }

        let deployment = deployment_key(&run.workspace, &run.environment).get(&self.barn)?;
        let deployed =
            deployment.and_then(|(mut deployment, _)| deployment.scenarios.remove(&run.scenario));
        let Some(FailureWebhooks {
            scenario,
            mut addresses,
        }) = deployed
            .filter(|deployed| deployed.herd == run.herd)
            .and_then(|deployed| deployed.webhooks)
        else {
            return Ok(());
        };

        // Apply the herd's network policy, to prevent server-side request forgery.
        let network = find_herd(&self.barn, &HerdId::of(run))?
            .map(|herd| herd.isolation.network)
            .unwrap_or_default();
        addresses.retain(|address| allows(&network, address));

        let at = run.ended.unwrap_or_default().to_string();
        let messages = std::slice::from_ref(&run.reason);
        let alert = AlertPayload {
            run_id: &run.id,
            scenario: &scenario,
            environment: &run.environment,
            on: AlertEvent::Failure.as_str(),
            at: &at,
            messages,
        };
        let body = serde_json::to_string(&alert).unwrap_or_default();
        let id = run.id.clone();

        tokio::task::spawn_blocking(move || {
            for address in addresses {
                if let Err(error) = runi_http::post_webhook(&address, &body) {
                    tracing::warn!(run = id, %error, "cannot send an alert");
                }
            }
        });
        Ok(())
    }
}

fn allows(network: &NetworkPolicy, address: &str) -> bool {
    let Ok(url) = Url::parse(address) else {
        return false;
    };
    let wanted = url
        .host_str()
        .zip(url.port_or_known_default())
        .map(|(host, port)| format!("{host}:{port}"));
    // Reject URLs in which different parsers could find different hosts.
    let is_plain = !address.contains(['\\', '@']);
    match network {
        NetworkPolicy::Nothing => false,
        NetworkPolicy::Hosts(hosts) => {
            is_plain
                && wanted.is_some_and(|wanted| {
                    hosts.iter().any(|host| host.eq_ignore_ascii_case(&wanted))
                })
        }
        NetworkPolicy::Everything => true,
    }
}
