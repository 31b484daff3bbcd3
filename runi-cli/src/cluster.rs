//! The client that commands use to call a cluster, with failover and retries.

use crate::cli::GlobalArgs;
use crate::error::CommandError;
use crate::login::{SavedCredentials, VARIABLE};
use crate::shell::Shell;
use crate::workspace;
use runi_api::v1::run::State;
use runi_api::v1::{GetRunRequest, GetStatusRequest, ListScenariosRequest, Run, Scenario};
use runi_api::{Client, Credentials, Location, WARNING, connect, is_leader_unavailable};
use runi_http::RetryPolicy;
use runi_model::diagnostics;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::error::Error as _;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tonic::{Code, Request, Response, Status};

/// A connection to the cluster.
pub(crate) struct ClusterSession {
    runtime: Runtime,
    /// One client per server address, starting with the one that responded last.
    clients: RefCell<VecDeque<(String, Client)>>,
    login: RefCell<SavedCredentials>,
}

/// The timeout for a server's first response, since a frozen node can still accept connections. It
/// exceeds the 3 s that a server waits before reporting that there is no leader.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);
const INTERRUPTED: &str = "an earlier attempt was interrupted; if this command changes something, \
                           `runi cluster audit` shows whether it took effect";
/// How long a call is retried during a leader election.
const TIMEOUT: Duration = Duration::from_secs(10);
const ELECTION_RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_millis(100));

impl ClusterSession {
    /// Whether the user has credentials for a cluster, or has named a file with them.
    pub(crate) fn is_configured() -> Result<bool, CommandError> {
        Ok(std::env::var_os(VARIABLE).is_some() || SavedCredentials::read()?.is_some())
    }

    /// Whether all servers are on this machine.
    pub(crate) fn is_local(&self) -> bool {
        let mut addresses = self.login().location().addresses.into_iter();
        addresses.all(|it| {
            it.parse::<SocketAddr>()
                .is_ok_and(|it| it.ip().is_loopback())
        })
    }

    pub(crate) fn connect() -> Result<Self, CommandError> {
        let login = SavedCredentials::read()?.ok_or_else(|| {
            if let Some(path) = std::env::var_os(VARIABLE) {
                return CommandError::usage(format!(
                    "`{VARIABLE}` names `{}`, which does not exist",
                    path.display()
                ));
            }
            CommandError::usage("you have no credentials for a cluster")
                .hint("run `runi up` to start a local cluster")
                .hint(format!(
                    "to use another one, set `{VARIABLE}` to a file with its credentials"
                ))
        })?;

        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = runtime.map_err(|error| {
            CommandError::environment(format!("cannot start a thread: {error}"))
        })?;

        let cluster = Self {
            clients: RefCell::new(clients(&runtime, &login)?),
            runtime,
            login: RefCell::new(login),
        };
        cluster.discover()?;
        Ok(cluster)
    }

    pub(crate) fn login(&self) -> SavedCredentials {
        self.login.borrow().clone()
    }

    /// Refreshes the token. Returns `false` if the credentials are not renewable.
    pub(crate) fn renew(&self) -> Result<bool, CommandError> {
        let mut login = self.login();
        let is_renewed = login.renew()?;
        if is_renewed {
            self.clients.replace(clients(&self.runtime, &login)?);
            self.login.replace(login);
        }
        Ok(is_renewed)
    }

    /// Discovers and saves the current CA, and the addresses of the other servers for failover.
    pub(crate) fn discover(&self) -> Result<(), CommandError> {
        let status = self.call_within(RESPONSE_TIMEOUT, async |client| {
            client.get_status(GetStatusRequest {}).await
        })?;

        let known = self.login();
        let updated = known.updated(status, &self.client()?.0);
        if updated != known {
            updated.write_if_possible();
            self.login.replace(updated);
        }
        Ok(())
    }

    /// Makes a call, retrying while the server is unreachable or the cluster has no leader. The
    /// call may be delivered twice, so it must be idempotent.
    pub(crate) fn call<T>(
        &self,
        call: impl AsyncFnMut(&mut Client) -> Result<Response<T>, Status>,
    ) -> Result<T, CommandError> {
        self.call_within(Duration::MAX, call)
    }

    /// Like [`Self::call`], and prints the warnings in the response metadata.
    pub(crate) fn call_and_warn<T>(
        &self,
        shell: &Shell,
        mut call: impl AsyncFnMut(&mut Client) -> Result<Response<T>, Status>,
    ) -> Result<T, CommandError> {
        let response = self.call(async |client| call(client).await.map(Response::new))?;
        for warning in response
            .metadata()
            .get_all_bin(WARNING)
            .iter()
            .filter_map(|warning| warning.to_bytes().ok())
        {
            shell.warn(&String::from_utf8_lossy(&warning));
        }
        Ok(response.into_inner())
    }

    /// Like [`Self::call_and_warn`], but maps `NotFound` to `None`.
    pub(crate) fn find<T>(
        &self,
        shell: &Shell,
        mut call: impl AsyncFnMut(&mut Client) -> Result<Response<T>, Status>,
    ) -> Result<Option<T>, CommandError> {
        self.call_and_warn(shell, async |client| match call(client).await {
            Ok(response) => Ok(response.map(Some)),
            Err(status) if status.code() == Code::NotFound => Ok(Response::new(None)),
            Err(status) => Err(status),
        })
    }

    /// Like [`Self::call`], with a timeout for each attempt.
    fn call_within<T>(
        &self,
        limit: Duration,
        mut call: impl AsyncFnMut(&mut Client) -> Result<Response<T>, Status>,
    ) -> Result<T, CommandError> {
        let mut start = Instant::now();
        let mut unreachable = 0;
        let mut no_leader = None;
        let mut is_renewed = false;
        let mut is_retry = false;
        let mut backoff = ELECTION_RETRY.backoff();

        loop {
            let (address, mut client) = self.client()?;
            let called = Instant::now();
            let response = self
                .runtime
                .block_on(async { tokio::time::timeout(limit, call(&mut client)).await });
            let status = match response
                .unwrap_or_else(|_| Err(Status::unavailable("the request timed out")))
            {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) => status,
            };

            if status.code() == Code::Unauthenticated && !is_renewed {
                is_renewed = self.renew()?;
                if is_renewed {
                    continue;
                }
            }

            // A server that was paused does not know the new leader yet, so restart the deadline.
            if called.elapsed() > TIMEOUT {
                start = Instant::now();
            }

            // Any other transient error is a connection failure.
            let has_responded = is_leader_unavailable(&status);
            unreachable = if has_responded { 0 } else { unreachable + 1 };
            let is_transient = matches!(status.code(), Code::Unavailable | Code::Unknown)
                && start.elapsed() < TIMEOUT;
            if has_responded {
                no_leader = Some((status.clone(), address.clone()));
            }

            // An idle connection may have been closed. A second attempt reconnects.
            if !is_transient || unreachable > self.clients.borrow().len() {
                // A "no leader" response is more informative than another server's connection
                // error.
                let was_reached = no_leader.is_some() || !is_transient;
                let (status, address) = no_leader
                    .filter(|_| !has_responded && status.code() == Code::Unavailable)
                    .unwrap_or((status, address));
                let error = status_error(&status, &address);
                // A server can fail between its commit and its response.
                return Err(if is_retry && was_reached {
                    error.hint(INTERRUPTED)
                } else {
                    error
                });
            }

            is_retry = true;
            self.clients.borrow_mut().rotate_left(1);
            if has_responded {
                std::thread::sleep(backoff.next_delay());
            }
        }
    }

    fn client(&self) -> Result<(String, Client), CommandError> {
        let first = self.clients.borrow().front().cloned();
        first.ok_or_else(|| {
            CommandError::environment("the credentials have no address")
                .hint("`runi up` on this node writes new ones")
        })
    }

    /// Makes a server-streaming call, and passes each message to `read`.
    pub(crate) fn read<T>(
        &self,
        call: impl AsyncFnOnce(&mut Client) -> Result<Response<tonic::Streaming<T>>, Status>,
        mut read: impl FnMut(T),
    ) -> Result<(), CommandError> {
        let (address, mut client) = self.client()?;
        let result = self.runtime.block_on(async {
            let mut parts = call(&mut client).await?.into_inner();
            while let Some(part) = parts.message().await? {
                read(part);
            }
            Ok(())
        });
        result.map_err(|status: Status| status_error(&status, &address))
    }

    /// Waits until every run has finished or its stream has caught up, and returns the final
    /// states. `changed` is called when a run has a new reason to wait, and when it is done.
    pub(crate) fn wait(
        &self,
        runs: &[Run],
        mut changed: impl FnMut(&Run),
    ) -> Result<Vec<Run>, CommandError> {
        let mut done = Vec::new();
        for run in runs {
            let mut last_reason = String::new();
            loop {
                let id = run.id.clone();
                let now = self
                    .call(async |client| client.get_run(GetRunRequest { id: id.clone() }).await)?;

                // Waiting for an upstream run is routine, and not reported.
                if now.state() == State::Waiting
                    && now.reason != last_reason
                    && now.after.is_empty()
                {
                    last_reason.clone_from(&now.reason);
                    changed(&now);
                }

                let is_caught_up = now.state() == State::Running
                    && now
                        .following
                        .as_ref()
                        .is_some_and(|following| following.caught_up);
                if is_caught_up || !matches!(now.state(), State::Waiting | State::Running) {
                    changed(&now);
                    done.push(now);
                    break;
                }
                std::thread::sleep(Duration::from_millis(100));
            }
        }

        Ok(done)
    }

    /// Finds a run by ID, or the latest run of a scenario by name. Inside a workspace, only its
    /// scenarios are searched.
    pub(crate) fn find_run(&self, name: &str, global: &GlobalArgs) -> Result<Run, CommandError> {
        if uuid::Uuid::try_parse(name).is_ok() {
            return self.call(async |client| {
                client
                    .get_run(GetRunRequest {
                        id: name.to_owned(),
                    })
                    .await
            });
        }

        let workspace = workspace::open(global)
            .map(|workspace| workspace.manifest().name.clone())
            .unwrap_or_default();
        let request = ListScenariosRequest { workspace };
        let scenarios = self
            .call(async |client| client.list_scenarios(request.clone()).await)?
            .scenarios;

        let is_wanted = |scenario: &&Scenario| {
            scenario.name == name
                && global
                    .env
                    .as_ref()
                    .is_none_or(|environment| scenario.environment == *environment)
        };
        let found: Vec<&Scenario> = scenarios.iter().filter(is_wanted).collect();
        match found.as_slice() {
            [] => Err(CommandError::usage(format!(
                "the cluster does not run `{name}`, or you may not see it"
            ))
            .hint("`runi runs ps` lists your scenarios")),
            [one] => one
                .last_run
                .clone()
                .ok_or_else(|| CommandError::usage(format!("`{name}` has not run yet"))),
            [first, second, ..] => Err(CommandError::usage(format!(
                "`{name}` runs in `{}` of `{}`, and in `{}` of `{}`",
                first.environment, first.workspace, second.environment, second.workspace
            ))
            .hint(
                "use this command in the workspace with `--env`, or the id of a run, which \
                 `runi runs --cluster` shows",
            )),
        }
    }
}

/// A client for each server.
fn clients(
    runtime: &Runtime,
    login: &SavedCredentials,
) -> Result<VecDeque<(String, Client)>, CommandError> {
    let Location {
        addresses,
        ca_certificate,
    } = login.location();
    let client = |address: String| {
        let credentials = Credentials {
            address: address.clone(),
            ca_certificate: ca_certificate.clone(),
            token: login.token().to_owned(),
        };
        Ok((address, connect(&credentials)?))
    };
    // A client spawns a task, so it must be created inside the runtime.
    let clients = runtime.block_on(async {
        addresses
            .into_iter()
            .map(client)
            .collect::<Result<VecDeque<_>, runi_api::ConnectError>>()
    });
    clients.map_err(|error| CommandError::environment(error.to_string()))
}

pub(crate) fn status_error(status: &Status, address: &str) -> CommandError {
    let message = status.message().to_owned();
    if let Some((code, message)) = message
        .split_once(": ")
        .filter(|(code, _)| diagnostics::find(code).is_some())
    {
        return CommandError::environment(message).explained(code);
    }
    match status.code() {
        Code::NotFound | Code::InvalidArgument => CommandError::usage(message),
        Code::FailedPrecondition | Code::Aborted | Code::AlreadyExists | Code::PermissionDenied => {
            CommandError::problems(message)
        }
        Code::Unauthenticated => CommandError::environment(message).hint(
            "`runi login` gets new credentials; so do `runi cluster auth token` for a \
                 script, `runi cluster auth add` for an account, and `runi up` on the bootstrap \
                 node",
        ),
        // Only transport errors have a source, so these come from the server.
        Code::Internal | Code::ResourceExhausted if status.source().is_none() => {
            CommandError::environment(message)
        }
        _ if is_leader_unavailable(status) => CommandError::environment(message).hint(
            "restart the other servers; if they are lost, `runi cluster restore --help` shows \
                 how to recover from this one",
        ),
        _ if message.contains("invalid peer certificate") => {
            let message = format!("the cluster at `{address}` is not trusted: {message}");
            CommandError::environment(message).hint(
                "if it was restored from a backup, or has rotated its keys many times, ask an \
                 administrator for new credentials; for a certificate of your own CA, set \
                 `SSL_CERT_FILE`",
            )
        }
        _ => {
            let message = format!("the cluster at `{address}` is unreachable: {message}");
            CommandError::environment(message).hint(
                "restart it with `runi up` and the same options, \
                 especially `--state` and `--data`",
            )
        }
    }
}

/// Returns a factory for requests that share one idempotency key, so that a retry has no second
/// effect. Also propagates `TRACEPARENT`.
pub(crate) fn idempotent<T: Clone>(message: T) -> impl Fn() -> Request<T> {
    let key = uuid::Uuid::new_v4().to_string();
    move || {
        let mut request = Request::new(message.clone());
        if let Ok(key) = key.parse() {
            request.metadata_mut().insert("idempotency-key", key);
        }
        if let Some(parent) = std::env::var("TRACEPARENT")
            .ok()
            .and_then(|parent| parent.parse().ok())
        {
            request.metadata_mut().insert("traceparent", parent);
        }
        request
    }
}
