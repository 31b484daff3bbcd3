//! The branches that the cluster follows. Only administrators choose them, because members connect to their addresses.

use super::deployments::or_default;
use super::people::ClusterService;
use super::{Answer, caller};
use crate::access::Caller;
use crate::accounts::Account;
use crate::audit::{Herds, record_for};
use crate::barn::Transaction;
use crate::deployment::Deployment;
use crate::drift::retired;
use crate::gitops::{self, check_settings, short};
use crate::records::{ACCOUNTS, HERDS, all_json, deployment_key, json, repository_key, secret_key};
use crate::roles::StoredHerd;
use prost::Message;
use runi_api::v1::{self as api, Progress, Repository};
use runi_lang::workspace::Permission;
use runi_model::name::slug;
use std::collections::BTreeSet;
use tonic::{Request, Response, Status};

/// How often the cluster looks at a branch unless somebody says otherwise, in seconds.
const EVERY: u32 = 60;
/// How many digits of a commit somebody has to name.
const DIGITS: usize = 12;

fn missing(workspace: &str, environment: &str) -> Status {
    Status::not_found(format!(
        "the cluster follows no branch for `{workspace}` in `{environment}`; `runi cluster gitops list` shows all"
    ))
}

fn readers(herds: BTreeSet<String>) -> Herds {
    herds.into_iter().map(|herd| (herd, None)).collect()
}

fn described(repository: &Repository) -> String {
    let Repository {
        workspace,
        environment,
        url,
        branch,
        ..
    } = repository;
    format!("`{branch}` of {url} for `{workspace}` in `{environment}`")
}

impl ClusterService {
    /// The herds that a commit can change at the moment. Before the first one, this is the herd with the name of the workspace.
    fn herds_of_workspace(&self, repository: &Repository) -> Result<BTreeSet<String>, Status> {
        let Repository {
            workspace,
            environment,
            ..
        } = repository;
        let stored = all_json::<StoredHerd>(&self.0.barn, HERDS)?;
        let is_own = |stored: &StoredHerd| {
            stored.workspace == *workspace && *stored != retired(workspace, &stored.herd.name)
        };
        let mut herds: BTreeSet<String> = stored
            .into_iter()
            .filter(is_own)
            .map(|stored| stored.herd.name)
            .collect();
        // Scenarios can be in a herd that no file declares.
        let deployment = json::<Deployment>(&self.0.barn, &deployment_key(workspace, environment))?;
        herds.extend(
            deployment
                .into_iter()
                .flat_map(|(deployment, _)| deployment.scenarios.into_values())
                .map(|deployed| deployed.herd),
        );
        Ok(if herds.is_empty() {
            BTreeSet::from([slug(workspace)])
        } else {
            herds
        })
    }

    /// What a caller may see of a repository. `None` without a role in a herd of its workspace.
    fn shown_repository(
        &self,
        mut repository: Repository,
        caller: &Caller,
    ) -> Result<Option<Repository>, Status> {
        let herds = self.herds_of_workspace(&repository)?;
        let readable = herds
            .iter()
            .filter(|herd| {
                self.can(caller, Permission::ReadRuns, herd)
                    .unwrap_or(false)
            })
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
            "only those with a role in all herds of the workspace see the reason"
                .clone_into(&mut progress.reason);
        }
        Ok((readable > 0).then_some(repository))
    }

    /// Refuses an account or a secret that the cluster cannot use.
    fn check_account_and_secret(&self, repository: &Repository) -> Result<(), Status> {
        let Repository {
            account: name,
            secret,
            ..
        } = repository;
        let next = "`runi cluster auth add gitops --out gitops.json` creates one for `--as gitops`";
        match json::<Account>(&self.0.barn, &format!("{ACCOUNTS}{name}"))? {
            None => {
                return Err(Status::not_found(format!(
                    "there is no account `{name}`; {next}"
                )));
            }
            // The cluster would never learn that the provider has blocked its owner.
            Some((account, _)) if !account.provider.is_empty() => {
                return Err(Status::failed_precondition(format!(
                    "commits cannot be applied with the account of a login; {next}"
                )));
            }
            Some(_) => {}
        }
        // The text is not repeated, because it may be the password itself.
        let (herd, name) = secret.split_once('/').unwrap_or_default();
        if !secret.is_empty() && self.0.barn.get(&secret_key(herd, name))?.is_none() {
            return Err(Status::not_found(
                "the cluster has no secret with this name; `runi cluster secret set HERD/NAME` stores one",
            ));
        }
        Ok(())
    }

    pub(super) async fn follow(
        &self,
        request: Request<api::AddRepositoryRequest>,
    ) -> Answer<Repository> {
        let caller = self.administrator(&request, "add repositories").await?;
        let wanted = request
            .into_inner()
            .repository
            .ok_or_else(|| Status::invalid_argument("`repository` is missing"))?;
        let repository = Repository {
            environment: or_default(wanted.environment),
            account: if wanted.account.is_empty() {
                caller.name.clone()
            } else {
                wanted.account
            },
            every: if wanted.every == 0 {
                EVERY
            } else {
                wanted.every
            },
            id: uuid::Uuid::new_v4().to_string(),
            requests: 1,
            force: String::new(),
            remove: String::new(),
            progress: Some(Progress::default()),
            ..wanted
        };
        check_settings(&repository).map_err(Status::invalid_argument)?;
        self.0.barn.catch_up().await?;
        self.check_account_and_secret(&repository)?;
        let key = repository_key(&repository.workspace, &repository.environment);
        let transaction = Transaction::default()
            .require(&key, 0)
            .put(&key, repository.encode_to_vec());
        let action = format!(
            "let the cluster follow {} as `{}`",
            described(&repository),
            repository.account
        );
        let herds = readers(self.herds_of_workspace(&repository)?);
        self.0
            .barn
            .commit(record_for(herds, transaction, &caller.name, action)?)
            .await?;
        // The same request may come twice.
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
        match gitops::stored(&self.0.barn, &key)? {
            Some((known, _)) if settings(&known) == settings(&repository) => {
                Ok(Response::new(known))
            }
            Some((known, _)) => Err(Status::already_exists(format!(
                "the cluster follows {}; use `runi cluster gitops remove` first",
                described(&known)
            ))),
            None => Err(Status::aborted(
                "somebody has removed it at the same time; try again",
            )),
        }
    }

    pub(super) async fn repositories(
        &self,
        request: Request<api::ListRepositoriesRequest>,
    ) -> Answer<api::ListRepositoriesResponse> {
        let caller = caller(&request)?;
        self.0.barn.catch_up().await?;
        let all = gitops::all(&self.0.barn)?;
        let shown = all
            .into_iter()
            .filter_map(|repository| self.shown_repository(repository, &caller).transpose());
        Ok(Response::new(api::ListRepositoriesResponse {
            repositories: shown.collect::<Result<_, _>>()?,
        }))
    }

    pub(super) async fn request_sync(
        &self,
        request: Request<api::SyncRepositoryRequest>,
    ) -> Answer<Repository> {
        let caller = caller(&request)?;
        let api::SyncRepositoryRequest {
            workspace,
            environment,
            force,
            remove,
        } = request.into_inner();
        let environment = or_default(environment);
        let (key, missing) = (repository_key(&workspace, &environment), || {
            missing(&workspace, &environment)
        });
        self.0.barn.catch_up().await?;
        loop {
            let (mut repository, revision) =
                gitops::stored(&self.0.barn, &key)?.ok_or_else(missing)?;
            self.shown_repository(repository.clone(), &caller)?
                .ok_or_else(missing)?;
            // A request also undoes a rollback. What lifts a guard can change the herds, too.
            let herds = self.herds_of_workspace(&repository)?;
            for herd in &herds {
                self.0
                    .require(&caller, Permission::ApplyScenarios, herd)
                    .await?;
                if !force.is_empty() || !remove.is_empty() {
                    self.0.require(&caller, Permission::ApplyHerd, herd).await?;
                }
            }
            let mut action = format!("asked to apply {}", described(&repository));
            let head = repository.progress.clone().unwrap_or_default().head;
            for (named, allowed, phrase) in [
                (&force, &mut repository.force, "rewrite"),
                (&remove, &mut repository.remove, "remove"),
            ] {
                if named.is_empty() {
                    continue;
                }
                if named.len() < DIGITS || !head.starts_with(named) {
                    let message = format!(
                        "the cluster has seen the commit `{}` last; name it with {DIGITS} digits or more",
                        short(&head)
                    );
                    return Err(Status::failed_precondition(message));
                }
                allowed.clone_from(&head);
                action.push_str(&format!(
                    ", and let the commit {head} {phrase} what was applied"
                ));
            }
            repository.requests += 1;
            let transaction = Transaction::default()
                .require(&key, revision)
                .put(&key, repository.encode_to_vec());
            let transaction = record_for(readers(herds), transaction, &caller.name, action)?;
            if self.0.barn.commit(transaction).await?.committed {
                return self
                    .shown_repository(repository, &caller)?
                    .map(Response::new)
                    .ok_or_else(missing);
            }
        }
    }

    pub(super) async fn unfollow(
        &self,
        request: Request<api::RemoveRepositoryRequest>,
    ) -> Answer<Repository> {
        let caller = self.administrator(&request, "remove repositories").await?;
        let api::RemoveRepositoryRequest {
            workspace,
            environment,
        } = request.into_inner();
        let environment = or_default(environment);
        let key = repository_key(&workspace, &environment);
        self.0.barn.catch_up().await?;
        loop {
            let (repository, revision) = gitops::stored(&self.0.barn, &key)?
                .ok_or_else(|| missing(&workspace, &environment))?;
            let (herds, action) = (
                self.herds_of_workspace(&repository)?,
                format!("stopped following {}", described(&repository)),
            );
            let removal = record_for(
                readers(herds),
                Transaction::default().require(&key, revision).remove(&key),
                &caller.name,
                action,
            );
            if self.0.barn.commit(removal?).await?.committed {
                return Ok(Response::new(repository));
            }
        }
    }
}
