//! Calls the servers in turn until one answers, as a program with a load balancer does.

use runi_api::v1::run::State;
use runi_api::v1::{GetRunRequest, Run, StartRunsRequest};
use runi_api::{Client, Credentials, connect};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tonic::{Request, Response, Status};

/// How long a cluster with faults may take to go on. On a busy computer, it can take a minute.
pub(super) const RECOVERY: Duration = Duration::from_secs(300);

pub(super) struct Caller {
    credentials: Credentials,
    /// The first one has answered last.
    addresses: Mutex<Vec<String>>,
    runtime: Runtime,
}

impl Caller {
    pub(super) fn new(credentials: Credentials, addresses: Vec<String>) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        Self {
            credentials,
            addresses: Mutex::new(addresses),
            runtime,
        }
    }

    pub(super) fn use_addresses(&self, addresses: Vec<String>) {
        *self.addresses.lock().unwrap() = addresses;
    }

    /// The cluster may get the call several times.
    pub(super) fn call<T>(
        &self,
        call: impl AsyncFn(&mut Client) -> Result<Response<T>, Status>,
    ) -> T {
        let start = Instant::now();
        loop {
            let address = self.addresses.lock().unwrap()[0].clone();
            let credentials = Credentials {
                address: address.clone(),
                ..self.credentials.clone()
            };
            // A server may stand still, or only be slow.
            let limit = Duration::from_secs(1) + start.elapsed() / 4;
            let answer = self.runtime.block_on(async {
                tokio::time::timeout(limit, call(&mut connect(&credentials).unwrap())).await
            });
            match answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer"))) {
                Ok(answer) => return answer.into_inner(),
                Err(status) => assert!(start.elapsed() < RECOVERY, "{status}"),
            }
            self.addresses
                .lock()
                .unwrap()
                .sort_by_key(|other| *other == address);
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Starts one run, and returns it after its end. `key` tells this request from all others.
    pub(super) fn run(&self, workspace: &str, scenario: &str, key: &str) -> Run {
        let request = || {
            let scenarios = vec![scenario.to_owned()];
            let mut request = Request::new(StartRunsRequest {
                workspace: workspace.to_owned(),
                scenarios,
                ..StartRunsRequest::default()
            });
            request
                .metadata_mut()
                .insert("idempotency-key", key.parse().unwrap());
            request
        };
        let id = self
            .call(async |client| client.start_runs(request()).await)
            .runs
            .remove(0)
            .id;
        let (mut events, mut changed) = (0, Instant::now());
        loop {
            let run =
                self.call(async |client| client.get_run(GetRunRequest { id: id.clone() }).await);
            if !matches!(run.state(), State::Waiting | State::Running) {
                return run;
            }
            if run.events.len() > events {
                (events, changed) = (run.events.len(), Instant::now());
            }
            assert!(
                changed.elapsed() < RECOVERY,
                "the run does not end: {run:?}"
            );
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}
