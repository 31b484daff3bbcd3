//! What only this workspace knows about earlier runs: their failures and unfinished commits.

use super::StaleReason;
use runi_io::commit::is_committing;
use runi_io::run_log::{FailedRuns, RunKey, RunLog};
use runi_model::interval::Interval;
use runi_model::ir::Pipeline;
use runi_model::record::RunStatus;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::OnceLock;

/// A snapshot of the run log and the commit journals.
#[derive(Debug)]
pub struct RunHistory {
    /// `None` if nobody asks which inputs have changed.
    log: Option<RunLog>,
    failed: FailedRuns,
    unreliable_reason: Option<StaleReason>,
    /// Of the last successful runs. It takes the whole log, so it is read on first use.
    input_versions: OnceLock<BTreeMap<RunKey, BTreeMap<String, String>>>,
}

impl RunHistory {
    /// Reads the history of the workspace at `root`. If that fails, nothing counts as fresh, and the
    /// runs report the error. With `names_inputs`, a status names the inputs that have changed.
    #[must_use]
    pub fn read(root: &Path, names_inputs: bool) -> Self {
        let log = RunLog::at(root);
        let failed = log.failed_runs();
        let read = failed.and_then(|failed| Ok((failed, is_committing(root, "")?)));
        let (failed, unreliable_reason) = match read {
            Ok((failed, is_pending)) => {
                (failed, is_pending.then_some(StaleReason::UnfinishedCommit))
            }
            Err(error) => (
                FailedRuns::default(),
                Some(StaleReason::Unreadable(error.to_string())),
            ),
        };

        Self {
            log: names_inputs.then_some(log),
            failed,
            unreliable_reason,
            input_versions: OnceLock::new(),
        }
    }

    /// Why the stored states cannot prove that a scenario is fresh.
    pub(super) fn unreliable_reason(&self) -> Option<StaleReason> {
        self.unreliable_reason.clone()
    }

    pub(super) fn has_failed(&self, pipeline: &Pipeline, interval: Option<Interval>) -> bool {
        self.failed.contains(&key(pipeline, interval))
    }

    /// The [`RunRecord::input_versions`](runi_model::record::RunRecord::input_versions) of the last
    /// successful run.
    pub(super) fn input_versions(
        &self,
        pipeline: &Pipeline,
        interval: Option<Interval>,
    ) -> Option<&BTreeMap<String, String>> {
        let log = self.log.as_ref()?;
        let read = || {
            log.summaries()
                .unwrap_or_default()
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

fn key(pipeline: &Pipeline, interval: Option<Interval>) -> RunKey {
    RunKey {
        slug: pipeline.slug.clone(),
        environment: pipeline.environment.clone(),
        interval: interval.map(|interval| interval.to_string()),
    }
}
