//! The `Nodes` service, through which nodes join. The join token is the only credential.

use crate::server::cluster::Cluster;
use runi_api::v1::{JoinRequest, JoinResponse, nodes_server};
use tonic::{Request, Response, Status};

pub(crate) struct NodesService(pub(crate) Cluster);

#[tonic::async_trait]
impl nodes_server::Nodes for NodesService {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        self.0
            .membership
            .admit(&request.into_inner())
            .await
            .map(Response::new)
    }
}
