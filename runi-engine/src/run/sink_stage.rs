//! Sends rows to the sinks, and applies their routes, contracts and masks.

use super::context::RunContext;
use super::meter::{Counter, StageMeter};
use super::output::PieceOutput;
use super::row_metadata::RowMetadata;
use super::tree::BufferedContract;
use super::unstorable::StorabilityCheck;
use crate::error::EngineError;
use crate::mask::MaskPlan;
use crate::rules::keys::BatchPosition;
use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::nullif;
use arrow::datatypes::{Field, Fields, Schema, SchemaRef};
use runi_io::batches::{batch_of, without_nulls};
use runi_io::rows::{DELETED, RowBatch};
use runi_model::ir::SinkNode;
use runi_model::sql::SqlBindings;
use runi_sql::CompiledExpr;
use rustc_hash::FxHashSet;
use std::sync::Arc;

pub(crate) struct SinkStage {
    /// The index in [`PieceOutput::sinks`].
    pub(crate) slot: usize,
    pub(crate) route: CompiledRoute,
    /// If there is a contract, this is its meter.
    pub(crate) meter: Arc<StageMeter>,
    /// Selects and casts the columns, but does not mask them.
    pub(crate) project: MaskPlan,
    pub(crate) contract: Option<BufferedContract>,
    /// Finds values that the format does not support.
    pub(crate) unstorable: Vec<StorabilityCheck>,
    /// The columns that the quarantine masks.
    pub(crate) sensitive: FxHashSet<String>,
    pub(crate) mask: MaskPlan,
    pub(crate) deletes: Option<CompiledDeletes>,
    pub(crate) metadata: RowMetadata,
}

pub(crate) enum CompiledRoute {
    All,
    When(CompiledExpr),
    Otherwise,
}

/// Marks the rows of a sink that only delete others.
pub(crate) struct CompiledDeletes {
    condition: CompiledExpr,
    /// Whether a delete may have nothing but its key. Those of a CDC stream are whole rows.
    pub(crate) are_partial: bool,
    /// The columns that identify and order the rows.
    needed: FxHashSet<String>,
}

impl CompiledDeletes {
    /// `None` if the write mode accepts no deletes. `input` is the schema of the sink's input.
    pub(crate) fn of_sink(
        sink: &SinkNode,
        input: &SchemaRef,
        variables: &SqlBindings,
        context: &RunContext,
    ) -> Result<Option<Self>, EngineError> {
        let Some(sql) = sink.mode.delete() else {
            return Ok(None);
        };

        let is_needed = |name: &&String| sink.is_needed_by_deletes(name);
        let names = sink.columns.iter().map(|column| &column.name);
        let is_cdc = context.stream.iter().any(|stream| stream.is_cdc());

        Ok(Some(Self {
            condition: context.compile(sql, input, variables)?,
            are_partial: sink.mode.requested_delete().is_some() && !is_cdc,
            needed: names.filter(is_needed).cloned().collect(),
        }))
    }

    /// Whether the value that a delete has in this column is irrelevant.
    pub(crate) fn ignores(&self, column: &str) -> bool {
        self.are_partial && !self.needed.contains(column)
    }

    /// Adds the column [`DELETED`] to `projected`, which has the sink's columns for the rows of
    /// `input`. Irrelevant values become null, so that no rule and no format can reject them.
    fn mark(
        &self,
        input: &RecordBatch,
        projected: &RecordBatch,
    ) -> Result<RecordBatch, EngineError> {
        let is_deleted = self.condition.evaluate_bool(input)?;
        if is_deleted.true_count() == 0 {
            return with_column(projected, DELETED, Arc::new(is_deleted));
        }

        let cleared = std::iter::zip(projected.schema_ref().fields(), projected.columns())
            .map(|(field, column)| {
                if self.ignores(field.name()) {
                    nullif(column, &is_deleted)
                } else {
                    Ok(Arc::clone(column))
                }
            })
            .collect::<Result<Vec<_>, _>>()
            .and_then(|columns| batch_of(projected.schema(), columns, projected.num_rows()))
            .map_err(EngineError::context("cannot mark the deleted rows"))?;
        with_column(&cleared, DELETED, Arc::new(is_deleted))
    }
}

/// Sends the rows of a node to its sinks.
pub(crate) fn distribute(
    sinks: &[SinkStage],
    rows: RowBatch,
    at: BatchPosition,
    context: &RunContext,
    out: &mut PieceOutput,
) -> Result<(), EngineError> {
    let mut rest: Option<BooleanBuffer> = None;
    for sink in sinks {
        match &sink.route {
            CompiledRoute::All => sink.push(&rows, at, context, out)?,
            CompiledRoute::When(condition) => {
                let verdict = condition.evaluate_bool(&rows.batch)?;
                // Null does not match, so these rows go to `otherwise`.
                let matched = without_nulls(verdict.values().clone(), &verdict);
                let open = rest
                    .take()
                    .unwrap_or_else(|| BooleanBuffer::new_set(rows.len()));
                let taken = &matched & &open;
                rest = Some(&open & &!&taken);
                sink.push(
                    &rows
                        .filter(&taken)
                        .map_err(EngineError::context("cannot filter the rows of a sink"))?,
                    at,
                    context,
                    out,
                )?;
            }
            CompiledRoute::Otherwise => {}
        }
    }

    for sink in sinks
        .iter()
        .filter(|sink| matches!(sink.route, CompiledRoute::Otherwise))
    {
        let open = rest
            .clone()
            .unwrap_or_else(|| BooleanBuffer::new_set(rows.len()));
        sink.push(
            &rows
                .filter(&open)
                .map_err(EngineError::context("cannot filter the rows of a sink"))?,
            at,
            context,
            out,
        )?;
    }
    Ok(())
}

impl SinkStage {
    fn push(
        &self,
        rows: &RowBatch,
        at: BatchPosition,
        context: &RunContext,
        out: &mut PieceOutput,
    ) -> Result<(), EngineError> {
        if rows.is_empty() {
            return Ok(());
        }

        let mut batch = self.project.apply(&rows.batch)?;
        if let Some(deletes) = &self.deletes {
            batch = deletes.mark(&rows.batch, &batch)?;
        }

        let rows = self
            .unstorable
            .iter()
            .try_fold(rows.with_batch(batch), |rows, unstorable| {
                self.quarantine(unstorable, rows, out)
            })?;
        if rows.is_empty() {
            return Ok(());
        }

        match &self.contract {
            None => {
                out.count(&self.meter, Counter::Input, rows.len());
                out.count(&self.meter, Counter::Passed, rows.len());
                self.write(&rows, out)
            }
            Some(contract) => match contract.check(&rows, &[], at, context, out)? {
                Some(rows) => self.write(&rows, out),
                None => Ok(()),
            },
        }
    }

    /// Quarantines rows with values that the format does not support, and returns the others.
    fn quarantine(
        &self,
        unstorable: &StorabilityCheck,
        rows: RowBatch,
        out: &mut PieceOutput,
    ) -> Result<RowBatch, EngineError> {
        let Some(broken) = unstorable.broken(&rows.batch) else {
            return Ok(rows);
        };
        let reason = Counter::Unstorable(unstorable.problem);
        for counter in [Counter::Input, Counter::Quarantined, reason] {
            out.count(&self.meter, counter, broken.count_set_bits());
        }

        out.quarantine.push_rows(
            self.meter.name(),
            self.contract
                .as_ref()
                .map(|contract| &*contract.stage.binding),
            &rows,
            &broken,
            &|row| unstorable.reasons(&rows.batch, row),
            &self.sensitive,
        )?;
        rows.filter(&!&broken)
            .map_err(EngineError::context("cannot filter rows"))
    }

    /// Masks the rows and adds them to the output.
    pub(crate) fn write(&self, rows: &RowBatch, out: &mut PieceOutput) -> Result<(), EngineError> {
        if rows.is_empty() || out.drops_rows() {
            return Ok(());
        }
        let mut batch = self.meter.timed(|| self.mask.apply(&rows.batch))?;
        for column in self.metadata.columns(rows) {
            let (name, values) = column?;
            batch = with_column(&batch, name, values)?;
        }
        if let Some(deleted) = rows.batch.column_by_name(DELETED) {
            batch = with_column(&batch, DELETED, Arc::clone(deleted))?;
        }
        if let Some(slot) = out.sinks.get_mut(self.slot) {
            slot.push(batch);
        }
        Ok(())
    }
}

fn with_column(
    batch: &RecordBatch,
    name: &str,
    column: ArrayRef,
) -> Result<RecordBatch, EngineError> {
    let fields = batch
        .schema()
        .fields()
        .iter()
        .cloned()
        .chain([Arc::new(Field::new(name, column.data_type().clone(), true))])
        .collect::<Fields>();
    let columns = batch.columns().iter().cloned().chain([column]).collect();
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)
        .map_err(EngineError::context("cannot add a column"))
}
