//! The `Logins` service. An OIDC ID token is the only credential.

use super::RpcResult;
use super::accounts::check_signing_key;
use crate::server::cluster::Cluster;
use runi_api::v1::{
    AccessToken, ListProvidersRequest, ListProvidersResponse, LogInRequest, NewAccount,
    RefreshRequest, logins_server,
};
use tonic::{Request, Response};

pub(crate) struct LoginsService(pub(crate) Cluster);

#[tonic::async_trait]
impl logins_server::Logins for LoginsService {
    async fn refresh(&self, request: Request<RefreshRequest>) -> RpcResult<AccessToken> {
        // A new leader may not know the token yet.
        self.0.barn.catch_up().await?;
        let token = &request.get_ref().refresh_token;
        self.0.auth.refresh(token).map(Response::new)
    }

    async fn list_providers(
        &self,
        _: Request<ListProvidersRequest>,
    ) -> RpcResult<ListProvidersResponse> {
        self.0.barn.catch_up().await?;
        Ok(Response::new(ListProvidersResponse {
            providers: self.0.auth.providers()?,
        }))
    }

    async fn log_in(&self, request: Request<LogInRequest>) -> RpcResult<NewAccount> {
        let request = request.into_inner();
        check_signing_key(&request.signing_key)?;
        self.0.auth.log_in(request).await.map(Response::new)
    }
}
