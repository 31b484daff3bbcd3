//! The service `Cluster`: what people and programs do. Each call checks what the caller may do.

use super::Answer;
use crate::cluster::Cluster;
use runi_api::v1::{self as api, Run, cluster_server};
use tonic::{Request, async_trait};

pub(crate) struct ClusterService(pub(crate) Cluster);

/// The calls are in the modules beside this one. Here, each gets its name.
macro_rules! calls {
    ($($name:ident: $request:ident -> $answer:ty = $function:ident;)*) => {
        #[async_trait]
        impl cluster_server::Cluster for ClusterService {
            type ReadLogStream = super::runs::Log;
            type WatchRunsStream = super::runs::Changes;
            type BackupStream = super::accounts::Parts;

            $(async fn $name(&self, request: Request<api::$request>) -> Answer<$answer> {
                self.$function(request).await
            })*
        }
    };
}

calls! {
    get_status: GetStatusRequest -> api::Status = show_status;
    upload_artifact: UploadArtifactRequest -> api::Artifact = store_artifact;
    make_plan: MakePlanRequest -> api::Plan = plan;
    apply: ApplyRequest -> api::ApplyResponse = apply_plan;
    list_releases: ListReleasesRequest -> api::ListReleasesResponse = releases;
    add_repository: AddRepositoryRequest -> api::Repository = follow;
    list_repositories: ListRepositoriesRequest -> api::ListRepositoriesResponse = repositories;
    sync_repository: SyncRepositoryRequest -> api::Repository = request_sync;
    remove_repository: RemoveRepositoryRequest -> api::Repository = unfollow;
    list_proposals: ListProposalsRequest -> api::ListProposalsResponse = proposals;
    approve: ApproveRequest -> api::Proposal = give_approval;
    set_override: SetOverrideRequest -> api::Override = store_override;
    list_overrides: ListOverridesRequest -> api::Overrides = overrides;
    remove_override: RemoveOverrideRequest -> api::Override = forget_override;
    collect_evidence: CollectEvidenceRequest -> api::Evidence = evidence;
    list_scenarios: ListScenariosRequest -> api::ListScenariosResponse = scenarios;
    list_datasets: ListDatasetsRequest -> api::ListDatasetsResponse = datasets;
    get_dataset: GetDatasetRequest -> api::DatasetDetails = dataset;
    list_dataset_runs: ListDatasetRunsRequest -> api::ListDatasetRunsResponse = dataset_runs;
    set_annotation: SetAnnotationRequest -> api::Annotation = annotate;
    remove_annotation: RemoveAnnotationRequest -> api::Annotation = forget_annotation;
    get_page: GetPageRequest -> api::Page = page;
    start_runs: StartRunsRequest -> api::StartRunsResponse = trigger;
    start_job: StartJobRequest -> Run = begin_job;
    get_job: GetRunRequest -> api::JobStatus = job;
    list_schedules: ListSchedulesRequest -> api::ListSchedulesResponse = schedules;
    pause_schedules: PauseSchedulesRequest -> api::PauseSchedulesResponse = pause;
    list_runs: ListRunsRequest -> api::ListRunsResponse = runs;
    watch_runs: WatchRunsRequest -> Self::WatchRunsStream = watch;
    get_run: GetRunRequest -> Run = show_run;
    explain_run: ExplainRunRequest -> api::Explanation = explain;
    cancel_run: CancelRunRequest -> Run = cancel;
    read_log: ReadLogRequest -> Self::ReadLogStream = log;
    get_cost: GetCostRequest -> api::CostReport = cost;
    set_prices: SetPricesRequest -> api::Prices = store_prices;
    set_secret: SetSecretRequest -> api::Secret = store_secret;
    rotate_secret: RotateSecretRequest -> api::Secret = replace_secret;
    list_secrets: ListSecretsRequest -> api::ListSecretsResponse = secrets;
    remove_secret: RemoveSecretRequest -> api::Secret = forget_secret;
    check_access: CheckAccessRequest -> api::AccessDecision = explain_access;
    create_account: CreateAccountRequest -> api::NewAccount = add_account;
    list_accounts: ListAccountsRequest -> api::ListAccountsResponse = accounts;
    remove_account: RemoveAccountRequest -> api::Account = forget_account;
    create_token: CreateTokenRequest -> api::NewToken = add_token;
    list_tokens: ListTokensRequest -> api::ListTokensResponse = tokens;
    revoke_token: RevokeTokenRequest -> api::Token = end_token;
    trust_provider: TrustProviderRequest -> api::Provider = add_provider;
    remove_provider: RemoveProviderRequest -> api::Provider = forget_provider;
    read_audit: ReadAuditRequest -> api::AuditReport = audit;
    backup: BackupRequest -> Self::BackupStream = copy_state;
    create_join_token: CreateJoinTokenRequest -> api::JoinToken = invite;
    revoke_join_tokens: RevokeJoinTokensRequest -> api::RevokeJoinTokensResponse = end_invitations;
    drain_machine: DrainMachineRequest -> api::DrainMachineResponse = drain;
    remove_machine: RemoveMachineRequest -> api::RemoveMachineResponse = forget_machine;
}
