//! Stops waiting for a state after a signal or a timeout, however its connector blocks.

use super::{StateStore, StateTarget, StoredState};
use crate::dataset::{RowIntegrity, StoredDataset};
use crate::error::StorageError;
use runi_model::interval::Interval;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

/// How often the interrupt flag is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The same as for the threads of a run, because nested schemas are decoded recursively. In bytes.
const STACK_SIZE: usize = 16 << 20;

/// Runs each read of a database or an object store on its own thread, and abandons it once
/// `interrupt` is set. This is safe because a read changes nothing.
#[derive(Debug)]
pub(super) struct InterruptibleStore {
    pub(super) inner: Arc<dyn StateStore>,
    pub(super) interrupt: Arc<AtomicBool>,
}

impl InterruptibleStore {
    fn read<T, F>(&self, target: &StateTarget<'_>, read: F) -> Result<T, StorageError>
    where
        T: Send + 'static,
        F: FnOnce(&dyn StateStore, &StateTarget<'_>) -> Result<T, StorageError> + Send + 'static,
    {
        // Local files wait for no peer, and a thread costs more than reading their state.
        if target.location.scheme().is_none() && !target.location.format.is_database() {
            return read(self.inner.as_ref(), target);
        }

        let store = Arc::clone(&self.inner);
        let (root, location) = (target.root.to_owned(), target.location.clone());
        let span = tracing::Span::current();
        let (sender, receiver) = channel();

        std::thread::Builder::new()
            .name("state".to_owned())
            .stack_size(STACK_SIZE)
            .spawn(move || {
                let target = StateTarget {
                    root: &root,
                    location: &location,
                };
                // Nobody receives the result of an abandoned read.
                let _ = sender.send(span.in_scope(|| read(store.as_ref(), &target)));
            })
            .map_err(StorageError::context("cannot start a thread"))?;

        loop {
            match receiver.recv_timeout(POLL_INTERVAL) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(StorageError::bug(
                        "cannot read a state",
                        "a thread panicked",
                    ));
                }
                Err(RecvTimeoutError::Timeout) if self.interrupt.load(Relaxed) => {
                    return Err(StorageError::Interrupted);
                }
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
    }
}

impl StateStore for InterruptibleStore {
    fn load(&self, target: &StateTarget<'_>) -> Result<StoredDataset, StorageError> {
        self.read(target, |store, target| store.load(target))
    }

    fn load_for(
        &self,
        target: &StateTarget<'_>,
        intervals: &[Interval],
    ) -> Result<StoredDataset, StorageError> {
        let intervals = intervals.to_vec();
        self.read(target, move |store, target| {
            store.load_for(target, &intervals)
        })
    }

    fn read_state(&self, target: &StateTarget<'_>) -> Result<StoredState, StorageError> {
        self.read(target, |store, target| store.read_state(target))
    }

    fn verify_rows(
        &self,
        target: &StateTarget<'_>,
        interval: Option<Interval>,
    ) -> Result<RowIntegrity, StorageError> {
        self.read(target, move |store, target| {
            store.verify_rows(target, interval)
        })
    }

    fn record_erasure(&self, target: &StateTarget<'_>) -> Result<(), StorageError> {
        // A write must not continue after its caller has returned.
        self.inner.record_erasure(target)
    }

    fn count_rows(&self, target: &StateTarget<'_>) -> Result<u64, StorageError> {
        self.read(target, |store, target| store.count_rows(target))
    }

    fn replaced_columns(&self, target: &StateTarget<'_>) -> Result<Vec<String>, StorageError> {
        self.read(target, |store, target| store.replaced_columns(target))
    }

    fn has_objects_below(&self, target: &StateTarget<'_>) -> Result<bool, StorageError> {
        self.read(target, |store, target| store.has_objects_below(target))
    }

    fn is_delta_log(&self, target: &StateTarget<'_>) -> Result<bool, StorageError> {
        self.read(target, |store, target| store.is_delta_log(target))
    }
}
