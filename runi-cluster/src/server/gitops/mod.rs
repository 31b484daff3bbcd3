//! GitOps: the leader polls each repository in its own task, so a slow remote delays nothing else.
//! Commits are built in a slice and applied through the same handlers as a user's plan.

mod sync;

use super::cluster::Cluster;
use crate::deploy::approvals::PROPOSALS;
use crate::deploy::git::{REPOSITORIES, repository_key};
use crate::store::Barn;
use futures::future::BoxFuture;
use runi_api::v1::Repository;
use runi_api::v1::progress::State;
use runi_http::RetryPolicy;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// Runs `runi` with the given arguments in a sandbox that sees only the given directory, and
/// returns its standard output.
pub type CommitBuilder =
    Box<dyn Fn(PathBuf, Vec<String>) -> BoxFuture<'static, BuildResult> + Send + Sync>;

type BuildResult = Result<Vec<u8>, Box<dyn std::error::Error + Send + Sync>>;

/// How often the repository list is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// For a sync whose result could not be stored.
const SYNC_RETRY: RetryPolicy =
    RetryPolicy::exponential(Duration::from_secs(2)).max_delay(Duration::from_secs(60));

/// What the tasks share.
struct BranchSyncer {
    cluster: Cluster,
    /// For temporary directories.
    directory: PathBuf,
    /// One build at a time leaves the rest of the node to the server.
    build: tokio::sync::Mutex<CommitBuilder>,
}

/// The latest sync of a branch. Dropping it cancels the sync.
struct SyncTask {
    task: JoinHandle<()>,
    started: Instant,
    /// The revision of the state when it started.
    revision: u64,
}

impl Drop for SyncTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The first digits of a commit.
pub(crate) fn short(commit: &str) -> &str {
    commit.get(..12).unwrap_or(commit)
}

fn is_due(barn: &Barn, repository: &Repository, last: &SyncTask) -> bool {
    let Some(progress) = repository
        .progress
        .as_ref()
        .filter(|_| last.task.is_finished())
    else {
        return false;
    };
    let may_be_approved = || PROPOSALS.changed_since(barn, last.revision);
    progress.answered < repository.requests
        || last.started.elapsed().as_secs() >= u64::from(repository.every)
        || progress.state() == State::Waiting && may_be_approved()
}

/// The background loop. It never returns.
pub(crate) async fn run(cluster: Cluster, directory: PathBuf, build: CommitBuilder) {
    // A server that was killed has left its downloads.
    let _ = tokio::fs::remove_dir_all(&directory).await;
    let barn = cluster.barn.clone();
    let follower = Arc::new(BranchSyncer {
        cluster,
        directory,
        build: build.into(),
    });

    let mut looks: BTreeMap<String, SyncTask> = BTreeMap::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let revision = *barn.revisions().borrow();
        let repositories = if barn.is_leader() {
            REPOSITORIES.values(&barn)
        } else {
            Ok(Vec::new())
        };
        let Ok(repositories) = repositories
            .inspect_err(|error| tracing::warn!(%error, "cannot read the repositories"))
        else {
            continue;
        };

        looks.retain(|id, _| repositories.iter().any(|repository| repository.id == *id));
        for repository in repositories {
            if looks
                .get(&repository.id)
                .is_none_or(|last| is_due(&barn, &repository, last))
            {
                let (follower, key) = (
                    Arc::clone(&follower),
                    repository_key(&repository.workspace, &repository.environment),
                );
                let task = tokio::spawn(async move {
                    // Retry here, because the trigger, such as an approval, does not recur.
                    let mut backoff = SYNC_RETRY.backoff();
                    while let Err(error) = follower.sync(&key).await {
                        tracing::debug!(error = error.message(), %key, "the branch is tried again");
                        tokio::time::sleep(backoff.next_delay()).await;
                    }
                });

                looks.insert(
                    repository.id,
                    SyncTask {
                        task,
                        started: Instant::now(),
                        revision,
                    },
                );
            }
        }
    }
}
