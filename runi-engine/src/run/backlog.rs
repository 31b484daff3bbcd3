//! Backpressure: bounds the memory of rows that are queued for an output.
//!
//! Workers finish the pieces of a source in any order, but outputs need them in source order, so
//! one slow piece holds up all later ones. Above the memory limit, only the worker with the oldest
//! piece continues. It only waits for its own rows to be written, never for other workers, so this
//! cannot deadlock.

use arrow::array::RecordBatch;
use arrow::buffer::Buffer;
use runi_io::batches::{MemoryFootprint, buffers};
use runi_model::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// The maximum memory of waiting rows in bytes. Each worker can exceed it by one batch.
const MAX_BYTES: usize = 64 << 20;

/// The rows of a source that wait for its outputs.
#[derive(Debug, Default)]
pub(crate) struct SourceBacklog {
    state: Mutex<BacklogState>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct BacklogState {
    all: MemoryFootprint,
    /// The waiting rows of each piece that a worker has not completed yet.
    pieces: BTreeMap<u64, MemoryFootprint>,
}

impl SourceBacklog {
    /// Starts a piece. It ends when the result is dropped.
    pub(crate) fn start(self: &Arc<Self>, seq: u64) -> StartedPiece {
        lock(&self.state)
            .pieces
            .insert(seq, MemoryFootprint::default());
        StartedPiece {
            backlog: Arc::clone(self),
            seq,
        }
    }

    /// Counts rows of a piece that are sent to an output, until the result is dropped.
    pub(crate) fn hold(self: &Arc<Self>, seq: u64, batches: &[RecordBatch]) -> HeldMemory {
        let buffers: Vec<Buffer> = batches.iter().flat_map(buffers).collect();
        let mut state = lock(&self.state);
        state.all.add(&buffers);
        if let Some(piece) = state.pieces.get_mut(&seq) {
            piece.add(&buffers);
        }
        HeldMemory {
            backlog: Arc::clone(self),
            seq,
            buffers,
        }
    }
}

/// A piece that a worker processes.
pub(crate) struct StartedPiece {
    backlog: Arc<SourceBacklog>,
    seq: u64,
}

impl StartedPiece {
    /// Waits until there is memory for more rows of this piece.
    pub(crate) async fn wait(&self) {
        loop {
            // Notifications count from here, so none is lost between the test and the wait.
            let changed = self.backlog.changed.notified();
            {
                let state = lock(&self.backlog.state);
                let oldest = state
                    .pieces
                    .first_key_value()
                    .filter(|(seq, _)| **seq == self.seq);
                if oldest.map_or(&state.all, |(_, piece)| piece).bytes() <= MAX_BYTES {
                    return;
                }
            }
            changed.await;
        }
    }
}

impl Drop for StartedPiece {
    fn drop(&mut self) {
        lock(&self.backlog.state).pieces.remove(&self.seq);
        self.backlog.changed.notify_waiters();
    }
}

/// The memory of rows that wait for an output.
#[derive(Debug)]
pub(crate) struct HeldMemory {
    backlog: Arc<SourceBacklog>,
    seq: u64,
    buffers: Vec<Buffer>,
}

impl Drop for HeldMemory {
    fn drop(&mut self) {
        let mut state = lock(&self.backlog.state);
        state.all.remove(&self.buffers);
        if let Some(piece) = state.pieces.get_mut(&self.seq) {
            piece.remove(&self.buffers);
        }
        drop(state);
        self.backlog.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::Int64Array;
    use std::time::Duration;

    #[tokio::test]
    async fn only_the_oldest_piece_continues_when_too_many_rows_wait() {
        let large = RecordBatch::try_from_iter([(
            "id",
            Arc::new(Int64Array::from(vec![0; MAX_BYTES / 8 + 1])) as _,
        )])
        .unwrap();
        let backlog = Arc::new(SourceBacklog::default());
        let (first, second) = (backlog.start(0), backlog.start(1));
        let held = backlog.hold(1, std::slice::from_ref(&large));
        first.wait().await;
        assert_waits(second.wait(), held).await;
        // The oldest piece waits for its own rows.
        let held = backlog.hold(0, &[large]);
        assert_waits(first.wait(), held).await;
    }

    /// Checks that `wait` ends when `held` is dropped, but not before.
    async fn assert_waits(wait: impl Future<Output = ()>, held: HeldMemory) {
        let mut wait = std::pin::pin!(wait);
        assert!(
            tokio::time::timeout(Duration::from_millis(10), &mut wait)
                .await
                .is_err()
        );
        drop(held);
        tokio::time::timeout(Duration::from_secs(60), wait)
            .await
            .unwrap();
    }
}
