//! Administrator credentials for the operator of the bootstrap node. That node holds all keys
//! anyway, so this is also the recovery path after a lockout.

use super::access::FORWARDED;
use super::{ClusterServer, STARTUP_TIMEOUT, transport};
use crate::auth::accounts::AccountRecord;
use crate::auth::caller::Caller;
use crate::membership::error::NodeError;
use runi_api::v1::cluster_client::ClusterClient;
use runi_api::v1::{CreateAccountRequest, GetStatusRequest};
use runi_api::{Credentials, connect};
use runi_http::RetryPolicy;
use std::time::{Duration, Instant};
use tonic::{Code, Request, Status};

/// The lifetime of bootstrap credentials.
const DAYS: u32 = 3650;
/// Retries a token check while the cluster is unavailable, until [`STARTUP_TIMEOUT`].
const TOKEN_CHECK_RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_secs(1));

impl ClusterServer {
    /// Issues administrator credentials. `signing_key` is a Base64 ECDSA P-256 public key that the
    /// cluster will trust for artifacts.
    ///
    /// # Errors
    /// When the state cannot be changed.
    pub async fn create_credentials(
        &self,
        name: &str,
        signing_key: String,
    ) -> Result<Credentials, NodeError> {
        self.cluster.barn.wait_for_leader(STARTUP_TIMEOUT).await?;

        let token = match transport::leader(&self.cluster, false).await? {
            Some(leader) => self.request_token(&leader, name, signing_key).await?,
            None => {
                let account = AccountRecord {
                    groups: Vec::new(),
                    is_admin: true,
                    provider: String::new(),
                    is_blocked: false,
                };
                self.cluster
                    .auth
                    .create_account(name, account, DAYS, signing_key, self.name())
                    .await?
                    .1
            }
        };
        Ok(self.credentials(token))
    }

    /// Whether the cluster rejects a token as invalid. Returns `false` if it does not respond
    /// within a minute.
    pub async fn rejects_token(&self, token: &str) -> bool {
        let Ok(mut client) = connect(&self.credentials(token.to_owned())) else {
            return false;
        };

        let start = Instant::now();
        let mut backoff = TOKEN_CHECK_RETRY.backoff();
        while start.elapsed() < STARTUP_TIMEOUT {
            match client
                .get_status(GetStatusRequest {})
                .await
                .map_err(|status| status.code())
            {
                Err(Code::Unavailable | Code::Unknown) => {
                    tokio::time::sleep(backoff.next_delay()).await
                }
                response => return response.is_err_and(|code| code == Code::Unauthenticated),
            }
        }
        false
    }

    fn credentials(&self, token: String) -> Credentials {
        Credentials {
            address: self.local_address(),
            ca_certificate: self.cluster.identity.ca_certificate().to_owned(),
            token,
        }
    }

    async fn request_token(
        &self,
        leader: &str,
        name: &str,
        signing_key: String,
    ) -> Result<String, Status> {
        let caller = Caller {
            name: self.name().to_owned(),
            is_admin: true,
            ..Caller::default()
        };
        let account = CreateAccountRequest {
            name: name.to_owned(),
            groups: Vec::new(),
            admin: true,
            days: DAYS,
            signing_key,
        };

        let headers = caller
            .to_header()
            .map(|header| (http::HeaderName::from_static(FORWARDED), header))
            .into_iter()
            .collect();
        let request = Request::from_parts(
            tonic::metadata::MetadataMap::from_headers(headers),
            tonic::Extensions::new(),
            account,
        );

        Ok(
            ClusterClient::new(self.cluster.leader_channel(leader, &caller)?)
                .create_account(request)
                .await?
                .into_inner()
                .token,
        )
    }
}
