//! The `Cluster` service. Each RPC delegates to the handler of the same name.

use super::{
    RpcResult, accounts, apply, approvals, catalog, cost, deployments, evidence, jobs, nodes,
    overrides, pages, plans, policies, repositories, runs, schedules, secrets, storage, tokens,
};
use crate::server::cluster::Cluster;
use runi_api::v1::{self as api, Run, cluster_server};
use tonic::{Request, async_trait};

pub(crate) struct ClusterService(pub(crate) Cluster);

#[async_trait]
impl cluster_server::Cluster for ClusterService {
    type ReadLogStream = runs::LogStream;
    type WatchRunsStream = runs::RunChangeStream;
    type BackupStream = nodes::BackupStream;

    async fn get_status(&self, request: Request<api::GetStatusRequest>) -> RpcResult<api::Status> {
        nodes::get_status(&self.0, request).await
    }

    async fn upload_artifact(
        &self,
        request: Request<api::UploadArtifactRequest>,
    ) -> RpcResult<api::Artifact> {
        deployments::upload_artifact(&self.0, request).await
    }

    async fn make_plan(&self, request: Request<api::MakePlanRequest>) -> RpcResult<api::Plan> {
        plans::make_plan(&self.0, request).await
    }

    async fn apply(&self, request: Request<api::ApplyRequest>) -> RpcResult<api::ApplyResponse> {
        apply::apply(&self.0, request).await
    }

    async fn list_releases(
        &self,
        request: Request<api::ListReleasesRequest>,
    ) -> RpcResult<api::ListReleasesResponse> {
        deployments::list_releases(&self.0, request).await
    }

    async fn set_policy(&self, request: Request<api::SetPolicyRequest>) -> RpcResult<api::Policy> {
        policies::set_policy(&self.0, request).await
    }

    async fn list_policies(
        &self,
        request: Request<api::ListPoliciesRequest>,
    ) -> RpcResult<api::ListPoliciesResponse> {
        policies::list_policies(&self.0, request).await
    }

    async fn remove_policy(
        &self,
        request: Request<api::RemovePolicyRequest>,
    ) -> RpcResult<api::Policy> {
        policies::remove_policy(&self.0, request).await
    }

    async fn add_repository(
        &self,
        request: Request<api::AddRepositoryRequest>,
    ) -> RpcResult<api::Repository> {
        repositories::add_repository(&self.0, request).await
    }

    async fn list_repositories(
        &self,
        request: Request<api::ListRepositoriesRequest>,
    ) -> RpcResult<api::ListRepositoriesResponse> {
        repositories::list_repositories(&self.0, request).await
    }

    async fn sync_repository(
        &self,
        request: Request<api::SyncRepositoryRequest>,
    ) -> RpcResult<api::Repository> {
        repositories::sync_repository(&self.0, request).await
    }

    async fn remove_repository(
        &self,
        request: Request<api::RemoveRepositoryRequest>,
    ) -> RpcResult<api::Repository> {
        repositories::remove_repository(&self.0, request).await
    }

    async fn list_proposals(
        &self,
        request: Request<api::ListProposalsRequest>,
    ) -> RpcResult<api::ListProposalsResponse> {
        approvals::list_proposals(&self.0, request).await
    }

    async fn approve(&self, request: Request<api::ApproveRequest>) -> RpcResult<api::Proposal> {
        approvals::approve(&self.0, request).await
    }

    async fn set_override(
        &self,
        request: Request<api::SetOverrideRequest>,
    ) -> RpcResult<api::Override> {
        overrides::set_override(&self.0, request).await
    }

    async fn list_overrides(
        &self,
        request: Request<api::ListOverridesRequest>,
    ) -> RpcResult<api::Overrides> {
        overrides::list_overrides(&self.0, request).await
    }

    async fn remove_override(
        &self,
        request: Request<api::RemoveOverrideRequest>,
    ) -> RpcResult<api::Override> {
        overrides::remove_override(&self.0, request).await
    }

    async fn collect_evidence(
        &self,
        request: Request<api::CollectEvidenceRequest>,
    ) -> RpcResult<api::Evidence> {
        evidence::collect_evidence(&self.0, request).await
    }

    async fn list_scenarios(
        &self,
        request: Request<api::ListScenariosRequest>,
    ) -> RpcResult<api::ListScenariosResponse> {
        deployments::list_scenarios(&self.0, request).await
    }

    async fn list_datasets(
        &self,
        request: Request<api::ListDatasetsRequest>,
    ) -> RpcResult<api::ListDatasetsResponse> {
        catalog::list_datasets(&self.0, request).await
    }

    async fn get_dataset(
        &self,
        request: Request<api::GetDatasetRequest>,
    ) -> RpcResult<api::DatasetDetails> {
        catalog::get_dataset(&self.0, request).await
    }

    async fn list_dataset_runs(
        &self,
        request: Request<api::ListDatasetRunsRequest>,
    ) -> RpcResult<api::ListDatasetRunsResponse> {
        catalog::list_dataset_runs(&self.0, request).await
    }

    async fn set_annotation(
        &self,
        request: Request<api::SetAnnotationRequest>,
    ) -> RpcResult<api::Annotation> {
        catalog::set_annotation(&self.0, request).await
    }

    async fn remove_annotation(
        &self,
        request: Request<api::RemoveAnnotationRequest>,
    ) -> RpcResult<api::Annotation> {
        catalog::remove_annotation(&self.0, request).await
    }

    async fn get_page(&self, request: Request<api::GetPageRequest>) -> RpcResult<api::Page> {
        pages::get_page(&self.0, request).await
    }

    async fn start_runs(
        &self,
        request: Request<api::StartRunsRequest>,
    ) -> RpcResult<api::StartRunsResponse> {
        runs::start_runs(&self.0, request).await
    }

    async fn start_job(&self, request: Request<api::StartJobRequest>) -> RpcResult<Run> {
        jobs::start_job(&self.0, request).await
    }

    async fn get_job(&self, request: Request<api::GetRunRequest>) -> RpcResult<api::JobStatus> {
        jobs::get_job(&self.0, request).await
    }

    async fn list_schedules(
        &self,
        request: Request<api::ListSchedulesRequest>,
    ) -> RpcResult<api::ListSchedulesResponse> {
        schedules::list_schedules(&self.0, request).await
    }

    async fn pause_schedules(
        &self,
        request: Request<api::PauseSchedulesRequest>,
    ) -> RpcResult<api::PauseSchedulesResponse> {
        schedules::pause_schedules(&self.0, request).await
    }

    async fn list_runs(
        &self,
        request: Request<api::ListRunsRequest>,
    ) -> RpcResult<api::ListRunsResponse> {
        runs::list_runs(&self.0, request).await
    }

    async fn watch_runs(
        &self,
        request: Request<api::WatchRunsRequest>,
    ) -> RpcResult<Self::WatchRunsStream> {
        runs::watch_runs(&self.0, request).await
    }

    async fn get_run(&self, request: Request<api::GetRunRequest>) -> RpcResult<Run> {
        runs::get_run(&self.0, request).await
    }

    async fn explain_run(
        &self,
        request: Request<api::ExplainRunRequest>,
    ) -> RpcResult<api::Explanation> {
        runs::explain_run(&self.0, request).await
    }

    async fn cancel_run(&self, request: Request<api::CancelRunRequest>) -> RpcResult<Run> {
        runs::cancel_run(&self.0, request).await
    }

    async fn read_log(
        &self,
        request: Request<api::ReadLogRequest>,
    ) -> RpcResult<Self::ReadLogStream> {
        runs::read_log(&self.0, request).await
    }

    async fn get_cost(&self, request: Request<api::GetCostRequest>) -> RpcResult<api::CostReport> {
        cost::get_cost(&self.0, request).await
    }

    async fn set_prices(&self, request: Request<api::SetPricesRequest>) -> RpcResult<api::Prices> {
        cost::set_prices(&self.0, request).await
    }

    async fn set_secret(&self, request: Request<api::SetSecretRequest>) -> RpcResult<api::Secret> {
        secrets::set_secret(&self.0, request).await
    }

    async fn rotate_secret(
        &self,
        request: Request<api::RotateSecretRequest>,
    ) -> RpcResult<api::Secret> {
        secrets::rotate_secret(&self.0, request).await
    }

    async fn restore_secret(
        &self,
        request: Request<api::RestoreSecretRequest>,
    ) -> RpcResult<api::Secret> {
        secrets::restore_secret(&self.0, request).await
    }

    async fn list_secrets(
        &self,
        request: Request<api::ListSecretsRequest>,
    ) -> RpcResult<api::ListSecretsResponse> {
        secrets::list_secrets(&self.0, request).await
    }

    async fn remove_secret(
        &self,
        request: Request<api::RemoveSecretRequest>,
    ) -> RpcResult<api::Secret> {
        secrets::remove_secret(&self.0, request).await
    }

    async fn check_access(
        &self,
        request: Request<api::CheckAccessRequest>,
    ) -> RpcResult<api::AccessDecision> {
        accounts::check_access(&self.0, request).await
    }

    async fn restore_access(
        &self,
        request: Request<api::RestoreAccessRequest>,
    ) -> RpcResult<api::RestoreAccessResponse> {
        accounts::restore_access(&self.0, request).await
    }

    async fn create_account(
        &self,
        request: Request<api::CreateAccountRequest>,
    ) -> RpcResult<api::NewAccount> {
        accounts::create_account(&self.0, request).await
    }

    async fn list_accounts(
        &self,
        request: Request<api::ListAccountsRequest>,
    ) -> RpcResult<api::ListAccountsResponse> {
        accounts::list_accounts(&self.0, request).await
    }

    async fn remove_account(
        &self,
        request: Request<api::RemoveAccountRequest>,
    ) -> RpcResult<api::Account> {
        accounts::remove_account(&self.0, request).await
    }

    async fn create_token(
        &self,
        request: Request<api::CreateTokenRequest>,
    ) -> RpcResult<api::NewToken> {
        tokens::create_token(&self.0, request).await
    }

    async fn list_tokens(
        &self,
        request: Request<api::ListTokensRequest>,
    ) -> RpcResult<api::ListTokensResponse> {
        tokens::list_tokens(&self.0, request).await
    }

    async fn revoke_token(
        &self,
        request: Request<api::RevokeTokenRequest>,
    ) -> RpcResult<api::Token> {
        tokens::revoke_token(&self.0, request).await
    }

    async fn trust_provider(
        &self,
        request: Request<api::TrustProviderRequest>,
    ) -> RpcResult<api::Provider> {
        accounts::trust_provider(&self.0, request).await
    }

    async fn remove_provider(
        &self,
        request: Request<api::RemoveProviderRequest>,
    ) -> RpcResult<api::Provider> {
        accounts::remove_provider(&self.0, request).await
    }

    async fn read_audit(
        &self,
        request: Request<api::ReadAuditRequest>,
    ) -> RpcResult<api::AuditReport> {
        accounts::read_audit(&self.0, request).await
    }

    async fn backup(&self, request: Request<api::BackupRequest>) -> RpcResult<Self::BackupStream> {
        nodes::backup(&self.0, request).await
    }

    async fn rotate_keys(&self, request: Request<api::RotateKeysRequest>) -> RpcResult<api::Keys> {
        nodes::rotate_keys(&self.0, request).await
    }

    async fn create_join_token(
        &self,
        request: Request<api::CreateJoinTokenRequest>,
    ) -> RpcResult<api::CreateJoinTokenResponse> {
        nodes::create_join_token(&self.0, request).await
    }

    async fn revoke_join_tokens(
        &self,
        request: Request<api::RevokeJoinTokensRequest>,
    ) -> RpcResult<api::RevokeJoinTokensResponse> {
        nodes::revoke_join_tokens(&self.0, request).await
    }

    async fn drain_node(
        &self,
        request: Request<api::DrainNodeRequest>,
    ) -> RpcResult<api::DrainNodeResponse> {
        nodes::drain_node(&self.0, request).await
    }

    async fn list_storage(
        &self,
        request: Request<api::ListStorageRequest>,
    ) -> RpcResult<api::ListStorageResponse> {
        storage::list_storage(&self.0, request).await
    }

    async fn forget_storage(
        &self,
        request: Request<api::ForgetStorageRequest>,
    ) -> RpcResult<api::ListStorageResponse> {
        storage::forget_storage(&self.0, request).await
    }

    async fn remove_node(
        &self,
        request: Request<api::RemoveNodeRequest>,
    ) -> RpcResult<api::RemoveNodeResponse> {
        nodes::remove_node(&self.0, request).await
    }
}
