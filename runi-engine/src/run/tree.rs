//! Pushes rows through a tree: a source or a `select` with all row-level stages that follow it.
//!
//! This is synchronous and usually does no I/O: the input is a piece of rows, and the result is an
//! [`PieceOutput`]. If a contract has keys, its rows wait until all of them were read, and then
//! continue in order.

use super::buffer::{BufferedBatch, RowBuffer};
use super::context::RunContext;
use super::contract_stage::ContractStage;
use super::distributed::Channel;
use super::key_versions::SeenFiles;
use super::meter::{Counter, StageMeter};
use super::output::PieceOutput;
use super::retraction::KeyDelivery;
use super::since::NewRowFilter;
use super::sink_stage::SinkStage;
use super::step_stage::StepStage;
use super::stream::RepeatedRows;
use crate::error::EngineError;
use crate::rules::keys::BatchPosition;
use crate::rules::references::ReferenceSet;
use arrow::array::{ArrayRef, AsArray, Decimal128Array, RecordBatch};
use arrow::datatypes::{DataType, Decimal128Type, SchemaRef};
use runi_io::keys::KeyIdentities;
use runi_io::rows::{CellFailures, MalformedRecord, RowBatch};
use runi_model::ir::NodeId;
use runi_model::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

pub(crate) struct StageTree {
    pub(crate) root: NodeId,
    pub(crate) stages: BTreeMap<NodeId, NodeStage>,
}

/// A node with its contract, its checks and its sinks.
pub(crate) struct NodeStage {
    pub(crate) id: NodeId,
    /// The row counts for `read`, `valid` and `invalid` in assertions.
    pub(crate) meter: Arc<StageMeter>,
    /// A row-level step, or the `Then` conditions of a `select`.
    pub(crate) step: Option<StepStage>,
    /// The contract of a source or a step.
    pub(crate) contract: Option<BufferedContract>,
    /// Drops the rows of a source with `since=` that earlier runs have delivered.
    pub(crate) new_rows: Option<Arc<NewRowFilter>>,
    /// Only for a source with `since=last`.
    pub(crate) seen_files: Option<Arc<SeenFiles>>,
    /// `Then` conditions for the rows that reach the sinks.
    pub(crate) checks: Option<StepStage>,
    pub(crate) sinks: Vec<SinkStage>,
    pub(crate) children: Vec<NodeId>,
    /// Whether a feed sends this view to a `select`.
    pub(crate) is_fed: bool,
    /// The columns that the quarantine masks.
    pub(crate) sensitive: Vec<String>,
    /// The columns that other contracts refer to.
    pub(crate) collectors: Vec<ReferenceCollector>,
    /// One for each sink that retracts the keys which this node delivers in vain.
    pub(crate) deliveries: Vec<KeyDelivery>,
}

/// Collects the values of one column from the output of a node.
pub(crate) struct ReferenceCollector {
    column: String,
    at: usize,
    ty: DataType,
    identities: KeyIdentities,
    values: Mutex<ReferenceSet>,
}

impl ReferenceCollector {
    pub(crate) fn new(column: &str, schema: &SchemaRef) -> Result<Self, EngineError> {
        let at = schema
            .index_of(column)
            .map_err(EngineError::context("cannot find a referenced column"))?;
        let ty = schema.field(at).data_type();

        Ok(Self {
            column: column.to_owned(),
            at,
            ty: ty.clone(),
            identities: KeyIdentities::new(vec![ty.clone()])?,
            values: Mutex::new(ReferenceSet::new(ty)?),
        })
    }

    /// The index of the column.
    pub(super) fn index(&self) -> usize {
        self.at
    }

    pub(super) fn column(&self) -> &str {
        &self.column
    }

    pub(super) fn empty_set(&self) -> Result<ReferenceSet, EngineError> {
        ReferenceSet::new(&self.ty)
    }

    /// Adds the values of `batch`. In a task, they go to `channel` instead.
    fn add(
        &self,
        batch: &RecordBatch,
        channel: Channel,
        out: &mut PieceOutput,
    ) -> Result<(), EngineError> {
        let column = std::slice::from_ref(batch.column(self.at));
        let identities = self.identities.compute(column)?.into_iter().flatten();
        match &mut out.task {
            Some(task) => task.staged.push((channel, Self::encode(identities)?)),
            None => lock(&self.values).add_identities(identities),
        }
        Ok(())
    }

    /// Identities as rows. Decimals are Arrow's only numbers with 128 bits.
    pub(super) fn encode(
        identities: impl Iterator<Item = u128>,
    ) -> Result<RecordBatch, EngineError> {
        let column = Decimal128Array::from_iter_values(identities.map(u128::cast_signed));
        RecordBatch::try_from_iter([("identity", Arc::new(column) as ArrayRef)])
            .map_err(EngineError::context("cannot check a reference"))
    }

    /// The inverse of [`Self::encode`].
    pub(super) fn decode(batch: &RecordBatch) -> impl Iterator<Item = u128> {
        let values = batch.column(0).as_primitive::<Decimal128Type>().values();
        values.iter().map(|value| value.cast_unsigned())
    }
}

/// A contract and the rows that wait for its keys and references.
pub(crate) struct BufferedContract {
    pub(crate) stage: ContractStage,
    buffer: RowBuffer,
}

impl BufferedContract {
    pub(crate) fn new(stage: ContractStage) -> Self {
        Self {
            stage,
            buffer: RowBuffer::default(),
        }
    }

    /// Returns the valid rows. `None` if the rows must wait.
    pub(crate) fn check(
        &self,
        rows: &RowBatch,
        failures: &[CellFailures],
        at: BatchPosition,
        context: &RunContext,
        out: &mut PieceOutput,
    ) -> Result<Option<RowBatch>, EngineError> {
        let meter = Arc::clone(&self.stage.meter);
        meter.timed(|| {
            out.count(&meter, Counter::Input, rows.len());
            let mut verdicts = self.stage.mark(rows, failures)?;

            let knows_duplicates = self.stage.knows_duplicates(out);
            if let Some(task) = &mut out.task {
                // A task keeps no rows. A later pass reads them again.
                if !knows_duplicates {
                    task.keys
                        .extend(self.stage.key_entries(rows, Some(&verdicts), at)?);
                    return Ok(None);
                }
            } else if self.stage.is_barrier() {
                self.stage.collect_keys(rows, Some(&verdicts), at)?;
                let batch = BufferedBatch {
                    position: at,
                    rows: rows.clone(),
                    verdicts: Some(verdicts),
                };
                let dir = self
                    .stage
                    .may_spool()
                    .then_some(context.spool_dir.as_path());
                self.buffer.push(batch, dir)?;
                return Ok(None);
            }

            self.stage.mark_duplicates(rows, at, &mut verdicts, out)?;
            self.stage.split(rows, at, &verdicts, out).map(Some)
        })
    }

    /// Checks the waiting rows. Call it after the last row. Passes the valid rows to `next`, in
    /// order and with a new output for each batch.
    pub(crate) fn flush(
        &self,
        new_output: &dyn Fn() -> PieceOutput,
        next: &mut dyn FnMut(BatchPosition, RowBatch, PieceOutput) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        self.stage.finish_keys()?;
        let mut buffer = self.buffer.take();
        if self.stage.refers_to_itself() {
            self.stage
                .meter
                .timed(|| self.check_self_references(buffer.in_memory(), &new_output()))?;
        }

        buffer.drain(&mut |batch| {
            let mut out = new_output();
            let rows = self.stage.meter.timed(|| {
                let mut verdicts = match batch.verdicts {
                    Some(verdicts) => verdicts,
                    None => self.stage.mark(&batch.rows, &[])?,
                };
                self.stage
                    .mark_waiting(&batch.rows, batch.position, &mut verdicts, &out)?;
                self.stage
                    .split(&batch.rows, batch.position, &verdicts, &mut out)
            })?;
            next(batch.position, rows, out)
        })
    }

    /// Checks the references of a source to itself. All rows of a source wait in memory.
    fn check_self_references(
        &self,
        batches: &mut [BufferedBatch],
        out: &PieceOutput,
    ) -> Result<(), EngineError> {
        let mut waiting = Vec::with_capacity(batches.len());
        for batch in batches {
            if let Some(verdicts) = &mut batch.verdicts {
                self.stage
                    .mark_duplicates(&batch.rows, batch.position, verdicts, out)?;
                waiting.push((&batch.rows.batch, verdicts));
            }
        }
        self.stage.mark_self_references(&mut waiting)
    }
}

impl NodeStage {
    pub(super) fn contract_mut(&mut self) -> Option<&mut ContractStage> {
        self.contract.as_mut().map(|contract| &mut contract.stage)
    }

    /// Whether a source has to be read, rather than only counted. Call it when its duplicate keys
    /// are known.
    pub(super) fn needs_rows(&self) -> bool {
        let has_consumers = self.is_fed
            || !self.children.is_empty()
            || !self.sinks.is_empty()
            || !self.collectors.is_empty()
            || !self.deliveries.is_empty();
        let is_incremental = self.new_rows.is_some() || self.seen_files.is_some();
        let contract = self.contract.as_ref();

        has_consumers || is_incremental || contract.is_some_and(|it| it.stage.needs_rows())
    }

    /// The meter of each part, in the order of the rows. Some parts share a meter.
    pub(crate) fn meters(&self) -> Vec<&Arc<StageMeter>> {
        let mut all: Vec<_> = self.view_meters().collect();
        all.extend(self.checks.iter().map(|checks| &checks.meter));
        all.extend(self.sinks.iter().map(|sink| &sink.meter));
        let mut meters: Vec<&Arc<StageMeter>> = Vec::new();
        for meter in all {
            if !meters.iter().any(|other| Arc::ptr_eq(other, meter)) {
                meters.push(meter);
            }
        }
        meters
    }

    /// The meters of the stages that produce the node's view. Several may be the same.
    pub(super) fn view_meters(&self) -> impl Iterator<Item = &Arc<StageMeter>> {
        std::iter::once(&self.meter)
            .chain(self.step.iter().map(|step| &step.meter))
            .chain(self.contract.iter().map(|contract| &contract.stage.meter))
            .chain(self.new_rows.iter().map(|filter| &filter.meter))
    }
}

impl StageTree {
    pub(super) fn stage(&self, id: NodeId) -> Result<&NodeStage, EngineError> {
        self.stages
            .get(&id)
            .ok_or_else(|| EngineError::bug("cannot complete the run", "a node is missing"))
    }

    pub(super) fn root_contract(&self) -> Option<&ContractStage> {
        let contract = self.stages.get(&self.root)?.contract.as_ref();
        contract.map(|contract| &contract.stage)
    }

    /// The contracts of all nodes and sinks.
    pub(super) fn contracts(&self) -> impl Iterator<Item = &ContractStage> {
        let contracts = self.stages.values().flat_map(|stage| {
            let of_sinks = stage.sinks.iter().flat_map(|sink| &sink.contract);
            stage.contract.iter().chain(of_sinks)
        });
        contracts.map(|contract| &contract.stage)
    }

    /// The contracts at which rows would have to wait first.
    pub(super) fn first_barriers(&self) -> Vec<&ContractStage> {
        let (mut barriers, mut reached) = (Vec::new(), vec![self.root]);
        while let Some(stage) = reached.pop().and_then(|node| self.stages.get(&node)) {
            match &stage.contract {
                Some(contract) if contract.stage.is_barrier() => barriers.push(&contract.stage),
                _ => {
                    reached.extend(&stage.children);
                    let of_sinks = stage.sinks.iter().flat_map(|sink| &sink.contract);
                    barriers.extend(of_sinks.map(|it| &it.stage).filter(|it| it.is_barrier()));
                }
            }
        }
        barriers
    }

    /// Pushes a batch of the source through the tree.
    pub(crate) fn push_source(
        &self,
        rows: &RowBatch,
        failures: &[CellFailures],
        malformed: &[MalformedRecord],
        at: BatchPosition,
        context: &RunContext,
        out: &mut PieceOutput,
    ) -> Result<(), EngineError> {
        let root = self.stage(self.root)?;
        if let (Some(seen), Some(origin)) = (&root.seen_files, &rows.origin) {
            seen.add(&origin.chunk.file);
        }

        match &root.contract {
            _ if rows.is_empty() => {}
            None => {
                out.count(&root.meter, Counter::Input, rows.len());
                out.count(&root.meter, Counter::Passed, rows.len());
                self.forward(root, rows, at, context, out)?;
            }
            Some(contract) => {
                if let Some(rows) = contract.check(rows, failures, at, context, out)? {
                    self.forward(root, &rows, at, context, out)?;
                }
            }
        }

        out.count(&root.meter, Counter::Input, malformed.len());
        let contract = root.contract.as_ref().map(|contract| &contract.stage);
        let is_unchanged_table =
            contract.is_some_and(|contract| matches!(contract.repeated, Some(RepeatedRows::All)));
        for record in malformed {
            let mut new_rows = root.new_rows.iter();
            if is_unchanged_table || new_rows.any(|filter| !filter.select_malformed(record)) {
                out.count(&root.meter, Counter::Repeated, 1);
                continue;
            }

            out.count(&root.meter, Counter::Quarantined, 1);
            out.count(&root.meter, Counter::Malformed, 1);
            out.quarantine.push_malformed(
                root.meter.name(),
                contract.map(|contract| &*contract.binding),
                record,
                !root.sensitive.is_empty(),
            );
        }
        Ok(())
    }

    /// Pushes rows through the node `id` and all nodes that follow it.
    pub(crate) fn push(
        &self,
        id: NodeId,
        rows: &RowBatch,
        at: BatchPosition,
        context: &RunContext,
        out: &mut PieceOutput,
    ) -> Result<(), EngineError> {
        let stage = self.stage(id)?;
        let rows = match &stage.step {
            Some(step) => step.apply(rows.clone(), out)?,
            None => rows.clone(),
        };
        match &stage.contract {
            None => self.forward(stage, &rows, at, context, out),
            Some(contract) => match contract.check(&rows, &[], at, context, out)? {
                Some(rows) => self.forward(stage, &rows, at, context, out),
                None => Ok(()),
            },
        }
    }

    /// Sends the output of a node to feeds, other row-level steps and sinks.
    fn forward(
        &self,
        stage: &NodeStage,
        rows: &RowBatch,
        at: BatchPosition,
        context: &RunContext,
        out: &mut PieceOutput,
    ) -> Result<(), EngineError> {
        out.count(&stage.meter, Counter::Output, rows.len());
        if rows.is_empty() {
            return Ok(());
        }

        for (index, collector) in stage.collectors.iter().enumerate() {
            let current = match &stage.contract {
                Some(contract) => contract.stage.with_null_deletes(&rows.batch)?,
                None => rows.batch.clone(),
            };
            collector.add(&current, Channel::Referenced(stage.id, index), out)?;
        }

        let new_rows = stage
            .new_rows
            .as_ref()
            .map(|filter| filter.apply(rows, out));
        let new_rows = new_rows.transpose()?;
        let rows = new_rows.as_ref().unwrap_or(rows);
        if rows.is_empty() {
            return Ok(());
        }

        KeyDelivery::report_all(&stage.deliveries, stage.id, &rows.batch, out)?;
        if stage.is_fed
            && let Some(feed) = out.feeds.get_mut(stage.id.index())
        {
            feed.push(rows.batch.clone());
        }
        for child in &stage.children {
            self.push(*child, rows, at, context, out)?;
        }

        if stage.sinks.is_empty() {
            return Ok(());
        }
        let rows = match &stage.checks {
            Some(checks) => checks.apply(rows.clone(), out)?,
            None => rows.clone(),
        };
        super::sink_stage::distribute(&stage.sinks, rows, at, context, out)
    }

    pub(super) fn collector(&self, node: NodeId, column: &str) -> Option<&ReferenceCollector> {
        let mut collectors = self.stages.get(&node)?.collectors.iter();
        collectors.find(|collector| collector.column == column)
    }

    /// Takes the collected values of a column. Call it only once.
    pub(crate) fn collected(&self, node: NodeId, column: &str) -> Option<ReferenceSet> {
        let collector = self.collector(node, column)?;
        let empty = collector.empty_set().ok()?;
        Some(std::mem::replace(&mut *lock(&collector.values), empty))
    }

    /// Whether any stage other than the contract of the root can quarantine a row.
    pub(super) fn can_reject_after_root(&self) -> bool {
        self.stages.values().any(|stage| {
            let mut steps = stage.step.iter().chain(&stage.checks);
            let mut sinks = stage.sinks.iter();

            steps.any(|step| step.step.can_reject())
                || stage.id != self.root && stage.contract.is_some()
                || sinks.any(|sink| sink.contract.is_some() || !sink.unstorable.is_empty())
        })
    }

    /// Whether rows must wait at any stage of this tree.
    pub(crate) fn has_barrier(&self) -> bool {
        self.contracts().any(ContractStage::is_barrier)
    }

    /// Continues with the waiting rows, parents before children. Call it after the last row of the
    /// root. Calls `deliver` with the output of each batch, and `root_done` when all rows have left
    /// the root.
    pub(crate) fn flush(
        &self,
        context: &RunContext,
        new_output: &dyn Fn() -> PieceOutput,
        root_done: &dyn Fn(),
        deliver: &mut dyn FnMut(PieceOutput) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        for stage in self.stages.values() {
            if let Some(contract) = &stage.contract {
                contract.flush(new_output, &mut |at, rows, mut out| {
                    self.forward(stage, &rows, at, context, &mut out)?;
                    deliver(out)
                })?;
            }
            if stage.id == self.root {
                root_done();
            }

            for sink in &stage.sinks {
                let Some(contract) = &sink.contract else {
                    continue;
                };
                contract.flush(new_output, &mut |_, rows, mut out| {
                    sink.write(&rows, &mut out)?;
                    deliver(out)
                })?;
            }
        }
        Ok(())
    }
}
