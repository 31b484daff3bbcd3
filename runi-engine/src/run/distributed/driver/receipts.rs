//! Applies the receipts of a tree's tasks: adds their counts, and passes their outputs on.

use super::TreeJobs;
use crate::error::EngineError;
use crate::run::connect::missing;
use crate::run::distributed::outputs::{Channel, SinkSlot};
use crate::run::distributed::segments::{self, Segment};
use crate::run::distributed::task::TaskReceipt;
use crate::run::quarantine_writer::{QuarantineContent, QuarantinedRows};
use crate::run::receipt::Receipt;
use crate::run::sink_writer::ToSink;
use arrow::array::RecordBatch;
use runi_model::lock;

impl TreeJobs<'_> {
    pub(super) fn count(&self, counts: &Receipt) -> Result<(), EngineError> {
        self.execution.ledger.add(counts)
    }

    /// Passes the outputs of a task on to where a local run would have sent its rows.
    pub(super) async fn accept(&self, receipt: TaskReceipt) -> Result<(), EngineError> {
        let execution = self.execution;
        execution.context.examples.merge(receipt.examples);
        for seen in self.stages.stages.values().flat_map(|it| &it.seen_files) {
            receipt.seen_files.iter().for_each(|file| seen.add(file));
        }

        let task = receipt.counts.split();
        for (slot, part) in receipt.outputs.parts {
            match slot {
                SinkSlot::Data(slot) => execution.send_to_sink(slot, ToSink::Part(part)).await?,
                SinkSlot::Quarantine(index) => {
                    self.quarantine(task, QuarantineContent::Part(index, part))
                        .await?;
                }
            }
        }
        for (channel, segments) in receipt.outputs.segments {
            self.accept_segments(channel, segments, task).await?;
        }
        Ok(())
    }

    async fn quarantine(&self, task: u64, content: QuarantineContent) -> Result<(), EngineError> {
        let rows = QuarantinedRows {
            tree: self.tree,
            seq: task,
            content,
        };
        self.execution.send_to_quarantine(rows).await
    }

    async fn accept_segments(
        &self,
        channel: Channel,
        segments: Vec<Segment>,
        task: u64,
    ) -> Result<(), EngineError> {
        let (execution, staging) = (self.execution, &self.run.placement.staging);
        match channel {
            Channel::Feed(view) => {
                let feed = execution
                    .feeds
                    .get(&view)
                    .ok_or_else(|| missing("a feed"))?;
                feed.add_segments(segments);
            }
            Channel::Rejected => {
                execution.load_rejected_rows(self.stages.root, staging, &segments)?;
                let mut rejected = lock(&self.run.rejected);
                rejected
                    .entry(self.stages.root)
                    .or_default()
                    .extend(segments);
            }
            Channel::Referenced(node, index) => {
                let collector = self.stages.stage(node)?.collectors.get(index);
                let column = collector.ok_or_else(|| missing("a reference"))?.column();
                let mut references = lock(&self.run.references);
                references
                    .entry((self.tree, column.to_owned()))
                    .or_default()
                    .extend(segments);
            }
            _ => {
                for batch in segments::read(staging, &segments) {
                    execution.context.should_stop()?;
                    self.accept_rows(channel, batch?, task).await?;
                }
            }
        }
        Ok(())
    }

    async fn accept_rows(
        &self,
        channel: Channel,
        batch: RecordBatch,
        task: u64,
    ) -> Result<(), EngineError> {
        let execution = self.execution;
        match channel {
            Channel::Sink(slot) => {
                execution
                    .send_rows(self.tree, slot, None, task, vec![batch])
                    .await
            }
            Channel::Quarantine => self.quarantine(task, QuarantineContent::Batch(batch)).await,
            Channel::Delivered(node, index) => {
                let delivery = self.stages.stage(node)?.deliveries.get(index);
                delivery.ok_or_else(|| missing("a sink"))?.add(batch)
            }
            _ => Err(missing("an output")),
        }
    }
}
