//! One sync of a branch: fetch, build, plan, apply.

use super::{BranchSyncer, short};
use crate::auth::caller::Caller;
use crate::deploy::artifacts::Upload;
use crate::deploy::deployment::{FetchedCommit, deployment_key};
use crate::deploy::git::{GitError, GitRemote, repository_key};
use crate::server::api::apply::{ApplyContext, ApplyOutcome, apply_as};
use crate::server::api::plans::make_plan;
use crate::store::Transaction;
use crate::store::keys::HerdId;
use crate::store::table::{Key, Protobuf};
use bytes::Bytes;
use runi_api::v1::action::Kind;
use runi_api::v1::progress::State;
use runi_api::v1::{Action, MakePlanRequest, Progress, Repository};
use std::path::Path;
use tonic::{Code, Request, Status};

/// The maximum length of a reason, in characters.
const MAX_REASON: usize = 4096;

fn set(progress: &mut Progress, state: State, reason: &str) {
    progress.set_state(state);
    progress.reason = reason
        .chars()
        .filter(|c| *c == '\n' || !c.is_control())
        .take(MAX_REASON)
        .collect();
}

/// The command that requests another sync.
fn sync_command(repository: &Repository) -> String {
    format!(
        "runi cluster gitops sync --workspace '{}' --env {}",
        repository.workspace, repository.environment
    )
}

fn diverge(repository: &Repository, progress: &mut Progress) {
    let reason = format!(
        "another version was applied; to replace it, push a commit or use `{}`",
        sync_command(repository)
    );
    set(progress, State::Diverged, &reason);
}

/// Whether a retry could succeed.
fn is_transient(error: &Status) -> bool {
    matches!(error.code(), Code::Unavailable | Code::Aborted)
}

impl BranchSyncer {
    /// Syncs one repository. An error is transient, and means that nothing was stored.
    pub(super) async fn sync(&self, key: &Key<Repository, Protobuf>) -> Result<(), Status> {
        let barn = &self.cluster.barn;
        barn.catch_up().await?;
        let Some((repository, _)) = key.get(barn)? else {
            return Ok(());
        };
        let mut progress = repository.progress.clone().unwrap_or_default();
        match self.advance(&repository, &mut progress).await {
            Ok(()) => {}
            Err(error) if is_transient(&error) => return Err(error),
            Err(error) => set(&mut progress, State::Failed, error.message()),
        }
        if progress.unreachable.is_empty() {
            self.cluster.live.record_poll(&repository.id);
        }

        // Most syncs find nothing new, and an applied plan stores its own progress.
        while repository.progress.as_ref() != Some(&progress)
            && let Some(transaction) = self.report(&repository, &progress)?
            && !barn.commit(transaction).await?.committed
        {}
        Ok(())
    }

    /// Builds the transaction that stores progress. `None` if the repository was removed or its
    /// progress changed concurrently.
    fn report(
        &self,
        read: &Repository,
        progress: &Progress,
    ) -> Result<Option<Transaction>, Status> {
        let key = repository_key(&read.workspace, &read.environment);
        let found = key.get(&self.cluster.barn)?;
        let Some((mut now, revision)) =
            found.filter(|(now, _)| now.id == read.id && now.progress == read.progress)
        else {
            return Ok(None);
        };

        // Consent is single-use: if the branch returns to this commit, it must be confirmed again.
        for allowed in [&mut now.force, &mut now.remove] {
            if *allowed != progress.head || progress.state() == State::Applied {
                allowed.clear();
            }
        }

        now.progress = Some(progress.clone());
        Ok(Some(
            Transaction::default()
                .require(&key, revision)
                .put(&key, &now),
        ))
    }

    async fn advance(
        &self,
        repository: &Repository,
        progress: &mut Progress,
    ) -> Result<(), Status> {
        let cluster = &self.cluster;
        let is_requested =
            std::mem::replace(&mut progress.answered, repository.requests) < repository.requests;

        let directory = cluster.artifacts.sandbox.input_directory()?;
        let secret = repository
            .secret
            .split_once('/')
            .map(|(herd, name)| (HerdId::new(herd, &repository.environment), name))
            .map(|(herd, name)| cluster.secrets.value(&herd, name))
            .transpose()?;
        let remote = GitRemote::new(
            repository,
            directory.path(),
            secret.iter().flatten().next().map(|value| value.as_slice()),
        );

        let head = match secret {
            Some(None) => Err(GitError::SecretRemoved),
            _ => remote.head().await,
        };
        let Some(head) = record_reachability(head, progress) else {
            return Ok(());
        };

        let running = self.running(repository)?;
        if head == progress.head && !is_requested && progress.state() != State::Waiting {
            // A rollback must last until the branch is fixed.
            if progress.state() == State::Applied && running != progress.deployed {
                diverge(repository, progress);
            }
            return Ok(());
        }

        if head != progress.head
            || running != progress.deployed
            || cluster.artifacts.find(&progress.artifact)?.is_none()
        {
            let fetched = remote.fetch().await;
            // Remember the commit, or every sync would download it again.
            if let Err(error @ GitError::TooLarge) = &fetched {
                (progress.head, progress.artifact) = (head, String::new());
                return Err(Status::failed_precondition(error.to_string()));
            }
            let Some(head) = record_reachability(fetched, progress) else {
                return Ok(());
            };

            (progress.head, progress.artifact, progress.deployed) =
                (head.clone(), String::new(), running);
            let follows =
                !progress.applied.is_empty() && remote.contains(&head, &progress.applied).await;
            if !follows && !progress.applied.is_empty() && repository.force != head {
                let applied = short(&progress.applied);
                let next = format!("{} --force {}", sync_command(repository), short(&head));
                let reason = format!(
                    "the branch no longer contains the applied commit {applied}; if this is \
                     intended, use `{next}`"
                );
                set(progress, State::Rewritten, &reason);
                return Ok(());
            }

            // After a rollback, the commits up to `applied` are new again.
            let since = cluster
                .artifacts
                .find(&progress.deployed)?
                .map(|stored| stored.commit)
                .unwrap_or_default();
            progress.authors = remote
                .authors(&head, &since)
                .await
                .map_err(|error| Status::internal(error.to_string()))?;
            match self.build(repository, progress, directory.path()).await {
                Ok(artifact) => progress.artifact = artifact,
                Err(error) => return self.interrupted(repository, progress, error),
            }
        }

        self.apply(repository, progress)
            .await
            .or_else(|error| self.interrupted(repository, progress, error))
    }

    /// Propagates an error, unless there was a concurrent rollback, which a retry would undo.
    fn interrupted(
        &self,
        repository: &Repository,
        progress: &mut Progress,
        error: Status,
    ) -> Result<(), Status> {
        if !is_transient(&error) || self.running(repository)? == progress.deployed {
            return Err(error);
        }
        diverge(repository, progress);
        Ok(())
    }

    /// The digest of the deployed artifact, or an empty string.
    fn running(&self, repository: &Repository) -> Result<String, Status> {
        let key = deployment_key(&repository.workspace, &repository.environment);
        Ok(key
            .get(&self.cluster.barn)?
            .map(|(deployment, _)| deployment.artifact)
            .unwrap_or_default())
    }

    /// The repository's account, with its current permissions.
    fn account(&self, repository: &Repository) -> Result<Caller, Status> {
        let message = format!(
            "the account `{}` was removed; add the repository again with `--as ACCOUNT`",
            repository.account
        );
        self.cluster
            .auth
            .caller(&repository.account)?
            .ok_or_else(|| Status::permission_denied(message))
    }

    /// Builds, tests and stores the artifact of the newest commit, and returns its digest.
    async fn build(
        &self,
        repository: &Repository,
        progress: &Progress,
        directory: &Path,
    ) -> Result<String, Status> {
        let Repository {
            url,
            workspace,
            environment,
            ..
        } = repository;

        let account = self.account(repository)?;
        let mut arguments = vec![
            "cluster".to_owned(),
            "gitops".to_owned(),
            "build".to_owned(),
            progress.head.clone(),
            format!("--url={url}"),
        ];
        arguments.extend([
            format!("--path={}", repository.directory),
            format!("--workspace={workspace}"),
            format!("--env={environment}"),
        ]);

        for (name, digest) in [
            ("running", &progress.deployed),
            ("accepted", &progress.accepted),
        ] {
            if let Some(archive) = self.cluster.artifacts.archive(digest)? {
                tokio::fs::write(directory.join(format!("{name}.tar")), archive).await?;
                arguments.push(format!("--{name}={name}.tar"));
            }
        }

        let artifacts = &self.cluster.artifacts;
        let output = {
            let _serialized = self.build_lock.lock().await;
            Bytes::from(artifacts.sandbox.run(directory, arguments).await?)
        };

        // The first line is the slice's ephemeral public key, which is trusted only for this
        // artifact.
        let end = output
            .iter()
            .position(|byte| *byte == b'\n')
            .ok_or_else(|| Status::internal("the build produced no artifact"))?;
        let key = String::from_utf8_lossy(&output.slice(..end)).into_owned();
        let upload = Upload {
            archive: output.slice(end + 1..),
            environment,
            caller: &account,
            builder: Some(key),
        };
        Ok(artifacts.store(upload).await?.digest)
    }

    async fn apply(&self, repository: &Repository, progress: &mut Progress) -> Result<(), Status> {
        let account = self.account(repository)?;
        // Keep drift, or every sync would rerun a failing scenario.
        let (artifact, environment) = (progress.artifact.clone(), repository.environment.clone());
        let mut request = Request::new(MakePlanRequest {
            artifact,
            environment,
            keep_drift: true,
            rollback: false,
        });
        request.extensions_mut().insert(account.clone());
        let plan = make_plan(&self.cluster, request).await?.into_inner();

        // The slice checked this too, but it has run untrusted tests.
        if plan.workspace != repository.workspace {
            return Err(Status::permission_denied(format!(
                "the artifact does not belong to `{}`",
                repository.workspace
            )));
        }

        // Preserve a rollback that happened during the build: the slice compared the commit with a
        // different version.
        let running = self.running(repository)?;
        if running != progress.deployed && !plan.actions.is_empty() {
            diverge(repository, progress);
            return Ok(());
        }

        let name = |action: &Action| {
            if action.scenario.is_empty() {
                format!("the herd `{}`", action.herd)
            } else {
                format!("`{}`", action.scenario)
            }
        };
        let removed: Vec<String> = plan
            .actions
            .iter()
            .filter(|action| action.kind() == Kind::Remove)
            .map(name)
            .collect();
        if !removed.is_empty() && repository.remove != progress.head {
            let next = format!(
                "{} --remove {}",
                sync_command(repository),
                short(&progress.head)
            );
            set(
                progress,
                State::Removes,
                &format!(
                    "if this is intended, use `{next}`: the commit removes {}",
                    removed.join(", ")
                ),
            );
            return Ok(());
        }

        let (head, accepted) = (progress.head.clone(), plan.artifact.clone());
        let mut applied = Progress {
            applied: head,
            accepted,
            deployed: running,
            authors: Vec::new(),
            ..progress.clone()
        };
        set(&mut applied, State::Applied, "");

        if !plan.actions.is_empty() {
            applied.deployed.clone_from(&plan.artifact);
            // The progress is committed with the plan, so no leader applies the commit twice.
            let transaction = self
                .report(repository, &applied)?
                .ok_or_else(|| Status::aborted("the repository was modified concurrently"))?;
            let fetched = Some(FetchedCommit {
                url: repository.url.clone(),
                commit: progress.head.clone(),
            });
            let origin = ApplyContext {
                transaction,
                authors: progress.authors.clone(),
                fetched,
                ..ApplyContext::default()
            };
            if let ApplyOutcome::Waiting(reason) =
                apply_as(&self.cluster, &account, plan, None, origin).await?
            {
                set(progress, State::Waiting, &reason);
                return Ok(());
            }
        }

        *progress = applied;
        Ok(())
    }
}

/// Records whether the remote was reachable, and preserves the status of the last commit.
fn record_reachability(
    response: Result<String, GitError>,
    progress: &mut Progress,
) -> Option<String> {
    progress.unreachable = response
        .as_ref()
        .err()
        .map(GitError::to_string)
        .unwrap_or_default();
    response.ok()
}
