//! The `runi cluster` subcommands that manage nodes and backups.

use crate::cli::{DataFormat, FormatArgs, GlobalArgs};
use crate::cluster::{ClusterSession, idempotent};
use crate::commands::cluster::agent::{NodeKeyArgs, StateArgs, parse_join_token};
use crate::error::{CommandError, Exit};
use crate::files;
use crate::render::text::{bytes, table};
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_api::JoinToken;
use runi_api::v1::{
    Agent, BackupRequest, CreateJoinTokenRequest, DrainNodeRequest, GetStatusRequest,
    RemoveNodeRequest, RevokeJoinTokensRequest, RotateKeysRequest, Server,
};
use std::io::{Seek, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tonic::Response;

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
    #[command(flatten)]
    pub key: NodeKeyArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The cluster stays available. Nodes and credentials files switch to the new CA by themselves.

Examples:
  runi cluster rotate-keys
  runi cluster rotate-keys --compromised")]
pub(crate) struct RotateKeysArgs {
    /// Also revoke all join tokens, and the workload identity tokens of active runs
    #[arg(long)]
    pub compromised: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The backup is an age file. It contains the cluster's keys, so anyone who can decrypt it can read \
all secrets. `runi up --backup-dir` schedules backups.

Examples:
  runi cluster backup monday.backup --passphrase-file passphrase.txt
  runi cluster backup monday.backup --recipient age1ql3z7hjy…")]
pub(crate) struct BackupArgs {
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Public age key to encrypt to (repeatable)
    #[arg(
        long = "recipient",
        value_name = "KEY",
        required_unless_present = "passphrase_file"
    )]
    pub recipients: Vec<String>,
    /// File with a passphrase to encrypt with
    #[arg(long, value_name = "FILE", conflicts_with = "recipients")]
    pub passphrase_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Accounts, secrets, scenarios and agents remain valid. Other servers must rejoin. If the cluster has \
lost its quorum, restore the state directory of a surviving server.

Examples:
  runi cluster restore monday.backup --identity backup-key.txt --state /var/lib/runi
  runi cluster restore /var/lib/runi --state /var/lib/runi-recovered")]
pub(crate) struct RestoreArgs {
    /// A backup, or the state directory of a stopped server
    #[arg(value_name = "FILE|DIR")]
    pub source: PathBuf,
    /// File with the private age key of the backup
    #[arg(long, value_name = "FILE")]
    pub identity: Option<PathBuf>,
    /// File with the passphrase of the backup
    #[arg(long, value_name = "FILE", conflicts_with = "identity")]
    pub passphrase_file: Option<PathBuf>,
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
rejoin, the node needs an empty state directory and a join token. Removing a server rotates the \
cluster's keys. If it was stolen, also run `runi cluster rotate-keys --compromised`.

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

    if let Some(keys) = status.keys {
        let since = crate::render::cluster::time(keys.created);
        shell.note(&format!(
            "the keys are of generation {}, from {since}",
            keys.generation
        ));
    }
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

pub(super) fn rotate_keys(args: &RotateKeysArgs, shell: &Shell) -> Result<Exit, CommandError> {
    let cluster = ClusterSession::connect()?;
    let request = idempotent(RotateKeysRequest {
        compromised: args.compromised,
    });
    let keys = cluster.call(async |client| client.rotate_keys(request()).await)?;
    cluster.discover()?;

    let rotated = format!("the cluster's keys to generation {}", keys.generation);
    shell.status(StatusTone::Good, "Rotated", &rotated);
    shell.help(
        "update any copy of `ca.pem`, the login command of CI jobs, and the `jwks.json` of your \
         issuer",
    );
    Ok(Exit::Ok)
}

pub(super) fn backup(
    args: &BackupArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let file = global.directory().join(&args.file);
    let passphrase = args.passphrase_file.as_ref();
    let passphrase = passphrase.map(|path| files::read_passphrase(&global.directory().join(path)));
    let request = BackupRequest {
        recipients: args.recipients.clone(),
        passphrase: passphrase.transpose()?.unwrap_or_default().to_string(),
    };

    let size = download_backup(&ClusterSession::connect()?, request, &file)?;
    shell.status(
        StatusTone::Good,
        "Copied",
        &format!("{} to `{}`", bytes(size), file.display()),
    );
    Ok(Exit::Ok)
}

/// Downloads a backup, and returns its size in bytes. The file only appears once it is complete.
fn download_backup(
    cluster: &ClusterSession,
    request: BackupRequest,
    path: &Path,
) -> Result<u64, CommandError> {
    let directory = path
        .parent()
        .filter(|directory| !directory.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    let io = || CommandError::io("write", path);
    // Only the owner may read a temporary file.
    let mut file = tempfile::NamedTempFile::new_in(directory).map_err(io())?;

    // The server can fail in the middle of the download, so each attempt starts over.
    let written = cluster.call(async |client| {
        let mut parts = client.backup(request.clone()).await?.into_inner();
        let mut written = file.rewind().and_then(|()| file.as_file().set_len(0));
        while let Some(part) = parts.message().await? {
            written = written.and_then(|()| file.write_all(&part.content));
        }
        Ok(Response::new(written))
    })?;

    let size = written
        .and_then(|()| file.as_file().sync_all())
        .and_then(|()| file.stream_position())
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
            (false, _) => "no".to_owned(),
            (true, true) => "drained".to_owned(),
            (true, false) if agent.problem.is_empty() => "yes".to_owned(),
            (true, false) => format!("unhealthy: {}", agent.problem),
        },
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
