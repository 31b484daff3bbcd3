//! The service `Logins`: how people and programs log in. What their provider says about them is all that they need.

use super::Answer;
use super::accounts::check_signing_key;
use crate::cluster::Cluster;
use runi_api::v1::{
    ListProvidersRequest, ListProvidersResponse, LogInRequest, NewAccount, logins_server,
};
use tonic::{Request, Response};

pub(crate) struct LoginsService(pub(crate) Cluster);

#[tonic::async_trait]
impl logins_server::Logins for LoginsService {
    async fn list_providers(
        &self,
        _: Request<ListProvidersRequest>,
    ) -> Answer<ListProvidersResponse> {
        self.0.barn.catch_up().await?;
        Ok(Response::new(ListProvidersResponse {
            providers: self.0.providers()?,
        }))
    }

    async fn log_in(&self, request: Request<LogInRequest>) -> Answer<NewAccount> {
        let request = request.into_inner();
        check_signing_key(&request.signing_key)?;
        self.0.log_in(request).await.map(Response::new)
    }
}
