//! Calls the servers in turn until one answers, as a program with a load balancer does.

use super::Cluster;
use runi_api::v1::run::State;
use runi_api::v1::{GetRunRequest, RefreshRequest, Run, StartRunsRequest};
use runi_api::{Client, Credentials, LoginsClient, connect, secure_channel};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tonic::{Code, Request, Response, Status};

/// How long a cluster with faults may take to go on. On a busy computer, it can take a minute.
pub(super) const RECOVERY: Duration = Duration::from_secs(300);

/// Credentials whose access token can be refreshed, such as after a clock has jumped.
#[derive(Clone)]
pub(super) struct Session {
    pub credentials: Credentials,
    refresh_token: String,
}

impl Cluster {
    pub(super) fn session(&self) -> Session {
        Session {
            credentials: self.own_credentials(),
            refresh_token: self.login()["refresh_token"].as_str().unwrap().to_owned(),
        }
    }
}

impl Session {
    pub(super) fn at(&self, address: &str) -> Self {
        let mut session = self.clone();
        address.clone_into(&mut session.credentials.address);
        session
    }

    /// Keeps the old token if the server does not answer soon.
    pub(super) async fn refresh(&mut self) {
        let Credentials {
            address,
            ca_certificate,
            token,
        } = &mut self.credentials;
        let mut client = LoginsClient::new(secure_channel(address, ca_certificate).unwrap());
        let refresh_token = self.refresh_token.clone();

        let call = client.refresh(RefreshRequest { refresh_token });
        if let Ok(Ok(access)) = tokio::time::timeout(Duration::from_secs(2), call).await {
            *token = access.into_inner().token;
        }
    }
}

pub(super) struct Caller {
    session: Mutex<Session>,
    /// The first one has answered last.
    addresses: Mutex<Vec<String>>,
    runtime: Runtime,
}

impl Caller {
    pub(super) fn new(session: Session, addresses: Vec<String>) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        Self {
            session: Mutex::new(session),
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
            let mut session = self.session.lock().unwrap().at(&address);
            // A server may stand still, or only be slow.
            let limit = Duration::from_secs(1) + start.elapsed() / 4;
            let answer = self.runtime.block_on(async {
                tokio::time::timeout(limit, call(&mut connect(&session.credentials).unwrap())).await
            });
            match answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer"))) {
                Ok(answer) => return answer.into_inner(),
                Err(status) => {
                    assert!(start.elapsed() < RECOVERY, "{status}");
                    if status.code() == Code::Unauthenticated {
                        self.runtime.block_on(session.refresh());
                        *self.session.lock().unwrap() = session;
                    }
                }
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
