//! Runs a plan until it has produced enough rows. The rows are never written to disk.

use crate::chain::ChainPlan;
use crate::error::ReplError;
use arrow::array::RecordBatch;
use runi_engine::EngineError;
use runi_engine::run::{RunOptions, run};
use runi_io::StorageError;
use runi_io::connector::{Connector, DeliveryGuarantee};
use runi_io::sink::TransactionalSink;
use runi_io::sink::{
    BatchIdentity, BoxedStagedOutput, CommitOutcome, OutputSummary, SinkSpec, SinkWriter,
    StagedOutput,
};
use runi_model::ir::{DataLocation, StorageFormat};
use runi_model::record::RunRecord;
use runi_model::schema::Column;
use runi_model::types::DataType;
use runi_test::table::{TestRow, TestTable};
use runi_test::view;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

const SCHEME: &str = "session";

/// The planner recurses as deeply as expressions nest.
const STACK_SIZE: usize = 64 << 20;

/// The first rows of a table. Sensitive cells contain `***`.
#[derive(Debug, Clone, Default)]
pub struct PreviewRows {
    pub table: TestTable,
    /// The type of each column. Empty for listings such as `:tables`.
    pub types: Vec<DataType>,
    pub has_more: bool,
}

/// What to collect from a run.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RowRequest {
    /// Up to `limit` rows. The run stops early after `enough` rows.
    First { limit: usize, enough: Option<usize> },
    /// The number of all rows, and a digest that does not depend on their order.
    Digest,
}

#[derive(Debug, Default)]
pub(crate) struct FetchedRows {
    pub rows: PreviewRows,
    pub count: usize,
    pub digest: u128,
    /// Whether the run has done all that was needed.
    is_done: bool,
}

/// When to cancel a run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StopCondition<'a> {
    pub flag: &'a AtomicBool,
    /// The timeout of a preview. Previews wait for their run to exit, so that cancelled runs do not
    /// pile up.
    pub deadline: Option<Instant>,
}

pub(crate) fn find(
    plan: &ChainPlan,
    wanted: RowRequest,
    options: &RunOptions,
    stop: StopCondition<'_>,
) -> Result<(FetchedRows, RunRecord), ReplError> {
    // Fetch one extra row to detect whether there are more.
    let limit = if let RowRequest::First { limit, .. } = wanted {
        limit + 1
    } else {
        usize::MAX >> 1
    };
    let location = DataLocation::new(format!("{SCHEME}://rows"), StorageFormat::Arrow);
    let pipeline = view::masked(
        &plan.pipeline,
        plan.pipeline.nodes.clone(),
        &plan.node,
        Some(limit),
        location,
    );

    let collector = RowCollector {
        wanted,
        found: Arc::default(),
        interrupt: Arc::default(),
    };
    let options = RunOptions {
        connectors: options.connectors.clone().with(
            Connector::new(SCHEME, |location| location.scheme() == Some(SCHEME))
                .with_sink(Arc::new(collector.clone()), DeliveryGuarantee::ExactlyOnce),
        ),
        interrupt: Arc::clone(&collector.interrupt),
        // A single worker keeps the displayed rows deterministic.
        workers: Some(1),
        recorded: false,
        progress: Arc::default(),
        output_locks: Default::default(),
        ..options.clone()
    };

    let (sender, receiver) = channel();
    let thread = std::thread::Builder::new()
        .name("query".to_owned())
        .stack_size(STACK_SIZE);
    thread
        .spawn(move || sender.send(run(&pipeline, &options)).is_ok())
        .map_err(EngineError::io("start", "a thread"))?;

    let outcome = loop {
        match receiver.recv_timeout(Duration::from_millis(10)) {
            Ok(outcome) => break outcome,
            Err(RecvTimeoutError::Disconnected) => {
                return Err(ReplError::new("the query ended without a result"));
            }
            Err(RecvTimeoutError::Timeout)
                if stop.flag.load(Relaxed)
                    || stop.deadline.is_some_and(|end| Instant::now() > end) =>
            {
                collector.interrupt.store(true, Relaxed);
                // A join can take seconds to notice the interrupt, so let it exit in the
                // background.
                if stop.deadline.is_none() {
                    return Err(ReplError::stopped());
                }
            }
            Err(RecvTimeoutError::Timeout) => {}
        }
    };

    let mut found = std::mem::take(&mut *collector.found());
    match outcome.error {
        Some(EngineError::Interrupted) if found.is_done => {}
        Some(error) => return Err(error.into()),
        None => {}
    }

    let columns = &plan.node.schema.columns;
    found.rows.table.columns = columns.iter().map(|column| column.name.clone()).collect();
    found.rows.types = columns.iter().map(|Column { ty, .. }| ty.clone()).collect();
    Ok((found, outcome.record))
}

/// An in-memory sink that collects the rows.
#[derive(Debug, Clone)]
struct RowCollector {
    wanted: RowRequest,
    found: Arc<Mutex<FetchedRows>>,
    interrupt: Arc<AtomicBool>,
}

impl RowCollector {
    fn found(&self) -> MutexGuard<'_, FetchedRows> {
        runi_model::lock(&self.found)
    }
}

impl TransactionalSink for RowCollector {
    type Prepared = ();

    fn begin(&self, _: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter<()>>, StorageError> {
        Ok(Box::new(self.clone()))
    }

    fn commit(&self, prepared: Vec<()>) -> Vec<Result<CommitOutcome, StorageError>> {
        prepared
            .iter()
            .map(|()| Ok(CommitOutcome::Committed))
            .collect()
    }
}

impl SinkWriter<()> for RowCollector {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        let table = TestTable::from_batches(&batch.schema(), std::slice::from_ref(batch)).map_err(
            |error| StorageError::Other {
                context: "cannot show the rows".to_owned(),
                message: error.to_string(),
            },
        )?;

        let mut found = self.found();
        found.count += table.rows.len();
        match self.wanted {
            RowRequest::Digest => {
                found.digest = table
                    .rows
                    .iter()
                    .map(digest)
                    .fold(found.digest, u128::wrapping_add)
            }
            RowRequest::First { limit, enough } => {
                let rows = std::mem::take(&mut found.rows.table.rows)
                    .into_iter()
                    .chain(table.rows)
                    .take(limit)
                    .collect();
                found.rows.table = TestTable { rows, ..table };
                found.rows.has_more = found.count > limit;
                if enough.is_some_and(|enough| found.count >= enough) {
                    found.is_done = true;
                    self.interrupt.store(true, Relaxed);
                }
            }
        }

        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<BoxedStagedOutput<()>, StorageError> {
        Ok(self)
    }
}

impl StagedOutput<()> for RowCollector {
    fn summary(&self) -> OutputSummary {
        OutputSummary {
            path: PathBuf::from(SCHEME),
            bytes: 0,
            digest: String::new(),
            rows: self.found().count as u64,
        }
    }

    /// Marks the run as successful, then aborts it before it writes a journal, since there is
    /// nothing to commit.
    fn prepare(&mut self, _: &BatchIdentity) -> Result<(), StorageError> {
        self.found().is_done = true;
        Err(StorageError::Interrupted)
    }

    fn keep(&mut self, _: bool) {}
}

fn digest(row: &TestRow) -> u128 {
    let mut hasher = blake3::Hasher::new();
    for cell in row {
        hasher.update(&cell.as_ref().map_or(usize::MAX, String::len).to_le_bytes());
        hasher.update(cell.as_deref().unwrap_or_default().as_bytes());
    }
    let mut bytes = [0; 16];
    hasher.finalize_xof().fill(&mut bytes);
    u128::from_le_bytes(bytes)
}
