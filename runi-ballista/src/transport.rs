//! The settings that drivers and executors share: connections, threads and Ballista's configuration.

mod listener;

use crate::credentials::Credentials;
use crate::error::DistributedError;
use ballista_core::extension::SessionConfigExt;
use datafusion::prelude::SessionConfig;
use futures::Stream;
use listener::TlsListener;
use std::io;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::runtime::{Handle, Runtime};
use tokio_rustls::server::TlsStream;
use tonic::transport::{ClientTlsConfig, Endpoint};

/// The largest gRPC message. Documents and receipts grow with the number of splits.
pub(crate) const MAX_MESSAGE_BYTES: usize = 1 << 30;

/// The gRPC header with the name of an executor: the caller of the scheduler, or the intended
/// recipient of a probe.
pub(crate) const EXECUTOR_HEADER: &str = "runi-executor";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Plans and nested expressions are processed recursively. Only the used part takes memory.
pub(crate) const STACK_BYTES: usize = 64 << 20;

/// A Tokio runtime that does not wait for its threads when it is dropped. They may be blocked, and
/// the caller may be asynchronous.
#[derive(Debug)]
pub(crate) struct BackgroundRuntime {
    runtime: Option<Runtime>,
    handle: Handle,
}

impl BackgroundRuntime {
    pub(crate) fn start(name: &str, threads: usize) -> Result<Self, DistributedError> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(threads.max(1))
            .thread_name(name)
            .thread_stack_size(STACK_BYTES)
            .enable_all()
            .build()
            .map_err(DistributedError::io("start a thread"))?;

        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for BackgroundRuntime {
    fn drop(&mut self) {
        let Some(runtime) = self.runtime.take() else {
            return;
        };

        // `shutdown_background` detaches the workers while they exit, which can crash in glibc:
        // https://sourceware.org/bugzilla/show_bug.cgi?id=19951. So another thread joins them. It
        // only gets the runtime after it has been detached itself.
        let (sender, receiver) = std::sync::mpsc::channel::<Runtime>();
        let joiner = std::thread::Builder::new().name("shutdown".to_owned());
        let has_joiner = joiner.spawn(move || drop(receiver.recv())).is_ok();

        if has_joiner {
            let _ = sender.send(runtime);
        } else {
            runtime.shutdown_background();
        }
    }
}

/// Adds mTLS to a client connection, and closes it if its server is silent for `timeout`.
pub(crate) fn secure(
    endpoint: Endpoint,
    tls: ClientTlsConfig,
    timeout: Duration,
) -> Result<Endpoint, tonic::transport::Error> {
    Ok(endpoint
        .tls_config(tls)?
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(timeout / 4)
        .keep_alive_timeout(timeout))
}

/// The connections whose clients have authenticated with mTLS. The stream never fails or ends. Call
/// this inside a runtime.
pub(crate) fn listen(
    listener: std::net::TcpListener,
    credentials: &Credentials,
) -> Result<impl Stream<Item = io::Result<TlsStream<TcpStream>>> + Send + use<>, DistributedError> {
    let listener = listener
        .set_nonblocking(true)
        .and_then(|()| tokio::net::TcpListener::from_std(listener))
        .map_err(DistributedError::io("listen"))?;
    let listener = TlsListener::new(listener, credentials.server()?);

    Ok(futures::stream::unfold(
        listener,
        |mut listener| async move {
            let connection = listener.accept().await;
            Some((Ok(connection), listener))
        },
    ))
}

/// The settings of Ballista's planner and shuffle operators. Those of the real plan are separate.
pub(crate) fn ballista_config() -> SessionConfig {
    SessionConfig::new_with_ballista()
        // A row is a whole block, so rows must not be collected into larger batches.
        .with_batch_size(1)
        .set_usize("ballista.shuffle.sort_based.batch_size", 1)
        // Blocks are compressed before they are encrypted.
        .set_str("ballista.shuffle.compression.codec", "none")
        .set_usize(
            "ballista.shuffle.sort_based.memory_limit_per_task_bytes",
            32 << 20,
        )
        // A shuffle file is named after the one partition that has produced it.
        .set_usize("ballista.scheduler.max_partitions_per_task", 1)
        // The scheduler would divide the table of partition numbers in another way.
        .with_repartition_file_scans(false)
}
