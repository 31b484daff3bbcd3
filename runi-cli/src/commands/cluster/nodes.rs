//! The `runi cluster` subcommands that manage nodes and backups.

use crate::cli::{DataFormat, FormatArgs, GlobalArgs};
use crate::cluster::ClusterSession;
use crate::commands::cluster::agent::{StateArgs, parse_join_token};
use crate::error::{CommandError, Exit};
use crate::render::text::{bytes, table};
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_api::JoinToken;
use runi_api::v1::{
    Agent, BackupRequest, CreateJoinTokenRequest, DrainNodeRequest, GetStatusRequest,
    RemoveNodeRequest, RevokeJoinTokensRequest, Server,
};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Debug, Args)]
#[command(after_help = "\
`runi up --join` and `runi cluster agent --join` join and start in one step.

Examples:
  runi cluster join server.token --state /var/lib/runi
  runi cluster join --agent runi-join-eyJhZGR…")]
pub(crate) struct JoinArgs {
    /// Join token from `runi cluster join-token`, or a file that contains it
    #[arg(value_name = "TOKEN|FILE", value_parser = parse_join_token)]
    pub token: JoinToken,
    /// Join as an agent instead of a server
    #[arg(long)]
    pub agent: bool,
    #[command(flatten)]
    pub node: StateArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Stops Runi on this node and deletes its keys and its replica of the state. No account is \
required. To remove an unreachable node, use `runi cluster remove`.

Examples:
  runi cluster leave")]
pub(crate) struct LeaveArgs {
    /// State directory of this node (default: ~/.local/state/runi/cluster)
    #[arg(long, value_name = "DIR")]
    pub state: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The backup contains the cluster's keys, so anyone who has it can read all secrets.

Examples:
  runi cluster backup monday.backup")]
pub(crate) struct BackupArgs {
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Accounts, secrets, scenarios and agents remain valid. Other servers must rejoin.

Examples:
  runi cluster restore monday.backup --state /var/lib/runi && runi up --state /var/lib/runi")]
pub(crate) struct RestoreArgs {
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    #[command(flatten)]
    pub node: StateArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Servers replicate the cluster state and need a quorum, so run 1, 3 or 5 of them. Agents only \
execute runs.

Examples:
  runi cluster join-token
  runi cluster join-token --agent
  runi cluster join-token --agent --herd finance --herd shop
  runi cluster join-token --revoke")]
pub(crate) struct JoinTokenArgs {
    /// Create a token for agents instead of a server
    #[arg(long)]
    pub agent: bool,
    /// Restrict the agents to a herd (repeatable; default: all herds)
    #[arg(long = "herd", value_name = "HERD", requires = "agent")]
    pub herds: Vec<String>,
    /// Revoke all join tokens
    #[arg(long, conflicts_with = "agent")]
    pub revoke: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Use this for a node that is permanently down; on a healthy one, run `runi cluster leave`. To \
rejoin, the node needs an empty state directory and a join token. If it was compromised, also \
run `runi cluster join-token --revoke`.

Examples:
  runi cluster remove node-3")]
pub(crate) struct NodeRemoveArgs {
    /// Node name
    #[arg(value_name = "NAME")]
    pub name: String,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Active runs continue.

Examples:
  runi cluster drain node-3 --wait
  runi cluster drain node-3 --undo")]
pub(crate) struct DrainArgs {
    /// Node name
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Resume scheduling runs on the node
    #[arg(long)]
    pub undo: bool,
    /// Wait for the node's runs to finish
    #[arg(long, conflicts_with = "undo")]
    pub wait: bool,
}

pub(super) fn status(args: &FormatArgs, shell: &Shell) -> Result<Exit, CommandError> {
    let status = ClusterSession::connect()?
        .call(async |client| client.get_status(GetStatusRequest {}).await)?;
    if args.format == DataFormat::Json {
        return shell
            .print_json(&runi_api::json::value(&status))
            .map(|()| Exit::Ok);
    }

    let server = |server: Server| {
        let role = match (server.leader, server.connected) {
            (true, _) => "leader",
            (false, true) => "server",
            (false, false) => "server, unreachable",
        };
        let disk = if server.disk_full {
            ", disk is full"
        } else {
            ""
        };
        vec![server.name, format!("{role}{disk}"), server.address]
    };
    shell.print(&table(
        &["name", "role", "address"],
        &[],
        &status.servers.into_iter().map(server).collect::<Vec<_>>(),
    ));

    shell.print("");
    shell.print(&table(
        &[
            "agent",
            "connected",
            "cores",
            "memory",
            "data",
            "labels",
            "taints",
        ],
        &[false, false, true, true],
        &status.agents.into_iter().map(agent).collect::<Vec<_>>(),
    ));

    crate::commands::up::autoscale::print(&status.autoscaler.unwrap_or_default(), shell);
    Ok(Exit::Ok)
}

pub(super) fn join_token(args: &JoinTokenArgs, shell: &Shell) -> Result<Exit, CommandError> {
    if args.revoke {
        ClusterSession::connect()?
            .call(async |client| client.revoke_join_tokens(RevokeJoinTokensRequest {}).await)?;
        shell.status(
            StatusTone::Good,
            "Revoked",
            "all join tokens; `runi cluster status` lists the nodes that already joined",
        );
        return Ok(Exit::Ok);
    }

    let request = CreateJoinTokenRequest {
        only_agent: args.agent,
        herds: args.herds.clone(),
    };
    shell.print(
        &ClusterSession::connect()?
            .call(async |client| client.create_join_token(request.clone()).await)?
            .token,
    );
    Ok(Exit::Ok)
}

pub(super) fn drain(args: &DrainArgs, shell: &Shell) -> Result<Exit, CommandError> {
    let cluster = ClusterSession::connect()?;
    let request = DrainNodeRequest {
        name: args.name.clone(),
        undo: args.undo,
    };
    cluster.call(async |client| client.drain_node(request.clone()).await)?;

    let is_busy =
        |agent: &Agent| agent.name == args.name && agent.used.is_some_and(|used| used.memory > 0);
    while args.wait
        && cluster
            .call(async |client| client.get_status(GetStatusRequest {}).await)?
            .agents
            .iter()
            .any(is_busy)
    {
        std::thread::sleep(Duration::from_secs(1));
    }

    let (word, effect) = if args.undo {
        ("Resumed", "runs again")
    } else {
        ("Drained", "no more runs")
    };
    shell.status(
        StatusTone::Good,
        word,
        &format!("`{}`; it starts {effect}", args.name),
    );
    Ok(Exit::Ok)
}

pub(super) fn remove(args: &NodeRemoveArgs, shell: &Shell) -> Result<Exit, CommandError> {
    let request = RemoveNodeRequest {
        name: args.name.clone(),
    };
    ClusterSession::connect()?.call(async |client| client.remove_node(request.clone()).await)?;
    shell.status(StatusTone::Good, "Removed", &format!("`{}`", args.name));
    Ok(Exit::Ok)
}

pub(super) fn backup(
    args: &BackupArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let file = global.directory().join(&args.file);
    let size = download_backup(&ClusterSession::connect()?, &file)?;
    shell.status(
        StatusTone::Good,
        "Copied",
        &format!("{} to `{}`", bytes(size), file.display()),
    );
    Ok(Exit::Ok)
}

/// Downloads a backup, and returns its size in bytes. The file only appears once it is complete.
fn download_backup(cluster: &ClusterSession, path: &Path) -> Result<u64, CommandError> {
    let directory = path
        .parent()
        .filter(|directory| !directory.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    let io = || CommandError::io("write", path);
    // Only the owner may read a temporary file.
    let mut file = tempfile::NamedTempFile::new_in(directory).map_err(io())?;

    let mut size = 0;
    let mut written = Ok(());
    cluster.read(
        async |client| client.backup(BackupRequest {}).await,
        |part| {
            size += part.content.len() as u64;
            written = std::mem::replace(&mut written, Ok(()))
                .and_then(|()| file.write_all(&part.content));
        },
    )?;

    written
        .and_then(|()| file.as_file().sync_all())
        .map_err(io())?;
    file.persist_noclobber(path)
        .map_err(|error| error.error)
        .map_err(io())?;
    Ok(size)
}

fn agent(agent: Agent) -> Vec<String> {
    let used = agent.used.unwrap_or_default();
    let capacity = agent.capacity.unwrap_or_default();
    let mut labels: Vec<String> = agent
        .labels
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    labels.sort();

    vec![
        agent.name,
        match (agent.connected, agent.drained) {
            (true, true) => "drained",
            (true, false) => "yes",
            (false, _) => "no",
        }
        .to_owned(),
        format!(
            "{} of {}",
            used.cpu_milli as f64 / 1000.0,
            capacity.cpu_milli as f64 / 1000.0
        ),
        format!("{} of {} MiB", used.memory >> 20, capacity.memory >> 20),
        agent.herds.join(" ").replace('*', "all herds"),
        labels.join(" "),
        agent.taints.join(" "),
    ]
}
