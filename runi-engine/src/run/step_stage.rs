//! Applies a row-level step. `Then` conditions are steps without actions.

use super::context::RunContext;
use super::meter::{Counter, StageMeter};
use super::output::PieceOutput;
use super::slices::RemoteRows;
use crate::error::EngineError;
use crate::steps::{FailedRows, RowStep};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::SchemaRef;
use runi_io::rows::RowBatch;
use runi_model::contract::OnFail;
use runi_model::ir::RowsNode;
use runi_model::record::StageKind;
use runi_sql::{SizeLimits, TooLarge};
use rustc_hash::FxHashSet;
use std::sync::Arc;

pub(crate) struct StepStage {
    pub(crate) meter: Arc<StageMeter>,
    pub(super) step: RowStep,
    /// The slice that applies the step instead of this process.
    remote: Option<RemoteRows>,
    sensitive: FxHashSet<String>,
    /// The error messages for oversized values.
    too_large: [String; 2],
}

impl StepStage {
    pub(crate) fn compile(
        name: &str,
        kind: StageKind,
        node: &RowsNode,
        input: &SchemaRef,
        sensitive: &[String],
        context: &RunContext,
    ) -> Result<Self, EngineError> {
        let step = RowStep::compile(node, input, context.evaluation.clone())?;
        let rules = step
            .rules()
            .into_iter()
            .map(|(rule, title)| (rule, title, node.on_fail))
            .collect();
        let meter = Arc::new(StageMeter::new(name, kind, step.clauses(), rules));

        let too_large = [
            TooLarge::Value(SizeLimits::in_config(&context.evaluation.options)),
            TooLarge::Pairs,
        ]
        .map(|error| error.to_string());
        let remote = context
            .remote(name)
            .filter(|_| kind == StageKind::Rows)
            .map(|remote| RemoteRows::new(remote, node.clone()));

        Ok(Self {
            meter,
            step,
            remote,
            sensitive: sensitive.iter().cloned().collect(),
            too_large,
        })
    }

    pub(crate) fn output_schema(&self) -> SchemaRef {
        self.step.output_schema()
    }

    /// Returns the valid rows. Counts the others and quarantines rows that fail.
    pub(crate) fn apply(
        &self,
        rows: RowBatch,
        out: &mut PieceOutput,
    ) -> Result<RowBatch, EngineError> {
        if rows.is_empty() {
            return Ok(RowBatch {
                batch: arrow::array::RecordBatch::new_empty(self.output_schema()),
                origin: None,
            });
        }

        self.meter.timed(|| {
            out.count(&self.meter, Counter::Input, rows.len());
            let output = match &self.remote {
                Some(remote) => remote.apply(&rows, &self.output_schema())?,
                None => self.step.apply(rows)?,
            };

            for (clause, count) in output.filtered {
                out.tally.add(&self.meter, Counter::Filtered(clause), count);
            }
            for (rule, count) in output.violations.iter().enumerate() {
                out.tally.add(&self.meter, Counter::Violation(rule), *count);
            }
            for failed in &output.failed {
                self.quarantine(failed, out)?;
            }

            out.count(&self.meter, Counter::Passed, output.rows.len());
            Ok(output.rows)
        })
    }

    fn quarantine(&self, failed: &FailedRows, out: &mut PieceOutput) -> Result<(), EngineError> {
        if failed.policy == OnFail::Fail {
            let title = failed
                .reasons
                .first()
                .and_then(|reasons| reasons.first())
                .map_or("", |reason| reason.title.as_str());
            return Err(EngineError::RuleFailed {
                stage: self.meter.name().to_owned(),
                message: format!("a row violates \"{title}\", which has the policy `fail`"),
            });
        }

        // Whether a function such as `replace` exceeds the limit depends on the value, so a missing
        // row would leak it.
        let too_large = failed
            .reasons
            .iter()
            .flatten()
            .find(|reason| self.too_large.contains(&reason.error));
        if let Some(reason) = too_large.filter(|_| !self.sensitive.is_empty()) {
            let message = format!(
                "{}; the run ends, because the step reads sensitive data",
                reason.error
            );
            return Err(EngineError::RuleFailed {
                stage: self.meter.name().to_owned(),
                message,
            });
        }

        out.count(&self.meter, Counter::Quarantined, failed.rows.len());
        let every = BooleanBuffer::new_set(failed.rows.len());
        let reasons = |row: usize| failed.reasons.get(row).cloned().unwrap_or_default();
        out.quarantine.push_rows(
            self.meter.name(),
            None,
            &failed.rows,
            &every,
            &reasons,
            &self.sensitive,
        )
    }
}
