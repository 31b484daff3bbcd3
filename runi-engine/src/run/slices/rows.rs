//! A row-level step in a slice. The run sends a batch, and waits for its result.

use super::wire::{self, RemoteStepError, SliceWork};
use super::{RemoteStep, SliceConnection, connection_lost};
use crate::error::EngineError;
use crate::quarantine::QuarantineReason;
use crate::steps::{FailedRows, RowStep, StepOutput};
use arrow::array::{AsArray, RecordBatch, UInt32Array};
use arrow::datatypes::{SchemaRef, UInt32Type};
use runi_io::rows::{RawCell, RawRecords, RowBatch, SourceChunk};
use runi_model::contract::OnFail;
use runi_model::ir::RowsNode;
use runi_model::lock;
use runi_sql::EvaluationContext;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Mutex};

/// A [`StepOutput`] without its rows. These follow: first those that have passed, then those of
/// each item of `failed`. Each batch of rows is followed by one with their positions in the input.
#[derive(Serialize, Deserialize)]
struct StepOutputHeader {
    filtered: Vec<(usize, u64)>,
    violations: Vec<u64>,
    failed: Vec<(Vec<Vec<QuarantineReason>>, OnFail)>,
}

pub(crate) struct RemoteRows {
    remote: RemoteStep,
    node: RowsNode,
    /// Each worker needs a connection while it waits for a result.
    idle: Mutex<Vec<SliceConnection>>,
}

impl RemoteRows {
    pub(crate) fn new(remote: RemoteStep, node: RowsNode) -> Self {
        Self {
            remote,
            node,
            idle: Mutex::default(),
        }
    }

    /// Like [`RowStep::apply`]. `schema` is that of the rows that pass.
    pub(crate) fn apply(
        &self,
        rows: &RowBatch,
        schema: &SchemaRef,
    ) -> Result<StepOutput, EngineError> {
        let idle = lock(&self.idle).pop();
        let connection = match idle {
            Some(connection) => connection,
            None => self.remote.start(
                SliceWork::Rows(self.node.clone()),
                &[RecordBatch::new_empty(rows.batch.schema())],
            )?,
        };
        // If the slice rejects the batch, its response has the reason.
        let _ = wire::send(&connection, &(), std::slice::from_ref(&rows.batch))
            .map_err(|_| connection.shutdown(std::net::Shutdown::Write));
        let (applied, batches) = self
            .remote
            .receive_response::<StepOutputHeader>(&connection)?;
        lock(&self.idle).push(connection);
        output(applied, batches, rows)
            .filter(|output| output.rows.batch.schema() == *schema)
            .ok_or_else(|| self.remote.protocol_error())
    }
}

/// Restores the origins of the rows. Returns `None` if the response does not match the input.
fn output(
    applied: StepOutputHeader,
    batches: Vec<RecordBatch>,
    input: &RowBatch,
) -> Option<StepOutput> {
    let mut batches = batches.into_iter();
    let mut next = || {
        let (batch, positions) = (batches.next()?, batches.next()?);
        let positions = positions
            .columns()
            .first()?
            .as_primitive_opt::<UInt32Type>()?;
        let fits = positions.len() == batch.num_rows()
            && positions
                .values()
                .iter()
                .all(|row| (*row as usize) < input.len());
        fits.then(|| RowBatch {
            batch,
            origin: input.origin.as_ref().map(|origin| origin.take(positions)),
        })
    };

    let rows = next()?;
    let failed = applied.failed.into_iter().map(|(reasons, policy)| {
        Some(FailedRows {
            rows: next()?,
            reasons,
            policy,
        })
    });
    Some(StepOutput {
        rows,
        filtered: applied.filtered,
        failed: failed.collect::<Option<_>>()?,
        violations: applied.violations,
    })
}

pub(super) fn serve(
    connection: &SliceConnection,
    node: &RowsNode,
    inputs: &[RecordBatch],
    evaluation: EvaluationContext,
) -> Result<(), EngineError> {
    let input = inputs
        .first()
        .ok_or_else(|| EngineError::bug("cannot prepare a step", "its input is missing"))?;
    let step = RowStep::compile(node, &input.schema(), evaluation)?;

    loop {
        for batch in wire::receive::<()>(connection).map_err(connection_lost)?.1 {
            let chunk = SourceChunk {
                source: "".into(),
                file: "".into(),
                raw: Box::new(InRun),
            };
            let StepOutput {
                rows,
                filtered,
                failed,
                violations,
            } = step.apply(RowBatch::from_chunk(batch, chunk))?;

            let mut batches = Vec::new();
            for rows in std::iter::once(&rows).chain(failed.iter().map(|failed| &failed.rows)) {
                let position = |row| {
                    rows.origin
                        .as_ref()
                        .map_or(row, |origin| origin.record(row)) as u32
                };
                let positions =
                    Arc::new(UInt32Array::from_iter_values((0..rows.len()).map(position)));
                let positions = RecordBatch::try_from_iter([("row", positions as _)]);
                batches.extend([
                    rows.batch.clone(),
                    positions.map_err(EngineError::context("cannot number the rows of a step"))?,
                ]);
            }

            let failed = failed
                .into_iter()
                .map(|failed| (failed.reasons, failed.policy))
                .collect();
            wire::send(
                connection,
                &Ok::<_, RemoteStepError>(StepOutputHeader {
                    filtered,
                    violations,
                    failed,
                }),
                &batches,
            )
            .map_err(connection_lost)?;
        }
    }
}

/// Placeholder records. Only the run has the originals, but the slice needs origins to report which
/// rows failed.
#[derive(Debug)]
struct InRun;

impl RawRecords for InRun {
    fn cells(&self, _: usize) -> Vec<RawCell> {
        Vec::new()
    }

    fn number(&self, row: usize) -> u64 {
        row as u64 + 1
    }

    fn line(&self, _: usize) -> Option<u64> {
        None
    }
}
