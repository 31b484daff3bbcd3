//! Sets up both ends of a distributed run: the pool of a driver, and an executor. See ADR 0116.

pub(crate) mod build;
mod local;
mod remote;
pub(crate) mod token;

use crate::cli::GlobalArgs;
use crate::cli::values::{self, ArgValueError};
use crate::error::{CommandError, Exit};
use crate::shell::{Shell, StatusTone};
use crate::slice::SlicePeers;
use crate::workspace;
use clap::Args;
use local::LocalExecutors;
use runi_connectors::{ConnectorSettings, file_connectors_with};
use runi_engine::EngineError;
use runi_engine::run::{
    DriverOptions, ExecutorOptions, ExecutorPool, ExecutorStorage, JoinObserver, JoinToken,
    PoolOptions, RunOptions, serve_executor,
};
use runi_io::connector::Connectors;
use runi_lang::workspace::Workspace;
use runi_lang::workspace::manifest::is_staging_url;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use token::TokenFile;

/// Unless the user sets the number of concurrent tasks, each one gets at least this many bytes.
const MIN_TASK_MEMORY: usize = 64 << 20;

#[derive(Debug, Args)]
#[command(next_help_heading = "Distributed execution")]
pub(crate) struct DistributionArgs {
    /// Run on N executors: local processes that share the cores and `--memory`, or with --listen,
    /// those that join; streams do not use them
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub executors: Option<u16>,
    /// Start no executors, and wait for `runi executor` to join at this address
    #[arg(long, value_name = "HOST:PORT", value_parser = values::host_and_port)]
    pub listen: Option<String>,
    /// File with the join token, or `-` for stdin; a missing file is created, and removed
    /// afterwards (default: the value of RUNI_EXECUTOR_TOKEN)
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Directory or object store URL for intermediate rows, which all executors can reach (default:
    /// the environment's `staging`, or a directory in the workspace)
    #[arg(long, value_name = "DIR|URL")]
    pub staging: Option<String>,
    /// For an agent: the part of a staging URL that belongs to this run's herd
    #[arg(long, hide = true, value_name = "PATH")]
    pub staging_prefix: Option<String>,
    /// Input per task (default: about four tasks per core, of 8MiB to 128MiB each)
    #[arg(long, value_name = "SIZE", value_parser = parse_split_size)]
    pub split_size: Option<u64>,
    /// How long to wait for the executors, and for a replacement if all are lost
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_timeout)]
    pub join_timeout: Duration,
    /// How long an executor may be silent before its tasks are retried elsewhere
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = parse_timeout)]
    pub heartbeat_timeout: Duration,
}

fn parse_split_size(text: &str) -> Result<u64, ArgValueError> {
    let bytes = runi_model::size::parse_bytes(text).filter(|bytes| *bytes >= 1_000);
    bytes.ok_or(ArgValueError::Expected(
        "a size of at least 1kB, such as 64MiB",
    ))
}

fn parse_timeout(text: &str) -> Result<Duration, ArgValueError> {
    let timeout = values::duration(text).ok();
    let timeout = timeout.filter(|timeout| timeout.as_secs() >= 1);
    timeout.ok_or(ArgValueError::Expected(
        "a duration of at least 1s, such as 30s or 5m",
    ))
}

/// The executors of one command. Dropping it dismisses them, and ends those that it has started.
pub(crate) struct Executors {
    pool: Arc<ExecutorPool>,
    local: Option<LocalExecutors>,
    _token_file: Option<TokenFile>,
}

impl Executors {
    /// Starts to accept executors if `args` ask for any. Local ones only start once a run needs
    /// them.
    ///
    /// # Errors
    /// If the address is in use, the token is missing or too weak, or a thread cannot be started.
    pub(crate) fn start(
        args: &DistributionArgs,
        workspace: &Workspace,
        run: &RunOptions,
        global: &GlobalArgs,
        shell: &Shell,
    ) -> Result<Option<Self>, CommandError> {
        let Some(count) = args.executors.map(usize::from) else {
            return Ok(None);
        };

        let default_staging = workspace.environment().staging.as_deref();
        let prefix = args.staging_prefix.as_deref();
        let staging = args.staging.as_deref().or(default_staging);
        let staging = staging.map(|location| staging_location(location, prefix, global));
        let options = PoolOptions {
            staging: staging.transpose()?,
            split_bytes: args.split_size,
            ..pool_options(count, workspace, global)
        };
        let peers = SlicePeers::of(global);
        let (listener, address) = match peers {
            Some(peers) => peers.listen()?,
            None => listen(args.listen.as_deref().unwrap_or(local::ADDRESS))?,
        };

        let start_pool =
            |token: JoinToken, build: String, observer: Option<Box<dyn JoinObserver>>| {
                let driver = DriverOptions {
                    listener,
                    token,
                    build,
                    heartbeat_timeout: args.heartbeat_timeout,
                    join_timeout: args.join_timeout,
                    observer,
                };
                ExecutorPool::start(driver, options).map(Arc::new)
            };

        // In a cluster, agents start the executors.
        if let Some(peers) = peers {
            return Ok(Some(Self {
                pool: start_pool(peers.token.clone(), peers.build.clone(), None)?,
                local: None,
                _token_file: None,
            }));
        }

        if args.listen.is_none() {
            let token = JoinToken::random().map_err(EngineError::from)?;
            let pool = start_pool(token.clone(), build::of_file()?, None)?;
            let local = LocalExecutors::start(&pool, count, address, token, run)?;
            return Ok(Some(Self {
                pool,
                local: Some(local),
                _token_file: None,
            }));
        }

        let (token, token_file) = token::for_driver(args.token_file.as_deref(), global)?;
        let build = build::of_content()?;
        remote::print_address(address, count, args.token_file.as_deref(), shell);
        let pool = start_pool(token, build, remote::join_reporter(count, global, shell))?;

        Ok(Some(Self {
            pool,
            local: None,
            _token_file: token_file,
        }))
    }

    /// The value for [`RunOptions::executors`].
    pub(crate) fn pool(&self) -> Arc<ExecutorPool> {
        Arc::clone(&self.pool)
    }

    /// If no run has waited for the executors of `--listen`, waits until they have joined, so that
    /// they can be dismissed. They would otherwise fail for lack of a driver.
    pub(crate) fn wait_to_dismiss(&self, interrupt: &AtomicBool, shell: &Shell) {
        if self.pool.was_needed() {
            return;
        }

        let text = "for the executors, to tell them that there is no work";
        shell.status(StatusTone::Note, "Waiting", text);
        // The command has succeeded without them.
        if let Err(error) = self.pool.wait_for_executors(interrupt) {
            shell.warn(&error.to_string());
        }
    }
}

impl Drop for Executors {
    fn drop(&mut self) {
        // In this order, an executor that leaves is neither replaced nor reported as lost.
        if let Some(local) = &mut self.local {
            local.stop_replacing();
        }
        self.pool.dismiss();
    }
}

/// The default options for a pool of `executors`, with the object stores of the environment.
pub(crate) fn pool_options(
    executors: usize,
    workspace: &Workspace,
    global: &GlobalArgs,
) -> PoolOptions {
    let stores = workspace.environment().stores.clone();
    let references = stores
        .values()
        .filter(|value| value.starts_with("secret://"));

    PoolOptions {
        executors,
        store_secrets: workspace::secrets(global, workspace, references),
        stores,
        ..PoolOptions::default()
    }
}

/// A URL that ends with `prefix`, or a path that does not depend on the working directory of an
/// executor.
fn staging_location(
    location: &str,
    prefix: Option<&str>,
    global: &GlobalArgs,
) -> Result<String, CommandError> {
    if is_staging_url(location) {
        return Ok(match prefix {
            Some(prefix) => format!("{}/{prefix}", location.trim_end_matches('/')),
            None => location.to_owned(),
        });
    }
    if location.contains("://") {
        let message = "`--staging` needs a directory, or the address of an object store without \
                       credentials or a query";
        return Err(CommandError::usage(message).hint(
            "use an address such as `s3://bucket/staging`, and set credentials in `stores`",
        ));
    }

    let path = std::path::absolute(global.directory().join(location));
    let path = path.map_err(CommandError::io("use", location))?;
    Ok(path.to_string_lossy().into_owned())
}

/// Binds `HOST:PORT`, and returns the actual address. Port 0 selects a free one.
///
/// # Errors
/// If the port is in use, or this machine does not have the address.
pub(crate) fn listen(address: &str) -> Result<(TcpListener, SocketAddr), CommandError> {
    let failed = CommandError::io("listen on", address);
    let listener = TcpListener::bind(address).map_err(&failed)?;
    let bound = listener.local_addr().map_err(&failed)?;
    Ok((listener, bound))
}

/// The default number of concurrent tasks for one of `executors` on this machine, each of which has
/// `memory` bytes.
pub(crate) fn default_slots(executors: usize, memory: usize) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let share = cores.div_ceil(executors);
    share.min(memory / MIN_TASK_MEMORY).max(1)
}

/// Works for a driver until it has finished, or until an interrupt.
///
/// # Errors
/// If the driver cannot be reached, rejects this executor or is lost.
pub(crate) fn serve(options: ExecutorOptions) -> Result<Exit, CommandError> {
    match serve_executor(options, connectors) {
        Ok(()) => Ok(Exit::Ok),
        Err(EngineError::Interrupted) => Ok(Exit::Interrupted),
        Err(error) => Err(CommandError {
            exit: Exit::Environment,
            ..CommandError::from(error)
        }),
    }
}

fn connectors(storage: ExecutorStorage) -> Connectors {
    let origins = storage.secrets;
    let origin = move |reference: &str| origins.get(reference).cloned();
    let settings = ConnectorSettings {
        stores: storage.stores,
        secrets: Arc::new(origin.clone()),
        ..ConnectorSettings::new(storage.root)
    };

    file_connectors_with(&settings.object_stores()).with_secrets(&settings.root, origin)
}
