//! Runs one partition of one fragment inside of a Ballista task.

use super::documents::JobEntry;
use super::health_check::CheckedTask;
use super::{ExecutorState, heartbeat, micros};
use crate::control::{self, executor_message};
use crate::host::{HostedJob, TaskPlan, encode_reason};
use crate::ipc;
use crate::plan::Plan;
use crate::plan::exchange::ExchangeKind;
use crate::plan::fragments::{self, Fragment};
use crate::plan::metrics::TaskOperators;
use crate::plan::stage::StageExec;
use crate::plan::subqueries::{NextPlan, next_plan};
use crate::shuffle::fetch::{Fetcher, OwnFiles};
use crate::shuffle::read::ShuffleInput;
use crate::shuffle::write::ShuffleWriter;
use crate::shuffle::{Channel, FileId, envelope};
use arrow::array::RecordBatch;
use ballista_core::JobId;
use ballista_core::serde::scheduler::PartitionLocation;
use ballista_executor::execution_engine::{
    DefaultExecutionEngine, ExecutionEngine, QueryStageExecutor,
};
use datafusion::common::{DataFusionError, Result, exec_datafusion_err, exec_err, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::replace_children_if_necessary;
use datafusion::physical_plan::stream::RecordBatchReceiverStreamBuilder;
use datafusion::prelude::SessionConfig;
use futures::{FutureExt, TryStreamExt};
use runi_model::lock;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// The number of envelopes that can wait for Ballista's writer.
const QUEUED_ENVELOPES: usize = 8;

/// How long a task waits before it reports a transient failure. Ballista retries without a delay, so
/// a brief outage would use up all attempts.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The hook through which Ballista's executor runs a task.
pub(super) struct StageEngine {
    state: Arc<ExecutorState>,
    ballista: DefaultExecutionEngine,
}

impl StageEngine {
    pub(super) fn new(state: Arc<ExecutorState>) -> Self {
        Self {
            state,
            ballista: DefaultExecutionEngine::new(),
        }
    }
}

impl ExecutionEngine for StageEngine {
    fn create_query_stage_exec(
        &self,
        job: JobId,
        stage_id: usize,
        _task_id: usize,
        output_partitions: Vec<usize>,
        writer: Plan,
        directory: &str,
        config: &SessionConfig,
    ) -> Result<Arc<dyn QueryStageExecutor>> {
        let children = writer.children();
        let Some(stage) = children
            .first()
            .and_then(|it| it.downcast_ref::<StageExec>())
        else {
            return internal_err!("a task is not a fragment");
        };

        let partition = stage.partition()?;
        let file = FileId::for_new_attempt(partition);
        let runner = TaskRunner::new(Task {
            state: Arc::clone(&self.state),
            stage: stage.description.clone(),
            partition,
            output: Channel {
                job: job.to_string(),
                fragment: stage.description.fragment as usize,
                file,
                consumer: None,
            },
            input_files: stage.input_files()?,
        });
        let stage: Plan = Arc::new(stage.with_runner(runner));
        let writer = replace_children_if_necessary(writer, vec![stage])?;

        // Ballista names the shuffle file after the task ID.
        let task_id = file.0 as usize;
        let task = self.ballista.create_query_stage_exec(
            job,
            stage_id,
            task_id,
            output_partitions,
            writer,
            directory,
            config,
        )?;
        Ok(Arc::new(CheckedTask::new(task, Arc::clone(&self.state))))
    }
}

/// Lives until Ballista has queued the result of its task.
pub(crate) struct TaskRunner(Arc<Task>);

impl TaskRunner {
    fn new(task: Task) -> Self {
        lock(&task.state.running_tasks).push(task.id());
        // The task may crash this process before the next regular heartbeat.
        task.state.send(heartbeat(&task.state));
        Self(Arc::new(task))
    }

    /// Starts the task, and returns its envelopes. `context` is that of Ballista.
    pub(crate) fn start(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let mut envelopes =
            RecordBatchReceiverStreamBuilder::new(envelope::schema(), QUEUED_ENVELOPES);
        let (task, output) = (Arc::clone(&self.0), envelopes.tx());
        envelopes.spawn_on(task.run(context, output), &self.0.state.task_runtime);
        envelopes.build()
    }
}

impl Drop for TaskRunner {
    fn drop(&mut self) {
        let mut running = lock(&self.0.state.running_tasks);
        if let Some(index) = running.iter().position(|id| *id == self.0.id()) {
            running.swap_remove(index);
        }
        self.0.state.poll_now.notify_one();
    }
}

struct Task {
    state: Arc<ExecutorState>,
    stage: control::Stage,
    partition: usize,
    output: Channel,
    /// For each input.
    input_files: Vec<Vec<PartitionLocation>>,
}

/// The shuffle I/O and the metrics of a running task.
struct TaskIo {
    fetcher: Fetcher,
    inputs: Vec<Arc<ShuffleInput>>,
    output: mpsc::Sender<Result<RecordBatch>>,
    bytes_written: u64,
    metrics: Vec<control::OperatorMetrics>,
}

impl TaskIo {
    async fn send(&mut self, envelopes: Vec<RecordBatch>) -> Result<()> {
        for envelope in envelopes {
            self.bytes_written += envelope::block_bytes(&envelope);
            let sent = self.output.send(Ok(envelope)).await;
            sent.map_err(|_| exec_datafusion_err!("the shuffle writer has stopped"))?;
        }
        Ok(())
    }
}

impl Task {
    fn id(&self) -> control::TaskId {
        control::TaskId {
            job: self.stage.job,
            stage: self.stage.number,
            partition: self.partition as u32,
        }
    }

    async fn run(
        self: Arc<Self>,
        context: Arc<TaskContext>,
        output: mpsc::Sender<Result<RecordBatch>>,
    ) -> Result<()> {
        let started = Instant::now();
        let own = OwnFiles {
            executor: self.state.name.clone(),
            directory: self.state.work_directory.clone(),
            context,
        };
        let mut io = TaskIo {
            fetcher: Fetcher {
                peers: Arc::clone(&self.state.peers),
                own: Some(own),
            },
            inputs: Vec::new(),
            output,
            bytes_written: 0,
            metrics: Vec::new(),
        };

        // In pull mode, Ballista cannot cancel a task that is running.
        let job = self.state.documents.job(self.stage.job);
        let result = tokio::select! {
            biased;
            () = job.released() => exec_err!("the job has ended"),
            result = AssertUnwindSafe(self.execute(&job, &mut io)).catch_unwind() => {
                // The message of a panic may quote a value.
                result.unwrap_or_else(|_| exec_err!("a task has panicked"))
            }
        };

        for failure in io.inputs.iter().filter_map(|input| input.failure()) {
            if let Some(peer) = failure.unreachable() {
                let report = executor_message::Kind::Unreachable(peer.clone());
                self.state.send(report);
            }
        }

        self.state.send(heartbeat(&self.state));
        self.state
            .send(executor_message::Kind::TaskEnded(control::TaskEnded {
                run: self.stage.run,
                stage: self.stage.number,
                partition: self.partition as u32,
                succeeded: result.is_ok(),
                duration_us: micros(started.elapsed()),
                shuffle_bytes_read: io.inputs.iter().map(|input| input.bytes_read()).sum(),
                shuffle_bytes_written: io.bytes_written,
                operators: io.metrics,
            }));

        if matches!(result, Err(DataFusionError::IoError(_))) {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        result.map_err(encode_reason)
    }

    async fn execute(&self, job: &JobEntry, io: &mut TaskIo) -> Result<()> {
        let job = self.state.documents.open_job(self.stage.run, job).await?;
        let (fragment, operators, context) = self.plan(&job, io).await?;

        let mut writer = ShuffleWriter::new(
            self.state.key.clone(),
            &self.output,
            &fragment.routing,
            &fragment.root.schema(),
            context.session_config().batch_size(),
        )?;
        let written = self.write_rows(fragment, context, &mut writer, io).await;
        io.metrics = operators.metrics();

        // An operator may have converted the error of an input, or even ignored it.
        if let Some(failure) = io.inputs.iter().find_map(|input| input.failure()) {
            return Err(failure.into());
        }
        written.map_err(|error| job.failure(&error).seal(&self.state.key))?;

        let mut digests = Vec::new();
        for input in &io.inputs {
            digests.push(input.verify().await?);
        }
        io.send(writer.finish(digests)?).await
    }

    /// Plans the job, and connects the task's fragment with its inputs.
    async fn plan(
        &self,
        job: &Arc<dyn HostedJob>,
        io: &mut TaskIo,
    ) -> Result<(Fragment, TaskOperators, Arc<TaskContext>)> {
        let documents = &self.state.documents;
        let mut subqueries = Vec::new();
        for id in &self.stage.subqueries {
            let rows = ipc::decode(documents.fetch(*id).await?)?;
            subqueries.push(rows.collect::<Result<Vec<_>, _>>()?);
        }

        let job = Arc::clone(job);
        let TaskPlan { plan, context } = documents.call_host(move || job.plan()).await?;
        if fragments::digest(&plan)? != self.stage.plan_digest {
            return exec_err!("`{}` computed a different plan", self.state.name);
        }

        let (NextPlan::Subquery(running) | NextPlan::Main(running)) =
            next_plan(Arc::clone(&plan), &subqueries)?;
        let mut fragments = fragments::cut(&running)?;
        let tasks: Vec<usize> = fragments.iter().map(Fragment::tasks).collect();
        let fragment = fragments.swap_remove(self.stage.fragment as usize);
        let operators = TaskOperators::new(&plan, subqueries.len(), &running, &fragment);

        for (exchange, files) in fragment.inputs.iter().zip(&self.input_files) {
            let is_shuffle = matches!(exchange.kind, ExchangeKind::Shuffle { .. });
            let input = Arc::new(ShuffleInput::new(
                self.state.key.clone(),
                io.fetcher.clone(),
                (exchange.fragment, tasks[exchange.fragment]),
                is_shuffle.then_some(self.partition),
                files.clone(),
            ));
            exchange.connect(Arc::clone(&input));
            io.inputs.push(input);
        }
        Ok((fragment, operators, context))
    }

    async fn write_rows(
        &self,
        fragment: Fragment,
        context: Arc<TaskContext>,
        writer: &mut ShuffleWriter,
        io: &mut TaskIo,
    ) -> Result<()> {
        let mut rows = fragment.root.execute(self.partition, context)?;
        while let Some(batch) = rows.try_next().await? {
            io.send(writer.write(batch)?).await?;
        }
        Ok(())
    }
}
