//! The driver's side of a distributed run.
//!
//! ```text
//! start       places the trees, waits for executors, and publishes the recipe
//! submit      runs one job, and checks that each task has one receipt
//! tree_jobs   the sequence of jobs that runs a tree
//! receipts    passes the outputs of tasks on to sinks, feeds and the quarantine
//! references  moves the values of referenced columns between the driver and the executors
//! sink_jobs   the jobs with which a sink assembles or merges its parts
//! ```

mod receipts;
mod references;
mod sink_jobs;
mod start;
mod submit;
mod tree_jobs;

pub(in crate::run) use tree_jobs::TreeJobs;

use super::placement::Placement;
use super::segments::Segment;
use crate::run::InputProgress;
use crate::run::build::ReferencedColumn;
use crate::run::context::RunContext;
use runi_ballista::{DriverRun, OperatorCounters, OperatorPath, RunActivity};
use runi_io::staging::StagingLease;
use runi_model::ir::NodeId;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};

/// The purpose of the job that executes a `select`.
const SELECT: &str = "select";

/// A run that executors work on. Dropping it cancels their tasks, and removes the staging area.
pub(in crate::run) struct DistributedRun {
    run: DriverRun,
    placement: Arc<Placement>,
    context: Arc<RunContext>,
    progress: Arc<InputProgress>,
    /// The records of the executors that were added to `progress`.
    reported_records: AtomicU64,
    /// The rows that direct scans skip, by source.
    rejected: Mutex<BTreeMap<NodeId, Vec<Segment>>>,
    references: Mutex<BTreeMap<ReferencedColumn, Vec<Segment>>>,
    /// Whether a job has failed because of its executors, rather than its rows.
    is_broken: AtomicBool,
    _lease: StagingLease,
}

impl DistributedRun {
    /// Whether the tree with this root runs on executors.
    pub(in crate::run) fn is_on_executors(&self, root: NodeId) -> bool {
        self.placement.is_on_executors(root)
    }

    /// Reads what the executors have reported so far.
    pub(super) fn with_activity<T>(&self, read: impl FnOnce(&RunActivity) -> T) -> T {
        self.run.with_activity(read)
    }

    /// The metrics of the `select` of this step, by the positions of the operators in its plan.
    pub(in crate::run) fn query_metrics(
        &self,
        step: &str,
    ) -> BTreeMap<OperatorPath, OperatorCounters> {
        let job = format!("{step}: {SELECT}");
        let operators = self.with_activity(|activity| activity.operators.get(&job).cloned());

        // The plan of the job has one more operator on top.
        let operators = operators.into_iter().flatten();
        operators
            .filter_map(|(path, counters)| Some((path.get(1..)?.to_vec(), counters)))
            .collect()
    }
}
