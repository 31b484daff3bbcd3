//! Runs the partitions of a join, in memory or from spill files.

use super::buckets::{SpilledInput, Spiller};
use super::build_rows::{BuildRows, JoinMemory, unlimited_context};
use super::definition::JoinDefinition;
use super::grace::{grace_join, number_rows};
use crate::execution::handover::Handover;
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::expressions::{DynamicFilterPhysicalExpr, lit};
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::limit::LimitStream;
use datafusion::physical_plan::metrics::{
    BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet, SpillMetrics, SplitMetrics,
};
use datafusion::physical_plan::stream::{BatchSplitStream, RecordBatchStreamAdapter};
use datafusion::physical_plan::{
    EmptyRecordBatchStream, ExecutionPlan, replace_children_if_necessary,
};
use futures::future::{BoxFuture, Shared};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use runi_model::lock;
use std::sync::{Arc, Mutex};

/// The state that the partitions of a join share.
pub(super) struct JoinExecution {
    definition: Arc<JoinDefinition>,
    metrics: ExecutionPlanMetricsSet,
    /// DataFusion's operator, which reads from the two handovers.
    in_memory: Arc<dyn ExecutionPlan>,
    build_input: Handover,
    probe_input: Handover,
    dynamic_filter: Option<Arc<DynamicFilterPhysicalExpr>>,
    /// The build side of a broadcast join, once a partition has started it.
    broadcast: Mutex<Option<PendingBuild>>,
    /// The finished probe partitions, if the join needs all of them together.
    spilled_probes: Mutex<Vec<SpilledInput>>,
}

#[derive(Clone)]
enum BuildSide {
    /// The rows were handed to DataFusion's operator.
    InMemory(Arc<JoinMemory>),
    Spilled(SpilledInput),
}

type PendingBuild = Shared<BoxFuture<'static, Result<BuildSide, Arc<DataFusionError>>>>;

/// A partition that has started, but does not know yet whether its build side fits in memory.
struct StartedPartition {
    index: usize,
    spiller: Spiller,
    build: PendingBuild,
    probe: SendableRecordBatchStream,
    in_memory: SendableRecordBatchStream,
}

impl JoinExecution {
    pub(super) fn new(
        join: &Arc<dyn ExecutionPlan>,
        definition: Arc<JoinDefinition>,
        metrics: ExecutionPlanMetricsSet,
    ) -> Result<Self> {
        let (build_input, left) = Handover::replace(&definition.left);
        let (probe_input, right) = Handover::replace(&definition.right);
        let mut in_memory =
            replace_children_if_necessary(Arc::clone(join), vec![left, right])?.reset_state()?;

        // The reset has also removed the dynamic filter, which the scans still refer to.
        let dynamic_filter = join
            .dynamic_expressions_produced()
            .pop()
            .and_then(|filter| Arc::downcast::<DynamicFilterPhysicalExpr>(filter).ok());
        if let Some(filter) = &dynamic_filter
            && let Some(join) = in_memory.downcast_ref::<HashJoinExec>()
        {
            let join = join.builder().build()?;
            in_memory = Arc::new(join.with_dynamic_filter_expr(Arc::clone(filter))?);
        }

        Ok(Self {
            definition,
            metrics,
            in_memory,
            build_input,
            probe_input,
            dynamic_filter,
            broadcast: Mutex::default(),
            spilled_probes: Mutex::default(),
        })
    }

    /// The metrics of DataFusion's operator, for the partitions that have started.
    pub(super) fn in_memory_metrics(&self) -> MetricsSet {
        self.in_memory.metrics().unwrap_or_default()
    }

    /// Starts one partition.
    ///
    /// The inputs and DataFusion's operator start here rather than at the first poll. Dropping the
    /// result then closes the inputs, and tells the other partitions not to wait for this one's part
    /// of the dynamic filter.
    pub(super) fn start(
        self: &Arc<Self>,
        index: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let batch_rows = context.session_config().batch_size();
        let spiller = Spiller {
            context: Arc::clone(&context),
            metrics: SpillMetrics::new(&self.metrics, index),
        };
        let partition = StartedPartition {
            index,
            build: self.build_side(index, &spiller)?,
            in_memory: self.in_memory.execute(index, unlimited_context(&context))?,
            probe: self.definition.right.execute(index, context)?,
            spiller,
        };

        let batches = stream::once(Arc::clone(self).join(partition)).try_flatten();
        let batches = RecordBatchStreamAdapter::new(Arc::clone(&self.definition.schema), batches);

        // An outer join returns all unmatched rows in one batch, which a sort could not spill.
        Ok(Box::pin(BatchSplitStream::new(
            Box::pin(batches),
            batch_rows,
            SplitMetrics::new(&self.metrics, index),
        )))
    }

    fn build_side(&self, index: usize, spiller: &Spiller) -> Result<PendingBuild> {
        if !self.definition.is_broadcast {
            return self.start_build(index, spiller);
        }

        let mut broadcast = lock(&self.broadcast);
        match broadcast.clone() {
            Some(build) => Ok(build),
            None => Ok(broadcast.insert(self.start_build(0, spiller)?).clone()),
        }
    }

    fn start_build(&self, index: usize, spiller: &Spiller) -> Result<PendingBuild> {
        let definition = Arc::clone(&self.definition);
        let input = definition
            .left
            .execute(index, Arc::clone(&spiller.context))?;

        let handover = self.build_input.clone();
        let build = load_or_spill(input, definition, spiller.clone(), handover, index);
        Ok(build.map_err(Arc::new).boxed().shared())
    }

    async fn join(
        self: Arc<Self>,
        partition: StartedPartition,
    ) -> Result<SendableRecordBatchStream> {
        let StartedPartition {
            index,
            spiller,
            build,
            probe,
            in_memory,
        } = partition;

        let build = build.await.map_err(DataFusionError::Shared)?;
        match build {
            BuildSide::InMemory(memory) => {
                self.probe_input.send(index, probe);

                // The execution owns the dynamic filter, so it must outlive the probe.
                let schema = in_memory.schema();
                let batches = memory.hold_for(in_memory).inspect(move |_| {
                    let _execution = &self;
                });
                Ok(Box::pin(RecordBatchStreamAdapter::new(schema, batches)))
            }
            BuildSide::Spilled(build) => {
                // The dynamic filter now accepts all rows of this partition.
                drop(in_memory);

                let batches = self.join_spilled(build, probe, spiller).await?;
                let metrics = BaselineMetrics::new(&self.metrics, index);
                let fetch = self.definition.fetch;
                Ok(Box::pin(LimitStream::new(batches, 0, fetch, metrics)))
            }
        }
    }

    async fn join_spilled(
        &self,
        build: SpilledInput,
        probe: SendableRecordBatchStream,
        spiller: Spiller,
    ) -> Result<SendableRecordBatchStream> {
        let definition = Arc::clone(&self.definition);
        let mut probe: SendableRecordBatchStream = Box::pin(RecordBatchStreamAdapter::new(
            definition.right.schema(),
            probe,
        ));
        if definition.keeps_order {
            probe = number_rows(probe);
        }

        let probe = spiller.partition(probe, &definition.right_keys, 0).await?;
        match self.complete_probe(probe) {
            Some(probe) => grace_join(definition, spiller, build, probe),
            None => {
                let schema = Arc::clone(&definition.schema);
                Ok(Box::pin(EmptyRecordBatchStream::new(schema)))
            }
        }
    }

    /// The probe rows that a partition has to join. If the join needs all partitions together, the
    /// last one to finish gets them, so that no partition waits for another.
    fn complete_probe(&self, probe: SpilledInput) -> Option<SpilledInput> {
        if !self.definition.needs_all_partitions() {
            return Some(probe);
        }

        let mut probes = lock(&self.spilled_probes);
        probes.push(probe);
        if probes.len() < self.definition.partitions() {
            return None;
        }
        let probes = std::mem::take(&mut *probes);
        probes.into_iter().reduce(SpilledInput::merge)
    }
}

impl Drop for JoinExecution {
    /// The dynamic filter refers to the hash tables, and would keep them as long as the plan exists.
    fn drop(&mut self) {
        if let Some(filter) = &self.dynamic_filter {
            drop(filter.update(lit(true)));
        }
    }
}

/// Hands partition `index` of the build side to DataFusion's operator, or spills it.
async fn load_or_spill(
    mut input: SendableRecordBatchStream,
    definition: Arc<JoinDefinition>,
    spiller: Spiller,
    handover: Handover,
    index: usize,
) -> Result<BuildSide> {
    let rows = BuildRows::load(&mut input, &spiller.context, 0).await?;
    let is_complete = rows.is_complete;
    let (loaded, memory) = rows.into_parts();
    if is_complete {
        handover.send(index, loaded);
        return Ok(BuildSide::InMemory(memory));
    }

    let batches = memory.hold_for(loaded).chain(input);
    let batches: SendableRecordBatchStream = Box::pin(RecordBatchStreamAdapter::new(
        definition.left.schema(),
        batches,
    ));
    let spilled = spiller.partition(batches, &definition.left_keys, 0).await?;
    Ok(BuildSide::Spilled(spilled))
}
