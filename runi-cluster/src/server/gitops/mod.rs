//! GitOps: the leader polls each repository in its own task, so a slow remote delays nothing else.
//! Commits are built in a slice and applied through the same handlers as a user's plan.

mod sync;

use super::cluster::Cluster;
use crate::deploy::approvals::PROPOSALS;
use crate::deploy::git::{REPOSITORIES, repository_key};
use crate::store::Barn;
use runi_api::v1::Repository;
use runi_api::v1::progress::State;
use runi_http::RetryPolicy;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// How often the repository list is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The retry policy for a sync whose result could not be stored.
const SYNC_RETRY: RetryPolicy =
    RetryPolicy::exponential(Duration::from_secs(2)).max_delay(Duration::from_secs(60));

/// State shared by the sync tasks.
struct BranchSyncer {
    cluster: Cluster,
    /// Builds are serialized, so that they do not starve the server.
    build_lock: tokio::sync::Mutex<()>,
}

/// The latest sync of a branch. Dropping it cancels the sync.
struct SyncTask {
    task: JoinHandle<()>,
    started: Instant,
    /// The store revision when the sync started.
    revision: u64,
}

impl Drop for SyncTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Abbreviates a commit id.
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

/// Polls the repositories while this server is the leader. Never returns.
pub(crate) async fn run(cluster: Cluster) {
    let barn = cluster.barn.clone();
    let syncer = Arc::new(BranchSyncer {
        cluster,
        build_lock: tokio::sync::Mutex::default(),
    });

    let mut tasks: BTreeMap<String, SyncTask> = BTreeMap::new();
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

        tasks.retain(|id, _| repositories.iter().any(|repository| repository.id == *id));
        for repository in repositories {
            if tasks
                .get(&repository.id)
                .is_none_or(|last| is_due(&barn, &repository, last))
            {
                let syncer = Arc::clone(&syncer);
                let key = repository_key(&repository.workspace, &repository.environment);
                let task = tokio::spawn(async move {
                    // Retry here, because the trigger, such as an approval, does not recur.
                    let mut backoff = SYNC_RETRY.backoff();
                    while let Err(error) = syncer.sync(&key).await {
                        tracing::debug!(error = error.message(), %key, "retrying the sync");
                        tokio::time::sleep(backoff.next_delay()).await;
                    }
                });

                tasks.insert(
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
