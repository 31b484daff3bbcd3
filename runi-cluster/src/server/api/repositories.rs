//! GitOps repositories. Only administrators add them, because servers connect to their URLs.

use super::accounts::require_admin;
use super::deployments::{is_allowed, or_default};
use super::warnings::ResponseWarnings;
use super::{RpcResult, caller};
use crate::auth::accounts::ACCOUNTS;
use crate::auth::audit::{AuditReaders, record_for};
use crate::auth::caller::Caller;
use crate::deploy::deployment::{Deployment, deployment_key};
use crate::deploy::git::{REPOSITORIES, check_settings, repository_key};
use crate::deploy::herds::herds_of;
use crate::server::cluster::Cluster;
use crate::server::gitops::short;
use crate::store::Transaction;
use crate::store::keys::HerdId;
use crate::util::invalid_argument;
use runi_api::v1::{self as api, Progress, Repository};
use runi_lang::workspace::Permission;
use runi_model::name::slug;
use std::collections::BTreeSet;
use tonic::{Request, Response, Status};

/// The default polling interval.
const DEFAULT_POLL_SECONDS: u32 = 60;
/// The minimum length of an abbreviated commit id.
const MIN_COMMIT_DIGITS: usize = 12;

fn missing(workspace: &str, environment: &str) -> Status {
    Status::not_found(format!(
        "the cluster does not follow a branch for `{workspace}` in `{environment}`; see `runi \
         cluster gitops list`"
    ))
}

fn readers(herds: BTreeSet<HerdId>) -> AuditReaders {
    herds.into_iter().map(|herd| (herd, None)).collect()
}

fn describe_branch(repository: &Repository) -> String {
    let Repository {
        workspace,
        environment,
        url,
        branch,
        ..
    } = repository;
    format!("`{branch}` of {url} for `{workspace}` in `{environment}`")
}

/// The herds that a commit can currently change. Before the first deployment, this is the
/// workspace's default herd.
fn herds_of_workspace(
    cluster: &Cluster,
    repository: &Repository,
) -> Result<BTreeSet<HerdId>, Status> {
    let Repository {
        workspace,
        environment,
        ..
    } = repository;
    let mut herds = herds_of(&cluster.barn, workspace, environment)?;

    // Scenarios can be in a herd that no file declares.
    let deployment = deployment_key(workspace, environment).value(&cluster.barn)?;
    herds.extend(deployment.iter().flat_map(Deployment::herds));

    if herds.is_empty() {
        herds.insert(HerdId::new(&slug(workspace), environment));
    }
    Ok(herds)
}

/// What a caller may see of a repository. `None` without a role in a herd of its workspace.
fn visible_repository(
    cluster: &Cluster,
    mut repository: Repository,
    caller: &Caller,
) -> Result<Option<Repository>, Status> {
    let herds = herds_of_workspace(cluster, &repository)?;
    let readable = herds
        .iter()
        .filter(|herd| is_allowed(cluster, caller, Permission::ReadRuns, herd).unwrap_or(false))
        .count();
    if !caller.is_admin {
        repository.secret.clear();
    }
    // A reason can name the scenarios of any herd, and quote their files.
    if let Some(progress) = repository
        .progress
        .as_mut()
        .filter(|progress| readable < herds.len() && !progress.reason.is_empty())
    {
        "the reason is visible only to accounts with a role in all herds of the workspace"
            .clone_into(&mut progress.reason);
    }
    Ok((readable > 0).then_some(repository))
}

/// Rejects an account or a secret that the cluster cannot use.
fn check_account_and_secret(
    cluster: &Cluster,
    repository: &Repository,
) -> Result<ResponseWarnings, Status> {
    let Repository {
        account: name,
        secret,
        ..
    } = repository;
    let next = "`runi cluster auth add gitops --out gitops.json` creates one for `--as gitops`";
    let mut warnings = ResponseWarnings::default();
    match ACCOUNTS.get(&cluster.barn, name)? {
        None if name.is_empty() => {
            return Err(Status::invalid_argument(format!(
                "name the account whose roles apply to the commits; {next}"
            )));
        }
        None => {
            return Err(Status::not_found(format!(
                "there is no account `{name}`; {next}"
            )));
        }
        // The cluster would not learn if the provider blocked the user.
        Some((account, _)) if !account.provider.is_empty() => {
            return Err(Status::failed_precondition(format!(
                "commits cannot be applied as an account from an identity provider; {next}"
            )));
        }
        Some((account, _)) if account.is_admin => warnings.extend([format!(
            "`{name}` is an administrator, so anyone who can push to the branch can claim new \
             herds; {next}"
        )]),
        Some(_) => {}
    }

    // Do not echo the value, because it may be the password itself.
    let (herd, name) = secret.split_once('/').unwrap_or_default();
    let herd = HerdId::new(herd, &repository.environment);
    if !secret.is_empty() && cluster.secrets.value(&herd, name)?.is_none() {
        return Err(Status::not_found(format!(
            "the cluster has no secret with this name; create it with `runi cluster secret set \
             HERD/NAME --env {}`",
            herd.environment()
        )));
    }
    Ok(warnings)
}

pub(super) async fn add_repository(
    cluster: &Cluster,
    request: Request<api::AddRepositoryRequest>,
) -> RpcResult<Repository> {
    let caller = require_admin(cluster, &request, "add repositories").await?;
    let requested = request
        .into_inner()
        .repository
        .ok_or_else(|| Status::invalid_argument("`repository` is missing"))?;

    let repository = Repository {
        environment: or_default(requested.environment),
        every: if requested.every == 0 {
            DEFAULT_POLL_SECONDS
        } else {
            requested.every
        },
        id: uuid::Uuid::new_v4().to_string(),
        requests: 1,
        force: String::new(),
        remove: String::new(),
        progress: Some(Progress::default()),
        ..requested
    };

    check_settings(&repository).map_err(invalid_argument)?;
    cluster.barn.catch_up().await?;
    let warnings = check_account_and_secret(cluster, &repository)?;

    let key = repository_key(&repository.workspace, &repository.environment);
    let transaction = Transaction::default()
        .require(&key, 0)
        .put(&key, &repository);
    let action = format!(
        "started following {} as `{}`",
        describe_branch(&repository),
        repository.account
    );
    let herds = readers(herds_of_workspace(cluster, &repository)?);
    cluster
        .barn
        .commit(record_for(herds, transaction, &caller.name, action)?)
        .await?;

    // A retry of the same request succeeds.
    let settings = |one: &Repository| {
        (
            [
                &one.url,
                &one.branch,
                &one.directory,
                &one.secret,
                &one.account,
            ]
            .map(String::clone),
            one.every,
        )
    };
    match key.get(&cluster.barn)? {
        Some((existing, _)) if settings(&existing) == settings(&repository) => {
            Ok(warnings.attach_to(existing))
        }
        Some((existing, _)) => Err(Status::already_exists(format!(
            "the cluster already follows {}; use `runi cluster gitops remove` first",
            describe_branch(&existing)
        ))),
        None => Err(Status::aborted(
            "the repository was removed concurrently; try again",
        )),
    }
}

pub(super) async fn list_repositories(
    cluster: &Cluster,
    request: Request<api::ListRepositoriesRequest>,
) -> RpcResult<api::ListRepositoriesResponse> {
    let caller = caller(&request)?;
    cluster.barn.catch_up().await?;
    let all = REPOSITORIES.values(&cluster.barn)?;
    let visible = all
        .into_iter()
        .filter_map(|repository| visible_repository(cluster, repository, &caller).transpose());
    Ok(Response::new(api::ListRepositoriesResponse {
        repositories: visible.collect::<Result<_, _>>()?,
    }))
}

pub(super) async fn sync_repository(
    cluster: &Cluster,
    request: Request<api::SyncRepositoryRequest>,
) -> RpcResult<Repository> {
    let caller = caller(&request)?;
    let api::SyncRepositoryRequest {
        workspace,
        environment,
        force,
        remove,
    } = request.into_inner();
    let environment = or_default(environment);
    let key = repository_key(&workspace, &environment);
    let missing = || missing(&workspace, &environment);

    cluster.barn.catch_up().await?;
    loop {
        let (mut repository, revision) = key.get(&cluster.barn)?.ok_or_else(missing)?;
        visible_repository(cluster, repository.clone(), &caller)?.ok_or_else(missing)?;

        // A sync also undoes a rollback. `force` and `remove` can additionally change herds.
        let herds = herds_of_workspace(cluster, &repository)?;
        for herd in &herds {
            cluster
                .auth
                .require(&caller, Permission::ApplyScenarios, herd)
                .await?;
            if !force.is_empty() || !remove.is_empty() {
                cluster
                    .auth
                    .require(&caller, Permission::ApplyHerd, herd)
                    .await?;
            }
        }

        let mut action = format!("requested a sync of {}", describe_branch(&repository));
        let head = repository.progress.clone().unwrap_or_default().head;
        for (named, allowed, phrase) in [
            (&force, &mut repository.force, "rewrite"),
            (&remove, &mut repository.remove, "remove"),
        ] {
            if named.is_empty() {
                continue;
            }
            if named.len() < MIN_COMMIT_DIGITS || !head.starts_with(named) {
                let message = format!(
                    "the latest commit that the cluster has seen is `{}`; specify it with at \
                     least {MIN_COMMIT_DIGITS} digits",
                    short(&head)
                );
                return Err(Status::failed_precondition(message));
            }
            allowed.clone_from(&head);
            action.push_str(&format!(
                ", and allowed the commit {head} to {phrase} what was applied"
            ));
        }

        repository.requests += 1;
        let transaction = Transaction::default()
            .require(&key, revision)
            .put(&key, &repository);
        let transaction = record_for(readers(herds), transaction, &caller.name, action)?;
        if cluster.barn.commit(transaction).await?.committed {
            return visible_repository(cluster, repository, &caller)?
                .map(Response::new)
                .ok_or_else(missing);
        }
    }
}

pub(super) async fn remove_repository(
    cluster: &Cluster,
    request: Request<api::RemoveRepositoryRequest>,
) -> RpcResult<Repository> {
    let caller = require_admin(cluster, &request, "remove repositories").await?;
    let api::RemoveRepositoryRequest {
        workspace,
        environment,
    } = request.into_inner();
    let environment = or_default(environment);
    let key = repository_key(&workspace, &environment);

    cluster.barn.catch_up().await?;
    loop {
        let (repository, revision) = key
            .get(&cluster.barn)?
            .ok_or_else(|| missing(&workspace, &environment))?;

        let herds = herds_of_workspace(cluster, &repository)?;
        let action = format!("stopped following {}", describe_branch(&repository));
        let removal = record_for(
            readers(herds),
            Transaction::default().require(&key, revision).remove(&key),
            &caller.name,
            action,
        );
        if cluster.barn.commit(removal?).await?.committed {
            return Ok(Response::new(repository));
        }
    }
}
