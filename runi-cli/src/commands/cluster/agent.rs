//! The arguments of `runi cluster agent`, most of which `runi up` shares.

use crate::cli::values::{host_and_port, key_value};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use runi_api::JoinToken;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_help = "\
`runi cluster join-token --agent` on another node prints the token, which is only needed for the \
first start.

Examples:
  runi cluster agent --join runi-join-eyJhZGR… --data finance=/srv/finance
  runi cluster agent --data /srv/data --label zone=eu --taint gpu")]
pub(crate) struct AgentArgs {
    #[command(flatten)]
    pub node: NodeArgs,
}

/// What `runi up` and `runi cluster agent` have in common.
#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// Join a cluster with a join token, or a file that contains one
    #[arg(long, value_name = "TOKEN|FILE", value_parser = parse_join_token)]
    pub join: Option<JoinToken>,
    #[command(flatten)]
    pub local: StateArgs,
    /// Directory in which each herd gets a private data directory, DIR/HERD
    #[arg(long, value_name = "DIR")]
    pub data_root: Option<String>,
    /// Data directory for one herd, or one that all herds share
    #[arg(long, value_name = "[HERD=]DIR")]
    pub data: Vec<String>,
    /// Node label, which herds select with `[isolation] nodes`
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = key_value)]
    pub labels: Vec<(String, String)>,
    /// Node taint; only herds that list it run here, see `[isolation] tolerates`
    #[arg(long = "taint", value_name = "WORD", value_parser = NonEmptyStringValueParser::new())]
    pub taints: Vec<String>,
    /// Address on which other agents reach this node's executors, such as 10.0.0.5:7412 (default:
    /// runs with executors do not span this node and others)
    #[arg(long, value_name = "ADDRESS")]
    pub executor_listen: Option<SocketAddr>,
    /// Address that other agents use for --executor-listen, if it differs
    #[arg(
        long,
        value_name = "HOST:PORT",
        requires = "executor_listen",
        value_parser = host_and_port
    )]
    pub executor_address: Option<String>,
}

/// The name and state directory of this node.
#[derive(Debug, Args)]
pub(crate) struct StateArgs {
    /// Node name (default: the host name)
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// State directory of this node (default: ~/.local/state/runi/cluster)
    #[arg(long, value_name = "DIR")]
    pub state: Option<PathBuf>,
    #[command(flatten)]
    pub key: NodeKeyArgs,
}

/// How this node protects its private keys on disk.
#[derive(Debug, Clone, Args)]
pub(crate) struct NodeKeyArgs {
    /// File with the passphrase that wraps this node's keys
    #[arg(long, value_name = "FILE", conflicts_with_all = ["key_wrap_command", "key_unwrap_command"])]
    pub key_passphrase_file: Option<PathBuf>,
    /// Shell command that encrypts this node's keys from stdin to stdout, such as a KMS call
    #[arg(long, value_name = "COMMAND", requires = "key_unwrap_command")]
    pub key_wrap_command: Option<String>,
    /// Shell command that decrypts them again
    #[arg(long, value_name = "COMMAND", requires = "key_wrap_command")]
    pub key_unwrap_command: Option<String>,
}

/// Accepts a token or the path of a file with one. A file keeps it out of the process list.
pub(crate) fn parse_join_token(text: &str) -> io::Result<JoinToken> {
    let token = if Path::new(text).exists() {
        std::fs::read_to_string(text)?
    } else {
        text.to_owned()
    };
    token.parse::<JoinToken>().map_err(io::Error::other)
}
