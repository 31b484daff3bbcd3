//! What the tasks of each kind of job do on an executor.

use super::failure::{FailureReport, PartialWork, query_failure};
use super::job::{TaskInput, Work};
use super::keys::{self, KnownDuplicates};
use super::outputs::{Channel, TaskOutputs, TaskState, WrittenOutputs, with_sink};
use super::replica::{Replica, ReplicaJob, splits_of};
use super::segments;
use crate::error::EngineError;
use crate::quarantine::{QuarantineExample, QuarantineExamples};
use crate::rules::keys::{BatchPosition, DuplicateCounts, DuplicateKeys};
use crate::run::connect::missing;
use crate::run::contract_stage::KeyId;
use crate::run::execution::aborted;
use crate::run::meter::Counter;
use crate::run::output::PieceOutput;
use crate::run::receipt::{Receipt, Tally, encode_receipt};
use crate::run::tree::{NodeStage, StageTree};
use arrow::array::RecordBatch;
use runi_ballista::TaskRows;
use runi_io::batches::divide;
use runi_io::payload::Payload;
use runi_io::rows::RowBatch;
use runi_io::sink::SinkSpec;
use runi_io::source::{DecodedBatch, SourceReader, SourceSplit};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Everything that one attempt of a task has done.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct TaskReceipt {
    pub(super) counts: Receipt,
    pub(super) outputs: WrittenOutputs,
    /// The indexes of files, the reports of splits, or the result of a sink's task.
    pub(super) reports: Vec<Payload>,
    pub(super) duplicates: Vec<(KeyId, DuplicateCounts)>,
    pub(super) examples: Vec<QuarantineExample>,
    /// See [`SeenFiles::sample`](crate::run::key_versions::SeenFiles::sample).
    pub(super) seen_files: Vec<Arc<str>>,
}

/// One attempt of one partition.
pub(super) struct Task<'a> {
    job: &'a ReplicaJob,
    pub(super) replica: &'a Replica,
    pub(super) work: &'a Work,
    partition: usize,
    rows: &'a mut TaskRows,
    pub(super) outputs: TaskOutputs<'a>,
    tally: Arc<Tally>,
    examples: Arc<QuarantineExamples>,
    reports: Vec<Payload>,
    pub(super) duplicates: Vec<(KeyId, DuplicateCounts)>,
    /// The number of input rows so far.
    position: usize,
    /// Whether the task has pushed rows through a tree that another task could read again.
    is_repeatable: bool,
}

impl<'a> Task<'a> {
    pub(super) fn new(job: &'a ReplicaJob, partition: usize, rows: &'a mut TaskRows) -> Self {
        // The other jobs prepare or repeat these, so their rows would count twice.
        let (plans, tally) = match &job.work {
            Work::ProcessRows { parts, .. } | Work::ProcessQuery { parts, .. } => {
                (parts.as_slice(), Tally::adding_to(&job.replica.total))
            }
            _ => (&[][..], Tally::default()),
        };

        Self {
            job,
            replica: &job.replica,
            work: &job.work,
            partition,
            rows,
            outputs: TaskOutputs::new(&job.replica, plans),
            tally: Arc::new(tally),
            examples: Arc::default(),
            reports: Vec::new(),
            duplicates: Vec::new(),
            position: 0,
            is_repeatable: false,
        }
    }

    fn check_canceled(&self) -> Result<(), EngineError> {
        if self.job.is_canceled.load(Relaxed) {
            return Err(EngineError::Interrupted);
        }
        Ok(())
    }

    /// The next batch from the operator below.
    pub(super) fn receive(&mut self) -> Result<Option<RecordBatch>, EngineError> {
        self.check_canceled()?;
        let batch = self.rows.receive();
        batch.map_err(|error| query_failure(self.job.query_name(), &error))
    }

    pub(super) fn send(&self, batch: RecordBatch) -> Result<(), EngineError> {
        self.rows.send(batch).map_err(|_| EngineError::Interrupted)
    }

    /// Completes the outputs, and sends the receipt. It is the last thing that a task does.
    pub(super) fn send_receipt(&mut self) -> Result<(), EngineError> {
        // The driver may already have removed the files of a canceled job.
        self.check_canceled()?;

        let outputs = self.outputs.finish()?;
        let receipt = self.receipt(outputs);
        self.send(encode_receipt(&receipt)?)
    }

    /// Reports `error`, with what the driver needs to get the rows that were quarantined before.
    pub(super) fn failure(&mut self, error: EngineError) -> FailureReport {
        let mut report = self.replica.failure(error);
        if self.is_repeatable {
            let task = self.partition;
            report.partial_work = Some(PartialWork::Repeatable { task });
        } else if matches!(self.work, Work::ProcessQuery { .. }) && self.check_canceled().is_ok() {
            let mut written = WrittenOutputs::default();
            let stored = self
                .outputs
                .finish_channel(Channel::Quarantine, &mut written);
            let receipt = stored.ok().map(|()| Box::new(self.receipt(written)));
            report.partial_work = receipt.map(PartialWork::Reported);
        }
        report
    }

    fn receipt(&mut self, outputs: WrittenOutputs) -> TaskReceipt {
        let execution = &self.replica.execution;
        let stages = execution.trees.iter().flat_map(|tree| tree.stages.values());
        for meter in stages.clone().flat_map(NodeStage::meters) {
            self.tally.add_busy_time(meter);
        }

        let mut seen_files = stages.flat_map(|stage| &stage.seen_files);
        TaskReceipt {
            counts: self.tally.receipt(self.partition as u64),
            outputs,
            reports: std::mem::take(&mut self.reports),
            duplicates: std::mem::take(&mut self.duplicates),
            examples: self.examples.take(),
            seen_files: seen_files.next().map(|it| it.sample()).unwrap_or_default(),
        }
    }

    /// The entry of `tasks` for this partition.
    fn own_input<'t, T>(&self, tasks: &'t [T]) -> Result<&'t T, EngineError> {
        tasks.get(self.partition).ok_or_else(|| missing("a task"))
    }

    /// The position of the next `rows` input rows. It does not depend on how they are batched.
    fn advance(&mut self, rows: usize) -> BatchPosition {
        self.position += rows;
        BatchPosition::new(self.partition as u64, self.position - rows)
    }

    /// Pushes the rows of `input` through a tree.
    fn push_input(&mut self, pass: &Pass<'_>, input: &TaskInput) -> Result<(), EngineError> {
        self.is_repeatable = true;
        match input {
            TaskInput::Segments(staged) => {
                for batch in segments::read(&self.replica.placement.staging, staged) {
                    self.check_canceled()?;
                    self.push_query_rows(pass, &batch?)?;
                }
                Ok(())
            }
            TaskInput::Splits(splits) => {
                let reader = self.replica.reader(pass.tree)?;
                self.read_splits(&*reader, splits, |task, decoded| {
                    task.push_source_rows(pass, decoded)
                })
            }
        }
    }

    fn read_splits(
        &mut self,
        reader: &dyn SourceReader,
        splits: &[SourceSplit],
        mut each: impl FnMut(&mut Self, &DecodedBatch) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        for split in splits {
            let mut rows = splits_of(reader)?.read_split(split)?;
            while let Some(decoded) = rows.next_batch()? {
                self.check_canceled()?;
                each(self, &decoded)?;
            }
            self.reports.push(rows.finish()?);
        }
        Ok(())
    }

    fn push_source_rows(
        &mut self,
        pass: &Pass<'_>,
        decoded: &DecodedBatch,
    ) -> Result<(), EngineError> {
        let execution = &self.replica.execution;
        let (position, mut out) = (self.advance(decoded.rows.len()), self.output(pass));
        pass.stages.push_source(
            &decoded.rows,
            &decoded.failures,
            &decoded.malformed,
            position,
            &execution.context,
            &mut out,
        )?;

        if pass.purpose == Purpose::ProcessRows {
            execution.progress.advance(decoded.records, (0, 0));
        }
        self.deliver(pass, out)
    }

    fn push_query_rows(&mut self, pass: &Pass<'_>, batch: &RecordBatch) -> Result<(), EngineError> {
        let (execution, stages) = (&self.replica.execution, pass.stages);
        if let Some(root) = stages.stages.get(&stages.root) {
            self.tally
                .add(&root.meter, Counter::Passed, batch.num_rows() as u64);
        }

        for batch in divide(batch, execution.read.batch_rows) {
            let (position, mut out) = (self.advance(batch.num_rows()), self.output(pass));
            let rows = RowBatch {
                batch,
                origin: None,
            };
            stages.push(stages.root, &rows, position, &execution.context, &mut out)?;
            self.deliver(pass, out)?;
        }
        Ok(())
    }

    fn output(&self, pass: &Pass<'_>) -> PieceOutput {
        let mut out = self.replica.execution.output(&self.tally);
        out.quarantine = out.quarantine.with_examples(Arc::clone(&self.examples));
        out.task = Some(TaskState {
            drops_rows: pass.purpose != Purpose::ProcessRows,
            duplicates: Arc::clone(&pass.duplicates),
            ..TaskState::default()
        });
        out
    }

    fn deliver(&mut self, pass: &Pass<'_>, mut out: PieceOutput) -> Result<(), EngineError> {
        let keys = out.task.as_ref().map_or(&[][..], |task| &task.keys);
        match pass.purpose {
            Purpose::CollectKeys => self.send(keys::entry_rows(keys)?),
            Purpose::CollectQuarantine => {
                let quarantined = out.quarantine.finish()?;
                self.outputs.stage(Channel::Quarantine, &quarantined)
            }
            // A contract that returns the entries of a key has not passed its rows on.
            Purpose::ProcessRows if !keys.is_empty() => {
                Err(aborted("the duplicates of a key are unknown"))
            }
            Purpose::ProcessRows => self.outputs.deliver(out),
        }
    }
}

/// What a pass keeps of the rows that it pushes through a tree.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// All outputs.
    ProcessRows,
    /// The entries of the keys whose duplicates are not known yet.
    CollectKeys,
    /// The quarantined rows.
    CollectQuarantine,
}

/// One pass of a task over its rows.
struct Pass<'a> {
    tree: usize,
    stages: &'a StageTree,
    purpose: Purpose,
    duplicates: Arc<BTreeMap<KeyId, DuplicateKeys>>,
}

impl<'a> Pass<'a> {
    fn new(
        task: &Task<'a>,
        tree: usize,
        purpose: Purpose,
        known: &KnownDuplicates,
    ) -> Result<Self, EngineError> {
        let replica = task.replica;
        Ok(Self {
            tree,
            stages: replica.execution.stages(tree)?,
            purpose,
            duplicates: Arc::new(known.load(task.partition, &replica.placement.staging)?),
        })
    }
}

pub(super) fn index_files(task: &mut Task<'_>) -> Result<(), EngineError> {
    let Work::IndexFiles {
        tree,
        split_bytes,
        tasks,
    } = task.work
    else {
        return Err(missing("a file"));
    };

    let reader = task.replica.reader(*tree)?;
    let interrupt = &task.job.is_canceled;
    for file in task.own_input(tasks)? {
        let index = splits_of(&*reader)?.index_file(file, *split_bytes, interrupt)?;
        task.reports.push(index);
    }
    task.send_receipt()
}

pub(super) fn stage_query(task: &mut Task<'_>) -> Result<(), EngineError> {
    while let Some(batch) = task.receive()? {
        task.outputs.stage(Channel::QueryResult, &batch)?;
    }
    task.send_receipt()
}

pub(super) fn process_rows(task: &mut Task<'_>) -> Result<(), EngineError> {
    let Work::ProcessRows {
        tree, tasks, known, ..
    } = task.work
    else {
        return Err(missing("a tree"));
    };
    let pass = Pass::new(task, *tree, Purpose::ProcessRows, known)?;
    let input = task.own_input(tasks)?;

    task.push_input(&pass, input)?;
    task.send_receipt()
}

pub(super) fn process_query(task: &mut Task<'_>) -> Result<(), EngineError> {
    let Work::ProcessQuery { tree, .. } = task.work else {
        return Err(missing("a tree"));
    };
    let known = KnownDuplicates::default();
    let pass = Pass::new(task, *tree, Purpose::ProcessRows, &known)?;

    while let Some(batch) = task.receive()? {
        task.push_query_rows(&pass, &batch)?;
    }
    task.send_receipt()
}

pub(super) fn collect_quarantine(task: &mut Task<'_>) -> Result<(), EngineError> {
    let Work::CollectQuarantine { tree, tasks, known } = task.work else {
        return Err(missing("a tree"));
    };
    let pass = Pass::new(task, *tree, Purpose::CollectQuarantine, known)?;
    let input = task.own_input(tasks)?;

    match task.push_input(&pass, input) {
        Err(error) if FailureReport::of_redacted(&error).is_transient() => Err(error),
        // The rows before the error count. The driver already has the error itself.
        Ok(()) | Err(_) => task.send_receipt(),
    }
}

/// Sends the entries of the first keys of the tree whose duplicates are not known yet.
pub(super) fn collect_keys(task: &mut Task<'_>) -> Result<(), EngineError> {
    let Work::FindDuplicates {
        tree, tasks, known, ..
    } = task.work
    else {
        return Err(missing("a tree"));
    };
    let pass = Pass::new(task, *tree, Purpose::CollectKeys, known)?;
    let input = task.own_input(tasks)?;

    // Unless the other rules decide which duplicate is kept, a source only has to decode its keys.
    let root = pass.stages.root_contract();
    let root = root.filter(|it| known.is_empty() && it.has_keys() && !it.keeps_first());
    let (Some(contract), TaskInput::Splits(splits)) = (root, input) else {
        return task.push_input(&pass, input);
    };

    let reader = task.replica.key_reader(*tree)?;
    task.read_splits(&*reader, splits, |task, decoded| {
        let position = task.advance(decoded.rows.len());
        let entries = || contract.key_entries(&decoded.rows, None, position);
        task.send(keys::entry_rows(&contract.meter.timed(entries)?)?)
    })
}

pub(super) fn run_sink_task(task: &mut Task<'_>) -> Result<(), EngineError> {
    let Work::SinkTasks { slot, tasks } = task.work else {
        return Err(missing("a sink"));
    };

    let own = task.own_input(tasks)?;
    let result = with_sink(task.replica, *slot, |sink, spec, resources| {
        let spec = SinkSpec {
            interrupt: Arc::clone(&task.job.is_canceled),
            ..spec.clone()
        };
        sink.run_task(&spec, own, resources)
    })?;
    task.reports.push(result);
    task.send_receipt()
}
