//! What only this workspace knows about earlier runs: their failures and unfinished commits.

use super::StaleReason;
use runi_io::StorageError;
use runi_io::commit::is_committing;
use runi_io::run_log::{RunKey, RunLog, RunSummary};
use runi_model::interval::Interval;
use runi_model::ir::Pipeline;
use runi_model::record::RunStatus;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::OnceLock;

/// A snapshot of the run log and the commit journals.
#[derive(Debug)]
pub struct RunHistory {
    log: RunLog,
    failed: BTreeSet<RunKey>,
    doubt: Option<StaleReason>,
    /// Of the last successful runs. It takes the whole log, so it is read on first use.
    input_versions: OnceLock<BTreeMap<RunKey, BTreeMap<String, String>>>,
}

impl RunHistory {
    /// Reads the history of the workspace at `root`. If that fails, nothing counts as fresh, and the
    /// runs report the error.
    #[must_use]
    pub fn read(root: &Path) -> Self {
        let log = RunLog::at(root);
        let read = failed_runs(&log).and_then(|failed| Ok((failed, is_committing(root, "")?)));
        let (failed, doubt) = match read {
            Ok((failed, is_pending)) => {
                (failed, is_pending.then_some(StaleReason::UnfinishedCommit))
            }
            Err(error) => (
                BTreeSet::new(),
                Some(StaleReason::Unreadable(error.to_string())),
            ),
        };

        Self {
            log,
            failed,
            doubt,
            input_versions: OnceLock::new(),
        }
    }

    /// Why the stored states may not be the last word.
    pub(super) fn doubt(&self) -> Option<StaleReason> {
        self.doubt.clone()
    }

    pub(super) fn has_failed(&self, pipeline: &Pipeline, interval: Option<Interval>) -> bool {
        !self.failed.is_empty() && self.failed.contains(&key(pipeline, interval))
    }

    /// The [`RunRecord::input_versions`](runi_model::record::RunRecord::input_versions) of the last
    /// successful run.
    pub(super) fn input_versions(
        &self,
        pipeline: &Pipeline,
        interval: Option<Interval>,
    ) -> Option<&BTreeMap<String, String>> {
        let read = || {
            let runs = self.log.summaries_from(RunStatus::Succeeded);
            runs.unwrap_or_default()
                .into_iter()
                .filter(|run| run.status == RunStatus::Succeeded)
                .map(|run| (run.key, run.input_versions))
                .collect()
        };
        self.input_versions
            .get_or_init(read)
            .get(&key(pipeline, interval))
    }
}

fn failed_runs(log: &RunLog) -> Result<BTreeSet<RunKey>, StorageError> {
    let mut failed = BTreeSet::new();
    for RunSummary { key, status, .. } in log.summaries_from(RunStatus::Failed)? {
        match status {
            RunStatus::Failed => _ = failed.insert(key),
            RunStatus::Succeeded => _ = failed.remove(&key),
            // It has changed nothing.
            RunStatus::Interrupted => {}
        }
    }
    Ok(failed)
}

fn key(pipeline: &Pipeline, interval: Option<Interval>) -> RunKey {
    RunKey {
        slug: pipeline.slug.clone(),
        environment: pipeline.environment.clone(),
        interval: interval.map(|interval| interval.to_string()),
    }
}
