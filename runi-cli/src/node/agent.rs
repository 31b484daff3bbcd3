//! Starts the agent of this node and keeps it connected to the servers.

use crate::cli::GlobalArgs;
use crate::commands::cluster::agent::{AgentArgs, NodeArgs, NodeKeyArgs, StateArgs};
use crate::error::{CommandError, Exit};
use crate::host::runtime;
use crate::interrupt::interrupt_flag;
use crate::shell::{Shell, StatusTone};
use crate::telemetry;
use runi_agent::{Agent, ServerConnector};
use runi_api::v1::{Certificate, Resources};
use runi_cluster::{
    KeyProtection, NodeIdentity, has_left, is_leaving, join_as_agent, lock_state_directory,
    store_certificate, store_server_addresses,
};
use runi_model::data_directory::{DataDirectory, DirectoryScope};
use runi_model::path::normalized;
use runi_telemetry::Telemetry;
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Checks that no herd's private data directory is inside one that other herds can access.
fn check_separate(data: &[DataDirectory]) -> Result<(), CommandError> {
    let paths = data.iter().map(|data| {
        data.path
            .canonicalize()
            .map_err(CommandError::io("use", &data.path))
    });
    let paths: Vec<PathBuf> = paths.collect::<Result<_, _>>()?;

    let located = || data.iter().zip(&paths);
    for (inner, path) in located().filter(|(inner, _)| inner.scope != DirectoryScope::Shared) {
        let outer = located()
            .find(|(outer, around)| outer.scope != inner.scope && path.starts_with(around));
        if let Some((outer, _)) = outer {
            let message = format!(
                "`{}` is only for {}, but is inside `{}`, which others can use",
                inner.path.display(),
                users(&inner.scope),
                outer.path.display()
            );
            return Err(
                CommandError::usage(message).hint("name separate directories with `--data`")
            );
        }
    }

    Ok(())
}

fn users(scope: &DirectoryScope) -> String {
    match scope {
        DirectoryScope::Herd(herd) => format!("the herd `{herd}`"),
        DirectoryScope::PerHerd => "one subdirectory per herd".to_owned(),
        DirectoryScope::Shared => "all herds".to_owned(),
    }
}

impl StateArgs {
    pub(crate) fn name(&self) -> String {
        let host = || std::fs::read_to_string("/etc/hostname").unwrap_or_default();
        let name = runi_model::name::slug(self.name.clone().unwrap_or_else(host).trim());
        if name.is_empty() {
            "local".to_owned()
        } else {
            name
        }
    }

    /// Returns the state directory, creating it if necessary.
    pub(crate) fn directory(&self, global: &GlobalArgs) -> Result<PathBuf, CommandError> {
        let directory = match &self.state {
            Some(directory) => std::path::absolute(global.directory().join(directory))
                .map_err(CommandError::io("use", directory))?,
            None => runi_state::user_directory("cluster")
                .map_err(CommandError::io("create", "~/.local/state/runi/cluster"))?,
        };
        runi_state::create_private_directory(&directory)
            .map_err(CommandError::io("create", &directory))?;
        Ok(directory)
    }
}

impl NodeKeyArgs {
    pub(crate) fn protection(&self, global: &GlobalArgs) -> Result<KeyProtection, CommandError> {
        if let Some(file) = &self.key_passphrase_file {
            let passphrase = crate::files::read_passphrase(&global.directory().join(file))?;
            return Ok(KeyProtection::Passphrase(passphrase));
        }

        let commands = self
            .key_wrap_command
            .clone()
            .zip(self.key_unwrap_command.clone());
        Ok(commands.map_or(KeyProtection::None, |(wrap, unwrap)| {
            KeyProtection::Commands { wrap, unwrap }
        }))
    }
}

impl NodeArgs {
    /// Resolves `--data-root` and each `--data [HERD=]DIR` against the directory of `-C`.
    pub(super) fn data_directories(
        &self,
        global: &GlobalArgs,
    ) -> Result<Vec<DataDirectory>, CommandError> {
        let listed = self.data.iter().map(|text| match text.split_once('=') {
            Some((herd, path)) => (DirectoryScope::Herd(herd.to_owned()), path),
            None => (DirectoryScope::Shared, text.as_str()),
        });
        let root = self.data_root.as_deref();
        let root = root.map(|path| (DirectoryScope::PerHerd, path));

        let resolve = |(scope, path): (DirectoryScope, &str)| {
            if path.is_empty() || scope == DirectoryScope::Herd(String::new()) {
                return Err(CommandError::usage("`--data` needs a directory"));
            }

            let path = std::path::absolute(global.directory().join(path))
                .map_err(CommandError::io("use", path))?;
            let path = normalized(&path);
            if !path.is_dir() {
                let message = format!("`--data`: `{}` is not a directory", path.display());
                return Err(CommandError::usage(message));
            }
            Ok(DataDirectory::new(scope, path))
        };

        let data: Vec<_> = listed.chain(root).map(resolve).collect::<Result<_, _>>()?;
        check_separate(&data)?;
        Ok(data)
    }

    /// Binds `--executor-listen`, and returns the address for other agents.
    fn executor_port(&self) -> Result<Option<(TcpListener, String)>, CommandError> {
        let Some(listen) = self.executor_listen else {
            return Ok(None);
        };
        if !cfg!(target_os = "linux") {
            return Err(CommandError::usage("`--executor-listen` needs Linux"));
        }
        if listen.ip().is_unspecified() && self.executor_address.is_none() {
            let message = format!("other agents cannot connect to `{listen}`");
            return Err(CommandError::usage(message)
                .hint("add the address of this node with `--executor-address HOST:PORT`"));
        }

        let (listener, bound) = crate::executors::listen(&listen.to_string())?;
        let address = self.executor_address.clone();
        let address = address.unwrap_or_else(|| bound.to_string());
        Ok(Some((listener, address)))
    }

    /// Starts this node's agent, and prints its data directories.
    pub(crate) fn start(
        &self,
        connector: StoredServers,
        servers: &[String],
        data: Vec<DataDirectory>,
        telemetry: &Arc<Telemetry>,
        shell: &Shell,
    ) -> Result<Arc<Agent>, CommandError> {
        for DataDirectory { scope, path, .. } in &data {
            shell.status(
                StatusTone::Note,
                "Using",
                &format!("the data in `{}` for {}", path.display(), users(scope)),
            );
        }

        if data.is_empty() {
            shell.warn("this node has no data directory; add one with `--data-root DIR`");
        }

        let directory = &connector.directory.clone();
        let (listener, executor_address) = self.executor_port()?.unzip();
        let options = runi_agent::AgentOptions {
            name: connector.identity.name().to_owned(),
            program: std::env::current_exe().map_err(CommandError::io("find", "runi"))?,
            driver_directories: runi_connectors::adbc::driver_directories(),
            directory: directory.join("agent"),
            data,
            labels: self.labels.iter().cloned().collect::<BTreeMap<_, _>>(),
            taints: self.taints.clone(),
            capacity: capacity(),
            executor_address,
            engine: crate::workspace::engine,
            telemetry: Arc::clone(telemetry),
        };

        let agent = Agent::new(options, Box::new(connector), servers)
            .map_err(CommandError::io("write", directory))?;
        if let Some(listener) = listener {
            let accepting = agent.accept_peers(listener);
            accepting.map_err(CommandError::io("use", "--executor-listen"))?;
        }
        for problem in agent.unenforced() {
            shell.warn(problem);
        }
        Ok(agent)
    }
}

/// Connects the agent to servers with the identity and addresses in the state directory.
pub(crate) struct StoredServers {
    pub identity: Arc<NodeIdentity>,
    pub directory: PathBuf,
    /// A server keeps its identity current by itself.
    pub is_server: bool,
}

#[tonic::async_trait]
impl ServerConnector for StoredServers {
    fn connect(&self, address: &str) -> Result<runi_api::AgentClient, runi_api::ConnectError> {
        self.identity.agent_client(address)
    }

    fn store_addresses(&self, addresses: &[String]) {
        if let Err(error) = store_server_addresses(&self.directory, addresses) {
            tracing::warn!(%error, "the addresses of the cluster cannot be stored");
        }
    }

    fn has_ca(&self, ca_certificate: &str) -> bool {
        self.identity.ca_certificate() == ca_certificate
    }

    fn renew(&self, certificate: Certificate) {
        if self.is_server {
            return;
        }

        let stored = store_certificate(&self.directory, &certificate);
        if let Err(error) = self.identity.install(certificate).and(stored) {
            tracing::warn!(%error, "the new certificate cannot be stored");
        }
    }
}

/// The lowest memory limit of this process's cgroups and their ancestors, as in a container.
fn cgroup_memory_limit() -> Option<u64> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;

    let mut limits = Vec::new();
    for line in groups.lines() {
        let (hierarchy, file, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };

        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let limit = std::fs::read_to_string(Path::new(hierarchy).join(group).join(file));
            limits.extend(limit.ok().and_then(|text| text.trim().parse::<u64>().ok()));
        }
    }
    limits.into_iter().min()
}

/// All cores, and three quarters of the memory.
fn capacity() -> Resources {
    let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
    let text = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let total = text.lines().find_map(|line| {
        line.strip_prefix("MemTotal:")?
            .trim()
            .strip_suffix(" kB")?
            .parse::<u64>()
            .ok()
    });
    // Assume 8 GiB on systems without `/proc/meminfo`.
    let memory = total.map_or(8 << 30, |kilobytes| kilobytes * 1024);
    let memory = memory.min(cgroup_memory_limit().unwrap_or(u64::MAX));
    Resources {
        cpu_milli: cores * 1000,
        memory: memory / 4 * 3,
        io: 0,
    }
}

/// Keeps the secrets and keys in this process's memory out of core dumps.
pub(crate) fn protect_memory() -> Result<(), CommandError> {
    runi_agent::protect_memory().map_err(|error| {
        CommandError::environment(format!("cannot keep secrets out of core dumps: {error}"))
            .hint("allow the system calls `prctl` and `prlimit64` for this process")
    })
}

/// Runs the agent until a signal arrives or the node leaves the cluster.
pub(crate) async fn serve(
    agent: Arc<Agent>,
    directory: &Path,
    shell: &Shell,
) -> Result<(), CommandError> {
    let interrupt = interrupt_flag();
    let serving = tokio::spawn(Arc::clone(&agent).serve());

    while !interrupt.load(Relaxed) {
        if has_left(directory) {
            serving.abort();
            shell.status(StatusTone::Good, "Left", "the cluster");
            return Ok(());
        }
        if serving.is_finished() {
            let error = serving
                .await
                .map_err(|error| CommandError::environment(error.to_string()))?;
            if !is_leaving(directory) {
                return Err(CommandError::environment(error.message()));
            }
            shell.status(StatusTone::Good, "Left", "the cluster");
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    shell.status(
        StatusTone::Note,
        "Stopping",
        "the agent; unfinished runs will be retried",
    );
    serving.abort();
    agent.stop().await;
    Ok(())
}

pub(crate) fn run_agent(
    args: &AgentArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    protect_memory()?;
    let node = &args.node;
    let directory = node.local.directory(global)?;
    let _state_lock =
        lock_state_directory(&directory).map_err(CommandError::io("use", &directory))?;

    let protection = node.local.key.protection(global)?;
    let data = node.data_directories(global)?;

    runtime()?.block_on(async {
        let (name, token) = (node.local.name(), node.join.as_ref());
        let (identity, servers) = join_as_agent(&directory, &name, token, &protection).await?;
        let identity = Arc::new(identity);
        let connector = StoredServers {
            identity: Arc::clone(&identity),
            directory: directory.clone(),
            is_server: false,
        };
        let exports = Arc::new(Telemetry::new(telemetry::settings(shell)));
        let agent = node.start(connector, &servers, data, &exports, shell)?;

        shell.status(
            StatusTone::Good,
            "Ready",
            &format!(
                "`{}` for the cluster at {}",
                identity.name(),
                servers.join(", ")
            ),
        );
        tokio::select! {
            served = serve(agent, &directory, shell) => served?,
            () = telemetry::report_drops(&exports, shell) => {}
        }
        telemetry::close(&exports, shell);
        Ok(Exit::Ok)
    })
}
