//! Limits the run time and output size of tests, because a few bytes in an untrusted workspace can
//! generate unbounded rows.

use crate::capture::CaptureError;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::ipc::reader::FileReader;
use runi_engine::EngineError;
use runi_engine::run::{RunOptions, run};
use runi_model::ir::{Pipeline, PluginProgram};
use runi_model::record::RunRecord;
use runi_plugin::PluginHost;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// The maximum time of a run.
const MAX_TIME: Duration = Duration::from_secs(60);
/// The maximum output size in bytes, both compressed on disk and in memory. Exceeds the maximum
/// size of a golden.
const MAX_BYTES: usize = 64 << 20;
/// The maximum number of values in an output.
const MAX_VALUES: usize = 4_000_000;

/// Runs a pipeline that writes its outputs to `directory`.
///
/// # Errors
/// When the run fails or exceeds a limit.
pub(crate) fn run_limited(
    pipeline: &Pipeline,
    options: &RunOptions,
    directory: &Path,
) -> Result<RunRecord, CaptureError> {
    compile_components(pipeline);

    let started = Instant::now();
    let (done, ended) = channel::<()>();
    let outcome = std::thread::scope(|scope| {
        scope.spawn(move || {
            // The channel is disconnected when the run has ended.
            while ended.recv_timeout(Duration::from_millis(20)) == Err(RecvTimeoutError::Timeout) {
                if started.elapsed() > MAX_TIME || size(directory) > MAX_BYTES as u64 {
                    options.interrupt.store(true, Relaxed);
                }
            }
        });
        let outcome = run(pipeline, options);
        drop(done);
        outcome
    });

    match outcome.error {
        Some(EngineError::Interrupted) if started.elapsed() > MAX_TIME => {
            Err(CaptureError::TooSlow {
                seconds: MAX_TIME.as_secs(),
            })
        }
        Some(EngineError::Interrupted) => Err(CaptureError::TooLarge),
        Some(error) => Err(error.into()),
        None => Ok(outcome.record),
    }
}

/// Fills the cache of WebAssembly components, so that compiling them does not count as run time.
fn compile_components(pipeline: &Pipeline) {
    for plugin in pipeline.plugins() {
        if matches!(plugin.program, PluginProgram::Component(_)) {
            // The run reports the error, with its location.
            let _ = PluginHost::new(Arc::clone(plugin)).prepare();
        }
    }
}

/// The total size of the files in a directory, recursively.
fn size(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| {
            entry.metadata().ok().map(|found| {
                if found.is_dir() {
                    size(&entry.path())
                } else {
                    found.len()
                }
            })
        })
        .sum()
}

/// Reads an output.
///
/// # Errors
/// When it cannot be read or exceeds a limit.
pub(crate) fn read_output(path: &Path) -> Result<(SchemaRef, Vec<RecordBatch>), CaptureError> {
    let file = File::open(path).map_err(EngineError::io("read", path))?;
    let reader =
        FileReader::try_new(file, None).map_err(EngineError::context("reading a captured sink"))?;
    let restored = |batch: &RecordBatch| {
        runi_io::json::restored_rows(batch).map_err(EngineError::context("reading a captured sink"))
    };
    let schema = restored(&RecordBatch::new_empty(reader.schema()))?.schema();
    let (mut batches, mut bytes, mut values) = (Vec::new(), 0, 0);
    for batch in reader {
        let batch = batch.map_err(EngineError::context("reading a captured sink"))?;
        bytes += batch.get_array_memory_size();
        values += batch.num_rows() * batch.num_columns();
        if bytes > MAX_BYTES || values > MAX_VALUES {
            return Err(CaptureError::TooLarge);
        }
        batches.push(restored(&batch)?);
    }
    Ok((schema, batches))
}
