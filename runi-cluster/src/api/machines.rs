//! The service `Machines`: how machines join. The secret in the request is all that it needs.

use crate::cluster::Cluster;
use runi_api::v1::{JoinRequest, JoinResponse, machines_server};
use tonic::{Request, Response, Status};

pub(crate) struct MachinesService(pub(crate) Cluster);

#[tonic::async_trait]
impl machines_server::Machines for MachinesService {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        self.0
            .accept(&request.into_inner())
            .await
            .map(Response::new)
    }
}
