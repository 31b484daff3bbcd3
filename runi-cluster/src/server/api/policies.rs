//! The deployment policies of environments.

use super::accounts::require_admin;
use super::deployments::require_any_role;
use super::warnings::ResponseWarnings;
use super::{RpcResult, caller};
use crate::auth::accounts::is_name;
use crate::auth::audit::{AuditReaders, record_for};
use crate::auth::herds::deployed_herds;
use crate::deploy::deployment::DEPLOYMENTS;
use crate::deploy::policy::{self, POLICIES, policy_for, policy_key};
use crate::server::cluster::Cluster;
use crate::store::{BarnError, Transaction};
use crate::util::{invalid_argument, now};
use runi_api::v1::{self as api, Policy};
use runi_model::name::slug;
use tonic::{Request, Response, Status};

/// Every herd of an environment can audit its policy.
fn readers(cluster: &Cluster, environment: &str) -> Result<AuditReaders, BarnError> {
    let herds = deployed_herds(&cluster.barn)?.into_keys();
    Ok(herds
        .filter(|herd| herd.environment() == environment)
        .map(|herd| (herd, None))
        .collect())
}

pub(super) async fn set_policy(
    cluster: &Cluster,
    request: Request<api::SetPolicyRequest>,
) -> RpcResult<Policy> {
    let caller = require_admin(cluster, &request, "set policies").await?;
    let request = request.into_inner();
    let environment = slug(&request.environment);
    if !is_name(&environment) {
        return Err(Status::invalid_argument("`environment` is not a name"));
    }

    let policy = Policy {
        environment: environment.clone(),
        workspace: slug(&request.workspace),
        gitops: request.gitops().into(),
        settings: request.settings,
        trusted_root: request.trusted_root,
        changed: now(),
        changed_by: caller.name.clone(),
    };
    policy::validate(&policy).map_err(invalid_argument)?;

    let action = format!(
        "set {} to the settings with the BLAKE3 hash {}; GitOps builds are {}",
        describe(&environment, &policy.workspace),
        blake3::hash(policy.settings.as_bytes()),
        policy.gitops().as_str_name().to_lowercase()
    );
    let change = (policy.workspace.as_str(), Some(policy.clone()));
    replace(cluster, &environment, change, &caller.name, &action).await?;

    let mut warnings = ResponseWarnings::default();
    let mut deployments = DEPLOYMENTS.values(&cluster.barn)?;
    deployments.retain(|deployment| slug(&deployment.environment) == environment);
    if deployments.is_empty() && !request.environment_is_declared {
        warnings.extend([format!(
            "nothing is deployed in `{environment}` yet; check that the name is right"
        )]);
    }

    for deployment in deployments {
        let applied = policy_for(&cluster.barn, &environment, &deployment.workspace)?;
        let applied = applied.unwrap_or_default().0;
        let violation = cluster.artifacts.violation(&deployment.artifact, &applied);
        warnings.extend(violation.await?.map(|_| {
            format!(
                "`{}` runs {}, which is no longer trusted; it keeps running until another artifact \
                 is applied",
                deployment.workspace, deployment.artifact
            )
        }));
    }
    Ok(warnings.attach_to(policy))
}

/// Policies have only public keys, and whoever deploys needs to know them.
pub(super) async fn list_policies(
    cluster: &Cluster,
    request: Request<api::ListPoliciesRequest>,
) -> RpcResult<api::ListPoliciesResponse> {
    require_any_role(cluster, &caller(&request)?, "list policies").await?;
    cluster.barn.catch_up().await?;
    let stored = POLICIES.values(&cluster.barn)?.into_iter();
    Ok(Response::new(api::ListPoliciesResponse {
        policies: stored.flat_map(|it| it.policies).collect(),
    }))
}

pub(super) async fn remove_policy(
    cluster: &Cluster,
    request: Request<api::RemovePolicyRequest>,
) -> RpcResult<Policy> {
    let caller = require_admin(cluster, &request, "remove policies").await?;
    let request = request.into_inner();
    let (environment, workspace) = (slug(&request.environment), slug(&request.workspace));

    let action = format!("removed {}", describe(&environment, &workspace));
    let removed = replace(
        cluster,
        &environment,
        (&workspace, None),
        &caller.name,
        &action,
    )
    .await?;
    Ok(Response::new(removed.unwrap_or_default()))
}

fn describe(environment: &str, workspace: &str) -> String {
    match workspace {
        "" => format!("the policy of `{environment}`"),
        _ => format!("the policy of `{environment}` for `{workspace}`"),
    }
}

/// Sets or removes the policy for a workspace, and returns the earlier one.
async fn replace(
    cluster: &Cluster,
    environment: &str,
    (workspace, policy): (&str, Option<Policy>),
    by: &str,
    action: &str,
) -> Result<Option<Policy>, Status> {
    let key = policy_key(environment);
    loop {
        cluster.barn.catch_up().await?;
        let (mut stored, revision) = key.get(&cluster.barn)?.unwrap_or_default();
        let is_replaced = |it: &mut Policy| it.workspace == workspace;
        let earlier = stored.policies.extract_if(.., is_replaced).next();
        if earlier.is_none() && policy.is_none() {
            return Err(Status::not_found(format!(
                "{} does not exist; see `runi cluster policy show`",
                describe(environment, workspace)
            )));
        }
        stored.policies.extend(policy.clone());

        let unchanged = Transaction::default().require(&key, revision);
        let transaction = if stored.policies.is_empty() {
            unchanged.remove(&key)
        } else {
            unchanged.put(&key, &stored)
        };
        let transaction = record_for(readers(cluster, environment)?, transaction, by, action)?;
        if cluster.barn.commit(transaction).await?.committed {
            return Ok(earlier);
        }
    }
}
