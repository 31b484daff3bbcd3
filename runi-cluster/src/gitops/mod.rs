//! Follows branches. Only the leader does this, with a task for each repository, so no remote can delay another one or the controller.
//!
//! ```text
//! git    fetches the branch
//! sync   lets a slice build and test the commit, and applies the artifact as an account would
//! ```

mod git;
mod sync;

pub(crate) use git::check_settings;

use crate::barn::{Barn, BarnError};
use crate::cluster::Cluster;
use crate::records::{PROPOSALS, REPOSITORIES, message, repository_key};
use futures::future::BoxFuture;
use runi_api::v1::Repository;
use runi_api::v1::progress::State;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// Runs a command of Runi in a slice that sees only this directory. Returns its standard output, or why it has failed.
pub type Build =
    Box<dyn Fn(PathBuf, Vec<String>) -> BoxFuture<'static, Result<Vec<u8>, String>> + Send + Sync>;

/// The time between two looks at the list of repositories.
const ROUND: Duration = Duration::from_millis(250);
/// How long a task waits after the cluster could not store its result, at first and at most.
const PAUSE: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// What the tasks share.
struct Follower {
    cluster: Cluster,
    /// For temporary directories.
    directory: PathBuf,
    /// One build at a time leaves the rest of the machine to the member.
    build: tokio::sync::Mutex<Build>,
}

/// The last look at a branch. It stops when it is dropped.
struct Look {
    task: JoinHandle<()>,
    started: Instant,
    /// The revision of the state when it started.
    revision: u64,
}

impl Drop for Look {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The first digits of a commit.
pub(crate) fn short(commit: &str) -> &str {
    commit.get(..12).unwrap_or(commit)
}

pub(crate) fn all(barn: &Barn) -> Result<Vec<Repository>, BarnError> {
    barn.all(REPOSITORIES)?.iter().map(message).collect()
}

/// A repository, and its revision.
pub(crate) fn stored(barn: &Barn, key: &str) -> Result<Option<(Repository, u64)>, BarnError> {
    barn.get(key)?
        .map(|entry| Ok((message(&entry)?, entry.revision)))
        .transpose()
}

fn is_due(barn: &Barn, repository: &Repository, last: &Look) -> bool {
    let Some(progress) = repository
        .progress
        .as_ref()
        .filter(|_| last.task.is_finished())
    else {
        return false;
    };
    let may_be_approved = || {
        barn.changes(last.revision, PROPOSALS)
            .is_none_or(|changes| !changes.is_empty())
    };
    progress.answered < repository.requests
        || last.started.elapsed().as_secs() >= u64::from(repository.every)
        || progress.state() == State::Waiting && may_be_approved()
}

/// Works until the process ends.
pub(crate) async fn follow(cluster: Cluster, directory: PathBuf, build: Build) {
    // A member that was killed has left its downloads.
    let _ = tokio::fs::remove_dir_all(&directory).await;
    let barn = cluster.barn.clone();
    let follower = Arc::new(Follower {
        cluster,
        directory,
        build: build.into(),
    });
    let mut looks: BTreeMap<String, Look> = BTreeMap::new();
    loop {
        tokio::time::sleep(ROUND).await;
        let revision = *barn.revisions().borrow();
        let repositories = if barn.leads() {
            all(&barn)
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
                    // What has made this look due, such as an approval, does not come again.
                    let mut pause = PAUSE;
                    while let Err(error) = follower.sync(&key).await {
                        tracing::debug!(error = error.message(), key, "the branch is tried again");
                        tokio::time::sleep(pause).await;
                        pause = LONGEST_PAUSE.min(pause * 2);
                    }
                });
                looks.insert(
                    repository.id,
                    Look {
                        task,
                        started: Instant::now(),
                        revision,
                    },
                );
            }
        }
    }
}
