//! Credentials for whoever runs the first member. This machine has all keys anyway, so it is also the way back in when they were revoked.

use crate::access::{Caller, FORWARDED};
use crate::accounts::Account;
use crate::barn::BarnError;
use crate::{START, Server, server};
use runi_api::v1::cluster_client::ClusterClient;
use runi_api::v1::{CreateAccountRequest, GetStatusRequest};
use runi_api::{Credentials, connect};
use std::time::{Duration, Instant};
use tonic::{Code, Request, Status};

/// How long such credentials are valid.
const DAYS: u32 = 3650;

impl Server {
    /// New credentials for an administrator. `signing_key` is a public key in Base64, whose signatures count from then on.
    ///
    /// # Errors
    /// When the state cannot be changed.
    pub async fn create_credentials(
        &self,
        name: &str,
        signing_key: String,
    ) -> Result<Credentials, BarnError> {
        self.cluster.barn.wait_for_leader(START).await?;
        let refused = |status: Status| BarnError::Refused(status.message().to_owned());
        let token = match server::leader(&self.cluster, false)
            .await
            .map_err(refused)?
        {
            Some(leader) => self
                .ask_for_token(&leader, name, signing_key)
                .await
                .map_err(refused)?,
            None => {
                let account = Account {
                    groups: Vec::new(),
                    is_admin: true,
                    provider: String::new(),
                    is_blocked: false,
                };
                self.cluster
                    .create_account(name, account, DAYS, signing_key, self.name())
                    .await?
                    .1
            }
        };
        Ok(self.credentials(token))
    }

    /// Whether the cluster says that a token is not valid. `false` if it does not answer within a minute.
    pub async fn refuses(&self, token: &str) -> bool {
        let Ok(mut client) = connect(&self.credentials(token.to_owned())) else {
            return false;
        };
        let start = Instant::now();
        while start.elapsed() < START {
            match client
                .get_status(GetStatusRequest {})
                .await
                .map_err(|status| status.code())
            {
                Err(Code::Unavailable | Code::Unknown) => {
                    tokio::time::sleep(Duration::from_secs(1)).await
                }
                answer => return answer.is_err_and(|code| code == Code::Unauthenticated),
            }
        }
        false
    }

    fn credentials(&self, token: String) -> Credentials {
        Credentials {
            address: self.local_address(),
            authority: self.cluster.identity.authority().to_owned(),
            token,
        }
    }

    async fn ask_for_token(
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
