//! Opens shuffle files, with Ballista's reader on the same executor and its client on any other.

use super::envelope;
use super::error::FileError;
use crate::control;
use crate::error::root_cause;
use crate::transport::{EXECUTOR_HEADER, MAX_MESSAGE_BYTES, secure};
use arrow_flight::flight_service_client::FlightServiceClient;
use ballista_core::client::BallistaClient;
use ballista_core::error::BallistaError;
use ballista_core::execution_plans::ShuffleReaderExec;
use ballista_core::extension::BallistaConfigGrpcEndpoint;
use ballista_core::serde::scheduler::{ExecutorMetadata, PartitionLocation};
use datafusion::common::runtime::JoinSet;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::{ExecutionPlan, Partitioning};
use runi_model::lock;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;
use tonic::metadata::AsciiMetadataValue;
use tonic::metadata::errors::InvalidMetadataValue;
use tonic::transport::{ClientTlsConfig, Endpoint};
use tonic::{Request, Status};

/// How many bytes of a file are fetched ahead of its reader.
const STREAM_WINDOW: u32 = 2 << 20;

/// The maximum of HTTP/2. Files that wait for their reader must not hold up the others.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;

const CONNECT_ATTEMPTS: u8 = 2;
const RETRY_DELAY_MS: u64 = 200;

/// How many new connections must fail in a row before a port counts as unreachable.
const PROBE_ATTEMPTS: usize = 3;

#[derive(Debug, thiserror::Error)]
enum ProbeError {
    #[error("{}", root_cause(.0))]
    Connect(#[from] tonic::transport::Error),

    #[error("{}", .0.message())]
    Call(#[from] Status),

    #[error(transparent)]
    Name(#[from] InvalidMetadataValue),

    #[error("it does not answer")]
    Silent,
}

/// The connections to other executors.
pub(crate) struct Peers {
    tls: ClientTlsConfig,
    /// How long a peer may be silent.
    timeout: Duration,
    endpoints: Arc<BallistaConfigGrpcEndpoint>,
    /// By executor. All tasks of a stage start with the same producers, so a connection for each of
    /// their requests would exceed the handshakes that a port allows.
    clients: Mutex<HashMap<String, Arc<OnceCell<BallistaClient>>>>,
    /// Drives the connections, which must answer pings while all task threads are busy.
    runtime: Handle,
}

impl Peers {
    pub(crate) fn new(tls: ClientTlsConfig, timeout: Duration, runtime: Handle) -> Self {
        let client_tls = tls.clone();
        let endpoints = BallistaConfigGrpcEndpoint::new(Arc::new(move |endpoint| {
            Ok(secure(endpoint, client_tls.clone(), timeout)?)
        }));

        Self {
            tls,
            timeout,
            endpoints: Arc::new(endpoints),
            clients: Mutex::default(),
            runtime,
        }
    }

    /// Checks that `executor` answers at `address`, which is `HOST:PORT`.
    pub(crate) async fn probe(
        &self,
        executor: &str,
        address: &str,
    ) -> Result<(), control::Unreachable> {
        let attempts = async {
            for _ in 1..PROBE_ATTEMPTS {
                if self.probe_once(executor, address).await.is_ok() {
                    return Ok(());
                }
                tokio::time::sleep(Duration::from_millis(RETRY_DELAY_MS)).await;
            }
            self.probe_once(executor, address).await
        };

        let result = tokio::time::timeout(self.timeout, attempts).await;
        let result = result.unwrap_or(Err(ProbeError::Silent));
        result.map_err(|cause| control::Unreachable {
            executor: executor.to_owned(),
            address: address.to_owned(),
            cause: cause.to_string(),
        })
    }

    async fn probe_once(&self, executor: &str, address: &str) -> Result<(), ProbeError> {
        let endpoint = Endpoint::from_shared(format!("https://{address}"))?;
        let endpoint = secure(endpoint, self.tls.clone(), self.timeout)?;
        let mut client = FlightServiceClient::new(endpoint.connect().await?);

        // All executors have certificates for the same name, so TLS cannot tell them apart.
        let name: AsciiMetadataValue = executor.parse()?;
        let mut request = Request::new(arrow_flight::Empty {});
        request.metadata_mut().insert(EXECUTOR_HEADER, name);
        client.list_actions(request).await?;
        Ok(())
    }

    /// Opens a file of another executor. If that fails or takes long, its port is probed.
    async fn open(
        self: Arc<Self>,
        file: PartitionLocation,
    ) -> Result<SendableRecordBatchStream, FileError> {
        let executor = &file.executor_meta;
        let address = format!("{}:{}", executor.host, executor.port);

        let mut request = std::pin::pin!(self.request(&file));
        loop {
            let has_failed = match tokio::time::timeout(self.timeout, &mut request).await {
                Ok(Ok(envelopes)) => return Ok(envelopes),
                Ok(Err(error)) => {
                    tracing::debug!(address, %error, "cannot fetch a shuffle file");
                    true
                }
                Err(_) => false,
            };

            let probed = self.probe(&executor.id, &address).await;
            probed.map_err(FileError::Unreachable)?;
            if has_failed {
                return Err(FileError::Unavailable);
            }
        }
    }

    /// Streams a file. `ShuffleReaderExec` would load all of it into memory first.
    async fn request(
        &self,
        file: &PartitionLocation,
    ) -> Result<SendableRecordBatchStream, BallistaError> {
        let executor = &file.executor_meta;
        let mut client = self.client(executor).await?;
        let (partition, layout) = (&file.partition_id, file.layout());
        client
            .fetch_partition(&executor.id, partition, file.file_id, layout, false)
            .await
    }

    async fn client(&self, executor: &ExecutorMetadata) -> Result<BallistaClient, BallistaError> {
        let cell = Arc::clone(lock(&self.clients).entry(executor.id.clone()).or_default());
        let client = cell.get_or_try_init(|| self.connect(executor)).await?;
        Ok(client.clone())
    }

    async fn connect(&self, executor: &ExecutorMetadata) -> Result<BallistaClient, BallistaError> {
        BallistaClient::try_new(
            &executor.host,
            executor.port,
            MAX_MESSAGE_BYTES,
            true,
            Some(Arc::clone(&self.endpoints)),
            CONNECT_ATTEMPTS,
            RETRY_DELAY_MS,
            CONNECTION_WINDOW,
            STREAM_WINDOW,
        )
        .await
    }
}

/// The shuffle files of the executor that runs a task.
#[derive(Clone)]
pub(crate) struct OwnFiles {
    pub(crate) executor: String,
    pub(crate) directory: String,
    /// The context that Ballista has created for the task.
    pub(crate) context: Arc<TaskContext>,
}

#[derive(Clone)]
pub(crate) struct Fetcher {
    pub(crate) peers: Arc<Peers>,
    /// `None` on the driver.
    pub(crate) own: Option<OwnFiles>,
}

impl Fetcher {
    /// The envelopes of a file.
    pub(super) async fn open(
        &self,
        file: &PartitionLocation,
    ) -> Result<SendableRecordBatchStream, FileError> {
        if let Some(own) = &self.own
            && own.executor == file.executor_meta.id
        {
            return own.open(file);
        }

        let mut request = JoinSet::new();
        let open = Arc::clone(&self.peers).open(file.clone());
        request.spawn_on(open, &self.peers.runtime);
        match request.join_next().await {
            Some(Ok(opened)) => opened,
            _ => Err(FileError::Incomplete),
        }
    }
}

impl OwnFiles {
    fn open(&self, file: &PartitionLocation) -> Result<SendableRecordBatchStream, FileError> {
        // Ballista would try to fetch a missing file over the network, without credentials.
        let path = file.path(&self.directory);
        let found = path.map_err(|_| FileError::Unavailable)?.metadata();
        found.map_err(|error| FileError::Io(Arc::new(error)))?;

        self.read(file).map_err(|_| FileError::Unavailable)
    }

    fn read(
        &self,
        file: &PartitionLocation,
    ) -> datafusion::common::Result<SendableRecordBatchStream> {
        let reader = ShuffleReaderExec::try_new(
            file.partition_id.stage_id,
            vec![vec![file.clone()]],
            envelope::schema(),
            Partitioning::UnknownPartitioning(1),
        )?;
        let reader = reader.with_work_dir(self.directory.clone());
        reader.execute(0, Arc::clone(&self.context))
    }
}
