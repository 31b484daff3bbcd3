//! Commits state changes of runs together with everything that follows from them.

use super::agents::AgentPool;
use super::datasets::DatasetRegistry;
use crate::auth::vault::Vault;
use crate::catalog::cache::CatalogCache;
use crate::deploy::drift;
use crate::store::runs::{RUNS, has_ended, put_run};
use crate::store::{Barn, BarnError, Transaction};
use runi_api::v1::run::State;
use runi_api::v1::{JobOutput, Run};
use runi_telemetry::{Telemetry, WorkSummary};
use std::sync::Arc;

/// The write path for runs. The transaction that ends a run also updates the catalog, the usage
/// totals and the drift markers, so a leader change can neither lose nor repeat these updates.
#[derive(Clone)]
pub(crate) struct RunManager {
    pub barn: Barn,
    pub vault: Arc<Vault>,
    pub agents: Arc<AgentPool>,
    pub catalogs: CatalogCache,
    pub datasets: Arc<DatasetRegistry>,
    pub telemetry: Arc<Telemetry>,
}

impl RunManager {
    /// Stores a run. Returns `false` on a conflict with another write to the run or its usage
    /// totals.
    pub(crate) async fn save(&self, run: &Run, revision: u64) -> Result<bool, BarnError> {
        self.save_work(run, revision, WorkSummary::default(), None)
            .await
    }

    /// Like [`Self::save`], with the results that the agent reported.
    pub(crate) async fn save_work(
        &self,
        run: &Run,
        revision: u64,
        work: WorkSummary,
        output: Option<&JobOutput>,
    ) -> Result<bool, BarnError> {
        let mut transaction = put_run(
            Transaction::default().require(RUNS.key(&run.id), revision),
            run,
        );
        if has_ended(run) && run.job().is_some() {
            transaction = self.end_job(transaction, run, output)?;
        } else if has_ended(run) {
            transaction = self.catalogs.credit(transaction, run)?;
            if run.state() == State::Succeeded && !drift::is_outdated(&self.barn, run)? {
                transaction = drift::mark_succeeded(&self.barn, transaction, run)?;
            }
        }
        self.commit_run(transaction, run, work).await
    }
}
