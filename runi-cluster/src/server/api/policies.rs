//! The deployment policies of environments.

use super::accounts::require_admin;
use super::deployments::require_any_role;
use super::warnings::ResponseWarnings;
use super::{RpcResult, caller};
use crate::auth::accounts::is_name;
use crate::auth::audit::{AuditReaders, record_for};
use crate::auth::herds::deployed_herds;
use crate::deploy::deployment::DEPLOYMENTS;
use crate::deploy::policy::{self, POLICIES, policy_key};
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
        gitops: request.gitops().into(),
        settings: request.settings,
        trusted_root: request.trusted_root,
        changed: now(),
        changed_by: caller.name.clone(),
    };
    policy::validate(&policy).map_err(invalid_argument)?;

    let action = format!(
        "set the policy of `{environment}` to the settings with the BLAKE3 hash {}; GitOps builds \
         are {}",
        blake3::hash(policy.settings.as_bytes()),
        policy.gitops().as_str_name().to_lowercase()
    );
    let transaction = Transaction::default().put(&policy_key(&environment), &policy);
    let readers = readers(cluster, &environment)?;
    let transaction = record_for(readers, transaction, &caller.name, action)?;
    cluster.barn.commit(transaction).await?;

    let mut warnings = ResponseWarnings::default();
    for deployment in DEPLOYMENTS.values(&cluster.barn)? {
        if slug(&deployment.environment) != environment {
            continue;
        }
        let violation = cluster.artifacts.violation(&deployment.artifact, &policy);
        warnings.extend(violation.await?.map(|_| {
            format!(
                "`{}` runs {}, which this policy rejects; it keeps running until another artifact \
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
    Ok(Response::new(api::ListPoliciesResponse {
        policies: POLICIES.values(&cluster.barn)?,
    }))
}

pub(super) async fn remove_policy(
    cluster: &Cluster,
    request: Request<api::RemovePolicyRequest>,
) -> RpcResult<Policy> {
    let caller = require_admin(cluster, &request, "remove policies").await?;
    let environment = slug(&request.into_inner().environment);
    let key = policy_key(&environment);

    cluster.barn.catch_up().await?;
    let policy = key
        .value(&cluster.barn)?
        .ok_or_else(|| Status::not_found(format!("`{environment}` has no policy")))?;

    let action = format!("removed the policy of `{environment}`");
    let removal = Transaction::default().remove(key);
    let readers = readers(cluster, &environment)?;
    let removal = record_for(readers, removal, &caller.name, action)?;
    cluster.barn.commit(removal).await?;
    Ok(Response::new(policy))
}
