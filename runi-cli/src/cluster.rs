//! The cluster that commands talk to.

use crate::cli::GlobalArgs;
use crate::error::CommandError;
use crate::login::{SavedCredentials, VARIABLE};
use crate::shell::Shell;
use crate::workspace;
use runi_api::v1::run::State;
use runi_api::v1::{GetRunRequest, GetStatusRequest, ListScenariosRequest, Run, Scenario};
use runi_api::{Client, Credentials, Location, WARNING, connect};
use runi_model::diagnostics;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tonic::{Code, Request, Response, Status};

/// A connection to the cluster.
pub(crate) struct ClusterSession {
    runtime: Runtime,
    /// By address. The first one has answered last.
    clients: RefCell<VecDeque<(String, Client)>>,
    login: RefCell<SavedCredentials>,
}

/// How long a server may take for its first answer. A node can accept connections although its
/// programs do not run. A server waits 3 s before it says that the cluster has no leader.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a call is repeated while the cluster elects a leader.
const TIMEOUT: Duration = Duration::from_secs(10);

impl ClusterSession {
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
        cluster.learn_addresses()?;
        Ok(cluster)
    }

    pub(crate) fn login(&self) -> SavedCredentials {
        self.login.borrow().clone()
    }

    /// Gets a new token, and returns whether this is possible.
    pub(crate) fn renew(&self) -> Result<bool, CommandError> {
        let mut login = self.login();
        let is_renewed = login.renew()?;
        if is_renewed {
            self.clients.replace(clients(&self.runtime, &login)?);
            self.login.replace(login);
        }
        Ok(is_renewed)
    }

    /// Remembers the other servers, for the time when this one does not answer.
    fn learn_addresses(&self) -> Result<(), CommandError> {
        let status = self.call_within(RESPONSE_TIMEOUT, async |client| {
            client.get_status(GetStatusRequest {}).await
        })?;
        let addresses: Vec<String> = status
            .servers
            .into_iter()
            .map(|server| server.address)
            .collect();

        let known = self.login().location().addresses;
        let is_known = addresses.iter().all(|address| known.contains(address));
        if is_known && addresses.len() == known.len() || addresses.is_empty() {
            return Ok(());
        }

        // The address that works is kept, because this node may not reach the others.
        let own = self.client()?.0;
        let others = addresses.into_iter().filter(|address| *address != own);
        let login = self
            .login()
            .with_addresses(std::iter::once(own.clone()).chain(others).collect());
        if let Err(error) = login.write() {
            tracing::debug!(
                message = error.message,
                "the addresses of the cluster cannot be stored"
            );
        }

        self.login.replace(login);
        Ok(())
    }

    /// Makes a call, and repeats it while the server does not answer or the cluster has no leader.
    /// The cluster may get the call twice, so a second one must change nothing.
    pub(crate) fn call<T>(
        &self,
        call: impl AsyncFnMut(&mut Client) -> Result<Response<T>, Status>,
    ) -> Result<T, CommandError> {
        self.call_within(Duration::MAX, call)
    }

    /// The same, and prints the warnings that come with the answer.
    pub(crate) fn call_and_warn<T>(
        &self,
        shell: &Shell,
        mut call: impl AsyncFnMut(&mut Client) -> Result<Response<T>, Status>,
    ) -> Result<T, CommandError> {
        let answer = self.call(async |client| call(client).await.map(Response::new))?;
        for warning in answer
            .metadata()
            .get_all_bin(WARNING)
            .iter()
            .filter_map(|warning| warning.to_bytes().ok())
        {
            shell.warn(&String::from_utf8_lossy(&warning));
        }
        Ok(answer.into_inner())
    }

    /// The same, but `None` if the cluster does not have what the call is about.
    pub(crate) fn find<T>(
        &self,
        shell: &Shell,
        mut call: impl AsyncFnMut(&mut Client) -> Result<Response<T>, Status>,
    ) -> Result<Option<T>, CommandError> {
        self.call_and_warn(shell, async |client| match call(client).await {
            Ok(answer) => Ok(answer.map(Some)),
            Err(status) if status.code() == Code::NotFound => Ok(Response::new(None)),
            Err(status) => Err(status),
        })
    }

    /// The same, but each server has to answer within a time.
    fn call_within<T>(
        &self,
        limit: Duration,
        mut call: impl AsyncFnMut(&mut Client) -> Result<Response<T>, Status>,
    ) -> Result<T, CommandError> {
        let (mut start, mut unreachable, mut no_leader, mut is_renewed) =
            (Instant::now(), 0, None, false);

        loop {
            let (address, mut client) = self.client()?;
            let called = Instant::now();
            let answer = self
                .runtime
                .block_on(async { tokio::time::timeout(limit, call(&mut client)).await });
            let status = match answer
                .unwrap_or_else(|_| Err(Status::unavailable("the request timed out")))
            {
                Ok(answer) => return Ok(answer.into_inner()),
                Err(status) => status,
            };

            if status.code() == Code::Unauthenticated && !is_renewed {
                is_renewed = self.renew()?;
                if is_renewed {
                    continue;
                }
            }

            // A server that did not run for a while knows nothing of the new leader yet.
            if called.elapsed() > TIMEOUT {
                start = Instant::now();
            }

            // The other reason is that the connection cannot be opened.
            let has_answered = status.message().contains("leader");
            unreachable = if has_answered { 0 } else { unreachable + 1 };
            let is_transient = matches!(status.code(), Code::Unavailable | Code::Unknown)
                && start.elapsed() < TIMEOUT;
            if has_answered {
                no_leader = Some((status.clone(), address.clone()));
            }

            // A connection may have been closed while this command did something else. The second
            // call opens it again.
            if !is_transient || unreachable > self.clients.borrow().len() {
                // What a server has said explains more than that another one does not answer.
                let (status, address) = no_leader
                    .filter(|_| !has_answered && status.code() == Code::Unavailable)
                    .unwrap_or((status, address));
                return Err(refused(&status, &address));
            }

            self.clients.borrow_mut().rotate_left(1);
            if has_answered {
                std::thread::sleep(Duration::from_millis(100));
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

    /// Reads a stream, and passes each part to `read`.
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
        result.map_err(|status: Status| refused(&status, &address))
    }

    /// Waits until all runs have ended or their streams have caught up, and returns them. `changed`
    /// is called when one has to wait, and when it has ended.
    pub(crate) fn wait(
        &self,
        runs: &[Run],
        mut changed: impl FnMut(&Run),
    ) -> Result<Vec<Run>, CommandError> {
        let mut done = Vec::new();
        for run in runs {
            let mut told = String::new();
            loop {
                let id = run.id.clone();
                let now = self
                    .call(async |client| client.get_run(GetRunRequest { id: id.clone() }).await)?;

                // A run often waits for another one of the same command. Nobody needs to read this.
                if now.state() == State::Waiting && now.reason != told && now.after.is_empty() {
                    told.clone_from(&now.reason);
                    changed(&now);
                }

                let follows = now.state() == State::Running
                    && now
                        .following
                        .as_ref()
                        .is_some_and(|following| following.caught_up);
                if follows || !matches!(now.state(), State::Waiting | State::Running) {
                    changed(&now);
                    done.push(now);
                    break;
                }
                std::thread::sleep(Duration::from_millis(100));
            }
        }

        Ok(done)
    }

    /// The run with this id, or else the last run of the scenario with this name. In a workspace,
    /// only its own scenarios count.
    pub(crate) fn find_run(&self, name: &str, global: &GlobalArgs) -> Result<Run, CommandError> {
        if name.len() == 36 {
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
        authority,
    } = login.location();
    let client = |address: String| {
        let credentials = Credentials {
            address: address.clone(),
            authority: authority.clone(),
            token: login.token().to_owned(),
        };
        Ok((address, connect(&credentials)?))
    };
    // A client starts a task of its own.
    let clients = runtime.block_on(async {
        addresses
            .into_iter()
            .map(client)
            .collect::<Result<VecDeque<_>, runi_api::ConnectError>>()
    });
    clients.map_err(|error| CommandError::environment(error.to_string()))
}

pub(crate) fn refused(status: &Status, address: &str) -> CommandError {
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
        _ if message.contains("leader") => {
            CommandError::environment(message).hint("restart the other servers")
        }
        _ => {
            let message = format!("the cluster at `{address}` does not answer: {message}");
            CommandError::environment(message).hint(
                "restart it with `runi up` and the same options, \
                 especially `--state` and `--data`",
            )
        }
    }
}

/// A request that starts runs only once, even if it is repeated. They join the trace that
/// `TRACEPARENT` names.
pub(crate) fn once<T: Clone>(message: T) -> impl Fn() -> Request<T> {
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
