//! Runs the queries of sinks, such as the one that computes the versions for `mode=history`.

use super::evaluate::RunClock;
use super::session::{QuerySession, SessionOptions};
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::catalog::TableProvider;
use datafusion::catalog::streaming::StreamingTable;
use datafusion::common::DataFusionError;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use futures::StreamExt;
use runi_io::StorageError;
use runi_io::batches::batch_of;
use runi_io::floats::canonical_nans;
use runi_io::sink::{QueryPartition, QueryTable, SinkQuery, SinkQueryEngine};
use std::path::Path;
use std::sync::Arc;

/// The [`SinkQueryEngine`] that runs on DataFusion.
#[derive(Debug)]
pub struct DataFusionSinkQueries;

impl SinkQueryEngine for DataFusionSinkQueries {
    fn execute(
        &self,
        query: SinkQuery<'_>,
        each: &mut (dyn FnMut(RecordBatch) -> Result<(), StorageError> + Send),
    ) -> Result<(), StorageError> {
        const CONTEXT: &str = "cannot run the query of a sink";

        // Scans block on the shared I/O runtime, so they would deadlock on its workers.
        runi_io::runtime::on_own_thread(CONTEXT, || {
            let runtime = tokio::runtime::Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()
                .map_err(StorageError::context(CONTEXT))?;
            runtime.block_on(run(query, each))
        })?
    }
}

async fn run(
    query: SinkQuery<'_>,
    each: &mut (dyn FnMut(RecordBatch) -> Result<(), StorageError> + Send),
) -> Result<(), StorageError> {
    let failed = |error| QuerySession::failure(query.sink, &error);

    let mut tables: Vec<(String, Arc<dyn TableProvider>)> = Vec::new();
    for QueryTable {
        name,
        schema,
        partitions,
    } in query.tables
    {
        let scans = partitions.into_iter().map(|partition| {
            let schema = Arc::clone(&schema);
            Arc::new(PartitionScan { partition, schema }) as _
        });
        let table =
            StreamingTable::try_new(Arc::clone(&schema), scans.collect()).map_err(failed)?;
        tables.push((name.to_owned(), Arc::new(table)));
    }

    let options = SessionOptions {
        memory_limit: Some(query.memory_limit),
        spill_directory: query.spill_directory.map(Path::to_owned),
        ..SessionOptions::default()
    };
    let session = QuerySession::new(RunClock(chrono::Utc::now()), &options)?;
    let frame = session.plan(query.sql, &Vec::new(), &tables)?;

    let mut batches = frame.execute_stream().await.map_err(failed)?;
    while let Some(batch) = batches.next().await {
        each(batch.map_err(failed)?)?;
    }
    Ok(())
}

/// Another tool may have written the rows of a table.
fn with_canonical_nans(batch: &RecordBatch) -> Result<RecordBatch, DataFusionError> {
    let columns = batch.columns().iter().map(canonical_nans);
    let columns = columns.collect::<Result<Vec<_>, _>>()?;
    Ok(batch_of(batch.schema(), columns, batch.num_rows())?)
}

#[derive(Debug)]
struct PartitionScan {
    partition: Arc<dyn QueryPartition>,
    schema: SchemaRef,
}

impl PartitionStream for PartitionScan {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let batches = self
            .partition
            .scan(Arc::clone(&self.schema))
            .map(|batch| batch.map_err(|error| DataFusionError::External(Box::new(error))))
            .map(|batch| with_canonical_nans(&batch?));
        Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(&self.schema),
            futures::stream::iter(batches),
        ))
    }
}
