//! Fetches the documents of runs and jobs, and keeps what the host has made of them.

use crate::control::DocumentId;
use crate::control::control_client::ControlClient;
use crate::host::{HostedJob, HostedRun, RunHost, TaskFailure};
use crate::transport::MAX_MESSAGE_BYTES;
use datafusion::common::{DataFusionError, Result, exec_datafusion_err};
use runi_io::sealed::RunKey;
use runi_model::lock;
use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};
use tokio::sync::{OnceCell, watch};
use tonic::Code;
use tonic::transport::Channel;
use zeroize::Zeroizing;

/// By the ID of the document. Concurrent tasks wait for the first one to fill a cell.
type Cache<T> = Mutex<HashMap<u64, Arc<OnceCell<Arc<T>>>>>;

/// A job that has tasks on this executor.
pub(super) struct JobEntry {
    id: u64,
    hosted: OnceCell<Arc<dyn HostedJob>>,
    is_released: watch::Sender<bool>,
}

impl JobEntry {
    /// Completes once the driver no longer needs the tasks of the job.
    pub(super) async fn released(&self) {
        // The sender lives as long as `self`.
        let _ = self.is_released.subscribe().wait_for(|it| *it).await;
    }

    fn release(&self) {
        self.is_released.send_replace(true);
        if let Some(job) = self.hosted.get() {
            job.cancel();
        }
    }
}

pub(super) struct Documents {
    client: ControlClient<Channel>,
    host: Arc<dyn RunHost>,
    key: RunKey,
    runs: Cache<dyn HostedRun>,
    jobs: Mutex<HashMap<u64, Arc<JobEntry>>>,
}

impl Documents {
    pub(super) fn new(channel: Channel, host: Arc<dyn RunHost>, key: RunKey) -> Self {
        Self {
            client: ControlClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES),
            host,
            key,
            runs: Mutex::default(),
            jobs: Mutex::default(),
        }
    }

    pub(super) async fn fetch(&self, id: u64) -> Result<Vec<u8>> {
        let response = self.client.clone().get_document(DocumentId { id }).await;

        // Ballista retries I/O errors, which is pointless once the job has ended.
        let failed = |status: tonic::Status| match status.code() {
            Code::NotFound => exec_datafusion_err!("the job has ended"),
            _ => DataFusionError::from(io::Error::other(status.message().to_owned())),
        };
        Ok(response.map_err(failed)?.into_inner().content)
    }

    pub(super) fn job(&self, id: u64) -> Arc<JobEntry> {
        let new_entry = || {
            Arc::new(JobEntry {
                id,
                hosted: OnceCell::new(),
                is_released: watch::channel(false).0,
            })
        };
        Arc::clone(lock(&self.jobs).entry(id).or_insert_with(new_entry))
    }

    pub(super) async fn open_job(&self, run: u64, job: &JobEntry) -> Result<Arc<dyn HostedJob>> {
        let open = || async {
            let run = self.run(run).await?;
            let document = self.fetch(job.id).await?;
            self.call_host(move || run.open_job(&document)).await
        };
        let opened = job.hosted.get_or_try_init(open).await.cloned()?;

        // It may have been released while it was being opened.
        if *job.is_released.borrow() {
            opened.cancel();
        }
        Ok(opened)
    }

    async fn run(&self, run: u64) -> Result<Arc<dyn HostedRun>> {
        let open = || async {
            let document = Zeroizing::new(self.fetch(run).await?);
            let (host, key) = (Arc::clone(&self.host), self.key.clone());
            self.call_host(move || host.open_run(&document, &key)).await
        };

        let cell = Arc::clone(lock(&self.runs).entry(run).or_default());
        let opened = cell.get_or_try_init(open).await.cloned()?;

        // It may have been released while it was being opened.
        if !lock(&self.runs).contains_key(&run) {
            opened.cancel();
        }
        Ok(opened)
    }

    /// Calls a blocking method of the host.
    pub(super) async fn call_host<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> Result<T, TaskFailure> + Send + 'static,
    ) -> Result<T> {
        // The message of a panic may quote a value.
        let result = tokio::task::spawn_blocking(call).await;
        let result = result.map_err(|_| exec_datafusion_err!("planning a task has panicked"))?;
        result.map_err(|failure| failure.seal(&self.key))
    }

    /// Describes each open run, by its document.
    pub(super) fn map_runs<T>(&self, describe: impl Fn(&dyn HostedRun) -> T) -> HashMap<u64, T> {
        let runs = lock(&self.runs);
        let open = runs.iter().filter_map(|(id, run)| Some((*id, run.get()?)));
        open.map(|(id, run)| (id, describe(run.as_ref()))).collect()
    }

    /// Forgets a run or a job, and stops its tasks.
    pub(super) fn release(&self, id: u64) {
        let job = lock(&self.jobs).remove(&id);
        if let Some(job) = job {
            job.release();
        }

        let run = lock(&self.runs).remove(&id);
        if let Some(run) = run.as_ref().and_then(|run| run.get()) {
            run.cancel();
        }
    }

    pub(super) fn release_all(&self) {
        let mut ids: Vec<u64> = lock(&self.jobs).keys().copied().collect();
        ids.extend(lock(&self.runs).keys().copied());
        ids.into_iter().for_each(|id| self.release(id));
    }
}
