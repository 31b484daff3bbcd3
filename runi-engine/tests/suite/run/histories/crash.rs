//! Interrupts commits.

use super::steps::Crash;
use runi_io::StorageError;
use runi_io::connector::Connectors;
use runi_io::sink::{
    CommitOutcome, DynSink, PreparedCommit, SinkSpec, SinkWriter, TransactionalSink,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The error of a run whose journal another one has to complete.
pub(super) const INCOMPLETE_COMMIT: &str = "E0815";

pub(super) fn with_crash(connectors: Connectors, crash: Crash) -> Connectors {
    let commits = Arc::new(AtomicUsize::new(0));
    connectors.map_sinks(|inner| {
        Arc::new(CrashingSink {
            inner,
            crash,
            commits: Arc::clone(&commits),
        })
    })
}

/// Fails in phase two, which leaves the journal and the staged files behind, as a kill does.
#[derive(Debug)]
struct CrashingSink {
    inner: Arc<DynSink>,
    crash: Crash,
    /// Counts the commits of all connectors.
    commits: Arc<AtomicUsize>,
}

impl TransactionalSink for CrashingSink {
    type Prepared = PreparedCommit;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter>, StorageError> {
        self.inner.begin(spec)
    }

    fn commit(&self, prepared: Vec<PreparedCommit>) -> Vec<Result<CommitOutcome, StorageError>> {
        let earlier = self.commits.fetch_add(1, Ordering::SeqCst);
        if earlier < self.crash.successes {
            return self.inner.commit(prepared);
        }

        let outputs = prepared.len();
        if earlier == self.crash.successes && self.crash.is_after_commit {
            for result in self.inner.commit(prepared) {
                result.unwrap();
            }
        }

        let error = || StorageError::io("write", "target")(std::io::Error::other("crashed"));
        (0..outputs).map(|_| Err(error())).collect()
    }
}
