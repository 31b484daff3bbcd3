//! Feeds existing streams to an operator in place of its input.

use super::wrapped::{ExecOverride, WrapperExec};
use datafusion::common::{Result, internal_datafusion_err, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties};
use futures::channel::oneshot;
use futures::{TryStreamExt, stream};
use runi_model::lock;
use std::fmt;
use std::sync::{Arc, Mutex};

/// Replaces each partition of an input by a stream, which may be sent after the partition has
/// started. The input itself is not executed.
#[derive(Clone)]
pub(super) struct Handover(Arc<[Mutex<Channel>]>);

struct Channel {
    sender: Option<oneshot::Sender<SendableRecordBatchStream>>,
    receiver: Option<oneshot::Receiver<SendableRecordBatchStream>>,
}

impl Handover {
    /// Returns the handover for `input`, and the operator that receives its streams.
    pub(super) fn replace(input: &Arc<dyn ExecutionPlan>) -> (Self, Arc<dyn ExecutionPlan>) {
        let channels = (0..input.output_partitioning().partition_count()).map(|_| {
            let (sender, receiver) = oneshot::channel();
            Mutex::new(Channel {
                sender: Some(sender),
                receiver: Some(receiver),
            })
        });

        let handover = Self(channels.collect());
        let plan = WrapperExec::wrap(Arc::clone(input), handover.clone());
        (handover, plan)
    }

    pub(super) fn send(&self, partition: usize, batches: SendableRecordBatchStream) {
        let channel = self.0.get(partition);
        if let Some(sender) = channel.and_then(|channel| lock(channel).sender.take()) {
            // If the receiver is gone, nothing needs the rows.
            drop(sender.send(batches));
        }
    }
}

/// An operator with one partition, which can be executed once.
pub(super) fn stream_plan(batches: SendableRecordBatchStream) -> Arc<dyn ExecutionPlan> {
    let empty: Arc<dyn ExecutionPlan> = Arc::new(EmptyExec::new(batches.schema()));
    let (handover, plan) = Handover::replace(&empty);
    handover.send(0, batches);
    plan
}

impl fmt::Debug for Handover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::NAME)
    }
}

impl ExecOverride for Handover {
    const NAME: &'static str = "Handover";

    fn execute(
        &self,
        input: &Arc<dyn ExecutionPlan>,
        partition: usize,
        _: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let channel = self.0.get(partition);
        let Some(receiver) = channel.and_then(|channel| lock(channel).receiver.take()) else {
            return internal_err!("an input was executed twice");
        };

        let batches = stream::once(receiver)
            .map_err(|_| internal_datafusion_err!("an input was dropped"))
            .try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            input.schema(),
            batches,
        )))
    }
}
