//! The description of a job, from which the driver and the executors create the same plan.

use super::keys::{self, KnownDuplicates};
use super::outputs::SinkSlot;
use super::replica::ReplicaJob;
use super::segments::Segment;
use super::task::{self, Task};
use crate::error::EngineError;
use crate::run::build::ReferencedColumn;
use crate::run::connect::missing;
use crate::run::receipt::receipt_schema;
use datafusion::common::{Result as DfResult, internal_err};
use datafusion::physical_plan::ExecutionPlan;
use runi_ballista::{TaskExec, TaskRows, shuffle_by};
use runi_io::payload::Payload;
use runi_io::sink::PartMessage;
use runi_io::source::SourceSplit;
use runi_model::ir::NodeId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub(super) type Plan = Arc<dyn ExecutionPlan>;

/// The document of a job.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct JobSpec {
    pub(super) work: Work,
    pub(super) inputs: SharedInputs,
}

/// The results of earlier jobs that all tasks of a job may need.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct SharedInputs {
    pub(super) feeds: Vec<(NodeId, Vec<Segment>)>,
    /// The rows that direct scans skip, by source.
    pub(super) rejected: Vec<(NodeId, Vec<Segment>)>,
    pub(super) references: Vec<(ReferencedColumn, Vec<Segment>)>,
    /// The average size of the widest input row of a `select`, in bytes.
    pub(super) row_bytes: usize,
}

/// What the tasks of a job do. Each task of the last stage returns a receipt.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Work {
    /// Finds the splits of large text files, and hashes files.
    IndexFiles {
        tree: usize,
        split_bytes: u64,
        tasks: Vec<Vec<SourceSplit>>,
    },
    /// Stages the result of a `select`, so that it can be read several times.
    StageQuery { tree: usize },
    /// Finds the duplicate keys of the first contracts whose keys are not in `known`.
    FindDuplicates {
        tree: usize,
        tasks: Vec<TaskInput>,
        known: KnownDuplicates,
        partitions: usize,
    },
    /// Pushes the result of a `select` through its tree, which has no keys.
    ProcessQuery {
        tree: usize,
        parts: Vec<(SinkSlot, PartMessage)>,
    },
    /// Pushes splits or staged rows through a tree.
    ProcessRows {
        tree: usize,
        tasks: Vec<TaskInput>,
        known: KnownDuplicates,
        /// How to write the parts of each sink that accepts them.
        parts: Vec<(SinkSlot, PartMessage)>,
    },
    /// Repeats a pass that has failed, only for its counts and its quarantined rows. Rows stop at
    /// the keys that are not in `known`.
    CollectQuarantine {
        tree: usize,
        tasks: Vec<TaskInput>,
        known: KnownDuplicates,
    },
    /// See [`SinkExecutors::run`](runi_io::sink::SinkExecutors::run).
    SinkTasks { slot: SinkSlot, tasks: Vec<Payload> },
}

/// The rows of one task. They are the same, and in the same order, whenever they are read.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum TaskInput {
    Splits(Vec<SourceSplit>),
    Segments(Vec<Segment>),
}

impl Work {
    /// The tree whose `select` the job executes.
    pub(super) fn query(&self) -> Option<usize> {
        match self {
            Self::StageQuery { tree } | Self::ProcessQuery { tree, .. } => Some(*tree),
            _ => None,
        }
    }

    /// The input of a pass over splits or staged rows.
    pub(super) fn pass_input(&self) -> Option<(&[TaskInput], &KnownDuplicates)> {
        match self {
            Self::FindDuplicates { tasks, known, .. } | Self::ProcessRows { tasks, known, .. } => {
                Some((tasks.as_slice(), known))
            }
            _ => None,
        }
    }

    /// `query` is the plan of [`Self::query`]. `job` is `None` on the driver, which only needs the
    /// shape of the plan.
    pub(super) fn plan(
        &self,
        query: Option<Plan>,
        job: Option<Arc<ReplicaJob>>,
    ) -> Result<Plan, EngineError> {
        let query = || query.clone().ok_or_else(|| missing("a plan"));
        let leaf = |name, tasks: usize, work| {
            TaskExec::leaf(name, tasks, receipt_schema(), bind(job.clone(), work))
        };
        let over = |name, input, work| {
            TaskExec::over(name, input, receipt_schema(), bind(job.clone(), work))
        };

        Ok(match self {
            Self::IndexFiles { tasks, .. } => leaf("IndexFiles", tasks.len(), task::index_files),
            Self::SinkTasks { tasks, .. } => leaf("SinkTask", tasks.len(), task::run_sink_task),
            Self::CollectQuarantine { tasks, .. } => {
                leaf("CollectQuarantine", tasks.len(), task::collect_quarantine)
            }
            Self::StageQuery { .. } => over("StageQuery", query()?, task::stage_query),
            Self::ProcessQuery { .. } => over("ProcessRows", query()?, task::process_query),
            Self::ProcessRows { tasks, .. } => leaf("ProcessRows", tasks.len(), task::process_rows),
            Self::FindDuplicates {
                tasks, partitions, ..
            } => {
                let shuffle = |input, column| {
                    shuffle_by(input, column, *partitions)
                        .map_err(EngineError::context("cannot plan a job"))
                };

                let collect = bind(job.clone(), task::collect_keys);
                let entries = TaskExec::leaf("CollectKeys", tasks.len(), keys::schema(), collect);
                let entries = shuffle(entries, keys::GROUP)?;

                let search = bind(job.clone(), keys::find_duplicates);
                let found = TaskExec::over("FindDuplicates", entries, keys::schema(), search);
                over(
                    "StageDuplicates",
                    shuffle(found, keys::GROUP)?,
                    keys::stage_duplicates,
                )
            }
        })
    }
}

type TaskFunction = fn(&mut Task<'_>) -> Result<(), EngineError>;

/// Makes `work` the function of a [`TaskExec`].
fn bind(
    job: Option<Arc<ReplicaJob>>,
    work: TaskFunction,
) -> impl Fn(usize, &mut TaskRows) -> DfResult<()> + Send + Sync + 'static {
    move |partition, rows| {
        let Some(job) = &job else {
            return internal_err!("the driver cannot run a task");
        };

        let mut task = Task::new(job, partition, rows);
        work(&mut task).map_err(|error| task.failure(error).into())
    }
}

/// Divides `items` into consecutive groups of about `bytes` each.
pub(super) fn group<T>(items: Vec<T>, bytes: u64, size: impl Fn(&T) -> u64) -> Vec<Vec<T>> {
    let mut groups: Vec<Vec<T>> = Vec::new();
    let mut filled = 0_u64;
    for item in items {
        // An item goes to the next group if that is where most of it belongs.
        let has_room = filled.saturating_add(size(&item) / 2) < bytes;
        match groups.last_mut() {
            Some(last) if has_room => {
                filled = filled.saturating_add(size(&item));
                last.push(item);
            }
            _ => {
                filled = size(&item);
                groups.push(vec![item]);
            }
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_keep_the_order_and_come_close_to_their_size() {
        let groups = |sizes: &[u64]| group(sizes.to_vec(), 10, |size| *size);

        assert_eq!(groups(&[]), Vec::<Vec<u64>>::new());
        assert_eq!(groups(&[9, 9, 11]), [[9], [9], [11]]);
        assert_eq!(
            groups(&[4, 4, 3, 50, 0, 1]),
            [vec![4, 4, 3], vec![50], vec![0, 1]]
        );
    }
}
