//! Administrator credentials for the operator of the bootstrap node. That node holds all keys
//! anyway, so this is also the recovery path after a lockout.

use super::{ClusterServer, STARTUP_TIMEOUT};
use crate::membership::error::NodeError;
use runi_api::v1::{CreateAccountRequest, RefreshRequest};
use runi_api::{Credentials, LoginsClient, secure_channel};
use runi_http::RetryPolicy;
use std::io;
use std::time::{Duration, Instant};
use tonic::Code;

/// The lifetime of bootstrap credentials.
const DAYS: u32 = 3650;
/// Retries a token check while the cluster is unavailable, until [`STARTUP_TIMEOUT`].
const TOKEN_CHECK_RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_secs(1));

impl ClusterServer {
    /// Issues administrator credentials and their refresh token. `signing_key` is a Base64 ECDSA P-256 public key that the
    /// cluster will trust for artifacts.
    ///
    /// # Errors
    /// When the state cannot be changed.
    pub async fn create_credentials(
        &self,
        name: &str,
        signing_key: String,
    ) -> Result<(Credentials, String), NodeError> {
        self.cluster.barn.wait_for_leader(STARTUP_TIMEOUT).await?;
        let identity = &self.cluster.identity;
        let address = self.local_address();
        let mut client = identity.agent_client(&address).map_err(io::Error::other)?;

        let request = CreateAccountRequest {
            name: name.to_owned(),
            groups: Vec::new(),
            admin: true,
            days: DAYS,
            signing_key,
        };
        let account = client.create_administrator(request).await?.into_inner();
        let credentials = Credentials {
            address,
            ca_certificate: identity.ca_certificate(),
            token: account.token,
        };
        Ok((credentials, account.refresh_token))
    }

    /// Whether the cluster rejects a refresh token as invalid. Returns `false` if it does not respond
    /// within a minute.
    pub async fn rejects_refresh_token(&self, token: &str) -> bool {
        let ca_certificate = self.cluster.identity.ca_certificate();
        let Ok(channel) = secure_channel(&self.local_address(), &ca_certificate) else {
            return false;
        };
        let mut client = LoginsClient::new(channel);
        let request = RefreshRequest {
            refresh_token: token.to_owned(),
        };

        let start = Instant::now();
        let mut backoff = TOKEN_CHECK_RETRY.backoff();
        while start.elapsed() < STARTUP_TIMEOUT {
            match client
                .refresh(request.clone())
                .await
                .map_err(|it| it.code())
            {
                Err(Code::Unavailable | Code::Unknown) => {
                    tokio::time::sleep(backoff.next_delay()).await
                }
                response => return response.is_err_and(|code| code == Code::Unauthenticated),
            }
        }
        false
    }
}
